//! What a node does about dumps that its server cannot load.
//!
//! | the loader does not read | the node |
//! |---|---|
//! | a new dump of this node | keeps its log, and dumps again after a pause, once the dataset has changed |
//! | a snapshot that a peer has sent | keeps its log and snapshot, and asks the leader for a later one |
//! | its own snapshot, during whose load the last process has ended | does not load it again, and asks for a later one |
//!
//! The check does not see every defect, such as one in the value of another module. So a node also asks when its server
//! keeps failing to load a snapshot that passes the check. If those loads have ended the process, the next one waits for
//! the answer. That wait is limited, because the snapshot may be sound, and the only one.
//!
//! Each request can cost the leader a dump, so the pauses between them double.

use redisraft_consensus::Index;
use redisraft_storage::snapshot::{Id, NotLoaded, PastLoads};

/// How often a request is repeated until a snapshot arrives. The leader makes one dump for all of them.
const ASK_US: u64 = 500_000;
/// The first and the longest pause after a snapshot that was of no use.
const FIRST_PAUSE_US: u64 = 1_000_000;
const LONGEST_PAUSE_US: u64 = 600_000_000;
/// If a server that stays alive loads none of so many snapshots, the cause is not in them.
const MOST_FAILED_SNAPSHOTS: u32 = 3;
/// A snapshot that has passed the check is loaded again after this long without a leader that could replace it, and
/// after the longer time in any case.
const ALONE_US: u64 = 5_000_000;
const PATIENCE_US: u64 = 600_000_000;

/// Why the server is not given the newest snapshot.
#[derive(Debug, PartialEq, Eq)]
enum Hold {
    Refused(String),
    Doubted { unfinished: u64, since_us: u64, helped_us: u64 },
}

/// A snapshot of a peer that the store has not kept.
struct Rejected {
    id: Id,
    failure: NotLoaded,
}

/// Nothing here needs a deadline: a node has a turn at least once a second.
#[derive(Default)]
pub(crate) struct Unloadable {
    /// The entry of this node's last dump, if the loader has not read that, and the report of it.
    dump: Option<(Index, String)>,
    rejected: Option<Rejected>,
    hold: Option<Hold>,
    /// The node asks for a snapshot of this entry or a later one.
    wanted: Option<Index>,
    ask_at_us: u64,
    /// The snapshots that were of no use since the server last loaded one.
    setbacks: u32,
    report: String,
}

pub(super) struct View {
    pub now_us: u64,
    /// Another node leads, and reports no trouble.
    pub has_helper: bool,
    pub is_only_member: bool,
    pub is_receiving: bool,
    /// The log and the snapshot of this node cover the entries up to this one, and they are committed. It is 0 if they give
    /// a wrong dataset.
    pub committed: Index,
}

impl Unloadable {
    /// A process starts with the snapshot of entry `newest`.
    pub fn start(&mut self, past: PastLoads, newest: Index, now_us: u64) {
        let PastLoads { unfinished, failure } = past;
        self.hold = match failure {
            Some(failure @ NotLoaded::Refused(_)) => {
                Some(Hold::Refused(format!("the snapshot of entry {newest} does not load: {failure}")))
            }
            // If no snapshot helps, as when a module is missing, the node asks ever more rarely.
            _ if unfinished > 1 && unfinished.is_power_of_two() => {
                Some(Hold::Doubted { unfinished, since_us: now_us, helped_us: now_us })
            }
            _ => None,
        };
        self.wanted = self.hold.as_ref().map(|_| newest + 1);
        self.update_report();
    }

    /// One line on a dump that the loader has not read; empty if there is none.
    pub fn report(&self) -> &str {
        &self.report
    }

    fn update_report(&mut self) {
        let dump = self.dump.as_ref().map(|(_, report)| report.clone());
        self.report = self.trouble().or(dump).unwrap_or_default();
    }

    /// Why the server cannot get the dataset of the log.
    pub fn trouble(&self) -> Option<String> {
        let rejected = self.rejected.as_ref().map(|Rejected { id, failure }| {
            format!("the server has not loaded the snapshot of entry {} from a peer: {failure}", id.index)
        });
        let held = self.hold.as_ref().map(|hold| match hold {
            Hold::Refused(report) => report.clone(),
            Hold::Doubted { unfinished, .. } => {
                format!(
                    "the server has ended {unfinished} times while it loaded a snapshot, its own log says why"
                )
            }
        });
        rejected.or(held)
    }

    pub fn holds_load(&self) -> bool {
        self.hold.is_some()
    }

    /// Whether the snapshot of entry `index` should replace this node's snapshot and dataset.
    pub fn wants(&self, index: Index) -> bool {
        self.wanted.is_some_and(|wanted| wanted <= index)
    }

    /// Whether an offer of this snapshot is ignored. The same loader would give the same verdict.
    pub fn declines(&self, id: Id, now_us: u64) -> bool {
        self.rejected.as_ref().is_some_and(|rejected| {
            rejected.id == id
                && (now_us < self.ask_at_us || !matches!(rejected.failure, NotLoaded::Unchecked(_)))
        })
    }

    /// Whether another dump may load where the last one has not, now that entry `committed` is.
    pub fn is_dump_due(&self, committed: Index) -> bool {
        self.dump.as_ref().is_some_and(|(index, _)| committed > *index)
    }

