//! What is on disk: the log, snapshots, recovery, and the files of released versions.

#[path = "../alone/mod.rs"]
mod alone;
mod support;

mod damage;
mod direct;
mod directory;
mod faults;
mod format;
mod full_disk;
mod holes;
mod inline;
mod large;
mod memory;
mod purge;
mod recover;
mod released;
mod released_api;
mod replace;
mod rotation;
mod slow_reads;
mod snapshot_store;
mod sparse;
mod store;
