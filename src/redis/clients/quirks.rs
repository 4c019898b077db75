//! Workarounds for defects of specific servers. Each names the affected server and versions, and can be removed once
//! those are no longer supported. A defect in commands called by a module affects only the commands that run inside
//! this module.

use crate::redis::clients::results;
use crate::redis::sys::api::{CallReply, Ctx, How, Str};
use crate::redis::sys::internals::{io_jobs, thread_reads, unparsed_input};
use redis_module::raw::KeyType;
use redisraft_frontend::command_table::CommandTable;
use redisraft_frontend::replay::results::{COPIES, Needs, Plan, Planner};
use redisraft_model::effects::stream_options::is_option;
use redisraft_model::server::version::{Kind, Server};
use std::cell::{Cell, RefCell};
use std::ffi::CStr;

/// Which defects the server has.
pub struct Quirks {
    planner: Planner,
    table: &'static RefCell<CommandTable>,
    /// Fields of hashes may expire.
    pub has_field_expiry: Cell<bool>,
    /// The later patch releases of each Valkey drop what a module replicates during a pause, even in the transaction that has
    /// begun that pause.
    pub pause_stops_modules: bool,
    /// Valkey since 8.1: if `MOVE` or `COPY` finds an expired key in the target database, its `DEL` is replicated in
    /// the wrong database. This also affects native commands and scripts.
    misplaces_expiry: bool,
    /// Valkey since 9.0 leaves expired fields out of the `COPY` of a hash, but its followers do not. This also affects native
    /// commands and scripts.
    copies_by_clock: bool,
    /// Redis 8.0 does not replicate a `VADD` that changes an existing element, and later versions are treated alike.
    /// This also affects native commands and scripts.
    hides_changed_vectors: bool,
    /// Valkey 9.0 before 9.0.5 puts the error of an `HPERSIST` of another type into an array that it does not complete. Whoever
    /// parses that reply reads beyond its end, and after a script has done so, all scripts fail.
    garbles_hpersist: bool,
    /// Valkey since 9.0 leaves expired fields that it has not deleted yet out of a leader's digest, but not out of a follower's.
    pub digests_by_clock: bool,
    /// valkey-search indexes a write on a thread, and only a leader waits for that.
    indexes_late: bool,
    /// Redis 8.8 and Valkey 9 put only a reference to a long string into a client's output, and do not count its length
    /// there. All versions after Redis 8.0 and Valkey 8.1 are treated alike.
    pub refers_to_strings: bool,
}

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

fn is(name: &[u8], wanted: &[u8]) -> bool {
    name.eq_ignore_ascii_case(wanted)
}

/// Whether the module loads without `PING` and `SELECT`. It has always done so on Valkey since 8.1.
pub fn may_lack_ping_and_select(server: Option<Server>) -> bool {
    server.is_none_or(|server| server.kind == Kind::Valkey && server.version >= [8, 1, 0])
}

/// Valkey 9 before 9.1.2 stops in a pipeline that has waited. With I/O threads it loses replies, and panics at a command that
/// lacks a key. A later version gets the workarounds that cost nothing, if it has what they need, and an unchecked one all.
pub fn protect_pipelines(server: Option<Server>) -> Result<(), String> {
    let Some(server) = server.filter(|server| server.kind == Kind::Valkey && server.version >= [9, 0, 0])
    else {
        return Ok(());
    };
    let is_mended = server.version >= [9, 1, 2];
    let prefetching = if is_mended && server.is_checked() { Ok(()) } else { thread_reads::forbid_batch() };
    match io_jobs::find().and_then(|()| unparsed_input::find()).and(prefetching) {
        Err(reason) if !is_mended => Err(format!(
            "pipelines would hang or crash {server}, and the module cannot prevent that: {reason}; valkey 9.1.2 needs no workaround"
        )),
        _ => Ok(()),
    }
}

/// TLS clients of Redis 7 hang if its I/O threads read, which its own `redis.conf` says does not work.
pub fn protect_tls_clients(ctx: &Ctx, server: Option<Server>) -> Result<(), String> {
    let differs = |name, value| ctx.config_get(name).is_ok_and(|found| found != value);
    if server.is_some_and(|server| server.kind == Kind::Redis && server.version < [8, 0, 0])
        && differs("io-threads", "1")
        && differs("io-threads-do-reads", "no")
        && differs("tls-port", "0")
    {
        thread_reads::stop()?;
        log::warn!(
            "io-threads-do-reads is 'no' while there is a tls-port: the threads of Redis 7 would leave TLS clients hanging"
        );
    }
    Ok(())
}

impl Quirks {
    /// The defects of `server`. An unidentified server is assumed to have all of them.
    pub fn of(server: Option<Server>, table: &'static RefCell<CommandTable>) -> Quirks {
        let has = |kind, since: [u32; 3], before: [u32; 3]| {
            server.is_none_or(|server| server.kind == kind && (since..before).contains(&server.version))
        };
        const LATER: [u32; 3] = [u32::MAX; 3];
        Quirks {
            planner: Planner::of(server),
            table,
            has_field_expiry: Cell::new(true),
            pause_stops_modules: has(Kind::Valkey, [0, 0, 0], LATER),
            misplaces_expiry: has(Kind::Valkey, [8, 1, 0], LATER),
            copies_by_clock: has(Kind::Valkey, [9, 0, 0], LATER),
            hides_changed_vectors: has(Kind::Redis, [8, 0, 0], LATER),
            garbles_hpersist: has(Kind::Valkey, [9, 0, 0], [9, 0, 5]),
            digests_by_clock: has(Kind::Valkey, [9, 0, 0], LATER),
            refers_to_strings: server.is_none_or(|server| server.version >= [8, 2, 0]),
            indexes_late: has(Kind::Valkey, [0, 0, 0], LATER),
        }
    }

