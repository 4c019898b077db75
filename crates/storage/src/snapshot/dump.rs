//! Checks the header and the final checksum of a server's dump.
//!
//! The module computes its own checksum only when it takes the file over. Earlier damage would pass that checksum, and
//! be loaded and sent to peers. The server's checksum (CRC-64 with Jones' polynomial, little-endian) covers that gap.

use super::error::SnapshotError;
use crc_fast::{CrcAlgorithm, Digest};
use std::path::Path;

/// How the servers' dumps begin.
pub(super) const MAGICS: [&[u8]; 2] = [b"REDIS", b"VALKEY"];
const LONGEST_MAGIC: usize = 6;
/// The checksum at the end.
const TRAILER: usize = 8;
const SHORTEST: u64 = (LONGEST_MAGIC + TRAILER) as u64;

/// How a dump begins that Valkey has compressed as a whole.
pub const VALKEY_STREAM: &[u8] = b"VCS";

/// The value for the server's setting `rdbcompression` that is nearest to `wanted`, and compresses only single strings.
/// Any other value, such as `lz4` of Valkey 9.2, may compress the whole dump. Its header and checksum are then hidden.
pub fn plain_compression(wanted: &str) -> &str {
    match wanted {
        "no" | "yes" | "lzf" => wanted,
        _ => "yes",
    }
}

/// Says how a file that begins with `head` was compressed or archived, if it was.
pub fn packing(head: &[u8]) -> Option<&'static str> {
    const SIGNATURES: [(usize, &[u8], &str); 9] = [
        (0, b"\x1f\x8b", "compressed by gzip"),
        (0, b"\x28\xb5\x2f\xfd", "compressed by zstd"),
        (0, b"\xfd7zXZ\0", "compressed by xz"),
        (0, b"BZh", "compressed by bzip2"),
        (0, b"\x04\x22\x4d\x18", "compressed by lz4"),
        (0, VALKEY_STREAM, "compressed by Valkey's rdbcompression"),
        (0, b"PK\x03\x04", "a zip archive"),
        (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive"),
        (257, b"ustar", "a tar archive"),
    ];
    let is_at = |at: usize, signature| head.get(at..).is_some_and(|rest| rest.starts_with(signature));
    let found = SIGNATURES.iter().find(|(at, signature, _)| is_at(*at, signature));
    found.filter(|_| !MAGICS.iter().any(|magic| head.starts_with(magic))).map(|(.., name)| *name)
}

/// Checks a dump piece by piece.
pub(super) struct DumpCheck {
    head: Vec<u8>,
    /// The last bytes so far, which may be the checksum.
    held_back: Vec<u8>,
    /// The byte before those.
    last_covered: u8,
    crc: Digest,
    length: u64,
}

impl DumpCheck {
    pub fn new() -> DumpCheck {
        let crc = Digest::new(CrcAlgorithm::Crc64Redis);
        DumpCheck { head: Vec::new(), held_back: Vec::new(), last_covered: 0, crc, length: 0 }
    }

    pub fn update(&mut self, piece: &[u8]) {
        let missing = LONGEST_MAGIC - self.head.len();
        self.head.extend_from_slice(&piece[..missing.min(piece.len())]);
        self.length += piece.len() as u64;
        let (covered, rest) = piece.split_at(piece.len().saturating_sub(TRAILER));
        let mut known = self.held_back.len();
        self.held_back.extend_from_slice(rest);
        if rest.len() < TRAILER {
            known = self.held_back.len().saturating_sub(TRAILER);
        }
        for bytes in [&self.held_back[..known], covered] {
            self.crc.update(bytes);
            self.last_covered = bytes.last().copied().unwrap_or(self.last_covered);
        }
        self.held_back.drain(..known);
    }

    /// Ends the check. Fails if the file is not a whole dump or its checksum is wrong. With `rdbchecksum no` the server
    /// writes eight zeros, which are accepted.
    pub fn finish(self, path: &Path) -> Result<(), SnapshotError> {
        let damaged = |offset: u64, expected: String, found: String| {
            Err(SnapshotError::Dump { file: path.to_path_buf(), offset, expected, found })
        };
        if !MAGICS.iter().any(|magic| self.head.starts_with(magic)) {
            let packed = packing(&self.head).map(|packing| format!("a file that is {packing}"));
            let found = packed.unwrap_or_else(|| format!("{} other bytes", self.length));
            return damaged(0, "a dump of the server".into(), found);
        }
        if self.length < SHORTEST {
            return damaged(self.length, "a whole dump".into(), format!("{} bytes", self.length));
        }
        let trailer = self.held_back.try_into().expect("as many bytes as are held back of a longer file");
        let (expected, found) = (u64::from_le_bytes(trailer), self.crc.finalize());
        let trailer_at = self.length - TRAILER as u64;
        if expected != 0 && expected != found {
            return damaged(trailer_at, format!("checksum {expected:016x}"), format!("{found:016x}"));
        }
        // The checksum alone accepts one in 256 dumps that lack their last byte, and any that is cut off amid zeros.
        if self.last_covered != END {
            return damaged(trailer_at - 1, "the end mark ff".into(), format!("{:02x}", self.last_covered));
        }
        if expected == 0 {
            let name = path.display();
            log::warn!("{name} carries no checksum (rdbchecksum no): damage to it before now goes unnoticed");
        }
        Ok(())
    }
}

/// The fields at the head of a dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DumpHead {
    /// When the server began to write it, in seconds since 1970.
    pub begun_s: Option<u64>,
    /// Neither keys nor functions follow.
    pub is_empty: bool,
}

