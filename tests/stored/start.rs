//! What a starting node does with snapshots that it cannot use.

use crate::support::snapshots::*;
use crate::support::{Harness, HookedDisk, fast_directory};
use redisraft_node::runtime::beside;
use redisraft_storage::log::disk::SystemDisk;
use redisraft_storage::snapshot::{About, Depth, Store, survey};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Creates a complete log of ten entries, and a snapshot at entry 9 with a flipped bit in the file `name`.
fn whole_log_and_damaged_snapshot(directory: &Path, name: &str) -> Harness {
    let mut harness = Harness::create(directory);
    harness.vote(3, None).expect("vote");
    harness.append(3, 10, 20).expect("append");
    keep_from(&mut open(directory).0, directory, 9).expect("keep");
    let mut bytes = std::fs::read(directory.join(name)).expect("read");
    bytes[50] ^= 1;
    std::fs::write(directory.join(name), bytes).expect("write");
    harness
}

fn snapshot_files(directory: &Path) -> Vec<String> {
    files(directory).into_iter().filter(|name| name.starts_with("snapshot-")).collect()
}

const SET_ASIDE: [&str; 2] = ["snapshot-9-3.about.damaged", "snapshot-9-3.rdb.damaged"];

#[test]
fn start_sets_aside_an_unneeded_damaged_snapshot_and_the_next_snapshot_deletes_it() {
    for (name, has_older) in
        [("snapshot-9-3.rdb", false), ("snapshot-9-3.about", false), ("snapshot-9-3.rdb", true)]
    {
        let (older, home) = (fast_directory(), fast_directory());
        let directory = &home.path().join("log");
        let mut harness = whole_log_and_damaged_snapshot(directory, name);
        if has_older {
            keep_from(&mut open(older.path()).0, older.path(), 5).expect("keep");
            crate::support::crash_image(older.path(), directory);
        }
        let damaged = std::fs::read(directory.join(name)).expect("read");
        let (mut store, _) =
            beside(Arc::new(SystemDisk), directory, &mut harness.log, None).expect("a start");
        // `raftlog-tool verify` runs the same survey.
        let found = survey(&SystemDisk, directory, CLUSTER, Depth::Checksum).expect("a survey");
        let found: Vec<About> = found.into_iter().map(|pair| pair.expect("no damage")).collect();
        assert_eq!(found, Vec::from_iter(has_older.then(|| about(5))));
        assert_eq!(std::fs::read(directory.join(format!("{name}.damaged"))).expect("read"), damaged);
        keep_from(&mut store, directory, 9).expect("keep");
        assert_eq!(snapshot_files(directory), ["snapshot-9-3.about", "snapshot-9-3.rdb"]);
    }
}

#[test]
fn both_files_of_a_damaged_snapshot_are_set_aside_whichever_call_fails() {
    for n in 1.. {
        let home = fast_directory();
        let directory = &home.path().join("log");
        let mut harness = whole_log_and_damaged_snapshot(directory, "snapshot-9-3.about");
        let fail = move |call| if call == n { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) };
        let disk = HookedDisk::new(Box::new(move |call, _| fail(call)));
        drop(beside(disk.clone(), directory, &mut harness.log, None));
        beside(Arc::new(SystemDisk), directory, &mut harness.log, None).expect("a second start");
        assert_eq!(snapshot_files(directory), SET_ASIDE, "call {n}");
        if disk.calls() < n {
            return;
        }
    }
}

#[test]
fn start_leaves_a_snapshot_of_another_cluster_in_its_place() {
    let home = fast_directory();
    let directory = &home.path().join("log");
    let mut harness = Harness::create(directory);
    let (mut foreign, _) = Store::open(Arc::new(SystemDisk), directory, &"f".repeat(32)).expect("open");
    keep_from(&mut foreign, directory, 9).expect("keep");
    let (store, _) = beside(Arc::new(SystemDisk), directory, &mut harness.log, None).expect("a start");
    assert_eq!(store.newest(), None);
    assert_eq!(snapshot_files(directory), ["snapshot-9-3.about", "snapshot-9-3.rdb"]);
}
