//! The server's clients and connections, as far as the gate reads them. None of this is in the module API.
//!
//! | | Redis 7.0 | Redis 7.2, 7.4, Valkey 8.0 | Redis 8 | Valkey 8.1, 9 |
//! |---|---|---|---|---|
//! | the connection in a client | word 2 | 2 | 2 | 1 |
//! | `write` in the table of a connection | word 2 | 16 | 16 | 17 |
//! | a connection has an event loop of its own | | | yes | |
//!
//! [`Client::connection`] verifies the layout on each connection before the gate relies on it.

use crate::redis::sys::api::Locked;
use crate::redis::sys::internals::{client_flags, function, io_jobs, symbol, symbols};
use redisraft_model::server::version::{Kind, Server};
use std::cell::{Cell, RefCell, UnsafeCell};
use std::collections::BTreeSet;
use std::ffi::{c_int, c_void};
use std::marker::PhantomData;
use std::mem::transmute;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The bytes of `server` that are searched for the replication id. It lies in the first 6 KiB of every known server.
const SEARCHED_BYTES: usize = 12 << 10;
/// The offset follows two ids with their zeros.
const IDS_BYTES: usize = 2 * 41;

type Act = unsafe extern "C" fn(*mut c_void);
type Ask = unsafe extern "C" fn(*mut c_void) -> c_int;
type OfThread = unsafe extern "C" fn(c_int);
type GetTable = unsafe extern "C" fn() -> Table;
/// `set_read_handler` ignores the last argument by the C calling convention.
pub type SetHandler = unsafe extern "C" fn(&Connection, usize, c_int) -> c_int;

/// The address of a `struct ConnectionType`, the functions of one kind of connection.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(transparent)]
pub struct Table(pub usize);

/// The positions of functions in a [`Table`], in words.
pub struct Slots {
    pub shutdown: Option<usize>,
    pub close: usize,
    pub accept: usize,
    pub write: usize,
    pub writev: usize,
    pub read: usize,
    pub set_write_handler: usize,
    pub set_read_handler: usize,
    /// Since Valkey 9.2.
    pub is_closing: Option<usize>,
}

/// How the main thread keeps an I/O thread away from a client.
enum Threads {
    /// Redis 7 uses its threads only while the main thread waits for them.
    Joined,
    /// Valkey hands out single reads and writes, for which `waitForClientIO` waits.
    Jobs(Act),
    /// Redis 8 gives a client to a thread with an event loop of its own, which can be paused and resumed.
    Loops(OfThread, OfThread),
}

pub struct Layout {
    pub slots: Slots,
    pub tcp: Table,
    /// Its functions call those of `tcp`.
    pub unix: Table,
    /// The position of the connection in a client, in words.
    connection: usize,
    /// The positions of fields in a connection, in bytes. The handler of reads follows that of writes.
    fd: usize,
    client: usize,
    event_loop: Option<usize>,
    write_handler: usize,
    size: usize,
    threads: Threads,
    read_query: usize,
    send_reply: usize,
    has_replies: Ask,
    backlog: unsafe extern "C" fn(*mut c_void) -> usize,
    /// Valkey ignores the second argument by the C calling convention.
    write: unsafe extern "C" fn(*mut c_void, has_handler: c_int) -> c_int,
    queue_write: Act,
    free_later: Act,
    /// The addresses of `server.master_repl_offset` and `ProcessingEventsWhileBlocked`.
    offset: usize,
    is_yielding: usize,
}

static LAYOUT: OnceLock<Layout> = OnceLock::new();

#[inline]
pub fn layout() -> &'static Layout {
    LAYOUT.get().expect("found at load")
}

