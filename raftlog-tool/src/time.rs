//! The times of entries: taken from the leader's timestamps, read from the command line, and printed.

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use redisraft::log::record::RecordType;
use redisraft::log::ReadRecord;
use redisraft::node::timeline;

/// Follows the records of a log, and knows the second in which each write was logged.
#[derive(Default)]
pub struct Clock {
    /// The term and time of the last timestamp. The leader of another term may log none.
    last: Option<(u64, Timestamp)>,
}

impl Clock {
    pub fn time_of(&mut self, read: &ReadRecord) -> Option<Timestamp> {
        let header = &read.record.header;
        if read.record.record_type != RecordType::Normal {
            return None;
        }
        if let Some(timestamp) = timeline::Timestamp::decode(read.record.payload) {
            self.last = Timestamp::from_second((timestamp.time_ms / 1000) as i64)
                .ok()
                .map(|time| (header.term, time));
        } else if read.hole.is_some() && header.length as usize == timeline::Timestamp::BYTES {
            self.last = None;
        }
        self.last.filter(|(term, _)| *term == header.term).map(|(_, time)| time)
    }
}

/// Whether an entry holds the leader's clock instead of writes.
pub fn is_timestamp(payload: &[u8]) -> bool {
    timeline::Timestamp::decode(payload).is_some()
}

/// The time in this machine's zone, with its offset.
pub fn local(time: Timestamp) -> String {
    time.display_with_offset(TimeZone::system().to_offset(time)).to_string()
}

/// Reads a time of the command line.
pub fn parse(text: &str) -> Result<Timestamp, String> {
    parse_at(text.trim(), &Zoned::now())
}

fn parse_at(text: &str, now: &Zoned) -> Result<Timestamp, String> {
    let since_1970 =
        text.strip_prefix('@').and_then(|seconds| Timestamp::from_second(seconds.parse().ok()?).ok());
    let text = text.to_ascii_uppercase().replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    // `Time` alone would also read "1405", and ignore an offset.
    let is_clock = text.contains(':') && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b':');
    let today = text.parse::<Time>().ok().filter(|_| is_clock).map(|time| now.date().to_datetime(time));
    let time = match (since_1970.or(text.parse().ok()), today.or(text.parse::<DateTime>().ok())) {
        (Some(time), _) => time,
        (None, Some(civil)) if !text.contains('[') => now.time_zone().to_ambiguous_timestamp(civil).unambiguous().map_err(|_| {
            format!("clocks were changed at {civil} in this machine's time zone: add the offset, as in {civil}+01:00")
        })?,
        _ => return Err("write 2026-12-23T14:05, 2026-12-23T14:05:30+01:00, 14:05 for today, or @1798034700".into()),
    };
    match time.subsec_nanosecond() {
        0 => Ok(time),
        _ => Err("the log knows whole seconds: leave the fraction out".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_understood_or_refused() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let wanted: Timestamp = "2026-12-23T13:05Z".parse().unwrap();
        let now = wanted.to_zoned(zone);
        for text in [
            "2026-12-23T14:05",
            "2026-12-23 14:05:00",
            "2026-12-23t13:05z",
            "2026-12-23 13:05 UTC",
            "2026-12-23 08:05 -05:00",
            "14:05",
            "@1798031100",
        ] {
            assert_eq!(parse_at(text, &now), Ok(wanted), "{text}");
        }
        for text in [
            "",
            "1405",
            "14:05+03",
            "23.12.2026 14:05",
            "2026-02-30",
            "2026-10-25T02:30",
            "2026-12-23T14:05:00.5",
            "2026-12-23T14:05[Asia/Tokyo]",
        ] {
            assert!(parse_at(text, &now).is_err(), "{text}");
        }
    }
}
