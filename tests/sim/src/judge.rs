//! Checks the safety properties across machines (Raft paper, figure 3), and that datasets match their logs.

use crate::coverage;
use crate::disk::was_injected;
use crate::eviction::{EVICTIONS, Evictions};
use crate::jobs::Jobs;
use crate::messages::Messages;
use crate::redis::Applied;
use crate::redis::dataset::{Dataset, each_command};
use crate::store::Store;
use bytes::Bytes;
use redisraft_consensus::{Index, Role, Term};
use redisraft_groups::call::{self, Words};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::Members;
use redisraft_model::records::timestamp::Timestamp;
use redisraft_model::shared_config::Change;
use redisraft_node::Node;
use redisraft_storage::log::{Entry, Kind, LogError, RecordInfo};
use redisraft_storage::snapshot::About;
use std::collections::BTreeMap;

/// One committed entry: what all must agree on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Decided {
    term: Term,
    kind: Kind,
    payload_crc: u32,
}

impl Decided {
    fn of(entry: &Entry) -> Decided {
        Decided { term: entry.term, kind: entry.kind, payload_crc: entry.payload_crc }
    }
}

/// Knows the one history that all nodes must tell.
#[derive(Default)]
pub struct Judge {
    /// Who led in each term.
    leaders: BTreeMap<Term, u64>,
    decided: Vec<Decided>,
    /// For each decided entry, the term of the node that was first seen to commit it.
    committed_in: Vec<Term>,
    /// A dataset that is given every committed entry, and its digest after each.
    reference: Dataset,
    digests: Vec<u64>,
    exposed_digests: Vec<u64>,
    pub losses: crate::defects::Losses,
    /// The payload bytes up to and including each entry.
    ends: Vec<u64>,
    /// Entries that changed the membership, and what they made it.
    members: BTreeMap<Index, Members>,
    /// The entries that are timestamps, and their seconds.
    pub seconds: BTreeMap<Index, i64>,
    pub shared: crate::sharing::Committed,
    /// For each entry, when a node first knew it to be committed.
    committed_us: Vec<u64>,
    pub evictions: Evictions,
    pub messages: Messages,
    pub jobs: Jobs,
    pub leader_changes: u64,
    /// With restores: the commands of each entry, and when it was committed.
    pub entries: Option<Vec<(Bytes, u64)>>,
    /// In a deployment: the committed effects that its umpire has not seen yet, each with its database.
    pub effects: Option<Vec<(u32, Words)>>,
}

impl Judge {
    /// Last entry that any node has reported as committed.
    pub fn committed(&self) -> Index {
        self.decided.len() as Index
    }

    /// The latest term that has had a leader.
    pub fn newest_term(&self) -> Term {
        self.leaders.last_key_value().map_or(0, |(term, _)| *term)
    }

    /// A node knows that all entries up to `index` are committed.
    pub fn note_commit(&mut self, index: Index, now_us: u64) {
        self.committed_us.resize(self.committed_us.len().max(index as usize), now_us);
    }

    /// Looks at a node after it has moved. `judged`: the commit index at the last look at this process.
    /// `may_be_damaged`: an entry that cannot be read is not the code's fault, and is looked at when it can be.
    pub fn observe(&mut self, node: &Node, store: &Store, may_be_damaged: bool, judged: &mut Index) {
        let raft = node.raft();
        raft.check_invariants();
        if raft.role() == Role::Leader {
            if raft.progress().any(|(_, peer)| peer.inflight_messages >= 8) {
                coverage::mark("many messages in flight");
            }
            self.leads(node, raft.term());
        }
        self.observe_commits(node, store, may_be_damaged, judged);
    }

    /// What a node has committed, also one that died in the midst of its turn: it may have told others of it.
    pub fn observe_commits(&mut self, node: &Node, store: &Store, may_be_damaged: bool, judged: &mut Index) {
        let raft = node.raft();
        let base = raft.base();
        if base.index > *judged {
            let decided = self.decided.get(base.index as usize - 1);
            assert_eq!(decided.map(|decided| decided.term), Some(base.term), "a log begins behind {base:?}");
            *judged = base.index;
        }
        for index in *judged + 1..=raft.commit() {
            if index > self.committed() + 1 {
                assert!(may_be_damaged, "entries are committed in order");
                return; // those before could not be read, and are in a snapshot by now
            }
            let decided = self.decided.get(index as usize - 1);
            match (store.info(index), decided.filter(|_| may_be_damaged)) {
                // Damage is the node's to find; what it makes of a wrong entry shows in the dataset.
                (Some(info), Some(decided)) => {
                    assert_eq!((info.term, info.kind), (decided.term, decided.kind), "entry {index}");
                }
                _ => match store.look_at(index) {
                    Ok(entry) => self.commits(node.id(), raft.term(), &entry),
                    Err(error) => {
                        let failed = matches!(&error, LogError::Io { source, .. } if was_injected(source));
                        assert!(may_be_damaged || failed, "a committed entry: {error}");
                        return;
                    }
                },
            }
            *judged = index;
        }
    }

