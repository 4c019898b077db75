//! Places in a client's output for replies that come later, while the server goes on with the client's next commands.
//!
//! The module API can only block a client, which stops its pipeline. The server's own commands reserve a place with
//! `addReplyDeferredLen` when they do not know the length of an array yet, and `setDeferredReply` puts any bytes there. The place is
//! an empty node in the list of replies. The server cannot walk that list to write, so the node gets a stand-in meanwhile.
//!
//! Invariant: each placeholder pins its client at the gate. So the client's socket is not read, because a client that
//! kept sending would never be without a placeholder. And no stand-in is ever sent: after [`write_up_to`] the writes
//! end before the first stand-in.
//!
//! Invariant: the node lives as long as its client. The server frees only nodes that it has written. [`Client::alone`] settles
//! an earlier write before the list is changed.

use super::function;
use crate::redis::sys::api::{Locked, api};
use crate::redis::sys::output::{Client, Pinned, with_client};
use std::cell::{RefCell, RefMut};
use std::collections::BTreeSet;
use std::ffi::c_void;
use std::mem::offset_of;
use std::ptr::null_mut;
use std::sync::OnceLock;

type Reserve = unsafe extern "C" fn(*const c_void) -> *mut Node;
type Fill = unsafe extern "C" fn(*const c_void, *mut Node, *const u8, usize);
type Append = unsafe extern "C" fn(*const c_void, *const u8, usize);
type Duplicate = unsafe extern "C" fn(*const usize) -> *mut c_void;

struct Functions {
    reserve: Reserve,
    fill: Fill,
    append: Append,
    /// The `size` of a block that fills the allocation of a [`StandIn`].
    size: usize,
}

static FUNCTIONS: OnceLock<Functions> = OnceLock::new();

/// Finds the server's functions at load.
pub fn find() -> Result<(), String> {
    let size = measure_blocks()?;
    // SAFETY: the functions have these signatures in Redis since 7.0 and in Valkey.
    let functions = unsafe {
        Functions {
            reserve: function::<Reserve>(c"addReplyDeferredLen")?,
            fill: function::<Fill>(c"setDeferredReply")?,
            append: function::<Append>(c"addReplyProto")?,
            size,
        }
    };
    FUNCTIONS.get_or_init(|| functions);
    Ok(())
}

/// When Valkey 9.1 frees a block, it tells its allocator the block's length: the header plus `size`. A wrong length
/// puts the memory into the wrong bin. To measure the header, the server copies blocks of several sizes: the header is
/// the smallest difference between a copy's allocation and its `size`. Returns the `size` of a stand-in.
fn measure_blocks() -> Result<usize, String> {
    // SAFETY: the function has this signature in all servers, and reads a header and `size` bytes. The copies are ours.
    unsafe {
        let duplicate = function::<Duplicate>(c"dupClientReplyValue")?;
        let measure = |memory| {
            let bytes = api!(RedisModule_MallocUsableSize)(memory);
            api!(RedisModule_Free)(memory);
            bytes
        };
        let excess = |size| {
            let mut block = [0; 64];
            block[0] = size;
            measure(duplicate(block.as_ptr())) - size
        };
        let header =
            (0..size_of::<StandIn>()).map(excess).min().filter(|it| *it <= offset_of!(StandIn, node));
        let header = header.ok_or("the replies of this server differ from those that the module knows: use a version that docs/compatibility.md lists")?;
        Ok(measure(api!(RedisModule_Alloc)(size_of::<StandIn>())) - header)
    }
}

fn functions() -> &'static Functions {
    FUNCTIONS.get().expect("found at load")
}

/// Puts an encoded reply at the end of the client's output, unless the client is gone.
pub fn append_reply(id: u64, reply: &[u8]) {
    if !reply.is_empty() {
        // SAFETY: the server's main thread, a live client, and bytes that the server copies.
        Client::reply_to(id, |client| unsafe {
            append_to(client.pointer(), reply);
            client.schedule_write();
        });
    }
}

/// # Safety
/// The caller may add a reply to this client, which may be that of a script or a module.
pub(super) unsafe fn append_to(client: *const c_void, reply: &[u8]) {
    (functions().append)(client, reply.as_ptr(), reply.len());
}

