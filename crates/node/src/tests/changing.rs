//! Tests of membership changes, and of the answers that their requesters get.

use super::{Driven, OWN};
use crate::frames::{Frame, MembershipFrame};
use redisraft_consensus::Body;
use redisraft_model::bridge::{Answer, ToMain};
use redisraft_model::cluster::address::Addresses;

fn add(node: &mut Driven, request_id: u64, id: u64) {
    let addresses =
        Addresses::new(format!("host:{}", 5000 + request_id), format!("host:{}", 15000 + request_id));
    node.node.on_add_node(&mut node.world, request_id, id, addresses);
    node.turn();
}

fn answers(node: &mut Driven) -> Vec<(u64, Answer)> {
    let answer = |message| match message {
        ToMain::Answer { request_id, answer } => Some((request_id, answer)),
        _ => None,
    };
    node.told().into_iter().filter_map(answer).collect()
}

#[test]
fn a_new_node_is_told_when_its_entry_is_committed() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    add(&mut leader, 77, 9);
    leader.persist();
    assert_eq!(answers(&mut leader), [], "on one disk of three");
    leader.acknowledge_only(2, 3);
    assert_eq!((answers(&mut leader), leader.released()), (vec![], 1), "the entry before it is committed");
    leader.acknowledge(3);
    let answers = answers(&mut leader);
    assert!(matches!(answers[..], [(77, Answer::Added { id: 9, .. })]), "{answers:?}");
    assert!(!leader.node.members().0[&9].voting);
}

#[test]
fn changes_go_one_after_the_other() {
    let mut leader = Driven::leader_of_three();
    add(&mut leader, 77, 9);
    add(&mut leader, 78, 10);
    assert_eq!(leader.world.last_index(), 3, "the second waits for the first");
    add(&mut leader, 79, 10);
    let refused = answers(&mut leader);
    assert!(matches!(&refused[..], [(79, Answer::Refused(text))] if text.contains("used")), "{refused:?}");
    leader.persist();
    leader.acknowledge(2);
    leader.persist();
    leader.acknowledge(2);
    let added: Vec<u64> = answers(&mut leader).into_iter().map(|(request_id, _)| request_id).collect();
    assert_eq!((added, leader.node.members().0.len()), (vec![77, 78], 5));
}

#[test]
fn a_change_under_way_when_leadership_is_lost_has_an_unknown_outcome() {
    let mut leader = Driven::leader_of_three();
    add(&mut leader, 77, 9);
    add(&mut leader, 78, 10);
    leader.depose();
    let mut answers = answers(&mut leader);
    answers.sort_by_key(|(request_id, _)| *request_id);
    assert_eq!(answers[0], (77, Answer::Unknown { id: 9 }));
    assert!(matches!(&answers[1], (78, Answer::Moved { address }) if address == "host:5002"), "{answers:?}");
}

#[test]
fn what_a_joiner_was_told_is_in_force_until_the_log_says_more() {
    let mut node = Driven::start(&[1, 2]);
    node.node.set_known_members(&mut node.world, super::members(&[1, 2, 3]));
    assert_eq!(node.node.members().0.len(), 2, "the log says more already");
    node.node.membership.history.entries.truncate(1);
    node.node.set_known_members(&mut node.world, super::members(&[1, 2, 3]));
    assert_eq!(node.world.dialled, [2, 3]);
    assert!(node.node.members().0.contains_key(&OWN));
}

/// The leader, 9, came late, and the joiner's log begins with the founders.
#[test]
fn a_joiner_dials_whom_it_was_told_of_until_its_log_knows_them() {
    let mut node = Driven::start(&[1, 2]);
    node.node.membership.history.entries.truncate(1);
    node.node.set_known_members(&mut node.world, super::members(&[1, 2, 9]));
    assert_eq!(node.world.dialled, [2, 9]);
    // The announcement matches the invitation, so it adds nothing.
    notice(&mut node, 9, &here(15009));
    let founders = super::membership_entry(2, 2, &super::members(&[1, 2]));
    node.append(9, 2, (1, 1), &[founders], 2);
    assert_eq!(node.world.dialled, [2, 9], "it must answer the leader");
    let now = super::membership_entry(3, 2, &super::members(&[1, 2, 9]));
    node.append(9, 2, (2, 2), &[now], 3);
    assert_eq!(node.world.dialled, [2, 9]);
    assert!(!node.node.membership.dials_by_invitation(), "from now on the log says where it is");
}

