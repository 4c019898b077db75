//! A deposed leader rolls back the keys that it has written in vain, and reloads its dataset only if it must.
//!
//! One test draws the commands of `effects.rs` on both sides of a partition, and compares the deposed leader with the
//! new one. `SEEDS=10` draws more.

use crate::effects::{data_commands, description, prepare, samples, send_all};
use crate::implicit_deletions::Listener;
use crate::newer_commands::{blessed, has_command};
use crate::upgrade::{former_module, upgrade};
use cluster::{Cluster, Connection, Fault, Options, PATIENCE, Value};
use cluster::{fetched_server, full_run, millis, number_of, require, seconds, serial, wait_for};
use redisraft_search::arguments::{Generator, Samples};
use redisraft_search::commands::Command;
use redisraft_search::dataset::commands_of;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

type Words = Vec<Vec<u8>>;

/// What each node has for itself of a stream: see `effects.rs`.
const UNREPLICATED: &str =
    "entries-read lag deliveries consumers pids-tracked iids-tracked iids-added iids-duplicates idmp-maxsize";

fn options() -> Options {
    Options { proxied: true, module_arguments: vec!["log-fsync=no".into()], ..Options::default() }
}

struct Stage {
    cluster: Cluster,
    ids: Vec<u64>,
    leader: usize,
    /// The node that was deposed last, and its partial and full rollbacks before that.
    former: usize,
    before: [i64; 2],
}

impl Stage {
    fn of(mut cluster: Cluster) -> Stage {
        cluster.calm();
        let (ids, leader) = (cluster.ids(), cluster.serving_leader());
        Stage { cluster, ids, leader, former: leader, before: [0; 2] }
    }

    fn start() -> Stage {
        Stage::of(Cluster::start_with(&options()))
    }

    fn at_leader(&self) -> Connection {
        self.cluster.connect(self.leader)
    }

    fn rollbacks(&self) -> [i64; 2] {
        ["raft_partial_rollbacks", "raft_full_rollbacks"].map(|name| self.cluster.number(self.former, name))
    }

    /// Cuts the leader off, lets it execute `lost`, and has another node elected.
    fn depose(&mut self, lost: &[Words]) {
        self.cluster.wait_converged();
        self.former = self.leader;
        self.before = self.rollbacks();
        let (former, cluster) = (self.former, &mut self.cluster);
        cluster.isolate(&self.ids, former, Fault::Cut);
        let mut connection = cluster.connect(former);
        for words in lost.iter().chain(&commands_of("SELECT 0;INCR lost")) {
            connection.send(words).expect("the socket takes it");
        }
        wait_for("the lost writes", PATIENCE, || cluster.local(former, "GET lost") != Value::Nil);
        let others = || (0..3).filter(|node| *node != former);
        for node in others() {
            let reply =
                cluster.connect(node).run("CONFIG SET raft.request-timeout 50 raft.election-timeout 300");
            assert!(reply.is_ok(), "{reply}");
        }
        wait_for("another leader", PATIENCE, || {
            others().any(|node| cluster.field(node, "raft_role") == "leader")
        });
        cluster.calm();
        self.leader = cluster.serving_leader();
        assert_ne!(self.leader, former);
    }

    /// Makes the former leader step down while it is still cut off.
    fn await_step_down(&self) {
        let former = self.former;
        let hasten = "CONFIG SET raft.request-timeout 50 raft.election-timeout 300";
        assert!(self.cluster.connect(former).run(hasten).is_ok());
        wait_for("the step-down", PATIENCE, || self.cluster.field(former, "raft_role") != "leader");
        assert!(self.cluster.connect(former).run("CONFIG SET raft.election-timeout 20000").is_ok());
    }

    /// Lets the former leader back, and returns how many partial and full rollbacks that has taken.
    fn heal(&mut self) -> [i64; 2] {
        self.cluster.proxy().heal_all();
        wait_for("the rollback", PATIENCE, || self.rollbacks() != self.before);
        let after = self.rollbacks();
        [0, 1].map(|kind| after[kind] - self.before[kind])
    }

    /// Compares digests, and all that they leave out.
    fn assert_equal(&mut self) {
        self.cluster.wait_converged();
        let question = description(&UNREPLICATED.split(' ').collect::<Vec<_>>());
        let describe = |node| {
            let reply = self.cluster.connect(node).call(&question).expect("a reply");
            reply.array().iter().map(Value::text).collect::<std::collections::BTreeSet<_>>()
        };
        // Keys expire meanwhile, so the leader is described before and after the former leader.
        let differences = |_| {
            let [before, former, after] = [self.leader, self.former, self.leader].map(describe);
            former.difference(&before).chain(after.difference(&former)).cloned().collect()
        };
        // A field that expires changes the description of its hash.
        let fewest = (0..5).map(differences).find(Vec::<String>::is_empty).unwrap_or_else(|| differences(0));
        assert!(fewest.is_empty(), "{fewest:#?}");
    }

