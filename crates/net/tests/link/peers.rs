//! Peers over real sockets: frames, breaks, replacement, bounds.

use crate::support::*;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrIn, SockaddrStorage, bind, connect, socket,
};
use redisraft_net::limits::MAX_CALLERS_PER_ID;
use redisraft_net::{Caller, Event, Rejection};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

#[test]
fn frames_of_all_sizes_arrive_in_order_both_ways() {
    let (mut one, mut two) = pair();
    let big = vec![7u8; 3 << 20];
    for kind in 0..200 {
        assert!(one.links.send(2, frame(kind, &[kind; 3], &[b"a", &vec![kind; 5000], b""])));
    }
    assert!(one.links.send(2, frame(200, b"", &[&big, &big])));
    assert!(two.links.send(1, frame(1, b"back", &[])));
    run(&mut [&mut one, &mut two], |nodes| nodes[1].frames().len() == 201 && nodes[0].frames().len() == 1);
    assert_eq!(one.frames(), [(2, 1, b"back".to_vec(), vec![])]);
    for (kind, got) in (0..).zip(&two.frames()[..200]) {
        let payload = [b"a", &vec![kind; 5000][..]].concat();
        assert_eq!(*got, (1, kind, vec![kind; 3], payload));
    }
    assert!(two.frames()[200].3 == [&big[..], &big].concat());
    assert_eq!(one.links.peer_stats(2).unwrap().queued_bytes, 0);
    assert!(two.links.peer_stats(1).unwrap().last_heard.is_some());
}

#[test]
fn three_nodes_hear_each_other() {
    let mut nodes = [Node::new(1), Node::new(2), Node::new(3)];
    let peers: Vec<(u64, String)> = (1..).zip(nodes.iter().map(|node| node.address().to_string())).collect();
    for (id, node) in (1..).zip(&mut nodes) {
        let others: Vec<_> = peers.iter().filter(|(peer, _)| *peer != id).cloned().collect();
        node.links.set_peers(&others);
    }
    let [one, two, three] = &mut nodes;
    let mut all = [one, two, three];
    run(&mut all, |nodes| nodes.iter().all(|node| node.count(|e| matches!(e, Event::PeerUp { .. })) == 2));
    for (id, node) in (1u64..).zip(all.iter_mut()) {
        for other in (1..=3).filter(|&other| other != id) {
            assert!(node.links.send(other, frame(0, id.to_string().as_bytes(), &[])));
        }
    }
    run(&mut all, |nodes| nodes.iter().all(|node| node.frames().len() == 2));
    for (id, node) in (1u64..).zip(all.iter()) {
        let mut from: Vec<u64> = node.frames().iter().map(|frame| frame.0).collect();
        from.sort_unstable();
        assert_eq!(from, (1..=3).filter(|&other| other != id).collect::<Vec<_>>());
    }
}

#[test]
fn a_dead_peer_is_refused_at_once_and_comes_back() {
    let (mut one, two) = pair();
    let address = two.address();
    one.seen.clear();
    let killed = Instant::now();
    drop(two);
    run(&mut [&mut one], |nodes| nodes[0].saw(|e| matches!(e, Event::PeerDown { id: 2, refused: true })));
    assert!(killed.elapsed() < Duration::from_secs(5), "{:?}", killed.elapsed());
    assert!(!one.links.send(2, frame(0, b"", &[])), "no link");
    // Further tries fail silently.
    let until = Instant::now() + Duration::from_millis(400);
    while Instant::now() < until || one.links.peer_stats(2).unwrap().connect_errors < 2 {
        one.turn();
    }
    assert_eq!(one.count(|e| matches!(e, Event::PeerDown { .. })), 1);
    let stats = one.links.peer_stats(2).unwrap();
    assert!(stats.connect_errors > 1 && !stats.connected && stats.last_error.is_some(), "{stats:?}");

    one.seen.clear();
    let mut again = restarted(address, 2);
    run(&mut [&mut one, &mut again], |nodes| nodes[0].is_up(2));
    assert!(one.links.send(2, frame(5, b"again", &[])));
    run(&mut [&mut one, &mut again], |nodes| nodes[1].frames().len() == 1);
}

