//! `RAFT.DENIED <command>`: the wrapper of what the server must not run. The module refuses it, or does it in its own way.

use crate::redis::admin::{Admin, import, reload};
use crate::redis::clients::{gateway_logins, listeners, transactions};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, Str};
use crate::redis::sys::internals::sender;
use redisraft_frontend::clients::listeners::{begins_to_listen, needs_the_log};
use redisraft_frontend::command_table::Class;
use redisraft_frontend::dispatch::refusals::{GROUP_HAS_LEFT, denial, denial_of_sync};
use redisraft_frontend::scripts::begins_debugging;
use redisraft_model::replies::errors::REMOVED;

pub fn denied_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    if let Some(error) = state.serving.forwarding.nodes.error_if_cut(ctx.client_id()) {
        return ctx.reply_error(&error);
    }
    let command = words.get(1..).unwrap_or_default();
    if let Some(error) = gateway_logins::refusal(state.serving, ctx.client_id(), || command.to_vec()) {
        return ctx.reply_error(error);
    }
    if command.first().is_some_and(|name| name.bytes().eq_ignore_ascii_case(b"exec")) {
        return transactions::deny_transaction(ctx, state.serving);
    }
    // On Redis 7.0 the filter may not know yet who has sent this.
    if !sender::is_known() && begins_debugging(|at| command.get(at).map(|word| word.bytes())) {
        sender::learn(ctx.client_id());
        state.serving.clients.change(ctx.client_id(), |client| client.wants_debugger = true);
    }
    let is_removed = listeners::is_removed(state.serving);
    if reload::takes(command) {
        return state.reload.run(ctx, state, command);
    }
    if is_removed && begins_to_listen(|at| command.get(at).map(|word| word.bytes())) {
        return listeners::refuse(ctx, state.serving, REMOVED);
    }
    if state.serving.slots.checker.has_left() && needs_the_log(|at| command.get(at).map(|word| word.bytes()))
    {
        return listeners::refuse(ctx, state.serving, GROUP_HAS_LEFT);
    }
    if import::takes(ctx, state, command) {
        return state.import.replicaof(ctx, state, command);
    }
    let class = if command.is_empty() { Class::Unknown } else { state.serving.look_up(command).class };
    let command: Vec<_> = command.iter().map(|word| word.bytes()).collect();
    let (status, port) = (state.serving.bridge.status(), module_settings::current().replication_port);
    let of_sync = command.first().and_then(|name| denial_of_sync(name, &status, port));
    ctx.reply_error(of_sync.as_deref().unwrap_or(denial(class, &command, is_removed, &status)))
}
