//! The workers of job queues at a hand-over.
//!
//! A worker takes a job, and then records and acknowledges it with further commands. If one of those fails, its library
//! drops the job or runs it again. So a leader *winds down* before it seals the gate: it withholds the commands that take a
//! job, and lets all others pass for a moment. A worker then loses its connection while it asks for a job, and has none.
//!
//! Only *exposed* workers count: those whose next command would fail after the hand-over. Without one that is at work there
//! is no wind-down.

use redisraft_model::effects::touched::name_of;
use rustc_hash::{FxHashMap, FxHashSet};
use std::cell::{Cell, RefCell};

/// Other commands pass for this long after the last job has left.
pub const FOLLOW_UP_US: u64 = 200_000;
/// The wind-down ends after this long in any case, or after a quarter of `transfer-timeout`.
const LONGEST_US: u64 = 500_000;
/// With more scripts that pop, all are forgotten. Those in use are learned again at once.
const MAX_SCRIPTS: usize = 1024;

const POPS: [&str; 25] = [
    "lpop",
    "rpop",
    "lmpop",
    "lmove",
    "rpoplpush",
    "blpop",
    "brpop",
    "blmpop",
    "blmove",
    "brpoplpush",
    "lmovem",
    "blmovem",
    "zmove",
    "bzmove",
    "spop",
    "zpopmin",
    "zpopmax",
    "zmpop",
    "bzpopmin",
    "bzpopmax",
    "bzmpop",
    "xreadgroup",
    "xclaim",
    "xautoclaim",
    "getdel",
];

/// Whether the command of this name removes or claims what it returns.
pub fn is_pop(name: &[u8]) -> bool {
    POPS.iter().any(|pop| name.eq_ignore_ascii_case(pop.as_bytes()))
}

/// Whether the command may take a job. Queues without pops claim theirs in a transaction that begins with `WATCH`.
pub fn takes_job(name: &[u8]) -> bool {
    is_pop(name) || name.eq_ignore_ascii_case(b"watch")
}

/// What decides whether a worker is exposed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Worker {
    /// It is another node, which sends its commands to the next leader.
    pub is_node: bool,
    /// This node will forward its commands.
    pub is_forwarded: bool,
    /// It has asked for the topology, so it follows `-MOVED`.
    pub knows_topology: bool,
}

/// What the leader sees when it looks whether the wind-down is over.
#[derive(Clone, Copy, Debug)]
pub struct View {
    pub now_us: u64,
    /// When the oldest batch was closed whose replies still wait.
    pub held_since_us: Option<u64>,
    pub transfer_timeout_us: u64,
}

/// How a blocking pop ends that the wind-down has kept from its job. It cannot begin to wait for a key again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PopEnding {
    /// As if its time were over.
    TimesOut,
    /// The client is disconnected, and asks a Sentinel for the leader.
    Disconnects,
    /// As for any command that has waited for a leader.
    IsSentOn,
}

impl PopEnding {
    /// `serves`: the hand-over has failed, and this node can answer the pop. `asks_sentinel`: its client is one of those that
    /// are disconnected when this node steps down.
    pub fn of(serves: bool, has_timeout: bool, asks_sentinel: bool) -> PopEnding {
        match (serves && has_timeout, asks_sentinel) {
            (true, _) => PopEnding::TimesOut,
            (false, true) => PopEnding::Disconnects,
            (false, false) => PopEnding::IsSentOn,
        }
    }
}

/// Whether the server has blocked the client in a pop that no command of its pipeline would overtake if it were unblocked.
pub fn can_be_parked(flags: &str, command: &str, unread_bytes: usize, has_replies: bool) -> bool {
    flags.contains('b') && is_pop(command.as_bytes()) && unread_bytes == 0 && !has_replies
}

#[derive(Clone, Copy)]
struct WindDown {
    began_us: u64,
    /// Since when the replies to all earlier commands are released.
    answered_us: Option<u64>,
}

