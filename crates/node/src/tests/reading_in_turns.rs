//! Tests of E4: how much work the readers of the log cause in one turn, and in all.

use super::*;
use crate::frames::ReadFrame;
use crate::runtime::replicas::Replicas;
use proptest::prelude::*;
use redisraft_model::bridge::changes::{Call, ChangesOutcome, Filter, Question, Wanted};
use redisraft_model::bridge::receipts::WatchQuestion;
use redisraft_model::bridge::replicas::{ReplicaRequest, Reply};
use redisraft_model::records::receipts::Logged;
use redisraft_model::tap::{self, Heard, TapResponse};
use redisraft_text::glob;

/// Three slices of work, and the entries with which two of them end.
const MOST_STEPS: usize = 5 * (256 << 10);

/// A follower with three entries, whose other thread runs only when the test says so.
struct Reading {
    follower: Driven,
    /// The steps of the longest turn, and of all turns.
    longest: usize,
    steps: usize,
}

fn deletion(keys: usize) -> String {
    (0..keys).fold("DEL".to_owned(), |command, key| command + &format!(" tenant:17:session:{key:020}"))
}

/// The worst pattern, which takes about 20,000 steps for each of those keys.
fn worst_pattern() -> String {
    format!("*[{}]", "A".repeat(509))
}

/// The index and the keys of each entry of an answer.
fn keys_of(outcome: &ChangesOutcome) -> Vec<(u64, Vec<String>)> {
    let ChangesOutcome::Watched { entries, .. } = outcome else { return Vec::new() };
    let keys = entries.iter().map(|(index, selection)| {
        let keys =
            selection.iter().map(|change| selection.changes.bytes(change.key).escape_ascii().to_string());
        (*index, keys.collect())
    });
    keys.collect()
}

impl Reading {
    fn new() -> Reading {
        let follower = Driven::fed_follower();
        follower.world.aside.replace(Some(Vec::new()));
        Reading { follower, longest: 0, steps: 0 }
    }

    fn turn(&mut self) {
        let Driven { node, world, .. } = &mut self.follower;
        node.readers.steps = 0;
        node.turn(world).unwrap();
        (self.longest, self.steps) = (self.longest.max(node.readers.steps), self.steps + node.readers.steps);
    }

    fn turn_while_due(&mut self) {
        self.turn();
        while self.follower.node.deadline_us() <= self.follower.world.now_us {
            self.turn();
        }
    }

    /// Turns, and runs the other thread, until neither has anything to do. Returns the number of jobs.
    fn settle(&mut self) -> usize {
        self.turn_while_due();
        let jobs = self.follower.world.aside.replace(Some(Vec::new())).unwrap();
        let count = jobs.into_iter().map(|job| job(&self.follower.world.bridge)).count();
        if count == 0 { 0 } else { count + self.settle() }
    }

    fn receive(&mut self, frame: Frame) {
        let (frame, Driven { node, world, .. }) = (frame.encode(), &mut self.follower);
        node.on_peer_frame(world, 2, frame.kind, &frame.header, &Bytes::from(frame.payloads.concat()))
            .unwrap();
    }

    /// An entry is committed, and no turn follows. Returns its index.
    fn commit(&mut self, command: &str) -> u64 {
        let prev = self.follower.node.raft.last();
        let (entry, commit) = (effects(prev.index + 1, 2, command), prev.index + 1);
        let body =
            Body::Append { prev, entries: vec![entry_meta(&entry).unwrap()], commit, round: 1, lease_us: 0 };
        self.receive(Frame::Raft(Message { term: 2, body }, vec![entry]));
        commit
    }

    fn call(&mut self, client: u64, filter: Option<Filter>, from: u64, block_us: u64) {
        let question =
            Question { wanted: Wanted::From(from), count: u64::MAX, block_us, history: None, filter };
        self.follower.node.on_reader(&self.follower.world, Call { client, number: 1 }, question);
    }

    fn watch(&mut self, client: u64, pattern: &str, from: u64, block_us: u64) {
        self.call(
            client,
            Some(Filter { database: 0, pattern: pattern.into(), readable: None }),
            from,
            block_us,
        );
    }

