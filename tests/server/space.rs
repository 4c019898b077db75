//! Full disks: while no majority can write, reads continue and writes are refused.

use cluster::{Cluster, Connection, Filler, Options, Value};
use cluster::{can_mount, encode, millis, require, seconds, serial, wait_for};

const REFUSED: &str = "MISCONF No majority of the nodes can write";

fn start(size: usize) -> Cluster {
    let module_arguments = ["disk-stall-limit=1000", "election-timeout=20000"].map(str::to_owned).to_vec();
    Cluster::start_with(&Options { size, disk_mb: Some(48), module_arguments, ..Options::default() })
}

/// Writes `held:0`, `held:1`, .. until one has no answer and others are refused: its connection, and how many were
/// answered.
fn write_until_held(cluster: &Cluster, leader: usize) -> (Connection, usize) {
    let mut writer = cluster.connect(leader);
    writer.set_timeout(millis(100)).expect("a timeout");
    for number in 0..100_000 {
        writer.send(&["SET", &format!("held:{number}"), "executed"]).expect("the socket takes it");
        let mut reply = None;
        // A write may be late only because the machine is busy.
        wait_for("an answer, or writes to be refused", seconds(20), || {
            reply = writer.receive().ok();
            reply.is_some() || refuses_writes(cluster, leader)
        });
        match reply {
            Some(reply) => assert!(reply.is_ok(), "{reply}"),
            None => {
                writer.set_timeout(seconds(60)).expect("a timeout");
                return (writer, number);
            }
        }
    }
    panic!("the disks are not full");
}

fn refuses_writes(cluster: &Cluster, leader: usize) -> bool {
    let mut probe = cluster.connect(leader);
    probe.set_timeout(millis(500)).expect("a timeout");
    probe.send(&["DEL", "nothing"]).expect("the socket takes it");
    probe.receive().is_ok_and(|reply| reply.is_error(REFUSED))
}

/// All that does not depend on what is held is answered; returns who waits for that.
fn read_on(cluster: &Cluster, leader: usize, held: &str) -> Connection {
    let mut reader = cluster.connect(leader);
    assert_eq!(reader.run("GET before").text(), "1");
    assert_eq!(reader.run("MGET before missing").array()[0].text(), "1");
    assert_eq!(reader.run("XREAD BLOCK 50 STREAMS stream $"), Value::Nil);
    assert_eq!(reader.run("WAIT 1 0").integer(), i64::try_from(cluster.size() / 2).expect("few"));
    for command in ["SET before 2", "INCR other", "LPUSH l x", "EVAL return(1) 0", "BLPOP l 0", "PFCOUNT p"] {
        assert!(reader.run(command).is_error(REFUSED), "{command}");
    }
    assert_eq!(reader.run("RAFT.ONCE c 1 INCR once"), Value::Integer(1), "a retry gets its first reply");
    assert!(reader.run("RAFT.ONCE c 2 INCR once").is_error(REFUSED));
    reader.run("MULTI");
    reader.run("SET before 3");
    reader.run("SET other 3");
    let refused = reader.run("EXEC");
    // On Redis 7.0 each of its commands, on others the whole.
    let is_refused = match &refused {
        Value::Array(replies) => replies.iter().all(|reply| reply.is_error(REFUSED)),
        whole => whole.is_error(REFUSED),
    };
    assert!(is_refused, "all or nothing: {refused}");
    reader.run("MULTI");
    reader.run("GET before");
    assert_eq!(reader.run("EXEC").array()[0].text(), "1");
    // Nobody knows yet whether this was written.
    let mut waits = cluster.connect(leader);
    waits.set_timeout(millis(1500)).expect("a timeout");
    waits
        .send_raw(&[encode(&["GET", "before"]), encode(&["GET", held])].concat())
        .expect("the socket takes it");
    assert!(waits.receive().is_err(), "a read was answered that has seen what is not committed");
    waits.set_timeout(seconds(60)).expect("a timeout");
    waits
}

fn full_disks(size: usize, full: &[usize]) {
    require!(can_mount(), "the right to mount");
    let mut cluster = start(size);
    require!(cluster.field(0, "raft_server_checked") == "yes", "reads that pass a held write");
    assert!(cluster.client().run("SET before 1").is_ok());
    assert_eq!(cluster.client().run("RAFT.ONCE c 1 INCR once").integer(), 1);
    cluster.wait_converged();
    let leader = cluster.leader();
    // Positions among the others, 0 is the leader.
    let nodes: Vec<usize> = full.iter().map(|at| (leader + at) % size).collect();
    let fillers: Vec<Filler> = nodes.iter().map(|node| Filler::on(&mut cluster, *node)).collect();
    let (mut writer, number) = write_until_held(&cluster, leader);
    let held = format!("held:{number}");
    let mut reader = read_on(&cluster, leader, &held);
    assert_eq!(cluster.leader(), leader);
    drop(fillers);
    assert!(writer.receive().expect("an answer").is_ok(), "what was executed is committed in the end");
    assert_eq!(reader.receive().expect("an answer").text(), "1");
    assert_eq!(reader.receive().expect("an answer").text(), "executed");
    wait_for("writes to be taken", seconds(20), || cluster.client().run("SET after 1").is_ok());
    cluster.wait_converged();
    assert_eq!(cluster.client().run("GET before").text(), "1", "what was refused was not executed");
    assert_eq!(cluster.client().run("EXISTS other l").integer(), 0);
    assert_eq!(cluster.client().run("DBSIZE").integer(), number as i64 + 5);
}

#[test]
fn reads_go_on_and_writes_are_refused_while_all_disks_are_full() {
    let _serial = serial(seconds(120));
    full_disks(3, &[0, 1, 2]);
}

#[test]
fn the_same_while_only_the_followers_disks_are_full() {
    let _serial = serial(seconds(120));
    full_disks(3, &[1, 2]);
}

#[test]
fn the_same_of_a_single_node() {
    let _serial = serial(seconds(120));
    full_disks(1, &[0]);
}
