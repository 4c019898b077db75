//! The whole cluster as one node sees it: the verdicts of `RAFT.HEALTH CLUSTER`, the replies of `RAFT.STATUS`, and what
//! a shutdown or a removal would leave.
//!
//! All of it is computed from the published [`Status`], so it needs no leader and never waits.

pub mod advice;
mod clocks;
mod condition;
mod failure_tolerance;
pub mod gateways;
pub mod groups;
pub mod latency;
pub mod map;
pub mod names;
mod outage;
mod preflight;
pub mod table;
#[cfg(test)]
mod tests;
pub mod watch;

use condition::Condition;
use failure_tolerance::{Contribution, Voter};
use redisraft_consensus::NodeId;
use redisraft_model::status::health::{Health, Problem};
use redisraft_model::status::preflight::Ineligibility;
use redisraft_model::status::{MemberStatus, Status};
use redisraft_net::DialFault;

const NO_LEADER: &str = "no leader is heard";

/// A member with its condition.
struct AssessedMember<'s> {
    member: &'s MemberStatus,
    condition: Condition,
}

impl AssessedMember<'_> {
    fn unheard(&self) -> &[NodeId] {
        self.member.reported.health.as_ref().map_or(&[], |health| &health.unheard)
    }

    /// The member's own account, if it is recent.
    fn health(&self) -> Option<&Health> {
        self.member.reported.health.as_ref().filter(|_| self.condition != Condition::Down)
    }

    fn contribution(&self) -> Contribution {
        self.condition.contribution().min(if self.member.node_role.is_witness {
            Contribution::Votes
        } else {
            Contribution::Leads
        })
    }

    /// The obstacle of a member that seems merely to wait or to load. Waiting does not end such an obstacle.
    fn hidden_obstacle(&self) -> Option<Ineligibility> {
        use Ineligibility::{Clients, Clock, Descriptors};
        let waits = matches!(self.condition, Condition::Unhealthy(Problem::Loading | Problem::NoLeader));
        let obstacle = self.member.reported.preflight.ineligibility;
        obstacle.filter(|it| waits && matches!(it, Clients | Descriptors | Clock))
    }

    fn sentence(&self) -> String {
        let MemberStatus { addr, reported, .. } = self.member;
        if let Some(obstacle) = self.hidden_obstacle() {
            return format!("{addr} {}", obstacle.phrase());
        }
        if let Some(unanswered) =
            reported.unanswered.as_ref().filter(|_| self.condition == Condition::Blocked)
        {
            return format!("{addr} {}", unanswered.phrase());
        }
        let detail = match self.dial_fault() {
            Some(DialFault::Empty) => "the server at its address is empty, and has no log",
            Some(DialFault::OtherCluster) => "the server at its address belongs to another cluster",
            Some(DialFault::OtherNode) => "the server at its address is another node of this cluster",
            Some(DialFault::OtherSecret) => "the server at its address has another secret",
            Some(DialFault::TooOld) => "its release is too old",
            Some(DialFault::Tls) => "the TLS handshake fails",
            Some(DialFault::UnknownName) => "its name does not resolve",
            Some(DialFault::PortClosed | DialFault::Unreachable) | None => reported.trouble.as_str(),
        };
        match detail {
            "" => format!("{addr} {}", self.condition.phrase()),
            _ => format!("{addr} {}: {detail}", self.condition.phrase()),
        }
    }
}

pub struct Overview<'s> {
    status: &'s Status,
    /// In the order of their addresses.
    members: Vec<AssessedMember<'s>>,
}

