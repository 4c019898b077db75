//! The invariants, on a server that records what it is told.

mod delimiters;
mod endorsements;
mod giving_up;
mod receipts;
mod sharing;
mod waits;

use super::command::encode;
use super::*;
use crate::command_table::CommandTable;
use crate::dispatch::timeouts::Timeout;
use crate::gate::Admits;
use redisraft_model::bridge::ToLinks;
use redisraft_model::bridge::pairing::SharedPairing;
use redisraft_model::bridge::receipts::SharedReceipts;
use redisraft_model::status::{MemberStatus, State, Status};
use redisraft_net::{BatchOutcome, Forward, Forwarded, ForwardedSession, PoisonCommand};
use redisraft_resp::Reply;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const CLIENT: u64 = 7;
const SOCKET: i32 = 70;
const WAIT: Duration = Duration::from_secs(1);

struct Server {
    forwarding: Rc<Forwarding<Server>>,
    now: Duration,
    leader: Option<u64>,
    admits: Admits,
    database: i32,
    /// The client whose command runs.
    caller: u64,
    /// The pieces of all clients' output. A placeholder is an index of this.
    output: Vec<(u64, Vec<u8>)>,
    batches: Vec<Forward>,
    /// The connections that were closed.
    ended: Vec<u64>,
    is_cut_off: bool,
    is_busy: bool,
    is_paused: bool,
    is_queuing: bool,
    /// A flush writes nothing.
    is_clogged: bool,
    is_removed: bool,
    tracks: bool,
    has_sentinel_clients: bool,
    has_hung_up: bool,
    /// The last barrier that was asked for, and the last that was passed.
    barriers: (u64, u64),
    receipts: SharedReceipts,
    pairing: SharedPairing,
    /// Whether each tag that it has taken as a leader was endorsed.
    endorsed: Vec<bool>,
    copies: OutputCopies,
    /// The connections that were given up for a later term.
    abandoned: Vec<u64>,
    resumed: Vec<u64>,
    reason: Option<Disconnect>,
    /// As a leader: the end of its stream, the replies that it has not written, and the receipts that it has logged.
    offset: u64,
    unwritten: Vec<u8>,
    logged: Vec<String>,
    description: Option<(Option<usize>, bool)>,
    /// `Host::is` answers `true` for these facts too.
    facts: Vec<Fact>,
    /// The poison commands that this server has reported as a leader.
    poisoned: Vec<PoisonCommand>,
}

impl Handles for Server {
    type Placeholder = usize;
    type Blocked = ();
    type User = ();

    fn takes_reply(_: &usize) -> bool {
        true
    }
}

impl Host<Server> for Server {
    fn now(&self) -> Duration {
        self.now
    }

    fn connection_timeout(&self) -> Duration {
        2 * WAIT
    }

    fn leader_wait(&self) -> Duration {
        WAIT
    }

    fn status(&self) -> Arc<Status> {
        let (leader_id, leader_addr) = (self.leader, self.leader.map(|id| format!("host:{id}")));
        let members = (1..=3).map(|id| MemberStatus { id, ..MemberStatus::default() }).collect();
        let mut status =
            Status { state: State::Up, node_id: 1, leader_id, leader_addr, members, ..Status::default() };
        (status.term, status.log.lag_ms) = (self.leader.unwrap_or(0), Some(0));
        if self.is_removed {
            (status.state, status.leader_id) = (State::Removed, None);
        }
        Arc::new(status)
    }

    fn admits(&self) -> Admits {
        self.admits
    }

    fn is(&self, fact: Fact) -> bool {
        use Fact::{CanWait, IsConnected, IsMember, KnowsSenders, Proxies, ShowsSenders};
        matches!(fact, IsMember | Proxies | ShowsSenders | KnowsSenders | CanWait | IsConnected(_))
            || fact == Fact::HasReplies(CLIENT) && !self.unwritten.is_empty()
            || self.facts.contains(&fact)
            || fact == Fact::IsBusy && self.is_busy
            || fact == Fact::IsPaused && self.is_paused
            || fact == Fact::IsQueuing(CLIENT) && self.is_queuing
            || fact == Fact::IsRemoved && self.is_removed
            || fact == Fact::HasSentinelClients && self.has_sentinel_clients
            || fact == Fact::HasHungUp(CLIENT) && self.has_hung_up
            || matches!(fact, Fact::Tracks(_) | Fact::Caches(_) | Fact::HasTrackers) && self.tracks
    }

