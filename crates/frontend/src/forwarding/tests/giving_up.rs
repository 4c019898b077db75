//! Commands that are not sent again: their client has gone, or they may take the next leader down.

use super::receipts::in_doubt;
use super::*;
use crate::forwarding::BRIEF_LOSS;
use redisraft_model::records::receipts::{Logged, Receipt};
use redisraft_model::replies::errors::{LOST_LEADERS, STOPPED_LEADER};
use redisraft_net::Harm;

impl Server {
    /// The leader dies without a poison report and without a receipt, and the next term begins.
    fn lose_leader(&mut self) {
        let next = self.leader.take().unwrap() + 1;
        self.report(in_doubt());
        self.leader = Some(next);
        self.learn(vec![Logged::Term(next)]);
    }

    /// The next term begins before the former leader has said anything. Returns whether its connection is abandoned.
    fn replace_leader(&mut self) -> bool {
        let next = self.leader.unwrap() + 1;
        self.leader = Some(next);
        self.learn(vec![Logged::Term(next)]);
        !std::mem::take(&mut self.abandoned).is_empty()
    }
}

#[test]
fn the_command_of_a_closed_connection_is_not_sent_again() {
    let failures: [fn(&mut Server); 3] = [
        Server::lose_leader,
        |server| server.report(redirected()),
        |server| server.report(BatchOutcome::NotSent("refused".into())),
    ];
    for fail in failures {
        let mut server = Server { has_hung_up: true, ..Server::after(&["INCR a"]) };
        fail(&mut server);
        assert_eq!((server.sent(), server.reason), (vec![1], Some(Disconnect::HungUp)));
    }
}

#[test]
fn a_half_closed_client_is_served_unless_its_command_had_no_leader() {
    for (leader, sent) in [(Some(2), 1), (None, 0)] {
        let mut server = Server { has_hung_up: true, leader, ..Server::after(&[]) };
        server.run("INCR a");
        server.pass(Duration::ZERO);
        server.leader = Some(2);
        server.pass(WAIT / 10);
        assert_eq!(server.sent().len(), sent);
    }
}

#[test]
fn half_closed_client_is_served_after_a_brief_loss_of_the_connection_to_the_same_leader() {
    for (time, sent, reason) in [(BRIEF_LOSS - WAIT / 10, 2, None), (BRIEF_LOSS, 1, Some(Disconnect::HungUp))]
    {
        let mut server = Server { has_hung_up: true, ..Server::after(&["GET a"]) };
        server.pass(time);
        server.report(in_doubt());
        assert_eq!((server.sent().len(), server.reason), (sent, reason));
    }
}

#[test]
fn poison_command_gets_an_error_and_its_client_goes_on() {
    for line in ["GET a", "EVAL x 0", "BRPOP a 0"] {
        let mut server = Server::after(&[line]);
        server.report(BatchOutcome::Poisoned { position: None, harm: Harm::Stop });
        server.lose_leader();
        assert_eq!((server.sent(), server.output()), (vec![1], format!("-{STOPPED_LEADER}\r\n")), "{line}");
        assert!(server.forwarding.sender().scripts().name(HASH.as_bytes()).unwrap().body().is_none());
        server.run("INCR b");
        server.pass(Duration::ZERO);
        assert_eq!(server.sent(), [1, 1]);
    }
}

#[test]
fn poison_write_that_was_committed_gets_its_reply() {
    let mut server = Server::after(&["INCR a", "INCR b"]);
    server.report(BatchOutcome::Poisoned { position: None, harm: Harm::Stop });
    server.fail_over(vec![server.receipt(1, 0, "$4\r\n:1\r\n\r\n")]);
    assert_eq!(server.output(), format!(":1\r\n-{STOPPED_LEADER}\r\n"));
}

#[test]
fn transaction_with_a_poison_command_is_refused_as_a_whole() {
    let mut server = Server::after(&["MULTI", "INCR a", "EXEC"]);
    server.report(BatchOutcome::Poisoned { position: None, harm: Harm::Stop });
    server.lose_leader();
    assert!(server.output().starts_with(&format!("+OK\r\n-{STOPPED_LEADER}\r\n-EXECABORT")));

    let mut server = Server::after(&["MULTI", "INCR a", "EXEC"]);
    server.report(replies(&["+OK\r\n", "+QUEUED\r\n"]));
    server.report(BatchOutcome::Poisoned { position: None, harm: Harm::Stop });
    server.lose_leader();
    assert_eq!(server.output(), format!("+OK\r\n+QUEUED\r\n-{STOPPED_LEADER}\r\n"));
    server.run("INCR b");
    server.pass(Duration::ZERO);
    assert_eq!((server.sent(), server.batches[1].continues), (vec![3, 1], false));
}

#[test]
fn command_is_refused_after_too_many_leaders_die_without_a_poison_report() {
    for (line, leaders) in [("INCR a", 2), ("GET a", 2), ("BRPOP a 0", 10)] {
        let mut server = Server::after(&[line]);
        (0..leaders).for_each(|_| server.lose_leader());
        assert_eq!(
            (server.sent().len(), server.output()),
            (leaders, format!("-{LOST_LEADERS}\r\n")),
            "{line}"
        );
    }
}

