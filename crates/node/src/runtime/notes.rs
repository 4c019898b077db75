//! The file with a node's notes about failures. The handler of a crash appends to it too.

use redisraft_model::dataset::failures::{NOTES_FILE, Note};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// The notes in the log's `directory`.
pub(super) fn read(directory: &Path) -> Result<Vec<Note>, String> {
    let path = directory.join(NOTES_FILE);
    match std::fs::read(&path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).lines().filter_map(Note::parse).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// Each note begins with a line break, so that a torn one cannot swallow the next.
pub(super) fn append(directory: &Path, note: &Note) -> io::Result<()> {
    let mut file = File::options().append(true).create(true).open(directory.join(NOTES_FILE))?;
    file.write_all(format!("\n{note}").as_bytes())?;
    file.sync_data()?;
    File::open(directory)?.sync_all()
}
