//! Stops the node as soon as the server crashes, so that its peers notice at once, as after `kill -9`.
//!
//! A crashing server keeps running while it writes its report, for seconds if it tests its memory. It stops its own
//! threads but not a module's. The node's threads would keep a leader in office that executes nothing, and could write
//! and send corrupted memory.
//!
//! | cause of the crash | how the module learns of it |
//! |---|---|
//! | a signal, including that of `abort` in this module or a library | the handler here, which then calls the server's own |
//! | lack of memory | the allocator's handler here, because the report may run out of memory too |
//! | an assertion or a panic in the server's own code | the report's `INFO` callback: after the log line, stacks and client list, before the memory test |
//!
//! In the last case the node's memory is intact until that callback, and its threads run as if the server had only
//! stalled. Without a report (`crash-log-enabled no`) the process ends at once in all cases.

use crate::redis::sys::internals::{function, symbols};
use crate::redis::sys::output::poison;
use crate::redis::sys::probes;
use crate::redis::sys::process::{crash_deadline, crash_note, open_files, signals};
use redisraft_storage::halt;
use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicUsize, Ordering};

/// How long to wait for work in progress: a write batch of the log, or a turn of the raft thread. If the disk hangs for
/// longer, the process cannot exit either.
const TIMEOUT_MS: u32 = 5_000;
const GRACE_MS: u32 = 2;
/// How long the raft thread of a follower may take to tell its leader of a crash at a command of the log.
const TELL_MS: u32 = 500;
/// How long to wait for the stop signal to reach every thread.
const STOP_MS: u32 = 200;
/// The prefix of the names of all node threads.
const NODE_THREADS: &[u8] = b"raft";

/// The signals for which the server writes a crash report.
const SIGNALS: [c_int; 5] = [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGABRT];

/// The previous handler of a signal.
struct Former {
    handler: AtomicUsize,
    flags: AtomicI32,
}

static FORMER: [Former; SIGNALS.len()] =
    [const { Former { handler: AtomicUsize::new(libc::SIG_DFL), flags: AtomicI32::new(0) } }; SIGNALS.len()];
/// The server's process id. The crash of a forked child must not stop the node.
static PROCESS: AtomicU32 = AtomicU32::new(0);

/// Gets the size of an allocation that has failed, and ends the process.
type OutOfMemory = unsafe extern "C" fn(usize);
static FORMER_OUT_OF_MEMORY: OnceLock<OutOfMemory> = OnceLock::new();

/// Installs a handler in front of the server's own. Call this again whenever the server sets or removes its handlers.
pub fn install() {
    PROCESS.store(std::process::id(), Ordering::SeqCst);
    probes::probe(
        "out_of_memory",
        "a forwarded command that exhausts the memory may end two nodes",
        handle_lack_of_memory,
    );
    for (signal, former) in SIGNALS.into_iter().zip(&FORMER) {
        // SAFETY: the calls read and write plain local structures, which are valid when zeroed. The handler is
        // async-signal-safe.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            let own = on_crash as *const () as usize;
            if libc::sigaction(signal, std::ptr::null(), &mut action) != 0 || action.sa_sigaction == own {
                continue;
            }
            let is_handled = action.sa_sigaction != libc::SIG_DFL && action.sa_sigaction != libc::SIG_IGN;
            // Another module's handler may recover from the signal, and then the node must keep running.
            let find = || match is_handled && !symbols::is_of_server(action.sa_sigaction) {
                true => {
                    Err(format!("another module handles signal {signal}. Load redis-raft before that module"))
                }
                false => Ok(()),
            };
            if probes::probe(
                "crashes",
                "if the server crashes, this node lives on until the server has ended",
                find,
            )
            .is_none()
            {
                continue;
            }
            former.handler.store(action.sa_sigaction, Ordering::SeqCst);
            former.flags.store(action.sa_flags, Ordering::SeqCst);
            action.sa_sigaction = own;
            action.sa_flags |= libc::SA_SIGINFO;
            if libc::sigaction(signal, &action, std::ptr::null_mut()) != 0 {
                log::warn!("cannot handle signal {signal}: {}", std::io::Error::last_os_error());
            }
        }
    }
}

fn handle_lack_of_memory() -> Result<(), String> {
    // SAFETY: these are the signatures in all servers. A server sets its own handler once, before it loads any module.
    unsafe {
        let former =
            function(c"redisOutOfMemoryHandler").or_else(|_| function(c"serverOutOfMemoryHandler"))?;
        FORMER_OUT_OF_MEMORY.get_or_init(|| former);
        function::<unsafe extern "C" fn(OutOfMemory)>(c"zmalloc_set_oom_handler")?(on_out_of_memory);
    }
    Ok(())
}

