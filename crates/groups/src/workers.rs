//! The threads of a group's leader, and what the main thread shows them. A cluster without groups has none.

use crate::admin::{self, AdminCommand};
use crate::call::{Action, Machine, To};
use crate::client::GroupClient;
use crate::map_sync::MapSync;
use crate::messages::Queues;
use crate::mover::Mover;
use crate::points::Scheduled;
use crate::status::Inquiries;
use redisraft_frontend::slots::{Map, MoveState};
use redisraft_model::bridge::{Answer, Bridge, RequestId};
use redisraft_model::cluster::address;
use redisraft_model::settings::{SentinelClients, Settings};
use redisraft_model::startup::setup::Setup;
use redisraft_model::time::clock;
use redisraft_net::Encryption;
use redisraft_net::client::{CallError, Client};
use redisraft_resp::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

const SEEDS_PERIOD: Duration = Duration::from_secs(1);
/// The least time from the start of one chunk to that of the next. By default a chunk takes less than half of it.
pub(super) const CHUNK_PERIOD: Duration = Duration::from_millis(2);

pub struct GroupWorkers {
    pub(super) bridge: Arc<Bridge>,
    pub(super) settings: fn() -> Arc<Settings>,
    pub(super) server: SocketAddr,
    pub(super) server_in_tls: bool,
    pub(super) capture_secret: String,
    pub(super) messages: Queues,
    pub(super) inquiries: Inquiries,
    view: Mutex<View>,
    changed: Condvar,
}

#[derive(Default)]
struct View {
    map: Option<Arc<Map>>,
    /// Counts the calls of [`GroupWorkers::show`].
    version: u64,
    wanted: BTreeSet<Job>,
    running: BTreeSet<Job>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Seeds,
    Mover,
    Points,
    MapSync(String),
}

/// A name that nothing else in a deployment has.
pub(super) fn random_name() -> Result<String, String> {
    redisraft_text::random_hex(8)
}

