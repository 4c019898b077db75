//! `RAFT.CLUSTER INIT TAKEOVER`: moving in from a master that takes writes up to the last moment.

use super::import::{copied, source};
use super::manual::{block, follow, shut_down, with_file};
use super::sentinel::StockSentinel;
use cluster::{Cluster, Connection, Options, PATIENCE, Server, Setup, Value};
use cluster::{millis, number_of, seconds, serial, wait_for};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const TAKEOVER: [&str; 3] = ["RAFT.CLUSTER", "INIT", "TAKEOVER"];

/// Makes 5,000 writes a second in database 3, of keys that expire soon. It retries an error at the port that `locate`
/// names, and ends after ten rounds there.
struct Writer {
    answered: Arc<AtomicI64>,
    /// Returns the longest time between two answers.
    thread: JoinHandle<Duration>,
}

impl Writer {
    fn start(old: u16, locate: impl Fn() -> Option<u16> + Send + 'static) -> Writer {
        const ROUND: &str = "redis.call('SELECT',3) for i=1,49 do redis.call('SET',i..':'..ARGV[1],1,'PX',20*i) end \
                             return redis.call('INCR','rounds')";
        let answered = Arc::new(AtomicI64::new(0));
        let count = answered.clone();
        let thread = std::thread::spawn(move || {
            let (mut port, mut connection, mut left) = (old, Connection::open(old).unwrap(), 10);
            let (started, mut last, mut longest) = (Instant::now(), Instant::now(), Duration::ZERO);
            while left > 0 && last.elapsed() < PATIENCE {
                let next = count.load(Relaxed) + 1;
                let Ok(Value::Integer(round)) = connection.call(&["EVAL", ROUND, "0", &next.to_string()])
                else {
                    std::thread::sleep(millis(2));
                    port = locate().unwrap_or(port);
                    connection = Connection::open(port).unwrap_or(connection);
                    continue;
                };
                assert_eq!(round, next, "a write was lost or doubled");
                count.store(round, Relaxed);
                (longest, last) = (longest.max(last.elapsed()), Instant::now());
                left -= i32::from(port != old);
                std::thread::sleep(millis(10 * round as u64).saturating_sub(started.elapsed()));
            }
            assert_eq!(left, 0, "the writer has not reached the new node");
            longest
        });
        wait_for("the first write", PATIENCE, || answered.load(Relaxed) > 0);
        Writer { answered, thread }
    }

    /// The number of rounds, and the longest wait.
    fn finish(self) -> (i64, Duration) {
        let longest = self.thread.join().unwrap();
        (self.answered.load(Relaxed), longest)
    }
}

fn rounds(mut connection: Connection) -> String {
    connection.run("SELECT 3");
    connection.run("GET rounds").text()
}

fn log_directory(server: &Server) -> PathBuf {
    server.directory().join(server.setup().module_value("log-filename"))
}

