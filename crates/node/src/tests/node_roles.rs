//! Tests of witnesses, priorities, and voters that decline their vote.

use super::changing::notice;
use super::installing::serve;
use super::introducing::reported_to;
use super::snapshots::about;
use super::*;
use crate::Fatal;
use crate::frames::{ComparisonFrame, MembershipFrame, NodeMetadata, Presence, PresenceFrame, SnapshotFrame};
use crate::replication::feed::{EMPTY_RDB, PING};
use redisraft_consensus::Role;
use redisraft_model::bridge::Answer;
use redisraft_model::cluster::node_role::NodeRole;
use redisraft_model::status::health::{Health, Problem};
use redisraft_storage::snapshot::{Done, Job, SnapshotError};

pub(super) const WITNESS: NodeRole = NodeRole { is_witness: true, declines_vote: false, priority: 0 };
const PREFERRED: NodeRole = NodeRole { is_witness: false, declines_vote: false, priority: 5 };
const NO_VOTE: NodeRole = NodeRole { is_witness: false, declines_vote: true, priority: 0 };

impl Driven {
    /// A witness that follows node 2 in term 2, and has no entry but the first.
    pub(super) fn witness() -> Driven {
        let all = members(&[1, 2, 3]);
        let world = PaperWorld::new(vec![membership_entry(1, 1, &all)]);
        let settings = Settings { witness: true, log_max_file_bytes: 1000, ..settings() };
        let mut witness = Driven::start_with(world, all, true, settings);
        witness.connect_feed();
        witness.append(2, 2, (1, 1), &[], 1);
        witness.persist();
        witness
    }

    /// A witness that has won term 3 by the vote of node 3. Its log ends with entry 4.
    pub(super) fn elected_witness() -> Driven {
        let mut witness = Driven::witness();
        witness.grow(2);
        witness.node.on_peer_unreachable(&mut witness.world, 2).unwrap();
        witness.receive(3, 3, Body::PreVote { last: Position { index: 1, term: 1 } }, &[]);
        witness.world.now_us += 10_000;
        witness.turn();
        witness.receive(3, 3, Body::PreVoteReply { granted: true }, &[]);
        witness.persist();
        witness.receive(3, 3, Body::VoteReply { granted: true }, &[]);
        witness.persist();
        witness
    }

    /// Node 2 appends and commits `count` entries of 67 bytes, with their overhead.
    fn grow(&mut self, count: u64) {
        let last = self.node.raft.last();
        let entries: Vec<_> = (1..=count).map(|at| effects(last.index + at, 2, "SET a 1")).collect();
        self.append(2, 2, (last.index, last.term), &entries, last.index + count);
        self.persist();
    }

    fn renewals(&mut self) -> Vec<u64> {
        self.take_sent(|to, frame| match frame {
            Frame::Comparison(ComparisonFrame::Renew { through }) if to == 2 => Some(through),
            _ => None,
        })
    }

    /// Node 2 offers a snapshot of entry `index`. Returns whether it was taken.
    fn is_given(&mut self, index: u64, bytes: usize) -> bool {
        let rdb = vec![7; bytes];
        self.hand(2, SnapshotFrame::Offer(Box::new(about(index, 2, &rdb))));
        serve(self, 2, &rdb) > 0
    }

    pub(super) fn hear_node_role(&mut self, from: NodeId, node_role: NodeRole) {
        notice(
            self,
            from,
            &MembershipFrame::NodeMetadata(NodeMetadata { node_role, ..NodeMetadata::default() }),
        );
    }

    fn successor(&self) -> Option<NodeId> {
        self.node.leadership.handover.target()
    }

    /// Lets half seconds pass in which node 3 reports `health`. Returns after how many a hand-over has begun.
    fn keeps_for(&mut self, half_seconds: u64, health: &Health) -> Option<u64> {
        (1..=half_seconds).find(|_| {
            let addresses = Addresses::new("host:5003", "host:15003");
            let presence = Presence { addresses, health: health.clone(), ..Presence::default() };
            self.deliver(3, Frame::Presence(PresenceFrame::Presence(presence)));
            self.pass(1);
            self.successor().is_some()
        })
    }
}

#[test]
fn the_server_of_a_witness_gets_an_empty_dataset_and_pings() {
    let mut witness = Driven::witness();
    witness.grow(20);
    assert!(witness.is_given(21, 100));
    witness.connect_feed();
    witness.world.now_us += 500_000;
    witness.turn();
    let is_harmless =
        |fed: &Fed| !matches!(fed, Fed::Bytes(bytes) if ![EMPTY_RDB, PING].contains(&&bytes[..]));
    assert!(witness.world.fed.iter().all(is_harmless), "{:?}", witness.world.fed);
    assert_eq!(witness.world.fed.last(), Some(&Fed::Bytes(Bytes::from_static(PING))));
    assert_eq!(witness.world.bridge.status().log.applied_index, 21, "nothing waits for it");
}

