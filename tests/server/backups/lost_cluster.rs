//! Restoring a lost cluster from a copy of its backups: `RAFT.CLUSTER INIT FROM`, and `raftlog-tool export --rdb`.

use super::{back_up, listed, lone_node, wait_logged, wait_saved};
use crate::restore::next_second;
use cluster::damage::raftlog_tool;
use cluster::{PATIENCE, Server, Setup, redis_server, seconds, serial, wait_for};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const FIRST_FILE: &str = "log-00000000000000000005-479ce974.entries";
const MIDDLE_FILE: &str = "log-00000000000000000018-a5256121.entries";
const LAST_FILE: &str = "log-00000000000000000026-c1dc414c.entries";
const LAST_DUMP: &str = "backup-20261228T070231Z-11.rdb";

fn paths(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).unwrap().map(|file| file.unwrap().path()).collect()
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    paths(folder).into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Copies the recorded backups of release 0.3.0. Returns the copy and the cluster's folder in it. The last value of the
/// key `parts` in these backups is 4.
fn recorded() -> (TempDir, PathBuf) {
    let home = tempfile::tempdir().unwrap();
    let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released/0.3.0/backups");
    assert!(Command::new("cp").arg("-r").arg(original).arg(home.path()).status().unwrap().success());
    let folder = paths(&home.path().join("backups")).remove(0);
    (home, folder)
}

/// Runs `work` on a new node, and then kills the node. Returns the node's backups and the result of `work`.
fn backups_after<T>(setup: Setup, work: impl FnOnce(&Server) -> T) -> (TempDir, T) {
    let home = tempfile::tempdir().unwrap();
    let mut node = lone_node(setup.module_argument(&format!("backup-dir={}", home.path().display())));
    let result = work(&node);
    // Wait until the backups have a last write, because the node's status may lag behind its replies.
    assert!(node.connect().run("SET last-write 1").is_ok());
    wait_for("the last write", PATIENCE, || {
        let found = raftlog_tool(&["find", "--key", "last-write", home.path().to_str().unwrap()]);
        String::from_utf8_lossy(&found.stdout).contains("last-write")
    });
    node.kill();
    (home, result)
}

