//! Finds data on disk that the server has not loaded, so that a new cluster does not silently start without it.
//!
//! With the module, a server loads only its dump. It ignores an append-only file, a dump not named `dbfilename`, and a
//! dump that appeared after startup. `RAFT.CLUSTER INIT` looks for these in the server's `dir`.

use redisraft_model::shared_config::Change;
use redisraft_storage::snapshot::{DumpHead, split_config};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How much of a dump is read. The header before its data is shorter.
const HEAD_BYTES: u64 = 4096;

/// How far the server's clock may lag behind file timestamps.
const TICK: Duration = Duration::from_millis(20);

/// Where the server keeps its data, by its settings.
#[derive(Clone, PartialEq, Eq)]
pub struct Places {
    pub directory: PathBuf,
    pub dump: String,
    pub append_directory: String,
    pub append_file: String,
}

/// Tells whether a file is still the same.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    bytes: u64,
    modified: SystemTime,
}

/// The dump that the server loaded.
pub struct LoadedDump {
    path: PathBuf,
    stamp: Stamp,
    /// The dump contains all writes before this time.
    begun: SystemTime,
}

const FROM_APPEND_FILE: &str = "start the server without the module and with appendonly yes, end it by SHUTDOWN SAVE, then start it \
                                with the module and appendonly no";

impl Places {
    /// The first file or directory with data that was not loaded, and how to have it loaded.
    pub fn left_out(
        &self,
        loaded: Option<&LoadedDump>,
        last_save: Option<SystemTime>,
        holds_data: bool,
    ) -> Option<(PathBuf, String)> {
        let dump = self.directory.join(&self.dump);
        if let Some(stamp) = Stamp::of(&dump) {
            let is_loaded = loaded.is_some_and(|loaded| loaded.path == dump && loaded.stamp == stamp);
            if !is_loaded && !is_saved_since(&dump, last_save) && holds_keys(&dump) {
                return Some((dump, "restart the server".into()));
            }
        }
        let appended = self.appended().into_iter().find(|(_, written)| {
            // The file counts only if it was written after the loaded dump.
            loaded.is_none_or(|loaded| *written > loaded.begun)
        });
        if let Some((path, _)) = appended {
            return Some((path, FROM_APPEND_FILE.into()));
        }
        if holds_data {
            return None; // any other file is an older copy, or another server's
        }
        self.others()
    }

    /// The server's own non-empty append-only files with their modification times: the directory, and the single file
    /// of servers before 7.0.
    fn appended(&self) -> Vec<(PathBuf, SystemTime)> {
        let directory = self.directory.join(&self.append_directory);
        let single = self.directory.join(&self.append_file);
        let written = Stamp::of(&single).filter(|stamp| stamp.bytes > 0).map(|stamp| stamp.modified);
        let parts = append_files(&directory, &self.append_file);
        [(directory, parts), (single, written)]
            .into_iter()
            .filter_map(|(path, at)| Some((path, at?)))
            .collect()
    }

    /// Finds data under names that are not in the server's settings. Used only if the server is empty.
    fn others(&self) -> Option<(PathBuf, String)> {
        let mut entries: Vec<_> = fs::read_dir(&self.directory).ok()?.flatten().collect();
        entries.sort_by_key(|entry| entry.file_name());
        entries.into_iter().find_map(|entry| {
            let (path, name) = (entry.path(), entry.file_name().into_string().ok()?);
            if path.is_dir() {
                let manifests = fs::read_dir(&path).ok()?.flatten();
                let mut names = manifests.filter_map(|entry| entry.file_name().into_string().ok());
                let is_appended = |file: &str| append_files(&path, file).is_some();
                let file = names.find_map(|name| {
                    name.strip_suffix(MANIFEST).filter(|file| is_appended(file)).map(str::to_string)
                })?;
                let remedy =
                    format!("with appenddirname {name} and appendfilename {file} {FROM_APPEND_FILE}, if it is not another server's");
                return Some((path, remedy));
            }
            let is_dump = name.ends_with(".rdb") && name != self.dump && !is_passing(&name);
            (is_dump && holds_keys(&path))
                .then(|| (path, format!("restart the server with dbfilename {name}, if it is not another server's")))
        })
    }
}

impl LoadedDump {
    pub fn at(path: PathBuf) -> Option<LoadedDump> {
        let stamp = Stamp::of(&path)?;
        let begun_s = head(&path).and_then(|head| head.begun_s).unwrap_or_default();
        let begun = UNIX_EPOCH + Duration::from_secs(begun_s);
        // The file's creation time is more precise, unless the file is a copy.
        let made = fs::metadata(&path).and_then(|about| about.created()).ok();
        let made = made.filter(|made| (begun..begun + Duration::from_secs(1) + TICK).contains(made));
        Some(LoadedDump { path, stamp, begun: made.unwrap_or(begun) })
    }
}

impl Stamp {
    fn of(path: &Path) -> Option<Stamp> {
        let about = fs::metadata(path).ok().filter(|about| about.is_file())?;
        Some(Stamp { bytes: about.len(), modified: about.modified().ok()? })
    }
}

const MANIFEST: &str = ".manifest";

/// The last modification time of the append-only files called `name`, or `None` if none of them has data.
fn append_files(directory: &Path, name: &str) -> Option<SystemTime> {
    Stamp::of(&directory.join(format!("{name}{MANIFEST}")))?;
    let files = fs::read_dir(directory).ok()?.flatten().filter(|entry| {
        let file = entry.file_name();
        let rest = file.to_str().and_then(|file| file.strip_prefix(name));
        rest.is_some_and(|rest| rest.ends_with(".aof") || rest.ends_with(".rdb"))
    });
    let filled = files.map(|entry| entry.path()).filter(|path| holds_keys(path));
    filled.filter_map(|path| Some(Stamp::of(&path)?.modified)).max()
}

