//! A small model of Redis and the module's main thread, which the driver cannot tell from the real ones.
//!
//! The model executes commands one by one in the turns of an event loop, and writes their effects to a stream with
//! exact offsets. As a replica it applies whole commands, resumes a cut link at the next byte, and becomes a master
//! at that offset under a new id. The order of a turn and the dumps follow `src/redis/`. All decisions on commands,
//! replies and roles are the real ones of the crate `frontend`.
//!
//! Each server yields in the middle of commands, and expires keys after its executed batch is closed.

mod blocking;
mod calls;
mod commands;
pub mod dataset;
pub mod defects;
pub mod dump;
mod filter;
mod forwarding;
mod gateway;
mod interruptions;
pub mod keyspace;
mod maxmemory;
mod output;
mod reads;
mod receipts;
mod replica;
mod restoring;
mod roles;
mod rollback;
mod server;
pub mod slices;
mod slots;
mod stream;
mod subscriber;

pub use commands::{FIRST_TAGGED, Reply, Request, Step, read, slot_of};
pub use dataset::Dataset;
pub use receipts::nonce_of;
pub use replica::Applied;
pub use server::{Delivery, Outcome, Server, Turn};

/// A local link that somebody cuts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kill {
    Feed,
    Capture,
}
