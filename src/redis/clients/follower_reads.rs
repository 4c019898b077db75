//! Reads on a follower, for connections that have sent `READONLY`.
//!
//! The client is blocked until `RAFT.READ` in the feed executes its command. The command therefore runs at one position
//! of the log, and with the master's view of expiry: a key that has expired by this machine's clock stays visible until
//! the leader's `DEL` arrives. Otherwise a follower whose clock is ahead could hide a key that the leader still shows
//! to other clients. A read whose data the leader may take for expired is an exception: see
//! `frontend/dispatch/expiring_reads.rs`.
//!
//! Later reads of a pipeline share the confirmation of the first read: see `frontend/dispatch/pipelined_reads.rs`.
//!
//! Invariant: a client's socket is not read from the start of its wait to the end of its confirmation.
//!
//! Invariant: these clients are blocked only while this node follows, because `REPLICAOF` fails every blocked client.

use crate::redis::acl;
use crate::redis::clients::{Serving, calls, slots, wait};
use crate::redis::config::module_settings;
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::info::Section;
use crate::redis::sys::api::users::{self, User};
use crate::redis::sys::api::{self, Ctx, Done, OwnedStr, Str, timers};
use crate::redis::sys::internals::values::{Databases, Functions};
use crate::redis::sys::internals::{client_flags, symbols};
use crate::redis::sys::output::Unread;
use redisraft_frontend::command_table::Known;
use redisraft_frontend::dispatch::expiring_reads::{self, Fact, TimesToLive, View};
use redisraft_frontend::dispatch::pipelined_reads::{Value, may_run_now};
use redisraft_model::bridge::Bridge;
use redisraft_model::dataset::slices::Kind;
use redisraft_model::server::version::Server;
use redisraft_model::status::preflight::Ineligibility;
use rustc_hash::FxHashMap;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The minimum timeout of a read, regardless of `leader-wait-ms`, because a read needs a round trip to the leader.
const MIN_WAIT_MS: u64 = 100;

/// A command that waits for its turn in the feed.
struct Pending {
    number: u64,
    client: u64,
    blocked: Blocked,
    unread: Unread,
    words: Vec<OwnedStr>,
    database: i32,
    user: User,
    deadline: Instant,
}

impl Pending {
    /// Starts the command again, without a second wait.
    fn start_over(self, state: &'static Serving) {
        self.unread.release();
        self.blocked.wake(wait::again(state));
    }
}

#[derive(Default)]
pub struct FollowerReads {
    server: Option<Server>,
    /// `None` if the module cannot inspect this server's keys without side effects.
    functions: OnceCell<Option<Functions>>,
    /// The clients whose buffered input is covered by the leader's confirmation from their last wait.
    confirmed: RefCell<FxHashMap<u64, (Blocked, Unread)>>,
    is_between_entries: Cell<bool>,
    /// A database, and whether a field of a hash in it has a time to live. Cached until the feed continues.
    field_expiry: Cell<Option<(i32, bool)>>,
    /// In order of their numbers.
    pending: RefCell<VecDeque<Pending>>,
    last: Cell<u64>,
    /// The number of the last read that was reported to the raft thread.
    told: Cell<u64>,
    /// The number of the last read that the feed has reached.
    reached: Cell<u64>,
    /// The main thread's last change of role made the server a replica of the feed.
    following: Cell<bool>,
    /// The server is a gateway whose clients track keys. It passes barriers without a feed.
    gateway_has_caches: Cell<bool>,
    timer_runs: Cell<bool>,
    served: Cell<u64>,
}

impl FollowerReads {
    pub fn new(server: Option<Server>) -> FollowerReads {
        FollowerReads { server, ..FollowerReads::default() }
    }

    pub fn served(&self) -> u64 {
        self.served.get()
    }

    pub fn is_following(&self) -> bool {
        self.following.get()
    }

    /// Answers a confirmed read, or blocks the client until the feed executes its command. Returns `None` if the client
    /// cannot be blocked.
    pub fn ask(&self, ctx: &Ctx, state: &'static Serving, command: &[&Str], known: &Known) -> Option<Done> {
        if let Some(refusal) = acl::refusal(ctx, command) {
            return Some(ctx.reply_error(&refusal));
        }
        let client = ctx.client_id();
        let is_confirmed = self.confirmed.borrow().contains_key(&client);
        if is_confirmed && self.may_run_now(ctx, command, known) && !is_fenced(state, command) {
            self.served.set(self.served.get() + 1);
            let is_answered =
                state.slots.checker.is_on() && slots::answer_read(ctx, state, command).is_some();
            return Some(if is_answered {
                Done
            } else {
                ctx.reply_result(calls::call_in_feed(ctx, state, command))
            });
        }
        self.end_confirmation(client);
        let user = users::name_of(client).and_then(User::named)?;
        let blocked = Blocked::new(ctx)?;
        let wait_ms = module_settings::current().leader_wait_ms.max(MIN_WAIT_MS);
        let number = self.last.get() + 1;
        self.last.set(number);
        self.pending.borrow_mut().push_back(Pending {
            number,
            client,
            blocked,
            unread: Unread::new(client),
            words: command.iter().map(|word| OwnedStr::new(word.bytes())).collect(),
            database: ctx.selected_database(),
            user,
            deadline: Instant::now() + Duration::from_millis(wait_ms),
        });
        self.run_timer(ctx, state);
        Some(Done)
    }

