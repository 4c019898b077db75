//! When and how a leader hands over to another node.
//!
//! `handover.rs` has the stages. `target.rs`, `not_ready.rs`, `mixed_versions.rs` and `placement.rs` choose a successor
//! from a view (`view.rs`). This file builds the views, and carries out the decisions.
//!
//! To *seal* is to stop executing commands, so that the replication stream ends. The *target* is the successor. The
//! threads and the target take these steps:
//!
//! ```text
//!   raft thread                                        main thread                        target
//!    Transfer: is the target near the end of the log?
//!    Seal --------------------------------------------> executed batch of this turn is closed
//!                                                       CLIENT PAUSE ALL, gate sealed
//!    <------------------------------- Sealed { offset } stream ends at this byte
//!    read the stream to offset, propose, commit,
//!    release every batch ------------------------------> held clients are answered
//!    target holds all of it: core, Transfer -------------------------------------------> TimeoutNow
//!    <---------------------------------------------------------------------------------- Vote, AppendEntries
//!    requester: +OK;  Demote, Follow ------------------> REPLICAOF feed, from offset + 1;
//!                                                       CLIENT UNPAUSE: -MOVED to the target
//! ```
//!
//! * Before the seal, the workers of queues get a moment to finish with their jobs: see `frontend/clients/workers.rs`.
//! * The seal uses the server's own pause. That holds back all commands, including those of an open transaction. It
//!   also stops expiry and eviction, whose effects would otherwise follow the last byte. Nothing may be replicated
//!   during a pause, so the sealed stream ends at an offset instead of a mark.
//! * The seal waits until the capture link has requested the stream. Before that the link is an ordinary client, which
//!   the pause would block.
//! * The main thread stays sealed until the successor is known, for at most half a second, so that it can redirect its
//!   clients.
//! * Until the core starts the transfer, `Unseal` can undo every step at the cost of a short pause. During the transfer
//!   the stream is not read. Effects that still arrive are proposed if the transfer fails, and rolled back if it
//!   succeeds.
//! * A target obeys `TimeoutNow` at its next tick. Any later message from the leader cancels that order, and the leader
//!   repeats the order after each heartbeat. So a paused target that reads the order after the transfer was abandoned
//!   does not depose the leader.
//! * The server has no event for the start of a shutdown. So while this node leads, the filter wraps `SHUTDOWN`, and a
//!   handler delays SIGTERM.
//! * A stalled node votes but does not campaign, even after `TimeoutNow`.

mod backoff;
mod fitness;
mod handover;
mod mixed_versions;
mod not_ready;
mod placement;
mod progress;
mod target;
mod view;
mod watchdog;

use crate::frames::{ClockFrame, Frame};
use crate::{Fatal, Node, World};
use handover::{Cause, Effect, Handover, Step};
use mixed_versions::MixedVersions;
use not_ready::NotReady;
use placement::Placement;
use progress::Progress;
use redisraft_consensus::{Index, Input, NodeId, PeerProgress, Role};
use redisraft_gateway::probe;
use redisraft_model::bridge::{Answer, RequestId, ToMain};
use redisraft_model::server::version::Server;
use redisraft_model::status::preflight::Ineligibility;
use redisraft_model::status::unanswered::Unanswered;
use view::{Member, Peer, View};
use watchdog::{Stalls, Watchdog};

/// The hand-over in progress, and the five observers that can start one.
#[derive(Default)]
pub(super) struct Leadership {
    pub handover: Handover,
    pub watchdog: Watchdog,
    is_unfit: bool,
    progress: Progress,
    not_ready: NotReady,
    mixed_versions: MixedVersions,
    placement: Placement,
}

impl Leadership {
    pub fn deadline_us(&self) -> u64 {
        self.handover.deadline_us().min(self.watchdog.deadline_us())
    }

    /// Whether the self-test of the gate has failed.
    pub fn is_unfit(&self) -> bool {
        self.is_unfit
    }

    /// Why this leader's clients get no answers, or `None` if they get answers.
    pub fn unanswered(&self) -> Option<&Unanswered> {
        self.progress.unanswered()
    }

    pub fn is_handing_over(&self) -> bool {
        self.handover.target().is_some()
    }

    /// Records the loss of leadership. Returns `true` after a complete hand-over, in which case the main thread stays
    /// sealed until the successor is known.
    pub fn handed_over<W: World>(&mut self, world: &W, sealed: bool) -> bool {
        let now_us = world.now_us();
        let Some((target, cause)) = self.handover.on_leadership_lost(now_us) else { return false };
        if cause == Cause::MainStalled {
            self.watchdog.handed_over(now_us);
        }
        self.progress.handed_over(now_us);
        self.not_ready.relieved(target, now_us);
        sealed
    }
}

