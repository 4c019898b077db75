//! A file system that copies on write needs space to overwrite a block. The log waits for that space, and never
//! believes a sync that has failed.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::support::mount::{Mount, can_mount};
use crate::support::power::{PowerDisk, Random};
use crate::support::*;
use cluster::require;
use redisraft_storage::log::disk::{Disk, Mode, SystemDisk};
use redisraft_storage::log::{HardState, WriteRequest};

/// Longer than the writer's buffer, so that it is written in pieces and synced at the end.
const LONG_BYTES: usize = 1_200_000;

/// Makes the calls of one name fail for want of space.
#[derive(Default)]
struct Shortage {
    call: Mutex<&'static str>,
    refusals: AtomicU64,
}

impl Shortage {
    fn on(disk: Arc<dyn Disk>) -> (Arc<Shortage>, Arc<HookedDisk>) {
        let shortage = Arc::new(Shortage::default());
        let own = shortage.clone();
        let hook = move |_, name| {
            if name != *own.call.lock().expect("call") {
                return Ok(());
            }
            own.refusals.fetch_add(1, SeqCst);
            Err(io::Error::from_raw_os_error(libc::ENOSPC))
        };
        (shortage, HookedDisk::over(disk, Box::new(hook)))
    }

    fn refuse(&self, call: &'static str) {
        *self.call.lock().expect("call") = call;
    }

    /// Waits until the log has tried several times, and has not failed.
    fn wait_for_attempts(&self, harness: &mut Harness) {
        let enough = self.refusals.load(SeqCst) + 8;
        wait_until(|| harness.log.durable().map(|_| self.refusals.load(SeqCst) >= enough).expect("it waits"));
    }
}

fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn append(index: u64, bytes: usize) -> WriteRequest {
    WriteRequest { entries: vec![entry(index, 1, bytes)], ..Default::default() }
}

fn vote(term: u64) -> WriteRequest {
    WriteRequest { hard_state: Some(HardState { term, vote: Some(7) }), ..Default::default() }
}

#[test]
fn records_and_votes_wait_for_space_and_are_durable_when_acknowledged() {
    // A batch is written and synced by one call, so a failed sync of it is followed by the same bytes again.
    for call in ["write_at", "sync_data"] {
        let (root, power, mut random) = (fast_directory(), Arc::new(PowerDisk::default()), Random(30));
        let (shortage, disk) = Shortage::on(power.clone());
        let mut harness = Harness::create_on(disk, &root.path().join("log")).expect("create");
        harness.append(1, 1, 100).expect("append");
        let mut after_power_loss = || {
            let image = root.path().join(format!("image-{}", random.below(u64::MAX)));
            power.lose_power(&mut random, &image);
            let log = Harness::open(&image).expect("open").log;
            (contents(&log), log.hard_state())
        };
        for request in [append(2, 100), vote(2), append(3, 100)] {
            let acknowledged = contents(&harness.log);
            shortage.refuse(call);
            let id = harness.submit(request);
            shortage.wait_for_attempts(&mut harness);
            assert!(harness.log.durable().expect("it waits") < id, "acknowledged on a full disk");
            (0..4).for_each(|_| assert!(after_power_loss().0.starts_with(&acknowledged)));
            shortage.refuse("");
            harness.wait(id).expect("there is space again");
            (0..4).for_each(|_| {
                assert_eq!(after_power_loss(), (contents(&harness.log), harness.log.hard_state()))
            });
        }
    }
}

#[test]
fn writes_through_the_page_cache_and_purges_wait_for_space() {
    let root = fast_directory();
    let (shortage, disk) = Shortage::on(Arc::new(SystemDisk));
    let mut harness = Harness::create_on(disk, root.path()).expect("create");
    harness.append(1, 30, 500).expect("append");
    harness.log.set_fsync(false);
    for (index, bytes) in [(31, 10), (32, LONG_BYTES)] {
        shortage.refuse("write_at");
        let id = harness.submit(append(index, bytes));
        shortage.wait_for_attempts(&mut harness);
        shortage.refuse("");
        harness.wait(id).expect("there is space again");
    }
    shortage.refuse("write_at");
    harness.log.purge(20);
    shortage.wait_for_attempts(&mut harness);
    shortage.refuse("");
    harness.append(1, 1, 10).expect("append");
    let all = contents(&harness.log);
    drop(harness);
    assert!(all[0].0 > 1);
    assert_eq!(contents(&Harness::open(root.path()).expect("open").log), all);
}

