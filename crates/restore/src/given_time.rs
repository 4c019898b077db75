//! Reads a time in the forms that logs and people use, for `RAFT.RESTORE` and `raftlog-tool`.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{Span, Timestamp, ZonedDateTime};

const FORMS: &str = "write 2026-12-23T14:05, 2026-12-23T14:05:30+01:00, '23 Dec 2026 14:05:30.123', 14:05 for today, \
                     'yesterday 14:05', '10 minutes ago', or @1798034700";

/// The formats of Redis and Valkey, of `date` and RFC 2822 without weekday and zone, and of web servers.
const WITH_YEAR: [&str; 6] = [
    "%d %b %Y %H:%M:%S%.f",
    "%d %b %Y %H:%M",
    "%b %d %H:%M:%S %Y",
    "%d %b %H:%M:%S %Y",
    "%d/%b/%Y:%H:%M:%S",
    "%Y/%m/%d %H:%M:%S%.f",
];
/// The formats of syslog and the journal, and of old servers.
const WITHOUT_YEAR: [&str; 3] = ["%b %d %H:%M:%S%.f", "%b %d %H:%M", "%d %b %H:%M:%S%.f"];

/// A time, rounded down to the second, as the log knows no fractions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GivenTime {
    pub second: Timestamp,
    pub is_rounded: bool,
}

impl GivenTime {
    pub fn parse(text: &str) -> Result<GivenTime, String> {
        /// Leaves room for a whole line of a server's log.
        const MAX_BYTES: usize = 4096;
        if text.len() > MAX_BYTES {
            return Err(format!("{} bytes are too many for a time", text.len()));
        }
        Here { now: Timestamp::now(), zone: zone() }.parse(text)
    }
}

/// This machine's time zone. Without `TZ` and `/etc/localtime` it is UTC, as for other programs.
pub fn zone() -> Result<TimeZone, String> {
    TimeZone::try_system().or_else(|_| match std::env::var_os("TZ") {
        Some(name) => Err(format!(
            "TZ is {name:?}, which is no time zone known here (such as Europe/Berlin, from tzdata)"
        )),
        None => Ok(TimeZone::UTC),
    })
}

/// The clock and the time zone of this machine. An unknown zone is an error only for a time that needs it.
struct Here {
    now: Timestamp,
    zone: Result<TimeZone, String>,
}

impl Here {
    fn parse(&self, text: &str) -> Result<GivenTime, String> {
        let words = without_log_line(text.split_whitespace().collect());
        let text = words.join(" ");
        let time = match unix(&text).or_else(|| self.relative(&text)) {
            Some(time) => time?,
            None => self.absolute(&words)?,
        };
        let seconds = time.as_second() - i64::from(time.subsec_nanosecond() < 0);
        let second = Timestamp::from_second(seconds).map_err(|error| error.to_string())?;
        Ok(GivenTime { second, is_rounded: second != time })
    }

    fn zone(&self) -> Result<TimeZone, String> {
        self.zone.clone().map_err(|reason| format!("{reason}: correct it, or give the time with an offset"))
    }

    /// `now`, `10 minutes ago`, `an hour ago`, `-1h30m`.
    fn relative(&self, text: &str) -> Option<Result<Timestamp, String>> {
        if text.eq_ignore_ascii_case("now") {
            return Some(Ok(self.now));
        }
        let lower = text.to_ascii_lowercase();
        let one = ["a ", "an "].iter().find_map(|article| lower.strip_prefix(article));
        let span: Span = one.map_or(lower.clone(), |rest| format!("1 {rest}")).parse().ok()?;
        // jiff also reads 14:05:30 as a duration.
        if text.contains(':') {
            return None;
        }
        if span.is_positive() {
            return Some(Err(format!("that is a duration: write '{} ago'", text.trim_start_matches('+'))));
        }
        if let Err(reason) = check_duration(text) {
            return Some(Err(reason.into()));
        }
        // Days and longer units are those of the calendar, and need the zone.
        let earlier = self.now.checked_add(span).or_else(|_| {
            let earlier = self.now.to_zoned_datetime(self.zone()?).checked_add(span);
            earlier.map(|earlier| earlier.timestamp()).map_err(|error| error.to_string())
        });
        Some(earlier)
    }

