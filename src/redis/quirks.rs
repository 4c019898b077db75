//! Workarounds for defects of specific servers. Each names the affected server and versions, and can be removed once
//! those are no longer supported. A defect in commands called by a module affects only the commands that run inside
//! this module.

use super::ffi::{self, CallReply, Context, Text};
use crate::node::server::{Kind, Server};
use crate::server::commands::Tree;
use crate::server::scripts;
use redis_module::raw;

/// Which defects the server has.
pub struct Quirks {
    /// Valkey since 8.1: if `MOVE` or `COPY` finds an expired key in the target database, its `DEL` is replicated in
    /// the wrong database. This also affects native commands and scripts.
    misplaces_expiry: bool,
    /// Redis 8.0 (not 7.4.7 or 8.6) replicates `HINCRBYFLOAT` as an `HSET`, which removes the field's time to live.
    /// This also affects native commands and scripts.
    forgets_field_expiry: bool,
    /// Redis 8.0 does not replicate a `VADD` that changes an existing element, and later versions are treated alike.
    /// This also affects native commands and scripts.
    hides_changed_vectors: bool,
    /// Redis since 7.4 deletes a hash without a notification when `HMGET` finds its last field expired.
    deletes_hashes_silently: bool,
    /// Valkey since 9.0 leaves expired fields that it has not deleted yet out of a leader's digest, but not out of a follower's.
    digests_by_clock: bool,
}

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

fn is(name: &[u8], wanted: &[u8]) -> bool {
    name.eq_ignore_ascii_case(wanted)
}

impl Quirks {
    /// The defects of `server`. An unidentified server is assumed to have all of them.
    pub fn of(server: Option<Server>) -> Quirks {
        let has = |kind, since: [u32; 3], before: [u32; 3]| {
            server.is_none_or(|server| server.kind == kind && (since..before).contains(&server.version))
        };
        const LATER: [u32; 3] = [u32::MAX; 3];
        Quirks {
            misplaces_expiry: has(Kind::Valkey, [8, 1, 0], LATER),
            forgets_field_expiry: has(Kind::Redis, [8, 0, 0], [8, 6, 0]),
            hides_changed_vectors: has(Kind::Redis, [8, 0, 0], LATER),
            deletes_hashes_silently: has(Kind::Redis, [7, 4, 0], LATER),
            digests_by_clock: has(Kind::Valkey, [9, 0, 0], LATER),
        }
    }

    /// Whether the server replicates this command wrongly or not at all. Such a command runs inside the module, even
    /// when a script calls it.
    pub fn replicates_wrongly(&self, name: &[u8]) -> bool {
        match name.len() {
            4 if is(name, b"move") || is(name, b"copy") => self.misplaces_expiry,
            4 if is(name, b"vadd") => self.hides_changed_vectors,
            12 if is(name, b"hincrbyfloat") => self.forgets_field_expiry,
            _ => false,
        }
    }

    /// Whether this read-only command may delete a key without notifying the module.
    pub fn may_delete(&self, name: &[u8]) -> bool {
        self.deletes_hashes_silently && (is(name, b"hmget") || scripts::is_read_only(name))
    }

    /// Whether a sound log may hold commands that fail: the first release logged the misplaced effects of a script's `MOVE`.
    pub fn may_have_logged_errors(&self) -> bool {
        self.misplaces_expiry
    }

    /// To be called in the forked child that computes a digest.
    pub fn prepare_digest(&self) -> Result<(), String> {
        match self.digests_by_clock {
            true => super::symbols::turn_clock_back(),
            false => Ok(()),
        }
    }

    /// Applies the workarounds that precede `command`. On `Err`, reply with the error instead of calling the command.
    pub fn prepare(&self, ctx: Context, command: &[Text]) -> Result<(), &'static str> {
        if self.misplaces_expiry {
            expire_target(ctx, command);
        }
        match takes_text_only(command) && !holds_text(ctx, command[1]) {
            true => Err(WRONG_TYPE),
            false => Ok(()),
        }
    }

    /// Applies the workarounds that follow `command`. Returns `true` if it is a read that may have changed the dataset.
    pub fn complete(&self, ctx: Context, command: &[Text], reply: &CallReply) -> bool {
        let name = ffi::bytes(command[0]);
        if self.hides_changed_vectors && is(name, b"vadd") && reply.is_no() {
            ffi::replicate(ctx, c"VADD", &command[1..]);
        }
        if self.forgets_field_expiry && is(name, b"hincrbyfloat") && !reply.is_error() {
            keep_field_alive(ctx, command);
        }
        self.may_delete(name) && (!is(name, b"hmget") || reply.has_null())
    }
}

/// Whether the command is `GETDEL` or `GETSET`. When a module calls these on a key of the wrong type, Valkey 8.1
/// returns no reply and gives the error to the next command.
fn takes_text_only(command: &[Text]) -> bool {
    let is_called = |wanted: &[u8], length| command.len() == length && is(ffi::bytes(command[0]), wanted);
    is_called(b"getdel", 2) || is_called(b"getset", 3)
}

fn holds_text(ctx: Context, key: Text) -> bool {
    let kind = ffi::kind_of(ctx, ffi::selected_database(ctx), key);
    [raw::REDISMODULE_KEYTYPE_STRING, raw::REDISMODULE_KEYTYPE_EMPTY].contains(&(kind as isize))
}

/// Looks up the target key of `MOVE` or `COPY`, so that an expired one is deleted before the command finds it.
fn expire_target(ctx: Context, command: &[Text]) {
    let is = |word: &Text, name: &[u8]| is(ffi::bytes(*word), name);
    let (key, database) = match command {
        [name, key, database] if is(name, b"move") => (key, database),
        [name, _, key, option, database, ..] if is(name, b"copy") && is(option, b"db") => (key, database),
        [name, _, key, _, option, database] if is(name, b"copy") && is(option, b"db") => (key, database),
        _ => return,
    };
    if let Ok(database) = ffi::lossy(*database).parse() {
        ffi::kind_of(ctx, database, *key);
    }
}

fn keep_field_alive(ctx: Context, command: &[Text]) {
    let [_, key, field, ..] = *command else { return };
    let [fields, one] = [b"FIELDS".as_slice(), b"1"].map(ffi::OwnedText::new);
    let times = ffi::call_vector(ctx, c"HPEXPIRETIME", c"Ev", &[key, fields.0, one.0, field]);
    let Some(Tree::Array(times)) = times.map(|times| times.tree()) else { return };
    if let Some(Tree::Integer(at @ 1..)) = times.first() {
        let at = ffi::OwnedText::new(at.to_string().as_bytes());
        ffi::replicate(ctx, c"HPEXPIREAT", &[key, at.0, fields.0, one.0, field]);
    }
}
