//! The commands about users that the filter wraps, so that every user keeps the rights to the wrappers, or because
//! users are shared.

use crate::redis::acl;
use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, audit, rights};
use crate::redis::config::{protected_mode, saved_files, tls};
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{Ctx, Done, How, Str};
use crate::redis::sys::internals::symbols;
use redisraft_frontend::shared_config::OPENS_DATA;

/// `RAFT.ACL <command>`: the filter's wrapper for `ACL LOAD`, `ACL SAVE` and `CONFIG REWRITE`, and for what changes
/// shared users and settings.
pub fn acl_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let command = &words[1..];
    let is = |position: usize, name: &str| {
        command.get(position).is_some_and(|word| word.bytes().eq_ignore_ascii_case(name.as_bytes()))
    };
    if command.len() == 3 && is(0, "psync") {
        return check_replica(ctx, state, command, is(1, "local"));
    }
    if let Some(reason) = tls::refusal_of_command(command, false) {
        (3..words.len()).for_each(|position| ctx.redact(position));
        return ctx.reply_error(&acl::refusal(ctx, command).unwrap_or_else(|| format!("ERR {reason}")));
    }
    if state.sharing.guards(command) {
        return set_guarded(ctx, state, words);
    }
    if state.sharing.takes(state, command) {
        if acl::refusal(ctx, command).is_none() {
            audit::administers(ctx, state, command);
        }
        return state.sharing.run(ctx, state, command);
    }
    if is(0, "acl") && is(1, "setuser") || is(0, "config") && is(1, "set") {
        (3..words.len()).for_each(|position| ctx.redact(position));
    }
    let saves = is(0, "acl") && is(1, "save") || is(0, "config") && is(1, "rewrite");
    if command.len() != 2 || !(saves || is(0, "acl") && is(1, "load")) {
        return ctx.reply_error("ERR RAFT.ACL is the module's own: send ACL LOAD");
    }
    if let Some(refusal) = acl::refusal(ctx, command) {
        return ctx.reply_error(&refusal);
    }
    if saves {
        return saved_files::save(ctx, command, || state.sharing.reread_files(&ThisServer { ctx, state }));
    }
    if !state.serving.gate.leads() {
        // Valkey 8.0.1 dereferences the user of every client, and the feed has none. The feed reconnects and resumes.
        let _ = ctx.call(&["CLIENT", "KILL", "TYPE", "master"]);
    }
    // If the file lacks the calling user, Valkey frees the client during the call unless it is protected.
    let (client, name) = (ctx.client_id(), ctx.user_name());
    symbols::shield(client, || {
        let reply = ctx.call_as(How::PLAIN, c"ACL", &command[1..]);
        if name.is_some_and(|name| User::named(name).is_none()) {
            // The client is already closed, but on Valkey 8.0.1 it still points to its freed user.
            ctx.deauthenticate();
        }
        acl::grant(ctx);
        if reply.as_ref().is_some_and(|reply| !reply.is_error()) {
            state.sharing.reread_files(&ThisServer { ctx, state });
        }
        match reply {
            Some(reply) => reply.forward(ctx),
            None => ctx.reply_error(&format!("ERR {}", std::io::Error::last_os_error())),
        }
    })
}

/// A further setting might be one that the server protects from this client, and not from a module.
fn set_guarded(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    (3..words.len()).for_each(|position| ctx.redact(position));
    match acl::refusal(ctx, &words[1..]) {
        Some(refusal) => ctx.reply_error(&refusal),
        None if words.len() != 5 || !words[3].is(OPENS_DATA) => {
            ctx.reply_error(&format!("ERR set {OPENS_DATA} separately"))
        }
        None => {
            let value = words[4].lossy();
            rights::show_data(ctx, state, words, move |ctx, _| {
                let reply = ctx.call_words(How::PLAIN, &["CONFIG", "SET", OPENS_DATA, &value]);
                ctx.reply_result(reply.ok_or_else(|| format!("ERR {}", std::io::Error::last_os_error())))
            })
        }
    }
}

/// `RAFT.ACL PSYNC local|remote -1|confirm`: `raft.replication-port` asks as a replica's user whether that may replicate.
fn check_replica(ctx: &Ctx, state: &'static Admin, command: &[&Str], is_local: bool) -> Done {
    match acl::refusal(ctx, command).or_else(|| acl::refusal_of_past_to_caller(ctx, "PSYNC")) {
        _ if !is_local && protected_mode::is_protected(ctx) => {
            ctx.reply_error("DENIED protected-mode refuses other machines: set a password (requirepass)")
        }
        Some(refusal) => ctx.reply_error(&refusal),
        None if command[2].is("confirm") => {
            rights::show_data(ctx, state, command, |ctx, _| ctx.reply_status("OK"))
        }
        None => ctx.reply_status("OK"),
    }
}
