//! The files of a restore, in the server's directory.

use nix::sys::statvfs::fstatvfs;
use redisraft_frontend::replay::append_only::Replay;
use redisraft_storage::log::disk::FileHandle;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const SCRATCH: &str = "raft-restore-";
const PIECE_BYTES: usize = 1 << 20;
/// After so many bytes the disk is asked for its room, and a durable file is synced. The log's own sync waits for them.
const CHUNK_BYTES: u64 = 4 << 20;
/// The room that is left to the log, which is usually on the same disk.
const RESERVED_BYTES: u64 = 128 << 20;

pub fn failed(verb: &str, path: &Path) -> impl Fn(io::Error) -> String {
    let start = format!("cannot {verb} {}", path.display());
    move |error| format!("{start}: {error}")
}

pub fn create_private(path: &Path) -> Result<(), String> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed("create", path))
}

/// A directory that is removed with this value. Several nodes may share a `dir`, so its name has the node's port.
pub struct Scratch(pub PathBuf);

impl Scratch {
    pub fn new(home: &Path, port: u16, name: &str) -> Result<Scratch, String> {
        let path = home.join(format!("{SCRATCH}{port}-{name}"));
        create_private(&path).map(|()| Scratch(path))
    }

    /// Removes those that a killed server has left.
    pub fn remove_all(home: &Path, port: u16) {
        let start = format!("{SCRATCH}{port}-");
        let found = fs::read_dir(home).into_iter().flatten().flatten();
        found
            .filter(|it| it.file_name().to_string_lossy().starts_with(&start))
            .for_each(|it| drop(Scratch(it.path())));
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A file that is written from its start to its end, and does not fill the disk.
pub struct SpoolFile {
    file: BufWriter<File>,
    path: PathBuf,
    is_durable: bool,
    pub length: u64,
    crc: crc32fast::Hasher,
    replay: Replay,
}

impl SpoolFile {
    pub fn create(path: PathBuf, is_durable: bool) -> Result<SpoolFile, String> {
        let file = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)
            .map_err(failed("create", &path))?;
        let file = BufWriter::with_capacity(PIECE_BYTES, file);
        Ok(SpoolFile {
            file,
            path,
            is_durable,
            length: 0,
            crc: crc32fast::Hasher::new(),
            replay: Replay::default(),
        })
    }

    /// Gives the file another name in its directory.
    pub fn rename(&mut self, name: &str) -> Result<(), String> {
        let path = self.path.with_file_name(name);
        fs::rename(&self.path, &path).map_err(failed("rename", &self.path)).map(|()| self.path = path)
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        let written = bytes.chunks(PIECE_BYTES).try_for_each(|piece| self.write_piece(piece));
        written.map_err(|error| failed("write", &self.path)(error))
    }

    /// Appends commands of the log, for a server that will load this file.
    pub fn write_commands(&mut self, commands: &[u8]) -> Result<(), String> {
        let mut replay = std::mem::take(&mut self.replay);
        replay.write(commands, |bytes| self.write(bytes)).map(|()| self.replay = replay)
    }

    fn write_piece(&mut self, piece: &[u8]) -> io::Result<()> {
        self.file.write_all(piece)?;
        self.crc.update(piece);
        let slices = self.length / CHUNK_BYTES;
        self.length += piece.len() as u64;
        if self.length / CHUNK_BYTES == slices {
            return Ok(());
        }
        redisraft_storage::halt::pass();
        let disk = fstatvfs(self.file.get_ref())?;
        if disk.blocks_available() * disk.fragment_size() < RESERVED_BYTES {
            return Err(io::Error::other("the disk is nearly full; make room, or ask another node"));
        }
        self.sync()
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.flush()?;
        match self.is_durable {
            true => self.file.get_ref().sync_data(),
            false => Ok(()),
        }
    }

    /// Begins with a copy of `file`.
    pub fn copy(&mut self, file: &FileHandle, path: &Path) -> Result<(), String> {
        self.copy_up_to(file, path, None)
    }

    /// As [`SpoolFile::copy`], without the bytes from `end` on.
    pub fn copy_up_to(&mut self, file: &FileHandle, path: &Path, end: Option<u64>) -> Result<(), String> {
        let length = end.map_or_else(|| file.length(), Ok).map_err(failed("read", path))?;
        let mut piece = Vec::new();
        for offset in (0..length).step_by(PIECE_BYTES) {
            piece.resize(PIECE_BYTES.min((length - offset) as usize), 0);
            file.read_at(&mut piece, offset).map_err(failed("read", path))?;
            if offset == 0 {
                self.replay = Replay::after(&piece);
            }
            self.write(&piece)?;
        }
        Ok(())
    }

    /// The checksum of all that was written.
    pub fn crc(&self) -> u32 {
        self.crc.clone().finalize()
    }

    pub fn finish(mut self) -> Result<File, String> {
        self.sync().map_err(failed("write", &self.path))?;
        Ok(self.file.into_parts().0)
    }
}
