//! A stand-in for other modules: it yields, blocks clients, and writes from timers, threads and keyspace callbacks.
//!
//! | command | flags | does |
//! |---|---|---|
//! | `OTHER.SET key value` | write | writes, and replies with the value |
//! | `OTHER.MAY key value` | may-replicate | the same |
//! | `OTHER.YIELDSET key value` | write | the same, and yields before and after the write |
//! | `OTHER.BLOCKSET key value` | write | the same on a thread, while the client is blocked |
//! | `OTHER.GET key [key]` | readonly | reads the last key, and declares only the first |
//! | `OTHER.YIELDGET key` | readonly | reads, and yields before and after its reply |
//! | `OTHER.BLOCKGET key`, `FT.SEARCH key` | readonly | reads on a thread, while the client is blocked |
//! | `OTHER.LATER TIMER\|THREAD API\|CALL key value` | | writes in a later turn, by the API of keys or by a call of `SET` |
//! | `OTHER.LATER TIMER\|THREAD MESSAGE key value` | | the same by the API of keys, and publishes the value on the channel `key` |
//! | `OTHER.LATER NOW PUBLISH channel value` | | calls `PUBLISH`, as `TIMER` and `THREAD` do later |
//! | `OTHER.PENDING` | | counts the writes of `OTHER.LATER` that are still to come |
//! | `OTHER.SUSPEND`, `OTHER.RESUME`, `OTHER.SUSPENDED` | | make threads wait before their work, let them go on, and count them |
//! | `OTHER.SUSPEND UNPAUSED` | | makes them wait until the server pauses its clients, when nobody can resume them |
//! | `OTHER.CANDELAY` | | tells whether the server lets a callback block its client, as Valkey does since 8.1 |
//!
//! The last three rows and `FT.SEARCH` need the argument `types`, which also adds the commands of `types.rs` and
//! `defects.rs`. Those read the clock, draw random numbers, and are replicated wrongly.
//!
//! A change of the string `awaited` makes a callback block the client for a thread, as valkey-search does while it indexes.
//! A change of the string `indexed` makes a callback yield. A change of the string `source` makes it copy that to `derived`.
//! A change of the string `announced` makes it publish the value on the channel of that name.
//!
//! Loaded with a number, it keeps the server's own function at that word of the table of TCP connections, as a server
//! would behave that writes in a way which the gate does not know.
//!
//! The `unsafe` blocks call the server's API with the signatures of `redismodule.h`, under the server's lock.

#![allow(unsafe_op_in_unsafe_fn, reason = "nearly each line of a callback uses the module API")]

use std::ffi::{CStr, c_char, c_int, c_longlong, c_void};
use std::ptr::null_mut;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::Duration;

/// A context, a string, a key or another object of the server.
type Object = *mut c_void;
type Text = *const c_char;
type Handler = extern "C" fn(Object, *const Object, c_int) -> c_int;
type GetApi = unsafe extern "C" fn(Text, *mut Object) -> c_int;

const READ: c_int = 1;
const WRITE: c_int = 2;
const STRING_TYPE: c_int = 1;
const STRING_EVENTS: c_int = 1 << 3;
const YIELD_TO_CLIENTS: c_int = 1 << 1;
const IN_SCRIPT_OR_TRANSACTION: c_int = 0b11;
const IS_MASTER: c_int = 1 << 2;
const DENIES_BLOCKING: c_int = 1 << 21;
const DELAY_MS: u8 = 5;

static GET_API: OnceLock<GetApi> = OnceLock::new();
static PENDING: AtomicI64 = AtomicI64::new(0);
static SUSPENDS: AtomicBool = AtomicBool::new(false);
static RESUMES_AT_PAUSE: AtomicBool = AtomicBool::new(false);
static SUSPENDED: AtomicI64 = AtomicI64::new(0);

/// The function of the API with this name and signature.
macro_rules! api {
    ($name:literal, fn $($signature:tt)*) => {
        std::mem::transmute::<Object, unsafe extern "C" fn $($signature)*>(find(concat!("RedisModule_", $name, "\0")))
    };
}

