//! `CLUSTER MIGRATESLOTS` and its like. The filter puts `RAFT.SLOTS` before them, so they need the right to that, and also
//! work on a server that does not know them.

use crate::redis::admin::tickets::Form;
use crate::redis::admin::{groups, Admin};
use crate::redis::sys::api::{Ctx, Done};
use crate::server::slots::migrations::{translate, Success, Translation};
use crate::server::slots::Map;

/// `words` follow `CLUSTER`.
pub fn run(ctx: &Ctx, state: &'static Admin, map: &Map, words: &[&[u8]]) -> Done {
    match translate(map, words) {
        Err(reason) => ctx.reply_error(&format!("ERR {reason}")),
        Ok(Translation::Reply(reply)) => ctx.reply_tree(&reply),
        Ok(Translation::Run(words, success)) => {
            let form = match success {
                Success::Ok => Form::Ok,
                Success::NameOfMove => Form::Bulk,
                Success::NumberOfMoves => Form::Count,
            };
            groups::slots_command_as(
                ctx,
                state,
                &words.iter().map(String::as_bytes).collect::<Vec<_>>(),
                form,
            )
        }
    }
}
