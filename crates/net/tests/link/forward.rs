//! Forwarding of commands to another node's server, which the test simulates.

use crate::support::*;
use redisraft_net::limits::{MAX_FORWARDS_OPENING, MAX_FORWARDS_PER_TURN, MIN_FORWARDS_OPENING};
use redisraft_net::{BatchOutcome, Event, Forward, ForwardedSession, LinkConfig, Links, MEMBER_CONNECTIONS};
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

pub const NONCE: &str = "0123456789abcdef0123456789abcdef";
const GREETING: &str = "*2\r\n$12\r\nRAFT.FORWARD\r\n$8\r\nPIPELINE\r\n";

fn reply(text: &'static str) -> BatchOutcome {
    BatchOutcome::Replies(vec![text.into()])
}

pub fn request(client: u64, number: u64, address: &str) -> Forward {
    let forwarded_session =
        ForwardedSession { user: b"alice".to_vec(), database: 0, resp3: false, leaves_untouched: false };
    let commands = vec![command(&["SET", "k", "v"]).into()];
    Forward {
        client,
        number,
        node: 2,
        address: address.into(),
        forwarded_session,
        commands,
        switches: Vec::new(),
        continues: false,
        tag: None,
    }
}

pub fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Turns the node until it tells of this command.
pub fn outcome(node: &mut Node, number: u64) -> BatchOutcome {
    let find = |node: &Node| {
        node.seen.iter().find_map(|event| match event {
            Event::Forwarded(forwarded) if forwarded.number == number => Some(forwarded.outcome.clone()),
            _ => None,
        })
    };
    run(&mut [node], |nodes| find(nodes[0]).is_some());
    let outcome = find(node).unwrap();
    node.seen.clear();
    outcome
}

/// Takes a connection as far as the proof, which is not looked at.
fn admit(listener: &TcpListener, node: &mut Node) -> Raw {
    let mut server = accept_from(listener, node);
    server.expect(node, GREETING);
    challenge(server, node)
}

fn challenge(mut server: Raw, node: &mut Node) -> Raw {
    server.send(format!("${}\r\n{NONCE}\r\n", NONCE.len()).as_bytes());
    let proof = server.until(node, |input| input.ends_with(b"\r\n") && input.len() > 64);
    assert!(proof.starts_with(b"*4\r\n$12\r\nRAFT.FORWARD\r\n$5\r\nalice\r\n$1\r\n0\r\n$64\r\n"));
    server.send(b"+OK\r\n");
    server
}

/// The command comes, and is answered.
fn answer(node: &mut Node, server: &mut Raw, reply: &str) {
    server.expect(node, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n");
    server.send(reply.as_bytes());
}

#[test]
fn one_connection_carries_the_commands_of_a_client() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(request(7, 1, &address));
    let mut server = admit(&listener, &mut node);
    answer(&mut node, &mut server, "+OK\r\n");
    assert_eq!(outcome(&mut node, 1), reply("+OK\r\n"));
    // A script may say what the module says, but does not know the nonce.
    node.links.forward(request(7, 2, &address));
    answer(&mut node, &mut server, "-MOVED 0 h:1\r\n");
    assert_eq!(outcome(&mut node, 2), reply("-MOVED 0 h:1\r\n"));
    // Another database, another protocol.
    let forwarded_session =
        ForwardedSession { user: b"alice".to_vec(), database: 5, resp3: true, leaves_untouched: false };
    node.links.forward(Forward { forwarded_session, ..request(7, 4, &address) });
    let proof = server.until(&mut node, |input| input.ends_with(b"\r\n") && input.len() > 64);
    assert!(proof.starts_with(b"*4\r\n$12\r\nRAFT.FORWARD\r\n$5\r\nalice\r\n$1\r\n5\r\n"));
    server.send(b"+OK\r\n");
    server.expect(&mut node, "*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n");
    server.send(b"%1\r\n$5\r\nproto\r\n:3\r\n");
    answer(&mut node, &mut server, "_\r\n");
    assert_eq!(outcome(&mut node, 4), reply("_\r\n"));
}

fn three_commands(address: &str) -> Forward {
    let one = request(1, 1, address);
    Forward { commands: vec![one.commands[0].clone(); 3], ..one }
}

#[test]
fn a_batch_is_sent_at_once_and_ends_at_its_first_redirection() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(three_commands(&address));
    let mut server = admit(&listener, &mut node);
    server.until(&mut node, |input| input == command(&["SET", "k", "v"]).repeat(3));
    server.send(b"+OK\r\n");
    assert_eq!(outcome(&mut node, 1), reply("+OK\r\n"));
    server.send(format!("-MOVED 0 h:1 7-1 {NONCE}\r\n").as_bytes());
    assert_eq!(outcome(&mut node, 1), BatchOutcome::Elsewhere { stream_ids: vec!["7-1".into()] });
}

