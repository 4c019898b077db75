//! Operations on the server's dataset at an exact position of the log, such as dumps, digests and rollbacks.

pub mod digest;
pub mod failures;
pub mod implicit_deletions;
mod module_values;
pub mod recording;
pub mod rollback;
pub mod slices;
pub mod snapshot;
