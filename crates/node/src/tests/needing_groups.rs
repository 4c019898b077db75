//! Tests of the line `NEEDS groups` in memberships.

use super::*;
use redisraft_model::bridge::Answer;
use redisraft_model::cluster::members::needs_groups;
use redisraft_storage::snapshot::About;

fn ask(leader: &mut Driven) {
    leader.node.on_need_groups(&mut leader.world, 77);
    leader.turn();
    leader.persist();
}

fn entry_with_the_line(index: u64, term: u64) -> Entry {
    Entry::new(index, term, Kind::Membership, members(&[1, 2, 3]).encode_with(true).into())
}

fn would_repeat_it(driven: &Driven) -> bool {
    needs_groups(&driven.node.encode_members(driven.node.members()))
}

#[test]
fn the_line_is_logged_once_and_later_memberships_repeat_it() {
    let mut leader = Driven::leader_of_three();
    ask(&mut leader);
    assert!(leader.answers().is_empty() && !leader.world.bridge.status().needs_groups);
    leader.acknowledge(2);
    assert!(leader.answers() == [Answer::Ok] && leader.world.bridge.status().needs_groups);
    ask(&mut leader);
    assert_eq!((leader.answers(), leader.world.last_index()), (vec![Answer::Ok], 3));
    leader.node.on_add_node(&mut leader.world, 78, 4, Addresses::new("host:5004", "host:15004"));
    leader.turn();
    assert!(needs_groups(&leader.world.entries[3].payload));
}

#[test]
fn the_line_outlasts_a_restart_but_not_its_truncation() {
    let log = vec![membership_entry(1, 1, &members(&[1, 2, 3])), entry_with_the_line(2, 1)];
    let mut node = Driven::start_in(PaperWorld::new(log), &[1, 2, 3], true);
    assert!(would_repeat_it(&node));
    node.append(2, 2, (1, 1), &[effects(2, 2, "SET a 1")], 2);
    assert!(!would_repeat_it(&node));
}

#[test]
fn a_snapshot_passes_the_line_on() {
    let mut follower = Driven::fed_follower();
    follower.append(2, 2, (3, 2), &[entry_with_the_line(4, 2)], 4);
    follower.world.now_us += 10_000;
    follower.persist();
    follower.compact(true);
    follower.saved(1);
    let members = follower.kept_draft().unwrap().members;
    let mut other = Driven::fed_follower();
    other.node.adopt_snapshot(About { members, ..snapshots::about(3, 2, b"REDIS") });
    assert!(would_repeat_it(&other));
}
