//! The steps of a shutdown. `redis/admin/shutdown.rs` carries them out.
//!
//! A leader hands leadership over first, for `transfer-timeout` at most, and then sends its clients to the successor
//! for a moment. A node that forwards commands takes no new ones, and waits as long again for the replies to the others:
//! their clients would send them a second time. A node with nothing to wait for shuts down at once.
//!
//! ```text
//!   SHUTDOWN [NOSAVE|SAVE] [FORCE] -.   leader
//!   SIGTERM, SIGINT ----------------+-> Waiting -> Draining -> passed on to the server, which ends within 100 ms
//! ```
//!
//! * A leader without a successor stops executing, so that its log holds its whole dataset. Then the server may write a
//!   parting dump: see [`parting_time`].
//! * `SHUTDOWN NOW` does not wait for anything, here as in the server. `SHUTDOWN ABORT` takes a waiting shutdown back;
//!   the successor leads all the same. `FORCE` and the save options are passed on.
//! * Inside a script that is too slow, where the server takes only `SHUTDOWN NOSAVE`, it runs as it is.

use redisraft_model::bridge::{Answer, LEADS_ON, RequestId};
use std::time::Duration;

/// From the hand-over to the shutdown: time to follow, and to send waiting clients away.
pub const LINGER_US: u64 = 50_000;
/// The same while clients are at work. Their next command is redirected, which libraries follow silently, whereas many
/// report a closed connection as an error.
const LINGER_FOR_CLIENTS_US: u64 = 1_000_000;
/// The server looks once per turn of its cron whether to shut down, which is once a second at the slowest. A server that
/// still runs after this long has failed to.
const FAILED_AFTER_US: u64 = 3_000_000;
/// The longest wait for a leader without a successor to stop executing.
const SEALING_US: u64 = 300_000;
/// Between two looks at the forwarded commands.
const DRAIN_PAUSE_US: u64 = 5_000;

/// The longest time for a parting dump if the cluster does not serve without this node, and otherwise.
const LAST_PARTING: Duration = Duration::from_secs(5);
const LEADERS_PARTING: Duration = Duration::from_millis(500);
/// About so many bytes of memory are dumped in a second. A dump that could not end in time is not begun.
const DUMPED_PER_SECOND: f64 = (200 << 20) as f64;

/// How long the parting dump of a stopping server may take, or `None` if it writes none.
///
/// Another version of the server needs that dump only if no running node has the dataset. So the last nodes of a cluster
/// write one. So does a small leader, because nodes that are all stopped at once do not know of each other's end.
pub fn parting_time(is_needed: bool, has_led: bool, memory_bytes: u64) -> Option<Duration> {
    let time = if is_needed { Some(LAST_PARTING) } else { has_led.then_some(LEADERS_PARTING) };
    time.filter(|time| memory_bytes as f64 <= time.as_secs_f64() * DUMPED_PER_SECOND)
}

/// The operations on the server. All calls are synchronous.
pub trait Host {
    /// Reads a monotonic clock.
    fn now_us(&self) -> u64;
    fn transfer_timeout_us(&self) -> u64;
    fn leads(&self) -> bool;
    /// Whether forwarded commands are under way.
    fn forwards(&self) -> bool;
    /// Whether a command is running, such as a slow script.
    fn is_in_command(&self) -> bool;
    /// Whether a client that would be redirected has sent a command lately, and has not asked for the shutdown.
    fn has_active_clients(&self) -> bool;
    /// Makes known that this node is going to stop.
    fn announce(&mut self);
    /// Asks the raft thread for a hand-over. Its answer goes to [`Shutdown::answered`].
    fn hand_over(&mut self) -> RequestId;
    /// Stops forwarding, and returns whether no command is left. Until `is_late`, a client may finish what it has begun.
    fn drain(&mut self, is_late: bool) -> bool;
    /// Makes a leader execute no further command, until [`Host::resume`]. Returns whether it has stopped.
    fn seal(&mut self) -> bool;
    /// Lets the server shut down.
    fn pass_on(&mut self, cause: &Cause);
    /// Undoes what `pass_on` has changed in the server's settings.
    fn restore_settings(&mut self);
    /// Serves as before, and disconnects the clients that have asked for the shutdown.
    fn resume(&mut self);
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    Signal(i32),
    /// `SHUTDOWN`, with its options in lower case.
    Command(Vec<String>),
}

