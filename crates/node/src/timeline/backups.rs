//! The node's side of `raft.backup-dir`. The directory itself is left to the backup thread (`backup/`), so a disk
//! that is slow or hangs cannot hold the node up. The log is kept for that thread as for a slow follower, and no longer.
//!
//! * K4 The backup thread is given only committed entries, and snapshots of them.

use super::log_view::LogView;
use crate::{Fatal, World};
use redisraft_consensus::{Index, NodeId, Raft};
use redisraft_model::bridge::backups::{self, Place, Report};
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::records::origin;
use redisraft_model::settings::Settings;
use redisraft_model::status::backups::{BackupMetadata, BackupStatus, REPORTED_POINTS};
use redisraft_model::time::stopwatch::Stopwatch;
use redisraft_storage::log::Entry;
use std::ops::RangeInclusive;
use std::sync::mpsc::Sender;

/// The bytes that the backup thread is given at once, unless a single entry is longer.
const CHUNK_BYTES: usize = 1 << 20;
/// An entry counts as this much longer than its payload, which bounds their number in a chunk.
const ENTRY_BYTES: usize = 256;
/// The backup thread hangs if it gives no sign of life for this long.
const SILENCE_US: u64 = 60_000_000;
/// If two turns are further apart than this, the process was paused.
const MAX_GAP_US: u64 = 10_000_000;
/// The requests of this node itself are numbered from here on, and one that fails is repeated after a pause.
const OWN_REQUESTS: RequestId = 1 << 63;
const OWN_RETRY_US: u64 = 10_000_000;
const HANGS: &str = "the disk of raft.backup-dir has not answered for a minute";
const LOG_HANGS: &str = "the disk of the log has not answered for a minute";

#[derive(Default)]
pub(crate) struct Backups {
    /// The `raft.backup-dir` that the rest is about.
    directory: String,
    report: Report,
    /// The time since the backup thread last gave a sign of life, or was given the entries that it waited for.
    silence: Stopwatch<MAX_GAP_US>,
    /// The requests of `RAFT.BACKUP NOW`, in order.
    waiting: Vec<RequestId>,
    /// The entries that the backup thread waits for.
    wanted: Option<(RangeInclusive<Index>, Sender<Vec<Entry>>)>,
    metadata: BackupMetadata,
    /// The backups that this node has wanted by itself, the last one that was taken, and when to try the next.
    own_wanted: u64,
    own_taken: u64,
    own_retry_us: u64,
}

/// What the node knows when the backup thread looks at it.
pub(super) struct View<'a> {
    pub place: Place,
    pub settings: &'a Settings,
    pub raft: &'a Raft,
    /// The last entry that a backup begun now must hold, if a leader is heard.
    pub current: Option<Index>,
    /// The leader has announced a fork, so its silence is expected and `current` may be old.
    pub is_leader_exempt: bool,
    /// The free space that the next snapshot needs.
    pub next_snapshot_bytes: u64,
    pub is_clone: bool,
    pub is_stalled: bool,
    pub cannot_snapshot: bool,
    /// The other members that are up and take backups.
    pub peers: Vec<(NodeId, &'a BackupMetadata)>,
}

pub(super) enum Effect {
    Answer(RequestId, Answer),
    WakeThread,
    StatusChanged,
    /// Publishes the status at once.
    Publish,
}

impl Backups {
    /// What INFO shows, and what is reported to peers.
    pub fn metadata(&self) -> &BackupMetadata {
        &self.metadata
    }

    pub fn status(&self, wall_clock_ms: Option<u64>) -> BackupStatus {
        let now = wall_clock_ms.unwrap_or(0) / 1000;
        BackupStatus { now, metadata: self.metadata.clone(), listing: self.report.listing.clone() }
    }

    /// The last entry that may be purged without a gap in the backups, given the log's `base`.
    pub fn saved(&self, base: Index) -> Option<Index> {
        self.are_on().then(|| self.report.saved.unwrap_or(base))
    }

    pub(super) fn are_on(&self) -> bool {
        !self.directory.is_empty()
    }

    pub(super) fn place(&self, cluster_id: &str, secret: &[u8], node: NodeId) -> Place {
        let (directory, cluster_id) = (self.directory.clone(), cluster_id.to_string());
        Place { directory, cluster_id, history: origin::history(secret), node }
    }

    /// Follows the settings, and notices a backup thread that hangs.
    pub(super) fn turn(&mut self, settings: &Settings, now_us: u64) -> Vec<Effect> {
        let mut effects = Vec::new();
        if self.directory != settings.backup_dir {
            effects = self.refuse_all("raft.backup-dir was changed meanwhile");
            *self = Backups {
                directory: settings.backup_dir.clone(),
                silence: Stopwatch::started(now_us),
                ..Backups::default()
            };
            effects.extend([Effect::StatusChanged, Effect::WakeThread]);
        }
        if !self.are_on() {
            return effects;
        }
        let hangs = self.silence.read(now_us, false) >= SILENCE_US;
        let hang = if self.wanted.is_some() { LOG_HANGS } else { HANGS };
        let failure = if hangs { hang } else { &self.report.failure };
        if self.metadata.failure != failure {
            match failure {
                "" => log::info!("backups work again"),
                _ => log::error!("backups fail: {failure}"),
            }
            self.metadata.failure = failure.to_string();
            effects.push(Effect::StatusChanged);
        }
        if self.metadata.copy != self.report.copy {
            match self.report.copy.failure.as_str() {
                same if same == self.metadata.copy.failure => {}
                "" => log::info!("the copy of the backups no longer fails"),
                failure => log::error!("the backups are not copied: {failure}"),
            }
            self.metadata.copy = self.report.copy.clone();
        }
        self.metadata.interval_secs = settings.backup_interval_secs;
        self.metadata.last_time = self.report.last_time;
        self.metadata.is_busy = self.report.is_busy && !hangs;
        let points = self.report.listing.as_ref().map_or(&[][..], |listing| &listing.points);
        let told = &mut self.metadata.points;
        told.clear();
        told.extend(points[points.len().saturating_sub(REPORTED_POINTS)..].iter().map(|point| point.name));
        if hangs && !self.waiting.is_empty() {
            effects.extend(self.refuse_all(hang));
        }
        effects
    }

