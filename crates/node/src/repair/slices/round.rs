//! One round over the leader's keys: which slice comes next, and what follows from the nodes' readouts.

use super::{Effect, INQUIRY_US, View};
use crate::frames::{SliceFrame, SliceId};
use crate::repair::verdict::{Known, consequence, judge};
use bytes::Bytes;
use redisraft_consensus::NodeId;
use redisraft_model::dataset::digest::DIGEST_BYTES;
use redisraft_model::dataset::slices::{
    Item, ItemDigest, Order, Part, Readout, Slice, Walk, encode_items, key_name,
};
use redisraft_model::server::version::can_follow;
use redisraft_model::status::SliceStatus;
use std::collections::{BTreeMap, BTreeSet};

/// The most keys among the suspects, which must fit into one slice.
const SUSPECT_KEYS: usize = 6;
/// The most kinds of things that are named as not compared.
const SKIPPED_KINDS: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Walk,
    /// The keys that a follower has listed.
    Search,
    /// The suspects.
    Verdict,
}

struct Suspect {
    item: Item,
    /// The nodes that have read it otherwise than the leader.
    dissent: Vec<NodeId>,
}

/// The search for a key that the leader lacks, on a node that has more.
struct Search {
    node: NodeId,
    database: u32,
    /// `None` when the node has listed its last key.
    cursor: Option<u64>,
    listed: Bytes,
}

pub(super) struct Round {
    began_us: u64,
    walk: Walk,
    /// The nodes that have answered every slice (N41).
    complete: BTreeSet<NodeId>,
    suspects: Vec<Suspect>,
    /// When the suspects are judged at the latest. `None` if none is new.
    verdict_us: Option<u64>,
    /// A round hurries only until its first verdict, because a difference that nobody repairs may be in every slice.
    has_verdict: bool,
    search: Option<Search>,
    /// What was not compared, how often, and in which key first.
    skipped: BTreeMap<String, (u64, String)>,
}

/// What the leader and at least one other node have read of a slice.
pub(super) struct Readouts {
    id: SliceId,
    leader: NodeId,
    /// Without its readout.
    slice: Slice,
    by_node: BTreeMap<NodeId, Readout>,
}

impl Readouts {
    pub fn new(
        id: SliceId,
        leader: NodeId,
        mut slice: Slice,
        mut by_node: BTreeMap<NodeId, Readout>,
    ) -> Readouts {
        by_node.insert(leader, std::mem::take(&mut slice.readout));
        Readouts { id, leader, slice, by_node }
    }

    fn seen(&self, node: NodeId, at: usize) -> ItemDigest {
        self.by_node[&node].seen[at]
    }

    /// Why the item at this position proves nothing, if it does not.
    fn blocker(&self, at: usize) -> Option<&'static str> {
        let (is_opaque, readers) =
            (matches!(self.slice.items[at].part, Part::Opaque(_)), self.by_node[&self.leader].readers);
        if is_opaque && self.by_node.values().any(|readout| readout.readers != readers) {
            return Some("values of other modules, as not all nodes have the same versions");
        }
        let is_unknown = self.by_node.values().any(|readout| readout.seen[at] == ItemDigest::Unknown);
        is_unknown.then_some("values that a node could not read at that moment")
    }

    fn comparable(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.slice.items.len()).filter(|at| self.blocker(*at).is_none())
    }

    /// How the dataset of `node` differs from that of `other` in the item at this position, if it does.
    fn describe(&self, at: usize, node: NodeId, other: NodeId) -> Option<String> {
        let Item { database, key, part } = &self.slice.items[at];
        let how = match (self.seen(node, at), self.seen(other, at)) {
            (seen, expected) if seen == expected => return None,
            (ItemDigest::Value(keys), ItemDigest::Value(expected)) if *part == Part::Size => {
                return Some(format!("database {database} has {keys} keys in place of {expected}"));
            }
            (ItemDigest::Missing, _) => "missing",
            (_, ItemDigest::Missing) => "extra",
            _ => "changed",
        };
        Some(format!("{} is {how}", key_name(*database, key)))
    }

    /// The first difference between two nodes. A key says more than the size of a database.
    fn first_difference(&self, node: NodeId, other: NodeId) -> String {
        let mut positions: Vec<usize> = self.comparable().collect();
        positions.sort_by_key(|at| self.slice.items[*at].part == Part::Size);
        positions.into_iter().find_map(|at| self.describe(at, node, other)).expect("the nodes differ")
    }

    /// Each member, with a digest that it shares with those that have read all items alike.
    fn known(&self, view: &View) -> Vec<Known> {
        let digest = |node: NodeId| {
            let agrees =
                |other: &NodeId| self.comparable().all(|at| self.seen(node, at) == self.seen(*other, at));
            let first = self.by_node.keys().copied().find(agrees).expect("a node agrees with itself");
            let mut digest = [0; DIGEST_BYTES];
            digest[..size_of_val(&first)].copy_from_slice(&first.to_le_bytes());
            digest
        };
        view.members
            .iter()
            .map(|it| it.with(self.by_node.contains_key(&it.id).then(|| digest(it.id))))
            .collect()
    }
}

