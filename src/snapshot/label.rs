//! Labels a copy of a snapshot with its position, in auxiliary fields that `redis-check-rdb` shows.
//!
//! The fields stand last, before the end mark and the checksum. A server reads them anywhere, ignores unknown ones, and
//! lets a later one replace an earlier one, so the dump itself need not be parsed.

use super::about::Id;
use super::dump::{field, DumpCheck, END, FIELD};
use super::error::SnapshotError;
use super::store::each_piece;
use crate::log::disk::FileHandle;
use crc_fast::{CrcAlgorithm, Digest};
use std::path::Path;

/// The end mark and the checksum.
const TRAILER_BYTES: u64 = 9;
/// No label is longer.
const MAX_BYTES: u64 = 512;
/// The mark and the name of a label's first field.
const START: &[u8] = b"\xfa\x0craft-cluster";

/// The position of a dump in the log of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    pub cluster_id: String,
    pub index: u64,
    pub term: u64,
}

impl Label {
    /// Encodes the label, followed by `further` names and values.
    pub fn encode(&self, further: &[(&str, &str)]) -> Vec<u8> {
        let (index, term) = (self.index.to_string(), self.term.to_string());
        let own = [("raft-cluster", self.cluster_id.as_str()), ("raft-entry", &index), ("raft-term", &term)];
        let mut bytes = Vec::new();
        for (name, value) in own.iter().chain(further) {
            bytes.push(FIELD);
            for text in [name, value] {
                assert!(text.len() < 64, "a longer text needs two bytes for its length");
                bytes.push(text.len() as u8);
                bytes.extend_from_slice(text.as_bytes());
            }
        }
        assert!(bytes.len() as u64 + TRAILER_BYTES <= MAX_BYTES);
        bytes
    }

    /// Verifies a dump by its checksum, and returns its label if it has one.
    pub fn read(file: &FileHandle, path: &Path) -> Result<Option<Label>, SnapshotError> {
        let (mut check, mut tail) = (DumpCheck::new(), Vec::new());
        each_piece(file, path, |piece| {
            check.update(piece);
            tail.extend_from_slice(&piece[piece.len().saturating_sub(MAX_BYTES as usize)..]);
            tail.drain(..tail.len().saturating_sub(MAX_BYTES as usize));
            Ok(())
        })?;
        check.finish(path)?;
        Ok(Label::decode(&tail))
    }

    fn decode(tail: &[u8]) -> Option<Label> {
        let mut rest = &tail[tail.windows(START.len()).rposition(|bytes| bytes == START)?..];
        let mut next = || {
            let (_, behind_name) = field(rest.strip_prefix(&[FIELD])?)?;
            let value;
            (value, rest) = field(behind_name)?;
            std::str::from_utf8(value).ok()
        };
        Some(Label { cluster_id: next()?.into(), index: next()?.parse().ok()?, term: next()?.parse().ok()? })
    }
}

/// Passes snapshot `id` to `write`, with `label` before its end. A damaged snapshot gets no end, so no server loads it.
pub fn copy_labelled(
    file: &FileHandle,
    path: &Path,
    id: Id,
    label: &[u8],
    mut write: impl FnMut(&[u8]) -> std::io::Result<()>,
) -> Result<(), SnapshotError> {
    let (mut stored, mut sent) = (crc32fast::Hasher::new(), Digest::new(CrcAlgorithm::Crc64Redis));
    let mut left = id.bytes.saturating_sub(TRAILER_BYTES);
    each_piece(file, path, |piece| {
        stored.update(piece);
        let body = &piece[..left.min(piece.len() as u64) as usize];
        left -= body.len() as u64;
        sent.update(body);
        write(body).map_err(SnapshotError::io("send", path))
    })?;
    let found = stored.finalize();
    if found != id.crc {
        return Err(SnapshotError::damaged(path, 0, format!("crc {:08x}", id.crc), format!("{found:08x}")));
    }
    let mut end = [label, &[END]].concat();
    sent.update(&end);
    end.extend(sent.finalize().to_le_bytes());
    write(&end).map_err(SnapshotError::io("send", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::disk::{Disk, Mode, SystemDisk};
    use proptest::prelude::*;

    #[test]
    fn a_copy_is_whole_and_labelled_or_has_no_end() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("dump.rdb");
        let open = |bytes: &[u8]| {
            std::fs::write(&path, bytes).and_then(|()| SystemDisk.open(&path, Mode::Read)).unwrap()
        };
        let label = Label { cluster_id: "c".repeat(32), index: u64::MAX, term: 7 };
        let encoded = label.encode(&[("repl-stream-db", "0")]);
        // The trailer lies before, across and behind the end of the first piece.
        for length in [0, (1 << 20) - 12, 1 << 20] {
            let mut dump = [&b"REDIS0009"[..], &vec![1; length], b"\xff\0\0\0\0\0\0\0\0"].concat();
            let id = Id { index: 1, term: 1, bytes: dump.len() as u64, crc: crc32fast::hash(&dump) };
            let copy = |dump: &[u8]| {
                let mut out = Vec::new();
                let result = copy_labelled(&open(dump), &path, id, &encoded, |bytes| {
                    std::io::Write::write_all(&mut out, bytes)
                });
                (
                    result.is_ok(),
                    out.len() == dump.len() + encoded.len(),
                    Label::read(&open(&out), &path).ok(),
                )
            };
            assert_eq!(copy(&dump), (true, true, Some(Some(label.clone()))));
            dump[8] ^= 1;
            assert_eq!(copy(&dump), (false, false, None));
        }
    }

    proptest! {
        #[test]
        fn random_bytes_are_no_label(bytes: Vec<u8>) {
            prop_assert_eq!(Label::decode(&[START, &bytes].concat()), None);
        }
    }
}
