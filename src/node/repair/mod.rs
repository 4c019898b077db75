//! Repair from other nodes: of damaged log entries, and of a dataset that differs.

pub(super) mod datasets;
pub(super) mod entries;
