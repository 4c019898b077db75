//! Models `groups/workers.rs`: the threads of a leader, each of which carries out the actions of one machine.

use super::line::Line;
use super::links::Caller;
use super::plan::NAMES;
use super::{Deployment, Event, Place};
use crate::redis::Delivery;
use crate::trace;
use redisraft_frontend::slots::Map;
use redisraft_groups::call::{Action, CallResult, Machine, To, malformed, text};
use redisraft_groups::map_sync::MapSync;
use redisraft_groups::mover::Mover;
use redisraft_groups::steps::recipient;
use redisraft_resp::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The steps that are sent and not answered yet.
const WINDOW_STEPS: u64 = 2;

#[derive(Default)]
pub struct Desk {
    pub map: Option<Rc<Map>>,
    wanted: BTreeSet<Job>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    Mover,
    MapSync(String),
    /// It ends at its first rest.
    Order,
}

pub struct Thread {
    home: Place,
    pub job: Job,
    machine: Box<dyn Machine>,
    action: Action,
    /// When the rest has begun, or the call was sent.
    begun_us: Option<u64>,
    /// The map has changed since the last rest.
    has_update: bool,
    lines: BTreeMap<To, Line>,
}

impl Deployment {
    /// Takes the map of a leader, and starts the threads that it needs.
    pub(super) fn show(&mut self, home: Place, map: Option<Rc<Map>>) {
        let mut missing = BTreeSet::new();
        if let Some(map) = &map {
            missing.extend(map.others().map(|(name, _)| Job::MapSync(name.into())).chain([Job::Mover]));
        }
        self.desks.insert(home, Desk { map, wanted: missing.clone() });
        for (id, thread) in self.threads.iter_mut().filter(|(_, thread)| thread.home == home) {
            missing.remove(&thread.job);
            thread.has_update = true;
            self.queue.after(self.random.below(100), Event::ThreadActs { thread: *id });
        }
        for job in missing {
            let machine: Box<dyn Machine> = match &job {
                Job::MapSync(group) => Box::new(MapSync::new(group)),
                _ => Box::new(Mover::new(&self.number().to_string())),
            };
            self.spawn(home, job, machine);
        }
    }

    pub(super) fn spawn(&mut self, home: Place, job: Job, machine: Box<dyn Machine>) {
        let (thread, action, lines) = (self.number(), Action::Rest(0), BTreeMap::new());
        self.threads
            .insert(thread, Thread { home, job, machine, action, begun_us: None, has_update: true, lines });
        self.queue.after(self.random.below(100), Event::ThreadActs { thread });
    }

    /// The process at this place has ended.
    pub(super) fn end_threads(&mut self, home: Place) {
        self.desks.remove(&home);
        for (id, mut thread) in std::mem::take(&mut self.threads) {
            match thread.home == home {
                true => self.close_lines(&mut thread, |_| true),
                false => _ = self.threads.insert(id, thread),
            }
        }
    }

    fn close_lines(&mut self, thread: &mut Thread, ends: impl Fn(&To) -> bool) {
        thread.lines.iter_mut().filter(|(to, _)| ends(to)).for_each(|(_, line)| line.close(self));
        thread.lines.retain(|to, _| !ends(to));
    }

    pub(super) fn reach_thread(&mut self, id: u64, link: u64, delivery: Delivery) {
        let mut lines = self.threads.get_mut(&id).expect("its links end with it").lines.values_mut();
        lines.find(|line| line.link == Some(link)).expect("it is open").input.push_back(delivery);
        self.thread_acts(id);
    }

