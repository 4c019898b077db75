//! Every node announces the keys and fields that expire or are evicted, as a plain server does.

use crate::upgrade::former_module;
use cluster::{CALM, Cluster, Connection, Options, PATIENCE, Server, Setup, seconds, serial, wait_for};

const ARGUMENTS: &str = "--notify-keyspace-events KEghsxe";

pub struct Listener(Connection);

impl Listener {
    pub fn at(server: &Server) -> Listener {
        let mut connection = server.connect();
        connection.run("PSUBSCRIBE __key*");
        connection.run("SUBSCRIBE end");
        Listener(connection)
    }

    /// The events before the next message on the channel `end`.
    pub fn heard(&mut self) -> Vec<String> {
        let messages = std::iter::repeat_with(|| self.0.receive().expect("a message"));
        let event = |message: cluster::Value| match message.array() {
            [_, _, channel, text] => {
                Some(format!("{} {}", channel.text()[5..].replace("__:", ":"), text.text()))
            }
            _ => None,
        };
        // A follower has more of this event, from the commands that are replicated by their result.
        messages.map_while(event).filter(|it| !it.split([':', ' ']).any(|word| word == "hexpire")).collect()
    }
}

fn options() -> Options {
    let module_arguments = CALM.iter().chain(&["log-fsync=no"]).map(|it| it.to_string()).collect();
    Options { module_arguments, server_arguments: Some(ARGUMENTS.into()), ..Options::default() }
}

/// Runs commands. `sleep` lets their keys expire, and `gone` waits until the server has emptied the database by itself.
fn play(server: &Server, lines: &str) {
    let mut connection = server.connect();
    for line in lines.split(';').chain(["PUBLISH end 1"]) {
        match line {
            "sleep" => std::thread::sleep(cluster::millis(60)),
            "gone" => wait_for("the expiry", PATIENCE, || connection.run("DBSIZE").integer() == 0),
            _ => {
                let reply = connection.run(line);
                assert!(!reply.is_error("") || reply.is_error("ERR unknown command"), "{line}: {reply}");
            }
        }
    }
}

const KEYS: [&str; 6] = [
    "SET a v PX 30;gone;SELECT 5;SET b v PX 30;gone",
    "SET a v;dEL a;SET b v;UnLINK b;SET c v PX 99999;GETDEL c;SET d v;PEXPIRE d -1",
    "DEBUG SET-ACTIVE-EXPIRE 0;MSET a 1 b 1 c 1;PEXPIRE a 30;PEXPIRE b 30;sleep;MULTI;DEL c;GET a;SET b 2;DEL b;EXEC",
    "SELECT 2;SET a v PX 30;SELECT 0;SET a w;sleep;COPY a a DB 2;DEL a;SELECT 2;DEL a;DEBUG SET-ACTIVE-EXPIRE 1",
    "CONFIG SET lazyfree-lazy-expire yes;SET a v PX 30;gone;CONFIG SET lazyfree-lazy-expire no",
    "SET a v;CONFIG SET maxmemory-policy allkeys-random maxmemory 1;gone;CONFIG SET maxmemory 0",
];
const FIELDS: [&str; 3] = [
    "HSET h a 1 b 2 c 3;MULTI;HDEL h c;HPEXPIRE h 30 FIELDS 2 a b;EXEC;gone",
    "DEBUG SET-ACTIVE-EXPIRE 0;HSET h a 1 b 2 c 3;HPEXPIRE h 30 FIELDS 2 a b;sleep;HMGET h a b;HDEL h c",
    "DEBUG SET-ACTIVE-EXPIRE 1;gone",
];

const MEMBERS: [&str; 3] = [
    "SADD s a b c;MULTI;SREM s c;SPEXPIRE s 30 MEMBERS 2 a b;EXEC;gone",
    "DEBUG SET-ACTIVE-EXPIRE 0;SADD s a b c;SPEXPIRE s 30 MEMBERS 2 a b;sleep;SISMEMBER s a;SREM s c",
    "DEBUG SET-ACTIVE-EXPIRE 1;gone",
];

