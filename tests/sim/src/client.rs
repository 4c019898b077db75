//! Simulated clients. Each has one connection, sends single or pipelined requests, and records the replies.

use crate::coverage;
use crate::eviction::LASTING_MS;
use crate::features::{Feature, Features};
use crate::forwarding_faults::ForwardingPlan;
use crate::gateways::is_gateway;
use crate::history::{Answered, History};
use crate::network::Host;
use crate::random::Random;
use crate::redis::{FIRST_TAGGED, Reply, Request, Step};
use linearizability::MAX_OPERATIONS;
use redisraft_frontend::command_table::Class;
use std::collections::VecDeque;

/// Operations on a bundle before clients go on to a fresh one; what is left of the most that can be judged is for
/// requests under way, expiries, and the last reads.
const OPERATIONS_PER_BUNDLE: usize = 60;
/// Bundles in use at the same time.
const BUNDLES: u32 = 3;
/// The share of the requests at a gateway that are a `PUBLISH`.
const PUBLISH_PER_MILLE: u64 = 150;

/// Which bundles are in use, and the values that were never written before.
pub struct Workload {
    used: Vec<(u32, usize)>,
    bundles: u32,
    values: u64,
    expiring_per_mille: u64,
    /// Most registers that do not expire can be evicted.
    is_evicted: bool,
    /// Whether the clients of gateways send `PUBLISH`.
    publishes: bool,
    pub forwarding: ForwardingPlan,
}

impl Workload {
    pub fn new(first: u32, expiring_per_mille: u64, features: Features) -> Workload {
        let used = (first..first + BUNDLES).map(|bundle| (bundle, 0)).collect();
        Workload {
            used,
            bundles: first + BUNDLES,
            values: 0,
            expiring_per_mille,
            is_evicted: features.has(Feature::Eviction),
            publishes: !features.has(Feature::Groups),
            forwarding: ForwardingPlan::default(),
        }
    }

    /// The end of the bundles that were ever used.
    pub fn bundles(&self) -> u32 {
        self.bundles
    }

    /// A bundle that nobody has used or will use.
    pub fn fresh_bundle(&mut self) -> u32 {
        self.bundles += 1;
        self.bundles - 1
    }

    fn draw_bundle(&mut self, random: &mut Random) -> u32 {
        let slot = random.index(self.used.len());
        let (bundle, count) = self.used[slot];
        self.used[slot].1 += 1;
        if count + 1 >= OPERATIONS_PER_BUNDLE {
            self.used[slot] = (self.bundles, 0);
            self.bundles += 1;
        }
        bundle
    }

    fn draw_read(&mut self, random: &mut Random) -> (u32, Step) {
        let step = if random.chance(500) { Step::Get } else { Step::ReadAll };
        (self.draw_bundle(random), step)
    }

    /// May draw a request that touches no bundle. Consumes no random numbers in a seed that has no such requests.
    fn draw_outside_bundles(&mut self, is_at_gateway: bool, random: &mut Random) -> Option<Step> {
        let mut is_drawn = |per_mille| per_mille > 0 && random.chance(per_mille);
        if is_at_gateway && self.publishes && is_drawn(PUBLISH_PER_MILLE) {
            Some(Step::Publish { value: self.fresh_value() })
        } else if is_drawn(self.forwarding.poison_per_mille) {
            Some(Step::Poison { value: self.fresh_value(), writes: random.chance(500) })
        } else if is_drawn(self.forwarding.jobs_per_mille) {
            // Pops outnumber pushes, so that the queue is mostly empty.
            let (value, timeout_ms) = (self.fresh_value(), *random.pick(&[5, 50, 400]));
            Some(if random.chance(420) { Step::Push { value } } else { Step::Pop { value, timeout_ms } })
        } else {
            None
        }
    }

    fn draw(&mut self, is_at_gateway: bool, random: &mut Random) -> (u32, Step) {
        if let Some(step) = self.draw_outside_bundles(is_at_gateway, random) {
            return (0, step);
        }
        let bundle = self.draw_bundle(random);
        self.values += 1;
        let value = self.values;
        let step = match random.below(100) {
            0..=14 => Step::Get,
            15..=29 if random.chance(self.expiring_per_mille) => {
                Step::SetExpiring { value, ttl_ms: 1 + random.long_tailed(200) }
            }
            15..=29 if self.is_evicted && random.chance(800) => {
                Step::SetExpiring { value, ttl_ms: LASTING_MS }
            }
            15..=29 => Step::Set { value },
            30..=34 => Step::Delete,
            35..=46 => Step::Increment,
            47..=58 => Step::Append { value },
            59..=74 => Step::ReadAll,
            75..=84 => Step::WriteAll { value },
            _ => Step::Watch,
        };
        (bundle, step)
    }

