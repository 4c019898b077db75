//! The secrets that a node holds, and the file that has both of them while the cluster's secret is rotated.
//!
//! META always has the secret that the node uses, so every release can read it. Each step of a rotation is one atomic
//! change: the file appears, META gets the new secret, the file is removed.

use std::fmt;
use std::path::Path;

use super::record::get_u32;
use super::segment::{crc_around, temporary_path};
use crate::limits::{SECRET_BYTES, Secret};
use crate::log::disk::{Disk, Mode};
use crate::log::error::LogError;

pub const ROTATION_NAME: &str = "ROTATION";
const MAGIC: [u8; 8] = *b"RRAFTROT";
/// magic 0..8 | crc 8 | old secret 12..44 | new secret 44..76.
const FILE_BYTES: usize = 12 + 2 * SECRET_BYTES;

/// The secrets of a node, or anything that stands for them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Secrets<T = Secret> {
    One(T),
    /// The node uses the old secret, and accepts both.
    Prepared {
        old: T,
        new: T,
    },
    /// The node uses the new secret, and accepts both.
    Switched {
        old: T,
        new: T,
    },
}

impl<T: Copy + PartialEq> Secrets<T> {
    /// The secret with which the node proves itself.
    pub fn used(&self) -> T {
        match *self {
            Secrets::One(used)
            | Secrets::Prepared { old: used, .. }
            | Secrets::Switched { new: used, .. } => used,
        }
    }

    /// The secret that the node accepts as well.
    pub fn other(&self) -> Option<T> {
        match *self {
            Secrets::One(_) => None,
            Secrets::Prepared { new: other, .. } | Secrets::Switched { old: other, .. } => Some(other),
        }
    }

    pub fn accepts(&self, secret: T) -> bool {
        self.used() == secret || self.other() == Some(secret)
    }

    pub fn map<U>(&self, convert: impl Fn(&T) -> U) -> Secrets<U> {
        match self {
            Secrets::One(one) => Secrets::One(convert(one)),
            Secrets::Prepared { old, new } => Secrets::Prepared { old: convert(old), new: convert(new) },
            Secrets::Switched { old, new } => Secrets::Switched { old: convert(old), new: convert(new) },
        }
    }
}

/// Without the secrets.
impl<T> fmt::Debug for Secrets<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Secrets::One(_) => "One",
            Secrets::Prepared { .. } => "Prepared",
            Secrets::Switched { .. } => "Switched",
        })
    }
}

/// Returns `None` if the bytes are damaged, or do not belong to a META with the secret `used`.
fn decode(bytes: &[u8; FILE_BYTES], used: Secret) -> Option<Secrets> {
    let secret = |at: usize| bytes[at..at + SECRET_BYTES].try_into().expect("the length of a secret");
    let (old, new) = (secret(12), secret(12 + SECRET_BYTES));
    let is_intact = bytes[..8] == MAGIC && get_u32(bytes, 8) == crc_around(bytes, 8);
    let stages = [Secrets::Prepared { old, new }, Secrets::Switched { old, new }];
    stages.into_iter().find(|stage| is_intact && stage.used() == used)
}

/// The secrets of the log whose META has `used`. They are durable on return.
pub fn read(disk: &dyn Disk, directory: &Path, used: Secret) -> Result<Secrets, LogError> {
    // The process before may have ended between a change of the directory and its sync.
    sync(disk, directory)?;
    let path = directory.join(ROTATION_NAME);
    if !disk.exists(&path) {
        return Ok(Secrets::One(used));
    }
    let file = disk.open(&path, Mode::Read).map_err(|source| LogError::io("open", &path, None, source))?;
    let mut bytes = [0; FILE_BYTES];
    let found = file.read_at(&mut bytes, 0).ok().and_then(|()| decode(&bytes, used));
    Ok(found.unwrap_or_else(|| {
        log::warn!(
            "{} is damaged or of another log: this node knows only the secret of META",
            path.display()
        );
        Secrets::One(used)
    }))
}

/// Makes or replaces the file. Its name is durable after [`sync`]. After an error nothing has changed.
pub fn write(disk: &dyn Disk, directory: &Path, old: &Secret, new: &Secret) -> Result<(), LogError> {
    let mut bytes = [&MAGIC[..], &[0; 4], old, new].concat();
    let crc = crc_around(&bytes, 8);
    bytes[8..12].copy_from_slice(&crc.to_le_bytes());
    let path = directory.join(ROTATION_NAME);
    let temporary = temporary_path(&path);
    let write = || {
        if disk.exists(&temporary) {
            disk.remove(&temporary)?;
        }
        let file = disk.open(&temporary, Mode::CreateNew)?;
        file.write_at(&bytes, 0)?;
        file.sync_all()?;
        disk.rename(&temporary, &path)
    };
    write().map_err(|source| LogError::io("write", &temporary, None, source))
}

/// Removes the file durably, if it is there.
pub fn remove(disk: &dyn Disk, directory: &Path) -> Result<(), LogError> {
    let path = directory.join(ROTATION_NAME);
    if disk.exists(&path) {
        disk.remove(&path).map_err(|source| LogError::io("remove", &path, None, source))?;
    }
    sync(disk, directory)
}

pub fn sync(disk: &dyn Disk, directory: &Path) -> Result<(), LogError> {
    disk.sync_directory(directory).map_err(|source| LogError::io("fsync", directory, None, source))
}
