//! The fault of a write that works on the leader, and fails or crashes on its followers. `judges/defects.rs` has the rules.

use std::time::{Duration, Instant};

use super::{Active, Nemesis, REPLY, TICK, Undo};
use crate::chronicle::Circumstance;
use crate::features::Feature;
use crate::former_faults;
use crate::judges::defects::{BrokenWrite, Outcome};
use crate::plan::Defect;
use crate::violation::Result;
use cluster::Value;

impl Nemesis<'_> {
    /// Sends one such write while the clients go on, and returns when it has been judged and its key is gone. With
    /// `death_ms` the leader is killed so long after its answer, and stays down for `down_ms`.
    pub(super) fn break_write(
        &mut self,
        defect: Defect,
        death_ms: Option<u64>,
        down_ms: u64,
    ) -> Result<Option<Undo>> {
        let members: Vec<u16> = self.fleet.present().into_iter().map(|node| self.fleet.port(node)).collect();
        if !former_faults::may_break_writes(&self.fleet.roster, &members) {
            return Ok(None);
        }
        // The large key cannot be evicted, and would leave the other clients no room under `maxmemory`.
        let lacks_room = defect == Defect::FailsOnLargeKey && self.fleet.has(Feature::Maxmemory);
        let defect = if lacks_room { Defect::Fails } else { defect };
        self.await_sound_nodes()?;
        let (write, leader) = (BrokenWrite::new(defect, self.random.draw()), self.leader());
        let term = self.fleet.info(leader).and_then(|mut info| info.remove("raft_current_term"));
        let Some(mut client) = self.fleet.roster.connect(self.fleet.port(leader), REPLY) else {
            return Ok(None);
        };
        self.chronicle.note(Circumstance::ModuleWrites);
        // A write that is refused, or whose outcome is unknown, promises nothing.
        let is_answered =
            write.commands().iter().all(|words| client.call(words).is_ok_and(|it| !it.is_error("")));
        let death_ms = death_ms.filter(|_| self.fleet.spare_disks > 0);
        if let Some(death_ms) = death_ms {
            std::thread::sleep(Duration::from_millis(death_ms));
            self.kill(leader);
            let until = Instant::now() + Duration::from_millis(down_ms);
            self.active.push(Active { until, undo: Undo::Start(leader), cuts: false });
        }
        // Once the key has been read through the log, each follower has been told of the write.
        self.ask_leader(&format!("STRLEN {}", write.key))?;
        self.await_sound_nodes()?;
        let outcome = Outcome {
            last_byte: self.ask_leader(&format!("GETRANGE {} -1 -1", write.key))?.text(),
            status: self.ask_leader("RAFT.STATUS")?.text(),
            logs: self.fleet.nodes.iter().map(|node| node.server.log_text()).collect(),
        };
        // Followers that fail by an error keep their leader in office, unless the machine holds it up.
        let has_kept_office =
            self.fleet.info(leader).and_then(|mut info| info.remove("raft_current_term")) == term;
        let is_crash = matches!(defect, Defect::Crashes | Defect::Asserts);
        let was_leader_lost = death_ms.is_some() || !is_answered || !has_kept_office && !is_crash;
        let outcome =
            Outcome { last_byte: if is_answered { outcome.last_byte } else { "b".into() }, ..outcome };
        if let Some(loss) = write.judge(&outcome, was_leader_lost)? {
            self.fleet.effects.add("losses that were reported", 1);
            self.ask_leader(&format!("RAFT.CLUSTER ACKNOWLEDGE {loss}"))?;
        }
        // The copies outside the cluster have executed the write, even if it is lost.
        self.ask_leader(&format!("SET {} gone PX 1", write.key))?;
        Ok(is_answered.then_some(Undo::Nothing))
    }

    /// Looks after the servers until `find` has a result.
    fn tend_until<T>(&mut self, what: &'static str, mut find: impl FnMut(&Self) -> Option<T>) -> Result<T> {
        let deadline = Instant::now() + self.bound;
        loop {
            self.tick()?;
            if let Some(found) = find(self) {
                return Ok(found);
            }
            if Instant::now() > deadline {
                return Err(self.fleet.not_alive(what, self.bound));
            }
            std::thread::sleep(TICK);
        }
    }

    pub(super) fn ask_leader(&mut self, line: &str) -> Result<Value> {
        self.tend_until("answer of a leader", |nemesis| {
            nemesis.fleet.ask(nemesis.leader(), line, 25 * TICK).filter(|reply| !reply.is_error(""))
        })
    }

    /// Waits until each node has executed what is committed now, and has no trouble.
    fn await_sound_nodes(&mut self) -> Result<()> {
        let mut wanted = None;
        self.tend_until("end of the doubt after a defect", |nemesis| {
            let number = |node, field| nemesis.fleet.info(node)?.get(field)?.parse::<u64>().ok();
            let end = nemesis
                .fleet
                .ask(nemesis.leader(), "RAFT.CHANGES", 25 * TICK)
                .filter(|it| !it.is_error(""))?;
            let wanted = *wanted.get_or_insert(end.array()[0].integer() as u64 - 1);
            let is_sound = |node| number(node, "raft_last_applied_index") >= Some(wanted);
            (nemesis.active.is_empty() && nemesis.fleet.with_dataset().into_iter().all(is_sound))
                .then_some(())
        })
    }
}
