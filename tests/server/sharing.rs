//! Users and settings that belong to the cluster, and nodes that differ in their own.

mod default;
mod files;
mod kills;
mod logins;
pub mod roles;
mod settings;

pub use logins::assert_ends;

use cluster::damage::raftlog_tool;
use cluster::{CALM, PATIENCE};
use cluster::{
    Cluster, Connection, Fault, Options, Server, Setup, Value, fetched_server, seconds, serial, wait_for,
};
use std::process::Command;

fn arguments(further: &[&str]) -> Vec<String> {
    CALM.iter().chain(&["leader-wait-ms=20000"]).chain(further).map(|argument| argument.to_string()).collect()
}

fn start(size: usize, further: &[&str]) -> Cluster {
    let options =
        Options { size, replication: true, module_arguments: arguments(further), ..Options::default() };
    Cluster::start_with(&options)
}

fn wait_field(cluster: &Cluster, node: usize, field: &str, value: &str) {
    wait_for(&format!("{field} of node {node} to be {value}"), PATIENCE, || {
        cluster.try_info(node).is_ok_and(|info| info.get(field).is_some_and(|found| found == value))
    });
}

#[track_caller]
fn ok(connection: &mut Connection, line: &str) {
    let reply = connection.run(line);
    assert!(reply.is_ok(), "{line}: {reply}");
}

#[track_caller]
fn refused(connection: &mut Connection, line: &str, reason: &str) {
    let reply = connection.run(line);
    assert!(reply.is_error("") && reply.text().contains(reason), "{line}: {reply}");
}

pub fn log_in(server: &Server, credentials: &str) -> Option<Connection> {
    let mut connection = server.connect();
    connection.run(&format!("AUTH {credentials}")).is_ok().then_some(connection)
}

fn setting(connection: &mut Connection, name: &str) -> String {
    connection.run(&format!("CONFIG GET {name}")).array()[1].text()
}

pub fn users(connection: &mut Connection) -> Vec<String> {
    connection.run("ACL USERS").array().iter().map(Value::text).collect()
}

#[test]
fn users_and_settings_hold_on_all_nodes_through_failures_snapshots_and_joins() {
    let _serial = serial(seconds(240));
    let mut cluster = start(3, &["follower-proxy=yes", "log-segment-size=64kb", "log-max-file-size=4kb"]);
    cluster.transfer(0);
    let mut admin = cluster.connect(1);
    ok(&mut admin, "CONFIG SET raft.share-config yes");
    ok(&mut admin, "ACL SETUSER gone on >secret ~* +@all");
    ok(&mut admin, "ACL SETUSER app on >old ~app:* +@read +@write");
    let mut open: Vec<_> =
        (0..3).map(|node| log_in(cluster.server_at(node), "gone secret").unwrap()).collect();
    ok(&mut open[2], "READONLY");
    let mut replica = Connection::open(cluster.server_at(1).replication_port()).unwrap();
    ok(&mut replica, "AUTH gone secret");
    assert_eq!(admin.run("ACL DELUSER gone nobody").integer(), 1);
    open.iter_mut().for_each(|connection| assert!(connection.call(&["GET", "k"]).is_err()));
    refused(&mut replica, "SYNC", "WRONGPASS");

    // Node 2 misses changes that only a snapshot has afterwards, and the leader is killed in the middle of them.
    cluster.kill_noticed(2);
    ok(&mut admin, "ACL SETUSER app >new");
    ok(&mut admin, "CONFIG SET maxmemory 300mb maxmemory-policy allkeys-lru");
    for _ in 0..4 {
        assert!(admin.call(&["SET", "app:k", &"v".repeat(60_000)]).unwrap().is_ok());
        ok(&mut cluster.connect(0), "RAFT.DEBUG COMPACT");
        ok(&mut cluster.connect(1), "RAFT.DEBUG COMPACT");
    }
    cluster.restart(2);
    cluster.wait_converged();
    (0..50).for_each(|user| {
        admin.send(&["ACL", "SETUSER", &format!("user{user}"), "on", ">a", "<a", ">b"]).unwrap()
    });
    admin.send(&["ACL", "SETUSER", "app", "<old"]).unwrap();
    assert!(admin.receive().unwrap().is_ok());
    cluster.kill(0);
    (0..50).for_each(|_| assert_eq!(admin.receive().unwrap().text(), "OK"));
    cluster.restart(0);
    assert!(log_in(cluster.server_at(0), "app new").is_some(), "from its own log");
    let newcomer = cluster.grow();
    assert!(cluster.join(newcomer, 1).is_ok());
    cluster.wait_voting(4);
    ok(&mut admin, "FLUSHALL");
    ok(&mut admin, "ACL SETUSER app -del");
    cluster.wait_converged();
    for node in 0..4 {
        let (server, mut own) = (cluster.server_at(node), cluster.connect(node));
        wait_for("the last change", PATIENCE, || {
            own.run("ACL DRYRUN app DEL app:k").text().contains("no permissions")
        });
        assert_eq!((users(&mut own).len(), setting(&mut own, "maxmemory")), (52, (300 << 20).to_string()));
        assert!(log_in(server, "app old").is_none() && log_in(server, "gone secret").is_none());
        ok(&mut log_in(server, "app new").unwrap(), "SET app:k v");
        wait_field(&cluster, node, "raft_differing_nodes", "0");
    }
}

