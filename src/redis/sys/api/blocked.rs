//! Blocked clients. One table owns them, so each is unblocked exactly once: by [`Blocked::wake`], by [`Blocked::answer`],
//! or when it disconnects. A handle that has outlived its wait does nothing.
//!
//! The server's own timeout is not used for these: a client that times out in the turn in which it is also unblocked
//! would be unblocked twice.

use super::{Ctx, Done, ERR, Locked, OK, Str, lock};
use crate::redis::sys::internals::client_flags;
use redis_module::raw::{RedisModuleBlockedClient, RedisModuleCtx, RedisModuleString};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell, RefMut};
use std::ffi::{c_int, c_void};
use std::rc::Rc;

type Argv = *mut *mut RedisModuleString;
type Then = Box<dyn FnOnce(&Ctx, &[&Str]) -> Done>;

/// One wait of a client. Earlier waits compare as less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Blocked {
    number: u64,
    pointer: *mut RedisModuleBlockedClient,
}

#[derive(Default)]
struct Table {
    /// The number of each wait that the server has not finished, and whether it is over for the module.
    waits: FxHashMap<*mut RedisModuleBlockedClient, (u64, bool)>,
    last: u64,
    waking: usize,
}

/// The private data of a client that is unblocked.
struct Woken(Blocked, Cell<Option<Then>>);

fn table() -> RefMut<'static, Table> {
    static TABLE: Locked<RefCell<Table>> = Locked::new();
    TABLE.get_or_init(RefCell::default).borrow_mut()
}

/// Whether the server has yet to finish with a client that was woken.
pub fn are_waking() -> bool {
    table().waking > 0
}

/// Many releases of Valkey since 8.1 refuse to block a subscriber for a module, although their own commands block one.
///
/// # Safety
/// `block` only blocks the client of `ctx`, and returns null if the server refuses.
unsafe fn even_a_subscriber(
    ctx: &Ctx,
    block: impl Fn() -> *mut RedisModuleBlockedClient,
) -> *mut RedisModuleBlockedClient {
    match block() {
        refused if refused.is_null() => {
            client_flags::as_if_unsubscribed(ctx.client_id(), block).unwrap_or(refused)
        }
        blocked => blocked,
    }
}

impl Blocked {
    /// Blocks the calling client. Returns `None` if the server refuses.
    pub fn new(ctx: &Ctx) -> Option<Blocked> {
        if !ctx.can_block() {
            return None;
        }
        // SAFETY: the callbacks take the private data that `unblock` gives.
        let pointer = unsafe {
            let block = || api!(RedisModule_BlockClient)(ctx.pointer(), Some(resume), None, Some(finish), 0);
            let pointer = even_a_subscriber(ctx, block).as_mut()?;
            api!(RedisModule_SetDisconnectCallback)(pointer, Some(disconnected));
            pointer as *mut _
        };
        let mut table = table();
        table.last += 1;
        let number = table.last;
        table.waits.insert(pointer, (number, false));
        Some(Blocked { number, pointer })
    }

    /// Whether the client is connected, and has not been woken.
    pub fn is_waiting(self) -> bool {
        table().waits.get(&self.pointer) == Some(&(self.number, false))
    }

    /// Whether the server has not finished this wait, be it over for the module.
    pub fn is_blocked(self) -> bool {
        table().waits.get(&self.pointer).is_some_and(|(number, _)| *number == self.number)
    }

    /// Unblocks the client. The server calls `then` with its command at the end of the turn, if it is still connected.
    pub fn wake(self, then: impl FnOnce(&Ctx, &[&Str]) -> Done + 'static) {
        if self.take() {
            self.unblock(Some(Box::new(then)));
        }
    }

    /// Unblocks the client without a reply.
    pub fn release(self) {
        if self.take() {
            self.unblock(None);
        }
    }

    /// Lets `reply` answer now, and unblocks the client. Returns `false` if it no longer waits.
    pub fn answer(self, reply: impl FnOnce(&Ctx) -> Done) -> bool {
        self.attend(|ctx| Some(reply(ctx)))
    }

    /// As [`Blocked::answer`], but the client goes on waiting if `reply` returns `None`.
    pub fn attend(self, reply: impl FnOnce(&Ctx) -> Option<Done>) -> bool {
        let is_taken = self.take();
        if is_taken {
            // SAFETY: the client stays blocked until the context is freed. The global lock is neither taken nor given up.
            let done = unsafe {
                let ctx = api!(RedisModule_GetThreadSafeContext)(self.pointer);
                let done = reply(Ctx::enter(ctx));
                api!(RedisModule_FreeThreadSafeContext)(ctx);
                done
            };
            match done {
                Some(Done) => self.unblock(None),
                None => drop(table().waits.insert(self.pointer, (self.number, false))),
            }
        }
        is_taken
    }