impl GroupWorkers {
    pub fn new(setup: &Setup, bridge: Arc<Bridge>, settings: fn() -> Arc<Settings>) -> GroupWorkers {
        GroupWorkers {
            bridge,
            settings,
            server: setup.server,
            server_in_tls: setup.server_in_tls,
            capture_secret: setup.capture_secret.clone(),
            messages: Queues::default(),
            inquiries: Inquiries::default(),
            view: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock().expect("no holder of this lock can panic")
    }

    /// A client for other nodes, which logs in as `raft.cluster-user`.
    pub(super) fn client(&self, timeout: Duration) -> Result<Client, CallError> {
        let encryption = Encryption::of(&self.bridge);
        let tls =
            encryption.ok_or_else(|| CallError::permanent("this node is stopping"))?.required().cloned();
        Ok(Client { tls, credentials: (self.settings)().credentials()?, timeout })
    }

    /// The map while this node leads. It may not be committed, so it serves only to find other groups (S2).
    pub fn map(&self) -> Option<Arc<Map>> {
        self.view().map.clone()
    }

    /// Takes the map of a leader, and starts the threads that it needs. Returns `false` if one could not be started.
    /// `seeks_group`: this node leads a cluster that is to join by its seeds.
    pub fn show(&'static self, map: Option<&Map>, seeks_group: bool) -> bool {
        let view = &mut *self.view();
        if let Some((before, after)) = view.map.as_deref().zip(map) {
            log_changes(before, after);
        }
        (view.map, view.version) = (map.cloned().map(Arc::new), view.version + 1);
        view.wanted = seeks_group.then_some(Job::Seeds).into_iter().collect();
        if let Some(map) = map.filter(|map| !map.is_suspended(&self.bridge.status().cluster_id)) {
            self.messages.set_map(self, map);
            self.bridge.relay.get_or_init(|| Box::new(move |entry| self.messages.pass_on(self, &entry)));
            // The target of a fence may have left since.
            let groups =
                map.others().map(|(name, _)| name).chain(map.fence.iter().map(|fence| &fence.target[..]));
            view.wanted.extend(groups.map(|name| Job::MapSync(name.into())).chain([Job::Mover, Job::Points]));
        }
        for job in &view.wanted - &view.running {
            let name = match job {
                Job::Mover => "raft-mover",
                Job::Points => "raft-point",
                Job::Seeds | Job::MapSync(_) => "raft-map-sync",
            };
            let its_job = job.clone();
            if redisraft_threads::spawn(name, move || self.work(&its_job)).is_ok() {
                view.running.insert(job);
            }
        }
        self.changed.notify_all();
        view.wanted.is_subset(&view.running)
    }

    /// Checks that this cluster may become a group.
    pub fn check_sentinel_clients(&self, is_forced: bool) -> Result<(), String> {
        let has_sentinel_clients = match (self.settings)().sentinel_clients {
            SentinelClients::Auto => self.bridge.has_sentinel_clients(),
            chosen => chosen != SentinelClients::None,
        };
        let reason = "this cluster has Sentinel clients, which reach only one group: make them cluster clients, then add FORCE";
        (is_forced || !has_sentinel_clients).then_some(()).ok_or_else(|| reason.into())
    }

    /// Carries a command out on a thread of its own, which sends the answer for `request_id`.
    pub fn order(&'static self, order: AdminCommand, request_id: RequestId) {
        let work =
            move || self.bridge.answer(request_id, admin::run(self, order).unwrap_or_else(Answer::Refused));
        if let Err(error) = redisraft_threads::spawn("raft-order", work) {
            self.bridge.answer(request_id, Answer::Refused(error.to_string()));
        }
    }

    /// Whether the thread of this job goes on. It must end after one `false`.
    fn goes_on(&self, job: &Job) -> bool {
        let mut view = self.view();
        view.wanted.contains(job) || !view.running.remove(job)
    }

    fn work(&'static self, job: &Job) {
        match job {
            Job::Seeds => self.join_by_seeds(),
            Job::MapSync(group) => self.drive(job, MapSync::new(group), GroupClient::new),
            Job::Points => {
                let mut scheduled = Scheduled::default();
                while self.goes_on(job) {
                    scheduled.turn(self);
                }
            }
            Job::Mover => {
                let name = random_name().expect("the system has given random numbers at the load");
                self.drive(job, Mover::new(&name), GroupClient::for_keys)
            }
        }
    }

    fn drive(
        &'static self,
        job: &Job,
        mut machine: impl Machine,
        open: fn(&'static GroupWorkers, To) -> GroupClient,
    ) {
        let (mut clients, mut last, mut seen) = (BTreeMap::new(), Ok(Reply::Nil), self.view().version);
        let mut last_chunk = Instant::now();
        while self.goes_on(job) {
            let action = machine.next(last, clock::now_us());
            if action.is_chunk() {
                std::thread::sleep(CHUNK_PERIOD.saturating_sub(last_chunk.elapsed()));
                last_chunk = Instant::now();
            }
            let client = |to: &To| open(self, to.clone());
            last = match &action {
                Action::Step(to, step) => clients.entry(to.clone()).or_insert_with_key(client).call(step),
                Action::Send(to, step) => {
                    clients.entry(to.clone()).or_insert_with_key(client).send(step).map(|()| Reply::Nil)
                }
                Action::Changes(to, index) => {
                    clients.entry(to.clone()).or_insert_with_key(client).changes(*index)
                }
                Action::Rest(time_ms) => {
                    // A source keeps its log for a reader that is connected.
                    clients.retain(|to, _| *to == To::Own || *job != Job::Mover);
                    let time = Duration::from_millis(*time_ms);
                    let waited =
                        self.changed.wait_timeout_while(self.view(), time, |view| view.version == seen);
                    seen = waited.expect("no holder of this lock can panic").0.version;
                    Ok(Reply::Nil)
                }
            };
        }
    }

    fn join_by_seeds(&'static self) {
        let mut logged = String::new();
        while self.goes_on(&Job::Seeds) {
            let settings = (self.settings)();
            let seeds = address::list(&settings.group_seeds).iter().map(ToString::to_string).collect();
            match admin::run(self, AdminCommand::Join { name: settings.group_name.clone(), seeds }) {
                Ok(_) => log::info!(
                    "this cluster has joined by raft.group-seeds, as group {}",
                    settings.group_name
                ),
                Err(reason) if reason == logged => {}
                Err(reason) => {
                    log::warn!("cannot join by raft.group-seeds yet: {reason}");
                    logged = reason;
                }
            }
            std::thread::sleep(SEEDS_PERIOD);
        }
    }
}

fn log_changes(before: &Map, after: &Map) {
    for (name, group) in after.others() {
        match (before.groups.get(name).is_some_and(|it| it.is_silent()), group.is_silent()) {
            (false, true) => log::warn!("group {name} is silent: {}", group.silence),
            (true, false) => log::info!("group {name} answers again"),
            _ => {}
        }
    }
    for it in &after.own().moves {
        if !before.own().moves.iter().any(|known| known.name == it.name && known.state == it.state) {
            let level = if it.state == MoveState::Failed { log::Level::Warn } else { log::Level::Info };
            log::log!(level, "{}", admin::describe(&after.name, it));
        }
    }
    if !after.orphaned.difference(&before.orphaned).is_empty() {
        log::error!(
            "another group owns the slots {}, whose keys are still here: see docs/restore-group.md#stranded-keys",
            after.orphaned
        );
    }
    if before.cluster_id.is_some() && after.cluster_id.is_none() {
        log::error!(
            "this group serves no key: the others know of a newer group {}, see docs/restore-group.md",
            after.name
        );
    }
}
