//! Mends the dataset of a server that cannot execute a command of the log. Clients have seen the leader's data, so that
//! is the truth.
//!
//! ```text
//!   this node                                                    leader
//!    RENAME a b of entry 900 fails       in doubt: a b
//!    feed: 901, with COPY b c                      a b c
//!    -- Keys: a, b, c --------------------------------------->   DUMP a, DUMP b, DUMP c
//!    feed: 905, with DEL a, RESTORE b, RESTORE c  <-----------   these are effects like any others
//!    feed: APPLIED 905, with the failure settled
//!    -- Mended: rename -------------------------------------->   a record for restores
//! ```
//!
//! * J1 Outside the keys that are *in doubt*, the dataset is that of the log. The keys that a failed command writes come
//!   into doubt, and so do those of each later command that depends on one. A key stops being in doubt when a command
//!   replaces its whole state. This follows from the log alone, so whoever executes the log again is mended by it too.
//! * J2 Where keys are not known, are too large, or the server has crashed, the node loads a snapshot of the leader. The
//!   leader first logs a *gap*. Each node then purges the log before it and takes a backup, and external replicas load
//!   anew, so that nobody needs the failing entry again.
//! * J3 A failure that recurs costs the leader a bounded share of its time: see `answering.rs`. A server that lacks a
//!   database, or a command for the second time, is fed no more.
//! * J4 A node that is in doubt stores and votes. It answers no read, makes no dump, and does not serve as a leader. It
//!   stands for election only if no other voter may have the truth, or none has been elected for a while.
//! * J5 A leader that is in doubt hands over to a voter that is not. If there is none, it logs a *loss*, and its dataset
//!   counts once that is committed. Every other node then loads its snapshot. The loss is reported until an operator
//!   acknowledges it. A server that lacks a command or a database declares no loss, because the log is sound: the right
//!   module or setting gives all data back. Only `raft.skip-failing-commands` overrides that.
//! * J6 A server that has crashed at a span is not given that span again. It tells its leader before it ends, and the
//!   leader does not resign for its silence for a minute. One that stepped down could have to reload, and so lose the only truth.

pub mod answering;
mod doubt;
#[cfg(test)]
mod tests;

use crate::frames::{ComparisonFrame, FailureFrame};
use answering::Answering;
use bytes::Bytes;
use doubt::{Doubt, MAX_COMMANDS, MAX_ENTRY_BYTES, Reader, Renewal};
use redisraft_consensus::{Index, NodeId, Term};
use redisraft_model::bridge::ToMain;
use redisraft_model::dataset::failures::{Cause, Failure, FailureStatus, Loss, Losses, Note, Span};
use redisraft_model::records::failures::Record;
use std::collections::BTreeMap;

/// How long a node waits for a silent voter that may have the truth, and for another voter to be elected.
const GRACE_US: u64 = 3_000_000;
/// The time between two requests.
const ASK_PERIOD_US: u64 = 100_000;
/// After so many requests without a new failure the keys count as too many, or as too busy.
const MAX_ASKS: u32 = 100;
/// The bytes of entries that one turn follows, each counted with an overhead.
const TURN_BYTES: u64 = 1 << 20;
const ENTRY_OVERHEAD_BYTES: u64 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leader {
    Unknown,
    /// Its server serves, or does not yet.
    ThisNode {
        term: Term,
        serves: bool,
    },
    /// It logs no states, and does not say which errors of other modules it has had too.
    OfEarlierRelease(NodeId),
    Other(NodeId),
}

/// What the other voters with a dataset can do for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Voters {
    /// This one is heard, and reports no trouble.
    Sound(NodeId),
    /// None is sound, and one is not heard.
    Silent,
    Troubled,
}

