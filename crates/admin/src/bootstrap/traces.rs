//! Tells a new node from a member that has not found its log: after a wrong `raft.log-filename`, or with the log's disk
//! not mounted. Such nodes must not found a cluster, which would serve an empty dataset.
//!
//! A member leaves `raft-<port>.member` in the server's `dir`, with the path of its log. Earlier releases left none, so
//! an unused log in that directory counts as well.

use super::small_file::SmallFile;
use redisraft_storage::log::meta::META_NAME;
use redisraft_storage::log::{LOCK_NAME, is_used_here_only};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const EXTENSION: &str = "member";

#[derive(Clone)]
pub struct Traces {
    /// The server's `dir`, which several servers may share.
    directory: PathBuf,
    note: SmallFile,
    log: PathBuf,
}

impl Traces {
    pub fn new(directory: &Path, port: u16, log: &Path) -> Traces {
        let note = SmallFile::at(directory.join(format!("raft-{port}.{EXTENSION}")));
        Traces { directory: directory.into(), note, log: log.into() }
    }

    /// Records that this server is a member. Blocks.
    pub fn leave(&self) -> Result<(), String> {
        match noted_log(&self.note.path).is_ok_and(|log| log == self.log) {
            true => Ok(()),
            false => self.note.write(format!("{}\n", self.log.display()).as_bytes()),
        }
    }

    /// Says why this server, which has no log, seems to have had one. The text follows the node's address.
    pub fn find(&self) -> Option<String> {
        let (log, note) = (self.log.display(), self.note.path.display());
        let trace = match noted_log(&self.note.path) {
            Ok(former) if former == self.log => format!("{note} says that it had one"),
            Ok(former) => format!("{note} says that it had one at {}", former.display()),
            Err(error) if error.kind() != ErrorKind::NotFound => format!("{note} cannot be read ({error})"),
            Err(_) => format!("there is one at {}", self.stray_log()?.display()),
        };
        Some(format!(
            "has no log at {log}, but {trace}: check raft.log-filename and the mounts, or run RAFT.CLUSTER INIT to begin \
             an empty cluster"
        ))
    }

    /// A log in the server's `dir` that belongs to no other server.
    fn stray_log(&self) -> Option<PathBuf> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let mut paths: Vec<_> = entries.map(|entry| entry.path()).chain([self.directory.clone()]).collect();
        paths.sort();
        let notes = paths.iter().filter(|path| path.extension().is_some_and(|it| it == EXTENSION));
        let claimed: Vec<_> = notes.filter_map(|note| noted_log(note).ok()).collect();
        let is_retired = |path: &Path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.contains(".removed-") || name.contains(".incomplete-")
        };
        paths.into_iter().find(|path| {
            *path != self.log
                && path.join(META_NAME).is_file()
                && !is_retired(path)
                && !claimed.contains(path)
                && !is_in_use(path)
        })
    }
}

fn noted_log(note: &Path) -> std::io::Result<PathBuf> {
    Ok(fs::read_to_string(note)?.trim_end_matches('\n').into())
}

/// Whether another process has the log open. Trying its lock could turn a starting server away.
fn is_in_use(log: &Path) -> bool {
    let lock = log.join(LOCK_NAME);
    let holder = fs::read_to_string(&lock).ok().and_then(|text| text.trim().parse::<u32>().ok());
    // Neither sign is enough: a process id is used again, and some file systems cannot tell who has a file open.
    holder.is_some_and(|pid| pid != std::process::id() && Path::new(&format!("/proc/{pid}")).exists())
        && File::open(&lock).is_ok_and(|file| !is_used_here_only(&file))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_log(path: &Path) {
        fs::create_dir(path).unwrap();
        fs::write(path.join(META_NAME), "").unwrap();
    }

    #[test]
    fn a_member_is_known_again_wherever_its_log_was() {
        let home = tempfile::tempdir().unwrap();
        let traces = |port, log: &str| Traces::new(home.path(), port, Path::new(log));
        assert_eq!(traces(1, "/fast/log").find(), None);
        traces(1, "/fast/log").leave().unwrap();
        assert!(traces(1, "/fast/log").find().unwrap().contains("raft-1.member says that it had one:"));
        assert!(traces(1, "/fast/lgo").find().unwrap().contains("had one at /fast/log:"));
        assert_eq!(traces(2, "/fast/other").find(), None, "another server in the same directory");
    }

    #[test]
    fn a_log_without_a_note_counts_unless_it_is_retired_or_another_servers() {
        let home = tempfile::tempdir().unwrap();
        let (own, other) = (Traces::new(home.path(), 1, &home.path().join("new")), home.path().join("log"));
        make_log(&home.path().join("log.removed-7-1"));
        fs::write(home.path().join("new.pledge"), "").unwrap();
        assert_eq!(own.find(), None);
        make_log(&other);
        // Process 1 runs, but holds no log.
        fs::write(other.join(LOCK_NAME), "1\n").unwrap();
        assert!(own.find().unwrap().contains(&format!("there is one at {}:", other.display())));
        let open = File::open(other.join(LOCK_NAME)).unwrap();
        assert_eq!(own.find(), None);
        drop(open);
        Traces::new(home.path(), 2, &other).leave().unwrap();
        assert_eq!(own.find(), None);
    }
}
