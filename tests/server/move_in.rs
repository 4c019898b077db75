//! Adding the module to a server that has data, users and a configuration, and running that server without it again.

use cluster::{Cluster, Options, PATIENCE, Server, Setup, module_library, seconds, serial, wait_for};
use redisraft_model::settings::SETTINGS;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

fn home() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// A server without the module, as it was before.
fn plain(home: &TempDir, arguments: &str) -> Server {
    let setup = Setup::plain().directory(home.path());
    Server::start(if arguments.is_empty() { setup } else { setup.server_arguments(arguments) })
}

fn with_module(home: &TempDir) -> Server {
    Server::start(Setup::with_module().directory(home.path()))
}

/// What INIT says, which must refuse and name all of `names`.
fn refusal(server: &Server, names: &[&str]) -> String {
    let reply = server.connect().run("RAFT.CLUSTER INIT").text();
    for name in names {
        assert!(reply.starts_with("ERR ") && reply.contains(name), "{name}: {reply}");
    }
    assert!(server.connect().run("SET k v").is_error("NOCLUSTER"));
    reply
}

fn assert_founded(server: &Server, command: &str) {
    let reply = server.connect().run(command).text();
    assert!(reply.starts_with("OK "), "{reply}");
    server.wait_leading();
}

/// With `everysec` a server puts a write off while a sync is under way, and a kill would lose it.
const APPENDS: &str = "--appendonly yes --appendfsync always";

/// The server's last writes are in its append only file alone.
fn append_only(home: &TempDir, keys: &[&str]) {
    let mut before = plain(home, APPENDS);
    let mut connection = before.connect();
    for key in keys {
        assert!(connection.run(&format!("SET {key} data")).is_ok());
    }
    before.kill();
}

#[test]
fn a_cluster_does_not_begin_beside_an_append_only_file_that_was_not_loaded() {
    let _serial = serial(seconds(90));
    let home = home();
    append_only(&home, &["old"]);
    let mut server = with_module(&home);
    refusal(&server, &["appendonlydir", "SHUTDOWN SAVE", "FORCE"]);
    server.kill();
    // In the order that it names.
    let mut before = plain(&home, "--appendonly yes");
    // A server that still loads would save nothing.
    wait_for("the data", PATIENCE, || before.connect().run("GET old").text() == "data");
    before.connect().send(&["SHUTDOWN", "SAVE"]).expect("sent");
    before.wait_exit();
    let server = with_module(&home);
    assert_founded(&server, "RAFT.CLUSTER INIT");
    assert_eq!(server.connect().run("GET old").text(), "data");
}

#[test]
fn nor_with_the_data_of_an_older_dump() {
    let _serial = serial(seconds(60));
    let home = home();
    let mut before = plain(&home, APPENDS);
    assert!(before.connect().run("SET old data").is_ok());
    assert!(before.connect().run("SAVE").is_ok());
    assert!(before.connect().run("SET new data").is_ok());
    before.kill();
    let server = with_module(&home);
    refusal(&server, &["appendonlydir"]);
    // The way out.
    fs::rename(home.path().join("appendonlydir"), home.path().join("appendonlydir.old")).expect("moved");
    assert_founded(&server, "RAFT.CLUSTER INIT");
    assert_eq!(server.connect().run("GET old").text(), "data");
}

#[test]
fn data_under_another_name_is_named_and_can_be_left_behind() {
    let _serial = serial(seconds(90));
    let home = home();
    let mut before = plain(&home, "--dbfilename shop.rdb");
    assert!(before.connect().run("SET old data").is_ok());
    assert!(before.connect().run("SAVE").is_ok());
    before.kill();
    let mut server = with_module(&home);
    refusal(&server, &["shop.rdb", "dbfilename"]);
    server.kill();
    let setup = Setup::with_module().directory(home.path());
    let mut server = Server::start(setup.server_arguments("--dbfilename shop.rdb"));
    // A dump that came while the server ran.
    let copy = home.path().join("copy.rdb");
    fs::copy(home.path().join("shop.rdb"), &copy).expect("copied");
    fs::rename(&copy, home.path().join("shop.rdb")).expect("moved");
    refusal(&server, &["shop.rdb", "restart the server"]);
    server.kill();
    server.restart();
    assert_founded(&server, "RAFT.CLUSTER INIT");
    assert_eq!(server.connect().run("GET old").text(), "data");
    server.kill();

    fs::remove_dir_all(home.path().join("raftlog")).expect("removed");
    let server = with_module(&home);
    refusal(&server, &["shop.rdb"]);
    assert_founded(&server, &format!("RAFT.CLUSTER INIT {} FORCE", "c".repeat(32)));
    assert_eq!(server.connect().run("DBSIZE").integer(), 0);
}

