//! No command runs behind a fence (S1), whichever way it takes, and its client learns where to go.

use super::stage::Stage;
use super::{CALL, expect, says, send};
use cluster::hand_over::{in_time, until_in_time};
use cluster::{Connection, PATIENCE, encode, is_native, millis, seconds, serial, slow_script, wait_for};

const NOT_LOCAL: &str = "ERR Script attempted to access a non local key";

/// What a client sends before the fence and its replies; what it sends at the fence; the replies if the slot stays, and if
/// it moves. `@` is the redirection.
const WAITERS: [[&str; 5]; 12] = [
    ["PING", "PONG", "INCR {k}1; GET other", "1; here", "@; here"],
    ["PING", "PONG", "GET k", "old", "@"],
    ["PING", "PONG", "EVAL return(redis.call('INCR',KEYS[1])) 1 {k}2", "1", "@"],
    ["PING", "PONG", "RAFT.ONCE me 1 INCR {k}3", "1", "@"],
    ["PING", "PONG", "WATCH k", "OK", "@"],
    ["PING", "PONG", "OTHER.SET k new", "@", "@"],
    ["PING", "PONG", "BLPOP {k}list 0", "@", "@"],
    [
        "MULTI",
        "OK",
        "SET k new; PUBLISH c m; GET k; EXEC; GET other",
        "@; QUEUED; @; EXECABORT; here",
        "@; QUEUED; @; EXECABORT; here",
    ],
    ["MULTI; SET k new", "OK; QUEUED", "EXEC; GET other", "@; here", "@; here"],
    ["MULTI; SET k new", "OK; QUEUED", "GET k; DISCARD", "@; OK", "@; OK"],
    [
        "CLIENT SETNAME redisson-1; MULTI",
        "OK; OK",
        "SET k new; EXEC; GET other",
        "@; TRYAGAIN; here",
        "@; @; here",
    ],
    [
        "CLIENT SETNAME redisson-1; MULTI",
        "OK; OK",
        "SET k new; GET other; EXEC",
        "@; CROSSSLOT; EXECABORT",
        "@; CROSSSLOT; EXECABORT",
    ],
];

