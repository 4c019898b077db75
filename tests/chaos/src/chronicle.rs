//! When each circumstance of a run held: the faults as the nemesis has made them, and the roles as the servers have logged them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::time::Instant;

use crate::log_times::LogTimes;

/// Nodes are named by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Circumstance {
    /// The node is not running: it was killed, was shut down, has crashed, or has exited after a disk error.
    Down(usize),
    AskedToGo(usize),
    /// It is paused or asleep, its steady clock jumps as after a sleep of its machine, or it stops serving because its
    /// time of day has jumped.
    StandsStill(usize),
    /// What the first says to the second may not arrive.
    Cut(usize, usize),
    /// The packets between its module and its server are dropped.
    NoLoopback(usize),
    /// The packets of its port for clients are dropped.
    NoClientPort(usize),
    RunsFormerRelease(usize),
    SlowScript,
    /// `CLIENT PAUSE`, for a second at most.
    PauseBegins,
    Reload,
    /// A write of another module, which may have changed any key.
    ModuleWrites,
    BadDisk,
    PasswordChanges,
    ForwardingIsOff,
    /// Single forwarding connections are reset.
    Resets,
    // The rest is from the logs.
    Leads(usize),
    HandedOver(usize),
    Loads(usize),
    /// It has made a snapshot, after which it purges its log.
    Compacts(usize),
}

/// The lines by which a node or its server tells of a snapshot or another dataset.
const LOADS: [&str; 4] =
    ["received the snapshot of", "is given the whole dataset", "Loading RDB produced by", "Done loading RDB"];

#[derive(Clone, Copy, Debug)]
pub struct Span {
    pub what: Circumstance,
    pub from: Instant,
    pub until: Instant,
}

pub struct Chronicle {
    started: Instant,
    looked_at: Instant,
    pub spans: Vec<Span>,
    /// What held at the last look, with the position of its span.
    open: BTreeMap<Circumstance, usize>,
    /// What has held since the last look, if only for a moment.
    seen: BTreeSet<Circumstance>,
    leaders: BTreeSet<usize>,
    /// The nodes that were elected while their port for clients was dropped, and with it their new capture link.
    elected_without_port: BTreeSet<usize>,
    /// The nodes that have logged a slow script. [`take_busy_nodes`](Self::take_busy_nodes) empties this set.
    busy: BTreeSet<usize>,
    /// For each node, the process at the last look and the bytes of its log that were read.
    processes: BTreeMap<usize, (Option<i32>, u64)>,
    log_times: BTreeMap<usize, LogTimes>,
}

impl Default for Chronicle {
    fn default() -> Self {
        let now = Instant::now();
        Chronicle {
            started: now,
            looked_at: now,
            spans: Vec::new(),
            open: BTreeMap::new(),
            seen: BTreeSet::new(),
            leaders: BTreeSet::new(),
            elected_without_port: BTreeSet::new(),
            busy: BTreeSet::new(),
            processes: BTreeMap::new(),
            log_times: BTreeMap::new(),
        }
    }
}

impl Chronicle {
    /// This holds now, or has held since the last look.
    pub fn note(&mut self, what: Circumstance) {
        self.seen.insert(what);
    }

