//! Replies are held and then arrive whole over TCP, a Unix socket and TLS, with and without I/O threads.

use cluster::{PATIENCE, encode, parse_info, wait_for};

use super::client::{Client, bulk, pipeline, shown};
use super::stage::{CHOSEN, FOLLOWER, LEADER, NATIVE, Plan, Reads, Stage, VALKEY, on_each};
use crate::sockets::Transport;

/// Redis 7 uses its threads only for several clients at once.
const CLIENTS: usize = 8;

pub fn plans() -> [Plan; 3] {
    let plan = Plan { all_transports: true, reads: Reads::Unconfirmed, ..Plan::DEFAULT };
    [(CHOSEN, false), (NATIVE, true), (VALKEY, true)].map(|(server, io_threads)| Plan {
        server,
        io_threads,
        ..plan
    })
}

fn on_each_transport(test: impl Fn(&mut Stage, Transport)) {
    on_each(plans(), |stage| {
        for transport in stage.transports() {
            stage.run("FLUSHALL");
            test(stage, transport);
        }
    });
}

/// Makes a string whose pieces all differ, with little in the log. Returns the reply to its `GET`.
pub fn long_string(stage: &Stage, key: &str, length: usize) -> Vec<u8> {
    const PIECE: usize = 50_000;
    let script =
        format!("for i = {}, 0, -{PIECE} do redis.call('SETRANGE', KEYS[1], i, i) end", length - PIECE);
    stage.run(&format!("SETRANGE {key} {} .", length - 1));
    stage.client().send_words(&["EVAL", &script, "1", key]).expect("$-1\r\n");
    let mut value = vec![0; length];
    value[length - 1] = b'.';
    for offset in (0..length).step_by(PIECE) {
        let mark = offset.to_string();
        value[offset..offset + mark.len()].copy_from_slice(mark.as_bytes());
    }
    bulk(value)
}

/// Each client counts on a key of its own, in rounds of which the first is stalled.
fn count_together(stage: &mut Stage, node: usize, transport: Transport) {
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| stage.connect(node, transport)).collect();
    stage.stall();
    for count in 1..=20 {
        for (key, client) in clients.iter_mut().enumerate() {
            client.send_raw(&pipeline(&format!("INCR {key};PING;GET {key}")));
        }
        if count == 1 {
            stage.wait_local(&format!("GET {}", CLIENTS - 1), "1");
            stage.assert_silent(&mut clients);
            stage.heal();
        }
        let replies = [format!(":{count}\r\n+PONG\r\n").into_bytes(), bulk(count.to_string())].concat();
        clients.iter_mut().for_each(|client| client.expect(&replies));
    }
}

fn assert_threads_have_worked(stage: &Stage, node: usize) {
    let info = parse_info(&stage.cluster.connect(node).run("INFO server stats").text());
    // Redis 7 decides that by the load of a moment.
    let is_certain = info.contains_key("valkey_version") || !info["redis_version"].starts_with("7.");
    assert!(!(stage.plan.io_threads && is_certain) || info["io_threaded_reads_processed"] != "0");
}

#[test]
fn small_replies_are_held_and_keep_their_order() {
    on_each_transport(|stage, transport| {
        count_together(stage, LEADER, transport);
        assert_threads_have_worked(stage, LEADER);
    });
}

#[test]
fn forwarded_replies_are_held_and_keep_their_order() {
    on_each_transport(|stage, transport| {
        for node in [LEADER, FOLLOWER] {
            assert!(stage.cluster.connect(node).run("CONFIG SET raft.follower-proxy yes").is_ok());
        }
        stage.keep_threads_of_follower_awake(true);
        count_together(stage, FOLLOWER, transport);
        let reply = long_string(stage, "long", 2_000_000);
        let mut client = stage.connect(FOLLOWER, transport);
        client.send("GET long;PING;INCR n;QUIT").expect([&reply[..], b"+PONG\r\n:1\r\n+OK\r\n"].concat());
        assert_threads_have_worked(stage, FOLLOWER);
    });
}

