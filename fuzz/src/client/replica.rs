//! The handshake of an external replica, at a server that asks for a password.

use redisraft_replicas::handshake::{Connection, Wish, run};
use redisraft_resp::encode_command;
use std::io::{self, ErrorKind, Read};

const INFO: &str = "+info";

struct Replica<'i> {
    input: &'i [u8],
    piece_bytes: usize,
    output: Vec<u8>,
    has_rights: bool,
}

impl Connection for Replica<'_> {
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(self.piece_bytes);
        self.input.read(&mut buffer[..length])
    }

    fn send(&mut self, reply: &[u8]) -> io::Result<()> {
        let line = reply.strip_suffix(b"\r\n").expect("a reply ends its line");
        assert!(b"+-".contains(&line[0]) && line.len() < 200 && !line.contains(&b'\n'), "{reply:?}");
        assert!(self.has_rights || line != INFO.as_bytes(), "INFO needs the right to PSYNC");
        self.output.push(line[0]);
        Ok(())
    }

    fn authenticate(&mut self, _: &str, password: &str) -> Result<String, String> {
        self.has_rights = password == "secret";
        self.check_rights().map(|()| "+OK".into())
    }

    fn check_rights(&self) -> Result<(), String> {
        self.has_rights.then_some(()).ok_or("NOAUTH".into())
    }

    fn info(&mut self) -> Result<String, String> {
        Ok(INFO.into())
    }
}

/// The words as one command, then as raw lines.
pub fn check(words: &[&[u8]]) {
    let mut input = Vec::new();
    encode_command(&mut input, words);
    input.extend(words.join(&b"\r\n"[..]));
    let [whole, in_pieces] = [input.len(), 7].map(|piece_bytes| {
        let mut replica = Replica { input: &input, piece_bytes, output: Vec::new(), has_rights: false };
        let wish: Result<Wish, ErrorKind> = run(&mut replica).map_err(|error| error.kind());
        assert!(wish.is_err() || replica.has_rights, "the stream needs the right to PSYNC");
        (wish, replica.output)
    });
    // A limit of length is noticed at the end of a piece, and that of time on a machine that stands still.
    if ![&whole.0, &in_pieces.0].iter().any(|it| matches!(it, Err(ErrorKind::Other | ErrorKind::TimedOut))) {
        assert_eq!(whole, in_pieces, "pieces are like the whole");
    }
}
