//! Nodes as Sentinels, on the data port and on `raft.sentinel-port`.

use crate::raw_replies::dialogue;
use cluster::{
    Cluster, Connection, Fault, Options, Server, Setup, Value, free_port, seconds, serial, wait_for,
};

const ASK: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

fn open(port: u16) -> Connection {
    Connection::open(port).expect("a connection")
}

/// Three nodes, and their Sentinel ports.
fn with_sentinel_ports() -> (Cluster, [u16; 3]) {
    let mut cluster = Cluster::start(3);
    let ports = [0, 1, 2].map(|node| {
        let port = free_port();
        let mut arguments = cluster.server(node).setup().module.clone().unwrap_or_default();
        arguments.push(format!("sentinel-port={port}"));
        cluster.server(node).set_module_arguments(arguments);
        cluster.kill(node);
        cluster.restart(node);
        port
    });
    cluster.wait_converged();
    cluster.calm();
    (cluster, ports)
}

fn hand_over(cluster: &mut Cluster, to: usize) {
    let leader = cluster.leader();
    let reply = cluster.connect(leader).run(&format!("RAFT.TRANSFER_LEADER {}", cluster.id(to)));
    assert!(reply.is_ok(), "{reply}");
    cluster.wait_converged();
}

fn is_closed(connection: &mut Connection) -> bool {
    connection.call(&["PING"]).is_err()
}

#[test]
fn both_ports_name_the_members_and_announce_a_new_leader() {
    let _serial = serial(seconds(120));
    let (mut cluster, sentinel_ports) = with_sentinel_ports();
    let (old, new) = (cluster.leader(), cluster.follower());
    let mut subscribers = Vec::new();
    for ports in [cluster.ports(), sentinel_ports.to_vec()] {
        for port in &ports {
            let mut sentinel = open(*port);
            assert_eq!(sentinel.run(ASK).text(), format!("127.0.0.1 {}", cluster.port(old)));
            wait_for("the other Sentinels to be known", seconds(20), || {
                let others = sentinel.run("SENTINEL SENTINELS mymaster").text();
                ports.iter().all(|other| others.contains(&format!("port {other} ")) == (other != port))
                    && sentinel.run("SENTINEL CKQUORUM mymaster").text().starts_with("OK 3 usable")
            });
            assert!(
                sentinel
                    .run("SENTINEL MASTERS")
                    .text()
                    .contains("num-slaves 2 num-other-sentinels 2 quorum 2")
            );
            assert_eq!(sentinel.run("SUBSCRIBE +switch-master").text(), "subscribe +switch-master 1");
            subscribers.push(sentinel);
        }
    }
    hand_over(&mut cluster, new);
    let switch = format!(
        "message +switch-master mymaster 127.0.0.1 {} 127.0.0.1 {}",
        cluster.port(old),
        cluster.port(new)
    );
    for subscriber in &mut subscribers {
        assert_eq!(subscriber.receive().expect("an event").text(), switch);
    }
    let mut subscribers = [cluster.port(new), sentinel_ports[new]].map(open);
    subscribers.iter_mut().for_each(|subscriber| drop(subscriber.run("PSUBSCRIBE [-+]sdown")));
    cluster.kill(old);
    for subscriber in &mut subscribers {
        let event = subscriber.receive().expect("an event").text();
        assert!(
            event.starts_with(&format!("pmessage [-+]sdown +sdown slave 127.0.0.1:{} ", cluster.port(old))),
            "{event}"
        );
    }
    assert_eq!(
        cluster.connect(new).run("SENTINEL SLAVES mymaster").text().matches("s_down,slave").count(),
        1
    );
}

#[test]
fn questions_for_the_leader_wait_for_one() {
    let _serial = serial(seconds(120));
    let (mut cluster, sentinel_ports) = with_sentinel_ports();
    let (leader, survivor) = (cluster.leader(), cluster.follower());
    let third = 3 - leader - survivor;
    cluster.kill(third);
    cluster.kill(leader);
    wait_for("no leader to be known", seconds(30), || cluster.field(survivor, "raft_leader_id") == "-1");
    let port = cluster.port(survivor);
    let questions = [
        (sentinel_ports[survivor], ASK),
        (port, ASK),
        (port, "CLUSTER SLOTS"),
        (port, "CLUSTER SHARDS"),
        (port, "CLUSTER NODES"),
    ];
    let mut admin = open(port);
    wait_for("both to be missed", seconds(30), || {
        admin.run("SENTINEL CKQUORUM mymaster").is_error("NOQUORUM 1 usable")
    });
    assert!(admin.run("CONFIG SET raft.leader-wait-ms 20").is_ok());
    for (port, question) in questions {
        assert!(open(port).run(question).is_error("CLUSTERDOWN"), "{question}");
    }
    assert!(admin.run("CONFIG SET raft.leader-wait-ms 60000").is_ok());
    let waiting = questions.map(|(port, question)| {
        let mut connection = open(port);
        connection.set_timeout(seconds(60)).expect("a timeout");
        connection.send_raw(format!("{question}\r\nPING\r\n").as_bytes()).expect("sent");
        connection
    });
    wait_for("them to wait", seconds(20), || admin.run("INFO clients").text().contains("blocked_clients:4"));
    cluster.restart(third);
    for mut connection in waiting {
        let answer = connection.receive().expect("an answer").text();
        assert!(
            [survivor, third].iter().any(|node| answer.contains(&cluster.port(*node).to_string())),
            "{answer}"
        );
        assert_eq!(connection.receive().expect("an answer").text(), "PONG");
    }
}

