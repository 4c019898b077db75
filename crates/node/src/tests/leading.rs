//! Tests of when a leader releases its executed batches.

use super::{Driven, OFFSET, REPLID, effects, stream};
use redisraft_consensus::Body;
use redisraft_model::bridge::ToMain;
use redisraft_model::effects::touched::name_of;

#[test]
fn a_write_is_released_when_its_entry_is_committed() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    assert_eq!((leader.released(), leader.world.last_index()), (0, 3), "on no disk");
    leader.persist();
    assert_eq!(leader.released(), 0, "on one disk of three");
    leader.acknowledge(3);
    assert_eq!(leader.released(), 1);
}

#[test]
fn a_read_is_released_when_a_majority_confirms_the_leader_after_it() {
    let mut leader = Driven::leader_of_three();
    leader.node.server.on_read_barrier(1, 1);
    leader.turn();
    assert_eq!(leader.confirmed(), 0, "nobody has confirmed it");
    assert!(leader.node.reads_wait_for_peers());
    leader.acknowledge(2);
    assert_eq!(leader.confirmed(), 1);
    assert!(!leader.node.reads_wait_for_peers());
}

#[test]
fn a_confirmation_that_is_older_than_the_read_does_not_release_it() {
    let mut leader = Driven::leader_of_three();
    leader.node.server.on_read_barrier(1, 1);
    leader.turn();
    let before = std::mem::take(&mut leader.world.sent);
    leader.node.server.on_read_barrier(1, 2);
    leader.turn();
    leader.world.sent = before;
    leader.acknowledge_only(2, 2);
    assert_eq!(leader.confirmed(), 1, "batch 2 was executed after the round that was answered");
    leader.acknowledge(2);
    assert_eq!(leader.confirmed(), 2);
}

#[test]
fn a_mark_without_effects_is_confirmed_as_a_read() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["RAFT.MARK 1 1"]);
    assert_eq!((leader.released(), leader.world.last_index()), (0, 2));
    leader.acknowledge(2);
    assert_eq!(leader.released(), 1);
}

/// A key expires during a read. The client sees it gone, so the gate must learn that its `DEL` is not committed.
#[test]
fn the_keys_of_a_batch_are_known_before_it_is_committed() {
    let mut leader = Driven::leader_of_three();
    let last_write =
        |leader: &Driven, key: &str| leader.world.bridge.touched.last_write(&[name_of(key.as_bytes())], 4);
    leader.execute(&["MULTI", "DEL expired", "SELECT 3", "RENAME b c", "EXEC"]);
    assert_eq!(last_write(&leader, "expired"), None, "the batch has no mark yet");
    leader.execute(&["RAFT.MARK 1 4"]);
    assert_eq!(["expired", "c", "other"].map(|key| last_write(&leader, key)), [Some(4), Some(4), Some(0)]);
    leader.persist();
    leader.acknowledge_only(2, 2);
    assert_eq!(leader.released(), 0, "confirmed, but entry 3 is on one disk of three");
    leader.acknowledge(3);
    assert_eq!(leader.released(), 4);
}

#[test]
fn a_read_barrier_does_not_wait_for_the_writes_before_it() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    leader.node.server.on_read_barrier(1, 2);
    leader.turn();
    leader.acknowledge_only(2, 2);
    assert_eq!((leader.released(), leader.confirmed()), (0, 2));
    leader.persist();
    leader.acknowledge(3);
    assert_eq!(leader.released(), 1);
}

/// A majority may be faster than the leader's disk, whose backlog occupies memory.
#[test]
fn clients_wait_for_a_leader_whose_disk_is_far_behind() {
    let mut leader = Driven::leader_of_three();
    leader.world.max_unwritten_bytes = 50;
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    leader.execute(&["SET b 1", "RAFT.MARK 1 2"]);
    assert!(!leader.world.bridge.is_behind());
    leader.execute(&["SET c 1", "RAFT.MARK 1 3"]);
    assert!(leader.world.bridge.is_behind() && leader.world.entries.len() == 4, "the third one is not read");
    [2, 3].into_iter().for_each(|peer| leader.acknowledge(peer));
    assert_eq!(leader.released(), 2);
    leader.persist();
    [2, 3].into_iter().for_each(|peer| leader.acknowledge(peer));
    assert_eq!((leader.released(), leader.world.bridge.is_behind()), (3, false));
}