mod defects;
mod types;

fn find(name: &str) -> Object {
    look_up(name).unwrap_or_else(|| panic!("the server has no {name}"))
}

fn look_up(name: &str) -> Option<Object> {
    let mut function = null_mut();
    unsafe { GET_API.get().expect("the module is loaded")(name.as_ptr().cast(), &mut function) };
    (!function.is_null()).then_some(function)
}

/// Detected by a function of the same release.
fn can_delay() -> bool {
    look_up("ValkeyModule_MustObeyClient\0").is_some()
}

fn bytes_of(string: Object) -> Vec<u8> {
    let mut length = 0;
    unsafe {
        let start = api!("StringPtrLen", fn(Object, *mut usize) -> *const u8)(string, &mut length);
        std::slice::from_raw_parts(start, length).to_vec()
    }
}

#[derive(Clone, Copy)]
struct Context(Object);

impl Context {
    fn has(self, flag: c_int) -> bool {
        unsafe { api!("GetContextFlags", fn(Object) -> c_int)(self.0) & flag != 0 }
    }

    fn with_string<T>(self, bytes: &[u8], work: impl FnOnce(Object) -> T) -> T {
        let create = unsafe { api!("CreateString", fn(Object, *const u8, usize) -> Object) };
        let string = unsafe { create(self.0, bytes.as_ptr(), bytes.len()) };
        let result = work(string);
        unsafe { api!("FreeString", fn(Object, Object))(self.0, string) };
        result
    }

    fn with_key<T>(self, name: &[u8], mode: c_int, work: impl FnOnce(Object) -> T) -> T {
        self.with_string(name, |name| unsafe {
            let key = api!("OpenKey", fn(Object, Object, c_int) -> Object)(self.0, name, mode);
            let result = work(key);
            api!("CloseKey", fn(Object))(key);
            result
        })
    }

    fn get(self, key: &[u8]) -> Option<Vec<u8>> {
        self.with_key(key, READ, |key| unsafe {
            (api!("KeyType", fn(Object) -> c_int)(key) == STRING_TYPE).then(|| {
                let mut length = 0;
                let start =
                    api!("StringDMA", fn(Object, *mut usize, c_int) -> *const u8)(key, &mut length, READ);
                std::slice::from_raw_parts(start, length).to_vec()
            })
        })
    }

    /// Writes without a command, so no filter sees it.
    fn set(self, key: &[u8], value: &[u8]) {
        self.with_key(key, WRITE, |key| {
            self.with_string(value, |value| unsafe {
                api!("StringSet", fn(Object, Object) -> c_int)(key, value)
            })
        });
        let (name, format) = (c"SET".as_ptr(), c"bb".as_ptr());
        unsafe {
            let replicate = api!("Replicate", fn(Object, Text, Text, ...) -> c_int);
            replicate(self.0, name, format, key.as_ptr(), key.len(), value.as_ptr(), value.len());
        }
    }

    /// Publishes without a command, so no filter sees it.
    fn publish(self, channel: &[u8], message: &[u8]) {
        self.with_string(channel, |channel| {
            self.with_string(message, |message| unsafe {
                api!("PublishMessage", fn(Object, Object, Object) -> c_int)(self.0, channel, message)
            })
        });
    }

    fn call(self, name: &CStr, key: &[u8], value: &[u8]) {
        let (name, format) = (name.as_ptr(), c"!bb".as_ptr());
        unsafe {
            let call = api!("Call", fn(Object, Text, Text, ...) -> Object);
            let reply = call(self.0, name, format, key.as_ptr(), key.len(), value.as_ptr(), value.len());
            if !reply.is_null() {
                api!("FreeCallReply", fn(Object))(reply);
            }
        }
    }

