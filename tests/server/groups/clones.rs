//! `RAFT.GROUP FORM .. FROM` restores or clones a deployment from a restore point.

use super::form::{apart, assert_keys, command, form, refuse, send, set_keys, single};
use crate::sharing::users;
use cluster::damage::raftlog_tool;
use cluster::{Cluster, Deployment, Options, PATIENCE, seconds, serial, wait_for};
use redisraft_backup::{Catalog, Writer};
use redisraft_storage::log::disk::SystemDisk;
use redisraft_storage::log::{Entry, Kind};
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn sharing() -> Options {
    single(&["share-config=yes"])
}

/// Each group keeps its backups in a directory of its own, below `home`.
fn backed_up(count: usize, home: &Path) -> Deployment {
    let deployment = apart(count, &sharing());
    form(&deployment, &[], "");
    for group in 0..count {
        let directory = home.join(Deployment::name(group).to_string());
        fs::create_dir(&directory).unwrap();
        deployment.order(group, &format!("CONFIG SET raft.backup-dir {}", directory.display()));
    }
    deployment
}

fn take_point(deployment: &Deployment) -> String {
    let mut reply = String::new();
    wait_for("a restore point", PATIENCE, || {
        reply = deployment.run(0, "RAFT.BACKUP ALL").text();
        reply.starts_with("OK ")
    });
    reply[3..].into()
}

fn change_users(deployment: &Deployment, line: &str) {
    wait_for("all groups to have the change", PATIENCE, || {
        let reply = deployment.run(0, line);
        !reply.is_error("") && !reply.text().starts_with("PENDING")
    });
}

#[track_caller]
fn assert_users(deployment: &Deployment, names: &[&str]) {
    deployment.groups.iter().for_each(|group| assert_eq!(users(&mut group.connect(0)), names));
}

#[test]
fn clone_has_the_keys_and_users_of_the_point_and_leaves_its_running_original_alone() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let (clone, newest) = (apart(2, &sharing()), format!("FROM {}", home.path().display()));
    refuse(&clone, &[], &newest, "has no restore point that all its groups have saved");
    let original = backed_up(2, home.path());
    change_users(&original, "ACL SETUSER ann on");
    set_keys(&original, "saved");
    original.order(0, "RAFT.SLOTS MOVE 0-999 TO b WAIT");
    let point = take_point(&original);
    let from = format!("{newest} POINT {point}");
    set_keys(&original, "later");
    change_users(&original, "ACL SETUSER bob on");
    refuse(&original, &[], &from, "which was not restored from the point");

    let reply = form(&clone, &[], &from);
    assert!(reply.contains("a: 7192 slots (1000-8191)") && reply.ends_with(&point), "{reply}");
    assert_keys(&clone, "saved");
    assert!(form(&clone, &[], &from).starts_with("OK these groups were formed already"));

    set_keys(&clone, "cloned");
    change_users(&clone, "ACL SETUSER eve on");
    clone.order(0, "RAFT.SLOTS MOVE 0-16383 TO a WAIT");
    assert_keys(&clone, "cloned");
    assert_users(&clone, &["ann", "default", "eve"]);
    assert_keys(&original, "later");
    assert_users(&original, &["ann", "bob", "default"]);
    assert!(original.order(0, "RAFT.GROUP LIST").contains("a: 7192 slots"));

    // The clone saves its own backups in the same directory as the original.
    (0..2).for_each(|group| {
        _ = clone.order(group, &format!("CONFIG SET raft.backup-dir {}", home.path().display()))
    });
    take_point(&clone);
    refuse(&clone, &[], &newest, "has backups of several deployments");
}

