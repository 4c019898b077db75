//! How the peer port treats unauthenticated connections, faulty peers and peers of other clusters.

use crate::support::*;
use hmac::{Hmac, KeyInit, Mac};
use redisraft_net::limits::MAX_UNAUTHENTICATED_LINKS;
use redisraft_net::{Caller, Event, OLDEST_VERSION, PROTOCOL_VERSION, PeerIdentity, Rejection, TOO_OLD};
use redisraft_resp::limits::MAX_FRAME_BYTES;
use redisraft_resp::{Reply, parse_reply};
use sha2::Sha256;
use std::net::TcpListener;
use std::time::{Duration, Instant};

const NONCE: [u8; 16] = [0xAB; 16];

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &[u8]) -> Vec<u8> {
    text.chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}

/// The proof as the protocol's description says, written down a second time.
fn proof(label: &str, acceptor_nonce: &[u8], incarnations: &[u64]) -> String {
    proof_in(PROTOCOL_VERSION, label, (&NONCE, 1), (acceptor_nonce, 2), incarnations)
}

/// The command with which process 7 of node 1 proves itself to `node`.
fn auth(node: &Node, nonce: &[u8]) -> Vec<u8> {
    credentials(["AUTH-RAFT", &proof("dial", nonce, &[node.links.incarnation(), 7])], 7)
}

/// The same in this version of the protocol; `dialler`, `acceptor`: nonce and id. `incarnations`: the acceptor's, then
/// the dialler's, as far as they have been named.
fn proof_in(
    version: u32,
    label: &str,
    dialler: (&[u8], u64),
    acceptor: (&[u8], u64),
    incarnations: &[u64],
) -> String {
    let identity = identity(acceptor.1);
    let mut mac = Hmac::<Sha256>::new_from_slice(&identity.secret).unwrap();
    mac.update(label.as_bytes());
    mac.update(&version.to_le_bytes());
    mac.update(dialler.0);
    mac.update(acceptor.0);
    mac.update(&dialler.1.to_le_bytes());
    mac.update(&acceptor.1.to_le_bytes());
    incarnations.iter().for_each(|incarnation| mac.update(&incarnation.to_le_bytes()));
    mac.update(identity.cluster_id.as_bytes());
    hex(&mac.finalize().into_bytes())
}

/// A command of the handshake, which ends with its sender's incarnation.
fn credentials(words: [&str; 2], incarnation: u64) -> Vec<u8> {
    command(&[words[0], words[1], &incarnation.to_string()])
}

fn hello(version: &str, cluster: &str, own: &str, target: &str) -> Vec<u8> {
    command(&["HELLO-RAFT", version, cluster, own, target, &hex(&NONCE)])
}

fn good_hello() -> Vec<u8> {
    hello("1", &"c".repeat(32), "1", "2")
}

fn name_version(raw: &mut Raw, node: &mut Node) {
    raw.send(format!("PING {PROTOCOL_VERSION}\r\n").as_bytes());
    raw.expect(node, &format!("+PONG {PROTOCOL_VERSION}\r\n"));
}

/// Sends the hello to `node` (id 2) and returns the acceptor's nonce after checking its proof.
fn greeted(raw: &mut Raw, node: &mut Node) -> Vec<u8> {
    name_version(raw, node);
    raw.send(&good_hello());
    let answer = raw.until(node, |input| matches!(parse_reply(input), Ok(Some(_))));
    let Some((Reply::Array(parts), _)) = parse_reply(&answer).unwrap() else { panic!("{answer:?}") };
    let [Reply::Bulk(nonce), Reply::Bulk(given), _] = &parts[..] else { panic!("{parts:?}") };
    let nonce = unhex(nonce);
    assert_eq!(String::from_utf8_lossy(given), proof("accept", &nonce, &[node.links.incarnation()]));
    nonce
}

/// A raw connection that has become the link from node 1.
fn authenticated(node: &mut Node) -> Raw {
    let mut raw = Raw::connect(node.address());
    let nonce = greeted(&mut raw, node);
    raw.send(&auth(node, &nonce));
    raw.expect(node, "+OK\r\n");
    raw
}

