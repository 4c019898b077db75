//! Answers the readers of `RAFT.CHANGES` from the log. Committed entries are the same on all nodes, so an index is all that
//! a reader needs to go on at another one.
//!
//! * E1 A reader is given only committed entries, and every entry with effects between its index and the next one.
//! * E2 A call is answered only when this node has committed an index that a leader confirmed after the call came, and its
//!   server has the users of that index (N13). So the reader gets each write that was answered before its call, and a user
//!   that was deleted before it gets nothing.
//!
//! A reader of `RAFT.WATCH` has a filter, and is given only the changes that pass it (`filters.rs`). Other entries move
//! its index on without waking the main thread. The calls that have entries to read take turns at bounded work (E4), and
//! the watchers that have caught up wait at the front (`front.rs`).

use super::filters::{Filters, Sought};
use super::front::{Berth, Front, Woken};
use super::log_view::LogView;
use super::places::Places;
use super::studies::{ENTRY_BYTES, Parts, Studies, Work};
use crate::{Fatal, World};
use bytes::Bytes;
use redisraft_consensus::{Index, NodeId, Term};
use redisraft_model::bridge::Bridge;
use redisraft_model::bridge::changes::{Call, ChangesOutcome, Question, Wanted};
use redisraft_model::effects::sieve::Clue;
use redisraft_model::records::origin;
use redisraft_model::records::timestamp::Timestamp;
use redisraft_storage::log::{Entry, LogError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An answer ends with the entry that brings it to this size.
const CHUNK_BYTES: usize = 1 << 20;
/// The work of one watcher in a turn, and of the front. No call begins to read once the calls of a turn have done as much.
const SLICE_STEPS: usize = 256 << 10;
/// The effects of so much of the log are kept for other readers of `RAFT.CHANGES`.
const KEPT_BYTES: usize = 8 << 20;
/// The shortest wait for a leader, whatever `leader-wait-ms` is, because each call needs a round trip. A watcher may also
/// read for this long, whatever its `BLOCK` is.
const MIN_WAIT_MS: u64 = 100;
/// A watcher that has passed [`CHUNK_BYTES`] of the log waits no longer than this in all. It must learn its new index,
/// because other nodes purge the entries that it has passed.
const PROGRESS_US: u64 = 1_000_000;

/// What the node knows in a turn in which readers wait.
pub(super) struct View<'a, W> {
    pub log: LogView<'a, W>,
    pub now_us: u64,
    pub committed: Index,
    pub hears_leader: bool,
    /// The server has every committed change of users (N13).
    pub has_users: bool,
    /// The answer to a request for a read index, once it has come.
    pub index_for: &'a dyn Fn(u64) -> Option<Index>,
    pub leader_wait_ms: u64,
    pub cluster_id: &'a str,
    pub secret: &'a [u8],
}

impl<W> View<'_, W> {
    /// A restored or recovered cluster counts its entries anew, and may have the same id. It has another name here.
    fn history(&self) -> String {
        format!("{}-{:08x}", self.cluster_id, origin::history(self.secret))
    }
}

struct Waiting {
    call: Call,
    question: Question,
    /// A watcher's filter, which is taken out of its question.
    sought: Option<Arc<Sought>>,
    /// The request for a read index (E2), and its answer.
    request: u64,
    read_index: Option<Index>,
    hindered_since_us: Option<u64>,
    called_us: u64,
    /// The index of the call, and how much of the log it has read since.
    first: Index,
    passed_bytes: u64,
}

enum Progress {
    Done(ChangesOutcome),
    /// The call goes on at this time at the latest.
    Until(u64),
    /// The call ends with this outcome if it remains unable to go on.
    Hindered(ChangesOutcome),
}

/// Why a call reads no further in this turn.
#[derive(PartialEq)]
enum Stop {
    AtEnd,
    /// Its work is spent, or its answer is full.
    Spent,
    /// Another thread has the next entry, and a turn follows when it is ready.
    Elsewhere,
    Damaged,
}

/// What the calls have found out about the entries.
#[derive(Default)]
struct Findings {
    filters: Filters,
    effects: Studies<KEPT_BYTES, Bytes>,
}

