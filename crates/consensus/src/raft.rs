//! The node: what all roles share, and the one entry point that hands each input to the role it concerns.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::announced_pause::AnnouncedPauses;
use crate::disk::Durability;
use crate::election::{Candidate, PreCandidate};
use crate::follower::Follower;
use crate::invariants::Checkpoint;
use crate::io::{Append, Input, Output, Restored, Role, Settings, Source, Write};
use crate::leader::Leader;
use crate::lease::Promise;
use crate::log_view::LogView;
use crate::message::{Body, EntryMeta, Index, Membership, Message, NodeId, Position, Term, WriteId};
use crate::progress::PeerProgress;
use crate::random::Random;
use crate::sizes::Packing;
use crate::trust::Trust;
use crate::validate::is_well_formed;

/// One Raft node. See the caller's contract in the module's documentation.
#[derive(Debug)]
pub struct Raft {
    pub(super) core: Core,
    pub(super) state: State,
    reported: (Role, Term, Option<NodeId>),
}

/// The state that a node keeps through all roles.
#[derive(Debug)]
pub(super) struct Core {
    pub settings: Settings,
    /// The driver's clock at the input being stepped. Invariant: never falls.
    pub now_us: u64,
    /// Invariant: never falls.
    pub term: Term,
    /// Invariant: within one term it is set at most once.
    pub vote: Option<NodeId>,
    /// Term or vote have changed since the last write, or a longer promise was given: nothing is answered before that is
    /// durable.
    unsaved: bool,
    /// The promise has become shorter since the last write. No answer waits for that.
    shortened: bool,
    pub promise: Promise,
    pub log: LogView,
    pub disk: Durability,
    /// Entries whose payload cannot be read. Invariant: they rise, and lie within the log.
    pub corrupt_entries: Vec<Index>,
    pub trust: Trust,
    /// Invariant: never falls, never beyond the end of the log.
    pub commit: Index,
    pub random: Random,
    /// Peers whose process is said to be gone, and that were not heard since.
    pub unreachable: BTreeSet<NodeId>,
    pub announced_pauses: AnnouncedPauses,
    /// This learner or witness has refused a pre-vote only because its own log is newer, and has known no leader since.
    pub blocks_election: bool,
    /// See [`Raft::into_witness`].
    pub is_witness: bool,
    /// Must not stand for election: see [`Input::Abstain`].
    abstains: bool,
    /// Set while the leader is gone or has been silent for an election timeout. Counts the quick attempts to replace
    /// it; each waits longer than the one before.
    pub hurry: Option<u32>,
}

/// The role and its own state.
#[derive(Debug)]
pub(super) enum State {
    Follower(Follower),
    PreCandidate(PreCandidate),
    Candidate(Candidate),
    Leader(Leader),
}

/// The first attempt to replace a leader whose process is gone starts within this time.
const HURRY_JITTER_US: u64 = 10_000;
/// The attempt with which the others begin when a leader is silent: the first node to notice has begun already.
const SILENCE_ATTEMPT: u32 = 2;
/// Followers notice within this part of the election timeout that their leader is silent, each at another moment.
const SILENCE_JITTER_PART: u64 = 10;
/// A witness that blocks no election waits this many election timeouts longer than other nodes before it stands.
const WITNESS_TIMEOUTS: u64 = 2;

impl Core {
    pub fn id(&self) -> NodeId {
        self.settings.id
    }

    pub fn membership(&self) -> &Membership {
        self.log.membership()
    }

    pub fn is_voter(&self) -> bool {
        self.membership().is_voter(self.id())
    }

    /// Whether this node may stand for election. It must not abstain, and must be a voter or a node whose removal is
    /// not known to be committed. The latter may hold the longest log, so that no other node can win (dissertation
    /// 4.2.2).
    ///
    /// The same holds for a learner whose promotion is in the log of a candidate, but was replaced in its own by an entry
    /// of a later term. That candidate may need its vote and never gets it. Like a removed node, the learner does not
    /// count itself, and resigns once its first entry is committed.
    pub fn may_stand(&self) -> bool {
        let undecided = self.log.membership_index() > self.commit;
        let voted_before = || self.log.previous_membership().is_some_and(|former| former.is_voter(self.id()));
        let is_needed = undecided && voted_before() || self.blocks_election;
        !self.abstains && self.may_vote() && (self.is_voter() || is_needed)
    }

