//! A blocking client over any stream. The caller opens the stream and sets its timeouts.
//!
//! This module is internal to redis-raft, and changes without notice.

use crate::limits::MAX_LONG_REPLY_BYTES;
use crate::{Reply, ReplyEnd, encode_command, parse_long_reply};
use std::io::{self, ErrorKind, Read, Write};

/// Sends one command, and reads its reply, which may be an error reply.
pub fn call<'w>(
    stream: &mut (impl Read + Write),
    words: impl IntoIterator<Item = &'w str>,
) -> io::Result<Reply> {
    Ok(pipeline(stream, &[words.into_iter().map(str::as_bytes).collect()])?.remove(0))
}

/// Sends all commands, and then reads one reply to each.
pub fn pipeline(stream: &mut (impl Read + Write), commands: &[Vec<&[u8]>]) -> io::Result<Vec<Reply>> {
    let mut output = Vec::new();
    commands.iter().for_each(|command| encode_command(&mut output, command));
    stream.write_all(&output)?;
    stream.flush()?;
    let (mut input, mut piece) = (Vec::new(), vec![0; 1 << 16]);
    let (mut replies, mut start, mut end) = (Vec::new(), 0, ReplyEnd::default());
    while replies.len() < commands.len() {
        // Looking for the end first keeps a long array from being parsed again with each piece.
        let rest = &input[start..];
        if end.find(rest).map_err(io::Error::other)?.is_some() || rest.len() >= MAX_LONG_REPLY_BYTES {
            let (reply, length) =
                parse_long_reply(rest).map_err(io::Error::other)?.ok_or(ErrorKind::InvalidData)?;
            replies.push(reply);
            (start, end) = (start + length, ReplyEnd::default());
            continue;
        }
        match stream.read(&mut piece) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(length) => input.extend_from_slice(&piece[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // A blocking socket reports its timeout in this way.
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(ErrorKind::TimedOut.into()),
            Err(error) => return Err(error),
        }
    }
    Ok(replies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixStream;
    use std::time::Duration;

    fn ask(server_sends: &[u8]) -> io::Result<Reply> {
        let (mut client, mut server) = UnixStream::pair()?;
        client.set_read_timeout(Some(Duration::from_millis(10)))?;
        server.write_all(server_sends)?;
        call(&mut client, ["PING"])
    }

    #[test]
    fn an_error_reply_is_returned_as_a_reply() {
        assert_eq!(ask(b"-ERR no\r\n").unwrap(), Reply::Error("ERR no".into()));
    }

    #[test]
    fn an_unfinished_reply_times_out_and_another_protocol_fails_at_once() {
        assert_eq!(ask(b"$3\r\na").unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(ask(b"HTTP/1.1 400 Bad Request\r\n").unwrap_err().kind(), ErrorKind::Other);
    }
}
