//! A gateway is ready only if a command would be served, and otherwise says why.

use crate::certificates::{Authority, settings};
use crate::gateway;
use cluster::{Options, PATIENCE, Server, Setup, free_port, holds_within, seconds, serial, wait_for};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

fn with_arguments(line: &str) -> Setup {
    Setup { module: Some(line.split(' ').map(String::from).collect()), ..Setup::with_module() }
}

/// A member that announces `port` to gateways as its port.
fn announcing(port: u16) -> Setup {
    with_arguments(&format!("follower-proxy=yes addr=127.0.0.1:{port}"))
}

fn found(setup: Setup) -> Server {
    let member = Server::start(setup);
    assert!(member.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    member.wait_leading();
    member
}

fn gateway_of(seed: u16) -> Setup {
    with_arguments(&format!("gateway=yes seeds=127.0.0.1:{seed}"))
}

#[track_caller]
fn wait_reply(server: &Server, command: &str, part: &str) {
    let reply = || server.connect().run(command).text();
    assert!(holds_within(2 * PATIENCE, || reply().contains(part)), "{} instead of {part}", reply());
}

#[track_caller]
fn wait_for_blocker(gateway: &Server, part: &str) {
    wait_reply(gateway, "RAFT.HEALTH", part);
    wait_reply(gateway, "INFO raft", part);
    assert!(holds_within(PATIENCE, || gateway.log_text().contains(part)), "{}", gateway.log_text());
}

/// Relays connections to a server. When the server dies, the connections stay open and silent, as if its host had
/// vanished.
pub struct Relay {
    port: u16,
    is_stopped: Arc<AtomicBool>,
}

impl Relay {
    fn start(port: u16, target: u16) -> Relay {
        Relay::delaying(port, target, Duration::ZERO)
    }

    /// Each piece of the server's replies waits for `delay`.
    pub fn delaying(port: u16, target: u16, delay: Duration) -> Relay {
        let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let relay = Relay { port, is_stopped: Arc::default() };
        let is_stopped = relay.is_stopped.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !is_stopped.load(Ordering::SeqCst)) {
                let Ok(server) = TcpStream::connect(("127.0.0.1", target)) else { continue };
                let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
                thread::spawn(move || {
                    let mut piece = vec![0; 1 << 16];
                    while let Ok(length @ 1..) = from.read(&mut piece) {
                        thread::sleep(delay);
                        to.write_all(&piece[..length])?;
                    }
                    io::Result::Ok(())
                });
                thread::spawn(move || {
                    let _ = io::copy(&mut &client, &mut &server);
                    let _ = io::copy(&mut &client, &mut io::sink());
                    server.shutdown(Shutdown::Both)
                });
            }
        });
        relay
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

#[test]
fn gateway_is_not_ready_while_the_leaders_port_is_closed_or_the_leader_is_full() {
    let _serial = serial(seconds(180));
    let port = free_port();
    let member = found(announcing(port));
    // The long timeout makes the gateway keep its tap connection. At `maxclients` the member would refuse a new one.
    let gateway = Server::start(gateway_of(member.port()).module_argument("election-timeout=10000"));
    wait_for_blocker(&gateway, &format!("at 127.0.0.1:{port}, cannot be reached: Connection refused"));
    // The gateway confirms its first logins while this command waits. That needs a second connection to the member.
    wait_reply(&gateway, "GET k", "CLUSTERDOWN No raft leader serves this gateway");

    let mut admin = member.connect();
    assert!(admin.run("CONFIG SET maxclients 1").is_ok());
    let _relay = Relay::start(port, member.port());
    wait_for_blocker(&gateway, "has reached its maxclients");
    assert!(admin.run("CONFIG SET maxclients 100").is_ok());
    wait_reply(&gateway, "RAFT.HEALTH", "ready");
    wait_reply(&gateway, "SET k v", "OK");
    wait_for("the probes to be closed", PATIENCE, || {
        !admin.run("CLIENT LIST").text().contains("cmd=raft.forward")
    });
}

#[test]
fn client_is_told_that_the_leaders_name_does_not_resolve() {
    let _serial = serial(seconds(180));
    // A DNS label of this length is invalid, so the lookup fails without asking a name server.
    let member = found(with_arguments(&format!("follower-proxy=yes addr={}.invalid:1", "x".repeat(70))));
    let gateway = Server::start(gateway_of(member.port()).module_argument("leader-wait-ms=100"));
    wait_for_blocker(&gateway, ".invalid:1, cannot be reached");
    wait_reply(&gateway, "GET k", "CLUSTERDOWN No raft leader serves this gateway: the leader, node");
}

#[test]
fn client_is_not_redirected_when_only_the_leader_declines() {
    let _serial = serial(seconds(180));
    let leader = found(with_arguments("follower-proxy=no"));
    let follower = Server::start(with_arguments("follower-proxy=yes voter=no"));
    assert!(follower.connect().run(&format!("RAFT.CLUSTER JOIN {}", leader.address())).is_ok());
    let gateway = Server::start(gateway_of(follower.port()));
    let reason = format!(":{}, has raft.follower-proxy no", leader.port());
    assert!(holds_within(2 * PATIENCE, || gateway.log_text().contains(&reason)), "{}", gateway.log_text());
    wait_reply(&gateway, "RAFT.HEALTH", "has raft.follower-proxy no");
    wait_reply(&gateway, "GET k", "has raft.follower-proxy no");
    assert!(leader.connect().run("CONFIG SET raft.follower-proxy yes").is_ok());
    wait_reply(&gateway, "RAFT.HEALTH", "ready");
}

