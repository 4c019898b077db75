//! A *gateway* (`raft.gateway yes`) is a server beside an application that forwards all data commands to the leader. A
//! gateway is not a member, and has no log. Instead it *taps* a member: it polls that member with `RAFT.TAP` for what a
//! member learns from its own log.
//!
//! ```text
//!   main thread          raft thread                              the cluster
//!    a command ---------> forwarding links -----------------------> the leader's server
//!    a batch of reads is endorsed <-------------------------------- the near member's server
//!    leader, users, messages, receipts <---- thread raft-tap <----- a member, by RAFT.TAP with the next index
//!    changed keys, notifications <-----------'
//!    a login or barrier is confirmed <---- thread raft-logins <---- the same member, after a read index
//!    a new password is judged <-------- thread raft-tickets <------ the same member, by AUTH
//! ```
//!
//! | file | job |
//! |---|---|
//! | `machine.rs`, `events.rs` | the state machine that makes all decisions |
//! | `knowledge.rs` | updates what the gateway knows from a member's answer |
//! | `caches.rs` | when all keys are invalidated, and when a write has reached the caches |
//! | `setting.rs` | `CONFIG SET notify-keyspace-events` |
//! | `tickets.rs` | gets the tickets of its clients' logins, and gives them to the links and the tap |
//! | `route.rs` | which member to ask |
//! | `near/` | which member is near, by the times of its answers |
//! | `endorser/` | holds batches of reads on the raft thread until the near member has endorsed them |
//! | `endorsing.rs` | the request that both of these send |
//! | `seeds.rs` | whether a restart would find the cluster |
//! | `problem.rs` | why a member cannot be used |
//! | `probe.rs` | whether the leader would serve a command |
//! | `runtime.rs` | the threads, which carry the effects out |
//!
//! `node/timeline/taps.rs` is the member's side.
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

mod caches;
mod endorser;
mod endorsing;
mod events;
mod knowledge;
mod machine;
mod near;
pub mod probe;
mod problem;
mod route;
mod runtime;
mod seeds;
mod setting;
#[cfg(test)]
mod tests;
mod tickets;

pub use endorser::Endorser;
pub use endorsing::{ENDORSING_CONNECTION, Endorsing};
pub use events::{Answer, Call, Effect, Event, Issued, Line, LogIn, View};
pub use machine::Machine;
pub use probe::ProbeFailure;
pub use runtime::{Gateway, Wants};