/// Whether a dump or append-only file has data, judging by its first bytes. An unreadable file counts unless it is
/// empty.
fn holds_keys(path: &Path) -> bool {
    match head(path) {
        Some(head) => !head.is_empty,
        None => fs::metadata(path).is_ok_and(|about| about.len() > 0),
    }
}

/// The shared users and settings of the cluster that this dump is a backup of.
pub fn shared_config(dump: &Path) -> Option<Change> {
    Change::decode(&split_config(File::open(dump).ok()?).ok()?.0)
}

fn head(path: &Path) -> Option<DumpHead> {
    let mut bytes = Vec::new();
    split_config(File::open(path).ok()?).ok()?.1.take(HEAD_BYTES).read_to_end(&mut bytes).ok()?;
    DumpHead::parse(&bytes)
}

/// Whether the server itself wrote this dump after startup. Uses the ctime, which a copy cannot backdate.
fn is_saved_since(path: &Path, last_save: Option<SystemTime>) -> bool {
    let changed =
        fs::metadata(path).map(|about| UNIX_EPOCH + Duration::from_secs(about.ctime().max(0) as u64));
    last_save.zip(changed.ok()).is_some_and(|(saved, changed)| changed <= saved + Duration::from_secs(1))
}

/// Whether `name` is a temporary file: an unfinished dump, or one that is about to become a snapshot.
fn is_passing(name: &str) -> bool {
    name.starts_with("temp-") || name.starts_with("raft-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    const FILLED: &[u8] = b"REDIS0010\xfe\0";
    const EMPTY: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";

    fn home() -> (TempDir, Places) {
        let home = tempfile::tempdir().expect("a directory");
        let places = Places {
            directory: home.path().to_path_buf(),
            dump: "dump.rdb".into(),
            append_directory: "appendonlydir".into(),
            append_file: "appendonly.aof".into(),
        };
        (home, places)
    }

    fn put(home: &TempDir, name: &str, bytes: &[u8]) {
        let path = home.path().join(name);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
        fs::write(path, bytes).expect("written");
    }

    fn append(home: &TempDir, directory: &str, file: &str, bytes: &[u8]) {
        put(home, &format!("{directory}/{file}.manifest"), b"file x seq 1 type b\n");
        put(home, &format!("{directory}/{file}.1.base.rdb"), EMPTY);
        put(home, &format!("{directory}/{file}.1.incr.aof"), bytes);
    }

    fn load(places: &Places) -> Option<LoadedDump> {
        LoadedDump::at(places.directory.join(&places.dump))
    }

    /// The name of the file or directory that was not loaded.
    fn left_out(places: &Places, loaded: Option<&LoadedDump>, holds_data: bool) -> Option<String> {
        let (path, remedy) = places.left_out(loaded, None, holds_data)?;
        assert!(!remedy.is_empty());
        Some(path.file_name().expect("a name").to_str().expect("text").to_string())
    }

    #[test]
    fn an_append_only_file_is_left_out_unless_a_newer_dump_was_loaded() {
        let (home, places) = home();
        append(&home, "appendonlydir", "appendonly.aof", b"");
        assert_eq!(left_out(&places, None, false), None, "there is nothing in it");
        append(&home, "appendonlydir", "appendonly.aof", b"*1");
        assert_eq!(left_out(&places, None, false).as_deref(), Some("appendonlydir"));
        put(&home, "dump.rdb", FILLED);
        let older = LoadedDump { begun: UNIX_EPOCH, ..load(&places).expect("a dump") };
        assert_eq!(left_out(&places, Some(&older), true).as_deref(), Some("appendonlydir"));
        let newer = LoadedDump { begun: SystemTime::now(), ..older };
        assert_eq!(left_out(&places, Some(&newer), true), None);
    }

    #[test]
    fn the_single_file_of_an_older_server_counts_too() {
        let (home, places) = home();
        put(&home, "appendonly.aof", b"*1");
        assert_eq!(left_out(&places, None, false).as_deref(), Some("appendonly.aof"));
    }

    #[test]
    fn a_dump_that_came_after_the_start_was_not_loaded() {
        let (home, places) = home();
        put(&home, "dump.rdb", FILLED);
        assert_eq!(left_out(&places, None, false).as_deref(), Some("dump.rdb"));
        let loaded = load(&places);
        assert_eq!(left_out(&places, loaded.as_ref(), true), None);
        put(&home, "dump.rdb", b"REDIS0010\xfe\0\xfb");
        assert_eq!(left_out(&places, loaded.as_ref(), true).as_deref(), Some("dump.rdb"));
        let saved = places.left_out(loaded.as_ref(), Some(SystemTime::now()), true);
        assert!(saved.is_none(), "the server itself has written it");
    }

    #[test]
    fn data_under_other_names_counts_where_the_server_holds_nothing() {
        let (home, places) = home();
        for (name, bytes) in [("temp-7.rdb", FILLED), ("other.rdb", EMPTY), ("raftlog/x.rdb", FILLED)] {
            put(&home, name, bytes);
        }
        assert_eq!(left_out(&places, None, false), None);
        append(&home, "old-append", "old.aof", b"*1");
        assert_eq!(left_out(&places, None, false).as_deref(), Some("old-append"));
        put(&home, "data.rdb", FILLED);
        assert_eq!(left_out(&places, None, false).as_deref(), Some("data.rdb"));
        assert_eq!(left_out(&places, None, true), None);
    }
}
