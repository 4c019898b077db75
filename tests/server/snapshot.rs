//! Snapshots on real servers: made, restarted from, sent to followers; members, data types and the user's own dumps
//! survive them.

mod growth;
mod unloadable;

use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster::damage::{assert_clean, flip_bit, segments};
use cluster::load::{Load, noise};
use cluster::{Cluster, Connection, Fault, Options, Value, millis, require, seconds, serial, wait_for};

/// A cluster whose logs have small segments, and are compacted by themselves beyond `max_bytes`.
fn options(size: usize, max_bytes: u64) -> Options {
    let module_arguments =
        vec!["log-segment-size=65536".to_string(), format!("log-max-file-size={max_bytes}")];
    Options { size, module_arguments, ..Options::default() }
}

/// A cluster whose leader stays, where elections would confuse what is tested.
fn calm(options: &Options) -> Cluster {
    let mut cluster = Cluster::start_with(options);
    cluster.calm();
    cluster
}

const NEVER: u64 = 1 << 40;
/// For one test, and for one condition: the machine may be busy with other things.
const LIMIT: Duration = seconds(300);
const PATIENCE: Duration = seconds(60);

/// Something of every type, in two databases, with and without a time to live.
fn fill(connection: &mut Connection) {
    // First: DEBUG DIGEST does not see it. Whose digest shows what was written behind it has it, too.
    let code = "#!lua name=library\nredis.register_function('answer', function() return 42 end)";
    let loaded = connection.call(&["FUNCTION", "LOAD", code]).expect("an answer");
    assert_eq!(loaded.text(), "library");
    for line in [
        "SET string value",
        "SET volatile value PX 900000",
        "RPUSH list a b c",
        "SADD set a b c",
        "SADD integers 1 2 3",
        "HSET hash a 1 b 2",
        "ZADD sorted 1 a 2 b",
        "PFADD log a b c",
        "SETBIT bits 100 1",
        "GEOADD places 13.36 38.11 Palermo",
        "XADD stream 1-1 field value",
        "XADD stream 2-1 field value",
        "XGROUP CREATE stream group 0",
        "XREADGROUP GROUP group reader COUNT 1 STREAMS stream >",
        "SELECT 3",
        "SET elsewhere value",
        "EXPIRE elsewhere 1000",
        "SELECT 0",
    ] {
        let reply = connection.run(line);
        assert!(!reply.is_error(""), "{line}: {reply}");
    }
}

/// What `fill` has left, as this node's own dataset has it.
fn check_filled(cluster: &Cluster, node: usize) {
    let local = |line: &str| cluster.local(node, line).text();
    assert_eq!(local("GET string"), "value");
    assert_eq!(cluster.local(node, "LRANGE list 0 -1").array().len(), 3);
    assert_eq!(cluster.local(node, "XPENDING stream group").array()[0].integer(), 1);
    let left_ms = cluster.local(node, "PTTL volatile").integer();
    assert!(left_ms > 500_000 && left_ms <= 900_000, "{left_ms} ms to live");
    let mut connection = cluster.connect(node);
    let info = connection.run("INFO keyspace").text();
    assert!(info.contains("db3:keys=1,expires=1"), "{info}");
    assert_eq!(cluster.local(node, "FUNCTION LIST").array().len(), 1);
}

fn compact(cluster: &Cluster, node: usize) {
    // It is refused while another snapshot is under way in vain.
    wait_for("a compacted log", PATIENCE, || {
        let reply = cluster.connect(node).run("RAFT.DEBUG COMPACT");
        println!("COMPACT on node {node}: {reply}");
        reply.is_ok()
    });
}

fn write_keys(connection: &mut Connection, from: usize, count: usize) {
    for at in from..from + count {
        let key = format!("key:{}", at % 500);
        let reply = connection.call(&["SET", &key, &format!("{at}:{}", "v".repeat(500))]).expect("an answer");
        assert!(reply.is_ok(), "{reply}");
    }
}

/// Names of the server's directory that a snapshot may have left there.
fn dumps(directory: &Path) -> Vec<String> {
    let names = std::fs::read_dir(directory).expect("list");
    let names = names.map(|item| item.expect("list").file_name().to_string_lossy().into_owned());
    names.filter(|name| name.ends_with(".rdb")).collect()
}

