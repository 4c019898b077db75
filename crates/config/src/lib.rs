//! Reads and reviews the configuration: the module's arguments, the server's files, and what `CONFIG` is about to set.
//! `redis/config/` applies the results.
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

pub mod config_lines;
pub mod ignored_commands;
pub mod options;
pub mod output_limit;
pub mod removed_commands;
pub mod replication_tls;
pub mod reviewed_settings;
pub mod rewritten_config;
pub mod saved_files;
pub mod secret_arguments;
pub mod server_defaults;
pub mod staged_settings;
