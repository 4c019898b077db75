//! Lists this process's descriptors and threads without allocating or locking, for forked children and signal handlers.

use std::ffi::{CStr, c_int, c_void};
use std::mem::{offset_of, size_of, zeroed};

/// An open descriptor beyond standard input, output and error.
pub struct OpenFile<'d> {
    pub number: c_int,
    /// The descriptor of `/proc/self/fd`, in which this file is listed as `name`.
    directory: c_int,
    name: &'d CStr,
}

/// A record of `getdents64` has at most 19 bytes before its name, and names there are numbers.
const BUFFER_BYTES: usize = 4096;

/// A buffer that is aligned for the records of `getdents64`.
#[repr(align(8))]
struct Records([u8; BUFFER_BYTES]);

/// Calls `visit` for each open descriptor. `visit` may close or replace descriptors.
pub fn each(mut visit: impl FnMut(&OpenFile)) {
    each_number(c"/proc/self/fd", |directory, number, name| {
        if number > libc::STDERR_FILENO && number != directory {
            visit(&OpenFile { number, directory, name });
        }
    });
}

/// Calls `visit` with the id of each thread whose name begins with `prefix`.
pub fn each_thread(prefix: &[u8], mut visit: impl FnMut(c_int)) {
    each_number(c"/proc/self/task", |directory, number, name| {
        let mut path = [0u8; 32];
        let parts = name.to_bytes().iter().chain(b"/comm");
        path.iter_mut().zip(parts).for_each(|(place, byte)| *place = *byte);
        let mut text = [0u8; 16];
        // SAFETY: the path ends with a zero, and the kernel writes no more than there is room for.
        unsafe {
            let file = libc::openat(directory, path.as_ptr().cast(), libc::O_RDONLY | libc::O_CLOEXEC);
            libc::read(file, text.as_mut_ptr().cast(), text.len());
            libc::close(file);
        }
        if text.starts_with(prefix) {
            visit(number);
        }
    });
}

/// Calls `visit` for each numeric entry of a directory, with the directory's descriptor, the number and the name.
fn each_number(path: &CStr, mut visit: impl FnMut(c_int, c_int, &CStr)) {
    let mut records = Records([0; BUFFER_BYTES]);
    // SAFETY: the kernel writes whole records into the buffer and says how many bytes they are; each has its length and a
    // name that ends with a zero.
    unsafe {
        let directory = libc::open(path.as_ptr(), libc::O_DIRECTORY | libc::O_CLOEXEC);
        if directory < 0 {
            return;
        }
        loop {
            let buffer = records.0.as_mut_ptr();
            let bytes = libc::syscall(libc::SYS_getdents64, directory, buffer, BUFFER_BYTES);
            if bytes <= 0 {
                break;
            }
            let mut at = 0;
            while at < bytes as usize {
                let record = buffer.add(at);
                let name = CStr::from_ptr(record.add(offset_of!(libc::dirent64, d_name)).cast());
                at += usize::from(*record.add(offset_of!(libc::dirent64, d_reclen)).cast::<u16>());
                if let Some(number) = number_of(name) {
                    visit(directory, number, name);
                }
            }
        }
        libc::close(directory);
    }
}

/// Parses the name of an entry. Returns `None` for `.` and `..`.
fn number_of(name: &CStr) -> Option<c_int> {
    name.to_bytes().iter().try_fold(0, |number: c_int, digit| {
        digit.is_ascii_digit().then(|| number * 10 + c_int::from(digit - b'0'))
    })
}

impl OpenFile<'_> {
    /// Whether this is a connection or a listener, whose closing another process would notice. Unnamed socket pairs and
    /// datagram sockets, such as syslog's, do not count.
    pub fn is_link(&self) -> bool {
        let mut kind: c_int = 0;
        let mut length = size_of::<c_int>() as libc::socklen_t;
        // SAFETY: both calls write no more than the length that they are given, into plain structures of this function.
        unsafe {
            let value: *mut c_int = &mut kind;
            let read = libc::getsockopt(
                self.number,
                libc::SOL_SOCKET,
                libc::SO_TYPE,
                value.cast::<c_void>(),
                &mut length,
            );
            if read != 0 || kind != libc::SOCK_STREAM {
                return false;
            }
            let mut address: libc::sockaddr_storage = zeroed();
            let mut length = size_of::<libc::sockaddr_storage>() as libc::socklen_t;
            let place: *mut libc::sockaddr_storage = &mut address;
            let named = libc::getsockname(self.number, place.cast(), &mut length) == 0;
            named && length as usize > size_of::<libc::sa_family_t>()
        }
    }

    /// Whether this is a file called `name`, in any directory.
    pub fn is_named(&self, name: &[u8]) -> bool {
        let mut target = [0u8; libc::PATH_MAX as usize];
        // SAFETY: the kernel writes at most as many bytes as there are.
        let length = unsafe {
            libc::readlinkat(self.directory, self.name.as_ptr(), target.as_mut_ptr().cast(), target.len())
        };
        let target = target.get(..length.max(0) as usize).unwrap_or_default();
        target.strip_suffix(name).is_some_and(|directory| directory.ends_with(b"/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::net::{TcpListener, UdpSocket};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};

    #[test]
    fn links_are_what_others_wait_for() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("LOCK");
        let file = File::create(&path).expect("a file");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let client =
            std::net::TcpStream::connect(listener.local_addr().expect("an address")).expect("connected");
        let local = UnixListener::bind(directory.path().join("socket")).expect("a name");
        let (one, other) = UnixStream::pair().expect("a pair");
        let (message, syslog) =
            (UdpSocket::bind("127.0.0.1:0").expect("a port"), UnixDatagram::unbound().expect("a socket"));
        let mut links = Vec::new();
        let mut locks = Vec::new();
        each(|open| {
            if open.is_link() {
                links.push(open.number);
            }
            if open.is_named(b"LOCK") {
                locks.push(open.number);
            }
        });
        for link in [listener.as_raw_fd(), client.as_raw_fd(), local.as_raw_fd()] {
            assert!(links.contains(&link), "{link} is none of {links:?}");
        }
        for none in [
            &file.as_raw_fd(),
            &one.as_raw_fd(),
            &other.as_raw_fd(),
            &message.as_raw_fd(),
            &syslog.as_raw_fd(),
        ] {
            assert!(!links.contains(none), "{none} is one of {links:?}");
        }
        let mut threads = 0;
        let spawned = std::thread::Builder::new().name("looked-for".into()).spawn(move || {
            each_thread(b"looked", |_| threads += 1);
            threads
        });
        assert_eq!(spawned.expect("a thread").join().expect("its end"), 1);
        assert!(locks.contains(&file.as_raw_fd()));
        assert!(!locks.contains(&listener.as_raw_fd()));
    }
}
