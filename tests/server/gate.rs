//! The gate hides uncommitted effects from clients, and the filter keeps the module's internal commands from them.

use std::path::Path;
use std::thread::sleep;
use std::time::Instant;

use cluster::{CALM, Cluster, Connection, Fault, Options, Value};
use cluster::{compile_library, encode, millis, parse_info, seconds, serial, slow_script, wait_for};

/// Bytes of the replication stream so far.
fn stream_bytes(connection: &mut Connection) -> u64 {
    let info = parse_info(&connection.run("INFO replication").text());
    ["repl_backlog_first_byte_offset", "repl_backlog_histlen"]
        .iter()
        .map(|name| info[*name].parse::<u64>().expect("bytes"))
        .sum()
}

/// An executed batch with writes ends with a mark in the stream: its clients wait for the entry, not for a read round.
#[test]
fn what_only_looks_like_a_read_is_marked_when_it_has_written() {
    const EFFECT_ALONE: u64 = 40;
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    // Expired keys wait for whoever reads them.
    assert!(connection.run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    for (prepare, command) in
        [("SET k v PX 5", "GET k"), ("RPUSH list a", "BLPOP list 0"), ("PFADD log a b", "PFCOUNT log")]
    {
        connection.run(prepare);
        let before = stream_bytes(&mut connection);
        sleep(millis(10));
        connection.run(command);
        let bytes = stream_bytes(&mut connection) - before;
        assert!(bytes > EFFECT_ALONE, "{command}: {bytes} bytes of the stream hold no effect with its mark");
    }
}

#[test]
fn each_reply_of_a_client_in_two_batches_waits_for_its_own() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_proxied_with_timeout(20_000);
    let ids = cluster.ids();
    let leader = cluster.leader();
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let (mut waiting, mut pushing) = (cluster.connect(leader), cluster.connect(leader));
    cluster.send_until_logged(leader, &mut waiting, &["SET a 0"]);
    assert!(waiting.receive().expect("a reply").is_ok());

    // The first batch reaches the others, whose answers are kept back; the second does not leave.
    others.iter().for_each(|other| cluster.proxy().set(ids[*other], ids[leader], Fault::Stall));
    let first = cluster.send_until_logged(leader, &mut waiting, &["SET a 1", "BLPOP list 0"]);
    wait_for("the first batch to reach the others", seconds(10), || {
        others.iter().all(|other| cluster.number(*other, "raft_current_index") >= first)
    });
    others.iter().for_each(|other| cluster.proxy().set(ids[leader], ids[*other], Fault::Stall));
    cluster.send_until_logged(leader, &mut pushing, &["RPUSH list x"]);
    let released = cluster.number(leader, "raft_released_batches");
    others.iter().for_each(|other| cluster.proxy().heal(ids[*other], ids[leader]));
    wait_for("the first batch to be released", seconds(3), || {
        cluster.number(leader, "raft_released_batches") > released
    });
    assert!(waiting.receive().expect("the reply of the first batch").is_ok());
    waiting.set_timeout(millis(200)).expect("a timeout");
    assert!(waiting.receive().is_err(), "an answer left while what it tells of was not committed");
    waiting.set_timeout(seconds(10)).expect("a timeout");
    cluster.proxy().heal_all();
    assert_eq!(waiting.receive().expect("a reply").text(), "list x");
    assert_eq!(pushing.receive().expect("a reply").integer(), 1);
}

/// Transactions that were begun and clients that wait for a key do not outlive the leadership.
#[test]
fn a_leader_that_steps_down_sends_its_waiting_clients_away() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_proxied_with_timeout(3000);
    let ids = cluster.ids();
    let leader = cluster.leader();
    let (mut transaction, mut blocked) = (cluster.connect(leader), cluster.connect(leader));
    assert!(transaction.run("MULTI").is_ok() && transaction.run("SET half 1").text() == "QUEUED");
    blocked.send(&["BLPOP", "nothing", "0"]).expect("sent");
    cluster.wait_blocked(leader, 1);
    // A client whose batch is not confirmed would be closed instead. This read is confirmed after it.
    assert_eq!(cluster.connect(leader).run("GET nothing"), Value::Nil);
    cluster.isolate(&ids, leader, Fault::Cut);
    wait_for("the leader to step down", seconds(10), || cluster.field(leader, "raft_role") != "leader");
    let reply = blocked.receive().expect("a blocked client is answered");
    assert!(reply.is_error("MOVED ") || reply.is_error("CLUSTERDOWN"), "{reply}");
    assert!(transaction.call(&["EXEC"]).is_err(), "a transaction of the lost leadership went on");
    cluster.proxy().heal_all();
    cluster.wait_converged();
}