    fn carry_out(&mut self, effect: Effect<Server>) {
        match effect {
            Effect::TellRaft(ToLinks::Forward(batch)) => self.batches.push(batch),
            Effect::TellRaft(ToLinks::EndForward { client }) => self.ended.push(client),
            Effect::TellRaft(ToLinks::Abandon { client }) => self.abandoned.push(client),
            Effect::TellRaft(ToLinks::Resume { client }) => self.resumed.push(client),
            Effect::BeginForwarded { is_endorsed, .. } => self.endorsed.push(is_endorsed),
            Effect::Explain(_, reason) => self.reason = Some(reason),
            Effect::Log(word) => self.logged.push(String::from_utf8_lossy(word).replace("\r\n", ";")),
            Effect::Flush(_) if !self.is_clogged => {
                let bytes = std::mem::take(&mut self.unwritten);
                if let Some(copy) = self.copies.of(SOCKET) {
                    self.copies.add(SOCKET, copy, [&bytes[..]].into_iter(), bytes.len());
                }
            }
            Effect::Fill(index, reply) => self.output[index].1.extend_from_slice(reply),
            Effect::ReportPoison(_, poison_command) => self.poisoned.push(poison_command),
            Effect::Append(id, bytes) if self.admits.is_open() && self.batches.is_empty() && id == CLIENT => {
                self.unwritten.extend_from_slice(bytes)
            }
            Effect::Append(id, reply) => self.output.push((id, reply.to_vec())),
            Effect::Track(id, key) => self.output.push((id, [b"track ", key, b";"].concat())),
            Effect::Invalidate(id, key) => self.output.push((id, [b"drop ", key, b";"].concat())),
            Effect::InvalidateAll(id) if self.tracks => self.output.push((id, b"drop all;".to_vec())),
            Effect::CutOff(_) | Effect::DisconnectLater(_) => self.is_cut_off = true,
            _ => {}
        }
    }

    fn receipts(&self) -> &SharedReceipts {
        &self.receipts
    }

    fn pairing(&self) -> &SharedPairing {
        &self.pairing
    }

    fn copies(&self) -> &OutputCopies {
        &self.copies
    }

    fn address_of(&self, _: u64) -> Option<std::net::SocketAddr> {
        None
    }

    fn stream_offset(&self) -> u64 {
        self.offset
    }

    fn describe(&self, _: u64) -> Option<Description> {
        let (queued, is_dirty) = self.description?;
        Some(Description { forwarded_session: self.forwarded_session(), queued, is_dirty })
    }

    fn reserve(&mut self, id: u64) -> usize {
        self.output.push((id, Vec::new()));
        self.output.len() - 1
    }

    fn reserve_before(&mut self, index: &usize) -> Option<usize> {
        Some(*index)
    }

    fn backlog(&self, _: u64) -> usize {
        self.unwritten.len()
    }

    fn bytes_in_socket(&self, _: u64) -> usize {
        0
    }

    fn slot_of(&self, _: &[&[u8]]) -> u16 {
        5
    }

    fn keys(&self, words: &[&[u8]]) -> Vec<Vec<u8>> {
        vec![words[1].to_vec()]
    }

    fn ask_for_barrier(&mut self) -> Option<u64> {
        self.barriers.0 += 1;
        Some(self.barriers.0)
    }

    fn last_barrier(&self) -> u64 {
        self.barriers.1
    }

    fn blocks(&self, _: &[&[u8]]) -> bool {
        true
    }

    fn timeout(&self, words: &[&[u8]]) -> Option<Timeout> {
        Timeout::of(&CommandTable::parse(&Reply::Array(Vec::new()), "").unwrap(), words)
    }

    fn subscribers(&self, _: &[u8], _: bool) -> i64 {
        3
    }

    fn publish_here(&mut self, _: &[&[u8]]) -> Option<i64> {
        Some(3)
    }

    fn forwarded_session(&self) -> ForwardedSession {
        ForwardedSession {
            user: b"default".to_vec(),
            database: self.database,
            resp3: false,
            leaves_untouched: false,
        }
    }

