//! What is answered while a write is uncommitted: reads of other keys, probes and messages.

use cluster::{Fault, PATIENCE, wait_for};

use super::client::{Client, bulk};
use super::stage::{CHOSEN, FOLLOWER, LEADER, NATIVE, Plan, Reads, Stage, VALKEY, on_each};

fn plans() -> [Plan; 4] {
    [
        Plan { server: NATIVE, reads: Reads::Rounds, ..Plan::DEFAULT },
        Plan { server: NATIVE, reads: Reads::Lease, other_module: true, ..Plan::DEFAULT },
        Plan { server: VALKEY, reads: Reads::Lease, io_threads: true, ..Plan::DEFAULT },
        Plan { server: CHOSEN, reads: Reads::Unconfirmed, ..Plan::DEFAULT },
    ]
}

const LIBRARY: &str = "#!lua name=reads\nredis.register_function('put', function(keys) return redis.call('SET', keys[1], 'new') end)";

#[test]
fn a_read_waits_only_for_writes_of_its_own_keys() {
    on_each(plans(), |stage| {
        stage.client().send_words(&["FUNCTION", "LOAD", LIBRARY]).expect(bulk("reads"));
        for write in [
            "SET k new",
            "MSET a new k new",
            "SET a new;RENAME a k",
            "MULTI;SET a new;SET k new;EXEC",
            "EVAL return(redis.call('SET',KEYS[1],'new')) 1 k",
            "FCALL put 1 k",
        ] {
            stage.run("MSET k old other old;HSET hash field old;RPUSH keys k");
            stage.stall();
            let _writer = stage.sender(write);
            stage.wait_local("GET k", "new");
            let mut waiting = [
                "GET k",
                "MGET other k",
                "GETRANGE k 0 -1",
                "LCS k k",
                "EVAL_RO return(redis.call('GET','k')) 1 other",
                "SORT_RO keys BY nosort GET *",
            ]
            .map(|read| stage.sender(read));
            stage.assert_silent(&mut waiting);
            let mut reader = stage.client();
            reader.name = format!("beside {write}");
            let (other, expected) =
                ("GET other;HGET hash field;EXISTS other nothing", "$3\r\nold\r\n$3\r\nold\r\n:1\r\n");
            let is_checked = stage.is_checked();
            reader.send(other);
            if is_checked {
                reader.expect(expected);
            }
            reader.send("GET k;GET other");
            stage.assert_silent(waiting.iter_mut().chain([&mut reader]));
            stage.heal();
            if !is_checked {
                reader.expect(expected);
            }
            reader.expect("$3\r\nnew\r\n$3\r\nold\r\n");
            waiting.iter_mut().for_each(|client| client.expect_text("new"));
        }
    });
}

/// Each of these changes `k` where its first key is another one, or where it names none.
#[test]
fn a_read_waits_for_a_write_that_does_not_plainly_name_its_key() {
    on_each([plans()[1], plans()[3]], |stage| {
        for (write, kind) in [
            ("EVAL return(redis.call('DEL','k')) 1 other", "none"),
            ("MULTI;EVAL return(redis.call('DEL','k')) 0;EXEC", "none"),
            ("FLUSHDB", "none"),
            ("FLUSHALL ASYNC", "none"),
            ("SWAPDB 0 1", "none"),
            ("SELECT 1;SADD a x;COPY a k DB 0 REPLACE", "set"),
            ("SORT list ALPHA STORE other STORE k", "list"),
            ("SORT list ALPHA STORE\0 k", "list"),
            ("GEORADIUS places 13 38 500 km STORE other STORE k", "zset"),
            ("ZUNIONSTORE k 1 places", "zset"),
            ("PEXPIRE k 1", "none"),
            ("CONFIG SET maxmemory-policy allkeys-random maxmemory 1", "none"),
        ] {
            stage.run("FLUSHALL;SET k old;RPUSH list a;GEOADD places 13 38 a");
            stage.stall();
            let _writer = stage.sender(write);
            stage.wait_local("TYPE k", kind);
            let mut readers =
                ["TYPE k", "DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY"].map(|read| stage.sender(read));
            readers.iter_mut().for_each(|reader| reader.name += &format!(" after {write}"));
            stage.assert_silent(&mut readers);
            stage.heal();
            readers[0].expect(format!("+{kind}\r\n"));
        }
    });
}

