//! The file `SERVER` in the log's directory, which tells the next start what server this process has run in.
//!
//! Its first line is that server, as in `redis 7.0.15`. After a parting dump a second line has the index and term of
//! the dump's last entry, and its length. The dump itself is in the server's directory under the name of all dumps, so a
//! release that knows nothing of it removes it.
//!
//! The file is not synced. If the second line is lost, the next start does without the dump.

use crate::repair::versions::FormerRun;
use redisraft_consensus::Position;
use redisraft_model::server::version::Server;
use redisraft_storage::log::disk::{Disk, Mode};
use std::io;
use std::path::Path;

const NAME: &str = "SERVER";
const HALF_MADE: &str = "SERVER.new";
/// No file that this release writes is longer.
const MAX_BYTES: u64 = 256;

/// `dump` is the position and the length of the parting dump.
pub(super) fn write(disk: &dyn Disk, directory: &Path, server: Server, dump: Option<(Position, u64)>) {
    let mut text = format!("{server}\n");
    text.extend(dump.map(|(Position { index, term }, bytes)| format!("{index} {term} {bytes}\n")));
    let (path, half_made) = (directory.join(NAME), directory.join(HALF_MADE));
    let replace = || {
        if disk.exists(&half_made) {
            disk.remove(&half_made)?;
        }
        disk.open(&half_made, Mode::CreateNew)?.write_at(text.as_bytes(), 0)?;
        disk.rename(&half_made, &path)
    };
    if text_of(disk, &path).ok().as_ref() != Some(&text)
        && let Err(error) = replace()
    {
        log::warn!(
            "cannot write {}, so the next start may not notice another server: {error}",
            path.display()
        );
    }
}

/// `dump` is the path at which a parting dump would be. The error says why the former server is unknown.
pub(super) fn read(disk: &dyn Disk, directory: &Path, dump: &Path) -> Result<FormerRun, String> {
    let path = directory.join(NAME);
    let text = text_of(disk, &path).map_err(|error| format!("{}: {error}", path.display()))?;
    let mut lines = text.lines();
    let server = lines.next().and_then(|line| line.parse().ok());
    let numbers: Vec<u64> =
        lines.next().iter().flat_map(|line| line.split(' ')).flat_map(str::parse).collect();
    let dump = match numbers[..] {
        [index, term, bytes] if dump.metadata().is_ok_and(|file| file.len() == bytes) => {
            std::path::absolute(dump).ok().map(|file| (Position { index, term }, file))
        }
        _ => None,
    };
    Ok(FormerRun { server: server.ok_or_else(|| format!("{} names no server", path.display()))?, dump })
}

fn text_of(disk: &dyn Disk, path: &Path) -> io::Result<String> {
    let file = disk.open(path, Mode::Read)?;
    let mut bytes = vec![0; file.length()?.min(MAX_BYTES) as usize];
    file.read_at(&mut bytes, 0)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
