//! Where leadership belongs: never with a witness (V4), and with the voter of the highest `raft.priority` that is fit.
//!
//! Elections consider only the log, so that a failover is as quick as without node roles. A witness that has won one hands over
//! as soon as a voter with a dataset holds its whole log. Any other leader serves first, and hands over to a voter of a
//! higher rank once that has been fit without a break for a while. That time doubles after each attempt, so a node that fails
//! whenever it leads is tried ever less often.
//!
//! A node that was elected while ineligible to lead, or whose certificate or clock has become wrong, hands over to any
//! fit voter.
//! Other ineligibilities that arise while it leads cause no hand-over: they come with the clients, and would follow
//! them to the next leader.
//!
//! The other reasons for a hand-over go first. A voter is not fit if one of them would take leadership away from it again.

use super::backoff::Backoff;
use super::mixed_versions::left_behind;
use super::view::{Peer, View};
use redisraft_consensus::NodeId;
use redisraft_model::status::health::Reported;
use redisraft_model::status::preflight::Ineligibility;
use std::collections::BTreeMap;

/// How long a voter must have been fit. That is longer than a node lingers after it has handed over for a shutdown.
const STEADY_US: u64 = 5_000_000;
/// The same for a leader that cannot serve.
const RELIEF_US: u64 = 500_000;
/// How often a leader looks at the voters that outrank it.
const LOOK_US: u64 = 100_000;
/// How often a witness tries a successor that has failed before.
const RETRY_US: u64 = 1_000_000;
/// How long a witness keeps the leadership at most in order to log a move, which other changes may hold up.
const MOVE_US: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Placement {
    look_us: u64,
    /// Since when each voter that should take over has been fit.
    fit_since_us: BTreeMap<NodeId, u64>,
    backoff: Backoff,
    awaits_move_until_us: Option<u64>,
    /// This node has been ineligible to lead without a break since before it was elected.
    was_elected_hindered: bool,
}

impl Placement {
    /// Tracks whether this node was elected while ineligible to lead.
    pub fn observe(&mut self, leads: bool, is_ineligible: bool) {
        self.was_elected_hindered = is_ineligible && (self.was_elected_hindered || !leads);
    }

    /// This node does not lead, or takes no writes, so the voters' time of being fit begins anew.
    pub fn pause(&mut self) {
        (self.look_us, self.awaits_move_until_us) = (0, None);
        self.fit_since_us.clear();
    }

    /// Whether it is time to ask for a successor.
    pub fn is_due(&self, now_us: u64) -> bool {
        now_us >= self.look_us
    }

    /// The voter that should take over from this witness now.
    ///
    /// It first logs a move that the log lacks. Until then the other voters ignore the node that has moved, so perhaps only
    /// the witness can win an election. And while it wins again and again, they do not admit that node by themselves.
    pub fn successor_of_witness(&mut self, view: &View, lacks_move: bool) -> Option<NodeId> {
        if lacks_move && view.now_us < *self.awaits_move_until_us.get_or_insert(view.now_us + MOVE_US) {
            return None;
        }
        // A voter that can serve and keeps up will hold the whole log in a moment.
        let is_choosy = view.candidates().any(|peer| !peer.has_failed && peer.can_serve() && peer.is_current);
        let holders = view
            .candidates()
            .filter(|peer| peer.progress.matched == view.last && (!is_choosy || peer.can_serve()));
        let Peer { id, has_failed, .. } = holders.max_by_key(|peer| {
            (!peer.has_failed, !peer.is_troubled, peer.fitness, peer.rank(), peer.progress.heard_us)
        })?;
        // A successor that declines does so at once, and may do so for long.
        self.look_us = view.now_us + if *has_failed { RETRY_US } else { LOOK_US };
        log::info!("this node is a witness, and has passed its log on: node {id} is to lead");
        Some(*id)
    }

    /// The peers that should lead in place of this serving node if they are fit.
    pub fn rivals<'a>(&self, view: &'a View) -> impl Iterator<Item = &'a Peer> {
        let is_ineligible = self.own_ineligibility(view).is_some();
        view.candidates().filter(move |peer| match is_ineligible {
            true => !peer.role.declines_vote,
            false => peer.role.rank() > view.role.rank(),
        })
    }

    /// The voter that should take over from this serving node now. `rivals` has the reports of [`Self::rivals`].
    pub fn steady_successor(
        &mut self,
        view: &View,
        rivals: &[(&Peer, Reported)],
        is_membership_at_rest: bool,
    ) -> Option<NodeId> {
        let (now_us, ineligibility) = (view.now_us, self.own_ineligibility(view));
        let fit =
            || rivals.iter().filter(|(peer, reported)| is_fit(view, peer, reported)).map(|(peer, _)| *peer);
        let since_us = |peer: &Peer| self.fit_since_us.get(&peer.id).copied().unwrap_or(now_us);
        let steady_us =
            self.backoff.stretch(if ineligibility.is_some() { RELIEF_US } else { STEADY_US }, now_us);
        let steady = fit().filter(|peer| now_us - since_us(peer) >= steady_us);
        let successor = steady.max_by_key(|peer| peer.role.rank());
        self.fit_since_us = fit().map(|peer| (peer.id, since_us(peer))).collect();
        self.look_us = now_us + LOOK_US;
        let successor = successor.filter(|_| is_membership_at_rest)?.id;
        self.fit_since_us.remove(&successor);
        self.backoff.handed_over(now_us);
        match (ineligibility, view.role.declines_vote) {
            (Some(ineligibility), _) => {
                log::info!("this node {}: node {successor} is to lead", ineligibility.phrase())
            }
            (None, false) => log::info!("node {successor} has a higher raft.priority, and is to lead"),
            (None, true) => log::info!("this node has raft.voter no: node {successor} is to lead"),
        }
        Some(successor)
    }

    /// The ineligibility of this node that another leader would not get.
    fn own_ineligibility(&self, view: &View) -> Option<Ineligibility> {
        let is_own = |ineligibility: &Ineligibility| match ineligibility {
            Ineligibility::Certificate => true,
            Ineligibility::Clock => view.has_wrong_clock,
            _ => self.was_elected_hindered,
        };
        view.ineligibilities.iter().copied().find(is_own)
    }
}

/// Whether the peer would serve at once, and stay the leader.
fn is_fit(view: &View, peer: &Peer, reported: &Reported) -> bool {
    let is_up = |id: &NodeId| *id == view.id || view.reachable_peer(*id).is_some();
    let is_sound = reported
        .health
        .as_ref()
        .is_some_and(|health| health.problem.is_none() && !health.unheard.iter().any(is_up));
    peer.is_current
        && is_sound
        && !peer.is_troubled
        && peer.can_serve()
        && !peer.differs
        && left_behind(view, peer.server).count() <= left_behind(view, view.server).count()
}
