//! A *gateway* (`raft.gateway yes`) is a server beside an application that forwards all data commands to the leader. It is
//! no member, and has no log. What a member would learn from its own log, it learns by *tapping* that of a member.
//!
//! ```text
//!   main thread          raft thread                              the cluster
//!    a command ---------> forwarding links -----------------------> the leader's server
//!    leader, users, messages, receipts <---- thread raft-tap <----- a member, by RAFT.TAP with the next index
//!    a login is confirmed <--------------- thread raft-logins <---- the same member, after a read index
//! ```
//!
//! `knowledge.rs` decides what an answer changes, and `route.rs` whom to ask. This file has the two threads.
//! `node/timeline/taps.rs` is the member's side.

mod knowledge;
mod route;

use crate::link::client::{CallError, Client, Connection, Transport};
use crate::model::address;
use crate::model::bridge::{Answer, Bridge, ToLinks, ToMain, ToNode};
use crate::model::clock;
use crate::model::errors::GATEWAY;
use crate::model::settings::Settings;
use crate::model::shared_config::{FromServer, ToServer};
use crate::model::status::GatewayStatus;
use crate::model::tap::{self, Listens, News, Question, SecretNews};
use crate::resp::Reply;
use crate::threads;
use knowledge::{Foreign, Knowledge};
use route::Route;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

/// The time for an answer doubles with each round in which all members have failed, up to so many times.
const MAX_DOUBLINGS: usize = 3;
/// A member that fails to confirm logins so often in a row is left. Once may be a connection that was idle too long.
const MAX_UNCONFIRMED: u32 = 2;
/// After so many bytes of answers the main thread must catch up. The rest waits in the member's log.
const WINDOW_BYTES: usize = 1 << 20;
/// How often a thread that waits looks whether it still has to.
const LOOK: Duration = Duration::from_millis(10);
const OTHER_HISTORY: &str =
    "belongs to another cluster than before, or to a restored one: restart this gateway if that is meant";

struct Shared {
    knowledge: Knowledge,
    status: GatewayStatus,
    /// The main thread's last question about logins, until it is answered.
    logins: Option<u64>,
    /// How often in a row the tapped member has not confirmed them, and why the last time.
    unconfirmed: (u32, String),
}

pub struct Gateway {
    bridge: Arc<Bridge>,
    settings: fn() -> Arc<Settings>,
    /// Whoever holds this lock tells the main thread what it has changed, so that it arrives in order.
    shared: Mutex<Shared>,
    has_logins: Condvar,
    /// Apart from `shared`, which the main thread must not wait for.
    listens: Mutex<Listens>,
}

impl Gateway {
    pub fn start(bridge: Arc<Bridge>, settings: fn() -> Arc<Settings>) -> Result<Arc<Gateway>, String> {
        let status = GatewayStatus { obstacle: "no member has answered yet".into(), ..Default::default() };
        let gateway = Arc::new(Gateway {
            bridge,
            settings,
            shared: Mutex::new(Shared {
                knowledge: Knowledge::default(),
                status,
                logins: None,
                unconfirmed: Default::default(),
            }),
            has_logins: Condvar::new(),
            listens: Mutex::default(),
        });
        gateway.publish(&gateway.lock());
        // No login counts before a member has said whether the cluster has users.
        gateway.bridge.tell_main(ToMain::Sharing(ToServer::Expect));
        let origin =
            getrandom::u64().map_err(|error| format!("the system gives no random numbers: {error}"))?;
        gateway.bridge.receipts.set_origin(origin);
        let (tapping, confirming) = (gateway.clone(), gateway.clone());
        threads::spawn("raft-tap", move || tapping.tap(Route::new(origin)))?;
        threads::spawn("raft-logins", move || confirming.confirm_logins())?;
        Ok(gateway)
    }

    /// Says what the server's subscribers may want. Call it before the server answers a subscription (A6).
    pub fn set_listens(&self, listens: Listens) {
        *self.listens.lock().expect("a panic ends the process") = listens;
    }

    fn listens(&self) -> Listens {
        *self.listens.lock().expect("a panic ends the process")
    }

    /// Takes what the main thread would ask of a node. Returns `false` if it is as without one.
    pub fn on_request(&self, request: &ToNode) -> bool {
        match request {
            ToNode::Sharing(FromServer::Confirm(question)) => {
                self.lock().logins = Some(*question);
                self.has_logins.notify_one();
            }
            ToNode::Admin { ticket, .. } => self.bridge.answer(*ticket, Answer::Refused(GATEWAY.into())),
            _ => return false,
        }
        true
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("a panic ends the process")
    }

