//! The hand-over of leadership. It starts on request, at shutdown, when the disk or main thread stalls (`watchdog`),
//! when the server does not become ready (`not_ready`), when servers differ in version (`mixed_versions`), or for the
//! nodes' roles (`placement`).
//!
//! The server executes a command before the log holds it, so a leader must stop executing before it stops proposing:
//!
//! ```text
//!   CatchingUp    Redis keeps executing; the target comes near the end of the log
//!   Sealing       main thread: clients are paused, nothing is executed; Sealed { offset }: the stream ends here
//!   Draining      the stream is read to that offset, proposed, committed, answered; the target holds all of it
//!   Transferring  the core tells the target to campaign; nothing is proposed any more
//!                    |-- it leads: the local server follows with the dataset that it has, clients are sent there
//!                    '-- it does not, in time: Unseal, clients go on here
//! ```
//!
//! Sealing is skipped in two cases. A stalled main thread cannot be sealed: the proposed entries are committed, and
//! anything it executes later is rolled back. A gate that has not opened in this leadership simply stays shut until
//! the hand-over ends.
//!
//! A leader is stuck if the voters that it needs wait for a snapshot and its own is damaged. It cannot make a new
//! one, because that needs a committed mark. A stuck leader hands over as soon as the target holds its whole log.
//!
//! With a stalled main thread, N5 covers the part of the stream that has been read.

use super::fitness::Fitness;
use super::watchdog::Stalls;
use super::Leadership;
use crate::consensus::{Index, Input, NodeId, PeerProgress, Role, Term};
use crate::model::bridge::{Answer, Ticket, ToMain, LEADS_ON};
use crate::node::{Fatal, Node, World};

/// The target is close enough when one round of catching up takes at most this long. Clients then wait about as long
/// for the rest.
const NEAR_US: u64 = 20_000;
/// Longest time from the seal to the transfer; clients wait meanwhile.
const SEALED_US: u64 = 1_500_000;
/// How long clients wait for the successor to be known, so that they can be redirected to it.
const SUCCESSOR_TIMEOUT_US: u64 = 500_000;
/// The pause between two unrequested attempts to hand over.
const RETRY_US: u64 = 5_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The target must reach `goal`, which was the end of the log at `since_us`.
    CatchingUp {
        goal: Index,
        since_us: u64,
    },
    Sealing,
    /// The stream ends at `offset`, which is `None` if sealing was skipped.
    Draining {
        offset: Option<u64>,
    },
    Transferring,
}

/// The reason for a hand-over, as far as it changes the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// A request or a stalled disk. All steps are taken, so no command is lost.
    Asked,
    /// The main thread is stalled, so sealing is skipped.
    MainStalled,
    /// This leader cannot commit, so it neither seals nor waits for a commit.
    Stuck,
}

struct Attempt {
    number: u64,
    /// The requests that wait for the outcome.
    tickets: Vec<Ticket>,
    target: NodeId,
    /// This node chose the target, so any new leader counts as success.
    any: bool,
    cause: Cause,
    term: Term,
    /// The deadline for starting the transfer, which then has its own timeout in the core. Once leadership is lost,
    /// the deadline for learning the successor.
    deadline_us: u64,
    lost: bool,
    phase: Phase,
}

#[derive(Default)]
pub(crate) struct Handover {
    attempts: u64,
    current: Option<Attempt>,
    /// The target of the last failed attempt. Other voters are preferred next time.
    pub(crate) failed_target: Option<NodeId>,
    next_offer_us: u64,
    was_stuck: bool,
    pub done: u64,
    pub failed: u64,
}

impl Handover {
    /// Whether the core is transferring leadership, and therefore refuses proposals.
    pub fn is_transferring(&self) -> bool {
        self.current.as_ref().is_some_and(|attempt| attempt.phase == Phase::Transferring)
    }

    #[cfg(test)]
    pub fn target(&self) -> Option<NodeId> {
        self.current.as_ref().map(|attempt| attempt.target)
    }

    /// Whether clients wait for the hand-over to end. Nothing else may be appended meanwhile.
    pub fn holds_clients(&self) -> bool {
        self.current.as_ref().is_some_and(|attempt| !matches!(attempt.phase, Phase::CatchingUp { .. }))
    }

