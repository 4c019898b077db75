//! Models the dumps of `redis/dataset/snapshot.rs`. One child at a time is forked at an exact point of the stream, and
//! its file is renamed when complete.

use super::dataset::Dataset;
use super::slices::Slicer;
use crate::coverage;
use redisraft_model::bridge::{Bridge, Epoch, ToNode};
use redisraft_model::dataset::digest::DIGEST_BYTES;
use std::path::{Path, PathBuf};

/// Where the server keeps its dumps, on every machine.
pub const DATA_DIRECTORY: &str = "/data";

/// Asked for by the raft thread, for the end of this turn.
struct Due {
    epoch: Epoch,
    attempt: u64,
    file: String,
}

/// What a child is to write.
#[derive(Debug)]
pub struct Child {
    pub attempt: u64,
    pub path: PathBuf,
    pub bytes: Vec<u8>,
}

#[derive(Default)]
pub struct Saver {
    due: Option<Due>,
    /// The same for a digest, which is there as soon as its child is forked.
    digest_due: Option<(Epoch, u64)>,
    pub slicer: Slicer,
    /// The attempt whose child lives.
    running: Option<(u64, PathBuf)>,
    /// The child's end, to be noticed: whether the file is there.
    ended: Option<bool>,
    /// A child that was just forked.
    forked: Option<Child>,
    /// The next fork fails.
    pub refuse: bool,
    /// The forks of this turn.
    pub forks: u64,
    /// The flaw of the dump that the server has loaded in this turn.
    pub loaded_flaw: Option<crate::dumps::Flaw>,
}

impl Saver {
    pub fn new(reads_no_slices: bool) -> Saver {
        let mut saver = Saver::default();
        saver.slicer.is_unable = reads_no_slices;
        saver
    }

    pub fn ask(&mut self, epoch: Epoch, attempt: u64, file: String) {
        self.due = Some(Due { epoch, attempt, file });
    }

    /// Forks if that was asked for and the leadership still holds: the attempt to be told in the stream.
    pub fn fork_if_due(&mut self, epoch: Epoch, dataset: &Dataset, bridge: &Bridge) -> Option<u64> {
        let Due { epoch: wanted, attempt, file } = self.due.take()?;
        let forked = wanted == epoch && self.fork(attempt, &file, dataset, bridge);
        if wanted != epoch {
            let reason = "leadership was lost".to_string();
            bridge.tell_raft(ToNode::SnapshotFailed { attempt, reason });
        }
        forked.then_some(attempt)
    }

    /// True: the child lives, and the raft thread knows.
    pub fn fork(&mut self, attempt: u64, file: &str, dataset: &Dataset, bridge: &Bridge) -> bool {
        if self.running.is_some() || std::mem::take(&mut self.refuse) {
            coverage::mark("fork refused");
            let reason = "the server cannot fork now".to_string();
            bridge.tell_raft(ToNode::SnapshotFailed { attempt, reason });
            return false;
        }
        let path = Path::new(DATA_DIRECTORY).join(file);
        self.forks += 1;
        self.running = Some((attempt, path.clone()));
        self.forked = Some(Child { attempt, path, bytes: dataset.dump() });
        bridge.tell_raft(ToNode::SnapshotForked { attempt });
        true
    }

    pub fn ask_digest(&mut self, epoch: Epoch, attempt: u64) {
        self.digest_due = Some((epoch, attempt));
    }

    /// As [`Saver::fork_if_due`], for a digest.
    pub fn digest_if_due(&mut self, epoch: Epoch, dataset: &Dataset, bridge: &Bridge) -> Option<u64> {
        let (wanted, attempt) = self.digest_due.take()?;
        if wanted != epoch {
            let digest = Err("leadership was lost".to_string());
            bridge.tell_raft(ToNode::Digested { attempt, digest });
            return None;
        }
        self.digest(attempt, dataset, bridge).then_some(attempt)
    }

    /// True: the digest was computed.
    pub fn digest(&mut self, attempt: u64, dataset: &Dataset, bridge: &Bridge) -> bool {
        let is_free = self.running.is_none() && !std::mem::take(&mut self.refuse);
        self.forks += u64::from(is_free);
        let mut digest = [0; DIGEST_BYTES];
        digest[..8].copy_from_slice(&dataset.digest().to_le_bytes());
        let digest = if is_free { Ok(digest) } else { Err("the server cannot fork now".to_string()) };
        bridge.tell_raft(ToNode::Digested { attempt, digest });
        is_free
    }

    /// The child that was forked in this turn.
    pub fn take_child(&mut self) -> Option<Child> {
        self.forked.take()
    }

    pub fn has_child(&self) -> bool {
        self.running.is_some() && self.ended.is_none()
    }

    /// Whether this child lives. A node that has joined anew counts its attempts from one again, and has another file.
    pub fn is_running(&self, child: &Child) -> bool {
        let is_it = |(attempt, path): &(u64, PathBuf)| (*attempt, path) == (child.attempt, &child.path);
        self.ended.is_none() && self.running.as_ref().is_some_and(is_it)
    }

    /// The child has ended; its file is there, or not.
    pub fn child_ended(&mut self, saved: bool) {
        self.ended = Some(saved);
    }

    /// A server that is about to load another dataset kills its child.
    pub fn kill(&mut self) {
        if self.has_child() {
            coverage::mark("child killed by a load");
            self.forked = None;
            self.ended = Some(false);
        }
    }

    pub fn has_work(&self) -> bool {
        self.ended.is_some()
    }

    /// Looks whether the child is done.
    pub fn poll(&mut self, bridge: &Bridge) {
        let Some(saved) = self.ended.take() else { return };
        let Some((attempt, file)) = self.running.take() else { return };
        bridge.tell_raft(match saved {
            true => ToNode::SnapshotSaved { attempt, file },
            false => ToNode::SnapshotFailed { attempt, reason: "the child could not write the dump".into() },
        });
    }
}
