//! The feature `mistakes`: in a seed with `restores`, administrators flush databases, and restore with `KEEP-LATER`.
//!
//! The judge shares no code with the product. It replays the committed log on a model that counts the changes of each
//! key. If a key has changed since the mistake, the restore must leave that key as it is (U11). Every other key that
//! matches the pattern must get its value from before the mistake.

use super::judge::receipt;
use super::{Order, Target};
use crate::coverage;
use crate::defects::Losses;
use crate::eviction::LASTING_MS;
use crate::features::Feature;
use crate::redis::dataset::{Dataset, LIST_DB, TEXT_DB, each_command};
use crate::redis::keyspace::DATABASES;
use crate::simulation::Simulation;
use redisraft_consensus::Index;
use redisraft_text::glob;
use std::collections::BTreeMap;

/// An administrator's flush. The flushes that restores send are `ASYNC`, so the judge can tell the two apart.
pub const FLUSH: &[&[u8]] = &[b"FLUSHDB", b"SYNC"];

#[derive(Clone, Default)]
struct Model {
    dataset: Dataset,
    /// How often each database was flushed or swapped. A flush or swap counts as a write to every key, even a missing
    /// key.
    replaced: [u64; DATABASES as usize],
}

impl Model {
    fn apply(&mut self, db: u32, words: &[&[u8]]) {
        self.dataset.apply(db, words);
        let number = |word: &&[u8]| redisraft_text::number::<usize>(word).expect("a database");
        match words[0] {
            b"FLUSHDB" => self.replaced[db as usize] += 1,
            b"SWAPDB" => words[1..].iter().for_each(|word| self.replaced[number(word)] += 1),
            _ => {}
        }
    }

    fn version(&self, db: u32, key: &[u8]) -> (u64, u64) {
        (self.replaced[db as usize], self.dataset.version(db, key))
    }
}

impl Order {
    /// The entry of the flush that the plan reverts.
    fn flush_entry(&self) -> Option<Index> {
        self.plan.as_ref()?.split_once("1 FLUSHDB in entry ")?.1.lines().next()?.parse().ok()
    }

    /// Checks the result of a restore. The first pair has the models before and after the mistake, and the second pair
    /// those before and after the restore.
    fn check_kept(
        &self,
        [past, wrong]: [&Model; 2],
        [before, after]: [&Model; 2],
        planned: &Model,
        losses: &Losses,
    ) {
        let pattern = self.pattern.unwrap_or("*").as_bytes();
        for db in [TEXT_DB, LIST_DB] {
            for key in [past, before, after].iter().flat_map(|model| model.dataset.keys_in(db)) {
                // A loss changes a key without a write, so it is neither part of a mistake nor a later write.
                if losses.have_changed(db, key) {
                    continue;
                }
                let value = |model: &Model| model.dataset.dump_key(db, key);
                let returns =
                    glob::matches(pattern, key) && before.version(db, key) == wrong.version(db, key);
                let (found, wanted) = (value(after), value(if returns { past } else { before }));
                let has_expired =
                    returns && found.is_none() && matches!(wanted, Some((_, Some(..LASTING_MS))));
                assert!(
                    found == wanted || has_expired,
                    "U11: a restore leaves {} of database {db} as {found:?}, and not as {wanted:?}: {self:?}",
                    key.escape_ascii()
                );
                if glob::matches(pattern, key) && value(past) != value(wrong) {
                    coverage::mark(match returns {
                        true => "key of a mistake taken back",
                        false if planned.version(db, key) == wrong.version(db, key) => {
                            "write after the plan kept"
                        }
                        false => "write before the plan kept",
                    });
                }
            }
        }
        let is_swap = self.plan.as_ref().is_some_and(|plan| plan.contains("by: a swap"));
        coverage::mark(match self.target {
            Target::Flush if is_swap => "flush taken back by a swap",
            Target::Undo(_) => "restore taken back with later writes",
            _ => "mistake taken back by a transaction",
        });
    }
}