    pub fn deadline_us(&self) -> u64 {
        let waits = |attempt: &&Attempt| attempt.lost || attempt.phase != Phase::Transferring;
        self.current.as_ref().filter(waits).map_or(u64::MAX, |attempt| attempt.deadline_us)
    }
}

impl Leadership {
    pub fn is_handing_over(&self) -> bool {
        self.handover.current.is_some()
    }

    /// Records the loss of leadership. Returns `true` after a complete hand-over, in which case the main thread stays
    /// sealed until the successor is known.
    pub fn handed_over<W: World>(&mut self, world: &W, sealed: bool) -> bool {
        let now_us = world.now_us();
        let Some(attempt) = self.handover.current.as_mut().filter(|attempt| !attempt.lost) else {
            return false;
        };
        attempt.lost = true;
        attempt.deadline_us = now_us + SUCCESSOR_TIMEOUT_US;
        let (transferred, target) = (attempt.phase == Phase::Transferring, attempt.target);
        if transferred && attempt.cause == Cause::MainStalled {
            self.watchdog.backoff.handed_over(now_us);
        }
        if transferred {
            self.not_ready.relieved(target, now_us);
        }
        transferred && sealed
    }
}

impl Node {
    /// `RAFT.TRANSFER_LEADER`, or a shutdown.
    pub fn on_transfer<W: World>(&mut self, world: &mut W, ticket: Ticket, target: Option<NodeId>) {
        if self.raft.role() != Role::Leader {
            let answer = self.not_leader();
            return world.bridge().answer(ticket, answer);
        }
        let begun = match &self.leadership.handover.current {
            Some(attempt) if target.is_none_or(|id| id == attempt.target) => Ok(()),
            Some(attempt) => {
                Err(format!("leadership is being handed over to node {} already", attempt.target))
            }
            None => self.begin_on_request(world, target),
        };
        match (begun, &mut self.leadership.handover.current) {
            (Ok(()), Some(attempt)) => attempt.tickets.push(ticket),
            (Err(reason), _) => world.bridge().answer(ticket, Answer::Refused(reason)),
            (Ok(()), None) => unreachable!("it was just begun"),
        }
    }

    /// A leader that can serve gives leadership to no voter that cannot.
    fn begin_on_request<W: World>(&mut self, world: &W, target: Option<NodeId>) -> Result<(), String> {
        self.review_outlook(world); // a shutdown is noted just before its request
        let now_us = world.now_us();
        let chosen = self.choose_target(target, false, now_us)?;
        let needed = if self.is_hindered(world) { Fitness::Hindered } else { Fitness::Slow };
        self.check_fitness(chosen, needed, now_us)?;
        self.hand_over_to(chosen, target.is_none(), now_us);
        Ok(())
    }

    /// Starts the hand-over of a leader that must go. No other one may be in progress.
    pub(crate) fn begin_handover<W: World>(
        &mut self,
        world: &W,
        target: Option<NodeId>,
    ) -> Result<(), String> {
        let now_us = world.now_us();
        let chosen = self.choose_target(target, true, now_us)?;
        self.check_fitness(chosen, Fitness::Hindered, now_us)?;
        self.hand_over_to(chosen, target.is_none(), now_us);
        Ok(())
    }

    fn choose_target(&self, target: Option<NodeId>, must_go: bool, now_us: u64) -> Result<NodeId, String> {
        match target {
            Some(id) => self.check_target(id, now_us).map(|()| id),
            None => self.best_target(must_go, now_us).ok_or_else(|| {
                let has_witness = self.members().0.keys().any(|id| self.node_role_of(*id).is_witness);
                format!(
                    "no other voter {}is reachable{LEADS_ON}",
                    if has_witness { "with a dataset " } else { "" }
                )
            }),
        }
    }

    fn check_fitness(&self, id: NodeId, needed: Fitness, now_us: u64) -> Result<(), String> {
        match self.assess(id, now_us) {
            (fitness, _) if fitness >= needed => Ok(()),
            (_, phrase) => Err(format!("node {id} could not serve, as it {phrase}{LEADS_ON}")),
        }
    }

