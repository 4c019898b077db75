//! Ways past the gate that release 0.2 had, and their siblings.

use std::thread::sleep;

use cluster::{Fault, PATIENCE, millis, slow_script, wait_for};

use super::client::{Client, bulk, contains, shown};
use super::stage::{FOLLOWER, LEADER, NATIVE, Plan, Reads, Stage, VALKEY, on_each};

const READING: Plan = Plan { reads: Reads::Unconfirmed, ..Plan::DEFAULT };
const WITH_MODULE: Plan = Plan { other_module: true, ..READING };

fn slow_scripts(stage: &Stage) -> usize {
    stage.cluster.server_at(LEADER).log_text().matches("Slow script detected").count()
}

/// The server answers the other client inside the script, and lifts its own protection of the caller at the end.
#[test]
fn a_slow_script_is_held_whatever_others_send_meanwhile() {
    let mut stage = Stage::start(Plan::DEFAULT);
    stage.configure("busy-reply-threshold 10");
    let script = slow_script(millis(150), "return redis.call('INCR', 'n')");
    let meanwhile = [
        ("MULTI;EVAL return(1) 0", "EXEC"),
        ("PING", "EVAL return(1) 0"),
        ("MULTI;SET a b", "EXEC;RESET;QUIT"),
    ];
    let mut count = 0;
    for (before, during) in meanwhile {
        for in_transaction in [false, true] {
            let (mut caller, mut other) = (stage.client(), stage.client());
            other.run(before);
            if in_transaction {
                caller.run("MULTI");
                caller.send_words(&["EVAL", &script, "0"]).expect("+QUEUED\r\n");
            }
            let seen = slow_scripts(&stage);
            stage.stall();
            match in_transaction {
                true => caller.send("EXEC"),
                false => caller.send_words(&["EVAL", &script, "0"]),
            };
            wait_for("the script to be slow", PATIENCE, || slow_scripts(&stage) > seen);
            other.send(during);
            count += 1;
            stage.wait_local("GET n", &count.to_string());
            stage.assert_silent([&mut caller]);
            stage.heal();
            caller.expect(format!("{}:{count}\r\n", if in_transaction { "*1\r\n" } else { "" }));
            other.reply();
        }
    }
}

#[test]
fn a_slow_script_lets_no_reply_out_that_was_held_before() {
    let mut stage = Stage::start(READING);
    stage.configure("busy-reply-threshold 10");
    stage.stall();
    let (mut writer, mut caller) = (stage.writer("k"), stage.client());
    let script = slow_script(millis(100), "return redis.call('INCR', 'n')");
    let words = [["GET", "k"].as_slice(), &["EVAL", &script, "0"]];
    caller.send_raw(&words.map(cluster::encode).concat());
    wait_for("the script to be slow", PATIENCE, || slow_scripts(&stage) > 0);
    writer.send("PING");
    stage.wait_local("GET n", "1");
    stage.assert_silent([&mut writer, &mut caller]);
    stage.heal();
    writer.expect("+OK\r\n");
    caller.expect("$3\r\nnew\r\n:1\r\n");
}

#[test]
fn replies_are_held_while_another_module_yields_or_blocks() {
    let mut stage = Stage::start(WITH_MODULE);
    stage.configure("busy-reply-threshold 2");
    for (command, key, reply) in [
        ("OTHER.SET a new", "a", "$3\r\nnew\r\n"),
        ("OTHER.YIELDSET b new", "b", "$3\r\nnew\r\n"),
        ("OTHER.BLOCKSET c new", "c", "$3\r\nnew\r\n"),
        ("SET indexed new", "indexed", "+OK\r\n"),
        ("SET d new;OTHER.YIELDGET d", "d", "+OK\r\n$3\r\nnew\r\n"),
    ] {
        stage.stall();
        let mut clients = vec![stage.sender(command)];
        stage.wait_local(&format!("GET {key}"), "new");
        stage.assert_silent(&mut clients);
        // The one that yields comes last, as the others would get -BUSY.
        for read in ["OTHER.GET", "OTHER.GET k", "OTHER.BLOCKGET", "OTHER.YIELDGET"] {
            clients.push(stage.sender(&format!("{read} {key}")));
            stage.assert_silent(&mut clients);
        }
        stage.heal();
        clients[0].expect(reply);
        clients[1..].iter_mut().for_each(|reader| reader.expect(bulk("new")));
    }
}

