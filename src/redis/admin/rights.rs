//! Lets the cluster confirm an administrator's rights before a command acts on the whole cluster (N14).
//!
//! The server has checked the caller against its own users, and may lag. So an empty change goes through the log with
//! the caller's warrant, and the command begins when that is committed.

use crate::node::bridge::{Answer, Ticket, ToNode, ToRaft};
use crate::node::shared::{Edit, Scope, Warrant};
use crate::redis::admin::tickets::{self, Form};
use crate::redis::admin::Admin;
use crate::redis::sys::api::{Ctx, Done};
use crate::server::routing::leader_elsewhere;

const CHANGED: &str =
    "the rights of this user have changed meanwhile, and nothing was done: send the command again";

/// As [`tickets::block`]. While users are shared, `begin` is called only when the cluster has confirmed the rights.
pub fn block(
    ctx: &Ctx,
    state: &'static Admin,
    form: Form,
    timeout_ms: u64,
    begin: impl FnOnce(Ticket) + 'static,
) -> Done {
    let Some(warrant) = warrant(ctx, state) else {
        return tickets::block(ctx, state, form, timeout_ms, begin);
    };
    tickets::issue(ctx, state, form, timeout_ms, |ticket| {
        state.tickets.intercept(ticket, move |_, answer| match answer {
            Answer::Count(_) => begin(ticket),
            Answer::Outdated => tickets::answer(state, ticket, Some(Answer::Refused(CHANGED.into()))),
            refusal => tickets::answer(state, ticket, Some(refusal)),
        });
        ToNode::Edit { ticket, edit: Edit { warrant: Some(warrant), ..Edit::of_users(Scope::Amend, []) } }
    })
}

/// As [`tickets::issue`], by way of [`block`].
pub fn issue<M: Into<ToRaft>>(
    ctx: &Ctx,
    state: &'static Admin,
    form: Form,
    timeout_ms: u64,
    request: impl FnOnce(Ticket) -> M + 'static,
) -> Done {
    block(ctx, state, form, timeout_ms, |ticket| state.serving.bridge.tell_raft(request(ticket)))
}

/// For a request that has no effect unless this node leads. A server that leads has every answered change (N13), and
/// needs no confirmation.
pub fn issue_to_leader<M: Into<ToRaft>>(
    ctx: &Ctx,
    state: &'static Admin,
    form: Form,
    timeout_ms: u64,
    request: impl FnOnce(Ticket) -> M + 'static,
) -> Done {
    if state.serving.gate.leads() || warrant(ctx, state).is_none() {
        return tickets::issue(ctx, state, form, timeout_ms, request);
    }
    match leader_elsewhere(&state.serving.bridge.status()).map(String::from) {
        Some(address) => tickets::block(ctx, state, form, timeout_ms, |ticket| {
            state.serving.bridge.answer(ticket, Answer::Moved { address })
        }),
        None => issue(ctx, state, form, timeout_ms, request),
    }
}

fn warrant(ctx: &Ctx, state: &Admin) -> Option<Warrant> {
    state.sharing.warrant(ctx.user_name().filter(|_| state.sharing.is_on())?.bytes())
}
