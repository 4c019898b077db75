//! Replication from a leader to one peer: sending entries and handling answers (paper 5.3, dissertation 10.2.1).

use crate::io::Output;
use crate::leader::Leader;
use crate::lease::Stamp;
use crate::limits::MAX_ENTRIES_PER_MESSAGE;
use crate::message::{Body, EntryMeta, Index, NodeId, Position};
use crate::progress::{CAUGHT_UP_BYTES, Mode, Progress};
use crate::quorum::majority;
use crate::raft::{Core, Raft, State};
use alloc::vec::Vec;

/// How long a read round waits for the nearest majority before it asks all voters.
const HEDGE_US: u64 = 2_000;
/// The payload in flight to one peer, unless two messages are longer. It fills a link of 800 MB/s across 20 ms, and is
/// all that a slow or silent peer keeps in the leader's queue, or before its own disk.
const WINDOW_BYTES: u64 = 16 << 20;

impl Leader {
    /// Sends every peer what its window allows.
    pub fn replicate_all(&mut self, core: &Core, outputs: &mut Vec<Output>) {
        let stamp = self.stamp(core);
        for (id, peer) in &mut self.peers {
            replicate(core, *id, peer, stamp, outputs);
        }
    }

    /// Asks voters to answer the read round. If the nearest ones make a majority, the others are asked only after
    /// [`HEDGE_US`], which spares half of the messages.
    pub fn heartbeat_voters(&mut self, core: &Core, outputs: &mut Vec<Output>) {
        let (stamp, membership) = (self.stamp(core), core.membership());
        let mut voters: Vec<_> = self.peers.iter_mut().filter(|(id, _)| membership.is_voter(**id)).collect();
        let needed = majority(membership.voters.len()) - usize::from(core.is_voter());
        let near = voters.iter().filter(|(_, peer)| peer.expected_rtt_us() <= HEDGE_US / 2).count();
        self.reads.unasked.clear();
        if near >= needed {
            voters.sort_by_key(|(_, peer)| peer.expected_rtt_us());
            self.reads.unasked.extend(voters.drain(needed..).map(|(id, _)| *id));
            self.reads.hedge_at_us = core.now_us + HEDGE_US;
        }
        for (id, peer) in voters {
            heartbeat(core, *id, peer, stamp, outputs);
        }
    }

    /// Asks the remaining voters, because the nearest ones have not answered the read round in time.
    pub fn hedge_read(&mut self, core: &Core, outputs: &mut Vec<Output>) {
        let stamp = self.stamp(core);
        for id in self.reads.unasked.drain(..) {
            if let Some(peer) = self.peers.get_mut(&id) {
                heartbeat(core, id, peer, stamp, outputs);
            }
        }
    }

    /// One message without entries to each peer.
    pub fn heartbeat_all(&mut self, core: &Core, outputs: &mut Vec<Output>) {
        let stamp = self.stamp(core);
        for (id, peer) in &mut self.peers {
            heartbeat(core, *id, peer, stamp, outputs);
        }
    }

    /// Tells each peer that has the no-op of its commit, which makes the log of earlier terms final. A follower's
    /// clients may wait for that, and so send nothing that would bring the commit index before the next heartbeat.
    pub fn tell_first_commit(&mut self, core: &Core, outputs: &mut Vec<Output>) {
        if self.untold.is_empty() || !self.own_term_committed(core) {
            return;
        }
        let (stamp, no_op) = (self.stamp(core), self.no_op);
        self.untold.retain(|id| {
            let Some(peer) = self.peers.get(id) else { return false };
            if peer.matched >= no_op {
                append(core, *id, peer.matched.max(core.log.base().index), Vec::new(), stamp, outputs);
            }
            peer.matched < no_op
        });
    }

    /// Once the membership is committed, sends the removed peers a last heartbeat and forgets them.
    pub fn say_goodbye(&mut self, core: &Core, outputs: &mut Vec<Output>) {
        let stamp = self.stamp(core);
        self.peers.retain(|id, peer| {
            if peer.leaving {
                append(core, *id, (peer.next - 1).max(core.log.base().index), Vec::new(), stamp, outputs);
            }
            !peer.leaving
        });
    }

