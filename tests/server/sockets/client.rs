//! A client that sees every byte, over TCP, a Unix socket or TLS. It reads and writes only when it is told to.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use cluster::{PATIENCE, encode};
use nix::poll::{PollFd, PollFlags, poll};
use rustls::{ClientConfig, ClientConnection};

use crate::certificates::NAME;

/// The longest wait for a socket, after which a client checks its time limit.
const LOOK_MS: u8 = 20;

enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(TcpStream, Box<ClientConnection>),
}

impl Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.read(buffer),
            Self::Unix(stream) => stream.read(buffer),
            Self::Tls(stream, session) => loop {
                match session.reader().read(buffer) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    result => return result,
                }
                session.read_tls(stream)?;
                session.process_new_packets().expect("the server's records are whole and in order");
            },
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match self {
            Self::Tcp(stream) => stream.write(bytes),
            Self::Unix(stream) => stream.write(bytes),
            Self::Tls(_, session) => session.writer().write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Self::Tls(stream, session) = self {
            while session.wants_write() {
                session.write_tls(stream)?;
            }
        }
        Ok(())
    }
}

pub struct Client {
    /// For the messages of failed tests.
    pub name: String,
    socket: Socket,
    outgoing: Vec<u8>,
    /// Bytes of `outgoing` that the socket has taken.
    sent: usize,
    /// What has arrived and is not handed out yet.
    received: Vec<u8>,
    /// Reused by all reads, because clearing a new buffer each time is slow.
    chunk: Vec<u8>,
    is_closed: bool,
    /// A write has failed.
    is_reset: bool,
}

impl Client {
    pub fn tcp(port: u16) -> Self {
        let stream = tcp_stream(port);
        stream.set_nonblocking(true).expect("an open socket");
        Self::new("TCP", Socket::Tcp(stream))
    }

    pub fn unix(path: &Path) -> Self {
        let stream = UnixStream::connect(path).expect("the server listens");
        stream.set_nonblocking(true).expect("an open socket");
        Self::new("Unix", Socket::Unix(stream))
    }

    pub fn tls(port: u16, config: Arc<ClientConfig>) -> Self {
        let mut stream = tcp_stream(port);
        stream.set_read_timeout(Some(PATIENCE)).expect("an open socket");
        let mut session = ClientConnection::new(config, NAME.try_into().expect("a name")).expect("a session");
        session.complete_io(&mut stream).expect("a handshake");
        stream.set_nonblocking(true).expect("an open socket");
        Self::new("TLS", Socket::Tls(stream, Box::new(session)))
    }

    fn new(name: &str, socket: Socket) -> Self {
        let name = name.to_owned();
        Self {
            name,
            socket,
            outgoing: Vec::new(),
            sent: 0,
            received: Vec::new(),
            chunk: vec![0; 1 << 16],
            is_closed: false,
            is_reset: false,
        }
    }

    /// Sends commands that are separated by `;`, with words that are separated by blanks.
    pub fn send(&mut self, lines: &str) -> &mut Self {
        self.name = format!("{} [{lines:.80}]", self.name);
        self.send_raw(&pipeline(lines))
    }

    pub fn send_words<A: AsRef<[u8]>>(&mut self, words: &[A]) -> &mut Self {
        self.send_raw(&encode(words))
    }