#[derive(Default)]
pub(crate) struct Readers {
    /// The calls that each turn looks at, and those that the front has parked, by client.
    active: BTreeMap<u64, Waiting>,
    parked: BTreeMap<u64, Waiting>,
    /// The client that reads first in the next turn.
    first_client: u64,
    front: Front,
    findings: Findings,
    places: Places,
    due_us: Option<u64>,
    /// The steps of the last turn.
    pub(crate) steps: usize,
}

impl Readers {
    pub fn deadline_us(&self) -> u64 {
        let Findings { filters, effects } = &self.findings;
        let others = [self.front.deadline_us(), filters.deadline_us(), effects.deadline_us()];
        others.into_iter().fold(self.due_us.unwrap_or(u64::MAX), u64::min)
    }

    /// The log keeps the entries after each of these, as it does for a slow follower.
    pub fn passed(&self, now_us: u64) -> impl Iterator<Item = &Index> {
        self.places.passed(now_us)
    }

    pub fn forget(&mut self, client: u64) {
        self.drop_call(client);
        self.places.forget(client);
    }

    fn drop_call(&mut self, client: u64) {
        self.front.wake(client);
        self.parked.remove(&client);
        self.active.remove(&client);
    }

    /// An erasure waits for the entries up to `through`. A call that began among them ends as soon as it has nothing to
    /// read, so that its reader learns a later index.
    pub fn make_way(&mut self, through: Index, now_us: u64) {
        if through > self.places.erased {
            (self.places.erased, self.due_us) = (through, Some(now_us));
            let woken = self.front.wake_all();
            self.activate(woken);
        }
    }

    /// A reader calls, and `request` will bring its read index. The entries up to `end` are committed.
    pub(super) fn on_call(
        &mut self,
        call: Call,
        mut question: Question,
        request: u64,
        end: Index,
        now_us: u64,
    ) {
        self.drop_call(call.client);
        self.places.on_call(call.client, question.wanted, end);
        let waiting = Waiting {
            call,
            sought: question.filter.take().map(|filter| self.findings.filters.seek(filter, now_us)),
            request,
            read_index: None,
            hindered_since_us: None,
            called_us: now_us,
            first: if let Wanted::From(index) = question.wanted { index } else { end + 1 },
            passed_bytes: 0,
            question,
        };
        self.active.insert(call.client, waiting);
    }

    pub(super) fn has_work(&self) -> bool {
        let Findings { filters, effects } = &self.findings;
        // The filter of a parked call is among the filters.
        !(self.active.is_empty() && filters.is_empty() && effects.is_empty()) || self.due_us.is_some()
    }

    /// See [`Filters::take_untold`].
    pub(super) fn take_untold(&mut self, leader: Option<(Term, NodeId)>) -> Vec<Clue> {
        self.findings.filters.take_untold(leader)
    }

    fn activate(&mut self, woken: Vec<Woken>) {
        for Woken { client, next, passed_bytes } in woken {
            let mut waiting = self.parked.remove(&client).expect("the front has parked it");
            waiting.question.wanted = Wanted::From(next);
            waiting.passed_bytes += passed_bytes;
            self.active.insert(client, waiting);
        }
    }

    /// Advances the calls, and returns those that have ended.
    pub(super) fn turn<W: World>(&mut self, view: &View<W>) -> Result<Vec<(Call, ChangesOutcome)>, Fatal> {
        let (mut of_front, mut of_calls) = (Work::up_to(SLICE_STEPS), Work::up_to(SLICE_STEPS));
        let woken = match view.has_users && view.hears_leader {
            true => self.front.turn(&view.log, view.committed, &mut self.findings.filters, &mut of_front)?,
            false => self.front.wake_all(),
        };
        self.activate(woken);
        self.due_us = of_front.is_spent().then_some(view.now_us);
        let in_order = self.active.range(self.first_client..).chain(self.active.range(..self.first_client));
        let mut ended = Vec::new();
        for client in Vec::from_iter(in_order.map(|(client, _)| *client)) {
            let may_read = !of_calls.is_spent();
            let mut work = Work::up_to(if may_read { SLICE_STEPS } else { 0 });
            ended.extend(self.advance(view, client, &mut work)?);
            of_calls.done += work.done;
            if may_read {
                self.first_client = client.wrapping_add(1);
            }
        }
        self.steps = of_front.done + of_calls.done;
        self.findings.filters.tidy(&view.log, self.active.len() + self.parked.len());
        self.findings.effects.tidy(&view.log);
        Ok(ended)
    }