    fn publish(&self, shared: &Shared) {
        self.bridge.publish(Arc::new(shared.knowledge.status(shared.status.clone(), clock::now_us())));
    }

    /// The thread `raft-tap`.
    fn tap(&self, mut route: Route) {
        // The last problem of each address since a member has answered. Each is logged once.
        let mut problems: Vec<(String, String)> = Vec::new();
        loop {
            let settings = (self.settings)();
            let seeds = address::list(&settings.seeds);
            let address = route.choose(&seeds, clock::now_us()).expect("a gateway has seeds");
            let rounds = route.failed_rounds(seeds.len());
            let patience = Duration::from_millis(settings.election_timeout_ms << rounds.min(MAX_DOUBLINGS));
            let Err(problem) = self.tap_at(&address, &mut route, patience, &mut problems) else { continue };
            route.on_failure(&address, clock::now_us());
            if !problems.contains(&(address.clone(), problem.clone())) {
                log::warn!("this gateway cannot use {address}: {problem}");
                problems.retain(|(other, _)| *other != address);
                problems.push((address, problem));
            }
            let has_tried_all = route.failed_rounds(seeds.len()) > rounds;
            let mut shared = self.lock();
            shared.status.member.clear();
            if has_tried_all {
                let all: Vec<_> =
                    problems.iter().map(|(address, problem)| format!("{address}: {problem}")).collect();
                shared.status.obstacle = format!("no member can be used ({})", all.join("; "));
                shared.status.must_restart =
                    problems.iter().any(|(_, problem)| problem.ends_with(OTHER_HISTORY));
            }
            self.publish(&shared);
            drop(shared);
            if has_tried_all {
                std::thread::sleep(Duration::from_millis(settings.reconnect_interval_ms));
            }
        }
    }

    /// Taps one member until it fails, or until another connection is better.
    fn tap_at(
        &self,
        address: &str,
        route: &mut Route,
        patience: Duration,
        problems: &mut Vec<(String, String)>,
    ) -> Result<(), String> {
        let mut connection = self.connect(address, patience)?;
        let (mut is_sound, mut unconfirmed_bytes) = (false, 0);
        loop {
            let settings = (self.settings)();
            // A member that may not be sound answers sooner, so that another one can be tried.
            let unsound_us = settings.request_timeout_ms * 1000;
            let asked = Question {
                origin: self.bridge.receipts.origin(),
                listens: self.listens(),
                wait_us: if is_sound { settings.election_timeout_ms * 500 } else { unsound_us },
                ..self.lock().knowledge.question()
            };
            // The secret takes a round trip to the leader, however far away that is.
            let asked = Question { wait_us: asked.wait_us.max(patience.as_micros() as u64 / 4), ..asked };
            let (news, bytes) = ask(&mut connection, &asked, patience, &|| true)?;
            let mut shared = self.lock();
            shared.knowledge.check(&news.outline, &settings.cluster_name).map_err(describe)?;
            let (outline, needs_login) = (news.outline.clone(), news.secret == SecretNews::NeedsLogin);
            let has_secret = shared.knowledge.has_cluster() || matches!(news.secret, SecretNews::Is(_));
            is_sound = shared.knowledge.is_sound(&outline) && has_secret;
            let effects = shared.knowledge.take(&asked, news, self.listens());
            if shared.status.member != address && is_sound {
                log::info!("this gateway taps node {} at {address}", outline.id);
                shared.unconfirmed.0 = 0;
            }
            if is_sound {
                problems.clear();
                shared.status.member = address.into();
                self.has_logins.notify_one();
            }
            shared.status.must_restart = false;
            shared.status.obstacle = match outline.takes_commands {
                true => String::new(),
                false => format!("{address} has raft.follower-proxy no: a gateway needs yes on all members"),
            };
            effects.identity.into_iter().for_each(|identity| self.bridge.tell_raft(ToLinks::Prove(identity)));
            self.publish(&shared);
            effects.to_main.into_iter().for_each(|message| self.bridge.tell_main(message));
            if !effects.logged.is_empty() {
                self.bridge.tell_logged(effects.logged);
            }
            if shared.unconfirmed.0 >= MAX_UNCONFIRMED {
                return Err(std::mem::take(&mut shared.unconfirmed).1);
            }
            drop(shared);
            if !route.on_answer(address, &outline, is_sound, (clock::now_us(), unsound_us)) || needs_login {
                return if has_secret { Ok(()) } else { Err("it has no leader".into()) };
            }
            unconfirmed_bytes += bytes;
            if unconfirmed_bytes >= WINDOW_BYTES {
                unconfirmed_bytes = 0;
                self.await_main_thread();
            }
        }
    }

