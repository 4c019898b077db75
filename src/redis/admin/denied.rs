//! `RAFT.DENIED <command>`: the wrapper of what the server must not run. The module refuses it, or does it in its own way.

use crate::redis::admin::{import, reload, Admin};
use crate::redis::clients::{listeners, redirect};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, Str};
use crate::server::listeners::begins_to_listen;
use crate::server::refusals::{denial, is_beyond_witness};
use crate::server::views::{NOT_SUPPORTED, WITNESS};

pub fn denied_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let command = words.get(1..).unwrap_or_default();
    if command.first().is_some_and(|name| name.bytes().eq_ignore_ascii_case(b"exec")) {
        return redirect::deny_transaction(ctx, state.serving);
    }
    let is_removed = listeners::is_removed(state.serving);
    if reload::takes(command) {
        return state.reload.run(ctx, state, command);
    }
    if is_removed && begins_to_listen(|at| command.get(at).map(|word| word.bytes())) {
        return listeners::refuse(ctx, state.serving);
    }
    if module_settings::current().witness && is_beyond_witness(|at| command.get(at).map(|word| word.bytes()))
    {
        return ctx.reply_error(WITNESS);
    }
    if import::takes(ctx, state, command) {
        return state.import.replicaof(ctx, state, command);
    }
    if command
        .first()
        .is_some_and(|name| [&b"sync"[..], b"psync"].contains(&&name.bytes().to_ascii_lowercase()[..]))
    {
        let advice = match module_settings::current().replication_port {
            _ if module_settings::current().witness => {
                "this node is a witness, and has no dataset".to_string()
            }
            0 => "set raft.replication-port for replicas and redis-cli --rdb".to_string(),
            port => format!("replicas and redis-cli --rdb connect to port {port} of this host"),
        };
        return ctx.reply_error(&format!("{NOT_SUPPORTED}; {advice}"));
    }
    ctx.reply_error(denial(&command.iter().map(|word| word.bytes()).collect::<Vec<_>>(), is_removed))
}
