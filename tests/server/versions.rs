//! Servers of several versions in one cluster. The newer ones are fetched by `scripts/servers.sh`; where they are missing the tests
//! say so and pass.

use cluster::{Cluster, Options, Value, fetched_server, seconds, serial, server_name, wait_for};

fn hand_over(cluster: &mut Cluster, node: usize) {
    let (id, leader) = (cluster.id(node), cluster.leader());
    let reply = cluster.connect(leader).run(&format!("RAFT.TRANSFER_LEADER {id}"));
    println!("leadership to node {node}: {reply}");
}

/// Redis 8.8 replicates `HINCRBYFLOAT` as a command that is unknown below 8.0, where it ends the server.
#[test]
fn a_newer_server_leads_only_where_no_older_one_can() {
    let _serial = serial(seconds(240));
    let new = fetched_server("redis-8.8");
    let server = (!server_name().starts_with("redis-7.")).then(|| fetched_server("redis-7.2"));
    let mut cluster = Cluster::start_with(&Options { server, ..Options::default() });
    for node in [0, 1] {
        cluster.server(node).terminate();
        cluster.server(node).upgrade(Some(new.clone()), None);
        cluster.restart(node);
    }
    cluster.wait_voting(3);
    let line = |cluster: &Cluster, of: usize| {
        let (id, text) = (cluster.id(of), cluster.connect(2).run("RAFT.INFO").text());
        text.lines().find(|line| line.contains(&format!(":id={id},"))).unwrap_or_default().to_string()
    };
    wait_for("node 2 to know the servers of all", seconds(30), || {
        line(&cluster, 0).contains("server=redis 8.8.") && line(&cluster, 2).contains("server=redis 7.")
    });
    wait_for("the old server to lead", seconds(60), || cluster.find_leader() == Some(2));
    hand_over(&mut cluster, 0);
    wait_for("the old server to lead again", seconds(60), || cluster.find_leader() == Some(2));
    for number in 1..=20 {
        let added = cluster.client().run("HINCRBYFLOAT h f 1.5");
        assert_eq!(added, Value::Bulk(format!("{}", f64::from(number) * 1.5).into_bytes()));
    }
    cluster.wait_converged();

    println!("the old one is down: a new one leads, and serves");
    cluster.kill(2);
    let leader = cluster.leader();
    assert_ne!(leader, 2);
    assert!(cluster.client().run("SET k v").is_ok());
    wait_for("the leader to say what that means", seconds(30), || {
        cluster.server_at(leader).log_text().contains("may not know commands that this leader's redis 8.8")
    });
    cluster.restart(2);
    wait_for("the old server to lead", seconds(60), || cluster.find_leader() == Some(2));
    cluster.wait_converged();
}
