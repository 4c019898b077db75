//! Runs `src/forming/` for a node outside any cluster: starts each survey on a thread, and takes the resulting step as an
//! administrator would.

use crate::forming::{self, PledgeFile, Stage, Standing, Step, Traces};
use crate::link::client::Client;
use crate::model::bridge::{Answer, ToRuntime};
use crate::model::settings::Settings;
use crate::model::status::State;
use crate::redis::admin::{existing_data, Admin};
use crate::redis::clients::wait;
use crate::redis::config::{module_settings, tls};
use crate::redis::sys::api::{info, timers, Ctx};
use crate::threads;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_millis(100);
/// The pause between two surveys grows by `PERIOD` up to this while nothing changes.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a refused `INIT` or `JOIN`.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

enum Activity {
    Resting {
        until: Instant,
    },
    Surveying {
        terms: String,
        thread: JoinHandle<Step>,
    },
    /// The raft thread works on an `INIT` or `JOIN`.
    Asking,
    /// A thread records that this server is a member.
    LeavingTraces(JoinHandle<()>),
}

pub struct Seeds {
    process: String,
    /// `None` if the log is in memory. All seeds must then agree, so a pledge may be forgotten.
    file: Option<PledgeFile>,
    /// The terms and the seed of this node's pledge.
    pledge: RefCell<Option<(String, String)>>,
    /// `None` while no timer runs.
    activity: RefCell<Option<Activity>>,
    pause: Cell<Duration>,
    /// Why the node is in no cluster yet, or why the one that it has founded is incomplete.
    obstacle: RefCell<Option<String>>,
    has_founded: Cell<bool>,
    awaits_init: Cell<bool>,
    /// `None` if the log is in memory.
    traces: Option<Traces>,
    has_left_traces: Cell<bool>,
}

impl Seeds {
    pub fn new(process: String, file: Option<PledgeFile>, traces: Option<Traces>) -> Result<Seeds, String> {
        Ok(Seeds {
            process,
            pledge: RefCell::new(file.as_ref().map_or(Ok(None), PledgeFile::read)?),
            file,
            activity: RefCell::default(),
            pause: Cell::default(),
            obstacle: RefCell::default(),
            has_founded: Cell::default(),
            awaits_init: Cell::default(),
            traces,
            has_left_traces: Cell::default(),
        })
    }

    /// Starts looking for a cluster. Call it at load, and when the settings change.
    pub fn start(&self, ctx: &Ctx, state: &'static Admin, settings: &Settings) {
        if !settings.seeds.is_empty() && self.activity.borrow().is_none() {
            self.go_on(ctx, state, Some(rest(Duration::ZERO)));
        }
    }

    pub fn obstacle(&self) -> Option<String> {
        self.obstacle.borrow().clone()
    }

    /// Whether this server was never a member, and only an administrator can make it one: it holds data, or all seeds have
    /// said that they are in no cluster. That stays true when a new password makes the seeds refuse it.
    pub fn awaits_init(&self) -> bool {
        self.awaits_init.get()
    }

    /// Whether this node's own `INIT` or `JOIN` is under way.
    pub fn is_asking(&self) -> bool {
        matches!(*self.activity.borrow(), Some(Activity::Asking))
    }

    pub fn standing(&self, ctx: &Ctx, state: &'static Admin) -> Standing {
        let (status, settings) = (state.serving.bridge.status(), module_settings::current());
        let (terms, name) = (forming::terms(&settings), Some(settings.cluster_name.clone()));
        let stage = match status.state {
            State::Loading | State::Up => Stage::Member(Some(status.cluster_id.clone())),
            State::Removed => Stage::Busy("was removed from its cluster".into()),
            State::Uninitialized if !self.is_asking() && !state.tickets.are_waiting() => {
                match (self.traces.as_ref().and_then(Traces::find), data_at_stake(ctx, state)) {
                    (None, None) => Stage::Fresh,
                    (Some(former), None) => Stage::Former(former),
                    (None, Some(data)) => Stage::Busy(data),
                    (Some(former), Some(data)) => Stage::Busy(format!("{former}. It also {data}")),
                }
            }
            State::Uninitialized | State::Joining => Stage::Busy("is founding or joining a cluster".into()),
        };
        let pledge = self.pledge.borrow().clone().filter(|(then, _)| *then == terms).map(|(_, seed)| seed);
        let cannot_found = settings.node_role().obstacle_to_founding().is_some();
        Standing { process: self.process.clone(), terms, name, pledge, stage, cannot_found }
    }

