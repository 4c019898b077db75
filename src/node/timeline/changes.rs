//! Answers the readers of `RAFT.CHANGES` from the log. Committed entries are the same on all nodes, so an index is all that
//! a reader needs to go on at another one.
//!
//! * E1 A reader is given only committed entries, and every entry with effects between its index and the next one.
//! * E2 A call is answered only when this node has committed an index that a leader confirmed after the call came, and its
//!   server has the users of that index (N13). So the reader gets each write that was answered before its call, and a user
//!   that was deleted before it gets nothing.

use crate::consensus::Index;
use crate::log::{Kind, LogError};
use crate::model::bridge::changes::{Call, Outcome, Question, Wanted};
use crate::model::bridge::ToMain;
use crate::model::origin;
use crate::model::timestamp::Timestamp;
use crate::node::{Fatal, Node, World};
use std::collections::{BTreeMap, VecDeque};

/// An answer ends with the entry that brings it to this size. So does the work of one turn for all readers.
const CHUNK_BYTES: usize = 1 << 20;
/// An entry counts as this much longer than its payload, which bounds their number.
const ENTRY_BYTES: usize = 256;
/// The shortest wait for a leader, whatever `leader-wait-ms` is, because each call needs a round trip.
const MIN_WAIT_MS: u64 = 100;

struct Waiting {
    call: Call,
    question: Question,
    /// The request for a read index (E2), and its answer.
    request: u64,
    read_index: Option<Index>,
    blocks_until_us: u64,
    hindered_since_us: Option<u64>,
}

enum Progress {
    Done(Outcome),
    /// The call goes on at this time at the latest.
    Until(u64),
    /// The call ends with this outcome if the obstacle lasts.
    Hindered(Outcome),
}

#[derive(Default)]
pub(crate) struct Readers {
    /// In the order in which they are looked at.
    waiting: VecDeque<Waiting>,
    /// For each connection, the last entry that it no longer needs, and the one before the index of its last call. A reader
    /// that asks for the end may then read up to it, so only its next call lets those entries go.
    passed: BTreeMap<u64, (Index, Index)>,
    due_us: Option<u64>,
}

impl Readers {
    pub fn deadline_us(&self) -> u64 {
        self.due_us.unwrap_or(u64::MAX)
    }

    /// The log keeps the entries after each of these, as it does for a slow follower.
    pub fn passed(&self) -> impl Iterator<Item = &Index> {
        self.passed.values().map(|(passed, _)| passed)
    }

    pub fn forget(&mut self, client: u64) {
        self.waiting.retain(|waiting| waiting.call.client != client);
        self.passed.remove(&client);
    }
}

impl Node {
    pub(crate) fn on_reader<W: World>(&mut self, world: &W, call: Call, question: Question) {
        self.readers.waiting.retain(|waiting| waiting.call.client != call.client);
        let (passed, end) = (&mut self.readers.passed, self.committed);
        match question.wanted {
            Wanted::From(index) => passed.insert(call.client, [(index - 1).min(end); 2].into()),
            Wanted::End => passed.insert(call.client, (passed.get(&call.client).map_or(end, |it| it.1), end)),
            Wanted::History => None,
        };
        self.readers.waiting.push_back(Waiting {
            call,
            request: self.server.follower_reads.want_index(),
            read_index: None,
            blocks_until_us: world.now_us().saturating_add(question.block_us),
            hindered_since_us: None,
            question,
        });
    }