#[test]
fn a_newer_link_of_the_same_process_replaces_the_older() {
    let mut node = Node::new(2);
    let mut older = authenticated(&mut node);
    let _newer = authenticated(&mut node);
    run(&mut [&mut node], |_| {
        older.receive();
        older.closed
    });
}

#[test]
fn ping_is_answered_to_anyone_even_without_a_cluster() {
    let mut node = Node::without_identity();
    let mut raw = Raw::connect(node.address());
    raw.send(b"PING\r\n\r\nping\n*1\r\n$4\r\nPING\r\n");
    raw.expect(&mut node, "+PONG\r\n+PONG\r\n+PONG\r\n");
    raw.send(&good_hello());
    assert!(raw.last_words(&mut node).starts_with("-ERR no cluster"));
    assert_eq!(node.links.rejections().get(Rejection::NoCluster), 1);

    node.links.set_identity(identity(2));
    let mut raw = Raw::connect(node.address());
    greeted(&mut raw, &mut node);
    raw.send(b"PING\r\n");
    raw.expect(&mut node, "+PONG\r\n");
}

#[test]
fn wrong_hellos_get_one_line_and_are_counted() {
    let cluster = "c".repeat(32);
    for (message, words, reason) in [
        (hello("2", &cluster, "1", "2"), "-ERR wrong protocol version", Rejection::WrongVersion),
        (command(&["HELLO-RAFT", "7", "other", "shape"]), "-ERR wrong protocol", Rejection::WrongVersion),
        (hello("1", &"d".repeat(32), "1", "2"), "-ERR wrong cluster", Rejection::WrongCluster),
        (hello("1", &cluster, "1", "3"), "-ERR wrong target", Rejection::WrongTarget),
        (good_hello(), "-ERR a release before 0.6.0", Rejection::WrongVersion),
        (hello("1", &cluster, "0", "2"), "-ERR wrong node id", Rejection::WrongId),
        (hello("1", &cluster, "x", "2"), "-ERR invalid id", Rejection::Protocol),
        (command(&["HELLO-RAFT", "1", &cluster, "1", "2", "zz"]), "-ERR invalid id", Rejection::Protocol),
        (command(&["HELLO-RAFT", "1"]), "-ERR wrong number", Rejection::Protocol),
        (command(&["AUTH-RAFT", &"0".repeat(64)]), "-ERR unknown command", Rejection::Protocol),
        (command(&["RAFT", "1", "h", "p"]), "-ERR unknown command", Rejection::Protocol),
        (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(), "-ERR unknown command", Rejection::Protocol),
        (b"*9999999999\r\n".to_vec(), "-ERR protocol error", Rejection::Protocol),
        (b"*1\r\n$1000000000\r\n".to_vec(), "-ERR protocol error", Rejection::Protocol),
        (b"*1\r\n*1\r\n*1\r\n".to_vec(), "-ERR protocol error", Rejection::Protocol),
        (vec![0xFF; 100_000], "-ERR protocol error", Rejection::Protocol),
    ] {
        let mut node = Node::new(2);
        let mut raw = Raw::connect(node.address());
        raw.send(&message);
        let got = raw.last_words(&mut node);
        assert!(got.starts_with(words) && got.ends_with("\r\n") && got.lines().count() == 1, "{got:?}");
        assert_eq!(node.links.rejections().get(reason), 1, "{words}");
        assert_eq!(node.links.rejections().total(), 1);
        assert!(!node.saw(|_| true), "nothing of it is an event: {:?}", node.seen);
    }
}

