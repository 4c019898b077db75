//! The Raft thread of a node, which joins consensus, log and links, and its counterpart in a gateway.
//!
//! This crate is internal to redis-raft, and changes without notice. docs/internals/architecture.md describes it.
#![forbid(unsafe_code)]

use redisraft_common::*;

pub mod gateway;
pub mod node;