#[test]
fn a_deleted_user_gets_nothing_done_at_a_follower_that_lags() {
    let _serial = serial(seconds(180));
    let options = Options { proxied: true, module_arguments: arguments(&[]), ..Options::default() };
    let mut cluster = Cluster::start_with(&options);
    cluster.transfer(0);
    let (mut admin, mut at_follower) = (cluster.connect(0), cluster.connect(2));
    ok(&mut admin, "CONFIG SET raft.share-config yes");
    ok(&mut admin, "ACL SETUSER gone on >secret ~* +@all");
    ok(&mut admin, "ACL SETUSER kept on >secret ~* +@all");
    wait_for("the users", PATIENCE, || users(&mut at_follower).len() == 3);
    let mut open = [
        ("gone", "ACL SETUSER gone on >secret ~* +@all"),
        ("gone", "CONFIG SET maxmemory 1gb"),
        ("gone", "RAFT.ROTATE_SECRET"),
        ("kept", "CONFIG SET maxmemory 2gb"),
        ("kept", "ACL SETUSER further"),
    ]
    .map(|(user, line)| (log_in(cluster.server_at(2), &format!("{user} secret")).unwrap(), line));
    // This confirms the logins before it.
    ok(&mut log_in(cluster.server_at(2), "kept secret").unwrap(), "ACL SETUSER kept");

    // Node 2 hears nothing from the leader, and can still ask it.
    cluster.proxy().set(cluster.id(0), cluster.id(2), Fault::Cut);
    assert_eq!(admin.run("ACL DELUSER gone").integer(), 1);
    ok(&mut admin, "ACL SETUSER kept -config");
    open.iter_mut()
        .for_each(|(connection, line)| connection.send(&line.split(' ').collect::<Vec<_>>()).unwrap());
    wait_for("the requests", PATIENCE, || {
        at_follower.run("INFO clients").text().contains("blocked_clients:5")
    });
    cluster.proxy().heal_all();
    let [.., (lost, _), (kept, _)] = &mut open;
    assert!(lost.receive().unwrap().is_error("NOPERM") && kept.receive().unwrap().is_ok());
    // The requests of a node are decided in their order.
    assert_eq!(at_follower.run("ACL DELUSER further").integer(), 1);
    assert_eq!(
        (users(&mut admin), setting(&mut admin, "maxmemory")),
        (vec!["default".into(), "kept".into()], "0".into())
    );
    assert!(!cluster.server_at(0).log_text().contains("accepts a new secret"));
    wait_for("a rotation", PATIENCE, || at_follower.run("RAFT.ROTATE_SECRET").is_ok());
}

