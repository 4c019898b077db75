//! Tests of the state machine, with this file as the members and the clock.

use crate::caches::{MAX_BARRIER_US, MAX_STALE_US};
use crate::knowledge::{Foreign, Knowledge};
use crate::machine::{LOGINS_IDLE_US, WINDOW_BYTES};
use crate::probe::PERIOD_US;
use crate::*;
use redisraft_model::bridge::{self, ToLinks, ToMain};
use redisraft_model::links::PROBE_CONNECTION;
use redisraft_model::records::notifications::Classes;
use redisraft_model::records::receipts::Logged;
use redisraft_model::settings::Settings;
use redisraft_model::shared_config::ToServer;
use redisraft_model::status::GatewayStatus;
use redisraft_model::tap::{
    Heard, Interest, Leader, Listens, Member, Outline, SecretUpdate, SetClasses, TapResponse,
};
use redisraft_net::client::{CallError, Cause};
use redisraft_resp::Reply;
use std::collections::BTreeMap;

struct Driven {
    machine: Machine,
    settings: Settings,
    now_us: u64,
    /// The last call of each open line.
    calls: BTreeMap<Line, Call>,
    probe: Option<u64>,
    status: GatewayStatus,
    confirmed: Vec<u64>,
    interest: Interest,
    barrier: u64,
    /// What the main thread was told for its caches and subscribers, and for its administrators.
    told: Vec<ToMain>,
    logged: Vec<Logged>,
}

/// An answer of node 2, while node 1 leads in `term`.
fn response(term: u64) -> TapResponse {
    let member = |id| Member { id, address: format!("n:{id}"), has_failed: false, is_suitable: true };
    let outline = Outline {
        id: 2,
        is_fit: true,
        takes_commands: true,
        has_older_member: false,
        leader: Some(Leader { term, id: 1, address: "n:1".into() }),
        members: (1..=3).map(member).collect(),
        ..Outline::default()
    };
    TapResponse {
        outline,
        secret: SecretUpdate::Is([1; 32]),
        is_confirmed: true,
        next: 1,
        ..TapResponse::default()
    }
}

impl Driven {
    fn started() -> Driven {
        let mut gateway = Driven {
            machine: Machine::new(0),
            settings: Settings { seeds: "n:2".into(), ..Settings::default() },
            now_us: 1,
            calls: BTreeMap::new(),
            probe: None,
            status: GatewayStatus::default(),
            confirmed: Vec::new(),
            interest: Interest::default(),
            barrier: 0,
            told: Vec::new(),
            logged: Vec::new(),
        };
        gateway.step(Event::Start);
        gateway
    }

    fn ready() -> Driven {
        let mut gateway = Driven::started();
        gateway.answer(Line::Tap, response(1));
        gateway.end_probe(Ok(()));
        assert_eq!(gateway.status.blocker, "");
        gateway
    }

    fn step(&mut self, event: Event) {
        let Driven { now_us, interest, barrier, .. } = *self;
        let view = View {
            now_us,
            settings: &self.settings,
            listens: Listens::Nothing,
            interest,
            barrier,
            origin: 9,
            known_addresses: |_| Vec::new(),
        };
        for effect in self.machine.step(&view, event) {
            match effect {
                Effect::Call(call) => {
                    let last = self.calls.insert(call.line, call.clone());
                    assert!(last.is_none_or(|last| last.address == call.address), "the line is still open");
                }
                Effect::Close(line) => drop(self.calls.remove(&line)),
                Effect::TellLinks(ToLinks::Forward(batch)) if batch.client == PROBE_CONNECTION => {
                    assert_eq!(self.probe.replace(batch.number), None)
                }
                Effect::TellLinks(ToLinks::EndForward { client: PROBE_CONNECTION }) => self.probe = None,
                Effect::Publish(status) => self.status = status.gateway.clone().unwrap(),
                Effect::TellMain(ToMain::Sharing(ToServer::Confirmed(request))) => {
                    self.confirmed.push(request)
                }
                Effect::TellMain(
                    it @ (ToMain::Heard(_) | ToMain::BarrierPassed(_) | ToMain::Answer { .. }),
                ) => self.told.push(it),
                Effect::TellLogged(logged) => self.logged.extend(logged),
                _ => {}
            }
        }
        assert!(self.machine.deadline_us() > self.now_us, "the timer would spin");
    }

