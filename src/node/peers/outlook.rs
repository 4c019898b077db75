//! This node's own [`Outlook`]: the findings of the other threads, and what the raft thread sees of the server.

use crate::consensus::NodeId;
use crate::model::bridge::findings::{Findings, Hazard};
use crate::model::status::health::MAX_LAG_MS;
use crate::model::status::outlook::{Obstacle, Outlook};
use crate::node::{Node, World};

#[derive(Default)]
pub(crate) struct OwnOutlook {
    seen: u64,
    findings: Findings,
    /// Since when the server has been loading or has not answered.
    absent_us: Option<u64>,
    pub(super) current: Outlook,
}

impl Node {
    pub(crate) fn review_outlook<W: World>(&mut self, world: &W) {
        let now_us = world.now_us();
        let absence = match () {
            _ if !self.is_serving() => Some(Obstacle::Loading),
            _ if !self.leadership.watchdog.main_answers(now_us) => Some(Obstacle::Busy),
            _ => None,
        };
        let own = &mut self.peers.outlook;
        own.absent_us = absence.map(|_| own.absent_us.unwrap_or(now_us));
        // Each change of role is a short absence.
        let absence = absence.filter(|_| own.absent_us.is_some_and(|at| now_us - at >= MAX_LAG_MS * 1000));
        let has_news =
            world.bridge().findings.get_if_new(&mut own.seen).map(|new| own.findings = new).is_some();
        let obstacle = own.findings.obstacles.first().copied().or(absence);
        if has_news || obstacle != own.current.obstacle {
            own.current = Outlook { obstacle, ..own.findings.outlook() };
            self.reports.touch();
        }
    }

    /// The outlook of a member, or `None` if it has sent no facts.
    pub(crate) fn outlook_of(&self, id: NodeId) -> Option<&Outlook> {
        match id == self.id {
            true => Some(&self.peers.outlook.current),
            false => self.peers.facts_of(id).map(|facts| &facts.outlook),
        }
    }

    pub(crate) fn findings(&self) -> &Findings {
        &self.peers.outlook.findings
    }

    /// Whether a restart would not find what the log writes now.
    pub(crate) fn is_log_displaced(&self) -> bool {
        self.findings().hazards.contains_key(&Hazard::LogDirectory)
    }
}
