//! What gateways and plain servers learn from the leader's registry: `PUBSUB`, the count of `PUBLISH`, `INFO keyspace`,
//! `INFO memory`, and the gateways in `RAFT.STATUS`.

use crate::gateway::{forwarding, ready, setup};
use crate::upgrade::{former_module, upgrade};
use cluster::{
    Cluster, Connection, Fault, Options, PATIENCE, Server, Setup, Value, holds_within, millis, seconds,
    serial, wait_for,
};
use std::time::Instant;

fn calm(options: Options) -> Cluster {
    let mut cluster = forwarding(options);
    cluster.calm();
    cluster
}

/// Sends each of the `lines`, and reads one reply for each. Returns the connection.
fn after(mut connection: Connection, lines: &str) -> Connection {
    for line in lines.split(';') {
        assert!(!connection.run(line).is_error(""), "{line}");
    }
    connection
}

/// Repeats `line` until the reply is `expected`. A subscription's confirmation waits at most a second for the leader,
/// which may be too short on a busy machine.
fn expect(connection: &mut Connection, line: &str, expected: &str) {
    let mut reply = || words(&connection.run(line)).join(" ");
    assert!(holds_within(PATIENCE, || reply() == expected), "{line}: {} instead of {expected}", reply());
}

fn words(value: &Value) -> Vec<String> {
    match value {
        Value::Array(items) => items.iter().flat_map(words).collect(),
        other => vec![other.text()],
    }
}

fn reports_at(admin: &mut Connection) -> usize {
    admin.run("CLIENT LIST").text().to_lowercase().matches("cmd=raft.forward").count()
}

/// Sends each kind of `PUBSUB` query and some messages, and returns the replies.
fn answers(connection: &mut Connection) -> Vec<Vec<String>> {
    let lines = "PUBSUB CHANNELS;PUBSUB CHANNELS a*;PUBSUB NUMSUB a ab none;PUBSUB NUMSUB;PUBSUB NUMPAT;\
        PUBSUB SHARDCHANNELS;PUBSUB SHARDNUMSUB a s;PUBSUB NUMPAT x;PUBLISH a m;PUBLISH ab m;PUBLISH none m;SPUBLISH a m;\
        MULTI;PUBLISH a m;SPUBLISH s m;EXEC";
    let answer = |line: &str| {
        let mut words = words(&connection.run(line));
        if line.contains("CHANNELS") {
            words.sort();
        }
        words
    };
    lines.split(';').map(answer).collect()
}

#[test]
fn pubsub_counts_at_gateways_and_forwarding_members_match_a_single_redis() {
    let _serial = serial(seconds(240));
    let mut cluster = calm(Options { size: 2, ..Options::default() });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    assert!(cluster.connect(leader).run("ACL SETUSER gateway on >secret -@all +raft.tap").is_ok());
    let as_documented = setup(&cluster.ports())
        .module_argument("cluster-user=gateway")
        .module_argument("cluster-password=secret");
    let gateways = [ready(as_documented), ready(Setup { io_threads: Some(2), ..setup(&cluster.ports()) })];
    let plain = Server::start(Setup::plain());
    let ports = [gateways[0].port(), gateways[1].port(), cluster.port(follower), cluster.port(leader)];
    let connect = |port| Connection::open(port).unwrap();
    let compare = |ports: &[u16]| {
        let expected = answers(&mut plain.connect());
        for port in ports {
            let answers = || answers(&mut connect(*port));
            assert!(
                holds_within(PATIENCE, || answers() == expected),
                "{:?} instead of {expected:?}",
                answers()
            );
        }
    };
    let subscriptions = [
        (0, "SUBSCRIBE a;SUBSCRIBE a;PSUBSCRIBE a*;SSUBSCRIBE a"),
        (0, "SUBSCRIBE gone;SUBSCRIBE a;UNSUBSCRIBE gone"),
        (1, "HELLO 3;SUBSCRIBE ab;PSUBSCRIBE a*;PSUBSCRIBE ?;SSUBSCRIBE s"),
        (1, "PSUBSCRIBE *;SUBSCRIBE b;PUNSUBSCRIBE"),
        (2, "SUBSCRIBE a;PSUBSCRIBE ?b;SSUBSCRIBE s"),
        (2, "SUBSCRIBE reset;PSUBSCRIBE reset*;RESET"),
        (3, "SUBSCRIBE a;PSUBSCRIBE a*;SUBSCRIBE c"),
    ];
    let pair = |(at, lines): (usize, &str)| [after(connect(ports[at]), lines), after(plain.connect(), lines)];
    let mut subscribers = Vec::from(subscriptions.map(pair));
    compare(&ports);

    // A cluster client adds up the answers of all members, and sends `READONLY` to the followers.
    for (node, counts) in [(follower, ["a 0", "0", ""]), (leader, ["a 4", "3", "a"])] {
        let mut client = after(cluster.connect(node), "READONLY");
        for (line, count) in
            ["PUBSUB NUMSUB a", "PUBSUB NUMPAT", "PUBSUB CHANNELS [a]"].into_iter().zip(counts)
        {
            expect(&mut client, line, count);
        }
    }
    for node in [leader, follower] {
        assert!(cluster.connect(node).run("CONFIG SET raft.plain-server yes").is_ok());
    }
    compare(&ports);
    subscribers.drain(..3);
    compare(&ports);
    cluster.transfer(follower);
    compare(&ports);

    drop(subscribers);
    compare(&ports);
    let mut admin = cluster.connect(follower);
    wait_for("the connections of idle servers to close", PATIENCE, || reports_at(&mut admin) == 0);
}

