//! Every node reports each cause of slow writes. A busy machine adds real causes, so each test only waits until the
//! injected cause is reported. The unit tests check that no other cause is reported.

use crate::unanswered::ask;
use crate::vanish::Group;
use cluster::load::Load;
use cluster::machine::in_private_network;
use cluster::{
    CALM, Cluster, Fault, Options, PATIENCE, compile_library, holds_within, millis, seconds, serial,
};
use cluster::{Server, Setup, can_mount, require};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs;
use tempfile::TempDir;

/// A server argument with which nothing counts as slow. It is for tests that expect a clean status even on a busy
/// machine.
pub const NEVER_SLOW: &str = "--latency-monitor-threshold 600000";

/// A preloaded library that makes each fork take 0.8 s. Each sync takes a millisecond for each byte of the file `slow`
/// in the server's directory.
const DELAYS: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Valkey loads modules with RTLD_DEEPBIND, which would bind the module to libc past this file. */
void *dlopen(const char *path, int flags) {
    void *(*real)(const char *, int) = (void *(*)(const char *, int))dlsym(RTLD_NEXT, "dlopen");
    return real(path, path && strstr(path, "redisraft") ? flags & ~RTLD_DEEPBIND : flags);
}

static void delay_sync(void) { struct stat flag; if (stat("slow", &flag) == 0) usleep(flag.st_size * 1000); }
int fdatasync(int file) { delay_sync(); return syscall(SYS_fdatasync, file); }
ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t offset) {
    if (fcntl(file, F_GETFL) & O_DSYNC) delay_sync();
    return syscall(SYS_pwrite64, file, bytes, length, offset);
}

static void delay_fork(void) { usleep(800000); }
__attribute__((constructor)) static void begin(void) { pthread_atfork(delay_fork, NULL, NULL); }
"#;

/// Three nodes, of which node 0 leads, and a client that writes all the time.
pub struct Stage {
    load: Load,
    pub cluster: Cluster,
    slow_disks: RefCell<Vec<usize>>,
    /// The ids of the sender and the receiver of each slow link.
    slow_links: RefCell<Vec<(u64, u64)>>,
    delay_ms: Cell<u64>,
    _home: TempDir,
}

impl Stage {
    pub fn start(proxied: bool) -> Stage {
        let home = tempfile::tempdir().expect("a directory");
        let library = compile_library(home.path(), "delays", DELAYS);
        let mut cluster = Cluster::start_with(&Options {
            proxied,
            environment: vec![("LD_PRELOAD".into(), library.display().to_string())],
            module_arguments: CALM.map(String::from).into(),
            server_arguments: Some("--latency-monitor-threshold 100".into()),
            ..Options::default()
        });
        cluster.transfer(0);
        Stage {
            load: Load::start_paced(&cluster.ports(), 1, millis(300)),
            cluster,
            slow_disks: RefCell::default(),
            slow_links: RefCell::default(),
            delay_ms: Cell::new(400),
            _home: home,
        }
    }

    pub fn set_slow_disks(&self, nodes: &[usize]) {
        self.slow_disks.replace(nodes.to_vec());
    }

    /// Waits for `condition`. The injected delays grow meanwhile, until they stand out from the delays of a busy
    /// machine.
    pub fn delays_until(&self, mut condition: impl FnMut() -> bool) -> bool {
        holds_within(2 * PATIENCE, || {
            let delay_ms = self.delay_ms.get();
            for node in 0..3 {
                let length = if self.slow_disks.borrow().contains(&node) { delay_ms } else { 0 };
                let path = self.cluster.server_at(node).directory().join("slow");
                let flag = fs::File::options().create(true).append(true).open(path).expect("the flag");
                flag.set_len(length).expect("its length");
            }
            for (from, to) in self.slow_links.borrow().iter() {
                self.cluster.proxy().set(*from, *to, Fault::Delay(millis(delay_ms)));
            }
            let holds = condition();
            if !holds {
                self.delay_ms.set((delay_ms + 20).min(3000));
                std::thread::sleep(millis(700));
            }
            holds
        })
    }

