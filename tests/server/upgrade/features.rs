//! Shared users and settings, backups, witnesses, groups, comparisons and receipts between nodes of both releases.

use super::{former_module, upgrade};
use crate::backups::{back_up, load_export};
use crate::digest::slices::{counters, wait_for_agreement};
use crate::forwarding_select::{expect_of_two_databases, send_to_two_databases};
use crate::restore::{next_second, restore};
use crate::sharing::{log_in, users};
use crate::sites::{WITNESS, start_with_witness};
use cluster::load::Load;
use cluster::{CALM, Cluster, Deployment, Options, PATIENCE, Setup, require, seconds, serial, wait_for};

fn former(size: usize, arguments: &[&str]) -> Options {
    let module_arguments =
        CALM.iter().chain(&["leader-wait-ms=60000"]).chain(arguments).map(|it| it.to_string());
    Options {
        size,
        library: Some(former_module()),
        module_arguments: module_arguments.collect(),
        ..Options::default()
    }
}

#[track_caller]
fn order(cluster: &Cluster, node: usize, line: &str) -> String {
    let reply = cluster.connect(node).run(line);
    assert!(!reply.is_error(""), "{line} at node {node}: {reply}");
    reply.text()
}

/// Writes until the leader has purged all entries that it had before.
fn purge(cluster: &Cluster, leader: usize) {
    let last = cluster.last_index(leader);
    wait_for("the log to be purged", PATIENCE, || {
        order(cluster, leader, &format!("SET filler {}", "x".repeat(70_000)));
        cluster.connect(leader).run("RAFT.DEBUG COMPACT");
        let info = cluster.info(leader);
        let [end, count] =
            ["raft_current_index", "raft_log_entries"].map(|it| info[it].parse::<i64>().unwrap());
        end - count > last
    });
}

#[test]
fn users_and_settings_pass_between_the_versions_in_entries_and_snapshots() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&former(3, &["share-config=yes", "log-segment-size=64kb"]));
    order(&cluster, 0, "ACL SETUSER user-of-1 on >secret +ping");
    upgrade(&mut cluster, 1, false);
    // The follower asks a leader of the other version. Node 2 is of that version too, and gets a snapshot.
    for (leader, follower) in [(1, 0), (0, 1)] {
        cluster.wait_converged();
        cluster.transfer(leader);
        cluster.kill(2);
        let mut open = log_in(cluster.server_at(leader), &format!("user-of-{leader} secret")).unwrap();
        order(&cluster, follower, &format!("ACL SETUSER user-of-{follower} on >secret +ping"));
        order(&cluster, follower, &format!("ACL DELUSER user-of-{leader}"));
        order(&cluster, follower, &format!("CONFIG SET maxmemory-samples 1{leader}"));
        assert!(open.call(&["PING"]).is_err(), "a deleted user stays connected");
        purge(&cluster, leader);
        cluster.server(2).upgrade(None, (follower == 0).then(former_module));
        cluster.restart(2);
        cluster.wait_converged();
        assert_ne!(cluster.field(2, "raft_snapshots_received"), "0");
        for node in 0..3 {
            wait_for(&format!("the users and settings of node {node}"), PATIENCE, || {
                users(&mut cluster.connect(node)) == ["default".into(), format!("user-of-{follower}")]
                    && order(&cluster, node, "CONFIG GET maxmemory-samples").ends_with(&format!(" 1{leader}"))
            });
        }
    }
}

