//! Tests of several processes with one id: clones, moves, and what tells them apart.

use super::changing::{here, notices};
use super::{Driven, OWN, PaperWorld, effects, members, membership_entry};
use crate::frames::{Frame, MembershipFrame, NodeMetadata, Presence, PresenceFrame};
use bytes::Bytes;
use redisraft_consensus::{Body, Message, NodeId, Position, Role};
use redisraft_model::cluster::address::Addresses;
use redisraft_net::{Caller, NO_INCARNATION};

/// Node `id` in the process that listens at this peer port.
fn process(id: NodeId, port: u64) -> Caller {
    Caller { id, incarnation: port }
}

fn original(id: NodeId) -> Caller {
    process(id, 15000 + id)
}

/// Node 3 at another address than the log's.
const NEW: Caller = Caller { id: 3, incarnation: 16003 };

fn presence(caller: Caller, last: (u64, u64)) -> Presence {
    let port = caller.incarnation;
    Presence {
        addresses: Addresses::new(format!("host:{}", port - 10_000), format!("host:{port}")),
        last: Position { index: last.0, term: last.1 },
        is_displaced: caller != original(caller.id),
        ..Presence::default()
    }
}

impl Driven {
    fn call(&mut self, caller: Caller, frame: Frame) {
        let frame = frame.encode();
        let payload = Bytes::from(frame.payloads.concat());
        self.node.on_call(&mut self.world, caller, frame.kind, &frame.header, &payload).unwrap();
        self.turn();
    }

    fn present(&mut self, caller: Caller, presence: &Presence) {
        self.call(caller, Frame::Presence(PresenceFrame::Presence(presence.clone())));
    }

    fn say(&mut self, caller: Caller, term: u64, body: Body) {
        self.call(caller, Frame::Raft(Message { term, body }, Vec::new()));
    }

    /// The original of node `id` stops answering.
    fn end(&mut self, id: NodeId) {
        self.world.listeners.insert(format!("host:{}", 15000 + id), None);
    }

    /// Half seconds pass, in each of which `each` runs, and node 2 confirms what it had before.
    fn during(&mut self, half_seconds: u64, mut each: impl FnMut(&mut Driven)) {
        for _ in 0..half_seconds {
            self.world.now_us += 500_000;
            self.turn();
            if self.node.raft.role() == Role::Leader {
                self.acknowledge_only(2, self.node.committed);
            }
            each(self);
        }
    }

    fn presences(&mut self, peer: NodeId) -> Vec<PresenceFrame> {
        self.take_sent(|to, frame| match frame {
            Frame::Presence(frame) if to == peer => Some(frame),
            _ => None,
        })
    }

    fn reasons(&self) -> Vec<&str> {
        self.world.turned_away.iter().map(|(_, reason)| reason.as_str()).collect()
    }

    fn assert_nobody_moved(&self) {
        assert_eq!(
            (self.node.members(), self.world.address_of(3)),
            (&members(&[1, 2, 3]), Some("host:15003"))
        );
    }
}

/// Node 1, started at `host:15001` with a log that has it at `host:14001`.
fn displaced(voters: &[NodeId], prepare: impl FnOnce(&mut PaperWorld)) -> Driven {
    let mut all = members(voters);
    all.0.get_mut(&OWN).expect("node 1").peer_address = "host:14001".into();
    let mut world = PaperWorld::new(vec![membership_entry(1, 1, &all)]);
    prepare(&mut world);
    Driven::start_among(world, all, true)
}

