//! A subscriber gets each message whose `PUBLISH` was answered, or else is disconnected.

use super::{assert_closed, listen};
use crate::gateway::{ready, setup};
use cluster::{
    CALM, Cluster, Connection, Deployment, Fault, Options, PATIENCE, Server, require, seconds, serial,
    wait_for,
};
use std::io::{BufRead, BufReader, Write};
use std::time::Duration;

/// Starts a cluster in which node 0 leads.
fn start(size: usize, settings: &[&str]) -> Cluster {
    let module_arguments = CALM.iter().chain(settings).map(|it| it.to_string()).collect();
    Cluster::start_with(&Options { size, proxied: true, module_arguments, ..Options::default() })
}

fn start_gateway(cluster: &Cluster) -> Server {
    ready(setup(&[cluster.port(0)]).module_argument("leader-wait-ms=60000"))
}

/// Starts group `a` with one node, group `b` with two nodes, and a gateway to `b`. The array has the ports of `b` and
/// of the gateway.
fn start_groups() -> (Deployment, Server, [u16; 3]) {
    let groups = [Cluster::start(1), start(2, &["follower-proxy=yes"])];
    let gateway = start_gateway(&groups[1]);
    let ports = [groups[1].port(0), groups[1].port(1), gateway.port()];
    (Deployment::of(groups.into()), gateway, ports)
}

fn next_message(subscriber: &mut Connection) -> String {
    subscriber.receive().unwrap().array().last().unwrap().text()
}

#[test]
fn only_a_plain_publish_at_the_leader_is_answered_before_its_commit() {
    let _serial = serial(seconds(180));
    let cluster = start(2, &["leader-wait-ms=60000"]);
    require!(
        cluster.field(0, "raft_server_checked") == "yes",
        "messages that are delivered before their commit"
    );
    let mut subscriber = listen(cluster.port(1), &["SUBSCRIBE news"]);
    let mut forwarded = listen(cluster.port(1), &["PUBLISH other first"]);
    let mut queued = listen(cluster.port(0), &["MULTI", "PUBLISH news queued"]);
    let mut at_leader = listen(cluster.port(0), &["SUBSCRIBE news"]);
    cluster.stall_commits(&cluster.ids(), 0);
    forwarded.send(&["PUBLISH", "news", "forwarded"]).unwrap();
    wait_for("the leader to execute it", PATIENCE, || {
        cluster.connect(0).run("INFO commandstats").text().contains("cmdstat_publish:calls=2,")
    });
    assert_eq!(cluster.connect(0).run("PUBLISH news plain").integer(), 1);
    queued.send(&["EXEC"]).unwrap();
    let early = [&mut forwarded, &mut queued].map(|publisher| {
        publisher.set_timeout(Duration::from_millis(300)).unwrap();
        publisher.receive().ok()
    });
    assert_eq!(early, [None, None]);
    cluster.proxy().heal_all();
    for mut publisher in [forwarded, queued] {
        publisher.set_timeout(PATIENCE).unwrap();
        assert_eq!(publisher.receive().unwrap().text(), "1");
    }
    for subscriber in [&mut subscriber, &mut at_leader] {
        assert_eq!([(); 3].map(|()| next_message(subscriber)), ["forwarded", "plain", "queued"]);
    }
}

#[test]
fn subscriber_of_a_leader_that_is_cut_off_gets_no_forwarded_message_twice() {
    let _serial = serial(seconds(180));
    let cluster = start(3, &["leader-wait-ms=60000"]);
    let mut subscriber = listen(cluster.port(0), &["SUBSCRIBE news"]);
    let mut publisher = listen(cluster.port(1), &["PUBLISH other first"]);
    cluster.isolate(&cluster.ids(), 0, Fault::Cut);
    publisher.send(&["PUBLISH", "news", "once"]).unwrap();
    wait_for("the leader to execute it", PATIENCE, || {
        cluster.connect(0).run("INFO commandstats").text().contains("cmdstat_publish:calls=2,")
    });
    (0..3)
        .for_each(|node| assert!(cluster.connect(node).run("CONFIG SET raft.election-timeout 1500").is_ok()));
    assert!(!publisher.receive().unwrap().is_error(""));
    cluster.proxy().heal_all();
    assert!(!publisher.run("PUBLISH news last").is_error(""));
    // The subscriber may be disconnected instead.
    let messages = std::iter::from_fn(|| Some(subscriber.receive().ok()?.array().last()?.text()));
    let heard = Vec::from_iter(messages.take_while(|message| message != "last"));
    assert!(heard.len() <= 1, "{heard:?}");
}

#[test]
fn a_follower_that_skips_messages_by_a_snapshot_disconnects_its_subscribers() {
    let _serial = serial(seconds(240));
    let cluster = start(3, &["log-keep-size=0", "log-segment-size=65536"]);
    let subscriber = listen(cluster.port(2), &["SUBSCRIBE news"]);
    cluster.isolate(&cluster.ids(), 2, Fault::Cut);
    let mut client = listen(cluster.port(0), &["SET k 1", "PUBLISH news missed", "SET k 2"]);
    let missed = cluster.last_index(0);
    // Only whole segments are purged.
    (0..4).for_each(|_| assert!(client.call(&["SET", "k", &"x".repeat(60_000)]).unwrap().is_ok()));
    wait_for("a compacted log", PATIENCE, || client.run("RAFT.DEBUG COMPACT").is_ok());
    wait_for("a purged log", PATIENCE, || {
        cluster.last_index(0) - cluster.number(0, "raft_log_entries") >= missed
    });
    cluster.proxy().heal_all();
    assert_closed(subscriber, "the subscriber");
}

