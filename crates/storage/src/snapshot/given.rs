//! Examines a dump that an administrator has named. Any server may have written the dump, and any tool may have copied
//! it.
//!
//! Most servers stop reading at the end of a dump, and ignore the bytes after it. `redis-cli --rdb -` leaves the mark of
//! the transfer there. So if a file does not end with its checksum, the end of the dump is searched for.

use super::dump::{END, MAGIC_AND_VERSION, MAGICS, VALKEY_STREAM, packing};
use super::error::SnapshotError;
use super::label::{Label, MAX_BYTES};
use crate::log::disk::FileHandle;
use crc_fast::{CrcAlgorithm, Digest};
use std::ops::Range;
use std::path::Path;

const CHECKSUM_BYTES: usize = 8;
const PIECE_BYTES: u64 = 1 << 20;
/// This many bytes suffice to recognise the kind of a file, or of the data after the dump.
const HEAD_BYTES: u64 = 512;
/// The formats before Redis 2.6 end without a checksum.
const WITHOUT_CHECKSUM: Range<&[u8]> = b"REDIS0001"..b"REDIS0005";

/// A dump in which no damage was found.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct GivenDump {
    /// The offset after the dump's checksum. `None` if only a server can find the end, by loading the dump.
    pub end: Option<u64>,
    /// The dump's label, and the label's time in seconds since 1970.
    pub label: Option<(Label, Option<i64>)>,
    /// Notes on the dump for the administrator. Each note is a clause that begins with "; ".
    pub notes: String,
}

/// Why a file cannot be used as a dump.
#[derive(Debug)]
pub enum Unusable {
    /// The file is damaged or unreadable.
    Failed(SnapshotError),
    /// The file is not a single plain dump. The text names the file, and says what to do.
    Other(String),
}

const NO_CHECKSUM: &str = "; it has no checksum, so damage may go unnoticed";

impl GivenDump {
    pub fn examine(file: &FileHandle, path: &Path) -> Result<GivenDump, Unusable> {
        let length = file.length().map_err(SnapshotError::io("find the length of", path));
        let source = Source { file, path, length: length.map_err(Unusable::Failed)? };
        let other = |text: String| Err(Unusable::Other(format!("{} {text}", path.display())));
        let head = source.read(0..HEAD_BYTES)?;
        if head.starts_with(VALKEY_STREAM) {
            return Ok(GivenDump::default());
        }
        if let Some(packing) = packing(&head) {
            return other(format!("is {packing}: unpack it, and name the dump"));
        }
        if head.get(..MAGIC_AND_VERSION).is_some_and(|format| WITHOUT_CHECKSUM.contains(&format)) {
            return Ok(GivenDump { notes: NO_CHECKSUM.into(), ..GivenDump::default() });
        }
        let (end, is_certain) = match Label::read(file, path) {
            Ok(_) => (source.length, true),
            Err(error @ SnapshotError::Dump { offset: 1.., .. }) => {
                source.find_end()?.ok_or(Unusable::Failed(error))?
            }
            Err(error) => return Err(Unusable::Failed(error)),
        };
        // Commands or a second dump after the end would hold newer data, which must not be ignored.
        let (rest, rest_bytes) = (source.read(end..end + HEAD_BYTES)?, source.length - end);
        if matches!(rest[..], [b'*', b'0'..=b'9', ..] | [b'#', b'T', b'S', b':', ..]) {
            return other(format!(
                "is an append-only file, with {rest_bytes} bytes of commands after offset {end}: let a plain server \
                 load it with appendonly yes, and name the dump of its SAVE"
            ));
        }
        if let Some(at) = (0..rest.len()).find(|at| MAGICS.iter().any(|it| rest[*at..].starts_with(it))) {
            let start = end + at as u64;
            return other(format!(
                "has a second dump at offset {start}: cut the file there, and name the part that you mean"
            ));
        }
        let tail = source.read(end.saturating_sub(MAX_BYTES)..end)?;
        let mut notes = String::from(if tail.ends_with(&[0; CHECKSUM_BYTES]) { NO_CHECKSUM } else { "" });
        if rest_bytes > 0 {
            notes += &format!("; {rest_bytes} bytes after its end are ignored");
        }
        Ok(GivenDump { end: is_certain.then_some(end), label: Label::decode(&tail), notes })
    }
}