pub struct View<'a> {
    pub now_us: u64,
    pub leader: Leader,
    pub voters: Voters,
    /// The commit index, if this node knows that no leader has a higher one.
    pub commit: Option<Index>,
    /// The last entry of the log, and that of the newest snapshot.
    pub last: Index,
    pub snapshot: Index,
    /// The last entry that the server has confirmed with `RAFT.APPLIED`.
    pub applied: Index,
    /// This node is a learner that wants a vote.
    pub is_joining: bool,
    /// `raft.skip-failing-commands`.
    pub skips: bool,
    pub is_of_another_module: &'a dyn Fn(&[u8]) -> bool,
    pub bytes_at: &'a dyn Fn(Index) -> u64,
    /// The commands of an entry.
    pub read: &'a dyn Fn(Index) -> Read,
}

pub enum Read {
    Commands(Bytes),
    /// A turn follows when the entry is there.
    Later,
    Never,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    Send(NodeId, FailureFrame),
    /// Ask a leader of an earlier release for a snapshot.
    Renew(NodeId, ComparisonFrame),
    Tell(ToMain),
    /// Append this record to the log.
    Log(Record),
    Note(Note),
    /// Make a snapshot, or offer the newest one to a node.
    Snapshot,
    Offer(NodeId),
    /// Purge the log, and take a backup (J2).
    CloseGap,
    /// Give the server its dataset anew, or stop its feed.
    Reload,
    StopFeed,
    HandOver(NodeId),
}

/// When the next request is due. Before that the node follows the log to its end, which may hold the answer.
#[derive(Default)]
struct Asking {
    at_us: u64,
    after: Option<Index>,
    count: u32,
}

impl Asking {
    fn is_due(&mut self, view: &View, followed: Index) -> bool {
        if view.now_us < self.at_us {
            return false;
        }
        self.after = self.after.or(view.commit).map(|after| after.min(view.last));
        let is_due = self.after.take_if(|after| *after <= followed).is_some();
        if is_due {
            (self.at_us, self.count) = (view.now_us + ASK_PERIOD_US, self.count + 1);
        }
        is_due
    }
}

/// The state for one load of the dataset.
#[derive(Default)]
struct Load {
    /// The notes of crashes have been compared with the snapshot.
    is_examined: bool,
    doubt: Option<Doubt>,
    /// The failures that the server has reported.
    failures: u64,
    /// They are all settled, and the server is yet to be told.
    is_settled: bool,
    /// A failure has no span, so only another load can tell what has failed.
    is_blind: bool,
    /// The server lacks something, and is fed no more (J3).
    is_left_out: bool,
    /// This doubt has been counted in [`Failures::lacks`].
    is_lack_counted: bool,
    asking: Asking,
    /// The term and the index of the loss that this node has logged.
    declared: Option<(Term, Index)>,
    /// Since when no other voter has been sound, and since when there has been no leader.
    unsound_since_us: Option<u64>,
    leaderless_since_us: Option<u64>,
}

#[derive(Default)]
pub struct Failures {
    load: Load,
    pub answering: Answering,
    /// The records that the capture is to propose.
    records: Vec<Record>,
    crashes: Vec<Span>,
    status: FailureStatus,
    /// How often a snapshot was needed because the server lacks a command.
    lacks: u32,
    /// The commands whose failures are mended and not recorded as such, each with its last failure. And the commands
    /// that are recorded, each with its last record.
    unrecorded: BTreeMap<String, Index>,
    recorded: BTreeMap<String, Index>,
    recording: Asking,
    /// The last entry that was put into the feed.
    fed: Index,
    has_open_gap: bool,
    abstains: bool,
    trouble: String,
    next_turn_us: Option<u64>,
    notes: Vec<Note>,
}

impl Failures {
    pub fn new(notes: Vec<Note>) -> Failures {
        let mut failures = Failures::default();
        for note in notes {
            match note {
                Note::Crash(span) => failures.crashes.push(span),
                Note::Loss(loss) => drop(failures.status.losses.add(&loss)),
                Note::Acknowledged(number) => drop(failures.status.losses.acknowledge(number)),
            }
        }
        failures
    }

    pub fn is_in_doubt(&self) -> bool {
        self.load.doubt.is_some() || self.load.is_settled
    }

