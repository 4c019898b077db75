//! Tests of the promotion of learners, and of servers that cannot load their dataset.

use super::changing::notice;
use super::{Driven, Fed};
use crate::frames::{MembershipFrame, NodeMetadata};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::node_role::NodeRole;
use redisraft_model::dataset::failures::{Cause, Failure, Report, Span};

const LEARNER: u64 = 9;

/// A leader of three, and a learner whose log is complete.
fn with_learner() -> Driven {
    let mut leader = Driven::leader_of_three();
    let addresses = Addresses::new("host:5009".to_string(), "host:15009".to_string());
    leader.node.on_add_node(&mut leader.world, 77, LEARNER, addresses);
    leader.turn();
    leader.persist();
    leader.acknowledge(2);
    leader
}

/// The learner answers a heartbeat. Returns whether it is a voter afterwards.
fn votes(leader: &mut Driven) -> bool {
    leader.world.now_us += 400_000;
    leader.turn();
    leader.acknowledge(2);
    leader.acknowledge(LEARNER);
    leader.turn();
    leader.node.members().0[&LEARNER].voting
}

fn report_metadata(leader: &mut Driven, applied: u64, trouble: &str) {
    let trouble = trouble.to_string();
    notice(
        leader,
        LEARNER,
        &MembershipFrame::NodeMetadata(NodeMetadata { applied, trouble, ..NodeMetadata::default() }),
    );
}

#[test]
fn a_learner_votes_when_its_server_has_executed_the_log() {
    let mut leader = with_learner();
    let end = leader.node.raft().commit();
    assert!(!votes(&mut leader), "its server has told nothing");
    report_metadata(&mut leader, end - 1, "");
    assert!(!votes(&mut leader));
    report_metadata(&mut leader, end, "it cannot work");
    assert!(!votes(&mut leader));
    report_metadata(&mut leader, end, "");
    assert!(votes(&mut leader));
}

#[test]
fn a_learner_that_declines_a_vote_gets_none_until_it_wants_one() {
    let mut leader = with_learner();
    for declines_vote in [true, true, false] {
        let metadata = NodeMetadata {
            applied: 99,
            node_role: NodeRole { declines_vote, ..NodeRole::default() },
            ..NodeMetadata::default()
        };
        notice(&mut leader, LEARNER, &MembershipFrame::NodeMetadata(metadata));
        assert_eq!(votes(&mut leader), !declines_vote);
    }
}

/// The promotion would have to be committed first, which might need the learner's own vote.
#[test]
fn a_learner_that_is_to_go_gets_no_vote_before() {
    let mut leader = with_learner();
    let end = leader.node.raft().commit();
    leader.node.on_add_node(&mut leader.world, 78, 10, Addresses::new("host:5010", "host:15010"));
    leader.turn();
    leader.node.on_remove_node(&mut leader.world, 79, LEARNER);
    report_metadata(&mut leader, end, "");
    assert!(!votes(&mut leader));
    leader.persist();
    leader.acknowledge(2);
    assert!(!leader.node.members().0.contains_key(&LEARNER));
}

/// How often the server was given a dataset since the last call.
fn loads(node: &mut Driven) -> usize {
    let fed = std::mem::take(&mut node.world.fed);
    fed.iter().filter(|fed| matches!(fed, Fed::FullResync(..))).count()
}

/// The server requests a dataset, and closes the link after seeing it.
fn ask(node: &mut Driven) {
    node.node.on_feed_lost();
    node.node.on_feed_psync(&mut node.world, "?", -1);
    node.turn();
}

#[test]
fn a_server_that_cannot_load_is_given_its_dataset_at_growing_intervals() {
    let mut node = Driven::start(&[1, 2, 3]);
    ask(&mut node);
    ask(&mut node);
    assert_eq!((loads(&mut node), node.node.server.trouble.as_str()), (2, ""), "a link may be cut");
    let mut attempts = 0;
    for _ in 0..3600 {
        ask(&mut node);
        node.world.now_us += 1_000_000;
        node.turn();
        attempts += loads(&mut node);
    }
    assert!((12..25).contains(&attempts), "{attempts} in an hour");
    assert!(node.node.server.trouble.contains("attempts"), "{}", node.node.server.trouble);
    node.world.now_us += 700_000_000;
    node.turn();
    assert_eq!(loads(&mut node), 1);
    node.node.on_feed_acknowledged(0);
    assert_eq!(node.node.server.trouble, "", "it has loaded this time");
    ask(&mut node);
    assert_eq!(loads(&mut node), 1, "at once");
}

#[test]
fn a_server_that_lacks_a_database_of_the_log_is_fed_no_more() {
    let mut node = Driven::start(&[1, 2, 3]);
    node.connect_feed();
    loads(&mut node);
    node.append(2, 1, (1, 1), &[super::effects(2, 1, "SELECT 20")], 2);
    let failures = vec![Failure { span: Span::of_command(2, 0), cause: Cause::NoDatabase }];
    node.node.on_failure_report(&mut node.world, Report::Executed { through: 2, failures }).unwrap();
    node.turn();
    assert!(node.node.server.trouble.contains("(entry 2), as it lacks a database"));
    for _ in 0..100 {
        ask(&mut node);
        node.world.now_us += 60_000_000;
        node.turn();
    }
    assert_eq!(loads(&mut node), 0);
}
