//! Decides when a group's leader takes a restore point automatically: after each round of its members' backups, and
//! each minute.
//!
//! Every group's leader takes the first kind, unless such a point is already newer than that group's backups. So one
//! point of each backup interval comes after the dumps of all groups, and stays as long as they do.
//!
//! The *periodic* points bound the writes that a disaster costs. The first group takes them. Each further group waits a
//! little longer, and so takes one only if the groups before it do not. A group's *rank* is its position by name.

use super::step::savers;
use redisraft_model::records::restore_point::PointName;
use redisraft_model::status::Status;

const FIRST_PAUSE_US: u64 = 5_000_000;
/// The time between two periodic points. The rest of the minute is left for taking and saving the point.
const PERIOD_US: u64 = 55_000_000;
/// Each group waits this much longer than the group before it, which is enough to see that group's point.
const TURN_US: u64 = 10_000_000;

/// The schedule of one leadership. A new leader starts with a new schedule.
#[derive(Default)]
pub(super) struct Schedule {
    /// The time of the newest backup that needs no further point. The time in a point's name cannot replace this field,
    /// because that time may come from another node's clock.
    served: u64,
    failures: u32,
    rests_until_us: u64,
    /// The newest point that this leader has seen, and when the period after that point ends.
    period: Option<(Option<PointName>, u64)>,
}

impl Schedule {
    /// Returns the time of the newest backup if a point is due. A point is due when each member has taken a backup
    /// since the last point, or when there is a new backup and some member has no point yet.
    pub fn due(&mut self, status: &Status, now_us: u64) -> Option<u64> {
        let savers = savers(status).ok()?;
        let times = || savers.iter().map(|metadata| metadata.last_time);
        let (oldest, newest) = (times().min()?, times().max()?);
        let mut points = savers.iter().flat_map(|metadata| &metadata.points);
        if points.any(|point| !point.is_periodic() && point.time > newest as i64) {
            self.served = newest;
        }
        let lacks_point = savers.iter().any(|metadata| metadata.points.is_empty());
        // After a clock was set back, the newest backup can be older than `served`.
        let is_due = oldest > self.served || newest < self.served || lacks_point && newest > self.served;
        (is_due && now_us >= self.rests_until_us).then_some(newest)
    }

    /// Whether a periodic point is due.
    pub fn is_period_over(&mut self, status: &Status, rank: u64, now_us: u64) -> bool {
        let Ok(savers) = savers(status) else { return false };
        let newest = savers.iter().filter_map(|metadata| metadata.newest_point()).max();
        let ends_us = match self.period {
            Some((seen, ends_us)) if newest <= seen => ends_us,
            Some(_) => self.period.insert((newest, now_us + PERIOD_US)).1,
            // Only a new leader compares clocks, so that frequent elections do not keep points from being taken.
            None => {
                let age_secs = newest.map_or(u64::MAX, |point| point.age_secs(status.wall_clock_secs()));
                let left_us = PERIOD_US.saturating_sub(age_secs.saturating_mul(1_000_000));
                self.period.insert((newest, now_us + left_us)).1
            }
        };
        now_us >= (ends_us + rank * TURN_US).max(self.rests_until_us)
    }

    /// This leader has taken `point`, beginning at `began_us`. `backup` is what [`Schedule::due`] has returned.
    pub fn succeeded(&mut self, point: PointName, backup: Option<u64>, began_us: u64) {
        let newest = self.period.and_then(|(seen, _)| seen).max(Some(point));
        let (served, period) = (backup.unwrap_or(self.served), Some((newest, began_us + PERIOD_US)));
        *self = Schedule { served, period, ..Schedule::default() };
    }

    /// Each failure doubles the pause, because the failed attempts may have delayed clients. The first group still
    /// tries once in each period.
    pub fn failed(&mut self, rank: u64, now_us: u64) {
        let pause_us = FIRST_PAUSE_US.saturating_mul(2u64.saturating_pow(self.failures));
        (self.failures, self.rests_until_us) =
            (self.failures + 1, now_us + pause_us.min(PERIOD_US * (rank + 1)));
    }
}