    /// The voter with the longest acknowledged log, the one heard last among equals.
    pub fn best_successor(&self, core: &Core) -> Option<NodeId> {
        let voters = self.peers.iter().filter(|(id, peer)| core.membership().is_voter(**id) && !peer.paused);
        voters.max_by_key(|(_, peer)| (peer.matched, peer.heard_us)).map(|(id, _)| *id)
    }

    /// Tells the target of a transfer to stand, once it holds everything.
    pub fn advance_transfer(&mut self, core: &Core, outputs: &mut Vec<Output>) {
        let Some(transfer) = &mut self.transfer else { return };
        let up_to_date = self.peers.get(&transfer.target).is_some_and(|p| p.matched == core.log.last_index());
        if up_to_date && !transfer.told {
            transfer.told = true;
            self.lease.give_up();
            core.send(transfer.target, Body::TimeoutNow, outputs);
        }
    }
}

/// Probes a peer that needs entries before our log at the log's start, so that its refusal there counts as an answer.
fn begin_within_log(core: &Core, peer: &mut Progress) {
    peer.next = peer.next.max(core.log.base().index + 1);
}

/// Sends entries as long as the window is open.
fn replicate(core: &Core, id: NodeId, peer: &mut Progress, stamp: Stamp, outputs: &mut Vec<Output>) {
    let last = core.log.last_index();
    begin_within_log(core, peer);
    let window = WINDOW_BYTES.max(core.settings.max_message_bytes.saturating_mul(2));
    let mut first = peer.next;
    while first <= last && peer.may_send(core.settings.max_inflight_messages) {
        let room = window.saturating_sub(peer.inflight_bytes());
        if core.log.bytes_at(first) > room && peer.inflight_messages() > 0 {
            return;
        }
        let entries =
            core.log.entries(first, MAX_ENTRIES_PER_MESSAGE, core.settings.max_message_bytes.min(room));
        let bytes = entries.iter().map(|entry| u64::from(entry.bytes)).sum();
        let end = first + entries.len() as Index - 1;
        append(core, id, first - 1, entries, stamp, outputs);
        peer.sent(end, bytes, core.now_us);
        assert!(peer.inflight_bytes() <= window || peer.inflight_messages() == 1, "I17: {id}: {peer:?}");
        first = end + 1;
    }
}

/// Sends a message without entries. It can be refused only while probing, or when it checks on an overdue message. It
/// follows that message on the same link, so a refusal proves the loss. A slow link or disk thus never causes entries
/// to be sent twice.
fn heartbeat(core: &Core, id: NodeId, peer: &mut Progress, stamp: Stamp, outputs: &mut Vec<Output>) {
    begin_within_log(core, peer);
    let prev = match peer.mode {
        Mode::Probe { .. } | Mode::Snapshot => peer.next - 1,
        Mode::Replicate => peer.overdue(core.now_us, core.settings.heartbeat_us).unwrap_or(peer.matched),
    };
    peer.time(stamp.round, core.now_us);
    append(core, id, prev.max(core.log.base().index), Vec::new(), stamp, outputs);
}

fn append(
    core: &Core,
    to: NodeId,
    prev: Index,
    entries: Vec<EntryMeta>,
    stamp: Stamp,
    outputs: &mut Vec<Output>,
) {
    let prev = core.log.position_at(prev).expect("I10: what is sent to a peer is in the log");
    let Stamp { round, lease_us, commit } = stamp;
    core.send(to, Body::Append { prev, entries, commit, round, lease_us }, outputs);
}

impl Raft {
    /// A peer holds everything up to `matched`, durably.
    pub(super) fn on_appended(
        &mut self,
        from: NodeId,
        matched: Index,
        round: u64,
        outputs: &mut Vec<Output>,
    ) {
        let Raft { core, state: State::Leader(leader), .. } = self else { return };
        let stamp = leader.stamp(core);
        let Some(peer) = leader.peers.get_mut(&from) else { return };
        if matched > core.log.last_index() || round > stamp.round {
            return;
        }
        peer.heard(core.now_us, round);
        if peer.counts(round) {
            peer.acknowledge(matched);
            peer.look_how_current(core.log.last_index(), core.now_us);
        }
        replicate(core, from, peer, stamp, outputs);
        self.leader_progressed(outputs);
        self.report_learner(from, outputs);
    }