    fn authorize(&self) -> Result<Option<()>, String> {
        Ok(Some(()))
    }

    fn block(&mut self) -> Option<()> {
        Some(())
    }
}

impl Server {
    /// A follower of node 2, which has been sent `lines` in one turn.
    fn after(lines: &[&str]) -> Server {
        let mut server = Server {
            forwarding: Rc::default(),
            now: Duration::ZERO,
            leader: Some(2),
            admits: Admits::Nothing,
            database: 0,
            caller: CLIENT,
            output: Vec::new(),
            batches: Vec::new(),
            ended: Vec::new(),
            is_cut_off: false,
            is_busy: false,
            is_paused: false,
            is_queuing: false,
            is_clogged: false,
            is_removed: false,
            tracks: false,
            has_sentinel_clients: false,
            has_hung_up: false,
            barriers: (0, 0),
            receipts: SharedReceipts::default(),
            pairing: SharedPairing::default(),
            endorsed: Vec::new(),
            copies: OutputCopies::default(),
            abandoned: Vec::new(),
            resumed: Vec::new(),
            reason: None,
            offset: 100,
            unwritten: Vec::new(),
            logged: Vec::new(),
            description: None,
            facts: Vec::new(),
            poisoned: Vec::new(),
        };
        lines.iter().for_each(|line| assert_eq!(server.run(line), Some(Route::Taken), "{line}"));
        server.pass(Duration::ZERO);
        server
    }

    /// The filter and the wrapper.
    fn run(&mut self, line: &str) -> Option<Route> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let class = class_of(words[0]);
        let is_script = words[0].starts_with(b"EVAL");
        let known = Known { class, is_script, is_plain: words[0] == b"INCR", ..Known::UNKNOWN };
        let (forwarding, client) = (self.forwarding.clone(), self.caller);
        let word = |index: usize| words.get(index).copied();
        if !forwarding.continues_burst(&known, || Some(client)) {
            let word = forwarding.claim(self, || Some(client), words[0], word, class);
            if word.is_none() && (class == Class::Local || self.admits.is_open()) {
                return None;
            }
        }
        if forwarding.accept_in_burst(|| client, words.iter().copied(), |()| true) {
            return Some(Route::Taken);
        }
        forwarding.run(self, Call { client, known: &known, word: &word, is_fresh: true }, || false)
    }

    /// Ends a turn after `time`.
    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.forwarding.clone().sender().end_turn(self);
    }

    /// Reports on the last batch, and lets a pause pass.
    fn report(&mut self, outcome: BatchOutcome) {
        let Forward { client, number, .. } = *self.batches.last().unwrap();
        self.forwarding.clone().sender().answered(self, Forwarded { client, number, outcome });
        self.pass(WAIT / 10);
    }

    fn sent(&self) -> Vec<usize> {
        self.batches.iter().map(|batch| batch.commands.len()).collect()
    }

    fn output(&self) -> String {
        self.output_of(CLIENT)
    }

    fn output_of(&self, client: u64) -> String {
        let pieces = self.output.iter().filter(|(id, _)| *id == client);
        pieces.map(|(_, piece)| String::from_utf8_lossy(piece)).collect()
    }
}

fn class_of(name: &[u8]) -> Class {
    match name {
        b"MULTI" | b"WATCH" => Class::Transaction,
        b"SELECT" | b"EXEC" | b"DISCARD" => Class::Local,
        b"PUBLISH" => Class::Publish,
        b"GET" | b"EVAL_RO" => Class::Read,
        b"XREAD" => Class::Blocking { write: false },
        b"BRPOP" => Class::Blocking { write: true },
        _ => Class::Write,
    }
}

