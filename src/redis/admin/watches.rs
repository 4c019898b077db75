//! `RAFT.FORWARD "WATCHED SINCE" <index> <key> ..`: a node has watched these keys for its client at an earlier leader, and has just
//! watched them here. See `frontend/forwarding/sender/replay.rs`.

use crate::redis::acl;
use crate::redis::admin::{Admin, requests};
use crate::redis::clients::forwarding::leader_side::redirection_for_node;
use crate::redis::sys::api::{self, Ctx, Done, OwnedStr, Str, timers};
use crate::redis::sys::internals::symbols;
use crate::redis::sys::output;
use redisraft_model::bridge::receipts::WatchQuestion;
use redisraft_model::bridge::{Answer, ToNode};
use redisraft_model::effects::touched::name_of;
use std::time::Duration;

pub fn since_command(ctx: &Ctx, state: &'static Admin, index: &Str, keys: &[&Str]) -> Done {
    let (serving, client) = (state.serving, ctx.client_id());
    if let Some(error) = redirection_for_node(serving, client) {
        return ctx.reply_error(&error);
    }
    let watch = OwnedStr::new("WATCH");
    if acl::refusal(ctx, &[&[&*watch], keys].concat()).is_some() {
        return fail_transaction(ctx);
    }
    // A paused server does not delete a key that has expired, so the log would not tell.
    let Some(since) = redisraft_text::number(index.bytes()).filter(|_| !api::is_paused()) else {
        return fail_transaction(ctx);
    };
    // The server ignores the expiry of a key that was over before `WATCH`. This puts it into the log.
    keys.iter().for_each(|key| _ = ctx.kind_of(ctx.selected_database(), key));
    let keys = keys.iter().map(|key| name_of(key.bytes())).collect();
    let reply = move |ctx: &Ctx, answer| match answer {
        Answer::Count(0) => ctx.reply_status("OK"),
        Answer::Count(_) => fail_transaction(ctx),
        _ => ctx.reply_error(&serving.forwarding.nodes.redirect(client, &[], None)),
    };
    let epoch = serving.gate.epoch();
    requests::block(ctx, state, reply, requests::GRACE_MS, |request_id| {
        // The effects of this command are in the stream only when it has ended.
        timers::after(ctx, Duration::ZERO, move |_| {
            let question = WatchQuestion { since, keys, epoch, offset: output::stream_offset() };
            serving.bridge.tell_raft(ToNode::Watched(request_id, question));
        })
    })
}

/// Makes the caller's next `EXEC` answer nil.
fn fail_transaction(ctx: &Ctx) -> Done {
    let key = OwnedStr::new(format!("raft: changed for client {}", ctx.client_id()));
    symbols::watch(ctx.client_id(), &key);
    ctx.signal_modified(ctx.selected_database(), &key);
    ctx.reply_status("OK")
}
