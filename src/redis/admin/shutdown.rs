//! A leader that shuts down hands leadership over first: `SHUTDOWN` and SIGTERM wait for that, for `transfer-timeout`
//! at most. A node that has nobody to hand over to shuts down at once. A node that forwards commands then takes no new
//! ones, and waits as long again for the replies to the others: their clients would send them a second time.
//!
//! ```text
//!   SHUTDOWN [NOSAVE|SAVE] [FORCE] -.                              successor leads, or cannot:
//!   SIGTERM, SIGINT ----------------+-> Transfer -> .. -> Answer -> the server's own SIGTERM handler, which
//!                                                                   shuts down within its next 100 ms
//! ```
//!
//! * `SHUTDOWN NOW` does not wait for anything, here as in the server. `SHUTDOWN ABORT` takes a waiting shutdown back;
//!   the successor leads all the same. `FORCE` and the save options are passed on.
//! * `SHUTDOWN` cannot be called from a module: a call that fails leaves a blocked client behind, which ends the
//!   process with an assertion. So its options go by way of `shutdown-on-sigterm`.
//! * Between the hand-over and the end, clients are sent to the successor.
//! * Inside a script that is too slow, where the server takes only `SHUTDOWN NOSAVE`, it runs as it is.

use crate::model::bridge::{AdminRequest, Answer, Ticket, ToNode, LEADS_ON};
use crate::model::status::outlook::Obstacle;
use crate::redis::acl;
use crate::redis::admin::Admin;
use crate::redis::clients::forwarding;
use crate::redis::config::module_settings;
use crate::redis::sys::api::{client_list, timers, Ctx, Done, Str};
use crate::redis::sys::output::{self, Pinned};
use crate::redis::sys::process::signals;
use crate::views::overview::watch;
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

/// From the hand-over to the shutdown: time to follow, and to send waiting clients away.
const LINGER: Duration = Duration::from_millis(50);
/// The same while clients are at work. Their next command is redirected, which libraries follow silently, whereas many
/// report a closed connection as an error.
const LINGER_FOR_CLIENTS: Duration = Duration::from_secs(1);
/// The server looks once per turn of its cron whether to shut down, which is once a second at the slowest. A server that
/// still runs after this long has failed to.
const FAILED_AFTER: Duration = Duration::from_secs(3);
/// Between two looks at the forwarded commands.
const DRAIN_PAUSE: Duration = Duration::from_millis(5);
const OPTION: &str = "shutdown-on-sigterm";

struct Asked {
    ticket: Ticket,
    signal: i32,
    /// The options of SHUTDOWN, as the setting takes them; none for a signal.
    options: Option<String>,
    /// Connections that sent SHUTDOWN: nobody answers them.
    clients: Vec<Pinned>,
}

/// A shutdown that waits for leadership to be handed over.
#[derive(Default)]
pub struct Shutdown {
    asked: RefCell<Option<Asked>>,
    /// The former value of `shutdown-on-sigterm`, once the signal was passed to the server.
    former: RefCell<Option<String>>,
    given_on: Cell<bool>,
    has_told_margin: Cell<bool>,
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

impl Shutdown {
    /// Whether `SHUTDOWN` with these options is this module's to handle. Invalid options are left to the server.
    pub fn takes(&self, state: &'static Admin, options: &[&[u8]]) -> bool {
        if let [word] = options {
            if is(word, "abort") {
                return self.asked.borrow().is_some() && !self.given_on.get();
            }
        }
        let has = |name: &str| options.iter().any(|word| is(word, name));
        let known = options.iter().all(|word| ["save", "nosave", "force"].iter().any(|name| is(word, name)));
        let valid = known && !(has("save") && has("nosave"));
        let forwards = state.serving.forwarding.follower.has_work(&forwarding::host(state.serving));
        valid
            && (state.serving.gate.leads() || forwards)
            && !state.serving.is_in_command()
            && !self.given_on.get()
    }

    pub fn is_asked(&self) -> bool {
        self.asked.borrow().is_some()
    }

    /// Logs what this shutdown leaves of the cluster, once. A leader does so before its hand-over disturbs the picture.
    pub fn tell_margin(&self, state: &Admin) {
        let is_due = !self.has_told_margin.replace(true);
        if let Some((level, line)) = watch::at_shutdown(&state.serving.bridge.status()).filter(|_| is_due) {
            log::log!(level, "{line}");
        }
    }

    /// A signal came while this node leads or forwards.
    pub fn signalled(&self, ctx: &Ctx, state: &'static Admin, signal: i32) {
        if self.asked.borrow().is_none() {
            self.begin(ctx, state, Asked { ticket: 0, signal, options: None, clients: Vec::new() });
        }
    }

    fn begin(&self, ctx: &Ctx, state: &'static Admin, asked: Asked) {
        self.tell_margin(state);
        state.serving.bridge.findings.set_obstacle(Obstacle::Shutdown, true);
        let ticket = state.tickets.number();
        *self.asked.borrow_mut() = Some(Asked { ticket, ..asked });
        if !state.serving.gate.leads() {
            return finish_late(ctx, state, ticket);
        }
        log::info!("shutting down: handing leadership over first");
        let timeout = Duration::from_millis(module_settings::current().transfer_timeout_ms);
        // The raft thread ends the transfer first. This second line of defence is for a raft thread that is stuck.
        timers::after(ctx, timeout, move |ctx| finish_late(ctx, state, ticket));
        state
            .tickets
            .expect(ticket, move |ctx, _, answer| state.shutdown.answered(ctx, state, ticket, &answer));
        state
            .serving
            .bridge
            .tell_raft(ToNode::Admin { ticket, request: AdminRequest::Transfer { target: None } });
    }

