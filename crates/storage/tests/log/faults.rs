//! Fails each system call once, and crashes before each one. Acknowledged entries and the vote must survive, and
//! nothing may be acknowledged after a failure.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::support::mount::{Mount, can_mount};
use crate::support::power::{PowerDisk, Random};
use crate::support::promise::{Promise, Threads, run};
use crate::support::*;
use cluster::require;
use redisraft_storage::log::disk::{Disk, Mode, SystemDisk};
use redisraft_storage::log::{HardState, LogError, WriteRequest};

/// Without threads every call has its number. With them the calls come in one of their orders, and the helper may fail
/// after the last look at its count, so only the runs without threads are counted.
#[test]
fn the_nth_call_fails() {
    let mut failures = 0;
    let mut counted = 0;
    let mut unnoticed = 0;
    for (errno, threads) in
        [(libc::EIO, Threads::None), (libc::ENOSPC, Threads::None), (libc::EIO, Threads::Own)]
    {
        for number in 1.. {
            let directory = fast_directory();
            let path = directory.path().join("log");
            let disk = HookedDisk::new(Box::new(move |call, _| {
                if call == number {
                    return Err(io::Error::from_raw_os_error(errno));
                }
                Ok(())
            }));
            let promise = Mutex::default();
            let result = run(&disk, &path, &promise, threads);
            if disk.calls() < number {
                let helped = result.expect("nothing failed");
                assert_eq!(helped.failures, 0);
                assert!(
                    threads == Threads::Own || helped.recycled_segments > 1,
                    "purged segments are used again"
                );
                break;
            }
            match result {
                Ok(_) if threads == Threads::Own => {}
                Ok(helped) if helped.failures > 0 => counted += 1,
                Ok(_) if errno == libc::ENOSPC => {} // a write has waited for space
                Ok(_) => unnoticed += 1,
                Err(error @ (LogError::Io { .. } | LogError::InUse { .. })) => {
                    failures += u32::from(threads == Threads::None);
                    assert!(error.to_string().contains(&directory.path().display().to_string()), "{error}");
                }
                Err(error) => panic!("call {number}: {error}"),
            }
            promise
                .into_inner()
                .expect("promise")
                .check(&path, &format!("call {number} failed, {threads:?} threads"));
        }
    }
    // What the helper fails at is counted and tried again; a read is tried again; the last syncs come after the last
    // answer.
    let numbers = format!("{failures} failures, {counted} counted, {unnoticed} without effect");
    assert!(failures > 500 && counted > 200 && unnoticed < 75, "{numbers}");
}

/// The page cache may say "clean" of what a failed sync never wrote: asking again proves nothing.
#[test]
fn a_write_or_sync_that_fails_is_not_tried_again() {
    let cases = ["write_at", "sync_data"].map(|what| [(what, Threads::None), (what, Threads::Own)]);
    for (what, threads) in cases.concat() {
        let directory = fast_directory();
        let path = directory.path().join("log");
        // The helper must have no work during the test. So the next segments are made now, and the disk's clock
        // stands still, which prevents the periodic sync of the index file.
        let power = Arc::new(PowerDisk::default());
        let mut harness = Harness::create_inline(power.clone(), &path).expect("create");
        harness.append(1, 1, 10).expect("append");
        harness.run();
        harness.close();
        let armed = Arc::new(Mutex::new(false));
        let later = Arc::new(Mutex::new(Vec::new()));
        let (trigger, calls) = (armed.clone(), later.clone());
        let hook: Hook = Box::new(move |_, name| {
            let mut calls = calls.lock().expect("calls");
            if !calls.is_empty() {
                calls.push(name);
            }
            if name == what && calls.is_empty() && *trigger.lock().expect("armed") {
                calls.push(name);
                return Err(io::Error::from_raw_os_error(libc::EIO));
            }
            Ok(())
        });
        let open = if threads == Threads::Own { Harness::open_on } else { Harness::open_inline };
        let mut harness = open(HookedDisk::over(power, hook), &path).expect("open");
        harness.append(1, 1, 10).expect("append");
        *armed.lock().expect("armed") = true;
        let error = harness.append(1, 1, 10).expect_err("EIO");
        assert!(error.to_string().contains("0000000001.log"), "{error}");
        assert!(harness.vote(5, Some(1)).is_err());
        assert!(harness.append(1, 1, 10).is_err());
        harness.close();
        assert_eq!(
            *later.lock().expect("calls"),
            [what],
            "nothing follows a failed {what}, {threads:?} threads"
        );
    }
}

