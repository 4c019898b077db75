//! The module's state, which the entry points hand out in parts.

use crate::redis::admin::Admin;
use crate::redis::clients::Serving;
use crate::redis::dataset::digest::Digester;
use crate::redis::dataset::recording::Recording;
use crate::redis::filter::Filter;
use crate::redis::introspection::Views;
use crate::redis::sys::api::Locked;
use crate::redis::sys::api::users::ModuleUser;
use nix::sys::eventfd::EventFd;
use redisraft_frontend::keyspace::key_states::StateReader;
use redisraft_model::bridge::Bridge;
use std::cell::{Cell, RefCell};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

pub struct MainThread {
    pub serving: &'static Serving,
    pub admin: &'static Admin,
    pub views: Views,
    pub digester: Digester,
    pub state_reader: StateReader,
    pub recording: Recording,
    pub filter: Filter,
    pub capture_user: ModuleUser,
    /// The address that this node announces.
    pub address: String,
    /// Other threads wake the main thread by this.
    pub waker: &'static EventFd,
    /// It has been woken, so messages may be waiting.
    pub woken: Cell<bool>,
    /// The event loop has turned.
    pub has_begun: Cell<bool>,
    /// The thread that runs the node, until it is joined at shutdown.
    pub raft_thread: RefCell<Option<JoinHandle<()>>>,
}

static MAIN_THREAD: Locked<MainThread> = Locked::new();
/// For the crash report, which any thread may write.
pub static BRIDGE: OnceLock<Arc<Bridge>> = OnceLock::new();

#[inline]
pub fn get() -> &'static MainThread {
    MAIN_THREAD.get().expect("set at load, before anything is registered that can call back")
}

pub fn set(state: MainThread) -> &'static MainThread {
    assert!(BRIDGE.set(state.serving.bridge.clone()).is_ok(), "the module is loaded once");
    MAIN_THREAD.get_or_init(|| state)
}