    /// Election safety: one leader in a term. Leader completeness: it holds all that earlier terms committed.
    /// A late vote can elect it after a later term has committed older entries, which it need not hold.
    fn leads(&mut self, node: &Node, term: Term) {
        if let Some(leader) = self.leaders.get(&term) {
            assert_eq!(*leader, node.id(), "two leaders in term {term}");
            return;
        }
        self.leaders.insert(term, node.id());
        // Whoever does not know that its removal is committed may be needed: it may hold the longest log (dissertation 4.2.2).
        let knows = self.removed_by(node.id(), node.raft().commit());
        assert!(!knows, "node {} leads and knows that it was removed", node.id());
        self.leader_changes += 1;
        if self.leader_changes > 1 {
            coverage::mark("leader changed");
        }
        let before = node.raft().base().index as usize;
        for (at, decided) in
            self.decided.iter().enumerate().skip(before).filter(|(at, _)| self.committed_in[*at] <= term)
        {
            let held = node.raft().term_at(at as Index + 1);
            assert_eq!(
                held,
                Some(decided.term),
                "leader {} of term {term} lacks entry {}",
                node.id(),
                at + 1
            );
        }
    }

    /// State machine safety: nobody commits anything else at an index, ever.
    fn commits(&mut self, node: u64, term: Term, entry: &Entry) {
        let at = entry.index as usize - 1;
        match self.decided.get(at) {
            Some(decided) => {
                assert_eq!(*decided, Decided::of(entry), "node {node} commits another entry {}", entry.index)
            }
            None => {
                assert_eq!(at, self.decided.len(), "entries are committed in order");
                self.decided.push(Decided::of(entry));
                self.committed_in.push(term);
                self.apply(entry);
            }
        }
    }

    /// Every leader continues the offsets of the one before, or names a new origin.
    fn check_offset(&mut self, entry: &Entry) {
        let end = self.ends.last().unwrap_or(&0) + entry.payload.len() as u64;
        self.ends.push(end);
        if let Some(Timestamp { origin, offset, time_ms }) = Timestamp::decode(&entry.payload) {
            self.seconds.insert(entry.index, (time_ms / 1000) as i64);
            let origin = redisraft_model::records::origin::entry(origin);
            assert_eq!(offset, end - self.ends[origin as usize - 1], "the offset in entry {}", entry.index);
            if self.decided[origin as usize].term < entry.term {
                coverage::mark("offsets continued by another leader");
            }
        }
    }

    fn apply(&mut self, entry: &Entry) {
        self.check_offset(entry);
        let at_us = self.committed_us[entry.index as usize - 1];
        if let Some(entries) = &mut self.entries {
            entries
                .push((if entry.kind == Kind::Normal { entry.payload.clone() } else { Bytes::new() }, at_us));
        }
        if entry.kind == Kind::Normal {
            each_command(&entry.payload, |db, words| match words[0] {
                b"PUBLISH" => self.messages.committed(words[2], at_us),
                b"MULTI" | b"EXEC" | b"PING" => {}
                _ => {
                    if EVICTIONS.contains(&words[0]) {
                        self.evictions.take((entry.index, at_us), words[1], &self.reference);
                    }
                    self.jobs.committed(words, &self.reference);
                    self.reference.apply(db, words);
                    self.effects.iter_mut().for_each(|effects| effects.push((db, call::words(words))));
                }
            });
        }
        self.losses.committed(entry, &mut self.reference);
        if entry.kind == Kind::Membership {
            let members = Members::decode(&entry.payload).expect("a membership");
            for id in members.0.keys() {
                assert!(!self.was_removed(*id), "entry {}: node id {id} is used again", entry.index);
            }
            Change::behind_members(&entry.payload)
                .iter()
                .for_each(|change| self.shared.take(entry.index, change));
            let before = self.members.values().next_back().map(Members::membership).unwrap_or_default();
            if members.membership().learners.iter().any(|id| before.voters.contains(id)) {
                coverage::mark("vote given up");
            }
            self.members.insert(entry.index, members);
        }
        self.digests.push(self.reference.digest());
        self.exposed_digests.push(self.reference.exposed_digest());
    }

    /// Whether the last decided membership comes after entry `index`, and has the node at these addresses.
    pub fn has_moved(&self, id: u64, addresses: &Addresses, index: Index) -> bool {
        let last = self.members.range(index + 1..).next_back();
        last.and_then(|(_, members)| members.0.get(&id)).is_some_and(|member| member.is_at(addresses))
    }

