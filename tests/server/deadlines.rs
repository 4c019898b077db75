//! A blocking command ends when its timeout does, whoever leads meanwhile.

use crate::gateway::{forwarding, ready, setup};
use cluster::hand_over::{Late, until_in_time};
use cluster::{
    CALM, Cluster, Connection, Options, PATIENCE, Server, Value, encode, millis, seconds, serial, wait_for,
};
use std::io::ErrorKind;
use std::time::Instant;

/// `{s}` stands for a timeout in seconds, and `{ms}` for one in milliseconds.
const COMMANDS: [&str; 11] = [
    "BLPOP list other {s}",
    "BRPOP list {s}",
    "BLMOVE list taken LEFT RIGHT {s}",
    "BRPOPLPUSH list taken {s}",
    "BLMPOP {s} 1 list LEFT COUNT 7",
    "BZPOPMIN set {s}",
    "BZPOPMAX set {s}",
    "BZMPOP {s} 1 set MIN",
    "XREAD COUNT 7 BLOCK {ms} STREAMS stream $",
    "XREAD BLOCK {ms} STREAMS stream 0-0",
    "XREADGROUP GROUP block reader BLOCK {ms} STREAMS stream >",
];

/// A command that the client's own node answers, and one that it forwards, each with its reply.
const THIRD_COMMANDS: [(&str, &str); 2] = [("PING", "PONG"), ("EXISTS none", "0")];

pub fn calm_cluster_with_gateway() -> (Cluster, Server) {
    let cluster =
        forwarding(Options { module_arguments: CALM.map(String::from).into(), ..Options::default() });
    let gateway = ready(setup(&cluster.ports()).module_argument("leader-wait-ms=60000"));
    (cluster, gateway)
}

/// Sends a command without waiting for its reply.
pub fn sent(mut connection: Connection, line: &str) -> Connection {
    connection.set_timeout(PATIENCE).unwrap();
    connection.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
    connection
}

/// The blocked clients of a node, without the tap of a gateway.
fn count_waits(cluster: &Cluster, node: usize) -> usize {
    let list = cluster.connect(node).run("CLIENT LIST").text().to_lowercase();
    list.lines().filter(|line| line.contains("flags=b ") && !line.contains("cmd=raft.tap")).count()
}

pub fn wait_for_waits(cluster: &Cluster, node: usize, count: usize) {
    wait_for("the blocked commands", PATIENCE, || count_waits(cluster, node) == count);
}

fn hurry_elections(cluster: &Cluster) {
    for node in 0..cluster.size() {
        assert!(cluster.connect(node).run("CONFIG SET raft.election-timeout 1500").is_ok());
    }
}

fn with_timeout(command: &str, time_ms: u64) -> String {
    command.replace("{s}", &(time_ms as f64 / 1000.0).to_string()).replace("{ms}", &time_ms.to_string())
}

/// The timeout in milliseconds, if this line of `MONITOR` shows `command` as a forwarding node has sent it.
fn timeout_in(line: &str, command: &str) -> Option<f64> {
    let shown: Vec<&str> = line.split('"').skip(1).step_by(2).collect();
    let wanted: Vec<&str> = command.split(' ').collect();
    let mut timeout = None;
    for (shown, wanted) in shown.iter().zip(&wanted) {
        match *wanted {
            "{s}" => timeout = Some(shown.parse::<f64>().ok()? * 1000.0),
            "{ms}" => timeout = Some(shown.parse().ok()?),
            "$" if *shown == "0-0" => {}
            _ if wanted == shown => {}
            _ => return None,
        }
    }
    timeout.filter(|_| shown.len() == wanted.len())
}