    /// `RAFT.BACKUP NOW`.
    pub(super) fn on_request(&mut self, request_id: RequestId, is_changing_role: bool) -> Effect {
        let refusal = if !self.are_on() {
            "this node has no raft.backup-dir"
        } else if is_changing_role {
            "this node is changing its role: ask again in a moment"
        } else {
            self.waiting.push(request_id);
            return Effect::WakeThread;
        };
        Effect::Answer(request_id, Answer::Refused(refusal.into()))
    }

    /// Has a backup taken soon, because the saved entries cannot be executed.
    pub fn want_backup(&mut self) {
        (self.own_wanted, self.own_retry_us) = (self.own_wanted + 1, 0);
    }

    /// The backup thread gives a sign of life. Its `report` counts only if it is about the current `place`.
    pub(super) fn on_look(
        &mut self,
        report: Option<Report>,
        place: &Place,
        settings: &Settings,
        now_us: u64,
    ) -> Vec<Effect> {
        self.silence.restart(now_us);
        let Some(report) = report.filter(|report| report.place == *place) else { return Vec::new() };
        self.report = report;
        let mut effects = self.turn(settings, now_us);
        effects.push(Effect::StatusChanged);
        match self.report.outcome.take_if(|(request_id, _)| *request_id > OWN_REQUESTS) {
            Some((request_id, Ok(_))) => self.own_taken = request_id - OWN_REQUESTS,
            Some((_, Err(_))) => self.own_retry_us = now_us + OWN_RETRY_US,
            None if now_us >= self.own_retry_us => self.own_retry_us = 0,
            None => {}
        }
        if let Some((request_id, outcome)) = self.report.outcome.take() {
            effects.push(Effect::Publish); // INFO and the list must be current before the answer
            let answer = outcome.map_or_else(
                |reason| Answer::Refused(format!("no backup was taken: {reason}")),
                |path| Answer::Text(format!("OK {}", path.replace(char::is_control, " "))),
            );
            effects.extend(self.answer(request_id, answer));
        }
        effects
    }

    /// A change of the server's role would drop the waiting requests without a reply.
    pub(super) fn before_role_change(&mut self) -> Vec<Effect> {
        self.refuse_all("this node does not lead any more, and may still be taking the backup: ask again")
    }

    /// What the backup thread is told when it looks.
    pub(super) fn view_for_thread(&self, view: View) -> backups::View {
        let View { place, settings, raft, current, peers, .. } = view;
        let blocker = if view.is_clone {
            Some("this process is a copy of another node")
        } else if current.is_none() {
            Some("this node hears no leader, so its data may be old")
        } else if view.is_stalled {
            Some("this node's disk or main thread is stalled")
        } else {
            view.cannot_snapshot.then_some("this node cannot make a snapshot: its log says why")
        };
        // The leader comes last, so in a shared directory its clients never wait for a fork.
        let order = |id: NodeId| (raft.leader() == Some(id), id);
        // Add the entries that wait for the disk, because one of them may be longer than a segment.
        let append_reserve_bytes = settings.log_segment_bytes + raft.bytes_after(raft.durable());
        let is_own_due = self.own_wanted > self.own_taken && self.own_retry_us == 0;
        backups::View {
            interval_secs: settings.backup_interval_secs,
            retention_secs: settings.backup_retention_secs,
            reserve_bytes: append_reserve_bytes + view.next_snapshot_bytes,
            append_reserve_bytes,
            base: raft.base().index,
            commit: raft.commit(),
            current,
            is_leader_exempt: view.is_leader_exempt,
            blocker,
            rank: peers.iter().filter(|(id, _)| order(*id) < order(place.node)).count() as u32,
            is_peer_busy: peers.iter().any(|(_, metadata)| metadata.is_busy),
            asked: self.waiting.last().copied().or(is_own_due.then_some(OWN_REQUESTS + self.own_wanted)),
            place,
        }
    }

    pub(super) fn on_entries_wanted(
        &mut self,
        wanted: RangeInclusive<Index>,
        reply: Sender<Vec<Entry>>,
        now_us: u64,
    ) {
        (self.wanted, self.silence) = (Some((wanted, reply)), Stopwatch::started(now_us));
    }

    /// Gives the backup thread the next entries, once the first one has been read (K4). It takes an empty reply for the
    /// end of its round. A damaged entry is given when it has been repaired.
    pub(super) fn give_entries<W: World>(&mut self, log: &LogView<W>) -> Result<(), Fatal> {
        let Some((wanted, reply)) = &self.wanted else { return Ok(()) };
        if let Some(entries) = log.read_committed(wanted.clone(), CHUNK_BYTES, ENTRY_BYTES)? {
            drop(reply.send(entries));
            (self.wanted, self.silence) = (None, Stopwatch::started(log.now_us()));
        }
        Ok(())
    }

    fn refuse_all(&mut self, reason: &str) -> Vec<Effect> {
        self.answer(RequestId::MAX, Answer::Refused(reason.into()))
    }

    fn answer(&mut self, through: RequestId, answer: Answer) -> Vec<Effect> {
        let count = self.waiting.partition_point(|request_id| *request_id <= through);
        self.waiting.drain(..count).map(|request_id| Effect::Answer(request_id, answer.clone())).collect()
    }
}
