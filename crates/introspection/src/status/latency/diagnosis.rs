//! Decides from the timings of all members what clients wait for.
//!
//! A voter's *path* is its round trip from the leader plus its sync. A commit takes as long as the slowest path of the
//! fastest majority, so one slow disk of three delays nobody, even at the leader.

use super::{MIN_THRESHOLD_US, RECENT_SECS, sentences};
use crate::status::failure_tolerance::{Contribution, majority};
use crate::status::{AssessedMember, Overview};
use redisraft_consensus::NodeId;
use redisraft_model::status::MemberStatus;
use redisraft_model::status::health::BRAKE_LAG_MS;
use redisraft_model::status::timings::{Pause, Timing, Timings, Work};
use std::collections::BTreeSet;

/// A single fork or command is reported if it takes at least this many times the threshold.
const PAUSE_FACTOR: u64 = 5;
/// Any other single delay is reported only from this many times the threshold, because shared machines have many short
/// delays.
const SPIKE_FACTOR: u64 = 25;
/// A part explains a slow commit if their times differ by at most this factor. The factor allows for load, under which
/// an entry waits for two syncs.
const TOLERANCE: u64 = 4;
/// A sync or a round trip wakes several threads in a row, and each waits for a CPU. A time of at most this many such waits
/// says nothing about a disk or link.
const CPU_WAITS: u64 = 10;
/// A host counts as losing packets if it retransmits at least this percentage of its TCP segments.
pub(super) const LOSS_PERCENT: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Disk,
    Link,
    Command,
    Fork,
    MainThread,
    Cpu,
    Unknown,
    /// The leader holds writers back for a follower's server.
    Follower,
}

impl Cause {
    /// The names of the causes, in the order of the variants. The metric numbers them from 1.
    pub const WORDS: [&'static str; 8] =
        ["disk", "link", "command", "fork", "main-thread", "cpu", "unknown", "follower"];

    pub fn word(self) -> &'static str {
        Cause::WORDS[self as usize]
    }

    fn of(work: &Work) -> Cause {
        match work {
            Work::Fork => Cause::Fork,
            Work::Command(_) => Cause::Command,
            Work::Unknown => Cause::MainThread,
        }
    }
}

/// Whether and when the leader's clients are delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    Now,
    /// At some time in the last minute.
    Earlier,
    No,
}

/// One slow part of one member.
#[derive(Clone, Copy)]
pub struct Part<'s> {
    pub member: &'s MemberStatus,
    pub cause: Cause,
    pub time_us: u64,
}

pub struct Finding<'s> {
    pub impact: Impact,
    /// The first part is the main cause. Invariant: not empty.
    pub parts: Vec<Part<'s>>,
    pub sentence: String,
}

impl Finding<'_> {
    pub fn cause(&self) -> Cause {
        self.parts[0].cause
    }

    pub(super) fn names(&self, id: NodeId, cause: Cause) -> bool {
        self.parts.iter().any(|part| (part.member.id, part.cause) == (id, cause))
    }
}

/// Whether any finding says that the disk of member `id` is slow now.
pub fn has_slow_disk(findings: &[Finding], id: NodeId) -> bool {
    findings.iter().any(|finding| finding.impact != Impact::Earlier && finding.names(id, Cause::Disk))
}

/// The timings of a member that answers.
pub(super) fn timings_of<'s>(assessed: &AssessedMember<'s>) -> Option<&'s Timings> {
    assessed.health().and(assessed.member.reported.timings.as_deref())
}

