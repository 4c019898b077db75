//! The map is out of the reach of clients (S8), and each node goes by the one in its dataset.

use super::stage::Stage;
use super::{CALL, expect, says, send};
use cluster::{Fault, PATIENCE, millis, seconds, serial, wait_for};

const ONLY_0: &str = "ERR only database 0";

#[test]
fn no_client_reaches_the_map() {
    let _serial = serial(seconds(240));
    let mut stage = Stage::before_init();
    let (leader, follower) = (stage.leader, stage.follower);
    let mut selected = [leader, follower].map(|node| stage.client(node, "SELECT 1", "OK"));
    let mut queued = ["SELECT 1", "FLUSHALL", "SWAPDB 0 1", "MSET a 1 b 1"]
        .map(|line| stage.client(leader, &format!("MULTI; {line}"), "OK; QUEUED"));
    let mut reader = stage.client(follower, "READONLY; CONFIG SET maxmemory-policy allkeys-lfu", "OK; OK");
    let mut client = stage.client(leader, "CONFIG SET maxmemory 1", "OK");
    stage.store();
    says(&mut client, "CONFIG SET maxmemory 0", "OK");
    stage.cluster.wait_converged();
    assert!(selected.iter_mut().all(|it| it.call(&["PING"]).is_err()), "a client stays in database 1");
    queued
        .iter_mut()
        .zip(["TRYAGAIN", "TRYAGAIN", "TRYAGAIN", "OK"])
        .for_each(|(it, reply)| says(it, "EXEC", reply));
    says(
        &mut reader,
        "CONFIG SET maxmemory-policy allkeys-lru; CONFIG GET maxmemory-policy",
        "ERR an allkeys; maxmemory-policy volatile-lfu",
    );
    says(&mut reader, "SELECT 1; MULTI; SELECT 1; EXEC", &format!("{ONLY_0}; OK; {ONLY_0}; EXECABORT"));
    says(&mut reader, "EVAL_RO return(redis.call('SELECT',1)) 0", ONLY_0);

    for line in ["SELECT 1", "SWAPDB 0 1", "MOVE a 1", "COPY a {a}2 DB 1"] {
        for way in ["", "RAFT ", &format!("{CALL} 0 "), &format!("RAFT {CALL} 0 ")] {
            says(&mut client, &format!("{way}{line}"), ONLY_0);
        }
        says(
            &mut client,
            &format!("RAFT.ONCE me 1 {line}; MULTI; DEL a; {line}; EXEC; GET a"),
            &format!("ERR; OK; QUEUED; {ONLY_0}; EXECABORT; 1"),
        );
        says(&mut client, &format!("MULTI; RAFT {line}"), "OK; QUEUED");
        assert!(client.run("EXEC").array()[0].is_error(ONLY_0), "{line}");
    }
    for line in [
        "CLUSTER FLUSHSLOT 1",
        "TRIMSLOTS RANGES 1 0 16383",
        "SFLUSH 0 16383",
        "RAFT.CHECKED",
        "RAFT.ONCE me 1 FLUSHALL",
        &format!("{CALL} 0 FLUSHALL"),
    ] {
        says(&mut client, line, "ERR");
    }
    says(&mut client, "MULTI; RAFT RAFT.ONCE me 1 FLUSHALL", "OK; QUEUED");
    assert!(client.run("EXEC").array()[0].is_error("ERR RAFT.ONCE needs"));
    stage.client(
        leader,
        "ACL SETUSER few on nopass ~* +@all -flushall; AUTH few x; FLUSHALL; DBSIZE",
        "OK; OK; NOPERM; 2",
    );
    for flush in ["FLUSHALL", "flushall SYNC", "RAFT FLUSHALL", "FLUSHDB"] {
        says(&mut client, &format!("SET a 1; {flush}; DBSIZE"), "OK; OK; 0");
        says(
            &mut client,
            &format!("MULTI; SET a 1; {flush}; DBSIZE; EXEC"),
            "OK; QUEUED; QUEUED; QUEUED; OK OK 0",
        );
    }
    stage.cluster.wait_converged();
    for connection in [&mut client, &mut reader] {
        assert!(connection.run("INFO keyspace").text().contains("db1:keys=1,"));
    }
}

#[test]
fn the_map_follows_a_rollback_and_a_restart() {
    let _serial = serial(seconds(240));
    let mut stage = Stage::start();
    let (former, ids) = (stage.leader, stage.cluster.ids());
    stage.client(former, "SET k old; SET gone old", "OK; OK");
    stage.fence("gone");
    stage.end_fence(true);
    stage.cluster.wait_converged();
    (0..3).for_each(|node| drop(stage.client(node, "RAFT.DEBUG COMPACT", "OK")));

    let committed = stage.a.clone();
    stage.cluster.isolate(&ids, former, Fault::Cut);
    stage.plan_fence("k");
    stage.plan_end(true);
    let mut storing = stage.cluster.connect(former);
    storing.send(&stage.storing()).expect("sent");
    wait_for("the uncommitted map", PATIENCE, || {
        stage.cluster.local(former, "EVAL_RO return(redis.call('GET','k')) 0").is_error("ERR")
    });
    let mut client = stage.client(former, "PING", "PONG");
    send(&mut client, "GET k");
    stage.client(former, "PING", "PONG"); // the server has had a turn
    client.set_timeout(millis(100)).expect("a timeout");
    assert!(client.receive().is_err(), "S2: a redirection by a map that is not committed");
    let others = || (0..3).filter(|node| *node != former);
    others().for_each(|node| drop(stage.client(node, "CONFIG SET raft.election-timeout 1000", "OK")));
    wait_for("another leader", PATIENCE, || {
        others().any(|node| stage.cluster.field(node, "raft_role") == "leader")
    });
    stage.cluster.calm();
    stage.cluster.proxy().heal_all();
    stage.cluster.wait_converged();

    let replies = format!("OK; old; {}; {ONLY_0}", stage.there("gone"));
    let ask_all = |stage: &Stage| {
        (0..3).for_each(|node| drop(stage.client(node, "READONLY; GET k; GET gone; SELECT 1", &replies)))
    };
    ask_all(&stage);
    (0..3).for_each(|node| stage.cluster.kill(node));
    // Without a leader no later write of the map can be fed.
    stage.cluster.restart(0);
    wait_for("the map of the snapshot", PATIENCE, || {
        !stage.cluster.connect(0).run("RAFT.GROUP LIST").is_error("")
    });
    (1..3).for_each(|node| stage.cluster.restart(node));
    stage.cluster.wait_converged();
    stage.cluster.calm();
    stage.leader = stage.cluster.serving_leader();
    ask_all(&stage);

    // The map of another cluster, as in a restored backup.
    let mut popper = stage.cluster.connect(stage.leader);
    send(&mut popper, "BLPOP list 0");
    stage.cluster.wait_blocked(stage.leader, 1);
    stage.a = committed;
    stage.a.cluster_id = Some("c".repeat(32));
    stage.store();
    expect(&mut popper, "MOVED", "BLPOP");
    for node in 0..3 {
        stage.client(node, "READONLY; GET k; KEYS *", "OK; CLUSTERDOWN this group was restored; CLUSTERDOWN");
    }
}
