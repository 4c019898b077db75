//! I/O threads: no reply leaves before its commit, and no command is lost. `IO_THREADS=4` runs the other server tests with
//! threads.

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use cluster::hand_over::is_handed_over;
use cluster::load::Load;
use cluster::{CALM, Cluster, Connection, Fault, Hung, Options, PATIENCE, Value, server_name};
use cluster::{encode, fetched_server, millis, parse_info, require, seconds, serial, slow_script, wait_for};
use redisraft_net::{ForwardedSession, proof};

use crate::forwarding::identity_of;
use crate::leadership::seal;
use crate::sockets::Transports;
use crate::sockets::client::{Client, bulk};

const CLIENTS: usize = 200;

fn on_chosen_server(test: impl Fn(&mut Cluster)) {
    require!(!server_name().starts_with("redis-7."), "I/O threads that work under a light load");
    on_server(None, test);
}

fn on_valkey(test: impl Fn(&mut Cluster)) {
    on_server((!server_name().starts_with("valkey")).then(|| fetched_server("valkey-9.1")), test);
}

fn on_server(server: Option<PathBuf>, test: impl Fn(&mut Cluster)) {
    let _serial = serial(seconds(240));
    test(&mut Cluster::start_with(&with_threads(server)));
}

fn with_threads(server: Option<PathBuf>) -> Options {
    let module_arguments = [&CALM[..], &["main-stall-limit=0", "follower-proxy=yes"]].concat();
    Options {
        proxied: true,
        server,
        io_threads: Some(3),
        module_arguments: module_arguments.into_iter().map(str::to_owned).collect(),
        ..Options::default()
    }
}

fn assert_threads_have_worked(cluster: &Cluster, node: usize) {
    let stats = parse_info(&cluster.connect(node).run("INFO stats").text());
    for name in ["io_threaded_reads_processed", "io_threaded_writes_processed"] {
        assert!(stats[name].parse::<i64>().expect("a count") >= 10, "{name}: {}", stats[name]);
    }
}

fn assert_silent(client: &mut Connection, wait: Duration) {
    client.set_timeout(wait).expect("a timeout");
    let reply = client.receive();
    assert!(reply.is_err(), "answered before a majority had it: {:.80}", format!("{reply:?}"));
    client.set_timeout(seconds(60)).expect("a timeout");
}

/// One release lets threads write a long reply, piece by piece, and lets another client serve the `BLPOP` behind that reply.
#[test]
fn the_end_of_an_earlier_write_sends_no_held_reply() {
    on_chosen_server(|cluster| {
        let (ids, leader) = (cluster.ids(), cluster.leader());
        let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
        let mut pusher = cluster.connect(leader);
        cluster.send_until_logged(leader, &mut pusher, &[&format!("SET piece {}", "x".repeat(10_000))]);
        assert!(pusher.receive().unwrap().is_ok());
        for _ in 0..10 {
            // The first commands reach the others, whose answers are kept back. `RPUSH` will not reach them.
            cluster.stall_commits(&ids, leader);
            let (mut waiter, long) = (cluster.connect(leader), format!("MGET{}", " piece".repeat(100)));
            cluster.send_until_logged(leader, &mut waiter, &["INCR n", &long, "BLPOP list 0"]);
            let last = cluster.send_until_logged(leader, &mut pusher, &["INCR n"]);
            wait_for("the entries to reach the others", seconds(30), || {
                others.iter().all(|other| cluster.number(*other, "raft_current_index") >= last)
            });
            others.iter().for_each(|other| cluster.proxy().set(ids[leader], ids[*other], Fault::Stall));
            pusher.send(&["RPUSH", "list", "x"]).expect("sent");
            others.iter().for_each(|other| cluster.proxy().heal(ids[*other], ids[leader]));
            wait_for("the push", seconds(30), || cluster.number(leader, "raft_current_index") > last);

            waiter.set_timeout(millis(100)).expect("a timeout");
            let early = std::iter::from_fn(|| waiter.receive().ok()).count();
            assert!(early < 3, "BLPOP was answered before a majority had it");
            cluster.proxy().heal_all();
            assert_eq!(last_of(&mut waiter, 3 - early).text(), "list x");
            assert_eq!(last_of(&mut pusher, 2).integer(), 1);
        }
        assert_threads_have_worked(cluster, leader);
    });
}

fn last_of(client: &mut Connection, replies: usize) -> Value {
    client.set_timeout(seconds(60)).expect("a timeout");
    (0..replies).map(|_| client.receive().expect("a reply")).last().expect("at least one")
}

