//! Makes snapshots. It decides when a snapshot is due, which log entry a dump belongs to, and whether the dump is kept.
//!
//! ```text
//!   follower: feed  .. entry 900, APPLIED 900, SNAPSHOT 7 ..      the server forks when it runs it: entry 900
//!   leader:   Snapshot 7 -> BEFORE_SLEEP: fork, MARK 4 31 7       the stream up to the mark is entry 901: when it is
//!                                                                 committed, the dump is that of entry 901
//!   Asked ---- forked, position known ----> Saving ---- the file is there, its entry committed and durable ----.
//!     |                                       |                                                                |
//!     `------- failed: pause, again ----------+---- position truncated, leadership lost before it was known    v
//!                                             `---> the file is thrown away                                 Keeping
//!                                                                        newest; the log is purged  <-----------'
//! ```
//!
//! * N7 A dump is kept as the snapshot of an entry only when that entry, with the same term, is committed and durable
//!   here.
//! * N8 Only entries that a durable snapshot covers are purged, and only after the server's loader has read that
//!   snapshot. `unloadable.rs` says what happens if it cannot.
//!
//! Only one snapshot is made at a time, and none while one is received or loaded. `compaction.rs` says when a snapshot
//! is due and what is purged, and `node/forks/` when it is this node's turn to fork. The dump's own checksum is
//! verified while the store computes the snapshot's checksum, because a damaged dump must neither be sent to peers nor
//! cause the log to be purged.
//!
//! All dumps of a node have the same name. No dump therefore begins while the store has yet to discard an earlier dump:
//! on a slow disk, that job would remove the new file.

mod compaction;
mod erasing;
mod exchange;
mod fetching;
mod growth;
mod unloadable;
mod window;

use crate::frames::{ComparisonFrame, Frame};
use crate::{Fatal, Node, World};
use bytes::Bytes;
use erasing::Erasing;
use exchange::SnapshotTransfers;
use fetching::Fetching;
use growth::Growth;
use redisraft_consensus::{Index, NodeId, PeerProgress, Position, Role};
use redisraft_model::bridge::{Answer, RequestId, ToMain};
use redisraft_model::status::SnapshotStatus;
use redisraft_storage::snapshot::{About, Done, Draft, Id, Job, PastLoads, SnapshotError};
use std::path::{Path, PathBuf};
use unloadable::Unloadable;

/// No snapshot starts while an entry of this size is being fed or committed, or for `LONG_REST_US` afterwards,
/// because the server's allocator returns freed memory only after ten seconds. The whole wait is at most
/// `LONG_TIMEOUT_US`.
const LONG_BYTES: u64 = 64 << 20;
const LONG_REST_US: u64 = 12_000_000;
const LONG_TIMEOUT_US: u64 = 60_000_000;
/// The first and the longest pause after a failed snapshot.
const RETRY_PAUSE_US: u64 = 1_000_000;
const MAX_RETRY_PAUSE_US: u64 = 60_000_000;
/// The rest after a snapshot, as a multiple of the time that it took.
const RESTS: u64 = 3;
/// The approximate size of an entry in the log without its payload.
const ENTRY_OVERHEAD_BYTES: u64 = 40;

/// Name of a dump in the server's directory, which several servers may share.
pub fn dump_name(cluster_id: &str, id: NodeId) -> String {
    format!("raft-{cluster_id}-{id}.rdb")
}

/// A snapshot that is being made.
struct Making {
    attempt: u64,
    started_us: u64,
    /// The server has forked.
    forked: bool,
    /// The last entry in the dump. A leader learns it from the mark in the stream.
    position: Option<Position>,
    /// The dump, once the server has finished it.
    file: Option<PathBuf>,
    /// The dump will be removed as soon as it is finished.
    abandoned: bool,
    /// The dump has been handed to the store.
    keeping: bool,
}

