//! Arrays and vector sets of Redis 8.8 are compared by their contents, and in a bounded time.

use super::slices::wait_for_agreement;
use super::{compare, stray_module};
use crate::effects::send_all;
use crate::upgrade::released_module;
use cluster::{CALM, Cluster, Options, PATIENCE, fetched_server, seconds, serial, wait_for};

fn options(directory: &tempfile::TempDir, size: usize) -> Options {
    Options {
        size,
        server: Some(fetched_server("redis-8.8")),
        server_arguments: Some(format!("--loadmodule {}", stray_module(directory).display())),
        module_arguments: CALM.iter().chain(&["digest-interval=1"]).map(|it| it.to_string()).collect(),
        ..Options::default()
    }
}

/// Executes a write on one node alone.
fn write_locally(cluster: &Cluster, node: usize, line: &str) {
    let reply = cluster.local(node, &format!("stray.call {line}"));
    assert!(!reply.is_error(""), "{line}: {reply}");
}

#[test]
fn sparse_arrays_are_left_out_of_slices_and_compared_by_a_fork() {
    let _serial = serial(seconds(240));
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::start_with(&options(&directory, 2));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    // The first array is short enough that its digest would finish. So a defect fails the test before a server hangs.
    for (line, skipped) in [("ARSET near 5000 a", 1), ("ARSET far 18446744073709551614 a;EXPIRE far 9999", 2)]
    {
        send_all(&mut cluster.connect(leader), line);
        wait_for_agreement(&cluster, leader);
        assert_eq!(cluster.number(leader, "raft_digest_skipped"), skipped);
    }
    assert!(cluster.server_at(leader).log_text().contains("sparse arrays (1, such as key \"near\""));

    assert!(cluster.connect(leader).run("CONFIG SET raft.digest-interval 0").is_ok());
    let assert_verdict = |expected: &str| {
        let mut reply = String::new();
        wait_for("both digests", PATIENCE, || {
            reply = compare(&cluster, leader).text();
            !reply.contains("no result")
        });
        assert!(reply.contains(expected) && !reply.contains("not compared"), "{reply}");
    };
    for line in ["ARSET far 1800000000000 b", "SET text b"] {
        assert_verdict("2 of 2 nodes agree");
        write_locally(&cluster, follower, line);
        assert_verdict("datasets differ");
        send_all(&mut cluster.connect(leader), line);
    }
}

#[test]
fn slices_compare_the_contents_of_vector_sets_and_arrays() {
    let _serial = serial(seconds(240));
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::start_with(&options(&directory, 2));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(leader);
    for key in ["direction", "attribute", "name", "magnitude"] {
        send_all(&mut connection, &format!("VADD {key} VALUES 2 1 0 a;VADD {key} VALUES 2 0.3 7 z"));
    }
    send_all(&mut connection, "ARINSERT cursor a b");
    wait_for_agreement(&cluster, leader);
    assert_eq!(cluster.number(leader, "raft_digest_skipped"), 0);
    for lines in [
        "VADD direction VALUES 2 0 1 a",
        "VSETATTR attribute a {}",
        "VADD name VALUES 2 1 0 b;VREM name a",
        "VADD magnitude VALUES 2 2 0 a",
        "ARSEEK cursor 7",
    ] {
        lines.split(';').for_each(|line| write_locally(&cluster, follower, line));
        let key = lines.split(' ').nth(1).expect("a key");
        let text = format!("key \"{key}\" of database 0 is changed");
        wait_for(&text, PATIENCE, || cluster.field(leader, "raft_digest_last_difference").ends_with(&text));
        assert_eq!(connection.run(&format!("DEL {key}")).integer(), 1);
    }
}

#[test]
#[ignore = "scripts/checks/upgrade.sh 0.4.0 runs it"]
fn nodes_of_release_0_4_do_not_seem_to_differ() {
    let _serial = serial(seconds(300));
    let directory = tempfile::tempdir().expect("a directory");
    let library = Some(released_module("0.4.0"));
    let mut cluster = Cluster::start_with(&Options { library, ..options(&directory, 3) });
    let (former, upgraded) = (cluster.leader(), cluster.follower());
    send_all(&mut cluster.connect(former), "ARSET dense 0 a;ARSET sparse 5000 a;VADD vectors VALUES 2 1 0 a");
    cluster.server(upgraded).terminate();
    cluster.server(upgraded).upgrade(Some(fetched_server("redis-8.8")), None);
    cluster.restart(upgraded);
    cluster.wait_converged();
    let assert_no_difference = |cluster: &Cluster, leader| {
        wait_for_agreement(cluster, leader);
        let reply = compare(cluster, leader).text();
        assert!(!reply.contains("differ"), "{reply}");
        assert_eq!(cluster.field(leader, "raft_digest_last_difference"), "");
    };
    assert_no_difference(&cluster, former);
    cluster.transfer(upgraded);
    assert_no_difference(&cluster, upgraded);
    // The followers would hang if the leader asked them for this array.
    send_all(&mut cluster.connect(upgraded), "ARSET sparse 1800000000000 a");
    wait_for_agreement(&cluster, upgraded);
}
