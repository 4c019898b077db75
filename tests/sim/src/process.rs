//! One server process with the module. It replaces the runtime (`node/runtime/`), and passes events to the node
//! turn by turn.

use crate::coverage;
use crate::links::CaptureStage;
use crate::random::Random;
use crate::redis::dump::DATA_DIRECTORY;
use crate::redis::{Delivery, Kill, Outcome, Server, Turn};
use crate::snapshots::Worker;
use crate::store::{DIRECTORY, Store};
use crate::threads::Threads;
use crate::wire::Wire;
use crate::world::SimWorld;
use bytes::Bytes;
use redisraft_consensus::{NodeId, Position};
use redisraft_model::bridge::{ToLinks, ToMain, ToRaft, ToRuntime};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::settings::Settings;
use redisraft_model::status::{HandoverStatus, State, Status};
use redisraft_net::{Caller, PeerIdentity};
use redisraft_node::requests::without_node;
use redisraft_node::runtime::replicas::Replicas;
use redisraft_node::versions::{self, FormerRun};
use redisraft_node::{Fatal, Node, Start, World, runtime};
use redisraft_restore::Restorer;
use redisraft_storage::log::Secrets;
use redisraft_storage::snapshot::{Done, Job};
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

/// What the sockets have for the raft thread.
#[derive(Debug)]
pub enum RaftEvent {
    Frame { to: NodeId, from: Caller, kind: u8, header: Vec<u8>, payload: Bytes },
    PeerSending { from: Caller },
    TurnedAway { by: NodeId, reason: String },
    PeerUp { id: NodeId },
    PeerUnreachable { id: NodeId },
    CaptureUp,
    FeedPsync { replid: String, offset: i64 },
    FeedAck { offset: u64 },
    FeedLost,
}

pub struct Process {
    /// Tells this life of the machine from earlier ones.
    pub life: u64,
    pub world: SimWorld,
    pub server: Server,
    pub node: Option<Node>,
    pub inbox: VecDeque<RaftEvent>,
    /// What the main thread has asked of the connections for forwarding.
    pub for_links: Vec<ToLinks>,
    /// Connections from peers: who has dialled, and whom.
    pub wires: BTreeMap<(Caller, NodeId), Wire>,
    pub settings: Arc<Settings>,
    pub feed_token: Vec<u8>,
    pub threads: Threads,
    /// From its first `RAFT.RESTORE` on.
    pub restorer: Option<Arc<Restorer>>,
    /// The restores that read the log.
    replicas: Replicas,
    /// The last write that the node was told to be durable.
    durable_told: u64,
    /// The commit index that the judge has seen.
    pub judged: u64,
    /// How often disk and main thread have stood still for longer than their limits.
    stalls: (u64, u64),
}

/// What a turn of the raft thread came to.
pub enum Ended {
    /// The process goes on; the raft thread must look again at once.
    No {
        look_again: bool,
    },
    /// It died in the middle, as it was told to.
    Dead,
    Fatal(Fatal),
}

impl Process {
    pub fn new(
        life: u64,
        world: SimWorld,
        server: Server,
        settings: Arc<Settings>,
        feed_token: Vec<u8>,
    ) -> Process {
        world.bridge.publish(Arc::new(Status { state: State::Uninitialized, ..Status::default() }));
        Process {
            life,
            world,
            server,
            node: None,
            inbox: VecDeque::new(),
            for_links: Vec::new(),
            wires: BTreeMap::new(),
            settings,
            feed_token,
            threads: Threads::default(),
            restorer: None,
            replicas: Replicas::default(),
            durable_told: 0,
            judged: 0,
            stalls: (0, 0),
        }
    }

