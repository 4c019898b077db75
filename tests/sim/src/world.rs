//! The simulator's `World`. It records a node's actions, which are carried out after the turn.

use crate::links::{CaptureLink, FeedItem, Links};
use crate::random::Random;
use crate::small_map::SmallMap;
use crate::snapshots::Worker;
use crate::store::{DIRECTORY, Promise, Store};
use crate::{coverage, growth};
use bytes::Bytes;
use redisraft_consensus::{NodeId, Position};
use redisraft_model::bridge::Bridge;
use redisraft_model::dataset::failures::Note;
use redisraft_model::server::version::Server;
use redisraft_net::{Caller, Incarnation, OLDEST_VERSION};
use redisraft_node::frames::{Encoded, kinds};
use redisraft_node::report::{LogReport, PeerReport};
use redisraft_node::{ClockReading, Damage, World};
use redisraft_storage::log::{self, CorruptEntry, Entry, LogError, WriteRequest};
use redisraft_storage::snapshot::Job;
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub const FEED_PORT: u16 = 7000;

/// A wake-up from one thread to the other.
#[derive(Clone, Default)]
pub struct Wake(Arc<AtomicBool>);

impl Wake {
    fn closure(&self) -> Box<dyn Fn() + Send + Sync> {
        let flag = self.0.clone();
        Box::new(move || flag.store(true, Ordering::Relaxed))
    }

    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn take(&self) -> bool {
        // Only one thread runs at a time, so this needs no atomic exchange.
        let was_set = self.is_set();
        self.0.store(false, Ordering::Relaxed);
        was_set
    }
}

pub struct SimWorld {
    /// What this process's clock shows during the turn.
    pub now_us: u64,
    pub logs_timestamps: bool,
    /// The wall clock, in seeds whose machines must roughly agree on it.
    pub wall_clock_ms: Option<u64>,
    /// The clock by which the server expires keys, at `now_us`.
    pub server_clock: Option<ClockReading>,
    pub random: Random,
    pub bridge: Arc<Bridge>,
    pub wake_raft: Wake,
    pub wake_main: Wake,
    /// `None` before the machine belongs to a cluster.
    pub store: Option<Store>,
    /// Beside the log.
    pub snapshots: Option<Worker>,
    /// What the disk holds while the log is being replaced.
    pub replacing: Option<Promise>,
    /// What the disk held before the log was replaced in this turn: the new log has to know the same term and vote.
    pub replaced: Option<Promise>,
    pub scrub_bytes_per_s: u64,
    /// Of a thousand logs that are replaced, so many lose their process meanwhile.
    pub crash_replacing_per_mille: u64,
    pub links: Links,
    /// Frames of this turn.
    pub sent: Vec<(NodeId, Encoded)>,
    pub peers: Vec<(NodeId, String)>,
    /// Those of them whose link takes frames.
    connected: Vec<NodeId>,
    /// Those at whose address a process without a node answers.
    pub vacant: Vec<NodeId>,
    pub incarnation: Incarnation,
    /// The process that last answered at the address of each peer.
    pub incarnations: SmallMap<NodeId, Incarnation>,
    /// The callers that were turned away in this turn, and why.
    pub turned_away: Vec<(Caller, String)>,
    pub server: Option<Server>,
    /// That of the machine's last process.
    pub former_server: Option<Server>,
    /// The protocol that is spoken with each of them.
    pub versions: SmallMap<NodeId, u32>,
    /// Who was not dialled before.
    pub dialled: Vec<NodeId>,
    /// The snapshot that is asked for, and the farthest offset so far.
    wanted: Option<([u8; 32], u64)>,
    /// The server was told to go on with its dataset.
    pub went_on: bool,
    /// Bytes that the kernel takes of the feed before the rest counts as unsent.
    pub feed_kernel_bytes: usize,
    pub max_unwritten_bytes: u64,
    pub has_growth: bool,
    /// The notes on this machine's disk.
    pub notes: Vec<Note>,
    /// `None` if the secret is never replaced.
    pub secrets: Option<crate::secrets::Kept>,
    /// The nodes that a handshake would tell of their removal.
    pub dismissed: std::collections::BTreeSet<NodeId>,
    /// The process dies when so many calls of this world were made: none of the later ones has an effect.
    pub calls_left: Cell<Option<u64>>,
}

