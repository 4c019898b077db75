//! Compares the datasets of all nodes at one log entry, and replaces the datasets that differ.
//!
//! The periodic comparison is that of `slices/`. This one forks: for `RAFT.DEBUG DIGEST`, and each interval while a node
//! cannot read slices.
//!
//! ```text
//!   leader                                            follower
//!    Digest 7 -> its server forks, MARK .. 7
//!    the stream up to the mark is entry 900
//!    -- Compare: entry 900 ------------------------>  feed: .. entry 900, APPLIED 900, RAFT.DIGEST 4; its server forks
//!    <-- Digest: 5f1c.. ----------------------------
//!    more than half of the voters have one digest
//!    -- Differs: entry 900 ------------------------>  reads wait, it does not lead, and makes and sends no snapshot
//!    <-- Renew: entry 900 --------------------------
//!    a snapshot of entry 900 or a later one ------->  takes the place of its dataset
//! ```
//!
//! `Compare` follows the entry on the same link, before the leader announces its commit. The follower has therefore
//! not fed the entry yet, and can pause its feed there while the server forks.
//!
//! Only servers of the same release are compared, because different releases may compute different digests of one
//! dataset. The values of other modules have a second digest, which counts only if all nodes read them alike.
//!
//! If the majority agrees and the leader differs, the leader's dataset prevails, because clients have read it. The nodes
//! that it overrules still lead if nobody else can. Each dataset that loses is kept in a file (`replaced.rs`).
//!
//! Witnesses have no dataset, and do not count. Two nodes beside one thus find a difference, but cannot tell who is right.

use super::replaced::{Replaced, replaced_name};
use super::slices::{self, Effect, Slices};
use super::verdict::{Known, consequence, judge};
use super::versions::all_trust_the_leader;
use crate::frames::{ComparisonFrame, Frame, SliceFrame};
use crate::{Fatal, Node, World};
use bytes::Bytes;
use redisraft_consensus::{Index, Input, NodeId, Position, Role};
use redisraft_model::bridge::{Answer, RequestId, ToMain};
use redisraft_model::dataset::digest::{Digest, IN_VALUES, ModuleValues};
use redisraft_model::dataset::slices::{Slice, Unread};
use redisraft_model::status::ComparisonStatus;
use redisraft_storage::snapshot::Job;
use redisraft_text::hex;
use std::collections::{BTreeMap, BTreeSet};

/// Once the leader has its own digest, it waits this long for the others, plus a multiple of the time that its own
/// took.
const TIMEOUT_US: u64 = 30_000_000;
const TIMEOUT_FACTOR: u64 = 3;
/// The pause before another comparison after the leader's own server has failed.
const RETRY_US: u64 = 60_000_000;
/// The pause before a comparison is tried again whose server was not ready or not free.
const POSTPONED_US: u64 = 2_000_000;
/// How often a node with a wrong dataset asks for a snapshot. The leader offers a new one only when it is asked again.
const RENEW_US: u64 = 500_000;

/// A comparison in progress, as the leader sees it.
struct Comparison {
    attempt: u64,
    began_us: u64,
    /// The compared entry, known once the mark has been read from the stream.
    at: Option<Position>,
    /// The replies so far. `None` means that the node could not compute a digest.
    digests: BTreeMap<NodeId, Option<Digest>>,
    values: BTreeMap<NodeId, ModuleValues>,
    /// What the leader's digests do not cover.
    unseen: String,
    /// The deadline for replies, set when the leader has its own digest.
    until_us: Option<u64>,
}

impl Comparison {
    /// If the leader's digest is [`IN_VALUES`], compares only the nodes that have read their values in the same way as
    /// the leader.
    fn choose_comparable(&mut self, leader: NodeId) {
        if self.digests.get(&leader) == Some(&Some(IN_VALUES)) {
            let readers = |id: NodeId| self.values.get(&id).map(|values| values.readers);
            for (id, digest) in &mut self.digests {
                *digest = (readers(*id) == readers(leader)).then_some(IN_VALUES);
            }
        }
    }

