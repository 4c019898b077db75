//! The times of entries: taken from the leader's timestamps, compared with a given time, and printed.

use std::ops::ControlFlow;
use std::sync::OnceLock;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use redisraft_model::records::timestamp;
use redisraft_restore::given_time::{GivenTime, zone};
use redisraft_storage::log::ReadRecord;
use redisraft_storage::log::record::RecordType;

use crate::failure::{Failure, despite_damage};
use crate::source::Source;

/// Follows the records of a log, and knows the second in which each write was logged.
#[derive(Default)]
pub struct Clock {
    /// The term and time of the last timestamp. The leader of another term may log none.
    last: Option<(u64, Timestamp)>,
}

impl Clock {
    /// The clock after a dump of this term, whose last write was in this second.
    pub fn after(term: u64, second: Option<i64>) -> Clock {
        Clock { last: second.and_then(|second| Some((term, Timestamp::from_second(second).ok()?))) }
    }

    pub fn time_of(&mut self, read: &ReadRecord) -> Option<Timestamp> {
        let header = &read.record.header;
        if read.record.record_type != RecordType::Normal {
            return None;
        }
        if let Some(timestamp) = timestamp::Timestamp::decode(read.record.payload) {
            self.last = Timestamp::from_second((timestamp.time_ms / 1000) as i64)
                .ok()
                .map(|time| (header.term, time));
        } else if read.hole.is_some() && header.length as usize == timestamp::Timestamp::BYTES {
            self.last = None;
        }
        self.last.filter(|(term, _)| *term == header.term).map(|(_, time)| time)
    }
}

/// Whether an entry holds the leader's clock instead of writes.
pub fn is_timestamp(payload: &[u8]) -> bool {
    timestamp::Timestamp::decode(payload).is_some()
}

/// Says on stderr how the value of `flag` was understood.
pub fn say(given: &GivenTime, flag: &str) {
    let (local, second) = (local(given.second), given.second);
    let rounded = if given.is_rounded { ", rounded down to the second" } else { "" };
    eprintln!("raftlog-tool: {flag} is {local} ({second}, @{}){rounded}", second.as_second());
}

/// The time in this machine's zone, with its offset.
pub fn local(time: Timestamp) -> String {
    static ZONE: OnceLock<TimeZone> = OnceLock::new();
    let zone = ZONE.get_or_init(|| {
        zone()
            .inspect_err(|reason| eprintln!("raftlog-tool: {reason}; times are shown in UTC"))
            .unwrap_or(TimeZone::UTC)
    });
    time.display_with_offset(zone.to_offset(time)).to_string()
}

/// An entry that has a time.
#[derive(Clone, Copy)]
pub struct Timed {
    pub index: u64,
    pub time: Timestamp,
}

/// The places at which the log's clock passes one time. A clock that is set back, or a new leader's clock that is
/// behind, makes it pass that time more than once.
#[derive(Default)]
pub struct Crossings {
    /// The first entry of each run of entries at or after that time.
    pub forward: Vec<Timed>,
    /// The entries before and after the first step back across that time.
    pub back: Option<[Timed; 2]>,
    /// The last entry before the first of `forward`, if its time is known.
    pub before: Option<Timed>,
    /// The last write before the first of `forward`, if it has no time. Purged entries may have been such writes.
    pub untimed: Option<u64>,
    pub last: Option<Timed>,
}

impl Crossings {
    /// Reads the whole log. Damage is an error only if it comes before `bound` is first reached.
    pub fn of(bound: Timestamp, source: &mut Source) -> Result<Crossings, Failure> {
        let untimed = Some(source.outline.first_index - 1).filter(|purged| *purged > 0);
        let mut crossings = Crossings { untimed, ..Crossings::default() };
        let read = source.read("searching", &mut |item| {
            if item.is_live() && item.read.record.record_type == RecordType::Normal {
                crossings.take(item.read.record.header.index, item.time, bound);
            }
            Ok(ControlFlow::Continue(()))
        });
        match crossings.forward.is_empty() {
            true => read?,
            false => despite_damage(read)?,
        }
        Ok(crossings)
    }

    fn take(&mut self, index: u64, time: Option<Timestamp>, bound: Timestamp) {
        let Some(entry) = time.map(|time| Timed { index, time }) else {
            if self.forward.is_empty() {
                self.untimed = Some(index);
            }
            return;
        };
        match (self.last.replace(entry).filter(|last| last.time >= bound), entry.time >= bound) {
            (None, true) => self.forward.push(entry),
            (Some(last), false) => self.back = self.back.or(Some([last, entry])),
            (None, false) if self.forward.is_empty() => (self.before, self.untimed) = (Some(entry), None),
            _ => {}
        }
    }

    /// Describes the first step back across the time.
    pub fn step_back(&self) -> Option<String> {
        let [from, to] = self.back?;
        let (index, from, to) = (to.index, local(from.time), local(to.time));
        Some(format!("the leader's clock went back from {from} to {to} at entry {index}"))
    }
}