#[test]
fn by_default_a_redirected_connection_is_closed_once_any_node_was_asked() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let (old, new) = (cluster.leader(), cluster.follower());
    let [mut plain, mut of_cluster, mut subscriber] = [(); 3].map(|()| cluster.connect(old));
    of_cluster.run("CLUSTER SLOTS");
    subscriber.run("PSUBSCRIBE *");
    hand_over(&mut cluster, new);
    assert!(plain.run("GET k").is_error("MOVED") && !is_closed(&mut plain));
    assert_eq!(subscriber.run("PING x").text(), "pong x", "no event was published");
    cluster.connect(new).run(ASK);
    wait_for("the other node to learn of it", seconds(20), || {
        assert!(plain.run("SET k v").is_error("MOVED"));
        is_closed(&mut plain)
    });
    assert!(of_cluster.run("GET k").is_error("MOVED") && !is_closed(&mut of_cluster));
    let mut plain = cluster.connect(old);
    assert!(plain.run("CONFIG SET raft.sentinel-clients none").is_ok());
    assert!(plain.run("GET k").is_error("MOVED") && !is_closed(&mut plain));
}

#[test]
fn a_leader_that_steps_down_closes_the_connections_of_sentinel_clients() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    for (clients, error) in [
        ("auto", "MOVED"),
        ("some", "MOVED"),
        ("all", "READONLY You can't write against a read only replica."),
    ] {
        let (old, new) = (cluster.leader(), cluster.follower());
        let [mut idle, mut blocked, mut of_cluster, mut sentinel] = [(); 4].map(|()| cluster.connect(old));
        assert!(idle.run(&format!("CONFIG SET raft.sentinel-clients {clients}")).is_ok());
        assert!(idle.run(&format!("SET k {clients}")).is_ok());
        blocked.send(&["BLPOP", "list", "0"]).expect("sent");
        wait_for("it to block", seconds(20), || {
            idle.run("INFO clients").text().contains("blocked_clients:1")
        });
        of_cluster.run("CLUSTER SLOTS");
        sentinel.run(ASK);
        hand_over(&mut cluster, new);
        assert!(is_closed(&mut idle) && is_closed(&mut blocked) && !is_closed(&mut sentinel), "{clients}");
        assert!(of_cluster.run("SET k v").is_error("MOVED") && !is_closed(&mut of_cluster), "{clients}");
        let mut late = cluster.connect(old);
        assert_eq!(late.run("GET k").text(), clients);
        assert!(late.run("SET k v").is_error(error) && is_closed(&mut late), "{clients}");
    }
}

/// go-redis and node-redis close their connections at `+switch-master`, and send the unanswered commands again.
#[test]
fn a_former_leader_forwards_no_command_of_a_client_that_has_left() {
    let _serial = serial(seconds(120));
    let module_arguments = ["follower-proxy=yes", "leader-wait-ms=60000"].map(String::from).into();
    let mut cluster = Cluster::start_with(&Options { proxied: true, module_arguments, ..Options::default() });
    cluster.calm();
    let (ids, old) = (cluster.ids(), cluster.leader());
    let [mut leaves, mut stays, mut admin] = [(); 3].map(|()| cluster.connect(old));
    admin.run(ASK);
    cluster.isolate(&ids, old, Fault::Stall);
    assert!(admin.run("CONFIG SET raft.election-timeout 400").is_ok());
    wait_for("it to step down", seconds(60), || cluster.field(old, "raft_role") != "leader");
    leaves.send(&["INCR", "left"]).expect("sent");
    stays.send(&["INCR", "stayed"]).expect("sent");
    wait_for("both to wait", seconds(60), || cluster.number(old, "raft_proxy_outstanding_reqs") == 2);
    drop(leaves);
    let others = [(old + 1) % 3, (old + 2) % 3];
    for node in others {
        assert!(cluster.connect(node).run("CONFIG SET raft.election-timeout 400").is_ok());
    }
    wait_for("another leader", seconds(60), || {
        others.iter().any(|node| cluster.field(*node, "raft_role") == "leader")
    });
    cluster.calm();
    cluster.proxy().heal_all();
    assert_eq!(stays.receive().expect("a reply"), Value::Integer(1));
    assert_eq!(stays.run("GET left"), Value::Nil);
}

