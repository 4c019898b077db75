//! The form of [`Timings`] in a node's metadata: one line `timing=KIND WORD ..` for each part.

use redisraft_model::status::timings::{
    MAX_PAUSES, MAX_ROUND_TRIPS, Pause, Timing, Timings, Work, is_command_name,
};
use std::str::Split;

const UNKNOWN: &str = "-";

/// Each line begins with a line break.
pub(super) fn to_lines(timings: &Timings) -> String {
    let line = |kind: &str, Timing { now_us, mean_us, worst_us, worst_age_secs }| {
        let now_us = now_us.map_or(UNKNOWN.into(), |now_us| now_us.to_string());
        format!("\ntiming={kind} {now_us} {mean_us} {worst_us} {worst_age_secs}")
    };
    let mut text = format!("\ntiming=threshold {}", timings.threshold_us);
    text.extend(timings.named().into_iter().filter_map(|(kind, timing)| Some(line(kind, timing?))));
    text.extend(timings.throttle.map(|timing| line("throttle", timing)));
    if timings.resent_percent > 0 {
        text += &format!("\ntiming=resent {}", timings.resent_percent);
    }
    text.extend(timings.round_trips.iter().map(|(id, timing)| line(&format!("round_trip {id}"), *timing)));
    for Pause { work, longest_us, age_secs, recent_secs } in &timings.pauses {
        let work = match work {
            Work::Fork => "fork".into(),
            Work::Command(name) => format!("command {name}"),
            Work::Unknown => UNKNOWN.into(),
        };
        text += &format!("\ntiming=pause {longest_us} {age_secs} {recent_secs} {work}");
    }
    text
}

/// Adds the value of one line. Ignores an unknown kind, further words, and items beyond the bounds. Returns `None` if the
/// value is malformed.
pub(super) fn parse_into(timings: &mut Timings, value: &str) -> Option<()> {
    let words = &mut value.split(' ');
    match words.next()? {
        "threshold" => timings.threshold_us = number(words)?,
        "write" => timings.write = Some(timing(words)?),
        "commit" => timings.commit = Some(timing(words)?),
        "disk" => timings.disk = Some(timing(words)?),
        "turn" => timings.turn = Some(timing(words)?),
        "fork" => timings.fork = Some(timing(words)?),
        "cpu" => timings.cpu = Some(timing(words)?),
        "throttle" => timings.throttle = Some(timing(words)?),
        "resent" => timings.resent_percent = number(words)?,
        "round_trip" if timings.round_trips.len() < MAX_ROUND_TRIPS => {
            timings.round_trips.push((number(words)?, timing(words)?))
        }
        "pause" if timings.pauses.len() < MAX_PAUSES => timings.pauses.push(Pause {
            longest_us: number(words)?,
            age_secs: number(words)?,
            recent_secs: number(words)?,
            work: work(words)?,
        }),
        _ => {}
    }
    Some(())
}

fn number(words: &mut Split<char>) -> Option<u64> {
    words.next()?.parse().ok()
}

fn timing(words: &mut Split<char>) -> Option<Timing> {
    let now_us = match words.next()? {
        UNKNOWN => None,
        word => Some(word.parse().ok()?),
    };
    Some(Timing { now_us, mean_us: number(words)?, worst_us: number(words)?, worst_age_secs: number(words)? })
}

fn work(words: &mut Split<char>) -> Option<Work> {
    Some(match words.next()? {
        "fork" => Work::Fork,
        "command" => Work::Command(words.next().filter(|name| is_command_name(name))?.into()),
        _ => Work::Unknown,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::NodeMetadata;

    #[test]
    fn timings_survive_encoding_within_their_bounds() {
        let timing = |mean_us| Timing { now_us: Some(9), mean_us, worst_us: u64::MAX, worst_age_secs: 7 };
        let works = [Work::Fork, Work::Command("JSON.GET".into()), Work::Unknown];
        let timings = Timings {
            threshold_us: 20_000,
            write: Some(timing(1)),
            commit: Some(timing(2)),
            disk: Some(timing(3)),
            turn: Some(timing(4)),
            fork: Some(Timing::default()),
            cpu: Some(timing(6)),
            throttle: Some(timing(7)),
            resent_percent: 30,
            round_trips: vec![(2, timing(5))],
            pauses: works.map(|work| Pause { work, longest_us: 8, age_secs: 6, recent_secs: 1 }).into(),
        };
        let read = |lines: &str| NodeMetadata::from_text(&format!("applied=1{lines}"))?.timings;
        assert_eq!(read(&(to_lines(&timings) + " more\ntiming=newer kind")).as_deref(), Some(&timings));
        let many = read(&to_lines(&timings).repeat(100)).expect("timings");
        assert_eq!((many.pauses.len(), many.round_trips.len()), (MAX_PAUSES, MAX_ROUND_TRIPS));
        for value in
            ["disk 1 2 3", "disk x 2 3 4", "threshold -1", "pause 1 2 3 command", "pause 1 2 3 command é"]
        {
            assert_eq!(read(&format!("\ntiming={value}")), None, "{value}");
        }
    }
}
