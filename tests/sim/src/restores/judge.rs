//! The checks of restores, by the committed log and the administrators' replies.
//!
//! * The transaction of a restore gives all keys of its pattern their state of the wanted moment, and changes no other.
//! * A moment that is a time has each write before that second which was committed before the order, and no later one.
//! * The undo that a node keeps is the dataset just before that transaction (U4).
//! * A restore is done at most once, only after its confirmation, and never after it was abandoned (U1, U3).
//! * A reply that says `restored` or `nothing was restored` is true. After the faults each order has its reply, and no
//!   spare database is left.
//! * The clients' histories are linearizable, with each restore taking effect at its commit (`eras.rs`).

use super::eras::Eras;
use super::mistakes::FLUSH;
use super::{Order, Target};
use crate::coverage;
use crate::eviction::LASTING_MS;
use crate::features::Feature;
use crate::redis::dataset::{Dataset, LIST_DB, TEXT_DB, each_command};
use crate::redis::keyspace::DATABASES;
use crate::simulation::Simulation;
use redisraft_consensus::Index;
use redisraft_text::glob;
use std::collections::{BTreeMap, BTreeSet};

/// The id of a receipt, and whether it says "done".
pub(super) fn receipt<'w>(words: &[&'w [u8]]) -> Option<(&'w str, bool)> {
    let [b"DEL", key] = words else { return None };
    let mut parts = std::str::from_utf8(key.strip_prefix(b"__raft_restore__ ")?).ok()?.split(' ');
    Some((parts.next()?, parts.next()? == "done"))
}

pub(super) fn has_command(payload: &[u8], is_meant: impl Fn(&[&[u8]]) -> bool) -> bool {
    let mut is_found = false;
    each_command(payload, |_, words| is_found |= is_meant(words));
    is_found
}

pub fn digest_without_spares(dataset: &Dataset) -> u64 {
    let mut rest = dataset.clone();
    (LIST_DB + 1..DATABASES).for_each(|db| _ = rest.apply(db, &[b"FLUSHDB"]));
    rest.digest()
}

impl Order {
    /// The last entry of the wanted moment. That of a time is what the plan says.
    fn entry(&self) -> Option<Index> {
        match self.target {
            Target::Entry(index) => Some(index),
            Target::Time(_) => {
                let (_, rest) =
                    self.plan.as_ref()?.split_once("up to entry ").expect("a plan names its entry");
                rest.split_whitespace().next()?.parse().ok()
            }
            Target::Undo(_) | Target::Entries { .. } | Target::Flush => None,
        }
    }

    fn check_effect(&self, past: &Dataset, before: &Dataset, after: &Dataset) {
        let pattern = self.pattern.unwrap_or("*").as_bytes();
        for db in 0..DATABASES {
            for key in [past, before, after].iter().flat_map(|dataset| dataset.keys_in(db)) {
                let (is_selected, found) = (glob::matches(pattern, key), after.dump_key(db, key));
                // The other databases of the past were the spare ones of some restore.
                let wanted = match is_selected {
                    true => past.dump_key(db, key).filter(|_| [TEXT_DB, LIST_DB].contains(&db)),
                    false => before.dump_key(db, key),
                };
                let has_expired =
                    is_selected && found.is_none() && matches!(wanted, Some((_, Some(..LASTING_MS))));
                assert!(
                    found == wanted || has_expired,
                    "U2: a restore leaves {} of database {db} as {found:?}, and not as {wanted:?}: {self:?}",
                    key.escape_ascii()
                );
            }
        }
    }

    fn check_reply(&self, is_done: bool) {
        let Some(outcome) = self.outcome.as_ref().filter(|text| !text.starts_with("it is not known")) else {
            return;
        };
        assert_eq!(outcome.starts_with("restored"), is_done, "U3: the log contradicts the reply to {self:?}");
        if outcome.starts_with("nothing was restored") {
            coverage::mark("nothing was restored");
        }
    }

    fn mark_done(&self) {
        let has = |text: &Option<String>, words| text.as_ref().is_some_and(|text| text.contains(words));
        let marks = [
            (self.is_at_leader, "restored at the leader"),
            (!self.is_at_leader, "restored at a follower"),
            (has(&self.plan, "by: a swap"), "restored by a swap"),
            (has(&self.plan, "by: one transaction"), "restored by a transaction"),
            (has(&self.plan, "and the entries after it"), "restored from backups"),
            (has(&self.outcome, "reply was lost"), "restored although the leader's reply was lost"),
            (self.undo.is_some(), "undo compared"),
            (self.pattern.is_some(), "restored by a pattern"),
            (matches!(self.target, Target::Time(_)), "restored to a time"),
            (matches!(self.target, Target::Undo(_)), "restore undone"),
        ];
        marks.into_iter().filter(|(is_seen, _)| *is_seen).for_each(|(_, name)| coverage::mark(name));
    }
}

