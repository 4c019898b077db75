//! Who sends the command that a filter is shown. Since Redis 7.2 the server tells. Redis 7.0 does not, but its variable `server`
//! points to that client. Where in it the pointer stands depends on the build, so it is found out, when a client is known
//! anyway: within a command exactly one word points to its client, or two if that is the feed, which is also the master. Of
//! these the one is meant that points to nobody while no command runs.

use super::{ffi, symbols};
use redis_module::raw;
use std::cell::Cell;
use std::ffi::c_void;
use std::sync::{Mutex, OnceLock};

/// `server` is larger than that in every Redis 7.0, and the pointer stands in its first quarter.
const WORDS: usize = 512;

/// Position of the word.
static PLACE: OnceLock<usize> = OnceLock::new();
/// Positions of words that pointed to the feed when it had sent a command.
static CANDIDATES: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// `None`: it is not known yet.
pub fn of(command: *mut raw::RedisModuleCommandFilterCtx) -> Option<u64> {
    // SAFETY: the pointer is set while the module is loaded, and never after; the context is alive.
    let told = unsafe { raw::RedisModule_CommandFilterGetClientId.map(|client_of| client_of(command)) };
    told.or_else(|| {
        let client = word(*PLACE.get()?) as *const u64;
        // SAFETY: the word points to a live client, which begins with its id, or to none.
        (!client.is_null()).then(|| unsafe { client.read() })
    })
}

/// Since Redis 7.2 the context of a filter has the words of the command, their number, and then a pointer to the client.
const CLIENT_WORD: usize = 2;

/// Whether that is so here.
static SHOWS_CLIENT: OnceLock<bool> = OnceLock::new();

thread_local!(static LAST: Cell<(u64, *const c_void)> = const { Cell::new((0, std::ptr::null())) });

/// Whether [`client`] finds anybody.
pub fn are_shown() -> bool {
    SHOWS_CLIENT.get() == Some(&true)
}

/// The connected client that has sent a command itself. `None`: a script or a module calls. These have clients of their own, which on
/// Valkey may have the id of a connected one.
pub fn client(command: *mut raw::RedisModuleCommandFilterCtx) -> Option<u64> {
    let id = are_shown().then(|| of(command))??;
    let (last, mut connected) = LAST.get();
    if last != id {
        connected = symbols::client(id);
        LAST.set((id, connected));
    }
    (!connected.is_null() && connected == shown(command)).then_some(id)
}

/// A client may have left since the last command.
pub fn look_again() {
    LAST.set((0, std::ptr::null()));
}

/// To be called for a command that a connected client has sent.
pub fn check(command: *mut raw::RedisModuleCommandFilterCtx) {
    SHOWS_CLIENT.get_or_init(|| {
        if !ffi::is_since_7_2() {
            return false;
        }
        let is_shown = of(command).is_some_and(|client| symbols::client(client) == shown(command));
        if !is_shown {
            log::warn!("this server does not show who sends a command: data commands run inside the module, which costs more");
        }
        is_shown
    });
}

fn shown(command: *mut raw::RedisModuleCommandFilterCtx) -> *const c_void {
    // SAFETY: since Redis 7.2 the context is that large, and it is alive.
    unsafe { command.cast::<*const c_void>().add(CLIENT_WORD).read() }
}

fn is_known() -> bool {
    ffi::is_since_7_2() || PLACE.get().is_some()
}

/// To be called within a command that the client `id` has sent itself.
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

/// To be called while no command runs.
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

/// Zero if the server does not show its variable.
fn word(at: usize) -> usize {
    static SERVER: OnceLock<usize> = OnceLock::new();
    debug_assert!(at < WORDS);
    let server = *SERVER.get_or_init(|| symbols::symbol(c"server").map_or(0, |found| found as usize));
    match server {
        0 => 0,
        // SAFETY: the variable lives as long as the process and is larger; only the main thread, which this is, changes it.
        _ => unsafe { (server as *const usize).add(at).read_volatile() },
    }
}
