//! Servers of several versions in one cluster. The newer ones are fetched by `scripts/servers.sh`; where they are missing the tests
//! say so and pass.

use cluster::{Cluster, Options, PATIENCE, Value, fetched_server, seconds, serial, server_name, wait_for};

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

/// Redis 7.2 stores the number of this command, and Redis 8.8 lowers it to the stream's length. The module does not know
/// that.
fn write_what_versions_execute_differently(cluster: &mut Cluster, key: &str) {
    let mut client = cluster.client();
    client.repeat(&["XADD", key, "1-0", "f", "v"]);
    assert!(client.repeat(&["XGROUP", "CREATE", key, "g", "0", "ENTRIESREAD", "100"]).is_ok());
    assert_eq!(entries_read(&client.repeat(&["XINFO", "GROUPS", key])), "100");
}

fn entries_read(groups: &Value) -> String {
    let text = groups.to_string();
    let rest = text.split_once("entries-read").unwrap_or_else(|| panic!("{text}")).1;
    rest.split(|letter: char| !letter.is_ascii_digit()).find(|it| !it.is_empty()).expect("a number").into()
}

fn start_old(size: usize) -> Cluster {
    let mut cluster = Cluster::start_with(&Options {
        size,
        server: Some(fetched_server("redis-7.2")),
        ..Options::default()
    });
    cluster.calm();
    cluster
}

fn start_upgraded(cluster: &mut Cluster, node: usize) {
    cluster.server(node).upgrade(Some(fetched_server("redis-8.8")), None);
    cluster.server(node).relaunch();
}

/// Waits until the cluster is healthy, and returns the notes of its status on one line.
fn status_when_healthy(cluster: &mut Cluster) -> String {
    let mut status = String::new();
    for node in 0..cluster.size() {
        cluster.server(node).wait_ready();
        wait_for("a healthy cluster", PATIENCE, || {
            status = cluster.connect(node).run("RAFT.STATUS").text();
            status.contains("Healthy: ")
        });
    }
    status.split_whitespace().collect::<Vec<_>>().join(" ")
}

const DOUBT: &str = "has executed writes of redis 7.2.";

/// Redis 8.8.0 would also misread the long element in each snapshot of the old server, and crash at the `XDEL`.
#[test]
fn rolling_upgrade_keeps_what_clients_have_read() {
    let _serial = serial(seconds(240));
    let mut cluster = start_old(3);
    let (leader, long) = (cluster.leader(), "x".repeat(16_378));
    let mut client = cluster.client();
    client.repeat(&["XADD", "jobs", "1-0", "body", &long, "tries", "0"]);
    client.repeat(&["XADD", "jobs", "2-0", "body", "short", "tries", "0"]);
    client.repeat(&["RPUSH", "list", &long, "after"]);
    write_what_versions_execute_differently(&mut cluster, "before");
    for (node, is_killed) in (0..3).filter(|node| *node != leader).zip([false, true]) {
        if is_killed {
            cluster.kill(node)
        } else {
            cluster.server(node).terminate()
        }
        start_upgraded(&mut cluster, node);
        status_when_healthy(&mut cluster);
    }
    write_what_versions_execute_differently(&mut cluster, "meanwhile");
    assert_eq!(client.repeat(&["XDEL", "jobs", "1-0"]).text(), "1");
    // These keys fit into one read of their states. Whether a second read is made depends on the clock.
    assert_eq!(client.repeat(&["EVAL", "for i = 1, 900 do redis.call('SET', i, i) end", "0"]), Value::Nil);
    cluster.server(leader).terminate();
    start_upgraded(&mut cluster, leader);
    let status = status_when_healthy(&mut cluster);
    assert!(!status.contains(DOUBT) && status.contains("16,378 bytes (mended in redis 8.8.5)"), "{status}");
    assert!(cluster.server_at(leader).log_text().contains("redis 8.8.0 has defects that can harm data"));
    cluster.wait_converged();
    for node in 0..3 {
        for key in ["before", "meanwhile"] {
            assert_eq!(entries_read(&cluster.local(node, &format!("XINFO GROUPS {key}"))), "100", "{key}");
        }
        assert_eq!(cluster.local(node, "LINDEX list 1").text(), "after");
    }
}

#[test]
fn cluster_that_is_stopped_and_started_on_another_server_keeps_what_clients_have_read() {
    let _serial = serial(seconds(240));
    for size in [1, 3] {
        let mut cluster = start_old(size);
        write_what_versions_execute_differently(&mut cluster, "key");
        (0..size).for_each(|node| cluster.server(node).terminate());
        (0..size).for_each(|node| start_upgraded(&mut cluster, node));
        assert!(!status_when_healthy(&mut cluster).contains(DOUBT));
        cluster.wait_converged();
        for node in 0..size {
            assert_eq!(
                entries_read(&cluster.local(node, "XINFO GROUPS key")),
                "100",
                "node {node} of {size}"
            );
        }
    }
}

#[test]
fn cluster_that_is_killed_starts_on_another_server_and_says_what_it_cannot_know() {
    let _serial = serial(seconds(240));
    let mut cluster = start_old(3);
    write_what_versions_execute_differently(&mut cluster, "key");
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| start_upgraded(&mut cluster, node));
    wait_for("the note", PATIENCE, || status_when_healthy(&mut cluster).contains(DOUBT));
    assert_eq!(entries_read(&cluster.client().repeat(&["XINFO", "GROUPS", "key"])), "1");
}
