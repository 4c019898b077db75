//! Finds the effects that belong to a move of slots, so that an entry can mark them for readers of `RAFT.CHANGES`.
//!
//! The main thread puts the slots that it holds and does not serve into the stream, when they change and when it begins to
//! lead. No client writes there, so each effect on such a key is a copy, its deletion, or its expiry. A run of these stands
//! between two marks in one entry. The marks delete keys that never exist, so every release and replica can execute them.

use redisraft_resp::{encode_command, key_slot};
use redisraft_text::number;
use std::ffi::CStr;

/// The name of the command that tells the slots, as the first and the last of each run. It is not stored.
pub const SLOTS: &CStr = c"RAFT.STEP";
/// The database of the marks. On a group no client reaches it.
pub const DATABASE: u32 = 1;
/// The keys of the marks.
pub const BEGIN: &[u8] = b"__raft_move_begin__";
pub const END: &[u8] = b"__raft_move_end__";

/// What a move, an expiry and an eviction are replicated as. The first argument of each is a key, except in `BLESS`.
const WRITES: [&[u8]; 8] = [b"MSET", b"SET", b"RESTORE", b"UNLINK", b"DEL", b"HDEL", b"SREM", b"BLESS"];
/// The module's own keys have no slot.
pub const OWN_PREFIX: &[u8] = b"__raft_";

/// The arguments of [`SLOTS`].
pub fn arguments(runs: impl Iterator<Item = (u16, u16)>) -> Vec<String> {
    runs.flat_map(|(first, last)| [first.to_string(), last.to_string()]).collect()
}

#[derive(Default)]
pub struct HiddenSlots(Vec<(u16, u16)>);

impl HiddenSlots {
    pub fn parse<'w>(arguments: impl Iterator<Item = &'w [u8]>) -> Option<HiddenSlots> {
        let numbers: Option<Vec<u16>> = arguments.map(number).collect();
        let numbers = numbers?;
        let (runs, []) = numbers.as_chunks() else { return None };
        Some(HiddenSlots(runs.iter().map(|[first, last]| (*first, *last)).collect()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this effect in database 0 belongs to a move.
    pub fn is_move(&self, name: &[u8], key: &[u8]) -> bool {
        if key.starts_with(OWN_PREFIX) || !WRITES.iter().any(|it| name.eq_ignore_ascii_case(it)) {
            return false;
        }
        let slot = key_slot(key);
        self.0.get(self.0.partition_point(|run| run.1 < slot)).is_some_and(|run| run.0 <= slot)
    }
}

/// A `DEL` of these keys.
pub fn deletion(keys: &[&[u8]]) -> Vec<u8> {
    let mut command = Vec::new();
    encode_command(&mut command, &[&[&b"DEL"[..]], keys].concat());
    command
}

/// Whether a client's effect with one argument looks like a mark.
#[inline]
pub fn imitates_mark(name: &[u8], key: &[u8]) -> bool {
    (key == BEGIN || key == END) && name.eq_ignore_ascii_case(b"DEL")
}
