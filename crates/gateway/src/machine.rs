//! All decisions of a gateway, without I/O, clock or threads.
//!
//! The caller's contract:
//!
//! 1. The first event is [`Event::Start`], and an [`Event::Tick`] follows at each [`Machine::deadline_us`].
//! 2. The effects of a step are carried out in their order, and before those of the next step.
//! 3. Each [`Call`] ends with an [`Event::Answered`] or [`Event::ClassesSet`], unless its line is closed first. Late
//!    answers are ignored.
//! 4. Each report of the forwarding links is passed in by [`Event::of_forwarded`], except those for the
//!    [`crate::Endorser`].
//! 5. [`Event::WantsChanged`] follows each change of [`View::interest`] and [`View::barrier`].
//! 6. Each [`crate::LogIn`] ends with an [`Event::LoggedIn`].
//!
//! A line has one call at a time, and is closed before a call to another address.
//!
//! When all members have failed, each new connection begins with a *greeting*: a question that asks for no entries. If
//! a member answers the greeting and then fails to answer a question for entries, that member probably cannot send
//! those entries. When this keeps happening, the gateway skips to the end of the log.

use crate::caches::Caches;
use crate::events::{Answer, Call, Effect, Event, Line, View};
use crate::knowledge::{Foreign, Knowledge};
use crate::near::Survey;
use crate::probe::Prober;
use crate::problem::Problem;
use crate::route::Route;
use crate::seeds::Seeds;
use crate::setting::SettingChanges;
use crate::tickets::Tickets;
use redisraft_model::bridge::{ToLinks, ToMain};
use redisraft_model::cluster::address;
use redisraft_model::shared_config::ToServer;
use redisraft_model::status::GatewayStatus;
use redisraft_model::tap::{Interest, Listens, MAX_WAIT_US, Outline, Question, SecretUpdate};
use redisraft_model::tickets::{Credential, Presented, Request, Stale};
use redisraft_net::client::{CallError, Cause};
use redisraft_resp::Reply;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The timeout of a call doubles with each round in which the members were too slow, at most this many times.
const MAX_DOUBLINGS: usize = 3;
/// The gateway leaves a member that fails to confirm logins this many times in a row. A single failure may only mean
/// that the connection was idle for too long.
const MAX_UNCONFIRMED: u32 = 2;
/// The pause after a failure to confirm logins.
const LOGINS_PAUSE_US: u64 = 10_000;
/// The line for logins is closed when it has been idle for this long.
pub(super) const LOGINS_IDLE_US: u64 = 30_000_000;
/// After this many bytes of answers, the gateway waits for the main thread to catch up. The rest stays in the member's
/// log.
pub(super) const WINDOW_BYTES: usize = 1 << 20;
/// A gateway stays ready for this many election timeouts while it looks for a better member. Commands wait meanwhile.
const SEARCH_TIMEOUTS: u64 = 4;
/// The gateway skips entries after this many connections have failed to deliver them, or after as many connections as
/// there are members if that number is larger.
const MIN_REFUSALS: usize = 3;

/// How far a [`Tap`] has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The gateway waits for the member's answer to its greeting.
    Greeting,
    /// The member has answered only the greeting, and was sound then.
    Greeted,
    /// No question for entries has been answered, and nothing is known of the member.
    New,
    Answered,
}

/// The connection of [`Line::Tap`].
struct Tap {
    address: String,
    timeout_us: u64,
    stage: Stage,
    /// The shortest wait of a question. It grows while the gateway's login awaits a distant leader.
    min_wait_us: u64,
    called_at_us: u64,
    /// The number and the question of the call under way.
    call: Option<(u64, Question)>,
    /// The version of the tickets that the last call has presented.
    tickets: u64,
}

/// The call under way on [`Line::Logins`].
struct LoginsCall {
    number: u64,
    called_at_us: u64,
    /// The login request that this call confirms, and the last barrier for which this call gets a read index.
    logins: Option<u64>,
    barrier: Option<u64>,
}

