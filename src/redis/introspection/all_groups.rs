//! `RAFT.STATUS ALL` and `RAFT.HEALTH ALL`: connects `crates/groups/src/status/` to the server.

use crate::redis::admin::{Admin, replies, requests};
use crate::redis::sys::api::{Ctx, Done};
use redisraft_groups::status::{self, Question, TIMEOUT};
use redisraft_groups::steps::NO_GROUP;
use redisraft_introspection::status::groups;
use redisraft_model::bridge::Answer;
use redisraft_model::replies::errors::{LOADING, NO_CLUSTER};

/// A client may have to wait for the running query and then for its own. Each query makes up to three calls in a row.
const TIMEOUT_MS: u64 = 6 * TIMEOUT.as_millis() as u64 + requests::GRACE_MS;

pub fn answer(ctx: &Ctx, state: &'static Admin, question: Question) -> Done {
    let (serving, status) = (state.serving, state.serving.bridge.status());
    let map = match serving.slots.map() {
        // The server runs `RAFT.HEALTH` even during a slow script, but cannot block a client then.
        _ if serving.is_in_command() => {
            return ctx.reply_error("BUSY this node runs a slow command: ask another one");
        }
        Some(map) => map,
        None if !serving.roles.is_member() => return ctx.reply_error(NO_CLUSTER),
        None if status.node_role.is_witness => {
            return ctx.reply_error("ERR a witness has no map of slots: ask a node with a dataset");
        }
        None if serving.is_loading(ctx) => return ctx.reply_error(LOADING),
        None => return ctx.reply_error(&format!("ERR {NO_GROUP}")),
    };
    // The map of a restored copy has the addresses of the original, whose health says nothing about the copy.
    if let Err(reason) = groups::verdict(&map, &status) {
        return ctx.reply_error(&format!("UNSERVED {reason}"));
    }
    let reply = move |ctx: &Ctx, answer: Answer| match (question, answer) {
        (Question::Status, Answer::Text(text)) => replies::lines(ctx, &text),
        (Question::Health, Answer::Text(outages)) => ctx.reply_error(&format!("UNSERVED {outages}")),
        (Question::Health, Answer::Ok) => ctx.reply_status("served"),
        (_, Answer::TimedOut) => ctx.reply_error("ERR the groups were not asked in time: try again"),
        (_, other) => replies::plain(ctx, other),
    };
    let begin = |request_id| status::inquire(state.groups.workers, (*map).clone(), request_id, question);
    requests::block(ctx, state, reply, TIMEOUT_MS, begin)
}
