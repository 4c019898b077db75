//! A pipeline goes on after one of its commands has waited, whatever it has waited for. Valkey 9 before 9.1.2 would stop at a
//! command whose end has arrived meanwhile. The tests run on Valkey 9.1 if that was fetched, unless `REDIS_SERVER` is set.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use cluster::{
    CALM, Cluster, Connection, Options, PATIENCE, encode, is_native, preferred_server, seconds, serial,
    wait_for,
};

fn start() -> Cluster {
    let arguments = [&CALM[..], &["follower-proxy=yes", "leader-wait-ms=60000"]].concat();
    Cluster::start_with(&Options {
        proxied: true,
        server: preferred_server("valkey-9.1"),
        module_arguments: arguments.into_iter().map(str::to_owned).collect(),
        ..Options::default()
    })
}

/// A client whose pipeline ends in an `ECHO` that is cut in two.
struct Split(Connection, i64);

impl Split {
    /// Sends `lines` and the first part in one piece.
    fn begin(mut connection: Connection, lines: &[&str]) -> Split {
        let id = connection.run("CLIENT ID").integer();
        let commands = lines.iter().flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>()));
        connection.send_raw(&commands.chain(*b"*2\r\n$4\r\nECHO\r\n").collect::<Vec<u8>>()).expect("sent");
        Split(connection, id)
    }

    fn shows(&self, observer: &mut Connection, text: &str) -> bool {
        observer.run(&format!("CLIENT LIST ID {}", self.1)).text().contains(text)
    }

    /// Sends the second part of the `ECHO` once the server has blocked the client.
    fn send_rest(&mut self, observer: &mut Connection) {
        wait_for("the client to wait", PATIENCE, || self.shows(observer, " flags=b"));
        self.0.send_raw(b"$4\r\nlast\r\n").expect("sent");
    }

    /// Calls `send_rest`, and waits until the server has read that part.
    fn complete(&mut self, observer: &mut Connection) {
        self.send_rest(observer);
        wait_for("the server to read", PATIENCE, || !self.shows(observer, " qbuf=0 "));
    }

    fn expect(mut self, replies: &[&str]) {
        for expected in replies.iter().chain(&["last"]) {
            assert_eq!(self.0.receive().expect(expected).text(), *expected);
        }
    }
}

#[test]
fn pipeline_goes_on_after_a_blocking_command() {
    let _serial = serial(seconds(180));
    let mut cluster = start();
    for node in [cluster.leader(), cluster.follower()] {
        let mut observer = cluster.connect(node);
        let mut client = Split::begin(cluster.connect(node), &["BLPOP list 0", "PING"]);
        client.complete(&mut observer);
        assert_eq!(observer.run("RPUSH list x").integer(), 1);
        client.expect(&["list x", "PONG"]);
    }
}

#[test]
fn pipeline_goes_on_after_a_pause() {
    let _serial = serial(seconds(180));
    let mut cluster = start();
    let leader = cluster.leader();
    let mut observer = cluster.connect(leader);
    let is_paused = observer.run("CLIENT PAUSE 600000 WRITE").is_ok();
    assert_eq!(is_paused, is_native(&mut observer), "only Redis 7.0 refuses a pause");
    if is_paused {
        let mut client = Split::begin(cluster.connect(leader), &["INCR n"]);
        client.complete(&mut observer);
        assert!(observer.run("CLIENT UNPAUSE").is_ok());
        client.expect(&["1"]);
    }
}

/// The follower reads the rest of the pipeline only after the wait.
#[test]
fn pipeline_goes_on_after_reads_at_a_follower() {
    let _serial = serial(seconds(180));
    let mut cluster = start();
    let (ids, leader, follower) = (cluster.ids(), cluster.leader(), cluster.follower());
    assert!(cluster.connect(leader).run("SET k v").is_ok());
    let mut connection = cluster.connect(follower);
    assert!(connection.run("READONLY").is_ok());
    cluster.stall_commits(&ids, leader);
    let mut client = Split::begin(connection, &["GET k"; 3]);
    client.send_rest(&mut cluster.connect(follower));
    cluster.proxy().heal_all();
    client.expect(&["v"; 3]);
}

/// Each pipeline is longer than one read of the server.
#[test]
fn long_pipelines_are_answered_through_hand_overs() {
    const COMMANDS: usize = 100;
    let _serial = serial(seconds(180));
    let mut cluster = start();
    let pipeline = encode(&["SET", "k", &"v".repeat(200)]).repeat(COMMANDS);
    let clients = [0, 1, 2, 0, 1, 2].map(|node| cluster.connect(node));
    let is_over = Arc::new(AtomicBool::new(false));
    let writers = clients.map(|mut client| {
        let (pipeline, is_over) = (pipeline.clone(), is_over.clone());
        std::thread::spawn(move || {
            while !is_over.load(Relaxed) {
                client.send_raw(&pipeline).expect("sent");
                (0..COMMANDS).for_each(|_| assert_eq!(client.receive().expect("a reply").text(), "OK"));
            }
        })
    });
    for round in 1..=6 {
        cluster.transfer(round % 3);
        let committed = |cluster: &Cluster| cluster.number(round % 3, "raft_commit_index");
        let before = committed(&cluster);
        wait_for("writes", PATIENCE, || committed(&cluster) > before + 5);
    }
    is_over.store(true, Relaxed);
    writers.into_iter().for_each(|writer| writer.join().expect("all replies"));
}
