//! One node of a cluster, as one state machine around the consensus core, and the raft thread that runs it.
//!
//! ```text
//!   peers ---.                                    .--> peers
//!   disk  ---|   collect         step      flush  |--> log (sync thread)
//!   capture -+--> on_* methods -> core -> outputs-+--> feed
//!   main  ---'                                    '--> main thread (bridge)
//! ```
//!
//! Each turn of the raft thread passes the collected events to the `on_*` methods, then calls [`Node::turn`]. The
//! node never blocks, sleeps, reads a clock or touches a socket. It leaves that to a [`World`], which a simulator can
//! replace.
//!
//! | folder | component | subject |
//! |---|---|---|
//! | `membership/` | `ClusterMembership` | members, their addresses, and changes of both |
//! | `clones/` | `Clones` | which process is a node, when several have its id |
//! | `peers/` | `Peers` | each peer's metadata, liveness and clock |
//! | `replication/` | `LocalServer` | the local server: capture while it leads, the feed while it follows |
//! | `leadership/` | `Leadership` | the hand-over, and the reasons for one |
//! | `snapshots/` | `Snapshots` | making and transferring snapshots, and purging the log |
//! | `forks/` | `Forks` | whose turn it is to fork, and the announcement of each fork |
//! | `repair/` | `Repair` | damaged entries, datasets that differ, and changes of the server's version |
//! | `rotation/` | `Rotation` | the change of the cluster's secret |
//! | `shared_config/` | `Sharing` | the users and settings of the cluster, and nodes that differ in them |
//! | `timeline/` | | the time and offset of entries, and what external replicas, backups and readers of changes are given |
//! | `frames/` | | the messages between nodes |
//! | `runtime/` | | the raft thread and the real [`World`] |
//!
//! `model/bridge`, `frames/` and the plain types that they carry import none of these components.
//!
//! These invariants are asserted where they are cited. `snapshots/mod.rs`, `timeline/replicas.rs`,
//! `clones/mod.rs`, `membership/replacement.rs`, `shared_config/mod.rs`, `rotation/mod.rs`, `replication/pairing.rs`,
//! `replication/failures/mod.rs` and `replication/witness.rs` have more.
//! * N1 The local server is fed only committed entries.
//! * N2 The gate opens only when the dataset equals the whole log and an entry of the current term is committed.
//! * N3 A mark (the end of an executed batch in the replication stream) is released only after all earlier marks, after
//!   its effects are committed, and after a majority has confirmed leadership since the batch was executed. A read
//!   barrier needs only that confirmation. After the leadership has ended, both conditions are met if the log commits
//!   an entry of that term which was made after the batch.
//! * N4 A dataset that may hold effects which the log lacks is rolled back before it is used again; see
//!   `replication/rollback/mod.rs`.
//! * N5 Leadership is handed over only when the successor's log holds everything executed here; see
//!   `leadership/handover.rs`.
//! * N6 A follower read runs on a dataset that equals the log at one committed position. That position is at or after
//!   an index which a leader confirmed after the read arrived.
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

mod clones;
mod fatal;
mod forks;
pub mod frames;
mod leadership;
mod limits;
mod membership;
mod outputs;
mod peers;
mod repair;
pub mod replication;
pub mod report;
pub mod requests;
pub mod rotation;
pub mod runtime;
mod shared_config;
mod snapshots;
mod stored_entries;
#[cfg(test)]
mod tests;
pub mod timeline;
mod world;

use crate::limits::MAX_MESSAGE_BYTES;
use clones::Clones;
use forks::Forks;
use frames::{Frame, MembershipFrame, Payload};
use leadership::Leadership;
use membership::{ClusterMembership, Needs};
use peers::Peers;
use redisraft_consensus::{
    Body, EntryKind, Input, Message, NodeId, Output, Packing, Position, Raft, Refusal, Restored, WriteId,
};
use redisraft_model::bridge::pairing::Pairing;
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::Members;
use redisraft_model::dataset::failures::Note;
use redisraft_net::Caller;
use redisraft_storage::log::{Entry, HardState, Secrets};
use redisraft_storage::snapshot::About;
use repair::Repair;
use replication::LocalServer;
use rotation::{Removals, Rotation};
use shared_config::{Ledger, Sharing};
use snapshots::Snapshots;