/// What this node knows of the members as leaders.
impl Node {
    /// Where clients find the leader (V4).
    pub(super) fn address_of_leader(&self) -> Option<String> {
        let leader = self.raft.leader().filter(|id| !self.node_role_of(*id).is_witness)?;
        Some(self.members().0.get(&leader)?.address.clone())
    }

    pub(super) fn server_of<W: World>(&self, world: &W, id: NodeId) -> Option<Server> {
        match id == self.id {
            true => world.server(),
            false => self.peers.metadata_of(id).and_then(|metadata| metadata.server),
        }
    }

    /// Whether the peer was heard within half an election timeout. The settings ensure that this exceeds the
    /// heartbeat period.
    pub(super) fn is_reachable(&self, peer: &PeerProgress, now_us: u64) -> bool {
        peer.reachable && now_us.saturating_sub(peer.heard_us) <= self.settings.election_timeout_ms * 500
    }

    /// Whether a hand-over can count on peer `id`: it is reachable, or silent only because one of the two forks.
    fn may_answer(&self, id: NodeId, peer: &PeerProgress, now_us: u64) -> bool {
        let heard_us = self.raft.silent_since_us(id, peer.heard_us);
        self.is_reachable(&PeerProgress { heard_us, ..*peer }, now_us)
    }

    /// The voters that could serve in this leader's place, each with the last entry that it holds.
    pub(super) fn fit_successors<W: World>(&self, world: &W, now_us: u64) -> Vec<(NodeId, Index)> {
        let view = self.leadership_view(world, now_us);
        let fit = view.candidates().filter(|peer| peer.can_serve() && !peer.is_troubled);
        fit.map(|peer| (peer.id, peer.progress.matched)).collect()
    }

    /// Whether this node leads, and knows a voter to which it could hand over.
    fn has_candidate<W: World>(&self, world: &W, now_us: u64) -> bool {
        self.raft.role() == Role::Leader && self.leadership_view(world, now_us).candidates().next().is_some()
    }

    fn leadership_view<W: World>(&self, world: &W, now_us: u64) -> View {
        let member = |id, votes| Member {
            votes,
            is_witness: self.node_role_of(id).is_witness,
            server: self.server_of(world, id),
        };
        let peer = |(id, progress)| {
            let metadata = self.peers.metadata_of(id);
            let (fitness, phrase) = fitness::assess(metadata, self.recent_health(id, now_us));
            Peer {
                id,
                progress,
                role: self.node_role_of(id),
                server: self.server_of(world, id),
                is_reachable: self.may_answer(id, &progress, now_us),
                applied: metadata.map(|metadata| metadata.applied),
                is_current: self.is_current(&progress, now_us),
                fitness,
                phrase,
                is_troubled: fitness::is_troubled(metadata),
                differs: self.sharing.differences.is_outvoted(id),
                has_wrong_clock: self.peers.clocks.is_wrong(id),
                has_failed: self.leadership.handover.failed_target() == Some(id),
            }
        };
        View {
            id: self.id,
            now_us,
            last: self.raft.last().index,
            commit: self.raft.commit(),
            role: self.settings.node_role(),
            server: world.server(),
            ineligibilities: self.findings().ineligibilities.iter().copied().collect(),
            has_wrong_clock: self.has_wrong_clock(),
            is_hindered: self.settings.witness
                || self.abstains()
                || self.has_full_disk(world)
                || self.preflight_of(self.id).is_some_and(|preflight| preflight.ineligibility.is_some()),
            members: self.members().0.iter().map(|(id, it)| (*id, member(*id, it.voting))).collect(),
            peers: self.raft.progress().map(peer).collect(),
        }
    }
}

/// The reasons for a hand-over.
impl Node {
    /// `RAFT.TRANSFER_LEADER`, or a shutdown.
    pub fn on_transfer<W: World>(&mut self, world: &mut W, request_id: RequestId, named: Option<NodeId>) {
        if self.raft.role() != Role::Leader {
            let answer = self.not_leader();
            return world.bridge().answer(request_id, answer);
        }
        let begun = self.begin_on_request(world, named);
        if let Err(reason) = begun.and_then(|()| self.leadership.handover.join(request_id, named)) {
            world.bridge().answer(request_id, Answer::Refused(reason));
        }
    }

