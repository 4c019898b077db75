//! The judges beside the history of the clients. `tests/controls/` makes each of them fail.

pub mod backups;
pub mod changes;
pub mod logins;
pub mod logs;
pub mod observer;
pub mod patient;
pub mod replica;
pub mod restore;
pub mod settings;
pub mod silence;
pub mod warden;
