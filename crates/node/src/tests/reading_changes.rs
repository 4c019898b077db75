//! Tests of what the readers of `RAFT.CHANGES` and `RAFT.WATCH` are given, and when.

use super::*;
use crate::frames::ReadFrame;
use redisraft_model::bridge::changes::{Call, ChangesOutcome, Filter, Question, Wanted};

impl Driven {
    pub(super) fn ask_changes(&mut self, client: u64, from: u64, block_us: u64) {
        let question =
            Question { wanted: Wanted::From(from), count: u64::MAX, block_us, history: None, filter: None };
        self.node.on_reader(&self.world, Call { client, number: 1 }, question);
        self.turn();
    }

    /// Node 2 answers the request for a read index.
    pub(super) fn name_read_index(&mut self, index: u64) {
        let mut asked = self.take_sent(|_, frame| match frame {
            Frame::Read(ReadFrame::Ask(request)) => Some(request),
            _ => None,
        });
        self.deliver(2, Frame::Read(ReadFrame::Index { request: asked.pop().unwrap(), index }));
    }

    pub(super) fn outcomes(&mut self) -> Vec<ChangesOutcome> {
        let outcome = |message| match message {
            ToMain::Changes(_, outcome) => Some(outcome),
            _ => None,
        };
        self.told().into_iter().filter_map(outcome).collect()
    }
}

fn only(index: u64, command: &str) -> [ChangesOutcome; 1] {
    [ChangesOutcome::Entries { next: index + 1, entries: vec![(index, stream(&[command]).into())] }]
}

#[test]
fn a_leader_confirms_that_it_leads_and_gives_only_committed_entries() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["SET k v", "RAFT.MARK 1 1"]);
    leader.persist();
    leader.ask_changes(7, 1, 0);
    assert_eq!(leader.outcomes(), []);
    leader.acknowledge_only(2, 2);
    assert_eq!(leader.outcomes(), [ChangesOutcome::Entries { next: 3, entries: vec![] }]);
    leader.ask_changes(7, 3, u64::MAX);
    leader.pass(1);
    assert_eq!(leader.outcomes(), only(3, "SET k v"));
}

#[test]
fn a_follower_answers_when_it_has_an_index_that_was_asked_for_after_the_call() {
    let mut follower = Driven::fed_follower();
    follower.ask_changes(7, 4, 0);
    follower.ask_changes(8, 4, 0);
    follower.name_read_index(4);
    assert_eq!(follower.outcomes(), []);
    follower.append(2, 2, (3, 2), &[effects(4, 2, "SET c 1")], 4);
    assert_eq!(follower.outcomes(), only(4, "SET c 1"));
    follower.name_read_index(4);
    assert_eq!(follower.outcomes(), only(4, "SET c 1"));
}

#[test]
fn a_damaged_entry_or_a_lost_leader_is_not_taken_for_the_end_of_the_log() {
    for (from, block_us, outcome) in [(2, 0, ChangesOutcome::Lags), (4, u64::MAX, ChangesOutcome::NoLeader)] {
        let mut follower = Driven::fed_follower();
        follower.world.harm(2);
        follower.ask_changes(7, from, block_us);
        follower.name_read_index(3);
        assert_eq!(follower.outcomes(), []);
        follower.pass(8);
        assert_eq!(follower.outcomes(), [outcome]);
    }
}

#[test]
fn the_log_is_kept_for_a_reader_until_it_disconnects() {
    let mut follower = Driven::fed_follower();
    follower.ask_changes(7, 2, 0);
    follower.name_read_index(3);
    assert_eq!(follower.node.needed_by_peers(follower.world.now_us), 1);
    for passed in [1, follower.node.committed] {
        let question = Question { wanted: Wanted::End, count: 1, block_us: 0, history: None, filter: None };
        follower.node.on_reader(&follower.world, Call { client: 7, number: 2 }, question);
        assert_eq!(follower.node.needed_by_peers(follower.world.now_us), passed, "it may read up to the end");
    }
    follower.node.readers.forget(7);
    assert_eq!(follower.node.needed_by_peers(follower.world.now_us), u64::MAX);
}