    fn pass(&mut self, time_us: u64) {
        let end_us = self.now_us + time_us;
        while self.machine.deadline_us() <= end_us {
            self.now_us = self.machine.deadline_us();
            self.step(Event::Tick);
        }
        self.now_us = end_us;
    }

    fn answer(&mut self, line: Line, response: TapResponse) {
        let result = Ok(Answer { response: response.into(), bytes: WINDOW_BYTES / 2 });
        self.step(Event::Answered { number: self.calls[&line].number, result });
    }

    fn fail(&mut self, line: Line, reply: &str) {
        self.step(Event::Answered {
            number: self.calls[&line].number,
            result: Err(CallError::of_reply(reply)),
        });
    }

    /// Ends the call of the tap line, and waits for the next call.
    fn lose_tap(&mut self, cause: Cause) {
        let result = Err(CallError::transient("no answer").with_cause(cause));
        self.step(Event::Answered { number: self.calls[&Line::Tap].number, result });
        self.pass(self.settings.reconnect_interval_ms * 1000);
    }

    fn end_probe(&mut self, result: Result<(), ProbeFailure>) {
        self.step(Event::Probed { number: self.probe.expect("a probe"), result });
        assert_eq!(self.probe, None, "its connection is closed");
    }

    #[track_caller]
    fn assert_blocker(&self, part: &str) {
        assert!(self.status.blocker.contains(part), "{:?}", self.status);
    }
}

#[test]
fn each_term_needs_a_probe_of_its_own() {
    let mut gateway = Driven::ready();
    gateway.pass(PERIOD_US);
    let number = gateway.probe.unwrap();
    gateway.answer(Line::Tap, response(2));
    gateway.step(Event::Probed { number, result: Ok(()) });
    gateway.assert_blocker("node 1 at n:1, has not answered");
    gateway.pass(10_000_000);
    gateway.assert_blocker("does not answer");
    gateway.end_probe(Ok(()));
    assert_eq!(gateway.status.blocker, "");
}

#[test]
fn leader_at_maxclients_prevents_serving_only_if_it_serves_no_open_connection() {
    let mut gateway = Driven::ready();
    gateway.pass(PERIOD_US / 2);
    gateway.step(Event::BatchServed);
    gateway.step(Event::BatchFailed);
    gateway.end_probe(Err(ProbeFailure::Full));
    assert_eq!(gateway.status.blocker, "");
    gateway.pass(PERIOD_US);
    gateway.end_probe(Err(ProbeFailure::Full));
    gateway.assert_blocker("maxclients");
}

#[test]
fn long_search_for_a_member_is_reported_as_a_blocker_even_if_the_call_hangs() {
    let mut gateway = Driven::ready();
    gateway.fail(Line::Tap, "LOADING");
    assert_eq!(gateway.status.blocker, "");
    gateway.pass(2_000_000);
    gateway.assert_blocker("now asking n:3");
}

#[test]
fn unconfirmed_logins_move_the_gateway_and_are_reported_as_a_blocker() {
    let mut gateway = Driven::ready();
    gateway.step(Event::ConfirmLogins(1));
    for _ in 0..2 {
        gateway.fail(Line::Logins, "ERR max number of clients reached");
        gateway.pass(1_000_000);
    }
    gateway.answer(Line::Tap, response(1));
    gateway.assert_blocker("logins cannot be confirmed at n:2: ERR max");
    gateway.answer(Line::Logins, response(1));
    assert_eq!((&*gateway.status.blocker, &*gateway.status.member), ("", "n:3"));
}

#[test]
fn answer_confirms_only_the_logins_from_before_its_question() {
    let mut gateway = Driven::ready();
    gateway.step(Event::ConfirmLogins(1));
    gateway.step(Event::ConfirmLogins(2));
    gateway.answer(Line::Logins, response(1));
    assert_eq!(gateway.confirmed, [1]);
    gateway.answer(Line::Logins, TapResponse { is_confirmed: false, ..response(1) });
    assert_eq!(gateway.confirmed, [1]);
    gateway.pass(1_000_000);
    gateway.answer(Line::Logins, response(1));
    assert_eq!(gateway.confirmed, [1, 2]);
}

#[test]
fn line_for_logins_is_closed_when_it_is_idle_or_the_member_is_left() {
    let ends: [fn(&mut Driven); 2] = [|it| it.pass(LOGINS_IDLE_US), |it| it.fail(Line::Tap, "LOADING")];
    for end in ends {
        let mut gateway = Driven::ready();
        gateway.step(Event::ConfirmLogins(1));
        gateway.answer(Line::Logins, response(1));
        assert!(gateway.calls.contains_key(&Line::Logins));
        end(&mut gateway);
        assert!(!gateway.calls.contains_key(&Line::Logins));
    }
}

