//! Logs and snapshots written by released versions (`tests/fixtures/released/`) open completely and stay usable.

use bytes::Bytes;
use redisraft_model::cluster::members::Members;
use redisraft_node::runtime::read_back;
use redisraft_storage::log::disk::SystemDisk;
use redisraft_storage::log::{Entry, Kind, Log, Options, WriteRequest};
use redisraft_storage::snapshot::Store;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The recording leaves out the zeros at the end of a segment.
const SEGMENT_BYTES: u64 = 1 << 20;

/// A copy of the directory that a server of this version has left.
fn left_by(version: &str, home: &Path) -> PathBuf {
    let recorded =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released").join(version).join("raftlog");
    let directory = home.join("raftlog");
    fs::create_dir(&directory).expect("a directory");
    for file in fs::read_dir(recorded).expect("a recording") {
        let file = file.expect("a file").path();
        let copy = directory.join(file.file_name().expect("a name"));
        fs::copy(&file, &copy).expect("a copy");
        if file.extension().is_some_and(|end| end == "log") {
            let segment = fs::OpenOptions::new().write(true).open(copy).expect("a segment");
            segment.set_len(SEGMENT_BYTES).expect("its length");
        }
    }
    directory
}

fn open(directory: &Path) -> Log {
    let options = Options { segment_bytes: SEGMENT_BYTES, ..Options::default() };
    let (log, recovery) = Log::open(directory, options, Box::new(|| ())).expect("a log");
    let is_sound = recovery.torn.is_none() && recovery.holes.is_empty() && recovery.damaged_meta_copies == 0;
    assert!(is_sound && recovery.rewritten.is_empty() && recovery.rebuilt_indexes.is_empty(), "{recovery}");
    log
}

fn opens_whole_and_goes_on(version: &str, snapshot_index: u64) {
    let home = tempfile::tempdir().expect("a directory");
    let directory = left_by(version, home.path());
    let mut log = open(&directory);
    let entries: Vec<Entry> =
        (log.first_index()..=log.last_index()).map(|index| log.read(index).expect("an entry")).collect();
    let text = entries.iter().map(|entry| String::from_utf8_lossy(&entry.payload)).collect::<String>();
    for number in 1..=20 {
        let (key, value) = (format!("key:{number}"), format!("value:{number}"));
        let pair = format!("${}\r\n{key}\r\n${}\r\n{value}\r\n", key.len(), value.len());
        assert!(text.contains(&pair), "SET {key} {value}");
    }
    let cluster_id = log.identity().cluster_id.clone();
    let (_, opened) = Store::open(Arc::new(SystemDisk), &directory, &cluster_id).expect("snapshots");
    let [about] = &opened.intact[..] else { panic!("{:?}", opened.damaged) };
    assert!(opened.damaged.is_empty() && opened.leftovers.is_empty());
    assert_eq!(
        (about.id.index, Members::decode(&about.members).expect("members").0.len()),
        (snapshot_index, 3)
    );
    let (metas, members) = read_back(&log, Some(about)).expect("all that a node needs of its log");
    assert_eq!(metas.iter().count(), entries.len());
    assert!(members.last().expect("members").1.0.contains_key(&log.identity().node_id));

    let last = entries.last().expect("entries");
    let next =
        Entry::new(last.index + 1, last.term, Kind::Normal, Bytes::from_static(b"*1\r\n$4\r\nPING\r\n"));
    log.submit(WriteRequest { id: 1, entries: vec![next.clone()], ..WriteRequest::default() });
    while log.durable().expect("written") < 1 {
        std::thread::yield_now();
    }
    drop(log);
    assert_eq!(open(&directory).read(next.index).expect("it was durable"), next);
}

#[test]
fn the_log_of_release_0_1_opens_whole_and_goes_on() {
    opens_whole_and_goes_on("0.1.0", 18);
}

#[test]
fn the_log_of_release_0_2_opens_whole_and_goes_on() {
    opens_whole_and_goes_on("0.2.0", 11);
}
