//! Tests of the rules. `node/tests/rolling_back.rs` has those of the driver around them.

use super::answering::{self, Answering, Effect};
use super::dirty_keys::MAX_KEYS;
use super::*;
use crate::frames::RollbackFrame;
use redisraft_model::bridge::ToMain;
use redisraft_model::dataset::rollback::{MAX_ASKED_KEYS, Unread};
use redisraft_model::records::timestamp::sample::entry;

const LEADER: NodeId = 2;
const TERM: Term = 3;

fn after(executed: &str) -> Rollback {
    let mut rollback = Rollback::default();
    rollback.executed(&entry(executed));
    rollback
}

fn view(position: Index) -> View {
    View { now_us: 0, leader: Leader::Other(LEADER), term: TERM, commit: position, caught_up: Some(position) }
}

fn names(keys: &[Key]) -> String {
    let shown = |key: &Key| format!("{}{}", key.database, key.name.escape_ascii());
    keys.iter().map(shown).collect::<Vec<_>>().join(" ")
}

fn ask(rollback: &mut Rollback, position: Index) -> Vec<Key> {
    rollback.turn(&view(position)).expect("a request").1
}

/// A key whose name is `gone` does not exist.
fn answer(rollback: &mut Rollback, index: Index, keys: Vec<Key>) {
    let state =
        |key: Key| KeyState { dump: (key.name != b"gone").then(|| b"dump".into()), key, expiry_ms: 7 };
    rollback.on_states(Position { index, term: TERM }, keys.into_iter().map(state).collect());
}

fn sifts(rollback: &mut Rollback, committed: &str, fed: &str) {
    let parts = rollback.sift(vec![entry(committed).into()]).expect("no reload");
    assert_eq!(parts.concat().escape_ascii().to_string(), entry(fed).escape_ascii().to_string());
}

#[test]
fn the_keys_that_effects_write_are_dirty_in_their_databases() {
    let mut rollback =
        after("SET a 1; MULTI; SELECT 4; SUNIONSTORE b c; MOVE d 5; EXEC; SELECT 0; PUBLISH e m");
    assert_eq!(names(&ask(&mut rollback, 9)), "0a 4b 4d 5d");
    for harmless in ["PUBLISH a b", "@7"] {
        let mut rollback = after(harmless);
        assert!(rollback.is_exact() && rollback.take_restored().is_empty());
        assert_eq!(rollback.status(), RollbackStatus::default());
    }
}

#[test]
fn effects_that_depend_on_a_dirty_key_are_skipped_and_make_their_keys_dirty() {
    let mut rollback = after("INCR a");
    sifts(&mut rollback, "INCR b; INCR a; COPY b c; PUBLISH a m", "INCR b; COPY b c; PUBLISH a m");
    sifts(&mut rollback, "MULTI; SUNIONSTORE d a b; SADD d m; SADD b m; EXEC", "MULTI; SADD b m; EXEC");
    sifts(&mut rollback, "SELECT 1; INCR a; MOVE d 0; INCR d; SELECT 0", "SELECT 1; INCR a; SELECT 0");
    sifts(&mut rollback, "@7", "");
    assert_eq!(names(&ask(&mut rollback, 9)), "0d 1d 0a");
}

#[test]
fn skipped_expiry_of_fields_is_still_announced() {
    sifts(&mut after("SET a 1"), "hDEL a f; HdEL a g; HDEL a h; hDEL b f", "hDEL a; hDEL b f");
}

#[test]
fn a_committed_effect_that_replaces_a_dirty_key_makes_it_clean() {
    let mut rollback = after("MSET a 1 b 1 c 1");
    sifts(
        &mut rollback,
        "SET a 2 KEEPTTL; MSET b 2 x 2; INCR b; FLUSHDB; INCR c",
        "MSET b 2 x 2; INCR b; FLUSHDB",
    );
    assert_eq!(rollback.status().pending_keys, 2);
    sifts(&mut rollback, "DEL a c; INCR a", "DEL a c; INCR a");
    assert!(rollback.is_exact());
    assert_eq!((names(&rollback.take_restored()), rollback.status().partial), ("0a 0b 0c".into(), 1));
}