#[test]
fn wait_for_the_main_thread_to_catch_up_survives_a_reconnect() {
    let mut gateway = Driven::ready();
    gateway.fail(Line::Tap, "LOADING");
    for awaits in [true, false] {
        gateway.answer(Line::Tap, response(1));
        assert_eq!(gateway.calls[&Line::Tap].awaits_main_thread, awaits);
    }
}

#[test]
fn problem_of_a_removed_seed_is_forgotten() {
    let mut gateway = Driven::started();
    gateway.fail(Line::Tap, "ERR first");
    gateway.settings.seeds = "n:3".into();
    gateway.pass(1_000_000);
    gateway.fail(Line::Tap, "ERR second");
    assert_eq!(gateway.status.blocker, "no member can be used (n:3: second)");
}

#[test]
fn doubled_timeout_shrinks_when_answers_become_fast() {
    let mut gateway = Driven::started();
    let usual_us = gateway.calls[&Line::Tap].timeout_us;
    for cause in [Cause::Timeout, Cause::Protocol, Cause::Timeout] {
        gateway.lose_tap(cause);
    }
    for (answer_us, timeout_us) in [(5 * usual_us, 8 * usual_us), (2 * usual_us, 4 * usual_us), (1, usual_us)]
    {
        gateway.pass(answer_us);
        gateway.answer(Line::Tap, response(1));
        assert_eq!(gateway.calls[&Line::Tap].timeout_us, timeout_us);
    }
}

#[test]
fn timeout_doubles_only_if_half_of_the_members_time_out() {
    for (silent, factor) in [(&[][..], 1), (&["n:3"], 1), (&["n:2", "n:3"], 8)] {
        let mut gateway = Driven::ready();
        let usual_us = gateway.calls[&Line::Tap].timeout_us;
        for _ in 0..12 {
            let is_silent = silent.contains(&&*gateway.calls[&Line::Tap].address);
            gateway.lose_tap(if is_silent { Cause::Timeout } else { Cause::PortClosed });
        }
        assert_eq!(gateway.calls[&Line::Tap].timeout_us, factor * usual_us, "{silent:?} are silent");
    }
}

fn unconfirmed() -> TapResponse {
    TapResponse { secret: SecretUpdate::None, is_confirmed: false, next: 0, ..response(1) }
}

#[test]
fn wait_for_the_secret_grows_at_a_member_that_hears_a_leader() {
    let (mut gateway, mut waits_ms) = (Driven::started(), Vec::new());
    while let Some(wait_us) = gateway.calls.get(&Line::Tap).map(|call| call.question.wait_us) {
        waits_ms.push(wait_us / 1000);
        gateway.pass(wait_us);
        gateway.answer(Line::Tap, unconfirmed());
        gateway.assert_blocker("has not confirmed");
    }
    assert_eq!(waits_ms, [100, 200, 400, 800, 1600, 3200].repeat(3), "at each of three members");
}

#[test]
fn blocker_names_only_the_cause_reported_by_a_member_that_sends_no_secret() {
    type Change = fn(&mut Outline);
    let changes: [(Change, &str); 3] = [
        (|_| {}, "has not confirmed this gateway's login within 3200 ms"),
        (|outline| outline.is_fit = false, "does not keep up"),
        (|outline| outline.leader = None, "has no leader"),
    ];
    for (change, cause) in changes {
        let (mut gateway, mut answer) = (Driven::started(), unconfirmed());
        change(&mut answer.outline);
        while let Some(wait_us) = gateway.calls.get(&Line::Tap).map(|call| call.question.wait_us) {
            gateway.pass(wait_us);
            gateway.answer(Line::Tap, answer.clone());
        }
        gateway.assert_blocker(cause);
    }
}

#[test]
fn wait_for_a_confirmation_of_logins_grows_and_shrinks() {
    let mut gateway = Driven::ready();
    gateway.step(Event::ConfirmLogins(1));
    let usual_us = gateway.calls[&Line::Logins].question.wait_us;
    gateway.answer(Line::Logins, unconfirmed());
    gateway.pass(100_000);
    for (request, answer_us, wait_us) in [(2, usual_us, 2 * usual_us), (3, 1, usual_us)] {
        gateway.pass(answer_us);
        gateway.answer(Line::Logins, response(1));
        gateway.step(Event::ConfirmLogins(request));
        assert_eq!(gateway.calls[&Line::Logins].question.wait_us, wait_us);
    }
}

