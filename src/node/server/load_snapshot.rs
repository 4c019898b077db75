//! Loading: the local Redis is given a whole dataset, the newest snapshot or none, by a full resync.
//!
//! The file is read in parts by the store's thread and sent as the socket takes them. Its last part leaves only when the
//! checksum of all of it is right: what is damaged is never loaded to its end.
//!
//! A server that cannot load what it is given, as from a version that writes a newer format, ends the link and asks again at
//! once. It gets no answer before a pause is over that doubles with each attempt.

use super::feed::{Feed, EMPTY_RDB};
use super::role::{Following, ServerRole};
use super::LocalServer;
use crate::consensus::Index;
use crate::node::bridge::ToMain;
use crate::node::{Fatal, Node, World};
use crate::snapshot::{Id, Job, SnapshotError};
use bytes::Bytes;

/// Read at once.
const PART_BYTES: usize = 256 << 10;
/// Parts asked for and not there yet.
const PARTS_UNDER_WAY: u64 = 4;
/// Bytes given to the socket and not taken by the kernel, beyond which nothing is read.
const UNSENT_BYTES: usize = 1 << 20;
/// While Redis loads, it looks after its clients each time that it has read so much.
const SILENT_BYTES: u64 = 2 << 20;
/// Set in a reader's number when it is this node's own Redis; the rest counts the loads.
const LOCAL_READER: u64 = 1 << 63;

/// Pause before the third attempt to load a dataset, and the longest.
const FIRST_PAUSE_US: u64 = 200_000;
const LONGEST_PAUSE_US: u64 = 600_000_000;
/// A server that waits for its answer is told to go on waiting: it gives up after `repl-timeout`, 60 s.
const WAIT_PERIOD_US: u64 = 10_000_000;

/// A dump begins with its format: `REDIS0012`, `VALKEY080`.
const FORMAT_BYTES: usize = 9;

/// Attempts to give the local Redis a whole dataset.
#[derive(Debug, Default)]
pub struct Attempts {
    /// Those since the dataset was last known to be there, the one that is under way included.
    begun: u32,
    /// The next one is due then; `None`: there is no pause.
    pub load_at_us: Option<u64>,
    /// How the dump begins that was sent last: its format.
    format: String,
}

impl Attempts {
    fn begin(&mut self) {
        self.begun = self.begun.saturating_add(1);
        self.format.clear();
    }

    /// The dataset is there. True: several attempts had failed.
    pub fn succeeded(&mut self) -> bool {
        std::mem::take(&mut self.begun) > 1
    }

    /// The first one that fails may have lost its link only.
    fn pause_us(&self) -> u64 {
        match self.begun {
            0 | 1 => 0,
            begun => FIRST_PAUSE_US.saturating_mul(1 << (begun - 2).min(20)).min(LONGEST_PAUSE_US),
        }
    }
}

/// A snapshot on its way to the local Redis.
pub struct Loading {
    id: Id,
    reader: u64,
    /// Asked for up to here, and sent up to there.
    asked: u64,
    sent: u64,
    crc: crc32fast::Hasher,
}

impl LocalServer {
    /// The dump ends here: the stream begins in database 0, whatever the dump says, and tells what the dataset holds.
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
    /// The local Redis asks for the whole dataset: it is answered when the pause after the last attempt is over.
    pub(super) fn load_when_due<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        let ServerRole::Following(following) = &mut self.server.role else {
            unreachable!("only a replica is fed")
        };
        following.feed = None;
        let attempts = &mut following.attempts;
        let pause_us = attempts.pause_us();
        if attempts.load_at_us.is_none() && pause_us == 0 {
            return self.full_resync(world);
        }
        if attempts.load_at_us.is_none() {
            attempts.load_at_us = Some(now_us + pause_us);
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
        if now_us >= load_at_us {
            attempts.load_at_us = None;
            return self.full_resync(world);
        }
        if now_us >= *ping_at_us {
            *ping_at_us = now_us + WAIT_PERIOD_US;
            world.feed_wait();
        }
    }