/// Whether these are the valid options of a `SHUTDOWN` that may wait for a hand-over.
pub fn can_wait(options: &[impl AsRef<[u8]>]) -> bool {
    let count =
        |name: &str| options.iter().filter(|it| it.as_ref().eq_ignore_ascii_case(name.as_bytes())).count();
    let [save, nosave, force] = ["save", "nosave", "force"].map(count);
    save + nosave + force == options.len() && (save == 0 || nosave == 0)
}

#[derive(Clone, Copy)]
enum Stage {
    /// For the hand-over, and then for clients to move.
    Waiting {
        until_us: u64,
    },
    /// For the replies to forwarded commands, and for the seal of a leader.
    Draining {
        since_us: u64,
        timeout_us: u64,
    },
    Drained,
}

struct Asked {
    cause: Cause,
    hand_over: Option<RequestId>,
    stage: Stage,
}

#[derive(Default)]
pub struct Shutdown {
    asked: Option<Asked>,
    /// Set once the shutdown is passed on: the time at which a server that still runs has failed.
    fails_at_us: Option<u64>,
}

impl Shutdown {
    pub fn is_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// Whether this node led when it was asked to shut down.
    pub fn has_led(&self) -> bool {
        self.asked.as_ref().is_some_and(|asked| asked.hand_over.is_some())
    }

    /// Whether `SHUTDOWN` with these options is this module's to handle. Invalid options are left to the server.
    pub fn takes(&self, host: &impl Host, options: &[&[u8]]) -> bool {
        if self.fails_at_us.is_some() {
            return false;
        }
        if matches!(options, [only] if only.eq_ignore_ascii_case(b"abort")) {
            return self.is_asked();
        }
        can_wait(options) && (host.leads() || host.forwards()) && !host.is_in_command()
    }

    /// Begins a shutdown, unless one is under way.
    pub fn ask(&mut self, host: &mut impl Host, cause: Cause) {
        if self.is_asked() {
            return;
        }
        host.announce();
        let (mut until_us, mut hand_over) = (host.now_us(), None);
        if host.leads() {
            log::info!("shutting down: handing leadership over first");
            // The raft thread ends the transfer first. This second line of defence is for a raft thread that is stuck.
            until_us += host.transfer_timeout_us();
            hand_over = Some(host.hand_over());
        }
        self.asked = Some(Asked { cause, hand_over, stage: Stage::Waiting { until_us } });
        self.step(host);
    }

    /// Takes the answer that ends the hand-over with this request id.
    pub fn answered(&mut self, host: &impl Host, request_id: RequestId, answer: &Answer) {
        let Some(asked) = self.asked.as_mut().filter(|asked| asked.hand_over == Some(request_id)) else {
            return;
        };
        let failure = match answer {
            Answer::Ok | Answer::Moved { .. } => None,
            Answer::Refused(reason) => Some(reason.strip_suffix(LEADS_ON).unwrap_or(reason)),
            _ => Some("no leader is known"),
        };
        let pause_us = match failure {
            Some(reason) => {
                // As the last node of a cluster that is stopped does, or the only one.
                log::info!("shutting down without a successor: {reason}");
                0
            }
            None if host.has_active_clients() => LINGER_FOR_CLIENTS_US,
            None => LINGER_US,
        };
        if let Stage::Waiting { until_us } = &mut asked.stage {
            *until_us = (host.now_us() + pause_us).min(*until_us);
        }
    }

    /// The time until [`Shutdown::step`] is due, if it ever is. Every other call may change it.
    pub fn pause_us(&self, now_us: u64) -> Option<u64> {
        let due_us = self.asked.as_ref().and_then(|asked| match asked.stage {
            Stage::Waiting { until_us } => Some(until_us),
            Stage::Draining { .. } => Some(now_us + DRAIN_PAUSE_US),
            Stage::Drained => None,
        });
        due_us.into_iter().chain(self.fails_at_us).min().map(|at_us| at_us.saturating_sub(now_us))
    }

    /// Takes the steps that are due.
    pub fn step(&mut self, host: &mut impl Host) {
        let now_us = host.now_us();
        // The server did not end: it could not save, or somebody aborted it.
        if self.fails_at_us.take_if(|at_us| now_us >= *at_us).is_some() {
            host.restore_settings();
            if self.abort(host) {
                log::error!("the server did not shut down");
            }
        }
        let Some(Asked { stage, .. }) = &mut self.asked else { return };
        if matches!(*stage, Stage::Waiting { until_us } if now_us >= until_us) {
            *stage = Stage::Draining { since_us: now_us, timeout_us: host.transfer_timeout_us() };
        }
        if let Stage::Draining { since_us, timeout_us } = *stage {
            let waited_us = now_us - since_us;
            let is_drained = host.drain(waited_us >= timeout_us / 2);
            let is_still = !host.leads() || host.seal() || waited_us >= SEALING_US;
            if is_drained && is_still || waited_us >= timeout_us {
                *stage = Stage::Drained;
                self.hurry(host);
            }
        }
    }

