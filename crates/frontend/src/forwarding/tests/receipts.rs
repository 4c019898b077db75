//! Both ends of a receipt, and transactions that outlive a leader.

use super::*;
use crate::command_table::Step;
use crate::forwarding::command::words_of;
use crate::{clients, gate};
use redisraft_model::records::receipts::{Logged, Receipt};
use redisraft_net::{BatchName, Tag};

pub(super) fn in_doubt() -> BatchOutcome {
    BatchOutcome::InDoubt { nonce: "nonce".into() }
}

fn note(word: &'static str) -> BatchOutcome {
    BatchOutcome::Note(vec![word.into()])
}

fn delimited(reply: &str) -> Vec<u8> {
    [reply.as_bytes(), redisraft_net::Delimiter::of(b"nonce").bytes()].concat()
}

impl Server {
    pub(super) fn learn(&mut self, logged: Vec<Logged>) {
        self.forwarding.clone().sender().logged(self, logged);
        self.pass(Duration::ZERO);
    }

    fn first_name(&self) -> BatchName {
        self.batches[0].tag.unwrap().name.on(b"nonce")
    }

    /// A receipt for the first batch.
    pub(super) fn receipt(&self, begun: usize, offset: usize, output: &'static str) -> Logged {
        let number = self.first_name().number;
        Logged::Receipt(Receipt { client: 1, number, begun, offset, output: output.into(), is_last: false })
    }

    /// The leader dies with the first batch. Node 3 leads next, with this in the log.
    pub(super) fn fail_over(&mut self, logged: Vec<Logged>) {
        self.leader = None;
        self.report(in_doubt());
        self.learn(logged);
        self.leader = Some(3);
        self.learn(vec![Logged::Term(3)]);
    }

    pub(super) fn last_batch(&self) -> Vec<String> {
        let commands = self.batches.last().unwrap().commands.iter();
        commands.map(|command| String::from_utf8(words_of(command).join(&b' ')).unwrap()).collect()
    }
}

#[test]
fn a_command_with_a_receipt_gets_its_reply_and_one_without_is_sent_again() {
    let mut server = Server::after(&["INCR a", "GET a", "INCR b", "INCR c"]);
    server.report(replies(&[":1\r\n"]));
    server.fail_over(vec![
        server.receipt(1, 0, "$4\r\n:1\r\n\r\n"),
        server.receipt(3, 10, "$4\r\n+1\r\n\r\n$4\r\n:2\r\n\r\n"),
    ]);
    assert_eq!(server.last_batch(), ["INCR c"]);
    server.report(replies(&[":3\r\n"]));
    assert_eq!((server.output().as_str(), server.reason), (":1\r\n+1\r\n:2\r\n:3\r\n", None));
}

#[test]
fn nothing_is_sent_again_before_the_log_is_final() {
    let mut server = Server::after(&["INCR a"]);
    server.learn(vec![Logged::Term(2)]);
    server.leader = Some(3);
    server.report(in_doubt());
    server.pass(WAIT);
    assert_eq!((server.sent(), server.is_cut_off), (vec![1], false));
    server.learn(vec![server.receipt(1, 0, "$4\r\n:1\r\n\r\n"), Logged::Term(3)]);
    assert_eq!((server.sent(), server.output().as_str()), (vec![1], ":1\r\n"));
}

#[test]
fn a_receipt_of_an_earlier_batch_answers_nothing() {
    let mut server = Server::after(&["INCR a"]);
    server.report(replies(&[":1\r\n"]));
    server.run("INCR b");
    server.pass(Duration::ZERO);
    server.fail_over(vec![server.receipt(1, 0, "$4\r\n:1\r\n\r\n")]);
    assert_eq!((server.sent(), server.output().as_str()), (vec![1, 1, 1], ":1\r\n"));
}

#[test]
fn a_receipt_of_a_cloned_gateway_answers_nothing() {
    // The clone has a connection of its own, or has inherited this one and sends a microsecond later.
    for (nonce, delay_us) in [("other", 0), ("nonce", 1)] {
        let [mut server, clone] = [0, delay_us].map(|delay_us| {
            let mut server = Server::after(&[]);
            server.run("LPOP jobs");
            server.pass(Duration::from_micros(delay_us));
            server
        });
        let number = clone.batches[0].tag.unwrap().on(nonce.as_bytes()).name.number;
        let output = "+theirs\r\n".into();
        let foreign = Receipt { client: 1, number, begun: 1, output, ..Receipt::default() };
        server.fail_over(vec![Logged::Receipt(foreign), server.receipt(1, 0, "$7\r\n+ours\r\n\r\n")]);
        assert_eq!(server.output(), "+ours\r\n", "{nonce}");
    }
}

