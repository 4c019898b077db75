//! Reads the replies of `DUMP`: whether two hold the same value, whether one is a time series, and what a module has saved.

use crate::replay::modules::MODULE_TYPE;
use crc_fast::{CrcAlgorithm, checksum};
use redisraft_model::dataset::blessing;

const STRING: u8 = 0;
/// The types of `DUMP` whose order of elements is that of a hash table, which each process has for itself.
const SET: u8 = 2;
const HASH: u8 = 4;
/// What precedes each library in `FUNCTION DUMP`.
const LIBRARY: u8 = 245;
/// A dump ends with the version of its format and a checksum.
const FOOTER_BYTES: usize = 10;

/// Only a plan relies on this hash.
pub fn hash(bytes: &[u8]) -> u64 {
    checksum(CrcAlgorithm::Crc64Nvme, bytes)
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

/// The parts of a dump and its blessing in an order that is the same in all processes.
fn parts(dump: &[u8]) -> Vec<&[u8]> {
    if let (rest, Some(_)) = blessing::split(dump) {
        return [vec![&dump[..1]], parts_of_dump(rest)].concat();
    }
    parts_of_dump(dump)
}

fn parts_of_dump(dump: &[u8]) -> Vec<&[u8]> {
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
    let id =
        blessing::split(dump).0.strip_prefix(&[MODULE_TYPE]).and_then(length).and_then(|(id, _)| id.ok());
    id.is_some_and(|id| name(id).eq(*b"TSDB-TYPE"))
}

/// Shows each number and string that a module has saved in a dump. A string is shown uncompressed, because the same one
/// may be compressed in several ways. Returns `None` for any other dump.
pub fn module_words(dump: &[u8], mut show: impl FnMut(&[u8])) -> Option<()> {
    let mut rest = length(dump.strip_prefix(&[MODULE_TYPE])?)?.1;
    loop {
        let (opcode, word) = rest.split_first()?;
        rest = match opcode {
            0 => return Some(()),
            1 | 2 => length(word)?.1,
            3 => word.get(size_of::<f32>()..)?,
            4 => word.get(size_of::<f64>()..)?,
            5 => after_string(word)?,
            _ => return None,
        };
        let word = &word[..word.len() - rest.len()];
        match (*opcode == 5).then(|| length(word)).flatten() {
            Some((Ok(_), plain)) => show(plain),
            Some((Err(3), lengths)) => show(&decompress(length(length(lengths)?.1)?.1)?),
            _ => show(word),
        }
    }
}

/// Returns the registers of a dumped HyperLogLog, without the count that `PFCOUNT` caches in the value.
pub fn registers(dump: &[u8]) -> Option<Vec<u8>> {
    const HEADER_BYTES: usize = 16;
    /// Longer than a HyperLogLog in either encoding.
    const MAX_BYTES: usize = 64 << 10;
    let string = match length(dump.strip_prefix(&[STRING])?)? {
        (Ok(count @ ..MAX_BYTES), plain) => plain.get(..count)?.to_vec(),
        (Err(3), lengths) => {
            let (compressed, rest) = length(lengths)?;
            let (Ok(..MAX_BYTES), rest) = length(rest)? else { return None };
            decompress(rest.get(..compressed.ok()?)?)?
        }
        _ => return None,
    };
    string.get(HEADER_BYTES..).filter(|_| string.starts_with(b"HYLL")).map(Vec::from)
}

/// LZF has runs of up to 32 literal bytes, and copies of earlier output with a length and a distance.
fn decompress(compressed: &[u8]) -> Option<Vec<u8>> {
    let (mut input, mut out) = (compressed.iter().map(|byte| usize::from(*byte)), Vec::new());
    while let Some(control) = input.next() {
        let count = match control >> 5 {
            0 => {
                out.extend(input.by_ref().take(control + 1).map(|byte| byte as u8));
                continue;
            }
            7 => 9 + input.next()?,
            short => 2 + short,
        };
        let start = out.len().checked_sub(1 + ((control & 31) << 8 | input.next()?))?;
        (start..start + count).for_each(|at| out.push(out[at]));
    }
    Some(out)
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
    fn the_words_of_a_module_do_not_depend_on_compression() {
        let words = |string: &[u8]| {
            let dump =
                dump(&[b"\x07\x81moduleid\x02\x40\x80\x05", string, b"\x03abcd\x05\xc0\x07\x00"].concat());
            let mut words = Vec::new();
            module_words(&dump, |word| words.push(word.to_vec())).map(|()| words)
        };
        let expected = [&b"\x40\x80"[..], b"abababababababab", b"abcd", b"\xc0\x07"].map(Vec::from).to_vec();
        assert_eq!(words(b"\x10abababababababab"), Some(expected.clone()));
        assert_eq!(words(b"\xc3\x06\x10\x01ab\xe0\x05\x01"), Some(expected.clone()));
        assert_eq!(words(b"\xc3\x09\x10\x03abab\x40\x03\xc0\x07"), Some(expected));
        assert_eq!(words(b"\xc3\x02\x10\x40\x03"), None, "a copy of nothing");
    }

    proptest! {
        #[test]
        fn any_bytes_may_be_the_dump_of_a_module(bytes: Vec<u8>) {
            let dump = [b"\x07\x01\x05\xc3", &[bytes.len() as u8 & 63, 0][..], &bytes].concat();
            module_words(&dump, |word| assert!(word.len() <= 132 * dump.len()));
        }

        #[test]
        fn any_bytes_can_be_compared(kind in prop::sample::select(vec![SET, HASH, LIBRARY]), bytes: Vec<u8>) {
            let dump = dump(&[&[kind], &bytes[..]].concat());
            prop_assert!(parts(&dump).concat().len() <= dump.len());
        }
    }
}
