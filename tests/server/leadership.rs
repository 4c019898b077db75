//! Leadership transfer: on request, before a shutdown, and when the leader stalls.

use std::time::{Duration, Instant};

use crate::forwarding::{receive_all, send_all};
use cluster::hand_over::is_handed_over;
use cluster::history::Recorder;
use cluster::strict::{Manner, Strict, verify, without_errors};
use cluster::{Cluster, Connection, Filler, Hung, Options, Value};
use cluster::{can_mount, encode, fault_rounds, millis, require, seconds, serial, slow_script, wait_for};

const ALL: [Manner; 5] = [Manner::Plain, Manner::Plain, Manner::Cluster, Manner::Pipelined, Manner::Blocking];

/// Asks the leader to hand over, to `target` if there is one.
fn transfer(cluster: &Cluster, leader: usize, target: Option<u64>) -> Value {
    let command = target.map_or("RAFT.TRANSFER_LEADER".into(), |id| format!("RAFT.TRANSFER_LEADER {id}"));
    cluster.connect(leader).run(&command)
}

/// Hands over, and tells how many attempts were given up before: clients are not kept waiting for longer than 1.5 s
/// where the machine stands still, and leadership may be handed over again.
fn hand_over(cluster: &Cluster, leader: usize, target: Option<u64>) -> i64 {
    for given_up in 0..5 {
        let asked = Instant::now();
        let reply = transfer(cluster, leader, target);
        println!("transfer to {target:?}: {reply} after {:?}", asked.elapsed());
        if reply.is_ok() {
            return given_up;
        }
        // Another node was made leader meanwhile, and this one has not heard of it yet.
        if is_handed_over(&reply) {
            wait_for("the new leader", seconds(20), || cluster.number(leader, "raft_leader_id") > 0);
            return given_up + 1;
        }
        assert!(reply.text().contains("this node leads on"), "{reply}");
    }
    panic!("five transfers to {target:?} were given up");
}

#[test]
fn a_transfer_costs_clients_a_short_wait_and_no_error() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let clients = Strict::start(&cluster.ports(), &ALL);
    clients.wait_for_more(500);
    let mut given_up = 0;
    for _ in 0..fault_rounds() {
        let (leader, follower) = (cluster.leader(), cluster.follower());
        let id = cluster.id(follower);
        given_up += hand_over(&cluster, leader, Some(id));
        assert_eq!(cluster.number(leader, "raft_leader_id"), id as i64, "answered when the target leads");
        clients.wait_for_more(300);
        assert_eq!(cluster.leader(), follower);
        let failed: i64 = (0..3).map(|node| cluster.number(node, "raft_failed_transfers")).sum();
        assert_eq!(failed, given_up);
    }
    let accounts = clients.stop("transfers to a named node");
    without_errors(&accounts);
    verify(&mut cluster, &accounts);
    for node in 0..3 {
        let log = cluster.server(node).log_text();
        assert!(!log.contains("rolling back"), "nothing was executed that the log does not hold");
    }
}

/// Its log has everything, so it can be elected, and its server is still loading.
#[test]
fn a_leader_whose_server_is_loading_hands_over() {
    let _serial = serial(seconds(60));
    // Two minutes for what is written below, which nobody waits for.
    let slow = "--key-load-delay 20000 --loading-process-events-interval-bytes 1024";
    let mut cluster =
        Cluster::start_with(&Options { server_arguments: Some(slow.into()), ..unhurried("3000") });
    let follower = cluster.follower();
    let keys = "for key = 1, 6000 do redis.call('SET', 'key:' .. key, string.rep('x', 100)) end return 'OK'";
    assert_eq!(cluster.client().repeat(&["EVAL", keys, "0"]).text(), "OK");
    cluster.wait_converged();
    assert!(cluster.connect(follower).run("RAFT.DEBUG COMPACT").is_ok());
    let id = cluster.id(follower);
    cluster.kill(follower);
    cluster.restart(follower);
    wait_for("it to be elected", seconds(60), || {
        let leader = cluster.leader();
        // Only a leader that cannot serve itself is sure to hand over to a node that is loading.
        assert!(cluster.connect(leader).run("CONFIG SET maxmemory 1").is_ok());
        wait_for("its obstacle", seconds(60), || cluster.field(leader, "raft_obstacle") == "maxmemory");
        let reply = transfer(&cluster, leader, Some(id));
        assert!(cluster.connect(leader).run("CONFIG SET maxmemory 0").is_ok());
        reply.is_ok()
    });
    // Nobody is unblocked before the load is over: whoever waited for a leader would wait for two minutes.
    let reply = cluster.connect(follower).run("GET key:1");
    assert!(reply.is_error("LOADING") || reply.is_error("MOVED"), "{reply}");
    wait_for("another leader", seconds(60), || cluster.find_leader().is_some_and(|node| node != follower));
    assert!(cluster.client().run("SET key:0 y").is_ok());
    for command in ["RAFT.TRANSFER_LEADER", "RAFT.NODE REMOVE 1", "RAFT.NODE ADD 0 127.0.0.1:1"] {
        wait_for("it to know the leader", seconds(60), || {
            let reply = cluster.connect(follower).run(command);
            assert!(reply.is_error("LOADING") || reply.is_error("MOVED"), "{command}: {reply}");
            reply.is_error("MOVED")
        });
    }
    let loads = cluster.connect(follower).run("INFO persistence").text();
    assert!(loads.contains("loading:1"), "it was ready, and had no reason to go: {loads}");
}

