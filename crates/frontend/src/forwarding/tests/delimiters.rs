//! Tests that the end of each reply is found, on the leader's connections and in its receipts, whatever bytes a command
//! writes.

use super::sharing::shared_tag;
use super::*;
use redisraft_consensus::limits::MAX_ENTRY_BYTES;
use redisraft_model::records::receipts::Logged;
use redisraft_model::replies::errors::OVERSIZED_EFFECTS;
use redisraft_net::{Delimiter, Harm, Tag};

impl Server {
    /// Passes `tag`, if there is one, and then a command through the filter, and executes the command.
    fn receive(&mut self, tag: Option<Tag>, name: &str, effects: u64, reply: &str) -> bool {
        self.arrive(Arrival::default());
        tag.into_iter().for_each(|tag| self.take_tag(tag));
        self.execute(name, effects, reply)
    }

    fn arrive(&mut self, arrival: Arrival) {
        let nodes = &self.forwarding.clone().nodes;
        nodes.check_effects(self);
        assert!(nodes.arrive(self, CLIENT, || arrival));
    }

    /// Delimits the commands that have ended. Returns the unwritten output, with `|` for each delimiter.
    fn delimited(&mut self, is_nested: bool) -> String {
        self.forwarding.clone().nodes.delimit_ended(self, is_nested);
        let delimiter = String::from_utf8_lossy(Delimiter::of(b"nonce").bytes()).into_owned();
        String::from_utf8_lossy(&self.unwritten).replace(&delimiter, "|").replace("\r\n", ";")
    }
}

#[test]
fn each_command_gets_one_delimiter_and_its_receipt_has_the_length_of_its_output() {
    let mut server = Server::greeted(Service::Delimited);
    server.receive(Some(shared_tag(3, 3)), "EVAL", 20, "-ERR a\r\n-b\r\n");
    server.receive(None, "SILENT", 0, "");
    server.receive(None, "INCR", 20, "$9\r\n");
    for _ in 0..2 {
        assert_eq!(server.delimited(false), "-ERR a;-b;||$9;|");
    }
    assert_eq!(server.end_turn(), "1.2.3 3 0 23 $12;-ERR a;-b;;$0;;$4;$9;;\n");
}

#[test]
fn command_without_an_effect_is_logged_only_before_a_write_of_its_batch() {
    for (effects, logged) in
        [([0, 0], ""), ([20, 0], "1.2.3 1 0 a $4;+a;;\n"), ([0, 20], "1.2.3 2 0 14 $4;+a;;$4;+b;;\n")]
    {
        let mut server = Server::greeted(Service::Delimited);
        server.receive(Some(shared_tag(3, 2)), "EVAL", effects[0], "+a\r\n");
        server.receive(None, "EVAL", effects[1], "+b\r\n");
        server.forwarding.clone().nodes.check_effects(&mut server);
        server.offset += 20; // another client writes
        server.delimited(false);
        assert_eq!(server.end_turn(), logged);
        assert!(server.copies.of(SOCKET).is_none());
    }
}

#[test]
fn command_that_waits_counts_as_begun_although_it_has_not_written_yet() {
    for fact in [Fact::IsInCommand(CLIENT), Fact::IsResuming(CLIENT)] {
        let mut server = Server { facts: vec![fact], ..Server::greeted(Service::Delimited) };
        server.receive(Some(shared_tag(3, 1)), "SLOW.WRITE", 0, "");
        server.forwarding.clone().nodes.check_effects(&mut server);
        server.offset += 20;
        assert_eq!(server.end_turn(), "1.2.3 1 0 0 \n");
    }
}

#[test]
fn command_is_not_delimited_while_the_server_may_add_to_its_output() {
    for fact in [Fact::IsInCommand(CLIENT), Fact::IsResuming(CLIENT)] {
        let mut server = Server { facts: vec![fact], ..Server::greeted(Service::Delimited) };
        server.receive(Some(shared_tag(3, 0)), "GET", 0, "");
        assert_eq!(server.delimited(false), "");
        server.arrive(Arrival { is_repeated: true, is_nested: false });
        server.execute("GET", 0, "+a\r\n");
        server.facts.clear();
        assert_eq!(server.delimited(false), "+a;|");
        assert_eq!(
            server.forwarding.nodes.poison_command(CLIENT),
            Some(PoisonCommand::new(shared_tag(3, 0).name, 0))
        );
    }
}

#[test]
fn during_a_slow_script_only_the_commands_that_came_meanwhile_are_delimited() {
    for (is_nested, output) in [(false, "-BUSY;"), (true, "-BUSY;|")] {
        let mut server = Server::greeted(Service::Delimited);
        server.arrive(Arrival { is_repeated: false, is_nested });
        server.execute("GET", 0, "-BUSY\r\n");
        assert_eq!(server.delimited(true), output);
    }
}

