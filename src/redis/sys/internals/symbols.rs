//! Calls to functions that the supported servers export outside the module API.
//!
//! While a script that the module runs is slow, the server must neither read from its caller nor free it. The server's
//! own `protectClient` does that for the scripts that it runs itself.
//!
//! A snapshot must not overwrite the user's `dbfilename`. `BGSAVE` takes no file name, and the setting is protected
//! since 7.0, so the module calls `rdbSave`, which takes one.
//!
//! A `MULTI` or `WATCH` that has waited for a leader resumes in a module callback, where no command can begin a
//! transaction for the client. So the module calls the function of `MULTI`, `initClientMultiState` and `watchForKey`, as the
//! server's own commands do. `discardTransaction` ends a transaction whose `EXEC` must not run.
//!
//! The reply to a forwarded `EXEC` can change its client's database. It comes outside of any command of that client, so
//! the module calls `selectDb`.

use super::procedures::Command;
use super::{function, placeholder, tracking};
use crate::redis::sys::api::fork::Child;
use crate::redis::sys::api::{self, Str};
use crate::redis::sys::output::Client;
use redis_module::raw::RedisModuleString;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::sync::OnceLock;

type Lookup = unsafe extern "C" fn(u64) -> *mut c_void;
type Act = unsafe extern "C" fn(*mut c_void);
type Ask = unsafe extern "C" fn(*mut c_void) -> c_int;
type Unblock = unsafe extern "C" fn(*mut c_void, *const c_char);
type Watch = unsafe extern "C" fn(*mut c_void, *mut RedisModuleString);
/// The arguments are the requirements (0 for everything), a file name in the server's directory, replication
/// information (null) and flags (0). Redis 7.0 takes only three, and ignores the last by the C calling convention.
type Save = unsafe extern "C" fn(c_int, *const c_char, *mut c_void, c_int) -> c_int;

struct Symbols {
    lookup: Lookup,
    protect: Act,
    unprotect: Act,
    prepare_reply: Ask,
    must_log_in: Ask,
    /// Since Redis 7.2.
    unblock: Option<Unblock>,
    save: Save,
    decoded: unsafe extern "C" fn(*mut RedisModuleString) -> *mut RedisModuleString,
    discard: Act,
    make_watching: Act,
    watch: Watch,
    select: unsafe extern "C" fn(*mut c_void, c_int) -> c_int,
    invalidate: unsafe extern "C" fn(c_int),
}

static SYMBOLS: OnceLock<Symbols> = OnceLock::new();

/// Finds the functions; to be called at load, before any other function here.
pub fn find() -> Result<(), String> {
    // SAFETY: the symbols have had these signatures, pointers and a 64-bit id, in all servers that export them.
    let symbols = unsafe {
        Symbols {
            lookup: function(c"lookupClientByID")?,
            protect: function(c"protectClient")?,
            unprotect: function(c"unprotectClient")?,
            prepare_reply: function(c"prepareClientToWrite")?,
            must_log_in: function(c"authRequired")?,
            unblock: function(c"unblockClientOnError").ok(),
            save: function(c"rdbSave")?,
            decoded: function(c"getDecodedObject")?,
            discard: function(c"discardTransaction")?,
            make_watching: function(c"initClientMultiState")?,
            watch: function(c"watchForKey")?,
            select: function(c"selectDb")?,
            invalidate: function(c"trackingInvalidateKeysOnFlush")?,
        }
    };
    SYMBOLS.get_or_init(|| symbols);
    tracking::find()?;
    placeholder::find()
}

/// Whether `function` belongs to the server's executable rather than a library or module. Call this after [`find`].
pub fn is_of_server(function: usize) -> bool {
    let server = SYMBOLS.get().and_then(|symbols| file_of(symbols.protect as usize));
    server.is_some() && server == file_of(function)
}

/// The base address of the program or library in which `address` lies.
pub fn file_of(address: usize) -> Option<usize> {
    // SAFETY: the address is only compared, and the result goes into a structure of this function.
    unsafe {
        let mut found: libc::Dl_info = std::mem::zeroed();
        (libc::dladdr(address as *const c_void, &mut found) != 0).then_some(found.dli_fbase.addr())
    }
}

/// An address in the code of the server's executable.
pub fn code_address() -> usize {
    symbols().protect as usize
}

fn symbols() -> &'static Symbols {
    api::lock::assert_held();
    SYMBOLS.get().expect("found at load")
}

/// The connected client with this id, or null. The internal clients of scripts and modules are not found.
pub(in crate::redis::sys) fn client(id: u64) -> *const c_void {
    // SAFETY: a lookup in the server's table.
    unsafe { (symbols().lookup)(id) }
}

/// Scripts and modules call commands through clients that have no connection.
pub fn is_connected(id: u64) -> bool {
    !client(id).is_null()
}

/// Does nothing if the client is gone.
fn act_on(id: u64, act: Act) {
    // SAFETY: the client was just found.
    Client::with(id, |client| unsafe { act(client.pointer()) });
}