#[test]
fn pubsub_counts_survive_a_failover_and_omit_a_stopped_gateway() {
    let _serial = serial(seconds(240));
    let mut cluster = forwarding(Options::default());
    let [asked, mut other] = [(); 2].map(|()| ready(setup(&cluster.ports())));
    // These channels need more than one report, and their list is longer than a link reads at once.
    let channels: Vec<String> = (0..1500).map(|number| format!("{number:0200}")).collect();
    let _many = after(other.connect(), &format!("SUBSCRIBE c {}", channels.join(" ")));
    let (_one, mut client) = (after(asked.connect(), "SUBSCRIBE c"), asked.connect());
    expect(&mut client, "PUBLISH c m", "2");
    let leader = cluster.leader();
    cluster.kill(leader);
    expect(&mut client, "PUBLISH c m", "2");
    wait_for("all channels", PATIENCE, || client.run("PUBSUB CHANNELS").array().len() == 1501);

    other.pause();
    expect(&mut client, "PUBSUB NUMSUB c", "c 1");
    other.resume();
    expect(&mut client, "PUBSUB NUMSUB c", "c 2");
    other.kill();
    expect(&mut client, "PUBSUB CHANNELS", "c");
}

#[test]
fn subscribe_and_info_wait_for_the_leader_and_then_answer_without_it() {
    let _serial = serial(seconds(180));
    let mut cluster = calm(Options { size: 1, ..Options::default() });
    let gateway = ready(setup(&cluster.ports()).module_argument("election-timeout=10000"));
    let mut client = after(gateway.connect(), "MSET a 1 b 2;SELECT 3;SET c 3 EX 1000");
    let shows_keys =
        |text: &str| text.contains("db0:keys=2,expires=0") && text.contains("db3:keys=1,expires=1");
    for line in ["INFO keyspace", "INFO", "INFO everything"] {
        wait_for(line, PATIENCE, || shows_keys(&client.run(line).text()));
    }
    assert!(!client.run("INFO memory").text().contains("db0"));

    // Close the sending side after the command, as `nc` does.
    let mut socket = std::net::TcpStream::connect(gateway.address()).unwrap();
    std::io::Write::write_all(&mut socket, b"INFO keyspace\r\n").unwrap();
    socket.shutdown(std::net::Shutdown::Write).unwrap();
    assert!(shows_keys(&std::io::read_to_string(socket).unwrap()));

    let mut subscriber = gateway.connect();
    // `INFO` may have given up on the leader. Only a reply makes the gateway wait for the leader again.
    expect(&mut client, "PUBSUB NUMPAT", "0");
    let since = Instant::now();
    cluster.server(0).pause();
    assert_eq!(words(&subscriber.run("SUBSCRIBE c")), ["subscribe", "c", "1"]);
    assert!(since.elapsed() > millis(500), "the subscription was confirmed without the leader");
    assert!(shows_keys(&client.run("INFO keyspace").text()));
    client.send(&["PUBSUB", "NUMSUB", "c"]).unwrap();
    cluster.server(0).resume();
    assert_eq!(words(&client.receive().unwrap()), ["c", "1"]);
}