#[test]
fn both_versions_share_a_directory_of_backups_and_restore_each_others() {
    let _serial = serial(seconds(120));
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().to_str().unwrap();
    let mut cluster = Cluster::start_with(&former(2, &[&format!("backup-dir={directory}")]));
    upgrade(&mut cluster, 1, false);
    for (leader, follower) in [(0, 1), (1, 0)] {
        cluster.wait_converged();
        cluster.transfer(leader);
        order(&cluster, leader, &format!("RPUSH list saved-by-{leader}"));
        let backup = back_up(cluster.server_at(leader));
        order(&cluster, leader, "RPUSH list discarded");
        restore(&cluster, follower, &format!("RAFT.RESTORE BACKUP {backup}"), &["overwritten: 1"]);
    }
    order(&cluster, 1, "RPUSH list last");
    let second = next_second() as i64;
    wait_for("the entries to be saved", PATIENCE, || cluster.number(1, "raft_backup_covered_time") >= second);
    for node in 0..2 {
        let info = cluster.info(node);
        assert_eq!(
            [&info["raft_backup_failure"], &info["raft_backup_unusable_files"]],
            ["", "0"],
            "node {node}"
        );
    }
    drop(cluster);
    let (_home, plain) = load_export(Setup::plain(), &["--all", directory]);
    assert_eq!(plain.connect().run("LRANGE list 0 -1").text(), "saved-by-0 saved-by-1 last");
}

#[test]
fn witness_votes_and_passes_its_snapshot_on_beside_the_other_version() {
    let _serial = serial(seconds(120));
    let (module_arguments, library) = (vec!["log-segment-size=64kb".into()], Some(former_module()));
    let mut cluster = start_with_witness(Options { module_arguments, library, ..Options::default() });
    for (has_data, lags) in [(0, 1), (1, 0)] {
        // First the witness alone is upgraded, and then all but the witness.
        for node in 0..3 {
            let module = ((node == WITNESS) != (has_data == 0)).then(former_module);
            cluster.kill(node);
            cluster.server(node).upgrade(None, module);
        }
        [has_data, WITNESS].into_iter().for_each(|node| cluster.restart(node));
        cluster.server_at(has_data).wait_leading();
        cluster.calm();
        order(&cluster, has_data, &format!("RPUSH list by-{has_data}"));
        purge(&cluster, has_data);
        wait_for("the witness to fetch a snapshot", PATIENCE, || {
            cluster.connect(WITNESS).run("RAFT.DEBUG COMPACT").is_ok()
        });
        order(&cluster, WITNESS, "CONFIG SET raft.election-timeout 1000");
        cluster.kill(has_data);
        cluster.restart(lags);
        cluster.server_at(lags).wait_leading();
        assert_ne!(cluster.field(lags, "raft_snapshots_received"), "0");
    }
    assert_eq!(cluster.client().run("LRANGE list 0 -1").text(), "by-0 by-1");
}

#[test]
fn slots_users_and_messages_move_between_groups_of_both_versions() {
    let _serial = serial(seconds(120));
    let options = former(1, &["share-config=yes", "move-pause=60000"]);
    let groups = [options.clone(), Options { library: None, ..options }].map(|it| Cluster::start_with(&it));
    let all = Deployment::of(groups.into());
    let values = [
        ("SET text v PXAT 9999999999999", "PEXPIRETIME text", "9999999999999"),
        ("XADD stream 5-1 f v", "XRANGE stream - +", "5-1 f v"),
        ("RAFT.ONCE client 1 INCR count", "RAFT.ONCE client 1 INCR count", "1"),
    ];
    values.iter().for_each(|(write, ..)| drop(all.order(0, write)));
    let load = Load::start(&all.ports(), 2);
    for (from, to) in [(0, 1), (1, 0)] {
        load.wait_for_more(20);
        all.order(from, &format!("RAFT.SLOTS MOVE 0-16383 TO {} WAIT", Deployment::name(to)));
        all.wait_settled();
        values.iter().for_each(|(_, read, reply)| assert_eq!(all.order(to, read), *reply));

        all.order(from, &format!("ACL SETUSER user-of-{from} on >secret +ping"));
        assert!(log_in(all.groups[to].server_at(0), &format!("user-of-{from} secret")).is_some());
        let mut subscriber = all.groups[to].connect(0);
        subscriber.run("SUBSCRIBE news");
        all.order(from, "PUBLISH news hello");
        assert_eq!(subscriber.receive().unwrap().text(), "message news hello");
    }
    load.wait_for_more(20);
    all.groups[0].verify(&load.stop());
}

