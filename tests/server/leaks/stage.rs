//! A leader and a follower whose commits can be stalled for as long as a test likes.

use std::path::PathBuf;
use std::thread::sleep;

use cluster::{Cluster, Connection, Hung, Options, PATIENCE, Serial};
use cluster::{fetched_server, is_native, millis, parse_info, preferred_server, seconds, serial, wait_for};

use super::client::Client;
use crate::certificates::text;
use crate::sockets::{Transport, Transports};

pub const LEADER: usize = 0;
pub const FOLLOWER: usize = 1;

/// The server that `REDIS_SERVER` chooses, or the installed one.
pub const CHOSEN: &str = "chosen";
/// A server that runs commands itself.
pub const NATIVE: &str = "redis-8.0";
pub const VALKEY: &str = "valkey-9.1";
/// A server that calls itself newer than any that the module knows. `REDIS_SERVER` does not replace it.
pub const UNCHECKED: &str = "valkey-unchecked";

/// How the leader confirms reads while nothing commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reads {
    /// It cannot, as it hears nothing from the follower.
    #[default]
    Impossible,
    /// By rounds, which the follower answers while its disk hangs.
    Rounds,
    Lease,
    /// `raft.quorum-reads no`.
    Unconfirmed,
}

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// A name in `target/servers/`. [`CHOSEN`] stands in if `REDIS_SERVER` is set.
    pub server: &'static str,
    pub size: usize,
    pub reads: Reads,
    pub io_threads: bool,
    /// The module of `tests/other-module/` is loaded.
    pub other_module: bool,
    /// The servers also listen on a Unix socket and for TLS.
    pub all_transports: bool,
}

impl Plan {
    pub const DEFAULT: Self = Self {
        server: NATIVE,
        size: 2,
        reads: Reads::Impossible,
        io_threads: false,
        other_module: false,
        all_transports: false,
    };

    fn binary(&self) -> Option<PathBuf> {
        match self.server {
            CHOSEN => None,
            UNCHECKED => Some(fetched_server(UNCHECKED)),
            name => preferred_server(name),
        }
    }
}

/// Runs `test` on a stage for each plan. Plans that come to the same server run once.
pub fn on_each(plans: impl IntoIterator<Item = Plan>, mut test: impl FnMut(&mut Stage)) {
    let mut done = Vec::new();
    for plan in plans {
        let identity = format!("{:?} {:?}", plan.binary(), Plan { server: CHOSEN, ..plan });
        if !done.contains(&identity) {
            done.push(identity);
            test(&mut Stage::start(plan));
        }
    }
}

pub struct Stage {
    pub plan: Plan,
    hung_disk: Option<Hung>,
    pub cluster: Cluster,
    pub ids: Vec<u64>,
    /// Sends only what is answered during a stall.
    probe: Connection,
    transports: Transports,
    _serial: Serial,
}

impl Stage {
    pub fn start(plan: Plan) -> Self {
        let serial = serial(seconds(if cluster::full_run() { 3600 } else { 120 }));
        println!("{plan:?}");
        let mut settings = "election-timeout=600000 disk-stall-limit=0 main-stall-limit=0".to_owned();
        settings += match plan.reads {
            Reads::Impossible => " log-fsync=no",
            Reads::Rounds => "",
            Reads::Lease => " log-fsync=no read-lease=yes",
            Reads::Unconfirmed => " log-fsync=no quorum-reads=no",
        };
        // Timeouts and expiries come sooner. Redis 8 polls for its threads at each tick, which is slow on a busy machine.
        let mut arguments = format!("--hz {}", if plan.io_threads { 10 } else { 100 });
        if plan.other_module {
            let library = cluster::built::other_module();
            arguments += &format!(" --loadmodule {}", text(&library));
        }
        let mut options = Options {
            size: plan.size,
            proxied: true,
            module_arguments: settings.split(' ').map(str::to_owned).collect(),
            server_arguments: Some(arguments),
            server: plan.binary(),
            io_threads: plan.io_threads.then_some(2),
            ..Options::default()
        };
        let transports =
            if plan.all_transports { Transports::add_to(&mut options) } else { Transports::default() };
        let cluster = Cluster::start_with(&options);
        let (ids, probe) = (cluster.ids(), cluster.connect(LEADER));
        let stage = Self { plan, hung_disk: None, cluster, ids, probe, transports, _serial: serial };
        assert_eq!(stage.run("SET k old"), "+OK\r\n", "the founder leads");
        stage.keep_threads_of_follower_awake(false);
        stage
    }

