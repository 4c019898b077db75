//! A client whose own node stays up sees a pause and nothing else.
//!
//! Each node, and the gateway, has three such clients: a writer, a taker of jobs and a twin. These clients stay on
//! their connections, and know which reply to expect.
//! The gateway has further twins, the [`tenants`].
//! A wrong reply, or a job that is lost or doubled, is a violation. So is any other [`Incident`] without an excuse.

mod commands;
mod disturber;
pub mod excuses;
mod line;
pub mod tenants;
mod twin;
pub mod work;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use redisraft_sim::random::Random;

use crate::chronicle::{Chronicle, Circumstance};
use crate::effects::{PATIENT_CHANGES, PATIENT_JOBS, PATIENT_OPERATIONS};
use crate::features::Feature;
use crate::fleet::{Fleet, Place};
use crate::session::Session;
use crate::threads::{lock, within};
use crate::violation::{Result, Violation};
use cluster::{PATIENCE, Server, Setup, Value};
use disturber::Disturber;
use excuses::{Incident, Knowledge, Mishap};
use line::{Diary, End, Line};
use tenants::{Limits, TENANTS};
use twin::Twin;
use work::{LAST_JOB, Queues, Writer};

const RECONNECT: Duration = Duration::from_millis(100);
/// A violation describes so many incidents.
const SHOWN: usize = 8;

type Thread = JoinHandle<Result<Diary>>;

/// A writer, and the taker of its jobs at the next place.
struct Pair {
    queues: Arc<Queues>,
    writer: Thread,
    taker: Thread,
}

#[derive(Default)]
struct Signals {
    stops: Arc<AtomicBool>,
    gives_up: Arc<AtomicBool>,
}

impl Drop for Signals {
    fn drop(&mut self) {
        [&self.stops, &self.gives_up].into_iter().for_each(|signal| signal.store(true, Ordering::Relaxed));
    }
}

/// The patient clients of one round.
pub struct Patients {
    pairs: Vec<Pair>,
    twins: Vec<Thread>,
    /// The server whose replies the twins expect.
    _plain: Option<Server>,
    limits: Option<Limits>,
    signals: Signals,
    session: Session,
}

/// Runs `work` on one connection after the other, until it is done or the client is stopped.
fn attend(
    place: Place,
    signals: &Signals,
    mut work: impl FnMut(&mut Line, &dyn Fn() -> bool) -> std::result::Result<(), End> + Send + 'static,
) -> Thread {
    let (stops, gives_up) = (Arc::clone(&signals.stops), Arc::clone(&signals.gives_up));
    std::thread::spawn(move || {
        let (mut diary, goes_on) = (Diary::default(), || !stops.load(Ordering::Relaxed));
        while goes_on() {
            match Line::open(&place, &mut diary, &gives_up).map(|mut line| work(&mut line, &goes_on)) {
                Some(Ok(())) => break,
                Some(Err(End::Wrong(violation))) => return Err(violation),
                Some(Err(End::Noted)) | None => std::thread::sleep(RECONNECT),
            }
        }
        Ok(diary)
    })
}

impl Patients {
    /// Without forwarding there are none.
    pub fn start(fleet: &Fleet, round: usize) -> Patients {
        Patients::start_at(fleet, round, &fleet.places())
    }

    pub fn start_at(fleet: &Fleet, round: usize, places: &[Place]) -> Patients {
        let (signals, mut seeds) = (Signals::default(), Random::new(fleet.plan.seed, 600 + round as u64));
        let session = Session::new(fleet.roster.clone(), seeds.clone(), PATIENCE, Arc::default());
        let pair = |at: usize| {
            let (name, seed) = (format!("patient:{round}:{at}"), seeds.draw());
            let queues = Arc::new(Queues::new(&name));
            let (filled, emptied, mut serial) = (Arc::clone(&queues), Arc::clone(&queues), 0);
            let writer = attend(places[at].clone(), &signals, move |line, goes_on| {
                let mut writer =
                    Writer { name: &name, random: Random::new(seed, serial), queues: &filled, serial };
                let end = writer.work(line, goes_on);
                serial = writer.serial;
                end
            });
            let next = places[(at + 1) % places.len()].clone();
            Pair { queues, writer, taker: attend(next, &signals, move |line, _| emptied.take(line)) }
        };
        let pairs = (0..places.len()).map(pair).collect();
        let mut plain = None;
        let gateway = places.iter().filter(|place| place.node.is_none());
        let tenants: Vec<Place> = gateway
            .flat_map(|place| TENANTS.map(|it| Place { login: Some(it.login), ..place.clone() }))
            .collect();
        let twin = |(at, place): (usize, &Place)| {
            let plain = plain.get_or_insert_with(|| Server::start(tenants::with_users(Setup::plain())));
            let mut twin =
                Twin::new(format!("patient:twin:{round}:{at}"), Random::new(seeds.draw(), 1), plain, fleet);
            twin.login = place.login;
            if place.login.is_some() {
                twin.disturber = Some(Disturber::new(place, Random::new(seeds.draw(), 2), &fleet.effects));
            }
            attend(place.clone(), &signals, move |line, goes_on| twin.work(line, goes_on))
        };
        let twins = places.iter().chain(&tenants).enumerate().map(twin).collect();
        let limits = (!tenants.is_empty()).then(|| Limits::impose(fleet.roster.clone()));
        Patients { pairs, twins, _plain: plain, limits, signals, session }
    }

