//! Servers crash in every possible way while clients write. The crashed node stops at once, the others continue as
//! after `kill -9`, and every log stays intact.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sys::signal::Signal;

use cluster::damage::raftlog_tool;
use cluster::load::{Load, noise};
use cluster::{
    Client, Cluster, Info, Options, PATIENCE, Server, Setup, compile_library, full_run, seconds, serial,
    wait_for,
};

const LIMIT: Duration = seconds(900);
/// For 30 crashes with a gigabyte of data.
const FULL_LIMIT: Duration = seconds(7200);
/// The test of memory, on a machine with other work.
const REPORT: Duration = seconds(600);
const WRITERS: usize = 2;

/// So much that the test of memory goes on while the others elect a leader.
fn megabytes() -> usize {
    if full_run() { 1000 } else { 100 }
}

/// The module turns the server's test of memory off. This one turns it on again each time, so that what it protects from
/// happens all the same.
const TESTING_MODULE: &str = r#"
#include <stdint.h>
#include <string.h>
typedef struct { uint64_t id, version; } Event;
static void *(*call)(void *, const char *, const char *, ...);
static void *(*element)(void *, size_t);
static const char *(*text)(void *, size_t *);
static void (*release)(void *);
static const char *(*string)(void *, size_t *);
static void turn_on(void *ctx) {
    size_t length = 0;
    void *reply = call(ctx, "CONFIG", "cc", "GET", "crash-memcheck-enabled");
    const char *value = text(element(reply, 1), &length);
    int is_off = length == 2 && memcmp(value, "no", 2) == 0;
    release(reply);
    if (is_off) release(call(ctx, "CONFIG", "ccc", "SET", "crash-memcheck-enabled", "yes"));
}
/* As the server does it; the module does not let DEBUG PANIC and the like through. */
void _serverPanic(const char *file, int line, const char *text, ...);
void _serverAssert(const char *condition, const char *file, int line);
static int crash(void *ctx, void **argv, int argc) {
    switch (string(argv[1], 0)[0]) {
        case 'p': _serverPanic("testing.c", 1, "tested");
        case 'a': _serverAssert("tested", "testing.c", 1);
        default: return *(volatile int *)0;
    }
}
static void on_change(void *ctx, Event event, uint64_t part, void *data) { turn_on(ctx); }
int RedisModule_OnLoad(void **ctx, void **argv, int argc) {
    int (*api)(const char *, void *) = (int (*)(const char *, void *))ctx[0];
    void (*set_attributes)(void *, const char *, int, int);
    int (*subscribe)(void *, Event, void *);
    int (*create_command)(void *, const char *, void *, const char *, int, int, int);
    api("RedisModule_SetModuleAttribs", &set_attributes);
    api("RedisModule_SubscribeToServerEvent", &subscribe);
    api("RedisModule_CreateCommand", &create_command);
    api("RedisModule_StringPtrLen", &string);
    api("RedisModule_Call", &call);
    api("RedisModule_CallReplyArrayElement", &element);
    api("RedisModule_CallReplyStringPtr", &text);
    api("RedisModule_FreeCallReply", &release);
    set_attributes(ctx, "testing", 1, 1);
    return create_command(ctx, "testing.crash", crash, "", 0, 0, 0) || subscribe(ctx, (Event){16, 1}, on_change);
}
"#;

/// Three nodes with much data, whose servers test their memory when they crash.
fn start(home: &Path) -> Cluster {
    let library = compile_library(home, "testing", TESTING_MODULE);
    // The server does not stop the thread of its allocator, which crashes if it wakes during the memory test.
    let server_arguments = Some(format!("--jemalloc-bg-thread no --loadmodule {}", library.display()));
    // The memory test overwrites the thread's own `rseq` area. If the thread is preempted at that moment, the kernel ends
    // the process in the middle of its report, with or without the module.
    let environment = vec![("GLIBC_TUNABLES".to_owned(), "glibc.pthread.rseq=0".to_owned())];
    let mut cluster = Cluster::start_with(&Options { server_arguments, environment, ..Options::default() });
    // A leader goes by its connections only, not because nothing is heard of it.
    cluster.calm();
    for node in 0..cluster.size() {
        let value = cluster.connect(node).run("CONFIG GET crash-memcheck-enabled").array()[1].text();
        assert_eq!(value, "yes", "nothing is tested otherwise");
    }
    let leader = cluster.leader();
    let fill = format!("for i=1,{} do redis.call('SETRANGE','big:'..i,1048575,'x') end", megabytes());
    cluster.connect(leader).call(&["EVAL", &fill, "0"]).expect("an answer");
    cluster.wait_converged();
    cluster
}

