//! The real world: mio sockets, the log on disk, the monotonic clock.

use super::snapshots::Worker;
use super::{founder_mark, server_record, start};
use crate::frames::Encoded;
use crate::limits::{ENTRY_TARGET_BYTES, EXACT_ENTRIES};
use crate::report::{LogReport, PeerReport};
use crate::rotation::Keyring;
use crate::{AsideJob, ClockReading, Damage, World};
use bytes::Bytes;
use redisraft_consensus::{NodeId, Position};
use redisraft_model::bridge::Bridge;
use redisraft_model::bridge::findings::RestartRisk;
use redisraft_model::dataset::failures::Note;
use redisraft_model::server::version::Server;
use redisraft_model::settings::Settings;
use redisraft_model::startup::log_disk::LogDisk;
use redisraft_model::startup::setup::Setup;
use redisraft_model::status::Latency;
use redisraft_model::time::clock;
use redisraft_net::{Caller, CaptureRequest, Incarnation, Links, OutFrame};
use redisraft_storage::log::{CorruptEntry, Entry, Erasure, Log, LogError, Secrets, WriteRequest};
use redisraft_storage::snapshot::Job;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, UNIX_EPOCH};

pub(super) struct RealWorld {
    pub links: Links,
    pub bridge: Arc<Bridge>,
    pub log: Option<Log>,
    /// The secrets that the log is writing.
    pub storing: Option<Secrets>,
    pub snapshots: Option<Worker>,
    pub aside: Option<Sender<AsideJob>>,
    /// Replaces the log with an empty one that starts after the given entry.
    replace: start::Replace,
    disk: Arc<LogDisk>,
    log_directory: PathBuf,
    /// `None` if the log is in memory.
    notes_directory: Option<PathBuf>,
    server: SocketAddr,
    server_release: Option<Server>,
    server_in_tls: bool,
    capture_secret: String,
    scrub_failure_reported: bool,
    /// The current settings, to be applied to a replaced log.
    settings: Arc<Settings>,
}

impl RealWorld {
    pub fn new(setup: &Setup, links: Links, bridge: Arc<Bridge>) -> RealWorld {
        let replace = start::replacer(setup, &links);
        RealWorld {
            links,
            bridge,
            log: None,
            storing: None,
            snapshots: None,
            aside: None,
            replace,
            disk: setup.disk.clone(),
            log_directory: setup.log_directory.clone(),
            notes_directory: setup.settings.persist.then(|| setup.log_directory.clone()),
            server: setup.server,
            server_release: setup.server_release,
            server_in_tls: setup.server_in_tls,
            capture_secret: setup.capture_secret.clone(),
            scrub_failure_reported: false,
            settings: setup.settings.clone(),
        }
    }

    fn log(&self) -> &Log {
        self.log.as_ref().expect("a node has a log")
    }

    /// The last write that is on disk. Any error is fatal.
    pub fn durable(&mut self) -> Result<u64, LogError> {
        self.log.as_mut().map_or(Ok(0), |log| log.durable())
    }

    /// Logs once that the scrubber has found damage which would make the next start fail.
    pub fn tell_scrub_failure(&mut self) {
        if let Some(error) =
            self.log.as_ref().filter(|_| !self.scrub_failure_reported).and_then(Log::scrub_failure)
        {
            self.scrub_failure_reported = true;
            let line = format!("the next start will refuse this log: {error}");
            self.bridge.findings.set_restart_risk(RestartRisk::DamagedLog, Some(line));
        }
    }

    pub fn close_log(&mut self) {
        (self.log, self.scrub_failure_reported) = (None, false);
        self.bridge.findings.set_restart_risk(RestartRisk::DamagedLog, None);
    }

    /// Sends the queued frames, then starts the queued disk writes.
    pub fn flush(&mut self) {
        self.links.flush();
        if let Some(log) = &mut self.log {
            log.start_writing();
        }
    }

    pub fn configure(&mut self, settings: &Arc<Settings>) {
        self.settings = settings.clone();
        let connect_timeout = Duration::from_millis(settings.connection_timeout_ms);
        self.links.set_timeouts(connect_timeout, Duration::from_millis(settings.reconnect_interval_ms));
        self.configure_log();
    }

