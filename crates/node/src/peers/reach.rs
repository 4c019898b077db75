//! Finds out whether a follower's forwarded commands reach the leader's server.
//!
//! A forwarded batch without a reply proves nothing, because its command may block. So the follower then sends a probe,
//! as a gateway does (`gateway/probe.rs`). Commands count as unanswered while neither a batch nor a probe gets a reply.
//! The probes continue until a reply arrives, because a node that is not ready may get no further commands.

use redisraft_consensus::{NodeId, Term};
use redisraft_gateway::Event;
use redisraft_gateway::probe::{self, ProbeFailure};
use redisraft_model::bridge::ToLinks;
use redisraft_model::links::PROBE_CONNECTION;
use redisraft_model::status::unanswered::{UNANSWERED_US, Unanswered};
use redisraft_model::time::stopwatch::Stopwatch;
use redisraft_net::Forwarded;
use std::collections::BTreeMap;

/// The silence before the first probe, and the pause between two probes.
const PAUSE_US: u64 = 1_000_000;
/// How long a leader that could not be reached is remembered.
const MEMORY_US: u64 = 600_000_000;
const SILENT: &str = "it does not answer";

/// The leader to which this node forwards.
pub(super) struct Leader<'a> {
    pub term: Term,
    pub id: NodeId,
    pub address: &'a str,
}

/// A period in which the leader has owed a reply, and has given none.
struct Silence {
    length: Stopwatch,
    /// A batch was refused, or has lost its connection.
    has_failed: bool,
    /// Why the last probe has failed.
    failure: Option<String>,
    probe_at_us: u64,
}

impl Silence {
    fn begin(now_us: u64) -> Silence {
        let length = Stopwatch::started(now_us);
        Silence { length, has_failed: false, failure: None, probe_at_us: now_us + PAUSE_US }
    }
}

#[derive(Default)]
pub(super) struct Reach {
    leader: Option<(Term, NodeId)>,
    /// The connection and number of the last batch that was sent.
    last_batch: (u64, u64),
    silence: Option<Silence>,
    /// The number of the last probe, and its deadline while it is under way.
    probes: u64,
    probe_until_us: Option<u64>,
    unanswered: Option<Unanswered>,
    /// The leaders that could not be reached, each with the time of the last such finding.
    unreached_us: BTreeMap<NodeId, u64>,
    requests: Vec<ToLinks>,
}

impl Reach {
    pub fn unanswered(&self) -> Option<&Unanswered> {
        self.unanswered.as_ref()
    }

    /// Whether commands could not be forwarded to node `id` when it last led, within the last [`MEMORY_US`].
    pub fn was_unreached(&self, id: NodeId, now_us: u64) -> bool {
        self.unreached_us.get(&id).is_some_and(|at_us| now_us < at_us + MEMORY_US)
    }

    pub fn on_sent(&mut self, connection: u64, number: u64, now_us: u64) {
        if connection != PROBE_CONNECTION {
            self.last_batch = (connection, number);
            self.silence.get_or_insert_with(|| Silence::begin(now_us));
        }
    }

    pub fn on_report(&mut self, report: &Forwarded, now_us: u64) {
        match Event::of_forwarded(report) {
            Event::Probed { number, result } if number == self.probes && self.probe_until_us.is_some() => {
                self.on_probed(result, now_us)
            }
            Event::BatchServed if (report.client, report.number) == self.last_batch => self.silence = None,
            Event::BatchServed => {
                self.silence.iter_mut().for_each(|silence| *silence = Silence::begin(now_us))
            }
            Event::BatchFailed => {
                self.silence.get_or_insert_with(|| Silence::begin(now_us)).has_failed = true
            }
            _ => {}
        }
    }

    fn on_probed(&mut self, result: Result<(), ProbeFailure>, now_us: u64) {
        self.end_probe();
        let Some(silence) = &mut self.silence else { return };
        silence.probe_at_us = now_us + PAUSE_US;
        silence.failure = match result {
            // If the leader declines forwarding, clients are redirected to it instead.
            Ok(()) | Err(ProbeFailure::Declined) => None,
            // A leader that refuses a new connection still serves the open ones.
            Err(ProbeFailure::Full | ProbeFailure::Refused(_)) if !silence.has_failed => None,
            Err(ProbeFailure::Unreachable(reason) | ProbeFailure::Refused(reason)) => Some(reason),
            Err(ProbeFailure::Full) => Some("it has reached its maxclients".into()),
            Err(_) => Some(SILENT.into()),
        };
        self.silence.take_if(|silence| silence.failure.is_none());
    }

    fn end_probe(&mut self) {
        if self.probe_until_us.take().is_some() {
            self.requests.push(ToLinks::EndForward { client: PROBE_CONNECTION });
        }
    }