/// A follower at which client 7 waits for ever for changes of the keys `w*`, from the end of the log on.
fn watched_follower() -> Driven {
    let mut follower = Driven::fed_follower();
    let filter = Some(Filter { database: 0, pattern: b"w*".into(), readable: None });
    let question = Question { wanted: Wanted::From(4), count: 9, block_us: u64::MAX, history: None, filter };
    follower.node.on_reader(&follower.world, Call { client: 7, number: 1 }, question);
    follower.turn();
    follower.name_read_index(3);
    follower
}

#[test]
fn a_watcher_is_not_woken_by_other_keys_and_the_log_is_kept_for_it_for_a_while() {
    let mut follower = watched_follower();
    follower.append(2, 2, (3, 2), &[effects(4, 2, "SET other 1")], 4);
    assert_eq!(follower.outcomes(), []);
    follower.append(2, 2, (4, 2), &[effects(5, 2, "SET w 1"), effects(6, 2, "SET other 2")], 6);
    let outcomes = follower.outcomes();
    let [ChangesOutcome::Watched { next: 7, entries, is_current: true }] = &outcomes[..] else {
        panic!("{outcomes:?}")
    };
    assert_eq!(Vec::from_iter(entries.iter().map(|(index, it)| (*index, it.positions.len()))), [(5, 1)]);
    let now_us = follower.world.now_us;
    assert_eq!(follower.node.needed_by_peers(now_us + 299_000_000), 3);
    assert_eq!(follower.node.needed_by_peers(now_us + 300_000_000), u64::MAX);
}

#[test]
fn a_watcher_that_has_passed_much_of_the_log_is_told_its_new_index() {
    let mut follower = watched_follower();
    follower.append(2, 2, (3, 2), &[effects(4, 2, &format!("SET other {}", "v".repeat(1 << 20)))], 4);
    assert_eq!(follower.outcomes(), []);
    follower.world.now_us += 1_000_000;
    follower.append(2, 2, (4, 2), &[], 4);
    assert_eq!(follower.outcomes(), [ChangesOutcome::Entries { next: 5, entries: vec![] }]);
}

#[test]
fn an_erasure_ends_the_calls_that_wait_behind_its_entries_and_waits_briefly_for_other_watchers() {
    let mut follower = watched_follower();
    follower.ask_changes(8, 4, u64::MAX);
    follower.name_read_index(3);
    follower.append(2, 2, (3, 2), &[Entry::new(4, 2, Kind::NoOp, Bytes::new())], 4);
    let now_us = follower.world.now_us;
    assert_eq!((follower.outcomes(), follower.node.needed_by_peers(now_us)), (vec![], 3));
    follower.node.readers.make_way(4, now_us);
    follower.turn();
    assert_eq!(follower.outcomes(), [(); 2].map(|()| ChangesOutcome::Entries { next: 5, entries: vec![] }));
    assert_eq!(follower.node.needed_by_peers(now_us), 4);

    follower.node.readers.forget(8);
    follower.node.readers.make_way(5, now_us);
    assert_eq!(
        [4, 5].map(|seconds| follower.node.needed_by_peers(now_us + seconds * 1_000_000)),
        [4, u64::MAX]
    );
}

#[test]
fn each_leader_is_told_what_the_watchers_look_for_again_and_again_until_they_are_gone() {
    let mut follower = watched_follower();
    let told = |follower: &mut Driven| {
        follower
            .take_sent(|to, frame| matches!(frame, Frame::Watched(it) if it[0].bytes == b"w").then_some(to))
    };
    assert_eq!(told(&mut follower), [2]);
    follower.append(3, 3, (3, 2), &[], 3);
    assert_eq!(told(&mut follower), [3]);
    for (seconds, expected) in [(5, &[3][..]), (1, &[]), (4, &[3]), (0, &[]), (10, &[])] {
        if seconds == 0 {
            follower.node.readers.forget(7);
        }
        follower.world.now_us += seconds * 1_000_000;
        follower.append(3, 3, (3, 2), &[], 3);
        assert_eq!(told(&mut follower), expected);
    }
}