    /// Whether the log holds everything that this node has acknowledged, as far as it knows.
    pub fn may_vote(&self) -> bool {
        self.corrupt_entries.is_empty() && self.trust == Trust::Full
    }

    /// The last index that this node may acknowledge. Every entry up to it is durable, and is readable unless it is
    /// already committed.
    pub fn intact(&self) -> Index {
        let durable = self.disk.durable();
        self.unrepaired_entry().map_or(durable, |corrupt_entry| durable.min(corrupt_entry - 1))
    }

    /// Whether any corrupt entry is not known to be committed. Perhaps no other node has such an entry.
    pub fn has_unrepaired_entry(&self) -> bool {
        self.unrepaired_entry().is_some()
    }

    fn unrepaired_entry(&self) -> Option<Index> {
        let at = self.corrupt_entries.partition_point(|corrupt_entry| *corrupt_entry <= self.commit);
        self.corrupt_entries.get(at).copied()
    }

    /// Sends a message of the present term.
    pub fn send(&self, to: NodeId, body: Body, outputs: &mut Vec<Output>) {
        outputs.push(Output::Send { to, message: Message { term: self.term, body } });
    }

    /// Moves to a later term, in which no vote has been given yet.
    pub fn adopt_term(&mut self, term: Term) {
        assert!(term > self.term, "the term cannot go from {} to {term}", self.term);
        self.term = term;
        self.vote = None;
        self.unsaved = true;
        self.promise.forget_if_over(self.now_us);
    }

    /// Promises a leader that asks for a lease to elect no other node for `lease_us`.
    pub fn promise(&mut self, leader: NodeId, lease_us: u64) {
        let changed = match lease_us {
            0 => self.promise.forget_if_over(self.now_us),
            _ => self.promise.give(leader, lease_us, self.now_us),
        };
        let is_longer = changed && self.promise.write.is_none();
        self.unsaved |= is_longer;
        self.shortened |= changed && !is_longer;
    }

    /// Whether an answer may tell the leader that it was promised what it asked for.
    pub fn promise_is_durable(&self) -> bool {
        self.promise.write.is_some_and(|write| self.disk.is_durable(write))
    }

    /// Gives the vote of the present term.
    pub fn set_vote(&mut self, vote: NodeId) {
        assert!(self.vote.is_none_or(|given| given == vote), "a second vote in term {}", self.term);
        self.unsaved |= self.vote.is_none();
        self.vote = Some(vote);
    }

    /// Hands a write to the disk, with term and vote if they changed.
    pub fn write(
        &mut self,
        truncate_from: Option<Index>,
        append: Option<Append>,
        trusted: Option<bool>,
        outputs: &mut Vec<Output>,
    ) -> WriteId {
        let must_wait = core::mem::take(&mut self.unsaved);
        let changed = core::mem::take(&mut self.shortened) || must_wait;
        let hard_state = changed.then_some((self.term, self.vote));
        let id = self.disk.issue(must_wait, truncate_from, self.log.last_index());
        let promise_us = hard_state.and(self.promise.recorded_by(id));
        outputs.push(Output::Persist(Write { id, hard_state, promise_us, truncate_from, append, trusted }));
        id
    }

    /// Hands term and vote to the disk if they changed.
    pub fn save_hard_state(&mut self, outputs: &mut Vec<Output>) {
        if self.unsaved || self.shortened {
            self.write(None, None, None, outputs);
        }
    }