    /// The leader confirms the calls so far.
    fn confirm(&mut self) {
        self.turn();
        let asked = self.follower.take_sent(|_, frame| match frame {
            Frame::Read(ReadFrame::Ask(request)) => Some(request),
            _ => None,
        });
        let index = self.follower.node.committed;
        asked.into_iter().for_each(|request| self.receive(Frame::Read(ReadFrame::Index { request, index })));
    }

    fn answers(&mut self) -> Vec<(u64, ChangesOutcome)> {
        let answer = |message| match message {
            ToMain::Changes(call, outcome) => Some((call.client, outcome)),
            _ => None,
        };
        self.follower.told().into_iter().filter_map(answer).collect()
    }
}

#[test]
fn the_worst_pattern_takes_many_short_turns_and_keeps_no_other_watcher_waiting() {
    let mut reading = Reading::new();
    let index = reading.commit(&deletion(200));
    reading.commit(&format!("SET {}A v", "k".repeat(5000)));
    reading.watch(7, &worst_pattern(), index, 0);
    reading.watch(8, "*99", index, 0);
    reading.confirm();
    (0..2).for_each(|_| reading.turn());
    assert_eq!(
        Vec::from_iter(reading.answers().iter().map(|(client, it)| (*client, keys_of(it)[0].1.len()))),
        [(8, 2)]
    );
    reading.settle();
    assert_eq!(keys_of(&reading.answers()[0].1)[0].0, index + 1);
    assert!(reading.steps > 4 * MOST_STEPS && reading.longest <= MOST_STEPS, "{}", reading.longest);
}

#[test]
fn a_call_ends_at_its_deadline_inside_an_entry_and_the_next_call_goes_on_there() {
    let mut reading = Reading::new();
    let index = reading.commit(&(deletion(100) + " A"));
    let found = (1..20).find_map(|client| {
        reading.watch(client, &worst_pattern(), index, 100_000);
        reading.confirm();
        reading.follower.world.now_us += 100_000;
        reading.commit("SET other 1");
        reading.turn();
        let (_, outcome) = reading.answers().pop().expect("its time is up");
        let unfinished = ChangesOutcome::Watched { next: index, entries: vec![], is_current: false };
        (outcome != unfinished).then(|| (client, keys_of(&outcome)))
    });
    assert!(matches!(&found, Some((5.., keys)) if *keys == [(index, vec!["A".into()])]), "{found:?}");
}

#[test]
fn a_watcher_that_is_behind_the_front_reads_for_itself() {
    let mut reading = Reading::new();
    let index = reading.commit(&deletion(7000));
    reading.watch(7, "other", index + 1, u64::MAX);
    reading.confirm();
    reading.settle();
    reading.watch(8, "*6999", index, u64::MAX);
    reading.confirm();
    reading.settle();
    assert_eq!(
        Vec::from_iter(reading.answers().iter().map(|(client, it)| (*client, keys_of(it)[0].0))),
        [(8, index)]
    );
}

/// The steps and the bytes of the log that these watchers cost, while long and short entries of other keys are committed.
/// Each watcher calls a second time when it is ten entries behind.
fn cost_of(watchers: u64, filter: fn(u64) -> Filter) -> (usize, usize) {
    let mut reading = Reading::new();
    (0..watchers).for_each(|client| reading.call(client, Some(filter(client)), 4, u64::MAX));
    reading.confirm();
    reading.settle();
    let (long, short) = (deletion(7000), deletion(10));
    (0..400).for_each(|at| {
        reading.commit(if at % 50 == 45 { &long } else { &short });
        reading.settle();
    });
    (0..watchers).for_each(|client| reading.call(client, Some(filter(client)), 394, u64::MAX));
    reading.confirm();
    reading.settle();
    let index = reading.commit("SET config:0:level 1");
    reading.settle();
    let (client, outcome) = &reading.answers()[0];
    assert_eq!((*client, keys_of(outcome)), (0, vec![(index, vec!["config:0:level".into()])]));
    assert!(reading.longest <= MOST_STEPS, "{}", reading.longest);
    (reading.steps, reading.follower.world.read_bytes.get())
}