    /// A peer does not hold `prev`: look for the last entry that both logs hold, whole terms at a time.
    pub(super) fn on_refused(
        &mut self,
        from: NodeId,
        prev: Index,
        conflict: Position,
        round: u64,
        outputs: &mut Vec<Output>,
    ) {
        let Raft { core, state: State::Leader(leader), .. } = self else { return };
        let stamp = leader.stamp(core);
        let Some(peer) = leader.peers.get_mut(&from) else { return };
        if round > stamp.round {
            return;
        }
        peer.heard(core.now_us, round);
        if prev <= peer.matched && peer.on_late_refusal(round, || leader.reads.advance()) {
            let term = core.log.term_at(prev);
            term.into_iter().for_each(|term| {
                core.send(from, Body::Missing { entry: Position { index: prev, term } }, outputs);
            });
        }
        let base = core.log.base().index;
        let fresh = peer.take_refusal(prev, core.now_us, core.settings.heartbeat_us);
        if fresh && prev <= base && base > 0 {
            peer.await_snapshot(base + 1);
            outputs.push(Output::SnapshotNeeded { to: from });
        } else if fresh {
            let candidate = core.log.at_or_before(conflict.index.min(prev - 1), conflict.term).index;
            let lowest = peer.matched.max(base);
            let next = candidate.max(lowest) + 1;
            // The start of our log was refused: nothing left to try until the peer has changed.
            let exhausted = next > prev;
            peer.probe_from(next);
            if !exhausted {
                replicate(core, from, peer, stamp, outputs);
            }
        }
        self.leader_progressed(outputs);
    }

    /// Reports a learner that has caught up, when a change of the membership would be taken now.
    fn report_learner(&mut self, id: NodeId, outputs: &mut Vec<Output>) {
        let Raft { core, state: State::Leader(leader), .. } = self else { return };
        let may_change = leader.own_term_committed(core)
            && core.log.membership_index() <= core.commit
            && leader.transfer.is_none();
        if !may_change || !core.membership().is_learner(id) {
            return;
        }
        let Some(peer) = leader.peers.get_mut(&id) else { return };
        let due = peer.take_ready(core.log.last_index(), core.now_us, core.settings.heartbeat_us);
        if due && core.log.bytes_after(peer.matched) <= CAUGHT_UP_BYTES {
            outputs.push(Output::LearnerReady { id });
        }
    }

    /// A message without entries to one peer.
    pub(super) fn inform(&mut self, id: NodeId, outputs: &mut Vec<Output>) {
        let Raft { core, state: State::Leader(leader), .. } = self else { return };
        let stamp = leader.stamp(core);
        if let Some(peer) = leader.peers.get_mut(&id) {
            heartbeat(core, id, peer, stamp, outputs);
        }
    }

    /// Pauses a peer whose link is gone, together with the messages in flight.
    pub(super) fn pause_peer(&mut self, id: NodeId) {
        let State::Leader(leader) = &mut self.state else { return };
        if let Some(peer) = leader.peers.get_mut(&id) {
            peer.probe_from(peer.matched + 1);
            peer.paused = true;
        }
    }

    /// Resumes a peer whose link is back. The messages in flight on the old link are lost.
    pub(super) fn resume_peer(&mut self, id: NodeId, outputs: &mut Vec<Output>) {
        let Raft { core, state: State::Leader(leader), .. } = self else { return };
        let stamp = leader.stamp(core);
        let Some(peer) = leader.peers.get_mut(&id) else { return };
        peer.paused = false;
        peer.time_anew();
        peer.probe_from(peer.matched + 1);
        heartbeat(core, id, peer, stamp, outputs);
        replicate(core, id, peer, stamp, outputs);
    }
}
