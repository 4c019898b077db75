//! How the clients of a gateway learn of writes: `CLIENT TRACKING`, and keyspace notifications.

use crate::gateway::{forwarding, ready, setup, tapped_follower, wait_health};
use crate::upgrade::{former_module, upgrade};
use cluster::{
    CALM, Cluster, Connection, Options, PATIENCE, Server, Setup, Value, fetched_server, require, seconds,
    serial, wait_for,
};
use redisraft_restore::stage::{SEAL_KEY, seal};
use std::collections::BTreeSet;

const ALL_KEYS: &str = "invalidate (nil)";

fn one_member() -> Cluster {
    forwarding(Options { size: 1, module_arguments: CALM.map(String::from).into(), ..Options::default() })
}

/// One member, and its gateway.
fn small_cluster() -> (Cluster, Server) {
    let cluster = one_member();
    let gateway = ready(setup(&cluster.ports()));
    (cluster, gateway)
}

pub fn is_checked(cluster: &Cluster) -> bool {
    cluster.field(0, "raft_server_checked") == "yes"
}

fn tracking(server: &Server, options: &str) -> Connection {
    let mut cache = server.connect();
    cache.run("HELLO 3");
    let reply = cache.run(&format!("CLIENT TRACKING on {options}"));
    assert!(reply.is_ok(), "{options}: {reply}");
    cache
}

fn subscribed(server: &Server, command: &str) -> Connection {
    let mut subscriber = server.connect();
    assert_eq!(subscriber.run(command).array()[2].integer(), 1);
    subscriber
}

/// Sends the commands in one write. Returns their replies, and all pushes that arrive before the reply to a later
/// `ECHO`.
fn transcript(connection: &mut Connection, lines: &str) -> BTreeSet<String> {
    connection.send_raw(format!("{}\r\n", lines.replace(';', "\r\n")).as_bytes()).unwrap();
    let mut received = BTreeSet::new();
    for end in ["replies", "pushes"] {
        connection.send(&["ECHO", end]).unwrap();
        received
            .extend(std::iter::from_fn(|| Some(connection.receive().unwrap().text()).filter(|it| it != end)));
    }
    received
}

fn await_invalidation(cache: &mut Connection, key: &str) {
    while ![ALL_KEYS, &format!("invalidate {key}")].contains(&cache.receive().unwrap().text().as_str()) {}
}

/// The channel and the text of the next message.
fn next_event(subscriber: &mut Connection) -> String {
    let message = subscriber.receive().unwrap();
    let [.., channel, text] = message.array() else { panic!("{message}") };
    format!("{} {}", channel.text(), text.text())
}

fn invalidations_at(server: &Server, mode: &str) -> Vec<BTreeSet<String>> {
    let reads = "GET a;MGET b c;CLIENT CACHING yes;GET d;GET e;CLIENT CACHING no;GET f;CLIENT CACHING yes;\
                 MULTI;STRLEN g;GET h;EXEC";
    let writes = "SETNX x a;SET a 1;SET a 2;MSET x b c 1;RENAME c b;DEL nothing;RPUSH d 1;SORT d STORE e;\
                  EVAL redis.call([[SET]],[[f]],1) 0;HSET g h 1;COPY a h DB 1";
    let (mut cache, mut writer) = (tracking(server, mode), server.connect());
    let mut seen = vec![transcript(&mut cache, reads)];
    // The invalidation has arrived by the time the write is answered, whichever client has sent the write.
    for write in writes.split(';') {
        writer.run(write);
        seen.push(transcript(&mut cache, "PING"));
    }
    seen.extend(["CLIENT CACHING yes;GET a", "SET a own", "FLUSHALL"].map(|it| transcript(&mut cache, it)));
    seen
}

