//! Clients that share batches and connections, and what keeps one of them from harming the others.

use super::receipts::{NAME, in_doubt};
use super::*;
use redisraft_model::records::receipts::Logged;
use redisraft_model::replies::errors::STOPPED_LEADER;
use redisraft_net::{BatchName, Harm, ReplySize, Tag};

const OTHER: u64 = CLIENT + 1;
const THIRD: u64 = CLIENT + 2;

impl Server {
    /// A follower whose clients, from [`CLIENT`] on, have each sent these lines in one turn.
    pub(super) fn shared(pipelines: &[&str]) -> Server {
        let mut server = Server::after(&[]);
        (CLIENT..).zip(pipelines).for_each(|(client, lines)| server.run_as(client, lines));
        server.pass(Duration::ZERO);
        server
    }

    fn run_as(&mut self, client: u64, lines: &str) {
        self.caller = client;
        lines.split("; ").for_each(|line| assert_eq!(self.run(line), Some(Route::Taken), "{line}"));
    }

    /// Reports on a batch, and ends the turn at once.
    fn report_on(&mut self, batch: usize, outcome: BatchOutcome) {
        let Forward { client, number, .. } = self.batches[batch];
        self.forwarding.clone().sender().answered(self, Forwarded { client, number, outcome });
        self.pass(Duration::ZERO);
    }

    fn connections(&self) -> Vec<u64> {
        self.batches.iter().map(|batch| batch.client).collect()
    }

    pub(super) fn outputs(&self) -> [String; 3] {
        [CLIENT, OTHER, THIRD].map(|client| self.output_of(client).replace("\r\n", ";"))
    }
}

#[test]
fn clients_of_one_turn_share_a_batch_and_each_gets_its_own_replies() {
    let mut server = Server::shared(&["INCR a", "GET b; INCR b", "MULTI; INCR c; EXEC"]);
    assert_eq!((server.sent(), server.batches[0].tag.unwrap().writes), (vec![6], 6));
    server.report(replies(&[":1\r\n", "+b\r\n"]));
    server.report(replies(&[":2\r\n", "+OK\r\n", "+QUEUED\r\n", "*1\r\n:3\r\n"]));
    assert_eq!(server.outputs(), [":1;", "+b;:2;", "+OK;+QUEUED;*1;:3;"]);
}

#[test]
fn reads_writes_and_scripts_take_separate_connections() {
    let server = Server::shared(&["GET a", "INCR a", "EVAL x 0", "EVAL_RO x 0", "GET b", "INCR b"]);
    assert_eq!((server.sent(), server.connections()), (vec![2, 2, 1, 1], vec![1, 2, 3, 4]));
    let server = Server::shared(&["GET a", "MULTI; GET a; EXEC", "MULTI; INCR a; EXEC", "INCR b"]);
    assert_eq!(server.sent(), [1, 3, 4]);
}

#[test]
fn clients_in_different_databases_share_nothing() {
    let mut server = Server::after(&[]);
    for (client, database) in [(CLIENT, 0), (OTHER, 1), (THIRD, 0)] {
        server.database = database;
        server.run_as(client, "GET a");
    }
    server.pass(Duration::ZERO);
    let databases: Vec<_> = server.batches.iter().map(|batch| batch.forwarded_session.database).collect();
    assert_eq!((server.sent(), databases), (vec![2, 1], vec![0, 1]));
}

#[test]
fn command_that_blocks_keeps_state_or_is_long_has_its_own_connection() {
    let long = format!("SET a {}", "x".repeat(64 << 10));
    for lines in ["BRPOP a 0", "WATCH a", "MULTI; INCR a", "MULTI; INCR a; DISCARD", &long] {
        let server = Server::shared(&["INCR b", lines, "INCR c"]);
        let shared: Vec<_> = server.batches.iter().filter(|batch| batch.is_shared()).collect();
        assert_eq!((shared.len(), shared[0].commands.len()), (1, 2), "{lines:.20}");
        assert_ne!(server.batches[0].client, server.batches[1].client);
    }
}

#[test]
fn batches_follow_each_other_on_one_connection_until_one_stalls() {
    let mut server = Server::after(&[]);
    for (client, time_ms) in (CLIENT..).zip([0, 1, 50, 1, 50, 50]) {
        server.run_as(client, "INCR a");
        server.pass(Duration::from_millis(time_ms));
    }
    assert_eq!(server.connections(), [1, 1, 2, 2, 2, 2]);
}

#[test]
fn thousands_of_clients_need_one_connection() {
    let mut server = Server::after(&[]);
    (1..=2000).for_each(|client| server.run_as(client, "INCR a"));
    (0..2).for_each(|_| server.pass(Duration::from_millis(3)));
    assert_eq!((server.sent().iter().sum::<usize>(), server.connections()), (2000, vec![1; 8]));
}

