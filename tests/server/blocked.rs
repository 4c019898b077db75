//! Many clients that block at once.

use cluster::{CALM, Cluster, Connection, Options, parse_info, seconds, serial, wait_for};

const CLIENTS: usize = 100;

/// Thousands of clients on a busy machine keep the former leader's server as long as this sleep does.
#[test]
fn no_blocked_client_is_lost_with_a_former_leader_that_is_slow_to_redirect_it() {
    let _serial = serial(seconds(120));
    let module_arguments = CALM.iter().chain(&["follower-proxy=yes"]).map(|word| word.to_string()).collect();
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    let (old, follower) = (cluster.leader(), cluster.follower());
    let mut clients: Vec<Connection> = (0..CLIENTS).map(|_| cluster.connect(follower)).collect();
    clients.iter_mut().for_each(|client| client.send(&["BLPOP", "jobs", "0"]).expect("sent"));
    cluster.wait_blocked(old, CLIENTS);
    let mut admin = cluster.connect(old);
    assert!(admin.run("CONFIG SET raft.main-stall-limit 300").is_ok());
    admin.send(&["DEBUG", "SLEEP", "3"]).expect("sent");
    wait_for("another leader that executes commands", seconds(60), || {
        let mut others = (0..3).filter(|node| *node != old).map(|node| cluster.info(node));
        others.any(|info| info["raft_role"] == "leader" && info["raft_state"] == "up")
    });
    let jobs: Vec<&str> = ["RPUSH", "jobs"].into_iter().chain(["job"; CLIENTS]).collect();
    assert_eq!(cluster.connect(follower).call(&jobs).expect("a reply").integer(), CLIENTS as i64);
    for client in &mut clients {
        assert_eq!(client.receive().expect("the client is still connected").text(), "jobs job");
    }
}

/// With forwarding on, every server runs blocking commands inside the module.
fn lone_node() -> Cluster {
    let module_arguments = CALM.iter().chain(&["follower-proxy=yes"]).map(|word| word.to_string()).collect();
    Cluster::start_with(&Options { size: 1, module_arguments, ..Options::default() })
}

/// Blocks a client in each of these commands, one after the other.
fn block(cluster: &Cluster, commands: &[&str]) -> Vec<Connection> {
    cluster.wait_blocked(0, 0);
    let block = |(earlier, command): (usize, &&str)| {
        let mut client = cluster.connect(0);
        client.send(&Vec::from_iter(command.split(' '))).expect("sent");
        cluster.wait_blocked(0, earlier + 1);
        client
    };
    commands.iter().enumerate().map(block).collect()
}

#[test]
fn a_job_is_not_offered_to_each_idle_worker() {
    let _serial = serial(seconds(120));
    let cluster = lone_node();
    let mut producer = cluster.connect(0);
    producer.run("XGROUP CREATE stream g $ MKSTREAM");
    for (name, wait, push) in [
        ("brpop", "BRPOP list 0", "LPUSH list job"),
        ("bzpopmin", "BZPOPMIN set 0", "ZADD set 1 job"),
        ("xreadgroup", "XREADGROUP GROUP g c BLOCK 0 STREAMS stream >", "XADD stream * f job"),
    ] {
        let mut workers = block(&cluster, &[wait; 10]);
        assert!(producer.run("CONFIG RESETSTAT").is_ok());
        producer.run(push);
        assert!(workers[0].receive().expect("a job").text().contains("job"));
        let stats = &parse_info(&producer.run("INFO commandstats").text())[&format!("cmdstat_{name}")[..]];
        assert!(stats.starts_with("calls=1,") || stats.starts_with("calls=2,"), "{name}: {stats}");
    }
}

#[test]
fn a_client_that_finds_nothing_takes_no_job_from_those_behind_it() {
    let _serial = serial(seconds(120));
    let cluster = lone_node();
    let mut producer = cluster.connect(0);
    let job = |client: &mut Connection| client.receive().expect("a job").text();
    producer.run("XGROUP CREATE s a $ MKSTREAM");
    producer.run("XGROUP CREATE s b $");
    let readers = ["GROUP a c", "GROUP a d", "GROUP a c GROUP b c"];
    let readers = readers.map(|group| format!("XREADGROUP {group} BLOCK 0 STREAMS s >"));
    let mut clients = block(&cluster, &readers.each_ref().map(String::as_str));
    producer.run("XADD s 1 f v");
    assert_eq!([job(&mut clients[0]), job(&mut clients[2])], ["s 1-0 f v"; 2]);
    producer.run("XADD s 2 f v");
    assert_eq!(job(&mut clients[1]), "s 2-0 f v");

    // The list `a` is emptied, and filled again before the transaction's turn ends.
    let mut clients = block(&cluster, &["BZPOPMIN a 0", "BLPOP a 0", "BLPOP a 0", "BLMOVE b a LEFT LEFT 0"]);
    for line in ["MULTI", "RPUSH a first", "RPUSH b second", "EXEC"] {
        producer.run(line);
    }
    assert_eq!(Vec::from_iter(clients[1..].iter_mut().map(job)), ["a first", "a second", "second"]);
    producer.run("ZADD a 1 third");
    assert_eq!(job(&mut clients[0]), "a third 1");
}
