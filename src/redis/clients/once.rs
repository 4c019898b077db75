//! `RAFT.ONCE <client> <sequence> <command ..>`: executes a command once, however often it is sent. `server/once.rs` has the table.
//!
//! The command is registered as a write with the keys of the inner command. So it waits for a leader, is redirected, forwarded,
//! queued and held like any other, and its handler runs inside `RAFT <command>` on the leader.

use crate::config::removed_commands::ONCE_NEEDS;
use crate::model::touched::name_of;
use crate::redis::acl;
use crate::redis::clients::{calls, Serving};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{CallReply, Ctx, Done, How, OwnedStr, Str};
use crate::server::commands::{Class, Tree};
use crate::server::gate::Shows;
use crate::server::once::{inner, is_named, Request, Usage, DAMAGED, INNER, KEYS, USAGE};
use std::ffi::CStr;
use std::time::SystemTime;

pub const NAME: &CStr = c"RAFT.ONCE";

pub fn once_command(ctx: &Ctx, state: &'static Serving, words: &[&Str]) -> Done {
    // The server needs the keys of the inner command for ACLs, redirections and `COMMAND GETKEYS`.
    if ctx.names_keys(inner(words, |word| word.bytes()).unwrap_or_default(), INNER) {
        return Done;
    }
    if words.len() <= INNER {
        return ctx.wrong_arity();
    }
    run(ctx, state, words).unwrap_or_else(|reason| ctx.reply_error(&reason))
}

fn run(ctx: &Ctx, state: &'static Serving, words: &[&Str]) -> Result<Done, String> {
    if !state.executing.get() || !state.gate.is_open() {
        return Err(
            "ERR RAFT.ONCE must be sent by a client, and must not be among raft.ignored-commands".into()
        );
    }
    let (request, first_reply) = look_up(ctx, state, words)?;
    if let Some(reply) = first_reply {
        return reply.map(|reply| ctx.reply_encoded(&reply));
    }
    let command = &words[INNER..];
    make_room(ctx, state)?;
    let reply = calls::call(ctx, state, command);
    if let Some(reply) = reply.as_ref().ok().filter(|reply| lacks_script(ctx, command, reply)) {
        return Ok(reply.forward(ctx)); // the client loads the script, and sends the same sequence again
    }
    // Other errors are recorded: a script may have written before it failed.
    let record = match &reply {
        Ok(reply) => request.record(reply.encoded()),
        Err(reason) => request.record(format!("-{}\r\n", reason.replace(['\r', '\n'], " ")).as_bytes()),
    };
    if let Err(error) = store(ctx, &request.field, &record) {
        log::warn!("a command has overwritten the table of RAFT.ONCE, and is not recorded: {error}");
    }
    reply.map(|reply| reply.forward(ctx))
}

/// The answer to a sequence that the table knows: the first reply, or an error.
type Known = Result<Vec<u8>, String>;

/// Checks the request, and looks for it in the table.
fn look_up(ctx: &Ctx, state: &'static Serving, words: &[&Str]) -> Result<(Request, Option<Known>), String> {
    let command = &words[INNER..];
    let texts: Vec<&[u8]> = command.iter().map(|word| word.bytes()).collect();
    check(state, &texts)?;
    if ctx.keys(command).iter().any(|key| KEYS.contains(&key.bytes())) {
        return Err("ERR RAFT.ONCE takes no command on its own table: send that command as it is".into());
    }
    // A retry gets the first reply only while its user has the right to the command.
    acl::refusal_of_known(ctx, command).map_or(Ok(()), Err)?;
    let user = ctx.user_name();
    let user = user.as_ref().map_or(&[][..], |name| name.bytes());
    let resp3 = ctx.speaks_resp3();
    let request = Request::new(user, resp3, words[1].bytes(), words[2].bytes(), &texts)?;
    let record = match get(ctx, KEYS[0], &request.field)? {
        None => get(ctx, KEYS[1], &request.field)?,
        found => found,
    };
    let known = record
        .and_then(|record| request.first_reply(&record).map(|reply| reply.map(<[u8]>::to_vec)).transpose());
    Ok((request, known))
}

