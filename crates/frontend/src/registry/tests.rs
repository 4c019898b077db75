//! Tests the reporter and the registry together. The test plays the links between them.

use super::reporter::*;
use super::table::*;
use super::*;
use redisraft_model::bridge::{REPORT_CONNECTION, ToLinks};
use redisraft_net::{BatchOutcome, Forward, Forwarded};
use redisraft_resp::{Reply, parse_long_reply};
use std::collections::HashMap;

fn subscription(kind: Kind, name: &str) -> Subscription {
    Subscription { kind, name: name.as_bytes().into() }
}

fn channel(name: &str) -> Subscription {
    subscription(Kind::Channel, name)
}

fn sender(origin: u64, role: Role) -> Sender {
    Sender {
        origin,
        role,
        port: 6379,
        module: "0.5.0".into(),
        server: "redis 8.8.0".parse().ok(),
        clients: 2,
    }
}

fn report(origin: u64, role: Role, counts: &[(Subscription, u64)]) -> Report {
    Report { sender: sender(origin, role), counts: counts.into() }
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split_whitespace().map(str::as_bytes).collect()
}

fn request_of(command: &[u8]) -> Request {
    let words = parse_long_reply(command).unwrap().unwrap().0.into_strings().unwrap();
    assert_eq!(words[1], VERB);
    Request::parse(&words[2..].iter().map(Vec::as_slice).collect::<Vec<_>>()).unwrap()
}

fn leader(term: u64) -> Leader {
    Leader::At { node: 1, address: "a:1".into(), term }
}

/// A server with its reporter. Waiters are numbers.
struct Stage {
    reporter: Reporter<u64>,
    view: View,
    counts: Server,
    /// The forwarded batch of the exchange that has no reply yet.
    batch: Option<Forward>,
    is_connected: bool,
    released: Vec<u64>,
    answers: Vec<(u64, Outcome)>,
}

struct Server(HashMap<Subscription, u64>);

impl Host for Server {
    fn sender(&self) -> Sender {
        sender(7, Role::Gateway)
    }

    fn near_member(&self) -> Option<u64> {
        None
    }

    fn subscriptions(&self) -> Vec<Subscription> {
        self.0.keys().cloned().collect()
    }

    fn subscribers(&self, subscription: &Subscription) -> u64 {
        self.0.get(subscription).copied().unwrap_or(0)
    }

    fn list_clients(&self, ids: &[u64]) -> String {
        ids.iter().map(|id| format!("id={id} name=worker\n")).collect()
    }
}

impl Stage {
    /// The server knows the leader, and has no exchange under way.
    fn new(role: Role) -> Stage {
        let mut stage = Stage {
            reporter: Reporter::default(),
            view: View { now_us: 0, leader: leader(1), role, has_subscribers: false },
            counts: Server(HashMap::new()),
            batch: None,
            is_connected: false,
            released: Vec::new(),
            answers: Vec::new(),
        };
        stage.pass(0);
        if role.is_standalone() {
            stage.reply(&["+OK\r\n"]);
        }
        stage
    }

    fn pass(&mut self, time_us: u64) {
        self.view.now_us += time_us;
        self.view.has_subscribers = !self.counts.0.is_empty();
        for effect in self.reporter.advance(&self.view, &self.counts) {
            match effect {
                Effect::TellLinks(ToLinks::Forward(batch)) => {
                    assert_eq!(batch.continues, std::mem::replace(&mut self.is_connected, true));
                    assert!(self.batch.replace(batch).is_none(), "one exchange at a time");
                }
                Effect::TellLinks(_) => (self.is_connected, self.batch) = (false, None),
                Effect::Release(client) => self.released.push(client),
                Effect::Answer(waiter, outcome) => self.answers.push((waiter, outcome)),
            }
        }
    }

    /// Returns whether the client is held.
    fn subscribe(&mut self, client: u64, names: &[&str]) -> bool {
        let is_held = self.reporter.hold(client, self.view.now_us);
        self.counts.0.extend(names.iter().map(|name| (channel(name), 1)));
        self.reporter.note_changes(names.iter().map(|name| channel(name)).collect());
        self.pass(0);
        is_held
    }

