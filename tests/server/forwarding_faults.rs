//! Forwarded commands that stop a leader, lose their client, or lose their connection.

use crate::gateway::{FORWARDING, forwarding, ready, setup};
use cluster::{Cluster, Connection, Options, PATIENCE, Server, Setup, free_port, seconds, serial, wait_for};
use nix::sys::socket::{setsockopt, sockopt::Linger};
use redisraft_model::replies::errors::{LOST_LEADERS, STOPPED_LEADER};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const ENDLESS: [&str; 3] = ["EVAL", "redis.call('INCR', 'runs') while true do end", "0"];
/// A command that needs more memory than [`limit_memory`] allows.
const TOO_LARGE: [&str; 4] = ["SETRANGE", "runs", "500000000", "x"];

fn behind_gateway(server_arguments: &str) -> (Cluster, Server, Connection) {
    let cluster = forwarding(Options {
        module_arguments: vec!["election-timeout=2000".into()],
        server_arguments: Some(server_arguments.into()),
        ..Options::default()
    });
    let gateway = ready(setup(&cluster.ports()));
    let mut client = gateway.connect();
    client.set_timeout(PATIENCE).unwrap();
    assert!(client.run("SET up 1").is_ok());
    (cluster, gateway, client)
}

fn limit_memory(cluster: &Cluster) {
    for pid in (0..cluster.size()).map(|node| cluster.server_at(node).pid().unwrap()) {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let size_kb = status.split_whitespace().skip_while(|word| *word != "VmSize:").nth(1).unwrap();
        let limit = format!("--as={}", (size_kb.parse::<u64>().unwrap() << 10) + (400 << 20));
        assert!(
            Command::new("prlimit")
                .args([&format!("--pid={pid}"), &limit, "--core=0"])
                .status()
                .unwrap()
                .success()
        );
    }
}

fn assert_refused(client: &mut Connection, error: &str) {
    assert_eq!(client.receive().unwrap().text(), error);
    assert_eq!(client.run("INCR runs").integer(), 1, "the cluster serves, and the command had no effect");
}

/// Waits until the leader has blocked a forwarded command. A gateway's tap is a blocked client too.
fn wait_for_pop(leader: &mut Connection) {
    let is_pop = |line: &str| line.contains("flags=b") && line.contains("cmd=raft ");
    wait_for("the pop", PATIENCE, || leader.run("CLIENT LIST").text().to_lowercase().lines().any(is_pop));
}

fn wait_outstanding(gateway: &Server, count: usize) {
    wait_for("the commands", PATIENCE, || gateway.field("raft_proxy_outstanding_reqs") == count.to_string());
}

#[test]
fn an_endless_script_stops_one_node_and_other_clients_lose_no_command() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway, mut client) = behind_gateway("--busy-reply-threshold 100");
    let (leader, mut worker) = (cluster.leader(), gateway.connect());
    worker.send(&["BLPOP", "jobs", "0"]).unwrap();
    wait_for_pop(&mut cluster.connect(leader));
    assert!(cluster.connect(leader).run("CONFIG SET raft.main-stall-limit 2000").is_ok());
    client.send(&ENDLESS).unwrap();
    assert_refused(&mut client, STOPPED_LEADER);
    assert_eq!(client.run("RPUSH jobs job").integer(), 1);
    assert_eq!(worker.receive().unwrap().text(), "jobs job");
}

#[test]
fn an_endless_script_is_not_sent_again_after_shutdown_nosave() {
    let _serial = serial(seconds(180));
    let (mut cluster, _gateway, mut client) = behind_gateway("--busy-reply-threshold 100");
    let leader = cluster.leader();
    let mut operator = cluster.connect(leader);
    client.send(&ENDLESS).unwrap();
    wait_for("the script", PATIENCE, || operator.run("PING").is_error("BUSY"));
    operator.send(&["SHUTDOWN", "NOSAVE"]).unwrap();
    assert_refused(&mut client, STOPPED_LEADER);
}

#[test]
fn a_command_that_crashes_the_leader_is_not_sent_to_the_next_leader() {
    let _serial = serial(seconds(180));
    // The case without a crash report simulates a report that runs out of memory before it calls the module.
    for has_report in ["yes", "no"] {
        let (cluster, _gateway, mut client) = behind_gateway(&format!("--crash-log-enabled {has_report}"));
        limit_memory(&cluster);
        client.send(&TOO_LARGE).unwrap();
        assert_refused(&mut client, STOPPED_LEADER);
    }
}

#[test]
fn a_command_that_silently_kills_two_leaders_is_not_sent_to_a_third() {
    let _serial = serial(seconds(180));
    let (mut cluster, _gateway, mut client) = behind_gateway("--busy-reply-threshold 100");
    (0..3).for_each(|node| assert!(cluster.connect(node).run("CONFIG SET raft.main-stall-limit 0").is_ok()));
    client.send(&ENDLESS).unwrap();
    let mut busy = None;
    for _ in 0..2 {
        wait_for("a leader to run the script", PATIENCE, || {
            busy = cluster.running().into_iter().find(|node| {
                cluster.connect(*node).call(&["PING"]).is_ok_and(|reply| reply.is_error("BUSY"))
            });
            busy.is_some()
        });
        cluster.kill(busy.unwrap());
    }
    cluster.restart(busy.unwrap());
    assert_refused(&mut client, LOST_LEADERS);
}