#[test]
fn a_crash_before_every_call() {
    for threads in [Threads::None, Threads::Own] {
        crash_before_every_call(threads);
    }
}

fn crash_before_every_call(threads: Threads) {
    let root = fast_directory();
    let path = root.path().join("log");
    let promise = Arc::new(Mutex::new(Promise::default()));
    let images: Arc<Mutex<Vec<(PathBuf, Promise)>>> = Arc::default();
    let hook = {
        let (path, root) = (path.clone(), root.path().to_path_buf());
        let (promise, images) = (promise.clone(), images.clone());
        move |call, _| {
            // What was promised by now; the image can only be newer.
            let promised = promise.lock().expect("promise").clone();
            if path.exists() {
                let image = root.join(format!("image-{call}"));
                crash_image(&path, &image);
                images.lock().expect("images").push((image, promised));
            }
            Ok(())
        }
    };
    run(&HookedDisk::new(Box::new(hook)), &path, &promise, threads).expect("run");
    let images = std::mem::take(&mut *images.lock().expect("images"));
    assert!(images.len() > 100, "{}", images.len());
    for (image, promised) in images {
        promised.check(&image, &image.display().to_string());
    }
}

#[test]
fn a_loss_of_power_before_every_call() {
    for threads in [Threads::None, Threads::Own] {
        lose_power_before_every_call(threads);
    }
}

fn lose_power_before_every_call(threads: Threads) {
    let variants = if threads == Threads::None { 4 } else { 2 };
    let root = fast_directory();
    let path = root.path().join("log");
    let promise = Arc::new(Mutex::new(Promise::default()));
    let images: Arc<Mutex<Vec<(PathBuf, Promise)>>> = Arc::default();
    let disk = Arc::new(PowerDisk::default());
    let random = Mutex::new(Random(0x9e37_79b9_7f4a_7c15));
    let hook = {
        let (root, promise, images, disk) =
            (root.path().to_path_buf(), promise.clone(), images.clone(), disk.clone());
        move |call, _| {
            let promised = promise.lock().expect("promise").clone();
            for variant in 0..variants {
                let image = root.join(format!("image-{call}-{variant}"));
                disk.lose_power(&mut random.lock().expect("random"), &image);
                images.lock().expect("images").push((image, promised.clone()));
            }
            Ok(())
        }
    };
    run(&HookedDisk::over(disk, Box::new(hook)), &path, &promise, threads).expect("run");
    let images = std::mem::take(&mut *images.lock().expect("images"));
    assert!(images.len() > 600, "{}", images.len());
    for (image, promised) in images {
        promised.check(&image, &image.display().to_string());
    }
}

/// What a start reads may be in the page cache only: once it counts as part of the log, it must stay.
#[test]
fn what_a_start_has_read_survives_a_loss_of_power() {
    let root = fast_directory();
    let path = root.path().join("log");
    let power = Arc::new(PowerDisk::default());
    let failing = Arc::new(Mutex::new(false));
    let fail = failing.clone();
    let hook = move |_, name| match name {
        "sync_data" if *fail.lock().expect("failing") => Err(io::Error::from_raw_os_error(libc::EIO)),
        _ => Ok(()),
    };
    let mut harness =
        Harness::create_on(HookedDisk::over(power.clone(), Box::new(hook)), &path).expect("create");
    harness.append(1, 1, 10).expect("append");
    *failing.lock().expect("failing") = true;
    harness.append(1, 1, 10).expect_err("EIO");
    drop(harness);
    let harness = Harness::open_on(power.clone(), &path).expect("open");
    assert_eq!(harness.log.last_index(), 2, "written, though not acknowledged");
    let mut random = Random(77);
    for variant in 0..8 {
        let image = root.path().join(format!("image-{variant}"));
        power.lose_power(&mut random, &image);
        assert_eq!(Harness::open(&image).expect("open").log.last_index(), 2);
    }
}

