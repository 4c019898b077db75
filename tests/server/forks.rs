//! Nodes take turns with their forks, and a fork that stops a server for longer than the election timeout causes no election.

use crate::sites::start_with_witness;
use cluster::{Cluster, Options, PATIENCE, compile_library, holds_within, millis, seconds, serial, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::Path;

/// Gives a server the page tables of 20 GB, and stops all its threads for 2.5 s in each fork. Its handler is registered
/// before the module's, so it runs after it.
const SLOW_FORKS: &str = r#"
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>

static void stop(void) {
    struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGCONT};
    struct itimerspec later = {.it_value = {2, 500000000}, .it_interval = {1, 0}};
    timer_t timer;
    if (timer_create(CLOCK_MONOTONIC, &event, &timer) || timer_settime(timer, 0, &later, NULL)) abort();
    raise(SIGSTOP);
    timer_delete(timer);
}

__attribute__((constructor)) static void begin(void) {
    const size_t size = 20ul << 30, table = 2 << 20;
    char *bytes = mmap(NULL, size, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (bytes == MAP_FAILED) abort();
    madvise(bytes, size, MADV_NOHUGEPAGE);
    for (size_t at = 0; at < size; at += table) (void)((volatile char *)bytes)[at];
    pthread_atfork(stop, NULL, NULL);
}
"#;

fn with_slow_forks(home: &Path, arguments: &[&str]) -> Options {
    let library = compile_library(home, "forks", SLOW_FORKS);
    Options {
        environment: vec![("LD_PRELOAD".into(), library.display().to_string())],
        module_arguments: arguments.iter().map(|argument| argument.to_string()).collect(),
        ..Options::default()
    }
}

#[track_caller]
fn order(cluster: &Cluster, node: usize, line: &str) -> String {
    let reply = cluster.connect(node).run(line);
    assert!(!reply.is_error(""), "{line} at node {node}: {reply}");
    reply.text()
}

fn has_child(cluster: &Cluster, node: usize) -> bool {
    order(cluster, node, "INFO persistence").contains("module_fork_in_progress:1")
}

/// Each order is given to the leader or the follower, and makes at least one of them fork. A forwarded write follows it.
fn fork_without_election(cluster: &mut Cluster, orders: &[(bool, &str)]) {
    let leader = cluster.serving_leader();
    let (follower, term) = (1 - leader, cluster.number(leader, "raft_current_term"));
    let mut writer = cluster.connect(follower);
    for (is_for_leader, line) in orders {
        writer.run("INCR before").integer();
        let node = if *is_for_leader { leader } else { follower };
        let mut administrator = cluster.connect(node);
        administrator.send(&line.split(' ').collect::<Vec<_>>()).expect("the order is sent");
        let pid = cluster.server(node).pid().expect("a running server");
        wait_for("the fork", PATIENCE, || {
            std::fs::read_to_string(format!("/proc/{pid}/status"))
                .is_ok_and(|text| text.contains("(stopped)"))
        });
        std::thread::sleep(millis(500)); // a leader that is merely silent is sent no command by now
        writer.run("INCR meanwhile").integer();
        let reply = administrator.receive().expect("an answer");
        assert!(!reply.is_error(""), "{line}: {reply}");
        assert_eq!(cluster.number(leader, "raft_current_term"), term, "{line}");
    }
}

#[test]
fn forks_that_outlast_the_election_timeout_cause_no_election() {
    let _serial = serial(seconds(180));
    let home = tempfile::tempdir().expect("a directory");
    let arguments = ["election-timeout=1500", "follower-proxy=yes"];
    let mut cluster = start_with_witness(with_slow_forks(home.path(), &arguments));
    fork_without_election(&mut cluster, &[(true, "RAFT.DEBUG COMPACT"), (true, "RAFT.DEBUG DIGEST")]);
    // The leader needs its follower for the quorum from now on.
    cluster.kill(2);
    fork_without_election(&mut cluster, &[(false, "RAFT.DEBUG COMPACT"), (true, "BGSAVE")]);
}

#[test]
fn one_node_dumps_at_a_time_also_across_an_election() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.serving_leader();
    order(&cluster, leader, "SET key value");
    cluster.wait_converged();
    let [first, second] = [1, 2].map(|step| (leader + step) % 3);
    order(&cluster, first, "CONFIG SET rdb-key-save-delay 100000000");
    order(&cluster, first, "RAFT.DEBUG COMPACT ASYNC 1");
    wait_for("the first child", PATIENCE, || has_child(&cluster, first));
    for node in [leader, second] {
        order(&cluster, node, "RAFT.DEBUG COMPACT ASYNC 1");
    }
    cluster.transfer(second);
    let has_snapshot = |node: usize| cluster.number(node, "raft_snapshots_created") > 0;
    assert!(!holds_within(seconds(1), || has_snapshot(leader) || has_snapshot(second)));
    let pid = cluster.server_at(first).pid().expect("a running server");
    let child = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).expect("its child");
    kill(Pid::from_raw(child.trim().parse().expect("a pid")), Signal::SIGKILL).expect("it lives still");
    wait_for("the turns of the others", PATIENCE, || has_snapshot(leader) && has_snapshot(second));
}