impl Simulation {
    /// Makes restores frequent, because a short seed would otherwise have few.
    pub fn order_restores_often(&mut self) {
        self.restores.period_us = 100_000;
    }

    /// Hides from the leader the later writes that the restoring node has found in its log. A test uses this to make
    /// the judge fail.
    pub fn hide_logged_writes(&mut self) {
        self.restores.hides_logged_writes = true;
    }

    /// Adds `KEEP-LATER` to most orders. For some of those orders, flushes a database as the mistake.
    pub(super) fn draw_mistake(&mut self, order: &mut Order) {
        let (leader, random) = (self.leader(), &mut self.restores.mistakes);
        order.keeps_later = self.plan.has(Feature::Mistakes) && random.chance(700);
        if !order.keeps_later || matches!(order.target, Target::Undo(_)) {
            return;
        }
        let last = order.committed.saturating_sub(random.below(5)).max(2);
        order.target = Target::Entries { after: last.saturating_sub(random.between(1, 40)).max(1), last };
        if let Some(leader) = leader.filter(|_| random.chance(400)) {
            order.target = Target::Flush;
            let process = self.machines[leader].process.as_mut().expect("it leads");
            process.server.flush_soon(*random.pick(&[TEXT_DB, LIST_DB]));
            self.plan_turns(leader);
        }
    }

    pub(super) fn judge_mistakes(&self) {
        let orders = &self.restores.orders;
        if !orders.iter().any(|order| order.keeps_later) {
            return;
        }
        let is_wanted = |order: &Order, index| {
            order.planned_at == index
                || matches!(order.target, Target::Entries { after, last } if [after, last].contains(&index))
        };
        let (mut model, mut entries) = (Model::default(), BTreeMap::new());
        // The models before and after each flush, by its entry, and before and after each restore, by its order.
        let (mut flushes, mut restores) =
            (BTreeMap::<Index, [Model; 2]>::new(), BTreeMap::<usize, [Model; 2]>::new());
        for (index, (payload, _)) in (1..).zip(self.judge.entries.iter().flatten()) {
            let has_receipt = super::judge::has_command(payload, |words| receipt(words).is_some());
            let mut begun = None;
            let writes =
                if redisraft_model::records::carried::gap(payload).is_some() { &[] } else { &payload[..] };
            each_command(writes, |db, words| match (words[0], receipt(words)) {
                (b"MULTI", _) => begun = has_receipt.then(|| model.clone()),
                (b"EXEC" | b"PING", _) | (_, Some((_, false))) => {}
                (_, Some((id, true))) => {
                    let at = orders.iter().position(|order| order.id() == Some(id)).expect("it was ordered");
                    restores.insert(at, [begun.take().expect("a restore is a transaction"), model.clone()]);
                }
                _ => {
                    let before = (words == FLUSH).then(|| model.clone());
                    model.apply(db, words);
                    flushes.extend(before.map(|before| (index, [before, model.clone()])));
                }
            });
            self.judge.losses.apply(index, &mut model.dataset);
            entries
                .extend(orders.iter().any(|order| is_wanted(order, index)).then(|| (index, model.clone())));
        }
        for (order, restore) in
            restores.iter().map(|(at, it)| (&orders[*at], it)).filter(|it| it.0.keeps_later)
        {
            let mistake = match order.target {
                Target::Entries { after, last } => [&entries[&after], &entries[&last]],
                Target::Undo(undone) => restores[&undone].each_ref(),
                _ => {
                    let index = order.flush_entry().expect("a plan names its flush");
                    let missed = flushes.keys().find(|later| (index + 1..=order.committed).contains(later));
                    assert_eq!(missed, None, "U8: there was a later flush than that of {order:?}");
                    flushes[&index].each_ref()
                }
            };
            order.check_kept(mistake, restore.each_ref(), &entries[&order.planned_at], &self.judge.losses);
        }
    }
}
