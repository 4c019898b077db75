//! TLS between nodes: which connections are accepted, and which are refused.

use crate::certificates::{Authority, NAME};
use crate::support::{Node, Raw, command, config, frame, identity, run};
use redisraft_net::{Encryption, LinkConfig, Links, Rejection, Tls, TlsError, TlsFiles};
use rustls::{ClientConnection, ServerConnection, StreamOwned};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

fn node(id: u64, encryption: Encryption) -> Node {
    let mut links = Links::new(LinkConfig { encryption, ..config() }).expect("links");
    links.set_identity(identity(id));
    Node { links, seen: Vec::new() }
}

/// Dials until `two` is given up for now, and returns why.
fn refused(one: &mut Node, two: &mut Node) -> String {
    one.dial(2, two.address());
    run(&mut [one, two], |nodes| {
        let stats = nodes[0].links.peer_stats(2).expect("a peer");
        stats.connect_errors >= 2 && stats.last_error.is_some()
    });
    assert!(!one.is_up(2));
    one.links.peer_stats(2).and_then(|stats| stats.last_error).expect("a reason")
}

/// Passes on what two sides say, and keeps what the caller said.
fn tap(to: SocketAddr) -> (SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (address, heard) = (listener.local_addr().expect("its address"), Arc::new(Mutex::new(Vec::new())));
    let kept = heard.clone();
    std::thread::spawn(move || {
        for caller in listener.incoming() {
            let (mut caller, kept) = (caller.expect("a caller"), kept.clone());
            let (mut called, mut back) =
                (TcpStream::connect(to).expect("it listens"), caller.try_clone().expect("both"));
            let mut answers = called.try_clone().expect("both ways");
            std::thread::spawn(move || std::io::copy(&mut answers, &mut back));
            std::thread::spawn(move || {
                let mut piece = [0; 65536];
                while let Ok(length @ 1..) = caller.read(&mut piece) {
                    kept.lock().expect("no panic").extend_from_slice(&piece[..length]);
                    if called.write_all(&piece[..length]).is_err() {
                        return;
                    }
                }
            });
        }
    });
    (address, heard)
}

#[test]
fn frames_of_any_length_arrive_whole_and_unseen() {
    let authority = Authority::new();
    let mut one = node(1, Encryption::Required(authority.tls("one")));
    let mut two = node(2, Encryption::Required(authority.tls("two")));
    let (address, heard) = tap(two.address());
    one.dial(2, address);
    run(&mut [&mut one, &mut two], |nodes| nodes[0].is_up(2));
    let large: Vec<u8> = b"a secret of clients ".iter().copied().cycle().take(3 << 20).collect();
    for round in 0..20u8 {
        let payload = &large[..large.len() >> (round % 10)];
        while !one.links.send(2, frame(round, b"header", &[payload, b"end"])) {
            run(&mut [&mut one, &mut two], |nodes| {
                nodes[0].links.peer_stats(2).expect("a peer").queued_bytes == 0
            });
        }
    }
    run(&mut [&mut one, &mut two], |nodes| nodes[1].frames().len() == 20);
    for (round, (from, kind, header, payload)) in two.frames().into_iter().enumerate() {
        assert_eq!((from, usize::from(kind), &header[..]), (1, round, &b"header"[..]));
        let expected = &large[..large.len() >> (round % 10)];
        assert!(payload.strip_suffix(b"end") == Some(expected), "round {round}");
    }
    let heard = heard.lock().expect("no panic");
    assert!(heard.len() > 3 << 20, "all of it went by here");
    let shows = |text: &[u8]| heard.windows(text.len()).any(|window| window == text);
    assert!(!shows(b"secret of clients") && !shows(b"HELLO-RAFT"), "it can be read on the way");
}

