//! A client whose own node stays up sees a pause and nothing else, whatever happens to the leader.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use cluster::damage::find_entry;
use cluster::{Cluster, Connection, Fault, Options, Value, seconds, serial, wait_for};

use crate::forwarding::{receive_all, send_all, wait_outstanding};
use crate::gateway::{forwarding, ready, setup};

fn options() -> Options {
    let arguments =
        ["follower-proxy=yes", "leader-wait-ms=30000", "election-timeout=2000", "transfer-timeout=20000"];
    Options { module_arguments: arguments.map(String::from).into(), ..Options::default() }
}

pub fn proxied() -> Cluster {
    Cluster::start_with(&Options { proxied: true, ..options() })
}

fn client(cluster: &Cluster, node: usize, lines: &[&str]) -> Connection {
    let mut connection = cluster.connect(node);
    lines.iter().for_each(|line| assert!(!connection.run(line).is_error(""), "{line}"));
    connection
}

/// Waits until the log of `node` has a command that names `key`. The indexes of `INFO raft` cannot show that: they lag,
/// so the entry of an earlier write could be mistaken for this entry.
pub fn wait_logged(cluster: &Cluster, node: usize, key: &str) {
    let (log, argument) = (cluster.log_directory(node), format!("\r\n{key}\r\n"));
    wait_for(key, seconds(60), || find_entry(&log, argument.as_bytes()).is_some());
}

/// The leader executes commands of each kind, cannot answer them, and then ends. Its entries have reached the others or not.
fn each_kind_of_command_is_answered_once(do_entries_arrive: bool, end: impl FnOnce(&mut Cluster, usize)) {
    let _serial = serial(seconds(180));
    let mut cluster = proxied();
    let (leader, node, ids) = (cluster.serving_leader(), cluster.follower(), cluster.ids());
    let long = "x".repeat(1 << 20);
    assert_eq!(cluster.connect(node).call(&["RPUSH", "long", &long]).unwrap().integer(), 1);
    let hash =
        cluster.connect(node).call(&["SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])"]).unwrap().text();
    let script = format!("EVALSHA {hash} 1 scripted");
    let cases: [(&[&str], &[&str], &[&str]); 8] = [
        (&[], &["BRPOP jobs 0"], &["jobs job"]),
        (&[], &["XREAD BLOCK 0 STREAMS events $"], &["events 1-1 field value"]),
        (&["SET n 0"], &["GET n", "SETNX n 9", "INCR n", "GET n", "INCR n"], &["0", "0", "1", "1", "2"]),
        (&[], &[&script], &["1"]),
        (&["SELECT 3", "MULTI", "INCR a", &script], &["EXEC"], &["1 1"]),
        (&["WATCH w", "GET w"], &["MULTI", "INCR w", "EXEC"], &["OK", "QUEUED", "1"]),
        (&[], &["RPOP long"], &[&long]),
        (&[], &["LPUSH jobs job", "XADD events 1-1 field value", "INCR last"], &["1", "1-1", "1"]),
    ];
    let mut clients = cases.map(|(before, ..)| client(&cluster, node, before));
    (0..2).for_each(|case| send_all(&mut clients[case], cases[case].1));
    cluster.wait_blocked(leader, 2);
    // The leader's note on `$` leaves before the reply to this.
    assert!(cluster.connect(node).run("SET other 1").is_ok());
    match do_entries_arrive {
        true => cluster.stall_commits(&ids, leader),
        false => cluster.isolate(&ids, leader, Fault::Stall),
    }
    (2..cases.len()).for_each(|case| send_all(&mut clients[case], cases[case].1));
    wait_logged(&cluster, if do_entries_arrive { node } else { leader }, "last");
    end(&mut cluster, leader);
    for (client, (_, sent, expected)) in clients.iter_mut().zip(cases) {
        assert!(receive_all(client, expected.len()) == expected, "{sent:?}");
    }
    assert_eq!(cluster.connect(node).run("MGET n scripted w last").text(), "2 1 1 1");
    assert_eq!(cluster.connect(node).run("EXISTS jobs long").integer(), 0);
    assert_eq!(cluster.number(node, "raft_proxy_recovered_reqs") > 0, do_entries_arrive);
    assert_eq!(cluster.number(node, "raft_proxy_failed_reqs"), 0);
}

#[test]
fn the_replies_of_a_killed_leader_come_from_the_log() {
    each_kind_of_command_is_answered_once(true, Cluster::kill);
}