pub use fatal::Fatal;
pub use repair::versions;
use report::Reports;
pub use stored_entries::StoredEntries;
pub use world::{AsideJob, ClockReading, Damage, World};

use redisraft_model::settings::Settings;
use std::sync::Arc;

/// The identity and stored state with which a node starts.
pub struct Start {
    pub id: NodeId,
    pub cluster_id: String,
    pub secret: Vec<u8>,
    pub settings: Arc<Settings>,
    pub seed: u64,
    pub hard_state: HardState,
    /// The longest lease promised to a leader that may still be in force.
    pub promise_us: u64,
    /// `false` if acknowledged entries may have been cut from the log.
    pub trusted: bool,
    /// The entry before the first one of the log.
    pub base: Position,
    /// All entries of the log, in order.
    pub entries: StoredEntries,
    /// The newest snapshot. Its index is at least that of `base`.
    pub snapshot: Option<About>,
    /// The memberships of the log by index. The first one applies before the log, and comes from the snapshot or an
    /// invitation.
    pub members: Vec<(u64, Members)>,
    /// The addresses that this node announces.
    pub addresses: Addresses,
    /// First word of every command that is fed to the local server.
    pub feed_token: Vec<u8>,
    /// What [`World::note`] has kept.
    pub notes: Vec<Note>,
}

/// One member of a cluster: the consensus core, and the components around it.
///
/// A method that needs only one component belongs to that component. A method that needs the core or several components is
/// in an `impl Node` block in the folder of its subject.
pub struct Node {
    id: NodeId,
    cluster_id: String,
    /// The secret that this node uses.
    secret: Vec<u8>,
    rotation: Rotation,
    removals: Removals,
    settings: Arc<Settings>,
    raft: Raft,
    membership: ClusterMembership,
    clones: Clones,
    peers: Peers,
    server: LocalServer,
    leadership: Leadership,
    snapshots: Snapshots,
    forks: Forks,
    repair: Repair,
    sharing: Sharing,
    backups: timeline::backups::Backups,
    log_hold: timeline::log_hold::LogHold,
    readers: timeline::changes::Readers,
    taps: timeline::taps::Taps,
    receipts: timeline::receipts::ReceiptReader,
    watches: timeline::watches::Watches,
    reports: Reports,
    /// Why the core refused the last proposal, if it did.
    refused: Option<Refusal>,
    /// The commit index according to the outputs executed so far. The core may be further ahead.
    committed: u64,
    /// What the main thread has been told.
    pairing: Pairing,
    outputs: Vec<Output>,
}

