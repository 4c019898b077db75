//! The backup directory: labelled dumps, and the committed entries after them.
//!
//! ```text
//!   <raft.backup-dir>/raft-<cluster id>-<history>/
//!       backup-20261223T000002Z-81200.rdb           the dataset of entry 81200, taken at that time
//!       log-00000000000000081201-5f0c22a1.entries   the entries from 81201 on
//!       point-20261223T000009Z-5f0c22a1.note        a restore point of all groups
//!       <one of these>.damaged                      that file was found damaged later
//!       retention-20261223T000002Z-7-604800.note    the retention of node 7 at that time, in seconds
//! ```
//!
//! A cluster that was restored may have the id of the former one, so the name of a folder also tells their histories
//! apart. Within a history a committed entry is the same on every node. Any node may therefore add files, without a
//! lock, and files of entries may overlap.
//!
//! * K1 A dump gets its name only after it is durable, and was read back with the right checksum. It is the copy of
//!   a snapshot that the server's loader has read.
//! * K2 So does a file of entries, which is closed by then and never changes. One that is cut serves up to the cut.
//! * K3 A moment is rebuilt from one dump and an unbroken run of entries, all verified and of one history, or it is
//!   refused.
//!
//! [`Catalog`] reads a directory, and [`Writer`] fills it, when `worker.rs` says so. docs/internals/log-format.md has the bytes.
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

mod catalog;
mod clock;
pub mod copy_status;
mod directory;
mod divergence;
mod entries;
mod error;
mod folder;
mod gaps;
mod log_file;
mod merge;
mod names;
mod points;
mod retention;
mod room;
mod schedule;
mod scrub;
#[cfg(test)]
mod tests;
mod thread;
mod unread;
mod worker;
mod writer;

pub use catalog::{Catalog, Entries, Moment, Past};
pub use clock::{Second, Span, utc};
pub use directory::{Directory, Mount};
pub use error::{BackupError, Gap};
pub use folder::{Backup, Folder, Reach};
pub use thread::LocalNode;
pub use unread::Unread;
pub use worker::{BackupWorker, Source};
pub use writer::{Dump, Writer};
