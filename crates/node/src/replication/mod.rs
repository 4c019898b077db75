//! The driver's side of the local server's role. While the node leads, the *capture* reads the server's replication
//! stream. While the node follows, the *feed* sends the server the committed entries.
//!
//! ```text
//!             own-term entry committed and applied        NO ONE done
//!   Following ------------------------------------> Promoting ------> Leading
//!       ^                                               `--- lost ---.   | leadership lost
//!       |      last mark read; REPLICAOF feed                        v   v
//!       `----------------------------------------------------------- Draining
//! ```
//!
//! * Following: the server is `REPLICAOF 127.0.0.1 <feed port>`. See `feed.rs`.
//! * Promoting: the node leads, an entry of its term is committed, and `RAFT.APPLIED` has named the last entry of the
//!   log. The server runs `REPLICAOF NO ONE`, the gate opens in the same turn, and the capture continues at exactly
//!   that offset. A new leader is fed without the usual pause between chunks.
//! * Draining: the stream is read up to the last mark or the seal. The server keeps its dataset if it asks to continue
//!   at exactly the next byte, and `rollback/` restores the keys of effects that the log lacks. Where that is not known
//!   to be safe, the server is given the newest snapshot, or an empty dataset, and the later entries.
//!
//! `frontend/roles.rs` has the main thread's side.

mod batches;
mod brake;
pub mod capture;
pub mod causes;
mod commit_notices;
mod conversion;
mod delivery;
mod deposed;
mod expected_errors;
mod failures;
pub mod feed;
mod follower_reads;
mod following;
mod leading;
mod load_snapshot;
pub mod messages;
pub mod moves;
mod outage;
pub(crate) mod pairing;
mod questions;
mod read_requests;
mod role;
mod rollback;
pub(crate) mod translator;
mod witness;

use crate::frames::{FailureFrame, Frame, RollbackFrame, kinds};
use crate::{Fatal, Node, World};
pub(crate) use batches::Held;
use brake::Brake;
use bytes::Bytes;
use commit_notices::CommitNotices;
use delivery::Delivery;
use deposed::Deposed;
use failures::{Effect, Failures, Leader, Read, View, Voters, answering};
use follower_reads::FollowerReads;
use load_snapshot::Attempts;
use outage::Outage;
use redisraft_consensus::{Index, Input, NodeId, Role};
use redisraft_model::bridge::{Answer, RequestId, ToMain};
use redisraft_model::dataset::failures::{Note, Report};
use redisraft_model::records::failures::Record;
use redisraft_model::tap::Heard;
use redisraft_storage::log::{Entry, Kind};
use role::{Following, Idle, ServerRole};
use rollback::{Rollback, answering::Answering};
use witness::LastDataset;

/// The state of the server that this node runs in.
pub(super) struct LocalServer {
    role: ServerRole,
    deposed: Option<Deposed>,
    /// Why the server cannot hold the dataset of the log; empty if there is no problem.
    pub trouble: String,
    /// The first word of every fed command.
    feed_token: Vec<u8>,
    /// How often the server has been promoted in this process.
    epochs: u64,
    /// How often the server has been given a whole dataset in this process.
    pub loads: u64,
    /// The id of the last read given to the core.
    last_read: u64,
    /// The id of the last read that the core has confirmed.
    confirmed_read: u64,
    pub follower_reads: FollowerReads,
    pub rollback: Rollback,
    pub answering: Answering,
    pub failures: Failures,
    /// The next timestamp begins a new stream for external replicas.
    pub restarts_stream: bool,
    pub messages: messages::Messages,
    delivery: Delivery,
    pub commit_notices: CommitNotices,
    pub outage: Outage,
    brake: Brake,
    last_dataset: LastDataset,
}

impl LocalServer {
    /// `nonce` tells this process's read requests from those of an earlier one. The log ends at entry `last`.
    pub fn new(
        feed_token: Vec<u8>,
        nonce: u64,
        is_witness: bool,
        last: Index,
        notes: Vec<Note>,
    ) -> LocalServer {
        LocalServer {
            role: if is_witness { ServerRole::Idle(Idle::Unconnected) } else { ServerRole::fresh() },
            deposed: None,
            trouble: String::new(),
            feed_token,
            epochs: 0,
            loads: 0,
            last_read: 0,
            confirmed_read: 0,
            follower_reads: FollowerReads::new(nonce),
            rollback: Rollback::default(),
            answering: Answering::default(),
            failures: Failures::new(notes),
            restarts_stream: false,
            messages: Default::default(),
            delivery: Delivery::new(last),
            commit_notices: CommitNotices::default(),
            outage: Outage::default(),
            brake: Brake::default(),
            last_dataset: LastDataset::new(is_witness),
        }
    }