    /// Passes a waiting shutdown on to the server at once, if there is one.
    pub fn hurry(&mut self, host: &mut impl Host) {
        if let Some(asked) = self.asked.as_ref().filter(|_| self.fails_at_us.is_none()) {
            host.pass_on(&asked.cause);
            self.fails_at_us = Some(host.now_us() + FAILED_AFTER_US);
        }
    }

    /// Takes a shutdown back. Returns whether there was one.
    pub fn abort(&mut self, host: &mut impl Host) -> bool {
        let was_asked = self.asked.take().is_some();
        if was_asked {
            host.resume();
        }
        was_asked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT_US: u64 = 2_000_000;

    #[derive(Default)]
    struct Server {
        now_us: u64,
        leads: bool,
        forwards: bool,
        is_in_command: bool,
        has_active_clients: bool,
        hand_overs: RequestId,
        sealed_at_us: u64,
        late_since_us: Option<u64>,
        /// Each operation, and its time.
        done: Vec<(&'static str, u64)>,
        cause: Option<Cause>,
    }

    impl Host for Server {
        fn now_us(&self) -> u64 {
            self.now_us
        }
        fn transfer_timeout_us(&self) -> u64 {
            TIMEOUT_US
        }
        fn leads(&self) -> bool {
            self.leads
        }
        fn forwards(&self) -> bool {
            self.forwards
        }
        fn is_in_command(&self) -> bool {
            self.is_in_command
        }
        fn has_active_clients(&self) -> bool {
            self.has_active_clients
        }
        fn announce(&mut self) {
            self.done.push(("announce", self.now_us));
        }
        fn hand_over(&mut self) -> RequestId {
            self.hand_overs += 1;
            self.hand_overs
        }
        fn drain(&mut self, is_late: bool) -> bool {
            self.late_since_us = self.late_since_us.or(is_late.then_some(self.now_us));
            !self.forwards
        }
        fn seal(&mut self) -> bool {
            self.now_us >= self.sealed_at_us
        }
        fn pass_on(&mut self, cause: &Cause) {
            self.cause = Some(cause.clone());
            self.done.push(("pass on", self.now_us));
        }
        fn restore_settings(&mut self) {
            self.done.push(("restore", self.now_us));
        }
        fn resume(&mut self) {
            self.done.push(("resume", self.now_us));
        }
    }

    fn leader() -> Server {
        Server { leads: true, ..Server::default() }
    }

    /// A shutdown that has been asked for at the time 0.
    fn asked(server: &mut Server) -> Shutdown {
        let mut shutdown = Shutdown::default();
        shutdown.ask(server, Cause::Signal(15));
        shutdown
    }

    /// Lets time pass until nothing is due any more, and returns when the shutdown was passed on.
    fn run(shutdown: &mut Shutdown, server: &mut Server) -> Vec<u64> {
        while let Some(pause_us) = shutdown.pause_us(server.now_us) {
            server.now_us += pause_us;
            shutdown.step(server);
        }
        server.done.iter().filter(|(name, _)| *name == "pass on").map(|(_, at_us)| *at_us).collect()
    }

    fn takes(shutdown: &Shutdown, server: &Server, options: &str) -> bool {
        shutdown.takes(server, &Vec::from_iter(options.split_whitespace().map(str::as_bytes)))
    }

    #[test]
    fn leader_without_a_successor_waits_a_moment_for_its_seal() {
        for (sealed_at_us, passed_on_us) in [(20_000, 20_000), (u64::MAX, SEALING_US)] {
            let mut server = Server { sealed_at_us, ..leader() };
            let mut shutdown = asked(&mut server);
            shutdown.answered(&server, 1, &Answer::NoLeader);
            assert_eq!(run(&mut shutdown, &mut server), [passed_on_us]);
        }
    }

    #[test]
    fn follower_that_the_cluster_does_not_need_writes_no_parting_dump() {
        assert_eq!(parting_time(false, false, 1 << 20), None);
        assert_eq!(
            [1 << 20, 1 << 29].map(|bytes| parting_time(false, true, bytes)),
            [Some(LEADERS_PARTING), None]
        );
        assert_eq!(
            [1 << 29, 1 << 31].map(|bytes| parting_time(true, false, bytes)),
            [Some(LAST_PARTING), None]
        );
    }

    #[test]
    fn the_module_takes_only_a_valid_shutdown_that_has_to_wait() {
        let idle = Shutdown::default();
        for options in ["", "SAVE", "nosave Force", "save save"] {
            assert!(takes(&idle, &leader(), options), "{options}");
        }
        for options in ["now", "save nosave", "force now", "abort", "abort force"] {
            assert!(!takes(&idle, &leader(), options), "{options}");
        }
        assert!(takes(&idle, &Server { forwards: true, ..Server::default() }, ""));
        assert!(!takes(&idle, &Server::default(), ""));
        assert!(!takes(&idle, &Server { is_in_command: true, ..leader() }, "nosave"));
    }

    #[test]
    fn a_leader_lingers_only_for_a_successor() {
        for (answer, has_active_clients, pause_us) in [
            (Answer::Ok, false, LINGER_US),
            (Answer::Moved { address: "b:1".into() }, false, LINGER_US),
            (Answer::Ok, true, LINGER_FOR_CLIENTS_US),
            (Answer::Refused("no voter".into()), true, 0),
            (Answer::NoLeader, true, 0),
        ] {
            let mut server = Server { has_active_clients, ..leader() };
            let mut shutdown = asked(&mut server);
            server.now_us = 7;
            shutdown.answered(&server, 1, &answer);
            assert_eq!(run(&mut shutdown, &mut server), [7 + pause_us], "{answer:?}");
        }
    }

    #[test]
    fn a_hand_over_and_its_linger_end_at_the_timeout() {
        for is_answered in [false, true] {
            let mut server = leader();
            let mut shutdown = asked(&mut server);
            server.now_us = TIMEOUT_US - 1;
            if is_answered {
                shutdown.answered(&server, 1, &Answer::Ok);
            }
            assert_eq!(run(&mut shutdown, &mut server), [TIMEOUT_US]);
        }
    }

    #[test]
    fn a_follower_waits_for_its_forwarded_commands() {
        let mut server = Server { forwards: true, ..Server::default() };
        let mut shutdown = asked(&mut server);
        server.forwards = false;
        assert_eq!((run(&mut shutdown, &mut server), server.hand_overs), (vec![DRAIN_PAUSE_US], 0));

        let mut server = Server { forwards: true, ..Server::default() };
        assert_eq!(run(&mut asked(&mut server), &mut server), [TIMEOUT_US]);
        assert_eq!(server.late_since_us, Some(TIMEOUT_US / 2));
    }

    #[test]
    fn a_second_request_joins_the_first() {
        let mut server = leader();
        let mut shutdown = asked(&mut server);
        shutdown.ask(&mut server, Cause::Command(vec!["nosave".into()]));
        assert_eq!(run(&mut shutdown, &mut server), [TIMEOUT_US]);
        assert_eq!((server.hand_overs, server.cause), (1, Some(Cause::Signal(15))));
    }

    #[test]
    fn the_answer_to_an_aborted_shutdown_does_not_hasten_the_next() {
        let mut server = leader();
        let mut shutdown = asked(&mut server);
        assert!(takes(&shutdown, &server, "ABORT"));
        assert!(shutdown.abort(&mut server) && !shutdown.abort(&mut server));
        assert_eq!((shutdown.pause_us(0), &server.done[1..]), (None, &[("resume", 0)][..]));
        shutdown.ask(&mut server, Cause::Signal(15));
        shutdown.answered(&server, 1, &Answer::Ok);
        assert_eq!(run(&mut shutdown, &mut server), [TIMEOUT_US]);
    }

    #[test]
    fn a_hurried_shutdown_is_passed_on_once_and_is_then_the_servers() {
        let mut server = leader();
        Shutdown::default().hurry(&mut server);
        let mut shutdown = asked(&mut server);
        server.now_us = 7;
        shutdown.hurry(&mut server);
        assert!(!takes(&shutdown, &server, "abort") && !takes(&shutdown, &server, ""));
        assert_eq!(run(&mut shutdown, &mut server), [7]);
    }

    #[test]
    fn a_server_that_fails_to_shut_down_serves_again() {
        let mut server = Server::default();
        let mut shutdown = asked(&mut server);
        run(&mut shutdown, &mut server);
        let failed_us = FAILED_AFTER_US;
        assert_eq!(
            server.done,
            [("announce", 0), ("pass on", 0), ("restore", failed_us), ("resume", failed_us)]
        );
        assert!(!shutdown.is_asked() && takes(&shutdown, &leader(), ""));
    }
}
