//! `SELECT` in a pipeline, and `SELECT` and `INFO` in a transaction, that a follower or gateway forwards.

use crate::forwarding::{receive_all, send_all};
use crate::gateway::{forwarding, ready, setup};
use crate::receipts::{proxied, wait_logged};
use cluster::{Connection, Options, PATIENCE, Server, Setup, seconds, serial, wait_for};

/// Each begins in database 0, without the keys `n` and `h` in any database.
const DIALOGUES: [&str; 13] = [
    // StackExchange.Redis selects its own database again after each script.
    "SELECT 2;MULTI;EVAL return(redis.call('INCR','n')) 0;SELECT 2;INCR n;EXEC;GET n",
    "MULTI;INCR n;SELECT 1;INCRBY n 10;EXEC;INCR n;SELECT 0;GET n",
    "MULTI;SELECT 1;INCRBY n 10;select 0;INCR n;EXEC;INCR n",
    "HELLO 3;MULTI;HSET h f v;HGETALL h;PING;UNWATCH;SELECT 3;INCRBY n 10;EXEC;INCR n;EXISTS h",
    "MULTI;INCR n;EXEC;MULTI;SELECT 1;EXEC;MULTI;INCR n;SELECT 2;EXEC;INCR n;RESET;GET n",
    "MULTI;SELECT 1;INCRBY n 10;SELECT 99;SELECT -1;SELECT 02;SELECT x;INCR n;EXEC;INCR n",
    "INCR n;MULTI;SELECT 1;DISCARD;INCR n;MULTI;EXEC;INCR n",
    "INCR n;MULTI;SELECT 1;SELECT;EXEC;INCR n",
    "WATCH n;INCR n;MULTI;SELECT 1;EXEC;INCR n",
    "WATCH n;SELECT 1;INCR n;MULTI;SELECT 0;EXEC;INCR n",
    "INCR n;MULTI;SELECT 1;EXEC;WATCH n;INCR n;MULTI;EXEC",
    "INCR n;SELECT 1;INCRBY n 10;SELECT 2;MULTI;INCR n;EXEC;SELECT 99;INCR n;SELECT 0;INCR n;SELECT 1;INCR n",
    "INCR n;SELECT 1;INCR n;SELECT 2;INCR n;SELECT 1;INCR n;WATCH n;MULTI;SELECT 2;INCR n;EXEC;INCR n",
];

/// The replies to `lines`, except that to `HELLO`. They end with the database that the client's own server shows.
fn replies(port: u16, lines: &str, is_pipelined: bool) -> Vec<String> {
    let mut connection = Connection::open(port).unwrap();
    let clear = "for db = 0, 3 do redis.call('SELECT', db) redis.call('DEL', 'n', 'h') end return 1";
    assert_eq!(connection.call(&["EVAL", clear, "0"]).unwrap().integer(), 1);
    let lines: Vec<&str> = lines.split(';').collect();
    let mut replies = match is_pipelined {
        true => {
            send_all(&mut connection, &lines);
            receive_all(&mut connection, lines.len())
        }
        false => lines.iter().map(|line| connection.run(line).text()).collect(),
    };
    if lines[0].starts_with("HELLO") {
        replies.remove(0);
        connection.run("HELLO 2");
    }
    replies.extend(
        connection.run("CLIENT INFO").text().split(' ').find(|it| it.starts_with("db=")).map(String::from),
    );
    replies
}

fn run_all(connection: &mut Connection, lines: &str) -> String {
    lines.split(';').map(|line| connection.run(line).text()).collect::<Vec<_>>().join(";")
}

#[test]
fn select_in_a_transaction_is_answered_as_by_a_plain_server() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(Options { size: 2, ..Options::default() });
    cluster.calm();
    let (follower, gateway, plain) =
        (cluster.follower(), ready(setup(&cluster.ports())), Server::start(Setup::plain()));
    for port in [gateway.port(), cluster.port(follower)] {
        // It gets the connection to the leader that the transaction has used: `PING` keeps it from sharing another.
        let mut bystander = Connection::open(port).unwrap();
        for (lines, is_pipelined) in DIALOGUES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            assert_eq!(
                replies(port, lines, is_pipelined),
                replies(plain.port(), lines, is_pipelined),
                "{lines}"
            );
            let question = "MULTI;PING;GET n;EXEC;GET n";
            assert_eq!(run_all(&mut bystander, question), run_all(&mut plain.connect(), question), "{lines}");
        }
    }
    let small = ready(setup(&cluster.ports()).server_arguments("--databases 2"));
    assert_eq!(
        run_all(&mut small.connect(), "SET k here;MULTI;SELECT 2;GET k;EXEC;GET k"),
        "OK;OK;QUEUED;QUEUED;ERR DB index is out of range here;here"
    );
}

/// Counts in databases 1 and 2 by turns, in one pipeline.
pub fn send_to_two_databases(client: &mut Connection, rounds: usize) {
    send_all(client, &["SELECT 1", "INCR n", "SELECT 2", "INCRBY n 10"].repeat(rounds));
}

