//! An outage: a leader cannot commit, because the disks of a majority are full or hang.
//!
//! Writes that were already executed stay held. They commit when the disks recover, or are rolled back if leadership
//! is lost. After a while the main thread refuses new writes. Reads continue, although the dataset is ahead of the
//! commit index:
//!
//! ```text
//!   main thread                                           this node
//!    GET k, executed, held --- HeldReads [k], offset ---> the stream is read up to the offset, so all that the read
//!                                                          can have seen is in the log; a majority confirms after the
//!                                                          read that this node leads, which needs no disk;
//!    answers it <------------- ReadsReleased ------------- and no entry after the commit index names k
//! ```
//!
//! Such a read has seen only committed values of its keys. It can therefore be ordered after all committed entries,
//! which include every write answered before it, and before the uncommitted ones. A read of a key that an uncommitted
//! entry names waits for that entry.

use super::role::ServerRole;
use super::LocalServer;
use crate::consensus::{Index, Input};
use crate::log::{Entry, Kind, LogError};
use crate::node::bridge::{Epoch, ToMain};
use crate::node::{Fatal, Node, World};
use crate::resp;
use std::collections::hash_map::DefaultHasher;
use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::ops::Range;

/// When entries have waited this long without any commit, reads are answered separately from writes.
const READS_WAIT_US: u64 = 300_000;
/// A gap this long between two turns means that the raft thread itself was stopped.
const OWN_STALL_US: u64 = 1_000_000;
/// The speed assumed for the slowest working disk, in bytes per microsecond (10 MB/s).
const SLOWEST_DISK: u64 = 10;
/// The bytes of entries that are scanned in one turn.
const STEP_BYTES: usize = 1 << 20;
/// Words are compared by their length and at most this many leading bytes.
const COMPARED_BYTES: usize = 256;

/// A read that was executed and waits for its release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldRead {
    pub client: u64,
    /// Distinguishes this read from the client's later ones.
    pub number: u64,
    /// All keys that were read, by [`name_of`].
    pub keys: Vec<u64>,
}

/// Hashes a key or another word of a command. A collision only makes a read wait unnecessarily.
pub fn name_of(word: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (word.len(), &word[..word.len().min(COMPARED_BYTES)]).hash(&mut hasher);
    hasher.finish()
}

/// The stage of an outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    None,
    /// Clients that have only read are released separately.
    ReadsApart,
    /// In addition, new writes are refused.
    WritesRefused,
}

struct Waiting {
    read: HeldRead,
    /// The offset of the stream when the read was executed.
    offset: u64,
    /// The id of the core's read that confirms leadership for this one.
    round: Option<u64>,
}

/// The words of all commands that are not committed.
#[derive(Default)]
struct Touched {
    /// The scan has covered all entries up to here, and `passed` bytes of the next.
    through: Index,
    passed: usize,
    /// The last entry that names a word.
    words: HashMap<u64, Index>,
    /// The last entry with a command that affects all keys.
    all: Index,
    args: Vec<Range<usize>>,
}

#[derive(Default)]
pub(crate) struct Outage {
    stage: Stage,
    /// The commit index, and when it last rose or nothing waited for it.
    committed: (Index, u64),
    looked_us: u64,
    waiting: Vec<Waiting>,
    touched: Touched,
    /// The scan must continue in the next turn.
    is_busy: bool,
}

impl Outage {
    pub fn refuses_writes(&self) -> bool {
        self.stage == Stage::WritesRefused
    }

    /// Whether no read is waiting.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn deadline_us(&self) -> u64 {
        if self.is_busy {
            0
        } else {
            u64::MAX
        }
    }
}

impl Touched {
    /// Scans the uncommitted entries up to `last`, as far as one turn allows.
    fn follow<W: World>(&mut self, world: &W, commit: Index, last: Index) -> Result<Looked, Fatal> {
        if self.through < commit {
            (self.through, self.passed) = (commit, 0);
        }
        let mut left = STEP_BYTES;
        while self.through < last {
            let index = self.through + 1;
            match world.read_soon(index) {
                Ok(Some(entry)) if !self.look(&entry, &mut left) => return Ok(Looked::Partly),
                Ok(Some(_)) => {}
                Ok(None) => return Ok(Looked::Waits),
                Err(LogError::Damaged(_)) => self.all = index,
                Err(error) => return Err(error.into()),
            }
            (self.through, self.passed) = (index, 0);
        }
        Ok(Looked::Through)
    }

    /// Scans one entry. Returns `false` if the budget `left` runs out first.
    fn look(&mut self, entry: &Entry, left: &mut usize) -> bool {
        while entry.kind == Kind::Normal && self.passed < entry.payload.len() {
            if *left == 0 {
                return false;
            }
            let rest = &entry.payload[self.passed..];
            let used = resp::parse_command(rest, &resp::Limits::STREAM, &mut self.args)
                .ok()
                .flatten()
                .expect("a log entry is whole commands: its checksum was verified when it was read");
            let mut words = self.args.iter().map(|range| &rest[range.clone()]);
            if words.next().is_some_and(concerns_all) {
                self.all = entry.index;
            }
            self.words.extend(words.map(|word| (name_of(word), entry.index)));
            self.passed += used;
            *left = left.saturating_sub(used);
        }
        true
    }

