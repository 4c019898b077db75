//! This node's knowledge of its peers, outside of consensus.

mod facts;
pub(super) mod failure_detector;
mod health;
mod outlook;
mod presences;
mod warnings;

use facts::PeerFacts;
use failure_detector::FailureDetector;
use health::PeerHealth;
use outlook::OwnOutlook;
use presences::Presences;
use warnings::Warnings;

/// The reported facts and liveness of each peer.
#[derive(Default)]
pub(super) struct Peers {
    pub facts: PeerFacts,
    pub failures: FailureDetector,
    pub presences: Presences,
    outlook: OwnOutlook,
    health: PeerHealth,
    warnings: Warnings,
}

impl Peers {
    pub fn deadline_us(&self) -> u64 {
        self.facts.deadline_us().min(self.failures.deadline_us()).min(self.presences.deadline_us())
    }
}
