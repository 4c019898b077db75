//! Decides how the past enters the leader, or why it cannot, and words what it will discard.

use crate::records::shown;
use redisraft_text::size;
use std::collections::{BTreeMap, BTreeSet};

/// The most that one transaction writes. An entry ends a little above it.
pub const MAX_TRANSACTION_BYTES: u64 = 1000 << 20;
/// The most records that the leader holds for one transaction.
pub const MAX_HELD_BYTES: u64 = 4 << 30;
/// What a `RESTORE` or the name in a `DEL` adds to the log.
pub const RESTORE_BYTES: u64 = 96;
pub const DELETE_BYTES: u64 = 16;
/// A transaction that would keep clients waiting for longer gives way to a swap.
const SHORT_PAUSE_MS: u64 = 1000;
const EXAMPLES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// The leader compares all keys, and writes those that differ.
    Transaction,
    /// The past is written to spare databases, which the transaction swaps in.
    Swap,
}

/// What a restore takes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Extent {
    /// All writes since its moment.
    #[default]
    Everything,
    /// With `KEEP-LATER`: a mistake that has only emptied databases.
    Flush,
    /// With `KEEP-LATER`: any other mistake.
    Writes,
}

/// What the leader says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderInfo {
    pub databases: u32,
    /// The number of keys of each database that has any.
    pub sizes: BTreeMap<u32, u64>,
    pub used_memory: u64,
    /// `maxmemory`, or else the memory of the machine.
    pub memory_limit: u64,
    /// `raft.main-stall-limit`.
    pub stall_limit_ms: u64,
    /// All nodes have the commands and databases for a swap, and there is no search index, which would not survive it.
    pub can_swap: bool,
}

impl LeaderInfo {
    pub fn encode(&self) -> Vec<u8> {
        let LeaderInfo { databases, sizes, used_memory, memory_limit, stall_limit_ms, can_swap } = self;
        let fixed =
            [u64::from(*databases), *used_memory, *memory_limit, *stall_limit_ms, u64::from(*can_swap)];
        let sizes = sizes.iter().flat_map(|(database, keys)| [u64::from(*database), *keys]);
        fixed.into_iter().chain(sizes).flat_map(u64::to_le_bytes).collect()
    }

    pub fn decode(bytes: &[u8]) -> Option<LeaderInfo> {
        let numbers: Vec<u64> =
            bytes.as_chunks().0.iter().map(|number| u64::from_le_bytes(*number)).collect();
        let [databases, used_memory, memory_limit, stall_limit_ms, can_swap, ref sizes @ ..] = numbers[..]
        else {
            return None;
        };
        let sizes = sizes.as_chunks::<2>().0.iter().map(|pair| (pair[0] as u32, pair[1])).collect();
        Some(LeaderInfo {
            databases: databases as u32,
            sizes,
            used_memory,
            memory_limit,
            stall_limit_ms,
            can_swap: can_swap != 0,
        })
    }
}

/// Some keys: how many, their size, and the first names.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    pub count: u64,
    /// In the log.
    pub bytes: u64,
    pub memory: u64,
    examples: Vec<String>,
}

impl Keys {
    pub fn add(&mut self, database: u32, key: &[u8], bytes: u64, memory: u64) {
        (self.count, self.bytes, self.memory) = (self.count + 1, self.bytes + bytes, self.memory + memory);
        if self.examples.len() < EXAMPLES {
            let place = if database == 0 { String::new() } else { format!(" in database {database}") };
            self.examples.push(shown(key) + &place);
        }
    }

    pub fn line(&self, what: &str) -> String {
        let more = if self.count > EXAMPLES as u64 { ", .." } else { "" };
        let examples =
            if self.count == 0 { String::new() } else { format!(" ({}{more})", self.examples.join(", ")) };
        format!("{what}: {}{examples}", self.count)
    }
}

/// How the past differs from the dataset, which clients go on changing.
#[derive(Clone, Debug, Default)]
pub struct Difference {
    pub extent: Extent,
    pub deleted: Keys,
    pub overwritten: Keys,
    pub brought_back: Keys,
    pub unchanged: Keys,
    /// The databases that have keys in the past.
    pub databases: BTreeSet<u32>,
    pub has_module_values: bool,
    /// The keys of RedisTimeSeries that are written. That module drops the rules of a series that `RESTORE` makes.
    pub time_series: Keys,
    pub functions_differ: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub way: Way,
    /// For a swap: each database of the past, and the spare one that it is written to.
    pub spares: BTreeMap<u32, u32>,
    pause_ms: u64,
}

impl Difference {
    fn of_past(&self, part: fn(&Keys) -> u64) -> u64 {
        part(&self.overwritten) + part(&self.brought_back) + part(&self.unchanged)
    }

