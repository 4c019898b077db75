//! Tests of an empty node that takes the place of a member with a log on disk.

use super::{Driven, settings};
use crate::frames::{Frame, Presence, PresenceFrame};
use bytes::Bytes;
use redisraft_consensus::Position;
use redisraft_model::bridge::{Answer, ToMain};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::settings::Settings;
use redisraft_net::Caller;
use redisraft_storage::log::Secrets;
use std::sync::Arc;

fn address_of_3() -> Addresses {
    Addresses::new("host:5003", "host:15003")
}

/// A leader of nodes 1 to 3. An empty process has taken the address of node 3.
fn without_3(replace_lost_nodes: bool) -> Driven {
    let mut leader = Driven::leader_of_three();
    let settings = Arc::new(Settings { replace_lost_nodes, ..settings() });
    leader.node.on_settings(&mut leader.world, settings).unwrap();
    leader.node.on_peer_unreachable(&mut leader.world, 3).unwrap();
    leader.world.vacant.insert(3);
    leader
}

/// Lets three seconds pass, in which `peers` answer. Returns the one answer to an administrator.
fn outcome(leader: &mut Driven, peers: &[u64]) -> Answer {
    for _ in 0..15 {
        leader.turn();
        leader.persist();
        peers.iter().for_each(|peer| leader.acknowledge(*peer));
        leader.world.now_us += 200_000;
    }
    let mut answers = leader.told().into_iter().filter_map(|told| match told {
        ToMain::Answer { answer, .. } => Some(answer),
        _ => None,
    });
    let answer = answers.next().expect("an answer");
    assert_eq!(answers.next(), None);
    answer
}

fn assert_stays(mut leader: Driven, peers: &[u64], reason: &str) {
    let answer = outcome(&mut leader, peers);
    assert!(matches!(&answer, Answer::Refused(text) if text.contains(reason)), "{answer:?}");
    assert!(leader.node.members().0.keys().eq(&[1, 2, 3]));
}

fn asked(mut leader: Driven, id: u64, addresses: Addresses) -> Driven {
    leader.node.on_add_node(&mut leader.world, 77, id, addresses);
    leader
}

#[test]
fn a_lost_member_is_removed_before_its_successor_joins_under_a_new_id() {
    let mut leader = asked(without_3(true), 0, address_of_3());
    leader.turn();
    leader.persist();
    assert!(leader.node.members().0.keys().eq(&[1, 2]), "node 2 has not acknowledged the removal");
    let Answer::Added { id, .. } = outcome(&mut leader, &[2]) else { panic!("no invitation") };
    let successor = &leader.node.members().0[&id];
    assert!(id > 3 && !successor.voting && successor.is_at(&address_of_3()));
}

#[test]
fn nothing_is_replaced_by_default_or_under_the_lost_id() {
    assert_stays(asked(without_3(false), 0, address_of_3()), &[2], "address of node 3 already");
    assert_stays(asked(without_3(true), 3, address_of_3()), &[2], "node id 3 was used already");
}

#[test]
fn a_member_stays_unless_an_empty_node_answers_at_its_peer_address() {
    let mut silent = without_3(true);
    silent.world.vacant.clear();
    assert_stays(asked(silent, 0, address_of_3()), &[2], "has not found an empty node there");
    for addresses in [Addresses::new("host:5003", "host:15009"), Addresses::new("host:5002", "host:15003")] {
        assert_stays(asked(without_3(true), 0, addresses), &[2], " already");
    }
}

#[test]
fn a_log_in_memory_never_replaces_one_on_disk() {
    let mut leader = without_3(true);
    leader.node.on_add_in_memory(&mut leader.world, 77, address_of_3());
    assert_stays(leader, &[2], "this node has raft.persist no");
}

#[test]
fn a_member_stays_while_it_may_have_the_only_intact_copy_of_an_entry() {
    let mut leader = without_3(true);
    leader.world.harm(2);
    assert_stays(asked(leader, 0, address_of_3()), &[2], "damaged entries");
}

#[test]
fn a_member_stays_while_the_others_are_no_majority() {
    let mut leader = without_3(true);
    leader.node.on_peer_unreachable(&mut leader.world, 2).unwrap();
    assert_stays(asked(leader, 0, address_of_3()), &[], "the cluster would stop");
}

#[test]
fn a_lost_member_leaves_during_a_rotation_and_its_successor_waits_for_the_end() {
    let mut leader = without_3(true);
    leader.node.resume_rotation(Secrets::Prepared { old: [7; 32], new: [8; 32] });
    let answer = outcome(&mut asked(leader, 0, address_of_3()), &[2]);
    assert!(matches!(&answer, Answer::Refused(text) if text.contains("being rotated")), "{answer:?}");
}

#[test]
fn a_member_stays_while_it_moves() {
    let mut leader = without_3(true);
    let presence = Presence {
        addresses: Addresses::new("new:5003", "new:15003"),
        last: Position { index: 2, term: 2 },
        is_displaced: true,
        ..Presence::default()
    };
    let frame = Frame::Presence(PresenceFrame::Presence(presence)).encode();
    let caller = Caller { id: 3, incarnation: 9 };
    leader.node.on_call(&mut leader.world, caller, frame.kind, &frame.header, &Bytes::new()).unwrap();
    assert_stays(asked(leader, 0, address_of_3()), &[2], "is moving");
}