pub(super) struct Snapshots {
    /// The newest snapshot that is durable, together with its sidecar.
    pub newest: Option<About>,
    pub transfers: SnapshotTransfers,
    pub unloadable: Unloadable,
    /// The server's loader has read the newest snapshot. For one that an earlier process has left, that is the first load.
    pub is_loadable: bool,
    /// The server was sent a whole snapshot, and has not shown yet that it has loaded that.
    pub is_load_unconfirmed: bool,
    /// The server's trouble, as `unloadable` has last set it.
    trouble: Option<String>,
    fetching: Fetching,
    erasing: Erasing,
    growth: Growth,
    making: Option<Making>,
    /// A dump that the server finished after the node had given up its snapshot. All dumps have the same name, so this
    /// file is removed only while no other snapshot is being made.
    stale_dump: Option<PathBuf>,
    /// The number of forks requested in this process, for dumps and digests.
    attempts: u64,
    retry_at_us: u64,
    /// When the wait for long entries began, and when the last one was seen.
    long_us: Option<(u64, u64)>,
    /// A snapshot is wanted, and waits for `retry_at_us`.
    put_off: bool,
    retry_pause_us: u64,
    /// The waiting requests, each with the commit index that its snapshot must cover.
    waiting: Vec<(RequestId, Index)>,
    /// A snapshot is wanted, and has not been started yet.
    pub asked: bool,
    /// When to try again to purge the entries that the newest snapshot covers.
    purge_again_us: Option<u64>,
    /// The newest snapshot is damaged. It is not offered, and is replaced as soon as another entry is committed.
    is_damaged: bool,
    /// The commit index, and since when it has not moved.
    standstill: (Index, u64),
    /// Until then the log's length triggers a snapshot only at the higher limit of `is_log_long`.
    pub rests_until_us: u64,
    /// Bytes that the log has grown by since the newest snapshot.
    bytes_since: u64,
    /// The last entry that each external replica has been sent.
    pub sent_to_replicas: Vec<Index>,
    created: u64,
    pub received: u64,
    took_us: Option<u64>,
}

impl Snapshots {
    pub fn new(newest: Option<About>) -> Snapshots {
        Snapshots {
            newest,
            transfers: SnapshotTransfers::default(),
            unloadable: Unloadable::default(),
            is_loadable: false,
            is_load_unconfirmed: false,
            trouble: None,
            fetching: Fetching::default(),
            erasing: Erasing::default(),
            growth: Growth::new(),
            making: None,
            stale_dump: None,
            attempts: 0,
            retry_at_us: 0,
            long_us: None,
            put_off: false,
            retry_pause_us: RETRY_PAUSE_US,
            waiting: Vec::new(),
            asked: false,
            purge_again_us: None,
            is_damaged: false,
            standstill: (0, 0),
            rests_until_us: 0,
            bytes_since: 0,
            sent_to_replicas: Vec::new(),
            created: 0,
            received: 0,
            took_us: None,
        }
    }

    /// The snapshot that may be offered to peers.
    pub fn to_offer(&self) -> Option<&About> {
        self.newest.as_ref().filter(|_| !self.is_damaged && !self.unloadable.holds_load())
    }

    pub fn newest_index(&self) -> Index {
        self.newest.as_ref().map_or(0, |about| about.id.index)
    }

    fn newest_bytes(&self) -> u64 {
        self.newest.as_ref().map_or(0, |about| about.id.bytes)
    }

    /// The server has loaded the newest snapshot, or a witness has verified it. Schedules a purge, which the previous
    /// process may not have got to.
    pub fn loaded(&mut self) {
        self.is_loadable = true;
        self.unloadable.on_loaded();
        self.purge_again_us = self.purge_again_us.or(Some(0));
    }

    /// Allocates the attempt number of the next fork.
    pub fn next_attempt(&mut self) -> u64 {
        self.attempts += 1;
        self.attempts
    }

    /// The server writes a dump, or is about to.
    pub fn is_making(&self) -> bool {
        self.making.is_some()
    }