    /// How long a transaction takes, roughly.
    fn pause_ms(&self, leader_info: &LeaderInfo) -> u64 {
        let (scanned, written) =
            (leader_info.sizes.values().sum::<u64>(), self.overwritten.count + self.brought_back.count);
        let scanned = if self.extent == Extent::Everything { scanned } else { 0 };
        let for_keys = scanned / 2 + 3 * self.of_past(|keys| keys.count) + 3 * written + self.deleted.count;
        let for_bytes = (self.of_past(|keys| keys.bytes) + self.written_bytes()) / 300;
        (for_keys + for_bytes) / 1000
    }

    fn written_bytes(&self) -> u64 {
        self.overwritten.bytes + self.brought_back.bytes + self.deleted.bytes
    }

    fn by_transaction(&self, leader_info: &LeaderInfo, is_whole: bool) -> Result<Plan, String> {
        let (pause_ms, written, held) =
            (self.pause_ms(leader_info), self.written_bytes(), self.of_past(|keys| keys.bytes));
        let memory = match is_whole && self.extent == Extent::Everything {
            true => self.of_past(|keys| keys.memory),
            false => leader_info.used_memory + self.brought_back.memory,
        };
        // A cache is always full, and a restore that adds nothing to it is welcome.
        if memory > leader_info.memory_limit.max(leader_info.used_memory) {
            return Err(no_room(memory, leader_info));
        }
        if written > MAX_TRANSACTION_BYTES || held > MAX_HELD_BYTES {
            return Err(format!(
                "a transaction would compare {} and write {}, and is limited to {} and {}: restore in parts, by MATCH",
                size(held),
                size(written),
                size(MAX_HELD_BYTES),
                size(MAX_TRANSACTION_BYTES)
            ));
        }
        if leader_info.stall_limit_ms != 0 && pause_ms > leader_info.stall_limit_ms {
            return Err(format!(
                "a transaction would take about {pause_ms} ms, after which the leader is replaced: raise \
                 raft.main-stall-limit above that"
            ));
        }
        Ok(Plan { way: Way::Transaction, spares: BTreeMap::new(), pause_ms })
    }

    fn by_swap(&self, leader_info: &LeaderInfo, is_whole: bool) -> Result<Plan, String> {
        let is_spare =
            |database: &u32| !leader_info.sizes.contains_key(database) && !self.databases.contains(database);
        let spare = (1..leader_info.databases).rev().filter(is_spare);
        let spares: BTreeMap<u32, u32> = self.databases.iter().copied().zip(spare).collect();
        let memory = leader_info.used_memory + self.of_past(|keys| keys.memory);
        // The keys that were written since a flush are copied to the spare databases, while clients wait.
        let copied: u64 = self.databases.iter().filter_map(|database| leader_info.sizes.get(database)).sum();
        let pause_ms = if self.extent == Extent::Flush { 8 * copied / 1000 } else { 0 };
        Err(if !is_whole {
            "a swap restores all keys, not those of a pattern or of some slots".into()
        } else if self.extent == Extent::Writes {
            "with KEEP-LATER a swap can take back only a flush".into()
        } else if leader_info.stall_limit_ms != 0 && pause_ms > leader_info.stall_limit_ms {
            format!(
                "a swap would copy the later writes for about {pause_ms} ms: raise raft.main-stall-limit above that"
            )
        } else if !leader_info.can_swap || self.has_module_values {
            "a swap needs SWAPDB and FLUSHDB, the same number of databases on all nodes, and a dataset without search \
                 indexes and values of modules"
                    .into()
        } else if spares.len() < self.databases.len() {
            format!("a swap needs {} unused databases, and there are {}", self.databases.len(), spares.len())
        } else if memory > leader_info.memory_limit {
            format!("for a swap {}", no_room(memory, leader_info))
        } else {
            return Ok(Plan { way: Way::Swap, spares, pause_ms });
        })
    }

    /// `is_whole` is false if the restore covers only the keys of a pattern, or only some of a group's slots.
    pub fn plan(
        &self,
        leader_info: &LeaderInfo,
        is_whole: bool,
        wished: Option<Way>,
    ) -> Result<Plan, String> {
        if let Some(database) = self.databases.last().filter(|last| **last >= leader_info.databases) {
            return Err(format!(
                "there are keys in database {database}, and the leader has {}",
                leader_info.databases
            ));
        }
        match (wished, self.by_transaction(leader_info, is_whole), self.by_swap(leader_info, is_whole)) {
            (Some(Way::Transaction), plan, _) | (Some(Way::Swap), _, plan) => plan,
            (None, Ok(plan), _) if plan.pause_ms <= SHORT_PAUSE_MS => Ok(plan),
            (None, Ok(plan), Ok(swap)) if plan.pause_ms < swap.pause_ms => Ok(plan),
            (None, _, Ok(plan)) | (None, Ok(plan), Err(_)) => Ok(plan),
            (None, Err(reason), Err(other)) if is_whole => Err(format!("{reason}; and {other}")),
            (None, Err(reason), Err(_)) => Err(reason),
        }
    }