#[test]
fn only_what_may_have_been_executed_is_of_unknown_outcome() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(request(1, 1, &address));
    drop(accept_from(&listener, &mut node));
    assert!(matches!(outcome(&mut node, 1), BatchOutcome::NotSent(_)), "before anything was said");
    // An address that has failed rests for a moment.
    std::thread::sleep(std::time::Duration::from_millis(150));
    node.turn();

    node.links.forward(request(2, 2, &address));
    let mut server = admit(&listener, &mut node);
    server.until(&mut node, |input| input.ends_with(b"v\r\n"));
    drop(server);
    assert!(matches!(outcome(&mut node, 2), BatchOutcome::Unknown(_)), "it had the whole command");

    let long = command(&["SET", "k", &"v".repeat(64 << 20)]).into();
    node.links.forward(Forward { commands: vec![long], ..request(3, 3, &address) });
    let mut server = admit(&listener, &mut node);
    server.until(&mut node, |input| input.len() > 1000);
    drop(server);
    assert!(matches!(outcome(&mut node, 3), BatchOutcome::NotSent(_)), "it had the beginning of a command");

    node.links.forward(request(4, 4, &address));
    let mut server = accept_from(&listener, &mut node);
    server.send(b"-ERR max number of clients reached\r\n");
    drop(server);
    assert_eq!(outcome(&mut node, 4), BatchOutcome::Refused("ERR max number of clients reached".into()));
}

#[test]
fn a_command_is_not_sent_to_a_restarted_node_at_the_address_of_the_leader() {
    for cause in ["", ": that is not its secret"] {
        let (mut node, (listener, address)) = (Node::new(1), listen());
        node.links.forward(request(1, 1, &address));
        let mut server = accept_from(&listener, &mut node);
        server.expect(&mut node, GREETING);
        server.send(format!("${}\r\n{NONCE}\r\n", NONCE.len()).as_bytes());
        server.until(&mut node, |input| input.ends_with(b"\r\n") && input.len() > 64);
        server.send(format!("-ERR RAFT.FORWARD is for the nodes of this cluster{cause}\r\n").as_bytes());
        let found = outcome(&mut node, 1);
        assert!(matches!(found, BatchOutcome::NotSent(_)), "{found:?}");
    }
}

#[test]
fn a_connection_that_was_closed_meanwhile_is_made_anew_unless_the_server_kept_something_for_it() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    for continues in [true, false] {
        node.links.forward(request(1, 1, &address));
        let mut server = admit(&listener, &mut node);
        answer(&mut node, &mut server, "+OK\r\n");
        outcome(&mut node, 1);
        drop(server);
        // It has been closed, and nothing was read since.
        node.links.forward(Forward { continues, ..request(1, 2, &address) });
        if continues {
            assert!(matches!(outcome(&mut node, 2), BatchOutcome::NotSent(_)));
        } else {
            let mut server = admit(&listener, &mut node);
            answer(&mut node, &mut server, ":1\r\n");
            assert_eq!(outcome(&mut node, 2), reply(":1\r\n"));
        }
    }
}

#[test]
fn another_leader_ends_what_the_former_one_does_not_answer() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    let mut servers = Vec::new();
    for client in [1, 2] {
        node.links.forward(request(client, client, &address));
        servers.push(admit(&listener, &mut node));
    }
    answer(&mut node, &mut servers[0], "+OK\r\n");
    outcome(&mut node, 1);
    node.links.forward_to(Some(&address));
    node.links.forward_to(None);
    node.turn();
    assert!(node.seen.is_empty(), "it may still lead");
    node.links.forward_to(Some("127.0.0.1:1"));
    run(&mut [&mut node], |_| {
        servers[0].receive();
        servers[0].closed
    });
    assert!(matches!(outcome(&mut node, 2), BatchOutcome::Unknown(_)));
}

fn two_addresses(_: &str) -> std::io::Result<Vec<SocketAddr>> {
    // The port is told by the name below, which is the same for all: only the last address is listened on.
    let port = PORT.load(std::sync::atomic::Ordering::SeqCst);
    Ok(vec![SocketAddr::from(([127, 0, 0, 99], 1)), SocketAddr::from(([127, 0, 0, 1], port))])
}

static PORT: std::sync::atomic::AtomicU16 = std::sync::atomic::AtomicU16::new(0);

