//! The only use of anything outside the module API: functions that every supported server exports.
//!
//! Holding a reply means that the server goes on executing what a client has sent, but neither reads from nor
//! writes to its socket. `RedisModule_BlockClient` cannot do that: it stops the client's pipeline after each
//! command and is not allowed inside EXEC. The server's own `protectClient` does exactly that, and has done so
//! since Redis 4; it is what keeps a client in place while a slow script or DEBUG RELOAD runs.
//!
//! A snapshot must not land in the user's `dbfilename`, and neither `BGSAVE` takes a name nor may the setting be changed
//! (it is protected since 7.0). The server's own `rdbSaveBackground` takes one.
//!
//! A `MULTI` or `WATCH` that has waited for a leader comes back in a callback of this module, where no command can begin a transaction
//! of the client: `multiCommand`, `initClientMultiState` and `watchForKey` are what the server's own commands call. And an `EXEC` that
//! must not be executed has to end the transaction all the same: `discardTransaction`.

use super::ffi::Text;
use std::ffi::{c_char, c_int, c_void, CStr, CString};
use std::sync::OnceLock;

type Lookup = unsafe extern "C" fn(u64) -> *mut c_void;
type Act = unsafe extern "C" fn(*mut c_void);
type Ask = unsafe extern "C" fn(*mut c_void) -> c_int;
/// Redis takes a second argument, whether a write handler calls. Valkey has none, and ignores it by the C calling convention.
type Write = unsafe extern "C" fn(*mut c_void, c_int) -> c_int;
type Unblock = unsafe extern "C" fn(*mut c_void, *const c_char);
type Watch = unsafe extern "C" fn(*mut c_void, Text);
/// Requirements (0: everything), file name in the server's directory, replication position to note (none), flags (0).
/// 7.0 knows three of the four; by the C calling convention the last one is then ignored.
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
            save: std::mem::transmute::<*mut c_void, Save>(symbol(c"rdbSaveBackground")?),
            multi: std::mem::transmute::<*mut c_void, Act>(symbol(c"multiCommand")?),
            discard: std::mem::transmute::<*mut c_void, Act>(symbol(c"discardTransaction")?),
            make_watching: std::mem::transmute::<*mut c_void, Act>(symbol(c"initClientMultiState")?),
            watch: std::mem::transmute::<*mut c_void, Watch>(symbol(c"watchForKey")?),
        }
    };
    SYMBOLS.get_or_init(|| symbols);
    Ok(())
}

/// Whether a function is the server's own, not that of a library or of another module; to be asked after [`find`].
pub fn is_of_server(function: usize) -> bool {
    // SAFETY: looks addresses up among what is loaded, and writes into a structure of this function.
    let program = |address: *const c_void| unsafe {
        let mut found: libc::Dl_info = std::mem::zeroed();
        (libc::dladdr(address, &mut found) != 0).then_some(found.dli_fbase)
    };
    let known = SYMBOLS.get().and_then(|symbols| program(symbols.protect as *const c_void));
    known.is_some() && known == program(function as *const c_void)
}

/// Where the running program has this function or variable.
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

/// The server's own client of this id; null if none is connected, as those of scripts and modules are not.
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

/// Forks a child that writes the dataset, as it is now, into the file. False: another child runs, or there is no fork.
pub fn save_in_background(file: &CStr) -> bool {
    let symbols = SYMBOLS.get().expect("found at load");
    // SAFETY: the server's main thread; the name is copied by the fork, the null position is allowed.
    unsafe { (symbols.save)(0, file.as_ptr(), std::ptr::null_mut(), 0) == 0 }
}

/// Nothing is read from or written to the client until [`unprotect`]. False: it is gone.
pub fn protect(id: u64) -> bool {
    with_client(id, |symbols| symbols.protect)
}

/// `protectClient` sets a bit in the client, which keeps the server from writing to it, and tells the kernel not to report what it sends.
/// The bit alone costs a small part of that. Which one it is depends on the build, so it is found out with the first client that is
/// protected: among its first words exactly one has one more bit then.
static SILENCING: OnceLock<(usize, u64)> = OnceLock::new();
/// A client is larger than that in every server.
const SEARCHED_WORDS: usize = 16;

/// Nothing is written to the client until [`unprotect`]. It has no replies that were not written before.
pub fn silence(id: u64) {
    let symbols = SYMBOLS.get().expect("found at load");
    // SAFETY: the server's main thread, which alone changes its clients as long as `io-threads` is 1; the client is looked up by id,
    // because it may be gone, and is larger than what is looked at.
    unsafe {
        let client = (symbols.lookup)(id).cast::<u64>();
        if client.is_null() {
            return;
        }
        let words = || -> [u64; SEARCHED_WORDS] { std::array::from_fn(|at| client.add(at).read()) };
        match SILENCING.get() {
            Some((word, bit)) => *client.add(*word) |= bit,
            None => {
                let before = words();
                (symbols.protect)(client.cast());
                if let Some(found) = the_bit(&before, &words()) {
                    let _ = SILENCING.set(found);
                }
            }
        }
    }
}

fn the_bit(before: &[u64], after: &[u64]) -> Option<(usize, u64)> {
    let mut changed = before.iter().zip(after).enumerate().filter(|(_, (before, after))| before != after);
    let (word, (before, after)) = changed.next()?;
    let bit = before ^ after;
    (changed.next().is_none() && bit.is_power_of_two() && after & bit != 0).then_some((word, bit))
}

/// Its replies leave, and it is read from again. False: it is gone.
pub fn unprotect(id: u64) -> bool {
    with_client(id, |symbols| symbols.unprotect)
}

/// Ends the hold of a client whose replies may leave.
///
/// The server goes on reading from a silent client. If that one has closed its sending side (`echo PING | nc -N`), the server has
/// marked it to be freed and would drop its replies. A plain server answers before it reads the end, so they are written here.
pub fn release(id: u64) {
    let symbols = SYMBOLS.get().expect("found at load");
    let Some(client) = Client::find(id) else { return };
    // SAFETY: the server's main thread; the client was just found, and none of these functions frees it.
    unsafe {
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

/// `MULTI` of this client, which is in no transaction; the server answers it. False: it is gone.
pub fn begin_transaction(id: u64) -> bool {
    with_client(id, |symbols| symbols.multi)
}

/// What the server has queued for this client is not executed. False: it is gone.
pub fn discard_transaction(id: u64) -> bool {
    with_client(id, |symbols| symbols.discard)
}

/// The next transaction of this client, which is in none, fails if this key has changed by then.
pub fn watch(id: u64, key: Text) {
    let symbols = SYMBOLS.get().expect("found at load");
    // SAFETY: the server's main thread; the client is looked up by id, and the server takes a reference of its own to the key.
    unsafe {
        let client = (symbols.lookup)(id);
        if !client.is_null() {
            // Since Valkey 8.1 a client has no place for its keys before this. What it has is kept, but for the count of the
            // commands in a transaction, which is 0.
            (symbols.make_watching)(client);
            (symbols.watch)(client, key);
        }
    }
}

/// Makes it 1970 for the commands of the running callback, so that nothing has expired. Only for a forked child of Valkey: the server
/// reads the time of commands from the outermost *execution unit*, which is the callback's.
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