#[test]
fn both_versions_compute_the_same_digests_without_a_fork() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&former(2, &["digest-interval=1"]));
    require!(cluster.field(0, "raft_server_checked") == "yes", "slices");
    let values = "SET text v;SET expiring 12 PXAT 9999999999999;RPUSH list a 1;SADD set a 1;ZADD ranks 1.5 a 2 b;\
                  HSET hash f v g 1;XADD stream 5-1 f v";
    values.split(';').for_each(|line| drop(order(&cluster, 0, line)));
    upgrade(&mut cluster, 1, false);
    for leader in [0, 1] {
        cluster.wait_converged();
        cluster.transfer(leader);
        wait_for_agreement(&cluster, leader);
        let before = counters(&cluster, leader);
        wait_for_agreement(&cluster, leader);
        assert_eq!(counters(&cluster, leader), before);
        assert_eq!(cluster.field(leader, "raft_digest_last_difference"), "");
    }
}

#[test]
fn a_worker_gets_its_job_from_the_receipt_of_a_dead_leader_of_the_other_version() {
    let _serial = serial(seconds(240));
    for upgraded in [0, 1] {
        let mut cluster =
            Cluster::start_with(&Options { proxied: true, ..former(3, &["follower-proxy=yes"]) });
        upgrade(&mut cluster, upgraded, false);
        cluster.wait_converged();
        cluster.transfer(0);
        // Release 0.6.0 asks for receipts only once it knows the protocol version of every member.
        wait_for("the links of the worker's node", PATIENCE, || {
            !order(&cluster, 1, "RAFT.INFO").contains("state=disconnected")
        });
        wait_for("a forwarded write", PATIENCE, || cluster.connect(1).run("SET a 1").is_ok());
        let mut worker = cluster.connect(1);
        worker.send(&["BLPOP", "jobs", "0"]).expect("sent");
        cluster.wait_blocked(0, 1);
        cluster.wait_converged();
        cluster.stall_commits(&cluster.ids(), 0);
        let (mut producer, last) = (cluster.connect(0), cluster.number(0, "raft_current_index"));
        producer.send(&["RPUSH", "jobs", "job"]).expect("sent");
        wait_for("the entry of the pop", PATIENCE, || cluster.number(1, "raft_current_index") > last);
        cluster.kill(0);
        assert_eq!(worker.receive().expect("a reply").text(), "jobs job");
        assert_eq!(cluster.number(1, "raft_proxy_recovered_reqs"), 1);
    }
}

#[test]
fn pipeline_for_several_databases_is_forwarded_between_the_versions() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&former(2, &["follower-proxy=yes"]));
    upgrade(&mut cluster, 1, false);
    for (leader, rounds) in [(0, 1..=5), (1, 6..=10)] {
        cluster.wait_converged();
        cluster.transfer(leader);
        let mut client = cluster.connect(1 - leader);
        wait_for("a forwarded write", PATIENCE, || client.run("SET a 1").is_ok());
        send_to_two_databases(&mut client, 5);
        expect_of_two_databases(&mut client, rounds);
    }
}

#[test]
fn shared_user_is_forwarded_and_killed_between_the_versions() {
    let _serial = serial(seconds(180));
    let mut cluster = Cluster::start_with(&former(2, &["share-config=yes", "follower-proxy=yes"]));
    order(&cluster, 0, "ACL SETUSER app on >secret ~* +@all");
    upgrade(&mut cluster, 1, false);
    cluster.wait_converged();
    for leader in [0, 1] {
        cluster.transfer(leader);
        let mut client =
            crate::sharing::log_in(cluster.server_at(1 - leader), "app secret").expect("a login");
        wait_for("a forwarded write", PATIENCE, || client.run("SET a 1").is_ok());
        let killed = cluster.connect(1).run("CLIENT KILL USER app");
        assert_eq!(killed.text().contains("may be open at others"), leader == 0, "{killed}");
        crate::sharing::assert_ends(client, "the killed user");
    }
}
