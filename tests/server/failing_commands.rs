//! Commands of the log that fail or crash on the servers that are fed them. `tests/other-module/src/defects.rs` has
//! writes that do so, and that the product does not know.

use crate::advice::{paste, wait_reply};
use crate::backups::back_up;
use crate::removed::without;
use crate::restore::{ask, run_all};
use cluster::{Cluster, Options, PATIENCE, Server, Setup, encode, fetched_server, seconds, serial, wait_for};
use redisraft_storage::log::{Entry, Kind, Log, WriteRequest};

/// The arguments of a server with the stand-in for other modules.
fn with_defects() -> String {
    format!("--loadmodule {} types --crash-memcheck-enabled no", cluster::built::other_module().display())
}

fn lone_voter() -> Cluster {
    Cluster::start_with(&Options { size: 1, server_arguments: Some(with_defects()), ..Options::default() })
}

/// Ends the only node, and appends an entry with these commands to its log. Returns the entry's index.
fn append(cluster: &mut Cluster, commands: &str) -> u64 {
    cluster.kill(0);
    let (directory, mut log) = (cluster.log_directory(0), None);
    // A child that the server has just forked holds the lock of the log for a moment.
    wait_for("the lock of the log", PATIENCE, || {
        log = Log::open(&directory, Default::default(), Box::new(|| ())).ok();
        log.is_some()
    });
    let mut log = log.expect("it was opened").0;
    let words = commands.split(';').map(|line| line.split_whitespace().collect::<Vec<_>>());
    let payload: Vec<u8> = words.flat_map(|words| encode(&words)).collect();
    let index = log.last_index() + 1;
    let entries = vec![Entry::new(index, log.hard_state().term, Kind::Normal, payload.into())];
    log.submit(WriteRequest { id: 1, entries, ..WriteRequest::default() });
    wait_for("the disk", PATIENCE, || log.durable().expect("a disk") == 1);
    index
}

/// Three nodes with backups and an external replica, whose servers are started again when they have crashed.
struct Site {
    cluster: Cluster,
    replica: Server,
    backups: tempfile::TempDir,
}

impl Site {
    fn start() -> Site {
        let backups = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = Cluster::start_with(&Options {
            replication: true,
            server_arguments: Some(with_defects()),
            module_arguments: vec![format!("backup-dir={}", backups.path().display())],
            ..Options::default()
        });
        cluster.calm();
        let leader = cluster.serving_leader();
        back_up(cluster.server_at(leader));
        let master = format!("--replicaof 127.0.0.1 {}", cluster.server_at(leader).replication_port());
        let replica = Server::start(Setup::plain().server_arguments(&format!("{} {master}", with_defects())));
        wait_reply(&replica, "INFO replication", "master_link_status:up");
        Site { cluster, replica, backups }
    }

    /// Waits until all nodes have the same dataset, and are healthy.
    fn heal(&mut self) {
        wait_for("the nodes to agree", PATIENCE, || {
            for node in 0..self.cluster.size() {
                if self.cluster.server(node).has_exited() {
                    self.cluster.server(node).wait_exit();
                    self.cluster.server(node).relaunch();
                    return false;
                }
            }
            let is_healthy = |node| {
                let connection = cluster::Connection::open(self.cluster.port(node));
                connection
                    .and_then(|mut it| it.call(&["RAFT.HEALTH", "CLUSTER"]))
                    .is_ok_and(|it| it.text() == "healthy")
            };
            (0..self.cluster.size()).all(is_healthy) && self.cluster.has_converged()
        });
    }

    fn sum(&self, field: &str) -> i64 {
        (0..3).map(|node| self.cluster.number(node, field)).sum()
    }

    /// Everything that is made of the log must answer `read` with `expected`.
    fn assert_everywhere(&mut self, read: &str, expected: &str) {
        let words: Vec<&str> = read.split(' ').collect();
        assert_eq!(self.cluster.client().run(read).text(), expected);
        wait_for("the external replica", PATIENCE, || {
            if self.replica.has_exited() {
                self.replica.wait_exit();
                self.replica.relaunch();
            }
            let connection = cluster::Connection::open(self.replica.port());
            connection.and_then(|mut it| it.call(&words)).is_ok_and(|it| it.text() == expected)
        });

        let (joined, leader) = (self.cluster.grow(), self.cluster.leader());
        assert!(!self.cluster.join(joined, leader).is_error(""));
        self.cluster.wait_voting(4);
        self.heal();
        assert_eq!(self.cluster.local(joined, read).text(), expected, "a new node");

        wait_for("a restore from the backups", PATIENCE, || {
            let node = Server::start(Setup::with_module().server_arguments(&with_defects()));
            let restore = format!("RAFT.CLUSTER INIT FROM {} FORCE", self.backups.path().display());
            let mut reply = node.connect().run(&restore);
            if !reply.is_error("") {
                node.wait_leading();
                reply = node.connect().run(read);
            }
            eprintln!("a restored node answers {reply:?}");
            reply.text() == expected
        });

        (0..4).for_each(|node| self.cluster.kill(node));
        (0..4).for_each(|node| self.cluster.server(node).relaunch());
        self.heal();
        assert_eq!(self.cluster.client().run(read).text(), expected, "a restart of all nodes");
        assert_eq!(self.sum("raft_open_losses"), 0);
    }
}