    /// Replaces the log from `first` on by `entries`, in memory and in one write. Reports a new membership.
    pub fn replace_tail(
        &mut self,
        first: Index,
        entries: Vec<EntryMeta>,
        source: Source,
        outputs: &mut Vec<Output>,
    ) {
        let truncate_from = (first <= self.log.last_index()).then_some(first);
        let mut changed = false;
        if let Some(from) = truncate_from {
            assert!(
                from > self.commit,
                "entry {from} is committed (up to {}) and cannot be replaced",
                self.commit
            );
            changed |= self.log.truncate(from);
            self.corrupt_entries.retain(|corrupt_entry| *corrupt_entry < from);
        }
        assert!(first == self.log.last_index() + 1, "the log would have a gap before entry {first}");
        for entry in &entries {
            changed |= self.log.append(entry);
        }
        self.write(truncate_from, Some(Append { first, entries, source }), None, outputs);
        if changed {
            outputs.push(Output::MembershipChanged { membership: self.membership().clone() });
        }
    }

    /// All up to `index` is decided.
    pub fn commit_up_to(&mut self, index: Index, outputs: &mut Vec<Output>) {
        if index > self.commit {
            self.commit = index;
            outputs.push(Output::Commit { index });
        }
    }

    /// The election deadline of a follower that has just heard its leader. All followers hear it at about the same
    /// time, so a small jitter is enough to let one go first. The deadline is never before the end of a promise.
    pub fn draw_silence_deadline_us(&mut self) -> u64 {
        let timeout_us = self.settings.election_timeout_us.max(1);
        let jitter_us = self.draw_silence_jitter_us();
        (self.now_us + timeout_us).max(self.promise.until_us) + jitter_us
    }

    pub fn draw_silence_jitter_us(&mut self) -> u64 {
        self.random.below(self.settings.election_timeout_us.max(1) / SILENCE_JITTER_PART)
    }

    /// The election deadline after a vote was requested or given. It is never hurried, because every vote waits for a
    /// disk, which may be slow.
    pub fn draw_outcome_deadline_us(&mut self) -> u64 {
        let timeout_us = self.settings.election_timeout_us.max(1);
        (self.now_us + timeout_us).max(self.promise.until_us) + self.random.below(timeout_us)
    }

    /// Switches to quick election attempts, because the leader is silent.
    pub fn hurry_after_silence(&mut self) {
        self.hurry.get_or_insert(SILENCE_ATTEMPT);
    }

    /// The election deadline while there is no leader: after 1x..2x the election timeout, or soon if the last leader is
    /// known to be gone or silent. Each quick attempt waits about twice as long as the one before. The deadline is
    /// never before the end of a promise.
    pub fn draw_election_deadline_us(&mut self) -> u64 {
        let timeout_us = self.settings.election_timeout_us.max(1);
        let free_us = self.promise.until_us;
        if let Some(attempt) = self.hurry {
            let jitter_us = HURRY_JITTER_US << attempt.min(32);
            if jitter_us < timeout_us {
                self.hurry = Some(attempt + 1);
                let delay_us = if attempt == 0 { 0 } else { jitter_us / 2 };
                return self.now_us.max(free_us) + delay_us + self.random.below(jitter_us);
            }
            self.hurry = None;
        }
        self.draw_outcome_deadline_us()
    }

    fn is_sole_voter(&self) -> bool {
        self.is_voter() && self.membership().voters.len() == 1
    }

    /// Paper 5.4.1: a log may lead only if it is not behind ours.
    pub fn is_up_to_date(&self, last: Position) -> bool {
        let ours = self.log.last();
        (last.term, last.index) >= (ours.term, ours.index)
    }
}

impl Raft {
    /// Starts a node as a follower without a leader. A sole voter stands for election at once.
    ///
    /// # Panics
    /// When `restored` breaks point 9 of the caller's contract.
    pub fn new(settings: Settings, restored: Restored, now_us: u64) -> Raft {
        Raft::with_entries(settings, restored, [], now_us)
    }

    /// Like [`Raft::new`] for a log that continues with `further`, which need not be in memory all at once.
    pub fn with_entries(
        settings: Settings,
        restored: Restored,
        further: impl IntoIterator<Item = EntryMeta>,
        now_us: u64,
    ) -> Raft {
        Raft::with_packing(settings, restored, further, Packing::default(), now_us)
    }