#[test]
fn exec_of_an_empty_transaction_says_why_it_is_refused() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway, mut client) = behind_gateway("--hz 10");
    let leader = cluster.leader();
    assert!(cluster.connect(leader).run("CONFIG SET raft.leader-wait-ms 100").is_ok());
    wait_for("the setting", PATIENCE, || {
        client.run("CONFIG GET raft.leader-wait-ms").array()[1].text() == "100"
    });
    (0..cluster.size()).for_each(|node| cluster.kill(node));
    wait_for("the gateway to miss its leader", PATIENCE, || {
        gateway.connect().call(&["GET", "up"]).is_ok_and(|reply| reply.is_error("CLUSTERDOWN"))
    });
    assert!(client.run("MULTI").is_ok());
    let reply = client.run("EXEC");
    assert!(reply.is_error("EXECABORT Transaction discarded because of: CLUSTERDOWN"), "{reply}");
}

#[test]
fn a_long_pipeline_gets_all_its_replies_across_many_hand_overs() {
    read_slowly_across(|cluster, leader| cluster.transfer((leader + 1) % 3));
}

#[test]
fn a_long_pipeline_gets_all_its_replies_across_a_rolling_restart() {
    read_slowly_across(|cluster, leader| {
        cluster.server(leader).terminate();
        cluster.restart(leader);
        cluster.wait_converged();
    });
}

/// A client of a gateway reads slowly, so the end of its pipeline is still unanswered at each hand-over.
fn read_slowly_across(hand_over: fn(&mut Cluster, usize)) {
    const ROUNDS: usize = 6;
    const READS: usize = 100;
    let _serial = serial(seconds(180));
    let (mut cluster, _gateway, mut client) = behind_gateway("--hz 10");
    let value = "v".repeat(100_000);
    assert!(client.call(&["SET", "long", &value]).unwrap().is_ok());
    client.send_raw(("GET long\r\n".repeat(READS * ROUNDS) + "INCR runs\r\n").as_bytes()).unwrap();
    for round in 0..ROUNDS {
        for _ in 0..READS {
            let reply = client.receive().unwrap().text();
            assert!(reply == value, "after {round} hand-overs: {reply:.200}");
        }
        cluster.calm();
        let leader = cluster.serving_leader();
        hand_over(&mut cluster, leader);
    }
    assert_eq!(client.receive().unwrap().integer(), 1);
}

#[test]
fn the_writes_of_a_closed_connection_do_not_reach_the_next_leader() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway, mut impatient) = behind_gateway("--hz 10");
    let leader = cluster.leader();
    cluster.calm();
    cluster.server(leader).pause();
    impatient.send(&["SET", "sent", "old"]).unwrap();
    wait_outstanding(&gateway, 1);
    impatient.send(&["SET", "unread", "old"]).unwrap();
    drop(impatient);
    cluster.kill(leader);
    wait_outstanding(&gateway, 0);
    assert_eq!(gateway.connect().run("EXISTS sent unread").integer(), 0);
}

/// A TCP relay in front of a server. It can reset connections, as a NAT does.
struct Relay(Arc<Mutex<Vec<Relayed>>>);

struct Relayed {
    sides: [TcpStream; 2],
    /// The connection has carried the word `doomed` to the server.
    is_doomed: bool,
}

impl Relayed {
    /// Copies the available bytes from side `from` to the other side. Returns whether the connection is still open.
    fn carry(&mut self, from: usize) -> bool {
        let mut bytes = [0; 16 << 10];
        let Ok(count) = self.sides[from].read(&mut bytes) else { return true };
        self.is_doomed |= from == 0 && bytes[..count].windows(6).any(|word| word == b"doomed");
        count > 0 && self.sides[1 - from].write_all(&bytes[..count]).is_ok()
    }
}

impl Relay {
    fn start(port: u16, target: u16) -> Relay {
        let (relay, listener) = (Relay(Arc::default()), TcpListener::bind(("127.0.0.1", port)).unwrap());
        listener.set_nonblocking(true).unwrap();
        let connections = Arc::downgrade(&relay.0);
        std::thread::spawn(move || {
            while let Some(connections) = connections.upgrade() {
                std::thread::sleep(Duration::from_millis(2));
                let mut connections = connections.lock().unwrap();
                if let Ok(sides) = listener
                    .accept()
                    .and_then(|(near, _)| Ok([near, TcpStream::connect(("127.0.0.1", target))?]))
                {
                    sides.iter().for_each(|side| side.set_nonblocking(true).unwrap());
                    connections.push(Relayed { sides, is_doomed: false });
                }
                connections.retain_mut(|relayed| relayed.carry(0) && relayed.carry(1));
            }
        });
        relay
    }

