//! `RAFT.GROUP FORM .. TAKEOVER`: migrating from a Redis Cluster that accepts writes up to the last moment.

mod old;
mod writers;

use crate::manual::{block, follow, shut_down};
use cluster::{Connection, PATIENCE, Server, Setup, Value, number_of, seconds, serial, wait_for};
use old::{OldCluster, wait_linked};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use writers::{COUNTERS, Writer};

/// One key in the first half of the slots, and one key in the second half.
const KEYS: [&str; 2] = ["b", "a"];
const AS_BEFORE: &str = "The old cluster serves as before";

fn new_nodes(count: usize) -> Vec<Server> {
    (0..count).map(|_| Server::start(Setup::with_module())).collect()
}

fn copy(new: &Server, old: &Server) {
    let line = format!("REPLICAOF 127.0.0.1 {}", old.port());
    wait_for("REPLICAOF", PATIENCE, || new.connect().run(&line).is_ok());
}

fn command(new: &[Server]) -> String {
    let groups = new.iter().zip('a'..).map(|(node, name)| format!("{name}=127.0.0.1:{} ", node.port()));
    format!("RAFT.GROUP FORM {}TAKEOVER", groups.collect::<String>())
}

fn begin(new: &[Server]) -> Connection {
    let mut admin = new[0].connect();
    admin.set_timeout(20 * PATIENCE).unwrap();
    admin.send(&command(new).split(' ').collect::<Vec<_>>()).unwrap();
    admin
}

/// Repeats `attempt` while it misses a time limit, as happens on a busy machine. Returns the last reply.
fn in_time(attempt: impl FnMut() -> String) -> String {
    std::iter::repeat_with(attempt).find(|reply| reply.contains("OK") || !reply.contains(" within ")).unwrap()
}

fn form(new: &[Server]) -> String {
    in_time(|| begin(new).receive().unwrap().text())
}

#[track_caller]
fn assert_has(reply: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| reply.contains(part)), "{reply}");
}

/// Follows the steps of docs/redis-cluster.md. Returns the new nodes, and the number of answers that each writer has
/// got.
fn move_in(keys: u64, clients: &[fn(&[u16]) -> Writer]) -> (Vec<Server>, Vec<u64>) {
    const HOSTS: [&str; 9] = ["a1", "b1", "c1", "old1", "old2", "old3", "old4", "old5", "old6"];
    let (mut old, mut new) = (OldCluster::start(3, 3), new_nodes(3));
    old.fill(keys);
    // Clients learn of a replica only when it has had a write.
    wait_for("the replicas to be listed", PATIENCE, || {
        (0..3).all(|at| old.run(at, "CLUSTER SLOTS").array().iter().all(|range| range.array().len() == 4))
    });
    let seeds: Vec<u16> = old.nodes[..3].iter().chain(&new).map(Server::port).collect();
    let writers: Vec<Writer> = clients.iter().map(|start| start(&seeds)).collect();
    let started = Instant::now();
    let mut hosts: Vec<&mut Server> = new.iter_mut().chain(&mut old.nodes).collect();
    let copy = block("redis-cluster.md", "REPLICAOF old1");
    wait_for("REPLICAOF", PATIENCE, || {
        follow(&copy, &HOSTS, &mut hosts).lines().all(|it| it.starts_with("OK"))
    });
    hosts[..3].iter().for_each(|node| wait_linked(node));
    let (copy_time, started) = (started.elapsed(), Instant::now());
    let copy_waits: Vec<_> = writers.iter().map(Writer::take_longest_wait).collect();

    let reply = in_time(|| follow(&block("redis-cluster.md", "TAKEOVER"), &HOSTS, &mut hosts));
    let form_time = started.elapsed();
    assert_has(&reply, &["OK", &format!("b: 5461 slots ({})", old.slots(1))]);
    assert!(old.nodes.iter().all(|node| node.pid().is_none()), "the supervisor has restarted an old node");
    writers.iter().for_each(Writer::wait_for_more);
    let mut longest_wait = Duration::ZERO;
    for (writer, copy_wait) in writers.iter().zip(copy_waits) {
        let (name, wait) = (writer.name, writer.take_longest_wait());
        longest_wait = longest_wait.max(wait).max(copy_wait);
        eprintln!(
            "{name}: longest wait {copy_wait:.2?} during the copy, {wait:.2?} from FORM to the new nodes"
        );
    }
    let read_only = reply.split_once("has refused writes for ").and_then(|(_, rest)| rest.split_once(':'));
    let [copy, form] = [copy_time, form_time].map(|time| time.as_secs_f64());
    println!("| keys | copy | FORM | read-only | longest wait of a client |");
    println!(
        "| {keys} | {copy:.1} s | {form:.1} s | {} | {} ms |",
        read_only.expect(&reply).0,
        longest_wait.as_millis()
    );
    let size: i64 = new.iter().map(|node| node.connect().run("DBSIZE").integer()).sum();
    assert_eq!(size as u64, keys + COUNTERS * clients.len() as u64);
    (new, writers.into_iter().map(Writer::finish).collect())
}