    /// The server has been told to fork for a dump, and has not finished it.
    pub fn has_child(&self) -> bool {
        self.making.as_ref().is_some_and(|making| making.file.is_none())
    }

    /// Whether the last three attempts have failed, and the next one has not begun.
    pub fn keep_failing(&self, now_us: u64) -> bool {
        now_us < self.retry_at_us && self.retry_pause_us >= 8 * RETRY_PAUSE_US
    }

    /// The free disk space that the next snapshot needs. Returns 0 while the disk may already hold two snapshots, so
    /// that the second is not counted twice.
    pub fn needed_bytes(&self, now_us: u64) -> u64 {
        if self.is_making() || self.transfers.is_installing() || self.growth.is_freeing(now_us) {
            return 0;
        }
        // If attempts keep failing, the dataset may have grown, in the worst case by all the bytes that were written.
        self.newest_bytes() + if self.keep_failing(now_us) { self.growth.written_bytes() } else { 0 }
    }

    /// Whether a snapshot is already wanted or in progress.
    pub fn is_expected(&self) -> bool {
        self.asked || self.making.is_some()
    }

    /// An entry was appended to the log.
    pub fn grew(&mut self, payload_bytes: usize) {
        self.bytes_since += payload_bytes as u64 + ENTRY_OVERHEAD_BYTES;
        self.growth.appended(payload_bytes as u64);
    }

    /// Takes a finished dump of an earlier process, which holds the entries up to `position`, as if this one had made it.
    pub fn adopt_dump(&mut self, position: Position, file: PathBuf, now_us: u64) {
        self.making = Some(Making {
            attempt: self.next_attempt(),
            started_us: now_us,
            forked: true,
            position: Some(position),
            file: Some(file),
            abandoned: false,
            keeping: false,
        });
    }

    /// Marks the dump in progress as unusable.
    pub fn abandon(&mut self) {
        if let Some(making) = self.making.as_mut().filter(|making| !making.keeping) {
            making.abandoned = true;
        }
    }

    /// The log lost `from` and all after it.
    pub fn truncated(&mut self, from: Index) {
        if self.making.as_ref().and_then(|making| making.position).is_some_and(|at| at.index >= from) {
            self.abandon();
        }
    }

    /// Abandons a dump whose mark was not read before leadership ended, because its entry is unknown.
    pub fn leadership_lost(&mut self) {
        if self.making.as_ref().is_some_and(|making| making.position.is_none()) {
            self.abandon();
        }
    }

    /// Forgets an attempt whose command the server did not reach in the old feed.
    pub fn feed_replaced(&mut self) {
        if self.making.as_ref().is_some_and(|making| making.position.is_some() && !making.forked) {
            self.making = None;
        }
    }

    /// When the next postponed attempt, purge or offer is due.
    pub fn deadline_us(&self) -> u64 {
        let retry_at_us = if self.put_off { self.retry_at_us } else { u64::MAX };
        let purge_us = self.purge_again_us.unwrap_or(u64::MAX).min(self.erasing.deadline_us());
        retry_at_us.min(purge_us).min(self.transfers.deadline_us())
    }

    pub fn status(&self, now_us: u64) -> SnapshotStatus {
        let newest = self.newest.as_ref();
        SnapshotStatus {
            filename: newest.map_or(String::new(), About::file_name),
            last_index: newest.map(|about| about.id.index),
            last_term: newest.map(|about| about.id.term),
            size_bytes: newest.map(|about| about.id.bytes),
            time_secs: self.took_us.map(|us| us / 1_000_000),
            created: self.created,
            received: self.received,
            in_progress: self.making.is_some(),
            wanted_secs: self.fetching.wanted_secs(now_us),
            written_bytes: self.growth.written_bytes(),
            due_bytes: self.growth.due_bytes(),
        }
    }

