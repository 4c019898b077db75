//! Ends a crashed server whose report hangs, so that its supervisor can restart it. The same goes for a forked child,
//! which would otherwise prevent every further snapshot.
//!
//! The report is not async-signal-safe: it opens the log file and allocates memory. If the crash has happened inside
//! `malloc` or `free`, the report waits for ever for the lock that its own thread holds.

use std::ffi::c_int;

/// How long a crash report may take. Its slow part, the test of all memory, is turned off by the module.
const REPORT_SECONDS: libc::time_t = 60;
const MESSAGE: &[u8] = b"redis-raft: the crash report has not finished in 60 s, so this process is aborted\n";
/// No server uses this signal, whereas `SIGALRM` belongs to the server's watchdog. `SIGKILL` would cut a long core dump
/// short, and a timer cannot deliver it to process 1 of a container.
const SIGNAL: c_int = libc::SIGVTALRM;

/// Starts a timer that aborts the process after [`REPORT_SECONDS`]. A later call does not postpone the abort. Uses raw
/// system calls, because the `timer_create` of an older glibc allocates memory.
pub(super) fn start() {
    // SAFETY: the calls read and write plain local structures, which are valid when zeroed. The handler is
    // async-signal-safe.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = on_deadline as *const () as usize;
        libc::sigaction(SIGNAL, &action, std::ptr::null_mut());

        let mut event: libc::sigevent = std::mem::zeroed();
        event.sigev_notify = libc::SIGEV_SIGNAL;
        event.sigev_signo = SIGNAL;
        let mut deadline: libc::itimerspec = std::mem::zeroed();
        deadline.it_value.tv_sec = REPORT_SECONDS;
        let mut timer: c_int = 0;
        if libc::syscall(libc::SYS_timer_create, libc::CLOCK_MONOTONIC, &raw const event, &raw mut timer) == 0
        {
            let former = std::ptr::null_mut::<libc::itimerspec>();
            libc::syscall(libc::SYS_timer_settime, timer, 0, &raw const deadline, former);
        }
    }
}

/// Says on standard error why the process ends, and aborts it.
///
/// # Safety
/// Only the kernel may call this, as the handler of [`SIGNAL`].
unsafe extern "C" fn on_deadline(_: c_int) {
    // Writing to a full pipe must not hold up the end.
    let mut output = libc::pollfd { fd: libc::STDERR_FILENO, events: libc::POLLOUT, revents: 0 };
    if libc::poll(&mut output, 1, 0) == 1 {
        libc::write(output.fd, MESSAGE.as_ptr().cast(), MESSAGE.len());
    }
    // The default action writes a core dump, as at the end of a report. Process 1 ignores that action.
    libc::signal(libc::SIGABRT, libc::SIG_DFL);
    libc::raise(libc::SIGABRT);
    super::exit_at_once()
}