#[test]
fn commands_wait_at_a_fence_and_then_run_or_are_redirected() {
    let _serial = serial(seconds(240));
    let mut stage = Stage::start();
    let leader = stage.leader;
    let mut client = stage.client(leader, "SET k old; SET other here", "OK; OK");
    for has_moved in [false, true] {
        let mut waiters = WAITERS.map(|[lines, replies, ..]| stage.client(leader, lines, replies));
        let mut watchers =
            ["{k}missing", "other"].map(|key| stage.client(leader, &format!("WATCH {key}"), "OK"));
        let mut wrapping = stage.client(leader, "MULTI; RAFT SET k new", "OK; QUEUED");
        stage.fence("k");
        let values = |stage: &Stage| stage.cluster.local(leader, "MGET k {k}1 {k}2 {k}3").text();
        let at_fence = values(&stage);
        waiters.iter_mut().zip(WAITERS).for_each(|(waiter, case)| send(waiter, case[2]));
        // Valkey 9 would forget a command whose end it reads during the wait.
        let mut split = stage.cluster.connect(leader);
        split.send_raw(&[&encode(&["GET", "k"])[..], b"*2\r\n$3\r\nGET\r\n$5\r\not"].concat()).expect("sent");
        stage.cluster.wait_blocked(leader, WAITERS.len() + 1);
        split.send_raw(b"her\r\n").expect("sent");
        stage.store(); // another write of the map wakes nobody

        for script in [
            format!("{CALL} 1 other SET k new"),
            format!("RAFT {CALL} 0 MGET other k"),
            format!("{CALL} 0 OTHER.DRAW k"),
        ] {
            says(&mut client, &script, NOT_LOCAL);
        }
        says(&mut client, &format!("{CALL} 0 GET other; {CALL} 0 FLUSHDB"), "here; ERR slots are moving");
        says(&mut client, "FLUSHALL; FLUSHDB; KEYS k; SPUBLISH k m", "TRYAGAIN; TRYAGAIN; k; 0");
        assert!(wrapping.run("EXEC").array()[0].is_error("TRYAGAIN"));
        says(&mut client, "OTHER.LATER TIMER CALL k new; OTHER.LATER THREAD CALL k new", "OK; OK");
        wait_for("the module's calls", PATIENCE, || client.run("OTHER.PENDING").integer() == 0);
        says(
            &mut client,
            "CONFIG SET raft.leader-wait-ms 1; SET k new; CONFIG SET raft.leader-wait-ms 60000",
            "OK; TRYAGAIN; OK",
        );
        assert_eq!(values(&stage), at_fence, "something was written behind the fence");

        stage.end_fence(has_moved);
        let moved = if has_moved { stage.there("k") } else { stage.here("k") };
        for (waiter, case) in waiters.iter_mut().zip(WAITERS) {
            expect(waiter, &case[3 + usize::from(has_moved)].replace('@', &moved), case[2]);
        }
        expect(&mut split, if has_moved { "MOVED; here" } else { "old; here" }, "a split pipeline");
        for (watcher, reply) in [(0, "(nil)"), (0, "here"), (1, "here")] {
            says(&mut watchers[watcher], "MULTI; GET other; EXEC", &format!("OK; QUEUED; {reply}"));
        }
        assert_eq!(values(&stage), "old 1 1 1");
    }
    says(
        &mut client,
        "DEL __raft_once__; KEYS *; SCAN 0 COUNT 99; RANDOMKEY; DBSIZE",
        "1; other; 0 other; other; 5",
    );
    says(
        &mut client,
        &format!("{CALL} 0 KEYS *; {CALL} 0 RANDOMKEY; MULTI; KEYS *; EXEC"),
        "other; other; OK; QUEUED; other",
    );
    says(
        &mut client,
        "ACL SETUSER few on nopass ~other +get +eval; AUTH few x; GET k; SELECT 1",
        "OK; OK; NOPERM; NOPERM",
    );
    says(&mut client, &format!("{CALL} 0 GET k"), NOT_LOCAL);
    assert!(client.run(&format!("{CALL} 0 KEYS *")).is_error(""), "a script lists keys without the right");
}

fn blocked(stage: &Stage, node: usize, line: &str) -> Connection {
    let mut connection = stage.cluster.connect(node);
    send(&mut connection, line);
    connection
}

#[test]
fn a_fence_ends_the_waits_for_its_keys_and_invalidates_caches() {
    let _serial = serial(seconds(240));
    let mut stage = Stage::before_init();
    let (leader, follower) = (stage.leader, stage.follower);
    let mut client = stage.client(leader, "SET k old; XGROUP CREATE {k}s g $ MKSTREAM", "OK; OK");
    let mut of_two_slots = blocked(&stage, leader, "BLPOP elsewhere {k}list 0");
    stage.cluster.wait_blocked(leader, 1);
    stage.store();
    let lines = [
        "BLPOP {k}list 0",
        "RAFT BLMOVE {k}list {k}to LEFT LEFT 0",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS {k}s >",
    ];
    let mut waiters = lines.map(|line| blocked(&stage, leader, line));
    let mut unaffected = blocked(&stage, leader, "BLPOP other 0");
    stage.cluster.wait_blocked(leader, 5);
    let by_key = if is_native(&mut client) { "" } else { " BCAST PREFIX k" };
    let mut trackers =
        [(leader, by_key, "old"), (follower, " BCAST PREFIX k", "MOVED")].map(|(node, mode, reply)| {
            let mut listener = stage.cluster.connect(node);
            let id = listener.run("CLIENT ID");
            listener.run("SUBSCRIBE __redis__:invalidate");
            stage.cluster.wait_converged();
            (
                listener,
                stage.client(
                    node,
                    &format!("CLIENT TRACKING on REDIRECT {id}{mode}; GET k"),
                    &format!("OK; {reply}"),
                ),
            )
        });
    stage.fence("k");
    waiters.iter_mut().zip(lines).for_each(|(waiter, line)| expect(waiter, &stage.here("k"), line));
    expect(&mut of_two_slots, &stage.here("elsewhere"), "a wait from before the map");
    trackers
        .iter_mut()
        .for_each(|(listener, _)| expect(listener, "message __redis__:invalidate (nil)", "tracking"));
    says(&mut client, "RPUSH other x", "1");
    expect(&mut unaffected, "other x", "another slot");

    // The next leader has the fence, and the waiters of this one are sent there.
    until_in_time(|| {
        let (old, new) = (stage.leader, stage.follower);
        let mut waiter = blocked(&stage, old, "SET other here; SET k new");
        stage.cluster.wait_blocked(old, 1);
        let reply =
            stage.cluster.connect(old).run(&format!("RAFT.TRANSFER_LEADER {}", stage.cluster.id(new)));
        (stage.leader, stage.follower) = (stage.cluster.serving_leader(), old);
        in_time(&reply)?;
        expect(&mut waiter, &format!("OK; {}", stage.here("k")), "a hand-over");
        Ok(())
    });
    let mut waiter = blocked(&stage, stage.leader, "SET k new");
    stage.cluster.wait_blocked(stage.leader, 1);
    stage.end_fence(true);
    expect(&mut waiter, &stage.there("k"), "the next leader");
}