/// A follower keeps the place of each reply in the client's output. A client that sends as soon as it has a reply can be faster than
/// the main thread, which then hands that output to a thread once more.
#[test]
fn forwarded_commands_are_answered_behind_earlier_writes() {
    on_chosen_server(|cluster| {
        let follower = cluster.follower();
        std::thread::scope(|scope| {
            for number in 0..20 {
                let mut client = cluster.connect(follower);
                client.set_timeout(seconds(60)).expect("a timeout");
                scope.spawn(move || {
                    for count in 1..=100 {
                        assert_eq!(client.run("PING").text(), "PONG");
                        // Since Redis 8.4 a thread looks for the keys of `RAFT.ONCE`.
                        let once = if count % 2 == 0 {
                            format!("RAFT.ONCE {number} {count} ")
                        } else {
                            String::new()
                        };
                        assert_eq!(client.run(&format!("{once}INCR {number}")).integer(), count);
                    }
                });
            }
        });
        assert_threads_have_worked(cluster, follower);
        let mut client = cluster.connect(follower);
        assert!(client.run("COMMAND INFO raft.once").text().contains("movablekeys"));
        assert_eq!(client.run("COMMAND GETKEYS RAFT.ONCE c 1 MSET a 1 b 2").text(), "a b");
        assert!(client.run("CONFIG SET raft.follower-proxy no").is_ok());
        assert!(client.run("RAFT.ONCE c 1 INCR a").is_error("MOVED 15495 "));
        let leader = cluster.leader();
        let mut restricted = cluster.connect(leader);
        assert!(
            restricted.run("ACL SETUSER u on nopass +@all ~b").is_ok() && restricted.run("AUTH u x").is_ok()
        );
        assert!(restricted.run("RAFT.ONCE c 1 INCR a").is_error("NOPERM"));
    });
}

/// Sends `lines` again and again while earlier replies are under way, as a connection does that many threads share.
fn overlap(mut client: Connection, lines: &[&str], replies: &[&str]) {
    const ROUNDS: usize = 1000;
    const WINDOW: usize = 8;
    let commands: Vec<u8> =
        lines.iter().flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>())).collect();
    for round in 0..ROUNDS + WINDOW {
        if round < ROUNDS {
            client.send_raw(&commands).expect("sent");
            sleep(Duration::from_micros(round as u64 % 10 * 100));
        }
        if round >= WINDOW {
            replies.iter().for_each(|reply| assert_eq!(client.receive().expect("a reply").text(), *reply));
        }
    }
}

fn overlap_on(cluster: &Cluster, node: usize, lines: &[&str], replies: &[&str]) {
    assert!(cluster.connect(node).run("SET k value").is_ok());
    std::thread::scope(|scope| {
        for client in (0..8).map(|_| cluster.connect(node)) {
            scope.spawn(|| overlap(client, lines, replies));
        }
    });
    assert_threads_have_worked(cluster, node);
}

/// The placeholder of `GET` would move the block with the last `PONG`, whose address a thread has remembered.
#[test]
fn placeholder_survives_an_earlier_write_of_a_thread() {
    on_valkey(|cluster| {
        let follower = cluster.follower();
        overlap_on(cluster, follower, &["GET k", "PING"], &["value", "PONG"]);
    });
}

/// `PUBSUB CHANNELS` does the same as a placeholder, because it begins its reply before it knows the length.
#[test]
fn reply_of_unknown_length_survives_an_earlier_write_of_a_thread() {
    on_valkey(|cluster| {
        let leader = cluster.leader();
        overlap_on(cluster, leader, &["PUBSUB CHANNELS", "PING"], &["", "PONG"]);
    });
}

/// Starts a cluster whose servers have I/O threads, and also listen on the Unix socket `socket` in their directories.
fn start_with_unix_socket(server: &str) -> Cluster {
    Cluster::start_with(&Options {
        server_arguments: Some("--unixsocket socket".into()),
        ..with_threads(Some(fetched_server(server)))
    })
}

/// Returns a client that the I/O thread with this number (1 or 2) serves, and the client's id. Valkey gives even ids to
/// thread 1 and odd ids to thread 2, so this reconnects until the id fits.
fn client_of_thread(socket: &Path, thread: u64) -> (Client, u64) {
    loop {
        let mut client = Client::unix(socket);
        let id: u64 = client.run("CLIENT ID").trim_end().trim_start_matches(':').parse().expect("a number");
        if id % 2 + 1 == thread {
            return (client, id);
        }
    }
}

