//! Places in a client's output for replies that come later, while the server goes on with the client's next commands.
//!
//! The module API can only block a client, which stops its pipeline. The server's own commands reserve a place with
//! `addReplyDeferredLen` when they do not know the length of an array yet, and `setDeferredReply` puts any bytes there. The place is
//! an empty node in the list of replies. The server cannot walk that list to write, so the node gets a stand-in meanwhile.
//!
//! Invariant: each placeholder pins its client at the gate. So no stand-in is ever sent. And the client is not read: one that went
//! on sending would never be without a placeholder, and never get a reply.
//!
//! Invariant: the node lives as long as its client. The server frees nodes only after a write of some bytes. [`Client::alone`]
//! settles an earlier write before the node is made, and a later one fails at the pin.

use super::function;
use crate::redis::sys::api::api;
use crate::redis::sys::output::{Client, Pinned};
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
pub fn append_reply(client: u64, reply: &[u8]) {
    if let Some(client) = Client::find(client).filter(|_| !reply.is_empty()) {
        // SAFETY: the server's main thread, a live client, and bytes that the server copies.
        client.alone(|| unsafe {
            (functions().append)(client.pointer(), reply.as_ptr(), reply.len());
            client.schedule_write();
        });
    }
}

/// A `clientReplyBlock` whose size is 1 and which is full. The server frees it if it frees the client.
type StandIn = [usize; 8];

/// The value of a `listNode`, which follows the pointers to its neighbours.
fn block_of(node: *mut c_void) -> *mut *mut StandIn {
    node.cast::<*mut StandIn>().wrapping_add(2)
}

#[must_use]
pub struct Placeholder {
    client: Pinned,
    /// Null if the client takes no reply, as after `CLIENT REPLY OFF`.
    node: *mut c_void,
}

impl Placeholder {
    /// Reserves the end of the output of a connected client.
    pub fn append(id: u64) -> Placeholder {
        let client = Client::find(id).expect("the client is connected");
        // SAFETY: the server's main thread, and a live client whose list of replies no thread reads.
        client.alone(|| unsafe {
            let pinned = Pinned::new(id);
            let node = (functions().reserve)(client.pointer());
            if !node.is_null() {
                let stand_in = api!(RedisModule_Alloc)(size_of::<StandIn>()).cast::<StandIn>();
                stand_in.write([1, 1, 0, 0, 0, 0, 0, 0]);
                block_of(node).write(stand_in);
            }
            Placeholder { client: pinned, node }
        })
    }

    pub fn takes_reply(&self) -> bool {
        !self.node.is_null()
    }

    pub fn fill(self, reply: &[u8]) {
        let Some(client) = Client::find(self.client.id()) else { return };
        // SAFETY: the node is null or still in the list of this client, to which nothing was written since.
        client.alone(|| unsafe {
            if !self.node.is_null() {
                api!(RedisModule_Free)(block_of(self.node).replace(std::ptr::null_mut()).cast());
            }
            (functions().fill)(client.pointer(), self.node, reply.as_ptr(), reply.len());
            self.client.release();
        });
    }
}
