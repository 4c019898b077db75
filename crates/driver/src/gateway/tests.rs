//! Tests of the state machine, with this file as the members and the clock.

use super::machine::{LOGINS_IDLE_US, WINDOW_BYTES};
use super::probe::PERIOD_US;
use super::*;
use crate::link::client::{CallError, Cause};
use crate::model::bridge::{ToLinks, ToMain};
use crate::model::settings::Settings;
use crate::model::shared_config::ToServer;
use crate::model::status::GatewayStatus;
use crate::model::tap::{Leader, Listens, Member, News, Outline, SecretNews};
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
}

/// An answer of node 2, while node 1 leads in `term`.
fn news(term: u64) -> News {
    let member = |id| Member { id, address: format!("n:{id}"), has_failed: false, is_suitable: true };
    let outline = Outline {
        id: 2,
        is_fit: true,
        takes_commands: true,
        leader: Some(Leader { term, id: 1, address: "n:1".into(), gives_receipts: true }),
        members: (1..=3).map(member).collect(),
        ..Outline::default()
    };
    News { outline, secret: SecretNews::Is([1; 32]), is_confirmed: true, next: 1, ..News::default() }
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
        };
        gateway.step(Event::Start);
        gateway
    }

    fn ready() -> Driven {
        let mut gateway = Driven::started();
        gateway.answer(Line::Tap, news(1));
        gateway.end_probe(Ok(()));
        assert_eq!(gateway.status.obstacle, "");
        gateway
    }

    fn step(&mut self, event: Event) {
        let view =
            View { now_us: self.now_us, settings: &self.settings, listens: Listens::Nothing, origin: 9 };
        for effect in self.machine.step(&view, event) {
            match effect {
                Effect::Call(call) => {
                    let last = self.calls.insert(call.line, call.clone());
                    assert!(last.is_none_or(|last| last.address == call.address), "the line is still open");
                }
                Effect::Close(line) => drop(self.calls.remove(&line)),
                Effect::TellLinks(ToLinks::Forward(batch)) => {
                    assert_eq!(self.probe.replace(batch.number), None)
                }
                Effect::TellLinks(ToLinks::EndForward { .. }) => self.probe = None,
                Effect::Publish(status) => self.status = status.gateway.clone().unwrap(),
                Effect::TellMain(ToMain::Sharing(ToServer::Confirmed(request))) => {
                    self.confirmed.push(request)
                }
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

    fn answer(&mut self, line: Line, news: News) {
        let result = Ok(Answer { news: news.into(), bytes: WINDOW_BYTES / 2 });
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
    fn assert_obstacle(&self, part: &str) {
        assert!(self.status.obstacle.contains(part), "{:?}", self.status);
    }
}

#[test]
fn each_term_needs_a_probe_of_its_own() {
    let mut gateway = Driven::ready();
    gateway.pass(PERIOD_US);
    let number = gateway.probe.unwrap();
    gateway.answer(Line::Tap, news(2));
    gateway.step(Event::Probed { number, result: Ok(()) });
    gateway.assert_obstacle("node 1 at n:1, has not answered");
    gateway.pass(10_000_000);
    gateway.assert_obstacle("does not answer");
    gateway.end_probe(Ok(()));
    assert_eq!(gateway.status.obstacle, "");
}

#[test]
fn full_leader_is_an_obstacle_only_when_it_serves_no_open_connection() {
    let mut gateway = Driven::ready();
    gateway.pass(PERIOD_US / 2);
    gateway.step(Event::BatchServed);
    gateway.step(Event::BatchFailed);
    gateway.end_probe(Err(ProbeFailure::Full));
    assert_eq!(gateway.status.obstacle, "");
    gateway.pass(PERIOD_US);
    gateway.end_probe(Err(ProbeFailure::Full));
    gateway.assert_obstacle("maxclients");
}

#[test]
fn long_search_for_a_member_is_an_obstacle_even_if_the_call_hangs() {
    let mut gateway = Driven::ready();
    gateway.fail(Line::Tap, "LOADING");
    assert_eq!(gateway.status.obstacle, "");
    gateway.pass(2_000_000);
    gateway.assert_obstacle("now asking n:3");
}

#[test]
fn unconfirmed_logins_move_the_gateway_and_become_an_obstacle() {
    let mut gateway = Driven::ready();
    gateway.step(Event::ConfirmLogins(1));
    for _ in 0..2 {
        gateway.fail(Line::Logins, "ERR max number of clients reached");
        gateway.pass(1_000_000);
    }
    gateway.answer(Line::Tap, news(1));
    gateway.assert_obstacle("logins cannot be confirmed at n:2: ERR max");
    gateway.answer(Line::Logins, news(1));
    assert_eq!((&*gateway.status.obstacle, &*gateway.status.member), ("", "n:3"));
}

#[test]
fn answer_confirms_only_the_logins_from_before_its_question() {
    let mut gateway = Driven::ready();
    gateway.step(Event::ConfirmLogins(1));
    gateway.step(Event::ConfirmLogins(2));
    gateway.answer(Line::Logins, news(1));
    assert_eq!(gateway.confirmed, [1]);
    gateway.answer(Line::Logins, News { is_confirmed: false, ..news(1) });
    assert_eq!(gateway.confirmed, [1]);
    gateway.pass(1_000_000);
    gateway.answer(Line::Logins, news(1));
    assert_eq!(gateway.confirmed, [1, 2]);
}

#[test]
fn line_for_logins_is_closed_when_it_is_idle_or_the_member_is_left() {
    let ends: [fn(&mut Driven); 2] = [|it| it.pass(LOGINS_IDLE_US), |it| it.fail(Line::Tap, "LOADING")];
    for end in ends {
        let mut gateway = Driven::ready();
        gateway.step(Event::ConfirmLogins(1));
        gateway.answer(Line::Logins, news(1));
        assert!(gateway.calls.contains_key(&Line::Logins));
        end(&mut gateway);
        assert!(!gateway.calls.contains_key(&Line::Logins));
    }
}

#[test]
fn window_of_the_main_thread_holds_across_connections() {
    let mut gateway = Driven::ready();
    gateway.fail(Line::Tap, "LOADING");
    for awaits in [true, false] {
        gateway.answer(Line::Tap, news(1));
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
    assert_eq!(gateway.status.obstacle, "no member can be used (n:3: second)");
}

#[test]
fn timeout_of_an_outage_stays_only_while_answers_are_slow() {
    let mut gateway = Driven::started();
    let usual_us = gateway.calls[&Line::Tap].timeout_us;
    for _ in 0..3 {
        gateway.lose_tap(Cause::Timeout);
    }
    for (answer_us, timeout_us) in [(5 * usual_us, 8 * usual_us), (2 * usual_us, 4 * usual_us), (1, usual_us)]
    {
        gateway.pass(answer_us);
        gateway.answer(Line::Tap, news(1));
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
