//! What happens to the cluster. Each step adds its rows to the table.

use std::fs;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::sleep;
use std::time::{Duration, Instant};

use cluster::damage::raftlog_tool;
use cluster::{Info, millis};

use super::background::disk_bytes;
use super::node::{DUMPED, Node, RECEIVING};
use super::{CYCLES, MB, Outcome, Run, WITNESS, ensure};

/// A paused leader may learn of its successor before it reads the write. It is then tried again.
const ROLLBACK_ATTEMPTS: usize = 5;
/// The first snapshot of a process is due only after 2.5 times its size, for all it knows of a dataset that may be growing.
/// The clients write so many times as fast until then.
const HURRY: u64 = 5;
/// What the module logs for a rollback, and for a full reload.
const ROLLS_BACK: [&str; 2] = ["rolling back", "rolled back"];
const RELOADS: &str = "given the whole dataset";

impl Run {
    fn spawn(&self, name: &'static str, place: usize, setting: Option<String>) -> Node {
        fs::create_dir_all(self.home(place)).expect("a directory");
        let settings: Vec<String> = self.settings.iter().cloned().chain(setting).collect();
        Node::spawn(name, &self.home(place), &self.logs, &settings, self.limit)
    }

    /// Starts the servers, and makes the first one a cluster with the dataset.
    pub(super) fn found(&mut self) -> Outcome {
        let dump = self.home(0).join("dump.rdb");
        let written = fs::create_dir(self.home(0)).and_then(|()| self.dataset.write_dump(&dump));
        written.map_err(|error| format!("{}: {error}", dump.display()))?;
        self.say(&format!("wrote a dump of {} keys", self.dataset.keys));
        let witness = self.spawn("witness", WITNESS, Some("witness=yes".into()));
        self.nodes = vec![self.spawn("a", 0, None), self.spawn("b", 1, None), witness];
        self.note_pids();
        for place in 0..=WITNESS {
            self.wait("the start", |run| Ok(run.nodes[place].number("persistence", "loading")? == 0))?;
        }
        self.say("loaded it");
        self.nodes[0].call(&["RAFT.CLUSTER", "INIT"])?;
        fs::remove_file(&dump).expect("the dump is there");
        self.roles()?;
        self.wait("the first snapshot", |run| Ok(run.snapshot_bytes(0)? > 0))?;
        let first = &self.nodes[0];
        self.term = first.number("raft", "raft_current_term")?;
        self.asked_snapshots[0] = first.number("raft", "raft_snapshots_created")?;
        self.asked_bytes[0] = first.logged_bytes(DUMPED).iter().sum();

        let (memory, snapshot) = (first.number("memory", "used_memory")?, self.snapshot_bytes(0)?);
        let setting = first.call(&["CONFIG", "GET", "raft.log-max-file-size"])?.array()[1].text();
        let setting: u64 = setting.parse().expect("a size");
        let is_given = self.settings.iter().any(|it| it.starts_with("log-max-file-size="));
        let cycle_bytes = if is_given { setting } else { setting.max(snapshot) };
        let rate = cycle_bytes * u64::from(CYCLES) / self.duration.as_secs();
        self.shared.bytes_per_second.store(rate, SeqCst);
        self.row("in memory; in a snapshot", format!("{}; {}", size(memory), size(snapshot)), None);
        Ok(())
    }

    fn snapshot_bytes(&self, place: usize) -> Outcome<u64> {
        self.nodes[place].number("raft", "raft_snapshot_size")
    }

    fn add(&mut self, place: usize, leader: usize) -> Outcome {
        let seed = self.nodes[leader].server.address().to_string();
        self.nodes[place].call(&["RAFT.CLUSTER", "JOIN", &seed])?;
        self.wait_current(place, leader)
    }

    /// The time since `began`, and the CPU time of the node's process beyond `cpu_us`.
    fn cost(&self, place: usize, began: Instant, cpu_us: u64) -> String {
        let cpu = Duration::from_micros(self.nodes[place].server.cpu_us() - cpu_us);
        format!("{}, {} of CPU", time(began.elapsed()), time(cpu))
    }

