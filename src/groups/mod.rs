//! The calls by which the groups of a deployment reach each other, as clients of their Redis ports.
//!
//! ```text
//!   the target's leader                                     the source's leader
//!   main thread       mover                                 main thread
//!   NEXT     <-- begins an attempt
//!                     FACTS, and the end of the log  -->
//!   PUT      <--      SCAN                           -->    a slice of the keys, with their values
//!   PUT      <--      RAFT.CHANGES, STATES           -->    rounds, until one is short
//!                     FENCE                          -->    clients of the slots wait
//!   PUT      <--      RAFT.CHANGES, STATES           -->    up to the write of that fence
//!   OWN      <--      SYNC                           -->    the higher version ends the fence
//! ```
//!
//! The words in capitals are steps of the command `RAFT.STEP`. Their replies pass the gate, so a group tells only what it
//! has committed. `server/slots/` has the invariants.
//!
//! | part | job | sockets and threads |
//! |---|---|---|
//! | `steps/` | what a leader does for each step | no |
//! | `mover/` | brings slots here, and drives the sweep | no |
//! | `envoy.rs` | exchanges maps with one other group | no |
//! | `orders/` | `RAFT.GROUP` and `RAFT.SLOTS` | `run.rs` |
//! | `messages.rs`, `users.rs` | pass messages and users on to other groups | yes |
//! | `line.rs`, `desk.rs` | the connections, and the threads that run all this | yes |

pub mod call;
pub mod desk;
pub mod envoy;
mod facts;
pub mod line;
mod messages;
pub mod mover;
pub mod orders;
mod records;
pub mod steps;
pub mod users;

/// For the targets of `fuzz/`.
#[doc(hidden)]
pub mod fuzz {
    pub use crate::groups::facts::Facts;
    pub use crate::groups::mover::backlog::Backlog;
    pub use crate::groups::records::Record;
}
