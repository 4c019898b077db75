//! The keys of the past as they are stored and sent.

use crate::resp::{effects, encode_command};
use crate::text::number;
use std::io::{self, BufRead, Read};

/// The most bytes of a name that are shown.
pub const SHOWN_BYTES: usize = 60;

/// One key. It is encoded as a command of four words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub database: u32,
    pub key: &'a [u8],
    /// When it expires, in milliseconds since 1970; 0 for never.
    pub expiry: u64,
    /// The reply of `DUMP`, or its [`fingerprint`] in a comparison.
    pub value: &'a [u8],
}

impl<'a> Record<'a> {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (database, expiry) = (self.database.to_string(), self.expiry.to_string());
        encode_command(out, &[database.as_bytes(), self.key, expiry.as_bytes(), self.value]);
    }

    /// The whole records at the start of `bytes`, and their length.
    pub fn decode_all(bytes: &'a [u8]) -> Result<(Vec<Record<'a>>, usize), String> {
        let (mut walk, mut records) = (effects(bytes), Vec::new());
        while let Some(words) = walk.step() {
            let record = || {
                let (database, expiry) = (words.number(0)?, words.number(2)?);
                Some(Record { database, key: words.argument(1)?, expiry, value: words.argument(3)? })
            };
            records.push(record().ok_or("a record is malformed")?);
        }
        walk.error().map_or(Ok((records, walk.position())), |error| Err(error.to_string()))
    }
}

/// A name in quotes, on one line.
pub fn shown(name: &[u8]) -> String {
    let more = if name.len() > SHOWN_BYTES { ".." } else { "" };
    format!("\"{}{more}\"", name[..name.len().min(SHOWN_BYTES)].escape_ascii())
}

/// Reads one reply, and appends its texts and numbers to `words`. Nil is an empty word. An error reply is an `Err`.
pub fn flatten(input: &mut impl BufRead, words: &mut Vec<Vec<u8>>) -> io::Result<()> {
    let (mut open, mut line) = (1, Vec::new());
    while open > 0 {
        open -= 1;
        line.clear();
        input.read_until(b'\n', &mut line)?;
        let [marker, text @ .., b'\r', b'\n'] = &line[..] else {
            return Err(io::ErrorKind::UnexpectedEof.into());
        };
        match (marker, number::<u64>(text)) {
            (b'-', _) => return Err(io::Error::other(String::from_utf8_lossy(text))),
            (b'*', count) => open = count.unwrap_or(0).saturating_add(open),
            (b'$', None) => words.push(Vec::new()),
            (b'$', Some(length)) => {
                let mut word = Vec::with_capacity(length.min(1 << 20) as usize);
                input.take(length).read_to_end(&mut word)?;
                input.read_exact(&mut [0; 2])?;
                words.push(word);
            }
            _ => words.push(text.to_vec()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_becomes_its_words() {
        let (mut input, mut words) =
            (&b"*3\r\n$2\r\n\r\n\r\n*2\r\n:-1\r\n$-1\r\n*0\r\n-ERR no\r\n$3\r\na"[..], Vec::new());
        flatten(&mut input, &mut words).unwrap();
        assert_eq!(words, [&b"\r\n"[..], b"-1", b""]);
        assert_eq!(flatten(&mut input, &mut words).unwrap_err().to_string(), "ERR no");
        assert!(flatten(&mut input, &mut words).is_err());
        assert!(flatten(&mut &b"*2\r\n*18446744073709551615\r\n"[..], &mut words).is_err());
    }
}
