//! How far the log may grow beyond `raft.log-max-file-size`, while that setting has its default.
//!
//! A dump costs as much as the dataset, so the next one is due only when as much has been written (dissertation 5.1.2).
//! Dumps then write about as much as clients do, at any size. The longer log needs room on the disk. As that runs short,
//! a node gives up its spare segments, then the entries for absent members, and last the longer log itself.

/// How long the limits stay as they are.
const REVIEW_US: u64 = 100_000;
/// The bytes of dumps for 100 bytes of writes that a growing dataset may cost.
const DUMPED_PERCENT: u64 = 140;
/// After a snapshot, the free space is too low until the former one and the purged segments are freed. That takes this
/// long, and a microsecond for each `FREED_BYTES_PER_US` of the snapshot.
const FREEING_US: u64 = 2_000_000;
const FREED_BYTES_PER_US: u64 = 250;
/// The segments that the log takes beyond its entries: two prepared ones, and two that wait to be recycled.
const EXTRA_SEGMENTS: u64 = 4;
/// A cycle that is longer than this many times its due length is no steady load, and the pool keeps no more for it.
const MAX_CYCLE_FACTOR: u64 = 4;

pub(super) struct View {
    /// `false` if the user has set a limit, or the log is in memory.
    pub may_grow: bool,
    /// `raft.log-max-file-size`.
    pub limit_bytes: u64,
    pub segment_bytes: u64,
    pub snapshot_bytes: u64,
    pub free_bytes: Option<u64>,
    /// A snapshot is being made or received, and has taken some of its room already.
    pub is_replacing: bool,
    pub now_us: u64,
}

/// The default grants nothing beyond the setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Allowance {
    /// No snapshot is due before so many bytes of writes. With `None` the setting alone decides.
    pub due_bytes: Option<u64>,
    /// The newest bytes of entries that are kept for a member which lacks them.
    pub absent_bytes: u64,
    /// The bytes of purged segments that may wait to be recycled, in addition to the usual two.
    pub spare_bytes: u64,
}

pub(super) struct Growth {
    /// The payload of the entries after the newest snapshot.
    written_bytes: u64,
    /// By how many bytes the snapshot has last grown for 100 bytes of writes. It is 100 until that is known.
    growth_percent: u64,
    /// The bytes that the log has taken between the last two snapshots. The next ones probably take as many, which may be
    /// far more than are due: entries have an overhead, and a node rests after a dump.
    cycle_bytes: u64,
    /// An operator has asked for the next snapshot, and expects it to free the disk.
    is_shrinking: bool,
    /// `None` until the first review after a snapshot.
    freed_at_us: Option<u64>,
    review_at_us: u64,
    limit_bytes: u64,
    allowance: Allowance,
}

impl Growth {
    pub fn new() -> Growth {
        Growth {
            written_bytes: 0,
            growth_percent: 100,
            cycle_bytes: 0,
            is_shrinking: false,
            freed_at_us: Some(0),
            review_at_us: 0,
            limit_bytes: 0,
            allowance: Allowance::default(),
        }
    }

    pub fn allowance(&self) -> Allowance {
        self.allowance
    }

    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// The bytes of writes at which the next snapshot is due.
    pub fn due_bytes(&self) -> u64 {
        self.allowance.due_bytes.unwrap_or(0).max(self.limit_bytes)
    }

    /// Whether the writes since the newest snapshot are worth another, or `None` if the setting alone decides.
    pub fn has_outgrown(&self) -> Option<bool> {
        self.allowance.due_bytes.map(|due_bytes| self.written_bytes >= due_bytes)
    }

    pub fn appended(&mut self, payload_bytes: u64) {
        self.written_bytes += payload_bytes;
    }

    /// There is a new snapshot, which is `grown_bytes` larger than the former one. The entries after it have `left_bytes`.
    /// The log has grown by `cycle_bytes` since the former one.
    pub fn adopted(&mut self, grown_bytes: u64, left_bytes: u64, cycle_bytes: u64) {
        self.cycle_bytes = if std::mem::take(&mut self.is_shrinking) { 0 } else { cycle_bytes };
        let covered_bytes = self.written_bytes.saturating_sub(left_bytes);
        if let Some(percent) = grown_bytes.saturating_mul(100).checked_div(covered_bytes) {
            self.growth_percent = percent.min(100);
        }
        (self.written_bytes, self.freed_at_us, self.review_at_us) = (left_bytes, None, 0);
    }

