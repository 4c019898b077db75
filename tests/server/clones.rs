//! Clones, which start from copies of the nodes' directories beside the originals, and nodes that are heard only one
//! way.

use cluster::damage::raftlog_tool;
use cluster::load::Load;
use cluster::{Cluster, Fault, Options, Server, Setup, free_port, seconds, serial, wait_for};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

const PATIENCE: Duration = Duration::from_secs(90);

pub fn options() -> Options {
    Options { module_arguments: vec!["log-segment-size=65536".into()], ..Options::default() }
}

/// What a snapshot of the node's volume holds.
pub fn volume_of(server: &mut Server) -> TempDir {
    let (volume, is_running) = (tempfile::tempdir().expect("a directory"), server.is_running());
    if is_running {
        server.pause();
    }
    let copied = Command::new("cp").arg("-a").arg(server.directory().join(".")).arg(volume.path()).status();
    assert!(copied.expect("cp runs").success());
    if is_running {
        server.resume();
    }
    volume
}

pub fn start_on(volume: &TempDir) -> Server {
    Server::start(Setup::with_module().module_argument("log-segment-size=65536").directory(volume.path()))
}

fn wait_health(server: &Server, text: &str) {
    wait_for(&format!("RAFT.HEALTH to say: {text}"), PATIENCE, || {
        let health = server.connect().run("RAFT.HEALTH").text();
        health.contains(text)
    });
}

fn wait_recognised(copy: &Server) {
    wait_health(copy, "and this one is a copy");
    assert!(copy.log_text().contains("two processes have id"));
    assert_eq!(copy.field("raft_leader_id"), "-1");
}

fn wait_reported(cluster: &Cluster, node: usize) {
    let report = format!("two processes have id {}", cluster.id(node));
    wait_for(&report, PATIENCE, || cluster.field(node, "raft_duplicate_id").starts_with(&report));
    assert!(cluster.server_at(node).log_text().contains(&report));
}

pub fn assert_nobody_moved(cluster: &Cluster) {
    for node in 0..cluster.size() {
        let log = cluster.server_at(node).log_text();
        assert!(!log.contains(" moves to ") && !log.contains(" has moved "), "{log}");
    }
}

/// Waits until all nodes have `node` at its present port.
fn wait_found(cluster: &mut Cluster, node: usize) {
    let port = format!("port={},", cluster.port(node));
    for asked in cluster.running() {
        wait_for("the new address", PATIENCE, || {
            cluster.connect(asked).run("RAFT.INFO").text().contains(&port)
        });
    }
}

#[test]
fn clones_of_all_nodes_harm_nobody_and_become_a_cluster_of_their_own() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start_with(&options());
    assert!(cluster.client().run("SET before 1").is_ok());
    cluster.wait_converged();
    let load = Load::start(&cluster.ports(), 2);
    load.wait_for_more(50);
    let volumes = [0, 1, 2].map(|node| volume_of(cluster.server(node)));
    load.wait_for_more(50);

    println!("the copies start while a member is down");
    let down = cluster.leader();
    cluster.kill(down);
    let mut copies = volumes.each_ref().map(start_on);
    copies.iter().for_each(wait_recognised);
    load.wait_for_more(50);

    println!("the original restarts, and then the copies");
    cluster.running().into_iter().for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    load.wait_for_more(50);
    for copy in &mut copies {
        copy.kill();
        copy.restart();
    }
    copies.iter().for_each(wait_recognised);
    (0..3).for_each(|node| wait_reported(&cluster, node));
    (0..3).for_each(|node| wait_health(cluster.server_at(node), "ready"));

    let addresses = copies.each_ref().map(|copy| copy.address().to_string()).join(" ");
    let refusal = copies[0].connect().run(&format!("RAFT.CLUSTER RELOCATE {addresses} FORCE")).text();
    assert!(refusal.contains("A copy must not be relocated"), "{refusal}");

    println!("the steps of docs/copies.md");
    copies.iter_mut().for_each(Server::kill);
    let logs = volumes.each_ref().map(|volume| volume.path().join("raftlog"));
    let recovered = raftlog_tool(&["recover", "--single", "--apply", logs[0].to_str().expect("text")]);
    assert_eq!(recovered.status.code(), Some(6), "{recovered:?}");
    copies[0].restart();
    copies[0].wait_leading();
    let join = format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", copies[0].port());
    for (copy, log) in copies.iter_mut().zip(&logs).skip(1) {
        std::fs::remove_dir_all(log).expect("the copied log");
        copy.restart();
        assert!(copy.connect().run(&join).is_ok());
    }
    copies.iter().for_each(|copy| wait_health(copy, "ready"));
    let mut staging = cluster::Client::new(copies.iter().map(Server::port).collect());
    assert_eq!(staging.run("GET before").text(), "1");
    assert!(staging.run("SET before 2").is_ok());
    assert_ne!(copies[0].field("raft_dbid"), cluster.field(0, "raft_dbid"));

    assert_eq!(cluster.client().run("GET before").text(), "1");
    assert_nobody_moved(&cluster);
    cluster.finish(load);
}

