//! `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN` return every element, whichever servers answer their pages.

use crate::gateway::{forwarding, ready, setup};
use crate::upgrade::{former_module, upgrade};
use cluster::{
    CALM, Cluster, Connection, Deployment, Fault, Options, PATIENCE, Server, Setup, Value, encode, require,
    seconds, serial, server_name, wait_for,
};
use std::collections::BTreeSet;

/// More than a server keeps in a listpack, which it returns in one page.
const ELEMENTS: usize = 1000;
const FILL: &str = "for i = 1, ARGV[1] do local name = 'e' .. i redis.call('SET', name, i) \
                    redis.call('HSET', 'h', name, i) redis.call('SADD', 's', name) redis.call('ZADD', 'z', i, name) end";
const LIBRARY: &str = "#!lua name=scans\nredis.register_function{function_name = 'page', flags = {'no-writes'}, \
                       callback = function(_, words) return redis.call(unpack(words)) end}";
const COMMANDS: [&str; 4] = ["SCAN", "HSCAN h", "SSCAN s", "ZSCAN z"];
/// What stands before the command. `MULTI` is a command of its own.
const WAYS: [&str; 4] = ["", "EVAL_RO return(redis.call(unpack(ARGV))) 0", "FCALL_RO page 0", "MULTI"];
/// The ways in which a follower answers.
const READ_WAYS: &[&str] = WAYS.split_at(3).0;

fn fill(cluster: &Cluster) {
    let mut client = cluster.client();
    assert_eq!(client.repeat(&["EVAL", FILL, "0", &ELEMENTS.to_string()]), Value::Nil);
    assert_eq!(client.repeat(&["FUNCTION", "LOAD", "REPLACE", LIBRARY]).text(), "scans");
}

fn calm(options: Options) -> Options {
    let module_arguments = CALM.iter().chain(&["leader-wait-ms=60000"]).map(|it| it.to_string()).collect();
    Options { module_arguments, ..options }
}

fn readonly(cluster: &Cluster, node: usize) -> Connection {
    let mut connection = cluster.connect(node);
    assert!(connection.run("READONLY").is_ok());
    wait_for("the node to answer reads", PATIENCE, || connection.run("EXISTS h") == Value::Integer(1));
    connection
}

struct Scan {
    way: &'static str,
    command: &'static str,
    /// `None` after the last page.
    cursor: Option<u64>,
    pages: usize,
    seen: BTreeSet<String>,
    repeated: usize,
}

