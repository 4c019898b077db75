//! Feeds seconds of measurements to the windows of a cluster, and reads the diagnosis.

use super::diagnosis::{Finding, findings};
use super::slowlog::SlowLog;
use super::watch::Watch;
use super::window::{SECOND_US, Second, Window};
use super::{MIN_THRESHOLD_US, reply};
use crate::status::Overview;
use crate::status::tests::sound;
use log::Level;
use redisraft_model::bridge::meters::Reading;
use redisraft_model::replies::tree::Tree;
use redisraft_model::status::timings::{Timing, Timings, Work};
use redisraft_model::status::{Connection, Role, Status};
use redisraft_resp::Reply;

/// Node 1 leads. Its measurements have position 0.
struct Bench {
    status: Status,
    windows: Vec<Window>,
    now_us: u64,
    threshold_us: u64,
    watch: Watch,
    log: Vec<(Level, String)>,
}

/// As many events of this length as fit into a second.
fn each(ms: u64) -> Reading {
    let count = (1000 / ms).max(1);
    Reading { count, total_us: count * ms * 1000, longest_us: ms * 1000 }
}

/// The time of a commit, each node's sync, and each follower's round trip.
fn times<'a>(commit_ms: u64, disks_ms: &'a [u64], links_ms: &'a [u64]) -> impl Fn(&mut [Second]) + 'a {
    move |seconds| {
        seconds[0].commit = each(commit_ms);
        seconds[0].round_trips_us = (2..).zip(links_ms.iter().map(|ms| ms * 1000)).collect();
        seconds.iter_mut().zip(disks_ms).for_each(|(second, ms)| second.disk = each(*ms));
    }
}

fn pause(node: usize, work: Work, ms: u64) -> impl Fn(&mut [Second]) {
    move |seconds| {
        (seconds[node].slow_work, seconds[node].longest_turn_us) = (Some(work.clone()), Some(ms * 1000))
    }
}

impl Bench {
    /// A cluster that has been fast for a minute.
    fn new(voters: usize) -> Bench {
        let mut bench = Bench {
            status: Status { leader_id: Some(1), role: Role::Leader, ..sound(voters as u64) },
            windows: (0..voters).map(|_| Window::default()).collect(),
            now_us: 0,
            threshold_us: MIN_THRESHOLD_US,
            watch: Watch::default(),
            log: Vec::new(),
        };
        assert_eq!(bench.run(60, |_| {}), "");
        bench
    }

    /// Lets fast seconds pass, each with `change` applied, and returns the findings in short.
    fn run(&mut self, count: usize, change: impl Fn(&mut [Second])) -> String {
        for _ in 0..count {
            self.now_us += SECOND_US;
            let fast = Second { end_us: self.now_us, longest_turn_us: Some(300), ..Second::default() };
            let mut seconds = vec![fast; self.windows.len()];
            times(2, &[1; 5], &[1; 4])(&mut seconds);
            change(&mut seconds);
            for ((window, member), second) in
                self.windows.iter_mut().zip(&mut self.status.members).zip(seconds)
            {
                window.add(second);
                member.reported.timings = Some(window.timings(self.threshold_us).into());
            }
            self.log.extend(self.watch.look(
                &self.status,
                &findings(&Overview::of(&self.status)),
                self.now_us,
            ));
        }
        let short = |finding: &Finding| {
            let parts = finding.parts.iter().map(|part| format!("{} {}", part.cause.word(), part.member.id));
            format!("{:?}: {}", finding.impact, parts.collect::<Vec<_>>().join(", "))
        };
        findings(&Overview::of(&self.status)).iter().map(short).collect::<Vec<_>>().join("; ")
    }
}

#[test]
fn lost_packets_explain_slow_commits_although_most_round_trips_are_fast() {
    for (resent_segments, expected) in [(1, "Now: unknown 1"), (30, "Now: link 2")] {
        let mut bench = Bench::new(2);
        let slow = |link_ms| {
            move |seconds: &mut [Second]| {
                times(200, &[1, 1], &[link_ms])(seconds);
                (seconds[0].sent_segments, seconds[0].resent_segments) = (100, resent_segments);
            }
        };
        bench.run(1, slow(400));
        assert_eq!(bench.run(5, slow(1)), expected);
    }
}

#[test]
fn cpu_limit_is_named_while_it_stops_the_leader_although_no_turn_or_commit_is_slow() {
    let mut bench = Bench::new(3);
    assert_eq!(bench.run(5, |seconds| seconds[0].throttle_us = Some(90_000)), "Now: cpu 1");
    assert_eq!(bench.run(5, |seconds| seconds[0].throttle_us = Some(0)), "");
}

