//! Places in a client's output for replies that come later, while the server goes on with the client's next commands.
//!
//! The module API can only block a client, which stops its pipeline. The server's own commands reserve a place with
//! `addReplyDeferredLen` when they do not know the length of an array yet, and `setDeferredReply` puts any bytes there. The place is
//! an empty node in the list of replies. The server expects such nodes everywhere but where it writes to the socket.
//!
//! Invariant: a client with a placeholder is silent or protected (see `server/gate.rs`), so the server neither writes to it nor frees
//! it. It is silent only with a single placeholder: one that went on sending would never be without any, and never get a reply.

use super::io_threads::{self, Idle};
use super::symbols::{self, symbol};
use crate::node::clock;
use crate::server::gate::MAX_SILENT_US;
use rustc_hash::{FxHashMap, FxHashSet};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::ffi::c_void;
use std::sync::OnceLock;

type Reserve = unsafe extern "C" fn(*const c_void) -> *mut c_void;
type Fill = unsafe extern "C" fn(*const c_void, *mut c_void, *const u8, usize);
type Append = unsafe extern "C" fn(*const c_void, *const u8, usize);

struct Functions {
    reserve: Reserve,
    fill: Fill,
    append: Append,
}

static FUNCTIONS: OnceLock<Functions> = OnceLock::new();

thread_local! {
    /// The number of placeholders of each client that has any.
    static COUNTS: RefCell<FxHashMap<u64, usize>> = RefCell::default();
    /// Those of them that the module has disconnected. Their output may lack replies, or hold some that are not committed.
    static CUT_OFF: RefCell<FxHashSet<u64>> = RefCell::default();
    /// The clients that were silenced, each with the time, in that order.
    static SILENCED: RefCell<VecDeque<(u64, u64)>> = RefCell::default();
}

/// Finds the server's functions at load.
pub fn find() -> Result<(), String> {
    // SAFETY: the functions have these signatures in Redis since 7.0 and in Valkey.
    let functions = unsafe {
        Functions {
            reserve: std::mem::transmute::<*mut c_void, Reserve>(symbol(c"addReplyDeferredLen")?),
            fill: std::mem::transmute::<*mut c_void, Fill>(symbol(c"setDeferredReply")?),
            append: std::mem::transmute::<*mut c_void, Append>(symbol(c"addReplyProto")?),
        }
    };
    FUNCTIONS.get_or_init(|| functions);
    Ok(())
}

fn functions() -> &'static Functions {
    FUNCTIONS.get().expect("found at load")
}

/// Whether the client has a placeholder, and must stay protected.
pub fn pins(client: u64) -> bool {
    COUNTS.with_borrow(|counts| !counts.is_empty() && counts.contains_key(&client))
}

/// Records that no output may reach the client, which stays connected as long as it has placeholders.
pub fn note_cut_off(client: u64) {
    if pins(client) {
        CUT_OFF.with_borrow_mut(|cut_off| cut_off.insert(client));
    }
}

/// Whether the client was cut off while it had placeholders. Forgets the client.
pub fn take_cut_off(client: u64) -> bool {
    CUT_OFF.with_borrow_mut(|cut_off| !cut_off.is_empty() && cut_off.remove(&client))
}

/// Protects the clients that have been silent for long. To be called at the end of each turn.
pub fn protect_late() {
    SILENCED.with_borrow_mut(|silenced| {
        let late = silenced.iter().take_while(|(_, at_us)| clock::now_us() >= at_us + MAX_SILENT_US).count();
        for (client, _) in silenced.drain(..late).filter(|(client, _)| pins(*client)) {
            symbols::protect(client);
        }
    });
}

/// Puts an encoded reply at the end of the client's output, unless the client is gone.
pub fn append_reply(client: u64, reply: &[u8]) {
    let client = symbols::client(client);
    if !client.is_null() && !reply.is_empty() {
        // SAFETY: the server's main thread, a live client, and bytes that the server copies.
        unsafe { (functions().append)(client, reply.as_ptr(), reply.len()) };
    }
}

/// Valkey 9.1 can hand the output of a silent client to an I/O thread (see `io_threads.rs`), and would crash on an empty node. So the
/// node gets this `clientReplyBlock`, whose size is 1 and which is full. The connection is shut, so the byte is never sent.
static mut STAND_IN: [usize; 8] = [1, 1, 0, 0, 0, 0, 0, 0];

/// # Safety
/// `node` is a `listNode`, which has its value behind the pointers to its neighbours, and no I/O thread reads its list.
unsafe fn set_block(node: *mut c_void, block: *mut c_void) {
    node.cast::<*mut c_void>().add(2).write(block);
}

#[must_use]
pub struct Placeholder {
    client: u64,
    /// Null if the client takes no reply, as after `CLIENT REPLY OFF`.
    node: *mut c_void,
}

impl Placeholder {
    /// Reserves the end of the output of a connected client.
    pub fn append(client: u64) -> Placeholder {
        let connected = symbols::client(client);
        assert!(!connected.is_null(), "client {client} is connected");
        if pins(client) || symbols::has_replies(client) {
            symbols::protect(client);
        } else {
            symbols::silence(client);
            SILENCED.with_borrow_mut(|silenced| silenced.push_back((client, clock::now_us())));
        }
        COUNTS.with_borrow_mut(|counts| *counts.entry(client).or_default() += 1);
        // SAFETY: the server's main thread, and a live client whose list of replies no thread reads: it is silent now.
        unsafe {
            let node = (functions().reserve)(connected);
            if io_threads::are_on() && !node.is_null() {
                set_block(node, (&raw mut STAND_IN).cast());
            }
            Placeholder { client, node }
        }
    }

    pub fn takes_reply(&self) -> bool {
        !self.node.is_null()
    }

    /// Returns whether this was the client's last placeholder. The caller must then release it, unless the gate holds it.
    pub fn fill(self, reply: &[u8]) -> bool {
        let client = symbols::client(self.client);
        if !client.is_null() {
            // SAFETY: the node is null or still in the list of this client, to which nothing was written since.
            unsafe {
                if Idle::of(client.cast_mut()).is_some() && self.takes_reply() {
                    set_block(self.node, std::ptr::null_mut());
                }
                (functions().fill)(client, self.node, reply.as_ptr(), reply.len());
            }
        }
        COUNTS.with_borrow_mut(|counts| {
            let count = counts.get_mut(&self.client).expect("counted when it was made");
            *count -= 1;
            *count == 0 && counts.remove(&self.client).is_some()
        })
    }
}
