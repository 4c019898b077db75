//! What gives a command one result everywhere: on each node, and each time that the log is replayed.

pub mod append_only;
pub mod feed_errors;
pub mod field_expiry;
pub mod modules;
pub mod results;
pub mod vector_sets;