#[test]
fn busy_node_reads_on_while_commands_keep_coming() {
    let (mut server, mut clients) = (Server::after(&[]), 1..);
    for (arrivals, sent) in [(10, &[][..]), (10, &[]), (0, &[20]), (2, &[20, 2])] {
        clients.by_ref().take(arrivals).for_each(|client| server.run_as(client, "INCR a"));
        server.pass(Duration::ZERO);
        assert_eq!(server.sent(), sent);
    }
}

#[test]
fn writes_wait_briefly_for_a_large_batch_and_reads_do_not() {
    let ends: [fn(&mut Server); 3] = [
        |server| server.pass(Duration::from_millis(3)),
        |server| server.report_on(0, BatchOutcome::CutShort),
        |server| server.run_as(200, "GET a"),
    ];
    for end in ends {
        let mut server = Server::shared(&["INCR a"; 40]);
        server.pass(Duration::ZERO);
        server.run_as(100, "INCR a");
        server.pass(Duration::ZERO);
        assert_eq!(server.sent(), [40]);
        end(&mut server);
        server.pass(Duration::ZERO);
        assert!(server.sent().len() > 1);
    }
}

#[test]
fn first_writes_after_a_large_batch_wait_briefly_for_most_of_its_clients() {
    for (pause_ms, clients, sent) in [(0, 29, &[40][..]), (0, 30, &[40, 30]), (100, 1, &[40, 1])] {
        let mut server = Server::shared(&["INCR a"; 40]);
        server.pass(Duration::ZERO);
        server.report_on(0, replies(&[":1\r\n"; 40]));
        server.pass(Duration::from_millis(pause_ms));
        (100..100 + clients).for_each(|client| server.run_as(client, "INCR a"));
        (0..2).for_each(|_| server.pass(Duration::ZERO));
        assert_eq!(server.sent(), sent);
        server.pass(Duration::from_millis(3));
        assert_eq!(server.sent(), [40, clients as usize]);
    }
}

#[test]
fn leader_of_an_earlier_release_gets_a_connection_for_each_client() {
    let mut server = Server::shared(&["INCR a", "INCR b"]);
    server.report(BatchOutcome::CannotShare);
    assert_eq!((server.sent(), server.connections()), (vec![2, 1, 1], vec![1, 2, 3]));
    assert!(!server.batches[1].is_shared());
    server.leader = Some(3);
    server.run_as(THIRD, "INCR c");
    server.pass(Duration::ZERO);
    assert!(server.batches[3].is_shared(), "the next leader is asked again");
}

#[test]
fn client_that_leaves_is_not_sent_again_and_its_reply_goes_to_nobody() {
    for fails in [false, true] {
        let mut server = Server::shared(&["INCR a", "INCR b"]);
        server.forwarding.clone().forget(&mut server, CLIENT);
        assert_eq!(server.ended, [], "the other client still waits");
        if fails {
            server.fail_over(Vec::new());
            assert_eq!(server.last_batch(), ["INCR b"]);
        }
        server.report(replies(&[":1\r\n", ":2\r\n"][usize::from(fails)..]));
        assert_eq!(server.outputs(), ["", ":2;", ""]);
    }
}

#[test]
fn crash_within_a_batch_gives_each_client_its_part_or_sends_it_again() {
    let mut server = Server::shared(&["INCR a", "INCR b; INCR c", "INCR d"]);
    server.fail_over(vec![server.receipt(2, 0, "$4\r\n:1\r\n\r\n$4\r\n:2\r\n\r\n")]);
    assert_eq!(server.last_batch(), ["INCR c", "INCR d"]);
    server.report(replies(&[":3\r\n", ":4\r\n"]));
    assert_eq!((server.outputs(), server.reason), ([":1;", ":2;:3;", ":4;"].map(String::from), None));
}

#[test]
fn write_without_a_logged_reply_disconnects_only_its_client() {
    let mut server = Server::shared(&["INCR a", "GETDEL long", "INCR c"]);
    server.fail_over(vec![server.receipt(2, 0, "$4\r\n:1\r\n\r\n")]);
    assert_eq!((server.last_batch(), server.reason), (vec!["INCR c".into()], Some(Disconnect::NoReply)));
    server.report(replies(&[":3\r\n"]));
    assert_eq!(server.outputs(), [":1;", "", ":3;"]);
}

#[test]
fn only_the_client_of_the_poison_command_gets_the_error() {
    let mut server = Server::shared(&["INCR a", "INCR b", "INCR c"]);
    server.report(BatchOutcome::Poisoned { position: Some(1), harm: Harm::Stop });
    server.fail_over(Vec::new());
    assert_eq!(server.last_batch(), ["INCR a", "INCR c"]);
    assert_eq!(server.output_of(OTHER), format!("-{STOPPED_LEADER}\r\n"));
}