#[test]
fn exec_names_the_cause_of_a_refusal_unless_an_earlier_command_has() {
    let output_after_two_failures = |lines: &[&str]| {
        let mut server = Server::after(lines);
        (0..2).for_each(|_| server.lose_leader());
        server.output()
    };
    assert_eq!(
        output_after_two_failures(&["MULTI", "EXEC"]),
        format!("+OK\r\n-EXECABORT Transaction discarded because of: {LOST_LEADERS}\r\n")
    );
    assert_eq!(
        output_after_two_failures(&["MULTI", "INCR a", "EXEC"]),
        format!("+OK\r\n-{LOST_LEADERS}\r\n-EXECABORT Transaction discarded because of previous errors.\r\n")
    );
    assert_eq!(output_after_two_failures(&["MULTI", "DISCARD"]), "+OK\r\n+OK\r\n");
}

#[test]
fn a_command_outlives_any_number_of_hand_overs() {
    for line in ["INCR a", "GET a", "BRPOP a 0"] {
        let mut server = Server::after(&[line]);
        for _ in 0..12 {
            let is_abandoned = server.replace_leader();
            server.report(if is_abandoned { in_doubt() } else { redirected() });
            server.pass(WAIT / 10);
        }
        assert_eq!((server.sent().len(), server.output().as_str()), (13, ""), "{line}");
    }
}

#[test]
fn a_leader_that_exits_after_announcing_a_hand_over_does_not_count_as_failed() {
    let mut server = Server::after(&["INCR a"]);
    for _ in 0..5 {
        let (client, sent) = (server.batches.last().unwrap().number, server.sent().len());
        server.learn(vec![Logged::Receipt(Receipt {
            client,
            number: 0,
            is_last: true,
            ..Receipt::default()
        })]);
        server.lose_leader();
        assert_eq!((server.sent().len(), server.output().as_str()), (sent + 1, ""));
    }
    (0..2).for_each(|_| server.lose_leader());
    assert_eq!((server.sent().len(), server.output()), (7, format!("-{LOST_LEADERS}\r\n")));
}

#[test]
fn a_second_leader_that_vanishes_counts_when_its_connection_times_out() {
    let mut server = Server::after(&["INCR a"]);
    for is_abandoned in [true, false] {
        assert_eq!(server.replace_leader(), is_abandoned);
        server.report(in_doubt());
    }
    assert_eq!((server.sent().len(), server.output()), (2, format!("-{LOST_LEADERS}\r\n")));
}

#[test]
fn a_waiting_worker_outlives_any_number_of_leaders() {
    let mut server = Server::after(&["BRPOP a 0"]);
    for _ in 0..30 {
        server.pass(10 * WAIT);
        server.lose_leader();
    }
    assert_eq!((server.sent().len(), server.output().as_str()), (31, ""));
}

#[test]
fn a_reset_after_one_failover_does_not_count_as_a_second_leader() {
    let mut server = Server::after(&["GET a"]);
    server.lose_leader();
    server.report(in_doubt());
    assert_eq!((server.sent().len(), server.output().as_str()), (3, ""));
}

#[test]
fn slow_connecting_uses_up_the_wait_only_after_the_connection_timeout() {
    let mut server = Server::after(&["INCR a"]);
    for is_refused in [false, true] {
        server.pass(WAIT + WAIT / 10);
        server.report(BatchOutcome::NotSent("reset".into()));
        assert_eq!((server.sent(), server.output().starts_with('-')), (vec![1, 1], is_refused));
    }
}

#[test]
fn a_half_closed_client_keeps_a_write_that_is_sent_back_behind_long_replies() {
    let mut server = Server { has_hung_up: true, ..Server::after(&["GET a", "INCR b"]) };
    server.report(replies(&["+long\r\n"]));
    server.report(BatchOutcome::CutShort);
    assert_eq!((server.sent(), server.reason), (vec![2, 1], None));
    server.report(redirected());
    assert_eq!(server.reason, Some(Disconnect::HungUp), "the leader has another reason now");
}

#[test]
fn command_is_refused_if_the_leader_is_stopped_by_settling_its_script() {
    let mut server = Server::after(&[&format!("EVALSHA {HASH} 0")]);
    server.report(BatchOutcome::Poisoned { position: None, harm: Harm::Stop });
    server.lose_leader();
    assert_eq!((server.sent(), server.output()), (vec![1], format!("-{STOPPED_LEADER}\r\n")));
}

#[test]
fn waiting_client_is_disconnected_before_its_node_loads_a_dataset() {
    for (facts, reason) in [(vec![], None), (vec![Fact::AwaitsDataset], Some(Disconnect::Loading))] {
        let mut server = Server::after(&["INCR a"]);
        server.facts = facts;
        server.forwarding.clone().sender().end_waits(&mut server);
        assert_eq!((server.is_cut_off, server.reason), (reason.is_some(), reason));
    }
}

#[test]
fn change_of_user_disconnects_only_a_client_within_a_transaction() {
    for (line, reason) in [("INCR a", None), ("MULTI", Some(Disconnect::UserChanged))] {
        let mut server = Server::after(&[line]);
        server.forwarding.clone().sender().user_changed(&mut server, CLIENT);
        assert_eq!((server.is_cut_off, server.reason), (reason.is_some(), reason), "{line}");
    }
}