#[derive(Default)]
pub struct Workers {
    /// The clients that have sent a command which takes a job, each with whether its last wait has a timeout.
    clients: RefCell<FxHashMap<u64, bool>>,
    /// The scripts and functions that have popped, by a hash of the word that names them.
    scripts: RefCell<FxHashSet<u64>>,
    /// The client of the last script, and that hash.
    last_script: Cell<Option<(u64, u64)>>,
    wind_down: Cell<Option<WindDown>>,
    /// This node shuts down, and was the leader when that began.
    pub is_leaving: Cell<bool>,
}

impl Workers {
    /// Records a command that takes a job.
    pub fn add(&self, client: u64) {
        self.clients.borrow_mut().entry(client).or_default();
    }

    /// Records a command for which the server may block the client.
    pub fn may_block(&self, client: u64, has_timeout: impl FnOnce() -> bool) {
        self.clients.borrow_mut().entry(client).and_modify(|known| *known = has_timeout());
    }

    pub fn has_timeout(&self, client: u64) -> bool {
        self.clients.borrow().get(&client) == Some(&true)
    }

    /// Records a script that is about to run. `name` is its text, its hash or its name. Returns whether it has ever popped.
    pub fn runs_script(&self, client: u64, name: &[u8]) -> bool {
        let script = name_of(name);
        self.last_script.set(Some((client, script)));
        self.scripts.borrow().contains(&script)
    }

    /// The running script pops.
    pub fn script_pops(&self) {
        let Some((client, script)) = self.last_script.take() else { return };
        let mut scripts = self.scripts.borrow_mut();
        if scripts.len() >= MAX_SCRIPTS {
            scripts.clear();
        }
        scripts.insert(script);
        self.add(client);
    }

    /// The client has disconnected.
    pub fn forget(&self, client: u64) {
        self.clients.borrow_mut().remove(&client);
        self.last_script.set(self.last_script.get().filter(|(caller, _)| *caller != client));
    }

    pub fn all(&self) -> Vec<u64> {
        self.clients.borrow().keys().copied().collect()
    }

    pub fn has(&self, client: u64) -> bool {
        self.clients.borrow().contains_key(&client)
    }

    pub fn is_exposed(&self, worker: Worker) -> bool {
        !worker.is_node && (self.is_leaving.get() || !worker.is_forwarded && !worker.knows_topology)
    }

    /// Whether a command that begins work on a job disconnects its client. A former leader that shuts down would not live
    /// to forward the command after it. `is_queuing`: the leader has an open transaction of the client.
    pub fn turns_away(&self, worker: Worker, is_queuing: bool) -> bool {
        self.is_leaving.get() && worker.is_forwarded && self.is_exposed(worker) && !is_queuing
    }

    /// Whether exposed workers get no jobs. That lasts from [`Workers::begin`] to the end of the hand-over.
    pub fn are_winding_down(&self) -> bool {
        self.wind_down.get().is_some()
    }

    pub fn begin(&self, now_us: u64) {
        self.wind_down.set(Some(WindDown { began_us: now_us, answered_us: None }));
    }

    /// Whether the seal must still wait.
    pub fn delay_seal(&self, view: View) -> bool {
        let Some(WindDown { began_us, answered_us }) = self.wind_down.get() else { return false };
        let are_answered = view.held_since_us.is_none_or(|since_us| since_us > began_us);
        let answered_us = answered_us.or(are_answered.then_some(view.now_us));
        self.wind_down.set(Some(WindDown { began_us, answered_us }));
        view.now_us < began_us + LONGEST_US.min(view.transfer_timeout_us / 4)
            && answered_us.is_none_or(|at_us| view.now_us < at_us + FOLLOW_UP_US)
    }