#[test]
fn clone_never_connects_to_an_address_of_its_original_and_goes_on_after_a_failure() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let (mut original, from) = (backed_up(2, home.path()), format!("FROM {}", home.path().display()));
    change_users(&original, "ACL SETUSER ann on");
    set_keys(&original, "saved");
    let point = take_point(&original);
    // The original's groups connect to each other. Replace them with listening sockets, so that each connection must
    // come from the clone.
    original.groups.iter_mut().for_each(|group| group.kill(0));
    let listen = |port| TcpListener::bind(("127.0.0.1", port)).expect("the port of a killed node is free");
    let listeners: Vec<TcpListener> = original.ports().into_iter().map(listen).collect();
    let calls = || {
        listeners.iter().for_each(|it| it.set_nonblocking(true).unwrap());
        listeners.iter().map(|it| it.incoming().take_while(Result::is_ok).count()).sum::<usize>()
    };

    // Group `a` is restored, and waits while the backups of `b` are missing.
    let (clone, away) = (apart(2, &sharing()), tempfile::tempdir().unwrap());
    fs::rename(home.path().join("b"), away.path().join("b")).unwrap();
    refuse(&clone, &[], &format!("{from} POINT {point}"), "has no backups of group b");
    let mut waiting = clone.groups[0].connect(0);
    assert!(waiting.run("GET key1").is_error("CLUSTERDOWN"));
    for line in ["RAFT.GROUP RESUME FORCE", "GET key1"] {
        wait_for(line, PATIENCE, || waiting.run(line).text().ends_with("repeat RAFT.GROUP FORM"));
    }
    let health = waiting.run("RAFT.HEALTH ALL").text();
    assert!(health.contains("RAFT.GROUP FORM") && !health.contains("RESUME"), "{health}");
    let step = waiting.run("RAFT.STEP * CANCEL move").text();
    assert!(step.ends_with("group a is not formed yet, and waits for RAFT.GROUP FORM"), "{step}");
    for view in
        ["CLUSTER SLOTS", "CLUSTER NODES", "CLUSTER SHARDS", "RAFT.STATUS", "RAFT.GROUP LIST", "INFO raft"]
    {
        let (text, port) = (waiting.run(view).text(), original.groups[1].port(0));
        let forms = ["127.0.0.1:", "127.0.0.1 ", "port ", "port="].map(|head| format!("{head}{port}"));
        assert!(!forms.iter().any(|form| text.contains(form)), "{view}: {text}");
    }
    fs::rename(away.path().join("b"), home.path().join("b")).unwrap();
    assert!(form(&clone, &[], &from).ends_with(&point));
    assert_keys(&clone, "saved");
    change_users(&clone, "ACL SETUSER eve on");
    assert_users(&clone, &["ann", "default", "eve"]);
    assert_eq!(calls(), 0);

    // Check that the sockets notice a connection: a group that is restored alone does look for its deployment.
    let alone = Cluster::start_apart(&sharing());
    let restored =
        alone.connect(0).run(&format!("RAFT.CLUSTER INIT FROM {}", home.path().join("a").display()));
    assert!(restored.text().starts_with("OK"), "{restored}");
    wait_for("its call", PATIENCE, || calls() > 0);
}

#[test]
fn point_is_restored_into_fewer_and_into_more_groups() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let original = backed_up(2, home.path());
    change_users(&original, "ACL SETUSER ann on");
    set_keys(&original, "saved");
    original.order(0, "RAFT.SLOTS MOVE 0-999 TO b WAIT");
    // The slot of `foo` is 12182, and that of `bar` 5061.
    let lines = [
        "RAFT.ONCE web 1 INCR foo",
        "RAFT.ONCE app 1 INCR bar",
        "RPUSH {bar}list x y",
        "EXPIREAT bar 4000000000",
    ];
    lines.iter().for_each(|line| assert!(!original.client().run(line).is_error("")));
    let load = |group: usize, name: &str, result: u8| {
        let code =
            format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)");
        assert_eq!(
            original.groups[group].client().repeat(&["FUNCTION", "LOAD", "REPLACE", &code]).text(),
            name
        );
    };
    load(0, "of_a", 1);
    load(1, "of_b", 2);
    let from = format!("FROM {} POINT {}", home.path().display(), take_point(&original));
    set_keys(&original, "later");
    load(1, "of_a", 3);
    take_point(&original);

    let (fewer, more) = (apart(1, &sharing()), apart(3, &sharing()));
    let newest = format!("FROM {}", home.path().display());
    refuse(&fewer, &[], &newest, "'of_a' has other code");
    assert!(form(&fewer, &[], &format!("{newest} FORCE")).contains("a: 16384 slots"));
    assert!(form(&more, &[], &from).contains("b: 5462 slots"));
    for (restored, value) in [(fewer, "later"), (more, "saved")] {
        assert_keys(&restored, value);
        assert_users(&restored, &["ann", "default"]);
        // No backup has the key to the recorded replies.
        assert!(lines[..2].iter().all(|retry| restored.client().run(retry).is_error("EXECUTED")));
        let lines = ["GET foo", "GET bar", "LRANGE {bar}list 0 -1", "EXPIRETIME bar", "FCALL of_b 1 bar"];
        assert_eq!(
            lines.map(|line| restored.client().run(line).text()),
            ["1", "1", "x y", "4000000000", "2"]
        );
    }
}