impl Scan {
    fn all(ways: &[&'static str]) -> Vec<Scan> {
        let new = |way, command| Scan {
            way,
            command,
            cursor: Some(0),
            pages: 0,
            seen: BTreeSet::new(),
            repeated: 0,
        };
        ways.iter().flat_map(|way| COMMANDS.map(|command| new(way, command))).collect()
    }

    fn ask(&self, connection: &mut Connection) -> Value {
        let line = format!("{} {} COUNT 100", self.command, self.cursor.expect("the scan goes on"));
        if self.way != "MULTI" {
            return connection.run(format!("{} {line}", self.way).trim_start());
        }
        assert!(connection.run("MULTI").is_ok());
        assert_eq!(connection.run(&line).text(), "QUEUED");
        connection.run("EXEC").array()[0].clone()
    }

    fn read_page(&mut self, connection: &mut Connection) {
        let reply = self.ask(connection);
        let [cursor, page] = reply.array() else { panic!("{} {}: {reply}", self.way, self.command) };
        let cursor: u64 = cursor.text().parse().unwrap();
        assert!(cursor < 10u64.pow(14), "Lua would round {cursor}");
        for name in page.array().iter().map(Value::text).filter(|name| name.starts_with('e')) {
            self.repeated += usize::from(!self.seen.insert(name));
        }
        (self.cursor, self.pages) = ((cursor != 0).then_some(cursor), self.pages + 1);
        assert!(self.pages < 1000, "{} {} does not end", self.way, self.command);
    }

    fn read_half(&mut self, connection: &mut Connection) {
        while self.seen.len() < ELEMENTS / 2 {
            self.read_page(connection);
        }
    }

    /// Reads the remaining pages from these connections in turn.
    fn finish(&mut self, connections: &mut [Connection]) {
        while self.cursor.is_some() {
            self.read_page(&mut connections[self.pages % connections.len()]);
        }
        assert_eq!(self.seen.len(), ELEMENTS, "{} {}", self.way, self.command);
    }
}

/// Each command in each of these ways, read up to its middle.
fn begun(ways: &[&'static str], connection: &mut Connection) -> Vec<Scan> {
    let mut scans = Scan::all(ways);
    scans.iter_mut().for_each(|scan| scan.read_half(connection));
    scans
}

/// Returns how many elements came more than once.
fn finish(mut scans: Vec<Scan>, connections: &mut [Connection]) -> usize {
    scans.iter_mut().for_each(|scan| scan.finish(connections));
    scans.iter().map(|scan| scan.repeated).sum()
}

/// A plain Redis 8.12 repeats a few members while it resizes a sorted set. No other server repeats any in these tests.
fn repeated_by_server(ways: &[&'static str], connection: &mut Connection) -> usize {
    let repeated = finish(Scan::all(ways), std::slice::from_mut(connection));
    assert!(
        repeated == 0 || server_name() == "redis-8.12" && repeated < 100,
        "{repeated} elements came again"
    );
    repeated
}

#[test]
fn scans_at_every_entrance_survive_a_hand_over() {
    let _serial = serial(seconds(240));
    let mut cluster =
        forwarding(Options { module_arguments: vec!["plain-server=yes".into()], ..Options::default() });
    cluster.calm();
    fill(&cluster);
    let leader = cluster.serving_leader();
    let (next, follower) = ((leader + 1) % 3, (leader + 2) % 3);
    let gateway = ready(setup(&cluster.ports()));
    let mut connections = [gateway.connect(), cluster.connect(leader), cluster.connect(follower)];
    let by_server = repeated_by_server(&WAYS, &mut connections[1]);
    assert!(finish(Scan::all(&WAYS), &mut connections) <= by_server, "one leader starts no scan over");

    let scans = connections.each_mut().map(|connection| begun(&WAYS, connection));
    let carried = begun(&WAYS, &mut cluster.connect(leader));
    cluster.transfer(next);
    for (scans, connection) in scans.into_iter().zip(connections) {
        finish(scans, &mut [connection]);
    }
    finish(carried, &mut [cluster.connect(next)]);
}

#[test]
fn scans_survive_the_death_of_the_leader_and_a_restart_of_all_nodes() {
    let _serial = serial(seconds(240));
    let mut cluster = forwarding(Options::default());
    fill(&cluster);
    let gateway = ready(setup(&cluster.ports()).module_argument("leader-wait-ms=60000"));
    let mut connection = gateway.connect();
    let (first, second) = (begun(&[""], &mut connection), begun(&[""], &mut connection));
    let leader = cluster.leader();
    cluster.kill(leader);
    finish(first, &mut [connection]);

    cluster.running().into_iter().for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    let leader = cluster.serving_leader();
    finish(second, &mut [cluster.connect(leader)]);
}

#[test]
fn followers_behind_a_balancer_finish_a_scan() {
    let _serial = serial(seconds(240));
    let mut cluster = Cluster::start_calm(3);
    fill(&cluster);
    let leader = cluster.serving_leader();
    let mut connections = [1, 2, 0].map(|offset| readonly(&cluster, (leader + offset) % 3));
    let by_server = repeated_by_server(READ_WAYS, &mut connections[0]);
    assert!(
        finish(Scan::all(READ_WAYS), &mut connections[..2]) <= by_server,
        "a follower has started a scan over"
    );
    finish(Scan::all(&[""]), &mut connections);

    // This balancer changes the follower only after a scan has been taken over.
    let mut scan = Scan::all(&[""]).remove(0);
    for visit in 0..4 {
        let (connection, known) = (&mut connections[visit % 2], scan.seen.len() + scan.repeated);
        while scan.seen.len() + scan.repeated == known {
            scan.read_page(connection);
        }
    }
    while !scan.ask(&mut connections[0]).is_error("ERR this scan keeps moving between servers") {
        scan.read_page(&mut connections[0]);
    }
}

#[test]
fn scans_at_a_follower_survive_a_snapshot_a_restart_and_its_election() {
    let _serial = serial(seconds(240));
    let mut options = calm(Options { proxied: true, ..Options::default() });
    options.module_arguments.push("log-segment-size=65536".into());
    let mut cluster = Cluster::start_with(&options);
    fill(&cluster);
    let (leader, ids) = (cluster.serving_leader(), cluster.ids());
    let follower = (leader + 1) % 3;

    let scans = begun(&[""], &mut readonly(&cluster, follower));
    let received = cluster.number(follower, "raft_snapshots_received");
    cluster.isolate(&ids, follower, Fault::Cut);
    let behind = cluster.last_index(leader) + 10;
    wait_for("the leader to purge what the follower lacks", PATIENCE, || {
        let mut connection = cluster.connect(leader);
        connection.call(&["SET", "long", &"v".repeat(70_000)]).unwrap();
        connection.run("RAFT.DEBUG COMPACT");
        cluster.last_index(leader) - cluster.number(leader, "raft_log_entries") > behind
    });
    cluster.proxy().heal_all();
    wait_for("a snapshot", PATIENCE, || cluster.number(follower, "raft_snapshots_received") > received);
    cluster.wait_converged();
    finish(scans, &mut [readonly(&cluster, follower)]);

    let scans = begun(&[""], &mut readonly(&cluster, follower));
    cluster.kill(follower);
    cluster.restart(follower);
    cluster.wait_converged();
    finish(scans, &mut [readonly(&cluster, follower)]);

    let mut connections = [follower, leader].map(|node| readonly(&cluster, node));
    let scans = connections.each_mut().map(|connection| begun(&[""], connection));
    cluster.transfer(follower);
    cluster.wait_converged();
    for (scans, node) in scans.into_iter().zip([follower, leader]) {
        finish(scans, &mut [readonly(&cluster, node)]);
    }
}

#[test]
fn scans_of_a_group_survive_a_hand_over_and_a_move_of_their_key() {
    let _serial = serial(seconds(240));
    let mut deployment = Deployment::start(2, &Options { size: 2, ..Options::default() });
    let mut client = deployment.client();
    let names = || (1..=ELEMENTS).map(|number| format!("e{number}"));
    for (command, between) in [("HSET h", " f "), ("SADD s", " "), ("ZADD z 1", " 1 ")] {
        let words = names().collect::<Vec<_>>().join(between) + if command == "HSET h" { " f" } else { "" };
        assert_eq!(client.run(&format!("{command} {words}")).integer(), ELEMENTS as i64);
    }
    let leader = deployment.groups[0].serving_leader();
    let mut connection = deployment.groups[0].connect(leader);
    connection.send_raw(&names().flat_map(|name| encode(&["SET", &name, "v"])).collect::<Vec<_>>()).unwrap();
    names().for_each(|_| assert!(connection.receive().unwrap().is_ok()));

    let scans = begun(&WAYS[..2], &mut connection);
    deployment.groups[0].transfer(1 - leader);
    let mut connections = [deployment.groups[0].connect(1 - leader)];
    finish(scans, &mut connections);

    let scans = begun(&[""], &mut connections[0]);
    deployment.order(0, "RAFT.SLOTS MOVE 0-16383 TO b WAIT");
    let leader = deployment.groups[1].serving_leader();
    finish(scans, &mut [deployment.groups[1].connect(leader)]);
}

#[test]
fn scans_pass_between_leaders_of_both_releases() {
    let _serial = serial(seconds(240));
    require!(server_name() != "redis-8.12", "a server on which the former release ends a ZSCAN");
    let mut cluster =
        Cluster::start_with(&calm(Options { library: Some(former_module()), ..Options::default() }));
    fill(&cluster);
    let former = cluster.serving_leader();
    let upgraded = (former + 1) % 3;
    upgrade(&mut cluster, upgraded, false);
    cluster.wait_converged();
    for (from, to) in [(former, upgraded), (upgraded, former)] {
        let scans = begun(&WAYS[..2], &mut cluster.connect(from));
        cluster.transfer(to);
        finish(scans, &mut [cluster.connect(to)]);
    }
}

#[test]
fn errors_and_last_pages_are_those_of_a_plain_server() {
    let _serial = serial(seconds(120));
    let (cluster, plain) = (Cluster::start_calm(1), Server::start(Setup::plain()));
    let mut connections = [cluster.connect(0), plain.connect()];
    let lines = "HSET h f v;SADD s 5;ZADD z 1.5 m;SCAN 0 MATCH h COUNT 99;HSCAN h 0;SSCAN s 7;ZSCAN z 123456789;SSCAN none 5;\
                 SCAN x;SCAN 1.5;SCAN 18446744073709551616;SCAN 18446744073709551615 MATCH none COUNT 99;HSCAN h 1x;SSCAN none x;\
                 ZSCAN z 0x10;HSCAN h -1;HSCAN s 0;SCAN 0 COUNT 0;SCAN 0 COUNT x;SCAN 0 NONSENSE;SCAN;HSCAN h;\
                 MULTI;SCAN x;HSCAN h 0;EXEC;EVAL return(redis.pcall('SCAN','x')) 0";
    for line in lines.split(';') {
        let [found, expected] = connections.each_mut().map(|connection| connection.run(line));
        assert_eq!(found, expected, "{line}");
    }
}

#[test]
fn pipelined_pages_are_whole_and_the_slow_log_shows_the_cursor_as_it_was_sent() {
    let _serial = serial(seconds(120));
    // With that many threads Valkey 9 puts further headers into a client's output.
    for io_threads in [1, 8] {
        let cluster = Cluster::start_with(&calm(Options {
            size: 1,
            io_threads: Some(io_threads),
            ..Options::default()
        }));
        fill(&cluster);
        let mut connection = cluster.connect(0);
        let page = format!("HSCAN h {}", connection.run("HSCAN h 0").array()[0].text());
        let lines = [&page, "SCAN x", "HSCAN h 0 COUNT 9999", "PING", "SSCAN none 0"];
        let expected = lines.map(|line| connection.run(line));
        let silent = ["CLIENT REPLY SKIP", &page];
        let words = silent.iter().chain(&lines).flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>()));
        connection.send_raw(&words.collect::<Vec<_>>().repeat(20)).unwrap();
        for reply in expected.iter().cycle().take(20 * lines.len()) {
            assert_eq!(&connection.receive().unwrap(), reply);
        }
        assert!(connection.run("CONFIG SET slowlog-log-slower-than 0").is_ok());
        assert!(connection.run("SLOWLOG RESET").is_ok());
        connection.run(&page);
        // The commands of the module's own connections are logged too.
        let logged = connection.run("SLOWLOG GET -1").text();
        assert!(logged.contains(&page), "{logged}");
    }
}