fn init_from(node: &Server, path: &Path, options: &str) -> String {
    node.connect().run(format!("RAFT.CLUSTER INIT FROM {} {options}", path.display()).trim()).text()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[track_caller]
fn restore(node: &Server, path: &Path, options: &str) -> String {
    let reply = init_from(node, path, options);
    assert!(reply.starts_with("OK "), "{reply}");
    node.wait_leading();
    reply
}

#[track_caller]
fn wait_reply(node: &Server, command: &str, expected: &str) {
    wait_for(&format!("{command}: {expected}"), PATIENCE, || node.connect().run(command).text() == expected);
}

fn has_scratch(node: &Server) -> bool {
    paths(node.directory()).iter().any(|path| path.to_str().unwrap().contains("/raft-restore-"))
}

/// Returns the exit code and the diagnostics.
fn export_rdb(end: &str, target: &Path, directory: &Path, more: &[&str]) -> (i32, String) {
    let [target, directory] = [target, directory].map(|path| path.to_str().unwrap());
    let done = raftlog_tool(
        &[&["export", end, "--server", &redis_server(), "--rdb", target, directory], more].concat(),
    );
    (done.status.code().unwrap(), String::from_utf8(done.stderr).unwrap())
}

#[test]
fn init_from_restores_data_and_users_at_a_time_and_leaves_the_backups_unchanged() {
    let _serial = serial(seconds(240));
    let (copy, (second, digest, id)) = backups_after(
        Setup::with_module().module_argument("share-config=yes"),
        |node| {
            wait_for("shared users", PATIENCE, || node.field("raft_config_shared") == "yes");
            let mut client = node.connect();
            // The time to live of `kept` has passed by the time the backups are restored.
            let writes = "ACL SETUSER ann on nopass;CONFIG SET maxmemory-samples 7;MULTI;SET kept 1 PX 900;PERSIST kept;EXEC;\
                      SELECT 3;RPUSH list a b;SET lasting 1 EX 100000";
            writes.split(';').for_each(|line| assert!(!client.run(line).is_error(""), "{line}"));
            let moment = (next_second(), client.run("DEBUG DIGEST").text(), node.field("raft_dbid"));
            assert!(client.run("FLUSHALL").is_ok() && client.run("ACL SETUSER too-late on").is_ok());
            moment
        },
    );
    let folder = paths(copy.path()).remove(0);
    let before = contents(&folder);

    // The worst case for the copy: the new cluster has the old id, and keeps its own backups in the same directory.
    let mut first =
        Server::start(Setup::with_module().module_argument(&format!("backup-dir={}", copy.path().display())));
    let other = Server::start(Setup::with_module().module_argument(&format!("seeds={}", first.address())));
    let reply =
        first.connect().run(&format!("raft.cluster init {id} from {} time @{second}", copy.path().display()));
    [&format!("OK {id}"), "keys: 3", "users: 2,"].iter().for_each(|part| assert_has(&reply.text(), part));
    let has_all = |node: &Server| {
        wait_reply(node, "DEBUG DIGEST", &digest);
        wait_reply(node, "ACL USERS", "ann default");
        wait_reply(node, "CONFIG GET maxmemory-samples", "maxmemory-samples 7");
    };
    [&first, &other].into_iter().for_each(has_all);
    assert!(!has_scratch(&first));
    wait_saved(&first, 1);
    first.kill();
    first.restart();
    has_all(&first);
    assert!(contents(&folder) == before);
    assert_has(&init_from(&first, &folder, "FORCE"), "RAFT.RESTORE takes a running cluster back");

    let (home, clone) = (tempfile::tempdir().unwrap(), Server::start(Setup::with_module()));
    assert_has(&init_from(&clone, copy.path(), ""), &format!("{} (last saved at 2", folder.display()));
    let dump = home.path().join("past.rdb");
    let (code, said) = export_rdb(&format!("--until=@{second}"), &dump, &folder, &[]);
    assert!(code == 0 && (1..=4).all(|step| said.contains(&format!("step {step} of 4"))), "{said}");
    assert_eq!((paths(home.path()).len(), dump.metadata().unwrap().permissions().mode() & 0o777), (1, 0o600));
    assert_eq!(export_rdb("--all", &dump, &folder, &[]).0, 2, "an existing file stays");
    restore(&clone, &dump, "");
    has_all(&clone);
}

#[test]
fn incomplete_copy_restores_everything_or_names_its_last_usable_entry() {
    let _serial = serial(seconds(120));
    let ((_home, folder), node) = (recorded(), Server::start(Setup::with_module()));
    let middle = fs::read(folder.join(MIDDLE_FILE)).unwrap();
    let mut flipped = middle.clone();
    flipped[300] ^= 1;
    for damaged in [&middle[..300], &flipped, &[]] {
        fs::write(folder.join(MIDDLE_FILE), damaged).unwrap();
        assert_has(&init_from(&node, &folder, "NOUSERS FORCE"), "give up the later writes with ENTRY ");
    }
    fs::remove_file(folder.join(MIDDLE_FILE)).unwrap();
    assert_has(&init_from(&node, &folder, "NOUSERS"), "with ENTRY 17");
    assert_has(&restore(&node, &folder, "ENTRY 17 NOUSERS"), "to: entry 17");

    // The older dump is used in place of the truncated dump, and the files of unfinished transfers are ignored.
    fs::write(folder.join(MIDDLE_FILE), &middle).unwrap();
    fs::File::options().write(true).open(folder.join(LAST_DUMP)).unwrap().set_len(700).unwrap();
    for name in [
        format!(".{LAST_FILE}.Xq3zTw"),
        format!("{LAST_FILE}.partial"),
        "partial-20261228T070300Z-1.tmp".into(),
    ] {
        fs::write(folder.join(name), &middle[..100]).unwrap();
    }
    let node = Server::start(Setup::with_module().module_argument("persist=no"));
    // This file ends with a summary, so its damage shows only when its entries are read.
    let first = fs::read(folder.join(FIRST_FILE)).unwrap();
    fs::write(folder.join(FIRST_FILE), [&first[..300], b"X", &first[301..]].concat()).unwrap();
    assert_has(&init_from(&node, &folder, "NOUSERS"), "put a good copy there, or give up the later writes");
    fs::write(folder.join(FIRST_FILE), first).unwrap();
    assert_has(
        &restore(&node, &folder, "NOUSERS"),
        "the end of these backups, last saved at 2026-12-28T07:02:",
    );
    wait_reply(&node, "GET parts", "4");
}

/// Runs a shell's `script` in a folder of backups.
fn change(folder: &Path, script: &str) {
    assert!(
        Command::new("sh").args(["-ec", script]).current_dir(folder).status().unwrap().success(),
        "{script}"
    );
}

#[test]
fn no_restore_passes_over_the_last_file_of_entries_in_silence() {
    let _serial = serial(seconds(120));
    let node = Server::start(Setup::with_module());
    for (script, name) in [
        ("gzip $F", ".entries.gz is compressed or renamed"),
        ("mv $F old-$F.gpg", ".entries.gpg is compressed or renamed"),
        ("mv $F newest", "newest is a file of entries under another name"),
        ("tar czf rest.tgz $F; rm $F", "rest.tgz is compressed by gzip"),
        ("tar cf ../rest.tar $F; rm $F", "rest.tar is a tar archive"),
        ("mkdir archive; mv $F archive/", ".entries is in no folder"),
        ("mv $F ..", ".entries is in no folder"),
        ("ln -sf /unmounted/$F $F", ".entries is a link to nothing"),
    ] {
        let (_home, folder) = recorded();
        change(&folder, &script.replace("$F", LAST_FILE));
        let directory = folder.parent().unwrap();
        let refusal = init_from(&node, directory, "NOUSERS FORCE");
        assert!(refusal.contains(name) && refusal.ends_with("with ENTRY 25"), "{script}: {refusal}");
        for words in [&["backups", "--verify"][..], &["export", "--all"]] {
            let done = raftlog_tool(&[words, &[directory.to_str().unwrap()]].concat());
            let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
            assert!(done.status.code() == Some(1) && said.contains(name), "{script}: {words:?}: {said}");
        }
    }
    let (_home, folder) = recorded();
    change(&folder, &format!("gzip {LAST_FILE}"));
    assert_has(&restore(&node, &folder, "ENTRY 25 NOUSERS"), &format!("{LAST_FILE}.gz is compressed"));
}

#[test]
fn compressed_files_that_later_ones_replace_are_named_and_stop_no_restore() {
    let _serial = serial(seconds(120));
    let ((_home, folder), node) = (recorded(), Server::start(Setup::with_module()));
    change(&folder, &format!("gzip {MIDDLE_FILE}"));
    assert_has(&init_from(&node, &folder, "NOUSERS"), &format!("{MIDDLE_FILE}.gz is compressed"));
    change(&folder, &format!("gunzip --keep {MIDDLE_FILE}.gz; gzip {LAST_DUMP}; echo notes >README"));
    let reply = restore(&node, &folder, "NOUSERS");
    assert!(
        reply.contains(&format!("{LAST_DUMP}.gz is compressed")) && !reply.contains(MIDDLE_FILE),
        "{reply}"
    );
    wait_reply(&node, "GET parts", "4");
}

#[test]
fn restore_of_the_latest_backup_does_not_pass_over_a_compressed_one() {
    let _serial = serial(seconds(120));
    let home = tempfile::tempdir().unwrap();
    let node =
        lone_node(Setup::with_module().module_argument(&format!("backup-dir={}", home.path().display())));
    back_up(&node);
    let folder = paths(home.path()).into_iter().find(|path| path.is_dir()).unwrap();
    change(&folder, "echo | gzip >backup-20990101T000000Z-900.rdb.gz");
    assert_has(&node.connect().run("RAFT.RESTORE BACKUP latest").text(), "900.rdb.gz, or name the backup");
}

#[test]
fn copy_that_has_its_dumps_and_none_of_the_entries_needs_the_entry_to_be_named() {
    let _serial = serial(seconds(120));
    let ((_home, folder), node) = (recorded(), Server::start(Setup::with_module()));
    let files = paths(&folder).into_iter().filter(|path| path.extension().is_some_and(|it| it == "entries"));
    files.for_each(|path| fs::remove_file(path).unwrap());
    let refusal = init_from(&node, &folder, "NOUSERS FORCE");
    assert!(refusal.contains("may have been interrupted") && refusal.ends_with("with ENTRY 11"), "{refusal}");
    restore(&node, &folder, "NOUSERS ENTRY 11");
}

#[test]
fn restore_that_would_evict_keys_needs_a_larger_maxmemory_or_force() {
    let _serial = serial(seconds(120));
    let plain = Server::start(Setup::plain());
    (0..20).for_each(|key| _ = plain.connect().run(&format!("SETRANGE key{key} 1000000 x")).integer());
    assert!(plain.connect().run("SAVE").is_ok());
    let dump = plain.directory().join("dump.rdb");
    let small = || Setup::with_module().server_arguments("--maxmemory 12mb --maxmemory-policy allkeys-lru");
    let (node, forced) = (Server::start(small()), Server::start(small()));
    assert_has(&init_from(&node, &dump, ""), "maxmemory is 12 MiB on this node, so allkeys-lru would evict");
    assert!(node.connect().run("CONFIG SET maxmemory 200mb").is_ok());
    restore(&node, &dump, "");
    wait_reply(&node, "DBSIZE", "20");
    assert_has(&restore(&forced, &dump, "FORCE"), "so keys are evicted");
}

#[test]
fn bad_input_and_missing_rights_change_nothing() {
    let _serial = serial(seconds(120));
    let ((home, folder), own) = (recorded(), tempfile::tempdir().unwrap());
    fs::copy(folder.join(LAST_DUMP), own.path().join("dump.rdb")).unwrap();
    let node = Server::start(Setup::with_module().directory(own.path()));
    wait_for("the load", PATIENCE, || node.connect().run("PING").text() == "PONG");
    let digest = node.connect().run("DEBUG DIGEST").text();
    for (path, options, reason) in [
        (folder.as_path(), "", "which FROM replaces; add FORCE"),
        (&folder, "TIME", "write RAFT.CLUSTER INIT [id] FROM"),
        (&folder, "ENTRY 5 TIME now", "write RAFT.CLUSTER INIT [id] FROM"),
        (&folder, "ENTRY five", "'five' is not the index"),
        (&folder, "TIME teatime", "'teatime': "),
        (&folder, "TIME 2020-01-01 10:00 UTC FORCE", "do not cover 2020-01-01T10:00:00Z; they cover 2026"),
        (&folder, "ENTRY 18446744073709551615 FORCE", "do not cover entry"),
        (&folder.join(LAST_DUMP), "ENTRY 11 FORCE", "a dump holds one moment"),
        (&folder.join(LAST_FILE), "FORCE", "is damaged at offset"),
        (&folder.join("none"), "FORCE", "No such file"),
        (home.path(), "FORCE", &format!("has no backups: name {}/backups", home.path().display())),
        (Path::new("file:///backups"), "", "not a URL"),
    ] {
        assert_has(&init_from(&node, path, options), reason);
    }
    for lack in ["-raft.restore", "-acl", "-config", "resetkeys"] {
        assert!(node.connect().run(&format!("ACL SETUSER bob reset on nopass ~* +@all {lack}")).is_ok());
        let mut bob = node.connect();
        assert!(bob.run("AUTH bob any").is_ok());
        assert!(
            bob.run(&format!("RAFT.CLUSTER INIT FROM {} FORCE", folder.display())).is_error("NOPERM"),
            "{lack}"
        );
    }
    assert!(node.field("raft_state") == "uninitialized" && !has_scratch(&node));
    assert_eq!(node.connect().run("DEBUG DIGEST").text(), digest);
    restore(&node, &folder, "FORCE NOUSERS");
    wait_reply(&node, "GET parts", "4");
}

#[test]
fn node_with_another_password_or_too_few_databases_is_refused() {
    let _serial = serial(seconds(120));
    let large = || Setup::with_module().server_arguments("--databases 32");
    let (copy, ()) = backups_after(large().module_argument("share-config=yes"), |node| {
        wait_for("shared users", PATIENCE, || node.field("raft_config_shared") == "yes");
        let mut client = node.connect();
        for line in ["ACL SETUSER peer on >former +@all", "SELECT 20", "SET k v"] {
            assert!(client.run(line).is_ok(), "{line}");
        }
    });
    assert_has(
        &init_from(&Server::start(Setup::with_module()), copy.path(), ""),
        "raise the setting databases",
    );
    let home = tempfile::tempdir().unwrap();
    let export = |more| export_rdb("--all", &home.path().join("past.rdb"), copy.path(), more).1;
    assert_has(&export(&[]), "raise the setting databases");
    assert_has(&export(&["--", "--dir", "."]), "leave --dir out");
    assert_has(&export(&["--", "--requirepass", "x"]), "leave passwords and users out");
    assert!(paths(home.path()).is_empty());
    assert_has(&export(&["--", "--databases", "32"]), "has 2 keys");

    let start = || {
        Server::start(large().module_argument("cluster-user=peer").module_argument("cluster-password=new"))
    };
    let (node, without_users) = (start(), start());
    assert_has(&init_from(&node, copy.path(), ""), "do not let 'peer' log in");
    assert!(node.connect().run("CONFIG SET raft.cluster-password former").is_ok());
    restore(&node, copy.path(), "");
    wait_reply(&node, "ACL USERS", "default peer");
    restore(&without_users, copy.path(), "NOUSERS");
    wait_reply(&without_users, "GET last-write", "1");
    assert_eq!(without_users.connect().run("ACL USERS").text(), "default");
}

#[test]
fn restore_shows_its_progress_and_ends_when_its_client_leaves() {
    let _serial = serial(seconds(120));
    let ((_home, folder), node) = (recorded(), Server::start(Setup::with_module()));
    // Opening this file hangs, as on a network disk that is down.
    let pipe = folder.join("log-00000000000000000005-00000000.entries");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut client = node.connect();
    client.send(&["RAFT.CLUSTER", "INIT", "FROM", folder.to_str().unwrap(), "NOUSERS"]).unwrap();
    let run = |line: &str| node.connect().run(line).text();
    wait_for("progress", PATIENCE, || run("RAFT.HEALTH").contains("restoring a cluster: step 1 of 4"));
    assert_has(&run("RAFT.CLUSTER INIT"), "is creating a cluster");
    assert_has(&run(&format!("RAFT.CLUSTER JOIN {}", node.address())), "is restoring a cluster");
    drop(client);
    wait_logged(&node, "nothing was restored: its client has left");
    let _writer = fs::File::options().read(true).write(true).open(&pipe).unwrap();
    fs::remove_file(&pipe).unwrap();
    wait_for("the end of the work", PATIENCE, || !has_scratch(&node));
    restore(&node, &folder, "NOUSERS");
}

#[test]
fn every_member_reports_a_failing_or_late_backup_copy() {
    let _serial = serial(seconds(120));
    let node = lone_node(Setup::with_module().module_argument("backup-dir=."));
    let other = Server::start(Setup::with_module().module_argument(&format!("seeds={}", node.address())));
    let report = |line: &str| fs::write(node.directory().join("copy.status"), line).unwrap();
    let status =
        || other.connect().run("RAFT.STATUS").text().split_whitespace().collect::<Vec<_>>().join(" ");
    let metrics = || node.connect().run("CLUSTER INFO").text();
    assert_has(&metrics(), "cluster_raft_backup_copy_failure:0");
    for (line, reason) in [
        ("60 120\n", "is late or has stopped; the last complete copy is of 1970-01-01T00:01:00Z"),
        ("0 4000000000 access\r\ndenied\n", "are not copied: access denied; no copy is complete yet"),
        ("60000 4000000000000\n", "must begin with two times"),
    ] {
        report(line);
        wait_for(reason, PATIENCE, || status().contains(reason));
    }
    assert_has(&metrics(), "cluster_raft_backup_copy_failure:1");
    report("60 4000000000\n");
    wait_for("the copy", PATIENCE, || listed(&node, "copied") == [["1970-01-01T00:01:00Z"]]);
    assert_eq!(
        ["raft_backup_copy_time", "raft_backup_copy_failure"].map(|name| node.field(name)),
        ["60", ""]
    );
}

#[test]
fn earlier_moment_revives_no_login_that_was_revoked_later() {
    let _serial = serial(seconds(120));
    let (copy, entry) = backups_after(Setup::with_module().module_argument("share-config=yes"), |node| {
        let mut client = node.connect();
        let mut run =
            |lines: &str| lines.split(';').for_each(|line| assert!(!client.run(line).is_error(""), "{line}"));
        run("ACL SETUSER app on >leaked ~* +@all;ACL SETUSER leaver on >gone;SET k past");
        next_second();
        let entry = node.field("raft_commit_index");
        run(
            "ACL SETUSER app resetpass >fresh;ACL DELUSER leaver;ACL SETUSER intruder on nopass;SET k present",
        );
        entry
    });
    let heir = Server::start(Setup::with_module());
    let reply = init_from(&heir, copy.path(), &format!("ENTRY {entry}"));
    ["stay deleted: leaver", "keep their later changes: app"]
        .iter()
        .for_each(|part| assert_has(&reply, part));
    wait_reply(&heir, "GET k", "past");
    wait_reply(&heir, "ACL USERS", "app default");
    assert_eq!(
        ["app leaked", "app fresh"].map(|it| crate::sharing::log_in(&heir, it).is_some()),
        [false, true]
    );
}
