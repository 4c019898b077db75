//! SIGTERM and SIGINT while this node leads or forwards: kept back until `redis/admin/shutdown.rs` is ready, then given
//! to the server's own handler.
//!
//! The server's only shutdown event comes at the end, when its event loop has stopped and no client can be answered.
//! Its own wait for replicas (`shutdown-timeout`) does not help either: it pauses writes, and an assertion in
//! `propagateNow` fails if a module replicates anything meanwhile, such as the mark of the last executed batch.
//!
//! Otherwise, and for the second signal, the server's handler runs at once, as without the module.

use crate::redis::sys::probes;
use std::ffi::{c_int, c_void};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

static LEADING: AtomicBool = AtomicBool::new(false);
static FORWARDING: AtomicBool = AtomicBool::new(false);
/// The deferred signal, or 0.
static KEPT: AtomicI32 = AtomicI32::new(0);
/// The main thread has not taken the deferred signal yet.
static FRESH: AtomicBool = AtomicBool::new(false);

struct Installed {
    process: u32,
    wake_fd: c_int,
    terminate: libc::sigaction,
    interrupt: libc::sigaction,
}

static INSTALLED: OnceLock<Installed> = OnceLock::new();

/// Puts a handler before the server's own. `wake_fd` wakes the main thread's event loop.
pub fn install(wake_fd: BorrowedFd<'static>) {
    let wake_fd = wake_fd.as_raw_fd();
    // SAFETY: the calls read and write plain structures of this function; a zeroed one is valid.
    let own = |signal: c_int| unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        let read = libc::sigaction(signal, std::ptr::null(), &mut action);
        let handled = action.sa_sigaction != libc::SIG_DFL && action.sa_sigaction != libc::SIG_IGN;
        (read == 0 && handled).then_some(action)
    };
    let find = || own(libc::SIGTERM).zip(own(libc::SIGINT)).ok_or("the server handles no signals".into());
    let Some((terminate, interrupt)) =
        probes::probe("signals", "a SIGTERM will not hand leadership over", find)
    else {
        return;
    };
    let installed = Installed { process: std::process::id(), wake_fd, terminate, interrupt };
    if INSTALLED.set(installed).is_err() {
        return;
    }
    install_again();
}

/// Reinstalls the handler. Redis 7.0 and 7.2 reset all their handlers when `crash-log-enabled` is set.
pub fn install_again() {
    let Some(installed) = INSTALLED.get() else { return };
    for (signal, former) in [(libc::SIGTERM, installed.terminate), (libc::SIGINT, installed.interrupt)] {
        let mut action = former;
        action.sa_sigaction = on_signal as *const () as usize;
        action.sa_flags |= libc::SA_SIGINFO;
        // SAFETY: the handler does only what a signal handler may.
        if unsafe { libc::sigaction(signal, &action, std::ptr::null_mut()) } != 0 {
            log::warn!("cannot handle signal {signal}: {}", std::io::Error::last_os_error());
        }
    }
}

/// Sets whether new signals are deferred. A signal that is already deferred stays so until [`give_on`].
pub fn set_leading(leading: bool) {
    LEADING.store(leading, Ordering::SeqCst);
}

/// Whether this node may have forwarded commands that a shutdown must wait for.
pub fn set_forwarding(forwarding: bool) {
    FORWARDING.store(forwarding, Ordering::SeqCst);
}

/// Returns the signal that was deferred since the last call, if any.
pub fn take() -> Option<c_int> {
    FRESH.swap(false, Ordering::SeqCst).then(|| KEPT.load(Ordering::SeqCst))
}

/// Passes `signal` to the server's own handler, synchronously.
pub fn give_on(signal: c_int) {
    KEPT.store(signal, Ordering::SeqCst);
    // SAFETY: raises a signal in this thread; the handler below passes it on, since one is kept.
    unsafe { libc::raise(signal) };
    KEPT.store(0, Ordering::SeqCst);
}

/// Drops the deferred signal after its shutdown was aborted.
pub fn forget() {
    KEPT.store(0, Ordering::SeqCst);
}

/// Only atomics, `getpid` and `write`: all allowed in a signal handler.
///
/// # Safety
/// The kernel calls this as a handler with `SA_SIGINFO`.
unsafe extern "C" fn on_signal(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    let Some(installed) = INSTALLED.get() else { return };
    // A forked child shares the descriptor, and must not shut its parent down.
    let own = std::process::id() == installed.process;
    let must_wait = LEADING.load(Ordering::SeqCst) || FORWARDING.load(Ordering::SeqCst);
    if own && must_wait && KEPT.swap(signal, Ordering::SeqCst) == 0 {
        FRESH.store(true, Ordering::SeqCst);
        let one = 1u64.to_ne_bytes();
        // A full counter means that the main thread is awake already.
        let _ = libc::write(installed.wake_fd, one.as_ptr().cast(), one.len());
        return;
    }
    let former = if signal == libc::SIGINT { &installed.interrupt } else { &installed.terminate };
    call(former.sa_sigaction, former.sa_flags, signal, info, context);
}

/// Calls a signal handler with the signature that its `sigaction` flags imply.
///
/// # Safety
/// `handler` is a function that was installed with `flags`. The other arguments are those of the running handler.
pub(super) unsafe fn call(
    handler: usize,
    flags: c_int,
    signal: c_int,
    info: *mut libc::siginfo_t,
    context: *mut c_void,
) {
    if flags & libc::SA_SIGINFO != 0 {
        type Handler = unsafe extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);
        std::mem::transmute::<usize, Handler>(handler)(signal, info, context);
    } else {
        std::mem::transmute::<usize, unsafe extern "C" fn(c_int)>(handler)(signal);
    }
}
