//! Tests of comparing datasets, and of replacing a wrong one.

use super::snapshots::about;
use super::*;
use crate::frames::{ComparisonFrame, Frame, SliceFrame, SliceId, SnapshotFrame};
use redisraft_consensus::Role;
use redisraft_model::bridge::{Answer, ToNode};
use redisraft_model::dataset::digest::Digest;
use redisraft_model::dataset::slices::{Readout, Slice, Unread};
use redisraft_storage::snapshot::{Done, Job};

const RIGHT: Digest = [1; 20];
const WRONG: Digest = [2; 20];
/// The entry that the leader's mark follows.
const AT: Position = Position { index: 3, term: 2 };

impl Driven {
    fn compared(&mut self, peer: NodeId) -> Vec<ComparisonFrame> {
        self.take_sent(|to, frame| match frame {
            Frame::Comparison(frame) if to == peer => Some(frame),
            _ => None,
        })
    }

    fn compare(&mut self, from: NodeId, frame: ComparisonFrame) {
        self.deliver(from, Frame::Comparison(frame));
    }

    fn slice_frames(&mut self, peer: NodeId) -> Vec<SliceFrame> {
        self.take_sent(|to, frame| match frame {
            Frame::Slices(frame) if to == peer => Some(frame),
            _ => None,
        })
    }

    /// Node 2 asks for a slice at this entry.
    fn ask_for_slice(&mut self, index: u64, term: u64) -> SliceId {
        let id = SliceId { at: Position { index, term }, number: 50 };
        self.deliver(2, Frame::Slices(SliceFrame::Read { id, items: "items".into(), is_last: false }));
        id
    }

    fn sliced(&mut self, attempt: u64) {
        self.node.on_sliced(&mut self.world, attempt, Ok(Slice::default()));
        self.turn();
    }

    fn digested(&mut self, attempt: u64, digest: Digest) {
        self.node.on_digest(&mut self.world, attempt, Ok(digest));
        self.turn();
    }

    /// Leads three nodes and has its own digest of entry 3, after which the others were asked.
    fn comparing_leader(own: Digest) -> Driven {
        let mut driven = Driven::leader_of_three();
        driven.told();
        driven.node.on_compare(&mut driven.world, 77);
        driven.turn();
        driven.await_turn_to_fork();
        assert_eq!(driven.told(), [ToMain::Digest { epoch: 1, attempt: 1 }]);
        driven.execute(&["SET a 1", "RAFT.MARK 1 1 1"]);
        driven.digested(1, own);
        for peer in [2, 3] {
            assert_eq!(driven.compared(peer), [ComparisonFrame::Compare { at: AT }]);
        }
        driven
    }

    /// A follower of node 2 whose dataset was found to differ at entry 3.
    fn differing_follower() -> Driven {
        let mut driven = Driven::fed_follower();
        driven.compare(2, ComparisonFrame::Compare { at: AT });
        driven.digested(1, WRONG);
        driven.compared(2);
        driven.compare(2, ComparisonFrame::Differs { at: AT });
        driven.finish_replaced_dump();
        driven
    }

    /// No snapshot is asked for before the dataset that has lost is in a file.
    fn finish_replaced_dump(&mut self) {
        assert!(self.fed_text().contains("replaced-raft-") && self.compared(2).is_empty());
        self.world.fed.clear();
        let saved = ToNode::SnapshotSaved { attempt: 2, file: "replaced".into() };
        self.node.on_request(&mut self.world, saved).expect("no failure");
        self.world.now_us += crate::forks::POLL_US;
        self.turn();
        assert!(!self.jobs().iter().any(|job| matches!(job, Job::Discard { .. })));
    }
}

#[test]
fn two_datasets_beside_a_witness_agree_or_have_no_majority() {
    for (digest, verdict) in [(RIGHT, "2 of 2 nodes agree"), (WRONG, "no majority has the same")] {
        let mut driven = Driven::comparing_leader(RIGHT);
        driven.hear_node_role(3, super::node_roles::WITNESS);
        driven.compare(3, ComparisonFrame::Digest { at: AT, digest: None });
        driven.compare(2, ComparisonFrame::Digest { at: AT, digest: Some(digest) });
        let answers = format!("{:?}", driven.answers());
        assert!(answers.contains(verdict) && driven.compared(2).is_empty(), "{answers}");
    }
}

