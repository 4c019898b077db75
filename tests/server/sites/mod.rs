//! Witnesses, `raft.priority` and members without a vote: the layouts of docs/sites.md.

mod figures;

use cluster::damage::raftlog_tool;
use cluster::load::Load;
use cluster::strict::{self, Manner, Strict};
use cluster::{Client, Cluster, Options, PATIENCE, Server, Setup, holds_within, seconds, serial, wait_for};

pub const WITNESS: usize = 2;
const SHORT_LOG: [&str; 2] = ["log-segment-size=64kb", "log-max-file-size=64kb"];

/// Starts a node again with `duty` in place of its last argument, which is its former duty.
fn restart_as(cluster: &mut Cluster, node: usize, duty: &str) {
    relaunch_as(cluster, node, duty);
    cluster.server(node).wait_ready();
}

fn relaunch_as(cluster: &mut Cluster, node: usize, duty: &str) {
    cluster.kill(node);
    let mut arguments = cluster.server_at(node).setup().module.clone().expect("a module");
    *arguments.last_mut().expect("a duty") = duty.to_owned();
    cluster.server(node).set_module_arguments(arguments);
    cluster.server(node).relaunch();
}

/// Three servers in no cluster, of which the last has `duty`.
fn apart(duty: &str, arguments: &[&str]) -> Cluster {
    let module_arguments = arguments.iter().map(|argument| argument.to_string()).collect();
    apart_with(duty, Options { module_arguments, ..Options::default() })
}

fn apart_with(duty: &str, mut options: Options) -> Cluster {
    options.module_arguments.push("witness=no".to_owned());
    let mut cluster = Cluster::start_apart(&options);
    restart_as(&mut cluster, WITNESS, duty);
    cluster
}

