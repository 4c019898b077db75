//! Watches the directories of the log and of the server: whether their paths still name them, the space for the log, and
//! the room for the next snapshot. A thread asks, because a stalled disk may block the calls.

use crate::memory::Memory;
use crate::room::{Forecast, Measurements, Room, Usage};
use redisraft_consensus::Index;
use redisraft_model::bridge::Bridge;
use redisraft_model::bridge::findings::RestartRisk;
use redisraft_model::settings::Settings;
use redisraft_model::startup::log_disk::LogDisk;
use redisraft_model::status::{State, Status};
use redisraft_storage::log::disk::{Displaced, OpenDirectory};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(1);

/// The server is not stopped: after a removal its memory may hold the last copy of the data.
const WITHOUT_LOG: &str = "A restart would not find this log, so the node acknowledges nothing and does not lead. Put the directory back, or \
     restart the server with what is there now";

static FREE_BYTES: AtomicU64 = AtomicU64::new(0);
static TOTAL_BYTES: AtomicU64 = AtomicU64::new(0);

/// The free and the total bytes of the log's file system, if they are known.
pub fn space() -> Option<(u64, u64)> {
    let total = TOTAL_BYTES.load(Ordering::SeqCst);
    (total > 0).then(|| (FREE_BYTES.load(Ordering::SeqCst), total))
}

/// The server's memory, with the entry of the snapshot that was the newest at that moment.
static USAGE: Mutex<Option<(Option<Index>, Usage)>> = Mutex::new(None);
static FORECAST: Mutex<Option<Forecast>> = Mutex::new(None);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock can panic")
}

/// `None` while the server does not hold all of the snapshot.
pub fn note_usage(usage: Option<(Option<Index>, Usage)>) {
    *lock(&USAGE) = usage;
}

/// What the next snapshot needs, as far as that is known.
pub fn forecast() -> Forecast {
    lock(&FORECAST).unwrap_or_default()
}

pub fn watch(log: Arc<LogDisk>, bridge: Arc<Bridge>, settings: fn() -> Arc<Settings>) -> Result<(), String> {
    let (mut working_directory, mut room) = (None, Room::default());
    let watch = move || loop {
        let displaced =
            log.check().err().map(|displaced| format!("the log's directory {displaced}. {WITHOUT_LOG}"));
        bridge.findings.set_restart_risk(RestartRisk::LogDirectory, displaced);
        if let Some(space) = log.space() {
            bridge.set_disk_free_bytes(space.free_bytes);
            FREE_BYTES.store(space.free_bytes, Ordering::SeqCst);
            TOTAL_BYTES.store(space.total_bytes, Ordering::SeqCst);
        }
        let displaced = check_working_directory(&mut working_directory).err().map(|displaced| {
            format!("the server's dir {displaced}. The server goes on in the former one, which a restart would not find")
        });
        bridge.findings.set_restart_risk(RestartRisk::ServerDirectory, displaced);
        let status = bridge.status();
        if !matches!(status.state, State::Up | State::Loading) {
            (room, *lock(&FORECAST)) = (Room::default(), None);
        } else if let Some(measurements) = measurements(&status, &settings(), &log) {
            let forecast = room.look(&measurements);
            *lock(&FORECAST) = Some(forecast);
        }
        bridge.findings.set_shortages(room.shortages());
        std::thread::sleep(PERIOD);
    };
    redisraft_threads::spawn("raft-disk-space", watch)?;
    Ok(())
}

/// Returns `None` while a snapshot is made, fetched or loaded.
fn measurements(status: &Status, settings: &Settings, log: &LogDisk) -> Option<Measurements> {
    let snapshot = &status.snapshot;
    let (seen_at, usage) = (*lock(&USAGE))?;
    let is_busy = status.state != State::Up || snapshot.in_progress || snapshot.wanted_secs > 0;
    if is_busy || seen_at != snapshot.last_index {
        return None;
    }
    let dir = Path::new(".");
    let is_dir_apart = !settings.persist || dir.metadata().ok().map(|about| about.dev()) != log.device();
    let dir_space = is_dir_apart.then(|| OpenDirectory::at(dir).and_then(|dir| dir.space()).ok()).flatten();
    // The log grows further only while there is room for that.
    let fetched_bytes = snapshot.size_bytes.filter(|_| settings.witness).unwrap_or(0);
    Some(Measurements {
        snapshot: snapshot.last_index.zip(snapshot.size_bytes),
        log_growth_bytes: settings
            .log_max_file_bytes
            .max(fetched_bytes)
            .saturating_sub(snapshot.written_bytes),
        is_witness: settings.witness,
        is_log_in_memory: !settings.persist,
        usage,
        log_free_bytes: space().map(|(free, _)| free),
        dir_free_bytes: dir_space.map(|space| space.free_bytes),
        memory: Memory::read(&|path| std::fs::read_to_string(path).ok()),
    })
}

/// The server's `dir` is its working directory, which it keeps whatever happens to the path. `known` is that directory
/// at the last look; `CONFIG SET dir` makes it another one.
fn check_working_directory(known: &mut Option<(Identity, OpenDirectory)>) -> Result<(), Displaced> {
    let Ok(identity) = Path::new(".").metadata().map(|about| (about.dev(), about.ino())) else {
        return Ok(());
    };
    if known.as_ref().is_none_or(|(former, _)| *former != identity) {
        *known =
            std::env::current_dir().and_then(|path| OpenDirectory::at(&path)).ok().map(|it| (identity, it));
    }
    known.as_ref().map_or(Ok(()), |(_, directory)| directory.check())
}

/// The numbers of a device and an inode.
type Identity = (u64, u64);