#[test]
fn keys_are_restored_exactly_at_the_entry_of_their_states() {
    let mut rollback = after("SELECT 2; SET a 1; SET gone 1; SELECT 0");
    let keys = ask(&mut rollback, 9);
    assert_eq!(rollback.feed_limit(), 9, "the feed must not pass the entry of the answer");
    answer(&mut rollback, 8, keys.clone());
    assert_eq!(rollback.feed_limit(), 9, "an answer that lies behind the feed is of no use");
    answer(&mut rollback, 12, keys);
    assert_eq!((rollback.feed_limit(), rollback.restore(11, || Some(TERM))), (12, None));
    let commands = rollback.restore(12, || Some(TERM)).unwrap();
    assert_eq!(commands, entry("SELECT 2; RESTORE a 7 dump REPLACE ABSTTL; DEL gone; SELECT 0"));
    assert!(rollback.is_exact() && rollback.feed_limit() == Index::MAX);
    assert_eq!(rollback.status(), RollbackStatus { partial: 1, full: 0, pending_keys: 0 });
}

#[test]
fn states_of_an_entry_that_was_not_committed_are_dropped() {
    for committed_term in [None, Some(TERM + 1)] {
        let mut rollback = after("SET a 1");
        let keys = ask(&mut rollback, 9);
        answer(&mut rollback, 12, keys);
        assert_eq!(rollback.restore(12, || committed_term), None);
        assert_eq!(names(&ask(&mut rollback, 12)), "0a");
    }
    let mut rollback = after("SET a 1");
    let keys = ask(&mut rollback, 9);
    answer(&mut rollback, 12, keys);
    let next = View { leader: Leader::Other(3), term: TERM + 1, ..view(10) };
    assert_eq!(rollback.turn(&next).map(|(leader, _)| leader), Some(3), "its log may never reach entry 12");
}

#[test]
fn queues_that_make_each_other_dirty_are_restored_together() {
    let mut rollback = after("RPUSH a 1");
    let keys = ask(&mut rollback, 9);
    answer(&mut rollback, 10, keys);
    sifts(&mut rollback, "LMOVE a b LEFT LEFT", "");
    assert_eq!(rollback.restore(10, || Some(TERM)).unwrap(), entry("RESTORE a 7 dump REPLACE ABSTTL"));
    assert!(!rollback.is_exact(), "b has become dirty after the request");
    let keys = ask(&mut rollback, 10);
    assert_eq!(names(&keys), "0b 0a");
    answer(&mut rollback, 11, keys);
    sifts(&mut rollback, "LMOVE a b LEFT LEFT", "");
    assert!(rollback.restore(11, || Some(TERM)).is_some() && rollback.is_exact());
}

#[test]
fn many_keys_take_several_answers() {
    let many: String = (0..2 * MAX_ASKED_KEYS + 1).map(|number| format!("SET k{number} 1;")).collect();
    let mut rollback = after(&many);
    for expected in [MAX_ASKED_KEYS, MAX_ASKED_KEYS, 1] {
        let keys = ask(&mut rollback, 9);
        assert_eq!(keys.len(), expected);
        answer(&mut rollback, 9, keys);
        rollback.restore(9, || Some(TERM)).unwrap();
    }
    assert!(rollback.is_exact());
}

#[test]
fn what_is_not_known_or_not_bounded_is_reloaded() {
    let many: String = (0..=MAX_KEYS).map(|number| format!(" {number}")).collect();
    let unknown = ["FLUSHALL", "FUNCTION FLUSH", "SWAPDB 0 1", "JSON.SET a $ 1", "SET __raft_slots__ map"];
    for executed in unknown.into_iter().chain([&*format!("DEL{many}")]) {
        let mut rollback = after(executed);
        rollback.executed(&entry("SET a 1"));
        assert!(rollback.needs_reload() && rollback.feed_limit() == 0, "{executed:.20}");
        assert_eq!(rollback.status(), RollbackStatus { partial: 0, full: 1, pending_keys: 0 });
    }
    for committed in ["SWAPDB 0 1", "SORT b BY a* STORE c", "JSON.SET b $ 1", "RENAME a __raft_slots__"] {
        let mut rollback = after("SET a 1");
        assert!(
            rollback.sift(vec![entry(committed).into()]).is_none() && rollback.needs_reload(),
            "{committed}"
        );
    }
    let mut rollback = after("SET a 1");
    for _ in 0..MAX_ROUNDS {
        ask(&mut rollback, 9);
        answer(&mut rollback, 9, Vec::new());
        rollback.restore(9, || Some(TERM));
    }
    assert!(rollback.turn(&view(9)).is_none() && rollback.needs_reload());
}

