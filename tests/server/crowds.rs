//! More clients than a server has room for.

use cluster::{CALM, Cluster, Connection, Options, Server, Setup, seconds, serial, wait_for};

fn start() -> Cluster {
    let arguments = ["follower-proxy=yes", "leader-wait-ms=30000"].iter().chain(&CALM);
    let module_arguments = arguments.map(|argument| argument.to_string()).collect();
    let server_arguments = Some("--tcp-backlog 4096".into());
    Cluster::start_with(&Options { module_arguments, server_arguments, ..Options::default() })
}

/// All send `lines` at once, which increment `n` and have `replies` replies. Each must get another number.
fn count(crowd: &mut [Connection], lines: &str, replies: usize) {
    crowd.iter_mut().for_each(|client| client.send_raw(lines.as_bytes()).expect("sent"));
    let last_reply =
        |client: &mut Connection| (0..replies).map(|_| client.receive().expect("a reply").text()).last();
    let mut numbers: Vec<i64> =
        crowd.iter_mut().filter_map(last_reply).map(|text| text.parse().expect(&text)).collect();
    numbers.sort();
    assert!(numbers.iter().copied().eq(numbers[0]..numbers[0] + crowd.len() as i64));
}

#[test]
fn a_crowd_that_sends_at_once_after_a_change_of_leader_shares_its_connections() {
    const CLIENTS: usize = 2000;
    let _serial = serial(seconds(240));
    let (_, most) = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).unwrap();
    nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE, most, most).unwrap();
    let mut cluster = start();
    let old = cluster.leader();
    let (node, new) = ((old + 1) % 3, (old + 2) % 3);
    let mut crowd: Vec<Connection> = (0..CLIENTS).map(|_| cluster.connect(node)).collect();
    cluster.transfer(new);
    count(&mut crowd, "INCR n\r\n", 1);
    count(&mut crowd, "MULTI\r\nINCR n\r\nEXEC\r\n", 3);
    let connections = cluster.connect(new).run("CLIENT LIST").text().lines().count();
    assert!(connections < 1100, "{connections} connections");
}

#[test]
fn the_clients_of_a_follower_take_turns_at_a_leader_that_is_full() {
    let _serial = serial(seconds(120));
    let mut cluster = start();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut crowd: Vec<Connection> = (0..200).map(|_| cluster.connect(follower)).collect();
    let mut admin = cluster.connect(leader);
    count(&mut crowd[..1], "INCR n\r\n", 1);
    assert!(admin.run("CONFIG SET maxclients 10").is_ok());
    count(&mut crowd, "INCR n\r\n", 1);
    count(&mut crowd, "MULTI\r\nINCR n\r\nEXEC\r\n", 3);
}

#[test]
fn a_client_inherits_nothing_with_a_connection() {
    let _serial = serial(seconds(120));
    let mut cluster = start();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut next = cluster.connect(follower);
    for lines in [&["WATCH k"][..], &["MULTI", "INCR gone"], &["HELLO 3", "SELECT 1", "SET k other"]] {
        let mut former = cluster.connect(follower);
        lines.iter().for_each(|line| assert!(!former.run(line).is_error(""), "{line}"));
        former.run("QUIT");
        let value = cluster.connect(leader).run("INCR k").text();
        next.send_raw(b"MULTI\r\nGET k\r\nEXEC\r\n").expect("sent");
        assert_eq!([(); 3].map(|()| next.receive().expect("a reply").text()), ["OK", "QUEUED", &value]);
    }
}

#[test]
fn a_full_node_answers_probes_and_gives_a_backup_and_nothing_else() {
    const FULL: &str = "ERR max number of clients reached";
    let _serial = serial(seconds(120));
    let server = Server::start(Setup::with_module().with_replication_port());
    let mut admin = server.connect();
    assert!(admin.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    server.wait_leading();
    assert!(admin.run("SET k v").is_ok() && admin.run("CONFIG SET maxclients 1 requirepass secret").is_ok());
    assert!(admin.run("AUTH secret").is_ok());
    let mut silent: Vec<Connection> = (0..4).map(|_| server.connect()).collect();
    for line in ["SET k new", "PING", "HELLO 3", "RAFT.FORWARD PIPELINE", "CONFIG SET maxclients 100"] {
        // A slow client on a reserved connection is refused before it has sent all its commands.
        wait_for("a probe in time", seconds(60), || {
            let mut probe = server.connect();
            let lines = format!(
                "RAFT.HEALTH LIVE\r\nAUTH secret\r\nRAFT.HEALTH LIVE\r\nRAFT.HEALTH LEADER\r\n{line}\r\n"
            );
            let _ = probe.send_raw(lines.as_bytes());
            let replies: Vec<String> =
                std::iter::from_fn(|| probe.receive().ok()).take(5).map(|reply| reply.text()).collect();
            replies.len() == 5
                && replies[0].starts_with("NOAUTH")
                && replies[1..] == ["OK", "live", "leader", FULL]
                && probe.receive().is_err()
        });
    }
    for client in &mut silent {
        assert!(client.receive().expect("the refusal").is_error(FULL) && client.receive().is_err());
    }
    let (port, file) = (server.replication_port().to_string(), server.directory().join("backup.rdb"));
    let mut cli = std::process::Command::new("redis-cli");
    let output = cli.args(["-p", &port, "-a", "secret", "--rdb"]).arg(&file).output().expect("redis-cli");
    assert!(
        output.status.success()
            && std::fs::read(file)
                .is_ok_and(|dump| dump.starts_with(b"REDIS") || dump.starts_with(b"VALKEY")),
        "{output:?}"
    );
    assert_eq!(admin.run("GET k").text(), "v");
}