#[test]
fn writes_that_fail_on_followers_are_mended_by_their_keys_without_a_snapshot() {
    let _serial = serial(seconds(240));
    let mut site = Site::start();
    let leader = site.cluster.leader();
    let mut connection = site.cluster.connect(leader);
    let large = "x".repeat(100_000);
    run_all(&mut connection, &format!("SET word w; SET large {large}; SELECT 1; SET far f; SELECT 0"));
    let snapshots = site.sum("raft_snapshots_received");
    // The later commands spread the wrong values to other keys, before the leader hears of a failure.
    let writes = "OTHER.REPLICATE word ord INCR word; COPY word copy; OTHER.BREAK large ! FAIL; RENAME large moved; \
                  MULTI; SET a 1; OTHER.REPLICATE b 2 SET b 2 IFEQ; EXEC; \
                  SELECT 1; OTHER.REPLICATE far ar INCR far; MOVE far 0; SELECT 0; APPEND copy s";
    let writes: Vec<Vec<&str>> = writes.split(';').map(|line| line.split_whitespace().collect()).collect();
    connection.send_raw(&writes.iter().flat_map(|words| encode(words)).collect::<Vec<_>>()).expect("sent");
    writes
        .iter()
        .for_each(|words| assert!(!connection.receive().expect("a reply").is_error(""), "{words:?}"));
    site.heal();
    assert!(site.sum("raft_failed_commands") >= 8 && site.sum("raft_snapshots_received") == snapshots);
    site.cluster.transfer_from(leader);
    assert_eq!(site.cluster.client().run("GETRANGE moved -2 -1").text(), "x!");
    site.assert_everywhere("MGET word copy a b far", "word words 1 2 far");
}

#[test]
fn a_write_whose_keys_are_unknown_is_mended_by_a_snapshot() {
    let _serial = serial(seconds(240));
    let mut site = Site::start();
    let leader = site.cluster.serving_leader();
    run_all(&mut site.cluster.connect(leader), "OTHER.REPLICATE k seen SWAPDB 0 none");
    site.heal();
    site.assert_everywhere("GET k", "seen");
}

/// Valkey 9.1 drops the key `XX` from the `HSETEX` that it replicates.
#[test]
fn a_failed_write_that_names_another_key_is_mended_by_a_comparison() {
    let _serial = serial(seconds(240));
    let mut cluster =
        Cluster::start_with(&Options { server_arguments: Some(with_defects()), ..Options::default() });
    cluster.calm();
    let leader = cluster.serving_leader();
    // The value is too long to be logged with the write.
    run_all(&mut cluster.connect(leader), "SET word w; SETRANGE k 99999 x; OTHER.REPLICATE k kept INCR word");
    cluster.wait_converged();
    cluster.transfer_from(leader);
    assert_eq!(cluster.client().run("GETRANGE k -4 -1").text(), "kept");
}

#[test]
fn a_write_that_crashes_followers_is_not_executed_again() {
    let _serial = serial(seconds(240));
    let mut site = Site::start();
    for write in ["OTHER.BREAK k a CRASH", "MULTI; SET other 1; OTHER.BREAK k b ASSERT; EXEC"] {
        let leader = site.cluster.serving_leader();
        run_all(&mut site.cluster.connect(leader), write);
        for follower in (0..3).filter(|node| *node != leader) {
            site.cluster.server(follower).wait_exit();
        }
        (0..3).filter(|node| *node != leader).for_each(|node| site.cluster.restart(node));
        site.cluster.wait_converged();
        assert_eq!(site.cluster.running().len(), 3);
    }
    site.assert_everywhere("MGET k other", "ab 1");
}