#[test]
fn cluster_under_load_moves_in_without_a_loss() {
    let _serial = serial(seconds(600));
    let (mut new, answers) = move_in(3000, &[Writer::redis_rs]);
    assert!(new.iter().all(|node| !node.log_text().contains("is given the whole dataset")));

    // Restart the nodes, to check that the dump and the log have all writes.
    new.iter_mut().for_each(Server::kill);
    new.iter_mut().for_each(Server::restart);
    let mut client = cluster::Client::new(new.iter().map(Server::port).collect());
    let count = |at| client.run(&format!("GET rs:{at}")).text().parse::<u64>().unwrap();
    assert_eq!((0..COUNTERS).map(count).sum::<u64>(), answers[0]);
    assert_has(&form(&new), &["ERR these nodes are groups already"]);
}

#[test]
#[ignore = "a measurement: scripts/bench/redis-cluster.sh"]
fn large_cluster_moves_in_under_two_clients() {
    let _serial = serial(seconds(3600));
    move_in(number_of("KEYS", 1_000_000), &[Writer::redis_rs, Writer::redis_py]);
}

#[test]
#[ignore = "needs ioredis 6: scripts/bench/redis-cluster.sh"]
fn ioredis_6_finds_the_new_nodes_with_the_option_that_the_manual_names() {
    let _serial = serial(seconds(600));
    move_in(3000, &[Writer::ioredis]);
}

#[test]
fn old_nodes_refuse_reads_and_writes_also_after_a_supervisor_has_restarted_them() {
    let _serial = serial(seconds(600));
    let (mut old, mut new) = (OldCluster::start(2, 0), new_nodes(2));
    new.iter().zip(&old.nodes).for_each(|(new, old)| copy(new, old));
    new.iter().for_each(wait_linked);
    let reply = form(&new);
    assert_has(&reply, &["OK a: ", &format!("{} has not saved its fence", old.nodes[1].address())]);
    assert_eq!(reply.matches("has not saved").count(), 1, "{reply}");
    for (master, key) in KEYS.into_iter().enumerate() {
        assert!(old.run(master, &format!("GET {key}")).is_error("NOPERM"));
        assert!(old.run(master, "SCAN 0").is_error("NOPERM"));
    }

    // The second node has no file, and is fenced again. The first one needs nobody to watch it.
    shut_down(&mut old.nodes[1]);
    wait_for("the watch", PATIENCE, || new[0].log_text().contains("is fenced again"));
    new[0].kill();
    shut_down(&mut old.nodes[0]);
    for (master, key) in KEYS.into_iter().enumerate() {
        wait_for("the retirement", PATIENCE, || old.run(master, &format!("GET {key}")).is_error("NOPERM"));
        old.order(master, "ACL SETUSER default allkeys");
        wait_for("the fence", PATIENCE, || {
            let reply = old.run(master, &format!("INCR {key}"));
            assert!(reply.is_error(""), "{reply}");
            reply.is_error("NOREPLICAS")
        });
    }
}