#[test]
fn a_witness_purges_only_what_a_snapshot_on_its_own_disk_covers() {
    let mut witness = Driven::witness();
    witness.grow(10);
    assert!(witness.renewals().is_empty() && !witness.is_given(11, 100), "its log is short");
    witness.grow(9);
    assert_eq!(witness.renewals(), [15], "a recent snapshot will do");
    witness.world.now_us += 500_000;
    witness.grow(1);
    assert_eq!((witness.renewals(), witness.world.purged), (vec![15], 0), "it asks until one comes");
    assert!(!witness.is_given(14, 100) && witness.is_given(18, 3000));
    assert!((1..=18).contains(&witness.world.purged), "{}", witness.world.purged);
    assert!(witness.world.replaced.is_empty(), "the entries after it stay");

    witness.grow(30);
    assert_eq!(witness.renewals(), [], "the log is shorter than the snapshot");
    witness.grow(20);
    assert_eq!(witness.renewals().len(), 1);
}

#[test]
fn a_witness_verifies_its_snapshot_each_day_and_replaces_a_damaged_one() {
    let mut witness = Driven::witness();
    witness.grow(20);
    assert!(witness.is_given(21, 100));
    witness.world.now_us += 86_400_000_000;
    witness.append(2, 2, (21, 2), &[], 21);
    let [Job::Check { id }] = witness.jobs()[..] else { panic!("no check") };
    witness.done(Done::Checked { id, result: Err(SnapshotError::Gone { index: 21, term: 2 }) });
    assert_eq!(witness.renewals(), [22], "only a later one can take its place");
    assert_eq!(
        witness.node.reported_by(&mut witness.world, OWN).health.unwrap().problem,
        Some(Problem::Repairing)
    );
    witness.grow(1);
    assert!(witness.is_given(22, 100) && !witness.node.is_witness_without_snapshot());
}

#[test]
fn a_witness_asks_for_only_8_mb_of_a_snapshot_while_its_disk_stands_still() {
    let mut witness = Driven::witness();
    witness.grow(20);
    witness.hand(2, SnapshotFrame::Offer(Box::new(about(21, 2, &vec![7; 10 << 20]))));
    let (mut wants, mut asked) = (witness.transferred(2), 0);
    while !wants.is_empty() {
        for want in wants {
            let SnapshotFrame::Want { id, offset, bytes } = want else { panic!("{want:?}") };
            witness.hand(2, SnapshotFrame::Part { id, offset, bytes: vec![7; bytes as usize].into() });
            asked += bytes;
        }
        wants = witness.transferred(2);
    }
    assert_eq!(asked, 8 << 20);
}

#[test]
fn a_witness_that_is_asked_to_compact_answers_when_the_snapshot_is_there() {
    let mut witness = Driven::witness();
    witness.grow(2);
    witness.compact(true);
    assert_eq!((witness.renewals(), witness.answers()), (vec![3], vec![]));
    assert!(witness.is_given(3, 100));
    assert_eq!(witness.answers(), [Answer::Ok]);
}

#[test]
fn an_elected_witness_names_no_leader_and_hands_over_when_a_node_has_its_log() {
    let mut witness = Driven::elected_witness();
    assert_eq!((witness.node.raft.role(), witness.successor()), (Role::Leader, None));
    let status = witness.world.bridge.status();
    assert!(status.leader().is_none() && status.leader_addr.is_none() && !status.is_master());
    witness.acknowledge_only(3, 4);
    assert!(witness.sent(3).iter().any(|message| message.body == Body::TimeoutNow));
    assert_eq!(witness.told(), [], "its server stays a replica");
}

#[test]
fn a_new_witness_stops_only_when_it_knows_that_no_voter_has_a_dataset() {
    let stops = |earlier: &[(NodeId, NodeRole)], has_caught_up: bool| {
        let mut witness = Driven::witness();
        witness.grow(has_caught_up.into());
        earlier.iter().for_each(|(id, node_role)| witness.hear_node_role(*id, *node_role));
        witness.node.on_metadata(
            &mut witness.world,
            3,
            NodeMetadata { node_role: WITNESS, ..NodeMetadata::default() },
        );
        matches!(witness.node.turn(&mut witness.world), Err(Fatal::OnlyWitnesses))
    };
    assert!(stops(&[(2, WITNESS)], true));
    assert!(!stops(&[], true), "node 2 may have one");
    assert!(!stops(&[(2, WITNESS)], false), "there may be further members");
    assert!(!stops(&[(2, WITNESS), (3, NodeRole::default())], true), "node 3 was the last, and stops");
}