/// What follows a refused WATCH must not run by itself because this node has become the leader meanwhile.
#[test]
fn a_transaction_that_was_refused_does_not_go_on_at_a_new_leader() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let mut connections: Vec<Option<Connection>> =
        (0..3).map(|node| (node != leader).then(|| cluster.connect(node))).collect();
    for connection in connections.iter_mut().flatten() {
        assert!(connection.run("WATCH half").is_error("MOVED "));
    }
    cluster.kill(leader);
    let new_leader = cluster.leader();
    assert!(cluster.client().run("SET other 1").is_ok());
    let refused = connections[new_leader].as_mut().expect("another node leads now");
    assert!(refused.call(&["SET", "half", "1"]).is_err(), "a part of a transaction was executed");
    assert_eq!(cluster.client().run("EXISTS half").integer(), 0);
}

/// The same, while one of the commands behind the refused WATCH waits for a leader.
#[test]
fn a_part_of_a_refused_transaction_that_waits_does_not_run_at_a_new_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let (leader, survivor) = (cluster.leader(), cluster.follower());
    let behind = (0..3).find(|node| *node != leader && *node != survivor).expect("three nodes");
    let wait = cluster.connect(survivor).run("CONFIG SET raft.leader-wait-ms 60000");
    assert!(wait.is_ok(), "{wait}");
    let mut connection = cluster.connect(survivor);
    connection.set_timeout(seconds(120)).expect("a timeout");
    assert!(connection.run("WATCH half").is_error("MOVED "));
    // Only the survivor can be elected by the two that are left then.
    cluster.kill(behind);
    assert!(cluster.client().run("SET other 1").is_ok());
    cluster.kill(leader);
    wait_for("no leader to be known", seconds(30), || cluster.field(survivor, "raft_leader_id") == "-1");
    connection.send(&["SET", "half", "1"]).expect("the socket takes it");
    wait_for("the command to wait", seconds(30), || {
        let clients = parse_info(&cluster.connect(survivor).run("INFO clients").text());
        clients.get("blocked_clients").is_some_and(|count| count != "0")
    });
    cluster.restart(behind);
    let reply = connection.receive();
    assert!(reply.is_err(), "the connection goes on: {reply:?}");
    assert_eq!(cluster.leader(), survivor);
    assert_eq!(cluster.client().run("EXISTS half").integer(), 0, "a part of a transaction was executed");
}

#[test]
fn the_words_of_the_module_itself_are_refused_to_clients() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.client().run("SET k v");
    cluster.wait_converged();
    for node in [leader, follower] {
        let mut connection = cluster.connect(node);
        for command in [
            "RAFT.APPLIED 999999",
            "RAFT.MARK 1 1",
            "RAFT.CAPTURE 0123456789",
            "RAFT.PSYNC 0123456789 ? -1",
            "0123456789 SET k stolen",
        ] {
            let reply = connection.run(command);
            assert!(matches!(reply, Value::Error(_)), "{command} on node {node}: {reply}");
        }
        if node == follower || !cluster::is_native(&mut connection) {
            for command in ["CLIENT PAUSE 1", "CLIENT PAUSE 1 WRITE"] {
                assert!(connection.run(command).is_error("ERR not supported"), "{command} on node {node}");
            }
        }
        assert!(connection.run("CLIENT TRACKING on BCAST").is_ok());
        assert_eq!(cluster.local(node, "GET k").text(), "v");
    }
    assert!(cluster.client().run("SET k w").is_ok());
    cluster.wait_converged();
}

/// The server compares names up to a zero byte, so that a `SET` with something behind one is `SET`, if chance puts both into
/// the same bucket of its table: one of some hundred does.
#[test]
fn a_name_with_a_zero_byte_runs_nothing() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    for number in 0..3000 {
        let (set, create) = (format!("SET\0{number}"), format!("CREATE\0{number}"));
        for command in [
            &[&set, "a", "v"][..],
            &["XGROUP", &create, "b", "g", "$", "MKSTREAM"],
            &["RAFT", &set, "c", "v"],
            &["RAFT", "XGROUP", &create, "d", "g", "$", "MKSTREAM"],
        ] {
            let reply = connection.call(command).expect("a reply");
            assert!(matches!(reply, Value::Error(_)), "{command:?}: {reply}");
        }
    }
    let script = "for i = 0, 3000 do redis.pcall('SET\\0' .. i, 'e', 'v') end";
    assert_eq!(connection.call(&["EVAL", script, "0"]).expect("a reply"), Value::Nil);
    assert_eq!(connection.run("KEYS *").text(), "");
}

