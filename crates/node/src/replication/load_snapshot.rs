//! Gives the local server a whole dataset by a full resync: the newest snapshot, or an empty one.
//!
//! The store's thread reads the file in parts, as fast as the socket takes them. The last part is sent only if the
//! checksum of the whole file is right, so the server never finishes loading a damaged snapshot.
//!
//! A server that cannot load the dump, for example because its format is too new, reconnects at once. The reply is
//! then delayed by a pause that doubles with each attempt. `snapshots/unloadable.rs` gets another snapshot then, and when
//! a load has ended the process.
//!
//! The dataset is emptied first, so that the server loads from the socket and does not overwrite the user's own dump.
//! The stream starts with `SELECT 0`, because an RDB can name another database for it.

use super::LocalServer;
use super::conversion::{Conversion, Next};
use super::feed::{EMPTY_RDB, Feed};
use super::role::{Following, ServerRole};
use crate::{Fatal, Node, World};
use bytes::Bytes;
use redisraft_consensus::Index;
use redisraft_model::bridge::ToMain;
use redisraft_storage::snapshot::{Id, Job, SnapshotError};

/// The size of one read.
const PART_BYTES: usize = 256 << 10;
/// The most parts that are being read at once.
const PARTS_UNDER_WAY: u64 = 4;
/// Reading pauses while this many bytes wait for the socket.
const UNSENT_BYTES: usize = 1 << 20;
/// A loading server attends to its clients each time it has read this many bytes.
const SILENT_BYTES: u64 = 2 << 20;
/// The bit that marks a reader as the local server. The other bits hold the number of the load.
const LOCAL_READER: u64 = 1 << 63;

/// The pause before the third attempt to load a dataset, and the longest pause.
const FIRST_PAUSE_US: u64 = 200_000;
const LONGEST_PAUSE_US: u64 = 600_000_000;
/// After so many failed attempts the node asks for another snapshot.
const FAILED_ATTEMPTS: u32 = 4;
/// How often a waiting server is told to keep waiting. It would give up after `repl-timeout`, 60 s by default.
const WAIT_PERIOD_US: u64 = 10_000_000;

/// A dump begins with its format: `REDIS0012`, `VALKEY080`.
const FORMAT_BYTES: usize = 9;

/// Attempts to give the local server a whole dataset.
#[derive(Debug, Default)]
pub struct Attempts {
    /// The attempts since the last successful load, including the current one.
    begun: u32,
    /// When the next attempt is due, or `None` if there is no pause.
    pub load_at_us: Option<u64>,
    /// The format of the dump that was sent last.
    format: String,
}

impl Attempts {
    /// The server is not given a dataset, however often it asks.
    pub fn never() -> Attempts {
        Attempts { load_at_us: Some(u64::MAX), ..Attempts::default() }
    }

    fn begin(&mut self) {
        self.begun = self.begun.saturating_add(1);
        self.format.clear();
    }

    /// Records a successful load. Returns `true` if it took more than one attempt.
    pub fn succeeded(&mut self) -> bool {
        std::mem::take(&mut self.begun) > 1
    }

    /// The pause before the next attempt. There is none after the first failure, which may be just a lost connection.
    fn pause_us(&self) -> u64 {
        match self.begun {
            0 | 1 => 0,
            begun => FIRST_PAUSE_US.saturating_mul(1 << (begun - 2).min(20)).min(LONGEST_PAUSE_US),
        }
    }
}

/// A snapshot on its way to the local server.
pub struct Loading {
    id: Id,
    reader: u64,
    /// The offsets up to which the file has been requested, and sent.
    asked: u64,
    sent: u64,
    crc: crc32fast::Hasher,
    conversion: Conversion,
}

impl LocalServer {
    /// Starts the feed after the dump: it selects database 0, whichever the dump names, and reports the dataset's
    /// index.
    fn loaded<W: World>(&mut self, world: &mut W, index: Index) {
        let ServerRole::Following(Following { feed: Some(feed), loading, .. }) = &mut self.role else {
            return;
        };
        *loading = None;
        let bytes = feed.begin(index);
        world.feed_write(bytes);
    }
}

