//! What a node of redis-raft keeps on disk: its [`log`] and its [`snapshot`]s.
//!
#![doc = include_str!("../README.md")]
#![deny(unsafe_code)]

#[doc(hidden)]
pub mod halt;
#[doc(hidden)]
pub mod limits;
pub mod log;
pub mod snapshot;
