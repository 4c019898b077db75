//! Data on its way out: stock replicas and `redis-cli --rdb` at `raft.replication-port`, and the dataset of a past time.

use crate::membership::remove_amid_elections;
use cluster::damage::raftlog_tool;
use cluster::load::{Load, noise};
use cluster::machine::{Machine, in_private_network};
use cluster::{Cluster, Connection, Fault, Options, PATIENCE, Server, Setup, Value};
use cluster::{
    fetched_server, full_run, holds_within, is_native, millis, parse_info, seconds, serial, wait_for,
};
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

fn start(size: usize, arguments: &[&str]) -> Cluster {
    let module_arguments =
        ["log-segment-size=64kb"].iter().chain(arguments).map(|it| it.to_string()).collect();
    Cluster::start_with(&Options {
        size,
        proxied: true,
        replication: true,
        module_arguments,
        ..Options::default()
    })
}

fn follow(replica: &Server, node: &Server) {
    assert!(
        replica
            .connect()
            .run(&format!("REPLICAOF 127.0.0.1 {}", node.replication_port()))
            .text()
            .starts_with("OK")
    );
}

fn replica_of(node: &Server) -> Server {
    let replica = Server::start(Setup::plain());
    follow(&replica, node);
    replica
}

/// Waits until the replica is at the node's offset, where both must have the same dataset.
fn assert_equal(replica: &Server, cluster: &mut Cluster, node: usize) {
    let digest = cluster.wait_converged();
    wait_for("the node's offset", PATIENCE, || {
        let info = parse_info(
            &Connection::open(cluster.server_at(node).replication_port()).unwrap().run("INFO").text(),
        );
        ["master_replid", "master_repl_offset"]
            .iter()
            .all(|name| info.get(*name) == Some(&replica.field(name)))
    });
    assert_eq!(replica.connect().run("DEBUG DIGEST").text(), digest);
    assert_eq!(replica.libraries(), cluster.server_at(node).libraries());
    assert_eq!(replica.field("unexpected_error_replies"), "0");
}

fn full_syncs(replica: &Server) -> usize {
    replica.log_text().matches("Full resync from").count()
}

