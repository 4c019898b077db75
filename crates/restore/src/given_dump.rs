//! A single dump that an administrator names, for `RAFT.RESTORE BACKUP` and `RAFT.CLUSTER INIT FROM`.
//!
//! The second server loads it as its dump, and not as the start of an append-only file. So that server accepts what a
//! plain server accepts, and executes nothing that the file has after the dump.

use crate::files::SpoolFile;
use crate::past::DUMP_FILE;
use redisraft_backup::BackupError;
use redisraft_storage::log::disk::FileHandle;
use redisraft_storage::snapshot::{GivenDump, Unusable};
use std::path::Path;

/// Examines the dump, and makes the empty `input` the second server's dump. The caller copies `file` to it, up to
/// the dump's end: Redis 8.12 takes the last bytes of its file for the checksum.
pub fn prepare(file: &FileHandle, path: &Path, input: &mut SpoolFile) -> Result<GivenDump, String> {
    let dump = GivenDump::examine(file, path).map_err(|unusable| match unusable {
        Unusable::Failed(error) => BackupError::of_dump(path, error).to_string(),
        Unusable::Other(reason) => reason,
    })?;
    input.rename(DUMP_FILE).map(|()| dump)
}
