//! Checks that the other end of a loopback connection belongs to this process.
//!
//! The feed carries the whole dataset, and any local user could connect to its port. The local Redis lives in this
//! process, so its end of the connection is one of our own descriptors. Asking our descriptors for their addresses is
//! much faster than reading the kernel's table of all TCP sockets, which takes milliseconds even when that table is
//! empty.

use nix::sys::socket::{SockaddrStorage, getpeername, getsockname};
use std::fs;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};

/// Whether the connection from `remote` to `local` starts at a socket that this process holds open.
/// False for anything but IPv4.
pub(super) fn is_own_socket(remote: SocketAddr, local: SocketAddr) -> io::Result<bool> {
    let (SocketAddr::V4(remote), SocketAddr::V4(local)) = (remote, local) else { return Ok(false) };
    let ipv4 = |found: nix::Result<SockaddrStorage>| {
        found.ok()?.as_sockaddr_in().map(|&address| SocketAddrV4::from(address))
    };
    for entry in fs::read_dir("/proc/self/fd")? {
        let Ok(descriptor) = entry?.file_name().to_string_lossy().parse() else { continue };
        // Both calls fail for a file, and for a descriptor that another thread has closed meanwhile.
        if ipv4(getsockname(descriptor)) == Some(remote) && ipv4(getpeername(descriptor)) == Some(local) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_socket_of_this_process_is_recognized_until_it_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, remote) = listener.accept().unwrap();
        let local = accepted.local_addr().unwrap();
        assert!(is_own_socket(remote, local).unwrap());
        assert!(!is_own_socket(remote, remote).unwrap());
        drop(client);
        assert!(!is_own_socket(remote, local).unwrap());
        assert!(!is_own_socket("[::1]:1".parse().unwrap(), "[::1]:2".parse().unwrap()).unwrap());
    }
}