#[test]
fn cache_is_told_of_the_same_keys_as_on_a_plain_server() {
    let _serial = serial(seconds(180));
    let ((cluster, gateway), plain) = (small_cluster(), Server::start(Setup::plain()));
    require!(is_checked(&cluster), "a gateway that tracks the keys of reads");
    for mode in ["OPTIN", "", "OPTOUT", "BCAST PREFIX a PREFIX b"] {
        let there = invalidations_at(&plain, mode);
        assert!(there.iter().any(|seen| seen.contains("invalidate a")), "{mode}: {there:?}");
        // A gateway that stalls for a second on a busy machine invalidates all keys an extra time. Repeat such a run.
        let was_held_up =
            |here: &Vec<BTreeSet<String>>| here.iter().rev().skip(1).any(|it| it.contains(ALL_KEYS));
        let here = (0..10).map(|_| invalidations_at(&gateway, mode)).find(|here| !was_held_up(here));
        assert_eq!(here, Some(there), "{mode}");
    }

    let (mut listener, mut reader, mut writer) = (gateway.connect(), gateway.connect(), cluster.connect(0));
    let id = listener.run("CLIENT ID").integer();
    listener.run("SUBSCRIBE __redis__:invalidate");
    assert!(reader.run(&format!("CLIENT TRACKING on REDIRECT {id}")).is_ok());
    for write in ["SET k v", "PEXPIRE k 1", "SWAPDB 0 1"] {
        reader.run("GET k");
        writer.run(write);
        let keys = listener.receive().unwrap().array()[2].clone();
        assert!(keys == Value::Nil || keys.text() == "k" && write != "SWAPDB 0 1", "{write}: {keys}");
        wait_for("the expiry", PATIENCE, || write != "PEXPIRE k 1" || writer.run("DBSIZE").integer() == 0);
        // The reply to a write comes after all earlier invalidations.
        reader.run("DEL nothing");
        listener.send(&["PING", "end"]).unwrap();
        while listener.receive().unwrap().text() != "pong end" {}
    }
}

fn events_at(server: &Server) -> Vec<String> {
    let mut client = server.connect();
    assert!(client.run("CONFIG SET notify-keyspace-events KEAn").is_ok());
    assert!(client.run("CONFIG GET notify-keyspace-events").text().contains('A'));
    let mut subscriber = subscribed(server, "PSUBSCRIBE __key*__:*");
    let writes = "SET a 1 EX 100;DEL a nothing;RPUSH l x;LTRIM l 0 9;LPOP l;INCRBYFLOAT f 1.5;RENAME f g;MOVE g 2;SADD s x;SPOP s;\
                  MULTI;HSET h f v;EXEC;SELECT 3;EVAL redis.call([[ZADD]],[[z]],1,1) 0;SET brief v PX 1";
    for write in writes.split(';') {
        assert!(!client.run(write).is_error(""), "{write}");
    }
    let end = "__keyevent@3__:expired brief";
    std::iter::from_fn(|| Some(next_event(&mut subscriber)).filter(|event| event != end)).collect()
}

#[test]
fn subscriber_gets_the_same_events_as_on_a_plain_server() {
    let _serial = serial(seconds(120));
    let ((cluster, gateway), plain) = (small_cluster(), Server::start(Setup::plain()));
    assert_eq!(events_at(&gateway), events_at(&plain));
    let mut admin = cluster.connect(0);
    assert!(admin.run("CONFIG GET notify-keyspace-events").text().contains('A'));
    assert!(!admin.run("RAFT.CHANGES 1 COUNT 1000").text().contains("receipts"));

    assert!(admin.run("ACL SETUSER ann on >a ~* &* +@all -config").is_ok());
    let mut client = gateway.connect();
    assert!(client.run("CONFIG SET notify-keyspace-events ?").is_error("ERR CONFIG SET failed"));
    assert!(client.run("CONFIG SET notify-keyspace-events Eg maxmemory 0").text().contains("is a gateway"));
    assert!(
        client.run("AUTH ann a").is_ok()
            && client.run("CONFIG SET notify-keyspace-events E").is_error("NOPERM")
    );
}

fn member_without_sharing() -> Cluster {
    let module_arguments = CALM.iter().chain(&["follower-proxy=yes"]).map(|it| it.to_string()).collect();
    Cluster::start_with(&Options { size: 1, module_arguments, ..Options::default() })
}

