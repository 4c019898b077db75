//! Logins and changes at a node that does not have the cluster's present users.

use super::{arguments, log_in, ok, refused, users, wait_field};
use crate::backups::back_up;
use cluster::{Cluster, Connection, Fault, Options, PATIENCE, Server, Setup, seconds, serial, wait_for};

const SHARING: [&str; 2] = ["share-config=yes", "follower-proxy=yes"];

fn send(connection: &mut Connection, line: &str) {
    connection.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
}

/// Waits until the connection is closed, and asserts that it gets only errors before.
#[track_caller]
pub fn assert_ends(mut connection: Connection, door: &str) {
    let error = loop {
        match connection.receive() {
            Ok(reply) => assert!(reply.is_error(""), "{door}: {reply}"),
            Err(error) => break error,
        }
    };
    use std::io::ErrorKind::{TimedOut, WouldBlock};
    assert!(!matches!(error.kind(), TimedOut | WouldBlock), "{door}: the connection stays open");
}

fn add_arguments(server: &mut Server, further: &[&str]) {
    let given = server.setup().module.iter().flatten().cloned();
    server.set_module_arguments(given.chain(further.iter().map(|it| it.to_string())).collect());
}

#[test]
fn wiped_node_refuses_changes_and_ends_the_logins_that_only_its_files_allow() {
    let _serial = serial(seconds(180));
    let joining = ["replace-lost-nodes=yes", "cluster-user=joiner", "cluster-password=secret"];
    let files = "--user joiner on >secret +raft.node --user app on >revoked ~* &* +@all \
                 --user kept on >secret ~* &* +@all";
    let mut cluster = Cluster::start_with(&Options {
        module_arguments: arguments(&[&SHARING[..], &joining].concat()),
        server_arguments: Some(files.into()),
        ..Options::default()
    });
    cluster.transfer(0);
    let mut admin = cluster.connect(0);
    // The log has versions of the users that would end a login of `kept`.
    assert_eq!(admin.run("ACL DELUSER kept").integer(), 1);
    ok(&mut admin, "SET salary 100");
    ok(&mut admin, "ACL SETUSER kept on >secret ~* &* +@all");
    ok(&mut admin, "ACL SETUSER app resetpass >current");
    cluster.kill_noticed(2);
    ok(&mut admin, "CONFIG SET requirepass secret");

    std::fs::remove_dir_all(cluster.log_directory(2)).unwrap();
    let seeds = format!("seeds=127.0.0.1:{}", cluster.port(0));
    add_arguments(cluster.server(2), &[&seeds]);
    cluster.server(0).pause();
    cluster.restart(2);
    let doors = [
        &["PING"][..],
        &["AUTH app revoked"],
        &["HELLO 3 AUTH app revoked"],
        &["AUTH kept secret", "RESET"],
        &["SUBSCRIBE news"],
        &["MONITOR"],
    ];
    let mut kept = log_in(cluster.server_at(2), "kept secret").unwrap();
    for line in ["ACL DELUSER app", "ACL SETUSER app off", "ACL LOAD", "CONFIG SET maxmemory 1gb"] {
        refused(&mut kept, line, "nothing was changed");
    }
    let open = doors.map(|lines| {
        let mut connection = cluster.connect(2);
        lines.iter().for_each(|line| assert!(!connection.run(line).is_error(""), "{line}"));
        connection
    });
    cluster.server(0).resume();

    for (mut connection, door) in open.into_iter().zip(doors) {
        if door == ["MONITOR"] {
            // It sees the module's own commands, and no entry of the log.
            while let Ok(line) = connection.receive() {
                assert!(!line.text().contains("salary"), "{line}");
            }
        }
        assert_ends(connection, &door.join(", "));
    }
    wait_for("the login that the cluster allows", PATIENCE, || kept.run("GET salary").text() == "100");
}

