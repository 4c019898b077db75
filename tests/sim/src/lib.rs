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
//! * Real code: the crates `consensus`, `node`, `storage`, `resp`, `backup` and `restore`, the state machine of
//!   `gateway`, and the dispatch, forwarding, gate, pause and roles of `frontend`.
//! * Models: the server and its calls into the module (`redis/`), the local links, the raft thread's loop
//!   (`process.rs`), machines, network, disks and clients.
//! * A seed has two phases. The first injects faults. In the second the cluster must converge and answer within a
//!   bound (`liveness.rs`).
//! * Each seed draws which features of the product are on (`features.rs`). With `groups` it has several clusters,
//!   which move slots to each other (`groups/`).
//!
//! # Checks
//!
//! * The numbered invariants of the core hold after every turn.
//! * A term has one leader, which holds all committed entries. A committed entry never changes.
//! * No vote or acknowledgement leaves before the sender's disk holds it (`durable.rs`). No lease lasts into a later
//!   leadership, and no pairing that would confirm a read (`zones.rs`).
//! * Each dataset after `RAFT.APPLIED`, and each snapshot, equals a reference that is fed the committed entries.
//! * Synced data is there after a restart. Each executed batch is released or failed exactly once.
//! * The clients' history is linearizable. The requests of a connection are executed at most once, in order, and never
//!   if the client is told that they were not.
//! * Forwarding disconnects a client only at the bounds of docs/disconnects.md (`redis/receipts.rs`). A transaction that
//!   cannot be continued is not judged.
//! * No command is sent again after its client has closed, and none kills a third leader (`forwarding_faults.rs`). An idle
//!   node keeps no forwarding connections.
//! * No job is lost or doubled (`jobs.rs`). A subscriber of a gateway hears each answered message, or is disconnected.
//! * The seeds of `raft.seeds` found at most one cluster.
//! * The cluster converges after the faults (`liveness.rs`). The file of each feature has further checks.
//!
//! # Not simulated
//!
//! * The server itself and the FFI (`tests/server/`), and so the import and the takeover of a live server.
//! * Sockets and handshakes (`crates/net/tests/link/`, and the fuzz target `handshake`).
//! * `RAFT.ROTATE_SECRET`, and a disk that refuses a secret. `node/rotation/tests.rs` draws those.
//! * External replicas (the crate `replicas`), Sentinel, and the views such as `INFO` and `CLUSTER`.
//! * The connections of `net/forwarding/` and `net/client/`, of which there are only models.
//! * Long pipelines and replies, and so the flow control of forwarding. The cache of scripts, and `RAFT.ONCE`.
//! * Blocking commands other than `BLPOP`, those that the server blocks itself, and the wind-down of workers at a hand-over.
//! * The deadline of a forwarded `BLPOP`, which gets its whole timeout at each leader here, and `CLIENT UNBLOCK`.
//! * Messages at a follower or between groups, tracking, and a transaction that a follower aborts.
//! * The policies `allkeys-*` and `noeviction`, and the files of a bootstrap vote.
//! * A majority of machines that move at once, or one that moves after all its known peers were replaced. They may not
//!   find each other.
//! * A clone that a node admits without a majority.
//! * A disk that loses the last synced write of a log, or a restored backup whose missing entries other nodes lack too.
//!   The node cannot detect either, and nothing is promised.
//! * Whether a removed node learns of its removal when all its known peers are gone.
//! * What `backups/`, `restores/`, `gateways/` and `groups/` list.

pub mod backups;
pub mod bootstrap;
pub mod client;
pub mod clock;
pub mod clones;
pub mod coverage;
pub mod crashing;
pub mod cutting;
mod defects;
pub mod digests;
pub mod disk;
pub mod dumps;
pub mod durable;
pub mod eviction;
pub mod faults;
pub mod features;
pub mod forks;
pub mod forwarder;
pub mod forwarding_faults;
pub mod gateways;
pub mod groups;
mod growth;
pub mod history;
pub mod jobs;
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
mod redirects;
pub mod redis;
mod relocation;
pub mod restarts;
pub mod restores;
pub mod restoring;
pub mod runner;
pub mod secrets;
pub mod shapes;
pub mod sharing;
pub mod simulation;
pub mod small_map;
pub mod snapshots;
pub mod store;
pub mod tally;
pub mod threads;
pub mod trace;
pub mod traffic;
pub mod wire;
pub mod world;
pub mod worst;
pub mod zones;

pub use simulation::Simulation;
