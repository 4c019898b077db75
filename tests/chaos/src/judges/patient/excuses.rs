//! The bounds of `docs/disconnects.md`: when a patient client may be disconnected or refused. The reason that its node gives for
//! that excuses nothing by itself, but some excuses need it.
//!
//! The run must have seen one of these itself:
//!
//! | a client sees | only if |
//! |---|---|
//! | a closed connection, or a refusal | its node was down, removed, paused or asleep, ran a slow script, led without loopback, was deposed without a hand-over, or loaded a dataset |
//! | | it was cut off from the leader, or nobody was served, for `raft.leader-wait-ms`; for a closing outside a transaction, 10 s longer |
//! | | the password was being changed, or forwarding was turned off |
//! | a closed connection | clients were paused, and its node says that the log lacks the reply |
//! | | the gateway says that the log lacks the reply, and the leader had [that fault of the former release](former_faults) |
//! | | connections were reset, and its node says that one command has lost too many |
//! | a closed transaction | a slow script ran, or `busy-reply-threshold` is very low, and its node names that cause |
//! | a closed transaction, or the error that two leaders have failed | two leaderships have ended while it waited, not counting undisturbed hand-overs |
//! | `-NOSCRIPT` | forwarding was turned off |
//! | `-BUSY`, `-MISCONF`, `-OOM` | there was a slow script, a bad disk, or `maxmemory` |
//! | a needless nil of `EXEC` | `DEBUG RELOAD` or `LOADAOF` has touched all keys, or a new leader has made a snapshot since the `WATCH` |
//! | | connections were reset, and the leader has made a snapshot or paused its clients since the `WATCH` |
//!
//! The doubled timeout of a gateway (`docs/internals/tap.md`) is no excuse. A run can fail for it if one member stands still
//! during an outage, and the gateway knows only one other member that it can tap.

use std::time::{Duration, Instant};

use crate::chronicle::{Chronicle, Circumstance, Span};
use crate::former_faults;
use crate::session::is_refusal;
use cluster::Value;
use redisraft_frontend::forwarding::Disconnect;
use redisraft_model::replies::errors::{LOST_LEADERS, STOPPED_LEADER};

/// The default of `raft.leader-wait-ms`, and the further time of a command in doubt.
const LEADER_WAIT: Duration = Duration::from_millis(1_500);
const GRACE: Duration = Duration::from_secs(10);
/// How long before or after its cause a client may notice something.
const SLACK: Duration = Duration::from_secs(1);
/// The chronicle ends a leadership only when the node stands for election, or hears of the next leader.
const UNLOGGED: Duration = Duration::from_secs(3);
/// A cluster that answers no write for so long counts as one without a leader.
const LULL: Duration = Duration::from_millis(300);
/// The share of a bound that the run must have seen: clocks drift, and the last replies of a leader come late.
const SEEN_SHARE: f64 = 0.8;
/// A gateway takes this long to leave a member that no longer hears the leader.
const SWITCH: Duration = Duration::from_millis(600);
const STEP: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, PartialEq)]
pub enum Mishap {
    Closed {
        in_transaction: bool,
    },
    Error(String),
    /// `EXEC` has answered nil, and nobody had written the key.
    Nil,
    /// No reply and no close have come, long after all faults.
    Silence,
}

/// Something other than a pause that a client has seen.
#[derive(Clone, Debug)]
pub struct Incident {
    /// `None` stands for the gateway.
    pub node: Option<usize>,
    /// The id that its server has for it.
    pub client: i64,
    pub request: String,
    pub mishap: Mishap,
    /// When it sent the request, or began the transaction.
    pub since: Instant,
    pub noticed: Instant,
}

/// What the run knows.
pub struct Knowledge<'a> {
    pub chronicle: &'a Chronicle,
    /// When writes of patient clients were answered, in order.
    pub served: &'a [Instant],
    /// The nodes that were taken out.
    pub gone: &'a [usize],
    pub has_maxmemory: bool,
    /// `busy-reply-threshold` is so low that any command may exceed it on a loaded machine.
    pub is_soon_busy: bool,
}

/// The code of an error, or of the one for which `EXEC` itself was refused.
fn cause_of(error: &str) -> &str {
    let cause = error.strip_prefix("EXECABORT Transaction discarded because of: ").unwrap_or(error);
    cause.split(' ').next().unwrap_or_default()
}