#[test]
fn what_belongs_to_another_leadership_is_not_counted() {
    let mut leader = Driven::leader_of_three();
    leader.node.server.on_read_barrier(9, 1);
    leader.turn();
    leader.acknowledge(2);
    assert_eq!(leader.confirmed(), 0);
}

#[test]
fn the_stream_is_read_from_the_byte_after_the_promotion_and_again_from_the_byte_that_is_missing() {
    let mut leader = Driven::leader_of_three();
    assert_eq!(leader.world.captures, [(REPLID.to_string(), OFFSET + 1)]);
    let whole = stream(&["SET a 1"]);
    leader.execute(&["SET a 1"]);
    leader.world.captured.extend(&stream(&["SET b 2"])[..5]);
    leader.turn();
    leader.node.on_capture_lost(&mut leader.world, "cut", true);
    leader.turn();
    assert_eq!(leader.world.captures.len(), 1, "not without a pause");
    leader.world.now_us += 10_000;
    leader.turn();
    let next = OFFSET + whole.len() as u64 + 1;
    assert_eq!(
        leader.world.captures.last(),
        Some(&(REPLID.to_string(), next)),
        "only whole commands are used up"
    );
}

#[test]
fn a_stream_that_cannot_be_resumed_ends_the_leadership_and_the_dataset() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    leader.node.on_capture_lost(&mut leader.world, "gone", false);
    assert_eq!(leader.told(), [ToMain::Demote { epoch: 1 }, ToMain::Follow { port: 7777 }]);
    let end = OFFSET + stream(&["SET a 1", "RAFT.MARK 1 1"]).len() as u64;
    let fed = leader.psync(REPLID, end + 1);
    assert!(matches!(fed[0], super::Fed::FullResync(_, 0)), "{fed:?}");
}

#[test]
fn a_command_that_no_entry_can_hold_is_rolled_back_and_not_the_end_of_the_node() {
    for header in ["*2\r\n$3\r\nSET\r\n$1073741824\r\n", "*16777217\r\n"] {
        let mut leader = Driven::leader_of_three();
        leader.world.captured.extend(header.as_bytes());
        leader.turn();
        assert_eq!(leader.told(), [ToMain::Demote { epoch: 1 }, ToMain::Follow { port: 7777 }]);
        let fed = leader.psync(REPLID, OFFSET + 1);
        assert!(matches!(fed[0], super::Fed::FullResync(_, 0)), "{fed:?}");
    }
}

#[test]
fn the_gate_is_not_opened_before_the_dataset_is_the_whole_log() {
    let mut node = Driven::start(&[1, 2, 3]);
    node.connect_feed();
    node.elect();
    assert_eq!(node.told(), [], "no entry of its term is committed");
    node.acknowledge(2);
    assert_eq!(node.told(), [], "the local server has not said that it holds entry 2");
    node.world.bridge.set_applied(1);
    node.turn();
    assert_eq!(node.told(), []);
    node.world.bridge.set_applied(2);
    node.turn();
    assert_eq!(node.told(), [ToMain::Promote { epoch: 1 }]);
}

#[test]
fn the_gate_is_not_opened_before_the_self_test_has_passed() {
    use redisraft_model::bridge::SelfTest;
    let mut node = Driven::start(&[1, 2, 3]);
    node.world.bridge.set_self_test(SelfTest::Running);
    node.connect_feed();
    node.elect();
    node.acknowledge(2);
    node.world.bridge.set_applied(2);
    node.turn();
    assert_eq!(node.told(), []);
    node.world.bridge.set_self_test(SelfTest::Passed(String::new()));
    node.turn();
    assert_eq!(node.told(), [ToMain::Promote { epoch: 1 }]);
}

#[test]
fn a_single_node_leads_as_soon_as_its_disk_and_its_server_are_ready() {
    let mut node = Driven::start(&[1]);
    node.turn();
    node.persist();
    node.connect_feed();
    node.world.bridge.set_applied(2);
    node.turn();
    assert_eq!(node.told(), [], "the no-op is not on the disk");
    node.persist();
    assert_eq!(node.told(), [ToMain::Promote { epoch: 1 }]);
    node.node.on_promoted(&mut node.world, 1, REPLID.to_string(), OFFSET);
    node.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    assert_eq!(node.released(), 0, "on no disk");
    node.persist();
    assert_eq!(node.released(), 1);
}

