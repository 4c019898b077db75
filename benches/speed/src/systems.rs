//! The systems that are measured across a distance. Each has three nodes, whose links pass the relay.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster::{PATIENCE, Server, Setup, free_port, peer_port, wait_for};
use tempfile::TempDir;

use crate::place::Delays;
use crate::protocol::Protocol;
use crate::relay;

/// The module's times, with their defaults in milliseconds. They are stretched like the delays.
const TIMES: [(&str, u32); 3] =
    [("election-timeout", 400), ("request-timeout", 100), ("disk-stall-limit", 3000)];

/// A running system. The first of its servers leads.
pub enum System {
    Module(Vec<Server>),
    /// Plain servers with `appendfsync always`, and how their clients wait for a replica.
    Always(Vec<Server>, Protocol),
    Etcd(Vec<Etcd>),
}

impl System {
    pub fn module(file: &Path, delays: &Delays) -> System {
        System::Module(form((0..3).map(|_| node(file, delays, &[])).collect(), delays))
    }

    /// A master and two replicas, each of which syncs every write. `route` gives a replica's way to the master's port.
    pub fn always(protocol: Protocol, route: impl FnOnce(u16) -> u16) -> System {
        let start = |more: &str| {
            let durable = "--save  --appendonly yes --appendfsync always --repl-diskless-sync-delay 0";
            Server::start(Setup::plain().server_arguments(&format!("{durable}{more}")))
        };
        let master = start("");
        let follow = format!(" --replicaof 127.0.0.1 {}", route(master.port()));
        let servers = vec![master, start(&follow), start(&follow)];
        let mut connection = servers[0].connect();
        wait_for("both replicas to sync their files", PATIENCE, || {
            connection.run("SET probe 1");
            let reply = connection.run("WAITAOF 1 2 100");
            assert!(!reply.is_error("ERR"), "WAITAOF needs Redis 7.2: {reply}");
            reply.array()[1].integer() == 2
        });
        System::Always(servers, protocol)
    }

    pub fn etcd(delays: &Delays) -> System {
        let ports = [(); 3].map(|()| free_port());
        let urls = ports.map(|port| url(relay::port_to(peer_port(port), delays)));
        let members: Vec<String> =
            ports.iter().zip(&urls).map(|(port, url)| format!("{port}={url}")).collect();
        let start = |(port, url): (&u16, &String)| Etcd::start(*port, url, &members.join(","), delays);
        let mut nodes: Vec<Etcd> = ports.iter().zip(&urls).map(start).collect();
        wait_for("etcd to have a leader", PATIENCE, || {
            nodes.iter().position(Etcd::leads).map(|leader| nodes.swap(0, leader)).is_some()
        });
        System::Etcd(nodes)
    }

    /// Where and how the leader is asked.
    pub fn entrance(&self) -> (u16, Protocol) {
        match self {
            System::Module(nodes) => (nodes[0].port(), Protocol::Resp),
            System::Always(servers, protocol) => (servers[0].port(), *protocol),
            System::Etcd(nodes) => (nodes[0].port, Protocol::Etcd),
        }
    }

    /// Turns leases on or off. Returns `false` if they are wanted, and this system has none.
    pub fn use_lease(&self, wanted: bool) -> bool {
        let System::Module(nodes) = self else { return !wanted };
        command(&nodes[0], &format!("CONFIG SET raft.read-lease {}", if wanted { "yes" } else { "no" }));
        wait_for("the lease to follow", PATIENCE, || (nodes[0].field("raft_lease_ms_left") != "0") == wanted);
        true
    }
}

/// Makes a cluster of three nodes, which the first leads.
pub fn form(nodes: Vec<Server>, delays: &Delays) -> Vec<Server> {
    command(&nodes[0], "RAFT.CLUSTER INIT");
    nodes[1..].iter().for_each(|node| join(node, &nodes[0]));
    wait_for("three voters", PATIENCE, || {
        nodes.iter().all(|node| node.field("raft_num_voting_nodes") == "3")
    });
    for (name, ms) in TIMES {
        nodes
            .iter()
            .for_each(|node| command(node, &format!("CONFIG SET raft.{name} {}", ms * delays.stretch)));
    }
    nodes
}

/// Starts a server with the module in `file`, which its peers reach across the distance.
pub fn node(file: &Path, delays: &Delays, settings: &[&str]) -> Server {
    node_at(file, delays, settings, |port| port)
}

/// Like [`node`]. `route` gives the port that the node announces for its port for clients.
pub fn node_at(file: &Path, delays: &Delays, settings: &[&str], route: impl FnOnce(u16) -> u16) -> Server {
    let mut setup = Setup { library: Some(PathBuf::from(file)), ..Setup::with_module() };
    let address = setup.module.iter_mut().flatten().find(|argument| argument.starts_with("addr="));
    *address.expect("a node has an address") = format!("addr=127.0.0.1:{}", route(setup.port));
    let own = peer_port(setup.port);
    let usual = [
        format!("peer-listen=127.0.0.1:{own}"),
        format!("peer-addr=127.0.0.1:{}", relay::port_to(own, delays)),
        format!("election-timeout={}", TIMES[0].1 * delays.stretch),
    ];
    let settings = usual.iter().map(String::as_str).chain(settings.iter().copied());
    Server::start(
        settings.fold(setup, Setup::module_argument).server_arguments("--save  --rdbcompression no"),
    )
}

pub fn join(node: &Server, leader: &Server) {
    command(node, &format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", leader.port()));
}

/// Runs a command that must succeed.
pub fn command(server: &Server, line: &str) {
    let reply = server.connect().run(line);
    assert!(reply.text().starts_with("OK"), "{line}: {reply}");
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// One process of `ETCD`, or of the `etcd` of the path. Dropping it kills the process.
pub struct Etcd {
    port: u16,
    child: Child,
    _home: TempDir,
}

impl Etcd {
    fn start(port: u16, peer_url: &str, members: &str, delays: &Delays) -> Etcd {
        let home = tempfile::tempdir().expect("a temporary directory");
        let child = Command::new(std::env::var_os("ETCD").unwrap_or("etcd".into()))
            .args(["--name", &port.to_string(), "--data-dir", "data", "--initial-cluster", members])
            .args(["--listen-client-urls", &url(port), "--advertise-client-urls", &url(port)])
            .args(["--listen-peer-urls", &url(peer_port(port)), "--initial-advertise-peer-urls", peer_url])
            // Requests wait while the database is synced, by default every 100 ms.
            .args(["--backend-batch-interval", &format!("{}ms", 100 * delays.stretch)])
            .current_dir(home.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Etcd { port, child: child.expect("etcd can be started"), _home: home }
    }

    fn leads(&self) -> bool {
        let mut metrics = String::new();
        let asked = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).and_then(|mut stream| {
            stream.set_read_timeout(Some(cluster::seconds(5)))?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut metrics)
        });
        asked.is_ok() && metrics.contains("\netcd_server_is_leader 1")
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // An error means that it has ended by itself.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