    /// What the socket does not take now is sent by [`push`](Self::push), and while the client waits.
    pub fn send_raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.outgoing.extend_from_slice(bytes);
        self.push();
        self
    }

    /// Writes as much as the socket takes, and returns 0 if nothing is left, or else about how many bytes are.
    pub fn push(&mut self) -> usize {
        let result = self.write_all();
        self.is_reset |= result.as_ref().is_err_and(|error| error.kind() != ErrorKind::WouldBlock);
        self.outgoing.len() - self.sent + usize::from(result.is_err())
    }

    /// Waits at most `timeout_ms` until the socket can take unsent bytes or, if `reads` is set, has bytes to read.
    pub fn wait_ready(&self, reads: bool, timeout_ms: u8) {
        let (socket, has_records) = match &self.socket {
            Socket::Tcp(stream) => (stream.as_fd(), false),
            Socket::Unix(stream) => (stream.as_fd(), false),
            Socket::Tls(stream, session) => (stream.as_fd(), session.wants_write()),
        };
        let mut events = PollFlags::empty();
        events.set(PollFlags::POLLIN, reads);
        events.set(PollFlags::POLLOUT, has_records || self.sent < self.outgoing.len());
        // Leave out a closed or reset socket, because `poll` would always report it as ready.
        let open = (!self.is_closed && !self.is_reset).then(|| PollFd::new(socket, events));
        let _ = poll(&mut Vec::from_iter(open), timeout_ms);
    }

    fn write_all(&mut self) -> io::Result<()> {
        while self.sent < self.outgoing.len() {
            self.sent += self.socket.write(&self.outgoing[self.sent..])?;
        }
        self.socket.flush()
    }

    #[track_caller]
    pub fn send_all_without_reading(&mut self) {
        let (mut left, mut since) = (self.push(), Instant::now());
        while left > 0 {
            assert!(
                since.elapsed() < PATIENCE,
                "{}: the server does not read the last {left} bytes",
                self.name
            );
            self.wait_ready(false, LOOK_MS);
            if std::mem::replace(&mut left, self.push()) != left {
                since = Instant::now();
            }
        }
    }

    /// Ends the direction to the server.
    pub fn half_close(&mut self) {
        assert_eq!(self.push(), 0, "{}: not all is sent", self.name);
        if let Socket::Tls(_, session) = &mut self.socket {
            session.send_close_notify();
            self.socket.flush().expect("room for an alert");
        }
        let result = match &self.socket {
            Socket::Tcp(stream) | Socket::Tls(stream, _) => stream.shutdown(Shutdown::Write),
            Socket::Unix(stream) => stream.shutdown(Shutdown::Write),
        };
        result.expect("an open socket");
    }

    /// All that has arrived by now.
    pub fn arrived(&mut self) -> &[u8] {
        self.read_until(usize::MAX);
        &self.received
    }

    /// Reads at most `limit` bytes, and hands them out.
    pub fn take(&mut self, limit: usize) -> Vec<u8> {
        self.read_until(limit);
        std::mem::take(&mut self.received)
    }

    /// Whether a read has met the end of the connection.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Whether a write has met the end of the connection.
    pub fn is_reset(&self) -> bool {
        self.is_reset
    }

    fn read_until(&mut self, limit: usize) {
        let chunk = &mut self.chunk;
        while !self.is_closed && self.received.len() < limit {
            let room = chunk.len().min(limit - self.received.len());
            match self.socket.read(&mut chunk[..room]) {
                Ok(length @ 1..) => self.received.extend_from_slice(&chunk[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Ok(0) | Err(_) => self.is_closed = true,
            }
        }
    }

    /// Writes and reads until `is_done` holds for what has arrived, or the connection is closed.
    fn wait(&mut self, is_done: impl Fn(&[u8]) -> bool) {
        let mut deadline = Instant::now() + PATIENCE;
        loop {
            let before = (self.sent, self.received.len());
            self.push();
            if is_done(self.arrived()) || self.is_closed {
                return;
            }
            if before != (self.sent, self.received.len()) {
                deadline = Instant::now() + PATIENCE;
                continue;
            }
            assert!(Instant::now() < deadline, "{}: nothing follows {}", self.name, shown(&self.received));
            self.wait_ready(true, LOOK_MS);
        }
    }

    /// The next reply or push, as it is on the wire.
    #[track_caller]
    pub fn reply(&mut self) -> Vec<u8> {
        self.wait(|bytes| frame_length(bytes).is_some());
        let Some(length) = frame_length(&self.received) else {
            panic!("{}: closed after {}", self.name, shown(&self.received))
        };
        self.received.drain(..length).collect()
    }

    /// Runs commands as [`send`](Self::send) takes them, and returns the last reply.
    #[track_caller]
    pub fn run(&mut self, lines: &str) -> String {
        self.send_raw(&pipeline(lines));
        let mut last = Vec::new();
        for _ in lines.split(';') {
            last = self.reply();
        }
        String::from_utf8_lossy(&last).into_owned()
    }

    /// Waits for exactly these bytes.
    #[track_caller]
    pub fn expect(&mut self, expected: impl AsRef<[u8]>) {
        let expected = expected.as_ref();
        let start = &expected[..expected.len().min(100)];
        self.wait(|bytes| {
            bytes.len() >= expected.len() || !(bytes.starts_with(start) || start.starts_with(bytes))
        });
        let (name, received) = (&self.name, &self.received);
        let end = if self.is_closed { " and the end" } else { "" };
        assert!(received.starts_with(expected), "{name}: {}{end}, not {}", shown(received), shown(expected));
        self.received.drain(..expected.len());
    }

    /// Waits for bytes that contain `text`, and drops all that has arrived.
    #[track_caller]
    pub fn expect_text(&mut self, text: &str) {
        self.wait(|bytes| contains(bytes, text));
        assert!(contains(&self.received, text), "{}: closed after {}", self.name, shown(&self.received));
        self.received.clear();
    }

    /// Waits until the server closes the connection, and returns what has arrived before.
    pub fn rest(&mut self) -> Vec<u8> {
        self.wait(|_| false);
        std::mem::take(&mut self.received)
    }

    #[track_caller]
    pub fn assert_silent(&mut self) {
        self.arrived();
        assert!(self.received.is_empty(), "{}: {} before the commit", self.name, shown(&self.received));
        assert!(!self.is_closed, "{}: closed before the commit", self.name);
    }
}

fn tcp_stream(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
    stream.set_nodelay(true).expect("an open socket");
    stream
}

pub fn pipeline(lines: &str) -> Vec<u8> {
    lines.split(';').flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>())).collect()
}

pub fn bulk(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let bytes = bytes.as_ref();
    [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}

pub fn contains(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

/// The start of `bytes`, for a message.
pub fn shown(bytes: &[u8]) -> String {
    format!("{} bytes \"{}\"", bytes.len(), bytes[..bytes.len().min(300)].escape_ascii())
}

/// The length of the RESP2 or RESP3 value at the start of `bytes`, if it is complete.
pub fn frame_length(bytes: &[u8]) -> Option<usize> {
    let line = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let count = std::str::from_utf8(bytes.get(1..line)?).ok().and_then(|text| text.parse::<usize>().ok());
    let elements = match (bytes[0], count) {
        (b'$' | b'=' | b'!', Some(length)) => {
            return Some(line + length + 4).filter(|end| *end <= bytes.len());
        }
        (b'*' | b'~' | b'>', Some(count)) => count,
        (b'%', Some(count)) => 2 * count,
        _ => 0,
    };
    (0..elements).try_fold(line + 2, |end, _| Some(end + frame_length(&bytes[end..])?))
}
