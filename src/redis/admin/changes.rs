//! `RAFT.CHANGES` and `RAFT.TAP`: blocks each reader until the raft thread has its answer.

use crate::redis::acl;
use crate::redis::admin::{Admin, logins, replies, requests};
use crate::redis::clients::readers::{self, Reader};
use crate::redis::clients::{Serving, description};
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_admin::changes;
use redisraft_frontend::gateways::tap_rights;
use redisraft_model::bridge::changes::{Call, ChangesOutcome};
use redisraft_model::bridge::{AdminRequest, Answer, ToNode};
use redisraft_model::replies::errors::LOADING;
use redisraft_model::tap;

struct Administrator {
    state: &'static Serving,
    /// Whether this cluster was a group at the call.
    is_group: bool,
}

impl Reader for Administrator {
    fn answer(self: Box<Self>, blocked: Blocked, outcome: ChangesOutcome) {
        let Administrator { state, is_group } = *self;
        blocked.wake(move |ctx, words| match outcome {
            ChangesOutcome::TapResponse(response) => send_response(ctx, state, words, response, is_group),
            outcome => send(ctx, state, words, &outcome, is_group),
        });
    }

    fn interrupt(&self, blocked: Blocked) {
        blocked.wake(|ctx, _| ctx.reply_error(changes::CHANGES_ROLE));
    }
}

pub fn changes_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    match changes::parse(&words[1..].iter().map(|word| word.bytes()).collect::<Vec<_>>()) {
        Ok(question) => ask(ctx, state, words, |call| ToNode::Changes(call, question)),
        Err(error) => ctx.reply_error(&error),
    }
}

pub fn tap_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    // Only a client's first call is checked here. Later calls are checked when they are answered.
    if !state.serving.readers.has_called(ctx.client_id()) && withholds_tap(ctx) {
        return ctx.reply_error(tap_rights::REFUSAL);
    }
    let arguments = Vec::from_iter(words[1..].iter().map(|word| word.bytes()));
    if let Some(request) = tap::SetClasses::decode(&arguments) {
        return set_classes(ctx, state, &request);
    }
    match tap::Question::decode(&arguments) {
        Some(question) => ask(ctx, state, words, |call| ToNode::Tap(call, question)),
        // That is the length of a question of release 0.4.
        None if arguments.len() == 7 => ctx.reply_error(&format!("ERR {}", redisraft_net::TOO_OLD)),
        None => ctx.reply_error("ERR RAFT.TAP is for gateways: programs read the log by RAFT.CHANGES"),
    }
}

fn set_classes(ctx: &Ctx, state: &'static Admin, request: &tap::SetClasses) -> Done {
    if withholds_tap(ctx) {
        return ctx.reply_error(tap_rights::REFUSAL);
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
    let reader = Box::new(Administrator { state: state.serving, is_group });
    let call = state.serving.readers.begin(ctx.client_id(), blocked, reader);
    state.serving.bridge.tell_raft(request(call));
    Done
}

fn withholds_tap(ctx: &Ctx) -> bool {
    ctx.user_name().is_some_and(|name| acl::withholds_tap(ctx, name.bytes()))
}

/// Sends the answer, with the description of this server, which only the main thread knows. A witness has no map of
/// slots, so it sends no description.
fn send_response(ctx: &Ctx, state: &Serving, words: &[&Str], mut response: Vec<u8>, is_group: bool) -> Done {
    if withholds_tap(ctx) {
        return ctx.reply_error(tap_rights::REFUSAL);
    }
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
