//! The node's side of `raft.backup-dir`. The directory itself is left to the backup thread (`src/backup/`), so a disk
//! that is slow or hangs cannot hold the node up. The log is kept for that thread as for a slow follower, and no longer.
//!
//! * K4 The backup thread is given only committed entries, and snapshots of them.

use crate::consensus::{Index, NodeId};
use crate::log::{Entry, LogError};
use crate::model::bridge::backups::{Place, Report, Request, View};
use crate::model::bridge::{Answer, Ticket};
use crate::model::origin;
use crate::model::status::backups::{BackupFacts, BackupStatus};
use crate::node::{Fatal, Node, World};
use std::ops::RangeInclusive;

/// The bytes that the backup thread is given at once, unless a single entry is longer.
const CHUNK_BYTES: usize = 1 << 20;
/// An entry counts as this much longer than its payload, which bounds their number in a chunk.
const ENTRY_BYTES: usize = 256;
/// A larger `raft.log-max-file-size` may only mean that the log is never to be purged.
const MOST_RESERVED_FOR_LOG: u64 = 1 << 30;
/// The backup thread hangs if it gives no sign of life for this long.
const SILENCE_US: u64 = 60_000_000;

#[derive(Default)]
pub(crate) struct Backups {
    /// The `raft.backup-dir` that the rest is about.
    directory: String,
    report: Report,
    heard_us: u64,
    /// The requests of `RAFT.BACKUP NOW`, in order.
    waiting: Vec<Ticket>,
    /// What INFO shows, and peers are told.
    pub facts: BackupFacts,
}

impl Backups {
    pub fn status<W: World>(&self, world: &W) -> BackupStatus {
        let now = world.wall_clock_ms().unwrap_or(0) / 1000;
        BackupStatus { now, facts: self.facts.clone(), listing: self.report.listing.clone() }
    }

    /// The last entry that may be purged without a gap in the backups, given the log's `base`.
    pub fn saved(&self, base: Index) -> Option<Index> {
        (!self.directory.is_empty()).then(|| self.report.saved.unwrap_or(base))
    }

    /// Answers all waiting requests before the server's role changes, which would drop them without a reply.
    pub fn answer_before_role_change<W: World>(&mut self, world: &W) {
        let text = "this node does not lead any more, and may still be taking the backup: ask again";
        self.answer(world, Ticket::MAX, Answer::Refused(text.into()));
    }

    fn answer<W: World>(&mut self, world: &W, through: Ticket, answer: Answer) {
        let count = self.waiting.partition_point(|ticket| *ticket <= through);
        self.waiting.drain(..count).for_each(|ticket| world.bridge().answer(ticket, answer.clone()));
    }
}

impl Node {
    /// `RAFT.BACKUP NOW`.
    pub(crate) fn on_back_up<W: World>(&mut self, world: &mut W, ticket: Ticket) {
        self.pump_backups(world);
        let refusal = match () {
            _ if self.backups.directory.is_empty() => "this node has no raft.backup-dir",
            _ if self.server.is_to_follow() => "this node is changing its role: ask again in a moment",
            _ => {
                self.backups.waiting.push(ticket);
                return world.bridge().wake_backups();
            }
        };
        world.bridge().answer(ticket, Answer::Refused(refusal.into()));
    }

    /// A reply that finds no receiver is dropped: the thread has ended.
    pub fn on_backup_request<W: World>(&mut self, world: &mut W, request: Request) -> Result<(), Fatal> {
        self.pump_backups(world);
        match request {
            _ if self.backups.directory.is_empty() => {}
            Request::Look(report, reply) => {
                self.backups.heard_us = world.now_us();
                if let Some(report) = report.filter(|report| report.place == self.backup_place()) {
                    self.on_backup_report(world, report);
                }
                drop(reply.send(self.backup_view(world)));
            }
            Request::Entries(wanted, reply) => drop(reply.send(self.entries_for_backup(world, wanted)?)),
            Request::Snapshot(wanted, reply) => {
                self.base_for_replica(world, wanted)?.into_iter().for_each(|base| drop(reply.send(base)))
            }
        }
        Ok(())
    }

    fn on_backup_report<W: World>(&mut self, world: &mut W, report: Report) {
        self.backups.report = report;
        self.pump_backups(world);
        self.reports.touch();
        if let Some((ticket, outcome)) = self.backups.report.outcome.take() {
            self.report_now(world); // INFO and the list must be current before the answer
            let answer = outcome.map_or_else(
                |reason| Answer::Refused(format!("no backup was taken: {reason}")),
                |path| Answer::Text(format!("OK {}", path.replace(char::is_control, " "))),
            );
            self.backups.answer(world, ticket, answer);
        }
    }