#[test]
fn the_sentinel_port_answers_as_a_stock_sentinel() {
    let _serial = serial(seconds(90));
    let port = free_port();
    let node = Server::start(
        Setup::with_module()
            .module_argument(&format!("sentinel-port={port}"))
            .module_argument("sentinel-name=shop"),
    );
    let refusal = open(port).run("SENTINEL MASTERS").text();
    assert!(
        refusal.starts_with("NOCLUSTER") && refusal.contains("INIT") && refusal.contains("JOIN"),
        "{refusal}"
    );
    assert!(!node.connect().run("RAFT.CLUSTER INIT").is_error(""));
    node.wait_leading();
    let stock = StockSentinel::start(node.port());
    for protocol in [2, 3] {
        let questions = "SENTINEL get-master-addr-by-name shop;SENTINEL GET-MASTER-ADDR-BY-NAME other;SENTINEL MASTER other;\
            SENTINEL MASTER;SENTINEL;SENTINEL nosuch;SENTINEL REPLICAS shop;SENTINEL SENTINELS shop;SENTINEL CKQUORUM shop";
        assert_eq!(dialogue(node.port(), protocol, questions), dialogue(stock.port, protocol, questions));
        for commands in [
            questions,
            "ROLE;PING;PING x;CLIENT SETNAME x;CLIENT TRACKING ON OPTIN;AUTH default x;HELLO 4",
            "SUBSCRIBE a b;PSUBSCRIBE c*;PING;UNSUBSCRIBE a;PUNSUBSCRIBE;UNSUBSCRIBE",
        ] {
            assert_eq!(dialogue(port, protocol, commands), dialogue(stock.port, protocol, commands));
        }
        // Valkey 8.0.1 alone answers this with an error.
        let unsubscribed = dialogue(stock.port, protocol, "UNSUBSCRIBE");
        if !unsubscribed.starts_with("-NOSUB") {
            assert_eq!(dialogue(port, protocol, "UNSUBSCRIBE"), unsubscribed);
        }
    }
    assert_eq!(
        open(port).run("UNSUBSCRIBE").array(),
        [Value::Bulk(b"unsubscribe".to_vec()), Value::Nil, Value::Integer(0)]
    );
    let names = |port| -> Vec<Value> {
        open(port).run("SENTINEL MASTER shop").array().iter().step_by(2).cloned().collect()
    };
    assert_eq!(names(port), names(stock.port));
    assert!(dialogue(port, 3, "SENTINEL MASTER shop").starts_with('%'));

    let mut connection = open(port);
    assert!(connection.run("GET k").is_error("ERR unknown command 'get'"));
    assert!(
        connection.run(&format!("SUBSCRIBE {}", "x".repeat(129))).is_error("ERR at most 64 subscriptions")
    );
    connection.send_raw(b"*1\r\n$999999\r\n").expect("sent");
    assert!(
        connection.receive().expect("a reason").is_error("ERR Protocol error") && is_closed(&mut connection)
    );

    let mut second = Server::spawn(Setup::with_module().module_argument(&format!("sentinel-port={port}")));
    assert_ne!(second.wait_exit(), Some(0));
    assert!(second.log_text().contains("choose another raft.sentinel-port"));
}

/// The server under test in Sentinel mode, monitoring the master `shop`.
pub struct StockSentinel {
    process: std::process::Child,
    pub port: u16,
    _directory: tempfile::TempDir,
}

impl StockSentinel {
    pub fn start(master_port: u16) -> Self {
        let (directory, port) = (tempfile::tempdir().expect("a directory"), free_port());
        let file = directory.path().join("sentinel.conf");
        let text = format!(
            "bind 127.0.0.1\nport {port}\nlogfile /dev/null\nsentinel monitor shop 127.0.0.1 {master_port} 1\n"
        );
        std::fs::write(&file, text).expect("a file");
        let process = std::process::Command::new(cluster::redis_server())
            .arg(file)
            .arg("--sentinel")
            .spawn()
            .expect("a Sentinel");
        let sentinel = Self { process, port, _directory: directory };
        wait_for("the Sentinel to listen", seconds(20), || Connection::open(port).is_ok());
        sentinel
    }
}

impl Drop for StockSentinel {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
