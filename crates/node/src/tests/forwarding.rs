//! Tests of what the log tells about forwarded commands: their receipts, and the keys that a client has watched.

use super::installing::serve;
use super::snapshots::about;
use super::*;
use crate::frames::SnapshotFrame;
use redisraft_model::bridge::Answer;
use redisraft_model::bridge::receipts::WatchQuestion;
use redisraft_model::effects::touched::name_of;
use redisraft_model::records::receipts::Logged;

impl Driven {
    fn logged(&mut self) -> Vec<Logged> {
        let logged = |message| if let ToMain::Logged(logged) = message { logged } else { Vec::new() };
        self.told().into_iter().flat_map(logged).collect()
    }

    /// Asks whether `key` has changed after entry `since`, and up to `offset` of the stream.
    fn ask_about_watch(&mut self, key: &str, since: u64, offset: u64) {
        let keys = vec![name_of(key.as_bytes())];
        self.node.watches.ask(7, WatchQuestion { since, keys, epoch: 1, offset });
        self.turn();
    }

    /// Returns `None` while there is no answer.
    fn has_watch_changed(&mut self) -> Option<bool> {
        self.told().into_iter().find_map(|message| match message {
            ToMain::Answer { request_id: 7, answer: Answer::Count(count) } => Some(count > 0),
            _ => None,
        })
    }
}

#[test]
fn entries_that_a_snapshot_replaces_are_a_gap_before_any_later_term() {
    let (mut follower, rdb) = (Driven::fed_follower(), [7; 100]);
    follower.world.bridge.receipts.set_awaited(true);
    follower.turn();
    assert_eq!(follower.logged(), [Logged::Term(2)]);
    follower.append(2, 3, (3, 2), &[], 3);
    follower.persist();
    follower.hand(2, SnapshotFrame::Offer(Box::new(about(50, 3, &rdb))));
    serve(&mut follower, 2, &rdb);
    follower.turn();
    assert_eq!(follower.logged(), [Logged::Gap, Logged::Term(3)]);
}

#[test]
fn a_watched_key_has_changed_if_a_later_entry_may_have_touched_it() {
    let mut leader = Driven::leader_of_three();
    for (sequence, command) in (1..).zip(["FLUSHALL", "SET a 1", "RENAME b c"]) {
        leader.execute(&[command, &format!("RAFT.MARK 1 {sequence}")]);
        leader.persist();
        leader.acknowledge(2);
    }
    assert_eq!(leader.world.last_index(), 5);
    for (key, since, has_changed) in
        [("a", 3, true), ("a", 4, false), ("c", 3, true), ("c", 5, false), ("d", 3, false), ("d", 2, true)]
    {
        leader.ask_about_watch(key, since, OFFSET);
        assert_eq!(leader.has_watch_changed(), Some(has_changed), "{key} since entry {since}");
    }
}

#[test]
fn a_watch_is_checked_only_when_the_effects_before_it_are_in_the_log() {
    let (mut leader, batch) = (Driven::leader_of_three(), ["SET a 1", "RAFT.MARK 1 1"]);
    leader.ask_about_watch("a", 2, OFFSET + stream(&batch).len() as u64);
    assert_eq!(leader.has_watch_changed(), None);
    leader.execute(&batch);
    leader.persist();
    assert_eq!(leader.has_watch_changed(), Some(true));
}