/// `MEGABYTES=1000` measures the writers' wait in a large move.
#[test]
fn a_master_under_load_is_taken_over_without_a_loss_or_a_second_load() {
    let _serial = serial(seconds(900));
    // On a slow machine, the source's stream keeps the new node's server busy for seconds at a time.
    let module_arguments = vec!["connection-timeout=60000".to_owned()];
    let options = Options { size: 2, module_arguments, ..Options::default() };
    let (old, mut cluster) = (source(), Cluster::start_apart(&options));
    let (mut admin, keys, new) = (old.connect(), 1000 * number_of("MEGABYTES", 2), cluster.port(0));
    admin.call(&["CONFIG", "SET", "save", ""]).unwrap();
    let fill = "for i=ARGV[1],ARGV[1]+999 do redis.call('SET','key:'..i,ARGV[2]) end";
    for first in (0..keys).step_by(1000) {
        admin.call(&["EVAL", fill, "0", &first.to_string(), &cluster::load::noise(first, 1000)]).unwrap();
    }
    let started = Instant::now();
    let mut node = copied(cluster.server_at(0), &old);
    let copy_time = started.elapsed();
    // A small dump is slowed down, so that writes arrive meanwhile.
    assert!(node.run(&format!("CONFIG SET rdb-key-save-delay {}", 200_000 / keys)).is_ok());
    let writer = Writer::start(old.port(), move || Some(new));
    wait_for("database 3", PATIENCE, || node.run("INFO keyspace").text().contains("db3:"));
    // The fence does not stop messages, so the stream never rests.
    let mut publisher = old.connect();
    let publisher = std::thread::spawn(move || {
        publisher.run("SELECT 3");
        while publisher.call(&["PUBLISH", "channel", "message"]).is_ok() {
            std::thread::sleep(Duration::from_micros(200));
        }
    });

    let started = Instant::now();
    node.set_timeout(seconds(300)).unwrap();
    let reply = node.call(&TAKEOVER).unwrap();
    assert!(reply.text().starts_with("OK "), "{reply}");
    let init_time = started.elapsed();
    let (answered, wait) = writer.finish();
    eprintln!(
        "{keys} keys: copy {copy_time:.1?}, INIT {init_time:.1?}, longest wait of the writer {wait:.2?}"
    );
    assert!(admin.run("SET late 1").is_error("READONLY") && admin.run("GET key:0").is_error("MASTERDOWN"));
    let log = cluster.server_at(0).log_text();
    let (_, since_fence) = log.split_once("refuses writes from now on").unwrap();
    assert!(!since_fence.contains("is given the whole dataset") && !since_fence.contains("log opened"));
    drop(old);
    publisher.join().unwrap();
    // A large dataset would not arrive at another node within the harness's patience.
    if keys <= 100_000 {
        assert_the_log_holds_the_takeover(&mut cluster, answered);
    }
}

/// The other node has only the dump and the log, and so has the first one after a crash.
fn assert_the_log_holds_the_takeover(cluster: &mut Cluster, answered: i64) {
    assert!(cluster.join(1, 0).is_ok());
    cluster.wait_voting(2);
    wait_for("the last expiry", PATIENCE, || {
        cluster.connect(1).run("INFO keyspace").text().contains("db3:keys=1,")
    });
    let digest = cluster.wait_converged();
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(cluster.wait_converged(), digest);
    cluster.calm();
    let leader = cluster.leader();
    cluster.server_at(leader).wait_leading();
    assert_eq!(rounds(cluster.connect(leader)), answered.to_string());
}

/// Plays the steps of docs/move-in-sentinel.md.
#[test]
fn clients_of_a_sentinel_follow_a_takeover() {
    let _serial = serial(seconds(180));
    let (mut old, mut new) = (source(), Server::start(Setup::with_module()));
    let spare =
        Server::start(Setup::plain().server_arguments(&format!("--replicaof 127.0.0.1 {}", old.port())));
    let mut node = copied(&new, &old);
    wait_for("the spare", PATIENCE, || spare.field("master_link_status") == "up");
    let stock = StockSentinel::start(old.port());
    let (port, mut sentinel) = (stock.port, Connection::open(stock.port).unwrap());
    let writer = Writer::start(old.port(), move || {
        let master = Connection::open(port).unwrap().run("SENTINEL GET-MASTER-ADDR-BY-NAME shop");
        let Value::Array(address) = master else { return None };
        address.get(1)?.text().parse().ok()
    });
    wait_for("the Sentinel", PATIENCE, || {
        node.run("PUBSUB NUMSUB __sentinel__:hello").array()[1].integer() == 1
    });
    assert!(node.run("RAFT.CLUSTER INIT").text().contains("a Sentinel watches"));
    assert_eq!(new.field("slave_priority"), "0");

    let script =
        block("move-in-sentinel.md", "sentinels()").replace("mymaster", "shop").replace("10.0.0.7", "new");
    let script = format!("PORTS[s1]={port}\n{}", script.replace("s1 s2 s3", "s1"));
    let said = follow(&script, &["new", "old"], &mut vec![&mut new, &mut old]);
    assert!(said.lines().all(|line| line.starts_with("OK")) && old.pid().is_none(), "{said}");
    let (answered, _) = writer.finish();
    assert_eq!(rounds(new.connect()), answered.to_string());
    assert_eq!(spare.field("role"), "slave");
    wait_for("the Sentinel to accept the node", PATIENCE, || {
        let master = sentinel.run("SENTINEL MASTER shop");
        let field = |name| master.array().chunks(2).find(|pair| pair[0].text() == name).unwrap()[1].text();
        field("flags") == "master"
            && node.run("INFO server").text().contains(&format!("run_id:{}\r", field("runid")))
    });
}

