//! Replies, for the few requests that this program makes itself.

use crate::RespError;
use crate::limits::{MAX_LONG_REPLY_BYTES, MAX_REPLY_BYTES, MAX_REPLY_DEPTH, MAX_REPLY_ELEMENTS};

/// One RESP2 reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Status(String),
    /// Without the leading `-`.
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Nil,
    Array(Vec<Reply>),
}

impl Reply {
    /// An error reply as `Err`, and any other as `Ok`.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn into_result(self) -> Result<Reply, String> {
        match self {
            Reply::Error(error) => Err(error),
            reply => Ok(reply),
        }
    }

    /// The bytes of a bulk string or a status.
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Reply::Bulk(bytes) => Some(bytes),
            Reply::Status(text) => Some(text.as_bytes()),
            _ => None,
        }
    }

    /// As [`Reply::bytes`], without a copy.
    pub fn into_bytes(self) -> Option<Vec<u8>> {
        match self {
            Reply::Bulk(bytes) => Some(bytes),
            Reply::Status(text) => Some(text.into_bytes()),
            _ => None,
        }
    }

    /// A bulk string or a status as text. Invalid UTF-8 is replaced.
    pub fn text(&self) -> Option<String> {
        self.bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    }

    /// An integer, or a string that spells one, if it fits into `T`.
    pub fn number<T: TryFrom<i64> + std::str::FromStr>(&self) -> Option<T> {
        match self {
            Reply::Integer(number) => T::try_from(*number).ok(),
            _ => std::str::from_utf8(self.bytes()?).ok()?.parse().ok(),
        }
    }

    /// The elements of an array. Any other reply has none.
    pub fn elements(&self) -> &[Reply] {
        match self {
            Reply::Array(elements) => elements,
            _ => &[],
        }
    }

    /// The strings of an array. Returns `None` for another reply, and for an array with other elements.
    pub fn into_strings(self) -> Option<Vec<Vec<u8>>> {
        let Reply::Array(elements) = self else { return None };
        elements.into_iter().map(Reply::into_bytes).collect()
    }

    /// The value of `name` in an array of alternating names and values.
    pub fn field(&self, name: &str) -> Option<&Reply> {
        let (pairs, _) = self.elements().as_chunks();
        pairs.iter().find(|[key, _]| key.bytes() == Some(name.as_bytes())).map(|[_, value]| value)
    }
}

/// Parses the reply at the start of `buf`: the reply and its length, or `None` while it is incomplete.
/// Bounded by `MAX_REPLY_BYTES`, `MAX_REPLY_ELEMENTS` and `MAX_REPLY_DEPTH`.
pub fn parse_reply(buf: &[u8]) -> Result<Option<(Reply, usize)>, RespError> {
    parse_within(buf, Bounds { bytes: MAX_REPLY_BYTES, elements: MAX_REPLY_ELEMENTS, depth: MAX_REPLY_DEPTH })
}

/// As [`parse_reply`], for a reply that carries data. Bounded by `MAX_LONG_REPLY_BYTES`.
pub fn parse_long_reply(buf: &[u8]) -> Result<Option<(Reply, usize)>, RespError> {
    parse_within(
        buf,
        Bounds { bytes: MAX_LONG_REPLY_BYTES, elements: MAX_LONG_REPLY_BYTES, depth: 2 * MAX_REPLY_DEPTH },
    )
}

#[derive(Clone, Copy)]
struct Bounds {
    bytes: usize,
    elements: usize,
    depth: usize,
}

fn parse_within(buf: &[u8], bounds: Bounds) -> Result<Option<(Reply, usize)>, RespError> {
    let mut reader = ReplyReader { buf, position: 0, elements_left: bounds.elements, bounds };
    let outcome = reader.reply(0)?;
    if reader.position > bounds.bytes || (outcome.is_none() && buf.len() >= bounds.bytes) {
        return Err(RespError::TooLong { found: buf.len() as u64, limit: bounds.bytes });
    }
    Ok(outcome.map(|reply| (reply, reader.position)))
}

struct ReplyReader<'a> {
    buf: &'a [u8],
    position: usize,
    elements_left: usize,
    bounds: Bounds,
}

impl<'a> ReplyReader<'a> {
    /// Recursion is bounded by `self.bounds.depth`.
    fn reply(&mut self, depth: usize) -> Result<Option<Reply>, RespError> {
        let offset = self.position;
        let Some(&marker) = self.buf.get(offset) else { return Ok(None) };
        if !matches!(marker, b'+' | b'-' | b':' | b'$' | b'*') {
            return Err(RespError::Unexpected { offset, expected: "one of + - : $ *", found: marker });
        }
        let Some(line) = self.line() else { return Ok(None) };
        Ok(Some(match marker {
            b'+' => Reply::Status(String::from_utf8_lossy(line).into_owned()),
            b'-' => Reply::Error(String::from_utf8_lossy(line).into_owned()),
            b':' => Reply::Integer(number(line, offset)?),
            b'$' => return self.bulk(number(line, offset)?, offset),
            _ => return self.array(number(line, offset)?, offset, depth),
        }))
    }

