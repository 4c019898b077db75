//! redis-raft: a module that makes a group of stock `redis-server` processes one linearizable Redis.
//!
//! These five modules are the crate's API. Their public items keep their paths and signatures in every release.
//!
//! | module | subject | also a crate |
//! |---|---|---|
//! | [`consensus`] | Raft as a pure state machine | `redisraft-consensus` |
//! | [`log`] | the log on disk | `redisraft-storage` |
//! | [`snapshot`] | snapshots on disk | `redisraft-storage` |
//! | [`resp`] | parsing and writing RESP | `redisraft-resp` |
//! | [`recover`] | a new cluster from the files of one node | |
//!
//! The other crates of the project are internal, and change without notice. docs/internals/architecture.md describes
//! them.
#![deny(unsafe_code)]

#[doc(inline)]
pub use redisraft_consensus as consensus;
#[doc(inline)]
pub use redisraft_resp as resp;
#[doc(inline)]
pub use redisraft_storage::{log, snapshot};
pub mod recover;

#[cfg(feature = "redis")]
mod redis;
