//! A log leaves its directory, as that of a removed node does. Most of these directories cannot be renamed.
//! `tests/stored/recover.rs` has logs that arrive.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use crate::support::mount::{Mount, can_mount};
use crate::support::*;
use cluster::require;
use redisraft_storage::log::Log;
use redisraft_storage::log::directory::Directory;
use redisraft_storage::log::disk::SystemDisk;

const FOREIGN_FILES: [&str; 2] = ["lost+found/#12", "notes"];

/// Makes a log of several segments, beside files that are not its own. Returns the log's files by name.
fn furnish(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut harness = Harness::create(path);
    harness.append(1, 20, 500).expect("append");
    drop(harness);
    fs::write(path.join("snapshot-3-1.rdb"), "dump").expect("write");
    let files = by_name(path);
    fs::create_dir_all(path.join("lost+found")).expect("create");
    FOREIGN_FILES.iter().for_each(|name| fs::write(path.join(name), name).expect("write"));
    files
}

fn by_name(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let name = |file: PathBuf| PathBuf::from(file.file_name().expect("a name"));
    let files = snapshot(path).into_iter().map(|(file, bytes)| (name(file), bytes));
    files.filter(|(name, _)| name != Path::new("notes")).collect()
}

fn assert_moved(path: &Path, kept: &Path, files: &[(PathBuf, Vec<u8>)]) {
    assert!(by_name(kept) == files, "the log is kept whole");
    assert!(FOREIGN_FILES.iter().all(|name| path.join(name).exists()));
    assert!(Directory::keeps(path, "removed-") && !Directory::keeps(path, "incomplete-"));
}

/// A call that fails ends the move, as a crash before that call would.
#[test]
fn after_a_crash_at_any_call_the_log_is_whole_in_one_place() {
    for (number, by_start) in (1..).flat_map(|number| [(number, true), (number, false)]) {
        let root = fast_directory();
        let path = linked_directory(root.path());
        let files = furnish(&path);
        let disk = HookedDisk::new(Box::new(move |call, _| match call == number {
            true => Err(io::Error::from_raw_os_error(libc::EIO)),
            false => Ok(()),
        }));
        let (directory, kept) = (Directory::at(&path), path.join("removed-7"));
        let is_done = directory.move_out(disk.as_ref(), &kept).is_ok();
        if Log::exists(&path) {
            assert!(by_name(&path) == files, "call {number}");
            directory.move_out(&SystemDisk, &kept).expect("the second attempt");
        }
        if by_start {
            Directory::tidy_up(&SystemDisk, &path).expect("a start");
            assert_eq!(by_name(&path), [], "call {number}");
        }
        assert_eq!(Harness::create(&path).log.last_index(), 0);
        assert_moved(&path, &kept, &files);
        if is_done {
            return assert!(number > 15, "{number}");
        }
    }
}

/// Renames in one directory may reach the disk in any order.
#[test]
fn meta_leaves_durably_before_the_other_files_and_arrives_after_them() {
    let root = fast_directory();
    let path = linked_directory(root.path());
    furnish(&path);
    let calls = Arc::new(Mutex::new(Vec::new()));
    let (noted, meta) = (calls.clone(), path.join("META"));
    let disk = HookedDisk::new(Box::new(move |_, name| {
        if ["rename", "sync_directory"].contains(&name) {
            noted.lock().expect("calls").push((name, meta.exists()));
        }
        Ok(())
    }));
    let (directory, kept) = (Directory::at(&path), path.join("kept"));
    directory.move_out(disk.as_ref(), &kept).expect("out");
    directory.move_in(disk.as_ref(), &kept).expect("in");
    let calls = calls.lock().expect("calls");
    let sync = |has_meta| ("sync_directory", has_meta);
    assert!(calls.starts_with(&[sync(true), ("rename", true), sync(false), sync(false)]), "{calls:?}");
    assert!(
        calls.ends_with(&[sync(false), sync(false), ("rename", false), sync(true), sync(true)]),
        "{calls:?}"
    );
    assert_eq!(Harness::open(&path).expect("open").log.last_index(), 20);
}

/// Without the sync, a loss of power could bring a removed node back in place of the one that has joined after it.
#[test]
fn the_rename_of_a_plain_directory_is_synced_before_the_move_returns() {
    let root = fast_directory();
    let (path, kept) = (root.path().join("log"), root.path().join("log.removed-7"));
    furnish(&path);
    let is_synced = Arc::new(AtomicBool::new(false));
    let (noted, moved) = (is_synced.clone(), kept.clone());
    let disk = HookedDisk::new(Box::new(move |_, name| {
        noted.fetch_or(name == "sync_directory" && moved.exists(), SeqCst);
        Ok(())
    }));
    Directory::at(&path).move_out(disk.as_ref(), &kept).expect("moved");
    assert!(!path.exists() && Log::exists(&kept));
    assert!(is_synced.load(SeqCst), "no directory was synced after the rename");
}

#[test]
fn a_mount_point_keeps_a_former_log_inside_and_a_plain_directory_beside() {
    let root = tempfile::tempdir().expect("tempdir");
    let plain = root.path().join("plain");
    fs::create_dir(&plain).expect("create");
    for given in ["plain", "plain/"] {
        assert_eq!(Directory::at(&root.path().join(given)).aside("old"), root.path().join("plain.old"));
    }
    assert_eq!(Directory::at(&plain.join(".")).aside("old"), plain.join("old"));
    require!(can_mount("ext4"), "the right to mount");
    // A bind mount has the device of its parent.
    let bound = Mount::of(&["--bind", plain.to_str().expect("UTF-8")]);
    for disk in [bound, Mount::image("ext4", &root.path().join("image"), 8 << 20)] {
        let (files, directory) = (furnish(disk.path()), Directory::at(disk.path()));
        let kept = directory.unused_name("removed-7", None);
        directory.move_out(&SystemDisk, &kept).expect("moved");
        assert_eq!(kept.parent(), Some(disk.path()));
        assert_ne!(directory.unused_name("removed-7", None), kept);
        assert_moved(disk.path(), &kept, &files);
    }
}