#[test]
fn a_node_alone_compacts_its_log_and_restarts_from_the_snapshot() {
    let _serial = serial(LIMIT);
    let mut cluster = Cluster::start_with(&options(1, NEVER));
    let mut connection = cluster.connect(0);
    fill(&mut connection);
    write_keys(&mut connection, 0, 1000);
    compact(&cluster, 0);
    let info = cluster.info(0);
    assert_eq!(info["raft_snapshots_created"], "1", "{info:?}");
    assert_eq!(info["raft_snapshot_last_idx"], info["raft_commit_index"]);
    let entries: u64 = info["raft_log_entries"].parse().expect("a number");
    assert!(entries < 500, "{entries} entries are left in the log");
    assert_eq!(dumps(cluster.server(0).directory()), [""; 0], "nothing is left beside the user's dumps");
    for round in 0..2 {
        write_keys(&mut cluster.connect(0), 1000 + 10 * round, 10);
        let before = cluster.digest(0);
        cluster.kill(0);
        cluster.restart(0);
        cluster.leader();
        assert_eq!(cluster.wait_converged(), before);
        check_filled(&cluster, 0);
        let id = cluster.id(0);
        compact(&cluster, 0);
        assert_eq!(cluster.id(0), id, "members survive a snapshot of a snapshot");
    }
    compact(&cluster, 0);
    assert_eq!(cluster.number(0, "raft_snapshots_created"), 1, "nothing new, no new snapshot");
}

#[test]
fn leaders_and_followers_compact_while_clients_write() {
    let _serial = serial(LIMIT);
    let mut cluster = calm(&options(3, 300_000));
    let leader = cluster.leader();
    fill(&mut cluster.connect(leader));
    let load = Load::start(&cluster.ports(), 4);
    for count in 1..=3 {
        for node in 0..3 {
            load.wait_until("the next snapshot", || {
                let made = |info: &cluster::Info| info["raft_snapshots_created"].parse().unwrap_or(0);
                cluster.try_info(node).is_ok_and(|info| made(&info) >= count)
            });
        }
    }
    let report = load.stop();
    assert_eq!(cluster.leader(), leader, "nobody lost leadership over it");
    for node in 0..3 {
        // One is for a node that stood still until the log was twice too long.
        let received = cluster.number(node, "raft_snapshots_received");
        assert!(received <= 1, "node {node} has followed all the time, and received {received} snapshots");
    }
    cluster.wait_converged();
    cluster.verify(&report);
    for node in 0..3 {
        check_filled(&cluster, node);
        let entries = cluster.number(node, "raft_log_entries");
        assert!(entries < cluster.number(node, "raft_current_index"), "node {node} holds {entries} entries");
        // One more compaction may be under way.
        wait_for(&format!("node {node} to leave no dump behind"), PATIENCE, || {
            dumps(cluster.server(node).directory()).is_empty()
        });
    }
    for node in 0..3 {
        cluster.kill(node);
    }
    for node in 0..3 {
        cluster.restart(node);
    }
    cluster.leader();
    cluster.wait_converged();
    cluster.verify(&report);
    (0..3).for_each(|node| check_filled(&cluster, node));
}

#[test]
fn a_follower_that_was_away_comes_back_by_a_snapshot_and_then_entries() {
    let _serial = serial(LIMIT);
    let mut cluster = calm(&options(3, 150_000));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    fill(&mut cluster.connect(leader));
    cluster.kill(follower);
    let load = Load::start(&cluster.ports(), 4);
    let created = cluster.number(leader, "raft_snapshots_created");
    load.wait_until("several compactions", || {
        cluster.number(leader, "raft_snapshots_created") >= created + 4
    });
    cluster.restart(follower);
    wait_for("a snapshot from the leader", PATIENCE, || {
        cluster.try_info(follower).is_ok_and(|info| info["raft_snapshots_received"] != "0")
    });
    wait_for("entries after it", PATIENCE, || {
        cluster.try_info(follower).is_ok_and(|info| {
            let applied: u64 = info["raft_last_applied_index"].parse().expect("a number");
            let snapshot: u64 = info["raft_snapshot_last_idx"].parse().unwrap_or(u64::MAX);
            info["raft_state"] == "up" && applied > snapshot
        })
    });
    let report = load.stop();
    cluster.wait_converged();
    check_filled(&cluster, follower);
    cluster.verify_on(follower, &report);
    let received = cluster.number(follower, "raft_snapshots_received");
    assert!(received <= 5, "{received} snapshots: it went round in circles");
    cluster.kill(leader);
    cluster.leader();
    cluster.verify(&report);
}