/// The state of [`Line::Logins`].
#[derive(Default)]
struct Logins {
    /// The main thread's last request, until it is confirmed.
    wanted: Option<u64>,
    call: Option<LoginsCall>,
    /// The question that waits on the tap line asks for less than the clients want now. A call on this line ends its wait.
    must_end_wait: bool,
    pause_until_us: u64,
    /// When the connection is closed, if it is open and idle.
    close_at_us: Option<u64>,
    /// How often in a row the tapped member has failed to confirm.
    failures: u32,
    /// How many times the wait for the leader's confirmation has been doubled.
    doublings: usize,
    /// Set after a failed call: the time at which the gateway stops being ready, and the reason.
    blocker: Option<(u64, String)>,
}

pub struct Machine {
    knowledge: Knowledge,
    route: Route,
    seeds: Seeds,
    prober: Prober,
    survey: Survey,
    tap: Option<Tap>,
    /// When the next member is tried, if there is no `tap`.
    connect_at_us: u64,
    /// How often the timeout of the next `tap` is doubled.
    doublings: usize,
    /// How many members have answered a greeting and then failed, since the last answer to a question for entries.
    refusals: usize,
    logins: Logins,
    caches: Caches,
    setting_changes: SettingChanges,
    tickets: Tickets,
    /// The last word of calls, with the name of the secret and the version of the tickets that it was made of.
    presented: Option<(u64, u64, Arc<[u8]>)>,
    /// What the tap line has found. [`Machine::publish`] adds anything else that prevents serving.
    status: GatewayStatus,
    /// The last problem of each member and seed since a sound answer.
    problems: BTreeMap<String, Problem>,
    /// The time at which the gateway stops being ready unless it finds a sound member. `None` after a sound answer on
    /// the tap line.
    search_until_us: Option<u64>,
    /// The bytes of answers since the main thread has last caught up.
    window_bytes: usize,
    last_call: u64,
    published_us: u64,
    effects: Vec<Effect>,
}

impl Machine {
    /// `spread` is a random number, which spreads gateways over the members.
    pub fn new(spread: u64) -> Machine {
        Machine {
            knowledge: Knowledge::default(),
            route: Route::new(spread),
            seeds: Seeds::default(),
            prober: Prober::default(),
            survey: Survey::default(),
            tap: None,
            connect_at_us: 0,
            doublings: 0,
            refusals: 0,
            logins: Logins::default(),
            caches: Caches::default(),
            setting_changes: SettingChanges::default(),
            tickets: Tickets::default(),
            presented: None,
            status: GatewayStatus { blocker: "no member has answered yet".into(), ..Default::default() },
            problems: BTreeMap::new(),
            search_until_us: None,
            window_bytes: 0,
            last_call: 0,
            published_us: 0,
            effects: Vec::new(),
        }
    }

    pub fn step(&mut self, view: &View, event: Event) -> Vec<Effect> {
        let may_change_status = view.now_us >= self.deadline_us()
            || matches!(event, Event::Start | Event::Probed { .. } | Event::Timed { .. });
        match event {
            // No login is accepted before a member has said whether the cluster has users.
            Event::Start => self.effects.push(Effect::TellMain(ToMain::Sharing(ToServer::Expect))),
            Event::Tick | Event::WantsChanged => {}
            Event::Answered { number, result } => self.on_answered(view, number, result),
            Event::ConfirmLogins(request) => self.logins.wanted = Some(request),
            Event::SetClasses(request_id, request) => {
                self.setting_changes.push(request_id, request, view.now_us + change_timeout_us(view))
            }
            Event::ClassesSet { number, result } => self.on_classes_set(view, number, result),
            Event::Tickets(Request::Prove { login, until_us }) => self.tickets.prove(login, until_us),
            Event::Tickets(Request::Drop(user)) => self.tickets.remove(&user, &mut self.effects),
            Event::LoggedIn(result) => {
                self.tickets.on_logged_in(result, self.knowledge.secret(), view.now_us, &mut self.effects)
            }
            Event::TicketRefused(Stale::Of(user)) => self.tickets.on_stale(user, &mut self.effects),
            // Only a new login can get another ticket.
            Event::TicketRefused(Stale::Own) if self.knowledge.ask_for_grant() => drop(self.close_tap(view)),
            Event::TicketRefused(Stale::Own) => {}
            Event::Probed { number, result } => {
                self.prober.on_result(number, result, view.now_us, &mut self.effects)
            }
            Event::Timed { number, answer } => {
                self.survey.on_answer(number, answer, view.now_us, &mut self.effects)
            }
            Event::BatchServed => self.prober.on_batch_served(view.now_us),
            Event::BatchFailed => self.prober.on_batch_failed(),
        }
        self.advance_tap(view);
        self.caches.advance(view, self.knowledge.next(), &mut self.effects);
        self.setting_changes.advance(view.now_us, &mut self.effects);
        self.advance_logins(view);
        self.tickets.advance(&self.status.member, view.now_us, confirmation_us(view), &mut self.effects);
        self.prober.advance(view, &mut self.effects);
        self.survey.advance(view, &mut self.effects);
        if may_change_status {
            self.publish(view);
        }
        std::mem::take(&mut self.effects)
    }