/// Without fsync the last second may be lost, but marks and index lines never claim what was not synced: what is
/// missing is a torn tail, not damage. Closing leaves nothing behind.
#[test]
fn without_fsync_a_loss_of_power_tears_and_does_not_damage() {
    let root = fast_directory();
    let path = root.path().join("log");
    let power = Arc::new(PowerDisk::default());
    let mut harness = Harness::create_on(power.clone(), &path).expect("create");
    harness.append(1, 2, 100).expect("append");
    harness.log.set_fsync(false);
    let mut random = Random(4711);
    for round in 0..30 {
        harness.append(1, 2, round * 20).expect("append");
        if round % 8 == 7 {
            harness.log.purge(round as u64);
        }
        for variant in 0..4 {
            let image = root.path().join(format!("image-{round}-{variant}"));
            power.lose_power(&mut random, &image);
            let opened = Harness::open(&image).unwrap_or_else(|error| panic!("{error}"));
            let (first, found) = (opened.log.first_index(), contents(&opened.log));
            // The purge may come before the loss of power, or not.
            assert!(first <= harness.log.first_index() && opened.log.last_index() >= 2);
            let common = found.iter().skip_while(|entry| entry.0 < harness.log.first_index());
            assert!(contents(&harness.log).iter().zip(common).all(|(one, other)| one == other), "{found:?}");
        }
    }
    // From the first request with fsync on, everything before it is durable, too.
    harness.log.set_fsync(true);
    harness.append(1, 2, 30).expect("append");
    for variant in 0..8 {
        let image = root.path().join(format!("image-synced-{variant}"));
        power.lose_power(&mut random, &image);
        let opened = Harness::open(&image).unwrap_or_else(|error| panic!("{error}"));
        assert!(contents(&opened.log).ends_with(&contents(&harness.log)));
    }
    harness.log.set_fsync(false);
    harness.append(1, 2, 30).expect("append");
    let all = contents(&harness.log);
    drop(harness);
    let image = root.path().join("closed");
    power.lose_power(&mut random, &image);
    assert_eq!(contents(&Harness::open(&image).expect("open").log), all);
}

