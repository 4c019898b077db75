//! Errors that the server meets in its feed while its node is a learner.
//!
//! A voter's server ends itself then (`propagation-error-behavior`, see `settings`). A learner's goes on, so that nobody starts
//! it again and again, and its node can say why it gets no vote. Its dataset is not the log's any more: no read, dump or
//! `RAFT.APPLIED` counts from there on, until it is replaced.

use super::ffi::{self, Context};
use super::main_thread::MainThread;
use super::server_settings;
use crate::consensus::Index;
use crate::node::bridge::ToNode;
use std::cell::Cell;

#[derive(Default)]
pub struct FeedErrors {
    /// The server skips errors, and they are counted.
    are_counted: Cell<bool>,
    /// As many as there were before the feed began.
    before: Cell<u64>,
    are_met: Cell<bool>,
}

impl FeedErrors {
    /// The server is about to be given a dataset.
    pub fn begin(&self, ctx: Context, state: &MainThread) {
        // The first entries that a learner gets are of a time before it was a member.
        let has_vote = state.bridge.status().is_voting();
        self.are_counted.set(!has_vote && !server_settings::skips_errors(ctx));
        self.before.set(count(ctx));
        self.are_met.set(false);
        server_settings::own_errors(ctx);
    }

    pub fn are_counted(&self) -> bool {
        self.are_counted.get()
    }

    pub fn are_met(&self) -> bool {
        self.are_met.get()
    }

    /// The entries up to `through` were executed. False: not all of them.
    pub fn check(&self, ctx: Context, state: &MainThread, through: Index) -> bool {
        if self.are_counted.get() && !self.are_met.get() {
            if count(ctx) > self.before.get() {
                self.are_met.set(true);
                state.bridge.tell_raft(ToNode::NotExecuted { through });
            } else if state.bridge.status().is_voting() {
                self.are_counted.set(false);
                server_settings::own_errors(ctx);
            }
        }
        !self.are_met.get()
    }
}

/// Errors that the server would have sent to its master.
fn count(ctx: Context) -> u64 {
    let info = ffi::call(ctx, &["INFO", "stats"]).map(|info| info.text()).unwrap_or_default();
    let count = info.lines().find_map(|line| line.strip_prefix("unexpected_error_replies:"));
    count.and_then(|count| count.trim().parse().ok()).unwrap_or(0)
}