/// What it had sent is read after it has gone, and counts as a sign of life: the end of that is told.
#[test]
fn the_end_of_what_a_dead_peer_has_sent_is_told() {
    let (mut one, mut two) = pair();
    one.seen.clear();
    let payload = vec![7; 8 << 20];
    assert!(two.links.send(1, frame(0, b"", &[&payload])));
    run(&mut [&mut one, &mut two], |nodes| nodes[1].links.peer_stats(1).unwrap().queued_bytes == 0);
    drop(two);
    run(&mut [&mut one], |nodes| nodes[0].saw(|e| matches!(e, Event::PeerDown { id: 2, refused: true })));
    run(&mut [&mut one], |nodes| nodes[0].frames().len() == 1);
    run(&mut [&mut one], |nodes| {
        let is_last = |event: Option<&Event>| matches!(event, Some(Event::PeerDown { id: 2, refused: true }));
        is_last(nodes[0].seen.last())
    });
}

fn restarted(address: std::net::SocketAddr, id: u64) -> Node {
    let config = redisraft_net::LinkConfig { peer_listen: vec![address], ..config() };
    let mut node = Node { links: redisraft_net::Links::new(config).unwrap(), seen: Vec::new() };
    node.links.set_identity(identity(id));
    node
}

#[test]
fn a_break_with_the_peer_alive_is_mended() {
    let (mut one, two) = pair();
    let address = two.address();
    drop(two);
    // The new process listens before the break is looked at: never refused.
    let mut again = restarted(address, 2);
    one.seen.clear();
    run(&mut [&mut one, &mut again], |nodes| nodes[0].is_up(2));
    assert!(!one.saw(|e| matches!(e, Event::PeerDown { refused: true, .. })), "{:?}", one.seen);
    assert!(one.saw(|e| matches!(e, Event::PeerDown { refused: false, .. })), "{:?}", one.seen);
}

#[test]
fn host_names_are_resolved() {
    let (mut one, mut two) = (Node::new(1), Node::new(2));
    one.links.set_peers(&[(2, format!("localhost:{}", two.address().port()))]);
    run(&mut [&mut one, &mut two], |nodes| nodes[0].is_up(2));
    let mut lost = Node::new(3);
    lost.links.set_peers(&[(2, "no-such-host.invalid:1".into())]);
    run(&mut [&mut lost], |nodes| nodes[0].saw(|e| matches!(e, Event::PeerDown { refused: true, .. })));
}

/// Where the name of node 2 leads at the moment.
static TWO: std::sync::Mutex<Option<std::net::SocketAddr>> = std::sync::Mutex::new(None);

fn resolve_two(name: &str) -> std::io::Result<Vec<std::net::SocketAddr>> {
    assert_eq!(name, "two.example:15000");
    Ok(TWO.lock().unwrap().iter().copied().collect())
}

#[test]
fn a_name_that_leads_elsewhere_is_followed_at_the_next_try() {
    let config = redisraft_net::LinkConfig { resolve: resolve_two, ..config() };
    let mut one = Node { links: redisraft_net::Links::new(config).unwrap(), seen: Vec::new() };
    one.links.set_identity(identity(1));
    let mut two = Node::new(2);
    *TWO.lock().unwrap() = Some(two.address());
    one.links.set_peers(&[(2, "two.example:15000".into())]);
    run(&mut [&mut one, &mut two], |nodes| nodes[0].is_up(2));
    one.seen.clear();
    // It comes up on another machine: nothing is left where it was.
    let mut elsewhere = Node::new(2);
    *TWO.lock().unwrap() = Some(elsewhere.address());
    drop(two);
    run(&mut [&mut one, &mut elsewhere], |nodes| nodes[0].is_up(2));
    assert!(one.links.send(2, frame(5, b"there", &[])));
    run(&mut [&mut one, &mut elsewhere], |nodes| nodes[1].frames().len() == 1);
}

static MAY_RESOLVE: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(true);

/// Answers one question, and hangs at the next.
fn resolve_once(name: &str) -> std::io::Result<Vec<std::net::SocketAddr>> {
    while !MAY_RESOLVE.swap(false, std::sync::atomic::Ordering::SeqCst) {
        std::thread::sleep(PATIENCE);
    }
    redisraft_net::by_the_system(name)
}