/// They use up `maxclients`, and wait for the very link that is refused for it.
#[test]
fn a_leader_that_is_full_of_held_clients_closes_them_and_hands_over() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_with(&unhurried("3000"));
    let leader = cluster.leader();
    let mut admin = cluster.connect(leader);
    let mut held: Vec<_> = (0..4).map(|_| cluster.connect(leader)).collect();
    held.iter_mut().for_each(|client| assert_eq!(client.run("PING").text(), "PONG"));
    assert!(admin.run("CONFIG SET maxclients 3").is_ok());
    assert_eq!(admin.run("CLIENT KILL TYPE replica").integer(), 1, "the link that reads the stream");
    for client in &mut held {
        client.send(&["SET", "full", "x"]).expect("the socket takes it");
    }
    for client in &mut held {
        let end = client.receive().expect_err("what was executed is in no log");
        assert_ne!(end.kind(), std::io::ErrorKind::TimedOut, "it is held for ever");
    }
    wait_for("another leader", seconds(10), || cluster.find_leader().is_some_and(|node| node != leader));
    let successor = cluster.serving_leader();
    assert!(successor != leader && cluster.connect(successor).run("SET full y").is_ok());
    assert!(admin.run("CONFIG SET maxclients 100").is_ok());
    cluster.wait_converged();
}

/// Bytes of the replication backlog that the server keeps, from which only a leader's own link is served.
fn backlog(cluster: &Cluster, node: usize) -> u64 {
    let info = cluster.connect(node).run("INFO memory").text();
    let kept = info.lines().find_map(|line| line.strip_prefix("mem_replication_backlog:"));
    kept.expect("a field of INFO").trim().parse().expect("a number")
}

#[test]
fn a_hand_over_lets_an_open_transaction_end() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(2);
    let leader = cluster.leader();
    let [mut admin, mut client] = [(); 2].map(|()| cluster.connect(leader));
    assert!(admin.run("CONFIG SET raft.transfer-timeout 3600000").is_ok());
    let mut count = 0;
    // An attempt is given up unless the transaction is committed within 1.5 s. It must be executed in any case.
    wait_for("a hand-over that is not given up", seconds(60), || {
        assert!(client.run("MULTI").is_ok());
        admin.send(&["RAFT.TRANSFER_LEADER"]).expect("sent");
        assert!(!cluster::holds_within(seconds(1), || cluster.field(leader, "raft_role") != "leader"));
        client.run("INCR n");
        count += 1;
        assert_eq!(client.run("EXEC").text(), count.to_string());
        let reply = admin.receive().expect("a reply");
        assert!(is_handed_over(&reply) || reply.text().contains("this node leads on"), "{reply}");
        is_handed_over(&reply)
    });
}

#[test]
fn the_cache_grows_only_for_a_node_that_lags() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let cached_mb = |cluster: &Cluster, node| cluster.number(node, "raft_cache_memory_size") >> 20;
    cluster.kill(follower);
    let (mut connection, value) = (cluster.connect(leader), "v".repeat(1 << 20));
    for _ in 0..20 {
        assert!(connection.call(&["SET", "key", &value]).expect("an answer").is_ok());
    }
    wait_for("the leader to keep all for the follower", seconds(10), || cached_mb(&cluster, leader) == 20);
    cluster.restart(follower);
    wait_for("all caches to shrink", seconds(10), || (0..3).all(|node| cached_mb(&cluster, node) == 8));
}

