//! Tests of what gateways are told, and when.

use super::*;
use crate::frames::{Frame, MembershipFrame, NodeMetadata};
use crate::timeline::taps::DEMAND_US;
use redisraft_model::bridge::ToNode;
use redisraft_model::bridge::changes::{Call, ChangesOutcome};
use redisraft_model::records::notifications::{Classes, Demand};
use redisraft_model::records::receipts::{Logged, Receipt, Writer};
use redisraft_model::shared_config::{Change, FromServer};
use redisraft_model::tap::{Heard, Interest, Listens, Question, SecretUpdate, TapResponse, name_of};
use redisraft_net::BatchName;

fn from(next: u64) -> Question {
    Question {
        origin: 1,
        next,
        secret: name_of(&[7; 32]),
        listens: Listens::Messages,
        wait_us: 60_000_000,
        ..Question::default()
    }
}

fn message(payload: &str) -> Heard {
    Heard::Message { is_sharded: false, channel: b"c".into(), payload: payload.into() }
}

impl Driven {
    fn tap(&mut self, question: Question) -> Option<TapResponse> {
        self.node.on_tap(&self.world, Call { client: 7, number: 1 }, question);
        self.turn();
        self.response()
    }

    fn response(&mut self) -> Option<TapResponse> {
        self.outcomes().pop().map(|outcome| match outcome {
            ChangesOutcome::TapResponse(bytes) => TapResponse::decode(&bytes).unwrap(),
            other => panic!("{other:?}"),
        })
    }

    /// A follower of node 2 with three entries, at which a gateway has asked once.
    fn tapped_follower() -> Driven {
        let mut follower = Driven::fed_follower();
        let first = follower.tap(from(4)).expect("a new connection is answered at once");
        assert_eq!(first.outline.leader.map(|leader| (leader.id, leader.term)), Some((2, 2)));
        follower
    }
}

#[test]
fn a_gateway_hears_of_committed_messages_and_of_a_new_leader_at_once() {
    let mut follower = Driven::tapped_follower();
    assert_eq!(follower.tap(from(4)), None);
    let entries = [effects(4, 2, "SET a 2"), effects(5, 2, "publish c one"), effects(6, 2, "PUBLISH c two")];
    follower.append(2, 2, (3, 2), &entries, 4);
    assert_eq!(follower.response(), None);
    follower.append(2, 2, (6, 2), &[], 5);
    assert_eq!(
        follower.response().map(|response| (response.next, response.heard)),
        Some((6, vec![message("one")]))
    );
    assert_eq!(follower.node.needed_by_peers(follower.world.now_us), 3);
    assert_eq!(follower.tap(from(6)), None);
    follower.append(3, 3, (5, 2), &[], 5);
    assert_eq!(follower.response().unwrap().outline.leader.map(|leader| leader.id), Some(3));
}

#[test]
fn gateway_without_subscribers_soon_skips_past_a_message() {
    let mut follower = Driven::tapped_follower();
    follower.append(2, 2, (3, 2), &[effects(4, 2, "PUBLISH c one")], 4);
    assert_eq!(follower.tap(Question { listens: Listens::Nothing, ..from(4) }), None);
    follower.world.now_us += 20_000;
    follower.turn();
    assert_eq!(follower.response().map(|response| (response.next, response.heard)), Some((5, vec![])));
}

#[test]
fn a_gateway_gets_a_change_of_users_before_a_later_message() {
    let mut follower = Driven::tapped_follower();
    let change = Change { version: 1, is_whole: true, ..Change::default() };
    let payload = [members(&[1, 2, 3]).encode(), change.encode()].concat();
    let entries = [Entry::new(4, 2, Kind::Membership, payload.into()), effects(5, 2, "PUBLISH c one")];
    follower.append(2, 2, (3, 2), &entries, 5);
    let early = follower.tap(Question { wait_us: 0, ..from(4) }).unwrap();
    assert_eq!((early.next, early.users, early.heard, early.outline.is_fit), (4, None, vec![], false));
    follower.node.on_request(&mut follower.world, ToNode::Sharing(FromServer::Applied)).unwrap();
    let response = follower.tap(from(4)).unwrap();
    assert_eq!((response.users, response.heard), (Some(change), vec![message("one")]));
}

#[test]
fn secret_is_sent_only_to_a_confirmed_login_that_is_newer_than_the_secret() {
    let mut follower = Driven::fed_follower();
    let first = Question { secret: 0, ..from(0) };
    assert_eq!(follower.tap(first), None);
    follower.name_read_index(3);
    assert_eq!(
        follower.response().map(|response| (response.secret, response.next)),
        Some((SecretUpdate::Is([7; 32]), 4))
    );
    assert_eq!(follower.tap(Question { wait_us: 0, ..first }).unwrap().secret, SecretUpdate::None);
    follower.node.secret = vec![8; 32];
    assert_eq!(follower.tap(from(4)).map(|response| response.secret), Some(SecretUpdate::NeedsLogin));
}

#[test]
fn secret_is_sent_even_if_each_question_ends_before_the_leader_has_answered() {
    let (mut follower, question) = (Driven::fed_follower(), Question { secret: 0, wait_us: 0, ..from(4) });
    assert_eq!(follower.tap(question).unwrap().secret, SecretUpdate::None);
    follower.name_read_index(3);
    assert_eq!(follower.tap(question).unwrap().secret, SecretUpdate::Is([7; 32]));
}

