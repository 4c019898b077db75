//! Segments that are only allocated, or filled with zeros in part: when they get zeros, and what a crash leaves of them.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::mount::{Mount, can_mount, keep_mounts_private};
use crate::support::power::{PowerDisk, Random};
use crate::support::promise::{Act, Promise, Story, Threads, append};
use crate::support::*;
use cluster::require;
use redisraft_storage::log::WriteRequest;
use redisraft_storage::log::disk::{Disk, Mode, SystemDisk};

/// A segment of this length gets its zeros in two chunks.
const LONG_SEGMENT_BYTES: u64 = 512 << 10;
/// The payloads of a batch that earns zeros, and of one that does not.
const SMALL: usize = 30_000;
const LARGE: usize = 100_000;

/// Small and large batches in segments that are unwritten, half filled, filled, and recycled with an unwritten end.
fn story() -> Story {
    let (mut acts, mut last) = (Vec::new(), 0);
    let mut write = |acts: &mut Vec<Act>, count, bytes| {
        acts.extend((last + 1..=last + count).map(|index| Act::Write(append(index, 1, 1, bytes))));
        last += count;
        last
    };
    write(&mut acts, 6, LARGE);
    write(&mut acts, 3, 100);
    write(&mut acts, 8, SMALL);
    acts.push(Act::Reopen);
    write(&mut acts, 1, 300_000);
    let purged = write(&mut acts, 1, 300_000);
    write(&mut acts, 1, 1_200_000);
    acts.push(Act::Purge(purged));
    write(&mut acts, 6, LARGE);
    let end = write(&mut acts, 36, SMALL);
    acts.push(Act::Write(WriteRequest { truncate_from: Some(end), ..append(end, 3, 2, LARGE / 2) }));
    Story { segment_bytes: LONG_SEGMENT_BYTES, acts }
}

fn segment(directory: &Path, sequence: u32) -> PathBuf {
    directory.join(format!("{sequence:010}.log"))
}

fn first_unwritten(disk: &dyn Disk, directory: &Path, sequence: u32) -> Option<u64> {
    disk.open(&segment(directory, sequence), Mode::Read).expect("a segment").first_unwritten()
}

/// Appends `count` batches, and lets the helper finish after each.
fn append_batches(harness: &mut Harness, count: u64, bytes: usize) {
    for _ in 0..count {
        harness.append(1, 1, bytes).expect("append");
        harness.run();
    }
}

fn only_small_batches_earn_zeros(disk: Arc<dyn Disk>, path: &Path) {
    let unwritten = |sequence| first_unwritten(disk.as_ref(), path, sequence);
    let mut harness =
        Harness::create_sized(disk.clone(), path, LONG_SEGMENT_BYTES, Threads::None).expect("create");
    append_batches(&mut harness, 6, LARGE);
    assert_eq!([3, 4].map(unwritten), [Some(4096); 2], "large batches");
    harness.log.set_fsync(false);
    append_batches(&mut harness, 3, SMALL);
    harness.log.set_fsync(true);
    append_batches(&mut harness, 5, SMALL);
    assert_eq!(unwritten(3), Some(4096), "batches that are not synced");
    append_batches(&mut harness, 2, SMALL);
    assert_eq!([3, 4].map(unwritten), [Some(4096 + (256 << 10)), Some(4096)], "small batches");
    harness.close();

    let mut harness =
        Harness::open_sized(disk.clone(), path, LONG_SEGMENT_BYTES, Threads::None).expect("open");
    append_batches(&mut harness, 7, 14_000);
    assert_eq!(unwritten(3), Some(4096 + (256 << 10)), "a start");
    // Segment 3 is used before it is full, and is left with an unwritten end.
    append_batches(&mut harness, 2, 300_000);
    assert!(unwritten(3).is_some_and(|offset| offset > 300_000));
    harness.log.purge(harness.log.last_index() - 1);
    append_batches(&mut harness, 60, SMALL);
    assert_eq!((harness.log.stats().recycled_segments, [6, 7, 8].map(unwritten)), (2, [None; 3]));
}

#[test]
fn zeros_follow_the_small_batches() {
    only_small_batches_earn_zeros(Arc::new(PowerDisk::default()), &fast_directory().path().join("log"));
}

/// The helper is behind: it finds its orders only when their segments hold records.
#[test]
fn late_zeros_do_not_overwrite_records() {
    let root = fast_directory();
    let disk = Arc::new(SystemDisk);
    let mut harness =
        Harness::create_sized(disk, root.path(), LONG_SEGMENT_BYTES, Threads::None).expect("create");
    append_batches(&mut harness, 4, SMALL);
    (0..20).for_each(|_| harness.append(1, 1, SMALL).expect("append"));
    harness.close();
    assert_eq!(contents(&Harness::open(root.path()).expect("open").log).len(), 24);
}

