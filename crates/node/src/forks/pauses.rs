//! The announcement of a fork, during which the whole process may stand still.
//!
//! The raft thread may go on for a part of the fork, so no other frame shows that it is over.

use super::{Effect, View};
use crate::frames::ForkFrame;
use redisraft_consensus::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::Sender;

/// A fork copies the page tables at about this speed. Those of 50 GB are 100 MB, and take two seconds.
const PAGE_TABLE_BYTES_PER_US: u64 = 50;
/// The announced length is this many times the estimate, for a busy machine, or this many times the last fork.
const ESTIMATE_MARGIN: u64 = 10;
const MEASURED_MARGIN: u64 = 4;
/// A fork waits for the peers' answers for half an election timeout, but no longer than this.
const MAX_WAIT_US: u64 = 500_000;
/// How often the announcement is sent in that time.
const ATTEMPTS: u64 = 4;
/// A number that is at most this much below a peer's latest is of a late frame. Any other is of a new process.
const LATE_NUMBERS: u64 = 1 << 32;

/// This node's announced fork.
struct Pause {
    length_us: u64,
    /// The threads in `fork()`. That is one, unless a restore starts its server meanwhile.
    forks: u32,
    until_us: u64,
    waiting: Option<Waiting>,
}

/// The fork has not begun.
struct Waiting {
    /// The threads go on when these are dropped.
    threads: Vec<Sender<()>>,
    unanswered: BTreeSet<NodeId>,
    attempts: u64,
    repeat_at_us: u64,
}

/// The latest fork of a node.
struct Latest {
    number: u64,
    /// That of the latest fork that is over.
    took_us: Option<u64>,
}

pub(super) struct Pauses {
    own: Latest,
    pause: Option<Pause>,
    /// The number of each peer's latest fork.
    peers: BTreeMap<NodeId, u64>,
}

impl Pauses {
    pub fn new(number: u64) -> Pauses {
        Pauses { own: Latest { number, took_us: None }, pause: None, peers: BTreeMap::new() }
    }

    /// A fork that is short even with the margin goes on at once, which spares its clients a round trip.
    pub fn begin(&mut self, view: &View, page_table_bytes: u64, go: Sender<()>, effects: &mut Vec<Effect>) {
        let length_us = (page_table_bytes / PAGE_TABLE_BYTES_PER_US * ESTIMATE_MARGIN)
            .max(self.own.took_us.unwrap_or(0) * MEASURED_MARGIN);
        self.own.number = self.own.number.wrapping_add(1);
        if length_us < view.election_timeout_us / 2 && self.pause.is_none() {
            return;
        }
        let length_us = length_us + wait_us(view);
        let (forks, waiting) = self.pause.take().map_or((0, None), |pause| (pause.forks, pause.waiting));
        let mut threads = waiting.map_or(Vec::new(), |waiting| waiting.threads);
        threads.push(go);
        let unanswered =
            view.peers.iter().filter(|peer| peer.is_up || peer.is_paused).map(|it| it.id).collect();
        let waiting = Waiting {
            threads,
            unanswered,
            attempts: 1,
            repeat_at_us: view.now_us + wait_us(view) / ATTEMPTS,
        };
        let until_us = view.now_us + length_us;
        self.pause = Some(Pause { length_us, forks: forks + 1, until_us, waiting: Some(waiting) });
        effects.push(Effect::AnnouncePause(view.id, length_us));
        self.tell_all(view, effects);
        self.go_if_answered();
    }

    pub fn end(&mut self, view: &View, took_us: u64, effects: &mut Vec<Effect>) {
        self.own.took_us = Some(took_us);
        if let Some(pause) = self.pause.as_mut().filter(|pause| pause.forks > 1) {
            pause.forks -= 1;
            return;
        }
        self.pause = None;
        effects.push(Effect::EndPause(view.id));
        self.tell_all(view, effects);
    }

    pub fn latest(&self) -> Option<ForkFrame> {
        let Latest { number, took_us } = self.own;
        match &self.pause {
            Some(pause) => Some(ForkFrame::Pause { number, length_us: pause.length_us }),
            None => took_us.map(|took_us| ForkFrame::Resumed { number, took_us }),
        }
    }

    fn tell_all(&self, view: &View, effects: &mut Vec<Effect>) {
        effects.extend(view.peers.iter().filter_map(|peer| Some(Effect::Send(peer.id, self.latest()?))));
    }

    pub fn on_noted(&mut self, from: NodeId, number: u64) {
        let waiting = self.pause.as_mut().and_then(|pause| pause.waiting.as_mut());
        if let Some(waiting) = waiting.filter(|_| number == self.own.number) {
            waiting.unanswered.remove(&from);
            self.go_if_answered();
        }
    }

    fn go_if_answered(&mut self) {
        if let Some(pause) = &mut self.pause {
            pause.waiting.take_if(|waiting| waiting.unanswered.is_empty());
        }
    }

    /// A repeated announcement postpones nothing further.
    pub fn on_pause(&mut self, from: NodeId, number: u64, length_us: u64, effects: &mut Vec<Effect>) {
        if self.peers.get(&from).is_none_or(|latest| latest.wrapping_sub(number) > LATE_NUMBERS) {
            self.peers.insert(from, number);
            effects.push(Effect::AnnouncePause(from, length_us));
        }
        effects.push(Effect::Send(from, ForkFrame::Noted { number }));
    }

    pub fn on_resumed(&mut self, from: NodeId, number: u64, effects: &mut Vec<Effect>) {
        let is_late = |latest: &u64| (1..=LATE_NUMBERS).contains(&latest.wrapping_sub(number));
        if !self.peers.get(&from).is_some_and(is_late) {
            self.peers.insert(from, number);
            effects.push(Effect::EndPause(from));
        }
    }

    pub fn deadline_us(&self) -> u64 {
        let deadline_us = |pause: &Pause| pause.waiting.as_ref().map_or(pause.until_us, |it| it.repeat_at_us);
        self.pause.as_ref().map_or(u64::MAX, deadline_us)
    }

    pub fn turn(&mut self, view: &View, effects: &mut Vec<Effect>) {
        self.pause.take_if(|pause| view.now_us >= pause.until_us);
        let Some((frame, pause)) = self.latest().zip(self.pause.as_mut()) else { return };
        match pause.waiting.as_mut().filter(|waiting| view.now_us >= waiting.repeat_at_us) {
            Some(waiting) if waiting.attempts < ATTEMPTS => {
                waiting.attempts += 1;
                waiting.repeat_at_us = view.now_us + wait_us(view) / ATTEMPTS;
                effects.extend(waiting.unanswered.iter().map(|id| Effect::Send(*id, frame)));
            }
            Some(_) => pause.waiting = None,
            None => {}
        }
    }
}

fn wait_us(view: &View) -> u64 {
    (view.election_timeout_us / 2).min(MAX_WAIT_US)
}
