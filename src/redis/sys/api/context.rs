//! The context of a callback: its client, its database, and the state of the server.

use super::{How, Locked, OK, OwnedStr, Str, lock};
use crate::redis::sys::internals::values;
use nix::errno::Errno;
use redis_module::raw::{self, KeyType, RedisModuleCtx};
use std::cell::UnsafeCell;
use std::collections::HashMap;
use std::ffi::{CStr, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::null_mut;

/// A reference lives as long as the callback that has received it.
#[repr(C)]
pub struct Ctx(UnsafeCell<[u8; 0]>, PhantomData<*mut ()>);

static LASTING: Locked<&'static Ctx> = Locked::new();

impl Ctx {
    /// # Safety
    /// The server has called the module on this thread, and `pointer` lives for `'a`.
    pub(in crate::redis::sys) unsafe fn enter<'a>(pointer: *mut RedisModuleCtx) -> &'a Ctx {
        lock::enter();
        &*pointer.cast()
    }

    pub(in crate::redis::sys) fn pointer(&self) -> *mut RedisModuleCtx {
        lock::assert_not_frozen();
        self.0.get().cast()
    }

    /// Makes the context of [`Ctx::lasting`].
    pub fn make_lasting(&self) -> &'static Ctx {
        // SAFETY: the new context is never freed.
        LASTING.get_or_init(|| unsafe {
            Ctx::enter(api!(RedisModule_GetDetachedThreadSafeContext)(self.pointer()))
        })
    }

    /// The context for callbacks that receive none. Its calls do not pass through the module's own filter.
    pub fn lasting() -> &'static Ctx {
        LASTING.get().expect("made at load")
    }

    pub fn client_id(&self) -> u64 {
        // SAFETY: plain call.
        unsafe { api!(RedisModule_GetClientId)(self.pointer()) }
    }

    fn has_any(&self, flags: u32) -> bool {
        // SAFETY: plain call.
        unsafe { api!(RedisModule_GetContextFlags)(self.pointer()) as u32 & flags != 0 }
    }

    /// Inside `EXEC` or a script nothing can wait.
    pub fn can_block(&self) -> bool {
        !self.has_any(
            raw::REDISMODULE_CTX_FLAGS_MULTI
                | raw::REDISMODULE_CTX_FLAGS_LUA
                | raw::REDISMODULE_CTX_FLAGS_DENY_BLOCKING,
        )
    }

    pub fn runs_transaction(&self) -> bool {
        self.has_any(raw::REDISMODULE_CTX_FLAGS_MULTI)
    }

    pub fn runs_script(&self) -> bool {
        self.has_any(raw::REDISMODULE_CTX_FLAGS_LUA)
    }

    pub fn is_loading(&self) -> bool {
        self.has_any(raw::REDISMODULE_CTX_FLAGS_LOADING)
    }

    pub fn is_replica(&self) -> bool {
        self.has_any(raw::REDISMODULE_CTX_FLAGS_SLAVE)
    }

    /// Whether the server is a replica whose link to its master is not up.
    pub fn awaits_master(&self) -> bool {
        self.is_replica() && !self.has_any(raw::REDISMODULE_CTX_FLAGS_REPLICA_IS_ONLINE)
    }

    /// Whether the server has a `maxmemory`, and a policy that evicts.
    pub fn may_evict(&self) -> bool {
        self.has_any(raw::REDISMODULE_CTX_FLAGS_EVICT)
    }

    pub fn has_child(&self) -> bool {
        self.has_any(raw::REDISMODULE_CTX_FLAGS_ACTIVE_CHILD)
    }

    pub fn speaks_resp3(&self) -> bool {
        self.has_any(raw::REDISMODULE_CTX_FLAGS_RESP3)
    }

    /// Whether the callback runs for the feed, the server's link to this module as its master.
    pub fn is_from_feed(&self) -> bool {
        self.has_any(raw::REDISMODULE_CTX_FLAGS_REPLICATED)
    }

    /// Hides an argument of the running command from `MONITOR` and the slow log. A position out of range is ignored.
    pub fn redact(&self, position: usize) {
        // SAFETY: the server checks the position, and changes only its copy of the arguments.
        unsafe { api!(RedisModule_RedactClientCommandArgument)(self.pointer(), position as c_int) };
    }

    /// The positions and flags of the keys among the command's words, in order.
    pub(in crate::redis::sys) fn key_positions(&self, command: &[&Str]) -> Vec<(c_int, c_int)> {
        let ((argv, argc), mut count, mut flags) = (Str::vector(command), 0, null_mut());
        if command.is_empty() {
            return Vec::new();
        }
        // SAFETY: the server returns null, or two arrays of `count` numbers that are ours to free.
        unsafe {
            let at =
                api!(RedisModule_GetCommandKeysWithFlags)(self.pointer(), argv, argc, &mut count, &mut flags);
            if at.is_null() {
                return Vec::new();
            }
            let found = (0..count as usize).map(|key| (*at.add(key), *flags.add(key))).collect();
            api!(RedisModule_Free)(at.cast());
            api!(RedisModule_Free)(flags.cast());
            found
        }
    }

    /// Whether there is a name, and not a wrong number of arguments for a command with keys.
    pub(super) fn has_arity(&self, command: &[&Str]) -> bool {
        let ((argv, argc), mut count) = (Str::vector(command), 0);
        // SAFETY: the server returns null and sets `errno`, or an array that is ours to free.
        !command.is_empty()
            && unsafe {
                Errno::clear();
                let positions = api!(RedisModule_GetCommandKeys)(self.pointer(), argv, argc, &mut count);
                let is_wrong = positions.is_null() && Errno::last() == Errno::EINVAL;
                api!(RedisModule_Free)(positions.cast());
                !is_wrong
            }
    }

    /// The keys among the command's words, in order.
    pub fn keys<'w>(&self, command: &[&'w Str]) -> Vec<&'w Str> {
        let command = redisraft_frontend::once::inner(command, |word| word.bytes()).unwrap_or(command);
        let positions = self.key_positions(command);
        if positions.is_empty()
            && command
                .first()
                .is_some_and(|name| name.is("xreadgroup") || name.is("xread") || name.is("msetex"))
        {
            return self.keys_by_table(command);
        }
        positions.into_iter().filter_map(|(at, _)| command.get(at as usize).copied()).collect()
    }

    /// Finds the keys by `COMMAND GETKEYS`. The module API uses older parsers. They find no keys after a newer option (Redis 8.4
    /// to 8.8, `XREADGROUP .. CLAIM`), nor those that only a key specification describes (`MSETEX`).
    pub fn keys_by_table<'w>(&self, command: &[&'w Str]) -> Vec<&'w Str> {
        let reply = self.call_as(How::PLAIN, c"COMMAND", &[&[&*OwnedStr::new("GETKEYS")], command].concat());
        let words: HashMap<&[u8], &'w Str> = command.iter().map(|word| (word.bytes(), *word)).collect();
        let names = reply.map_or(Vec::new(), |reply| reply.strings());
        names.iter().filter_map(|name| words.get(&name[..]).copied()).collect()
    }

    /// Whether the server only asks for the keys of the running command. If so, names those of `inner`, which begins at
    /// position `offset`.
    pub fn names_keys(&self, inner: &[&Str], offset: usize) -> bool {
        // SAFETY: plain values. The server takes positions only from a callback that it has asked for them.
        unsafe {
            let is_asked = api!(RedisModule_IsKeysPositionRequest)(self.pointer()) != 0;
            for (at, flags) in if is_asked { self.key_positions(inner) } else { Vec::new() } {
                api!(RedisModule_KeyAtPosWithFlags)(self.pointer(), at + offset as c_int, flags);
            }
            is_asked
        }
    }

    pub fn selected_database(&self) -> i32 {
        // SAFETY: plain call.
        unsafe { api!(RedisModule_GetSelectedDb)(self.pointer()) }
    }

    /// Selects `database` for the context and its client. Returns `false` if it does not exist.
    pub fn select_database(&self, database: i32) -> bool {
        // SAFETY: the server checks the number.
        unsafe { api!(RedisModule_SelectDb)(self.pointer(), database) == OK }
    }

    /// Runs `work` in `database`, or in the selected one if there is no such database.
    pub fn in_database<T>(&self, database: i32, work: impl FnOnce() -> T) -> T {
        let selected = self.selected_database();
        self.select_database(database);
        let result = work();
        self.select_database(selected);
        result
    }

    pub fn has_database(&self, database: i32) -> bool {
        self.in_database(database, || self.selected_database() == database)
    }

    /// The number of keys in `database`.
    pub fn size_of(&self, database: i32) -> u64 {
        // SAFETY: plain call.
        self.in_database(database, || unsafe { api!(RedisModule_DbSize)(self.pointer()) })
    }

    /// Makes the server retry the clients that are blocked on `key` in `database`.
    pub fn signal_ready(&self, database: i32, key: &Str) {
        // SAFETY: the server takes a reference of its own to the key.
        self.in_database(database, || unsafe {
            api!(RedisModule_SignalKeyAsReady)(self.pointer(), key.pointer())
        });
    }

    /// Tells the clients that watch or track `key` in `database` that it has changed.
    pub fn signal_modified(&self, database: i32, key: &Str) {
        // SAFETY: the server only reads the key's name.
        self.in_database(database, || unsafe {
            api!(RedisModule_SignalModifiedKey)(self.pointer(), key.pointer())
        });
    }

    /// The type of `key` in `database`, or `None` for one that the module API does not name. The lookup deletes the key if
    /// it has expired.
    pub fn kind_of(&self, database: i32, key: &Str) -> Option<KeyType> {
        // SAFETY: the handle is closed.
        let kind = self.in_database(database, || unsafe {
            let opened =
                api!(RedisModule_OpenKey)(self.pointer(), key.pointer(), raw::REDISMODULE_READ as c_int);
            let kind = api!(RedisModule_KeyType)(opened.cast());
            api!(RedisModule_CloseKey)(opened.cast());
            kind
        });
        (KeyType::Empty as c_int..=KeyType::Stream as c_int).contains(&kind).then(|| KeyType::from(kind))
    }

    /// When `key` expires, and its length if it is a string. Returns `None` if it does not exist.
    pub fn peek(&self, key: &[u8]) -> Option<(Option<u64>, Option<usize>)> {
        let (key, mode) =
            (OwnedStr::new(key), (raw::REDISMODULE_READ | raw::REDISMODULE_OPEN_KEY_NONOTIFY) as c_int);
        // SAFETY: the handle is null for a missing key, and otherwise closed after its last use.
        unsafe {
            let opened = api!(RedisModule_OpenKey)(self.pointer(), key.pointer(), mode);
            let opened = (!opened.is_null()).then(|| opened.cast())?;
            let is_string = api!(RedisModule_KeyType)(opened) == KeyType::String as c_int;
            let length = is_string.then(|| api!(RedisModule_ValueLength)(opened));
            let expiry = u64::try_from(api!(RedisModule_GetAbsExpire)(opened)).ok();
            api!(RedisModule_CloseKey)(opened);
            Some((expiry, length))
        }
    }

    /// The value of `key` in `database`, if it is a string. Needs no command, which `rename-command` might have removed.
    pub fn string_of(&self, database: i32, key: &[u8]) -> Option<Vec<u8>> {
        if !self.has_database(database) || self.size_of(database) == 0 {
            return None;
        }
        // A miss would be announced, and on Valkey leave the executing client in `database`. Redis 7.0 ignores this flag.
        let mode = (raw::REDISMODULE_READ | raw::REDISMODULE_OPEN_KEY_NONOTIFY) as c_int;
        let (key, mut length) = (OwnedStr::new(key), 0);
        // SAFETY: the bytes of a string are copied before its handle is closed.
        self.in_database(database, || unsafe {
            let opened = api!(RedisModule_OpenKey)(self.pointer(), key.pointer(), mode).cast();
            let value = (api!(RedisModule_KeyType)(opened) == KeyType::String as c_int).then(|| {
                let start = api!(RedisModule_StringDMA)(opened, &mut length, mode);
                std::slice::from_raw_parts(start.cast::<u8>(), length).to_vec()
            });
            api!(RedisModule_CloseKey)(opened);
            value
        })
    }

    /// The values of these fields of a hash. Returns `None` if `key` has another type.
    pub fn fields_of<const N: usize>(&self, key: &[u8], fields: [&[u8]; N]) -> Option<[Option<OwnedStr>; N]> {
        let (key, mode) =
            (OwnedStr::new(key), (raw::REDISMODULE_READ | raw::REDISMODULE_OPEN_KEY_NONOTIFY) as c_int);
        // SAFETY: the handle is null for a missing key, and otherwise closed after its last use. The variadic arguments
        // are one field, the place for its value, and a null. That value is null, or a decoded string that is ours.
        unsafe {
            let opened =
                api!(RedisModule_OpenKey)(self.pointer(), key.pointer(), mode).cast::<raw::RedisModuleKey>();
            if opened.is_null() {
                return Some([const { None }; N]);
            }
            let value_of = |field| {
                let (field, mut value) = (OwnedStr::new(field), null_mut::<raw::RedisModuleString>());
                api!(RedisModule_HashGet)(opened, 0, field.pointer(), &raw mut value, null_mut::<c_void>());
                OwnedStr::own(value)
            };
            let values =
                (api!(RedisModule_KeyType)(opened) == KeyType::Hash as c_int).then(|| fields.map(value_of));
            api!(RedisModule_CloseKey)(opened);
            values
        }
    }

    /// The fields of `key` in `database` with their values, if it is a hash. Needs no command either.
    pub fn hash_of(&self, database: i32, key: &[u8]) -> Vec<[Vec<u8>; 2]> {
        /// # Safety
        /// `RedisModule_ScanKey` calls this for a hash. `pairs` comes from a `&mut Vec<[Vec<u8>; 2]>`.
        unsafe extern "C" fn on_field(
            _: *mut raw::RedisModuleKey,
            field: *mut raw::RedisModuleString,
            value: *mut raw::RedisModuleString,
            pairs: *mut c_void,
        ) {
            let pair = [field, value].map(|string| values::with_bytes(string, <[u8]>::to_vec));
            (*pairs.cast::<Vec<[Vec<u8>; 2]>>()).push(pair);
        }
        let mode = (raw::REDISMODULE_READ | raw::REDISMODULE_OPEN_KEY_NOEFFECTS) as c_int;
        let (key, mut pairs) = (OwnedStr::new(key), Vec::<[Vec<u8>; 2]>::new());
        // SAFETY: `pairs` outlives the calls of `on_field`, and the handle and the cursor are freed after their last use.
        self.in_database(database, || unsafe {
            let opened = api!(RedisModule_OpenKey)(self.pointer(), key.pointer(), mode).cast();
            if api!(RedisModule_KeyType)(opened) == KeyType::Hash as c_int {
                let cursor = api!(RedisModule_ScanCursorCreate)();
                while api!(RedisModule_ScanKey)(opened, cursor, Some(on_field), (&raw mut pairs).cast()) != 0
                {
                }
                api!(RedisModule_ScanCursorDestroy)(cursor);
            }
            api!(RedisModule_CloseKey)(opened);
        });
        pairs
    }

    /// Deletes `key` from the selected database. No command is filtered or replicated.
    pub fn delete_locally(&self, key: &[u8]) {
        let key = OwnedStr::new(key);
        // SAFETY: the handle is used only until it is closed.
        unsafe {
            let mode = raw::REDISMODULE_WRITE as c_int;
            let opened = api!(RedisModule_OpenKey)(self.pointer(), key.pointer(), mode).cast();
            api!(RedisModule_DeleteKey)(opened);
            api!(RedisModule_CloseKey)(opened);
        }
    }

    /// Puts a command into the replication stream when the callback ends.
    pub fn replicate(&self, name: &CStr, args: &[&Str]) {
        // SAFETY: the format's only variadic part is `v`: a pointer to strings and their number as size_t.
        let result = unsafe {
            api!(RedisModule_Replicate)(
                self.pointer(),
                name.as_ptr(),
                c"v".as_ptr(),
                args.as_ptr(),
                args.len(),
            )
        };
        assert_eq!(result, OK, "{name:?} is a registered command");
    }

    /// Sends a message to the subscribers of this server alone.
    pub fn publish(&self, channel: impl AsRef<[u8]>, message: impl AsRef<[u8]>) {
        let [channel, message] = [channel.as_ref(), message.as_ref()].map(OwnedStr::new);
        // SAFETY: the server takes references of its own.
        unsafe { api!(RedisModule_PublishMessage)(self.pointer(), channel.pointer(), message.pointer()) };
    }
}

/// Adds an event to the server's `LATENCY`.
pub fn add_latency_sample(event: &CStr, time_ms: u64) {
    lock::assert_held();
    // SAFETY: the server copies the name.
    unsafe { api!(RedisModule_LatencyAddSample)(event.as_ptr(), time_ms as i64) };
}

/// Drops all keys; their memory is freed in the background.
pub fn reset_dataset() {
    lock::assert_held();
    // SAFETY: the module keeps no key open.
    unsafe { api!(RedisModule_ResetDataset)(0, 1) };
}

/// Whether writes or all commands are paused. The server aborts if an effect is replicated meanwhile.
#[inline]
pub fn is_paused() -> bool {
    lock::assert_held();
    // SAFETY: plain call.
    unsafe { api!(RedisModule_AvoidReplicaTraffic)() != 0 }
}

/// Whether the server is Redis 7.2 or newer, or Valkey. Detected by an API function that 7.2 introduced.
pub fn is_since_7_2() -> bool {
    // SAFETY: set while the module is loaded, and never after.
    unsafe { raw::RedisModule_SetCommandACLCategories }.is_some()
}