#[test]
fn a_resolver_that_hangs_keeps_nobody_from_where_a_node_was() {
    let config = redisraft_net::LinkConfig { resolve: resolve_once, ..hasty_config() };
    let mut one = Node { links: redisraft_net::Links::new(config).unwrap(), seen: Vec::new() };
    one.links.set_identity(identity(1));
    let mut two = Node::new(2);
    let address = two.address();
    one.links.set_peers(&[(2, format!("localhost:{}", address.port()))]);
    run(&mut [&mut one, &mut two], |nodes| nodes[0].is_up(2));
    drop(two);
    // Where it was nobody answers, so its name is asked for.
    run(&mut [&mut one], |nodes| nodes[0].saw(|e| matches!(e, Event::PeerDown { refused: true, .. })));
    let until = Instant::now() + Duration::from_millis(500);
    while Instant::now() < until {
        one.turn();
    }
    one.seen.clear();
    let mut again = restarted(address, 2);
    run(&mut [&mut one, &mut again], |nodes| nodes[0].is_up(2));
}

#[test]
fn peers_that_vanish_from_the_list_are_dropped() {
    let (mut one, mut two) = pair();
    one.links.set_peers(&[]);
    assert!(!one.links.send(2, frame(0, b"", &[])));
    assert!(one.links.peer_stats(2).is_none());
    // A new address for the same id: the old link goes, the new one comes.
    two.seen.clear();
    let mut other = Node::new(1);
    two.dial(1, other.address());
    run(&mut [&mut two, &mut other], |nodes| nodes[0].is_up(1));
    assert!(two.saw(|e| matches!(e, Event::PeerDown { id: 1, refused: false })));
}

/// The incarnations from which frames have come, in order.
fn callers(node: &Node) -> Vec<u64> {
    let caller =
        |event: &Event| if let Event::Peer { from, .. } = event { Some(from.incarnation) } else { None };
    node.seen.iter().filter_map(caller).collect()
}

#[test]
fn a_second_process_with_an_id_is_told_apart_and_does_not_take_the_link_of_the_first() {
    let ((mut one, mut two), mut copy) = (pair(), Node::new(1));
    copy.dial(2, two.address());
    run(&mut [&mut copy, &mut two], |nodes| nodes[0].is_up(2));
    copy.links.send(2, frame(1, b"copy", &[]));
    run(&mut [&mut copy, &mut two], |nodes| nodes[1].frames().len() == 1);
    two.links.turn_away(Caller { id: 1, incarnation: copy.links.incarnation() }, "there is another");
    let is_told =
        |e: &Event| matches!(e, Event::TurnedAway { by: 2, reason } if reason == "there is another");
    run(&mut [&mut copy, &mut two], |nodes| nodes[0].saw(is_told));
    one.links.send(2, frame(1, b"original", &[]));
    run(&mut [&mut one, &mut two], |nodes| nodes[1].frames().len() == 2);
    assert_eq!(callers(&two), [copy.links.incarnation(), one.links.incarnation()]);
    assert_eq!(two.links.incarnation_at(1), Some(one.links.incarnation()));
    assert_eq!(one.links.peer_stats(2).unwrap().connects_ok, 1);
    assert_eq!(two.links.rejections().get(Rejection::DuplicateId), 1);
}

#[test]
fn a_process_learns_who_has_its_id_at_an_address() {
    let (mut original, mut copy) = (Node::new(1), Node::new(1));
    copy.dial(1, original.address());
    original.dial(1, original.address());
    run(&mut [&mut copy, &mut original], |nodes| nodes[0].is_up(1) && nodes[1].is_up(1));
    let found = [&copy, &original].map(|node| node.links.incarnation_at(1));
    assert_eq!(found, [Some(original.links.incarnation()); 2]);
    assert_ne!(copy.links.incarnation(), original.links.incarnation());
}

#[test]
fn the_processes_with_one_id_are_bounded() {
    let mut two = Node::new(2);
    let mut copies: Vec<Node> = (0..=MAX_CALLERS_PER_ID).map(|_| Node::new(1)).collect();
    for copy in &mut copies {
        copy.dial(2, two.address());
        run(&mut [copy, &mut two], |nodes| nodes[0].is_up(2));
    }
    run(&mut [&mut copies[0]], |nodes| nodes[0].saw(|e| matches!(e, Event::PeerDown { .. })));
}

