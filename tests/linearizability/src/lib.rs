//! Checks whether a history is linearizable: whether each operation can be given one moment between its request and its
//! reply, such that a single server that executes them in this order gives the same replies.
//!
//! The object is a *bundle*: a register, a counter, a list and a set, which a transaction may use together. Each value
//! must be written only once. Bundles are checked one by one, because a history is linearizable if and only if it is so
//! for each object (Herlihy and Wing 1990).

mod model;
mod search;
#[cfg(test)]
mod tests;

pub use model::{Event, Operation};
pub use search::{MAX_OPERATIONS, Verdict, judge};