/// To be called before a leader refuses a write, because that would tell a retry that its command was not executed. Answers
/// `command` if it is a `RAFT.ONCE` that the table knows.
pub fn answer_retry(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Option<Done> {
    if !is_named(command[0].bytes()) || command.len() <= INNER {
        return None;
    }
    let known = look_up(ctx, state, command).ok()?.1?;
    // The record may not be committed yet.
    state.gate.hold_caller(ctx, Shows::Keys, &KEYS.map(name_of));
    Some(known.map_or_else(|reason| ctx.reply_error(&reason), |reply| ctx.reply_encoded(&reply)))
}

/// Whether the command has failed because the server lacks its script or function. A script can imitate these errors after it has
/// written, so the server is asked again.
fn lacks_script(ctx: &Ctx, command: &[&Str], reply: &CallReply) -> bool {
    const NO_FUNCTION: &str = "ERR Function not found";
    let [name, script, ..] = command else { return false };
    if !reply.is_error() {
        return false;
    }
    let (name, script) = (name.bytes(), script.bytes());
    match name.to_ascii_lowercase().as_slice() {
        b"evalsha" | b"evalsha_ro" if reply.bytes().starts_with(b"NOSCRIPT") => {
            let exists = ctx.call(&[b"SCRIPT".as_slice(), b"EXISTS", &script.to_ascii_lowercase()]);
            !exists.is_ok_and(|exists| exists.tree() == Tree::Array(vec![Tree::Integer(1)]))
        }
        // The server looks for the function before it refuses the number of keys.
        b"fcall" | b"fcall_ro" if reply.text() == NO_FUNCTION => {
            ctx.call(&[name, script, b"-1"]).is_err_and(|error| error.ends_with(NO_FUNCTION))
        }
        _ => false,
    }
}

fn check(state: &'static Serving, command: &[&[u8]]) -> Result<(), String> {
    let table = state.table.borrow();
    if let Some(name) = ONCE_NEEDS.iter().find(|name| !table.has(name)) {
        let name = name.to_ascii_uppercase();
        return Err(format!("ERR RAFT.ONCE needs {name}, which rename-command has removed from this server"));
    }
    let reason = match table.classify(command[0], command.get(1).copied(), command.len()) {
        _ if command[0].get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"raft.")) => {
            "is the module's own"
        }
        Class::Blocking { .. } if table.blocks(command) => "may block: use its form that does not",
        Class::Read | Class::Write | Class::Blocking { .. } => return Ok(()),
        Class::Unknown => "is unknown, or has a wrong subcommand or number of arguments",
        _ => "neither reads nor writes data: send it as it is",
    };
    let name = String::from_utf8_lossy(&command[0][..command[0].len().min(64)]);
    Err(format!("ERR RAFT.ONCE cannot execute '{name}', which {reason}"))
}

/// Begins a new hash if the present one is old enough. A full table refuses new commands, and forgets nothing early.
fn make_room(ctx: &Ctx, state: &'static Serving) -> Result<(), String> {
    let (settings, now_ms) = (module_settings::current(), now_ms());
    let usage = Usage::parse(get(ctx, KEYS[0], USAGE)?.as_deref(), now_ms)?;
    let left_ms = (usage.begun_ms + settings.once_retention_ms).saturating_sub(now_ms);
    if left_ms == 0 {
        // `RENAME` would free the hash as well, but not in the background.
        if state.table.borrow().has("unlink") {
            call(ctx, c"UNLINK", &[KEYS[1]])?;
        }
        call(ctx, c"RENAME", &KEYS)?;
    } else if usage.bytes >= settings.once_max_bytes {
        return Err(format!(
            "OOM the table of RAFT.ONCE is full with {} bytes for another {left_ms} ms: raise raft.once-max-size, or use fewer client names",
            usage.bytes
        ));
    }
    Ok(())
}

/// Reads the table anew, because the command may have been `FLUSHDB` or `SWAPDB`.
fn store(ctx: &Ctx, field: &[u8], record: &[u8]) -> Result<(), String> {
    let usage = Usage::parse(get(ctx, KEYS[0], USAGE)?.as_deref(), now_ms())?;
    let usage = usage.with(field, record, get(ctx, KEYS[0], field)?.as_deref());
    call(ctx, c"HSET", &[KEYS[0], field, record, USAGE, usage.as_bytes()]).map(drop)
}

fn get(ctx: &Ctx, key: &[u8], field: &[u8]) -> Result<Option<Vec<u8>>, String> {
    call(ctx, c"HGET", &[key, field]).map(|value| (!value.is_null()).then(|| value.bytes().to_vec()))
}

/// Executes and replicates a command on the table, whatever the rights of the client and the memory in use.
fn call<'c>(ctx: &'c Ctx, name: &CStr, arguments: &[&[u8]]) -> Result<CallReply<'c>, String> {
    let reply = OwnedStr::with(arguments, |arguments| {
        ctx.call_as(How { replicates: true, ..How::PLAIN }, name, arguments)
    });
    reply.filter(|reply| !reply.is_error()).ok_or_else(|| DAMAGED.to_string())
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64)
}