    /// Adds the values of other modules to the digests if all nodes have read them alike, and otherwise to `unseen`.
    fn add_values(&mut self) {
        let answered = self.digests.iter().filter(|(_, digest)| digest.is_some());
        let readers: Option<BTreeSet<Digest>> =
            answered.map(|(id, _)| Some(self.values.get(id)?.readers)).collect();
        if readers.is_some_and(|readers| readers.len() == 1) {
            for (id, digest) in &mut self.digests {
                digest
                    .iter_mut()
                    .flatten()
                    .enumerate()
                    .for_each(|(at, byte)| *byte ^= self.values[id].digest[at]);
            }
        } else if self.values.values().any(|values| values.digest != Digest::default()) {
            let separator = if self.unseen.is_empty() { "" } else { ", " };
            self.unseen +=
                &format!("{separator}values of other modules, as not all nodes have the same versions");
        }
    }
}

/// A pending digest of this node's dataset.
struct Own {
    attempt: u64,
    at: Option<Position>,
    asked_by: NodeId,
    /// The server has been told to compute the digest.
    told: bool,
}

/// Why a dataset is replaced. The gravest comes last, and is the only one that keeps a node from leading for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// Another version of the server may have computed other values.
    Unproven,
    /// It differs from the leader's, although the majority has it.
    Overruled,
    Wrong,
}

/// This node's dataset is not to be used, until it has loaded a snapshot of entry `index` or a later one.
struct Difference {
    cause: Cause,
    index: Index,
    ask_again_us: u64,
}

/// The time from one comparison, or from the beginning of a leadership, to the next comparison.
#[derive(Clone, Copy)]
struct Interval {
    began_us: u64,
    /// 0: there is no next comparison.
    length_us: u64,
}

#[derive(Default)]
pub(crate) struct Comparisons {
    current: Option<Comparison>,
    own: Option<Own>,
    /// `LocalServer::loads` at the last digest, which identifies the dataset that was compared.
    own_load: u64,
    difference: Option<Difference>,
    /// The entry of the last `Overruled`.
    overruled_at: Option<Position>,
    pub replaced: Replaced,
    /// On a leader, when the next comparison is due.
    next_us: Option<u64>,
    /// On a leader, the interval that is running.
    interval: Option<Interval>,
    waiting: Vec<RequestId>,
    last: ComparisonStatus,
    slices: Slices,
}

impl Comparisons {
    #[cfg(test)]
    pub fn do_without_slices(&mut self) {
        self.slices.give_up(redisraft_model::dataset::slices::Unread::Unable, 0);
    }

    pub fn new(seed: u64) -> Comparisons {
        Comparisons { slices: Slices::new(seed), ..Comparisons::default() }
    }