#[test]
fn what_a_silent_leader_has_not_replicated_goes_to_the_next_one() {
    each_kind_of_command_is_answered_once(false, |cluster, leader| cluster.server(leader).pause());
}

#[test]
fn a_reply_that_is_too_long_for_a_receipt_disconnects_its_client_and_repeats_nothing() {
    let _serial = serial(seconds(120));
    let mut cluster = proxied();
    let (leader, node, ids) = (cluster.serving_leader(), cluster.follower(), cluster.ids());
    let mut worker = cluster.connect(node);
    assert_eq!(worker.call(&["RPUSH", "jobs", &"x".repeat(5 << 20), "second"]).unwrap().integer(), 2);
    cluster.stall_commits(&ids, leader);
    send_all(&mut worker, &["LMOVE jobs taken LEFT LEFT"]);
    wait_logged(&cluster, node, "taken");
    cluster.kill(leader);
    assert!(worker.receive().is_err());
    assert_eq!(cluster.connect(node).run("LRANGE jobs 0 -1").text(), "second");
    assert!(cluster.server(node).log_text().contains("has logged no reply"));
}

/// Redis 8.8 leaves a long element out of the size of a client's output, and a receipt has room for only 4 MiB.
#[test]
fn many_long_pops_of_one_batch_all_have_their_replies_after_a_kill() {
    let _serial = serial(seconds(120));
    let mut cluster = proxied();
    let (leader, node, ids) = (cluster.serving_leader(), cluster.follower(), cluster.ids());
    let (mut worker, job) = (cluster.connect(node), "j".repeat(200_000));
    (1..=25).for_each(|count| assert_eq!(worker.call(&["RPUSH", "jobs", &job]).unwrap().integer(), count));
    cluster.stall_commits(&ids, leader);
    let pops = [cluster::encode(&["SET", "taken", "v"]), cluster::encode(&["LPOP", "jobs"]).repeat(25)];
    worker.send_raw(&pops.concat()).unwrap();
    wait_logged(&cluster, node, "taken");
    cluster.kill(leader);
    assert!(worker.receive().unwrap().is_ok());
    assert!((0..25).all(|_| worker.receive().unwrap().text() == job));
}

#[test]
fn a_watch_outlives_its_leader_and_misses_no_change() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&options());
    for is_planned in [true, false] {
        let (leader, follower) = (cluster.serving_leader(), cluster.follower());
        let mut writer = client(&cluster, follower, &["MSET same 1 before 1 after 1 expires 1", "DEL done"]);
        let nodes = if is_planned { vec![leader, follower] } else { vec![follower] };
        let mut watchers = Vec::new();
        assert_eq!(writer.run("PEXPIRE expires 1500").integer(), 1);
        for (node, key) in
            nodes.iter().flat_map(|node| ["expires", "same", "before", "after"].map(|key| (*node, key)))
        {
            let (watch, push) = (format!("WATCH {key}"), format!("RPUSH done {key}"));
            let lines = [&watch[..], "MULTI", &push];
            // One waits before its `MULTI`, and one in the middle of its transaction.
            for sent in [1, 3] {
                let rest: Vec<String> =
                    lines[sent..].iter().chain(&["EXEC"]).map(|line| line.to_string()).collect();
                watchers.push((key, client(&cluster, node, &lines[..sent]), rest));
            }
        }
        let was_in_time = writer.run("EXISTS expires").integer() == 1;
        let mut spoiled = client(&cluster, nodes[0], &["MULTI", "RPUSH done spoiled"]);
        assert!(spoiled.run("NOSUCHCOMMAND").is_error("ERR"));
        assert!(writer.run("SET before 2").is_ok());
        match is_planned {
            true => cluster.transfer_from(leader),
            false => cluster.kill(leader),
        }
        assert!(writer.run("SET after 2").is_ok());
        wait_for("the expiry", seconds(30), || writer.run("EXISTS expires").integer() == 0);
        for (key, mut watcher, rest) in
            watchers.into_iter().filter(|(key, ..)| was_in_time || *key != "expires")
        {
            let reply = rest.iter().map(|line| watcher.run(line)).last().unwrap();
            assert_eq!(reply == Value::Nil, key != "same", "{key}, {rest:?}: {reply}");
        }
        assert!(spoiled.run("EXEC").is_error("EXECABORT"));
        assert_eq!(writer.run("LRANGE done 0 -1").text(), vec!["same"; 2 * nodes.len()].join(" "));
    }
}

