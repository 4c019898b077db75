//! A client of this process's own server, for the self-test of the gate.

use crate::tls::Session;
use crate::{BlockingStream, TlsFiles};
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_millis(10);

/// A place where the server listens.
pub enum Entrance {
    Tcp(SocketAddr),
    Unix(PathBuf),
    Tls(SocketAddr, TlsFiles),
}

impl Entrance {
    pub fn name(&self) -> &'static str {
        match self {
            Entrance::Tcp(_) => "TCP",
            Entrance::Unix(_) => "the Unix socket",
            Entrance::Tls(..) => "TLS",
        }
    }
}

trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

pub struct Probe {
    stream: Box<dyn Stream>,
    /// The socket of `stream`.
    socket: RawFd,
}

impl Probe {
    pub fn connect(entrance: &Entrance) -> io::Result<Probe> {
        let (address, tls) = match entrance {
            Entrance::Tcp(address) => (address, None),
            Entrance::Tls(address, files) => (address, Some(Session::call_own_server(files, address.ip())?)),
            Entrance::Unix(path) => {
                let stream = UnixStream::connect(path)?;
                stream.set_read_timeout(Some(READ_TIMEOUT))?;
                return Ok(Probe { socket: stream.as_raw_fd(), stream: Box::new(stream) });
            }
        };
        let socket = TcpStream::connect_timeout(address, CONNECT_TIMEOUT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Probe { socket: socket.as_raw_fd(), stream: Box::new(BlockingStream { socket, tls }) })
    }

    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)?;
        self.stream.flush()
    }

    /// Appends what arrives within a moment. The end of the connection is an error.
    pub fn receive(&mut self, into: &mut Vec<u8>) -> io::Result<()> {
        let mut buffer = [0; 64 << 10];
        match self.stream.read(&mut buffer) {
            Ok(0) => return Err(closed()),
            Ok(count) => into.extend_from_slice(&buffer[..count]),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether the socket has a byte, even of an unfinished record of TLS. The end of the connection is an error.
    pub fn has_input(&self) -> io::Result<bool> {
        match recv(self.socket, &mut [0], MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_PEEK) {
            Ok(0) => Err(closed()),
            Ok(_) => Ok(true),
            Err(Errno::EAGAIN | Errno::EINTR) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the server has closed the connection")
}