    /// Answers all waiting requests before the server's role changes, which would drop blocked clients without a
    /// reply.
    pub(super) fn answer_before_role_change<W: World>(&mut self, world: &mut W) {
        let text = "this node does not lead any more, and may still be making the snapshot: ask again";
        self.answer_waiting(world, Index::MAX, Answer::Refused(text.to_string()));
        self.finish_erasure(world, erasing::refusal("this node does not lead any more: ask again"));
    }

    fn finish_erasure<W: World>(&mut self, world: &mut W, answer: Answer) {
        for request_id in self.erasing.finish() {
            world.bridge().answer(request_id, answer.clone());
        }
    }

    /// Answers the requests that a snapshot of entry `through` satisfies. The others wait for the next snapshot.
    fn answer_waiting<W: World>(&mut self, world: &mut W, through: Index, answer: Answer) {
        self.waiting.retain(|(request_id, committed)| {
            let is_answered = *committed <= through;
            if is_answered {
                world.bridge().answer(*request_id, answer.clone());
            }
            !is_answered
        });
    }

    pub fn on_snapshot_forked(&mut self, attempt: u64) {
        if let Some(making) = self.making.as_mut().filter(|making| making.attempt == attempt) {
            making.forked = true;
        }
    }

    /// The server has written the dump.
    pub fn on_snapshot_saved(&mut self, attempt: u64, file: PathBuf) {
        match self.making.as_mut().filter(|making| making.attempt == attempt) {
            Some(making) => making.file = Some(file),
            None => self.stale_dump = Some(file),
        }
    }

    fn snapshot_checked(&mut self, id: Id, result: Result<(), SnapshotError>) {
        let is_newest = self.newest.as_ref().is_some_and(|about| about.id == id);
        if let Err(error) = result
            && is_newest
        {
            log::error!("{}. It is no longer sent to peers: this node replaces it", error.finding());
            self.is_damaged = true;
        }
    }
}

impl Node {
    /// `RAFT.DEBUG COMPACT`. With `wait`, the answer comes when a snapshot covers everything committed by now. One
    /// that is already in progress may not.
    pub fn on_compact<W: World>(&mut self, world: &mut W, request_id: RequestId, wait: bool) {
        if let Some(reason) = self.compaction_blocker(wait) {
            return world.bridge().answer(request_id, Answer::Refused(reason));
        }
        self.snapshots.asked = true;
        self.snapshots.growth.shrink();
        self.snapshots.retry_at_us = 0;
        match wait {
            true => self.snapshots.waiting.push((request_id, self.raft.commit())),
            false => world.bridge().answer(request_id, Answer::Ok),
        }
    }

    /// `RAFT.DEBUG COMPACT ERASE`.
    pub fn on_erase<W: World>(&mut self, world: &mut W, request_id: RequestId) {
        if let Some(reason) = self.compaction_blocker(true) {
            return world.bridge().answer(request_id, Answer::Refused(reason));
        }
        self.snapshots.growth.shrink();
        let read = self.want_read_index();
        self.snapshots.erasing.on_request(request_id, read, world.now_us());
        self.snapshots.retry_at_us = 0;
    }

    /// Why no snapshot can be asked for now. `wait`: a client would wait for it.
    fn compaction_blocker(&self, wait: bool) -> Option<String> {
        if wait && self.server.is_to_follow() {
            let text =
                "no snapshot can be made before this node follows the leader again: ask again in a moment";
            return Some(text.to_string());
        }
        Some(self.server.trouble.clone()).filter(|trouble| !trouble.is_empty())
    }