pub(super) fn notice(driven: &mut Driven, from: u64, notice: &MembershipFrame) {
    driven.deliver(from, Frame::Membership(notice.clone()));
}

pub(super) fn here(port: u16) -> MembershipFrame {
    MembershipFrame::MyAddress(Addresses {
        clients: format!("host:{}", port - 10_000),
        peers: format!("host:{port}"),
    })
}

/// The notices to `peer` since the last call.
pub(super) fn notices(driven: &mut Driven, peer: u64) -> Vec<MembershipFrame> {
    driven.take_sent(|to, frame| match frame {
        // Every follower keeps reporting its progress.
        Frame::Membership(MembershipFrame::NodeMetadata(_)) => None,
        Frame::Membership(frame) if to == peer => Some(frame),
        _ => None,
    })
}

/// A leader that joined while this node was down gets its answers.
#[test]
fn whoever_calls_and_is_not_in_the_log_is_dialled_too() {
    let mut driven = Driven::start(&[1, 2, 3]);
    notice(&mut driven, 9, &here(15009));
    assert_eq!(driven.world.dialled, [2, 3, 9]);
    driven.node.on_peer_up(&mut driven.world, 9).unwrap();
    assert_eq!(notices(&mut driven, 9)[0], here(15001));
}

fn remove(node: &mut Driven, request_id: u64, id: u64) {
    node.node.on_remove_node(&mut node.world, request_id, id);
    node.turn();
}

/// These voters answer the heartbeats that a removal has caused.
fn answer_round(leader: &mut Driven, voters: &[u64]) {
    for voter in voters {
        leader.acknowledge_only(*voter, 2);
    }
}

#[test]
fn a_voter_that_has_just_fallen_silent_does_not_count() {
    for id in [2, OWN] {
        let mut leader = Driven::leader_of_three();
        leader.pass(1);
        remove(&mut leader, 77, id);
        pass_without_3(&mut leader, 6);
        let refused = answers(&mut leader);
        assert!(
            matches!(&refused[..], [(77, Answer::Refused(text))] if text.contains("Start node 3")),
            "{refused:?}"
        );
        assert_eq!(leader.world.last_index(), 2);
    }
}

#[test]
fn an_answer_that_was_under_way_does_not_allow_a_removal() {
    let mut leader = Driven::leader_of_three();
    leader.world.now_us += 200_000;
    leader.turn();
    let earlier = leader.sent(3).pop().expect("a heartbeat");
    let Body::Append { round, .. } = earlier.body else { panic!("{earlier:?}") };
    remove(&mut leader, 77, 2);
    leader.receive(3, earlier.term, Body::Appended { matched: 2, round }, &[]);
    answer_round(&mut leader, &[2]);
    assert_eq!(leader.world.last_index(), 2);
    answer_round(&mut leader, &[3]);
    assert_eq!(leader.world.last_index(), 3);
}

#[test]
fn a_removed_node_is_sent_its_removal_and_told_farewell_by_all() {
    let mut leader = Driven::leader_of_three();
    remove(&mut leader, 77, 3);
    answer_round(&mut leader, &[2]);
    assert_eq!(leader.world.dialled, [2, 3], "it is to get the entry");
    assert!(
        leader
            .sent(3)
            .iter()
            .any(|message| matches!(&message.body, Body::Append { entries, .. } if !entries.is_empty()))
    );
    leader.persist();
    assert_eq!(answers(&mut leader), [], "on one disk of two");
    leader.acknowledge(2);
    assert_eq!(answers(&mut leader), [(77, Answer::Ok)]);
    assert_eq!(notices(&mut leader, 3), [MembershipFrame::YouWereRemoved { id: 3 }]);
    assert_eq!(leader.node.members().0.keys().copied().collect::<Vec<_>>(), [1, 2]);
    leader.pass(30);
    assert_eq!(leader.world.dialled, [2], "it was told, or is down");
    remove(&mut leader, 78, 3);
    let again = answers(&mut leader);
    assert!(matches!(&again[..], [(78, Answer::Refused(text))] if text.contains("already")), "{again:?}");
}