    /// Like [`Raft::with_entries`], and remembers the lengths of entries as `packing` says.
    pub fn with_packing(
        settings: Settings,
        restored: Restored,
        further: impl IntoIterator<Item = EntryMeta>,
        packing: Packing,
        now_us: u64,
    ) -> Raft {
        let Restored {
            term,
            vote,
            promise_us,
            base,
            membership,
            entries,
            committed,
            holes: corrupt_entries,
            distrusted: recovering,
        } = restored;
        let mut log = LogView::new(base, membership).packed(packing);
        for entry in entries.into_iter().chain(further) {
            log.append(&entry);
        }
        assert!(log.last().term <= term, "the log ends at {:?}, but the restored term is {term}", log.last());
        assert!(
            committed <= log.last_index(),
            "entry {committed} is committed, the log ends at {:?}",
            log.last()
        );
        let random = Random::new(settings.seed, settings.id);
        let mut core = Core {
            settings,
            now_us,
            term,
            vote,
            unsaved: false,
            shortened: false,
            promise: Promise::restored(promise_us, now_us),
            disk: Durability::new(log.last_index()),
            log,
            commit: base.index.max(committed),
            corrupt_entries,
            trust: recovering.map_or(Trust::Full, |nonce| Trust::Lost { nonce }),
            random,
            unreachable: BTreeSet::new(),
            announced_pauses: AnnouncedPauses::default(),
            blocks_election: false,
            is_witness: false,
            abstains: false,
            hurry: None,
        };
        let deadline_us =
            if core.is_sole_voter() { core.promise.until_us } else { core.draw_election_deadline_us() };
        let state = State::Follower(Follower::new(None, now_us, deadline_us));
        Raft { reported: (Role::Follower, term, None), core, state }
    }

    /// Makes a new node a witness, which leads only if no other node can: its driver has no state machine.
    ///
    /// A witness votes and stores entries like any node. It declines a transfer, and stands for election when it has had
    /// to refuse a pre-vote for its own newer log. It also stands after three election timeouts without a leader, because
    /// the others may not know yet that they vote, and would never ask.
    pub fn into_witness(mut self) -> Raft {
        self.core.is_witness = true;
        self
    }

    /// Processes one input at the time `now_us`, and appends the resulting actions to `outputs`.
    pub fn step(&mut self, now_us: u64, input: Input, outputs: &mut Vec<Output>) {
        let before = Checkpoint::of(self);
        self.core.now_us = self.core.now_us.max(now_us);
        self.check_quorum(outputs);
        match input {
            Input::Tick => self.tick(outputs),
            Input::Receive { from, message } => self.receive(from, message, outputs),
            Input::Sending { from } => self.on_sending(from, outputs),
            Input::Propose { bytes } => self.propose(bytes, outputs),
            Input::ProposeMembership { membership, bytes } => {
                self.propose_membership(membership, bytes, outputs)
            }
            Input::Persisted { write } => self.persisted(write, outputs),
            Input::Read { id } => self.read(id, outputs),
            Input::Inform { peer } => self.inform(peer, outputs),
            Input::PeerUnreachable { peer } => self.peer_unreachable(peer, outputs),
            Input::PeerReachable { peer } => self.peer_reachable(peer, outputs),
            Input::Transfer { target } => self.transfer(target, outputs),
            Input::Compacted { through } => self.compacted(through),
            Input::InstalledSnapshot { position, membership } => {
                self.installed(position, membership, outputs)
            }
            Input::Abstain { abstain } => self.abstain(abstain, outputs),
            Input::Impaired { holes: corrupt_entries } => self.impaired(corrupt_entries, outputs),
            Input::Reconfigure { settings } => self.reconfigure(settings),
        }
        self.core.save_hard_state(outputs);
        self.report_change(outputs);
        before.verify(self);
        #[cfg(any(test, debug_assertions))]
        self.check_invariants();
    }

