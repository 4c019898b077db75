//! The shared configuration as the log has it, and how much of it the local server has.
//!
//! The server is given committed changes. The exception is a start, when nobody knows what is committed: it is then given
//! the whole log, so that a restart brings no deleted user back. A leader logs a change only when the previous one is
//! committed, so at most the last one is taken back.
//!
//! A node that has just started or joined then *catches up* with the first commit index that it hears of, and gives its
//! server the changes up to there in one step. Replayed one by one, they would let former passwords in for a moment, and
//! end the connections of users that were created later.
//!
//! A snapshot holds the committed state at the time it was kept, which may be ahead of its entry. Versions tell which
//! changes of the log it has already.

use super::recent::RecentChanges;
use redisraft_consensus::Index;
use redisraft_model::bridge::{Bridge, ToMain};
use redisraft_model::settings::{Settings, ShareConfig};
use redisraft_model::shared_config::{Change, SWITCH, State, ToServer};
use redisraft_storage::log::Entry;
use redisraft_storage::snapshot::About;
use std::collections::VecDeque;
use std::sync::Arc;

/// The committed changes that the server has not been told.
#[derive(Default)]
enum Withheld {
    #[default]
    Nothing,
    One(Arc<Change>),
    Several,
}

struct CatchUp {
    /// The first commit index that a leader has named, or 0.
    goal: Index,
    /// The server has its own users, and the cluster probably has others.
    expects_users: bool,
}

#[derive(Default)]
pub struct Ledger {
    committed: State,
    recent: RecentChanges,
    /// The changes of the log that are not known to be committed.
    pending: VecDeque<(Index, Arc<Change>)>,
    /// The version of the last change that the server was told.
    told: u64,
    /// The versions of those that it has not answered, and of the last one that it has.
    unanswered: VecDeque<u64>,
    applied: u64,
    catch_up: Option<CatchUp>,
    /// Invariant: `Nothing` unless the node catches up.
    withheld: Withheld,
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

    /// The change that leads from `version` to the committed state. It is partial if `version` is recent.
    pub(crate) fn committed_since(&self, version: u64) -> Change {
        self.recent.since(version).unwrap_or_else(|| self.committed.whole())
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

    pub(crate) fn start(&mut self, bridge: &Bridge, settings: &Settings) {
        if let Some(whole) = self.latest() {
            self.tell(bridge, whole.into());
        }
        let is_wished = settings.share_config == ShareConfig::Yes;
        self.catch_up = Some(CatchUp { goal: 0, expects_users: is_wished && self.told == 0 });
    }

    /// Whether the catch-up can end. `leader_commit` is from the last message of a leader.
    pub(super) fn has_caught_up(&mut self, commit: Index, leader_commit: Index) -> bool {
        let Some(CatchUp { goal, .. }) = &mut self.catch_up else { return false };
        if *goal == 0 {
            *goal = leader_commit;
        }
        (1..=commit).contains(goal)
    }

    pub(super) fn end_catch_up(&mut self, bridge: &Bridge) {
        self.catch_up = None;
        self.tell_withheld(bridge);
    }

    /// Whether the server has every change that is known to be committed (N13).
    pub(crate) fn is_applied(&self) -> bool {
        self.unanswered.is_empty()
            && matches!(self.withheld, Withheld::Nothing)
            && !self.catch_up.as_ref().is_some_and(|it| it.expects_users)
    }

    /// Whether the server was told the changes of all entries up to `index`, which is committed.
    pub(super) fn has_told_through(&self, index: Index) -> bool {
        matches!(self.withheld, Withheld::Nothing) && self.pending.front().is_none_or(|(at, _)| *at > index)
    }

    pub(super) fn told(&self) -> u64 {
        self.told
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
        if change.items.settings.get(SWITCH).is_some_and(|it| it == "no") {
            self.tell_withheld(bridge); // the server keeps the last users that were shared
        }
        let version = self.committed.version;
        if change.version > version {
            // The first change of a restored cluster goes on from the backup's version.
            assert!(
                change.version == version + 1 || version == 0,
                "N12: entry {index} follows version {version}"
            );
            self.committed.apply(&change);
            self.recent.push(&change);
        }
        if change.version > self.told {
            self.tell_committed(bridge, change.clone());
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
    ///
    /// The server may be about to load it, so nothing stays withheld (N13).
    pub(crate) fn adopt(&mut self, bridge: &Bridge, about: &About) -> bool {
        let Some(whole) =
            Change::behind_members(&about.members).filter(|it| it.version > self.committed.version)
        else {
            self.tell_withheld(bridge);
            return false;
        };
        self.committed.apply(&whole);
        self.recent.clear();
        // What the server was told at the start may be another change of this version.
        if whole.version >= self.told {
            self.tell(bridge, whole.into());
        }
        true
    }

    fn tell_committed(&mut self, bridge: &Bridge, change: Arc<Change>) {
        match self.withheld {
            _ if self.catch_up.is_none() => self.tell(bridge, change),
            Withheld::Nothing => self.withheld = Withheld::One(change),
            _ => self.withheld = Withheld::Several,
        }
    }

    fn tell_withheld(&mut self, bridge: &Bridge) {
        match std::mem::take(&mut self.withheld) {
            Withheld::Nothing => {}
            Withheld::One(change) => self.tell(bridge, change),
            Withheld::Several => self.tell(bridge, self.committed.whole().into()),
        }
    }

    /// `change` must lead to a state that has everything that was withheld.
    fn tell(&mut self, bridge: &Bridge, change: Arc<Change>) {
        self.withheld = Withheld::Nothing;
        self.told = change.version;
        self.unanswered.push_back(change.version);
        bridge.tell_main(ToMain::Sharing(ToServer::Apply(change)));
    }
}