    /// To be called in every turn. `timeout_us` is `raft.connection-timeout`. Returns whether the verdict has changed.
    pub fn turn(&mut self, leader: Option<Leader>, timeout_us: u64, now_us: u64) -> bool {
        let name = leader.as_ref().map(|leader| (leader.term, leader.id));
        let is_new = std::mem::replace(&mut self.leader, name) != name;
        if is_new || leader.is_none() {
            self.end_probe();
            self.silence = None;
        }
        if self.probe_until_us.is_some_and(|until_us| now_us >= until_us) {
            self.on_probed(Err(ProbeFailure::Silent), now_us);
        }
        let former = self.unanswered.take();
        if let Some((Leader { id, address, .. }, silence)) = leader.zip(self.silence.as_mut()) {
            if self.probe_until_us.is_none() && now_us >= silence.probe_at_us {
                self.probes += 1;
                self.probe_until_us = Some(now_us + probe::TIMEOUTS * timeout_us);
                self.requests.push(probe::request(self.probes, id, address));
            }
            if silence.length.read(now_us, false) >= UNANSWERED_US {
                let failure = silence.failure.as_deref().unwrap_or(SILENT);
                self.unanswered = Some(Unanswered::Forwarded(format!("{address}: {failure}")));
                self.unreached_us.insert(id, now_us);
            }
        }
        match (&former, &self.unanswered, name) {
            (None, Some(unanswered), _) => log::warn!("this node {}", unanswered.phrase()),
            (Some(_), None, Some((_, id))) if !is_new => {
                log::info!("the leader answers forwarded commands again");
                self.unreached_us.remove(&id);
            }
            _ => {}
        }
        former != self.unanswered
    }

    /// Takes the pending requests for the forwarding links.
    pub fn take_requests(&mut self) -> Vec<ToLinks> {
        std::mem::take(&mut self.requests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_net::BatchOutcome;

    #[derive(Default)]
    struct Bench {
        reach: Reach,
        now_us: u64,
    }

    impl Bench {
        /// Lets `seconds` pass. Each probe gets `outcome`, or no answer if that is `None`. Returns the verdict.
        fn pass(&mut self, seconds: u64, outcome: Option<&BatchOutcome>) -> Option<String> {
            for _ in 0..2 * seconds {
                self.now_us += 500_000;
                self.reach.turn(Some(Leader { term: 1, id: 2, address: "b:1" }), 3_000_000, self.now_us);
                for request in self.reach.take_requests() {
                    if let (ToLinks::Forward(probe), Some(outcome)) = (request, outcome) {
                        self.report(probe.client, probe.number, outcome);
                    }
                }
            }
            self.reach.unanswered().map(Unanswered::to_words)
        }

        fn report(&mut self, client: u64, number: u64, outcome: &BatchOutcome) {
            self.reach.on_report(&Forwarded { client, number, outcome: outcome.clone() }, self.now_us);
        }

        fn with_batch() -> Bench {
            let mut bench = Bench::default();
            bench.pass(1, None);
            bench.reach.on_sent(1, 1, bench.now_us);
            bench
        }
    }

    fn reply(text: &'static str) -> BatchOutcome {
        BatchOutcome::Replies(vec![text.into()])
    }

    #[test]
    fn silent_leader_is_reported_until_a_probe_is_answered() {
        let mut bench = Bench::with_batch();
        assert_eq!(bench.pass(2, None), None);
        assert_eq!(bench.pass(1, None).as_deref(), Some("forwarded b:1: it does not answer"));
        let refused = BatchOutcome::NotSent("Connection refused".into());
        assert_eq!(bench.pass(20, Some(&refused)).as_deref(), Some("forwarded b:1: Connection refused"));
        assert!(bench.reach.was_unreached(2, bench.now_us));
        assert_eq!(bench.pass(2, Some(&reply("+nonce\r\n"))), None);
        assert!(!bench.reach.was_unreached(2, bench.now_us));
    }

    #[test]
    fn answered_batch_needs_no_probe_and_a_blocking_command_only_one() {
        let mut bench = Bench::with_batch();
        bench.report(1, 1, &reply("+OK\r\n"));
        assert_eq!((bench.pass(10, None), bench.reach.probes), (None, 0));
        for outcome in [reply("+nonce\r\n"), reply("-ERR max number of clients reached\r\n")] {
            let mut bench = Bench::with_batch();
            assert_eq!((bench.pass(10, Some(&outcome)), bench.reach.probes), (None, 1));
        }
    }

    #[test]
    fn reply_to_an_earlier_batch_does_not_hide_a_later_one_that_hangs() {
        let mut bench = Bench::with_batch();
        bench.reach.on_sent(1, 2, bench.now_us);
        bench.report(1, 1, &reply("+OK\r\n"));
        assert!(bench.pass(3, None).is_some());
    }
}
