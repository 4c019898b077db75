//! `RAFT.ONCE <client> <sequence> <command ..>`: executes a command once, however often it is sent. `frontend/once/` has the table,
//! and `frontend/dispatch/recording.rs` decides.
//!
//! The command is registered as a write with the keys of the inner command. So it waits for a leader, is redirected, forwarded,
//! queued and held like any other, and its handler runs inside `RAFT <command>` on the leader.

use crate::redis::acl;
use crate::redis::clients::{Serving, calls};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, CallReply, Ctx, Done, How, OwnedStr, Str};
use redisraft_config::removed_commands::ONCE_NEEDS;
use redisraft_frontend::dispatch::recording::{self, Called, Missing, NO_FUNCTION, Recorded, Room};
use redisraft_frontend::gate::Shows;
use redisraft_frontend::keyspace::Seal;
use redisraft_frontend::once::{DAMAGED, INNER, KEYS, OnceRequest, USAGE, Usage, inner, is_named};
use redisraft_model::effects::touched::name_of;
use redisraft_resp::Reply;
use std::cell::RefCell;
use std::ffi::CStr;
use std::time::SystemTime;

pub const NAME: &CStr = c"RAFT.ONCE";

/// The records in one command that writes a hash back.
const RECORDS_AT_ONCE: usize = 256;

struct Hash {
    database: i32,
    key: &'static [u8],
    fields: Vec<[Vec<u8>; 2]>,
}

/// The hashes of the table that a flush has deleted, until they are written back. The server replicates a flush when it
/// has ended, so nothing can be written from within it.
#[derive(Default)]
pub struct Flushed(RefCell<Vec<Hash>>);

impl Flushed {
    /// The leader's server is about to run the command of this name for a client.
    pub fn keep(&self, ctx: &Ctx, command: &str) {
        let databases: Vec<i32> = match command {
            "FLUSHALL" => (0..).take_while(|database| ctx.has_database(*database)).collect(),
            "FLUSHDB" => vec![ctx.selected_database()],
            _ => return,
        };
        let (settings, now_ms) = (module_settings::current(), now_ms());
        for database in databases.into_iter().filter(|database| ctx.size_of(*database) > 0) {
            for key in KEYS {
                let fields = ctx.hash_of(database, key);
                let usage = fields.iter().find(|[field, _]| field == USAGE).map(|[_, usage]| &usage[..]);
                let is_needed = |usage| recording::outlives_flush(&usage, &settings, now_ms);
                if !fields.is_empty() && Usage::parse(usage, now_ms).is_ok_and(is_needed) {
                    self.0.borrow_mut().push(Hash { database, key, fields });
                }
            }
        }
    }

    /// To be called before the table is used, and at the end of each turn, so that the records are in the entry of the
    /// flush.
    pub fn write_back(&self, ctx: &Ctx, state: &Serving) {
        if self.0.borrow().is_empty() || state.gate.leads() && (api::is_paused() || !state.gate.is_open()) {
            return;
        }
        for Hash { database, key, fields } in self.0.take().into_iter().filter(|_| state.gate.leads()) {
            let write = |records: &[[Vec<u8>; 2]]| {
                let words = [key].into_iter().chain(records.as_flattened().iter().map(Vec::as_slice));
                call(ctx, c"HSET", &words.collect::<Vec<_>>()).map(drop)
            };
            if let Err(error) =
                ctx.in_database(database, || fields.chunks(RECORDS_AT_ONCE).try_for_each(write))
            {
                log::warn!("the records of RAFT.ONCE in database {database} are lost with a flush: {error}");
            }
        }
    }
}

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
    let texts = inner_bytes(words);
    let (request, recorded) = look_up(ctx, state, words, &texts)?;
    if let Some(reply) = recorded {
        return reply.map(|reply| ctx.reply_encoded(&reply));
    }
    if ctx.may_evict() {
        recording::check_eviction(
            &ctx.config_get("maxmemory-policy").map_err(|error| format!("ERR {error}"))?,
        )?;
    }
    make_room(ctx, state)?;
    let reply = calls::call(ctx, state, &words[INNER..]);
    state.flushed.write_back(ctx, state);
    let called = match &reply {
        Ok(reply) => {
            Called::Replied { encoded: reply.encoded(), error: reply.is_error().then(|| reply.bytes()) }
        }
        Err(reason) => Called::Failed(reason),
    };
    let record = recording::record(&request, &texts, called, |missing| is_missing(ctx, texts[0], missing));
    if let Some(Err(error)) = record.map(|record| store(ctx, state, &request.field, &record)) {
        log::warn!("a command has overwritten the table of RAFT.ONCE, and is not recorded: {error}");
    }
    reply.map(|reply| reply.forward(ctx))
}