impl Node {
    /// The main thread must have been told to `Follow`.
    pub fn new<W: World>(start: Start, world: &mut W) -> Node {
        let memberships = (start.base.index + 1..).zip(start.entries.iter());
        let memberships = memberships.filter(|(_, meta)| matches!(meta.kind, EntryKind::Membership(_)));
        let read = |(index, _)| world.read(index).expect("its members were read a moment ago");
        let mut needs = Needs::default();
        let memberships = memberships.map(read).inspect(|entry| needs.saw(entry.index, &entry.payload));
        let mut ledger = Ledger::new(start.snapshot.as_ref(), memberships);
        ledger.start(world.bridge(), &start.settings);
        let snapshots = Snapshots::new(start.snapshot);
        let restored = Restored {
            term: start.hard_state.term,
            vote: start.hard_state.vote,
            promise_us: start.promise_us,
            base: start.base,
            membership: start.members[0].1.membership(),
            entries: Vec::new(),
            committed: snapshots.newest_index(),
            holes: world.corrupt_entries().iter().map(|corrupt_entry| corrupt_entry.index).collect(),
            distrusted: (!start.trusted).then_some(start.seed),
        };
        let core = core_settings(start.id, &start.settings, start.seed);
        let mut membership = ClusterMembership::new(start.id, start.addresses, start.members);
        let clones =
            Clones::new(start.id, &membership.own_addresses, membership.history.latest(), world.now_us());
        membership.needs = needs;
        membership.announce_later(world.now_us(), &start.settings);
        let is_witness = start.settings.witness;
        // Only the offsets of external replicas need the exact lengths of old entries, and a witness has no replicas.
        let packing = Packing { recent_entries: world.exact_entries(), averages: is_witness };
        let raft = Raft::with_packing(core, restored, start.entries.iter(), packing, world.now_us());
        let last = raft.last().index;
        let mut node = Node {
            id: start.id,
            cluster_id: start.cluster_id,
            rotation: Rotation::new(Secrets::One(
                start.secret[..].try_into().expect("the length of a secret"),
            )),
            removals: Removals::default(),
            secret: start.secret,
            settings: start.settings,
            raft: if is_witness { raft.into_witness() } else { raft },
            membership,
            clones,
            peers: Peers::default(),
            server: LocalServer::new(start.feed_token, start.seed, is_witness, last, start.notes),
            leadership: Leadership::default(),
            snapshots,
            forks: Forks::new(start.seed),
            repair: Repair::new(start.seed, last),
            sharing: Sharing::new(ledger, start.seed),
            backups: Default::default(),
            log_hold: Default::default(),
            readers: Default::default(),
            taps: Default::default(),
            receipts: timeline::receipts::ReceiptReader::new(start.seed),
            watches: Default::default(),
            reports: Reports::default(),
            refused: None,
            committed: 0,
            pairing: Pairing::None,
            outputs: Vec::new(),
        };
        world.bridge().receipts.set_origin(start.seed);
        node.committed = node.raft.commit();
        node.sharing_committed(world);
        if let Some(about) = node.snapshots.newest.clone() {
            node.adopt_snapshot(about);
        }
        node.dial(world);
        node.pump_backups(world);
        node
    }

    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The consensus core, for inspection.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn members(&self) -> &Members {
        self.membership.history.latest()
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Handles a frame of node `from`, which [`Node::on_call`] has let through.
    fn on_peer_frame<'a, W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        kind: u8,
        header: &[u8],
        payload: impl Into<Payload<'a>>,
    ) -> Result<(), Fatal> {
        let frame = Frame::decode(kind, header, payload);
        if !self.members().0.contains_key(&from) && self.was_removed(from) {
            self.on_frame_of_removed(world, from, frame.ok());
            return Ok(());
        }
        self.peers.note_alive(from, world.now_us());
        match frame {
            Ok(Frame::Raft(message, entries)) => self.on_message(world, from, message, &entries)?,
            Ok(Frame::Entry(frame)) => self.on_entry_frame(world, from, frame)?,
            Ok(Frame::Membership(frame)) => self.on_membership_frame(world, from, frame),
            Ok(Frame::Snapshot(frame)) => self.on_snapshot_frame(world, from, frame),
            Ok(Frame::Read(frame)) => self.on_read_frame(world, from, frame)?,
            Ok(Frame::Watched(clues)) => timeline::tell_clues(world, None, clues),
            Ok(Frame::Sharing(frame)) => self.on_sharing_frame(world, from, frame),
            Ok(Frame::Comparison(frame)) => self.on_comparison_frame(world, from, frame)?,
            Ok(Frame::Slices(frame)) => self.on_slice_frame(world, from, frame)?,
            Ok(Frame::Rotation(frame)) => self.on_rotation_frame(world, from, frame),
            Ok(Frame::Presence(frame)) => self.on_presence_frame(world, from, frame),
            Ok(Frame::Clock(frame)) => self.on_clock_frame(world, from, frame),
            Ok(Frame::Fork(frame)) => self.on_fork_frame(world, from, frame),
            Ok(Frame::Rollback(frame)) => self.server.on_rollback_frame(from, frame),
            Ok(Frame::Failure(frame)) => self.on_failure_frame(world, from, frame),
            Err(error) => {
                log::warn!("dropped a message of node {from}: {error}");
                self.reports.bad_frames += 1;
            }
        }
        Ok(())
    }

