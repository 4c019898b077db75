//! The verdicts of `RAFT.HEALTH` on one node; `status/` has those on the cluster. An error says why not.

use crate::status::Overview;
use redisraft_model::status::health::MAX_LAG_MS;
use redisraft_model::status::unanswered::Unanswered;
use redisraft_model::status::{Connection, MemberStatus, Role, State, Status};

/// The raft thread publishes a status each second. It waits for the disk only while it replaces its log.
const MAX_SILENCE_US: u64 = 60_000_000;
/// With an older status the raft thread is stuck, and no reply leaves.
const MAX_AGE_US: u64 = 4_000_000;

/// Fails only if a restart could help. The lack of a leader or a long load is no such case.
pub fn live(status: &Status, now_us: u64) -> Result<(), String> {
    match &status.gateway {
        Some(gateway) if gateway.must_restart => Err(gateway.blocker.clone()),
        _ => published_within(status, now_us, MAX_SILENCE_US),
    }
}

/// Whether a member's verdicts may rest on this status.
pub fn recent(status: &Status, now_us: u64) -> Result<(), String> {
    published_within(status, now_us, MAX_AGE_US)
}

fn published_within(status: &Status, now_us: u64, limit_us: u64) -> Result<(), String> {
    let silent_us = now_us.saturating_sub(status.published_us);
    match status.published_us > 0 && silent_us > limit_us {
        true => Err(format!("the raft thread has been stuck for {} s", silent_us / 1_000_000)),
        false => Ok(()),
    }
}

/// Whether the node serves clients and counts for a majority, so that a rolling restart may go on with the next one.
pub fn ready(status: &Status) -> Result<(), String> {
    match &status.gateway {
        Some(gateway) if !gateway.blocker.is_empty() => return Err(gateway.blocker.clone()),
        Some(_) => return status.leader_id.map(drop).ok_or_else(|| no_leader(status)),
        None => {}
    }
    let unreached = unreached(status).map(|MemberStatus { id, peer_addr, .. }| {
        format!("this node hears node {id}, but does not reach its port for peers, {peer_addr}")
    });
    let reason = match status.state {
        State::Uninitialized => {
            "this node is in no cluster: set raft.seeds, or run RAFT.CLUSTER INIT or JOIN"
        }
        State::Joining if !status.join_blocker.is_empty() => {
            return Err(format!("this node is joining a cluster: {}", status.join_blocker));
        }
        State::Joining => "this node is joining a cluster",
        State::Removed => "this node was removed from its cluster",
        _ if status.is_clone => &status.duplicate,
        _ if !status.trouble.is_empty() => &status.trouble,
        _ if unreached.is_some() => unreached.as_deref().unwrap_or_default(),
        _ if status.leader().is_none() => return Err(no_leader(status)),
        State::Loading => "the server is loading its dataset or changing its role",
        _ if status.comparison.differs => "the dataset differs from that of other nodes",
        _ if status.comparison.is_unproven => {
            "the dataset is being replaced, as the server's version differs"
        }
        _ if status.handover.stalled => "the disk or the main thread is stalled",
        _ if !status.is_voting() && !status.node_role.declines_vote => "this node is a learner",
        _ if status.log.recovering || !status.log.first_corrupt_entry.is_empty() => {
            "the log is being repaired"
        }
        _ if status.log.lag_ms.is_none_or(|lag_ms| lag_ms > MAX_LAG_MS) => {
            "the server is catching up with the leader"
        }
        State::Up => return answered(status),
    };
    Err(reason.to_string())
}

/// Fails if commands at this node get no answers. While only writes are refused, the node is still needed for reads.
pub fn answered(status: &Status) -> Result<(), String> {
    let of = |member: Option<&MemberStatus>| {
        member?.reported.unanswered.as_ref().filter(|it| **it != Unanswered::Writes).map(Unanswered::phrase)
    };
    let leader = status.leader().filter(|leader| leader.id != status.node_id);
    match (leader.zip(of(leader)), of(status.member(status.node_id))) {
        (Some((leader, phrase)), _) => Err(format!("the leader {} {phrase}", leader.addr)),
        (None, Some(phrase)) => Err(format!("this node {phrase}")),
        (None, None) => Ok(()),
    }
}