#[test]
fn revoked_password_gets_nothing_done_at_a_node_that_lags_or_was_down() {
    let _serial = serial(seconds(180));
    let options = Options { proxied: true, module_arguments: arguments(&SHARING), ..Options::default() };
    let mut cluster = Cluster::start_with(&options);
    cluster.transfer(0);
    let mut admin = cluster.connect(0);
    ok(&mut admin, "ACL SETUSER app on >first ~* &* +@all");
    ok(&mut admin, "SET k old");
    cluster.wait_converged();
    let mut earlier = log_in(cluster.server_at(2), "app first").unwrap();
    assert_eq!(earlier.run("GET k").text(), "old");
    let lines = ["SET k forged", "PUBLISH news forged", "ACL SETUSER forged", "RAFT.DEBUG EXEC GET k"];
    let try_all = |server: &Server, password: &str| {
        lines.map(|line| {
            let mut connection = log_in(server, &format!("app {password}")).expect("the node lags");
            send(&mut connection, line);
            connection
        })
    };

    // Node 2 hears nothing from the leader, and can still forward to it.
    cluster.proxy().set(cluster.id(0), cluster.id(2), Fault::Cut);
    ok(&mut admin, "ACL SETUSER app resetpass >second");
    let open = try_all(cluster.server_at(2), "first");
    cluster.wait_blocked(2, 2);
    cluster.proxy().heal_all();
    open.into_iter().zip(lines).for_each(|(connection, line)| assert_ends(connection, line));
    assert_eq!(earlier.run("GET k").text(), "old", "a login that was valid stays");

    cluster.wait_converged();
    ok(&mut cluster.connect(2), "SAVE"); // the server takes clients while it loads this dump
    cluster.kill_noticed(2);
    ok(&mut admin, "ACL SETUSER app resetpass >third");
    (0..2).for_each(|node| cluster.server(node).pause());
    cluster.restart(2);
    wait_for("the load", PATIENCE, || !cluster.connect(2).run("PING").is_error("LOADING"));
    let open = try_all(cluster.server_at(2), "second");
    (0..2).for_each(|node| cluster.server(node).resume());
    open.into_iter().zip(lines).for_each(|(connection, line)| assert_ends(connection, line));
    assert_eq!((admin.run("GET k").text(), users(&mut admin).len()), ("old".into(), 2));
}

#[test]
fn init_and_join_are_answered_before_their_login_ends_and_a_removed_node_refuses_changes() {
    let _serial = serial(seconds(180));
    let home = tempfile::tempdir().unwrap();
    let setup = || arguments(&SHARING).iter().fold(Setup::with_module(), |it, word| it.module_argument(word));

    // A server whose seeds are all without a cluster is prepared before INIT, and its administrator stays.
    let lone = setup();
    let seeds = format!("seeds={}", lone.module_value("addr"));
    let first = Server::start(lone.module_argument(&seeds));
    let mut admin = first.connect();
    wait_for("the seeds' answers", PATIENCE, || admin.run("ACL SETUSER app on >secret ~* +@all").is_ok());
    assert!(admin.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    ok(&mut admin, "ACL SETUSER further");
    ok(&mut admin, "SET k v");
    assert_eq!(users(&mut admin), ["app", "default", "further"]);
    ok(&mut admin, &format!("CONFIG SET raft.backup-dir {}", home.path().display()));
    std::fs::copy(back_up(&first), home.path().join("dump.rdb")).unwrap();

    let own_user = "--user installer on >own ~* +@all";
    let heir = Server::start(setup().directory(home.path()).server_arguments(own_user));
    let joiner = Server::start(setup().server_arguments(own_user));
    let join = format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", first.port());
    for (server, line) in [(&heir, "RAFT.CLUSTER INIT"), (&joiner, &join)] {
        wait_for("the load", PATIENCE, || !server.connect().run("PING").is_error("LOADING"));
        let mut installer = log_in(server, "installer own").unwrap();
        assert!(installer.run(line).text().starts_with("OK"), "{line}");
        assert_ends(installer, line);
        wait_for("the users", PATIENCE, || users(&mut server.connect()) == ["app", "default", "further"]);
    }

    wait_for("two voters", PATIENCE, || first.field("raft_num_voting_nodes") == "2");
    ok(&mut admin, &format!("RAFT.NODE REMOVE {}", joiner.field("raft_node_id")));
    wait_for("the removal", PATIENCE, || joiner.field("raft_state") == "removed");
    for line in ["ACL DELUSER app", "CONFIG SET requirepass new", "CONFIG SET raft.share-config no"] {
        refused(&mut joiner.connect(), line, "was removed");
    }
}

#[test]
fn node_without_the_setting_has_changes_made_by_the_cluster_that_it_has_joined() {
    let _serial = serial(seconds(120));
    let mut cluster = super::start(1, &[]);
    let mut admin = cluster.connect(0);
    ok(&mut admin, "CONFIG SET raft.share-config yes");
    wait_field(&cluster, 0, "raft_config_shared", "yes");
    // The joiner needs a while to reach the cluster's users.
    let value = "v".repeat(1 << 20);
    (0..16).for_each(|_| assert!(admin.call(&["SET", "k", &value]).unwrap().is_ok()));
    let joiner = cluster.grow();
    let mut at_joiner = cluster.connect(joiner);
    ok(&mut at_joiner, &format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", cluster.port(0)));
    wait_for("a reply that is no refusal", PATIENCE, || at_joiner.run("ACL SETUSER app").is_ok());
    assert_eq!(users(&mut admin), ["app", "default"]);
}
