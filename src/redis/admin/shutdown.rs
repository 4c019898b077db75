//! Carries out the steps of a shutdown on the server. `admin/shutdown.rs` decides when.
//!
//! `SHUTDOWN` cannot be called from a module: a call that fails leaves a blocked client behind, which ends the process
//! with an assertion. So the server's own handler gets a SIGTERM, and the options go by way of `shutdown-on-sigterm`.

use crate::redis::acl;
use crate::redis::admin::Admin;
use crate::redis::clients::forwarding;
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, Str, client_list, timers};
use crate::redis::sys::output::{self, Pinned};
use crate::redis::sys::process::signals;
use redisraft_admin::shutdown::{self, Cause, Host, can_wait};
use redisraft_frontend::clients::client_list::Client;
use redisraft_introspection::status::watch;
use redisraft_model::bridge::{AdminRequest, RequestId, ToMain, ToNode};
use redisraft_model::status::preflight::Ineligibility;
use redisraft_model::time::clock;
use std::cell::{Cell, RefCell};
use std::time::Duration;

const OPTION: &str = "shutdown-on-sigterm";

#[derive(Default)]
pub struct Shutdown {
    machine: RefCell<shutdown::Shutdown>,
    /// When the machine takes its next step. A timer for another time does nothing.
    timer_us: Cell<Option<u64>>,
    /// The connections that have sent `SHUTDOWN`. They get no reply.
    clients: RefCell<Vec<Pinned>>,
    /// The former value of [`OPTION`], once that was changed.
    former: RefCell<Option<String>>,
    has_logged_failure_tolerance: Cell<bool>,
    has_asked_for_seal: Cell<bool>,
}

impl Shutdown {
    /// Whether `SHUTDOWN` with these options is this module's to handle.
    pub fn takes(&self, state: &'static Admin, options: &[&[u8]]) -> bool {
        self.machine.borrow().takes(&Stopping { ctx: state.serving.context, state }, options)
    }

    pub fn is_asked(&self) -> bool {
        self.machine.borrow().is_asked()
    }

    pub fn has_led(&self) -> bool {
        self.machine.borrow().has_led()
    }

    /// Logs what this shutdown leaves of the cluster, once. A leader does so before its hand-over disturbs the picture.
    pub fn log_failure_tolerance(&self, state: &Admin) {
        let is_due = !self.has_logged_failure_tolerance.replace(true);
        if let Some((level, line)) = watch::at_shutdown(&state.serving.bridge.status()).filter(|_| is_due) {
            log::log!(level, "{line}");
        }
    }

    /// A signal came while this node leads or forwards.
    pub fn signalled(&self, ctx: &Ctx, state: &'static Admin, signal: i32) {
        drive(ctx, state, |machine, host| machine.ask(host, Cause::Signal(signal)));
    }

    /// Ends the wait of a shutdown, if there is one.
    pub fn hurry(&self, ctx: &Ctx, state: &'static Admin) {
        drive(ctx, state, |machine, host| machine.hurry(host));
    }
}

/// Runs `event` on the machine, and sets a timer for its next step.
fn drive<T>(
    ctx: &Ctx,
    state: &'static Admin,
    event: impl FnOnce(&mut shutdown::Shutdown, &mut Stopping) -> T,
) -> T {
    let result = event(&mut state.shutdown.machine.borrow_mut(), &mut Stopping { ctx, state });
    set_timer(ctx, state);
    result
}

fn set_timer(ctx: &Ctx, state: &'static Admin) {
    let (Shutdown { machine, timer_us, .. }, now_us) = (&state.shutdown, clock::now_us());
    let is_earlier = |pause_us: &u64| timer_us.get().is_none_or(|at_us| now_us + pause_us < at_us);
    let Some(pause_us) = machine.borrow().pause_us(now_us).filter(is_earlier) else { return };
    let at_us = Some(now_us + pause_us);
    timer_us.set(at_us);
    timers::after(ctx, Duration::from_micros(pause_us), move |ctx| {
        if timer_us.get() == at_us {
            timer_us.set(None);
            drive(ctx, state, |machine, host| machine.step(host));
        }
    });
}

/// The server that is shut down.
struct Stopping<'a> {
    ctx: &'a Ctx,
    state: &'static Admin,
}