    /// `RAFT.TRANSFER_LEADER node FORCE`.
    pub fn on_forced_transfer<W: World>(&mut self, world: &mut W, request_id: RequestId, target: NodeId) {
        if self.raft.role() == Role::Leader && !self.leadership.is_handing_over() {
            if target == self.id && self.has_wrong_clock() && !self.settings.witness {
                self.peers.clocks.excuse(self.id, self.raft.term());
                return world.bridge().answer(request_id, Answer::Ok);
            }
            if let Err(reason) = self.begin_handover(world, Some(target)) {
                return world.bridge().answer(request_id, Answer::Refused(reason));
            }
            if self.peers.clocks.is_wrong(target) {
                world.send(target, Frame::Clock(ClockFrame::Excuse { term: self.raft.term() + 1 }));
            }
        }
        self.on_transfer(world, request_id, Some(target));
    }

    /// Starts a hand-over, unless one is in progress.
    fn begin_on_request<W: World>(&mut self, world: &W, named: Option<NodeId>) -> Result<(), String> {
        if !self.leadership.is_handing_over() {
            self.review_preflight(world); // a shutdown is noted just before its request
            let view = self.leadership_view(world, world.now_us());
            self.hand_over_to(target::on_request(&view, named)?, named.is_none(), view.now_us);
        }
        Ok(())
    }

    /// Starts the hand-over of a leader that must go. No other one may be in progress.
    pub(super) fn begin_handover<W: World>(
        &mut self,
        world: &W,
        named: Option<NodeId>,
    ) -> Result<(), String> {
        let view = self.leadership_view(world, world.now_us());
        self.hand_over_to(target::when_forced(&view, named)?, named.is_none(), view.now_us);
        Ok(())
    }