#[test]
fn a_thousand_watchers_of_other_keys_cost_at_most_twice_what_one_does() {
    fn filter(pattern: String, readable: Option<String>) -> Filter {
        Filter { database: 0, pattern: pattern.into(), readable: readable.map(|it| vec![it.into()]) }
    }
    let filters: [fn(u64) -> Filter; 5] = [
        |_| filter("config:*".into(), None),
        |client| filter(format!("config:{client}:*"), None),
        |client| filter(format!("config:{client}:level"), None),
        |client| filter(format!("*g:{client}:l*"), None),
        |client| filter("*".into(), Some(format!("config:{client}:*"))),
    ];
    for filter in filters {
        let [one, all] = [1, 1000].map(|watchers| cost_of(watchers, filter));
        assert!(all.0 <= 2 * one.0 && all.1 == one.1, "{all:?} against {one:?} for {:?}", filter(0));
    }
}

#[test]
fn a_long_entry_is_taken_apart_and_freed_by_another_thread_once_for_each_kind_of_reader() {
    let mut reading = Reading::new();
    reading.follower.world.bridge.receipts.set_awaited(true);
    let interest = tap::Interest { keys: true, ..Default::default() };
    let (secret, listens) = (tap::name_of(&[7; 32]), tap::Listens::Messages);
    let question = tap::Question { next: 4, secret, listens, interest, wait_us: 1000, ..Default::default() };
    let tap = |reading: &mut Reading| {
        let Driven { node, world, .. } = &mut reading.follower;
        [1, 2].into_iter().for_each(|client| node.on_tap(&*world, Call { client, number: 1 }, question));
    };
    tap(&mut reading);
    reading.turn();
    reading.answers();
    let prev = reading.follower.node.raft.last();
    let entry = effects(4, 3, &deletion(7000));
    let body =
        Body::Append { prev, entries: vec![entry_meta(&entry).unwrap()], commit: 4, round: 1, lease_us: 0 };
    reading.receive(Frame::Raft(Message { term: 3, body }, vec![entry]));
    tap(&mut reading);
    [3, 4].into_iter().for_each(|client| reading.watch(client, "*6999", 4, 0));
    [5, 6].into_iter().for_each(|client| reading.call(client, None, 4, 0));
    // The gateways are told of the new term first.
    reading.confirm();
    reading.answers();
    tap(&mut reading);
    reading.turn_while_due();
    let is_of_entry = |message: &ToMain| match message {
        ToMain::Logged(logged) => logged.contains(&Logged::Term(3)),
        ToMain::Changes(_, ChangesOutcome::TapResponse(bytes)) => {
            matches!(&TapResponse::decode(bytes).unwrap().heard[..], [Heard::Keys(keys)] if keys.len() == 7000)
        }
        message => matches!(message, ToMain::Changes(..)),
    };
    assert_eq!(reading.follower.told().into_iter().filter(is_of_entry).count(), 0);
    assert_eq!(
        reading.settle(),
        4 + 2 + 1,
        "a study for each kind, an answer for each gateway, and one that is freed"
    );
    assert_eq!(reading.follower.told().into_iter().filter(is_of_entry).count(), 7);
    reading.follower.world.now_us += 2_000_000;
    assert_eq!(reading.settle(), 3, "the other studies are freed");
}

#[test]
fn a_long_entry_is_searched_for_the_keys_of_a_transaction_by_another_thread() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&[&deletion(7000), "RAFT.MARK 1 1"]);
    leader.persist();
    leader.world.aside.replace(Some(Vec::new()));
    leader.node.watches.ask(7, WatchQuestion { since: 2, keys: vec![1], epoch: 1, offset: OFFSET });
    let mut reading = Reading { follower: leader, longest: 0, steps: 0 };
    let is_answered =
        |it: &mut Reading| it.follower.told().iter().any(|it| matches!(it, ToMain::Answer { .. }));
    reading.turn_while_due();
    assert!(!is_answered(&mut reading));
    reading.settle();
    assert!(is_answered(&mut reading));
}