    /// The number of failures that the feed is to declare settled now.
    #[inline]
    pub fn take_settled(&mut self) -> Option<u64> {
        std::mem::take(&mut self.load.is_settled).then_some(self.load.failures)
    }

    /// Whether a turn has nothing to do.
    pub fn is_idle(&self) -> bool {
        let has_duties = self.has_open_gap || !self.unrecorded.is_empty() || !self.notes.is_empty();
        let is_waiting = self.is_in_doubt() || self.next_turn_us.is_some() || self.load.declared.is_some();
        self.load.is_examined && !is_waiting && !has_duties && self.answering.is_idle()
    }

    pub fn abstains(&self) -> bool {
        self.abstains
    }

    /// Why the dataset is in doubt, without any key; empty if it is not.
    pub fn trouble(&self) -> &str {
        &self.trouble
    }

    pub fn status(&self) -> &FailureStatus {
        &self.status
    }

    /// The spans that the feed must leave out (J6).
    pub fn crashes(&self) -> &[Span] {
        &self.crashes
    }

    /// The last entry that the server has executed while in doubt, or 0.
    pub fn executed(&self) -> Index {
        self.load.doubt.as_ref().map_or(0, |doubt| doubt.executed)
    }

    pub fn deadline_us(&self) -> u64 {
        self.next_turn_us.unwrap_or(u64::MAX).min(self.answering.deadline_us())
    }

    /// Whether a snapshot of entry `index` should replace the dataset.
    pub fn wants_snapshot(&self, index: Index) -> bool {
        let renewal = self.load.doubt.as_ref().and_then(|doubt| doubt.renewal.as_ref());
        !self.load.is_left_out && renewal.is_some_and(|renewal| renewal.through <= index)
    }

    /// The server is to get another dataset.
    pub fn dataset_dropped(&mut self) {
        let load = std::mem::take(&mut self.load);
        // The snapshot may lie beyond the record of the gap.
        self.has_open_gap |= load.doubt.is_some_and(|doubt| doubt.renewal.is_some());
    }

    pub fn on_executed(&mut self, through: Index, failures: Vec<Failure>) {
        if failures.is_empty() && self.load.doubt.is_none() {
            return; // the server has not come to the end of the doubt yet
        }
        self.load.failures += failures.len() as u64;
        self.status.failed_commands += failures.iter().filter(|it| it.cause != Cause::Skipped).count() as u64;
        self.load.is_blind |= failures.iter().any(|failure| failure.span.index == 0);
        if !failures.is_empty() {
            (self.load.asking.count, self.load.is_settled) = (0, false);
        }
        self.load.doubt.get_or_insert_default().on_executed(through, failures);
    }

    pub fn on_frame(&mut self, from: NodeId, frame: FailureFrame) {
        match frame {
            FailureFrame::Keys { keys } => self.answering.on_keys(from, keys),
            FailureFrame::Snapshot { through } => self.answering.on_renewal(from, through),
            FailureFrame::Crashes => {} // this concerns the consensus core alone
            FailureFrame::Mended { commands } => self.answering.on_mended(commands),
            FailureFrame::Refused { reason } => {
                if let Some(doubt) = self.load.doubt.as_mut().filter(|doubt| doubt.last_failed > 0) {
                    doubt.needs_snapshot(doubt.last_failed, || reason);
                    self.load.asking.at_us = 0;
                }
            }
        }
    }

    /// Takes an entry that is fed to the server, or a record that this leader logs.
    #[inline]
    pub fn on_entry(&mut self, index: Index, payload: &[u8]) {
        match Record::decode(payload) {
            None | Some(Record::Expected { .. }) => {}
            Some(Record::Mended { commands }) => {
                if self.recorded.len() > 16 * MAX_COMMANDS {
                    self.recorded.clear(); // at worst a record is logged twice
                }
                self.recorded.extend(commands.split(' ').map(|name| (name.into(), index)));
            }
            Some(Record::Gap) => self.has_open_gap = true,
            Some(Record::Lost(loss)) => self.learn(&loss),
        }
    }