#[test]
fn a_wrong_proof_is_refused() {
    let mut node = Node::new(2);
    for wrong in ["", "00", &"0".repeat(64), "accept"] {
        let mut raw = Raw::connect(node.address());
        let nonce = greeted(&mut raw, &mut node);
        // The acceptor's own proof, sent back, is none.
        let wrong = if wrong == "accept" {
            proof("accept", &nonce, &[node.links.incarnation()])
        } else {
            wrong.to_string()
        };
        raw.send(&credentials(["AUTH-RAFT", &wrong], 7));
        raw.send(&command(&["RAFT", "1", "h", "p"]));
        assert!(raw.last_words(&mut node).starts_with("-ERR authentication failed"));
    }
    assert_eq!(node.links.rejections().get(Rejection::Authentication), 4);
    assert!(node.frames().is_empty());
}

#[test]
fn a_proof_serves_once() {
    let mut node = Node::new(2);
    let mut first = Raw::connect(node.address());
    let old = greeted(&mut first, &mut node);
    let mut second = Raw::connect(node.address());
    let fresh = greeted(&mut second, &mut node);
    assert_ne!(old, fresh, "each connection has its own nonce");
    second.send(&auth(&node, &old));
    assert!(second.last_words(&mut node).starts_with("-ERR authentication failed"));
}

#[test]
fn a_proven_peer_sends_frames_byte_by_byte() {
    let mut node = Node::new(2);
    let mut raw = Raw::connect(node.address());
    name_version(&mut raw, &mut node);
    for byte in good_hello() {
        raw.send(&[byte]);
        node.turn();
    }
    let answer = raw.until(&mut node, |input| matches!(parse_reply(input), Ok(Some(_))));
    let Some((Reply::Array(parts), _)) = parse_reply(&answer).unwrap() else { panic!("{answer:?}") };
    let Reply::Bulk(nonce) = &parts[0] else { panic!("{parts:?}") };
    // The frame right behind the proof, without waiting for the welcome.
    let mut rest = auth(&node, &unhex(nonce));
    rest.extend(command(&["RAFT", "17", "header", "pay\r\nload"]));
    for byte in rest {
        raw.send(&[byte]);
        node.turn();
    }
    raw.expect(&mut node, "+OK\r\n");
    run(&mut [&mut node], |nodes| nodes[0].frames().len() == 1);
    assert_eq!(node.frames(), [(1, 17, b"header".to_vec(), b"pay\r\nload".to_vec())]);
}

#[test]
fn a_proven_peer_that_sends_garbage_is_dropped_alone() {
    for garbage in [
        &b"PING\r\n"[..],
        b"*4\r\n$4\r\nRAFT\r\n$1\r\nx\r\n$0\r\n\r\n$0\r\n\r\n",
        b"*4\r\n$4\r\nRAFT\r\n$10\r\n",
        b"*65\r\n",
        b"*1\r\n$4\r\nPING\r\n",
    ] {
        let mut node = Node::new(2);
        let mut raw = authenticated(&mut node);
        raw.send(&command(&["RAFT", "1", "good", ""]));
        raw.send(garbage);
        if garbage.ends_with(b"$10\r\n") {
            raw.send(&[b'x'; 30]);
        }
        assert!(raw.last_words(&mut node).starts_with("-ERR protocol error"));
        assert_eq!(node.frames().len(), 1, "what came before is valid");
        assert_eq!(node.links.rejections().get(Rejection::Protocol), 1);
        authenticated(&mut node);
    }
}

#[test]
fn a_frame_announced_beyond_the_limit_costs_no_memory() {
    crate::alone::in_own_process(|| {
        let mut node = Node::new(2);
        let mut raw = authenticated(&mut node);
        raw.send(format!("*4\r\n$4\r\nRAFT\r\n$1\r\n1\r\n$0\r\n\r\n${}\r\n", MAX_FRAME_BYTES).as_bytes());
        assert!(raw.last_words(&mut node).starts_with("-ERR protocol error"));
        // Within the limit, but it never comes: only what has arrived is kept.
        let mut raw = authenticated(&mut node);
        raw.send(format!("*4\r\n$4\r\nRAFT\r\n$1\r\n1\r\n$0\r\n\r\n${}\r\n", 1 << 29).as_bytes());
        let before = resident_bytes();
        for _ in 0..20 {
            node.turn();
        }
        assert!(resident_bytes() < before + (64 << 20));
    });
}

