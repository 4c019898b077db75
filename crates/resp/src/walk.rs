//! Follows a command through its bytes as they come, without keeping them.

use crate::RespError;
use crate::command::{Limits, bulk_header, number_line};

/// The parsing position within a command that is too long to be handled whole.
#[derive(Debug)]
pub struct CommandWalk {
    arguments: usize,
    /// Arguments whose end was not reached.
    missing: usize,
    /// Bytes of the present argument that were not reached, without its CR LF; `None`: its header comes next.
    content: Option<usize>,
    /// Bytes of the command so far.
    length: usize,
}

impl CommandWalk {
    /// Reads the argument count at the start of `buf`. Returns the walk and the bytes consumed, or `None` if the count
    /// is incomplete.
    pub fn begin(buf: &[u8], limits: &Limits) -> Result<Option<(CommandWalk, usize)>, RespError> {
        match buf.first() {
            None => return Ok(None),
            Some(b'*') => (),
            Some(&found) => return Err(RespError::Unexpected { offset: 0, expected: "'*'", found }),
        }
        let Some((count, length)) = number_line(buf, 1, true)? else { return Ok(None) };
        if count > limits.max_args as u64 {
            return Err(RespError::TooMany { found: count, limit: limits.max_args });
        }
        let arguments = count as usize;
        Ok(Some((CommandWalk { arguments, missing: arguments, content: None, length }, length)))
    }

    /// Goes on through `buf`, which begins where the walk has stopped. Returns how many of its bytes belong to the command;
    /// fewer than all only at the command's end, or before a header that has not arrived as a whole.
    pub fn advance(&mut self, buf: &[u8], limits: &Limits) -> Result<usize, RespError> {
        let mut at = 0;
        while self.missing > 0 {
            let Some(content) = &mut self.content else {
                let Some((length, start)) = bulk_header(buf, at)? else { break };
                let end = (self.length + start) as u64 + length + 2;
                if end > limits.max_frame_bytes as u64 {
                    return Err(RespError::TooLong { found: end, limit: limits.max_frame_bytes });
                }
                at = start;
                self.content = Some(length as usize);
                continue;
            };
            let passed = (*content).min(buf.len() - at);
            *content -= passed;
            at += passed;
            let Some(terminator) = buf.get(at..at + 2).filter(|_| *content == 0) else { break };
            if terminator != b"\r\n" {
                let offset = self.length + at;
                return Err(RespError::Unexpected { offset, expected: "CR LF", found: terminator[0] });
            }
            at += 2;
            self.content = None;
            self.missing -= 1;
        }
        self.length += at;
        Ok(at)
    }

    pub fn arguments(&self) -> usize {
        self.arguments
    }

    /// Bytes that are known to come: the rest of the present argument.
    pub fn announced_bytes(&self) -> usize {
        self.content.map_or(0, |content| content + 2)
    }

    pub fn is_over(&self) -> bool {
        self.missing == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode_command;

    fn encoded(words: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        encode_command(&mut out, words);
        out
    }

    #[test]
    fn a_command_is_followed_to_its_last_byte_whatever_arrives_at_once() {
        let command = encoded(&[b"MSET", b"", b"\r\n$3", &[b'x'; 300], b"k"]);
        let stream = [&command[..], b"*1\r\n$4\r\nPING\r\n"].concat();
        for step in [1, 2, 3, 7, 64, 1000] {
            let (mut walk, mut at) = CommandWalk::begin(&stream, &Limits::STREAM).unwrap().unwrap();
            assert_eq!(walk.arguments(), 5);
            let mut arrived = at;
            while !walk.is_over() {
                arrived = (arrived + step).min(stream.len());
                at += walk.advance(&stream[at..arrived], &Limits::STREAM).unwrap();
                assert!(arrived - at < 16 || walk.is_over(), "only a header or a CR LF is waited for");
            }
            assert_eq!(at, command.len());
            assert_eq!(walk.advance(&stream[at..], &Limits::STREAM), Ok(0));
        }
    }

    #[test]
    fn what_no_command_may_be_is_refused_before_it_arrives() {
        let limits = Limits { max_frame_bytes: 40, max_args: 3, ..Limits::STREAM };
        assert!(matches!(CommandWalk::begin(b"*4\r\n", &limits), Err(RespError::TooMany { .. })));
        assert!(CommandWalk::begin(b"PING\r\n", &limits).is_err());
        assert!(CommandWalk::begin(b"*3", &limits).unwrap().is_none());
        let begin = |buf: &[u8]| {
            let (mut walk, at) = CommandWalk::begin(buf, &limits).unwrap().unwrap();
            walk.advance(&buf[at..], &limits)
        };
        assert_eq!(begin(b"*2\r\n$3\r\nSET\r\n$21\r\n"), Err(RespError::TooLong { found: 41, limit: 40 }));
        assert_eq!(begin(b"*2\r\n$3\r\nSET\r\n$20\r\n"), Ok(14));
        let error = begin(b"*1\r\n$1\r\nabc\r\n").unwrap_err();
        assert_eq!(error, RespError::Unexpected { offset: 9, expected: "CR LF", found: b'b' });
    }
}
