//! Calls to functions that the supported servers export outside the module API.
//!
//! To hold a reply, the server must keep executing the commands it has received, but neither read from nor write to the
//! socket. `RedisModule_BlockClient` cannot do that: it stops a pipeline after each command, and is not allowed inside
//! `EXEC`. The server's own `protectClient` has done exactly that since Redis 4, for slow scripts and `DEBUG RELOAD`.
//!
//! A snapshot must not overwrite the user's `dbfilename`. `BGSAVE` takes no file name, and the setting is protected
//! since 7.0, so the module calls `rdbSave`, which takes one.
//!
//! A `MULTI` or `WATCH` that has waited for a leader resumes in a module callback, where no command can begin a
//! transaction for the client. So the module calls `multiCommand`, `initClientMultiState` and `watchForKey`, as the
//! server's own commands do. `discardTransaction` ends a transaction whose `EXEC` must not run.

use super::ffi::Text;
use super::io_threads::Idle;
use super::placeholder;
use std::ffi::{c_char, c_int, c_void, CStr, CString};
use std::sync::OnceLock;

type Lookup = unsafe extern "C" fn(u64) -> *mut c_void;
type Act = unsafe extern "C" fn(*mut c_void);
type Ask = unsafe extern "C" fn(*mut c_void) -> c_int;
/// Redis takes a second argument, whether a write handler calls. Valkey has none, and ignores it by the C calling convention.
type Write = unsafe extern "C" fn(*mut c_void, c_int) -> c_int;
type Unblock = unsafe extern "C" fn(*mut c_void, *const c_char);
type Watch = unsafe extern "C" fn(*mut c_void, Text);
/// The arguments are the requirements (0 for everything), a file name in the server's directory, replication
/// information (null) and flags (0). Redis 7.0 takes only three, and ignores the last by the C calling convention.
type Save = unsafe extern "C" fn(c_int, *const c_char, *mut c_void, c_int) -> c_int;

struct Symbols {
    lookup: Lookup,
    protect: Act,
    unprotect: Act,
    has_replies: Ask,
    prepare_reply: Ask,
    write: Write,
    /// Since Redis 7.2.
    unblock: Option<Unblock>,
    save: Save,
    multi: Act,
    discard: Act,
    make_watching: Act,
    watch: Watch,
}

static SYMBOLS: OnceLock<Symbols> = OnceLock::new();

/// Finds the functions; to be called at load, before any other function here.
pub fn find() -> Result<(), String> {
    // SAFETY: the symbols have had these signatures, pointers and a 64-bit id, in all servers that export them.
    let symbols = unsafe {
        Symbols {
            lookup: std::mem::transmute::<*mut c_void, Lookup>(symbol(c"lookupClientByID")?),
            protect: std::mem::transmute::<*mut c_void, Act>(symbol(c"protectClient")?),
            unprotect: std::mem::transmute::<*mut c_void, Act>(symbol(c"unprotectClient")?),
            has_replies: std::mem::transmute::<*mut c_void, Ask>(symbol(c"clientHasPendingReplies")?),
            prepare_reply: std::mem::transmute::<*mut c_void, Ask>(symbol(c"prepareClientToWrite")?),
            write: std::mem::transmute::<*mut c_void, Write>(symbol(c"writeToClient")?),
            unblock: symbol(c"unblockClientOnError")
                .ok()
                .map(|found| std::mem::transmute::<*mut c_void, Unblock>(found)),
            save: std::mem::transmute::<*mut c_void, Save>(symbol(c"rdbSave")?),
            multi: std::mem::transmute::<*mut c_void, Act>(symbol(c"multiCommand")?),
            discard: std::mem::transmute::<*mut c_void, Act>(symbol(c"discardTransaction")?),
            make_watching: std::mem::transmute::<*mut c_void, Act>(symbol(c"initClientMultiState")?),
            watch: std::mem::transmute::<*mut c_void, Watch>(symbol(c"watchForKey")?),
        }
    };
    SYMBOLS.get_or_init(|| symbols);
    placeholder::find()
}

/// Whether `function` belongs to the server's executable rather than a library or module. Call this after [`find`].
pub fn is_of_server(function: usize) -> bool {
    // SAFETY: looks addresses up among what is loaded, and writes into a structure of this function.
    let program = |address: *const c_void| unsafe {
        let mut found: libc::Dl_info = std::mem::zeroed();
        (libc::dladdr(address, &mut found) != 0).then_some(found.dli_fbase)
    };
    let known = SYMBOLS.get().and_then(|symbols| program(symbols.protect as *const c_void));
    known.is_some() && known == program(function as *const c_void)
}