#[test]
fn acknowledgements_appends_and_votes_of_a_clone_do_not_count() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    leader.persist();
    for clone in [NEW, Caller { id: 3, incarnation: NO_INCARNATION }] {
        leader.say(clone, 2, Body::Appended { matched: 3, round: 0 });
        leader.say(clone, 9, Body::Vote { last: Position { index: 9, term: 8 }, transfer: true });
        leader.say(
            clone,
            9,
            Body::Append { prev: Position::default(), entries: vec![], commit: 0, round: 1, lease_us: 0 },
        );
        leader.call(clone, Frame::Membership(MembershipFrame::YouWereRemoved { id: OWN }));
    }
    assert_eq!((leader.node.committed, leader.node.raft.term()), (2, 2));
    assert!(!leader.node.membership.knows_of_own_removal());
    leader.say(original(3), 2, Body::Appended { matched: 3, round: 0 });
    assert_eq!(leader.node.committed, 3);
}

#[test]
fn a_restarted_node_counts_nobody_whom_it_has_not_reached_and_loses_no_notice() {
    let mut node = Driven::start(&[1, 2, 3]);
    node.end(3);
    let metadata = NodeMetadata { applied: 7, ..NodeMetadata::default() };
    node.call(original(3), Frame::Membership(MembershipFrame::NodeMetadata(metadata.clone())));
    node.call(NEW, Frame::Membership(MembershipFrame::NodeMetadata(NodeMetadata::default())));
    node.say(original(3), 9, Body::Vote { last: Position { index: 9, term: 8 }, transfer: true });
    assert_eq!((node.node.raft.term(), node.node.peers.metadata_of(3)), (1, None));
    node.world.listeners.clear();
    node.node.on_peer_up(&mut node.world, 3).unwrap();
    assert_eq!(node.node.peers.metadata_of(3), Some(&metadata));
}

#[test]
fn a_clone_is_turned_away_while_the_original_answers_and_also_afterwards() {
    let same_name = presence(original(3), (2, 2));
    for claim in [presence(NEW, (2, 2)), same_name] {
        let mut leader = Driven::leader_of_three();
        leader.during(5, |leader| {
            leader.present(original(3), &presence(original(3), (2, 2)));
            leader.present(NEW, &claim);
        });
        assert_eq!(leader.world.turned_away[0], (NEW, "the other one answers at host:15003".to_string()));
        assert!(leader.presences(3).contains(&PresenceFrame::Duplicate(claim.addresses.clone())));
        leader.end(3);
        leader.during(20, |leader| leader.present(NEW, &claim));
        leader.assert_nobody_moved();
        assert!(leader.world.bridge.status().duplicate.starts_with("two processes have id 3"));
        leader.during(10, |_| ());
        assert_eq!(leader.world.bridge.status().duplicate, "", "the copy is gone");
    }
}

#[test]
fn a_process_whose_log_ends_before_what_the_node_held_is_a_clone() {
    let mut leader = Driven::leader_of_three();
    leader.end(3);
    leader.during(20, |leader| leader.present(NEW, &presence(NEW, (1, 1))));
    assert_eq!(leader.reasons()[0], "the other one had entry 2, and this log ends at entry 1");
    leader.assert_nobody_moved();

    let mut follower = Driven::start(&[1, 2, 3]);
    follower.present(original(3), &Presence { held: 8, ..presence(original(3), (9, 1)) });
    follower.end(3);
    follower.present(NEW, &Presence { is_recovering: true, ..presence(NEW, (7, 1)) });
    follower.present(NEW, &presence(NEW, (8, 1)));
    assert_eq!(follower.reasons(), [""; 0]);
    follower.during(20, |follower| follower.present(NEW, &presence(NEW, (7, 1))));
    follower.assert_nobody_moved();
}

#[test]
fn a_member_that_was_down_when_clones_of_others_appeared_does_not_move() {
    let other = process(2, 16002);
    let clone = Presence { is_clone: true, ..presence(other, (2, 2)) };
    for was_up in [false, true] {
        let mut leader = Driven::leader_of_three();
        leader.during(8, |leader| {
            leader.present(other, &clone);
            if was_up {
                leader.present(original(3), &presence(original(3), (2, 2)));
            }
        });
        leader.end(3);
        leader.during(8, |leader| {
            leader.present(other, &clone);
            leader.present(NEW, &presence(NEW, (2, 2)));
        });
        assert_eq!(
            leader.node.members().0[&3].peer_address == "host:16003",
            was_up,
            "{:?}",
            leader.reasons()
        );
    }
}

