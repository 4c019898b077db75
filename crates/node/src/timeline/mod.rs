//! Gives entries a time and a byte offset on which all nodes agree.
//!
//! A leader puts a [`Timestamp`] before the first write of each second. `raftlog-tool` uses the timestamps to find the
//! entry of a given time. With them, any node can also continue the stream of an external replica at the offset that
//! another node has reached.
//!
//! A stock replica knows its place only as a replication id and a byte offset, so the stream must depend on nothing but
//! the log. A replica counts pings too, so the pings of an idle cluster are logged as timestamps as well. A leader that
//! finds no timestamp starts a new stream. So does the first leader after a recovery (`model/records/origin.rs`), and
//! one that logs a gap (`replication/failures/`).
//!
//! The log is read for backups (`backups.rs`), for readers of `RAFT.CHANGES` and `RAFT.WATCH` (`changes.rs`, `front.rs`,
//! `filters.rs`, `key_changes.rs`, `places.rs`), for gateways (`taps.rs`, `writes.rs`), for external replicas
//! (`replicas.rs`) and for forwarded commands (`receipts.rs`, `watches.rs`). Those that look into an entry do so through
//! `studies.rs`. Each of these files decides from a read-only view of the node. This file builds the views, and carries
//! out the effects.

pub(super) mod backups;
pub(super) mod changes;
mod filters;
mod front;
mod key_changes;
pub(super) mod log_hold;
mod log_view;
mod places;
pub(super) mod receipts;
pub mod replicas;
mod studies;
pub(super) mod taps;
pub(super) mod watches;
mod writes;

use crate::frames::Frame;
use crate::{Fatal, Node, World};
use log_view::{LogView, MAX_TIMESTAMP_DISTANCE};
use redisraft_consensus::{Index, NodeId, Position, Role};
use redisraft_model::bridge::backups::BackupRequest;
use redisraft_model::bridge::changes::{Call, Question};
use redisraft_model::bridge::replicas::{Base, Chunk};
use redisraft_model::bridge::{Answer, RequestId, ToMain};
use redisraft_model::effects::sieve::Clue;
use redisraft_model::records::origin;
use redisraft_model::records::timestamp::Timestamp;
use redisraft_model::status::backups::BackupMetadata;
use redisraft_model::status::{MemberStatus, Status};
use redisraft_model::tap;
use redisraft_storage::snapshot::About;
use replicas::{Resume, Stream};

/// The period of timestamps on an idle cluster that needs them. They keep replicas from timing out, like the pings of a
/// stock master, and show that backups lack no write.
const IDLE_PERIOD_MS: u64 = 10_000;

/// Timestamps.
impl Node {
    /// Whether the log must have a recent timestamp even if nothing is written.
    pub(super) fn needs_timestamps(&self) -> bool {
        // Backups cover only times that the log shows, whichever member takes them.
        self.settings.replication_port != 0
            || self.backups.are_on()
            || self.peers_with_backups().next().is_some()
    }

    /// The timestamp that this leader must append next, if one is due. `writes` is true if effects follow it.
    pub(super) fn due_timestamp<W: World>(
        &mut self,
        world: &W,
        writes: bool,
    ) -> Result<Option<Timestamp>, Fatal> {
        let last = self.raft.last().index;
        let is_idle = self.raft.commit() == last && !self.leadership.handover.holds_clients();
        if !(writes || is_idle && self.needs_timestamps()) {
            return Ok(None);
        }
        let (Some(time_ms), Some(_)) = (world.wall_clock_ms(), self.server.epoch()) else {
            return Ok(None);
        };
        let is_recent = |(index, previous): (Index, Timestamp)| match writes {
            true => previous.time_ms / 1000 == time_ms / 1000 && last - index < MAX_TIMESTAMP_DISTANCE,
            false => previous.time_ms.abs_diff(time_ms) < IDLE_PERIOD_MS,
        };
        let previous = match self.server.timestamp() {
            _ if std::mem::take(&mut self.server.restarts_stream) => None,
            Some(own) if is_recent(own) => return Ok(None),
            Some(own) => Some(own).filter(|(index, _)| *index >= self.raft.base().index),
            None => self
                .timestamp_up_to(world, last)?
                .filter(|(_, found)| origin::is_own(&self.secret, found.origin)),
        };
        // A new origin costs each external replica a full resync at its next connection.
        let (origin, offset) = previous.map_or((origin::at(&self.secret, last), 0), |(index, previous)| {
            (previous.origin, previous.offset + self.raft.bytes_after(index))
        });
        let timestamp = Timestamp { time_ms, origin, offset: offset + Timestamp::BYTES as u64 };
        self.server.set_timestamp(last + 1, timestamp);
        Ok(Some(timestamp))
    }

