//! The jobs of a snapshot store, and their results.

use super::about::{About, Id};
use super::error::SnapshotError;
use bytes::Bytes;
use std::path::PathBuf;

/// A snapshot to be made of an RDB that the server has written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    pub index: u64,
    pub term: u64,
    pub members: Bytes,
    pub used_ids: Vec<u64>,
}

/// One piece of work; all of them may wait for the disk. Jobs are done in order, except for [`WaitingReads`].
#[derive(Debug)]
pub enum Job {
    /// Take the file over as the newest snapshot; older ones are removed afterwards.
    Keep { source: PathBuf, draft: Draft },
    /// Remove a dump that is not needed. A missing file is not an error.
    Discard { file: PathBuf },
    /// Read a part. `reader` is an id that the caller chooses.
    Read { reader: u64, id: Id, offset: u64, bytes: usize },
    /// Verify the checksum of the newest snapshot, because it did not arrive intact at a peer.
    Check { id: Id },
    /// Record that the newest snapshot was read whole and its checksum is right.
    Proven,
    /// Record that the server is about to load the newest snapshot, for [`super::PastLoads`].
    BeginLoad,
    /// Record that the server has loaded it.
    EndLoad,
    /// Start receiving this snapshot from a peer. Any reception under way is dropped.
    Receive { about: Box<About> },
    /// Drop the reception under way.
    StopReceiving,
    /// Write the next received part. The caller numbers each `reception`, as the same snapshot may be received twice.
    Part { reception: u64, id: Id, offset: u64, bytes: Bytes },
}

/// The answer to a job.
#[derive(Debug)]
pub enum Done {
    /// The result of `Keep`. After an error the old snapshot is still the newest.
    Kept {
        result: Result<About, SnapshotError>,
    },
    Read {
        reader: u64,
        id: Id,
        offset: u64,
        result: Result<Bytes, SnapshotError>,
    },
    Checked {
        id: Id,
        result: Result<(), SnapshotError>,
    },
    /// All up to `through` is written; with the last part the snapshot has become the newest one (`complete`), or
    /// was dropped because of its checksum or by the loader.
    Parted {
        reception: u64,
        id: Id,
        through: u64,
        result: Result<bool, SnapshotError>,
    },
}

/// The jobs that wait while the store takes a dump over, which may take minutes.
pub trait WaitingReads {
    /// Takes the next [`Job::Read`], if one waits.
    fn next_read(&mut self) -> Option<Job>;
    fn answer(&mut self, done: Done);
}

/// No job ever waits.
impl WaitingReads for () {
    fn next_read(&mut self) -> Option<Job> {
        None
    }

    fn answer(&mut self, _: Done) {}
}