#[test]
fn nodes_with_one_dataset_agree() {
    let mut driven = Driven::comparing_leader(RIGHT);
    driven.compare(2, ComparisonFrame::Digest { at: Position { index: 2, term: 2 }, digest: Some(WRONG) });
    driven.compare(2, ComparisonFrame::Digest { at: AT, digest: Some(RIGHT) });
    assert!(driven.answers().is_empty(), "one more is to answer");
    driven.compare(3, ComparisonFrame::Digest { at: AT, digest: Some(RIGHT) });
    assert_eq!(driven.answers(), [Answer::Text("3 of 3 nodes agree at entry 3".into())]);
    assert!(driven.compared(2).is_empty() && driven.compared(3).is_empty());
}

#[test]
fn a_digest_may_be_there_before_the_mark_that_tells_its_entry() {
    let mut driven = Driven::leader_of_three();
    driven.node.on_compare(&mut driven.world, 77);
    driven.turn();
    driven.await_turn_to_fork();
    driven.digested(1, RIGHT);
    driven.execute(&["SET a 1", "RAFT.MARK 1 1 1"]);
    for peer in [2, 3] {
        assert_eq!(driven.compared(peer), [ComparisonFrame::Compare { at: AT }]);
        driven.compare(peer, ComparisonFrame::Digest { at: AT, digest: Some(RIGHT) });
    }
    assert_eq!(driven.answers(), [Answer::Text("3 of 3 nodes agree at entry 3".into())]);
}

#[test]
fn a_leader_whose_server_is_not_ready_compares_later() {
    let mut driven = Driven::start(&[1, 2, 3]);
    driven.connect_feed();
    driven.elect();
    driven.node.on_compare(&mut driven.world, 77);
    driven.turn();
    driven.acknowledge(2);
    driven.world.bridge.set_applied(2);
    driven.turn();
    assert_eq!(driven.told(), [ToMain::Promote { epoch: 1 }]);
    driven.node.on_promoted(&mut driven.world, 1, REPLID.to_string(), OFFSET);
    driven.node.on_capture_up();
    driven.pass(5);
    assert!(driven.told().contains(&ToMain::Digest { epoch: 1, attempt: 1 }));
}

#[test]
fn a_node_that_does_not_answer_is_not_waited_for_forever() {
    let mut driven = Driven::comparing_leader(RIGHT);
    driven.compare(2, ComparisonFrame::Digest { at: AT, digest: Some(RIGHT) });
    driven.pass(59);
    assert!(driven.answers().is_empty());
    driven.pass(2);
    assert_eq!(driven.answers(), [Answer::Text("2 of 3 nodes agree at entry 3".into())]);
}

#[test]
fn a_node_with_another_dataset_than_the_majority_is_told() {
    let mut driven = Driven::comparing_leader(RIGHT);
    driven.compare(3, ComparisonFrame::Digest { at: AT, digest: Some(WRONG) });
    driven.compare(2, ComparisonFrame::Digest { at: AT, digest: Some(RIGHT) });
    let answers = driven.answers();
    assert!(
        matches!(&answers[..], [Answer::Refused(text)] if text.contains("node 3 differs")),
        "{answers:?}"
    );
    assert_eq!(driven.compared(3), [ComparisonFrame::Differs { at: AT }]);
    assert!(driven.compared(2).is_empty());
    driven.compare(3, ComparisonFrame::Renew { through: 3 });
    assert!(
        driven.told().iter().any(|told| matches!(told, ToMain::Snapshot { .. })),
        "it has none of entry 3 yet"
    );
}

#[test]
fn leader_that_differs_from_the_majority_overrules_it() {
    let mut driven = Driven::comparing_leader(WRONG);
    for peer in [2, 3] {
        driven.compare(peer, ComparisonFrame::Digest { at: AT, digest: Some(RIGHT) });
    }
    for peer in [2, 3] {
        assert_eq!(
            driven.compared(peer),
            [ComparisonFrame::Overruled { at: AT }, ComparisonFrame::Differs { at: AT }]
        );
    }
    assert!(!driven.node.abstains());
}

