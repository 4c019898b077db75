//! A connection that pipelines commands, and keeps the output of each apart even if it is not one valid reply.

use crate::Words;
use redisraft_resp::{Reply, encode_command, parse_long_reply};
use std::io::{self, ErrorKind, Read, Write};

/// A server echoes the first word behind each step, and the second at the end of a pipeline.
const MARKS: [&str; 2] = ["\u{1}step", "\u{2}over"];

pub struct Client<S> {
    pub name: &'static str,
    stream: S,
    /// What the server has pushed behind the last step. It counts as output of the next one.
    pushed: Vec<u8>,
}

pub fn words(line: &[&str]) -> Words {
    line.iter().map(|word| word.as_bytes().to_vec()).collect()
}

impl<S: Read + Write> Client<S> {
    pub fn new(name: &'static str, stream: S) -> Self {
        Client { name, stream, pushed: Vec::new() }
    }

    /// Sends all commands at once. Returns the bytes that the server has written for the commands of each step.
    pub fn run(&mut self, steps: &[Vec<Words>]) -> io::Result<Vec<Vec<u8>>> {
        let mut request = Vec::new();
        for step in steps {
            for command in step {
                encode_command(&mut request, &command.iter().map(Vec::as_slice).collect::<Vec<_>>());
            }
            encode_command(&mut request, &[b"ECHO", MARKS[0].as_bytes()]);
        }
        encode_command(&mut request, &[b"ECHO", MARKS[1].as_bytes()]);
        let [between, last] = MARKS.map(|mark| format!("${}\r\n{mark}\r\n", mark.len()).into_bytes());
        let output = self.exchange(&request, &last).map_err(|error| self.failure(error))?;
        let (mut outputs, mut start) = (Vec::new(), 0);
        for end in (1..=output.len()).filter(|end| output[end - 1] == b'\n') {
            if let Some(step) = output[start..end].strip_suffix(between.as_slice()) {
                outputs.push(step.to_vec());
                start = end;
            }
        }
        self.pushed = output[start..].to_vec();
        match outputs.len() == steps.len() {
            true => Ok(outputs),
            false => Err(self.failure(format!("{} of {} steps are answered", outputs.len(), steps.len()))),
        }
    }

    /// Reads until `end` has come, and returns all but that.
    fn exchange(&mut self, request: &[u8], end: &[u8]) -> io::Result<Vec<u8>> {
        self.stream.write_all(request)?;
        let (mut output, mut piece) = (std::mem::take(&mut self.pushed), [0; 16 << 10]);
        loop {
            let searched = output.len().saturating_sub(end.len());
            match self.stream.read(&mut piece) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(length) => output.extend_from_slice(&piece[..length]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(ErrorKind::TimedOut.into()),
                Err(error) => return Err(error),
            }
            if let Some(at) = output[searched..].windows(end.len()).rposition(|bytes| bytes == end) {
                output.drain(searched + at..searched + at + end.len());
                return Ok(output);
            }
        }
    }

    /// The reply to one command, which may be an error.
    pub fn call(&mut self, command: &[&str]) -> io::Result<Reply> {
        let output = self.run(&[vec![words(command)]])?.remove(0);
        let reply = parse_long_reply(&output).map_err(|error| self.failure(error))?;
        reply.map(|(reply, _)| reply).ok_or_else(|| self.failure("a reply is incomplete"))
    }

    /// The reply to one command that must succeed.
    pub fn ask(&mut self, command: &[&str]) -> io::Result<Reply> {
        self.call(command)?.into_result().map_err(|error| self.failure(format!("{}: {error}", command[0])))
    }

    pub fn failure(&self, reason: impl std::fmt::Display) -> io::Error {
        io::Error::other(format!("{}: {reason}", self.name))
    }
}
