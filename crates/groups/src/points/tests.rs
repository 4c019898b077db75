//! Tests the rounds of a restore point against simulated leaders, and tests the schedule.

use super::schedule::Schedule;
use super::step::{PointStep, savers};
use super::take::{HOLDS_US, Leaders, take};
use crate::call::{Words, error_of, text};
use crate::step::Step;
use redisraft_frontend::slots::{Group, Map, sample};
use redisraft_model::cluster::topology::sample::status;
use redisraft_model::records::restore_point::{PointName, RestorePoint};
use redisraft_model::status::Status;
use redisraft_model::status::backups::BackupMetadata;
use redisraft_net::client::CallError;

/// A hook that runs before each round. It gets the round's step, and may change the deployment.
type Event = Box<dyn FnMut(&mut State, &Step)>;

struct State {
    /// The map of each group, the term of its leader and its last index. The first group takes the point.
    groups: Vec<(Map, u64, u64)>,
    /// If set, group `b` replies with this error.
    error: Option<CallError>,
    /// How many of the three members of group `b` have saved the point.
    saved: u64,
    round_us: u64,
    now_us: u64,
    holds_us: Vec<u64>,
    releases: usize,
    logged: Vec<RestorePoint>,
}

struct Played {
    state: State,
    event: Event,
    asked: Vec<String>,
}

fn map_of(name: &str, map: &Map) -> Map {
    Map { name: name.into(), cluster_id: Some(map.groups[name].cluster_id.clone()), ..map.clone() }
}

fn played(event: impl FnMut(&mut State, &Step) + 'static) -> Played {
    let groups =
        ["a", "b", "c"].into_iter().zip(1..).map(|(name, at)| (map_of(name, &sample::map()), 1, 10 * at));
    let (error, now_us, holds_us, releases, logged) = Default::default();
    let state = State {
        groups: groups.collect(),
        error,
        saved: 3,
        round_us: 500,
        now_us,
        holds_us,
        releases,
        logged,
    };
    Played { state, event: Box::new(event), asked: Vec::new() }
}

impl Leaders for Played {
    fn map(&mut self) -> Result<Map, CallError> {
        let map = self.state.groups[0].0.clone();
        self.asked = map.members().map(|(name, _)| name.into()).collect();
        Ok(map)
    }

    fn ask_all(&mut self, step: &Step<'static>) -> Vec<(String, Result<Words, CallError>)> {
        let state = &mut self.state;
        (self.event)(state, step);
        state.now_us += state.round_us;
        match step {
            Step::Point(PointStep::Hold { time_us: time_us @ 1.. }) => state.holds_us.push(*time_us),
            Step::Point(PointStep::Release) => state.releases += 1,
            Step::Point(PointStep::Log(point)) => state.logged.push(point.clone()),
            _ => {}
        }
        let reply = |(map, term, index): &(Map, u64, u64)| match (step, &state.error) {
            (_, Some(error)) if map.name == "b" => Err(error.clone()),
            (Step::Map, _) => Ok(vec![map.encode(), text(&map.own().cluster_id)]),
            (Step::Point(PointStep::Saved(_)), _) => {
                Ok(vec![text(if map.name == "b" { state.saved } else { 3 }), text(3)])
            }
            _ => Ok(vec![text(term), text(index)]),
        };
        let asked = state.groups.iter().filter(|group| self.asked.contains(&group.0.name));
        asked.map(|group| (group.0.name.clone(), reply(group))).collect()
    }

    fn new_name(&mut self) -> Result<PointName, CallError> {
        Ok(PointName::new(self.state.now_us as i64 / 1000, 0))
    }

    fn now_us(&self) -> u64 {
        self.state.now_us
    }

    fn pause(&mut self) {
        self.state.now_us += 100_000;
    }
}

/// Runs `change` between the two readings of the first attempt.
fn between_readings(change: impl Fn(&mut State) + 'static) -> Played {
    played(move |state, step| {
        if *step == Step::Point(PointStep::Release) && state.releases == 0 {
            change(state);
        }
    })
}

#[test]
fn point_of_a_quiet_deployment_takes_one_short_hold() {
    let mut leaders = played(|_, _| ());
    let point = take(&mut leaders).unwrap();
    assert_eq!(point.indexes(), "a=10 b=20 c=30");
    assert_eq!((leaders.state.holds_us, leaders.state.logged), (vec![15_000], vec![point]));
}