#[test]
fn a_write_whose_receipt_may_be_missing_is_never_sent_again() {
    let split = |turn, is_over| Logged::Split { turn, is_over };
    let first = Server::after(&["INCR a"]);
    for (logged, reason) in [
        (vec![first.receipt(1, 0, "")], Some(Disconnect::NoReply)),
        (vec![first.receipt(1, 10, "$4\r\n:1\r\n\r\n")], Some(Disconnect::Gap)),
        (vec![Logged::Gap], Some(Disconnect::Gap)),
        (vec![split(5, false)], Some(Disconnect::Gap)),
        (vec![split(5, false), split(9, false), split(9, true)], Some(Disconnect::Gap)),
        (vec![split(5, false), split(5, false), split(5, true)], None),
        (vec![first.receipt(1, 0, "$18\r\n-MOVED 0 ? nonce\r\n\r\n")], None),
    ] {
        let mut server = Server::after(&["INCR a"]);
        server.fail_over(logged.clone());
        let sent = if reason.is_some() { 1 } else { 2 };
        assert_eq!(
            (server.reason, server.sent().len(), server.output()),
            (reason, sent, "".into()),
            "{logged:?}"
        );
    }
}

#[test]
fn a_read_is_sent_again_at_once_but_not_for_ever() {
    let mut server = Server::after(&["GET a"]);
    (0..4).for_each(|_| server.report(in_doubt()));
    assert_eq!((server.sent().len(), server.reason), (4, Some(Disconnect::Repeated)));
}

#[test]
fn a_leader_that_stays_must_close_the_connection_first() {
    let mut server = Server::after(&["INCR a"]);
    server.report(in_doubt());
    let closing = [format!("RAFT.FORWARD CLOSE nonce 0.1.{:x}", server.first_name().number)];
    assert_eq!(server.last_batch(), closing);
    server.report(replies(&["+OK\r\n"]));
    assert_eq!(server.last_batch(), closing, "only the log counts");
    server.learn(vec![Logged::Receipt(Receipt {
        client: 1,
        number: server.first_name().number,
        is_last: true,
        ..Receipt::default()
    })]);
    assert_eq!(server.last_batch(), ["INCR a"]);
}

#[test]
fn a_later_term_ends_the_wait_for_a_silent_leader() {
    let mut server = Server::after(&["INCR a"]);
    server.learn(vec![Logged::Term(2)]);
    assert_eq!(server.abandoned, []);
    server.learn(vec![Logged::Term(3)]);
    assert_eq!(server.abandoned, [server.batches[0].client]);
}

#[test]
fn a_former_leader_is_awaited_for_a_reply_that_the_log_lacks() {
    let mut server = Server::after(&["INCR a"]);
    server.learn(vec![server.receipt(1, 0, ""), Logged::Term(3)]);
    assert_eq!(server.abandoned, []);
    server.report(replies(&[":1\r\n"]));
    assert_eq!((server.output().as_str(), server.is_cut_off), (":1\r\n", false));

    let mut server = Server::after(&["INCR a"]);
    server.learn(vec![server.receipt(1, 0, "$4\r\n:1\r\n\r\n"), Logged::Term(3)]);
    assert_eq!(server.abandoned, [server.batches[0].client]);
}

#[test]
fn in_doubt_batch_that_no_leader_resolves_disconnects_the_client_without_an_error() {
    let mut server = Server::after(&["INCR a"]);
    server.leader = None;
    server.report(in_doubt());
    server.pass(10 * WAIT);
    assert_eq!(server.reason, None);
    server.pass(WAIT);
    assert_eq!((server.reason, server.output().as_str()), (Some(Disconnect::TimedOut), ""));
}

#[test]
fn a_node_that_has_joined_again_does_not_wait_for_its_former_receipts() {
    let mut server = Server::after(&["INCR a"]);
    server.leader = None;
    server.report(in_doubt());
    server.receipts.set_origin(server.receipts.origin() + 1);
    server.pass(Duration::ZERO);
    assert_eq!((server.reason, server.output().as_str()), (Some(Disconnect::Gap), ""));
    assert_eq!(server.batches.len(), 1, "the write may have been executed");
}

#[test]
fn xread_keeps_its_place_when_its_leader_dies() {
    let mut server = Server::after(&["XREAD BLOCK 0 STREAMS s $"]);
    server.report(note("7-1"));
    server.fail_over(Vec::new());
    assert_eq!(server.last_batch(), ["XREAD BLOCK 0 STREAMS s 7-1"]);
}