    fn ask(&mut self, waiter: u64, request: Request) {
        self.reporter.ask(request, waiter, self.view.now_us, 3 * PATIENCE_US);
        self.pass(0);
    }

    /// Ends the exchange under way, and returns the counts that it has reported.
    fn end(&mut self, outcome: BatchOutcome) -> Vec<(Subscription, u64)> {
        let Forward { number, commands, .. } = self.batch.take().expect("a batch");
        self.reporter
            .on_forwarded(Forwarded { client: REPORT_CONNECTION, number, outcome }, self.view.now_us);
        self.pass(0);
        let Request::Report(report) = request_of(&commands[0]) else { panic!("a report comes first") };
        report.counts
    }

    fn reply(&mut self, replies: &[&'static str]) -> Vec<(Subscription, u64)> {
        assert_eq!(self.batch.as_ref().expect("a batch").commands.len(), replies.len());
        self.end(BatchOutcome::Replies(replies.iter().map(|reply| (*reply).into()).collect()))
    }
}

#[test]
fn subscriber_is_released_only_by_the_reply_to_its_own_change() {
    let mut stage = Stage::new(Role::Member);
    assert!(stage.subscribe(1, &["a"]) && stage.subscribe(2, &["b"]));
    assert_eq!((stage.reply(&["+OK\r\n"]), &stage.released[..]), (vec![(channel("a"), 1)], &[1][..]));
    assert_eq!((stage.reply(&["+OK\r\n"]), &stage.released[..]), (vec![(channel("b"), 1)], &[1, 2][..]));
}

#[test]
fn long_round_answers_its_clients_with_the_last_exchange() {
    let mut stage = Stage::new(Role::Member);
    let mut names: Vec<String> = (0..=MAX_NAMES).map(|number| number.to_string()).collect();
    names.push("x".repeat(MAX_NAME_BYTES + 1));
    stage.reporter.ask(Request::Pubsub(Query::Patterns), 9, 0, 0);
    stage.subscribe(1, &names.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!((stage.reply(&["+OK\r\n"]).len(), stage.released.len()), (MAX_NAMES, 0));
    assert_eq!((stage.reply(&["+OK\r\n", ":0\r\n"]).len(), stage.released.len()), (1, 1));
    assert_eq!(stage.answers, [(9, Outcome::Reply(":0\r\n".into()))]);
}

#[test]
fn new_leader_and_new_connection_get_all_subscriptions_and_the_open_queries() {
    let mut stage = Stage::new(Role::Member);
    stage.subscribe(1, &["a", "b"]);
    stage.reply(&["+OK\r\n"]);
    stage.ask(9, Request::Pubsub(Query::Patterns));
    stage.view.leader = leader(2);
    stage.pass(0);
    assert_eq!(stage.reply(&["+OK\r\n"]).len(), 2);
    stage.pass(SETTLE_US - 1);
    assert!(stage.batch.is_none(), "the query waits for the reports of other servers");
    stage.pass(1);
    assert_eq!((stage.reply(&["+OK\r\n", ":0\r\n"]).len(), stage.answers.len()), (0, 1));
    stage.pass(HEARTBEAT_US);
    assert_eq!(stage.end(BatchOutcome::NotSent("closed".into())), []);
    stage.pass(TIMEOUT_US);
    stage.pass(HEARTBEAT_US);
    assert_eq!(stage.reply(&["+OK\r\n"]).len(), 2);
}

#[test]
fn query_is_repeated_on_the_same_connection_until_a_leader_answers_or_time_runs_out() {
    let refuse = |stage: &mut Stage| {
        stage.end(BatchOutcome::Replies(vec!["+OK\r\n".into(), format!("-{NOT_LEADING}\r\n").into()]))
    };
    let mut stage = Stage::new(Role::Gateway);
    stage.ask(8, Request::Pubsub(Query::Patterns));
    refuse(&mut stage);
    stage.pass(REPEAT_US - 1);
    assert!(stage.batch.is_none() && stage.is_connected && stage.answers.is_empty());
    stage.pass(1);
    stage.reply(&["+OK\r\n", ":2\r\n"]);

    stage.ask(9, Request::Pubsub(Query::Patterns));
    for _ in 0..3 * PATIENCE_US / REPEAT_US {
        refuse(&mut stage);
        stage.pass(REPEAT_US);
    }
    assert_eq!(stage.answers, [(8, Outcome::Reply(":2\r\n".into())), (9, Outcome::NoLeader)]);
}

#[test]
fn server_without_subscribers_keeps_no_connection() {
    let mut member = Stage::new(Role::Member);
    member.pass(10 * IDLE_PERIOD_US);
    assert!(!member.is_connected);
    let mut gateway = Stage::new(Role::Gateway);
    assert!(!gateway.is_connected);
    gateway.pass(IDLE_PERIOD_US);
    gateway.reply(&["+OK\r\n"]);
    assert!(!gateway.is_connected);
    gateway.ask(9, Request::Dataset);
    gateway.reply(&["+OK\r\n", "$0\r\n\r\n"]);
    assert!(gateway.is_connected);
    gateway.pass(LINGER_US);
    assert!(!gateway.is_connected);
}

#[test]
fn no_client_waits_long_for_a_silent_leader() {
    let mut stage = Stage::new(Role::Gateway);
    stage.subscribe(1, &["a"]);
    stage.ask(8, Request::Dataset);
    stage.ask(9, Request::Pubsub(Query::Patterns));
    stage.pass(PATIENCE_US - 1);
    assert!(stage.released.is_empty() && stage.answers.is_empty());
    stage.pass(1);
    assert_eq!((&stage.released[..], &stage.answers[..]), (&[1][..], &[(8, Outcome::NoLeader)][..]));
    assert!(!stage.subscribe(2, &["b"]));
    stage.pass(2 * PATIENCE_US);
    assert_eq!(stage.answers[1..], [(9, Outcome::NoLeader)]);
    stage.reply(&["+OK\r\n"]);
    assert!(stage.subscribe(3, &["c"]));
}

#[test]
fn late_reply_goes_to_no_other_client() {
    let mut stage = Stage::new(Role::Gateway);
    stage.reporter.ask(Request::Dataset, 8, 0, 0);
    stage.ask(9, Request::Pubsub(Query::Patterns));
    stage.pass(PATIENCE_US);
    stage.reply(&["+OK\r\n", "$0\r\n\r\n", ":4\r\n"]);
    assert_eq!(stage.answers, [(8, Outcome::NoLeader), (9, Outcome::Reply(":4\r\n".into()))]);
}

#[test]
fn answers_stay_local_while_the_leader_refuses_reports() {
    let mut stage = Stage::new(Role::Member);
    stage.reporter.ask(Request::Dataset, 9, 0, 0);
    stage.subscribe(1, &["a"]);
    stage.reply(&["-ERR no room\r\n", "-ERR\r\n"]);
    assert_eq!((&stage.released[..], &stage.answers[..]), (&[1][..], &[(9, Outcome::Local)][..]));
    stage.pass(IDLE_PERIOD_US - 1);
    assert!(!stage.subscribe(2, &["b"]) && !stage.is_connected);
    stage.view.leader = leader(2);
    stage.pass(0);
    assert_eq!(stage.reply(&["+OK\r\n"]).len(), 2);
}

#[test]
fn other_errors_answer_the_question_for_the_dataset_at_once() {
    for error in
        ["-BUSY Redis is busy running a script\r\n", "-LOADING Redis is loading\r\n", "-ERR other\r\n"]
    {
        let mut stage = Stage::new(Role::Gateway);
        stage.ask(8, Request::Dataset);
        stage.reply(&["+OK\r\n", error]);
        assert_eq!(stage.answers, [(8, Outcome::Reply(error.into()))]);
        assert!(stage.batch.is_none(), "{error}");
    }
}

#[test]
fn requests_survive_encoding_and_parsing() {
    let counts = Kind::ALL.map(|kind| (subscription(kind, "a b\r\n"), 3));
    let queries = ["channels", "SHARDCHANNELS a*", "numsub", "shardnumsub a b", "NumPat"];
    let queries = queries.map(|line| Request::Pubsub(Query::parse(&words(line)).expect(line)));
    for request in queries.into_iter().chain([
        Request::Keyspace,
        Request::Dataset,
        Request::Report(report(7, Role::PlainMember, &counts)),
    ]) {
        assert_eq!(request_of(&request.encode()), request);
    }
    for line in
        ["", "PUBSUB help", "PUBSUB channels a b", "PUBSUB shardnumpat", "REPORT 1 gateway 1 v s 1 channel a"]
    {
        assert_eq!(Request::parse(&words(line)), None, "{line}");
    }
}

#[test]
fn pattern_above_the_limit_of_names_is_not_sent_to_the_leader() {
    let is_sent = |length| Query::parse(&[b"channels", &vec![b'*'; length]]).is_some();
    assert!(is_sent(64 << 10) && !is_sent((64 << 10) + 1));
}

#[test]
fn count_of_a_forwarded_message_leaves_out_its_sender_and_in_a_group_is_only_for_gateways() {
    let mut registry = Registry::default();
    let (pattern, shard) = (subscription(Kind::Pattern, "a*"), subscription(Kind::ShardChannel, "a"));
    registry.report(1, "h", report(1, Role::Gateway, &[(channel("a"), 1), (pattern.clone(), 2)]), 0).unwrap();
    registry
        .report(2, "h", report(3, Role::Member, &[(channel("a"), 10), (pattern, 20), (shard, 40)]), 0)
        .unwrap();
    let counts =
        |coverage| [1, 2, 3].map(|origin| registry.receivers_for(origin, coverage, Kind::Channel, b"a"));
    assert_eq!([super::Coverage::All, super::Coverage::Own].map(counts), [[30, 33, 3], [30, 0, 0]]);
    assert_eq!([Kind::Channel, Kind::ShardChannel].map(|kind| registry.receivers(kind, b"a")), [33, 40]);
    assert_eq!(registry.gateways().listed.len(), 1);
}

#[test]
fn answers_name_a_channel_or_pattern_once() {
    let mut registry = Registry::default();
    let counts = [(channel("a"), 2), (channel("b"), 1), (subscription(Kind::Pattern, "p"), 5)];
    registry.report(1, "h", report(1, Role::Gateway, &counts), 0).unwrap();
    let answer = |line, own: Reply, patterns| {
        String::from_utf8(registry.answer(
            &Query::parse(&words(line)).unwrap(),
            &own,
            words(patterns).into_iter(),
        ))
        .unwrap()
    };
    let a = || Reply::Bulk(b"a".into());
    assert_eq!(answer("channels a*", Reply::Array(vec![a()]), ""), "*1\r\n$1\r\na\r\n");
    assert_eq!(answer("shardchannels", Reply::Array(Vec::new()), ""), "*0\r\n");
    assert_eq!(answer("numsub a", Reply::Array(vec![a(), Reply::Integer(1)]), ""), "*2\r\n$1\r\na\r\n:3\r\n");
    assert_eq!(
        [answer("numpat", Reply::Integer(2), "p q"), answer("numpat", Reply::Integer(1), "q")],
        [":2\r\n"; 2]
    );
}

#[test]
fn subscriptions_end_with_their_connection_or_with_silence() {
    let mut registry = Registry::default();
    let one = |name| report(1, Role::Gateway, &[(channel(name), 1)]);
    assert_eq!(
        [registry.report(1, "h", one("a"), 0), registry.report(2, "h", one("b"), 0)],
        [Ok(None), Ok(Some(1))]
    );
    assert!(registry.report(1, "h", one("a"), 0).is_err() && !registry.forget(1));
    registry.report(3, "clone", one("b"), 1).unwrap();
    assert_eq!([b"a", b"b"].map(|name| registry.receivers(Kind::Channel, name)), [0, 2]);
    assert_eq!((registry.expire(SILENCE_US), registry.receivers(Kind::Channel, b"b")), (vec![2], 1));
    assert!(registry.forget(3) && !registry.has_subscriptions());
    assert_eq!(registry.gateways().listed.len(), 2);
    registry.expire(KEPT_US + 1);
    assert_eq!(registry.gateways().listed, []);
}

#[test]
fn registry_is_bounded() {
    let mut registry = Registry::default();
    let long = Subscription { kind: Kind::Pattern, name: vec![b'x'; MAX_BYTES / 2].into() };
    registry.report(0, "h", report(0, Role::Member, &[(long, 1)]), 0).unwrap();
    assert!(!registry.has_subscriptions());
    let is_taken =
        |number: &u64| registry.report(*number, "h", report(*number, Role::Member, &[]), 0).is_ok();
    assert_eq!((0..=MAX_SERVERS as u64).filter(is_taken).count(), MAX_SERVERS);
}

fn note(subscriptions: &mut Subscriptions, client: u64, line: &str, is_queued: bool) -> bool {
    let words = words(line);
    subscriptions.note(client, Change::of(words[0]).expect(line), &words[1..], is_queued)
}

#[test]
fn channels_of_a_client_are_counted_again_when_it_leaves_them() {
    let mut own = Subscriptions::default();
    assert!(!note(&mut own, 1, "UNSUBSCRIBE", false) && own.is_empty());
    note(&mut own, 1, "subscribe a", false);
    note(&mut own, 1, "ssubscribe s", false);
    own.settle(|_| Some(true));
    note(&mut own, 1, "sunsubscribe", false);
    assert!(own.settle(|_| Some(true)).contains(&subscription(Kind::ShardChannel, "s")));
    note(&mut own, 1, "unsubscribe a", true);
    own.settle(|_| None);
    assert_eq!(own.settle(|_| Some(true)), [channel("a")], "the transaction has ended");
    assert!(own.is_settled() && own.end_all(1), "it may have been discarded");
    assert_eq!((own.settle(|_| None), own.all()), (vec![channel("a")], Vec::new()));
}

#[test]
fn pattern_counts_once_for_each_client_that_the_server_has_accepted() {
    let mut own = Subscriptions::default();
    for client in [1, 1, 2, 3] {
        note(&mut own, client, "PSUBSCRIBE a* b", false);
    }
    own.settle(|client| Some(client != 3));
    note(&mut own, 2, "punsubscribe b c", false);
    assert_eq!([own.receivers_by_pattern(b"ab"), own.subscribers_of_pattern(b"b")], [2, 1]);
    assert_eq!([&b"publish"[..], b"xsubscribe", b"subscribed"].map(Change::of), [None; 3]);
}

#[test]
fn named_clients_are_reported_in_parts_and_an_error_for_one_part_keeps_the_connection() {
    let mut stage = Stage::new(Role::Gateway);
    (0..=named_clients::MAX_LINES as u64).for_each(|client| stage.reporter.note_name(client));
    stage.pass(0);
    let mut registry = Registry::default();
    registry.report(1, "host", report(7, Role::Gateway, &[]), 0).unwrap();
    for reply in ["+OK\r\n", "-ERR this node does not know that request to its registry\r\n"] {
        let Request::Named(lines) = request_of(&stage.batch.as_ref().unwrap().commands[1]) else { panic!() };
        registry.set_lines(1, lines);
        stage.reply(&["+OK\r\n", reply]);
    }
    assert!(stage.batch.is_none() && stage.is_connected && stage.reporter.has_registry());
    assert_eq!(
        [1, 2].map(|asker| registry.lines_for(asker).lines().count()),
        [0, named_clients::MAX_LINES + 1]
    );
    assert!(registry.forget(1) && registry.lines_for(2).is_empty());
}
