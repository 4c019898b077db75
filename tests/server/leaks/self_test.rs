//! A node proves its hold before it leads, and says so if it cannot.

use cluster::{Connection, PATIENCE, Server, Setup, parse_info, seconds, serial, wait_for};

use super::stage::{LEADER, Plan, Stage, on_each};
use super::transports::plans;
use crate::certificates::{Authority, text};
use crate::sockets::Transport;

fn field(connection: &mut Connection, name: &str) -> String {
    parse_info(&connection.run("INFO raft").text()).get(name).cloned().unwrap_or_default()
}

fn verdict(connection: &mut Connection) -> String {
    wait_for("the self-test to end", PATIENCE, || field(connection, "raft_self_test") != "running");
    field(connection, "raft_self_test")
}

fn assert_passed_everywhere(stage: &mut Stage) {
    let tls = if stage.transports().contains(&Transport::Tls) { " and TLS" } else { "" };
    assert_eq!(
        verdict(&mut stage.cluster.connect(LEADER)),
        format!("passed on TCP{tls} and the Unix socket")
    );
}

#[test]
fn each_type_of_connection_is_tested() {
    on_each(plans(), assert_passed_everywhere);
}

#[test]
fn a_server_that_nobody_has_checked_is_tested_and_says_so() {
    let plan = Plan { server: super::stage::UNCHECKED, all_transports: true, ..Plan::DEFAULT };
    on_each([plan], |stage| {
        assert_passed_everywhere(stage);
        assert_eq!(stage.cluster.field(LEADER, "raft_server_checked"), "no");
        assert_eq!(stage.run("CONFIG GET busy-reply-threshold").lines().last(), Some("5000"));
    });
}

#[test]
fn it_needs_no_user_and_only_one_free_place() {
    let _serial = serial(seconds(120));
    let arguments = "--requirepass secret --maxclients 2 --maxmemory 1 --client-output-buffer-limit";
    let mut setup = Setup::with_module().server_arguments(arguments);
    setup.arguments.push("normal 64kb 0 0".into());
    let server = Server::start(setup);
    let mut admin = None;
    wait_for("a free place", PATIENCE, || {
        admin.insert(server.connect()).call(&["AUTH", "secret"]).is_ok_and(|reply| reply.is_ok())
    });
    let admin = &mut admin.expect("connected");
    wait_for("the self-test to pass", PATIENCE, || field(admin, "raft_self_test") == "passed on TCP");
    wait_for("its client to be gone", PATIENCE, || admin.run("CLIENT LIST").text().lines().count() == 1);
}

#[test]
fn tls_that_accepts_no_certificate_of_the_server_is_tested_only_without_client_certificates() {
    let _serial = serial(seconds(120));
    let (own, of_clients) = (Authority::new(), Authority::new());
    let (files, ca) = (own.issue("node"), text(&of_clients.path("ca.crt")));
    let (certificate, key) = (text(&files.certificate), text(&files.key));
    for asks in ["no", "yes"] {
        let server = Server::start(Setup::with_module().server_arguments(&format!(
            "--tls-port {} --tls-cert-file {certificate} --tls-key-file {key} --tls-ca-cert-file {ca} --tls-auth-clients {asks}",
            cluster::free_port()
        )));
        let admin = &mut server.connect();
        let expected = match (asks, field(admin, "raft_server_checked").as_str()) {
            ("no", _) => "passed on TCP and TLS",
            (_, "yes") => "passed on TCP; TLS is not tested: ",
            _ => "failed on TLS, step 'connection': ",
        };
        let verdict = verdict(admin);
        assert!(verdict.starts_with(expected), "{verdict}");
    }
}

/// A server on which `write`, or the function so many words after it, does not pass the gate.
fn broken(setup: Setup, after_write: usize) -> Setup {
    let info = parse_info(&Server::start(Setup::plain()).connect().run("INFO server").text());
    let write = match info.get("valkey_version") {
        Some(version) if !version.starts_with("8.0.") => 17,
        _ if info["redis_version"].starts_with("7.0.") => 2,
        _ => 16,
    };
    let library = cluster::built::other_module();
    setup.server_arguments(&format!("--loadmodule {} {}", text(&library), write + after_write))
}

#[test]
fn a_node_whose_hold_is_broken_names_the_step_and_serves_nobody() {
    let _serial = serial(seconds(120));
    for (after_write, step) in [(0, "small reply"), (1, "large reply")] {
        // The server of a sole voter is replaced.
        let mut before = Server::start(Setup::with_module());
        before.connect().run("RAFT.CLUSTER INIT");
        before.wait_leading();
        before.kill();
        let setup = broken(before.setup().clone(), after_write).directory(before.directory());
        let server = Server::start(setup.module_argument("leader-wait-ms=200"));
        let admin = &mut server.connect();
        let failure = format!("failed on TCP, step '{step}': bytes have left");
        assert!(verdict(admin).starts_with(&failure), "{}", verdict(admin));
        assert!(server.log_text().contains(&failure));
        let reply = admin.run("SET k v");
        assert!(reply.is_error(""), "{reply}");
        for question in ["READY", "LEADER"] {
            let reply = admin.run(&format!("RAFT.HEALTH {question}"));
            assert!(reply.is_error(&format!("NOT{question} the self-test has {failure}")), "{reply}");
        }
    }
}

#[test]
fn a_node_whose_hold_is_broken_follows_and_refuses_the_leadership() {
    let _serial = serial(seconds(120));
    let (sound, unfit) =
        (Server::start(Setup::with_module()), Server::start(broken(Setup::with_module(), 0)));
    let (leader, follower) = (&mut sound.connect(), &mut unfit.connect());
    assert!(verdict(follower).starts_with("failed"));
    assert!(follower.run("RAFT.CLUSTER INIT").text().contains("the self-test has failed"));
    leader.run("RAFT.CLUSTER INIT");
    sound.wait_leading();
    follower.run(&format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", sound.port()));
    wait_for("it to vote", PATIENCE, || field(leader, "raft_num_voting_nodes") == "2");
    let reply = leader.run("RAFT.TRANSFER_LEADER");
    assert!(reply.is_error(""), "{reply}");
    wait_for("a write", PATIENCE, || {
        sound.connect().call(&["SET", "k", "v"]).is_ok_and(|reply| reply.is_ok())
    });
    wait_for("it to follow", PATIENCE, || follower.run("RAFT.DEBUG EXEC GET k").text() == "v");
}