#[test]
fn a_read_waits_for_the_last_write_of_its_key() {
    let mut stage = Stage::start(Plan { reads: Reads::Lease, ..Plan::DEFAULT });
    let (leader, follower) = (stage.ids[LEADER], stage.ids[FOLLOWER]);
    stage.cluster.wait_converged();
    let before = stage.cluster.number(LEADER, "raft_current_index");
    // The first write reaches the follower, whose answer is kept back. The second does not leave.
    stage.stall();
    let mut first = stage.sender("MSET k first once first");
    wait_for("the follower to have the first write", PATIENCE, || {
        let [ours, theirs] = [LEADER, FOLLOWER].map(|node| stage.cluster.number(node, "raft_current_index"));
        ours > before && theirs == ours
    });
    stage.cluster.proxy().set(leader, follower, Fault::Stall);
    let mut second = stage.writer("k");
    stage.cluster.proxy().heal(follower, leader);
    first.expect("+OK\r\n");
    let mut reader = stage.sender("GET k");
    if stage.is_checked() {
        stage.sender("GET once").expect(bulk("first"));
    }
    stage.assert_silent([&mut second, &mut reader]);
    stage.heal();
    reader.expect(bulk("new"));
}

#[test]
fn a_read_of_other_keys_still_waits_for_its_round() {
    let mut stage = Stage::start(Plan::DEFAULT);
    stage.stall();
    let mut before = stage.sender("GET other");
    let (_writer, mut after) = (stage.writer("k"), stage.sender("GET other"));
    stage.assert_silent([&mut before, &mut after]);
    stage.heal();
    before.expect("$-1\r\n");
    after.expect("$-1\r\n");
}

fn outages() -> [Plan; 3] {
    let plan = Plan { all_transports: true, ..Plan::DEFAULT };
    [
        Plan { server: CHOSEN, ..plan },
        Plan { io_threads: true, ..plan },
        Plan { server: VALKEY, other_module: true, ..plan },
    ]
}

#[test]
fn probes_and_messages_work_while_nothing_commits() {
    on_each(outages(), |stage| {
        stage.stall();
        let mut writer = stage.writer("k");
        for transport in stage.transports() {
            let connect = || stage.connect(LEADER, transport);
            connect().send("PING").expect("+PONG\r\n");
            connect().send_raw(b"PING\r\n").expect("+PONG\r\n");
            connect().send("INFO").expect_text("role:master");
            connect().send("RAFT.HEALTH LIVE").expect("+");
            connect().send("RAFT.HEALTH").reply();
            if !stage.is_checked() {
                continue;
            }
            let (mut subscriber, mut publisher) = (connect(), connect());
            subscriber.send(&format!("SUBSCRIBE {transport:?}")).reply();
            for message in ["first", "second"] {
                publisher.send(&format!("PUBLISH {transport:?} {message}")).expect(":1\r\n");
                subscriber.expect_text(message);
            }
            subscriber.send("PING").expect_text("pong");
        }
        stage.assert_silent([&mut writer]);
    });
}

/// Libraries send the first of these before any probe, and operators need the others most in an outage.
#[test]
fn connections_can_be_set_up_and_the_server_managed_while_nothing_commits() {
    let mut stage = Stage::start(Plan::DEFAULT);
    stage.configure("busy-reply-threshold 10");
    stage.stall();
    let _writer = stage.writer("k");
    let commands = "HELLO 3;AUTH default any;CLIENT SETNAME a;CLIENT SETINFO LIB-NAME a;CLIENT ID;SELECT 1;ECHO a;TIME;\
        COMMAND COUNT;COMMAND DOCS GET;READONLY;RESET;ROLE;CLUSTER SLOTS;CLUSTER NODES;CLUSTER INFO;RAFT.INFO;CLIENT LIST;\
        CLIENT KILL ID 999999;CONFIG GET hz;CONFIG SET hz 100;ACL WHOAMI;NO-SUCH-COMMAND;QUIT";
    let mut clients: Vec<Client> = commands.split(';').map(|command| stage.sender(command)).collect();
    let mut waiting = Vec::new();
    cluster::holds_within(PATIENCE, || {
        waiting =
            clients.iter_mut().filter_map(|one| one.arrived().is_empty().then(|| one.name.clone())).collect();
        waiting.is_empty()
    });
    assert!(waiting.is_empty(), "not answered: {waiting:?}");

    let mut caller = stage.client();
    caller.send_words(&["EVAL", "while true do end", "0"]);
    wait_for("-BUSY", PATIENCE, || stage.run("PING").starts_with("-BUSY"));
    assert_eq!(stage.run("SCRIPT KILL"), "+OK\r\n");
}