impl SimWorld {
    pub fn new(random: Random, store: Option<Store>, feed_kernel_bytes: usize) -> SimWorld {
        let (wake_raft, wake_main) = (Wake::default(), Wake::default());
        SimWorld {
            now_us: 0,
            logs_timestamps: false,
            notes: Vec::new(),
            secrets: None,
            dismissed: Default::default(),
            wall_clock_ms: None,
            server_clock: None,
            random,
            bridge: Arc::new(Bridge::new(wake_raft.closure(), wake_main.closure())),
            wake_raft,
            wake_main,
            store,
            snapshots: None,
            replacing: None,
            replaced: None,
            scrub_bytes_per_s: 0,
            crash_replacing_per_mille: 0,
            links: Links::default(),
            sent: Vec::new(),
            peers: Vec::new(),
            connected: Vec::new(),
            vacant: Vec::new(),
            incarnation: 0,
            incarnations: SmallMap::default(),
            turned_away: Vec::new(),
            server: None,
            former_server: None,
            versions: SmallMap::default(),
            dialled: Vec::new(),
            wanted: None,
            went_on: false,
            feed_kernel_bytes,
            max_unwritten_bytes: u64::MAX,
            has_growth: false,
            calls_left: Cell::new(None),
        }
    }

    /// These processes answer at the addresses of the peers now, and nobody at the others.
    pub fn link(&mut self, listeners: &[(NodeId, Incarnation)]) {
        let ids = || listeners.iter().map(|(id, _)| id);
        if !self.connected.iter().eq(ids()) {
            self.connected = ids().copied().collect();
        }
        self.incarnations.extend(listeners.iter().copied());
    }

    pub fn store(&self) -> &Store {
        self.store.as_ref().expect("a node has a log")
    }

    /// The process has died in the middle of its turn.
    pub fn is_dead(&self) -> bool {
        self.calls_left.get() == Some(0)
    }

    /// Counts a call that has an effect outside. False: the process is dead by now.
    fn lives(&self) -> bool {
        if let Some(left) = self.calls_left.get() {
            self.calls_left.set(Some(left.saturating_sub(1)));
            return left > 1;
        }
        true
    }
}

/// Ends the turn of a process that has died in it; nobody sees this.
fn died() -> LogError {
    LogError::NotALog { directory: DIRECTORY.into() }
}

impl World for SimWorld {
    fn now_us(&self) -> u64 {
        self.now_us
    }

    /// The wall clock runs fast, so that a short run has idle periods.
    fn wall_clock_ms(&self) -> Option<u64> {
        self.logs_timestamps.then_some(self.wall_clock_ms.unwrap_or(self.now_us / 50))
    }

    fn read_clocks(&self) -> Option<ClockReading> {
        self.server_clock
    }

    fn fresh_replid(&mut self) -> String {
        self.random.replid()
    }

    fn bridge(&self) -> &Bridge {
        &self.bridge
    }

    fn keyring(&mut self) -> Option<&mut dyn redisraft_node::rotation::Keyring> {
        self.secrets.is_some().then_some(self as _)
    }

    fn server(&self) -> Option<Server> {
        self.server
    }

    fn peer_version(&self, peer: NodeId) -> u32 {
        self.versions.get(&peer).copied().unwrap_or(OLDEST_VERSION)
    }

