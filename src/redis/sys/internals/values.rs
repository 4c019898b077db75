//! Reads keys and values on the main thread, unnoticed: without a change of their age, a count of hits, a notification,
//! or the deletion of what has expired.
//!
//! `RedisModule_OpenKey` does some of that on every server. So a key is looked up in the server's table, and gets a handle
//! that is filled in here. The module API then reads through that handle. It has no such lookup for a member, and only
//! since Redis 8.0 for a field.
//!
//! A [`Key`] is only a name, and outlives any command. An [`Open`] points to the value, and no command can run while an
//! [`Open`] exists.

use super::digest::{AddValue, without_value};
use super::module_memory::{self, Measure};
use super::{function, notifications, symbols};
use crate::redis::sys::api::lock::Frozen;
use crate::redis::sys::api::{Ctx, OK, OwnedStr, Str, api};
use redis_module::raw;
use redisraft_model::dataset::digest::{DIGEST_BYTES, Digest};
use redisraft_model::dataset::slices::{Hasher, Kind, Shape};
use redisraft_model::server::version::{Kind as ServerKind, Server};
use std::cell::{Cell, OnceCell};
use std::ffi::{c_int, c_uint, c_void};
use std::ptr::null_mut;

type Pointer = *mut c_void;
type Text = *mut raw::RedisModuleString;
/// The server's own kind of string, which is what the module API shows of a string.
type Sds = *const u8;
type Find = unsafe extern "C" fn(table: Pointer, name: Sds) -> Pointer;
/// Finds bytes and their length, or a number, and the time at which the field expires. Returns 0 if the field exists.
/// Servers whose fields cannot expire ignore the last argument by the C calling convention.
type FindField = unsafe extern "C" fn(Text, Sds, *mut *const u8, *mut c_uint, *mut i64, *mut i64) -> c_int;
type FindInTable = unsafe extern "C" fn(Text, Sds, *mut Sds, *mut i64) -> c_int;

const READ: c_int = raw::REDISMODULE_READ as c_int;
const WRITE: c_int = raw::REDISMODULE_WRITE as c_int;
/// `REDISMODULE_HASH_EXPIRE_TIME`, since Redis 8.0.
const HASH_EXPIRE_TIME: c_int = 1 << 5;
/// The encodings of a string that is a number, and of a hash table.
const NUMBER: u8 = 1;
const TABLE: u8 = 2;
/// The time of a field that does not expire is -1 on Valkey, and this on Redis.
const NEVER_MS: i64 = 1 << 48;
/// More than any server's `RedisModuleKey`. Zeros are the initial state of all that follows [`Handle`].
const HANDLE_BYTES: usize = 512;
/// The elements from which the server estimates the memory of a value.
const SAMPLES: usize = 32;
/// Opening a key that does not exist for writing has no effect, and gives a handle with its database.
const NO_KEY: &[u8] = b"\0raft\0no such key\0";

/// The first fields of a `RedisModuleKey`.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Handle {
    pub ctx: *mut raw::RedisModuleCtx,
    pub database: Pointer,
    pub name: Text,
    pub value: Text,
    iterator: Pointer,
    pub mode: c_int,
}

impl Handle {
    /// Whether the fields hold what was passed to `RedisModule_OpenKey`, which shows that the layout is as assumed.
    pub fn was_opened_with(&self, ctx: &Ctx, name: &OwnedStr, mode: c_int) -> bool {
        (self.ctx, self.name, self.mode) == (ctx.pointer(), name.pointer(), mode)
    }
}

/// A `RedisModuleScanCursor`.
#[repr(C)]
struct Cursor {
    position: u64,
    is_done: c_int,
}

/// What `Functions::find` takes and returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lookup {
    /// The table that a database begins with, and an entry. Redis 7.0 and 7.2.
    InTable,
    /// A database, and an entry. Redis 7.4 and 8.0, Valkey 8.0.
    Entry,
    /// A database, and the value.
    Value,
}

/// How a field of a hash is read, with its time, and without being deleted if that has passed.
enum Fields {
    /// Redis since 8.0.
    ModuleApi,
    /// Redis 7.4, whose function for all encodings deletes the field: one for listpacks, and one for tables.
    PerEncoding(FindField, FindInTable),
    OneFunction(FindField),
}