    /// The core has confirmed leadership for all reads up to `id`, at commit index `index`.
    pub fn read_confirmed(&mut self, id: u64, index: Index) {
        self.confirmed_read = self.confirmed_read.max(id);
        self.follower_reads.confirmed(id, index);
    }

    /// The leadership, and the offset of its stream up to which all effects are in the log.
    pub fn logged_stream(&self) -> Option<(u64, u64)> {
        match &self.role {
            ServerRole::Leading(leading) => Some((leading.epoch, leading.capture.passed_offset())),
            _ => None,
        }
    }

    pub fn deadline_us(&self) -> u64 {
        let deposed_us = self.deposed.as_ref().map_or(u64::MAX, Deposed::deadline_us);
        self.role
            .deadline_us()
            .min(self.follower_reads.deadline_us())
            .min(self.rollback.deadline_us())
            .min(self.failures.deadline_us())
            .min(deposed_us)
            .min(self.commit_notices.deadline_us())
    }

    /// The leader has named its commit index, and this node's log ends at entry `last` at most.
    pub fn on_leader_commit<W: World>(&mut self, world: &W, commit: Index, last: Index) {
        if self.delivery.starts_behind(commit, last) {
            self.skip_messages(world, commit);
        }
    }

    /// Keeps the messages of the entries up to `index` out of the feed, and disconnects subscribers if they miss any.
    fn skip_messages<W: World>(&mut self, world: &W, index: Index) {
        let ServerRole::Following(Following { feed, .. }) = &mut self.role else { return };
        if self.delivery.skip_through(index) {
            world.bridge().tell_main(ToMain::Heard(vec![Heard::Gap]));
        }
        feed.iter_mut().for_each(|feed| feed.silence_through(self.delivery.given()));
    }

    pub fn on_rollback_frame(&mut self, from: NodeId, frame: RollbackFrame) {
        match frame {
            RollbackFrame::Ask { server, keys } => self.answering.on_ask(from, server, keys),
            RollbackFrame::States { at, states } => self.rollback.on_states(at, states),
            RollbackFrame::Refused { reason } => self.rollback.on_refused(from, &reason),
        }
    }
}

impl Node {
    /// Tells followers of a commit that no further entries have carried to them.
    pub(super) fn pump_commit_notices<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let peers =
            self.raft.progress().filter(|(_, peer)| peer.reachable).map(|(id, peer)| (id, peer.matched));
        let due = self.server.commit_notices.take_due(world.now_us(), self.raft.commit(), peers);
        due.into_iter().try_for_each(|peer| self.step(world, Input::Inform { peer }, &[]))
    }

    /// Tells the main thread of the start and the end of an outage.
    pub(super) fn pump_outage<W: World>(&mut self, world: &W) {
        let LocalServer { role, outage, .. } = &mut self.server;
        let Some(leading) = role.leading() else {
            *outage = Outage::default();
            return;
        };
        let now_us = world.now_us();
        let view = outage::View {
            now_us,
            is_exempt: self.raft.membership().voters.iter().any(|id| self.raft.is_pausing(now_us, *id)),
            committed: self.committed,
            executed: leading.executed,
            uncommitted_bytes: self.raft.bytes_after(self.committed),
            limit_ms: self.settings.disk_stall_limit_ms,
        };
        if outage.look(view) {
            self.tell_whether_writable(world);
        }
    }

    /// Tells the main thread whether its latest leadership, which may be yet to begin, takes writes.
    pub(super) fn tell_whether_writable<W: World>(&self, world: &W) {
        let refuses_writes = self.server.outage.refuses_writes() || self.membership.awaits_second_voter;
        world.bridge().tell_main(ToMain::Outage { epoch: self.server.epochs, refuses_writes });
    }

    /// Stops a witness that was the last voter with a dataset (V5).
    pub(super) fn refuse_last_conversion(&mut self) -> Result<(), Fatal> {
        if !self.server.last_dataset.may_be_clone() {
            return Ok(());
        }
        let others = self.membership.history.latest().0.iter().filter(|(id, _)| **id != self.id);
        let others = others
            .map(|(id, it)| (it.voting, self.peers.metadata_of(*id).map(|metadata| metadata.node_role)));
        let are_current = self.raft.leader().is_some()
            && self.raft.term_at(self.committed) == Some(self.raft.term())
            && self.committed >= self.reports.lag.leader_commit;
        self.server.last_dataset.check(others, are_current)
    }
}

/// How long a server may take to write its crash report, and to be started again.
const RESTART_US: u64 = 60_000_000;
/// The time in which the other followers get the keys that one has got.
const SETTLING_US: u64 = 200_000;
/// No client waits for the answer to this request.
const NOBODY: RequestId = RequestId::MAX;