    fn functions(&self, ctx: &Ctx) -> Option<&Functions> {
        self.functions.get_or_init(|| Functions::find(ctx, self.server?).ok()).as_ref()
    }

    fn may_run_now(&self, ctx: &Ctx, command: &[&Str], known: &Known) -> bool {
        let Some(functions) = self.functions(ctx) else { return false };
        let (databases, database) = (Databases::new(ctx, functions), ctx.selected_database());
        let value = |key: &Str| {
            let open = databases.key(database as u32, key.bytes())?.open()?;
            Some(Value {
                time_to_live_ms: open.time_to_live_ms(),
                has_fields: matches!(open.shape().kind, Kind::Hash | Kind::Set),
            })
        };
        let fields_expire = || self.fields_expire(ctx, database);
        let values = keys_of(ctx, command, known).into_iter().map(value);
        may_run_now(known, self.is_between_entries.get(), values, fields_expire)
    }

    /// How a read is served at this position of the feed.
    fn view(&self, ctx: &Ctx, state: &'static Serving, read: &Pending) -> View {
        let command = OwnedStr::borrow_all(&read.words);
        if is_fenced(state, &command) {
            return View::AtLeader;
        }
        let (known, functions) = (state.look_up(&command), self.functions(ctx));
        let keys = keys_of(ctx, &command, &known);
        let is = |fact| match fact {
            Fact::Forwards => module_settings::current().forwards(),
            Fact::TakesRedirection => state.clients.get(read.client).is_readonly,
            Fact::CanHide => {
                functions.is_some()
                    && api::is_since_7_2()
                    && !(known.is_script || known.is_foreign)
                    && !state.bridge.findings.has_ineligibility(Ineligibility::Clock)
            }
        };
        let Some(functions) = functions else {
            let field_ms = (!keys.is_empty() && self.fields_expire(ctx, read.database)).then_some(0);
            return expiring_reads::view([TimesToLive { key_ms: None, field_ms }].into_iter(), is);
        };
        let databases = Databases::new(ctx, functions);
        let times = |key: &Str| {
            let open = databases.key(read.database as u32, key.bytes())?.open()?;
            Some(TimesToLive { key_ms: open.time_to_live_ms(), field_ms: open.field_time_to_live_ms() })
        };
        ctx.in_database(read.database, || expiring_reads::view(keys.into_iter().filter_map(times), is))
    }

    fn fields_expire(&self, ctx: &Ctx, database: i32) -> bool {
        let known = self.field_expiry.get().filter(|(known, _)| *known == database);
        let (_, expire) = known.unwrap_or_else(|| (database, Section::has_field_expiry(ctx, database)));
        self.field_expiry.set(Some((database, expire)));
        expire
    }

    #[inline]
    pub fn feed_is_in_entry(&self) {
        self.is_between_entries.set(false);
    }

    pub fn feed_is_between_entries(&self) {
        self.is_between_entries.set(true);
        self.field_expiry.set(None);
    }

    /// The client's next read needs a new confirmation.
    pub fn end_confirmation(&self, client: u64) {
        let ended = self.confirmed.borrow_mut().remove(&client);
        ended.into_iter().for_each(|(_, unread)| unread.release());
    }

    /// Ends the confirmations of the clients that the server has unblocked, as it has run their input by now.
    pub fn begin_turn(&self) {
        let mut confirmed = self.confirmed.borrow_mut();
        if !confirmed.is_empty() {
            let ended = confirmed.extract_if(|_, (blocked, _)| !blocked.is_blocked());
            ended.for_each(|(_, (_, unread))| unread.release());
        }
    }

    /// Asks for a read barrier, and returns its number. Returns `None` unless the server follows, or is a gateway with
    /// caches.
    pub fn ask_for_barrier(&self) -> Option<u64> {
        (self.following.get() || self.gateway_has_caches.get()).then(|| {
            self.last.set(self.last.get() + 1);
            self.last.get()
        })
    }

    pub fn set_gateway_has_caches(&self, has_caches: bool) {
        self.gateway_has_caches.set(has_caches);
    }

