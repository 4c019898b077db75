//! `RAFT.CHANGES` and `RAFT.TAP`: blocks each reader until the raft thread has its answer.

use crate::redis::acl;
use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, logins, replies, requests, tickets};
use crate::redis::clients::readers::{self, Reader};
use crate::redis::clients::tickets::UNPROVEN;
use crate::redis::clients::{Serving, description};
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{Ctx, Done, OwnedStr, Str};
use redisraft_admin::changes;
use redisraft_frontend::gateways::audience::{Audience, Member};
use redisraft_model::bridge::changes::{Call, ChangesOutcome};
use redisraft_model::bridge::{AdminRequest, Answer, ToNode};
use redisraft_model::replies::errors::LOADING;
use redisraft_model::tap;
use redisraft_model::tickets::Presented;

struct Administrator {
    state: &'static Admin,
    /// Whether this cluster was a group at the call.
    is_group: bool,
}

impl Reader for Administrator {
    fn answer(self: Box<Self>, blocked: Blocked, outcome: ChangesOutcome) {
        let Administrator { state, is_group } = *self;
        blocked.wake(move |ctx, words| match outcome {
            ChangesOutcome::TapResponse(response) => send_response(ctx, state, words, &response, is_group),
            _ if let Some(refusal) = refusal_of_changes(ctx, words) => ctx.reply_error(&refusal),
            outcome => send(ctx, state.serving, words, &outcome, is_group),
        });
    }

    fn interrupt(&self, blocked: Blocked) {
        blocked.wake(|ctx, _| ctx.reply_error(changes::CHANGES_ROLE));
    }
}

/// The answer to `RAFT.TAP` is checked by [`send_response`].
fn refusal_of_changes(ctx: &Ctx, words: &[&Str]) -> Option<String> {
    words[0].is("RAFT.CHANGES").then(|| acl::refusal_of_past_to_caller(ctx, "RAFT.CHANGES")).flatten()
}

pub fn changes_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    if let Some(refusal) = refusal_of_changes(ctx, words) {
        return ctx.reply_error(&refusal);
    }
    match changes::parse(&words[1..].iter().map(|word| word.bytes()).collect::<Vec<_>>()) {
        Ok(question) => ask(ctx, state, words, |call| ToNode::Changes(call, question)),
        Err(error) => ctx.reply_error(&error),
    }
}

pub fn tap_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let refuse = |error: &str| {
        state.serving.reports.note_refused_gateway(ctx.client_id());
        ctx.reply_error(error)
    };
    // Only a client's first call is checked here. Later calls are checked when they are answered.
    if !state.serving.readers.has_called(ctx.client_id())
        && let Some(refusal) = refusal_of_tap(ctx)
    {
        return refuse(&refusal);
    }
    let mut arguments = Vec::from_iter(words[1..].iter().map(|word| word.bytes()));
    if let Some(presented) = arguments.last().and_then(|word| Presented::decode(word)) {
        ctx.redact(arguments.len());
        arguments.pop();
        state.serving.tickets.audiences.borrow_mut().entry(ctx.client_id()).or_default().present(presented);
    }
    if let Some(request) = tap::SetClasses::decode(&arguments) {
        return set_classes(ctx, state, &request);
    }
    match tap::Question::decode(&arguments) {
        // A server without a node gives its usual answer, and `send_response` sends no other.
        Some(question) => match tickets::with_audience(ctx, state, |it, member| it.ask(member, question)) {
            Some(Err(error)) => refuse(error),
            asked => {
                let question =
                    asked.and_then(Result::ok).unwrap_or(tap::Question { confirms: true, ..question });
                ask(ctx, state, words, |call| ToNode::Tap(call, question))
            }
        },
        // That is the length of a question of release 0.4.
        None if arguments.len() == 7 => refuse(&format!("ERR {}", redisraft_net::TOO_OLD)),
        None => ctx.reply_error("ERR RAFT.TAP is for gateways: programs read the log by RAFT.CHANGES"),
    }
}

fn set_classes(ctx: &Ctx, state: &'static Admin, request: &tap::SetClasses) -> Done {
    if let Some(refusal) = refusal_of_tap(ctx) {
        return ctx.reply_error(&refusal);
    }
    let user = request.checked_rights.as_ref().map(|rights| &rights.user[..]);
    let may_set = |user: User| OwnedStr::with(&request.command(), |words| user.may_run(ctx, words));
    let is_allowed = |audience: &mut Audience, member: &Member<ThisServer>| {
        audience.is_trusted(member)
            || user.is_some_and(|it| {
                audience.speaks_for(member, it) && User::named(OwnedStr::new(it)).is_some_and(may_set)
            })
    };
    if tickets::with_audience(ctx, state, is_allowed) != Some(true) {
        // A gateway asks again if its own server allows the command, as its ticket may be on the way.
        return ctx.reply_error(user.map_or(UNPROVEN, |_| tap::SetClasses::OUTDATED));
    }
    let reply = |ctx: &Ctx, answer| match answer {
        Answer::Outdated => ctx.reply_error(tap::SetClasses::OUTDATED),
        answer => replies::plain(ctx, answer),
    };
    requests::block(ctx, state, reply, requests::SHORT_MS, |request_id| {
        let request = ToNode::Admin { request_id, request: AdminRequest::Edit(request.edit()) };
        logins::when_confirmed(ctx, state, request_id, move |_| state.serving.bridge.tell_raft(request));
    })
}

fn ask(ctx: &Ctx, state: &'static Admin, words: &[&Str], request: impl FnOnce(Call) -> ToNode) -> Done {
    if !ctx.can_block() {
        return ctx.reply_error("ERR not allowed inside a transaction or a script");
    }
    if state.serving.is_loading(ctx) {
        return ctx.reply_error(LOADING);
    }
    let is_group = state.serving.slots.is_group();
    if let Some(refusal) = acl::refusal_in_any_database(ctx, words, is_group) {
        return ctx.reply_error(&refusal);
    }
    let Some(blocked) = Blocked::new(ctx) else {
        return ctx.reply_error(&format!("ERR {}", requests::SUBSCRIBED));
    };
    let reader = Box::new(Administrator { state, is_group });
    let call = state.serving.readers.begin(ctx.client_id(), blocked, reader);
    state.serving.bridge.tell_raft(request(call));
    Done
}

fn refusal_of_tap(ctx: &Ctx) -> Option<String> {
    acl::refusal_of_past_to_caller(ctx, "RAFT.TAP")
}

/// Sends the answer, with the description of this server, which only the main thread knows. A witness has no map of
/// slots, so it sends no description.
fn send_response(ctx: &Ctx, admin: &Admin, words: &[&Str], response: &[u8], is_group: bool) -> Done {
    let state = admin.serving;
    if let Some(refusal) = refusal_of_tap(ctx) {
        return ctx.reply_error(&refusal);
    }
    let Some(mut response) = tickets::screen(ctx, admin, response) else {
        return send(ctx, state, words, &ChangesOutcome::NoNode, is_group);
    };
    if !state.bridge.status().node_role.is_witness {
        tap::append_server(&mut response, &description::of_this_server(ctx, state));
    }
    send(ctx, state, words, &ChangesOutcome::TapResponse(response), is_group)
}

/// The user may have lost its right while it waited (E2).
fn send(ctx: &Ctx, state: &Serving, words: &[&Str], outcome: &ChangesOutcome, is_group: bool) -> Done {
    acl::refusal_in_any_database(ctx, words, is_group)
        .or_else(|| acl::refusal_of_administrative(ctx, words))
        .map_or_else(|| readers::send(ctx, state, outcome), |error| ctx.reply_error(&error))
}