#[test]
fn a_new_member_is_brought_a_snapshot_and_keeps_its_members_over_a_restart() {
    let _serial = serial(LIMIT);
    let mut cluster = Cluster::start_apart(&options(3, NEVER));
    assert!(cluster.connect(0).run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    cluster.server(0).wait_leading();
    fill(&mut cluster.connect(0));
    write_keys(&mut cluster.connect(0), 0, 1000);
    compact(&cluster, 0);
    for node in 1..3 {
        let joined = cluster.join(node, 0);
        assert!(joined.is_ok(), "{joined}");
    }
    cluster.wait_voting(3);
    cluster.wait_converged();
    for node in 1..3 {
        assert_eq!(cluster.number(node, "raft_snapshots_received"), 1);
        check_filled(&cluster, node);
    }
    (0..3).for_each(|node| compact(&cluster, node));
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.wait_voting(3);
    cluster.wait_converged();
    (0..3).for_each(|node| check_filled(&cluster, node));
}

#[test]
fn init_makes_the_servers_data_the_first_snapshot() {
    let _serial = serial(LIMIT);
    let server_arguments = Some("--dbfilename own.rdb".to_string());
    let mut cluster = Cluster::start_apart(&Options { size: 2, server_arguments, ..options(2, NEVER) });
    // Data from before the module: a plain server's dump, which this one loads at start.
    cluster.server(0).kill();
    let path = cluster.server(0).directory().join("own.rdb");
    let plain = cluster::Server::start(cluster::Setup::plain().server_arguments("--dbfilename own.rdb"));
    let mut connection = plain.connect();
    fill(&mut connection);
    assert!(connection.run("SAVE").is_ok());
    std::fs::copy(plain.directory().join("own.rdb"), &path).expect("copy");
    cluster.restart(0);
    assert!(cluster.connect(0).run("GET string").is_error("NOCLUSTER"));
    let created = cluster.connect(0).run("RAFT.CLUSTER INIT");
    assert!(created.text().starts_with("OK"), "{created}");
    wait_for("the data", PATIENCE, || cluster.connect(0).run("GET string").text() == "value");
    check_filled(&cluster, 0);
    assert_eq!(cluster.info(0)["raft_snapshot_last_idx"], "1");
    write_keys(&mut cluster.connect(0), 0, 10);
    let joined = cluster.join(1, 0);
    assert!(joined.is_ok(), "{joined}");
    cluster.wait_voting(2);
    cluster.wait_converged();
    check_filled(&cluster, 1);
    (0..2).for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| cluster.restart(node));
    cluster.wait_voting(2);
    cluster.wait_converged();
    (0..2).for_each(|node| check_filled(&cluster, node));
}

#[test]
fn a_users_own_dumps_and_their_name_are_not_touched() {
    let _serial = serial(LIMIT);
    let mut cluster = Cluster::start_with(&options(1, NEVER));
    let mut connection = cluster.connect(0);
    write_keys(&mut connection, 0, 10);
    let name = connection.run("CONFIG GET dbfilename").array()[1].text();
    assert!(connection.run("SAVE").is_ok());
    let own = cluster.server(0).directory().join(&name);
    let before = std::fs::read(&own).expect("the user's dump");
    write_keys(&mut connection, 10, 10);
    compact(&cluster, 0);
    assert_eq!(std::fs::read(&own).expect("the user's dump"), before);
    assert_eq!(connection.run("CONFIG GET dbfilename").array()[1].text(), name);
    wait_for("the server to be free for a dump", PATIENCE, || {
        std::thread::sleep(millis(50));
        connection.run("BGSAVE").text().starts_with("Background saving started")
    });
    write_keys(&mut connection, 20, 10);
    wait_for("the user's dump", PATIENCE, || {
        connection.run("INFO persistence").text().contains("rdb_bgsave_in_progress:0")
    });
    compact(&cluster, 0);
    assert_ne!(std::fs::read(&own).expect("the user's dump"), before);
}

#[test]
fn kill_9_at_any_moment_of_a_compaction_or_an_installation_loses_nothing() {
    let _serial = serial(LIMIT);
    let mut cluster = Cluster::start_with(&options(3, 60_000));
    let load = Load::start(&cluster.ports(), 4);
    load.wait_for_more(300);
    // Compactions come one after the other: a kill at a random moment is a kill at some step of one.
    for round in 0..cluster::fault_rounds() as u64 {
        let node = if round % 3 == 2 { cluster.leader() } else { cluster.follower() };
        let created = cluster.number(node, "raft_snapshots_created");
        load.wait_until("the next compaction", || {
            cluster.try_info(node).is_ok_and(|info| {
                info["raft_snapshot_in_progress"] == "yes"
                    || info["raft_snapshots_created"].parse::<i64>().is_ok_and(|count| count > created)
            })
        });
        std::thread::sleep(millis(round * 7 % 60));
        cluster.kill(node);
        load.wait_for_more(300);
        cluster.restart(node);
        // It needs a snapshot by now; every other time it is killed while it takes it over, too.
        if round % 2 == 0 {
            std::thread::sleep(millis(40 + round * 13 % 120));
            cluster.kill(node);
            cluster.restart(node);
        }
        load.wait_for_more(100);
    }
    let report = load.stop();
    cluster.wait_converged();
    cluster.verify(&report);
    for node in 0..3 {
        cluster.verify_on(node, &report);
        // A compaction may still be under way. What children that died with the server have half-written is removed when it is a
        // minute old.
        wait_for(&format!("node {node} to leave no dump behind"), PATIENCE, || {
            dumps(cluster.server(node).directory()).iter().all(|name| name.starts_with("temp-"))
        });
    }
}

