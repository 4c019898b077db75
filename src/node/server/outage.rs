//! A leader whose writes no majority puts on its disks: they are full, mostly, or hang.
//!
//! What was executed by then stays held: it is committed when there is space, or rolled back with the leadership. After a while the
//! main thread refuses new writes before it executes them. Reads go on, though the dataset is ahead of what is committed:
//!
//! ```text
//!   main thread                                           this node
//!    GET k, executed, held --- HeldReads [k], offset ---> the stream is read up to the offset, so all that the read
//!                                                          can have seen is in the log; a majority confirms after the
//!                                                          read that this node leads, which needs no disk;
//!    answers it <------------- ReadsReleased ------------- and no entry behind the commit index names k
//! ```
//!
//! Such a read has seen what the committed entries have made of its keys. So it stands behind the last of them in the one order
//! of all commands, and before those that are not committed; whatever was answered before it came is committed, too. One
//! whose key is named waits for that entry.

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

/// When nothing was committed for so long while something waits, reads are answered apart from writes.
const READS_WAIT_US: u64 = 300_000;
/// A raft thread that was not called for this long was stopped itself: its turns come more often.
const OWN_STALL_US: u64 = 1_000_000;
/// Bytes in a microsecond: ten megabytes in a second.
const SLOWEST_DISK: u64 = 10;
/// Bytes of entries that are looked through in one turn.
const STEP_BYTES: usize = 1 << 20;
/// Of a longer word only this many bytes are compared: its beginning, with its length.
const COMPARED_BYTES: usize = 256;

/// What a client has read, or would have, if it were answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldRead {
    pub client: u64,
    /// Tells this from what the client reads later.
    pub number: u64,
    /// All keys that were read, by [`name_of`].
    pub keys: Vec<u64>,
}

/// Stands for a key or another word of a command. Two may have the same: then a read waits that need not.
pub fn name_of(word: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (word.len(), &word[..word.len().min(COMPARED_BYTES)]).hash(&mut hasher);
    hasher.finish()
}

/// How far an outage has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    None,
    /// Clients that have only read are not held with the others.
    ReadsApart,
    /// And writes are not executed any more.
    WritesRefused,
}

struct Waiting {
    read: HeldRead,
    /// Where the stream stood when it was executed.
    offset: u64,
    /// The read of the core that confirms leadership for it.
    round: Option<u64>,
}

/// The words of all commands that are not committed.
#[derive(Default)]
struct Touched {
    /// All entries up to here were looked through, and the next one up to `passed` bytes.
    through: Index,
    passed: usize,
    /// The last entry that names a word.
    words: HashMap<u64, Index>,
    /// The last one with a command that concerns all keys.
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
    /// There is more to be looked through.
    is_busy: bool,
}

impl Outage {
    pub fn refuses_writes(&self) -> bool {
        self.stage == Stage::WritesRefused
    }

    /// Nobody waits for an answer.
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
    /// Looks through the entries up to `last` that are not committed, as far as one turn allows.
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

    /// False: `left` was used up before the end.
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
    /// These clients have only read, by the time that the stream stood at `offset`.
    pub fn on_held_reads(&mut self, epoch: Epoch, offset: u64, reads: Vec<HeldRead>) {
        if self.role.leading().is_some_and(|leading| leading.epoch == epoch) {
            let waiting = reads.into_iter().map(|read| Waiting { read, offset, round: None });
            self.outage.waiting.extend(waiting);
        }
    }
}

impl Node {
    /// Notices that nothing is committed any more, or that it is again, and answers reads meanwhile.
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
            log::warn!("a majority of the nodes writes again: clients may write, too");
        }
        world.bridge().tell_main(ToMain::Outage { epoch, stage });
    }

    /// One round for all that have come since the last one.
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
