//! Removes files of any size without delaying the log.
//!
//! A file system frees a whole file at once when its last name and descriptor are gone. Syncs wait meanwhile, about a
//! quarter of a second per GiB. So a removed file is shortened from its end, a little at a time.

use super::{Disk, FileHandle, Mode};
use std::io;
use std::path::Path;
use std::time::Duration;

/// Bytes freed in one step.
const STEP_BYTES: u64 = 4 << 20;
/// The pause between two steps of freeing a removed file.
pub const STEP_PAUSE: Duration = Duration::from_millis(3);

/// Files that are unlinked and still take space.
#[derive(Default)]
pub struct Removal(Vec<FileHandle>);

impl Removal {
    /// Unlinks a file. A reader that still uses it calls [`add`](Removal::add) when it is done. After an I/O error the
    /// file keeps its name.
    pub fn unlink(&mut self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        let file = disk.open(path, Mode::Write);
        disk.remove(path)?;
        self.0.extend(file); // a file that cannot be opened is freed at once
        Ok(())
    }

    pub fn add(&mut self, file: FileHandle) {
        self.0.push(file);
    }

    pub fn is_done(&self) -> bool {
        self.0.is_empty()
    }

    pub fn step(&mut self) {
        let Some(file) = self.0.last() else { return };
        let left = file.length().map_or(0, |length| length.saturating_sub(STEP_BYTES));
        // A file that has another name, or is being read or copied, is not shortened.
        if left == 0 || file.give_back(left).is_err() {
            self.0.pop();
        }
    }
}