#[test]
fn a_large_snapshot_goes_on_after_the_link_was_cut_and_disturbs_nobody() {
    let _serial = serial(LIMIT);
    let mut cluster = calm(&Options { proxied: true, ..options(3, 1_000_000) });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (ids, term) = (cluster.ids(), cluster.number(leader, "raft_current_term"));
    cluster.kill(follower);
    let mut connection = cluster.connect(leader);
    for at in 0..200u64 {
        let value = noise(at, 20_000);
        assert!(connection.call(&["SET", &format!("large:{at}"), &value]).expect("an answer").is_ok());
    }
    compact(&cluster, leader);
    cluster.restart(follower);
    for _ in 0..4 {
        std::thread::sleep(millis(150));
        cluster.isolate(&ids, follower, Fault::Cut);
        std::thread::sleep(millis(100));
        cluster.proxy().heal_all();
    }
    wait_for("the snapshot", PATIENCE, || {
        cluster.try_info(follower).is_ok_and(|info| info["raft_snapshots_received"] == "1")
    });
    cluster.wait_converged();
    assert_eq!(cluster.leader(), leader);
    assert_eq!(cluster.number(leader, "raft_current_term"), term, "no election");
}

/// A child of the server is at work on a dump.
fn writes_a_dump(connection: &mut Connection) -> bool {
    let info = connection.run("INFO persistence").text();
    info.contains("rdb_bgsave_in_progress:1") || info.contains("module_fork_in_progress:1")
}

/// A backup script waits for `LASTSAVE` to move, and then copies the user's dump.
#[test]
fn a_snapshot_is_no_save_of_the_user() {
    let _serial = serial(LIMIT);
    let mut cluster = Cluster::start_with(&options(1, NEVER));
    let mut connection = cluster.connect(0);
    write_keys(&mut connection, 0, 200);
    let started = connection.run("LASTSAVE").integer();
    wait_for("the next second", PATIENCE, || connection.run("TIME").array()[0].text() != started.to_string());
    compact(&cluster, 0);
    assert_eq!(connection.run("LASTSAVE").integer(), started);
    assert!(connection.run("INFO persistence").text().contains("rdb_saves:0"));
    // The server leaves the file of a module's child behind when it kills that.
    assert!(connection.run("CONFIG SET rdb-key-save-delay 500000").is_ok());
    write_keys(&mut connection, 200, 1);
    assert!(connection.run("RAFT.DEBUG COMPACT ASYNC 1").is_ok());
    let directory = cluster.server(0).directory().to_owned();
    let has_temporary_file = || dumps(&directory).iter().any(|name| name.starts_with("temp-"));
    wait_for("the child's file", PATIENCE, has_temporary_file);
    cluster.server(0).terminate();
    assert!(!has_temporary_file());
}

#[test]
fn a_child_that_outlives_its_server_holds_neither_its_links_nor_its_log() {
    let _serial = serial(LIMIT);
    let mut cluster = calm(&options(3, NEVER));
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    write_keys(&mut connection, 0, 200);
    // The child takes 10 s for its dump.
    assert!(connection.run("CONFIG SET rdb-key-save-delay 50000").is_ok());
    assert!(connection.run("RAFT.DEBUG COMPACT ASYNC 1").is_ok());
    wait_for("the child", PATIENCE, || writes_a_dump(&mut connection));
    std::thread::sleep(millis(200));
    cluster.kill(leader);
    cluster.leader();
    cluster.restart(leader);
    cluster.wait_converged();
}

/// The log's syncs wait for earlier writes to the disk, so a thread of the child flushes the dump in chunks.
#[test]
fn a_users_dump_and_the_modules_own_are_paced() {
    let _serial = serial(LIMIT);
    let mut cluster = Cluster::start_with(&options(1, NEVER));
    let mut connection = cluster.connect(0);
    write_keys(&mut connection, 0, 200);
    assert!(connection.run("CONFIG SET rdb-key-save-delay 5000").is_ok());
    for command in ["BGSAVE", "RAFT.DEBUG COMPACT ASYNC 1"] {
        wait_for("a thread that paces the dump", PATIENCE, || {
            // A dump takes a second, and may be over before it was looked at.
            if !writes_a_dump(&mut connection) {
                write_keys(&mut connection, 0, 1);
                assert!(!connection.run(command).is_error(""), "{command}");
            }
            let names = dumps(cluster.server(0).directory());
            let children = names.iter().filter_map(|name| name.strip_prefix("temp-")?.strip_suffix(".rdb"));
            children.flat_map(threads_of).any(|thread| thread == "raft-dump-pace\n")
        });
        wait_for("the end of the dump", PATIENCE, || !writes_a_dump(&mut connection));
    }
}

fn threads_of(process: &str) -> Vec<String> {
    let Ok(tasks) = std::fs::read_dir(format!("/proc/{process}/task")) else { return Vec::new() };
    tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("comm")).ok()).collect()
}

