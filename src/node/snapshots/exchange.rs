//! Installing: a node that lacks what the leader's log does not hold any more is brought a snapshot.
//!
//! The leader offers its newest one to each peer that the core says needs it, again with each heartbeat. The peer asks
//! for the parts, a window at a time; its store's thread writes them, and gives the snapshot its name when the checksum
//! is right. Only then is the log replaced, and the local Redis loads it like any other. Nothing of this holds up
//! consensus: heartbeats, votes and reads go on.

use crate::consensus::{Index, Input, NodeId, Position, Role};
use crate::limits::{MAX_PEER_QUEUE_BYTES, MAX_SNAPSHOT_PARTS, MAX_SNAPSHOT_PART_BYTES};
use crate::node::frames::{Frame, SnapshotFrame};
use crate::node::members::Members;
use crate::node::server::role::{Following, ServerRole};
use crate::node::settings::Settings;
use crate::node::{Fatal, Node, World};
use crate::snapshot::{About, Id, Job, SnapshotError};
use bytes::Bytes;
use std::collections::BTreeMap;

/// No part for this long: those asked for were lost.
const STALL_US: u64 = 1_000_000;
/// A peer that has asked for nothing for this long does not keep the log from being purged.
const FORGOTTEN_US: u64 = 10_000_000;
/// Longer parts may take longer than [`STALL_US`] each, and would be asked for again and again.
const LONGEST_PART_BYTES: u64 = 4 << 20;
/// Pause after the disk refused a snapshot.
const REFUSED_PAUSE_US: u64 = 1_000_000;
/// Looking at the file of a snapshot keeps the store's thread from sending it. So the pause behind that is this many times as long
/// as it took, and so long at most.
const CHECK_PAUSE_FACTOR: u64 = 10;
const LONGEST_CHECK_PAUSE_US: u64 = 10_000_000;
/// Bytes received and not written yet, beyond which no more are asked for.
const UNWRITTEN_BYTES: u64 = 16 << 20;

/// A snapshot that is on its way to a peer.
struct Outgoing {
    id: Id,
    /// When it last asked for something.
    wanted_us: u64,
    /// Parts being read for it.
    reading: u64,
    /// It has asked for the beginning before: what it got was not what was announced.
    begun: bool,
}

/// A snapshot that is on its way here. Invariant: `written <= got <= asked <= about.id.bytes`. What is here in full is
/// waited for, however slow the disk is: the store makes it its newest one, and removes the one before.
struct Incoming {
    /// Its number: what the disk says of an earlier attempt may come late.
    reception: u64,
    about: Box<About>,
    members: Members,
    from: NodeId,
    asked: u64,
    got: u64,
    written: u64,
    heard_us: u64,
    /// The store has made it its newest one.
    kept: bool,
}

#[derive(Default)]
pub(crate) struct SnapshotTransfers {
    outgoing: BTreeMap<NodeId, Outgoing>,
    offer_at_us: Option<u64>,
    /// A snapshot was offered, in this process.
    offered: bool,
    incoming: Option<Incoming>,
    /// Begun so far, in this process.
    receptions: u64,
    not_before_us: u64,
    /// From then on the file of the newest snapshot is looked at again; never: it is being looked at.
    check_at_us: u64,
    /// When the last such look began.
    check_began_us: u64,
}

impl SnapshotTransfers {
    pub fn deadline_us(&self) -> u64 {
        self.offer_at_us.unwrap_or(u64::MAX)
    }

    /// The store has a newer snapshot than this node has taken over.
    pub fn is_kept(&self) -> bool {
        self.incoming.as_ref().is_some_and(|incoming| incoming.kept)
    }

    /// A snapshot of a peer is being received: none is made meanwhile.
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

    /// The file of a snapshot was looked at.
    pub fn check_done(&mut self, now_us: u64) {
        let took_us = now_us - self.check_began_us;
        self.check_at_us = now_us + (CHECK_PAUSE_FACTOR * took_us).min(LONGEST_CHECK_PAUSE_US);
    }

