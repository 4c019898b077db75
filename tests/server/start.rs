//! Starting: the lines of docs/one-machine.md in both styles, the configuration, and everything that must be refused.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use cluster::{
    Account, Cluster, Connection, Options, Server, Setup, Value, can_mount, free_port, module_library,
    parse_info, require, seconds, serial, wait_for,
};

/// A server that is started with the words of a line of the manual after `redis-server`, in its own directory.
fn started_as_in_the_manual(line: &str, port: u16) -> Server {
    let line = line.replace("PORT", &port.to_string());
    let (arguments, module) =
        line.split_once(" --loadmodule <path>/libredisraft.so ").expect("a line of the manual");
    // The manual leaves the addresses to the server's default, which is every interface: a test stays on loopback.
    let arguments = format!("{arguments} --bind 127.0.0.1 -::1 --enable-debug-command yes");
    let words = |text: &str| text.split(' ').map(str::to_owned).collect();
    let setup = Setup { port, arguments: words(&arguments), module: Some(words(module)), ..Setup::plain() };
    Server::start(setup)
}

fn redis_cli(port: u16, arguments: &str) -> String {
    let output = Command::new("redis-cli")
        .args(["-p", &port.to_string()])
        .args(arguments.split(' '))
        .output()
        .expect("redis-cli can be started");
    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}

fn lines_of_the_manual(line: &str) {
    let ports = [free_port(), free_port(), free_port()];
    let mut servers: Vec<Server> = ports.iter().map(|port| started_as_in_the_manual(line, *port)).collect();
    // The first one leads to the end, however slow the machine is.
    for port in ports {
        assert_eq!(redis_cli(port, "CONFIG SET raft.election-timeout 20000"), "OK");
        assert_eq!(redis_cli(port, "CONFIG SET raft.disk-stall-limit 0"), "OK");
    }
    let initialized = redis_cli(ports[0], "raft.cluster init");
    assert!(initialized.starts_with("OK ") && initialized.len() == 3 + 32, "{initialized}");
    for port in &ports[1..] {
        let joined = redis_cli(*port, &format!("raft.cluster join localhost:{}", ports[0]));
        assert!(joined.starts_with("OK"), "{joined}");
    }
    let info = |port: u16| parse_info(&redis_cli(port, "--raw RAFT.INFO"));
    wait_for("three voters", seconds(20), || {
        ports.iter().all(|port| info(*port).get("raft_num_voting_nodes").is_some_and(|count| count == "3"))
    });
    assert_eq!(redis_cli(ports[0], "SET mykey myvalue"), "OK");
    assert_eq!(redis_cli(ports[0], "GET mykey"), "myvalue");
    for port in &ports[1..] {
        assert!(
            redis_cli(*port, "GET mykey").contains(&format!("localhost:{}", ports[0])),
            "a host name is kept"
        );
        wait_for("the write on every node", seconds(10), || {
            redis_cli(*port, "RAFT.DEBUG EXEC GET mykey") == "myvalue"
        });
    }
    for server in &mut servers {
        assert!(server.directory().join("raftlog1.db").is_dir(), "the log is where it was asked for");
        server.terminate();
    }
}

#[test]
fn the_lines_of_the_manual_work_as_they_stand() {
    let _serial = serial(seconds(90));
    let page = crate::manual::page("one-machine.md").replace("\\\n    ", "");
    let mut lines = page.lines().filter_map(|line| line.trim().strip_prefix("redis-server "));
    let first = lines.next().expect("a line that starts a server");
    lines_of_the_manual(&first.replace("5001", "PORT").replace("target/release/", "<path>/"));
}

#[test]
fn the_lines_of_the_manual_work_as_server_settings() {
    let _serial = serial(seconds(90));
    lines_of_the_manual(
        "--port PORT --loadmodule <path>/libredisraft.so --raft.log-filename raftlog1.db --raft.addr localhost:PORT",
    );
}