#[test]
fn each_node_announces_what_a_plain_server_does() {
    let _serial = serial(seconds(120));
    let plain = Server::start(Setup::plain().server_arguments(ARGUMENTS));
    let mut cluster = Cluster::start_with(&Options { size: 2, ..options() });
    let leader = cluster.serving_leader();
    let mut control = Listener::at(&plain);
    let mut listeners = [0, 1].map(|node| Listener::at(cluster.server_at(node)));
    let has_fields = !plain.connect().run("HPEXPIRE h 1 FIELDS 1 f").is_error("");
    let has_members = !plain.connect().run("SPEXPIRE s 1 MEMBERS 1 m").is_error("");
    let mut all = String::new();
    for lines in
        KEYS.iter().chain(FIELDS.iter().filter(|_| has_fields)).chain(MEMBERS.iter().filter(|_| has_members))
    {
        play(&plain, lines);
        play(cluster.server_at(leader), lines);
        let expected = control.heard();
        for (node, listener) in listeners.iter_mut().enumerate() {
            assert_eq!(listener.heard(), expected, "{lines} at node {node}, and {leader} leads");
        }
        all += &expected.join(";");
    }
    assert!(all.contains("event@5:expired b") && all.contains("space@0:a evicted"), "{all}");
    assert_eq!(all.contains("hexpired"), has_fields);
    cluster.wait_converged();
    let changes = cluster.connect(leader).run("RAFT.CHANGES 0 COUNT 9999").to_string();
    assert!(
        changes.contains("UNLINK")
            && !["dEL", "DeL", "NLINK"].iter().any(|it| changes.replace("UNLINK", "").contains(it))
    );
}

/// Lets many keys expire at once, and asserts that each listener hears each of them once, and nothing else.
fn expire(cluster: &Cluster, leader: usize, listeners: &mut [Listener]) {
    const COUNT: usize = 300;
    let script = format!("EVAL for\ti=1,{COUNT}\tdo\tredis.call('psetex',i,30,i)\tend 0");
    let words: Vec<&str> = script.split(' ').collect();
    assert!(!cluster.connect(leader).call(&words).expect("a reply").is_error(""));
    play(cluster.server_at(leader), "gone");
    let mut expected: Vec<String> = (1..=COUNT).map(|key| format!("event@0:expired {key}")).collect();
    expected.sort();
    for listener in listeners {
        let mut heard = listener.heard();
        heard.retain(|event| event.starts_with("event") && !event.starts_with("event@0:expire "));
        heard.sort();
        assert_eq!(heard, expected);
    }
}

#[test]
fn a_subscriber_hears_each_expiry_once_whoever_leads_and_none_that_is_replayed() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&options());
    cluster.transfer(0);
    let mut listeners = Vec::from([0, 1, 2].map(|node| Listener::at(cluster.server_at(node))));
    expire(&cluster, 0, &mut listeners);
    cluster.transfer(2);
    expire(&cluster, 2, &mut listeners);
    cluster.wait_converged();
    cluster.kill(2);
    listeners.pop();
    let leader = cluster.serving_leader();
    expire(&cluster, leader, &mut listeners);

    cluster.restart(2);
    cluster.wait_converged();
    cluster.kill(2);
    // Alone, the node knows of no commit, so its subscriber is there before the replay.
    (0..2).for_each(|node| cluster.server(node).pause());
    cluster.server(2).restart();
    let mut late = [Listener::at(cluster.server_at(2))];
    (0..2).for_each(|node| cluster.server(node).resume());
    cluster.wait_converged();
    let leader = cluster.serving_leader();
    expire(&cluster, leader, &mut late);
}

#[test]
fn nodes_of_both_releases_announce_an_expiry_whichever_leads() {
    let _serial = serial(seconds(120));
    let library = Some(former_module());
    let mut cluster = Cluster::start_with(&Options { library, ..options() });
    for node in [1, 2] {
        cluster.server(node).terminate();
        cluster.server(node).upgrade(None, None);
        cluster.restart(node);
    }
    cluster.wait_converged();
    let mut listeners = [0, 2].map(|node| Listener::at(cluster.server_at(node)));
    for leader in [1, 0] {
        cluster.transfer(leader);
        play(cluster.server_at(leader), "SET a v PX 30;gone");
        for listener in &mut listeners {
            assert_eq!(listener.heard().pop().as_deref(), Some("event@0:expired a"), "node {leader} leads");
        }
    }
    cluster.wait_converged();
}