#[test]
fn overruled_follower_abstains_and_wants_a_snapshot_of_a_later_entry() {
    let mut driven = Driven::fed_follower();
    driven.compare(2, ComparisonFrame::Compare { at: AT });
    driven.digested(1, RIGHT);
    driven.compared(2);
    driven.compare(2, ComparisonFrame::Overruled { at: AT });
    driven.compare(2, ComparisonFrame::Differs { at: AT });
    driven.finish_replaced_dump();
    assert_eq!(driven.compared(2), [ComparisonFrame::Renew { through: 4 }]);
    assert!(driven.node.abstains() && driven.node.repair.datasets.is_in_doubt());
}

#[test]
fn leader_that_differs_gives_leadership_away_beside_the_last_release() {
    let mut driven = Driven::comparing_leader(WRONG);
    driven.world.former.insert(3);
    driven.acknowledge(2);
    driven.acknowledge(3);
    for peer in [2, 3] {
        driven.compare(peer, ComparisonFrame::Digest { at: AT, digest: Some(RIGHT) });
    }
    assert!(driven.node.leadership.is_handing_over());
}

#[test]
fn the_feed_stops_at_the_entry_that_is_compared() {
    let mut driven = Driven::fed_follower();
    let entries = [effects(4, 2, "SET c 1"), effects(5, 2, "SET d 1")];
    driven.append(2, 2, (3, 2), &entries, 3);
    driven.compare(2, ComparisonFrame::Compare { at: Position { index: 4, term: 2 } });
    driven.append(2, 2, (5, 2), &[], 5);
    driven.persist();
    driven.world.now_us += 10_000;
    driven.turn();
    let fed = driven.fed_text();
    let digest = "RAFT.APPLIED\r\n$1\r\n4\r\n*2\r\n$11\r\nRAFT.DIGEST\r\n$1\r\n1\r\n";
    assert!(fed.contains(digest) && fed.contains("RAFT.APPLIED\r\n$1\r\n5\r\n"), "{fed:?}");
    driven.digested(1, RIGHT);
    let at = Position { index: 4, term: 2 };
    assert_eq!(driven.compared(2), [ComparisonFrame::Digest { at, digest: Some(RIGHT) }]);
}

#[test]
fn a_dataset_that_is_past_the_entry_is_not_compared() {
    let mut driven = Driven::fed_follower();
    let at = Position { index: 2, term: 2 };
    driven.compare(2, ComparisonFrame::Compare { at });
    assert_eq!(driven.compared(2), [ComparisonFrame::Digest { at, digest: None }]);
    assert!(!driven.fed_text().contains("RAFT.DIGEST"));
}

#[test]
fn a_wrong_dataset_is_replaced_by_a_snapshot_of_the_leader() {
    let mut driven = Driven::differing_follower();
    assert_eq!(driven.compared(2), [ComparisonFrame::Renew { through: 3 }]);
    assert!(driven.world.bridge.status().comparison.differs);
    driven.compact(false);
    assert!(!driven.fed_text().contains("RAFT.SNAPSHOT"), "of a wrong dataset");
    driven.receive(2, 2, Body::TimeoutNow, &[]);
    assert_ne!(driven.node.raft.role(), Role::Candidate, "it does not lead");
    let rdb = [7; 100];
    let id = about(3, 2, &rdb).id;
    driven.hand(2, SnapshotFrame::Offer(Box::new(about(3, 2, &rdb))));
    driven.hand(2, SnapshotFrame::Part { id, offset: 0, bytes: Bytes::copy_from_slice(&rdb) });
    let jobs = driven.jobs();
    assert!(jobs.iter().any(|job| matches!(job, Job::Part { .. })), "though the log holds entry 3: {jobs:?}");
    driven.done(Done::Parted { reception: 1, id, through: 100, result: Ok(true) });
    assert!(driven.world.fed.contains(&Fed::Close), "the dataset is loaded anew");
    assert!(!driven.world.bridge.status().comparison.differs);
}

#[test]
fn a_dataset_that_was_loaded_since_is_not_called_wrong() {
    let mut driven = Driven::fed_follower();
    driven.compare(2, ComparisonFrame::Compare { at: AT });
    driven.digested(1, WRONG);
    driven.psync("another", 5);
    driven.compare(2, ComparisonFrame::Differs { at: AT });
    assert!(!driven.world.bridge.status().comparison.differs);
}