#[test]
fn a_snapshot_that_is_asked_for_holds_what_was_written_before() {
    let _serial = serial(LIMIT);
    let mut cluster = Cluster::start_with(&options(1, NEVER));
    let mut connection = cluster.connect(0);
    write_keys(&mut connection, 0, 20);
    cluster.wait_converged();
    let early = cluster.number(0, "raft_commit_index");
    // The first dump takes four seconds.
    assert!(connection.run("CONFIG SET rdb-key-save-delay 200000").is_ok());
    assert!(connection.run("RAFT.DEBUG COMPACT ASYNC 1").is_ok());
    wait_for("the child", PATIENCE, || writes_a_dump(&mut connection));
    assert!(connection.run("CONFIG SET rdb-key-save-delay 0").is_ok());
    assert!(connection.run("SET late 1").is_ok());
    wait_for("the commit to be told", PATIENCE, || cluster.number(0, "raft_commit_index") > early);
    let written = cluster.number(0, "raft_commit_index");
    assert!(writes_a_dump(&mut connection), "the first one does not hold the late write");
    assert!(connection.run("RAFT.DEBUG COMPACT").is_ok());
    let held = cluster.number(0, "raft_snapshot_last_idx");
    assert!(held >= written, "the snapshot ends with entry {held}, the write was entry {written}");
}

/// Nobody is unblocked before the load is over, and a server cannot follow while a client is blocked.
#[test]
fn while_a_server_loads_administrators_are_refused_at_once() {
    let _serial = serial(seconds(60));
    // Twenty seconds for what is written below.
    let slow = "--key-load-delay 40000 --loading-process-events-interval-bytes 1024";
    let mut cluster = Cluster::start_with(&Options {
        size: 1,
        server_arguments: Some(slow.to_owned()),
        ..Options::default()
    });
    let mut connection = cluster.connect(0);
    write_keys(&mut connection, 0, 500);
    assert!(connection.run("SAVE").is_ok());
    cluster.kill(0);
    cluster.restart(0);
    let mut connection = cluster.connect(0);
    assert!(connection.run("INFO persistence").text().contains("loading:1"));
    for command in
        ["RAFT.DEBUG COMPACT", "RAFT.TRANSFER_LEADER", "RAFT.NODE ADD 0 127.0.0.1:1", "RAFT.CLUSTER INIT"]
    {
        let reply = connection.run(command);
        assert!(reply.is_error("LOADING"), "{command}: {reply}");
    }
    assert!(connection.run("INFO persistence").text().contains("loading:1"), "nobody waited for its end");
    assert!(connection.run("CONFIG SET key-load-delay 0").is_ok());
    assert_eq!(cluster.client().run("DBSIZE").integer(), 500);
}

/// Waits until the node has found damage, taken one snapshot for it (see `counter`), and has no corrupt entry left.
fn wait_whole(cluster: &Cluster, node: usize, counter: &str) {
    wait_for("the damage to be found and gone", PATIENCE, || {
        let info = cluster.try_info(node).unwrap_or_default();
        info.get("raft_corrupt_entries").is_some_and(|count| count != "0")
            && info.get(counter).is_some_and(|count| count == "1")
            && info.get("raft_first_hole").is_some_and(String::is_empty)
    });
}

#[test]
fn an_entry_that_is_damaged_here_and_purged_everywhere_else_comes_as_a_snapshot() {
    let _serial = serial(LIMIT);
    let mut cluster = calm(&options(3, NEVER));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    fill(&mut cluster.connect(leader));
    write_keys(&mut cluster.connect(leader), 0, 1000);
    cluster.wait_converged();
    cluster.kill(follower);
    let log = cluster.log_directory(follower);
    let oldest = segments(&log)[0].clone();
    flip_bit(&log, b"\n77:v");
    for node in (0..3).filter(|node| *node != follower) {
        compact(&cluster, node);
        wait_for("the entry to be purged", PATIENCE, || cluster.number(node, "raft_log_entries") < 500);
    }
    let load = Load::start(&[cluster.port(leader)], 2);
    cluster.restart(follower);
    wait_whole(&cluster, follower, "raft_snapshots_received");
    load.wait_for_more(100);
    let report = load.stop();
    cluster.wait_converged();
    check_filled(&cluster, follower);
    wait_for("what lies before the damage to go", PATIENCE, || !oldest.exists());
    cluster.kill(leader);
    let mut client = cluster.client();
    assert!(client.repeat(&["SET", "with", "its vote"]).is_ok());
    cluster.restart(leader);
    cluster.kill(follower);
    assert_clean(&log);
    cluster.restart(follower);
    cluster.wait_converged();
    cluster.verify(&report);
    check_filled(&cluster, follower);
}

#[test]
fn a_node_alone_puts_a_snapshot_of_its_dataset_in_the_place_of_a_damaged_entry() {
    let _serial = serial(LIMIT);
    let mut cluster = Cluster::start_with(&options(1, NEVER));
    fill(&mut cluster.connect(0));
    write_keys(&mut cluster.connect(0), 0, 1000);
    cluster.kill(0);
    cluster.restart(0); // what it has just written is not in its memory any more
    cluster.leader();
    let before = cluster.wait_converged();
    let log = cluster.log_directory(0);
    flip_bit(&log, b"\n77:v");
    assert!(cluster.connect(0).run("CONFIG SET raft.log-scrub-rate 100mb").is_ok());
    wait_whole(&cluster, 0, "raft_snapshots_created");
    // Damage in what was kept for others: the snapshot holds it.
    cluster.kill(0);
    flip_bit(&log, b":vvvv");
    cluster.restart(0);
    cluster.leader();
    assert_eq!(cluster.wait_converged(), before);
    assert_eq!(cluster.field(0, "raft_first_hole"), "");
    check_filled(&cluster, 0);
}