    pub fn fresh_value(&mut self) -> u64 {
        self.values += 1;
        self.values
    }
}

/// A request without its answer.
struct Open {
    request: Request,
    sent_us: u64,
    watched: Option<u64>,
    /// It is a command of the client's [`Spelled`] transaction.
    is_part: bool,
}

/// A transaction that is sent command by command.
struct Spelled {
    bundle: u32,
    /// What `EXEC` does.
    whole: Step,
    /// The commands that are sent together, once those before them are answered.
    rounds: VecDeque<Vec<Step>>,
    /// What the watched register held.
    saw: Option<u64>,
}

pub struct Client {
    /// It says `READONLY` wherever it connects, and only reads.
    pub reads_anywhere: bool,
    /// The connection, and the machine that it goes to.
    pub connection: Option<(u64, Host)>,
    /// When the last reply so far arrives: a connection does not reorder.
    pub last_delivery_us: u64,
    open: VecDeque<Open>,
    requests: u64,
    /// What was not executed where it was sent, and may be sent elsewhere.
    again: VecDeque<(u32, Step)>,
    /// A compare-and-set waits for its second half: the bundle and what `WATCH` has read.
    watched: Option<(u32, Option<u64>)>,
    spells_transactions: bool,
    spelled: Option<Spelled>,
}

/// What a client does next.
pub enum Next {
    /// All answers are there: think, then ask again.
    Think,
    Wait,
    /// Connect elsewhere: there, if it is known.
    Reconnect {
        address: Option<String>,
    },
}

impl Client {
    pub fn new() -> Client {
        Client {
            reads_anywhere: false,
            connection: None,
            last_delivery_us: 0,
            open: VecDeque::new(),
            requests: 0,
            again: VecDeque::new(),
            watched: None,
            spells_transactions: false,
            spelled: None,
        }
    }

    pub fn writer(spells_transactions: bool) -> Client {
        Client { spells_transactions, ..Client::new() }
    }

    pub fn reader() -> Client {
        Client { reads_anywhere: true, ..Client::new() }
    }

    pub fn is_waiting(&self) -> bool {
        !self.open.is_empty()
    }

    pub fn is_in_transaction(&self) -> bool {
        self.spelled.as_ref().is_some_and(|spelled| !spelled.rounds.is_empty())
    }

    /// The number of the request sent last.
    pub fn last_request(&self) -> u64 {
        self.requests
    }

    /// The next requests, to be sent at once.
    pub fn ask(
        &mut self,
        now_us: u64,
        pipeline: u64,
        workload: &mut Workload,
        random: &mut Random,
    ) -> Vec<Request> {
        assert!(self.open.is_empty(), "a client waits for its answers");
        if let Some(requests) = self.next_round(now_us) {
            return requests;
        }
        let mut steps: Vec<(u32, Step)> = Vec::new();
        let mut watched = None;
        if let Some((bundle, saw)) = self.watched.take() {
            watched = saw;
            steps.push((bundle, Step::CompareAndSet { value: workload.fresh_value() }));
        } else if !self.again.is_empty() {
            coverage::mark("refused request sent again");
            steps.extend(self.again.drain(..));
        } else if self.reads_anywhere {
            for _ in 0..random.between(1, pipeline.min(2)) {
                steps.push(workload.draw_read(random));
            }
        } else {
            while steps.len() < random.between(1, pipeline) as usize {
                let (bundle, step) =
                    workload.draw(self.connection.is_some_and(|(_, host)| is_gateway(host)), random);
                // The second half comes when the first was answered.
                let alone = step == Step::Watch;
                if alone && !steps.is_empty() {
                    continue;
                }
                steps.push((bundle, step));
                if alone {
                    break;
                }
            }
        }
        if let ([(bundle, step)], true) = (&steps[..], self.spells_transactions) {
            self.spelled = spell(*bundle, step, workload, random);
        }
        self.next_round(now_us).unwrap_or_else(|| {
            steps.into_iter().map(|(bundle, step)| self.send(bundle, step, now_us, watched)).collect()
        })
    }

    fn next_round(&mut self, now_us: u64) -> Option<Vec<Request>> {
        let spelled = self.spelled.as_mut()?;
        let (bundle, saw, steps) = (spelled.bundle, spelled.saw, spelled.rounds.pop_front()?);
        let requests = steps.into_iter().map(|step| self.send(bundle, step, now_us, saw)).collect();
        self.open.iter_mut().for_each(|open| open.is_part = true);
        Some(requests)
    }

    /// What a request does, as the history sees it. Of a transaction only the read and the `EXEC` do anything.
    fn effect(&self, open: &Open) -> Option<Step> {
        match (&open.request.step, &self.spelled) {
            (Step::Exec, Some(spelled)) => Some(spelled.whole.clone()),
            (step, _) => (!open.is_part || *step == Step::Get).then(|| step.clone()),
        }
    }

