//! Brings the requests of this node's administrators to the leader, one at a time, and begins the sharing.
//!
//! A request is for the leader of one term, and its change names it. When an entry of a later term is committed, this
//! node has therefore seen the change, or there will never be one. So a request outlives its leader, and is made once (N12).

use super::RESEND_US;
use crate::consensus::Term;
use crate::model::bridge::{Answer, Bridge, Ticket, ToMain};
use crate::model::shared_config::{Change, Edit, RequestId, ToServer, SWITCH};
use crate::node::frames::{Made, Outcome, SharingFrame};
use crate::node::{Node, World};
use std::collections::VecDeque;

/// The pause after an attempt to begin that a server has refused.
const BEGIN_PAUSE_US: u64 = 5_000_000;

const UNKNOWN: &str = "the leader was lost meanwhile: the change may have been made or not, send it again";
const LAGS: &str =
    "the rights of this user have changed, and this node lags: nothing was done, ask another node";
const NOT_PASSED_ON: &str =
    "this node lags: in other groups the change may have been made or not, send it to another node";

struct Request {
    id: RequestId,
    /// `None` for the request to begin.
    ticket: Option<Ticket>,
    edit: Edit,
    /// Since when it has had no leader to wait for.
    idle_since_us: u64,
    sent: Option<Sent>,
    result: Option<Outcome>,
}

struct Sent {
    term: Term,
    again_at_us: u64,
    /// Its change is committed.
    seen: Option<Made>,
    /// A snapshot has taken the place of entries, one of which may have held its change.
    is_blind: bool,
}

pub(crate) struct Asking {
    last: RequestId,
    queue: VecDeque<Request>,
    /// The server has been asked for its users and settings, and the request that is made of them has not ended.
    is_beginning: bool,
    begin_at_us: u64,
    /// Why the last attempt to begin has failed.
    refusal: Option<String>,
    /// The obstacle that was last logged, and since when there has been one.
    logged: String,
    hindered_since_us: Option<u64>,
}

impl Asking {
    pub fn new(nonce: u64) -> Asking {
        Asking {
            last: RequestId { nonce, number: 0 },
            queue: VecDeque::new(),
            is_beginning: false,
            begin_at_us: 0,
            refusal: None,
            logged: String::new(),
            hindered_since_us: None,
        }
    }

    /// An administrator asks for a change.
    pub fn on_edit(&mut self, ticket: Ticket, edit: Edit, now_us: u64) {
        self.queue.push_back(Request::new(Some(ticket), edit, now_us));
    }

    pub(super) fn on_described(&mut self, edit: Edit, now_us: u64) {
        let at = usize::from(self.queue.front().is_some_and(|first| first.sent.is_some()));
        self.queue.insert(at, Request::new(None, edit, now_us));
    }

    pub(super) fn on_outcome(&mut self, id: RequestId, result: Outcome) {
        if let Some(request) =
            self.queue.front_mut().filter(|request| request.id == id && request.sent.is_some())
        {
            request.result = Some(result);
        }
    }

    /// A change is committed.
    pub(super) fn saw(&mut self, change: &Change) {
        if let Some(Request { sent: Some(sent), .. }) =
            self.queue.front_mut().filter(|it| it.id == change.request)
        {
            sent.seen = Some(Made { version: change.version, deleted_users: change.items.deleted_users() });
        }
    }

    /// This node was removed.
    pub fn give_up(&mut self, bridge: &Bridge) {
        let reason =
            "this node was removed meanwhile: the change may have been made or not, send it to a member";
        let tickets = self.queue.drain(..).filter_map(|request| request.ticket);
        tickets.for_each(|ticket| bridge.answer(ticket, Answer::Refused(reason.into())));
    }

    /// A snapshot has taken the place of entries.
    pub fn skipped_changes(&mut self) {
        if let Some(Request { sent: Some(sent), .. }) = self.queue.front_mut() {
            sent.is_blind = true;
        }
    }
}

impl Request {
    fn new(ticket: Option<Ticket>, edit: Edit, now_us: u64) -> Request {
        Request { id: RequestId::default(), ticket, edit, idle_since_us: now_us, sent: None, result: None }
    }
}

impl Node {
    pub(super) fn pump_asking<W: World>(&mut self, world: &mut W) {
        self.begin_sharing(world);
        while let Some(answer) = self.advance_request(world) {
            let asking = &mut self.sharing.asking;
            match asking.queue.pop_front().expect("it has an answer").ticket {
                Some(ticket) => world.bridge().answer(ticket, answer),
                None => {
                    asking.is_beginning = false;
                    asking.refusal = if let Answer::Refused(reason) = answer { Some(reason) } else { None };
                    asking.begin_at_us =
                        world.now_us() + asking.refusal.as_ref().map_or(0, |_| BEGIN_PAUSE_US);
                }
            }
        }
    }

