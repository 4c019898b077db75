//! `CLIENT LIST` at the servers that pose as one plain server shows the named clients of them all.

use crate::gateway::{forwarding, ready, setup};
use cluster::{Connection, Options, PATIENCE, holds_within, seconds, serial, wait_for};

fn connect(port: u16, lines: &str) -> Connection {
    let mut connection = Connection::open(port).unwrap();
    lines.split(';').for_each(|line| assert!(!connection.run(line).is_error(""), "{line}"));
    connection
}

fn field<'l>(line: &'l str, name: &str) -> &'l str {
    line.split(' ').find_map(|word| word.strip_prefix(name)).unwrap_or_default()
}

/// Waits until `command` shows exactly these names at each port. BullMQ's `getWorkers()` reads them in the same way.
fn expect(ports: &[u16], command: &str, expected: &str) {
    for port in ports {
        let names = || {
            let list = Connection::open(*port).unwrap().run(command).text();
            let mut names: Vec<&str> = list.lines().map(|line| field(line, "name=")).collect();
            names.retain(|name| !name.is_empty());
            names.sort_unstable();
            names.join(" ")
        };
        assert!(holds_within(PATIENCE, || names() == expected), "{} instead of {expected}", names());
    }
}

#[test]
fn named_clients_are_listed_at_all_gateways_and_plain_members_whoever_leads() {
    let _serial = serial(seconds(240));
    let mut cluster = forwarding(Options { size: 2, ..Options::default() });
    cluster.calm();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut gateways = [(); 2].map(|()| ready(setup(&cluster.ports())));
    let ports = [gateways[0].port(), gateways[1].port(), cluster.port(follower), cluster.port(leader)];
    let mut worker = connect(ports[0], "CLIENT SETNAME a");
    worker.send(&["BLPOP", "jobs", "0"]).unwrap();
    let _subscriber = connect(ports[1], "HELLO 3 SETNAME b;SUBSCRIBE c");
    let [mut at_follower, _at_leader] =
        [(2, "c"), (3, "d")].map(|(at, name)| connect(ports[at], &format!("CLIENT SETNAME {name}")));

    // Cluster clients add up the lists of ordinary members.
    expect(&ports[..2], "CLIENT LIST", "a b");
    expect(&ports[2..3], "CLIENT LIST", "c");
    expect(&ports[3..], "CLIENT LIST", "d");
    ports[2..].iter().for_each(|port| drop(connect(*port, "CONFIG SET raft.plain-server yes")));
    expect(&ports, "CLIENT LIST", "a b c d");
    cluster.transfer(follower);
    expect(&ports, "CLIENT LIST", "a b c d");
    expect(&ports, "CLIENT LIST TYPE pubsub", "b");
    expect(&ports, "CLIENT LIST TYPE normal", "a c d");

    assert!(at_follower.run("CLIENT SETNAME e").is_ok());
    drop(worker);
    expect(&ports, "CLIENT LIST", "b d e");
    gateways[1].kill();
    assert!(at_follower.call(&["CLIENT", "SETNAME", ""]).unwrap().is_ok());
    expect(&[ports[0], ports[2], ports[3]], "CLIENT LIST", "d");
}

#[test]
fn lines_of_other_servers_hit_no_local_client_and_need_the_right_and_a_leader() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(Options { size: 1, ..Options::default() });
    drop(connect(cluster.port(0), "ACL SETUSER ann on >a +@all -client|list"));
    let [asked, other] = [(); 2].map(|()| ready(setup(&cluster.ports())));
    // These need more than one request, and have ids that the clients of the other gateway have too.
    let _workers: Vec<_> = (0..130).map(|_| connect(other.port(), "CLIENT SETNAME worker")).collect();
    let mut admin = connect(asked.port(), "CLIENT SETNAME admin");
    let mut list = String::new();
    wait_for("all workers", PATIENCE, || {
        list = admin.run("CLIENT LIST").text();
        list.matches(" name=worker ").count() == 130
    });
    for line in list.lines().filter(|line| field(line, "name=") == "worker") {
        assert_eq!(field(line, "server="), other.address().to_string());
        assert_eq!(admin.run(&format!("CLIENT KILL ID {} SKIPME no", field(line, "id="))).integer(), 0);
    }
    let own = list.lines().find(|line| field(line, "name=") == "admin").unwrap();
    assert_eq!(["flags=", "cmd=", "server="].map(|name| field(own, name)), ["N", "client|list", ""]);

    let mut ann = connect(asked.port(), "AUTH ann a");
    assert!(["CLIENT LIST", "RAFT.TOPOLOGY CLIENT LIST"].iter().all(|line| ann.run(line).is_error("NOPERM")));
    cluster.kill(0);
    expect(&[asked.port()], "CLIENT LIST", "admin");
}
