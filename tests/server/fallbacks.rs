//! A server that hides what the module can do without. The module says what is lost, and keeps its guarantees.

use crate::certificates::{Authority, settings};
use crate::gateway::{self, forwarding};
use cluster::strict::{Manner, Strict, verify, without_errors};
use cluster::{Cluster, Options, PATIENCE, Setup, free_port, require, seconds, serial, wait_for};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};

/// Each feature, and a part of what `RAFT.STATUS` says without it. `tests/tidy.rs` checks that none is missing.
const FEATURES: [(&str, &str); 11] = [
    ("crashes", "this node lives on"),
    ("error_count", "needs more time"),
    ("expiry_in_pause", "expire during CLIENT PAUSE"),
    ("hello", "HELLO shows"),
    ("idle_time", "keep timeout at 0"),
    ("module_memory", "a write of another module"),
    ("out_of_memory", "exhausts the memory"),
    ("senders", "data commands cost more"),
    ("signals", "a SIGTERM"),
    ("slices", "compared by forks"),
    ("tls_flags", "a TLS client"),
];

fn without<'a>(features: impl IntoIterator<Item = &'a str>) -> Vec<(String, String)> {
    vec![("REDISRAFT_WITHOUT".into(), Vec::from_iter(features).join(","))]
}

fn degraded(cluster: &Cluster) -> BTreeSet<String> {
    let fields = Vec::from_iter((0..cluster.size()).map(|node| cluster.field(node, "raft_server_degraded")));
    fields.iter().flat_map(|field| field.split_terminator(',')).map(str::to_owned).collect()
}

/// Waits until the nodes report these features, and their logs say what is lost.
fn wait_reported(cluster: &Cluster, features: &[&str]) {
    for feature in features {
        wait_for(&format!("a report of {feature}"), PATIENCE, || degraded(cluster).contains(*feature));
    }
    assert_eq!(degraded(cluster).len(), features.len(), "{:?}", degraded(cluster));
    let logs = String::from_iter((0..cluster.size()).map(|node| cluster.server_at(node).log_text()));
    for (feature, loss) in FEATURES.iter().filter(|(feature, _)| features.contains(feature)) {
        assert!(logs.contains(loss), "no log says what is lost without {feature}");
    }
}

#[test]
fn clients_of_a_cluster_with_all_fallbacks_survive_the_death_of_its_leader() {
    let _serial = serial(seconds(300));
    // The other two need a pause and a TLS client.
    let features = FEATURES.map(|(feature, _)| feature).into_iter();
    let features = Vec::from_iter(features.filter(|it| !["expiry_in_pause", "tls_flags"].contains(it)));
    let other_module = format!("--loadmodule {} types", cluster::built::other_module().display());
    let mut cluster = forwarding(Options {
        environment: without(features.clone()),
        module_arguments: vec!["digest-interval=1".into(), "plain-server=yes".into()],
        server_arguments: Some(other_module.clone()),
        ..Options::default()
    });
    let gateway = gateway::ready(Setup {
        environment: without(features.clone()),
        ..gateway::setup(&cluster.ports()).server_arguments(&other_module)
    });
    let mut ports = cluster.ports();
    ports.remove(cluster.leader());
    ports.push(gateway.port());
    let clients = Strict::start(&ports, &[Manner::Plain, Manner::Pipelined, Manner::Blocking]);
    let mut connection = gateway.connect();
    for _ in 0..2 {
        assert!(!connection.run("OTHER.DRAW drawn").is_error(""));
    }
    let drawn = connection.run("OTHER.LIST drawn");
    clients.wait_for_more(50);
    wait_reported(&cluster, &features);
    let leader = cluster.leader();
    assert_eq!(cluster.field(leader, "raft_server_checked"), "no");
    let mut caching = cluster.connect(leader);
    caching.run("HELLO 3");
    assert!(caching.run("CLIENT TRACKING ON").is_error("ERR not supported"));
    assert_eq!(caching.run("EXISTS drawn").integer(), 1);
    wait_for("the status to say what is lost", PATIENCE, || {
        cluster.connect(leader).run("RAFT.STATUS").text().contains("this node lives on")
    });

    let doomed = cluster.ports().iter().position(|port| !ports.contains(port)).expect("the first leader");
    cluster.kill(doomed);
    clients.wait_for_more(50);
    cluster.restart(doomed);
    let accounts = clients.stop("a failover with all fallbacks");
    without_errors(&accounts);
    verify(&mut cluster, &accounts);
    assert_eq!(connection.run("OTHER.LIST drawn"), drawn);
}

#[test]
fn a_key_that_expires_during_a_pause_leaves_the_followers_when_the_pause_ends() {
    let _serial = serial(seconds(120));
    let mut cluster =
        Cluster::start_with(&Options { environment: without(["expiry_in_pause"]), ..Options::default() });
    cluster.calm();
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    require!(cluster::is_native(&mut connection), "a server that can pause");
    assert!(connection.run("MULTI").is_ok());
    connection.run("SET brief value PX 300");
    connection.run("CLIENT PAUSE 60000 WRITE");
    assert_eq!(connection.run("EXEC").array().len(), 2);
    wait_for("the key to expire", PATIENCE, || connection.run("EXISTS brief").integer() == 0);
    wait_reported(&cluster, &["expiry_in_pause"]);
    assert!(connection.run("CLIENT UNPAUSE").is_ok());
    let is_empty = |node| cluster.local(node, "DBSIZE").integer() == 0;
    wait_for("the key to go on all nodes", PATIENCE, || (0..3).all(is_empty));
}

#[test]
fn a_tls_client_gets_its_held_replies_although_the_flags_of_its_connection_are_unknown() {
    let _serial = serial(seconds(120));
    let (authority, port) = (Authority::new(), free_port());
    let mut cluster = Cluster::start_with(&Options {
        size: 1,
        environment: without(["tls_flags"]),
        server_arguments: Some(settings(&authority.issue("node"), port)),
        ..Options::default()
    });
    cluster.serving_leader();
    wait_reported(&cluster, &["tls_flags"]);
    let name = crate::certificates::NAME.try_into().expect("a name");
    let session = rustls::ClientConnection::new(authority.client("client"), name).expect("a session");
    let socket = std::net::TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    let mut stream = rustls::StreamOwned::new(session, socket);
    stream.write_all("INCR counter\r\n".repeat(1000).as_bytes()).expect("the server reads");
    let replies = BufReader::new(stream).lines().take(1000).map(|line| line.expect("a reply"));
    assert!(replies.eq((1..=1000).map(|count| format!(":{count}"))));
}
