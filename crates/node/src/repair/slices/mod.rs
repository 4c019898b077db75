//! Compares the datasets of all nodes each `raft.digest-interval`, in slices and without a fork.
//!
//! ```text
//!   leader                                             follower
//!    Slice 7 -> its server reads some keys, MARK .. 7
//!    the stream up to the mark is entry 900
//!    -- Read: entry 900, these keys and parts ------->  feed: .. entry 900, APPLIED 900, RAFT.DIGEST 4 <slice>
//!    <-- Reply: a digest of each --------------------
//!    a pause, and the next slice
//! ```
//!
//! A *round* is one pass over the leader's keys, and writes nothing to the log. A process that leads again resumes its
//! own round. The interval is timed by the current leader.
//!
//! An item that the nodes read differently is a *suspect*. A follower that has more keys than the leader lists its
//! keys, until one of the extra keys is found and becomes a suspect. The round then speeds up, because it may find that
//! other nodes are wrong as well. At the end of the round, or after [`INQUIRY_US`], one last slice has all suspects,
//! and `node/repair/verdict.rs` judges that slice like the digests of whole datasets.
//!
//! * N40 A node answers only with what its dataset held exactly at the slice's entry.
//! * N41 A node counts as equal only if it has answered every slice of the round.
//! * N42 A dataset is replaced only if a majority has read all suspects alike, at one entry. If the leader is not among
//!   them, its dataset prevails all the same.

mod follower;
mod round;
#[cfg(test)]
mod tests;

pub(super) use follower::Follower;

use super::verdict::Known;
use crate::frames::{SliceFrame, SliceId};
use redisraft_consensus::{Index, NodeId, Position};
use redisraft_model::bridge::{Epoch, ToMain};
use redisraft_model::dataset::digest::Digest;
use redisraft_model::dataset::slices::{Item, Part, Readout, Slice, Unread, encode_items};
use redisraft_model::server::version::Server;
use redisraft_model::status::SliceStatus;
use round::{Purpose, Readouts, Round};
use std::collections::{BTreeMap, BTreeSet};

/// The longest time from the first suspect to the verdict.
const INQUIRY_US: u64 = 600_000_000;
/// How long the leader waits for replies.
const TIMEOUT_US: u64 = 2_000_000;
/// A slice that a node has missed is read so often, with this pause. Then that node is left alone for [`REST_US`].
const TRIES: u32 = 3;
const RETRY_US: u64 = 100_000;
const REST_US: u64 = 10_000_000;
/// The pause while no slice can be compared.
const WAIT_US: u64 = 1_000_000;
/// Slices take one part in so many of the main thread's time: the first at an interval of an hour or more, and the
/// second at six minutes or less, or in a hurry.
const LEAST_SHARE: u64 = 100;
const MOST_SHARE: u64 = 10;
const HOUR_US: u64 = 3_600_000_000;
/// The share of a round that would outlast both a day and the interval.
const LATE_SHARE: u64 = 25;
const DAY_US: u64 = 24 * HOUR_US;
/// A slice counts for the pause as if it had taken a time within these bounds. The thread may have been preempted.
const COUNTED_US: (u64, u64) = (100, 5_000);

/// A member that has a dataset.
pub(super) struct Member {
    pub id: NodeId,
    pub voting: bool,
    pub server: Option<Server>,
    pub has_failed: bool,
}

impl Member {
    pub fn with(&self, digest: Option<Digest>) -> Known {
        Known { id: self.id, voting: self.voting, server: self.server, digest }
    }
}

/// What the leader knows.
pub(super) struct View {
    pub id: NodeId,
    pub now_us: u64,
    /// `None` unless the server leads with a sound dataset, and all members know slices.
    pub epoch: Option<Epoch>,
    /// This node is among them.
    pub members: Vec<Member>,
    pub last: Index,
    /// No member has a release in which the majority overrules the leader.
    pub leader_prevails: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Tell(ToMain),
    Send(NodeId, SliceFrame),
    /// The result of a round, or of a verdict within one.
    Compared {
        index: Index,
        equal: u64,
        different: u64,
    },
    /// This node's dataset is wrong.
    Differs {
        at: Position,
    },
    /// Precedes the `Differs` for a node that has what the majority has.
    Overrule(NodeId, Position),
}

/// The slice that is being compared.
struct Flight {
    attempt: u64,
    epoch: Epoch,
    purpose: Purpose,
    began_us: u64,
    /// The mark and the server's slice come in any order.
    at: Option<Position>,
    own: Option<Slice>,
    /// Set when the others are asked.
    until_us: Option<u64>,
    awaited: BTreeSet<NodeId>,
    declined: BTreeSet<NodeId>,
    readouts: BTreeMap<NodeId, Readout>,
}

