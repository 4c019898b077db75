//! `raftlog-tool` reads a log while a node writes it. These tests check that such a reader never reports damage in a
//! healthy log.
//!
//! The writer runs in a thread that pauses before each of its system calls. So a test can make all remaining writes
//! happen between any two system calls of the reader.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::support::*;
use redisraft_storage::log::disk::Disk;
use redisraft_storage::log::{HardState, LogError, Reader, WriteRequest};

/// The writes that a test makes while the log is being read.
type Story = fn(&mut Harness);

/// Releases the paused writer for one system call at a time. Dropping this value lets the writer run to its end.
struct Steps {
    allow: Sender<()>,
    arrived: Receiver<()>,
}

impl Steps {
    /// Releases the writer `count` times, or until it ends. Returns how often the writer paused again.
    fn take(&self, count: usize) -> usize {
        (0..count).take_while(|_| self.allow.send(()).is_ok() && self.arrived.recv().is_ok()).count()
    }
}

/// Before each system call, the writer sends on `arrive` and then waits for a message on `allowed`.
struct Gate {
    arrive: Sender<()>,
    allowed: Receiver<()>,
}

/// Creates a log of six entries in `directory`, and starts `story` in another thread. Calls `test` once that thread has
/// paused before its first system call.
fn beside_writer<T>(directory: &Path, story: Story, test: impl FnOnce(Steps) -> T) -> T {
    let ((allow, allowed), (arrive, arrived)) = (channel(), channel());
    thread::scope(|scope| {
        scope.spawn(move || {
            let gate: Arc<Mutex<Option<Gate>>> = Arc::default();
            let hooked = gate.clone();
            let disk = HookedDisk::new(Box::new(move |_, _| {
                if let Some(Gate { arrive, allowed }) = &*hooked.lock().expect("gate") {
                    let _ = arrive.send(()).map(|()| allowed.recv());
                }
                Ok(())
            }));
            let disk = Arc::new(ClockedDisk(disk, Mutex::default()));
            let mut harness = Harness::create_inline(disk, directory).expect("create");
            harness.append(1, 6, 2000).expect("append");
            harness.run();
            *gate.lock().expect("gate") = Some(Gate { arrive, allowed });
            story(&mut harness);
            harness.close();
        });
        arrived.recv().expect("the story makes a call");
        test(Steps { allow, arrived })
    })
}

/// Scans the whole log for damage. Like `raftlog-tool verify`, it starts again if the scan failed and the writer has
/// purged old segments meanwhile.
fn verify(disk: Arc<dyn Disk>, directory: &Path) -> Result<(), String> {
    let text = |error: LogError| error.to_string();
    let mut reader = Reader::open_on(disk.clone(), directory).map_err(text)?;
    loop {
        match reader.scan_past_damage(&mut |_| ControlFlow::Continue(())) {
            Ok(end) if end.lost.is_empty() && end.rewrites.is_empty() => return Ok(()),
            Ok(end) => {
                return Err(format!("{} lost entries, {} repairs", end.lost.len(), end.rewrites.len()));
            }
            Err(error) => {
                let newer = Reader::open_on(disk.clone(), directory).map_err(text)?;
                if newer.meta().first_sequence <= reader.meta().first_sequence {
                    return Err(text(error));
                }
                reader = newer;
            }
        }
    }
}

/// The writer makes `before` calls before the reader begins, and all its other calls just before call `at` of the
/// reader. Returns the reader's verdict, or `None` if the reader makes fewer calls.
fn interleave(story: Story, before: usize, at: u64) -> Option<Result<(), String>> {
    let directory = fast_directory();
    beside_writer(directory.path(), story, |steps| {
        steps.take(before);
        let steps = Mutex::new(steps);
        let disk = HookedDisk::new(Box::new(move |call, _| {
            if call == at {
                steps.lock().expect("steps").take(usize::MAX);
            }
            Ok(())
        }));
        let verdict = verify(disk.clone(), directory.path());
        (disk.calls() >= at).then_some(verdict)
    })
}

/// Starts a reader at up to four points of the writer's work. For each system call of that reader, one run lets the
/// writer finish just before the call. No run may report damage.
fn assert_no_damage_is_seen(story: Story) {
    let calls = beside_writer(fast_directory().path(), story, |steps| steps.take(usize::MAX));
    for before in (0..calls).step_by(calls.div_ceil(4)) {
        let mut at = 1;
        while let Some(verdict) = interleave(story, before, at) {
            assert_eq!(verdict, Ok(()), "after {before} calls of the writer, at call {at} of the reader");
            at += 1;
        }
        assert!(at > 20, "the reader made only {at} calls");
    }
}

fn fill_three_segments(harness: &mut Harness) {
    for _ in 0..3 {
        harness.append(1, 2, 2500).expect("append");
        harness.run();
    }
}

#[test]
fn no_damage_is_seen_while_segments_are_filled() {
    assert_no_damage_is_seen(fill_three_segments);
}

#[test]
fn no_damage_is_seen_while_a_segment_grows_for_a_large_entry() {
    assert_no_damage_is_seen(|harness| harness.append(1, 1, 3 * SEGMENT_BYTES as usize).expect("append"));
}

#[test]
fn no_damage_is_seen_while_votes_and_a_truncation_are_written() {
    assert_no_damage_is_seen(|harness| {
        let hard_state = Some(HardState { term: 2, vote: Some(7) });
        let entries = vec![entry(2, 2, 100)];
        let request = WriteRequest { hard_state, truncate_from: Some(2), entries, ..Default::default() };
        harness.write(request).expect("write");
        harness.vote(3, None).expect("vote");
        harness.append(3, 2, 100).expect("append");
    });
}

#[test]
fn no_damage_is_seen_while_segments_are_purged_and_recycled() {
    assert_no_damage_is_seen(|harness| {
        harness.log.purge(5);
        harness.run();
        fill_three_segments(harness);
        assert!(harness.log.stats().recycled_segments > 0);
    });
}