    /// Whether the server is computing a digest or about to, and so cannot fork for a snapshot.
    pub fn is_computing(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.told)
    }

    /// This node's dataset is to be replaced.
    pub fn differs(&self) -> bool {
        self.difference.is_some()
    }

    fn cause(&self) -> Option<Cause> {
        self.difference.as_ref().map(|difference| difference.cause)
    }

    /// It is to be replaced, although no difference has been seen.
    pub fn is_unproven(&self) -> bool {
        self.cause() == Some(Cause::Unproven)
    }

    /// It is to be replaced, but is better than having no leader.
    pub fn is_in_doubt(&self) -> bool {
        self.cause().is_some_and(|cause| cause < Cause::Wrong)
    }

    /// Keeps such a dataset, because this node has been elected.
    pub fn keep_doubtful<W: World>(&mut self, world: &W) {
        let kept = self.difference.take_if(|difference| difference.cause < Cause::Wrong);
        if kept.is_some_and(|difference| difference.cause == Cause::Overruled) {
            let text = "the dataset differed from that of the last leader, which was lost before it could pass its own on: \
                        values that clients have read there have changed, see docs/compare-datasets.md";
            world.bridge().findings.set_doubt(text.into());
        }
    }

    /// Whether a snapshot of entry `index` should replace this node's dataset.
    pub fn wants_snapshot(&self, index: Index) -> bool {
        self.difference.as_ref().is_some_and(|difference| difference.index <= index)
    }

    /// The entry after which the feed pauses for a digest or a slice. They never wait together.
    pub fn feed_stop(&self) -> Option<Position> {
        let digest = self.own.as_ref().filter(|own| !own.told).and_then(|own| own.at);
        digest.or(self.slices.follower.feed_stop())
    }

    /// Records that `RAFT.DIGEST` is being put into the feed, and returns its attempt number and its slice.
    pub fn tell(&mut self) -> (u64, Option<Bytes>) {
        if let Some((attempt, items)) = self.slices.follower.tell() {
            return (attempt, Some(items));
        }
        let own = self.own.as_mut().expect("the feed stops for a digest only");
        own.told = true;
        (own.attempt, None)
    }

    /// Drops the pending digest, because the server may not have run the command in the old feed.
    pub fn feed_replaced(&mut self) {
        self.own = None;
        self.slices.follower.feed_replaced();
        if self.replaced.has_child() {
            self.replaced.fail("the server's link to the module has ended");
        }
    }

    /// The log lost `from` and all after it.
    pub fn truncated(&mut self, from: Index) {
        self.own.take_if(|own| own.at.is_some_and(|at| at.index >= from));
        self.slices.follower.drop_from(from);
    }

    /// Brings the next comparison forward, if the leader makes any by itself.
    pub fn compare_by(&mut self, at_us: u64) {
        self.next_us = self.next_us.map(|next_us| next_us.min(at_us));
        self.slices.want_round(at_us);
    }

    pub fn deadline_us(&self) -> u64 {
        let until_us = self.current.as_ref().and_then(|comparison| comparison.until_us);
        let ask_again_us = self.difference.as_ref().map(|difference| difference.ask_again_us);
        [until_us, ask_again_us, self.next_us].into_iter().flatten().fold(self.slices.deadline_us(), u64::min)
    }

    pub fn status(&self) -> ComparisonStatus {
        let is_unproven = self.is_unproven();
        ComparisonStatus {
            differs: self.differs() && !is_unproven,
            is_unproven,
            slices: self.slices.status(),
            ..self.last
        }
    }

    /// Moves the next comparison if `raft.digest-interval` has changed. One that an administrator waits for stays due.
    fn set_interval(&mut self, length_us: u64, now_us: u64) {
        let began_us = match self.interval {
            Some(interval) if interval.length_us == length_us => return,
            Some(interval) if interval.length_us > 0 => interval.began_us,
            _ => now_us,
        };
        self.interval = Some(Interval { began_us, length_us });
        if self.waiting.is_empty() {
            self.next_us = (length_us > 0).then_some(began_us + length_us);
        }
    }

    fn take_digest(&mut self, from: NodeId, at: Position, digest: Option<Digest>) {
        if let Some(comparison) = self.current.as_mut().filter(|c| c.at == Some(at)) {
            comparison.digests.insert(from, digest);
        }
    }

    fn answer_comparison<W: World>(&mut self, world: &W, answer: Answer) {
        for request_id in std::mem::take(&mut self.waiting) {
            world.bridge().answer(request_id, answer.clone());
        }
    }

    /// Abandons the comparison when leadership is lost, because its mark will not be read.
    pub fn abandon_comparison<W: World>(&mut self, world: &W, own_id: NodeId) {
        self.current = None;
        self.next_us = None;
        self.interval = None;
        self.own.take_if(|own| own.asked_by == own_id);
        self.answer_comparison(
            world,
            Answer::Refused("this node does not lead any more: ask the leader".into()),
        );
    }
}

impl Node {
    /// `RAFT.DEBUG DIGEST`: compares now, and answers with the outcome.
    pub fn on_compare<W: World>(&mut self, world: &mut W, request_id: RequestId) {
        if self.raft.role() != Role::Leader {
            let answer = self.not_leader();
            return world.bridge().answer(request_id, answer);
        }
        self.repair.datasets.waiting.push(request_id);
        self.repair.datasets.next_us = Some(0);
    }

