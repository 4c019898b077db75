//! Pipelined reads after `READONLY` share one confirmation from the leader.

use cluster::{Cluster, Connection, Fault, Options, PATIENCE, millis, require, seconds, serial, wait_for};

/// Starts a cluster that keeps its leader, however busy the machine is.
fn steady(options: Options) -> Cluster {
    let arguments =
        ["election-timeout=10000", "leader-wait-ms=30000", "disk-stall-limit=0", "follower-proxy=yes"];
    Cluster::start_with(&Options { module_arguments: arguments.map(str::to_owned).to_vec(), ..options })
}

fn readonly(cluster: &Cluster, node: usize) -> Connection {
    let mut connection = cluster.connect(node);
    assert!(connection.run("READONLY").is_ok());
    connection
}

/// Sends the lines in one write, and returns their replies.
fn pipeline(connection: &mut Connection, lines: &[&str]) -> Vec<String> {
    connection.send_raw((lines.join("\r\n") + "\r\n").as_bytes()).unwrap();
    lines.iter().map(|_| connection.receive().unwrap().text()).collect()
}

fn confirmations(cluster: &Cluster, node: usize) -> u64 {
    let statistics = cluster.connect(node).run("INFO commandstats").text().to_lowercase();
    let calls = statistics.split_once("cmdstat_raft.read:calls=").and_then(|(_, rest)| rest.split_once(','));
    calls.map_or(0, |(calls, _)| calls.parse().unwrap())
}

#[test]
fn pipeline_needs_few_confirmations_and_sees_its_own_writes() {
    let _serial = serial(seconds(180));
    for io_threads in [1, 2] {
        let mut cluster = steady(Options { size: 2, io_threads: Some(io_threads), ..Options::default() });
        require!(cluster.field(0, "raft_server_checked") == "yes", "reads that share a confirmation");
        let follower = cluster.follower();
        let mut reader = readonly(&cluster, follower);
        pipeline(&mut reader, &["SET k 0", "SET lasting 1 EX 1000", "HSET h f 2"]);
        wait_for("a read at the follower", PATIENCE, || {
            reader.run("GET k").text() == "0" && confirmations(&cluster, follower) > 0
        });
        // The server needs several reads of its socket for these commands.
        let (before, lines) = (
            confirmations(&cluster, follower),
            ["GET k", "GET lasting", "HGET h f", "EXISTS none"].repeat(1000),
        );
        assert_eq!(pipeline(&mut reader, &lines), ["0", "1", "2", "0"].repeat(1000));
        let needed = confirmations(&cluster, follower) - before;
        assert!(needed < 100, "{needed} confirmations");

        let lines =
            ["GET k", "GET k", "INCR k", "GET k", "SELECT 1", "EXISTS k", "SELECT 0", "DBSIZE", "GET k"];
        assert_eq!(pipeline(&mut reader, &lines), ["0", "0", "1", "1", "OK", "0", "OK", "3", "1"]);
    }
}

/// The follower sleeps while the confirmation of a first read waits in its feed. During the sleep, the follower is cut
/// off, the leader answers a write, and a second read arrives.
#[test]
fn confirmation_does_not_cover_a_read_that_arrives_later() {
    let _serial = serial(seconds(180));
    let mut cluster = steady(Options { proxied: true, ..Options::default() });
    let (leader, follower, ids) = (cluster.leader(), cluster.follower(), cluster.ids());
    let (mut writer, mut reader, mut sleeper) =
        (cluster.connect(leader), readonly(&cluster, follower), cluster.connect(follower));
    assert!(writer.run("SET k old").is_ok());
    wait_for("a read at the follower", PATIENCE, || {
        reader.run("GET k").text() == "old" && confirmations(&cluster, follower) > 0
    });
    cluster.isolate(&ids, follower, Fault::Stall);
    reader.send(&["GET", "k"]).unwrap();
    cluster.wait_blocked(follower, 1);
    sleeper.send(&["DEBUG", "SLEEP", "1.5"]).unwrap();
    std::thread::sleep(millis(200));
    cluster.proxy().heal_all();
    std::thread::sleep(millis(500));
    cluster.isolate(&ids, follower, Fault::Stall);
    assert!(writer.run("SET k new").is_ok());
    reader.send(&["GET", "k"]).unwrap();
    assert!(sleeper.receive().unwrap().is_ok());
    std::thread::sleep(millis(200));
    cluster.proxy().heal_all();
    reader.receive().unwrap();
    assert_eq!(reader.receive().unwrap().text(), "new");
}

#[test]
fn later_reads_of_a_pipeline_see_keys_that_the_leader_has_not_expired() {
    let _serial = serial(seconds(180));
    let mut cluster = steady(Options { size: 2, ..Options::default() });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (mut writer, mut reader) = (cluster.connect(leader), readonly(&cluster, follower));
    wait_for("a read at the follower", PATIENCE, || {
        !reader.run("GET k").is_error("") && confirmations(&cluster, follower) > 0
    });
    assert!(writer.run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok() && writer.run("SET k 1").is_ok());
    // On a loaded machine the key may be overdue by the time of the read, which the leader then answers.
    wait_for("a read just after the expiry", PATIENCE, || {
        assert!(writer.run("SET brief 2 PX 300").is_ok());
        std::thread::sleep(millis(400));
        pipeline(&mut reader, &["GET k", "GET brief", "GET k"]) == ["1", "2", "1"]
    });
}

#[test]
fn follower_shows_no_key_that_has_long_expired_and_no_field_that_the_leader_hides() {
    let _serial = serial(seconds(180));
    let mut cluster = steady(Options { size: 2, ..Options::default() });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (mut writer, mut reader) = (cluster.connect(leader), readonly(&cluster, follower));
    wait_for("a read at the follower", PATIENCE, || {
        !reader.run("GET k").is_error("") && confirmations(&cluster, follower) > 0
    });
    assert!(writer.run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok() && writer.run("SELECT 2").is_ok());
    assert!(reader.run("SELECT 2").is_ok());
    pipeline(&mut writer, &["SET session:yes 1 PX 1", "SET session:no 1 PX 1", "HSET h code 3 name ann"]);
    // Servers before Redis 7.4 and Valkey 9 refuse `HPEXPIRE`.
    let fields_expire = !writer.run("HPEXPIRE h 1 FIELDS 1 code").is_error("");
    std::thread::sleep(millis(2100));
    let is_checked = cluster.field(follower, "raft_server_checked") == "yes";
    for forwards in ["no", "yes"] {
        assert!(cluster.connect(follower).run(&format!("CONFIG SET raft.follower-proxy {forwards}")).is_ok());
        if fields_expire && (is_checked || forwards == "yes") {
            assert_eq!(writer.run("HGETALL h").text(), "name ann");
            assert_eq!(
                pipeline(&mut reader, &["HGETALL h", "HEXISTS h code"]),
                ["name ann", "0"],
                "{forwards}"
            );
        }
        if is_checked {
            let reply = reader.run(&format!("EXISTS session:{forwards}")).text();
            assert!(reply.starts_with(if forwards == "yes" { "0" } else { "MOVED" }), "{forwards}: {reply}");
        }
    }
    assert!(writer.run("SET later 1").is_ok());
    assert_eq!(reader.run("GET later").text(), "1", "the feed goes on in its database");
}