/// Placeholders leave the output in short blocks. OpenSSL has kept a record of several when the socket is full, and the server
/// must offer at least these bytes again. Redis would offer only the first block, and Valkey would copy the long reply to its stack.
#[test]
fn long_reply_follows_short_ones_into_a_full_tls_socket() {
    on_each([CHOSEN, VALKEY].map(|server| Plan { server, all_transports: true, ..Plan::DEFAULT }), |stage| {
        for node in [LEADER, FOLLOWER] {
            assert!(stage.cluster.connect(node).run("CONFIG SET raft.follower-proxy yes").is_ok());
        }
        let (short, long) = ("x".repeat(6000), long_string(stage, "long", 12_000_000));
        stage.run(&format!("SET short {short}"));
        let mut client = stage.connect(FOLLOWER, *stage.transports().last().expect("TCP at least"));
        let about = format!("CLIENT LIST ID {}", client.run("CLIENT ID").trim_matches([':', '\r', '\n']));
        let mut observer = stage.cluster.connect(FOLLOWER);
        let wait_answered = |observer: &mut cluster::Connection, forwarded: i64| {
            wait_for("the leader's replies", PATIENCE, || {
                let info = parse_info(&observer.run("INFO raft").text());
                info["raft_proxy_reqs"] == forwarded.to_string() && info["raft_proxy_outstanding_reqs"] == "0"
            });
        };
        let (before, mut rounds) = (stage.cluster.number(FOLLOWER, "raft_proxy_reqs"), 0);
        while observer.run(&about).text().contains(" oll=0 ") {
            client.send_raw(&pipeline("GET short;PING;GET short;PING"));
            rounds += 1;
            wait_answered(&mut observer, before + 2 * rounds);
        }
        client.send("GET long");
        wait_answered(&mut observer, before + 2 * rounds + 1);
        client.expect([bulk(&short), b"+PONG\r\n".to_vec()].concat().repeat(2 * rounds as usize));
        client.expect(&long);
    });
}

#[test]
fn a_reply_of_100_mb_is_held_and_arrives_whole() {
    on_each(plans(), |stage| {
        let reply = long_string(stage, "long", 100_000_000);
        for (count, transport) in (1..).zip(stage.transports()) {
            let mut client = stage.connect(LEADER, transport);
            stage.stall();
            let _writer = stage.sender("SETRANGE long 0 0;INCR writes");
            stage.wait_local("GET writes", &count.to_string());
            client.send("GET long;INCR reads");
            stage.assert_silent([&mut client]);
            super::bounds::assert_held_at_most_for(stage, 1);
            stage.heal();
            client.expect(&reply);
            client.expect(format!(":{count}\r\n"));
        }
    });
}

/// The socket is full of an earlier reply when the write comes: one that was never held, then one that was released.
#[test]
fn a_slow_reader_gets_nothing_behind_what_is_committed() {
    on_each_transport(|stage, transport| {
        let reply = long_string(stage, "long", 12_000_000);
        let mut client = stage.connect(LEADER, transport);
        for (count, was_held) in [(1, false), (2, true)] {
            if was_held {
                stage.stall();
                let mut writer = stage.sender("SETRANGE long 0 0;SET k new");
                stage.wait_local("GET k", "new");
                client.send("GET long");
                stage.settle();
                stage.heal();
                writer.reply();
            } else {
                client.send("GET long");
            }
            stage.settle();
            stage.stall();
            client.send("INCR n");
            // The server may read the command only when the client has read, or send the rest only after the commit.
            let mut before = usize::MAX;
            while std::mem::replace(&mut before, client.arrived().len()) != before {
                stage.settle();
            }
            assert!(before <= reply.len(), "{}: INCR was answered before the commit", client.name);
            stage.heal();
            client.expect(&reply);
            client.expect(format!(":{count}\r\n"));
        }
    });
}

/// A plain server reads such a client however long its output grows, and libraries rely on that.
#[test]
fn a_client_may_send_a_huge_pipeline_before_it_reads() {
    on_each_transport(|stage, transport| {
        // More than the gate's bound and the socket's buffers. Threads move 16 KiB a turn, so they get less.
        let rounds = if stage.plan.io_threads { 25 } else { 100 };
        let (mut commands, mut replies) = (Vec::new(), Vec::new());
        for count in 1..=rounds {
            let text = format!("{count:04}").repeat(60_000);
            commands.extend([encode(&["INCR", "n"]), encode(&["ECHO", &text])]);
            replies.extend([format!(":{count}\r\n").into_bytes(), bulk(text)]);
        }
        let mut client = stage.connect(LEADER, transport);
        stage.stall();
        client.send_raw(&commands.concat());
        for _ in 0..3 {
            stage.assert_silent([&mut client]);
            client.push();
        }
        stage.heal();
        client.send_all_without_reading();
        stage.wait_local("GET n", &rounds.to_string());
        client.expect(replies.concat());
    });
}

