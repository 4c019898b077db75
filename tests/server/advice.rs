//! Failures that are repaired using only the commands that `RAFT.STATUS` prints.

use cluster::damage::raftlog_tool;
use cluster::{Cluster, Options, PATIENCE, Server, Setup, Value, holds_within, seconds, serial, wait_for};
use std::process::Command;

fn lines(server: &Server, command: &str) -> Vec<String> {
    match server.connect().call(&command.split_whitespace().collect::<Vec<_>>()) {
        Ok(Value::Array(lines)) => lines.iter().map(|line| line.text().trim().to_owned()).collect(),
        Ok(reply) => vec![reply.text()],
        // A deposed leader closes the connection of a write.
        Err(error) => vec![error.to_string()],
    }
}

/// Repeats `command` until its reply contains `part`, ignoring line breaks. Returns the reply's lines.
pub fn wait_reply(server: &Server, command: &str, part: &str) -> Vec<String> {
    let mut last = Vec::new();
    let has_come = holds_within(PATIENCE, || {
        last = lines(server, command);
        last.join(" ").contains(part)
    });
    assert!(has_come, "{command}: {last:#?} lacks {part}");
    last
}

/// Runs each `redis-cli` line of `status` that contains `part` in a shell. Each command must answer `OK`.
pub fn paste(status: &[String], part: &str) {
    let commands: Vec<_> =
        status.iter().filter(|it| it.starts_with("redis-cli") && it.contains(part)).collect();
    assert!(!commands.is_empty(), "{status:#?} lacks {part}");
    for command in commands {
        let output = Command::new("sh").args(["-c", command]).output().expect("a shell");
        assert!(output.stdout.starts_with(b"OK"), "{command}: {output:?}");
    }
}

pub fn start_sharing() -> Cluster {
    let arguments =
        ["share-config=yes", "follower-proxy=yes", "log-segment-size=1mb", "election-timeout=1500"];
    let cluster = Cluster::start_with(&Options {
        module_arguments: arguments.map(String::from).into(),
        ..Options::default()
    });
    wait_for("shared users", PATIENCE, || {
        (0..3).all(|node| cluster.field(node, "raft_config_shared") == "yes")
    });
    cluster
}

pub fn start_gateway(member: &Server) -> Server {
    let module = Some(vec!["gateway=yes".into(), format!("seeds={}", member.address())]);
    let gateway = Server::start(Setup { module, ..Setup::with_module() });
    wait_reply(&gateway, "INFO raft", "raft_ready:yes");
    gateway
}

#[test]
fn lost_majority_is_explained_at_every_server_and_the_printed_commands_recover_it() {
    let _serial = serial(seconds(240));
    let mut cluster = start_sharing();
    assert!(cluster.client().run("SET key kept").is_ok());
    cluster.wait_converged();
    let (gateway, survivor) = (start_gateway(cluster.server_at(0)), cluster.server_at(0).address());
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    wait_reply(cluster.server_at(0), "RAFT.HEALTH", "needs 2 of its 3 voters");
    let status = wait_reply(cluster.server_at(0), "RAFT.STATUS", "Nothing accepts connections at");
    assert!(!status.concat().contains("--apply"), "silence is no loss: {status:#?}");

    for node in [1, 2] {
        std::fs::remove_dir_all(cluster.log_directory(node)).expect("the log");
        cluster.restart(node);
    }
    assert!(cluster.connect(1).run(&format!("CONFIG SET raft.seeds {survivor}")).is_ok());
    wait_reply(cluster.server_at(1), "RAFT.HEALTH", "the majority is lost");
    wait_reply(&gateway, "RAFT.STATUS", &format!("{survivor} has no link to "));
    let status = wait_reply(cluster.server_at(0), "RAFT.STATUS", "the majority is lost");

    cluster.kill(0);
    let recover = status.iter().find_map(|line| line.strip_prefix("raftlog-tool ")).expect("a command");
    assert_eq!(raftlog_tool(&recover.split(' ').collect::<Vec<_>>()).status.code(), Some(6));
    cluster.restart(0);
    paste(&status, &format!("{} RAFT.CLUSTER JOIN", cluster.port(2)));
    wait_reply(cluster.server_at(0), "RAFT.STATUS", "Healthy: 3 voters");
    assert_eq!(cluster.client().run("GET key").text(), "kept");
}

#[test]
fn outdated_cluster_password_is_reported_before_a_join_needs_it() {
    let _serial = serial(seconds(240));
    let cluster = Cluster::start_calm(2);
    let (node, other) = (cluster.server_at(0), cluster.server_at(1));
    let order = |line: &str| wait_reply(node, line, "OK");
    let warning = "raft.cluster-password is not a password of the user 'joiner'";
    for server in [node, other] {
        wait_reply(server, "ACL SETUSER joiner on >first-secret", "OK");
    }
    order("CONFIG SET raft.cluster-user joiner raft.cluster-password outdated-secret");
    wait_reply(other, "RAFT.STATUS", warning);
    order("CONFIG SET raft.cluster-password first-secret");
    wait_reply(other, "RAFT.STATUS", "Run ACL SETUSER joiner +raft.node");

    order("CONFIG SET raft.share-config yes");
    wait_reply(node, "INFO raft", "raft_config_shared:yes");
    order("ACL SETUSER joiner +raft.node >second-secret");
    wait_for("no hazard", PATIENCE, || node.field("raft_hazard").is_empty());
    order("ACL SETUSER joiner <first-secret");
    wait_reply(other, "RAFT.STATUS", warning);
    wait_reply(other, "RAFT.HEALTH CLUSTER", "healthy");
    assert!(node.log_text().contains(warning) && !node.log_text().contains("-secret"));
    assert_eq!(node.connect().run("ACL LOG"), Value::Array(Vec::new()));
}