impl<'s> Overview<'s> {
    pub fn of(status: &'s Status) -> Overview<'s> {
        let assessed = |member| AssessedMember { member, condition: Condition::of(status, member) };
        let mut members: Vec<AssessedMember> = status.members.iter().map(assessed).collect();
        members.sort_by_key(|assessed| &assessed.member.addr);
        Overview { status, members }
    }

    /// How many more voters may fail. Without a leader none may.
    pub fn may_fail(&self) -> usize {
        self.failure_tolerance(&[]).unwrap_or(0)
    }

    /// The verdict of `RAFT.HEALTH CLUSTER`: there is a leader, and all members have the vote that they want,
    /// are ready, answer commands, hear each other, and have valid certificates.
    /// `own` is this node's verdict on itself, which also knows of a shutdown and of a cluster that is being formed.
    pub fn health(&self, own: &Result<(), String>) -> Result<(), String> {
        match self.reasons(own) {
            reasons if reasons.is_empty() => Ok(()),
            reasons => Err(reasons.join("; ")),
        }
    }

    fn reasons(&self, own: &Result<(), String>) -> Vec<String> {
        let mut reasons = match self.problems() {
            problems if !problems.is_empty() && !self.members.is_empty() => problems,
            _ => own.clone().err().into_iter().collect(),
        };
        if self.status.awaits_second_voter {
            reasons.push("writes are refused until a second node of raft.seeds has joined and votes".into());
        }
        reasons
    }

    /// What is left if the members `stopped` stop. An error says that the cluster would not serve.
    pub fn without(&self, stopped: &[NodeId]) -> Result<String, String> {
        let names: Vec<&str> = self.named(stopped).map(|assessed| assessed.member.addr.as_str()).collect();
        let names = names.join(" and ");
        match self.failure_tolerance(stopped) {
            Some(failure_tolerance) => {
                let risk =
                    self.restart_risk_among(stopped).map(|risk| format!("; but a restart may fail: {risk}"));
                Ok(format!(
                    "a majority works without {names}, and {}{}",
                    may_fail(failure_tolerance),
                    risk.unwrap_or_default()
                ))
            }
            None => Err(format!("without {names} {}", self.lack(&self.voters(), stopped))),
        }
    }

    /// What is left if member `id` is removed. An error says that the cluster would not serve.
    pub fn after_removal(&self, id: NodeId) -> Result<String, String> {
        let name = self.status.member(id).map_or("", |member| &member.addr);
        let left: Vec<NodeId> = self.voters().into_iter().filter(|voter| *voter != id).collect();
        if left.is_empty() {
            return Err(format!("{name} is the last voter: without it there is no cluster"));
        }
        match self.failure_tolerance(&[]).and(self.failure_tolerance_among(&left, &[])) {
            Some(failure_tolerance) => {
                let voters = count(left.len(), "voter");
                Ok(format!("the removal of {name} leaves {voters}, and {}", may_fail(failure_tolerance)))
            }
            None => Err(format!("after the removal of {name} {}", self.lack(&left, &[]))),
        }
    }

    fn named<'a>(&'a self, ids: &'a [NodeId]) -> impl Iterator<Item = &'a AssessedMember<'s>> {
        self.members.iter().filter(|assessed| ids.contains(&assessed.member.id))
    }

    fn voters(&self) -> Vec<NodeId> {
        self.status.members.iter().filter(|member| member.voting).map(|member| member.id).collect()
    }

    /// An uncommitted membership change may be undone, so this returns the failure tolerance of the worse outcome.
    fn failure_tolerance(&self, stopped: &[NodeId]) -> Option<usize> {
        self.status.leader()?;
        let former =
            self.status.former_voters.iter().map(|voters| self.failure_tolerance_among(voters, stopped));
        former.fold(self.failure_tolerance_among(&self.voters(), stopped), Option::min)
    }

    fn failure_tolerance_among(&self, voters: &[NodeId], stopped: &[NodeId]) -> Option<usize> {
        let voter = |id: &NodeId| match self.members.iter().find(|assessed| assessed.member.id == *id) {
            Some(assessed) if !stopped.contains(id) => {
                Voter { id: *id, contribution: assessed.contribution(), unheard: assessed.unheard() }
            }
            _ => Voter { id: *id, contribution: Contribution::Nothing, unheard: &[] },
        };
        failure_tolerance::may_fail(&voters.iter().map(voter).collect::<Vec<_>>())
    }