#[test]
fn a_node_waits_for_a_leader_but_not_for_one_that_cannot_answer() {
    for (leader, reloads) in [(Leader::Unknown, false), (Leader::ThisNode, true)] {
        let mut rollback = after("SET a 1");
        ask(&mut rollback, 9);
        assert_eq!(rollback.turn(&View { leader, now_us: u64::MAX / 2, ..view(9) }), None);
        assert_eq!((rollback.needs_reload(), rollback.deadline_us()), (reloads, u64::MAX));
    }
    let mut rollback = after("SET a 1");
    ask(&mut rollback, 9);
    assert_eq!(rollback.turn(&view(9)), None);
    let repeated = std::iter::from_fn(|| rollback.turn(&View { now_us: rollback.deadline_us(), ..view(9) }));
    assert_eq!(repeated.count() as u32, MAX_ASKS - 1);
    assert!(rollback.needs_reload());
    let mut rollback = after("SET a 1");
    ask(&mut rollback, 9);
    rollback.on_refused(LEADER + 1, "it was not asked");
    assert!(rollback.is_partial());
    rollback.on_refused(LEADER, "it is long");
    assert!(rollback.needs_reload());
}

fn leading() -> answering::View {
    answering::View { leads: true, epoch: Some(1), server: "redis 8.0.2".parse().ok(), differs: false }
}

fn asked_by(server: &str) -> Answering {
    let mut answering = Answering::default();
    answering.on_ask(3, server.parse().ok(), Vec::new());
    answering
}

#[test]
fn a_leader_answers_when_it_has_the_states_and_their_mark() {
    let (mut answering, at) = (asked_by("redis 8.0.6"), Position { index: 12, term: TERM });
    assert_eq!(answering.next(&answering::View { epoch: None, ..leading() }, || 5), None);
    let read = ToMain::ReadStates { epoch: 1, attempt: 5, keys: Vec::new() };
    assert_eq!(answering.next(&leading(), || 5), Some(Effect::Tell(read)));
    answering.on_read(5, Ok(Vec::new()));
    answering.on_marked(4, Position { index: 11, term: TERM });
    assert_eq!(answering.next(&leading(), || 6), None, "that was the mark of a fork");
    answering.on_marked(5, at);
    let states = RollbackFrame::States { at, states: Vec::new() };
    assert_eq!(answering.next(&leading(), || 6), Some(Effect::Send(3, states)));
    assert!(answering.is_idle());
}

#[test]
fn a_leader_refuses_another_server_and_forgets_what_it_cannot_finish() {
    let is_refusal = |effect| matches!(effect, Some(Effect::Send(3, RollbackFrame::Refused { .. })));
    for server in ["redis 8.2.0", "valkey 8.0.2", "unknown"] {
        assert!(is_refusal(asked_by(server).next(&leading(), || 5)), "{server}");
    }
    assert!(is_refusal(asked_by("redis 8.0.2").next(&answering::View { differs: true, ..leading() }, || 5)));
    for (unread, epoch, refuses) in
        [(Some(Unread::Refused("long".into())), 1, true), (Some(Unread::NotNow), 1, false), (None, 2, false)]
    {
        let mut answering = asked_by("redis 8.0.2");
        answering.next(&leading(), || 5).unwrap();
        unread.into_iter().for_each(|unread| answering.on_read(5, Err(unread)));
        assert_eq!(
            is_refusal(answering.next(&answering::View { epoch: Some(epoch), ..leading() }, || 6)),
            refuses
        );
        assert!(answering.is_idle());
    }
}