/// An old cluster of two masters, and two new nodes. Node `a` copies the first master's replica, and node `b` copies
/// the second master.
struct Pair {
    old: OldCluster,
    new: Vec<Server>,
    writes: i64,
}

const REPLICA: usize = 2;

impl Pair {
    /// The new nodes log in as a user with the rights that the manual names.
    fn start() -> Pair {
        let (old, new) = (OldCluster::start(2, 1), new_nodes(2));
        for at in 0..3 {
            let rights = "+info +ping +replconf +psync +config|get +config|set +config|rewrite +acl|list \
                          +acl|setuser +cluster|nodes +cluster|info";
            old.order(at, &format!("ACL SETUSER mover on >secret {rights}"));
            old.run(at, "ACL SETUSER mover +cluster|getslotmigrations");
            old.order(at, "CONFIG SET min-replicas-to-write 2 min-replicas-max-lag 0");
        }
        for (node, source) in new.iter().zip([REPLICA, 1]) {
            assert!(node.connect().run("CONFIG SET masteruser mover masterauth secret").is_ok());
            copy(node, &old.nodes[source]);
        }
        new.iter().for_each(wait_linked);
        Pair { old, new, writes: 0 }
    }

    fn write(&mut self, masters: [usize; 2]) {
        self.writes += 1;
        for (master, key) in masters.into_iter().zip(KEYS) {
            assert_eq!(self.old.run(master, &format!("INCR {key}")), Value::Integer(self.writes));
        }
    }

    fn mark(&self, node: usize) -> PathBuf {
        self.new[node].directory().join("raftlog/snapshot-unfinished")
    }

    /// Begins a takeover that stalls before its fence, because the paused replica withholds a write from node `a`.
    fn begin_held(&mut self) -> Connection {
        wait_for("the last takeover to end", PATIENCE, || !self.mark(0).exists() && !self.mark(1).exists());
        self.old.order(REPLICA, "CLIENT PAUSE 600000 WRITE");
        self.write([0, 1]);
        let admin = begin(&self.new);
        wait_for("the takeovers", PATIENCE, || self.mark(0).exists() && self.mark(1).exists());
        admin
    }

    fn release(&self, mut admin: Connection) -> String {
        self.old.order(REPLICA, "CLIENT UNPAUSE");
        admin.receive().unwrap().text()
    }

    #[track_caller]
    fn assert_as_before(&mut self, masters: [usize; 2]) {
        assert!(self.old.all_have("2", "0"));
        self.write(masters);
        for node in &self.new {
            assert_eq!(node.field("raft_state"), "uninitialized");
            wait_for("the map to go", PATIENCE, || {
                !node.connect().run("INFO keyspace").text().contains("db1:")
            });
        }
    }

    #[track_caller]
    fn assert_moves_in(&self) {
        assert_has(&form(&self.new), &["OK a: "]);
        for (node, key) in self.new.iter().zip(KEYS) {
            node.wait_leading();
            assert_eq!(node.connect().run(&format!("INCR {key}")), Value::Integer(self.writes + 1));
        }
    }
}