    /// Joins `text` into one line, and replaces the nodes' addresses with A, B and C.
    fn plain(&self, text: &str) -> String {
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let names = self.cluster.ports().into_iter().zip(["A", "B", "C"]);
        names.fold(text, |text, (port, name)| text.replace(&format!("127.0.0.1:{port}"), name))
    }

    fn ask(&self, node: usize, line: &str) -> String {
        self.plain(&self.cluster.connect(node).run(line).text())
    }

    /// Counts the node's log lines which say that clients wait for `part`.
    fn warnings(&self, node: usize, part: &str) -> usize {
        let is_warning = |line: &&str| {
            line.contains(&format!("# <module> <raft> {DELAYED}")) && self.plain(line).contains(part)
        };
        self.cluster.server_at(node).log_text().lines().filter(is_warning).count()
    }

    /// Waits until each of the `nodes` has a note with all `parts` in its status.
    #[track_caller]
    fn expect_note(&self, nodes: &[usize], parts: &[&str]) {
        for node in nodes {
            self.expect(parts, || self.ask(*node, "RAFT.STATUS"));
        }
    }

    /// Waits until the text from `read` contains all `parts`. If the text has several notes, one note must contain all
    /// parts.
    #[track_caller]
    fn expect(&self, parts: &[&str], read: impl Fn() -> String) {
        let has_come = || read().split(" * ").any(|note| parts.iter().all(|part| note.contains(part)));
        assert!(self.delays_until(has_come), "{parts:?} is not in: {}", read());
    }
}

const ALL: &[usize] = &[0, 1, 2];
const DELAYED: &str = "writes are slow: clients wait for";
const UNFELT: &str = "Writes do not wait for it yet";

#[test]
fn slow_disks_of_a_majority_show_in_status_info_latency_and_log() {
    let _serial = serial(seconds(400));
    let stage = Stage::start(false);
    stage.set_slow_disks(&[1, 2]);
    stage.expect_note(ALL, &[DELAYED, "the disk of B", "the disk of C"]);
    stage.expect(&["slow cause disk felt now nodes", "latency node "], || stage.ask(1, "RAFT.STATUS MAP"));
    stage.expect(&["raft_slow_cause:disk", "raft_slow_disk:no"], || stage.ask(0, "INFO raft"));
    stage.expect(&["raft_slow_cause:1", "raft_slow_disk:1"], || stage.ask(1, "CLUSTER INFO"));
    stage.expect(&["raft-commit"], || stage.ask(0, "LATENCY LATEST"));
    stage.expect(&["raft-disk-sync"], || stage.ask(1, "LATENCY DOCTOR"));
    stage.expect(&["healthy"], || stage.ask(0, "RAFT.HEALTH CLUSTER"));
    for (node, part) in [(0, "commit"), (1, "disk")] {
        let info = stage.cluster.info(node);
        let count = |bound| info[&format!("raft_latency_{part}_le_{bound}")].parse::<u64>().expect("a count");
        assert!(count("inf") > count("200000"), "{info:?}");
        assert!(
            stage.delays_until(|| stage.warnings(node, "the disk of B") > 0),
            "no warning at node {node}"
        );
    }
    stage.load.wait_for_more(4);
    assert_eq!(stage.warnings(1, "the disk of B"), 1);

    assert_eq!(stage.ask(0, "CONFIG SET latency-monitor-threshold 600000"), "OK");
    assert!(stage.delays_until(|| !stage.ask(2, "RAFT.STATUS").contains("DISK SYNC")));
    stage.expect(&["A write takes", "DISK SYNC"], || stage.ask(2, "RAFT.STATUS latency"));
}

#[test]
fn one_slow_disk_is_named_and_delays_clients_only_after_a_failure() {
    let _serial = serial(seconds(400));
    let mut stage = Stage::start(false);
    for (node, disk) in [(0, "the disk of A"), (1, "the disk of B")] {
        stage.set_slow_disks(&[node]);
        stage.expect_note(ALL, &[disk, UNFELT]);
    }
    stage.cluster.kill(2);
    stage.expect_note(&[0, 1], &[DELAYED, "the disk of B"]);
    stage.cluster.transfer(1);
    stage.expect_note(&[0, 1], &[DELAYED, "the disk of B"]);
}