#[test]
fn entries_are_skipped_only_if_members_fail_at_them_and_answer_a_greeting() {
    for answers_greetings in [false, true] {
        let mut gateway = Driven::interested(KEYS);
        for _ in 0..6 {
            if answers_greetings && gateway.calls[&Line::Tap].question.confirms {
                gateway.answer(Line::Tap, response(1));
            }
            assert_eq!(gateway.calls[&Line::Tap].question.next, 1);
            gateway.lose_tap(Cause::Disconnected);
        }
        assert_eq!(gateway.status.blocker.contains("TLS"), !answers_greetings, "{:?}", gateway.status);
        let question = gateway.calls[&Line::Tap].question;
        assert_eq!((question.next, question.secret) == (0, 0), answers_greetings);
        gateway.take_told();
        gateway.answer(Line::Tap, TapResponse { next: 9, logged: vec![Logged::Term(1)], ..response(1) });
        if answers_greetings {
            assert_eq!(gateway.logged, [Logged::Gap, Logged::Term(1)]);
            assert_eq!((gateway.take_told(), gateway.calls[&Line::Tap].question.next), (vec![all_keys()], 9));
        }
    }
}

const KEYS: Interest = Interest { keys: true, classes: None, awaits_record: false };

fn changed(key: &str) -> Vec<Heard> {
    vec![Heard::Keys(vec![key.into()])]
}

fn all_keys() -> ToMain {
    ToMain::Heard(vec![Heard::AllKeys])
}

impl Driven {
    /// A ready gateway that has asked its member for the keys or events that `interest` names.
    fn interested(interest: Interest) -> Driven {
        let mut gateway = Driven::ready();
        gateway.interest = interest;
        gateway.step(Event::WantsChanged);
        gateway.answer(Line::Tap, response(1));
        gateway.answer(Line::Logins, response(1));
        gateway
    }

    fn ask_for_barrier(&mut self) {
        self.barrier += 1;
        self.step(Event::WantsChanged);
    }

    fn take_told(&mut self) -> Vec<ToMain> {
        std::mem::take(&mut self.told)
    }
}

#[test]
fn first_tracking_client_restarts_the_poll_at_the_same_entry() {
    let mut gateway = Driven::ready();
    assert!(!gateway.calls.contains_key(&Line::Logins));
    gateway.interest = KEYS;
    gateway.step(Event::WantsChanged);
    let ending = gateway.calls[&Line::Logins].question;
    assert_eq!((ending.origin, ending.confirms, ending.interest), (9, true, KEYS));
    gateway.answer(Line::Tap, TapResponse { next: 5, ..response(1) });
    let question = gateway.calls[&Line::Tap].question;
    assert_eq!((question.next, question.interest), (1, KEYS));
    let number = gateway.calls[&Line::Logins].number;
    gateway.answer(Line::Logins, response(1));
    assert_eq!((gateway.calls[&Line::Logins].number, gateway.take_told()), (number, vec![]));
}

#[test]
fn all_keys_are_invalidated_each_second_without_a_proof() {
    let current = || TapResponse { is_current: true, ..response(1) };
    let mut unfit = current();
    unfit.outline.is_fit = false;
    for (answer, flushes) in [(current(), 0), (response(1), 2), (unfit, 2)] {
        let mut gateway = Driven::interested(KEYS);
        for _ in 0..8 {
            gateway.pass(MAX_STALE_US / 4);
            gateway.answer(Line::Tap, answer.clone());
        }
        assert_eq!(gateway.take_told(), Vec::from_iter((0..flushes).map(|_| all_keys())));
    }
}

#[test]
fn late_answer_proves_nothing_about_the_time_since_its_question() {
    let mut gateway = Driven::interested(KEYS);
    gateway.pass(MAX_STALE_US - 1);
    gateway.answer(Line::Tap, TapResponse { is_current: true, ..response(1) });
    gateway.pass(1);
    assert_eq!(gateway.take_told(), [all_keys()]);
}

