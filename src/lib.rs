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
//! The other modules are public for the project's own tool and tests, and change without notice.
//! docs/internals/architecture.md describes them.
#![deny(unsafe_code)]

#[doc(inline)]
pub use redisraft_consensus as consensus;
#[doc(inline)]
pub use redisraft_resp as resp;
#[doc(inline)]
pub use redisraft_storage::{log, snapshot};
pub mod recover;

#[doc(hidden)]
pub use {
    redisraft_commands::{config, keyspace, replay, server},
    redisraft_common::{halt, limits, link, model, random, slices, text, threads},
    redisraft_driver::{gateway, node},
};

#[doc(hidden)]
pub mod admin;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod forming;
#[doc(hidden)]
pub mod groups;
#[doc(hidden)]
pub mod machine;
#[doc(hidden)]
pub mod replicas;
#[doc(hidden)]
pub mod restore;
#[doc(hidden)]
pub mod views;

#[cfg(feature = "redis")]
mod redis;