    /// The hand-over has ended.
    fn answered(&self, ctx: &Ctx, state: &'static Admin, ticket: Ticket, answer: &Answer) {
        if self.asked.borrow().as_ref().is_none_or(|asked| asked.ticket != ticket) {
            return;
        }
        let failure = match answer {
            Answer::Ok | Answer::Moved { .. } => None,
            Answer::Refused(reason) => Some(reason.as_str()),
            _ => Some("no leader is known"),
        };
        if let Some(reason) = failure {
            let reason = reason.strip_suffix(LEADS_ON).unwrap_or(reason);
            // As the last node of a cluster that is stopped does, or the only one.
            log::info!("shutting down without a successor: {reason}");
        }
        let pause = match failure {
            Some(_) => Duration::ZERO,
            None if !module_settings::current().follower_proxy && self.has_active_clients(ctx) => {
                LINGER_FOR_CLIENTS
            }
            None => LINGER,
        };
        timers::after(ctx, pause, move |ctx| finish_late(ctx, state, ticket));
    }

    /// Whether a client that has not asked for the shutdown has sent a command lately. The server counts whole seconds.
    fn has_active_clients(&self, ctx: &Ctx) -> bool {
        let asks = |id| {
            self.asked
                .borrow()
                .as_ref()
                .is_some_and(|asked| asked.clients.iter().any(|client| client.id() == id))
        };
        client_list::of_type(ctx, "normal").iter().any(|client| !asks(client.id) && client.idle_s <= 1)
    }

    /// Passes the shutdown to the server.
    fn finish(&self, ctx: &Ctx, state: &'static Admin) {
        let Some(asked) = self.asked.take() else { return };
        if let Some(options) = &asked.options {
            *self.former.borrow_mut() = ctx.config_get(OPTION).ok();
            if let Err(error) = ctx.call(&["CONFIG", "SET", OPTION, options]) {
                log::error!("shutting down without the options of SHUTDOWN: {error}");
            }
        }
        self.given_on.set(true);
        signals::give_on(asked.signal);
        *self.asked.borrow_mut() = Some(asked);
        timers::after(ctx, FAILED_AFTER, move |ctx| failed(ctx, state));
    }

    /// Ends the wait of a shutdown, if there is one.
    pub fn hurry(&self, ctx: &Ctx, state: &'static Admin) {
        if !self.given_on.get() {
            self.finish(ctx, state);
        }
    }

    /// Takes a waiting shutdown back. Returns whether there was one.
    fn abort(&self, state: &'static Admin) -> bool {
        let Some(asked) = self.asked.take() else { return false };
        self.has_told_margin.set(false);
        signals::forget();
        state.serving.forwarding.follower.resume();
        asked.clients.iter().for_each(|client| output::cut_off(client.id()));
        true
    }
}

fn finish_late(ctx: &Ctx, state: &'static Admin, ticket: Ticket) {
    let timeout = Duration::from_millis(module_settings::current().transfer_timeout_ms);
    finish_when_drained(ctx, state, ticket, Instant::now(), timeout);
}

fn finish_when_drained(ctx: &Ctx, state: &'static Admin, ticket: Ticket, began: Instant, timeout: Duration) {
    if state.shutdown.asked.borrow().as_ref().is_none_or(|asked| asked.ticket != ticket) {
        return;
    }
    let waited = began.elapsed();
    match state.serving.forwarding.follower.drain(&mut forwarding::host(state.serving), waited >= timeout / 2)
        || waited >= timeout
    {
        true => state.shutdown.hurry(ctx, state),
        false => timers::after(ctx, DRAIN_PAUSE, move |ctx| {
            finish_when_drained(ctx, state, ticket, began, timeout)
        }),
    }
}

/// The server did not end: it could not save, or somebody aborted it.
fn failed(ctx: &Ctx, state: &'static Admin) {
    let shutdown = &state.shutdown;
    shutdown.given_on.set(false);
    let former = shutdown.former.take();
    if let Some(former) = former {
        if let Err(error) = ctx.call(&["CONFIG", "SET", OPTION, &former]) {
            log::error!("cannot set {OPTION} back to '{former}': {error}");
        }
    }
    if shutdown.abort(state) {
        log::error!("the server did not shut down");
    }
}

/// `RAFT.SHUTDOWN SHUTDOWN [option ..]`: a `SHUTDOWN` that must wait, put there by the filter. As natively, there is no
/// answer but the end of the connection.
pub fn shutdown_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    if words.len() < 2 || !is(words[1].bytes(), "shutdown") {
        return ctx.reply_error("ERR RAFT.SHUTDOWN is the module's own: send SHUTDOWN");
    }
    if let Some(refusal) = acl::refusal(ctx, &words[1..]) {
        return ctx.reply_error(&refusal);
    }
    if !ctx.can_block() {
        return ctx.reply_error("ERR SHUTDOWN is not allowed inside a transaction or a script");
    }
    let options: Vec<String> = words[2..].iter().map(|word| word.lossy().to_ascii_lowercase()).collect();
    if options == ["abort"] {
        return match state.shutdown.abort(state) {
            true => ctx.reply_status("OK"),
            false => ctx.reply_error("ERR No shutdown in progress."),
        };
    }
    let client = Pinned::new(ctx.client_id());
    let waiting = state.shutdown.asked.borrow().is_some();
    if waiting {
        if let Some(asked) = state.shutdown.asked.borrow_mut().as_mut() {
            asked.clients.push(client);
        }
        return Done;
    }
    let options = if options.is_empty() { "default".to_string() } else { options.join(" ") };
    let asked = Asked { ticket: 0, signal: libc::SIGTERM, options: Some(options), clients: vec![client] };
    state.shutdown.begin(ctx, state, asked);
    Done
}
