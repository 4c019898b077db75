//! The fault that kills all nodes and restarts them with new peer addresses. The client ports stay the same, so that
//! the round's clients and judges can continue.

use super::{Nemesis, Undo};
use crate::effects::RELOCATIONS;
use crate::fleet::INFO_PATIENCE;
use crate::plan::Target;
use crate::threads::within;
use crate::violation::{Result, Violation};
use std::time::Instant;

impl Nemesis<'_> {
    /// Injects the fault. A single `RAFT.CLUSTER RELOCATE` at `target` must then bring the cluster back. A sole voter
    /// leads without that command, and each of its learners needs the command instead.
    pub(super) fn relocate(&mut self, target: Target) -> Result<Option<Undo>> {
        self.heal()?;
        let (nodes, asked) = (self.fleet.present(), self.fleet.port(self.resolve(target)));
        nodes.iter().for_each(|node| self.kill(*node));
        self.look();
        nodes.iter().for_each(|node| self.fleet.change_peer_address(*node));
        nodes.iter().try_for_each(|node| self.release(*node))?;
        let ports: Vec<u16> = nodes.iter().map(|node| self.fleet.port(*node)).collect();
        let (command, bound) =
            (format!("RAFT.CLUSTER RELOCATE {}", self.fleet.addresses(None).join(" ")), self.bound);
        Ok(self.operate(move |operator| {
            let explains = |port: &u16| {
                let health = operator.roster.ask(*port, "RAFT.HEALTH", INFO_PATIENCE);
                health.is_some_and(|health| health.text().contains("has moved from"))
            };
            let is_sole_voter = |port: &u16| {
                let info = operator.roster.ask(*port, "INFO raft", INFO_PATIENCE).map(|info| info.text());
                let has = |line| info.iter().flat_map(|info| info.lines()).any(|other| other == line);
                has("raft_is_voting:yes") && has("raft_num_voting_nodes:1")
            };
            let failure =
                |states| Violation::NotAlive { what: "relocation", seconds: bound.as_secs(), states };
            let started = Instant::now();
            let recipients = within(bound, || {
                let waiting: Vec<u16> = ports.iter().copied().filter(|port| !is_sole_voter(port)).collect();
                let have_explained = waiting.iter().all(explains);
                have_explained.then(|| if waiting == ports { vec![asked] } else { waiting })
            });
            for port in recipients.ok_or_else(|| failure("a node does not say that it has moved".into()))? {
                let send = || operator.roster.ask(port, &command, bound).filter(|it| !it.is_error("LOADING"));
                let reply = within(bound.saturating_sub(started.elapsed()), send);
                if !reply.as_ref().is_some_and(|reply| reply.text().starts_with("OK")) {
                    return Err(failure(format!("{command} at port {port}: {reply:?}")));
                }
            }
            operator.effects.add(RELOCATIONS, 1);
            Ok(())
        }))
    }
}
