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

/// Takes a connection as a server that knows none of the `unknown` services, and knows the service `known`.
fn admit(listener: &TcpListener, node: &mut Node, unknown: &[&str], known: &str) -> Raw {
    let mut server = accept_from(listener, node);
    let newer = (known != "ENDORSED").then_some(&"ENDORSED");
    for service in newer.into_iter().chain(unknown) {
        server.until(node, |input| input == command(&["RAFT.FORWARD", service]));
        server.send(b"-ERR wrong number of arguments for 'RAFT.FORWARD' command\r\n");
    }
    server.until(node, |input| input == command(&["RAFT.FORWARD", known]));
    let frame = |reply: &str| {
        if ["DELIMITED", "ENDORSED"].contains(&known) { delimited(reply) } else { reply.into() }
    };
    server.send(format!("${}\r\n{NONCE}\r\n", NONCE.len()).as_bytes());
    server.until(node, |input| input.ends_with(b"\r\n") && input.len() > 64);
    server.send(&frame("+OK\r\n"));
    server.until(node, |input| input.ends_with(b"last\r\n"));
    server
}

#[test]
fn output_up_to_a_delimiter_is_one_reply_and_the_connection_takes_the_next_shared_batch() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(batch(1, true, &address));
    let mut server = admit(&listener, &mut node, &[], "DELIMITED");
    server.send(&[delimited("-a\r\n-b\r\n"), delimited("+OK\r\n")].concat());
    assert_eq!(outcome(&mut node, 1), BatchOutcome::Replies(vec!["-a\r\n-b\r\n".into(), "+OK\r\n".into()]));
    node.links.forward(batch(2, true, &address));
    server.until(&mut node, |input| input.ends_with(b"last\r\n"));
    drop(server);
    assert_eq!(outcome(&mut node, 2), BatchOutcome::InDoubt { nonce: NONCE.into(), is_delimited: true });
}

#[test]
fn batch_gets_no_reply_of_the_shared_batch_behind_it() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(batch(1, true, &address));
    let mut server = admit(&listener, &mut node, &[], "DELIMITED");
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
        let mut server = admit(&listener, &mut node, &[], "DELIMITED");
        server.send(&delimited(""));
        let expected = match is_shared {
            true => BatchOutcome::InDoubt { nonce: NONCE.into(), is_delimited: true },
            false => BatchOutcome::Replies(vec!["".into()]),
        };
        assert_eq!(outcome(&mut node, 1), expected);
    }
}

#[test]
fn shared_batch_is_never_sent_to_a_server_without_delimiters() {
    let (mut node, (listener, address)) = (Node::new(1), listen());
    node.links.forward(batch(1, false, &address));
    let mut first = admit(&listener, &mut node, &["DELIMITED"], "BATCHES");
    first.send(b"+OK\r\n+OK\r\n");
    assert_eq!(outcome(&mut node, 1), BatchOutcome::Replies(vec!["+OK\r\n".into(); 2]));
    node.links.forward(batch(2, false, &address));
    first.until(&mut node, |input| input.ends_with(b"last\r\n"));
    first.send(b"+OK\r\n+OK\r\n");
    outcome(&mut node, 2);

    node.links.forward(batch(3, true, &address));
    assert_eq!(first.last_words(&mut node), "");
    let mut second = accept_from(&listener, &mut node);
    for service in ["ENDORSED", "DELIMITED"] {
        second.until(&mut node, |input| input == command(&["RAFT.FORWARD", service]));
        second.send(b"-ERR wrong number of arguments for 'RAFT.FORWARD' command\r\n");
    }
    assert_eq!(outcome(&mut node, 3), BatchOutcome::CannotShare);
}

#[test]
fn poison_report_names_a_position_only_if_known_and_never_all_clients_of_a_shared_batch() {
    let poisoned = |position| BatchOutcome::Poisoned { position, harm: Harm::Stop };
    let (second, in_doubt) =
        (PoisonCommand::new(name(1), 1), BatchOutcome::InDoubt { nonce: NONCE.into(), is_delimited: true });
    let services = ["DELIMITED", "BATCHES", "RECEIPTS"];
    for (known, is_shared, poison_command, expected) in [
        (0, true, second, poisoned(Some(1))),
        (0, true, PoisonCommand::UNNAMED, in_doubt),
        (0, false, PoisonCommand::UNNAMED, poisoned(None)),
        (1, false, second, poisoned(Some(1))),
        (2, false, second, poisoned(None)),
    ] {
        let (mut node, (listener, address)) = (Node::new(1), listen());
        node.links.forward(batch(1, is_shared, &address));
        let mut server = admit(&listener, &mut node, &services[..known], services[known]);
        server.send(&poison_command.last_bytes());
        drop(server);
        assert_eq!(outcome(&mut node, 1), expected, "{}, shared: {is_shared}", services[known]);
    }
}

/// A connection to a server with this service, which has answered an endorsed batch. Returns what that server was sent.
fn after_endorsed_batch(
    node: &mut Node,
    (listener, address): &(TcpListener, String),
    service: &str,
) -> (Raw, String) {
    node.links.forward(batch(1, true, address));
    let mut server = admit(listener, node, &[], service);
    let mut endorsed = batch(2, true, address);
    endorsed.tag.iter_mut().for_each(|tag| tag.endorser = Some(0xabc));
    node.links.forward(endorsed);
    let sent = server.until(node, |input| input.ends_with(b"last\r\n"));
    server.send(&delimited("+OK\r\n").repeat(4));
    outcome(node, 2);
    (server, String::from_utf8_lossy(&sent).into_owned())
}

#[test]
fn endorser_is_named_only_to_a_server_that_understands_it() {
    for (service, is_named) in [("ENDORSED", true), ("DELIMITED", false)] {
        let (_, sent) = after_endorsed_batch(&mut Node::new(1), &listen(), service);
        assert_eq!(sent.contains("+!abc\r\n"), is_named, "{sent}");
    }
}

#[test]
fn batch_without_a_tag_never_follows_an_endorsed_one() {
    let (mut node, listening) = (Node::new(1), listen());
    let (mut server, _) = after_endorsed_batch(&mut node, &listening, "ENDORSED");
    node.links.forward(Forward { continues: true, ..request(7, 3, &listening.1) });
    assert_eq!(outcome(&mut node, 3), BatchOutcome::NotSent("there is no connection".into()));
    assert_eq!(server.last_words(&mut node), "");
}
