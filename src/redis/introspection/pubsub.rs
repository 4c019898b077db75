//! `PUBSUB` for the whole cluster, on a server that poses as a plain one.

use crate::redis::acl;
use crate::redis::clients::{Serving, registry};
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_frontend::registry::{Outcome, Query, Request};
use redisraft_model::replies::errors::no_leader;

/// `words`: `RAFT.TOPOLOGY` and the wrapped command, which is `query`.
pub fn run(ctx: &Ctx, state: &'static Serving, words: &[&Str], query: Query) -> Done {
    if let Some(refusal) = acl::refusal(ctx, &words[1..]) {
        return ctx.reply_error(&refusal);
    }
    registry::ask(ctx, state, words, Request::Pubsub(query.clone()), move |ctx, _, outcome| match outcome {
        Outcome::Reply(reply) => ctx.reply_encoded(&reply),
        Outcome::Local => registry::answer_here(ctx, state, &query),
        Outcome::NoLeader => ctx.reply_error(&no_leader(&state.bridge.status())),
    })
}