/// A report for users who may lack the right to read keys. `key 'name'` and `key "name"` become `a key`. The names in
/// reports are escaped, and a report may be cut inside one.
pub fn without_keys(mut report: &str) -> String {
    let mut text = String::new();
    let first_name = |text: &str| ["key '", "key \""].into_iter().filter_map(|start| text.find(start)).min();
    while let Some(at) = first_name(report) {
        let (quote, name) = (report.as_bytes()[at + 4], &report[at + 5..]);
        let mut is_escaped = false;
        let length = name.bytes().position(|byte| {
            let is_end = byte == quote && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        });
        text.extend([&report[..at], "a key"]);
        report = length.map_or("", |length| &name[length + 1..]);
    }
    text + report
}

/// Says that this node hears no leader, why, and where to find the next steps.
pub fn no_leader(status: &Status) -> String {
    let report = status.gateway.as_ref().and_then(|gateway| gateway.last_report.as_ref());
    let rest = match (report, Overview::of(status).cause_of_outage()) {
        (Some((member, unheard)), _) if unheard.is_empty() => format!(": RAFT.STATUS at {member} says why"),
        (Some((member, unheard)), _) => {
            format!(
                ": {member} has no link to {}. RAFT.STATUS at {member} says why, and what to do",
                unheard.join(" and ")
            )
        }
        (None, Some(cause)) => format!(": {cause}. RAFT.STATUS says what to do"),
        (None, None) => String::new(),
    };
    format!("no leader is heard{rest}")
}

/// A voter that this node hears and cannot answer, so that the two are no part of a majority together. A leader whose
/// link is down counts at once.
fn unreached(status: &Status) -> Option<&MemberStatus> {
    let leader = status.leader().filter(|leader| leader.connection == Connection::Disconnected);
    leader.or_else(|| status.members.iter().find(|member| member.voting && member.is_one_way))
}

pub fn leader(status: &Status) -> Result<(), String> {
    match (status.role, status.leader()) {
        (Role::Leader, _) if status.node_role.is_witness => {
            Err("this node is a witness, and leads only to pass its log on".into())
        }
        (Role::Leader, _) => Ok(()),
        _ if status.gateway.is_some() => Err("this server is a gateway".into()),
        (_, Some(leader)) => Err(format!("{} leads", leader.addr)),
        (_, None) => Err("no leader is heard".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_the_name_of_a_key_is_shown() {
        for (report, shown) in [
            (
                r#"refuses key "a\"b\\" of database 0 (x); key 'it\'s' is long"#,
                "refuses a key of database 0 (x); a key is long",
            ),
            ("because key 'cut in the midd", "because a key"),
            ("no key is at fault", "no key is at fault"),
        ] {
            assert_eq!(without_keys(report), shown);
        }
    }

    #[test]
    fn each_problem_alone_makes_a_node_unready_and_leaves_it_live() {
        let member =
            |id, connection| MemberStatus { id, voting: true, connection, ..MemberStatus::default() };
        let members = vec![
            member(1, Connection::Own),
            member(2, Connection::Connected),
            member(3, Connection::Disconnected),
        ];
        let mut sound = Status {
            state: State::Up,
            node_id: 1,
            leader_id: Some(2),
            members,
            published_us: 1,
            ..Status::default()
        };
        sound.log.lag_ms = Some(MAX_LAG_MS);
        sound.members[1].reported.unanswered = Some(Unanswered::Writes);
        assert_eq!(ready(&sound), Ok(()));
        let problems: [fn(&mut Status); 15] = [
            |status| status.members[0].reported.unanswered = Some(Unanswered::Forwarded("x".into())),
            |status| status.members[1].reported.unanswered = Some(Unanswered::Held),
            |status| status.is_clone = true,
            |status| status.members[1].connection = Connection::Disconnected,
            |status| status.members[2].is_one_way = true,
            |status| status.state = State::Loading,
            |status| status.trouble = "x".into(),
            |status| status.leader_is_silent = true,
            |status| status.comparison.differs = true,
            |status| status.handover.stalled = true,
            |status| status.members[0].voting = false,
            |status| status.log.recovering = true,
            |status| status.log.first_corrupt_entry = "x".into(),
            |status| status.log.lag_ms = None,
            |status| status.log.lag_ms = Some(MAX_LAG_MS + 1),
        ];
        for problem in problems {
            let mut status = sound.clone();
            problem(&mut status);
            assert!(ready(&status).is_err() && live(&status, MAX_SILENCE_US).is_ok(), "{status:?}");
        }
        assert!(recent(&sound, MAX_AGE_US).is_ok() && recent(&sound, 2 * MAX_AGE_US).is_err());
        assert!(live(&sound, 2 * MAX_SILENCE_US).is_err());
        assert_eq!(live(&Status::default(), 2 * MAX_SILENCE_US), Ok(()), "without a node the thread sleeps");
    }
}