    /// `any` is `true` if this node chose the target.
    pub(crate) fn hand_over_to(&mut self, target: NodeId, any: bool, now_us: u64) {
        log::info!("handing leadership over to node {target}");
        self.leadership.handover.attempts += 1;
        self.leadership.handover.current = Some(Attempt {
            number: self.leadership.handover.attempts,
            tickets: Vec::new(),
            target,
            any,
            cause: match () {
                _ if self.is_stuck(now_us) => Cause::Stuck,
                _ if self.leadership.watchdog.stalls.main => Cause::MainStalled,
                _ => Cause::Asked,
            },
            term: self.raft.term(),
            deadline_us: now_us + self.settings.transfer_timeout_ms * 1000,
            lost: false,
            phase: Phase::CatchingUp { goal: self.raft.last().index, since_us: now_us },
        });
    }

    fn check_target(&self, id: NodeId, now_us: u64) -> Result<(), String> {
        if id == self.id {
            return Err(format!("node {id} is this node, and it leads already"));
        }
        let member = self.members().0.get(&id).ok_or(format!("node {id} is not a member, see RAFT.INFO"))?;
        if !member.voting {
            return Err(format!("node {id} is a learner: it cannot lead before it votes"));
        }
        if self.node_role_of(id).is_witness {
            return Err(format!("node {id} is a witness: it has no dataset, and cannot serve clients"));
        }
        let progress = self.raft.progress().find(|(peer, _)| *peer == id);
        match progress.is_some_and(|(_, progress)| self.is_reachable(&progress, now_us)) {
            true => Ok(()),
            false => Err(format!("node {id} is not reachable{LEADS_ON}")),
        }
    }

    /// The reachable voter with the highest rank and then the longest log, of those that can serve and do not differ. The
    /// target that failed last comes behind those, and for a leader that `must_go` also behind one that cannot serve.
    fn best_target(&self, must_go: bool, now_us: u64) -> Option<NodeId> {
        let failed = self.leadership.handover.failed_target;
        let voters = self.raft.progress().filter(|(id, peer)| self.may_succeed(*id, peer, now_us));
        let agrees =
            |id, peer: &PeerProgress| !peer.needs_snapshot && !self.sharing.differences.is_outvoted(id);
        voters
            .max_by_key(|(id, peer)| {
                let fitness = self.fitness_of(*id, now_us);
                (
                    fitness > Fitness::Declines,
                    !must_go || Some(*id) != failed,
                    fitness > Fitness::Hindered,
                    Some(*id) != failed,
                    agrees(*id, peer),
                    fitness,
                    self.rank_of(*id, peer, now_us),
                    peer.matched,
                    peer.heard_us,
                )
            })
            .map(|(id, _)| id)
    }

    /// Whether the peer was heard within half an election timeout. The settings ensure that this exceeds the
    /// heartbeat period.
    pub(crate) fn is_reachable(&self, peer: &PeerProgress, now_us: u64) -> bool {
        peer.reachable && now_us.saturating_sub(peer.heard_us) <= self.settings.election_timeout_ms * 500
    }