    /// The last timestamp at or shortly before entry `through`, with its index.
    pub(super) fn timestamp_up_to<W: World>(
        &self,
        world: &W,
        through: Index,
    ) -> Result<Option<(Index, Timestamp)>, Fatal> {
        LogView::new(&self.raft, world).timestamp_up_to(through)
    }
}

/// Backups.
impl Node {
    pub(super) fn pump_backups<W: World>(&mut self, world: &mut W) {
        if self.backups.are_on() || !self.settings.backup_dir.is_empty() {
            let effects = self.backups.turn(&self.settings, world.now_us());
            self.carry_out_for_backups(world, effects);
        }
    }

    pub(super) fn pump_backup_entries<W: World>(&mut self, world: &W) -> Result<(), Fatal> {
        self.backups.give_entries(&LogView::new(&self.raft, world))
    }

    /// `RAFT.BACKUP NOW`.
    pub(super) fn on_back_up<W: World>(&mut self, world: &mut W, request_id: RequestId) {
        self.pump_backups(world);
        let effect = self.backups.on_request(request_id, self.server.is_to_follow());
        self.carry_out_for_backups(world, vec![effect]);
    }

    /// Answers the waiting requests for a backup. Call it before the server's role changes.
    pub(super) fn give_up_backups<W: World>(&mut self, world: &mut W) {
        let effects = self.backups.before_role_change();
        self.carry_out_for_backups(world, effects);
    }

    /// A reply that finds no receiver is dropped: the thread has ended.
    pub fn on_backup_request<W: World>(
        &mut self,
        world: &mut W,
        request: BackupRequest,
    ) -> Result<(), Fatal> {
        self.pump_backups(world);
        if !self.backups.are_on() {
            return Ok(());
        }
        match request {
            BackupRequest::Look(report, reply) => {
                let place = self.backups.place(&self.cluster_id, &self.secret, self.id);
                let effects = self.backups.on_look(report, &place, &self.settings, world.now_us());
                self.carry_out_for_backups(world, effects);
                let view = backups::View {
                    place,
                    settings: &self.settings,
                    raft: &self.raft,
                    current: self.current_index(),
                    is_leader_exempt: self
                        .raft
                        .leader()
                        .is_some_and(|id| self.raft.is_pausing(world.now_us(), id)),
                    next_snapshot_bytes: self.snapshots.needed_bytes(world.now_us()),
                    is_clone: self.clones.is_clone(),
                    is_stalled: self.is_stalled(),
                    cannot_snapshot: self.cannot_snapshot(world),
                    peers: self.peers_with_backups().collect(),
                };
                drop(reply.send(self.backups.view_for_thread(view)));
            }
            BackupRequest::Entries(wanted, reply) => {
                self.backups.on_entries_wanted(wanted, reply, world.now_us());
                self.pump_backup_entries(world)?;
            }
            BackupRequest::Snapshot(wanted, reply) => {
                if let Some(base) = self.base_for_replica(world, wanted)? {
                    drop(reply.send(base));
                }
            }
        }
        Ok(())
    }

    fn peers_with_backups(&self) -> impl Iterator<Item = (NodeId, &BackupMetadata)> {
        let known =
            self.members().0.keys().filter_map(|id| Some((*id, &self.peers.metadata_of(*id)?.backup)));
        known.filter(|(id, metadata)| metadata.interval_secs != 0 && !self.has_failed(*id))
    }

    fn carry_out_for_backups<W: World>(&mut self, world: &mut W, effects: Vec<backups::Effect>) {
        for effect in effects {
            match effect {
                backups::Effect::Answer(request_id, answer) => world.bridge().answer(request_id, answer),
                backups::Effect::WakeThread => world.bridge().wake_backups(),
                backups::Effect::StatusChanged => self.reports.touch(),
                backups::Effect::Publish => self.report_now(world),
            }
        }
    }
}

/// Holds and releases the log for restore points.
impl Node {
    pub(super) fn on_hold_log<W: World>(&mut self, world: &W, request_id: RequestId, time_us: u64) {
        let answer = self.log_hold.on_hold(time_us, self.end_as_leader(), world.now_us());
        world.bridge().answer(request_id, answer);
    }