/// The digits of a string that the server keeps as a number, which the module API cannot read.
///
/// # Safety
/// `number` is such a string. The caller frees the result.
pub(super) unsafe fn digits_of(number: *mut RedisModuleString) -> *mut RedisModuleString {
    // The dataset may be frozen.
    (SYMBOLS.get().expect("found at load").decoded)(number)
}

/// Dumps the dataset to `file`, and returns whether that has succeeded.
pub fn save(_: &Child, file: &CStr) -> bool {
    // SAFETY: the child has no other thread that uses the dataset; the null position is allowed.
    unsafe { (symbols().save)(0, file.as_ptr(), std::ptr::null_mut(), 0) == 0 }
}

/// Runs a command that may let the server serve other clients, such as a slow script. The server protects only the
/// module's internal client meanwhile, and would read from the real one, or free it.
pub fn shield<T>(id: u64, work: impl FnOnce() -> T) -> T {
    act_on(id, symbols().protect);
    let result = work();
    act_on(id, symbols().unprotect);
    result
}

/// Whether a reply would reach the client. It would not after `CLIENT REPLY OFF` or `SKIP`.
pub fn takes_replies(id: u64) -> bool {
    // SAFETY: the client was just found. The server skips a client that then has nothing to write.
    Client::with(id, |client| unsafe { (symbols().prepare_reply)(client.pointer()) }) == Some(0)
}

/// Whether the client is connected, and the server would run its commands without `-NOAUTH`.
pub fn is_logged_in(id: u64) -> bool {
    // SAFETY: the client was just found, and is only read.
    Client::with(id, |client| unsafe { (symbols().must_log_in)(client.pointer()) }) == Some(0)
}

/// Ends the wait of a client that the server has blocked on keys, or postponed. `error` begins with its code. Returns
/// `false` if the client does not wait.
pub fn unblock_with_error(id: u64, error: impl FnOnce() -> String) -> bool {
    if !api::is_blocked(id) {
        return false;
    }
    let unblock = symbols().unblock.expect("a server that runs commands natively has it");
    let error =
        CString::new(format!("-{}", error()).replace(char::is_control, " ")).expect("no zero is left");
    // SAFETY: the client was just found, and the text is copied.
    Client::with(id, |client| unsafe { unblock(client.pointer(), error.as_ptr()) }).is_some()
}

/// Ends the wait of a client that the server has blocked on keys. The caller owes it the reply.
pub fn unblock_without_reply(id: u64) {
    let unblock = symbols().unblock.expect("a server that runs commands natively has it");
    if api::is_blocked(id) {
        // SAFETY: the client was just found and is blocked. The server adds no reply for a null text.
        Client::with(id, |client| unsafe { unblock(client.pointer(), std::ptr::null()) });
    }
}

/// Runs `MULTI` for the client, including its reply.
pub fn begin_transaction(id: u64) {
    let multi = Command::find(c"multi").expect("the module does not load without it").procedure();
    // SAFETY: the client was just found.
    Client::with(id, |client| unsafe { multi(client.pointer().cast()) });
}

/// # Safety
/// The server is not executing the client's transaction.
pub(in crate::redis::sys) unsafe fn discard_transaction(client: Client) {
    (symbols().discard)(client.pointer());
}

/// Discards the transaction of a client, and ends its watch. To be called between two commands.
pub fn end_transaction(id: u64) {
    // SAFETY: no command is running.
    Client::with_alone(id, |client| unsafe { discard_transaction(client) });
}

/// Watches `key` as `WATCH` does, unless the client is in a transaction.
pub fn watch(id: u64, key: &Str) {
    if !api::is_in_transaction(id) {
        // SAFETY: the client was just found, and the server takes a reference of its own to the key.
        Client::with(id, |client| unsafe {
            // Since Valkey 8.1 this call allocates the list of watched keys. It keeps existing state, except for the
            // count of queued commands, which is 0 anyway.
            (symbols().make_watching)(client.pointer());
            (symbols().watch)(client.pointer(), key.pointer());
        });
    }
}

/// Does nothing if the client is gone, or if there is no such database.
pub fn select_database(id: u64, database: i32) {
    // SAFETY: the client was just found, and the server checks the number.
    Client::with(id, |client| unsafe { (symbols().select)(client.pointer(), database) });
}

/// Sends every tracking client the invalidation of all keys, as `FLUSHALL` does. Call it between two commands.
pub fn invalidate_all_keys() {
    // SAFETY: a plain value, which lets another thread free the table.
    unsafe { (symbols().invalidate)(1) };
}

/// Sets the time for this callback's commands to 1970, so that nothing counts as expired. Valkey
/// takes that time from the outermost *execution unit*, here the callback's.
pub fn turn_clock_back(_: &Child) -> Result<(), String> {
    type Exit = unsafe extern "C" fn();
    type Enter = unsafe extern "C" fn(sets_time: c_int, time_us: i64);
    // SAFETY: these are the signatures in all versions of Valkey, and the depth of units is the same afterwards.
    unsafe {
        let exit: Exit = function(c"exitExecutionUnit")?;
        let enter: Enter = function(c"enterExecutionUnit")?;
        exit();
        enter(1, 1); // 0 would mean now
    }
    Ok(())
}
