//! What an operator should know of this machine's memory. The program changes neither setting.

use std::fs;

use procfs::{Current, Meminfo};

use super::layout::Layout;
use crate::note;

const MEGABYTE: u64 = 1 << 20;

pub fn note_overcommit() {
    if fs::read_to_string("/proc/sys/vm/overcommit_memory").is_ok_and(|value| value.trim() != "1") {
        note(
            "\nvm.overcommit_memory is not 1, so the fork for a snapshot may fail when the dataset is large. Set it:\n    \
             echo vm.overcommit_memory=1 >/etc/sysctl.d/60-redis-raft.conf && sysctl -w vm.overcommit_memory=1",
        );
    }
}

pub fn propose_maxmemory(layout: &Layout) {
    if let Some(memory) = memory() {
        note(&format!(
            "\nThe dataset has no limit yet. If no node has less memory than this one, set this limit for all:\n    \
             {} cli CONFIG SET maxmemory {}mb",
            layout.program(),
            maxmemory(memory) / MEGABYTE
        ));
    }
}

/// The machine's memory in bytes, or the limit of a container.
fn memory() -> Option<u64> {
    let total = Meminfo::current().ok()?.mem_total;
    let limit =
        fs::read_to_string("/sys/fs/cgroup/memory.max").ok().and_then(|text| text.trim().parse().ok());
    Some(total.min(limit.unwrap_or(u64::MAX)))
}

/// A node needs twice its dataset and 1 GB, as `docs/sizing.md` says. A small machine gets a quarter of its memory.
fn maxmemory(memory: u64) -> u64 {
    (memory.saturating_sub(1024 * MEGABYTE) / 2).max(memory / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proposed_limit_leaves_room_for_a_fork() {
        let proposed = [512, 2048, 9216].map(|megabytes| maxmemory(megabytes * MEGABYTE) / MEGABYTE);
        assert_eq!(proposed, [128, 512, 4096]);
    }
}