    /// Checks the disk and the main thread, and starts a hand-over if this node should not stay the leader.
    pub(crate) fn watch<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let now_us = world.now_us();
        self.review_outlook(world);
        self.leadership.watchdog.is_log_displaced = self.is_log_displaced();
        self.leadership.watchdog.disk_progressed(world.disk_progress(), now_us);
        if self.leadership.watchdog.look(now_us, world.bridge().answered(), &self.settings) {
            let stalls = self.leadership.watchdog.stalls;
            match (stalls.disk, stalls.main) {
                (false, false) => log::info!("the disk and the main thread are working again"),
                (disk, main) => log::warn!(
                    "{} stands still: this node will not lead until it goes on",
                    match (disk, main) {
                        (true, false) => "the disk",
                        (false, true) => "the main thread of the server",
                        _ => "the disk and the main thread of the server",
                    }
                ),
            }
            self.leadership.handover.next_offer_us = now_us;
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
        // An attempt that has failed for want of a commit says nothing about one that needs none.
        let is_stuck = self.is_stuck(now_us);
        if !std::mem::replace(&mut self.leadership.handover.was_stuck, is_stuck) && is_stuck {
            self.leadership.handover.next_offer_us = now_us;
            self.leadership.handover.failed_target = None;
        }
        let replacement = self.successor_if_not_ready(world);
        let leads = self.raft.role() == Role::Leader;
        // A stalled disk is no reason to hand over while no majority can write: no other node could do better.
        let Stalls { disk, main } = self.leadership.watchdog.stalls;
        let should_go = replacement.is_some()
            || main
            || is_unfit
            || (disk && !self.server.outage.refuses_writes())
            || self.repair.datasets.differs()
            || is_stuck;
        let offers =
            leads && should_go && !self.settings.witness && self.leadership.handover.current.is_none();
        if offers && now_us >= self.leadership.handover.next_offer_us {
            self.leadership.handover.next_offer_us = now_us + RETRY_US;
            if let Some(successor) = replacement {
                log::warn!("the local server does not get ready: another node is to lead");
                self.hand_over_to(successor, true, now_us);
            } else if let Err(reason) = self.begin_handover(world, None) {
                log::warn!("leadership cannot be handed over: {reason}");
            }
        }
        if self.leadership.handover.current.is_none() {
            let successor = self.more_compatible_successor(world);
            if let Some(successor) = successor.or_else(|| self.better_placed_successor(world)) {
                self.hand_over_to(successor, true, now_us);
            }
        }
        Ok(())
    }

    /// The main thread has stopped executing, and its stream ends at `offset`.
    pub fn on_sealed(&mut self, number: u64, offset: u64) {
        self.server.sealed(number, offset);
        if let Some(attempt) =
            self.leadership.handover.current.as_mut().filter(|attempt| attempt.number == number)
        {
            if attempt.phase == Phase::Sealing {
                attempt.phase = Phase::Draining { offset: Some(offset) };
            }
        }
    }