#[test]
fn a_deleted_user_gets_no_data_and_no_message_through_a_follower_that_lags() {
    let _serial = serial(seconds(180));
    let module_arguments = arguments(&["share-config=yes"]);
    let mut cluster = Cluster::start_with(&Options {
        proxied: true,
        replication: true,
        module_arguments,
        ..Options::default()
    });
    cluster.transfer(0);
    let (mut admin, mut at_follower) = (cluster.connect(0), cluster.connect(2));
    ok(&mut admin, "ACL SETUSER gone on >secret ~* &* +@all");
    ok(&mut admin, "ACL SETUSER kept on >secret ~* &* +@all");
    ok(&mut admin, "SET k old");
    let moment = cluster.number(0, "raft_commit_index");
    ok(&mut admin, "SET k new");
    cluster.wait_converged();
    let user = |name: &str| log_in(cluster.server_at(2), &format!("{name} secret")).unwrap();
    let (mut gone, mut kept, mut subscriber, mut listener) =
        (user("gone"), user("kept"), user("gone"), user("kept"));
    assert_eq!(
        (gone.run("RAFT.DEBUG EXEC GET k").text(), gone.run("PUBLISH c x").integer()),
        ("new".into(), 0)
    );
    ok(&mut gone, "CONFIG SET raft.ignored-commands dbsize");
    assert_eq!(gone.run("DBSIZE").integer(), 1);
    let confirmation = crate::restore::next(&gone.run(&format!("RAFT.RESTORE ENTRY {moment}")));
    assert_eq!(crate::restore::next(&gone.run("RAFT.RESTORE STATUS")), confirmation);
    let mut replica = Connection::open(cluster.server_at(2).replication_port()).unwrap();
    ok(&mut replica, "AUTH gone secret");
    assert_eq!(subscriber.run("SUBSCRIBE news"), listener.run("SUBSCRIBE news"));

    let lines = [
        "RAFT.DEBUG EXEC GET k",
        "CONFIG SET raft.ignored-commands get",
        "RAFT.RESTORE STATUS",
        &confirmation,
    ];
    let logins = lines.map(|line| (user("gone"), line));

    // Node 2 hears nothing from the leader, misses no heartbeat, and can still ask it.
    ok(&mut at_follower, "CONFIG SET raft.election-timeout 60000 raft.request-timeout 20000");
    // If a last message of node 2 arrives after the cut, a change of users waits for that node for half of the leader's
    // election timeout. The replication port closes the idle connection of `replica` after 10 s.
    let own_timeouts = "raft.election-timeout=6000 raft.request-timeout=100";
    assert!(admin.call(&["CONFIG", "SET", "raft.override-config", own_timeouts]).unwrap().is_ok());
    cluster.proxy().set(cluster.id(0), cluster.id(2), Fault::Cut);
    assert_eq!(admin.run("ACL DELUSER gone").integer(), 1);
    ok(&mut admin, "ACL SETUSER kept resetchannels &news");
    refused(&mut gone, "PUBLISH news forged", "NOPERM");
    refused(&mut kept, "PUBLISH c forged", "NOPERM");
    assert_eq!(kept.run("PUBLISH news later").integer(), 0);
    let mut waiting = vec![subscriber];
    for (mut connection, line) in logins {
        connection.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
        cluster.wait_blocked(2, waiting.len());
        waiting.push(connection);
    }
    replica.send(&["SYNC"]).unwrap();
    cluster.wait_blocked(2, waiting.len());
    assert_eq!(
        (users(&mut at_follower).len(), at_follower.run("RAFT.DEBUG EXEC GET k").text()),
        (3, "new".into())
    );
    wait_for("the refusal of the restore", PATIENCE, || {
        cluster.server_at(2).log_text().contains("nothing was restored")
    });

    cluster.proxy().heal_all();
    assert_eq!(listener.receive().unwrap().array()[2].text(), "later");
    for mut connection in waiting.into_iter().chain([replica]) {
        assert_eq!(connection.receive().ok().filter(|reply| !reply.is_error("")), None);
    }
    wait_for("the restore's end", PATIENCE, || {
        at_follower.run("RAFT.RESTORE STATUS").text().contains("no leader has confirmed")
    });
    assert_eq!(admin.run("GET k").text(), "new");
    assert_eq!(setting(&mut at_follower, "raft.ignored-commands"), "dbsize");
}

