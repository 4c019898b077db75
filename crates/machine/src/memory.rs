//! How much memory the process has, and how much more the host and its control groups would give it without swapping.
//!
//! Control groups are looked for at their usual mounts, below `/sys/fs/cgroup`. Their cached files count as free.

use procfs::process::Status;
use procfs::{FromRead, Meminfo, ProcessCGroup, ProcessCGroups};
use std::path::{Path, PathBuf};

/// What sets the bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    Host,
    ControlGroup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub free_bytes: u64,
    pub bound: Bound,
    /// The process's pages that no file backs, which are those that a child may have to copy.
    pub resident_bytes: u64,
    pub page_table_bytes: u64,
    /// Only with `vm.overcommit_memory 2`.
    pub commit: Option<Commit>,
}

/// The kernel's account of promised memory. It charges a child with all private mappings of its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commit {
    pub free_bytes: u64,
    pub mapped_bytes: u64,
}

/// The names in one version of control groups.
struct Hierarchy {
    controller: &'static str,
    mount: &'static str,
    limit: &'static str,
    usage: &'static str,
    cached: [&'static str; 2],
}

const HIERARCHIES: [Hierarchy; 2] = [
    Hierarchy {
        controller: "memory",
        mount: "/sys/fs/cgroup/memory",
        limit: "memory.limit_in_bytes",
        usage: "memory.usage_in_bytes",
        cached: ["total_active_file", "total_inactive_file"],
    },
    Hierarchy {
        controller: "",
        mount: "/sys/fs/cgroup",
        limit: "memory.max",
        usage: "memory.current",
        cached: ["active_file", "inactive_file"],
    },
];

/// Gives the text of a file, if it can be read.
pub type Files<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Parses a file of `/proc`.
fn table<T: FromRead>(files: Files, path: &str) -> Option<T> {
    T::from_read(files(path.as_ref())?.as_bytes()).ok()
}

/// The size of this process's page tables, which a fork copies.
pub fn page_table_bytes() -> Option<u64> {
    Some(Status::from_file("/proc/self/status").ok()?.vmpte? * 1024)
}

impl Memory {
    /// Returns `None` if `/proc` does not tell.
    pub fn read(files: Files) -> Option<Memory> {
        let (host, process): (Meminfo, Status) =
            (table(files, "/proc/meminfo")?, table(files, "/proc/self/status")?);
        let bytes = |kilobytes: Option<u64>| Some(kilobytes?.saturating_mul(1024));
        let commit = || {
            files("/proc/sys/vm/overcommit_memory".as_ref()).filter(|mode| mode.trim() == "2")?;
            let free_bytes = host.commit_limit?.saturating_sub(host.committed_as);
            Some(Commit { free_bytes, mapped_bytes: bytes(process.vmdata)? })
        };
        let of_host = host.mem_available?;
        let of_groups = HIERARCHIES.iter().filter_map(|hierarchy| hierarchy.free_bytes(files)).min();
        let (free_bytes, bound) = match of_groups {
            Some(free_bytes) if free_bytes < of_host => (free_bytes, Bound::ControlGroup),
            _ => (of_host, Bound::Host),
        };
        let (resident_bytes, page_table_bytes) = (bytes(process.rssanon)?, bytes(process.vmpte)?);
        Some(Memory { free_bytes, bound, resident_bytes, page_table_bytes, commit: commit() })
    }
}

impl Hierarchy {
    /// The least that the process's group and those above it have left.
    fn free_bytes(&self, files: Files) -> Option<u64> {
        let free_in = |group: PathBuf| {
            let file = |name: &str| files(&group.join(name));
            // Without a limit, version 2 says `max`.
            let limit: u64 = file(self.limit)?.trim().parse().ok()?;
            let (usage, counts): (u64, _) = (file(self.usage)?.trim().parse().ok()?, file("memory.stat")?);
            let cached = self.cached.iter().filter_map(|name| number_after(&counts, name));
            Some(limit.saturating_sub(cached.fold(usage, u64::saturating_sub)))
        };
        control_groups(files, self.controller, self.mount).filter_map(free_in).min()
    }
}

/// The directories of the process's control group and of those above it. A container may see its own group at the
/// `mount`, and none of the path.
pub(super) fn control_groups(
    files: Files,
    controller: &str,
    mount: &'static str,
) -> impl Iterator<Item = PathBuf> + use<> {
    // Version 2 lists no controllers.
    let is_wanted = |group: &ProcessCGroup| match controller {
        "" => group.controllers.is_empty(),
        _ => group.controllers.iter().any(|name| name == controller),
    };
    let groups = table::<ProcessCGroups>(files, "/proc/self/cgroup").into_iter().flatten();
    let path = groups.filter(is_wanted).find_map(|group| group.pathname.strip_prefix('/').map(PathBuf::from));
    let parent = |group: &PathBuf| group.parent().map(Path::to_owned);
    std::iter::successors(path, parent).map(move |group| Path::new(mount).join(group))
}

/// The second word of the line whose first word is `name`.
pub(super) fn number_after(table: &str, name: &str) -> Option<u64> {
    let mut lines = table.lines().map(str::split_whitespace);
    lines.find_map(|mut words| (words.next()? == name).then(|| words.next()?.parse().ok())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: [(&str, &str); 2] = [
        (
            "/proc/meminfo",
            "MemFree: 1 kB\nMemAvailable:  1000 kB\nCommitLimit: 700 kB\nCommitted_AS: 500 kB\n",
        ),
        ("/proc/self/status", "Name:\tredis-server\nRssAnon:\t 40 kB\nVmData:\t 90 kB\nVmPTE:\t 2 kB\n"),
    ];

    fn read(files: &[(&str, &str)]) -> Memory {
        let find =
            |files: &[(&str, &str)], path: &Path| Some(files.iter().find(|it| path == it.0)?.1.to_owned());
        // The parser needs whole tables. The lines of `HOST` come last, and so replace those of this machine.
        let of_host =
            |path: &Path| find(&HOST, path).map(|lines| std::fs::read_to_string(path).unwrap() + &lines);
        Memory::read(&|path| of_host(path).or_else(|| find(files, path))).expect("the host's files")
    }

    fn free(files: &[(&str, &str)]) -> (u64, Bound) {
        (read(files).free_bytes, read(files).bound)
    }

    #[test]
    fn host_bounds_a_process_whose_groups_have_no_limit() {
        let memory = read(&[
            ("/proc/self/cgroup", "4:memory:/\n0::/a\n"),
            ("/sys/fs/cgroup/a/memory.max", "max\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/sys/fs/cgroup/memory/memory.usage_in_bytes", "5\n"),
            ("/sys/fs/cgroup/memory/memory.stat", ""),
        ]);
        let (resident_bytes, page_table_bytes) = (40 << 10, 2 << 10);
        let bound = Bound::Host;
        assert_eq!(
            memory,
            Memory { free_bytes: 1000 << 10, bound, resident_bytes, page_table_bytes, commit: None }
        );
        assert_eq!(Memory::read(&|_| None), None);
    }

    #[test]
    fn tightest_group_of_version_2_counts_without_its_cached_files() {
        let files = [
            ("/proc/self/cgroup", "0::/pod/container\n"),
            ("/sys/fs/cgroup/pod/container/memory.max", "9000\n"),
            ("/sys/fs/cgroup/pod/container/memory.current", "1000\n"),
            ("/sys/fs/cgroup/pod/container/memory.stat", "anon 1000\n"),
            ("/sys/fs/cgroup/pod/memory.max", "5000\n"),
            ("/sys/fs/cgroup/pod/memory.current", "4900\n"),
            ("/sys/fs/cgroup/pod/memory.stat", "file 3000\nshmem 2300\ninactive_file 500\nactive_file 200\n"),
        ];
        assert_eq!(free(&files[..4]), (8000, Bound::ControlGroup));
        assert_eq!(free(&files), (800, Bound::ControlGroup));
    }

    #[test]
    fn container_of_version_1_finds_its_group_at_the_mount() {
        let files = [
            ("/proc/self/cgroup", "5:cpu:/other\n4:blkio,memory:/docker/5f1c\n0::/\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "5000\n"),
            ("/sys/fs/cgroup/memory/memory.usage_in_bytes", "4900\n"),
            (
                "/sys/fs/cgroup/memory/memory.stat",
                "inactive_file 1\ntotal_inactive_file 30\ntotal_active_file 4\n",
            ),
        ];
        assert_eq!(free(&files), (134, Bound::ControlGroup));
    }

    #[test]
    fn only_strict_overcommit_keeps_an_account() {
        let commit = |mode| read(&[("/proc/sys/vm/overcommit_memory", mode)]).commit;
        let strict = Commit { free_bytes: 200 << 10, mapped_bytes: 90 << 10 };
        assert_eq!(["0\n", "1\n", "2\n"].map(commit), [None, None, Some(strict)]);
    }

    #[test]
    fn this_kernel_tells_all_that_is_read() {
        let memory = Memory::read(&|path| std::fs::read_to_string(path).ok()).expect("Linux 4.5 or later");
        assert!(memory.resident_bytes > 0 && memory.page_table_bytes > 0, "{memory:?}");
    }
}
