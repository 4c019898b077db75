//! The faults that target forwarding: resets of single connections to the leader, and poison commands, which stop the
//! server that executes them.

use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::{Nemesis, REPLY, TICK, Undo};
use crate::chronicle::Circumstance;
use crate::effects::POISONED;
use crate::judges::poison::PoisonCommand;
use crate::plan::{Poison, Via};
use crate::violation::Result;
use cluster::Connection;

/// The chance, for each forwarding server and each tick, that one of the server's connections is reset.
const RESET_PER_MILLE: u64 = 200;
/// The reset happens within this many further reads and writes.
const RESET_WITHIN_CALLS: u64 = 4;

impl Nemesis<'_> {
    pub(super) fn resets_connections(&self) -> bool {
        self.active.iter().any(|active| matches!(active.undo, Undo::Resets))
    }

    /// Schedules resets while a [`Fault::Resets`](crate::plan::Fault::Resets) is active, and cancels them afterwards.
    pub(super) fn steer_resets(&mut self) {
        let (lasts, leader) = (self.resets_connections(), self.leader());
        let port = self.fleet.roster.announced(self.fleet.port(leader));
        for (number, control) in self.fleet.controls().enumerate() {
            if !lasts {
                control.cancel_reset();
            } else if number != leader && self.random.chance(RESET_PER_MILLE) {
                control.order_reset(port, self.random.between(1, RESET_WITHIN_CALLS));
            }
        }
    }

    /// Sends one poison command, and returns when its client is disconnected or refused. No other fault begins
    /// meanwhile, because a fault could keep the leader from reporting the command.
    pub(super) fn poison(&mut self, poison: Poison, via: Via) -> Result<Option<Undo>> {
        let command = PoisonCommand::new(poison, self.random.draw());
        let own_node = match via {
            Via::Gateway => None,
            Via::Node(target) => Some(self.resolve(target)),
        };
        let Some(mut client) = self.send_poison(&command, own_node) else { return Ok(None) };
        let deadline = Instant::now() + self.bound;
        let mut restarts = vec![0; self.fleet.nodes.len()];
        loop {
            let waits = client.receive().is_err_and(|error| error.kind() == ErrorKind::TimedOut);
            if poison == Poison::EndlessScript {
                self.chronicle.note(Circumstance::SlowScript);
            }
            self.look();
            let logs: Vec<String> = self.fleet.nodes.iter().map(|node| node.server.log_text()).collect();
            command.judge(&logs)?;
            // If the client's own node has become the leader and executed the command, no server is left to answer.
            let waits = waits && own_node.is_none_or(|node| command.executions(&logs[node]).is_empty());
            for (node, log) in logs.iter().enumerate() {
                // Restart a node only once it has exited or the client's wait is over. A crashing server may still be
                // writing its report, and a server in an endless script never exits.
                let is_over = !waits || self.fleet.nodes[node].server.has_exited();
                if is_over && restarts[node] < command.executions(log).len() {
                    restarts[node] += 1;
                    self.fleet.effects.add(POISONED, 1);
                    self.undo(Undo::Restart(node))?;
                }
            }
            if !waits {
                return Ok(restarts.iter().any(|count| *count > 0).then_some(Undo::Nothing));
            }
            if Instant::now() > deadline {
                return Err(self
                    .fleet
                    .not_alive("disconnection of a client whose command ends servers", self.bound));
            }
        }
    }

    /// Sends the command, and returns the client's connection. Sends nothing unless the cluster forwards, and can afford
    /// to lose a node.
    fn send_poison(&self, command: &PoisonCommand, node: Option<usize>) -> Option<Connection> {
        let is_sound = self.active.is_empty() && self.fleet.spare_disks > 0;
        let forwards = !self.notes.stops_forwarding.load(Ordering::Relaxed);
        let gateway = self.fleet.gateway.as_ref().filter(|_| is_sound && forwards)?;
        let port = node.map_or(gateway.port(), |node| self.fleet.port(node));
        let mut client = self.fleet.roster.connect(port, REPLY)?;
        client.set_timeout(2 * TICK).and_then(|()| client.send(&command.words())).ok()?;
        Some(client)
    }
}
