//! How a node handles its stored files: the start, `recover`, and the files of released versions.

#[allow(dead_code, reason = "the tests of the log use the rest")]
#[path = "../../crates/storage/tests/log/support/mod.rs"]
mod support;

mod recover;
mod released;
mod start;