    /// The last entry that may have changed one of these keys.
    fn last(&self, keys: &[u64]) -> Index {
        keys.iter().filter_map(|key| self.words.get(key)).copied().fold(self.all, Index::max)
    }
}

#[derive(PartialEq, Eq)]
enum Looked {
    Through,
    Partly,
    Waits,
}

/// Whether a command changes keys that it does not name.
fn concerns_all(name: &[u8]) -> bool {
    [&b"FLUSHALL"[..], b"FLUSHDB", b"SWAPDB"].iter().any(|all| name.eq_ignore_ascii_case(all))
}

impl LocalServer {
    /// Queues reads that were executed with the stream at `offset`.
    pub fn on_held_reads(&mut self, epoch: Epoch, offset: u64, reads: Vec<HeldRead>) {
        if self.role.leading().is_some_and(|leading| leading.epoch == epoch) {
            let waiting = reads.into_iter().map(|read| Waiting { read, offset, round: None });
            self.outage.waiting.extend(waiting);
        }
    }
}

impl Node {
    /// Detects the start and the end of an outage, and releases reads during it.
    pub(crate) fn pump_outage<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let Some(leading) = self.server.role.leading() else {
            self.server.outage = Outage::default();
            return Ok(());
        };
        let (epoch, executed) = (leading.epoch, leading.executed);
        self.look_for_outage(world, epoch, executed);
        if self.server.outage.waiting.is_empty() {
            self.server.outage.is_busy = false;
            if self.server.outage.stage == Stage::None {
                self.server.outage.touched = Touched::default();
            }
            return Ok(());
        }
        self.confirm_held_reads(world)?;
        self.release_held_reads(world)
    }

    fn look_for_outage<W: World>(&mut self, world: &W, epoch: Epoch, executed: Index) {
        let now_us = world.now_us();
        let own_us = now_us.saturating_sub(std::mem::replace(&mut self.server.outage.looked_us, now_us));
        let (committed, since_us) = &mut self.server.outage.committed;
        if *committed != self.committed || self.committed >= executed {
            (*committed, *since_us) = (self.committed, now_us);
        } else if own_us > OWN_STALL_US {
            *since_us = (*since_us + own_us).min(now_us);
        }
        let waited_us = now_us - *since_us;
        // A long entry is given more time.
        let limit_us =
            self.settings.disk_stall_limit_ms * 1000 + self.raft.bytes_after(self.committed) / SLOWEST_DISK;
        let stage = match waited_us {
            0..READS_WAIT_US => Stage::None,
            _ if self.settings.disk_stall_limit_ms > 0 && waited_us >= limit_us => Stage::WritesRefused,
            _ => Stage::ReadsApart,
        };
        let former = std::mem::replace(&mut self.server.outage.stage, stage);
        if former == stage {
            return;
        }
        if stage == Stage::WritesRefused {
            log::error!(
                "nothing was written by a majority of the nodes for {} ms: are their disks full? New writes are refused until \
                 entry {executed} is committed",
                waited_us / 1000
            );
        } else if former == Stage::WritesRefused {
            log::info!("a majority of the nodes writes again: new writes are accepted");
        }
        world.bridge().tell_main(ToMain::Outage { epoch, stage });
    }

    /// Starts one round for all reads that have arrived since the last round.
    fn confirm_held_reads<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let id = self.server.last_read + 1;
        let mut new =
            self.server.outage.waiting.iter_mut().filter(|waiting| waiting.round.is_none()).peekable();
        if new.peek().is_none() {
            return Ok(());
        }
        new.for_each(|waiting| waiting.round = Some(id));
        self.server.last_read = id;
        match self.settings.quorum_reads {
            true => self.step(world, Input::Read { id }, &[]),
            false => {
                self.server.confirmed_read = id;
                Ok(())
            }
        }
    }

    fn release_held_reads<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let (commit, last, confirmed) = (self.committed, self.raft.last().index, self.server.confirmed_read);
        let ServerRole::Leading(leading) = &self.server.role else { return Ok(()) };
        let Outage { waiting, touched, is_busy, .. } = &mut self.server.outage;
        let looked = touched.follow(world, commit, last)?;
        *is_busy = looked == Looked::Partly;
        if looked != Looked::Through || !leading.capture.is_empty() {
            return Ok(());
        }
        let position = leading.capture.offset();
        let mut reads = Vec::new();
        waiting.retain(|Waiting { read, offset, round }| {
            let is_confirmed = round.is_some_and(|round| round <= confirmed);
            let may_go = is_confirmed && *offset <= position && touched.last(&read.keys) <= commit;
            if may_go {
                reads.push((read.client, read.number));
            }
            !may_go
        });
        if !reads.is_empty() {
            world.bridge().tell_main(ToMain::ReadsReleased { epoch: leading.epoch, reads });
        }
        Ok(())
    }
}