/// Finds everything that is slow. The findings that delay clients come first.
pub fn findings<'s>(overview: &Overview<'s>) -> Vec<Finding<'s>> {
    let status = overview.status;
    let Some(leader) = status.leader() else { return Vec::new() };
    // Use the leader's threshold, so that all members give the same answer.
    let reported = leader.reported.timings.as_deref();
    let judge = reported.or_else(|| status.member(status.node_id)?.reported.timings.as_deref());
    let threshold_us = judge.map_or(0, |timings| timings.threshold_us).max(MIN_THRESHOLD_US);
    let none = Timings::default();
    let case = Diagnosis { overview, leader, timings: reported.unwrap_or(&none), threshold_us };

    let (commits, turns) = (case.slow_commits(), case.slow_turns(leader, case.timings));
    let spike = case.spike().filter(|_| commits.is_none());
    let earlier = case.pause(turns.as_ref()).into_iter().chain(spike).min_by_key(|(age_secs, _)| *age_secs);
    // A busy main thread also delays commits, so it explains slow commits whose cause is otherwise unknown.
    let commits = commits.filter(|finding| finding.cause() != Cause::Unknown || turns.is_none());
    let turns = turns.filter(|finding| finding.cause() != Cause::Cpu || commits.is_none());
    let mut findings: Vec<Finding> = commits.into_iter().chain(turns).collect();
    // A CPU limit stops the process between its turns too, where no turn or commit measures the wait.
    if let Some(throttled) =
        case.throttled().filter(|_| !findings.iter().any(|it| it.names(leader.id, Cause::Cpu)))
    {
        findings.retain(|finding| finding.cause() != Cause::Unknown);
        findings.push(throttled);
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.parts[0].time_us));
    let unfelt = case.unfelt(&findings);
    findings.extend(earlier.map(|(_, finding)| finding).into_iter().chain(unfelt));
    findings
}

/// Removes each part that has the same member and cause as an earlier part.
fn distinct<'s>(parts: impl Iterator<Item = Part<'s>>) -> Vec<Part<'s>> {
    let mut assessed = BTreeSet::new();
    parts.filter(|part| assessed.insert((part.member.id, part.cause))).collect()
}

/// Chooses one number of a timing.
type Pick = fn(Timing) -> Option<u64>;
const NOW: Pick = |timing| timing.now_us;
const WORST: Pick = |timing| Some(timing.worst_us);

struct Diagnosis<'a, 's> {
    overview: &'a Overview<'s>,
    leader: &'s MemberStatus,
    /// The leader's timings.
    timings: &'a Timings,
    threshold_us: u64,
}