#[derive(Default)]
pub(super) struct Slices {
    pub follower: Follower,
    seed: u64,
    /// 0: there are no rounds.
    interval_us: u64,
    /// When the running interval has begun.
    since_us: u64,
    /// A round is to begin by this time, whatever the interval says.
    wanted_us: Option<u64>,
    /// The current round is one that was wanted so.
    was_wanted: bool,
    leads: bool,
    /// No slice begins before this time.
    paused_until_us: u64,
    round: Option<Round>,
    flight: Option<Flight>,
    /// How often the current slice has been missed.
    misses: u32,
    /// The nodes that are not asked, and until when.
    resting: BTreeMap<NodeId, u64>,
    /// A server has said in this leadership that it cannot read slices.
    is_unable: bool,
    status: SliceStatus,
}

impl Slices {
    pub fn new(seed: u64) -> Slices {
        Slices { seed, ..Slices::default() }
    }

    pub fn is_unable(&self) -> bool {
        self.is_unable
    }

    pub fn status(&self) -> SliceStatus {
        let (round_keys, round_percent) = self.round.as_ref().map_or((0, None), Round::progress);
        SliceStatus { round_keys, round_percent, ..self.status.clone() }
    }

    /// To be called in each turn. Returns whether [`Slices::turn`] has work.
    pub fn look(&mut self, now_us: u64, interval_us: u64, leads: bool, epoch: Option<Epoch>) -> bool {
        if interval_us != self.interval_us {
            if self.interval_us == 0 {
                self.since_us = now_us;
            }
            if interval_us == 0 {
                (self.round, self.flight) = (None, None);
            }
            self.interval_us = interval_us;
        }
        self.leads = leads;
        self.is_unable &= leads;
        self.flight.take_if(|flight| !leads || Some(flight.epoch) != epoch);
        now_us >= self.deadline_us()
    }

    pub fn deadline_us(&self) -> u64 {
        match (&self.flight, &self.round) {
            _ if !self.leads || self.interval_us == 0 => u64::MAX,
            (Some(Flight { until_us: Some(until_us), awaited, .. }), _) if !awaited.is_empty() => *until_us,
            (Some(Flight { at: Some(_), own: Some(_), .. }), _) => 0,
            (Some(_), _) => u64::MAX,
            (None, Some(_)) => self.paused_until_us,
            (None, None) => self
                .paused_until_us
                .max((self.since_us + self.interval_us).min(self.wanted_us.unwrap_or(u64::MAX))),
        }
    }

    /// Has a whole round begin by `at_us`, or after the current one, and gives both the largest share of the time.
    pub fn want_round(&mut self, at_us: u64) {
        self.wanted_us.get_or_insert(at_us);
    }

    /// Another leader has reached the end of its keys, so the next interval begins.
    pub fn round_ended_elsewhere(&mut self, now_us: u64) {
        if self.flight.is_none() && !self.round.as_ref().is_some_and(Round::has_suspects) {
            (self.round, self.since_us) = (None, now_us);
        }
    }

    /// The mark of `attempt` shows that the server has read its slice at entry `at`.
    pub fn marked(&mut self, attempt: u64, at: Position) {
        if let Some(flight) = self.flight.as_mut().filter(|flight| flight.attempt == attempt) {
            flight.at = Some(at);
        }
    }

    /// The local server has read a slice, as a leader or as a follower.
    pub fn note_time(&mut self, took_us: u64) {
        self.status.longest_us = self.status.longest_us.max(took_us);
    }

    pub fn note_difference(&mut self, text: String) {
        self.status.difference = text;
    }

    /// The server has carried out the order of `attempt`, or could not.
    pub fn on_slice(&mut self, attempt: u64, slice: Result<Slice, Unread>, now_us: u64) {
        let Some(flight) = self.flight.as_mut().filter(|flight| flight.attempt == attempt) else { return };
        match slice {
            Ok(slice) => flight.own = Some(slice),
            Err(unread) => self.give_up(unread, now_us),
        }
    }

    pub(super) fn give_up(&mut self, unread: Unread, now_us: u64) {
        if unread == Unread::Unable {
            log::warn!("a node cannot read its dataset in slices, so each comparison of datasets forks");
            self.is_unable = true;
        }
        // The names that a follower has listed may be what the server could not read.
        self.round.iter_mut().for_each(Round::end_search);
        (self.flight, self.paused_until_us) = (None, now_us + RETRY_US);
    }

    pub fn on_reply(&mut self, from: NodeId, id: SliceId, readout: Result<Readout, Unread>, now_us: u64) {
        let is_it = |flight: &&mut Flight| (flight.at, flight.attempt) == (Some(id.at), id.number);
        let Some(flight) = self.flight.as_mut().filter(is_it) else { return };
        if !flight.awaited.remove(&from) {
            return;
        }
        let count = flight.own.as_ref().map(|own| own.items.len());
        match readout {
            Ok(readout) if Some(readout.seen.len()) == count => _ = flight.readouts.insert(from, readout),
            Err(Unread::Unable) => self.give_up(Unread::Unable, now_us),
            _ => _ = flight.declined.insert(from),
        }
    }

