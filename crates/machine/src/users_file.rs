//! The file `USERS` in the log's directory, with the record of `frontend/shared_config/file_users/`.
//!
//! A thread of its own writes it, because the server's main thread must not wait for the disk.

use redisraft_model::startup::log_disk::LogDisk;
use redisraft_storage::log::disk::{Disk, Mode};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

const NAME: &str = "USERS";
const HALF_MADE: &str = "USERS.new";
/// The pause after a write that has failed.
const PAUSE: Duration = Duration::from_secs(1);

pub struct UsersFile(Sender<Vec<u8>>);

impl UsersFile {
    /// Starts the thread. Also returns what the file holds, if there is one.
    pub fn open(disk: Arc<LogDisk>, directory: PathBuf) -> Result<(UsersFile, Option<Vec<u8>>), String> {
        let path = directory.join(NAME);
        let saved = (disk.is_held() && disk.exists(&path)).then(|| read(&disk, &path)).transpose();
        let saved = saved.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let (sender, receiver) = channel();
        redisraft_threads::spawn("raft-user-file", move || keep(&disk, &directory, &receiver))?;
        Ok((UsersFile(sender), saved))
    }

    /// Replaces the file soon.
    pub fn save(&self, record: Vec<u8>) {
        self.0.send(record).expect("the thread ends only with its sender");
    }
}

fn read(disk: &LogDisk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, Mode::Read)?;
    let mut bytes = vec![0; file.length()? as usize];
    file.read_at(&mut bytes, 0).map(|()| bytes)
}

/// Writes the newest record, until that succeeds or the node has no log any more.
fn keep(disk: &LogDisk, directory: &Path, records: &Receiver<Vec<u8>>) {
    while let Ok(mut record) = records.recv() {
        for attempt in (0u64..).take_while(|_| disk.is_held()) {
            record = records.try_iter().last().unwrap_or(record);
            redisraft_storage::halt::pass();
            let Err(error) = replace(disk, directory, &record) else { break };
            if attempt == 0 {
                log::warn!(
                    "cannot write {} yet, by which the next start tells the edits of the users in the files: {error}",
                    directory.join(NAME).display()
                );
            }
            std::thread::sleep(PAUSE);
        }
    }
}

fn replace(disk: &LogDisk, directory: &Path, record: &[u8]) -> io::Result<()> {
    let half_made = directory.join(HALF_MADE);
    if disk.exists(&half_made) {
        disk.remove(&half_made)?;
    }
    disk.open(&half_made, Mode::CreateNew)?.write_durable_at(record, 0)?;
    disk.rename(&half_made, &directory.join(NAME))?;
    disk.sync_directory(directory)
}
