//! With `raft.plain-server yes` every node answers as a server without the module does.

use cluster::{CALM, Cluster, Connection, Options, Server, Setup, seconds, serial};

/// The answers by which programs tell a cluster, a Sentinel or a replica from a plain server.
fn answers(mut connection: Connection) -> Vec<String> {
    let questions = "CLUSTER INFO;CLUSTER SLOTS;CLUSTER NODES;CLUSTER SHARDS;CLUSTER MYID;CLUSTER KEYSLOT k;READONLY;\
                     READWRITE;ASKING;SENTINEL MASTERS;SENTINEL get-master-addr-by-name mymaster;CONFIG GET cluster-enabled;\
                     INFO cluster;SELECT 3;SET k v;GET k";
    let mut answers: Vec<String> = questions.split(';').map(|line| connection.run(line).text()).collect();
    let info = connection.run("INFO").text();
    let is_telling = |line: &&str| {
        ["role:", "connected_slaves:", "slave", "master_host", "master_link", "cluster_enabled"]
            .iter()
            .any(|it| line.starts_with(it))
            && !line.starts_with("slave_expires")
            || line.contains("_mode:")
    };
    answers.extend(info.lines().filter(is_telling).map(String::from));
    let role = connection.run("ROLE");
    answers.extend([0, 2].map(|at| role.array()[at].text()));
    let hello = connection.run("HELLO 2");
    let fields = hello.array().chunks(2).filter(|pair| ["mode", "role"].contains(&pair[0].text().as_str()));
    answers.extend(fields.map(|pair| pair[1].text()));
    answers
}

#[test]
fn every_node_is_a_plain_server_except_to_the_exporter() {
    let _serial = serial(seconds(90));
    let module_arguments = CALM.iter().chain(&["follower-proxy=yes"]).map(|it| it.to_string()).collect();
    let mut cluster = Cluster::start_with(&Options { size: 2, module_arguments, ..Options::default() });
    let expected = answers(Server::start(Setup::plain()).connect());
    cluster.transfer(0);
    for node in 0..2 {
        // This setting of earlier releases leaves cluster clients their commands.
        let mut connection = cluster.connect(node);
        assert!(connection.run("CONFIG SET raft.info-cluster-enabled no").is_ok());
        assert!(!connection.run("CLUSTER SLOTS").is_error("") && connection.run("READONLY").is_ok());
        assert!(connection.run("CONFIG SET raft.plain-server yes").is_ok());
    }
    let mut named = cluster.connect(1);
    named.run("CLIENT SETINFO lib-name SE.Redis");
    for leader in [0, 1] {
        cluster.transfer(leader);
        cluster.wait_converged();
        for node in 0..2 {
            assert_eq!(answers(cluster.connect(node)), expected, "node {node}, and {leader} leads");
            let mut exporter = cluster.connect(node);
            assert!(exporter.run("CLIENT SETNAME redis_exporter").is_ok());
            let info = exporter.run("INFO ALL").text();
            assert!(
                info.contains("cluster_enabled:1") && info.contains("role:slave") == (node != leader),
                "{info}"
            );
            assert!(exporter.run("CLUSTER INFO").text().contains("cluster_raft_is_leader:"));
        }
    }
    assert_eq!(named.run("PING").text(), "PONG", "it has seen no replica, so an election does not close it");

    // A node that cannot serve writes does not claim to.
    let mut follower = cluster.connect(0);
    assert!(follower.run("CONFIG SET raft.follower-proxy no").is_ok());
    assert!(follower.run("INFO replication").text().contains("role:slave"));
    assert!(follower.run("HELLO 2").text().contains("role replica"));
    assert!(follower.run("CLUSTER INFO").is_error("ERR This instance has cluster support disabled"));
}

#[test]
fn no_node_shows_itself_as_a_replica_during_a_hand_over() {
    let _serial = serial(seconds(90));
    let settings = CALM.iter().chain(&["follower-proxy=yes", "plain-server=yes"]);
    let module_arguments = settings.map(|it| it.to_string()).collect();
    let mut cluster = Cluster::start_with(&Options { size: 2, module_arguments, ..Options::default() });
    cluster.transfer(0);
    cluster.wait_converged();
    let mut connections = [0, 1].map(|node| cluster.connect(node));
    std::thread::scope(|scope| {
        let hand_overs = scope.spawn(|| [1, 0, 1, 0].into_iter().for_each(|node| cluster.transfer(node)));
        while !hand_overs.is_finished() {
            for connection in &mut connections {
                assert_eq!(connection.run("ROLE").array()[0].text(), "master");
                assert!(connection.run("HELLO 2").text().contains("role master"));
            }
        }
    });
}