#[test]
fn only_a_leader_keeps_a_long_backlog() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    for _ in 0..2 {
        let leader = cluster.serving_leader();
        let mut connection = cluster.connect(leader);
        let value = "v".repeat(100_000);
        for _ in 0..60 {
            assert!(connection.call(&["SET", "key", &value]).expect("an answer").is_ok());
        }
        cluster.wait_converged();
        for node in 0..3 {
            let kept = backlog(&cluster, node);
            assert_eq!(
                kept > 5_000_000,
                node == leader,
                "node {node} keeps {kept} bytes, node {leader} leads"
            );
        }
        hand_over(&cluster, leader, None);
    }
}

#[test]
fn twenty_transfers_in_a_row_lose_nothing() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let clients = Strict::start(&cluster.ports(), &[Manner::Plain, Manner::Cluster, Manner::Pipelined]);
    let recorder = Recorder::start(&cluster.ports(), 4);
    clients.wait_for_more(200);
    for _ in 0..20 {
        let leader = cluster.leader();
        hand_over(&cluster, leader, None);
    }
    clients.wait_for_more(200);
    wait_for("operations to be recorded", seconds(20), || recorder.count() >= 500);
    let accounts = clients.stop("twenty transfers in a row");
    without_errors(&accounts);
    recorder.verify();
    verify(&mut cluster, &accounts);
}

#[test]
fn a_transfer_that_cannot_be_made_is_refused_and_disturbs_nobody() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let moved = cluster.connect(follower).run("RAFT.TRANSFER_LEADER");
    assert!(moved.is_error(&format!("MOVED 0 127.0.0.1:{}", cluster.port(leader))), "{moved}");
    let (own, dead) = (cluster.id(leader), cluster.id(follower));
    let clients = Strict::start(&[cluster.port(leader)], &[Manner::Plain, Manner::Pipelined]);
    clients.wait_for_more(100);
    cluster.kill_noticed(follower);
    let refused = |command: &str, reason: &str| {
        let reply = cluster.connect(leader).run(command);
        assert!(reply.is_error("ERR ") && reply.text().contains(reason), "{command}: {reply}");
    };
    refused(&format!("RAFT.TRANSFER_LEADER {own}"), "leads already");
    refused("RAFT.TRANSFER_LEADER 12345", "not a member");
    refused("RAFT.TRANSFER_LEADER there", "not a node id");
    refused("RAFT.TRANSFER_LEADER 1 2", "wrong number of arguments");
    refused(&format!("RAFT.TRANSFER_LEADER {dead}"), "reachable");
    clients.wait_for_more(100);
    let accounts = clients.stop("transfers to nobody");
    without_errors(&accounts);
    assert_eq!(cluster.leader(), leader);
    let third = (0..3).find(|node| *node != leader && *node != follower).expect("three nodes");
    // 0 leaves the choice, and there is one left.
    hand_over(&cluster, leader, Some(0));
    assert_eq!(cluster.leader(), third);
    cluster.restart(follower);
    verify(&mut cluster, &accounts);
}

#[test]
fn a_target_that_stands_still_costs_a_wait_and_the_leader_leads_on() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_with(&unhurried("5000"));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let id = cluster.id(follower);
    let clients = Strict::start(&[cluster.port(leader)], &ALL);
    clients.wait_for_more(100);
    cluster.server(follower).pause();
    let reply = transfer(&cluster, leader, Some(id));
    assert!(reply.is_error("ERR ") && reply.text().contains("this node leads on"), "{reply}");
    // If it was told to stand, only a later message of the leader takes that back.
    clients.wait_for_more(100);
    cluster.server(follower).resume();
    clients.wait_for_more(100);
    let accounts = clients.stop_within("a target that stands still", seconds(15));
    without_errors(&accounts);
    assert_eq!(cluster.leader(), leader);
    verify(&mut cluster, &accounts);
}

/// Pauses `target`, which has converged, asks for a hand-over to it, and returns when the leader executes nothing any more.
/// That is not yet so when the hand-over begins: it first lets open transactions end.
pub fn seal(cluster: &mut Cluster, leader: usize, target: usize, asking: &mut Connection) {
    let (id, mut probing) = (cluster.id(target).to_string(), cluster.connect(leader));
    probing.set_timeout(seconds(1)).expect("a timeout");
    cluster.server(target).pause();
    asking.send(&["RAFT.TRANSFER_LEADER", &id]).expect("the socket takes it");
    wait_for("the hand-over to begin", seconds(10), || {
        cluster.server(leader).log_text().contains("handing leadership over")
    });
    wait_for("the gate to be sealed", seconds(10), || probing.call(&["PING"]).is_err());
}

