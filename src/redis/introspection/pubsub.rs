//! `PUBSUB` for the whole cluster, on a server that forwards.

use crate::redis::acl;
use crate::redis::clients::{Serving, registry};
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_frontend::registry::{Coverage, Outcome, Query, Registry, Request};
use redisraft_model::replies::errors::no_leader;
use redisraft_resp::Reply;

/// `words`: `RAFT.TOPOLOGY` and the wrapped command, which is `query`.
pub fn run(ctx: &Ctx, state: &'static Serving, words: &[&Str], query: Query) -> Done {
    if let Some(refusal) = acl::refusal(ctx, &words[1..]) {
        return ctx.reply_error(&refusal);
    }
    if registry::coverage(state, Some(ctx.client_id())) == Coverage::Nobody {
        return ctx.reply_encoded(&Registry::default().answer(&query, &Reply::Nil, std::iter::empty()));
    }
    registry::ask(ctx, state, words, Request::Pubsub(query.clone()), move |ctx, _, outcome| match outcome {
        Outcome::Reply(reply) => ctx.reply_encoded(&reply),
        Outcome::Local => registry::answer_here(ctx, state, &query),
        Outcome::NoLeader => ctx.reply_error(&no_leader(&state.bridge.status())),
    })
}
