//! Valkey with I/O threads: no reply leaves before its commit, and no command is lost. Each test runs on every Valkey that
//! `scripts/servers.sh` has fetched. `IO_THREADS=4` runs the other server tests with threads.
#![cfg(feature = "redis")]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use cluster::{encode, fetched_server, millis, parse_info, seconds, serial, slow_script};
use cluster::{Cluster, Connection, Options, CALM};

const CLIENTS: usize = 200;

fn on_each_valkey(test: impl Fn(&mut Cluster)) {
    for name in ["valkey-8.0", "valkey-8.1", "valkey-9.0", "valkey-9.1"] {
        let Some(server) = fetched_server(name) else { continue };
        let _serial = serial(seconds(240));
        println!("on {name}");
        let module_arguments = [&CALM[..], &["main-stall-limit=0", "follower-proxy=yes"]].concat();
        test(&mut Cluster::start_with(&Options {
            proxied: true,
            server: Some(server),
            io_threads: Some(4),
            module_arguments: module_arguments.into_iter().map(str::to_owned).collect(),
            ..Options::default()
        }));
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

/// The client is served while threads write a long earlier reply, piece by piece.
#[test]
fn the_end_of_an_earlier_write_sends_no_held_reply() {
    const LONG_BYTES: usize = 32 << 20;
    on_each_valkey(|cluster| {
        let (ids, leader) = (cluster.ids(), cluster.leader());
        let mut pusher = cluster.connect(leader);
        pusher.run(&format!("SETRANGE long {} x", LONG_BYTES - 1)).integer();
        let early = format!("${LONG_BYTES}\r\n").len() + LONG_BYTES + 2;
        let served = b"*2\r\n$4\r\nlist\r\n$1\r\nx\r\n";
        for _ in 0..10 {
            let mut stream = TcpStream::connect(("127.0.0.1", cluster.port(leader))).expect("connected");
            stream.write_all(b"GET long\r\nBLPOP list 0\r\n").expect("sent");
            let mut output = vec![0; 1];
            stream.read_exact(&mut output).expect("the first byte");
            cluster.stall_commits(&ids, leader);
            (&stream).take(LONG_BYTES as u64 / 4).read_to_end(&mut output).expect("a quarter");
            pusher.send(&["RPUSH", "list", "x"]).expect("sent");
            stream.set_read_timeout(Some(millis(200))).expect("a timeout");
            stream.read_to_end(&mut output).expect_err("the connection stays open");
            assert!(output.len() <= early, "BLPOP was answered before a majority had it");

            cluster.proxy().heal_all();
            stream.set_read_timeout(Some(seconds(60))).expect("a timeout");
            let rest = early + served.len() - output.len();
            stream.take(rest as u64).read_to_end(&mut output).expect("the rest");
            assert_eq!(&output[early..], served);
            assert_eq!(pusher.receive().expect("a reply").integer(), 1);
        }
        assert_threads_have_worked(cluster, leader);
    });
}

/// A follower keeps the place of each reply in the client's output. A client that sends as soon as it has a reply can be faster than
/// the main thread, which then hands that output to a thread once more.
#[test]
fn forwarded_commands_are_answered_behind_earlier_writes() {
    on_each_valkey(|cluster| {
        let follower = cluster.follower();
        std::thread::scope(|scope| {
            for number in 0..20 {
                let mut client = cluster.connect(follower);
                client.set_timeout(seconds(60)).expect("a timeout");
                scope.spawn(move || {
                    for count in 1..=100 {
                        assert_eq!(client.run("PING").text(), "PONG");
                        assert_eq!(client.run(&format!("INCR {number}")).integer(), count);
                    }
                });
            }
        });
        assert_threads_have_worked(cluster, follower);
    });
}

#[test]
fn what_a_held_client_goes_on_sending_is_executed() {
    const COMMANDS: i64 = 20;
    on_each_valkey(|cluster| {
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
    on_each_valkey(|cluster| {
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
    on_each_valkey(|cluster| {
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

#[test]
fn the_setting_that_holds_threads_back_cannot_be_changed() {
    on_each_valkey(|cluster| {
        let leader = cluster.leader();
        let mut client = cluster.connect(leader);
        assert!(client.run("CONFIG SET appendfsync no").is_ok());
        assert_eq!(client.run("CONFIG GET appendfsync").text(), "appendfsync always");
        assert_eq!(client.run("CONFIG GET io-threads").text(), "io-threads 4");
    });
}
