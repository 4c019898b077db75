//! The keys of the past as they are stored and sent, and the comparison of two values.

use crate::replay::modules::MODULE_TYPE;
use crate::resp::{effects, encode_command};
use crate::text::number;
use crc_fast::{checksum, CrcAlgorithm};
use std::io::{self, BufRead, Read};

/// The most bytes of a name that are shown.
pub const SHOWN_BYTES: usize = 60;

/// The types of `DUMP` whose order of elements is that of a hash table, which each process has for itself.
const SET: u8 = 2;
const HASH: u8 = 4;
/// What precedes each library in `FUNCTION DUMP`.
const LIBRARY: u8 = 245;
/// A dump ends with the version of its format and a checksum.
const FOOTER_BYTES: usize = 10;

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

/// Only a plan relies on this hash.
pub fn hash(bytes: &[u8]) -> u64 {
    checksum(CrcAlgorithm::Crc64Nvme, bytes)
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

/// A length of a dump and what follows it, or the kind of a special string as `Err`.
fn length(bytes: &[u8]) -> Option<(Result<usize, u8>, &[u8])> {
    let (first, rest) = bytes.split_first()?;
    let (start, more) = match first >> 6 {
        3 => return Some((Err(first & 63), rest)),
        2 => (0, if *first == 0x80 { 4 } else { 8 }),
        more => (usize::from(first & 63), usize::from(more)),
    };
    let (digits, rest) = rest.split_at_checked(more)?;
    Some((Ok(digits.iter().fold(start, |sum, digit| sum << 8 | usize::from(*digit))), rest))
}

/// What follows a string of a dump.
fn after_string(bytes: &[u8]) -> Option<&[u8]> {
    match length(bytes)? {
        (Ok(count), rest) => rest.get(count..),
        (Err(width @ 0..=2), rest) => rest.get(1 << width..),
        (Err(_), rest) => {
            let (compressed, rest) = length(rest)?;
            length(rest)?.1.get(compressed.ok()?..)
        }
    }
}

/// The parts of a dump in an order that is the same in all processes.
fn parts(dump: &[u8]) -> Vec<&[u8]> {
    let content = &dump[..dump.len().saturating_sub(FOOTER_BYTES)];
    let sorted = || {
        let (kind, after_kind) = content.split_first()?;
        let (mut rest, skipped, strings) = match *kind {
            SET => (length(after_kind)?.1, 0, 1),
            HASH => (length(after_kind)?.1, 0, 2),
            LIBRARY => (content, 1, 1),
            _ => return None,
        };
        let mut parts = vec![&content[..1]];
        while !rest.is_empty() {
            let after = (0..strings).try_fold(&rest[skipped..], |bytes, _| after_string(bytes))?;
            parts.push(&rest[..rest.len() - after.len()]);
            rest = after;
        }
        parts[1..].sort_unstable();
        Some(parts)
    };
    sorted().unwrap_or_else(|| vec![content])
}

/// Whether a dump is of RedisTimeSeries. The id of a module's type has six bits for each of the nine letters of its name,
/// and ten for its version.
pub fn is_time_series(dump: &[u8]) -> bool {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let name = |id: usize| (0..9).map(move |at| LETTERS[id >> (58 - 6 * at) & 63]);
    let id = dump.strip_prefix(&[MODULE_TYPE]).and_then(length).and_then(|(id, _)| id.ok());
    id.is_some_and(|id| name(id).eq(*b"TSDB-TYPE"))
}

/// Whether two dumps are surely of the same value. The same value in another encoding counts as another one.
pub fn is_same(dump: &[u8], other: &[u8]) -> bool {
    dump == other || dump.len() == other.len() && parts(dump) == parts(other)
}

/// Equal for dumps that are [the same](is_same).
pub fn fingerprint(dump: &[u8]) -> [u8; 8] {
    match parts(dump)[..] {
        [whole] => hash(whole),
        ref parts => hash(&parts.concat()),
    }
    .to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn dump(content: &[u8]) -> Vec<u8> {
        [content, &[0; FOOTER_BYTES]].concat()
    }

    #[test]
    fn only_the_order_of_a_hash_table_is_ignored() {
        for (one, other, expected) in [
            (&b"\x02\x03\x01a\xc0\x07\xc3\x02\x30xy"[..], &b"\x02\x03\xc3\x02\x30xy\x01a\xc0\x07"[..], true),
            (b"\x04\x02\x01a\x011\x01b\x012", b"\x04\x02\x01b\x012\x01a\x011", true),
            (b"\x04\x02\x01a\x011\x01b\x012", b"\x04\x02\x01a\x012\x01b\x011", false),
            (b"\xf5\x01a\xf5\x40\x01b", b"\xf5\x40\x01b\xf5\x01a", true),
            (b"\x01\x02\x01a\x01b", b"\x01\x02\x01b\x01a", false),
        ] {
            let (one, other) = (dump(one), dump(other));
            assert_eq!(is_same(&one, &other), expected, "{}", one.escape_ascii());
            assert_eq!(fingerprint(&one) == fingerprint(&other), expected);
        }
    }

    #[test]
    fn a_time_series_is_known_by_the_name_of_its_type() {
        assert!(is_time_series(b"\x07\x81\x4d\x20\xc1\xf9\x36\x0f\x10\x06.."));
        assert!(!is_time_series(b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03.."), "ReJSON-RL");
        assert!(!is_time_series(b"\x07\x81\x4d"));
    }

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

    proptest! {
        #[test]
        fn any_bytes_can_be_compared(kind in prop::sample::select(vec![SET, HASH, LIBRARY]), bytes: Vec<u8>) {
            let dump = dump(&[&[kind], &bytes[..]].concat());
            prop_assert!(parts(&dump).concat().len() <= dump.len());
        }
    }
}