    fn await_main_thread(&self) {
        let number = self.bridge.answered() + 1;
        self.bridge.ping(number);
        while self.bridge.answered() < number {
            std::thread::sleep(LOOK / 50);
        }
    }

    /// The thread `raft-logins`. It has a connection of its own, as the other one waits for news.
    fn confirm_logins(&self) {
        let mut open: Option<(String, Connection)> = None;
        loop {
            let is_idle = |shared: &mut Shared| shared.logins.is_none() || shared.status.member.is_empty();
            let shared = self.has_logins.wait_while(self.lock(), is_idle).expect("a panic ends the process");
            let (number, address) = (shared.logins.expect("it is not idle"), shared.status.member.clone());
            let asked = shared.knowledge.question();
            drop(shared);
            let patience = Duration::from_millis((self.settings)().election_timeout_ms * 2);
            let asked = Question { confirms: true, wait_us: patience.as_micros() as u64, ..asked };
            let connection =
                open.take().filter(|(other, _)| *other == address).map(|(_, connection)| connection);
            let answer =
                connection.map_or_else(|| self.connect(&address, patience), Ok).and_then(|mut it| {
                    let (news, _) = ask(&mut it, &asked, patience, &|| self.lock().status.member == address)?;
                    self.lock().knowledge.check(&news.outline, "").map_err(describe)?;
                    Ok((it, news))
                });
            let mut shared = self.lock();
            let outcome = answer.and_then(|(connection, mut news)| {
                open = Some((address.clone(), connection));
                shared
                    .knowledge
                    .take_users(&mut news)
                    .into_iter()
                    .for_each(|users| self.bridge.tell_main(users));
                news.is_confirmed.then_some(()).ok_or_else(|| "no leader has confirmed a login there".into())
            });
            match outcome {
                Ok(()) => {
                    shared.unconfirmed.0 = 0;
                    shared.logins.take_if(|last| *last == number);
                    self.bridge.tell_main(ToMain::Sharing(ToServer::Confirmed(number)));
                }
                Err(problem) if shared.status.member == address => {
                    shared.unconfirmed = (shared.unconfirmed.0 + 1, problem);
                    drop(shared);
                    std::thread::sleep(LOOK);
                }
                Err(_) => {}
            }
        }
    }

    fn connect(&self, address: &str, timeout: Duration) -> Result<Connection, String> {
        let tls = self.bridge.encryption().ok_or("this server is stopping")?.required().cloned();
        let credentials = (self.settings)().credentials()?;
        let failed = |error: CallError| error.to_string();
        let mut connection = Client { tls, credentials: None, timeout }.connect(address).map_err(failed)?;
        if let Some((user, password)) = credentials {
            connection.send(&[b"AUTH", user.as_bytes(), password.as_bytes()], timeout).map_err(failed)?;
            connection.receive(timeout, timeout, &|| true).map_err(failed)?.into_result().map_err(explain)?;
        }
        Ok(connection)
    }
}

/// Returns the answer and its length. `patience` is the time that it may take beyond the question's own wait.
fn ask(
    connection: &mut Connection,
    question: &Question,
    patience: Duration,
    is_wanted: &dyn Fn() -> bool,
) -> Result<(News, usize), String> {
    let arguments = question.encode();
    let words = [tap::COMMAND].into_iter().chain(arguments.iter().map(String::as_str)).map(str::as_bytes);
    let timeout = patience + Duration::from_micros(question.wait_us);
    let period = if question.confirms { LOOK } else { timeout };
    let sent = connection.send(&words.collect::<Vec<_>>(), patience);
    match sent.and_then(|()| connection.receive(timeout, period, is_wanted)).map_err(|it| it.to_string())? {
        Reply::Error(error) => Err(explain(error)),
        reply => reply
            .bytes()
            .and_then(|bytes| Some((News::decode(bytes)?, bytes.len())))
            .ok_or_else(|| format!("its answer to {} cannot be read", tap::COMMAND)),
    }
}

/// Says what to do about a member's error.
fn explain(error: String) -> String {
    match error.split(' ').next() {
        _ if error.starts_with("ERR unknown command") => {
            "it runs a release before 0.4, or a server without the module: upgrade it".into()
        }
        Some("NOAUTH" | "WRONGPASS" | "NOPERM") => {
            format!("{error} Check raft.cluster-user, which needs +raft.tap, and raft.cluster-password")
        }
        _ => error,
    }
}

fn describe(foreign: Foreign) -> String {
    match foreign {
        Foreign::Name(text) => format!("it {text}"),
        Foreign::History => format!("it {OTHER_HISTORY}"),
    }
}
