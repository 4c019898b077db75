//! Tells the node of every fork of this process, whoever makes it: the module, `BGSAVE`, or another module.
//!
//! The C library runs the handlers that were registered last first, so the allocator has not taken its locks yet, and
//! the raft thread can work while the forking thread waits.
//!
//! With a handler of `pthread_atfork`, the announced pause covers only the fork itself, however late a follower's
//! server reaches the command that forks.

use nix::errno::Errno;
use redisraft_machine::memory::page_table_bytes;
use redisraft_model::bridge::{Bridge, ToNode};
use redisraft_model::time::clock;
use std::cell::Cell;
use std::sync::mpsc::channel;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The longest wait for the raft thread, which may be stopped or busy. The node itself waits for half as long.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The server's process id, and its bridge.
static SERVER: OnceLock<(u32, Arc<Bridge>)> = OnceLock::new();

thread_local! {
    static BEGAN_US: Cell<u64> = const { Cell::new(0) };
}

pub fn install(bridge: Arc<Bridge>) {
    SERVER.get_or_init(|| (std::process::id(), bridge));
    // SAFETY: names functions of this module, which is never unloaded.
    let result = unsafe { libc::pthread_atfork(Some(before), Some(after), None) };
    assert_eq!(result, 0, "this fails only for lack of memory");
}

/// A child that forks has no raft thread.
fn bridge() -> Option<&'static Bridge> {
    SERVER.get().filter(|(process, _)| *process == std::process::id()).map(|(_, bridge)| &**bridge)
}

extern "C" fn before() {
    let Some(bridge) = bridge() else { return };
    let (go, gone) = channel();
    bridge.tell_raft(ToNode::Forking { page_table_bytes: page_table_bytes().unwrap_or(0), go });
    // The fork goes on either way.
    let _ = gone.recv_timeout(TIMEOUT);
    BEGAN_US.set(clock::now_us());
}

/// Also runs after a fork that has failed, whose caller is about to read `errno`.
extern "C" fn after() {
    let errno = Errno::last_raw();
    if let Some(bridge) = bridge() {
        let took_us = clock::now_us() - BEGAN_US.get();
        bridge.meters.fork.record(took_us);
        bridge.tell_raft(ToNode::Forked { took_us });
    }
    Errno::set_raw(errno);
}