#[test]
fn a_transaction_is_begun_again_at_each_next_leader_once_its_watch_is_checked() {
    let mut server = Server::after(&["WATCH a b", "GET a", "MULTI", "INCR a", "INCR b"]);
    server.report(note("40"));
    server.report(replies(&["+OK\r\n", "+1\r\n", "+OK\r\n", "+QUEUED\r\n", "-OOM\r\n"]));
    server.leader = Some(3);
    server.run("EXEC");
    server.pass(Duration::ZERO);
    for is_last in [false, true] {
        assert_eq!(server.last_batch(), ["WATCH a b", "RAFT.FORWARD WATCHED SINCE 40 a b"]);
        server.report(note("50"));
        server.report(replies(&["+OK\r\n", "+OK\r\n"]));
        assert_eq!(server.last_batch(), ["MULTI", "INCR a", "RAFT.SPOILED-TRANSACTION", "EXEC"]);
        server.report(replies(&["+OK\r\n"]));
        server.report(if is_last {
            replies(&["+QUEUED\r\n", "-ERR\r\n", "-EXECABORT\r\n"])
        } else {
            redirected()
        });
    }
    assert_eq!(server.output(), "+OK\r\n+1\r\n+OK\r\n+QUEUED\r\n-OOM\r\n-EXECABORT\r\n");
}

#[test]
fn a_transaction_does_not_go_on_if_its_watch_cannot_be_checked() {
    let mut server = Server::after(&["WATCH a", "MULTI", "INCR a", "EXEC"]);
    server.report(note("40"));
    server.report(replies(&["+OK\r\n"]));
    server.report(redirected());
    server.report(replies(&["+OK\r\n", "-ERR wrong number of arguments\r\n"]));
    assert_eq!((server.sent(), server.reason), (vec![4, 2], Some(Disconnect::Transaction)));
}

#[test]
fn the_transaction_of_a_leaders_own_client_goes_on_at_the_next_leader() {
    let changed = format!("RAFT.FORWARD WATCHED SINCE {} a", u64::MAX);
    for (description, check, rest) in [
        ((Some(1), false), "RAFT.FORWARD WATCHED SINCE 40 a", &["MULTI", "INCR a", "EXEC"][..]),
        (
            (Some(0), false),
            "RAFT.FORWARD WATCHED SINCE 40 a",
            &["MULTI", "INCR a", "RAFT.SPOILED-TRANSACTION", "EXEC"],
        ),
        ((Some(0), true), &changed, &["MULTI", "INCR a", "EXEC"]),
    ] {
        let mut server = Server { description: Some(description), ..Server::after(&[]) };
        let (forwarding, mut record) = (server.forwarding.clone(), clients::Client::default());
        for line in ["WATCH a", "GET a", "MULTI", "INCR a"] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let known = Known { class: class_of(words[0]), step: Step::of(words[0]), ..Known::UNKNOWN };
            forwarding.local.note((CLIENT, &record), &known, words.into_iter(), Some(40));
            record.runs(known.step);
        }
        forwarding.adopt_transactions(&mut server);
        assert_eq!(server.run("EXEC"), Some(Route::Taken));
        server.pass(Duration::ZERO);
        assert_eq!(server.last_batch(), ["WATCH a", check]);
        server.report(replies(&["+OK\r\n", "+OK\r\n"]));
        assert_eq!(server.last_batch(), rest);
    }
}

pub(super) const NAME: BatchName = BatchName { origin: 1, client: 2, number: 3 };

/// The node that executes.
impl Server {
    /// The leader of term 5, to which a batch for `term` comes.
    pub(super) fn leading(term: u64, writes: usize) -> Server {
        let mut server = Server::greeted(Service::Delimited);
        server.take_tag(Tag {
            name: NAME,
            term,
            writes,
            is_shared: false,
            client_address: None,
            endorser: None,
        });
        server
    }

    pub(super) fn greeted(service: Service) -> Server {
        let server = Server { admits: Admits::All, ..Server::after(&[]) };
        server.receipts.begin_leading(5);
        server.forwarding.nodes.greet(CLIENT, "nonce", service);
        server.forwarding.nodes.admit(CLIENT, Default::default(), false);
        server
    }

    pub(super) fn take_tag(&mut self, tag: Tag) {
        let client = gate::Client { id: CLIENT, socket: SOCKET };
        assert!(self.forwarding.clone().nodes.take_tag(self, client, &tag.encode()));
    }

    /// The command adds so many bytes to the stream, and has this reply. Returns whether the server may run it.
    pub(super) fn execute(&mut self, name: &str, effects: u64, reply: &str) -> bool {
        let (forwarding, name) = (self.forwarding.clone(), name.as_bytes());
        forwarding.claim(self, || Some(CLIENT), name, |_| None, class_of(name));
        self.offset += effects;
        self.unwritten.extend_from_slice(reply.as_bytes());
        !forwarding.nodes.is_barred(CLIENT)
    }

