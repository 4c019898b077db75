//! The links between nodes, and the types that the threads of a node share.
//!
//! This crate is internal to redis-raft, and changes without notice. docs/internals/architecture.md describes it.
#![forbid(unsafe_code)]

pub use redisraft_consensus::{self as consensus, random};
pub use redisraft_resp as resp;
pub use redisraft_storage::{halt, log, snapshot};

pub mod limits;
pub mod link;
pub mod model;
pub mod slices;
pub mod text;
pub mod threads;
