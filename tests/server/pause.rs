//! `CLIENT PAUSE` on a leader: postponed commands are held like any other, and never run behind the end of the leadership.

use std::thread::sleep;

use cluster::hand_over::{in_time, is_handed_over, until_in_time};
use cluster::load::Load;
use cluster::{Cluster, Connection, Fault, Options};
use cluster::{
    PATIENCE, encode, millis, parse_info, require, seconds, serial, server_name, slow_script, wait_for,
};

/// Ways to write, each with the reply to its last command, which is the one that a pause of writes postpones.
const WRITES: [(&[&[&str]], &str); 5] = [
    (&[&["SET", "a", "1"]], "OK"),
    (&[&["RAFT", "INCR", "b"]], "1"),
    (&[&["EVAL", "return redis.call('INCR', 'c')", "0"]], "1"),
    (&[&["MULTI"], &["INCR", "d"], &["EXEC"]], "1"),
    (&[&["RAFT.ONCE", "client", "1", "INCR", "e"]], "1"),
];

/// Three nodes whose leader stays while it does not hear the others, and a connection to it.
fn start(further: &[&str]) -> (Cluster, usize, Connection) {
    let arguments =
        ["election-timeout=20000", "transfer-timeout=30000", "main-stall-limit=0", "disk-stall-limit=0"];
    let module_arguments = arguments.iter().chain(further).map(|argument| argument.to_string()).collect();
    let mut cluster = Cluster::start_with(&Options { proxied: true, module_arguments, ..Options::default() });
    let leader = cluster.leader();
    let mut administrator = cluster.connect(leader);
    assert!(administrator.run("SET old old").is_ok());
    (cluster, leader, administrator)
}

fn wait_for_blocked(administrator: &mut Connection, clients: usize) {
    wait_for("the postponed commands", PATIENCE, || {
        parse_info(&administrator.run("INFO clients").text())["blocked_clients"] == clients.to_string()
    });
}

/// Pauses writes, and returns a client for each form whose last command is postponed.
fn postpone(
    cluster: &Cluster,
    leader: usize,
    administrator: &mut Connection,
    forms: &[&[&[&str]]],
) -> Vec<Connection> {
    let mut clients: Vec<Connection> = forms.iter().map(|_| cluster.connect(leader)).collect();
    for (client, form) in clients.iter_mut().zip(forms) {
        form[..form.len() - 1].iter().for_each(|command| drop(client.call(command).expect("a reply")));
    }
    assert!(administrator.run("CLIENT PAUSE 600000 WRITE").is_ok());
    for (number, (client, form)) in clients.iter_mut().zip(forms).enumerate() {
        client.send(form[form.len() - 1]).expect("sent");
        wait_for_blocked(administrator, number + 1);
    }
    assert_eq!(
        administrator.run("GET old").text(),
        "old",
        "reads go on, and the batches before them are released"
    );
    clients
}

fn assert_unanswered(clients: &mut [Connection]) {
    for (number, client) in clients.iter_mut().enumerate() {
        client.set_timeout(millis(50)).expect("a timeout");
        let reply = client.receive();
        assert!(reply.is_err(), "client {number} was answered without a majority: {reply:?}");
        client.set_timeout(PATIENCE).expect("a timeout");
    }
}

#[test]
fn postponed_writes_are_answered_only_when_they_are_committed() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let (mut cluster, leader, mut administrator) = start(&[]);
    let mut clients = postpone(&cluster, leader, &mut administrator, &WRITES.map(|(form, _)| form));
    assert_eq!(administrator.run("DBSIZE").integer(), 1);
    assert!(administrator.run("RAFT.DEBUG COMPACT").is_ok(), "a snapshot needs a mark in the stream");
    cluster.stall_commits(&cluster.ids(), leader);
    assert!(administrator.run("CLIENT UNPAUSE").is_ok());
    wait_for("the last write", PATIENCE, || cluster.local(leader, "GET e").text() == "1");
    assert_unanswered(&mut clients);
    cluster.proxy().heal_all();
    for (client, (form, expected)) in clients.iter_mut().zip(WRITES) {
        assert_eq!(client.receive().expect("a reply").text(), expected, "{form:?}");
    }
    cluster.wait_converged();
}

