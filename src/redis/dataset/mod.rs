//! Work on the dataset at one position of the log.

pub mod digest;
mod feed_errors;
mod module_values;
pub mod rollback;
pub mod slices;
pub mod snapshot;