/// `REDIS0010`, `VALKEY080`.
pub(super) const MAGIC_AND_VERSION: usize = 9;
pub(super) const FIELD: u8 = 0xfa;
pub(super) const END: u8 = 0xff;

impl DumpHead {
    /// Reads the fields before the data. Returns `None` if `bytes` is not the start of a dump.
    pub fn parse(bytes: &[u8]) -> Option<DumpHead> {
        if !MAGICS.iter().any(|magic| bytes.starts_with(magic)) {
            return None;
        }
        let mut rest = bytes.get(MAGIC_AND_VERSION..)?;
        let mut begun_s = None;
        while let Some(fields) = rest.strip_prefix(&[FIELD]) {
            let (name, value);
            (name, rest) = field(fields)?;
            (value, rest) = field(rest)?;
            if name == b"ctime" {
                // Written as a number of 32 bits, or as digits.
                begun_s = match value.try_into() {
                    Ok(bytes) => Some(u32::from_le_bytes(bytes).into()),
                    Err(_) => std::str::from_utf8(value).ok().and_then(|digits| digits.parse().ok()),
                };
            }
        }
        Some(DumpHead { begun_s, is_empty: rest.first() == Some(&END) })
    }
}

/// One string of a dump, and what follows it. Numbers are given as their bytes.
pub(super) fn field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (first, rest) = bytes.split_first()?;
    let (length, rest) = match first >> 6 {
        0 => (usize::from(first & 63), rest),
        1 => (usize::from(first & 63) << 8 | usize::from(*rest.first()?), &rest[1..]),
        3 if *first <= 0xc2 => (1 << (first & 3), rest),
        _ => return None, // no field is this long, or compressed
    };
    rest.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_tells_when_it_was_begun_and_whether_anything_follows() {
        let head = DumpHead::parse(SAVED).expect("a dump");
        assert_eq!(head, DumpHead { begun_s: Some(0x6b0e5ad7), is_empty: false });
        let empty = b"REDIS0010\xfa\x05ctime\x0a1766534400\xff\0\0\0\0\0\0\0\0";
        let head = DumpHead::parse(empty).expect("a dump");
        assert_eq!(head, DumpHead { begun_s: Some(1_766_534_400), is_empty: true });
        assert_eq!(DumpHead::parse(b"*2\r\n$6\r\nSELECT\r\n"), None);
        for end in 0..SAVED.len() {
            assert!(DumpHead::parse(&SAVED[..end]).is_none_or(|head| !head.is_empty), "{end} bytes");
        }
    }

    /// One key, as Redis 7.0.15 writes it.
    const SAVED: &[u8] =
        b"REDIS0010\xfa\x09redis-ver\x067.0.15\xfa\x0aredis-bits\xc0\x40\xfa\x05ctime\xc2\xd7\x5a\x0e\x6b\
        \xfa\x08used-mem\xc2\xc0\x54\x0e\x00\xfa\x08aof-base\xc0\x00\xfe\x00\xfb\x01\x00\x00\x01k\x01v\xff\
        \xe8\xb9\x56\x52\x92\x43\xaa\x2a";

    fn check(pieces: &[&[u8]]) -> Result<(), SnapshotError> {
        let mut check = DumpCheck::new();
        pieces.iter().for_each(|piece| check.update(piece));
        check.finish(Path::new("dump.rdb"))
    }

    #[test]
    fn a_servers_own_dump_is_whole_however_it_is_cut() {
        for piece_bytes in 1..=SAVED.len() {
            let pieces: Vec<&[u8]> = SAVED.chunks(piece_bytes).collect();
            assert!(check(&pieces).is_ok(), "in pieces of {piece_bytes}");
        }
    }

    #[test]
    fn every_flipped_bit_is_noticed_and_every_end_that_is_missing() {
        for bit in 0..SAVED.len() * 8 {
            let mut damaged = SAVED.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(check(&[&damaged]).is_err(), "bit {bit}");
        }
        for end in 0..SAVED.len() {
            assert!(check(&[&SAVED[..end]]).is_err(), "{end} bytes");
        }
    }

    #[test]
    fn no_checksum_hides_that_the_end_is_missing() {
        for value in 0..=u8::MAX {
            let mut dump = [&b"REDIS0010\x00\x01k\x0a"[..], &[value], &[0; 9], &[END]].concat();
            dump.extend(crc_fast::checksum(CrcAlgorithm::Crc64Redis, &dump).to_le_bytes());
            assert!(check(&[&dump]).is_ok());
            // The value ff with eight zeros behind it is the end of a dump without a checksum.
            for end in (0..dump.len()).filter(|end| (value, *end) != (END, 22)) {
                assert!(check(&[&dump[..end]]).is_err(), "value {value}, {end} bytes");
            }
        }
    }

    #[test]
    fn compression_of_the_whole_dump_is_replaced_and_named() {
        assert_eq!(
            ["no", "yes", "lzf", "lz4", "zstd"].map(plain_compression),
            ["no", "yes", "lzf", "yes", "yes"]
        );
        let error = check(&[b"VCS\x01\x01\0\0 a frame of lz4"]).unwrap_err().to_string();
        assert!(error.contains("compressed by Valkey's rdbcompression"), "{error}");
    }

    #[test]
    fn a_server_may_leave_the_checksum_out() {
        let unchecked = [&SAVED[..SAVED.len() - TRAILER], &[0; TRAILER]].concat();
        assert!(check(&[&unchecked]).is_ok());
    }
}