/// A `listNode` in the list of a client's replies.
#[repr(C)]
struct Node {
    previous: *mut Node,
    next: *mut Node,
    /// A `clientReplyBlock`. It may be shorter than a [`StandIn`].
    block: *mut StandIn,
}

/// A full `clientReplyBlock`, which the server neither adds to nor merges. The server frees it if it frees the client.
#[repr(C)]
struct StandIn {
    size_and_used: [usize; 2],
    /// The further fields of any server's header.
    zeros: [usize; 4],
    node: *mut Node,
    /// The bytes of a block may end before its last word does, and `node` must lie among them.
    padding: usize,
}

/// Whether the byte at `address` belongs to the stand-in at `stand_in`.
pub(in crate::redis::sys) fn has_byte(stand_in: usize, address: usize) -> bool {
    (stand_in..stand_in + size_of::<StandIn>()).contains(&address)
}

/// Lets the server write the output of a pinned client up to `first`, its first placeholder, or all if it has none.
pub fn write_up_to(id: u64, first: Option<&Placeholder>) {
    if lone_clients().contains(&id) {
        return;
    }
    let address = first.map_or(0, |placeholder| placeholder.stand_in as usize);
    Client::with_alone(id, |_| with_client(id, |gate, client| gate.allow_writes(client, address)));
}

/// Gives `node` the block of the node before it. A stand-in points back to its node, which tells it apart from a reply
/// of the same length.
///
/// # Safety
/// Both nodes are in the list of a client that no thread uses, and the earlier one has a block.
unsafe fn take_previous_block(node: *mut Node) {
    let previous = (*node).previous;
    let block = (*previous).block;
    (*node).block = block;
    if block.cast::<[usize; 2]>().read() == [functions().size; 2] && (*block).node == previous {
        (*block).node = node;
    }
}

/// The client and the stand-in of each [`Placeholder`] that takes a reply.
fn stand_ins() -> RefMut<'static, BTreeSet<(u64, *mut StandIn)>> {
    static ALL: Locked<RefCell<BTreeSet<(u64, *mut StandIn)>>> = Locked::new();
    ALL.get_or_init(RefCell::default).borrow_mut()
}

/// Removes its entry from [`stand_ins`] when it is dropped.
struct Listed(u64, *mut StandIn);

impl Drop for Listed {
    fn drop(&mut self) {
        stand_ins().remove(&(self.0, self.1));
    }
}

/// Calls `work` with the first stand-in of the client's output, while no thread uses that output.
fn with_first_stand_in<T>(id: u64, work: impl FnOnce(*mut StandIn) -> T) -> Option<T> {
    Client::with_alone(id, |client| {
        let all = stand_ins();
        let (_, mut first) =
            *all.range((id, null_mut())..).next().filter(|it| it.0 == id && !client.is_leaving())?;
        // SAFETY: a listed stand-in of a live client is in the list of that client's replies.
        unsafe {
            let mut node = (*first).node;
            while let Some(Node { previous, block, .. }) = node.as_ref() {
                first = if all.contains(&(id, *block)) { *block } else { first };
                node = *previous;
            }
        }
        drop(all);
        Some(work(first))
    })?
}

/// Whether the server has put output behind the client's first placeholder. `None` if the client has no placeholder.
pub fn has_output_behind(id: u64) -> Option<bool> {
    // SAFETY: the nodes are those of a list that no thread uses.
    with_first_stand_in(id, |first| unsafe {
        let mut nodes = std::iter::successors((*first).node.as_ref(), |node| node.next.as_ref());
        nodes.any(|node| !stand_ins().contains(&(id, node.block)))
    })
}

/// Lets the server write the client's output up to its first placeholder, and `push` after that output. Returns `false`
/// if there is no such place between two replies.
pub fn overtake(id: u64, push: &[u8]) -> bool {
    // SAFETY: `first` is a stand-in of this client.
    let reserve = || with_first_stand_in(id, |first| unsafe { reserve_before(id, first) })?;
    let Some(place) = (!lone_clients().contains(&id)).then(reserve).flatten() else { return false };
    place.fill(push);
    write_earlier(id);
    true
}

/// Lets the server write the client's output up to its first placeholder, if it has one.
pub fn write_earlier(id: u64) {
    with_first_stand_in(id, |first| {
        with_client(id, |gate, client| gate.allow_writes(client, first as usize))
    });
}