    /// Takes the step that is due. `attempt` numbers an order to the server.
    pub fn turn(&mut self, view: &View, attempt: impl FnOnce() -> u64) -> Vec<Effect> {
        let mut effects = Vec::new();
        match self.flight.take() {
            None => self.begin(view, attempt, &mut effects),
            Some(flight) if flight.until_us.is_none() => self.ask(view, flight, &mut effects),
            Some(flight) => self.finish(view, flight, &mut effects),
        }
        effects
    }

    fn available<'v>(&'v self, view: &'v View) -> impl Iterator<Item = NodeId> + 'v {
        let others = view.members.iter().filter(|member| member.id != view.id && !member.has_failed);
        others.map(|member| member.id).filter(|id| !self.resting.contains_key(id))
    }

    fn begin(&mut self, view: &View, attempt: impl FnOnce() -> u64, effects: &mut Vec<Effect>) {
        self.resting.retain(|_, until_us| view.now_us < *until_us);
        self.paused_until_us = view.now_us + WAIT_US;
        let Some(epoch) = view.epoch else { return };
        if view.members.len() == 1 {
            (self.round, self.since_us, self.wanted_us) = (None, view.now_us, None);
            return effects.push(Effect::Compared { index: view.last, equal: 1, different: 0 });
        }
        if self.available(view).next().is_none() {
            return;
        }
        let round = self.round.get_or_insert_with(|| {
            (self.since_us, self.was_wanted) = (view.now_us, self.wanted_us.take().is_some());
            Round::new(self.seed.wrapping_add(self.status.rounds), view)
        });
        let ((purpose, order), attempt) = (round.next(view.now_us), attempt());
        effects.push(Effect::Tell(ToMain::Slice { epoch, attempt, order: Box::new(order) }));
        let (began_us, (at, own, until_us, awaited, declined, readouts)) = (view.now_us, Default::default());
        self.flight = Some(Flight {
            attempt,
            epoch,
            purpose,
            began_us,
            at,
            own,
            until_us,
            awaited,
            declined,
            readouts,
        });
    }

    fn ask(&mut self, view: &View, mut flight: Flight, effects: &mut Vec<Effect>) {
        let (Some(at), Some(own), Some(round)) = (flight.at, &flight.own, &self.round) else {
            unreachable!("the others are asked when the server has read a slice of a round");
        };
        let (id, items) = (SliceId { at, number: flight.attempt }, encode_items(&own.items));
        let is_last = own.walk.as_ref().is_some_and(|walk| walk.is_over());
        flight.awaited = self.available(view).collect();
        for node in &flight.awaited {
            let items = match round.listing(*node).filter(|_| flight.purpose == Purpose::Search) {
                None => items.clone(),
                Some((database, cursor)) => {
                    let listing = Item { database, key: Vec::new(), part: Part::Listing(cursor) };
                    [items.clone(), encode_items([&listing])].concat().into()
                }
            };
            effects.push(Effect::Send(*node, SliceFrame::Read { id, items, is_last }));
        }
        flight.until_us = Some(view.now_us + TIMEOUT_US);
        self.flight = Some(flight);
    }

    fn finish(&mut self, view: &View, flight: Flight, effects: &mut Vec<Effect>) {
        let Flight { attempt, purpose, began_us, at, own, awaited, declined, readouts, .. } = flight;
        let (Some(at), Some(own), Some(round)) = (at, own, &mut self.round) else {
            unreachable!("the others were asked");
        };
        let pause_us = own.took_us.clamp(COUNTED_US.0, COUNTED_US.1);
        let share = (LEAST_SHARE * self.interval_us / HOUR_US).clamp(MOST_SHARE, LEAST_SHARE);
        let is_late = round.is_late(view.now_us, DAY_US.max(self.interval_us));
        let share = if is_late { share.min(LATE_SHARE) } else { share };
        let hurries = round.hurries() || self.was_wanted || self.wanted_us.is_some();
        self.paused_until_us = began_us + pause_us * if hurries { MOST_SHARE } else { share };
        let missed = &awaited | &declined;
        self.misses = if missed.is_empty() { 0 } else { (self.misses + 1) % TRIES };
        if self.misses == 0 {
            self.resting.extend(missed.iter().map(|id| (*id, view.now_us + REST_US)));
        }
        if self.misses > 0 || readouts.is_empty() {
            self.paused_until_us = self.paused_until_us.max(view.now_us + RETRY_US);
            return;
        }
        let readouts = Readouts::new(SliceId { at, number: attempt }, view.id, own, readouts);
        if round.take(view, purpose, readouts, &mut self.status, effects) {
            self.round = None;
        }
    }
}