    /// Starts the node that the log describes, and tells the server to follow it.
    pub fn start_node(&mut self, seed: u64, addresses: &Addresses) -> Result<(), Fatal> {
        // A log in memory needs no scrubbing, as in `node/runtime/world.rs`.
        let scrub_bytes_per_s = if self.settings.persist { self.settings.log_scrub_bytes_per_s } else { 0 };
        self.world.scrub_bytes_per_s = scrub_bytes_per_s;
        self.world.store.as_mut().expect("a node has a log").set_scrub_rate(scrub_bytes_per_s);
        if self.settings.witness {
            self.make_sparse();
        }
        let log = self.world.store().log();
        let snapshot = self.world.snapshots.as_ref().and_then(Worker::durable).cloned();
        if snapshot.is_some() {
            coverage::mark("started from a snapshot");
        }
        runtime::check(Path::new(DIRECTORY), log, snapshot.as_ref(), &log.holes())?;
        let (entries, members) = runtime::read_back(log, snapshot.as_ref())?;
        let (index, term) = log.base();
        self.make_sparse();
        let identity = self.world.store().identity().clone();
        let (cluster_id, node_id) = (identity.cluster_id.clone(), identity.node_id);
        let secrets = self.world.secrets.as_ref().map_or(Secrets::One(identity.secret), |kept| kept.secrets);
        self.world.secrets.iter_mut().for_each(|kept| kept.hold(node_id, secrets));
        self.world.bridge.set_identity(Some(PeerIdentity {
            cluster_id,
            node_id,
            secret: secrets.used(),
            other_secret: secrets.other(),
        }));
        let start = Start {
            id: identity.node_id,
            cluster_id: identity.cluster_id,
            secret: secrets.used().to_vec(),
            settings: self.settings.clone(),
            seed,
            hard_state: self.world.store().hard_state(),
            promise_us: self.world.store().log().promise_us(),
            trusted: self.world.store().is_trusted(),
            base: Position { index, term },
            entries,
            snapshot,
            members,
            addresses: addresses.clone(),
            feed_token: self.feed_token.clone(),
            notes: self.world.notes.clone(),
        };
        (self.durable_told, self.judged) = (0, 0);
        let mut node = Node::new(start, &mut self.world);
        node.resume_rotation(secrets);
        let past_loads = self.world.snapshots.as_ref().map(Worker::past_loads).unwrap_or_default();
        if past_loads.failure.is_some() {
            coverage::mark("started with a snapshot that does not load");
        }
        node.resume_loads(&self.world, past_loads);
        if let Some(server) = self.world.former_server.take().filter(|_| self.life > 1) {
            versions::resume(&mut node, &mut self.world, FormerRun { server, dump: None })?;
        }
        // A dump that was finished while the process was being killed.
        let dump = Path::new(DATA_DIRECTORY).join(runtime::dump_name(node.cluster_id(), node.id()));
        self.world.snapshot(Job::Discard { file: dump });
        self.node = Some(node);
        self.world.bridge.tell_main(ToMain::Follow { port: crate::world::FEED_PORT });
        Ok(())
    }

    fn make_sparse(&mut self) {
        self.world.store.iter_mut().filter(|_| self.world.has_growth).for_each(crate::growth::make_sparse);
    }

    /// One turn of the raft thread.
    pub fn raft_turn(&mut self, now_us: u64) -> Ended {
        self.world.now_us = now_us;
        if self.world.has_growth {
            crate::growth::watch_room(&self.world);
        }
        match self.try_raft_turn() {
            _ if self.world.is_dead() => Ended::Dead,
            Err(fatal) => Ended::Fatal(fatal),
            Ok(()) => {
                let reads_wait = self.node.as_ref().is_some_and(Node::reads_wait_for_peers);
                Ended::No { look_again: self.world.bridge.set_reads_wait(reads_wait) }
            }
        }
    }

