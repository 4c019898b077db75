//! The condition of one member, from this node's link to it, its own account, and the leader's.

use super::failure_tolerance::Contribution;
use redisraft_model::status::health::Problem;
use redisraft_model::status::{Connection, MemberStatus, Status};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Ready,
    Down,
    /// It reaches this node, which does not reach it.
    OneWay,
    /// Its link is up, and its health report is missing.
    Silent,
    /// The leader waits for it to store entries.
    Behind,
    /// The node works as a member, but its clients get no answers.
    Blocked,
    Unhealthy(Problem),
}

impl Condition {
    pub fn of(status: &Status, member: &MemberStatus) -> Condition {
        let reported = &member.reported;
        let problem = reported.health.as_ref().and_then(|health| health.problem).map(Condition::Unhealthy);
        let answers = matches!(member.connection, Connection::Own | Connection::Connected) && !member.failed;
        match problem {
            _ if member.is_one_way => Condition::OneWay,
            _ if !answers => Condition::Down,
            _ if !reported.trouble.is_empty() => Condition::Unhealthy(Problem::Trouble),
            Some(problem) if problem.contribution() == Contribution::Nothing => problem,
            _ if behind_ms(status, member).is_some() => Condition::Behind,
            Some(problem) => problem,
            None if reported.health.is_some() && reported.unanswered.is_some() => Condition::Blocked,
            None if reported.health.is_some() => Condition::Ready,
            None => Condition::Silent,
        }
    }

    pub fn contribution(self) -> Contribution {
        self.row().0
    }

    /// One word, for the table and for programs.
    pub fn word(self) -> &'static str {
        self.row().1
    }

    /// What can follow the member's name in a sentence.
    pub fn phrase(self) -> &'static str {
        self.row().2
    }

    fn row(self) -> (Contribution, &'static str, &'static str) {
        use Contribution::{Leads, Nothing, Votes};
        match self {
            Condition::Ready => (Leads, "ready", "is ready"),
            Condition::Blocked => (Leads, "blocked", "does not answer commands"),
            Condition::Down => (Nothing, "down", "does not answer"),
            Condition::OneWay => (Nothing, "cut-off", "is heard, but not reached at its port for peers"),
            Condition::Silent => (Nothing, "silent", "has not told its state lately"),
            Condition::Behind => (Nothing, "behind", "lacks entries of the log"),
            Condition::Unhealthy(problem) => match problem {
                Problem::Cloned => (Nothing, "copy", problem.phrase()),
                Problem::Trouble => (Nothing, "broken", problem.phrase()),
                Problem::DiskStalled => (Nothing, "stalled", problem.phrase()),
                Problem::DiskFull => (Nothing, "full", problem.phrase()),
                Problem::Repairing => (Nothing, "damaged", problem.phrase()),
                Problem::NoLeader => (Nothing, "waiting", problem.phrase()),
                Problem::MainStalled => (Votes, "stalled", problem.phrase()),
                Problem::DatasetDiffers => (Votes, "damaged", problem.phrase()),
                Problem::SelfTestFailed => (Votes, "unfit", problem.phrase()),
                Problem::Loading => (Votes, "loading", problem.phrase()),
                Problem::Executing => (Votes, "behind", problem.phrase()),
            },
        }
    }
}

/// For how long the member has lacked an entry, if the leader says that this is too long.
pub fn behind_ms(status: &Status, member: &MemberStatus) -> Option<u64> {
    let behind = &status.leader()?.reported.health.as_ref()?.behind_ms;
    behind.iter().find(|(id, _)| *id == member.id).map(|(_, lag_ms)| *lag_ms)
}