    /// When [`Event::Tick`] is due, or `u64::MAX`.
    pub fn deadline_us(&self) -> u64 {
        let is_unpublished = |at_us: &u64| *at_us > self.published_us;
        let deadlines = [
            self.tap.is_none().then_some(self.connect_at_us),
            self.needs_logins_call().then_some(self.logins.pause_until_us),
            Some(self.caches.deadline_us()),
            Some(self.setting_changes.deadline_us()),
            Some(self.survey.deadline_us()),
            Some(self.tickets.deadline_us(&self.status.member)),
            self.logins.close_at_us,
            self.logins.blocker.as_ref().map(|(at_us, _)| *at_us).filter(is_unpublished),
            self.search_until_us.filter(is_unpublished),
        ];
        deadlines.into_iter().flatten().fold(self.prober.deadline_us(), u64::min)
    }

    fn on_answered(&mut self, view: &View, number: u64, result: Result<Answer, CallError>) {
        if let Some(call) = self.logins.call.take_if(|call| call.number == number) {
            return self.on_logins_answered(view, call, result);
        }
        let Some(tap) = &mut self.tap else { return };
        let Some((_, mut asked)) = tap.call.take_if(|call| call.0 == number) else { return };
        // A6, A7: the member has left out what only a user with a newer ticket may hear.
        if tap.tickets != self.tickets.version() {
            (asked.listens, asked.interest) = (Listens::Nothing, Interest::default());
        }
        let (address, stage) = (tap.address.clone(), std::mem::replace(&mut tap.stage, Stage::Answered));
        let outcome = match result {
            Ok(answer) if stage == Stage::Greeting => {
                let outline = &answer.response.outline;
                let is_sound = self.knowledge.check(outline, "").is_ok() && self.knowledge.is_sound(outline);
                tap.stage = if is_sound { Stage::Greeted } else { Stage::New };
                Ok(())
            }
            Ok(answer) => {
                self.refusals = 0;
                self.take_response(view, &address, &asked, answer)
            }
            Err(error) if stage == Stage::Greeting || stage == Stage::New && asked.next == 0 => {
                Err(Problem::NoContact(error))
            }
            Err(error) => {
                if stage == Stage::Greeted {
                    self.on_refusal(&error);
                }
                Err(Problem::Lost(error))
            }
        };
        if let Err(problem) = outcome {
            self.on_problem(view, problem);
        }
    }

    fn new_call(&mut self, line: Line, address: String, question: Question, timeout_us: u64) -> Call {
        let awaits_main_thread = line == Line::Tap && self.window_bytes >= WINDOW_BYTES;
        if awaits_main_thread {
            self.window_bytes = 0;
        }
        self.last_call += 1;
        Call {
            line,
            number: self.last_call,
            address,
            question,
            set_classes: None,
            presented: self.presented(),
            timeout_us,
            awaits_main_thread,
        }
    }

    fn presented(&mut self) -> Arc<[u8]> {
        let (secret, since) = (self.knowledge.name_of_secret(), self.knowledge.since());
        let version = self.tickets.version();
        self.presented.take_if(|earlier| (earlier.0, earlier.1) != (secret, version));
        let encode =
            || (secret, version, Presented { secret, since, stubs: self.tickets.stubs() }.encode().into());
        self.presented.get_or_insert_with(encode).2.clone()
    }