    fn configure_log(&mut self) {
        let settings = &self.settings;
        if let Some(log) = &mut self.log {
            log.set_fsync(settings.log_fsync);
            log.set_exact_entries(EXACT_ENTRIES);
            log.set_cache_bytes(settings.cache_bytes());
            // A log in memory needs no scrubbing.
            let rate = if settings.persist { settings.log_scrub_bytes_per_s } else { 0 };
            if let Err(error) = log.set_scrub_rate(rate) {
                log::error!("the log is not checked in the background: {error}");
            }
        }
    }
}

/// Random bytes of the system, as hex.
pub(super) fn random_hex(bytes: usize) -> String {
    redisraft_text::random_hex(bytes).expect("the system has random numbers: the links needed them at load")
}

impl World for RealWorld {
    fn now_us(&self) -> u64 {
        clock::now_us()
    }

    fn wall_clock_ms(&self) -> Option<u64> {
        UNIX_EPOCH.elapsed().ok().map(|since| since.as_millis() as u64)
    }

    fn read_clocks(&self) -> Option<ClockReading> {
        // A pause of this thread between the two clocks would look like a jump of the time of day.
        loop {
            let (now_us, time_ms) = (clock::now_us(), self.wall_clock_ms().unwrap_or(0));
            if clock::now_us() - now_us < 10_000 {
                return Some(ClockReading { now_us, time_ms });
            }
        }
    }

    fn fresh_replid(&mut self) -> String {
        random_hex(20)
    }

    fn bridge(&self) -> &Bridge {
        &self.bridge
    }

    fn keyring(&mut self) -> Option<&mut dyn Keyring> {
        Some(self)
    }

    fn server(&self) -> Option<Server> {
        self.server_release
    }

    fn record_server(&mut self, dump: Option<(Position, u64)>) {
        if let Some(server) = self.server_release {
            server_record::write(self.disk.as_ref(), &self.log_directory, server, dump);
        }
    }

    fn end_founding(&mut self) {
        founder_mark::remove(self.disk.as_ref(), &self.log_directory);
    }

    fn peer_version(&self, peer: NodeId) -> u32 {
        self.links.peer_version(peer)
    }

    fn is_of_last_release(&self, peer: NodeId) -> bool {
        self.links.is_of_last_release(peer)
    }

    fn send_encoded(&mut self, to: NodeId, frame: Encoded) {
        let Encoded { kind, header, payloads } = frame;
        self.links.send(to, OutFrame { kind, header, payloads });
    }

    fn set_peers(&mut self, peers: &[(NodeId, String)]) {
        self.links.set_peers(peers);
    }

    fn incarnation(&self) -> Incarnation {
        self.links.incarnation()
    }

    fn incarnation_at(&self, id: NodeId) -> Option<Incarnation> {
        self.links.incarnation_at(id)
    }

    fn is_vacant(&self, id: NodeId) -> bool {
        self.links.is_vacant(id)
    }

    fn turn_away(&mut self, caller: Caller, reason: &str) {
        self.links.turn_away(caller, reason);
    }

    fn refuse_release(&mut self, caller: Caller) {
        self.links.refuse_release(caller);
    }

    fn peer_report(&mut self, id: NodeId) -> PeerReport {
        let Some(stats) = self.links.peer_stats(id) else { return PeerReport::default() };
        PeerReport {
            connected: stats.connected,
            silent_us: stats.last_heard.map(|at| at.elapsed().as_micros() as u64),
            connects: stats.connects_ok,
            errors: stats.connect_errors,
            last_error: stats.last_error,
        }
    }

    fn rejected_links(&self) -> Vec<(&'static str, u64)> {
        self.links.rejections().iter().collect()
    }

    fn submit(&mut self, request: WriteRequest) {
        self.log.as_mut().expect("a node has a log").enqueue(request);
    }

    fn read(&self, index: u64) -> Result<Entry, LogError> {
        self.log().read(index)
    }

