//! `RAFT.RESTORE`: returns the running cluster to a backup or to a past moment.
//!
//! ```text
//!   the node that is asked, on a thread of its own                          the leader's main thread
//!
//!   dump + entries --> a second server --> records in a file --- compare --> |
//!   (history.rs)       (past.rs)           (records.rs)      <-- the plan    | stage/
//!                                                CONFIRM     --- records --> |
//!   what undoes it <-- its own log <------------------------------- one transaction, which ends with a receipt
//!   (undo.rs)
//! ```
//!
//! The past enters the log as ordinary writes, so nodes of any release, external replicas and backups need to know nothing.
//!
//! * U1 A plan changes nothing.
//! * U2 The data of clients changes in one transaction. Its effect does not depend on the comparison of the plan, so
//!   writes between plan and confirmation cannot make it wrong.
//! * U3 The log gets one receipt that says "done", or one that says "abandoned" and then none that says "done".
//! * U4 The transaction is sent only while this node records what undoes it.
//!
//! `keep_later.rs` undoes one mistake, and keeps the writes after it. `beside.rs` names the former values of the keys
//! that were written.
//!
//! `step.rs` has the requests to the leader, `auth.rs` says who may send them, and `ownership.rs` what they may do in a
//! group. `gaps.rs` finds what a node lacks of the past. `platform.rs` has the clocks, threads and connections, which the
//! simulator replaces.
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

pub mod auth;
mod beside;
mod command;
pub mod deployment;
mod expiry;
pub mod failures;
mod files;
mod gaps;
mod given_dump;
pub mod given_time;
mod history;
mod job;
mod keep_later;
mod key_set;
mod later_users;
mod leader;
pub mod maxmemory;
mod mistake;
mod moment;
pub mod new_cluster;
mod ownership;
mod past;
pub mod past_dump;
mod plan;
pub mod platform;
mod program;
mod receipt;
mod records;
mod retries;
pub mod stage;
mod state;
pub mod step;
mod too_old;
mod undo;

pub use command::RestoreCommand;
pub use job::{Local, Restorer, Site};
pub use past::{COPIED_SETTINGS, PAST_FILE, Recipe};

/// For the targets of `fuzz/`.
#[doc(hidden)]
pub mod fuzz {
    pub use crate::mistake::{Mistake, Until};
    pub use crate::moment::{Moment, Search};
    pub use crate::ownership::Moved;
    pub use crate::plan::LeaderInfo;
    pub use crate::receipt::Receipt;
    pub use crate::records::Record;
}