impl<'s> Diagnosis<'_, 's> {
    fn slow_now_us(&self, timing: Option<Timing>) -> Option<u64> {
        timing?.now_us.filter(|now_us| *now_us >= self.threshold_us)
    }

    fn slow_commits(&self) -> Option<Finding<'s>> {
        let commit_us = self.slow_now_us(self.timings.commit)?;
        let mut parts = self.attribute(commit_us, NOW);
        let voters = self.overview.members.iter().filter(|assessed| assessed.member.voting);
        let lossy: Vec<Part> = voters.filter_map(|assessed| self.lossy_link(assessed, commit_us)).collect();
        if !lossy.is_empty() && parts.iter().all(|part| matches!(part.cause, Cause::Unknown | Cause::Cpu)) {
            // Lost packets were measured, whereas it is only a guess that short waits for a CPU add up to the delay.
            parts.retain(|part| part.cause == Cause::Cpu && part.time_us >= self.threshold_us);
            parts.splice(..0, lossy);
        }
        if parts.iter().all(|part| matches!(part.cause, Cause::Unknown | Cause::Cpu)) {
            parts.splice(..0, self.lagging_successor());
            let has_cause = parts.len() > 1;
            parts.retain(|part| !has_cause || part.cause != Cause::Unknown);
        }
        let ends =
            parts.iter().filter(|part| part.cause == Cause::Link).flat_map(|part| [self.leader, part.member]);
        Some(Finding { impact: Impact::Now, sentence: sentences::slow_commits(&parts, ends), parts })
    }

    /// The successor with the shortest lag, if even that lag keeps the leader's brake engaged. Under the brake a lag
    /// swings around the one that engages it.
    fn lagging_successor(&self) -> Option<Part<'s>> {
        let part = |assessed: &AssessedMember<'s>| {
            let member = assessed.member;
            let is_successor = member.voting && !member.node_role.is_witness && member.id != self.leader.id;
            let time_us = assessed.health().filter(|_| is_successor)?.lag_ms?.saturating_mul(1000);
            Some(Part { member, cause: Cause::Follower, time_us })
        };
        let best = self.overview.members.iter().filter_map(part).min_by_key(|part| part.time_us);
        best.filter(|part| part.time_us >= 1000 * BRAKE_LAG_MS / 2)
    }

    fn throttled(&self) -> Option<Finding<'s>> {
        let time_us = self.slow_now_us(self.timings.throttle)?;
        let part = Part { member: self.leader, cause: Cause::Cpu, time_us };
        Some(Finding { impact: Impact::Now, parts: vec![part], sentence: sentences::throttled(&part) })
    }

    /// A main thread that has a slow turn in most seconds.
    fn slow_turns(&self, member: &'s MemberStatus, timings: &Timings) -> Option<Finding<'s>> {
        let time_us = self.slow_now_us(timings.turn)?;
        let explains = |pause: &&Pause| {
            pause.work != Work::Unknown && pause.recent_secs > 1 && pause.longest_us >= time_us
        };
        let work = timings.pauses.iter().find(explains).map_or(&Work::Unknown, |pause| &pause.work);
        let part = self.or_cpu(Part { member, cause: Cause::of(work), time_us }, NOW);
        let leads = member.id == self.leader.id;
        let sentence = sentences::slow_turns(&part, work, leads);
        Some(Finding { impact: if leads { Impact::Now } else { Impact::No }, parts: vec![part], sentence })
    }

    /// The leader's latest long pause that has another cause than the `lasting` finding, with its age.
    fn pause(&self, lasting: Option<&Finding>) -> Option<(u64, Finding<'s>)> {
        let pause = self.timings.pauses.iter().find(|pause| {
            let factor = if pause.work == Work::Unknown { SPIKE_FACTOR } else { PAUSE_FACTOR };
            pause.longest_us / factor >= self.threshold_us
                && lasting.map(Finding::cause) != Some(Cause::of(&pause.work))
        })?;
        let part = Part { member: self.leader, cause: Cause::of(&pause.work), time_us: pause.longest_us };
        let sentence = sentences::pause(&part, pause);
        Some((pause.age_secs, Finding { impact: Impact::Earlier, parts: vec![part], sentence }))
    }

    /// The slowest commit of the minute with its age, unless a pause of the leader explains it.
    fn spike(&self) -> Option<(u64, Finding<'s>)> {
        let commit =
            self.timings.commit.filter(|commit| commit.worst_us / SPIKE_FACTOR >= self.threshold_us)?;
        // A pause can stop all threads of a process, whose disk and links then seem slow too.
        let coincides = |pause: &Timing| {
            pause.worst_us >= commit.worst_us / 2
                && pause.worst_age_secs.abs_diff(commit.worst_age_secs) < RECENT_SECS as u64
        };
        if self.timings.turn.as_ref().is_some_and(coincides) {
            return None;
        }
        let mut parts = self.attribute(commit.worst_us, WORST);
        for part in &mut parts {
            if let Some(fork) =
                part.member.reported.timings.as_ref().and_then(|timings| timings.fork).filter(coincides)
            {
                (part.cause, part.time_us) = (Cause::Fork, fork.worst_us);
            }
        }
        let sentence = sentences::spike(&parts, &commit);
        Some((commit.worst_age_secs, Finding { impact: Impact::Earlier, parts, sentence }))
    }

    /// The slow parts that no finding in `impact` names.
    fn unfelt(&self, impact: &[Finding]) -> Vec<Finding<'s>> {
        let of_part = |part: Part<'s>| {
            let is_bypassed =
                self.timings.commit.and_then(NOW).is_some_and(|now_us| now_us < part.time_us / 2);
            let part = self.or_cpu(part, NOW);
            Finding { impact: Impact::No, parts: vec![part], sentence: sentences::unfelt(&part, is_bypassed) }
        };
        // A slow link to a member without a vote is not reported, because such a member is often far away on purpose.
        let is_slow = |part: &Part| {
            part.time_us >= self.threshold_us && (part.member.voting || part.cause == Cause::Disk)
        };
        let members = self.overview.members.iter();
        let paths =
            members.clone().flat_map(|assessed| self.path(assessed, NOW)).filter(is_slow).map(of_part);
        let followers = members.filter(|assessed| assessed.member.id != self.leader.id);
        let turns = followers.filter_map(|assessed| self.slow_turns(assessed.member, timings_of(assessed)?));
        let mut named: BTreeSet<_> = impact
            .iter()
            .flat_map(|finding| &finding.parts)
            .map(|part| (part.member.id, part.cause))
            .collect();
        paths
            .chain(turns)
            .filter(|finding| named.insert((finding.parts[0].member.id, finding.cause())))
            .collect()
    }

    /// A member's disk and link. An unknown time counts as 0, so that no delay is attributed without evidence.
    fn path(&self, assessed: &AssessedMember<'s>, pick: Pick) -> [Part<'s>; 2] {
        let member = assessed.member;
        let part = |cause, timing: Option<Timing>| Part {
            member,
            cause,
            time_us: timing.and_then(pick).unwrap_or(0),
        };
        let disk = timings_of(assessed).and_then(|timings| timings.disk);
        [part(Cause::Disk, disk), part(Cause::Link, self.timings.round_trip(member.id))]
    }

    /// The parts that make a commit take `commit_us`. The fastest of them comes first, because it sets the pace.
    fn attribute(&self, commit_us: u64, pick: Pick) -> Vec<Part<'s>> {
        let explains = |time_us: &u64| *time_us >= commit_us / TOLERANCE && time_us / TOLERANCE <= commit_us;
        let length_us = |assessed: &AssessedMember<'s>| {
            self.path(assessed, pick).iter().map(|part| part.time_us).fold(0, u64::saturating_add)
        };
        let is_working =
            |assessed: &&AssessedMember| assessed.condition.contribution() >= Contribution::Votes;
        let voters = self.overview.members.iter().filter(|assessed| assessed.member.voting);
        let last_needed = majority(voters.clone().count()) - 1;
        let mut heard: Vec<&AssessedMember> =
            voters.filter(|assessed| is_working(assessed) || assessed.health().is_some()).collect();
        heard.sort_by_key(|assessed| length_us(assessed));
        // A voter that is behind may be catching up beside the majority, or be the slowest member of the majority.
        let slowest =
            [heard.iter().copied().filter(is_working).nth(last_needed), heard.get(last_needed).copied()];
        if let Some(pace_us) = slowest.into_iter().flatten().map(length_us).find(explains) {
            let paths = heard
                .iter()
                .filter(|assessed| length_us(assessed) >= pace_us - pace_us / 4)
                .map(|assessed| self.path(assessed, pick));
            let longer = paths.map(|[disk, link]| if disk.time_us >= link.time_us { disk } else { link });
            // A part that is much slower than the commits cannot be what they wait for.
            let limit_us = commit_us.saturating_mul(2).max(pace_us);
            let longer = longer.filter(|part| part.time_us <= limit_us);
            return distinct(longer.map(|part| self.or_cpu(part, pick)));
        }
        // A leader stops taking writes while too many bytes wait for its own disk.
        let own_disk =
            self.timings.disk.and_then(pick).filter(explains).map(|time_us| (Cause::Disk, time_us));
        let (cause, time_us) = own_disk.unwrap_or((Cause::Unknown, commit_us));
        vec![self.or_cpu(Part { member: self.leader, cause, time_us }, pick)]
    }

    /// The link to a member, if one of its ends loses packets. Most round trips are fast then, and only the worst is as
    /// slow as the commits.
    fn lossy_link(&self, assessed: &AssessedMember<'s>, commit_us: u64) -> Option<Part<'s>> {
        let time_us = self.timings.round_trip(assessed.member.id)?.worst_us;
        let resent_percent =
            self.timings.resent_percent.max(timings_of(assessed).map_or(0, |it| it.resent_percent));
        (resent_percent >= LOSS_PERCENT && time_us >= commit_us / TOLERANCE).then_some(Part {
            member: assessed.member,
            cause: Cause::Link,
            time_us,
        })
    }

    /// Replaces a part with the wait for a CPU if that wait explains the part's time. For a link, the CPUs of both ends
    /// count.
    fn or_cpu(&self, part: Part<'s>, pick: Pick) -> Part<'s> {
        let cpu = |member: &'s MemberStatus| {
            let Timings { cpu, throttle, .. } = *member.reported.timings.as_deref()?;
            Some(Part {
                member,
                cause: Cause::Cpu,
                time_us: cpu.and_then(pick).max(throttle.and_then(pick))?,
            })
        };
        let explains = |cpu: &Part| cpu.time_us >= part.time_us / CPU_WAITS;
        let other_end = || cpu(self.leader).filter(|cpu| part.cause == Cause::Link && explains(cpu));
        match part.cause {
            Cause::Command | Cause::Fork => part,
            _ => cpu(part.member).filter(explains).or_else(other_end).unwrap_or(part),
        }
    }
}
