//! Elections: pre-vote, vote, and when they are refused (paper 5.2, dissertation 9.6 and 4.2.3).
//!
//! A node stands for election in two steps. It first asks for pre-votes, which change no state. Only with a majority of
//! them does it enter a new term and ask for votes. So a node that was cut off, or is behind, does not push the others
//! into new terms.
//!
//! A node whose log lacks entries that it acknowledged (`trust.rs`) takes no part in elections.
//!
//! A crashed leader is replaced in milliseconds. Its sockets break, each peer dials again at once, and a refused
//! connection starts a pre-vote within 10 ms. Only voters that have also lost their link grant it (leader stickiness).
//!
//! The election timeout covers a host that falls silent. All followers hear a heartbeat at the same time, so each adds
//! a random part of up to a tenth. The first one stands, and a node that grants its pre-vote lets it go first. A
//! refused vote means that two nodes stand, so the candidate tries again within tens of milliseconds. An outstanding
//! vote is awaited for an election timeout, because the voter must first write it to its disk.

use crate::follower::Follower;
use crate::io::Output;
use crate::message::{Body, Message, NodeId, Position, Term};
use crate::poll::Poll;
use crate::raft::{Core, Raft, State};
use alloc::vec::Vec;

/// A node that asks whether it would be elected in the next term.
#[derive(Debug)]
pub(super) struct PreCandidate {
    poll: Poll,
    pub deadline_us: u64,
}

/// A node that asks for votes. It counts its own vote, and asks the others, once that vote is durable.
#[derive(Debug)]
pub(super) struct Candidate {
    poll: Poll,
    pub deadline_us: u64,
}

impl Raft {
    /// Starts or restarts an election with a pre-vote.
    pub(super) fn stand(&mut self, outputs: &mut Vec<Output>) {
        let core = &mut self.core;
        if matches!(self.state, State::Follower(Follower { leader: Some(_), .. })) {
            core.hurry_after_silence();
        }
        let mut poll = Poll::default();
        poll.grant(core.id());
        let won = poll.is_won(core.membership());
        let deadline_us = core.draw_election_deadline_us();
        let message = Message { term: core.term + 1, body: Body::PreVote { last: core.log.last() } };
        for to in other_voters(core) {
            outputs.push(Output::Send { to, message: message.clone() });
        }
        self.state = State::PreCandidate(PreCandidate { poll, deadline_us });
        if won {
            self.campaign(false, outputs);
        }
    }

    /// Enters a new term, votes for itself, and asks the others as soon as that is durable.
    pub(super) fn campaign(&mut self, transfer: bool, outputs: &mut Vec<Output>) {
        let core = &mut self.core;
        assert!(transfer || core.now_us >= core.promise.until_us, "I15: stands against its own promise");
        let next = core.term + 1;
        core.adopt_term(next);
        core.set_vote(core.id());
        core.save_hard_state(outputs);
        let message = Message { term: core.term, body: Body::Vote { last: core.log.last(), transfer } };
        for to in other_voters(core) {
            core.disk.hold(to, message.clone());
        }
        let deadline_us = core.draw_outcome_deadline_us();
        self.state = State::Candidate(Candidate { poll: Poll::default(), deadline_us });
    }

    /// A refusal may mean a split vote, so the candidate tries again soon.
    pub(super) fn on_vote_refused(&mut self) {
        let State::Candidate(candidate) = &mut self.state else { return };
        self.core.hurry_after_silence();
        candidate.deadline_us = candidate.deadline_us.min(self.core.draw_election_deadline_us());
    }

    /// Called after each durable write. Counts the candidate's own vote once that is durable.
    pub(super) fn on_own_vote_durable(&mut self, outputs: &mut Vec<Output>) {
        if self.core.disk.hard_state_durable() {
            self.count_vote(self.core.id(), outputs);
        }
    }

    pub(super) fn on_vote_granted(&mut self, from: NodeId, outputs: &mut Vec<Output>) {
        self.count_vote(from, outputs);
    }

    fn count_vote(&mut self, from: NodeId, outputs: &mut Vec<Output>) {
        let State::Candidate(candidate) = &mut self.state else { return };
        candidate.poll.grant(from);
        if candidate.poll.is_won(self.core.membership()) {
            self.become_leader(outputs);
        }
    }

    /// Counts a pre-vote for the term `asked`. One for any term but the next is stale.
    pub(super) fn on_pre_vote_granted(&mut self, from: NodeId, asked: Term, outputs: &mut Vec<Output>) {
        let State::PreCandidate(candidate) = &mut self.state else { return };
        if asked != self.core.term + 1 {
            return;
        }
        candidate.poll.grant(from);
        if candidate.poll.is_won(self.core.membership()) {
            self.campaign(false, outputs);
        }
    }