#[test]
fn a_full_disk_that_cannot_be_waited_for_refuses_and_recovers_with_space() {
    let directory = fast_directory();
    let path = directory.path().join("log");
    let mut harness = Harness::create(&path);
    harness.append(1, 2, 100).expect("append");
    drop(harness);
    let writes = Arc::new(Mutex::new(false));
    let full = writes.clone();
    let disk = HookedDisk::new(Box::new(move |_, _| {
        if *full.lock().expect("full") {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        Ok(())
    }));
    let disk = Arc::new(ClockedDisk(disk, Mutex::default()));
    let mut harness = Harness::open_on(disk, &path).expect("open");
    *writes.lock().expect("full") = true;
    let error = harness.append(1, 100, 500).expect_err("full");
    assert!(error.to_string().contains("free space"), "{error}");
    assert!(harness.append(1, 1, 1).is_err());
    drop(harness);
    let mut harness = Harness::open(&path).expect("open");
    assert!(contents(&harness.log).starts_with(&[(1, 1, 100), (2, 1, 100)]));
    harness.append(2, 100, 500).expect("append");
}

#[test]
fn a_full_disk_is_waited_out() {
    let directory = fast_directory();
    let path = directory.path().join("log");
    let full = Arc::new(AtomicBool::new(false));
    let is_full = full.clone();
    let disk = HookedDisk::new(Box::new(move |_, name| {
        // Records go into space that is there: only what takes new space fails.
        if name == "allocate" && is_full.load(Ordering::SeqCst) {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        Ok(())
    }));
    let mut harness = Harness::create_on(disk.clone(), &path).expect("create");
    harness.append(1, 1, 100).expect("append");
    for closed_while_full in [false, true] {
        full.store(true, Ordering::SeqCst);
        let first = harness.log.last_index() + 1;
        let entries = (first..first + 100).map(|index| entry(index, 1, 500)).collect();
        let id = harness.submit(WriteRequest { entries, ..Default::default() });
        let failures = harness.log.stats().prepare_failures;
        while harness.log.stats().prepare_failures < failures + 4 {
            assert!(
                harness.log.durable().expect("waiting is no failure") < id,
                "acknowledged on a full disk"
            );
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(harness.log.prepare_last_error().is_some_and(|text| text.contains("free space")));
        if closed_while_full {
            break;
        }
        full.store(false, Ordering::SeqCst);
        harness.wait(id).expect("there is space again");
    }
    drop(harness);
    full.store(false, Ordering::SeqCst);
    let harness = Harness::open_on(disk, &path).expect("open");
    assert!(harness.log.last_index() >= 101, "what was acknowledged is there");
    assert!(contents(&harness.log)[1..].iter().all(|(_, term, bytes)| (*term, *bytes) == (1, 500)));
}

/// How many segments take space: in use, made ahead, half-made, or free.
fn segments(directory: &Path) -> usize {
    let names = std::fs::read_dir(directory).expect("list").map(|item| item.expect("list").file_name());
    names
        .filter(|name| [".log", ".tmp", ".free"].iter().any(|end| name.to_string_lossy().ends_with(end)))
        .count()
}

/// The space that a write waits for is held by the log itself: nobody else would ever make any. Wherever the power goes
/// meanwhile, what was acknowledged is there, but for what was purged.
#[test]
fn a_purge_gives_a_waiting_write_its_space() {
    const ROOM: usize = 8;
    let root = fast_directory();
    let path = root.path().join("log");
    let images: Arc<Mutex<Vec<PathBuf>>> = Arc::default();
    let purging = Arc::new(AtomicBool::new(false));
    let power = Arc::new(PowerDisk::default());
    let random = Mutex::new(Random(0x5eed));
    let hook = {
        let (root, path) = (root.path().to_path_buf(), path.clone());
        let (images, purging, power) = (images.clone(), purging.clone(), power.clone());
        move |call, name| {
            if purging.load(Ordering::SeqCst) {
                let image = root.join(format!("image-{call}"));
                power.lose_power(&mut random.lock().expect("random"), &image);
                images.lock().expect("images").push(image);
            }
            match name == "allocate" && segments(&path) > ROOM {
                true => Err(io::Error::from_raw_os_error(libc::ENOSPC)),
                false => Ok(()),
            }
        }
    };
    let mut harness = Harness::create_on(HookedDisk::over(power, Box::new(hook)), &path).expect("create");
    for _ in 0..5 {
        harness.append(1, 7, 500).expect("append");
    }
    let entries = (36..71).map(|index| entry(index, 1, 500)).collect();
    harness.submit(WriteRequest { entries, ..Default::default() });
    let failures = harness.log.stats().prepare_failures;
    while harness.log.stats().prepare_failures < failures + 4 {
        harness.log.durable().expect("waiting is no failure");
        std::thread::sleep(Duration::from_millis(5));
    }
    let hard_state = Some(HardState { term: 2, vote: Some(7) });
    let last = harness.submit(WriteRequest { hard_state, ..Default::default() });
    purging.store(true, Ordering::SeqCst);
    harness.log.purge(35);
    harness.wait(last).expect("there is space again");
    purging.store(false, Ordering::SeqCst);
    let (first, all) = (harness.log.first_index(), contents(&harness.log));
    assert!((28..=36).contains(&first) && harness.log.last_index() == 70, "from {first} on");
    drop(harness);
    assert_eq!(contents(&Harness::open(&path).expect("open").log), all);
    let images = std::mem::take(&mut *images.lock().expect("images"));
    assert!(images.len() > 20, "{}", images.len());
    for image in images {
        let harness = Harness::open(&image).unwrap_or_else(|error| panic!("{}: {error}", image.display()));
        assert!(harness.log.first_index() == 1 || harness.log.first_index() == first);
        let found = contents(&harness.log);
        assert!(found.len() as u64 + harness.log.first_index() > 35, "{}", image.display());
    }
}

/// Without fsync a purge syncs first. The index file, which may need space, is not part of that: the purge makes some.
#[test]
fn a_purge_does_not_wait_for_the_space_that_it_makes() {
    let directory = fast_directory();
    let path = directory.path().join("log");
    let full = Arc::new(AtomicBool::new(false));
    let disk = {
        let full = full.clone();
        HookedDisk::new(Box::new(move |_, name| match name == "write_index" && full.load(Ordering::SeqCst) {
            true => Err(io::Error::from_raw_os_error(libc::ENOSPC)),
            false => Ok(()),
        }))
    };
    let mut harness = Harness::create_on(disk, &path).expect("create");
    for _ in 0..10 {
        harness.append(1, 7, 500).expect("append");
    }
    harness.log.set_fsync(false);
    harness.append(1, 1, 10).expect("append");
    full.store(true, Ordering::SeqCst);
    for (index, segment) in [(20, "0000000001.log"), (60, "0000000003.log")] {
        harness.log.purge(index);
        let deadline = Instant::now() + Duration::from_secs(120);
        while path.join(segment).exists() {
            assert!(Instant::now() < deadline, "the purge behind entry {index} waits for space");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    full.store(false, Ordering::SeqCst);
    harness.append(1, 1, 10).expect("append");
    let (first, all) = (harness.log.first_index(), contents(&harness.log));
    assert!(first > 40, "{first}");
    drop(harness);
    let harness = Harness::open(&path).expect("open");
    assert_eq!((harness.log.first_index(), contents(&harness.log)), (first, all));
}

/// An entry that is longer than a segment needs space that purged segments hold for their next life.
#[test]
fn free_segments_give_their_space_to_a_long_entry() {
    let directory = fast_directory();
    let path = directory.path().join("log");
    let disk = {
        let path = path.clone();
        let is_free = |name: &std::fs::DirEntry| name.path().extension().is_some_and(|end| end == "free");
        HookedDisk::new(Box::new(move |_, name| {
            let mut names = std::fs::read_dir(&path).into_iter().flatten().flatten();
            match name == "allocate" && names.any(|name| is_free(&name)) {
                true => Err(io::Error::from_raw_os_error(libc::ENOSPC)),
                false => Ok(()),
            }
        }))
    };
    let mut harness = Harness::create_on(disk, &path).expect("create");
    for _ in 0..10 {
        harness.append(1, 7, 500).expect("append");
    }
    harness.log.purge(60);
    harness.append(1, 1, 100_000).expect("append");
    harness.append(1, 1, 10).expect("append");
    assert_eq!(contents(&harness.log).last(), Some(&(72, 1, 10)));
}

/// ext4 gives such a file all that is left, and leaves it there.
#[test]
fn space_that_does_not_suffice_is_given_back() {
    let home = tempfile::tempdir().expect("tempdir");
    require!(can_mount("ext4"), "the right to mount");
    let disk = Mount::image("ext4", &home.path().join("image"), 40 << 20);
    let file = |name| SystemDisk.open(&disk.path().join(name), Mode::CreateNew).expect("created");
    let (long, short) = (file("long"), file("short"));
    long.allocate(4096).expect("there is room");
    let error = long.allocate(100 << 20).expect_err("there is not");
    assert_eq!((error.kind(), long.length().expect("length")), (io::ErrorKind::StorageFull, 4096));
    short.allocate(20 << 20).expect("there is room for others");
}

#[test]
fn a_full_disk_and_a_read_only_one() {
    require!(can_mount("tmpfs"), "the right to mount");
    let disk = Mount::tmpfs("size=100k");
    let path = disk.path().join("log");
    let mut harness = Harness::create(&path);
    let mut acknowledged = 0;
    let waits = |harness: &mut Harness| {
        let last = harness.log.last_index() + 1;
        let id = harness.submit(WriteRequest { entries: vec![entry(last, 1, 1000)], ..Default::default() });
        let failures = harness.log.stats().prepare_failures;
        loop {
            if harness.log.durable().expect("waiting is no failure") >= id {
                return None;
            }
            if harness.log.stats().prepare_failures > failures + 4 {
                return Some(id);
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    let last = loop {
        if let Some(id) = waits(&mut harness) {
            break id;
        }
        acknowledged += 1;
        assert!(acknowledged < 100, "the disk is full by now");
    };
    assert!(harness.log.prepare_last_error().is_some_and(|text| text.contains("free space")));
    let remount = |options: &str| {
        let status = std::process::Command::new("mount").args(["-o", options]).arg(disk.path()).status();
        assert!(status.expect("mount").success());
    };
    remount("remount,size=200k");
    harness.wait(last).expect("there is space again");
    acknowledged += 1;
    drop(harness);
    remount("remount,ro");
    let error = Harness::open(&path).err().expect("read-only");
    assert!(error.to_string().contains("writable"), "{error}");
    let error = Harness::create_on(HookedDisk::new(Box::new(|_, _| Ok(()))), &disk.path().join("new")).err();
    assert!(error.expect("read-only").to_string().contains("writable"));
    remount("remount,rw,size=1m");
    let mut harness = Harness::open(&path).expect("open");
    assert_eq!(harness.log.last_index(), acknowledged);
    harness.append(1, 20, 1000).expect("space came back");
}