    /// Asks for parts as far as the window reaches.
    fn ask_for_parts<W: World>(&mut self, world: &mut W, settings: &Settings) {
        let Some(incoming) = &mut self.incoming else { return };
        let part_bytes = settings.snapshot_req_max_bytes.min(LONGEST_PART_BYTES);
        let window = (settings.snapshot_req_max_count * part_bytes).min(MAX_PEER_QUEUE_BYTES as u64 / 2);
        let id = incoming.about.id;
        while incoming.asked < id.bytes
            && incoming.asked - incoming.got < window
            && incoming.got - incoming.written < UNWRITTEN_BYTES
        {
            let (offset, bytes) = (incoming.asked, part_bytes.min(id.bytes - incoming.asked));
            world.send(
                incoming.from,
                Frame::Snapshot(SnapshotFrame::Want { id, offset, bytes: bytes as u32 }),
            );
            incoming.asked += bytes;
        }
    }
}

/// A peer that did something at that time may be at it still.
pub(super) fn is_recent(at_us: u64, now_us: u64) -> bool {
    now_us.saturating_sub(at_us) < FORGOTTEN_US
}

impl Node {
    /// A leader has reached this node, and has heard its answer: without one it sends neither entries nor an offer.
    pub fn is_reached(&self) -> bool {
        self.raft.last().index > 0 || self.snapshots.transfers.offered
    }

    /// Whether the snapshot of entry `index` is of use though the log holds that entry: for what is damaged in the log, or for
    /// a dataset that is wrong.
    fn is_repaired_by(&self, index: Index) -> bool {
        let is_follower = self.raft.role() != Role::Leader;
        self.replaces_lost_entry(index) || (is_follower && self.repair.datasets.wants_snapshot(index))
    }