/// Valkey 9.0 frees a client even if the main thread has not seen the result of that client's last write. The module then
/// collects the unsent replies for a receipt, and the failed write must not make the server free the client again.
#[test]
fn server_survives_a_forwarded_connection_that_breaks_while_an_io_thread_writes() {
    const READS: usize = 10_000;
    let _serial = serial(seconds(120));
    let mut cluster = start_with_unix_socket("valkey-9.0");
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (identity, mut asking) = (identity_of(&cluster, leader), cluster.connect(leader));
    assert!(asking.run("ACL SETUSER bob on nopass +@all ~*").is_ok());

    // The test plays a forwarding node. It stops thread 1 later, because the server also needs thread 2 to poll sockets.
    let socket = cluster.server_at(leader).directory().join("socket");
    let (mut node, id) = client_of_thread(&socket, 1);
    let reply = node.run("RAFT.FORWARD PIPELINE");
    let nonce = reply.lines().last().expect("a nonce").trim_start_matches('+');
    let session = ForwardedSession { user: b"bob".to_vec(), ..ForwardedSession::publisher() };
    let proof = proof(&identity, identity.node_id, nonce.as_bytes(), &session);
    node.send(&format!("RAFT.FORWARD bob 0 {proof}")).expect("+OK\r\n");

    // A write that waits during a hand-over leaves its batch without a receipt. On a busy machine the target may be
    // resumed too late for the hand-over.
    let term = cluster.number(leader, "raft_current_term");
    let has_handed_over = (1..=4).any(|batch| {
        cluster.wait_converged();
        seal(&mut cluster, leader, follower, &mut asking);
        node.send(&format!("raft:1.1.{batch}.{term:x}.1 SET key value"));
        sleep(millis(200));
        cluster.server(follower).resume();
        is_handed_over(&asking.receive().expect("a reply"))
    });
    assert!(has_handed_over);

    // The node does not read, so the redirections fill its socket.
    let (mut admin, _) = client_of_thread(&socket, 2);
    node.send_raw(&encode(&["GET", "key"]).repeat(READS));
    wait_for("the redirections", PATIENCE, || {
        node.push();
        let line = admin.run(&format!("CLIENT LIST ID {id}"));
        let executed =
            line.split_whitespace().find_map(|field| field.strip_prefix("tot-cmds=")?.parse().ok());
        executed > Some(READS) && line.contains(" qbuf=0 ") && line.contains(" events=rw ")
    });

    // Deleting the user puts the connection into the server's queue of clients to free.
    let thread = Hung::thread(cluster.server(leader).pid().expect("a running node"), "io_thd_1");
    drop(node);
    sleep(millis(200));
    admin.send("ACL DELUSER bob");
    sleep(millis(200));
    drop(thread);
    admin.expect(":1\r\n");
    assert_eq!(admin.run("PING"), "+PONG\r\n");
}

/// One step of the self-test marks the feed's client as protected. If an I/O thread is parsing a command of that client
/// just then, Valkey forgets the command and crashes at the next one.
///
/// The two coincide only by chance. To raise the odds, each restart replays a long log, which keeps the feed busy. The
/// server also listens on a Unix socket, because the self-test repeats its steps for each type of listener.
#[test]
fn unchecked_server_tests_itself_while_a_thread_reads_the_feed() {
    const REPLAYED: usize = 50_000;
    let _serial = serial(seconds(240));
    let mut cluster = start_with_unix_socket("valkey-unchecked");
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut writer = cluster.connect(leader);
    writer.send_raw(&encode(&["SET", "replayed", "x"]).repeat(REPLAYED)).expect("sent");
    for _ in 0..REPLAYED {
        assert!(writer.receive().expect("a reply").is_ok());
    }
    let load = Load::start(&cluster.ports(), 2);
    for _ in 0..8 {
        cluster.kill(follower);
        load.wait_for_more(20);
        let committed = cluster.number(leader, "raft_commit_index");
        cluster.restart(follower);
        wait_for("the self-test and the replay", PATIENCE, || {
            cluster.field(follower, "raft_self_test").starts_with("passed")
                && cluster.number(follower, "raft_last_applied_index") >= committed
        });
    }
    cluster.verify_on_all_nodes(&load.stop());
}

/// Valkey 9 would panic when it prefetches the key that the second command lacks. `CONFIG SET` makes it begin to prefetch anew.
#[test]
fn pipelined_command_without_its_key_gets_an_error() {
    on_valkey(|cluster| {
        let (leader, follower) = (cluster.leader(), cluster.follower());
        cluster.connect(follower).run("CONFIG SET prefetch-batch-max-size 8");
        for mut client in [leader, follower].map(|node| cluster.connect(node)) {
            for _ in 0..20 {
                client.send_raw(&[encode(&["GET", "k"]), encode(&["GET"])].concat()).expect("sent");
                assert_eq!(client.receive().expect("a reply"), Value::Nil);
                assert!(client.receive().expect("a reply").is_error("ERR wrong number"));
            }
        }
        assert_threads_have_worked(cluster, leader);
    });
}

