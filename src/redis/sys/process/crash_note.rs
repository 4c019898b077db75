//! Notes at which command of the log the server has crashed, so that its next start leaves that one out (J6 in
//! `node/replication/failures/`), and has the leader told of that crash.

use redisraft_model::bridge::Bridge;
use redisraft_model::dataset::failures::{NOTES_FILE, Note, Span};
use std::ffi::CString;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

static PATH: OnceLock<CString> = OnceLock::new();
static BRIDGE: OnceLock<Arc<Bridge>> = OnceLock::new();
/// The span that the main thread is executing. Its index is 0 if there is none.
static INDEX: AtomicU64 = AtomicU64::new(0);
static FIRST: AtomicU32 = AtomicU32::new(0);
static LAST: AtomicU32 = AtomicU32::new(0);

pub fn install(log_directory: &Path, bridge: Arc<Bridge>) {
    BRIDGE.get_or_init(|| bridge);
    let path = log_directory.join(NOTES_FILE).into_os_string().into_vec();
    PATH.get_or_init(|| CString::new(path).expect("a path has no zero byte"));
}

/// Records the span that the main thread begins to execute, or `None` for any other work.
#[inline]
pub fn set_running(span: Option<Span>) {
    let Span { index, first, last } = span.unwrap_or_default();
    INDEX.store(index, Relaxed);
    FIRST.store(first, Relaxed);
    LAST.store(last, Relaxed);
}

/// Whether the raft thread has yet to tell the leader.
pub(super) fn is_untold() -> bool {
    BRIDGE.get().is_some_and(|bridge| bridge.is_crash_untold())
}

/// Appends the note, if a span is running. This is called in a signal handler on the main thread. If it fails, the
/// server crashes at that span once more.
pub(super) fn write() {
    let span = Span { index: INDEX.load(Relaxed), first: FIRST.load(Relaxed), last: LAST.load(Relaxed) };
    let mut line = std::io::Cursor::new([0; 64]);
    let Some(path) = PATH.get().filter(|_| span.index > 0 && write!(line, "\n{}", Note::Crash(span)).is_ok())
    else {
        return;
    };
    // SAFETY: system calls that a signal handler may make, with a C string and the written part of a buffer.
    unsafe {
        let file = libc::open(path.as_ptr(), libc::O_WRONLY | libc::O_APPEND | libc::O_CREAT, 0o600);
        libc::write(file, line.get_ref().as_ptr().cast(), line.position() as usize);
        libc::close(file);
    }
    BRIDGE.get().expect("it is set with the path").begin_crash();
}