/// How the server tells whether fields of a hash, or members of a set, expire.
#[derive(Clone, Copy)]
enum FieldExpiry {
    Never,
    /// Redis gives the first time, or [`NEVER_MS`].
    First(unsafe extern "C" fn(Text, is_accurate: c_int) -> u64),
    /// Valkey says only whether there is one.
    Any(unsafe extern "C" fn(Text) -> bool),
}

pub struct Functions {
    lookup: Lookup,
    find: Find,
    /// Redis 7.0 has none. There the value is the second word of an entry.
    value_of_entry: Option<unsafe extern "C" fn(Pointer) -> Text>,
    memory: Measure,
    module_memory: Measure,
    is_member: unsafe extern "C" fn(Text, Sds) -> c_int,
    fields: Fields,
    hash_expiry: FieldExpiry,
    set_expiry: FieldExpiry,
    /// Since Redis 8.12.
    is_blessed: Option<unsafe extern "C" fn(Text) -> c_int>,
    mix_value: AddValue,
    /// The mask of an object's age (its LRU or LFU field) in the object's first word.
    age_bits: u64,
    /// `server.stat_keyspace_hits`, once it was searched for.
    hits: OnceCell<Option<*mut i64>>,
}

impl Functions {
    /// Fails on a server that this file was not checked against.
    pub fn find(ctx: &Ctx, server: Server) -> Result<Functions, String> {
        if !server.is_checked() {
            return Err(format!("{server} is newer than this module"));
        }
        database_of(ctx).ok_or("an open key has another layout")?;
        let (is_redis, [major, minor, _]) = (server.kind == ServerKind::Redis, server.version);
        let lookup = match (is_redis, [major, minor]) {
            (_, release) if release < [7, 4] => Lookup::InTable,
            (true, release) if release < [8, 2] => Lookup::Entry,
            (false, release) if release < [8, 1] => Lookup::Entry,
            _ => Lookup::Value,
        };
        // SAFETY: these are the signatures in the releases that are chosen here.
        unsafe {
            Ok(Functions {
                lookup,
                find: function(if lookup == Lookup::InTable { c"dictFind" } else { c"dbFind" })?,
                value_of_entry: match lookup {
                    Lookup::Entry => Some(function(c"dictGetVal")?),
                    Lookup::InTable => function(c"dictGetVal").ok(),
                    Lookup::Value => None,
                },
                memory: function(c"kvobjComputeSize").or_else(|_| function(c"objectComputeSize"))?,
                module_memory: module_memory::MEASURE.clone()?,
                is_member: function(c"setTypeIsMember")?,
                fields: match (is_redis, major, minor) {
                    (true, 8.., _) => Fields::ModuleApi,
                    (true, 7, 4..) => Fields::PerEncoding(
                        function(c"hashTypeGetFromListpack")?,
                        function(c"hashTypeGetFromHashTable")?,
                    ),
                    _ => Fields::OneFunction(function(c"hashTypeGetValue")?),
                },
                hash_expiry: match (is_redis, [major, minor]) {
                    (true, release) if release >= [7, 4] => {
                        FieldExpiry::First(function(c"hashTypeGetMinExpire")?)
                    }
                    (false, _) if major >= 9 => FieldExpiry::Any(function(c"hashTypeHasVolatileFields")?),
                    _ => FieldExpiry::Never,
                },
                set_expiry: match is_redis && [major, minor] >= [8, 12] {
                    true => FieldExpiry::First(function(c"setTypeGetMinExpire")?),
                    false => FieldExpiry::Never,
                },
                is_blessed: function(c"blessIsNoEvict").ok(),
                mix_value: function(c"xorObjectDigest")?,
                age_bits: age_bits(),
                hits: OnceCell::new(),
            })
        }
    }

    /// # Safety
    /// `database` is one of the server's.
    unsafe fn look_up(&self, database: Pointer, name: &Str) -> Option<Text> {
        let table = if self.lookup == Lookup::InTable { *database.cast() } else { database };
        let found = (self.find)(table, name.bytes().as_ptr());
        (!found.is_null()).then(|| match (self.lookup, self.value_of_entry) {
            (Lookup::Value, _) => found.cast(),
            (_, Some(value_of)) => value_of(found),
            (_, None) => *found.cast::<Text>().add(1),
        })
    }
}

/// The age has 24 bits, and follows the type and the encoding. On servers that put the reference count there, the age
/// is at the end of the word.
fn age_bits() -> u64 {
    let string = OwnedStr::new("");
    let header = string.pointer().cast::<u64>();
    // SAFETY: a string is an object, and the second reference is ours.
    let one_reference = unsafe {
        let (before, _second) = (header.read(), OwnedStr::own(string.share()));
        header.read() - before
    };
    0xff_ffff << if one_reference < 1 << 32 { 40 } else { 8 }
}

