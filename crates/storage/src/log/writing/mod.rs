//! Writing the log: the sync thread, and the helper thread that keeps segments ready for it.
//!
//! `sync_thread` takes write batches from `queue` and gives them to `writer`, which appends to the `active` segment.
//! `helper` makes the next segments (`prepare`), from purged ones if there are any (`pool`), and fills
//! them (`zeros`).

pub mod active;
mod buffer;
pub mod erasure;
pub mod full_disk;
pub mod helper;
mod huge_page;
pub mod pool;
pub mod prepare;
pub mod queue;
pub mod sync_thread;
pub mod unrepaired;
pub mod writer;
pub mod zeros;
