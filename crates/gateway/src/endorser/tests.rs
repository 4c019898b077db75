//! Tests of the endorser, with this file as the links and the clock.

use super::*;
use redisraft_net::{BatchName, BatchOutcome, Endorsement, ForwardedSession, Tag};

const LEADER_US: u64 = 2000;

struct Driven {
    endorser: Endorser,
    distances: Distances,
    now_us: u64,
}

/// A batch for node 1, whose number is that of its connection times ten, plus a digit.
fn batch(number: u64, writes: usize) -> ToLinks {
    let name = BatchName { origin: 1, client: number / 10, number };
    let tag =
        Tag { name, term: 5, writes: writes as _, is_shared: true, client_address: None, endorser: None };
    ToLinks::Forward(Forward {
        client: name.client,
        number,
        node: 1,
        address: "n:1".into(),
        forwarded_session: ForwardedSession::publisher(),
        commands: Vec::new(),
        switches: Vec::new(),
        continues: false,
        tag: Some(tag),
    })
}

impl Driven {
    fn new() -> Driven {
        let near = Some(NearMember { id: 2, address: "n:2".into(), time_us: 100 });
        Driven {
            endorser: Endorser::default(),
            distances: Distances { leader_us: Some(LEADER_US), near },
            now_us: 0,
        }
    }

    /// What the links get after that time, in words.
    fn pass(&mut self, time_us: u64) -> String {
        let mut for_links = Vec::new();
        self.now_us += time_us;
        self.endorser.advance(&self.distances, self.now_us, &mut for_links);
        assert!(self.endorser.deadline_us() > self.now_us, "the thread would spin");
        let word = |message: &ToLinks| match message {
            ToLinks::Forward(Forward { client: ENDORSING_CONNECTION, number, .. }) => format!("ask{number}"),
            ToLinks::Forward(Forward { number, tag, .. }) => match tag.and_then(|tag| tag.endorser) {
                Some(incarnation) => format!("{number}!{incarnation}"),
                None => number.to_string(),
            },
            ToLinks::EndForward { client: ENDORSING_CONNECTION } => "close".into(),
            ToLinks::EndForward { client } => format!("end{client}"),
            ToLinks::ForwardTo { .. } => "leader".into(),
            _ => unreachable!("no test sends it"),
        };
        Vec::from_iter(for_links.iter().map(word)).join(" ")
    }

    fn push(&mut self, messages: impl IntoIterator<Item = ToLinks>) -> String {
        messages.into_iter().for_each(|message| self.endorser.push(message, self.now_us));
        self.pass(0)
    }

    fn report(&mut self, number: u64, outcome: BatchOutcome) -> String {
        self.endorser.on_report(&Forwarded { client: ENDORSING_CONNECTION, number, outcome }, self.now_us);
        self.pass(0)
    }

    /// The incarnation in the answer is the number of the request.
    fn answer(&mut self, number: u64, term: u64) -> String {
        let word = Endorsement { incarnation: number, term }.encode();
        self.report(number, BatchOutcome::Replies(vec![format!("${}\r\n{word}\r\n", word.len()).into()]))
    }
}

#[test]
fn batch_gets_only_an_endorsement_that_was_requested_after_it() {
    let mut gateway = Driven::new();
    assert_eq!(gateway.push([batch(10, 0), batch(20, 0)]), "ask1");
    assert_eq!(gateway.push([batch(11, 0), batch(30, 0)]), "");
    assert_eq!(gateway.answer(1, 5), "10!1 20!1 ask2");
    assert_eq!(gateway.answer(1, 5), "");
    assert_eq!(gateway.answer(2, 5), "11!2 30!2");
    assert_eq!(gateway.push([batch(12, 0)]), "ask3");
    assert_eq!(gateway.answer(3, 6), "12", "the member is in a later term");
}

#[test]
fn only_the_same_connection_waits_behind_a_batch_and_no_new_leader_overtakes_it() {
    let mut gateway = Driven::new();
    assert_eq!(
        gateway.push([batch(10, 0), batch(11, 1), batch(20, 1), ToLinks::EndForward { client: 1 }]),
        "20 ask1"
    );
    assert_eq!(gateway.answer(1, 5), "10!1 11 end1");
    assert_eq!(gateway.push([batch(30, 0)]), "ask2");
    assert_eq!(gateway.push([ToLinks::ForwardTo { address: None }]), "30 leader");
}

#[test]
fn late_member_delays_one_batch_by_half_a_round_trip_and_no_more_until_it_is_in_time() {
    let mut gateway = Driven::new();
    assert_eq!(gateway.push([batch(10, 0)]), "ask1");
    assert_eq!(gateway.endorser.deadline_us(), LEADER_US / 2);
    assert_eq!(gateway.pass(LEADER_US / 2), "10");
    assert_eq!(gateway.push([batch(11, 0)]), "11");
    assert_eq!(gateway.answer(1, 5), "");
    assert_eq!(gateway.push([batch(12, 0)]), "12 ask2");
    assert_eq!(gateway.answer(2, 5), "");
    assert_eq!(gateway.push([batch(13, 0)]), "ask3");
    assert_eq!(gateway.pass(LEADER_US + GIVE_UP_US), "close 13");
}

#[test]
fn failure_frees_the_batches_and_is_followed_by_a_pause() {
    for outcome in [BatchOutcome::NotSent("refused".into()), BatchOutcome::Replies(vec!["$-1\r\n".into()])] {
        let mut gateway = Driven::new();
        gateway.push([batch(10, 0)]);
        assert_eq!(gateway.report(1, outcome), "close 10");
        assert_eq!(gateway.push([batch(11, 0)]), "11");
        gateway.pass(PAUSE_US);
        assert_eq!(gateway.push([batch(12, 0)]), "12 ask2");
    }
}

#[test]
fn nothing_waits_without_a_near_follower_and_an_idle_connection_is_closed() {
    let mut gateway = Driven::new();
    gateway.push([batch(10, 0)]);
    gateway.answer(1, 5);
    assert_eq!(gateway.pass(IDLE_US), "close");
    assert_eq!(gateway.push([batch(11, 0)]), "ask2");
    gateway.distances.near.as_mut().unwrap().id = 1;
    assert_eq!(gateway.pass(0), "close 11");
    gateway.distances.near = None;
    assert_eq!(gateway.push([batch(12, 0)]), "12");
    assert_eq!(gateway.endorser.deadline_us(), u64::MAX);
}
