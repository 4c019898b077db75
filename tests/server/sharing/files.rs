//! Users that are edited in the files of the nodes.

use super::logins::assert_ends;
use super::{arguments, log_in, ok, users};
use cluster::{PATIENCE, Server, Setup, seconds, serial, wait_for};
use std::fs;
use std::path::PathBuf;
use tempfile::TempDir;

const RIGHTS: &str = "~* &* +@all";

/// A node with a configuration file of its own.
struct Node {
    server: Server,
    home: TempDir,
}

impl Node {
    /// `name` is `redis.conf`, or `users.acl` for an `aclfile`.
    fn start(name: &str, text: &str) -> Node {
        let home = tempfile::tempdir().unwrap();
        let included = if name == "users.acl" { "aclfile" } else { "include" };
        fs::write(home.path().join(name), text).unwrap();
        let further = ["share-config=yes", "follower-proxy=yes", "cluster-user=joiner", "cluster-password=j"];
        let setup =
            arguments(&further).iter().fold(Setup::with_module(), |it, word| it.module_argument(word));
        let setup = setup.server_arguments(&format!("--{included} {}", home.path().join(name).display()));
        Node { server: Server::start(setup), home }
    }

    fn record(&self) -> PathBuf {
        self.server.directory().join("raftlog/USERS")
    }

    /// Runs `step`, and waits until the node has recorded what that has changed.
    fn recorded(&mut self, step: impl FnOnce(&mut Node)) {
        let before = fs::read(self.record()).ok();
        step(self);
        wait_for("a new record", PATIENCE, || fs::read(self.record()).ok() != before);
    }

    fn run(&self, login: &str, line: &str) {
        let reply = log_in(&self.server, login).expect(login).run(line);
        assert!(!reply.is_error(""), "{line}: {reply}");
    }

    fn restart_with(&mut self, name: &str, text: &str) {
        self.server.terminate();
        fs::write(self.home.path().join(name), text).unwrap();
        self.server.restart();
    }

    fn accepts(&self, login: &str) -> bool {
        log_in(&self.server, login).is_some()
    }

    fn wait_logged(&self, text: &str) {
        wait_for(text, PATIENCE, || self.server.log_text().contains(text));
    }
}

fn config(password: &str, further: &[(&str, &str)]) -> String {
    let lines = further.iter().map(|(name, password)| format!("user {name} on >{password} {RIGHTS}\n"));
    format!("requirepass {password}\nuser joiner on >j +raft.node\n{}", String::from_iter(lines))
}

