//! The judges beside the history of the clients. `tests/controls/` makes each of them fail.
//!
//! Every judge also works beside the former release. [`former_faults`](crate::former_faults) has the only exceptions.

pub mod backups;
pub mod caches;
pub mod changes;
pub mod deadlines;
pub mod defects;
pub mod health;
pub mod impatient;
pub mod logins;
pub mod logs;
pub mod mistake;
pub mod observer;
pub mod patient;
pub mod poison;
pub mod replica;
pub mod resources;
pub mod restore;
pub mod scans;
pub mod settings;
pub mod silence;
pub mod succession;
pub mod warden;
pub mod watcher;
