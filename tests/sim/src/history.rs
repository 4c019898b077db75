//! The history of the clients' operations, each with the times of its request and its reply.

use crate::coverage;
use crate::eviction::LASTING_MS;
use crate::redis::{Reply, Step};
use linearizability::{Event, Operation, Verdict, judge};
use std::collections::{BTreeMap, BTreeSet};

/// The reply to a request that touches no bundle.
pub struct Answered {
    pub step: Step,
    pub reply: Reply,
}

/// Events by bundle.
#[derive(Default)]
pub struct History {
    pub bundles: BTreeMap<u32, Vec<Event>>,
    pub outside_bundles: Vec<Answered>,
    pub answered: u64,
    pub unknown: u64,
    /// The origins and numbers of the requests that a server has executed, or whose client was told that none has.
    settled: BTreeSet<(u64, u64)>,
    /// The requests that were lost with a connection between two nodes. Such a one may run again if it has had no effect on
    /// the log, and only the order of the operations can tell that.
    in_doubt: BTreeSet<(u64, u64)>,
    /// The requests whose replies a leader did not have to log with their effects.
    unlogged: BTreeSet<(u64, u64)>,
}

impl History {
    /// A server has executed the request. Whether that is committed makes no difference: its client cannot know.
    pub fn executed(&mut self, origin: u64, number: u64) {
        if self.in_doubt.contains(&(origin, number)) {
            return;
        }
        let first = self.settled.range((origin, number)..(origin + 1, 0)).next().map(|(_, first)| *first);
        assert!(
            first != Some(number),
            "P1: request {number} of connection {origin} is executed twice, or after an error"
        );
        assert!(first.is_none(), "P2: request {number} of connection {origin} is executed after {first:?}");
        self.settled.insert((origin, number));
    }

    pub fn doubt(&mut self, origin: u64, number: u64) {
        self.in_doubt.insert((origin, number));
        self.settled.remove(&(origin, number));
    }

    pub fn note_unlogged(&mut self, requests: Vec<(u64, u64)>) {
        self.unlogged.extend(requests);
    }

    /// Forwarding has disconnected a client for lack of a reply in the log.
    pub fn lacked_reply(&self, origin: u64, unanswered: &[u64]) {
        assert!(
            unanswered.iter().any(|number| self.unlogged.contains(&(origin, *number))),
            "P9: the requests {unanswered:?} of connection {origin} are not answered, and have met no bound"
        );
    }

    /// The client was told that the request was not executed.
    pub fn refused(&mut self, origin: u64, number: u64) {
        assert!(
            self.settled.insert((origin, number)),
            "P1: request {number} of connection {origin} is executed and refused"
        );
    }

    /// Notes one event; answered and unknown ones are counted.
    pub fn add(&mut self, bundle: u32, event: Event) {
        *if event.answered_us.is_some() { &mut self.answered } else { &mut self.unknown } += 1;
        self.bundles.entry(bundle).or_default().push(event);
    }

    /// Whether a write of all of the bundle was answered.
    pub fn is_written(&self, bundle: u32) -> bool {
        let mut events = self.bundles.get(&bundle).into_iter().flatten();
        events.any(|event| matches!(event.operation, Operation::WriteAll { count: Some(_), .. }))
    }

    /// A request was answered. `watched`: what the connection's `WATCH` has read.
    pub fn answered(
        &mut self,
        (bundle, step): (u32, &Step),
        (sent_us, now_us): (u64, u64),
        watched: Option<u64>,
        reply: &Reply,
    ) {
        let operation = match (step, reply) {
            (Step::Get | Step::Watch, Reply::Register(found)) => Operation::ReadRegister { found: *found },
            (Step::Set { value } | Step::SetExpiring { value, .. }, Reply::Ok) => {
                Operation::SetRegister { value: *value }
            }
            (Step::Delete, Reply::Number(removed)) => {
                Operation::DeleteRegister { removed: Some(*removed == 1) }
            }
            (Step::Increment, Reply::Number(count)) => Operation::Increment { count: Some(*count) },
            (Step::Append { value }, Reply::Number(length)) => {
                Operation::Append { value: *value, length: Some(*length) }
            }
            (Step::ReadAll, Reply::All { register, counter, list }) => {
                Operation::ReadAll { register: *register, counter: *counter, list: list.clone() }
            }
            (Step::WriteAll { value }, Reply::Number(count)) => {
                Operation::WriteAll { value: *value, count: Some(*count) }
            }
            (Step::CompareAndSet { value }, Reply::Ok) => {
                Operation::CompareAndSet { expected: watched, value: *value }
            }
            (step, _) if step.is_outside_bundles() => return,
            (_, Reply::Aborted) => return,
            (step, reply) => panic!("{step:?} was answered with {reply:?}"),
        };
        self.add(bundle, Event { sent_us, answered_us: Some(now_us), operation });
        self.may_expire(bundle, step, sent_us);
    }

    /// No reply will come.
    pub fn unknown(&mut self, (bundle, step): (u32, &Step), sent_us: u64, watched: Option<u64>) {
        let operation = match step {
            Step::Get | Step::Watch | Step::ReadAll | Step::WatchOnly | Step::Multi | Step::Exec => return,
            Step::Push { .. } | Step::Pop { .. } | Step::Publish { .. } | Step::Poison { .. } => return,
            Step::Call { .. } | Step::OfNode(_) => unreachable!("only threads make calls"),
            Step::Set { value } | Step::SetExpiring { value, .. } => Operation::SetRegister { value: *value },
            Step::Delete => Operation::DeleteRegister { removed: None },
            Step::Increment => Operation::Increment { count: None },
            Step::Append { value } => Operation::Append { value: *value, length: None },
            Step::WriteAll { value } => Operation::WriteAll { value: *value, count: None },
            Step::CompareAndSet { value } => Operation::CompareAndSet { expected: watched, value: *value },
        };
        self.add(bundle, Event { sent_us, answered_us: None, operation });
        self.may_expire(bundle, step, sent_us);
    }

    /// Whether all of a bundle was read at `from_us` or later; also if it was never used.
    pub fn is_audited(&self, bundle: u32, from_us: u64) -> bool {
        let reads_all = |event: &Event| {
            let all = matches!(event.operation, Operation::ReadAll { .. });
            all && event.answered_us.is_some() && event.sent_us >= from_us
        };
        self.bundles.get(&bundle).is_none_or(|events| events.iter().any(reads_all))
    }

    /// Panics unless every bundle is linearizable.
    pub fn judge(&self) {
        self.bundles.iter().for_each(|(bundle, events)| judge_bundle(&format!("bundle {bundle}"), events));
    }

    fn may_expire(&mut self, bundle: u32, step: &Step, sent_us: u64) {
        if let Step::SetExpiring { value, ttl_ms: ..LASTING_MS } = step {
            let operation = Operation::ExpireRegister { value: *value };
            let event = Event { sent_us, answered_us: None, operation };
            self.bundles.entry(bundle).or_default().push(event);
        }
    }
}

/// Panics unless the events are linearizable.
pub fn judge_bundle(name: &str, events: &[Event]) {
    let found = match judge(events) {
        Verdict::Linearizable => return coverage::mark("bundle is linearizable"),
        Verdict::Undecided => "is too hard to judge",
        Verdict::Impossible => "is not linearizable",
    };
    let lines: Vec<String> = events.iter().map(|event| format!("  {event:?}")).collect();
    panic!("{name} {found}:\n{}", lines.join("\n"));
}
