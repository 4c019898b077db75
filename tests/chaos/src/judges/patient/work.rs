//! What patient clients do. A writer has a counter of its own, and pushes numbered jobs for one taker.
//!
//! They use pipelines, `EVALSHA`, `MULTI`, `WATCH` and `BLPOP` on keys of their own. A connection is judged once it has
//! been served. A job may be lost only with the connection of its taker.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use redisraft_sim::random::Random;

use super::line::{End, Line};
use crate::threads::lock;
use cluster::Value;

/// The job that sends a taker home.
pub const LAST_JOB: &str = "last";
const NIL: &str = "(nil)";
const MAX_PAUSE_US: u64 = 40_000;
const MAX_PIPELINE: u64 = 8;

/// One list of jobs. A taker whose pop has no reply leaves it for a new one, so each list loses one job at most.
#[derive(Debug, Default)]
pub struct Queue {
    pub key: String,
    /// The pushes that were answered, and those that have no reply.
    pub pushed: Vec<u64>,
    pub in_doubt: Vec<u64>,
    pub taken: Vec<u64>,
    pub is_abandoned: bool,
}

impl Queue {
    /// What is wrong, if these jobs are left in the list.
    pub fn fault(&self, left: &[u64]) -> Option<String> {
        let mut seen = [&self.taken, left].concat();
        let is_known = |job: &u64| self.pushed.contains(job) || self.in_doubt.contains(job);
        if let Some(at) = (0..seen.len()).find(|at| seen[..*at].contains(&seen[*at]) || !is_known(&seen[*at]))
        {
            return Some(format!("job {} was doubled, or its push was refused", seen[at]));
        }
        seen.retain(|job| self.pushed.contains(job));
        let mut expected = self.pushed.clone();
        if self.is_abandoned && seen.len() + 1 == expected.len() {
            expected.remove(self.taken.iter().filter(|job| self.pushed.contains(job)).count());
        }
        let lost: Vec<&u64> = self.pushed.iter().filter(|job| !seen.contains(job)).collect();
        (seen != expected)
            .then(|| format!("the jobs {lost:?} were lost, or these are out of order: {seen:?}"))
    }
}

/// The lists of one writer and its taker. The last one is in use.
pub struct Queues(pub Mutex<Vec<Queue>>);

impl Queues {
    pub fn new(name: &str) -> Queues {
        Queues(Mutex::new(vec![Queue { key: format!("{name}:jobs"), ..Queue::default() }]))
    }

    /// The position and the key of the list in use.
    pub fn present(&self) -> (usize, String) {
        let queues = lock(&self.0);
        (queues.len() - 1, queues[queues.len() - 1].key.clone())
    }

    /// Takes jobs until it gets the last one.
    pub(super) fn take(&self, line: &mut Line) -> Result<(), End> {
        line.name("taker")?;
        let (at, key) = self.present();
        loop {
            line.send(&[&["BLPOP", &key, "0"]]);
            let reply = line.receive().inspect_err(|_| {
                let mut queues = lock(&self.0);
                queues[at].is_abandoned = true;
                let key = format!("{}:{at}", queues[0].key);
                queues.push(Queue { key, ..Queue::default() });
            })?;
            let reply = reply.ok_or(End::Noted)?;
            let text = reply.text();
            match text.strip_prefix(&format!("{key} ")).map(|job| (job, job.parse())) {
                Some((LAST_JOB, _)) => return Ok(()),
                Some((_, Ok(job))) => lock(&self.0)[at].taken.push(job),
                _ => return Err(line.wrong(&reply, "a job")),
            }
        }
    }
}

pub struct Writer<'a> {
    pub name: &'a str,
    pub random: Random,
    pub queues: &'a Queues,
    /// Names its jobs and counters.
    pub serial: u64,
}

/// A key that only one connection writes.
struct Counter {
    key: String,
    value: u64,
}

impl Counter {
    fn text(&self) -> String {
        if self.value == 0 { NIL.to_owned() } else { self.value.to_string() }
    }
}

