//! The functions that stand in the server's tables of connections, and ask the gate before a socket is used.
//!
//! They run on the main thread and on I/O threads. Unix sockets go through the functions of TCP. TLS is held below its
//! encryption (`tls.rs`), so the gate deals only with descriptors and bytes, and any thread can send for all.
//!
//! Bytes that come too early are copied and reported as written, so the server goes on reading and executing.
//!
//! At its bounds the gate *shuts* a connection: reads and writes fail with `EAGAIN`, and the socket leaves the event
//! loop if the server would otherwise spin on it. A forwarding node shuts a client in the same way while its output has
//! placeholders, but lets long replies before the first placeholder leave.

use super::layout::{Client, Connection, SetHandler, Table, layout};
use super::{Offer, reserved_connections, tls, with_gate};
use crate::redis::sys::api;
use crate::redis::sys::internals::{placeholder, unparsed_input};
use nix::errno::Errno;
use std::ffi::{c_int, c_void};
use std::mem::transmute;
use std::slice::from_raw_parts;
use std::sync::OnceLock;

type Transfer = unsafe extern "C" fn(&Connection, *const c_void, usize) -> c_int;
type TransferPieces = unsafe extern "C" fn(&Connection, *const libc::iovec, c_int) -> c_int;
type End = unsafe extern "C" fn(&Connection);
type Question = unsafe extern "C" fn(&Connection) -> c_int;

/// The server's own functions of one table.
struct Own {
    table: Table,
    write: Transfer,
    writev: TransferPieces,
    read: Transfer,
    set_write_handler: SetHandler,
    shutdown: Option<End>,
    close: End,
    is_closing: Option<Question>,
}

const TCP: usize = 0;
const TLS: usize = 1;
static OWN: [OnceLock<Own>; 2] = [OnceLock::new(), OnceLock::new()];

fn own<const KIND: usize>() -> &'static Own {
    super::saved(&OWN[KIND])
}

/// Returns the socket of a client whose output passes the gate from now on, or why it cannot. A table is hooked when
/// its first client is met, because TLS may be a module that is loaded later.
#[inline]
pub fn socket_of(client: Client) -> Result<c_int, String> {
    let connection = client.connection();
    if OWN[TCP].get().is_none_or(|tcp| tcp.table != connection.table()) {
        hook(client)?;
    }
    Ok(connection.fd())
}

/// Puts this file's functions into the server's table for the client's kind of connection, unless they are there.
fn hook(client: Client) -> Result<(), String> {
    let (connection, layout) = (client.connection(), layout());
    let table = connection.table();
    if OWN[TCP].get().is_none() {
        install::<TCP>(layout.tcp);
    }
    if table != layout.tcp && table != layout.unix && OWN[TLS].get().is_none_or(|tls| tls.table != table) {
        if OWN[TLS].get().is_some() || !api::talks_tls(client.id()) {
            return Err("its connection is neither TCP, nor a Unix socket, nor TLS".into());
        }
        // SAFETY: the server has just said that the client talks TLS.
        unsafe { tls::prepare(connection)? };
        install::<TLS>(table);
    }
    Ok(())
}

fn install<const KIND: usize>(table: Table) {
    let slots = &layout().slots;
    // SAFETY: the slots of the layout have functions of these types. Another thread finds the old or the new one.
    unsafe {
        OWN[KIND].get_or_init(|| Own {
            table,
            write: transmute::<usize, Transfer>(table.get(slots.write)),
            writev: transmute::<usize, TransferPieces>(table.get(slots.writev)),
            read: transmute::<usize, Transfer>(table.get(slots.read)),
            set_write_handler: transmute::<usize, SetHandler>(table.get(slots.set_write_handler)),
            shutdown: slots.shutdown.map(|slot| transmute::<usize, End>(table.get(slot))),
            close: transmute::<usize, End>(table.get(slots.close)),
            is_closing: slots
                .is_closing
                .and_then(|slot| transmute::<usize, Option<Question>>(table.get(slot))),
        });
        table.set(slots.write, write::<KIND> as Transfer as usize);
        table.set(slots.writev, writev::<KIND> as TransferPieces as usize);
        table.set(slots.read, read::<KIND> as Transfer as usize);
        table.set(slots.set_write_handler, set_write_handler::<KIND> as SetHandler as usize);
        if let Some(slot) = slots.shutdown {
            table.set(slot, shutdown::<KIND> as End as usize);
        }
        table.set(slots.close, close::<KIND> as End as usize);
        if let Some(slot) = slots.is_closing {
            table.set(slot, is_closing::<KIND> as Question as usize);
        }
    }
}

fn would_block() -> c_int {
    Errno::EAGAIN.set();
    -1
}

