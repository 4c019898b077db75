//! Tests with peers of the first releases, whose notices differ in form under one protocol version.

use super::{Driven, OWN};
use crate::model::address::Addresses;
use crate::model::bridge::{Answer, ToMain, ToNode};
use crate::node::frames::kinds::{ADDRESS_OF, MY_ADDRESS, REMOVE_ME, REMOVE_REFUSED, YOU_WERE_REMOVED};
use crate::node::frames::{kinds, MembershipFrame};
use bytes::Bytes;

const PLAIN: &[u8] = b"host:15003 host:5003";
const ENDED: &[u8] = b"host:15003 host:5003\n";

fn notice(driven: &mut Driven, from: u64, kind: u8, header: &[u8]) {
    driven.node.on_peer_frame(&mut driven.world, from, kind, header, &Bytes::new()).unwrap();
    driven.turn();
}

/// The notices to `peer` since the last call, as they are on the wire.
fn sent(driven: &mut Driven, peer: u64) -> Vec<(u8, String)> {
    let is_wanted = |to: u64, kind: u8| to == peer && (MY_ADDRESS..=kinds::FACTS).contains(&kind);
    let (wanted, others) = std::mem::take(&mut driven.world.sent)
        .into_iter()
        .partition(|(to, frame)| is_wanted(*to, frame.kind));
    driven.world.sent = others;
    let wanted: Vec<_> = wanted;
    wanted.into_iter().map(|(_, frame)| (frame.kind, String::from_utf8(frame.header).unwrap())).collect()
}

/// Node 1 beside node 3, which is of a former release.
fn beside_former() -> Driven {
    let mut driven = Driven::start(&[1, 2, 3]);
    driven.world.former.insert(3);
    driven.node.on_peer_up(&mut driven.world, 3).unwrap();
    assert_eq!(sent(&mut driven, 3), [], "it is to show its dialect first");
    driven
}

#[test]
fn the_secret_is_not_rotated_beside_a_former_release() {
    let mut node = Driven::leader_of_three();
    node.world.former.insert(3);
    node.node.on_request(&mut node.world, ToNode::RotateSecret { ticket: 7 }).unwrap();
    let reason = "node 3 at host:5003 runs a release before 0.3, which cannot change its secret";
    assert_eq!(node.told(), [ToMain::Answer { ticket: 7, answer: Answer::Refused(reason.into()) }]);
}

#[test]
fn a_peer_is_answered_in_its_dialect() {
    for (said, own) in [(PLAIN, "host:15001 host:5001"), (ENDED, "host:15001 host:5001\n")] {
        let mut driven = beside_former();
        notice(&mut driven, 3, MY_ADDRESS, said);
        assert_eq!(sent(&mut driven, 3), [(MY_ADDRESS, own.to_string())]);
        notice(&mut driven, 3, MY_ADDRESS, said);
        assert_eq!(sent(&mut driven, 3), [], "once");
        driven.node.on_peer_up(&mut driven.world, 3).unwrap();
        assert_eq!(sent(&mut driven, 3), [(MY_ADDRESS, own.to_string())], "it is known now");
        assert_eq!(driven.node.reports.bad_frames, 0);
    }
}

#[test]
fn a_silent_peer_is_spoken_to_in_both_dialects() {
    let mut driven = beside_former();
    driven.world.now_us += 3_000_000;
    driven.turn();
    let expected =
        ["host:15001 host:5001", "host:15001 host:5001\n"].map(|text| (MY_ADDRESS, text.to_string()));
    assert_eq!(sent(&mut driven, 3), expected);
}

#[test]
fn an_upgraded_peer_changes_its_dialect_and_is_believed_no_half_notice_after() {
    let mut driven = beside_former();
    notice(&mut driven, 3, MY_ADDRESS, PLAIN);
    notice(&mut driven, 3, MY_ADDRESS, ENDED);
    assert_eq!(sent(&mut driven, 3).last(), Some(&(MY_ADDRESS, "host:15001 host:5001\n".to_string())));
    notice(&mut driven, 3, MY_ADDRESS, &ENDED[..ENDED.len() - 2]);
    assert_eq!(driven.node.reports.bad_frames, 1);
    let believed = driven
        .node
        .membership
        .address_book
        .iter()
        .all(|(_, announced)| announced.addresses.clients == "host:5003");
    assert!(believed, "half of an address is an address, too");
}

#[test]
fn a_plain_node_that_was_removed_hears_it() {
    let mut driven = beside_former();
    notice(&mut driven, 3, MY_ADDRESS, PLAIN);
    sent(&mut driven, 3);
    driven.node.refuse_removal(&mut driven.world, 3, "no".into());
    driven.node.peers.notify(&mut driven.world, 3, &MembershipFrame::YouWereRemoved { id: 3 });
    driven.node.peers.notify(&mut driven.world, 3, &MembershipFrame::RemoveMe);
    let there = MembershipFrame::AddressOf { id: 2, addresses: Addresses::new("host:2", "host:1") };
    driven.node.peers.notify(&mut driven.world, 3, &there);
    let expected = [(REMOVE_REFUSED, "no"), (YOU_WERE_REMOVED, ""), (REMOVE_ME, "")]
        .map(|(kind, text)| (kind, text.to_string()));
    assert_eq!(sent(&mut driven, 3), expected, "and nothing of ADDRESS_OF, {ADDRESS_OF}");
}

#[test]
fn a_plain_farewell_is_meant_for_who_hears_it() {
    let mut driven = beside_former();
    notice(&mut driven, 3, YOU_WERE_REMOVED, b"");
    assert!(driven.node.membership.removed.is_own(), "node {OWN} is no member any more");
}
