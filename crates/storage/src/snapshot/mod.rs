//! Snapshots on disk: an RDB that the server wrote, and a sidecar that describes it.
//!
//! In the log's directory, `snapshot-<index>-<term>.rdb` is the dataset with the effects of all entries up to `index`.
//! `snapshot-<index>-<term>.about` holds its position, members, cluster, size and checksum ([`About`]).
//!
//! ```text
//!   .rdb.tmp written, fsync      .rdb named, directory fsync      .about named, directory fsync
//!   ---------|----------------------------|-------------------------------|------------------------> older pairs go
//!            '-- removed at start         '-- removed at start            '-- there is a snapshot
//! ```
//!
//! Renaming the sidecar is the commit point, and the sidecar is removed first when a pair is removed. A snapshot from a
//! peer takes the same steps. No file gets its final name before its checksum is verified, and before the store's
//! [`Loader`], if it has one, has read it.
//!
//! If a node can start without a damaged pair, that pair gets the ending `.damaged`, and is removed with the older
//! pairs.
//!
//! [`Store`] runs one [`Job`] at a time and blocks on the disk, so it has a thread of its own. It knows only the header
//! and the final checksum of an RDB, and only index and term of Raft. docs/internals/log-format.md has the byte tables.

mod about;
mod dump;
mod error;
mod given;
mod job;
mod label;
mod loader;
mod loads;
mod parts;
mod readers;
mod receive;
mod store;
mod survey;

pub use crate::log::disk::removal::{Removal, STEP_PAUSE};
pub use about::{ABOUT_MAX_BYTES, About, Id};
pub use dump::{DumpHead, VALKEY_STREAM, packing, plain_compression};
pub use error::SnapshotError;
pub use given::{GivenDump, Unusable};
pub use job::{Done, Draft, Job, WaitingReads};
pub use label::{Label, config_field, copy_labelled, copy_with_config, split_config};
pub use loader::{Loader, NotLoaded, Reading};
pub use loads::PastLoads;
pub use store::{Opened, Store};
pub use survey::{Depth, survey};