/// The selected database, unless a handle is not as this file assumes.
fn database_of(ctx: &Ctx) -> Option<Pointer> {
    let name = OwnedStr::new(NO_KEY);
    // SAFETY: a handle for writing is never null, and is longer than `Handle` in every server. It is closed as one for
    // reading, so that the server announces no change.
    unsafe {
        let key = api!(RedisModule_OpenKey)(ctx.pointer(), name.pointer(), WRITE).cast::<Handle>();
        let database = (*key).was_opened_with(ctx, &name, WRITE).then(|| {
            (*key).mode = READ;
            (*key).database
        });
        api!(RedisModule_CloseKey)(key.cast());
        database
    }
}

/// The server's databases, during one callback. Using them changes the context's selected database.
pub struct Databases<'c> {
    ctx: &'c Ctx,
    functions: &'c Functions,
    selected: Cell<Option<(u32, Pointer)>>,
}

impl<'c> Databases<'c> {
    pub fn new(ctx: &'c Ctx, functions: &'c Functions) -> Databases<'c> {
        Databases { ctx, functions, selected: Cell::new(None) }
    }

    fn select(&self, number: u32) -> Option<Pointer> {
        if self.selected.get().is_none_or(|(selected, _)| selected != number) {
            self.ctx.select_database(i32::try_from(number).ok()?).then_some(())?;
            self.selected.set(Some((number, database_of(self.ctx).expect("the layout was checked"))));
        }
        self.selected.get().map(|(_, database)| database)
    }

    pub fn size(&self, database: u32) -> u64 {
        // SAFETY: plain call.
        self.select(database).map_or(0, |_| unsafe { api!(RedisModule_DbSize)(self.ctx.pointer()) })
    }

    pub fn scan(&self, database: u32, position: u64, names: &mut Vec<Vec<u8>>) -> u64 {
        /// # Safety
        /// `RedisModule_Scan` calls this. `names` comes from a `&mut Vec<Vec<u8>>`.
        unsafe extern "C" fn on_key(
            _: *mut raw::RedisModuleCtx,
            name: Text,
            _: *mut raw::RedisModuleKey,
            names: Pointer,
        ) {
            (*names.cast::<Vec<Vec<u8>>>()).push(Str::at(name).bytes().to_vec());
        }
        let (mut cursor, names) = (Cursor { position, is_done: 0 }, std::ptr::from_mut(names).cast());
        // SAFETY: any position is valid, and `names` outlives the calls of `on_key`.
        let goes_on = self.select(database).is_some()
            && unsafe {
                api!(RedisModule_Scan)(self.ctx.pointer(), (&raw mut cursor).cast(), Some(on_key), names) != 0
            };
        if goes_on { cursor.position } else { 0 }
    }

    /// Returns `None` if there is no such database. Otherwise the database is left selected.
    pub fn key(&self, number: u32, name: &[u8]) -> Option<Key<'c>> {
        let (database, name) = (self.select(number)?, OwnedStr::new(name));
        Some(Key { ctx: self.ctx, functions: self.functions, database, number, name })
    }
}

/// A name in a database. The key need not exist.
pub struct Key<'c> {
    ctx: &'c Ctx,
    functions: &'c Functions,
    database: Pointer,
    number: u32,
    name: OwnedStr,
}

impl<'c> Key<'c> {
    pub fn name(&self) -> &[u8] {
        self.name.bytes()
    }

    fn look_up(&self) -> Option<Text> {
        // SAFETY: the server frees no database during a callback.
        unsafe { self.functions.look_up(self.database, &self.name) }
    }

