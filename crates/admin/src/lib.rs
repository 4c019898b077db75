//! The decisions behind an administrator's commands: what their words mean, and the steps of those that take several.
//! `redis/admin/` carries them out.
//!
//! | part | job |
//! |---|---|
//! | `membership.rs`, `relocation.rs`, `changes.rs` | the arguments of commands, and some of their replies |
//! | `watch.rs` | the arguments of `RAFT.WATCH`, and which changes its user may see |
//! | `past.rs` | who may use the commands that show former values |
//! | `founding.rs`, `import.rs` | whether `INIT` or `JOIN` may begin, and whether an import is complete |
//! | `bootstrap/`, `seeds.rs` | the bootstrap by `raft.seeds`: the election of a founder, and when a node takes part |
//! | `second_cluster.rs` | whether a seed is in a cluster already: before an `INIT`, and on a member |
//! | `takeover.rs`, `fence.rs` | the takeover of a master that still takes writes |
//! | `shutdown.rs` | the steps of a shutdown |
//! | `audit.rs` | the lines of the server's log that say who has sent a command |
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

pub mod audit;
#[doc(hidden)]
pub mod bootstrap;
pub mod changes;
pub mod fence;
pub mod founding;
pub mod import;
pub mod membership;
pub mod past;
pub mod relocation;
pub mod retirement;
pub mod second_cluster;
pub mod seeds;
pub mod shutdown;
pub mod takeover;
pub mod watch;