impl Round {
    pub fn new(seed: u64, view: &View) -> Round {
        Round {
            began_us: view.now_us,
            walk: Walk { seed, ..Walk::default() },
            complete: view.members.iter().map(|member| member.id).collect(),
            suspects: Vec::new(),
            verdict_us: None,
            has_verdict: false,
            search: None,
            skipped: BTreeMap::new(),
        }
    }

    /// The keys that were compared, also as a percentage of those that the round began with.
    pub fn progress(&self) -> (u64, Option<u64>) {
        (self.walk.keys_read, Some((100 * self.walk.keys_read / self.walk.keys_at_first.max(1)).min(99)))
    }

    /// Whether the round has read a smaller part of its keys than has passed of `allowed_us`.
    pub fn is_late(&self, now_us: u64, allowed_us: u64) -> bool {
        100 * (now_us - self.began_us) / allowed_us > self.progress().1.unwrap_or(0)
    }

    pub fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    pub fn hurries(&self) -> bool {
        self.verdict_us.is_some() && !self.has_verdict
    }

    pub fn next(&self, now_us: u64) -> (Purpose, Order) {
        let is_due = self.verdict_us.is_some_and(|verdict_us| now_us >= verdict_us);
        match &self.search {
            Some(search) if !is_due => (Purpose::Search, Order::Given(search.listed.clone())),
            None if !is_due && !self.walk.is_over() => (Purpose::Walk, Order::Next(self.walk.clone())),
            _ => (Purpose::Verdict, Order::Given(encode_items(self.suspects.iter().map(|it| &it.item)))),
        }
    }

    /// The database and the cursor at which `node` is to list its keys.
    pub fn listing(&self, node: NodeId) -> Option<(u32, u64)> {
        self.search.as_ref().filter(|it| it.node == node).and_then(|it| Some((it.database, it.cursor?)))
    }

    pub fn end_search(&mut self) {
        self.search = None;
    }

    /// Takes the readouts of the slice that [`Round::next`] has ordered. Returns whether the round is over.
    pub fn take(
        &mut self,
        view: &View,
        purpose: Purpose,
        mut readouts: Readouts,
        status: &mut SliceStatus,
        effects: &mut Vec<Effect>,
    ) -> bool {
        self.complete.retain(|node| readouts.by_node.contains_key(node));
        let mut different = Vec::new();
        match purpose {
            Purpose::Walk => {
                self.walk = readouts.slice.walk.take().expect("the server says where the walk goes on");
                self.note_skipped(&mut readouts);
                self.note_suspects(&readouts, view.now_us, status);
            }
            Purpose::Search => {
                self.go_on_searching(&readouts);
                self.note_suspects(&readouts, view.now_us, status);
            }
            Purpose::Verdict => different = self.judge(view, &readouts, status, effects),
        }
        let is_over = self.walk.is_over() && (purpose == Purpose::Verdict || !self.has_suspects());
        let index = readouts.id.at.index;
        let equal = self.complete.iter().filter(|node| !different.contains(node)).count() as u64;
        if is_over || !different.is_empty() {
            effects.push(Effect::Compared { index, equal, different: different.len() as u64 });
        }
        if is_over {
            status.rounds += 1;
            status.skipped = self.skipped.values().map(|(count, _)| count).sum();
            let skipped =
                self.skipped.iter().map(|(what, (count, key))| format!("{what} ({count}, such as {key})"));
            if !self.skipped.is_empty() {
                log::info!(
                    "{equal} of {} nodes agree at entry {index}; not compared: {}",
                    view.members.len(),
                    Vec::from_iter(skipped).join(", ")
                );
            }
        }
        is_over
    }

    fn note_skipped(&mut self, readouts: &mut Readouts) {
        let mut skipped = std::mem::take(&mut readouts.slice.skipped);
        for (at, Item { database, key, .. }) in readouts.slice.items.iter().enumerate() {
            skipped.extend(readouts.blocker(at).map(|what| (what.to_string(), key_name(*database, key))));
        }
        for (what, key) in skipped {
            let is_named = self.skipped.len() < SKIPPED_KINDS || self.skipped.contains_key(&what);
            self.skipped.entry(if is_named { what } else { "others".into() }).or_insert((0, key)).0 += 1;
        }
    }