#[test]
fn a_gap_invalidates_all_keys() {
    let mut gateway = Driven::interested(KEYS);
    gateway.answer(Line::Tap, TapResponse { heard: vec![Heard::Gap], ..response(1) });
    assert_eq!(gateway.take_told(), [ToMain::Heard(vec![Heard::Gap, Heard::AllKeys])]);
}

#[test]
fn a_member_of_a_cluster_with_an_older_release_is_refused() {
    let outline = Outline { has_older_member: true, ..response(1).outline };
    assert_eq!(Knowledge::default().check(&outline, ""), Err(Foreign::Release));
}

#[test]
fn barrier_is_passed_after_the_invalidations_up_to_its_read_index() {
    let mut gateway = Driven::interested(KEYS);
    gateway.ask_for_barrier();
    gateway.ask_for_barrier();
    gateway.answer(Line::Logins, TapResponse { next: 7, ..response(1) });
    gateway.answer(Line::Tap, TapResponse { next: 6, heard: changed("a"), ..response(1) });
    gateway.answer(Line::Tap, TapResponse { next: 7, heard: changed("b"), ..response(1) });
    let expected = [ToMain::Heard(changed("a")), ToMain::Heard(changed("b")), ToMain::BarrierPassed(1)];
    assert_eq!(gateway.take_told(), expected, "the second barrier is younger than the index");
    gateway.answer(Line::Logins, TapResponse { next: 7, ..response(1) });
    assert_eq!(gateway.take_told(), [ToMain::BarrierPassed(2)]);
}

#[test]
fn unconfirmed_barrier_is_passed_after_all_keys_are_invalidated() {
    let mut gateway = Driven::interested(KEYS);
    gateway.ask_for_barrier();
    gateway.pass(MAX_BARRIER_US - 1);
    assert_eq!(gateway.take_told(), []);
    gateway.pass(1);
    gateway.ask_for_barrier();
    let expected = [all_keys(), ToMain::BarrierPassed(1), all_keys(), ToMain::BarrierPassed(2)];
    assert_eq!(gateway.take_told(), expected);
}

#[test]
fn failed_call_for_a_barrier_is_repeated_until_one_succeeds() {
    let mut gateway = Driven::interested(KEYS);
    gateway.ask_for_barrier();
    gateway.pass(MAX_BARRIER_US);
    gateway.fail(Line::Logins, "ERR max number of clients reached");
    gateway.pass(MAX_BARRIER_US);
    gateway.answer(Line::Logins, response(1));
    gateway.pass(4 * gateway.settings.election_timeout_ms * 1000);
    assert!(!gateway.status.blocker.contains("logins"), "{:?}", gateway.status);
}

#[test]
fn notifications_are_reported_missing_if_a_split_turn_never_ends() {
    let split = |is_over| Logged::Split { turn: 3, is_over };
    let lacks = || vec![ToMain::Heard(vec![Heard::Classes(Classes::NONE)])];
    for (end, expected) in [(vec![split(true), Logged::Term(2)], vec![]), (vec![Logged::Term(2)], lacks())] {
        let mut gateway = Driven::interested(Interest { classes: Some(Classes(4)), ..Interest::default() });
        gateway.answer(Line::Tap, TapResponse { logged: vec![split(false)], ..response(1) });
        gateway.answer(Line::Tap, TapResponse { logged: end, ..response(1) });
        assert_eq!(gateway.take_told(), expected);
    }
}

#[test]
fn change_of_the_classes_is_answered_after_the_settings_are_fetched() {
    let (mut gateway, request) = (Driven::ready(), SetClasses { value: "Eg".into(), checked_rights: None });
    (1..=2).for_each(|request_id| gateway.step(Event::SetClasses(request_id, request.clone())));
    let call = gateway.calls[&Line::Logins].clone();
    assert_eq!(call.set_classes, Some(request));
    gateway.step(Event::ClassesSet { number: call.number, result: Ok(Reply::Status("OK".into())) });
    assert!(gateway.take_told().is_empty() && gateway.calls[&Line::Logins].set_classes.is_none());
    gateway.answer(Line::Logins, response(1));
    assert_eq!(gateway.take_told(), [ToMain::Answer { request_id: 1, answer: bridge::Answer::Ok }]);
    let (number, result) = (gateway.calls[&Line::Logins].number, Err(CallError::transient("no answer")));
    gateway.step(Event::ClassesSet { number, result });
    assert!(matches!(
        gateway.take_told()[..],
        [ToMain::Answer { request_id: 2, answer: bridge::Answer::Refused(_) }]
    ));
}