    fn absolute(&self, words: &[&str]) -> Result<Timestamp, String> {
        let text = words.join(" ");
        let iso = text.to_ascii_uppercase().replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
        check_dashes(&text)?;
        Pieces::parse(&iso)
            .ok()
            .and_then(|pieces| pieces.to_numeric_offset())
            .map_or(Ok(()), check_offset)?;
        if let Ok(time) =
            iso.parse().or_else(|_| text.parse::<ZonedDateTime>().map(|zoned| zoned.timestamp()))
        {
            return Ok(time);
        }
        let mut words = words.to_vec();
        let weekday =
            words.first().and_then(|word| strtime::parse("%a", word.trim_end_matches(',')).ok()?.weekday());
        words.drain(..usize::from(weekday.is_some()));
        // A zone follows the time of day.
        let place = words.iter().position(|word| word.contains(':')).map(|clock| clock + 1);
        let is_zone = |word: &&str| !word.starts_with(|first: char| first.is_ascii_digit());
        let name =
            place.filter(|place| words.get(*place).is_some_and(is_zone)).map(|place| words.remove(place));
        if name.is_some_and(|name| ["am", "pm"].iter().any(|half| name.eq_ignore_ascii_case(half))) {
            return Err("write the hour from 00 to 23".into());
        }
        let (zone, abbreviation) = match name.and_then(named_zone) {
            Some(zone) => (zone.to_fixed_offset().map_or(Ok(()), check_offset).map(|()| zone)?, None),
            None => (self.zone()?, name),
        };
        let civil = civil(&words, self.now.to_zoned_datetime(zone.clone()).date())?;
        if weekday.is_some_and(|weekday| weekday != civil.weekday()) {
            return Err(format!("{} is a {:?}", civil.date(), civil.weekday()));
        }
        in_zone(civil, &zone, abbreviation)
    }
}

/// Refuses the durations that have two meanings. jiff reads `1,000s` as one second.
fn check_duration(text: &str) -> Result<(), &'static str> {
    let may_be_grouped = |number: &str| {
        let parts = number.split_once(['.', ',']);
        parts.is_some_and(|(whole, rest)| whole.len() <= 3 && !whole.starts_with('0') && rest.len() == 3)
    };
    let is_iso = text.starts_with("-P") || text.starts_with("-p");
    if is_iso {
        Ok(())
    } else if text.split(|it| !matches!(it, '0'..='9' | '.' | ',')).any(may_be_grouped) {
        Err(
            "a comma or point before three digits may be a decimal point or group them: write the digits alone",
        )
    } else if text.split(|it: char| !it.is_alphabetic()).any(|unit| unit == "M") {
        Err("M may be minutes or months: write the word")
    } else {
        Ok(())
    }
}

/// Names of files write 14:05 as `14-05`. In ISO 8601 that is 14:00 at the offset -05.
fn check_dashes(text: &str) -> Result<(), String> {
    let shape: String = text.chars().map(|it| if it.is_ascii_digit() { '0' } else { it }).collect();
    let day = ["0000-00-00", "00000000"].iter().find(|day| shape.starts_with(**day)).map(|day| day.len());
    let rest =
        day.and_then(|day| shape[day..].strip_prefix(['T', 't', ' ', '_', '-'])?.strip_prefix("00-00"));
    let Some(day) = day.filter(|_| rest.is_some_and(|rest| !rest.starts_with(['0', ':']))) else {
        return Ok(());
    };
    let (hour, number) = (&text[day + 1..][..2], &text[day + 4..][..2]);
    Err(format!(
        "after the hour, -{number} may be minutes or an offset: write {hour}:{number} for minutes, or {hour}:00-{number}:00 for \
         an offset"
    ))
}

/// A number that no zone has as its offset is something else, such as seconds or the end of a period.
fn check_offset(offset: Offset) -> Result<(), String> {
    let seconds = offset.seconds();
    match (-12 * 3600..=14 * 3600).contains(&seconds) && seconds % (15 * 60) == 0 {
        true => Ok(()),
        false => Err(format!(
            "no time zone has the offset {offset}: write one time, such as 2026-12-23T14:05:30+01:00"
        )),
    }
}

