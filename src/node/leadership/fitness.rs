//! Whether a voter would serve clients if it led. Every choice of a successor asks here.
//!
//! | the leader | hands over to |
//! |---|---|
//! | could stay: it follows priorities or versions, or a request | a voter that can serve. Otherwise it stays |
//! | must go: it is a witness, stalled, not ready, leaving, or has an obstacle and is asked | the fittest voter |
//!
//! Elections do not ask, so a cluster whose nodes all have one trouble still has a leader.

use crate::consensus::NodeId;
use crate::model::status::health::Problem;
use crate::node::{Node, World};

/// The better comes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    /// It would not even campaign.
    Declines,
    /// It would lead, and refuse or delay clients.
    Hindered,
    /// Its server needs a moment.
    Slow,
    Fit,
}

impl Node {
    /// The fitness of a peer, and what follows its name in a sentence if it cannot serve. One that tells nothing is fit.
    pub(super) fn assess(&self, id: NodeId, now_us: u64) -> (Fitness, &'static str) {
        let (facts, health) = (self.peers.facts_of(id), self.recent_health(id, now_us));
        // Facts tell of a recovery at once, and health reports make up for a lost frame.
        let is_troubled = !self.has_no_trouble(id);
        match (health.and_then(|health| health.problem), facts.and_then(|facts| facts.outlook.obstacle)) {
            (Some(problem), _) if problem.abstains() && is_troubled => (Fitness::Declines, problem.phrase()),
            (Some(problem @ Problem::Trouble), _) if is_troubled => (Fitness::Hindered, problem.phrase()),
            (Some(problem @ (Problem::Copy | Problem::DiskFull | Problem::Repairing)), _) => {
                (Fitness::Hindered, problem.phrase())
            }
            (_, Some(obstacle)) => (Fitness::Hindered, obstacle.phrase()),
            (Some(Problem::Loading | Problem::Executing), _) => (Fitness::Slow, ""),
            _ if health.is_none() && is_troubled => (Fitness::Hindered, "has reported a stall or an error"),
            _ => (Fitness::Fit, ""),
        }
    }

    pub(super) fn fitness_of(&self, id: NodeId, now_us: u64) -> Fitness {
        self.assess(id, now_us).0
    }

    pub(crate) fn can_serve(&self, id: NodeId, now_us: u64) -> bool {
        self.fitness_of(id, now_us) > Fitness::Hindered
    }

    /// Whether this leader is no better than a voter that cannot serve.
    pub(super) fn is_hindered<W: World>(&self, world: &W) -> bool {
        self.settings.witness
            || self.abstains()
            || self.has_full_disk(world)
            || self.outlook_of(self.id).is_some_and(|outlook| outlook.obstacle.is_some())
    }

    pub(crate) fn has_no_trouble(&self, id: NodeId) -> bool {
        self.peers.facts_of(id).is_none_or(|facts| !facts.abstains && facts.trouble.is_empty())
    }
}
