//! Backups that take themselves. `backup/tests/` has the stories of disks and clocks.

mod chart;
mod lost_cluster;

use crate::restore::next_second;
use cluster::damage::raftlog_tool;
use cluster::load::Load;
use cluster::{Cluster, Options, PATIENCE, Server, Setup, Value};
use cluster::{can_mount, holds_within, require, seconds, serial, wait_for};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// The words after `first` of each line of `RAFT.BACKUP LIST` that begins with it.
fn listed(server: &Server, first: &str) -> Vec<Vec<String>> {
    // A node that stops leading may close the connection.
    let reply = server.connect().call(&["RAFT.BACKUP", "LIST"]).ok().filter(|reply| !reply.is_error("ERR"));
    let lines: Vec<String> = reply.iter().flat_map(Value::array).map(Value::text).collect();
    let words =
        |line: &String| Some(line.strip_prefix(first)?.split_whitespace().map(String::from).collect());
    lines.iter().filter_map(words).collect()
}

/// Asks until a backup is taken, as an election may refuse one. Returns its path.
pub fn back_up(server: &Server) -> String {
    let mut reply = String::new();
    wait_for("a backup", PATIENCE, || {
        reply = server.connect().call(&["RAFT.BACKUP", "NOW"]).map_or(String::new(), |reply| reply.text());
        reply.starts_with("OK ")
    });
    reply[3..].to_string()
}

/// Starts a plain server with what `raftlog-tool export` prints for these arguments.
pub fn load_export(plain: Setup, arguments: &[&str]) -> (TempDir, Server) {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("appendonly.aof"), export(arguments)).unwrap();
    let server = Server::start(plain.directory(home.path()).server_arguments("--appendonly yes"));
    wait_for("the load", PATIENCE, || !server.connect().run("DBSIZE").is_error("LOADING"));
    (home, server)
}

fn export(arguments: &[&str]) -> Vec<u8> {
    let export = raftlog_tool(&[&["export"], arguments].concat());
    assert!(export.status.success(), "{}", String::from_utf8_lossy(&export.stderr));
    export.stdout
}

/// At this moment `command` must give `expected`.
fn assert_restored(directory: &Path, moment: &str, command: &str, expected: &str) {
    let (_home, plain) = load_export(Setup::plain(), &[moment, directory.to_str().unwrap()]);
    assert_eq!(plain.connect().run(command).text(), expected, "{moment}");
}

#[test]
fn a_shared_directory_alone_restores_each_moment_across_failures() {
    let _serial = serial(seconds(240));
    let home = tempfile::tempdir().unwrap();
    let module_arguments =
        vec!["log-segment-size=64kb".into(), format!("backup-dir={}", home.path().display())];
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    wait_for("the first backup", PATIENCE, || {
        (0..3).all(|node| cluster.number(node, "raft_backup_last_time") > 0)
    });
    next_second();
    let (load, mut client, mut moments) = (Load::start(&cluster.ports(), 2), cluster.client(), Vec::new());
    let mut write = || {
        client.repeat(&["SADD", "answered", &moments.len().to_string()]);
        load.wait_for_more(100);
        moments.push(next_second());
    };
    write();
    // The first follower to take a backup also saves the entries, so each node is killed once.
    let leader = cluster.leader();
    for node in [leader + 1, leader + 2, leader].map(|node| node % 3) {
        cluster.kill(node);
        write();
        for other in cluster.running() {
            wait_for("a snapshot", PATIENCE, || {
                cluster.connect(other).call(&["RAFT.DEBUG", "COMPACT"]).is_ok_and(|reply| reply.is_ok())
            });
        }
        // Another node may be the only one left whose log continues the directory.
        let (other, wanted) = ((node + 1) % 3, cluster.number((node + 1) % 3, "raft_commit_index"));
        wait_saved(cluster.server_at(other), wanted);
        cluster.restart(node);
        cluster.wait_voting(3);
    }
    back_up(cluster.server_at(leader));
    write();
    write();
    load.stop();
    let digest = cluster.wait_converged();
    client.repeat(&["FLUSHALL"]);
    let leader = cluster.leader();
    cluster.wait_converged();
    wait_saved(cluster.server_at(leader), cluster.number(leader, "raft_commit_index"));
    (0..3).for_each(|node| cluster.kill(node));

    for (count, second) in (1..).zip(moments) {
        assert_restored(home.path(), &format!("--until=@{second}"), "SCARD answered", &count.to_string());
    }
    let directory = home.path().to_str().unwrap();
    let found = String::from_utf8(raftlog_tool(&["find", "--key", "none", directory]).stdout).unwrap();
    let flushed: u64 = found.split(' ').next().and_then(|index| index.parse().ok()).expect(&found);
    assert_restored(home.path(), &format!("--to={}", flushed - 1), "DEBUG DIGEST", &digest);
    assert_restored(home.path(), "--all", "DBSIZE", "0");
    assert!(raftlog_tool(&["backups", "--verify", directory]).status.success());
}

