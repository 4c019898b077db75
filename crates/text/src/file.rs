//! The small files that users edit and that the programs rewrite.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// Replaces or creates a file atomically and durably.
///
/// The bytes may hold passwords. So the new file has the mode 600 until `set_rights` changes it, before it is written.
pub fn replace(
    path: &Path,
    bytes: &[u8],
    set_rights: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // A log removes the files with this suffix that a crash has left in its directory.
    let mut draft = tempfile::Builder::new().prefix(".redis-raft-").suffix(".tmp").tempfile_in(directory)?;
    set_rights(draft.as_file())?;
    draft.write_all(bytes)?;
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn a_new_file_is_private_and_a_failed_replacement_leaves_only_the_old_file() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("file");
        replace(&path, b"old", |_| Ok(())).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert!(replace(&path, b"new", |_| Err(io::ErrorKind::PermissionDenied.into())).is_err());
        assert_eq!(
            (fs::read(&path).unwrap(), fs::read_dir(home.path()).unwrap().count()),
            (b"old".into(), 1)
        );
    }
}
