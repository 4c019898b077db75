//! Numbers with units, as people type them: `1.5s`, `1h30m`, `64mb`, `10Gi`.

use jiff::{Span, SpanRelativeTo};

/// What a number counts if it is written without a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// The number takes no unit.
    Count,
    Bytes,
    Milliseconds,
    Seconds,
    /// Seconds that must be written with a unit, because a wrong guess would destroy data.
    Period,
}

/// The cause of a refusal, unless the description of [`Unit::range`] says it all.
type Cause = Option<String>;

const BINARY: [(&str, u64); 3] = [("gb", 1 << 30), ("mb", 1 << 20), ("kb", 1 << 10)];
const TIMES_MS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

impl Unit {
    pub fn parse(self, text: &str) -> Result<u64, Cause> {
        if self == Unit::Period && is_digits(text.trim()) {
            return Err(Some("a number without a unit may mean days or seconds".into()));
        }
        if is_digits(text) {
            return text.parse().map_err(|_| None);
        }
        if self == Unit::Count {
            return Err(None);
        }
        let text = text.trim();
        let (number, unit) =
            text.split_at(text.find(|c| !matches!(c, '0'..='9' | '.' | ',')).unwrap_or(text.len()));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if text.contains(',') {
            Err(Some("a comma may stand for a decimal point or group digits".into()))
        } else if !is_digits(whole) || fraction.contains('.') {
            Err(None)
        } else if fraction.len() == 3 && whole.len() <= 3 && !whole.starts_with('0') {
            Err(Some("a point before three digits may also group them".into()))
        } else if unit.is_empty() && is_digits(number) {
            self.parse(number)
        } else if unit.is_empty() {
            Err(Some("a fraction needs a unit".into()))
        } else if self == Unit::Bytes {
            bytes(whole, fraction, unit.trim_start())
        } else {
            self.time(text)
        }
    }

    fn time(self, text: &str) -> Result<u64, Cause> {
        if text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M") {
            return Err(Some("M may be minutes or months".into()));
        }
        let span: Span = text.to_ascii_lowercase().parse().map_err(|_| None)?;
        let duration = span
            .to_duration(SpanRelativeTo::days_are_24_hours())
            .map_err(|_| Some("months and years differ in length".into()))?;
        let nanoseconds = u128::try_from(duration.as_nanos()).map_err(|_| None)?;
        let step = u128::from(self.step_ms()) * 1_000_000;
        match nanoseconds % step {
            0 => u64::try_from(nanoseconds / step).map_err(|_| None),
            // Rounding could give 0, which turns several settings off.
            _ => Err(Some(format!("only whole {} count", self.name()))),
        }
    }

    fn step_ms(self) -> u64 {
        if matches!(self, Unit::Seconds | Unit::Period) { 1000 } else { 1 }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Unit::Count => "times",
            Unit::Bytes => "bytes",
            Unit::Milliseconds => "milliseconds",
            Unit::Seconds | Unit::Period => "seconds",
        }
    }

    /// Describes the allowed values.
    pub(super) fn range(self, min: u64, max: u64) -> String {
        match self {
            Unit::Count => format!("a number from {min} to {max}"),
            Unit::Bytes => format!("a number of bytes from {min} to {max}, units as in 64mb, 1.5gb or 10Gi"),
            Unit::Milliseconds | Unit::Seconds => {
                let [min, max] = [min, max].map(|time| in_largest(time * self.step_ms(), &TIMES_MS));
                format!(
                    "a time from {min} to {max}, with the units ms, s, m, h and d, or a number of {}",
                    self.name()
                )
            }
            Unit::Period => {
                format!(
                    "a time from {} to {}, with the units s, m, h and d",
                    self.shown(min),
                    self.shown(max)
                )
            }
        }
    }

    /// The number as `CONFIG GET` shows it. [`Unit::parse`] takes that.
    pub fn shown(self, number: u64) -> String {
        match self {
            Unit::Period => in_largest(number * self.step_ms(), &TIMES_MS),
            _ => number.to_string(),
        }
    }

    /// The number as `CONFIG REWRITE` writes the server's own numbers of this kind.
    pub fn rewritten(self, number: u64) -> String {
        match self {
            Unit::Bytes => in_largest(number, &BINARY),
            _ => self.shown(number),
        }
    }
}

