//! What the members' preflight checks add to the verdicts. Only a certificate that is invalid now affects health.

use super::condition::Condition;
use super::{AssessedMember, Overview};
use redisraft_consensus::NodeId;
use redisraft_model::server::defects;
use redisraft_model::status::preflight::{Ineligibility, Validity};
use std::collections::BTreeSet;

impl Overview<'_> {
    fn about_certificate(
        &self,
        assessed: &AssessedMember,
        is_wanted: fn(Validity) -> bool,
    ) -> Option<String> {
        let now = self.status.wall_clock_secs();
        let weakest = assessed.member.reported.preflight.weakest_certificate(now)?;
        is_wanted(weakest.validity(now))
            .then(|| format!("at {}, {}", assessed.member.addr, weakest.sentence(now)))
    }

    pub(super) fn invalid_certificate(&self, assessed: &AssessedMember) -> Option<String> {
        self.about_certificate(assessed, Validity::is_invalid)
    }

    /// What needs attention although the cluster may be healthy.
    pub(super) fn warnings(&self) -> Vec<String> {
        let of = |assessed: &AssessedMember| {
            let (addr, preflight) = (&assessed.member.addr, &assessed.member.reported.preflight);
            // Otherwise a problem says it, or it does not matter.
            let could_lead = assessed.condition == Condition::Ready
                && !assessed.member.node_role.is_witness
                && self.invalid_certificate(assessed).is_none();
            let ineligibility = preflight
                .ineligibility
                .filter(|it| could_lead && *it != Ineligibility::Clock)
                .map(|it| format!("{addr} {}", it.phrase()));
            let [disk, memory] = preflight.shortages.named().map(|(_, line)| at(assessed, line));
            [
                self.about_certificate(assessed, |it| it == Validity::Expiring),
                restart_risk(assessed),
                ineligibility,
                disk,
                memory,
                at(assessed, &preflight.doubt),
                at(assessed, &preflight.degradation),
                self.wrong_clock(assessed),
            ]
        };
        self.members.iter().flat_map(of).flatten().chain(self.defects()).collect()
    }

    /// One sentence for each release of the server with known defects.
    fn defects(&self) -> BTreeSet<String> {
        let with_data = self.members.iter().filter(|assessed| !assessed.member.node_role.is_witness);
        with_data.filter_map(|assessed| defects::warning(assessed.member.server?)).collect()
    }

    /// Why one of the members `stopped` may not come back.
    pub(super) fn restart_risk_among(&self, stopped: &[NodeId]) -> Option<String> {
        self.named(stopped)
            .find_map(|assessed| self.invalid_certificate(assessed).or_else(|| restart_risk(assessed)))
    }
}

fn restart_risk(assessed: &AssessedMember) -> Option<String> {
    at(assessed, &assessed.member.reported.preflight.restart_risk)
}

/// A member's line, unless it is empty.
fn at(assessed: &AssessedMember, line: &str) -> Option<String> {
    (!line.is_empty()).then(|| format!("at {}, {line}", assessed.member.addr))
}