impl Knowledge<'_> {
    fn spans(&self, what: Circumstance) -> impl Iterator<Item = &Span> {
        self.chronicle.spans.iter().filter(move |span| span.what == what)
    }

    fn held(&self, what: Circumstance, from: Instant, until: Instant) -> bool {
        self.spans(what).any(|span| span.from <= until + SLACK && from <= span.until + SLACK)
    }

    fn was_deposed(&self, node: usize, from: Instant, until: Instant) -> bool {
        self.spans(Circumstance::Leads(node)).any(|led| {
            !self.chronicle.lasts(led)
                && led.from <= until
                && (from..until + UNLOGGED + SLACK).contains(&(led.until + SLACK))
                && !self.held(Circumstance::HandedOver(node), led.until, led.until)
                && !self.held(Circumstance::Down(node), led.until + SLACK, led.until - SLACK)
        })
    }

    /// Whether this leadership ended with a hand-over, and nothing between `from` and `until` could have kept the
    /// former leader from answering the commands that it still had.
    fn has_handed_over_undisturbed(&self, led: &Span, from: Instant, until: Instant) -> bool {
        let Circumstance::Leads(node) = led.what else { return false };
        let disturbs = |what| match what {
            Circumstance::Down(it) | Circumstance::StandsStill(it) => it == node,
            Circumstance::AskedToGo(it) | Circumstance::NoLoopback(it) => it == node,
            Circumstance::Cut(..) | Circumstance::Resets | Circumstance::SlowScript => true,
            _ => false,
        };
        let is_handed_over = |span: &Span| span.from <= led.until && led.until <= span.until;
        self.spans(Circumstance::HandedOver(node)).any(is_handed_over)
            && !self
                .chronicle
                .spans
                .iter()
                .any(|span| disturbs(span.what) && self.held(span.what, from, until))
    }

    /// Whether two leaders may have failed between `from` and `until`. A paused leader does not log the end of its
    /// leadership, so the start of the next leadership counts as that end.
    fn have_two_leaders_failed(&self, from: Instant, until: Instant) -> bool {
        let leaderships =
            || self.chronicle.spans.iter().filter(|span| matches!(span.what, Circumstance::Leads(_)));
        let has_ended = |led: &&Span| {
            let successors = leaderships().map(|next| next.from).filter(|next| *next > led.from);
            let mut ends = successors.take(1).chain((!self.chronicle.lasts(led)).then_some(led.until));
            led.from <= until && ends.any(|end| from <= end + SLACK && end <= until + SLACK)
        };
        leaderships()
            .filter(has_ended)
            .filter(|led| !self.has_handed_over_undisturbed(led, from, until))
            .count()
            >= 2
    }

    /// A node that was busy ends the next transaction of each client that it had, however late that comes.
    fn may_have_been_busy(&self, until: Instant) -> bool {
        self.is_soon_busy || self.spans(Circumstance::SlowScript).any(|span| span.from <= until)
    }

    fn was_elected(&self, from: Instant, until: Instant) -> bool {
        let is_within = |led: &Span| (from..until + SLACK).contains(&(led.from + SLACK));
        self.chronicle.spans.iter().any(|span| matches!(span.what, Circumstance::Leads(_)) && is_within(span))
    }

    /// Whether a node that was elected in this time has also made a snapshot in it.
    fn may_lack_entries(&self, from: Instant, until: Instant) -> bool {
        let is_within = |span: &Span| from <= span.until && span.from <= until;
        self.chronicle.spans.iter().any(|led| {
            let Circumstance::Leads(node) = led.what else { return false };
            (from..until + SLACK).contains(&(led.from + SLACK))
                && self.spans(Circumstance::Compacts(node)).any(is_within)
        })
    }

    /// Whether the leader may have been unable to check a `WATCH` again between `from` and `until`, because it purged
    /// entries or paused its clients.
    fn may_not_check_watch(&self, from: Instant, until: Instant) -> bool {
        self.held(Circumstance::PauseBegins, from, until)
            || self.chronicle.spans.iter().any(|span| {
                let Circumstance::Compacts(node) = span.what else { return false };
                from <= span.until && span.from <= until && self.held(Circumstance::Leads(node), from, until)
            })
    }

    fn is_leaderless(&self, at: Instant) -> bool {
        let next = self.served.partition_point(|served| *served < at);
        let around = next.checked_sub(1).map(|last| self.served[last]).zip(self.served.get(next));
        around.is_none_or(|(last, next)| *next - last >= LULL)
    }

    fn is_cut_off(&self, node: usize, at: Instant) -> bool {
        self.chronicle.spans.iter().any(|span| match span.what {
            Circumstance::Leads(leader) if (span.from..=span.until).contains(&at) => {
                [Circumstance::Cut(node, leader), Circumstance::Cut(leader, node)]
                    .into_iter()
                    .any(|cut| self.spans(cut).any(|cut| (cut.from..cut.until + SLACK).contains(&at)))
            }
            _ => false,
        })
    }

    /// Whether the member that the gateway taps may just have lost its leader.
    fn may_switch(&self, at: Instant) -> bool {
        let is_cut = |span: &&Span| matches!(span.what, Circumstance::Cut(..));
        self.chronicle.spans.iter().filter(is_cut).any(|cut| (cut.from..cut.from + SWITCH).contains(&at))
    }

    /// For how long the client could not be served while it waited.
    fn outage(&self, Incident { node, since, noticed, .. }: &Incident) -> Duration {
        let moments = (0..).map(|step| *since + STEP * step).take_while(|at| at < noticed);
        let is_out = |at: &Instant| {
            self.is_leaderless(*at)
                || node.map_or_else(|| self.may_switch(*at), |it| self.is_cut_off(it, *at))
        };
        moments.filter(is_out).map(|_| STEP).sum()
    }

    fn of_own_node(&self, node: usize, from: Instant, until: Instant) -> Option<&'static str> {
        let held = |what| self.held(what, from, until);
        let is_removed = self.gone.contains(&node) && held(Circumstance::AskedToGo(node));
        [
            (is_removed, "its node was removed"),
            (held(Circumstance::Down(node)), "its node was killed or shut down"),
            (held(Circumstance::StandsStill(node)), "its node was paused or asleep"),
            (held(Circumstance::SlowScript) && held(Circumstance::Leads(node)), "its node ran a slow script"),
            (
                held(Circumstance::NoLoopback(node)) && held(Circumstance::Leads(node)),
                "its node led without loopback",
            ),
            (self.was_deposed(node, from, until), "its node led and was deposed"),
            (held(Circumstance::Loads(node)), "its node loaded a dataset"),
            (held(Circumstance::Reload) && held(Circumstance::Leads(node)), "its node was told to reload"),
        ]
        .into_iter()
        .find_map(|(holds, excuse)| holds.then_some(excuse))
    }

    /// The bound that allows this incident. `reasons` are those that its node has logged for the client.
    pub fn excuse(&self, incident: &Incident, reasons: &[&str]) -> Option<&'static str> {
        let (from, until) = (incident.since, incident.noticed);
        let held = |what| self.held(what, from, until);
        let said = |reason: Disconnect| reasons.contains(&reason.to_string().as_str());
        let two_leaders =
            || self.have_two_leaders_failed(from, until).then_some("two leaders in a row had failed");
        let wait = match &incident.mishap {
            Mishap::Nil if self.may_lack_entries(from, until) => {
                return Some("a new leader had purged its log");
            }
            Mishap::Nil if held(Circumstance::ModuleWrites) && self.was_elected(from, until) => {
                return Some("a new leader could not rule out that another module had written the key");
            }
            Mishap::Nil if held(Circumstance::Resets) && self.may_not_check_watch(from, until) => {
                return Some("the leader could not check a WATCH again after a reset");
            }
            // A plain server does the same.
            Mishap::Nil => return held(Circumstance::Reload).then_some("DEBUG RELOAD touched all keys"),
            Mishap::Silence => return None,
            Mishap::Closed { .. } if held(Circumstance::Resets) && said(Disconnect::Repeated) => {
                return Some("the connection of one command was reset four times");
            }
            Mishap::Closed { .. } if held(Circumstance::PauseBegins) && said(Disconnect::NoReply) => {
                return Some("a pause of clients had postponed its command");
            }
            Mishap::Closed { .. }
                if said(Disconnect::NoReply)
                    && former_faults::has_dropped_reply(self.chronicle, incident) =>
            {
                return Some("a leader of the former release had dropped its reply");
            }
            Mishap::Closed { in_transaction: false } => LEADER_WAIT + GRACE,
            Mishap::Closed { in_transaction: true }
                if held(Circumstance::SlowScript) && said(Disconnect::Transaction) =>
            {
                return Some("a slow script made the leader refuse a transaction");
            }
            Mishap::Closed { in_transaction: true }
                if self.may_have_been_busy(until) && said(Disconnect::Busy) =>
            {
                return Some("its node had been busy");
            }
            Mishap::Closed { in_transaction: true }
                if said(Disconnect::Transaction) && two_leaders().is_some() =>
            {
                return two_leaders();
            }
            Mishap::Closed { in_transaction: true } => LEADER_WAIT,
            Mishap::Error(text) if text.contains(LOST_LEADERS) => return two_leaders(),
            // A patient client sends no command that stops a leader, so this error has no excuse.
            Mishap::Error(text) if text.contains(STOPPED_LEADER) => return None,
            Mishap::Error(text) => match cause_of(text) {
                "BUSY" if held(Circumstance::SlowScript) => return Some("the leader ran a slow script"),
                "MISCONF" if held(Circumstance::BadDisk) => return Some("disks were full or stalled"),
                "OOM" if self.has_maxmemory => return Some("maxmemory was reached"),
                "NOSCRIPT" if held(Circumstance::ForwardingIsOff) => LEADER_WAIT,
                _ if is_refusal(&Value::Error(text.clone())) => LEADER_WAIT,
                _ => return None,
            },
        };
        let is_out = || self.outage(incident) >= wait.mul_f64(SEEN_SHARE);
        (incident.node.and_then(|node| self.of_own_node(node, from, until)))
            .or(held(Circumstance::ForwardingIsOff).then_some("forwarding was turned off"))
            .or_else(|| is_out().then_some("its node was cut off, or nobody led, for too long"))
            .or(held(Circumstance::PasswordChanges).then_some("its password was revoked"))
    }
}