#[test]
fn edits_of_the_files_reach_all_nodes_once_and_stale_files_revive_nothing() {
    let _serial = serial(seconds(180));
    let before = config("admin", &[("app", "leaked"), ("leaver", "gone")]);
    let after = config("rotated", &[("app", "fresh"), ("newcomer", "new")]);
    let mut nodes = [(); 3].map(|()| Node::start("redis.conf", &before));
    let join = format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", nodes[0].server.port());
    for (node, line) in nodes.iter_mut().zip(["RAFT.CLUSTER INIT", &join, &join]) {
        node.recorded(|node| node.run("admin", line));
    }
    let mut admin = log_in(&nodes[0].server, "admin").unwrap();
    wait_for("three voters", PATIENCE, || admin.run("RAFT.HEALTH CLUSTER").text() == "healthy");
    ok(&mut admin, "ACL SETUSER app -flushall");
    let open = [(2, "app leaked"), (2, "admin")].map(|(at, login)| log_in(&nodes[at].server, login).unwrap());

    // One restart is enough, and the former logins do not work at that node even before the others hear of it.
    nodes[0].server.pause();
    nodes[1].restart_with("redis.conf", &after);
    let logins = ["admin", "app leaked", "leaver gone", "rotated"];
    assert_eq!(logins.map(|login| nodes[1].accepts(login)), [false, false, false, true]);
    let at_restarted = log_in(&nodes[1].server, "rotated").unwrap();
    nodes[0].server.resume();
    for connection in open.into_iter().chain([admin, at_restarted]) {
        assert_ends(connection, "a user that has lost a password");
    }
    for node in &nodes {
        wait_for("the new user", PATIENCE, || node.accepts("newcomer new"));
        assert!(!["admin", "app leaked", "leaver gone"].iter().any(|login| node.accepts(login)));
        assert!(log_in(&node.server, "app fresh").unwrap().run("FLUSHALL").is_error("NOPERM"));
    }
    let mut admin = log_in(&nodes[0].server, "rotated").unwrap();

    // The cluster revokes what the edit gives, before node 2 restarts with it.
    nodes[2].recorded(|_| ok(&mut admin, "ACL SETUSER app resetpass >later"));
    nodes[2].recorded(|_| assert_eq!(admin.run("ACL DELUSER newcomer").integer(), 1));
    nodes[2].restart_with("redis.conf", &after);
    nodes[2].wait_logged(
        "'app' was changed both in this node's files and in the cluster (passwords), and the cluster's",
    );
    nodes[2].wait_logged("'newcomer' is edited in this node's files, but the cluster has deleted it");

    let late = Node::start("redis.conf", &before);
    late.run("admin", &join);
    late.wait_logged("the user 'app' logs in as the cluster says");
    for node in nodes.iter().chain([&late]) {
        assert_eq!(["app later", "app fresh", "app leaked"].map(|it| node.accepts(it)), [true, false, false]);
        assert_eq!(users(&mut log_in(&node.server, "rotated").unwrap()), ["app", "default", "joiner"]);
    }
}

#[test]
fn saved_and_loaded_users_are_no_edit_and_a_start_without_a_record_keeps_those_of_the_log() {
    let _serial = serial(seconds(120));
    let acl = |lines: &[&str]| String::from_iter(lines.iter().map(|line| format!("user {line} {RIGHTS}\n")));
    let mut node = Node::start("users.acl", &acl(&["default on >admin", "app on >first"]));
    let file = node.home.path().join("users.acl");
    node.recorded(|node| node.run("admin", "RAFT.CLUSTER INIT"));

    node.run("admin", "ACL SETUSER app +@read -@write");
    node.recorded(|node| node.run("admin", "ACL SAVE"));
    node.run("admin", "ACL SETUSER app -get");
    node.recorded(|node| node.run("admin", "ACL SETUSER app resetpass >second"));
    let saved = fs::read_to_string(&file).unwrap();
    node.recorded(|node| node.restart_with("users.acl", &saved));
    assert!(log_in(&node.server, "app second").unwrap().run("GET k").is_error("NOPERM"));

    // The user that is taken out has never been in the file at a start. The password is changed on both sides.
    fs::write(&file, acl(&["default on >admin", "app on >second", "loaded on >secret"])).unwrap();
    wait_for("the leader", PATIENCE, || log_in(&node.server, "admin").unwrap().run("SET k v").is_ok());
    node.recorded(|node| node.run("admin", "ACL LOAD"));
    node.recorded(|node| node.run("admin", "ACL SETUSER app resetpass >third"));
    node.recorded(|node| node.restart_with("users.acl", &acl(&["default on >admin", "app on >fourth"])));
    node.wait_logged("the user 'loaded' is deleted in the cluster");
    node.wait_logged("(passwords), and the files count");
    assert_eq!(["app fourth", "app third", "loaded secret"].map(|it| node.accepts(it)), [true, false, false]);

    node.restart_with("users.acl", "");
    node.wait_logged("no longer give 'default' a password");
    assert!(node.accepts("app fourth") && node.server.connect().run("PING").is_error("NOAUTH"));

    // Release 0.6.0 has left no record.
    fs::remove_file(node.record()).unwrap();
    node.recorded(|node| node.restart_with("users.acl", &acl(&["default on >admin", "app on >first"])));
    node.wait_logged("the user 'app' logs in as the cluster says");
    assert_eq!(["app fourth", "app first"].map(|it| node.accepts(it)), [true, false]);
}
