//! What `RAFT.STATUS` says about the time of a write.

use super::diagnosis::{Finding, Impact, findings, timings_of};
use super::time;
use crate::status::map::{map, number};
use crate::status::table::{UNKNOWN, aligned, wrapped};
use crate::status::{AssessedMember, Overview};
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_model::status::timings::{Timing, Timings};

const HEADINGS: [&str; 6] = ["NODE", "DISK SYNC", "ROUND TRIP", "MAIN THREAD", "CPU WAIT", "FORK"];
const NO_EVENT: &str = "-";

/// Adds to either form of the reply. The table stays as it is while nothing is slow, unless the user `wants_times`.
pub fn add_to(reply: &mut Tree, overview: &Overview, wants_times: bool) {
    let findings = findings(overview);
    match reply {
        Tree::Map(pairs) => pairs.extend([
            (bulk("slow"), Tree::Array(findings.iter().map(describe_finding).collect())),
            (
                bulk("latency"),
                Tree::Array(overview.members.iter().map(|it| describe_member(overview, it)).collect()),
            ),
        ]),
        Tree::Array(_) if overview.members.is_empty() || findings.is_empty() && !wants_times => {}
        Tree::Array(table) => table.extend(lines(overview, &findings).into_iter().map(Tree::Status)),
        _ => unreachable!("RAFT.STATUS has two forms"),
    }
}

fn of_leader<'s>(overview: &Overview<'s>) -> Option<&'s Timings> {
    overview.status.leader()?.reported.timings.as_deref()
}

fn describe_finding(finding: &Finding) -> Tree {
    let impact = match finding.impact {
        Impact::Now => "now",
        Impact::Earlier => "earlier",
        Impact::No => "no",
    };
    map([
        ("cause", bulk(finding.cause().word())),
        ("felt", bulk(impact)),
        ("nodes", Tree::Array(finding.parts.iter().map(|part| bulk(&part.member.addr)).collect())),
        ("text", bulk(&finding.sentence)),
    ])
}

fn describe_member(overview: &Overview, assessed: &AssessedMember) -> Tree {
    let describe = |Timing { now_us, mean_us, worst_us, .. }| {
        map([
            ("now_us", number(now_us)),
            ("mean_us", number(Some(mean_us))),
            ("worst_us", number(Some(worst_us))),
        ])
    };
    let round_trip = of_leader(overview).and_then(|timings| timings.round_trip(assessed.member.id));
    let own = timings_of(assessed).unwrap_or(&Timings::default()).named();
    let all = own.into_iter().chain([("round_trip", round_trip)]);
    let pairs = all.map(|(name, timing)| (bulk(name), timing.map_or(Tree::Nil, describe)));
    Tree::Map([(bulk("node"), bulk(&assessed.member.addr))].into_iter().chain(pairs).collect())
}

fn lines(overview: &Overview, findings: &[Finding]) -> Vec<String> {
    let mut lines = vec![String::new()];
    lines.extend(findings.iter().flat_map(|finding| wrapped(&format!("* {}", finding.sentence))));
    lines.extend(findings.first().map(|_| String::new()));
    lines.extend([summary(overview), "The parts of a write, now / at worst in the last minute:".into()]);
    let mut rows = vec![HEADINGS.map(String::from)];
    rows.extend(overview.members.iter().map(|assessed| cells(overview, assessed)));
    lines.extend(aligned(rows, HEADINGS.len()));
    lines
}

fn summary(overview: &Overview) -> String {
    let Some(timings) = of_leader(overview) else {
        return "No leader has told the time of a write.".into();
    };
    let Some(write) = timings.write else {
        return "This leader has timed no write in the last minute.".into();
    };
    let minute = format!("{} on average, and up to {}", time(write.mean_us), time(write.worst_us));
    match write.now_us {
        Some(now_us) => format!("A write takes {} now. In the last minute it took {minute}.", time(now_us)),
        None => format!("The few writes of the last minute took {minute}."),
    }
}

fn cells(overview: &Overview, assessed: &AssessedMember) -> [String; 6] {
    let cell = |time_us: Option<u64>| time_us.map_or(NO_EVENT.into(), time);
    let both = |timing: Option<Timing>| {
        timing.map_or(NO_EVENT.into(), |it| format!("{} / {}", cell(it.now_us), time(it.worst_us)))
    };
    let [disk, turn, cpu, fork] = timings_of(assessed).map_or([UNKNOWN; 4].map(String::from), |timings| {
        [
            both(timings.disk),
            both(timings.turn),
            both(timings.cpu),
            cell(timings.fork.map(|fork| fork.worst_us)),
        ]
    });
    let round_trip = both(of_leader(overview).and_then(|timings| timings.round_trip(assessed.member.id)));
    [assessed.member.addr.clone(), disk, round_trip, turn, cpu, fork]
}