#[test]
fn write_or_election_between_the_readings_costs_another_attempt() {
    let mut written = between_readings(|state| (state.groups[0].2, state.groups[2].2) = (11, 31));
    assert_eq!(take(&mut written).unwrap().indexes(), "a=11 b=20 c=31");
    let mut elected = between_readings(|state| state.groups[1].1 = 2);
    take(&mut elected).unwrap();
    assert_eq!([written, elected].map(|it| (it.state.holds_us.len(), it.state.logged.len())), [(2, 1); 2]);
}

#[test]
fn group_that_joins_just_before_the_moment_is_part_of_the_point() {
    let mut leaders = played(|state, step| match step {
        Step::Point(PointStep::Hold { time_us: 1.. }) if state.groups.len() == 3 => {
            let admitting = &mut state.groups[1].0;
            admitting.groups.insert("d".into(), Group { cluster_id: "d".into(), ..Group::default() });
            let map = map_of("d", admitting);
            state.groups.push((map, 1, 40));
        }
        // The other groups learn of `d` only after the first attempt.
        Step::Map if state.now_us > 50_000 => {
            let all = state.groups[1].0.groups.clone();
            state.groups.iter_mut().for_each(|group| group.0.groups = all.clone());
        }
        _ => {}
    });
    assert_eq!(take(&mut leaders).unwrap().indexes(), "a=10 b=20 c=30 d=40");
}

#[test]
fn no_log_is_held_if_a_group_is_silent_or_too_old_or_has_no_backups() {
    for (error, reason) in [
        (CallError::transient("timed out"), "group b does not answer: timed out"),
        (error_of("TRYAGAIN it takes no backups"), "group b: it takes no backups"),
    ] {
        let mut leaders =
            played(move |state, step| state.error = (*step != Step::Map).then(|| error.clone()));
        let refusal = take(&mut leaders).unwrap_err();
        assert!(refusal.starts_with("no restore point was taken") && refusal.contains(reason), "{refusal}");
        assert_eq!(leaders.state.holds_us, []);
    }
}

#[test]
fn hold_is_tried_only_if_the_slowest_group_answers_within_it() {
    let mut distant = played(|state, _| state.round_us = 40_000);
    take(&mut distant).unwrap();
    assert_eq!(distant.state.holds_us, [60_000]);
    let mut slow = played(|state, _| state.round_us = 160_000);
    assert!(take(&mut slow).unwrap_err().contains("takes 160 ms to answer"));
    assert_eq!(slow.state.holds_us, []);
}

#[test]
fn holds_are_limited_in_number_and_each_is_released() {
    let mut busy = played(|state, _| state.groups[1].2 += 1);
    assert!(take(&mut busy).unwrap_err().contains("the log of group b has not stood still"));
    assert_eq!((&busy.state.holds_us[..], busy.state.logged.len()), (&HOLDS_US[..], 0));
    let mut failing = played(|state, step| {
        let is_hold = matches!(step, Step::Point(PointStep::Hold { time_us: 1.. }));
        state.error = is_hold.then(|| CallError::transient("the connection broke"));
    });
    take(&mut failing).unwrap_err();
    assert_eq!(failing.state.releases, HOLDS_US.len());
}

#[test]
fn point_succeeds_after_a_wait_if_one_member_of_each_group_has_saved_it() {
    let mut some = played(|state, _| state.saved = 1);
    take(&mut some).unwrap();
    assert!(some.state.now_us >= 10_000_000);
    let refusal = take(&mut played(|state, _| state.saved = 0)).unwrap_err();
    assert!(refusal.contains("no node of group b has saved it"), "{refusal}");
}

#[test]
fn error_names_a_group_that_is_suspended_or_has_left() {
    let mut suspended = played(|state, _| state.groups[2].0.cluster_id = None);
    assert!(take(&mut suspended).unwrap_err().contains("group c was restored"));
    let mut left = played(|_, _| ());
    left.state.groups[0].0.groups.get_mut("a").unwrap().has_left = true;
    assert!(take(&mut left).unwrap_err().contains("group a has left"));
}

/// The status of three members whose last backups were taken at `times`. Each member has the restore points that were
/// taken at `points`. All times are in seconds.
fn with_backups(times: [u64; 3], points: &[i64]) -> Status {
    let mut status = status();
    status.members.truncate(3);
    for (member, last_time) in status.members.iter_mut().zip(times) {
        let points = points.iter().map(|second| PointName::new(second * 1000, 0)).collect();
        (member.failed, member.backup) =
            (false, BackupMetadata { interval_secs: 100, last_time, points, ..BackupMetadata::default() });
    }
    status
}