#[test]
fn a_name_is_asked_for_once_and_all_its_addresses_are_tried() {
    let (listener, _) = listen();
    PORT.store(listener.local_addr().unwrap().port(), std::sync::atomic::Ordering::SeqCst);
    let links = Links::new(LinkConfig { resolve: two_addresses, ..config() }).unwrap();
    let mut node = Node { links, seen: Vec::new() };
    node.links.set_identity(identity(1));
    for client in 1..=3 {
        node.links.forward(request(client, client, "leader:1"));
    }
    for _ in 1..=3 {
        let mut server = admit(&listener, &mut node);
        answer(&mut node, &mut server, "+OK\r\n");
        run(&mut [&mut node], |nodes| nodes[0].saw(|event| matches!(event, Event::Forwarded(_))));
        node.seen.clear();
    }
}

/// Knows the port of the name `leader:<port>` at its first question only.
fn fails_after_one_answer(name: &str) -> std::io::Result<Vec<SocketAddr>> {
    match QUESTIONS.fetch_add(1, std::sync::atomic::Ordering::SeqCst) {
        0 => Ok(vec![name.replace("leader", "127.0.0.1").parse().unwrap()]),
        _ => Err(std::io::Error::other("the name server is down")),
    }
}

static QUESTIONS: std::sync::atomic::AtomicU16 = std::sync::atomic::AtomicU16::new(0);

#[test]
fn a_name_is_looked_up_once_for_each_leader_and_keeps_its_address_if_that_fails() {
    let (listener, address) = listen();
    let name = address.replace("127.0.0.1", "leader");
    let links = Links::new(LinkConfig { resolve: fails_after_one_answer, ..config() }).unwrap();
    let mut node = Node { links, seen: Vec::new() };
    node.links.set_identity(identity(1));
    for (client, questions) in [(1, 1), (2, 1), (3, 2), (4, 2)] {
        if client == 3 {
            node.links.forward_to(Some(&name));
        }
        node.links.forward(request(client, client, &name));
        let mut server = admit(&listener, &mut node);
        answer(&mut node, &mut server, "+OK\r\n");
        assert_eq!(outcome(&mut node, client), reply("+OK\r\n"));
        assert_eq!(QUESTIONS.load(std::sync::atomic::Ordering::SeqCst), questions);
    }
}

#[test]
fn few_connections_are_opened_at_the_same_time_and_all_have_their_turn() {
    const CLIENTS: u64 = 3 * MAX_FORWARDS_OPENING as u64;
    let (mut node, (listener, address)) = (Node::new(1), listen());
    for client in 1..=CLIENTS {
        node.links.forward(request(client, client, &address));
    }
    let mut servers = accept_all(&listener, &mut node);
    assert_eq!(servers.len(), MAX_FORWARDS_OPENING);
    let is_answered = |event: &Event| matches!(event, Event::Forwarded(f) if f.outcome == reply("+OK\r\n"));
    run(&mut [&mut node], |nodes| {
        servers.extend(std::iter::from_fn(|| listener.accept().ok()).map(|(stream, _)| Raw::from(stream)));
        for server in &mut servers {
            server.receive();
            let said = std::mem::take(&mut server.input);
            if said == GREETING.as_bytes() {
                server.send(format!("${}\r\n{NONCE}\r\n", NONCE.len()).as_bytes());
            } else if !said.is_empty() {
                server.send(b"+OK\r\n");
            }
        }
        nodes[0].count(is_answered) == CLIENTS as usize
    });
}

#[test]
fn time_in_the_queue_does_not_count_and_a_failed_handshake_ends_the_queue() {
    const OPENING: u64 = MAX_FORWARDS_OPENING as u64;
    const TIMEOUT: Duration = Duration::from_secs(600);
    let (mut node, (_listener, address)) = (Node::patient(1, TIMEOUT), listen());
    let start = Instant::now();
    let turn_at =
        |node: &mut Node, time| node.links.poll(start + time, Some(Duration::ZERO), &mut node.seen).unwrap();
    (1..=3 * OPENING).for_each(|client| node.links.forward(request(client, client, &address)));
    (1..=OPENING).for_each(|client| node.links.forward_end(client));
    turn_at(&mut node, TIMEOUT / 2);
    turn_at(&mut node, TIMEOUT * 5 / 4);
    assert_eq!(node.count(|event| matches!(event, Event::Forwarded(_))), 0);
    turn_at(&mut node, TIMEOUT * 2);
    let is_unsent =
        |event: &Event| matches!(event, Event::Forwarded(f) if matches!(f.outcome, BatchOutcome::NotSent(_)));
    assert_eq!(node.count(is_unsent), 2 * MAX_FORWARDS_OPENING);
}