#[test]
fn gateway_without_tls_reports_that_the_leader_or_a_seed_needs_tls() {
    let _serial = serial(seconds(180));
    let (authority, tls_port) = (Authority::new(), free_port());
    let member =
        found(announcing(tls_port).server_arguments(&settings(&authority.issue("member"), tls_port)));
    wait_for_blocker(&Server::start(gateway_of(member.port())), "with raft.tls-enabled yes");
    wait_for_blocker(&Server::start(gateway_of(tls_port)), "set raft.tls-enabled yes");
}

#[test]
fn commands_use_new_connections_when_the_same_member_leads_again() {
    let _serial = serial(seconds(180));
    let port = free_port();
    let mut member = found(announcing(port));
    let _relay = Relay::start(port, member.port());
    let gateway = Server::start(gateway_of(member.port()).module_argument("leader-wait-ms=30000"));
    wait_reply(&gateway, "RAFT.HEALTH", "ready");
    let (mut client, mut worker) = (gateway.connect(), gateway.connect());
    worker.send(&["BLPOP", "jobs", "0"]).unwrap();
    assert_eq!(client.run("INCR n").integer(), 1);
    member.kill();
    member.restart();
    member.wait_leading();
    let term = |server: &Server| server.field("raft_current_term");
    wait_for("the new term", 2 * PATIENCE, || term(&gateway) == term(&member));
    assert_eq!(client.run("INCR n").integer(), 2);
    assert_eq!(client.run("RPUSH jobs one").integer(), 1);
    assert_eq!(worker.receive().unwrap().text(), "jobs one");
}

#[test]
fn gateway_explains_a_seed_with_the_wrong_kind_of_port() {
    let _serial = serial(seconds(180));
    let sentinel = free_port();
    let setup =
        Setup::with_module().with_replication_port().module_argument(&format!("sentinel-port={sentinel}"));
    let member = found(setup);
    let gateway = Server::start(gateway_of(member.port() + 10_000));
    wait_for_blocker(&gateway, "peer port, which answers PING. In raft.seeds");
    for (port, name) in [
        (sentinel, "not the data port. In raft.seeds"),
        (member.replication_port(), "--rdb. In raft.seeds"),
        (gateway.port(), "this server is a gateway"),
    ] {
        wait_for_blocker(&Server::start(gateway_of(port)), name);
    }
}

#[test]
fn refused_password_gets_a_hint_about_whitespace_in_its_file() {
    let _serial = serial(seconds(60));
    let seed = Server::start(Setup::plain().server_arguments("--requirepass word"));
    let file = seed.directory().join("password");
    std::fs::write(&file, "word \n").unwrap();
    let setup = gateway_of(seed.port()).module_argument(&format!("cluster-password-file={}", file.display()));
    wait_for_blocker(&Server::start(setup), "Blanks in a password file count");
}

#[test]
fn password_in_an_address_is_neither_logged_nor_shown() {
    const URL: &str = "redis://app:hunter2,hunter2@127.0.0.1:1";
    let _serial = serial(seconds(120));
    let check = |text: String| assert!(text.contains("(hidden)") && !text.contains("hunter2"), "{text}");
    for setup in [
        with_arguments(&format!("gateway=yes seeds={URL}")),
        with_arguments(&format!("seeds=127.0.0.1:1 {URL}")),
        Setup::with_module().server_arguments(&format!("--raft.seeds {URL}")),
    ] {
        let mut server = Server::spawn(setup);
        server.wait_exit();
        check(server.log_text());
    }
    let server = Server::start(Setup::with_module());
    for command in ["CONFIG SET raft.seeds", "CONFIG SET raft.group-seeds", "RAFT.CLUSTER JOIN"] {
        check(server.connect().run(&format!("{command} {URL}")).text());
    }
    assert!(!server.log_text().contains("hunter2"));
}

#[test]
fn a_gateway_warns_of_outdated_seeds_before_a_restart_needs_them() {
    let _serial = serial(seconds(180));
    let mut cluster = gateway::forwarding(Options { size: 2, ..Options::default() });
    cluster.calm();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let arguments = format!("gateway=yes seeds=localhost:{}", cluster.port(follower));
    let mut gateway = gateway::ready(with_arguments(&arguments));
    assert_eq!(gateway.field("raft_gateway_seeds_outdated"), "no");

    let removal = format!("RAFT.NODE REMOVE {}", cluster.ids()[follower]);
    wait_for("the removal", PATIENCE, || !cluster.connect(leader).run(&removal).is_error(""));
    wait_for("the field", PATIENCE, || gateway.field("raft_gateway_seeds_outdated") == "yes");
    gateway::wait_health(&gateway, "ready");
    let log = gateway.log_text();
    let advice: Vec<&str> =
        log.split("set raft.seeds to ").skip(1).filter_map(|it| it.split(' ').next()).collect();
    assert_eq!(advice, [format!("127.0.0.1:{}", cluster.port(leader))]);

    assert!(gateway.connect().run(&format!("CONFIG SET raft.seeds {}", advice[0])).is_ok());
    wait_for("the field", PATIENCE, || gateway.field("raft_gateway_seeds_outdated") == "no");
    gateway.kill();
    gateway.set_module_arguments(vec!["gateway=yes".into(), format!("seeds={}", advice[0])]);
    gateway.restart();
    gateway::wait_health(&gateway, "ready");
}