    fn publish(&mut self, view: &View) {
        // The text becomes a line of `INFO`, and a part of error replies.
        let blocker = self.blocker(view.now_us).unwrap_or_default().replace(char::is_control, " ");
        let distances = self.survey.distances().clone();
        let status =
            self.knowledge.status(GatewayStatus { blocker, distances, ..self.status.clone() }, view.now_us);
        self.published_us = view.now_us;
        self.effects.push(Effect::Publish(status.into()));
    }

    /// Why a command would not be served, other than for the lack of a leader.
    fn blocker(&self, now_us: u64) -> Option<String> {
        if !self.status.blocker.is_empty() {
            return Some(self.status.blocker.clone());
        }
        self.knowledge.heard_leader()?;
        let of_search = self.search_until_us.filter(|at_us| now_us >= *at_us).map(|_| {
            let asked = self.tap.as_ref().map(|tap| format!(": now asking {}", tap.address));
            format!("no member that keeps up with the leader has answered{}", asked.unwrap_or_default())
        });
        let of_logins = self.logins.blocker.clone().filter(|(at_us, _)| now_us >= *at_us);
        self.prober.blocker().or(of_logins.map(|(_, reason)| reason)).or(of_search)
    }
}

/// The tap line.
impl Machine {
    fn advance_tap(&mut self, view: &View) {
        let settings = view.settings;
        if self.tap.is_none() && view.now_us >= self.connect_at_us {
            let seeds = address::list(&settings.seeds);
            let address = self.route.choose(&seeds, view.now_us).expect("a gateway has seeds");
            let timeout_us = (settings.election_timeout_ms * 1000) << self.doublings;
            let greets = self.knowledge.next() > 0 && self.route.failed_rounds(seeds.len()) > 0;
            let stage = if greets { Stage::Greeting } else { Stage::New };
            self.tap = Some(Tap {
                address,
                timeout_us,
                stage,
                min_wait_us: 0,
                called_at_us: 0,
                call: None,
                tickets: 0,
            });
        }
        let Some(tap) = self.tap.take_if(|tap| tap.call.is_none()) else { return };
        // Ask for an earlier answer from a member that may not be sound, so that another member can be tried soon.
        let wait_us = match tap.stage == Stage::Answered && self.search_until_us.is_none() {
            true => settings.election_timeout_ms * 500,
            false => settings.request_timeout_ms * 1000,
        };
        let question = Question {
            origin: view.origin,
            listens: view.listens,
            interest: view.interest,
            // An answer with the secret needs a round trip to the leader, which may be far away.
            wait_us: wait_us.max(tap.timeout_us / 4).max(tap.min_wait_us),
            ..self.knowledge.question()
        };
        let question = match tap.stage {
            Stage::Greeting => Question { confirms: true, ..self.knowledge.question() },
            _ => question,
        };
        let call = self.new_call(Line::Tap, tap.address.clone(), question, tap.timeout_us);
        self.tap = Some(Tap {
            call: Some((call.number, question)),
            called_at_us: view.now_us,
            tickets: self.tickets.version(),
            ..tap
        });
        self.effects.push(Effect::Call(call));
    }

    /// Counts a failed request for entries to a member that had accepted the connection.
    fn on_refusal(&mut self, error: &CallError) {
        // An error reply concerns the member and not the entries. A timeout counts only once it has reached its
        // maximum.
        if error.code().is_some() || error.cause == Cause::Timeout && self.doublings < MAX_DOUBLINGS {
            return;
        }
        self.refusals += 1;
        if self.refusals >= self.route.members().max(MIN_REFUSALS) {
            log::warn!(
                "this gateway skips the log from entry {} to its end, because the members answer other questions and \
                 fail at that one: {error}. See the log of that member",
                self.knowledge.next()
            );
            self.knowledge.skip_to_end();
            self.refusals = 0;
        }
    }

