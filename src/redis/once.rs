//! `RAFT.ONCE <client> <sequence> <command ..>`: executes a command once, however often it is sent. `server/once.rs` has the table.
//!
//! The command is registered as a write with the keys of the inner command. So it waits for a leader, is redirected, forwarded,
//! queued and held like any other, and its handler runs inside `RAFT <command>` on the leader.

use super::ffi::{self, api, CallReply, Context, OwnedText, Text};
use super::main_thread::{self, MainThread};
use super::{acl, data, encoded_reply, module_settings};
use crate::server::commands::Class;
use crate::server::once::{Request, Usage, DAMAGED, KEYS, USAGE};
use redis_module::raw;
use std::ffi::{c_int, CStr};
use std::time::SystemTime;

const NAME: &CStr = c"RAFT.ONCE";
/// The position of the inner command's name.
const INNER: usize = 3;

pub fn register(ctx: Context) -> Result<(), String> {
    ffi::create_command(ctx, NAME, once_command, c"write deny-oom deny-script getkeys-api")
}

pub fn is_named(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(NAME.to_bytes())
}

unsafe extern "C" fn once_command(ctx: Context, argv: *mut Text, argc: c_int) -> c_int {
    let words = ffi::arguments(argv, argc);
    if api!(RedisModule_IsKeysPositionRequest)(ctx) != 0 {
        name_keys(ctx, words.get(INNER..).unwrap_or_default());
        return ffi::OK;
    }
    if words.len() <= INNER {
        return ffi::wrong_arity(ctx);
    }
    run(ctx, main_thread::get(), words).unwrap_or_else(|reason| ffi::reply_error(ctx, &reason))
}

/// Tells the server the keys of the inner command, for ACLs, redirections and `COMMAND GETKEYS`.
fn name_keys(ctx: Context, command: &[Text]) {
    if command.first().is_none_or(|name| is_named(ffi::bytes(*name))) {
        return;
    }
    let (mut count, mut flags) = (0, std::ptr::null_mut());
    // SAFETY: the words are alive. The server returns null, or two arrays of `count` numbers that are ours to free.
    unsafe {
        let (argv, argc) = (command.as_ptr() as *mut Text, command.len() as c_int);
        let positions = api!(RedisModule_GetCommandKeysWithFlags)(ctx, argv, argc, &mut count, &mut flags);
        if positions.is_null() {
            return;
        }
        for key in 0..count as usize {
            api!(RedisModule_KeyAtPosWithFlags)(ctx, *positions.add(key) + INNER as c_int, *flags.add(key));
        }
        api!(RedisModule_Free)(positions.cast());
        api!(RedisModule_Free)(flags.cast());
    }
}

fn run(ctx: Context, state: &MainThread, words: &[Text]) -> Result<c_int, String> {
    if !state.executing.get() || !state.gate.is_open() {
        return Err(
            "ERR RAFT.ONCE must be sent by a client, and must not be among raft.ignored-commands".into()
        );
    }
    let command = &words[INNER..];
    let texts: Vec<&[u8]> = command.iter().map(|word| ffi::bytes(*word)).collect();
    check(state, &texts)?;
    if ffi::keys(ctx, command).iter().any(|key| KEYS.contains(&ffi::bytes(*key))) {
        return Err("ERR RAFT.ONCE takes no command on its own table: send that command as it is".into());
    }
    // A retry gets the first reply only while its user has the right to the command.
    acl::refusal_of_known(ctx, command).map_or(Ok(()), Err)?;
    let user = acl::user_name(ctx);
    let user = user.as_ref().map_or(&[][..], |name| ffi::bytes(name.0));
    let resp3 = ffi::context_flags(ctx) & raw::REDISMODULE_CTX_FLAGS_RESP3 != 0;
    let request = Request::new(user, resp3, ffi::bytes(words[1]), ffi::bytes(words[2]), &texts)?;
    let record = match get(ctx, KEYS[0], &request.field)? {
        None => get(ctx, KEYS[1], &request.field)?,
        found => found,
    };
    if let Some(reply) = record.as_ref().map(|record| request.first_reply(record)).transpose()?.flatten() {
        encoded_reply::send(ctx, reply);
        return Ok(ffi::OK);
    }
    make_room(ctx)?;
    let reply = data::call(ctx, command);
    // Errors are recorded too: a script may have written before it failed.
    let record = match &reply {
        Ok(reply) => request.record(reply.encoded()),
        Err(reason) => request.record(format!("-{}\r\n", reason.replace(['\r', '\n'], " ")).as_bytes()),
    };
    if let Err(error) = store(ctx, &request.field, &record) {
        log::warn!("a command has overwritten the table of RAFT.ONCE, and is not recorded: {error}");
    }
    reply.map(|reply| reply.forward(ctx))
}

fn check(state: &MainThread, command: &[&[u8]]) -> Result<(), String> {
    let table = state.table.borrow();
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
fn make_room(ctx: Context) -> Result<(), String> {
    let (settings, now_ms) = (module_settings::current(), now_ms());
    let usage = Usage::parse(get(ctx, KEYS[0], USAGE)?.as_deref(), now_ms)?;
    let left_ms = (usage.begun_ms + settings.once_retention_ms).saturating_sub(now_ms);
    if left_ms == 0 {
        call(ctx, c"UNLINK", &[KEYS[1]])?;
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
fn store(ctx: Context, field: &[u8], record: &[u8]) -> Result<(), String> {
    let usage = Usage::parse(get(ctx, KEYS[0], USAGE)?.as_deref(), now_ms())?;
    let usage = usage.with(field, record, get(ctx, KEYS[0], field)?.as_deref());
    call(ctx, c"HSET", &[KEYS[0], field, record, USAGE, usage.as_bytes()]).map(drop)
}

fn get(ctx: Context, key: &[u8], field: &[u8]) -> Result<Option<Vec<u8>>, String> {
    call(ctx, c"HGET", &[key, field]).map(|value| (!value.is_null()).then(|| value.bytes().to_vec()))
}

/// Executes and replicates a command on the table, whatever the rights of the client and the memory in use.
fn call(ctx: Context, name: &CStr, arguments: &[&[u8]]) -> Result<CallReply, String> {
    let owned: Vec<OwnedText> = arguments.iter().map(|word| OwnedText::new(word)).collect();
    let reply = ffi::call_vector(ctx, name, c"!Ev", &owned.iter().map(|word| word.0).collect::<Vec<_>>());
    reply.filter(|reply| !reply.is_error()).ok_or_else(|| DAMAGED.to_string())
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64)
}
