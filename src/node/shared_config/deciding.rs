//! The leader's part: it has each request checked by all members, logs its change, and reports the outcome.
//!
//! It waits for the members that it hears, so that an answered change is normally in force everywhere. Safety does not
//! depend on that wait (N13). A member that is down is not asked: if its server refuses the change later, it differs.

use super::RESEND_US;
use crate::consensus::{Input, NodeId, Role, Term};
use crate::log::{Entry, Kind};
use crate::model::shared_config::{Change, Decision, Edit, Items, RequestId};
use crate::node::frames::{Made, Outcome, SharingFrame};
use crate::node::{Fatal, Node, World};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Default)]
pub(super) struct Deciding {
    /// All other fields belong to this term.
    term: Term,
    queue: VecDeque<(NodeId, RequestId, Edit)>,
    current: Option<Current>,
    /// The last request of each process, by node and nonce, with its outcome once it has one.
    last: BTreeMap<(NodeId, u64), (u64, Option<Outcome>)>,
    checks: u64,
    /// The members that have made this leader wait in vain, and have not caught up since.
    slow: BTreeSet<NodeId>,
}

struct Current {
    from: NodeId,
    change: Change,
    stage: Stage,
    /// When the wait for other members ends.
    until_us: u64,
}

enum Stage {
    Checking { trial: Items, verdicts: BTreeMap<NodeId, Option<String>>, again_at_us: u64 },
    Logged,
    Committed,
}

impl Deciding {
    pub fn on_checked(&mut self, from: NodeId, term: Term, number: u64, refusal: Option<String>) {
        if let Some(Current { stage: Stage::Checking { verdicts, .. }, .. }) = &mut self.current {
            verdicts.extend(((term, number) == (self.term, self.checks)).then_some((from, refusal)));
        }
    }
}