pub fn seal(state: &Serving) -> Seal {
    let Some(secret) = state.bridge.secret() else { return Seal::default() };
    state.last_seal.borrow_mut().of(&secret, state.bridge.status().has_former_member)
}

fn inner_bytes<'w>(words: &[&'w Str]) -> Vec<&'w [u8]> {
    words[INNER..].iter().map(|word| word.bytes()).collect()
}

/// Checks the request, and looks for it in the table. `texts` are the words of the inner command.
fn look_up(
    ctx: &Ctx,
    state: &'static Serving,
    words: &[&Str],
    texts: &[&[u8]],
) -> Result<(OnceRequest, Option<Recorded>), String> {
    let command = &words[INNER..];
    recording::check(&state.table.borrow(), &ONCE_NEEDS, texts)?;
    recording::check_keys(ctx.keys(command).iter().map(|key| key.bytes()))?;
    // A retry gets the first reply only while its user has the right to the command.
    acl::refusal_of_known(ctx, command).map_or(Ok(()), Err)?;
    let user = ctx.user_name();
    let user = user.as_ref().map_or(&[][..], |name| name.bytes());
    let request = OnceRequest::new(user, ctx.speaks_resp3(), words[1].bytes(), words[2].bytes(), texts)?;
    state.flushed.write_back(ctx, state);
    let recorded = recording::look_up(&request, |key| {
        let [record] = get(ctx, key, [&request.field])?;
        Ok(record.map(|record| request.readable(record.bytes(), || seal(state))))
    })?;
    Ok((request, recorded))
}

/// To be called before a leader refuses a write, because that would tell a retry that its command was not executed. Answers
/// `command` if it is a `RAFT.ONCE` that the table knows.
pub fn answer_retry(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Option<Done> {
    if !is_named(command[0].bytes()) || command.len() <= INNER {
        return None;
    }
    let recorded = look_up(ctx, state, command, &inner_bytes(command)).ok()?.1?;
    // The record may not be committed yet.
    state.gate.hold_caller(ctx, Shows::Keys, &KEYS.map(name_of));
    Some(recorded.map_or_else(|reason| ctx.reply_error(&reason), |reply| ctx.reply_encoded(&reply)))
}

/// Asks the server whether it lacks the script or function that the command `name` has called.
fn is_missing(ctx: &Ctx, name: &[u8], missing: Missing) -> bool {
    match missing {
        Missing::Script(hash) => {
            let exists = ctx.call(&[b"SCRIPT".as_slice(), b"EXISTS", &hash.to_ascii_lowercase()]);
            !exists.is_ok_and(|exists| exists.to_reply() == Reply::Array(vec![Reply::Integer(1)]))
        }
        // The server looks for the function before it refuses the number of keys.
        Missing::Function(function) => {
            ctx.call(&[name, function, b"-1"]).is_err_and(|error| error.ends_with(NO_FUNCTION))
        }
    }
}

fn make_room(ctx: &Ctx, state: &'static Serving) -> Result<(), String> {
    let (settings, now_ms) = (module_settings::current(), now_ms());
    let [usage] = get(ctx, KEYS[0], [USAGE])?;
    let usage = Usage::parse(usage.as_deref().map(Str::bytes), now_ms)?;
    if recording::room(&usage, &settings, now_ms)? == Room::NewHash {
        // `RENAME` would free the hash as well, but not in the background.
        if state.table.borrow().has("unlink") {
            call(ctx, c"UNLINK", &[KEYS[1]])?;
        }
        call(ctx, c"RENAME", &KEYS)?;
    }
    Ok(())
}

/// Reads the table anew, because the command may have been `FLUSHDB` or `SWAPDB`.
fn store(ctx: &Ctx, state: &Serving, field: &[u8], record: &[u8]) -> Result<(), String> {
    let record = &seal(state).close(field, record);
    let [usage, replaced] = get(ctx, KEYS[0], [USAGE, field])?;
    let usage = Usage::parse(usage.as_deref().map(Str::bytes), now_ms())?;
    let usage = usage.with(field, record, replaced.as_deref().map(Str::bytes));
    // A write by the API for keys would cause no keyspace event.
    call(ctx, c"HSET", &[KEYS[0], field, record, USAGE, usage.as_bytes()]).map(drop)
}

fn get<const N: usize>(ctx: &Ctx, key: &[u8], fields: [&[u8]; N]) -> Result<[Option<OwnedStr>; N], String> {
    ctx.fields_of(key, fields).ok_or_else(|| DAMAGED.to_string())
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
