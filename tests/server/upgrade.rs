//! Rolling upgrades from the last release, or from the one whose module `FORMER_MODULE` names.

mod features;
mod shipped;

use cluster::strict::{Manner, Strict, verify, without_errors};
use cluster::{CALM, Cluster, Options, millis, seconds, serial, wait_for};
use std::path::{Path, PathBuf};
use std::time::Instant;

fn last_release() -> &'static str {
    let last = include_str!("../../RELEASES").lines().last().and_then(|line| line.split(' ').next());
    last.expect("RELEASES ends with a release")
}

pub fn released_module(version: &str) -> PathBuf {
    built(Path::new(env!("CARGO_MANIFEST_DIR")).join("target/released").join(version).join("libredisraft.so"))
}

/// The module of the version that the upgrade begins with.
pub fn former_module() -> PathBuf {
    std::env::var_os("FORMER_MODULE")
        .map_or_else(|| released_module(last_release()), |path| built(path.into()))
}

fn built(module: PathBuf) -> PathBuf {
    module.canonicalize().unwrap_or_else(|error| {
        panic!(
            "{}: {error}; `scripts/checks/upgrade.sh --build` builds the modules of releases",
            module.display()
        )
    })
}

/// Shuts the node down and starts it with the module of today, perhaps at another address.
pub fn upgrade(cluster: &mut Cluster, node: usize, elsewhere: bool) {
    cluster.server(node).terminate();
    cluster.server(node).upgrade(None, None);
    match elsewhere {
        true => cluster.restart_elsewhere(node),
        false => cluster.restart(node),
    }
}

fn wait_field(cluster: &Cluster, node: usize, field: &str, value: &str) {
    wait_for(&format!("{field} of node {node} to be {value}"), seconds(60), || {
        cluster.try_info(node).is_ok_and(|info| info.get(field).is_some_and(|found| found == value))
    });
}

/// The node, which leads, takes itself out; another one is to do it.
fn remove_leader(cluster: &Cluster, node: usize) {
    let id = cluster.id(node);
    wait_for("the leader to remove itself", seconds(90), || {
        let mut connection = cluster.connect(node);
        connection.set_timeout(seconds(60)).expect("a timeout");
        let reply = connection.run(&format!("RAFT.NODE REMOVE {id}"));
        println!("removal of the leader, node {node}: {reply}");
        assert!(reply.is_ok() || reply.text().contains("leads on"), "{reply}");
        reply.is_ok()
    });
    wait_field(cluster, node, "raft_state", "removed");
}

fn join(cluster: &Cluster, node: usize, through: usize) {
    let joined = cluster.join(node, through);
    assert!(joined.is_ok(), "{joined}");
    wait_field(cluster, node, "raft_is_voting", "yes");
}

fn lead(cluster: &mut Cluster, node: usize) {
    let id = cluster.id(node);
    wait_for(&format!("node {node} to lead"), seconds(60), || {
        let leader = cluster.leader();
        leader == node || cluster.connect(leader).run(&format!("RAFT.TRANSFER_LEADER {id}")).is_ok()
    });
    wait_field(cluster, node, "raft_role", "leader");
}

#[test]
fn a_cluster_is_upgraded_node_by_node_and_no_client_notices() {
    let _serial = serial(seconds(400));
    let former = former_module();
    let module_arguments = CALM.map(str::to_string).to_vec();
    let mut cluster =
        Cluster::start_with(&Options { library: Some(former), module_arguments, ..Options::default() });
    lead(&mut cluster, 0);
    // Clients that keep connections to all nodes see those end whose process is replaced.
    let clients = Strict::start(&cluster.ports(), &[Manner::Plain, Manner::Pipelined, Manner::Plain]);
    clients.wait_for_more(200);

    println!("node 1 is upgraded and moves; nodes 0, which leads, and 2 are of the former version");
    upgrade(&mut cluster, 1, true);
    let moved = cluster.port(1).to_string();
    for node in 0..3 {
        wait_for(&format!("node {node} to know where node 1 is"), seconds(60), || {
            let known = cluster.connect(node).run("RAFT.INFO").text();
            known.contains(&format!("port={moved},"))
        });
    }
    clients.wait_for_more(200);

    println!("a leader of the former version is removed, comes back upgraded, and votes");
    remove_leader(&cluster, 0);
    clients.wait_for_more(200);
    println!("a leader of today is removed beside one of the former version, and joins through it");
    lead(&mut cluster, 1);
    remove_leader(&cluster, 1);
    join(&cluster, 1, 2);
    clients.wait_for_more(200);
    upgrade(&mut cluster, 0, false);
    wait_field(&cluster, 0, "raft_state", "removed");
    join(&cluster, 0, 1);

    println!("the last one is upgraded");
    upgrade(&mut cluster, 2, false);
    clients.wait_for_more(200);
    cluster.wait_voting(3);
    let accounts = clients.stop_within("a rolling upgrade", seconds(60));
    without_errors(&accounts);
    verify(&mut cluster, &accounts);
    for node in 0..3 {
        let unknown = cluster.field(node, "raft_rejected_links_bad_frame");
        assert_eq!(unknown, "0", "node {node} was sent what it does not know");
    }
}