#[test]
fn a_slow_script_that_is_resumed_lets_no_reply_out() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let (mut cluster, leader, mut administrator) = start(&[]);
    let script = slow_script(millis(100), "return redis.call('INCR', 'slow')");
    let slow: &[&[&str]] = &[&["MULTI"], &["EVAL", &script, "0"], &["EXEC"]];
    let wrapped: &[&[&str]] = &[&["RAFT", "EVAL", &script, "0"]];
    for (forms, count) in [([WRITES[3].0, slow, slow], "2"), ([WRITES[3].0, wrapped, wrapped], "4")] {
        let mut clients = postpone(&cluster, leader, &mut administrator, &forms);
        assert!(administrator.run("CONFIG SET busy-reply-threshold 10").is_ok());
        cluster.stall_commits(&cluster.ids(), leader);
        assert!(administrator.run("CLIENT UNPAUSE").is_ok());
        wait_for("the scripts to end", PATIENCE, || cluster.local(leader, "GET slow").text() == count);
        assert_unanswered(&mut clients);
        cluster.proxy().heal_all();
        assert_eq!(clients[2].receive().expect("a reply").text(), count);
    }
    cluster.wait_converged();
}

/// The leadership is confirmed when the read arrives, long before the server executes it.
#[test]
fn a_read_behind_a_pause_of_all_clients_waits_for_the_write_that_it_sees() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let (cluster, leader, mut administrator) = start(&[]);
    let (ids, mut writer, mut reader) = (cluster.ids(), cluster.connect(leader), [cluster.connect(leader)]);
    assert!(administrator.run("CLIENT PAUSE 3000 ALL").is_ok());
    writer.send(&["SET", "old", "new"]).expect("sent");
    sleep(millis(200)); // postponed commands are resumed in their order
    reader[0].send(&["GET", "old"]).expect("sent");
    sleep(millis(200)); // the batch in which it has arrived is confirmed
    cluster.stall_commits(&ids, leader);
    assert_eq!(administrator.run("PING").text(), "PONG");
    assert_unanswered(&mut reader);
    cluster.proxy().heal_all();
    assert_eq!(reader[0].receive().expect("a reply").text(), "new");
}

#[test]
fn a_hand_over_ends_the_pause_and_executes_nothing_that_it_has_postponed() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    until_in_time(|| {
        let (mut cluster, leader, mut administrator) = start(&[]);
        let mut clients = postpone(&cluster, leader, &mut administrator, &WRITES.map(|(form, _)| form));
        in_time(&administrator.run("RAFT.TRANSFER_LEADER"))?;
        for (client, (form, _)) in clients.iter_mut().zip(WRITES) {
            match client.receive() {
                Ok(reply) => assert!(reply.is_error("MOVED "), "{form:?}: {reply}"),
                Err(error) => assert_eq!(form[0], ["MULTI"], "{error}"),
            }
        }
        assert!(administrator.run("CLIENT PAUSE 10").is_error("ERR not supported"), "it would stop the feed");
        assert!(cluster.client().run("SET new new").is_ok());
        cluster.wait_converged();
        assert_eq!(cluster.local(leader, "DBSIZE").integer(), 2);
        Ok(())
    });
}

#[test]
fn with_forwarding_a_hand_over_ends_the_pause_and_each_postponed_command_is_answered() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let (cluster, leader, mut administrator) = start(&["follower-proxy=yes", "leader-wait-ms=30000"]);
    let mut clients = postpone(&cluster, leader, &mut administrator, &WRITES.map(|(form, _)| form));
    assert!(is_handed_over(&administrator.run("RAFT.TRANSFER_LEADER")));
    for (client, (form, expected)) in clients.iter_mut().zip(WRITES) {
        assert_eq!(client.receive().expect("a reply").text(), expected, "{form:?}");
    }
    assert_eq!(administrator.run("MGET a b c d e").text(), "1 1 1 1 1");
}