fn resident_bytes() -> usize {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap();
    text.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4096
}

#[test]
fn silence_and_crowds_are_bounded() {
    // Long enough for the whole crowd to come on a busy machine.
    let mut node = Node::patient(2, Duration::from_secs(10));
    let mut crowd: Vec<Raw> = Vec::new();
    for _ in 0..MAX_UNAUTHENTICATED_LINKS + 10 {
        crowd.push(Raw::connect(node.address()));
        node.turn();
    }
    run(&mut [&mut node], |nodes| nodes[0].links.rejections().get(Rejection::TooMany) == 10);
    // Who knows the secret gets in all the same, in the place of the oldest one who says nothing.
    authenticated(&mut node);
    assert_eq!(node.links.rejections().get(Rejection::TooMany), 11);
    // The rest is thrown out when its time is over.
    run(&mut [&mut node], |nodes| {
        nodes[0].links.rejections().get(Rejection::Timeout) == MAX_UNAUTHENTICATED_LINKS as u64 - 1
    });
    for raw in &mut crowd {
        raw.last_words(&mut node);
    }
    authenticated(&mut node);
}

#[test]
fn a_flood_of_pings_without_reading_ends() {
    let mut node = Node::new(2);
    let mut raw = Raw::connect(node.address());
    let flood = b"PING\r\n".repeat(10_000);
    raw.stream.set_nonblocking(true).unwrap();
    let until = Instant::now() + PATIENCE;
    loop {
        match std::io::Write::write(&mut raw.stream, &flood) {
            Err(error) if error.kind() != std::io::ErrorKind::WouldBlock => break,
            _ => node.turn(),
        }
        assert!(Instant::now() < until, "never closed");
    }
}

#[test]
fn a_flood_of_empty_lines_ends() {
    let mut node = Node::new(2);
    let mut raw = Raw::connect(node.address());
    raw.send(&b"\n".repeat(30_000));
    let words = raw.last_words(&mut node);
    assert!(words.contains("too long before authentication"), "{words}");
}

