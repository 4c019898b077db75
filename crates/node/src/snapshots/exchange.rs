//! Sends, receives and installs the snapshot for a node that needs entries which the leader has purged.
//!
//! The leader repeats its offer with each heartbeat. The peer requests the parts, a window at a time. Its store
//! writes them, and gives the snapshot its final name if the checksum is right and the server's loader has read it.
//! Only then does the peer replace its log and have its server load the snapshot.
//! Heartbeats, votes and reads continue throughout.
//!
//! A peer shows its need by refusing the leader's heartbeat at the base of the log. After a lost connection it resumes
//! with any sender that has the same snapshot, which is safe because a snapshot is committed state. Each part has a
//! checksum too. If a peer starts over, the leader verifies its file, and replaces a damaged one instead of offering it
//! again. The peer tells its core last.

use super::window::Window;
use crate::frames::{Frame, SnapshotFrame};
use crate::{Fatal, Node, World};
use bytes::Bytes;
use redisraft_consensus::{Index, Input, NodeId, Position, Role};
use redisraft_model::cluster::members::Members;
use redisraft_model::limits::{MAX_SNAPSHOT_PART_BYTES, MAX_SNAPSHOT_PARTS};
use redisraft_model::settings::Settings;
use redisraft_net::limits::MAX_PEER_QUEUE_BYTES;
use redisraft_storage::snapshot::{About, Id, Job, SnapshotError};
use std::collections::BTreeMap;

/// After this long without a part, the requested parts count as lost.
const STALL_US: u64 = 1_000_000;
/// A peer that has asked for nothing for this long does not keep the log from being purged.
const FORGOTTEN_US: u64 = 10_000_000;
/// Longer parts may take longer than [`STALL_US`] each, and would be asked for again and again.
const LONGEST_PART_BYTES: u64 = 4 << 20;
/// Pause after the disk refused a snapshot.
const REFUSED_PAUSE_US: u64 = 1_000_000;
/// Verifying a snapshot keeps the store's thread from sending it. The pause after a check is therefore this multiple
/// of its duration, up to the limit below.
const CHECK_PAUSE_FACTOR: u64 = 10;
const LONGEST_CHECK_PAUSE_US: u64 = 10_000_000;
/// No parts are requested while this many received bytes wait for the disk.
const UNWRITTEN_BYTES: u64 = 16 << 20;
/// A witness requests no parts while this many bytes are under way or wait for the disk.
const WITNESS_AHEAD_BYTES: u64 = 8 << 20;

/// A snapshot that is on its way to a peer.
struct Outgoing {
    id: Id,
    /// When the peer last requested a part.
    wanted_us: u64,
    /// The number of parts that are being read for the peer.
    reading: u64,
    /// The peer has requested offset 0. A second such request suggests that the file is damaged.
    begun: bool,
}

/// A snapshot that is being received. A complete one is never abandoned, however slow the disk is, because the store
/// is about to replace the previous snapshot with it. Invariant: `written <= got <= asked <= about.id.bytes`.
struct Incoming {
    /// Numbers this reception, so that late results of an earlier one are ignored.
    reception: u64,
    about: Box<About>,
    members: Members,
    from: NodeId,
    window: Window,
    asked: u64,
    got: u64,
    written: u64,
    heard_us: u64,
    /// The store has made this its newest snapshot.
    kept: bool,
}

#[derive(Default)]
pub(crate) struct SnapshotTransfers {
    outgoing: BTreeMap<NodeId, Outgoing>,
    offer_at_us: Option<u64>,
    /// This process has been offered a snapshot.
    offered: bool,
    incoming: Option<Incoming>,
    /// The number of receptions begun in this process.
    receptions: u64,
    not_before_us: u64,
    /// The earliest time for the next check of the newest snapshot; `u64::MAX` during a check.
    check_at_us: u64,
    /// When the last check began.
    check_began_us: u64,
}

impl SnapshotTransfers {
    pub fn deadline_us(&self) -> u64 {
        self.offer_at_us.unwrap_or(u64::MAX)
    }