fn replies(replies: &[&'static str]) -> BatchOutcome {
    BatchOutcome::Replies(replies.iter().map(|reply| reply.as_bytes().into()).collect())
}

fn redirected() -> BatchOutcome {
    BatchOutcome::Elsewhere { stream_ids: Vec::new() }
}

#[test]
fn only_a_command_that_was_not_executed_is_sent_again() {
    for outcome in [redirected(), BatchOutcome::NotSent("no connection".into())] {
        let mut server = Server::after(&["INCR a", "INCR b"]);
        server.report(replies(&[":1\r\n"]));
        server.report(outcome);
        assert_eq!(server.batches[1].commands, [encode(&[b"INCR", b"b"])]);
        server.report(replies(&[":2\r\n"]));
        assert_eq!((server.output().as_str(), server.is_cut_off), (":1\r\n:2\r\n", false));
    }
}

#[test]
fn an_unknown_outcome_disconnects_the_client_without_an_error() {
    let mut server = Server::after(&["INCR a"]);
    server.report(BatchOutcome::Unknown("reset".into()));
    server.pass(2 * WAIT);
    assert_eq!((server.sent(), server.output().as_str(), server.is_cut_off), (vec![1], "", true));
}

#[test]
fn a_command_at_a_leader_is_not_refused_however_long_it_takes() {
    let mut server = Server::after(&["INCR a"]);
    server.leader = None;
    (0..3).for_each(|_| server.pass(WAIT));
    assert_eq!(server.output(), "");
    server.report(redirected());
    server.pass(WAIT);
    assert_eq!(server.output(), "-CLUSTERDOWN No raft leader\r\n");
}

#[test]
fn a_node_that_is_removed_sends_its_waiting_commands_on_at_once() {
    let mut server = Server::after(&["INCR a", "INCR b"]);
    server.is_removed = true;
    server.report(redirected());
    assert_eq!((server.sent(), server.output()), (vec![2], "-MOVED 5 host:2\r\n".repeat(2)));
}

#[test]
fn a_report_on_an_earlier_batch_is_ignored() {
    let mut server = Server::after(&["INCR a"]);
    server.report(redirected());
    server.batches.pop();
    server.report(redirected());
    assert_eq!(server.sent(), [1]);
}

#[test]
fn a_command_follows_the_earlier_ones_although_this_node_leads_by_now() {
    let mut server = Server::after(&["INCR a"]);
    (server.leader, server.admits) = (Some(1), Admits::All);
    assert_eq!(server.run("INCR b"), Some(Route::Taken));
    server.pass(Duration::ZERO);
    server.report(redirected());
    assert_eq!((server.sent(), server.batches[1].node), (vec![1, 2], 1));
    server.report(replies(&[":1\r\n", ":2\r\n"]));
    assert_eq!(server.run("INCR c"), None);
}

#[test]
fn a_node_that_leads_again_executes_nothing_after_a_command_that_it_has_redirected() {
    let mut server = Server::after(&[]);
    server.forwarding.nodes.greet(CLIENT, "nonce", Service::Pipeline);
    for admits in [Admits::NothingNow, Admits::All] {
        server.admits = admits;
        assert_eq!(server.run("INCR a"), Some(Route::Refused("MOVED 0 host:2 nonce".into())));
    }
}

#[test]
fn a_watch_at_a_leader_of_an_earlier_release_is_not_continued_at_another() {
    let mut server = Server::after(&["WATCH a", "MULTI", "INCR a", "EXEC"]);
    server.report(redirected());
    server.report(replies(&["+OK\r\n"]));
    assert!(!server.is_cut_off);
    server.report(redirected());
    assert_eq!((server.sent(), server.is_cut_off), (vec![4, 4], true));
}

#[test]
fn a_transaction_does_not_continue_without_a_command_that_a_slow_script_has_kept_out() {
    for (line, is_seen) in [("MULTI", true), ("MULTI", false), ("INCR a", true), ("INCR a", false)] {
        let mut server = Server::after(&[line]);
        server.is_busy = true;
        let forwarding = server.forwarding.clone();
        match is_seen {
            true => drop(forwarding.claim(&mut server, || Some(CLIENT), b"INCR", |_| None, Class::Write)),
            false => forwarding.sender().came_while_busy(&mut server, CLIENT),
        }
        assert_eq!(server.is_cut_off, line == "MULTI");
    }
}

#[test]
fn a_burst_ends_where_the_database_may_change() {
    let mut server = Server::after(&[]);
    for line in ["INCR a", "INCR b", "SELECT 1", "INCR c"] {
        server.database += i32::from(server.run(line).is_none());
    }
    server.pass(Duration::ZERO);
    server.report(replies(&[":1\r\n", ":2\r\n"]));
    assert_eq!((server.sent(), server.batches[1].forwarded_session.database), (vec![2, 1], 1));
}

/// A follower whose client has sent these lines in one turn, each in the other database than the line before it.
fn alternating(lines: &[&str]) -> Server {
    let mut server = Server::after(&[]);
    for line in lines {
        line.split("; ").for_each(|line| assert_eq!(server.run(line), Some(Route::Taken), "{line}"));
        server.run("SELECT 1");
        server.database ^= 1;
    }
    server.pass(Duration::ZERO);
    server
}

#[test]
fn batch_for_several_databases_is_unshared_and_ends_outside_of_a_transaction() {
    for last in ["MULTI; INCR e", "WATCH e", "BRPOP e 0"] {
        let server = alternating(&["INCR a", "MULTI; INCR b; EXEC", "INCR c", "INCR d", last]);
        let switches = server.batches[0].switches.iter().map(|(at, switch)| (*at, switch.database));
        assert_eq!(Vec::from_iter(switches), [(1, 1), (4, 0), (5, 1)], "{last}");
        assert_eq!((server.sent(), server.batches[0].is_shared()), (vec![6], false), "{last}");
    }
}

#[test]
fn leader_that_knows_no_switches_gets_a_batch_for_each_database() {
    let mut server = alternating(&["INCR a"; 5]);
    server.report(BatchOutcome::CannotSwitch);
    server.report(replies(&[":1\r\n"]));
    assert_eq!((server.sent(), server.batches[2].forwarded_session.database), (vec![5, 1, 1], 1));
}

#[test]
fn refused_handshake_fails_only_the_commands_for_the_first_database() {
    let mut server = alternating(&["INCR a; INCR b", "INCR c", "INCR d", "INCR e"]);
    server.report(BatchOutcome::Refused("ERR no database".into()));
    assert_eq!(server.output(), "-ERR no database\r\n".repeat(2));
    assert_eq!((server.sent(), server.last_batch()), (vec![5, 1], vec!["INCR c".to_string()]));
}

#[test]
fn switch_to_a_database_that_the_leader_does_not_serve_cuts_the_batch() {
    for (database, is_group, runs) in [(1, false, true), (2, false, false), (1, true, false)] {
        let mut server = Server { facts: vec![Fact::HasDatabase(1)], ..Server::leading(5, 2) };
        let (nodes, word) = (&server.forwarding.clone().nodes, redisraft_net::Switch { database }.encode());
        assert!(
            server.execute("INCR", 20, ":1\r\n") && nodes.take_switch(&mut server, CLIENT, &word, is_group)
        );
        assert_eq!(server.execute("INCR", 0, ""), runs);
    }
}

#[test]
fn a_shutdown_withholds_new_commands_until_it_is_aborted() {
    let mut server = Server::after(&["INCR a"]);
    let forwarding = server.forwarding.clone();
    assert!(!forwarding.sender().drain(&mut server, false));
    server.run("INCR b");
    server.report(replies(&[":1\r\n"]));
    assert_eq!((forwarding.sender().drain(&mut server, false), server.sent()), (true, vec![1]));
    forwarding.sender().resume();
    server.pass(Duration::ZERO);
    assert_eq!(server.sent(), [1, 1]);
}

#[test]
fn a_leader_that_declines_gets_only_messages_and_then_nothing() {
    let mut server = Server::after(&["INCR a", "PUBLISH news 1"]);
    server.report(BatchOutcome::Declined);
    assert!(server.batches[1].forwarded_session.is_publisher());
    server.report(BatchOutcome::Declined);
    assert_eq!(server.output(), "-MOVED 5 host:2\r\n:3\r\n");
}

/// A follower whose client tracks keys, and has sent `lines` in one turn.
fn tracking(lines: &[&str]) -> Server {
    let mut server = Server::after(&[]);
    server.tracks = true;
    lines.iter().for_each(|line| assert_eq!(server.run(line), Some(Route::Taken), "{line}"));
    server.pass(Duration::ZERO);
    server
}

#[test]
fn a_key_is_tracked_from_the_place_of_its_value_on() {
    assert_eq!(tracking(&["GET a", "GET b"]).output(), "track a;track b;");
    let mut server = tracking(&["MULTI", "GET a", "EXEC"]);
    server.report(replies(&["+OK\r\n", "+QUEUED\r\n", "value;"]));
    assert_eq!(server.output(), "+OK\r\n+QUEUED\r\nvalue;track a;track a;");
    let mut server = tracking(&["XREAD s"]);
    server.report(replies(&["value;"]));
    assert_eq!(server.output(), "value;drop s;");
}

#[test]
fn cache_drops_all_keys_if_the_leader_does_not_name_the_reads_of_a_script() {
    let mut server = tracking(&["EVAL x 0"]);
    server.report(replies(&["value;"]));
    server.barriers.1 = 1;
    server.pass(Duration::ZERO);
    assert!(server.output().contains("drop all;"));
}

#[test]
fn the_reply_to_a_write_waits_until_this_node_has_it_and_keeps_its_turn() {
    for is_passed in [true, false] {
        let mut server = tracking(&["INCR a", "INCR b"]);
        server.report(replies(&[":1\r\n"]));
        server.report(redirected());
        assert_eq!((server.output().as_str(), server.sent()), ("", vec![2]));
        server.barriers.1 = u64::from(is_passed);
        server.pass(if is_passed { Duration::ZERO } else { WAIT });
        server.pass(WAIT / 10);
        assert_eq!((server.output().as_str(), server.sent()), (":1\r\n", vec![2, 1]));
    }
}

#[test]
fn a_connection_is_closed_with_its_client_only_if_the_leader_keeps_something_on_it() {
    for (line, is_answered, is_closed) in
        [("INCR a", true, false), ("INCR a", false, true), ("WATCH a", true, true)]
    {
        let mut server = Server::after(&[line]);
        if is_answered {
            server.report(replies(&["+OK\r\n"]));
        }
        server.forwarding.clone().forget(&mut server, CLIENT);
        server.run("INCR b");
        server.pass(Duration::ZERO);
        let [first, second] = [0, 1].map(|at| server.batches[at].client);
        assert_eq!((server.ended == [first], first != second), (is_closed, is_closed), "{line}");
    }
}

const HASH: &str = "11f6ad8ec52a2984abaafd7c3b516503785c2072";

#[test]
fn a_script_is_given_to_each_new_leader_before_a_command_names_it() {
    let mut server = Server::after(&["EVAL x 0"]);
    server.report(replies(&[":1\r\n"]));
    for leader in [2, 3, 3] {
        server.leader = Some(leader);
        server.run(&format!("EVALSHA {HASH} 0"));
        server.pass(Duration::ZERO);
        if server.batches.last().unwrap().forwarded_session.is_publisher() {
            server.report(BatchOutcome::Unknown("reset".into()));
            server.report(replies(&["+OK\r\n"]));
        }
        server.report(replies(&[":1\r\n"]));
    }
    let given =
        server.batches.iter().map(|batch| batch.commands == [encode(&[b"RAFT.FORWARD", b"GIVE", b"x"])]);
    assert_eq!(given.collect::<Vec<_>>(), [false, false, true, true, false, false]);
    assert_eq!((server.output(), server.is_cut_off), (":1\r\n".repeat(4), false));
}

#[test]
fn command_is_sent_even_if_the_leader_refuses_to_settle_its_script() {
    for outcome in [BatchOutcome::Declined, replies(&["-ERR wrong number of arguments\r\n"])] {
        let mut server = Server::after(&[&format!("EVALSHA {HASH} 0")]);
        assert_eq!(server.batches[0].commands, [encode(&[b"RAFT.FORWARD", b"FETCH", HASH.as_bytes()])]);
        server.report(outcome);
        server.report(replies(&[":1\r\n"]));
        assert_eq!(server.output(), ":1\r\n");
    }
}

#[test]
fn a_former_leader_lets_sentinel_clients_leave_before_it_forwards() {
    for (has_sentinel_clients, hangs_up) in [(false, false), (true, false), (true, true)] {
        let mut server = Server { has_sentinel_clients, ..Server::after(&[]) };
        server.forwarding.clone().begin_leading(&mut server);
        server.forwarding.clone().sender().leader_changed(&mut server);
        server.run("INCR a");
        server.pass(sender::sentinel_pause::PAUSE_TIME / 2);
        assert_eq!(server.sent().is_empty(), has_sentinel_clients);
        server.has_hung_up = hangs_up;
        server.pass(sender::sentinel_pause::PAUSE_TIME / 2);
        assert_eq!((server.sent().is_empty(), server.is_cut_off), (hangs_up, hangs_up));
    }
}