    /// Advances the hand-over as far as possible.
    pub(crate) fn pump_handover<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        self.settle(world);
        let now_us = world.now_us();
        let Some(attempt) = &mut self.leadership.handover.current else { return Ok(()) };
        if self.raft.role() != Role::Leader || attempt.phase == Phase::Transferring {
            return Ok(());
        }
        if now_us >= attempt.deadline_us {
            let reason = match attempt.phase {
                Phase::CatchingUp { .. } => "it did not catch up in time",
                _ => "the executed commands could not be committed in time",
            };
            self.fail_handover(world, reason);
            return Ok(());
        }
        if attempt.cause == Cause::MainStalled && !self.leadership.watchdog.stalls.main {
            self.fail_handover(world, "the main thread is responding again");
            return Ok(());
        }
        let stops_redis = matches!(attempt.phase, Phase::Sealing | Phase::Draining { offset: Some(_) });
        if stops_redis && !self.server.serves() {
            self.fail_handover(world, "the stream of the local server was lost");
            return Ok(());
        }
        let last = self.raft.last().index;
        let (target, phase) = (attempt.target, attempt.phase);
        let progress = self.raft.progress().find(|(peer, _)| *peer == target).map(|(_, progress)| progress);
        let Some(progress) = progress.filter(|progress| self.is_reachable(progress, now_us)) else {
            self.fail_handover(world, "it is not reachable any more");
            return Ok(());
        };
        let matched = progress.matched;
        let Some(attempt) = &mut self.leadership.handover.current else { return Ok(()) };
        let cause = attempt.cause;
        if let Phase::CatchingUp { goal, since_us } = phase {
            if matched < goal {
                return Ok(());
            }
            if goal < last && now_us - since_us > NEAR_US {
                attempt.phase = Phase::CatchingUp { goal: last, since_us: now_us };
                return Ok(());
            }
            self.seal(world, now_us);
        }
        let committed = self.raft.commit() == last || cause == Cause::Stuck;
        let everything_is_there = committed && matched == last;
        if everything_is_there && self.is_drained() {
            self.transfer(world, target)?;
        }
        Ok(())
    }

    /// Tells the server to stop executing, unless it is stalled or has not started.
    fn seal<W: World>(&mut self, world: &W, now_us: u64) {
        let Some(attempt) = &mut self.leadership.handover.current else { return };
        // A gate that has not opened in this leadership is left shut by `maybe_promote`. One that is opening is waited
        // for, with its stream: the capture link is an ordinary client until it becomes a replica, so a pause would
        // block it too.
        if attempt.cause != Cause::Asked || self.server.is_shut() {
            attempt.phase = Phase::Draining { offset: None };
        } else if self.server.serves() {
            attempt.phase = Phase::Sealing;
            attempt.deadline_us = attempt.deadline_us.min(now_us + SEALED_US);
            self.server.begin_seal(attempt.number);
            world.bridge().tell_main(ToMain::Seal { attempt: attempt.number });
        }
    }

    /// Whether everything that the server has executed is in the log and answered.
    fn is_drained(&self) -> bool {
        match self.leadership.handover.current.as_ref().map(|attempt| attempt.phase) {
            Some(Phase::Draining { offset }) => offset.is_none_or(|offset| self.server.is_drained_to(offset)),
            _ => false,
        }
    }

    fn transfer<W: World>(&mut self, world: &mut W, target: NodeId) -> Result<(), Fatal> {
        self.refused = None;
        if let Some(attempt) = &mut self.leadership.handover.current {
            attempt.phase = Phase::Transferring;
        }
        self.step(world, Input::Transfer { target: Some(target) }, &[])?;
        if let Some(reason) = self.refused.take() {
            self.fail_handover(world, &format!("the transfer could not start: {reason}"));
        }
        Ok(())
    }

    /// The core has abandoned the transfer.
    pub(crate) fn transfer_failed<W: World>(&mut self, world: &mut W) {
        self.fail_handover(world, "it did not take over in time");
    }

    /// Ends the attempt. This node stays the leader, and its clients continue.
    fn fail_handover<W: World>(&mut self, world: &mut W, reason: &str) {
        let Some(attempt) = self.leadership.handover.current.take() else { return };
        let text = format!("leadership was not handed over to node {}: {reason}", attempt.target);
        log::info!("{text}"); // not a warning, as the requester gets the same text
        self.leadership.handover.failed += 1;
        self.leadership.handover.failed_target = Some(attempt.target);
        self.leadership.handover.next_offer_us = world.now_us() + RETRY_US;
        if self.server.unseal() {
            world.bridge().tell_main(ToMain::Unseal);
        }
        self.report_now(world);
        answer_all(world, attempt.tickets, Answer::Refused(text + LEADS_ON));
    }

    /// After leadership is lost, answers the requesters and lets the local server follow.
    fn settle<W: World>(&mut self, world: &mut W) {
        let Some(attempt) = &self.leadership.handover.current else { return };
        let leader = self.raft.leader();
        let (over, same_term) = (world.now_us() >= attempt.deadline_us, self.raft.term() == attempt.term);
        match leader {
            Some(id) if id == self.id && same_term => return,
            Some(id) if id == self.id => self.fail_handover(world, "this node was elected again"),
            Some(id) => {
                let expected = attempt.any || id == attempt.target;
                let attempt = self.leadership.handover.current.take().expect("just seen");
                self.leadership.handover.done += 1;
                self.leadership.handover.failed_target = None;
                log::info!("leadership was handed over: node {id} leads");
                self.report_now(world);
                let answer = match expected {
                    true => Answer::Ok,
                    false => Answer::Refused(format!("node {id} leads now, not node {}", attempt.target)),
                };
                answer_all(world, attempt.tickets, answer);
            }
            None if over => {
                let attempt = self.leadership.handover.current.take().expect("just seen");
                self.leadership.handover.failed += 1;
                let text = "leadership was given up, and no successor is known yet; see RAFT.INFO";
                answer_all(world, attempt.tickets, Answer::Refused(text.into()));
            }
            None => return,
        }
        if self.server.awaits_successor() {
            self.follow_again(world);
        }
    }
}

fn answer_all<W: World>(world: &W, tickets: Vec<Ticket>, answer: Answer) {
    for ticket in tickets {
        world.bridge().answer(ticket, answer.clone());
    }
}