    /// Follows the settings, and notices a backup thread that hangs.
    pub(crate) fn pump_backups<W: World>(&mut self, world: &mut W) {
        let (backups, directory) = (&mut self.backups, &self.settings.backup_dir);
        if backups.directory != *directory {
            backups.answer(
                world,
                Ticket::MAX,
                Answer::Refused("raft.backup-dir was changed meanwhile".into()),
            );
            *backups =
                Backups { directory: directory.clone(), heard_us: world.now_us(), ..Backups::default() };
            self.reports.touch();
            world.bridge().wake_backups();
        }
        if directory.is_empty() {
            return;
        }
        let hangs = world.now_us() - backups.heard_us >= SILENCE_US;
        let failure = match hangs {
            true => "the disk of raft.backup-dir has not answered for a minute",
            false => backups.report.failure.as_str(),
        };
        if backups.facts.failure != failure {
            match failure {
                "" => log::info!("backups work again"),
                _ => log::error!("backups fail: {failure}"),
            }
            backups.facts.failure = failure.to_string();
            self.reports.touch();
        }
        backups.facts.interval_secs = self.settings.backup_interval_secs;
        backups.facts.last_time = backups.report.last_time;
        backups.facts.is_busy = backups.report.is_busy && !hangs;
        if hangs && !backups.waiting.is_empty() {
            backups.answer(world, Ticket::MAX, Answer::Refused(backups.facts.failure.clone()));
        }
    }

    /// Whether this node or a member takes backups, which cover only times that the log shows.
    pub(super) fn has_backups(&self) -> bool {
        !self.backups.directory.is_empty() || self.peers_with_backups().next().is_some()
    }

    fn peers_with_backups(&self) -> impl Iterator<Item = (NodeId, &BackupFacts)> {
        let known = self.members().0.keys().filter_map(|id| Some((*id, &self.peers.facts_of(*id)?.backup)));
        known.filter(|(id, facts)| facts.interval_secs != 0 && !self.has_failed(*id))
    }

    fn backup_place(&self) -> Place {
        Place {
            directory: self.backups.directory.clone(),
            cluster_id: self.cluster_id.clone(),
            history: origin::history(&self.secret),
            node: self.id,
        }
    }

    fn backup_view<W: World>(&self, world: &W) -> View {
        // The leader comes last, so in a shared directory its clients never wait for a fork.
        let order = |id: NodeId| (self.raft.leader() == Some(id), id);
        let current = self.current_index();
        let snapshot_bytes = self.snapshots.newest.as_ref().map_or(0, |about| about.id.bytes);
        let obstacle = match () {
            _ if self.membership.duplicates.is_copy() => Some("this process is a copy of another node"),
            _ if current.is_none() => Some("this node hears no leader, so its data may be old"),
            _ if self.is_stalled() => Some("this node's disk or main thread is stalled"),
            _ => self.cannot_snapshot(world).then_some("this node cannot make a snapshot: its log says why"),
        };
        View {
            place: self.backup_place(),
            interval_secs: self.settings.backup_interval_secs,
            retention_secs: self.settings.backup_retention_secs,
            reserve_bytes: (2 * (snapshot_bytes + self.settings.log_segment_bytes))
                .saturating_add(self.settings.log_max_file_bytes.min(MOST_RESERVED_FOR_LOG)),
            base: self.first_index() - 1,
            commit: self.raft.commit(),
            current,
            obstacle,
            rank: self.peers_with_backups().filter(|(id, _)| order(*id) < order(self.id)).count() as u32,
            is_peer_busy: self.peers_with_backups().any(|(_, facts)| facts.is_busy),
            asked: self.backups.waiting.last().copied(),
        }
    }

    /// K4. A damaged entry is given when it has been repaired.
    fn entries_for_backup<W: World>(
        &self,
        world: &W,
        wanted: RangeInclusive<Index>,
    ) -> Result<Vec<Entry>, Fatal> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for index in wanted.take_while(|index| (self.first_index()..=self.raft.commit()).contains(index)) {
            let entry = match world.read_soon(index) {
                Ok(Some(entry)) => entry,
                Ok(None) | Err(LogError::Damaged(_)) => break,
                Err(error) => return Err(error.into()),
            };
            bytes += entry.payload.len() + ENTRY_BYTES;
            entries.push(entry);
            if bytes >= CHUNK_BYTES {
                break;
            }
        }
        Ok(entries)
    }
}
