//! Blocking commands: their deadlines, and `CLIENT UNBLOCK`.

use super::*;
use crate::dispatch::unblock::{Reason, Unblock};

const ADMIN: u64 = 8;
const NIL: &str = "*-1\r\n";

fn note() -> BatchOutcome {
    BatchOutcome::Note(Vec::new())
}

impl Server {
    fn last_sent(&self) -> String {
        let command = self.batches.last().unwrap().commands.last().unwrap();
        String::from_utf8(command::words_of(command).join(&b' ')).unwrap()
    }

    fn unblock(&mut self) -> Option<bool> {
        let request = Unblock { client: CLIENT, reason: Reason::Timeout };
        let result = self.forwarding.clone().sender().unblock(self, ADMIN, request);
        self.pass(Duration::ZERO);
        result
    }

    fn miss_leader(&mut self) {
        self.leader = None;
        self.forwarding.clone().sender().leader_changed(self);
    }
}

#[test]
fn each_leader_gets_the_time_that_is_left_and_never_zero() {
    let mut server = Server::after(&["BRPOP q 5"]);
    assert_eq!(server.last_sent(), "BRPOP q 5");
    for (time, sent) in [(WAIT, "BRPOP q 3.900"), (2 * WAIT, "BRPOP q 1.800"), (2 * WAIT, "BRPOP q 0.001")] {
        server.pass(time);
        server.report(redirected());
        assert_eq!(server.last_sent(), sent);
    }
    assert_eq!(server.output(), "");
}

#[test]
fn a_command_without_a_limit_gets_none() {
    let mut server = Server::after(&["BRPOP q 0"]);
    server.pass(WAIT);
    server.report(redirected());
    assert_eq!((server.sent(), server.last_sent().as_str()), (vec![1, 1], "BRPOP q 0"));
}

#[test]
fn the_time_begins_when_the_earlier_commands_are_answered() {
    let mut server = Server::after(&["INCR a", "XREAD BLOCK 5000 STREAMS s 7"]);
    server.pass(3 * WAIT);
    server.report(replies(&[":1\r\n"]));
    server.report(redirected());
    assert_eq!(server.last_sent(), "XREAD BLOCK 4800 STREAMS s 7");
}

#[test]
fn without_a_leader_only_a_command_that_has_found_nothing_gets_nil() {
    for (has_note, reply) in [(true, NIL), (false, "-CLUSTERDOWN No raft leader\r\n")] {
        let mut server = Server::after(&["BRPOP q 0.5"]);
        server.miss_leader();
        server.report(if has_note { note() } else { replies(&[]) });
        server.report(redirected());
        assert_eq!(server.output(), "");
        server.pass(WAIT / 2);
        assert_eq!(server.output().is_empty(), !has_note);
        server.pass(WAIT);
        assert_eq!(server.output(), reply);
    }
}

#[test]
fn a_known_leader_gets_one_try_after_the_deadline() {
    let mut server = Server::after(&["BRPOP q 1"]);
    server.report(note());
    server.pass(WAIT);
    server.report(redirected());
    assert_eq!((server.sent(), server.output().as_str()), (vec![1, 1], ""));
    server.report(redirected());
    assert_eq!((server.sent(), server.output().as_str()), (vec![1, 1], NIL));
}

#[test]
fn a_read_times_out_at_a_vanished_leader_and_a_pop_awaits_its_outcome() {
    for (line, reply) in [("XREAD BLOCK 1000 STREAMS s 7", NIL), ("BRPOP q 1", "")] {
        let mut server = Server::after(&[line]);
        server.report(note());
        server.miss_leader();
        server.pass(WAIT / 2);
        assert_eq!(server.output(), "");
        server.pass(WAIT / 2);
        assert_eq!((server.output().as_str(), server.ended.len()), (reply, usize::from(reply == NIL)));
    }
}

#[test]
fn an_overdue_read_that_cannot_get_nil_stops_waiting_at_a_vanished_leader() {
    let mut server = Server::after(&["XREAD BLOCK 3000 STREAMS s 7"]);
    server.miss_leader();
    server.pass(2 * WAIT);
    assert_eq!(server.output(), "");
    (0..2).for_each(|_| server.pass(WAIT));
    assert_eq!(server.output(), "-CLUSTERDOWN No raft leader\r\n");
}

#[test]
fn a_pop_that_should_have_ended_at_a_vanished_leader_disconnects_its_client() {
    // The leader is awaited for 10 s and `WAIT`, and the reply at the deadline for `WAIT`.
    for (line, is_unblocked, end_s) in
        [("BRPOP q 1", false, 11), ("BRPOP q 30", false, 31), ("BRPOP q 0", true, 11)]
    {
        let mut server = Server::after(&[line]);
        server.report(note());
        server.now = Duration::ZERO;
        server.miss_leader();
        is_unblocked.then(|| server.unblock());
        server.pass(Duration::from_secs(end_s) - WAIT / 10);
        assert!(!server.is_cut_off, "{line}");
        server.pass(WAIT / 10);
        assert_eq!((server.reason, server.output().as_str()), (Some(Disconnect::TimedOut), ""), "{line}");
        assert_eq!((server.is_cut_off, server.ended.len()), (true, 1));
        assert_eq!(server.output_of(ADMIN), if is_unblocked { ":0\r\n" } else { "" });
    }
}

#[test]
fn a_command_without_a_timeout_outlasts_a_vanished_leader() {
    for line in ["BRPOP q 0", "XREAD BLOCK 0 STREAMS s 7"] {
        let mut server = Server::after(&[line]);
        server.miss_leader();
        server.pass(1000 * WAIT);
        server.report(replies(&["job"]));
        assert_eq!((server.output().as_str(), server.is_cut_off), ("job", false));
    }
}

#[test]
fn an_unblocked_pop_gets_nil_only_if_it_has_taken_nothing() {
    for (outcome, reply, result) in [(redirected(), NIL, ":1\r\n"), (replies(&["job"]), "job", ":0\r\n")] {
        let mut server = Server::after(&["BRPOP q 0"]);
        assert_eq!([server.unblock(), server.unblock()], [None, Some(false)]);
        server.pass(WAIT);
        assert_eq!([server.output(), server.output_of(ADMIN)], ["", ""]);
        server.report(outcome);
        assert_eq!([server.output(), server.output_of(ADMIN)], [reply, result]);
        assert_eq!(server.sent(), [1]);
    }
}

#[test]
fn a_read_is_unblocked_at_once_but_behind_the_earlier_replies() {
    let mut server = Server::after(&["INCR a", "XREAD BLOCK 0 STREAMS s 7"]);
    assert_eq!((server.unblock(), server.output().as_str()), (None, ""));
    server.report(replies(&[":5\r\n"]));
    assert_eq!([server.output(), server.output_of(ADMIN)], [":5\r\n*-1\r\n", ":1\r\n"]);
}

#[test]
fn the_caller_of_unblock_is_answered_when_the_client_leaves_or_the_role_changes() {
    for (is_gone, result) in [(true, ":0\r\n"), (false, ":1\r\n")] {
        let mut server = Server::after(&["BRPOP q 0"]);
        server.unblock();
        match is_gone {
            true => server.forwarding.clone().forget(&mut server, CLIENT),
            false => server.forwarding.clone().sender().end_waits(&mut server),
        }
        server.pass(Duration::ZERO);
        assert_eq!(server.output_of(ADMIN), result);
    }
}