    /// Whether a twin has stopped. Before `dismiss` is called, only a wrong reply stops a twin.
    pub fn has_twin_ended(&self) -> bool {
        self.twins.iter().any(Thread::is_finished)
    }

    /// Tells all to end, and returns whether they have. To be repeated, after all faults.
    pub fn dismiss(&mut self) -> bool {
        self.signals.stops.store(true, Ordering::Relaxed);
        for pair in self.pairs.iter().filter(|pair| pair.writer.is_finished() && !pair.taker.is_finished()) {
            self.session.call(&["RPUSH", &pair.queues.present().1, LAST_JOB]);
        }
        self.pairs.iter().all(|pair| pair.writer.is_finished() && pair.taker.is_finished())
            && self.twins.iter().all(Thread::is_finished)
    }

    /// Ends those who still wait, and counts the jobs.
    ///
    /// # Errors
    /// When a reply was wrong, or a job was lost or doubled.
    pub fn stop(self, fleet: &Fleet, bound: Duration) -> Result<Testimony> {
        let Patients { pairs, twins, _plain, limits, signals, mut session } = self;
        drop(signals);
        limits.into_iter().for_each(|limits| limits.lift(bound));
        let mut all = Diary::default();
        let mut collect = |thread: Thread| -> Result<()> {
            let diary = thread.join().expect("a patient client has panicked")?;
            fleet.effects.add(PATIENT_OPERATIONS, diary.operations);
            all.incidents.extend(diary.incidents);
            all.served.extend(diary.served);
            all.lives.extend(diary.lives);
            Ok(())
        };
        twins.into_iter().try_for_each(&mut collect)?;
        for Pair { queues, writer, taker } in pairs {
            [writer, taker].into_iter().try_for_each(&mut collect)?;
            for queue in lock(&queues.0).iter() {
                let left = within(bound, || match session.call(&["LRANGE", &queue.key, "0", "-1"])? {
                    Value::Array(jobs) => Some(jobs),
                    _ => None,
                });
                let left = left.ok_or_else(|| fleet.not_alive("answer to a last read", bound))?;
                let left: Vec<u64> = left.iter().filter_map(|job| job.text().parse().ok()).collect();
                if let Some(what) = queue.fault(&left) {
                    return Err(Violation::Jobs { key: queue.key.clone(), what });
                }
                fleet.effects.add(PATIENT_JOBS, queue.taken.len() as u64);
            }
        }
        all.served.sort_unstable();
        all.incidents.sort_by_key(|incident| incident.noticed);
        Ok(Testimony(all))
    }
}

/// What the patient clients of a round have seen.
pub struct Testimony(Diary);

impl Testimony {
    /// To be called when the cluster has converged, so that the chronicle has the end of each leadership and removal.
    ///
    /// # Errors
    /// When an incident has no excuse.
    pub fn judge(&self, fleet: &Fleet, chronicle: &Chronicle) -> Result<()> {
        let Diary { incidents, served, lives, .. } = &self.0;
        for led in chronicle.spans.iter().filter(|span| matches!(span.what, Circumstance::Leads(_))) {
            let survivors = lives.iter().filter(|(first, last)| *first < led.from && led.from < *last);
            fleet.effects.add(PATIENT_CHANGES, survivors.count() as u64);
        }
        let gone: Vec<usize> = (0..fleet.nodes.len()).filter(|node| fleet.nodes[*node].gone).collect();
        let knowledge = Knowledge {
            chronicle,
            served,
            gone: &gone,
            has_maxmemory: fleet.has(Feature::Maxmemory),
            is_soon_busy: fleet.plan.tuning.contains(&("busy-reply-threshold", 5)),
        };
        let servers = fleet.nodes.iter().map(|node| &node.server).chain(&fleet.gateway);
        let logs: Vec<String> = servers.map(Server::log_text).collect();
        let mut found = Vec::new();
        for incident in incidents {
            let reasons = reasons(&logs[incident.node.unwrap_or(fleet.nodes.len())], incident.client);
            match (knowledge.excuse(incident, &reasons), &incident.mishap) {
                (Some(excuse), Mishap::Closed { .. }) => fleet.excused_closings.add(excuse, 1),
                (Some(excuse), _) => fleet.excused_errors.add(excuse, 1),
                (None, _) => found.push(describe(incident, &reasons, chronicle)),
            }
        }
        match found.len() {
            0 => Ok(()),
            count => Err(Violation::Unexcused { count, first: found[..count.min(SHOWN)].join("\n") }),
        }
    }
}

/// Why a node says that it has closed clients of this id. Ids begin anew with each process.
fn reasons(log: &str, client: i64) -> Vec<&str> {
    log.split(&format!("closing client {client}: ")).skip(1).filter_map(|rest| rest.lines().next()).collect()
}

fn describe(incident: &Incident, reasons: &[&str], chronicle: &Chronicle) -> String {
    let Incident { node, client, request, mishap, since, noticed } = incident;
    let seen = match mishap {
        Mishap::Closed { .. } => {
            format!("its connection was closed ({})", reasons.last().unwrap_or(&"the log gives no reason"))
        }
        Mishap::Error(text) => format!("it got the error {text}"),
        Mishap::Nil => "EXEC answered nil for an unchanged key".to_owned(),
        Mishap::Silence => "it got neither a reply nor a close".to_owned(),
    };
    let [since, noticed] = [since, noticed].map(|at| chronicle.seconds(*at));
    format!(
        "client {client} of {}: {seen} at {noticed:.2} s, after {request} from {since:.2} s",
        Place::name(*node)
    )
}