#[test]
fn a_forwarded_script_that_a_deposed_leader_has_postponed_goes_to_the_next_one() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let module_arguments =
        ["follower-proxy=yes", "leader-wait-ms=60000", "election-timeout=2000"].map(String::from).into();
    let mut cluster =
        Cluster::start_with(&Options { size: 2, proxied: true, module_arguments, ..Options::default() });
    let (leader, follower) = (cluster.serving_leader(), cluster.follower());
    let [mut administrator, mut client] = [leader, follower].map(|node| cluster.connect(node));
    assert_eq!(client.call(WRITES[2].0[0]).expect("a reply").integer(), 1);
    assert!(administrator.run("CLIENT PAUSE 600000 WRITE").is_ok());
    client.send(WRITES[2].0[0]).expect("sent");
    wait_for_blocked(&mut administrator, 1);
    assert_eq!(administrator.run("GET c").text(), "1", "the batch of the script is released");
    // The follower hears of no other leader, and so keeps its connection.
    cluster.isolate(&cluster.ids(), leader, Fault::Stall);
    wait_for("the step-down", PATIENCE, || cluster.field(leader, "raft_role") != "leader");
    cluster.proxy().heal_all();
    assert_eq!(client.receive().expect("a reply").text(), "2");
}

#[test]
fn a_client_that_is_woken_as_a_pause_begins_is_served_after_it() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let (mut cluster, leader, mut administrator) = start(&[]);
    for pop in [&["BLPOP", "list", "0"][..], &["RAFT", "BLPOP", "list", "0"]] {
        let mut waiting = [cluster.connect(leader)];
        waiting[0].send(pop).expect("sent");
        wait_for_blocked(&mut administrator, 1);
        let commands =
            [&["MULTI"][..], &["RPUSH", "list", "x"], &["CLIENT", "PAUSE", "600000", "WRITE"], &["EXEC"]];
        administrator.send_raw(&commands.map(encode).concat()).expect("sent");
        let replies = commands.map(|_| administrator.receive().expect("a reply").text());
        assert_eq!(replies[3], "1 OK");
        assert_eq!(administrator.run("LLEN list").integer(), 1);
        cluster.stall_commits(&cluster.ids(), leader);
        assert!(administrator.run("CLIENT UNPAUSE").is_ok());
        wait_for("the pop", PATIENCE, || cluster.local(leader, "LLEN list").integer() == 0);
        assert_unanswered(&mut waiting);
        cluster.proxy().heal_all();
        assert_eq!(waiting[0].receive().expect("a reply").text(), "list x");
    }
    cluster.wait_converged();
}

#[test]
fn nothing_is_lost_under_load_amid_pauses_and_hand_overs() {
    let _serial = serial(seconds(180));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let (mut cluster, ..) = start(&["follower-proxy=yes"]);
    let load = Load::start(&cluster.ports(), 4);
    for round in 0..12 {
        load.wait_for_more(50);
        let leader = cluster.leader();
        let mut administrator = cluster.connect(leader);
        let pause = ["CLIENT PAUSE 30 WRITE", "CLIENT PAUSE 30 ALL", "CLIENT PAUSE 600000 WRITE"][round % 3];
        wait_for("a pause", PATIENCE, || administrator.run(pause).is_ok());
        if round % 3 == 2 {
            assert!(is_handed_over(&administrator.run("RAFT.TRANSFER_LEADER")));
        }
    }
    cluster.finish(load);
}