impl Node {
    pub(super) fn on_ask<W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        term: Term,
        request: RequestId,
        edit: Edit,
    ) {
        if self.raft.role() != Role::Leader || self.raft.term() != term {
            return;
        }
        let deciding = &mut self.sharing.deciding;
        if deciding.term != term {
            *deciding = Deciding { term, ..Deciding::default() };
        }
        let last = deciding.last.entry((from, request.nonce)).or_default();
        if request.number > last.0 {
            *last = (request.number, None);
            deciding.queue.push_back((from, request, edit));
        } else if let Some(result) = last.1.clone().filter(|_| request.number == last.0) {
            self.send_sharing(world, from, SharingFrame::Outcome { request, result });
        }
    }

    /// Returns whether a request has ended.
    pub(super) fn pump_deciding<W: World>(&mut self, world: &mut W) -> Result<bool, Fatal> {
        let deciding = &mut self.sharing.deciding;
        if deciding.current.is_none() && deciding.queue.is_empty() {
            return Ok(false);
        }
        if self.raft.role() != Role::Leader || self.raft.term() != deciding.term {
            *deciding = Deciding::default(); // the nodes that have asked turn to the next leader
            return Ok(false);
        }
        let mut current = match deciding.current.take() {
            Some(current) => current,
            None if !self.raft.own_term_committed() || !self.sharing.ledger.is_settled() => return Ok(false),
            None => {
                let (from, request, edit) = deciding.queue.pop_front().expect("it is not empty");
                let state = self.sharing.ledger.committed();
                if edit.is_outdated(state) {
                    self.report_outcome(world, from, request, Outcome::Outdated { version: state.version });
                    return Ok(true);
                }
                let Decision { change, trial } = match edit.decide(state, request) {
                    Ok(Some(decision)) => decision,
                    other => {
                        let made = Made { version: state.version, deleted_users: 0 };
                        let result = other.map_or_else(Outcome::Refused, |_| Outcome::Made(made));
                        self.report_outcome(world, from, request, result);
                        return Ok(true);
                    }
                };
                deciding.checks += 1;
                let stage = Stage::Checking { trial, verdicts: BTreeMap::new(), again_at_us: 0 };
                Current { from, change, stage, until_us: world.now_us() + self.settings.server_timeout_us() }
            }
        };
        let Some(result) = self.advance_change(world, &mut current)? else {
            self.sharing.deciding.current = Some(current);
            return Ok(false);
        };
        self.report_outcome(
            world,
            current.from,
            current.change.request,
            result.map_or_else(Outcome::Refused, Outcome::Made),
        );
        Ok(true)
    }

    /// Takes the steps that are possible now. Returns the outcome if there is one.
    fn advance_change<W: World>(
        &mut self,
        world: &mut W,
        Current { change, stage, until_us, .. }: &mut Current,
    ) -> Result<Option<Result<Made, String>>, Fatal> {
        let now_us = world.now_us();
        if let Stage::Checking { trial, verdicts, again_at_us } = stage {
            if now_us >= *again_at_us {
                *again_at_us = now_us + RESEND_US;
                let (term, number) = (self.raft.term(), self.sharing.deciding.checks);
                let is_asked = |id: &NodeId| !verdicts.contains_key(id);
                for id in self.members().0.keys().copied().filter(is_asked).collect::<Vec<_>>() {
                    self.send_sharing(world, id, SharingFrame::Check { term, number, items: trial.clone() });
                }
            }
            match verdicts.get(&self.id) {
                None => return Ok(None),
                Some(Some(refusal)) => return Ok(Some(Err(refusal.clone()))),
                Some(None) => {}
            }
            if let Some((id, Some(refusal))) = verdicts.iter().find(|(_, refusal)| refusal.is_some()) {
                let server =
                    self.server_of(world, *id).map_or(String::new(), |server| format!(" ({server})"));
                return Ok(Some(Err(format!("node {id}{server} refuses this: {refusal}"))));
            }
            if self.waits_for_members(now_us, *until_us, |_, id| verdicts.contains_key(&id)) {
                return Ok(None);
            }
            let is_first = !self.sharing.ledger.committed().is_on();
            if let Some(obstacle) = is_first.then(|| self.unable_to_share(world)).flatten() {
                return Ok(Some(Err(obstacle)));
            }
            if !self.log_change(world, change)? {
                return Ok(None);
            }
            *stage = Stage::Logged;
        }
        if self.sharing.ledger.committed().version < change.version {
            return Ok(None);
        }
        if matches!(std::mem::replace(stage, Stage::Committed), Stage::Logged) {
            *until_us = now_us + self.settings.server_timeout_us();
            for peer in self.raft.progress().map(|(id, _)| id).collect::<Vec<_>>() {
                self.step(world, Input::Inform { peer }, &[])?;
            }
        }
        let has_it = |node: &Node, id| node.sharing.differences.version_of(id) >= change.version;
        let waits = !self.sharing.ledger.is_applied() || self.waits_for_members(now_us, *until_us, has_it);
        Ok((!waits)
            .then(|| Ok(Made { version: change.version, deleted_users: change.items.deleted_users() })))
    }

    /// Whether a member is worth waiting for that is not done.
    fn waits_for_members(
        &mut self,
        now_us: u64,
        until_us: u64,
        is_done: impl Fn(&Node, NodeId) -> bool,
    ) -> bool {
        let heard =
            self.raft.progress().filter(|(_, peer)| self.is_reachable(peer, now_us)).map(|(id, _)| id);
        let (done, missing): (Vec<_>, Vec<_>) = heard.partition(|id| is_done(self, *id));
        let version = self.sharing.ledger.committed().version;
        let slow = &mut self.sharing.deciding.slow;
        slow.retain(|id| !done.contains(id) || self.sharing.differences.version_of(*id) < version);
        if now_us >= until_us {
            slow.extend(&missing);
        }
        missing.iter().any(|id| !slow.contains(id))
    }

    /// Returns `false` if the log takes no membership entry now.
    fn log_change<W: World>(&mut self, world: &mut W, change: &Change) -> Result<bool, Fatal> {
        if self.leadership.handover.holds_clients() || self.raft.membership_index() > self.committed {
            return Ok(false);
        }
        let payload = [self.encode_members(self.members()), change.encode()].concat();
        let entry = Entry::new(0, 0, Kind::Membership, payload.into());
        let (membership, bytes) = (self.members().membership(), entry.payload.len() as u32);
        self.refused = None;
        self.step(world, Input::ProposeMembership { membership, bytes }, &[entry])?;
        Ok(self.refused.take().is_none())
    }

    fn report_outcome<W: World>(&mut self, world: &mut W, to: NodeId, request: RequestId, result: Outcome) {
        if let Some(last) =
            self.sharing.deciding.last.get_mut(&(to, request.nonce)).filter(|it| it.0 == request.number)
        {
            last.1 = Some(result.clone());
        }
        self.send_sharing(world, to, SharingFrame::Outcome { request, result });
    }
}
