//! Work on the dataset at one position of the log.

pub mod digest;
mod feed_errors;
pub mod lapses;
mod module_values;
pub mod recording;
pub mod rollback;
pub mod slices;
pub mod snapshot;
