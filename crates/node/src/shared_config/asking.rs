//! Brings the requests of this node's administrators to the leader, one at a time, and begins the sharing.
//!
//! A request is for the leader of one term, and its change names it. When an entry of a later term is committed, this
//! node has therefore seen the change, or there will never be one. So a request outlives its leader, and is made once (N12).

use super::Ledger;
use super::differences::Differences;
use super::view::{Effect, RESEND_US, View};
use crate::frames::{EditOutcome, Made, SharingFrame};
use redisraft_consensus::Term;
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::settings::ShareConfig;
use redisraft_model::shared_config::{Change, Edit, EditId, SWITCH};
use std::collections::VecDeque;

/// The pause after an attempt to begin that a server has refused.
const BEGIN_PAUSE_US: u64 = 5_000_000;

const UNKNOWN: &str = "the leader was lost meanwhile: the change may have been made or not, send it again";
const LAGS: &str =
    "the rights of this user have changed, and this node lags: nothing was done, ask another node";
const NOT_PASSED_ON: &str =
    "this node lags: in other groups the change may have been made or not, send it to another node";

struct Request {
    id: EditId,
    /// `None` for the request to begin.
    request_id: Option<RequestId>,
    edit: Edit,
    /// Since when it has had no leader to wait for.
    idle_since_us: u64,
    sent: Option<Sent>,
    result: Option<EditOutcome>,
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
    last: EditId,
    queue: VecDeque<Request>,
    /// The server has been asked for its users and settings, and the request that is made of them has not ended.
    is_beginning: bool,
    begin_at_us: u64,
    /// Why the last attempt to begin has failed.
    refusal: Option<String>,
    /// What prevents sharing, as it was last logged, and since when sharing has been prevented.
    logged: String,
    hindered_since_us: Option<u64>,
}

impl Asking {
    pub fn new(nonce: u64) -> Asking {
        Asking {
            last: EditId { nonce, number: 0 },
            queue: VecDeque::new(),
            is_beginning: false,
            begin_at_us: 0,
            refusal: None,
            logged: String::new(),
            hindered_since_us: None,
        }
    }

    /// An administrator asks for a change.
    pub fn on_edit(&mut self, request_id: RequestId, edit: Edit, now_us: u64) {
        self.queue.push_back(Request::new(Some(request_id), edit, now_us));
    }

    pub(super) fn on_described(&mut self, edit: Edit, now_us: u64) {
        let at = usize::from(self.queue.front().is_some_and(|first| first.sent.is_some()));
        self.queue.insert(at, Request::new(None, edit, now_us));
    }