#[test]
fn slow_links_are_named() {
    let _serial = serial(seconds(400));
    let stage = Stage::start(true);
    let ids = stage.cluster.ids();
    stage.slow_links.borrow_mut().push((ids[0], ids[1]));
    stage.expect_note(ALL, &["link to B", UNFELT]);
    stage.slow_links.borrow_mut().push((ids[2], ids[0]));
    stage.expect_note(ALL, &[DELAYED, "link to B", "link to C"]);
    stage.expect(&["raft-round-trip"], || stage.ask(0, "LATENCY LATEST"));
}

#[test]
fn slow_commands_and_forks_are_named() {
    let _serial = serial(seconds(400));
    let stage = Stage::start(false);
    // The module reads a changed threshold only when it needs the slow log.
    assert_eq!(stage.ask(0, "CONFIG SET slowlog-log-slower-than 20000"), "OK");
    for (line, note) in [
        ("DEBUG SLEEP 0.6", "the command DEBUG at the leader A"),
        ("RAFT.DEBUG COMPACT", "a fork at the leader A"),
    ] {
        for node in ALL {
            stage.expect(&[note], || {
                let status = stage.ask(*node, "RAFT.STATUS");
                if !status.contains(note) {
                    stage.ask(0, line);
                }
                status
            });
        }
    }
}

/// A node sends all its metadata whenever its timings change, which they do each second. Backups rely on that
/// repetition: a peer that has lost the frame with the end of a backup learns of the end from the next frame.
#[test]
fn an_idle_follower_keeps_sending_its_timings_to_another_follower() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    cluster.transfer(0);
    let sender = format!("node 127.0.0.1:{} write ", cluster.ports()[2]);
    let mut seen = BTreeSet::new();
    let has_seen_many = holds_within(PATIENCE, || {
        let status = cluster.connect(1).run("RAFT.STATUS MAP").text();
        // The round trip is measured by the leader.
        let timings = status.split_once(&sender).and_then(|(_, rest)| rest.split_once(" round_trip "));
        seen.insert(timings.expect("the timings of each member").0.to_owned());
        seen.len() > 5
    });
    assert!(has_seen_many, "{seen:#?}");
}

#[test]
fn lost_packets_are_blamed_on_the_link() {
    in_private_network("lost_packets_are_blamed_on_the_link", || {
        let _serial = serial(seconds(240));
        let mut group = Group::start(&CALM);
        group.servers[2].kill();
        let leader = group.machines[0].address();
        group.machines[1].drop_arriving(&format!("ip saddr {leader} numgen random mod 100 lt 30"));
        let link = format!("link to {}", group.servers[1].address());
        let status = || ask(&group.servers[0], "RAFT.STATUS");
        let is_named = holds_within(2 * PATIENCE, || {
            group.ask(0, "INCR key");
            Some(status()).is_some_and(|it| it.contains(&link) && it.contains("Packets are lost"))
        });
        assert!(is_named, "{}", status());
    });
}

/// The node sees a control group whose counters the test writes, in the forms of both versions.
#[test]
fn cpu_limit_of_the_leader_is_named() {
    require!(can_mount(), "a mount of its own");
    let _serial = serial(seconds(120));
    let group = tempfile::tempdir().expect("a directory");
    fs::create_dir(group.path().join("cpu")).expect("a directory");
    let mounts = Some(format!("mount --bind {} /sys/fs/cgroup", group.path().display()));
    let leader = Server::start(Setup { mounts, ..Setup::with_module() });
    assert!(leader.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    let (mut stops, next) = (0u64, group.path().join("next"));
    let is_named = holds_within(PATIENCE, || {
        stops += 1;
        let (time_us, time_ns) = (stops * 90_000, stops * 90_000_000);
        for file in ["cpu.stat", "cpu/cpu.stat"] {
            let counts =
                format!("nr_throttled {stops}\nthrottled_usec {time_us}\nthrottled_time {time_ns}\n");
            fs::write(&next, counts)
                .and_then(|()| fs::rename(&next, group.path().join(file)))
                .expect("written");
        }
        ask(&leader, "RAFT.STATUS")
            .contains(&format!("the CPU limit of {} (90 ms per stop)", leader.address()))
    });
    assert!(is_named, "{}", ask(&leader, "RAFT.STATUS LATENCY"));
}