/// Gives [`Failures`] its view of the node, and carries its effects out.
impl Node {
    pub(crate) fn on_failure_report<W: World>(&mut self, world: &mut W, report: Report) -> Result<(), Fatal> {
        match report {
            // Without a feed the report is about a dataset that is being dropped.
            Report::Executed { .. } if self.server.fed_index().is_none() => Ok(()),
            Report::Executed { through, failures } => {
                self.server.failures.on_executed(through, failures);
                Ok(())
            }
            Report::StatesLogged { epoch, bytes } => {
                let effects = self.server.failures.answering.on_logged(epoch, bytes, world.now_us());
                self.carry_out_for_failures(world, effects)
            }
        }
    }

    /// The last words of a node whose server is crashing at a command of the log (J6).
    pub fn announce_crash<W: World>(&self, world: &mut W) {
        if let Some(leader) = self.raft.leader().filter(|leader| *leader != self.id) {
            world.send(leader, Frame::Failure(FailureFrame::Crashes));
        }
    }

    pub(crate) fn on_failure_frame<W: World>(&mut self, world: &W, from: NodeId, frame: FailureFrame) {
        match frame {
            FailureFrame::Crashes if self.raft.role() == Role::Leader => {
                log::warn!(
                    "node {from} has crashed at a command of the log: this node goes on leading until it is back"
                );
                self.raft.await_restart(world.now_us(), from, RESTART_US)
            }
            // This is what its next process asks for.
            FailureFrame::Snapshot { .. } => self.raft.await_restart(world.now_us(), from, 0),
            _ => {}
        }
        self.server.failures.on_frame(from, frame)
    }

    /// `RAFT.CLUSTER ACKNOWLEDGE`.
    pub(crate) fn on_acknowledge<W: World>(&mut self, world: &mut W, request_id: RequestId, loss: u64) {
        let answer = self.server.failures.acknowledge(loss).map_or_else(Answer::Refused, |()| Answer::Ok);
        self.server.failures.take_notes().iter().for_each(|note| world.note(note));
        self.report_now(world);
        world.bridge().answer(request_id, answer);
    }

    /// Whether the snapshot of entry `index` should replace this node's dataset.
    pub(crate) fn is_renewed_by(&self, index: Index) -> bool {
        self.repair.datasets.wants_snapshot(index) || self.server.failures.wants_snapshot(index)
    }

    /// The payloads of the records that are to be proposed ahead of the server's effects.
    fn take_failure_records(&mut self) -> Vec<Vec<u8>> {
        if self.leadership.handover.holds_clients() {
            return Vec::new();
        }
        let records = self.server.failures.take_records();
        self.server.restarts_stream |= records.contains(&Record::Gap);
        let payloads: Vec<Vec<u8>> = records.iter().map(Record::encode).collect();
        let index = self.raft.last().index + 1;
        payloads.iter().for_each(|payload| self.server.failures.on_entry(index, payload));
        payloads
    }