#[test]
fn clients_wait_only_for_parts_that_the_fastest_majority_needs() {
    let cases: [(u64, &[u64], &[u64], &str); 13] = [
        (19, &[9, 9, 9], &[9, 9], ""),
        (2, &[80, 1, 1], &[1, 1], "No: disk 1"),
        (2, &[1, 80, 1], &[1, 1], "No: disk 2"),
        (160, &[1, 80, 80], &[1, 1], "Now: disk 2, disk 3"),
        (80, &[80, 1, 900], &[1, 1], "Now: disk 1; No: disk 3"),
        (2, &[1, 1, 1], &[1, 80], "No: link 3"),
        (80, &[1, 1, 1], &[80, 80], "Now: link 2, link 3"),
        (60, &[1, 90, 1], &[1, 60], "Now: link 3, disk 2"),
        (80, &[80], &[], "Now: disk 1"),
        (400, &[400, 1, 1], &[1, 1], "Now: disk 1"),
        (80, &[1, 80, 1], &[1, 1], "Now: unknown 1; No: disk 2"),
        (2, &[1, 80, 80, 1, 1], &[1; 4], "No: disk 2; No: disk 3"),
        (80, &[1, 80, 80, 80, 1], &[1; 4], "Now: disk 2, disk 3, disk 4"),
    ];
    for (commit_ms, disks_ms, links_ms, expected) in cases {
        let mut bench = Bench::new(disks_ms.len());
        assert_eq!(bench.run(2, times(commit_ms, disks_ms, links_ms)), "", "two seconds could be chance");
        assert_eq!(bench.run(1, times(commit_ms, disks_ms, links_ms)), expected);
        assert_eq!(Overview::of(&bench.status).health(&Ok(())), Ok(()));
        assert_eq!(bench.run(3, |_| {}), "");
    }
}

#[test]
fn members_that_are_down_or_have_no_vote_are_no_part_of_the_majority() {
    let mut bench = Bench::new(4);
    bench.status.members[2].connection = Connection::Disconnected;
    bench.status.members[3].voting = false;
    assert_eq!(bench.run(5, times(80, &[1, 80, 1, 1], &[1, 1, 1])), "Now: disk 2");
    assert_eq!(bench.run(5, times(2, &[1, 1, 80, 80], &[1, 1, 80])), "No: disk 4");
}

#[test]
fn delay_is_attributed_to_the_cpu_instead_of_disk_or_link_if_its_wait_explains_the_time() {
    let starved = |node: usize, commit_ms, disks_ms: &[u64], links_ms: &[u64]| {
        Bench::new(3).run(5, |seconds| {
            times(commit_ms, disks_ms, links_ms)(seconds);
            pause(node, Work::Unknown, 30)(seconds);
            seconds[node].cpu = each(15);
        })
    };
    assert_eq!(starved(1, 2, &[1, 50, 1], &[30, 1]), "No: cpu 2");
    assert_eq!(starved(0, 90, &[50, 1, 1], &[30, 30]), "Now: cpu 1");
    assert_eq!(starved(0, 90, &[300, 1, 1], &[30, 30]), "Now: cpu 1; No: disk 1");
}

#[test]
fn member_without_timings_is_not_called_slow_and_hides_no_other_slow_disk() {
    for (earlier, expected) in [(0, "No: disk 2; No: disk 3"), (1, "Now: unknown 1; No: disk 3")] {
        let mut bench = Bench::new(3);
        bench.run(5, times(80, &[1, 80, 80], &[1, 1]));
        bench.status.members[earlier].reported.timings = None;
        assert_eq!(bench.run(0, |_| {}), expected);
        assert!(findings(&Overview::of(&bench.status)).iter().all(|it| !it.sentence.contains("do not wait")));
    }
}

#[test]
fn single_long_delay_is_reported_for_a_minute() {
    let (mut bench, keys) = (Bench::new(3), || Work::Command("KEYS".into()));
    assert_eq!(bench.run(1, pause(0, Work::Unknown, 400)), "");
    assert_eq!(bench.run(1, pause(1, Work::Fork, 900)), "");
    assert_eq!(bench.run(1, pause(0, keys(), 100)), "Earlier: command 1");
    assert_eq!(bench.run(59, |_| {}), "Earlier: command 1");
    assert_eq!(bench.run(1, |_| {}), "");
    assert_eq!(bench.run(1, times(900, &[1, 900, 900], &[1, 1])), "Earlier: disk 2, disk 3");
    assert_eq!(bench.run(1, |seconds| seconds[1].fork = each(900)), "Earlier: fork 2, disk 3");
    bench.run(60, |_| {});
    bench.run(1, pause(0, Work::Fork, 900));
    assert_eq!(
        bench.run(1, times(900, &[900, 1, 1], &[900, 900])),
        "Earlier: fork 1",
        "it stops all threads"
    );
    assert_eq!(bench.run(5, pause(0, keys(), 200)), "Now: command 1; Earlier: fork 1");
    assert_eq!(bench.run(1, |seconds| seconds[0].leads = true), "", "pauses in another role are forgotten");
    assert_eq!(bench.run(5, pause(2, keys(), 30)), "No: command 3");
}