/// While a script is slow the server serves other clients; it must not read from the one whose command it runs.
#[test]
fn a_client_whose_script_is_slow_is_not_read_meanwhile() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    assert!(connection.run("CONFIG SET busy-reply-threshold 10").is_ok());
    let script = &slow_script(millis(400), "return 7");
    for command in [
        vec!["EVAL", script, "0"],
        vec!["EVAL_RO", script, "0"],
        vec!["RAFT.DEBUG", "EXEC", "EVAL_RO", script, "0"],
    ] {
        let sent = Instant::now();
        connection.send(&command).expect("sent");
        sleep(millis(100));
        connection.send(&["PING"]).expect("sent");
        assert_eq!(connection.receive().expect("a reply").text(), "7", "{}", command[0]);
        assert!(sent.elapsed() > millis(150), "the script is not slow: {:?}", sent.elapsed());
        assert_eq!(connection.receive().expect("a reply").text(), "PONG", "{}", command[0]);
    }
}

/// Natively, and where the module runs the script.
#[test]
fn others_are_told_at_once_that_a_script_is_slow() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let (mut slow, mut other) = (cluster.connect(leader), cluster.connect(leader));
    assert!(slow.run("CONFIG SET busy-reply-threshold 10").is_ok());
    let script = slow_script(seconds(1), "return 7");
    for command in [vec!["EVAL", &script, "0"], vec!["RAFT.DEBUG", "EXEC", "EVAL_RO", &script, "0"]] {
        // What comes in the same turn as the script, and before it, is answered behind it.
        wait_for("a command that comes while the script runs", seconds(40), || {
            slow.send(&command).expect("sent");
            sleep(millis(100));
            let is_busy = other.run("GET k").is_error("BUSY ");
            slow.set_timeout(millis(1)).expect("a timeout");
            let early = slow.receive();
            assert!(
                !is_busy || early.is_err(),
                "{}: others have waited for the end of the script",
                command[0]
            );
            slow.set_timeout(seconds(20)).expect("a timeout");
            let reply = early.or_else(|_| slow.receive()).expect("a reply");
            assert_eq!(reply.text(), "7");
            is_busy
        });
    }
}

/// Natively, and where the module runs the script. Each sleep fills one turn of the server's loop: in the first the link
/// connects, in the second it is accepted, in the third it logs in. So the script begins before its `PSYNC`.
#[test]
fn a_capture_link_that_meets_a_slow_script_is_opened_behind_it() {
    let _serial = serial(seconds(120));
    let (script, turn) = (slow_script(millis(300), "return 7"), vec!["DEBUG", "SLEEP", "0.1"]);
    for command in [vec!["EVAL", &script, "0"], vec!["RAFT.DEBUG", "EXEC", "EVAL_RO", &script, "0"]] {
        wait_for("a PSYNC that comes while the script runs", seconds(40), || {
            let mut cluster = Cluster::start(1);
            let leader = cluster.leader();
            let mut connection = cluster.connect(leader);
            assert!(connection.run("CONFIG SET busy-reply-threshold 10").is_ok());
            assert!(connection.run("SET k v").is_ok());
            let first = [encode(&["CLIENT", "KILL", "TYPE", "replica"]), encode(&turn)];
            connection.send_raw(&first.concat()).expect("sent");
            for (pause_ms, next) in [(50, &turn), (100, &turn), (100, &command)] {
                sleep(millis(pause_ms));
                connection.send(next).expect("sent");
            }
            let replies = [(); 5].map(|()| connection.receive().expect("the connection goes on").text());
            assert_eq!(replies, ["1", "OK", "OK", "OK", "7"], "{}", command[0]);
            assert!(connection.run("SET k w").is_ok());
            assert_eq!(cluster.number(leader, "raft_full_rollbacks"), 0);
            parse_info(&connection.run("INFO commandstats").text())["cmdstat_psync"]
                .contains("rejected_calls=1,")
        });
    }
}

/// A module whose commands block their client; see its source.
fn slow_module(directory: &Path) -> String {
    let library = compile_library(directory, "slow", include_str!("../effects/blocking.c"));
    format!("--loadmodule {}", library.display())
}