    pub(super) fn on_release_log<W: World>(&mut self, world: &W, request_id: RequestId) {
        let Some(end) = self.end_as_leader() else {
            return world.bridge().answer(request_id, Answer::NoLeader);
        };
        let read = self.want_read_index();
        self.log_hold.on_release(request_id, end, read, world.now_us());
    }

    pub(super) fn pump_log_hold<W: World>(&mut self, world: &W) {
        let view = log_hold::View {
            end: self.end_as_leader(),
            commit: self.raft.commit(),
            is_confirmed: &|read| self.server.follower_reads.index_for(read).is_some(),
        };
        for (request_id, answer) in self.log_hold.turn(&view) {
            world.bridge().answer(request_id, answer);
        }
    }

    fn end_as_leader(&self) -> Option<Position> {
        let end = Position { term: self.raft.term(), index: self.raft.last().index };
        (self.raft.role() == Role::Leader).then_some(end)
    }
}

/// Readers of `RAFT.CHANGES` and `RAFT.WATCH`.
impl Node {
    pub(super) fn on_reader<W: World>(&mut self, world: &W, call: Call, question: Question) {
        let request = self.want_read_index();
        self.readers.on_call(call, question, request, self.committed, world.now_us());
    }

    pub(super) fn pump_readers<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        if !self.readers.has_work() {
            return Ok(());
        }
        let view = changes::View {
            log: LogView::new(&self.raft, &*world),
            now_us: world.now_us(),
            committed: self.committed,
            hears_leader: self.current_index().is_some(),
            has_users: self.sharing.ledger.is_applied(),
            index_for: &|request| self.server.follower_reads.index_for(request),
            leader_wait_ms: self.settings.leader_wait_ms,
            cluster_id: &self.cluster_id,
            secret: &self.secret,
        };
        for (call, outcome) in self.readers.turn(&view)? {
            world.bridge().tell_main(ToMain::Changes(call, outcome));
        }
        let leader = self.raft.leader();
        let clues = self.readers.take_untold(leader.map(|id| (self.raft.term(), id)));
        if let Some(leader) = leader.filter(|_| !clues.is_empty()) {
            tell_clues(world, (leader != self.id).then_some(leader), clues);
        }
        Ok(())
    }
}

/// Tells the server of `leader`, or else this node's own, what watchers look for.
pub(super) fn tell_clues<W: World>(world: &mut W, leader: Option<NodeId>, clues: Vec<Clue>) {
    match leader {
        Some(leader) => world.send(leader, Frame::Watched(clues)),
        None => world.bridge().tell_main(ToMain::Watched(clues)),
    }
}

/// Gateways.
impl Node {
    pub(super) fn on_tap<W: World>(&mut self, world: &W, call: Call, question: tap::Question) {
        let want_index = || self.server.follower_reads.want_index();
        self.taps.on_call((call, question), &self.secret, world.now_us(), want_index);
    }

    pub(super) fn pump_taps<W: World>(&mut self, world: &W) -> Result<(), Fatal> {
        if self.taps.is_empty() {
            return Ok(());
        }
        let Node { settings, secret, sharing, .. } = self;
        self.taps.look(world.bridge().status(), |status: &Status| {
            let leader = status.leader().map(|leader| tap::Leader {
                term: status.term,
                id: leader.id,
                address: leader.addr.clone(),
            });
            let member = |it: &MemberStatus| tap::Member {
                id: it.id,
                address: it.addr.clone(),
                has_failed: it.failed,
                is_suitable: !it.node_role.is_witness,
            };
            let keeps_up = status.log.lag_ms.is_some_and(|lag_ms| lag_ms <= settings.election_timeout_ms);
            tap::Outline {
                cluster_id: status.cluster_id.clone(),
                history: origin::history(secret),
                cluster_name: settings.cluster_name.clone(),
                id: status.node_id,
                is_fit: keeps_up
                    && !status.handover.stalled
                    && !status.comparison.differs
                    && !status.is_clone
                    && status.log.first_corrupt_entry.is_empty(),
                takes_commands: settings.follower_proxy || settings.witness,
                has_older_member: false,
                leader,
                members: status.members.iter().map(member).collect(),
            }
        });
        let view = taps::View {
            log: LogView::new(&self.raft, world),
            now_us: world.now_us(),
            committed: self.committed,
            users: sharing.ledger.is_applied().then(|| sharing.ledger.committed()),
            users_since: &|version| sharing.ledger.committed_since(version),
            index_for: &|request| self.server.follower_reads.index_for(request),
            secret,
        };
        self.taps.turn(&view)
    }
}

