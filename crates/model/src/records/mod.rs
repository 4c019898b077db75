//! What the log holds beside the effects of commands: *control records* among those effects, and entries of our own.

pub mod authors;
pub mod carried;
pub mod failures;
pub mod implicit_deletions;
pub mod notifications;
pub mod origin;
pub mod receipts;
pub mod restore_point;
pub mod timestamp;