#[test]
fn a_second_leadership_begins_anew() {
    let mut node = Driven::leader_of_three();
    node.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    node.persist();
    node.acknowledge(2);
    node.node.server.on_read_barrier(1, 2);
    node.turn();
    assert_eq!((node.released(), node.node.reads_wait_for_peers()), (1, true));
    node.depose();
    node.final_mark(1);
    let marks = stream(&["SET a 1", "RAFT.MARK 1 1", "RAFT.MARK 1 18446744073709551615"]);
    node.psync(REPLID, OFFSET + marks.len() as u64 + 1);
    node.told();

    node.receive(2, 3, Body::TimeoutNow, &[]);
    node.persist();
    node.receive(2, 4, Body::VoteReply { granted: true }, &[]);
    node.persist();
    node.acknowledge(2);
    node.world.bridge.set_applied(4);
    node.turn();
    assert_eq!(node.told(), [ToMain::Promote { epoch: 2 }]);
    node.node.on_promoted(&mut node.world, 2, REPLID.to_string(), 900);
    node.turn();
    assert_eq!(node.world.bridge.released(2), 0);
    assert!(!node.node.reads_wait_for_peers(), "nobody waits for a round of the leadership before");
    node.node.server.on_read_barrier(2, 1);
    node.turn();
    node.acknowledge(2);
    assert_eq!(node.world.bridge.confirmed(2), 1);
}

#[test]
fn a_barrier_that_woke_nobody_is_part_of_the_round_that_the_next_answer_begins() {
    let mut leader = Driven::leader_of_three();
    for sequence in [1, 2] {
        leader.node.server.on_read_barrier(1, sequence);
        leader.turn();
    }
    // The raft thread handles the answers of peers first, then the messages of the main thread.
    let Some(Body::Append { round, .. }) = leader.sent(2).pop().map(|message| message.body) else {
        panic!("a round is under way")
    };
    let body = Body::Appended { matched: leader.node.raft.last().index, round };
    let answer = redisraft_consensus::Message { term: leader.node.raft.term(), body };
    leader.node.on_message(&mut leader.world, 2, answer, &[]).unwrap();
    leader.node.server.on_read_barrier(1, 3);
    leader.turn();
    assert_eq!(leader.confirmed(), 1);
    leader.acknowledge_only(2, leader.node.raft.last().index);
    assert_eq!(leader.confirmed(), 3, "one more round confirms both");
}

/// Entries 3 and 4 hold batches 1 and 3. Batches 2 and 4 have no effects, and no round has confirmed them.
fn leader_with_batches() -> Driven {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    leader.execute(&["RAFT.MARK 1 2"]);
    leader.execute(&["SET b 1", "RAFT.MARK 1 3"]);
    leader.execute(&["RAFT.MARK 1 4"]);
    leader.persist();
    leader
}

fn released_and_awaited(node: &Driven) -> (u64, u64) {
    (node.released(), node.world.bridge.awaited(1))
}

#[test]
fn a_deposed_leader_releases_what_the_next_one_commits() {
    let mut node = leader_with_batches();
    node.append(2, 3, (4, 2), &[], 2);
    assert_eq!(released_and_awaited(&node), (0, 3), "the next leader has the entries, but may lose them");
    node.append(2, 3, (4, 2), &[], 3);
    assert_eq!(released_and_awaited(&node), (1, 3), "batch 2 was executed after entry 3 was made");
    node.append(2, 3, (4, 2), &[effects(5, 3, "SET c 1")], 5);
    assert_eq!(released_and_awaited(&node), (3, 0));
}

#[test]
fn a_deposed_leader_releases_no_batch_whose_entry_was_replaced() {
    let mut node = leader_with_batches();
    node.append(2, 3, (3, 2), &[effects(4, 3, "SET b 2")], 4);
    assert_eq!(released_and_awaited(&node), (1, 0));
}

#[test]
fn a_deposed_leader_gives_up_when_nothing_is_committed_in_time() {
    let mut node = leader_with_batches();
    node.append(2, 3, (4, 2), &[], 2);
    node.world.now_us += 1000 * node.node.settings.leader_wait_ms - 1;
    node.turn();
    assert_eq!((released_and_awaited(&node), node.node.deadline_us()), ((0, 3), node.world.now_us + 1));
    node.world.now_us += 1;
    node.turn();
    assert_eq!(released_and_awaited(&node), (0, 0));
}
