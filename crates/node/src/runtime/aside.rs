//! The thread `raft-aside`, which takes long entries apart for the readers of the log (`timeline/studies.rs`).

use crate::AsideJob;
use redisraft_model::bridge::Bridge;
use redisraft_threads::CannotStart;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

/// The thread ends when the sender is dropped. It calls `wake` after each job.
pub(super) fn start(
    bridge: Arc<Bridge>,
    wake: impl Fn() + Send + 'static,
) -> Result<Sender<AsideJob>, CannotStart> {
    let (sender, jobs) = channel::<AsideJob>();
    redisraft_threads::spawn("raft-aside", move || {
        for job in jobs {
            job(&bridge);
            wake();
        }
    })?;
    Ok(sender)
}