#[test]
fn a_connection_that_ends_gets_its_replies_after_the_commit() {
    on_each_transport(|stage, transport| {
        let long = long_string(stage, "long", 6_000_000);
        let [mut quits, mut quits_late, mut malformed] = [(); 3].map(|()| stage.connect(LEADER, transport));
        stage.stall();
        quits.send("INCR a;QUIT");
        quits_late.send("INCR b;GET long;QUIT");
        malformed.send_raw(b"INCR c\r\n*1\r\nx\r\n");
        stage.wait_local("MGET a b c", "1 1 1");
        stage.assert_silent([&mut quits, &mut quits_late, &mut malformed]);
        stage.heal();
        quits.expect(":1\r\n+OK\r\n");
        quits_late.expect([b":1\r\n", &long[..], b"+OK\r\n"].concat());
        assert!(quits.rest().is_empty() && quits_late.rest().is_empty());
        malformed.expect(":1\r\n");
        // With threads, a plain Redis 8.0 reports the error only when more arrives.
        if !stage.plan.io_threads {
            assert!(malformed.rest().starts_with(b"-ERR Protocol error"));
        }
    });
}

/// As `echo INCR n | nc` does. The end comes with the command, or when its reply is held already.
#[test]
fn a_half_closed_client_gets_its_reply_after_the_commit() {
    on_each_transport(|stage, transport| {
        let [mut early, mut late] = [(); 2].map(|()| stage.connect(LEADER, transport));
        stage.stall();
        early.send("INCR early").half_close();
        late.send("INCR late");
        stage.wait_local("GET late", "1");
        late.half_close();
        stage.assert_silent([&mut late]);
        assert!(early.arrived().is_empty(), "{transport:?}: answered before the commit");
        stage.heal();
        assert_eq!(shown(&late.rest()), shown(b":1\r\n"), "{transport:?}");
        // A plain server's thread, too, may find the end before the command has been answered.
        let rest = early.rest();
        assert!(
            rest == b":1\r\n" || (rest.is_empty() && stage.plan.io_threads),
            "{transport:?}: {}",
            shown(&rest)
        );
    });
}

#[test]
fn a_killed_client_gets_no_byte_before_the_commit() {
    on_each_transport(|stage, transport| {
        let mut client = stage.connect(LEADER, transport);
        let id = client.run("CLIENT ID");
        stage.stall();
        client.send("INCR n");
        stage.wait_local("GET n", "1");
        let mut killer = stage.sender(&format!("CLIENT KILL ID {}", id[1..].trim()));
        stage.settle();
        assert!(client.arrived().is_empty(), "{transport:?}: answered before the commit");
        // These get the descriptor, or the memory, of the killed one.
        let mut heirs = [(); 3].map(|()| stage.connect(LEADER, transport));
        stage.settle();
        stage.heal();
        killer.expect(":1\r\n");
        client.rest();
        heirs.iter_mut().for_each(|heir| heir.send("GET n").expect(bulk("1")));
    });
}

#[test]
fn held_clients_are_closed_without_a_byte_when_leadership_is_lost() {
    on_each(plans(), |stage| {
        stage.configure("notify-keyspace-events KEA");
        long_string(stage, "long", 6_000_000);
        let mut clients = Vec::new();
        for transport in stage.transports() {
            let mut subscriber = stage.connect(LEADER, transport);
            subscriber.send("SUBSCRIBE __keyspace@0__:k").reply();
            clients.push(subscriber);
        }
        stage.stall();
        clients.push(stage.writer("k"));
        for transport in stage.transports() {
            for lines in ["GET k", "INCR n", "INCR n;PING;QUIT", "INCR n;GET long", "INCR n;BLPOP nothing 0"]
            {
                let mut client = stage.connect(LEADER, transport);
                client.send(lines);
                clients.push(client);
            }
        }
        let writes = 4 * stage.transports().len();
        stage.wait_local("GET n", &writes.to_string());
        stage.assert_silent(&mut clients);
        stage.depose();
        for client in &mut clients {
            let rest = client.rest();
            assert!(rest.is_empty(), "{}: {}", client.name, shown(&rest));
        }
    });
}
