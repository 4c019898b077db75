//! Carries out what `admin/seeds.rs` decides for a node outside any cluster: runs each survey on a thread, and asks for
//! `INIT` or `JOIN` as an administrator would.

use crate::redis::admin::{Admin, existing_data, founding};
use crate::redis::config::{module_settings, tls};
use crate::redis::sys::api::{Ctx, info, timers};
use redisraft_admin::bootstrap::{self, Standing, Step, Traces, VoteFile};
use redisraft_admin::seeds::{self, Data, Effect, PERIOD_US, View};
use redisraft_model::bridge::{RequestId, ToRuntime};
use redisraft_model::settings::Settings;
use redisraft_model::status::State;
use redisraft_model::time::clock;
use redisraft_net::client::Client;
use std::cell::RefCell;
use std::thread::JoinHandle;
use std::time::Duration;

pub struct Seeds {
    machine: RefCell<seeds::Seeds>,
    /// `None` if the log is in memory. All seeds must then agree, so a bootstrap vote may be forgotten.
    file: Option<VoteFile>,
    /// `None` if the log is in memory.
    traces: Option<Traces>,
    /// A survey, which comes to a step, or the writing of the traces.
    thread: RefCell<Option<JoinHandle<Option<Step>>>>,
}

impl Seeds {
    pub fn new(process: String, file: Option<VoteFile>, traces: Option<Traces>) -> Result<Seeds, String> {
        let vote = file.as_ref().map_or(Ok(None), VoteFile::read)?;
        let machine = RefCell::new(seeds::Seeds::new(process, vote, traces.is_some()));
        Ok(Seeds { machine, file, traces, thread: RefCell::default() })
    }

    /// Starts looking for a cluster. Call it at load, and when the settings change.
    pub fn start(&self, ctx: &Ctx, state: &'static Admin, settings: &Settings) {
        if self.machine.borrow_mut().start(settings, clock::now_us()) {
            self.set_timer(ctx, state);
        }
    }

    pub fn blocker(&self) -> Option<String> {
        self.machine.borrow().blocker().map(String::from)
    }

    pub fn awaits_init(&self) -> bool {
        self.machine.borrow().awaits_init()
    }

    pub fn is_asking(&self) -> bool {
        self.machine.borrow().is_asking()
    }

    pub fn standing(&self, ctx: &Ctx, state: &'static Admin) -> Standing {
        let standing = self.with_view(ctx, state, |machine, view| machine.standing(view));
        Standing { is_founding: founding::is_under_way(state), ..standing }
    }

    fn with_view<T>(&self, ctx: &Ctx, state: &Admin, work: impl FnOnce(&mut seeds::Seeds, &View) -> T) -> T {
        let (status, settings) = (state.serving.bridge.status(), module_settings::current());
        let is_outside = status.state == State::Uninitialized;
        let view = View {
            settings: &settings,
            state: status.state,
            cluster_id: &status.cluster_id,
            voters: status.members.iter().filter(|member| member.has_arrived()).count() as u64,
            has_request: state.pending_requests.are_waiting(),
            traces: self.traces.as_ref().filter(|_| is_outside).and_then(Traces::find),
            data: is_outside.then(|| data_at_stake(ctx, state)).flatten(),
        };
        work(&mut self.machine.borrow_mut(), &view)
    }

    fn set_timer(&self, ctx: &Ctx, state: &'static Admin) {
        if self.machine.borrow().needs_timer() {
            timers::after(ctx, Duration::from_micros(PERIOD_US), move |ctx| state.seeds.tick(ctx, state));
        }
    }

    fn tick(&self, ctx: &Ctx, state: &'static Admin) {
        let (finished, now_us) = (self.thread.borrow_mut().take_if(|it| it.is_finished()), clock::now_us());
        if finished.is_some() || self.machine.borrow().is_due(now_us) {
            let step = finished.and_then(|thread| thread.join().expect("a panic ends the process"));
            let effect = self.with_view(ctx, state, |machine, view| match step {
                Some(step) => machine.surveyed(step, view, now_us),
                None => machine.look(view, now_us),
            });
            if let Some(Err(reason)) = effect.map(|effect| self.carry_out(ctx, state, effect)) {
                self.machine.borrow_mut().wait(reason, now_us);
            }
        }
        self.set_timer(ctx, state);
    }

    fn carry_out(&self, ctx: &Ctx, state: &'static Admin, effect: Effect) -> Result<(), String> {
        match effect {
            Effect::Survey(own) => self.survey(ctx, own)?,
            Effect::LeaveTraces => self.leave_traces()?,
            Effect::Found => {
                state.second_cluster.note_init();
                ask(state, |request_id| ToRuntime::Init {
                    request_id,
                    cluster_id: None,
                    data: None,
                    restored: None,
                })
            }
            Effect::Join(addresses) => {
                let capabilities = Some(info::capabilities(ctx));
                ask(state, |request_id| ToRuntime::Join { request_id, addresses, capabilities })
            }
        }
        Ok(())
    }

    fn survey(&self, ctx: &Ctx, own: Standing) -> Result<(), String> {
        let (settings, file) = (module_settings::current(), self.file.clone());
        let client = client(ctx);
        self.spawn(move || {
            let ask = |client| bootstrap::survey(&own, &settings, &client);
            Some(match (client().map_or_else(Step::Wait, ask), file) {
                (Step::BootstrapVote(seed), Some(file)) => {
                    file.write(&own.terms, &seed).map_or_else(Step::Wait, |()| Step::BootstrapVote(seed))
                }
                (step, _) => step,
            })
        })
    }

    fn leave_traces(&self) -> Result<(), String> {
        let (traces, bootstrap) = (self.traces.clone(), module_settings::current().bootstrap);
        self.spawn(move || {
            if let Some(Err(reason)) = traces.map(|traces| traces.leave()) {
                log::warn!("{reason}");
            }
            None
        })?;
        if bootstrap > 0 {
            log::warn!(
                "this node is a member: take raft.bootstrap out of its configuration. Otherwise {bootstrap} seeds that \
                 start with a wrong dir or without their volumes form a new, empty cluster"
            );
        }
        Ok(())
    }

    fn spawn(&self, work: impl FnOnce() -> Option<Step> + Send + 'static) -> Result<(), String> {
        self.thread.replace(Some(redisraft_threads::spawn("raft-seeds", work)?));
        Ok(())
    }
}

/// Returns the function that makes a client for the seeds. That function may read a file.
pub fn client(ctx: &Ctx) -> impl FnOnce() -> Result<Client, String> + Send + 'static {
    let settings = module_settings::current();
    let tls = settings.tls_enabled.then(|| tls::for_clients(ctx)).transpose();
    let timeout = Duration::from_millis(settings.connection_timeout_ms);
    move || Ok(Client { tls: tls?, credentials: settings.credentials()?, timeout })
}

fn ask(state: &'static Admin, request: impl FnOnce(RequestId) -> ToRuntime) {
    let request_id = state.pending_requests.number();
    state.pending_requests.expect(request_id, move |ctx, _, answer| {
        state.seeds.machine.borrow_mut().answered(answer, clock::now_us());
        state.seeds.set_timer(ctx, state);
    });
    state.serving.bridge.tell_raft(request(request_id));
}

fn data_at_stake(ctx: &Ctx, state: &Admin) -> Option<Data> {
    if state.serving.is_loading(ctx) {
        return Some(Data::Loading);
    }
    if state.import.is_on() || existing_data::has_none(ctx).is_err() {
        return Some(Data::Held);
    }
    existing_data::is_all_loaded(ctx, false).err().map(Data::NotLoaded)
}
