//! Holds the clients of a Valkey that has I/O threads.
//!
//! The flag of `protectClient` is not enough there. Valkey drops a command that a thread has read for a protected client. And
//! when a thread's write ends, Valkey 9.1 sends what was added to the output meanwhile, whatever the flag says. So the module
//! *shuts* the connection of a held client: it gives the connection a copy of its table of functions, in which writes fail with
//! `EAGAIN` and handlers cannot be installed. Only the main thread hands out reads and writes, and it goes through that table.
//!
//! Invariants:
//!
//! * T1: A connection is shut only while no thread reads for it: during its client's command, or while the client is blocked.
//!   A client that is being disconnected is exempt, as its commands may be dropped.
//! * T2: No read begins on a shut connection, and no byte leaves it.
//! * T3: A connection is changed only while no thread uses it.
//!
//! The module also sets `appendfsync always`. Otherwise Valkey hands a reply to a thread as soon as its command has run, and
//! executes further commands after the turn's batch is closed.

use super::symbols::symbol;
use crate::node::server::{Kind, Server};
use std::cell::RefCell;
use std::ffi::{c_int, c_short, c_void};
use std::mem::transmute;
use std::sync::OnceLock;

/// The oldest and the newest Valkey whose threads the module knows, as major and minor version.
const OLDEST: [u32; 2] = [8, 0];
const NEWEST: [u32; 2] = [9, 1];

/// The beginning of `struct connection`, which is the same in Valkey 8.0 to 9.1.
#[repr(C)]
struct Connection {
    table: *const Table,
    state: c_int,
    last_errno: c_int,
    fd: c_int,
    flags: c_short,
    references: c_short,
    iovec_count: c_short,
    client: *mut c_void,
    connect_handler: usize,
    write_handler: usize,
    read_handler: usize,
}

/// `struct ConnectionType`, which has at most 34 words.
type Table = [usize; 34];

/// The positions of functions in a [`Table`], counted from that of `write`.
const WRITEV: usize = 1;
const SET_WRITE_HANDLER: usize = 3;
const SET_READ_HANDLER: usize = 4;
/// The first of four functions that only TLS has.
const HAS_PENDING_DATA: usize = 9;

type Act = unsafe extern "C" fn(*mut c_void);

struct Layout {
    /// The position of the pointer to the connection in a client, in words.
    connection: usize,
    /// The position of `write` in a [`Table`].
    write: usize,
    wait_for_threads: Act,
    read_query: usize,
}

/// Set if the server has started with I/O threads.
static LAYOUT: OnceLock<Layout> = OnceLock::new();

/// The tables of one kind of connection: TCP, Unix socket or TLS.
struct Tables {
    own: *const Table,
    shut: *const Table,
}

thread_local!(static TABLES: RefCell<Vec<Tables>> = const { RefCell::new(Vec::new()) });

/// Prepares for a server whose `io-threads` is `threads`. To be called at load.
pub fn allow(server: Option<Server>, threads: &str) -> Result<(), String> {
    if threads == "1" {
        return Ok(());
    }
    let refusal = |reason: &str| format!("io-threads is {threads}: {reason}; set io-threads 1");
    let [major, minor] = NEWEST;
    let version = server.filter(|server| server.kind == Kind::Valkey).map(|server| server.version);
    let Some(version) = version.filter(|[major, minor, _]| (OLDEST..=NEWEST).contains(&[*major, *minor]))
    else {
        return Err(refusal(&format!(
            "this server's I/O threads would send replies that are to be held. The module supports those of Valkey 8.0 to {major}.{minor}"
        )));
    };
    let layout = find(version < [8, 1, 0]).map_err(|reason| refusal(&reason))?;
    LAYOUT.get_or_init(|| layout);
    Ok(())
}