#[test]
fn a_loss_of_power_before_every_call() {
    let root = fast_directory();
    let (power, promise) = (Arc::new(PowerDisk::default()), Arc::new(Mutex::new(Promise::default())));
    let hook = {
        let (image, power, promise) = (root.path().join("image"), power.clone(), promise.clone());
        let random = Mutex::new(Random(0x2545_f491_4f6c_dd1d));
        move |call, _| {
            // The calls that open or read a file leave the same images as the call before.
            for _ in 0..if power.has_unsynced() { 2 } else { 0 } {
                power.lose_power(&mut random.lock().expect("random"), &image);
                promise.lock().expect("promise").check(&image, &format!("before call {call}"));
                std::fs::remove_dir_all(&image).expect("remove");
            }
            Ok(())
        }
    };
    let disk = HookedDisk::over(power.clone(), Box::new(hook));
    let helped = story().run(disk, &root.path().join("log"), &promise, Threads::None).expect("run");
    assert!(
        helped.recycled_segments > 0 && power.first_writes_lost() > 1000,
        "{}",
        power.first_writes_lost()
    );
}

fn run(command: &mut Command) {
    assert!(command.status().expect("it starts").success(), "{command:?}");
}

/// Leaves bytes that are not zeros in much of the free space.
fn soil(directory: &Path) {
    let path = directory.join("soil");
    let file = std::fs::File::create(&path).expect("create");
    file.write_all_at(&vec![0xa5; 24 << 20], 0).and_then(|()| file.sync_all()).expect("write");
    std::fs::remove_file(path).expect("remove");
    run(Command::new("sync").arg("-f").arg(directory));
}

/// Runs the story on a real file system, and copies its device at random moments. A copy has what the kernel has sent
/// to the device, and lacks what was only in memory. The device is a file on XFS, which clones it in one atomic step.
fn survives_copies_of_its_device(kind: &str, bytes: u64) {
    require!(can_mount("xfs") && can_mount(kind), &format!("the right to mount xfs and {kind}"));
    keep_mounts_private();
    let home = fast_directory();
    let shelf = Mount::image("xfs", &home.path().join("shelf"), 8 << 30);
    let device = shelf.path().join("device");
    let disk = Mount::image(kind, &device, bytes);
    soil(disk.path());
    let (promise, mut random, mut copies) = (Mutex::new(Promise::default()), Random(0x5eed), Vec::new());
    let (story, path) = (story(), disk.path().join("log"));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| story.run(Arc::new(SystemDisk), &path, &promise, Threads::Own));
        let mut is_last = false;
        while !is_last {
            std::thread::sleep(Duration::from_micros(random.below(2000)));
            is_last = writer.is_finished() || copies.len() == 200;
            // While the promise is locked, the story gets no further than its pending request.
            let promised = promise.lock().expect("promise");
            let copy = shelf.path().join(format!("copy-{}", copies.len()));
            run(Command::new("cp").arg("--reflink=always").args([&device, &copy]));
            copies.push((copy, promised.clone()));
        }
        writer.join().expect("no panic").expect("run");
    });
    only_small_batches_earn_zeros(Arc::new(SystemDisk), &disk.path().join("other"));
    // Two file systems with the same id cannot be mounted at once.
    drop(disk);
    println!("{kind}: {} copies", copies.len());
    for (copy, promised) in copies {
        let disk = Mount::of(&["-o", "loop", copy.to_str().expect("UTF-8")]);
        promised.check(&disk.path().join("log"), &format!("{kind}, {}", copy.display()));
        drop(disk);
        std::fs::remove_file(copy).expect("remove");
    }
}

#[test]
fn ext4_keeps_what_was_acknowledged() {
    survives_copies_of_its_device("ext4", 600 << 20); // a smaller one has blocks of 1 KiB
}

#[test]
fn xfs_keeps_what_was_acknowledged() {
    survives_copies_of_its_device("xfs", 300 << 20);
}

#[test]
fn btrfs_keeps_what_was_acknowledged() {
    survives_copies_of_its_device("btrfs", 256 << 20);
}

/// ext3 has no `fallocate`.
#[test]
fn space_that_cannot_be_reserved_is_taken_by_zeros() {
    require!(can_mount("ext3"), "the right to mount");
    let home = fast_directory();
    let disk = Mount::image("ext3", &home.path().join("image"), 16 << 20);
    let path = disk.path().join("log");
    let mut harness = Harness::create_sized(Arc::new(SystemDisk), &path, LONG_SEGMENT_BYTES, Threads::None)
        .expect("create");
    append_batches(&mut harness, 2, LARGE);
    assert_eq!([2, 3].map(|sequence| first_unwritten(&SystemDisk, &path, sequence)), [None; 2]);
}
