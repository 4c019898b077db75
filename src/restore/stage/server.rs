//! The [`Dataset`] of a real server, as commands.

use super::{seal, Dataset, Value, Written, SEAL_KEY};
use crate::model::status::Status;
use crate::restore::ownership::{map_in, MAP_DATABASE};
use crate::restore::plan::Facts;
use crate::restore::records::flatten;
use crate::server::slots::{self, Map};
use crate::text::number;
use std::sync::Arc;

/// What the module can ask of the server that it runs in.
pub trait Server {
    /// Executes a command, and gives its reply as RESP to `read`. Returns `None` if the command cannot run there.
    fn call<T>(
        &self,
        database: u32,
        replicates: bool,
        words: &[&[u8]],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Option<T>;
    /// Whether the server has the command of this name in lower case.
    fn has(&self, name: &str) -> bool;
    /// The number of keys of each database.
    fn sizes(&self) -> Vec<u64>;
    /// Unlike a command, this counts no miss and sends no notification.
    fn string(&self, database: u32, key: &[u8]) -> Option<Vec<u8>>;
    fn info(&self, section: &str, field: &str) -> Option<String>;
    /// Empties [`Watch::written`](super::Watch::written).
    fn written(&self) -> Written;
    /// A count that grows with each evicted key, and never falls.
    fn evictions(&self) -> u64;
    /// Replicates the `DEL` of a key without executing it.
    fn replicate_deletion(&self, key: &[u8]);
    fn status(&self) -> Arc<Status>;
    /// `raft.main-stall-limit`.
    fn stall_limit_ms(&self) -> u64;
}

/// The words of the reply. Nil is an empty word.
fn run(
    server: &impl Server,
    database: u32,
    replicates: bool,
    command: &[&[u8]],
) -> Result<Vec<Vec<u8>>, String> {
    let mut words = Vec::new();
    match server.call(database, replicates, command, |mut reply| flatten(&mut reply, &mut words)) {
        Some(read) => read.map(|()| words).map_err(|error| error.to_string()),
        None => Err(format!("the leader cannot run {} in database {database}", command[0].escape_ascii())),
    }
}

/// The reply of one word, unless it is nil or empty.
fn read(server: &impl Server, database: u32, command: &[&[u8]]) -> Result<Option<Vec<u8>>, String> {
    Ok(run(server, database, false, command)?.pop().filter(|word| !word.is_empty()))
}

fn count(server: &impl Server, section: &str, field: &str) -> u64 {
    server.info(section, field).and_then(|text| text.parse().ok()).unwrap_or(0)
}

impl<S: Server> Dataset for S {
    fn facts(&mut self) -> Result<Facts, String> {
        if let Some(name) = ["dump", "pexpiretime", "restore", "scan"].iter().find(|name| !self.has(name)) {
            return Err(format!(
                "a restore needs {}, which rename-command has removed",
                name.to_ascii_uppercase()
            ));
        }
        let has_index = self.has("ft._list") && read(self, 0, &[b"FT._LIST"]) != Ok(None);
        // A follower stops at a database that it lacks.
        let (status, sizes) = (self.status(), self.sizes());
        let are_alike =
            !status.members.iter().flat_map(|it| it.differs.split(',')).any(|name| name == "databases");
        let has_commands = ["swapdb", "flushdb", "set", "get"].iter().all(|name| self.has(name));
        Ok(Facts {
            databases: sizes.len() as u32,
            sizes: (0..).zip(sizes).filter(|(_, keys)| *keys > 0).collect(),
            used_memory: count(self, "memory", "used_memory"),
            memory_limit: match count(self, "memory", "maxmemory") {
                0 => count(self, "memory", "total_system_memory"),
                limit => limit,
            },
            stall_limit_ms: self.stall_limit_ms(),
            can_swap: has_commands && !has_index && are_alike,
        })
    }

    fn map(&mut self) -> Result<Option<Map>, String> {
        match map_in(&self.string(MAP_DATABASE, slots::KEY).unwrap_or_default())? {
            Some(map) if map.is_suspended(&self.status().cluster_id) => {
                Err("this group does not know which slots are its own: run RAFT.GROUP RESUME first".into())
            }
            map => Ok(map),
        }
    }

    fn value(&mut self, database: u32, key: &[u8]) -> Result<Option<Value>, String> {
        let Some(dump) = read(self, database, &[b"DUMP", key])? else { return Ok(None) };
        let expiry = read(self, database, &[b"PEXPIRETIME", key])?;
        Ok(Some((dump, expiry.and_then(|word| number(&word)).unwrap_or(0))))
    }

    fn field(&mut self, database: u32, key: &[u8], field: &[u8]) -> Result<Option<Vec<u8>>, String> {
        read(self, database, &[b"HGET", key, field])
    }

    fn scan(&mut self, database: u32, cursor: u64, pattern: &[u8]) -> Result<(u64, Vec<Vec<u8>>), String> {
        let cursor = cursor.to_string();
        let command: [&[u8]; 6] = [b"SCAN", cursor.as_bytes(), b"MATCH", pattern, b"COUNT", b"1000"];
        let mut keys = run(self, database, false, &command)?;
        Ok((number(&keys.swap_remove(0)).ok_or("SCAN has given no cursor")?, keys))
    }

    fn functions(&mut self) -> Vec<u8> {
        read(self, 0, &[b"FUNCTION", b"DUMP"]).ok().flatten().unwrap_or_default()
    }

    fn take_written(&mut self) -> Written {
        self.written()
    }

    fn evicted_keys(&mut self) -> u64 {
        self.evictions()
    }

    fn sealed(&mut self) -> Vec<u32> {
        let is_sealed = |database: &u32| self.string(*database, SEAL_KEY) == Some(seal(*database));
        let in_use = (0..).zip(self.sizes()).skip(1).filter(|(_, keys)| *keys > 0);
        in_use.map(|(database, _)| database).filter(is_sealed).collect()
    }

    fn write(&mut self, database: u32, words: &[&[u8]]) -> Result<(), String> {
        run(self, database, true, words).map(drop)
    }

    fn delete(&mut self, database: u32, keys: &[&[u8]]) {
        let name: &[u8] = if self.has("unlink") { b"UNLINK" } else { b"DEL" };
        self.write(database, &[&[name], keys].concat())
            .expect("a leader can delete keys of its own databases");
    }

    fn log_deletion(&mut self, key: &[u8]) {
        self.replicate_deletion(key);
    }
}
