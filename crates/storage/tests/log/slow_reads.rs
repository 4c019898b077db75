//! Old entries are read ahead by another thread, so that the caller does not wait for a slow disk.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use redisraft_storage::log::{Entry, WriteRequest};

use crate::support::{Harness, HookedDisk, entry, fast_directory};

const ENTRY_BYTES: usize = 700;
/// They fill about 20 segments.
const ENTRIES: u64 = 100;
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Default, PartialEq)]
enum Reads {
    #[default]
    Work,
    Hang,
    /// Only those of the other thread.
    Fail,
}

#[derive(Default)]
struct Gate {
    /// How reads behave, and how many the other thread has made.
    state: Mutex<(Reads, u64)>,
    changed: Condvar,
}

impl Gate {
    fn set(&self, reads: Reads) {
        self.state.lock().unwrap().0 = reads;
        self.changed.notify_all();
    }

    fn pass(&self) -> std::io::Result<()> {
        let is_ahead = std::thread::current().name() == Some("raft-log-ahead");
        let state = self.state.lock().unwrap();
        assert!(is_ahead || state.0 != Reads::Hang, "the caller waits for the disk");
        let mut state = self.changed.wait_while(state, |state| state.0 == Reads::Hang).unwrap();
        state.1 += u64::from(is_ahead);
        self.changed.notify_all();
        match is_ahead && state.0 == Reads::Fail {
            true => Err(std::io::Error::other("the disk fails")),
            false => Ok(()),
        }
    }
}

/// A log that caches nothing.
fn uncached(directory: &std::path::Path) -> (Harness, Arc<Gate>) {
    let gate = Arc::new(Gate::default());
    let hooked = gate.clone();
    let disk =
        HookedDisk::new(Box::new(move |_, call| if call == "read_at" { hooked.pass() } else { Ok(()) }));
    let mut harness = Harness::create_on(disk, directory).unwrap();
    harness.log.set_cache_bytes(0);
    (0..ENTRIES / 5).for_each(|_| harness.append(1, 5, ENTRY_BYTES).unwrap());
    (harness, gate)
}

/// Asks again only after a notification, as the raft thread does.
fn read(harness: &Harness, index: u64) -> Entry {
    loop {
        match harness.log.read_soon(index).unwrap() {
            Some(entry) => return entry,
            None => harness.wait_for_completions(),
        }
    }
}

#[test]
fn a_disk_that_hangs_does_not_hold_the_caller_up() {
    for exact_entries in [usize::MAX, 0] {
        let directory = fast_directory();
        let (mut harness, gate) = uncached(directory.path());
        harness.log.set_exact_entries(exact_entries);
        gate.set(Reads::Hang);
        for index in 1..=ENTRIES {
            assert_eq!(harness.log.read_soon(index).unwrap(), None, "entry {index}");
        }
        gate.set(Reads::Work);
        (1..=ENTRIES).for_each(|index| assert_eq!(read(&harness, index), entry(index, 1, ENTRY_BYTES)));
    }
}

#[test]
fn the_segments_behind_an_entry_are_read_before_they_are_asked_for() {
    let directory = fast_directory();
    let (harness, gate) = uncached(directory.path());
    read(&harness, 1);
    let segments = ENTRIES * ENTRY_BYTES as u64 / crate::support::SEGMENT_BYTES;
    let state = gate.state.lock().unwrap();
    let (state, _) = gate.changed.wait_timeout_while(state, PATIENCE, |state| state.1 < segments).unwrap();
    assert!(state.1 >= segments, "{} of at least {segments} segments were read", state.1);
}

#[test]
fn a_failure_to_read_ahead_is_not_the_callers() {
    let directory = fast_directory();
    let (harness, gate) = uncached(directory.path());
    gate.set(Reads::Fail);
    (1..=ENTRIES).for_each(|index| assert_eq!(read(&harness, index), entry(index, 1, ENTRY_BYTES)));
    assert!(gate.state.lock().unwrap().1 > 0, "no read has failed");
}

#[test]
fn entries_that_replace_those_read_ahead_are_read_anew() {
    let directory = fast_directory();
    let (mut harness, _) = uncached(directory.path());
    read(&harness, 1);
    let entries = (50..=ENTRIES).map(|index| entry(index, 2, 2 * ENTRY_BYTES)).collect();
    harness.write(WriteRequest { truncate_from: Some(50), entries, ..WriteRequest::default() }).unwrap();
    harness.log.purge(20);
    for index in 21..=ENTRIES {
        let term = if index < 50 { 1 } else { 2 };
        assert_eq!(read(&harness, index), entry(index, term, term as usize * ENTRY_BYTES));
    }
}

#[test]
fn a_caller_that_cannot_ask_again_reads_by_itself() {
    let directory = fast_directory();
    let (harness, gate) = uncached(directory.path());
    assert_eq!(harness.log.read_unless_long(7).unwrap(), Some(entry(7, 1, ENTRY_BYTES)));
    assert_eq!(gate.state.lock().unwrap().1, 0, "another thread has read");
}