    /// The lines that say what `plan` does.
    pub fn describe(&self, plan: &Plan, pattern: Option<&[u8]>) -> Vec<String> {
        let spares: Vec<String> = plan.spares.values().map(u32::to_string).collect();
        let all =
            if self.extent == Extent::Everything { "all" } else { "those that the mistake has changed" };
        let mut lines = vec![
            pattern.map_or(format!("keys: {all}"), |pattern| {
                format!("keys: those that match {}", shown(pattern))
            }),
            self.deleted.line("deleted"),
            self.overwritten.line("overwritten"),
            self.brought_back.line("brought back"),
            format!("unchanged: {}", self.unchanged.count),
            format!("functions: {}", if self.functions_differ { "replaced" } else { "unchanged" }),
            match plan.way {
                Way::Transaction => format!(
                    "by: one transaction of {}; clients wait for about {} ms",
                    size(self.written_bytes()),
                    plan.pause_ms + 1
                ),
                Way::Swap => format!(
                    "by: a swap, after {} were written to spare databases, which no client may use meanwhile: {}",
                    size(self.of_past(|keys| keys.bytes)),
                    spares.join(", ")
                ),
            },
        ];
        if self.extent == Extent::Everything {
            lines.push("What is written to these keys until the confirmation is discarded too.".into());
        } else if plan.way == Way::Swap {
            lines.push(format!(
                "Clients wait for about {} ms while their later writes are copied.",
                plan.pause_ms + 1
            ));
        }
        if self.time_series.count > 0 {
            let keys = self.time_series.line("WARNING: time series that lose their compaction rules");
            lines.push(format!(
                "{keys}. Make the rules again by TS.CREATERULE; an undo does not bring them back."
            ));
        }
        lines
    }
}

fn no_room(memory: u64, leader_info: &LeaderInfo) -> String {
    format!(
        "the leader needs {} of memory, and has {}: raise maxmemory, or delete keys first",
        size(memory),
        size(leader_info.memory_limit)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1 << 30;

    fn leader_info() -> LeaderInfo {
        let sizes = [(0, 10), (15, 1)].into();
        LeaderInfo {
            databases: 16,
            sizes,
            used_memory: GB,
            memory_limit: 8 * GB,
            stall_limit_ms: 10_000,
            can_swap: true,
        }
    }

    fn lost(count: u64, bytes: u64) -> Difference {
        let brought_back = Keys { count, bytes, memory: bytes, examples: Vec::new() };
        Difference { brought_back, databases: [0, 14].into(), ..Difference::default() }
    }

    #[test]
    fn a_long_transaction_gives_way_to_a_swap_where_one_is_possible() {
        let way = |difference: &Difference, leader_info, is_whole| {
            difference.plan(&leader_info, is_whole, None).unwrap().way
        };
        assert_eq!(way(&lost(1000, 1 << 20), leader_info(), true), Way::Transaction);
        let large = lost(500_000, GB / 2);
        assert_eq!(large.plan(&leader_info(), true, None).unwrap().spares, [(0, 13), (14, 12)].into());
        assert_eq!(way(&large, leader_info(), false), Way::Transaction);
        assert_eq!(
            way(&Difference { has_module_values: true, ..large.clone() }, leader_info(), true),
            Way::Transaction
        );
        for leader_info in [
            LeaderInfo { can_swap: false, ..leader_info() },
            LeaderInfo { memory_limit: GB, ..leader_info() },
        ] {
            assert_eq!(way(&large, leader_info, true), Way::Transaction);
        }
    }

    #[test]
    fn a_plan_warns_of_time_series() {
        let mut difference = lost(1, 1);
        let plan = difference.plan(&leader_info(), true, None).unwrap();
        assert!(!difference.describe(&plan, None).concat().contains("WARNING"));
        difference.time_series.add(0, b"cpu", 0, 0);
        assert!(difference.describe(&plan, None).concat().contains("compaction rules: 1 (\"cpu\")"));
    }

    #[test]
    fn what_cannot_work_is_refused_with_its_reason() {
        let crowded = LeaderInfo { sizes: (0..15).map(|database| (database, 1)).collect(), ..leader_info() };
        for (difference, leader_info, is_whole, reason) in [
            (lost(1, 2 * GB), leader_info(), false, "restore in parts"),
            (lost(1, 2 * GB), crowded, true, "needs 2 unused databases, and there are 1"),
            (lost(1, 9 * GB), leader_info(), true, "raise maxmemory"),
            (lost(1, 1), LeaderInfo { memory_limit: GB, ..leader_info() }, false, "raise maxmemory"),
            (lost(5_000_000, GB / 2), leader_info(), false, "raft.main-stall-limit"),
            (lost(1, 1), LeaderInfo { databases: 14, ..leader_info() }, true, "keys in database 14"),
        ] {
            let found = difference.plan(&leader_info, is_whole, None).unwrap_err();
            assert!(found.contains(reason), "{found}");
        }
        assert_eq!(LeaderInfo::decode(&leader_info().encode()), Some(leader_info()));
    }
}
