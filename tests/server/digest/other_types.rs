//! Vector sets and the servers' newer types are compared by their contents, and in a bounded time.

use super::slices::{has_reported, wait_for_agreement};
use super::{compare, stray_module};
use crate::effects::send_all;
use crate::newer_commands::has_command;
use crate::upgrade::former_module;
use cluster::{CALM, Cluster, Options, PATIENCE, fetched_server, require, seconds, serial, wait_for};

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
        wait_for(&text, PATIENCE, || has_reported(&cluster, leader, &text));
        assert_eq!(connection.run(&format!("DEL {key}")).integer(), 1);
    }
}

#[test]
fn slices_and_forks_compare_bitmaps_path_hashes_and_hashes_with_templates() {
    let _serial = serial(seconds(240));
    let (fill, strays): (_, &[_]) = match (has_command("bless"), has_command("phset")) {
        (true, _) => (
            "CONFIG SET bitmap-default-roaring yes;SETBIT bits 4000000000 1;HIMPORT PREPARE p a b;HIMPORT SET shaped p 1 2;\
             SET blessed v;SADDEX members EX 900 MEMBERS 1 a",
            &[
                ("bits", "SETBIT bits 7 1"),
                ("shaped", "HSET shaped b 3"),
                ("blessed", "BLESS SET blessed NO-EVICT"),
            ],
        ),
        (_, true) => ("PHSET paths /a FIELDS 1 f 1", &[("paths", "PHSET paths /a FIELDS 1 f 2")]),
        _ => ("", &[]),
    };
    require!(!strays.is_empty(), "bitmaps or path hashes");
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::start_with(&Options { server: None, ..options(&directory, 2) });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(leader);
    send_all(&mut connection, fill);
    wait_for_agreement(&cluster, leader);
    assert_eq!(cluster.number(leader, "raft_digest_skipped"), 0);
    for (key, line) in strays {
        write_locally(&cluster, follower, line);
        let text = format!("key \"{key}\" of database 0 is changed");
        wait_for(&text, PATIENCE, || has_reported(&cluster, leader, &text));
        assert_eq!(connection.run(&format!("DEL {key}")).integer(), 1);
    }
    assert!(connection.run("CONFIG SET raft.digest-interval 0").is_ok());
    send_all(&mut connection, fill);
    let verdict_is =
        |expected| wait_for(expected, PATIENCE, || compare(&cluster, leader).text().contains(expected));
    verdict_is("2 of 2 nodes agree");
    write_locally(&cluster, follower, strays[0].1);
    verdict_is("datasets differ");
}

#[test]
fn nodes_of_both_releases_do_not_seem_to_differ() {
    let _serial = serial(seconds(300));
    let directory = tempfile::tempdir().expect("a directory");
    let library = Some(former_module());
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
