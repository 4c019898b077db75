//! Whether disk and memory will suffice for the node's next snapshot. All of it is pure; `disks.rs` does the measuring.
//!
//! The log grows until the snapshot is due. A child then writes the dump into the server's `dir`, and it is moved beside
//! the log, where the former snapshot still is. Meanwhile the kernel copies each page that the server changes.
//!
//! | of | the snapshot needs |
//! |---|---|
//! | the log's disk | what the log still grows by, and the dump |
//! | the disk of `dir`, if that is another | the dump |
//! | memory, without swap | the page tables and the pages that the child copies; with a log in memory, also log and dump |
//! | the kernel's `CommitLimit`, with `vm.overcommit_memory 2` | the process's private mappings once more |
//!
//! The needs are forecasts from the last snapshot, and only warn: no decision of the node depends on them.

use crate::memory::{Bound, Commit, Memory};
use redisraft_model::status::preflight::Shortages;
use redisraft_text::size;

/// A warning begins, and ends, when so many looks in a row agree. A replaced snapshot takes some seconds to be freed.
const LOOKS: u32 = 10;
/// It ends only when one part in this many is free beyond the need.
const SPARE_PART: u64 = 10;
/// Before its first dump a child is taken to copy one part in this many of the process's pages.
const FIRST_COPIED_PART: u64 = 4;
/// Later it is taken to copy what the last one has, and one part in this many more.
const MORE_COPIED_PART: u64 = 4;
/// A server with less memory has too much beside its data to tell how well that compresses.
const LEAST_FOR_RATIO_BYTES: u64 = 64 << 20;

/// What the main thread knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The server's `used_memory`.
    pub used_bytes: u64,
    /// What the child of this process's last dump has copied.
    pub copied_bytes: Option<u64>,
}

/// What a look has found.
#[derive(Clone, Copy, Debug, Default)]
pub struct Measurements {
    /// The entry and the size of the newest snapshot.
    pub snapshot: Option<(u64, u64)>,
    /// What the log will grow by, at least, until the next one is due.
    pub log_growth_bytes: u64,
    /// A witness is sent its snapshots, and never forks.
    pub is_witness: bool,
    /// With `raft.persist no`.
    pub is_log_in_memory: bool,
    pub usage: Usage,
    pub log_free_bytes: Option<u64>,
    /// Only if the server's `dir` is not on the log's file system.
    pub dir_free_bytes: Option<u64>,
    pub memory: Option<Memory>,
}

/// The figures of `INFO raft`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// On the log's disk.
    pub disk_needed_bytes: Option<u64>,
    pub memory_needed_bytes: Option<u64>,
    pub memory_free_bytes: Option<u64>,
}

/// One thing that the next snapshot takes.
struct Need {
    needed_bytes: u64,
    free_bytes: u64,
    /// What follows "the next snapshot needs N": where, and for what.
    place: String,
    cure: &'static str,
}

impl Need {
    fn sentence(&self) -> String {
        let (needed, free) = (size(self.needed_bytes), size(self.free_bytes));
        format!("the next snapshot needs {needed} {}, and {free} are left: {}", self.place, self.cure)
    }
}

/// A warning that does not flap.
#[derive(Default)]
struct Warning {
    /// Empty while there is none.
    text: String,
    /// The looks in a row that have contradicted it.
    looks: u32,
}

impl Warning {
    fn look(&mut self, needs: &[Need]) {
        let is_on = !self.text.is_empty();
        let spare = |need: &Need| if is_on { need.needed_bytes / SPARE_PART } else { 0 };
        let short = needs.iter().find(|need| need.free_bytes.saturating_sub(spare(need)) < need.needed_bytes);
        self.looks = if short.is_some() == is_on { 0 } else { self.looks + 1 };
        if self.looks == 0 || self.looks == LOOKS {
            (self.text, self.looks) = (short.map(Need::sentence).unwrap_or_default(), 0);
        }
    }
}

#[derive(Default)]
pub struct Room {
    /// The entry of the newest snapshot, and the server's memory when that was first seen.
    baseline: Option<(u64, u64)>,
    disk: Warning,
    memory: Warning,
}

impl Room {
    /// Must not be called while a snapshot is made or loaded, which has then taken a part of its room already.
    pub fn look(&mut self, measurements: &Measurements) -> Forecast {
        let dump_bytes = self.dump_bytes(measurements);
        let (on_disk, in_memory) =
            (log_disk_need(measurements, dump_bytes), memory_need(measurements, dump_bytes));
        let forecast = Forecast {
            disk_needed_bytes: on_disk.as_ref().map(|need| need.needed_bytes),
            memory_needed_bytes: in_memory.as_ref().map(|need| need.needed_bytes),
            memory_free_bytes: measurements.memory.map(|memory| memory.free_bytes),
        };
        self.disk.look(&Vec::from_iter(on_disk.into_iter().chain(dir_need(measurements, dump_bytes))));
        self.memory.look(&Vec::from_iter(in_memory.into_iter().chain(commit_need(measurements))));
        forecast
    }

    pub fn shortages(&self) -> Shortages {
        Shortages { disk: self.disk.text.clone(), memory: self.memory.text.clone() }
    }

