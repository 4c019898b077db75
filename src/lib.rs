//! redis-raft: a module that makes a group of stock `redis-server` processes one linearizable Redis.
//!
//! Imports between the modules go in one direction:
//! `redis -> {machine -> server -> replicas, forming} -> node -> {consensus, snapshot -> log, link -> resp}`,
//! `{backup, recover} -> node`, `redis -> restore -> {server, backup}`, `redis -> groups -> server`.
//! See docs/internals/architecture.md.
#![deny(unsafe_code)]

pub mod backup;
pub mod consensus;
pub mod forming;
pub mod groups;
pub mod halt;
pub mod limits;
pub mod link;
pub mod log;
pub mod machine;
pub mod node;
pub mod random;
pub mod recover;
#[cfg(feature = "redis")]
mod redis;
pub mod replicas;
pub mod resp;
pub mod restore;
pub mod server;
pub mod snapshot;