#[test]
fn nodes_change_over_one_by_one_and_back() {
    let authority = Authority::new();
    let (first, second) = (authority.tls("one"), authority.tls("two"));
    let wanted = |required, tls: &Tls| match required {
        true => Encryption::Required(tls.clone()),
        false => Encryption::Offered(tls.clone()),
    };
    for begins in [true, false] {
        let (mut one, mut two) = (node(1, wanted(false, &first)), node(2, wanted(false, &second)));
        let (address, heard) = tap(two.address());
        one.dial(2, address);
        two.dial(1, one.address());
        assert!(exchange(&mut one, &mut two, &heard), "nobody has asked for TLS yet");
        for (of_one, of_two) in [(begins, !begins), (true, true), (!begins, begins), (false, false)] {
            one.links.set_encryption(wanted(of_one, &first));
            two.links.set_encryption(wanted(of_two, &second));
            let is_seen = exchange(&mut one, &mut two, &heard);
            assert!(!is_seen || !of_one && !of_two, "one asks: {of_one}, two asks: {of_two}");
        }
    }
}

/// Frames both ways over the links that there are now. Whether what the first node says can be read on the way.
fn exchange(one: &mut Node, two: &mut Node, heard: &Mutex<Vec<u8>>) -> bool {
    static SAID: AtomicU32 = AtomicU32::new(0);
    let mut text = Vec::new();
    // The first time links may still be replaced, which lose what was under way: so it is said until it arrives.
    for _ in 0..2 {
        // Frames of the time before may still be on their way.
        text = format!("said in the open ({})", SAID.fetch_add(1, Ordering::Relaxed)).into_bytes();
        one.seen.clear();
        two.seen.clear();
        heard.lock().expect("no panic").clear();
        run(&mut [one, two], |nodes| {
            nodes[0].links.send(2, frame(1, &text, &[]));
            nodes[1].links.send(1, frame(1, &text, &[]));
            nodes.iter().all(|node| node.frames().iter().any(|frame| frame.2 == text))
        });
    }
    let heard = heard.lock().expect("no panic");
    assert!(!heard.is_empty(), "it went another way");
    heard.windows(text.len()).any(|window| window == text)
}

#[test]
fn who_does_not_talk_tls_is_refused_and_both_say_why() {
    let authority = Authority::new();
    let mut strict = node(2, Encryption::Required(authority.tls("two")));
    let mut plain = node(1, Encryption::None);
    let reason = refused(&mut plain, &mut strict);
    assert!(reason.contains("TLS only: this node has raft.tls-enabled yes"), "{reason}");
    assert!(strict.links.rejections().get(Rejection::NotEncrypted) > 0);

    let (mut strict, mut plain) =
        (node(1, Encryption::Required(authority.tls("one"))), node(2, Encryption::None));
    let reason = refused(&mut strict, &mut plain);
    assert!(reason.contains("TLS"), "{reason}");
}

#[test]
fn a_certificate_of_another_authority_is_refused_on_both_sides() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let mut one = node(1, Encryption::Required(ours.tls("one")));
    let mut other = node(2, Encryption::Required(theirs.tls("two")));
    let reason = refused(&mut one, &mut other);
    assert!(reason.contains("UnknownIssuer"), "{reason}");
    // One that takes our authority's certificates, and has one of another.
    let files = TlsFiles { authorities_file: Some(ours.path("ca.crt")), ..theirs.issue("three") };
    let mut caller = node(1, Encryption::Required(Tls::load(&files).expect("good files")));
    let mut called = node(2, Encryption::Required(ours.tls("two")));
    let reason = refused(&mut caller, &mut called);
    assert!(reason.contains("TLS"), "{reason}");
    let caveat = Tls::load(&files).expect("good files").caveat;
    assert!(caveat.expect("not of that authority").contains("UnknownIssuer"));
    assert_eq!(ours.tls("four").caveat, None);
}

#[test]
fn a_probe_needs_no_tls() {
    let mut node = node(1, Encryption::Required(Authority::new().tls("one")));
    let mut probe = Raw::connect(node.address());
    probe.send(&command(&["PING"]));
    run(&mut [&mut node], |_| {
        probe.receive();
        !probe.input.is_empty()
    });
    assert_eq!(probe.input, b"+PONG\r\n");
}

