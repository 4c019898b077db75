//! redis-raft: a module that makes a group of stock `redis-server` processes one linearizable Redis.
//!
//! Imports between the modules go in one direction:
//! `redis -> {machine -> server -> replicas, forming} -> node -> {consensus, snapshot -> log, link -> resp}`,
//! `{backup, recover} -> node`, `redis -> restore -> {server, backup}`, `redis -> groups -> server`.
//! See docs/internals/architecture.md.
#![deny(unsafe_code)]

pub use redisraft_consensus as consensus;
pub use redisraft_consensus::random;
pub use redisraft_resp as resp;
pub use redisraft_storage::{halt, log, snapshot};

pub mod backup;
pub mod forming;
pub mod groups;
pub mod limits;
pub mod link;
pub mod machine;
pub mod model;
pub mod node;
pub mod recover;
#[cfg(feature = "redis")]
mod redis;
pub mod replicas;
pub mod restore;
pub mod server;