#[test]
fn a_move_commits_without_either_process() {
    let mut leader = Driven::leader_of_three();
    leader.end(3);
    leader.during(6, |leader| leader.present(NEW, &presence(NEW, (2, 2))));
    leader.assert_nobody_moved();
    leader.sent(3);
    leader.present(NEW, &presence(NEW, (2, 2)));
    leader.world.now_us += 500_000;
    leader.present(NEW, &presence(NEW, (2, 2)));
    assert_eq!((leader.world.last_index(), leader.world.address_of(3)), (3, Some("host:16003")));
    leader.sent(3);
    leader.persist();
    leader.node.on_peer_up(&mut leader.world, 3).unwrap();
    leader.call(NEW, Frame::Membership(here(16003)));
    for caller in [NEW, original(3)] {
        leader.say(caller, 2, Body::Appended { matched: 3, round: 0 });
    }
    assert_eq!((leader.node.committed, leader.sent(3)), (2, vec![]));
    leader.acknowledge(2);
    assert_eq!(leader.node.committed, 3);
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    leader.persist();
    leader.say(original(3), 2, Body::Appended { matched: 4, round: 0 });
    assert_eq!(leader.node.committed, 3, "the former process counts no more");
    leader.say(NEW, 2, Body::Appended { matched: 4, round: 0 });
    assert_eq!(leader.node.committed, 4);
}

#[test]
fn without_a_leader_a_mover_is_admitted_after_twice_the_wait() {
    let mut node = Driven::start(&[1, 2, 3]);
    node.end(3);
    node.during(12, |node| node.present(NEW, &presence(NEW, (1, 1))));
    node.assert_nobody_moved();
    node.during(1, |node| node.present(NEW, &presence(NEW, (1, 1))));
    assert_eq!(node.world.address_of(3), Some("host:16003"));
}

#[test]
fn a_witness_logs_a_move_before_it_hands_over() {
    let mut witness = Driven::witness();
    witness.end(3);
    witness.during(8, |witness| witness.present(NEW, &presence(NEW, (1, 1))));
    witness.assert_nobody_moved();
    for reply in [Body::PreVoteReply { granted: true }, Body::VoteReply { granted: true }] {
        witness.receive(2, 3, reply, &[]);
        witness.persist();
    }
    assert_eq!(witness.node.raft.role(), Role::Leader);
    let successor = |witness: &mut Driven, matched| {
        witness.acknowledge_only(2, matched);
        witness.persist();
        witness.node.leadership.handover.target()
    };
    assert_eq!(successor(&mut witness, 2), None);
    assert_eq!((witness.world.last_index(), witness.world.address_of(3)), (3, Some("host:16003")));
    assert_eq!(successor(&mut witness, 3), Some(2));
}

#[test]
fn a_follower_leaves_a_move_to_its_leader() {
    let mut follower = Driven::start(&[1, 2, 3]);
    follower.end(3);
    follower.during(30, |follower| {
        follower.append(2, 1, (1, 1), &[], 1);
        follower.present(NEW, &presence(NEW, (1, 1)));
    });
    follower.assert_nobody_moved();
    let relayed = MembershipFrame::AddressOf { id: 3, addresses: presence(NEW, (1, 1)).addresses };
    assert!(notices(&mut follower, 2).contains(&relayed));
}

/// Node 3 has moved while this node was down, and its former process has been started again.
#[test]
fn a_member_that_was_down_takes_the_process_with_the_newer_log() {
    let mut node = Driven::start(&[1, 2, 3]);
    node.call(original(3), Frame::Membership(here(15003)));
    node.present(NEW, &presence(NEW, (9, 2)));
    node.assert_nobody_moved();
    node.present(NEW, &Presence { is_displaced: false, ..presence(NEW, (9, 2)) });
    assert_eq!(node.world.address_of(3), Some("host:16003"));
    node.present(original(3), &presence(original(3), (5, 1)));
    assert_eq!(node.world.address_of(3), Some("host:16003"), "newer than this log, but not than the other");
}