#[test]
fn another_interval_moves_the_next_fork_of_a_server_that_cannot_read_slices() {
    let mut driven = Driven::leader_of_three();
    driven.node.repair.datasets.do_without_slices();
    let mut compares_within = |interval_secs, heartbeats| {
        let settings =
            Settings { digest_interval_secs: interval_secs, ..Settings::clone(&driven.node.settings) };
        driven.node.on_settings(&mut driven.world, Arc::new(settings)).expect("no failure");
        driven.pass(heartbeats);
        let told = driven.told();
        assert!(!told.iter().any(|told| matches!(told, ToMain::Slice { .. })));
        told.iter().any(|told| matches!(told, ToMain::Digest { .. }))
    };
    // The hour has begun at the election.
    assert!(!compares_within(10, 10));
    assert!(!compares_within(20, 20), "a longer interval moves it, too");
    assert!(compares_within(12, 2), "the time that has passed counts");
}

#[test]
fn the_periodic_comparison_forks_only_if_a_server_cannot_read_slices() {
    let mut driven = Driven::leader_of_three();
    let settings = Settings { digest_interval_secs: 2, ..Settings::clone(&driven.node.settings) };
    driven.node.on_settings(&mut driven.world, Arc::new(settings)).expect("no failure");
    driven.told();
    driven.pass(10);
    let told = driven.told();
    assert!(matches!(told[..], [ToMain::Slice { epoch: 1, attempt: 1, .. }]), "{told:?}");
    driven.sliced(1);
    driven.execute(&["SET a 1", "RAFT.MARK 1 1 1"]);
    let id = SliceId { at: AT, number: 1 };
    assert_eq!(driven.slice_frames(3), [SliceFrame::Read { id, items: Bytes::new(), is_last: false }]);
    driven.deliver(3, Frame::Slices(SliceFrame::Reply { id, readout: Err(Unread::Unable) }));
    driven.pass(5);
    let told = driven.told();
    assert!(matches!(told[..], [ToMain::Digest { .. }]), "{told:?}");
}

#[test]
fn a_slice_is_read_exactly_at_its_entry_or_not_at_all() {
    let mut driven = Driven::fed_follower();
    let id = driven.ask_for_slice(2, 2);
    assert_eq!(driven.slice_frames(2), [SliceFrame::Reply { id, readout: Err(Unread::NotNow) }]);
    let id = driven.ask_for_slice(4, 2);
    driven.append(2, 2, (3, 2), &[effects(4, 2, "SET c 1"), effects(5, 2, "SET d 1")], 5);
    driven.persist();
    driven.world.now_us += 10_000;
    driven.turn();
    let (fed, slice) =
        (driven.fed_text(), "$1\r\n4\r\n*3\r\n$11\r\nRAFT.DIGEST\r\n$1\r\n1\r\n$5\r\nitems\r\n");
    assert!(fed.contains(slice) && fed.contains("RAFT.APPLIED\r\n$1\r\n5\r\n"), "{fed:?}");
    driven.sliced(1);
    assert_eq!(driven.slice_frames(2), [SliceFrame::Reply { id, readout: Ok(Readout::default()) }]);

    let id = driven.ask_for_slice(5, 1);
    driven.sliced(2);
    assert_eq!(
        driven.slice_frames(2),
        [SliceFrame::Reply { id, readout: Err(Unread::NotNow) }],
        "another term"
    );
}

#[test]
fn a_verdict_on_a_slice_counts_only_for_the_dataset_that_was_read() {
    for is_loaded_since in [false, true] {
        let mut driven = Driven::fed_follower();
        let id = driven.ask_for_slice(3, 2);
        driven.sliced(1);
        if is_loaded_since {
            driven.psync("another", 5);
        }
        driven.deliver(2, Frame::Slices(SliceFrame::Differs { id, text: "a key is changed".into() }));
        assert_eq!(driven.world.bridge.status().comparison.differs, !is_loaded_since);
        if !is_loaded_since {
            driven.slice_frames(2);
            driven.ask_for_slice(3, 2);
            let refusal = SliceFrame::Reply { id, readout: Err(Unread::NotNow) };
            assert_eq!(driven.slice_frames(2), [refusal], "a wrong dataset is no part of a majority");
        }
    }
}
