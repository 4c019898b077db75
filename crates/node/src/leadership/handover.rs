//! The hand-over of leadership. It starts on request, at shutdown, when the disk or main thread stalls (`watchdog`),
//! when clients get no answers (`progress`), when the server does not become ready (`not_ready`), when servers differ
//! in version (`mixed_versions`), or for the nodes' roles (`placement`).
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
//! Sealing is skipped in two cases. A stalled main thread cannot be sealed, and the stream of a blocked leader cannot
//! be read to its end: the proposed entries are committed, and all other effects are rolled back. A gate that has not
//! opened in this leadership simply stays shut until the hand-over ends.
//!
//! A leader is stuck if the voters that it needs wait for a snapshot and its own is damaged. It cannot make a new
//! one, because that needs a committed mark. A stuck leader hands over as soon as the target holds its whole log.
//!
//! With a stalled main thread or a blocked leader, N5 covers the part of the stream that has been read.

use crate::replication::LocalServer;
use redisraft_consensus::{Index, NodeId, Raft, Role, Term};
use redisraft_model::bridge::{Answer, LEADS_ON, RequestId};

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
pub(super) enum Cause {
    /// A request or a stalled disk. All steps are taken, so no command is lost.
    Asked,
    /// The main thread is stalled, so sealing is skipped.
    MainStalled,
    /// The server's stream does not arrive, so sealing is skipped.
    Blocked,
    /// This leader cannot commit, so it neither seals nor waits for a commit.
    Stuck,
}

struct Attempt {
    number: u64,
    /// The requests that wait for the outcome.
    pending_requests: Vec<RequestId>,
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
    failed_target: Option<NodeId>,
    next_offer_us: u64,
    was_stuck: bool,
    done: u64,
    failed: u64,
}

/// What the node knows while an attempt is under way.
pub(super) struct View<'a> {
    pub id: NodeId,
    pub now_us: u64,
    pub raft: &'a Raft,
    pub server: &'a LocalServer,
    pub is_main_stalled: bool,
    pub is_blocked: bool,
    /// The states of keys must be logged for members with another server (`repair/versions/`).
    pub owes_states: bool,
    /// The last entry that the target holds, or `None` if it is not reachable.
    pub matched: Option<Index>,
}

pub(super) enum Step {
    /// Tells the server to stop executing, for the attempt of this number.
    Seal(u64),
    /// Starts the core's transfer to this node.
    Transfer(NodeId),
    /// The attempt has ended, and this node has led throughout.
    End(Vec<Effect>),
    /// The attempt has ended after leadership was lost. Then a server that awaits the successor follows.
    Settle(Vec<Effect>),
}

/// What the node does at the end of an attempt.
pub(super) enum Effect {
    Unseal,
    /// Publishes the status at once.
    Publish,
    Answer(RequestId, Answer),
}

impl Handover {
    /// How many attempts have succeeded and failed since the start.
    pub fn counts(&self) -> (u64, u64) {
        (self.done, self.failed)
    }

    pub(super) fn failed_target(&self) -> Option<NodeId> {
        self.failed_target
    }

    /// Whether the core is transferring leadership, and therefore refuses proposals.
    pub fn is_transferring(&self) -> bool {
        self.current.as_ref().is_some_and(|attempt| attempt.phase == Phase::Transferring)
    }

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

    /// Ends the pause between two unrequested attempts, because the reasons for one have changed.
    pub fn end_pause(&mut self, now_us: u64) {
        self.next_offer_us = now_us;
    }

    /// Follows whether this leader is stuck.
    pub(super) fn observe(&mut self, is_stuck: bool, now_us: u64) {
        // An attempt that has failed for want of a commit says nothing about one that needs none.
        if !std::mem::replace(&mut self.was_stuck, is_stuck) && is_stuck {
            self.end_pause(now_us);
            self.failed_target = None;
        }
    }

    /// Whether an unrequested attempt may begin now. If so, the pause before the next one begins.
    pub(super) fn take_offer(&mut self, now_us: u64) -> bool {
        let may_begin = self.current.is_none() && now_us >= self.next_offer_us;
        if may_begin {
            self.next_offer_us = now_us + RETRY_US;
        }
        may_begin
    }

    /// `any` is `true` if this node chose the target.
    pub(super) fn begin(
        &mut self,
        raft: &Raft,
        target: NodeId,
        any: bool,
        cause: Cause,
        timeout_us: u64,
        now_us: u64,
    ) {
        log::info!("handing leadership over to node {target}");
        self.attempts += 1;
        self.current = Some(Attempt {
            number: self.attempts,
            pending_requests: Vec::new(),
            target,
            any,
            cause,
            term: raft.term(),
            deadline_us: now_us + timeout_us,
            lost: false,
            phase: Phase::CatchingUp { goal: raft.last().index, since_us: now_us },
        });
    }

    /// Lets a request wait for the attempt under way, unless it has `named` another target.
    pub(super) fn join(&mut self, request_id: RequestId, named: Option<NodeId>) -> Result<(), String> {
        let attempt = self.current.as_mut().expect("an attempt is under way");
        if named.is_some_and(|id| id != attempt.target) {
            return Err(format!("leadership is being handed over to node {} already", attempt.target));
        }
        attempt.pending_requests.push(request_id);
        Ok(())
    }

    /// The main thread has stopped executing for attempt `number`, and its stream ends at `offset`.
    pub(super) fn on_sealed(&mut self, number: u64, offset: u64) {
        if let Some(attempt) =
            self.current.as_mut().filter(|it| it.number == number && it.phase == Phase::Sealing)
        {
            attempt.phase = Phase::Draining { offset: Some(offset) };
        }
    }