#[test]
fn repair_of_a_corrupt_entry_waits_for_space() {
    let root = fast_directory();
    let mut harness = Harness::create(root.path());
    harness.append(1, 3, 100).expect("append");
    drop(harness);
    let segment = root.path().join("0000000001.log");
    let mut bytes = fs::read(&segment).expect("read");
    let at = bytes.windows(5).position(|bytes| bytes == b"<2:1>").expect("the payload");
    bytes[at] ^= 1;
    fs::write(&segment, bytes).expect("write");
    let (shortage, disk) = Shortage::on(Arc::new(SystemDisk));
    let mut harness = Harness::open_on(disk, root.path()).expect("open");
    shortage.refuse("write_at");
    harness.log.fill(entry(2, 1, 100)).expect("the lost entry");
    shortage.wait_for_attempts(&mut harness);
    assert_eq!(harness.log.holes().len(), 1);
    shortage.refuse("");
    wait_until(|| harness.log.holes().is_empty());
    drop(harness);
    assert_eq!(contents(&Harness::open(root.path()).expect("open").log).len(), 3);
}

/// The first pieces of a long record have left the buffer, so they cannot be written again.
#[test]
fn a_sync_of_earlier_writes_that_finds_no_space_is_final() {
    let root = fast_directory();
    let refusals = Arc::new(Mutex::new(0));
    let left = refusals.clone();
    let disk = HookedDisk::new(Box::new(move |_, name| {
        let mut left = left.lock().expect("refusals");
        if name != "sync_data" || *left == 0 {
            return Ok(());
        }
        *left -= 1;
        Err(io::Error::from_raw_os_error(libc::ENOSPC))
    }));
    let mut harness = Harness::create_inline(disk, root.path()).expect("create");
    *refusals.lock().expect("refusals") = 1;
    let error = harness.append(1, 1, LONG_BYTES).expect_err("a second sync would have succeeded");
    assert!(error.to_string().contains("cannot fdatasync"), "{error}");
}

/// Takes all free space, in large pieces first.
fn fill(ballast: &Path) {
    let reserved = SystemDisk.open(ballast, Mode::CreateNew).expect("create");
    for piece in [16 << 20, 1 << 20] {
        while reserved.allocate(reserved.length().expect("length") + piece).is_ok() {}
    }
    let mut file = File::options().append(true).open(ballast).expect("open");
    for _ in 0..3 {
        while file.write_all(&[1; 4096]).is_ok() {}
        file.sync_all().expect("sync");
    }
}

#[test]
fn a_full_btrfs_with_a_copy_is_waited_out() {
    is_waited_out_with_a_copy("btrfs", 128 << 20);
}

#[test]
fn a_full_xfs_with_a_copy_is_waited_out() {
    is_waited_out_with_a_copy("xfs", 300 << 20);
}

fn is_waited_out_with_a_copy(kind: &str, bytes: u64) {
    require!(can_mount(kind), &format!("the right to mount {kind}"));
    let home = tempfile::tempdir().expect("tempdir");
    let disk = Mount::image(kind, &home.path().join("image"), bytes);
    let (path, ballast) = (disk.path().join("log"), disk.path().join("ballast"));
    let mut harness = Harness::create_long(&path);
    harness.append(1, 1, 100).expect("append");
    let copied =
        Command::new("cp").args(["-r", "--reflink=always"]).args([&path, &disk.path().join("copy")]).status();
    assert!(copied.expect("cp").success());
    fill(&ballast);
    // A file system may find a few blocks in its reserves.
    let waiting = (2..2000).find_map(|index| {
        let id = harness.submit(append(index, 5000));
        let deadline = Instant::now() + Duration::from_millis(500);
        wait_until(|| harness.log.durable().expect("it waits") >= id || Instant::now() > deadline);
        (harness.log.durable().expect("it waits") < id).then_some(id)
    });
    fs::remove_file(&ballast).expect("remove");
    harness.wait(waiting.expect("the disk is full")).expect("there is space again");
    let all = contents(&harness.log);
    drop(harness);
    assert_eq!(contents(&Harness::open(&path).expect("open").log), all, "{kind}");
}
