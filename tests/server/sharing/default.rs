//! What a cluster shares if nobody sets `raft.share-config`.

use super::{arguments, log_in, ok, setting, users, wait_field};
use cluster::{Cluster, Options, PATIENCE, seconds, serial, wait_for};

/// Without this argument the harness would turn sharing off.
const DEFAULT: &str = "share-config=auto";

#[test]
fn new_cluster_shares_its_users() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&Options {
        size: 2,
        module_arguments: arguments(&[DEFAULT]),
        server_arguments: Some("--user leaver on >gone ~* +@all".into()),
        ..Options::default()
    });
    let mut admin = cluster.connect(1);
    assert_eq!(admin.run("ACL DELUSER leaver").integer(), 1);
    ok(&mut admin, "CONFIG SET requirepass new");
    cluster.kill(1);
    cluster.restart(1);
    for server in [0, 1].map(|node| cluster.server_at(node)) {
        assert!(log_in(server, "leaver gone").is_none() && server.connect().run("PING").is_error("NOAUTH"));
    }
}

#[test]
fn cluster_that_has_never_shared_keeps_the_users_of_each_node_through_restarts_and_joins() {
    let _serial = serial(seconds(120));
    let mut cluster = super::start(2, &[]);
    let joiner = cluster.grow();
    for node in [1, joiner] {
        cluster.kill(node);
        let given = cluster.server_at(node).setup().module.iter().flatten().cloned();
        let given = given.chain([DEFAULT.to_string()]).collect();
        cluster.server(node).set_module_arguments(given);
        cluster.restart(node);
    }
    assert!(cluster.join(joiner, 0).is_ok());
    for node in [1, joiner] {
        wait_for("the warning", PATIENCE, || {
            cluster.server_at(node).log_text().contains("has its own users")
        });
        ok(&mut cluster.connect(node), &format!("ACL SETUSER of-{node}"));
    }
    for node in [1, joiner] {
        wait_field(&cluster, node, "raft_config_shared", "no");
        assert_eq!(users(&mut cluster.connect(node)), ["default", &format!("of-{node}")]);
        assert_eq!(setting(&mut cluster.connect(node), "raft.share-config"), "auto");
    }
}
