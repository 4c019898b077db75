//! Decides what becomes of the commands of clients: which are executed, forwarded or refused, and when a reply may leave.
//!
//! This crate is internal to redis-raft, and changes without notice. docs/internals/architecture.md describes it.
#![forbid(unsafe_code)]

use redisraft_common::*;

pub mod config;
pub mod keyspace;
pub mod replay;
pub mod server;