#[test]
fn parked_command_is_delimited_however_its_wait_ends() {
    let ends: [fn(&Nodes, &mut Server); 3] = [
        |nodes, server| nodes.wake(server, CLIENT),
        |nodes, server| {
            server.facts.clear();
            nodes.unpark(server, CLIENT)
        },
        |nodes, server| {
            server.facts.clear();
            nodes.unpark_unblocked(server)
        },
    ];
    for end in ends {
        let facts = vec![Fact::IsInCommand(CLIENT)];
        let mut server = Server { facts, ..Server::greeted(Service::Delimited) };
        let nodes = &server.forwarding.clone().nodes;
        server.receive(Some(Tag { is_shared: false, ..shared_tag(3, 0) }), "XREAD", 0, "");
        nodes.park(&mut server, CLIENT, &[b"7-1"]);
        nodes.unpark_unblocked(&mut server);
        assert_eq!(server.delimited(false), "-NOTE 7-1 nonce;|");
        server.unwritten = b"+entry\r\n".to_vec();
        end(nodes, &mut server);
        assert_eq!(server.delimited(false), "+entry;|");
    }
}

#[test]
fn last_output_of_a_closed_connection_is_logged_only_if_it_is_one_whole_reply() {
    for (output, record) in [(":1\r\n", "a $4;:1;;"), ("*2\r\n:1\r\n", "0 "), ("-a\r\n-b\r\n", "0 ")] {
        let mut server = Server::greeted(Service::Delimited);
        server.receive(Some(shared_tag(3, 1)), "INCR", 20, output);
        server.forwarding.clone().forget(&mut server, CLIENT);
        assert_eq!(server.end_turn(), format!("1.2.3 1 0 {record}\n"));
    }
}

#[test]
fn logged_error_of_two_lines_goes_to_its_client_alone() {
    let mut server = Server::shared(&["INCR a", "INCR b", "INCR c"]);
    server.leader = None;
    server.report(BatchOutcome::InDoubt { nonce: "nonce".into() });
    server.learn(vec![server.receipt(2, 0, "$8\r\n-a\r\n-b\r\n\r\n$4\r\n:2\r\n\r\n")]);
    server.leader = Some(3);
    server.learn(vec![Logged::Term(3)]);
    assert_eq!(
        (server.outputs(), server.last_batch()),
        (["-a;-b;", ":2;", ""].map(String::from), vec!["INCR c".into()])
    );
}

#[test]
fn reply_on_a_shared_connection_has_the_whole_output_limit_or_is_cut_off() {
    for is_clogged in [false, true] {
        let mut server = Server { facts: vec![Fact::LimitsOutput], ..Server::greeted(Service::Delimited) };
        assert!(server.receive(Some(shared_tag(3, 0)), "GET", 0, "+long\r\n"));
        server.is_clogged = is_clogged;
        assert_eq!(server.receive(None, "GET", 0, ""), !is_clogged);
        assert_eq!(server.unwritten.is_empty(), !is_clogged);
    }
}

#[test]
fn write_on_a_shared_connection_is_not_begun_once_the_server_would_drop_its_reply() {
    for is_closing in [false, true] {
        let mut server = Server { facts: vec![Fact::LimitsOutput], ..Server::greeted(Service::Delimited) };
        assert!(server.receive(Some(shared_tag(3, 2)), "EVAL", 0, "+long\r\n"));
        server.facts.extend(is_closing.then_some(Fact::IsClosing(CLIENT)));
        assert_eq!(server.receive(None, "INCR", 0, ""), !is_closing);
    }
}

#[test]
fn nothing_is_flushed_within_a_transaction_because_exec_could_not_be_cut_off() {
    let mut server = Server { facts: vec![Fact::LimitsOutput], ..Server::greeted(Service::Delimited) };
    assert!(server.receive(Some(shared_tag(3, 2)), "MULTI", 0, "+OK\r\n"));
    server.is_queuing = true;
    assert!(server.receive(None, "EXEC", 0, "*0\r\n"));
    assert_eq!(server.delimited(false), "+OK;|*0;|");
}

#[test]
fn only_the_command_whose_effects_fit_no_entry_is_reported_as_poison() {
    let mut server = Server::greeted(Service::Delimited);
    for effects in [MAX_ENTRY_BYTES, MAX_ENTRY_BYTES + 1, 0] {
        server.receive((server.offset == 100).then(|| shared_tag(3, 3)), "EVAL", effects as u64, ":1\r\n");
        server.end_turn();
    }
    assert_eq!(server.poisoned, [PoisonCommand::new(shared_tag(3, 3).name, 1).with_oversized_effects()]);

    let mut sender = Server::shared(&["INCR a", "INCR b"]);
    sender.report(BatchOutcome::Poisoned { position: Some(1), harm: Harm::OversizedEffects });
    sender.fail_over(Vec::new());
    assert_eq!(
        (sender.last_batch(), sender.output_of(CLIENT + 1)),
        (vec!["INCR a".into()], format!("-{OVERSIZED_EFFECTS}\r\n"))
    );
}