    fn pump_erasure<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        if !self.snapshots.erasing.is_under_way() {
            return Ok(());
        }
        let (raft, reads) = (&self.raft, &self.server.follower_reads);
        let view = erasing::View {
            read_index: &|read| reads.index_for(read),
            holds: &|end| end.index < raft.base().index || raft.term_at(end.index) == Some(end.term),
            settled: self.committed.min(raft.durable()),
            base: raft.base().index,
            snapshot: self.snapshots.newest_index(),
            log: world.erasure(),
            now_us: world.now_us(),
        };
        match self.snapshots.erasing.turn(&view) {
            Some(erasing::Effect::EndSegment) => world.begin_erasure(),
            Some(erasing::Effect::Snapshot) => {
                self.snapshots.asked |= !self.snapshots.is_making() && !self.snapshots.fetching.is_waiting()
            }
            Some(erasing::Effect::Purge(through)) => self.purge_erased(world, through)?,
            Some(erasing::Effect::Finish(answer)) => {
                self.report_now(world); // INFO must be current before the answer
                self.snapshots.finish_erasure(world, answer);
            }
            None => {}
        }
        Ok(())
    }

    /// To be called before the first turn, with what the store knows of earlier processes.
    pub fn resume_loads<W: World>(&mut self, world: &W, past: PastLoads) {
        let newest = self.snapshots.newest_index();
        self.snapshots.unloadable.start(past, newest, world.now_us());
        self.show_unloadable();
    }

    /// Asks the leader for a snapshot in place of one that the server cannot load.
    fn pump_unloadable<W: World>(&mut self, world: &mut W) {
        if self.snapshots.unloadable.is_active() {
            let is_fit = |id: &NodeId| self.peers.metadata_of(*id).is_none_or(|it| it.trouble.is_empty());
            let helper = self.raft.leader().filter(|leader| *leader != self.id).filter(is_fit);
            let view = unloadable::View {
                now_us: world.now_us(),
                has_helper: helper.is_some(),
                is_only_member: self.members().0.len() == 1,
                is_receiving: self.snapshots.transfers.is_installing(),
                committed: if self.is_renewed_by(Index::MAX) { 0 } else { self.committed },
            };
            if let Some((leader, through)) = helper.zip(self.snapshots.unloadable.turn(&view)) {
                world.send(leader, Frame::Comparison(ComparisonFrame::Renew { through }));
            }
        }
        self.show_unloadable();
    }

    /// Makes a snapshot that does not load the server's trouble, unless that has another cause.
    fn show_unloadable(&mut self) {
        let trouble = self.snapshots.unloadable.trouble();
        let shown = self.snapshots.trouble.as_deref().unwrap_or_default();
        let is_free = self.server.trouble.is_empty() || self.server.trouble == shown;
        if is_free && self.server.trouble != trouble.as_deref().unwrap_or_default() {
            self.set_trouble(trouble.clone().unwrap_or_default());
            self.snapshots.trouble = trouble;
        }
    }

    /// Retries a postponed purge, starts a snapshot that is due, and hands a finished dump to the store.
    pub(super) fn pump_snapshots<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        self.review_growth(world);
        self.pump_unloadable(world);
        self.pump_erasure(world)?;
        if self.snapshots.purge_again_us.is_some_and(|at| world.now_us() >= at) {
            self.compact_log(world)?;
        }
        if let Some(file) = self.snapshots.stale_dump.take_if(|_| self.snapshots.making.is_none()) {
            world.snapshot(Job::Discard { file });
        }
        if self.settings.witness {
            self.note_standstill(world.now_us());
            self.pump_fetching(world);
            return Ok(());
        }
        // The snapshot in progress may be enough, so the need is assessed only after it.
        if self.snapshots.making.is_none() {
            self.snapshots.asked |= self.is_snapshot_due(world.now_us());
        }
        self.make_room_for_another(world)?;
        self.snapshots.put_off = false;
        self.note_standstill(world.now_us());
        // The snapshot being received may be complete on disk already, and an older dump must not replace it.
        if self.snapshots.transfers.is_installing() {
            return Ok(());
        }
        let now_us = world.now_us();
        if self.snapshots.making.is_some() {
            self.keep_dump(world);
        } else if self.snapshots.asked && !world.is_discarding() && !self.waits_for_long_entry(now_us) {
            match now_us >= self.snapshots.retry_at_us {
                true => self.begin_snapshot(world, now_us),
                false => self.snapshots.put_off = true,
            }
        }
        Ok(())
    }

    fn note_standstill(&mut self, now_us: u64) {
        if self.committed != self.snapshots.standstill.0 || self.raft.role() != Role::Leader {
            self.snapshots.standstill = (self.committed, now_us);
        }
    }

    /// Whether a long entry postpones the snapshot. A fork blocks all threads for about 0.1 s per gigabyte, a server
    /// holds several copies of a fresh long entry, and the snapshot would not even cover it. There is no wait while
    /// the disk is stalled, because the snapshot may free space.
    fn waits_for_long_entry(&mut self, now_us: u64) -> bool {
        let held = self.server.fed_index().unwrap_or(self.committed);
        let next_bytes = self.raft.bytes_after(held) - self.raft.bytes_after(held + 1);
        if self.leadership.watchdog.stalls().disk || self.server.outage.refuses_writes() {
            self.snapshots.long_us = None;
        } else if next_bytes >= LONG_BYTES {
            self.snapshots.long_us.get_or_insert((now_us, now_us)).1 = now_us;
        }
        let waits =
            |(since_us, last_us)| now_us - last_us < LONG_REST_US && now_us - since_us < LONG_TIMEOUT_US;
        let result = self.snapshots.long_us.is_some_and(waits);
        if !result {
            self.snapshots.long_us = None;
        }
        result
    }

    /// Whether there is a reason for another snapshot, asked for or not.
    fn is_snapshot_due(&self, now_us: u64) -> bool {
        let Snapshots { bytes_since, is_damaged, waiting, .. } = &self.snapshots;
        self.is_log_long(*bytes_since, now_us)
            || (*is_damaged && self.committed > self.snapshots.newest_index())
            || !waiting.is_empty()
            || self.snapshots.unloadable.is_dump_due(self.committed)
    }

    /// Whether a snapshot must not wait for its turn. The disk may be full, the growing log would soon leave no room for
    /// the dump, or this node has no snapshot to start from or to send.
    pub(super) fn is_snapshot_urgent<W: World>(&self, world: &W) -> bool {
        let bytes = self.snapshots.newest.as_ref().map_or(0, |about| about.id.bytes);
        self.has_full_disk(world)
            || self.leadership.watchdog.stalls().disk
            || world.bridge().disk_free_bytes().is_some_and(|free| free < bytes + bytes / 4)
            || self.snapshots.is_damaged
    }

    /// Appends the membership again on an idle cluster, because only a snapshot of a later entry can replace a
    /// damaged one.
    fn make_room_for_another<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let holds_all = self.raft.last().index == self.snapshots.newest_index();
        if !self.snapshots.is_damaged || !holds_all || self.raft.role() != Role::Leader {
            return Ok(());
        }
        if !self.snapshots.waiting.is_empty() || self.raft.progress().any(|(_, peer)| peer.needs_snapshot) {
            let members = self.members().clone();
            self.propose_members(world, &members)?;
        }
        Ok(())
    }

    /// Whether this leader cannot commit because voters need a snapshot and its own is damaged.
    pub(super) fn is_stuck(&self, now_us: u64) -> bool {
        let waits = |peer: &PeerProgress| peer.needs_snapshot && !peer.learner;
        let since_us = self.snapshots.standstill.1;
        self.snapshots.is_damaged
            && self.raft.role() == Role::Leader
            && self.committed < self.raft.last().index
            && now_us.saturating_sub(since_us) >= self.settings.server_timeout_us()
            && self.raft.progress().any(|(_, peer)| waits(&peer))
    }

    fn begin_snapshot<W: World>(&mut self, world: &mut W, now_us: u64) {
        if self.repair.datasets.differs() {
            return; // no snapshot of a wrong dataset
        }
        let attempt = self.snapshots.attempts + 1;
        let newest = self.snapshots.newest_index();
        let leads = self.raft.role() == Role::Leader;
        let position = if let Some(epoch) = self.server.epoch() {
            if self.raft.last().index <= newest {
                return self.nothing_to_do(world, newest);
            }
            if !self.may_fork(world) {
                return;
            }
            let file = dump_name(&self.cluster_id, self.id);
            world.bridge().tell_main(ToMain::Snapshot { epoch, attempt, file });
            None
        } else if let Some(feed) = self.server.feed_for_fork().filter(|_| !leads) {
            let index = feed.next() - 1;
            if index <= newest {
                return self.nothing_to_do(world, index);
            }
            if !self.may_fork(world) {
                return;
            }
            let term = self.raft.term_at(index).expect("what is fed is in the log or is its base");
            let feed = self.server.feed_for_fork().expect("it was there a moment ago");
            let bytes = feed.snapshot(attempt, &dump_name(&self.cluster_id, self.id));
            world.feed_write(bytes);
            Some(Position { index, term })
        } else {
            return; // the server is changing its role, or loading
        };
        self.snapshots.attempts = attempt;
        self.snapshots.asked = false;
        self.snapshots.making = Some(Making {
            attempt,
            started_us: now_us,
            forked: false,
            position,
            file: None,
            abandoned: false,
            keeping: false,
        });
    }

    /// Answers the waiting requests if the newest snapshot already covers everything committed.
    fn nothing_to_do<W: World>(&mut self, world: &mut W, index: Index) {
        if index < self.raft.commit() {
            return; // the dataset is still catching up
        }
        self.snapshots.asked = false;
        self.snapshots.answer_waiting(world, Index::MAX, Answer::Ok);
    }

    /// The mark of `attempt` shows that the server forked at entry `index`.
    pub(super) fn fork_marked<W: World>(&mut self, world: &mut W, attempt: u64, index: Index) {
        let term = self.raft.term_at(index).expect("the leader's own last entries are in its log");
        let position = Position { index, term };
        match self.snapshots.making.as_mut().filter(|making| making.attempt == attempt) {
            Some(making) => making.position = Some(position),
            None => self.digest_marked(world, attempt, position),
        }
    }

    /// Whether `file` has the name of this node's dumps.
    pub fn is_own_dump(&self, file: &Path) -> bool {
        file.file_name().is_some_and(|name| *name == *dump_name(&self.cluster_id, self.id))
    }

    pub fn on_snapshot_failed<W: World>(&mut self, world: &mut W, attempt: u64, reason: &str) {
        if self.snapshots.making.take_if(|making| making.attempt == attempt).is_some() {
            self.snapshot_failed(world, reason);
        }
    }

    fn snapshot_failed<W: World>(&mut self, world: &mut W, reason: &str) {
        let pause_us = self.snapshots.retry_pause_us;
        log::error!("no snapshot was made, trying again in {} s: {reason}", pause_us / 1_000_000);
        self.snapshots.retry_pause_us = (pause_us * 2).min(MAX_RETRY_PAUSE_US);
        self.snapshots.retry_at_us = world.now_us() + pause_us;
        let refused = Answer::Refused(format!("no snapshot was made: {reason}"));
        self.snapshots.answer_waiting(world, Index::MAX, refused.clone());
        self.snapshots.finish_erasure(world, refused);
        self.report_now(world);
    }

    /// Hands a finished dump to the store once its entry is committed and durable (N7).
    fn keep_dump<W: World>(&mut self, world: &mut W) {
        let Some(making) = self.snapshots.making.as_mut().filter(|making| !making.keeping) else { return };
        let Some(file) = making.file.clone() else { return };
        if making.abandoned {
            self.snapshots.making = None;
            world.snapshot(Job::Discard { file });
            // This is not a failure: the waiting requests get another snapshot.
            self.snapshots.asked = true;
            return;
        }
        let Some(position) = making.position else { return };
        if self.snapshots.newest.as_ref().is_some_and(|newest| newest.id.index >= position.index) {
            making.abandoned = true; // a peer's snapshot has arrived meanwhile
            return self.keep_dump(world);
        }
        if position.index > self.committed || position.index > self.raft.durable() {
            return;
        }
        assert_eq!(
            self.raft.term_at(position.index),
            Some(position.term),
            "N7: the committed entry at {position:?} has another term"
        );
        making.keeping = true;
        let needs_groups = self.membership.needs.groups_at(position.index);
        let members = self.membership.history.at(position.index).encode_with(needs_groups);
        let draft = Draft {
            index: position.index,
            term: position.term,
            members: Bytes::from([members, self.sharing.ledger.committed().encode()].concat()),
            used_ids: self.membership.history.used_ids(position.index),
        };
        world.snapshot(Job::Keep { source: file, draft });
    }

    /// The store has done a job.
    pub fn on_snapshot_done<W: World>(&mut self, world: &mut W, done: Done) -> Result<(), Fatal> {
        match done {
            Done::Kept { result } => self.dump_kept(world, result),
            Done::Read { reader, id, offset, result } => self.on_part_read(world, reader, id, offset, result),
            Done::Checked { id, result } => {
                self.snapshots.transfers.check_done(world.now_us());
                if self.settings.witness && result.is_ok() && id.index == self.snapshots.newest_index() {
                    world.snapshot(Job::Proven); // as a load proves it on other nodes
                    self.snapshots.loaded();
                }
                self.snapshots.snapshot_checked(id, result);
                Ok(())
            }
            Done::Parted { reception, id, through, result } => {
                self.on_part_written(world, reception, id, through, result)
            }
        }
    }

    fn dump_kept<W: World>(
        &mut self,
        world: &mut W,
        result: Result<About, SnapshotError>,
    ) -> Result<(), Fatal> {
        let making = self.snapshots.making.take().expect("a dump is kept once, while it is being made");
        match result {
            Err(error) => {
                if let (SnapshotError::NotLoaded(failure), Some(at)) = (&error, making.position) {
                    self.snapshots.unloadable.on_dump_not_loaded(at.index, failure);
                    let rest_us = RESTS * (world.now_us() - making.started_us);
                    self.snapshots.retry_pause_us = self.snapshots.retry_pause_us.max(rest_us);
                }
                self.snapshot_failed(world, &error.to_string());
                Ok(())
            }
            Ok(about) => {
                let took_us = world.now_us() - making.started_us;
                let id = about.id;
                log::info!("snapshot of entry {}: {} bytes in {} ms", id.index, id.bytes, took_us / 1000);
                self.snapshots.took_us = Some(took_us);
                self.snapshots.rests_until_us = world.now_us() + RESTS * took_us;
                self.snapshots.created += 1;
                self.snapshots.retry_pause_us = RETRY_PAUSE_US;
                self.adopt_checked_snapshot(about);
                self.compact_log(world)?;
                self.report_now(world); // INFO must be current before the answer
                self.snapshots.answer_waiting(world, id.index, Answer::Ok);
                Ok(())
            }
        }
    }

    /// The same as [`Node::adopt_snapshot`], for one that the store has just kept.
    fn adopt_checked_snapshot(&mut self, about: About) {
        self.adopt_snapshot(about);
        self.snapshots.is_loadable = true;
        self.snapshots.unloadable.on_replaced();
        self.show_unloadable();
    }

    /// Makes a durable snapshot the newest one.
    pub(super) fn adopt_snapshot(&mut self, about: About) {
        let index = about.id.index;
        self.membership.history.snapshot_kept(&about);
        self.membership.needs.saw(index, &about.members);
        let grown_bytes = about.id.bytes.saturating_sub(self.snapshots.newest_bytes());
        self.snapshots.growth.adopted(grown_bytes, self.raft.bytes_after(index), self.snapshots.bytes_since);
        self.snapshots.newest = Some(about);
        self.snapshots.is_damaged = false;
        let entries = self.raft.last().index.saturating_sub(index);
        self.snapshots.bytes_since = self.raft.bytes_after(index) + entries * ENTRY_OVERHEAD_BYTES;
    }
}