/// Fills what is left of the disk of a node, but for some room.
fn fill_disk(cluster: &mut Cluster, node: usize, room_bytes: u64) -> PathBuf {
    let process = cluster.server(node).pid().expect("a running node");
    let path = PathBuf::from(format!("/proc/{process}/cwd/filler"));
    let mut file = std::fs::File::create(&path).expect("a file on the node's disk");
    while std::io::Write::write_all(&mut file, &[1; 4096]).is_ok() {}
    let length = file.metadata().expect("its length").len();
    file.set_len(length.saturating_sub(room_bytes)).expect("some room");
    path
}

#[test]
fn a_full_disk_and_a_users_child_put_a_snapshot_off_and_the_old_one_stays() {
    let _serial = serial(LIMIT);
    require!(cluster::can_mount(), "the right to mount");
    let mut cluster = Cluster::start_with(&Options { disk_mb: Some(48), ..options(1, NEVER) });
    let mut connection = cluster.connect(0);
    compact(&cluster, 0);
    let old = cluster.field(0, "raft_snapshot_filename");
    for at in 0..100u64 {
        let value = noise(at, 50_000);
        assert!(connection.call(&["SET", &format!("large:{at}"), &value]).expect("an answer").is_ok());
    }
    let process = cluster.server(0).pid().expect("a running node");
    let names = || dumps(Path::new(&format!("/proc/{process}/cwd/raftlog")));
    let filler = fill_disk(&mut cluster, 0, 1 << 20);
    let refused = connection.run("RAFT.DEBUG COMPACT");
    assert!(refused.text().contains("no snapshot was made"), "{refused}");
    assert_eq!(cluster.field(0, "raft_snapshot_filename"), old);
    assert_eq!(names(), [old.as_str()], "nothing is left of the attempt");
    assert_eq!(dumps(Path::new(&format!("/proc/{process}/cwd"))), [""; 0], "nor beside the user's dumps");
    std::fs::remove_file(filler).expect("remove");
    wait_for("a snapshot when there is space", PATIENCE, || connection.run("RAFT.DEBUG COMPACT").is_ok());
    assert_ne!(cluster.field(0, "raft_snapshot_filename"), old);
    assert_eq!(names().len(), 1);
    // A user's child, which takes long: the module says so and goes on trying.
    assert!(connection.run("CONFIG SET rdb-key-save-delay 150000").is_ok());
    wait_for("the module's own child to be gone", PATIENCE, || {
        connection.run("BGSAVE").text().starts_with("Background saving started")
    });
    assert!(connection.run("SET one more").is_ok());
    let refused = connection.run("RAFT.DEBUG COMPACT");
    assert!(refused.text().contains("another child of it is running"), "{refused}");
    assert!(connection.run("CONFIG SET rdb-key-save-delay 0").is_ok());
    wait_for("a snapshot after the user's", PATIENCE, || connection.run("RAFT.DEBUG COMPACT").is_ok());
    assert!(connection.run("INFO persistence").text().contains("rdb_last_bgsave_status:ok"));
}

#[test]
fn times_to_live_of_hash_fields_survive_snapshots() {
    let _serial = serial(LIMIT);
    let mut cluster = calm(&options(2, NEVER));
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    require!(connection.run("COMMAND INFO hpexpire").array()[0] != Value::Nil, "fields that expire");
    for line in [
        "HSET hash kept 1 volatile 2 short 3 gone 4",
        "HPEXPIRE hash 900000 FIELDS 1 volatile",
        "HPEXPIRE hash 900000 FIELDS 1 short",
        "HPEXPIRE hash 1 FIELDS 1 gone",
        "HSET other volatile 1",
        "HPEXPIRE other 900000 FIELDS 1 volatile",
    ] {
        let reply = connection.run(line);
        assert!(!reply.is_error(""), "{line}: {reply}");
    }
    wait_for("a field to expire", PATIENCE, || connection.run("HLEN hash").integer() == 3);
    // What is longer than the snapshot is purged: who joins does not get it from the log.
    write_keys(&mut connection, 0, 1000);
    let asked =
        ["HPEXPIRETIME hash FIELDS 4 kept volatile short gone", "HPEXPIRETIME other FIELDS 1 volatile"];
    let before = asked.map(|line| connection.run(line));
    assert!(before[0].array()[1].integer() > 0, "{}", before[0]);
    cluster.wait_converged(); // nothing is purged that the follower still needs
    (0..2).for_each(|node| compact(&cluster, node));
    let joiner = cluster.grow();
    let joined = cluster.join(joiner, leader);
    assert!(joined.is_ok(), "{joined}");
    cluster.wait_voting(3);
    assert_eq!(cluster.number(joiner, "raft_snapshots_received"), 1);
    (0..2).for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| cluster.restart(node));
    cluster.wait_voting(3);
    cluster.wait_converged();
    for node in 0..3 {
        let after = asked.map(|line| cluster.local(node, line));
        assert_eq!(after, before, "node {node}");
    }
    // The leader of now lets a field expire that it has from a snapshot, and the others follow.
    let mut client = cluster.client();
    let reply = client.run("HPEXPIRE hash 1 FIELDS 1 short");
    assert_eq!(reply.array()[0].integer(), 1, "{reply}");
    wait_for("the field to expire everywhere", PATIENCE, || {
        (0..3).all(|node| cluster.local(node, "HLEN hash").integer() == 2)
    });
    cluster.wait_converged();
}

