//! The types that the raft thread, the main thread and their helpers exchange, and the formats that they share. Nothing
//! here imports `node/` or `net/`.
//!
//! | folder | holds |
//! |---|---|
//! | `bridge/` | the channel between the main thread and the raft thread |
//! | `links/` | the plain data of the links: identities, forwarded batches and their tags |
//! | `cluster/` | the members, their roles and their addresses |
//! | `status/` | the state of a node as plain data |
//! | `settings/` | every setting of a node |
//! | `shared_config/` | the users and settings that belong to the cluster |
//! | `effects/` | what the effects in the log do to keys |
//! | `records/` | what the log holds beside effects, such as control records |
//! | `dataset/` | what nodes exchange to compare datasets and to roll keys back |
//! | `replies/` | the replies that the module itself gives to clients |
//! | `server/` | the version and the capabilities of the server |
//! | `startup/` | what the module finds at load |
//! | `time/` | the clock of elections and leases, and a stopwatch |
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

pub mod bridge;
pub mod cluster;
pub mod dataset;
pub mod effects;
pub mod limits;
pub mod links;
pub mod records;
pub mod replies;
pub mod secret_label;
pub mod server;
pub mod settings;
pub mod shared_config;
pub mod startup;
pub mod status;
pub mod tap;
pub mod tickets;
pub mod time;