    /// The local Redis has met an error in the entries up to `through`: its dataset is not the log's. Nothing but a start with
    /// other settings, modules or another version helps, so it is given nothing more.
    pub fn on_not_executed<W: World>(&mut self, world: &mut W, through: Index) {
        let ServerRole::Following(following) = &mut self.server.role else { return };
        let refused = format!(
            "the server cannot execute what the log holds up to entry {through}: its own log names the command behind \
             'sending an error'. Start it with the settings, modules and version of the others"
        );
        log::error!("{refused}");
        following.attempts = Attempts { load_at_us: Some(u64::MAX), ..Attempts::default() };
        (following.feed, following.loading, following.holds) = (None, None, None);
        following.connected = false;
        world.feed_close();
        self.snapshots.feed_replaced();
        self.repair.datasets.feed_replaced();
        self.server.follower_reads.feed_replaced();
        self.set_trouble(refused);
    }

    /// Why the server does not hold what the log does; empty: there is no reason any more.
    pub(super) fn set_trouble(&mut self, trouble: String) {
        self.server.trouble = trouble;
        self.reports.touch();
    }

    /// Why the local Redis does not hold the log, if it was given a dataset in vain several times.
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

    /// The local Redis needs the whole dataset. What it has now goes first.
    pub(super) fn full_resync<W: World>(&mut self, world: &mut W) {
        let unknown = self.first_index() > 1; // a snapshot has come that waits for the log
        let is_long = self.snapshots.newest.as_ref().map_or(unknown, |about| about.id.bytes > SILENT_BYTES);
        self.snapshots.feed_replaced();
        self.repair.datasets.feed_replaced();
        self.server.follower_reads.feed_replaced();
        self.server.loads += 1;
        world.bridge().reset_applied(0);
        world.bridge().tell_main(ToMain::Empty { load: self.server.loads, is_long });
        let ServerRole::Following(following) = &mut self.server.role else {
            unreachable!("only a replica is fed")
        };
        following.feed = None;
    }

    /// Answers the PSYNC with the newest snapshot, or with nothing. What the dataset holds is known when it says so.
    pub fn on_emptied<W: World>(&mut self, world: &mut W, load: u64) {
        match &self.server.role {
            ServerRole::Following(Following { connected: true, feed: None, .. })
                if load == self.server.loads => {}
            _ => return, // the link was lost meanwhile: it asks again
        }
        if self.snapshots.newest.is_none() && self.first_index() > 1 {
            // A snapshot has come and waits for the log, which has lost its beginning for that: the server asks again.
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
                world.feed_full_resync(&fresh, 0, about.id.bytes);
                let (reader, crc) = (LOCAL_READER | self.server.loads, crc32fast::Hasher::new());
                Some(Loading { id: about.id, reader, asked: 0, sent: 0, crc })
            }
        };
        let known = self.raft.last().index;
        let ServerRole::Following(following) = &mut self.server.role else {
            unreachable!("only a replica is fed")
        };
        following.feed = Some(Feed::anew(self.server.feed_token.clone(), fresh, index + 1, known));
        following.loading = loading;
        following.attempts.begin();
    }

    /// Reads ahead as the socket takes it.
    pub(crate) fn pump_load<W: World>(&mut self, world: &mut W) {
        self.load_if_due(world);
        let newer_is_there = self.snapshots.transfers.is_kept();
        let ServerRole::Following(Following { loading: Some(loading), connected: true, .. }) =
            &mut self.server.role
        else {
            return;
        };
        if newer_is_there && loading.asked == 0 {
            return; // this one is gone, and the other has to wait for the log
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

    /// A part was read, for the local Redis or for a peer.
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
            return Ok(()); // for a load that was broken off
        }
        let bytes = match result {
            // A newer one took its place before anything was read of it: Redis is given that one.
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
        world.feed_write(bytes);
        if complete {
            world.snapshot(Job::Proven);
            self.snapshots.proven();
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
