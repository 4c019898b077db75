//! The module itself: the only room with FFI, and the only one that knows Redis from the inside.
//!
//! All callbacks run on the server's main thread. None of them waits: for the disk, for a peer, or for the raft
//! thread. What the main thread decides alone is small: whether the gate is open, and whose replies it holds.

mod acl;
mod addresses;
mod admin;
mod blocking;
mod child;
mod config_file;
mod crash;
mod data;
mod descriptors;
mod digest;
mod event_loop;
mod existing_data;
mod feed_errors;
mod ffi;
mod filter;
mod follower_reads;
mod foreign;
mod forwarding;
mod gate;
mod host;
pub mod info;
mod load;
mod logger;
mod main_thread;
pub mod module_settings;
mod native_blocking;
mod open_files;
mod quirks;
mod saved_files;
mod sender;
mod server_settings;
mod shutdown;
mod signals;
mod snapshot;
mod symbols;
mod timers;
mod tls;
mod topology;
mod transactions;
mod wait;