/// Each of them may want a handshake that takes a while: authenticated peers must not wait for all.
#[test]
fn only_a_few_unauthenticated_peers_are_served_in_a_turn() {
    let mut node = node(1, Encryption::Offered(Authority::new().tls("one")));
    let mut crowd: Vec<Raw> = (0..40).map(|_| Raw::connect(node.address())).collect();
    crowd.iter_mut().for_each(|caller| caller.send(&command(&["PING"])));
    let mut answered = 0;
    run(&mut [&mut node], |_| {
        crowd.iter_mut().for_each(Raw::receive);
        let now = crowd.iter().filter(|caller| !caller.input.is_empty()).count();
        assert!(now <= answered + 8, "{} at once", now - answered);
        answered = now;
        answered == crowd.len()
    });
}

/// Has a good certificate, and passes on what two nodes say. Without the tie between the proofs and the session both would
/// take it for the other, and it could read and write everything.
fn stand_between(authority: &Authority, to: SocketAddr) -> SocketAddr {
    let (called, caller) = (authority.server("between"), authority.client("between"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("its address");
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let session = ServerConnection::new(called.clone()).expect("a session");
            let mut dialler = StreamOwned::new(session, stream.expect("a caller"));
            let session =
                ClientConnection::new(caller.clone(), NAME.try_into().expect("a name")).expect("a session");
            let mut acceptor = StreamOwned::new(session, TcpStream::connect(to).expect("it listens"));
            // The hello, and the answer to it.
            let mut piece = [0; 4096];
            let Ok(length) = dialler.read(&mut piece) else { continue };
            acceptor.write_all(&piece[..length]).expect("it listens");
            let length = acceptor.read(&mut piece).expect("its proof");
            dialler.write_all(&piece[..length]).expect("it listens");
            // Whatever comes now, if anything.
            if let Ok(length @ 1..) = dialler.read(&mut piece) {
                acceptor.write_all(&piece[..length]).expect("it listens");
                let length = acceptor.read(&mut piece).expect("its answer");
                dialler.write_all(&piece[..length]).expect("it listens");
            }
        }
    });
    address
}

#[test]
fn nobody_stands_between_two_nodes_with_a_good_certificate() {
    let authority = Authority::new();
    let mut one = node(1, Encryption::Required(authority.tls("one")));
    let mut two = node(2, Encryption::Required(authority.tls("two")));
    one.dial(2, stand_between(&authority, two.address()));
    run(&mut [&mut one, &mut two], |nodes| {
        assert!(!nodes[0].is_up(2), "it was taken for the other node");
        nodes[0].links.peer_stats(2).is_some_and(|stats| stats.rejected > 0)
    });
    let reason = one.links.peer_stats(2).and_then(|stats| stats.last_error).expect("a reason");
    assert!(reason.contains("does not know the cluster's secret"), "{reason}");
}

#[test]
fn what_is_wrong_with_the_files_is_said() {
    let authority = Authority::new();
    let good = authority.issue("one");
    let load = |files: TlsFiles| Tls::load(&files).expect_err("cannot be used");
    let text = load(TlsFiles { certificate: "/nowhere".into(), ..good.clone() }).to_string();
    assert!(text.starts_with("tls-cert-file /nowhere: "), "{text}");
    let swapped = TlsFiles { certificate: good.key.clone(), key: good.certificate.clone(), ..good.clone() };
    assert!(matches!(load(swapped), TlsError::Missing { setting: "tls-cert-file", .. }));
    let protected = authority.path("protected.key");
    let armour = "ENCRYPTED PRIVATE KEY-----";
    std::fs::write(&protected, format!("-----BEGIN {armour}\nAAAA\n-----END {armour}\n")).expect("written");
    let text = load(TlsFiles { key: protected, ..good.clone() }).to_string();
    assert!(text.contains("a key that no password protects is not in it"), "{text}");
    let text = load(TlsFiles { key: authority.issue("two").key, ..good.clone() }).to_string();
    assert!(text.contains("KeyMismatch"), "{text}");
    assert!(matches!(load(TlsFiles { authorities_file: None, ..good.clone() }), TlsError::NoAuthority));
    // The authority may lie in a directory, among other things.
    let files = TlsFiles { authorities_file: None, authorities_directory: Some(authority.path("")), ..good };
    assert!(matches!(load(files.clone()), TlsError::NoAuthority), "none has a name that OpenSSL looks for");
    std::fs::copy(authority.path("ca.crt"), authority.path("0123abcd.0")).expect("copied");
    Tls::load(&files).expect("an authority is there");
}