    /// The raft thread has answered this node's own `INIT` or `JOIN`.
    fn answered(&self, ctx: &Ctx, state: &'static Admin, answer: Answer) {
        self.has_founded.set(matches!(answer, Answer::Created { .. }));
        let pause = match answer {
            Answer::Refused(reason) => self.wait(reason).max(RETRY_PAUSE),
            _ => Duration::ZERO,
        };
        self.go_on(ctx, state, Some(rest(pause)));
    }

    fn go_on(&self, ctx: &Ctx, state: &'static Admin, activity: Option<Activity>) {
        match &activity {
            None => *self.obstacle.borrow_mut() = None,
            Some(Activity::Asking) => {}
            Some(_) => timers::after(ctx, PERIOD, move |ctx| state.seeds.tick(ctx, state)),
        }
        *self.activity.borrow_mut() = activity;
    }

    fn tick(&self, ctx: &Ctx, state: &'static Admin) {
        let next = match self.activity.take() {
            Some(Activity::Resting { until }) if Instant::now() >= until => self.look(ctx, state),
            Some(Activity::Surveying { terms, thread }) if thread.is_finished() => {
                Some(self.take_step(ctx, state, terms, thread.join().expect("a panic ends the process")))
            }
            Some(Activity::LeavingTraces(thread)) if thread.is_finished() => self.look(ctx, state),
            unchanged => unchanged,
        };
        self.go_on(ctx, state, next);
    }

    /// Returns `None` if nothing is left to do.
    fn look(&self, ctx: &Ctx, state: &'static Admin) -> Option<Activity> {
        let (settings, status) = (module_settings::current(), state.serving.bridge.status());
        if settings.seeds.is_empty() || status.state == State::Removed {
            return None;
        }
        let own = self.standing(ctx, state);
        let is_new = || self.traces.as_ref().and_then(Traces::find).is_none();
        if status.state == State::Uninitialized && matches!(own.stage, Stage::Busy(_)) && is_new() {
            self.awaits_init.set(self.awaits_init.get() || data_at_stake(ctx, state).is_some());
        }
        let voters = status.members.iter().filter(|member| member.has_arrived()).count() as u64;
        let reason = match &own.stage {
            Stage::Member(_) if self.traces.is_some() && !self.has_left_traces.get() => {
                match self.leave_traces(&settings) {
                    Ok(activity) => return Some(activity),
                    Err(reason) => reason,
                }
            }
            Stage::Member(_) if !self.has_founded.get() || voters >= settings.bootstrap => {
                self.has_founded.set(false);
                return None;
            }
            Stage::Member(_) => {
                format!("{voters} of the {} nodes of raft.bootstrap vote", settings.bootstrap)
            }
            Stage::Busy(reason) => format!("this node {reason}"),
            Stage::Fresh | Stage::Former(_) => match self.survey(ctx, own, settings) {
                Ok(activity) => return Some(activity),
                Err(reason) => reason,
            },
        };
        Some(rest(self.wait(reason)))
    }

    fn leave_traces(&self, settings: &Settings) -> Result<Activity, String> {
        let (traces, bootstrap) = (self.traces.clone(), settings.bootstrap);
        let leave =
            move || traces.iter().filter_map(|it| it.leave().err()).for_each(|reason| log::warn!("{reason}"));
        let thread = threads::spawn("raft-seeds", leave)?;
        self.has_left_traces.set(true);
        if bootstrap > 0 {
            log::warn!(
                "this node is a member: take raft.bootstrap out of its configuration. Otherwise {bootstrap} seeds that \
                 start with a wrong dir or without their volumes form a new, empty cluster"
            );
        }
        Ok(Activity::LeavingTraces(thread))
    }