    pub(crate) fn pump_failures<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        if self.server.failures.is_idle() {
            return Ok(());
        }
        let (abstained, trouble) =
            (self.server.failures.abstains(), self.server.failures.trouble().to_string());
        let (leader, voters) = (self.leader_for_failures(world), self.other_voters(world));
        let (raft, bridge) = (&self.raft, world.bridge());
        let (commit, last, snapshot) = (raft.commit(), raft.last().index, self.snapshots.newest_index());
        let is_current = raft.term_at(commit) == Some(raft.term())
            && (raft.role() == Role::Leader || commit >= self.reports.lag.leader_commit);
        let is_learner = self.membership.history.latest().0.get(&self.id).is_none_or(|member| !member.voting);
        let read = |index| match (index > raft.base().index).then(|| world.read_soon(index)) {
            Some(Ok(Some(entry))) if entry.kind == Kind::Normal => Read::Commands(entry.payload),
            Some(Ok(Some(_))) => Read::Commands(Bytes::new()),
            Some(Ok(None)) => Read::Later,
            Some(Err(_)) | None => Read::Never,
        };
        let effects = self.server.failures.turn(&View {
            now_us: world.now_us(),
            leader,
            voters,
            commit: is_current.then_some(commit),
            last,
            snapshot,
            applied: bridge.applied(),
            is_joining: is_learner && !self.settings.node_role().declines_vote,
            skips: self.settings.skip_failing_commands,
            is_of_another_module: &|name| bridge.touched.is_of_another_module(name),
            bytes_at: &|index| if index > raft.base().index { raft.bytes_at(index) } else { 0 },
            read: &read,
        });
        self.carry_out_for_failures(world, effects)?;
        let may_answer = !self.repair.datasets.differs() && !self.leadership.is_handing_over();
        let view = answering::View {
            now_us: world.now_us(),
            epoch: self.server.epoch().filter(|_| may_answer),
            are_alike: self.are_members_alike(world),
            last,
            snapshot,
        };
        let effects = self.server.failures.answering.turn(&view);
        self.carry_out_for_failures(world, effects)?;
        if self.server.failures.trouble() != trouble {
            let trouble = self.server.failures.trouble().to_string();
            if !trouble.is_empty() {
                log::warn!("{trouble}");
            }
            self.set_trouble(trouble);
        }
        self.reports.touch();
        if self.server.failures.abstains() != abstained { self.abstain(world) } else { Ok(()) }
    }

    fn leader_for_failures<W: World>(&self, world: &W) -> Leader {
        match self.raft.leader() {
            None => Leader::Unknown,
            Some(id) if id == self.id => {
                Leader::ThisNode { term: self.raft.term(), serves: self.server.serves() }
            }
            // A node that abstains never stands, and so never forgets its leader.
            Some(_) if !self.hears_other_leader(world.now_us()) => Leader::Unknown,
            Some(id) if is_of_earlier_release(world, id) => Leader::OfEarlierRelease(id),
            Some(id) => Leader::Other(id),
        }
    }

    fn other_voters<W: World>(&self, world: &mut W) -> Voters {
        let mut found = Voters::Troubled;
        for (&id, _) in self.members().0.iter().filter(|(id, member)| **id != self.id && member.voting) {
            let is_heard = world.peer_report(id).connected && !self.has_failed(id);
            match self.peers.metadata_of(id) {
                Some(metadata) if metadata.node_role.is_witness => {}
                Some(metadata) if is_heard && metadata.trouble.is_empty() && !metadata.abstains => {
                    return Voters::Sound(id);
                }
                Some(_) if is_heard => {}
                _ => found = Voters::Silent,
            }
        }
        found
    }

    /// Whether no member has a server that may misread a dump, or a module that ends at a `RESTORE` which fails.
    fn are_members_alike<W: World>(&self, world: &W) -> bool {
        let known = self.members().0.keys().filter_map(|id| Some((*id, self.peers.metadata_of(*id)?)));
        known
            .filter(|(_, metadata)| !metadata.node_role.is_witness)
            .all(|(id, metadata)| metadata.server == world.server() && !is_of_earlier_release(world, id))
    }

    fn carry_out_for_failures<W: World>(&mut self, world: &mut W, effects: Vec<Effect>) -> Result<(), Fatal> {
        for effect in effects {
            match effect {
                Effect::Send(to, frame) => world.send(to, Frame::Failure(frame)),
                Effect::Renew(to, frame) => world.send(to, Frame::Comparison(frame)),
                Effect::Tell(message) => world.bridge().tell_main(message),
                Effect::Log(record @ Record::Lost(_)) => {
                    let entry = Entry::new(0, 0, Kind::Normal, record.encode().into());
                    self.step(world, Input::Propose { bytes: vec![entry.payload.len() as u32] }, &[entry])?;
                    if self.refused.take().is_some() {
                        self.server.failures.loss_refused();
                    }
                }
                Effect::Log(record @ Record::Mended { .. }) => {
                    // A server may have garbled the command so that it names another key than the one that it wrote.
                    self.repair.datasets.compare_by(world.now_us() + SETTLING_US);
                    self.server.failures.queue(record)
                }
                Effect::Log(record) => self.server.failures.queue(record),
                Effect::Note(note) => world.note(&note),
                Effect::Snapshot => self.snapshots.asked |= !self.snapshots.is_expected(),
                Effect::Offer(to) => self.offer(world, to),
                Effect::CloseGap => {
                    self.set_trouble(String::new());
                    self.on_erase(world, NOBODY);
                    self.backups.want_backup();
                    world.bridge().wake_backups();
                }
                Effect::Reload => self.load_anew(world),
                Effect::StopFeed => self.stop_feed(world),
                Effect::HandOver(to) => self.hand_over_unless_busy(world, to),
            }
        }
        Ok(())
    }

    /// Stops the feed for good: only a restart with other settings, modules or another version can help.
    fn stop_feed<W: World>(&mut self, world: &mut W) {
        let ServerRole::Following(following) = &mut self.server.role else { return };
        following.attempts = Attempts::never();
        (following.feed, following.loading, following.holds) = (None, None, None);
        following.connected = false;
        world.feed_close();
        self.snapshots.feed_replaced();
        self.repair.datasets.feed_replaced();
        self.server.follower_reads.feed_replaced();
    }
}

fn is_of_earlier_release<W: World>(world: &W, id: NodeId) -> bool {
    world.peer_version(id) < kinds::Failure::Keys.since()
}