    /// Panics, naming it, when a numbered invariant does not hold. Debug builds do so after every step.
    pub fn check_invariants(&self) {
        crate::invariants::check(self);
    }

    /// When `Tick` is due, on the driver's clock, in microseconds; `u64::MAX` when nothing is waited for.
    pub fn next_deadline_us(&self) -> u64 {
        match &self.state {
            State::Leader(leader) => leader.deadline_us(),
            _ if !self.core.may_stand() => u64::MAX,
            State::Follower(follower) if self.core.is_witness && !self.core.blocks_election => {
                follower.deadline_us(&self.core) + WITNESS_TIMEOUTS * self.core.settings.election_timeout_us
            }
            State::Follower(follower) => follower.deadline_us(&self.core),
            State::PreCandidate(candidate) => candidate.deadline_us,
            State::Candidate(candidate) => candidate.deadline_us,
        }
    }

    fn tick(&mut self, outputs: &mut Vec<Output>) {
        if self.core.now_us < self.next_deadline_us() {
            return;
        }
        match self.state {
            State::Leader(_) => self.leader_tick(outputs),
            State::Follower(Follower { told_to_stand: true, .. }) => self.campaign(true, outputs),
            State::Follower(_) | State::PreCandidate(_) | State::Candidate(_) => self.stand(outputs),
        }
    }

    fn receive(&mut self, from: NodeId, message: Message, outputs: &mut Vec<Output>) {
        if from == self.core.id() || from == 0 || !is_well_formed(&message) {
            return;
        }
        self.core.unreachable.remove(&from);
        let Message { term, body } = message;
        // Elections decide for themselves whether the sender's term counts.
        match body {
            Body::PreVote { last } => return self.on_pre_vote(from, term, last, outputs),
            Body::PreVoteReply { granted: true } => return self.on_pre_vote_granted(from, term, outputs),
            Body::Vote { last, transfer } => return self.on_vote(from, term, last, transfer, outputs),
            _ => {}
        }
        if term > self.core.term {
            self.become_follower(term, None, outputs);
        }
        let current = term == self.core.term;
        match body {
            Body::Append { prev, .. } if !current => self.refuse_stale(from, prev, outputs),
            Body::Append { prev, entries, commit, round, lease_us } => {
                self.core.promise(from, lease_us);
                self.on_append(from, prev, entries, commit, round, outputs)
            }
            _ if !current => {}
            Body::Appended { matched, round } => self.on_appended(from, matched, round, outputs),
            Body::Refused { prev, conflict, round, .. } => {
                self.on_refused(from, prev, conflict, round, outputs)
            }
            Body::VoteReply { granted: true } => self.on_vote_granted(from, outputs),
            Body::TimeoutNow => self.on_timeout_now(from, outputs),
            Body::Forgot { nonce } => self.on_forgot(from, nonce, outputs),
            Body::Remember { nonce, through } => self.on_remember(from, nonce, through),
            Body::Missing { entry } => self.on_missing(from, entry, outputs),
            // To a leader it comes from the target of a transfer, which declines. (A late refusal of its own election only
            // costs another try.)
            Body::VoteReply { granted: false } => {
                self.on_vote_refused();
                self.abandon_transfer(from, outputs)
            }
            Body::PreVote { .. } | Body::PreVoteReply { .. } | Body::Vote { .. } => {}
        }
    }

    /// A sender that lags behind learns our term from the refusal, and steps down.
    fn refuse_stale(&self, to: NodeId, prev: Position, outputs: &mut Vec<Output>) {
        let (conflict, last) = (Position::default(), self.core.log.last_index());
        self.core.send(to, Body::Refused { prev: prev.index, conflict, last, round: 0 }, outputs);
    }