#[test]
fn refused_takeover_leaves_the_old_cluster_serving() {
    let _serial = serial(seconds(600));
    let mut pair = Pair::start();
    for init in ["RAFT.CLUSTER INIT", "RAFT.CLUSTER INIT TAKEOVER"] {
        assert_has(&pair.new[1].connect().run(init).text(), &["part of a Redis Cluster"]);
    }
    pair.new[0].connect().run("CONFIG SET timeout 3600");
    assert_has(&form(&pair.new), &["'timeout 3600'", "CONFIG SET timeout 0"]);
    pair.new[0].connect().run("CONFIG SET timeout 0");
    assert_has(&form(&pair.new[..1]), &["no named node copies the master", "8192-16383"]);
    pair.new[1].connect().run("CONFIG SET maxmemory-policy allkeys-lru");
    assert_has(&form(&pair.new), &["b=127.0.0.1", "allkeys-lru would evict"]);
    pair.new[1].connect().run("CONFIG SET maxmemory-policy noeviction");

    // The second master refuses to be fenced, while the other nodes accept.
    let reply = in_time(|| {
        pair.old.order(1, "ACL SETUSER mover +config|set");
        let admin = pair.begin_held();
        pair.old.order(1, "ACL SETUSER mover -config|set");
        pair.release(admin)
    });
    assert_has(&reply, &["refuses CONFIG SET"]);
    pair.assert_as_before([0, 1]);
    assert_has(&form(&pair.new), &["refuses CONFIG SET", "+config|set"]);
    pair.old.order(1, "ACL SETUSER mover +config|set -acl|setuser");
    assert_has(&form(&pair.new), &["refuses ACL", "+acl|setuser"]);
    pair.old.order(1, "ACL SETUSER mover +acl|setuser");

    // An old cluster that forgot this master would stop serving.
    pair.old.order(1, "ACL SETUSER mover <secret >other");
    let reply = form(&pair.new);
    assert!(reply.contains("must name a user of every old node") && !reply.contains("FORGET"), "{reply}");
    pair.old.order(1, "ACL SETUSER mover >secret");

    drop(pair.begin_held());
    wait_for("the end", PATIENCE, || pair.new[0].log_text().contains("its client has left"));
    pair.old.order(REPLICA, "CLIENT UNPAUSE");
    pair.assert_as_before([0, 1]);

    let id = pair.old.id(REPLICA);
    pair.old.nodes[REPLICA].kill();
    let replica = pair.old.nodes.pop().unwrap();
    copy(&pair.new[0], &pair.old.nodes[0]);
    wait_linked(&pair.new[0]);
    pair.old.wait_failed(&id);
    let reply = form(&pair.new);
    assert_has(&reply, &[&replica.address().to_string(), "CLUSTER FORGET"]);
    let (_, advice) = reply.split_once(" run ").unwrap();
    (0..2).for_each(|master| pair.old.order(master, advice.trim_end_matches(" on all others")));
    pair.assert_as_before([0, 1]);
    pair.assert_moves_in();
}

#[test]
fn printed_fix_mends_the_slots_of_the_old_cluster_and_keeps_its_keys() {
    let _serial = serial(seconds(600));
    let (mut old, new) = (OldCluster::start(2, 0), new_nodes(2));
    new.iter().zip(&old.nodes).for_each(|(new, old)| copy(new, old));
    new.iter().for_each(wait_linked);
    let fix = |old: &mut OldCluster, cause: &str| {
        let reply = form(&new);
        assert_has(&reply, &[cause, "redis-cli --cluster fix"]);
        let advice = reply[reply.find("redis-cli").unwrap()..].split(". ").next().unwrap();
        let said = follow(&format!("echo yes | {advice}"), &["old1"], &mut vec![&mut old.nodes[0]]);
        assert_has(&said, &["Fixing"]);
    };

    // A resharding has ended after one of the slot's two keys.
    let slot = old.run(0, "CLUSTER KEYSLOT b").integer();
    old.order(0, "MSET {b}1 moved {b}2 left");
    old.set_slot(1, &format!("{slot} IMPORTING {}", old.id(0)));
    old.set_slot(0, &format!("{slot} MIGRATING {}", old.id(1)));
    old.order(0, &format!("MIGRATE 127.0.0.1 {} {{b}}1 0 60000", old.nodes[1].port()));
    fix(&mut old, "slots are migrating");
    (0..2).for_each(|at| old.order(at, "CLUSTER DELSLOTS 0"));
    fix(&mut old, "no old master owns the slots 0");

    wait_for("the takeover", PATIENCE, || form(&new).contains("OK a: "));
    let mut client = cluster::Client::new(new.iter().map(Server::port).collect());
    assert_eq!(client.repeat(&["MGET", "{b}1", "{b}2"]).text(), "moved left");
}