#[test]
fn no_leader_hands_over_to_a_witness() {
    let mut leader = Driven::leader_of_three();
    leader.hear_node_role(3, WITNESS);
    leader.node.on_peer_unreachable(&mut leader.world, 2).unwrap();
    for (target, reason) in [(Some(3), "node 3 is a witness"), (None, "no other voter with a dataset")] {
        leader.node.on_transfer(&mut leader.world, 77, target);
        assert!(
            matches!(&leader.answers()[..], [Answer::Refused(text)] if text.starts_with(reason)),
            "{reason}"
        );
    }
}

#[test]
fn a_removal_leaves_a_voter_with_a_dataset() {
    let mut leader = Driven::leader_of_three();
    [2, 3].into_iter().for_each(|id| leader.hear_node_role(id, WITNESS));
    leader.pass(1);
    leader.node.on_remove_node(&mut leader.world, 77, OWN);
    leader.pass(1);
    let answers = format!("{:?}", leader.answers());
    assert!(answers.contains("is the last voter with a dataset"), "{answers}");
}

#[test]
fn a_node_role_is_repeated_because_a_peer_drops_the_metadata_of_an_unknown_node() {
    let mut witness = Driven::witness();
    for _ in 0..2 {
        reported_to(&mut witness, 3);
        witness.world.now_us += 1_000_000;
        witness.turn();
        assert!(reported_to(&mut witness, 3).iter().any(|metadata| metadata.node_role == WITNESS));
    }
}

#[test]
fn leadership_moves_to_a_higher_priority_that_has_been_fit_for_ever_longer() {
    let (mut leader, sound) = (Driven::leader_of_three(), Health::default());
    leader.persist();
    assert_eq!(leader.keeps_for(30, &sound), None, "equal priorities move nothing");
    leader.hear_node_role(3, PREFERRED);
    for unfit in [
        Health { problem: Some(Problem::Loading), ..sound.clone() },
        Health { unheard: vec![2], ..sound.clone() },
    ] {
        assert_eq!(leader.keeps_for(8, &sound), None, "each break begins the wait anew");
        assert_eq!(leader.keeps_for(30, &unfit), None, "{unfit:?}");
    }
    let first = leader.keeps_for(30, &sound).expect("a hand-over");
    assert!((10..13).contains(&first) && leader.successor() == Some(3), "{first}");
    leader.pass(5);
    assert_eq!(leader.successor(), None, "the server was never sealed, so the attempt has failed");
    let second = leader.keeps_for(60, &sound).expect("another attempt");
    assert!(second >= 18, "{second}");
}

#[test]
fn a_hand_over_to_any_node_prefers_the_higher_priority() {
    for preferred in [2, 3] {
        let mut leader = Driven::leader_of_three();
        leader.hear_node_role(preferred, PREFERRED);
        leader.pass(1);
        leader.node.on_transfer(&mut leader.world, 77, None);
        assert_eq!(leader.successor(), Some(preferred));
    }
}

#[test]
fn a_voter_that_declines_loses_its_vote_if_the_others_are_up() {
    let mut leader = Driven::leader_of_three();
    leader.node.on_peer_unreachable(&mut leader.world, 2).unwrap();
    leader.hear_node_role(3, NO_VOTE);
    assert!(leader.node.members().0[&3].voting, "the cluster would stop");
    leader.node.on_peer_up(&mut leader.world, 2).unwrap();
    leader.pass(2);
    assert!(!leader.node.members().0[&3].voting);
}

#[test]
fn a_voter_that_declines_keeps_its_vote_if_another_has_just_fallen_silent() {
    let mut leader = Driven::leader_of_three();
    leader.pass(1);
    leader.hear_node_role(3, NO_VOTE);
    for _ in 0..3 {
        leader.acknowledge(3);
        leader.world.now_us += 400_000;
        leader.turn();
    }
    assert!(leader.node.members().0[&3].voting, "the cluster would stop");
    leader.pass(2);
    assert!(!leader.node.members().0[&3].voting);
}

#[test]
fn a_leader_that_declines_its_vote_hands_over() {
    let mut leader = Driven::leader_of_three();
    leader.persist();
    leader.node.on_settings(&mut leader.world, Arc::new(Settings { voter: false, ..settings() })).unwrap();
    assert!(leader.keeps_for(30, &Health::default()).is_some() && leader.node.raft.is_voter());
}
