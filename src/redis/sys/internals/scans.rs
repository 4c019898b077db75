//! Wraps the functions of `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN`, to change the cursor on its way in and out.
//!
//! Every scan passes here, whether a client, a transaction, a script or a module sends it. The server still checks,
//! counts, tracks and shows the command as the client sent it, and the elements of a page are not copied.

use super::function;
use super::placeholder::{append_to, with_longer_start};
use super::procedures::{Procedure, replace};
use crate::redis::sys::api::{Locked, OwnedStr, Str, api, lock};
use redis_module::raw::RedisModuleString;
use redisraft_frontend::cursors::{find_head, head};
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::marker::PhantomData;

type Words = *mut *mut RedisModuleString;
type Serve = Box<dyn Fn(Scan)>;

/// The name of each command and of its function, and the position of its cursor.
const COMMANDS: [(&CStr, &CStr, usize); 4] = [
    (c"scan", c"scanCommand", 1),
    (c"hscan", c"hscanCommand", 2),
    (c"sscan", c"sscanCommand", 2),
    (c"zscan", c"zscanCommand", 2),
];
/// A client is longer. The pointer to the words of its command lies within these words.
const CLIENT_WORDS: usize = 40;

struct Found {
    /// The word of a client that points to the words of its command.
    words_at: usize,
    own: Vec<Procedure>,
    add_error: unsafe extern "C" fn(*mut usize, *const c_char),
}

static FOUND: Locked<Found> = Locked::new();
static SERVE: Locked<Serve> = Locked::new();

/// Finds the server's functions at load, and changes nothing.
pub fn find() -> Result<(), String> {
    lock::assert_held();
    // SAFETY: the functions have these signatures in Redis since 7.0 and in Valkey.
    let found = unsafe {
        Found {
            words_at: find_words()?,
            own: COMMANDS.iter().map(|(_, name, _)| function(name)).collect::<Result<_, _>>()?,
            add_error: function(c"addReplyError")?,
        }
    };
    FOUND.get_or_init(|| found);
    Ok(())
}

/// Gives a new client a command, and looks where the server has put it. The client is never freed, because Redis 8.8
/// then asserts that its words came from a parser. It has no connection, so the server does not list it.
///
/// # Safety
/// The caller holds the server's lock.
unsafe fn find_words() -> Result<usize, String> {
    let create = function::<unsafe extern "C" fn(*mut c_void) -> *mut usize>(c"createClient")?;
    let give = function::<unsafe extern "C" fn(*mut usize, c_int, Words)>(c"replaceClientCommandVector")?;
    let client = create(std::ptr::null_mut());
    let words: Words = api!(RedisModule_Alloc)(size_of::<usize>()).cast();
    // A client does not initialize all its fields, so one of them may hold this address from an earlier use.
    let stale: Vec<usize> = (0..CLIENT_WORDS).filter(|at| client.add(*at).read() == words as usize).collect();
    words.write(OwnedStr::new("PING").share());
    give(client, 1, words);
    let found = (0..CLIENT_WORDS).find(|at| client.add(*at).read() == words as usize && !stale.contains(at));
    found.ok_or("cannot find the command of a client in this server's memory".into())
}

/// From now on `serve` answers each scan. Call this after [`find`].
pub fn wrap(serve: impl Fn(Scan) + 'static) -> Result<(), String> {
    SERVE.get_or_init(|| Box::new(serve));
    let wrappers: [Procedure; 4] = [wrapper::<0>, wrapper::<1>, wrapper::<2>, wrapper::<3>];
    // SAFETY: each wrapper answers its client once, as the server's function does.
    (0..COMMANDS.len()).try_for_each(|at| unsafe { replace(COMMANDS[at].0, found().own[at], wrappers[at]) })
}

fn found() -> &'static Found {
    FOUND.get().expect("found at load")
}

/// # Safety
/// The server calls this in place of the command at position `COMMAND` of [`COMMANDS`], whose arity it has checked.
unsafe extern "C" fn wrapper<const COMMAND: usize>(client: *mut usize) {
    lock::enter();
    let cursor = (client.add(found().words_at).read() as Words).add(COMMANDS[COMMAND].2);
    let serve = SERVE.get().expect("set before the commands are wrapped");
    serve(Scan { client, cursor, own: found().own[COMMAND], life: PhantomData });
}

/// A running command. Each method that consumes it answers its client.
pub struct Scan<'c> {
    client: *mut usize,
    /// The cursor's place among the words of the command.
    cursor: *mut *mut RedisModuleString,
    own: Procedure,
    life: PhantomData<&'c ()>,
}

impl Scan<'_> {
    /// Returns `None` if the client has sent something other than a number.
    pub fn cursor(&self) -> Option<u64> {
        // SAFETY: a word of the running command, which the server too reads as a string.
        unsafe { Str::at(self.cursor.read()) }.parse()
    }

    /// Runs the command as it is.
    pub fn run(self) {
        // SAFETY: the server's own function, for the client that it was meant for.
        unsafe { (self.own)(self.client) }
    }

    /// Runs the command, with `position` for its cursor if there is one. `next` turns the server's next cursor into that of
    /// the reply, which must not be smaller. It is not asked at the end of a scan.
    pub fn run_at(self, position: Option<u64>, next: impl FnOnce(u64) -> u64) {
        let (client, place) = (self.client, self.cursor);
        // A small value has one page, from 0 to 0, and so needs neither a new word nor a new head.
        let word = position.filter(|it| Some(*it) != self.cursor()).map(|it| OwnedStr::new(it.to_string()));
        let new_head = |bytes: &[u8]| {
            let (old, cursor) = find_head(bytes).filter(|(_, cursor)| *cursor != 0)?;
            Some((old, head(next(cursor)).into_bytes()))
        };
        // SAFETY: the client is running this command. A scan neither keeps nor replaces a word, and the client gets its own back.
        unsafe {
            let sent = place.read();
            place.write(word.as_ref().map_or(sent, |word| word.pointer()));
            with_longer_start(client.cast(), || self.run(), new_head);
            place.write(sent);
        }
    }

    pub fn reply_empty(self, cursor: u64) {
        // SAFETY: the client is running this command.
        unsafe { append_to(self.client.cast(), (head(cursor) + "*0\r\n").as_bytes()) }
    }

    /// The server puts `ERR` before the `reason`.
    pub fn fail(self, reason: &str) {
        let reason = CString::new(reason).expect("the module's own text");
        // SAFETY: the client is running this command, and the text is copied.
        unsafe { (found().add_error)(self.client, reason.as_ptr()) }
    }
}
