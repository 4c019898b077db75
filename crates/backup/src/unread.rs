//! Finds the files that look like a part of the backups, and that no [`Folder`] reads: an archive job has compressed
//! them, somebody has renamed or moved them, or they cannot be opened.
//!
//! * K13 A restore names such files. If one may hold later writes, the restore needs an explicit end.

use crate::clock::Second;
use crate::entries::begins_like_entries;
use crate::error::BackupError;
use crate::folder::Folder;
use crate::names::Name;
use redisraft_storage::log::Log;
use redisraft_storage::log::disk::{Disk, Mode, SystemDisk};
use redisraft_storage::snapshot::{Label, packing};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// How many levels of subdirectories are searched. That is one more than any restore reads.
const LEVELS: u32 = 5;
/// This many bytes suffice to recognise the kind of a file.
const HEAD_BYTES: u64 = 512;
/// A reply names at most this many files.
const MAX_NAMED: usize = 3;

struct UnreadFile {
    /// The path, and why it is not read.
    text: String,
    /// Whether it may hold entries after those of the folders that are read.
    may_be_later: bool,
}

/// The files that may hold later entries come first.
#[derive(Default)]
pub struct Unread(Vec<UnreadFile>);

impl Unread {
    /// Searches `directory`, of which a restore reads the `folders`. Blocks on the disk.
    pub fn under(directory: &Path, folders: &[&Folder]) -> Unread {
        let mut unread = Unread::default();
        // A path without any backup may be a mistake, with a large tree below it.
        unread.search(directory, folders, if folders.is_empty() { 1 } else { LEVELS });
        unread.0.sort_by(|one, other| (other.may_be_later, &other.text).cmp(&(one.may_be_later, &one.text)));
        unread
    }

    fn search(&mut self, directory: &Path, folders: &[&Folder], levels: u32) {
        let paths = fs::read_dir(directory).and_then(|list| list.map(|it| Ok(it?.path())).collect());
        let paths: Vec<PathBuf> = paths.unwrap_or_else(|error| {
            self.0.extend(failure(directory, &error));
            Vec::new()
        });
        let folder = folders.iter().copied().find(|folder| folder.path == directory);
        for path in paths {
            match path.metadata() {
                Err(error) => self.0.extend(failure(&path, &error)),
                // Only root may list `lost+found`. A node's own log is no backup, although its snapshots look like one.
                Ok(about) if about.is_dir() => {
                    if levels > 0 && !path.ends_with("lost+found") && !Log::exists(&path) {
                        self.search(&path, folders, levels - 1);
                    }
                }
                Ok(about) if about.is_file() => self.0.extend(examine(&path, folder, folders)),
                // Opening a named pipe could block for ever.
                Ok(_) => {}
            }
        }
    }

    /// A line for each file.
    pub fn lines(&self) -> Vec<String> {
        self.0.iter().map(|file| file.text.clone()).collect()
    }

    /// Names the first few files in one line, or returns `None` if there is none.
    pub fn summary(&self) -> Option<String> {
        let mut parts = Vec::from_iter(self.0.iter().take(MAX_NAMED).map(|file| file.text.clone()));
        parts.extend((self.0.len() > MAX_NAMED).then(|| format!("and {} more", self.0.len() - MAX_NAMED)));
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Begins the text of an error with the files, because they may be its cause.
    pub fn before(&self, error: impl std::fmt::Display) -> String {
        self.summary().map_or_else(|| error.to_string(), |summary| format!("{summary}. So {error}"))
    }

    pub fn may_have_later_entries(&self) -> bool {
        self.0.first().is_some_and(|file| file.may_be_later)
    }

    /// As [`Folder::checked_end`], and also fails if an unread file may hold later entries (K13).
    pub fn checked_end(&self, folder: &Folder) -> Result<u64, BackupError> {
        let last = folder.checked_end()?;
        if self.may_have_later_entries() { Err(BackupError::Unread { last }) } else { Ok(last) }
    }
}

/// Returns `None` for a file that a running node has just removed.
fn failure(path: &Path, error: &io::Error) -> Option<UnreadFile> {
    let text = match error.kind() {
        io::ErrorKind::NotFound if path.is_symlink() => format!("{} is a link to nothing", path.display()),
        io::ErrorKind::NotFound => return None,
        _ => format!("{} cannot be read: {error}", path.display()),
    };
    Some(UnreadFile { text, may_be_later: true })
}

/// `folder` is the one among the `folders` that has this file, if any.
fn examine(path: &Path, folder: Option<&Folder>, folders: &[&Folder]) -> Option<UnreadFile> {
    let found = |why: &str, may_be_later| {
        Some(UnreadFile { text: format!("{} {why}", path.display()), may_be_later })
    };
    let within = path.file_name().and_then(|name| Name::within(&name.to_string_lossy()));
    match (within, folder) {
        // The folder reads this file, or the file of which this is a copy.
        (Some(name), Some(folder)) if folder.path.join(name.to_string()).exists() => None,
        (Some(name), _) if Name::of(path) == Some(name) => {
            found("is in no folder that can be restored", true)
        }
        (Some(name), _) => {
            found("is compressed or renamed", folder.is_none_or(|folder| folder.may_be_extended_by(name)))
        }
        (None, _) if Name::of(path).is_some() => None,
        (None, _) => match kind_by_content(path, folders) {
            Ok(kind) => found(&format!("is {}", kind?), true),
            Err(error) => failure(path, &error),
        },
    }
}

/// Describes a file whose name tells nothing, if it may have entries that the `folders` lack.
fn kind_by_content(path: &Path, folders: &[&Folder]) -> io::Result<Option<&'static str>> {
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    if begins_like_entries(&head) {
        return Ok(Some("a file of entries under another name"));
    }
    let label = Label::peek(&SystemDisk.open(path, Mode::Read)?, path).map_err(io::Error::other)?;
    let is_later = |(label, _): (Label, _)| {
        let own = folders.iter().filter(|folder| folder.cluster_id == label.cluster_id);
        own.map(|folder| folder.last_known()).max().is_some_and(|last| last < label.index)
    };
    Ok(packing(&head).or(label.is_some_and(is_later).then_some("a later backup under another name")))
}

impl Folder {
    /// Whether the file of this name, which the folder lacks, may lead beyond the folder's last entry.
    fn may_be_extended_by(&self, name: Name) -> bool {
        match name {
            Name::Dump { index, .. } => index > self.last_known(),
            Name::Entries { first, .. } => !self.logs.iter().any(|log| log.first > first),
            _ => false,
        }
    }

    /// The dumps that are here only under a longer name, such as `backup-..rdb.gz`, with the times when they were taken.
    pub fn renamed_dumps(&self) -> impl Iterator<Item = (Second, PathBuf)> {
        self.seen.iter().filter_map(|text| match Name::within(text)? {
            name @ Name::Dump { time, .. } if !self.seen.contains(&name.to_string()) => {
                Some((time, self.path.join(text)))
            }
            _ => None,
        })
    }
}