fn paths(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path()).collect();
    paths.sort();
    paths
}

fn lose(mut deployment: Deployment) {
    deployment.groups.iter_mut().for_each(|group| group.kill(0));
}

#[test]
fn archive_beside_the_backups_is_named_and_needs_the_point_to_be_named() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let (original, newest) = (backed_up(1, home.path()), format!("FROM {}", home.path().display()));
    set_keys(&original, "saved");
    change_users(&original, "ACL SETUSER default");
    let point = take_point(&original);
    lose(original);
    fs::write(home.path().join("a/other-node.tgz"), b"\x1f\x8b").unwrap();

    let clone = apart(1, &sharing());
    let refusal = send(&clone, &command(&clone, &[], &newest)).text();
    assert!(refusal.contains("other-node.tgz is compressed") && refusal.contains("add POINT"), "{refusal}");
    let reply = form(&clone, &[], &format!("{newest} POINT {point}"));
    assert!(reply.contains("left out: ") && reply.contains("other-node.tgz"), "{reply}");
    assert_keys(&clone, "saved");
}

#[test]
fn saved_writes_after_the_newest_point_are_given_up_only_if_the_point_is_named() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let (original, newest) = (backed_up(2, home.path()), format!("FROM {}", home.path().display()));
    set_keys(&original, "saved");
    // New groups exchange their users in the background, which would be a later write of both.
    change_users(&original, "ACL SETUSER default");
    take_point(&original);
    // Without group `b` no further point is taken. The slot of `bar` is 5061.
    let Deployment { mut groups } = original;
    groups[1].kill(0);
    assert!(groups[0].client().repeat(&["SET", "bar", "later"]).is_ok());
    wait_for("the later write to be saved", PATIENCE, || {
        let found = raftlog_tool(&["find", "--key", "bar", home.path().join("a").to_str().unwrap()]);
        String::from_utf8_lossy(&found.stdout).contains("later")
    });
    groups[0].kill(0);

    let at_point = apart(2, &sharing());
    let refusal = send(&at_point, &command(&at_point, &[], &newest)).text();
    assert!(refusal.contains("group a has later writes") && !refusal.contains("group b has"), "{refusal}");
    assert_eq!(at_point.groups[0].field(0, "raft_state"), "uninitialized");
    let point =
        refusal.split_once("add POINT ").and_then(|(_, rest)| rest.split('.').next()).expect(&refusal);
    // Now each machine has the backups of only its own group, and `b` gets the command.
    for (name, group) in ["a", "b"].iter().zip(&at_point.groups) {
        std::os::unix::fs::symlink(home.path().join(name), group.server_at(0).directory().join("copy"))
            .unwrap();
    }
    let mut connection = at_point.groups[1].connect(0);
    connection.set_timeout(3 * PATIENCE).unwrap();
    for _ in 0..2 {
        let refusal = connection.run(&command(&at_point, &[], "FROM copy")).text();
        assert!(refusal.contains("group a has later writes"), "{refusal}");
        assert!(refusal.contains(&format!("add POINT {point}")), "{refusal}");
        assert_eq!(at_point.groups[0].field(0, "raft_state"), "uninitialized");
    }
    form(&at_point, &[], &format!("FROM copy POINT {point}"));
    assert_keys(&at_point, "saved");
    assert_eq!(at_point.client().run("EXISTS bar").integer(), 0);

    // Now follow the refusal's other advice, and restore each group to its own end.
    let at_ends = apart(2, &sharing());
    for (name, group) in ["a", "b"].iter().zip(&at_ends.groups) {
        let reply =
            group.connect(0).run(&format!("RAFT.CLUSTER INIT FROM {}", home.path().join(name).display()));
        assert!(reply.text().starts_with("OK"), "{reply}");
    }
    form(&at_ends, &[], "");
    assert_keys(&at_ends, "saved");
    assert_eq!(at_ends.client().run("GET bar").text(), "later");
}

