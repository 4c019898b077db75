//! Members that a leader does not reach, that do not answer it, or whose server cannot work: its log names them, again and
//! again with growing pauses.

use crate::consensus::{NodeId, Role};
use crate::node::members::Member;
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// How often the leader looks.
const LOOK_US: u64 = 1_000_000;
/// From the beginning of an absence to the first warning: a node that is started again is back earlier. The pause doubles.
const FIRST_PAUSE_US: u64 = 10_000_000;
const LONGEST_PAUSE_US: u64 = 640_000_000;

struct Problem {
    since_us: u64,
    warn_at_us: u64,
    pause_us: u64,
}

#[derive(Default)]
pub(crate) struct Warnings {
    look_at_us: u64,
    problems: BTreeMap<NodeId, Problem>,
}

impl Warnings {
    /// Notes that a member is absent, or not. Returns for how long it has been, if that is to be said now.
    fn note(&mut self, id: NodeId, has_problem: bool, now_us: u64) -> Option<u64> {
        if !has_problem {
            let problem = self.problems.remove(&id)?;
            if problem.pause_us > FIRST_PAUSE_US {
                log::info!("node {id} is well again after {} s", (now_us - problem.since_us) / 1_000_000);
            }
            return None;
        }
        let (since_us, pause_us) = (now_us, FIRST_PAUSE_US);
        let problem =
            self.problems.entry(id).or_insert(Problem { since_us, warn_at_us: now_us + pause_us, pause_us });
        if now_us < problem.warn_at_us {
            return None;
        }
        problem.pause_us = (2 * problem.pause_us).min(LONGEST_PAUSE_US);
        problem.warn_at_us = now_us + problem.pause_us;
        Some(now_us - problem.since_us)
    }
}

impl Node {
    /// No deadline of its own: a node turns each second to report.
    pub(crate) fn pump_warnings<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if self.raft.role() != Role::Leader {
            self.peers.warnings.problems.clear();
            return;
        }
        if now_us < self.peers.warnings.look_at_us {
            return;
        }
        self.peers.warnings.look_at_us = now_us + LOOK_US;
        let members = self.membership.history.latest();
        self.peers.warnings.problems.retain(|id, _| members.0.contains_key(id));
        for (id, member) in members.0.iter().filter(|(id, _)| **id != self.id) {
            let trouble = self.trouble_of(world, *id);
            if let Some(lasted_us) = self.peers.warnings.note(*id, trouble.is_some(), now_us) {
                let (kind, seconds) = (if member.voting { "node" } else { "learner" }, lasted_us / 1_000_000);
                log::warn!(
                    "for {seconds} s now, {kind} {id} {}. If that is to stay so: RAFT.NODE REMOVE {id}",
                    trouble.unwrap_or_default()
                );
            }
        }
    }

    /// What keeps a member from doing its part, as this node, which leads, sees it: a predicate to its name.
    pub(crate) fn trouble_of<W: World>(&self, world: &mut W, id: NodeId) -> Option<String> {
        let Member { peer_address, .. } = self.members().0.get(&id).filter(|_| id != self.id)?;
        let link = world.peer_report(id);
        let facts = self.peers.facts_of(id);
        let last_known = || match facts {
            Some(facts) if !facts.trouble.is_empty() => format!("; it had said: {}", facts.trouble),
            Some(facts) => {
                let server = facts.server.map_or("its server".to_string(), |server| server.to_string());
                format!("; {server} had executed entry {} of {}", facts.applied, self.committed)
            }
            None => String::new(),
        };
        if !link.connected {
            let error = link.last_error.unwrap_or_else(|| "no connection".into());
            return Some(format!(
                "cannot be reached at its port for peers, {peer_address} ({error}){}",
                last_known()
            ));
        }
        if !self.may_be_up(id, world.now_us()) {
            return Some(format!(
                "is reached at {peer_address} and does not answer: it must reach this node at {}{}",
                self.membership.own_addresses.peers,
                last_known()
            ));
        }
        facts.filter(|facts| !facts.trouble.is_empty()).map(|facts| format!("cannot work: {}", facts.trouble))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_is_told_at_growing_intervals_until_it_ends() {
        let mut warnings = Warnings::default();
        let told: Vec<u64> =
            (0..3600).filter(|second| warnings.note(7, true, second * 1_000_000).is_some()).collect();
        assert_eq!(told, [10, 30, 70, 150, 310, 630, 1270, 1910, 2550, 3190]);
        assert_eq!(warnings.note(7, false, 3_600_000_000), None);
        assert!((3600..3610).all(|second| warnings.note(7, true, second * 1_000_000).is_none()));
        assert_eq!(warnings.note(7, true, 3_610_000_000), Some(10_000_000));
    }
}