    /// The size of the next dump: that of the last one, changed as the server's memory has.
    fn dump_bytes(&mut self, measurements: &Measurements) -> u64 {
        let used = measurements.usage.used_bytes;
        let Some((index, last)) = measurements.snapshot else {
            return if measurements.is_witness { 0 } else { used };
        };
        self.baseline.take_if(|(known, _)| *known != index);
        match self.baseline.get_or_insert((index, used)).1 {
            _ if measurements.is_witness => last,
            then if then < LEAST_FOR_RATIO_BYTES => last + used.saturating_sub(then),
            then => (last as f64 * (used as f64 / then as f64)) as u64,
        }
    }
}

fn log_disk_need(measurements: &Measurements, dump_bytes: u64) -> Option<Need> {
    Some(Need {
        needed_bytes: measurements.log_growth_bytes.saturating_add(dump_bytes),
        free_bytes: measurements.log_free_bytes.filter(|_| !measurements.is_log_in_memory)?,
        place: format!(
            "on the log's disk, {} of them for the log until then",
            size(measurements.log_growth_bytes)
        ),
        cure: "make room, or lower raft.log-max-file-size",
    })
}

fn dir_need(measurements: &Measurements, dump_bytes: u64) -> Option<Need> {
    Some(Need {
        needed_bytes: dump_bytes,
        free_bytes: measurements.dir_free_bytes.filter(|_| !measurements.is_witness)?,
        place: "on the disk of the server's dir".into(),
        cure: "make room, or move dir to the log's disk",
    })
}

fn memory_need(measurements: &Measurements, dump_bytes: u64) -> Option<Need> {
    let memory = measurements.memory.filter(|_| !measurements.is_witness)?;
    let copied_bytes = match measurements.usage.copied_bytes {
        Some(last) => (last + last / MORE_COPIED_PART).min(memory.resident_bytes),
        None => memory.resident_bytes / FIRST_COPIED_PART,
    };
    let (stored_bytes, purpose) = match measurements.is_log_in_memory {
        true => (measurements.log_growth_bytes.saturating_add(dump_bytes), "the log, the dump and its child"),
        false => (0, "the pages that its child copies"),
    };
    let (owner, cure) = match memory.bound {
        Bound::Host => ("host", "add memory, or delete keys"),
        Bound::ControlGroup => ("control group", "raise the group's limit, or delete keys"),
    };
    Some(Need {
        needed_bytes: stored_bytes.saturating_add(copied_bytes + memory.page_table_bytes),
        free_bytes: memory.free_bytes,
        place: format!("of the {owner}'s memory for {purpose}"),
        cure,
    })
}

