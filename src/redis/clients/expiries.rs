//! Ends the times to live of watched keys on time. `frontend/keyspace/expiries.rs` decides.

use crate::redis::clients::Serving;
use crate::redis::sys::api::expiry::{self, Cursor};
use crate::redis::sys::api::info::Section;
use crate::redis::sys::api::{Ctx, timers};
use crate::redis::sys::internals::notifications::Notification;
use redisraft_frontend::keyspace::expiries::{Dataset, Expiries};
use redisraft_model::bridge::Epoch;
use redisraft_model::effects::sieve::Clue;
use redisraft_model::time::clock;
use std::cell::{Cell, RefCell};
use std::ffi::CString;
use std::time::Duration;

#[derive(Default)]
pub struct Watched {
    expiries: RefCell<Expiries>,
    cursor: Cursor,
    /// The leadership in which the timers were made, unless keys have come without events since.
    epoch: Cell<Option<Epoch>>,
    /// A timer will call [`step`].
    is_running: Cell<bool>,
}

impl Watched {
    /// Whether [`Watched::on_event`] needs the generic keyspace events.
    pub fn needs_events(&self) -> bool {
        self.is_running.get()
    }

    pub fn on_event(&self, &Notification { database, event, key }: &Notification) {
        // The events during a step are those of its own deletions, or of what other modules do about them.
        if let Ok(mut expiries) = self.expiries.try_borrow_mut()
            && self.epoch.get().is_some()
        {
            expiries.on_event(database as u32, event, key);
        }
    }

    pub fn databases_replaced(&self) {
        self.epoch.take();
    }
}

pub fn on_clues(ctx: &Ctx, state: &'static Serving, clues: Vec<Clue>) {
    state.watched.expiries.borrow_mut().on_clues(clues, clock::now_us());
    if !state.watched.is_running.replace(true) {
        timers::after(ctx, Duration::ZERO, move |ctx| step(ctx, state));
    }
}

fn step(ctx: &Ctx, state: &'static Serving) {
    let (watched, epoch) = (&state.watched, state.gate.leads().then(|| state.gate.epoch()));
    let mut expiries = watched.expiries.borrow_mut();
    if watched.epoch.replace(epoch) != epoch {
        expiries.start_over();
    }
    let dataset = (epoch.is_some() && state.can_write()).then_some(Leader { ctx, cursor: &watched.cursor });
    let pause_ms = expiries.step(dataset.as_ref(), expiry::now_ms(), clock::now_us());
    watched.is_running.set(!expiries.is_idle());
    if watched.is_running.get() {
        timers::after(ctx, Duration::from_millis(pause_ms), move |ctx| step(ctx, state));
    }
}

struct Leader<'c> {
    ctx: &'c Ctx,
    cursor: &'c Cursor,
}

impl Leader<'_> {
    /// Returns `None` if this server lacks the database, which another member may have.
    fn in_database<T>(&self, database: u32, work: impl FnOnce() -> T) -> Option<T> {
        let database = i32::try_from(database).ok()?;
        self.ctx.in_database(database, || (self.ctx.selected_database() == database).then(work))
    }
}

impl Dataset for Leader<'_> {
    fn look(&self, database: u32, key: &[u8]) -> Option<u64> {
        self.in_database(database, || expiry::look(self.ctx, key))?
    }

    fn has_expiring_keys(&self, database: u32) -> bool {
        let name = CString::new(format!("db{database}")).expect("a number has no zero byte");
        let line: Option<String> = Section::of(self.ctx, c"keyspace").field(&name);
        line.is_some_and(|line| !line.split(',').any(|field| field == "expires=0"))
    }

    fn begin_scan(&self) {
        self.cursor.restart();
    }

    fn scan(&self, database: u32, each: &mut dyn FnMut(&[u8])) -> bool {
        self.in_database(database, || self.cursor.scan(self.ctx, each)) == Some(true)
    }
}
