//! The rounds of one restore point, as a client of all leaders.

use super::step::PointStep;
use crate::call::{Words, first, map_in, parse, suspension};
use crate::step::Step;
use redisraft_frontend::slots::{Group, Map};
use redisraft_model::limits::MAX_LOG_HOLD_US;
use redisraft_model::records::restore_point::{Part, PointName, RestorePoint};
use redisraft_net::client::{CallError, Cause, ErrorCode};

/// The limit of each attempt's hold. A hold usually ends after one round trip, long before its limit.
pub(super) const HOLDS_US: [u64; 10] =
    [15_000, 15_000, 15_000, 15_000, 30_000, 30_000, 60_000, 60_000, MAX_LOG_HOLD_US, MAX_LOG_HOLD_US];
/// For how long a group may fail to answer. An election takes less.
const PATIENCE_US: u64 = 10_000_000;
/// For how long all members with backups are awaited, and after that one member of each group.
const ALL_SAVED_US: u64 = 10_000_000;
const ONE_SAVED_US: u64 = 60_000_000;

/// The leaders of a deployment, and the clocks.
pub(super) trait Leaders {
    /// The committed map of the group that takes the point. Its members are the groups that are asked from now on.
    fn map(&mut self) -> Result<Map, CallError>;
    /// Sends a step to all groups at once. Returns each group's name and reply, in the order of the names.
    fn ask_all(&mut self, step: &Step<'static>) -> Vec<(String, Result<Words, CallError>)>;
    fn new_name(&mut self) -> Result<PointName, CallError>;
    /// Monotonic.
    fn now_us(&self) -> u64;
    /// Waits between two attempts, for a time that differs between callers.
    fn pause(&mut self);
}

/// Takes a point, and waits until each group has saved it.
pub(super) fn take(leaders: &mut impl Leaders) -> Result<RestorePoint, String> {
    let mut holds_us = HOLDS_US.into_iter();
    let point = with_patience(leaders, |leaders| attempt(leaders, &mut holds_us))
        .map_err(|error| format!("no restore point was taken: {}", error.reason()))?;
    let log = Step::Point(PointStep::Log(point.clone()));
    let saved =
        with_patience(leaders, |leaders| ask(leaders, &log)).and_then(|_| wait_saved(leaders, point.name));
    match saved {
        Ok(()) => Ok(point),
        Err(error) => {
            Err(format!("not all groups have saved the restore point {}: {}", point.name, error.reason()))
        }
    }
}

/// Repeats `work` after each transient error.
fn with_patience<L: Leaders, T>(
    leaders: &mut L,
    mut work: impl FnMut(&mut L) -> Result<T, CallError>,
) -> Result<T, CallError> {
    let since_us = leaders.now_us();
    loop {
        match work(leaders) {
            Err(error) if error.is_transient() && leaders.now_us() - since_us < PATIENCE_US => {
                leaders.pause()
            }
            outcome => return outcome,
        }
    }
}

fn attempt(
    leaders: &mut impl Leaders,
    holds_us: &mut impl ExactSizeIterator<Item = u64>,
) -> Result<RestorePoint, CallError> {
    let map = leaders.map()?;
    if map.own().has_left {
        return Err(format!("group {} has left the deployment: ask another group", map.name).into());
    }
    check_groups(leaders, &map)?;
    let name = leaders.new_name()?;
    ask(leaders, &Step::Point(PointStep::Saved(name)))?;
    let since_us = leaders.now_us();
    ask(leaders, &Step::Point(PointStep::Hold { time_us: 0 }))?;
    let round_us = leaders.now_us() - since_us;
    let time_us = holds_us.next().expect("the last attempt ends in a permanent error");
    let indexes = if round_us < time_us {
        read_twice(leaders, time_us)
    } else {
        Err(CallError::transient(format!(
            "the slowest group's leader takes {} ms to answer, and clients may wait only {} ms: see \
             RAFT.STATUS LATENCY in each group",
            round_us / 1000,
            time_us / 1000
        )))
    };
    let point = indexes.and_then(|indexes| {
        check_groups(leaders, &map)?;
        let part = |((group, report), index): ((&str, &Group), u64)| Part {
            group: group.into(),
            cluster_id: report.cluster_id.clone(),
            index,
        };
        Ok(RestorePoint { name, parts: map.members().zip(indexes).map(part).collect() })
    });
    point.map_err(|error| if holds_us.len() == 0 { CallError::permanent(error.reason()) } else { error })
}

/// Returns the end of each log, if all have stood still between the two rounds (K15).
fn read_twice(leaders: &mut impl Leaders, time_us: u64) -> Result<Vec<u64>, CallError> {
    let before = ask(leaders, &Step::Point(PointStep::Hold { time_us }));
    // Also after a failure, so that no client waits for the limit.
    let after = ask(leaders, &Step::Point(PointStep::Release));
    let index = |((group, before), (_, after)): ((String, Words), (String, Words))| {
        let (before, after): ([Vec<u8>; 2], _) = (first(before)?, first(after)?);
        match before == after {
            true => parse(&after[1]),
            false => Err(CallError::transient(format!(
                "the log of group {group} has not stood still, as some leader was busy or has changed"
            ))),
        }
    };
    before?.into_iter().zip(after?).map(index).collect()
}

/// Checks that each group is the cluster that `map` names, and knows the same groups (K16). A group that has joined is
/// in the map of the group that has admitted it.
fn check_groups(leaders: &mut impl Leaders, map: &Map) -> Result<(), CallError> {
    fn roster(map: &Map) -> impl Iterator<Item = (&String, &String, u64, bool)> {
        map.groups.iter().map(|(name, group)| (name, &group.cluster_id, group.generation, group.has_left))
    }
    for (group, reply) in ask(leaders, &Step::Map)? {
        let ([_, cluster_id], theirs) = (first(reply.clone())?, map_in(reply)?);
        if theirs.is_suspended(&String::from_utf8_lossy(&cluster_id)) {
            return Err(suspension(&theirs).into());
        }
        if !roster(&theirs).eq(roster(map)) {
            let own = &map.name;
            return Err(CallError::transient(format!(
                "the groups {own} and {group} list different groups: see RAFT.GROUP LIST in both"
            )));
        }
    }
    Ok(())
}

fn wait_saved(leaders: &mut impl Leaders, name: PointName) -> Result<(), CallError> {
    let since_us = leaders.now_us();
    loop {
        leaders.pause();
        let waited_us = leaders.now_us() - since_us;
        let check = |(group, reply): (String, Words)| {
            let [saved, savers] = first(reply)?;
            let (saved, savers): (u64, u64) = (parse(&saved)?, parse(&savers)?);
            match saved == savers || saved > 0 && waited_us >= ALL_SAVED_US {
                true => Ok(()),
                false => Err(CallError::transient(format!(
                    "no node of group {group} has saved it yet: see RAFT.BACKUP LIST there"
                ))),
            }
        };
        match ask(leaders, &Step::Point(PointStep::Saved(name)))
            .and_then(|all| all.into_iter().try_for_each(check))
        {
            Err(error) if error.is_transient() && waited_us < ONE_SAVED_US => {}
            outcome => return outcome,
        }
    }
}

/// Asks all groups. A permanent error needs an administrator, so it is reported before any other.
fn ask(leaders: &mut impl Leaders, step: &Step<'static>) -> Result<Vec<(String, Words)>, CallError> {
    let (mut replies, mut errors) = (Vec::new(), Vec::new());
    for (group, reply) in leaders.ask_all(step) {
        match reply {
            Ok(words) => replies.push((group, words)),
            Err(error) => errors.push(explain(&group, error)),
        }
    }
    errors.into_iter().min_by_key(CallError::is_transient).map_or(Ok(replies), Err)
}

fn explain(group: &str, error: CallError) -> CallError {
    let reason = match error.cause {
        Cause::Reply(ErrorCode::TryAgain) => {
            format!("group {group}: {}", error.reason().trim_start_matches("TRYAGAIN "))
        }
        _ if error.is_transient() => format!("group {group} does not answer: {}", error.reason()),
        _ => format!("group {group}: {}", error.reason()),
    };
    error.with_reason(reason)
}