    fn send_encoded(&mut self, to: NodeId, frame: Encoded) {
        if self.lives() {
            let version = self.peer_version(to);
            assert!(
                kinds::is_known_in(frame.kind, version),
                "node {to} speaks version {version}, and is sent a frame of kind {}",
                frame.kind
            );
            if frame.kind == kinds::Raft::Refused as u8 {
                coverage::mark("append refused");
            } else if frame.kind == kinds::Snapshot::Want as u8 {
                self.note_want(&frame.header);
            } else if frame.kind == kinds::Fork::Busy as u8 {
                coverage::mark("node waits for its turn to fork");
            }
            if let Some(store) = &self.store {
                crate::durable::check(store, to, &frame);
            }
            self.sent.push((to, frame));
        }
    }

    fn set_peers(&mut self, peers: &[(NodeId, String)]) {
        if self.lives() {
            let new = peers.iter().filter(|peer| !self.peers.contains(peer));
            self.dialled.extend(new.map(|(id, _)| *id));
            let stays = |id: &NodeId| self.peers.iter().any(|peer| peer.0 == *id && peers.contains(peer));
            self.connected.retain(stays);
            self.incarnations.retain_keys(stays);
            // What is queued for a link is lost with it, and never reaches the node's next address.
            self.sent.retain(|(id, _)| stays(id) || !peers.iter().any(|peer| peer.0 == *id));
            self.peers = peers.to_vec();
        }
    }

    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn incarnation_at(&self, id: NodeId) -> Option<Incarnation> {
        self.incarnations.get(&id).copied()
    }

    fn refuse_release(&mut self, caller: Caller) {
        panic!("the release of {caller:?} is refused");
    }

    fn turn_away(&mut self, caller: Caller, reason: &str) {
        if self.lives() {
            self.turned_away.push((caller, reason.to_string()));
        }
    }

    fn is_vacant(&self, id: NodeId) -> bool {
        self.vacant.contains(&id)
    }

    fn peer_report(&mut self, id: NodeId) -> PeerReport {
        PeerReport { connected: self.connected.contains(&id), ..PeerReport::default() }
    }