    /// The line at the position without its marker and its CR LF; moves behind it.
    fn line(&mut self) -> Option<&'a [u8]> {
        let rest = &self.buf[self.position + 1..];
        let length = rest.windows(2).position(|pair| pair == b"\r\n")?;
        self.position += 1 + length + 2;
        Some(&rest[..length])
    }

    fn bulk(&mut self, length: i64, offset: usize) -> Result<Option<Reply>, RespError> {
        let length = match length {
            -1 => return Ok(Some(Reply::Nil)),
            0.. if length as u64 <= self.bounds.bytes as u64 => length as usize,
            0.. => return Err(RespError::TooLong { found: length as u64, limit: self.bounds.bytes }),
            _ => return Err(RespError::Number { offset: offset + 1 }),
        };
        let end = self.position + length;
        let Some(terminator) = self.buf.get(end..end + 2) else { return Ok(None) };
        if terminator != b"\r\n" {
            return Err(RespError::Unexpected { offset: end, expected: "CR LF", found: terminator[0] });
        }
        let content = self.buf[self.position..end].to_vec();
        self.position = end + 2;
        Ok(Some(Reply::Bulk(content)))
    }

    fn array(&mut self, count: i64, offset: usize, depth: usize) -> Result<Option<Reply>, RespError> {
        let count = match count {
            -1 => return Ok(Some(Reply::Nil)),
            0.. if count as u64 <= self.elements_left as u64 => count as usize,
            0.. => return Err(RespError::TooMany { found: count as u64, limit: self.bounds.elements }),
            _ => return Err(RespError::Number { offset: offset + 1 }),
        };
        if depth == self.bounds.depth {
            return Err(RespError::TooDeep { limit: self.bounds.depth });
        }
        self.elements_left -= count;
        let mut elements = Vec::new();
        for _ in 0..count {
            let Some(element) = self.reply(depth + 1)? else { return Ok(None) };
            elements.push(element);
        }
        Ok(Some(Reply::Array(elements)))
    }
}

fn number(line: &[u8], offset: usize) -> Result<i64, RespError> {
    let text = std::str::from_utf8(line).ok();
    text.and_then(|text| text.parse().ok()).ok_or(RespError::Number { offset: offset + 1 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encode(reply: &Reply, out: &mut Vec<u8>) {
        match reply {
            Reply::Status(text) => out.extend_from_slice(format!("+{text}\r\n").as_bytes()),
            Reply::Error(text) => out.extend_from_slice(format!("-{text}\r\n").as_bytes()),
            Reply::Integer(number) => out.extend_from_slice(format!(":{number}\r\n").as_bytes()),
            Reply::Bulk(bytes) => crate::write_bulk(out, bytes),
            Reply::Nil => out.extend_from_slice(b"$-1\r\n"),
            Reply::Array(elements) => {
                crate::write_array_header(out, elements.len());
                elements.iter().for_each(|element| encode(element, out));
            }
        }
    }

    fn replies() -> impl Strategy<Value = Reply> {
        let leaf = prop_oneof![
            "[a-zA-Z ]{0,12}".prop_map(Reply::Status),
            "[a-zA-Z ]{0,12}".prop_map(Reply::Error),
            any::<i64>().prop_map(Reply::Integer),
            proptest::collection::vec(any::<u8>(), 0..20).prop_map(Reply::Bulk),
            Just(Reply::Nil),
        ];
        leaf.prop_recursive(4, 24, 4, |inner| proptest::collection::vec(inner, 0..4).prop_map(Reply::Array))
    }

    #[test]
    fn fields_are_found_by_their_names_and_not_by_their_values() {
        let (reply, _) =
            parse_reply(b"*6\r\n+a\r\n$1\r\nb\r\n$1\r\nb\r\n:-1\r\n+c\r\n$1\r\n7\r\n").unwrap().unwrap();
        let number = |name| reply.field(name).and_then(Reply::number::<u64>);
        assert_eq!(reply.field("a").and_then(Reply::text).as_deref(), Some("b"));
        assert_eq!((reply.field("b"), number("b"), number("c")), (Some(&Reply::Integer(-1)), None, Some(7)));
        assert_eq!(reply.into_strings(), None);
    }

    #[test]
    fn depth_count_and_length_are_bounded() {
        let nested = |depth: usize| [b"*1\r\n".repeat(depth), b":1\r\n".to_vec()].concat();
        assert!(parse_reply(&nested(MAX_REPLY_DEPTH)).unwrap().is_some());
        assert_eq!(
            parse_reply(&nested(MAX_REPLY_DEPTH + 1)),
            Err(RespError::TooDeep { limit: MAX_REPLY_DEPTH })
        );
        assert!(matches!(parse_reply(b"*4097\r\n"), Err(RespError::TooMany { .. })));
        assert!(matches!(parse_reply(b"*2\r\n*4000\r\n"), Ok(None)));
        assert!(matches!(parse_reply(b"*9223372036854775807\r\n"), Err(RespError::TooMany { .. })));
        assert!(matches!(parse_reply(b"$1048577\r\n"), Err(RespError::TooLong { .. })));
        assert!(matches!(parse_reply(&vec![b'+'; MAX_REPLY_BYTES]), Err(RespError::TooLong { .. })));
        assert!(parse_reply(b"$-2\r\n").is_err());
        assert!(parse_reply(b"*-2\r\n").is_err());
        assert!(parse_reply(b"!x\r\n").is_err());
        assert!(parse_reply(b":12a\r\n").is_err());
        assert!(parse_reply(b"$1\r\nabc").is_err());
    }

    proptest! {
        #[test]
        fn every_prefix_is_incomplete_and_the_whole_is_the_reply(reply in replies()) {
            let mut buf = Vec::new();
            encode(&reply, &mut buf);
            for end in 0..buf.len() {
                prop_assert_eq!(parse_reply(&buf[..end]).unwrap(), None);
            }
            let length = buf.len();
            buf.extend_from_slice(b"+next");
            prop_assert_eq!(parse_reply(&buf).unwrap(), Some((reply, length)));
        }

        #[test]
        fn garbage_never_panics(garbage in "[*$+:\r\n0-9a-z-]{0,60}") {
            if let Ok(Some((_, length))) = parse_reply(garbage.as_bytes()) {
                prop_assert!(length <= garbage.len());
            }
        }
    }
}