    fn survey(&self, ctx: &Ctx, own: Standing, settings: Arc<Settings>) -> Result<Activity, String> {
        let tls = settings.tls_enabled.then(|| tls::for_clients(ctx)).transpose()?;
        let timeout = Duration::from_millis(settings.connection_timeout_ms);
        let (terms, file) = (own.terms.clone(), self.file.clone());
        let survey = move || {
            let ask = |credentials| forming::survey(&own, &settings, &Client { tls, credentials, timeout });
            match (settings.credentials().map_or_else(Step::Wait, ask), file) {
                (Step::Pledge(seed), Some(file)) => {
                    file.write(&own.terms, &seed).map_or_else(Step::Wait, |()| Step::Pledge(seed))
                }
                (step, _) => step,
            }
        };
        let thread = threads::spawn("raft-seeds", survey)?;
        Ok(Activity::Surveying { terms, thread })
    }

    fn take_step(&self, ctx: &Ctx, state: &'static Admin, terms: String, step: Step) -> Activity {
        let (own, ticket) = (self.standing(ctx, state), state.tickets.number());
        let may_go_on = matches!((&own.stage, &step), (Stage::Fresh, _) | (Stage::Former(_), Step::Join(_)));
        self.awaits_init.set(match step {
            Step::Wait(_) => self.awaits_init.get() || step.awaits_init(),
            _ => false,
        });
        let request = match step {
            Step::Wait(reason) => return rest(self.wait(reason)),
            Step::Pledge(seed) => {
                *self.pledge.borrow_mut() = Some((terms, seed));
                return rest(Duration::ZERO);
            }
            // An administrator has stepped in during the survey.
            _ if !may_go_on || own.terms != terms => return rest(Duration::ZERO),
            Step::Found => {
                self.wait("the seeds have chosen this node as the founder".into());
                ToRuntime::Init { ticket, cluster_id: None, data: None }
            }
            Step::Join(addresses) => {
                let capabilities = Some(info::capabilities(ctx));
                ToRuntime::Join { ticket, addresses, capabilities }
            }
        };
        state.tickets.expect(ticket, move |ctx, _, answer| state.seeds.answered(ctx, state, answer));
        state.serving.bridge.tell_raft(request);
        Activity::Asking
    }

    /// Records an obstacle, logs it if it is new, and returns the pause before the next look.
    fn wait(&self, reason: String) -> Duration {
        if self.obstacle.replace(Some(reason.clone())).as_ref() != Some(&reason) {
            log::info!("forming a cluster: {reason}");
            self.pause.set(Duration::ZERO);
        }
        self.pause.replace((self.pause.get() + PERIOD).min(LONGEST_PAUSE))
    }
}

fn rest(pause: Duration) -> Activity {
    Activity::Resting { until: Instant::now() + pause }
}

/// Describes the data of this server, whose fate only an administrator may decide.
fn data_at_stake(ctx: &Ctx, state: &'static Admin) -> Option<String> {
    if wait::is_loading(ctx, &state.serving.roles) {
        return Some("is loading data".into());
    }
    if state.import.is_on() || existing_data::has_none(ctx).is_err() {
        return Some(match module_settings::current().node_role().obstacle_to_founding() {
            Some(_) => "holds data: run RAFT.CLUSTER JOIN there with FORCE to drop it".into(),
            None => "holds data: run RAFT.CLUSTER INIT there to begin with it, or JOIN with FORCE to drop it"
                .into(),
        });
    }
    existing_data::is_all_loaded(ctx, false)
        .err()
        .map(|reason| format!("needs RAFT.CLUSTER INIT or JOIN: {reason}"))
}
