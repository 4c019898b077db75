//! Makes Valkey 9 parse the input that it has read while a client was waiting.
//!
//! The server parses a pipeline ahead into a queue, whose last command may be incomplete. While an earlier command waits, it
//! reads on without parsing. Until 9.1.2 it later stops at the incomplete command, although it has read the rest.
//!
//! So each client that was read while it waited is handed to the server once more, when it has stopped waiting. It does not
//! matter what it has waited for: this module, a pause, or a blocking command of its own.

use super::{function, io_jobs};
use crate::redis::sys::api::{Locked, lock, timers};
use crate::redis::sys::output::{self, Client};
use rustc_hash::FxHashSet;
use std::cell::{RefCell, RefMut};
use std::ffi::{c_int, c_void};
use std::sync::OnceLock;

struct Functions {
    is_main_thread: unsafe extern "C" fn() -> c_int,
    can_parse: unsafe extern "C" fn(*mut c_void) -> c_int,
    /// The server goes on with the client's input near the end of the next turn, as it does after a blocking command.
    queue: unsafe extern "C" fn(*mut c_void),
}

static FUNCTIONS: OnceLock<Functions> = OnceLock::new();

#[derive(Default)]
struct Clients {
    /// These were read while they waited.
    unparsed: FxHashSet<u64>,
    /// These were handed to the server at the end of the last turn.
    queued: FxHashSet<u64>,
}

fn clients() -> RefMut<'static, Clients> {
    static CLIENTS: Locked<RefCell<Clients>> = Locked::new();
    CLIENTS.get_or_init(RefCell::default).borrow_mut()
}

/// Finds the server's functions at load, after [`io_jobs::find`]. Without this call, the other functions here do nothing.
pub fn find() -> Result<(), String> {
    // SAFETY: these are the signatures in Valkey.
    let functions = unsafe {
        Functions {
            is_main_thread: function(c"inMainThread")?,
            can_parse: function(c"canParseCommand")?,
            queue: function(c"queueClientForReprocessing")?,
        }
    };
    FUNCTIONS.get_or_init(|| functions);
    Ok(())
}

/// Call this on any thread that has read from a connection. `client` returns the connection's client, if there is one,
/// and is called only on the main thread.
#[inline]
pub(in crate::redis::sys) fn note_read<'a>(client: impl FnOnce() -> Option<Client<'a>>) {
    let Some(functions) = FUNCTIONS.get() else { return };
    // SAFETY: only the main thread reads from a client that waits, and it has the global lock while it does.
    unsafe {
        let client = ((functions.is_main_thread)() != 0).then(client).flatten();
        let Some(client) = client.filter(|client| (functions.can_parse)(client.pointer()) == 0) else {
            return;
        };
        lock::enter();
        // The server is about to parse all input of a queued client, unless it has just done so and now runs a slow script.
        // Queueing it again would keep a client that never stops sending away from the I/O threads.
        let mut clients = clients();
        if !clients.queued.contains(&client.id()) || output::is_yielding() {
            clients.unparsed.insert(client.id());
        }
    }
}

/// Hands the clients that have stopped waiting to the server.
pub fn end_turn() {
    let Some(functions) = FUNCTIONS.get() else { return };
    let Clients { unparsed, queued } = &mut *clients();
    queued.clear();
    let mut still_waits = |client: Client| {
        // SAFETY: the main thread, and a live client that no thread parses. None gets it while it is in the queue.
        unsafe {
            if io_jobs::is_being_read(client) || (functions.can_parse)(client.pointer()) == 0 {
                return true;
            }
            (functions.queue)(client.pointer());
        }
        queued.insert(client.id());
        false
    };
    unparsed.retain(|id| Client::with(*id, &mut still_waits) == Some(true));
    if !queued.is_empty() {
        timers::turn_again();
    }
}