    pub(crate) fn pump_readers<W: World>(&mut self, world: &W) -> Result<(), Fatal> {
        self.readers.due_us = None;
        let mut read_bytes = 0;
        for _ in 0..self.readers.waiting.len() {
            let now_us = world.now_us();
            if read_bytes >= CHUNK_BYTES {
                self.readers.due_us = Some(now_us);
                break;
            }
            let mut waiting = self.readers.waiting.pop_front().expect("they were counted");
            let since_us = waiting.hindered_since_us.take().unwrap_or(now_us);
            let late_us = since_us + self.settings.leader_wait_ms.max(MIN_WAIT_MS) * 1000;
            let due_us = match self.advance_reader(world, &mut waiting, &mut read_bytes)? {
                Progress::Until(due_us) => due_us,
                Progress::Hindered(_) if now_us < late_us => {
                    waiting.hindered_since_us = Some(since_us);
                    late_us
                }
                Progress::Done(outcome) | Progress::Hindered(outcome) => {
                    world.bridge().tell_main(ToMain::Changes(waiting.call, outcome));
                    continue;
                }
            };
            self.readers.due_us = Some(self.readers.deadline_us().min(due_us));
            self.readers.waiting.push_back(waiting);
        }
        Ok(())
    }

    fn advance_reader<W: World>(
        &self,
        world: &W,
        waiting: &mut Waiting,
        read_bytes: &mut usize,
    ) -> Result<Progress, Fatal> {
        waiting.read_index = waiting.read_index.or(self.server.follower_reads.index_for(waiting.request));
        let Some(read_index) = waiting.read_index else { return Ok(Progress::Hindered(Outcome::NoLeader)) };
        if self.committed < read_index || !self.sharing.ledger.is_applied() {
            return Ok(Progress::Hindered(Outcome::Lags)); // E2
        }
        if waiting.question.history.take().is_some_and(|name| !name.eq_ignore_ascii_case(&self.history())) {
            return Ok(Progress::Done(Outcome::OtherHistory(self.history())));
        }
        let (first, next) = (self.first_index(), self.committed + 1);
        Ok(Progress::Done(match waiting.question.wanted {
            Wanted::History => Outcome::History(self.history()),
            Wanted::End => Outcome::Entries { next, entries: Vec::new() },
            Wanted::From(wanted) if wanted < first => Outcome::Purged { wanted, first },
            Wanted::From(wanted) if wanted > next => Outcome::Beyond { wanted, next },
            Wanted::From(wanted) => return self.read_changes(world, wanted, waiting, read_bytes),
        }))
    }

    /// E1. An answer is empty only at the end of the committed entries.
    fn read_changes<W: World>(
        &self,
        world: &W,
        mut next: Index,
        waiting: &mut Waiting,
        read_bytes: &mut usize,
    ) -> Result<Progress, Fatal> {
        let (mut entries, most_bytes) = (Vec::new(), *read_bytes + CHUNK_BYTES);
        let otherwise = loop {
            if next > self.committed {
                break match self.current_index() {
                    _ if world.now_us() >= waiting.blocks_until_us => {
                        Progress::Done(Outcome::Entries { next, entries: Vec::new() })
                    }
                    Some(_) => Progress::Until(waiting.blocks_until_us),
                    None => Progress::Hindered(Outcome::NoLeader),
                };
            }
            if *read_bytes >= most_bytes || entries.len() as u64 >= waiting.question.count {
                break Progress::Until(world.now_us());
            }
            let entry = match world.read_soon(next) {
                Ok(Some(entry)) => entry,
                Ok(None) => break Progress::Until(u64::MAX), // a turn follows when it has been read
                Err(LogError::Damaged(_)) => break Progress::Hindered(Outcome::Lags),
                Err(error) => return Err(error.into()),
            };
            *read_bytes += entry.payload.len() + ENTRY_BYTES;
            if entry.kind == Kind::Normal && Timestamp::decode(&entry.payload).is_none() {
                entries.push((next, entry.payload));
            }
            next += 1;
        };
        waiting.question.wanted = Wanted::From(next);
        Ok(if entries.is_empty() { otherwise } else { Progress::Done(Outcome::Entries { next, entries }) })
    }

    /// A restored or recovered cluster counts its entries anew, and may have the same id. It has another name here.
    fn history(&self) -> String {
        format!("{}-{:08x}", self.cluster_id, origin::history(&self.secret))
    }
}