#[test]
fn receipts_are_batched_until_a_later_term_is_committed() {
    let (mut follower, mut writer, mut payload) =
        (Driven::tapped_follower(), Writer::default(), stream(&["INCR n"]));
    for origin in [1, 2] {
        writer.add(BatchName { origin, client: origin, number: 5 }, 1, 0, b":1\r\n");
    }
    redisraft_resp::encode_command(&mut payload, &[b"PING", &writer.into_words()[0]]);
    follower.append(2, 2, (3, 2), &[Entry::new(4, 2, Kind::Normal, payload.into())], 4);
    assert_eq!(follower.tap(from(4)), None);
    follower.append(3, 3, (4, 2), &[effects(5, 3, "SET a 1")], 4);
    let receipt = Receipt { client: 1, number: 5, begun: 1, output: ":1\r\n".into(), ..Receipt::default() };
    assert_eq!(follower.response().unwrap().logged, [Logged::Receipt(receipt)]);
    assert_eq!(follower.tap(from(5)), None);
    follower.append(3, 3, (5, 3), &[], 5);
    assert_eq!(follower.response().unwrap().logged, [Logged::Term(3)]);
}

#[test]
fn only_changed_users_go_to_a_gateway() {
    let mut follower = Driven::tapped_follower();
    for (version, name) in [(1, "ann"), (2, "bob"), (3, "eve")] {
        let mut change = Change { version, is_whole: version == 1, ..Change::default() };
        change.items.users.insert(name.into(), Some(Default::default()));
        let (payload, index) = ([members(&[1, 2, 3]).encode(), change.encode()].concat(), 3 + version);
        follower.append(
            2,
            2,
            (index - 1, 2),
            &[Entry::new(index, 2, Kind::Membership, payload.into())],
            index,
        );
        follower.node.on_request(&mut follower.world, ToNode::Sharing(FromServer::Applied)).unwrap();
    }
    for (users, count) in [(2, 1), (1, 2), (0, 3)] {
        let told = follower.tap(Question { users, ..from(7) }).unwrap().users.unwrap();
        assert_eq!((told.version, told.items.users.len(), told.is_whole), (3, count, count == 3));
    }
}

#[test]
fn log_keeps_no_entries_for_a_gateway_that_has_stopped_asking() {
    let mut follower = Driven::tapped_follower();
    assert_eq!(follower.node.needed_by_peers(follower.world.now_us), 3);
    follower.world.now_us += 60_000_000;
    follower.turn();
    assert_eq!(follower.node.needed_by_peers(follower.world.now_us), u64::MAX);
}

const KEYS: Interest = Interest { keys: true, classes: None, awaits_record: false };

/// A tapped follower whose status shows that its server keeps up.
fn current_follower() -> Driven {
    let mut follower = Driven::fed_follower();
    follower.world.bridge.set_applied(3);
    follower.world.now_us += 100_000;
    follower.append(2, 2, (3, 2), &[], 3);
    assert!(follower.tap(Question { interest: KEYS, ..from(4) }).unwrap().is_current);
    follower
}

#[test]
fn gateway_with_caches_gets_changed_keys_at_once_and_frequent_answers_when_idle() {
    let (mut follower, question) = (current_follower(), |next| Question { interest: KEYS, ..from(next) });
    assert_eq!(follower.tap(question(4)), None);
    follower.append(2, 2, (3, 2), &[effects(4, 2, "MSET a 1 b 2"), effects(5, 2, "DEL c")], 4);
    let response = follower.response().unwrap();
    assert_eq!(
        (response.heard, response.is_current),
        (vec![Heard::Keys(vec![b"a".into(), b"b".into()])], true)
    );
    assert_eq!(follower.tap(question(5)), None);
    assert_eq!(follower.node.taps.deadline_us(), follower.world.now_us + 250_000);
}

#[test]
fn answer_that_ends_before_the_last_committed_entry_is_no_proof() {
    let mut follower = current_follower();
    let long = format!("SET a {}", "v".repeat(300_000));
    follower.append(2, 2, (3, 2), &[effects(4, 2, &long), effects(5, 2, "DEL b")], 5);
    let response = follower.tap(Question { interest: KEYS, ..from(4) }).unwrap();
    assert_eq!((response.next, response.is_current), (5, false));
}

#[test]
fn barrier_request_ends_a_poll_that_lacks_keys_and_gets_the_read_index() {
    let mut follower = Driven::tapped_follower();
    assert_eq!(follower.tap(from(4)), None);
    let question = Question { confirms: true, interest: KEYS, ..from(1) };
    follower.node.on_tap(&follower.world, Call { client: 8, number: 2 }, question);
    follower.turn();
    assert_eq!(follower.response().map(|response| response.is_confirmed), Some(false));
    follower.name_read_index(3);
    assert_eq!(follower.response().map(|response| (response.is_confirmed, response.next)), Some((true, 4)));
}

#[test]
fn demand_for_notifications_is_merged_across_peers_and_expires_after_a_delay() {
    let mut follower = Driven::tapped_follower();
    let interest = Interest { keys: false, classes: Some(Classes(4)), awaits_record: true };
    follower.tap(Question { interest, wait_us: 0, ..from(4) });
    follower.node.taps.forget(7);
    follower.node.peers.heard(3, follower.world.now_us);
    let notifications = Demand { classes: Some(Classes(8)), requests: 2 };
    follower.deliver(
        3,
        Frame::Membership(MembershipFrame::NodeMetadata(NodeMetadata {
            notifications,
            ..NodeMetadata::default()
        })),
    );
    follower.turn();
    assert_eq!(
        follower.world.bridge.notification_demand.get(),
        Demand { classes: Some(Classes(12)), requests: 3 }
    );
    follower.world.now_us += DEMAND_US + 1;
    follower.turn();
    assert_eq!(follower.world.bridge.notification_demand.get().classes, None);
}