/// The others' logs lose what the follower needs next.
fn outrun(cluster: &Cluster, follower: usize) {
    let needed = cluster.last_index(follower) + 1;
    for node in (0..3).filter(|node| *node != follower) {
        compact(cluster, node);
        wait_for("a log that does not help the follower", PATIENCE, || {
            cluster.try_info(node).is_ok_and(|info| {
                let number = |name: &str| info[name].parse::<i64>().expect("a number");
                number("raft_current_index") - number("raft_log_entries") > needed
            })
        });
    }
}

/// A follower without space cannot take over the snapshot that it needs. It says so and goes on with what it has, and takes
/// the snapshot over when there is space.
fn receive_without_space(
    options: Options,
    take: impl Fn(&mut Cluster, usize),
    give: impl Fn(&mut Cluster, usize),
) {
    let mut cluster = calm(&options);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let ids = cluster.ids();
    fill(&mut cluster.connect(leader));
    cluster.wait_converged();
    compact(&cluster, follower);
    let old = cluster.field(follower, "raft_snapshot_filename");
    cluster.isolate(&ids, follower, Fault::Cut);
    let mut connection = cluster.connect(leader);
    for at in 0..300u64 {
        let key = format!("large:{}", at % 100);
        assert!(connection.call(&["SET", &key, &noise(at, 20_000)]).expect("an answer").is_ok());
    }
    outrun(&cluster, follower);
    let directory = PathBuf::from(format!(
        "/proc/{}/cwd/raftlog",
        cluster.server(follower).pid().expect("a running node")
    ));
    let pair =
        |name: &str| [name.to_string(), name.replace(".rdb", ".about")].map(|name| directory.join(name));
    take(&mut cluster, follower);
    cluster.proxy().heal_all();
    wait_for("the node to say so, and to try again", PATIENCE, || {
        let text = cluster.server(follower).log_text();
        let said = text.lines().filter(|line| line.contains("could not be stored: cannot write"));
        said.count() >= 2
    });
    assert_eq!(cluster.field(follower, "raft_snapshot_filename"), old);
    assert!(pair(&old).iter().all(|file| file.exists()), "the old pair stays");
    assert_eq!(cluster.number(follower, "raft_snapshots_received"), 0);
    assert_eq!(cluster.field(follower, "raft_state"), "up");
    check_filled(&cluster, follower);
    assert!(cluster.client().run("SET meanwhile 1").is_ok());
    give(&mut cluster, follower);
    wait_for("the snapshot", PATIENCE, || {
        cluster.try_info(follower).is_ok_and(|info| info["raft_snapshots_received"] == "1")
    });
    cluster.wait_converged();
    let new = cluster.field(follower, "raft_snapshot_filename");
    assert!(new != old && pair(&new).iter().all(|file| file.exists()), "{new}");
    let left = dumps(&directory);
    assert!(!left.contains(&old), "the old one is gone: {left:?}");
    check_filled(&cluster, follower);
    assert_eq!(cluster.local(follower, "GET large:99").text(), noise(299, 20_000));
}

#[test]
fn a_follower_whose_files_may_not_grow_takes_over_a_snapshot_when_they_may() {
    let _serial = serial(LIMIT);
    receive_without_space(
        Options { proxied: true, limits_files: true, ..options(3, NEVER) },
        |cluster, node| cluster.server(node).limit_files(Some(1 << 20)),
        |cluster, node| cluster.server(node).limit_files(None),
    );
}

#[test]
fn a_follower_whose_disk_is_full_takes_over_a_snapshot_when_there_is_space() {
    let _serial = serial(LIMIT);
    require!(cluster::can_mount(), "the right to mount");
    receive_without_space(
        Options { proxied: true, disk_mb: Some(48), ..options(3, NEVER) },
        |cluster, node| drop(fill_disk(cluster, node, 1 << 20)),
        |cluster, node| {
            let process = cluster.server(node).pid().expect("a running node");
            std::fs::remove_file(format!("/proc/{process}/cwd/filler")).expect("remove");
        },
    );
}

