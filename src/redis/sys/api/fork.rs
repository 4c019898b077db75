//! Work in a forked child of the server, which runs only one at a time.

use super::{Ctx, lock};
use nix::sys::signal;
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use std::ffi::{c_int, c_void};

/// Proves that the code runs in a forked child, whose dataset nothing else changes.
pub struct Child<'c> {
    pub(in crate::redis::sys) ctx: &'c Ctx,
}

/// Runs `work` in a child, which fails unless it returns `true`. The parent calls `done` when the child has ended by
/// itself. Returns the child's process id.
pub fn spawn<F: FnOnce() + 'static>(ctx: &Ctx, work: impl FnOnce(&Child) -> bool, done: F) -> Option<i32> {
    /// # Safety
    /// The server calls this once, while it holds its global lock. `done` comes from a `Box<F>`.
    unsafe extern "C" fn call_back<F: FnOnce()>(_: c_int, _: c_int, done: *mut c_void) {
        lock::enter();
        Box::from_raw(done.cast::<F>())();
    }
    // The server would log its refusal as a warning.
    if ctx.has_child() {
        return None;
    }
    let done = Box::into_raw(Box::new(done));
    // SAFETY: the server calls back at most once, and only if it has forked. The child ends here.
    unsafe {
        match api!(RedisModule_Fork)(Some(call_back::<F>), done.cast()) {
            0 => {
                api!(RedisModule_ExitFromChild)(i32::from(!work(&Child { ctx })));
                std::process::abort()
            }
            child if child > 0 => return Some(child),
            _ => drop(Box::from_raw(done)),
        }
    }
    None
}

pub fn kill(child: i32) {
    lock::assert_held();
    // SAFETY: the server checks that this is its child.
    unsafe { api!(RedisModule_KillForkChild)(child) };
}

/// Whether the child has ended. The server is left to collect it.
pub fn has_ended(child: i32) -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    waitid(Id::Pid(Pid::from_raw(child)), flags) != Ok(WaitStatus::StillAlive)
}

/// Like [`kill`], but does not wait for the child, which a stalled disk may hold.
pub fn abort(child: i32) {
    // The only error is that the child has ended.
    let _ = signal::kill(Pid::from_raw(child), signal::SIGKILL);
}