    /// Checks the disk and the main thread, and starts a hand-over if this node should not stay the leader.
    pub(super) fn watch<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let now_us = world.now_us();
        self.review_preflight(world);
        self.watch_for_stalls(world, now_us)?;
        self.watch_progress(world, now_us);
        self.hand_over_if_unable(world, now_us);
        self.hand_over_if_unreached(world, now_us);
        if !self.leadership.is_handing_over() {
            let successor = self.more_compatible_successor(world, now_us);
            if let Some(successor) = successor.or_else(|| self.better_placed_successor(world, now_us)) {
                self.hand_over_to(successor, true, now_us);
            }
        }
        Ok(())
    }

    fn watch_for_stalls<W: World>(&mut self, world: &mut W, now_us: u64) -> Result<(), Fatal> {
        let is_log_displaced = self.is_log_displaced();
        let watchdog = &mut self.leadership.watchdog;
        watchdog.set_log_displaced(is_log_displaced);
        if self.raft.is_pausing(now_us, self.id) {
            watchdog.stood_still(now_us);
        }
        watchdog.disk_progressed(world.disk_progress(), now_us);
        if watchdog.look(now_us, world.bridge().answered(), &self.settings) {
            watchdog.stalls().log();
            self.leadership.handover.end_pause(now_us);
            self.abstain(world)?;
            self.report_now(world);
        }
        let is_unfit = world.bridge().self_test_failure().is_some();
        if std::mem::replace(&mut self.leadership.is_unfit, is_unfit) != is_unfit {
            self.abstain(world)?;
        }
        if let Some(ping) = self.leadership.watchdog.ping(now_us) {
            world.bridge().ping(ping);
        }
        Ok(())
    }

    fn watch_progress<W: World>(&mut self, world: &W, now_us: u64) {
        let is_log_held = self.log_hold.holds(now_us);
        let (bridge, watchdog) = (world.bridge(), &self.leadership.watchdog);
        let view = self.server.captured_offset().map(|captured_offset| progress::View {
            now_us,
            held_since_us: bridge.waiting.since_us(),
            captured_offset,
            is_busy: !watchdog.main_answers(now_us),
            is_paused: bridge.waiting.is_paused(),
            refuses_writes: self.server.outage.refuses_writes(),
            is_exempt: self.raft.commit() < self.raft.last().index
                || bridge.is_behind()
                || !self.server.serves()
                || self.leadership.is_handing_over()
                || is_log_held
                || self.raft.membership().voters.iter().any(|id| self.raft.is_pausing(now_us, *id)),
            is_unreached: self.is_unreached(now_us),
            worked_us: bridge.meters.turn.total_us(),
            probe_us: probe::TIMEOUTS * self.settings.connection_timeout_ms * 1000,
            limit_us: self.settings.server_timeout_us(),
        });
        if self.leadership.progress.look(view) {
            self.leadership.handover.end_pause(now_us);
            self.reports.hurry();
        }
    }

    /// Whether most other voters with a dataset cannot forward commands to this leader. Returns `false` if this leader
    /// is ineligible for a reason that explains the failures, such as `maxclients`, which the next leader would share.
    fn is_unreached(&self, now_us: u64) -> bool {
        let voters = self.raft.membership().voters.iter().filter(|id| **id != self.id);
        let cut_off = voters.clone().filter(|id| self.cannot_forward(**id, now_us)).count();
        cut_off > 0
            && 2 * cut_off > voters.filter(|id| !self.node_role_of(**id).is_witness).count()
            && self
                .findings()
                .ineligibilities
                .iter()
                .all(|it| matches!(it, Ineligibility::Clock | Ineligibility::Memory))
    }

    fn hand_over_if_unreached<W: World>(&mut self, world: &W, now_us: u64) {
        if !self.leadership.progress.is_unreached() || !self.leadership.handover.take_offer(now_us) {
            return;
        }
        let view = self.leadership_view(world, now_us);
        let fit =
            view.candidates().filter(|peer| peer.can_serve() && !self.peers.was_unreached(peer.id, now_us));
        if let Some(Peer { id, .. }) = fit.max_by_key(|peer| (!peer.has_failed, peer.fitness, peer.rank())) {
            log::warn!(
                "most voters cannot forward commands to this node's port for clients: node {id} is to lead"
            );
            self.hand_over_to(*id, true, now_us);
        }
    }

    /// Starts a hand-over if this leader cannot serve.
    fn hand_over_if_unable<W: World>(&mut self, world: &W, now_us: u64) {
        let (leads, is_stuck) = (self.raft.role() == Role::Leader, self.is_stuck(now_us));
        self.leadership.handover.observe(is_stuck, now_us);
        // A server that is not given its snapshot will not get ready.
        let limit_us = if self.snapshots.unloadable.holds_load() {
            self.settings.request_timeout_ms * 1000
        } else {
            self.settings.server_timeout_us()
        };
        let is_idle = leads && !self.server.serves() && !self.has_wrong_clock();
        // A promotion is waited for, as it ends within moments.
        let replacement = match self.leadership.not_ready.is_overdue(is_idle, limit_us, now_us)
            && self.server.is_shut()
        {
            true => {
                let works =
                    (self.server.is_fed() || self.server.is_loading()) && self.server.trouble.is_empty();
                let applied = works.then(|| self.applied_index(world));
                self.leadership.not_ready.successor(&self.leadership_view(world, now_us), applied, limit_us)
            }
            false => None,
        };
        // A stalled disk is no reason to hand over while no majority can write: no other node could do better.
        let Stalls { disk, main } = self.leadership.watchdog.stalls();
        let should_go = replacement.is_some()
            || main
            || self.leadership.progress.is_blocked()
            || self.leadership.is_unfit
            || (disk && !self.server.outage.refuses_writes())
            || self.repair.datasets.differs()
            || (self.has_wrong_clock() && self.server.is_shut() && self.has_candidate(world, now_us))
            || is_stuck;
        if leads && should_go && !self.settings.witness && self.leadership.handover.take_offer(now_us) {
            if let Some(successor) = replacement {
                log::warn!(
                    "the local server does not get ready: another node is to lead. Unless it is loading, raise maxclients"
                );
                self.hand_over_to(successor, true, now_us);
            } else if let Err(reason) = self.begin_handover(world, None) {
                log::warn!("leadership cannot be handed over: {reason}");
            }
        }
    }

    /// Starts a hand-over to `target`, unless one is in progress or has failed a moment ago.
    pub(crate) fn hand_over_unless_busy<W: World>(&mut self, world: &W, target: NodeId) {
        if self.leadership.handover.take_offer(world.now_us())
            && let Err(reason) = self.begin_handover(world, Some(target))
        {
            log::warn!("leadership cannot be handed over: {reason}");
        }
    }

    /// The voter that should take over from this node now, because of their servers' versions.
    fn more_compatible_successor<W: World>(&mut self, world: &W, now_us: u64) -> Option<NodeId> {
        let serves = self.raft.role() == Role::Leader && self.server.serves();
        if !self.leadership.mixed_versions.is_due(serves, now_us) {
            return None;
        }
        let view = self.leadership_view(world, now_us);
        self.leadership.mixed_versions.successor(&view)
    }

    /// The voter that should take over from this node now, because of their roles.
    fn better_placed_successor<W: World>(&mut self, world: &mut W, now_us: u64) -> Option<NodeId> {
        let (leads, is_ineligible) =
            (self.raft.role() == Role::Leader, !self.findings().ineligibilities.is_empty());
        self.leadership.placement.observe(leads, is_ineligible);
        let takes_writes = self.server.serves() && !self.server.outage.refuses_writes();
        if !(leads && (self.settings.witness || takes_writes)) {
            self.leadership.placement.pause();
            return None;
        }
        if !self.leadership.placement.is_due(now_us) {
            return None;
        }
        let view = self.leadership_view(world, now_us);
        if self.settings.witness {
            return self
                .leadership
                .placement
                .successor_of_witness(&view, self.membership.lacks_move(&self.clones));
        }
        let rivals = self.leadership.placement.rivals(&view);
        let rivals: Vec<_> = rivals.map(|peer| (peer, self.reported_by(world, peer.id))).collect();
        self.leadership.placement.steady_successor(&view, &rivals, self.membership.is_at_rest())
    }
}