    /// Lets the pool keep nothing for the last cycle, nor for the one that the next snapshot ends.
    pub fn shrink(&mut self) {
        (self.cycle_bytes, self.is_shrinking, self.review_at_us) = (0, true, 0);
    }

    /// Whether the former snapshot may still take room on the disk.
    pub fn is_freeing(&self, now_us: u64) -> bool {
        self.freed_at_us.is_none_or(|freed_at_us| now_us < freed_at_us)
    }

    pub fn is_review_due(&self, now_us: u64) -> bool {
        now_us >= self.review_at_us
    }

    pub fn review(&mut self, view: &View) {
        let freeing_us = FREEING_US + view.snapshot_bytes / FREED_BYTES_PER_US;
        let freed_at_us = *self.freed_at_us.get_or_insert(view.now_us + freeing_us);
        (self.review_at_us, self.limit_bytes) = (view.now_us + REVIEW_US, view.limit_bytes);
        self.allowance = match view.may_grow {
            true => self.allow(view, view.is_replacing || view.now_us < freed_at_us),
            false => Allowance::default(),
        };
    }

    /// `has_two` is true while the disk may hold a second snapshot, whose room then need not be free.
    fn allow(&self, view: &View, has_two: bool) -> Allowance {
        let snapshot_bytes = view.snapshot_bytes;
        // The next dump is the snapshot plus the growth, so the writes must pay for both.
        let due_bytes = snapshot_bytes * 100 / (DUMPED_PERCENT - self.growth_percent).min(100);
        let margin_bytes = view.limit_bytes + EXTRA_SEGMENTS * view.segment_bytes;
        // Clients keep writing during a dump.
        let reserved_bytes = margin_bytes + snapshot_bytes / 4;
        // Whatever the dataset has done so far, all that was written may be new data.
        let dump_bytes = if has_two { 0 } else { snapshot_bytes + self.written_bytes };
        let has_room =
            |bytes: u64| view.free_bytes.is_none_or(|free| free >= reserved_bytes + dump_bytes + bytes);
        let unwritten_bytes = due_bytes.saturating_sub(self.written_bytes);
        let may_spare = has_room(margin_bytes + unwritten_bytes);
        let cycle_bytes = self.cycle_bytes.min(MAX_CYCLE_FACTOR * due_bytes.max(view.limit_bytes));
        let spare_bytes = due_bytes.saturating_sub(view.limit_bytes).max(cycle_bytes);
        Allowance {
            due_bytes: has_room(0).then_some(due_bytes),
            absent_bytes: if has_room(margin_bytes) { snapshot_bytes } else { 0 },
            spare_bytes: if may_spare { spare_bytes } else { 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;
    const GB: u64 = 1000 * MB;

    fn view(snapshot_bytes: u64, free_bytes: Option<u64>, now_us: u64) -> View {
        let (limit_bytes, segment_bytes) = (128 * MB, 64 << 20);
        View {
            may_grow: true,
            limit_bytes,
            segment_bytes,
            snapshot_bytes,
            free_bytes,
            is_replacing: false,
            now_us,
        }
    }

    /// A node whose dataset grows by `percent` of the writes, on a disk of `disk_bytes`. Each byte of writes takes two in
    /// its log, as with entries of 60 bytes. Returns the bytes of `dumps` dumps for 100 bytes of writes.
    fn dumped_percent(mut snapshot_bytes: u64, percent: u64, disk_bytes: u64, dumps: u64) -> u64 {
        const STEP_BYTES: u64 = 100 * MB;
        let (mut growth, mut now_us, mut written, mut dumped) = (Growth::new(), 0, 0, 0);
        for _ in 0..dumps {
            let free = |growth: &Growth| disk_bytes - snapshot_bytes - 2 * growth.written_bytes;
            loop {
                growth.appended(STEP_BYTES);
                (written, now_us) = (written + STEP_BYTES, now_us + 20_000_000);
                growth.review(&view(snapshot_bytes, Some(free(&growth)), now_us));
                if growth.has_outgrown() != Some(false) {
                    break;
                }
            }
            let grown_bytes = growth.written_bytes * percent / 100;
            assert!(snapshot_bytes + grown_bytes <= free(&growth), "the dump does not fit");
            snapshot_bytes += grown_bytes;
            dumped += snapshot_bytes;
            growth.adopted(grown_bytes, 0, 0);
        }
        dumped * 100 / written
    }

    #[test]
    fn dumps_write_about_as_much_as_clients_however_the_dataset_grows() {
        for (snapshot_bytes, dumps) in [(GB, 4), (50 * GB, 1), (50 * GB, 3)] {
            for percent in [0, 30, 60, 100] {
                let dumped = dumped_percent(snapshot_bytes, percent, u64::MAX, dumps);
                assert!(dumped <= DUMPED_PERCENT, "{dumped} % at {snapshot_bytes} bytes and {percent} %");
            }
        }
    }

    #[test]
    fn the_log_of_a_steady_dataset_is_as_long_as_its_snapshot() {
        let mut growth = Growth::new();
        growth.appended(11 * GB);
        growth.adopted(0, GB, 0);
        growth.review(&view(10 * GB, None, 0));
        assert_eq!((growth.written_bytes(), growth.due_bytes()), (GB, 10 * GB));
        growth.review(&View { may_grow: false, ..view(10 * GB, None, 0) });
        assert_eq!((growth.allowance(), growth.due_bytes()), (Allowance::default(), 128 * MB));
    }

    #[test]
    fn the_pool_may_keep_what_the_log_has_taken_between_two_snapshots() {
        let mut growth = Growth::new();
        let mut spare_after = |cycle_bytes, view: &View| {
            growth.adopted(0, 0, cycle_bytes);
            growth.review(view);
            growth.allowance().spare_bytes
        };
        let roomy = view(50 * MB, Some(10 * GB), 0);
        assert_eq!([400 * MB, 130 * MB].map(|bytes| spare_after(bytes, &roomy)), [400 * MB, 130 * MB]);
        assert_eq!(spare_after(400 * MB, &view(50 * MB, Some(GB / 2), 0)), 0, "room is short");
        assert_eq!(spare_after(400 * MB, &View { may_grow: false, ..roomy }), 0);
        assert_eq!(spare_after(5 * GB, &roomy), 512 * MB, "dumps have failed for long");
        growth.shrink();
        for expected in [0, 400 * MB] {
            growth.adopted(0, 0, 400 * MB);
            growth.review(&roomy);
            assert_eq!(growth.allowance().spare_bytes, expected);
        }
    }

    #[test]
    fn the_next_dump_always_fits() {
        assert!(dumped_percent(50 * GB, 0, 200 * GB, 5) < 200, "four snapshots of disk");
        dumped_percent(50 * GB, 0, 120 * GB, 5);
        dumped_percent(50 * GB, 100, 200 * GB, 2);
    }

    #[test]
    fn spare_segments_go_first_then_entries_for_the_absent_then_the_longer_log() {
        let mut growth = Growth::new();
        let mut granted = Vec::new();
        for free_bytes in (0..=500).rev().map(|tenths| tenths * GB / 10) {
            growth.review(&view(10 * GB, Some(free_bytes), 0));
            let Allowance { due_bytes, absent_bytes, spare_bytes } = growth.allowance();
            granted.push([spare_bytes > 0, absent_bytes > 0, due_bytes.is_some()].map(u8::from));
        }
        granted.dedup();
        assert_eq!(granted, [[1, 1, 1], [0, 1, 1], [0, 0, 1], [0, 0, 0]]);
    }

    #[test]
    fn a_second_snapshot_on_the_disk_is_no_reason_to_purge_or_to_dump() {
        let mut growth = Growth::new();
        let tight = |now_us| view(10 * GB, Some(5 * GB), now_us);
        growth.review(&View { is_replacing: true, ..tight(0) });
        assert_eq!(growth.allowance().absent_bytes, 10 * GB);
        growth.adopted(0, 0, 0);
        growth.review(&tight(1_000_000));
        assert_eq!((growth.allowance().absent_bytes, growth.has_outgrown()), (10 * GB, Some(false)));
        growth.review(&tight(60_000_000));
        assert_eq!(growth.allowance(), Allowance::default(), "the former one has not been freed");
    }
}
