//! When and how a leader hands over to another node.

pub(super) mod handover;
pub(super) mod mixed_versions;
pub(super) mod not_ready;
pub(super) mod watchdog;
