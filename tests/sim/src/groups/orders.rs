//! The administrator, who makes the clusters groups and then asks for moves, by the steps of `groups/admin/run.rs`.

use super::desk::Job;
use super::plan::NAMES;
use super::{Deployment, Event};
use redisraft_frontend::slots::{COUNT, Slots};
use redisraft_groups::call::{Action, CallResult, Machine, To, bulks, first};
use redisraft_groups::step::{Step, Word};
use std::collections::VecDeque;

const DEPLOYMENT: &str = "shop";
const FOUNDING_PERIOD_US: u64 = 20_000;
/// Moves begin and end at the bounds of so many parts, so the same slots leave and return.
const PARTS: u16 = 4;

/// A step that takes the map of the reply before it.
type Sequel = (To, fn(Word<'static>) -> Step<'static>);

/// A step at the own server, and those that follow it. A failure ends the order.
struct Order(Option<Step<'static>>, VecDeque<Sequel>);

impl Machine for Order {
    fn next(&mut self, last: CallResult, _: u64) -> Action {
        if let Some(step) = self.0.take() {
            return Action::Step(To::Own, step);
        }
        match (last.and_then(bulks).and_then(first), self.1.pop_front()) {
            (Ok([map]), Some((to, step))) => Action::Step(to, step(map.into())),
            _ => Action::Rest(0),
        }
    }
}

impl Deployment {
    pub(super) fn give_order(&mut self) {
        let group = self.random.index(self.groups.len());
        let period_us = match (self.umpire.maps().count(), self.umpire.map(group)) {
            (count, _) if self.healed && count == self.groups.len() => return,
            (count @ (0 | 1), _) | (count, None) => {
                self.found(count);
                FOUNDING_PERIOD_US
            }
            (_, Some(map)) => {
                match map.own().moves.iter().find(|it| it.state.is_open()) {
                    Some(open) if self.random.chance(100) => {
                        self.order(group, Step::Cancel { name: open.name.clone() }, [])
                    }
                    Some(_) => {}
                    None => {
                        let [one, other] = [(); 2].map(|()| self.random.below(PARTS.into()) as u16);
                        let (first, end) = (one.min(other), one.max(other) + 1);
                        let name = format!("m{}", self.number());
                        self.want(
                            group,
                            &name,
                            &Slots::of([(COUNT / PARTS * first, COUNT / PARTS * end - 1)]),
                        );
                    }
                }
                self.plan.order_period_us
            }
        };
        self.queue.after(self.random.below(2 * period_us), Event::Order);
    }

    /// `RAFT.GROUP INIT` or `RAFT.GROUP JOIN`.
    fn found(&mut self, group: usize) {
        let describe = Step::Describe {
            deployment: DEPLOYMENT.into(),
            name: NAMES[group].into(),
            is_joining: group > 0,
        };
        let create: Sequel = (To::Own, |map| Step::Create { map });
        if group == 0 {
            self.order(group, describe, [create]);
        } else if let Some(registrar) = self.umpire.server_of(0) {
            let host = self.groups[registrar].leader().unwrap_or(0);
            let admit: Sequel = (To::Address(self.address((registrar, host))), |map| Step::Admit { map });
            self.order(group, describe, [admit, create]);
        }
    }

    /// `RAFT.SLOTS MOVE` at a target that may not have heard of the latest moves.
    pub(super) fn want(&mut self, target: usize, name: &str, slots: &Slots) {
        let map = self.umpire.map(target).expect("it is a group").encode();
        self.order(target, Step::Want { map: map.into(), name: name.into(), slots: slots.clone() }, []);
    }

    fn order(&mut self, group: usize, step: Step<'static>, sequels: impl Into<VecDeque<Sequel>>) {
        if let Some(host) = self.groups[group].leader() {
            self.spawn((group, host), Job::Order, Box::new(Order(Some(step), sequels.into())));
        }
    }
}