/// Lets `new` copy `old` by the first step of docs/data.md, and runs the block of that page that contains `part`.
fn move_in(new: &mut Server, old: &mut Server, part: &str) -> String {
    let mut hosts = vec![new, old];
    let copy = block("data.md", "REPLICAOF old").replace("<password of the old server>", "''");
    wait_for("the copy", PATIENCE, || follow(&copy, &["new", "old"], &mut hosts).contains("status:up"));
    let (script, mut said) = (block("data.md", part), String::new());
    wait_for("INIT", PATIENCE, || {
        said = follow(&script, &["new", "old"], &mut hosts);
        said.contains("OK ")
    });
    said
}

/// The block of docs/data.md for a master that no Sentinel watches.
const PLAIN_TAKEOVER: &str = "-h new -e RAFT.CLUSTER INIT TAKEOVER";

#[test]
fn old_master_stays_fenced_after_a_restart_until_the_data_moves_out_to_it() {
    let _serial = serial(seconds(300));
    let files = tempfile::tempdir().unwrap();
    let setup = Setup::plain().server_arguments("--repl-diskless-sync-delay 0");
    let mut old = Server::start(with_file(setup, files.path()));
    let mut new = Server::start(Setup::with_module().with_replication_port());
    old.connect().run("INCR writes");
    move_in(&mut new, &mut old, PLAIN_TAKEOVER);
    assert!(old.pid().is_none(), "the supervisor has restarted the old server");
    // The restart of the node ends its watch.
    shut_down(&mut new);
    old.restart();
    crate::advice::wait_reply(&old, "INCR writes", "READONLY");
    assert!(old.connect().run("GET writes").is_error("MASTERDOWN"));
    new.wait_leading();
    assert_eq!(new.connect().run("INCR writes"), Value::Integer(2));

    let source = format!("127.0.0.1 {}", new.replication_port());
    let attach = block("replicas.md", "REPLICAOF any-node").replace("any-node 6380", &source);
    follow(&attach, &["any-node", "replica"], &mut vec![&mut new, &mut old]);
    shut_down(&mut old);
    assert_eq!(old.field("role"), "slave");
    crate::advice::wait_reply(&old, "GET writes", "2");
    let said = follow(&block("move-out.md", "-h plain REPLICAOF NO ONE"), &["plain"], &mut vec![&mut old]);
    assert_eq!(old.connect().run("INCR writes"), Value::Integer(3), "{said}");
    shut_down(&mut old);
    assert_eq!(old.field("role"), "master");
    crate::advice::wait_reply(&old, "INCR writes", "4");
}

#[test]
fn old_master_without_a_file_is_fenced_again_until_the_logged_command_lifts_the_fence() {
    let _serial = serial(seconds(300));
    let (mut old, mut new) = (source(), Server::start(Setup::with_module()));
    move_in(&mut new, &mut old, PLAIN_TAKEOVER);
    assert!(new.log_text().contains(&format!("{} has not saved its fence", old.address())));
    old.restart();
    wait_for("the watch", PATIENCE, || new.log_text().contains("is fenced again"));
    crate::advice::wait_reply(&old, "GET writes", "MASTERDOWN");
    assert!(old.connect().run("INCR writes").is_error("READONLY"));

    let log = new.log_text();
    let (_, advice) = log.split_once("To use it again, send it ").unwrap();
    for command in advice.split_once(" there").unwrap().0.split(", run ") {
        assert!(old.connect().run(command).is_ok(), "{command}");
    }
    wait_for("the watch to end", PATIENCE, || new.log_text().contains("no longer watched"));
    assert_eq!(old.connect().run("INCR writes"), Value::Integer(1));
}

