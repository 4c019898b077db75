//! Runs a write of another module with the [`Care`] that it needs. See `frontend/replay/modules.rs`.

use crate::redis::clients::Serving;
use crate::redis::clients::results::{ask, integer, replicate};
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{self, CallReply, Ctx, How, OwnedStr, Str, script};
use crate::redis::sys::internals::module_memory;
use redis_module::raw::KeyType;
use redisraft_frontend::command_table::Class;
use redisraft_frontend::replay::modules::{
    Care, Logs, NEEDS, SMALL_BYTES, Sequel, errors_in, is_refusal, place_of_time,
};
use redisraft_model::effects::corrections::CORRECTION;
use redisraft_model::effects::touched::name_of;
use redisraft_model::records::failures::Record;
use redisraft_resp::Reply;
use std::cell::RefCell;
use std::collections::HashSet;
use std::ffi::CStr;
use std::time::{SystemTime, UNIX_EPOCH};

/// The most keys that are remembered as large.
const MAX_LARGE_KEYS: usize = 1 << 16;
/// The default of `MEMORY USAGE`.
const SAMPLES: usize = 5;

#[derive(Default)]
pub struct ModuleWrites {
    /// The hashes of the keys whose dump was not small. A module need not tell the size of its values, and a dump costs time.
    large: RefCell<HashSet<u64>>,
    /// The commands that the log has named for a large value.
    reported: RefCell<HashSet<String>>,
}

/// Like [`Ctx::call_as`] for `command`, whose first word is `name`. With `how.may_block` the reply may be a promise.
pub fn call<'c>(
    ctx: &'c Ctx,
    state: &'static Serving,
    care: Care,
    name: &CStr,
    how: How,
    command: &[&Str],
) -> Option<CallReply<'c>> {
    let time =
        care.takes_time.then(|| place_of_time(|at| command.get(at).map(|word| word.bytes()))).flatten();
    let time = time.map(|at| (at, ["TIMESTAMP", &now_ms().to_string()].map(OwnedStr::new)));
    let timed =
        time.as_ref().map(|(at, [word, ms])| [&command[..*at], &[word, ms], &command[*at..]].concat());
    let command = timed.as_deref().unwrap_or(command);

    let keys = keys_to_log(ctx, state, care, command);
    let is_replaced = care.logs == Logs::Instead && !keys.is_empty();
    let how = How { replicates: how.replicates && !is_replaced, ..how };
    let reply = call_safely(ctx, name, how, command)?;
    if reply.is_promise() {
        return Some(reply);
    }
    if how.replicates && state.look_up(command).class == Class::Write {
        expect_errors(ctx, state, &reply);
    }
    let have_rules = || keys.iter().any(|key| has_rules(ctx, name, key.bytes()));
    match care.logs.sequel(reply.is_error().then(|| reply.bytes()), have_rules) {
        Sequel::Nothing => {}
        Sequel::Values => keys.iter().for_each(|key| replace(ctx, key.bytes())),
        Sequel::Corrections => state.module_writes.correct(ctx, care, command[0], &keys),
    }
    if let Some(key) = command.get(1).filter(|_| care.merges_buffer && !reply.is_error()) {
        let read = [b"TDIGEST.CDF", key.bytes(), b"0"];
        if ask(ctx, &read).is_some() {
            replicate(ctx, &read);
        }
    }
    Some(reply)
}

/// Logs how many errors a write has had. Its module may have replicated it all the same, as Bloom does with a `BF.MADD`
/// that fills a filter. Followers then have those errors too, and must not take them for failures.
fn expect_errors(ctx: &Ctx, state: &Serving, reply: &CallReply) {
    let errors = match reply.is_error() {
        true => u64::from(!is_refusal(reply.bytes())),
        false if reply.encoded().windows(3).any(|bytes| bytes == b"\r\n-") => errors_in(&reply.to_reply()),
        false => 0,
    };
    if errors > 0 && state.table.borrow().has("ping") {
        replicate(ctx, &[b"PING", Record::Expected { errors }.word().as_bytes()]);
    }
}

/// Returns what must run when a command that has blocked its client is over.
pub fn at_end(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> impl FnOnce() + 'static {
    let (care, database) = (state.look_up(command).care, ctx.selected_database());
    let keys = if care.logs == Logs::Always { keys_to_log(ctx, state, care, command) } else { Vec::new() };
    let keys: Vec<OwnedStr> = keys.iter().map(|key| OwnedStr::new(key.bytes())).collect();
    let name = OwnedStr::new(command[0].bytes());
    move || {
        if state.gate.is_open() && !api::is_paused() {
            let correct =
                || state.module_writes.correct(state.context, care, &name, &OwnedStr::borrow_all(&keys));
            state.context.in_database(database, correct);
        }
    }
}

fn now_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()
}

/// The keys whose values the log may get. Asked before the command runs.
fn keys_to_log<'w>(ctx: &Ctx, state: &Serving, care: Care, command: &[&'w Str]) -> Vec<&'w Str> {
    if care.logs == Logs::Never || !NEEDS.iter().all(|name| state.table.borrow().has(name)) {
        return Vec::new();
    }
    let (mut keys, mut seen) = (ctx.keys(command), HashSet::new());
    keys.retain(|key| seen.insert(key.bytes()) && (care.logs != Logs::IfCreated || is_missing(ctx, key)));
    keys
}