#[test]
fn a_receipt_is_no_data() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&options());
    let (leader, node) = (cluster.serving_leader(), cluster.follower());
    let mut monitors = [leader, node].map(|node| client(&cluster, node, &["MONITOR"]));
    let next = cluster.connect(node).run("RAFT.CHANGES").array()[0].text();
    let mut writer = client(&cluster, node, &["INCR n"]);
    let changes = cluster.connect(node).run(&format!("RAFT.CHANGES {next}")).array()[1].text();
    assert!(changes.ends_with(" INCR n") && !changes.contains("PING"), "{changes}");
    assert!(writer.run("SET end 1").is_ok());
    for monitor in &mut monitors {
        let lines = std::iter::repeat_with(|| monitor.receive().unwrap().text());
        let shown: Vec<String> = lines.take_while(|line| !line.contains(r#""end""#)).collect();
        assert!(!shown.iter().any(|line| line.contains("raft:") || line.contains("receipts")), "{shown:?}");
    }
    assert!(find_entry(&cluster.log_directory(leader), b"raft receipts").is_some());
}

#[test]
fn replies_to_commands_that_write_nothing_stay_out_of_the_log() {
    let _serial = serial(seconds(120));
    let cluster = forwarding(Options { size: 1, ..Options::default() });
    let gateway = ready(setup(&cluster.ports()));
    let (mut client, value) = (gateway.connect(), "v".repeat(2000));
    assert!(client.call(&["SET", "page", &value]).unwrap().is_ok());
    let script = "EVAL return(redis.call('GET',KEYS[1])) 1 page";
    // The write comes first in the same batch, so that the stream moves in the turn of the other commands.
    for lines in
        [&["MULTI", "GET page", "EXEC"][..], &[script], &["SET page other NX GET"], &["GET page", "DEL none"]]
    {
        send_all(&mut client, &[&["INCR visits"], lines].concat());
        assert!(receive_all(&mut client, 1 + lines.len()).contains(&value), "{lines:?}");
    }
    let log = cluster.log_directory(0);
    assert!(find_entry(&log, b"raft receipts").is_some());
    // A receipt wraps each reply in a bulk string.
    assert!(
        ["$2009\r\n$2000", "*1\r\n$2000"].iter().all(|reply| find_entry(&log, reply.as_bytes()).is_none())
    );
}

#[test]
fn command_that_wrote_nothing_keeps_its_place_among_the_writes_of_its_client_after_a_kill() {
    let _serial = serial(seconds(120));
    let mut cluster = proxied();
    let (leader, node, ids) = (cluster.serving_leader(), cluster.follower(), cluster.ids());
    let mut client = client(&cluster, node, &["SET k 1"]);
    cluster.stall_commits(&ids, leader);
    let script = "EVAL return(redis.call('GET',KEYS[1])) 1 k";
    send_all(
        &mut client,
        &[script, "DEL last", "MSET k 2 last 1", script, "SETNX k 3", "MULTI", "GET k", "EXEC"],
    );
    wait_logged(&cluster, node, "last");
    cluster.kill(leader);
    assert_eq!(receive_all(&mut client, 8), ["1", "0", "OK", "2", "0", "OK", "QUEUED", "2"]);
    assert_eq!(client.run("MGET k last").text(), "2 1");
    assert_eq!(cluster.number(node, "raft_proxy_recovered_reqs"), 3);
}

/// Clients of one node count, push and pop in every way while `disturb` runs again and again. None may notice anything.
fn nobody_notices(options: &Options, rounds: usize, mut disturb: impl FnMut(&mut Cluster, usize, usize)) {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start_with(options);
    let node = cluster.follower();
    let (port, stop, progress) =
        (cluster.port(node), AtomicBool::new(false), [(); 6].map(|()| AtomicU64::new(0)));
    let work = |number: usize| {
        let (mut connection, mut popped) = (Connection::open(port).unwrap(), Vec::new());
        connection.set_timeout(seconds(60)).unwrap();
        let [get, increment, watch] = ["GET", "INCR", "WATCH"].map(|name| format!("{name} n{number}"));
        assert!(connection.run(&format!("SET n{number} 0")).is_ok());
        for round in (0..).take_while(|_| !stop.load(SeqCst)) {
            match number {
                0 => assert!(connection.run(&format!("LPUSH jobs {round}")).integer() > 0),
                1 | 2 => popped.extend(Some(connection.run("BRPOP jobs 0.2")).filter(|it| *it != Value::Nil)),
                3 => assert_eq!(connection.run(&increment).integer(), round + 1),
                4 => {
                    send_all(&mut connection, &[&get, &increment].repeat(20));
                    let expected: Vec<String> =
                        (1..=40).map(|at| (20 * round + at / 2).to_string()).collect();
                    assert_eq!(receive_all(&mut connection, 40), expected);
                }
                _ => {
                    assert!(connection.run(&watch).is_ok());
                    send_all(&mut connection, &["MULTI", &increment, "EXEC"]);
                    assert_eq!(receive_all(&mut connection, 3), ["OK", "QUEUED", &(round + 1).to_string()]);
                }
            }
            progress[number].fetch_add(1, SeqCst);
        }
        popped
    };
    let popped: Vec<Value> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..progress.len()).map(|number| scope.spawn(move || work(number))).collect();
        let disturbed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for _ in 0..rounds {
                let before = progress.each_ref().map(|count| count.load(SeqCst));
                wait_for("each client to go on", seconds(60), || {
                    assert!(!threads.iter().any(|thread| thread.is_finished()), "a client has failed");
                    progress.iter().zip(before).all(|(count, before)| count.load(SeqCst) > before + 2)
                });
                let leader = cluster.serving_leader();
                disturb(&mut cluster, leader, node);
            }
        }));
        stop.store(true, SeqCst);
        disturbed.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    let left = cluster.connect(node).run("LRANGE jobs 0 -1");
    let jobs: Vec<String> =
        popped.iter().map(|pair| &pair.array()[1]).chain(left.array()).map(Value::text).collect();
    let pushed = progress[0].load(SeqCst) as usize;
    assert_eq!((jobs.len(), jobs.iter().collect::<BTreeSet<_>>().len()), (pushed, pushed));
    wait_outstanding(&cluster, node, 0);
    assert!(
        cluster.number(node, "raft_proxy_resent_reqs") + cluster.number(node, "raft_proxy_recovered_reqs")
            > 0
    );
}

