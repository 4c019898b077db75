//! The `World` of the unit tests, which records everything that the node does.

use crate::frames::{Encoded, kinds};
use crate::report::{LogReport, PeerReport};
use crate::rotation::Keyring;
use crate::rotation::tests::Disk;
use crate::{AsideJob, Damage, World};
use bytes::Bytes;
use redisraft_consensus::{NodeId, Position};
use redisraft_model::bridge::Bridge;
use redisraft_model::server::version::Server;
use redisraft_net::{Caller, Incarnation, OLDEST_VERSION, PROTOCOL_VERSION};
use redisraft_storage::log::{CorruptEntry, Entry, LogError, WriteRequest};
use redisraft_storage::snapshot::Job;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// One event of the feed.
#[derive(Debug, PartialEq, Eq)]
pub enum Fed {
    Continue(String),
    FullResync(String, u64),
    Bytes(Bytes),
    Close,
}

pub struct PaperWorld {
    pub now_us: u64,
    pub bridge: Bridge,
    replids: u64,
    pub sent: Vec<(NodeId, Encoded)>,
    pub dialled: Vec<NodeId>,
    addresses: BTreeMap<NodeId, String>,
    /// The process that listens at each address, if it is not the usual one: see [`PaperWorld::process_at`].
    pub listeners: BTreeMap<String, Option<Incarnation>>,
    pub turned_away: Vec<(Caller, String)>,
    pub entries: Vec<Entry>,
    /// Entries that cannot be read; those with `true` are filled, and durable when the test says so.
    damaged: BTreeMap<u64, bool>,
    damage: Damage,
    /// Damaged records that nobody has read yet.
    unseen: RefCell<BTreeSet<u64>>,
    /// How often the list of corrupt entries was taken.
    pub lists: Cell<usize>,
    /// Whether what is damaged on the disk can still be read from memory.
    pub in_memory: bool,
    /// Whether only a caller that waits for the disk gets an entry.
    pub reads_slowly: bool,
    /// The payload bytes of all entries that were read.
    pub read_bytes: Cell<usize>,
    /// The jobs for another thread, if the test runs them. Otherwise each runs at once.
    pub aside: RefCell<Option<Vec<AsideJob>>>,
    /// Links that are down.
    pub unconnected: BTreeSet<NodeId>,
    /// Peers at whose address a process without a cluster answers.
    pub vacant: BTreeSet<NodeId>,
    keyring: Disk,
    pub trust_written: bool,
    /// Last write taken; it is durable when the test says so.
    pub submitted: u64,
    pub fed: Vec<Fed>,
    pub unsent: usize,
    /// The dataset of the last full resync, and how long it was said to be.
    pub rdb: Vec<u8>,
    rdb_wanted: usize,
    /// The base of the log, which `entries` follow.
    pub begins_behind: u64,
    pub purged: u64,
    pub default_log_bytes: u64,
    pub replaced: Vec<Position>,
    pub jobs: Vec<Job>,
    /// Bytes of the local server's stream that were not consumed.
    pub captured: Vec<u8>,
    /// Replication id and first byte wanted, for each time that the capture link was opened.
    pub captures: Vec<(String, u64)>,
    pub max_unwritten_bytes: u64,
    pub capture_stops: usize,
    /// The offsets that were acknowledged on the capture link.
    pub capture_acknowledgements: Vec<u64>,
    /// The kind and version of the local server.
    pub server: Option<Server>,
    /// The processes whose release the node has refused.
    pub refused: Vec<Caller>,
    /// Peers of the last release.
    pub former: BTreeSet<NodeId>,
    /// The test answers the frames about forks. Otherwise the peers agree to each fork at once.
    pub plays_forks: bool,
}

impl PaperWorld {
    pub fn new(entries: Vec<Entry>) -> PaperWorld {
        PaperWorld {
            now_us: 1_000_000,
            bridge: Bridge::new(Box::new(|| {}), Box::new(|| {})),
            replids: 0,
            sent: Vec::new(),
            dialled: Vec::new(),
            addresses: BTreeMap::new(),
            listeners: BTreeMap::new(),
            turned_away: Vec::new(),
            entries,
            damaged: BTreeMap::new(),
            damage: Damage::default(),
            unseen: RefCell::default(),
            lists: Cell::new(0),
            in_memory: false,
            reads_slowly: false,
            read_bytes: Cell::new(0),
            aside: RefCell::default(),
            unconnected: BTreeSet::new(),
            vacant: BTreeSet::new(),
            keyring: Disk::new(0),
            trust_written: false,
            submitted: 0,
            fed: Vec::new(),
            unsent: 0,
            rdb: Vec::new(),
            rdb_wanted: 0,
            begins_behind: 0,
            purged: 0,
            default_log_bytes: redisraft_model::settings::DEFAULT_LOG_BYTES,
            replaced: Vec::new(),
            jobs: Vec::new(),
            captured: Vec::new(),
            captures: Vec::new(),
            max_unwritten_bytes: u64::MAX,
            capture_stops: 0,
            capture_acknowledgements: Vec::new(),
            server: None,
            refused: Vec::new(),
            former: BTreeSet::new(),
            plays_forks: false,
        }
    }