#[test]
fn bad_input_changes_nothing_and_passwords_are_shown_nowhere() {
    let _serial = serial(seconds(120));
    let cluster = start(1, &["share-config=yes"]);
    let (mut admin, mut monitor) = (cluster.connect(0), cluster.connect(0));
    ok(&mut admin, "CONFIG SET slowlog-log-slower-than 0");
    ok(&mut monitor, "MONITOR");
    ok(&mut admin, "ACL SETUSER app on >sesame ~* +get +acl|whoami");
    let before = (admin.run("ACL LIST"), setting(&mut admin, "maxmemory"));
    for (line, reason) in [
        ("ACL SETUSER app off +nonsense", "modifier '+nonsense': Unknown command"),
        ("ACL SETUSER new on nonsense reset", "Syntax error"),
        ("ACL SETUSER app end-of-trial", "Syntax error"),
        ("ACL SETUSER app <other", "does not exist"),
        ("ACL SETUSER app ~more", "after the * pattern"),
        ("ACL SETUSER a'b on", "cannot save a user named"),
        ("ACL SETUSER app &a\"b", "cannot list or save the rule"),
        ("ACL SETUSER app +select|'", "cannot list or save the rule"),
        ("ACL SETUSER app (+get ~a))", "cannot list or save the rule"),
        ("ACL DELUSER app default", "cannot be removed"),
        ("ACL LOAD", "no aclfile"),
        ("CONFIG SET maxmemory 1gb maxmemory-policy nonsense", "maxmemory-policy"),
        ("CONFIG SET maxmemory 1gb raft.election-timeout 10", "more than twice"),
        ("CONFIG SET maxmemory 1gb hz 20", "set it separately"),
        ("CONFIG SET raft.share-config perhaps", "yes or no"),
        ("RAFT ACL SETUSER app off", "ERR"),
        ("RAFT.ONCE a 1 ACL SETUSER app off", "ERR"),
    ] {
        refused(&mut admin, line, reason);
    }
    ok(&mut admin, "MULTI");
    refused(&mut admin, "ACL DELUSER app", "cannot be changed in a transaction");
    refused(&mut admin, "EXEC", "EXECABORT");
    let mut app = log_in(cluster.server_at(0), "app sesame").unwrap();
    for line in ["ACL SETUSER app +@all", "RAFT.ACL ACL SETUSER app +@all", "RAFT.ACL CONFIG SET maxmemory 1"]
    {
        refused(&mut app, line, "NOPERM");
    }
    assert_eq!((admin.run("ACL LIST"), setting(&mut admin, "maxmemory")), before);

    ok(&mut admin, "CONFIG SET requirepass sesame");
    assert!(log_in(cluster.server_at(0), "default sesame").is_some());
    assert!(admin.call(&["CONFIG", "SET", "requirepass", ""]).unwrap().is_ok());
    let mut shown = admin.run("SLOWLOG GET 1000").text();
    admin.run("ECHO last");
    while !shown.contains("\"last\"") {
        shown += &monitor.receive().unwrap().text();
    }
    let log = cluster.log_directory(0);
    let dump = String::from_utf8(raftlog_tool(&["dump", log.to_str().unwrap()]).stdout).unwrap();
    assert!(dump.contains("app") && !dump.contains("sesame"), "{dump}");
    assert!(!shown.contains("sesame"), "{shown}");
    assert!(raftlog_tool(&["verify", "--deep", log.to_str().unwrap()]).status.success());
}

#[test]
fn a_rule_that_only_some_servers_know_is_refused() {
    let _serial = serial(seconds(120));
    let [older, newer] = ["redis-7.2", "redis-8.8"].map(fetched_server);
    let mut cluster = Cluster::start_with(&Options {
        size: 1,
        server: Some(older),
        module_arguments: arguments(&["share-config=yes"]),
        ..Options::default()
    });
    let second = cluster.grow();
    cluster.kill(second);
    cluster.server(second).upgrade(Some(newer), None);
    cluster.restart(second);
    assert!(cluster.join(second, 0).is_ok());
    cluster.wait_voting(2);
    refused(&mut cluster.connect(second), "ACL SETUSER app +hexpire", "Unknown command");
    assert!(!cluster.connect(second).run("ACL LIST").text().contains("hexpire"));
}

