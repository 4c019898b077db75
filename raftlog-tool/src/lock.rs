//! The lock of a log, for the commands that write.

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::{Uid, User, geteuid};
use redisraft_storage::log::LogError;
use redisraft_storage::log::disk::{Disk, SystemDisk};
use redisraft_storage::log::meta::META_NAME;

use crate::failure::Failure;
use crate::holder;

const LOCK_NAME: &str = "LOCK";

/// Holds the lock until dropped; `None` if there is no file that anyone could hold.
pub type Lock = Option<Box<dyn Send + Sync>>;

/// Locks a log's directory as a server does. With `quietly` the process id is not written, so that no byte changes.
pub fn take(directory: &Path, quietly: bool) -> Result<Lock, Failure> {
    let path = directory.join(LOCK_NAME);
    let in_use = || {
        let holder = holder::find(directory);
        Failure::Log(LogError::InUse { directory: directory.to_path_buf(), holder })
    };
    let failed = |source| Failure::File { verb: "lock", path: path.clone(), source };
    if !quietly {
        check_owner(&directory.join(META_NAME), geteuid())?;
        let guard = SystemDisk.lock(&path).map_err(failed)?.ok_or_else(in_use)?;
        return Ok(Some(guard));
    }
    if !path.exists() {
        return Ok(None);
    }
    let file = File::open(&path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(Box::new(file))),
        Err(TryLockError::WouldBlock) => Err(in_use()),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

/// Files that another user makes, root above all, could not be used by the server.
fn check_owner(file: &Path, user: Uid) -> Result<(), Failure> {
    let failed = |source| Failure::File { verb: "look at", path: file.to_path_buf(), source };
    let owner = Uid::from_raw(file.metadata().map_err(failed)?.uid());
    if owner == user {
        return Ok(());
    }
    let name = User::from_uid(owner).ok().flatten().map_or_else(|| format!("#{owner}"), |user| user.name);
    Err(Failure::Usage(format!(
        "{} belongs to user {name}, whose server could not use files that another user makes: run this as that user, \
         `sudo -u '{name}' raftlog-tool ..`",
        file.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_of_a_log_writes_it() {
        let directory = tempfile::tempdir().expect("directory");
        let me = geteuid();
        assert!(check_owner(directory.path(), me).is_ok());
        let other = Uid::from_raw(me.as_raw() + 1);
        let refusal = check_owner(directory.path(), other).expect_err("refused").to_string();
        assert!(refusal.contains("belongs to user") && refusal.contains("sudo -u"), "{refusal}");
    }
}