/// The next leader's `MONITOR` shows the time that each command has left, so no reply needs to be punctual.
#[test]
fn next_leader_gets_the_rest_of_each_timeout_after_a_hand_over_and_a_crash() {
    const TIMEOUT_MS: u64 = 900_000;
    let _serial = serial(seconds(240));
    let (mut cluster, gateway) = calm_cluster_with_gateway();
    let first = cluster.leader();
    let [second, third] = [1, 2].map(|step| (first + step) % 3);
    assert!(cluster.connect(first).run("XGROUP CREATE stream block $ MKSTREAM").is_ok());
    let before = Instant::now();
    let mut clients = Vec::new();
    for port in [cluster.port(first), cluster.port(third), gateway.port()] {
        let send = |command| sent(Connection::open(port).unwrap(), &with_timeout(command, TIMEOUT_MS));
        clients.extend(COMMANDS.map(send));
    }
    wait_for_waits(&cluster, first, clients.len());
    let after = Instant::now();

    let monitor = |cluster: &Cluster, node| {
        let mut monitor = sent(cluster.connect(node), "MONITOR");
        assert!(monitor.receive().unwrap().is_ok());
        monitor
    };
    let assert_rest = |mut monitor: Connection, waited_ms: u128| {
        let mut missing = Vec::from_iter(COMMANDS.repeat(3));
        while !missing.is_empty() {
            let line = monitor.receive().unwrap().text();
            let found = missing.iter().enumerate().find_map(|(at, it)| Some((at, timeout_in(&line, it)?)));
            let Some((at, rest_ms)) = found else { continue };
            let used_ms = TIMEOUT_MS as f64 - rest_ms;
            assert!(
                (waited_ms - 2..=before.elapsed().as_millis() + 2).contains(&(used_ms as u128)),
                "{line}"
            );
            missing.swap_remove(at);
        }
    };
    std::thread::sleep(millis(200));
    let (watching, waited_ms) = (monitor(&cluster, second), after.elapsed().as_millis());
    cluster.transfer(second);
    assert_rest(watching, waited_ms);

    hurry_elections(&cluster);
    let (watching, waited_ms) =
        ([first, third].map(|node| monitor(&cluster, node)), after.elapsed().as_millis());
    cluster.kill(second);
    let [of_first, of_third] = watching;
    assert_rest(if cluster.serving_leader() == first { of_first } else { of_third }, waited_ms);
}

#[test]
fn short_timeouts_end_in_nil_and_never_early_amid_hand_overs() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway) = calm_cluster_with_gateway();
    assert!(gateway.connect().run("XGROUP CREATE stream block $ MKSTREAM").is_ok());
    let poll = |port| {
        let mut connection = Connection::open(port).unwrap();
        connection.set_timeout(PATIENCE).unwrap();
        for (command, time_ms) in COMMANDS.repeat(3).into_iter().zip([1, 15, 120].into_iter().cycle()) {
            let (line, began) = (with_timeout(command, time_ms), Instant::now());
            assert_eq!(connection.run(&line), Value::Nil, "{line}");
            // The server counts whole milliseconds.
            assert!(began.elapsed() + millis(2) >= millis(time_ms), "{line}");
        }
    };
    std::thread::scope(|scope| {
        let ports = cluster.ports().into_iter().chain([gateway.port()]);
        let pollers = Vec::from_iter(ports.map(|port| scope.spawn(move || poll(port))));
        while !pollers.iter().all(|poller| poller.is_finished()) {
            let leader = cluster.leader();
            cluster.transfer_from(leader);
        }
    });
}