    fn reset_doomed(&self) {
        let reset = |side| setsockopt(&side, Linger, &libc::linger { l_onoff: 1, l_linger: 0 }).unwrap();
        wait_for("the doomed command", PATIENCE, || {
            let mut connections = self.0.lock().unwrap();
            connections.extract_if(.., |it| it.is_doomed).flat_map(|it| it.sides).map(reset).count() > 0
        });
    }
}

/// The leader is paused, so that it reads the command and the reset in one turn.
#[test]
fn a_reset_connection_to_a_live_leader_loses_no_reply() {
    let _serial = serial(seconds(180));
    let front = free_port();
    let module = format!("addr=127.0.0.1:{front} election-timeout=10000 {}", FORWARDING.join(" "));
    let mut leader = Server::start(Setup {
        module: Some(module.split(' ').map(String::from).collect()),
        ..Setup::plain()
    });
    let (relay, mut producer) = (Relay::start(front, leader.port()), leader.connect());
    assert!(producer.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    wait_for("shared users", PATIENCE, || leader.field("raft_config_shared") == "yes");
    let gateway = ready(setup(&[leader.port()]));
    let mut client = gateway.connect();
    assert!(client.run("SET up 1").is_ok());
    leader.pause();
    client.send(&["PUBLISH", "doomed", "hello"]).unwrap();
    relay.reset_doomed();
    leader.resume();
    assert_eq!(client.receive().unwrap().integer(), 0);

    for is_push_first in [true, false] {
        client.send(&["BLPOP", "doomed", "0"]).unwrap();
        wait_for_pop(&mut producer);
        leader.pause();
        for pushes in [is_push_first, !is_push_first] {
            match pushes {
                true => producer.send(&["RPUSH", "doomed", "job"]).unwrap(),
                false => relay.reset_doomed(),
            }
        }
        leader.resume();
        assert_eq!(producer.receive().unwrap().integer(), 1);
        assert_eq!(client.receive().unwrap().text(), "doomed job");
        assert_eq!(producer.run("LLEN doomed").integer(), 0);
    }
}

/// The leader executes the write and frees its connection in one turn, so the reply is never written to the socket.
#[test]
fn a_connection_that_is_killed_right_after_its_write_loses_no_reply() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(Options { size: 1, ..Options::default() });
    let gateway = ready(setup(&cluster.ports()));
    let (mut client, mut admin) = (gateway.connect(), cluster.connect(0));
    for round in 1..=3 {
        assert_eq!(client.run("INCR n").integer(), 2 * round - 1);
        cluster.server(0).pause();
        client.send(&["INCR", "n"]).unwrap();
        wait_outstanding(&gateway, 1);
        std::thread::sleep(Duration::from_millis(50));
        admin.send(&["CLIENT", "KILL", "TYPE", "normal"]).unwrap();
        cluster.server(0).resume();
        assert!(admin.receive().unwrap().integer() > 0);
        assert_eq!(client.receive().unwrap().integer(), 2 * round);
    }
}

#[test]
fn a_forwarding_node_that_loads_tells_plain_clients_to_retry_and_redirects_cluster_clients() {
    let _serial = serial(seconds(180));
    // Two minutes for what is written below, which nobody waits for. A load counts as long from 2 MiB on.
    let slow = "--rdbcompression no --key-load-delay 20000 --loading-process-events-interval-bytes 1024";
    let mut cluster = forwarding(Options { server_arguments: Some(slow.into()), ..Options::default() });
    cluster.calm();
    let follower = cluster.follower();
    let keys = "for key = 1, 6000 do redis.call('SET', 'key:' .. key, string.rep('x', 400)) end return 'OK'";
    assert_eq!(cluster.client().repeat(&["EVAL", keys, "0"]).text(), "OK");
    cluster.wait_converged();
    assert!(cluster.connect(follower).run("RAFT.DEBUG COMPACT").is_ok());
    cluster.kill(follower);
    cluster.restart(follower);
    let (mut plain, mut of_cluster) = (cluster.connect(follower), cluster.connect(follower));
    wait_for("the load to begin", PATIENCE, || plain.run("INFO persistence").text().contains("\nloading:1"));
    of_cluster.run("CLUSTER SLOTS");
    wait_for("it to know the leader", PATIENCE, || of_cluster.run("GET key:1").is_error("MOVED"));
    for line in
        ["GET key:1", "INCR n", "BLPOP jobs 1", "EVAL return(1) 0", "SCRIPT LOAD return(1)", "PUBLISH news 1"]
    {
        let reply = plain.run(line);
        assert!(reply.is_error("LOADING"), "{line}: {reply}");
    }
    assert!(plain.run("CONFIG SET key-load-delay 0").is_ok());
    wait_for("the load to end", PATIENCE, || !plain.run("INCR n").is_error("LOADING"));
    assert_eq!(plain.run("GET n").text(), "1");
}