impl Writer<'_> {
    pub(super) fn work(&mut self, line: &mut Line, goes_on: &dyn Fn() -> bool) -> Result<(), End> {
        line.name("writer")?;
        self.serial += 1;
        let counter = &mut Counter { key: format!("{}:{}", self.name, self.serial), value: 0 };
        while goes_on() {
            let length = self.random.between(2, MAX_PIPELINE);
            match self.random.below(7) {
                0 => self.pipeline(line, counter, 1)?,
                1 | 2 => self.pipeline(line, counter, length)?,
                3 | 4 => self.push(line)?,
                _ => self.transaction(line, counter)?,
            }
            self.pause();
        }
        Ok(())
    }

    fn pause(&mut self) {
        std::thread::sleep(Duration::from_micros(self.random.below(MAX_PAUSE_US)));
    }

    fn pipeline(&mut self, line: &mut Line, counter: &mut Counter, length: u64) -> Result<(), End> {
        let (key, sha) = (counter.key.clone(), line.sha.clone());
        let choices: [&[&str]; 3] = [&["GET", &key], &["INCR", &key], &["EVALSHA", &sha, "1", &key]];
        let commands: Vec<&[&str]> = (0..length).map(|_| *self.random.pick(&choices)).collect();
        line.send(&commands);
        for command in commands {
            if command[0] == "GET" {
                line.expect(&counter.text())?;
            } else if line.expect(&(counter.value + 1).to_string())? {
                counter.value += 1;
                line.diary.served.push(Instant::now());
            }
        }
        Ok(())
    }

    fn push(&mut self, line: &mut Line) -> Result<(), End> {
        self.serial += 1;
        let (job, (at, key)) = (self.serial, self.queues.present());
        line.send(&[&["RPUSH", &key, &job.to_string()]]);
        let reply = line.receive().inspect_err(|_| lock(&self.queues.0)[at].in_doubt.push(job))?;
        match reply {
            Some(Value::Integer(1..)) => {
                lock(&self.queues.0)[at].pushed.push(job);
                line.diary.served.push(Instant::now());
            }
            Some(reply) => return Err(line.wrong(&reply, "a length")),
            None => {}
        }
        Ok(())
    }

    /// Sends a transaction in pieces of any length. Some watch the counter, and some of those change it before `MULTI`.
    fn transaction(&mut self, line: &mut Line, counter: &mut Counter) -> Result<(), End> {
        let (key, sha, next) = (&counter.key.clone()[..], line.sha.clone(), counter.value + 1);
        let (watches, spoils) =
            *self.random.pick(&[(false, false), (true, false), (true, false), (true, true)]);
        let mut steps: Vec<(Vec<&str>, String)> = Vec::new();
        if watches {
            steps.extend([(vec!["WATCH", key], "OK".to_owned()), (vec!["GET", key], counter.text())]);
        }
        steps.extend(spoils.then(|| (vec!["INCR", key], next.to_string())));
        let write = if self.random.chance(500) { vec!["INCR", key] } else { vec!["EVALSHA", &sha, "1", key] };
        steps.extend([
            (vec!["MULTI"], "OK".to_owned()),
            (write, "QUEUED".to_owned()),
            (vec!["GET", key], "QUEUED".to_owned()),
            (vec!["EXEC"], if spoils { NIL.to_owned() } else { format!("{next} {next}") }),
        ]);
        line.transaction = Some(Instant::now());
        for piece in steps.chunks(1 + self.random.index(steps.len())) {
            self.pause();
            line.send(&piece.iter().map(|(words, _)| &words[..]).collect::<Vec<_>>());
            for (_, expected) in piece {
                // After a refusal the rest is another transaction than the one that was meant.
                line.expect(expected)?.then_some(()).ok_or(End::Noted)?;
            }
        }
        line.diary.served.push(Instant::now());
        (line.transaction, counter.value) = (None, next);
        Ok(())
    }
}
