//! The threads that work throughout the run: two clients, and one that watches the servers from outside.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use cluster::{Client, Connection, encode, millis};

use super::dataset::Dataset;
use super::node::children;
use crate::quantile;

const PROBE_PERIOD: Duration = millis(10);
const WRITE_PERIOD: Duration = millis(20);
/// The writer makes up for at most so much time that it has lost by waiting.
const MOST_MADE_UP: Duration = millis(250);
const WATCH_PERIOD: Duration = millis(10);
/// The disks are measured at one look in this many.
const LOOKS_FOR_DISKS: u64 = 50;

/// What the threads are told, and what they have found. Arrays are by the place of a node.
#[derive(Default)]
pub struct Shared {
    is_over: AtomicBool,
    /// The writer's rate.
    pub bytes_per_second: AtomicU64,
    /// The writer's answered commands, and their bytes.
    pub writes: AtomicU64,
    pub written_bytes: AtomicU64,
    /// When each of the probe's writes was due, and how long after that it was answered.
    waits: Mutex<Vec<(Instant, Duration)>>,
    /// The processes of the two nodes with a dataset; 0 while there is none.
    pub pids: [AtomicI32; 2],
    /// The life of each node's last child that has ended.
    pub last_fork: Mutex<[Option<Range<Instant>>; 2]>,
    /// When both nodes began to have a child.
    pub double_forks: Mutex<Vec<Instant>>,
    pub most_disk_bytes: [AtomicU64; 3],
}

impl Shared {
    /// The 99th percentile and the longest of the probe's waits that reach into this time, in milliseconds.
    pub fn waits_ms(&self, time: &Range<Instant>) -> Option<[f64; 2]> {
        let waits = self.waits.lock().expect("the probe");
        let within = waits.iter().filter(|(due, wait)| *due <= time.end && *due + *wait >= time.start);
        let within: Vec<f64> = within.map(|(_, wait)| wait.as_secs_f64() * 1e3).collect();
        (!within.is_empty()).then(|| [0.99, 1.0].map(|share| quantile(within.iter().copied(), share)))
    }
}

pub struct Background {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Background {
    pub fn start(shared: Arc<Shared>, ports: [u16; 2], dataset: Dataset, homes: [PathBuf; 3]) -> Background {
        let [first, second, third] = [(); 3].map(|()| shared.clone());
        let threads = vec![
            std::thread::spawn(move || probe(&first, ports)),
            std::thread::spawn(move || write(&second, ports, &dataset)),
            std::thread::spawn(move || watch(&third, &homes)),
        ];
        Background { shared, threads }
    }

    /// Returns whether each client has had its last write answered.
    pub fn stop(&mut self) -> bool {
        self.shared.is_over.store(true, SeqCst);
        self.threads.drain(..).filter_map(|thread| thread.join().err()).count() == 0
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.shared.is_over.store(true, SeqCst);
    }
}

/// One short write in each period. Its time counts from when it was due, so a stop counts for each write that it delays.
fn probe(shared: &Shared, ports: [u16; 2]) {
    let (mut client, mut due) = (Client::new(ports.into()), Instant::now());
    while !shared.is_over.load(SeqCst) {
        sleep(due.saturating_duration_since(Instant::now()));
        if client.call(&["SET", "probe", "1"]).is_ok_and(|reply| reply.is_ok()) {
            let (now, mut waits) = (Instant::now(), shared.waits.lock().expect("a reader"));
            while due <= now {
                waits.push((due, now - due));
                due += PROBE_PERIOD;
            }
        }
    }
}

/// Overwrites the hot keys in pipelines. It repeats one until all of it is answered.
fn write(shared: &Shared, ports: [u16; 2], dataset: &Dataset) {
    let (mut place, mut connection, mut credit_bytes) = (0, None, 0.0);
    let mut credited = Instant::now();
    while !shared.is_over.load(SeqCst) {
        let (began, first) = (Instant::now(), shared.writes.load(SeqCst));
        let passed = (began - std::mem::replace(&mut credited, began)).min(MOST_MADE_UP);
        credit_bytes += shared.bytes_per_second.load(SeqCst) as f64 * passed.as_secs_f64();
        let (mut pipeline, mut count) = (Vec::new(), 0);
        while (pipeline.len() as f64) < credit_bytes {
            let (key, value) = dataset.write(first + count);
            pipeline.extend_from_slice(&encode(&["SET", &key, value]));
            count += 1;
        }
        credit_bytes -= pipeline.len() as f64;
        let is_answered = |connection: &mut Connection| {
            connection.send_raw(&pipeline).is_ok()
                && (0..count).all(|_| connection.receive().is_ok_and(|reply| reply.is_ok()))
        };
        while count > 0 && !connection.as_mut().is_some_and(is_answered) {
            let is_hopeless = shared.is_over.load(SeqCst) && began.elapsed() > cluster::PATIENCE;
            assert!(!is_hopeless, "no node takes the last writes");
            sleep(millis(5));
            place = 1 - place;
            connection = Connection::open(ports[place]).ok();
        }
        shared.writes.fetch_add(count, SeqCst);
        shared.written_bytes.fetch_add(pipeline.len() as u64, SeqCst);
        sleep(WRITE_PERIOD.saturating_sub(began.elapsed()));
    }
}

fn watch(shared: &Shared, homes: &[PathBuf; 3]) {
    let (mut forked_at, mut were_both) = ([None; 2], false);
    let child = |place: usize| children(shared.pids[place].load(SeqCst)).pop();
    for look in (0..).take_while(|_| !shared.is_over.load(SeqCst)) {
        let (now, found) = (Instant::now(), [child(0), child(1)]);
        // The first child may have ended before the second began.
        let are_both = found.iter().all(Option::is_some) && child(0) == found[0];
        if are_both && !were_both {
            shared.double_forks.lock().expect("a reader").push(now);
        }
        were_both = are_both;
        for (place, child) in found.iter().enumerate() {
            if child.is_some() {
                forked_at[place].get_or_insert(now);
            } else if let Some(began) = forked_at[place].take() {
                shared.last_fork.lock().expect("a reader")[place] = Some(began..now);
            }
        }
        if look % LOOKS_FOR_DISKS == 0 {
            for (most, home) in shared.most_disk_bytes.iter().zip(homes) {
                most.fetch_max(disk_bytes(home), SeqCst);
            }
        }
        sleep(WATCH_PERIOD);
    }
}

pub fn disk_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_bytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |about| about.blocks() * 512),
    }
}
