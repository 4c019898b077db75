//! Hosts that vanish without closing their connections: a pulled cable, lost packets, a stopped process.
//!
//! `scripts/bench/vanish.sh` runs the measurements, which are ignored otherwise.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use cluster::machine::{Machine, in_private_network};
use cluster::{Cluster, Connection, Info, Options, Server, Setup, Value};
use cluster::{encode, millis, number_of, parse_info, seconds, serial, wait_for};

/// How a host vanishes, and comes back.
#[derive(Clone, Copy, Debug)]
enum Fault {
    PulledCable,
    LostPackets,
    Stopped,
}

const FAULTS: [Fault; 3] = [Fault::PulledCable, Fault::LostPackets, Fault::Stopped];

/// Three nodes, each on a machine of its own.
pub struct Group {
    pub machines: Vec<Machine>,
    pub servers: Vec<Server>,
}

impl Group {
    pub fn start(arguments: &[&str]) -> Self {
        let machines: Vec<Machine> = (1..=3).map(Machine::new).collect();
        let setup = |machine: &Machine| {
            arguments
                .iter()
                .fold(Setup::on_machine(*machine), |setup, argument| setup.module_argument(argument))
        };
        let servers: Vec<Server> = machines.iter().map(|machine| Server::start(setup(machine))).collect();
        assert!(servers[0].connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
        for server in &servers[1..] {
            let joined = server.connect().run(&format!("RAFT.CLUSTER JOIN {}", servers[0].address()));
            assert!(joined.text().starts_with("OK"), "{joined}");
        }
        let group = Self { machines, servers };
        group.wait_whole();
        group
    }

    pub fn ask(&self, node: usize, line: &str) -> Value {
        self.servers[node].connect().run(line)
    }

    fn info(&self, node: usize) -> Info {
        parse_info(&self.ask(node, "INFO raft").text())
    }

    /// The node that leads by the word of all `nodes`.
    fn leader_of(&self, nodes: &[usize]) -> Option<usize> {
        let infos: Vec<Info> = nodes.iter().map(|node| self.info(*node)).collect();
        let leader = nodes.iter().zip(&infos).find(|(_, info)| info["raft_role"] == "leader")?;
        let agree = infos.iter().all(|info| info["raft_leader_id"] == leader.1["raft_node_id"]);
        agree.then_some(*leader.0)
    }

    pub fn wait_leader_of(&self, nodes: &[usize]) -> usize {
        let mut leader = None;
        wait_for("a leader that all follow", seconds(30), || {
            leader = self.leader_of(nodes);
            leader.is_some()
        });
        leader.expect("the condition has held")
    }

    /// All three are voters, up, and see no other that has failed.
    fn wait_whole(&self) {
        wait_for("three nodes that see each other", seconds(30), || {
            (0..3).all(|node| {
                let info = self.info(node);
                let sees_all = (0..3).all(|other| {
                    !info.get(&format!("raft_node{other}")).is_none_or(|line| {
                        line.contains("failed=yes")
                            || line.contains("state=disconnected")
                            || line.contains("voting=no")
                    })
                });
                info["raft_state"] == "up" && sees_all
            }) && self.leader_of(&[0, 1, 2]).is_some()
        });
    }

    fn vanish(&mut self, node: usize, fault: Fault) {
        match fault {
            Fault::PulledCable => self.machines[node].pull_cable(),
            Fault::LostPackets => self.machines[node].drop_packets(),
            Fault::Stopped => self.servers[node].pause(),
        }
    }

    fn come_back(&mut self, node: usize, fault: Fault) {
        match fault {
            Fault::PulledCable | Fault::LostPackets => self.machines[node].plug_in(),
            Fault::Stopped => self.servers[node].resume(),
        }
    }

    /// What is shown of `node` by `observer`: in `INFO raft`, `CLUSTER NODES`, `SHARDS` and `SLOTS`.
    fn is_shown_as_failed(&self, observer: usize, node: usize) -> [bool; 4] {
        let port = self.servers[node].port();
        let address = self.servers[node].address().to_string();
        let line_of = |text: String, part: &str| {
            text.lines().find(|line| line.contains(part)).unwrap_or_default().to_owned()
        };
        let info = line_of(self.ask(observer, "INFO raft").text(), &format!("port={port},"));
        let nodes = line_of(self.ask(observer, "CLUSTER NODES").text(), &address);
        let shards = self.ask(observer, "CLUSTER SHARDS").text();
        let shard =
            shards.split("id ").find(|shard| shard.contains(&format!("port {port} "))).unwrap_or_default();
        let slots = self.ask(observer, "CLUSTER SLOTS");
        // A range begins with its first and its last slot, and either may equal a port.
        let has_node =
            |range: &Value| range.array()[2..].iter().any(|it| it.array()[1].integer() == i64::from(port));
        [
            info.contains("failed=yes"),
            nodes.contains("fail") && nodes.contains("disconnected"),
            shard.contains("health fail"),
            matches!(&slots, Value::Array(ranges) if !ranges.iter().any(has_node)),
        ]
    }
}

#[test]
fn who_vanishes_is_succeeded_and_shown_as_failed_by_everybody() {
    in_private_network("who_vanishes_is_succeeded_and_shown_as_failed_by_everybody", || {
        let _serial = serial(seconds(170));
        let mut group = Group::start(&[]);
        for fault in FAULTS {
            for vanishes_as_leader in [true, false] {
                let leader = group.wait_leader_of(&[0, 1, 2]);
                let gone = if vanishes_as_leader { leader } else { (leader + 1) % 3 };
                let left: Vec<usize> = (0..3).filter(|node| *node != gone).collect();
                wait_for("a node that is shown as healthy", seconds(30), || {
                    left.iter().all(|observer| group.is_shown_as_failed(*observer, gone) == [false; 4])
                });
                group.vanish(gone, fault);
                wait_for("a leader of those that are left", seconds(30), || group.leader_of(&left).is_some());
                for observer in &left {
                    let what = format!("node {observer} to show that node {gone} has failed ({fault:?})");
                    wait_for(&what, seconds(30), || group.is_shown_as_failed(*observer, gone) == [true; 4]);
                }
                wait_for("a write to be accepted", seconds(30), || {
                    // A leader that is deposed closes the connection.
                    let write = |node: &usize| group.servers[*node].connect().call(&["SET", "key", "value"]);
                    left.iter().map(write).any(|reply| reply.is_ok_and(|reply| reply.is_ok()))
                });
                group.come_back(gone, fault);
                group.wait_whole();
            }
        }
    });
}

/// The election timeout is so long that there is no other leader meanwhile.
#[test]
fn nobody_is_sent_to_a_leader_that_is_not_heard() {
    in_private_network("nobody_is_sent_to_a_leader_that_is_not_heard", || {
        let _serial = serial(seconds(170));
        let mut group =
            Group::start(&["leader-wait-ms=300", "election-timeout=3600000", "disk-stall-limit=0"]);
        let leader = group.wait_leader_of(&[0, 1, 2]);
        let follower = (leader + 1) % 3;
        for fault in FAULTS {
            wait_for("clients to be sent to the leader", seconds(30), || {
                group.ask(follower, "SET key value").is_error("MOVED ")
            });
            group.vanish(leader, fault);
            for line in ["SET key value", "GET key", "MULTI", "WATCH key", "CLUSTER SLOTS", "CLUSTER NODES"] {
                wait_for(&format!("{line} to be held ({fault:?})"), seconds(30), || {
                    group.ask(follower, line).is_error("CLUSTERDOWN ")
                });
            }
            // Whoever waits goes on when the leader is heard again.
            assert!(group.ask(follower, "CONFIG SET raft.leader-wait-ms 60000").is_ok());
            let mut waiting = group.servers[follower].connect();
            waiting.send(&["SET", "key", "value"]).expect("the server takes it");
            group.come_back(leader, fault);
            assert!(waiting.receive().expect("a reply").is_error("MOVED "));
            assert!(group.ask(follower, "CONFIG SET raft.leader-wait-ms 300").is_ok());
        }
    });
}

/// Writes to one node until that is answered with OK.
fn probe(mut connection: Connection, began: Instant, answered: &AtomicBool, first: &Sender<Duration>) {
    while !answered.load(Ordering::Relaxed) {
        match connection.call(&["SET", "probe", "value"]) {
            Ok(reply) if reply.is_ok() => {
                answered.store(true, Ordering::Relaxed);
                let _ = first.send(began.elapsed());
            }
            Ok(_) => std::thread::sleep(millis(1)),
            Err(_) => return,
        }
    }
}

/// From the moment at which the leader vanishes to the next write that another node accepts.
fn time_without_leader(group: &mut Group, fault: Fault) -> Duration {
    let leader = group.wait_leader_of(&[0, 1, 2]);
    let others = (0..3).filter(|node| *node != leader);
    let connections: Vec<Connection> = others.map(|node| group.servers[node].connect()).collect();
    // The leader has something to do when it vanishes.
    assert!(group.ask(leader, "SET before vanishing").is_ok());
    let (answered, (first, times)) = (AtomicBool::new(false), channel());
    group.vanish(leader, fault);
    let began = Instant::now();
    std::thread::scope(|scope| {
        for connection in connections {
            scope.spawn(|| probe(connection, began, &answered, &first));
        }
    });
    let time = times.try_recv().expect("a write was accepted");
    group.come_back(leader, fault);
    group.wait_whole();
    time
}

#[test]
#[ignore = "a measurement: scripts/bench/vanish.sh"]
fn measure_the_time_to_the_next_write() {
    in_private_network("measure_the_time_to_the_next_write", || {
        let rounds = number_of("ROUNDS", 10);
        let _serial = serial(seconds(60 + 60 * rounds));
        let mut group = Group::start(&[]);
        println!(
            "ms from the moment at which the leader vanishes to the next accepted write, {rounds} times"
        );
        for fault in FAULTS {
            let mut times: Vec<u128> =
                (0..rounds).map(|_| time_without_leader(&mut group, fault).as_millis()).collect();
            times.sort_unstable();
            let (min, median, max) = (times[0], times[times.len() / 2], times[times.len() - 1]);
            println!("{:<12} min {min:>5}  median {median:>5}  max {max:>5}", format!("{fault:?}"));
            println!("{times:?}");
        }
    });
}

/// Threads that do nothing but take processor time, and a writer: no leader may lose its place.
#[test]
#[ignore = "a measurement: scripts/bench/vanish.sh"]
fn count_the_elections_under_load() {
    in_private_network("count_the_elections_under_load", || {
        let (minutes, load) = (number_of("MINUTES", 10), number_of("LOAD", 50));
        let _serial = serial(seconds(120 + 60 * minutes));
        let group = Group::start(&[]);
        let leader = group.wait_leader_of(&[0, 1, 2]);
        let term = group.info(leader)["raft_current_term"].clone();
        let (stop, mut writes, mut longest) = (AtomicBool::new(false), 0_u64, Duration::ZERO);
        let deadline = Instant::now() + seconds(60 * minutes);
        std::thread::scope(|scope| {
            for _ in 0..load {
                scope.spawn(|| {
                    while !stop.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            let mut connection = group.servers[leader].connect();
            while Instant::now() < deadline {
                let asked = Instant::now();
                if !connection.call(&["SET", "key", "value"]).is_ok_and(|reply| reply.is_ok()) {
                    break;
                }
                longest = longest.max(asked.elapsed());
                writes += 1;
                std::thread::sleep(millis(5));
            }
            stop.store(true, Ordering::Relaxed);
        });
        let now = group.info(group.wait_leader_of(&[0, 1, 2]))["raft_current_term"].clone();
        println!(
            "{minutes} minutes beside {load} busy threads: term {term}, then {now}; {writes} writes, the slowest {} ms",
            longest.as_millis()
        );
        assert_eq!(term, now, "an election that nothing called for");
    });
}

/// A transaction that is sent in one piece, `WATCH` first, on a connection of its own. If that is refused, so is the rest, and the
/// connection may be closed.
fn transaction(server: &Server) -> Vec<Value> {
    let mut connection = server.connect();
    let commands: [&[&str]; 4] = [&["WATCH", "watched"], &["MULTI"], &["INCR", "counter"], &["EXEC"]];
    connection.send_raw(&commands.map(encode).concat()).expect("the server takes it");
    let first = connection.receive().expect("the connection is not closed");
    if !first.is_ok() {
        return vec![first];
    }
    let others = commands[1..].iter().map(|_| connection.receive().expect("the connection is not closed"));
    std::iter::once(first).chain(others).collect()
}

#[test]
fn a_transaction_waits_for_a_leader_where_a_write_does() {
    const WAIT: &str = "leader-wait-ms=50000"; // an election needs several syncs
    let _serial = serial(seconds(120));
    for _ in 0..3 {
        let server = Server::start(Setup::with_module().module_argument(WAIT));
        assert!(server.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
        let texts: Vec<String> = transaction(&server).iter().map(Value::text).collect();
        assert_eq!(texts, ["OK", "OK", "QUEUED", "1"]);
    }
    let module_arguments = [WAIT, "election-timeout=4000", "disk-stall-limit=0"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    for round in 1..=4 {
        let leader = cluster.leader();
        let dead = format!("127.0.0.1:{}", cluster.port(leader));
        cluster.server(leader).kill();
        let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
        // Its death is noticed a moment later.
        let is_sent_back = |replies: &[Value]| replies[0].text().ends_with(&dead);
        let outcomes: Vec<Vec<Value>> = std::thread::scope(|scope| {
            let run = |node: usize| {
                let server = cluster.server_at(node);
                move || loop {
                    let replies = transaction(server);
                    if !is_sent_back(&replies) {
                        return replies;
                    }
                }
            };
            let asked: Vec<_> = others.iter().map(|node| scope.spawn(run(*node))).collect();
            asked.into_iter().map(|thread| thread.join().expect("an outcome")).collect()
        });
        let done = outcomes
            .iter()
            .filter(|replies| replies.last().is_some_and(|last| last.text() == round.to_string()));
        let done = done.count();
        assert_eq!(done, 1, "round {round}: {outcomes:?}");
        cluster.server(leader).restart();
        cluster.wait_voting(3);
    }
}
