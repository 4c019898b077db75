//! A message waits for the commit unless it is a client's plain `PUBLISH`, whoever else publishes and whenever.

use cluster::{PATIENCE, encode, wait_for};

use super::client::{Client, contains, shown};
use super::stage::{CHOSEN, LEADER, NATIVE, Plan, Reads, Stage, VALKEY, on_each};

const WITH_MODULE: Plan = Plan { other_module: true, reads: Reads::Unconfirmed, ..Plan::DEFAULT };

fn subscriber(stage: &Stage, lines: &str) -> Client {
    let mut client = stage.client();
    client.name = lines.to_owned();
    client.run(lines);
    client
}

/// Lets `cause` publish `new` on the channel in a stall, next to plain messages with other words and with the same.
fn assert_held(stage: &mut Stage, channel: &str, cause: impl FnOnce(&mut Stage) -> Client) {
    let mut subscribers = [format!("SUBSCRIBE {channel}"), format!("HELLO 3;PSUBSCRIBE {channel}*")]
        .map(|lines| subscriber(stage, &lines));
    stage.stall();
    let _writer = stage.writer(&format!("before-{channel}"));
    stage.run(&format!("PUBLISH {channel} new;PUBLISH {channel} plain"));
    if stage.is_checked() {
        subscribers.iter_mut().for_each(|subscriber| subscriber.expect_text("plain\r\n"));
    }
    let _cause = cause(stage);
    stage.assert_silent(&mut subscribers);
    stage.heal();
    subscribers.iter_mut().for_each(|subscriber| subscriber.expect_text("new"));
}

#[test]
fn messages_of_another_module_wait_for_the_commit() {
    on_each([CHOSEN, VALKEY].map(|server| Plan { server, ..WITH_MODULE }), |stage| {
        // A plain Redis 8 fails an assertion if a thread sends a message to a subscriber.
        let threads_can_publish = !stage.run("INFO server").contains("redis_version:8.");
        for (channel, line) in [
            ("timer", "OTHER.LATER TIMER MESSAGE timer new"),
            ("thread", "OTHER.LATER THREAD MESSAGE thread new"),
            ("command", "OTHER.LATER NOW MESSAGE command new"),
            ("call", "OTHER.LATER NOW PUBLISH call new"),
            ("announced", "SET announced new"),
        ] {
            if channel == "thread" && !threads_can_publish {
                continue;
            }
            assert_held(stage, channel, |stage| {
                let cause = stage.sender(&format!("{line};INCR {channel}-sent"));
                stage.wait_local(&format!("GET {channel}-sent"), "1");
                if channel != "call" {
                    stage.wait_local(&format!("GET {channel}"), "new");
                }
                cause
            });
        }
    });
}

#[test]
fn messages_of_postponed_commands_and_of_functions_wait_for_the_commit() {
    on_each([NATIVE, VALKEY].map(|server| Plan { server, ..WITH_MODULE }), |stage| {
        let library = "#!lua name=news\nredis.register_function('tell', function(keys) \
                       redis.call('SET', keys[1], 'new') redis.call('PUBLISH', keys[1], 'new') end)";
        stage.client().send_words(&["FUNCTION", "LOAD", library]).expect_text("news");
        let cases = [
            ("exec", "MULTI;SET exec new;PUBLISH exec new", "EXEC;PING"),
            ("function", "PING", "FCALL tell 1 function;PING"),
        ];
        for (channel, before, postponed) in cases {
            let (mut subscriber, mut client) =
                (subscriber(stage, &format!("SUBSCRIBE {channel}")), stage.client());
            client.run(before);
            // All is committed while the command is postponed. Redis 7.0 refuses the pause.
            if stage.is_native() {
                assert_eq!(stage.run("CLIENT PAUSE 60000 WRITE"), "+OK\r\n");
                client.send(postponed);
                stage.wait_blocked(1);
                stage.stall();
                stage.run("CLIENT UNPAUSE");
            } else {
                stage.stall();
                client.send(postponed);
            }
            stage.wait_local(&format!("GET {channel}"), "new");
            stage.assert_silent([&mut subscriber]);
            stage.heal();
            subscriber.expect_text("new");
        }
    });
}

#[test]
fn a_refused_publish_frees_no_message_with_the_same_words() {
    on_each([Plan { server: CHOSEN, ..WITH_MODULE }], |stage| {
        stage.run("ACL SETUSER mute on nopass +@all ~* resetchannels");
        let mut subscriber = subscriber(stage, "SUBSCRIBE news");
        stage.stall();
        assert!(stage.run("AUTH mute any;PUBLISH news new").starts_with("-NOPERM"));
        let _writer = stage.sender("MULTI;SET k new;PUBLISH news new;EXEC");
        stage.wait_local("GET k", "new");
        stage.assert_silent([&mut subscriber]);
        stage.heal();
        subscriber.expect_text("new\r\n");
    });
}

/// The output is longer than the socket's buffers, so the server writes it in parts that end anywhere.
#[test]
fn plain_messages_pass_whole_to_a_slow_subscriber_while_nothing_commits() {
    on_each(super::transports::plans(), |stage| {
        for transport in stage.transports() {
            let mut subscriber = stage.connect(LEADER, transport);
            subscriber.run("SUBSCRIBE news;PSUBSCRIBE *");
            stage.stall();
            let _writer = stage.writer(&format!("{transport:?}"));
            let (mut commands, mut expected) = (Vec::new(), Vec::new());
            for count in 0..1000 {
                let text = count.to_string().repeat(if count % 100 == 99 { 70_000 } else { count % 50 });
                commands.extend(encode(&["PUBLISH", "news", &text]));
                expected.extend(encode(&["message", "news", &text]));
                expected.extend(encode(&["pmessage", "*", "news", &text]));
            }
            stage.client().send_raw(&commands).expect(":2\r\n".repeat(1000));
            if !stage.is_checked() {
                stage.heal();
            }
            subscriber.expect(expected);
            stage.heal();
        }
    });
}

#[test]
fn plain_messages_pass_again_after_a_held_one() {
    on_each([Plan { server: CHOSEN, ..WITH_MODULE }], |stage| {
        let mut subscriber = subscriber(stage, "SUBSCRIBE news");
        stage.run("EVAL redis.call('PUBLISH','news','held') 0");
        subscriber.expect_text("held\r\n");
        stage.stall();
        let _writer = stage.writer("k");
        stage.run("PUBLISH news plain");
        if !stage.is_checked() {
            stage.heal();
        }
        subscriber.expect_text("plain\r\n");
    });
}

#[test]
fn a_message_of_a_lost_write_is_never_delivered() {
    let mut stage = Stage::start(WITH_MODULE);
    let mut subscriber = subscriber(&stage, "SUBSCRIBE timer");
    stage.stall();
    let _cause = stage.sender("OTHER.LATER TIMER MESSAGE timer new");
    wait_for("the timer", PATIENCE, || stage.local("GET timer") == "new");
    stage.depose();
    let rest = subscriber.rest();
    assert!(!contains(&rest, "new"), "{}", shown(&rest));
}