/// The server reads a long argument exactly to its end, which leaves `PING` in the TLS session. Redis 7 would not notice that
/// after the read of a thread, and it uses its threads when several clients send at once.
#[test]
fn tls_pipeline_goes_on_behind_a_long_argument() {
    let _serial = serial(seconds(180));
    let mut options = Options { size: 1, io_threads: Some(2), ..Options::default() };
    let transports = Transports::add_to(&mut options);
    let cluster = Cluster::start_with(&options);
    let endpoint =
        transports.endpoint(cluster.server_at(0), *transports.list().last().expect("TCP at least"));
    let mut clients: Vec<Client> = (0..16).map(|_| endpoint.connect()).collect();
    let long = "x".repeat(40_000);
    let (commands, replies) = (
        [encode(&["ECHO", &long]), encode(&["PING"])].concat(),
        [bulk(&long), b"+PONG\r\n".to_vec()].concat(),
    );
    for _ in 0..10 {
        // All commands have arrived when the server wakes up.
        clients[0].send("DEBUG SLEEP 0.05");
        for client in &mut clients {
            client.send("PING").send_raw(&commands);
        }
        clients[0].expect("+OK\r\n");
        for client in &mut clients {
            client.expect("+PONG\r\n");
            client.expect(&replies);
        }
    }
}

#[test]
fn what_a_held_client_goes_on_sending_is_executed() {
    const COMMANDS: i64 = 20;
    on_chosen_server(|cluster| {
        let leader = cluster.leader();
        let mut clients: Vec<Connection> = (0..CLIENTS).map(|_| cluster.connect(leader)).collect();
        for _ in 0..COMMANDS {
            for (number, client) in clients.iter_mut().enumerate() {
                client.send(&["INCR", &number.to_string()]).expect("sent");
            }
        }
        for client in &mut clients {
            (1..=COMMANDS).for_each(|count| assert_eq!(client.receive().expect("a reply").integer(), count));
        }
        assert_threads_have_worked(cluster, leader);
    });
}

/// The server waits for room in the socket when the write arrives.
#[test]
fn a_slow_reader_gets_no_held_reply() {
    on_chosen_server(|cluster| {
        let (ids, leader) = (cluster.ids(), cluster.leader());
        let (mut client, long) = (cluster.connect(leader), "x".repeat(16 << 20));
        client.send(&["ECHO", &long]).expect("sent");
        sleep(millis(300));
        cluster.stall_commits(&ids, leader);
        cluster.send_until_logged(leader, &mut client, &["INCR n"]);
        assert_silent(&mut client, millis(300));
        cluster.proxy().heal_all();
        assert!(client.receive().expect("a reply").text() == long);
        assert_eq!(client.receive().expect("a reply").integer(), 1);
    });
}

/// The server protects the caller of a slow script itself, and lifts that at its end.
#[test]
fn the_caller_of_a_slow_script_stays_held_and_is_read_again() {
    on_chosen_server(|cluster| {
        let (ids, leader) = (cluster.ids(), cluster.leader());
        let mut client = cluster.connect(leader);
        assert!(client.run("CONFIG SET busy-reply-threshold 10").is_ok());
        cluster.stall_commits(&ids, leader);
        let script = slow_script(millis(200), "return redis.call('INCR', 'n')");
        client.send_raw(&encode(&["EVAL", &script, "0"])).expect("sent");
        sleep(millis(100));
        client.send(&["INCR", "n"]).expect("sent");
        assert_silent(&mut client, millis(600));
        cluster.proxy().heal_all();
        (1..=2).for_each(|count| assert_eq!(client.receive().expect("a reply").integer(), count));
    });
}

/// Taking the socket out and putting it back would cost a fifth of the main thread.
#[test]
fn a_held_client_stays_in_the_event_loop() {
    on_chosen_server(|cluster| {
        let (ids, leader) = (cluster.ids(), cluster.leader());
        let mut observer = cluster.connect(leader);
        cluster.stall_commits(&ids, leader);
        wait_for("a held client whose socket is polled", seconds(10), || {
            let mut client = cluster.connect(leader);
            let id = client.run("CLIENT ID").integer();
            client.send(&["INCR", "n"]).expect("sent");
            sleep(millis(2));
            let line = observer.run(&format!("CLIENT LIST ID {id}")).text();
            line.contains(" events=r cmd=incr ")
        });
    });
}

#[test]
fn the_setting_that_holds_threads_back_cannot_be_changed() {
    on_chosen_server(|cluster| {
        let leader = cluster.leader();
        let mut client = cluster.connect(leader);
        assert!(client.run("CONFIG SET appendfsync no").is_ok());
        assert_eq!(client.run("CONFIG GET appendfsync").text(), "appendfsync always");
        assert_eq!(client.run("CONFIG GET io-threads").text(), "io-threads 3");
    });
}