/// Keeps only the time of a line that was pasted from a server's log: `1234:M 23 Dec 2026 14:05:30.123 * Ready`.
fn without_log_line(mut words: Vec<&str>) -> Vec<&str> {
    let is_role = |role: &str| ["M", "S", "C", "X"].contains(&role);
    if words.first().and_then(|word| word.split_once(':')).is_some_and(|(_, role)| is_role(role)) {
        words.remove(0);
        let level = words.iter().position(|word| [".", "-", "*", "#"].contains(word));
        words.truncate(level.unwrap_or(words.len()));
    }
    words
}

/// Seconds or milliseconds since 1970. Without `@` they have 10 or 13 digits, since 20261223 is a date.
fn unix(text: &str) -> Option<Result<Timestamp, String>> {
    let number = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let value: i64 = whole.parse().ok().filter(|_| is_number(fraction))?;
    let is_bare = number == text;
    let is_hour = || whole.starts_with("20") && whole[..8].parse::<Date>().is_ok() && &whole[8..] < "24";
    let time = match whole.len() {
        _ if is_bare && !is_number(whole) => return None,
        13 => Timestamp::from_millisecond(value),
        8 if is_bare => return None,
        10 if is_bare && is_hour() => {
            return Some(Err(format!(
                "that may be a date with an hour, or seconds since 1970: write @{text} for those"
            )));
        }
        11.. if is_bare => {
            return Some(Err(format!("that number is neither seconds nor milliseconds since 1970: {FORMS}")));
        }
        length if is_bare && length != 10 => {
            return Some(Err(format!(
                "that number has no unit: write @{text} for seconds since 1970, or {FORMS}"
            )));
        }
        // Only the presence of a fraction matters.
        _ => Timestamp::new(value, i32::from(fraction.bytes().any(|digit| digit != b'0'))),
    };
    Some(time.map_err(|_| "that is neither seconds nor milliseconds since 1970".into()))
}

/// `UTC`, `+0100`, `Europe/Berlin`.
fn named_zone(name: &str) -> Option<TimeZone> {
    let is_utc = ["utc", "gmt", "z"].iter().any(|utc| name.eq_ignore_ascii_case(utc));
    let place = || TimeZone::get(name).ok().filter(|_| name.contains('/'));
    is_utc.then_some(TimeZone::UTC).or_else(|| offset(name)).or_else(place)
}

fn offset(word: &str) -> Option<TimeZone> {
    let parsed = ["%z", "%:z"].iter().find_map(|format| strtime::parse(format, word).ok());
    parsed?.offset().map(TimeZone::fixed)
}

fn civil(words: &[&str], today: Date) -> Result<DateTime, String> {
    // `Time` alone would also read "1405", and ignore an offset.
    let clock = |word: &str| {
        let is_plain =
            word.contains(':') && word.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte));
        word.parse::<Time>().or_else(|_| format!("0{word}").parse()).ok().filter(|_| is_plain)
    };
    let is = |word: &str, wanted| word.eq_ignore_ascii_case(wanted);
    let text = words.join(" ");
    let found = match *words {
        [day] if is(day, "today") || is(day, "yesterday") => {
            return Err(format!("that is a whole day: add the time, as in '{day} 00:00'"));
        }
        [day, time] if is(day, "yesterday") => today.yesterday().ok().zip(clock(time)),
        [day, time] if is(day, "today") => Some(today).zip(clock(time)),
        [time] => Some(today).zip(clock(time)),
        _ => None,
    };
    // The year is the last one in which that day has begun.
    let without_year = |format| {
        let in_year = |year| DateTime::strptime(format!("%Y {format}"), format!("{year} {text}")).ok();
        in_year(today.year()).filter(|civil| civil.date() <= today).or_else(|| in_year(today.year() - 1))
    };
    // `DateTime` would ignore an offset or a zone after the time, and `%Y` reads the year 26.
    let iso =
        text.parse::<DateTime>().ok().filter(|_| !text.contains('[') && text.parse::<Timestamp>().is_err());
    let with_year = |format| DateTime::strptime(format, &text).ok().filter(|civil| civil.year() >= 1970);
    let civil = found.map(|(date, time)| date.to_datetime(time)).or(iso);
    let civil = civil.or_else(|| WITH_YEAR.iter().find_map(with_year));
    civil.or_else(|| WITHOUT_YEAR.iter().find_map(without_year)).ok_or_else(|| {
        let parts: Vec<&str> = words.first().map_or(Vec::new(), |word| word.split(['/', '.', '-']).collect());
        match parts[..] {
            [first, _, _] if first.len() <= 2 => {
                "the order of day and month is not certain: write 2026-12-23 14:05".into()
            }
            _ => format!("that is no time, or no day of the calendar: {FORMS}"),
        }
    })
}

