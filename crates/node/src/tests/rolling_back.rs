//! Tests of a deposed leader that rolls single keys back, and of the leader that it asks. `following.rs` has the reload.

use super::{Driven, Fed, OFFSET, REPLID, effects, stream};
use crate::frames::{ComparisonFrame, Frame, ReadFrame, RollbackFrame};
use redisraft_consensus::{Body, Position};
use redisraft_model::bridge::{ToMain, ToNode};
use redisraft_model::dataset::rollback::{Key, KeyState};

const LAST_MARK: &str = "RAFT.MARK 1 18446744073709551615";

fn key(name: &str) -> Key {
    Key { database: 0, name: name.into() }
}

fn state(name: &str) -> KeyState {
    KeyState { key: key(name), dump: Some(b"dump".into()), expiry_ms: 0 }
}

fn leader() -> Driven {
    let leader = Driven::leader_of_three();
    leader.world.bridge.set_rollback_blocker(None);
    leader
}

fn asked(node: &mut Driven) -> Vec<Vec<Key>> {
    node.take_sent(|to, frame| match frame {
        Frame::Rollback(RollbackFrame::Ask { keys, .. }) if to == 2 => Some(keys),
        _ => None,
    })
}

fn answer(node: &mut Driven, index: u64, states: Vec<KeyState>) {
    node.deliver(2, Frame::Rollback(RollbackFrame::States { at: Position { index, term: 3 }, states }));
}

/// Has executed `INCR late` after node 2 has deposed it, has been fed entry 3, and has asked for the key.
fn asking() -> Driven {
    let mut node = leader();
    node.depose();
    node.execute(&["INCR late", LAST_MARK]);
    let fed = node.psync(REPLID, OFFSET + stream(&["INCR late", LAST_MARK]).len() as u64 + 1);
    assert!(matches!(fed[..], [Fed::Continue(_)]), "{fed:?}");
    node.append(2, 3, (2, 2), &[effects(3, 3, "INCR other")], 3);
    node.persist();
    assert_eq!(asked(&mut node), [[key("late")]]);
    node.told();
    node
}

#[test]
fn an_effect_that_is_not_in_the_log_is_rolled_back_by_its_key() {
    let mut node = asking();
    assert_eq!(node.fed_text().into_bytes(), stream(&["token INCR other", "token REPLCONF GETACK *"]));
    let entries = [effects(4, 3, "INCR late"), effects(5, 3, "INCR late")];
    node.append(2, 3, (3, 3), &entries, 5);
    assert_eq!((node.fed_text().as_str(), node.world.bridge.applied()), ("", 0));
    answer(&mut node, 4, vec![state("late")]);
    let restored =
        ["token RESTORE late 0 dump REPLACE ABSTTL", "RAFT.APPLIED 4", "token INCR late", "RAFT.APPLIED 5"];
    assert_eq!(node.fed_text().into_bytes(), stream(&[&["token REPLCONF GETACK *"][..], &restored].concat()));
    assert_eq!(node.told(), [ToMain::RolledBack { keys: vec![key("late")] }]);
}

/// Entries 3 and 4 were executed here. The leader has the first, and replaces the second.
#[test]
fn entries_are_rolled_back_by_their_keys_whenever_they_are_truncated() {
    let executed = ["INCR kept", "RAFT.MARK 1 1", "INCR cut", "RAFT.MARK 1 2", LAST_MARK];
    for steps_before in 0..3 {
        let mut node = leader();
        node.execute(&executed[..2]);
        node.execute(&executed[2..4]);
        node.persist();
        node.depose();
        for step in 0..3 {
            if step == steps_before {
                node.world.reads_slowly = true; // that is no reason for a reload
                node.append(2, 3, (3, 2), &[effects(4, 3, "INCR new")], 3);
                node.world.reads_slowly = false;
            }
            match step {
                0 => node.final_mark(1),
                1 => {
                    let fed = node.psync(REPLID, OFFSET + stream(&executed).len() as u64 + 1);
                    assert!(matches!(fed[..], [Fed::Continue(_)]), "{fed:?}");
                }
                _ => node.append(2, 3, (4, 3), &[], 4),
            }
        }
        assert_eq!(
            (asked(&mut node), node.world.bridge.applied()),
            (vec![vec![key("cut")]], 0),
            "{steps_before}"
        );
        assert_eq!(node.fed_text().into_bytes(), stream(&["token INCR new", "token REPLCONF GETACK *"]));
    }
}

