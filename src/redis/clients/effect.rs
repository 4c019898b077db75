//! `RAFT.EFFECT`: runs a command of a script or of the log inside the module.
//!
//! The filter cannot put a wrapper in front of a script's command, because Valkey 9.1 crashes if such a command grows. So it
//! replaces the first two words, which wait here until the server calls the wrapper.

use crate::redis::clients::{Serving, calls, module_writes};
use crate::redis::sys::api::{Ctx, Done, How, OwnedStr, Str};
use redisraft_frontend::replay::feed_errors::FeedErrors;
use redisraft_model::effects::corrections::is_correction;
use std::ffi::CStr;

pub const NAME: &CStr = c"RAFT.EFFECT";
const OWN: &str = "ERR RAFT.EFFECT is the module's own";

/// For the filter: keeps the first two words of a script's command, and returns those that take their place. Only the
/// server knows whether a script may still write when memory is full, so each wrapper has its command's flags.
pub fn wrap(state: &'static Serving, words: [&[u8]; 2], denies_oom: bool) -> [OwnedStr; 2] {
    state.replaced.set(Some(words.map(OwnedStr::new)));
    [NAME, if denies_oom { c"DENYOOM" } else { c"WRITE" }].map(|word| OwnedStr::new(word.to_bytes()))
}

/// Runs a script's command that the server would replicate wrongly.
pub fn script_command(ctx: &Ctx, state: &'static Serving, words: &[&Str]) -> Done {
    let Some([name, key]) = state.replaced.take().filter(|_| ctx.runs_script()) else {
        return ctx.reply_error(OWN);
    };
    ctx.reply_result(calls::call_in_script(ctx, state, &[&[&*name, &*key], &words[2..]].concat()))
}

/// `RAFT.EFFECT TRY <command ..>`, sent by the feed: runs a command whose error reply is harmless
/// (`node/replication/translator.rs`), or a correction (`model/effects/corrections.rs`). It fails if the server lacks the
/// command, or cannot take the corrected value.
pub fn try_command(ctx: &Ctx, words: &[&Str]) -> Done {
    let Some(name) = words.get(2).and_then(|name| name.c_str()).filter(|_| ctx.is_from_feed()) else {
        return ctx.reply_error(OWN);
    };
    let outcome = match is_correction(|at| words.get(2 + at).map(|word| word.bytes())) {
        true => module_writes::restore_if_different(ctx, &words[2..]),
        false => ctx
            .call_as(How::PLAIN, name, &words[3..])
            .map(drop)
            .ok_or_else(|| format!("ERR cannot run {name:?}")),
    };
    outcome.map_or_else(|error| ctx.reply_error(&error), |()| ctx.reply_status("OK"))
}

/// `RAFT.EFFECT ERRORS <count>` and `RAFT.EFFECT SKIPPED`, sent by the feed: see `frontend/replay/feed_errors.rs`.
pub fn errors_command(ctx: &Ctx, errors: &FeedErrors, words: &[&Str]) -> Done {
    match words.get(2).map(|count| count.parse()) {
        _ if !ctx.is_from_feed() => return ctx.reply_error(OWN),
        Some(count) => errors.expect(count.unwrap_or(0)),
        None => errors.skipped(),
    }
    ctx.reply_status("OK")
}