    fn take_response(
        &mut self,
        view: &View,
        address: &str,
        asked: &Question,
        answer: Answer,
    ) -> Result<(), Problem> {
        let Answer { mut response, bytes } = answer;
        self.knowledge.check(&response.outline, &view.settings.cluster_name).map_err(Problem::Foreign)?;
        self.knowledge.conceal(&mut response);
        let (secret, anonymous, stale) =
            (response.secret.clone(), response.anonymous, std::mem::take(&mut response.stale));
        let (outline, needs_login) = (response.outline.clone(), response.secret == SecretUpdate::NeedsLogin);
        // The secret and the end of the log come together, when the leader has confirmed the login.
        let has_begun = asked.next > 0 || matches!(secret, SecretUpdate::Is(_) | SecretUpdate::Withheld(_));
        let is_sound = self.knowledge.is_sound(&outline) && has_begun;
        let learned = self.knowledge.take(asked, *response, view.listens, view.interest);
        if let Some(tap) = self.tap.as_ref().filter(|_| is_sound && learned.is_current) {
            self.caches.on_proof(tap.called_at_us);
        }
        self.window_bytes += bytes;
        if is_sound {
            self.tap.iter_mut().for_each(|tap| tap.min_wait_us = 0);
            if self.status.member != address {
                log::info!("this gateway taps node {} at {address}", outline.id);
                self.set_member(address);
            }
            self.shorten_timeout(view);
            self.survey.on_outline(&outline, view.now_us, &mut self.effects);
            self.problems.clear();
            (self.search_until_us, self.doublings) = (None, 0);
        } else {
            self.search_until_us.get_or_insert(end_of_search_us(view));
        }
        self.seeds.on_answer(view, address, &outline.members, is_sound);
        self.status.has_outdated_seeds = self.seeds.are_outdated();
        self.status.must_restart = false;
        let unheard = outline.members.iter().filter(|it| it.has_failed).map(|it| it.address.clone());
        self.status.last_report = Some((address.into(), unheard.collect()));
        self.status.blocker = match outline.takes_commands {
            true if !self.knowledge.has_cluster() && outline.leader.is_some() => {
                format!("{address} hears a leader, and has not confirmed this gateway's login yet")
            }
            true => String::new(),
            false => format!("{address} has raft.follower-proxy no: a gateway needs yes on all members"),
        };
        if let Some(identity) = learned.identity {
            self.tickets.on_secret();
            self.effects.push(Effect::TellLinks(ToLinks::Prove(Credential::Secret(identity))));
        } else if let SecretUpdate::Withheld(grant) = secret {
            self.tickets.on_grant(&outline.cluster_id, grant, &mut self.effects);
        }
        self.prober.set_leader(self.knowledge.heard_leader(), &mut self.effects);
        self.publish(view);
        self.effects.extend(learned.to_main.into_iter().map(Effect::TellMain));
        if self.knowledge.has_cluster() {
            self.tickets.on_anonymous(anonymous, &mut self.effects);
            stale.into_iter().for_each(|user| self.tickets.on_stale(user, &mut self.effects));
        }
        if !learned.logged.is_empty() {
            self.effects.push(Effect::TellLogged(learned.logged));
        }
        let times = (view.now_us, view.settings.request_timeout_ms * 1000);
        self.route.prefer(self.survey.distances().near.as_ref().map(|near| near.id));
        let stays = self.route.on_answer(address, &outline, is_sound, times);
        if needs_login || !stays && has_begun {
            self.close_tap(view);
        } else if !has_begun {
            return self
                .wait_longer(view, &outline, asked.wait_us)
                .or_else(|it| stays.then_some(()).ok_or(it));
        }
        Ok(())
    }

    /// The member has not confirmed the gateway's login within `waited_us`. Lengthens the wait if a distant leader may
    /// be the reason.
    fn wait_longer(&mut self, view: &View, outline: &Outline, waited_us: u64) -> Result<(), Problem> {
        let max_us = (view.settings.election_timeout_ms * 1000) << MAX_DOUBLINGS;
        if outline.leader.is_none() {
            return Err(Problem::NoLeader);
        } else if !self.knowledge.is_sound(outline) {
            return Err(Problem::Lags);
        } else if waited_us >= max_us.min(MAX_WAIT_US) {
            return Err(Problem::Unconfirmed(waited_us));
        }
        self.tap.iter_mut().for_each(|tap| tap.min_wait_us = max_us.min(2 * waited_us));
        Ok(())
    }

