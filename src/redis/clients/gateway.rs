//! The subscribers and the caches of a gateway (`gateway/`): collects what they need from the log, and delivers it.

use crate::redis::clients::{Serving, send_away};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, Ctx, How, OwnedStr, timers};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::internals::notifications::{self, Notification};
use crate::redis::sys::internals::{sender, symbols};
use crate::redis::sys::output;
use redisraft_frontend::gate::Gate;
use redisraft_frontend::gateways::notified::{Effect, Notified, View, needs_record};
use redisraft_gateway::{Gateway, Wants};
use redisraft_model::records::notifications::Classes;
use redisraft_model::tap::{Heard, Interest, Listens};
use redisraft_model::time::clock;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A subscription waits at least this long for the leader to log its record. That takes a commit, even if
/// `leader-wait-ms` is 0.
const MIN_WAIT_MS: u64 = 5000;

pub struct Subscribers {
    gateway: Arc<Gateway>,
    /// What each connection has ever subscribed to, the least first.
    wishes: RefCell<BTreeSet<(Listens, u64)>>,
    notified: RefCell<Notified>,
    /// The value that was last passed to `gateway`.
    told: Cell<Wants>,
    /// On Redis 7.0: the clients that have connected while the filter cannot name a sender.
    unnamed: RefCell<BTreeSet<u64>>,
}

impl Subscribers {
    pub fn new(gateway: Arc<Gateway>) -> Subscribers {
        Subscribers {
            gateway,
            wishes: RefCell::default(),
            notified: RefCell::default(),
            told: Cell::default(),
            unnamed: RefCell::default(),
        }
    }

    pub fn connected(&self, client: u64) {
        if !sender::is_known() {
            self.unnamed.borrow_mut().insert(client);
        }
    }

    /// Whether the filter can name the sender of the command that it sees. A gateway's server has no master and runs no
    /// script, so it points to no client but that sender.
    pub fn finds_sender(&self) -> bool {
        self.unnamed.take().into_iter().for_each(sender::learn);
        sender::is_known()
    }

    /// The server is about to subscribe a client, or to turn its tracking on.
    pub fn note(&self, state: &Serving, command: &Filtered) {
        let (word, is_tracking) = (|at| command.word(at), command.has(0, "client"));
        let needs_record = needs_record(word);
        if !self.finds_sender() && (is_tracking || needs_record) {
            // The client connected before the module was loaded, and can be identified only after it reconnects.
            timers::after(state.context, Duration::ZERO, |ctx| {
                send_away::close_clients(
                    ctx,
                    &['P', 't'],
                    0,
                    "a subscriber or cache has connected before the module was loaded",
                )
            });
        }
        let client = command.sender_id();
        if !is_tracking {
            // A client that the filter cannot identify is recorded under id 0, and is never removed.
            self.wishes.borrow_mut().insert((Listens::of(word), client.unwrap_or(0)));
        }
        if let Some(client) = client.filter(|client| needs_record && symbols::is_logged_in(*client)) {
            let wait_us = module_settings::current().leader_wait_ms.max(MIN_WAIT_MS) * 1000;
            let effect = self.notified.borrow_mut().subscribe(view(), client, wait_us);
            carry_out(effect);
        }
        self.tell_wants(state);
    }

    /// Whether the reply to the client's subscription still waits for the leader to log events (A8).
    pub fn holds(&self, client: u64) -> bool {
        self.notified.borrow().holds(client)
    }

    /// The client has disconnected.
    pub fn forget(&self, client: u64) {
        for listens in [Listens::Messages, Listens::ImplicitDeletions] {
            self.wishes.borrow_mut().remove(&(listens, client));
        }
        self.unnamed.borrow_mut().remove(&client);
        let effect = self.notified.borrow_mut().forget(client);
        carry_out(effect);
    }

    /// Tells the gateway what its clients need from the log. Call this at the end of each turn, and before the server
    /// answers a command that needs more (A6, A7).
    pub fn tell_wants(&self, state: &Serving) {
        let notified = self.notified.borrow();
        let wants = Wants {
            listens: self.wishes.borrow().last().map_or(Listens::Nothing, |(listens, _)| *listens),
            interest: Interest {
                keys: !state.tracking.trackers.borrow().is_empty(),
                classes: (!notified.is_empty()).then(notifications::classes),
                awaits_record: notified.awaits_record(),
            },
            barrier: state.follower_reads.last(),
        };
        if self.told.replace(wants) != wants {
            state.follower_reads.set_gateway_has_caches(wants.interest.keys);
            self.gateway.set_wants(wants);
        }
    }

    /// Called from the server's cron.
    pub fn look(&self) {
        let effects = self.notified.borrow_mut().look(view(), has_left);
        carry_out(effects);
    }

    fn on_classes(&self, classes: Classes) {
        let effects = self.notified.borrow_mut().on_classes(view(), classes);
        carry_out(effects);
    }
}

fn view() -> View {
    View { now_us: clock::now_us(), configured: notifications::classes() }
}

fn has_left(client: u64) -> bool {
    api::has_run_all(client) && !api::is_subscribed(client)
}

fn carry_out(effects: impl IntoIterator<Item = Effect>) {
    for effect in effects {
        match effect {
            Effect::Hold(client) => drop(output::with_client(client, Gate::pin)),
            Effect::Release(client) => drop(output::with_client(client, Gate::unpin)),
            Effect::Disconnect(client, _) if has_left(client) => {}
            Effect::Disconnect(client, reason) => output::disconnect([client], reason),
        }
    }
}

/// Delivers messages, notifications and invalidations from the log to this server's clients. On a member, `all` holds
/// only gaps.
pub fn deliver(ctx: &Ctx, state: &Serving, all: Vec<Heard>) {
    for heard in all {
        match heard {
            Heard::Message { is_sharded, channel, payload } => {
                let name: &[u8] = if is_sharded { b"SPUBLISH" } else { b"PUBLISH" };
                ctx.call_words(How::PLAIN, &[name, &channel, &payload]);
            }
            Heard::ImplicitDeletion { database, deletion, key } => {
                let notification =
                    Notification { database: database as i32, event: deletion.event(), key: &key };
                notifications::tell_clients(deletion.class(), &notification)
            }
            Heard::Notification { class, database, event, key } => {
                let notification = Notification { database: database as i32, event: &event, key: &key };
                notifications::tell_clients_of(class, &notification)
            }
            Heard::Classes(classes) => state.gateway.iter().for_each(|it| it.on_classes(classes)),
            Heard::Keys(keys) => keys.iter().for_each(|key| ctx.signal_modified(0, &OwnedStr::new(key))),
            Heard::AllKeys => symbols::invalidate_all_keys(),
            Heard::Gap => {
                send_away::close_clients(ctx, &['P'], 0, super::listeners::MISSED_MESSAGES);
                state.gateway.iter().for_each(|it| it.on_classes(Classes::NONE));
            }
        }
    }
}
