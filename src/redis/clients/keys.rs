//! The keys of a command: their slot, and their names at the gate.

use crate::redis::sys::api::{Ctx, Str};
use redisraft_frontend::command_table::Known;
use redisraft_frontend::gate::Shows;
use redisraft_model::effects::touched::name_of;
use redisraft_resp::key_slot;

/// Slot of the command's first key; 0 for a command without keys.
pub fn slot_of(ctx: &Ctx, command: &[&Str]) -> u16 {
    ctx.keys(command).first().map_or(0, |key| key_slot(key.bytes()))
}

/// Calls `then` with what a read of `count` words shows, and the hashes of its keys. One without keys shows anything.
pub fn with_keys<'w, T>(
    ctx: &Ctx,
    known: &Known,
    count: usize,
    word: impl Fn(usize) -> &'w Str,
    then: impl FnOnce(Shows, &[u64]) -> T,
) -> T {
    let hash = |key: &Str| name_of(key.bytes());
    let keys: Vec<u64> = match (known.keys, known.keys(count)) {
        (Some((first, last, _)), _) if first as i64 == last && first < count => {
            return then(Shows::Keys, &[hash(word(first))]);
        }
        (_, Some(positions)) => positions.map(&word).map(hash).collect(),
        (_, None) => ctx.keys(&(0..count).map(&word).collect::<Vec<_>>()).into_iter().map(hash).collect(),
    };
    then(if keys.is_empty() { Shows::Anything } else { Shows::Keys }, &keys)
}