    fn persisted(&mut self, write: WriteId, outputs: &mut Vec<Output>) {
        self.core.disk.persisted(write);
        self.core.disk.release(self.core.term, outputs);
        self.trust_written();
        match self.state {
            State::Follower(_) => self.acknowledge(outputs),
            State::PreCandidate(_) => {}
            State::Candidate(_) => self.on_own_vote_durable(outputs),
            State::Leader(_) => self.leader_progressed(outputs),
        }
    }

    /// Follows `leader`, or waits for one, in `term`. The pending work of the former role is abandoned.
    pub(super) fn become_follower(&mut self, term: Term, leader: Option<NodeId>, outputs: &mut Vec<Output>) {
        if let State::Leader(former) = &mut self.state
            && let Some(id) = former.reads.take_all()
        {
            outputs.push(Output::ReadFailed { id });
        }
        if term > self.core.term {
            self.core.adopt_term(term);
        }
        let deadline_us = self.core.draw_election_deadline_us();
        self.state = State::Follower(Follower::new(leader, self.core.now_us, deadline_us));
    }

    /// Abstaining ends a running candidacy. A node that stops abstaining waits as it does after a start.
    fn abstain(&mut self, abstain: bool, outputs: &mut Vec<Output>) {
        if abstain == self.core.abstains {
            return;
        }
        self.core.abstains = abstain;
        let deadline_us = self.core.draw_election_deadline_us();
        match &mut self.state {
            State::Follower(follower) => follower.wait_until(deadline_us),
            State::PreCandidate(_) | State::Candidate(_) => {
                self.become_follower(self.core.term, None, outputs)
            }
            State::Leader(_) => {}
        }
    }

    fn peer_unreachable(&mut self, peer: NodeId, outputs: &mut Vec<Output>) {
        if peer == self.core.id() {
            return;
        }
        self.core.unreachable.insert(peer);
        // A leader keeps a follower's announced pause, because a follower's link breaks if it reads nothing for long.
        if self.leader() == Some(peer) {
            self.core.announced_pauses.forget(peer);
        }
        match &mut self.state {
            State::Follower(follower) if follower.leader == Some(peer) && self.core.may_stand() => {
                self.core.hurry = Some(0);
                follower.election_deadline_us = self.core.draw_election_deadline_us();
            }
            State::Leader(_) => {
                self.pause_peer(peer);
                self.abandon_transfer(peer, outputs);
            }
            State::Follower(_) | State::PreCandidate(_) | State::Candidate(_) => {}
        }
    }

    fn peer_reachable(&mut self, peer: NodeId, outputs: &mut Vec<Output>) {
        let was_unreachable = self.core.unreachable.remove(&peer);
        match &mut self.state {
            State::Follower(follower) if was_unreachable && follower.leader == Some(peer) => {
                self.core.hurry = None;
                follower.election_deadline_us = self.core.draw_election_deadline_us();
            }
            State::Leader(_) => self.resume_peer(peer, outputs),
            State::Follower(_) | State::PreCandidate(_) | State::Candidate(_) => {}
        }
    }

    fn reconfigure(&mut self, settings: Settings) {
        let (id, seed) = (self.core.settings.id, self.core.settings.seed);
        self.core.settings = Settings { id, seed, ..settings };
        let deadline_us = self.core.draw_election_deadline_us();
        match &mut self.state {
            // A sole voter has no leader to wait for, so new settings do not delay its election.
            State::Follower(follower) if self.core.is_sole_voter() => {
                follower.wait_until(deadline_us.min(follower.election_deadline_us))
            }
            State::Follower(follower) => follower.wait_until(deadline_us),
            State::PreCandidate(candidate) => candidate.deadline_us = deadline_us,
            State::Candidate(candidate) => candidate.deadline_us = deadline_us,
            State::Leader(leader) => leader.reset_timers(&self.core),
        }
    }

    fn report_change(&mut self, outputs: &mut Vec<Output>) {
        let now = (self.role(), self.term(), self.leader());
        if now != self.reported {
            self.reported = now;
            outputs.push(Output::Changed { role: now.0, term: now.1, leader: now.2 });
        }
    }
}