/// Finds the layout at load. `replid` is the server's `master_replid`.
pub fn find(server: Option<Server>, replid: &str) -> Result<(), String> {
    let is_valkey_8_1 =
        server.is_some_and(|server| server.kind == Kind::Valkey && server.version >= [8, 1, 0]);
    // SAFETY: these are the signatures in all servers that export the names.
    let found = unsafe {
        let threads = match (function(c"waitForClientIO"), function(c"pauseIOThread")) {
            (Ok(wait), _) => Threads::Jobs(wait),
            (_, Ok(pause)) => Threads::Loops(pause, function(c"resumeIOThread")?),
            _ => Threads::Joined,
        };
        let event_loop = matches!(threads, Threads::Loops(..)).then_some(40);
        let (slots, tcp, unix, [fd, client, write_handler]) = match function::<GetTable>(c"connectionTypeTcp")
        {
            Ok(tcp) => {
                let write = 16 + usize::from(is_valkey_8_1);
                let (writev, read, set_write_handler, set_read_handler) =
                    (write + 1, write + 2, write + 3, write + 4);
                let (shutdown, close) = (Some(write - 5), write - 4);
                let slots = Slots {
                    shutdown,
                    close,
                    accept: write - 1,
                    write,
                    writev,
                    read,
                    set_write_handler,
                    set_read_handler,
                    is_closing: find_is_closing(tcp(), set_read_handler)?,
                };
                (
                    slots,
                    tcp(),
                    function::<GetTable>(c"connectionTypeUnix")?(),
                    [16, 32, if event_loop.is_some() { 56 } else { 48 }],
                )
            }
            Err(_) => {
                let table = Table(symbol(c"CT_Socket")? as usize);
                let slots = Slots {
                    shutdown: None,
                    close: 5,
                    accept: 6,
                    write: 2,
                    writev: 3,
                    read: 4,
                    set_write_handler: 7,
                    set_read_handler: 8,
                    is_closing: None,
                };
                (slots, table, table, [56, 24, 40])
            }
        };
        Layout {
            slots,
            tcp,
            unix,
            connection: if is_valkey_8_1 { 1 } else { 2 },
            fd,
            client,
            event_loop,
            write_handler,
            size: if event_loop.is_some() { 72 } else { 64 },
            threads,
            read_query: symbol(c"readQueryFromClient")? as usize,
            send_reply: symbol(c"sendReplyToClient")? as usize,
            has_replies: function(c"clientHasPendingReplies")?,
            backlog: function(c"getClientOutputBufferMemoryUsage")?,
            write: function(c"writeToClient")?,
            queue_write: function(c"putClientInPendingWriteQueue")?,
            free_later: function(c"freeClientAsync")?,
            offset: find_offset(replid)?,
            is_yielding: symbol(c"ProcessingEventsWhileBlocked")? as usize,
        }
    };
    found.check_table()?;
    LAYOUT.get_or_init(|| found);
    Ok(())
}

/// Finds the slot after `from` whose function tells whether a client has hung up. Older servers have no such function.
fn find_is_closing(tcp: Table, from: usize) -> Result<Option<usize>, String> {
    /// Valkey 9.2 has it at 33.
    const MOST_SLOTS: usize = 48;
    let Ok(function) = symbol(c"connTcpSocketIsClosing") else { return Ok(None) };
    // SAFETY: the table is among the server's static variables, and the search ends at the function.
    let slot = (from..MOST_SLOTS).find(|slot| unsafe { tcp.get(*slot) } == function as usize);
    slot.map(Some).ok_or_else(|| "cannot find how this server notices a client that has hung up".into())
}

fn find_offset(replid: &str) -> Result<usize, String> {
    let server = symbol(c"server")? as usize;
    // SAFETY: the search ends at the id, which lies within the variable.
    let is_id = |at: &usize| unsafe { std::slice::from_raw_parts(*at as *const u8, replid.len()) } == replid.as_bytes();
    let id = (server..server + SEARCHED_BYTES)
        .find(is_id)
        .ok_or("cannot find the replication offset in this server's memory")?;
    Ok((id + IDS_BYTES).next_multiple_of(8))
}

