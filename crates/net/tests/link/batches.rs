//! Forwarded batches with tags: the bounds of their replies, and poison reports. The test simulates the server.

use crate::forward::{NONCE, listen, outcome, request};
use crate::support::*;
use redisraft_net::{BatchName, BatchOutcome, Delimiter, Forward, Harm, PoisonCommand, Tag};
use std::net::TcpListener;

fn name(number: u64) -> BatchName {
    BatchName { origin: 1, client: 7, number }
}

fn batch(number: u64, is_shared: bool, address: &str) -> Forward {
    let tag = Tag { name: name(number), term: 5, writes: 2, is_shared, client_address: None, endorser: None };
    let commands = vec![command(&["SET", "k", "v"]).into(), command(&["SET", "k", "last"]).into()];
    Forward { commands, tag: Some(tag), ..request(7, number, address) }
}

fn delimited(output: &str) -> Vec<u8> {
    [output.as_bytes(), Delimiter::of(NONCE.as_bytes()).bytes()].concat()
}

/// Accepts a connection as a server that offers `service`, and reads its first batch.
fn admit(listener: &TcpListener, node: &mut Node, service: &str) -> Raw {
    let mut server = accept_from(listener, node);
    if service != "ENDORSED" {
        refuse_tags(&mut server, node);
    }
    server.until(node, |input| input == command(&["RAFT.FORWARD", service]));
    server.send(format!("${}\r\n{NONCE}\r\n", NONCE.len()).as_bytes());
    server.until(node, |input| input.ends_with(b"\r\n") && input.len() > 64);
    server.send(&if service == "ENDORSED" { delimited("+OK\r\n") } else { "+OK\r\n".into() });
    server.until(node, |input| input.ends_with(b"last\r\n"));
    server
}

/// Answers as a Redis 7.0 on which the module cannot tell yet who sends a command.
fn refuse_tags(server: &mut Raw, node: &mut Node) {
    server.until(node, |input| input == command(&["RAFT.FORWARD", "ENDORSED"]));
    server.send(b"-ERR wrong number of arguments for 'RAFT.FORWARD' command\r\n");
}

#[test]
fn output_up_to_a_delimiter_is_one_reply_and_the_connection_takes_the_next_shared_batch() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(batch(1, true, &address));
    let mut server = admit(&listener, &mut node, "ENDORSED");
    server.send(&[delimited("-a\r\n-b\r\n"), delimited("+OK\r\n")].concat());
    assert_eq!(outcome(&mut node, 1), BatchOutcome::Replies(vec!["-a\r\n-b\r\n".into(), "+OK\r\n".into()]));
    node.links.forward(batch(2, true, &address));
    server.until(&mut node, |input| input.ends_with(b"last\r\n"));
    drop(server);
    assert_eq!(outcome(&mut node, 2), BatchOutcome::InDoubt { nonce: NONCE.into() });
}

#[test]
fn batch_gets_no_reply_of_the_shared_batch_behind_it() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(batch(1, true, &address));
    let mut server = admit(&listener, &mut node, "ENDORSED");
    node.links.forward(batch(2, true, &address));
    server.until(&mut node, |input| input.ends_with(b"last\r\n"));
    server.send(&[":1\r\n", ":2\r\n", ":3\r\n", ":4\r\n"].map(delimited).concat());
    assert_eq!(outcome(&mut node, 1), BatchOutcome::Replies(vec![":1\r\n".into(), ":2\r\n".into()]));
}

#[test]
fn empty_reply_ends_a_shared_connection_and_is_passed_on_by_any_other() {
    for is_shared in [false, true] {
        let (mut node, (listener, address)) = (Node::new(1), listen());
        node.links.forward(batch(1, is_shared, &address));
        let mut server = admit(&listener, &mut node, "ENDORSED");
        server.send(&delimited(""));
        let expected = match is_shared {
            true => BatchOutcome::InDoubt { nonce: NONCE.into() },
            false => BatchOutcome::Replies(vec!["".into()]),
        };
        assert_eq!(outcome(&mut node, 1), expected);
    }
}

#[test]
fn shared_batch_is_never_sent_to_a_server_without_delimiters() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(batch(1, false, &address));
    let mut first = admit(&listener, &mut node, "PIPELINE");
    first.send(b"+OK\r\n+OK\r\n");
    assert_eq!(outcome(&mut node, 1), BatchOutcome::Replies(vec!["+OK\r\n".into(); 2]));
    node.links.forward(batch(2, false, &address));
    first.until(&mut node, |input| input.ends_with(b"last\r\n"));
    first.send(b"+OK\r\n+OK\r\n");
    outcome(&mut node, 2);

    node.links.forward(batch(3, true, &address));
    assert_eq!(first.last_words(&mut node), "");
    let mut second = accept_from(&listener, &mut node);
    refuse_tags(&mut second, &mut node);
    assert_eq!(outcome(&mut node, 3), BatchOutcome::CannotShare);
}

#[test]
fn poison_report_names_a_position_only_if_known_and_never_all_clients_of_a_shared_batch() {
    let poisoned = |position| BatchOutcome::Poisoned { position, harm: Harm::Stop };
    let (second, in_doubt) = (PoisonCommand::new(name(1), 1), BatchOutcome::InDoubt { nonce: NONCE.into() });
    for (service, is_shared, poison_command, expected) in [
        ("ENDORSED", true, second, poisoned(Some(1))),
        ("ENDORSED", true, PoisonCommand::UNNAMED, in_doubt),
        ("ENDORSED", false, PoisonCommand::UNNAMED, poisoned(None)),
        ("ENDORSED", false, second, poisoned(Some(1))),
        ("PIPELINE", false, second, poisoned(None)),
    ] {
        let (mut node, (listener, address)) = (Node::new(1), listen());
        node.links.forward(batch(1, is_shared, &address));
        let mut server = admit(&listener, &mut node, service);
        server.send(&poison_command.last_bytes());
        drop(server);
        assert_eq!(outcome(&mut node, 1), expected, "{service}, shared: {is_shared}");
    }
}

/// A connection to a server that has answered an endorsed batch. Returns what that server was sent.
fn after_endorsed_batch(node: &mut Node, (listener, address): &(TcpListener, String)) -> (Raw, String) {
    node.links.forward(batch(1, true, address));
    let mut server = admit(listener, node, "ENDORSED");
    let mut endorsed = batch(2, true, address);
    endorsed.tag.iter_mut().for_each(|tag| tag.endorser = Some(0xabc));
    node.links.forward(endorsed);
    let sent = server.until(node, |input| input.ends_with(b"last\r\n"));
    server.send(&delimited("+OK\r\n").repeat(4));
    outcome(node, 2);
    (server, String::from_utf8_lossy(&sent).into_owned())
}

#[test]
fn the_tag_of_an_endorsed_batch_names_its_endorser() {
    let (_, sent) = after_endorsed_batch(&mut Node::new(1), &listen());
    assert!(sent.contains("+!abc\r\n"), "{sent}");
}

#[test]
fn batch_without_a_tag_never_follows_an_endorsed_one() {
    let (mut node, listening) = (Node::new(1), listen());
    let (mut server, _) = after_endorsed_batch(&mut node, &listening);
    node.links.forward(Forward { continues: true, ..request(7, 3, &listening.1) });
    assert_eq!(outcome(&mut node, 3), BatchOutcome::NotSent("there is no connection".into()));
    assert_eq!(server.last_words(&mut node), "");
}