    /// Returns `None` if the key does not exist.
    pub fn open(&self) -> Option<Open<'c>> {
        let (ctx, database, value) = (self.ctx.pointer(), self.database, self.look_up()?);
        let mode = READ | raw::REDISMODULE_OPEN_KEY_ACCESS_EXPIRED as c_int;
        // SAFETY: the handle comes from the server's allocator and has a reference to the name, as `CloseKey` expects.
        unsafe {
            let handle = api!(RedisModule_Calloc)(1, HANDLE_BYTES).cast::<Handle>();
            handle.write(Handle {
                ctx,
                database,
                name: self.name.share(),
                value,
                iterator: null_mut(),
                mode,
            });
            Some(Open { functions: self.functions, handle, number: self.number, _frozen: Frozen::begin() })
        }
    }

    /// Runs commands that read this key, and then restores the key's age and the server's counter of keyspace hits.
    /// Returns `None` if the key or the counter of hits cannot be found.
    pub fn unnoticed<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        let hits = (*self.functions.hits.get_or_init(|| self.find_hits()))?;
        let (header, age_bits) = (|| self.look_up().map(Text::cast::<u64>), self.functions.age_bits);
        // SAFETY: each object was just found, and any age is valid. Only the main thread uses the counter.
        unsafe {
            let (age, count) = (header()?.read() & age_bits, hits.read());
            let result = read();
            if let Some(header) = header().filter(|header| header.read() & age_bits != age) {
                header.write(header.read() & !age_bits | age);
            }
            hits.write(count);
            Some(result)
        }
    }

    /// Finds the counter of keyspace hits: the only number in `server` that grows by 1 with each of three lookups of
    /// this key.
    fn find_hits(&self) -> Option<*mut i64> {
        const LOOKUPS: i64 = 3;
        let numbers = notifications::numbers_of_server().ok()?;
        // Each pair of numbers is a candidate for the 64-bit counter. The last pair may be incomplete.
        let places = numbers.as_chunks::<2>().0.iter().map(|pair| pair[0].cast::<i64>());
        // SAFETY: each place is within `server`, and each handle is closed.
        unsafe {
            let mut places: Vec<_> = places.map(|place| (place, place.read_volatile())).collect();
            for count in 1..=LOOKUPS {
                let mode = READ | raw::REDISMODULE_OPEN_KEY_NOTOUCH as c_int;
                api!(RedisModule_CloseKey)(
                    api!(RedisModule_OpenKey)(self.ctx.pointer(), self.name.pointer(), mode).cast(),
                );
                places.retain(|(place, before)| place.read_volatile() == before.wrapping_add(count));
            }
            let [(hits, before)] = places[..] else { return None };
            hits.write(before);
            Some(hits)
        }
    }
}

/// The value of a key. Any other call of the server stops the process until this is dropped.
pub struct Open<'c> {
    functions: &'c Functions,
    handle: *mut Handle,
    number: u32,
    _frozen: Frozen,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        // SAFETY: the handle is not used afterwards.
        unsafe { api!(RedisModule_CloseKey)(self.key()) };
    }
}

/// Redis 8.12 has a fifth bit, which no string uses.
///
/// # Safety
/// `object` is one of the server's.
unsafe fn encoding(object: Text) -> u8 {
    *object.cast::<u8>() >> 4
}

/// Shows the bytes of a string without writing to it.
///
/// # Safety
/// `string` is one of the server's, in any encoding.
pub(in crate::redis::sys) unsafe fn with_bytes<T>(string: Text, read: impl FnOnce(&[u8]) -> T) -> T {
    if encoding(string) != NUMBER {
        return read(Str::at(string).bytes());
    }
    let digits = symbols::digits_of(string);
    let result = read(Str::at(digits).bytes());
    api!(RedisModule_FreeString)(null_mut(), digits);
    result
}

/// Adds a string that the server has made for the module, and frees it.
///
/// # Safety
/// The string is not encoded as a number, and the caller gives up its reference.
unsafe fn consume(string: Text, hasher: &mut Hasher) {
    hasher.add(Str::at(string).bytes());
    api!(RedisModule_FreeString)(null_mut(), string);
}