/// A leader that stepped down under load would reload its dataset, and crash at the write itself.
#[test]
fn a_leader_stays_in_office_until_the_followers_that_its_write_has_crashed_are_back() {
    let _serial = serial(seconds(240));
    let mut cluster =
        Cluster::start_with(&Options { server_arguments: Some(with_defects()), ..Options::default() });
    let leader = cluster.serving_leader();
    let term = cluster.number(leader, "raft_current_term");
    let followers = (0..3).filter(|node| *node != leader);
    run_all(&mut cluster.connect(leader), "OTHER.BREAK k kept CRASH");
    followers.clone().for_each(|node| _ = cluster.server(node).wait_exit());
    let mut writer = cluster.connect(leader);
    writer.send(&["SET", "later", "1"]).expect("sent");
    let has_stepped_down = || cluster.field(leader, "raft_role") != "leader";
    assert!(!cluster::holds_within(seconds(3), has_stepped_down));
    assert!(cluster.connect(leader).run("RAFT.HEALTH CLUSTER").is_error("UNHEALTHY"));
    followers.for_each(|node| cluster.restart(node));
    assert!(writer.receive().expect("a reply").is_ok());
    cluster.wait_converged();
    assert_eq!(
        (cluster.number(leader, "raft_current_term"), cluster.number(leader, "raft_open_losses")),
        (term, 0)
    );
    cluster.transfer_from(leader);
    assert_eq!(cluster.client().run("GET k").text(), "kept");
}

#[test]
fn a_cluster_serves_after_a_loss_and_is_unhealthy_until_that_is_acknowledged() {
    let _serial = serial(seconds(240));
    let mut cluster = Cluster::start_with(&Options {
        server: Some(fetched_server("redis-8.8")),
        server_arguments: Some(with_defects()),
        ..Options::default()
    });
    let leader = cluster.serving_leader();
    // The value is too long to be logged with the write, and the leader cannot log it later, because it is paused.
    run_all(&mut cluster.connect(leader), "SETRANGE k 99996 kept; SET other 1");
    let mut connection = cluster.connect(leader);
    run_all(&mut connection, "MULTI; OTHER.REPLICATE k lost INCR k; CLIENT PAUSE 60000 WRITE");
    connection.send(&["EXEC"]).expect("sent");
    for follower in (0..3).filter(|node| *node != leader) {
        wait_reply(cluster.server_at(follower), "RAFT.HEALTH", "cannot execute INCR");
    }
    cluster.kill(leader);
    assert_eq!(cluster.client().repeat(&["GETRANGE", "k", "-4", "-1"]).text(), "kept");
    cluster.restart(leader);
    cluster.wait_converged();

    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.wait_converged();
    let health = wait_reply(cluster.server_at(leader), "RAFT.HEALTH CLUSTER", "answered writes may be lost");
    assert!(!health.concat().contains("'k'"), "any user may ask this: {health:?}");
    let status = wait_reply(cluster.server_at(leader), "RAFT.STATUS", "key 'k' of database 0");
    assert!(status.join(" ").contains("INCR (entry"), "{status:?}");
    assert!(
        cluster.connect(leader).run("RAFT.CLUSTER ACKNOWLEDGE 1").is_error("ERR there is no open loss 1")
    );
    paste(&status, "ACKNOWLEDGE");
    (0..3).for_each(|node| drop(wait_reply(cluster.server_at(node), "RAFT.HEALTH CLUSTER", "healthy")));
}

/// These are logs as release 0.6 has written them, and could not execute.
#[test]
fn a_lone_voter_starts_with_a_log_that_fails_wherever_that_stands_and_names_the_keys() {
    let _serial = serial(seconds(240));
    let mut cluster = lone_voter();
    for (losses, (commands, named)) in (1..).zip([
        ("MOVE text 99", "MOVE (entry"),
        ("MULTI; INCR text; BF.MADD filter 1; EXEC", "key 'filter' of database 0, key 'text'"),
        // The server refuses to queue this, and discards the transaction.
        ("MULTI; BF.MADD filter 1; GET; SET a 1; EXEC", "key 'a'"),
        ("RESTORE newer 0 newer-format ABSTTL REPLACE ABSTTL", "key 'newer'"),
        ("OTHER.BREAK crashing 1 CRASH", "key 'crashing'"),
    ]) {
        append(&mut cluster, &format!("SET text word; {commands}; SET last {losses}"));
        cluster.server(0).relaunch();
        if commands.ends_with("CRASH") {
            cluster.server(0).wait_exit();
            cluster.server(0).relaunch();
        }
        cluster.server(0).wait_ready();
        cluster.server(0).wait_leading();
        assert_eq!(cluster.connect(0).run("GET last").text(), losses.to_string(), "{commands}");
        wait_reply(cluster.server_at(0), "RAFT.STATUS", named);
        assert_eq!(cluster.number(0, "raft_open_losses"), losses, "{commands}");
    }
}