fn is_missing(ctx: &Ctx, key: &Str) -> bool {
    ctx.kind_of(ctx.selected_database(), key) == Some(KeyType::Empty)
}

fn has_rules(ctx: &Ctx, name: &CStr, key: &[u8]) -> bool {
    let is_series = name.to_bytes().get(..3).is_some_and(|start| start.eq_ignore_ascii_case(b"ts."));
    let info = is_series.then(|| ask(ctx, &[b"TS.INFO", key])).flatten().map(|reply| reply.to_reply());
    matches!(info.as_ref().and_then(|info| info.field("rules")), Some(Reply::Array(rules)) if !rules.is_empty())
}

fn dump<'c>(ctx: &'c Ctx, key: &[u8]) -> Option<CallReply<'c>> {
    ask(ctx, &[b"DUMP", key]).filter(|dump| !dump.is_null())
}

/// When the key expires, as `RESTORE .. ABSTTL` takes it.
fn expiry(ctx: &Ctx, key: &[u8]) -> Vec<u8> {
    integer(ctx, &[b"PEXPIRETIME", key]).max(0).to_string().into_bytes()
}

fn replace(ctx: &Ctx, key: &[u8]) {
    if let Some(dump) = dump(ctx, key) {
        replicate(ctx, &[b"RESTORE", key, &expiry(ctx, key), dump.bytes(), b"REPLACE", b"ABSTTL"]);
    }
}

impl ModuleWrites {
    /// Replicates a correction for each of `keys` that has a small value.
    fn correct(&self, ctx: &Ctx, care: Care, name: &Str, keys: &[&Str]) {
        let is_unread = care.logs == Logs::Always;
        for key in keys {
            match (!is_missing(ctx, key)).then(|| self.small_dump(ctx, key.bytes())) {
                Some(Some(dump)) => {
                    let restore = [b"RESTORE", key.bytes(), &expiry(ctx, key.bytes()), dump.bytes()];
                    replicate(ctx, &[&restore[..], &CORRECTION].concat());
                }
                Some(None) if is_unread => self.report_large(name.lossy().to_ascii_uppercase()),
                None if is_unread => replicate(ctx, &[b"DEL", key.bytes()]),
                _ => {}
            }
        }
    }

    fn small_dump<'c>(&self, ctx: &'c Ctx, key: &[u8]) -> Option<CallReply<'c>> {
        let is_known = self.large.borrow().contains(&name_of(key));
        let usage = || integer(ctx, &[b"MEMORY", b"USAGE", key]).max(0) as u64;
        if is_known || module_memory::bytes_of(ctx, key, SAMPLES).unwrap_or_else(usage) > SMALL_BYTES as u64 {
            return None;
        }
        let dump = dump(ctx, key)?;
        if dump.bytes().len() <= SMALL_BYTES {
            return Some(dump);
        }
        let mut large = self.large.borrow_mut();
        if large.len() == MAX_LARGE_KEYS {
            large.clear();
        }
        large.insert(name_of(key));
        None
    }

    fn report_large(&self, name: String) {
        if self.reported.borrow_mut().insert(name.clone()) {
            log::warn!(
                "{name} has written a value of more than {SMALL_BYTES} bytes, which is not copied into the log: nodes \
                 differ if its module replicates a command that depends on the clock or on chance"
            );
        }
    }
}

/// Executes a correction of the log, `RESTORE key expiry dump ..`, unless the key is already as the leader has it.
pub fn restore_if_different(ctx: &Ctx, command: &[&Str]) -> Result<(), String> {
    // A dump ends with the version of its format and a checksum.
    fn content(dump: &[u8]) -> &[u8] {
        &dump[..dump.len().saturating_sub(10)]
    }
    let [key, expires, wanted] = [1, 2, 3].map(|at| command[at].bytes());
    if dump(ctx, key).is_some_and(|own| content(own.bytes()) == content(wanted))
        && expiry(ctx, key) == expires
    {
        return Ok(());
    }
    let cause = match ctx.call_as(How::PLAIN, c"RESTORE", &command[1..]) {
        Some(reply) if !reply.is_error() => return Ok(()),
        Some(error) => error.text(),
        None => "the server lacks RESTORE".into(),
    };
    Err(format!("ERR cannot take the leader's value after a command of another module: {cause}"))
}

/// Calls the command so that it cannot block the internal client: see `foreign.rs`. With `how.may_block` the reply may be a promise.
fn call_safely<'c>(ctx: &'c Ctx, name: &CStr, how: How, command: &[&Str]) -> Option<CallReply<'c>> {
    let call = |how| ctx.call_as(how, name, &command[1..]);
    let at_once = How { may_block: false, ..how };
    if ctx.runs_transaction() || ctx.runs_script() {
        return call(at_once);
    }
    if how.may_block && api::is_since_7_2() {
        return call(how);
    }
    let user = ctx.user_name().and_then(User::named);
    if user.as_ref().is_some_and(|user| !user.may_run(ctx, command)) {
        return call(at_once); // the server refuses it before it runs
    }
    let (mut reply, how) = (None, How { as_user: user.is_some(), ..at_once });
    let of_script = script::run_inside(ctx, how.replicates, &mut || reply = call(how));
    // Fall back to the script's own reply if it did not reach the command.
    reply.or(of_script)
}