    /// The address at which node `id` is dialled.
    pub fn address_of(&self, id: NodeId) -> Option<&str> {
        self.addresses.get(&id).map(String::as_str)
    }

    /// The process that answers at `address`. Usually there is one, and its incarnation is the port.
    fn process_at(&self, address: &str) -> Option<Incarnation> {
        let usual = || address.rsplit_once(':')?.1.parse().ok();
        self.listeners.get(address).copied().unwrap_or_else(usual)
    }

    /// Damages a record, which the log notices only when it is read.
    pub fn harm_unseen(&mut self, index: u64) {
        self.harm(index);
        self.unseen.get_mut().insert(index);
    }

    /// The record of this entry is damaged from now on, and the log knows.
    pub fn harm(&mut self, index: u64) {
        assert!(index <= self.last_index());
        self.damaged.insert(index, false);
        self.damage.found += 1;
    }

    /// Makes the filled entries durable.
    pub fn persist_filled(&mut self) {
        let before = self.damaged.len();
        self.damaged.retain(|_, filled| !*filled);
        self.damage.repaired += (before - self.damaged.len()) as u64;
    }

    /// The record can be read after all.
    pub fn heal(&mut self, index: u64) {
        self.damaged.remove(&index);
        self.damage.repaired += 1;
    }

    /// Index of the last entry of the log.
    pub fn last_index(&self) -> u64 {
        self.begins_behind + self.entries.len() as u64
    }
}

impl PaperWorld {
    fn corrupt_entry(&self, index: u64) -> CorruptEntry {
        let entry = &self.entries[(index - self.begins_behind) as usize - 1];
        CorruptEntry {
            index,
            term: entry.term,
            kind: entry.kind,
            payload_bytes: entry.payload.len() as u32,
            file: PathBuf::from("1.log"),
            offset: 4096 * index,
            expected: "crc 1".into(),
            found: "crc 2".into(),
        }
    }
}

impl World for PaperWorld {
    fn now_us(&self) -> u64 {
        self.now_us
    }

    fn fresh_replid(&mut self) -> String {
        self.replids += 1;
        // Node ids are made of the first digits.
        format!("{0:08x}{0:032x}", self.replids)
    }

    fn bridge(&self) -> &Bridge {
        &self.bridge
    }

    fn keyring(&mut self) -> Option<&mut dyn Keyring> {
        Some(&mut self.keyring)
    }

    fn server(&self) -> Option<Server> {
        self.server
    }

    fn peer_version(&self, peer: NodeId) -> u32 {
        if self.former.contains(&peer) { OLDEST_VERSION } else { PROTOCOL_VERSION }
    }

    fn send_encoded(&mut self, to: NodeId, frame: Encoded) {
        assert!(
            kinds::is_known_in(frame.kind, self.peer_version(to)),
            "node {to} does not know kind {}",
            frame.kind
        );
        let hands_over = frame.kind == kinds::Raft::TimeoutNow as u8;
        assert!(!hands_over || self.bridge.lease_until_us() == 0, "a successor is called under a lease");
        self.sent.push((to, frame));
    }

    fn set_peers(&mut self, peers: &[(NodeId, String)]) {
        self.dialled = peers.iter().map(|(id, _)| *id).collect();
        self.addresses = peers.iter().cloned().collect();
    }

    fn incarnation(&self) -> Incarnation {
        1
    }

    fn incarnation_at(&self, id: NodeId) -> Option<Incarnation> {
        let incarnation = self.process_at(self.address_of(id)?)?;
        Some(incarnation)
    }

    fn turn_away(&mut self, caller: Caller, reason: &str) {
        self.turned_away.push((caller, reason.to_string()));
    }

    fn refuse_release(&mut self, caller: Caller) {
        self.refused.push(caller);
    }

    fn is_vacant(&self, id: NodeId) -> bool {
        self.vacant.contains(&id)
    }

    fn peer_report(&mut self, id: NodeId) -> PeerReport {
        let is_gone = self.address_of(id).is_some_and(|address| self.process_at(address).is_none());
        PeerReport { connected: !self.unconnected.contains(&id) && !is_gone, ..PeerReport::default() }
    }