    pub fn on_dump_not_loaded(&mut self, index: Index, failure: &NotLoaded) {
        // A check that could not run may succeed with the same dataset.
        let index = if matches!(failure, NotLoaded::Unchecked(_)) { 0 } else { index };
        self.dump = Some((index, format!("no snapshot is made, so the log grows: {failure}")));
        self.update_report();
    }

    pub fn on_rejected(&mut self, id: Id, failure: NotLoaded, now_us: u64) {
        match failure {
            NotLoaded::Refused(_) => self.wanted = Some(id.index + 1),
            NotLoaded::Format(_) | NotLoaded::Unchecked(_) => self.wanted = self.wanted.map(|_| id.index),
        }
        self.rejected = Some(Rejected { id, failure });
        self.pause(now_us);
        self.update_report();
    }

    /// The server has failed several times to load the snapshot of entry `index`, and has stayed alive.
    pub fn on_loads_failed(&mut self, index: Index, now_us: u64) {
        if self.wanted.is_none() && self.setbacks < MOST_FAILED_SNAPSHOTS {
            self.wanted = Some(index + 1);
            self.pause(now_us);
        }
    }

    fn pause(&mut self, now_us: u64) {
        self.ask_at_us = now_us + (FIRST_PAUSE_US << self.setbacks.min(20)).min(LONGEST_PAUSE_US);
        self.setbacks = self.setbacks.saturating_add(1);
    }

    /// A snapshot that the loader has read has become the newest one.
    pub fn on_replaced(&mut self) {
        *self = Unloadable { setbacks: self.setbacks, ..Unloadable::default() };
    }

    /// The server has loaded the newest snapshot.
    pub fn on_loaded(&mut self) {
        if self.rejected.is_none() {
            (self.wanted, self.setbacks) = (None, 0);
        }
    }

    /// Whether [`Unloadable::turn`] has anything to do.
    pub fn is_active(&self) -> bool {
        self.wanted.is_some() || self.rejected.is_some()
    }

    /// Returns the entry whose snapshot the leader is to be asked for now.
    pub(super) fn turn(&mut self, view: &View) -> Option<Index> {
        let now_us = view.now_us;
        if let Some(Hold::Doubted { since_us, helped_us, .. }) = &mut self.hold {
            *helped_us = if view.has_helper { now_us } else { *helped_us };
            let has_waited = now_us - *helped_us >= ALONE_US || now_us - *since_us >= PATIENCE_US;
            if view.is_only_member || has_waited && !view.is_receiving {
                (self.hold, self.wanted, self.rejected) = (None, None, None);
                self.update_report();
            }
        }
        // A leader with a longer log has made the snapshot needless.
        if self.hold.is_none() && self.rejected.take_if(|it| it.id.index <= view.committed).is_some() {
            self.wanted = None;
            self.update_report();
        }
        let wanted = self.wanted.filter(|_| view.has_helper && now_us >= self.ask_at_us)?;
        self.ask_at_us = now_us + ASK_US;
        Some(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(now_us: u64, has_helper: bool) -> View {
        View { now_us, has_helper, is_only_member: false, is_receiving: false, committed: 7 }
    }

    fn started(unfinished: u64, failure: Option<NotLoaded>) -> Unloadable {
        let mut unloadable = Unloadable::default();
        unloadable.start(PastLoads { unfinished, failure }, 7, 0);
        unloadable
    }

    #[test]
    fn only_a_snapshot_that_the_loader_refuses_is_held_back_without_a_leader() {
        let holds: Vec<u64> = (0..10).filter(|count| started(*count, None).holds_load()).collect();
        assert_eq!(holds, [2, 4, 8]);
        for (failure, holds) in [(Some(NotLoaded::Refused("key k".into())), true), (None, false)] {
            let mut unloadable = started(2, failure);
            assert_eq!(unloadable.turn(&view(ALONE_US, true)), Some(8));
            unloadable.turn(&view(2 * ALONE_US - 1, false));
            assert!(unloadable.holds_load());
            unloadable.turn(&view(2 * ALONE_US, false));
            assert_eq!((unloadable.holds_load(), unloadable.trouble().is_some()), (holds, holds));
        }
    }

    #[test]
    fn pauses_grow_between_requests_for_a_snapshot_and_an_unknown_format_causes_none() {
        let (mut unloadable, mut now_us) = (Unloadable::default(), 0);
        for (index, pause_us) in [(20, FIRST_PAUSE_US), (21, 2 * FIRST_PAUSE_US), (22, 4 * FIRST_PAUSE_US)] {
            let id = Id { index, term: 1, bytes: 1, crc: 0 };
            unloadable.on_rejected(id, NotLoaded::Refused("key k".into()), now_us);
            now_us += pause_us;
            assert_eq!(unloadable.turn(&view(now_us - 1, true)), None);
            assert_eq!(unloadable.turn(&view(now_us, true)), Some(index + 1));
            assert!(unloadable.declines(id, now_us));
        }
        unloadable.on_replaced();
        let id = Id { index: 30, term: 1, bytes: 1, crc: 0 };
        unloadable.on_rejected(id, NotLoaded::Format("REDIS0099".into()), now_us);
        assert_eq!(unloadable.turn(&view(now_us + LONGEST_PAUSE_US, true)), None);
    }
}
