//! The process of the server: signals, forks, descriptors, and the C library.

pub mod child;
pub mod crash;
mod crash_deadline;
pub mod crash_note;
pub mod forks;
mod open_files;
pub mod signals;

use std::ffi::{CStr, CString, c_int, c_void};
use std::path::PathBuf;

/// Ends the process without cleanup, as in a crash.
pub fn exit_at_once() -> ! {
    // SAFETY: nothing runs afterwards.
    unsafe { libc::_exit(1) }
}

/// Runs `call` when the process exits in order. A failure to register it is ignored.
pub fn at_exit(call: extern "C" fn()) {
    // SAFETY: a function of this module, which is never unloaded.
    unsafe { libc::atexit(call) };
}

/// The files that match a glob pattern.
pub fn matching(pattern: &str) -> Vec<PathBuf> {
    let Ok(pattern) = CString::new(pattern) else { return Vec::new() };
    // SAFETY: the pattern is a C string; `found` is filled in by the call, read as far as it says, and freed once.
    unsafe {
        let mut found: libc::glob_t = std::mem::zeroed();
        let status = libc::glob(pattern.as_ptr(), 0, None, &mut found);
        let count = if status == 0 { found.gl_pathc } else { 0 };
        let text = |position| CStr::from_ptr(*found.gl_pathv.add(position)).to_string_lossy().into_owned();
        let paths = (0..count).map(|position| text(position).into()).collect();
        libc::globfree(&mut found);
        paths
    }
}

/// Overrides jemalloc's `sdallocx` with the `free` that matches the module's `malloc`.
///
/// The TLS cryptography (aws-lc) allocates with `malloc`, but frees with `sdallocx` if the process has it. Some servers
/// (Debian's Valkey 8.1) load modules so that `malloc` is libc's while `sdallocx` is the server's. jemalloc would then
/// be given memory that it does not own, and crash the server.
///
/// # Safety
/// `memory` came from `malloc`, and nobody uses it any more.
#[unsafe(no_mangle)]
unsafe extern "C" fn sdallocx(memory: *mut c_void, _size: usize, _flags: c_int) {
    libc::free(memory);
}