    fn reply(self, value: Option<&[u8]>) -> c_int {
        match value {
            Some(value) => unsafe {
                let reply = api!("ReplyWithStringBuffer", fn(Object, *const u8, usize) -> c_int);
                reply(self.0, value.as_ptr(), value.len())
            },
            None => unsafe { api!("ReplyWithNull", fn(Object) -> c_int)(self.0) },
        }
    }

    fn integer(self, number: i64) -> c_int {
        unsafe { api!("ReplyWithLongLong", fn(Object, c_longlong) -> c_int)(self.0, number) }
    }

    /// The server serves other clients meanwhile, if its `busy-reply-threshold` is below 15 ms.
    fn work_and_yield(self) {
        // There a plain server would fail an assertion at the next command of another client.
        if self.has(IN_SCRIPT_OR_TRANSACTION) {
            return;
        }
        for _ in 0..5 {
            thread::sleep(Duration::from_millis(3));
            unsafe { api!("Yield", fn(Object, c_int, Text))(self.0, YIELD_TO_CLIENTS, c"working".as_ptr()) };
        }
    }

    /// Does `work` on a thread while the client is blocked, or at once where clients cannot block.
    fn block_for(self, work: impl FnOnce(Self) -> c_int + Send + 'static) -> c_int {
        if self.has(DENIES_BLOCKING) {
            return work(self);
        }
        let block = unsafe { api!("BlockClient", fn(Object, Object, Object, Object, c_longlong) -> Object) };
        on_thread(unsafe { block(self.0, null_mut(), null_mut(), null_mut(), 0) }, work);
        0
    }
}

/// Does `work` soon, with the server's lock. Replies go to the `blocked` client, unless that is null.
fn on_thread<T>(blocked: Object, work: impl FnOnce(Context) -> T + Send + 'static) {
    let context = unsafe { api!("GetThreadSafeContext", fn(Object) -> Object)(blocked) };
    let addresses = [blocked, context].map(|object| object.expose_provenance());
    thread::spawn(move || unsafe {
        let [blocked, context]: [Object; 2] = addresses.map(std::ptr::with_exposed_provenance_mut);
        thread::sleep(Duration::from_millis(DELAY_MS.into()));
        thread::sleep(types::time_of_thread());
        if SUSPENDS.load(Ordering::SeqCst) {
            SUSPENDED.fetch_add(1, Ordering::SeqCst);
            let is_paused = || {
                api!("ThreadSafeContextLock", fn(Object))(context);
                let is_paused = api!("AvoidReplicaTraffic", fn() -> c_int)() != 0;
                api!("ThreadSafeContextUnlock", fn(Object))(context);
                is_paused
            };
            while SUSPENDS.load(Ordering::SeqCst) && !(RESUMES_AT_PAUSE.load(Ordering::SeqCst) && is_paused())
            {
                thread::sleep(Duration::from_millis(1));
            }
            SUSPENDED.fetch_sub(1, Ordering::SeqCst);
        }
        api!("ThreadSafeContextLock", fn(Object))(context);
        work(Context(context));
        api!("ThreadSafeContextUnlock", fn(Object))(context);
        api!("FreeThreadSafeContext", fn(Object))(context);
        if !blocked.is_null() {
            api!("UnblockClient", fn(Object, Object) -> c_int)(blocked, null_mut());
        }
    });
}

