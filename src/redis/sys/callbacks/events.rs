//! Subscribes to the server's events. The module is never unloaded, so no subscription ends.

use super::{Stateless, conjure, registered};
use crate::redis::sys::api::{Ctx, OK, api, lock};
use crate::redis::sys::output::Client;
use crate::redis::sys::process::{child, crash};
use redis_module::raw::{self, RedisModuleCtx, RedisModuleEvent, RedisModuleInfoCtx};
use std::ffi::{CStr, CString, c_int, c_void};
use std::os::fd::RawFd;

pub enum Event<'a> {
    /// A turn of the event loop ends: the server is about to write to its clients, and to sleep.
    BeforeSleep,
    AfterSleep,
    Cron,
    Connected(u64),
    Disconnected(u64),
    /// The server begins or ends loading a dataset.
    Loading,
    /// Another module was loaded or unloaded.
    ModulesChanged,
    /// `CONFIG SET` has changed these settings, be it the module's own call.
    ConfigChanged(&'a [&'a CStr]),
    /// The server flushes or swaps databases, as the command of this name does.
    DatabasesReplaced(&'static str),
    Shutdown,
}

const EVENTS: [u64; 10] = [
    raw::REDISMODULE_EVENT_FLUSHDB,
    raw::REDISMODULE_EVENT_SWAPDB,
    raw::REDISMODULE_EVENT_LOADING,
    raw::REDISMODULE_EVENT_EVENTLOOP,
    raw::REDISMODULE_EVENT_CRON_LOOP,
    raw::REDISMODULE_EVENT_CLIENT_CHANGE,
    raw::REDISMODULE_EVENT_MODULE_CHANGE,
    raw::REDISMODULE_EVENT_CONFIG,
    raw::REDISMODULE_EVENT_SHUTDOWN,
    raw::REDISMODULE_EVENT_PERSISTENCE,
];

pub fn subscribe<F: Fn(&Ctx, Event) + Stateless>(ctx: &Ctx, _: F) -> Result<(), String> {
    // SAFETY: the callback reads version 1 of each event's data.
    let subscribe = |id| unsafe {
        api!(RedisModule_SubscribeToServerEvent)(
            ctx.pointer(),
            RedisModuleEvent { id, dataver: 1 },
            Some(on_event::<F>),
        ) == OK
    };
    registered(EVENTS.into_iter().all(subscribe))
}

/// # Safety
/// The server calls this for a subscription that was made with an `F`. `data` is that of the event.
unsafe extern "C" fn on_event<F: Fn(&Ctx, Event) + Stateless>(
    ctx: *mut RedisModuleCtx,
    event: RedisModuleEvent,
    part: u64,
    data: *mut c_void,
) {
    let tell = |event: Event<'_>| conjure::<F>()(Ctx::enter(ctx), event);
    match (event.id, part) {
        (raw::REDISMODULE_EVENT_EVENTLOOP, 0) => tell(Event::BeforeSleep),
        (raw::REDISMODULE_EVENT_EVENTLOOP, _) => {
            lock::enter();
            Client::begin_turn();
            tell(Event::AfterSleep);
        }
        (raw::REDISMODULE_EVENT_CRON_LOOP, _) => tell(Event::Cron),
        (raw::REDISMODULE_EVENT_CLIENT_CHANGE, raw::REDISMODULE_SUBEVENT_CLIENT_CHANGE_CONNECTED) => {
            tell(Event::Connected((*data.cast::<raw::RedisModuleClientInfo>()).id))
        }
        (raw::REDISMODULE_EVENT_CLIENT_CHANGE, raw::REDISMODULE_SUBEVENT_CLIENT_CHANGE_DISCONNECTED) => {
            let id = (*data.cast::<raw::RedisModuleClientInfo>()).id;
            lock::enter();
            Client::before_free(id);
            tell(Event::Disconnected(id));
        }
        (raw::REDISMODULE_EVENT_MODULE_CHANGE, _) => tell(Event::ModulesChanged),
        (raw::REDISMODULE_EVENT_CONFIG, _) => {
            let change = &*data.cast::<raw::RedisModuleConfigChange>();
            let name = |at| CStr::from_ptr(*change.config_names.add(at));
            tell(Event::ConfigChanged(&(0..change.num_changes as usize).map(name).collect::<Vec<_>>()));
        }
        (raw::REDISMODULE_EVENT_FLUSHDB, raw::REDISMODULE_SUBEVENT_FLUSHDB_START) => {
            let is_all = (*data.cast::<raw::RedisModuleFlushInfo>()).dbnum == -1;
            tell(Event::DatabasesReplaced(if is_all { "FLUSHALL" } else { "FLUSHDB" }))
        }
        (raw::REDISMODULE_EVENT_SWAPDB, _) => tell(Event::DatabasesReplaced("SWAPDB")),
        (raw::REDISMODULE_EVENT_LOADING, _) => tell(Event::Loading),
        (raw::REDISMODULE_EVENT_SHUTDOWN, _) => tell(Event::Shutdown),
        (raw::REDISMODULE_EVENT_PERSISTENCE, raw::REDISMODULE_SUBEVENT_PERSISTENCE_RDB_START) => {
            child::begins_dump()
        }
        _ => {}
    }
}

/// Calls the closure whenever `fd` is readable. The descriptor should stay open for good.
pub fn on_readable<F: Fn() + Stateless>(fd: RawFd, _: F) -> Result<(), String> {
    /// # Safety
    /// Only the server may call this, as the callback that the enclosing function registers.
    unsafe extern "C" fn call_back<F: Fn() + Stateless>(_: c_int, _: *mut c_void, _: c_int) {
        lock::enter();
        conjure::<F>()();
    }
    lock::assert_held();
    let readable = raw::REDISMODULE_EVENTLOOP_READABLE as c_int;
    // SAFETY: the server checks the descriptor.
    registered(
        unsafe { api!(RedisModule_EventLoopAdd)(fd, readable, Some(call_back::<F>), std::ptr::null_mut()) }
            == OK,
    )
}

/// Names and values.
pub type Fields = Vec<(String, String)>;

/// Adds `INFO raft`. The second closure serves the crash report, on the thread that has crashed, and cannot call the
/// server. The server replaces `#`, `:` and line breaks in values by `_`.
pub fn on_info<F: Fn() -> Fields + Stateless, C: Fn() -> Fields + Stateless>(
    ctx: &Ctx,
    _: F,
    _: C,
) -> Result<(), String> {
    /// # Safety
    /// Only the server may call this, as the callback that the enclosing function registers.
    unsafe extern "C" fn call_back<F: Fn() -> Fields + Stateless, C: Fn() -> Fields + Stateless>(
        ctx: *mut RedisModuleInfoCtx,
        crashes: c_int,
    ) {
        let fields = if crashes == 0 {
            lock::enter();
            conjure::<F>()()
        } else {
            crash::stop_node();
            conjure::<C>()()
        };
        // The section without a name is the one that `INFO raft` shows. The server refuses when it was not asked for.
        if api!(RedisModule_InfoAddSection)(ctx, std::ptr::null()) != OK {
            return;
        }
        for (name, value) in fields {
            if let (Ok(name), Ok(value)) = (CString::new(name), CString::new(value.replace('\0', "_"))) {
                api!(RedisModule_InfoAddFieldCString)(ctx, name.as_ptr(), value.as_ptr());
            }
        }
    }
    // SAFETY: the server copies names and values.
    registered(unsafe { api!(RedisModule_RegisterInfoFunc)(ctx.pointer(), Some(call_back::<F, C>)) } == OK)
}