extern "C" fn on_out_of_memory(bytes: usize) {
    crash_note::set_running(None); // with more memory the server can execute that command
    stop_node();
    // SAFETY: the allocator would have made this call.
    unsafe { FORMER_OUT_OF_MEMORY.get().expect("it is set before this handler")(bytes) }
}

/// # Safety
/// The kernel calls this as a handler with `SA_SIGINFO`.
unsafe extern "C" fn on_crash(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    // The running command is not the cause of a signal that another process has sent.
    if info.as_ref().is_some_and(|info| info.si_code <= 0 && info.si_pid() != libc::getpid()) {
        poison::set_running(None);
        crash_note::set_running(None);
    }
    stop_node();
    let Some(at) = SIGNALS.iter().position(|known| *known == signal) else { return };
    let (handler, flags) =
        (FORMER[at].handler.load(Ordering::SeqCst), FORMER[at].flags.load(Ordering::SeqCst));
    if handler != libc::SIG_DFL && handler != libc::SIG_IGN {
        return signals::call(handler, flags, signal, info, context);
    }
    // The server has no handler, so the default action ends the process.
    let mut action: libc::sigaction = std::mem::zeroed();
    action.sa_sigaction = libc::SIG_DFL;
    libc::sigaction(signal, &action, std::ptr::null_mut());
    libc::raise(signal);
}

/// Stops the node's threads and shuts down all connections. Uses only atomics and system calls, because it runs in a
/// signal handler on the thread that crashed. In a forked child it only starts the deadline.
pub(in crate::redis::sys) fn stop_node() {
    crash_deadline::start();
    if std::process::id() != PROCESS.load(Ordering::SeqCst) {
        return;
    }
    let is_main = nix::unistd::gettid() == nix::unistd::getpid();
    if is_main && !halt::crashes() {
        crash_note::write();
        wait(TELL_MS, || !crash_note::is_untold());
    }
    if !halt::begin_crash() {
        return;
    }
    if is_main {
        poison::name_running();
    }
    end_links();
    // If a node thread has crashed, its own work never finishes.
    let own = usize::from(own_thread_is_of_node());
    wait(TIMEOUT_MS, || halt::at_work() <= own);
    // Let threads that were about to begin work stop by themselves, so that they hold no lock that the report needs.
    wait(GRACE_MS, || false);
    stop_threads();
    // Connections may have been opened meanwhile.
    end_links();
}

/// Waits until `condition` holds, for at most `most_ms`.
fn wait(most_ms: u32, condition: impl Fn() -> bool) {
    for _ in 0..most_ms {
        if condition() {
            return;
        }
        // SAFETY: `poll` without descriptors only sleeps.
        unsafe { libc::poll(std::ptr::null_mut(), 0, 1) };
    }
}

/// The number of threads that are parked in `stand`.
static STANDING: AtomicU32 = AtomicU32::new(0);

/// Parks the node's threads in a signal handler. A thread that sleeps or waits for the disk would otherwise wake up and
/// read corrupted memory. `SIGURG` has no other use here, and is ignored by default.
fn stop_threads() {
    let mut told = 0;
    // SAFETY: plain structures and system calls; the handler only counts and pauses.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = stand as *const () as usize;
        libc::sigaction(libc::SIGURG, &action, std::ptr::null_mut());
        let (process, own) = (libc::getpid(), libc::syscall(libc::SYS_gettid));
        open_files::each_thread(NODE_THREADS, |thread| {
            if i64::from(thread) != own && libc::syscall(libc::SYS_tgkill, process, thread, libc::SIGURG) == 0
            {
                told += 1;
            }
        });
    }
    wait(STOP_MS, || STANDING.load(Ordering::SeqCst) >= told);
}

/// # Safety
/// The process is about to end: the thread keeps its locks for ever.
unsafe extern "C" fn stand(_: c_int) {
    STANDING.fetch_add(1, Ordering::SeqCst);
    loop {
        libc::pause();
    }
}

/// Shuts down all connections and listeners, so that the process looks dead from outside.
fn end_links() {
    open_files::each(|open| {
        if open.is_link() {
            // SAFETY: a system call on a descriptor.
            unsafe { libc::shutdown(open.number, libc::SHUT_RDWR) };
        }
    });
}

fn own_thread_is_of_node() -> bool {
    let mut name = [0u8; 16];
    // SAFETY: the kernel writes at most 16 bytes.
    let read = unsafe { libc::prctl(libc::PR_GET_NAME, name.as_mut_ptr()) };
    read == 0 && name.starts_with(NODE_THREADS)
}