/// Accepts all connections that the node opens within a few turns.
fn accept_all(listener: &TcpListener, node: &mut Node) -> Vec<Raw> {
    let mut opened = vec![accept_from(listener, node)];
    for _ in 0..50 {
        node.turn();
        opened.extend(std::iter::from_fn(|| listener.accept().ok()).map(|(stream, _)| Raw::from(stream)));
    }
    opened
}

#[test]
fn fewer_connections_are_opened_to_a_server_whose_handshakes_are_late() {
    const TIMEOUT: Duration = Duration::from_secs(600);
    let (mut node, (listener, address)) = (Node::patient(1, TIMEOUT), listen());
    let mut clients = 1..;
    let mut burst = |node: &mut Node, address: &str| {
        let clients = clients.by_ref().take(MAX_FORWARDS_OPENING);
        clients.for_each(|client| node.links.forward(request(client, client, address)));
    };
    burst(&mut node, &address);
    let mut late = accept_all(&listener, &mut node);
    late.iter_mut().for_each(|server| server.expect(&mut node, GREETING));
    node.links.poll(Instant::now() + 2 * TIMEOUT, Some(Duration::ZERO), &mut node.seen).unwrap();
    assert_eq!(node.count(|event| matches!(event, Event::Forwarded(_))), MAX_FORWARDS_OPENING);

    // The first address rests until a time that only the call above has reached.
    let (listener, address) = listen();
    burst(&mut node, &address);
    let mut admitted = Vec::new();
    for expected in [1, 2, 4].map(|factor| factor * MIN_FORWARDS_OPENING) {
        let opened = accept_all(&listener, &mut node);
        assert_eq!(opened.len(), expected);
        for mut server in opened {
            server.expect(&mut node, GREETING);
            admitted.push(challenge(server, &mut node));
        }
    }
}

#[test]
fn connection_to_another_member_does_not_wait_for_the_handshakes_with_the_leader() {
    let (mut node, (_silent, leader), (listener, member)) =
        (Node::patient(1, Duration::from_secs(600)), listen(), listen());
    (1..=2 * MAX_FORWARDS_OPENING as u64)
        .for_each(|client| node.links.forward(request(client, client, &leader)));
    node.links.forward(request(MEMBER_CONNECTIONS.start, 0, &member));
    accept_from(&listener, &mut node).expect(&mut node, GREETING);
}

#[test]
fn a_flood_of_replies_is_served_in_parts() {
    const CLIENTS: usize = 3 * MAX_FORWARDS_PER_TURN;
    let (mut node, (listener, address)) = (Node::new(1), listen());
    let connect = |client| {
        node.links.forward(request(client, client, &address));
        let mut server = admit(&listener, &mut node);
        server.until(&mut node, |input| !input.is_empty());
        server
    };
    let mut servers: Vec<Raw> = (1..=CLIENTS as u64).map(connect).collect();
    servers.iter_mut().for_each(|server| server.send(b"+OK\r\n"));
    let mut served = 0;
    run(&mut [&mut node], |nodes| {
        let in_turn = std::mem::take(&mut nodes[0].seen).len();
        assert!(in_turn <= MAX_FORWARDS_PER_TURN, "{in_turn}");
        served += in_turn;
        served == CLIENTS
    });
}

#[test]
fn one_broken_handshake_does_not_keep_other_clients_from_the_leader() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(request(1, 1, &address));
    accept_from(&listener, &mut node).expect(&mut node, GREETING);
    assert!(matches!(outcome(&mut node, 1), BatchOutcome::NotSent(_)));
    node.links.forward(request(2, 2, &address));
    let mut server = admit(&listener, &mut node);
    server.until(&mut node, |input| input.ends_with(b"v\r\n"));
    server.send(b"+OK\r\n");
    assert_eq!(outcome(&mut node, 2), reply("+OK\r\n"));
}

#[test]
fn a_handshake_gets_more_time_while_the_server_answers_other_connections() {
    let (connect_timeout, (listener, address)) = (Duration::from_secs(2), listen());
    let mut node = Node::patient(1, connect_timeout);
    node.links.forward(request(1, 1, &address));
    let mut served = admit(&listener, &mut node);
    node.links.forward(request(2, 2, &address));
    let late = Instant::now() + connect_timeout + Duration::from_millis(100);
    answer(&mut node, &mut served, "+OK\r\n");
    assert_eq!(outcome(&mut node, 1), reply("+OK\r\n"));
    run(&mut [&mut node], |_| Instant::now() > late);
    let mut waiting = admit(&listener, &mut node);
    answer(&mut node, &mut waiting, "+OK\r\n");
    assert_eq!(outcome(&mut node, 2), reply("+OK\r\n"));
}
