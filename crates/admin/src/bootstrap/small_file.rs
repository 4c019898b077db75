//! A small file that is replaced as a whole, in the directory where it was looked for when the module was loaded.

use redisraft_storage::log::disk::{Disk, Mode, OpenDirectory, parent_of};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct SmallFile {
    pub path: PathBuf,
    directory: Result<Arc<OpenDirectory>, String>,
}

impl SmallFile {
    pub fn at(path: PathBuf) -> SmallFile {
        let directory = OpenDirectory::at(parent_of(&path)).map(Arc::new).map_err(|error| error.to_string());
        SmallFile { path, directory }
    }

    /// The text is durable on return. Fails if the path has come to name another directory, whose file was never read.
    pub fn write(&self, text: &[u8]) -> Result<(), String> {
        let write = || -> io::Result<()> {
            let directory = self.directory.clone().map_err(io::Error::other)?;
            directory
                .check()
                .map_err(|displaced| io::Error::other(format!("{displaced}; restart the server")))?;
            let mut temporary = self.path.clone();
            temporary.as_mut_os_string().push("-tmp");
            if directory.exists(&temporary) {
                directory.remove(&temporary)?;
            }
            let file = directory.open(&temporary, Mode::CreateNew)?;
            file.write_at(text, 0)?;
            file.sync_all()?;
            directory.rename(&temporary, &self.path)?;
            directory.sync_directory(directory.path())
        };
        write().map_err(|error| format!("cannot write {}: {error}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn file_of_a_directory_that_came_later_is_not_replaced() {
        let home = tempfile::tempdir().unwrap();
        let (directory, path) = (home.path().join("data"), home.path().join("data/pledge"));
        fs::create_dir(&directory).unwrap();
        let file = SmallFile::at(path.clone());
        file.write(b"first").unwrap();
        fs::rename(&directory, home.path().join("hidden")).unwrap();
        fs::create_dir(&directory).and_then(|()| fs::write(&path, "theirs")).unwrap();
        assert!(file.write(b"second").is_err_and(|error| error.contains("no longer the directory")));
        assert_eq!(fs::read(&path).unwrap(), b"theirs");
    }
}
