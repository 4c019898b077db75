//! What this node knows about its peers outside of consensus.

pub(super) mod dialects;
pub mod facts;
pub(super) mod failure_detector;
pub(super) mod warnings;
