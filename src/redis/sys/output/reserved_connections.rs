//! Lets a connection in that the server refuses for its `maxclients`.
//!
//! The server writes its refusal to a connection that has no client yet, and closes it at once. The hooks withhold both, and do
//! what the server does with a connection that it accepts.

use super::layout::{Client, Connection, layout};
use crate::redis::sys::api::lock;
use crate::redis::sys::internals::{function, symbol};
use nix::sys::socket::{SockaddrStorage, getpeername, getsockname};
use redisraft_frontend::clients::reserved_connections::REFUSAL;
use std::cell::Cell;
use std::ffi::c_int;
use std::mem::transmute;
use std::net::IpAddr;
use std::sync::OnceLock;

type Accept = unsafe extern "C" fn(&Connection, usize) -> c_int;

struct Admission {
    create_client: unsafe extern "C" fn(&Connection) -> *const u64,
    on_accepted: usize,
    has_room: fn() -> bool,
    admit: fn(u64),
}

static ADMISSION: OnceLock<Admission> = OnceLock::new();

thread_local!(static WITHHELD: Cell<Option<c_int>> = const { Cell::new(None) });

/// From now on a connection of this machine is let in if `has_room`, and `admit` is told the id of its client.
pub fn open(has_room: fn() -> bool, admit: fn(u64)) -> Result<(), String> {
    // SAFETY: the function has this signature in all servers, and a client begins with its id.
    let create_client = unsafe { function(c"createClient")? };
    let on_accepted = symbol(c"clientAcceptHandler")? as usize;
    ADMISSION.get_or_init(|| Admission { create_client, on_accepted, has_room, admit });
    Ok(())
}

/// Whether the server must not write these bytes, because they refuse a connection that is let in.
#[inline]
pub(super) fn withholds(connection: &Connection, bytes: &[u8]) -> bool {
    if !bytes.strip_prefix(b"-").is_some_and(|error| error.starts_with(REFUSAL.as_bytes()))
        || connection.has_client()
    {
        return false;
    }
    // SAFETY: only the main thread accepts connections.
    unsafe { lock::enter() };
    let is_let_in = ADMISSION.get().is_some_and(|admission| (admission.has_room)())
        && is_of_this_machine(connection.fd());
    WITHHELD.set(is_let_in.then(|| connection.fd()));
    is_let_in
}

/// False for a Unix socket, whose client would need a flag.
fn is_of_this_machine(socket: c_int) -> bool {
    let ip = |address: SockaddrStorage| -> Option<IpAddr> {
        address
            .as_sockaddr_in()
            .map(|it| it.ip().into())
            .or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
    };
    let (own, peer) = (getsockname(socket).ok().and_then(ip), getpeername(socket).ok().and_then(ip));
    peer.is_some_and(|peer| Some(peer) == own || peer.to_canonical().is_loopback())
}

/// Accepts the connection that the server is about to close, if its refusal was withheld. Returns whether it was.
pub(super) fn lets_in(connection: &Connection) -> bool {
    let Some(admission) = ADMISSION.get().filter(|_| WITHHELD.take() == Some(connection.fd())) else {
        return false;
    };
    // SAFETY: the main thread, and a connection that waits to be accepted. The server does not use it after its `close`.
    unsafe {
        let id = (admission.create_client)(connection).read();
        (admission.admit)(id);
        let accept = transmute::<usize, Accept>(connection.table().get(layout().slots.accept));
        if accept(connection, admission.on_accepted) != 0 {
            Client::with(id, |client| client.free_later());
        }
    }
    true
}
