//! Lets the server's own loader read a dump. A right checksum shows only that a dump is as the server wrote it, and a
//! server with a defect can write a dump that it refuses to load.

use super::error::SnapshotError;
use super::store::each_piece;
use crate::log::disk::FileHandle;
use std::path::Path;

/// The code with which the server loads a dump.
pub trait Loader: Send + Sync {
    fn begin(&self) -> Box<dyn Reading>;
}

/// A dump that a [`Loader`] is reading. Dropping it ends the check.
pub trait Reading: Send {
    /// Blocks until the loader has taken the next piece. After a failure the pieces are ignored.
    fn feed(&mut self, piece: &[u8]);
    fn finish(self: Box<Self>) -> Result<(), NotLoaded>;
}

/// Why a loader has not read a dump to its end. Each text is one line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotLoaded {
    /// The text names the key, if the loader has done so.
    #[error("the server's loader refuses {0}")]
    Refused(String),
    /// The dump begins with this format, such as `REDIS0012`. Another server may load it.
    #[error("the server is too old for the dump, or of another kind (format {0})")]
    Format(String),
    /// Nothing is known about the dump.
    #[error("the server's loader could not check the dump: {0}")]
    Unchecked(String),
}

impl dyn Loader + '_ {
    /// Reads a whole file. `between` is called after each piece.
    pub fn read(
        &self,
        file: &FileHandle,
        path: &Path,
        between: &mut dyn FnMut(),
    ) -> Result<(), SnapshotError> {
        let mut reading = self.begin();
        each_piece(file, path, |piece| {
            reading.feed(piece);
            between();
            Ok(())
        })?;
        Ok(reading.finish()?)
    }
}