#[test]
fn clients_stop_sharing_a_connection_that_the_leader_keeps_closing() {
    let mut server = Server::shared(&["GET a", "GET b"]);
    (0..2).for_each(|_| server.report(in_doubt()));
    assert_eq!((server.sent(), server.reason), (vec![2, 2, 1, 1], None));
}

#[test]
fn cut_keeps_the_connection_and_the_client_with_long_replies_stops_sharing() {
    let mut server = Server::shared(&["GET a; INCR a", "INCR b"]);
    server.report_on(0, BatchOutcome::Replies(vec![format!("+{}\r\n", "x".repeat(100_000)).into()]));
    server.report_on(0, BatchOutcome::CutShort);
    assert_eq!((server.sent(), &server.ended), (vec![3, 1, 1], &vec![]));
    assert_eq!([1, 2].map(|at| server.batches[at].is_shared()), [false, true]);
}

#[test]
fn client_that_is_cut_off_again_and_again_stops_sharing() {
    let mut server = Server::shared(&["INCR a"]);
    let is_alone = (0..10).any(|batch| {
        server.report_on(batch, BatchOutcome::CutShort);
        !server.batches[batch + 1].is_shared()
    });
    assert!(is_alone && server.batches[1].is_shared());
}

#[test]
fn closed_client_keeps_its_write_after_a_slow_cut_that_others_have_caused() {
    let mut server = Server { has_hung_up: true, ..Server::shared(&["INCR a"]) };
    server.pass(WAIT / 2);
    server.report_on(0, BatchOutcome::CutShort);
    assert_eq!((server.sent(), server.reason), (vec![1, 1], None));
}

#[test]
fn readers_behind_a_long_reply_move_to_another_connection() {
    let mut server = Server::shared(&["GET long", "GET b"]);
    server.report_on(0, BatchOutcome::Paused { size: ReplySize::Long });
    assert_eq!((server.last_batch(), server.connections()), (vec!["GET b".into()], vec![1, 2]));
    server.report_on(1, replies(&["+new\r\n"]));
    server.report_on(0, replies(&["+long\r\n"]));
    assert_eq!((server.outputs(), server.ended), (["+long;", "+new;", ""].map(String::from), vec![1]));
}

#[test]
fn writer_does_not_wait_for_a_client_that_reads_slowly() {
    let mut server = Server::shared(&["INCR a; GET long; GET long", "INCR b"]);
    server.unwritten = vec![0; 10 << 20];
    let long = BatchOutcome::Replies(vec![":1\r\n".into(), format!("+{}\r\n", "x".repeat(5 << 20)).into()]);
    server.report_on(0, long);
    server.report_on(0, BatchOutcome::Paused { size: ReplySize::Long });
    assert_eq!(server.resumed, [1]);
    server.report_on(0, replies(&["+discarded\r\n", ":2\r\n"]));
    assert!(server.output_of(OTHER) == ":2\r\n" && !server.output().contains("discarded"));
    server.unwritten.clear();
    server.pass(WAIT / 10);
    assert_eq!(server.last_batch(), ["GET long"]);
}

#[test]
fn later_term_ends_a_shared_connection_once() {
    let mut server = Server::shared(&["INCR a"]);
    server.run_as(OTHER, "INCR b");
    server.pass(Duration::ZERO);
    server.learn(vec![Logged::Term(3)]);
    assert_eq!((server.connections(), server.abandoned), (vec![1, 1], vec![1]));
}

pub(super) fn shared_tag(number: u64, writes: usize) -> Tag {
    Tag {
        name: BatchName { number, ..NAME },
        term: 5,
        writes,
        is_shared: true,
        client_address: None,
        endorser: None,
    }
}

#[test]
fn two_batches_in_one_turn_each_get_a_receipt_with_their_own_replies() {
    let mut server = Server::greeted(Service::Delimited);
    server.take_tag(shared_tag(3, 1));
    server.answer("INCR", 20, ":1\r\n");
    server.answer("GET", 0, "+a\r\n");
    server.take_tag(shared_tag(4, 1));
    server.answer("INCR", 20, ":2\r\n");
    assert_eq!(server.end_turn(), "1.2.4 1 0 a $4;:2;;\n1.2.3 1 0 a $4;:1;;\n");
}

