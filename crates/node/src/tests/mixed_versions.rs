//! Tests of the choice of a leader among servers of different versions.

use super::Driven;
use super::changing::notice;
use crate::frames::{MembershipFrame, NodeMetadata};
use redisraft_consensus::NodeId;
use redisraft_model::bridge::ToMain;

const OLD: &str = "redis 7.0.15";
const NEW: &str = "redis 8.8.0";
const LOOK_US: u64 = 100_000;

fn metadata(server: &str) -> NodeMetadata {
    NodeMetadata { server: Some(server.parse().expect(server)), ..NodeMetadata::default() }
}

/// Node 1 as a serving leader, with these servers on nodes 1, 2 and 3.
fn leader(servers: [&str; 3]) -> Driven {
    let mut leader = Driven::leader_of_three();
    leader.world.server = metadata(servers[0]).server;
    for (peer, server) in [(2, servers[1]), (3, servers[2])] {
        report_metadata(&mut leader, peer, metadata(server));
    }
    leader
}

fn report_metadata(leader: &mut Driven, peer: NodeId, metadata: NodeMetadata) {
    notice(leader, peer, &MembershipFrame::NodeMetadata(metadata));
}

fn look(leader: &mut Driven) {
    leader.world.now_us += LOOK_US;
    for peer in [2, 3] {
        leader.acknowledge(peer);
    }
    leader.turn();
}

/// The target of the hand-over in progress.
fn successor(leader: &Driven) -> Option<NodeId> {
    leader.node.leadership.handover.target()
}

#[test]
fn a_leader_that_others_may_not_be_able_to_follow_hands_over() {
    for (servers, expected) in [
        ([NEW, NEW, OLD], Some(3)),
        ([NEW, OLD, NEW], Some(2)),
        (["redis 8.6.0", NEW, OLD], Some(3)),
        ([NEW, "redis 8.0.2", OLD], Some(3)),
        ([NEW, NEW, NEW], None),
        ([OLD, NEW, NEW], None),
        ([OLD, NEW, "redis 7.0.6"], None),
    ] {
        let mut leader = leader(servers);
        look(&mut leader);
        assert_eq!(successor(&leader), expected, "{servers:?}");
    }
}

#[test]
fn it_leads_on_where_no_older_one_can_lead() {
    let stands_still = NodeMetadata { abstains: true, ..metadata(OLD) };
    let has_trouble = NodeMetadata { trouble: "no such database".into(), ..metadata(OLD) };
    for unfit in [stands_still, has_trouble] {
        let mut leader = leader([NEW, NEW, NEW]);
        report_metadata(&mut leader, 3, unfit);
        look(&mut leader);
        assert_eq!(successor(&leader), None);
        report_metadata(&mut leader, 3, metadata(OLD));
        look(&mut leader);
        assert_eq!(successor(&leader), Some(3), "it can now");
    }
    let mut leader = leader([NEW, NEW, NEW]);
    leader.node.on_peer_unreachable(&mut leader.world, 3).unwrap();
    report_metadata(&mut leader, 3, metadata(OLD));
    leader.node.on_peer_unreachable(&mut leader.world, 3).unwrap();
    leader.world.now_us += LOOK_US;
    leader.turn();
    assert_eq!(successor(&leader), None, "it is down");
}

/// Mixed versions do not delay an election, whichever node wins it.
#[test]
fn a_new_leader_serves_first() {
    let mut leader = Driven::start(&[1, 2, 3]);
    leader.world.server = metadata(NEW).server;
    leader.connect_feed();
    for peer in [2, 3] {
        report_metadata(&mut leader, peer, metadata(OLD));
    }
    leader.elect();
    leader.acknowledge(2);
    leader.world.bridge.set_applied(2);
    leader.turn();
    assert_eq!(leader.told(), [ToMain::Promote { epoch: 1 }]);
    assert_eq!(successor(&leader), None);
    leader.node.on_promoted(&mut leader.world, 1, super::REPLID.to_string(), super::OFFSET);
    leader.node.on_capture_up();
    leader.turn();
    assert!(successor(&leader).is_some(), "at once then");
}

#[test]
fn a_successor_that_does_not_take_over_is_asked_less_and_less_often() {
    let mut leader = leader([NEW, OLD, NEW]);
    let mut begun_us = Vec::new();
    for _ in 0..1200 {
        look(&mut leader);
        if successor(&leader).is_some() {
            begun_us.push(leader.world.now_us);
            leader.node.transfer_failed(&mut leader.world);
        }
    }
    let pauses: Vec<u64> = begun_us.windows(2).map(|pair| (pair[1] - pair[0]) / 1_000_000).collect();
    assert_eq!(pauses, [10, 20, 40, 40], "seconds");
}