    /// Returns `true` to the one caller that must unblock the client.
    fn take(self) -> bool {
        let is_waiting = self.is_waiting();
        if is_waiting {
            table().waits.insert(self.pointer, (self.number, true));
        }
        is_waiting
    }

    fn unblock(self, then: Option<Then>) {
        table().waking += 1;
        let woken = Box::into_raw(Box::new(Woken(self, Cell::new(then))));
        // SAFETY: the wait was taken just now; `finish` frees the data.
        unsafe { api!(RedisModule_UnblockClient)(self.pointer, woken.cast()) };
    }
}

/// # Safety
/// The server calls this with the command of a client that [`Blocked::unblock`] has unblocked.
unsafe extern "C" fn resume(ctx: *mut RedisModuleCtx, argv: Argv, argc: c_int) -> c_int {
    let woken = &*api!(RedisModule_GetBlockedClientPrivateData)(ctx).cast::<Woken>();
    woken.1.take().map(|then| Str::with_all(argv, argc, |words| then(Ctx::enter(ctx), words)));
    OK
}

/// # Safety
/// The server calls this once, while it holds its global lock. `woken` comes from a `Box<Woken>`.
unsafe extern "C" fn finish(_: *mut RedisModuleCtx, woken: *mut c_void) {
    lock::enter();
    let woken = Box::from_raw(woken.cast::<Woken>());
    let mut table = table();
    table.waits.remove(&woken.0.pointer);
    table.waking -= 1;
}

/// The server wants a client that has left to be unblocked all the same.
///
/// # Safety
/// The server calls this while it holds its global lock.
unsafe extern "C" fn disconnected(_: *mut RedisModuleCtx, pointer: *mut RedisModuleBlockedClient) {
    lock::enter();
    let number = table().waits.get(&pointer).map(|(number, _)| *number);
    if let Some(number) = number {
        Blocked { number, pointer }.release();
    }
}

/// A command that waits for keys. The server owns it, and drops it when the wait is over.
pub trait WaitsForKeys {
    /// One of the keys has changed. Returns whether the client is answered.
    fn ready(&self, ctx: &Ctx, key: &Str) -> bool;
    /// The timeout has expired, or `CLIENT UNBLOCK` has ended the wait.
    fn timed_out(&self, ctx: &Ctx) -> Done;
}

/// Blocks the calling client on `keys`. A timeout of 0 is none. Returns `false` if the server refuses.
pub fn on_keys<W: WaitsForKeys + 'static>(ctx: &Ctx, keys: &[&Str], timeout_ms: i64, wait: W) -> bool {
    /// The callback keeps the wait alive, whatever it makes the server do.
    ///
    /// # Safety
    /// `ctx` is that of a callback for a client that `on_keys` has blocked with a `W`.
    unsafe fn of<W>(ctx: *mut RedisModuleCtx) -> Rc<W> {
        let wait = api!(RedisModule_GetBlockedClientPrivateData)(ctx).cast::<W>();
        Rc::increment_strong_count(wait);
        Rc::from_raw(wait)
    }
    /// # Safety
    /// The server calls this for a client that `on_keys` has blocked with a `W`.
    unsafe extern "C" fn ready<W: WaitsForKeys>(ctx: *mut RedisModuleCtx, _: Argv, _: c_int) -> c_int {
        let key = Str::at(api!(RedisModule_GetBlockedClientReadyKey)(ctx));
        if of::<W>(ctx).ready(Ctx::enter(ctx), key) { OK } else { ERR }
    }
    /// # Safety
    /// The server calls this for a client that `on_keys` has blocked with a `W`.
    unsafe extern "C" fn timed_out<W: WaitsForKeys>(ctx: *mut RedisModuleCtx, _: Argv, _: c_int) -> c_int {
        of::<W>(ctx).timed_out(Ctx::enter(ctx));
        OK
    }
    /// # Safety
    /// The caller has the server's lock, and gives up the `Rc<W>` that `wait` comes from.
    unsafe extern "C" fn free<W>(_: *mut RedisModuleCtx, wait: *mut c_void) {
        lock::enter();
        drop(Rc::from_raw(wait.cast::<W>()));
    }
    if !ctx.can_block() {
        return false;
    }
    let ((keys, count), wait) = (Str::vector(keys), Rc::into_raw(Rc::new(wait)).cast_mut().cast());
    // SAFETY: the server takes references to the keys. It frees the private data once, unless it refuses.
    unsafe {
        let block = api!(RedisModule_BlockClientOnKeys);
        let blocked = even_a_subscriber(ctx, || {
            block(
                ctx.pointer(),
                Some(ready::<W>),
                Some(timed_out::<W>),
                Some(free::<W>),
                timeout_ms,
                keys,
                count,
                wait,
            )
        });
        if blocked.is_null() {
            free::<W>(ctx.pointer(), wait);
        }
        !blocked.is_null()
    }
}
