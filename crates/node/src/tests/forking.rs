//! Tests of what the other components do with the turns and announcements of forks.

use super::handing_over::ask;
use super::*;
use crate::frames::ForkFrame;
use redisraft_consensus::Role;
use redisraft_model::bridge::{Answer, ToNode};

/// The page tables of 50 GB, whose fork is announced for 20 s.
const LARGE_BYTES: u64 = 100_000_000;
const PAUSE: ForkFrame = ForkFrame::Pause { number: 7, length_us: 20_000_000 };
const RESUMED: ForkFrame = ForkFrame::Resumed { number: 7, took_us: 2_000_000 };

impl Driven {
    fn playing_forks(mut self) -> Driven {
        self.world.plays_forks = true;
        self.told();
        self
    }

    fn fork_frames(&mut self, peer: NodeId) -> Vec<ForkFrame> {
        self.take_sent(|to, frame| match frame {
            Frame::Fork(frame) if to == peer => Some(frame),
            _ => None,
        })
    }

    /// Both peers agree to this node's turn. Returns its sequence number.
    fn grant_turn(&mut self) -> u64 {
        let agree = |peer| {
            let Some(ForkFrame::Ask { number, sequence }) = self.fork_frames(peer).pop() else {
                panic!("no question")
            };
            self.deliver(peer, Frame::Fork(ForkFrame::Agree { number }));
            sequence
        };
        [2, 3].map(agree)[0]
    }

    fn hear_server(&mut self, message: ToNode) {
        self.node.on_request(&mut self.world, message).unwrap();
        self.turn();
    }

    fn enter_fork(&mut self) {
        self.hear_server(ToNode::Forking { page_table_bytes: LARGE_BYTES, go: std::sync::mpsc::channel().0 });
    }

    /// Half seconds pass, and no peer answers.
    fn pass_in_silence(&mut self, half_seconds: u64) {
        for _ in 0..half_seconds {
            self.world.now_us += 500_000;
            self.turn();
        }
    }
}

#[test]
fn a_snapshot_waits_for_its_turn_and_keeps_it_until_the_dump_is_written() {
    let mut follower = Driven::fed_follower().playing_forks();
    follower.compact(false);
    assert!(!follower.fed_text().contains("RAFT.SNAPSHOT"));
    assert_eq!(follower.grant_turn(), 0, "it has no snapshot");
    assert!(follower.fed_text().contains("RAFT.SNAPSHOT"));
    follower.deliver(3, Frame::Fork(ForkFrame::Ask { number: 9, sequence: 0 }));
    assert_eq!(follower.fork_frames(3), [ForkFrame::Busy { number: 9 }]);
    follower.saved(1);
    assert_eq!(follower.fork_frames(3), [ForkFrame::Agree { number: 9 }]);
}

#[test]
fn a_leader_comes_after_its_followers_with_a_snapshot_and_with_a_digest() {
    let mut leader = Driven::leader_of_three().playing_forks();
    leader.compact(false);
    assert_eq!(
        (leader.told(), leader.grant_turn()),
        (vec![ToMain::Answer { request_id: 77, answer: Answer::Ok }], 2)
    );
    assert!(matches!(leader.told()[..], [ToMain::Snapshot { .. }]));

    let mut leader = Driven::leader_of_three().playing_forks();
    leader.node.on_compare(&mut leader.world, 77);
    leader.turn();
    assert_eq!((leader.told(), leader.grant_turn()), (vec![], 2));
    leader.pass(1);
    assert!(matches!(leader.told()[..], [ToMain::Digest { .. }]));
}

#[test]
fn a_node_whose_disk_is_nearly_full_does_not_wait_for_its_turn() {
    let mut follower = Driven::fed_follower().playing_forks();
    follower.world.bridge.set_disk_free_bytes(1000);
    follower.compact(false);
    assert!(follower.fed_text().contains("RAFT.SNAPSHOT"));
}

#[test]
fn a_leader_that_forks_has_not_failed_and_keeps_its_clients() {
    let mut follower = Driven::fed_follower().playing_forks();
    follower.deliver(2, Frame::Fork(PAUSE));
    follower.pass_in_silence(20);
    let status = follower.world.bridge.status();
    assert_eq!(status.leader().map(|leader| (leader.id, leader.failed)), Some((2, false)));
    follower.deliver(2, Frame::Fork(RESUMED));
    follower.pass_in_silence(3);
    assert_eq!(follower.node.raft.role(), Role::PreCandidate, "its host has died after the fork");
}

#[test]
fn a_fork_is_neither_a_stall_nor_an_outage() {
    let mut leader = Driven::leader_of_three().playing_forks();
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    leader.enter_fork();
    leader.main_stalled = true;
    leader.pass_in_silence(30);
    assert_eq!(leader.node.leadership.watchdog.stall_counts(), (0, 0));
    assert!(leader.node.raft.role() == Role::Leader && !leader.node.server.outage.refuses_writes());
    assert!(!leader.node.has_failed(2));
}

#[test]
fn a_hand_over_waits_for_the_fork_of_its_target() {
    let mut leader = Driven::leader_of_three().playing_forks();
    leader.deliver(3, Frame::Fork(PAUSE));
    for _ in 0..4 {
        leader.pass_in_silence(1);
        leader.acknowledge(2);
    }
    ask(&mut leader, Some(3));
    assert_eq!(leader.told(), []);
    leader.deliver(3, Frame::Fork(RESUMED));
    assert_eq!(leader.told(), [ToMain::Seal { attempt: 1 }]);
}

#[test]
fn a_peer_whose_link_was_down_learns_that_the_fork_is_over() {
    let mut leader = Driven::leader_of_three().playing_forks();
    leader.enter_fork();
    leader.hear_server(ToNode::Forked { took_us: 5 });
    leader.fork_frames(2);
    leader.node.on_peer_up(&mut leader.world, 2).unwrap();
    assert!(matches!(leader.fork_frames(2)[..], [ForkFrame::Resumed { took_us: 5, .. }]));
}
