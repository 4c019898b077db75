//! Timers on a monotonic clock.
//!
//! The server's module timers use the wall clock, so they fire late or early when that clock is changed. Here they only
//! wake the main thread. Deadlines are checked on a monotonic clock, both then and in every turn of the event loop,
//! which turns several times a second.

use super::{Ctx, Locked, OK, lock};
use redis_module::raw::RedisModuleCtx;
use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::ffi::c_void;
use std::time::{Duration, Instant};

type Call = Box<dyn FnOnce(&Ctx)>;

#[derive(Default)]
struct Timers {
    last: u64,
    /// The pending calls by deadline and number. Each has one server timer, which may fire early or late.
    calls: BTreeMap<(Instant, u64), Call>,
    /// Calls whose server timer has fired. The next turn starts a new timer for those still pending.
    early: Vec<(Instant, u64)>,
}

fn timers() -> RefMut<'static, Timers> {
    static TIMERS: Locked<RefCell<Timers>> = Locked::new();
    TIMERS.get_or_init(RefCell::default).borrow_mut()
}

/// Runs `call` on the main thread, no earlier than `pause` from now.
pub fn after(ctx: &Ctx, pause: Duration, call: impl FnOnce(&Ctx) + 'static) {
    let mut timers = timers();
    timers.last += 1;
    let key = (Instant::now() + pause, timers.last);
    timers.calls.insert(key, Box::new(call));
    wake_for(ctx, key);
}

/// Runs the due calls and restarts timers that fired early. Call this once in each turn of the event loop.
pub fn turn(ctx: &Ctx) {
    run_due(ctx);
    let mut timers = timers();
    for key in std::mem::take(&mut timers.early).into_iter().filter(|key| timers.calls.contains_key(key)) {
        wake_for(ctx, key);
    }
}

/// Runs the due calls, which may schedule further ones.
fn run_due(ctx: &Ctx) {
    if timers().calls.is_empty() {
        return;
    }
    let now = Instant::now();
    let take_due =
        || timers().calls.first_entry().filter(|first| first.key().0 <= now).map(|first| first.remove());
    while let Some(call) = take_due() {
        call(ctx);
    }
}

fn wake_for(ctx: &Ctx, key: (Instant, u64)) {
    // Round up, because a timer that fires early must be started again.
    let pause_ms = key.0.saturating_duration_since(Instant::now()).as_millis() as i64 + 1;
    by_the_server(ctx, pause_ms, move |ctx| {
        run_due(ctx);
        // Do not start a new timer here. The server reads the wall clock once and then fires all timers due by that time.
        // If the clock was set back meanwhile, every new timer would be due at once, in an endless loop.
        timers().early.push(key);
    });
}

/// Runs `call` by a timer of the server, in a context of its own.
pub fn by_the_server<F: FnOnce(&Ctx) + 'static>(ctx: &Ctx, pause_ms: i64, call: F) {
    /// # Safety
    /// The server calls this once, while it holds its global lock. `call` comes from a `Box<F>`.
    unsafe extern "C" fn call_back<F: FnOnce(&Ctx)>(ctx: *mut RedisModuleCtx, call: *mut c_void) {
        Box::from_raw(call.cast::<F>())(Ctx::enter(ctx));
    }
    // SAFETY: the server calls back once.
    unsafe {
        api!(RedisModule_CreateTimer)(
            ctx.pointer(),
            pause_ms,
            Some(call_back::<F>),
            Box::into_raw(Box::new(call)).cast(),
        )
    };
}

/// Makes the event loop turn again at once, and runs `call` in that turn.
pub fn next_turn<F: FnOnce() + 'static>(call: F) {
    /// # Safety
    /// The server calls this once, while it holds its global lock. `call` comes from a `Box<F>`.
    unsafe extern "C" fn call_back<F: FnOnce()>(call: *mut c_void) {
        lock::enter();
        Box::from_raw(call.cast::<F>())();
    }
    lock::assert_held();
    // SAFETY: the server calls back once.
    let result = unsafe {
        api!(RedisModule_EventLoopAddOneShot)(Some(call_back::<F>), Box::into_raw(Box::new(call)).cast())
    };
    assert_eq!(result, OK, "adding a one-shot callback only fails without a callback");
}

pub fn turn_again() {
    next_turn(|| {});
}
