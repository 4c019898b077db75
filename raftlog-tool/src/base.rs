//! `export --base`: the dump on top of which entries are exported.

use std::io::Write;
use std::path::{Path, PathBuf};

use redisraft::log::disk::{Disk, FileHandle, Mode, SystemDisk};
use redisraft::restore::replay::{Replay, MAGIC_BYTES};
use redisraft::snapshot::Label;

use crate::failure::Failure;
use crate::source::Source;

const PIECE_BYTES: u64 = 1 << 20;

/// A dump whose checksum is right, and that belongs to the cluster of the log.
pub struct Base {
    /// Kept open, because a running node may replace its snapshot.
    pub file: FileHandle,
    pub path: PathBuf,
    /// The last entry that the dump holds.
    pub index: u64,
}

impl Base {
    /// `path` names a backup, or the log's snapshot, or the log's directory for that snapshot.
    pub fn open(path: &Path, source: &Source) -> Result<Base, Failure> {
        let is = |own: &Path| {
            own.canonicalize().is_ok_and(|own| path.canonicalize().is_ok_and(|path| path == own))
        };
        let snapshot = source
            .snapshots
            .newest
            .as_ref()
            .map(|about| (source.directory.join(about.file_name()), about.id.index));
        let snapshot = snapshot.filter(|(own, _)| is(own) || is(&source.directory));
        let path = snapshot.as_ref().map_or(path, |(own, _)| own).to_path_buf();
        let refuse = |reason: &str| Failure::Usage(format!("{}: {reason}", path.display()));
        if path.is_dir() {
            return Err(refuse("there is no snapshot of this log: name a backup, or leave --base out"));
        }
        let file = SystemDisk.open(&path, Mode::Read).map_err(|source| Failure::File {
            verb: "open",
            path: path.clone(),
            source,
        })?;
        let index = match (
            Label::read(&file, &path).map_err(|error| Failure::Snapshot(Box::new(error)))?,
            snapshot,
        ) {
            (_, Some((_, index))) => index,
            (Some(label), _) if label.cluster_id.as_bytes() == source.reader.meta().owner.cluster_id => {
                label.index
            }
            (Some(label), _) => {
                return Err(refuse(&format!("this is a backup of another cluster, {}", label.cluster_id)))
            }
            (None, None) => {
                return Err(refuse(
                    "this dump does not name its entry: take a backup from raft.replication-port",
                ))
            }
        };
        Ok(Base { file, path, index })
    }

    /// Returns what rewrites the commands after this dump.
    pub fn write(&self, output: &mut dyn Write) -> Result<Replay, Failure> {
        let unreadable = |source| Failure::File { verb: "read", path: self.path.clone(), source };
        let length = self.file.length().map_err(unreadable)?;
        let (mut magic, mut piece) = ([0; MAGIC_BYTES], Vec::new());
        self.file.read_at(&mut magic, 0).map_err(unreadable)?;
        for offset in (0..length).step_by(PIECE_BYTES as usize) {
            piece.resize(PIECE_BYTES.min(length - offset) as usize, 0);
            self.file.read_at(&mut piece, offset).map_err(unreadable)?;
            output.write_all(&piece)?;
        }
        Ok(Replay::after(&magic))
    }
}
