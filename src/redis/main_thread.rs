//! What the module keeps on the server's main thread.

use super::acl::users::Users;
use super::acl::Access;
use super::admin::Tickets;
use super::blocking::Blocked;
use super::digest::Digester;
use super::feed_errors::FeedErrors;
use super::ffi::{self, Context, OwnedText};
use super::follower_reads::FollowerReads;
use super::foreign::Foreign;
use super::forwarding::Forwarding;
use super::gate::Gate;
use super::info::Build;
use super::native_blocking::NativelyBlocked;
use super::quirks::Quirks;
use super::sender;
use super::shutdown::Shutdown;
use super::snapshot::Saver;
use super::symbols;
use super::timers::Timers;
use super::transactions::Transactions;
use super::wait::Waiters;
use crate::node::bridge::Bridge;
use crate::node::clock;
use crate::server::commands::CommandTable;
use crate::server::queued::Queued;
use crate::server::roles::Roles;
use redis_module::raw;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

/// Strings that the filter puts into commands; made once.
pub struct Words {
    pub raft: OwnedText,
    pub raft_denyoom: OwnedText,
    pub effect: OwnedText,
    pub psync: OwnedText,
    pub denied: OwnedText,
    pub acl: OwnedText,
    pub topology: OwnedText,
    pub nothread: OwnedText,
    /// The id of no client.
    pub nobody: OwnedText,
    pub shutdown: OwnedText,
    /// Does nothing.
    pub ping: OwnedText,
}

pub struct MainThread {
    /// For callbacks that are given none.
    pub context: Context,
    pub bridge: Arc<Bridge>,
    pub gate: Gate,
    pub roles: Roles,
    pub access: Access,
    pub table: RefCell<CommandTable>,
    pub waiters: Waiters,
    pub follower_reads: FollowerReads,
    pub users: Users,
    pub transactions: Transactions,
    pub queued: Queued,
    pub forwarding: Forwarding,
    pub blocked: Blocked,
    pub natively_blocked: NativelyBlocked,
    pub foreign: Foreign,
    pub tickets: Tickets,
    pub timers: Timers,
    pub saver: Saver,
    pub digester: Digester,
    pub feed_errors: FeedErrors,
    /// The server's process id: a child that it forks has another.
    pub process: u32,
    pub words: Words,
    pub build: Build,
    /// First word of what the feed sends; taken off by the filter.
    pub feed_token: Vec<u8>,
    /// What the capture link proves itself with.
    pub capture_secret: Vec<u8>,
    pub capture_user: *mut redis_module::raw::RedisModuleUser,
    /// The raft thread has something for this one.
    pub woken: Cell<bool>,
    /// A data command is being executed inside the module. While a slow script is, the server serves other clients inside of it.
    pub executing: Cell<bool>,
    /// A script that may write is being executed, and none of its commands is being mended. True until the turn ends if the server
    /// executes it as it came.
    pub in_script: Cell<bool>,
    /// When the last script of this turn began that the server executes as it came; 0: there was none.
    pub script_began_us: Cell<u64>,
    /// Who has called it.
    pub script_caller: Cell<u64>,
    /// The command that the first filter has let through as a plain one, by its address; 0: none.
    pub passed: Cell<usize>,
    /// Fields of hashes may expire.
    pub has_field_expiry: Cell<bool>,
    pub quirks: Quirks,
    /// Clients to which the server tells when a key changes that they have read, by `CLIENT TRACKING`.
    pub trackers: RefCell<HashSet<u64>>,
    pub shutdown: Shutdown,
    /// What `raft.tls-enabled` was when links were last told.
    pub tls_enabled: Cell<bool>,
    /// The thread that runs the node, until it is joined at shutdown.
    pub raft_thread: RefCell<Option<std::thread::JoinHandle<()>>>,
}

/// No script is slow before: the least value of `busy-reply-threshold` but 0, which means never.
const MIN_BUSY_US: u64 = 1000;

impl MainThread {
    /// The server executes a script as it came.
    pub fn script_begins(&self, caller: u64, may_write: bool) {
        self.script_caller.set(caller);
        self.in_script.set(may_write);
        self.script_began_us.set(clock::now_us());
    }

    /// Nothing is being executed.
    pub fn turn_begins(&self) {
        self.in_script.set(false);
        self.script_began_us.set(0);
        self.script_caller.set(0);
        sender::look_again();
        self.natively_blocked.defer_writes(&self.gate);
    }

    /// To be called before a command during which the server may write to other clients: a script, or a command of another module.
    pub fn prepare_for_yield(&self) {
        self.natively_blocked.hold_served(&self.gate);
        self.gate.protect_all();
    }

    /// While a slow script runs the server protects its caller itself, and lets it go at the end. To be called before it could write to
    /// it: before other commands of this turn, which may be slow as well, and at its end.
    pub fn hold_script_caller(&self) {
        let (caller, began_us) = (self.script_caller.get(), self.script_began_us.get());
        if began_us > 0 && clock::now_us() >= began_us + MIN_BUSY_US && self.gate.holds(caller) {
            symbols::protect(caller);
        }
    }

    /// Whether the server is in the middle of a script that it executes as it came.
    pub fn runs_script(&self) -> bool {
        let is_running = || ffi::context_flags(self.context) & raw::REDISMODULE_CTX_FLAGS_LUA != 0;
        self.script_began_us.get() > 0 && is_running()
    }

    /// Whether what another client sends comes in the middle of a command.
    pub fn is_in_command(&self) -> bool {
        self.executing.get() || self.runs_script()
    }

    /// A key that a command of this client reads inside the module is not tracked: it would never hear of a change.
    pub fn tracks(&self, client: u64) -> bool {
        self.trackers.borrow().contains(&client)
    }
}

struct OnlyMainThread(MainThread);

// SAFETY: `get` is called in callbacks of the server only, all of which run on its main thread (or on a thread
// that holds the server's global lock, which this module never gives up).
unsafe impl Sync for OnlyMainThread {}
// SAFETY: as above; it is made on the main thread at load.
unsafe impl Send for OnlyMainThread {}

static MAIN_THREAD: OnceLock<OnlyMainThread> = OnceLock::new();

/// The state of the module; set before the first callback can run.
pub fn get() -> &'static MainThread {
    &MAIN_THREAD.get().expect("set at load, before anything is registered that can call back").0
}

pub fn set(state: MainThread) {
    assert!(MAIN_THREAD.set(OnlyMainThread(state)).is_ok(), "the module is loaded once");
}