    /// Valkey's threads poll while they are awake, which takes a core. A server refuses the setting that it does not know.
    pub fn keep_threads_of_follower_awake(&self, awake: bool) {
        if self.plan.io_threads && self.plan.size > FOLLOWER {
            let mut follower = self.cluster.connect(FOLLOWER);
            follower.run(&format!("CONFIG SET events-per-io-thread {}", if awake { 0 } else { 1000 }));
            follower
                .run(&format!("CONFIG SET io-threads-always-active {}", if awake { "yes" } else { "no" }));
        }
    }

    /// On Redis 7.0 `CLIENT TRACKING` works with `BCAST` only, and calls from other modules' timers and threads are refused.
    pub fn is_native(&self) -> bool {
        is_native(&mut self.cluster.connect(LEADER))
    }

    /// On a server that nobody has checked, reads and messages wait for all earlier writes.
    pub fn is_checked(&self) -> bool {
        self.cluster.connect(LEADER).run("INFO raft").text().contains("raft_server_checked:yes")
    }

    pub fn transports(&self) -> Vec<Transport> {
        self.transports.list()
    }

    pub fn connect(&self, node: usize, transport: Transport) -> Client {
        self.transports.endpoint(self.cluster.server_at(node), transport).connect()
    }

    /// A new client of the leader.
    pub fn client(&self) -> Client {
        self.connect(LEADER, Transport::Tcp)
    }

    /// A new client that has sent these commands.
    pub fn sender(&self, lines: &str) -> Client {
        let mut client = self.client();
        client.send(lines);
        client
    }

    /// The last reply to these commands, on a connection of their own.
    #[track_caller]
    pub fn run(&self, lines: &str) -> String {
        self.client().run(lines)
    }

    #[track_caller]
    pub fn configure(&self, settings: &str) {
        assert_eq!(self.run(&format!("CONFIG SET {settings}")), "+OK\r\n");
    }

    /// Nothing that is executed from now on commits before [`heal`](Self::heal).
    pub fn stall(&mut self) {
        if self.plan.reads != Reads::Rounds {
            return self.cluster.stall_commits(&self.ids, LEADER);
        }
        // The thread must be idle, or it would stand still with a lock that the follower needs for its answers.
        self.settle();
        let follower = self.cluster.server_at(FOLLOWER).pid().expect("a running follower");
        self.hung_disk = Some(Hung::thread(follower, "raft-log-sync"));
    }

    pub fn heal(&mut self) {
        self.hung_disk = None;
        self.cluster.proxy().heal_all();
    }

    /// Lets the leader's event loop turn.
    pub fn turn(&mut self) {
        self.probe.run("PING");
    }

    /// Gives the leader the turns and the time in which it would send what it does not hold.
    pub fn settle(&mut self) {
        for _ in 0..2 {
            self.turn();
            sleep(millis(10));
        }
        self.turn();
    }

    #[track_caller]
    pub fn assert_silent<'c>(&mut self, clients: impl IntoIterator<Item = &'c mut Client>) {
        self.settle();
        for client in clients {
            client.assert_silent();
        }
    }

    /// A read of the leader's own dataset, committed or not.
    pub fn local(&mut self, line: &str) -> String {
        self.probe.run(&format!("RAFT.DEBUG EXEC {line}")).text()
    }

    pub fn wait_local(&mut self, line: &str, expected: &str) {
        wait_for(&format!("{line} to give {expected}"), PATIENCE, || self.local(line) == expected);
    }

    /// A client whose `SET key new` is executed.
    pub fn writer(&mut self, key: &str) -> Client {
        let client = self.sender(&format!("SET {key} new"));
        self.wait_local(&format!("GET {key}"), "new");
        client
    }

    /// A number in a section of the leader's `INFO`.
    pub fn number(&mut self, section: &str, name: &str) -> usize {
        let info = parse_info(&self.probe.run(&format!("INFO {section}")).text());
        info.get(name)
            .and_then(|text| text.parse().ok())
            .unwrap_or_else(|| panic!("INFO has no number {name}"))
    }

    pub fn wait_blocked(&mut self, clients: usize) {
        wait_for("clients to block", PATIENCE, || self.number("clients", "blocked_clients") >= clients);
    }

    /// Makes the leader of a stalled cluster step down, and waits for that.
    pub fn depose(&mut self) {
        let _admin = self.sender("CONFIG SET raft.election-timeout 250");
        wait_for("the leader to step down", PATIENCE, || self.cluster.field(LEADER, "raft_role") != "leader");
    }
}
