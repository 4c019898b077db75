//! Chaos on real servers: processes of `redis-server` with the module and the shipped configuration, under faults that a
//! seed draws, and clients whose history is checked for linearizability.
//!
//! ```text
//!   seed --> features, plan --> nemesis --> fleet: processes, proxy between them, shim (disk, clock)
//!                                             ^
//!                                  judges ----+
//!                                             |
//!                                workload --> clients --> record --> linearizability
//! ```
//!
//! A run makes a fresh cluster and plays its rounds. After each all faults are taken back, and within a bound the cluster
//! must answer, all nodes must hold the same dataset, and the [`judges`] must agree. In the end the backups must rebuild
//! the dataset, and the logs must be whole and agree.
//!
//! The bound is a minute. By then every node must be a sound member, with the leader's whole log and the same `DEBUG
//! DIGEST`.

pub mod cache;
pub mod chronicle;
pub mod client;
pub mod effects;
pub mod features;
pub mod fleet;
pub mod former_faults;
pub mod judges;
mod log_times;
pub mod nemesis;
pub mod plan;
pub mod record;
pub mod roster;
pub mod round;
pub mod session;
pub mod shim;
pub mod summary;
pub mod threads;
pub mod tls;
pub mod violation;
pub mod workload;
