//! Finds the `redis-check-rdb` that reads snapshots and backups for `verify --deep` and `backups --verify`.

use std::path::Path;

use redisraft_machine::checker::Checker;

const NAMES: [&str; 2] = ["redis-check-rdb", "valkey-check-rdb"];

pub const ADVICE: &str = "name the redis-check-rdb of the nodes' server with --checker";

/// A missing program is no error here. It fails the first check, and there may be none.
pub fn find(named: Option<&Path>) -> Checker {
    let installed = NAMES.into_iter().find(|name| which::which(name).is_ok());
    Checker::at(named.unwrap_or(Path::new(installed.unwrap_or(NAMES[0]))).into())
}
