//! The reads and writes of a restore at the leader, on top of [`LocalRedis`].

use super::{SEAL_KEY, Written, seal};
use crate::ownership::{MAP_DATABASE, map_in};
use crate::plan::LeaderInfo;
use crate::receipt::Receipt;
use redisraft_config::removed_commands::Feature;
use redisraft_frontend::keyspace::{LocalRedis, Maxmemory, Page, Scan};
use redisraft_frontend::slots::{self, Map};
use redisraft_model::dataset::blessing::Blessing;
use redisraft_model::status::Status;
use redisraft_resp::{Reply, info_field};
use std::sync::Arc;

/// The reply of `DUMP` with its blessing, and when the key expires.
pub type Value = (Vec<u8>, u64);

/// The leader's server. An implementation provides the first three methods.
pub trait Dataset: LocalRedis {
    /// What clients have written to sealed databases since the last call: see [`Watch::written`](super::Watch::written).
    fn take_written(&mut self) -> Written;
    fn status(&self) -> Arc<Status>;
    /// `raft.main-stall-limit`.
    fn stall_limit_ms(&self) -> u64;

    fn leader_info(&self) -> Result<LeaderInfo, String> {
        let has = |name: &str| self.has_command(name);
        Feature::Restore.check(has)?;
        let has_index = has("ft._list") && self.call(0, &[b"FT._LIST"]) != Ok(Reply::Array(Vec::new()));
        // A follower stops at a database that it lacks.
        let (status, sizes) = (self.status(), self.sizes());
        let are_alike =
            !status.members.iter().flat_map(|it| it.differs.split(',')).any(|name| name == "databases");
        let memory = self.info("memory").unwrap_or_default();
        let bytes = |name| info_field(&memory, name).and_then(|text| text.parse().ok()).unwrap_or(0);
        Ok(LeaderInfo {
            databases: sizes.len() as u32,
            sizes: (0..).zip(sizes).filter(|(_, keys)| *keys > 0).collect(),
            used_memory: bytes("used_memory"),
            memory_limit: match bytes("maxmemory") {
                0 => bytes("total_system_memory"),
                limit => limit,
            },
            stall_limit_ms: self.stall_limit_ms(),
            can_swap: Feature::Swap.check(has).is_ok() && !has_index && are_alike,
        })
    }

    /// The map of slots, if this is a group. It is an error if the group is suspended.
    fn map(&self) -> Result<Option<Map>, String> {
        match map_in(&self.string(MAP_DATABASE, slots::KEY).unwrap_or_default())? {
            Some(map) if map.is_suspended(&self.status().cluster_id) => {
                Err("this group does not know which slots are its own: run RAFT.GROUP RESUME first".into())
            }
            map => Ok(map),
        }
    }

    fn value(&self, database: u32, key: &[u8]) -> Result<Option<Value>, String> {
        let Some(peek) = self.peek(database, key) else { return Ok(None) };
        let Some(dump) = self.call(database, &[b"DUMP", key])?.into_bytes() else { return Ok(None) };
        let dump = self.blessing(database, key)?.unwrap_or(Blessing::Cleared).before_if_set(dump);
        Ok(Some((dump, peek.expiry.unwrap_or(0))))
    }

    fn scan(&self, database: u32, cursor: u64, pattern: &[u8]) -> Result<Page, String> {
        Scan::Matching(pattern).page(cursor, 1000, |words| self.call(database, words))
    }

    /// `FUNCTION DUMP`. It is empty on a server without that command.
    fn functions(&self) -> Vec<u8> {
        self.call(0, &[b"FUNCTION", b"DUMP"]).ok().and_then(Reply::into_bytes).unwrap_or_default()
    }

    /// The databases that hold their seal.
    fn sealed(&self) -> Vec<u32> {
        let is_sealed = |database: &u32| self.string(*database, SEAL_KEY) == Some(seal(*database));
        let in_use = (0..).zip(self.sizes()).skip(1).filter(|(_, keys)| *keys > 0);
        in_use.map(|(database, _)| database).filter(is_sealed).collect()
    }

    /// Writes even above `maxmemory`: the plan has counted the memory, and a transaction must not fail half way.
    fn force(&mut self, database: u32, words: &[&[u8]]) -> Result<(), String> {
        self.write(database, Maxmemory::Ignored, words)
    }

    fn delete(&mut self, database: u32, keys: &[&[u8]]) {
        let name: &[u8] = if self.has_command("unlink") { b"UNLINK" } else { b"DEL" };
        self.force(database, &[&[name], keys].concat())
            .expect("a leader can delete keys of its own databases");
    }

    fn log_receipt(&mut self, receipt: &Receipt) {
        self.replicate(0, c"DEL", &[&receipt.key()]);
    }
}