/// Clients that write values of 3 KB.
struct Writers {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    fn start(ports: &[u16]) -> Writers {
        let stop = Arc::new(AtomicBool::new(false));
        let threads = (0..WRITERS as u64).map(|writer| {
            let (mut client, stop) = (Client::new(ports.to_vec()), Arc::clone(&stop));
            std::thread::spawn(move || {
                for number in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let key = format!("writer:{writer}:{}", number % 1000);
                    // Leaders crash: what comes of it is the load's to judge.
                    let _ = client.call(&["SET", &key, &noise(number, 3000)]);
                }
            })
        });
        Writers { threads: threads.collect(), stop }
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Clients that write all the time, and know what they were told.
struct Traffic {
    load: Load,
    writers: Writers,
}

impl Traffic {
    fn start(cluster: &Cluster) -> Traffic {
        Traffic { load: Load::start(&cluster.ports(), 2), writers: Writers::start(&cluster.ports()) }
    }

    /// Nothing that was answered is lost, and all nodes have the same.
    fn end(self, cluster: &mut Cluster) {
        drop(self.writers);
        let report = self.load.stop();
        cluster.wait_converged();
        let mut client = cluster.client();
        report.verify(&mut |command| client.call(command).expect("a reply"));
    }
}

/// Waits for the end of a server that `begin` lets crash, looks at its log, and starts it again.
fn crash(cluster: &mut Cluster, traffic: &Traffic, node: usize, way: &str, begin: impl FnOnce(&mut Cluster)) {
    let led = cluster.leader() == node;
    traffic.load.wait_for_more(200);
    begin(cluster);
    if led {
        let others: Vec<usize> = (0..cluster.size()).filter(|other| *other != node).collect();
        wait_for("another leader", PATIENCE, || {
            let leads = |info: Info| info["raft_role"] == "leader";
            others.iter().any(|other| cluster.try_info(*other).is_ok_and(leads))
        });
        // With a gigabyte the test of memory takes longer than any election; with less it may be over on a fast machine.
        let lives = !full_run() || !cluster.server(node).has_exited();
        assert!(lives, "{way}: the others have waited for the end of the process");
    }
    traffic.load.wait_for_more(200);
    wait_for("the end of the report", REPORT, || cluster.server(node).has_exited());
    cluster.server(node).wait_exit();
    let text = cluster.server(node).log_text();
    assert!(
        text.contains("FAST MEMORY TEST") && text.contains("BUG REPORT END"),
        "{way}: no whole report:\n{text}"
    );
    let log = cluster.server(node).directory().join("raftlog");
    let verified = raftlog_tool(&["verify", "--deep", &log.display().to_string()]);
    assert!(verified.status.success(), "{way}: {}", String::from_utf8_lossy(&verified.stdout));
    cluster.restart(node);
    cluster.wait_voting(3);
    cluster.calm();
}

/// Whether a stopped thread is surely outside the allocator: in the module's own code, or in a system call that
/// allocators do not make.
fn is_outside_allocator(process: i32, thread: i32) -> bool {
    const ALLOCATOR_CALLS: [libc::c_long; 6] = [
        libc::SYS_brk,
        libc::SYS_mmap,
        libc::SYS_mremap,
        libc::SYS_munmap,
        libc::SYS_mprotect,
        libc::SYS_madvise,
    ];
    let read = |file: &str| fs::read_to_string(format!("/proc/{process}/task/{thread}/{file}")).expect(file);
    let address = |text: &str| u64::from_str_radix(text.trim_start_matches("0x"), 16).expect("an address");
    match read("syscall").split_whitespace().collect::<Vec<_>>()[..] {
        ["-1", _stack, instruction] => {
            read("maps").lines().filter(|line| line.contains("redisraft")).any(|line| {
                let mut bounds = line.split(['-', ' ']).map(address);
                let (start, end) = bounds.next().zip(bounds.next()).expect("a range of addresses");
                (start..end).contains(&address(instruction))
            })
        }
        [call, _, ..] => !ALLOCATOR_CALLS.contains(&call.parse().expect("the number of a system call")),
        _ => false, // The thread has not stopped yet.
    }
}

/// Signals the named thread of a server, or its main thread. A signal inside the allocator would make the crash report
/// hang, so this function waits for another moment.
fn send(server: &mut Server, thread: Option<&str>, signal: Signal) {
    let process = server.pid().expect("a running server");
    let thread = thread.map_or(process, |name| thread_of(process, name));
    wait_for("the thread to be outside the allocator", PATIENCE, || {
        server.pause();
        let is_outside = is_outside_allocator(process, thread);
        if is_outside {
            // SAFETY: a signal to a thread of a child.
            assert_eq!(unsafe { libc::syscall(libc::SYS_tgkill, process, thread, signal as libc::c_int) }, 0);
        }
        server.resume();
        is_outside
    });
}

#[test]
fn a_signal_ends_a_node_at_once_and_leaves_its_log_whole() {
    let _serial = serial(if full_run() { FULL_LIMIT } else { LIMIT });
    let home = tempfile::tempdir().expect("a directory");
    let mut cluster = start(home.path());
    let traffic = Traffic::start(&cluster);
    for round in 0..if full_run() { 30 } else { 4 } {
        let signal = [Signal::SIGSEGV, Signal::SIGABRT][round % 2];
        let node = if round % 4 < 2 { cluster.follower() } else { cluster.leader() };
        crash(&mut cluster, &traffic, node, signal.as_str(), |cluster| {
            send(cluster.server(node), None, signal)
        });
    }
    traffic.end(&mut cluster);
}

#[test]
fn assertions_panics_and_faults_of_a_leader_end_its_node() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let mut cluster = start(home.path());
    let traffic = Traffic::start(&cluster);
    for way in ["panic", "fault", "assertion"] {
        let node = cluster.leader();
        crash(&mut cluster, &traffic, node, way, |cluster| {
            let reply = cluster.connect(node).call(&["TESTING.CRASH", way]);
            assert!(reply.is_err(), "{way}: {reply:?}");
        });
    }
    traffic.end(&mut cluster);
}