/// Programs such as Sentry slow down when `used_memory` comes near `maxmemory`.
#[test]
fn info_memory_at_a_gateway_shows_how_full_the_cluster_is() {
    let _serial = serial(seconds(180));
    let (server_arguments, module_arguments) =
        (Some("--maxmemory 30mb".into()), vec!["follower-proxy=yes".into()]);
    // The settings are not shared, so the gateway's own `maxmemory` is 0.
    let cluster =
        Cluster::start_with(&Options { size: 1, server_arguments, module_arguments, ..Options::default() });
    let gateway = ready(setup(&cluster.ports()).module_argument("leader-wait-ms=30000"));
    let mut client = gateway.connect();
    assert!((0..100).any(|key| client.run(&format!("SETRANGE {key} 1000000 x")).is_error("OOM")));
    for line in ["INFO memory", "INFO"] {
        let mut fields = cluster::parse_info("");
        wait_for("the leader's answer", PATIENCE, || {
            fields = cluster::parse_info(&client.run(line).text());
            fields["maxmemory"] == (30 << 20).to_string()
        });
        let bytes = |name: &str| fields[name].parse::<u64>().unwrap();
        assert!(bytes("used_memory") > 24 << 20 && bytes("used_memory_gateway") < 12 << 20, "{fields:?}");
    }
    assert!(!cluster.connect(0).run("INFO").text().contains("used_memory_gateway"));
}

#[test]
fn registry_gives_no_user_a_further_right() {
    let _serial = serial(seconds(180));
    let cluster = calm(Options { size: 1, ..Options::default() });
    let mut admin = after(cluster.connect(0), "ACL SETUSER ann on >a &open +subscribe +psubscribe;SET k v");
    let gateway = ready(setup(&cluster.ports()));
    let mut ann = after(gateway.connect(), "AUTH ann a");
    for line in [
        "PUBSUB CHANNELS",
        "RAFT.TOPOLOGY PUBSUB CHANNELS",
        "INFO keyspace",
        "SUBSCRIBE closed",
        "PSUBSCRIBE *",
    ] {
        assert!(ann.run(line).is_error("NOPERM"), "{line}");
    }
    assert!(ann.run("RAFT.TOPOLOGY INFO keyspace").is_error(""));
    ann.run("SUBSCRIBE open");
    expect(&mut gateway.connect(), "PUBSUB CHANNELS", "open");
    expect(&mut gateway.connect(), "PUBSUB NUMPAT", "0");
    // This connection has not proven that it knows the cluster's secret.
    let reply = admin.call(&["RAFT.FORWARD", "raft registry", "PUBSUB", "CHANNELS"]).unwrap();
    assert!(reply.is_error("ERR RAFT.FORWARD is for the nodes"), "{reply}");
}

#[test]
fn every_member_lists_the_gateways() {
    let _serial = serial(seconds(180));
    let cluster = calm(Options { size: 2, ..Options::default() });
    let status = |node, line| words(&cluster.connect(node).run(line)).join("\n");
    assert!(!status(0, "RAFT.STATUS").contains("GATEWAY"));
    let gateway = ready(setup(&cluster.ports()));
    let _clients = [(); 3].map(|()| after(gateway.connect(), "SUBSCRIBE c"));
    let (address, module) = (gateway.address().to_string(), env!("CARGO_PKG_VERSION"));
    for node in 0..2 {
        let is_row =
            |line: &str| line.starts_with(&address) && line.contains(module) && line.ends_with("  3");
        wait_for("the gateway's row", PATIENCE, || status(node, "RAFT.STATUS").lines().any(is_row));
        let map = status(node, "RAFT.STATUS MAP");
        let server = map.lines().skip_while(|line| *line != "server").nth(1).unwrap();
        assert!(
            map.contains(&format!(
                "gateways\naddr\n{address}\nmodule\n{module}\nserver\n{server}\nclients\n"
            )),
            "{map}"
        );
    }
}

#[test]
fn info_at_a_gateway_shows_the_keyspace_of_a_leader_of_the_former_release() {
    let _serial = serial(seconds(120));
    let cluster = forwarding(Options { size: 1, library: Some(former_module()), ..Options::default() });
    let gateway = ready(setup(&cluster.ports()).module_argument("leader-wait-ms=30000"));
    let mut client = gateway.connect();
    for (keys, line) in (1..).zip(["INFO", "INFO keyspace", "INFO memory keyspace", "INFO everything"]) {
        assert!(client.run(&format!("SET {keys} v")).is_ok());
        wait_for(line, PATIENCE, || client.run(line).text().contains(&format!("db0:keys={keys},")));
    }
    client.send_raw(b"INFO memory\r\nINFO\r\nPING\r\n").unwrap();
    for part in ["used_memory:", "db0:keys=4,", "PONG"] {
        assert!(client.receive().unwrap().text().contains(part), "{part}");
    }
}