fn wait_saved(server: &Server, index: i64) {
    let is_saved =
        || matches!(&listed(server, "entries")[..], [only] if only[2].parse::<i64>().unwrap() >= index);
    assert!(holds_within(PATIENCE, is_saved), "{index}: {:?}", listed(server, ""));
}

#[test]
fn a_node_says_why_its_backups_fail_and_keeps_them_for_the_retention() {
    let _serial = serial(seconds(120));
    let node = Server::start(Setup::with_module().module_argument("share-config=yes"));
    let run = |line: &str| node.connect().run(line);
    assert!(run("RAFT.BACKUP NOW").is_error("ERR this node is not a member"));
    assert!(run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    node.wait_leading();
    wait_for("shared users", PATIENCE, || node.field("raft_config_shared") == "yes");
    assert!(run("SET k v").is_ok() && run("ACL SETUSER auditor on nopass").is_ok());
    assert!(run("RAFT.BACKUP").is_error("ERR RAFT.BACKUP takes NOW, ALL or LIST"));
    assert!(run("RAFT.BACKUP LIST").is_error("ERR this node has no raft.backup-dir"));
    assert_eq!(node.field("raft_backup_interval"), "0");

    assert!(run("CONFIG SET raft.backup-dir backups").is_ok());
    assert!(run("RAFT.BACKUP NOW").is_error("ERR no backup was taken: cannot use the directory"));
    assert!(node.field("raft_backup_failure").contains("No such file"));
    assert!(run("CLUSTER INFO").text().contains("cluster_raft_backup_failing:1"));
    std::fs::create_dir(node.directory().join("backups")).unwrap();
    let first = back_up(&node);
    let paths: Vec<String> =
        listed(&node, "backup").into_iter().filter_map(|mut words| words.pop()).collect();
    assert!(paths.contains(&first), "{paths:?}");
    let fields = ["raft_backup_failing", "raft_backup_interval"].map(|name| node.field(name));
    assert_eq!(fields, ["0", "86400"]);

    assert!(String::from_utf8_lossy(&std::fs::read(&first).unwrap()).contains("auditor"));
    let home = tempfile::tempdir().unwrap();
    std::fs::copy(&first, home.path().join("dump.rdb")).unwrap();
    let plain = Server::start(Setup::plain().directory(home.path()));
    wait_for("a plain server to load it", PATIENCE, || plain.connect().run("GET k").text() == "v");

    // A new cluster gets the users of a moment between two backups.
    assert!(run("ACL SETUSER late on nopass").is_ok() && run("ACL DELUSER auditor").integer() == 1);
    assert!(run("SET k later").is_ok());
    let (until, directory) = (format!("--until=@{}", next_second()), node.directory().join("backups"));
    assert!(run("SET k too-late").is_ok() && run("ACL SETUSER too-late on nopass").is_ok());
    let arguments = [until.as_str(), directory.to_str().unwrap()];
    wait_for("that moment", PATIENCE, || {
        raftlog_tool(&["export", arguments[0], arguments[1]]).status.success()
    });
    let (past, plain) = load_export(Setup::plain(), &arguments);
    assert!(plain.connect().run("SAVE").is_ok());
    let (dump, home) = (past.path().join("dump.rdb"), tempfile::tempdir().unwrap());
    std::fs::write(&dump, [std::fs::read(&dump).unwrap(), b"bytes after its end".to_vec()].concat()).unwrap();
    let with_users = export(&[&["--add-users-to", dump.to_str().unwrap()], &arguments[..]].concat());
    std::fs::write(home.path().join("dump.rdb"), with_users).unwrap();
    let heir = Server::start(Setup::with_module().module_argument("share-config=yes").directory(home.path()));
    wait_for("a new cluster", PATIENCE, || heir.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    heir.wait_leading();
    wait_for("its users", PATIENCE, || heir.connect().run("ACL USERS").text() == "default late");
    assert_eq!(heir.connect().run("GET k").text(), "later");

    // The name of a backup has its time. The newest one from before the retention stays.
    let oldest = &paths[0];
    let (start, end) = (oldest.rsplit_once("/backup-").unwrap().0, oldest.rsplit_once('-').unwrap().1);
    let old = [1, 2].map(|day| format!("{start}/backup-2020010{day}T000000Z-{end}"));
    old.iter().for_each(|path| assert!(std::fs::copy(oldest, path).is_ok()));
    for slip in ["7", "7m"] {
        assert!(run(&format!("CONFIG SET raft.backup-retention {slip}")).is_error("ERR"));
    }
    assert_eq!(run("CONFIG GET raft.backup-retention").text(), "raft.backup-retention 7d");
    // With a longer interval fewer backups must stay.
    assert!(run("CONFIG SET raft.backup-interval 7d").is_ok());
    wait_for("the oldest backup to expire", PATIENCE, || !Path::new(&old[0]).exists());
    assert!(Path::new(&old[1]).exists() && Path::new(oldest).exists());
    wait_logged(&node, &format!("beyond the retention of 7d: {}", old[0]));
}

#[test]
fn a_shorter_retention_says_what_will_go_and_can_be_taken_back() {
    let _serial = serial(seconds(120));
    let node = lone_node(Setup::with_module().module_argument("backup-dir=."));
    let run = |line: &str| assert!(node.connect().run(line).is_ok(), "{line}");
    let newest = back_up(&node);
    let (start, end) = (newest.rsplit_once("/backup-").unwrap().0, newest.rsplit_once('-').unwrap().1);
    let old = [1, 2, 3].map(|day| format!("{start}/backup-2020010{day}T000000Z-{end}"));
    old.iter().for_each(|path| assert!(std::fs::copy(&newest, path).is_ok()));

    run("CONFIG SET raft.backup-retention 7h");
    wait_logged(&node, "is shortened from 7d to 7h. In 10 minutes");
    wait_logged(&node, "removes 2 of the ");
    wait_logged(&node, "all moments from 2020-01-01T00:00:00Z to 2020-01-03T00:00:00Z");
    // A round takes its backup after it has removed what has expired.
    run("SET key value");
    back_up(&node);
    run("CONFIG SET raft.backup-retention 7d");
    wait_logged(&node, "is taken back, and has removed nothing");
    assert!(old.iter().all(|path| Path::new(path).exists()));
}

fn wait_logged(node: &Server, text: &str) {
    assert!(holds_within(PATIENCE, || node.log_text().contains(text)), "{text}: {}", node.log_tail(20));
}

/// A cluster of one node that has its first backup.
fn lone_node(setup: Setup) -> Server {
    let node = Server::start(setup);
    assert!(node.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    node.wait_leading();
    wait_for("the first backup", PATIENCE, || node.field("raft_backup_last_time") != "0");
    node
}

#[test]
fn oldest_backups_give_their_room_to_the_log() {
    let _serial = serial(seconds(120));
    require!(can_mount(), "the right to mount");
    let setup = Setup { disk_mb: Some(24), ..Setup::with_module() }.server_arguments("--rdbcompression no");
    let arguments = ["backup-dir=.", "log-max-file-size=1mb", "log-segment-size=256kb"];
    let node = lone_node(arguments.iter().fold(setup, |setup, it| setup.module_argument(it)));
    let write =
        |round: usize| node.connect().call(&["SET", "k", &round.to_string().repeat(500_000)]).unwrap();
    let taken: Vec<String> =
        (0..6).map(|round| write(round).is_ok().then(|| back_up(&node)).unwrap()).collect();
    // Something else takes all that is left of the disk.
    let mut filler = std::fs::File::create(format!("/proc/{}/cwd/filler", node.pid().unwrap())).unwrap();
    while filler.write_all(&[0; 65536]).is_ok() {}
    wait_logged(&node, &format!("the log needs room on the same disk: {}", taken[0]));
    assert!((0..10).all(|round| write(round).is_ok()));
    assert!(!listed(&node, "backup").is_empty());
    filler.set_len(0).unwrap();
    back_up(&node);
}

#[test]
fn backups_stay_and_continue_while_the_log_has_room() {
    let _serial = serial(seconds(120));
    require!(can_mount(), "the right to mount");
    let setup = Setup { disk_mb: Some(24), ..Setup::with_module() };
    let arguments = ["backup-dir=.", "log-max-file-size=1mb", "log-segment-size=256kb"];
    let node = lone_node(arguments.iter().fold(setup, |setup, it| setup.module_argument(it)));
    for round in 0..3 {
        assert!(node.connect().run(&format!("SET k {round}")).is_ok());
        back_up(&node);
        // The disk is too small for a log of this size, but has room for many more segments.
        assert!(node.connect().run("CONFIG SET raft.log-max-file-size 64mb").is_ok());
    }
    assert_eq!(listed(&node, "backup").len(), 4);
}

#[test]
fn writes_after_one_that_is_larger_than_the_disk_of_the_backups_are_saved() {
    let _serial = serial(seconds(180));
    require!(can_mount(), "the right to mount");
    let mounts = Some("mkdir backups && mount -t tmpfs -o size=1m tmpfs backups".into());
    let node = lone_node(Setup { mounts, ..Setup::with_module() }.module_argument("backup-dir=backups"));
    // A dump compresses this value, and the log does not.
    assert!(node.connect().call(&["SET", "large", &"x".repeat(2 << 20)]).unwrap().is_ok());
    let directory = format!("/proc/{}/cwd/backups", node.pid().unwrap());
    let has_later_write = || {
        assert!(node.connect().run("SET later 1").is_ok());
        String::from_utf8_lossy(&raftlog_tool(&["find", "--key", "later", &directory]).stdout)
            .contains("later")
    };
    wait_for("the backup after the large write", PATIENCE, || listed(&node, "backup").len() > 1);
    wait_for("a later write to be saved", PATIENCE, has_later_write);
    wait_for("the failure to end", PATIENCE, || node.field("raft_backup_failing") == "0");
    assert_eq!(listed(&node, "gap").len(), 1);
    assert_restored(directory.as_ref(), "--all", "EXISTS large later", "2");
}

#[test]
fn backups_follow_a_late_mount_and_wait_after_an_unmount() {
    let _serial = serial(seconds(120));
    require!(can_mount(), "the right to mount");
    let setup = Setup { mounts: Some("mkdir backups".into()), ..Setup::with_module() };
    let node = lone_node(setup.module_argument("backup-dir=backups"));
    let (directory, pid) = (node.directory().join("backups"), node.pid().unwrap().to_string());
    let beside_node = |command: &str| {
        let mut nsenter = Command::new("nsenter");
        nsenter.args(["--target", &pid, "--user", "--mount", "--preserve-credentials"]);
        assert!(nsenter.args(command.split(' ')).arg(&directory).status().unwrap().success(), "{command}");
    };
    beside_node("mount -t tmpfs tmpfs");
    wait_logged(&node, "is no longer the directory that was opened");
    // This process sees the directory below the mount.
    assert!(!Path::new(&back_up(&node)).exists());
    beside_node("umount --lazy");
    wait_for("the failure", PATIENCE, || node.field("raft_backup_failure").contains("is no longer mounted"));
    assert!(node.connect().run("RAFT.BACKUP NOW").is_error("ERR no backup was taken"));
    beside_node("mount -t tmpfs tmpfs");
    wait_for("backups to resume", PATIENCE, || node.field("raft_backup_failing") == "0");
    back_up(&node);
}

#[test]
fn saved_entries_are_in_closed_files_and_a_cut_one_is_not_exported() {
    let _serial = serial(seconds(120));
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().to_str().unwrap();
    let mut node = lone_node(Setup::with_module().module_argument(&format!("backup-dir={directory}")));
    let files = || {
        let list = |path: &Path| std::fs::read_dir(path).unwrap().map(|file| file.unwrap().path());
        let files = list(home.path()).flat_map(|folder| list(&folder));
        let saved = files.filter(|path| path.extension().is_some_and(|end| end == "entries"));
        saved
            .map(|path| (path.clone(), std::fs::read(path).unwrap()))
            .collect::<std::collections::BTreeMap<_, _>>()
    };
    let mut before = files();
    for _ in 0..2 {
        assert_eq!(node.connect().run("SET k v").text(), "OK");
        wait_for("a new file of entries", PATIENCE, || files().len() > before.len());
        let now = files();
        assert!(before.iter().all(|(path, bytes)| now[path] == *bytes));
        before = now;
    }
    node.kill();
    export(&["--all", directory]);
    let (path, bytes) = files().pop_last().unwrap();
    std::fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
    for command in [["backups", "--verify", directory], ["export", "--all", directory]] {
        assert_eq!(raftlog_tool(&command).status.code(), Some(1), "{command:?}");
    }
}
