//! `RAFT.DEBUG`.

use crate::redis::admin::{Admin, requests, rights};
use crate::redis::clients::{calls, data};
use crate::redis::sys::api::{Ctx, Done, Str};
use crate::redis::sys::internals::symbols;
use redisraft_frontend::command_table::Class;
use redisraft_frontend::dispatch::refusals::lack_of_dataset;
use redisraft_model::bridge::AdminRequest;

/// `RAFT.DEBUG EXEC <command ..>`: a read of this node's own dataset, without Raft. `RAFT.DEBUG COMPACT`: a snapshot now.
/// `RAFT.DEBUG DIGEST`: compares the datasets of all nodes.
pub fn debug_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    match words.get(1) {
        Some(word) if word.bytes().eq_ignore_ascii_case(b"exec") && words.len() > 2 => {}
        Some(word) if word.bytes().eq_ignore_ascii_case(b"compact") => {
            return compact(ctx, state, &words[2..]);
        }
        Some(word) if word.bytes().eq_ignore_ascii_case(b"digest") && words.len() == 2 => {
            return requests::ask(ctx, state, AdminRequest::Compare);
        }
        #[cfg(debug_assertions)]
        Some(word) if word.is("map") && words.len() == 3 => return store_map(ctx, state, words[2].bytes()),
        _ => {
            let text = "ERR RAFT.DEBUG takes EXEC <command ..>, COMPACT [ASYNC 0|1], COMPACT ERASE or DIGEST";
            return ctx.reply_error(text);
        }
    }
    rights::show_data(ctx, state, words, move |ctx, words| read_here(ctx, state, &words[2..]))
}

fn read_here(ctx: &Ctx, state: &'static Admin, command: &[&Str]) -> Done {
    if let Some(error) = lack_of_dataset(&state.serving.bridge.status()) {
        return ctx.reply_error(error);
    }
    let class = state.serving.look_up(command).class;
    match class {
        Class::Read => {
            symbols::shield(ctx.client_id(), || ctx.reply_result(calls::call(ctx, state.serving, command)))
        }
        Class::Unknown => data::refuse_unknown(ctx, command),
        _ => ctx.reply_error("ERR RAFT.DEBUG EXEC runs commands that only read"),
    }
}

/// `RAFT.DEBUG MAP <map>` lets a test put up a fence and keep it. It can make two groups serve one slot, so no release
/// build has it.
#[cfg(debug_assertions)]
fn store_map(ctx: &Ctx, state: &'static Admin, text: &[u8]) -> Done {
    use crate::redis::{clients::slots, sys::api};
    use redisraft_frontend::gate::Shows;
    use redisraft_frontend::slots::Map;
    let serving = state.serving;
    let map = match Map::decode(text) {
        Ok(map) if serving.gate.is_open() && !api::is_paused() => map,
        Ok(_) => return ctx.reply_error("ERR this node cannot write now"),
        Err(error) => return ctx.reply_error(&format!("ERR {error}")),
    };
    if let Some(Err(reason)) =
        map.fence.as_ref().map(|fence| slots::prepare_fence(serving, ctx, &fence.slots))
    {
        return ctx.reply_error(&format!("TRYAGAIN {reason}"));
    }
    serving.gate.hold_caller(ctx, Shows::Anything, &[]);
    slots::store(serving, ctx, map);
    ctx.reply_status("OK")
}

/// `RAFT.DEBUG COMPACT [[ASYNC] 0|1]` and `RAFT.DEBUG COMPACT ERASE`.
fn compact(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let words: Vec<String> = words.iter().map(|word| word.lossy().to_ascii_lowercase()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let wait = match words[..] {
        [] | ["0"] | ["async", "0"] => true,
        ["1"] | ["async", "1"] => false,
        ["erase"] => return requests::ask(ctx, state, AdminRequest::Erase),
        _ => return ctx.reply_error("ERR RAFT.DEBUG COMPACT takes [ASYNC] 0 or 1, or ERASE"),
    };
    requests::ask(ctx, state, AdminRequest::Compact { wait })
}