/// The hand-over.
impl Node {
    /// `any` is `true` if this node chose the target.
    pub(super) fn hand_over_to(&mut self, target: NodeId, any: bool, now_us: u64) {
        let cause = if self.is_stuck(now_us) {
            Cause::Stuck
        } else if self.leadership.watchdog.stalls().main {
            Cause::MainStalled
        } else if self.leadership.progress.is_blocked() {
            Cause::Blocked
        } else {
            Cause::Asked
        };
        let timeout_us = self.settings.transfer_timeout_ms * 1000;
        self.leadership.handover.begin(&self.raft, target, any, cause, timeout_us, now_us);
    }

    /// Whether this node is handing over while its main thread is stalled.
    pub fn is_leaving_stalled_server(&self) -> bool {
        self.leadership.watchdog.stalls().main && self.leadership.is_handing_over()
    }

    /// The main thread has stopped executing, and its stream ends at `offset`.
    pub fn on_sealed(&mut self, number: u64, offset: u64) {
        self.server.sealed(number, offset);
        self.leadership.handover.on_sealed(number, offset);
    }

    /// Advances the hand-over as far as possible.
    pub(super) fn pump_handover<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let Some(target) = self.leadership.handover.target() else { return Ok(()) };
        let now_us = world.now_us();
        let progress =
            self.raft.progress().find(|(id, peer)| *id == target && self.may_answer(target, peer, now_us));
        let view = handover::View {
            id: self.id,
            now_us,
            raft: &self.raft,
            server: &self.server,
            is_main_stalled: self.leadership.watchdog.stalls().main,
            is_blocked: self.leadership.progress.is_blocked(),
            owes_states: self.repair.versions.owes_states(self.raft.last().index),
            matched: progress.map(|(_, peer)| peer.matched),
        };
        match self.leadership.handover.advance(&view) {
            None => {}
            Some(Step::Seal(attempt)) => {
                self.server.begin_seal(attempt);
                world.bridge().tell_main(ToMain::Seal { attempt });
            }
            Some(Step::Transfer(target)) => {
                self.refused = None;
                self.step(world, Input::Transfer { target: Some(target) }, &[])?;
                if let Some(reason) = self.refused.take() {
                    self.fail_handover(world, &format!("the transfer could not start: {reason}"));
                }
            }
            Some(Step::End(effects)) => self.end_handover(world, effects),
            Some(Step::Settle(effects)) => {
                self.end_handover(world, effects);
                if self.server.awaits_successor() {
                    self.follow_again(world);
                }
            }
        }
        Ok(())
    }

    /// The core has abandoned the transfer.
    pub(super) fn transfer_failed<W: World>(&mut self, world: &mut W) {
        self.fail_handover(world, "it did not take over in time");
    }

    fn fail_handover<W: World>(&mut self, world: &mut W, reason: &str) {
        let effects = self.leadership.handover.fail(reason, world.now_us());
        self.end_handover(world, effects);
    }

    fn end_handover<W: World>(&mut self, world: &mut W, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Unseal => {
                    if self.server.unseal() {
                        world.bridge().tell_main(ToMain::Unseal);
                    }
                }
                Effect::Publish => self.report_now(world),
                Effect::Answer(request_id, answer) => world.bridge().answer(request_id, answer),
            }
        }
    }
}
