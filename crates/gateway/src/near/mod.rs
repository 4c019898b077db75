//! Finds the *near member*: a follower that gives endorsements, and answers this gateway much sooner than the leader.
//!
//! In a *round* the gateway times a few requests for an endorsement at each member, and keeps the shortest time. The
//! first request on a connection is not timed, because it includes the handshake. The time to connect would be no
//! measure either, because a proxy may accept the connection itself. Each connection is closed after its last request.
//!
//! The times change the near member only if two rounds in a row agree. A near member that becomes the leader, fails,
//! changes its address or is removed is given up at once. Nothing here affects whether the gateway is ready.

use crate::endorsing::{self, Endorsing, TIMING_CONNECTIONS};
use crate::events::{Effect, View};
use crate::probe::TIMEOUTS;
use redisraft_consensus::{NodeId, Term};
use redisraft_model::bridge::ToLinks;
use redisraft_model::status::{Distances, NearMember};
use redisraft_model::tap::Outline;
use std::collections::BTreeMap;

/// How many requests are timed at each member in a round, not counting the first, which includes the handshake.
const SAMPLES: usize = 5;
/// The pause between two requests, so that one busy moment does not delay them all.
const SAMPLE_PAUSE_US: u64 = 10_000;
/// A round begins this long after a change of the leader or the members, so that the clients reconnect first.
const SETTLE_US: u64 = 100_000;
/// After a change, the pause between rounds grows from `MIN_PAUSE_US` to `PERIOD_US`. A member that has just joined or
/// started gives its first endorsement a little later, and the gateway is not told of that.
const MIN_PAUSE_US: u64 = 1_000_000;
const PERIOD_US: u64 = 60_000_000;
const PAUSE_FACTOR: u64 = 4;
/// A near member must answer at least this much sooner than the leader. Less is not worth an extra request per batch.
const MIN_GAIN_US: u64 = 300;

fn is_much_nearer(time_us: u64, other_us: u64) -> bool {
    2 * time_us < other_us && time_us + MIN_GAIN_US <= other_us
}

/// Whether the near member stays near. This asks less than [`is_much_nearer`], so that a member whose time is close to
/// that threshold is not chosen and dropped in turns.
fn stays_near(time_us: u64, leader_us: u64) -> bool {
    3 * time_us < 2 * leader_us && time_us + MIN_GAIN_US / 2 <= leader_us
}

/// The measurement of one member in a round.
struct Timing {
    member: NodeId,
    /// The number of the request under way, and when it was sent.
    request: Option<(u64, u64)>,
    /// When the request under way times out. If none is under way, when the next one is sent.
    due_us: u64,
    answers: usize,
    least_us: u64,
}

#[derive(Default)]
struct Round {
    /// The members whose timing has not begun.
    waiting: Vec<NodeId>,
    /// The measurements under way, by the number of their connection.
    timings: BTreeMap<u64, Timing>,
    leader_us: Option<u64>,
    /// The shortest round trip to each follower that has answered all requests with an endorsement.
    followers_us: BTreeMap<NodeId, u64>,
}

#[derive(Default)]
pub(super) struct Survey {
    leader: Option<(Term, NodeId)>,
    /// The addresses of the members that have not failed.
    members: BTreeMap<NodeId, String>,
    round: Option<Round>,
    /// When the next round begins, and the pause after that round.
    due_us: u64,
    pause_us: u64,
    last_request: u64,
    /// The member that the last round has chosen. It becomes the near member if the next round chooses it too.
    proposed: Option<NodeId>,
    distances: Distances,
}

impl Survey {
    pub fn distances(&self) -> &Distances {
        &self.distances
    }

    pub fn deadline_us(&self) -> u64 {
        match &self.round {
            Some(round) => round.timings.values().map(|timing| timing.due_us).min().unwrap_or(u64::MAX),
            None => self.leader.map_or(u64::MAX, |_| self.due_us),
        }
    }

    /// Takes the leader and the members from `outline`, and starts over if they have changed. The outline must come from
    /// a member that hears the newest leader and does not lag.
    pub fn on_outline(&mut self, outline: &Outline, now_us: u64, effects: &mut Vec<Effect>) {
        let leader = outline.leader.as_ref().map(|leader| (leader.term, leader.id));
        let members = || outline.members.iter().filter(|member| !member.has_failed);
        let are_known = members().count() == self.members.len()
            && members().all(|member| self.members.get(&member.id) == Some(&member.address));
        if leader == self.leader && are_known {
            return;
        }
        self.leader = leader;
        self.members = members().map(|member| (member.id, member.address.clone())).collect();
        for client in self.round.take().into_iter().flat_map(|round| round.timings.into_keys()) {
            effects.push(Effect::TellLinks(ToLinks::EndForward { client }));
        }
        let is_follower = |near: &NearMember| {
            self.members.get(&near.id) == Some(&near.address) && leader.is_some_and(|(_, id)| id != near.id)
        };
        if !self.distances.near.as_ref().is_some_and(is_follower) {
            self.set_distances(Distances::default());
        }
        self.proposed = self.near_id();
        (self.due_us, self.pause_us) = (now_us + SETTLE_US, MIN_PAUSE_US);
    }