#[test]
fn the_table_grows_only_while_something_is_slower_than_the_threshold() {
    let mut bench = Bench::new(3);
    let added = |bench: &Bench, wants_times| {
        let mut table = Tree::Array(Vec::new());
        reply::add_to(&mut table, &Overview::of(&bench.status), wants_times);
        table
    };
    bench.run(6, times(1002, &[1, 1000, 1000], &[1, 1]));
    let expected = [
        "",
        "* writes are slow: clients wait for the disk of host-2:6379 (1.0 s per sync) and the disk of",
        "  host-3:6379 (1.0 s per sync). Run iostat -x there, and move the log if the disk stays slow",
        "",
        "A write takes 1.0 s now. In the last minute it took 102 ms on average, and up to 1.0 s.",
        "The parts of a write, now / at worst in the last minute:",
        "NODE         DISK SYNC        ROUND TRIP       MAIN THREAD      CPU WAIT  FORK",
        "host-1:6379  1.0 ms / 1.0 ms  -                0.3 ms / 0.3 ms  -         -",
        "host-2:6379  1.0 s / 1.0 s    1.0 ms / 1.0 ms  0.3 ms / 0.3 ms  -         -",
        "host-3:6379  1.0 s / 1.0 s    1.0 ms / 1.0 ms  0.3 ms / 0.3 ms  -         -",
    ];
    let table =
        |lines: &[&str]| Tree::Array(lines.iter().map(|line| Tree::Status(line.to_string())).collect());
    assert_eq!(added(&bench, false), table(&expected));
    bench.threshold_us = 2 * SECOND_US;
    bench.run(1, |_| {});
    assert_eq!([added(&bench, false), added(&bench, true)], [table(&[]), table(&expected[3..])]);
}

#[test]
fn the_largest_numbers_of_a_peer_overflow_nothing() {
    let (mut status, max) = (sound(3), u64::MAX);
    for (now_us, threshold_us) in [(Some(max), max), (None, 0)] {
        let timing = Timing { now_us, mean_us: max, worst_us: max, worst_age_secs: max };
        let (commit, round_trips) = (Some(timing), vec![(1, timing), (3, timing)]);
        let timings = Timings { threshold_us, commit, disk: commit, round_trips, ..Timings::default() };
        status.members.iter_mut().for_each(|member| member.reported.timings = Some(timings.clone().into()));
        assert!(!findings(&Overview::of(&status)).is_empty());
    }
}

#[test]
fn the_log_has_one_line_for_a_cause_that_comes_and_goes() {
    let mut bench = Bench::new(3);
    let levels = |bench: &Bench| bench.log.iter().map(|(level, _)| *level).collect::<Vec<_>>();
    for ms in [900, 700, 800] {
        bench.run(20, times(ms, &[1, ms, ms], &[1, 1]));
        bench.run(30, |_| {});
    }
    assert_eq!(levels(&bench), [Level::Warn]);
    bench.run(60, |_| {});
    assert_eq!(bench.log[1..], [(Level::Info, format!("this no longer holds: {}", bench.log[0].1))]);
    for _ in 0..3 {
        bench.run(1, pause(0, Work::Fork, 900));
        bench.run(130, |_| {});
    }
    assert_eq!(levels(&bench), [Level::Warn, Level::Info, Level::Warn]);
}

#[test]
fn the_slow_log_gives_only_the_name_of_a_new_command_that_explains_the_turn() {
    let mut slow_log = SlowLog::default();
    let mut explain = |numbers: [i64; 3], line: &str| {
        let words = Reply::Array(line.split(' ').map(|word| Reply::Bulk(word.into())).collect());
        let entry = Reply::Array(numbers.map(Reply::Integer).into_iter().chain([words]).collect());
        slow_log.explain(&Reply::Array(vec![entry]), 100, 1000, |name| name == "keys")
    };
    assert_eq!(explain([0, 100, 900], "raft keys *").as_deref(), Some("KEYS"));
    assert_eq!(explain([0, 100, 900], "keys *"), None, "read before");
    assert_eq!(explain([1, 99, 900], "keys *"), None, "too old");
    assert_eq!(explain([2, 100, 400], "keys *"), None, "too short");
    assert_eq!(explain([3, 100, 900], "secret keys"), None);
}