/// The thread of this name, by its number.
fn thread_of(process: i32, name: &str) -> i32 {
    let threads = fs::read_dir(format!("/proc/{process}/task")).expect("its threads");
    let mut threads = threads.filter_map(|thread| thread.ok()?.file_name().to_str()?.parse().ok());
    let is_it = |thread: &i32| {
        let path = format!("/proc/{process}/task/{thread}/comm");
        fs::read_to_string(path).is_ok_and(|found| found.trim_end() == name)
    };
    threads.find(is_it).unwrap_or_else(|| panic!("no thread is called {name}"))
}

#[test]
fn a_thread_of_the_node_that_crashes_takes_the_others_with_it() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let mut cluster = start(home.path());
    let traffic = Traffic::start(&cluster);
    for thread in ["raft", "raft-log-sync"] {
        let node = cluster.leader();
        crash(&mut cluster, &traffic, node, thread, |cluster| {
            send(cluster.server(node), Some(thread), Signal::SIGSEGV)
        });
    }
    traffic.end(&mut cluster);
}

/// A module that aborts while it holds a lock which the crash report needs. `malloc` does the same when it finds the
/// heap corrupted.
const LOCKING_MODULE: &str = r#"
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/prctl.h>
static int (*fork_server)(void *, void *);
static int (*reply)(void *, long long);
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static void info(void *ctx, int for_crash_report) {
    pthread_mutex_lock(&lock);
    pthread_mutex_unlock(&lock);
}
static int crash(void *ctx, void **argv, int argc) {
    pthread_mutex_lock(&lock);
    abort();
}
static int crash_child(void *ctx, void **argv, int argc) {
    int child = fork_server(0, 0);
    if (child != 0) return reply(ctx, child);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    return crash(ctx, argv, argc);
}
int RedisModule_OnLoad(void **ctx, void **argv, int argc) {
    int (*api)(const char *, void *) = (int (*)(const char *, void *))ctx[0];
    void (*set_attributes)(void *, const char *, int, int);
    int (*register_info)(void *, void *);
    int (*create_command)(void *, const char *, void *, const char *, int, int, int);
    api("RedisModule_SetModuleAttribs", &set_attributes);
    api("RedisModule_RegisterInfoFunc", &register_info);
    api("RedisModule_Fork", &fork_server);
    api("RedisModule_ReplyWithLongLong", &reply);
    api("RedisModule_CreateCommand", &create_command);
    set_attributes(ctx, "locking", 1, 1);
    return create_command(ctx, "locking.crash", crash, "", 0, 0, 0) ||
           create_command(ctx, "locking.crashchild", crash_child, "", 0, 0, 0) || register_info(ctx, info);
}
"#;

