//! Inspects the machine that a node runs on: its addresses, disks and memory, and the server's program and files.
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

pub mod addresses;
pub mod checker;
pub mod disks;
pub mod existing_data;
pub mod lookout;
pub mod memory;
pub mod network;
pub mod program;
pub mod room;
pub mod scheduler;
pub mod users_file;