    /// Whether a decided membership has taken this node out.
    pub fn was_removed(&self, id: u64) -> bool {
        self.removed_by(id, Index::MAX)
    }

    /// Whether the entries up to this one have done so.
    fn removed_by(&self, id: u64, index: Index) -> bool {
        let decided = || self.members.range(..=index).map(|(_, members)| members);
        let present = decided().next_back().is_some_and(|members| members.0.contains_key(&id));
        !present && decided().any(|members| members.0.contains_key(&id))
    }

    /// A snapshot is durable: it is of a decided entry (N7), and holds what all nodes hold there.
    pub fn snapshot(&self, about: &About, dump: &[u8], may_be_damaged: bool) {
        let (index, term) = (about.id.index, about.id.term);
        let decided = index.checked_sub(1).and_then(|at| self.decided.get(at as usize));
        assert_eq!(decided.map(|decided| decided.term), Some(term), "N7: a snapshot of entry {index}");
        let (_, members) = self.members.range(..=index).next_back().expect("the first entry has members");
        let kept = Members::decode(&about.members).expect("members in a snapshot");
        assert_eq!(kept, *members, "members in the snapshot of entry {index}");
        for (_, members) in self.members.range(..=index) {
            let forgotten = members.0.keys().find(|id| !about.used_ids.contains(id));
            assert_eq!(forgotten, None, "an id that the snapshot of entry {index} forgot");
        }
        if !may_be_damaged {
            let dataset = Dataset::of(dump);
            assert_eq!(
                dataset.digest(),
                self.digest(index),
                "the dump of entry {index} holds another dataset"
            );
            assert_eq!(dataset.exposed_digest(), self.exposed_digest(index), "J4: the dump of entry {index}");
        }
    }

    /// Whether this is the committed entry of its index.
    pub fn is_decided(&self, entry: &Entry) -> bool {
        self.decided.get(entry.index as usize - 1) == Some(&Decided::of(entry))
    }

    /// The committed dataset.
    pub fn dataset(&self) -> &Dataset {
        &self.reference
    }

    /// Digest of the dataset after entry `index`.
    pub fn digest(&self, index: Index) -> u64 {
        index.checked_sub(1).map_or(0, |at| self.digests[at as usize])
    }

    pub fn exposed_digest(&self, index: Index) -> u64 {
        index.checked_sub(1).map_or(0, |at| self.exposed_digests[at as usize])
    }

    /// A server has run the feed up to an entry: its dataset is what all nodes hold there.
    pub fn applied(&self, node: u64, applied: Applied) {
        let Applied { index, digest, exposed_digest } = applied;
        assert!(index <= self.committed(), "N1: node {node} was fed entry {index}, which is not committed");
        assert_eq!(digest, self.digest(index), "node {node} holds another dataset at entry {index}");
        assert_eq!(
            exposed_digest,
            self.exposed_digest(index),
            "J1: the keys of node {node} at entry {index}"
        );
    }

    /// Log matching: where two logs have an entry of one term, they are the same up to there: terms, kinds and lengths are
    /// compared, and the bytes once they are committed. Only the length of a damaged entry may differ, by its padding,
    /// and that in a sparse index.
    pub fn match_logs(&self, stores: &[(u64, &Store)]) {
        for (at, (one_id, one)) in stores.iter().enumerate() {
            for (other_id, other) in &stores[at + 1..] {
                let term = |store: &Store, index| store.info(index).map(|info| info.term);
                let padded = |store: &Store, index| {
                    let info = store.info(index)?;
                    Some(RecordInfo { payload_bytes: info.payload_bytes.next_multiple_of(8), ..info })
                };
                let is_damaged = |index| {
                    [one, other].iter().any(|store| {
                        store.corrupt_entries().iter().any(|corrupt_entry| corrupt_entry.index == index)
                    })
                };
                let shared = one.last_index().min(other.last_index());
                let first = one.first_index().max(other.first_index());
                let agreed = (first..=shared).rev().find(|i| term(one, *i) == term(other, *i));
                for index in (first..=agreed.unwrap_or(0)).rev().take(200) {
                    let kind = |store: &Store| store.info(index).map(|info| (info.term, info.kind));
                    let same = one.info(index) == other.info(index)
                        || (one.is_sparse || other.is_sparse) && kind(one) == kind(other)
                        || padded(one, index) == padded(other, index) && is_damaged(index);
                    assert!(
                        same,
                        "logs of {one_id} and {other_id} agree later, not at {index}: {:?}, {:?}",
                        one.info(index),
                        other.info(index)
                    );
                }
            }
        }
    }
}