/// `COMMAND` does not show that flag.
#[test]
fn a_command_that_only_may_replicate_is_held() {
    on_each([Reads::Impossible, Reads::Lease].map(|reads| Plan { reads, ..WITH_MODULE }), |stage| {
        stage.stall();
        let mut writer = stage.sender("OTHER.MAY k new");
        stage.wait_local("GET k", "new");
        let mut reader = stage.sender("GET k");
        stage.assert_silent([&mut writer, &mut reader]);
        stage.heal();
        writer.expect(bulk("new"));
        reader.expect(bulk("new"));
    });
}

#[test]
fn a_command_that_only_may_replicate_does_not_run_on_a_follower() {
    let stage = Stage::start(WITH_MODULE);
    let reply = stage.cluster.connect(FOLLOWER).run("OTHER.MAY only-here new");
    assert!(reply.is_error("MOVED "), "{reply}");
    assert_eq!(stage.cluster.local(FOLLOWER, "EXISTS only-here").integer(), 0);
}

#[test]
fn what_a_timer_a_thread_or_a_callback_writes_is_shown_only_when_committed() {
    on_each([Reads::Lease, Reads::Rounds].map(|reads| Plan { reads, ..WITH_MODULE }), |stage| {
        for (command, key) in [
            ("OTHER.LATER TIMER API a new", "a"),
            ("OTHER.LATER TIMER CALL b new", "b"),
            ("OTHER.LATER THREAD API c new", "c"),
            ("OTHER.LATER THREAD CALL d new", "d"),
            ("SET source new", "derived"),
        ] {
            if command.contains("CALL") && !stage.is_native() {
                continue;
            }
            stage.stall();
            let _cause = stage.sender(command);
            stage.wait_local(&format!("GET {key}"), "new");
            let mut reader = stage.sender(&format!("GET {key}"));
            stage.assert_silent([&mut reader]);
            stage.heal();
            // No other write comes to carry it into the log.
            reader.expect(bulk("new"));
        }
    });
}

/// Such an `EXEC` is a read of the watched keys.
#[test]
fn a_deposed_leader_confirms_no_watched_transaction() {
    let mut stage = Stage::start(Plan { size: 3, ..Plan::DEFAULT });
    let mut clients =
        ["", ";PING", ";ECHO a;TIME", ";PUBLISH news a", ";UNWATCH", ";INFO server"].map(|queued| {
            let mut client = stage.client();
            client.name = format!("MULTI{queued}");
            client.run(&format!("WATCH k;GET k;MULTI{queued}"));
            client
        });
    stage.cluster.isolate(&stage.ids, LEADER, Fault::Stall);
    for other in [1, 2] {
        assert!(stage.cluster.connect(other).run("CONFIG SET raft.election-timeout 250").is_ok());
    }
    wait_for("a write of the next leader", PATIENCE, || {
        [1, 2].iter().any(|other| {
            stage.cluster.connect(*other).call(&["SET", "k", "new"]).is_ok_and(|reply| reply.is_ok())
        })
    });
    for client in &mut clients {
        client.send("EXEC");
    }
    stage.assert_silent(&mut clients);
    stage.heal();
    for client in &mut clients {
        let rest = client.rest();
        assert!(rest.is_empty(), "{}: {}", client.name, shown(&rest));
    }
}

#[test]
fn a_transaction_fails_only_for_a_committed_change() {
    let mut stage = Stage::start(READING);
    let mut clients = ["", ";PING", ";GET other", ";SET other 1"].map(|queued| {
        let mut client = stage.client();
        client.name = format!("MULTI{queued}");
        client.run(&format!("WATCH k;MULTI{queued}"));
        client
    });
    stage.stall();
    let _writer = stage.writer("k");
    for client in &mut clients {
        client.send("EXEC");
    }
    stage.assert_silent(&mut clients);
    stage.heal();
    clients.iter_mut().for_each(|client| client.expect("*-1\r\n"));
}

#[test]
fn a_read_that_expires_its_key_waits_for_the_deletion() {
    let mut stage = Stage::start(READING);
    stage.run("DEBUG SET-ACTIVE-EXPIRE 0");
    for (read, reply) in [
        ("GET gone", "$-1\r\n"),
        ("MGET k gone", "*2\r\n$3\r\nold\r\n$-1\r\n"),
        ("EXISTS gone", ":0\r\n"),
        ("TTL gone", ":-2\r\n"),
        ("EVAL_RO return(redis.call('GET',KEYS[1])) 1 gone", "$-1\r\n"),
    ] {
        stage.run("SET gone old PX 1");
        sleep(millis(2));
        stage.stall();
        let mut first = stage.sender(read);
        stage.wait_local("DBSIZE", "1");
        let mut second = stage.sender(read);
        if stage.is_checked() {
            assert_eq!(stage.run("GET k"), "$3\r\nold\r\n", "reads of other keys pass");
        }
        stage.assert_silent([&mut first, &mut second]);
        stage.heal();
        first.expect(reply);
        second.expect(reply);
    }
}