#[test]
fn a_logged_move_ends_what_the_former_process_has_announced() {
    let mut moved = members(&[1, 2, 3]);
    let Addresses { clients, peers } = presence(NEW, (0, 0)).addresses;
    let member = moved.0.get_mut(&3).expect("node 3");
    (member.address, member.peer_address) = (clients, peers);
    let mut node = Driven::start(&[1, 2, 3]);
    node.call(original(3), Frame::Membership(here(15003)));
    node.append(2, 1, (1, 1), &[membership_entry(2, 1, &moved), effects(3, 1, "SET k v")], 0);
    assert_eq!(node.world.address_of(3), Some("host:16003"));
    assert!(!node.node.counts(&node.world, NEW), "the move is not known to be committed");
    node.present(NEW, &Presence { is_displaced: false, ..presence(NEW, (2, 1)) });
    assert!(node.node.counts(&node.world, NEW), "it has the entry, so that is committed");
}

#[test]
fn a_displaced_process_that_finds_its_id_at_the_former_address_is_a_clone() {
    let mut clone = displaced(&[1, 2, 3], |_| ());
    assert_eq!(clone.world.address_of(OWN), Some("host:14001"));
    for peer in [3, OWN] {
        clone.node.on_peer_up(&mut clone.world, peer).unwrap();
    }
    clone.world.listeners.insert("host:14001".into(), None);
    clone.during(30, |_| ());
    let reason = "two processes have id 1, and this one is a copy: the other one answers at host:14001";
    let status = clone.world.bridge.status();
    assert_eq!((status.is_clone, status.duplicate.as_str()), (true, reason));
    assert!(matches!(
        clone.presences(2).last(),
        Some(PresenceFrame::Presence(Presence { is_clone: true, .. }))
    ));
}

#[test]
fn a_clone_whose_log_ends_with_its_removal_does_not_claim_that_its_address_is_logged() {
    let mut clone = displaced(&[1, 2, 3], |_| ());
    clone.node.membership.history.entries.push((2, members(&[2, 3])));
    clone.node.send_presence(&mut clone.world, 2);
    assert!(matches!(
        clone.presences(2).last(),
        Some(PresenceFrame::Presence(Presence { is_displaced: true, .. }))
    ));
}

#[test]
fn the_original_reports_a_clone_and_is_not_taken_for_one() {
    let mut leader = Driven::leader_of_three();
    leader.present(process(OWN, 16001), &presence(process(OWN, 16001), (2, 2)));
    leader.node.on_turned_away(&mut leader.world, 2, "a mistake");
    leader.pass(1);
    let status = leader.world.bridge.status();
    assert_eq!(status.duplicate, "two processes have id 1: this one, and one that calls itself host:16001");
    assert!(!status.is_clone);
}

#[test]
fn a_peer_that_calls_and_does_not_hear_this_node_is_one_way() {
    for (has_leader, hears_you, is_connected, is_one_way) in [
        (true, true, true, false),
        (true, false, true, true),
        (true, true, false, true),
        (false, false, false, false),
    ] {
        let mut node = Driven::start(&[1, 2, 3]);
        node.world.unconnected.extend((!is_connected).then_some(3));
        let presence = Presence { has_leader, hears_you, ..presence(original(3), (1, 1)) };
        let is_shown = |node: &Driven| node.node.is_one_way(3, node.world.now_us);
        node.during(1, |node| node.present(original(3), &presence));
        assert!(!is_shown(&node), "one presence proves nothing");
        node.during(1, |node| node.present(original(3), &presence));
        assert_eq!(is_shown(&node), is_one_way, "{presence:?}");
        node.during(5, |_| ());
        assert!(!is_shown(&node), "it no longer calls");
    }
}