#[test]
fn what_a_removed_node_sends_is_counted_and_answered_with_farewell() {
    let mut leader = Driven::leader_of_three();
    remove(&mut leader, 77, 3);
    answer_round(&mut leader, &[2]);
    leader.persist();
    leader.acknowledge(2);
    leader.pass(30);
    notices(&mut leader, 3);
    let before = refused_frames(&leader);
    let term = leader.node.raft().term();
    let last = redisraft_consensus::Position { index: 99, term: 99 };
    leader.receive(3, term + 50, Body::Vote { last, transfer: true }, &[]);
    assert_eq!(leader.node.raft().term(), term, "its term is not looked at");
    assert_eq!(notices(&mut leader, 3), [MembershipFrame::YouWereRemoved { id: 3 }]);
    notice(&mut leader, 3, &here(15033));
    assert_eq!(leader.world.dialled, [2, 3], "it is dialled where it says that it is, to be told");
    leader.node.on_peer_up(&mut leader.world, 3).unwrap();
    assert!(notices(&mut leader, 3).contains(&MembershipFrame::YouWereRemoved { id: 3 }));
    leader.pass(1);
    assert!(refused_frames(&leader) >= before + 2);
}

fn refused_frames(driven: &Driven) -> u64 {
    let status = driven.world.bridge.status();
    let removed = status.rejected_links.iter().find(|(reason, _)| *reason == "removed");
    removed.expect("INFO shows it").1
}

#[test]
fn a_follower_that_sees_its_removal_committed_retires() {
    let mut follower = Driven::start(&[1, 2, 3]);
    follower.connect_feed();
    let without = super::membership_entry(2, 1, &super::members(&[2, 3]));
    follower.append(2, 1, (1, 1), &[without], 1);
    follower.persist();
    assert!(!follower.node.is_removed(), "that may yet be truncated");
    follower.append(2, 1, (2, 1), &[], 2);
    assert!(follower.node.is_removed());
}

#[test]
fn a_node_that_is_told_farewell_retires() {
    let mut follower = Driven::start(&[1, 2, 3]);
    notice(&mut follower, 3, &MembershipFrame::YouWereRemoved { id: 2 });
    assert!(!follower.node.is_removed(), "another node was meant, that ran at this place before");
    notice(&mut follower, 3, &MembershipFrame::YouWereRemoved { id: 1 });
    assert!(follower.node.is_removed());
    assert_eq!(follower.node.where_to_go(), Some("host:5002".to_string()));
    follower.node.retire(&mut follower.world);
    assert_eq!(follower.world.dialled, [] as [u64; 0]);
}

/// The first entries of the log predate the joiner, while its invitation already names it.
#[test]
fn a_joiner_is_not_removed_by_entries_from_before_its_time() {
    let mut joiner = Driven::start(&[2]);
    joiner.node.membership.history.entries.insert(0, (0, super::members(&[1, 2, 3])));
    joiner.append(2, 1, (1, 1), &[], 1);
    assert_eq!(joiner.node.raft().commit(), 1);
    assert!(!joiner.node.is_removed());
    notice(&mut joiner, 3, &here(15003));
    assert!(joiner.world.dialled.contains(&3), "nor are others");
    assert_eq!(notices(&mut joiner, 3), []);
}

#[test]
fn without_a_majority_that_is_up_nobody_is_removed() {
    let mut leader = Driven::leader_of_three();
    leader.node.on_peer_unreachable(&mut leader.world, 3).unwrap();
    remove(&mut leader, 77, 2);
    let refused = answers(&mut leader);
    assert!(
        matches!(&refused[..], [(77, Answer::Refused(text))] if text.contains("Start node 3")),
        "{refused:?}"
    );
    assert_eq!(leader.world.last_index(), 2);
    remove(&mut leader, 78, 3);
    answer_round(&mut leader, &[2]);
    leader.persist();
    leader.acknowledge(2);
    assert_eq!(answers(&mut leader), [(78, Answer::Ok)], "the one that is down can go");
}

/// Time passes in which node 3 says nothing.
fn pass_without_3(leader: &mut Driven, steps: usize) {
    for _ in 0..steps {
        leader.world.now_us += 400_000;
        leader.turn();
        leader.sent(3);
        leader.acknowledge(2);
    }
}