    /// Keeps a record until the leader next proposes its server's effects.
    pub fn queue(&mut self, record: Record) {
        if !self.records.contains(&record) {
            self.records.push(record);
        }
    }

    pub fn take_records(&mut self) -> Vec<Record> {
        std::mem::take(&mut self.records)
    }

    /// What is to be made durable.
    pub fn take_notes(&mut self) -> Vec<Note> {
        std::mem::take(&mut self.notes)
    }

    /// The consensus core has not taken the record of a loss.
    pub fn loss_refused(&mut self) {
        self.load.declared = None;
    }

    pub fn fed(&mut self, last: Index) {
        self.fed = last;
    }

    /// Takes what a peer reports.
    pub fn on_losses(&mut self, losses: &Losses) {
        if self.status.losses.acknowledge(losses.acknowledged) {
            self.notes.push(Note::Acknowledged(losses.acknowledged));
        }
        losses.open.iter().for_each(|loss| self.learn(loss));
    }

    fn learn(&mut self, loss: &Loss) {
        if self.status.losses.add(loss) {
            log::error!("loss {}: {}. RAFT.STATUS says what to do", loss.number, loss.text);
            self.notes.push(Note::Loss(loss.clone()));
        }
    }

    /// `RAFT.CLUSTER ACKNOWLEDGE number`.
    pub fn acknowledge(&mut self, number: u64) -> Result<(), String> {
        let Losses { acknowledged, open } = &self.status.losses;
        if number != *acknowledged && open.iter().all(|loss| loss.number != number) || number == 0 {
            return Err(format!("there is no open loss {number}: RAFT.STATUS lists them"));
        }
        self.on_losses(&Losses { acknowledged: number, open: Vec::new() });
        Ok(())
    }

    pub fn turn(&mut self, view: &View) -> Vec<Effect> {
        let mut effects: Vec<Effect> = self.take_notes().into_iter().map(Effect::Note).collect();
        self.examine(view.snapshot);
        if self.load.is_blind {
            self.dataset_dropped();
            effects.push(Effect::Reload);
        }
        let is_behind = self.follow(view);
        self.end_doubt(view);
        match self.is_in_doubt() {
            true => self.seek_truth(view, &mut effects),
            false => self.tidy_up(view, &mut effects),
        }
        self.abstains = self.load.doubt.is_some() && self.leaves_election_to_others(view);
        self.trouble = self.describe();
        let is_waiting = self.is_in_doubt() || self.has_open_gap || !self.unrecorded.is_empty();
        self.next_turn_us = match is_behind {
            true => Some(view.now_us),
            false => is_waiting.then_some(view.now_us + ASK_PERIOD_US),
        };
        effects
    }

    /// Puts a dataset in doubt from the start if its log has a span at which the server has crashed.
    fn examine(&mut self, snapshot: Index) {
        if std::mem::replace(&mut self.load.is_examined, true) {
            return;
        }
        if let Some(index) = self.crashes.iter().map(|span| span.index).filter(|it| *it > snapshot).max() {
            let doubt = self.load.doubt.get_or_insert_default();
            doubt.needs_snapshot(index, || format!("the server has crashed at entry {index}"));
        }
    }

    /// Follows the entries that the server has executed. Returns whether more are ready.
    fn follow(&mut self, view: &View) -> bool {
        let Some(doubt) = self.load.doubt.as_mut().filter(|_| !self.load.is_left_out) else { return false };
        let is_lenient = matches!(view.leader, Leader::OfEarlierRelease(_));
        let may_fail = |name: &[u8]| is_lenient && (view.is_of_another_module)(name);
        let (reader, mut bytes) = (Reader { may_fail: &may_fail }, 0);
        while let Some(index) = doubt.due().filter(|_| !doubt.is_over()) {
            if bytes >= TURN_BYTES {
                return true;
            }
            let length = (view.bytes_at)(index);
            match if length > MAX_ENTRY_BYTES { Read::Never } else { (view.read)(index) } {
                Read::Commands(payload) => doubt.follow(Some(&payload), &reader),
                Read::Later => break,
                Read::Never => doubt.follow(None, &reader),
            }
            bytes += length + ENTRY_OVERHEAD_BYTES;
        }
        false
    }