#[test]
fn what_valkey_has_misplaced_in_a_log_of_release_0_1_is_left_out_with_a_warning() {
    let _serial = serial(seconds(120));
    let mut cluster = lone_voter();
    // As Valkey 8.1 replicates two scripts of database 0 that find an expired key in database 1.
    let index = append(
        &mut cluster,
        "MSET moved 1 copied 2; MULTI; SELECT 1; UNLINK moved; move moved 1; SET a 3; EXEC; \
         MULTI; UNLINK copied; copy copied copied db 1 replace; SET b 4; EXEC; SELECT 0; MOVE copied 1",
    );
    cluster.restart(0);
    cluster.server(0).wait_leading();
    let mut connection = cluster.connect(0);
    run_all(&mut connection, "SELECT 1");
    assert_eq!(connection.run("MGET a b copied").text(), "3 4 2");
    assert_eq!(cluster.server(0).log_text().matches("a MOVE or COPY of the log is left out").count(), 2);
    run_all(&mut connection, "DEL a");
    let plan = ask(&cluster, 0, &format!("RAFT.RESTORE ENTRY {index}"));
    assert!(!plan.is_error(""), "{plan}");
}

#[test]
fn a_command_that_the_server_lacks_is_skipped_only_if_the_setting_says_so() {
    let _serial = serial(seconds(120));
    let mut cluster = lone_voter();
    append(&mut cluster, "NEWER k; SET last 1");
    cluster.restart(0);
    wait_reply(cluster.server_at(0), "RAFT.HEALTH", "NEWER (entry 3), as it lacks a command");
    assert!(cluster.connect(0).run("GET last").is_error(""));
    cluster.kill(0);
    let mut arguments = cluster.server(0).setup().module.clone().expect("a module");
    arguments.push("skip-failing-commands=yes".into());
    cluster.server(0).set_module_arguments(arguments);
    cluster.restart(0);
    cluster.server(0).wait_leading();
    assert_eq!(cluster.connect(0).run("GET last").text(), "1");
    wait_reply(cluster.server_at(0), "RAFT.STATUS", "no node could execute NEWER");
}

#[test]
fn a_restore_refuses_a_moment_that_lacks_a_failed_write_unless_the_setting_says_otherwise() {
    let _serial = serial(seconds(120));
    let mut cluster = lone_voter();
    // The next command replaces the key, so nothing is lost. The record of that comes after this entry.
    let index = append(&mut cluster, "SET text word; INCR text; SET text 1");
    cluster.restart(0);
    cluster.server(0).wait_leading();
    let mut connection = cluster.connect(0);
    assert_eq!(
        (connection.run("GETDEL text").text(), cluster.number(0, "raft_open_losses")),
        ("1".into(), 0)
    );
    for skips in ["no", "yes"] {
        run_all(&mut connection, &format!("CONFIG SET raft.skip-failing-commands {skips}"));
        let plan = ask(&cluster, 0, &format!("RAFT.RESTORE ENTRY {index}"));
        assert_eq!(plan.is_error(""), skips == "no", "{plan}");
        assert_eq!(plan.text().contains("refused a logged 'incr'"), skips == "no", "{plan}");
    }
}

#[test]
fn valkey_follows_without_ping_and_select() {
    let _serial = serial(seconds(120));
    let setup = || {
        let setup = Setup { server: Some(fetched_server("valkey-9.1")), ..Setup::with_module() };
        cluster::CALM.into_iter().fold(setup, Setup::module_argument)
    };
    let leader = Server::start(setup());
    assert!(leader.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    leader.wait_leading();
    run_all(&mut leader.connect(), "MULTI; SET a 1; SET b 2; EXEC");
    let follower = Server::spawn(setup().server_arguments(&without("PING SELECT")));
    wait_for("the server", PATIENCE, || follower.log_text().contains("Ready to accept connections"));
    let mut connection = follower.connect();
    run_all(&mut connection, &format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", leader.port()));
    wait_for("its vote", PATIENCE, || follower.field("raft_is_voting") == "yes");
    run_all(&mut leader.connect(), "SET c 3");
    wait_for("the writes", PATIENCE, || connection.run("RAFT.DEBUG EXEC MGET a b c").text() == "1 2 3");
    wait_for("a PING of the idle feed", PATIENCE, || {
        connection.run("CLIENT LIST TYPE master").text().contains("cmd=replconf")
    });
    assert!(connection.run("PING").is_error("ERR unknown command"));
    run_all(&mut leader.connect(), "SELECT 1; SET d 4");
    wait_for("the snapshot that has database 1", PATIENCE, || {
        follower.field("raft_snapshots_received") == "1"
    });
    wait_reply(&follower, "RAFT.HEALTH", "ready");
    run_all(&mut leader.connect(), "SELECT 1; SET d 5");
    wait_reply(&follower, "RAFT.HEALTH", "as it lacks a command");
    run_all(&mut leader.connect(), "SET committed 1");
}