    /// Records the loss of leadership. Returns the target and the cause if it ends a transfer.
    pub(super) fn on_leadership_lost(&mut self, now_us: u64) -> Option<(NodeId, Cause)> {
        let attempt = self.current.as_mut().filter(|attempt| !attempt.lost)?;
        attempt.lost = true;
        attempt.deadline_us = now_us + SUCCESSOR_TIMEOUT_US;
        (attempt.phase == Phase::Transferring).then_some((attempt.target, attempt.cause))
    }

    /// Advances the attempt as far as possible.
    pub(super) fn advance(&mut self, view: &View) -> Option<Step> {
        if let Some(effects) = self.settle(view) {
            return Some(Step::Settle(effects));
        }
        let attempt = self.current.as_mut()?;
        if view.raft.role() != Role::Leader || attempt.phase == Phase::Transferring {
            return None;
        }
        attempt.advance(view).unwrap_or_else(|reason| Some(Step::End(self.fail(reason, view.now_us))))
    }

    /// Ends the attempt. This node stays the leader, and its clients continue.
    pub(super) fn fail(&mut self, reason: &str, now_us: u64) -> Vec<Effect> {
        let Some(attempt) = self.current.take() else { return Vec::new() };
        let text = format!("leadership was not handed over to node {}: {reason}", attempt.target);
        log::info!("{text}"); // not a warning, as the requester gets the same text
        self.failed += 1;
        self.failed_target = Some(attempt.target);
        self.next_offer_us = now_us + RETRY_US;
        attempt.answer_after(vec![Effect::Unseal, Effect::Publish], Answer::Refused(text + LEADS_ON))
    }

    /// After leadership is lost, ends the attempt when the next leader is known, or the wait for one is over.
    fn settle(&mut self, view: &View) -> Option<Vec<Effect>> {
        match view.raft.leader() {
            Some(id) if id == view.id => {
                let is_elected_again = view.raft.term() != self.current.as_ref()?.term;
                is_elected_again.then(|| self.fail("this node was elected again", view.now_us))
            }
            Some(id) => {
                let attempt = self.current.take()?;
                self.done += 1;
                self.failed_target = None;
                log::info!("leadership was handed over: node {id} leads");
                let answer = match attempt.any || id == attempt.target {
                    true => Answer::Ok,
                    false => Answer::Refused(format!("node {id} leads now, not node {}", attempt.target)),
                };
                Some(attempt.answer_after(vec![Effect::Publish], answer))
            }
            None => {
                let attempt = self.current.take_if(|attempt| view.now_us >= attempt.deadline_us)?;
                self.failed += 1;
                let text = "leadership was given up, and no successor is known yet; see RAFT.INFO";
                Some(attempt.answer_after(Vec::new(), Answer::Refused(text.into())))
            }
        }
    }
}

impl Attempt {
    /// The next step of a leader that has not begun the transfer. The error says why the attempt fails.
    fn advance(&mut self, view: &View) -> Result<Option<Step>, &'static str> {
        let View { now_us, server, .. } = *view;
        if now_us >= self.deadline_us {
            return Err(match self.phase {
                Phase::CatchingUp { .. } => "it did not catch up in time",
                _ => "the executed commands could not be committed in time",
            });
        }
        if self.cause == Cause::MainStalled && !view.is_main_stalled {
            return Err("the main thread is responding again");
        }
        if self.cause == Cause::Blocked && !view.is_blocked {
            return Err("commands are answered again");
        }
        let stops_redis = matches!(self.phase, Phase::Sealing | Phase::Draining { offset: Some(_) });
        if stops_redis && !server.serves() {
            return Err("the stream of the local server was lost");
        }
        let (matched, last) = (view.matched.ok_or("it is not reachable any more")?, view.raft.last().index);
        // A candidate or a voter that stands still would make the election fail.
        if [view.id, self.target].into_iter().any(|id| view.raft.is_pausing(now_us, id)) {
            return Ok(None);
        }
        if let Phase::CatchingUp { goal, since_us } = self.phase {
            if matched < goal {
                return Ok(None);
            }
            if goal < last && now_us - since_us > NEAR_US {
                self.phase = Phase::CatchingUp { goal: last, since_us: now_us };
                return Ok(None);
            }
            // A gate that has not opened in this leadership is left shut by `maybe_promote`. One that is opening is waited
            // for, with its stream: the capture link is an ordinary client until it becomes a replica, so a pause would
            // block it too.
            if self.cause != Cause::Asked || server.is_shut() {
                self.phase = Phase::Draining { offset: None };
            } else if server.serves() {
                self.phase = Phase::Sealing;
                self.deadline_us = self.deadline_us.min(now_us + SEALED_US);
                return Ok(Some(Step::Seal(self.number)));
            }
        }
        let is_committed = view.raft.commit() == last || self.cause == Cause::Stuck;
        if is_committed && matched == last && self.is_drained(view) {
            self.phase = Phase::Transferring;
            return Ok(Some(Step::Transfer(self.target)));
        }
        Ok(None)
    }

    /// Whether everything that the server has executed is in the log and answered.
    fn is_drained(&self, view: &View) -> bool {
        match self.phase {
            Phase::Draining { offset } => {
                offset.is_none_or(|offset| view.server.is_drained_to(offset) && !view.owes_states)
            }
            _ => false,
        }
    }

    /// Appends an answer for each waiting request to `effects`.
    fn answer_after(self, mut effects: Vec<Effect>, answer: Answer) -> Vec<Effect> {
        effects.extend(
            self.pending_requests.into_iter().map(|request_id| Effect::Answer(request_id, answer.clone())),
        );
        effects
    }
}