    pub(super) fn on_outcome(&mut self, id: EditId, result: EditOutcome) {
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
    pub(super) fn give_up(&mut self, effects: &mut Vec<Effect>) {
        let reason =
            "this node was removed meanwhile: the change may have been made or not, send it to a member";
        let pending_requests = self.queue.drain(..).filter_map(|request| request.request_id);
        effects.extend(
            pending_requests.map(|request_id| Effect::Answer(request_id, Answer::Refused(reason.into()))),
        );
    }

    /// A snapshot has taken the place of entries.
    pub fn skipped_changes(&mut self) {
        if let Some(Request { sent: Some(sent), .. }) = self.queue.front_mut() {
            sent.is_blind = true;
        }
    }

    /// Begins the sharing if it is due, and advances the requests as far as possible.
    pub(super) fn turn(
        &mut self,
        view: &View,
        ledger: &Ledger,
        differences: &Differences,
        effects: &mut Vec<Effect>,
    ) {
        self.begin(view, ledger, differences, effects);
        while let Some(answer) = self.advance(view, ledger, differences, effects) {
            match self.queue.pop_front().expect("it has an answer").request_id {
                Some(request_id) => effects.push(Effect::Answer(request_id, answer)),
                None => {
                    self.is_beginning = false;
                    self.refusal = if let Answer::Refused(reason) = answer { Some(reason) } else { None };
                    self.begin_at_us = view.now_us + self.refusal.as_ref().map_or(0, |_| BEGIN_PAUSE_US);
                }
            }
        }
    }

    /// Takes the next step for the first request. Returns its answer if it has ended.
    fn advance(
        &mut self,
        view: &View,
        ledger: &Ledger,
        differences: &Differences,
        effects: &mut Vec<Effect>,
    ) -> Option<Answer> {
        let request = self.queue.front_mut()?;
        let (now_us, term) = (view.now_us, view.raft.term());
        let is_over = |sent: &mut Sent| view.raft.term_at(view.committed) > Some(sent.term);
        if let Some(sent) = request.sent.take_if(is_over).filter(|_| request.result.is_none()) {
            request.result = sent
                .seen
                .map(EditOutcome::Made)
                .or(sent.is_blind.then(|| EditOutcome::Refused(UNKNOWN.into())));
        }
        let is_late = now_us >= request.idle_since_us + 2 * view.settings.server_timeout_us();
        match &request.result {
            Some(EditOutcome::Refused(reason)) => return Some(Answer::Refused(reason.clone())),
            Some(EditOutcome::Outdated { version }) if ledger.applied() >= *version => {
                return Some(Answer::Outdated);
            }
            Some(EditOutcome::Outdated { .. }) => return is_late.then(|| Answer::Refused(LAGS.into())),
            // The server passes the change on to other groups, so it must have it.
            Some(EditOutcome::Made(made))
                if ledger.applied() < made.version && ledger.committed().deployment.is_some() =>
            {
                return is_late.then(|| Answer::Refused(NOT_PASSED_ON.into()));
            }
            Some(EditOutcome::Made(made)) => {
                return (ledger.applied() >= made.version || is_late)
                    .then_some(Answer::Count(made.deleted_users));
            }
            None => {}
        }
        let may_ask = request.request_id.is_none()
            || request.sent.is_some()
            || ledger.committed().is_on()
            || view.settings.share_config != ShareConfig::Yes;
        let is_in_term = request.sent.as_ref().is_none_or(|sent| sent.term == term);
        let Some(leader) = view.raft.leader().filter(|_| may_ask && is_in_term) else {
            if request.sent.is_some() {
                return is_late.then(|| Answer::Refused(UNKNOWN.into()));
            }
            return is_late.then(|| match self.blocker(view, differences) {
                Some(blocker) if view.raft.leader().is_some() => Answer::Refused(format!(
                    "users and settings are not shared yet, as {blocker}. To change this node alone: CONFIG SET {SWITCH} no"
                )),
                _ => Answer::NoLeader,
            });
        };
        if request.sent.is_none() {
            self.last.number += 1;
            request.id = self.last;
        }
        let sent = request.sent.get_or_insert(Sent { term, again_at_us: 0, seen: None, is_blind: false });
        if now_us >= sent.again_at_us {
            sent.again_at_us = now_us + RESEND_US;
            let ask = SharingFrame::Ask { term, request: request.id, edit: request.edit.clone() };
            effects.push(Effect::Send(leader, ask));
            for request in self.queue.iter_mut().take_while(|it| it.idle_since_us < now_us) {
                request.idle_since_us = now_us;
            }
        }
        None
    }

    /// Offers this server's users and settings to the cluster, if the setting asks for that and nothing is in the way.
    fn begin(&mut self, view: &View, ledger: &Ledger, differences: &Differences, effects: &mut Vec<Effect>) {
        if view.settings.share_config != ShareConfig::Yes
            || ledger.committed().is_on()
            || !ledger.is_settled()
        {
            self.hindered_since_us = None;
            return;
        }
        let is_current = view.raft.term_at(view.committed) == Some(view.raft.term())
            && view.committed >= view.leader_commit;
        if view.raft.leader().is_none() || !is_current || self.is_beginning {
            return;
        }
        if view.now_us >= self.begin_at_us {
            self.refusal = None;
        }
        let Some(blocker) = self.blocker(view, differences) else {
            self.is_beginning = true;
            return effects.push(Effect::Describe);
        };
        let since_us = *self.hindered_since_us.get_or_insert(view.now_us);
        if view.now_us - since_us >= view.settings.server_timeout_us() && self.logged != blocker {
            log::warn!("{SWITCH} is yes, but each node still has its own users and settings, as {blocker}");
            self.logged = blocker;
        }
    }

    /// Why this node cannot begin the sharing.
    fn blocker(&self, view: &View, differences: &Differences) -> Option<String> {
        if view.settings.witness {
            return Some(format!(
                "a witness does not give the cluster its settings: set {SWITCH} on another node"
            ));
        }
        let differs = || {
            let names = Some(differences.names_of(view.id)).filter(|names| !names.is_empty())?;
            Some(format!("this node differs from the others in {names}: set {SWITCH} on one of those"))
        };
        differences.unable_to_share(view).or_else(differs).or_else(|| self.refusal.clone())
    }
}

impl Request {
    fn new(request_id: Option<RequestId>, edit: Edit, now_us: u64) -> Request {
        Request { id: EditId::default(), request_id, edit, idle_since_us: now_us, sent: None, result: None }
    }
}
