//! Writes that work on a leader, and are replicated wrongly. Each appends `value` to the string `key`.
//!
//! | command | is replicated as |
//! |---|---|
//! | `OTHER.REPLICATE key value command ..` | `command ..` |
//! | `OTHER.BREAK key value FAIL` | itself, and then fails |
//! | `OTHER.BREAK key value CRASH` | itself, and then ends the server by a signal |
//! | `OTHER.BREAK key value ASSERT` | itself, and then ends the server by an assertion |
//!
//! With the argument `defects` the module has only these commands. With `sound` it has them too, and executes them well.

use super::{Context, Handler, Object, Text, WRITE, bytes_of, find};
use std::ffi::{CString, c_int};
use std::sync::atomic::{AtomicBool, Ordering};

pub static IS_SOUND: AtomicBool = AtomicBool::new(false);

/// The flags of a context whose command comes from a master, or from a file.
const IS_REPLAYED: c_int = 1 << 12 | 1 << 13;

impl Context {
    /// Returns the new length.
    fn append(self, key: &[u8], value: &[u8]) -> c_int {
        let whole = [&self.get(key).unwrap_or_default(), value].concat();
        self.with_key(key, WRITE, |key| {
            self.with_string(&whole, |whole| unsafe {
                api!("StringSet", fn(Object, Object) -> c_int)(key, whole)
            })
        });
        self.integer(whole.len() as i64)
    }
}

extern "C" fn command(context: Object, objects: *const Object, count: c_int) -> c_int {
    let objects = unsafe { std::slice::from_raw_parts(objects, count as usize) };
    let (context, words) = (Context(context), objects.iter().map(|word| bytes_of(*word)).collect::<Vec<_>>());
    match (words[0].to_ascii_lowercase().as_slice(), &words[1..]) {
        (b"other.replicate", [key, value, name, ..]) => {
            let (name, rest) = (CString::new(&name[..]).expect("no zero"), &objects[4..]);
            unsafe {
                let replicate = api!("Replicate", fn(Object, Text, Text, ...) -> c_int);
                replicate(context.0, name.as_ptr(), c"v".as_ptr(), rest.as_ptr(), rest.len());
            }
            context.append(key, value)
        }
        (b"other.break", [key, _, how]) if context.has(IS_REPLAYED) && !IS_SOUND.load(Ordering::SeqCst) => unsafe {
            eprintln!("the other module breaks {} by {}", key.escape_ascii(), how.escape_ascii());
            match &how[..] {
                b"CRASH" => std::process::abort(),
                b"ASSERT" => {
                    api!("_Assert", fn(Text, Text, c_int) -> c_int)(c"0".as_ptr(), c"defects.rs".as_ptr(), 0)
                }
                _ => api!("ReplyWithError", fn(Object, Text) -> c_int)(context.0, c"ERR a defect".as_ptr()),
            }
        },
        (b"other.break", [key, value, _]) => {
            unsafe { api!("ReplicateVerbatim", fn(Object) -> c_int)(context.0) };
            context.append(key, value)
        }
        _ => unsafe { api!("WrongArity", fn(Object) -> c_int)(context.0) },
    }
}

pub unsafe fn register(context: Object) -> bool {
    let create = api!("CreateCommand", fn(Object, Text, Handler, Text, c_int, c_int, c_int) -> c_int);
    [c"other.replicate", c"other.break"]
        .iter()
        .all(|name| create(context, name.as_ptr(), command, c"write".as_ptr(), 1, 1, 1) == 0)
}