    /// Whether the store holds a received snapshot that is not installed yet.
    pub fn is_kept(&self) -> bool {
        self.incoming.as_ref().is_some_and(|incoming| incoming.kept)
    }

    /// Whether a snapshot is being received. This node makes none of its own meanwhile.
    pub fn is_installing(&self) -> bool {
        self.incoming.is_some()
    }

    /// The snapshots that peers are asking for.
    pub(super) fn being_sent(&self, now_us: u64) -> impl Iterator<Item = Id> + '_ {
        let outgoing = self.outgoing.values();
        outgoing.filter(move |outgoing| is_recent(outgoing.wanted_us, now_us)).map(|outgoing| outgoing.id)
    }

    /// The core says that a peer has begun to need a snapshot.
    pub fn snapshot_needed(&mut self, to: NodeId) {
        log::info!("node {to} needs entries that are not in the log any more: offering a snapshot");
        self.offer_at_us = Some(0);
    }

    /// Starts the pause after the check of a snapshot.
    pub fn check_done(&mut self, now_us: u64) {
        let took_us = now_us - self.check_began_us;
        self.check_at_us = now_us + (CHECK_PAUSE_FACTOR * took_us).min(LONGEST_CHECK_PAUSE_US);
    }

    /// Requests parts until the window is full.
    fn ask_for_parts<W: World>(&mut self, world: &mut W, settings: &Settings) {
        let Some(incoming) = &mut self.incoming else { return };
        let part_bytes = settings.snapshot_req_max_bytes.min(LONGEST_PART_BYTES);
        let most_bytes = (settings.parts_in_flight() * part_bytes).min(MAX_PEER_QUEUE_BYTES as u64 / 2);
        let window = incoming.window.bytes(part_bytes, most_bytes);
        let id = incoming.about.id;
        while incoming.asked < id.bytes
            && incoming.asked - incoming.got < window
            && incoming.got - incoming.written < UNWRITTEN_BYTES
            && (!settings.witness || incoming.asked - incoming.written < WITNESS_AHEAD_BYTES)
        {
            let (offset, bytes) = (incoming.asked, part_bytes.min(id.bytes - incoming.asked));
            world.send(
                incoming.from,
                Frame::Snapshot(SnapshotFrame::Want { id, offset, bytes: bytes as u32 }),
            );
            incoming.asked += bytes;
            incoming.window.asked(offset..incoming.asked, incoming.got, world.now_us());
        }
    }
}

/// Whether a peer that was last active at `at_us` still counts as active.
pub(super) fn is_recent(at_us: u64, now_us: u64) -> bool {
    now_us.saturating_sub(at_us) < FORGOTTEN_US
}

impl Node {
    /// Whether this node and a leader have reached each other. A leader sends entries or an offer only after it has
    /// had an answer.
    pub fn is_reached(&self) -> bool {
        self.raft.last().index > 0 || self.snapshots.transfers.offered
    }

    /// Whether the snapshot of entry `index` would repair a damaged log, a wrong dataset or a snapshot that does not
    /// load, or shorten a witness's log, even though the log holds that entry.
    fn is_repaired_by(&self, index: Index) -> bool {
        let is_follower = self.raft.role() != Role::Leader;
        self.replaces_lost_entry(index)
            || (is_follower && (self.is_renewed_by(index) || self.snapshots.is_fetched(index)))
            || (is_follower && self.snapshots.unloadable.wants(index))
    }