/// A cloned machine keeps `raft.addr`, which still leads to the original.
#[test]
fn clone_that_announces_the_address_of_its_original_harms_nobody() {
    let _serial = serial(seconds(240));
    let mut cluster = Cluster::start_with(&options());
    let load = Load::start(&cluster.ports(), 2);
    let node = cluster.leader();
    let volume = volume_of(cluster.server(node));
    let mut setup = Setup::with_module().directory(volume.path());
    let (address, listen) =
        (format!("addr=127.0.0.1:{}", cluster.port(node)), format!("peer-listen=127.0.0.1:{}", free_port()));
    setup.module = Some(vec![address, listen]);
    let copy = Server::start(setup);
    wait_recognised(&copy);
    wait_reported(&cluster, node);
    assert!(copy.connect().run("SET copy 1").is_error("CLUSTERDOWN"));
    load.wait_for_more(50);
    cluster.finish(load);
}

#[test]
fn the_old_unit_of_a_node_that_has_moved_harms_nobody() {
    let _serial = serial(seconds(240));
    let mut cluster = Cluster::start_with(&options());
    let (node, lagging, port) = (2, 1, free_port());
    let load = Load::start(&[cluster.port(0), cluster.port(lagging), port], 2);
    load.wait_for_more(50);
    cluster.kill(node);
    let (volume, setup) = (volume_of(cluster.server(node)), cluster.server(node).setup().clone());
    println!("the node moves while another is down, so that no majority is there without it");
    cluster.kill(lagging);
    cluster.server(node).move_to(port);
    cluster.restart(node);
    wait_found(&mut cluster, node);
    load.wait_for_more(50);

    println!("the old unit comes back together with the member that knows nothing of the move");
    let old = Server::start(setup.directory(volume.path()));
    cluster.restart(lagging);
    wait_recognised(&old);
    wait_reported(&cluster, node);
    wait_found(&mut cluster, node);
    load.wait_for_more(50);
    cluster.finish(load);
}

#[test]
fn during_an_upgrade_a_clone_harms_nobody_and_nodes_of_both_releases_move() {
    let _serial = serial(seconds(300));
    let library = Some(crate::upgrade::former_module());
    let mut cluster = Cluster::start_with(&Options { library, ..options() });
    let ports = [free_port(), free_port()];
    let load = Load::start(&[&cluster.ports()[..], &ports].concat(), 2);
    let volume = volume_of(cluster.server(0));
    let copy = start_on(&volume);
    wait_recognised(&copy);
    cluster.kill(0);
    cluster.server(0).upgrade(None, None);
    cluster.restart(0);
    wait_reported(&cluster, 0);
    load.wait_for_more(50);
    assert_nobody_moved(&cluster);
    drop(copy);
    wait_for("the copy to be forgotten", PATIENCE, || cluster.field(0, "raft_duplicate_id").is_empty());
    for (mover, leader) in [(0, 1), (1, 0)] {
        let transfer = format!("RAFT.TRANSFER_LEADER {}", cluster.id(leader));
        wait_for("the leader", PATIENCE, || {
            let present = cluster.leader();
            present == leader || cluster.connect(present).run(&transfer).is_ok()
        });
        cluster.kill(mover);
        cluster.server(mover).move_to(ports[mover]);
        cluster.restart(mover);
        wait_found(&mut cluster, mover);
    }
    cluster.finish(load);
}

#[test]
fn a_node_that_is_reached_and_reaches_nobody_is_not_ready() {
    let _serial = serial(seconds(240));
    let mut cluster = Cluster::start_proxied_with_timeout(2000);
    let (ids, leader) = (cluster.ids(), cluster.leader());
    let (node, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let unreached = "but does not reach its port for peers";
    for (to, fault, restarts) in [(vec![leader, other], Fault::Cut, true), (vec![other], Fault::Stall, false)]
    {
        wait_health(cluster.server_at(node), "ready");
        to.iter().for_each(|to| cluster.proxy().set(ids[node], ids[*to], fault));
        if restarts {
            cluster.kill(node);
            cluster.restart(node);
        }
        wait_health(cluster.server_at(node), unreached);
        [leader, other].into_iter().for_each(|sound| wait_health(cluster.server_at(sound), "ready"));
        cluster.proxy().heal_all();
    }
    wait_health(cluster.server_at(node), "ready");
}