#[test]
fn takeover_fails_on_resharding_or_failover_and_a_retry_succeeds() {
    let _serial = serial(seconds(600));
    let mut pair = Pair::start();
    let (first, second) = (pair.old.id(0), pair.old.id(1));
    let admin = pair.begin_held();
    pair.old.set_slot(1, &format!("0 IMPORTING {first}"));
    assert_has(&pair.release(admin), &["migrat", AS_BEFORE]);
    pair.assert_as_before([0, 1]);
    assert_has(&form(&pair.new), &["slot 0 is open"]);
    pair.old.set_slot(1, &format!("0 NODE {second}"));
    let has_moved = |at| pair.old.run(at, "CLUSTER NODES").text().contains(" 1-8191");
    wait_for("the slot to move", PATIENCE, || (0..3).all(has_moved));

    // The dump of `b` never ends. Node `a` goes on copying the replica after its promotion.
    pair.new[1].connect().run("CONFIG SET rdb-key-save-delay 600000000");
    let mut admin = begin(&pair.new);
    wait_for("the dumps", PATIENCE, || {
        pair.new[1].connect().run("INFO persistence").text().contains("module_fork_in_progress:1")
    });
    wait_for("the replica", PATIENCE, || {
        pair.new[0].connect().run("GET b").text() == pair.writes.to_string()
    });
    pair.old.fail_over(REPLICA, 0);
    assert_has(&admin.receive().unwrap().text(), &[AS_BEFORE]);
    pair.new[1].connect().run("CONFIG SET rdb-key-save-delay 0");
    pair.assert_as_before([REPLICA, 1]);
    wait_for("the stream", PATIENCE, || pair.new[0].connect().run("GET b").text() == pair.writes.to_string());
    pair.assert_moves_in();
    assert_has(&pair.new[0].connect().run("RAFT.GROUP LIST").text(), &["1-8191"]);

    wait_linked(&pair.old.nodes[0]);
    pair.old.fail_over(0, REPLICA);
    assert!(pair.old.run(0, "GET b").is_error("NOPERM"), "a replica is retired");
    pair.old.order(0, "ACL SETUSER default allkeys");
    assert!(pair.old.run(0, "INCR b").is_error("NOREPLICAS"), "a promoted replica is fenced");
}

#[test]
fn takeover_that_fails_after_a_commit_keeps_the_fence_and_a_retry_finishes_it() {
    let _serial = serial(seconds(600));
    let mut pair = Pair::start();
    let reply = in_time(|| {
        let (admin, mark) = (pair.begin_held(), pair.mark(1));
        std::fs::remove_file(&mark).and_then(|()| std::fs::create_dir(&mark)).unwrap();
        pair.release(admin)
    });
    assert_has(&reply, &["cannot remove", "stays fenced"]);
    assert!(
        (0..2).all(|master| pair.old.run(master, &format!("INCR {}", KEYS[master])).is_error("NOREPLICAS"))
    );

    // The cluster that was founded accepts no write, even after a crash.
    pair.new[0].kill();
    pair.new[0].restart();
    wait_for("the leader", PATIENCE, || pair.new[0].field("raft_role") == "leader");
    for key in KEYS {
        wait_for("a refusal", PATIENCE, || {
            let reply = pair.new[0].connect().run(&format!("INCR {key}"));
            assert!(reply.is_error(""), "{reply}");
            reply.is_error("CLUSTERDOWN the deployment of this group is not formed yet")
        });
    }
    pair.new[0].connect().run("CONFIG SET masteruser mover masterauth secret");
    copy(&pair.new[1], &pair.old.nodes[1]);
    wait_linked(&pair.new[1]);

    let fence = pair.old.run(0, "CONFIG GET min-replicas-to-write").array()[1].text();
    pair.old.order(0, "CONFIG SET min-replicas-to-write 0");
    assert_has(&form(&pair.new), &["may lack writes"]);
    pair.old.order(0, &format!("CONFIG SET min-replicas-to-write {fence}"));
    pair.assert_moves_in();
}