pub fn expect_of_two_databases(client: &mut Connection, rounds: std::ops::RangeInclusive<usize>) {
    for round in rounds {
        assert_eq!(receive_all(client, 4).join(" "), format!("OK {round} OK {}", 10 * round));
    }
}

#[test]
fn pipeline_for_several_databases_takes_few_entries() {
    let _serial = serial(seconds(120));
    let cluster = forwarding(Options { size: 1, ..Options::default() });
    let gateway = ready(setup(&cluster.ports()));
    let mut client = gateway.connect();
    assert!(client.run("SET first 1").is_ok());
    let before = cluster.last_index(0);
    send_to_two_databases(&mut client, 50);
    expect_of_two_databases(&mut client, 1..=50);
    let entries = cluster.last_index(0) - before;
    assert!(entries <= 20, "{entries} entries");
}

#[test]
fn pipeline_for_several_databases_is_executed_once_across_a_crash_of_the_leader() {
    let _serial = serial(seconds(180));
    let mut cluster = proxied();
    let (leader, node, ids) = (cluster.serving_leader(), cluster.follower(), cluster.ids());
    let mut client = cluster.connect(node);
    assert!(client.run("SET first 1").is_ok());
    cluster.stall_commits(&ids, leader);
    send_to_two_databases(&mut client, 10);
    wait_logged(&cluster, node, "INCRBY");
    send_to_two_databases(&mut client, 10);
    cluster.kill(leader);
    expect_of_two_databases(&mut client, 1..=20);
    assert!(cluster.number(node, "raft_proxy_recovered_reqs") > 0);
}

#[test]
fn select_in_a_transaction_survives_a_change_of_leader() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(Options::default());
    let gateway = ready(setup(&cluster.ports()).module_argument("leader-wait-ms=30000"));
    let leader = cluster.serving_leader();
    let ports = [gateway.port(), cluster.port(leader), cluster.port((leader + 1) % 3)];
    let mut clients = ports.map(|port| Connection::open(port).unwrap());
    for (at, client) in clients.iter_mut().enumerate() {
        let lines = format!("MULTI;INCR n{at};SELECT 1;INCRBY n{at} 10");
        assert_eq!(run_all(client, &lines), "OK;QUEUED;QUEUED;QUEUED");
    }
    cluster.transfer((leader + 1) % 3);
    for (at, client) in clients.iter_mut().enumerate() {
        assert_eq!(run_all(client, &format!("EXEC;INCR n{at}")), "1 OK 10;11");
    }

    // One of the two survivors is elected while the `EXEC` of its client is under way.
    let leader = cluster.serving_leader();
    let survivors = [1, 2].map(|offset| (leader + offset) % 3);
    let mut clients = survivors.map(|node| cluster.connect(node));
    for (node, client) in survivors.into_iter().zip(&mut clients) {
        assert_eq!(run_all(client, &format!("MULTI;SELECT 2;INCR m{node}")), "OK;QUEUED;QUEUED");
    }
    cluster.server(leader).pause();
    clients.iter_mut().for_each(|client| send_all(client, &["EXEC"]));
    let mut pipelined = gateway.connect();
    send_all(&mut pipelined, &["MULTI", "SELECT 2", "INCR g", "EXEC", "INCR g"]);
    cluster.kill(leader);
    for (node, client) in survivors.into_iter().zip(&mut clients) {
        assert_eq!(client.receive().unwrap().text(), "OK 1");
        assert_eq!(client.run(&format!("INCR m{node}")).integer(), 2);
    }
    assert_eq!(receive_all(&mut pipelined, 5)[3..], ["OK 1", "2"]);
}

#[test]
fn info_in_a_transaction_shows_a_standalone_master_with_the_keys_of_that_moment() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(Options { size: 2, ..Options::default() });
    cluster.calm();
    assert!(cluster.connect(0).run("ACL SETUSER ann on >a ~* +@all -info -select").is_ok());
    let (follower, gateway) = (cluster.follower(), ready(setup(&cluster.ports())));
    for mut client in [gateway.connect(), cluster.connect(follower)] {
        assert_eq!(
            run_all(&mut client, "MULTI;SET k v;INFO;DEL k;INFO cpu"),
            "OK;QUEUED;QUEUED;QUEUED;QUEUED"
        );
        let replies: Vec<String> = client.run("EXEC").array().iter().map(|reply| reply.text()).collect();
        for line in ["role:master\r\nconnected_slaves:0", "cluster_enabled:0", "db0:keys=1,"] {
            assert!(replies[1].contains(line), "{line}: {}", replies[1]);
        }
        assert!(replies[2] == "1" && replies[3].starts_with("# CPU"), "{replies:?}");
        wait_for("the user", PATIENCE, || client.run("AUTH ann a").is_ok());
        for line in ["INFO", "SELECT 1"] {
            assert!(client.run("MULTI").is_ok() && client.run(line).is_error("NOPERM"), "{line}");
            assert!(client.run("EXEC").is_error("EXECABORT"), "{line}");
        }
    }
}