#[test]
fn damaged_copies_in_the_layout_of_the_charts_store_complete_each_other() {
    let _serial = serial(seconds(300));
    let (home, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let original = backed_up(1, home.path());
    let mut points = vec![take_point(&original)];
    for value in ["first", "second"] {
        set_keys(&original, value);
        points.push(take_point(&original));
    }
    lose(original);
    let folder = paths(&home.path().join("a")).remove(0);
    // Copies the folder for a pod, and damages the entries that have this value.
    let download = |pod: &str, value: &str| {
        let copy = store.path().join("release").join(folder.file_name().unwrap()).join(pod);
        fs::create_dir_all(&copy).unwrap();
        for path in paths(&folder) {
            let mut bytes = fs::read(&path).unwrap();
            let found = bytes.windows(value.len()).position(|word| word == value.as_bytes());
            found.into_iter().for_each(|at| bytes[at] ^= 1);
            fs::write(copy.join(path.file_name().unwrap()), bytes).unwrap();
        }
    };
    let from = format!("FROM {}", store.path().display());
    download("redis-0", "second");
    let (earlier, whole) = (apart(1, &sharing()), apart(1, &sharing()));
    let refusal = send(&earlier, &command(&earlier, &[], &format!("{from} POINT {}", points[2]))).text();
    let (_, point) = refusal.split_once("the later writes of all groups with POINT ").expect(&refusal);
    assert!(point != points[2] && form(&earlier, &[], &format!("{from} POINT {point}")).ends_with(point));
    assert_eq!(earlier.client().run("EXISTS key59").integer(), 1);

    download("redis-1", "first");
    // Clones of the nodes have logged something else after the first dump.
    let (twin, original) =
        (store.path().join("twin"), Catalog::clusters(&folder).unwrap().pop_first().unwrap());
    let dump = Catalog::read(&folder, &original).unwrap().backups().next().unwrap().clone();
    let history = u32::from_str_radix(folder.to_str().unwrap().rsplit('-').next().unwrap(), 16).unwrap();
    fs::create_dir(&twin).unwrap();
    let mut writer = Writer::open(Arc::new(SystemDisk), &twin, &original, history, 1).unwrap();
    fs::copy(&dump.path, writer.folder.path.join(dump.path.file_name().unwrap())).unwrap();
    let other = Entry::new(dump.index + 1, dump.term + 9, Kind::NoOp, Default::default());
    writer.append(&dump.reach(), &[other]).and_then(|_| writer.complete()).unwrap();
    refuse(&whole, &[], &from, "disagree about entry");
    fs::remove_dir_all(twin).unwrap();
    form(&whole, &[], &from);
    assert_keys(&whole, "second");
}

#[test]
fn clone_into_fewer_groups_takes_the_larger_maxmemory_of_its_node_in_place_of_evicting() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let (original, from) = (backed_up(2, home.path()), format!("FROM {}", home.path().display()));
    change_users(&original, "ACL SETUSER ann on");
    for (group, tag) in ["bar", "foo"].iter().enumerate() {
        original.order(group, "CONFIG SET maxmemory 30mb maxmemory-policy volatile-lru");
        for key in 0..16 {
            original.order(group, &format!("SETRANGE {{{tag}}}{key} 1000000 x"));
            original.order(group, &format!("EXPIRE {{{tag}}}{key} 100000"));
        }
    }
    take_point(&original);
    lose(original);
    let clone = apart(1, &sharing());
    refuse(&clone, &[], &from, "maxmemory is 30 MiB in the backups, so volatile-lru would evict keys");
    assert!(clone.groups[0].connect(0).run("CONFIG SET maxmemory 1gb").is_ok());
    assert!(form(&clone, &[], &from).contains("in a, maxmemory: this node's 1024 MiB"));
    clone.order(0, "SET one more");
    assert_eq!(
        ["DBSIZE", "CONFIG GET maxmemory"].map(|it| clone.order(0, it)),
        ["33", "maxmemory 1073741824"]
    );
}