#[test]
fn a_removal_waits_for_a_voter_that_is_silent_but_not_for_ever() {
    let mut leader = Driven::leader_of_three();
    pass_without_3(&mut leader, 2);
    remove(&mut leader, 77, 2);
    assert_eq!((answers(&mut leader), leader.world.last_index()), (vec![], 2));
    leader.pass(1);
    assert_eq!(leader.world.last_index(), 3, "it is back");
    leader.persist();
    leader.acknowledge(3);
    assert_eq!(answers(&mut leader), [(77, Answer::Ok)]);

    let mut leader = Driven::leader_of_three();
    pass_without_3(&mut leader, 2);
    remove(&mut leader, 78, 2);
    pass_without_3(&mut leader, 6);
    let refused = answers(&mut leader);
    assert!(
        matches!(&refused[..], [(78, Answer::Refused(text))] if text.contains("Start node 3")),
        "{refused:?}"
    );
    assert_eq!(leader.world.last_index(), 2);
}

/// A newly elected leader assumes that every voter is reachable, even a dead one.
#[test]
fn a_voter_that_has_not_answered_this_leader_yet_does_not_count() {
    for answers_in_time in [true, false] {
        let mut leader = Driven::start(&[1, 2, 3]);
        leader.connect_feed();
        leader.elect();
        leader.acknowledge(2);
        remove(&mut leader, 77, 2);
        assert_eq!((answers(&mut leader), leader.world.last_index()), (vec![], 2), "node 3 is waited for");
        if answers_in_time {
            leader.acknowledge(3);
            assert_eq!(leader.world.last_index(), 3);
        } else {
            pass_without_3(&mut leader, 6);
            let refused = answers(&mut leader);
            assert!(
                matches!(&refused[..], [(77, Answer::Refused(text))] if text.contains("Start node 3")),
                "{refused:?}"
            );
        }
    }
}

/// The same holds for a leader that is asked to remove itself.
#[test]
fn a_new_leader_waits_for_an_answer_of_those_it_leaves_behind() {
    for answers_in_time in [true, false] {
        let mut leader = Driven::start(&[1, 2, 3]);
        leader.connect_feed();
        leader.elect();
        leader.acknowledge(2);
        remove(&mut leader, 77, OWN);
        assert_eq!((answers(&mut leader), leader.node.leadership.is_handing_over()), (vec![], false));
        if answers_in_time {
            leader.acknowledge(2);
            leader.acknowledge(3);
            assert!(leader.node.leadership.is_handing_over());
        } else {
            pass_without_3(&mut leader, 6);
            assert!(matches!(answers(&mut leader)[..], [(77, Answer::Refused(_))]));
        }
    }
}

/// A voter with a full disk or a long lag still answers, but would block every commit.
#[test]
fn a_voter_that_answers_and_acknowledges_nothing_does_not_count() {
    for recovers in [true, false] {
        let mut leader = Driven::leader_of_three();
        leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
        leader.persist();
        let pass = |leader: &mut Driven| {
            leader.world.now_us += 400_000;
            leader.turn();
            leader.acknowledge(2);
            leader.acknowledge_only(3, 2);
        };
        (0..3).for_each(|_| pass(&mut leader));
        remove(&mut leader, 77, 2);
        assert_eq!((answers(&mut leader), leader.world.last_index()), (vec![], 3));
        if recovers {
            leader.pass(1);
            assert_eq!(leader.world.last_index(), 4);
        } else {
            (0..6).for_each(|_| pass(&mut leader));
            let refused = answers(&mut leader);
            assert!(
                matches!(&refused[..], [(77, Answer::Refused(text))] if text.contains("let it catch up")),
                "{refused:?}"
            );
            assert_eq!(leader.world.last_index(), 3);
        }
    }
}