/// The target is told to stand, and does not: until the hand-over is given up nothing is executed here.
#[test]
fn clients_of_a_sealed_leader_wait_and_go_on() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_with(&unhurried("8000"));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connections: Vec<_> = (0..5).map(|_| cluster.connect(leader)).collect();
    let [blocked, asking, writing, queueing, beginning] = &mut connections[..] else { unreachable!("five") };
    assert!(queueing.run("MULTI").is_ok());
    assert_eq!(queueing.run("INCR sealed").text(), "QUEUED");
    cluster.wait_converged();
    let is_native = cluster::is_native(blocked);
    // Its time is over while nothing is executed.
    blocked.send(&["BLPOP", "nothing", "4"]).expect("the socket takes it");
    seal(&mut cluster, leader, follower, asking);
    writing.send(&["INCR", "sealed"]).expect("the socket takes it");
    let whole: [&[&str]; 4] = [&["MULTI"], &["INCR", "whole"], &["INCR", "whole"], &["EXEC"]];
    beginning.send_raw(&whole.map(encode).concat()).expect("the socket takes it");
    let sent = Instant::now();
    let timed_out = blocked.receive().expect("an answer to BLPOP");
    let own = format!("127.0.0.1:{}", cluster.port(leader));
    match is_native {
        true => assert_eq!(timed_out, Value::Nil),
        false => assert!(
            timed_out.is_error("MOVED ") && timed_out.text().ends_with(&own),
            "ask here again: {timed_out}"
        ),
    }
    assert_eq!(writing.receive().expect("an answer to INCR").integer(), 1);
    assert!(sent.elapsed() > millis(300), "the gate was not sealed");
    let reply = asking.receive().expect("an answer to the transfer");
    assert!(reply.text().contains("did not take over in time; this node leads on"), "{reply}");
    let executed = queueing.run("EXEC");
    assert_eq!(executed.array()[0].integer(), 2, "a transaction outlives a hand-over that failed");
    // One that began meanwhile runs as a whole, or its connection ends and nothing of it has run.
    let replies: Vec<_> =
        whole.iter().map_while(|_| beginning.receive().ok()).map(|reply| reply.text()).collect();
    let left = queueing.run("GET whole").text();
    let is_whole = replies == ["OK", "QUEUED", "QUEUED", "1 2"] && left == "2";
    assert!(is_whole || replies.is_empty() && left == "(nil)", "{replies:?}, and {left} is left");
    cluster.server(follower).resume();
    assert_eq!(cluster.leader(), leader);
    cluster.wait_converged();
}

/// A transaction that is being queued is broken off with its connection, or runs as a whole; never in part.
#[test]
fn transactions_are_whole_or_broken_off() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let mut committed = 0;
    for round in 0..fault_rounds() {
        let leader = cluster.leader();
        let mut connection = cluster.connect(leader);
        assert!(connection.run("MULTI").is_ok());
        assert_eq!(connection.run("INCR whole:a").text(), "QUEUED");
        hand_over(&cluster, leader, None);
        let queued = connection.call(&["INCR", "whole:b"]);
        let reply = connection.call(&["EXEC"]);
        assert!(queued.is_err() || reply.is_err(), "round {round}: {queued:?} {reply:?}");
        let next = cluster.leader();
        wait_for("the new leader to serve", seconds(5), || cluster.field(next, "raft_state") == "up");
        let mut connection = cluster.connect(next);
        let queued = ["MULTI", "INCR whole:a", "INCR whole:b"].map(|command| connection.run(command).text());
        assert_eq!(queued, ["OK", "QUEUED", "QUEUED"]);
        assert!(matches!(connection.call(&["EXEC"]), Ok(Value::Array(_))));
        committed += 1;
    }
    let mut client = cluster.client();
    assert_eq!(client.run("GET whole:a").text(), committed.to_string());
    assert_eq!(client.run("GET whole:b").text(), committed.to_string());
    cluster.wait_converged();
}