#[test]
fn a_node_is_announced_where_its_server_listens() {
    let _serial = serial(seconds(60));
    let setup = Setup { module: Some(Vec::new()), ..Setup::plain() }; // bound to 127.0.0.1
    let server = Server::start(setup);
    assert_founded(&server, "RAFT.CLUSTER INIT");
    let info = server.connect().run("RAFT.INFO").text();
    let own = format!("addr=127.0.0.1,port={}", server.port());
    assert!(info.contains(&own), "{info}");
    let refusal = server.connect().run("RAFT.NODE ADD 0 0.0.0.0:7000").text();
    assert!(refusal.contains("name one that others can connect to"), "{refusal}");
}

/// Nobody is there: it is only told.
#[test]
fn a_node_that_protected_mode_hides_says_so() {
    let _serial = serial(seconds(60));
    let setup = Setup { module: Some(vec!["addr=192.0.2.1:6379".to_owned()]), ..Setup::plain() };
    let says = |server: &Server| {
        server.log_text().contains("protected-mode refuses clients and nodes of other machines")
    };
    let server = Server::start(setup.clone());
    assert!(says(&server), "{}", server.log_tail(20));
    drop(server);
    let server = Server::start(setup.server_arguments("--requirepass secret"));
    assert!(!says(&server), "{}", server.log_tail(20));
}

fn write(home: &TempDir, name: &str, text: &str) -> String {
    fs::write(home.path().join(name), text).expect("written");
    home.path().join(name).display().to_string()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("a file")
}

#[test]
fn users_that_were_saved_can_be_read_without_the_module() {
    let _serial = serial(seconds(60));
    let home = home();
    let users = write(
        &home,
        "users.acl",
        "user default on nopass ~* &* +@all\nuser reader on nopass ~* -@all +get +acl\n",
    );
    let setup = Setup::with_module().directory(home.path()).server_arguments(&format!("--aclfile {users}"));
    let mut server = Server::start(setup);
    assert_founded(&server, "RAFT.CLUSTER INIT");
    let mut connection = server.connect();
    assert!(connection.run("SET k v").is_ok());
    assert!(connection.run("ACL SETUSER writer on nopass ~* -@all +set").is_ok());
    assert!(connection.run("ACL SAVE").is_ok());
    let saved = read(Path::new(&users));
    assert!(saved.contains("user writer ") && !saved.to_lowercase().contains("+raft"), "{saved}");
    // Whoever may not save cannot do it in this way, and the rights themselves stay.
    assert!(connection.run("AUTH writer x").is_ok());
    assert!(connection.run("ACL SAVE").is_error("NOPERM"));
    assert!(connection.run("SET k w").is_ok());
    server.kill();
    server.restart();
    server.wait_leading();
    let mut connection = server.connect();
    assert!(connection.run("AUTH reader x").is_ok());
    assert_eq!(connection.run("GET k").text(), "w");
    server.kill();
    let server = plain(&home, &format!("--aclfile {users}"));
    assert!(server.connect().run("AUTH writer x").is_ok());
}

#[test]
fn a_configuration_that_includes_the_module_can_be_rewritten() {
    let _serial = serial(seconds(90));
    let home = home();
    let setup = Setup::plain();
    let port = setup.port;
    let module = format!("loadmodule {} addr=127.0.0.1:{port}\n", module_library().display());
    let module = write(&home, "module.conf", &module);
    let text =
        format!("port {port}\nbind 127.0.0.1\nuser reader on nopass ~* -@all +get\ninclude {module}\n");
    let file = write(&home, "redis.conf", &text);
    let mut server = Server::start(Setup { arguments: vec![file.clone()], ..setup }.directory(home.path()));
    assert_founded(&server, "RAFT.CLUSTER INIT");
    assert!(server.connect().run("SET k v").is_ok());
    for _ in 0..2 {
        assert!(server.connect().run("CONFIG REWRITE").is_ok());
        let text = read(Path::new(&file));
        assert!(text.contains("user reader ") && !text.to_lowercase().contains("+raft"), "{text}");
        server.kill();
        server.restart();
        server.wait_leading();
        let mut connection = server.connect();
        assert!(connection.run("AUTH reader x").is_ok());
        assert_eq!(connection.run("GET k").text(), "v");
    }
    let rewritten = read(Path::new(&file));
    assert!(!rewritten.contains("\nloadmodule "), "the included file has that line: {rewritten}");
    // Release 0.2 has repeated it.
    write(&home, "redis.conf", &(rewritten + &read(Path::new(&module))));
    server.kill();
    server.restart();
    let log = server.log_text();
    assert!(
        log.contains("loadmodule stands more than once") && log.contains("take out loadmodule, raft.*"),
        "{log}"
    );
}

/// A server that is started with this configuration file, and the module.
fn configured(home: &TempDir, lines: &str) -> Server {
    let setup = Setup::plain();
    let head = format!("port {}\nbind 127.0.0.1\nloadmodule {}\n", setup.port, module_library().display());
    let file = write(home, "redis.conf", &(head + lines));
    Server::spawn(Setup { arguments: vec![file], ..setup }.directory(home.path()))
}