    fn rejected_links(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    fn submit(&mut self, request: WriteRequest) {
        assert!(request.id > self.submitted, "writes come in order");
        self.submitted = request.id;
        self.trust_written = request.trusted.unwrap_or(self.trust_written);
        if let Some(from) = request.truncate_from {
            self.entries.truncate((from - self.begins_behind) as usize - 1);
            self.damaged.split_off(&from);
        }
        for entry in request.entries {
            assert_eq!(entry.index, self.last_index() + 1, "the log has no holes");
            assert!(entry.is_intact());
            self.entries.push(entry);
        }
    }

    fn read(&self, index: u64) -> Result<Entry, LogError> {
        self.unseen.borrow_mut().remove(&index);
        match self.damaged.get(&index) {
            Some(false) if !self.in_memory => Err(LogError::Damaged(Box::new(self.corrupt_entry(index)))),
            _ => Ok(self.entries[(index - self.begins_behind) as usize - 1].clone()),
        }
    }

    fn read_soon(&self, index: u64) -> Result<Option<Entry>, LogError> {
        let entry = (!self.reads_slowly).then(|| self.read(index)).transpose()?;
        self.read_bytes.update(|bytes| bytes + entry.as_ref().map_or(0, |entry| entry.payload.len()));
        Ok(entry)
    }

    fn run_aside(&self, job: AsideJob) {
        match &mut *self.aside.borrow_mut() {
            Some(jobs) => jobs.push(job),
            None => job(&self.bridge),
        }
    }

    fn corrupt_entries(&self) -> Vec<CorruptEntry> {
        self.lists.set(self.lists.get() + 1);
        let unseen = self.unseen.borrow();
        let known = self.damaged.keys().filter(|index| !unseen.contains(index));
        known.map(|index| self.corrupt_entry(*index)).collect()
    }

    fn damage(&self) -> Damage {
        Damage { found: self.damage.found - self.unseen.borrow().len() as u64, ..self.damage }
    }

    fn fill(&mut self, entry: Entry) -> Result<bool, LogError> {
        let Some(filled) = self.damaged.get_mut(&entry.index) else { return Ok(false) };
        if self.entries[(entry.index - self.begins_behind) as usize - 1] != entry {
            let (file, index) = (PathBuf::from("1.log"), entry.index);
            return Err(LogError::PayloadChanged { file, index, expected: 1, found: 2 });
        }
        *filled = true;
        Ok(true)
    }

    fn purge(&mut self, through: u64) -> u64 {
        self.purged = self.purged.max(through);
        self.damaged = self.damaged.split_off(&(through + 1));
        self.purged
    }

    fn replace_log(&mut self, base: Position) -> Result<(), LogError> {
        self.entries.clear();
        self.begins_behind = base.index;
        self.submitted = 0;
        self.replaced.push(base);
        Ok(())
    }

    fn note(&mut self, _: &redisraft_model::dataset::failures::Note) {}

    fn snapshot(&mut self, job: Job) {
        self.jobs.push(job);
    }

    fn is_discarding(&self) -> bool {
        self.jobs.iter().any(|job| matches!(job, Job::Discard { .. }))
    }

    fn log_report(&self) -> LogReport {
        LogReport::default()
    }

    fn feed_port(&self) -> u16 {
        7777
    }

    fn feed_continue(&mut self, replid: &str) {
        self.fed.push(Fed::Continue(replid.to_string()));
    }

    fn feed_full_resync(&mut self, replid: &str, offset: u64, rdb_bytes: u64) {
        self.rdb_wanted = rdb_bytes as usize;
        self.rdb.clear();
        self.fed.push(Fed::FullResync(replid.to_string(), offset));
    }

    fn feed_write(&mut self, bytes: Bytes) {
        match self.rdb.len() < self.rdb_wanted {
            true => self.rdb.extend_from_slice(&bytes),
            false => self.fed.push(Fed::Bytes(bytes)),
        }
    }

    fn feed_unsent(&self) -> usize {
        self.unsent
    }

    fn feed_close(&mut self) {
        self.fed.push(Fed::Close);
    }

    fn capture_start(&mut self, replid: &str, next_offset: u64) {
        self.captures.push((replid.to_string(), next_offset));
    }

    fn capture_read(&mut self, parse: &mut dyn FnMut(&[u8]) -> usize) {
        let used = parse(&self.captured);
        self.captured.drain(..used);
    }

    fn capture_acknowledge(&mut self, offset: u64) {
        self.capture_acknowledgements.push(offset);
    }

    fn default_log_bytes(&self) -> u64 {
        self.default_log_bytes
    }

    fn max_unwritten_bytes(&self) -> u64 {
        self.max_unwritten_bytes
    }

    fn capture_stop(&mut self) {
        self.capture_stops += 1;
    }
}
