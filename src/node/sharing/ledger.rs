//! The shared configuration as the log has it, and how much of it the local server has.
//!
//! The server is given committed changes. The exception is a start, when nobody knows what is committed: it is then given
//! the whole log, so that a restart brings no deleted user back. A leader logs a change only when the previous one is
//! committed, so at most the last one is taken back.
//!
//! A snapshot holds the committed state at the time it was kept, which may be ahead of its entry. Versions tell which
//! changes of the log it has already.

use crate::consensus::Index;
use crate::log::Entry;
use crate::node::bridge::{Bridge, ToMain};
use crate::node::shared::{Change, State, ToServer};
use crate::snapshot::About;
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Default)]
pub struct Ledger {
    committed: State,
    /// The changes of the log that are not known to be committed.
    pending: VecDeque<(Index, Arc<Change>)>,
    /// The version of the last change that the server was told.
    told: u64,
    /// The versions of those that it has not answered, and of the last one that it has.
    unanswered: VecDeque<u64>,
    applied: u64,
}

impl Ledger {
    /// `entries` are the membership entries of the log.
    pub fn new(snapshot: Option<&About>, entries: impl Iterator<Item = Entry>) -> Ledger {
        let mut ledger = Ledger::default();
        let kept = snapshot.and_then(|about| Change::behind_members(&about.members));
        kept.iter().for_each(|whole| ledger.committed.apply(whole));
        entries.for_each(|entry| _ = ledger.appended(&entry));
        ledger
    }

    pub fn committed(&self) -> &State {
        &self.committed
    }

    /// The state at the end of the log, if anything was ever shared.
    pub fn latest(&self) -> Option<Change> {
        Some(self.at_end().whole()).filter(|whole| whole.version > 0)
    }

    fn at_end(&self) -> State {
        let mut state = self.committed.clone();
        let newer = self.pending.iter().filter(|(_, change)| change.version > self.committed.version);
        newer.for_each(|(_, change)| state.apply(change));
        state
    }

    pub(crate) fn start(&mut self, bridge: &Bridge) {
        self.latest().into_iter().for_each(|whole| self.tell(bridge, whole.into()));
    }

    /// Whether the server has every change that it was told (N13).
    pub(crate) fn is_applied(&self) -> bool {
        self.unanswered.is_empty()
    }

    pub(super) fn applied(&self) -> u64 {
        self.applied
    }

    /// Whether the server has the committed changes, and the log has no others.
    pub(super) fn is_settled(&self) -> bool {
        self.is_applied() && self.pending.is_empty()
    }

    pub(super) fn on_applied(&mut self) {
        // The answer may be for a removed node that ran in this process before.
        self.applied = self.unanswered.pop_front().unwrap_or(self.applied);
    }

    /// The log has gained a membership entry. Returns whether it holds a change, in which case it repeats the members.
    pub(crate) fn appended(&mut self, entry: &Entry) -> bool {
        let Some(change) = Change::behind_members(&entry.payload) else { return false };
        self.pending.push_back((entry.index, change.into()));
        true
    }

    /// Takes the next change of the entries up to `commit`.
    pub(super) fn commit_next(&mut self, bridge: &Bridge, commit: Index) -> Option<Arc<Change>> {
        self.pending.front().filter(|(index, _)| *index <= commit)?;
        let (index, change) = self.pending.pop_front()?;
        let version = self.committed.version;
        if change.version > version {
            // The first change of a restored cluster goes on from the backup's version.
            assert!(
                change.version == version + 1 || version == 0,
                "N12: entry {index} follows version {version}"
            );
            self.committed.apply(&change);
        }
        if change.version > self.told {
            self.tell(bridge, change.clone());
        }
        Some(change)
    }

    /// The log has lost entry `from` and all later ones.
    pub(crate) fn truncated(&mut self, bridge: &Bridge, from: Index) {
        self.pending.retain(|(index, _)| *index < from);
        let last = self.pending.back().map_or(0, |(_, change)| change.version);
        if self.told > last.max(self.committed.version) {
            self.tell(bridge, self.at_end().whole().into());
        }
    }

    /// A snapshot is durable. Returns whether it holds changes that this node has not seen committed.
    pub(crate) fn adopt(&mut self, bridge: &Bridge, about: &About) -> bool {
        let Some(whole) =
            Change::behind_members(&about.members).filter(|it| it.version > self.committed.version)
        else {
            return false;
        };
        self.committed.apply(&whole);
        // What the server was told at the start may be another change of this version.
        if whole.version >= self.told {
            self.tell(bridge, whole.into());
        }
        true
    }

    fn tell(&mut self, bridge: &Bridge, change: Arc<Change>) {
        self.told = change.version;
        self.unanswered.push_back(change.version);
        bridge.tell_main(ToMain::Sharing(ToServer::Apply(change)));
    }
}