    pub(super) fn join(&mut self) -> Outcome {
        self.add(1, 0)?;
        self.add(WITNESS, 0)?;
        self.asked_bytes[WITNESS] = self.nodes[WITNESS].logged_bytes(RECEIVING).iter().take(1).sum();
        ensure(self.asked_bytes[WITNESS] > 0, "the witness has logged no snapshot")
    }

    pub(super) fn quiet(&mut self) -> Outcome {
        self.settled_roles()?;
        let (began, before) = (Instant::now(), self.shared.written_bytes.load(SeqCst));
        sleep(self.duration / 40);
        let rate = (self.shared.written_bytes.load(SeqCst) - before) as f64 / began.elapsed().as_secs_f64();
        self.row("writes alone", format!("{:.1} MB/s", rate / MB as f64), Some(began..Instant::now()));
        Ok(())
    }

    /// The periodic comparison at its fastest pace, for one round or a sixth of the time.
    pub(super) fn comparison(&mut self) -> Outcome {
        let (leader, follower) = self.settled_roles()?;
        let set = |run: &Run, value: &str| {
            run.nodes[leader].call(&["CONFIG", "SET", "raft.digest-interval", value])
        };
        let usual = self.nodes[leader].call(&["CONFIG", "GET", "raft.digest-interval"])?.array()[1].text();
        let (began, window, mut info) = (Instant::now(), self.duration / 6, Info::new());
        set(self, "1")?;
        let compared = self.wait_up_to(window + self.limit, "the comparison", |run| {
            info = run.nodes[leader].info("raft")?;
            let has_begun = info.get("raft_digest_round_keys").is_some_and(|keys| keys != "0");
            Ok(info["raft_digest_last_idx"] != "-1" || has_begun && began.elapsed() > window)
        });
        let ended = Instant::now();
        // Only 0 drops an unfinished round.
        set(self, "0").and(set(self, &usual)).and(compared)?;
        let longest = |place: usize| self.nodes[place].number("raft", "raft_digest_slice_max_microseconds");
        let longest = Duration::from_micros(longest(leader)?.max(longest(follower)?));
        let percent =
            if info["raft_digest_last_idx"] == "-1" { &info["raft_digest_round_percent"] } else { "100" };
        let cost = format!("{percent} % in {}; longest slice {}", time(ended - began), time(longest));
        self.row("comparison, at ten times its usual pace", cost, Some(began..ended));
        let difference = &info["raft_digest_last_difference"];
        ensure(
            difference.is_empty() && info["raft_digest_different_nodes"] == "0",
            format!("a difference: {difference}"),
        )
    }

    /// The leader stands still until the other node leads, and then finds a write.
    pub(super) fn rollback(&mut self) -> Outcome {
        for attempt in 0..ROLLBACK_ATTEMPTS {
            let (old, new) = self.settled_roles()?;
            let (key, mut client) = (format!("late:{attempt}"), self.nodes[old].connect()?);
            ensure(client.run(&format!("SET {key} answered")).is_ok(), "the leader takes no write")?;
            self.check_calm()?;
            let (known, paused) = (self.nodes[old].log().len(), Instant::now());
            self.nodes[old].server.pause();
            client.send(&["SET", &key, "late"]).map_err(|error| error.to_string())?;
            self.wait("another leader", |run| Ok(run.nodes[new].call(&["SET", "leader", "1"]).is_ok()))?;
            self.term = self.nodes[new].number("raft", "raft_current_term")?;

            let (began, cpu_us) = (Instant::now(), self.nodes[old].server.cpu_us());
            self.nodes[old].server.resume();
            ensure(
                !client.receive().is_ok_and(|reply| reply.is_ok()),
                "a deposed leader has answered a write",
            )?;
            self.wait("the old leader to follow", |run| Ok(run.nodes[old].shows("raft_role", "follower")))?;
            self.wait_current(old, new)?;
            let cost = self.cost(old, began, cpu_us);
            let value = self.nodes[old].call(&["RAFT.DEBUG", "EXEC", "GET", &key])?.text();
            ensure(value == "answered", format!("the old leader has kept the value '{value}'"))?;
            let log = self.nodes[old].log().split_off(known);
            if ROLLS_BACK.iter().any(|words| log.contains(words)) {
                self.row("rollback after a pause of the leader", cost, Some(paused..Instant::now()));
                return ensure(!log.contains(RELOADS), "the whole dataset was loaded to undo a few keys");
            }
        }
        Err("no paused leader has logged a rollback".into())
    }