    fn note_suspects(&mut self, readouts: &Readouts, now_us: u64, status: &mut SliceStatus) {
        let leader = readouts.leader;
        for at in readouts.comparable() {
            let (item, own) = (&readouts.slice.items[at], readouts.seen(leader, at));
            let dissent: Vec<NodeId> =
                readouts.by_node.keys().copied().filter(|node| readouts.seen(*node, at) != own).collect();
            let Some(first) = dissent.first().copied() else { continue };
            if self.verdict_us.is_none() {
                let text =
                    format!("node {first}: {}", readouts.describe(at, first, leader).expect("it differs"));
                log::warn!(
                    "datasets may differ at entry {}, beside the leader's on {text}",
                    readouts.id.at.index
                );
                (status.difference, self.verdict_us) = (text, Some(now_us + INQUIRY_US));
            }
            let has_more = |node: &&NodeId| match (readouts.seen(**node, at), own) {
                (ItemDigest::Value(keys), ItemDigest::Value(own)) => item.part == Part::Size && keys > own,
                _ => false,
            };
            if let Some(node) = dissent.iter().find(has_more).filter(|_| self.search.is_none()) {
                self.search = Some(Search {
                    node: *node,
                    database: item.database,
                    cursor: Some(0),
                    listed: Bytes::new(),
                });
            }
            self.suspect(Suspect { item: item.clone(), dissent });
        }
    }

    /// Keeps the first and the latest key for each way in which the nodes are divided, and likewise two sizes. A write may
    /// remove a difference before the verdict.
    fn suspect(&mut self, new: Suspect) {
        let is_key = |suspect: &Suspect| suspect.item.part != Part::Size;
        let keys = self.suspects.iter().filter(|suspect| is_key(suspect)).count();
        let mut alike =
            self.suspects.iter_mut().filter(|it| it.dissent == new.dissent && is_key(it) == is_key(&new));
        match alike.nth(1) {
            Some(latest) => *latest = new,
            None if keys < SUSPECT_KEYS || !is_key(&new) => self.suspects.push(new),
            None => {}
        }
    }

    fn go_on_searching(&mut self, readouts: &Readouts) {
        self.search = self.search.take().and_then(|search| {
            let Readout { seen, listed, cursor, .. } = readouts.by_node.get(&search.node)?;
            let is_extra = |at| {
                seen[at] != ItemDigest::Missing && readouts.seen(readouts.leader, at) == ItemDigest::Missing
            };
            let goes_on = search.cursor.is_some() && !(0..seen.len()).any(is_extra);
            goes_on.then(|| Search {
                cursor: (*cursor != 0).then_some(*cursor),
                listed: listed.clone(),
                ..search
            })
        });
    }

    /// Gives the verdict on the suspects (N42), and returns the nodes that differ from the most.
    fn judge(
        &mut self,
        view: &View,
        readouts: &Readouts,
        status: &mut SliceStatus,
        effects: &mut Vec<Effect>,
    ) -> Vec<NodeId> {
        (self.verdict_us, self.has_verdict, self.search) = (None, true, None);
        let (mut known, id, index) = (readouts.known(view), readouts.id, readouts.id.at.index);
        // A server may be unable to load the snapshot of another release, so only its own release can overrule it.
        let strict = judge(&known);
        let mut wrong = if strict.is_decided { strict.different } else { Vec::new() };
        known.iter_mut().for_each(|node| node.server = None);
        let mut verdict = judge(&known);
        let overrules = view.leader_prevails && verdict.side_with(view.id, &known);
        if overrules {
            let server = |id: NodeId| view.members.iter().find(|member| member.id == id)?.server;
            let can_load =
                |id: &NodeId| server(*id).zip(server(view.id)).is_none_or(|it| can_follow(it.0, it.1));
            wrong = verdict.different.iter().copied().filter(can_load).collect();
        }
        if verdict.different.is_empty() || !wrong.is_empty() {
            self.suspects.clear();
        }
        let most = known.iter().find(|node| node.digest.is_some() && !verdict.different.contains(&node.id));
        for node in verdict.different.iter().copied() {
            let text = readouts.first_difference(node, most.expect("others differ from it").id);
            let differs = format!("the dataset of node {node} differs at entry {index}");
            status.difference = format!("node {node}: {text}");
            if wrong.contains(&node) {
                log::error!("{differs}: {}; {text}", consequence(overrules));
                effects.extend(overrules.then_some(Effect::Overrule(node, id.at)));
                effects.push(match node == view.id {
                    true => Effect::Differs { at: id.at },
                    false => Effect::Send(node, SliceFrame::Differs { id, text }),
                });
            } else if verdict.is_decided {
                log::error!(
                    "{differs}: remove that node, as no majority has its release of the server; {text}"
                );
            } else {
                log::error!(
                    "datasets differ at entry {index}, and no majority has the same: compare them, and remove the nodes \
                     with the wrong ones; on node {node} {text}"
                );
            }
        }
        verdict.different
    }
}
