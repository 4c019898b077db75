//! Learners whose server cannot apply the log are not promoted, report why, do not delay the cluster, and can be
//! removed.

use std::path::PathBuf;
use std::time::Duration;

use cluster::{CALM, Info, Server, Setup, Value, fetched_server, parse_info, seconds, serial, wait_for};

const LIMIT: Duration = seconds(240);
/// For one condition: the machine may be busy with other things.
const PATIENCE: Duration = seconds(60);

fn info(server: &Server) -> Info {
    parse_info(&server.connect().run("INFO raft").text())
}

fn field(server: &Server, name: &str) -> String {
    info(server).remove(name).unwrap_or_else(|| panic!("INFO raft has no {name}"))
}

/// The line of `INFO raft` that says what is wrong with another node.
fn trouble_of_others(server: &Server) -> Option<String> {
    let is_trouble = |name: &str| name.starts_with("raft_node") && name.ends_with("_trouble");
    info(server).into_iter().find(|(name, _)| is_trouble(name)).map(|(_, line)| line)
}

/// The first node leads to the end, however slow the machine is.
fn calm() -> Setup {
    CALM.into_iter().fold(Setup::with_module(), Setup::module_argument)
}

fn started(server: Option<PathBuf>, arguments: &str) -> Server {
    let mut setup = Setup { server, ..calm() };
    setup.arguments.extend(arguments.split_whitespace().map(str::to_owned));
    Server::start(setup)
}

/// A cluster of one.
fn first(server: Option<PathBuf>, arguments: &str) -> Server {
    let first = started(server, arguments);
    assert!(first.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    first.wait_leading();
    first
}

fn join(server: &Server, through: &Server, option: &str) -> Value {
    let mut connection = server.connect();
    connection.set_timeout(PATIENCE).expect("a timeout");
    connection.run(&format!("RAFT.CLUSTER JOIN 127.0.0.1:{}{option}", through.port()))
}

fn write(server: &Server, line: &str) {
    let reply = server.connect().run(line);
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply}");
}

fn wait_voting(server: &Server) {
    wait_for("the node to vote", PATIENCE, || field(server, "raft_is_voting") == "yes");
}

/// Waits until node and leader say what is wrong with the node, which has no vote. Returns what they say.
fn wait_troubled(node: &Server, leader: &Server) -> (String, String) {
    wait_for("both to say why the node gets no vote", PATIENCE, || {
        !field(node, "raft_trouble").is_empty()
            && trouble_of_others(leader).is_some_and(|line| line.contains("cannot work"))
    });
    assert_eq!(field(node, "raft_is_voting"), "no");
    assert_eq!(field(leader, "raft_num_voting_nodes"), "1");
    (field(node, "raft_trouble"), trouble_of_others(leader).expect("just seen"))
}

fn remove(node: &Server, leader: &Server) {
    let removed = leader.connect().run(&format!("RAFT.NODE REMOVE {}", field(node, "raft_node_id")));
    assert!(removed.is_ok(), "{removed}");
    assert_eq!(field(leader, "raft_num_nodes"), "1");
    write(leader, "SET after 1");
}

#[test]
fn a_node_with_too_few_databases_is_refused_and_if_forced_gets_no_vote() {
    let _serial = serial(LIMIT);
    let leader = first(None, "--databases 32");
    let mut connection = leader.connect();
    assert!(connection.run("SELECT 20").is_ok() && connection.run("SET a 1").is_ok());
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut node = Server::start(calm().directory(home.path()));
    let refused = join(&node, &leader, "");
    assert!(refused.is_error("ERR ") && refused.text().contains("set databases 32"), "{refused}");
    assert_eq!(field(&leader, "raft_num_nodes"), "1");

    let joined = join(&node, &leader, " FORCE");
    assert!(joined.is_ok(), "{joined}");
    wait_troubled(&node, &leader);
    write(&leader, "SET b 1");
    let refused = node.connect().run("RAFT.DEBUG COMPACT");
    assert!(matches!(refused, Value::Error(_)), "its dataset is no snapshot: {refused}");
    remove(&node, &leader);

    // Another one is mended instead.
    wait_for("the node to know that it was removed", PATIENCE, || field(&node, "raft_state") == "removed");
    assert!(join(&node, &leader, " FORCE").is_ok());
    wait_troubled(&node, &leader);
    let setup = node.setup().clone();
    node.kill();
    drop(node);
    let node = Server::start(setup.server_arguments("--databases 32"));
    wait_voting(&node);
    assert_eq!((field(&node, "raft_trouble"), trouble_of_others(&leader)), (String::new(), None));
    let mut connection = node.connect();
    assert!(connection.run("SELECT 20").is_ok());
    assert_eq!(connection.run("RAFT.DEBUG EXEC GET a").text(), "1");
    assert_eq!(field(&node, "raft_failed_commands"), "0");
    write(&leader, "SET c 1");
}