#[test]
fn a_slow_reader_bounds_the_queue() {
    let (mut one, mut two) = pair();
    let chunk = vec![0u8; 1 << 20];
    let mut sent = 0;
    for _ in 0..200 {
        sent += usize::from(one.links.send(2, frame(0, b"", &[&chunk])));
        one.turn();
    }
    let stats = one.links.peer_stats(2).unwrap();
    assert!(stats.queued_bytes <= redisraft_net::limits::MAX_PEER_QUEUE_BYTES, "{}", stats.queued_bytes);
    assert_eq!(stats.frames_dropped as usize, 200 - sent);
    assert!(sent < 200);
    run(&mut [&mut one, &mut two], |nodes| nodes[1].frames().len() == sent);
    assert!(one.links.send(2, frame(1, b"", &[])));
    run(&mut [&mut one, &mut two], |nodes| nodes[1].frames().len() == sent + 1);
}

#[test]
fn one_busy_socket_does_not_starve_another() {
    let mut hub = Node::new(9);
    let (mut busy, mut calm) = (Node::new(1), Node::new(2));
    busy.dial(9, hub.address());
    calm.dial(9, hub.address());
    run(&mut [&mut hub, &mut busy, &mut calm], |nodes| nodes[1].is_up(9) && nodes[2].is_up(9));
    let chunk = vec![0u8; 1 << 20];
    for _ in 0..40 {
        assert!(busy.links.send(9, frame(1, b"", &[&chunk])));
    }
    busy.turn();
    assert!(calm.links.send(9, frame(2, b"", &[])));
    calm.turn();
    // Let both arrive, then look at the hub's first turn: the small frame is not behind the large ones.
    std::thread::sleep(Duration::from_millis(50));
    hub.turn();
    assert!(hub.frames().iter().any(|frame| frame.1 == 2));
    assert!(hub.frames().iter().filter(|frame| frame.1 == 1).count() <= 3, "the budget of one turn");
    run(&mut [&mut hub, &mut busy], |nodes| nodes[0].frames().len() == 41);
}

#[test]
fn a_peer_that_does_not_answer_is_given_up() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut one = Node::hasty(1);
    one.dial(2, silent.local_addr().unwrap());
    run(&mut [&mut one], |nodes| nodes[0].saw(|e| matches!(e, Event::PeerDown { id: 2, refused: true })));
    let error = one.links.peer_stats(2).unwrap().last_error.unwrap();
    assert!(error.contains("no answer within"), "{error}");
}

#[test]
fn a_wake_up_ends_the_wait() {
    let mut one = Node::new(1);
    let waker = one.links.waker();
    let thread = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(20));
        waker.wake().unwrap();
    });
    let started = Instant::now();
    one.links.poll(started, Some(PATIENCE), &mut one.seen).unwrap();
    assert!(started.elapsed() < PATIENCE);
    assert!(matches!(one.seen[..], [Event::Woken]));
    thread.join().unwrap();
}

#[test]
fn a_port_in_use_is_named() {
    let one = Node::new(1);
    let config = redisraft_net::LinkConfig { peer_listen: vec![one.address()], ..config() };
    let error = redisraft_net::Links::new(config).err().unwrap().to_string();
    assert!(error.contains(&one.address().to_string()) && error.contains("in use"), "{error}");
}

#[test]
fn a_port_that_a_connection_holds_is_listened_at_when_it_has_ended() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    // `connect` alone may choose a port that other connections of this machine have as well, and keep for a minute.
    let holder = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).unwrap();
    bind(holder.as_raw_fd(), &SockaddrIn::new(127, 0, 0, 1, 0)).unwrap();
    connect(holder.as_raw_fd(), &SockaddrStorage::from(server.local_addr().unwrap())).unwrap();
    let holder = TcpStream::from(holder);
    let address = holder.local_addr().unwrap();
    let config = redisraft_net::LinkConfig { peer_listen: vec![address], ..config() };
    let mut one = Node { links: redisraft_net::Links::new(config).unwrap(), seen: Vec::new() };
    one.links.set_identity(identity(1));
    one.turn();
    assert!(one.links.peer_addresses().is_empty(), "two sockets have the port");
    // The side that ends a connection first keeps its port for a while.
    drop(server.accept().unwrap());
    drop(holder);
    run(&mut [&mut one], |nodes| !nodes[0].links.peer_addresses().is_empty());
    assert_eq!(one.address(), address);
    let mut two = Node::new(2);
    two.dial(1, address);
    run(&mut [&mut one, &mut two], |nodes| nodes[1].is_up(1));
}