impl Layout {
    /// Nine functions from `write` on exist for TCP, and on all servers but Redis 7.0 the next one does not.
    fn check_table(&self) -> Result<(), String> {
        // SAFETY: every known table has these words.
        let has = |slot: usize| unsafe { self.tcp.get(slot) } != 0;
        let write = self.slots.write;
        match (write..write + 9).all(has) && (self.slots.shutdown.is_none() || !has(write + 9)) {
            true => Ok(()),
            false => Err("the connections of this server differ from those that the module knows, so it could not hold \
                          replies back: use a version that docs/compatibility.md lists"
                .into()),
        }
    }
}

/// The end of the replication stream. Any thread may ask.
#[inline]
pub fn stream_offset() -> u64 {
    // SAFETY: an aligned word of a static variable.
    unsafe { (layout().offset as *const u64).read_volatile() }
}

/// Whether the server serves clients in the middle of a command or a load. Any thread may ask.
#[inline]
pub fn is_yielding() -> bool {
    // SAFETY: a static `int`.
    unsafe { (layout().is_yielding as *const c_int).read_volatile() != 0 }
}

impl Table {
    /// # Safety
    /// The table has this slot.
    pub unsafe fn get(self, slot: usize) -> usize {
        (self.0 as *const usize).add(slot).read_volatile()
    }

    /// A thread that finds `function` there gets all that was saved before, if it asks by [`super::saved`].
    ///
    /// # Safety
    /// The table has this slot, and `function` is of its type.
    pub unsafe fn set(self, slot: usize, function: usize) {
        AtomicUsize::from_ptr((self.0 as *mut usize).add(slot)).store(function, Ordering::Release);
    }
}

/// A `struct connection`. A reference lives as long as the hook that has received it, or as the [`Client`] that has lent it.
#[repr(C)]
pub struct Connection(UnsafeCell<[u8; 0]>, PhantomData<*mut ()>);

impl Connection {
    /// # Safety
    /// The connection has a `T` at this byte.
    unsafe fn field<T: Copy>(&self, at: usize) -> T {
        self.0.get().byte_add(at).cast::<T>().read_volatile()
    }

    /// One of the words that all kinds of connections have.
    #[inline]
    fn word(&self, at: usize) -> usize {
        assert!(at < layout().size && at.is_multiple_of(size_of::<usize>()));
        // SAFETY: the position was just checked.
        unsafe { self.field(at) }
    }

    #[inline]
    pub fn table(&self) -> Table {
        Table(self.word(0))
    }

    #[inline]
    pub fn fd(&self) -> c_int {
        // SAFETY: a field of the layout.
        unsafe { self.field(layout().fd) }
    }

    pub fn has_client(&self) -> bool {
        self.word(layout().client) != 0
    }