/// Redis 7.0 cannot let a command wait that another one calls: there the client hears so.
#[test]
fn a_command_of_another_module_may_block_its_client() {
    let _serial = serial(seconds(120));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = Cluster::start_with(&Options {
        proxied: true,
        module_arguments: CALM.map(str::to_owned).to_vec(),
        server_arguments: Some(slow_module(directory.path())),
        ..Options::default()
    });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(leader);
    let reply = connection.run("SLOW.SET k value 10");
    let can_wait = reply == Value::Integer(5);
    assert!(can_wait || reply.is_error("ERR Blocking module command called from"), "{reply}");
    let in_transaction = ["MULTI", "SLOW.LENGTH k 10", "EXEC"].map(|line| connection.run(line));
    assert!(matches!(in_transaction[2].array(), [Value::Error(_)]), "{in_transaction:?}");
    let in_script = connection.call(&["EVAL", "return redis.call('SLOW.LENGTH', 'k', 10)", "0"]);
    assert!(matches!(in_script, Ok(Value::Error(_))), "{in_script:?}");
    // One that has left, and one that reads on a follower.
    cluster.connect(leader).send(&["SLOW.SET", "gone", "value", "100"]).expect("sent");
    let mut reader = cluster.connect(follower);
    assert!(reader.run("READONLY").is_ok());
    let reply = reader.run("SLOW.LENGTH k 10");
    assert!(if can_wait { reply == Value::Integer(5) } else { reply.is_error("MOVED ") }, "{reply}");
    cluster.wait_converged();
    if can_wait {
        assert_eq!(cluster.local(follower, "GET k").text(), "value");
        is_held_until_committed(&mut cluster, &mut connection);
        // Who waits when leadership goes is not kept waiting.
        let id = connection.run("CLIENT ID").integer();
        connection.send(&["SLOW.SET", "k", "never", "100000"]).expect("sent");
        wait_for("the write to wait", seconds(10), || {
            cluster.connect(leader).run(&format!("CLIENT LIST ID {id}")).text().contains(" flags=b ")
        });
        cluster.transfer_from(leader);
        assert!(connection.receive().is_err(), "the connection goes on");
    }
    cluster.wait_converged();
    assert_eq!(cluster.running().len(), 3, "a server has ended");
}

fn is_held_until_committed(cluster: &mut Cluster, connection: &mut Connection) {
    let (ids, leader) = (cluster.ids(), cluster.leader());
    cluster.isolate(&ids, leader, Fault::Stall);
    connection.send(&["SLOW.SET", "k", "longer value", "10"]).expect("sent");
    wait_for("the module to have written", seconds(10), || cluster.local(leader, "STRLEN k").integer() == 12);
    connection.set_timeout(millis(300)).expect("a timeout");
    assert!(connection.receive().is_err(), "an answer left while what it tells of was not committed");
    connection.set_timeout(seconds(60)).expect("a timeout");
    cluster.proxy().heal_all();
    assert_eq!(connection.receive().expect("a reply"), Value::Integer(12));
}

/// A client that waited for a leader has two who may end that: the leader and its own timer.
#[test]
fn a_client_that_waited_for_a_leader_is_answered_once() {
    const WAIT_MS: u64 = 10_000;
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_with(&Options {
        module_arguments: vec![format!("leader-wait-ms={WAIT_MS}")],
        ..Options::default()
    });
    let leader = cluster.leader();
    let (alone, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut connections: Vec<Connection> = (0..20).map(|_| cluster.connect(alone)).collect();
    // The leader goes last, or the other two could elect one of them in between.
    cluster.kill(third);
    cluster.kill(leader);
    wait_for("the last node to know that nobody leads", seconds(10), || {
        cluster.field(alone, "raft_leader_id") == "0" || cluster.field(alone, "raft_role") != "follower"
    });
    let sent = Instant::now();
    for connection in &mut connections {
        connection.send(&["GET", "k"]).expect("sent");
    }
    cluster.restart(leader);
    for connection in &mut connections {
        let reply = connection.receive().expect("a reply");
        let has_waited = reply.is_error("CLUSTERDOWN ") && sent.elapsed() >= millis(WAIT_MS);
        assert!(reply == Value::Nil || reply.is_error("MOVED ") || has_waited, "{reply}");
    }
    sleep(millis(WAIT_MS + 500).saturating_sub(sent.elapsed()));
    for connection in &mut connections {
        assert_eq!(connection.run("ECHO again").text(), "again");
    }
    assert!(cluster.server(alone).is_running());
}