/// Ends the leader by `end` again and again; its clients go on at once, and it ends with exit code 0.
fn end_leaders(what: &str, end: fn(&mut Cluster, usize)) {
    let mut cluster = Cluster::start(3);
    let clients = Strict::start(&cluster.ports(), &[Manner::Plain, Manner::Cluster, Manner::Pipelined]);
    let mut handed_over = 0;
    for _ in 0..3 {
        clients.wait_for_more(300);
        cluster.calm();
        let leader = cluster.leader();
        let asked = Instant::now();
        end(&mut cluster, leader);
        assert_eq!(cluster.server(leader).wait_exit(), Some(0), "{what}");
        println!("{what}: the process ended after {:?}", asked.elapsed());
        let log = cluster.server(leader).log_text();
        handed_over += usize::from(log.contains("leadership was handed over: node"));
        clients.wait_for_more(300);
        cluster.restart(leader);
        cluster.wait_voting(3);
    }
    // A shutdown asks once, and goes on without a successor where the machine stands still.
    assert!(handed_over >= 2, "{what}: {handed_over} of three leaders have handed over");
    let accounts = clients.stop_within(what, seconds(15));
    // The server closes its connections about 100 ms after the hand-over. Who sends nothing in between finds its
    // connection closed later; on a loaded machine that may meet one of these clients, too.
    let unknown = accounts.iter().filter(|account| account.unknown > 0).count();
    println!("{what}: {unknown} clients found a connection closed");
    assert!(accounts.iter().flat_map(|account| &account.errors).all(|error| error.starts_with("connection")));
    verify(&mut cluster, &accounts);
}

#[test]
fn a_leader_that_is_terminated_hands_over_first() {
    let _serial = serial(seconds(90));
    end_leaders("SIGTERM", |cluster, leader| cluster.server(leader).signal_term());
}

#[test]
fn a_leader_that_is_shut_down_hands_over_first() {
    let _serial = serial(seconds(90));
    end_leaders("SHUTDOWN", |cluster, leader| {
        let mut connection = cluster.connect(leader);
        connection.run("RPUSH list a");
        assert!(connection.run("GETDEL list").is_error("WRONGTYPE"), "that is no command under way");
        connection.send(&["SHUTDOWN", "NOSAVE"]).expect("the socket takes it");
        let error = connection.receive().expect_err("SHUTDOWN is answered by the end of the connection");
        assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
    });
}

#[test]
fn a_shutdown_without_a_successor_does_not_wait() {
    // Far from how long a hand-over may take.
    const AT_ONCE: Duration = seconds(15);
    let _serial = serial(seconds(60));
    let arguments = ["election-timeout=60000", "transfer-timeout=50000"].map(str::to_owned).to_vec();
    let options = Options { module_arguments: arguments, ..Options::default() };
    let mut single = Cluster::start_with(&Options { size: 1, ..options.clone() });
    single.client().run("SET alone 1");
    let asked = Instant::now();
    single.server(0).terminate();
    assert!(asked.elapsed() < AT_ONCE, "a single node waited for {:?}", asked.elapsed());

    let mut cluster = Cluster::start_with(&options);
    let leader = cluster.leader();
    (0..3).filter(|node| *node != leader).for_each(|node| cluster.kill_noticed(node));
    let asked = Instant::now();
    cluster.server(leader).terminate();
    assert!(asked.elapsed() < AT_ONCE, "a leader without a quorum waited for {:?}", asked.elapsed());
}

#[test]
fn shutdown_now_does_not_hand_over_and_bad_options_are_refused_as_ever() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    assert!(connection.run("SHUTDOWN SAVE NOSAVE").is_error("ERR syntax error"));
    assert!(connection.run("SHUTDOWN SIDEWAYS").is_error("ERR syntax error"));
    assert!(connection.run("SHUTDOWN ABORT").is_error("ERR No shutdown in progress"));
    connection.run("ACL SETUSER weak on nopass ~* +get +ping");
    let mut weak = cluster.connect(leader);
    assert!(weak.run("AUTH weak x").is_ok());
    assert!(weak.run("SHUTDOWN").is_error("NOPERM"));
    assert!(connection.run("PING").text() == "PONG");
    connection.send(&["SHUTDOWN", "NOW"]).expect("the socket takes it");
    assert_eq!(cluster.server(leader).wait_exit(), Some(0));
    assert!(!cluster.server(leader).log_text().contains("handing leadership over"));
    cluster.leader();
}

#[test]
fn a_shutdown_that_waits_can_be_aborted() {
    let _serial = serial(seconds(60));
    let arguments = ["election-timeout=20000", "transfer-timeout=5000", "disk-stall-limit=0"];
    let module_arguments = arguments.map(str::to_owned).to_vec();
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    let leader = cluster.leader();
    let followers: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    // A target that lacks entries and answers nothing: the hand-over waits for it.
    let hung: Vec<Hung> = followers.iter().map(|node| hang_disk(&mut cluster, *node)).collect();
    let mut writer = cluster.connect(leader);
    cluster.send_until_logged(leader, &mut writer, &["SET waits 1"]);
    cluster.server(leader).signal_term();
    let signalled = Instant::now();
    // Before the signal is seen there is nothing to abort.
    wait_for("the shutdown to be aborted", seconds(10), || {
        cluster.connect(leader).run("SHUTDOWN ABORT").is_ok()
    });
    std::thread::sleep(millis(5500).saturating_sub(signalled.elapsed()));
    assert!(!cluster.server(leader).has_exited(), "the shutdown was aborted");
    drop(hung);
    assert!(writer.receive().is_ok_and(|reply| reply.is_ok()), "it leads on");
    cluster.server(leader).terminate();
}