/// The address of a function or variable in the running program.
pub(super) fn symbol(name: &CStr) -> Result<*mut c_void, String> {
    // SAFETY: a lookup by a C string among the symbols of the running program.
    let found = unsafe { libc::dlsym(libc::RTLD_DEFAULT, name.as_ptr()) };
    match found.is_null() {
        true => Err(format!(
            "this server does not export {name:?}, which raft needs to hold replies, to make snapshots and to begin transactions: use a build of Redis or Valkey \
             that is not stripped of its dynamic symbols"
        )),
        false => Ok(found),
    }
}

/// The connected client with this id, or null. The internal clients of scripts and modules are not found.
pub(super) fn client(id: u64) -> *const c_void {
    let symbols = SYMBOLS.get().expect("found at load");
    // SAFETY: the server's main thread.
    unsafe { (symbols.lookup)(id) }
}

fn with_client(id: u64, act: impl FnOnce(&Symbols) -> Act) -> bool {
    let symbols = SYMBOLS.get().expect("found at load");
    // SAFETY: the server's main thread; the client is looked up by id each time, because it may be gone.
    unsafe {
        let client = (symbols.lookup)(id);
        if client.is_null() {
            return false;
        }
        act(symbols)(client);
    }
    true
}

/// Dumps the dataset to `file`, and returns whether that has succeeded. To be called in a forked child.
pub fn save(file: &CStr) -> bool {
    let symbols = SYMBOLS.get().expect("found at load");
    // SAFETY: the child has no other thread that uses the dataset; the null position is allowed.
    unsafe { (symbols.save)(0, file.as_ptr(), std::ptr::null_mut(), 0) == 0 }
}

/// Stops reading from and writing to the client until [`unprotect`]. Returns `false` if the client is gone.
pub fn protect(id: u64) -> bool {
    // SAFETY: the client was just found.
    Client::find(id).map(|client| unsafe { protect_connected(client.0) }).is_some()
}

/// # Safety
/// The caller is the server's main thread, and the client is connected.
pub(super) unsafe fn protect_connected(client: *mut c_void) {
    let connection = Idle::of(client);
    // The server cannot take the handlers from a shut connection.
    connection.iter().for_each(Idle::open);
    (SYMBOLS.get().expect("found at load").protect)(client);
    connection.iter().for_each(Idle::shut);
}

/// The word offset and mask of the flag by which `protectClient` stops writes to a client. Setting only the flag is
/// much cheaper than the function, which also removes the socket from the event loop. The position depends on the
/// build, so it is learned from the first client that is silenced: `protectClient` sets exactly one bit in its first
/// words.
static SILENCING: OnceLock<(usize, u64)> = OnceLock::new();
/// The flags are word 1 of a client in Redis, and word 41 in Valkey 9. The smallest client, that of Valkey 8.1, has 65 words.
const SEARCHED_WORDS: usize = 56;

/// Stops writing to the client until [`unprotect`]. Without I/O threads it must have no unsent replies from earlier turns.
pub fn silence(id: u64) {
    let Some(Client(client)) = Client::find(id) else { return };
    // SAFETY: the server's main thread; the client was just found.
    unsafe {
        match Idle::of(client) {
            Some(connection) if connection.has_write_handler() => protect_connected(client),
            Some(connection) => {
                set_flag(client);
                connection.shut();
            }
            None => set_flag(client),
        }
    }
}

/// # Safety
/// The caller is the server's main thread, and no I/O thread uses the client.
unsafe fn set_flag(client: *mut c_void) {
    let start = client.cast::<u64>();
    if let Some((word, bit)) = SILENCING.get() {
        return *start.add(*word) |= bit;
    }
    let words = || start.cast::<[u64; SEARCHED_WORDS]>().read();
    let before = words();
    protect_connected(client);
    if let Some(found) = the_bit(&before, &words()) {
        let _ = SILENCING.set(found);
    }
}

fn the_bit(before: &[u64], after: &[u64]) -> Option<(usize, u64)> {
    let mut changed = before.iter().zip(after).enumerate().filter(|(_, (before, after))| before != after);
    let (word, (before, after)) = changed.next()?;
    let bit = before ^ after;
    (changed.next().is_none() && bit.is_power_of_two() && after & bit != 0).then_some((word, bit))
}

/// Lets the server read from the client and write to it again, unless it has a placeholder.
pub fn unprotect(id: u64) {
    if placeholder::pins(id) {
        protect(id);
    } else if let Some(Client(client)) = Client::find(id) {
        // SAFETY: the server's main thread; the client was just found.
        unsafe {
            open(client);
            (SYMBOLS.get().expect("found at load").unprotect)(client);
        }
    }
}

/// Opens a connection that is shut against I/O threads.
///
/// # Safety
/// The caller is the server's main thread, and the client is connected.
unsafe fn open(client: *mut c_void) {
    if let Some(connection) = Idle::of(client) {
        // The end of a slow script clears the flag, and `unprotectClient` would then leave the socket outside the event loop.
        set_flag(client);
        connection.open();
    }
}

