//! Puts the gate of `frontend/gate/` between the real server and its sockets.
//!
//! | file | job |
//! |---|---|
//! | `layout.rs` | the server's clients, connections and threads |
//! | `clients.rs` | pins and disconnects clients |
//! | `hooks.rs`, `tls.rs` | let every read and write of a client ask the gate |
//! | `poison.rs` | names the forwarded command that has crashed or stalled the server |
//! | `reserved_connections.rs` | lets probes in at `maxclients` |
//! | `yielding.rs` | makes the server yield, for the self-test |
//! | `sockets.rs` | the system calls that send what the gate releases |

mod clients;
mod hooks;
mod layout;
pub mod poison;
pub mod reserved_connections;
mod sockets;
mod tls;
pub mod yielding;

pub use clients::{
    Pinned, Unread, at_gate, backlog, bytes_in_socket, cut_off, disconnect, flush, follow_gate, has_hung_up,
    has_replies, has_unsent, keep_on_main_thread, with_client,
};
pub use layout::{Client, find, is_yielding, sharing_pauses, stream_offset};
pub use sockets::System;

use redisraft_frontend::forwarding::OutputCopies;
use redisraft_frontend::gate::{Gate, Moment, Outlet, Socket, Written};
use std::sync::atomic::{Ordering, fence};
use std::sync::{LazyLock, OnceLock};

static OUTLET: OnceLock<Outlet<System>> = OnceLock::new();

/// Returns a descriptor for the event loop, which calls [`note_room`] when it is readable. `wake` makes that loop turn.
pub fn start(gate: Gate, wake: Box<dyn Fn() + Send + Sync>) -> Result<Socket, String> {
    // This heeds the affinity and the quota of the cgroup.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    OUTLET.get_or_init(|| Outlet::new(gate, System(wake), cores));
    sockets::start()
}

pub fn outlet() -> &'static Outlet<System> {
    OUTLET.get().expect("started at load")
}

pub fn copies() -> &'static OutputCopies {
    static COPIES: LazyLock<OutputCopies> = LazyLock::new(OutputCopies::default);
    &COPIES
}

pub fn with_gate<T>(work: impl FnOnce(&mut Gate) -> T) -> T {
    outlet().with_gate(work)
}

/// Sends to the sockets that were full, and have room again.
pub fn note_room() {
    let sockets = sockets::with_room();
    with_gate(|gate| sockets.into_iter().for_each(|socket| gate.has_room(socket)));
    outlet().send_all();
}

/// What the main thread has saved for a hook, which it installs while I/O threads run. The server finds the hook by a plain
/// load. Without the fence, an arm64 processor may read `cell` before that load, and find it empty.
fn saved<T>(cell: &OnceLock<T>) -> &T {
    fence(Ordering::Acquire);
    cell.get().expect("saved before a hook is installed")
}

/// What a hook tells the server of a write.
enum Offer {
    Pass,
    Taken(usize),
    WouldBlock,
}

fn moment() -> Moment {
    Moment { offset: stream_offset(), is_yielding: is_yielding() }
}

/// `is_polled`: the server has a handler that waits for room in this socket.
fn offer<'b>(
    gate: &mut Gate,
    socket: Socket,
    pieces: impl Iterator<Item = &'b [u8]>,
    is_polled: bool,
) -> Offer {
    match gate.write(socket, pieces, moment(), || sockets::room(socket)) {
        Written::Pass => Offer::Pass,
        Written::Kept(bytes) => Offer::Taken(bytes),
        Written::Full => Offer::WouldBlock,
        Written::Shut => {
            gate.refuses(socket, is_polled);
            Offer::WouldBlock
        }
    }
}
