//! One TLS session. Links drive it without blocking; threads of their own use the blocking calls.

use super::{Binding, Tls, TlsFiles, config};
use crate::send_queue::SendQueue;
use bytes::BytesMut;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, ServerConnection, Stream};
use std::io::{self, IoSlice, Read, Write};
use std::net::{IpAddr, TcpStream};

const LABEL: &[u8] = b"EXPORTER-redis-raft";

pub struct Session(Connection);

impl Session {
    /// Starts the client side, for a connection that this node opens to `host`.
    pub fn call(tls: &Tls, host: IpAddr) -> io::Result<Session> {
        let session = ClientConnection::new(tls.caller.clone(), ServerName::from(host));
        Ok(Session(session.map_err(invalid)?.into()))
    }

    /// Starts the client side, for a connection to a port of this very process.
    pub fn call_own_server(files: &TlsFiles, host: IpAddr) -> io::Result<Session> {
        let config = config::for_own_server(files).map_err(invalid)?;
        Ok(Session(ClientConnection::new(config, ServerName::from(host)).map_err(invalid)?.into()))
    }

    /// Starts the server side, for an accepted connection.
    pub fn answer(tls: &Tls) -> io::Result<Session> {
        Ok(Session(ServerConnection::new(tls.called.clone()).map_err(invalid)?.into()))
    }

    /// Whether the handshake is still under way. Queued data is not sent before it ends.
    pub fn is_handshaking(&self) -> bool {
        self.0.is_handshaking()
    }

    /// The channel binding, or `None` during the handshake.
    pub fn binding(&self) -> Option<Binding> {
        self.0.export_keying_material(Binding::default(), LABEL, None).ok()
    }

    /// Decrypts bytes from the socket and appends them to `target`. After an error, `write_to` sends the alert.
    pub fn receive(&mut self, mut bytes: &[u8], target: &mut BytesMut) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.0.read_tls(&mut bytes)? == 0 {
                return Ok(()); // the other side has closed the session
            }
            let length = self.0.process_new_packets().map_err(invalid)?.plaintext_bytes_to_read();
            let start = target.len();
            target.resize(start + length, 0);
            self.0.reader().read_exact(&mut target[start..])?;
        }
        Ok(())
    }

    /// Encrypts and writes what is queued until the queue is empty, `budget` is used up, the handshake must go on first
    /// (all three `Ok(true)`), or the socket takes no more (`Ok(false)`).
    pub(crate) fn write_to(
        &mut self,
        stream: &mut impl Write,
        queue: &mut SendQueue,
        budget: usize,
    ) -> io::Result<bool> {
        let mut written = 0;
        loop {
            while self.0.wants_write() {
                match self.0.write_tls(stream) {
                    Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Ok(length) => written += length,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
                    Err(error) => return Err(error),
                }
            }
            if queue.is_empty() || written >= budget || self.0.is_handshaking() {
                return Ok(true);
            }
            queue.write_to(&mut Room(&mut self.0), usize::MAX)?;
        }
    }

    /// Completes the handshake on a blocking socket. Returns `false` if the other side does not talk TLS.
    pub fn shake_hands(&mut self, socket: &mut TcpStream) -> io::Result<bool> {
        let Err(error) = self.0.complete_io(socket) else { return Ok(true) };
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidMessage(_)) => Ok(false),
            _ => Err(error),
        }
    }

    /// Reads and decrypts from a blocking socket.
    pub fn read(&mut self, socket: &mut TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            Connection::Client(client) => Stream::new(client, socket).read(buffer),
            Connection::Server(server) => Stream::new(server, socket).read(buffer),
        }
    }

    /// Encrypts some of `bytes`, which [`Session::flush`] then sends.
    pub fn encrypt(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.writer().write(bytes)
    }

    /// Writes all that is encrypted to a blocking socket.
    pub fn flush(&mut self, socket: &mut TcpStream) -> io::Result<()> {
        while self.0.wants_write() {
            self.0.write_tls(socket)?;
        }
        Ok(())
    }
}

fn invalid(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("TLS: {error}"))
}

/// Takes as much as one session encrypts at a time, as a socket takes what the kernel has room for.
struct Room<'a>(&'a mut Connection);

impl Room<'_> {
    fn taken(length: io::Result<usize>) -> io::Result<usize> {
        match length {
            Ok(0) => Err(io::ErrorKind::WouldBlock.into()),
            other => other,
        }
    }
}

impl Write for Room<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Self::taken(self.0.writer().write(bytes))
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        Self::taken(self.0.writer().write_vectored(slices))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
