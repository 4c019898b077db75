//! Makes commands deterministic: a command must have the same result on each node, and at each replay of the log.

pub mod append_only;
pub mod conditions;
pub mod feed_errors;
pub mod field_expiry;
pub mod fieldsets;
pub mod modules;
pub mod results;
pub mod trim_bounds;
pub mod vector_sets;