/// A master with the key `k`, its replica, and a replica of that one.
fn chain() -> [Server; 3] {
    let below = |master: &Server| {
        let arguments = format!("--repl-diskless-sync-delay 0 --replicaof 127.0.0.1 {}", master.port());
        let replica = Server::start(Setup::plain().server_arguments(&arguments));
        wait_for("the replica", PATIENCE, || replica.connect().run("GET k").text() == "old");
        replica
    };
    let master = source();
    assert!(master.connect().run("SET k old").is_ok());
    let replica = below(&master);
    let last = below(&replica);
    [master, replica, last]
}

#[test]
fn replicas_of_the_old_master_refuse_reads() {
    let _serial = serial(seconds(120));
    let (old, new) = (chain(), Server::start(Setup::with_module()));
    let mut node = copied(&new, &old[0]);
    wait_for("the takeover", PATIENCE, || node.call(&TAKEOVER).unwrap().text().starts_with("OK "));
    for server in &old {
        crate::advice::wait_reply(server, "GET k", "MASTERDOWN");
    }
    assert_eq!(node.run("GET k").text(), "old");
}

#[test]
fn servers_under_sentinel_refuse_reads_and_keep_their_roles_until_the_logged_commands_undo_that() {
    let _serial = serial(seconds(120));
    let (old, new) = (chain(), Server::start(Setup::with_module()));
    let mut admin = old[0].connect();
    assert!(admin.run("ACL SETUSER app on >secret +ping (~k +get)").is_ok());
    let users = admin.run("ACL LIST");
    assert!(Waiting::start(&new, &old[0]).end_by(&old[0], &hello(old[0].port())).starts_with("OK "));
    let mut app = old[0].connect();
    assert!(app.run("AUTH app secret").is_ok() && app.run("GET k").is_error("NOPERM"));
    for (server, role) in old.iter().zip(["master", "slave", "slave"]) {
        crate::advice::wait_reply(server, "GET k", "NOPERM");
        assert!(server.connect().run("SCAN 0").is_error("NOPERM"));
        assert_eq!(server.field("role"), role);
    }

    let log = new.log_text();
    let of_master =
        log.lines().filter(|line| line.contains(&format!("{} refuses the reads", old[0].address())));
    for line in of_master {
        assert!(admin.run(line.split_once("send it ").unwrap().1).is_ok(), "{line}");
    }
    assert_eq!(admin.run("ACL LIST"), users);
    assert_eq!(app.run("GET k").text(), "old");
}

#[test]
fn paused_master_is_stopped_for_good_after_init() {
    let _serial = serial(seconds(300));
    let (mut old, mut new) = (source(), Server::start(Setup::with_module()));
    old.connect().run("SET key value");
    let said = move_in(&mut new, &mut old, "CLIENT PAUSE");
    assert!(old.pid().is_none(), "the supervisor has restarted the old server, which takes writes: {said}");
    assert_eq!(new.connect().run("GET key").text(), "value");
}

/// A takeover whose dump is durable. It waits for a Sentinel's hello, as the source has a subscriber to those.
struct Waiting {
    node: Connection,
    _subscriber: Connection,
}

impl Waiting {
    fn start(new: &Server, old: &Server) -> Waiting {
        let (mut node, mut subscriber) = (copied(new, old), old.connect());
        subscriber.run("SUBSCRIBE __sentinel__:hello");
        node.send(&TAKEOVER).unwrap();
        wait_for("the dump", PATIENCE, || {
            let mut files = std::fs::read_dir(log_directory(new)).into_iter().flatten().flatten();
            files.any(|file| file.path().extension().is_some_and(|end| end == "about"))
        });
        Waiting { node, _subscriber: subscriber }
    }

    /// Sends `line` to the source until the takeover ends, and returns its reply.
    fn end_by(mut self, old: &Server, line: &str) -> String {
        self.node.set_timeout(millis(20)).unwrap();
        let mut reply = None;
        wait_for("the reply", PATIENCE, || {
            old.connect().run(line);
            reply = self.node.receive().ok();
            reply.is_some()
        });
        reply.unwrap().text()
    }
}