    /// Ends the doubt if the log has mended all keys, or if the loss that this leader has logged is committed.
    fn end_doubt(&mut self, view: &View) {
        let declared = self.load.declared;
        let is_own_loss = |doubt: &Doubt| matches!(view.leader, Leader::ThisNode { term, .. } if declared == Some((term, doubt.lost_at)));
        // The log may have been repaired by hand, and lack the span of a crash.
        if let Some(doubt) = self.load.doubt.as_mut().filter(|doubt| doubt.next == 0) {
            doubt.renewal.take_if(|renewal| renewal.through <= view.applied);
        }
        let Some(doubt) = self.load.doubt.take_if(|doubt| doubt.is_over() || is_own_loss(doubt)) else {
            return;
        };
        if doubt.is_over() && doubt.last_failed > 0 {
            log::warn!(
                "the server has failed to execute {}, and has the leader's keys again",
                doubt.describe()
            );
            self.unrecorded.extend(doubt.commands.into_iter().map(|name| (name, doubt.last_failed)));
        }
        let Load { failures, declared, .. } = self.load;
        self.load =
            Load { is_examined: true, failures, declared, is_settled: failures > 0, ..Load::default() };
    }

    fn seek_truth(&mut self, view: &View, effects: &mut Vec<Effect>) {
        let Load { doubt: Some(doubt), asking, is_lack_counted, is_left_out, .. } = &mut self.load else {
            return;
        };
        let lacks = doubt.cause >= Cause::NoCommand && !view.skips;
        if lacks && !std::mem::replace(is_lack_counted, true) {
            self.lacks += 1;
        }
        // The first unknown command may be a defect of the leader's server, and not of this one.
        let is_hopeless = doubt.cause == Cause::NoDatabase || self.lacks > 1 || view.is_joining;
        if std::mem::take(&mut doubt.has_settled) {
            asking.at_us = 0;
        }
        if asking.count >= MAX_ASKS {
            doubt.needs_snapshot(doubt.last_failed, || "the leader's keys have not ended the doubt".into());
        }
        // The log holds no answer to a crash, so that request need not wait for the server.
        let followed = if doubt.renewal.is_some() { Index::MAX } else { doubt.next.saturating_sub(1) };
        match (view.leader, doubt.renewal.as_ref()) {
            (Leader::ThisNode { term, .. }, _) => self.lead_in_doubt(view, term, lacks, effects),
            _ if lacks && is_hopeless => self.leave_out(effects),
            (Leader::Unknown, _) => {}
            _ if *is_left_out || !asking.is_due(view, followed) => {}
            (Leader::OfEarlierRelease(leader), renewal) => {
                let through = renewal.map_or(doubt.last_failed, |renewal| renewal.through);
                doubt.needs_snapshot(through, || "the leader's module is of an earlier release".into());
                effects.push(Effect::Renew(leader, ComparisonFrame::Renew { through }));
            }
            (Leader::Other(leader), Some(&Renewal { through, .. })) => {
                effects.push(Effect::Send(leader, FailureFrame::Snapshot { through }))
            }
            (Leader::Other(leader), None) => {
                effects.push(Effect::Send(leader, FailureFrame::Keys { keys: doubt.to_ask() }))
            }
        }
    }

    fn leave_out(&mut self, effects: &mut Vec<Effect>) {
        if !std::mem::replace(&mut self.load.is_left_out, true) {
            effects.push(Effect::StopFeed);
        }
    }