impl Host for Stopping<'_> {
    fn now_us(&self) -> u64 {
        clock::now_us()
    }

    fn transfer_timeout_us(&self) -> u64 {
        module_settings::current().transfer_timeout_ms * 1000
    }

    fn leads(&self) -> bool {
        self.state.serving.gate.leads()
    }

    fn forwards(&self) -> bool {
        self.state.serving.forwarding.sender().has_work(&forwarding::host(self.state.serving))
    }

    fn is_in_command(&self) -> bool {
        self.state.serving.is_in_command()
    }

    fn has_active_clients(&self) -> bool {
        let has_asked = |id| self.state.shutdown.clients.borrow().iter().any(|client| client.id() == id);
        // The server counts whole seconds.
        let is_active = |client: &Client| !has_asked(client.id) && client.idle_s <= 1;
        !module_settings::current().follower_proxy
            && client_list::of_type(self.ctx, "normal").iter().any(is_active)
    }

    fn announce(&mut self) {
        self.state.shutdown.log_failure_tolerance(self.state);
        self.state.serving.bridge.findings.set_ineligibility(Ineligibility::Shutdown, true);
    }

    fn hand_over(&mut self) -> RequestId {
        let (state, request_id) = (self.state, self.state.pending_requests.number());
        state.serving.wind_down.workers.is_leaving.set(true);
        state.pending_requests.expect(request_id, move |ctx, _, answer| {
            drive(ctx, state, |machine, host| machine.answered(host, request_id, &answer))
        });
        state
            .serving
            .bridge
            .tell_raft(ToNode::Admin { request_id, request: AdminRequest::Transfer { target: None } });
        request_id
    }

    fn drain(&mut self, is_late: bool) -> bool {
        self.state.serving.forwarding.sender().drain(&mut forwarding::host(self.state.serving), is_late)
    }

    fn seal(&mut self) -> bool {
        if !self.state.shutdown.has_asked_for_seal.replace(true) {
            // The raft thread numbers its hand-overs from 1, and so ignores this seal.
            self.state.serving.bridge.tell_main(ToMain::Seal { attempt: 0 });
        }
        !self.state.serving.gate.is_open()
    }

    fn pass_on(&mut self, cause: &Cause) {
        let options = match cause {
            Cause::Signal(signal) => return signals::give_on(*signal),
            Cause::Command(options) if options.is_empty() => "default".into(),
            Cause::Command(options) => options.join(" "),
        };
        self.state.shutdown.former.replace(self.ctx.config_get(OPTION).ok());
        if let Err(error) = self.ctx.call(&["CONFIG", "SET", OPTION, &options]) {
            log::error!("shutting down without the options of SHUTDOWN: {error}");
        }
        signals::give_on(libc::SIGTERM);
    }

    fn restore_settings(&mut self) {
        let Some(former) = self.state.shutdown.former.take() else { return };
        if let Err(error) = self.ctx.call(&["CONFIG", "SET", OPTION, &former]) {
            log::error!("cannot set {OPTION} back to '{former}': {error}");
        }
    }

    fn resume(&mut self) {
        self.state.shutdown.has_logged_failure_tolerance.set(false);
        signals::forget();
        if self.state.shutdown.has_asked_for_seal.take() {
            self.state.serving.bridge.tell_main(ToMain::Unseal);
        }
        self.state.serving.wind_down.workers.is_leaving.set(false);
        self.state.serving.forwarding.sender().resume();
        for client in self.state.shutdown.clients.take() {
            output::cut_off(client.id());
        }
    }
}

/// `RAFT.SHUTDOWN SHUTDOWN [option ..]`: a `SHUTDOWN` that must wait, put there by the filter. As natively, there is no
/// answer but the end of the connection.
pub fn shutdown_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    if !words.get(1).is_some_and(|word| word.is("shutdown")) {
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
        return match drive(ctx, state, |machine, host| machine.abort(host)) {
            true => ctx.reply_status("OK"),
            false => ctx.reply_error("ERR No shutdown in progress."),
        };
    }
    if !can_wait(&options) {
        return ctx.reply_error("ERR syntax error");
    }
    state.shutdown.clients.borrow_mut().push(Pinned::new(ctx.client_id()));
    drive(ctx, state, |machine, host| machine.ask(host, Cause::Command(options)));
    Done
}