impl Simulation {
    /// What restores still owe after the faults.
    pub fn unfinished_restore(&self) -> Option<String> {
        self.restores.home.as_ref()?;
        let lives = |order: &Order| {
            self.machines[order.host].process.as_ref().is_some_and(|it| it.life == order.life)
        };
        if let Some(order) =
            self.restores.orders.iter().find(|order| order.request_id.is_some() && lives(order))
        {
            return Some(format!("there is no reply to {order:?}"));
        }
        let is_left = |db: &u32| *db > LIST_DB && self.judge.dataset().keys_in(*db).next().is_some();
        (0..DATABASES).find(is_left).map(|db| format!("a restore has left keys in database {db}"))
    }

    /// Takes the bundles that a restore has changed out of the history, and judges them.
    pub fn judge_restores(&mut self) {
        if !self.plan.has(Feature::Restores) {
            return;
        }
        let orders = &self.restores.orders;
        let wanted: BTreeSet<Index> = orders.iter().filter_map(Order::entry).collect();
        let (mut dataset, mut pasts, mut eras) = (Dataset::default(), BTreeMap::new(), Eras::default());
        // The dataset before each restore that was done, by its order.
        let (mut done, mut abandoned) = (BTreeMap::<usize, Dataset>::new(), BTreeSet::new());
        for (index, (payload, at_us)) in (1..).zip(self.judge.entries.iter().flatten()) {
            let (has_receipt, mut begun) = (has_command(payload, |words| receipt(words).is_some()), None);
            each_command(payload, |db, words| match (words[0], receipt(words)) {
                (b"MULTI", _) => begun = has_receipt.then(|| dataset.clone()),
                (b"EXEC" | b"PING", _) => begun = None,
                (_, Some((id, false))) => _ = abandoned.insert(id.to_string()),
                (_, Some((id, true))) => {
                    let at = orders.iter().position(|order| order.id() == Some(id) && order.is_confirmed);
                    let at = at.unwrap_or_else(|| panic!("U1: restore {id} is done without a confirmation"));
                    let (order, before) = (&orders[at], begun.take().unwrap_or_else(|| dataset.clone()));
                    assert!(
                        !abandoned.contains(id) && !done.contains_key(&at),
                        "U3: restore {id} has ended before"
                    );
                    if !order.keeps_later {
                        let past = match order.target {
                            Target::Undo(undone) => done.get(&undone),
                            _ => order.entry().and_then(|index| pasts.get(&index)),
                        };
                        let past = past.unwrap_or_else(|| panic!("there never was the moment of {order:?}"));
                        order.check_effect(past, &before, &dataset);
                    }
                    let is_kept = order.undo.is_none_or(|undo| undo == digest_without_spares(&before));
                    assert!(is_kept, "U4: the undo is not the dataset before {order:?}");
                    order.mark_done();
                    eras.restored(*at_us, self.workload.bundles(), &before, &dataset);
                    done.insert(at, before);
                }
                _ if words == FLUSH => {
                    let before = dataset.clone();
                    dataset.apply(db, words);
                    eras.restored(*at_us, self.workload.bundles(), &before, &dataset);
                }
                _ => {
                    dataset.apply(db, words);
                    eras.written(words);
                }
            });
            self.judge.losses.apply(index, &mut dataset);
            pasts.extend(wanted.contains(&index).then(|| (index, dataset.clone())));
        }
        for (at, order) in orders.iter().enumerate() {
            order.check_reply(done.contains_key(&at));
            self.check_time(order);
        }
        self.judge_mistakes();
        eras.judge(&mut self.history);
    }

    fn check_time(&self, order: &Order) {
        let (Target::Time(second), Some(last)) = (&order.target, order.entry()) else { return };
        let before = self.judge.seconds.range(..=last).next_back().map(|(_, second)| second);
        assert!(
            before < Some(second),
            "entry {last} is of second {before:?}, which is too late for {order:?}"
        );
        let entries = self.judge.entries.as_ref().expect("the seed has restores");
        let is_earlier = |index: &Index| self.judge.seconds.get(index) < Some(second);
        let writes =
            |index: &Index| has_command(&entries[*index as usize - 1].0, |words| words[0] != b"PING");
        let missed = (last + 1..=order.committed).take_while(is_earlier).find(writes);
        assert_eq!(missed, None, "a committed write before the wanted time is missing from {order:?}");
    }
}