    /// A gateway has passed the barriers up to this one.
    pub fn pass(&self, barrier: u64) {
        self.reached.set(barrier);
    }

    pub fn last(&self) -> u64 {
        self.last.get()
    }

    pub fn reached(&self) -> u64 {
        self.reached.get()
    }

    /// Sends the raft thread one request for all reads of this turn of the event loop.
    pub fn tell(&self, bridge: &Bridge) {
        if self.told.replace(self.last.get()) != self.last.get() {
            bridge.want_reads(self.last.get());
        }
    }

    pub fn follows(&self) {
        self.following.set(true);
    }

    /// Called when the server becomes a master. Pending reads start over, and are executed or redirected.
    pub fn stops_following(&self, state: &'static Serving) {
        self.following.set(false);
        self.wake_all(state);
    }

    /// Makes all pending reads start over, without waiting a second time.
    pub fn wake_all(&self, state: &'static Serving) {
        for pending in self.pending.take() {
            pending.start_over(state);
        }
        self.confirmed.take().into_values().for_each(|(_, unread)| unread.release());
        state.foreign.restart_reads(state);
    }

    fn take_due(&self, is_due: impl Fn(&Pending) -> bool) -> Option<Pending> {
        let mut pending = self.pending.borrow_mut();
        let due = pending.front().is_some_and(is_due);
        due.then(|| pending.pop_front()).flatten()
    }

    /// Starts the timer for the oldest pending read, unless it is running.
    fn run_timer(&self, ctx: &Ctx, state: &'static Serving) {
        let Some(deadline) = self.pending.borrow().front().map(|read| read.deadline) else { return };
        if self.timer_runs.replace(true) {
            return;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        timers::after(ctx, left, move |ctx| {
            let (reads, now) = (&state.follower_reads, Instant::now());
            while let Some(late) = reads.take_due(|read| read.deadline <= now) {
                late.start_over(state); // a leader may be known, though none answered
            }
            reads.timer_runs.set(false);
            reads.run_timer(ctx, state);
        });
    }
}

/// `RAFT.READ <through>`, sent by the feed: executes the pending reads up to this number.
pub fn execute_through(ctx: &Ctx, state: &'static Serving, through: u64) {
    let reads = &state.follower_reads;
    reads.reached.set(through);
    slots::read_if_stale(state);
    reads.feed_is_between_entries();
    // The feed may be closed while a slow script runs, and its client must outlive this command.
    symbols::shield(ctx.client_id(), || {
        while let Some(read) = reads.take_due(|read| read.number <= through) {
            let serve = || read.blocked.attend(|ctx| execute(ctx, state, &read));
            let is_served = match reads.view(ctx, state, &read) {
                View::AsLogged => serve(),
                View::ByOwnClock => client_flags::as_if_no_master(ctx, serve),
                View::AtLeader => {
                    read.start_over(state);
                    continue;
                }
            };
            reads.served.set(reads.served.get() + u64::from(is_served));
            match is_served && !read.blocked.is_waiting() {
                true => drop(reads.confirmed.borrow_mut().insert(read.client, (read.blocked, read.unread))),
                false => read.unread.release(),
            }
        }
    });
    if !reads.confirmed.borrow().is_empty() {
        timers::turn_again(); // these clients are not read before the next turn
    }
}

fn keys_of<'w>(ctx: &Ctx, command: &[&'w Str], known: &Known) -> Vec<&'w Str> {
    match known.keys(command.len()) {
        Some(positions) => positions.map(|at| command[at]).collect(),
        None => ctx.keys(command),
    }
}

fn is_fenced(state: &'static Serving, command: &[&Str]) -> bool {
    state.slots.checker.is_on() && state.slots.checker.is_fenced(slots::span_of(state, command))
}

/// Returns `None` if a thread of another module answers later. It sees this entry of the log, or a later committed one.
fn execute(ctx: &Ctx, state: &'static Serving, read: &Pending) -> Option<Done> {
    let words = OwnedStr::borrow_all(&read.words);
    // The user's rights may have changed while it waited. Redis 7.0 would crash if the call itself refused the command.
    let call = || {
        acl::refusal_for(&read.user, ctx, &words).map_or(Ok(()), Err)?;
        let is_answered = state.slots.checker.is_on() && slots::answer_read(ctx, state, &words).is_some();
        (!is_answered).then(|| calls::call_in_feed(ctx, state, &words)).transpose()
    };
    match read.user.lend(ctx, call).unwrap_or_else(|| Err("NOPERM this user has been deleted".into())) {
        Ok(Some(promise)) if promise.is_promise() => {
            state.foreign.wait_for_read(read.blocked, promise);
            None
        }
        result => Some(result.transpose().map_or(Done, |result| ctx.reply_result(result))),
    }
}
