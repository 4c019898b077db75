//! `CLUSTER MIGRATESLOTS` and its like. The filter puts `RAFT.SLOTS` before them, so they need the right to that, and also
//! work on a server that does not know them.

use crate::redis::admin::{Admin, groups, replies};
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_frontend::slots::Map;
use redisraft_frontend::slots::migrations::{Success, Translation, translate};
use redisraft_model::bridge::Answer;

/// `RAFT.SLOTS`.
pub fn slots_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    match state.serving.slots.map().filter(|_| words.get(1).is_some_and(|word| word.is("cluster"))) {
        Some(map) => run(ctx, state, &map, &groups::arguments(&words[1..])),
        None => groups::slots_command_as(ctx, state, &groups::arguments(words), replies::plain),
    }
}

/// `words` follow `CLUSTER`.
fn run(ctx: &Ctx, state: &'static Admin, map: &Map, words: &[&[u8]]) -> Done {
    match translate(map, words) {
        Err(reason) => ctx.reply_error(&format!("ERR {reason}")),
        Ok(Translation::Reply(reply)) => ctx.reply_tree(&reply),
        Ok(Translation::Run(words, success)) => {
            let reply = match success {
                Success::Ok => reply_ok,
                Success::NameOfMove => reply_name,
                Success::NumberOfMoves => replies::count,
            };
            groups::slots_command_as(ctx, state, &Vec::from_iter(words.iter().map(String::as_bytes)), reply)
        }
    }
}

fn reply_ok(ctx: &Ctx, answer: Answer) -> Done {
    match answer {
        Answer::Text(_) => ctx.reply_status("OK"),
        other => replies::plain(ctx, other),
    }
}

fn reply_name(ctx: &Ctx, answer: Answer) -> Done {
    match answer {
        Answer::Text(name) => ctx.reply_bulk(name.as_bytes()),
        other => replies::plain(ctx, other),
    }
}
