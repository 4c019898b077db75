//! Data types whose commands have the names and the defects of those that Redis 8 ships. Each value is a list of numbers,
//! no type has a function for the digest, and each write replicates itself as it came.
//!
//! | command | does |
//! |---|---|
//! | `TS.INCRBY key n [TIMESTAMP t]` | appends the time, and refuses one that is older than the last |
//! | `TOPK.ADD key n`, `OTHER.DRAW key` | append a random number |
//! | `OTHER.BLOCKDRAW key` | the same on a thread, while the client is blocked |
//! | `OTHER.FILL key n` | appends `n` random numbers |
//! | `BF.MADD key n` | begins a list with the process id, as with a setting of this node. Appends `n`, or has an error in its reply if the list has three numbers |
//! | `TDIGEST.ADD key n` | appends `n` |
//! | `TDIGEST.CDF key n` | is flagged as a read, but appends a 0 unless the list ends with one |
//! | `JSON.SET key n` | appends `n`. If that is negative, it then fails and is not replicated |
//! | `JSON.NUMINCRBY key path` | appends a random number, as a sum that each node rounds in its own way |
//! | `OTHER.STRAY key` | is flagged as a read, but appends a random number |
//! | `OTHER.LIST key`, `JSON.GET key`, `TOPK.LIST key ..` | read the list as a text |
//! | `TS.RANGE key from ..`, `TS.INFO key` | read it as samples, and nothing |
//!
//! A list with [`SPOILS_DUMP`] or [`SPOILS_LOAD`] makes a dump that has the right checksum and does not load.

use super::{Context, Handler, Object, READ, Text, WRITE, bytes_of, find};
use std::ffi::{CStr, c_int, c_longlong};
use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;
use std::time::Duration;

type List = Vec<i64>;

/// The value ends with [`UNKNOWN_STRING`], a string in an encoding that no loader knows.
const SPOILS_DUMP: i64 = 666_001;
const UNKNOWN_STRING: [u8; 2] = [5, 0xc9];
/// The value is well formed, and this module crashes when it loads it.
const SPOILS_LOAD: i64 = 666_002;

unsafe extern "C" {
    fn dlsym(library: Object, name: Text) -> Object;
}

/// The beginning of the commands of each type, and its name.
const TYPES: [(&str, &CStr); 6] = [
    ("ts.", c"TSDB-TYPE"),
    ("topk.", c"TopK-TYPE"),
    ("bf.", c"MBbloom--"),
    ("tdigest.", c"TDIS-TYPE"),
    ("json.", c"ReJSON-RL"),
    ("other.", c"other-any"),
];
const WRITES: [&CStr; 9] = [
    c"ts.incrby",
    c"topk.add",
    c"other.draw",
    c"other.blockdraw",
    c"other.fill",
    c"bf.madd",
    c"tdigest.add",
    c"json.set",
    c"json.numincrby",
];
const READS: [&CStr; 7] =
    [c"tdigest.cdf", c"other.stray", c"other.list", c"json.get", c"topk.list", c"ts.range", c"ts.info"];

/// The addresses of the server's objects for [`TYPES`].
static REGISTERED: OnceLock<[usize; TYPES.len()]> = OnceLock::new();

fn random() -> i64 {
    (RandomState::new().hash_one(0) >> 1) as i64
}

/// With these types threads take up to 0.1 s, so that some of several are always at work.
pub fn time_of_thread() -> Duration {
    Duration::from_millis(REGISTERED.get().map_or(0, |_| random() as u64 % 100))
}

impl Context {
    /// Returns `None` if the key is missing and is only to be read.
    fn with_list<T>(
        self,
        command: &str,
        key: &[u8],
        mode: c_int,
        work: impl FnOnce(&mut List) -> T,
    ) -> Option<T> {
        let at = TYPES.iter().position(|(start, _)| command.starts_with(start)).expect("a command of a type");
        self.with_key(key, mode, |key| unsafe {
            let mut list = api!("ModuleTypeGetValue", fn(Object) -> *mut List)(key);
            if list.is_null() && mode == WRITE {
                list = Box::into_raw(Box::default());
                let kind = REGISTERED.get().expect("the module is loaded")[at];
                api!("ModuleTypeSetValue", fn(Object, usize, *mut List) -> c_int)(key, kind, list);
            }
            list.as_mut().map(work)
        })
    }

    fn array(self, length: usize) {
        unsafe { api!("ReplyWithArray", fn(Object, usize) -> c_int)(self.0, length) };
    }

    fn error(self, text: &CStr) {
        unsafe { api!("ReplyWithError", fn(Object, Text) -> c_int)(self.0, text.as_ptr()) };
    }
}

/// Replies, and returns whether the command is replicated.
fn write(context: Context, name: &str, list: &mut List, number: i64, time: Option<i64>) -> bool {
    match name {
        "ts.incrby" => {
            let time = time.unwrap_or_else(|| unsafe { api!("Milliseconds", fn() -> c_longlong)() });
            if list.last().is_some_and(|last| time < *last) {
                context.error(c"ERR older than the newest sample");
                return false;
            }
            list.push(time);
        }
        "bf.madd" => {
            list.extend(list.is_empty().then(|| i64::from(std::process::id())));
            context.array(1);
            if list.len() == 3 {
                context.error(c"ERR the filter is full");
                return true;
            }
            list.push(number);
        }
        "json.set" if number < 0 => {
            list.push(number);
            context.error(c"ERR failed half way");
            return false;
        }
        "json.set" | "tdigest.add" => list.push(number),
        "other.fill" => list.extend((0..number).map(|_| random())),
        _ => list.push(random()),
    }
    context.integer(*list.last().expect("just appended"));
    true
}