    /// J5.
    fn lead_in_doubt(&mut self, view: &View, term: Term, lacks: bool, effects: &mut Vec<Effect>) {
        let may_be_known = self.may_be_known_elsewhere(view);
        let Some(doubt) = &self.load.doubt else { return };
        // The rest of the log may mend the dataset.
        let has_followed_all = view.commit == Some(view.last) && doubt.next > view.last;
        let has_declared = self.load.declared.is_some_and(|(of, _)| of == term);
        match view.voters {
            _ if has_declared => {}
            Voters::Sound(id) if has_followed_all || doubt.renewal.is_some() => {
                effects.push(Effect::HandOver(id))
            }
            _ if !has_followed_all || may_be_known => {}
            _ if lacks || self.load.is_left_out => self.leave_out(effects),
            _ => {
                let number = self.status.losses.last_number().max(doubt.lost_at).max(view.last) + 1;
                // A loss that is in the log already only needs a new leader's dataset.
                let loss = match doubt.last_failed {
                    0 => Loss { number: 0, text: "as before".into() },
                    _ => Loss { number, text: doubt.loss() },
                };
                if loss.number > 0 {
                    doubt.keys().iter().for_each(|key| log::error!("loss {number}: {key} may lack writes"));
                }
                self.load.declared = Some((term, view.last + 1));
                effects.push(Effect::Log(Record::Lost(loss)));
            }
        }
    }

    fn may_be_known_elsewhere(&mut self, view: &View) -> bool {
        let since_us = &mut self.load.unsound_since_us;
        match view.voters {
            Voters::Sound(_) => {
                *since_us = None;
                true
            }
            Voters::Silent => view.now_us < *since_us.get_or_insert(view.now_us) + GRACE_US,
            Voters::Troubled => false,
        }
    }

    /// J4. A sound voter may have too short a log to be elected.
    fn leaves_election_to_others(&mut self, view: &View) -> bool {
        let since_us = &mut self.load.leaderless_since_us;
        *since_us = (view.leader == Leader::Unknown).then(|| since_us.unwrap_or(view.now_us));
        let is_overdue = since_us.is_some_and(|since_us| view.now_us >= since_us + GRACE_US);
        self.may_be_known_elsewhere(view) && !is_overdue
    }

    /// Does what is left when the doubt is over.
    fn tidy_up(&mut self, view: &View, effects: &mut Vec<Effect>) {
        let serves = matches!(view.leader, Leader::ThisNode { serves: true, .. });
        if self.load.declared.take_if(|_| serves).is_some() {
            self.answering.on_renewal(0, view.last);
        }
        let is_settled = serves || matches!(view.leader, Leader::Other(_) | Leader::OfEarlierRelease(_));
        if is_settled && view.commit.is_some() && std::mem::take(&mut self.has_open_gap) {
            effects.push(Effect::CloseGap);
        }
        self.unrecorded.retain(|name, failed| self.recorded.get(name).is_none_or(|at| at < failed));
        let followed = if serves { Index::MAX } else { self.fed };
        if self.unrecorded.is_empty() || !self.recording.is_due(view, followed) {
            return;
        }
        let names: Vec<&str> = self.unrecorded.keys().take(MAX_COMMANDS).map(String::as_str).collect();
        match (view.leader, names.join(" ")) {
            (Leader::ThisNode { .. }, commands) => self.answering.on_mended(commands),
            (Leader::Other(leader), commands) => {
                effects.push(Effect::Send(leader, FailureFrame::Mended { commands }))
            }
            (Leader::Unknown | Leader::OfEarlierRelease(_), _) => {}
        }
    }

    fn describe(&self) -> String {
        let Some(doubt) = &self.load.doubt else { return String::new() };
        let failed = match doubt.last_failed {
            0 => "the dataset may lack writes".into(),
            _ => format!("the server cannot execute {}", doubt.describe()),
        };
        match &doubt.renewal {
            _ if self.load.is_left_out => {
                let lacked = if doubt.cause == Cause::NoDatabase { "database" } else { "command" };
                format!(
                    "{failed}, as it lacks a {lacked}. Start it with the settings, modules and version that the log was written with"
                )
            }
            Some(Renewal { reason, .. }) => {
                format!("{failed}, and needs the leader's snapshot, because {reason}")
            }
            None => format!("{failed}, and needs the leader's values of its keys"),
        }
    }
}