    fn last_reason(&self) -> String {
        let log = self.cluster.server_at(self.former).log_text();
        let line = log.lines().rfind(|line| line.contains("rolling back by a reload"));
        line.and_then(|line| line.split_once("because ")).map_or(String::new(), |(_, reason)| reason.into())
    }

    fn heal_by_keys(&mut self) {
        assert_eq!(self.heal(), [1, 0], "{}", self.last_reason());
    }

    fn heal_by_reload(&mut self, reason: &str) {
        assert_eq!((self.heal(), self.last_reason().as_str()), ([0, 1], reason));
        self.cluster.wait_converged();
    }
}

/// A call of `command`: alone, in a transaction or in a script. Only the first form could block.
fn draw(generator: &mut Generator, command: &Command, samples: &Samples) -> Vec<Words> {
    let words = generator.call(command, samples);
    let may_block = ["bl", "br", "bz", "xreadgroup"].iter().any(|start| command.name.starts_with(start));
    match generator.index(3) {
        0 if !may_block => vec![words],
        1 => {
            let script = ["EVAL", "return redis.call(unpack(ARGV))", "0"].map(Vec::from);
            vec![script.into_iter().chain(words).collect()]
        }
        _ => vec![vec!["MULTI".into()], words, vec!["EXEC".into()]],
    }
}

#[test]
fn random_commands_on_both_sides_of_a_partition_are_rolled_back_by_their_keys() {
    let _serial = serial(seconds(if full_run() { 3600 } else { 300 }));
    let mut stage = Stage::start();
    let mut commands = data_commands(&mut stage.at_leader(), false);
    // These take a reload, or need another server.
    let left_out = "flush swapdb function| v ar pfdebug migrate restore-asking trimslots cluster|";
    commands.retain(|command| !left_out.split(' ').any(|start| command.name.starts_with(start)));
    assert!(commands.len() > 90, "{} commands", commands.len());
    for seed in 0..number_of("SEEDS", if full_run() { 100 } else { 4 }) {
        let mut leader = stage.at_leader();
        prepare(&mut leader);
        send_all(&mut leader, "DEL vectorset:0 vectorset:1 array:0 array:1 array:2");
        let (samples, mut generator) = (samples(&mut leader), Generator::new(seed));
        // Many writes meet every command. With few, most keys stay as they are, so that one which is missed shows.
        let mut draw_many = |count: usize| -> Vec<Words> {
            let first = generator.index(commands.len());
            let chosen = (0..count).map(|number| &commands[(first + 37 * number) % commands.len()]);
            chosen.flat_map(|command| draw(&mut generator, command, &samples)).collect()
        };
        let all = 2 * commands.len();
        let [lost, committed] =
            [[all, 20], [8, all], [25, 25], [25, 25]][seed as usize % 4].map(&mut draw_many);
        stage.depose(&lost);
        let mut leader = stage.at_leader();
        committed.iter().for_each(|words| drop(leader.call(words).expect("a reply")));
        println!("seed {seed}");
        stage.heal_by_keys();
        stage.assert_equal();
    }
}

/// Writes to hot keys, of which several link their keys, and to keys of their own.
fn burst(number: u64) -> Vec<Words> {
    let worker = format!("working:{}", number % 20);
    commands_of(&format!(
        "INCR hot;RPUSH jobs {number};LMOVE jobs {worker} LEFT RIGHT;MULTI;RPOPLPUSH {worker} done;LTRIM done 0 99;EXEC;\
         XADD events MAXLEN ~ 100 * n {number};XREADGROUP GROUP g c COUNT 1 NOACK STREAMS events >;\
         SET session:{number} x PX {};HINCRBY totals {worker} 1;COPY totals copy:{number};PEXPIRE copy:{number} 100;\
         EVAL return(redis.call('ZINCRBY','ranks',1,redis.call('INCR','turns')%50)) 0;RAFT.ONCE client {number} INCR once",
        1 + number % 300
    ))
}