    /// Says why `voters` do not serve without those that are `stopped`.
    fn lack(&self, voters: &[NodeId], stopped: &[NodeId]) -> String {
        let (needed, all) = (failure_tolerance::majority(voters.len()), count(voters.len(), "voter"));
        let works = |assessed: &&AssessedMember| {
            assessed.condition.contribution() >= Contribution::Votes && !stopped.contains(&assessed.member.id)
        };
        let mut reasons = self.problems();
        let working = self.named(voters).filter(works).count();
        if working < needed && self.status.leader().is_some() {
            reasons.insert(0, format!("it needs {needed} of {all}, and would have {working}"));
        }
        let is_left = |assessed: &&AssessedMember| !stopped.contains(&assessed.member.id);
        let mut left = self.named(voters).filter(is_left).peekable();
        if left.peek().is_some() && left.all(|assessed| assessed.member.node_role.is_witness) {
            reasons.insert(0, "only witnesses would be left".into());
        }
        format!("the cluster does not serve: {}", reasons.join("; "))
    }

    /// All that keeps the cluster from being healthy, in sentences.
    fn problems(&self) -> Vec<String> {
        let has_leader = self.status.leader().is_some();
        let no_leader = || match self.status.heard_leader() {
            Some(witness) => {
                format!("the witness {} leads until a node with a dataset has its log", witness.addr)
            }
            None => NO_LEADER.to_owned(),
        };
        let mut problems: Vec<String> = (!has_leader).then(no_leader).into_iter().collect();
        for assessed in &self.members {
            let addr = &assessed.member.addr;
            match assessed.condition {
                Condition::Unhealthy(Problem::NoLeader)
                    if !has_leader && assessed.hidden_obstacle().is_none() => {}
                Condition::Ready if assessed.member.voting && assessed.member.node_role.declines_vote => {
                    problems.push(format!("{addr} has raft.voter no, and still votes"))
                }
                Condition::Ready if assessed.member.has_arrived() => {}
                Condition::Ready => problems.push(format!("{addr} has no vote yet")),
                _ => problems.push(assessed.sentence()),
            }
            problems.extend(self.invalid_certificate(assessed));
            let reported = &assessed.member.reported;
            if assessed.answers()
                && !reported.unloadable.is_empty()
                && reported.unloadable != reported.trouble
            {
                problems.push(format!("at {addr}, {}", reported.unloadable));
            }
            let unheard =
                self.named(assessed.unheard()).filter(|other| assessed.answers() && other.answers());
            problems.extend(unheard.map(|other| format!("{addr} has no link to {}", other.member.addr)));
        }
        if !self.status.failures.losses.open.is_empty() {
            problems.push(
                "answered writes may be lost, as no node could execute them: RAFT.STATUS names the keys"
                    .into(),
            );
        }
        if has_leader && !self.status.former_voters.is_empty() {
            problems.push("a change of the membership is not committed yet".into());
        }
        problems
    }

    fn role(&self, member: &MemberStatus) -> &'static str {
        match self.status.leader() {
            Some(leader) if leader.id == member.id => "leader",
            _ if member.voting && member.node_role.is_witness => "witness",
            _ if member.voting => "follower",
            _ if member.node_role.declines_vote => "non-voter",
            _ => "learner",
        }
    }

    /// For how long the member's server has lacked an entry.
    fn lag_ms(&self, assessed: &AssessedMember) -> Option<u64> {
        let own =
            assessed.health().and_then(|health| health.lag_ms).filter(|_| self.status.leader().is_some());
        own.max(condition::behind_ms(self.status, assessed.member))
    }
}

pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn may_fail(failure_tolerance: usize) -> String {
    match failure_tolerance {
        0 => "one more failure stops the cluster".into(),
        _ => format!("{} may fail", count(failure_tolerance, "more node")),
    }
}