#[test]
fn nodes_of_both_versions_forward_to_each_other_and_keep_the_table_of_raft_once() {
    let _serial = serial(seconds(400));
    let former = former_module();
    let module_arguments = CALM.iter().chain(&["follower-proxy=yes"]).map(|word| word.to_string()).collect();
    let mut cluster =
        Cluster::start_with(&Options { library: Some(former), module_arguments, ..Options::default() });
    lead(&mut cluster, 0);
    upgrade(&mut cluster, 1, false);
    cluster.wait_converged();
    let mut connections = [1, 2].map(|node| cluster.connect(node));
    let mut counts = 1..;
    for leader in [0, 1, 0, 1] {
        lead(&mut cluster, leader);
        for connection in &mut connections {
            connection.send_raw(&b"INCR n\r\n".repeat(10)).expect("a connection");
            for count in counts.by_ref().take(10) {
                assert_eq!(connection.receive().expect("a reply").integer(), count);
            }
        }
        if leader == 1 {
            assert_eq!(connections[0].run("RAFT.ONCE c 1 INCR once").integer(), 1);
        }
    }
    upgrade(&mut cluster, 2, false);
    lead(&mut cluster, 2);
    assert_eq!(cluster.connect(2).run("RAFT.ONCE c 1 INCR once").integer(), 1);
    cluster.wait_converged();
    lead(&mut cluster, 0);
    let mut subscribers = [0, 1].map(|node| cluster.connect(node));
    for subscriber in &mut subscribers {
        assert!(subscriber.run("CONFIG SET raft.follower-proxy no").is_ok());
        subscriber.run("SUBSCRIBE c");
    }
    assert_eq!(connections[0].run("PUBLISH c x").integer(), 1);
    assert_eq!(subscribers[1].receive().expect("a message").text(), "message c x");
}

#[test]
fn the_data_of_the_former_version_grows_to_two_groups() {
    let _serial = serial(seconds(120));
    let former = former_module();
    let mut first = Cluster::start_with(&Options { size: 1, library: Some(former), ..Options::default() });
    for line in ["MSET foo 1 bar 2", "RAFT.DEBUG COMPACT", "APPEND foo 0"] {
        assert!(!first.client().run(line).is_error(""), "{line}");
    }
    upgrade(&mut first, 0, false);
    let deployment = cluster::Deployment::of(vec![first, Cluster::start_calm(1)]);
    deployment.order(0, "RAFT.SLOTS BALANCE WAIT");
    assert_eq!([deployment.order(0, "GET bar"), deployment.order(1, "GET foo")], ["2", "10"]);
}

#[test]
fn a_node_goes_back_to_the_former_version_with_what_it_has_stored_meanwhile() {
    let _serial = serial(seconds(400));
    let former = former_module();
    let module_arguments = CALM.map(str::to_string).to_vec();
    let library = Some(former.clone());
    let mut cluster = Cluster::start_with(&Options { library, module_arguments, ..Options::default() });
    lead(&mut cluster, 0);
    upgrade(&mut cluster, 1, false);
    cluster.wait_converged();
    lead(&mut cluster, 1);
    assert_eq!(cluster.client().repeat(&["RPUSH", "list", "in-snapshot"]).integer(), 1);
    assert!(cluster.connect(1).run("RAFT.DEBUG COMPACT").is_ok());
    assert_eq!(cluster.client().repeat(&["RPUSH", "list", "in-log"]).integer(), 2);
    cluster.server(1).terminate();
    cluster.server(1).upgrade(None, Some(former));
    cluster.restart(1);
    cluster.wait_converged();
    lead(&mut cluster, 1);
    assert_eq!(cluster.client().repeat(&["LRANGE", "list", "0", "-1"]).text(), "in-snapshot in-log");
}

#[test]
fn nodes_of_the_former_version_elect_nobody_while_a_shortened_lease_lasts() {
    let _serial = serial(seconds(400));
    let former = former_module();
    let module_arguments = ["read-lease=yes", "election-timeout=4000"].map(str::to_owned).to_vec();
    let mut cluster =
        Cluster::start_with(&Options { library: Some(former), module_arguments, ..Options::default() });
    lead(&mut cluster, 0);
    upgrade(&mut cluster, 1, false);
    cluster.wait_converged();
    assert!(cluster.connect(1).run("CONFIG SET raft.read-lease-ms 1500").is_ok());
    lead(&mut cluster, 1);
    let mut lasts_until = Instant::now();
    wait_for("a lease", seconds(60), || {
        let (asked, left_ms) = (Instant::now(), cluster.number(1, "raft_lease_ms_left"));
        assert!(left_ms <= 1500, "{left_ms}");
        lasts_until = asked + millis(left_ms as u64);
        left_ms > 500
    });
    cluster.kill(1);
    let mut survivors = [0, 2].map(|node| cluster.connect(node));
    wait_for("a write", seconds(60), || {
        survivors.iter_mut().any(|node| node.call(&["SET", "k", "v"]).is_ok_and(|reply| reply.is_ok()))
    });
    assert!(Instant::now() >= lasts_until, "a write was answered during the lease of the dead leader");
}
