//! A disk that is slow to deliver old entries delays those who need them, and nobody else.

use cluster::{Cluster, Options, PATIENCE, compile_library, millis, seconds, serial, wait_for};
use std::fs;
use std::path::Path;
use std::time::Instant;

/// A read of a segment waits while the file `SEGMENT_DIRECTORY.hold` exists, and makes `SEGMENT_DIRECTORY.held`.
const HELD_READS: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Valkey loads modules with RTLD_DEEPBIND, which would bind the module to libc past this file. */
void *dlopen(const char *path, int flags) {
    void *(*real)(const char *, int) = (void *(*)(const char *, int))dlsym(RTLD_NEXT, "dlopen");
    return real(path, path && strstr(path, "redisraft") ? flags & ~RTLD_DEEPBIND : flags);
}

ssize_t pread64(int file, void *bytes, size_t length, off64_t offset) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t end = readlink(link, path, sizeof path - 8);
    if (end > 4 && strcmp(path + end - 4, ".log") == 0) {
        char *suffix = strrchr(path, '/');
        while (strcpy(suffix, ".hold") && access(path, F_OK) == 0) {
            strcpy(suffix, ".held");
            close(creat(path, 0600));
            usleep(5000);
        }
    }
    return syscall(SYS_pread64, file, bytes, length, offset);
}
"#;
const ELECTION_TIMEOUT_MS: u64 = 1500;

fn start(home: &Path) -> Cluster {
    let library = compile_library(home, "reads", HELD_READS);
    let timeout = format!("election-timeout={ELECTION_TIMEOUT_MS}");
    Cluster::start_with(&Options {
        environment: vec![("LD_PRELOAD".into(), library.display().to_string())],
        module_arguments: [&timeout, "log-max-cache-size=1m", "log-scrub-rate=0"].map(String::from).to_vec(),
        ..Options::default()
    })
}

#[test]
fn a_leader_serves_while_its_disk_withholds_what_a_follower_lacks() {
    let _serial = serial(seconds(120));
    let home = tempfile::tempdir().expect("a directory");
    let mut cluster = start(home.path());
    let leader = cluster.serving_leader();
    let (late, term) = ((leader + 1) % 3, cluster.number(leader, "raft_current_term"));
    let mut client = cluster.connect(leader);
    cluster.kill(late);
    let value = "v".repeat(20_000);
    (0..400).for_each(|key| assert!(client.run(&format!("SET key{key} {value}")).is_ok()));

    let log = cluster.log_directory(leader);
    let (hold, held) = (log.with_extension("hold"), log.with_extension("held"));
    fs::write(&hold, "").expect("written");
    cluster.restart(late);
    wait_for("the leader to read old entries", PATIENCE, || held.exists());
    let began = Instant::now();
    while began.elapsed() < millis(2 * ELECTION_TIMEOUT_MS) {
        client.run("INCR meanwhile").integer();
        std::thread::sleep(millis(10));
    }
    assert!(cluster.last_index(late) < 400, "the follower has got the entries from elsewhere");

    fs::remove_file(&hold).expect("removed");
    cluster.wait_converged();
    assert_eq!(cluster.number(leader, "raft_current_term"), term);
}