/// The thread that writes the log of `node` stands still.
fn hang_disk(cluster: &mut Cluster, node: usize) -> Hung {
    Hung::thread(cluster.server(node).pid().expect("a running node"), "raft-log-sync")
}

fn with_limits() -> Cluster {
    Cluster::start_with(&limits())
}

/// Leaders that go soon when they stand still themselves, and not because the others do for a moment.
fn limits() -> Options {
    let arguments = ["disk-stall-limit=2000", "main-stall-limit=2000", "election-timeout=5000"];
    Options { module_arguments: arguments.map(str::to_owned).to_vec(), ..Options::default() }
}

/// Where something is to happen after an election timeout, and not before.
fn unhurried(election_timeout_ms: &str) -> Options {
    let arguments = vec![format!("election-timeout={election_timeout_ms}"), "disk-stall-limit=0".to_owned()];
    Options { module_arguments: arguments, ..Options::default() }
}

#[test]
fn a_leader_whose_disk_is_full_hands_over_and_needs_no_restart_when_there_is_space() {
    let _serial = serial(seconds(90));
    require!(can_mount(), "the right to mount");
    let mut cluster = Cluster::start_with(&Options { disk_mb: Some(48), ..limits() });
    let clients = Strict::start(&cluster.ports(), &ALL);
    clients.wait_for_more(200);
    let leader = cluster.leader();
    let process = cluster.server(leader).pid();
    let filler = Filler::on(&mut cluster, leader);
    wait_for("another leader", seconds(15), || cluster.find_leader().is_some_and(|node| node != leader));
    clients.wait_for_more(200);
    wait_for("the full node to say so", seconds(5), || cluster.field(leader, "raft_stalled") == "yes");
    drop(filler);
    wait_for("the node to write again", seconds(10), || cluster.field(leader, "raft_stalled") == "no");
    let accounts = clients.stop_within("a full disk", seconds(30));
    without_errors(&accounts);
    verify(&mut cluster, &accounts);
    assert_eq!(cluster.server(leader).pid(), process, "it was not restarted");
    let id = cluster.id(leader);
    let now = cluster.leader();
    // It can lead again, if it does not already.
    if cluster.id(now) != id {
        hand_over(&cluster, now, Some(id));
    }
}