    pub fn on_answer(&mut self, number: u64, answer: Endorsing, now_us: u64, effects: &mut Vec<Effect>) {
        let Some(round) = &mut self.round else { return };
        let found = round.timings.iter_mut().find_map(|(client, timing)| {
            let (_, sent_us) = timing.request.take_if(|request| request.0 == number)?;
            Some((*client, timing, sent_us))
        });
        let Some((client, timing, sent_us)) = found else { return };
        if timing.answers > 0 {
            timing.least_us = timing.least_us.min(now_us - sent_us);
        }
        (timing.answers, timing.due_us) = (timing.answers + 1, now_us + SAMPLE_PAUSE_US);
        let is_leader = self.leader.is_some_and(|(_, id)| id == timing.member);
        // A leader that does not know the request would not understand an endorsement either.
        let is_of_use =
            if is_leader { answer != Endorsing::Failed } else { matches!(answer, Endorsing::Given(_)) };
        match is_of_use {
            true if timing.answers <= SAMPLES => return,
            true if is_leader => round.leader_us = Some(timing.least_us),
            true => drop(round.followers_us.insert(timing.member, timing.least_us)),
            false => {}
        }
        round.timings.remove(&client);
        effects.push(Effect::TellLinks(ToLinks::EndForward { client }));
    }

    /// Does what is due: begins a round, sends requests, gives up those that have timed out, and ends the round.
    pub fn advance(&mut self, view: &View, effects: &mut Vec<Effect>) {
        let now_us = view.now_us;
        if self.round.is_none() && now_us >= self.deadline_us() {
            self.round =
                Some(Round { waiting: self.members.keys().rev().copied().collect(), ..Round::default() });
        }
        let Some(Round { waiting, timings, .. }) = &mut self.round else { return };
        for client in TIMING_CONNECTIONS {
            if timings.get(&client).is_some_and(|timing| timing.request.is_some() && now_us >= timing.due_us)
            {
                timings.remove(&client);
                effects.push(Effect::TellLinks(ToLinks::EndForward { client }));
            }
            if let Some(member) = waiting.pop_if(|_| !timings.contains_key(&client)) {
                timings.insert(
                    client,
                    Timing { member, request: None, due_us: now_us, answers: 0, least_us: u64::MAX },
                );
            }
            if let Some(timing) = timings.get_mut(&client).filter(|timing| now_us >= timing.due_us) {
                self.last_request += 1;
                timing.request = Some((self.last_request, now_us));
                timing.due_us = now_us + TIMEOUTS * view.settings.connection_timeout_ms * 1000;
                let address = &self.members[&timing.member];
                effects.push(Effect::TellLinks(endorsing::request(
                    client,
                    self.last_request,
                    timing.member,
                    address,
                )));
            }
        }
        if let Some(round) = self.round.take_if(|round| round.timings.is_empty()) {
            self.end_round(&round, now_us);
        }
    }

    fn end_round(&mut self, round: &Round, now_us: u64) {
        let (proposed, near_id) = (self.propose(round), self.near_id());
        let before = std::mem::replace(&mut self.proposed, proposed);
        if proposed != near_id && proposed != before {
            self.due_us = now_us + MIN_PAUSE_US;
            return;
        }
        let near = proposed.map(|id| NearMember {
            id,
            address: self.members[&id].clone(),
            time_us: round.followers_us[&id],
        });
        self.set_distances(Distances { leader_us: round.leader_us, near });
        self.due_us = now_us + self.pause_us;
        self.pause_us = PERIOD_US.min(PAUSE_FACTOR * self.pause_us);
    }

    /// The near member by the times of this round. An earlier choice is kept unless another member is much nearer.
    fn propose(&self, round: &Round) -> Option<NodeId> {
        let leader_us = round.leader_us?;
        let timed = |id: Option<NodeId>| Some((*round.followers_us.get(&id?)?, id?));
        let (least_us, nearest) = round.followers_us.iter().map(|(id, time_us)| (*time_us, *id)).min()?;
        let present = timed(self.near_id()).filter(|(time_us, _)| stays_near(*time_us, leader_us));
        let proposed = timed(self.proposed).filter(|(time_us, _)| is_much_nearer(*time_us, leader_us));
        let kept =
            present.into_iter().chain(proposed).find(|(time_us, _)| !is_much_nearer(least_us, *time_us));
        kept.map(|(_, id)| id).or(is_much_nearer(least_us, leader_us).then_some(nearest))
    }

    fn near_id(&self) -> Option<NodeId> {
        self.distances.near.as_ref().map(|near| near.id)
    }

    fn set_distances(&mut self, distances: Distances) {
        match &distances.near {
            near if near.as_ref().map(|near| near.id) == self.near_id() => {}
            Some(NearMember { id, address, .. }) => {
                log::info!("node {id} at {address} is near this gateway, and endorses its reads")
            }
            None => log::info!("no member is near this gateway any more"),
        }
        self.distances = distances;
    }
}

#[cfg(test)]
mod tests;