    fn on_message<W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        message: Message,
        entries: &[Entry],
    ) -> Result<(), Fatal> {
        log::trace!("from node {from}: {message:?}");
        if let Body::Append { commit, ref entries, .. } = message.body {
            self.reports.lag.leader_commit = commit;
            self.server.on_leader_commit(world, commit, self.raft.last().index + entries.len() as u64);
        }
        if message.body == Body::TimeoutNow {
            self.sharing.differences.chosen(message.term);
        }
        self.take_lost(world, entries)?;
        self.step(world, Input::Receive { from, message }, entries)
    }

    /// Part of a long frame has arrived from `caller`, which shows that it is alive.
    pub fn on_peer_sending<W: World>(&mut self, world: &mut W, caller: Caller) -> Result<(), Fatal> {
        if !self.counts(world, caller) {
            return Ok(());
        }
        let from = caller.id;
        self.peers.heard(from, world.now_us());
        self.peers.note_alive(from, world.now_us());
        self.step(world, Input::Sending { from }, &[])
    }

    pub fn on_peer_up<W: World>(&mut self, world: &mut W, peer: NodeId) -> Result<(), Fatal> {
        if peer == self.id {
            self.on_former_address_up(world);
            return Ok(());
        }
        self.send_presence(world, peer);
        if self.was_removed(peer) {
            world.send(peer, Frame::Membership(MembershipFrame::YouWereRemoved { id: peer }));
            return Ok(());
        }
        world.send(peer, Frame::Membership(self.membership.announcement()));
        self.send_metadata(world, peer);
        self.send_latest_fork(world, peer);
        self.peers.clocks.ask_again();
        self.sharing.differences.tell_again();
        self.take_early_notices(world, peer)?;
        self.repair.entries.peer_up();
        self.reports.touch();
        self.step(world, Input::PeerReachable { peer }, &[])
    }

    pub fn on_peer_unreachable<W: World>(&mut self, world: &mut W, peer: NodeId) -> Result<(), Fatal> {
        if peer == self.id {
            return Ok(()); // nobody is at this node's former address
        }
        // A script that has stopped one node asks at once whether the next may stop.
        self.reports.hurry();
        self.step(world, Input::PeerUnreachable { peer }, &[])
    }

    /// All writes up to `write` are on disk.
    pub fn on_durable<W: World>(&mut self, world: &mut W, write: WriteId) -> Result<(), Fatal> {
        let sync_us = self.leadership.watchdog.durable(write, world.now_us());
        world.bridge().meters.disk.record(sync_us);
        let was_trusted = self.raft.is_trusted();
        self.step(world, Input::Persisted { write }, &[])?;
        if self.raft.is_trusted() && !was_trusted {
            log::info!("nothing is missing in the log any more: this node votes again");
            self.reports.touch();
        }
        Ok(())
    }

    pub fn on_settings<W: World>(&mut self, world: &mut W, settings: Arc<Settings>) -> Result<(), Fatal> {
        let core = core_settings(self.id, &settings, 0);
        self.settings = settings;
        self.server.follower_reads.ask_again();
        self.membership.announce_later(world.now_us(), &self.settings);
        self.step(world, Input::Reconfigure { settings: core }, &[])
    }

    /// Does the work that this turn's events have made possible. Call it once after them, and at
    /// [`Node::deadline_us`].
    pub fn turn<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        // Timers come first: they can change this node's role, on which every later step depends.
        if world.now_us() >= self.raft.next_deadline_us() {
            self.step(world, Input::Tick, &[])?;
        }
        self.refuse_last_conversion()?;
        // Before the watch, which would make a leader hand over for a doubt that it has just given up.
        versions::pump_doubts(self, world)?;
        // Before the capture and the promotion, which depend on the verdict on the clock.
        self.pump_clocks(world);
        self.watch(world)?;
        // Before the log is read below: reports new corrupt entries to the core, and restores those still in memory.
        self.pump_repair(world)?;

        // Before the capture, which proposes its records.
        self.pump_failures(world)?;
        // Capturing turns marks without effects into read barriers, so one round after it confirms all reads of this turn.
        self.pump_capture(world)?;
        self.confirm_reads(world)?;
        self.pump_outage(world);
        // After the capture, which has read the mark of the states.
        self.pump_states(world);
        // Before the metadata and the purge, which depend on the state of the backups.
        self.pump_backups(world);
        self.pump_backup_entries(world)?;

        // Claims that have expired, and announcements that the log has outdated, must not become moves.
        self.pump_presences(world);
        // A joiner that has waited for a rotation is added in the turn that ends it.
        self.pump_rotation(world);
        // A leader starts to remove itself only when no other change waits, so the queue moves first.
        self.pump_changes(world)?;
        self.pump_leaving(world);
        self.pump_founding(world);
        // Changes of users come after those of members, with which they share the one place in the log.
        self.pump_sharing(world)?;
        self.pump_reach(world);
        // These five keep peers and operators informed. No guarantee depends on their order.
        self.pump_removed(world);
        self.pump_announcements(world);
        self.pump_warnings(world);
        self.pump_metadata(world);
        self.pump_failure_detector(world);

        // In the order of the feed: a snapshot, the entries after it, then the reads that wait for those entries (N6).
        self.server.pump_idle(world);
        self.pump_load(world);
        self.pump_feed(world)?;
        self.pump_rollback(world);
        self.pump_follower_reads(world)?;
        // These run after the read indexes are updated, because readers (E2), logins (N16) and restore points (K14)
        // wait for a read index.
        self.pump_log_hold(world);
        self.pump_readers(world)?;
        self.confirm_logins(world);
        // Before the purge, which would take entries that are not read yet, and before the release.
        self.pump_receipts(world)?;

        // No snapshot is made while one is being received, so a finished or useless reception ends first. The server forks
        // for one thing at a time, and a snapshot takes precedence over a digest.
        self.pump_incoming(world)?;
        self.pump_snapshots(world)?;
        self.pump_comparisons(world)?;
        // After both have said whether they want to fork.
        self.pump_forks(world);
        // A purge above may have made a peer need a snapshot.
        self.pump_offers(world);

        // Promotion needs the feed to have reached the end of the log (N2).
        self.maybe_promote(world);
        // One release covers everything that this turn committed or confirmed (N3). A hand-over waits until no batch is
        // held (N5), so it comes after the release.
        self.release(world);
        versions::pump_carrying(self, world)?;
        self.pump_handover(world)?;
        // This runs after every step that may send entries, because entries also carry the commit index.
        self.pump_commit_notices(world)?;
        // The server's role and the processes of the peers change without a step of the core.
        self.publish_pairing(world);
        // Last, so that the status shows the result of the whole turn. Gateways are told what it shows.
        self.report(world);
        self.pump_taps(world)
    }

    /// When [`Node::turn`] must be called even if nothing happens, in microseconds of the world's clock.
    pub fn deadline_us(&self) -> u64 {
        let deadlines = [
            self.membership.deadline_us(),
            self.rotation.deadline_us(),
            self.peers.deadline_us(),
            self.server.deadline_us(),
            self.leadership.deadline_us(),
            self.snapshots.deadline_us(),
            self.forks.deadline_us(),
            self.repair.deadline_us(),
            self.log_hold.deadline_us(),
            self.readers.deadline_us(),
            self.taps.deadline_us(),
            self.receipts.deadline_us(),
            self.watches.deadline_us(),
            self.reports.deadline_us(),
        ];
        deadlines.into_iter().fold(self.raft.next_deadline_us(), u64::min)
    }
}

fn core_settings(id: NodeId, settings: &Settings, seed: u64) -> redisraft_consensus::Settings {
    redisraft_consensus::Settings {
        id,
        election_timeout_us: settings.election_timeout_ms * 1000,
        heartbeat_us: settings.request_timeout_ms * 1000,
        max_inflight_messages: settings.messages_in_flight() as usize,
        max_message_bytes: settings.append_req_max_bytes.min(MAX_MESSAGE_BYTES),
        lease_us: settings.lease_us(),
        seed,
    }
}