#[test]
fn followers_read_and_forward_by_the_map() {
    let _serial = serial(seconds(240));
    let mut stage = Stage::start();
    let (leader, follower) = (stage.leader, stage.follower);
    stage.client(leader, "SET k old; SET p old; SET other here", "OK; OK; OK");
    let mut reader = stage.client(follower, "READONLY; GET k; MGET k other", "OK; old; CROSSSLOT");
    stage.fence("k");
    says(&mut reader, "GET k; GET other", &format!("{}; here", stage.here("k")));
    stage.end_fence(true);
    says(
        &mut reader,
        "GET k; OTHER.GET k; SET k new",
        &format!("{}; MOVED; {}", stage.there("k"), stage.here("k")),
    );
    says(&mut reader, "KEYS ?; EVAL_RO return(redis.call('GET','k')) 0", &format!("p; {NOT_LOCAL}"));

    (0..3).for_each(|node| drop(stage.client(node, "CONFIG SET raft.follower-proxy yes", "OK")));
    let there = stage.there("k");
    let mut client =
        stage.client(follower, "GET k; SELECT 1; GET other", &format!("{there}; ERR only database 0; here"));
    assert_eq!(client.run("WATCH k").text(), there);
    says(&mut client, "MULTI; SET k new; EXEC; GET other", &format!("OK; {there}; EXECABORT; here"));
    says(&mut client, "MULTI; SELECT 1; EXEC; GET other", "OK; ERR only database 0; EXECABORT; here");
    says(&mut client, "MULTI; SELECT 0; GET other; EXEC", "OK; QUEUED; QUEUED; OK here");
    for has_moved in [false, true] {
        let mut poppers = [follower, leader].map(|node| blocked(&stage, node, "BLPOP {p}list 0"));
        stage.cluster.wait_blocked(leader, 2);
        let mut queuing = stage.client(follower, "MULTI; SET p new", "OK; QUEUED");
        stage.fence("p");
        send(&mut client, "GET p; GET other");
        send(&mut reader, "GET p");
        send(&mut queuing, "EXEC");
        stage.cluster.wait_blocked(leader, 5);
        stage.end_fence(has_moved);
        let there = stage.there("p");
        let or_moved = |reply| if has_moved { there.as_str() } else { reply };
        expect(&mut client, &format!("{}; here", or_moved("old")), "forwarded");
        expect(&mut reader, or_moved("old"), "READONLY");
        expect(&mut queuing, or_moved("TRYAGAIN"), "EXEC");
        says(&mut client, "RPUSH {p}list x x", or_moved("2"));
        poppers.iter_mut().for_each(|popper| expect(popper, or_moved("{p}list x"), "BLPOP"));
    }
}