struct Source<'a> {
    file: &'a FileHandle,
    path: &'a Path,
    length: u64,
}

impl Source<'_> {
    /// Reads the part of `range` that lies within the file.
    fn read(&self, range: Range<u64>) -> Result<Vec<u8>, Unusable> {
        let mut bytes = vec![0; (range.end.min(self.length) - range.start) as usize];
        let read = self.file.read_at(&mut bytes, range.start);
        read.map(|()| bytes).map_err(SnapshotError::io("read", self.path)).map_err(Unusable::Failed)
    }

    /// Finds the first end mark that is followed by the checksum of all earlier bytes. Returns the offset after that
    /// checksum, and whether the end is certain. `rdbchecksum no` writes zeros in place of the checksum, but zeros also
    /// occur in values. So zeros count only after the file's last byte that could be an end mark, and a server has to
    /// confirm such an end.
    fn find_end(&self) -> Result<Option<(u64, bool)>, Unusable> {
        let (mut crc, mut unchecked) = (Digest::new(CrcAlgorithm::Crc64Redis), None);
        for start in (0..self.length).step_by(PIECE_BYTES as usize) {
            let bytes = self.read(start..start + PIECE_BYTES + CHECKSUM_BYTES as u64)?;
            let (piece, mut at) = (&bytes[..bytes.len().min(PIECE_BYTES as usize)], 0);
            for run in piece.split_inclusive(|byte| *byte == END) {
                crc.update(run);
                at += run.len();
                if run.ends_with(&[END]) {
                    let stored = bytes[at..].first_chunk().map(|it| u64::from_le_bytes(*it));
                    let end = start + (at + CHECKSUM_BYTES) as u64;
                    if stored == Some(crc.finalize()) {
                        return Ok(Some((end, true)));
                    }
                    unchecked = (stored == Some(0)).then_some((end, false));
                }
            }
        }
        Ok(unchecked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::disk::{Disk, Mode, SystemDisk};

    fn examine(bytes: &[u8]) -> Result<GivenDump, Unusable> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        GivenDump::examine(&SystemDisk.open(file.path(), Mode::Read).unwrap(), Path::new("dump.rdb"))
    }

    /// A dump of about this length, with a value that looks like the end of one without a checksum.
    fn dump(length: usize) -> Vec<u8> {
        let mut dump = b"REDIS0009\xff\0\0\0\0\0\0\0\0".to_vec();
        dump.resize(length, 1);
        dump.push(END);
        dump.extend(crc_fast::checksum(CrcAlgorithm::Crc64Redis, &dump).to_le_bytes());
        dump
    }

    #[test]
    fn end_of_a_dump_is_found_even_at_the_boundary_between_two_reads() {
        for length in [30, PIECE_BYTES as usize - 5, PIECE_BYTES as usize - 1, PIECE_BYTES as usize] {
            let dump = dump(length);
            let unchecked = [&dump[..=length], &[0; CHECKSUM_BYTES]].concat();
            let found = examine(&[&dump[..], b"\xff\0\0\0\0\0\0\0\0\n"].concat()).unwrap();
            assert_eq!(found.end, Some(dump.len() as u64), "{length}");
            let found = examine(&[&unchecked[..], &[b'7'; 40]].concat()).unwrap();
            assert_eq!(found.notes, format!("{NO_CHECKSUM}; 40 bytes after its end are ignored"), "{length}");
        }
    }

    #[test]
    fn bytes_after_the_end_hide_no_damage() {
        let dump = dump(30);
        for at in 0..dump.len() {
            let mut damaged = [&dump[..], &[b'7'; 40]].concat();
            damaged[at] ^= 0x40;
            // Without its end mark, the dump seems to end in its value. A server will not confirm that.
            let is_left_to_server = |dump: GivenDump| at == 30 && dump.end.is_none();
            assert!(examine(&damaged).ok().is_none_or(is_left_to_server), "byte {at}");
        }
    }
}