/// Runs `redis-cli --rdb`. The error is what it printed.
fn back_up(port: u16, file: &Path, options: &str) -> Result<(), String> {
    let mut command = Command::new("redis-cli");
    command.args(["-p", &port.to_string()]).args(options.split_whitespace()).arg("--rdb").arg(file);
    let output = command.output().expect("redis-cli");
    output.status.success().then_some(()).ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn stock_replicas_go_on_at_any_node_through_failovers_snapshots_and_removals() {
    let _serial = serial(seconds(300));
    let mut cluster = start(3, &["log-max-file-size=200kb", "log-keep-size=4mb"]);
    // Both can load the dumps of Redis 7.0.
    let newer = if is_native(&mut cluster.connect(0)) { vec![] } else { vec!["redis-8.8", "valkey-9.1"] };
    let servers = newer.into_iter().map(fetched_server).map(Some).chain([None]);
    let replicas: Vec<_> = servers.map(|server| Server::start(Setup { server, ..Setup::plain() })).collect();
    let in_database_3 =
        ["EVAL", "redis.call('SELECT',3) redis.call('INCR','n') redis.call('SET','t',1,'EX',9999)", "0"];
    let load = Load::start(&cluster.ports(), 2);
    for round in 0..if full_run() { 10 } else { 3 } {
        cluster.client().repeat(&in_database_3);
        let leader = cluster.leader();
        for replica in &replicas {
            follow(replica, cluster.server_at(leader));
            wait_for("the link", PATIENCE, || replica.field("master_link_status") == "up");
        }
        load.wait_for_more(200);
        wait_for("a snapshot", PATIENCE, || cluster.connect(leader).run("RAFT.DEBUG COMPACT").is_ok());
        if round % 3 == 2 {
            wait_for("a hand-over", PATIENCE, || cluster.client().run("RAFT.TRANSFER_LEADER").is_ok());
        } else {
            cluster.kill(leader);
            load.wait_for_more(50);
            cluster.restart(leader);
        }
        cluster.wait_voting(3);
    }
    let (report, newcomer) = (load.stop(), cluster.grow());
    assert!(cluster.join(newcomer, 0).is_ok());
    cluster.wait_voting(4);
    for replica in &replicas {
        follow(replica, cluster.server_at(0));
        assert_equal(replica, &mut cluster, 0);
    }
    remove_amid_elections(cluster.ports(), &cluster.id(0).to_string());
    wait_for("the removed node to drop its replicas", PATIENCE, || {
        replicas[0].field("master_link_status") == "down"
    });
    cluster.kill(0);
    cluster.client().repeat(&in_database_3);
    for replica in &replicas {
        follow(replica, cluster.server_at(newcomer));
        assert_equal(replica, &mut cluster, newcomer);
        assert_eq!(full_syncs(replica), 1, "{}", replica.log_text());
        let mut connection = replica.connect();
        report.verify(&mut |command| connection.call(command).unwrap());
    }
}

#[test]
fn nothing_uncommitted_reaches_a_replica_and_a_lone_node_gives_no_backup() {
    let _serial = serial(seconds(120));
    let mut cluster = start(3, &["election-timeout=3000"]);
    cluster.client().run("SET key committed");
    let (ids, leader, home) = (cluster.ids(), cluster.leader(), tempfile::tempdir().unwrap());
    let replica = replica_of(cluster.server_at(leader));
    assert_equal(&replica, &mut cluster, leader);
    cluster.isolate(&ids, leader, Fault::Stall);
    assert!(!cluster.connect(leader).call(&["SET", "key", "doomed"]).is_ok_and(|reply| reply.is_ok()));
    let refusal =
        back_up(cluster.server_at(leader).replication_port(), &home.path().join("dump.rdb"), "").unwrap_err();
    assert!(refusal.contains("hears no leader"), "{refusal}");
    assert_eq!(replica.connect().run("GET key").text(), "committed");
    cluster.leader();
    cluster.proxy().heal_all();
    cluster.client().run("SET other value");
    assert_equal(&replica, &mut cluster, leader);
    assert_eq!(full_syncs(&replica), 1);
}

#[test]
fn a_stream_continues_at_any_byte() {
    let _serial = serial(seconds(120));
    let cluster = start(1, &[]);
    let port = cluster.server_at(0).replication_port();
    cluster.client().repeat(&["EVAL", "redis.call('SET','a',1) redis.call('SET','b',2)", "0"]);
    let info = parse_info(&Connection::open(port).unwrap().run("INFO").text());
    let end: usize = info["master_repl_offset"].parse().unwrap();
    let read_from = |offset: usize| {
        use std::io::{Read, Write};
        let mut socket = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
        write!(socket, "PSYNC {} {}\r\n", info["master_replid"], offset + 1).unwrap();
        let bytes =
            std::io::BufReader::new(socket).bytes().map(Result::unwrap).skip_while(|byte| *byte == b'\n');
        String::from_utf8(bytes.take(11 + end - offset).collect())
            .unwrap()
            .strip_prefix("+CONTINUE\r\n")
            .unwrap()
            .to_owned()
    };
    let whole = read_from(0);
    assert!(whole.contains("MULTI"), "{whole}");
    for offset in [1, 106, 107, 108, end - 30, end - 1, end] {
        assert_eq!(read_from(offset), whole[offset..]);
    }
}

#[test]
fn only_a_user_with_the_right_to_psync_gets_data() {
    let _serial = serial(seconds(120));
    let cluster = start(1, &[]);
    let (mut admin, port) = (cluster.connect(0), cluster.server_at(0).replication_port());
    cluster.client().run("SET key value");
    let refusal = back_up(cluster.port(0), &cluster.log_directory(0).with_file_name("copy"), "").unwrap_err();
    assert!(refusal.contains(&format!("connect to port {port}")), "{refusal}");
    for line in [
        "ACL SETUSER copier on >a +psync",
        "ACL SETUSER app on >b ~* +@all -psync",
        "ACL SETUSER wide on >d ~* +@all -acl",
        "CONFIG SET requirepass c",
    ] {
        assert!(admin.run(line).is_ok());
    }
    for (login, error) in [
        ("PING", "NOAUTH"),
        ("AUTH wrong", "WRONGPASS"),
        ("AUTH copier b", "WRONGPASS"),
        ("AUTH app b", "NOPERM"),
        ("AUTH wide d", "NOPERM"),
    ] {
        let mut connection = Connection::open(port).unwrap();
        connection.run(login);
        for line in ["PSYNC ? -1", "SYNC", "INFO"] {
            assert!(connection.run(line).is_error(error), "{login}, {line}");
        }
        assert!(connection.run("GET key").is_error("ERR this is raft.replication-port"));
        connection.send_raw(b"*1\r\n$99999999\r\n").unwrap();
        assert!(connection.receive().unwrap().is_error("ERR Protocol error"));
    }
    let replica = Server::start(Setup::plain().server_arguments("--masteruser copier --masterauth a"));
    follow(&replica, cluster.server_at(0));
    wait_for("the data", PATIENCE, || replica.connect().run("GET key").text() == "value");
    admin.run("ACL DELUSER copier");
    wait_for("the end of the stream", PATIENCE, || replica.field("master_link_status") == "down");
}

#[test]
fn protected_mode_covers_the_port() {
    let _serial = serial(seconds(120));
    in_private_network("protected_mode_covers_the_port", || {
        let node = Server::start(Setup::on_machine(Machine::new(1)).with_replication_port());
        let ask = || {
            Connection::open_at((node.address().ip(), node.replication_port()).into()).unwrap().run("SYNC")
        };
        assert!(ask().is_error("NOMASTERLINK this node is not a member"));
        assert!(node.connect().run("CONFIG SET protected-mode yes").is_ok());
        assert!(ask().is_error("DENIED"));
    });
}

#[test]
fn the_port_talks_tls_where_nodes_do() {
    let _serial = serial(seconds(120));
    let authority = crate::certificates::Authority::new();
    let tls = |name| crate::certificates::settings(&authority.issue(name), cluster::free_port());
    let node = Server::start(
        Setup::with_module()
            .with_replication_port()
            .module_argument("tls-enabled=yes")
            .server_arguments(&tls("node")),
    );
    node.connect().run("RAFT.CLUSTER INIT");
    assert!(Connection::open(node.replication_port()).unwrap().run("SYNC").is_error("ERR TLS only"));
    // A server outside any cluster is a replica like any other.
    let replica = Server::start(
        Setup::with_module()
            .module_argument("tls-enabled=yes")
            .server_arguments(&tls("replica"))
            .server_arguments("--tls-replication yes"),
    );
    for key in ["in the dump", "in the stream"] {
        wait_for("a write", PATIENCE, || {
            node.connect().call(&["SET", key, &noise(1, 3 << 20)]).unwrap().is_ok()
        });
        follow(&replica, &node);
        wait_for(key, PATIENCE, || {
            replica.connect().call(&["STRLEN", key]).unwrap() == Value::Integer(3 << 20)
        });
    }
    assert_eq!(full_syncs(&replica), 1);
}

#[test]
fn a_replica_that_is_too_slow_is_cut_off_and_starts_over() {
    let _serial = serial(seconds(180));
    let mut cluster = start(1, &["log-max-file-size=1mb", "log-fsync=no"]);
    let mut client = cluster.client();
    client.run("SET key value");
    let mut replica = replica_of(cluster.server_at(0));
    assert_equal(&replica, &mut cluster, 0);
    replica.pause();
    let value = "x".repeat(1 << 20);
    (0..64).for_each(|_| drop(client.repeat(&["SET", "key", &value])));
    // The log keeps its last timestamp, so a later write must bring a new one.
    let last = cluster.last_index(0);
    wait_for("a purged log", PATIENCE, || {
        client.repeat(&["SET", "key", &value]);
        assert!(client.run("RAFT.DEBUG COMPACT").is_ok());
        cluster.number(0, "raft_current_index") >= last + cluster.number(0, "raft_log_entries")
    });
    replica.resume();
    assert_equal(&replica, &mut cluster, 0);
    assert_eq!((cluster.number(0, "raft_external_too_slow"), full_syncs(&replica)), (1, 2));
    assert!(cluster.server_at(0).log_text().contains("is too slow, and was cut off"));
}

#[test]
fn each_node_gives_a_consistent_backup_while_leadership_moves() {
    let _serial = serial(seconds(180));
    let mut cluster = start(3, &[]);
    let load = Load::start(&cluster.ports(), 1);
    for node in 0..3 {
        let (home, port) = (tempfile::tempdir().unwrap(), cluster.server_at(node).replication_port());
        cluster.client().run(&format!("SET round {node}"));
        load.wait_for_more(100);
        wait_for("the write", PATIENCE, || cluster.local(node, "GET round").text() == node.to_string());
        std::thread::scope(|scope| {
            scope.spawn(|| cluster.client().run("RAFT.TRANSFER_LEADER"));
            back_up(port, &home.path().join("dump.rdb"), "").unwrap();
        });
        let restored = Server::start(Setup::plain().directory(home.path()));
        assert!(holds_within(PATIENCE, || restored.connect().run("GET round").text() == node.to_string()));
    }
    cluster.finish(load);
}

#[test]
fn the_dataset_of_a_past_second_comes_back_in_a_plain_server_and_a_new_cluster() {
    let _serial = serial(seconds(180));
    let cluster = start(1, &["log-keep-size=1gb"]);
    let (home, mut client) = (tempfile::tempdir().unwrap(), cluster.client());
    let next_second = || {
        let second = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
        while UNIX_EPOCH.elapsed().unwrap().as_secs() < second {
            std::thread::sleep(millis(5));
        }
        format!("@{second}")
    };
    let (backup, log, too_early) = (home.path().join("backup"), cluster.log_directory(0), next_second());
    client.run("RPUSH list before-the-backup");
    back_up(cluster.server_at(0).replication_port(), &backup, "").unwrap();
    (0..50).for_each(|number| drop(client.repeat(&["RPUSH", "list", &noise(number, 10_000)])));
    let (digest, chosen) = (cluster.digest(0), next_second());
    client.run("FLUSHALL");
    assert!(client.run("RAFT.DEBUG COMPACT").is_ok());

    // `redis-cli --rdb -` leaves the mark of the transfer after the dump.
    std::fs::write(&backup, [std::fs::read(&backup).unwrap(), vec![b'7'; 40]].concat()).unwrap();
    let export = |until: &str| {
        raftlog_tool(&["export", "--until", until, "--base", backup.to_str().unwrap(), log.to_str().unwrap()])
    };
    assert!(String::from_utf8_lossy(&export(&too_early).stderr).contains("take an older backup"));
    std::fs::write(home.path().join("appendonly.aof"), export(&chosen).stdout).unwrap();
    let plain = Server::start(
        Setup::plain()
            .directory(home.path())
            .server_arguments("--appendonly yes --repl-diskless-sync-delay 0"),
    );
    wait_for("the dataset of that time", PATIENCE, || plain.connect().run("DEBUG DIGEST").text() == digest);
    let node = Server::start(Setup::with_module());
    assert!(node.connect().run(&format!("REPLICAOF 127.0.0.1 {}", plain.port())).is_ok());
    wait_for("a new cluster", PATIENCE, || node.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    assert_eq!(node.connect().run("DEBUG DIGEST").text(), digest);

    let whole = std::fs::read(&backup).unwrap();
    let other = start(1, &[]);
    for (port, reason) in [
        (plain.port(), "does not name its entry"),
        (other.server_at(0).replication_port(), "of another cluster"),
    ] {
        std::fs::remove_file(&backup).unwrap(); // redis-cli would leave the end of a longer file
        back_up(port, &backup, "").unwrap();
        let refused = export(&chosen);
        assert!(
            refused.stdout.is_empty() && String::from_utf8_lossy(&refused.stderr).contains(reason),
            "{refused:?}"
        );
    }
    std::fs::write(&backup, &whole[..whole.len() - 41]).unwrap();
    let refused = export(&chosen);
    assert_eq!((refused.status.code(), refused.stdout.len()), (Some(1), 0));
}

/// The former cluster's id is given to `INIT` after a restore, and to two recoveries of one log.
#[test]
fn a_replica_starts_over_in_another_history_with_the_same_cluster_id() {
    let _serial = serial(seconds(120));
    let mut node = Server::start(Setup::with_module().with_replication_port());
    let (log, replica) = (node.directory().join("raftlog"), Server::start(Setup::plain()));
    let (backup, id) = (node.directory().join("backup"), |digit: &str| digit.repeat(32));
    let copy = |from: &Path, to: &Path| {
        assert!(Command::new("cp").arg("-r").args([from, to]).status().unwrap().success())
    };
    for history in 1..=4 {
        // The replica returns only when the new history has passed its offset.
        assert!(replica.connect().run("REPLICAOF 127.0.0.1 0").is_ok());
        node.kill();
        if history == 3 {
            copy(&log, &backup);
        }
        if history > 1 {
            std::fs::remove_dir_all(&log).unwrap();
        }
        if history >= 3 {
            copy(&backup, &log);
            let new_id = format!("--new-cluster-id={}", id("b"));
            let output = raftlog_tool(&["recover", "--single", "--apply", &new_id, log.to_str().unwrap()]);
            assert_eq!(output.status.code(), Some(6), "{output:?}");
        }
        node.restart();
        if history < 3 {
            assert!(node.connect().run(&format!("RAFT.CLUSTER INIT {}", id("a"))).text().starts_with("OK"));
        }
        node.wait_leading();
        assert!(node.connect().run(&format!("SET {history} {}", "v".repeat(1000 * history))).is_ok());
        follow(&replica, &node);
        wait_for("the link", PATIENCE, || replica.field("master_link_status") == "up");
        assert_eq!(full_syncs(&replica), history, "{}", replica.log_text());
    }
}
