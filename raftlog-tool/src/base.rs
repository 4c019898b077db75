//! `export --base`: the dump on top of which entries are exported.

use std::io::Write;
use std::path::{Path, PathBuf};

use redisraft_frontend::replay::append_only::Replay;
use redisraft_machine::existing_data::shared_config;
use redisraft_model::shared_config::Change;
use redisraft_storage::log::disk::{Disk, FileHandle, Mode, SystemDisk};
use redisraft_storage::snapshot::{GivenDump, Label, Unusable};

use crate::failure::Failure;
use crate::source::Source;

const PIECE_BYTES: u64 = 1 << 20;

/// A dump whose checksum is right, and that belongs to the cluster of the log.
pub struct Base {
    /// Kept open, because a running node may replace its snapshot.
    pub file: FileHandle,
    pub path: PathBuf,
    /// The bytes of the file from this offset on are no part of the dump.
    pub end: Option<u64>,
    /// The last entry that the dump holds.
    pub index: u64,
    /// The shared users and settings of the log's own snapshot. A backup has them in its first field.
    pub shared: Option<Change>,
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
        let about = source.snapshots.newest.as_ref().filter(|_| snapshot.is_some());
        let shared = about.and_then(|about| Change::behind_members(&about.members));
        let dump = match snapshot {
            Some(_) => Label::read(&file, &path).map(|_| GivenDump::default()).map_err(Unusable::Failed)?,
            None => GivenDump::examine(&file, &path)?,
        };
        let index = match (dump.label.map(|(label, _)| label), snapshot) {
            (_, Some((_, index))) => index,
            (Some(label), _) if label.cluster_id.as_bytes() == source.reader.meta().owner.cluster_id => {
                label.index
            }
            (Some(label), _) => {
                return Err(refuse(&format!("this is a backup of another cluster, {}", label.cluster_id)));
            }
            (None, None) => {
                return Err(refuse(
                    "this dump does not name its entry: take a backup from raft.replication-port",
                ));
            }
        };
        Ok(Base { file, path, end: dump.end, index, shared })
    }

    pub fn shared(&self) -> Option<Change> {
        self.shared.clone().or_else(|| shared_config(&self.path))
    }

    /// Returns what rewrites the commands after this dump.
    pub fn write(&self, output: &mut dyn Write) -> Result<Replay, Failure> {
        let (mut replay, mut left) = (None, self.end.unwrap_or(u64::MAX));
        each_piece(&self.file, &self.path, |piece| {
            replay.get_or_insert_with(|| Replay::after(piece));
            let piece = &piece[..left.min(piece.len() as u64) as usize];
            left -= piece.len() as u64;
            Ok(output.write_all(piece)?)
        })?;
        Ok(replay.unwrap_or_default())
    }
}

pub fn each_piece(
    file: &FileHandle,
    path: &Path,
    mut visit: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let unreadable = |source| Failure::File { verb: "read", path: path.into(), source };
    let (length, mut piece) = (file.length().map_err(unreadable)?, Vec::new());
    for offset in (0..length).step_by(PIECE_BYTES as usize) {
        piece.resize(PIECE_BYTES.min(length - offset) as usize, 0);
        file.read_at(&mut piece, offset).map_err(unreadable)?;
        visit(&piece)?;
    }
    Ok(())
}