/// The log waits for a segment, and the snapshot of a small dataset still has room: it waits for the log, and the node takes
/// part meanwhile and can be shut down.
#[test]
fn a_snapshot_that_comes_while_the_log_waits_for_space_stops_nobody() {
    let _serial = serial(LIMIT);
    require!(cluster::can_mount(), "the right to mount");
    for has_space_in_the_end in [true, false] {
        let mut options = options(3, NEVER);
        options.module_arguments[0] = "log-segment-size=4194304".to_string();
        let mut cluster = calm(&Options { proxied: true, disk_mb: Some(48), ..options });
        let (leader, follower, ids) = (cluster.leader(), cluster.follower(), cluster.ids());
        // Room for a snapshot; the first segment is there, and the second one has 4 MB.
        let filler = fill_disk(&mut cluster, follower, 2 << 20);
        let mut connection = cluster.connect(leader);
        let mut write = |count: u64| {
            for at in 0..count {
                let reply = connection.call(&["SET", &format!("large:{}", at % 10), &noise(at, 20_000)]);
                assert!(reply.expect("an answer").is_ok());
            }
        };
        let says = |cluster: &mut Cluster, text: &str| {
            wait_for(text, PATIENCE, || cluster.server(follower).log_text().contains(text));
        };
        write(75);
        says(&mut cluster, "until then nothing new is acknowledged");
        cluster.isolate(&ids, follower, Fault::Cut);
        write(300);
        outrun(&cluster, follower);
        cluster.proxy().heal_all();
        says(&mut cluster, "received the snapshot of entry");
        let other = (0..3).find(|node| ![leader, follower].contains(node)).expect("a third");
        wait_for("the other one to lead", PATIENCE, || {
            cluster.connect(leader).run(&format!("RAFT.TRANSFER_LEADER {}", ids[other]));
            cluster.find_leader() == Some(other)
        });
        let term = cluster.number(other, "raft_current_term");
        wait_for("the node to hear of it", PATIENCE, || {
            cluster.number(follower, "raft_current_term") >= term
        });
        if !has_space_in_the_end {
            cluster.server(follower).terminate();
            continue;
        }
        assert_eq!(cluster.number(follower, "raft_snapshots_received"), 0, "it waits");
        std::fs::remove_file(filler).expect("remove");
        cluster.wait_converged();
        assert_eq!(cluster.number(follower, "raft_snapshots_received"), 1);
        assert_eq!(cluster.local(follower, "GET large:9").text(), noise(299, 20_000));
    }
}

/// A node whose only snapshot is damaged ends once, while its server loads it, and is refused at each start from then
/// on: it does not take part in votes in between. The others go on, and with the file as it was it comes back.
#[test]
fn a_node_with_a_damaged_snapshot_ends_once_and_is_refused_until_it_is_whole() {
    let _serial = serial(LIMIT);
    let mut cluster = calm(&options(3, NEVER));
    let (leader, node) = (cluster.leader(), cluster.follower());
    fill(&mut cluster.connect(leader));
    write_keys(&mut cluster.connect(leader), 0, 1000);
    cluster.wait_converged();
    compact(&cluster, node);
    // A node whose log is still whole does without its snapshot, and the purge reaches the disk after the reply.
    let log = cluster.server(node).directory().join("raftlog");
    wait_for("the purge to be on disk", PATIENCE, || {
        redisraft_storage::log::Reader::open(&log).is_ok_and(|reader| reader.meta().base_index > 0)
    });
    cluster.kill(node);
    let snapshot = dumps(&log).pop().expect("a snapshot");
    let (path, mark) = (log.join(&snapshot), log.join("snapshot-unread"));
    let whole = std::fs::read(&path).expect("read");
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    std::fs::write(&path, &damaged).expect("write");
    // Taken for intact and loaded in part; then read first.
    for loads in [true, false] {
        let before = cluster.server(node).log_text().len();
        cluster.server(node).relaunch();
        assert_ne!(cluster.server(node).wait_exit(), Some(0));
        let text = cluster.server(node).log_text()[before..].to_string();
        let parts = [&snapshot, "expected crc", "found", "restore"];
        let says = |line: &str| parts.iter().all(|part| line.contains(part));
        assert!(text.lines().any(says), "no line says what to do:\n{text}");
        assert_eq!(text.contains("local server is given the whole dataset"), loads, "{text}");
        assert!(mark.exists());
        write_keys(&mut cluster.connect(leader), 1000, 100);
    }
    assert_eq!(std::fs::read(&path).expect("read"), damaged, "nothing was changed");
    std::fs::write(&path, &whole).expect("write");
    for _ in 0..2 {
        cluster.restart(node);
        cluster.wait_converged();
        check_filled(&cluster, node);
        wait_for("the snapshot to be proven", PATIENCE, || !mark.exists());
        cluster.kill(node);
    }
}