    /// Executes a command, and puts a delimiter behind its reply.
    pub(super) fn answer(&mut self, name: &str, effects: u64, reply: &str) {
        self.execute(name, effects, "");
        self.unwritten.extend(delimited(reply));
    }

    /// Ends a turn, and returns its records.
    pub(super) fn end_turn(&mut self) -> String {
        self.forwarding.clone().nodes.end_turn(self);
        std::mem::take(&mut self.logged).concat().replace("raft receipts ", "")
    }
}

#[test]
fn a_hand_over_is_announced_only_for_unshared_batches() {
    let record = format!("{:x}.{:x}.0 closed\n", NAME.origin, NAME.client);
    for (is_shared, logged) in [(false, &record[..]), (true, "")] {
        let mut server = Server::greeted(Service::Delimited);
        server.take_tag(Tag {
            name: NAME,
            term: 5,
            writes: 0,
            is_shared,
            client_address: None,
            endorser: None,
        });
        server.answer("GET", 0, "+a\r\n");
        server.forwarding.nodes.announce_hand_over(&server);
        assert_eq!(server.end_turn(), logged);
    }
}

#[test]
fn the_replies_before_a_write_are_logged_with_it_and_those_after_it_are_not() {
    let mut server = Server::leading(5, 3);
    server.answer("GET", 0, "+a\r\n");
    server.answer("SETNX", 0, ":0\r\n");
    assert_eq!(server.end_turn(), "");
    server.answer("INCR", 20, ":1\r\n");
    server.answer("GET", 0, "+b\r\n");
    assert_eq!(server.end_turn(), "1.2.3 3 0 1e $4;+a;;$4;:0;;$4;:1;;\n");
    assert!(server.receipts.are_given() && server.copies.of(SOCKET).is_none());
}

#[test]
fn a_pop_counts_as_begun_only_when_it_has_been_served() {
    let mut server = Server::leading(5, 2);
    let nodes = &server.forwarding.clone().nodes;
    server.answer("INCR", 20, ":1\r\n");
    server.execute("BRPOP", 0, "");
    nodes.park(&mut server, CLIENT, &[]);
    assert_eq!(server.end_turn(), "1.2.3 1 0 a $4;:1;;\n");
    server.offset += 20;
    assert_eq!(server.end_turn(), "");
    server.unwritten = delimited("+job\r\n");
    nodes.wake(&mut server, CLIENT);
    assert_eq!(server.end_turn(), "1.2.3 2 a c $6;+job;;\n");
}

#[test]
fn a_command_without_a_reply_counts_as_begun_whenever_it_may_have_written() {
    let mut server = Server::leading(5, 1);
    server.execute("SLOW.WRITE", 0, "");
    assert_eq!(server.end_turn(), "");
    server.offset += 20;
    assert_eq!(server.end_turn(), "1.2.3 1 0 0 \n");
    let mut server = Server::leading(5, 1);
    server.execute("SLOW.WRITE", 0, "");
    server.forwarding.clone().forget(&mut server, CLIENT);
    assert_eq!(server.end_turn(), "1.2.3 1 0 0 \n", "its thread may write when the client is gone");
}

#[test]
fn a_batch_is_executed_only_in_its_term_and_within_one_leadership() {
    assert!(!Server::leading(3, 1).execute("INCR", 0, ""));
    let mut server = Server::leading(5, 2);
    assert!(server.execute("INCR", 0, ""));
    server.forwarding.clone().begin_leading(&mut server);
    assert!(!server.execute("INCR", 0, ""));
}

#[test]
fn replies_that_a_broken_connection_has_left_unwritten_are_logged() {
    let mut server = Server::leading(5, 1);
    server.answer("PUBLISH", 20, ":1\r\n");
    server.forwarding.clone().forget(&mut server, CLIENT);
    assert_eq!(server.end_turn(), "1.2.3 1 0 a $4;:1;;\n");
}

#[test]
fn a_write_behind_long_replies_is_sent_back() {
    for name in ["INCR", "MULTI", "PUBLISH"] {
        let mut server = Server::leading(5, 4);
        assert!(server.execute("GET", 0, &"x".repeat(leader::LONG_BATCH_BYTES)));
        assert!(server.execute("GET", 0, "") && !server.execute(name, 0, ""));
    }
}

#[test]
fn a_closing_follows_the_last_receipt_of_its_connection() {
    let mut server = Server::leading(5, 2);
    server.answer("INCR", 20, ":1\r\n");
    server.forwarding.clone().nodes.close(&mut server, b"nonce", NAME);
    assert!(server.is_cut_off && !server.execute("INCR", 0, ""));
    assert_eq!(server.end_turn(), "1.2.3 1 0 a $4;:1;;\n1.2.3 closed\n");
}
