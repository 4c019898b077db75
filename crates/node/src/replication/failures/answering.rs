//! The leader's side: it logs the states of keys, or a gap, for the nodes that ask (J2, J3).
//!
//! A request that gets no answer is repeated by its sender.

use super::Effect;
use crate::frames::FailureFrame;
use redisraft_consensus::{Index, NodeId};
use redisraft_model::bridge::{Epoch, ToMain};
use redisraft_model::dataset::rollback::{Key, Unread};
use redisraft_model::records::failures::Record;
use std::collections::{BTreeMap, BTreeSet};

/// After it has logged states, a leader rests for this long, and for a microsecond per so many bytes of them. A failure
/// that recurs therefore adds at most 4 MB a second to the log.
const REST_US: u64 = 10_000;
const BYTES_PER_US: u64 = 4;
/// The pause after a gap grows by a quarter with each further one, and halves with each quiet minute. So it is about
/// a fifth of the time for which failures have recurred.
const FIRST_PAUSE_US: u64 = 1_000_000;
const QUIET_US: u64 = 60_000_000;

pub struct View {
    pub now_us: u64,
    /// The epoch in which this node's server is a master, unless its dataset is wrong or a hand-over has begun.
    pub epoch: Option<Epoch>,
    /// Every member can execute the states that this server dumps.
    pub are_alike: bool,
    /// The last entry of the log, and that of the newest snapshot.
    pub last: Index,
    pub snapshot: Index,
}

#[derive(Default)]
pub struct Answering {
    keys: BTreeMap<NodeId, Vec<Key>>,
    /// The nodes that ask for a snapshot, and the entry that it must have.
    renewals: BTreeMap<NodeId, Index>,
    mended: BTreeSet<String>,
    /// The nodes whose keys the server of this epoch is logging.
    logging: Option<(Epoch, Vec<NodeId>)>,
    rests_until_us: u64,
    /// The last entry before the latest gap.
    gap_after: Index,
    gap_pause_us: u64,
    next_gap_us: u64,
}

impl Answering {
    pub fn is_idle(&self) -> bool {
        self.keys.is_empty() && self.renewals.is_empty() && self.mended.is_empty()
    }

    pub fn deadline_us(&self) -> u64 {
        if self.keys.is_empty() || self.logging.is_some() { u64::MAX } else { self.rests_until_us }
    }

    pub fn on_keys(&mut self, from: NodeId, keys: Vec<Key>) {
        self.keys.insert(from, keys);
    }

    pub fn on_renewal(&mut self, from: NodeId, through: Index) {
        self.renewals.insert(from, through);
    }

    pub fn on_mended(&mut self, commands: String) {
        self.mended.insert(commands);
    }

    /// The server has logged states, or has not.
    pub fn on_logged(&mut self, epoch: Epoch, bytes: Result<u64, Unread>, now_us: u64) -> Vec<Effect> {
        let Some((_, askers)) = self.logging.take_if(|(of, _)| *of == epoch) else { return Vec::new() };
        self.rests_until_us = now_us + REST_US + bytes.as_ref().map_or(0, |bytes| bytes / BYTES_PER_US);
        match bytes {
            Err(Unread::Refused(reason)) => askers.into_iter().map(|id| refusal(id, &reason)).collect(),
            Ok(_) | Err(Unread::NotNow) => Vec::new(),
        }
    }

    pub fn turn(&mut self, view: &View) -> Vec<Effect> {
        self.logging.take_if(|(epoch, _)| Some(*epoch) != view.epoch);
        let (mended, renewals) = (std::mem::take(&mut self.mended), std::mem::take(&mut self.renewals));
        let Some(epoch) = view.epoch else {
            self.keys.clear();
            return Vec::new();
        };
        let mut effects: Vec<Effect> =
            mended.into_iter().map(|commands| Effect::Log(Record::Mended { commands })).collect();
        for (asker, through) in renewals.into_iter().filter(|(_, through)| *through <= view.last) {
            if through > self.gap_after {
                effects.extend(self.begin_gap(view));
            } else if through > view.snapshot {
                effects.push(Effect::Snapshot);
            } else {
                effects.push(Effect::Offer(asker));
            }
        }
        if !view.are_alike {
            let askers = std::mem::take(&mut self.keys).into_keys();
            effects.extend(askers.map(|id| refusal(id, "the members run different releases")));
        }
        let is_free = self.logging.is_none() && view.now_us >= self.rests_until_us;
        if let Some((asker, keys)) = is_free.then(|| self.next_keys()).flatten() {
            // All followers usually fail alike.
            let others = self.keys.extract_if(.., |_, asked| *asked == keys).map(|(id, _)| id);
            self.logging = Some((epoch, others.chain([asker]).collect()));
            effects.push(Effect::Tell(ToMain::LogStates { epoch, keys }));
        }
        effects
    }

    /// Takes the request with the fewest keys, so that a node which fails all the time holds no other one up.
    fn next_keys(&mut self) -> Option<(NodeId, Vec<Key>)> {
        let (asker, _) = self.keys.iter().min_by_key(|(_, keys)| keys.len())?;
        self.keys.remove_entry(&{ *asker })
    }

    fn begin_gap(&mut self, view: &View) -> Option<Effect> {
        let quiet_minutes = view.now_us.checked_sub(self.next_gap_us)? / QUIET_US;
        let pause_us = self.gap_pause_us.unbounded_shr(quiet_minutes.min(64) as u32);
        self.gap_pause_us = (pause_us + pause_us / 4).max(FIRST_PAUSE_US);
        (self.gap_after, self.next_gap_us) = (view.last, view.now_us + self.gap_pause_us);
        Some(Effect::Log(Record::Gap))
    }
}

fn refusal(asker: NodeId, reason: &str) -> Effect {
    Effect::Send(asker, FailureFrame::Refused { reason: reason.into() })
}