#[test]
fn hot_keys_queues_and_expiring_keys_are_rolled_back_under_steady_writes() {
    let _serial = serial(seconds(300));
    let mut stage = Stage::start();
    send_all(&mut stage.at_leader(), "XGROUP CREATE events g $ MKSTREAM");
    stage.depose(&(0..600).flat_map(burst).collect::<Vec<_>>());
    let (bursts, is_over, mut leader) = (AtomicU64::new(1000), AtomicBool::new(false), stage.at_leader());
    let (before, rollbacks) = std::thread::scope(|scope| {
        scope.spawn(|| {
            // The bound ends this thread if the other one fails.
            while !is_over.load(Relaxed) && bursts.load(Relaxed) < 40_000 {
                let pipeline = burst(bursts.fetch_add(1, Relaxed));
                pipeline.iter().for_each(|words| leader.send(words).expect("sent"));
                pipeline.iter().for_each(|_| assert!(!leader.receive().expect("a reply").is_error("")));
            }
        });
        wait_for("the load", PATIENCE, || bursts.load(Relaxed) > 1020);
        let (before, rollbacks) = (bursts.load(Relaxed), stage.heal());
        is_over.store(true, Relaxed);
        (before, rollbacks)
    });
    assert!(
        (before + 1..40_000).contains(&bursts.load(Relaxed)),
        "the load has not lasted through the rollback"
    );
    assert_eq!(rollbacks, [1, 0], "{}", stage.last_reason());
    assert!(
        stage.cluster.server_at(stage.former).log_text().contains("asking again"),
        "one answer was enough"
    );
    stage.assert_equal();
}

#[test]
fn keys_and_fields_past_their_time_are_rolled_back_and_watchers_are_told() {
    let _serial = serial(seconds(300));
    let mut stage = Stage::start();
    (0..3).for_each(|node| assert!(stage.cluster.connect(node).run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok()));
    send_all(&mut stage.at_leader(), "SET key 1;HSET hash a 1 b 2;HSET whole a 1;SET lasting 1 PX 9000000");
    let mut watcher = stage.at_leader();
    assert!(watcher.run("WATCH passing").is_ok());
    stage.depose(&commands_of("INCR key;HSET hash c 3;HSET whole b 2;PERSIST lasting;RPUSH queue a"));
    // The watched key comes and goes by effects that the former leader never executes.
    let committed = "PEXPIRE key 1;HPEXPIRE hash 1 FIELDS 1 a;HPEXPIRE whole 1 FIELDS 1 a;RPUSH queue b;\
                     LMOVE queue passing LEFT LEFT;LPOP passing";
    send_all(&mut stage.at_leader(), committed);
    std::thread::sleep(millis(5));
    stage.heal_by_keys();
    // With their own clocks the nodes hide what is past its time, so only the deletion on all of them shows that they had it.
    (0..3).for_each(|node| assert!(stage.cluster.connect(node).run("DEBUG SET-ACTIVE-EXPIRE 1").is_ok()));
    stage.assert_equal();
    stage.cluster.transfer(stage.former);
    let replies = ["MULTI", "INCR key", "EXEC"].map(|line| watcher.run(line));
    assert_eq!(replies[2], Value::Nil);
}

#[test]
fn what_is_not_known_or_too_long_is_rolled_back_by_a_reload() {
    let _serial = serial(seconds(300));
    let mut stage = Stage::start();
    send_all(&mut stage.at_leader(), "SET kept 1");
    stage.depose(&commands_of("FLUSHDB"));
    stage.heal_by_reload("it has executed FLUSHDB");
    stage.depose(&[]);
    send_all(&mut stage.at_leader(), "SWAPDB 0 1");
    stage.heal_by_reload("the log goes on with SWAPDB");
    stage.depose(&commands_of("SET long 1"));
    send_all(&mut stage.at_leader(), "SETRANGE long 9000000 x");
    stage.heal_by_reload("key 'long' of database 0 takes more than 8 MiB");
}

#[test]
fn a_node_with_an_unknown_module_is_rolled_back_by_a_reload() {
    let _serial = serial(seconds(300));
    let library = cluster::built::other_module();
    let server_arguments = Some(format!("--loadmodule {} types", library.display()));
    let mut stage = Stage::of(Cluster::start_with(&Options { server_arguments, ..options() }));
    stage.depose(&[]);
    stage.heal_by_reload("the server has the module 'other'");
}

#[test]
fn nodes_of_both_releases_are_rolled_back_by_keys_under_a_leader_of_the_other() {
    let _serial = serial(seconds(300));
    for upgraded in [&[0][..], &[1, 2]] {
        let mut cluster = Cluster::start_with(&Options { library: Some(former_module()), ..options() });
        upgraded.iter().for_each(|node| upgrade(&mut cluster, *node, false));
        cluster.calm();
        cluster.wait_converged();
        cluster.transfer(0);
        let mut stage = Stage::of(cluster);
        stage.depose(&[]);
        stage.heal_by_keys();
        stage.assert_equal();
    }
}