#[test]
fn a_dataset_with_dirty_keys_is_neither_read_nor_dumped_nor_compared() {
    let mut node = asking();
    node.world.bridge.want_reads(1);
    node.node.on_compact(&mut node.world, 77, false);
    node.deliver(2, Frame::Comparison(ComparisonFrame::Compare { at: Position { index: 3, term: 3 } }));
    let declined = node.take_sent(|_, frame| match frame {
        Frame::Comparison(ComparisonFrame::Digest { digest, .. }) => Some(digest),
        _ => None,
    });
    let requests = node.take_sent(|_, frame| match frame {
        Frame::Read(ReadFrame::Ask(request)) => Some(request),
        _ => None,
    });
    node.deliver(2, Frame::Read(ReadFrame::Index { request: requests[0], index: 3 }));
    assert_eq!(declined, [None]);
    assert!(!node.fed_text().contains("RAFT.") && !node.node.is_serving());
    answer(&mut node, 3, vec![state("late")]);
    assert!(node.fed_text().contains("RAFT.READ") && node.node.is_serving());
}

#[test]
fn a_node_that_cannot_get_its_keys_reloads() {
    let refuses =
        |node: &mut Driven| node.deliver(2, Frame::Rollback(RollbackFrame::Refused { reason: "x".into() }));
    let loads_module = |node: &mut Driven| node.world.bridge.set_rollback_blocker(Some("x".into()));
    let wins = |node: &mut Driven| {
        node.receive(2, 3, Body::TimeoutNow, &[]);
        node.persist();
        node.receive(3, 4, Body::VoteReply { granted: true }, &[]);
    };
    let causes: [fn(&mut Driven); 3] = [refuses, loads_module, wins];
    for cause in causes {
        let mut node = asking();
        cause(&mut node);
        node.turn();
        assert_eq!(node.world.fed.last(), Some(&Fed::Close));
        let fed = node.psync(REPLID, OFFSET + 1);
        assert!(matches!(fed[0], Fed::FullResync(..)) && !fed.contains(&Fed::Close), "{fed:?}");
        let status = node.node.server.rollback.status();
        assert_eq!((status.partial, status.full), (0, 1));
    }
}

#[test]
fn a_stream_that_was_not_read_to_its_end_is_reloaded() {
    let end = OFFSET + stream(&["INCR late", LAST_MARK]).len() as u64;
    for (rest, unread) in [(&[][..], 1), (&["MULTI"], 0)] {
        let mut node = leader();
        node.depose();
        node.execute(&[&["INCR late", LAST_MARK], rest].concat());
        if !rest.is_empty() {
            node.node.on_capture_lost(&mut node.world, "cut", false);
        }
        let fed = node.psync(REPLID, end + stream(rest).len() as u64 + unread + 1);
        assert!(matches!(fed[0], Fed::FullResync(..)), "{fed:?}");
        assert_eq!(node.node.server.rollback.status().full, 1);
    }
}

#[test]
fn a_leader_names_the_entry_at_the_mark_of_the_states() {
    let mut leader = leader();
    leader.deliver(3, Frame::Rollback(RollbackFrame::Ask { server: None, keys: vec![key("a")] }));
    assert_eq!(leader.told(), [ToMain::ReadStates { epoch: 1, attempt: 1, keys: vec![key("a")] }]);
    leader.execute(&["INCR a", "RAFT.MARK 1 1 1", "INCR a", "RAFT.MARK 1 2"]);
    leader
        .node
        .on_request(&mut leader.world, ToNode::StatesRead { attempt: 1, states: Ok(vec![state("a")]) })
        .unwrap();
    leader.turn();
    let sent = leader.take_sent(|to, frame| matches!(frame, Frame::Rollback(_)).then_some((to, frame)));
    let states = RollbackFrame::States { at: Position { index: 3, term: 2 }, states: vec![state("a")] };
    assert_eq!((sent, leader.world.last_index()), (vec![(3, Frame::Rollback(states))], 4));
}