#[test]
fn a_configuration_file_names_the_settings() {
    let _serial = serial(seconds(60));
    let home = tempfile::tempdir().expect("a temporary directory");
    let setup = Setup::plain();
    let file = home.path().join("redis.conf");
    let text = format!(
        "port {port}\nbind 127.0.0.1\nloadmodule {library}\nraft.log-filename fromfile\nraft.addr 127.0.0.1:{port}\n\
         raft.election-timeout 800\nraft.request-timeout 100\n",
        port = setup.port,
        library = module_library().display()
    );
    fs::write(&file, text).expect("a configuration file");
    let arguments = vec![file.display().to_string()];
    let server = Server::start(Setup { arguments, ..setup }.directory(home.path()));
    let mut connection = server.connect();
    assert_eq!(connection.run("CONFIG GET raft.election-timeout").text(), "raft.election-timeout 800");
    assert!(connection.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    assert!(home.path().join("fromfile").is_dir());
}

#[test]
fn settings_are_read_and_changed_at_run_time() {
    let _serial = serial(seconds(60));
    let server = Server::start(Setup::with_module()); // those of a cluster are given other timeouts
    let mut connection = server.connect();
    assert!(connection.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    server.wait_leading();
    let defaults = [
        ("log-filename", "raftlog"),
        ("log-fsync", "yes"),
        ("persist", "yes"),
        ("election-timeout", "400"),
        ("request-timeout", "100"),
        ("connection-timeout", "3000"),
        ("join-timeout", "120000"),
        ("response-timeout", "1000"),
        ("reconnect-interval", "100"),
        ("append-req-max-count", "8"),
        ("snapshot-req-max-count", "32"),
        ("quorum-reads", "yes"),
        ("leader-wait-ms", "1500"),
        ("loglevel", "notice"),
    ];
    for (name, value) in defaults {
        let reply = connection.run(&format!("CONFIG GET raft.{name}"));
        assert_eq!(reply.text(), format!("raft.{name} {value}"));
    }
    assert!(connection.run("CONFIG GET raft.*").array().len() >= 2 * defaults.len());
    for (name, value) in [("leader-wait-ms", "300"), ("election-timeout", "2000"), ("quorum-reads", "no")] {
        assert!(connection.run(&format!("CONFIG SET raft.{name} {value}")).is_ok(), "{name}");
        assert_eq!(connection.run(&format!("CONFIG GET raft.{name}")).text(), format!("raft.{name} {value}"));
    }
    assert!(connection.run("CONFIG SET raft.log-filename raftlog").is_ok(), "it is read at load, and stays");
    for wrong in
        ["election-timeout 200", "election-timeout -1", "leader-wait-ms x", "log-filename other", "nosuch 1"]
    {
        let reply = connection.run(&format!("CONFIG SET raft.{wrong}"));
        assert!(matches!(reply, Value::Error(_)), "CONFIG SET raft.{wrong}: {reply}");
    }
    assert_eq!(connection.run("CONFIG GET raft.election-timeout").text(), "raft.election-timeout 2000");
}

/// Starts a server that must refuse to load, and returns the line that says why: one that names all of `names`.
pub fn refused(setup: Setup, names: &[&str]) -> String {
    let what = format!("{:?} {:?}", setup.arguments, setup.module);
    let mut server = Server::spawn(setup);
    let code = server.wait_exit();
    assert_ne!(code, Some(0), "{what} ended without an error");
    let text = server.log_text();
    assert!(!text.contains("panicked at"), "{what} panicked:\n{text}");
    assert!(!text.contains("REDIS BUG REPORT"), "{what} crashed:\n{text}");
    let lower: Vec<String> = names.iter().map(|name| name.to_lowercase()).collect();
    let is_reason = |line: &&str| {
        let line = line.to_lowercase();
        line.contains("raft") && lower.iter().all(|name| line.contains(name))
    };
    let reason = text.lines().find(is_reason);
    reason.unwrap_or_else(|| panic!("{what}: no line names {names:?}:\n{text}")).to_owned()
}

#[test]
fn bad_arguments_are_refused_with_one_clear_line() {
    let _serial = serial(seconds(90));
    for (argument, names) in [
        ("nosuch=1", ["nosuch", ""]),
        ("election-timeout=soon", ["election-timeout", "soon"]),
        ("election-timeout=200", ["election-timeout", "request-timeout"]),
        ("peer-addr=nowhere", ["peer-addr", "nowhere"]),
        ("peer-addr=0.0.0.0:17000", ["0.0.0.0:17000", "as in 10.0.0.1:6379"]),
        ("peer-listen=host:99999", ["peer-listen", "99999"]),
        ("log-fsync=maybe", ["log-fsync", "maybe"]),
        ("novalue", ["novalue", ""]),
    ] {
        let module = vec!["log-filename=raftlog".to_owned(), argument.to_owned()];
        refused(Setup { module: Some(module), ..Setup::plain() }, &names);
    }
    refused(Setup::with_module().module_argument("log-filename=twice"), &["log-filename", "twice"]);
}

#[test]
fn server_settings_that_break_the_promise_are_refused() {
    let _serial = serial(seconds(90));
    for (arguments, names) in [
        ("--cluster-enabled yes", ["cluster-enabled", "remove"]),
        ("--appendonly yes", ["SHUTDOWN SAVE", "Then set appendonly no"]),
        ("--replicaof 127.0.0.1 1", ["replicaof", ""]),
        ("--rename-command REPLICAOF secret", ["REPLICAOF", "rename"]),
    ] {
        refused(Setup::with_module().server_arguments(arguments), &names);
    }
    refused(Setup::with_module().module_argument("log-filename=twice"), &["log-filename", "twice"]);
}

#[test]
fn a_peer_port_in_use_is_refused() {
    let _serial = serial(seconds(60));
    let setup = Setup::with_module();
    let peer_port = setup.port + 10_000;
    let _taken = std::net::TcpListener::bind(("127.0.0.1", peer_port)).expect("a free port");
    refused(setup, &[&peer_port.to_string(), "in use"]);
}

#[test]
fn a_read_only_directory_is_refused() {
    let _serial = serial(seconds(60));
    let home = tempfile::tempdir().expect("a temporary directory");
    fs::set_permissions(home.path(), fs::Permissions::from_mode(0o555)).expect("permissions");
    let setup = Setup { account: Account::Nobody, ..Setup::with_module() }.directory(home.path());
    refused(setup, &["raftlog", "permission"]);
    fs::set_permissions(home.path(), fs::Permissions::from_mode(0o755)).expect("permissions");
}

#[test]
fn a_full_disk_is_refused() {
    let _serial = serial(seconds(60));
    require!(can_mount(), "the right to mount");
    let setup = Setup { disk_mb: Some(1), ..Setup::with_module() };
    let mut server = Server::start(setup);
    let mut connection = server.connect();
    let reply = connection.run("RAFT.CLUSTER INIT");
    assert!(
        matches!(reply, Value::Error(_)) && reply.text().contains("space"),
        "INIT on a full disk: {reply}"
    );
    assert!(connection.run("SET k v").is_error("NOCLUSTER"));
    assert!(!server.has_exited());
}

#[test]
fn a_log_that_is_a_file_is_refused() {
    let _serial = serial(seconds(60));
    let home = tempfile::tempdir().expect("a temporary directory");
    fs::write(home.path().join("raftlog"), "not a directory").expect("a file");
    refused(Setup::with_module().directory(home.path()), &["raftlog", "directory"]);
    let kept = fs::read_to_string(home.path().join("raftlog")).expect("the file is still there");
    assert_eq!(kept, "not a directory");
}

#[test]
fn a_second_server_on_the_same_log_is_refused_and_harms_nothing() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    cluster.client().run("SET k v");
    let directory = cluster.server(0).directory().to_owned();
    refused(Setup::with_module().directory(&directory), &["raftlog", "in use"]);
    assert!(cluster.client().run("SET k w").is_ok());
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(cluster.client().run("GET k").text(), "w");
}

#[test]
fn the_module_cannot_be_unloaded() {
    let _serial = serial(seconds(30));
    let server = Server::start(Setup::with_module().server_arguments("--enable-module-command yes"));
    let mut connection = server.connect();
    let reply = connection.run("MODULE UNLOAD raft");
    assert!(matches!(reply, Value::Error(_)), "{reply}");
    // Newer servers have a reason of their own before they ask the module.
    let reasons = ["raft cannot be unloaded", "raft unload blocked"];
    assert!(reasons.iter().any(|reason| server.log_text().contains(reason)), "the log does not say why");
    assert!(connection.run("SET k v").is_error("NOCLUSTER"));
}

#[test]
fn existing_data_is_kept_by_init_and_protected_from_join() {
    let _serial = serial(seconds(60));
    let cluster = Cluster::start(1);
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut before = Server::start(Setup::plain().directory(home.path()));
    before.connect().run("SET old data");
    assert!(before.connect().run("SAVE").is_ok());
    before.terminate();
    let server = Server::start(Setup::with_module().directory(home.path()));
    let mut connection = server.connect();
    let address = format!("127.0.0.1:{}", cluster.port(0));
    let reply = connection.run(&format!("RAFT.CLUSTER JOIN {address}"));
    assert!(reply.text().contains("FORCE"), "a node with data joined: {reply}");
    let reply = connection.run("RAFT.CLUSTER INIT");
    // Existing data becomes the first snapshot; a module without snapshots must refuse instead of losing it.
    if reply.text().starts_with("OK") {
        server.wait_leading();
        assert_eq!(connection.run("GET old").text(), "data");
    } else {
        assert!(reply.text().contains("data"), "{reply}");
    }
    assert!(cluster.client().run("SET k v").is_ok());
}

/// The node is up before its server follows it, and who waits for a leader must not be hit by the change of roles. Long
/// pipelines keep the server busy, so that some of the commands fall between the two.
#[test]
fn who_sends_while_a_cluster_begins_is_served_or_told_to_try_again() {
    let _serial = serial(seconds(90));
    for _ in 0..5 {
        let server = Server::start(Setup::with_module());
        let length = 1000;
        let pipeline = cluster::encode(&["SET", "k", "v"]).repeat(length);
        let served = std::thread::scope(|scope| {
            let clients: Vec<_> = (0..8)
                .map(|_| {
                    let (connection, pipeline) = (server.connect(), &pipeline);
                    scope.spawn(move || until_served(connection, pipeline, length))
                })
                .collect();
            assert!(server.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
            clients.into_iter().map(|client| client.join().expect("a client")).collect::<Vec<_>>()
        });
        assert_eq!(served, vec![Ok(()); 8]);
    }
}

/// Sends so many commands at a time until one is executed. Error: a reply that is neither that nor an invitation to try again.
fn until_served(mut connection: Connection, pipeline: &[u8], length: usize) -> Result<(), String> {
    let mut served = false;
    while !served {
        connection.send_raw(pipeline).expect("the server reads");
        for _ in 0..length {
            let reply = connection.receive().expect("a reply");
            served |= reply.is_ok();
            if !reply.is_ok() && !reply.is_error("NOCLUSTER") && !reply.is_error("CLUSTERDOWN") {
                return Err(reply.text());
            }
        }
    }
    Ok(())
}

/// Its own settings can keep a server from executing what the log says. It must not go on with another dataset.
#[test]
fn a_server_that_lacks_a_database_of_its_log_does_not_serve_and_says_what_to_do() {
    let _serial = serial(seconds(60));
    let home = tempfile::tempdir().expect("a temporary directory");
    let setup = Setup::with_module().directory(home.path());
    let more_databases = setup.clone().server_arguments("--databases 64");
    let mut server = Server::start(more_databases.clone());
    let mut connection = server.connect();
    assert!(connection.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    server.wait_leading();
    for line in ["SET base one", "SELECT 20", "SET base two"] {
        assert!(connection.run(line).is_ok(), "{line}");
    }
    server.kill();
    let mut server = Server::start(setup.clone());
    crate::advice::wait_reply(
        &server,
        "RAFT.HEALTH",
        "lacks a database. Start it with the settings, modules and version",
    );
    assert!(server.connect().run("GET base").is_error(""));
    server.kill();
    let mut server = Server::start(more_databases);
    server.wait_leading();
    let mut connection = server.connect();
    assert_eq!(connection.run("GET base").text(), "one");
    assert!(connection.run("SELECT 20").is_ok());
    assert_eq!(connection.run("GET base").text(), "two");
    server.kill();
    // The way out: what cannot be executed, here the SELECT, is left out.
    let server = Server::start(setup.server_arguments("--raft.skip-failing-commands yes"));
    server.wait_leading();
    assert_eq!(server.connect().run("GET base").text(), "two");
}

/// The server writes down what the module has set, also the address of the feed as its master's.
#[test]
fn a_rewritten_configuration_starts_again() {
    let _serial = serial(seconds(90));
    let homes = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let mut servers = homes.each_ref().map(|home| {
        let (setup, file) = (Setup::plain(), home.path().join("redis.conf"));
        let (port, library) = (setup.port, module_library());
        let module = format!(
            "loadmodule {} log-filename=raftlog addr=127.0.0.1:{port} share-config=no",
            library.display()
        );
        fs::write(&file, format!("port {port}\nbind 127.0.0.1\n{module}\n")).expect("a configuration file");
        Server::start(Setup { arguments: vec![file.display().to_string()], ..setup }.directory(home.path()))
    });
    assert!(servers[0].connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    servers[0].wait_leading();
    let join = format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", servers[0].port());
    assert!(servers[1].connect().run(&join).text().starts_with("OK"));
    assert!(cluster::Client::new(servers.iter().map(Server::port).collect()).run("SET k v").is_ok());
    for server in &mut servers {
        let mut connection = server.connect();
        assert!(connection.run("ACL SETUSER alice on >secret ~* +@all").is_ok());
        assert!(connection.run("CONFIG SET raft.leader-wait-ms 5000").is_ok());
        assert!(connection.run("CONFIG REWRITE").is_ok());
        server.kill();
    }
    assert!(fs::read_to_string(homes[1].path().join("redis.conf")).expect("a file").contains("\nreplicaof "));
    servers.iter_mut().for_each(Server::restart);
    let mut client = cluster::Client::new(servers.iter().map(Server::port).collect());
    assert_eq!(client.run("GET k").text(), "v");
    for server in &servers {
        let mut connection = server.connect();
        assert!(connection.run("AUTH alice secret").is_ok());
        assert_eq!(connection.run("CONFIG GET raft.leader-wait-ms").text(), "raft.leader-wait-ms 5000");
    }
}

/// The server asks for as many as its clients may use; a log without one ends its node.
#[test]
fn clients_cannot_use_up_the_files_of_the_module() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_with(&Options { size: 1, ..Options::default() });
    let mut connection = cluster.connect(0);
    let limits = format!("/proc/{}/limits", cluster.server(0).pid().expect("a running server"));
    for clients in [500, 600] {
        let reply = connection.run(&format!("CONFIG SET maxclients {clients}"));
        assert!(reply.is_ok(), "{reply}");
        let text = fs::read_to_string(&limits).expect("limits");
        let line = text.lines().find(|line| line.starts_with("Max open files")).expect("a line");
        let limit: i64 = line.split_whitespace().nth(3).expect("a number").parse().expect("a number");
        let clients = connection.run("CONFIG GET maxclients").text();
        let clients: i64 = clients.split(' ').nth(1).expect("a value").parse().expect("a number");
        assert!(limit >= clients + 300, "{line}, {clients} clients");
    }
}

/// What an administrator sets meanwhile would lose data, or keep the server from its next start.
#[test]
fn settings_that_the_module_needs_stay() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let mut connection = cluster.connect(0);
    for (name, other, kept) in [
        ("appendonly", "yes", "no"),
        ("save", "1 1", ""),
        ("repl-timeout", "600", "60"),
        ("slave-read-only", "no", "yes"),
    ] {
        assert!(connection.call(&["CONFIG", "SET", name, other]).expect("a reply").is_ok(), "{name}");
        assert_eq!(connection.run(&format!("CONFIG GET {name}")).text(), format!("{name} {kept}"));
    }
    let limits = "normal 0 0 0 replica 1mb 1mb 1 pubsub 0 0 0";
    assert!(
        connection.call(&["CONFIG", "SET", "client-output-buffer-limit", limits]).expect("a reply").is_ok()
    );
    let limits = connection.run("CONFIG GET client-output-buffer-limit").text();
    assert!(limits.contains("slave 0 0 0") || limits.contains("replica 0 0 0"), "{limits}");
    let text = cluster.server(0).log_text();
    assert!(text.contains("appendonly is 'no' while this node is in a cluster"), "{text}");
    assert!(!cluster.server(0).directory().join("appendonlydir").exists());
    cluster.kill(0);
    cluster.restart(0);
    assert!(cluster.client().run("SET k v").is_ok());
}

/// With `tls-replication yes` the server would speak TLS to its feed, which is a plain port of the module.
#[test]
fn a_server_whose_replication_is_to_use_tls_serves() {
    let _serial = serial(seconds(60));
    let home = tempfile::tempdir().expect("a temporary directory");
    let request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -keyout key.pem -out cert.pem";
    let made = Command::new("openssl").args(request.split(' ')).current_dir(home.path()).output();
    assert!(made.expect("openssl can be started").status.success(), "a certificate");
    let tls =
        "--tls-cert-file cert.pem --tls-key-file key.pem --tls-ca-cert-file cert.pem --tls-replication yes";
    let setup = Setup::with_module().server_arguments(tls).directory(home.path());
    let server = Server::start(setup.module_argument("tls-enabled=yes"));
    let mut connection = server.connect();
    assert!(connection.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    server.wait_leading();
    assert!(connection.run("SET k v").is_ok());
    let warning = replaced(&server).remove("tls-replication").expect("a warning");
    assert!(warning.starts_with("from 'yes' to 'no'") && warning.contains("raft.tls-enabled"), "{warning}");
}

/// The settings of whose change the server's log warns, each with the rest of its line.
fn replaced(server: &Server) -> std::collections::BTreeMap<String, String> {
    let log = server.log_text();
    let warnings = log.lines().filter(|line| line.contains(" # "));
    let changes = warnings.filter_map(|line| line.split_once("the module has changed ")?.1.split_once(' '));
    changes.map(|(name, rest)| (name.to_owned(), rest.to_owned())).collect()
}

#[test]
fn only_values_that_the_user_has_chosen_are_replaced_with_a_warning() {
    let _serial = serial(seconds(120));
    let chosen = "--save 60 1 --min-replicas-to-write 2 --repl-backlog-size 100mb --client-output-buffer-limit replica 1gb 0 0";
    let names = ["client-output-buffer-limit", "min-replicas-to-write", "repl-backlog-size", "save"];
    for (arguments, expected) in [("--save 3600 1 300 100 60 10000", &[][..]), (chosen, &names)] {
        let server = Server::start(Setup::with_module().server_arguments(arguments));
        let mut connection = server.connect();
        assert!(connection.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
        server.wait_leading();
        // Each of these resizes the backlog.
        for line in ["CONFIG SET maxmemory 100mb", "CONFIG SET maxmemory 0"] {
            assert!(connection.run(line).is_ok());
        }
        wait_for("the warnings", cluster::PATIENCE, || replaced(&server).len() >= expected.len());
        assert_eq!(replaced(&server).into_keys().collect::<Vec<_>>(), expected);
    }
}
