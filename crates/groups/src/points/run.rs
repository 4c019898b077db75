//! Runs `take.rs` with real connections. A separate thread calls each group, so a round takes only as long as its
//! slowest group, however many groups there are.

use super::schedule::Schedule;
use super::take::{Leaders, take};
use crate::call::{To, Words, map_in};
use crate::client::GroupClient;
use crate::step::Step;
use crate::workers::GroupWorkers;
use redisraft_frontend::slots::Map;
use redisraft_model::bridge::Answer;
use redisraft_model::records::restore_point::{PointName, RestorePoint};
use redisraft_model::time::clock;
use redisraft_net::client::CallError;
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// A pause between attempts lasts for a random time between this value and twice this value.
const PAUSE_MS: u64 = 100;
/// How often the schedule is checked.
const PERIOD: Duration = Duration::from_secs(1);
const ALIVE: &str = "a caller's thread ends only when the caller is dropped";

/// `RAFT.BACKUP ALL`. Blocks.
pub fn back_up_all(workers: &'static GroupWorkers) -> Result<Answer, String> {
    take_and_log(workers, false).map(|point| Answer::Text(format!("OK {}", point.name)))
}

fn take_and_log(workers: &'static GroupWorkers, is_periodic: bool) -> Result<RestorePoint, String> {
    let own = GroupClient::new(workers, To::Own);
    let point = take(&mut Connections { workers, own, callers: BTreeMap::new(), is_periodic })?;
    let level = if is_periodic { log::Level::Debug } else { log::Level::Info };
    log::log!(level, "all groups have saved the restore point {}: {}", point.name, point.indexes());
    Ok(point)
}

/// Takes the restore points that a leader's [`Schedule`] asks for.
#[derive(Default)]
pub struct Scheduled {
    schedule: Schedule,
    /// The last failure that was logged, so that a repeated failure is logged only once.
    logged: String,
}

impl Scheduled {
    /// Sleeps for a while, and then takes a point if one is due.
    pub fn turn(&mut self, workers: &'static GroupWorkers) {
        std::thread::sleep(PERIOD);
        let Some(map) = workers.map().filter(|map| !map.own().has_left) else { return };
        let rank = map.members().take_while(|(name, _)| *name != map.name).count() as u64;
        let (status, now_us) = (workers.bridge.status(), clock::now_us());
        let backup = self.schedule.due(&status, now_us);
        if backup.is_none() && !self.schedule.is_period_over(&status, rank, now_us) {
            return;
        }
        match take_and_log(workers, backup.is_none()) {
            Ok(point) => {
                self.schedule.succeeded(point.name, backup, now_us);
                self.logged.clear();
            }
            Err(reason) => {
                self.schedule.failed(rank, clock::now_us());
                if reason != self.logged {
                    log::warn!(
                        "the latest backups of this group are not yet part of a backup of all groups, as {reason}"
                    );
                    self.logged = reason;
                }
            }
        }
    }
}

/// The thread that calls one group.
struct Caller {
    steps: Sender<Step<'static>>,
    replies: Receiver<Result<Words, CallError>>,
}

impl Caller {
    fn start(workers: &'static GroupWorkers, to: To) -> Result<Caller, String> {
        let ((steps, inbox), (outbox, replies)) = (channel::<Step<'static>>(), channel());
        redisraft_threads::spawn("raft-point", move || {
            let mut client = GroupClient::new(workers, to);
            inbox.iter().for_each(|step| drop(outbox.send(client.step(&step))));
        })?;
        Ok(Caller { steps, replies })
    }
}

struct Connections {
    workers: &'static GroupWorkers,
    own: GroupClient,
    callers: BTreeMap<String, Caller>,
    is_periodic: bool,
}

impl Leaders for Connections {
    fn map(&mut self) -> Result<Map, CallError> {
        if self.workers.map().is_none() {
            return Err(CallError::permanent("this node does not lead any more: ask again"));
        }
        let map = map_in(self.own.step(&Step::Map)?)?;
        self.callers.retain(|name, _| map.member(name).is_ok());
        for (name, _) in map.members() {
            if !self.callers.contains_key(name) {
                let to = if name == map.name { To::Own } else { To::Group(name.into()) };
                self.callers.insert(name.into(), Caller::start(self.workers, to)?);
            }
        }
        Ok(map)
    }

    fn ask_all(&mut self, step: &Step<'static>) -> Vec<(String, Result<Words, CallError>)> {
        self.callers.values().for_each(|caller| caller.steps.send(step.clone()).expect(ALIVE));
        self.callers
            .iter()
            .map(|(name, caller)| (name.clone(), caller.replies.recv().expect(ALIVE)))
            .collect()
    }

    fn new_name(&mut self) -> Result<PointName, CallError> {
        let random =
            getrandom::u32().map_err(|error| format!("the system gives no random numbers: {error}"))?;
        let name = PointName::new(jiff::Timestamp::now().as_millisecond(), random);
        Ok(if self.is_periodic { name.periodic() } else { name })
    }

    fn now_us(&self) -> u64 {
        clock::now_us()
    }

    fn pause(&mut self) {
        std::thread::sleep(Duration::from_millis(PAUSE_MS + getrandom::u64().unwrap_or(0) % PAUSE_MS));
    }
}