    /// Starts a comparison that is due, finishes the current one, and requests a snapshot if this node's dataset is
    /// wrong.
    pub(crate) fn pump_comparisons<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let now_us = world.now_us();
        self.ask_for_dataset(world, now_us);
        self.pump_slices(world, now_us)?;
        if self.raft.role() != Role::Leader {
            return Ok(());
        }
        let members = self.members().0.len();
        let is_over = self.repair.datasets.current.as_ref().is_some_and(|comparison| {
            comparison.at.is_some() && comparison.digests.len() == members
                || comparison.until_us.is_some_and(|until_us| now_us >= until_us)
        });
        if is_over {
            self.judge(world)?;
        }
        let period_us = self.settings.digest_interval_secs * 1_000_000;
        self.repair.datasets.set_interval(period_us, now_us);
        let is_asked = !self.repair.datasets.waiting.is_empty();
        if period_us == 0 && !is_asked {
            self.repair.datasets.next_us = None;
            return Ok(());
        }
        let next_us = *self.repair.datasets.next_us.get_or_insert(now_us + period_us);
        if now_us < next_us {
            return Ok(());
        }
        if !is_asked && !self.repair.datasets.slices.is_unable() {
            self.repair.datasets.next_us = Some(now_us + period_us);
            self.repair.datasets.interval = Some(Interval { began_us: now_us, length_us: period_us });
            return Ok(());
        }
        let Some(epoch) = self.server.epoch() else {
            // The server is not ready yet, and may take long.
            self.repair.datasets.next_us = Some(now_us + POSTPONED_US);
            return Ok(());
        };
        let is_free = self.repair.datasets.current.is_none() && self.repair.datasets.own.is_none();
        if !is_free || self.snapshots.is_making() || self.snapshots.transfers.is_installing() {
            // The server can fork for only one thing at a time, so try again shortly.
            self.repair.datasets.next_us = Some(now_us + POSTPONED_US);
            return Ok(());
        }
        if !self.may_fork(world) {
            self.repair.datasets.next_us = Some(now_us + crate::forks::POLL_US);
            return Ok(());
        }
        self.repair.datasets.next_us = (period_us > 0).then_some(now_us + period_us);
        self.repair.datasets.interval = Some(Interval { began_us: now_us, length_us: period_us });
        let attempt = self.snapshots.next_attempt();
        let (digests, values, unseen) = Default::default();
        self.repair.datasets.current =
            Some(Comparison { attempt, began_us: now_us, at: None, digests, values, unseen, until_us: None });
        self.repair.datasets.own = Some(Own { attempt, at: None, asked_by: self.id, told: true });
        world.bridge().tell_main(ToMain::Digest { epoch, attempt });
        Ok(())
    }

    fn pump_slices<W: World>(&mut self, world: &mut W, now_us: u64) -> Result<(), Fatal> {
        let (interval_us, leads) =
            (self.settings.digest_interval_secs * 1_000_000, self.raft.role() == Role::Leader);
        let is_free = !self.repair.datasets.differs() && !self.repair.versions.is_comparing();
        let epoch = self.server.epoch().filter(|_| is_free);
        if !self.repair.datasets.slices.look(now_us, interval_us, leads, epoch) {
            return Ok(());
        }
        let view = slices::View {
            id: self.id,
            now_us,
            epoch: epoch.filter(|_| !self.repair.datasets.slices.is_unable()),
            members: self.members_with_data(world),
            last: self.raft.last().index,
            leader_prevails: all_trust_the_leader(self, world),
        };
        let snapshots = &mut self.snapshots;
        for effect in self.repair.datasets.slices.turn(&view, || snapshots.next_attempt()) {
            match effect {
                Effect::Tell(message) => world.bridge().tell_main(message),
                Effect::Send(to, frame) => world.send(to, Frame::Slices(frame)),
                Effect::Overrule(to, at) => {
                    world.send(to, Frame::Comparison(ComparisonFrame::Overruled { at }))
                }
                Effect::Compared { index, equal, different } => self.compared(index, equal, different),
                Effect::Differs { at } => self.lose_comparison(world, at)?,
            }
        }
        self.reports.touch();
        Ok(())
    }

    fn members_with_data<W: World>(&self, world: &W) -> Vec<slices::Member> {
        let members = self.members().0.iter().filter(|(id, _)| !self.node_role_of(**id).is_witness);
        let members = members.map(|(id, member)| slices::Member {
            id: *id,
            voting: member.voting,
            server: match *id == self.id {
                true => world.server(),
                false => self.peers.metadata_of(*id).and_then(|metadata| metadata.server),
            },
            has_failed: self.has_failed(*id),
        });
        members.collect()
    }

    fn compared(&mut self, index: Index, equal: u64, different: u64) {
        self.repair.datasets.last =
            ComparisonStatus { index: Some(index), equal, different, ..Default::default() };
        self.reports.touch();
    }

    /// The server has read a slice, or has not.
    pub(crate) fn on_sliced<W: World>(&mut self, world: &mut W, attempt: u64, slice: Result<Slice, Unread>) {
        let slices = &mut self.repair.datasets.slices;
        slices.note_time(slice.as_ref().map_or(0, |slice| slice.took_us));
        self.reports.touch();
        if slices.follower.awaits(attempt) {
            let readout = slice.map(|slice| slice.readout);
            let (leader, reply) = slices.follower.reply(readout, |index| self.raft.term_at(index));
            return world.send(leader, Frame::Slices(reply));
        }
        match self.repair.versions.awaits_slice(attempt) {
            true => self.repair.versions.on_slice(attempt, slice),
            false => slices.on_slice(attempt, slice, world.now_us()),
        }
    }

    pub(crate) fn on_slice_frame<W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        frame: SliceFrame,
    ) -> Result<(), Fatal> {
        let datasets = &mut self.repair.datasets;
        match frame {
            SliceFrame::Read { id, items, is_last } => {
                if is_last {
                    datasets.slices.round_ended_elsewhere(world.now_us());
                }
                datasets.slices.follower.drop_from(0);
                // N40. A chunk that has begun may end after the entry.
                let can_stop = self.server.feed_for_fork().is_some_and(|feed| feed.next() - 1 <= id.at.index);
                let awaits_digest = datasets.own.as_ref().is_some_and(|own| !own.told);
                match can_stop && !awaits_digest && !datasets.differs() {
                    true => datasets.slices.follower.ask(self.snapshots.next_attempt(), from, id, items),
                    false => world
                        .send(from, Frame::Slices(SliceFrame::Reply { id, readout: Err(Unread::NotNow) })),
                }
            }
            SliceFrame::Reply { id, readout } if self.repair.versions.awaits_slice(id.number) => {
                self.repair.versions.on_reply(from, id, readout)
            }
            SliceFrame::Reply { id, readout } => datasets.slices.on_reply(from, id, readout, world.now_us()),
            SliceFrame::Differs { id, text }
                if datasets.slices.follower.has_answered(id) && !datasets.differs() =>
            {
                log::error!("on this node {text}");
                datasets.slices.note_difference(format!("node {}: {text}", self.id));
                return self.lose_comparison(world, id.at);
            }
            SliceFrame::Differs { .. } => {}
        }
        Ok(())
    }

    /// The mark of `attempt` shows that the leader forked at entry `at`. The digest of a small dataset may have
    /// arrived already.
    pub(crate) fn digest_marked<W: World>(&mut self, world: &mut W, attempt: u64, at: Position) {
        self.repair.datasets.slices.marked(attempt, at);
        self.repair.versions.marked(attempt, at);
        let current = self.repair.datasets.current.as_mut();
        let Some(comparison) = current.filter(|comparison| comparison.attempt == attempt) else { return };
        comparison.at = Some(at);
        for peer in self.members().0.keys().copied().filter(|id| *id != self.id).collect::<Vec<_>>() {
            world.send(peer, Frame::Comparison(ComparisonFrame::Compare { at }));
        }
    }

    /// The server has read the values of other modules.
    pub fn on_values<W: World>(&mut self, world: &mut W, attempt: u64, values: ModuleValues, unseen: String) {
        let Comparisons { own, current, .. } = &mut self.repair.datasets;
        match (own.as_ref().filter(|own| own.attempt == attempt), current) {
            (Some(Own { at: Some(at), asked_by, .. }), _) => {
                world.send(*asked_by, Frame::Comparison(ComparisonFrame::Values { at: *at, values }))
            }
            (Some(_), Some(comparison)) => {
                comparison.values.insert(self.id, values);
                comparison.unseen = unseen;
            }
            _ => {}
        }
    }

    /// The server has computed the digest of its dataset, or could not.
    pub fn on_digest<W: World>(&mut self, world: &mut W, attempt: u64, digest: Result<Digest, String>) {
        let Some(own) = self.repair.datasets.own.take_if(|own| own.attempt == attempt) else { return };
        self.repair.datasets.own_load = self.server.loads;
        if let Ok(digest) = digest {
            log::debug!("the digest of the dataset is {}", hex(&digest));
        }
        if own.asked_by != self.id {
            let at = own.at.expect("a follower is asked for the digest of an entry");
            let digest = digest.ok().filter(|digest| *digest != IN_VALUES);
            return world.send(own.asked_by, Frame::Comparison(ComparisonFrame::Digest { at, digest }));
        }
        let now_us = world.now_us();
        match digest {
            Ok(digest) => {
                let Some(comparison) = &mut self.repair.datasets.current else { return };
                comparison.digests.insert(self.id, Some(digest));
                let took_us = now_us - comparison.began_us;
                comparison.until_us = Some(now_us + TIMEOUT_US + TIMEOUT_FACTOR * took_us);
            }
            Err(reason) => {
                self.repair.datasets.current = None;
                self.repair.datasets.next_us =
                    self.repair.datasets.next_us.map(|at| at.min(now_us + RETRY_US));
                self.repair.datasets.answer_comparison(
                    world,
                    Answer::Refused(format!("datasets were not compared: {reason}")),
                );
            }
        }
    }

    pub(crate) fn on_comparison_frame<W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        frame: ComparisonFrame,
    ) -> Result<(), Fatal> {
        match frame {
            ComparisonFrame::Compare { at } => self.digest_wanted(world, from, at),
            ComparisonFrame::Digest { at, digest } => self.repair.datasets.take_digest(from, at, digest),
            ComparisonFrame::Values { at, values } => {
                if let Some(comparison) = self.repair.datasets.current.as_mut().filter(|c| c.at == Some(at)) {
                    comparison.values.insert(from, values);
                }
            }
            ComparisonFrame::Overruled { at } => self.repair.datasets.overruled_at = Some(at),
            // Another dataset may have been loaded since.
            ComparisonFrame::Differs { at } if self.repair.datasets.own_load == self.server.loads => {
                return self.lose_comparison(world, at);
            }
            ComparisonFrame::Differs { .. } => {}
            ComparisonFrame::Renew { through }
                if self.raft.role() == Role::Leader && !self.repair.datasets.differs() =>
            {
                // An idle cluster needs another entry for another snapshot.
                if through > self.raft.last().index {
                    let members = self.members().clone();
                    self.propose_members(world, &members)?;
                }
                match self.snapshots.newest_index() >= through {
                    true => self.offer(world, from),
                    false => self.snapshots.asked |= !self.snapshots.is_expected(),
                }
            }
            ComparisonFrame::Renew { .. } => {}
        }
        Ok(())
    }

    /// Pauses the feed after entry `at` for a digest, or declines if the feed is past that entry.
    fn digest_wanted<W: World>(&mut self, world: &mut W, from: NodeId, at: Position) {
        let can_stop = self.server.is_fed() && self.server.fed_index() <= Some(at.index);
        if !can_stop || self.repair.datasets.is_computing() || self.snapshots.is_making() {
            return world.send(from, Frame::Comparison(ComparisonFrame::Digest { at, digest: None }));
        }
        let attempt = self.snapshots.next_attempt();
        self.repair.datasets.slices.follower.drop_from(0);
        self.repair.datasets.own = Some(Own { attempt, at: Some(at), asked_by: from, told: false });
    }

    /// Finishes a comparison whose replies are complete or overdue.
    fn judge<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let Some(mut comparison) = self.repair.datasets.current.take() else { return Ok(()) };
        comparison.choose_comparable(self.id);
        comparison.add_values();
        let Comparison { at, digests, unseen, .. } = comparison;
        let Some(at) = at else {
            let text = "datasets were not compared: the stream of the local server has stopped";
            self.repair.datasets.answer_comparison(world, Answer::Refused(text.into()));
            return Ok(());
        };
        let with_digest = |member: &slices::Member| member.with(digests.get(&member.id).copied().flatten());
        let known: Vec<Known> = self.members_with_data(world).iter().map(with_digest).collect();
        let mut verdict = judge(&known);
        let overrules = all_trust_the_leader(self, world) && verdict.side_with(self.id, &known);
        let (equal, different) = (verdict.equal as u64, verdict.different.len() as u64);
        self.compared(at.index, equal, different);
        let answer = match (verdict.is_decided, &verdict.different[..]) {
            (true, []) => {
                let mut text = format!("{equal} of {} nodes agree at entry {}", known.len(), at.index);
                if !unseen.is_empty() {
                    text += &format!("; not compared: {unseen}");
                    log::info!("{text}");
                }
                Answer::Text(text)
            }
            (true, different) => {
                let names: Vec<String> = different.iter().map(NodeId::to_string).collect();
                let text = format!("the dataset of node {} differs at entry {}", names.join(", "), at.index);
                let text = format!("{text}: {}", consequence(overrules));
                log::error!("{text}");
                Answer::Refused(text)
            }
            (false, []) => Answer::Refused(format!(
                "no result for entry {}: fewer than a majority of nodes with the same server version have \
                 answered; try again",
                at.index
            )),
            (false, _) => {
                let text = format!("datasets differ at entry {}, and no majority has the same", at.index);
                log::error!("{text}: compare them, and remove the nodes with the wrong ones");
                Answer::Refused(text)
            }
        };
        self.repair.datasets.answer_comparison(world, answer);
        if verdict.is_decided {
            for id in verdict.different {
                if overrules {
                    world.send(id, Frame::Comparison(ComparisonFrame::Overruled { at }));
                }
                match id == self.id {
                    true => self.lose_comparison(world, at)?,
                    false => world.send(id, Frame::Comparison(ComparisonFrame::Differs { at })),
                }
            }
        }
        Ok(())
    }

    /// Takes the verdict that this node's dataset at entry `at` is to be replaced.
    fn lose_comparison<W: World>(&mut self, world: &mut W, at: Position) -> Result<(), Fatal> {
        let dump_bytes = self.snapshots.newest.as_ref().map_or(0, |about| about.id.bytes);
        self.repair.datasets.replaced.want(world.bridge().disk_free_bytes(), dump_bytes, world.now_us());
        if self.repair.datasets.overruled_at.take() != Some(at) {
            return self.dataset_differs(world, at.index);
        }
        log::error!(
            "the dataset of this node differs from the leader's at entry {}: it answers no reads until it has loaded a \
             snapshot of the leader",
            at.index
        );
        // The leader may have changed a value without an entry, after its snapshot of this one.
        self.replace_dataset(world, at.index + 1, Cause::Overruled)
    }

    /// Stops using this node's wrong dataset for reads, snapshots and leadership.
    fn dataset_differs<W: World>(&mut self, world: &mut W, index: Index) -> Result<(), Fatal> {
        log::error!(
            "the dataset of this node differs from the majority's at entry {index}: it answers no reads and \
             does not lead until it has loaded a snapshot of another node"
        );
        self.replace_dataset(world, index, Cause::Wrong)
    }

    pub(super) fn replace_dataset<W: World>(
        &mut self,
        world: &mut W,
        index: Index,
        cause: Cause,
    ) -> Result<(), Fatal> {
        // This node's own snapshot may be wrong too, and only a later one can replace it.
        let index = index.max(self.snapshots.newest_index() + 1);
        let difference = &mut self.repair.datasets.difference;
        let (index, cause) =
            difference.as_ref().map_or((index, cause), |it| (it.index.max(index), it.cause.max(cause)));
        *difference = Some(Difference { cause, index, ask_again_us: 0 });
        self.snapshots.abandon();
        self.abstain(world)?;
        self.report_now(world);
        Ok(())
    }

    /// Has the server dump a dataset that has lost a comparison.
    fn keep_replaced<W: World>(&mut self, world: &mut W, now_us: u64) {
        if !self.repair.datasets.replaced.is_due(now_us) || !self.may_fork(world) {
            return;
        }
        if let Some(feed) = self.server.feed_for_fork() {
            let attempt = self.snapshots.next_attempt();
            world.feed_write(feed.snapshot(attempt, &replaced_name(&self.cluster_id, self.id)));
            self.repair.datasets.replaced = Replaced::Dumping { attempt };
        }
    }

    pub(crate) fn erase_replaced<W: World>(&mut self, world: &mut W) {
        self.repair.datasets.replaced.erase();
        world.snapshot(Job::Discard { file: replaced_name(&self.cluster_id, self.id).into() });
    }

    fn ask_for_dataset<W: World>(&mut self, world: &mut W, now_us: u64) {
        self.keep_replaced(world, now_us);
        let leader = self.raft.leader().filter(|leader| *leader != self.id);
        let is_keeping = self.repair.datasets.replaced != Replaced::Idle;
        let Some(difference) = &mut self.repair.datasets.difference else { return };
        if now_us < difference.ask_again_us {
            return;
        }
        // A load would end the dump.
        difference.ask_again_us = now_us + if is_keeping { crate::forks::POLL_US } else { RENEW_US };
        if let Some(leader) = leader.filter(|_| !is_keeping) {
            world.send(leader, Frame::Comparison(ComparisonFrame::Renew { through: difference.index }));
        }
    }

    /// Ends the difference if the snapshot of entry `index`, which replaces the dataset, is new enough.
    pub(crate) fn dataset_renewed<W: World>(&mut self, world: &mut W, index: Index) -> Result<(), Fatal> {
        self.repair.versions.received(index);
        match self.repair.datasets.difference.take_if(|difference| difference.index <= index) {
            Some(_) => {
                log::info!("the dataset of this node matches the others again, from entry {index} on");
                self.abstain(world)
            }
            None => Ok(()),
        }
    }

    /// Tells the core whether to campaign. A node does not while it is stalled or unfit, or its dataset is wrong.
    pub(crate) fn abstain<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        self.step(world, Input::Abstain { abstain: self.abstains() }, &[])
    }

    pub(crate) fn abstains(&self) -> bool {
        self.leadership.watchdog.stalls().any()
            || self.repair.datasets.cause() == Some(Cause::Wrong)
            || self.repair.versions.abstains(self.repair.datasets.is_in_doubt())
            || self.leadership.is_unfit()
            || self.server.failures.abstains()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes 1 and 2 have arrays. Node 3 is of an earlier release, and node 4 has not answered.
    #[test]
    fn digest_without_arrays_is_not_compared_with_the_servers_digest() {
        let (plain, whole) = (ModuleValues::default(), ModuleValues::default().including([5; 20]));
        let mut comparison = Comparison {
            attempt: 1,
            began_us: 0,
            at: None,
            digests: [(1, Some(IN_VALUES)), (2, None), (3, Some([7; 20])), (4, None)].into(),
            values: [(1, whole), (2, whole), (3, plain)].into(),
            unseen: String::new(),
            until_us: None,
        };
        comparison.choose_comparable(1);
        comparison.add_values();
        let own = Some([!5; 20]);
        assert_eq!(Vec::from_iter(comparison.digests.into_values()), [own, own, None, None]);
    }

    /// The values of a node may be lost on the way.
    #[test]
    fn values_of_modules_count_only_if_all_nodes_read_them_alike() {
        for (readers, counts) in
            [([Some(1), Some(1)], true), ([Some(1), Some(2)], false), ([Some(1), None], false)]
        {
            let read = |(id, readers): (u8, Option<u8>)| {
                Some((id.into(), ModuleValues { readers: [readers?; 20], digest: [id; 20] }))
            };
            let mut comparison = Comparison {
                attempt: 1,
                began_us: 0,
                at: None,
                digests: [(1, Some([7; 20])), (2, Some([7; 20])), (3, None)].into(),
                values: (1..).zip(readers).filter_map(read).collect(),
                unseen: String::new(),
                until_us: None,
            };
            comparison.add_values();
            assert_eq!(comparison.digests[&1] != comparison.digests[&2], counts, "{readers:?}");
            assert_eq!(comparison.unseen.is_empty(), counts, "{readers:?}");
        }
    }
}