    /// Notes what has become of a node's process, and what it has logged.
    pub fn follow(&mut self, node: usize, process: Option<i32>, log: &Path) {
        let (former, offset) = self.processes.get(&node).copied().unwrap_or((process, 0));
        let mut bytes = Vec::new();
        // What cannot be read now is read at the next look.
        let _ = File::open(log).and_then(|mut file| {
            file.seek(SeekFrom::Start(offset)).and_then(|_| file.read_to_end(&mut bytes))
        });
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
        self.processes.insert(node, (process, offset + bytes.len() as u64));
        self.log_times.entry(node).or_insert_with(|| LogTimes::watch(log));
        let mut length = offset;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            length += line.len() as u64;
            let written = self.log_times[&node].reached(length).unwrap_or_else(Instant::now);
            self.read(node, &String::from_utf8_lossy(line), written);
        }
        if process.is_none() || process != former {
            self.note(Circumstance::Down(node));
            self.leaders.remove(&node);
        }
    }

    fn read(&mut self, node: usize, line: &str, written: Instant) {
        if line.contains("this node leads (term") {
            // Between two reads of its log, the node may have lost its leadership and won the next election.
            self.open.remove(&Circumstance::Leads(node));
            self.leaders.insert(node);
            if self.open.contains_key(&Circumstance::NoClientPort(node)) {
                self.elected_without_port.insert(node);
            }
            self.note(Circumstance::Leads(node));
        } else if line.contains(" leads (term") || line.contains("this node stands for election") {
            self.end_leadership(node, written);
        }
        if line.contains("leadership was handed over") {
            self.note(Circumstance::HandedOver(node));
        } else if LOADS.iter().any(|words| line.contains(words)) {
            self.note(Circumstance::Loads(node));
        } else if line.contains("> snapshot of entry") {
            self.note(Circumstance::Compacts(node));
        } else if line.contains("Slow script detected") {
            self.busy.insert(node);
        } else if line.contains("the clock has jumped") {
            self.note(Circumstance::StandsStill(node));
        } else if line.contains("BUG REPORT START") {
            // A node that crashes closes its connections at once, but its process stays to write the report.
            self.note(Circumstance::Down(node));
        }
    }

    /// If the node led, its span ends at this moment, however late the next look is.
    fn end_leadership(&mut self, node: usize, at: Instant) {
        if !self.leaders.remove(&node) {
            return;
        }
        let (what, until) = (Circumstance::Leads(node), at.max(self.looked_at));
        self.seen.remove(&what);
        match self.open.remove(&what) {
            Some(position) => self.spans[position].until = until,
            None => self.spans.push(Span { what, from: self.looked_at, until }),
        }
    }

    /// Returns the nodes that have logged a slow script since the last call. A server does not log the end of a script,
    /// so the caller must ask the server.
    pub fn take_busy_nodes(&mut self) -> BTreeSet<usize> {
        std::mem::take(&mut self.busy)
    }

    /// Ends a look. What was noted counts for the whole time since the last one.
    pub fn turn_page(&mut self) {
        let now = Instant::now();
        let from = std::mem::replace(&mut self.looked_at, now);
        self.seen.extend(self.leaders.iter().map(|node| Circumstance::Leads(*node)));
        self.elected_without_port.retain(|node| self.seen.contains(&Circumstance::NoClientPort(*node)));
        self.seen.extend(self.elected_without_port.iter().map(|node| Circumstance::NoLoopback(*node)));
        self.open.values().for_each(|at| self.spans[*at].until = now);
        self.open.retain(|what, _| self.seen.contains(what));
        for what in std::mem::take(&mut self.seen) {
            self.open.entry(what).or_insert_with(|| {
                self.spans.push(Span { what, from, until: now });
                self.spans.len() - 1
            });
        }
    }

    /// Whether this span had not ended at the last look.
    pub fn lasts(&self, span: &Span) -> bool {
        self.open.get(&span.what).is_some_and(|at| self.spans[*at].from == span.from)
    }

    /// Each leadership, and whether its node ran the former release.
    pub fn leaderships(&self) -> impl Iterator<Item = (&Span, bool)> {
        self.spans.iter().filter_map(|led| {
            let Circumstance::Leads(node) = led.what else { return None };
            // The ends of a span are only as exact as the looks, and may reach into the node's next process.
            let middle = led.from + (led.until - led.from) / 2;
            let covers = |span: &Span| {
                span.what == Circumstance::RunsFormerRelease(node)
                    && (span.from..=span.until).contains(&middle)
            };
            Some((led, self.spans.iter().any(covers)))
        })
    }

    /// The seconds since the run began.
    pub fn seconds(&self, at: Instant) -> f64 {
        at.saturating_duration_since(self.started).as_secs_f64()
    }
}

impl fmt::Display for Chronicle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.spans.iter().try_for_each(|Span { what, from, until }| {
            writeln!(formatter, "{:>8.2} s to {:>8.2} s: {what:?}", self.seconds(*from), self.seconds(*until))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::threads::within;
    use cluster::PATIENCE;
    use std::io::Write;

    #[test]
    fn two_leaderships_of_one_node_are_two_spans() {
        let mut chronicle = Chronicle::default();
        let looks: [&[&str]; 3] = [
            &["this node leads (term 10)"],
            &[],
            &["this node stands for election (term 10)", "this node leads (term 11)"],
        ];
        for lines in looks {
            lines.iter().for_each(|line| chronicle.read(1, line, Instant::now()));
            chronicle.turn_page();
        }
        let leaderships = chronicle.spans.iter().filter(|span| span.what == Circumstance::Leads(1));
        assert_eq!(leaderships.map(|span| chronicle.lasts(span)).collect::<Vec<_>>(), [false, true]);
    }

    #[test]
    fn leadership_ends_when_the_node_logs_it_and_not_at_a_late_look() {
        let (mut chronicle, mut log) = (Chronicle::default(), tempfile::NamedTempFile::new().unwrap());
        writeln!(log, "this node leads (term 13)").unwrap();
        chronicle.follow(0, Some(1), log.path());
        chronicle.turn_page();

        let before = Instant::now();
        writeln!(log, "node 2 leads (term 14)").unwrap();
        let length = log.path().metadata().unwrap().len();
        within(PATIENCE, || chronicle.log_times[&0].reached(length)).unwrap();
        let after = Instant::now();
        chronicle.follow(0, Some(1), log.path());
        chronicle.turn_page();

        let led = chronicle.spans.iter().find(|span| span.what == Circumstance::Leads(0)).unwrap();
        assert!((before..=after).contains(&led.until) && !chronicle.lasts(led));
    }

    #[test]
    fn a_node_is_down_from_the_start_of_its_crash_report() {
        let mut chronicle = Chronicle::default();
        chronicle.read(2, "=== VALKEY BUG REPORT START: Cut & paste starting from here ===", Instant::now());
        chronicle.turn_page();
        assert_eq!(chronicle.spans.iter().map(|span| span.what).collect::<Vec<_>>(), [Circumstance::Down(2)]);
    }
}
