//! Labels a copy of a snapshot with its position, in auxiliary fields that `redis-check-rdb` shows.
//!
//! The fields stand last, before the end mark and the checksum. A server reads them anywhere, ignores unknown ones, and
//! lets a later one replace an earlier one, so the dump itself need not be parsed.
//!
//! The shared users and settings stand first instead. A client could end a dump with a value that looks like a field.

use super::about::Id;
use super::dump::{DumpCheck, END, FIELD, MAGIC_AND_VERSION, field};
use super::error::SnapshotError;
use super::store::each_piece;
use crate::limits::MAX_SHARED_BYTES;
use crate::log::disk::FileHandle;
use crc_fast::{CrcAlgorithm, Digest};
use std::io::{self, Read};
use std::path::Path;

/// The end mark and the checksum.
const TRAILER_BYTES: u64 = 9;
/// No label is longer.
pub(super) const MAX_BYTES: u64 = 512;
/// The mark and the name of a label's first field.
const START: &[u8] = b"\xfa\x0craft-cluster";

/// The mark and the name of the field with the shared configuration, and the mark of a length of four bytes.
const CONFIG: &[u8] = b"\xfa\x0braft-config\x80";

/// The field for this shared configuration; empty if there is none.
pub fn config_field(config: &[u8]) -> Vec<u8> {
    match config.len() as u32 {
        0 => Vec::new(),
        length => [CONFIG, &length.to_be_bytes(), config].concat(),
    }
}

/// Reads the beginning of a dump. Returns its shared configuration, and the dump without that field.
pub fn split_config(mut dump: impl Read) -> io::Result<(Vec<u8>, impl Read)> {
    let (mut start, mut config) = (Vec::new(), Vec::new());
    dump.by_ref().take((MAGIC_AND_VERSION + CONFIG.len() + 4) as u64).read_to_end(&mut start)?;
    let length = start.get(MAGIC_AND_VERSION..).and_then(|rest| rest.strip_prefix(CONFIG)?.try_into().ok());
    if let Some(length) = length.map(u32::from_be_bytes) {
        start.truncate(MAGIC_AND_VERSION);
        dump.by_ref().take(u64::from(length).min(2 * MAX_SHARED_BYTES as u64)).read_to_end(&mut config)?;
    }
    Ok((config, io::Cursor::new(start).chain(dump)))
}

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
        Label::read_in_steps(file, path, &mut || ())
    }

    /// As [`Label::read`], and calls `between` for each piece.
    pub fn read_in_steps(
        file: &FileHandle,
        path: &Path,
        between: &mut dyn FnMut(),
    ) -> Result<Option<Label>, SnapshotError> {
        let (mut check, mut tail) = (DumpCheck::new(), Vec::new());
        each_piece(file, path, |piece| {
            between();
            check.update(piece);
            tail.extend_from_slice(&piece[piece.len().saturating_sub(MAX_BYTES as usize)..]);
            tail.drain(..tail.len().saturating_sub(MAX_BYTES as usize));
            Ok(())
        })?;
        check.finish(path)?;
        Ok(Label::decode(&tail).map(|(label, _)| label))
    }

    /// The label and its `raft-time` in seconds since 1970, from the end of a dump. Nothing is verified.
    pub fn peek(file: &FileHandle, path: &Path) -> Result<Option<(Label, Option<i64>)>, SnapshotError> {
        let length = file.length().map_err(SnapshotError::io("find the length of", path))?;
        let mut tail = vec![0; length.min(MAX_BYTES) as usize];
        file.read_at(&mut tail, length.saturating_sub(MAX_BYTES)).map_err(SnapshotError::io("read", path))?;
        Ok(Label::decode(&tail))
    }

    /// The value of `raft-time`, which is the first of the further fields.
    pub fn time(second: Option<i64>) -> String {
        let time = second.and_then(|second| jiff::Timestamp::from_second(second).ok());
        time.map_or("unknown".to_string(), |time| time.to_string())
    }

    pub(super) fn decode(tail: &[u8]) -> Option<(Label, Option<i64>)> {
        let mut rest = &tail[tail.windows(START.len()).rposition(|bytes| bytes == START)?..];
        let mut next = || {
            let (_, behind_name) = field(rest.strip_prefix(&[FIELD])?)?;
            let value;
            (value, rest) = field(behind_name)?;
            std::str::from_utf8(value).ok()
        };
        let label =
            Label { cluster_id: next()?.into(), index: next()?.parse().ok()?, term: next()?.parse().ok()? };
        Some((label, next().and_then(|time| time.parse().ok()).map(jiff::Timestamp::as_second)))
    }
}

/// Passes snapshot `id` to `write`, with `label` before its end. A damaged snapshot gets no end, so no server loads it.
pub fn copy_labelled(
    file: &FileHandle,
    path: &Path,
    id: Id,
    label: &[u8],
    write: impl FnMut(&[u8]) -> std::io::Result<()>,
) -> Result<(), SnapshotError> {
    copy_with_config(file, path, id, (&[], label), write)
}

/// As [`copy_labelled`], with the [`config_field`] first.
pub fn copy_with_config(
    file: &FileHandle,
    path: &Path,
    id: Id,
    (mut config, label): (&[u8], &[u8]),
    mut write: impl FnMut(&[u8]) -> std::io::Result<()>,
) -> Result<(), SnapshotError> {
    let (mut stored, mut sent) = (crc32fast::Hasher::new(), Digest::new(CrcAlgorithm::Crc64Redis));
    let mut left = id.bytes.saturating_sub(TRAILER_BYTES);
    each_piece(file, path, |piece| {
        stored.update(piece);
        let body = &piece[..left.min(piece.len() as u64) as usize];
        left -= body.len() as u64;
        let (magic, rest) =
            body.split_at(if config.is_empty() { 0 } else { MAGIC_AND_VERSION.min(body.len()) });
        for part in [magic, std::mem::take(&mut config), rest].into_iter().filter(|part| !part.is_empty()) {
            sent.update(part);
            write(part).map_err(SnapshotError::io("send", path))?;
        }
        Ok(())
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
        let config = config_field(b"users");
        // The trailer lies before, across and behind the end of the first piece.
        for length in [0, (1 << 20) - 12, 1 << 20] {
            let mut dump = [&b"REDIS0009"[..], &vec![1; length], b"\xff\0\0\0\0\0\0\0\0"].concat();
            let id = Id { index: 1, term: 1, bytes: dump.len() as u64, crc: crc32fast::hash(&dump) };
            let copy = |dump: &[u8]| {
                let mut out = Vec::new();
                let result = copy_with_config(&open(dump), &path, id, (&config, &encoded), |bytes| {
                    std::io::Write::write_all(&mut out, bytes)
                });
                (
                    result.is_ok(),
                    out.len() == dump.len() + config.len() + encoded.len()
                        && split_config(&out[..]).unwrap().0 == b"users",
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