/// Written by newer servers only.
const FIELD_WITH_A_LIFETIME: [&str; 2] = ["HSET h f 1", "HEXPIRE h 1000 FIELDS 1 f"];

#[test]
fn an_older_server_that_meets_a_command_it_does_not_know_gets_no_vote() {
    let _serial = serial(LIMIT);
    let [newer, older] = ["redis-8.0", "redis-7.2"].map(fetched_server);
    let leader = first(Some(newer.clone()), "");
    FIELD_WITH_A_LIFETIME.iter().for_each(|line| write(&leader, line));
    let node = started(Some(older), "");
    assert!(join(&node, &leader, "").is_ok(), "what it cannot execute shows when it does");
    let (_, told) = wait_troubled(&node, &leader);
    assert!(told.contains("HPEXPIREAT") && told.contains("modules and version"), "{told}");
    write(&leader, "SET b 1");
    remove(&node, &leader);
    let right = started(Some(newer), "");
    assert!(join(&right, &leader, "").is_ok());
    wait_voting(&right);
}

/// Lines of a server's log that hold `text`.
fn count_lines(server: &Server, text: &str) -> usize {
    server.log_text().lines().filter(|line| line.contains(text)).count()
}

#[test]
fn a_snapshot_in_an_unknown_format_is_tried_at_growing_intervals() {
    let _serial = serial(LIMIT);
    let [newer, older] = ["redis-8.0", "redis-7.2"].map(fetched_server);
    let leader = first(Some(newer.clone()), "");
    let mut connection = leader.connect();
    // The first entries are purged when there are enough of them.
    wait_for("a log that begins behind a snapshot", PATIENCE, || {
        (0..100).for_each(|_| assert!(connection.run(&format!("SET k {}", "x".repeat(10_000))).is_ok()));
        let compacted = connection.run("RAFT.DEBUG COMPACT").is_ok();
        let number = |name: &str| field(&leader, name).parse::<u64>().expect("a number");
        compacted && number("raft_log_entries") < number("raft_current_index")
    });
    let node = started(Some(older.clone()), "");
    let refused = join(&node, &leader, "");
    assert!(refused.is_error("ERR ") && refused.text().contains("format 12"), "{refused}");
    assert_eq!(field(&leader, "raft_num_nodes"), "1");

    assert!(join(&node, &leader, " FORCE").is_ok());
    let (_, told) = wait_troubled(&node, &leader);
    assert!(told.contains("REDIS0012"), "{told}");
    assert_eq!(field(&node, "raft_snapshots_received"), "0", "it keeps no snapshot that it cannot load");
    remove(&node, &leader);

    // A newer server stores the snapshot, and the older one finds it at the next start.
    let mut node = started(Some(newer), "");
    assert!(join(&node, &leader, "").is_ok());
    wait_voting(&node);
    node.kill();
    node.upgrade(Some(older), None);
    node.restart();
    wait_for("a fourth attempt", PATIENCE, || field(&node, "raft_trouble").contains("in 4 attempts"));
    assert!(field(&node, "raft_trouble").contains("REDIS0012"));
    let attempts = count_lines(&node, "Can't handle RDB format version");
    assert!((4..10).contains(&attempts), "{attempts} attempts, and not ten a second");
}

/// With its second voter dead and the third alone, the cluster would stop if the replacement had a vote.
#[test]
fn a_replacement_that_cannot_work_leaves_two_of_three_as_they_are() {
    let _serial = serial(LIMIT);
    let leader = first(None, "--databases 32");
    let mut others = [(); 2].map(|()| started(None, "--databases 32"));
    for other in &others {
        assert!(join(other, &leader, "").is_ok());
        wait_voting(other);
    }
    let mut connection = leader.connect();
    assert!(connection.run("SELECT 20").is_ok() && connection.run("SET a 1").is_ok());
    let dead = field(&others[1], "raft_node_id");
    others[1].kill();
    let replacement = started(None, "");
    assert!(join(&replacement, &leader, " FORCE").is_ok());
    wait_for("its trouble to be known", PATIENCE, || !field(&replacement, "raft_trouble").is_empty());
    assert!(connection.run("SET a 2").is_ok());
    assert_eq!(field(&leader, "raft_num_voting_nodes"), "3");
    for id in [field(&replacement, "raft_node_id"), dead] {
        let removed = connection.run(&format!("RAFT.NODE REMOVE {id}"));
        assert!(removed.is_ok(), "{removed}");
    }
    assert!(connection.run("SET a 3").is_ok());
}