    /// Offers the newest snapshot to whoever needs one, now and then.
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
        let period_us = self.settings.request_timeout_ms * 1000;
        self.snapshots.transfers.offer_at_us = (!needing.is_empty()).then_some(now_us + period_us);
    }

    /// A snapshot that is not needed any more, or that nobody sends any more, must not keep this node from making its own.
    /// One that is here may have had to wait for the log.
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
            log::info!(
                "not waiting for the rest of the snapshot of entry {} any more",
                incoming.about.id.index
            );
            self.snapshots.transfers.incoming = None;
            world.snapshot(Job::StopReceiving);
        }
        Ok(())
    }

    pub(crate) fn offer<W: World>(&self, world: &mut W, to: NodeId) {
        if self.repair.datasets.differs() {
            return; // it may have been made of the wrong dataset
        }
        match self.snapshots.to_offer() {
            Some(about) => world.send(to, Frame::Snapshot(SnapshotFrame::Offer(Box::new(about.clone())))),
            None if self.snapshots.newest.is_some() => {} // damaged; another is being made
            None => log::error!(
                "the log begins behind entry {}, and there is no snapshot",
                self.raft.base().index
            ),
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
        // How much is under way is its choice: this node's settings may be others.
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
                log::error!("cannot send a snapshot to node {to}: {error}");
                self.check_newest(world, id);
            }
        }
    }

    /// Looks whether what is being sent is still what it was. Not while the local server reads it, which would have to wait and
    /// finds the same.
    fn check_newest<W: World>(&mut self, world: &mut W, id: Id) {
        if matches!(&self.server.role, ServerRole::Following(Following { loading: Some(_), .. })) {
            return;
        }
        if world.now_us() >= self.snapshots.transfers.check_at_us {
            (self.snapshots.transfers.check_at_us, self.snapshots.transfers.check_began_us) =
                (u64::MAX, world.now_us());
            world.snapshot(Job::Check { id });
        }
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
        if about.cluster_id != self.cluster_id {
            return log::error!("node {from} offers a snapshot of cluster {}", about.cluster_id);
        }
        if let Some(incoming) = self.snapshots.transfers.incoming.as_mut() {
            if incoming.got == incoming.about.id.bytes {
                return; // about to be the newest one of the store
            }
            let stalled = now_us - incoming.heard_us >= STALL_US;
            if incoming.about.id == about.id {
                if stalled || incoming.from != from {
                    // Goes on where it was: with the sender of now, and what was lost again.
                    log::info!("asking node {from} for the snapshot again, from byte {} on", incoming.got);
                    (incoming.from, incoming.asked, incoming.heard_us) = (from, incoming.got, now_us);
                }
                return self.snapshots.transfers.ask_for_parts(world, &self.settings);
            }
            if !stalled {
                return; // the one under way is as good
            }
        }
        let members = match Members::decode(&about.members) {
            Ok(members) => members,
            Err(error) => {
                return log::error!("node {from} offers a snapshot with unreadable members: {error}")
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
        self.snapshots.transfers.incoming =
            Some(Incoming { reception, about, members, from, asked, got, written, heard_us, kept });
        self.snapshots.transfers.ask_for_parts(world, &self.settings);
    }

    fn on_part<W: World>(&mut self, world: &mut W, id: Id, offset: u64, bytes: Bytes) {
        let now_us = world.now_us();
        let Some(incoming) = self.snapshots.transfers.incoming.as_mut().filter(|i| i.about.id == id) else {
            return;
        };
        let end = offset.saturating_add(bytes.len() as u64);
        if offset != incoming.got || end > id.bytes || bytes.is_empty() {
            return; // came before, or what is between was lost
        }
        incoming.heard_us = now_us;
        incoming.got = end;
        incoming.asked = incoming.asked.max(end);
        world.snapshot(Job::Part { reception: incoming.reception, id, offset, bytes });
        self.snapshots.transfers.ask_for_parts(world, &self.settings);
    }

    /// A part is on the disk, or could not be put there.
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
                "I1: the snapshot of entry {} took its place unseen",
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
                log::error!("the snapshot of entry {} was not taken over: {error}", id.index);
                self.snapshots.transfers.incoming = None;
                self.snapshots.transfers.not_before_us = world.now_us() + REFUSED_PAUSE_US;
                Ok(())
            }
        }
    }

    /// The snapshot is durable and the newest one here. If the log does not hold its entry, the log begins anew behind
    /// it, and the local Redis is given all of it. Else the log loses its holes up to there; Redis is given the snapshot
    /// if they kept it from getting as far.
    ///
    /// A log is not replaced while it writes: term and vote may be among that. This does not wait for it, since a full disk
    /// may hold it up for hours: a later turn comes here again.
    fn install<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let incoming =
            self.snapshots.transfers.incoming.as_ref().expect("what was received was being received");
        let position = Position { index: incoming.about.id.index, term: incoming.about.id.term };
        let replaces = !self.raft.holds(position) && self.raft.role() != Role::Leader;
        if replaces && self.leadership.watchdog.disk_is_busy() {
            // What it waits for may be the space of the log itself, and the snapshot holds all that is in it.
            let settled = self.committed.min(self.raft.durable());
            return self.purge(world, settled.min(self.server.role.purge_limit()));
        }
        let Incoming { about, members, .. } = self.snapshots.transfers.incoming.take().expect("just seen");
        self.snapshots.received += 1;
        let membership = members.membership();
        if replaces {
            assert!(
                position.index > self.committed,
                "entry {position:?} is committed, and the log does not hold it"
            );
            self.snapshots.abandon();
            self.load_anew(world);
            world.replace_log(position)?;
            self.membership.history.replaced(self.committed, position.index, members);
            self.repair.entries.look_again();
            self.adopt_snapshot(*about);
            self.step(world, Input::InstalledSnapshot { position, membership }, &[])?;
            self.dial(world);
        } else {
            self.adopt_snapshot(*about);
            if self.raft.role() != Role::Leader {
                self.step(world, Input::InstalledSnapshot { position, membership }, &[])?;
            }
            let hole = self.repair.entries.last_hole_up_to(position.index);
            let is_wrong = self.repair.datasets.wants_snapshot(position.index);
            if is_wrong || hole.is_some_and(|hole| !self.server.role.dataset_holds(hole)) {
                self.load_anew(world);
            }
            self.compact_log(world)?;
        }
        self.dataset_renewed(world, position.index)?;
        self.report_now(world);
        Ok(())
    }
}