/// An `abbreviation` such as CST names several zones, so it counts only as that of `zone` at that time.
fn in_zone(civil: DateTime, zone: &TimeZone, abbreviation: Option<&str>) -> Result<Timestamp, String> {
    let ambiguous = zone.to_ambiguous_timestamp(civil);
    match (ambiguous.offset(), abbreviation) {
        (AmbiguousOffset::Gap { .. }, _) => Err(format!(
            "clocks were changed, and skipped {civil} in that time zone: add the offset that you mean"
        )),
        (_, Some(name)) => {
            let mut times = [ambiguous.earlier(), ambiguous.later()].into_iter().flatten();
            times.find(|time| zone.to_offset_info(*time).abbreviation().eq_ignore_ascii_case(name)).ok_or_else(|| {
                format!("{name} is not this machine's time zone at {civil}, and may name several: write an offset such as +01:00, or a place such as Europe/Berlin")
            })
        }
        (AmbiguousOffset::Fold { before, after }, None) => Err(format!(
            "clocks were changed, and {civil} came twice in that time zone: add the offset, {before} or {after}"
        )),
        (AmbiguousOffset::Unambiguous { .. }, None) => {
            ambiguous.unambiguous().map_err(|error| error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_consensus::random::split_mix;

    const SAME_SECOND: &[&str] = &[
        "2026-12-23T14:05",
        " 2026-12-23  14:05:00 ",
        "2026-12-23t13:05z",
        "2026-12-23 13:05 UTC",
        "2026-12-23 08:05 -05:00",
        "2026-12-23T14:05:00.999+01:00",
        "2026-12-23 14:05:00,5",
        "20261223T140500",
        "14:05",
        "14:05:00",
        "13:05 UTC",
        "today 14:05",
        "@1798031100",
        "@1798031100.25",
        "1798031100",
        "1798031100.107412",
        "1798031100123",
        "@1798031100123",
        "23 Dec 2026 14:05:00.123",
        "23 dec 2026 14:05",
        "23 Dec 2026 13:05:00.123 UTC",
        "23 Dec 14:05:00.123",
        "4711:M 23 Dec 2026 14:05:00.123 * Ready to accept connections",
        "4711:S 2026-12-23T14:05:00.123+01:00 # Connection lost",
        "4711:M 1798031100123 * Ready",
        "Dec 23 14:05:00",
        "Wed Dec 23 14:05:00 CET 2026",
        "Wed 2026-12-23 14:05:00 CET",
        "Wed, 23 Dec 2026 13:05:00 GMT",
        "Wed, 23 Dec 2026 08:05:00 -0500",
        "23/Dec/2026:15:05:00 +0200",
        "2026/12/23 14:05:00",
        "1 hour ago",
        "an hour ago",
        "60 minutes ago",
        "59m60s ago",
        "-1h",
        "-PT60M",
        "An Hour Ago",
        "2026-12-23T08:05-05",
        "2026-12-24T01:50+12:45",
    ];

    fn here() -> Here {
        let zone = Ok(TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap());
        Here { now: "2026-12-23T14:05:00.5Z".parse().unwrap(), zone }
    }

    fn second(here: &Here, text: &str) -> String {
        here.parse(text).map_or_else(|reason| reason, |given| given.second.to_string())
    }

    #[test]
    fn the_forms_of_logs_and_people_are_understood() {
        for text in SAME_SECOND {
            assert_eq!(second(&here(), text), "2026-12-23T13:05:00Z", "{text}");
        }
        for (text, wanted) in [
            ("now", "2026-12-23T14:05:00Z"),
            ("20261223", "2026-12-22T23:00:00Z"),
            ("yesterday 14:05", "2026-12-22T13:05:00Z"),
            ("9:05", "2026-12-23T08:05:00Z"),
            ("2 days ago", "2026-12-21T14:05:00Z"),
            ("Dec 31 23:00:00", "2025-12-31T22:00:00Z"),
            ("Dec  3 01:00:00", "2026-12-03T00:00:00Z"),
            ("2026-10-25 02:30 CEST", "2026-10-25T00:30:00Z"),
            ("2026-10-25 02:30 CET", "2026-10-25T01:30:00Z"),
            ("2026-12-23T14-05:00", "2026-12-23T19:00:00Z"),
            ("2026-12-23T14-0500", "2026-12-23T19:00:00Z"),
            ("2026-12-23 14 -05", "2026-12-23T19:00:00Z"),
            ("2026-12-23T14+01", "2026-12-23T13:00:00Z"),
            ("1,5 hours ago", "2026-12-23T12:35:00Z"),
            ("@100", "1970-01-01T00:01:40Z"),
        ] {
            assert_eq!(second(&here(), text), wanted, "{text}");
        }
    }

    #[test]
    fn what_is_ambiguous_is_refused_with_the_cause() {
        for (text, cause) in [
            ("", "that is no time"),
            ("1405", "no unit"),
            ("2026122314", "a date with an hour"),
            ("202612231405", "neither seconds nor"),
            ("2026-12-23T14-05", "write 14:05 for minutes, or 14:00-05:00"),
            ("20261223 14-05", "minutes or an offset"),
            ("2026-12-23_14-05-30", "minutes or an offset"),
            ("2026-12-23T14-0512", "no time zone has the offset -05:12"),
            ("2026-12-23T14:05-20", "no time zone has the offset -20"),
            ("2026-12-23 14:05-15:00", "no time zone has the offset -15"),
            ("23 Dec 2026 14:05 -1500", "no time zone has the offset -15"),
            ("1,000 seconds ago", "or group them"),
            ("1M ago", "minutes or months"),
            ("14:05+03", "that is no time"),
            ("11/12/2026 14:05", "order of day and month"),
            ("11/12/26 14:05:00", "order of day and month"),
            ("2026-02-30", "no day of the calendar"),
            ("2026-10-25T02:30", "came twice"),
            ("2026-03-29T02:30", "skipped"),
            ("23 Dec 2026 14:05:00 CST", "may name several"),
            ("2026-12-23 14:05 CEST", "may name several"),
            ("2026-12-23T14:05[Nowhere/Town]", "that is no time"),
            ("02:05 pm", "from 00 to 23"),
            ("Thu Dec 23 14:05:00 CET 2026", "is a Wednesday"),
            ("10 minutes", "'10 minutes ago'"),
            ("yesterday", "a whole day"),
            ("@99999999999999999", "neither seconds"),
        ] {
            let reason = here().parse(text).expect_err(text);
            assert!(reason.contains(cause), "{text}: {reason}");
        }
    }

    #[test]
    fn an_unknown_zone_refuses_only_the_times_that_need_it() {
        let here = Here { zone: Err("unknown".into()), ..here() };
        for text in ["2026-12-23T13:05Z", "1 hour ago", "@1798031100", "23 Dec 2026 13:05 UTC"] {
            assert_eq!(second(&here, text), "2026-12-23T13:05:00Z", "{text}");
        }
        for text in ["2026-12-23T14:05", "14:05", "1 day ago", "23 Dec 2026 14:05"] {
            assert!(second(&here, text).starts_with("unknown"), "{text}");
        }
    }

    #[test]
    fn spliced_times_are_whole_seconds_or_refused() {
        let (here, mut random) = (here(), 1);
        let mut below = |bound: usize| split_mix(&mut random) as usize % bound;
        for _ in 0..20_000 {
            let [head, tail] = [(); 2].map(|()| SAME_SECOND[below(SAME_SECOND.len())]);
            let middle = ["", " ", "é", "-", "9", ".", "@"][below(7)];
            let text = [&head[..below(head.len() + 1)], middle, &tail[below(tail.len() + 1)..]].concat();
            assert!(here.parse(&text).map_or(true, |given| given.second.subsec_nanosecond() == 0), "{text}");
        }
    }
}
