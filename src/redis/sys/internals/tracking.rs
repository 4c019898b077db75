//! The server's table of tracked keys. It enters only the keys that it has read for a client itself.
//!
//! The table is a radix tree from a key to a radix tree of the ids of clients.

use super::{function, symbol};
use crate::redis::sys::api::{self, Locked, lock};
use crate::redis::sys::output::Client;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;
use std::sync::OnceLock;

type Tree = *mut c_void;

struct Symbols {
    /// The addresses of the pointer to the table, and of its count of ids.
    table: usize,
    items: usize,
    new_tree: unsafe extern "C" fn() -> Tree,
    /// Returns 0 if the tree has the key, and then writes its value to the last argument.
    try_insert: unsafe extern "C" fn(Tree, *const u8, usize, Tree, *mut Tree) -> c_int,
    send: unsafe extern "C" fn(*mut c_void, *const u8, usize, c_int),
}

static SYMBOLS: OnceLock<Symbols> = OnceLock::new();
/// An empty tree that was allocated but not inserted into the table. The next insertion uses it.
static SPARE: Locked<Cell<Option<Tree>>> = Locked::new();

pub fn find() -> Result<(), String> {
    // SAFETY: the functions have these signatures in Redis since 7.0 and in Valkey.
    let symbols = unsafe {
        Symbols {
            table: symbol(c"TrackingTable")? as usize,
            items: symbol(c"TrackingTableTotalItems")? as usize,
            new_tree: function(c"raxNew")?,
            try_insert: function(c"raxTryInsert")?,
            send: function(c"sendTrackingMessage")?,
        }
    };
    SYMBOLS.get_or_init(|| symbols);
    Ok(())
}

fn symbols() -> &'static Symbols {
    lock::assert_held();
    SYMBOLS.get().expect("found at load")
}

/// Makes the server tell the client when the key changes. Only for a server whose table was checked.
pub fn remember(client: u64, key: &[u8]) {
    let symbols = symbols();
    // SAFETY: the main thread, which alone uses the table. The trees copy the bytes, and the table owns the tree of ids.
    unsafe {
        let table = (symbols.table as *const Tree).read();
        if table.is_null() {
            return; // no client has ever turned tracking on
        }
        let spare = SPARE.get_or_init(Cell::default);
        let (new, mut ids) = (spare.take().unwrap_or_else(|| (symbols.new_tree)()), null_mut());
        match (symbols.try_insert)(table, key.as_ptr(), key.len(), new, &mut ids) {
            0 => spare.set(Some(new)),
            _ => ids = new,
        }
        let id = client.to_ne_bytes();
        if (symbols.try_insert)(ids, id.as_ptr(), id.len(), null_mut(), null_mut()) != 0 {
            *(symbols.items as *mut u64) += 1;
        }
    }
}

/// Tells one client to drop the key, if it has tracking on.
pub fn invalidate(id: u64, key: &[u8]) {
    if api::is_tracking(id) {
        // SAFETY: a live client with the state of tracking, and bytes that the server copies.
        Client::reply_to(id, |client| unsafe {
            (symbols().send)(client.pointer(), key.as_ptr(), key.len(), 0)
        });
    }
}
