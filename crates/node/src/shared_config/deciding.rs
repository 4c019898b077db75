//! The leader's part: it has each request checked by all members, logs its change, and reports the outcome.
//!
//! It waits for the members that it hears, so that an answered change is normally in force everywhere. Safety does not
//! depend on that wait (N13). A member that is down is not asked: if its server refuses the change later, it differs.

use super::Ledger;
use super::differences::Differences;
use super::view::{Effect, RESEND_US, View};
use crate::frames::{EditOutcome, Made, SharingFrame};
use redisraft_consensus::{NodeId, Term};
use redisraft_model::shared_config::{Asker, Change, Decision, Edit, EditId, State, UsersAndSettings};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Default)]
pub(super) struct Deciding {
    /// All other fields belong to this term.
    term: Term,
    queue: VecDeque<(NodeId, EditId, Edit)>,
    current: Option<Current>,
    /// The last request of each process, by node and nonce, with its outcome once it has one.
    last: BTreeMap<(NodeId, u64), (u64, Option<EditOutcome>)>,
    checks: u64,
    slow: SlowMembers,
}

struct Current {
    from: NodeId,
    change: Change,
    stage: Stage,
    /// When the wait for other members ends.
    until_us: u64,
}

enum Stage {
    Checking { trial: UsersAndSettings, verdicts: BTreeMap<NodeId, Option<String>>, again_at_us: u64 },
    Logged,
    Committed,
}

/// What the node must do before it asks for the next step.
pub(super) enum Step {
    /// Sends this check to these members.
    Check(Vec<NodeId>, SharingFrame),
    /// Proposes an entry with this encoded change, and calls [`Deciding::on_logged`] if the log takes it.
    Propose(Vec<u8>),
    /// Tells all peers the commit index at once.
    Inform,
    /// A request has ended: sends its outcome to this node.
    Report(NodeId, SharingFrame),
}

impl Deciding {
    pub fn has_work(&self) -> bool {
        self.current.is_some() || !self.queue.is_empty()
    }

    /// Who has asked for the change that this node, as the leader, is having checked.
    pub fn asker(&self, view: &View) -> Asker {
        let is_witness = |id| match id == view.id {
            true => view.settings.witness,
            false => (view.metadata_of)(id).is_some_and(|metadata| metadata.node_role.is_witness),
        };
        match &self.current {
            Some(current) if view.leads_in(self.term) && is_witness(current.from) => Asker::Witness,
            _ => Asker::Other,
        }
    }

    pub fn on_checked(&mut self, from: NodeId, term: Term, number: u64, refusal: Option<String>) {
        if let Some(Current { stage: Stage::Checking { verdicts, .. }, .. }) = &mut self.current {
            verdicts.extend(((term, number) == (self.term, self.checks)).then_some((from, refusal)));
        }
    }

    pub fn on_logged(&mut self) {
        self.current.as_mut().expect("its change was proposed").stage = Stage::Logged;
    }

    /// Queues a new request for the leader of `term`. One that has ended is given its outcome again.
    pub fn on_ask(
        &mut self,
        view: &View,
        from: NodeId,
        term: Term,
        request: EditId,
        edit: Edit,
        effects: &mut Vec<Effect>,
    ) {
        if !view.leads_in(term) {
            return;
        }
        if self.term != term {
            *self = Deciding { term, ..Deciding::default() };
        }
        let last = self.last.entry((from, request.nonce)).or_default();
        if request.number > last.0 {
            *last = (request.number, None);
            self.queue.push_back((from, request, edit));
        } else if let Some(result) = last.1.clone().filter(|_| request.number == last.0) {
            effects.push(Effect::Send(from, SharingFrame::Outcome { request, result }));
        }
    }