fn kill_or_hand_over(cluster: &mut Cluster, leader: usize, node: usize) {
    if leader == node {
        return cluster.transfer_from(leader);
    }
    cluster.kill(leader);
    cluster.leader();
    cluster.restart(leader);
    wait_for("a whole cluster", seconds(60), || {
        !cluster.connect(leader).run("RAFT.HEALTH CLUSTER").is_error("")
    });
}

fn rounds() -> usize {
    if std::env::var_os("FULL").is_some() { 100 } else { 6 }
}

#[test]
fn busy_clients_notice_no_kill_and_no_hand_over() {
    nobody_notices(&options(), rounds(), kill_or_hand_over);
}

#[test]
fn busy_clients_notice_nothing_with_io_threads() {
    nobody_notices(&Options { io_threads: Some(3), ..options() }, rounds(), kill_or_hand_over);
}

/// A receipt that comes a turn after its effects is lost with the leader. Kills meet that moment too rarely for a test.
#[test]
fn each_entry_has_the_replies_to_its_writes_with_io_threads() {
    let mut cluster = Cluster::start_with(&Options { io_threads: Some(3), ..options() });
    let (leader, node) = (cluster.serving_leader(), cluster.follower());
    let mut writer = cluster.connect(node);
    (1..=50).for_each(|count| assert_eq!(writer.run("INCR counted").integer(), count));
    let segments = std::fs::read_dir(cluster.log_directory(leader)).unwrap();
    let start = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes[..bytes.len().min(1 << 20)]).into_owned();
    let log: String =
        segments.filter_map(|file| std::fs::read(file.unwrap().path()).ok()).map(start).collect();
    let first_receipts = log.split("counted\r\n").skip(1).map(|rest| rest.split("raft receipts").nth(1));
    let has_reply = |(receipt, count): &(Option<&str>, i32)| {
        receipt.is_some_and(|it| it.contains(&format!("\n:{count}\r")))
    };
    assert_eq!(first_receipts.zip(1..).filter(has_reply).count(), 50);
}

#[test]
fn busy_clients_notice_no_connection_that_the_leader_closes() {
    nobody_notices(&options(), 2 * rounds(), |cluster, leader, node| match leader == node {
        true => cluster.transfer_from(leader),
        false => assert!(cluster.connect(leader).run("CLIENT KILL TYPE normal").integer() > 0),
    });
}