#[test]
fn leaders_of_both_releases_count_the_subscribers_and_keys_for_gateways_of_both() {
    let _serial = serial(seconds(240));
    let former = Some(former_module());
    let mut cluster = calm(Options { size: 2, library: former.clone(), ..Options::default() });
    upgrade(&mut cluster, 1, false);
    cluster.wait_converged();
    let gateways = [former, None].map(|library| ready(Setup { library, ..setup(&cluster.ports()) }));
    let _subscribers = gateways.each_ref().map(|gateway| after(gateway.connect(), "SUBSCRIBE c"));
    for leader in [0, 1] {
        cluster.transfer(leader);
        for gateway in &gateways {
            let mut client = after(gateway.connect(), "SET k v");
            expect(&mut client, "PUBSUB NUMSUB c", "c 2");
            expect(&mut client, "PUBLISH c m", "2");
            wait_for("the keyspace", PATIENCE, || client.run("INFO keyspace").text().contains("db0:keys=1,"));
        }
        let mut follower = cluster.connect(1 - leader);
        wait_for("the list of gateways", PATIENCE, || {
            follower.run("RAFT.STATUS").to_string().contains("GATEWAY")
        });
        expect(&mut follower, "RAFT.HEALTH CLUSTER", "healthy");
    }
}

/// After a hand-over, the former leader no longer counts the subscribers of the other servers. A follower that has not
/// heard of the hand-over still asks the former leader, and must not pass that low count on to its client.
#[test]
fn pubsub_is_not_answered_by_a_former_leader() {
    let _serial = serial(seconds(180));
    let (cluster, [leader, successor, late]) = plain_members();
    let ids = cluster.ids();
    let _subscriber = after(cluster.connect(successor), "SUBSCRIBE c");
    let mut client = cluster.connect(late);
    expect(&mut client, "PUBSUB NUMSUB c", "c 1");

    for other in [leader, successor] {
        cluster.proxy().set(ids[other], ids[late], Fault::Stall);
    }
    let mut admin = after(cluster.connect(leader), &format!("RAFT.TRANSFER_LEADER {}", ids[successor]));
    wait_for("the successor to close its report connection", PATIENCE, || reports_at(&mut admin) <= 1);
    assert_count_waits_until_healed(&cluster, &mut client);
}

/// A leader that is cut off cannot know whether the other servers now report their subscribers to a new leader. Its
/// count may be too low, so its reply must wait for a majority.
#[test]
fn pubsub_is_not_answered_by_a_leader_without_a_majority() {
    let _serial = serial(seconds(180));
    let (cluster, [leader, first, second]) = plain_members();
    let _subscriber = after(cluster.connect(first), "SUBSCRIBE c");
    let mut client = cluster.connect(second);
    expect(&mut client, "PUBSUB NUMSUB c", "c 1");

    cluster.stall_commits(&cluster.ids(), leader);
    assert_count_waits_until_healed(&cluster, &mut client);
}

/// Starts three members with `plain-server=yes`, whose links a test can stall. Returns the cluster and the members'
/// indexes, with the leader first.
fn plain_members() -> (Cluster, [usize; 3]) {
    let module_arguments = vec!["plain-server=yes".into()];
    let mut cluster = calm(Options { proxied: true, module_arguments, ..Options::default() });
    let leader = cluster.leader();
    (cluster, [0, 1, 2].map(|offset| (leader + offset) % 3))
}

fn assert_count_waits_until_healed(cluster: &Cluster, client: &mut Connection) {
    client.send(&["PUBSUB", "NUMSUB", "c"]).unwrap();
    client.set_timeout(seconds(1)).unwrap();
    let early = client.receive();
    assert!(early.is_err(), "a node that may not lead has answered: {early:?}");
    cluster.proxy().heal_all();
    client.set_timeout(seconds(60)).unwrap();
    assert_eq!(words(&client.receive().unwrap()), ["c", "1"]);
}

#[test]
fn answer_beyond_the_leaders_output_limit_keeps_the_gateways_connection() {
    let _serial = serial(seconds(120));
    let server_arguments = Some("--client-output-buffer-limit normal 100kb 0 0".into());
    let cluster = forwarding(Options { size: 1, server_arguments, ..Options::default() });
    let (gateway, mut subscriber) = (ready(setup(&cluster.ports())), cluster.connect(0));
    for number in 0..300 {
        assert!(!subscriber.run(&format!("SUBSCRIBE {number:01000}")).is_error(""));
    }
    assert_eq!(words(&gateway.connect().run("PUBSUB CHANNELS")).len(), 300);
    assert!(!cluster.server_at(0).log_text().contains("output buffer limits"));
}