#[test]
fn full_disks_under_all_nodes_move_nobody_and_lose_nothing() {
    let _serial = serial(seconds(90));
    require!(can_mount(), "the right to mount");
    let mut cluster = Cluster::start_with(&Options { disk_mb: Some(48), ..limits() });
    let clients = Strict::start(&cluster.ports(), &[Manner::Plain, Manner::Pipelined]);
    clients.wait_for_more(100);
    let fillers: Vec<Filler> = (0..3).map(|node| Filler::on(&mut cluster, node)).collect();
    let stalled =
        |cluster: &Cluster| (0..3).filter(|node| cluster.field(*node, "raft_stalled") == "yes").count();
    // The third may have nothing to write: without a majority nothing new comes to it.
    wait_for("a majority to stand still", seconds(20), || stalled(&cluster) >= 2);
    // Longer than the pause between two offers of leadership.
    cluster.wait_settled(seconds(6));
    drop(fillers);
    clients.wait_for_more(100);
    let accounts = clients.stop_within("full disks everywhere", seconds(40));
    verify(&mut cluster, &accounts);
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_and_nobody_notices() {
    let _serial = serial(seconds(60));
    let mut cluster = with_limits();
    let clients = Strict::start(&cluster.ports(), &ALL);
    clients.wait_for_more(200);
    let leader = cluster.leader();
    let hung = hang_disk(&mut cluster, leader);
    wait_for("another leader", seconds(5), || cluster.find_leader().is_some_and(|node| node != leader));
    clients.wait_for_more(200);
    wait_for("the stall to be counted", seconds(2), || {
        cluster.number(leader, "raft_disk_stalls") >= 1 && cluster.field(leader, "raft_stalled") == "yes"
    });
    drop(hung);
    let accounts = clients.stop_within("a disk that hangs", seconds(15));
    without_errors(&accounts);
    verify(&mut cluster, &accounts);
    wait_for("the disk to go on", seconds(10), || cluster.field(leader, "raft_stalled") == "no");
}

#[test]
fn disks_that_hang_under_all_nodes_move_nobody() {
    let _serial = serial(seconds(60));
    let mut cluster = with_limits();
    let leader = cluster.leader();
    let term = cluster.number(leader, "raft_current_term");
    let mut writer = cluster.connect(leader);
    let mut hung: Vec<Hung> = (0..3).map(|node| hang_disk(&mut cluster, node)).collect();
    writer.send(&["SET", "waits", "1"]).expect("the socket takes it");
    std::thread::sleep(seconds(5));
    assert_eq!(cluster.number(leader, "raft_current_term"), term, "nobody stood for election");
    // The leader's first: it would hand over to whoever goes on before it does.
    drop(hung.remove(leader));
    wait_for("the leader to go on", seconds(10), || cluster.field(leader, "raft_stalled") == "no");
    drop(hung);
    assert!(writer.receive().is_ok_and(|reply| reply.is_ok()));
    assert_eq!((cluster.leader(), cluster.number(leader, "raft_current_term")), (leader, term));
    cluster.wait_converged();
}

#[test]
fn a_leader_whose_main_thread_hangs_is_succeeded() {
    let _serial = serial(seconds(200));
    let mut cluster = with_limits();
    let recorder = Recorder::start(&cluster.ports(), 4);
    let clients = Strict::start(&cluster.ports(), &[Manner::Plain, Manner::Pipelined]);
    for script in [false, true] {
        clients.wait_for_more(200);
        let leader = cluster.leader();
        let mut busy = cluster.connect(leader);
        // The server does not answer others that it is busy.
        assert!(busy.run("CONFIG SET busy-reply-threshold 60000").is_ok());
        // A script can measure only CPU time, of which a busy machine gives it little. So it watches its node.
        let loops = format!(
            "while redis.call('INFO', 'raft'):find('raft_role:leader') do for _ = 1, 1e5 do end end {}",
            slow_script(seconds(1), "return redis.call('SET', 'busy', 'x')")
        );
        let command = if script { ["EVAL", &loops, "0"] } else { ["DEBUG", "SLEEP", "8"] };
        let asked = Instant::now();
        busy.send(&command).expect("the socket takes it");
        wait_for("another leader", seconds(15), || cluster.find_leader().is_some_and(|node| node != leader));
        println!("{}: another leader after {:?}", command[0], asked.elapsed());
        clients.wait_for_more(100);
        wait_for("the busy node to follow", seconds(90), || {
            cluster
                .try_info(leader)
                .is_ok_and(|info| info["raft_state"] == "up" && info["raft_stalled"] == "no")
        });
    }
    recorder.verify();
    clients.wait_for_more(10);
    let accounts = clients.stop_within("a main thread that hangs", seconds(60));
    verify(&mut cluster, &accounts);
}

/// A write that is committed while the main thread stands still is answered when it goes on, though leadership is gone.
#[test]
fn what_was_decided_during_a_stall_is_answered_after_it() {
    let _serial = serial(seconds(60));
    let mut cluster = with_limits();
    let leader = cluster.leader();
    let followers: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let mut writer = cluster.connect(leader);
    cluster.send_until_logged(leader, &mut writer, &["SET decided 0"]);
    assert!(writer.receive().is_ok_and(|reply| reply.is_ok()));
    let hung: Vec<Hung> = followers.iter().map(|node| hang_disk(&mut cluster, *node)).collect();
    cluster.send_until_logged(leader, &mut writer, &["SET decided 1"]);
    let main_thread = Hung::main_thread(cluster.server(leader).pid().expect("a running node"));
    drop(hung);
    wait_for("another leader", seconds(15), || cluster.find_leader().is_some_and(|node| node != leader));
    drop(main_thread);
    let reply = writer.receive();
    assert!(reply.as_ref().is_ok_and(Value::is_ok), "{reply:?}");
    assert_eq!(cluster.client().run("GET decided").text(), "1");
    cluster.wait_converged();
}

/// Sent while the gate is sealed, it is held back until the other node leads.
#[test]
fn a_transaction_that_is_begun_during_a_hand_over_is_sent_on() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let [mut asking, mut beginning] = [(); 2].map(|()| cluster.connect(leader));
    assert!(asking.run("CONFIG SET raft.leader-wait-ms 60000").is_ok());
    cluster.wait_converged();
    seal(&mut cluster, leader, follower, &mut asking);
    let transaction: [&[&str]; 3] = [&["MULTI"], &["INCR", "begun"], &["EXEC"]];
    beginning.send_raw(&transaction.map(encode).concat()).expect("the socket takes it");
    std::thread::sleep(millis(100));
    cluster.server(follower).resume();
    let reply = asking.receive().expect("an answer to the transfer");
    assert!(is_handed_over(&reply), "{reply}");
    let replies = transaction.map(|_| beginning.receive().expect("a reply"));
    assert!(
        replies[0].is_ok() && replies[1].is_error("MOVED ") && replies[2].is_error("EXECABORT"),
        "{replies:?}"
    );
}