#[test]
fn a_key_that_a_paused_leader_shows_as_expired_is_gone_on_all_nodes() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let (mut cluster, leader, mut administrator) = start(&[]);
    let follower = cluster.follower();
    let mut reader = cluster.connect(follower);
    for line in ["READONLY", "SELECT 1"] {
        assert!(reader.run(line).is_ok());
    }
    assert!(administrator.run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    assert!(administrator.run("SELECT 1").is_ok());
    for key in ["read", "scripted", "queued", "unread"] {
        assert!(administrator.run(&format!("SET {key} v PX 1")).is_ok());
    }
    sleep(millis(2));
    let mut writers = postpone(&cluster, leader, &mut cluster.connect(leader), &[WRITES[0].0]);
    for (key, lines) in [
        ("read", &["EXISTS read"][..]),
        ("scripted", &["EVAL_RO return(redis.call('EXISTS','scripted')) 0"]),
        ("queued", &["MULTI", "EXISTS queued", "EXEC"]),
    ] {
        assert_eq!(reader.run(&format!("EXISTS {key}")).integer(), 1);
        assert_eq!(lines.iter().map(|line| administrator.run(line).text()).last().expect("a reply"), "0");
        assert_eq!(reader.run(&format!("EXISTS {key}")).integer(), 0, "{key} has come back");
    }
    assert_eq!(administrator.run("DBSIZE").integer(), 1, "a key that nobody reads stays");
    assert_unanswered(&mut writers);
    assert!(administrator.run("CLIENT UNPAUSE").is_ok());
    assert!(writers[0].receive().expect("a reply").is_ok());
    cluster.wait_converged();
}

#[test]
fn a_priority_takes_blocked_and_postponed_clients_along() {
    let _serial = serial(seconds(180));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let arguments = cluster::CALM.iter().chain(&["follower-proxy=yes", "leader-wait-ms=30000"]);
    let module_arguments = arguments.map(|argument| argument.to_string()).collect();
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    let (leader, preferred) = (cluster.serving_leader(), cluster.follower());
    let mut blocked = [0, 1, 2].map(|node| cluster.connect(node));
    blocked.iter_mut().for_each(|client| client.send(&["BLPOP", "jobs", "0"]).expect("sent"));
    let (mut administrator, mut postponed) = (cluster.connect(leader), cluster.connect(leader));
    wait_for_blocked(&mut administrator, 3);
    assert!(administrator.run("CLIENT PAUSE 600000 WRITE").is_ok());
    postponed.send(&["RPUSH", "jobs", "job", "job", "job", "left"]).expect("sent");
    wait_for_blocked(&mut administrator, 4);

    assert!(cluster.connect(preferred).run("CONFIG SET raft.priority 1").is_ok());
    wait_for("the preferred node to lead", 2 * PATIENCE, || cluster.find_leader() == Some(preferred));
    assert_eq!(postponed.receive().expect("a reply").integer(), 4);
    for client in &mut blocked {
        assert_eq!(client.receive().expect("a reply").array()[1].text(), "job");
    }
    assert_eq!(administrator.run("LLEN jobs").integer(), 1);
}

#[test]
fn valkey_refuses_a_write_behind_the_pause_of_its_transaction_if_the_module_would_replicate_that() {
    let _serial = serial(seconds(60));
    let server = Some(cluster::fetched_server("valkey-9.1"));
    let mut cluster = Cluster::start_with(&Options { size: 1, server, ..Options::default() });
    let leader = cluster.serving_leader();
    let mut connection = cluster.connect(leader);
    connection.run("SADD members 1 2");
    for (write, is_refused) in [("SORT members STORE k", true), ("EVAL return 0", true), ("SET k v", false)] {
        assert!(connection.run("MULTI").is_ok());
        assert_eq!(connection.run("CLIENT PAUSE 1 WRITE").text(), "QUEUED");
        assert_eq!(
            connection.run(write).text().contains("make the pause the last command"),
            is_refused,
            "{write}"
        );
        assert_eq!(connection.run("EXEC").is_error("EXECABORT"), is_refused, "{write}");
    }
    assert_eq!(connection.run("GET k").text(), "v");
}
