//! Turns the past into a dump, for `RAFT.CLUSTER INIT FROM` and `raftlog-tool export --rdb`. The second server of
//! `past.rs` executes the logged commands, and saves the result.

use crate::maxmemory::Footprint;
use crate::past::{self, DUMP_FILE, PastServer, Recipe, Running};
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// How far the work has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The dump with which the past begins is checked and copied.
    Verifying,
    /// The entries after that dump are read.
    Reading {
        done: u64,
        total: u64,
    },
    /// The second server loads these bytes.
    Loading {
        done: u64,
        total: u64,
    },
    /// The restored keys of a former group are scanned, to select the keys of the wanted slots.
    Dividing {
        keys: u64,
    },
    Saving {
        bytes: u64,
    },
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = |done: u64, total: u64| (done.saturating_mul(100) / total.max(1)).min(100);
        match *self {
            Progress::Verifying => write!(f, "step 1 of 4: verifying the backup"),
            Progress::Reading { done, total } => {
                write!(f, "step 2 of 4: reading the later writes, {} %", percent(done, total))
            }
            Progress::Loading { done, total } => {
                write!(f, "step 3 of 4: loading the data into a temporary server, {} %", percent(done, total))
            }
            Progress::Dividing { keys } => write!(f, "step 3 of 4: dividing the slots, {keys} keys scanned"),
            Progress::Saving { bytes } => {
                write!(f, "step 4 of 4: saving the dump, {}", redisraft_text::size(bytes))
            }
        }
    }
}

/// Called with the progress many times a second. Returning an error ends the work.
pub type Observer<'a> = &'a dyn Fn(Progress) -> Result<(), String>;

/// The dump of a plain server, which has no users.
pub struct PastDump {
    pub path: PathBuf,
    pub keys: u64,
    pub footprint: Footprint,
    /// Whether the dataset has a map of slots.
    pub is_of_group: bool,
}

/// Replaces the [`PAST_FILE`](crate::PAST_FILE) in the private directory `home` by a dump.
pub fn build(
    home: &Path,
    recipe: &Recipe,
    tie: fn(&mut Command),
    observer: Observer,
) -> Result<PastDump, String> {
    save(home, load(home, recipe, tie, observer)?, observer)
}

/// The first half of [`build`]: starts a temporary server, which loads the past.
pub(super) fn load(
    home: &Path,
    recipe: &Recipe,
    tie: fn(&mut Command),
    observer: Observer,
) -> Result<Running, String> {
    observer(Progress::Loading { done: 0, total: 0 })?;
    let loading =
        || past::loaded(home).map_or(Ok(()), |(done, total)| observer(Progress::Loading { done, total }));
    let running = past::start(home, recipe, tie, &loading)?;
    // Remove the input, because the dump may need the space. The server has moved an append-only file to this
    // directory.
    let _ = fs::remove_dir_all(home.join("appendonlydir"));
    let _ = fs::remove_file(home.join(DUMP_FILE));
    Ok(running)
}

/// The second half of [`build`]: saves the dump, and ends the temporary server.
pub(super) fn save(home: &Path, mut running: Running, observer: Observer) -> Result<PastDump, String> {
    let path = running.save(home, &|bytes| observer(Progress::Saving { bytes }))?;
    let mut server = PastServer::new(Box::new(running));
    let footprint = Footprint::of(&mut server)?;
    Ok(PastDump { path, keys: server.count_keys()?, footprint, is_of_group: server.map()?.is_some() })
}
