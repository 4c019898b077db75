//! How the server's own settings, version and commands behave on a gateway.

use crate::gateway::{forwarding, ready, setup};
use crate::manual::page;
use cluster::{
    Cluster, Connection, Deployment, Options, PATIENCE, Server, Setup, Value, fetched_server, free_port,
    seconds, serial, wait_for,
};

pub fn one_member() -> Cluster {
    forwarding(Options { size: 1, ..Options::default() })
}

#[test]
fn gateway_serves_with_and_without_io_threads() {
    let _serial = serial(seconds(180));
    let cluster = one_member();
    for (count, (threads, fsync)) in (1..).zip([(1, "everysec"), (2, "everysec"), (2, "always")]) {
        let setup = Setup { io_threads: Some(threads), ..setup(&cluster.ports()) };
        let gateway = ready(setup.server_arguments(&format!("--appendfsync {fsync}")));
        let mut client = gateway.connect();
        assert_eq!(client.run("INCR n").integer(), count);
        assert_eq!(client.run("CONFIG GET save").array()[1].text(), "");
    }
}

#[test]
fn config_set_of_what_acts_only_at_the_leader_logs_a_warning() {
    let _serial = serial(seconds(180));
    let cluster = one_member();
    assert!(cluster.connect(0).run("CONFIG SET maxmemory 1gb").is_ok());
    let gateway = ready(setup(&cluster.ports()));
    let mut client = gateway.connect();
    wait_for("the shared value", PATIENCE, || {
        client.run("CONFIG GET maxmemory").text().ends_with("1073741824")
    });
    assert_replies(
        &mut client,
        &[
            ("CONFIG SET timeout 100", "OK"),
            ("CONFIG SET list-compress-depth many", "ERR"),
            ("CONFIG SET hz 20 hash-max-listpack-entries 7", "OK"),
            ("CONFIG SET busy-reply-threshold 100", "OK"),
            ("CONFIG SET raft.log-fsync no", "OK"),
        ],
    );
    let warned = || -> Vec<String> {
        let log = gateway.log_text();
        let starts =
            log.lines().filter_map(|line| Some(line.split_once(" has changed only this gateway")?.0));
        starts.filter_map(|start| start.rsplit(' ').next()).map(str::to_owned).collect()
    };
    wait_for("the warnings", PATIENCE, || warned().len() >= 3);
    assert_eq!(warned(), ["hash-max-listpack-entries", "busy-reply-threshold", "raft.log-fsync"]);
}

/// Runs each line, and checks that its reply contains the text beside it.
#[track_caller]
pub fn assert_replies(client: &mut Connection, rows: &[(&str, &str)]) {
    for (line, part) in rows {
        let reply = client.run(line).to_string();
        assert!(reply.contains(part), "{line}: {reply}");
    }
}

#[test]
fn login_before_the_first_contact_gets_loading_unless_a_local_user_accepts_it() {
    let _serial = serial(seconds(180));
    let mut cluster = one_member();
    assert!(cluster.connect(0).run("ACL SETUSER app on >right ~* +@all").is_ok());
    cluster.server(0).pause();
    let setup = setup(&cluster.ports()).server_arguments("--user probe on >own +ping");
    let gateway = Server::start(setup.module_argument("local-user=probe"));
    let mut client = gateway.connect();
    for login in ["AUTH app right", "AUTH right", "HELLO 2 AUTH app right"] {
        assert!(client.run(login).is_error("LOADING"), "{login}");
    }
    assert_replies(&mut client, &[("HELLO 2", "master"), ("AUTH probe own", "OK")]);
    cluster.server(0).resume();
    wait_for("the cluster's users", PATIENCE, || {
        let reply = client.run("AUTH app right");
        assert!(reply.is_ok() || reply.is_error("LOADING"), "{reply}");
        reply.is_ok()
    });
    assert_replies(&mut client, &[("AUTH app wrong", "WRONGPASS"), ("SET k v", "OK")]);
}