#[test]
fn a_group_that_has_left_disconnects_subscribers_and_redirects_messages() {
    let _serial = serial(seconds(240));
    let (deployment, _gateway, ports) = start_groups();
    let subscribers = ports.map(|port| listen(port, &["SSUBSCRIBE news"]));
    deployment.order(1, "RAFT.GROUP LEAVE");
    subscribers.into_iter().for_each(|it| assert_closed(it, "a subscriber"));
    for node in 0..2 {
        let mut client = deployment.groups[1].connect(node);
        let reply = client.run("PUBLISH news m");
        assert_eq!(reply.text(), format!("MOVED 5161 127.0.0.1:{}", deployment.groups[0].port(0)));
        assert!(client.run("EVAL redis.call('publish','news','m') 0").is_error("ERR"));
        assert!(client.run("SUBSCRIBE news").is_error("CLUSTERDOWN this group has left"));
        assert_closed(client, "a new subscriber");
    }
}

#[test]
fn subscribers_are_disconnected_if_the_leader_of_another_group_dies_with_their_messages() {
    let _serial = serial(seconds(240));
    let (mut deployment, _gateway, ports) = start_groups();
    let mut subscribers = ports.map(|port| listen(port, &["SUBSCRIBE news"]));
    for forged in ["SPUBLISH __raft_slots__ m", "EVAL redis.call('spublish','__raft_slots__','m') 0"] {
        assert!(deployment.run(1, forged).is_error("ERR groups use the shard channel"));
    }
    deployment.order(0, "PUBLISH news first");
    subscribers.iter_mut().for_each(|it| assert_eq!(next_message(it), "first"));
    deployment.groups[1].server(0).pause();
    deployment.order(0, "EVAL redis.call('publish','news','lost') 0");
    deployment.groups[0].kill(0);
    deployment.groups[1].server(0).resume();
    deployment.groups[0].restart(0);
    subscribers.into_iter().for_each(|it| assert_closed(it, "a subscriber"));
}

#[test]
fn a_new_subscriber_gets_no_message_that_its_node_has_answered_before() {
    let _serial = serial(seconds(240));
    let cluster = start(2, &["follower-proxy=yes", "leader-wait-ms=60000"]);
    let gateway = start_gateway(&cluster);
    for port in [cluster.port(1), gateway.port()].repeat(10) {
        let (mut publisher, mut subscriber) = (listen(port, &[]), listen(port, &["PING"]));
        let (channel, start) = (format!("at-{port}"), std::time::Instant::now());
        publisher.run(&format!("PUBLISH {channel} old"));
        // A node that lags by a second answers `PUBLISH` before it has delivered the message.
        let has_lagged = start.elapsed() >= seconds(1);
        subscriber.run(&format!("SUBSCRIBE {channel}"));
        publisher.run(&format!("PUBLISH {channel} new"));
        assert!(next_message(&mut subscriber) == "new" || has_lagged, "at port {port}");
    }
}

#[test]
fn change_of_subscriptions_waits_for_the_forwarded_commands_before_it() {
    let _serial = serial(seconds(240));
    let cluster = start(2, &["follower-proxy=yes", "leader-wait-ms=60000"]);
    let gateway = start_gateway(&cluster);
    let allow = "ACL SETUSER ann on >secret +@all ~* resetchannels &news";
    (0..2).for_each(|node| assert!(cluster.connect(node).run(allow).is_ok()));
    for port in [cluster.port(1), gateway.port()] {
        let mut client = listen(port, &["PING"]);
        client.send_raw(b"PUBLISH news early\r\nSUBSCRIBE news\r\nPING\r\n").unwrap();
        let replies = [(); 3].map(|()| client.receive().unwrap().text());
        assert_eq!(replies, ["0", "subscribe news 1", "pong "], "at port {port}");
        assert_eq!(cluster.connect(0).run("PUBLISH news late").integer(), 1);
        assert_eq!(next_message(&mut client), "late");
        assert_eq!(client.run("UNSUBSCRIBE").text(), "unsubscribe news 0");

        // With RESP3 a subscriber may publish.
        let mut raw = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
        raw.set_read_timeout(Some(PATIENCE)).unwrap();
        raw.write_all(b"HELLO 3\r\nSUBSCRIBE own\r\nPUBLISH own heard\r\nUNSUBSCRIBE own\r\nECHO end\r\n")
            .unwrap();
        let lines = BufReader::new(raw).lines().map(Result::unwrap).take_while(|line| line != "end");
        let words = Vec::from_iter(lines.filter(|line| line == "heard" || line == "unsubscribe"));
        assert_eq!(words, ["heard", "unsubscribe"], "at port {port}");
    }
    let mut client = listen(cluster.port(1), &["AUTH ann secret"]);
    client.send_raw(b"SET k v\r\nSUBSCRIBE hidden\r\nRAFT.SUBSCRIBE hidden\r\nGET k\r\n").unwrap();
    let replies = [(); 4].map(|()| client.receive().unwrap());
    assert!(replies[1].is_error("NOPERM") && replies[2].is_error("ERR"), "{replies:?}");
    assert_eq!(replies[3].text(), "v");
}