#[test]
fn forwarded_command_at_a_fence_delays_no_command_for_another_slot() {
    let _serial = serial(seconds(240));
    let mut stage = Stage::start();
    let (leader, follower) = (stage.leader, stage.follower);
    (0..3).for_each(|node| drop(stage.client(node, "CONFIG SET raft.follower-proxy yes", "OK")));
    let connect = |stage: &Stage| stage.client(follower, "EXISTS none", "0");
    let lines = ["GET k", "GET k", "GET k", "INCR {k}1", "INCR {k}2", "INCR {k}3", "MULTI; INCR {k}4; EXEC"];
    let (mut waiters, mut other) = (lines.map(|_| connect(&stage)), connect(&stage));
    stage.client(leader, "SET k 1", "OK");
    stage.fence("k");
    for (at, (waiter, line)) in waiters.iter_mut().zip(lines).enumerate() {
        send(waiter, line);
        stage.cluster.wait_blocked(leader, at + 1);
        says(&mut other, "INCR other", &(at + 1).to_string());
        says(&mut other, "GET other", &(at + 1).to_string());
    }
    stage.end_fence(false);
    waiters[..6].iter_mut().for_each(|waiter| expect(waiter, "1", "behind the fence"));
    expect(&mut waiters[6], "OK; TRYAGAIN; EXECABORT", "a transaction");
}

#[test]
fn a_fence_waits_for_commands_that_have_passed_the_check() {
    let _serial = serial(seconds(240));
    let mut stage = Stage::start();
    let leader = stage.leader;
    let mut client = stage.client(leader, "SET k old", "OK");
    stage.plan_fence("k");
    // Redis 7.0 has no pause, and no module uses a thread there.
    if is_native(&mut client) {
        let mut queuing = stage.client(leader, "MULTI; SET k paused", "OK; QUEUED");
        says(&mut client, "CLIENT PAUSE 600000 WRITE", "OK");
        send(&mut queuing, "EXEC");
        // The pause also blocks the threads of the group, so the number of blocked clients tells nothing.
        wait_for("the EXEC", PATIENCE, || client.run("CLIENT LIST").text().contains(" flags=xb "));
        client.send_raw(&[encode(&["CLIENT", "UNPAUSE"]), encode(&stage.storing())].concat()).expect("sent");
        expect(&mut client, "OK; TRYAGAIN", "a fence before a postponed EXEC");
        expect(&mut queuing, "OK", "EXEC");

        client.run("OTHER.SUSPEND");
        let mut writer = blocked(&stage, leader, "OTHER.BLOCKSET k old");
        let mut reader = blocked(&stage, leader, "OTHER.BLOCKGET k");
        stage.cluster.wait_blocked(leader, 2);
        let mut late = stage.cluster.connect(leader);
        late.send_raw(&[encode(&stage.storing()), encode(&["OTHER.SET", "k", "late"])].concat())
            .expect("sent");
        expect(
            &mut late,
            &format!("TRYAGAIN; {}", stage.here("k")),
            "a fence before a module's write, and a further write",
        );
        wait_for("the fence", PATIENCE, || stage.try_store().is_ok());
        assert!(writer.receive().is_err(), "a write behind the fence is answered");
        expect(&mut reader, &stage.here("k"), "a module's read");
        client.run("OTHER.RESUME");
    }
    stage.store();
    stage.end_fence(true);

    // The server runs `WATCH` during a slow script.
    says(&mut client, "CONFIG SET busy-reply-threshold 1", "OK");
    let mut watcher = stage.cluster.connect(leader);
    client.send(&["RAFT", "EVAL", &slow_script(millis(60_000), "return 1"), "0"]).expect("sent");
    wait_for("the script", PATIENCE, || watcher.run("PING").is_error("BUSY"));
    says(&mut watcher, "WATCH other; WATCH k; SCRIPT KILL", "OK; BUSY; OK");
}