    /// The client whose commands the server reads from this connection. Other connections have other private data.
    ///
    /// # Safety
    /// The caller is the main thread.
    pub unsafe fn sender(&self) -> Option<Client<'_>> {
        let reads_commands = self.word(layout().write_handler + 8) == layout().read_query;
        // The server's handler takes the private data for a client, which begins with its id.
        let client: *const u64 = self.field(layout().client);
        reads_commands.then(|| Client::at(client.read(), client.cast())).flatten()
    }

    pub fn has_write_handler(&self) -> bool {
        self.word(layout().write_handler) != 0
    }

    fn has_read_handler(&self) -> bool {
        self.word(layout().write_handler + 8) != 0
    }

    /// A word of a TLS connection, counted from the end of the fields that all connections have.
    ///
    /// # Safety
    /// This is a TLS connection, and it has that word.
    pub unsafe fn tls_word(&self, word: usize) -> *mut c_void {
        self.field(layout().size + word * size_of::<usize>())
    }

    /// Clears the flags that say that OpenSSL waits for a TLS connection's socket. With these flags the server would
    /// poll the socket even without a handler.
    ///
    /// # Safety
    /// The connection is one of TCP, of a Unix socket or of TLS, and no other thread uses it.
    unsafe fn forget_tls_wishes(&self) {
        /// `TLS_CONN_FLAG_READ_WANT_WRITE | TLS_CONN_FLAG_WRITE_WANT_READ`.
        const WISHES: c_int = 0b11;
        let layout = layout();
        if self.table() != layout.tcp && self.table() != layout.unix && super::tls::has_known_flags() {
            *self.0.get().byte_add(layout.size).cast::<c_int>() &= !WISHES;
        }
    }

    /// A connection that moves between two threads of Redis 8 has none. The next thread installs its handlers.
    fn has_event_loop(&self) -> bool {
        layout().event_loop.is_none_or(|at| self.word(at) != 0)
    }

    /// A write handler runs before the read handler, or a client that goes on sending could be pinned again first.
    ///
    /// # Safety
    /// `slot` has one of the two setters, and `handler` is 0 or the server's own. No other thread uses the connection.
    unsafe fn set_handler(&self, slot: usize, handler: usize) {
        if self.has_event_loop() {
            transmute::<usize, SetHandler>(self.table().get(slot))(self, handler, c_int::from(handler != 0));
        }
    }
}

thread_local!(static PAUSED: RefCell<Option<BTreeSet<c_int>>> = const { RefCell::new(None) });

/// Runs `work`, during which a thread of Redis 8 stays paused once [`Client::alone`] has paused it. The main thread spins
/// until a thread pauses, and again until it resumes.
pub fn sharing_pauses<T>(work: impl FnOnce() -> T) -> T {
    let Threads::Loops(_, resume) = layout().threads else { return work() };
    if PAUSED.with_borrow(Option::is_some) {
        return work();
    }
    PAUSED.set(Some(BTreeSet::new()));
    let result = work();
    // SAFETY: the main thread has paused each of these once.
    PAUSED.take().into_iter().flatten().for_each(|thread| unsafe { resume(thread) });
    result
}

/// What keeps a [`Client`] from outliving the server's client.
#[derive(Default)]
struct Lending {
    /// The clients that the server has begun to free. Some may be freed already.
    leaving: RefCell<Vec<u64>>,
    /// The id and the address of the last client that was found, because one command looks its client up many times.
    /// Invariant: that client is connected, and is not `leaving`.
    last_found: Cell<Option<(u64, *const c_void)>>,
    is_lent: Cell<bool>,
}

#[inline]
fn lending() -> &'static Lending {
    static LENDING: Locked<Lending> = Locked::new();
    LENDING.get_or_init(Lending::default)
}

impl Lending {
    #[inline]
    fn find(&self, id: u64) -> *const c_void {
        match self.last_found.get() {
            Some((known, pointer)) if known == id => pointer,
            _ => self.ask_server(id),
        }
    }

    fn ask_server(&self, id: u64) -> *const c_void {
        let pointer = symbols::client(id);
        if !pointer.is_null() && !self.leaving.borrow().contains(&id) {
            self.last_found.set(Some((id, pointer)));
        }
        pointer
    }
}

/// A connected client. Outside of `redis/sys/` only a filter has one.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    id: u64,
    pointer: *mut c_void,
    life: PhantomData<&'a ()>,
}

impl<'a> Client<'a> {
    pub fn id(self) -> u64 {
        self.id
    }

    /// The address of the connected client with this id, or null.
    #[inline]
    pub(in crate::redis::sys) fn find(id: u64) -> *const c_void {
        lending().find(id)
    }

    /// Lends the client to `work`, unless it is gone. The internal clients of scripts and modules are not found.
    pub(in crate::redis::sys) fn with<T>(id: u64, work: impl FnOnce(Client) -> T) -> Option<T> {
        let lending = lending();
        // SAFETY: the server has just named this client, and `before_free` lets it free none until `work` returns.
        let client = unsafe { Client::at(id, lending.find(id)) }?;
        let outer = lending.is_lent.replace(true);
        let result = work(client);
        lending.is_lent.set(outer);
        Some(result)
    }