#[test]
fn the_last_voter_stays() {
    let mut leader = Driven::leader_of_three();
    for (request_id, id) in [(77, 3), (78, 2), (79, 1)] {
        leader.node.on_remove_node(&mut leader.world, request_id, id);
    }
    leader.turn();
    answer_round(&mut leader, &[2]);
    assert_eq!(leader.world.last_index(), 3, "one after the other");
    for _ in 0..3 {
        leader.persist();
        leader.acknowledge(2);
    }
    let answers = answers(&mut leader);
    let done = answers.iter().filter(|(_, answer)| *answer == Answer::Ok).count();
    assert_eq!(done, 2, "{answers:?}");
    remove(&mut leader, 80, 1);
    let refused = super::changing::answers(&mut leader);
    assert!(
        matches!(&refused[..], [(80, Answer::Refused(text))] if text.contains("last voter")),
        "{refused:?}"
    );
}

/// A sealed leader of three that request 77 has asked to remove itself.
fn leaving() -> Driven {
    let mut leader = Driven::leader_of_three();
    remove(&mut leader, 77, OWN);
    answer_round(&mut leader, &[2, 3]);
    let seal = leader.told();
    assert_eq!(seal, [ToMain::Seal { attempt: 1 }]);
    leader.node.on_sealed(1, super::OFFSET);
    leader.turn();
    leader
}

#[test]
fn a_leader_hands_over_and_asks_its_successor_to_be_removed() {
    let mut leader = leaving();
    assert_eq!(leader.node.members().0.len(), 3, "it does not remove itself");
    let target = if leader.sent(2).iter().any(|message| message.body == Body::TimeoutNow) { 2 } else { 3 };
    assert_eq!(notices(&mut leader, target), [], "it leads as yet");
    let term = leader.node.raft().term() + 1;
    leader.append(target, term, (2, 2), &[], 2);
    assert_eq!(notices(&mut leader, target), [MembershipFrame::RemoveMe]);
    leader.turn();
    assert_eq!(notices(&mut leader, target), [], "not in every turn");
    leader.world.now_us += 300_000;
    leader.turn();
    assert_eq!(notices(&mut leader, target), [MembershipFrame::RemoveMe], "it may have been lost");
    let without = super::membership_entry(3, term, &super::members(&[2, 3]));
    leader.append(target, term, (2, 2), &[without], 2);
    leader.persist();
    leader.append(target, term, (3, term), &[], 3);
    assert!(leader.node.is_removed());
    assert_eq!(answers(&mut leader), []);
    leader.node.retire(&mut leader.world);
    assert_eq!(answers(&mut leader), [(77, Answer::Ok)]);
}

#[test]
fn a_leader_whose_successor_will_not_remove_it_says_so() {
    let mut leader = leaving();
    leader.append(2, leader.node.raft().term() + 1, (2, 2), &[], 2);
    notice(&mut leader, 2, &MembershipFrame::RemoveRefused { reason: "not now".into() });
    assert_eq!(answers(&mut leader), [(77, Answer::Refused("not now".into()))]);
    notices(&mut leader, 2);
    leader.world.now_us += 300_000;
    leader.turn();
    assert_eq!(notices(&mut leader, 2), [], "it does not ask any more");
}

#[test]
fn a_leader_that_is_between_two_leaders_waits_to_ask() {
    let mut leader = leaving();
    let term = leader.node.raft().term() + 1;
    leader.append(2, term, (2, 2), &[], 2);
    assert_eq!(notices(&mut leader, 2), [MembershipFrame::RemoveMe]);
    let last = redisraft_consensus::Position { index: 9, term };
    leader.receive(3, term + 1, Body::Vote { last, transfer: true }, &[]);
    leader.world.now_us += 300_000;
    leader.turn();
    assert_eq!((notices(&mut leader, 2), notices(&mut leader, 3)), (vec![], vec![]));
    leader.append(3, term + 1, (2, 2), &[], 2);
    assert_eq!(notices(&mut leader, 3), [MembershipFrame::RemoveMe]);
}

#[test]
fn a_leader_that_cannot_hand_over_stays_and_says_so() {
    let mut leader = leaving();
    for _ in 0..12 {
        leader.world.now_us += 400_000;
        leader.turn();
        leader.acknowledge(2);
        leader.acknowledge(3);
    }
    let refused = answers(&mut leader);
    assert!(
        matches!(&refused[..], [(77, Answer::Refused(text))] if text.contains("leads on")),
        "{refused:?}"
    );
    assert_eq!(leader.node.members().0.len(), 3);
}