#[test]
fn error_says_for_each_member_why_it_cannot_save_a_point() {
    assert!(savers(&status()).unwrap_err().contains("set raft.backup-dir"));
    let mut status = with_backups([0, 7, 7], &[]);
    status.members[1].failed = true;
    assert_eq!(savers(&status).unwrap().len(), 1);
    status.members[2].backup.failure = "no room".into();
    let reason = savers(&status).unwrap_err();
    assert!(
        ["no backup yet", "has failed", "fail: no room"].iter().all(|it| reason.contains(it)),
        "{reason}"
    );
}

#[test]
fn one_point_is_due_when_all_members_have_a_new_backup() {
    let mut schedule = Schedule::default();
    assert_eq!(schedule.due(&with_backups([100, 102, 104], &[105]), 0), None, "a new leader");
    assert_eq!(schedule.due(&with_backups([200, 202, 104], &[105]), 0), None);
    assert_eq!(schedule.due(&with_backups([200, 202, 204], &[105, 203]), 0), Some(204));
    schedule.succeeded(PointName::new(0, 0), Some(204), 0);
    assert_eq!(schedule.due(&with_backups([200, 202, 204], &[105, 190]), 0), None, "its clock is behind");
    assert_eq!(schedule.due(&with_backups([300, 302, 304], &[305]), 0), None, "another group has taken one");
}

#[test]
fn point_is_due_after_the_first_backup_of_a_member_without_points() {
    let (mut schedule, mut status) = (Schedule::default(), with_backups([100, 100, 104], &[101]));
    status.members[2].backup.points = Vec::new();
    schedule.succeeded(PointName::new(0, 0), Some(100), 0);
    assert_eq!(schedule.due(&status, 0), Some(104));
    schedule.succeeded(PointName::new(0, 0), Some(104), 0);
    assert_eq!(schedule.due(&status, 0), None);
}

#[test]
fn failed_point_is_tried_again_after_growing_pauses() {
    let (mut schedule, status) = (Schedule::default(), with_backups([100; 3], &[]));
    let mut now_us = 0;
    for pause_us in [5, 10, 20, 40, 55, 55].map(|seconds| seconds * 1_000_000) {
        schedule.failed(0, now_us);
        now_us += pause_us;
        assert_eq!([now_us - 1, now_us].map(|now_us| schedule.due(&status, now_us)), [None, Some(100)]);
    }
}

/// Plays ten minutes of the groups with these ranks, whose leaders change every `term` seconds. Each point takes two
/// seconds to be saved. Returns the second and the rank of each periodic point.
fn periodic_points(ranks: &[u64], term: u64) -> Vec<(u64, u64)> {
    let (mut schedules, mut taken) = (Vec::new(), Vec::<(u64, u64)>::new());
    for second in 0..600 {
        if second % term == 0 {
            schedules = ranks.iter().map(|rank| (*rank, Schedule::default())).collect();
        }
        let saved = taken.iter().map(|(at, _)| *at).rfind(|at| at + 2 <= second).unwrap_or(0);
        let mut status = with_backups([100; 3], &[1000 + saved as i64]);
        status.backup.now = 1000 + second;
        for (rank, schedule) in &mut schedules {
            if schedule.is_period_over(&status, *rank, second * 1_000_000) {
                schedule.succeeded(
                    PointName::new(status.backup.now as i64 * 1000, 0),
                    None,
                    second * 1_000_000,
                );
                taken.push((second, *rank));
            }
        }
    }
    taken
}

#[test]
fn first_group_takes_a_point_each_minute_even_if_leaders_change_more_often() {
    for term in [1000, 20] {
        let taken = periodic_points(&[0, 1, 2], term);
        assert!(taken.len() == 10 && taken.iter().all(|(_, rank)| *rank == 0), "{taken:?}");
        assert!(taken.windows(2).all(|pair| pair[1].0 + 2 - pair[0].0 <= 60), "{taken:?}");
    }
}

#[test]
fn second_group_takes_the_periodic_points_if_the_first_does_not() {
    let taken = periodic_points(&[1, 2], 1000);
    assert!(taken.len() == 9 && taken.iter().all(|(_, rank)| *rank == 1), "{taken:?}");
}

#[test]
fn periodic_point_does_not_replace_the_point_after_a_backup() {
    let mut status = with_backups([100; 3], &[]);
    let periodic = PointName::new(105_000, 0).periodic();
    status.members.iter_mut().for_each(|member| member.backup.points = vec![periodic]);
    assert_eq!(Schedule::default().due(&status, 0), Some(100));
}
