//! Tests of the backup directory, on real files.

mod faulty;
#[expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]
mod keeping;
mod merging;
mod points;
#[expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]
mod reading;
mod room;
mod stage;

use crate::*;
use redisraft_model::records::timestamp::Timestamp;
use redisraft_storage::log::disk::{Disk, Mode, SystemDisk};
use redisraft_storage::log::{Entry, Kind};
use redisraft_storage::snapshot::Id;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const CLUSTER: &str = "0123456789abcdef0123456789abcdef";

/// Entries from `first` on. A number is a timestamp of that second, `w` a write, and `|` begins the next term.
fn entries(first: u64, text: &str) -> Vec<Entry> {
    let mut term = 1;
    let entry = |(word, index): (&str, u64)| {
        let (kind, payload) = match word.parse::<u64>() {
            Ok(second) => {
                (Kind::Normal, Timestamp { time_ms: second * 1000 + 7, origin: 1, offset: 1 }.encode())
            }
            Err(_) if word == "|" => (Kind::NoOp, Vec::new()),
            Err(_) => (Kind::Normal, format!("write {index}").into_bytes()),
        };
        term += u64::from(kind == Kind::NoOp);
        Entry::new(index, term, kind, payload.into())
    };
    text.split(' ').zip(first..).map(entry).collect()
}

/// A snapshot of entry `index`, in a file below `home`.
fn dump(home: &Path, index: u64, term: u64, written: Option<Second>) -> Dump {
    let (path, bytes) = (home.join(format!("snapshot-{index}")), b"REDIS0009 some keys\xff\0\0\0\0\0\0\0\0");
    std::fs::write(&path, bytes).unwrap();
    let id = Id { index, term, bytes: bytes.len() as u64, crc: crc32fast::hash(bytes) };
    Dump { file: SystemDisk.open(&path, Mode::Read).unwrap(), path, id, written, config: Vec::new() }
}

/// The files of a folder whose names end with `end`, in order.
fn files(folder: &Path, end: &str) -> Vec<PathBuf> {
    let mut names = SystemDisk.list(folder).unwrap();
    names.sort();
    names.iter().filter(|name| name.ends_with(end)).map(|name| folder.join(name)).collect()
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[offset] ^= 1;
    std::fs::write(path, bytes).unwrap();
}