#[test]
fn the_sidecar_of_the_manual_is_ready_and_probed_without_a_secret_of_the_members() {
    let _serial = serial(seconds(180));
    let (cluster, text) = (one_member(), page("kubernetes-sidecar.md"));
    let secrets = Vec::from_iter(text.split("secretName: ").skip(1).filter_map(|it| it.split('}').next()));
    assert!(secrets == ["redis-gateway"] && !text.contains("secretKeyRef"), "{secrets:?}");
    let mut admin = cluster.connect(0);
    assert_replies(
        &mut admin,
        &[("ACL SETUSER raft-gateway on >own +raft.tap", "OK"), ("ACL SETUSER default >admin", "OK")],
    );
    let password = cluster.server_at(0).directory().join("password");
    std::fs::write(&password, "own").expect("written");
    let list = text.split_once("args: [").and_then(|it| it.1.split_once(']')).expect("the arguments").0;
    let list = list.replace("redis:6379", &format!("127.0.0.1:{}", cluster.port(0)));
    let list = list.replace("/auth/password", &password.display().to_string()).replace([',', '"'], " ");
    let (module, server) = list.split_at(list.find("--").expect("options of the server"));
    let module = Some(module.split_whitespace().map(String::from).collect());
    let server = Vec::from_iter(server.split_whitespace()).join(" ");
    let gateway = Server::start(Setup { module, ..Setup::with_module() }.server_arguments(&server));
    let mut probe = gateway.connect();
    wait_for("the probe", PATIENCE, || {
        probe = gateway.connect();
        // At its first contact the gateway closes the connections that have not logged in yet.
        let logs_in = probe.call(&["AUTH", "probe", "none"]).is_ok_and(|reply| reply.is_ok());
        logs_in && probe.call(&["RAFT.HEALTH"]).is_ok_and(|reply| reply.text() == "ready")
    });
    assert_replies(&mut probe, &[("RAFT.HEALTH LIVE", "live"), ("GET k", "NOPERM"), ("INFO", "NOPERM")]);
    assert_replies(&mut gateway.connect(), &[("GET k", "NOAUTH"), ("AUTH admin", "OK"), ("SET k v", "OK")]);
}

#[test]
fn gateway_of_one_group_among_several_refuses_commands_about_all_keys() {
    const REFUSAL: &str = "only one of several groups";
    let _serial = serial(seconds(180));
    let options =
        Options { size: 1, module_arguments: vec!["follower-proxy=yes".into()], ..Options::default() };
    let (mut first, second) = (Deployment::start(1, &options), Cluster::start_with(&options));
    let gateway = ready(setup(&first.ports()).module_argument("leader-wait-ms=60000"));
    let mut client = gateway.connect();
    assert_replies(
        &mut client,
        &[("SET k v", "OK"), ("DBSIZE", "1"), ("SELECT 2", "out of range"), ("SELECT 0", "OK")],
    );

    assert!(!second.client().run(&format!("RAFT.GROUP JOIN b 127.0.0.1:{}", first.ports()[0])).is_error(""));
    wait_for("news of the second group", PATIENCE, || client.run("DBSIZE").is_error("ERR"));
    for line in ["DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "FLUSHDB", "FLUSHALL", "RAFT FLUSHALL"] {
        // The commands after the first of a pipeline take the fast path.
        client.send_raw(format!("GET k\r\n{line}\r\nGET k\r\n").as_bytes()).unwrap();
        let replies = [(); 3].map(|()| client.receive().unwrap().to_string());
        assert!(replies[1].contains(REFUSAL) && replies[0] == replies[2], "{line}: {replies:?}");
    }
    assert_replies(
        &mut client,
        &[("MULTI", "OK"), ("DEL k", "QUEUED"), ("FLUSHDB", REFUSAL), ("EXEC", "EXECABORT")],
    );
    for line in
        ["EVAL return(1) 0", "FUNCTION LIST", "PUBLISH c m", "WAIT 0 0", "MEMORY USAGE k", "SORT_RO none"]
    {
        assert!(!client.run(line).is_error(""), "{line}");
    }

    first.groups[0].server(0).pause();
    let starting = Server::start(setup(&first.ports()).module_argument("leader-wait-ms=60000"));
    let mut early = starting.connect();
    early.send(&["FLUSHALL"]).unwrap();
    wait_for("the command to wait", PATIENCE, || starting.field("raft_proxy_outstanding_reqs") == "1");
    first.groups[0].server(0).resume();
    assert!(early.receive().is_err());
    assert_eq!(first.run(0, "DBSIZE").integer(), 1);
}

#[test]
fn gateway_on_an_older_server_says_what_it_lacks() {
    let _serial = serial(seconds(180));
    let cluster =
        forwarding(Options { size: 1, server: Some(fetched_server("redis-8.8")), ..Options::default() });
    assert!(cluster.connect(0).run("ACL SETUSER app on >right ~* +get +delex").is_ok());
    let older = Setup { server: Some(fetched_server("redis-8.0")), ..setup(&cluster.ports()) };
    let gateway = ready(older.server_arguments("--databases 2"));
    let mut client = gateway.connect();
    let logins =
        [("SET k v", "OK"), ("AUTH app right", "does not know an ACL rule"), ("AUTH app wrong", "WRONGPASS")];
    assert_replies(&mut client, &logins);
    wait_for("the comparison", PATIENCE, || gateway.field("raft_gateway_lacks") == "server,databases,users");
    for advice in ["give it the members' redis 8.8", "set databases 16"] {
        assert_eq!(gateway.log_text().matches(advice).count(), 1, "{advice}");
    }
}