    fn kill(&mut self, place: usize) {
        self.shared.pids[place].store(0, SeqCst);
        self.nodes[place].kill();
        self.asked_snapshots[place] = 0;
    }

    /// Starts a killed node, and returns when that was.
    fn bring_back(&mut self, place: usize, leader: usize) -> Outcome<Instant> {
        let began = Instant::now();
        self.nodes[place].server.relaunch();
        self.note_pids();
        self.wait_current(place, leader).map(|()| began)
    }

    pub(super) fn restart(&mut self) -> Outcome {
        let (leader, follower) = self.settled_roles()?;
        let log_bytes = self.nodes[follower].number("raft", "raft_file_size")?;
        self.kill(follower);
        let began = self.bring_back(follower, leader)?;
        let cost = format!("{}, with a log of {}", self.cost(follower, began, 0), size(log_bytes));
        self.row("restart of a follower", cost, Some(began..Instant::now()));
        Ok(())
    }

    /// Writes until both nodes have made a snapshot that nobody has asked for.
    pub(super) fn growth(&mut self) -> Outcome {
        let rate = self.shared.bytes_per_second.load(SeqCst);
        let outcome = self.cause_dumps(rate);
        self.shared.bytes_per_second.store(rate, SeqCst);
        outcome
    }

    /// The clients have their usual `rate` while a node dumps, and hurry in between.
    fn cause_dumps(&mut self, rate: u64) -> Outcome {
        let (leader, follower) = self.roles()?;
        for (place, label) in [(follower, "dump on a follower"), (leader, "dump on the leader")] {
            let mut life = None;
            self.wait_up_to(2 * self.duration / CYCLES + self.limit, &format!("a {label}"), |run| {
                let dumps =
                    run.nodes[..WITNESS].iter().any(|node| node.shows("raft_snapshot_in_progress", "yes"));
                run.shared.bytes_per_second.store(if dumps { rate } else { HURRY * rate }, SeqCst);
                let made = run.nodes[place].number("raft", "raft_snapshots_created")?;
                life = run.shared.last_fork.lock().expect("the watcher")[place].clone();
                Ok(made > run.asked_snapshots[place] && life.is_some())
            })?;
            let (node, life) = (&self.nodes[place], life.expect("the condition has held"));
            let fork = Duration::from_micros(node.number("stats", "latest_fork_usec")?);
            let copied = size(node.number("persistence", "module_fork_last_cow_size")?);
            let cost = format!("{}; fork {}; {copied} copied", time(life.end - life.start), time(fork));
            // The child is seen only after the fork.
            self.row(label, cost, Some(life.start - fork - millis(20)..life.end));
        }
        Ok(())
    }

    pub(super) fn backup(&mut self) -> Outcome {
        let (_, follower) = self.settled_roles()?;
        let directory = self.work.join("backups");
        fs::create_dir(&directory).expect("a directory");
        let (path, began) = (directory.to_str().expect("text"), Instant::now());
        self.nodes[follower].call(&["CONFIG", "SET", "raft.backup-dir", path])?;
        let taken = self.wait("the backup", |run| {
            let failure = run.nodes[follower].info("raft")?.remove("raft_backup_failure").unwrap_or_default();
            ensure(failure.is_empty(), failure)?;
            Ok(run.nodes[follower].number("raft", "raft_backup_last_time")? > 0)
        });
        let ended = Instant::now();
        self.nodes[follower].call(&["CONFIG", "SET", "raft.backup-dir", ""])?;
        taken?;
        let snapshot = self.snapshot_bytes(follower)?;
        self.asked_bytes[follower] += snapshot;
        self.row("backup on a follower", time(ended - began), Some(began..ended));

        let (verified, stored) = (raftlog_tool(&["backups", "--verify", path]), disk_bytes(&directory));
        // The node may still be closing its last file.
        let _ = fs::remove_dir_all(&directory);
        let said = String::from_utf8_lossy(&verified.stdout) + String::from_utf8_lossy(&verified.stderr);
        ensure(verified.status.success(), format!("raftlog-tool backups --verify: {said}"))?;
        ensure(stored > snapshot / 2, format!("the backup has {stored} bytes, and a snapshot {snapshot}"))
    }

