//! Whether a voter would serve clients if it led. Every choice of a successor asks here.
//!
//! | the leader | hands over to |
//! |---|---|
//! | could stay: it follows priorities or versions, or a request | a voter that can serve. Otherwise it stays |
//! | must go: it is a witness, stalled, not ready, leaving, or ineligible to lead and asked | the fittest voter |
//!
//! Elections do not ask, so a cluster whose nodes all have one trouble still has a leader.

use crate::frames::NodeMetadata;
use redisraft_model::status::health::{Health, Problem};

/// The better comes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    /// It would not even campaign.
    Declines,
    /// It would lead, and refuse or delay clients.
    Hindered,
    /// Its server needs a moment.
    Slow,
    Fit,
}

/// The fitness of a peer, and what follows its name in a sentence if it cannot serve. One that reports nothing is fit.
pub(super) fn assess(metadata: Option<&NodeMetadata>, health: Option<&Health>) -> (Fitness, &'static str) {
    // Metadata shows a recovery at once, and health reports make up for a lost frame.
    let is_troubled = is_troubled(metadata);
    match (
        health.and_then(|health| health.problem),
        metadata.and_then(|metadata| metadata.preflight.ineligibility),
    ) {
        (Some(problem), _) if problem.abstains() && is_troubled => (Fitness::Declines, problem.phrase()),
        (Some(problem @ Problem::Trouble), _) if is_troubled => (Fitness::Hindered, problem.phrase()),
        (Some(problem @ (Problem::Cloned | Problem::DiskFull | Problem::Repairing)), _) => {
            (Fitness::Hindered, problem.phrase())
        }
        (_, Some(ineligibility)) => (Fitness::Hindered, ineligibility.phrase()),
        (Some(problem @ Problem::Loading), _) if metadata.is_some_and(|it| it.abstains) => {
            (Fitness::Declines, problem.phrase())
        }
        (Some(Problem::Loading | Problem::Executing), _) => (Fitness::Slow, ""),
        _ if health.is_none() && is_troubled => (Fitness::Hindered, "has reported a stall or an error"),
        _ => (Fitness::Fit, ""),
    }
}

/// Whether a peer's metadata reports a stall or an error.
pub(super) fn is_troubled(metadata: Option<&NodeMetadata>) -> bool {
    metadata.is_some_and(|metadata| metadata.abstains || !metadata.trouble.is_empty())
}
