//! Finds where each answer of the leader's server ends.
//!
//! A command may write any bytes: an error of a script can have line breaks, and a command of another module can write
//! several replies or none. So the leader puts a *delimiter* behind all that a command has written.
//!
//! ```text
//!   -ERR first line\r\n- second line\r\n<delimiter>+OK\r\n<delimiter><delimiter>
//! ```
//!
//! * P23 On a connection that clients share, an answer ends only at a delimiter. The delimiter is made of the
//!   connection's nonce, which no command knows.

use redisraft_resp::{ReplyEnd, RespError};
use std::io::BufRead;

/// This byte occurs neither in UTF-8 text nor in the rest of a delimiter. So no output can form a false delimiter
/// together with the beginning of a real delimiter.
const FIRST_BYTE: u8 = 0xfa;
const NONCE_DIGITS: usize = 16;

/// The bytes behind each answer on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delimiter([u8; 1 + NONCE_DIGITS]);

impl Delimiter {
    pub fn of(nonce: &[u8]) -> Delimiter {
        Delimiter(std::array::from_fn(|at| match at {
            0 => FIRST_BYTE,
            _ => nonce.get(at - 1).copied().unwrap_or(b'0'),
        }))
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The place of the first answer in a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    pub length: usize,
    /// Where the next answer begins.
    pub next: usize,
}

/// Divides the output of one connection into answers. Each byte is looked at once, however the output arrives.
#[derive(Debug)]
pub enum Framing {
    /// No delimiter begins within the first `searched` bytes.
    Delimited { delimiter: Delimiter, searched: usize },
    /// The service is `PIPELINE`, so each command is trusted to write one reply of RESP.
    Counted(ReplyEnd),
}

impl Framing {
    pub fn new(delimiter: Option<Delimiter>) -> Framing {
        match delimiter {
            Some(delimiter) => Framing::Delimited { delimiter, searched: 0 },
            None => Framing::Counted(ReplyEnd::default()),
        }
    }

    pub fn is_delimited(&self) -> bool {
        matches!(self, Framing::Delimited { .. })
    }

    /// Returns the bounds of the first answer in `output`, once that answer is complete. The `output` of the next call
    /// must then begin with the next answer.
    ///
    /// # Errors
    /// Fails if the connection has no delimiters and the bytes are not valid RESP.
    pub fn find(&mut self, output: &[u8]) -> Result<Option<Bounds>, RespError> {
        match self {
            Framing::Counted(end) => {
                let Some(length) = end.find(output)? else { return Ok(None) };
                *end = ReplyEnd::default();
                Ok(Some(Bounds { length, next: length }))
            }
            Framing::Delimited { delimiter, searched } => {
                let size = delimiter.0.len();
                while *searched + size <= output.len() {
                    *searched += length_through_first_byte(&output[*searched..=output.len() - size]);
                    if output[*searched - 1..].starts_with(&delimiter.0) {
                        let length = std::mem::take(searched) - 1;
                        return Ok(Some(Bounds { length, next: length + size }));
                    }
                }
                Ok(None)
            }
        }
    }
}

/// The number of bytes up to and including the first [`FIRST_BYTE`], or of all bytes. Most answers are so short that a
/// plain loop ends before a search by words has begun.
fn length_through_first_byte(mut bytes: &[u8]) -> usize {
    const SHORT_BYTES: usize = 8;
    match bytes.iter().take(SHORT_BYTES).position(|byte| *byte == FIRST_BYTE) {
        Some(at) => at + 1,
        None => bytes.skip_until(FIRST_BYTE).expect("a slice can be read"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NONCE: &[u8] = b"0123456789abcdef0123456789abcdef";

    #[test]
    fn delimiter_has_the_bytes_that_other_releases_expect() {
        assert_eq!(Delimiter::of(NONCE).bytes(), b"\xfa0123456789abcdef");
        assert_eq!(Delimiter::of(b"abc").bytes(), b"\xfaabc0000000000000");
        assert!(
            Framing::new(Some(Delimiter::of(NONCE))).is_delimited() && !Framing::new(None).is_delimited()
        );
    }

    /// Pieces of replies, and of delimiters.
    fn answer() -> impl Strategy<Value = Vec<u8>> {
        let own = Delimiter::of(NONCE);
        let pieces = vec![
            b"+OK\r\n".to_vec(),
            b"$100\r\n".to_vec(),
            b"\r\n-".to_vec(),
            vec![FIRST_BYTE],
            own.bytes()[..NONCE_DIGITS].to_vec(),
            Delimiter::of(&NONCE[1..]).bytes().to_vec(),
        ];
        prop::collection::vec(prop::sample::select(pieces), 0..5).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn any_bytes_are_one_answer_however_they_arrive(
            answers in prop::collection::vec(answer(), 1..6),
            step in 1..60usize,
        ) {
            let delimiter = Delimiter::of(NONCE);
            let output: Vec<u8> = answers.iter().flat_map(|answer| [answer, delimiter.bytes()].concat()).collect();
            let (mut framing, mut buffer, mut found) = (Framing::new(Some(delimiter)), Vec::new(), Vec::new());
            for piece in output.chunks(step) {
                buffer.extend_from_slice(piece);
                while let Some(Bounds { length, next }) = framing.find(&buffer).unwrap() {
                    found.push(buffer[..length].to_vec());
                    buffer.drain(..next);
                }
            }
            prop_assert_eq!((found, buffer), (answers, Vec::new()));
        }
    }
}