    /// A follower is down while a quarter of a snapshot is written, and the leader makes one.
    pub(super) fn absence(&mut self) -> Outcome {
        let (leader, follower) = self.settled_roles()?;
        let (snapshot, before) = (self.snapshot_bytes(leader)?, self.shared.written_bytes.load(SeqCst));
        let missed = |run: &Run| run.shared.written_bytes.load(SeqCst) - before;
        self.kill(follower);
        self.wait_up_to(self.duration + self.limit, "writes", |run| Ok(missed(run) >= snapshot / 8))?;
        self.nodes[leader].call(&["RAFT.DEBUG", "COMPACT"])?;
        self.asked_bytes[leader] += self.snapshot_bytes(leader)?;
        self.wait_up_to(self.duration + self.limit, "writes", |run| Ok(missed(run) >= snapshot / 4))?;

        let missed = missed(self);
        let began = self.bring_back(follower, leader)?;
        let is_sent_all = self.nodes[follower].number("raft", "raft_snapshots_received")? > 0;
        let sent = if is_sent_all { "a snapshot" } else { "entries" };
        let cost =
            format!("{}; it missed {}, and was sent {sent}", self.cost(follower, began, 0), size(missed));
        self.row("return of a follower", cost, Some(began..Instant::now()));
        // A limit that is given may forbid to keep the entries.
        let needs_all = missed > snapshot * 3 / 4 || !self.settings.is_empty();
        ensure(needs_all || !is_sent_all, format!("it was sent the dataset for {} of writes", size(missed)))
    }

    /// An empty node takes the place of the follower, because the memory holds no third dataset.
    pub(super) fn new_node(&mut self) -> Outcome {
        let (leader, place) = self.settled_roles()?;
        let id = self.nodes[place].number("raft", "raft_node_id")?;
        self.kill(place);
        self.nodes[leader].call(&["RAFT.NODE", "REMOVE", &id.to_string()])?;
        fs::remove_dir_all(self.home(place))
            .and_then(|()| fs::create_dir(self.home(place)))
            .expect("emptied");
        self.nodes[place].server.restart();
        self.note_pids();
        let began = Instant::now();
        self.add(place, leader)?;
        self.row("new node, until it votes", self.cost(place, began, 0), Some(began..Instant::now()));
        Ok(())
    }

    /// Only short writes go on in the last tenth of the time, so that the last checks need not wait for a dump.
    pub(super) fn rest(&mut self) -> Outcome {
        let duration = self.duration;
        let until = |time: Duration| move |run: &Run| Ok(run.began.elapsed() >= time);
        self.wait_up_to(duration, "the end of the long writes", until(duration * 9 / 10))?;
        self.shared.bytes_per_second.store(0, SeqCst);
        self.wait_up_to(duration, "the end of the writes", until(duration))?;
        self.settled_roles().map(drop)
    }
}

fn time(duration: Duration) -> String {
    match duration.as_secs_f64() {
        10.0.. => format!("{:.0} s", duration.as_secs_f64()),
        1.0.. => format!("{:.1} s", duration.as_secs_f64()),
        seconds @ 0.01.. => format!("{:.0} ms", seconds * 1e3),
        seconds => format!("{:.1} ms", seconds * 1e3),
    }
}

pub(super) fn size(bytes: u64) -> String {
    match bytes as f64 / MB as f64 {
        megabytes @ 1000.0.. => format!("{:.1} GB", megabytes / 1000.0),
        megabytes => format!("{megabytes:.0} MB"),
    }
}
