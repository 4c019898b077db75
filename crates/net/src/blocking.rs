//! A connection for a thread of its own, encrypted by the same rules as those of peers.

use crate::Encryption;
use crate::tls::{FIRST_BYTE, Session};
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv, setsockopt, sockopt};
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::time::Duration;

/// Reads and writes fail with `WouldBlock` after the timeout, and can then be repeated.
pub struct BlockingStream {
    pub(super) socket: TcpStream,
    pub(super) tls: Option<Session>,
}

impl BlockingStream {
    /// Waits for the first byte, which shows whether the other side talks TLS.
    pub fn accept(
        mut socket: TcpStream,
        encryption: &Encryption,
        timeout: Duration,
    ) -> io::Result<BlockingStream> {
        socket.set_nodelay(true)?;
        setsockopt(&socket, sockopt::KeepAlive, &true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        let mut first = [0];
        socket.peek(&mut first)?;
        let tls = encryption.tls().filter(|_| first == [FIRST_BYTE]);
        if tls.is_none() && encryption.required().is_some() {
            socket.write_all(b"-ERR TLS only: this node has raft.tls-enabled yes\r\n")?;
            // Unread input would turn the close into a reset, which may overtake the error.
            BlockingStream { socket, tls: None }.discard_input()?;
            return Err(io::Error::other("it does not talk TLS"));
        }
        Ok(BlockingStream { socket, tls: tls.map(Session::answer).transpose()? })
    }

    /// Drops bytes that have arrived, without waiting or decrypting, so nothing can be read afterwards. Returns whether
    /// there were any, and an error if the other side has closed the connection.
    pub fn discard_input(&mut self) -> io::Result<bool> {
        match recv(self.socket.as_raw_fd(), &mut [0; 16 << 10], MsgFlags::MSG_DONTWAIT) {
            Ok(0) => Err(io::Error::new(ErrorKind::UnexpectedEof, "it has closed the connection")),
            Ok(_) => Ok(true),
            Err(Errno::EAGAIN | Errno::EINTR) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

impl Read for BlockingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => tls.read(&mut self.socket, buffer),
            None => self.socket.read(buffer),
        }
    }
}

impl Write for BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.encrypt(bytes),
            None => self.socket.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.tls.as_mut().map_or(Ok(()), |tls| tls.flush(&mut self.socket))
    }
}