/// Reserves the place just before a stand-in. Returns `None` if the client takes no further replies.
///
/// The server adds nodes only at the end of the list. So the blocks from that stand-in on each move one node back.
///
/// # Safety
/// The stand-in is in the list of this client, or the client is gone.
unsafe fn reserve_before(id: u64, stand_in: *mut StandIn) -> Option<Placeholder> {
    // Nothing from the stand-in on was written. Between replies each node has a block.
    Client::with_alone(id, |client| {
        let new = Placeholder::append(client.id());
        if !new.takes_reply() {
            new.client.release();
            return None;
        }
        let (place, mut node) = ((*stand_in).node, (*new.stand_in).node);
        while node != place {
            take_previous_block(node);
            node = (*node).previous;
        }
        ((*place).block, (*new.stand_in).node) = (new.stand_in, place);
        Some(new)
    })?
}

#[must_use]
pub struct Placeholder {
    client: Pinned,
    /// Null if the client takes no reply, as after `CLIENT REPLY OFF`.
    stand_in: *mut StandIn,
    _listed: Listed,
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
                stand_in.write(StandIn {
                    size_and_used: [functions().size; 2],
                    zeros: [0; 4],
                    node,
                    padding: 0,
                });
                (*node).block = stand_in;
                stand_ins().insert((id, stand_in));
            }
            Placeholder { client: pinned, stand_in, _listed: Listed(id, stand_in) }
        })
        .expect("the client is connected")
    }

    pub fn takes_reply(&self) -> bool {
        !self.stand_in.is_null()
    }

    /// Reserves the place just before this placeholder. Returns `None` if the client takes no further replies.
    pub fn reserve_before(&self) -> Option<Placeholder> {
        // SAFETY: the stand-in stays in the list of its client until this placeholder is filled.
        self.takes_reply().then(|| unsafe { reserve_before(self.client.id(), self.stand_in) })?
    }

    /// Replaces the stand-in with `reply`. A client that is being freed keeps the stand-in: the server writes nothing
    /// more to that client, and frees the stand-in too.
    pub fn fill(self, reply: &[u8]) {
        let id = self.client.id();
        // SAFETY: the stand-in is null or still in the list of this client.
        Client::with_alone(id, |client| unsafe {
            if self.takes_reply() && !client.is_leaving() {
                let node = (*self.stand_in).node;
                api!(RedisModule_Free)(std::mem::replace(&mut (*node).block, null_mut()).cast());
                (functions().fill)(client.pointer(), node, reply.as_ptr(), reply.len());
            }
            self.client.release();
        });
    }
}

/// A placeholder that the callers of [`write_up_to`] do not track. Only its owner lets the server write to its client.
#[must_use]
pub struct LonePlaceholder(Placeholder);

/// The client of each [`LonePlaceholder`].
fn lone_clients() -> RefMut<'static, Vec<u64>> {
    static CLIENTS: Locked<RefCell<Vec<u64>>> = Locked::new();
    CLIENTS.get_or_init(RefCell::default).borrow_mut()
}

impl LonePlaceholder {
    /// Reserves a place at the end of a connected client's output.
    pub fn append(id: u64) -> LonePlaceholder {
        lone_clients().push(id);
        LonePlaceholder(Placeholder::append(id))
    }

    /// Whether the server has written all blocks before this place. If it has not, it is allowed to.
    pub fn is_next(&self) -> bool {
        let Placeholder { client, stand_in, .. } = &self.0;
        // SAFETY: the first stand-in is in the list of this client.
        let is_next =
            |first: *mut StandIn| first == *stand_in && unsafe { (*(*first).node).previous.is_null() };
        let is_written = with_first_stand_in(client.id(), is_next).unwrap_or(true);
        if !is_written {
            write_earlier(client.id());
        }
        is_written
    }

    /// Puts a part of the reply before this place, and lets the server write that part. Returns `false` if the client
    /// takes no further replies.
    pub fn add(&self, part: &[u8]) -> bool {
        let is_added = self.0.reserve_before().map(|place| place.fill(part)).is_some();
        write_earlier(self.0.client.id());
        is_added
    }

    pub fn fill(self, reply: &[u8]) {
        let at = lone_clients().iter().position(|id| *id == self.0.client.id());
        lone_clients().swap_remove(at.expect("its client is listed"));
        self.0.fill(reply);
    }
}
