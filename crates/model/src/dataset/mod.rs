//! What nodes exchange to compare their datasets, to mend them, and to roll keys back.

pub mod blessing;
pub mod digest;
pub mod failures;
pub mod rollback;
pub mod slices;