    fn read_soon(&self, index: u64) -> Result<Option<Entry>, LogError> {
        self.log().read_soon(index)
    }

    fn run_aside(&self, job: AsideJob) {
        self.aside.as_ref().expect("a node has that thread").send(job).expect("a panic ends the process");
    }

    fn read_unless_long(&self, index: u64) -> Result<Option<Entry>, LogError> {
        self.log().read_unless_long(index)
    }

    fn corrupt_entries(&self) -> Vec<CorruptEntry> {
        self.log().holes()
    }

    fn damage(&self) -> Damage {
        Damage { found: self.log().damaged(), repaired: self.log().repaired() }
    }

    fn fill(&mut self, entry: Entry) -> Result<bool, LogError> {
        self.log.as_mut().expect("a node has a log").fill(entry)
    }

    fn purge(&mut self, through: u64) -> u64 {
        let log = self.log.as_mut().expect("a node has a log");
        log.purge(through);
        log.base().0
    }

    fn begin_erasure(&mut self) {
        self.log.as_mut().expect("a node has a log").begin_erasure();
    }

    fn erasure(&self) -> Option<Erasure> {
        self.log().erasure()
    }

    fn set_spare_bytes(&mut self, bytes: u64) {
        self.log.as_mut().expect("a node has a log").set_spare_bytes(bytes);
    }

    fn replace_log(&mut self, base: Position) -> Result<(), LogError> {
        self.close_log();
        self.log = Some((self.replace)(base)?);
        self.configure_log();
        // The former log has taken the result of that write with it.
        if let Some(secrets) = self.storing {
            self.store(secrets);
        }
        Ok(())
    }

    fn note(&mut self, note: &Note) {
        let Some(directory) = &self.notes_directory else { return };
        if let Err(error) = super::notes::append(directory, note) {
            log::error!("cannot keep '{note}' in {} for the next start: {error}", directory.display());
        }
    }

    fn snapshot(&mut self, job: Job) {
        self.snapshots.as_ref().expect("a node has a snapshot store").submit(job);
    }

    fn is_discarding(&self) -> bool {
        self.snapshots.as_ref().is_some_and(Worker::is_discarding)
    }

    fn log_report(&self) -> LogReport {
        let stats = self.log().stats();
        LogReport {
            file_bytes: stats.file_bytes,
            cache_bytes: stats.cached_bytes,
            cache_entries: stats.cached_entries,
            sync_count: stats.fsync_count,
            sync_max_us: stats.fsync_max_us,
            sync_avg_us: stats.fsync_avg_us,
            prepare_failures: stats.prepare_failures,
            prepare_last_error: self.log().prepare_last_error(),
            sync: (stats.fsync_count > 0).then_some(Latency {
                p50_us: stats.fsync_p50_us,
                p99_us: stats.fsync_p99_us,
                max_us: stats.fsync_max_us,
                count: stats.fsync_count,
                total_us: self.log().sync_total_us(),
            }),
        }
    }

    fn disk_progress(&self) -> u64 {
        self.log().progress()
    }

    fn feed_port(&self) -> u16 {
        self.links.feed_port()
    }

    fn feed_wait(&mut self) {
        self.links.feed_wait();
    }

    fn feed_continue(&mut self, replid: &str) {
        self.links.feed_continue(replid);
    }

    fn feed_full_resync(&mut self, replid: &str, offset: u64, rdb_bytes: u64) {
        self.links.feed_full_resync(replid, offset, rdb_bytes);
    }

    fn feed_write(&mut self, bytes: Bytes) {
        self.links.feed_write(bytes);
        // Flush within the turn, so that a large catch-up does not wait for the next event.
        if self.links.feed_unsent() >= ENTRY_TARGET_BYTES {
            self.links.flush();
        }
    }

    fn feed_unsent(&self) -> usize {
        self.links.feed_unsent()
    }

    fn feed_close(&mut self) {
        self.links.feed_close();
    }