impl Node {
    /// Answers the server's request for a whole dataset, once the pause after the last attempt is over.
    pub(super) fn load_when_due<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        let ServerRole::Following(following) = &mut self.server.role else {
            unreachable!("only a replica is fed")
        };
        following.feed = None;
        let attempts = &mut following.attempts;
        let pause_us = attempts.pause_us();
        if attempts.load_at_us.is_none() && self.snapshots.unloadable.holds_load() {
            attempts.load_at_us = Some(now_us);
        }
        if attempts.load_at_us.is_none() && pause_us == 0 {
            return self.full_resync(world);
        }
        if attempts.load_at_us.is_none() {
            attempts.load_at_us = Some(now_us + pause_us);
            if attempts.begun >= FAILED_ATTEMPTS && !attempts.format.is_empty() {
                let newest = self.snapshots.newest_index();
                self.snapshots.unloadable.on_loads_failed(newest, now_us);
            }
            if let Some(trouble) = self.load_trouble() {
                log::warn!("{trouble}; the next attempt comes in {} ms", pause_us / 1000);
                self.set_trouble(trouble);
            }
        }
        self.load_if_due(world);
    }

    fn load_if_due<W: World>(&mut self, world: &mut W) {
        let ServerRole::Following(Following { feed: None, connected: true, attempts, ping_at_us, .. }) =
            &mut self.server.role
        else {
            return;
        };
        let (now_us, Some(load_at_us)) = (world.now_us(), attempts.load_at_us) else { return };
        if now_us >= load_at_us && self.snapshots.unloadable.holds_load() {
            attempts.load_at_us = Some(now_us + FIRST_PAUSE_US);
        } else if now_us >= load_at_us {
            attempts.load_at_us = None;
            return self.full_resync(world);
        }
        if now_us >= *ping_at_us {
            *ping_at_us = now_us + WAIT_PERIOD_US;
            world.feed_wait();
        }
    }

    /// Sets [`LocalServer::trouble`], and has it published.
    pub(crate) fn set_trouble(&mut self, trouble: String) {
        self.server.trouble = trouble;
        self.reports.touch();
    }

    /// Describes the problem if the server has failed several times to load a dataset.
    fn load_trouble(&self) -> Option<String> {
        let ServerRole::Following(Following { attempts, .. }) = &self.server.role else { return None };
        let failed = attempts.begun;
        let what = match attempts.format.as_str() {
            "" => "the log from its beginning".to_string(),
            format => format!("the snapshot of entry {} (format {format})", self.snapshots.newest_index()),
        };
        (failed > 1)
            .then(|| format!("the server has not loaded {what} in {failed} attempts, its own log says why"))
    }

    /// Starts a full resync by telling the server to drop its dataset.
    pub(super) fn full_resync<W: World>(&mut self, world: &mut W) {
        let unknown = self.first_index() > 1; // a received snapshot is not installed yet
        let is_long = self.snapshots.newest.as_ref().map_or(unknown, |about| about.id.bytes > SILENT_BYTES);
        self.snapshots.feed_replaced();
        self.repair.datasets.feed_replaced();
        self.server.follower_reads.feed_replaced();
        self.server.loads += 1;
        self.server.rollback.dataset_dropped();
        self.server.failures.dataset_dropped();
        self.server.delivery.applied(world.bridge().applied());
        world.bridge().reset_applied(0);
        world.bridge().tell_main(ToMain::Empty { load: self.server.loads, is_long });
        let ServerRole::Following(following) = &mut self.server.role else {
            unreachable!("only a replica is fed")
        };
        following.feed = None;
    }

    /// Answers the `PSYNC` with the newest snapshot or an empty dump. `RAFT.APPLIED` later confirms the load.
    pub fn on_emptied<W: World>(&mut self, world: &mut W, load: u64) {
        match &self.server.role {
            ServerRole::Idle(_) => return self.server.idle_emptied(world, load),
            ServerRole::Following(Following { connected: true, feed: None, .. })
                if load == self.server.loads => {}
            _ => return, // the link was lost meanwhile, and the server will ask again
        }
        if self.snapshots.newest.is_none() && self.first_index() > 1 {
            // The log was purged for a received snapshot that is not installed yet. Make the server ask again.
            let ServerRole::Following(following) = &mut self.server.role else { unreachable!("just seen") };
            following.connected = false;
            return world.feed_close();
        }
        let fresh = world.fresh_replid();
        let index = self.snapshots.newest_index();
        log::info!("local server is given the whole dataset: {}", describe(index));
        let loading = match &self.snapshots.newest {
            None => {
                world.feed_full_resync(&fresh, 0, EMPTY_RDB.len() as u64);
                world.feed_write(Bytes::from_static(EMPTY_RDB));
                None
            }
            Some(about) => {
                world.snapshot(Job::BeginLoad);
                let conversion = Conversion::begin(world, &fresh, about.id.bytes);
                let (reader, crc) = (LOCAL_READER | self.server.loads, crc32fast::Hasher::new());
                Some(Loading { id: about.id, reader, asked: 0, sent: 0, crc, conversion })
            }
        };
        self.server.skip_messages(world, index);
        let known = self.server.delivery.given();
        let ServerRole::Following(following) = &mut self.server.role else {
            unreachable!("only a replica is fed")
        };
        following.feed = Some(Feed::anew(self.server.feed_token.clone(), fresh, index + 1, known));
        following.loading = loading;
        following.attempts.begin();
    }

    /// The first `RAFT.APPLIED` follows the dump, so the server has loaded that.
    fn confirm_load<W: World>(&mut self, world: &mut W) {
        if self.snapshots.is_load_unconfirmed && world.bridge().applied() > 0 {
            self.snapshots.is_load_unconfirmed = false;
            world.snapshot(Job::EndLoad);
            self.snapshots.loaded();
        }
    }

    /// Reads ahead in the snapshot as fast as the socket takes it.
    pub(crate) fn pump_load<W: World>(&mut self, world: &mut W) {
        self.load_if_due(world);
        self.confirm_load(world);
        let newer_is_there = self.snapshots.transfers.is_kept();
        let ServerRole::Following(Following { loading: Some(loading), connected: true, .. }) =
            &mut self.server.role
        else {
            return;
        };
        if newer_is_there && loading.asked == 0 {
            return; // this snapshot is gone, and its replacement is not installed yet
        }
        let window = PARTS_UNDER_WAY * PART_BYTES as u64;
        while loading.asked < loading.id.bytes
            && loading.asked - loading.sent < window
            && world.feed_unsent() < UNSENT_BYTES
        {
            let (reader, id, offset) = (loading.reader, loading.id, loading.asked);
            world.snapshot(Job::Read { reader, id, offset, bytes: PART_BYTES });
            loading.asked = (offset + PART_BYTES as u64).min(id.bytes);
        }
    }

    /// A part was read, for the local server or for a peer.
    pub(crate) fn on_part_read<W: World>(
        &mut self,
        world: &mut W,
        reader: u64,
        id: Id,
        offset: u64,
        result: Result<Bytes, SnapshotError>,
    ) -> Result<(), Fatal> {
        if reader & LOCAL_READER == 0 {
            self.send_part(world, reader, id, offset, result);
            return Ok(());
        }
        let ServerRole::Following(Following { loading: Some(loading), attempts, .. }) = &mut self.server.role
        else {
            return Ok(());
        };
        if loading.reader != reader {
            return Ok(()); // the part belongs to an aborted load
        }
        let bytes = match result {
            // A newer snapshot replaced this one before the first read, so load that one.
            Err(SnapshotError::Gone { .. }) => {
                self.load_anew(world);
                return Ok(());
            }
            result => result?,
        };
        assert_eq!(offset, loading.sent, "parts are read in order");
        if offset == 0 {
            attempts.format = bytes[..bytes.len().min(FORMAT_BYTES)].escape_ascii().to_string();
        }
        loading.sent += bytes.len() as u64;
        loading.crc.update(&bytes);
        let complete = loading.sent == id.bytes;
        let crc = loading.crc.clone().finalize();
        if complete && crc != id.crc {
            return Err(Fatal::SnapshotDamaged {
                index: id.index,
                term: id.term,
                expected: id.crc,
                found: crc,
            });
        }
        if loading.conversion.pass_on(world, offset, bytes) == Next::First {
            (loading.asked, loading.sent, loading.crc) = (0, 0, crc32fast::Hasher::new());
        } else if complete {
            world.snapshot(Job::Proven);
            self.snapshots.is_load_unconfirmed = true;
            self.server.loaded(world, id.index);
        }
        Ok(())
    }
}

fn describe(index: Index) -> String {
    match index {
        0 => "entries from the first one on".to_string(),
        index => format!("the snapshot of entry {index}, and the entries after it"),
    }
}