/// The debugger writes to the socket by itself, and its scripts would run outside of the log.
#[test]
fn the_debugger_of_scripts_is_refused_in_every_spelling() {
    on_each([NATIVE, VALKEY].map(|server| Plan { server, size: 1, ..Plan::DEFAULT }), |stage| {
        for words in
            ["DEBUG SYNC", "DEBUG YES", "DEBUG SYNC lua", "debug yes LUA", "DEBUG SYNC\0", "DEBUG\0 YES\0x"]
        {
            for lines in [format!("SCRIPT {words}"), format!("MULTI;SCRIPT {words};EXEC")] {
                let mut client = stage.client();
                let reply = client.run(&lines);
                assert!(!reply.contains("+OK"), "{lines:?}: {reply}");
                let refusal = client.run("EVAL return(1) 0");
                assert!(
                    refusal.starts_with("-ERR not supported: SCRIPT DEBUG"),
                    "after {lines:?}: {refusal}"
                );
                assert_eq!(client.run("SCRIPT DEBUG NO"), "+OK\r\n");
                assert_eq!(client.run("EVAL return(1) 0"), ":1\r\n", "after {lines:?}");
            }
        }
    });
}

#[test]
fn listeners_hear_only_of_committed_changes() {
    let mut stage = Stage::start(READING);
    stage.configure("notify-keyspace-events KEA");
    let listen = |stage: &Stage, lines: &str| {
        let mut client = stage.client();
        client.name = lines.to_owned();
        client.run(lines);
        client
    };
    let id = |client: &mut Client| client.run("CLIENT ID").trim_matches([':', '\r', '\n']).to_owned();
    let mut redirected = stage.client();
    let _tracker = listen(&stage, &format!("CLIENT TRACKING ON REDIRECT {};GET k", id(&mut redirected)));
    redirected.run("SUBSCRIBE __redis__:invalidate");
    let mut listeners = vec![
        (listen(&stage, "HELLO 3;CLIENT TRACKING ON BCAST"), "invalidate"),
        (listen(&stage, "SUBSCRIBE __keyspace@0__:k"), "set"),
        (listen(&stage, "HELLO 3;PSUBSCRIBE __keyevent*"), "set"),
        (listen(&stage, "SUBSCRIBE of-script"), "new"),
        (listen(&stage, "SUBSCRIBE of-transaction"), "new"),
        (listen(&stage, "SSUBSCRIBE of-shard"), "new"),
    ];
    if stage.is_native() {
        listeners.push((redirected, "invalidate"));
        listeners.push((listen(&stage, "HELLO 3;CLIENT TRACKING ON;GET k"), "invalidate"));
    }
    let mut monitor = listen(&stage, "MONITOR");
    stage.stall();
    let _writers = [
        "MULTI;SET k new;PUBLISH of-transaction new;SPUBLISH of-shard new;EXEC",
        "EVAL redis.call('PUBLISH','of-script',redis.call('GET','k')) 0;INCR n",
    ]
    .map(|lines| {
        let writer = stage.sender(lines);
        stage.wait_local("GET k", "new");
        writer
    });
    stage.wait_local("GET n", "1");
    stage.assert_silent(listeners.iter_mut().map(|(listener, _)| listener));
    assert!(!contains(monitor.arrived(), "new"), "MONITOR: {}", shown(monitor.arrived()));
    stage.heal();
    listeners.iter_mut().for_each(|(listener, text)| listener.expect_text(text));
    monitor.expect_text("\"new\"");
}

#[test]
fn a_blocked_client_is_served_only_by_a_committed_write() {
    on_each([READING, WITH_MODULE], |stage| {
        stage.run("XGROUP CREATE grouped g 0 MKSTREAM");
        let mut waiters = [
            "BLMOVE first second LEFT LEFT 0",
            "BLPOP second 0",
            "BZPOPMIN sorted 0",
            "XREAD BLOCK 0 STREAMS stream 0",
            "XREADGROUP GROUP g c BLOCK 0 STREAMS grouped >",
        ]
        .map(|command| stage.sender(command));
        stage.wait_blocked(waiters.len());
        stage.stall();
        let _writer =
            stage.sender("RPUSH first new;ZADD sorted 1 new;XADD stream * a new;XADD grouped * a new");
        stage.wait_local("XLEN grouped", "1");
        stage.assert_silent(&mut waiters);
        stage.heal();
        waiters.iter_mut().for_each(|waiter| waiter.expect_text("new"));
    });
}
