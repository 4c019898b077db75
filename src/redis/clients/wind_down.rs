//! Keeps jobs from the workers of queues before a hand-over. `frontend/clients/workers.rs` decides for whom, and for how long.
//!
//! | a command that would take a job | during the wind-down |
//! |---|---|
//! | arrives | is wrapped, and its client is blocked |
//! | waits for a key inside the module | is not retried: see `blocking.rs` |
//! | waits for a key in the server, where the next push would serve it | is *parked*: unblocked, with a placeholder for its reply |

use crate::redis::clients::workers::{is_exposed, withholds_from, worker};
use crate::redis::clients::{Serving, blocking, send_away, wait};
use crate::redis::config::module_settings;
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::{Ctx, Done, Str, client_list, timers};
use crate::redis::sys::internals::placeholder::Placeholder;
use crate::redis::sys::internals::{idle_time, symbols};
use crate::redis::sys::output;
use redisraft_frontend::clients::client_list::Client;
use redisraft_frontend::clients::workers::{PopEnding, View, Workers, can_be_parked};
use redisraft_frontend::command_table::{Class, Known, Step};
use redisraft_frontend::dispatch::timeouts::timeout_ms;
use redisraft_frontend::gate::Shows;
use redisraft_model::replies::errors::{NO_LEADER, moved};
use redisraft_model::time::clock;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The event loop turns at least this often during a wind-down.
const LOOK_PAUSE: Duration = Duration::from_millis(5);

struct Parked {
    client: u64,
    slot: u16,
    speaks_resp3: bool,
    placeholder: Placeholder,
}

#[derive(Default)]
pub struct WindDown {
    pub workers: Workers,
    withheld: RefCell<Vec<Blocked>>,
    parked: RefCell<Vec<Parked>>,
    timer_runs: Cell<bool>,
}

impl WindDown {
    pub fn parked_clients(&self) -> Vec<u64> {
        self.parked.borrow().iter().map(|parked| parked.client).collect()
    }
}

/// Records a client's command, whose second word is `word`. Returns whether it begins work on a job.
fn begins_job<'w>(state: &Serving, client: u64, known: &Known, word: impl FnOnce() -> &'w [u8]) -> bool {
    let workers = &state.wind_down.workers;
    if !(known.takes_job || known.is_script && workers.runs_script(client, word())) {
        return false;
    }
    // Scripts and modules have clients that never disconnect.
    if !workers.has(client) && symbols::is_connected(client) {
        workers.add(client);
    }
    let record = state.clients.get(client);
    record.transaction.is_none() && !(known.step == Step::Watch && record.watches)
}

/// To be called for each command of a client. Returns whether it must wait for the end of the hand-over.
#[inline]
pub fn arrives<'w>(state: &Serving, client: u64, known: &Known, word: impl FnOnce() -> &'w [u8]) -> bool {
    (known.takes_job || known.is_script)
        && begins_job(state, client, known, word)
        && withholds_from(state, client)
}

fn second_word<'w>(command: &[&'w Str]) -> &'w [u8] {
    command.get(1).map_or(&[], |word| word.bytes())
}

/// Blocks the caller of a wrapped command that must wait. Returns `None` if the command runs now.
#[inline]
pub fn withhold(ctx: &Ctx, state: &Serving, command: &[&Str], known: &Known) -> Option<Done> {
    let blocked =
        arrives(state, ctx.client_id(), known, || second_word(command)).then(|| Blocked::new(ctx))??;
    state.wind_down.withheld.borrow_mut().push(blocked);
    Some(Done)
}

/// Disconnects a worker of a former leader that shuts down. Returns `None` if the command goes its usual way.
#[inline]
pub fn turn_away(ctx: &Ctx, state: &Serving, command: &[&Str], known: &Known) -> Option<Done> {
    if !state.wind_down.workers.is_leaving.get() || state.gate.leads() {
        return None;
    }
    let client = ctx.client_id();
    let is_queuing = state.forwarding.is_queuing(client);
    let is_unwanted = state.wind_down.workers.turns_away(worker(state, client), is_queuing)
        && begins_job(state, client, known, || second_word(command));
    (is_unwanted && disconnect(client)).then_some(Done)
}

/// Disconnects the client, unless it would lose a reply. Returns whether it has.
fn disconnect(client: u64) -> bool {
    let is_idle = symbols::is_connected(client) && !output::has_unsent(client);
    if is_idle {
        output::cut_off(client);
    }
    is_idle
}