/// Only one node survives. Without the deadline its clients, and those of the gateway, would get `-CLUSTERDOWN` after
/// `raft.leader-wait-ms`. The scenario starts over with a longer timeout if that ends before the leadership does.
fn without_majority(lose: impl Fn(&mut Cluster, usize), commands: &[&str], is_leader_alive: bool) {
    let _serial = serial(seconds(300));
    let mut timeout_ms = 2_500;
    until_in_time(|| {
        timeout_ms *= 2;
        let (mut cluster, gateway) = calm_cluster_with_gateway();
        let mut admin = gateway.connect();
        assert!(admin.run("XGROUP CREATE stream block $ MKSTREAM").is_ok());
        let (leader, began) = (cluster.serving_leader(), Instant::now());
        let is_over = || began.elapsed() + millis(2) >= millis(timeout_ms);
        let survivor = if is_leader_alive { leader } else { (leader + 1) % 3 };
        let mut clients = Vec::new();
        for port in [cluster.port(survivor), gateway.port()] {
            let send =
                |command: &&str| sent(Connection::open(port).unwrap(), &with_timeout(command, timeout_ms));
            clients.extend(commands.iter().map(send));
        }
        wait_for("the commands", PATIENCE, || is_over() || count_waits(&cluster, leader) == clients.len());
        // The commit of a later write proves that the leader had its majority when the commands found nothing.
        assert!(admin.run("SET later 1").is_ok());
        hurry_elections(&cluster);
        (0..3).filter(|node| *node != survivor).for_each(|node| lose(&mut cluster, node));
        wait_for("the end of the leadership", PATIENCE, || cluster.field(survivor, "raft_role") != "leader");
        if is_over() {
            return Err(Late);
        }
        for client in &mut clients {
            assert_eq!(client.receive().unwrap(), Value::Nil);
            assert!(is_over());
            assert_eq!(client.run("PING").text(), "PONG");
        }
        Ok(())
    });
}

#[test]
fn timeout_ends_after_the_leader_has_stepped_down_for_lack_of_a_majority() {
    without_majority(Cluster::kill, &COMMANDS, true);
}

#[test]
fn timeout_of_a_read_ends_after_the_majority_has_vanished_with_the_leader() {
    without_majority(|cluster, node| cluster.server(node).pause(), &COMMANDS[8..10], false);
}

/// The leader may have executed a pop, so nil could be untrue. The scenario starts over with a longer timeout if that
/// ends before the leader stands still.
#[test]
fn only_commands_without_a_timeout_outlast_a_silent_majority() {
    let _serial = serial(seconds(300));
    let mut timeout_ms = 1_500;
    until_in_time(|| {
        timeout_ms *= 2;
        let (mut cluster, gateway) = calm_cluster_with_gateway();
        let mut admin = gateway.connect();
        assert!(admin.run("XGROUP CREATE stream block $ MKSTREAM").is_ok());
        let leader = cluster.serving_leader();
        assert!(cluster.connect(leader).run("CONFIG SET raft.leader-wait-ms 1500").is_ok());
        for port in cluster.ports().into_iter().chain([gateway.port()]) {
            let setting = || Connection::open(port).unwrap().run("CONFIG GET raft.leader-wait-ms").text();
            wait_for("the shared setting", PATIENCE, || setting().ends_with(" 1500"));
        }
        let began = Instant::now();
        let is_over = || began.elapsed() + millis(2) >= millis(timeout_ms);
        let [survivor, other] = [1, 2].map(|step| (leader + step) % 3);
        let ports = [cluster.port(survivor), gateway.port()];
        let send = |line: &str| {
            ports.map(|port| sent(Connection::open(port).unwrap(), &with_timeout(line, timeout_ms)))
        };
        let pops = [COMMANDS[0], COMMANDS[2], COMMANDS[10]].map(send);
        let (workers, readers) = (send("BLPOP jobs 0"), send("XREAD BLOCK 0 STREAMS news 0-0"));
        // A member would answer a watch from its own log.
        let index = admin.run("RAFT.WATCH key").array()[0].integer();
        let mut watcher = sent(gateway.connect(), &format!("RAFT.WATCH key {index} BLOCK {timeout_ms}"));
        wait_for("the commands", PATIENCE, || is_over() || count_waits(&cluster, leader) == 11);
        hurry_elections(&cluster);
        [leader, other].into_iter().for_each(|node| cluster.server(node).pause());
        if is_over() {
            return Err(Late);
        }
        let reply = watcher.receive().unwrap();
        assert!(reply.is_error("CLUSTERDOWN") && is_over(), "{reply}");
        for mut pop in pops.into_iter().flatten() {
            assert_ne!(pop.receive().unwrap_err().kind(), ErrorKind::TimedOut);
        }
        for mut client in workers.into_iter().chain(readers) {
            client.set_timeout(millis(100)).unwrap();
            assert_eq!(client.receive().unwrap_err().kind(), ErrorKind::TimedOut);
        }
        Ok(())
    });
}