fn form(mut cluster: Cluster, voters: usize) -> Cluster {
    assert!(cluster.connect(0).run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    (1..cluster.size()).for_each(|node| assert!(cluster.join(node, 0).is_ok()));
    cluster.wait_voting(voters);
    cluster
}

fn with_witness(arguments: &[&str]) -> Cluster {
    form(apart("witness=yes", arguments), 3)
}

/// Two nodes with a dataset, and the witness.
pub fn start_with_witness(options: Options) -> Cluster {
    form(apart_with("witness=yes", options), 3)
}

/// Repeats a command until its reply has `part`, and returns that reply.
fn until(cluster: &Cluster, node: usize, line: &str, part: &str) -> String {
    let mut reply = String::new();
    let has_come = holds_within(PATIENCE, || {
        reply = cluster.connect(node).run(line).to_string();
        reply.contains(part)
    });
    assert!(has_come, "{line} at node {node}: {reply} instead of {part}");
    reply
}

fn first_index(cluster: &Cluster, node: usize) -> i64 {
    let info = cluster.info(node);
    let [last, count] =
        ["raft_current_index", "raft_log_entries"].map(|name| info[name].parse::<i64>().unwrap());
    last + 1 - count
}

/// Node 1 is away until the others have purged what it lacks. Then node 0 is lost with its disk.
fn lose_the_only_dataset(cluster: &mut Cluster) -> cluster::load::Report {
    cluster.kill(1);
    let load = Load::start(&cluster.ports(), 4);
    load.wait_for_more(10);
    let lacking = cluster.last_index(0);
    let mut client = cluster.client();
    wait_for("both to purge", PATIENCE, || {
        client.repeat(&["SET", "filler", &"x".repeat(20_000)]);
        [0, WITNESS].iter().all(|node| first_index(cluster, *node) > lacking)
    });
    load.wait_for_more(10);
    let report = load.stop();
    cluster.kill(0);
    std::fs::remove_dir_all(cluster.log_directory(0)).unwrap();
    cluster.restart(1);
    cluster.verify(&report);
    report
}

fn replace_a_damaged_snapshot(cluster: &mut Cluster) {
    let mut client = cluster.client();
    wait_for("the witness to purge", PATIENCE, || {
        client.repeat(&["SET", "filler", &"x".repeat(20_000)]);
        first_index(cluster, WITNESS) > 1
    });
    until(cluster, WITNESS, "RAFT.DEBUG COMPACT", "OK");
    cluster.kill(WITNESS);
    let files = std::fs::read_dir(cluster.log_directory(WITNESS)).unwrap().map(|file| file.unwrap().path());
    for file in files.filter(|file| file.extension().is_some_and(|it| it == "rdb")) {
        let mut bytes = std::fs::read(&file).unwrap();
        bytes.iter_mut().rev().skip(20).take(1).for_each(|byte| *byte ^= 1);
        std::fs::write(&file, bytes).unwrap();
    }
    cluster.restart(WITNESS);
    until(cluster, WITNESS, "INFO raft", "raft_snapshots_received:1");
    let log = cluster.server_at(WITNESS).log_text();
    assert!(log.contains("this node replaces it") && !log.contains("join anew"), "{log}");
}

#[test]
fn a_witness_brings_back_every_answered_write_to_a_node_that_was_away_and_even_alone() {
    let _serial = serial(seconds(300));
    let mut cluster = with_witness(&SHORT_LOG);
    replace_a_damaged_snapshot(&mut cluster);
    let report = lose_the_only_dataset(&mut cluster);
    assert!(cluster.number(1, "raft_snapshots_received") > 0);
    assert!(!cluster.connect(WITNESS).run("INFO keyspace").text().contains("keys="));

    [1, WITNESS].into_iter().for_each(|node| cluster.kill(node));
    let log = cluster.log_directory(WITNESS);
    let recovered =
        raftlog_tool(&["recover", "--single", "--new-cluster-id", "--apply", log.to_str().unwrap()]);
    assert_eq!(recovered.status.code(), Some(6), "{recovered:?}");
    relaunch_as(&mut cluster, WITNESS, "witness=yes");
    assert_ne!(cluster.server(WITNESS).wait_exit(), Some(0));
    assert!(cluster.server_at(WITNESS).log_text().contains("is the only voter of its cluster"));
    restart_as(&mut cluster, WITNESS, "witness=no");
    let mut client = Client::new(vec![cluster.port(WITNESS)]);
    report.verify(&mut |command| client.repeat(command));
}

#[test]
fn a_witness_refuses_a_maxmemory_that_the_data_exceeds() {
    let _serial = serial(seconds(180));
    let mut cluster = with_witness(&["share-config=yes"]);
    cluster.calm();
    (0..3).for_each(|node| drop(until(&cluster, node, "INFO raft", "raft_config_shared:yes")));
    let leader = cluster.serving_leader();
    let (mut client, mut witness) = (cluster.connect(leader), cluster.connect(WITNESS));
    assert!(witness.run("CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru").is_ok());
    assert_eq!(client.run("SETRANGE large 9999999 x").integer(), 10_000_000);
    let refusal = witness.run("CONFIG SET maxmemory 8mb");
    assert!(
        refusal.is_error("ERR CONFIG SET failed") && refusal.text().contains("the leader needs"),
        "{refusal}"
    );
    for node in 0..3 {
        assert_eq!(cluster.connect(node).run("CONFIG GET maxmemory").array()[1].text(), "1073741824");
    }
    assert!(witness.run("CONFIG SET maxmemory 500mb").is_ok());
    assert_eq!(client.run("EXISTS large").integer(), 1);
    assert!(cluster.connect(1 - leader).run("CONFIG SET maxmemory 8mb").is_ok());
}

#[test]
fn a_witness_serves_no_data_is_named_to_no_client_and_can_be_converted() {
    let _serial = serial(seconds(300));
    let mut cluster = with_witness(&["follower-proxy=yes", "share-config=yes"]);
    cluster.calm();
    assert!(cluster.client().run("SET key value").is_ok());
    let (leader, port) = (cluster.leader(), cluster.port(WITNESS).to_string());
    for node in 0..3 {
        until(&cluster, node, "RAFT.STATUS", " witness ");
        until(&cluster, node, "RAFT.STATUS", "Healthy: 3 voters, and 1 more node may fail");
        for view in ["CLUSTER SLOTS", "CLUSTER SHARDS", "SENTINEL REPLICAS mymaster"] {
            let reply = until(&cluster, node, view, &cluster.port(1 - leader).to_string());
            assert!(
                !reply.split(|char: char| !char.is_ascii_alphanumeric()).any(|word| word == port),
                "{view}: {reply}"
            );
        }
    }
    until(&cluster, leader, "INFO replication", "connected_slaves:1");
    until(&cluster, leader, "SENTINEL SENTINELS mymaster", &port);
    until(&cluster, WITNESS, "INFO raft", "raft_self_test:passed");
    until(&cluster, WITNESS, "CLUSTER INFO", "cluster_raft_is_witness:1");

    let mut witness = cluster.connect(WITNESS);
    assert!(witness.run("READONLY").is_ok());
    for line in ["GET key", "SET key other", "DBSIZE"] {
        assert!(witness.run(line).is_error("MOVED "), "{line}");
    }
    for line in [
        "SUBSCRIBE news",
        "PSUBSCRIBE n*",
        "SSUBSCRIBE news",
        "RAFT.DEBUG EXEC GET key",
        "RAFT.RESTORE BEFORE-FLUSH",
        "RAFT.BACKUP NOW",
        "SYNC",
        "SAVE",
        "BGSAVE",
    ] {
        let reply = witness.run(line);
        assert!(reply.is_error("ERR") && reply.text().contains("is a witness"), "{line}: {reply}");
    }
    assert!(witness.run("CONFIG SET raft.backup-dir .").text().contains("exclude each other"));
    assert_eq!(witness.run("PUBLISH news 1").integer(), 0);
    for line in ["SUBSCRIBE +switch-master", "PSUBSCRIBE *"] {
        assert_eq!(cluster.connect(WITNESS).run(line).array().len(), 3, "{line}");
    }
    until(&cluster, leader, &format!("RAFT.TRANSFER_LEADER 127.0.0.1:{port}"), "is a witness");
    until(&cluster, leader, "RAFT.DEBUG DIGEST", "2 of 2 nodes agree");
    until(&cluster, WITNESS, "INFO raft", "raft_config_shared:yes");
    assert!(witness.run("ACL SETUSER reader on >secret").is_ok());
    (0..3).for_each(|node| drop(until(&cluster, node, "ACL USERS", "reader")));
    until(&cluster, WITNESS, "RAFT.ROTATE_SECRET", "OK");
    assert!(witness.run("RAFT.DEBUG COMPACT").is_ok());
    until(&cluster, WITNESS, "INFO raft", "raft_cache_entries:0");

    restart_as(&mut cluster, WITNESS, "witness=no");
    until(&cluster, WITNESS, "RAFT.DEBUG EXEC GET key", "value");
    until(&cluster, leader, "INFO replication", "connected_slaves:2");
    restart_as(&mut cluster, 1 - leader, "witness=yes");
    until(&cluster, leader, "INFO replication", "connected_slaves:1");
    until(&cluster, 1 - leader, "RAFT.HEALTH CLUSTER", "healthy");
    assert!(!cluster.connect(1 - leader).run("INFO keyspace").text().contains("keys="));

    until(&cluster, leader, "CONFIG SET raft.election-timeout 1000", "OK");
    restart_as(&mut cluster, WITNESS, "witness=yes");
    until(&cluster, WITNESS, "RAFT.HEALTH", "ready");
    relaunch_as(&mut cluster, leader, "witness=yes");
    assert_eq!(cluster.server(leader).wait_exit(), Some(1));
    assert!(cluster.server_at(leader).log_text().contains("no node would have a dataset"));
    restart_as(&mut cluster, leader, "witness=no");
    until(&cluster, leader, "GET key", "value");
    assert_eq!(cluster.running().len(), 3);
}

#[test]
fn seeds_choose_no_witness_and_no_member_without_a_vote_as_the_founder() {
    let _serial = serial(seconds(180));
    let mut setups: Vec<_> = (0..3).map(|_| Setup::with_module()).collect();
    setups.sort_by_key(|setup| setup.module_value("addr").to_owned());
    let seeds: Vec<_> = setups.iter().map(|setup| setup.module_value("addr").to_owned()).collect();
    let start = |node: usize, duty: &str| {
        let arguments = [
            &format!("seeds={}", seeds.join(",")),
            "bootstrap=3",
            "log-segment-size=1mb",
            "election-timeout=1000",
            duty,
        ];
        Server::start(arguments.into_iter().fold(setups[node].clone(), Setup::module_argument))
    };
    let mut servers = vec![start(0, "witness=yes"), start(1, "voter=no")];
    for server in &servers {
        assert!(
            server
                .connect()
                .run("RAFT.CLUSTER INIT")
                .text()
                .contains("run RAFT.CLUSTER INIT on another node")
        );
    }
    servers.push(start(2, "priority=0"));
    let is_healthy = |server: &Server| server.connect().run("RAFT.HEALTH CLUSTER").text() == "healthy";
    wait_for("a cluster", 2 * PATIENCE, || {
        servers.iter().all(|server| is_healthy(server) && server.field("raft_num_voting_nodes") == "2")
    });
    let mut client = Client::new(vec![servers[2].port()]);
    wait_for("the last dataset to be kept", PATIENCE, || {
        client
            .run(&format!("RAFT.NODE REMOVE {}", seeds[2]))
            .text()
            .contains("is the last voter with a dataset")
    });
}

/// The witness has waited longer, and so counts the node that has moved while the other data node does not. Only the
/// witness can then be elected.
#[test]
fn with_one_voter_dead_and_one_moved_the_witness_brings_the_cluster_back() {
    let _serial = serial(seconds(180));
    let mut cluster = form(apart_with("witness=yes", Options { size: 4, ..Options::default() }), 4);
    let (late, moved) = (0, 1);
    assert!(cluster.client().run("SET key value").is_ok());
    wait_for("equal logs", PATIENCE, || {
        let last = cluster.last_index(0);
        (1..4).all(|node| cluster.number(node, "raft_current_index") == last)
    });
    (0..4).for_each(|node| cluster.kill(node));
    cluster.restart(WITNESS);
    cluster.restart_elsewhere(moved);
    std::thread::sleep(seconds(6));
    cluster.restart(late);
    wait_for("a node to serve", PATIENCE, || {
        [late, moved].iter().any(|node| cluster.connect(*node).run("GET key").text() == "value")
    });
    until(&cluster, late, "INFO raft", &format!("port={},", cluster.port(moved)));
    let log = cluster.server_at(WITNESS).log_text();
    let before_the_move = log.split(" moves to ").next().expect("a first part");
    assert!(!before_the_move.contains("has passed its log on"), "it has handed over in vain:\n{log}");
}

#[test]
fn leadership_moves_to_a_priority_without_an_error_beside_a_member_that_only_reads() {
    let _serial = serial(seconds(300));
    let mut cluster = form(apart("voter=no", &[]), 2);
    cluster.calm();
    let (preferred, far) = (1 - cluster.leader(), 2);
    let clients = Strict::start(&cluster.ports(), &[Manner::Plain]);
    assert!(cluster.connect(preferred).run("CONFIG SET raft.priority 1").is_ok());

    until(&cluster, far, "RAFT.STATUS", " non-voter ");
    until(&cluster, far, "RAFT.HEALTH CLUSTER", "healthy");
    until(&cluster, 0, "CLUSTER SLOTS", &cluster.port(far).to_string());
    let mut reader = cluster.connect(far);
    assert!(reader.run("READONLY").is_ok());
    wait_for("a read at the member without a vote", PATIENCE, || {
        let written = cluster.client().run("INCR counter").integer();
        let read = reader.run("GET counter");
        assert!(read.is_error("") || read.text() == written.to_string(), "{read} after {written}");
        !read.is_error("")
    });
    for (value, voters) in [("yes", 3), ("no", 2)] {
        assert!(reader.run(&format!("CONFIG SET raft.voter {value}")).is_ok());
        cluster.wait_voting(voters);
    }

    wait_for("the preferred node to lead", 2 * PATIENCE, || cluster.find_leader() == Some(preferred));
    clients.wait_for_more(20);
    let accounts = clients.stop("a priority");
    strict::without_errors(&accounts);
    strict::verify(&mut cluster, &accounts);
}