/// Whether the seal must wait for workers. The first call that finds an exposed one at work begins the wind-down.
pub fn delays_hand_over(ctx: &Ctx, state: &'static Serving) -> bool {
    let WindDown { workers, timer_runs, .. } = &state.wind_down;
    if !workers.are_winding_down() {
        begin_if_needed(ctx, state);
    }
    let delays = workers.delay_seal(View {
        now_us: clock::now_us(),
        held_since_us: output::with_gate(|gate| gate.held_since_us()),
        transfer_timeout_us: module_settings::current().transfer_timeout_ms * 1000,
    });
    if delays && !timer_runs.replace(true) {
        timers::after(ctx, LOOK_PAUSE, |_| {
            timer_runs.set(false);
            timers::turn_again();
        });
    }
    delays
}

fn begin_if_needed(ctx: &Ctx, state: &'static Serving) {
    let workers = &state.wind_down.workers;
    if !workers.all().into_iter().any(|client| is_exposed(state, client)) {
        return;
    }
    let mut exposed = client_list::all(ctx);
    exposed.retain(|client| workers.has(client.id) && is_exposed(state, client.id));
    // The server counts whole seconds.
    if exposed.iter().any(|client| client.idle_s <= 1) {
        log::info!("letting the workers of queues finish their jobs before the hand-over: {}", exposed.len());
        workers.begin(clock::now_us());
        exposed.iter().for_each(|client| park(state, client));
    }
}

fn park(state: &Serving, client: &Client) {
    let id = client.id;
    if !can_be_parked(&client.flags, &client.command, client.unread_bytes, output::has_replies(id)) {
        return;
    }
    if let Some((slot, _)) = state.clients.change(id, |client| client.blocked_on.take()) {
        let (speaks_resp3, placeholder) = (client.speaks_resp3, Placeholder::append(id));
        state.wind_down.parked.borrow_mut().push(Parked { client: id, slot, speaks_resp3, placeholder });
        symbols::unblock_without_reply(id);
        idle_time::restart(id);
    }
}

/// The hand-over has succeeded or failed.
pub fn end(state: &'static Serving) {
    let WindDown { workers, withheld, parked, .. } = &state.wind_down;
    workers.end();
    withheld.take().into_iter().for_each(|blocked| blocked.wake(move |ctx, words| go_on(ctx, state, words)));
    let leader = state.bridge.status().leader_addr.clone();
    for Parked { client, slot, speaks_resp3, placeholder } in parked.take() {
        let asks_sentinel = send_away::is_closed_at_step_down(state, client);
        match PopEnding::of(state.gate.leads(), workers.has_timeout(client), asks_sentinel) {
            PopEnding::TimesOut => {
                placeholder.fill(if speaks_resp3 { b"_\r\n" } else { b"*-1\r\n" });
                continue;
            }
            PopEnding::Disconnects => output::cut_off(client),
            PopEnding::IsSentOn => {}
        }
        let error = leader.as_ref().map_or_else(|| NO_LEADER.to_owned(), |address| moved(slot, address));
        placeholder.fill(format!("-{error}\r\n").as_bytes());
    }
}

/// Ends the wait of a withheld command. `words` begins with the wrapper.
fn go_on(ctx: &Ctx, state: &'static Serving, words: &[&Str]) -> Done {
    let (client, command) = (ctx.client_id(), &words[1..]);
    if matches!(state.look_up(command).class, Class::Blocking { .. }) {
        let serves = state.can_write() && !state.slots.checker.is_on();
        let asks_sentinel = send_away::is_closed_at_step_down(state, client);
        match PopEnding::of(serves, has_timeout(state, command), asks_sentinel) {
            PopEnding::TimesOut => {
                state.gate.hold_caller(ctx, Shows::Anything, &[]);
                return blocking::try_once(ctx, state, command);
            }
            PopEnding::Disconnects if disconnect(client) => return Done,
            PopEnding::Disconnects | PopEnding::IsSentOn => {}
        }
    }
    wait::again(state)(ctx, words)
}

/// Whether a blocking command ends by itself.
pub fn has_timeout(state: &Serving, command: &[&Str]) -> bool {
    let words: Vec<&[u8]> = command.iter().map(|word| word.bytes()).collect();
    timeout_ms(&state.table.borrow(), &words).is_some_and(|time_ms| time_ms > 0)
}