    /// Shrinks a doubled timeout unless the member's answers are slow. A long timeout delays the switch to another
    /// member if this member stalls.
    fn shorten_timeout(&mut self, view: &View) {
        let Some(tap) = &mut self.tap else { return };
        let needed_us = 2 * view.now_us.saturating_sub(tap.called_at_us);
        tap.timeout_us = tap.timeout_us.min(needed_us).max(view.settings.election_timeout_ms * 1000);
    }

    fn close_tap(&mut self, view: &View) -> Option<Tap> {
        self.search_until_us.get_or_insert(end_of_search_us(view));
        self.effects.push(Effect::Close(Line::Tap));
        self.tap.take()
    }

    /// Handles a problem with the tapped member, and leaves that member.
    fn on_problem(&mut self, view: &View, problem: Problem) {
        let Some(Tap { address, .. }) = self.close_tap(view) else { return };
        self.set_member("");
        let seeds = address::list(&view.settings.seeds);
        let rounds = self.route.failed_rounds(seeds.len());
        self.route.on_failure(&address, view.now_us);
        if !self.problems.get(&address).is_some_and(|last| last.is_like(&problem)) {
            log::warn!("this gateway cannot use {address}: {}", problem.describe(view.settings));
        }
        self.problems.retain(|other, _| seeds.contains(other) || self.route.has_member(other));
        self.problems.insert(address, problem);
        if self.route.failed_rounds(seeds.len()) > rounds {
            let all = self
                .problems
                .iter()
                .map(|(at, problem)| format!("{at}: {}", problem.describe(view.settings)));
            self.status.blocker = format!("no member can be used ({})", all.collect::<Vec<_>>().join("; "));
            self.status.must_restart =
                self.problems.values().any(|it| *it == Problem::Foreign(Foreign::History));
            self.connect_at_us = view.now_us + view.settings.reconnect_interval_ms * 1000;
            let silent = self.problems.iter().filter(|(_, problem)| problem.is_timeout());
            self.doublings = match self.route.are_half_of_members(silent.map(|(address, _)| address)) {
                true => (self.doublings + 1).min(MAX_DOUBLINGS),
                // Reset the timeout, so that one stalled member does not keep the gateway from members that return
                // after an outage.
                false => 0,
            };
        }
        self.publish(view);
    }

    /// The line for logins follows the tap line, so that no connection stays at a former member.
    fn set_member(&mut self, address: &str) {
        self.status.member = address.into();
        self.logins.failures = 0;
        if self.logins.call.is_some() || self.logins.close_at_us.is_some() {
            self.close_logins();
        }
    }
}

/// The line for logins.
impl Machine {
    /// Whether something needs a call, the line is free, and there is a member to ask.
    fn needs_logins_call(&self) -> bool {
        let is_needed = self.logins.wanted.is_some()
            // Only a call that succeeds makes the gateway ready again.
            || self.logins.blocker.is_some()
            || self.logins.must_end_wait
            || self.caches.barrier_without_index().is_some()
            || self.setting_changes.needs_call();
        is_needed && self.logins.call.is_none() && !self.status.member.is_empty()
    }

    fn advance_logins(&mut self, view: &View) {
        let interest = view.interest;
        self.logins.must_end_wait = self.tap.as_ref().is_some_and(|tap| {
            tap.call.is_some_and(|(_, asked)| !asked.confirms && !asked.interest.covers(interest))
                && tap.address == self.status.member
        });
        if self.needs_logins_call() && view.now_us >= self.logins.pause_until_us {
            let wait_us = confirmation_us(view) << self.logins.doublings;
            let origin = if interest == Interest::default() { 0 } else { view.origin };
            let question =
                Question { origin, confirms: true, wait_us, interest, ..self.knowledge.question() };
            let mut call = self.new_call(Line::Logins, self.status.member.clone(), question, wait_us);
            call.set_classes = self.setting_changes.take_next();
            if call.set_classes.is_some() {
                call.timeout_us = change_timeout_us(view);
            }
            let (number, logins, barrier) =
                (call.number, self.logins.wanted, self.caches.barrier_without_index());
            (self.logins.call, self.logins.close_at_us) =
                (Some(LoginsCall { number, called_at_us: view.now_us, logins, barrier }), None);
            self.effects.push(Effect::Call(call));
        } else if self.logins.close_at_us.is_some_and(|at_us| view.now_us >= at_us) {
            self.close_logins();
        }
    }

