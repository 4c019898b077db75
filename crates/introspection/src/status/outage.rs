//! Why a member hears no leader.

use super::condition::Condition;
use super::failure_tolerance::majority;
use super::{AssessedMember, Overview, count};
use redisraft_model::status::health::Problem;
use redisraft_net::DialFault;

/// The first of these that applies is the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// This process is a clone.
    Cloned,
    /// This node is at a new address, and hears too few voters at the addresses in its log.
    Moved,
    /// So many voters have come back without their logs that the remaining voters are not a majority.
    MajorityLost,
    /// Another member hears a leader.
    CutOff,
    TooFewAnswer,
    TooFewCanVote,
    NoCandidate,
    /// Nothing is known that keeps the voters from electing a leader.
    Electing,
}

impl AssessedMember<'_> {
    /// Why this node's link to the member is down.
    pub(super) fn dial_fault(&self) -> Option<DialFault> {
        self.member.dial_error.as_deref().map(DialFault::of)
    }

    pub(super) fn answers(&self) -> bool {
        !matches!(self.condition, Condition::Down | Condition::OneWay)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.dial_fault() == Some(DialFault::Empty)
    }

    fn can_vote(&self) -> bool {
        use Problem::{Cloned, DiskFull, DiskStalled, Repairing, Trouble};
        self.answers()
            && !matches!(
                self.condition,
                Condition::Unhealthy(Cloned | Trouble | DiskStalled | DiskFull | Repairing)
            )
    }

    fn can_lead(&self) -> bool {
        self.can_vote() && !self.member.reported.abstains && !self.member.node_role.is_witness
    }
}

impl Overview<'_> {
    /// `None` if there is a leader, or this server is no member.
    pub(super) fn outage(&self) -> Option<Outage> {
        if self.members.is_empty() || self.status.leader().is_some() {
            return None;
        }
        let are_too_few = |counts: fn(&AssessedMember) -> bool| {
            self.voters_that(counts).len() < majority(self.voters().len())
        };
        let has_leader = |assessed: &AssessedMember| {
            assessed.member.id != self.status.node_id
                && matches!(assessed.condition, Condition::Ready | Condition::Blocked | Condition::OneWay)
        };
        let causes = [
            (self.status.is_clone, Outage::Cloned),
            (self.own_move().is_some() && are_too_few(|it| it.answers()), Outage::Moved),
            (are_too_few(|it| !it.is_empty()), Outage::MajorityLost),
            (self.status.heard_leader().is_none() && self.members.iter().any(has_leader), Outage::CutOff),
            (are_too_few(|it| it.answers()), Outage::TooFewAnswer),
            (are_too_few(|it| it.can_vote()), Outage::TooFewCanVote),
            (self.voters_that(|it| it.can_lead()).is_empty(), Outage::NoCandidate),
        ];
        Some(causes.into_iter().find(|(applies, _)| *applies).map_or(Outage::Electing, |(_, outage)| outage))
    }

    /// One line on why no leader is heard. It names this node by its address, because joining nodes repeat the line.
    pub fn cause_of_outage(&self) -> Option<String> {
        let (outage, own, voters) = (self.outage()?, self.own_address(), self.voters().len());
        let need = format!("the cluster needs {} of its {}", majority(voters), count(voters, "voter"));
        let names = |is_named: fn(&AssessedMember) -> bool| self.voters_that(is_named).join(" and ");
        Some(match outage {
            Outage::Cloned => self.status.duplicate.clone(),
            Outage::Moved => {
                let (former, present) = self.own_move()?;
                format!(
                    "the node has moved from {former} to {present}, and finds no majority at the addresses in its log"
                )
            }
            Outage::MajorityLost => {
                format!(
                    "the majority is lost: {need}, but {} came back with no log",
                    names(|it| it.is_empty())
                )
            }
            Outage::CutOff => {
                format!("other members hear a leader, but {own} has no working link to that leader")
            }
            Outage::TooFewAnswer => format!("{need}, but {own} has no link to {}", names(|it| !it.answers())),
            Outage::TooFewCanVote => format!("{need}, but {} cannot vote", names(|it| !it.can_vote())),
            Outage::NoCandidate => {
                "each voter that answers is a witness, stalled or unfit, so none can lead".into()
            }
            Outage::Electing => "enough voters answer, but they have not elected a leader yet".into(),
        })
    }

    /// The address at which this node runs, which the log may not have yet.
    pub(super) fn own_address(&self) -> &str {
        self.status.addresses.as_ref().map_or("", |own| &own.clients)
    }

    /// This node's address in the log and its present one, if the peer address has changed.
    fn own_move(&self) -> Option<(&str, &str)> {
        let (logged, own) = (self.status.member(self.status.node_id)?, self.status.addresses.as_ref()?);
        let (former, present) = if logged.addr == own.clients {
            (&logged.peer_addr, &own.peers)
        } else {
            (&logged.addr, &own.clients)
        };
        (logged.peer_addr != own.peers).then_some((former.as_str(), present.as_str()))
    }

    fn voters_that(&self, counts: fn(&AssessedMember) -> bool) -> Vec<&str> {
        self.members
            .iter()
            .filter(|it| it.member.voting && counts(it))
            .map(|it| it.member.addr.as_str())
            .collect()
    }
}