/// One server crashes, and so does the forked child of another. A single test covers both, so that the suite waits
/// only once for the 60 s until the abort.
#[test]
fn a_server_or_its_child_is_aborted_if_the_crash_report_hangs() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let library = compile_library(home.path(), "locking", LOCKING_MODULE);
    let server_arguments = Some(format!("--loadmodule {}", library.display()));
    let options = Options { size: 1, server_arguments, ..Options::default() };
    let [mut crashed, mut parent] = [(); 2].map(|()| Cluster::start_with(&options));
    for cluster in [&mut crashed, &mut parent] {
        cluster.serving_leader();
        assert!(cluster.connect(0).run("SET key value").is_ok());
    }
    assert!(crashed.connect(0).call(&["LOCKING.CRASH"]).is_err());
    let child = parent.connect(0).run("LOCKING.CRASHCHILD").integer();
    assert!(child > 0);

    wait_for("the end of the server and of the child", seconds(60) + PATIENCE, || {
        crashed.server(0).has_exited() && !Path::new(&format!("/proc/{child}")).exists()
    });
    assert_eq!(crashed.server(0).wait_exit(), None, "a signal ends it, which allows a core dump");
    for cluster in [&mut crashed, &mut parent] {
        let text = cluster.server(0).log_text();
        // Redis 8.12 has a shorter deadline of its own.
        let is_cut_short = text.contains("the crash report has not finished")
            || cluster::server_name() == "redis-8.12" && text.contains("crash report exceeded its timeout");
        assert!(is_cut_short && !text.contains("BUG REPORT END"), "{text}");
    }
    crashed.restart(0);
    for cluster in [&mut crashed, &mut parent] {
        cluster.serving_leader();
        assert_eq!(cluster.connect(0).run("GET key").text(), "value");
        assert!(cluster.connect(0).run("RAFT.DEBUG COMPACT").is_ok());
    }
}

/// Whether the process has a handler for a signal.
fn handles(server: &Server, signal: Signal) -> bool {
    let pid = server.pid().expect("a running server");
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("its status");
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).expect("caught signals");
    u64::from_str_radix(caught.trim(), 16).expect("a number") >> (signal as u32 - 1) & 1 == 1
}

#[test]
fn the_settings_of_a_crash_are_the_modules_from_the_load_on() {
    let _serial = serial(LIMIT);
    let mut server = Server::start(Setup::with_module());
    let mut connection = server.connect();
    for change in ["PING", "CONFIG SET crash-memcheck-enabled yes"] {
        assert!(!connection.run(change).is_error(""), "{change}");
        assert_eq!(connection.run("CONFIG GET crash-memcheck-enabled").array()[1].text(), "no");
    }
    // The server removes and sets all of its handlers.
    for value in ["no", "yes", "no"] {
        assert!(connection.run(&format!("CONFIG SET crash-log-enabled {value}")).is_ok());
        assert!(handles(&server, Signal::SIGSEGV), "crash-log-enabled {value}");
    }
    assert!(connection.run("CONFIG SET crash-log-enabled yes").is_ok());
    assert!(connection.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    wait_for("a write", PATIENCE, || server.connect().run("SET key value").is_ok());
    server.terminate();
    assert!(server.log_text().contains("handing leadership over first"), "{}", server.log_tail(20));
}