/// The blocked clients have been silent for longer than the idle one, which shows that the server has looked at them.
#[test]
fn servers_timeout_closes_no_client_that_waits_through_a_hand_over() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway) = calm_cluster_with_gateway();
    let (old, new) = (cluster.leader(), cluster.follower());
    let ports = Vec::from_iter(cluster.ports().into_iter().chain([gateway.port()]));
    let open = |port: &u16| Connection::open(*port).unwrap();
    let mut workers = Vec::from_iter(ports.iter().map(|port| sent(open(port), "BLPOP jobs 0")));
    wait_for_waits(&cluster, old, workers.len());
    let set_timeout = |seconds: u64| {
        for port in &ports {
            // A busy machine may let this connection count as idle too.
            let set = || open(port).call(&["CONFIG", "SET", "timeout", &seconds.to_string()]);
            wait_for("the setting", PATIENCE, || set().is_ok_and(|reply| reply.is_ok()));
        }
    };
    let outlast_idle_clients = || {
        for mut idle in Vec::from_iter(ports.iter().map(open)) {
            idle.set_timeout(PATIENCE).unwrap();
            assert_ne!(idle.receive().unwrap_err().kind(), ErrorKind::TimedOut);
        }
    };
    set_timeout(2);
    outlast_idle_clients();
    cluster.transfer(new);
    outlast_idle_clients();
    set_timeout(0);
    assert_eq!(gateway.connect().run("RPUSH jobs job job job job").integer(), 4);
    workers.iter_mut().for_each(|worker| assert_eq!(worker.receive().unwrap().text(), "jobs job"));
}

/// Each change of its node's role lets the server take the client's next command.
#[test]
fn reply_does_not_wait_for_a_later_blocking_command_after_changes_of_role() {
    let _serial = serial(seconds(240));
    let mut cluster = forwarding(Options {
        size: 2,
        module_arguments: CALM.map(String::from).into(),
        ..Options::default()
    });
    let mut clients = Vec::new();
    // So the clients of each node live through five, four, .. changes.
    for _ in 0..5 {
        let leader = cluster.serving_leader();
        for (node, (third, reply)) in [0, 1].into_iter().flat_map(|node| THIRD_COMMANDS.map(|it| (node, it)))
        {
            let mut client = cluster.connect(node);
            let lines = ["BLPOP first 0", "BLPOP second 0", third];
            client.set_timeout(PATIENCE).unwrap();
            client.send_raw(&lines.map(|line| encode(&Vec::from_iter(line.split(' ')))).concat()).unwrap();
            clients.push((client, reply));
        }
        // A client that the leader forwards to its own server may count twice.
        wait_for("the commands", PATIENCE, || count_waits(&cluster, leader) >= clients.len());
        cluster.transfer(1 - leader);
    }
    for list in ["first", "second"] {
        let words = [vec!["RPUSH", list], vec!["job"; clients.len()]].concat();
        assert!(!cluster.client().repeat(&words).is_error(""));
        for (at, (client, _)) in clients.iter_mut().enumerate() {
            let reply = client.receive().unwrap_or_else(|error| panic!("client {at}, {list}: {error}"));
            assert_eq!(reply.text(), format!("{list} job"));
        }
    }
    clients.into_iter().for_each(|(mut client, reply)| assert_eq!(client.receive().unwrap().text(), reply));
}
