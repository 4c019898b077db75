//! Tests of which releases a node works with.

use super::Driven;
use crate::frames::{Frame, MembershipFrame, NodeMetadata};

#[test]
fn a_peer_is_refused_when_it_reports_a_release_before_0_6() {
    for (module, is_refused) in [("0.4.0", true), ("0.5.1", true), ("0.6.0", false), ("0.50.0", false)] {
        let mut node = Driven::leader_of_three();
        let metadata = NodeMetadata { module: module.into(), ..NodeMetadata::default() };
        node.deliver(3, Frame::Membership(MembershipFrame::NodeMetadata(metadata)));
        let refused = Vec::from_iter(node.world.refused.iter().map(|caller| caller.id));
        assert_eq!(refused, Vec::from_iter(is_refused.then_some(3)), "{module}");
    }
}