    fn advance<W: World>(
        &mut self,
        view: &View<W>,
        client: u64,
        work: &mut Work,
    ) -> Result<Option<(Call, ChangesOutcome)>, Fatal> {
        let (waiting, erased) = (self.active.get_mut(&client).expect("it is active"), self.places.erased);
        let since_us = waiting.hindered_since_us.take().unwrap_or(view.now_us);
        // While a leader is heard, its confirmation is on the way, and may take longer than a short `BLOCK`.
        let most_us = if view.hears_leader { u64::MAX } else { waiting.reads_until_us() };
        let late_us = most_us.min(since_us + view.leader_wait_ms.max(MIN_WAIT_MS) * 1000);
        let due_us = match waiting.advance(view, &mut self.findings, erased, work)? {
            Progress::Until(due_us) => {
                if let Some(berth) = waiting.berth(view, &self.front, erased) {
                    self.front.park(client, berth);
                    self.parked.extend(self.active.remove_entry(&client));
                    return Ok(None);
                }
                due_us
            }
            Progress::Hindered(_) if view.now_us < late_us => {
                waiting.hindered_since_us = Some(since_us);
                late_us
            }
            Progress::Done(outcome) | Progress::Hindered(outcome) => {
                let waiting = self.active.remove(&client).expect("it is active");
                waiting.note_answer(&mut self.places, &outcome, view.now_us);
                return Ok(Some((waiting.call, outcome)));
            }
        };
        self.due_us = Some(self.due_us.unwrap_or(u64::MAX).min(due_us));
        Ok(None)
    }
}

impl Waiting {
    /// When the call ends if there is nothing to read.
    fn waits_until_us(&self, erased: Index) -> u64 {
        let most_us = match self.passed_bytes >= CHUNK_BYTES as u64 {
            _ if self.first <= erased => 0,
            true => PROGRESS_US,
            false => u64::MAX,
        };
        self.called_us.saturating_add(self.question.block_us.min(most_us))
    }

    /// When a call ends that has no leader, and a watcher's call that has entries left to read. One without `BLOCK`
    /// reads them all.
    fn reads_until_us(&self) -> u64 {
        match self.question.block_us {
            0 => u64::MAX,
            block_us => self.called_us.saturating_add(block_us.max(MIN_WAIT_MS * 1000)),
        }
    }

    /// What the front needs to know, if this is a watcher that can leave the reading to it.
    fn berth<W>(&self, view: &View<W>, front: &Front, erased: Index) -> Option<Berth> {
        let (Some(sought), Wanted::From(next)) = (&self.sought, self.question.wanted) else { return None };
        let until_us = self.waits_until_us(erased);
        let most_bytes =
            (CHUNK_BYTES as u64).checked_sub(self.passed_bytes + 1).map_or(u64::MAX, |it| it + 1);
        (view.hears_leader && view.now_us < until_us && front.takes(sought, next, view.committed))
            .then(|| Berth { sought: sought.clone(), next, until_us, most_bytes })
    }

    fn note_answer(&self, places: &mut Places, outcome: &ChangesOutcome, now_us: u64) {
        let client = self.call.client;
        match (outcome, self.question.wanted, self.sought.is_some()) {
            (_, Wanted::History, _) => {}
            (ChangesOutcome::Entries { next, .. } | ChangesOutcome::Watched { next, .. }, _, true) => {
                places.on_answer(client, Some(*next), now_us)
            }
            (_, _, true) => places.on_answer(client, None, now_us),
            (ChangesOutcome::Entries { next, entries }, Wanted::From(_), _) if entries.is_empty() => {
                places.on_empty_answer(client, *next)
            }
            _ => {}
        }
    }

    fn advance<W: World>(
        &mut self,
        view: &View<W>,
        findings: &mut Findings,
        erased: Index,
        work: &mut Work,
    ) -> Result<Progress, Fatal> {
        self.read_index = self.read_index.or((view.index_for)(self.request));
        let Some(read_index) = self.read_index else {
            return Ok(Progress::Hindered(ChangesOutcome::NoLeader));
        };
        if view.committed < read_index || !view.has_users {
            return Ok(Progress::Hindered(ChangesOutcome::Lags)); // E2
        }
        if self.question.history.take().is_some_and(|name| !name.eq_ignore_ascii_case(&view.history())) {
            return Ok(Progress::Done(ChangesOutcome::OtherHistory(view.history())));
        }
        let (first, next) = (view.log.first_index(), view.committed + 1);
        Ok(Progress::Done(match self.question.wanted {
            Wanted::History => ChangesOutcome::History(view.history()),
            Wanted::End => ChangesOutcome::Entries { next, entries: Vec::new() },
            Wanted::From(wanted) if wanted < first => ChangesOutcome::Purged { wanted, first },
            Wanted::From(wanted) if wanted > next => ChangesOutcome::Beyond { wanted, next },
            Wanted::From(wanted) => return self.read(view, wanted, findings, erased, work),
        }))
    }

