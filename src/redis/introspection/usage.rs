//! Tells the thread that watches the room for snapshots what only the server knows of its memory.

use crate::redis::sys::api::Ctx;
use crate::redis::sys::api::info::Section;
use redisraft_machine::disks;
use redisraft_machine::room::Usage;
use redisraft_model::bridge::Bridge;
use redisraft_model::time::clock;
use std::cell::Cell;

const PERIOD_US: u64 = 1_000_000;

#[derive(Default)]
pub struct MemoryUsage {
    due_us: Cell<u64>,
    /// The count of this process's snapshots, and what the child of the last one has copied.
    last_dump: Cell<(u64, Option<u64>)>,
}

impl MemoryUsage {
    /// Called from the server's cron.
    pub fn look(&self, ctx: &Ctx, bridge: &Bridge) {
        let now_us = clock::now_us();
        if now_us < self.due_us.get() {
            return;
        }
        self.due_us.set(now_us + PERIOD_US);
        let status = bridge.status();
        // The server's figure is that of any module's last child, so it is read only just after a dump.
        if status.snapshot.created != self.last_dump.get().0 {
            let copied_bytes = Section::of(ctx, c"persistence").field(c"module_fork_last_cow_size");
            self.last_dump.set((status.snapshot.created, copied_bytes));
        }
        let used_bytes = Section::of(ctx, c"memory").field(c"used_memory");
        // A server that lacks a part of the snapshot does not show what that takes in memory.
        let is_loaded = status.snapshot.last_index <= Some(status.log.applied_index);
        let usage = used_bytes.map(|used_bytes| Usage { used_bytes, copied_bytes: self.last_dump.get().1 });
        disks::note_usage(usage.filter(|_| is_loaded).map(|usage| (status.snapshot.last_index, usage)));
    }
}