impl Open<'_> {
    fn key(&self) -> *mut raw::RedisModuleKey {
        self.handle.cast()
    }

    fn value(&self) -> Text {
        // SAFETY: the handle lives as long as `self`.
        unsafe { (*self.handle).value }
    }

    /// Changes when the key is given another value, and hardly ever otherwise.
    pub fn address(&self) -> usize {
        self.value().addr()
    }

    /// In milliseconds from now. It is negative if the key has expired.
    pub fn time_to_live_ms(&self) -> Option<i64> {
        // SAFETY: plain calls.
        let (at_ms, now_ms) =
            unsafe { (api!(RedisModule_GetAbsExpire)(self.key()), api!(RedisModule_Milliseconds)()) };
        (at_ms != i64::from(raw::REDISMODULE_NO_EXPIRE)).then(|| at_ms.saturating_sub(now_ms))
    }

    /// The same for the first field or member to expire. It is 0 if the server tells only that there is one.
    pub fn field_time_to_live_ms(&self) -> Option<i64> {
        let expiry = match self.kind() {
            Kind::Hash => self.functions.hash_expiry,
            Kind::Set => self.functions.set_expiry,
            _ => FieldExpiry::Never,
        };
        // SAFETY: each function gets a value of its type, and only reads it.
        unsafe {
            match expiry {
                FieldExpiry::Never => None,
                FieldExpiry::First(first) => Some(first(self.value(), 1) as i64)
                    .filter(|at_ms| *at_ms < NEVER_MS)
                    .map(|at_ms| at_ms - api!(RedisModule_Milliseconds)()),
                FieldExpiry::Any(has_any) => has_any(self.value()).then_some(0),
            }
        }
    }

    fn kind(&self) -> Kind {
        // SAFETY: plain call.
        match unsafe { api!(RedisModule_KeyType)(self.key()) } as isize {
            raw::REDISMODULE_KEYTYPE_STRING => Kind::String,
            raw::REDISMODULE_KEYTYPE_LIST => Kind::List,
            raw::REDISMODULE_KEYTYPE_SET => Kind::Set,
            raw::REDISMODULE_KEYTYPE_ZSET => Kind::SortedSet,
            raw::REDISMODULE_KEYTYPE_HASH => Kind::Hash,
            raw::REDISMODULE_KEYTYPE_STREAM => Kind::Stream,
            _ => Kind::Other,
        }
    }

    pub fn shape(&self) -> Shape {
        let kind = self.kind();
        // SAFETY: plain calls.
        unsafe {
            let length =
                if kind == Kind::Other { 0 } else { api!(RedisModule_ValueLength)(self.key()) as u64 };
            let expires = api!(RedisModule_GetAbsExpire)(self.key()) != i64::from(raw::REDISMODULE_NO_EXPIRE);
            Shape { kind, length, expires }
        }
    }

    /// As `MEMORY USAGE`.
    pub fn memory_bytes(&self) -> u64 {
        // SAFETY: each function gets a value of a type that it takes.
        unsafe {
            let is_of_module = api!(RedisModule_KeyType)(self.key()) == raw::KeyType::Module as c_int;
            let measure = if is_of_module { self.functions.module_memory } else { self.functions.memory };
            measure((*self.handle).name, self.value(), SAMPLES, self.number as c_int) as u64
        }
    }

    pub fn string(&self, read: impl FnOnce(&[u8])) {
        assert_eq!(self.kind(), Kind::String);
        // SAFETY: a string of the dataset is only read.
        unsafe { with_bytes(self.value(), read) }
    }

    pub fn is_blessed(&self) -> bool {
        // SAFETY: the function takes a value of any type.
        self.functions.is_blessed.is_some_and(|is_blessed| unsafe { is_blessed(self.value()) } != 0)
    }

    pub fn element(&self, index: i64, hasher: &mut Hasher) -> bool {
        // SAFETY: the server checks the type and the index, and returns null or a decoded string.
        unsafe {
            let element = api!(RedisModule_ListGet)(self.key(), index);
            (!element.is_null()).then(|| consume(element, hasher)).is_some()
        }
    }

    pub fn entries(
        &self,
        from: u128,
        hasher: &mut Hasher,
        mut goes_on: impl FnMut(u128, &mut Hasher) -> bool,
    ) {
        let mut id = raw::RedisModuleStreamID { ms: (from >> 64) as u64, seq: from as u64 };
        let (key, mut field, mut value) = (self.key(), null_mut(), null_mut());
        // SAFETY: the server checks the type and the order of the calls. The strings are raw ones.
        unsafe {
            api!(RedisModule_StreamIteratorStart)(key, 0, &mut id, null_mut());
            while api!(RedisModule_StreamIteratorNextID)(key, &mut id, null_mut()) == OK {
                while api!(RedisModule_StreamIteratorNextField)(key, &mut field, &mut value) == OK {
                    consume(field, hasher);
                    consume(value, hasher);
                }
                if !goes_on(u128::from(id.ms) << 64 | u128::from(id.seq), hasher) {
                    break;
                }
            }
            api!(RedisModule_StreamIteratorStop)(key);
        }
    }

    pub fn scan(&self, position: u64, names: &mut Vec<Vec<u8>>) -> u64 {
        /// # Safety
        /// `RedisModule_ScanKey` calls this. `names` comes from a `&mut Vec<Vec<u8>>`.
        unsafe extern "C" fn on_member(_: *mut raw::RedisModuleKey, name: Text, _: Text, names: Pointer) {
            (*names.cast::<Vec<Vec<u8>>>()).push(with_bytes(name, <[u8]>::to_vec));
        }
        let (mut cursor, names) = (Cursor { position, is_done: 0 }, std::ptr::from_mut(names).cast());
        // SAFETY: the server checks the type, any position is valid, and `names` outlives the calls of `on_member`.
        match unsafe {
            api!(RedisModule_ScanKey)(self.key(), (&raw mut cursor).cast(), Some(on_member), names)
        } {
            0 => 0,
            _ => cursor.position,
        }
    }

    pub fn member(&self, name: &[u8], hasher: &mut Hasher) -> bool {
        let (name, mut score) = (OwnedStr::new(name), 0.0_f64);
        // SAFETY: each function gets a value of its type.
        unsafe {
            match self.kind() {
                Kind::Set => (self.functions.is_member)(self.value(), name.bytes().as_ptr()) != 0,
                Kind::Hash => self.field(&name, hasher),
                _ => {
                    let exists = api!(RedisModule_ZsetScore)(self.key(), name.pointer(), &mut score) == OK;
                    hasher.number((score + 0.0).to_bits()); // a listpack may turn -0 into 0
                    exists
                }
            }
        }
    }

    /// # Safety
    /// The value is a hash.
    unsafe fn field(&self, name: &Str, hasher: &mut Hasher) -> bool {
        let (mut start, mut length, mut number, mut at_ms) = (std::ptr::null(), 0, 0, -1);
        let (hash, sds) = (self.value(), name.bytes().as_ptr());
        let is_found = match self.functions.fields {
            Fields::ModuleApi => return self.field_by_module_api(name, hasher),
            Fields::PerEncoding(_, in_table) if encoding(hash) == TABLE => {
                let is_found = in_table(hash, sds, &mut start, &mut at_ms) == 0;
                length = if is_found { sds_length(start) } else { 0 };
                is_found
            }
            Fields::PerEncoding(find, _) | Fields::OneFunction(find) => {
                find(hash, sds, &mut start, &mut length, &mut number, &mut at_ms) == 0
            }
        };
        if is_found {
            match start.is_null() {
                true => hasher.add(number.to_string().as_bytes()),
                false => hasher.add(std::slice::from_raw_parts(start, length as usize)),
            }
            hasher.number((0..NEVER_MS).contains(&at_ms).into());
        }
        is_found
    }

    /// # Safety
    /// The value is a hash, and the server is Redis 8.0 or newer.
    unsafe fn field_by_module_api(&self, name: &Str, hasher: &mut Hasher) -> bool {
        let (get, end, mut value, mut at_ms) =
            (api!(RedisModule_HashGet), null_mut::<c_void>(), null_mut(), -1_i64);
        get(self.key(), 0, name.pointer(), &raw mut value, end);
        let is_found = !Text::is_null(value);
        if is_found {
            consume(value, hasher);
            get(self.key(), HASH_EXPIRE_TIME, name.pointer(), &raw mut at_ms, end);
            hasher.number((0..NEVER_MS).contains(&at_ms).into());
        }
        is_found
    }

    /// The server's own digest of the value, unless it is of a module that has no function for that.
    pub fn digest(&self) -> Option<Digest> {
        let (Functions { mix_value, .. }, mut digest) = (self.functions, [0; DIGEST_BYTES]);
        // SAFETY: the digest has the server's length, and the value is only read.
        unsafe { mix_value((*self.handle).database, (*self.handle).name, digest.as_mut_ptr(), self.value()) };
        let empty = without_value([0; DIGEST_BYTES], self.shape().expires);
        (digest != empty).then_some(digest)
    }
}

/// The byte before a string says how wide its header is. The length comes first there, and then as wide a capacity.
///
/// # Safety
/// `string` is one of the server's, and shorter than 4 GB.
unsafe fn sds_length(string: Sds) -> c_uint {
    let flags = *string.sub(1);
    match flags & 7 {
        0 => c_uint::from(flags >> 3),
        1 => c_uint::from(*string.sub(3)),
        2 => c_uint::from(string.sub(5).cast::<u16>().read_unaligned()),
        3 => string.sub(9).cast::<u32>().read_unaligned(),
        _ => string.sub(17).cast::<u64>().read_unaligned() as c_uint,
    }
}
