//! Deterministic simulation of whole clusters. Consensus, driver, wire format and log run unchanged, one step at a time.
//! The network, disks, clocks, servers and clients are simulated from one seed, so a failure repeats exactly.
//!
//! ```text
//!   plan (which faults exist) --> faults ----.
//!                                            v
//!   clients --> servers <--links--> nodes  simulation (queue of events)
//!      |           |                  |  `--> network --> other nodes
//!      v           v                  v
//!   history     datasets            store --> disk
//!      `-----------'--> judge <-------'
//! ```
//!
//! * Real code: `redisraft::{consensus, node, log, snapshot, resp, backup, restore}`, and the dispatch, forwarding,
//!   gate, pause and roles of `redisraft::server`.
//! * Models: the server and its calls into the module (`redis/`), the local links, the raft thread's loop
//!   (`process.rs`), machines, network, disks and clients.
//! * A seed has two phases. The first injects faults. In the second the cluster must converge and answer within a
//!   bound (`liveness.rs`).
//! * Each seed draws which features of the product are on (`features.rs`). With `groups` it has several clusters,
//!   which move slots to each other (`groups/`).

pub mod backups;
pub mod client;
pub mod clock;
pub mod copies;
pub mod coverage;
pub mod crashing;
pub mod cutting;
pub mod digests;
pub mod disk;
pub mod durable;
pub mod eviction;
pub mod faults;
pub mod features;
pub mod forks;
pub mod forming;
pub mod forwarder;
pub mod groups;
mod growth;
pub mod history;
pub mod joining;
pub mod judge;
pub mod leases;
pub mod links;
pub mod liveness;
pub mod losing;
mod machine;
pub mod membership;
pub mod memory;
pub mod messages;
pub mod moving;
pub mod network;
pub mod node_roles;
pub mod plan;
pub mod process;
pub mod queue;
pub mod random;
pub mod redis;
pub mod restarts;
pub mod restores;
pub mod restoring;
pub mod runner;
pub mod shapes;
pub mod sharing;
pub mod simulation;
pub mod snapshots;
pub mod store;
pub mod tally;
pub mod threads;
pub mod trace;
pub mod traffic;
pub mod wire;
pub mod world;
pub mod worst;

pub use simulation::Simulation;