/// A write of `OTHER.LATER`.
struct Later {
    way: Vec<u8>,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl Later {
    fn write(&self, context: Context) {
        match &self.way[..] {
            b"CALL" => context.call(c"SET", &self.key, &self.value),
            b"PUBLISH" => context.call(c"PUBLISH", &self.key, &self.value),
            _ => context.set(&self.key, &self.value),
        }
        if self.way == b"MESSAGE" {
            context.publish(&self.key, &self.value);
        }
        PENDING.fetch_sub(1, Ordering::SeqCst);
    }

    fn start(self, context: Context, origin: &[u8]) {
        type Callback = extern "C" fn(Object, Box<Later>);
        extern "C" fn fire(context: Object, later: Box<Later>) {
            later.write(Context(context));
        }
        PENDING.fetch_add(1, Ordering::SeqCst);
        if origin == b"NOW" {
            self.write(context);
        } else if origin == b"TIMER" {
            let create = unsafe { api!("CreateTimer", fn(Object, c_longlong, Callback, Box<Later>) -> u64) };
            unsafe { create(context.0, DELAY_MS.into(), fire, Box::new(self)) };
        } else {
            on_thread(null_mut(), move |context| self.write(context));
        }
    }
}

extern "C" fn command(context: Object, words: *const Object, count: c_int) -> c_int {
    let context = Context(context);
    let words = unsafe { std::slice::from_raw_parts(words, count as usize) };
    let words: Vec<Vec<u8>> = words.iter().map(|word| bytes_of(*word)).collect();
    let set = |context: Context, key: &[u8], value: &[u8]| {
        context.set(key, value);
        context.reply(Some(value))
    };
    let get = |context: Context, key: &[u8]| context.reply(context.get(key).as_deref());
    match (words[0].to_ascii_lowercase().as_slice(), &words[1..]) {
        (b"other.set" | b"other.may", [key, value]) => set(context, key, value),
        (b"other.yieldset", [key, value]) => {
            context.work_and_yield();
            set(context, key, value);
            context.work_and_yield();
            0
        }
        (b"other.blockset", [key, value]) => {
            let (key, value) = (key.clone(), value.clone());
            context.block_for(move |context| set(context, &key, &value))
        }
        (b"other.get", [key] | [_, key]) => get(context, key),
        (b"other.yieldget", [key]) => {
            context.work_and_yield();
            get(context, key);
            context.work_and_yield();
            0
        }
        (b"other.blockget" | b"ft.search", [key]) => {
            let key = key.clone();
            context.block_for(move |context| get(context, &key))
        }
        (b"other.later", [origin, way, key, value]) => {
            let later = Later { way: way.clone(), key: key.clone(), value: value.clone() };
            later.start(context, origin);
            context.reply(Some(b"OK"))
        }
        (b"other.pending", []) => context.integer(PENDING.load(Ordering::SeqCst)),
        (name @ (b"other.suspend" | b"other.resume"), until @ ([] | [_])) => {
            RESUMES_AT_PAUSE.store(!until.is_empty(), Ordering::SeqCst);
            SUSPENDS.store(name == b"other.suspend", Ordering::SeqCst);
            unsafe { api!("ReplyWithSimpleString", fn(Object, Text) -> c_int)(context.0, c"OK".as_ptr()) }
        }
        (b"other.suspended", []) => context.integer(SUSPENDED.load(Ordering::SeqCst)),
        // `OTHER.WRITE key [line ..]` counts its calls in the key, and writes each line as a simple string, which may
        // have any bytes. For the line `*` it begins an array that it never ends.
        (b"other.write", [key, lines @ ..]) => {
            context.call(c"APPEND", key, b"x");
            for line in lines.iter().map(|line| std::ffi::CString::new(&line[..]).expect("no zero")) {
                match line.as_bytes() {
                    b"*" => unsafe { api!("ReplyWithArray", fn(Object, c_longlong) -> c_int)(context.0, 2) },
                    _ => unsafe {
                        api!("ReplyWithSimpleString", fn(Object, Text) -> c_int)(context.0, line.as_ptr())
                    },
                };
            }
            0
        }
        (b"other.candelay", []) => context.integer(can_delay().into()),
        _ => unsafe { api!("WrongArity", fn(Object) -> c_int)(context.0) },
    }
}

extern "C" fn string_changed(context: Object, _kind: c_int, _event: Text, key: Object) -> c_int {
    let context = Context(context);
    match bytes_of(key).as_slice() {
        _ if !context.has(IS_MASTER) => {}
        b"awaited" if can_delay() && !context.has(IN_SCRIPT_OR_TRANSACTION) => drop(context.block_for(|_| 0)),
        b"indexed" => context.work_and_yield(),
        b"announced" => context.publish(b"announced", &context.get(b"announced").unwrap_or_default()),
        b"source" => context.set(b"derived", &context.get(b"source").unwrap_or_default()),
        _ => {}
    }
    0
}

/// The address of a word in the table, and the function that it had at load.
static KEPT: OnceLock<(usize, usize)> = OnceLock::new();

unsafe fn keep_function(context: Object, slot: usize) -> c_int {
    #[repr(C)]
    struct Event(u64, u64);
    const EVENT_LOOP: Event = Event(15, 1);
    unsafe extern "C" {
        fn dlsym(library: Object, name: Text) -> Object;
    }
    extern "C" fn restore(_: Object, _: Event, _: u64, _: Object) {
        let (word, function) = KEPT.get().expect("noted at load");
        unsafe { (*word as *mut usize).write_volatile(*function) };
    }
    let table = match dlsym(null_mut(), c"connectionTypeTcp".as_ptr()) {
        getter if getter.is_null() => dlsym(null_mut(), c"CT_Socket".as_ptr()),
        getter => std::mem::transmute::<Object, extern "C" fn() -> Object>(getter)(),
    };
    let word = table.cast::<usize>().add(slot);
    KEPT.get_or_init(|| (word as usize, *word));
    type Callback = extern "C" fn(Object, Event, u64, Object);
    api!("SubscribeToServerEvent", fn(Object, Event, Callback) -> c_int)(context, EVENT_LOOP, restore)
}

/// Names, flags, and the position of the key.
const COMMANDS: [(&CStr, &CStr, c_int); 9] = [
    (c"other.set", c"write", 1),
    (c"other.may", c"may-replicate", 1),
    (c"other.yieldset", c"write", 1),
    (c"other.blockset", c"write", 1),
    (c"other.get", c"readonly", 1),
    (c"other.yieldget", c"readonly", 1),
    (c"other.blockget", c"readonly", 1),
    (c"other.later", c"", 0),
    (c"other.pending", c"", 0),
];
/// Those that only a module with `types` has. The search for leaks sends every command that it finds, with any words.
const WITH_TYPES: [(&CStr, &CStr, c_int); 6] = [
    (c"ft.search", c"readonly", 0),
    (c"other.suspend", c"", 0),
    (c"other.resume", c"", 0),
    (c"other.suspended", c"", 0),
    (c"other.candelay", c"", 0),
    (c"other.write", c"write", 1),
];

/// # Safety
/// `context` is the server's, whose first word is its function `GetApi`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn RedisModule_OnLoad(context: Object, words: *const Object, count: c_int) -> c_int {
    type Callback = extern "C" fn(Object, c_int, Text, Object) -> c_int;
    GET_API.get_or_init(|| *context.cast::<GetApi>());
    api!("SetModuleAttribs", fn(Object, Text, c_int, c_int))(context, c"other".as_ptr(), 1, 1);
    let has_types = count == 1 && bytes_of(*words) == b"types";
    if count == 1 && matches!(&bytes_of(*words)[..], b"defects" | b"sound") {
        defects::IS_SOUND.store(bytes_of(*words) == b"sound", Ordering::SeqCst);
        return c_int::from(!defects::register(context));
    }
    if count == 1 && !has_types {
        return keep_function(context, String::from_utf8_lossy(&bytes_of(*words)).parse().expect("a number"));
    }
    let create = api!("CreateCommand", fn(Object, Text, Handler, Text, c_int, c_int, c_int) -> c_int);
    for (name, flags, key) in COMMANDS.into_iter().chain(WITH_TYPES.into_iter().filter(|_| has_types)) {
        if create(context, name.as_ptr(), command, flags.as_ptr(), key, key, key) != 0 {
            return 1;
        }
    }
    if has_types && !(types::register(context) && defects::register(context)) {
        return 1;
    }
    api!("SubscribeToKeyspaceEvents", fn(Object, c_int, Callback) -> c_int)(
        context,
        STRING_EVENTS,
        string_changed,
    )
}
