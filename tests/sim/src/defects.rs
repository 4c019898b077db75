//! The judge of the feature `defects`, whose writes are in `redis/defects.rs`. All other faults strike meanwhile, so a
//! leader dies at each step of a repair.
//!
//! A server that confirms an entry has the leader's values of the exposed keys. Only a committed loss changes them, and
//! only keys that it names. When the faults are over, one more defect must cost nothing.

use crate::coverage;
use crate::disk::Crash;
use crate::features::Feature;
use crate::network::Host;
use crate::redis::dataset::{Dataset, Item, Key};
use crate::simulation::Simulation;
use redisraft_consensus::{Index, Role, Term};
use redisraft_model::dataset::failures::Note;
use redisraft_model::dataset::rollback;
use redisraft_model::records::failures::Record;
use redisraft_storage::log::Entry;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Losses {
    /// For each entry that a leader has appended while in doubt, that leader's exposed keys.
    declared: BTreeMap<(Index, Term), BTreeMap<Key, Item>>,
    committed: u64,
    /// The keys that each loss has changed, by its entry.
    changes: BTreeMap<Index, Vec<(Key, Option<Item>)>>,
}

impl Losses {
    /// If the entry is a loss, gives the `reference` the keys of its leader.
    pub fn committed(&mut self, entry: &Entry, reference: &mut Dataset) {
        let loss = match Record::decode(&entry.payload) {
            Some(Record::Lost(loss)) => loss,
            Some(Record::Gap) => return coverage::mark("gap logged"),
            _ => return,
        };
        coverage::mark("loss accepted");
        self.committed += 1;
        // The leader may have appended further entries in the same turn.
        let mut later = self.declared.range((entry.index, 0)..);
        let (_, kept) = later.find(|((_, term), _)| *term == entry.term).expect("its leader was in doubt");
        let before = reference.exposed();
        let is_vague =
            loss.number == 0 || ["other keys", "not known"].iter().any(|it| loss.text.contains(it));
        for key in kept.keys().chain(before.keys()).filter(|key| kept.get(*key) != before.get(*key)) {
            let name = rollback::Key { database: key.0, name: key.1.clone() }.to_string();
            assert!(is_vague || loss.text.contains(&name), "J5: {name} is lost, and not named: {loss}");
            self.changes.entry(entry.index).or_default().push((key.clone(), kept.get(key).cloned()));
        }
        self.apply(entry.index, reference);
    }

    pub fn have_changed(&self, db: u32, name: &[u8]) -> bool {
        self.changes.values().flatten().any(|(key, _)| key.0 == db && key.1 == name)
    }

    /// Changes the keys that a loss in this entry has changed.
    pub fn apply(&self, index: Index, dataset: &mut Dataset) {
        for (key, item) in self.changes.get(&index).into_iter().flatten() {
            dataset.replace(key.clone(), item.clone());
        }
    }
}

impl Simulation {
    /// The server of `host` has crashed at a command of its feed.
    pub fn crash_at_fed_command(&mut self, host: Host) {
        coverage::mark("fed command crashed");
        let process = self.machines[host].process.as_mut().expect("it had a turn");
        let span = process.server.defects.running.filter(|span| span.index > 0);
        assert!(
            span.is_none_or(|span| !process.world.notes.contains(&Note::Crash(span))),
            "J6: {span:?} again"
        );
        process.world.notes.extend(span.map(Note::Crash));
        process.node.iter().for_each(|node| node.announce_crash(&mut process.world));
        self.send_frames(host);
        self.crash_as(host, Crash::Process);
    }

    /// To be called after each turn of a node.
    pub fn note_declared_loss(&mut self, host: Host) {
        let Some(process) = &self.machines[host].process else { return };
        let Some(raft) = process.node.as_ref().map(|node| node.raft()) else { return };
        if raft.role() == Role::Leader && process.server.defects.feed_errors.is_in_doubt() {
            let last = (raft.last().index, raft.last().term);
            self.judge.losses.declared.entry(last).or_insert_with(|| process.server.dataset.exposed());
        }
    }

    /// To be called when the cluster has converged, and no client writes.
    pub fn plant_defect(&mut self) {
        let Some(leader) = self.leader().filter(|_| self.plan.has(Feature::Defects)) else { return };
        let (losses, before) = (self.judge.losses.committed, self.judge.dataset().exposed_digest());
        let term = self.judge.newest_term();
        let server = &mut self.machines[leader].process.as_mut().expect("it leads").server;
        server.defects.planted = Some("OTHER.BREAK exposed:0 planted FAIL".into());
        self.converge(0, |simulation| {
            let is_written = simulation.judge.dataset().exposed_digest() != before;
            match is_written || simulation.judge.newest_term() > term {
                true => simulation.unfinished(),
                false => Some("the planted defect is not committed".into()),
            }
        });
        // A late hand-over may take the leader's dataset away.
        if self.judge.newest_term() == term {
            assert_eq!(self.judge.losses.committed, losses, "J5: a loss beside a leader that has the keys");
            coverage::mark("planted defect mended");
        }
    }
}