#[test]
fn gateway_answers_nothing_from_its_own_empty_dataset() {
    let _serial = serial(seconds(180));
    let cluster = one_member();
    let setup = setup(&cluster.ports()).server_arguments("--databases 32");
    let gateway = ready(setup.module_argument("ignored-commands=set"));
    let mut client = gateway.connect();
    assert!(client.run("SET k v").is_ok());
    assert_eq!(cluster.connect(0).run("EXISTS k").integer(), 1);
    let refused =
        ["DEBUG DIGEST", "DEBUG DIGEST-VALUE k", "DEBUG OBJECT k", "FUNCTION STATS", "BGREWRITEAOF"];
    assert_replies(&mut client, &refused.map(|line| (line, "has no dataset")));
    assert_replies(&mut client, &[("SELECT 16", "out of range"), ("GET k", "v"), ("SELECT 15", "OK")]);
}

#[test]
fn gateway_writes_no_dump_at_shutdown_and_so_starts_again() {
    let _serial = serial(seconds(180));
    let mut gateway = Server::start(setup(&[free_port()]).server_arguments("--shutdown-on-sigterm save"));
    for line in ["PING", "CONFIG SET shutdown-on-sigterm save", "SHUTDOWN SAVE", "SHUTDOWN NOW SAVE"] {
        if gateway.connect().call(&Vec::from_iter(line.split(' '))).is_ok() {
            gateway.signal_term();
        }
        assert_eq!(gateway.wait_exit(), Some(0), "{line}");
        assert_eq!(std::fs::read_dir(gateway.directory()).unwrap().count(), 0, "{line}");
        gateway.restart();
    }
}

#[test]
fn gateway_with_settings_for_a_dataset_refuses_to_start_and_says_why() {
    let _serial = serial(seconds(120));
    let master = Server::start(Setup::plain());
    assert!(master.connect().run("SAVE").is_ok());
    for (arguments, reason) in [
        (format!("--replicaof 127.0.0.1 {}", master.port()), "name members in raft.seeds"),
        (format!("--dir {}", master.directory().display()), "dump.rdb exists"),
        ("--appendonly yes".into(), "a gateway stores nothing"),
    ] {
        let mut gateway = Server::spawn(setup(&[free_port()]).server_arguments(&arguments));
        assert_eq!(gateway.wait_exit(), Some(1));
        assert!(gateway.log_text().contains(reason), "{}", gateway.log_text());
    }
}

/// The settings come from `CONFIG GET *`, so the test also covers the settings of a new server version.
#[test]
fn gateway_serves_with_each_boolean_setting_flipped_and_each_number_set_to_1() {
    let _serial = serial(seconds(300));
    let options =
        Options { size: 1, module_arguments: vec!["follower-proxy=yes".into()], ..Options::default() };
    let cluster = Cluster::start_with(&options);
    let gateway = ready(setup(&cluster.ports()).module_argument("leader-wait-ms=60000"));
    let (mut client, mut count) = (gateway.connect(), 0);
    for pair in client.run("CONFIG GET *").array().chunks(2) {
        let (name, value) = (pair[0].text(), pair[1].text());
        // Skip the module's settings, and those that would open a port, disconnect this client or interrupt the
        // process, even on a plain server.
        let is_left_out = name.starts_with("raft.")
            || name.ends_with("port")
            || ["timeout", "watchdog-period"].contains(&name.as_str());
        let other = match value.as_str() {
            _ if is_left_out => continue,
            "yes" => "no",
            "no" => "yes",
            number if number.parse::<i64>().is_ok() => "1",
            _ => continue,
        };
        let mut call = |words: &[&str]| client.call(words).unwrap_or_else(|error| panic!("{name}: {error}"));
        if call(&["CONFIG", "SET", &name, other]).is_ok() {
            count += 1;
            assert_eq!(call(&["INCR", "n"]), Value::Integer(count), "{name} {other}");
            call(&["CONFIG", "SET", &name, &value]);
        }
    }
    assert!(count > 80, "only {count} settings were tried");
}