fn commit_need(measurements: &Measurements) -> Option<Need> {
    let Commit { free_bytes, mapped_bytes } =
        measurements.memory.filter(|_| !measurements.is_witness)?.commit?;
    Some(Need {
        needed_bytes: mapped_bytes,
        free_bytes,
        place: "below the kernel's CommitLimit for its fork".into(),
        cure: "set vm.overcommit_memory to 1",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A node with 8000 MiB of data, whose snapshot has 2000.
    fn large() -> Measurements {
        let (resident_bytes, page_table_bytes) = (8000 * MIB, 16 * MIB);
        let memory = Memory {
            free_bytes: 4000 * MIB,
            bound: Bound::Host,
            resident_bytes,
            page_table_bytes,
            commit: None,
        };
        Measurements {
            snapshot: Some((7, 2000 * MIB)),
            log_growth_bytes: 100 * MIB,
            usage: Usage { used_bytes: 8000 * MIB, copied_bytes: None },
            log_free_bytes: Some(9000 * MIB),
            memory: Some(memory),
            ..Measurements::default()
        }
    }

    fn with_memory(measurements: Measurements, change: impl FnOnce(&mut Memory)) -> Measurements {
        let mut memory = measurements.memory.expect("known");
        change(&mut memory);
        Measurements { memory: Some(memory), ..measurements }
    }

    fn with_disk(free_mib: u64) -> Measurements {
        Measurements { log_free_bytes: Some(free_mib * MIB), ..large() }
    }

    fn after(room: &mut Room, looks: u32, measurements: &Measurements) -> Shortages {
        for _ in 0..looks {
            room.look(measurements);
        }
        room.shortages()
    }

    fn lasting(measurements: Measurements) -> Shortages {
        after(&mut Room::default(), LOOKS, &measurements)
    }

    #[test]
    fn nodes_with_room_and_unknown_machines_get_no_warning() {
        let usage = Usage { used_bytes: 3 * MIB, copied_bytes: None };
        let small = Measurements { snapshot: None, log_growth_bytes: 128 * MIB, usage, ..with_disk(200) };
        let small = with_memory(small, |it| (it.free_bytes, it.resident_bytes) = (30 * MIB, 20 * MIB));
        for measurements in [large(), small, Measurements { log_free_bytes: None, memory: None, ..large() }] {
            assert_eq!(lasting(measurements), Shortages::default());
        }
    }

    #[test]
    fn disk_must_hold_the_growth_of_the_log_and_the_dump() {
        assert_eq!(lasting(with_disk(2100)), Shortages::default());
        assert_eq!(
            lasting(with_disk(2099)).disk,
            "the next snapshot needs 2100 MiB on the log's disk, 100 MiB of them for the log until then, and 2099 MiB \
             are left: make room, or lower raft.log-max-file-size"
        );
        assert!(!lasting(Measurements { log_growth_bytes: u64::MAX, ..large() }).disk.is_empty());
    }

    #[test]
    fn dir_on_another_disk_must_hold_the_dump_too() {
        let with_dir = |free_mib| Measurements { dir_free_bytes: Some(free_mib * MIB), ..large() };
        assert_eq!(lasting(with_dir(2000)).disk, "");
        assert!(
            lasting(with_dir(1999)).disk.contains("2000 MiB on the disk of the server's dir, and 1999 MiB")
        );
    }

    #[test]
    fn dump_is_expected_to_change_as_the_memory_has_since_the_last_one() {
        let mut room = Room::default();
        let mut dump_mib = |snapshot: Option<(u64, u64)>, used_mib| {
            let usage = Usage { used_bytes: used_mib * MIB, copied_bytes: None };
            let snapshot = snapshot.map(|(index, mib)| (index, mib * MIB));
            room.look(&Measurements { snapshot, usage, log_growth_bytes: 0, ..large() })
                .disk_needed_bytes
                .unwrap()
                / MIB
        };
        assert_eq!(dump_mib(None, 50), 50);
        assert_eq!(
            [2, 1, 102].map(|used| dump_mib(Some((5, 1)), used)),
            [1, 1, 101],
            "no ratio is known yet"
        );
        assert_eq!([8000, 12_000, 4000].map(|used| dump_mib(Some((7, 2000)), used)), [2000, 3000, 1000]);
        assert_eq!(dump_mib(Some((9, 3000)), 4000), 3000);
    }

    #[test]
    fn child_is_expected_to_copy_a_quarter_and_then_somewhat_more_than_the_last() {
        let needed_mib = |copied_mib: Option<u64>| {
            let usage = Usage { copied_bytes: copied_mib.map(|mib| mib * MIB), ..large().usage };
            Room::default().look(&Measurements { usage, ..large() }).memory_needed_bytes.unwrap() / MIB
        };
        assert_eq!([None, Some(400), Some(7900)].map(needed_mib), [2016, 516, 8016]);
        let tight = with_memory(large(), |it| (it.free_bytes, it.bound) = (2015 * MIB, Bound::ControlGroup));
        assert_eq!(
            lasting(tight).memory,
            "the next snapshot needs 2016 MiB of the control group's memory for the pages that its child copies, and \
             2015 MiB are left: raise the group's limit, or delete keys"
        );
    }

    #[test]
    fn strict_overcommit_must_allow_all_mappings_again() {
        let commit = |free_mib| Some(Commit { free_bytes: free_mib * MIB, mapped_bytes: 9000 * MIB });
        let warning = |free_mib| lasting(with_memory(large(), |it| it.commit = commit(free_mib))).memory;
        assert_eq!(warning(9000), "");
        assert!(warning(8999).ends_with("8999 MiB are left: set vm.overcommit_memory to 1"));
    }

    #[test]
    fn log_in_memory_needs_memory_instead_of_a_disk() {
        let shortages = lasting(Measurements { is_log_in_memory: true, ..with_disk(0) });
        assert!(shortages.disk.is_empty() && shortages.memory.contains("needs 4116 MiB"), "{shortages:?}");
    }

    #[test]
    fn witness_needs_only_the_disk_of_its_log() {
        let commit = Some(Commit { free_bytes: 0, mapped_bytes: MIB });
        let witness = |free_mib| {
            let measurements =
                Measurements { is_witness: true, dir_free_bytes: Some(0), ..with_disk(free_mib) };
            lasting(with_memory(measurements, |it| (it.free_bytes, it.commit) = (0, commit)))
        };
        assert_eq!(witness(2100), Shortages::default());
        assert!(witness(2099).disk.contains("needs 2100 MiB"));
    }

    #[test]
    fn warning_begins_and_ends_only_when_the_change_lasts() {
        let room = &mut Room::default();
        for _ in 0..3 {
            assert_eq!(after(room, LOOKS - 1, &with_disk(0)).disk, "");
            assert_eq!(after(room, 1, &large()).disk, "");
        }
        assert!(after(room, LOOKS, &with_disk(50)).disk.contains("50 MiB are left"));
        assert!(after(room, 1, &with_disk(40)).disk.contains("40 MiB are left"), "its figures follow");
        assert!(after(room, LOOKS - 1, &large()).disk.contains("40 MiB are left"));
        assert_eq!(after(room, 1, &large()).disk, "");
    }

    #[test]
    fn warning_ends_only_with_a_tenth_to_spare() {
        let room = &mut Room::default();
        after(room, LOOKS, &with_disk(2099));
        assert_ne!(after(room, 3 * LOOKS, &with_disk(2309)).disk, "");
        assert_eq!(after(room, LOOKS, &with_disk(2310)).disk, "");
    }
}