#[test]
fn the_dialler_checks_the_acceptor() {
    for (answer, words) in [
        (&b"-ERR wrong cluster\r\n"[..], "wrong cluster"),
        (b"+PONG 4\r\n*3\r\n$32\r\n00000000000000000000000000000000\r\n$1\r\n0\r\n$1\r\n7\r\n", "secret"),
        (b"+PONG 4\r\n*3\r\n$1\r\n0\r\n$1\r\n0\r\n$1\r\n7\r\n", "nonce"),
        (b"+PONG\r\n", TOO_OLD),
        (b"+PONG 3\r\n", TOO_OLD),
        (b"+OK\r\n", "unexpected"),
        (b"*1\r\n:1\r\n", "unexpected"),
        (b"SSH-2.0-x\r\n", "expected one of"),
        (&[b'+'; 10_000], "too long"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut node = Node::new(1);
        node.dial(2, listener.local_addr().unwrap());
        let mut raw = accept_from(&listener, &mut node);
        raw.until(&mut node, |input| input.ends_with(b"\r\n") && input.len() > 100);
        raw.send(answer);
        run(&mut [&mut node], |nodes| nodes[0].saw(|e| matches!(e, Event::PeerDown { refused: true, .. })));
        let stats = node.links.peer_stats(2).unwrap();
        assert!(stats.last_error.as_ref().unwrap().contains(words), "{stats:?}");
        assert_eq!((stats.rejected, stats.connects_ok), (1, 0));
        assert!(!node.is_up(2));
    }
}

#[test]
fn nodes_of_other_clusters_or_secrets_never_link() {
    let outsiders = [
        PeerIdentity { cluster_id: "d".repeat(32), ..identity(1) },
        PeerIdentity { secret: [1; 32], ..identity(1) },
        PeerIdentity { secret: [1; 32], ..identity(2) },
    ];
    for outsider in outsiders {
        let mut node = Node::new(2);
        let mut other = Node::without_identity();
        other.links.set_identity(outsider);
        other.dial(2, node.address());
        node.dial(1, other.address());
        let down = |node: &Node| node.saw(|e| matches!(e, Event::PeerDown { refused: true, .. }));
        run(&mut [&mut node, &mut other], |nodes| nodes.iter().all(|node| down(node)));
        for each in [&node, &other] {
            assert!(!each.saw(|e| matches!(e, Event::PeerUp { .. } | Event::Peer { .. })), "{:?}", each.seen);
        }
        // Each dialler was refused, or refused the acceptor, which cannot prove itself either.
        assert!(
            node.links.peer_stats(1).unwrap().rejected > 0 && other.links.peer_stats(2).unwrap().rejected > 0
        );
    }
}

#[test]
fn a_link_of_a_dropped_secret_ends_and_a_member_dials_again() {
    let (old, new) = (identity(1).secret, [1; 32]);
    let holding = |id, secret, other_secret| PeerIdentity { secret, other_secret, ..identity(id) };
    let ups = |node: &Node| node.count(|event| matches!(event, Event::PeerUp { .. }));
    let [mut node, mut member, mut former] = [1, 2, 3].map(Node::new);
    node.links.change_secrets(holding(1, old, Some(new)));
    member.links.change_secrets(holding(2, new, Some(old)));
    member.dial(1, node.address());
    former.dial(1, node.address());
    run(&mut [&mut node, &mut member, &mut former], |nodes| nodes[1].is_up(1) && nodes[2].is_up(1));
    node.links.change_secrets(holding(1, new, Some(old)));
    node.links.change_secrets(holding(1, new, None));
    run(&mut [&mut node, &mut member, &mut former], |nodes| {
        ups(nodes[1]) == 2 && nodes[2].links.peer_stats(1).unwrap().rejected > 0
    });
    assert_eq!(ups(&former), 1);
}

#[test]
fn two_nodes_speak_the_highest_version() {
    let (mut one, mut other) = (Node::new(1), Node::new(2));
    one.dial(2, other.address());
    other.dial(1, one.address());
    run(&mut [&mut one, &mut other], |nodes| nodes[0].is_up(2) && nodes[1].is_up(1));
    assert_eq!(
        (one.links.peer_version(2), other.links.peer_version(1)),
        (PROTOCOL_VERSION, PROTOCOL_VERSION)
    );
    let refused = [&one, &other].map(|node| node.links.rejections().total());
    assert_eq!(refused, [0, 0], "no try was in vain");
}

/// The dialler's highest version travels in a `PING`.
#[test]
fn the_lower_version_of_both_sides_is_spoken() {
    let own = &format!("+PONG {PROTOCOL_VERSION}\r\n")[..];
    for (said, spoken) in [(OLDEST_VERSION, OLDEST_VERSION), (99, PROTOCOL_VERSION)] {
        let mut node = Node::new(2);
        let mut raw = Raw::connect(node.address());
        raw.send(format!("PING {said}\r\n").as_bytes());
        raw.expect(&mut node, own);
        raw.send(&good_hello());
        let answer = raw.until(&mut node, |input| matches!(parse_reply(input), Ok(Some(_))));
        let Some((Reply::Array(parts), _)) = parse_reply(&answer).unwrap() else { panic!("{answer:?}") };
        let [Reply::Bulk(nonce), ..] = &parts[..] else { panic!("{parts:?}") };
        let (nonce, theirs) = (unhex(nonce), node.links.incarnation());
        let expected = proof_in(spoken, "accept", (&NONCE, 1), (&nonce, 2), &[theirs]);
        assert_eq!(answer, credentials([&hex(&nonce), &expected], theirs), "PING {said}");
        let own = proof_in(spoken, "dial", (&NONCE, 1), (&nonce, 2), &[theirs, 7]);
        raw.send(&credentials(["AUTH-RAFT", &own], 7));
        raw.expect(&mut node, "+OK\r\n");
    }
}

#[test]
fn a_node_of_the_last_release_is_spoken_to_in_its_version() {
    for (pong, spoken) in [("+PONG 4\r\n", OLDEST_VERSION), ("+PONG 99\r\n", PROTOCOL_VERSION)] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut node = Node::new(1);
        node.dial(2, listener.local_addr().unwrap());
        let mut raw = accept_from(&listener, &mut node);
        let sent = raw.until(&mut node, |input| input.ends_with(b"\r\n") && input.len() > 130);
        let expected_ping = command(&["PING", &PROTOCOL_VERSION.to_string()]);
        let hello = sent.strip_prefix(&expected_ping[..]).expect("the version comes first");
        let words: Vec<&str> = std::str::from_utf8(hello).unwrap().split("\r\n").collect();
        assert_eq!((words[2], words[4]), ("HELLO-RAFT", "1"));
        let theirs = unhex(words[12].as_bytes());
        let accepted = proof_in(spoken, "accept", (&theirs, 1), (&NONCE, 2), &[7]);
        raw.send(pong.as_bytes());
        raw.send(&credentials([&hex(&NONCE), &accepted], 7));
        let dialled = proof_in(spoken, "dial", (&theirs, 1), (&NONCE, 2), &[7, node.links.incarnation()]);
        let auth = credentials(["AUTH-RAFT", &dialled], node.links.incarnation());
        raw.expect(&mut node, std::str::from_utf8(&auth).unwrap());
        raw.send(b"+OK\r\n");
        run(&mut [&mut node], |nodes| nodes[0].is_up(2));
        assert_eq!(node.links.peer_version(2), spoken, "{pong}");
        assert_eq!(node.links.incarnation_at(2), Some(7));
    }
}