#[test]
fn a_successor_removes_who_asks_for_it_once() {
    let mut leader = Driven::leader_of_three();
    notice(&mut leader, 3, &MembershipFrame::RemoveMe);
    notice(&mut leader, 3, &MembershipFrame::RemoveMe);
    answer_round(&mut leader, &[2]);
    assert_eq!((leader.world.last_index(), leader.node.members().0.len()), (3, 2));
    notice(&mut leader, 9, &MembershipFrame::RemoveMe);
    leader.persist();
    leader.acknowledge(2);
    assert_eq!((leader.world.last_index(), leader.node.members().0.len()), (3, 2));
}

#[test]
fn leader_refuses_removal_that_would_lose_the_quorum() {
    let mut leader = Driven::leader_of_three();
    leader.node.on_peer_unreachable(&mut leader.world, 2).unwrap();
    notice(&mut leader, 3, &MembershipFrame::RemoveMe);
    let denied = notices(&mut leader, 3);
    assert!(
        matches!(&denied[..], [MembershipFrame::RemoveRefused { reason }] if reason.contains("Start node 2")),
        "{denied:?}"
    );
    assert_eq!(leader.node.members().0.len(), 3);
}

#[test]
fn a_member_that_moved_is_dialled_there_and_the_leader_puts_it_into_the_log() {
    let mut leader = Driven::leader_of_three();
    notice(&mut leader, 3, &here(16003));
    let moved = leader.node.members().0[&3].clone();
    assert_eq!(
        (moved.peer_address.as_str(), moved.address.as_str(), moved.voting),
        ("host:16003", "host:6003", true)
    );
    assert_eq!(leader.world.last_index(), 3);
    leader.persist();
    leader.acknowledge(2);
    notice(&mut leader, 3, &here(16003));
    assert_eq!(leader.world.last_index(), 3, "the log knows");
    notice(&mut leader, 3, &here(15002));
    assert_eq!(leader.world.last_index(), 3, "that is node 2's");
}

/// This happens when machines get each other's addresses at a restart.
#[test]
fn members_that_have_exchanged_their_places_move_together() {
    let mut leader = Driven::leader_of_three();
    notice(&mut leader, 3, &here(15002));
    assert_eq!(leader.world.last_index(), 2, "there is node 2, so far");
    notice(&mut leader, 2, &here(15003));
    let places =
        |leader: &Driven| leader.node.members().0.values().map(|it| it.address.clone()).collect::<Vec<_>>();
    assert_eq!(places(&leader), ["host:5001", "host:5003", "host:5002"]);
    assert_eq!(leader.world.last_index(), 3);
    leader.persist();
    leader.acknowledge(2);
    notice(&mut leader, 3, &here(15001));
    notice(&mut leader, 2, &here(15001));
    assert_eq!((places(&leader).len(), leader.world.last_index()), (3, 3), "the leader is there");
}

/// An in-memory node asks to join from the addresses that `place` selects.
fn add_in_memory(node: &mut Driven, request_id: u64, place: u64) {
    let addresses = Addresses::new(format!("host:{}", 5000 + place), format!("host:{}", 15000 + place));
    node.node.on_add_in_memory(&mut node.world, request_id, addresses);
    node.turn();
}

/// Commits the proposed entries one by one, without node 3.
fn commit(leader: &mut Driven) {
    for _ in 0..3 {
        leader.persist();
        leader.acknowledge(2);
    }
}

/// A leader of nodes 1 to 3 with an in-memory learner, and that learner's id.
fn with_one_in_memory() -> (Driven, u64) {
    let mut leader = Driven::leader_of_three();
    add_in_memory(&mut leader, 77, 4);
    commit(&mut leader);
    let joined = answers(&mut leader);
    let [(77, Answer::Added { id, .. })] = joined[..] else { panic!("{joined:?}") };
    assert!(leader.node.members().0[&id].in_memory);
    (leader, id)
}