#[test]
fn a_misspelt_setting_is_named_with_the_nearest_one() {
    let _serial = serial(seconds(60));
    let home = home();
    let mut server = configured(&home, "raft.election-timeout 2000\nraft.adr 127.0.0.1:7000\n");
    assert_ne!(server.wait_exit(), Some(0));
    let expected = "redis.conf:5: unknown setting 'raft.adr', did you mean 'raft.addr'?";
    assert!(server.log_text().contains(expected), "{}", server.log_tail(20));

    let mut server = Server::spawn(Setup::with_module().module_argument("bogus=1"));
    assert_ne!(server.wait_exit(), Some(0));
    let log = server.log_text();
    assert!(log.contains("unknown module argument 'bogus': allowed are id, addr,"), "{log}");
    assert!(SETTINGS.iter().all(|setting| log.contains(&format!(" {}", setting.name))), "{log}");
}

/// The server alone knows its command line, and Redis 7 does not say what it means.
#[test]
fn a_misspelt_setting_of_the_command_line_ends_with_the_right_ones() {
    let _serial = serial(seconds(60));
    let mut server = Server::spawn(Setup::with_module().server_arguments("--raft.leader_wait 100"));
    assert_ne!(server.wait_exit(), Some(0));
    let log = server.log_text();
    assert!(
        log.contains("is misspelt; there are raft.id, raft.addr,")
            && SETTINGS.iter().all(|setting| log.contains(&format!(" raft.{}", setting.name))),
        "{log}"
    );
    let mut server = Server::start(Setup::with_module());
    server.terminate();
    assert!(!server.log_text().contains("is misspelt"), "{}", server.log_tail(20));
}

#[test]
fn a_configuration_of_redisraft_is_taken() {
    let _serial = serial(seconds(60));
    let home = home();
    let lines = "raft.sharding no\nraft.periodic-interval 100\nraft.proxy-response-timeout 10000\nraft.scan-size 1000\n\
                 raft.shardgroup-update-interval 5000\nraft.slot-config 0:16383\nraft.trace no\n";
    let mut server = configured(&home, lines);
    server.wait_ready();
    let log = server.log_text();
    assert_eq!(log.matches("is a setting of RedisRaft that means nothing here").count(), 6, "{log}");
    let mut connection = server.connect();
    for (value, shown) in [("yes", "on"), ("no", "off"), ("on", "on"), ("off", "off")] {
        assert!(connection.run(&format!("CONFIG SET raft.trace {value}")).is_ok(), "{value}");
        assert_eq!(connection.run("CONFIG GET raft.trace").text(), format!("raft.trace {shown}"));
    }
    assert!(connection.run("CONFIG REWRITE").is_ok());
    assert!(read(&home.path().join("redis.conf")).contains("raft.sharding"));
    server.kill();
    server.restart();
}

/// Somebody who reads the log after a quiet day finds no warning of the module, and no words of its inside.
#[test]
fn a_quiet_life_gives_no_reason_for_a_warning() {
    let _serial = serial(seconds(120));
    // A slow disk is a reason, also after the restart.
    let module_arguments = vec!["disk-stall-limit=0".to_owned()];
    let server_arguments = Some(crate::latency::NEVER_SLOW.into());
    let mut cluster =
        Cluster::start_with(&Options { module_arguments, server_arguments, ..Options::default() });
    cluster.calm();
    let leader = cluster.leader();
    assert!(cluster.client().run("SET k v").is_ok());
    assert!(cluster.connect(leader).run("RAFT.DEBUG COMPACT").is_ok());
    cluster.transfer_from(leader);
    let followers = [0, 1, 2].into_iter().filter(|node| *node != leader);
    for node in followers.chain([leader]) {
        cluster.server(node).terminate();
    }
    for node in 0..3 {
        cluster.server(node).relaunch();
    }
    wait_for("the value", PATIENCE, || cluster.client().run("GET k").text() == "v");
    for node in 0..3 {
        let text = cluster.server(node).log_text();
        // Stopping all nodes does use up the failure tolerance, and servers of the matrix are unchecked or have defects.
        let expected = [
            "shutting down: without",
            "one more failure",
            "this server is newer than any",
            "has defects that",
        ];
        let is_expected = |line: &str| expected.iter().any(|text| line.contains(text));
        let own: Vec<&str> =
            text.lines().filter(|line| line.contains("<raft>") && !is_expected(line)).collect();
        assert!(own.len() > 3, "{text}");
        let is_odd =
            |line: &&&str| line.contains(" # ") || line.contains(['{', '}']) || line.contains("Some(");
        assert_eq!(own.iter().find(is_odd), None, "node {node}");
    }
}