#[test]
fn too_many_words_count_against_their_command_and_its_transaction_and_no_later_write() {
    let (large, tag) = (MAX_ENTRY_BYTES as u64 / 2, Tag { is_shared: false, ..shared_tag(3, 3) });
    for is_in_transaction in [false, true] {
        let mut server = Server::greeted(Service::Delimited);
        server.take_tag(tag);
        server.is_queuing = is_in_transaction;
        let endless_words = |_| Some(&b"x"[..]);
        server.forwarding.clone().claim(
            &mut server,
            || Some(CLIENT),
            b"INCR",
            endless_words,
            class_of(b"INCR"),
        );
        server.receive(None, if is_in_transaction { "EXEC" } else { "EVAL" }, large, ":1\r\n");
        server.end_turn();
        server.arrive(Arrival::default());
        assert_eq!(server.poisoned.len(), usize::from(is_in_transaction));
    }
}

#[test]
fn command_with_too_many_words_is_not_poison_if_its_effects_are_small() {
    for (effects, poisoned) in [(80 << 20, 0), (100 << 20, 1)] {
        let mut server = Server::greeted(Service::Delimited);
        server.take_tag(Tag { is_shared: false, ..shared_tag(3, 1) });
        let endless_words = |_| Some(&b"x"[..]);
        server.forwarding.clone().claim(
            &mut server,
            || Some(CLIENT),
            b"DEL",
            endless_words,
            class_of(b"DEL"),
        );
        server.offset += effects;
        server.arrive(Arrival::default());
        assert_eq!(server.poisoned.len(), poisoned, "{effects} bytes");
    }
}

#[test]
fn only_a_node_that_has_asked_for_delimiters_gets_them() {
    assert!(Nodes::default().is_empty());
    for (service, output) in [(Service::Pipeline, "+a;"), (Service::Delimited, "+a;|")] {
        let mut server = Server::greeted(service);
        server.receive(Some(shared_tag(3, 0)), "GET", 0, "+a\r\n");
        assert_eq!(server.delimited(false), output);
        let nodes = &server.forwarding.nodes;
        assert_eq!((nodes.is_empty(), nodes.is_delimited(CLIENT)), (false, service == Service::Delimited));
    }
}

#[test]
fn server_is_asked_in_each_turn_until_the_command_has_ended() {
    let mut server = Server { facts: vec![Fact::IsInCommand(CLIENT)], ..Server::greeted(Service::Delimited) };
    server.receive(Some(shared_tag(3, 0)), "GET", 0, "+a\r\n");
    (0..2).for_each(|_| assert_eq!(server.delimited(false), "+a;"));
    server.facts.clear();
    assert_eq!(server.delimited(false), "+a;|");
}

/// Such a server does not count a stored string in a reply, so only a flush shows whether the receipt has room.
#[test]
fn reply_that_may_be_a_stored_string_is_flushed_before_the_next_write_if_the_server_undercounts() {
    for (line, is_flushed) in
        [("INCR a", false), ("SET a b EX 1", false), ("SET a b GET", true), ("LPOP a", true)]
    {
        let mut server =
            Server { facts: vec![Fact::UndercountsBacklog], ..Server::greeted(Service::Delimited) };
        server.take_tag(shared_tag(3, 2));
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let word = |at: usize| words.get(at).copied();
        server.forwarding.clone().claim(&mut server, || Some(CLIENT), words[0], word, Class::Write);
        server.unwritten.extend_from_slice(b"+reply\r\n");
        server.execute("INCR", 20, "");
        assert_eq!(server.unwritten.is_empty(), is_flushed, "{line}");
    }
}

#[test]
fn last_output_of_a_closed_connection_is_not_logged_as_the_reply_of_another_command() {
    // A read follows the write, so the last output is that of the read.
    let mut server = Server::greeted(Service::Delimited);
    server.receive(Some(shared_tag(3, 1)), "INCR", 20, ":1\r\n");
    server.receive(None, "GET", 0, "+read\r\n");
    server.forwarding.clone().forget(&mut server, CLIENT);
    assert_eq!(server.end_turn(), "1.2.3 1 0 a $4;:1;;\n");

    // The server has dropped the first reply with its delimiter, so the last output is that of the second write.
    let mut server = Server::greeted(Service::Delimited);
    server.receive(Some(shared_tag(3, 2)), "INCR", 20, ":1\r\n");
    server.arrive(Arrival::default());
    server.unwritten.clear();
    server.execute("INCR", 20, ":2\r\n");
    server.forwarding.clone().forget(&mut server, CLIENT);
    assert_eq!(server.end_turn(), "1.2.3 2 0 0 \n");
}

#[test]
fn reply_that_is_written_a_turn_late_is_logged_then() {
    let mut server = Server { is_clogged: true, ..Server::greeted(Service::Delimited) };
    server.receive(Some(shared_tag(3, 1)), "INCR", 20, ":1\r\n");
    server.delimited(false);
    assert_eq!(server.end_turn(), "1.2.3 1 0 0 \n");
    assert_eq!(server.end_turn(), "");
    server.is_clogged = false;
    assert_eq!(server.end_turn(), "1.2.3 1 0 a $4;:1;;\n");
}