    fn rejected_links(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Taken in any case: a dead process's log is never written.
    fn submit(&mut self, request: WriteRequest) {
        self.lives();
        if request.truncate_from.is_some() {
            coverage::mark("entries cut away");
        }
        if request.trusted == Some(false) {
            coverage::mark("older log noticed");
        }
        self.store.as_mut().expect("a node has a log").submit(request);
    }

    fn read(&self, index: u64) -> Result<Entry, LogError> {
        self.store().read(index)
    }

    fn corrupt_entries(&self) -> Vec<CorruptEntry> {
        self.store().corrupt_entries()
    }

    fn damage(&self) -> Damage {
        self.store().damage()
    }

    /// Taken in any case, as above.
    fn fill(&mut self, entry: Entry) -> Result<bool, LogError> {
        self.lives();
        self.store.as_mut().expect("a node has a log").fill(entry)
    }

    /// In memory in any case: a dead process's files stay.
    fn purge(&mut self, through: u64) -> u64 {
        self.lives();
        let durable = self.snapshots.as_ref().and_then(Worker::durable).map_or(0, |about| about.id.index);
        assert!(through <= durable, "N8: purged up to {through}, the newest snapshot is of entry {durable}");
        let store = self.store.as_mut().expect("a node has a log");
        let before = store.base().0;
        let base = store.purge(through);
        if base > before {
            coverage::mark("log purged");
        }
        base
    }

    fn set_spare_bytes(&mut self, bytes: u64) {
        if let Some(store) = self.store.as_mut().filter(|_| self.has_growth) {
            store.log_mut().set_spare_bytes(bytes);
        }
    }

    /// No plan without the feature has this limit.
    fn default_log_bytes(&self) -> u64 {
        growth::LOG_BYTES
    }

    fn exact_entries(&self) -> usize {
        if self.has_growth { growth::EXACT_ENTRIES } else { 1 << 16 }
    }

    fn replace_log(&mut self, base: Position) -> Result<(), LogError> {
        if !self.lives() {
            return Err(died());
        }
        let store = self.store.take().expect("a node has a log");
        self.replacing = Some(store.cutting());
        let (disk, options) = store.close();
        let position = (base.index, base.term);
        log::replace(&disk, Path::new(DIRECTORY), position, options.segment_bytes)?;
        let (mut store, _) = Store::open(&disk, options)?;
        store.set_scrub_rate(self.scrub_bytes_per_s);
        if self.has_growth {
            growth::make_sparse(&mut store);
        }
        if self.random.chance(self.crash_replacing_per_mille) {
            // Nothing has settled: some first part of these calls will have happened.
            coverage::mark("crashed while the log was replaced");
            self.calls_left.set(Some(0));
            return Err(died());
        }
        disk.settle();
        coverage::mark("snapshot installed");
        self.replaced = self.replacing.take();
        self.store = Some(store);
        Ok(())
    }

    fn is_discarding(&self) -> bool {
        self.snapshots.as_ref().is_some_and(|worker| worker.is_discarding())
    }

    fn note(&mut self, note: &Note) {
        if self.lives() {
            self.notes.push(note.clone());
        }
    }

    fn snapshot(&mut self, job: Job) {
        if self.lives() {
            if let Job::Receive { .. } = &job {
                coverage::mark("snapshot offered and wanted");
            }
            self.snapshots.as_mut().expect("a node has a snapshot store").submit(job);
        }
    }

    fn log_report(&self) -> LogReport {
        LogReport::default()
    }

    fn feed_port(&self) -> u16 {
        FEED_PORT
    }

    fn feed_continue(&mut self, replid: &str) {
        if self.lives() {
            self.went_on = true;
            self.answer_psync(FeedItem::Continue { replid: replid.to_string() });
        }
    }

    fn feed_full_resync(&mut self, replid: &str, offset: u64, rdb_bytes: u64) {
        if self.lives() {
            self.answer_psync(FeedItem::FullResync { replid: replid.to_string(), offset, rdb_bytes });
        }
    }

    fn feed_write(&mut self, bytes: Bytes) {
        if !self.lives() {
            return;
        }
        if let Some(link) = self.links.open_feed().filter(|link| link.streaming) {
            link.push(FeedItem::Bytes(bytes));
        }
    }

    fn feed_unsent(&self) -> usize {
        let queued =
            self.links.feed.as_ref().filter(|link| !link.closed).map_or(0, |link| link.queued_bytes());
        queued.saturating_sub(self.feed_kernel_bytes)
    }

    fn feed_close(&mut self) {
        if self.lives()
            && let Some(link) = self.links.feed.as_mut().filter(|link| !link.closed)
        {
            link.close(&mut self.random);
        }
    }

    fn capture_start(&mut self, replid: &str, next_offset: u64) {
        if self.lives() {
            self.links.capture_buffer.go_on_at(next_offset);
            self.links.capture = Some(CaptureLink::new(replid, next_offset));
        }
    }

    fn capture_read(&mut self, parse: &mut dyn FnMut(&[u8]) -> usize) {
        let used = parse(&self.links.capture_buffer.bytes);
        self.links.capture_buffer.consume(used);
    }

    fn capture_acknowledge(&mut self, _: u64) {}

    fn max_unwritten_bytes(&self) -> u64 {
        self.max_unwritten_bytes
    }

    fn capture_stop(&mut self) {
        if self.lives() {
            self.links.capture = None;
            self.links.capture_buffer = Default::default();
        }
    }
}

impl SimWorld {
    /// A part that is asked for again, and is not the first: what had come before it is kept.
    fn note_want(&mut self, header: &[u8]) {
        let Some((id, rest)) = header.split_first_chunk() else { return };
        let offset = rest.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        match &mut self.wanted {
            Some((of, farthest)) if of == id => {
                if offset > 0 && offset <= *farthest {
                    coverage::mark("snapshot resumed");
                }
                *farthest = offset.max(*farthest);
            }
            wanted => *wanted = Some((*id, offset)),
        }
    }

    fn answer_psync(&mut self, item: FeedItem) {
        if let Some(link) = self.links.open_feed().filter(|link| !link.streaming) {
            link.push(item);
            link.streaming = true;
        }
    }
}
