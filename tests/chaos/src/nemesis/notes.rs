//! Writes the faults into the chronicle.

use std::sync::atomic::Ordering;
use std::time::Instant;

use super::{Nemesis, REPLY, TICK, Undo};
use crate::chronicle::Circumstance;

impl Nemesis<'_> {
    /// This holds until the errand that was begun last is over.
    pub(super) fn during_errand(&mut self, what: Circumstance) {
        self.chronicle.note(what);
        self.lasting.extend(self.errands.last().map(|errand| (what, errand.thread().id())));
    }

    /// Records a slow script in the chronicle until the node stops answering `PING` with `-BUSY`. The client that sent
    /// the script cannot report its end, because that client may have timed out long before.
    fn watch_slow_script(&mut self, node: usize) {
        let (port, roster) = (self.fleet.port(node), self.fleet.roster.clone());
        let deadline = Instant::now() + REPLY;
        self.errands.push(std::thread::spawn(move || {
            let is_busy = || roster.ask(port, "PING", REPLY).is_some_and(|reply| reply.is_error("BUSY "));
            while Instant::now() < deadline && is_busy() {
                std::thread::sleep(5 * TICK);
            }
            Ok(())
        }));
        self.during_errand(Circumstance::SlowScript);
    }

    /// Notes all that holds now.
    pub fn look(&mut self) {
        let errands = &self.errands;
        self.lasting.retain(|(_, id)| errands.iter().any(|it| it.thread().id() == *id && !it.is_finished()));
        let mut holding: Vec<Circumstance> = self.lasting.iter().map(|(what, _)| *what).collect();
        holding.extend(
            self.notes.stops_forwarding.load(Ordering::Relaxed).then_some(Circumstance::ForwardingIsOff),
        );
        holding.extend(self.resets_connections().then_some(Circumstance::Resets));
        let number = |name: u64| self.fleet.present().into_iter().find(|node| self.name(*node) == Some(name));
        for active in self.active.iter().filter(|active| active.cuts) {
            if let Undo::Heal(pairs) | Undo::Flap { pairs, .. } = &active.undo {
                let cut = |(from, to): &(u64, u64)| Some(Circumstance::Cut(number(*from)?, number(*to)?));
                holding.extend(pairs.iter().filter_map(cut));
            }
        }
        for active in &self.active {
            if let Undo::Firewall(circumstances) | Undo::Retransmission(circumstances) = &active.undo {
                holding.extend(circumstances);
            }
        }
        let ports = self.fleet.roster.ports();
        for (number, node) in self.fleet.nodes.iter_mut().enumerate() {
            let process = if node.server.has_exited() { None } else { node.server.pid() };
            self.chronicle.follow(number, process, node.server.log_path());
            let is_former = !node.gone && self.fleet.roster.runs_former_release(ports[number]);
            let states = [
                (node.down > 0, Circumstance::Down(number)),
                (node.asked_to_go, Circumstance::AskedToGo(number)),
                (node.paused > 0, Circumstance::StandsStill(number)),
                (node.disk_faults > 0, Circumstance::BadDisk),
                (is_former, Circumstance::RunsFormerRelease(number)),
            ];
            holding.extend(states.into_iter().filter_map(|(holds, what)| holds.then_some(what)));
        }
        self.chronicle.take_busy_nodes().into_iter().for_each(|node| self.watch_slow_script(node));
        holding.into_iter().for_each(|what| self.chronicle.note(what));
        self.chronicle.turn_page();
    }
}