    /// Periodically offers the newest snapshot to each peer that needs one.
    pub(crate) fn pump_offers<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if self.snapshots.transfers.offer_at_us.is_none_or(|at| now_us < at) {
            return;
        }
        let needing: Vec<_> =
            self.raft.progress().filter(|(_, p)| p.needs_snapshot).map(|(id, _)| id).collect();
        self.snapshots.transfers.outgoing.retain(|_, outgoing| now_us - outgoing.wanted_us < FORGOTTEN_US);
        for to in &needing {
            self.offer(world, *to);
        }
        // An offer holds the shared users. It takes no more than a megabyte a second.
        let offer_bytes = self.snapshots.to_offer().map_or(0, |about| about.members.len() as u64);
        let period_us = (self.settings.request_timeout_ms * 1000).max(offer_bytes);
        self.snapshots.transfers.offer_at_us = (!needing.is_empty()).then_some(now_us + period_us);
    }

    /// Installs a received snapshot that had to wait for the log. Abandons one that is no longer needed or sent,
    /// because it would keep this node from making its own.
    pub(crate) fn pump_incoming<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let now_us = world.now_us();
        let Some(incoming) = &self.snapshots.transfers.incoming else { return Ok(()) };
        if incoming.kept {
            return self.install(world);
        }
        let received = incoming.got == incoming.about.id.bytes;
        let needed = incoming.about.id.index > self.committed && self.raft.role() != Role::Leader;
        let useless = !needed && !self.is_repaired_by(incoming.about.id.index);
        if !received && (useless || now_us - incoming.heard_us >= FORGOTTEN_US) {
            log::info!("abandoning the transfer of the snapshot of entry {}", incoming.about.id.index);
            self.snapshots.transfers.incoming = None;
            world.snapshot(Job::StopReceiving);
        }
        Ok(())
    }

    pub(crate) fn offer<W: World>(&self, world: &mut W, to: NodeId) {
        if self.repair.datasets.differs() {
            return; // the snapshot may hold the wrong dataset
        }
        match self.snapshots.to_offer() {
            Some(about) => world.send(to, Frame::Snapshot(SnapshotFrame::Offer(Box::new(about.clone())))),
            None if self.snapshots.newest.is_some() => {} // damaged; another is being made
            None => {
                log::error!("the log begins after entry {}, and there is no snapshot", self.raft.base().index)
            }
        }
    }

    pub(crate) fn on_snapshot_frame<W: World>(&mut self, world: &mut W, from: NodeId, frame: SnapshotFrame) {
        match frame {
            SnapshotFrame::Offer(about) => self.on_offer(world, from, about),
            SnapshotFrame::Want { id, offset, bytes } => self.on_want(world, from, id, offset, bytes),
            SnapshotFrame::Part { id, offset, bytes } => self.on_part(world, id, offset, bytes),
        }
    }

    fn on_want<W: World>(&mut self, world: &mut W, from: NodeId, id: Id, offset: u64, bytes: u32) {
        let now_us = world.now_us();
        let entry = self.snapshots.transfers.outgoing.entry(from);
        let outgoing = entry.or_insert(Outgoing { id, wanted_us: now_us, reading: 0, begun: false });
        if outgoing.id != id {
            *outgoing = Outgoing { id, wanted_us: now_us, reading: outgoing.reading, begun: false };
        }
        let begins_anew = offset == 0 && outgoing.begun;
        outgoing.begun |= offset == 0;
        outgoing.wanted_us = now_us;
        // The receiver chooses the window, and its settings may differ from this node's.
        if outgoing.reading < MAX_SNAPSHOT_PARTS {
            outgoing.reading += 1;
            let bytes = u64::from(bytes).min(MAX_SNAPSHOT_PART_BYTES) as usize;
            world.snapshot(Job::Read { reader: from, id, offset, bytes });
        }
        if begins_anew {
            self.check_newest(world, id);
        }
    }

    /// A part was read for a peer.
    pub(crate) fn send_part<W: World>(
        &mut self,
        world: &mut W,
        to: NodeId,
        id: Id,
        offset: u64,
        result: Result<Bytes, SnapshotError>,
    ) {
        if let Some(outgoing) = self.snapshots.transfers.outgoing.get_mut(&to) {
            outgoing.reading = outgoing.reading.saturating_sub(1);
        }
        match result {
            Ok(bytes) => world.send(to, Frame::Snapshot(SnapshotFrame::Part { id, offset, bytes })),
            Err(SnapshotError::Gone { .. }) => {
                self.snapshots.transfers.outgoing.remove(&to);
                self.offer(world, to);
            }
            Err(error) => {
                log::error!("cannot send a snapshot to node {to}: {}", error.finding());
                self.check_newest(world, id);
            }
        }
    }

    /// Has the store verify the snapshot that is being sent. Skipped while the local server loads it: the load would
    /// be delayed, and verifies the file anyway. Returns whether the check has begun.
    pub(super) fn check_newest<W: World>(&mut self, world: &mut W, id: Id) -> bool {
        let begins = !self.server.is_loading() && world.now_us() >= self.snapshots.transfers.check_at_us;
        if begins {
            (self.snapshots.transfers.check_at_us, self.snapshots.transfers.check_began_us) =
                (u64::MAX, world.now_us());
            world.snapshot(Job::Check { id });
        }
        begins
    }

    fn on_offer<W: World>(&mut self, world: &mut W, from: NodeId, about: Box<About>) {
        self.snapshots.transfers.offered = true;
        let now_us = world.now_us();
        let position = Position { index: about.id.index, term: about.id.term };
        let holds = self.raft.holds(position);
        let needed = position.index > self.committed && !holds && self.raft.role() != Role::Leader;
        let useful = needed || (holds && self.is_repaired_by(position.index));
        if !useful || now_us < self.snapshots.transfers.not_before_us {
            return;
        }
        if self.snapshots.unloadable.declines(about.id, now_us) {
            return;
        }
        if about.cluster_id != self.cluster_id {
            return log::error!("node {from} offers a snapshot of cluster {}", about.cluster_id);
        }
        if let Some(incoming) = self.snapshots.transfers.incoming.as_mut() {
            if incoming.got == incoming.about.id.bytes {
                return; // the store is about to keep it
            }
            let stalled = now_us - incoming.heard_us >= STALL_US;
            if incoming.about.id == about.id {
                if stalled || incoming.from != from {
                    // Resume after the last received byte, from the current sender.
                    log::info!("asking node {from} for the snapshot again, from byte {} on", incoming.got);
                    (incoming.from, incoming.asked, incoming.heard_us) = (from, incoming.got, now_us);
                    incoming.window = Window::default();
                }
                return self.snapshots.transfers.ask_for_parts(world, &self.settings);
            }
            if !stalled {
                return; // the snapshot in progress will do
            }
        }
        let members = match Members::decode(&about.members) {
            Ok(members) => members,
            Err(error) => {
                return log::error!("node {from} offers a snapshot with unreadable members: {error}");
            }
        };
        log::info!(
            "receiving the snapshot of entry {} from node {from}: {} bytes",
            position.index,
            about.id.bytes
        );
        world.snapshot(Job::Receive { about: about.clone() });
        self.snapshots.transfers.receptions += 1;
        let reception = self.snapshots.transfers.receptions;
        let (asked, got, written, heard_us, kept) = (0, 0, 0, now_us, false);
        let window = Window::default();
        self.snapshots.transfers.incoming =
            Some(Incoming { reception, about, members, from, window, asked, got, written, heard_us, kept });
        self.snapshots.transfers.ask_for_parts(world, &self.settings);
    }

    fn on_part<W: World>(&mut self, world: &mut W, id: Id, offset: u64, bytes: Bytes) {
        let now_us = world.now_us();
        let Some(incoming) = self.snapshots.transfers.incoming.as_mut().filter(|i| i.about.id == id) else {
            return;
        };
        let end = offset.saturating_add(bytes.len() as u64);
        if offset != incoming.got || end > id.bytes || bytes.is_empty() {
            return; // a duplicate, or an earlier part was lost
        }
        incoming.heard_us = now_us;
        incoming.got = end;
        // A heartbeat waits behind the parts for half of its period at most.
        incoming.window.received(end, self.settings.request_timeout_ms * 1000 / 2, now_us);
        incoming.asked = incoming.asked.max(end);
        world.snapshot(Job::Part { reception: incoming.reception, id, offset, bytes });
        self.snapshots.transfers.ask_for_parts(world, &self.settings);
    }

    /// The store has written a part, or has failed to.
    pub(super) fn on_part_written<W: World>(
        &mut self,
        world: &mut W,
        reception: u64,
        id: Id,
        through: u64,
        result: Result<bool, SnapshotError>,
    ) -> Result<(), Fatal> {
        let Some(incoming) = self.snapshots.transfers.incoming.as_mut().filter(|i| i.reception == reception)
        else {
            assert!(
                !matches!(result, Ok(true)),
                "I1: the store kept the snapshot of entry {} from an abandoned transfer",
                id.index
            );
            return Ok(());
        };
        match result {
            Ok(false) => {
                incoming.written = incoming.written.max(through);
                self.snapshots.transfers.ask_for_parts(world, &self.settings);
                Ok(())
            }
            Ok(true) => {
                log::info!("received the snapshot of entry {} from node {}", id.index, incoming.from);
                incoming.kept = true;
                self.install(world)
            }
            Err(error) => {
                log::error!("the snapshot of entry {} could not be stored: {error}", id.index);
                self.snapshots.transfers.incoming = None;
                self.snapshots.transfers.not_before_us = world.now_us() + REFUSED_PAUSE_US;
                if let SnapshotError::NotLoaded(failure) = error {
                    self.snapshots.unloadable.on_rejected(id, failure, world.now_us());
                }
                Ok(())
            }
        }
    }

    /// Installs a received snapshot that is durable. If the log lacks its entry, the log restarts after it and the
    /// server loads the snapshot. Otherwise the log is purged past its corrupt entries, and the server loads the
    /// snapshot only if a corrupt entry had stopped the feed or its dataset is wrong.
    ///
    /// The log is not replaced during a write, which may carry the term and vote. A full disk can delay a write for
    /// hours, so this method returns and a later turn tries again.
    fn install<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let incoming =
            self.snapshots.transfers.incoming.as_ref().expect("what was received was being received");
        let position = Position { index: incoming.about.id.index, term: incoming.about.id.term };
        let replaces = !self.raft.holds(position) && self.raft.role() != Role::Leader;
        if replaces && self.leadership.watchdog.disk_is_busy() {
            // The write may be waiting for space. The snapshot covers the whole log, so purge as much as possible.
            let settled = self.committed.min(self.raft.durable());
            return self.purge(world, settled.min(self.server.purge_limit()));
        }
        let Incoming { about, members, .. } = self.snapshots.transfers.incoming.take().expect("just seen");
        self.snapshots.received += 1;
        if self.sharing.ledger.adopt(world.bridge(), &about) || replaces {
            self.sharing.asking.skipped_changes();
        }
        let membership = members.membership();
        if replaces {
            assert!(
                position.index > self.committed,
                "entry {position:?} is committed, and the log does not hold it"
            );
            self.snapshots.abandon();
            self.load_anew(world);
            world.replace_log(position)?;
            self.sharing.ledger.truncated(world.bridge(), 0);
            self.membership.needs.truncated(0);
            self.membership.history.replaced(self.committed, position.index, members);
            self.repair.entries.look_again();
            self.adopt_checked_snapshot(*about);
            self.step(world, Input::InstalledSnapshot { position, membership }, &[])?;
            self.dial(world);
        } else {
            let is_wanted = self.snapshots.unloadable.wants(position.index);
            self.adopt_checked_snapshot(*about);
            if self.raft.role() != Role::Leader {
                self.step(world, Input::InstalledSnapshot { position, membership }, &[])?;
            }
            let corrupt_entry = self.repair.entries.last_corrupt_up_to(position.index);
            let is_wrong = self.is_renewed_by(position.index);
            if is_wrong
                || is_wanted
                || corrupt_entry.is_some_and(|corrupt_entry| !self.server.dataset_holds(corrupt_entry))
            {
                self.load_anew(world);
            }
            self.compact_log(world)?;
        }
        self.dataset_renewed(world, position.index)?;
        self.report_now(world);
        Ok(())
    }
}