    fn try_raft_turn(&mut self) -> Result<(), Fatal> {
        self.receive_capture();
        while let Some(event) = self.inbox.pop_front() {
            self.on_event(event)?;
            if self.world.is_dead() {
                return Ok(());
            }
        }
        let mut messages = Vec::new();
        self.world.bridge.take_for_raft(&mut messages);
        for message in messages {
            self.on_message(message)?;
        }
        let Some(node) = &mut self.node else { return self.replicas.pump(None, &mut self.world) };
        let durable = self.world.store().durable()?;
        if durable > self.durable_told {
            self.durable_told = durable;
            node.on_durable(&mut self.world, durable)?;
        }
        while let Some(done) = self.world.snapshots.as_mut().and_then(Worker::take_answer) {
            if let Done::Read { reader, .. } = &done {
                coverage::mark(if reader >> 63 == 0 { "part of a snapshot sent" } else { "snapshot fed" });
            }
            node.on_snapshot_done(&mut self.world, done)?;
            if self.world.is_dead() {
                return Ok(());
            }
            // The log may have begun anew, and its writes count from the beginning.
        }
        node.turn(&mut self.world)?;
        match self.world.is_dead() {
            true => Ok(()),
            false => self.replicas.pump(Some(node), &mut self.world),
        }
    }

    /// Moves what has arrived on the capture link, and tells of its end.
    fn receive_capture(&mut self) {
        let links = &mut self.world.links;
        let Some(link) = &mut links.capture else { return };
        links.capture_buffer.receive(link, &mut self.world.random);
        if let CaptureStage::Lost { resumable } = link.stage {
            links.capture = None;
            coverage::mark(if resumable { "capture cut" } else { "capture refused" });
            if let Some(node) = &mut self.node {
                node.on_capture_lost(&mut self.world, "simulated", resumable);
            }
        }
    }

    fn on_event(&mut self, event: RaftEvent) -> Result<(), Fatal> {
        let Some(node) = &mut self.node else { return Ok(()) };
        let world = &mut self.world;
        match event {
            // A node that was taken out takes its links with it.
            RaftEvent::Frame { to, .. } if to != node.id() => {}
            RaftEvent::Frame { from, kind, header, payload, .. } => {
                node.on_call(world, from, kind, &header, &payload)?
            }
            RaftEvent::PeerSending { from } => node.on_peer_sending(world, from)?,
            RaftEvent::TurnedAway { by, reason } => node.on_turned_away(world, by, &reason),
            RaftEvent::PeerUp { id } => node.on_peer_up(world, id)?,
            RaftEvent::PeerUnreachable { id } => node.on_peer_unreachable(world, id)?,
            RaftEvent::CaptureUp => node.on_capture_up(),
            RaftEvent::FeedPsync { replid, offset } => node.on_feed_psync(world, &replid, offset),
            RaftEvent::FeedAck { offset } => node.on_feed_acknowledged(offset),
            RaftEvent::FeedLost => node.on_feed_lost(),
        }
        Ok(())
    }

    fn on_message(&mut self, message: ToRaft) -> Result<(), Fatal> {
        match (&mut self.node, message) {
            (Some(node), ToRaft::Node(request)) => node.on_request(&mut self.world, request)?,
            (None, ToRaft::Node(request)) => without_node(&self.world.bridge, &request),
            (Some(node), ToRaft::Runtime(ToRuntime::Configure(settings))) => {
                node.on_settings(&mut self.world, settings)?
            }
            (Some(node), ToRaft::Runtime(ToRuntime::Backup(request))) => {
                node.on_backup_request(&mut self.world, request)?
            }
            (None, ToRaft::Runtime(ToRuntime::Configure(_) | ToRuntime::Backup(_))) => {}
            (node, ToRaft::Runtime(ToRuntime::Replica { replica, request, reply })) => {
                self.replicas.ask(node.as_mut(), replica, request, reply)
            }
            (_, ToRaft::Runtime(ToRuntime::ReplicaGone { replica })) => self.replicas.forget(replica),
            (_, ToRaft::Links(message)) => self.for_links.push(message),
            (_, message) => panic!("not part of the simulation: {message:?}"),
        }
        Ok(())
    }

