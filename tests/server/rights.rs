//! A user without rights gets nothing but errors, also for the commands that the module answers in the server's place.

use cluster::{Cluster, Connection, Options, Server, Setup, Value, fetched_server, seconds, serial};

/// The server allows these to every user, or they end the connection.
const FOR_EVERYBODY: [&str; 4] = ["auth", "hello", "quit", "reset"];

/// A call of each command and subcommand, with as many arguments as it needs.
fn calls(connection: &mut Connection) -> Vec<String> {
    let table = connection.run("COMMAND");
    let (mut open, mut calls): (Vec<&Value>, _) = (table.array().iter().collect(), Vec::new());
    while let Some(entry) = open.pop() {
        let parts = entry.array();
        open.extend(parts[9].array());
        let mut words: Vec<String> =
            parts[0].text().to_ascii_lowercase().split('|').map(Into::into).collect();
        words.resize(words.len().max(parts[1].integer().unsigned_abs() as usize), "0".into());
        if !FOR_EVERYBODY.contains(&words[0].as_str()) && !words[0].starts_with("raft") {
            calls.push(words.join(" "));
        }
    }
    let more =
        ["RAFT WAIT 0 0", "RAFT MULTI", "XREAD BLOCK 1 STREAMS s $", "DEBUG RELOAD", "REPLICAOF NO ONE"];
    calls.into_iter().chain(more.map(Into::into)).collect()
}

#[test]
fn no_command_is_answered_to_a_user_without_rights() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(2);
    let nodes = [cluster.leader(), cluster.follower()];
    let mut administrators = nodes.map(|node| cluster.connect(node));
    let calls = calls(&mut administrators[0]);
    let mut answered = Vec::new();
    for proxy in ["no", "yes"] {
        for administrator in &mut administrators {
            assert!(administrator.run("ACL SETUSER nobody on >secret allkeys allchannels").is_ok());
            assert!(administrator.run(&format!("CONFIG SET raft.follower-proxy {proxy}")).is_ok());
        }
        for (node, role) in nodes.into_iter().zip(["leader", "follower"]) {
            for call in &calls {
                let mut connection = cluster.connect(node);
                assert!(connection.run("AUTH nobody secret").is_ok());
                let reply = connection.run(call);
                if !reply.is_error("") {
                    answered.push(format!("{call} at the {role}, proxy {proxy}: {reply}"));
                }
            }
        }
    }
    assert!(answered.is_empty(), "{}", answered.join("\n"));
}

#[test]
fn a_wrapper_takes_no_command_whose_keys_are_missing() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    assert!(connection.run("ACL SETUSER app on >secret ~app:* +@all").is_ok());
    assert!(connection.run("AUTH app secret").is_ok());
    for wrapper in ["RAFT", "RAFT.TOPOLOGY", "RAFT.DENIED", "RAFT.ACL", "RAFT.SHUTDOWN", "RAFT.ONCE a 1"] {
        for command in ["EVAL", "ZUNIONSTORE", "GET", "XREAD"] {
            assert!(connection.run(&format!("{wrapper} {command}")).is_error("ERR"), "{wrapper} {command}");
        }
    }
    assert!(connection.run("SET app:key value").is_ok());
}

#[test]
fn user_of_some_databases_neither_restores_nor_reads_all() {
    let _serial = serial(seconds(120));
    let server = fetched_server("valkey-9.1");
    let cluster = Cluster::start_with(&Options { size: 1, server: Some(server), ..Options::default() });
    let mut administrator = cluster.connect(0);
    assert!(administrator.run("SET payroll secret").is_ok());
    let all_but_last: Vec<String> = (0..15).map(|database| database.to_string()).collect();
    for (rules, database, is_allowed) in [
        ("db=3", 3, false),
        ("db=0", 0, false),
        (&format!("db={}", all_but_last.join(",")), 0, false),
        ("db=0 (~* +get alldbs)", 0, false),
        (&format!("db={},15", all_but_last.join(",")), 0, true),
        ("", 0, true),
    ] {
        let granted =
            format!("ACL SETUSER ann reset on nopass ~* +select +raft.restore +raft.changes {rules}");
        assert!(administrator.run(granted.trim()).is_ok(), "{rules}");
        let mut user = cluster.connect(0);
        assert!(user.run("AUTH ann x").is_ok() && user.run(&format!("SELECT {database}")).is_ok());
        for line in ["RAFT.RESTORE STATUS", "RAFT.CHANGES 1"] {
            let reply = user.run(line);
            assert_eq!(!reply.is_error("NOPERM"), is_allowed, "{line} with {rules}: {reply}");
        }
    }
}

#[test]
fn no_category_grants_a_command_that_leads_to_the_secret_the_users_or_the_log() {
    let _serial = serial(seconds(60));
    let cluster = Cluster::start(1);
    let (mut administrator, mut user) = (cluster.connect(0), cluster.connect(0));
    // Each call is refused for another reason once the right is there, and so reaches no other server.
    let own = format!("127.0.0.1:{}", cluster.port(0));
    for (line, rule) in [
        ("RAFT.NODE INVITE", "+raft.node"),
        ("RAFT.USERS PULL", "+raft.users"),
        ("RAFT.TAP 1", "+raft.tap"),
        ("RAFT.ACL PSYNC local -1", "+psync"),
        (&format!("RAFT.CLUSTER JOIN {own}"), "+raft.cluster"),
        (&format!("RAFT.CLUSTER RELOCATE {own}"), "+raft.cluster"),
        (&format!("RAFT.GROUP RESUME {own}"), "+raft.group"),
    ] {
        assert!(administrator.run("ACL SETUSER ann reset on >secret ~* +@all -acl").is_ok());
        assert!(user.run("AUTH ann secret").is_ok());
        let reply = user.run(line);
        assert!(reply.is_error("NOPERM") && reply.text().contains(rule), "{line}: {reply}");
        assert!(administrator.run(&format!("ACL SETUSER ann ({rule})")).is_ok());
        let reply = user.run(line);
        assert!(!reply.is_error("NOPERM"), "{line} with {rule}: {reply}");
    }
    for line in [format!("RAFT.GROUP JOIN b {own}"), format!("RAFT.GROUP FORM a={own}")] {
        assert!(administrator.run("ACL SETUSER ann clearselectors").is_ok());
        assert!(user.run(&line).is_error("NOPERM"), "{line}");
    }
    assert!(!user.run("RAFT.NODE REMOVE 7").is_error("NOPERM"), "this gives nothing away");
}

#[test]
fn node_joins_a_server_without_the_command_acl() {
    let _serial = serial(seconds(60));
    let [founder, joiner] =
        [(); 2].map(|()| Server::start(Setup::with_module().server_arguments("--rename-command ACL ")));
    assert!(founder.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    let reply = joiner.connect().run(&format!("RAFT.CLUSTER JOIN {}", founder.address()));
    assert!(reply.is_ok(), "{reply}");
}