    /// Whether the server replicates this command wrongly or not at all. Such a command runs inside the module, even
    /// when a script calls it. `word` returns a word by its position. `is_queued`: the command runs at a later `EXEC`.
    #[inline(never)] // the filter's fast path asks, and should stay short
    pub fn replicates_wrongly<'a>(
        &self,
        word: impl Fn(usize) -> Option<&'a [u8]> + Copy,
        is_queued: bool,
    ) -> bool {
        match word(0).unwrap_or_default() {
            name if is(name, b"move") || is(name, b"copy") => self.misplaces_expiry,
            name if is(name, b"vadd") => self.hides_changed_vectors,
            name if self.garbles_hpersist && is(name, b"hpersist") => true,
            _ => self.plan(word, is_queued).is_some(),
        }
    }

    /// Whether a follower's answer to this read of another module may lack a write that it has executed.
    pub fn lags_on_followers(&self, name: &[u8]) -> bool {
        self.indexes_late && (is(name, b"ft.search") || is(name, b"ft.aggregate"))
    }

    fn plan<'a>(&self, word: impl Fn(usize) -> Option<&'a [u8]> + Copy, is_queued: bool) -> Option<Plan> {
        let fields_expire = is_queued || self.has_field_expiry.get();
        self.planner.plan(word, fields_expire).filter(|plan| match plan {
            // A server that lacks the condition must refuse the command.
            Plan::SetsIf(condition) if !self.table.borrow().set_has_option(condition.test.name) => false,
            _ => plan.needs().is_none_or(|needs| self.has_all(&needs)),
        })
    }

    /// Whether `rename-command` has left these commands. The load has warned of any that it has not.
    fn has_all(&self, needs: &Needs) -> bool {
        needs.commands.iter().all(|name| self.table.borrow().has(name))
    }

    /// Like [`Ctx::call_as`] for `command`, one of the server's own, whose first word is `name`. On `Err`, reply with the error.
    pub fn call<'c>(
        &self,
        ctx: &'c Ctx,
        name: &CStr,
        how: How,
        command: &[&Str],
    ) -> Result<Option<CallReply<'c>>, &'static str> {
        match self.plan(|at| command.get(at).map(|word| word.bytes()), false) {
            Some(Plan::Refused(error)) => Err(error),
            Some(plan) => Ok(results::call(ctx, plan, name, how, command)),
            None => Ok(ctx.call_as(how, name, &command[1..])),
        }
    }

    /// Applies the workarounds that precede `command`. On `Err`, reply with the error instead of calling the command.
    pub fn prepare(&self, ctx: &Ctx, command: &[&Str]) -> Result<(), &'static str> {
        if let Some((key, database)) = self.misplaces_expiry.then(|| target(command)).flatten() {
            ctx.kind_of(database, key); // deletes an expired key before the command finds it
        }
        match self.checked_type(command).is_some_and(|kind| has_other_type(ctx, command[1], kind)) {
            true => Err(WRONG_TYPE),
            false => Ok(()),
        }
    }

    /// The type that the command's key must have, if the server cannot be left to report another one.
    fn checked_type(&self, command: &[&Str]) -> Option<KeyType> {
        if takes_text_only(command) {
            return Some(KeyType::String);
        }
        (self.garbles_hpersist && command.len() > 1 && is(command[0].bytes(), b"hpersist"))
            .then_some(KeyType::Hash)
    }

    /// Applies the workarounds that follow `command`.
    pub fn complete(&self, ctx: &Ctx, command: &[&Str], reply: &CallReply) {
        let name = command[0].bytes();
        if self.hides_changed_vectors && is(name, b"vadd") && reply.is_no() {
            ctx.replicate(c"VADD", &command[1..]);
        }
        let has_copied = || is(name, b"copy") && !reply.is_error() && !reply.is_no();
        if self.copies_by_clock && has_copied() && self.has_field_expiry.get() && self.has_all(&COPIES) {
            results::complete_copy(ctx, command, target(command).map(|(_, database)| database));
        }
    }
}

/// Whether the command is `GETDEL` or `GETSET`. When a module calls these on a key of the wrong type, Valkey 8.1
/// returns no reply and gives the error to the next command.
fn takes_text_only(command: &[&Str]) -> bool {
    let is_called = |wanted: &[u8], length| command.len() == length && is(command[0].bytes(), wanted);
    is_called(b"getdel", 2) || is_called(b"getset", 3)
}

fn has_other_type(ctx: &Ctx, key: &Str, kind: KeyType) -> bool {
    ctx.kind_of(ctx.selected_database(), key).is_none_or(|found| found != kind && found != KeyType::Empty)
}

/// The target key of `MOVE` or `COPY` and its database, if the command names one.
fn target<'w>(command: &[&'w Str]) -> Option<(&'w Str, i32)> {
    let is = |word: &Str, name: &str| is_option(word.bytes(), name);
    let (key, database) = match command {
        [name, key, database] if is(name, "move") => (key, database),
        [name, _, key, options @ ..] if is(name, "copy") => {
            (key, &options.windows(2).rfind(|pair| is(pair[0], "db"))?[1])
        }
        _ => return None,
    };
    Some((*key, database.lossy().parse().ok()?))
}