fn read(context: Context, name: &str, list: &mut List, number: i64) -> c_int {
    match name {
        "tdigest.cdf" if list.last() != Some(&0) => list.push(0),
        "other.stray" => list.push(random()),
        "ts.info" | "ts.range" => {
            let samples: List =
                list.iter().copied().filter(|time| name == "ts.range" && *time >= number).collect();
            context.array(samples.len());
            for time in samples {
                context.array(1);
                context.integer(time);
            }
            return 0;
        }
        _ => {}
    }
    context.reply(Some(format!("{list:?}").as_bytes()))
}

/// Appends a random number, and replicates a command that draws another.
fn draw_late(context: Context, key: &[u8]) -> c_int {
    context.with_list("other.", key, WRITE, |list| write(context, "other.draw", list, 0, None));
    let replicate = unsafe { api!("Replicate", fn(Object, Text, Text, ...) -> c_int) };
    unsafe { replicate(context.0, c"OTHER.DRAW".as_ptr(), c"b".as_ptr(), key.as_ptr(), key.len()) }
}

extern "C" fn command(context: Object, words: *const Object, count: c_int) -> c_int {
    let context = Context(context);
    let words = unsafe { std::slice::from_raw_parts(words, count as usize) };
    let words: Vec<String> =
        words.iter().map(|word| String::from_utf8_lossy(&bytes_of(*word)).into()).collect();
    let (name, key) = (words[0].to_ascii_lowercase(), words[1].clone().into_bytes());
    let number_at = |at: usize| words.get(at)?.parse::<i64>().ok();
    let (number, time) = (number_at(2).unwrap_or(0), number_at(4));
    if name == "other.blockdraw" {
        return context.block_for(move |context| draw_late(context, &key));
    }
    if !WRITES.iter().any(|write| write.to_bytes() == name.as_bytes()) {
        let reply = context.with_list(&name, &key, READ, |list| read(context, &name, list, number));
        return reply.unwrap_or_else(|| context.reply(None));
    }
    if context.with_list(&name, &key, WRITE, |list| write(context, &name, list, number, time)) == Some(true) {
        unsafe { api!("ReplicateVerbatim", fn(Object) -> c_int)(context.0) };
    }
    0
}

/// The first version of `RedisModuleTypeMethods`.
#[repr(C)]
struct Methods {
    version: u64,
    load: extern "C" fn(Object, c_int) -> Box<List>,
    save: extern "C" fn(Object, &List),
    rewrite_size_and_digest: [usize; 3],
    free: extern "C" fn(Box<List>),
}

extern "C" fn load(dump: Object, _version: c_int) -> Box<List> {
    let next = || unsafe { api!("LoadSigned", fn(Object) -> i64)(dump) };
    let list: List = (0..next()).map(|_| next()).collect();
    if list.contains(&SPOILS_LOAD) && is_loading_dump() {
        std::process::abort();
    }
    Box::new(list)
}

/// A `RESTORE` also loads a value.
fn is_loading_dump() -> bool {
    const LOADING: c_int = 1 << 13;
    unsafe { api!("GetContextFlags", fn(Object) -> c_int)(std::ptr::null_mut()) & LOADING != 0 }
}

extern "C" fn save(dump: Object, list: &List) {
    for number in [list.len() as i64].iter().chain(list) {
        unsafe { api!("SaveSigned", fn(Object, i64))(dump, *number) };
    }
    if list.contains(&SPOILS_DUMP) && is_child() {
        // The module API frames all that it writes, so the server's own function writes to the second field of `dump`.
        unsafe {
            let write: unsafe extern "C" fn(Object, u8) =
                std::mem::transmute(dlsym(std::ptr::null_mut(), c"rdbSaveType".as_ptr()));
            UNKNOWN_STRING.into_iter().for_each(|byte| write(*dump.cast::<Object>().add(1), byte));
        }
    }
}

/// A `DUMP` also saves a value.
fn is_child() -> bool {
    const IS_CHILD: c_int = 1 << 20;
    unsafe { api!("GetContextFlags", fn(Object) -> c_int)(std::ptr::null_mut()) & IS_CHILD != 0 }
}

extern "C" fn free(list: Box<List>) {
    drop(list);
}

/// Returns whether all types and commands are registered.
pub unsafe fn register(context: Object) -> bool {
    let methods = Methods { version: 1, load, save, rewrite_size_and_digest: [0; 3], free };
    let create_type = api!("CreateDataType", fn(Object, Text, c_int, &Methods) -> usize);
    let types =
        REGISTERED.get_or_init(|| TYPES.map(|(_, name)| create_type(context, name.as_ptr(), 0, &methods)));
    let create = api!("CreateCommand", fn(Object, Text, Handler, Text, c_int, c_int, c_int) -> c_int);
    let mut commands =
        WRITES.map(|name| (name, c"write")).into_iter().chain(READS.map(|name| (name, c"readonly")));
    !types.contains(&0)
        && commands.all(|(name, flags)| create(context, name.as_ptr(), command, flags.as_ptr(), 1, 1, 1) == 0)
}