    /// The hand-over has succeeded or failed.
    pub fn end(&self) {
        self.wind_down.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a wind-down ends that has begun at 1 ms, if an earlier reply waits until `released_us`.
    fn end_us(released_us: u64, transfer_timeout_us: u64) -> u64 {
        let workers = Workers::default();
        workers.begin(1_000);
        let is_over = |now_us: &u64| {
            // Later commands keep a batch under way all the time.
            let held_since_us = Some(if *now_us < released_us { 900 } else { *now_us });
            !workers.delay_seal(View { now_us: *now_us, held_since_us, transfer_timeout_us })
        };
        (1..).map(|ms| ms * 1_000).find(is_over).unwrap()
    }

    #[test]
    fn the_time_for_follow_ups_counts_from_the_last_reply_and_is_bounded() {
        assert_eq!(end_us(5_000, 2_000_000), 5_000 + FOLLOW_UP_US);
        assert_eq!(end_us(150_000, 2_000_000), 150_000 + FOLLOW_UP_US);
        assert_eq!(end_us(u64::MAX, 60_000_000), 1_000 + LONGEST_US);
        assert_eq!(end_us(5_000, 100_000), 26_000);
    }

    #[test]
    fn without_a_wind_down_the_seal_does_not_wait() {
        let workers = Workers::default();
        let view = View { now_us: 0, held_since_us: Some(0), transfer_timeout_us: 2_000_000 };
        assert!(!workers.delay_seal(view));
        workers.begin(0);
        assert!(workers.delay_seal(view) && workers.are_winding_down());
        workers.end();
        assert!(!workers.delay_seal(view) && !workers.are_winding_down());
    }

    #[test]
    fn a_worker_is_exposed_if_its_next_command_would_fail() {
        let (workers, plain) = (Workers::default(), Worker::default());
        let kinds = [
            plain,
            Worker { is_forwarded: true, ..plain },
            Worker { knows_topology: true, ..plain },
            Worker { is_node: true, ..plain },
        ];
        assert_eq!(kinds.map(|worker| workers.is_exposed(worker)), [true, false, false, false]);
        workers.is_leaving.set(true);
        assert_eq!(kinds.map(|worker| workers.is_exposed(worker)), [true, true, true, false]);
    }

    #[test]
    fn only_a_node_that_leaves_turns_forwarded_workers_away() {
        let (workers, forwarded) = (Workers::default(), Worker { is_forwarded: true, ..Worker::default() });
        assert!(!workers.turns_away(forwarded, false));
        workers.is_leaving.set(true);
        assert!(workers.turns_away(forwarded, false) && !workers.turns_away(forwarded, true));
        assert!(!workers.turns_away(Worker::default(), false), "it is redirected");
        assert!(!workers.turns_away(Worker { is_node: true, ..forwarded }, false));
    }

    #[test]
    fn a_pop_without_a_timeout_never_gets_an_empty_reply() {
        assert_eq!(PopEnding::of(true, true, true), PopEnding::TimesOut);
        for (serves, has_timeout) in [(true, false), (false, true), (false, false)] {
            assert_eq!(PopEnding::of(serves, has_timeout, true), PopEnding::Disconnects);
            assert_eq!(PopEnding::of(serves, has_timeout, false), PopEnding::IsSentOn);
        }
    }

    #[test]
    fn only_a_blocked_pop_that_is_alone_on_its_connection_is_parked() {
        assert!(can_be_parked("b", "brpop", 0, false));
        assert!(!can_be_parked("N", "brpop", 0, false) && !can_be_parked("b", "xread", 0, false));
        assert!(!can_be_parked("b", "brpop", 14, false) && !can_be_parked("b", "brpop", 0, true));
    }

    #[test]
    fn a_script_takes_jobs_once_it_has_popped() {
        let workers = Workers::default();
        assert!(!workers.runs_script(7, b"acknowledge") && !workers.runs_script(8, b"fetch"));
        workers.script_pops();
        assert!(workers.runs_script(9, b"fetch") && !workers.runs_script(9, b"acknowledge"));
        assert_eq!(workers.all(), [8]);
        for number in 0..3 * MAX_SCRIPTS {
            workers.runs_script(8, number.to_string().as_bytes());
            workers.script_pops();
        }
        assert!(workers.scripts.borrow().len() <= MAX_SCRIPTS);
        workers.runs_script(8, b"fetch");
        workers.forget(8);
        workers.script_pops();
        assert!(!workers.has(8));
    }
}