#[test]
fn gateway_uses_its_own_event_setting_without_sharing_and_events_are_logged_only_for_subscribers() {
    let _serial = serial(seconds(120));
    let cluster = member_without_sharing();
    // Without sharing, the gateway does not get the member's timeouts.
    let patient = setup(&cluster.ports()).module_argument(CALM[0]).module_argument("leader-wait-ms=60000");
    let (gateway, mut writer) = (ready(patient), cluster.connect(0));
    let log_has = |text: &str| {
        let log = std::fs::read(cluster.log_directory(0).join("0000000001.log")).unwrap();
        String::from_utf8_lossy(&log).contains(text)
    };
    let mut client = gateway.connect();
    assert!(client.run("CONFIG SET notify-keyspace-events Egx").is_ok());
    let _of_deletions = subscribed(&gateway, "PSUBSCRIBE __keyevent@*__:expired");
    assert!(writer.run("MSET first v second v").is_ok() && writer.run("DEL first").integer() == 1);
    assert!(log_has("second") && !log_has("raft receipts"));

    let mut subscriber = subscribed(&gateway, "SUBSCRIBE __keyevent@0__:del");
    writer.run("DEL second");
    assert_eq!(next_event(&mut subscriber), "__keyevent@0__:del second");
    assert!(log_has("raft receipts"));

    // This script causes more bytes of events than the leader records for one turn.
    let script = "local key = string.rep('k', 5000000) for _ = 1, 2 do redis.call('SET', key, 1) redis.call('DEL', key) end";
    writer.call(&["EVAL", script, "0"]).unwrap();
    assert!(
        subscriber.receive().is_err() && gateway.log_text().contains("the log lacks keyspace notifications")
    );
}

/// The gateway does not know yet whether the cluster shares users and settings, because no login has been confirmed.
#[test]
fn first_clients_of_a_gateway_change_its_own_users_and_settings_if_none_are_shared() {
    let _serial = serial(seconds(120));
    let mut cluster = member_without_sharing();
    cluster.server(0).pause();
    let with_user = setup(&cluster.ports()).server_arguments("--user bob on nopass");
    let gateway = Server::start(with_user.module_argument(CALM[0]));
    let lines =
        ["CONFIG SET notify-keyspace-events Eg", "ACL SETUSER ann on nopass ~* +get", "ACL DELUSER bob eve"];
    let clients = lines.map(|line| {
        let (mut client, words) = (gateway.connect(), Vec::from_iter(line.split(' ')));
        client.send(&words).unwrap();
        wait_for(line, PATIENCE, || {
            gateway.log_text().contains(&format!("{} was sent", words[..2].join(" ")))
        });
        client
    });
    cluster.server(0).resume();
    let [set, added, deleted] = clients.map(|mut client| client.receive().unwrap());
    assert!(set.is_ok() && added.is_ok() && deleted == Value::Integer(1), "{set}, {added}, {deleted}");

    let (mut client, mut member) = (gateway.connect(), cluster.connect(0));
    let classes = |client: &mut Connection| client.run("CONFIG GET notify-keyspace-events").array()[1].text();
    assert_eq!([classes(&mut client), classes(&mut member)], ["gE", ""]);
    assert_eq!([client.run("ACL GETUSER bob"), member.run("ACL GETUSER ann")], [Value::Nil, Value::Nil]);
    assert!(member.run(lines[1]).is_ok() && client.run("AUTH ann any").is_ok());
    assert_eq!(client.run("GET key"), Value::Nil);
}

/// A write that is sent too early would race with the gateway's request for events. The write is sure to win that race
/// if its connection is open already, and the leader is paused until both have been sent.
#[test]
fn first_subscriber_gets_the_event_of_a_write_pipelined_after_its_subscribe() {
    let _serial = serial(seconds(120));
    let mut cluster = one_member();
    let gateway = ready(setup(&cluster.ports()).module_argument("leader-wait-ms=60000"));
    let mut client = gateway.connect();
    client.run("HELLO 3");
    assert!(client.run("CONFIG SET notify-keyspace-events E$").is_ok());
    assert!(client.run("SET connection open").is_ok());

    cluster.server(0).pause();
    client.send_raw(b"SUBSCRIBE __keyevent@0__:set\r\nSET k v\r\n").unwrap();
    wait_for("the write to wait", PATIENCE, || gateway.field("raft_proxy_outstanding_reqs") == "1");
    cluster.server(0).resume();

    assert_eq!(client.receive().unwrap().text(), "subscribe __keyevent@0__:set 1");
    let received = BTreeSet::from([(); 2].map(|()| client.receive().unwrap().text()));
    assert_eq!(received, ["OK", "message __keyevent@0__:set k"].map(String::from).into());
}

