//! Published cluster client libraries that increment counters. Their seeds are both the old and the new nodes.
//!
//! Each answer must be one more than the last answer for that key. So a lost or doubled write fails the writer.

use cluster::{PATIENCE, millis, wait_for};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The number of counters of each writer.
pub const COUNTERS: u64 = 20;

#[derive(Default)]
struct Progress {
    answers: AtomicU64,
    longest_wait_us: AtomicU64,
    is_stopped: AtomicBool,
}

impl Progress {
    fn note(&self, wait: Duration) {
        self.longest_wait_us.fetch_max(wait.as_micros() as u64, Relaxed);
        self.answers.fetch_add(1, Relaxed);
    }
}

pub struct Writer {
    pub name: &'static str,
    progress: Arc<Progress>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    fn start(name: &'static str, work: impl FnOnce(&Progress) + Send + 'static) -> Writer {
        let progress = Arc::new(Progress::default());
        let shared = progress.clone();
        let writer = Writer { name, progress, thread: Some(std::thread::spawn(move || work(&shared))) };
        writer.wait_for_more();
        writer
    }

    /// Starts a writer with the crate `redis`. Its blocking client asks the seeds again only for a new connection, so
    /// the writer reconnects after an error.
    pub fn redis_rs(ports: &[u16]) -> Writer {
        let seeds: Vec<String> = ports.iter().map(|port| format!("redis://127.0.0.1:{port}")).collect();
        let client = redis::cluster::ClusterClientBuilder::new(seeds).retries(0).build().unwrap();
        Writer::start("redis-rs", move |progress| {
            let (mut connection, mut last) = (client.get_connection().unwrap(), Instant::now());
            while !progress.is_stopped.load(Relaxed) {
                let answers = progress.answers.load(Relaxed);
                match redis::cmd("INCR")
                    .arg(format!("rs:{}", answers % COUNTERS))
                    .query::<u64>(&mut connection)
                {
                    Ok(count) => {
                        assert_eq!(count, answers / COUNTERS + 1, "a write was lost or doubled");
                        progress.note(std::mem::replace(&mut last, Instant::now()).elapsed());
                        std::thread::sleep(millis(1));
                    }
                    Err(_) => {
                        std::thread::sleep(millis(20));
                        connection = client.get_connection().unwrap_or(connection);
                    }
                }
            }
        })
    }

    /// Starts a writer with redis-py, which must be on `PYTHONPATH`. `writer.py` prints how long it has waited for each
    /// answer.
    pub fn redis_py(ports: &[u16]) -> Writer {
        let mut python = Command::new("python3");
        python.args(["-c", include_str!("writer.py")]).args(ports.iter().map(u16::to_string));
        Writer::of_program("redis-py", python)
    }

    /// Starts a writer with ioredis 6, which must be on `NODE_PATH`, and with the options that the manual names.
    pub fn ioredis(ports: &[u16]) -> Writer {
        let page = crate::manual::page("redis-cluster.md");
        let row = page.lines().find(|line| line.starts_with("| ioredis 6")).expect("the library's row");
        let mut node = Command::new("node");
        node.args(["-e", include_str!("writer.js"), row.split('`').nth(1).unwrap_or_default()]);
        node.args(ports.iter().map(u16::to_string));
        Writer::of_program("ioredis", node)
    }

    fn of_program(name: &'static str, mut program: Command) -> Writer {
        Writer::start(name, move |progress| {
            let mut child = program.stdout(Stdio::piped()).spawn().unwrap();
            let lines = BufReader::new(child.stdout.take().unwrap()).lines();
            for line in lines.take_while(|_| !progress.is_stopped.load(Relaxed)) {
                progress.note(Duration::from_secs_f64(line.unwrap().parse().unwrap()));
            }
            child.kill().and_then(|()| child.wait()).unwrap();
        })
    }

    /// Waits until each counter has been answered again.
    pub fn wait_for_more(&self) {
        let wanted = self.progress.answers.load(Relaxed) + 2 * COUNTERS;
        wait_for(self.name, PATIENCE, || {
            assert!(!self.thread.as_ref().unwrap().is_finished(), "{} has failed", self.name);
            self.progress.answers.load(Relaxed) >= wanted
        });
    }

    /// The longest time between two answers since the last call.
    pub fn take_longest_wait(&self) -> Duration {
        Duration::from_micros(self.progress.longest_wait_us.swap(0, Relaxed))
    }

    /// Stops the writer, and returns its number of answers.
    pub fn finish(mut self) -> u64 {
        self.progress.is_stopped.store(true, Relaxed);
        self.thread.take().unwrap().join().unwrap();
        self.progress.answers.load(Relaxed)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.progress.is_stopped.store(true, Relaxed);
    }
}