#[test]
fn a_node_that_was_in_memory_gives_way_to_the_next_one_at_its_address() {
    let (mut leader, former) = with_one_in_memory();
    leader.pass(2);
    commit(&mut leader);
    add_in_memory(&mut leader, 78, 4);
    assert!(!leader.node.members().0.contains_key(&former), "it goes first");
    assert_eq!(leader.node.members().0.len(), 3, "and the next one comes in a change of its own");
    commit(&mut leader);
    let joined = answers(&mut leader);
    let [(78, Answer::Added { id, .. })] = joined[..] else { panic!("{joined:?}") };
    assert_ne!(id, former);
    assert_eq!(leader.node.members().0.len(), 4);
    // The learner never took an entry, but the new request comes from a new process.
    leader.pass(2);
    commit(&mut leader);
    add_in_memory(&mut leader, 79, 4);
    commit(&mut leader);
    let joined = answers(&mut leader);
    let [(79, Answer::Added { id: third, .. })] = joined[..] else { panic!("{joined:?}") };
    assert!(third != id && third != former);
}

#[test]
fn a_node_in_memory_gives_way_to_a_joiner_that_has_only_one_of_its_addresses() {
    for addresses in [Addresses::new("host:5004", "host:15044"), Addresses::new("host:5044", "host:15004")] {
        let (mut leader, former) = with_one_in_memory();
        leader.pass(2);
        commit(&mut leader);
        leader.node.on_add_in_memory(&mut leader.world, 78, addresses.clone());
        leader.turn();
        commit(&mut leader);
        let joined = answers(&mut leader);
        let [(78, Answer::Added { id, .. })] = joined[..] else { panic!("{addresses}: {joined:?}") };
        let members = &leader.node.members().0;
        assert!(members[&id].is_at(&addresses) && !members.contains_key(&former), "{members:?}");
    }
}

#[test]
fn only_a_node_in_memory_that_is_down_gives_way() {
    let mut leader = Driven::leader_of_three();
    add_in_memory(&mut leader, 77, 3);
    let refused = answers(&mut leader);
    assert!(
        matches!(&refused[..], [(77, Answer::Refused(text))] if text.contains("address of node 3 already")),
        "node 3 has its log on disk: {refused:?}"
    );
    let (mut leader, former) = with_one_in_memory();
    leader.acknowledge(former);
    add_in_memory(&mut leader, 78, 4);
    assert_eq!((answers(&mut leader), leader.node.members().0.len()), (vec![], 4), "it waits");
    for _ in 0..5 {
        leader.acknowledge(former);
        leader.acknowledge(2);
        leader.pass(1);
    }
    leader.acknowledge(former);
    leader.turn();
    let refused = answers(&mut leader);
    assert!(
        matches!(&refused[..], [(78, Answer::Refused(text))] if text.contains("which is up")),
        "{refused:?}"
    );
    assert!(leader.node.members().0.contains_key(&former));
}

#[test]
fn a_removal_that_is_refused_is_told_to_the_successor() {
    let (mut leader, former) = with_one_in_memory();
    let mut members = leader.node.members().clone();
    members.0.get_mut(&former).expect("a member").voting = true;
    leader.node.membership.history.entries.last_mut().expect("a membership").1 = members;
    // All peers fall silent for a moment, so the remaining voters are no majority either.
    leader.world.now_us += 700_000;
    add_in_memory(&mut leader, 78, 4);
    assert_eq!(answers(&mut leader), [], "they may come back");
    leader.acknowledge(2);
    pass_without_3(&mut leader, 6);
    let refused = answers(&mut leader);
    assert!(
        matches!(&refused[..], [(78, Answer::Refused(text))] if text.contains("the cluster would stop")),
        "{refused:?}"
    );
    leader.turn();
    assert_eq!(answers(&mut leader), [], "and it is not tried again");
}

#[test]
fn who_wants_to_leave_waits_for_a_leader_without_turning_in_a_loop() {
    let mut driven = Driven::leader_of_three();
    driven.node.on_remove_node(&mut driven.world, 77, OWN);
    driven.turn();
    driven.depose();
    driven.persist();
    assert!(notices(&mut driven, 2).contains(&MembershipFrame::RemoveMe));
    for _ in 0..3 {
        driven.world.now_us += 800_000; // no peer is heard; `turn` asserts that nothing is due
        driven.turn();
    }
    assert_eq!(driven.node.raft.leader(), None);
    notices(&mut driven, 2);
    driven.append(2, 9, (2, 2), &[], 2);
    assert!(notices(&mut driven, 2).contains(&MembershipFrame::RemoveMe), "it asks the next one at once");
}
