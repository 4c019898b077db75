//! Tests of a leader whose server does not become ready.

use super::changing::notice;
use super::standing_still::pass_until_told;
use super::{Driven, stream};
use crate::frames::{MembershipFrame, NodeMetadata};
use redisraft_consensus::{Body, NodeId, Role};
use redisraft_model::bridge::{Answer, ToMain};

/// Everything is committed, and the local server has executed nothing of it.
fn idle_leader() -> Driven {
    let mut leader = Driven::start(&[1, 2, 3]);
    leader.connect_feed();
    leader.elect();
    leader.acknowledge(2);
    leader.acknowledge(3);
    leader
}

/// Returns the half seconds until a successor is sent `TimeoutNow`, and that successor.
fn kept_for(leader: &mut Driven) -> (u64, NodeId) {
    let told = (1..100).find_map(|half_seconds| Some((half_seconds, pass_until_told(leader, 1)?)));
    told.expect("leadership is offered")
}

/// `successor` takes over in the next term, and gives leadership back.
fn comes_back(leader: &mut Driven, successor: NodeId) {
    let (term, last) = (leader.node.raft.term(), leader.world.last_index());
    leader.append(successor, term + 1, (last, term), &[], last);
    assert_eq!(leader.node.raft.role(), Role::Follower);
    leader.receive(successor, term + 1, Body::TimeoutNow, &[]);
    leader.persist();
    leader.receive(successor, term + 2, Body::VoteReply { granted: true }, &[]);
    leader.persist();
    assert_eq!(leader.node.raft.role(), Role::Leader);
    leader.sent(2);
    leader.sent(3);
}

#[test]
fn it_offers_leadership_each_time_later_and_not_to_the_same_node() {
    let mut leader = idle_leader();
    let (first, to) = kept_for(&mut leader);
    assert!((4..6).contains(&first), "two election timeouts: {first}");
    comes_back(&mut leader, to);
    let (second, other) = kept_for(&mut leader);
    assert!(second >= 8 && other != to, "{second}, node {other}");
    comes_back(&mut leader, other);
    let (third, _) = kept_for(&mut leader);
    assert!(third >= 16, "{third}");
    assert_eq!(leader.told(), [], "there was nothing to seal");
}

#[test]
fn it_hands_over_only_to_a_server_that_is_further_ahead() {
    let mut leader = idle_leader();
    let report = |leader: &mut Driven, peer, applied| {
        notice(
            leader,
            peer,
            &MembershipFrame::NodeMetadata(NodeMetadata { applied, ..NodeMetadata::default() }),
        )
    };
    [2, 3].into_iter().for_each(|peer| report(&mut leader, peer, 0));
    assert_eq!(pass_until_told(&mut leader, 20), None);
    report(&mut leader, 3, 2);
    assert_eq!(kept_for(&mut leader), (1, 3));
}

#[test]
fn who_has_not_taken_over_is_not_asked_again_at_once() {
    let mut leader = idle_leader();
    let (_, first) = kept_for(&mut leader);
    leader.acknowledge(2);
    leader.acknowledge(3);
    leader.pass(5);
    assert!(!leader.node.leadership.is_handing_over(), "it does not stand");
    let (_, second) = kept_for(&mut leader);
    assert_ne!(first, second);
}

#[test]
fn it_keeps_leadership_when_nobody_else_has_everything() {
    let mut leader = Driven::start(&[1, 2, 3]);
    leader.connect_feed();
    leader.elect();
    leader.acknowledge(3);
    leader.node.on_peer_unreachable(&mut leader.world, 3).unwrap();
    let no_op = leader.world.last_index();
    for _ in 0..20 {
        leader.world.now_us += 500_000;
        leader.turn();
        let told = leader.world.sent.iter().any(|(_, frame)| frame.kind == 8);
        assert!(!told && !leader.node.leadership.is_handing_over(), "entry {no_op} is here and on node 3");
        leader.acknowledge_only(2, no_op - 1);
    }
}

#[test]
fn it_hands_over_when_it_is_asked_to() {
    let mut leader = idle_leader();
    leader.node.on_transfer(&mut leader.world, 77, Some(2));
    leader.turn();
    assert!(leader.sent(2).iter().any(|message| message.body == Body::TimeoutNow));
    let (term, last) = (leader.node.raft.term(), leader.world.last_index());
    leader.append(2, term + 1, (last, term), &[], last);
    assert_eq!(leader.told(), [ToMain::Answer { request_id: 77, answer: Answer::Ok }]);
}

/// Effects executed during the hand-over would be in no log.
#[test]
fn its_gate_stays_shut_until_the_hand_over_is_decided() {
    let mut leader = idle_leader();
    leader.node.on_transfer(&mut leader.world, 77, Some(2));
    leader.turn();
    leader.world.bridge.set_applied(2);
    leader.turn();
    assert_eq!(leader.told(), []);
    leader.pass(3);
    let told = leader.told();
    assert!(matches!(&told[0], ToMain::Answer { request_id: 77, answer: Answer::Refused(_) }), "{told:?}");
    assert_eq!(told[1..], [ToMain::Promote { epoch: 1 }], "it leads on");
}

/// `maxclients` is used up by clients that wait for the very link that is refused.
#[test]
fn a_server_that_keeps_the_capture_link_out_is_emptied_of_clients() {
    let mut leader = Driven::leader_of_three();
    leader.world.captured.extend(stream(&["SET a 1"]));
    leader.node.on_capture_lost(&mut leader.world, "cut", true);
    for _ in 0..3 {
        assert_eq!(pass_until_told(&mut leader, 1), None);
        leader.node.on_capture_lost(&mut leader.world, "refused", true);
        assert_eq!(leader.told(), [], "it is tried again");
    }
    leader.pass(1);
    leader.node.on_capture_lost(&mut leader.world, "refused", true);
    assert_eq!(leader.told(), [ToMain::Demote { epoch: 1 }, ToMain::Follow { port: 7777 }]);
    assert!(pass_until_told(&mut leader, 1).is_some(), "and another node is to lead");
}

#[test]
fn a_busy_server_is_waited_for_by_the_capture_link() {
    let mut leader = Driven::leader_of_three();
    leader.node.on_capture_lost(&mut leader.world, "cut", true);
    leader.main_stalled = true;
    for _ in 0..15 {
        leader.pass(1);
        leader.node.on_capture_lost(&mut leader.world, "no answer", true);
    }
    leader.main_stalled = false;
    leader.turn();
    leader.node.on_capture_up();
    leader.turn();
    assert_eq!(leader.told(), []);
}