#[test]
fn an_expiry_that_is_rolled_back_is_heard_when_the_next_leader_has_it() {
    let _serial = serial(seconds(120));
    let server_arguments = Some("--notify-keyspace-events Egx".into());
    let mut stage = Stage::of(Cluster::start_with(&Options { server_arguments, ..options() }));
    (0..3).for_each(|node| assert!(stage.cluster.connect(node).run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok()));
    assert!(stage.at_leader().run("SET session v PX 1").is_ok());
    stage.depose(&commands_of("GET session"));
    stage.await_step_down();
    let mut listeners = [0, 1, 2].map(|node| Listener::at(stage.cluster.server_at(node)));
    assert_eq!(stage.at_leader().run("GET session"), Value::Nil);
    stage.heal_by_keys();
    stage.at_leader().run("PUBLISH end 1");
    for listener in &mut listeners {
        let mut heard = listener.heard();
        heard.retain(|event| event.contains("session"));
        assert_eq!(heard, ["event@0:expired session"]);
    }
}

#[test]
fn a_full_rollback_repeats_no_keyspace_event() {
    let _serial = serial(seconds(120));
    let server_arguments = Some("--notify-keyspace-events E$".into());
    let mut stage = Stage::of(Cluster::start_with(&Options { server_arguments, ..options() }));
    send_all(&mut stage.at_leader(), "SET early 1;MULTI;SET one 1;INCR two;EXEC");
    stage.depose(&commands_of("FLUSHDB"));
    stage.await_step_down();
    let mut listener = Listener::at(stage.cluster.server_at(stage.former));
    send_all(&mut stage.at_leader(), "SET late 1");
    stage.heal_by_reload("it has executed FLUSHDB");
    send_all(&mut stage.at_leader(), "SET last 1;PUBLISH end 1");
    assert_eq!(listener.heard(), ["event@0:set late", "event@0:set last"]);
}

#[test]
fn blessings_and_newer_writes_pass_through_a_partial_rollback() {
    let _serial = serial(seconds(240));
    require!(has_command("bless"), "BLESS");
    let mut stage = Stage::start();
    send_all(&mut stage.at_leader(), "MSET kept v plain v;BLESS SET kept NO-EVICT;ZADD z 1 a 2 b");
    stage.depose(&commands_of(
        "DEL kept;BLESS SET plain NO-EVICT;ZMOVE z y MIN;SADDEX s EX 900 MEMBERS 1 lost",
    ));
    send_all(&mut stage.at_leader(), "SADDEX s EX 900 MEMBERS 1 committed");
    stage.heal_by_keys();
    stage.assert_equal();
    stage.cluster.transfer(stage.former);
    assert_eq!(blessed(&mut stage.cluster.connect(stage.former)), "kept");
}

#[test]
fn arrays_vector_sets_and_expired_fields_pass_through_a_partial_rollback() {
    let _serial = serial(seconds(240));
    let (server, server_arguments) =
        (Some(fetched_server("redis-8.8")), Some("--notify-keyspace-events Eh".into()));
    let mut stage = Stage::of(Cluster::start_with(&Options { server, server_arguments, ..options() }));
    send_all(&mut stage.at_leader(), "HSET hash a 1 b 2;HSET retyped a 1 b 2;ARINSERT array a");
    stage.depose(&commands_of("HSET hash c 3;SET retyped text;ARINSERT array lost"));
    stage.await_step_down();
    let mut listener = Listener::at(stage.cluster.server_at(stage.former));
    let mut leader = stage.at_leader();
    let committed = "VADD vectors VALUES 2 1 0 a;ARSET unrelated 3 a;ARSET array 1800000000000 far;\
                     HPEXPIRE hash 50 FIELDS 1 a;HPEXPIRE retyped 50 FIELDS 1 a";
    send_all(&mut leader, committed);
    wait_for("the fields to expire", PATIENCE, || {
        ["HLEN hash", "HLEN retyped"].iter().all(|line| leader.run(line).integer() == 1)
    });
    stage.heal_by_keys();
    leader.run("PUBLISH end 1");
    let mut heard = listener.heard();
    heard.sort();
    assert_eq!(heard, ["event@0:hexpired hash", "event@0:hexpired retyped"]);
    assert_eq!(stage.cluster.local(stage.former, "DUMP array"), leader.run("DUMP array"));
    leader.run("DEL array"); // DEBUG DIGEST would never end
    stage.assert_equal();
}