#[test]
fn a_process_whose_release_is_refused_gets_no_link_until_it_is_replaced() {
    let (mut node, mut old) = (Node::new(1), Node::new(2));
    node.dial(2, old.address());
    old.dial(1, node.address());
    run(&mut [&mut node, &mut old], |nodes| nodes[0].is_up(2) && nodes[1].is_up(1));
    node.links.refuse_release(Caller { id: 2, incarnation: old.links.incarnation() });
    let is_refused = |node: &Node, peer| {
        let stats = node.links.peer_stats(peer).unwrap();
        !stats.connected && stats.rejected >= 3 && stats.last_error.is_some_and(|it| it.contains(TOO_OLD))
    };
    run(&mut [&mut node, &mut old], |nodes| is_refused(nodes[0], 2) && is_refused(nodes[1], 1));

    let mut upgraded = Node::new(2);
    node.dial(2, upgraded.address());
    upgraded.dial(1, node.address());
    run(&mut [&mut node, &mut upgraded], |nodes| nodes[0].is_up(2) && nodes[1].is_up(1));
}

#[test]
fn removed_node_believes_a_farewell_only_under_its_own_secret() {
    // The member has the secret 1, and has had 2 to 11. The last dialler is a member that meets a former one.
    for (id, secret, is_told) in [(5, 11, true), (6, 11, false), (5, 12, false)] {
        let (mut member, mut dialler) = (Node::new(1), Node::new(id));
        member.links.set_identity(PeerIdentity { secret: [1; 32], ..identity(1) });
        let former_secrets = (2..=11).map(|byte| [byte; 32]).collect();
        member.links.set_farewells(redisraft_net::Farewells { removed: [5].into(), former_secrets });
        dialler.links.set_identity(PeerIdentity { secret: [secret; 32], ..identity(id) });
        dialler.dial(1, member.address());
        run(&mut [&mut dialler, &mut member], |nodes| nodes[0].links.peer_stats(1).unwrap().rejected > 0);
        dialler.turn();
        assert_eq!(dialler.saw(|event| matches!(event, Event::Removed { by: 1 })), is_told, "{id} {secret}");
        assert!(!dialler.is_up(1));
    }
}
