//! The wording of each finding: what is slow, who waits, and where to look next.

use super::diagnosis::{Cause, LOSS_PERCENT, Part};
use super::time;
use redisraft_model::status::MemberStatus;
use redisraft_model::status::timings::{Pause, Timing, Work};

/// `ends` are the members at both ends of the links among `parts`.
pub(super) fn slow_commits<'s>(parts: &[Part], ends: impl Iterator<Item = &'s MemberStatus>) -> String {
    let resent = ends.filter_map(|end| Some((end.reported.timings.as_ref()?.resent_percent, &end.addr)));
    let loss = resent.max().filter(|(percent, _)| *percent >= LOSS_PERCENT).map(|(percent, addr)| {
        format!(" Packets are lost: the host of {addr} sends {percent} % of its TCP segments again.")
    });
    format!(
        "writes are slow: clients wait for {}.{} {}",
        list(parts),
        loss.unwrap_or_default(),
        advice(&parts[0])
    )
}

pub(super) fn throttled(part: &Part) -> String {
    format!("commands are slow: clients wait for {}. {}", describe(part), advice(part))
}

/// Whether the time of a part is that of the stops by a CPU limit.
fn is_throttled(part: &Part) -> bool {
    let throttle = part.member.reported.timings.as_ref().and_then(|timings| timings.throttle);
    throttle.is_some_and(|it| it.now_us == Some(part.time_us) || it.worst_us == part.time_us)
}

pub(super) fn spike(parts: &[Part], commit: &Timing) -> String {
    let when = ago(commit.worst_age_secs);
    format!("writes were slow {when}: clients waited for {}. {}", list(parts), advice(&parts[0]))
}

pub(super) fn slow_turns(part: &Part, work: &Work, leads: bool) -> String {
    let (addr, work, time, advice) = (&part.member.addr, name(part, work), time(part.time_us), advice(part));
    match leads {
        true => format!(
            "commands are slow: clients wait for {work} at the leader {addr}, {time} at a time. {advice}"
        ),
        false => {
            format!("{addr} is slow: only its own clients wait for {work} there, {time} at a time. {advice}")
        }
    }
}

pub(super) fn pause(part: &Part, pause: &Pause) -> String {
    let (addr, work, time) = (&part.member.addr, name(part, &pause.work), time(part.time_us));
    let (when, advice) = (ago(pause.age_secs), advice(part));
    format!(
        "commands were slow {when}: clients waited for {work} at the leader {addr}, up to {time}. {advice}"
    )
}

/// The sentence for a slow part that is not known to delay clients. `is_bypassed`: commits are known to be faster than
/// this part.
pub(super) fn unfelt(part: &Part, is_bypassed: bool) -> String {
    let effect = match (part.member.voting, is_bypassed) {
        (false, _) => ". Writes do not wait for a member without a vote",
        (true, true) => ". Writes do not wait for it yet, because the other voters are a majority",
        (true, false) => "",
    };
    format!("{} is slow{effect}. {}", describe(part), advice(part))
}

fn list(parts: &[Part]) -> String {
    parts.iter().map(describe).collect::<Vec<_>>().join(" and ")
}

fn describe(part: &Part) -> String {
    let (addr, time) = (&part.member.addr, time(part.time_us));
    match part.cause {
        Cause::Disk => format!("the disk of {addr} ({time} per sync)"),
        Cause::Link => format!("the leader's link to {addr} ({time} per round trip)"),
        Cause::Follower => {
            format!("the server of {addr}, which executes them more slowly than the leader ({time} behind)")
        }
        Cause::Fork => format!("a fork at {addr} ({time})"),
        Cause::Cpu if is_throttled(part) => format!("the CPU limit of {addr} ({time} per stop)"),
        Cause::Cpu => format!("the overloaded CPU of {addr} ({time} per wake-up)"),
        _ => format!("commits ({time}) that no known time of a disk or link explains"),
    }
}

fn name(part: &Part, work: &Work) -> String {
    match work {
        Work::Fork => "a fork".into(),
        Work::Command(name) => format!("the command {name}"),
        Work::Unknown if part.cause == Cause::Cpu => "a free CPU".into(),
        Work::Unknown => "the busy main thread".into(),
    }
}

fn advice(part: &Part) -> &'static str {
    match part.cause {
        Cause::Disk => "Run iostat -x there, and move the log if the disk stays slow",
        Cause::Link => "Check the network between the two hosts",
        Cause::Command => "Run SLOWLOG GET there",
        Cause::Fork => "The server's log there says what the fork was for",
        Cause::MainThread => "Check SLOWLOG GET and INFO commandstats there",
        Cause::Cpu if is_throttled(part) => "Raise the CPU limit of its container or control group",
        Cause::Cpu => "Run top there, and check the CPU limit of the container",
        Cause::Follower => "Give the followers as much CPU as the leader",
        Cause::Unknown => "Check the CPU load of the voters, and look for very large writes",
    }
}

fn ago(age_secs: u64) -> String {
    format!("{} s ago", age_secs.max(1))
}