    /// Returns `None` while the leader must wait. `heard` has the peers that are reachable.
    pub fn next_step(
        &mut self,
        view: &View,
        heard: &[NodeId],
        ledger: &Ledger,
        differences: &Differences,
    ) -> Option<Step> {
        if !view.leads_in(self.term) {
            *self = Deciding::default(); // the nodes that have asked turn to the next leader
            return None;
        }
        if self.current.is_none() {
            if !view.raft.own_term_committed() || !ledger.is_settled() {
                return None;
            }
            let (from, request, edit) = self.queue.pop_front()?;
            if let Err(result) = self.begin(view, ledger.committed(), from, request, edit) {
                return Some(self.end(from, request, result));
            }
        }
        let Current { from, change, stage, until_us } = self.current.as_mut()?;
        let (from, request, now_us) = (*from, change.request, view.now_us);
        let is_up_to_date = |id| differences.version_of(id) >= ledger.committed().version;
        let result = match stage {
            Stage::Checking { trial, verdicts, again_at_us } => {
                if now_us >= *again_at_us {
                    *again_at_us = now_us + RESEND_US;
                    let silent = view.members.0.keys().copied().filter(|id| !verdicts.contains_key(id));
                    let check =
                        SharingFrame::Check { term: self.term, number: self.checks, items: trial.clone() };
                    return Some(Step::Check(silent.collect(), check));
                }
                if let Some(refusal) =
                    verdicts.get(&view.id)?.clone().or_else(|| refusal_of_peer(view, verdicts))
                {
                    return Some(self.end(from, request, EditOutcome::Refused(refusal)));
                }
                let has_checked = |id| verdicts.contains_key(&id);
                if self.slow.is_worth_waiting(heard, now_us >= *until_us, has_checked, is_up_to_date) {
                    return None;
                }
                let is_first = !ledger.committed().is_on();
                match is_first.then(|| differences.unable_to_share(view)).flatten() {
                    Some(blocker) => EditOutcome::Refused(blocker),
                    None => return Some(Step::Propose(change.encode())),
                }
            }
            Stage::Logged if ledger.committed().version < change.version => return None,
            Stage::Logged => {
                (*stage, *until_us) = (Stage::Committed, now_us + view.settings.server_timeout_us());
                return Some(Step::Inform);
            }
            Stage::Committed => {
                if !ledger.is_applied() {
                    return None; // N13
                }
                let has_it = |id| differences.version_of(id) >= change.version;
                if self.slow.is_worth_waiting(heard, now_us >= *until_us, has_it, is_up_to_date) {
                    return None;
                }
                EditOutcome::Made(Made {
                    version: change.version,
                    deleted_users: change.items.deleted_users(),
                })
            }
        };
        Some(self.end(from, request, result))
    }

    /// Makes a request the current one. The error is its outcome if it leads to no change.
    fn begin(
        &mut self,
        view: &View,
        state: &State,
        from: NodeId,
        request: EditId,
        edit: Edit,
    ) -> Result<(), EditOutcome> {
        if edit.is_outdated(state) {
            return Err(EditOutcome::Outdated { version: state.version }); // N14
        }
        let Some(Decision { change, trial }) = edit.decide(state, request).map_err(EditOutcome::Refused)?
        else {
            return Err(EditOutcome::Made(Made { version: state.version, deleted_users: 0 }));
        };
        self.checks += 1;
        let stage = Stage::Checking { trial, verdicts: BTreeMap::new(), again_at_us: 0 };
        let until_us = view.now_us + view.settings.server_timeout_us();
        self.current = Some(Current { from, change, stage, until_us });
        Ok(())
    }

    fn end(&mut self, from: NodeId, request: EditId, result: EditOutcome) -> Step {
        self.current = None;
        if let Some(last) = self.last.get_mut(&(from, request.nonce)).filter(|it| it.0 == request.number) {
            last.1 = Some(result.clone());
        }
        Step::Report(from, SharingFrame::Outcome { request, result })
    }
}

/// The first refusal among `verdicts`, with the node and the server that it comes from.
fn refusal_of_peer(view: &View, verdicts: &BTreeMap<NodeId, Option<String>>) -> Option<String> {
    let (id, refusal) = verdicts.iter().find_map(|(id, refusal)| Some((*id, refusal.as_ref()?)))?;
    let server = (view.metadata_of)(id).and_then(|metadata| metadata.server);
    let server = server.map_or(String::new(), |server| format!(" ({server})"));
    Some(format!("node {id}{server} refuses this: {refusal}"))
}

/// The members that have made this leader wait in vain, and have not caught up since.
#[derive(Default)]
struct SlowMembers(BTreeSet<NodeId>);

impl SlowMembers {
    /// Whether one of `heard` is neither done nor slow. If the wait `is_over`, all that are not done become slow.
    fn is_worth_waiting(
        &mut self,
        heard: &[NodeId],
        is_over: bool,
        is_done: impl Fn(NodeId) -> bool,
        is_up_to_date: impl Fn(NodeId) -> bool,
    ) -> bool {
        let (done, missing): (Vec<NodeId>, Vec<NodeId>) = heard.iter().partition(|id| is_done(**id));
        self.0.retain(|id| !(done.contains(id) && is_up_to_date(*id)));
        if is_over {
            self.0.extend(&missing);
        }
        missing.iter().any(|id| !self.0.contains(id))
    }
}