fn find(is_8_0: bool) -> Result<Layout, String> {
    let (connection, write) = if is_8_0 { (2, 16) } else { (1, 17) };
    // SAFETY: the signatures in Valkey 8.0 to 9.1. The table is static, and other variables follow a shorter one.
    let (tcp, wait_for_threads) = unsafe {
        let tcp =
            transmute::<*mut c_void, unsafe extern "C" fn() -> *const Table>(symbol(c"connectionTypeTcp")?);
        (tcp().read(), transmute::<*mut c_void, Act>(symbol(c"waitForClientIO")?))
    };
    let (present, absent) = tcp[write..write + HAS_PENDING_DATA + 4].split_at(HAS_PENDING_DATA);
    if present.contains(&0) || absent != [0; 4] {
        return Err("the connections of this build of Valkey differ from those that the module knows".into());
    }
    Ok(Layout { connection, write, wait_for_threads, read_query: symbol(c"readQueryFromClient")? as usize })
}

/// Whether the server has started with I/O threads. Their number may change later, also to 1.
pub fn are_on() -> bool {
    LAYOUT.get().is_some()
}

/// The connection of a client, while no thread uses it (T3).
pub struct Idle {
    connection: *mut Connection,
    layout: &'static Layout,
}

impl Idle {
    /// Waits for the read or write that a thread may be doing. Returns `None` for a server without I/O threads.
    ///
    /// # Safety
    /// `client` is connected, and the caller is the main thread and drops the result before it returns to the server.
    pub unsafe fn of(client: *mut c_void) -> Option<Idle> {
        let layout = LAYOUT.get()?;
        (layout.wait_for_threads)(client);
        let connection = client.cast::<*mut Connection>().add(layout.connection).read();
        assert!((*connection).client == client, "a connection points back at its client");
        Some(Idle { connection, layout })
    }

    /// Whether the server waits for room in the socket. Only `protectClient` ends that.
    pub fn has_write_handler(&self) -> bool {
        // SAFETY: see `of`.
        unsafe { (*self.connection).write_handler != 0 }
    }

    /// Establishes T2. The socket stays in the event loop, which saves two system calls: [`input_arrived`] is called in place of a
    /// read.
    pub fn shut(&self) {
        // SAFETY: see `of`.
        let connection = unsafe { &mut *self.connection };
        if connection.read_handler == self.layout.read_query {
            connection.read_handler = input_arrived as *const () as usize;
        }
        if own_table(connection.table).is_none() {
            connection.table = shut_table(connection.table, self.layout.write);
        }
    }

    /// Undoes [`Idle::shut`].
    pub fn open(&self) {
        // SAFETY: see `of`.
        let connection = unsafe { &mut *self.connection };
        if connection.read_handler == input_arrived as *const () as usize {
            connection.read_handler = self.layout.read_query;
        }
        connection.table = own_table(connection.table).unwrap_or(connection.table);
    }
}

/// The server's table of which `shut` is the copy, or `None` if it is no copy.
fn own_table(shut: *const Table) -> Option<*const Table> {
    TABLES.with_borrow(|tables| tables.iter().find(|tables| tables.shut == shut).map(|tables| tables.own))
}

/// The shut copy of one of the server's tables. It is made at the first call.
fn shut_table(own: *const Table, write: usize) -> *const Table {
    TABLES.with_borrow_mut(|tables| {
        if let Some(tables) = tables.iter().find(|tables| tables.own == own) {
            return tables.shut;
        }
        // SAFETY: as for the table of TCP in `find`.
        let shut = Box::leak(Box::new(unsafe { own.read() }));
        shut[write] = would_block as *const () as usize;
        shut[write + WRITEV] = would_block as *const () as usize;
        shut[write + SET_WRITE_HANDLER] = ignore_handler as *const () as usize;
        shut[write + SET_READ_HANDLER] = ignore_handler as *const () as usize;
        tables.push(Tables { own, shut });
        shut
    })
}

/// Replaces `write` and `writev`, on any thread. Like [`ignore_handler`], it ignores its arguments by the C calling convention.
extern "C" fn would_block() -> isize {
    nix::errno::Errno::EAGAIN.set();
    -1
}

extern "C" fn ignore_handler() -> c_int {
    0
}

/// A held client has sent more, or has disconnected. Its socket must leave the event loop, which would otherwise spin.
unsafe extern "C" fn input_arrived(connection: *mut Connection) {
    super::symbols::protect_connected((*connection).client);
}