    /// Whether a leader other than `asker` is known to be alive. Either this node leads (without a quorum it would have
    /// stepped down), or the leader was heard within the election timeout and is not known to be gone.
    fn has_live_leader(&self, asker: NodeId) -> bool {
        match &self.state {
            State::Leader(_) => true,
            State::Follower(follower) => follower.leader.is_some_and(|leader| {
                let silent_us = self.core.now_us.saturating_sub(follower.silent_since_us(&self.core));
                leader != asker
                    && silent_us < self.core.settings.election_timeout_us
                    && !self.core.unreachable.contains(&leader)
            }),
            State::PreCandidate(_) | State::Candidate(_) => false,
        }
    }

    /// Would we vote for `from` in the term `asked`? Nothing changes here, whatever the answer. Members and others
    /// answer alike: a voter may not yet know that it has become one, and the asker counts only voters.
    pub(super) fn on_pre_vote(
        &mut self,
        from: NodeId,
        asked: Term,
        last: Position,
        outputs: &mut Vec<Output>,
    ) {
        let live_leader = self.has_live_leader(from);
        let core = &mut self.core;
        let free = asked > core.term || (asked == core.term && core.vote.is_none_or(|given| given == from));
        let is_willing = free && !live_leader && !core.promise.binds(from, core.now_us) && core.may_vote();
        let granted = is_willing && core.is_up_to_date(last);
        let blocks = is_willing && !granted && (core.is_witness || core.membership().is_learner(core.id()));
        let begins_to_block = blocks && !core.blocks_election;
        core.blocks_election |= blocks;
        let term = if granted { asked } else { core.term };
        outputs
            .push(Output::Send { to: from, message: Message { term, body: Body::PreVoteReply { granted } } });
        // Two hurried candidates would split the vote, so a node that grants a pre-vote lets the asker go first.
        let State::Follower(follower) = &mut self.state else { return };
        if granted && follower.leader.is_some_and(|leader| leader != from) {
            core.hurry_after_silence();
        }
        if granted && core.hurry.is_some() {
            follower.election_deadline_us = core.draw_election_deadline_us();
        }
        // The asker cannot win with this witness's vote, so clients may be waiting for the witness to pass its log on.
        if begins_to_block && core.is_witness {
            core.hurry = Some(0);
            follower.election_deadline_us = core.draw_election_deadline_us();
        }
    }

    /// Handles RequestVote. While a leader is alive or may hold a lease, the request is ignored and the term stays
    /// (dissertation 4.2.3), unless that leader is transferring leadership to the candidate.
    pub(super) fn on_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last: Position,
        transfer: bool,
        outputs: &mut Vec<Output>,
    ) {
        let bound = self.core.promise.binds(from, self.core.now_us) || self.has_live_leader(from);
        if term >= self.core.term && !transfer && bound {
            return;
        }
        if term > self.core.term {
            self.become_follower(term, None, outputs);
        }
        let core = &mut self.core;
        let free = term == core.term && core.vote.is_none_or(|given| given == from);
        if !free || !core.may_vote() || !core.is_up_to_date(last) {
            core.send(from, Body::VoteReply { granted: false }, outputs);
            return;
        }
        core.set_vote(from);
        core.save_hard_state(outputs);
        core.disk.hold(from, Message { term, body: Body::VoteReply { granted: true } });
        core.disk.release(term, outputs);
        // A node that gave its vote waits for the outcome before it asks for votes itself.
        if !matches!(self.state, State::Follower(_)) {
            self.become_follower(term, None, outputs);
        }
        if let State::Follower(follower) = &mut self.state {
            follower.wait_until(self.core.draw_outcome_deadline_us());
        }
    }

    /// Handles `TimeoutNow` (dissertation 3.10): this node declines, or stands without a pre-vote at the next tick,
    /// which is due at once.
    ///
    /// Any later message of the leader cancels that, and the leader repeats `TimeoutNow` after each heartbeat while the
    /// transfer lasts. So a node that was paused, and reads it after the transfer was abandoned, deposes no leader.
    pub(super) fn on_timeout_now(&mut self, from: NodeId, outputs: &mut Vec<Output>) {
        let may_stand = self.core.may_stand() && !self.core.is_witness;
        let State::Follower(follower) = &mut self.state else { return };
        if follower.leader != Some(from) {
            return;
        }
        if may_stand {
            follower.told_to_stand = true;
            follower.election_deadline_us = self.core.now_us;
        } else {
            self.core.send(from, Body::VoteReply { granted: false }, outputs);
        }
    }
}

fn other_voters(core: &Core) -> impl Iterator<Item = NodeId> + use<> {
    let id = core.id();
    let voters: Vec<NodeId> = core.membership().voters.iter().copied().filter(|voter| *voter != id).collect();
    voters.into_iter()
}
