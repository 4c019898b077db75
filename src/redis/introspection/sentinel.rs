//! Sentinel clients on the data port: the `SENTINEL` command and its events.

use crate::redis::clients::wait::{self, Attempt};
use crate::redis::clients::{Serving, gate, send_away};
use crate::redis::config::module_settings;
use crate::redis::introspection::{current_status, topology};
use crate::redis::sys::api::{Ctx, Done, Str, client_list, timers};
use redisraft_frontend::gate::{Message, Origin};
use redisraft_introspection::sentinel::events::Observer;
use redisraft_introspection::sentinel::views::{Port, View};
use redisraft_introspection::sentinel::{Asker, PROBE_TIME};
use redisraft_model::bridge::Bridge;
use redisraft_model::settings::SentinelClients;
use redisraft_model::status::Role;
use redisraft_model::time::clock;
use redisraft_text::echo;
use std::cell::{Cell, RefCell};

/// How often the status is searched for events other than a new leader.
const OBSERVE_PERIOD_US: u64 = 100_000;
#[derive(Default)]
pub struct Sentinel {
    observer: RefCell<Observer>,
    observed_us: Cell<u64>,
    /// The last term in which this node was elected.
    led_term: Cell<u64>,
}

/// `words`: `SENTINEL` and its arguments.
pub fn run(ctx: &Ctx, state: &'static Serving, words: &[&Str], attempt: Attempt) -> Done {
    let arguments: Vec<&[u8]> = words[1..].iter().map(|word| word.bytes()).collect();
    if topology::looks(state, Some(ctx.client_id())).is_plain {
        let shown: String = arguments.iter().take(8).map(|word| format!("'{}' ", echo(word))).collect();
        let name = echo(words[0].bytes());
        return ctx.reply_error(&format!("ERR unknown command '{name}', with args beginning with: {shown}"));
    }
    let (status, settings) = (current_status(&state.bridge), module_settings::current());
    let answer = View { status: &status, settings: &settings, port: Port::Data }.answer(&arguments);
    send_away::exempt(&state.clients, ctx.client_id());
    if matches!(words, [_, word] if word.is("masters")) {
        state.clients.change(ctx.client_id(), |client| client.library.asks_for_masters());
    }
    match Asker::of(&arguments, &answer) {
        Asker::SentinelClient => state.bridge.note_sentinel_clients(),
        Asker::Unknown if !state.bridge.has_sentinel_clients() => judge_later(ctx, state),
        Asker::Unknown | Asker::Other => {}
    }
    wait::reply_or_wait(ctx, state, (answer, attempt), move |ctx, words| {
        run(ctx, state, words, Attempt::Last)
    })
}

/// Takes the calling client for a Sentinel client if it stays connected and sends no other command: see [`Asker::Unknown`].
fn judge_later(ctx: &Ctx, state: &'static Serving) {
    let client = ctx.client_id();
    timers::after(ctx, PROBE_TIME, move |ctx| {
        if client_list::one(ctx, client).is_some_and(|client| client.command == "sentinel") {
            state.bridge.note_sentinel_clients();
        }
    });
}

impl Sentinel {
    pub fn begin_turn(&self, ctx: &Ctx, bridge: &Bridge) {
        if bridge.has_sentinel_clients() && clock::now_us() >= self.observed_us.get() + OBSERVE_PERIOD_US {
            self.publish_events(ctx, bridge);
        }
    }

    pub fn leader_changed(&self, ctx: &Ctx, state: &'static Serving) {
        self.publish_events(ctx, &state.bridge);
        let status = state.bridge.status();
        if status.role == Role::Leader && self.led_term.replace(status.term) != status.term {
            send_away::elected(state);
        }
    }

    /// Publishes changes of the topology to the subscribers of this node. The messages are not replicated.
    fn publish_events(&self, ctx: &Ctx, bridge: &Bridge) {
        self.observed_us.set(clock::now_us());
        let settings = module_settings::current();
        let events = self.observer.borrow_mut().observe(&bridge.status(), &settings.sentinel_name);
        // An application with `PSUBSCRIBE *` gets no foreign messages in a cluster without Sentinel clients.
        if !bridge.has_sentinel_clients() || settings.sentinel_clients == SentinelClients::None {
            return;
        }
        for event in events {
            let (channel, payload) = (event.channel.as_bytes(), event.message.as_bytes());
            gate::vouch_for(Message { origin: Origin::Sentinel, channel, payload });
            ctx.publish(event.channel, &event.message);
        }
    }
}