/// Returns the result of a write. `pass` makes it with the server's own function, if the gate allows that.
///
/// # Safety
/// The connection is of this `KIND`, and no other thread uses it.
unsafe fn intercept<'b, const KIND: usize>(
    connection: &Connection,
    pieces: impl Iterator<Item = &'b [u8]> + Clone,
    pass: impl FnOnce() -> c_int,
) -> c_int {
    let (fd, is_polled) = (connection.fd(), connection.has_write_handler());
    let copy = super::copies().of(fd);
    if let Some(number) = copy.filter(|_| super::copies().is_diverted(fd)) {
        let length = pieces.clone().map(<[u8]>::len).sum::<usize>().min(c_int::MAX as usize);
        super::copies().add(fd, number, pieces, length);
        return length as c_int;
    }
    let (is_inspected, offer) = with_gate(|gate| {
        let is_inspected = gate.inspect(fd, pieces.clone(), super::moment());
        let offer = match KIND {
            // The output of a shut connection may have placeholders, so it must not even be encrypted.
            TLS if gate.refuses(fd, is_polled) => Offer::WouldBlock,
            TLS => Offer::Pass,
            _ => super::offer(gate, fd, pieces.clone(), is_polled),
        };
        (is_inspected, offer)
    });
    let result = match offer {
        Offer::Pass if KIND != TLS || tls::pass_through_gate(connection) => pass(),
        Offer::Taken(bytes) => bytes as c_int,
        Offer::Pass | Offer::WouldBlock => would_block(),
    };
    if let Some(number) = copy.filter(|_| result > 0) {
        super::copies().add(fd, number, pieces.clone(), result as usize);
    }
    let unwritten = || pieces.map(<[u8]>::len).sum::<usize>() - result.max(0) as usize;
    if let Some(count @ 1..) = is_inspected.then(unwritten) {
        let error = Errno::last_raw();
        with_gate(|gate| gate.left_unwritten(fd, count));
        Errno::set_raw(error);
    }
    result
}

/// # Safety
/// The server calls this from the table of `KIND`, on the thread that has the connection. `length` bytes are readable.
unsafe extern "C" fn write<const KIND: usize>(
    connection: &Connection,
    bytes: *const c_void,
    length: usize,
) -> c_int {
    let piece = from_raw_parts(bytes.cast(), length);
    if reserved_connections::withholds(connection, piece) {
        return length as c_int;
    }
    intercept::<KIND>(connection, [piece].into_iter(), || (own::<KIND>().write)(connection, bytes, length))
}

/// Leaves out a pinned client's first placeholder and all that follows. If nothing comes before the placeholder, the
/// connection is shut again, so the gate refuses the whole vector.
fn before_placeholder<'v>(connection: &Connection, vector: &'v [libc::iovec]) -> &'v [libc::iovec] {
    with_gate(|gate| {
        let find =
            |address| vector.iter().position(|piece| placeholder::has_byte(address, piece.iov_base as usize));
        match gate.writes_up_to(connection.fd()).and_then(find) {
            Some(count) if vector[..count].iter().any(|piece| piece.iov_len > 0) => return &vector[..count],
            Some(_) => gate.stop_writes(connection.fd()),
            None => {}
        }
        vector
    })
}

/// # Safety
/// The server calls this from the table of `KIND`, on the thread that has the connection. `count` pieces are readable.
unsafe extern "C" fn writev<const KIND: usize>(
    connection: &Connection,
    vector: *const libc::iovec,
    count: c_int,
) -> c_int {
    let vector = before_placeholder(connection, from_raw_parts(vector, count as usize));
    let pieces = vector.iter().map(|piece| from_raw_parts(piece.iov_base.cast(), piece.iov_len));
    intercept::<KIND>(connection, pieces, || {
        let vector = if KIND == TLS { tls::first_record(vector) } else { vector.into() };
        (own::<KIND>().writev)(connection, vector.as_ptr(), vector.len() as c_int)
    })
}

/// # Safety
/// The server calls this from the table of `KIND`, on the thread that has the connection. `length` bytes are writable.
unsafe extern "C" fn read<const KIND: usize>(
    connection: &Connection,
    buffer: *const c_void,
    length: usize,
) -> c_int {
    if with_gate(|gate| gate.refuses_read(connection.fd())) {
        return would_block();
    }
    let count = (own::<KIND>().read)(connection, buffer, length);
    if count > 0 {
        unparsed_input::note_read(|| connection.sender());
    }
    count
}

/// Valkey frees a client whose socket is out of the event loop as soon as it has closed its sending side. The commands
/// that the gate has kept the server from reading would be lost, although a plain server executes them.
///
/// # Safety
/// The server calls this from the table of `KIND`, on the thread that has the connection.
unsafe extern "C" fn is_closing<const KIND: usize>(connection: &Connection) -> c_int {
    let is_unread = with_gate(|gate| gate.keeps_unread(connection.fd()));
    own::<KIND>().is_closing.filter(|_| !is_unread).map_or(0, |ask| ask(connection))
}

/// The socket of a shut connection has room, so a handler would be called in a busy loop.
///
/// # Safety
/// The server calls this from the table of `KIND`, on the thread that has the connection. `handler` is 0 or its own.
unsafe extern "C" fn set_write_handler<const KIND: usize>(
    connection: &Connection,
    handler: usize,
    barrier: c_int,
) -> c_int {
    let is_refused = handler != 0 && with_gate(|gate| gate.refuses(connection.fd(), false));
    (own::<KIND>().set_write_handler)(connection, if is_refused { 0 } else { handler }, barrier)
}

/// TLS ends its `shutdown` and `close` with those of TCP.
///
/// # Safety
/// The server calls this from the table of `KIND`, on the thread that has the connection.
unsafe extern "C" fn shutdown<const KIND: usize>(connection: &Connection) {
    let keeps = with_gate(|gate| {
        gate.closing(connection.fd());
        gate.keeps(connection.fd())
    });
    if KIND == TLS || !keeps {
        own::<KIND>().shutdown.expect("hooked only if there is one")(connection);
    }
}

/// # Safety
/// The server calls this from the table of `KIND`, on the thread that has the connection. It does not use the connection
/// afterwards.
unsafe extern "C" fn close<const KIND: usize>(connection: &Connection) {
    if reserved_connections::lets_in(connection) {
        return;
    }
    super::poison::forget(connection.fd());
    match KIND {
        TLS => with_gate(|gate| gate.closing(connection.fd())),
        _ => super::outlet().closed(connection.fd()),
    }
    (own::<KIND>().close)(connection);
}