fn hello(master: u16) -> String {
    format!("PUBLISH __sentinel__:hello 127.0.0.1,1,id,0,shop,127.0.0.1,{master},0")
}

#[test]
fn a_takeover_that_fails_leaves_the_source_in_service_and_no_cluster() {
    let _serial = serial(seconds(180));
    let files = tempfile::tempdir().unwrap();
    let old = Server::start(with_file(
        Setup::plain().server_arguments("--repl-diskless-sync-delay 0"),
        files.path(),
    ));
    let mut new = Server::start(Setup::with_module());
    let mut admin = old.connect();
    admin.run("CONFIG SET min-replicas-max-lag 0");
    admin.run("SADD set 1 2");
    let mut writes = 0;
    let mut assert_as_before = |new: &Server| {
        writes += 1;
        assert_eq!(admin.run("INCR writes"), Value::Integer(writes));
        assert_eq!(admin.run("CONFIG GET min-replicas-max-lag").array()[1].text(), "0");
        assert_eq!(new.field("raft_state"), "uninitialized");
        let file = std::fs::read_to_string(&old.setup().arguments[0]).unwrap();
        assert!(!file.contains("min-replicas-to-write 1000000"), "{file}");
    };

    let waiting = Waiting::start(&new, &old);
    new.kill();
    drop(waiting);
    new.restart();
    assert_as_before(&new);

    drop(Waiting::start(&new, &old));
    wait_for("the abort", PATIENCE, || !log_directory(&new).exists());
    assert!(new.log_text().contains("its client has left"));
    assert_as_before(&new);

    for (line, reason) in
        [("SORT set STORE list".to_string(), "has run SORT"), (hello(1), "run REPLICAOF 127.0.0.1 1 here")]
    {
        let reply = Waiting::start(&new, &old).end_by(&old, &line);
        assert!(reply.contains(reason), "{reply}");
        assert_as_before(&new);
    }

    // The last step fails, after the fence and after the copy has ended.
    let (waiting, mark) = (Waiting::start(&new, &old), log_directory(&new).join("snapshot-unfinished"));
    std::fs::remove_file(&mark).and_then(|()| std::fs::create_dir(&mark)).unwrap();
    assert!(waiting.end_by(&old, &hello(old.port())).contains("cannot remove"));
    assert_as_before(&new);
    wait_for("a refusal", PATIENCE, || {
        new.connect().run("RAFT.CLUSTER INIT").text().contains("this server lacks")
    });

    assert!(Waiting::start(&new, &old).end_by(&old, &hello(old.port())).starts_with("OK "));
    new.kill();
    new.restart();
    new.wait_leading();
    assert_eq!(new.connect().run("GET writes").text(), "5");
}

#[test]
fn a_takeover_is_refused_with_the_reason() {
    let _serial = serial(seconds(120));
    let (old, new) = (source(), Server::start(Setup::with_module()));
    let (mut admin, mut node) = (old.connect(), new.connect());
    assert!(node.call(&TAKEOVER).unwrap().text().contains("run REPLICAOF first"));
    assert!(node.run("RAFT.CLUSTER INIT FORCE TAKEOVER").text().contains("exclude each other"));
    admin.run("ACL SETUSER mover on >secret +info +ping +replconf +psync +pubsub|numsub +config|get");
    node.run("CONFIG SET masteruser mover masterauth secret");
    let mut node = copied(&new, &old);
    assert!(node.call(&TAKEOVER).unwrap().text().contains("refuses REPLICAOF"));
    admin.run("ACL SETUSER mover +replicaof");
    assert!(node.call(&TAKEOVER).unwrap().text().contains("refuses CONFIG"));
    admin.run("ACL SETUSER mover +config|set");
    let id = "a".repeat(32);
    assert_eq!(node.run(&format!("RAFT.CLUSTER INIT {id} TAKEOVER")).text(), format!("OK {id}"));
    assert!(node.run("SET key value").is_ok());
    assert!(node.call(&TAKEOVER).unwrap().text().contains("is a member of cluster"));
}