    /// E1. An answer is empty only at the end of the committed entries, or for a watcher behind its read index (E2).
    fn read<W: World>(
        &mut self,
        view: &View<W>,
        mut next: Index,
        findings: &mut Findings,
        erased: Index,
        work: &mut Work,
    ) -> Result<Progress, Fatal> {
        if self.sought.is_none() && !work.is_spent() {
            *work = Work::up_to(2 * CHUNK_BYTES); // enough to fill an answer
        }
        let (mut entries, mut watched, mut answer_bytes) = (Vec::new(), Vec::new(), 0);
        let stop = loop {
            if next > view.committed {
                break Stop::AtEnd;
            }
            let count = (entries.len() + watched.len()) as u64;
            if work.is_spent() || answer_bytes >= CHUNK_BYTES || count >= self.question.count {
                break Stop::Spent;
            }
            let taken = match &self.sought {
                Some(sought) => findings.filters.select(&view.log, next, sought, work).map(|selected| {
                    let selected = selected?;
                    self.passed_bytes += (selected.payload_bytes + ENTRY_BYTES) as u64;
                    watched.extend(selected.selection.map(|selection| (next, selection)));
                    Some(selected.shown_bytes)
                }),
                None => findings.effects.get(&view.log, next, work, effects_of).map(|studied| {
                    let effects = studied?.result;
                    entries.extend((!effects.is_empty()).then(|| (next, effects.clone())));
                    Some(effects.len())
                }),
            };
            match taken {
                Ok(Some(0)) => next += 1,
                Ok(Some(bytes)) => (next, answer_bytes) = (next + 1, answer_bytes + bytes + ENTRY_BYTES),
                Ok(None) if work.is_spent() => break Stop::Spent,
                Ok(None) => break Stop::Elsewhere,
                Err(LogError::Damaged(_)) => break Stop::Damaged,
                Err(error) => return Err(error.into()),
            }
        };
        self.question.wanted = Wanted::From(next);
        Ok(if !watched.is_empty() {
            Progress::Done(ChangesOutcome::Watched {
                next,
                entries: watched,
                is_current: self.is_current(next),
            })
        } else if !entries.is_empty() {
            Progress::Done(ChangesOutcome::Entries { next, entries })
        } else {
            self.without_entries(view, next, &stop, erased)
        })
    }

    fn is_current(&self, next: Index) -> bool {
        self.read_index.is_some_and(|index| next > index)
    }

    /// How the call goes on if it has found nothing before `next`.
    fn without_entries<W>(&self, view: &View<W>, next: Index, stop: &Stop, erased: Index) -> Progress {
        let is_watcher = self.sought.is_some();
        let may_be_empty = *stop == Stop::AtEnd || is_watcher && self.is_current(next);
        let until_us = match (may_be_empty, is_watcher) {
            (true, _) => self.waits_until_us(erased),
            (false, true) => self.reads_until_us(),
            (false, false) => u64::MAX,
        };
        match stop {
            Stop::Damaged => Progress::Hindered(ChangesOutcome::Lags),
            _ if view.now_us >= until_us => Progress::Done(match may_be_empty {
                true => ChangesOutcome::Entries { next, entries: Vec::new() },
                false => ChangesOutcome::Watched { next, entries: Vec::new(), is_current: false },
            }),
            Stop::AtEnd if !view.hears_leader => Progress::Hindered(ChangesOutcome::NoLeader),
            Stop::AtEnd | Stop::Elsewhere => Progress::Until(until_us),
            Stop::Spent => Progress::Until(view.now_us),
        }
    }
}

/// What a reader of `RAFT.CHANGES` gets of an entry.
fn effects_of(entry: Entry, _: &Bridge) -> Bytes {
    if Timestamp::decode(&entry.payload).is_some() { Bytes::new() } else { Parts::of(entry).effects }
}