#[test]
fn batch_is_cut_while_the_replies_to_the_one_before_cannot_be_written() {
    let mut server = Server { is_clogged: true, ..Server::greeted(Service::Delimited) };
    server.take_tag(shared_tag(3, 0));
    server.answer("GET", 0, "+a\r\n");
    server.take_tag(shared_tag(4, 1));
    assert!(!server.execute("INCR", 0, ""));
    server.is_clogged = false;
    server.take_tag(shared_tag(5, 1));
    server.answer("INCR", 20, ":2\r\n");
    assert_eq!(server.end_turn(), "1.2.5 1 0 a $4;:2;;\n");
}

#[test]
fn write_behind_a_long_read_is_cut_off_and_the_next_batch_runs() {
    let mut server = Server::greeted(Service::Delimited);
    server.take_tag(shared_tag(3, 3));
    assert!(server.execute("LPOP", 20, &format!("+{}\r\n", "x".repeat(leader::LONG_READ_BYTES))));
    assert!(server.execute("INCR", 20, ":1\r\n"), "the reply to a write is logged in any case");
    assert!(server.execute("GET", 0, &"x".repeat(leader::LONG_READ_BYTES)));
    assert!(!server.execute("EXPIRE", 0, "") && !server.execute("GET", 0, ""));
    assert_eq!(server.forwarding.nodes.redirect(CLIENT, &[], None), "LATER nonce");
    server.take_tag(shared_tag(4, 1));
    assert!(server.execute("EXPIRE", 20, ":1\r\n"));
}

#[test]
fn write_is_cut_off_before_it_would_split_the_turn() {
    let mut server = Server::greeted(Service::Delimited);
    server.take_tag(shared_tag(3, 2));
    assert!(server.execute("SET", leader::FULL_TURN_BYTES, "+OK\r\n") && !server.execute("INCR", 0, ""));
    server.end_turn();
    server.take_tag(shared_tag(4, 1));
    assert!(server.execute("INCR", 20, ":1\r\n"));
}

#[test]
fn shared_reads_are_cut_off_behind_megabytes_of_replies() {
    let mut server = Server::greeted(Service::Delimited);
    server.take_tag(shared_tag(3, 0));
    assert!(server.execute("GET", 0, &"x".repeat(leader::SHARED_BACKLOG_BYTES)));
    assert!(!server.execute("GET", 0, ""));
}

#[test]
fn only_a_write_on_a_connection_of_its_own_waits_for_a_pause() {
    let mut server = Server { is_paused: true, ..Server::greeted(Service::Delimited) };
    server.take_tag(shared_tag(3, 2));
    assert!(server.execute("GET", 0, "") && !server.execute("INCR", 0, ""));
    assert_eq!(server.forwarding.nodes.error_if_cut(CLIENT).as_deref(), Some("LATER nonce"));
    server.take_tag(Tag { is_shared: false, ..shared_tag(4, 1) });
    assert!(server.execute("INCR", 0, ""));
}

#[test]
fn slow_script_during_a_cut_ends_the_connection() {
    let mut server = Server::greeted(Service::Delimited);
    server.take_tag(shared_tag(3, 0));
    server.execute("GET", 0, &"x".repeat(leader::SHARED_BACKLOG_BYTES));
    server.execute("GET", 0, "");
    server.forwarding.clone().came_while_busy(&mut server, CLIENT, b"MULTI", Class::Transaction);
    server.take_tag(shared_tag(4, 1));
    assert!(!server.execute("INCR", 0, ""));
}

#[test]
fn shared_batch_never_joins_an_open_transaction() {
    let mut server = Server { is_queuing: true, ..Server::greeted(Service::Delimited) };
    server.take_tag(shared_tag(3, 1));
    assert!(server.is_cut_off && !server.execute("INCR", 0, ""));
}

#[test]
fn leader_names_the_running_command_by_its_position() {
    let mut server = Server::greeted(Service::Delimited);
    server.take_tag(shared_tag(3, 0));
    (0..3).for_each(|_| assert!(server.execute("GET", 0, "")));
    assert_eq!(
        server.forwarding.nodes.poison_command(CLIENT),
        Some(PoisonCommand::new(shared_tag(3, 0).name, 2))
    );
}

#[test]
fn only_a_command_on_a_connection_of_its_own_waits_at_a_fence() {
    for (is_in_transaction, error) in [(false, "LATER nonce"), (true, "MOVED 0 ? nonce")] {
        let mut server = Server::greeted(Service::Delimited);
        server.take_tag(shared_tag(3, 2));
        server.execute("INCR", 0, "");
        assert_eq!(
            server.forwarding.nodes.turn_away_shared(CLIENT, is_in_transaction).as_deref(),
            Some(error)
        );
        assert!(!server.execute("INCR", 0, ""));
    }
    assert_eq!(Server::leading(5, 1).forwarding.nodes.turn_away_shared(CLIENT, false), None);
}