    /// Lets a thread run until it waits.
    pub(super) fn thread_acts(&mut self, id: u64) {
        let Some(home @ (group, host)) = self.threads.get(&id).map(|thread| thread.home) else { return };
        let machine = &self.groups[group].machines[host];
        if self.now_us() < machine.paused_until_us {
            let at_us = machine.paused_until_us.min(self.plan.fault_us.max(self.now_us()) + 1);
            return self.queue.at(at_us, Event::ThreadActs { thread: id });
        }
        trace::set_group(NAMES[group]);
        trace::set_machine(host);
        let local_us = machine.clock.local_us(self.now_us());
        let mut thread = self.threads.remove(&id).expect("found above");
        while let Some(outcome) = self.carry_out(id, &mut thread) {
            if let Err(failure) = &outcome {
                log::debug!("{:?}: {failure:?}", thread.job);
                assert_ne!(*failure, malformed(), "{}", describe(&thread.action));
            }
            (thread.action, thread.begun_us) = (thread.machine.next(outcome, local_us), None);
            let goes_on = match thread.job {
                Job::Order => !matches!(thread.action, Action::Rest(_)),
                _ => self.desks[&home].wanted.contains(&thread.job),
            };
            if !goes_on {
                return self.close_lines(&mut thread, |_| true);
            }
            log::debug!("{:?}: {}", thread.job, describe(&thread.action));
        }
        self.threads.insert(id, thread);
    }

    /// Goes on with the thread's action. Returns `None` while that waits.
    fn carry_out(&mut self, id: u64, thread: &mut Thread) -> Option<CallResult> {
        let to = match &thread.action {
            Action::Rest(time_ms) => return self.rest(id, time_ms * 1000, thread).then_some(Ok(Reply::Nil)),
            Action::Step(to, _) | Action::Send(to, _) | Action::Changes(to, _) => to.clone(),
        };
        let line = thread.lines.entry(to.clone()).or_insert_with(|| self.line(id, thread.home, &to));
        let outcome = match line.connect(self)? {
            Ok(()) => self.call(line, &thread.action, thread.begun_us.replace(self.now_us()).is_none())?,
            Err(failure) => Err(failure),
        };
        Some(outcome.inspect_err(|_| self.close_lines(thread, |other| *other == to)))
    }

    fn call(&mut self, line: &mut Line, action: &Action, is_new: bool) -> Option<CallResult> {
        match action {
            Action::Step(_, step) | Action::Send(_, step) if is_new => line.send_step(self, step),
            Action::Changes(_, index) if is_new => {
                line.send(self, [text("RAFT.CHANGES")].into_iter().chain(index.map(text)).collect())
            }
            _ => {}
        }
        match action {
            Action::Send(..) => Some(line.receive(WINDOW_STEPS)?.and(Ok(Reply::Nil))),
            _ => line.receive(0),
        }
    }

    /// Returns whether the rest is over.
    fn rest(&mut self, id: u64, time_us: u64, thread: &mut Thread) -> bool {
        if thread.begun_us.is_none() {
            let is_mover = thread.job == Job::Mover;
            self.close_lines(thread, |to| is_mover && *to != To::Own);
            self.queue.after(time_us, Event::ThreadActs { thread: id });
        }
        let end_us = *thread.begun_us.get_or_insert(self.now_us()) + time_us;
        std::mem::take(&mut thread.has_update) || self.now_us() >= end_us
    }

    fn line(&self, id: u64, home: Place, to: &To) -> Line {
        let (recipient, addresses) = match (to, self.desks.get(&home).and_then(|desk| desk.map.as_ref())) {
            (To::Own, _) => ("*".into(), vec![self.address(home)]),
            (To::Address(address), _) => ("*".into(), vec![address.clone()]),
            (To::Group(name), Some(map)) => {
                let nodes = map.groups.get(name).into_iter().flat_map(|group| &group.nodes);
                (recipient(map, name), nodes.map(|node| node.addr.clone()).collect())
            }
            (To::Group(_), None) => Default::default(),
        };
        Line::new(Caller::Thread(id, home), *to == To::Own, recipient, addresses)
    }
}

fn describe(action: &Action) -> String {
    match action {
        Action::Step(to, step) | Action::Send(to, step) => {
            let step = step.encode();
            let words = step.iter().map(|word| word[..word.len().min(60)].escape_ascii().to_string());
            format!("{to:?} {}", words.collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}
