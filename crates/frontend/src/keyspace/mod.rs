//! The traits through which code without I/O reads and writes the local server.
//!
//! Moves of slots, restores and the shared configuration are written against the two traits here.
//! `src/redis/admin/this_server.rs` implements them for a real server, and the simulator has its own.

pub mod dump;
pub mod expiries;
pub mod key_states;
mod scan;

pub use scan::{Cursor, Page, Scan};

use redisraft_model::dataset::blessing::{self, Blessing};
use redisraft_resp::Reply;
use std::ffi::CStr;

/// A cluster's key for the records of `RAFT.ONCE`, which `once/seal.rs` makes and uses. The default opens and closes
/// nothing.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Seal {
    pub(crate) key: [u8; 32],
    /// Every member can open a record. One of release 0.6.0 cannot.
    pub(crate) closes: bool,
}

impl std::fmt::Debug for Seal {
    fn fmt(&self, formatter: &mut std::fmt::Formatter) -> std::fmt::Result {
        formatter.write_str("Seal(not shown)")
    }
}

/// The part of [`LocalRedis`] that changes no key.
pub trait Commands {
    /// Executes a command with all rights, and does not replicate it. An error reply is an `Err`.
    fn call(&self, database: u32, words: &[&[u8]]) -> Result<Reply, String>;

    /// The value of a setting, if the server has it and it is UTF-8.
    fn setting(&self, name: &str) -> Option<String> {
        let pair = self.call(0, &[b"CONFIG", b"GET", name.as_bytes()]).ok()?;
        String::from_utf8(pair.into_strings()?.pop()?).ok()
    }

    /// The bytes of a value of another module, if `MEMORY USAGE` might crash on it. The arguments are those of that
    /// command.
    fn module_value_bytes(&self, _database: u32, _key: &[u8], _samples: usize) -> Option<u64> {
        None
    }

    fn seal(&self) -> Seal {
        Seal::default()
    }

    /// Whether the server has ACL roles.
    fn has_roles(&self) -> bool {
        false
    }

    /// Whether the server has the command `BLESS`.
    fn has_blessings(&self) -> bool {
        false
    }

    fn may_have_blessed_keys(&self, database: u32) -> bool {
        self.has_blessings()
            && self.call(database, &blessing::ANY).ok().is_none_or(|it| blessing::may_be_any(&it))
    }

    /// Returns `None` if the server has no blessings, or the key is missing.
    fn blessing(&self, database: u32, key: &[u8]) -> Result<Option<Blessing>, String> {
        match self.has_blessings().then(|| self.call(database, &blessing::question(key))).transpose() {
            Err(error) if blessing::lacks_key(&error) => Ok(None),
            reply => Ok(reply?.as_ref().map(Blessing::of)),
        }
    }

    /// One section of `INFO`.
    fn info(&self, section: &str) -> Result<String, String> {
        Ok(self.call(0, &[b"INFO", section.as_bytes()])?.text().unwrap_or_default())
    }
}

/// The local server. Only a leader whose gate is open for writes may use the methods that take `&mut self`.
pub trait LocalRedis: Commands {
    /// Executes a command with all rights, and replicates it.
    fn write(&mut self, database: u32, maxmemory: Maxmemory, words: &[&[u8]]) -> Result<(), String>;
    /// Logs an effect without executing it.
    fn replicate(&mut self, database: u32, name: &CStr, arguments: &[&[u8]]);
    /// Looks a key up without reading its value.
    fn peek(&self, database: u32, key: &[u8]) -> Option<Peek>;
    /// The value of a string. Unlike `GET`, this sends no notification of a miss.
    fn string(&self, database: u32, key: &[u8]) -> Option<Vec<u8>>;
    /// The number of keys in each database.
    fn sizes(&self) -> Vec<u64>;
    /// Whether the server has the command of this name in lower case.
    fn has_command(&self, name: &str) -> bool;
    /// A count that grows with each evicted key, and never falls. Use it through an [`EvictionGuard`].
    fn evictions(&self) -> u64;

    /// Gives a key that was just written this blessing. The key may have expired already.
    fn bless(&mut self, database: u32, key: &[u8], wanted: Blessing) -> Result<(), String> {
        match self.peek(database, key) {
            Some(_) => self.write(database, Maxmemory::Ignored, &wanted.command(key)),
            None => Ok(()),
        }
    }
}

/// Whether a server that is over its `maxmemory` refuses a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maxmemory {
    Respected,
    Ignored,
}

/// What is known of a key without reading its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peek {
    /// In milliseconds since 1970.
    pub expiry: Option<u64>,
    /// The length, if it is a string.
    pub string_bytes: Option<usize>,
}

/// Notices an eviction while keys are written in several steps. The evicted key may be one of them, so the last step
/// must check the guard too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct EvictionGuard(u64);

impl EvictionGuard {
    pub fn begin(server: &impl LocalRedis) -> EvictionGuard {
        EvictionGuard(server.evictions())
    }

    pub fn has_evicted(self, server: &impl LocalRedis) -> bool {
        server.evictions() != self.0
    }
}