/// Clients of the leader and of a follower begin transactions. They send the rest after the leader has stopped executing
/// commands for a hand-over (see [`seal`]). Checks all their replies, and returns the reply to `RAFT.TRANSFER_LEADER`.
fn send_transactions_across_seal(resumes_target: bool) -> Value {
    const REPLIES: [&str; 6] = ["OK", "(nil)", "OK", "QUEUED", "1", "2"];
    let mut options = unhurried("6000");
    options.module_arguments.extend(["follower-proxy=yes", "leader-wait-ms=60000"].map(String::from));
    let mut cluster = Cluster::start_with(&options);
    let (leader, target) = (cluster.serving_leader(), cluster.follower());
    let (mut asking, mut clients) = (cluster.connect(leader), Vec::new());
    for node in [leader, 3 - leader - target] {
        for before in [0..0, 0..1, 0..2, 0..3, 0..4, 2..2, 2..3, 2..4] {
            let (mut client, key) = (cluster.connect(node), format!("{node}:{before:?}"));
            let lines =
                ["WATCH k", "GET k", "MULTI", "INCR k", "EXEC", "INCR k"].map(|it| it.replace('k', &key));
            before.clone().for_each(|at| assert_eq!(client.run(&lines[at]).text(), REPLIES[at]));
            clients.push((client, lines, before.end));
        }
    }
    cluster.wait_converged();
    seal(&mut cluster, leader, target, &mut asking);
    for (client, lines, sent) in &mut clients {
        send_all(client, &lines.each_ref().map(String::as_str)[*sent..]);
    }
    if resumes_target {
        std::thread::sleep(millis(100));
        cluster.server(target).resume();
    }
    let reply = asking.receive().expect("an answer to the transfer");
    for (client, lines, sent) in &mut clients {
        assert_eq!(
            receive_all(client, REPLIES.len() - *sent),
            REPLIES[*sent..],
            "{}, after {reply}",
            lines[0]
        );
    }
    reply
}

#[test]
fn with_forwarding_a_transaction_that_meets_the_seal_is_executed_once() {
    let _serial = serial(seconds(240));
    // Here the hand-over appends log entries, which the paused target must store within 1.5 s. On a busy machine the
    // test can resume the target too late for that, so the test tries up to four times.
    let mut replies = std::iter::repeat_with(|| send_transactions_across_seal(true)).take(4);
    let reply = replies.find(|reply| !reply.text().contains("could not be committed in time"));
    assert!(reply.as_ref().is_some_and(is_handed_over), "{reply:?}");
    let reply = send_transactions_across_seal(false);
    assert!(!is_handed_over(&reply), "{reply}");
}

/// The server counts the backlog as used memory, up to its size.
#[test]
fn the_backlog_leaves_the_memory_to_the_data() {
    let _serial = serial(seconds(90));
    let options =
        Options { server_arguments: Some("--maxmemory 40mb".into()), size: 1, ..Options::default() };
    let mut cluster = Cluster::start_with(&options);
    cluster.kill(0);
    cluster.restart(0);
    let mut client = cluster.client();
    let value = "v".repeat(100_000);
    for number in 0..600 {
        let reply = client.repeat(&["SET", "key", &value]);
        assert!(reply.is_ok(), "write {number} of the same 100 kB: {reply}");
    }
    let size = |line: &str| cluster.connect(0).run(line).text();
    for (maxmemory, backlog) in [("16mb", 1 << 20), ("0", 16 << 20), ("1gb", 16 << 20), ("1mb", 1 << 16)] {
        assert_eq!(size(&format!("CONFIG SET maxmemory {maxmemory}")), "OK");
        assert_eq!(size("CONFIG GET repl-backlog-size"), format!("repl-backlog-size {backlog}"));
    }
}