#[test]
fn expiry_in_the_scratch_database_of_a_restore_is_not_announced() {
    let _serial = serial(seconds(180));
    let server_arguments = Some("--notify-keyspace-events Ex".into());
    let module_arguments = CALM.map(String::from).into();
    let cluster = forwarding(Options { size: 1, module_arguments, server_arguments, ..Options::default() });
    let gateway = ready(setup(&cluster.ports()));
    let (mut subscriber, mut client) = (subscribed(&gateway, "PSUBSCRIBE __keyevent@*"), cluster.connect(0));
    transcript(
        &mut client,
        "DEBUG SET-ACTIVE-EXPIRE 0;SELECT 15;SET staged v PX 1;SET own v PX 1;DEBUG SLEEP 0.01",
    );
    client.run("MULTI");
    client.call(&[&b"SET"[..], SEAL_KEY, &seal(15)]).unwrap();
    client.run("GET staged");
    client.call(&[&b"DEL"[..], SEAL_KEY]).unwrap();
    transcript(&mut client, "EXEC;GET own");
    assert_eq!(next_event(&mut subscriber), "__keyevent@15__:expired own");
}

#[test]
fn caches_and_subscribers_survive_the_failure_of_any_member() {
    let _serial = serial(seconds(300));
    let server_arguments = Some("--notify-keyspace-events Eg".into());
    let mut cluster = forwarding(Options { server_arguments, ..Options::default() });
    let gateway = ready(setup(&[cluster.port(0)]));
    let mut subscriber = subscribed(&gateway, "SUBSCRIBE __keyevent@0__:del");
    let mut cache = tracking(&gateway, if is_checked(&cluster) { "" } else { "BCAST" });
    for step in ["hand-over", "paused", "tapped-killed", "leader-killed"] {
        let (tapped, leader) = (tapped_follower(&mut cluster, &gateway), cluster.serving_leader());
        assert!(cluster.client().repeat(&["SET", step, "old"]).is_ok());
        let is_cached = |seen: BTreeSet<String>| seen == BTreeSet::from(["old".into()]);
        wait_for("a cached value", PATIENCE, || is_cached(transcript(&mut cache, &format!("GET {step}"))));
        match step {
            "hand-over" => cluster.transfer(tapped),
            "paused" => cluster.server(tapped).pause(),
            "tapped-killed" => cluster.kill(tapped),
            _ => cluster.kill(leader),
        }
        let others = (0..3).filter(|node| *node != tapped || step != "paused");
        cluster::Client::new(others.map(|node| cluster.port(node)).collect()).repeat(&["DEL", step]);
        assert_eq!(next_event(&mut subscriber), format!("__keyevent@0__:del {step}"));
        await_invalidation(&mut cache, step);
        match step {
            "paused" => cluster.server(tapped).resume(),
            "tapped-killed" => cluster.restart(tapped),
            _ => continue,
        }
        wait_health(cluster.server_at(tapped), "ready");
    }
}

#[test]
fn gateway_on_an_unchecked_server_invalidates_each_key_right_after_its_read() {
    let _serial = serial(seconds(120));
    let (server, module_arguments) =
        (Some(fetched_server("valkey-unchecked")), CALM.map(String::from).into());
    let cluster =
        forwarding(Options { size: 1, module_arguments, server: server.clone(), ..Options::default() });
    let gateway = ready(Setup { server, ..setup(&cluster.ports()) });
    assert!(gateway.connect().run("SET key value").is_ok());
    let mut cache = tracking(&gateway, "");
    cache.send(&["GET", "key"]).unwrap();
    let received = std::iter::repeat_with(|| cache.receive().unwrap().text()).filter(|it| it != ALL_KEYS);
    assert_eq!(Vec::from_iter(received.take(2)), ["value", "invalidate key"]);
}