/// Writes `number` in the first of `units` that divides it.
fn in_largest(number: u64, units: &[(&str, u64)]) -> String {
    let unit = units.iter().find(|(_, size)| number > 0 && number.is_multiple_of(*size));
    unit.map_or(number.to_string(), |(name, size)| format!("{}{name}", number / size))
}

/// `u64::from_str` would also take a leading plus sign.
fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// As in Redis, `k` is 1000 and `kb` 1024. `Ki` and `KiB` are 1024 too. A part of a byte is dropped.
fn bytes(whole: &str, fraction: &str, unit: &str) -> Result<u64, Cause> {
    let unit = unit.to_ascii_lowercase();
    let power = ["k", "m", "g", "t"]
        .into_iter()
        .zip(1..)
        .find_map(|(prefix, power)| Some((unit.strip_prefix(prefix)?, power)));
    let factor = match power {
        Some(("", power)) => 1000u128.pow(power),
        Some(("b" | "i" | "ib", power)) => 1024u128.pow(power),
        None if unit == "b" && fraction.is_empty() => 1,
        _ => return Err(None),
    };
    let digits: u64 = format!("{whole}{fraction}").parse().map_err(|_| None)?;
    let scale =
        u32::try_from(fraction.len()).ok().and_then(|places| 10u128.checked_pow(places)).ok_or(None)?;
    match u128::from(digits) * factor / scale {
        0 if digits > 0 => Err(Some("that is less than a byte".into())),
        bytes => u64::try_from(bytes).map_err(|_| None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_the_unit_of_their_setting() {
        for (text, ms) in [
            ("120", 120),
            (" 120 ", 120),
            ("0s", 0),
            ("1000ms", 1000),
            ("1s", 1000),
            ("1 S", 1000),
            ("1.5s", 1500),
            ("0.250s", 250),
            ("2m", 120_000),
            ("2 Minutes", 120_000),
            ("1h30m", 5_400_000),
            ("1h 30min", 5_400_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(Unit::Milliseconds.parse(text), Ok(ms), "{text}");
        }
        for (text, seconds) in [("120", 120), ("1h", 3600), ("2000ms", 2), ("1w", 604_800)] {
            assert_eq!(Unit::Seconds.parse(text), Ok(seconds), "{text}");
        }
    }

    #[test]
    fn sizes_have_the_units_of_redis_and_of_kubernetes() {
        for (text, bytes) in [
            ("4096", 4096),
            ("4096b", 4096),
            ("5k", 5000),
            ("5kb", 5120),
            ("1m", 1_000_000),
            ("64 MB", 64 << 20),
            ("1.5gb", 3 << 29),
            ("0.1gb", 107_374_182),
            ("10G", 10_000_000_000),
            ("10Gi", 10 << 30),
            ("10GiB", 10 << 30),
            ("1tb", 1 << 40),
        ] {
            assert_eq!(Unit::Bytes.parse(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn what_has_two_meanings_is_refused_with_the_cause() {
        for (unit, text, cause) in [
            (Unit::Milliseconds, "1,000ms", "a comma"),
            (Unit::Milliseconds, "1.000ms", "may also group"),
            (Unit::Milliseconds, "1.5", "needs a unit"),
            (Unit::Milliseconds, "1.5ms", "whole milliseconds"),
            (Unit::Seconds, "500ms", "whole seconds"),
            (Unit::Seconds, "1M", "minutes or months"),
            (Unit::Seconds, "1 month", "differ in length"),
            (Unit::Bytes, "1,5gb", "a comma"),
            (Unit::Bytes, "1.024mb", "may also group"),
            (Unit::Bytes, "0.0001k", "less than a byte"),
        ] {
            assert!(
                unit.parse(text).is_err_and(|said| said.is_some_and(|said| said.contains(cause))),
                "{text}"
            );
        }
    }

    #[test]
    fn what_is_no_such_number_is_refused() {
        for text in
            ["", "mb", "s", "-1", "+1", "-1s", "1s ago", "1e3", "0x40", "1.2.3k", "1 000", "99999999999999gb"]
        {
            for unit in [Unit::Count, Unit::Bytes, Unit::Milliseconds, Unit::Seconds] {
                assert!(unit.parse(text).is_err(), "{text} as {unit:?}");
            }
        }
        assert!(Unit::Bytes.parse("1s").is_err() && Unit::Seconds.parse("1mb").is_err());
        assert!(Unit::Count.parse("1k").is_err());
    }
}