#[test]
fn many_gateways_that_lag_take_turns() {
    let mut reading = Reading::new();
    let next = reading.commit(&format!("PUBLISH c {}", "m".repeat(200_000)));
    let (secret, listens) = (tap::name_of(&[7; 32]), tap::Listens::Messages);
    let question = tap::Question { next, secret, listens, wait_us: 1_000_000, ..Default::default() };
    let mut served = Vec::new();
    for _ in 0..5 {
        let Driven { node, world, .. } = &mut reading.follower;
        (0..20).for_each(|client| node.on_tap(&*world, Call { client, number: 1 }, question));
        reading.turn();
        let has_message = |outcome| matches!(outcome, ChangesOutcome::TapResponse(it) if it.len() > 200_000);
        let clients =
            reading.answers().into_iter().filter_map(|(client, it)| has_message(it).then_some(client));
        let before = served.len();
        served.extend(clients);
        assert!(served.len() - before <= 6, "{served:?}");
    }
    assert!((0..20).all(|client| served.contains(&client)), "{served:?}");
}

#[test]
fn many_external_replicas_that_lag_take_turns() {
    let (mut reading, mut replicas) = (Reading::new(), Replicas::default());
    let index = reading.commit(&format!("SET k {}", "v".repeat(1 << 20)));
    let (reply, replies) = std::sync::mpsc::channel();
    let mut ask = |reading: &mut Reading, request: fn(u64) -> ReplicaRequest| {
        for replica in 0..8 {
            replicas.ask(Some(&mut reading.follower.node), replica, request(index), reply.clone());
        }
        reading.confirm();
        reading.turn();
        let mut pump = || {
            replicas.pump(Some(&mut reading.follower.node), &mut reading.follower.world).unwrap();
            (
                replies.try_iter().filter(|reply| matches!(reply, Reply::Chunk(_))).count(),
                replicas.is_behind(),
            )
        };
        [(); 4].map(|()| pump())
    };
    ask(&mut reading, |_| ReplicaRequest::Hold);
    assert_eq!(ask(&mut reading, ReplicaRequest::Chunk), [(2, true), (2, true), (2, true), (2, false)]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// Watchers come, leave and are parked at any stage of the front, and each goes on at the index of its answer (E5).
    #[test]
    fn each_watcher_gets_exactly_the_changes_that_match(
        patterns in prop::collection::vec("[ab*?]{1,3}", 6),
        acts in prop::collection::vec((0..8_u8, 0..6_usize, "[ab]{1,3}"), 60),
    ) {
        let (mut reading, mut written) = (Reading::new(), Vec::new());
        let (mut next, mut told, mut waits) = ([4; 6], [const { Vec::new() }; 6], [false; 6]);
        let last = (0..8).flat_map(|_| (0..6).map(|at| (8, at, String::new())));
        for (act, at, key) in acts.into_iter().chain(last) {
            match act {
                0..=2 => {
                    let mut keys = vec![key];
                    if act == 0 {
                        // These keys make a selection dear, or the entry long.
                        keys.extend(vec!["c".repeat([9, 9, 600, 600, 5000, 140_000][at]); 2]);
                    }
                    written.push((reading.commit(&format!("DEL {}", keys.join(" "))), keys));
                }
                3..=5 | 8 if !waits[at] || act == 3 => {
                    reading.watch(at as u64, &patterns[at], next[at], u64::MAX);
                    waits[at] = true;
                    reading.confirm();
                }
                6 => reading.turn(),
                _ => {}
            }
            if act >= 7 {
                reading.settle();
            }
            for (client, outcome) in reading.answers() {
                let ChangesOutcome::Watched { next: index, .. } = outcome else { panic!("{outcome:?}") };
                told[client as usize].extend(keys_of(&outcome));
                (next[client as usize], waits[client as usize]) = (index, false);
            }
        }
        for (pattern, told) in patterns.iter().zip(told) {
            let mut expected = written.clone();
            expected.iter_mut().for_each(|(_, keys)| keys.retain(|it| glob::matches(pattern.as_bytes(), it.as_bytes())));
            expected.retain(|(_, keys)| !keys.is_empty());
            prop_assert!(told == expected, "{pattern}");
        }
    }
}