    fn close_logins(&mut self) {
        (self.logins.call, self.logins.close_at_us) = (None, None);
        self.effects.push(Effect::Close(Line::Logins));
        self.setting_changes.conclude(&mut self.effects);
    }

    fn on_classes_set(&mut self, view: &View, number: u64, result: Result<Reply, CallError>) {
        if self.logins.call.take_if(|call| call.number == number).is_some() {
            self.setting_changes.on_reply(&result);
            self.logins.close_at_us = Some(view.now_us + LOGINS_IDLE_US);
            if let Err(error) = result {
                self.on_logins_failed(view, Problem::Lost(error));
            }
        }
    }

    fn on_logins_answered(&mut self, view: &View, call: LoginsCall, result: Result<Answer, CallError>) {
        let outcome = result.map_err(Problem::Lost).and_then(|Answer { mut response, .. }| {
            self.knowledge.check(&response.outline, "").map_err(Problem::Foreign)?;
            self.knowledge.conceal(&mut response);
            self.effects.extend(self.knowledge.take_users(&mut response).map(Effect::TellMain));
            self.tickets.on_anonymous(response.anonymous, &mut self.effects);
            if let Some(barrier) = call.barrier.filter(|_| response.is_confirmed) {
                self.caches.on_index(barrier, response.next);
            }
            if !response.is_confirmed && self.knowledge.is_sound(&response.outline) {
                self.logins.doublings = (self.logins.doublings + 1).min(MAX_DOUBLINGS - 1);
            } else if !response.is_confirmed || view.now_us < call.called_at_us + confirmation_us(view) / 2 {
                self.logins.doublings = 0;
            }
            response.is_confirmed.then_some(()).ok_or(Problem::LoginUnconfirmed)
        });
        if let Err(problem) = outcome {
            return self.on_logins_failed(view, problem);
        }
        (self.logins.failures, self.logins.close_at_us) = (0, Some(view.now_us + LOGINS_IDLE_US));
        self.logins.wanted.take_if(|last| Some(*last) == call.logins);
        if self.logins.blocker.take().is_some() {
            self.publish(view);
        }
        let confirmed = call.logins.map(|request| ToMain::Sharing(ToServer::Confirmed(request)));
        self.effects.extend(confirmed.map(Effect::TellMain));
        self.setting_changes.conclude(&mut self.effects);
    }

    fn on_logins_failed(&mut self, view: &View, problem: Problem) {
        self.close_logins();
        let member = &self.status.member;
        let at_us = self.logins.blocker.take().map_or(end_of_search_us(view), |(at_us, _)| at_us);
        let reason = format!("logins cannot be confirmed at {member}: {}", problem.describe(view.settings));
        self.logins.blocker = Some((at_us, reason));
        self.logins.failures += 1;
        self.logins.pause_until_us = view.now_us + LOGINS_PAUSE_US;
        if self.logins.failures >= MAX_UNCONFIRMED
            && self.tap.as_ref().is_some_and(|tap| tap.address == *member)
        {
            // Without this pause, a gateway that no member confirms would cycle through the members at full speed.
            self.logins.pause_until_us = view.now_us + view.settings.reconnect_interval_ms * 1000;
            self.on_problem(view, problem);
        }
    }
}

/// How long a member waits for its leader to confirm logins, unless the leader is known to be distant.
fn confirmation_us(view: &View) -> u64 {
    view.settings.election_timeout_ms * 2000
}

/// How long a change of a setting waits for a member, and then for the cluster.
fn change_timeout_us(view: &View) -> u64 {
    (view.settings.leader_wait_ms + SEARCH_TIMEOUTS * view.settings.election_timeout_ms) * 1000
}

fn end_of_search_us(view: &View) -> u64 {
    view.now_us + SEARCH_TIMEOUTS * view.settings.election_timeout_ms * 1000
}
