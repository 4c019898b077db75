//! Runs a data command inside the module, with the workarounds that it needs.

use crate::redis::acl;
use crate::redis::clients::{Serving, forwarding, module_writes, slots};
use crate::redis::sys::api::{CallReply, Ctx, How, Str};
use redisraft_frontend::replay::vector_sets::unthreaded;
use redisraft_frontend::{once, scripts};
use std::time::Instant;

/// Runs a data command for the calling client. Returns `Err` with the reply if the command is refused.
pub fn call<'c>(ctx: &'c Ctx, state: &'static Serving, command: &[&Str]) -> Result<CallReply<'c>, String> {
    call_or_promise(ctx, state, command, false)
}

/// As [`call`]. With `may_block` a command of another module may be answered later.
pub fn call_or_promise<'c>(
    ctx: &'c Ctx,
    state: &'static Serving,
    command: &[&Str],
    may_block: bool,
) -> Result<CallReply<'c>, String> {
    with_usual_refusal(ctx, command, call_as(ctx, state, command, How { may_block, ..How::WRITE })?)
}

/// Redis 7.0 uses another text for ACL errors inside a module.
fn with_usual_refusal<'c>(
    ctx: &Ctx,
    command: &[&Str],
    reply: CallReply<'c>,
) -> Result<CallReply<'c>, String> {
    match reply.is_error() && !reply.text().starts_with("NOPERM") {
        true => acl::refusal_of_known(ctx, command).map_or(Ok(reply), Err),
        false => Ok(reply),
    }
}

/// As [`call`], for a command of a script. The server has already decided whether it may take memory.
pub fn call_in_script<'c>(
    ctx: &'c Ctx,
    state: &'static Serving,
    command: &[&Str],
) -> Result<CallReply<'c>, String> {
    let reply = call_as(ctx, state, command, How { respects_maxmemory: false, ..How::WRITE })?;
    with_usual_refusal(ctx, command, reply)
}

/// Runs a read as the context's user, whose right to the command has already been checked. The reply may be a
/// promise.
pub fn call_in_feed<'c>(
    ctx: &'c Ctx,
    state: &'static Serving,
    command: &[&Str],
) -> Result<CallReply<'c>, String> {
    call_as(ctx, state, command, How { may_block: true, ..How::READ })
}

fn call_as<'c>(
    ctx: &'c Ctx,
    state: &'static Serving,
    command: &[&Str],
    how: How,
) -> Result<CallReply<'c>, String> {
    if scripts::hides_writes(|position| command.get(position).map(|word| word.bytes())) {
        return Err(scripts::HIDES_WRITES.to_string());
    }
    let unthreaded = unthreaded(command, Str::bytes, &*state.nothread);
    let command = unthreaded.as_deref().unwrap_or(command);
    let name = command[0].c_str().ok_or("ERR unknown command")?;
    let known = state.look_up(command);
    let care = known.care.with(command.iter().skip(2).map(|word| word.bytes()))?;
    if known.is_script || known.is_foreign || command[0].is("himport") {
        slots::begins(ctx, state, command);
    }
    let elsewhere_since = (!state.gate.is_open()).then(Instant::now);
    let outer = state.executing.replace(true);
    let outer_plain = state.in_plain_call.replace(!scripts::is_writing(name.to_bytes()));
    let reply = state.quirks.prepare(ctx, command).and_then(|()| {
        match known.is_foreign && !once::is_named(name.to_bytes()) {
            true => Ok(module_writes::call(ctx, state, care, name, how, command)),
            false => state.quirks.call(ctx, name, How { may_block: false, ..how }, command),
        }
    });
    state.executing.set(outer);
    state.in_plain_call.set(outer_plain);
    if let Some(since) = elsewhere_since {
        let limit_ms = || ctx.config_get("busy-reply-threshold").ok()?.parse().ok();
        state.forwarding.sender().was_busy(&mut forwarding::host(state), since.elapsed(), limit_ms);
    }
    let reply =
        reply.map_err(|error| acl::refusal_of_known(ctx, command).unwrap_or_else(|| error.to_string()))?;
    let reply = reply.ok_or_else(|| format!("ERR {}", std::io::Error::last_os_error()))?;
    state.quirks.complete(ctx, command, &reply);
    Ok(reply)
}