#[test]
fn gateway_with_a_silent_member_repeatedly_invalidates_all_keys() {
    let _serial = serial(seconds(120));
    let (mut cluster, gateway) = small_cluster();
    let mut cache = tracking(&gateway, "BCAST");
    cluster.server(0).pause();
    assert_eq!([(); 2].map(|()| cache.receive().unwrap().text()), [ALL_KEYS; 2]);
    cluster.server(0).resume();
}

/// A leader that stands still is not replaced, so the gateway and the follower tell their caches to drop all keys.
#[test]
fn cache_is_told_or_disconnected_while_its_connection_waits() {
    let _serial = serial(seconds(180));
    let (module_arguments, server_arguments) =
        (CALM.map(String::from).into(), Some("--notify-keyspace-events Eg".into()));
    let mut cluster =
        forwarding(Options { size: 2, module_arguments, server_arguments, ..Options::default() });
    let (gateway, leader) = (ready(setup(&cluster.ports())), cluster.leader());
    let (mut caches, mut sources) = (Vec::new(), Vec::new());
    for server in [&gateway, cluster.server_at(1 - leader)] {
        let (mut target, mut source) = (server.connect(), server.connect());
        target.run("HELLO 3");
        let id = target.run("CLIENT ID").integer();
        assert!(source.run(&format!("CLIENT TRACKING on BCAST REDIRECT {id}")).is_ok());
        caches.extend([tracking(server, "BCAST"), target]);
        sources.push(source);
    }
    let mut subscriber = tracking(&gateway, "");
    caches.iter_mut().for_each(|cache| drop(transcript(cache, "GET key")));

    cluster.server(leader).pause();
    subscriber.send(&["SUBSCRIBE", "__keyevent@0__:del"]).unwrap();
    caches.iter_mut().for_each(|cache| cache.send_raw(b"SET key value\r\nECHO after\r\n").unwrap());
    // Three messages are awaited, because fewer could have been sent before the commands arrived.
    for cache in &mut caches {
        assert_eq!([(); 3].map(|()| cache.receive().unwrap().text()), [ALL_KEYS; 3]);
    }
    // The subscriber's reply is held back, and no message can overtake that reply.
    while subscriber.receive().is_ok_and(|push| push.text() == ALL_KEYS) {}
    assert!(gateway.log_text().contains("it has a cache, and its output has been held back"));

    cluster.server(leader).resume();
    for cache in &mut caches {
        let received = std::iter::repeat_with(|| cache.receive().unwrap().text());
        assert_eq!(
            Vec::from_iter(received.filter(|it| !it.starts_with("invalidate")).take(2)),
            ["OK", "after"]
        );
    }
}

#[test]
fn gateways_of_both_releases_get_changed_keys_and_events_from_members_of_both() {
    let _serial = serial(seconds(300));
    let (former, server_arguments) = (Some(former_module()), Some("--notify-keyspace-events Egx".into()));
    let mut cluster =
        forwarding(Options { size: 2, library: former.clone(), server_arguments, ..Options::default() });
    upgrade(&mut cluster, 1, false);
    cluster.wait_converged();
    cluster.calm();
    // A gateway taps the follower, so each gateway meets both releases as its leader and as its member.
    for (leader, library) in [(0, former.clone()), (0, None), (1, former), (1, None)] {
        cluster.transfer(leader);
        let gateway = ready(Setup { library, ..setup(&cluster.ports()) });
        tapped_follower(&mut cluster, &gateway);
        let mut cache = tracking(&gateway, "BCAST");
        let mut subscriber = subscribed(&gateway, "SUBSCRIBE __keyevent@0__:del");
        let mut client = gateway.connect();
        assert!(client.run("SET k v").is_ok() && client.run("DEL k").integer() == 1);
        await_invalidation(&mut cache, "k");
        assert_eq!(next_event(&mut subscriber), "__keyevent@0__:del k");
    }
}