    /// A node that was taken out ends; the process goes on without one. Its id and its log.
    pub fn retire_if_removed(&mut self) -> Option<(NodeId, Store)> {
        let mut node = self.node.take_if(|node| node.is_removed())?;
        let (id, cluster_id) = (node.id(), node.cluster_id().to_string());
        let leader_addr = node.where_to_go();
        node.retire(&mut self.world);
        self.threads.end_all(); // the simulated disk may be wiped under their open files
        self.restorer = None;
        self.world.bridge.set_identity(None);
        self.world.feed_close();
        self.world.capture_stop();
        self.world.snapshots = None;
        let store = self.world.store.take().expect("a node has a log");
        let status =
            Status { state: State::Removed, cluster_id, node_id: id, leader_addr, ..Status::default() };
        self.world.bridge.publish(Arc::new(status));
        self.world.bridge.tell_main(ToMain::Retire);
        Some((id, store))
    }

    /// The end of a turn of the raft thread.
    pub fn send_replies(&mut self, now_us: u64, random: &mut Random) -> Vec<Delivery> {
        match self.world.bridge.take_has_released() || self.server.raft_thread_sends {
            true => self.server.send_on_raft_thread(now_us, random),
            false => Vec::new(),
        }
    }

    /// One turn of the main thread.
    pub fn main_turn(&mut self, now_us: u64, wall_ms: u64, random: &mut Random) -> Outcome {
        let mut outcome = Outcome::default();
        let bridge = self.world.bridge.clone();
        let woken = self.world.wake_main.take();
        let mut turn = Turn {
            now_us,
            wall_ms,
            random,
            bridge: &bridge,
            links: &mut self.world.links,
            outcome: &mut outcome,
            woken,
        };
        self.server.turn(&mut turn);
        self.inbox.extend(outcome.events.drain(..));
        outcome
    }

    /// Somebody cuts a local link: what is under way is lost from some byte on.
    pub fn cut_local(&mut self, kill: Kill, random: &mut Random) {
        match kill {
            Kill::Feed => {
                if let Some(link) = self.world.links.open_feed() {
                    coverage::mark("feed cut");
                    link.close(random);
                    self.inbox.push_back(RaftEvent::FeedLost);
                }
            }
            Kill::Capture => {
                if let Some(link) = &mut self.world.links.capture {
                    link.cut(random);
                }
            }
        }
    }

    /// Marks what the node has come to.
    pub fn note_marks(&mut self, max_in_flight: u64) {
        let Some(node) = &self.node else { return };
        let in_flight = node.raft().progress().map(|(_, peer)| peer.inflight_messages as u64).max();
        if max_in_flight > 1 && in_flight == Some(max_in_flight) {
            coverage::mark("window full");
        }
        if self.world.bridge.is_behind() {
            coverage::mark("leader's disk is far behind");
        }
        let status = self.world.bridge.status();
        let own = status.member(status.node_id).and_then(|own| own.reported.preflight.ineligibility);
        if own == Some(redisraft_model::status::preflight::Ineligibility::Clock) {
            coverage::mark("clock found wrong");
        }
        let HandoverStatus { disk_stalls, main_stalls, .. } = status.handover;
        let (disk, main) = std::mem::replace(&mut self.stalls, (disk_stalls, main_stalls));
        for (stalled, mark) in [
            (disk_stalls > disk, "disk stood still for too long"),
            (main_stalls > main, "main thread stood still for too long"),
        ] {
            if stalled {
                coverage::mark(mark);
            }
        }
    }

    /// The raft thread has something to look at.
    pub fn raft_has_work(&self) -> bool {
        let capture = self.world.links.capture.as_ref();
        !self.inbox.is_empty()
            || self.server.raft_thread_sends
            || capture.is_some_and(|link| link.has_bytes() || matches!(link.stage, CaptureStage::Lost { .. }))
    }

    /// The main thread has something to look at.
    pub fn main_has_work(&self) -> bool {
        if self.server.is_busy() {
            return false;
        }
        let feed = self.world.links.feed.as_ref();
        let capture = self.world.links.capture.as_ref();
        self.server.has_work()
            || feed.is_some_and(|link| link.closed || !link.is_empty())
            || capture.is_some_and(|link| link.stage == CaptureStage::Requested)
    }
}