    fn capture_start(&mut self, replid: &str, next_offset: u64) {
        self.links.capture_start(CaptureRequest {
            address: self.server,
            in_tls: self.server_in_tls,
            secret: self.capture_secret.clone(),
            replid: replid.to_string(),
            next_offset: next_offset as i64,
        });
    }

    fn capture_read(&mut self, parse: &mut dyn FnMut(&[u8]) -> usize) {
        let buffer = self.links.capture_buffer();
        let used = parse(buffer.as_slice());
        buffer.consume(used);
    }

    fn capture_acknowledge(&mut self, offset: u64) {
        self.links.capture_ack(offset);
    }

    fn capture_stop(&mut self) {
        self.links.capture_stop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_net::{LinkConfig, by_the_system};
    use redisraft_storage::log::{Identity, Kind, Options};
    use std::net::Ipv4Addr;
    use std::path::Path;
    use std::time::{Duration, Instant};

    /// Settings without sync and without scrubbing.
    fn careless() -> Settings {
        let (log_fsync, log_scrub_bytes_per_s, log_segment_bytes) = (false, 0, 64 << 10);
        Settings { log_fsync, log_scrub_bytes_per_s, log_segment_bytes, ..Settings::default() }
    }

    struct NoDumps;

    impl redisraft_storage::snapshot::Loader for NoDumps {
        fn begin(&self) -> Box<dyn redisraft_storage::snapshot::Reading> {
            unreachable!("these tests make no dump")
        }
    }

    fn world(directory: &Path) -> RealWorld {
        let links = Links::new(LinkConfig {
            encryption: Default::default(),
            peer_listen: Vec::new(),
            resolve: by_the_system,
            connect_timeout: Duration::from_secs(1),
            reconnect_interval: Duration::from_secs(1),
        });
        let setup = Setup {
            restored_config: None,
            settings: Arc::new(careless()),
            log_directory: directory.to_path_buf(),
            disk: Arc::new(redisraft_model::startup::log_disk::LogDisk::new(directory, true)),
            loader: Arc::new(NoDumps),
            addresses: Default::default(),
            server: (Ipv4Addr::LOCALHOST, 1).into(),
            server_release: None,
            server_in_tls: false,
            capture_secret: String::new(),
            feed_token: Vec::new(),
        };
        let bridge = Bridge::new(Box::new(|| ()), Box::new(|| ()));
        RealWorld::new(&setup, links.expect("sockets of 127.0.0.1"), Arc::new(bridge))
    }

    fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
        let started = Instant::now();
        while !condition() {
            assert!(started.elapsed() < Duration::from_secs(60), "{what}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Settings changed at run time belong to the node, and outlast its log.
    #[test]
    fn a_log_that_was_replaced_is_synced_and_scrubbed_as_was_set() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let identity =
            Identity { cluster_id: "0123456789abcdef0123456789abcdef".into(), node_id: 7, secret: [9; 32] };
        let options = Options { segment_bytes: 64 << 10, ..Options::default() };
        let log = Log::create(&path, identity, options.clone(), Box::new(|| ())).expect("a log");
        let mut world = world(&path);
        world.log = Some(log);
        world.configure(&Arc::new(Settings {
            log_fsync: true,
            log_scrub_bytes_per_s: 1 << 30,
            ..careless()
        }));
        world.replace_log(Position { index: 40, term: 2 }).expect("replaced");

        assert_eq!(world.log_report().sync_count, 0, "nothing was written yet");
        let entries = vec![Entry::new(41, 2, Kind::Normal, Bytes::from_static(b"effects"))];
        world.submit(WriteRequest { id: 1, entries, ..WriteRequest::default() });
        world.flush();
        wait_for("the entry is durable", || world.durable().expect("written") == 1);
        assert!(world.log_report().sync_count > 0, "what is acknowledged was synced");

        // The scrubber pauses for ten seconds after an empty log. So the next replacement keeps the entry.
        world.replace = Box::new(move |_| Ok(Log::open(&path, options.clone(), Box::new(|| ()))?.0));
        world.replace_log(Position { index: 40, term: 2 }).expect("replaced");
        wait_for("the new log is read in the background", || world.log().stats().scrubbed_bytes > 0);
    }
}