    /// [`Client::with`] and [`Client::alone`] in one.
    pub(in crate::redis::sys) fn with_alone<T>(id: u64, work: impl FnOnce(Client) -> T) -> Option<T> {
        Client::with(id, |client| client.alone(|| work(client)))
    }

    /// As [`Client::with_alone`], for `work` that adds a reply. A client that [`Client::is_leaving`] gets none.
    pub(in crate::redis::sys) fn reply_to(id: u64, work: impl FnOnce(Client)) {
        Client::with_alone(id, |client| (!client.is_leaving()).then(|| work(client)));
    }

    /// To be called when the server is about to free a connected client.
    pub(in crate::redis::sys) fn before_free(id: u64) {
        let Lending { leaving, last_found, is_lent } = lending();
        assert!(!is_lent.get(), "no client is freed while one is lent");
        leaving.borrow_mut().retain(|other| symbols::is_connected(*other));
        leaving.borrow_mut().push(id);
        last_found.take();
    }

    /// Clears the list of leaving clients, because no client is being freed between two turns. A master's client may
    /// come back with the same id, and no event reports that.
    pub(in crate::redis::sys) fn begin_turn() {
        lending().leaving.borrow_mut().clear();
        lending().last_found.take();
    }

    /// Whether the server is freeing the client. Nothing may then put the client into the server's queue of clients to
    /// free, as a failed write or a reply beyond the output limit would: the server would free its node of that queue
    /// twice.
    #[inline]
    pub(in crate::redis::sys) fn is_leaving(self) -> bool {
        lending().leaving.borrow().contains(&self.id)
    }