/// Ends the hold of a client whose replies may leave.
///
/// The server goes on reading from a silent client. If that one has closed its sending side (`echo PING | nc -N`), the server has
/// marked it to be freed and would drop its replies. A plain server answers before it reads the end, so they are written here.
pub fn release(id: u64) {
    if placeholder::pins(id) {
        return;
    }
    if placeholder::take_cut_off(id) {
        unprotect(id); // the server frees it with its output unsent
        return;
    }
    let symbols = SYMBOLS.get().expect("found at load");
    let Some(client) = Client::find(id) else { return };
    // SAFETY: the server's main thread; the client was just found, and none of these functions frees it.
    unsafe {
        open(client.0);
        // With replies pending, `prepareClientToWrite` only tells whether the client may be sent more.
        if client.has_replies() && (symbols.prepare_reply)(client.0) != 0 {
            (symbols.write)(client.0, 0);
        }
        (symbols.unprotect)(client.0);
    }
}

/// A client of the server, for callers that ask too often to look it up each time.
pub struct Client(*mut c_void);

impl Client {
    pub fn find(id: u64) -> Option<Client> {
        let found = client(id);
        (!found.is_null()).then_some(Client(found.cast_mut()))
    }

    /// Whether the client has replies that are not written yet.
    ///
    /// # Safety
    /// The server has not freed the client.
    pub unsafe fn has_replies(&self) -> bool {
        (SYMBOLS.get().expect("found at load").has_replies)(self.0) != 0
    }
}

/// Whether the client has replies that are not written yet. A client that is gone has none.
pub fn has_replies(id: u64) -> bool {
    // SAFETY: the client was just found.
    Client::find(id).is_some_and(|client| unsafe { client.has_replies() })
}

/// Whether a reply would reach the client. It would not after `CLIENT REPLY OFF` or `SKIP`.
pub fn takes_replies(id: u64) -> bool {
    let symbols = SYMBOLS.get().expect("found at load");
    // SAFETY: the server's main thread; the client was just found. The server skips a client that then has nothing to write.
    Client::find(id).is_some_and(|client| unsafe { (symbols.prepare_reply)(client.0) } == 0)
}

/// Whether this server can do [`unblock_with_error`].
pub fn can_unblock() -> bool {
    SYMBOLS.get().expect("found at load").unblock.is_some()
}

/// Ends the wait of a client that the server has blocked on keys. `error` begins with its code.
pub fn unblock_with_error(id: u64, error: &str) {
    let unblock = SYMBOLS.get().and_then(|symbols| symbols.unblock).expect("see `can_unblock`");
    let error = CString::new(format!("-{error}").replace(char::is_control, " ")).expect("no zero is left");
    if let Some(client) = Client::find(id) {
        // SAFETY: the server's main thread; the client was just found, and the text is copied.
        unsafe { unblock(client.0, error.as_ptr()) };
    }
}

/// Runs `MULTI`, including its reply, for a client that is in no transaction. Returns `false` if the client is gone.
pub fn begin_transaction(id: u64) -> bool {
    with_client(id, |symbols| symbols.multi)
}

/// Discards the client's transaction. Returns `false` if the client is gone.
pub fn discard_transaction(id: u64) -> bool {
    with_client(id, |symbols| symbols.discard)
}

/// Watches `key`, as `WATCH` does, for a client that is in no transaction.
pub fn watch(id: u64, key: Text) {
    let symbols = SYMBOLS.get().expect("found at load");
    // SAFETY: the server's main thread; the client is looked up by id, and the server takes a reference of its own to the key.
    unsafe {
        let client = (symbols.lookup)(id);
        if !client.is_null() {
            // Since Valkey 8.1 this call allocates the list of watched keys. It keeps existing state, except for the
            // count of queued commands, which is 0 anyway.
            (symbols.make_watching)(client);
            (symbols.watch)(client, key);
        }
    }
}

/// Sets the time for this callback's commands to 1970, so that nothing counts as expired. Use it only in a forked child
/// of Valkey, which takes that time from the outermost *execution unit*, here the callback's.
pub fn turn_clock_back() -> Result<(), String> {
    type Exit = unsafe extern "C" fn();
    type Enter = unsafe extern "C" fn(sets_time: c_int, time_us: i64);
    // SAFETY: these are the signatures in all versions of Valkey, and the depth of units is the same afterwards.
    unsafe {
        let exit = std::mem::transmute::<*mut c_void, Exit>(symbol(c"exitExecutionUnit")?);
        let enter = std::mem::transmute::<*mut c_void, Enter>(symbol(c"enterExecutionUnit")?);
        exit();
        enter(1, 1); // 0 would mean now
    }
    Ok(())
}