/// Accessors for the driver and INFO.
impl Raft {
    pub fn role(&self) -> Role {
        match self.state {
            State::Follower(_) => Role::Follower,
            State::PreCandidate(_) => Role::PreCandidate,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }

    pub fn term(&self) -> Term {
        self.core.term
    }

    pub fn vote(&self) -> Option<NodeId> {
        self.core.vote
    }

    /// The leader as far as this node knows, which may be the node itself.
    pub fn leader(&self) -> Option<NodeId> {
        match &self.state {
            State::Follower(follower) => follower.leader,
            State::PreCandidate(_) | State::Candidate(_) => None,
            State::Leader(_) => Some(self.core.id()),
        }
    }

    /// The time since the leader was last heard or its announced pause ended, in microseconds. `None` if no leader is
    /// known or this node leads.
    pub fn leader_silence_us(&self, now_us: u64) -> Option<u64> {
        match &self.state {
            State::Follower(follower) => {
                follower.leader.map(|_| now_us.saturating_sub(follower.silent_since_us(&self.core)))
            }
            State::Leader(_) | State::PreCandidate(_) | State::Candidate(_) => None,
        }
    }

    pub fn commit(&self) -> Index {
        self.core.commit
    }

    /// The end of the log, durable or not.
    pub fn last(&self) -> Position {
        self.core.log.last()
    }

    /// The last entry of this node's own log that is durable, with all before it.
    pub fn durable(&self) -> Index {
        self.core.disk.durable()
    }

    /// The entry before the first one that the log holds; (0, 0) while it holds all.
    pub fn base(&self) -> Position {
        self.core.log.base()
    }

    /// Whether the log holds this entry, or held it before it was compacted.
    pub fn holds(&self, position: Position) -> bool {
        self.core.log.holds(position)
    }

    /// The latest index at or before `through` that leaves `bytes` of payload between it and `through`.
    pub fn leaving(&self, through: Index, bytes: u64) -> Index {
        self.core.log.leaving(through, bytes)
    }

    /// Payload bytes of the entries after `index`.
    pub fn bytes_after(&self, index: Index) -> u64 {
        self.core.log.bytes_after(index)
    }

    /// Payload bytes of entry `index`, which must be in the log.
    pub fn bytes_at(&self, index: Index) -> u64 {
        self.core.log.bytes_at(index)
    }

    /// The term of the entry at `index`; None outside of the log.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.core.log.term_at(index)
    }

    /// The membership in force: the newest in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.core.membership()
    }

    /// The index of the membership in force.
    pub fn membership_index(&self) -> Index {
        self.core.log.membership_index()
    }

    pub fn is_voter(&self) -> bool {
        self.core.is_voter()
    }

    /// Returns `false` on a node that may have lost acknowledged entries. Such a node takes no part in elections.
    pub fn is_trusted(&self) -> bool {
        self.core.trust == Trust::Full
    }

    /// Whether this node leads and has committed an entry of its own term. It may then serve reads and change the
    /// membership.
    pub fn own_term_committed(&self) -> bool {
        match &self.state {
            State::Leader(leader) => leader.own_term_committed(&self.core),
            _ => false,
        }
    }

    /// The end of the lease on the driver's clock, or 0 without a lease. No other node can lead before then. A read
    /// that was executed before this call needs no round if the clock has not reached that time.
    pub fn lease_until_us(&self) -> u64 {
        match &self.state {
            State::Leader(leader) => leader.lease_until_us(&self.core),
            _ => 0,
        }
    }

    /// Whether this node leads, and a peer must answer before another read round can begin.
    pub fn read_rounds_are_full(&self) -> bool {
        matches!(&self.state, State::Leader(leader) if leader.reads.is_full())
    }

    /// The progress of each peer on a leader. Empty on other nodes.
    pub fn progress(&self) -> impl Iterator<Item = (NodeId, PeerProgress)> + '_ {
        let leader = match &self.state {
            State::Leader(leader) => Some(leader),
            _ => None,
        };
        leader.into_iter().flat_map(|leader| leader.progress(&self.core))
    }
}