    /// # Safety
    /// `pointer` is null, or the client `id`, which stays connected for `'a`. The caller has the server's lock.
    pub(in crate::redis::sys) unsafe fn at(id: u64, pointer: *const c_void) -> Option<Client<'a>> {
        (!pointer.is_null()).then_some(Client { id, pointer: pointer.cast_mut(), life: PhantomData })
    }

    pub(in crate::redis::sys) fn pointer(self) -> *mut c_void {
        self.pointer
    }

    #[inline]
    pub(in crate::redis::sys) fn connection(self) -> &'a Connection {
        // SAFETY: a connected client has a connection, which the server frees with it.
        let connection = unsafe { self.pointer.cast::<&Connection>().add(layout().connection).read() };
        assert!(
            connection.word(layout().client) == self.pointer.addr(),
            "a connection points back at its client"
        );
        connection
    }

    /// Whether the server has output for the client that it has not written.
    #[inline]
    pub fn has_replies(self) -> bool {
        // SAFETY: the client is alive.
        unsafe { (layout().has_replies)(self.pointer) != 0 }
    }

    /// The memory of the unwritten output. While an I/O thread writes, the value may be slightly out of date.
    pub(super) fn backlog(self) -> usize {
        // SAFETY: the client is alive, and the function only reads its counters.
        unsafe { (layout().backlog)(self.pointer) }
    }

    /// Makes the server free the client at the end of the turn, and execute none of its further commands.
    pub(in crate::redis::sys) fn free_later(self) {
        if !self.is_leaving() {
            // SAFETY: the client is alive.
            unsafe { (layout().free_later)(self.pointer) };
        }
    }

    /// The I/O thread of Redis 8 that has the client now. Its number is the second byte after the connection.
    #[inline]
    fn thread(self) -> Option<c_int> {
        // SAFETY: the client is alive, and has that field on a server whose threads have loops.
        let number = || unsafe { self.pointer.cast::<u8>().add(25).read_volatile() };
        matches!(layout().threads, Threads::Loops(..))
            .then(number)
            .filter(|number| *number != 0)
            .map(c_int::from)
    }

    /// Keeps the calling client from the I/O threads of Redis 8, once its command is over. They get no client with the flag
    /// `CLIENT_LUA_DEBUG_SYNC`, whose only other effect without `CLIENT_LUA_DEBUG` is that `FLUSHALL SYNC` does not use a
    /// thread either.
    pub(super) fn keep_on_main_thread(self) {
        const LUA_DEBUG_SYNC: u64 = 1 << 26;
        if matches!(layout().threads, Threads::Loops(..)) {
            // SAFETY: the main thread has the client during its command, and on such a server the flags follow the id.
            unsafe { *self.pointer.cast::<u64>().add(1) |= LUA_DEBUG_SYNC };
        }
    }

    /// Runs `work` while no I/O thread uses the client or remembers a place in its output. The caller must not have the
    /// gate's lock, which a thread may need.
    ///
    /// The server closes a client after a failed write, be it an earlier one of a thread, and after the last reply to
    /// `QUIT`. For a client that [`Client::is_leaving`], that is prevented here.
    pub(in crate::redis::sys) fn alone<T>(self, work: impl FnOnce() -> T) -> T {
        if self.is_leaving() {
            // SAFETY: the server takes a client from its threads before it begins to free that client.
            return unsafe { client_flags::as_if_queued(self, || self.without_threads(work)) };
        }
        self.without_threads(work)
    }

    fn without_threads<T>(self, work: impl FnOnce() -> T) -> T {
        // SAFETY: the main thread, a live client, and one of the server's threads.
        unsafe {
            match (&layout().threads, self.thread()) {
                (Threads::Loops(pause, _), Some(thread)) => {
                    return sharing_pauses(|| {
                        if PAUSED.with_borrow_mut(|paused| {
                            paused.as_mut().is_some_and(|paused| paused.insert(thread))
                        }) {
                            pause(thread);
                        }
                        work()
                    });
                }
                (Threads::Jobs(wait), _) => {
                    wait(self.pointer);
                    io_jobs::settle(self);
                }
                _ => {}
            }
        }
        work()
    }

    /// Takes the socket out of the event loop.
    pub(in crate::redis::sys) fn park(self) {
        let (connection, slots) = (self.connection(), &layout().slots);
        // SAFETY: only the gate shuts a connection, and it knows no other kinds.
        self.alone(|| unsafe {
            connection.forget_tls_wishes();
            [slots.set_read_handler, slots.set_write_handler].map(|slot| connection.set_handler(slot, 0))
        });
    }

    /// Lets the server read from the client again, and write the output that has collected.
    pub(in crate::redis::sys) fn resume(self) {
        let (connection, layout) = (self.connection(), layout());
        // SAFETY: the server's own handler, and no thread uses the client.
        self.alone(|| unsafe {
            if !connection.has_read_handler() {
                connection.set_handler(layout.slots.set_read_handler, layout.read_query);
            }
            self.schedule_write();
        });
    }

    /// Writes some of the client's output now, unless the client belongs to a thread of Redis 8.
    pub(super) fn flush(self) {
        if self.thread().is_some() {
            return;
        }
        // SAFETY: no thread uses the client, and the server frees it only later if the write fails.
        self.alone(|| unsafe {
            if !io_jobs::write_between_jobs(self) {
                (layout().write)(self.pointer, c_int::from(self.connection().has_write_handler()));
            }
        });
    }

    /// Makes the server write the client's output.
    ///
    /// # Safety
    /// The caller is within [`Client::alone`].
    #[inline]
    pub(in crate::redis::sys) unsafe fn schedule_write(self) {
        match (self.has_replies(), self.thread()) {
            (false, _) => {}
            (true, Some(_)) => {
                self.connection().set_handler(layout().slots.set_write_handler, layout().send_reply)
            }
            (true, None) => (layout().queue_write)(self.pointer),
        }
    }
}
