//! Clusters whose members all start at new addresses.

use crate::advice::{paste, start_gateway, start_sharing, wait_reply};
use crate::clones::{assert_nobody_moved, options, start_on, volume_of};
use cluster::{Cluster, Server, free_port, seconds, serial};

fn addresses(cluster: &Cluster) -> String {
    (0..cluster.size())
        .map(|node| cluster.server_at(node).address().to_string())
        .collect::<Vec<_>>()
        .join(",")
}

/// Kills all nodes, and starts the first `count` on new ports.
fn move_all(cluster: &mut Cluster, count: usize) {
    for node in 0..cluster.size() {
        cluster.kill(node);
        cluster.server(node).move_to(free_port());
    }
    for node in 0..count {
        cluster.restart(node);
        wait_moved(cluster.server_at(node));
    }
}

fn wait_moved(server: &Server) {
    wait_reply(server, "RAFT.HEALTH", "has moved from");
    wait_reply(server, "INFO raft", "raft_state:up");
}

fn relocate(server: &Server, arguments: &str) {
    paste(&[format!("redis-cli -p {} RAFT.CLUSTER RELOCATE {arguments}", server.port())], "RELOCATE");
}

#[test]
fn printed_command_brings_the_same_cluster_back_at_new_addresses() {
    let _serial = serial(seconds(300));
    let mut cluster = start_sharing();
    for line in ["SET early 1", "ACL SETUSER ann on nopass +@all", "ACL SETUSER bob on nopass +raft.cluster"]
    {
        wait_reply(cluster.server_at(0), line, "OK");
    }
    wait_reply(cluster.server_at(1), "RAFT.DEBUG COMPACT", "OK");
    assert!(cluster.client().run("SET late 2").is_ok());
    cluster.wait_converged();
    let (gateway, identity) =
        (start_gateway(cluster.server_at(0)), (cluster.ids(), cluster.field(0, "raft_dbid")));
    move_all(&mut cluster, 3);

    let (asked, set_seeds) = (cluster.server_at(1), format!("CONFIG SET raft.seeds {}", addresses(&cluster)));
    wait_reply(asked, "RAFT.CLUSTER RELOCATE", "name the new host:port");
    wait_reply(asked, "RAFT.CLUSTER RELOCATE host", "'host' is not an address");
    wait_reply(asked, &set_seeds, "OK");
    for (user, reason) in [("ann", "log in as default"), ("bob", "'raft.node'")] {
        let mut connection = asked.connect();
        assert!(connection.run(&format!("AUTH {user} any")).is_ok());
        let refusal = connection.run("RAFT.CLUSTER RELOCATE");
        assert!(refusal.is_error("NOPERM") && refusal.text().contains(reason), "{refusal}");
    }
    paste(&wait_reply(asked, "RAFT.STATUS", "RELOCATE"), "RELOCATE");
    wait_reply(asked, "RAFT.CLUSTER relocate", "needs no relocation");
    wait_reply(&gateway, "RAFT.STATUS", "run CONFIG SET raft.seeds");
    wait_reply(&gateway, &set_seeds, "OK");
    wait_reply(&gateway, "MGET early late", "1 2");

    println!("the next restart needs no command");
    cluster.wait_converged();
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    wait_reply(cluster.server_at(0), "RAFT.HEALTH CLUSTER", "healthy");
    assert_eq!((cluster.ids(), cluster.field(0, "raft_dbid")), identity);
}

#[test]
fn majority_relocates_with_force_and_the_last_member_follows_later() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start_with(&options());
    cluster.wait_converged();
    move_all(&mut cluster, 2);
    let all = addresses(&cluster);
    wait_reply(cluster.server_at(0), &format!("RAFT.CLUSTER RELOCATE {all}"), "add FORCE");
    relocate(cluster.server_at(0), &format!("{all} force"));
    wait_reply(cluster.server_at(0), "RAFT.STATUS", "ONE MORE FAILURE");
    cluster.restart(2);
    wait_moved(cluster.server_at(2));
    relocate(cluster.server_at(2), &all);
    wait_reply(cluster.server_at(2), "RAFT.HEALTH CLUSTER", "healthy");
}

#[test]
fn clones_that_are_relocated_by_mistake_leave_the_original_alone() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start_with(&options());
    assert!(cluster.client().run("SET owner original").is_ok());
    cluster.wait_converged();
    (0..3).for_each(|node| cluster.kill(node));
    let volumes = [0, 1, 2].map(|node| volume_of(cluster.server(node)));
    let mut copies = volumes.each_ref().map(start_on);
    copies.iter().for_each(wait_moved);
    relocate(&copies[0], &copies.each_ref().map(|copy| copy.address().to_string()).join(" "));
    assert!(cluster::Client::new(copies.iter().map(Server::port).collect()).run("SET owner copy").is_ok());
    for copy in &copies {
        wait_reply(copy, "RAFT.DEBUG EXEC GET owner", "copy");
    }

    (0..3).for_each(|node| cluster.restart(node));
    copies.iter_mut().for_each(Server::kill);
    copies.iter_mut().for_each(Server::restart);
    wait_reply(&copies[0], "RAFT.HEALTH CLUSTER", "healthy");
    cluster.wait_converged();
    assert_eq!(cluster.client().run("GET owner").text(), "original");
    assert_nobody_moved(&cluster);
}