    /// Takes the next step for the first request. Returns its answer if it has ended.
    fn advance_request<W: World>(&mut self, world: &mut W) -> Option<Answer> {
        let (now_us, term, ledger) = (world.now_us(), self.raft.term(), &self.sharing.ledger);
        let request = self.sharing.asking.queue.front_mut()?;
        let is_over = |sent: &mut Sent| self.raft.term_at(self.committed) > Some(sent.term);
        if let Some(sent) = request.sent.take_if(is_over).filter(|_| request.result.is_none()) {
            request.result =
                sent.seen.map(Outcome::Made).or(sent.is_blind.then(|| Outcome::Refused(UNKNOWN.into())));
        }
        let is_late = now_us >= request.idle_since_us + 2 * self.settings.server_timeout_us();
        match &request.result {
            Some(Outcome::Refused(reason)) => return Some(Answer::Refused(reason.clone())),
            Some(Outcome::Outdated { version }) if ledger.applied() >= *version => {
                return Some(Answer::Outdated)
            }
            Some(Outcome::Outdated { .. }) => return is_late.then(|| Answer::Refused(LAGS.into())),
            // The server passes the change on to other groups, so it must have it.
            Some(Outcome::Made(made))
                if ledger.applied() < made.version && ledger.committed().deployment.is_some() =>
            {
                return is_late.then(|| Answer::Refused(NOT_PASSED_ON.into()))
            }
            Some(Outcome::Made(made)) => {
                return (ledger.applied() >= made.version || is_late)
                    .then_some(Answer::Count(made.deleted_users))
            }
            None => {}
        }
        let may_ask = request.ticket.is_none()
            || request.sent.is_some()
            || ledger.committed().is_on()
            || !self.settings.share_config;
        let is_in_term = request.sent.as_ref().is_none_or(|sent| sent.term == term);
        let Some(leader) = self.raft.leader().filter(|_| may_ask && is_in_term) else {
            let was_sent = request.sent.is_some();
            return is_late.then(|| match self.obstacle_to_sharing(world) {
                _ if was_sent => Answer::Refused(UNKNOWN.into()),
                Some(obstacle) if self.raft.leader().is_some() => Answer::Refused(format!(
                    "users and settings are not shared yet, as {obstacle}. To change this node alone: CONFIG SET {SWITCH} no"
                )),
                _ => Answer::NoLeader,
            });
        };
        if request.sent.is_none() {
            self.sharing.asking.last.number += 1;
            request.id = self.sharing.asking.last;
        }
        let sent = request.sent.get_or_insert(Sent { term, again_at_us: 0, seen: None, is_blind: false });
        if now_us >= sent.again_at_us {
            sent.again_at_us = now_us + RESEND_US;
            let ask = SharingFrame::Ask { term, request: request.id, edit: request.edit.clone() };
            self.sharing.asking.queue.iter_mut().take_while(|it| it.idle_since_us < now_us).for_each(|it| {
                it.idle_since_us = now_us;
            });
            self.send_sharing(world, leader, ask);
        }
        None
    }

    /// Offers this server's users and settings to the cluster, if the setting asks for that and nothing is in the way.
    fn begin_sharing<W: World>(&mut self, world: &W) {
        let (now_us, ledger) = (world.now_us(), &self.sharing.ledger);
        if !self.settings.share_config || ledger.committed().is_on() || !ledger.is_settled() {
            self.sharing.asking.hindered_since_us = None;
            return;
        }
        let is_current = self.raft.term_at(self.committed) == Some(self.raft.term())
            && self.committed >= self.reports.lag.leader_commit;
        if self.raft.leader().is_none() || !is_current || self.sharing.asking.is_beginning {
            return;
        }
        if now_us >= self.sharing.asking.begin_at_us {
            self.sharing.asking.refusal = None;
        }
        let (obstacle, asking) = (self.obstacle_to_sharing(world), &mut self.sharing.asking);
        let Some(obstacle) = obstacle else {
            asking.is_beginning = true;
            return world.bridge().tell_main(ToMain::Sharing(ToServer::Describe));
        };
        let since_us = *asking.hindered_since_us.get_or_insert(now_us);
        if now_us - since_us >= self.settings.server_timeout_us() && asking.logged != obstacle {
            log::warn!("{SWITCH} is yes, but each node still has its own users and settings, as {obstacle}");
            asking.logged = obstacle;
        }
    }

    fn obstacle_to_sharing<W: World>(&self, world: &W) -> Option<String> {
        if self.settings.witness {
            return Some(format!(
                "a witness does not give the cluster its settings: set {SWITCH} on another node"
            ));
        }
        let differs = || {
            let names = Some(self.sharing.differences.names_of(self.id)).filter(|names| !names.is_empty())?;
            Some(format!("this node differs from the others in {names}: set {SWITCH} on one of those"))
        };
        self.unable_to_share(world).or_else(differs).or_else(|| self.sharing.asking.refusal.clone())
    }
}
