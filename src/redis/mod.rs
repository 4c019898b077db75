//! The Redis module itself: the only code that uses FFI or depends on the server's internals.
//!
//! All callbacks run on the server's main thread, and none waits for the disk, a peer or the raft thread. The main
//! thread decides little on its own: whether the gate is open, and which replies are held.

mod acl;
mod addresses;
mod admin;
mod blocking;
mod child;
mod client_list;
mod config_file;
mod crash;
mod data;
mod descriptors;
mod digest;
mod disk_space;
mod encoded_reply;
mod event_loop;
mod existing_data;
mod feed_errors;
mod ffi;
mod filter;
mod follower_reads;
mod foreign;
mod forwarding;
mod founding;
mod gate;
mod health;
mod host;
mod import;
pub mod info;
mod load;
mod logger;
mod main_thread;
mod marks;
mod metrics;
pub mod module_settings;
mod native_blocking;
mod once;
mod open_files;
mod pause;
mod placeholder;
mod quirks;
mod reload;
mod saved_files;
mod seeds;
mod sender;
mod sentinel;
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