    pub fn send(&mut self, bundle: u32, step: Step, now_us: u64, watched: Option<u64>) -> Request {
        self.requests += 1;
        let (origin, _) = self.connection.expect("connected");
        let request = Request { origin, number: self.requests, bundle, step };
        self.open.push_back(Open { request: request.clone(), sent_us: now_us, watched, is_part: false });
        request
    }

    /// A reply has come.
    pub fn receive(&mut self, number: u64, reply: Reply, now_us: u64, history: &mut History) -> Next {
        let open = self.open.pop_front().expect("replies come to requests");
        assert_eq!(open.request.number, number, "replies come in the order of the requests");
        let effect = self.effect(&open);
        let Request { origin, bundle, step, .. } = open.request;
        // `EXEC` has run, if only to refuse what was queued.
        if reply.is_refusal() && step != Step::Exec {
            history.refused(origin, number);
        }
        if step.is_outside_bundles() {
            history.outside_bundles.push(Answered { step: step.clone(), reply: reply.clone() });
        }
        if let Some(spelled) = self.spelled.as_mut().filter(|_| open.is_part) {
            match reply {
                Reply::Register(found) => spelled.saw = found,
                // A transaction that has begun still needs its end.
                _ if reply.is_refusal() && spelled.rounds != [[Step::Exec]] => spelled.rounds.clear(),
                _ => {}
            }
        }
        match reply {
            Reply::Moved { address } => {
                self.refused(bundle, step, open.is_part);
                return match self.open.is_empty() {
                    true => Next::Reconnect { address: Some(address) },
                    false => Next::Wait,
                };
            }
            // A client that insisted would never read meanwhile.
            Reply::Refused => {}
            Reply::NoLeader | Reply::Busy => {
                self.refused(bundle, step, open.is_part);
                return if self.open.is_empty() { Next::Reconnect { address: None } } else { Next::Wait };
            }
            reply if effect.is_none() => {
                let expected =
                    if step.known().class == Class::Transaction { Reply::Ok } else { Reply::Queued };
                assert_eq!(reply, expected, "P3: {step:?} is part of a transaction");
            }
            reply => {
                history.answered(
                    (bundle, effect.as_ref().unwrap_or(&step)),
                    (open.sent_us, now_us),
                    open.watched,
                    &reply,
                );
                if let (Step::Watch, Reply::Register(found)) = (&step, &reply) {
                    self.watched = Some((bundle, *found));
                }
            }
        }
        if self.open.is_empty() { Next::Think } else { Next::Wait }
    }

    /// Certainly not executed. A transaction that was refused at its end has lost its `WATCH` with its connection.
    fn refused(&mut self, bundle: u32, step: Step, is_part: bool) {
        if !is_part && !step.is_outside_bundles() && !matches!(step, Step::CompareAndSet { .. }) {
            self.again.push_back((bundle, step));
        }
    }

    /// The connection is gone: what was not answered is of unknown outcome.
    pub fn disconnected(&mut self, history: &mut History) {
        self.connection = None;
        self.watched = None;
        for open in std::mem::take(&mut self.open) {
            let Some(step) = self.effect(&open) else { continue };
            if step.may_write() {
                coverage::mark("write of unknown outcome");
            }
            history.unknown((open.request.bundle, &step), open.sent_us, open.watched);
        }
        self.spelled = None;
    }
}

/// Makes a transaction of a step that is sent alone: of each compare-and-set, and of half the others that can be one.
fn spell(bundle: u32, step: &Step, workload: &mut Workload, random: &mut Random) -> Option<Spelled> {
    let (whole, queued, mut rounds) = match step {
        Step::Watch => {
            let value = workload.fresh_value();
            (Step::CompareAndSet { value }, Step::Set { value }, vec![vec![Step::WatchOnly], vec![Step::Get]])
        }
        Step::ReadAll | Step::WriteAll { .. } if random.chance(500) => {
            (step.clone(), step.clone(), Vec::new())
        }
        _ => return None,
    };
    // On a group a fence may come between a command and its `EXEC`.
    match bundle >= FIRST_TAGGED && random.chance(700) {
        true => rounds.extend([vec![Step::Multi], vec![queued], vec![Step::Exec]]),
        false => rounds.extend([vec![Step::Multi], vec![queued, Step::Exec]]),
    }
    Some(Spelled { bundle, whole, rounds: rounds.into(), saw: None })
}

impl Default for Client {
    fn default() -> Client {
        Client::new()
    }
}

const _: () = assert!(OPERATIONS_PER_BUNDLE + 40 < MAX_OPERATIONS);