/// Forwarded commands.
impl Node {
    pub(super) fn pump_receipts<W: World>(&mut self, world: &W) -> Result<(), Fatal> {
        let (log, bridge) = (LogView::new(&self.raft, world), world.bridge());
        bridge.receipts.set_committed(self.raft.commit());
        let logged = self.receipts.turn(&log, bridge.receipts.are_awaited())?;
        if !logged.is_empty() {
            bridge.tell_logged(logged);
        }
        for (request_id, answer) in self.watches.turn(&log, self.server.logged_stream())? {
            bridge.answer(request_id, answer);
        }
        Ok(())
    }
}

/// External replicas, for which `node/runtime/replicas.rs` asks.
impl Node {
    fn stream<'a, W: World>(&'a self, world: &'a W) -> Stream<'a, W> {
        Stream { log: LogView::new(&self.raft, world), cluster_id: &self.cluster_id }
    }

    /// The replication id, and the offset at the end of the committed entry `index`.
    pub fn stream_position<W: World>(&self, world: &W, index: Index) -> Result<Option<(String, u64)>, Fatal> {
        self.stream(world).position(index)
    }

    /// Finds the byte after `offset` of stream `replid`.
    pub fn resume_replica<W: World>(&self, world: &W, replid: &str, offset: u64) -> Result<Resume, Fatal> {
        self.stream(world).resume(replid, offset)
    }

    /// The stream from entry `from` on.
    pub fn chunk_for_replica<W: World>(&self, world: &W, from: Index) -> Result<Chunk, Fatal> {
        self.stream(world).chunk(from, self.sharing.ledger.is_applied())
    }

    /// The newest snapshot, if it holds entry `wanted`. Otherwise one is made as soon as the server has that entry.
    pub fn base_for_replica<W: World>(
        &mut self,
        world: &mut W,
        wanted: Index,
    ) -> Result<Option<Base>, Fatal> {
        if !self.sharing.ledger.is_applied() {
            return Ok(None); // N13
        }
        let is_usable = |about: &&About| {
            self.snapshots.is_loadable && (wanted..=self.raft.commit()).contains(&about.id.index)
        };
        let Some(about) = self.snapshots.to_offer().filter(is_usable).cloned() else {
            let has_rested = world.now_us() >= self.snapshots.rests_until_us && !self.snapshots.is_making();
            self.snapshots.asked |= has_rested && self.server.dataset_holds(wanted);
            return Ok(None);
        };
        // A log without timestamps gives a stream that no node can continue.
        let (replid, offset) =
            self.stream_position(world, about.id.index)?.unwrap_or_else(|| (world.fresh_replid(), 0));
        let time_ms = self.stream(world).time_ms(about.id.index, about.id.term)?;
        Ok(Some(Base { about, replid, offset, time_ms }))
    }

    /// Sets the last entry that each replica has. The log keeps the later ones as it does for a slow follower.
    pub fn keep_log_for_replicas(&mut self, sent: impl Iterator<Item = Index>) {
        self.snapshots.sent_to_replicas.clear();
        self.snapshots.sent_to_replicas.extend(sent);
    }

    /// The last entry that a copy begun now must hold, or `None` if this node cannot know it, because it hears no leader.
    pub fn current_index(&self) -> Option<Index> {
        let is_heard = self.raft.leader().is_some() && !self.peers.leader_is_silent();
        is_heard.then(|| self.raft.last().index.max(self.reports.lag.leader_commit))
    }

    /// Asks the leader for an index that covers all answered writes. Returns the number for [`Node::read_index`].
    pub(crate) fn want_read_index(&mut self) -> u64 {
        self.server.follower_reads.want_index()
    }

    pub(crate) fn read_index(&self, request: u64) -> Option<Index> {
        self.server.follower_reads.index_for(request)
    }

    pub fn is_stalled(&self) -> bool {
        self.leadership.watchdog.stalls().any() || self.server.outage.refuses_writes()
    }

    /// Whether a wait for a snapshot would have no end in sight.
    pub fn cannot_snapshot<W: World>(&self, world: &W) -> bool {
        self.snapshots.keep_failing(world.now_us())
            || !self.server.trouble.is_empty()
            || self.repair.datasets.differs()
    }
}
