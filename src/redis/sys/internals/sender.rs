//! Identifies the client whose command a filter sees.
//!
//! Since Redis 7.2 the module API gives the client's id. On Redis 7.0 it is read through a pointer in the global
//! variable `server`. The pointer's offset depends on the build, so it is learned during a command whose client is
//! known: exactly one word of `server` then points to that client. For the feed there are two, because it is also the
//! master, and the right one is null between commands.

use super::{symbol, symbols};
use crate::redis::sys::api;
use crate::redis::sys::output::Client;
use crate::redis::sys::probes;
use redis_module::raw;
use std::ffi::c_void;
use std::sync::{Mutex, OnceLock};

/// The number of words to search. `server` is larger in every server, and the pointer is among these words.
const WORDS: usize = 512;

/// The offset of the pointer to the current client in `server`, in words.
static PLACE: OnceLock<usize> = OnceLock::new();
/// The offsets of the words that pointed to a known client during its command.
static CANDIDATES: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// The id of the command's sender. Returns `None` on Redis 7.0 until the pointer has been found.
///
/// # Safety
/// `command` is the context of the running filter.
#[inline]
pub(in crate::redis::sys) unsafe fn of(command: *mut raw::RedisModuleCommandFilterCtx) -> Option<u64> {
    // SAFETY: the pointer is set while the module is loaded, and never after; the context is alive.
    let told = unsafe { raw::RedisModule_CommandFilterGetClientId.map(|client_of| client_of(command)) };
    told.or_else(|| {
        let client = word(*PLACE.get()?) as *const u64;
        // SAFETY: the word points to a live client, which begins with its id, or to none.
        (!client.is_null()).then(|| unsafe { client.read() })
    })
}

/// Since Redis 7.2 the context of a filter has the words of the command, their number, and then a pointer to the client.
/// Patch releases of Redis 8 have put a flag before that pointer.
const CLIENT_WORDS: [usize; 2] = [2, 3];

/// The word of the context in which [`check`] has found the client, or 0.
static CLIENT_WORD: OnceLock<usize> = OnceLock::new();

/// Whether [`connected`] can identify senders on this server.
pub fn are_shown() -> bool {
    client_word().is_some()
}

#[inline]
fn client_word() -> Option<usize> {
    CLIENT_WORD.get().copied().filter(|at| *at != 0)
}

/// The connected client that sent the command, or `None` if a script or module is calling. Those have internal clients,
/// which on Valkey may share the id of a connected one. Unless [`are_shown`], their commands may pass for a client's.
///
/// # Safety
/// `command` is the context of the running filter, and `'a` ends with that.
#[inline]
pub(in crate::redis::sys) unsafe fn connected<'a>(
    command: *mut raw::RedisModuleCommandFilterCtx,
) -> Option<Client<'a>> {
    let id = of(command)?;
    let found = Client::find(id);
    // SAFETY: the server has named this client in this turn, and none has disconnected since.
    unsafe { Client::at(id, found) }.filter(|_| client_word().is_none_or(|at| found == shown(command, at)))
}

/// On Redis 7.0 a client points to the words of its command within so many words of its start.
const ARGUMENTS_WITHIN: usize = 12;

/// Whether the command has the client's own words. A module's call has others.
///
/// # Safety
/// `command` is the context of the running filter, which begins with a pointer to the words.
pub(in crate::redis::sys) unsafe fn has_sent(
    client: Client,
    command: *mut raw::RedisModuleCommandFilterCtx,
) -> bool {
    let (words, client) = (command.cast::<usize>().read(), client.pointer().cast::<usize>());
    (0..ARGUMENTS_WITHIN).any(|at| client.add(at).read() == words)
}

/// Checks the layout of the filter context once. `command` must come from a connected client.
///
/// # Safety
/// `command` is the context of the running filter.
pub(in crate::redis::sys) unsafe fn check(command: *mut raw::RedisModuleCommandFilterCtx) {
    CLIENT_WORD.get_or_init(|| {
        if !api::is_since_7_2() {
            return 0;
        }
        let client = of(command).map(symbols::client).filter(|client| !client.is_null());
        let find = || {
            let found = CLIENT_WORDS.into_iter().find(|at| client == Some(shown(command, *at)));
            found.ok_or("this server does not show who sends a command".into())
        };
        let loss = "data commands cost more, CLIENT PAUSE is refused, and CLIENT TRACKING needs BCAST";
        probes::probe("senders", loss, find).unwrap_or(0)
    });
}

/// # Safety
/// `command` is the context of the running filter, on Redis 7.2 or newer or on Valkey, and no earlier word than `at` is
/// the client.
unsafe fn shown(command: *mut raw::RedisModuleCommandFilterCtx, at: usize) -> *const c_void {
    // SAFETY: the context is alive, and reaches at least to its client.
    unsafe { command.cast::<*const c_void>().add(at).read() }
}

pub fn is_known() -> bool {
    api::is_since_7_2() || PLACE.get().is_some()
}

/// Searches `server` for the pointer. Call this during a command that the client `id` has sent itself.
pub fn learn(id: u64) {
    if is_known() {
        return;
    }
    let mut candidates = CANDIDATES.lock().expect("nothing panics while it is held");
    let client = symbols::client(id).cast::<u64>();
    // SAFETY: a client of the server, or null.
    if !candidates.is_empty() || client.is_null() || unsafe { client.read() } != id {
        return;
    }
    *candidates = (0..WORDS).filter(|at| word(*at) == client as usize).collect();
    if let [place] = candidates[..] {
        let _ = PLACE.set(place);
    }
}

/// The connected client whose command is running, even inside its script or a call of a module.
pub fn current() -> Option<u64> {
    let client = word(*PLACE.get()?) as *const u64;
    // SAFETY: the word points to a live client, which begins with its id, or to none.
    let id = (!client.is_null()).then(|| unsafe { client.read() })?;
    (symbols::client(id) == client.cast()).then_some(id)
}

/// Like [`learn`], but for [`current`] on newer servers. In those, the pointer to the current client is followed by the
/// pointer to the executing client.
pub fn learn_current(id: u64) {
    let client = symbols::client(id) as usize;
    if api::is_since_7_2() && PLACE.get().is_none() && client != 0 {
        let is_pair = |at: &usize| word(*at) == client && word(at + 1) == client;
        if let [place] = (0..WORDS - 1).filter(is_pair).collect::<Vec<_>>()[..] {
            let _ = PLACE.set(place);
        }
    }
}

/// Picks the candidate that is null. Call this while no command runs.
pub fn learn_from_silence() {
    if is_known() {
        return;
    }
    let candidates = CANDIDATES.lock().expect("nothing panics while it is held");
    let mut silent = candidates.iter().filter(|at| word(**at) == 0);
    if let (Some(place), None) = (silent.next(), silent.next()) {
        let _ = PLACE.set(*place);
    }
}

/// Reads word `at` of `server`. Returns 0 if the server does not export that variable.
fn word(at: usize) -> usize {
    static SERVER: OnceLock<usize> = OnceLock::new();
    debug_assert!(at < WORDS);
    let server = *SERVER.get_or_init(|| symbol(c"server").map_or(0, |found| found as usize));
    match server {
        0 => 0,
        // SAFETY: the variable lives as long as the process and is larger; only the main thread, which this is, changes it.
        _ => unsafe { (server as *const usize).add(at).read_volatile() },
    }
}
