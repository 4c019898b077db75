//! Places in a client's output for replies that come later, while the server goes on with the client's next commands.
//!
//! The module API can only block a client, which stops its pipeline. The server's own commands reserve a place with
//! `addReplyDeferredLen` when they do not know the length of an array yet, and `setDeferredReply` puts any bytes there. The place is
//! an empty node in the list of replies. The server cannot walk that list to write, so the node gets a stand-in meanwhile.
//!
//! Invariant: each placeholder pins its client at the gate. So the client is not read: one that went on sending would never be
//! without a placeholder. And no stand-in is ever sent: after [`write_up_to`] the writes end before the first one.
//!
//! Invariant: the node lives as long as its client. The server frees only nodes that it has written. [`Client::alone`] settles
//! an earlier write before the list is changed.

use super::function;
use crate::redis::sys::api::api;
use crate::redis::sys::output::{with_client, Client, Pinned};
use std::ffi::c_void;
use std::ptr::null_mut;
use std::sync::OnceLock;

type Reserve = unsafe extern "C" fn(*const c_void) -> *mut Node;
type Fill = unsafe extern "C" fn(*const c_void, *mut Node, *const u8, usize);
type Append = unsafe extern "C" fn(*const c_void, *const u8, usize);

struct Functions {
    reserve: Reserve,
    fill: Fill,
    append: Append,
}

static FUNCTIONS: OnceLock<Functions> = OnceLock::new();

/// Finds the server's functions at load.
pub fn find() -> Result<(), String> {
    // SAFETY: the functions have these signatures in Redis since 7.0 and in Valkey.
    let functions = unsafe {
        Functions {
            reserve: function::<Reserve>(c"addReplyDeferredLen")?,
            fill: function::<Fill>(c"setDeferredReply")?,
            append: function::<Append>(c"addReplyProto")?,
        }
    };
    FUNCTIONS.get_or_init(|| functions);
    Ok(())
}

fn functions() -> &'static Functions {
    FUNCTIONS.get().expect("found at load")
}

/// Puts an encoded reply at the end of the client's output, unless the client is gone.
pub fn append_reply(id: u64, reply: &[u8]) {
    if !reply.is_empty() {
        // SAFETY: the server's main thread, a live client, and bytes that the server copies.
        Client::with_alone(id, |client| unsafe {
            (functions().append)(client.pointer(), reply.as_ptr(), reply.len());
            client.schedule_write();
        });
    }
}

/// A `listNode` in the list of a client's replies.
#[repr(C)]
struct Node {
    previous: *mut Node,
    next: *mut Node,
    /// A `clientReplyBlock`. It has the length of a [`StandIn`] only if it begins with [`FULL`].
    block: *mut StandIn,
}

/// A `clientReplyBlock` that the server neither adds to nor merges. The server frees it if it frees the client.
#[repr(C)]
struct StandIn {
    size_and_used: [usize; 2],
    /// The further fields of any server, and the one byte.
    zeros: [usize; 5],
    node: *mut Node,
}

/// No block of the server is so small, because its size is what the allocator has rounded the request up to.
const FULL: [usize; 2] = [1, 1];

/// Whether the byte at `address` belongs to the stand-in at `stand_in`.
pub(in crate::redis::sys) fn has_byte(stand_in: usize, address: usize) -> bool {
    (stand_in..stand_in + size_of::<StandIn>()).contains(&address)
}

/// Lets the server write the output of a pinned client up to `first`, its first placeholder, or all if it has none.
pub fn write_up_to(id: u64, first: Option<&Placeholder>) {
    let address = first.map_or(0, |placeholder| placeholder.stand_in as usize);
    Client::with_alone(id, |_| with_client(id, |gate, client| gate.allow_writes(client, address)));
}

/// # Safety
/// Node and block are in the list of a client that no thread uses.
unsafe fn set_block(node: *mut Node, block: *mut StandIn) {
    (*node).block = block;
    if block.cast::<[usize; 2]>().read() == FULL {
        (*block).node = node;
    }
}

#[must_use]
pub struct Placeholder {
    client: Pinned,
    /// Null if the client takes no reply, as after `CLIENT REPLY OFF`.
    stand_in: *mut StandIn,
}

impl Placeholder {
    /// Reserves the end of the output of a connected client.
    pub fn append(id: u64) -> Placeholder {
        // SAFETY: the server's main thread, and a live client whose list of replies no thread reads.
        Client::with_alone(id, |client| unsafe {
            let pinned = Pinned::new(id);
            let (node, mut stand_in) = ((functions().reserve)(client.pointer()), null_mut::<StandIn>());
            if !node.is_null() {
                stand_in = api!(RedisModule_Alloc)(size_of::<StandIn>()).cast();
                stand_in.write(StandIn { size_and_used: FULL, zeros: [0; 5], node });
                (*node).block = stand_in;
            }
            Placeholder { client: pinned, stand_in }
        })
        .expect("the client is connected")
    }

    pub fn takes_reply(&self) -> bool {
        !self.stand_in.is_null()
    }

    /// Reserves the place just before this placeholder. Returns `None` if the client takes no further replies.
    ///
    /// The server adds nodes only at the end of the list. So the blocks from this placeholder on each move one node back.
    pub fn reserve_before(&self) -> Option<Placeholder> {
        let id = self.takes_reply().then(|| self.client.id())?;
        // SAFETY: both stand-ins are in the list of this client, and nothing from the first one on was written. Between
        // replies each node has a block.
        Client::with_alone(id, |client| unsafe {
            let new = Placeholder::append(client.id());
            if !new.takes_reply() {
                new.client.release();
                return None;
            }
            let (place, mut node) = ((*self.stand_in).node, (*new.stand_in).node);
            while node != place {
                set_block(node, (*(*node).previous).block);
                node = (*node).previous;
            }
            set_block(place, new.stand_in);
            Some(new)
        })?
    }

    pub fn fill(self, reply: &[u8]) {
        let id = self.client.id();
        // SAFETY: the stand-in is null or still in the list of this client.
        Client::with_alone(id, |client| unsafe {
            if self.takes_reply() {
                let node = (*self.stand_in).node;
                api!(RedisModule_Free)(std::mem::replace(&mut (*node).block, null_mut()).cast());
                (functions().fill)(client.pointer(), node, reply.as_ptr(), reply.len());
            }
            self.client.release();
        });
    }
}
