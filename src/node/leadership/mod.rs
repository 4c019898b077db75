//! When and how a leader hands over to another node.
//!
//! `handover.rs` has the stages. The threads and the target take these steps:
//!
//! ```text
//!   raft thread                                        main thread                        target
//!    Transfer: is the target near the end of the log?
//!    Seal --------------------------------------------> batch of this turn is closed
//!                                                       CLIENT PAUSE ALL, gate sealed
//!    <------------------------------- Sealed { offset } stream ends at this byte
//!    read the stream to offset, propose, commit,
//!    release every batch ------------------------------> held clients are answered
//!    target holds all of it: core, Transfer -------------------------------------------> TimeoutNow
//!    <---------------------------------------------------------------------------------- Vote, AppendEntries
//!    requester: +OK;  Demote, Follow ------------------> REPLICAOF feed, from offset + 1;
//!                                                       CLIENT UNPAUSE: -MOVED to the target
//! ```
//!
//! * The seal uses the server's own pause. That holds back all commands, including those of an open transaction. It
//!   also stops expiry and eviction, whose effects would otherwise follow the last byte. Nothing may be replicated
//!   during a pause, so the sealed stream ends at an offset instead of a mark.
//! * The seal waits until the capture link has requested the stream. Before that the link is an ordinary client, which
//!   the pause would block.
//! * The main thread stays sealed until the successor is known, for at most half a second, so that it can redirect its
//!   clients.
//! * Until the core starts the transfer, `Unseal` can undo every step at the cost of a short pause. During the transfer
//!   the stream is not read. Effects that still arrive are proposed if the transfer fails, and rolled back if it
//!   succeeds.
//! * A target obeys `TimeoutNow` at its next tick. Any later message from the leader cancels it, and the leader repeats
//!   it after each heartbeat. So a paused target that reads it after the transfer was abandoned does not depose the
//!   leader.
//! * The server has no event for the start of a shutdown. So while this node leads, the filter wraps `SHUTDOWN`, and a
//!   handler delays SIGTERM.
//! * A stalled node votes but does not campaign, even after `TimeoutNow`.

mod backoff;
mod fitness;
mod handover;
pub(super) mod mixed_versions;
mod not_ready;
mod placement;
mod watchdog;

use handover::Handover;
use mixed_versions::MixedVersions;
use not_ready::NotReady;
use placement::Placement;
use watchdog::Watchdog;

/// The hand-over in progress, and the four observers that can start one.
#[derive(Default)]
pub(super) struct Leadership {
    pub handover: Handover,
    pub watchdog: Watchdog,
    /// The self-test of the gate has failed.
    pub is_unfit: bool,
    not_ready: NotReady,
    mixed_versions: MixedVersions,
    placement: Placement,
}

impl Leadership {
    pub fn deadline_us(&self) -> u64 {
        self.handover.deadline_us().min(self.watchdog.deadline_us())
    }
}
