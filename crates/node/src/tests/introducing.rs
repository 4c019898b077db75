//! Tests of when a node sends its metadata, and to whom.

use super::changing::notice;
use super::{Driven, OWN, PaperWorld, effects, members, membership_entry};
use crate::frames::{Frame, MembershipFrame, NodeMetadata};
use redisraft_model::settings::Settings;

/// The metadata that was reported to `peer` since the last call.
pub(super) fn reported_to(driven: &mut Driven, peer: u64) -> Vec<NodeMetadata> {
    driven.take_sent(|to, frame| match frame {
        Frame::Membership(MembershipFrame::NodeMetadata(metadata)) if to == peer => Some(metadata),
        _ => None,
    })
}

/// Node 1, which does not vote yet; node 2 leads.
fn learner() -> Driven {
    let mut all = members(&[1, 2, 3]);
    all.0.get_mut(&OWN).expect("node 1").voting = false;
    let mut world = PaperWorld::new(vec![membership_entry(1, 1, &all)]);
    world.server = Some("redis 7.0.15".parse().expect("a server"));
    let mut learner = Driven::start_in(world, &[1, 2, 3], true);
    learner.node.membership.history.entries[1].1 = all;
    learner.append(2, 1, (1, 1), &[], 1);
    learner
}

#[test]
fn metadata_is_sent_to_a_peer_when_its_link_is_up_and_when_it_changes() {
    let mut node = Driven::start(&[1, 2, 3]);
    node.world.server = Some("valkey 8.1.1".parse().expect("a server"));
    for peer in [2, 3] {
        node.node.on_peer_up(&mut node.world, peer).unwrap();
    }
    let module = env!("CARGO_PKG_VERSION").into();
    let metadata = NodeMetadata { server: node.world.server, module, ..NodeMetadata::default() };
    assert_eq!(reported_to(&mut node, 2), vec![metadata.clone()]);
    node.node.server.trouble = "no such database".into();
    node.turn();
    node.turn();
    assert_eq!(
        reported_to(&mut node, 2),
        [NodeMetadata { trouble: "no such database".into(), ..metadata }],
        "once"
    );
    assert_eq!(reported_to(&mut node, 3).len(), 2);
}

#[test]
fn metadata_changes_of_one_turn_are_sent_in_one_frame() {
    let mut node = Driven::start(&[1, 2, 3]);
    node.turn();
    assert_eq!(reported_to(&mut node, 2), [], "nothing has changed");
    node.node.server.trouble = "no such database".into();
    node.world.bridge.note_sentinel_clients();
    let settings = Settings { priority: 7, ..super::settings() };
    node.node.on_settings(&mut node.world, settings.into()).unwrap();
    node.turn();
    node.turn();
    let [metadata] = &reported_to(&mut node, 2)[..] else { panic!("not one frame") };
    assert_eq!(
        (&*metadata.trouble, metadata.has_sentinel_clients, metadata.node_role.priority),
        ("no such database", true, 7)
    );
}

#[test]
fn a_learner_reports_its_applied_index_to_its_leader() {
    let mut learner = learner();
    reported_to(&mut learner, 2);
    let entries: Vec<_> = (2..=30).map(|index| effects(index, 1, "SET k v")).collect();
    learner.append(2, 1, (1, 1), &entries, 30);
    let mut progress = Vec::new();
    for applied in 2..=30 {
        learner.world.bridge.set_applied(applied);
        learner.world.now_us += 10_000;
        learner.turn();
        progress.extend(reported_to(&mut learner, 2).into_iter().map(|metadata| metadata.applied));
    }
    assert!((3..=7).contains(&progress.len()), "not at each entry: {progress:?}");
    for _ in 0..2 {
        learner.world.now_us = learner.world.now_us.max(learner.node.peers.progress_deadline_us());
        learner.turn();
        let last = reported_to(&mut learner, 2).pop().map(|metadata| metadata.applied);
        assert_eq!(last, Some(30), "a frame may be lost");
    }
    assert_eq!(reported_to(&mut learner, 3), [], "it does not lead");
}

#[test]
fn a_voter_reports_its_applied_index_too() {
    let mut voter = Driven::start(&[1, 2, 3]);
    voter.connect_feed();
    voter.append(2, 1, (1, 1), &[effects(2, 1, "SET k v")], 2);
    voter.world.bridge.set_applied(2);
    voter.world.now_us += 100_000;
    voter.turn();
    assert_eq!(reported_to(&mut voter, 2).pop().map(|metadata| metadata.applied), Some(2));
}

#[test]
fn the_newest_metadata_of_each_peer_is_kept_and_that_of_non_members_is_not() {
    let mut leader = Driven::leader_of_three();
    let metadata = |applied| NodeMetadata { applied, ..NodeMetadata::default() };
    for (from, applied) in [(2, 7), (2, 9), (3, 4), (77, 1)] {
        notice(&mut leader, from, &MembershipFrame::NodeMetadata(metadata(applied)));
    }
    let known = |id| leader.node.peers.metadata_of(id).map(|metadata| metadata.applied);
    assert_eq!((known(2), known(3), known(77)), (Some(9), Some(4), None));
}
