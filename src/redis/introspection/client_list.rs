//! `CLIENT LIST` with the named clients of the other servers, on a server that poses as a plain one.

use crate::redis::acl;
use crate::redis::clients::{Serving, registry};
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_frontend::registry::{Listing, Outcome, Request};
use redisraft_model::replies::tree::Tree;
use redisraft_resp::{Part, parse_part};

/// `words`: `RAFT.TOPOLOGY` and the wrapped command, which is `listing`.
pub fn run(ctx: &Ctx, state: &'static Serving, words: &[&Str], listing: Listing) -> Done {
    if let Some(refusal) = acl::refusal(ctx, &words[1..]) {
        return ctx.reply_error(&refusal);
    }
    // Ask first, or the list would show the caller as blocked.
    let own = match ctx.call(&words[1..].iter().map(|word| word.bytes()).collect::<Vec<_>>()) {
        Ok(own) => own.text(),
        Err(error) => return ctx.reply_error(&format!("ERR {error}")),
    };
    let caller = ctx.client_id();
    registry::ask(ctx, state, words, Request::Clients, move |ctx, _, outcome| {
        let elsewhere = match outcome {
            Outcome::Reply(reply) => match parse_part(&reply) {
                Ok(Some((Part::Bulk(lines), _))) => String::from_utf8_lossy(lines).into(),
                // The leader is busy, or has no room for a connection.
                _ => String::new(),
            },
            Outcome::Local => registry::lines_elsewhere(state, caller),
            Outcome::NoLeader => String::new(),
        };
        ctx.reply_tree(&Tree::Verbatim(listing.merge(&own, caller, &elsewhere)))
    })
}