#[test]
fn users_outlive_a_backup_and_a_recovery_and_there_is_a_way_back_in() {
    let _serial = serial(seconds(180));
    let home = tempfile::tempdir().unwrap();
    let (file, backup) = (home.path().join("users.acl"), home.path().join("restored"));
    std::fs::write(&file, "user default on nopass ~* &* +@all\nuser rescue on >own ~* +@all\n").unwrap();
    let setup = || {
        arguments(&["share-config=yes"])
            .iter()
            .fold(Setup::with_module(), |it, word| it.module_argument(word))
    };
    let mut server = Server::start(
        setup().with_replication_port().server_arguments(&format!("--aclfile {}", file.display())),
    );
    let mut admin = server.connect();
    assert!(admin.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    ok(&mut admin, "ACL SETUSER app on >secret ~* +@all");
    assert_eq!(admin.run("ACL DELUSER rescue").integer(), 1);
    ok(&mut admin, "CONFIG SET maxmemory 200mb");
    ok(&mut admin, "SET k v");

    std::fs::create_dir(&backup).unwrap();
    let mut command = Command::new("redis-cli");
    command.args(["-p", &server.replication_port().to_string(), "--rdb"]).arg(backup.join("dump.rdb"));
    assert!(command.output().unwrap().status.success());
    let plain = Server::start(Setup::plain().directory(&backup));
    assert_eq!((plain.connect().run("DBSIZE").integer(), users(&mut plain.connect()).len()), (1, 1));
    drop(plain);
    let restored = Server::start(setup().directory(&backup));
    assert!(restored.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    restored.wait_leading();
    let mut app = log_in(&restored, "app secret").expect("the backup's user");
    assert_eq!(
        (app.run("GET k").text(), setting(&mut app, "maxmemory")),
        ("v".into(), (200 << 20).to_string())
    );
    ok(&mut app, "ACL SETUSER further");

    ok(&mut admin, "ACL SETUSER app -acl");
    ok(&mut admin, "ACL SETUSER default -acl");
    server.kill();
    let log = server.directory().join("raftlog");
    assert_eq!(
        raftlog_tool(&["recover", "--single", "--apply", log.to_str().unwrap()]).status.code(),
        Some(6)
    );
    server.restart();
    assert!(log_in(&server, "rescue own").is_none(), "the log outranks the file");
    refused(&mut log_in(&server, "app secret").unwrap(), "ACL SETUSER app +@all", "NOPERM");

    server.kill();
    let further = ["local-user=rescue".to_string()];
    server.set_module_arguments(server.setup().module.iter().flatten().cloned().chain(further).collect());
    server.restart();
    server.wait_leading();
    let mut rescuer = log_in(&server, "rescue own").unwrap();
    ok(&mut rescuer, "ACL LOAD");
    assert_eq!(users(&mut server.connect()), ["default", "rescue"]);

    ok(&mut rescuer, "CONFIG SET raft.share-config no");
    ok(&mut rescuer, "ACL SETUSER own");
    wait_for("the end", PATIENCE, || server.field("raft_config_shared") == "no");
    assert_eq!(users(&mut rescuer), ["default", "own", "rescue"]);
}

#[test]
fn a_local_user_is_a_difference_until_the_other_nodes_have_one_of_that_name() {
    let _serial = serial(seconds(120));
    let mut cluster = start(3, &["share-config=yes"]);
    (0..3).for_each(|node| wait_field(&cluster, node, "raft_config_shared", "yes"));
    for (node, differing) in [(0, "1"), (1, "1"), (2, "0")] {
        cluster.kill(node);
        let server = cluster.server(node);
        let given = server.setup().module.iter().flatten().cloned();
        server.set_module_arguments(given.chain(["local-user=probe".to_string()]).collect());
        cluster.restart(node);
        wait_field(&cluster, node, "raft_ready", "yes");
        (0..3).for_each(|asked| wait_field(&cluster, asked, "raft_differing_nodes", differing));
    }
}

#[test]
fn a_node_keeps_each_of_several_local_users() {
    let _serial = serial(seconds(60));
    let own = "--user probe on >one +ping --user exporter on >two +info --user other on >three +ping";
    let setup = Setup::with_module().server_arguments(own).module_argument("share-config=yes");
    let mut server = Server::start(setup.module_argument("local-user=probe exporter"));
    assert!(server.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    wait_for("shared users", PATIENCE, || server.field("raft_config_shared") == "yes");
    ok(&mut server.connect(), "ACL SETUSER app");
    assert_eq!(server.connect().run("ACL DELUSER other").integer(), 1);
    server.kill();
    server.restart();
    server.wait_leading();
    assert_eq!(users(&mut server.connect()), ["app", "default", "exporter", "probe"]);
}

#[test]
fn a_node_that_differs_is_shown_and_does_not_lead() {
    let _serial = serial(seconds(180));
    let mut cluster = start(3, &[]);
    cluster.transfer(0);
    // More users than are read at once.
    for mut admin in (0..2).map(|node| cluster.connect(node)) {
        (0..20).for_each(|user| ok(&mut admin, &format!("ACL SETUSER app{user} on >secret +get +set")));
    }
    let mut odd = cluster.connect(2);
    ok(&mut odd, "CONFIG SET maxmemory 1 maxmemory-policy allkeys-random");
    (0..100).for_each(|key| ok(&mut cluster.connect(0), &format!("SET key{key} v")));
    let mut ids = cluster.ids();
    ids.sort();
    let field = format!("raft_node{}_differs", ids.binary_search(&cluster.id(2)).unwrap());
    for node in 0..3 {
        wait_field(&cluster, node, &field, "users,maxmemory,maxmemory-policy");
        wait_field(&cluster, node, "raft_differing_nodes", "1");
    }
    ok(&mut odd, "CONFIG SET raft.share-config yes");
    wait_for("a hand-over", PATIENCE, || cluster.connect(0).run("RAFT.TRANSFER_LEADER").is_ok());
    assert_eq!(cluster.leader(), 1);

    // Node 2 alone has the last entry, so it wins the election.
    cluster.kill_noticed(0);
    ok(&mut cluster.connect(1), "SET last v");
    cluster.kill(1);
    cluster.restart(0);
    wait_for("node 0 to serve", PATIENCE, || cluster.connect(0).run("DBSIZE") == Value::Integer(101));
    assert_eq!(cluster.field(0, "raft_config_shared"), "no", "node 2 does not impose its own");
}
