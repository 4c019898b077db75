//! Processes that claim to be a node, and are not the one that answers at its address. Each has moved, or is a copy.
//!
//! A claimant repeats its claim to every peer, and each peer judges by what it knows itself. One sign of a copy is
//! enough: the claimant is turned away, and withdraws its claim everywhere (`duplicates.rs`). A claim is *ripe* when the
//! old address has been silent for [`TIMEOUT_US`], which leaves the peers time to object. The leader logs
//! ripe claims as moves. `mod.rs` has the argument.

use crate::consensus::{NodeId, Position};
use crate::link::{Caller, NO_INCARNATION};
use crate::model::address::Addresses;
use crate::node::frames::Presence;
use crate::node::membership::Basis;
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// How long an address must be silent before its node may move. That covers several attempts to connect.
pub(crate) const TIMEOUT_US: u64 = 3_000_000;
/// A frame that arrives this long after a claim was not left in a buffer by a process that has ended.
const OVERLAP_US: u64 = 1_000_000;
/// The most claims that are judged at once. Further ones are repeated.
const MAX_CLAIMS: usize = 64;

struct Claim {
    addresses: Addresses,
    since_us: u64,
    repeated_us: u64,
    is_ripe: bool,
    /// The leader has logged that another member has one of the addresses.
    is_refused: bool,
    /// Why the claimant was turned away. That stands for as long as the same process keeps calling.
    objection: Option<String>,
}

/// The open claims. A relayed one is filed without an incarnation.
#[derive(Default)]
pub(crate) struct Claims {
    open: BTreeMap<Caller, Claim>,
    /// When this node last followed a leader that it heard.
    pub led_us: u64,
}

impl Claims {
    /// Records a claim, which is not ripe until it is judged so. Returns `None` if there are too many.
    fn repeat(&mut self, caller: Caller, addresses: &Addresses, now_us: u64) -> Option<&Claim> {
        let before = self.open.remove(&caller).filter(|claim| claim.addresses == *addresses);
        let (since_us, is_refused, objection) =
            before.map_or((now_us, false, None), |claim| (claim.since_us, claim.is_refused, claim.objection));
        let claim = Claim {
            addresses: addresses.clone(),
            since_us,
            repeated_us: now_us,
            is_ripe: false,
            is_refused,
            objection,
        };
        (self.open.len() < MAX_CLAIMS).then(|| &*self.open.entry(caller).or_insert(claim))
    }

    /// Drops the claims that are no longer repeated. One without an incarnation comes once in an election timeout.
    pub fn expire(&mut self, now_us: u64, election_timeout_us: u64) {
        self.open.retain(|caller, claim| {
            let period_us = if caller.incarnation == NO_INCARNATION { election_timeout_us } else { 0 };
            now_us <= claim.repeated_us + period_us + TIMEOUT_US
        });
    }

    /// Drops the claim of `caller`, also as it was relayed.
    pub fn close(&mut self, caller: Caller, addresses: &Addresses) {
        self.open.remove(&caller);
        self.close_relayed(caller.id, addresses);
    }

    fn close_relayed(&mut self, id: NodeId, addresses: &Addresses) {
        let relayed = Caller { id, incarnation: NO_INCARNATION };
        self.open.retain(|caller, claim| *caller != relayed || claim.addresses != *addresses);
    }

    /// The addresses of a ripe claim to be node `id`. Of several, the oldest one counts.
    pub fn ripe(&self, id: NodeId) -> Option<&Addresses> {
        let ripe = self.open.iter().filter(|(caller, claim)| caller.id == id && claim.is_ripe);
        ripe.map(|(_, claim)| claim).min_by_key(|claim| claim.since_us).map(|claim| &claim.addresses)
    }

    /// Whether a process that has not been turned away claims to be node `id`.
    pub fn has_open(&self, id: NodeId) -> bool {
        self.open.iter().any(|(caller, claim)| caller.id == id && claim.objection.is_none())
    }

    /// The nodes with a ripe claim that the leader has not refused.
    pub fn movers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.open.iter().filter(|(_, claim)| claim.is_ripe && !claim.is_refused).map(|(caller, _)| caller.id)
    }

    /// Marks the claims to be node `id` as refused.
    pub fn refuse(&mut self, id: NodeId) {
        self.open
            .iter_mut()
            .filter(|(caller, _)| caller.id == id)
            .for_each(|(_, claim)| claim.is_refused = true);
    }
}

/// What this node makes of a claim.
enum Verdict {
    Wait,
    Ripe,
    /// Ripe for so long that the others would have committed the move by now, if they could.
    Overdue,
    /// The claimant is a copy, for this reason.
    Copy(String),
}

/// Orders logs as elections do.
pub(crate) fn rank(last: Position) -> (u64, u64) {
    (last.term, last.index)
}

impl Node {
    /// The peer address at which this node dials node `id`.
    pub(crate) fn dialled_address(&self, id: NodeId) -> Option<String> {
        self.membership.peer_addresses(self.committed).remove(&id)
    }

    pub(crate) fn on_presence_of_stranger<W: World>(
        &mut self,
        world: &mut W,
        caller: Caller,
        presence: Presence,
    ) {
        let Caller { id, incarnation } = caller;
        let addresses = &presence.addresses;
        if id == self.id {
            if incarnation != world.incarnation() {
                self.on_own_duplicate(world, &addresses.peers);
            }
            return;
        }
        let dialled = self.dialled_address(id);
        if !presence.is_displaced && self.is_newer(id, dialled.as_ref(), &presence) {
            let basis = Basis { overrides: None, as_of: presence.last };
            return self.admit(world, id, presence.addresses, basis);
        }
        if presence.is_copy {
            self.membership.claims.close(caller, addresses);
            return self.on_duplicate(world, id, addresses, None);
        }
        match self.judge_claim(world, caller, addresses, Some(&presence)) {
            Verdict::Copy(reason) => self.turn_away(world, caller, addresses, &reason),
            Verdict::Wait if dialled.as_ref() == Some(&addresses.peers) => {
                self.note_way_back(world, id, &presence)
            }
            verdict => self.act_on(world, verdict, id, presence.addresses, true),
        }
    }

    /// A process of an earlier release announces its addresses.
    pub(crate) fn on_address_of_stranger<W: World>(
        &mut self,
        world: &mut W,
        caller: Caller,
        addresses: Addresses,
    ) {
        if self.dialled_address(caller.id).is_none() {
            return self.admit(world, caller.id, addresses, Basis::LASTING);
        }
        match self.judge_claim(world, caller, &addresses, None) {
            Verdict::Copy(reason) => self.turn_away(world, caller, &addresses, &reason),
            verdict => self.act_on(world, verdict, caller.id, addresses, true),
        }
    }

    /// A peer reports that member `id` is not at the addresses in the log.
    pub(crate) fn on_relayed_claim<W: World>(&mut self, world: &mut W, id: NodeId, addresses: Addresses) {
        let listens = self.raft.leader().is_none_or(|leader| leader == self.id);
        if listens && id != self.id && self.members().0.contains_key(&id) {
            let verdict =
                self.judge_claim(world, Caller { id, incarnation: NO_INCARNATION }, &addresses, None);
            self.act_on(world, verdict, id, addresses, false);
        }
    }

    /// Whether a process that its own log has at its address knows better than this node where node `id` is.
    fn is_newer(&self, id: NodeId, dialled: Option<&String>, presence: &Presence) -> bool {
        match dialled {
            None => true,
            Some(dialled) if *dialled == presence.addresses.peers => {
                let entry = self.fence_of(id).and_then(|index| Some((self.raft.term_at(index)?, index)));
                entry.is_some_and(|entry| rank(presence.last) >= entry)
            }
            Some(_) => {
                let admitted = self.membership.address_book.get(id).map(|known| rank(known.basis.as_of));
                rank(presence.last) > rank(self.raft.last()).max(admitted.unwrap_or_default())
            }
        }
    }

    fn judge_claim<W: World>(
        &mut self,
        world: &mut W,
        caller: Caller,
        addresses: &Addresses,
        presence: Option<&Presence>,
    ) -> Verdict {
        let (id, now_us) = (caller.id, world.now_us());
        let since_us = match self.membership.claims.repeat(caller, addresses, now_us) {
            None => return Verdict::Wait,
            Some(Claim { objection: Some(reason), .. }) => return Verdict::Copy(reason.clone()),
            Some(claim) => claim.since_us,
        };
        let dialled = self.dialled_address(id).unwrap_or_default();
        let heard_us = self.peers.records().heard_us(id).unwrap_or(0);
        let is_fenced_here = dialled == addresses.peers && self.fence_of(id).is_some();
        let another_answers = world.peer_report(id).connected
            && !is_fenced_here
            && world.incarnation_at(id) != Some(caller.incarnation);
        if another_answers && heard_us > since_us + OVERLAP_US {
            return Verdict::Copy(format!("the other one answers at {dialled}"));
        }
        if dialled == addresses.peers && !is_fenced_here {
            return Verdict::Wait; // it counts as soon as it answers there
        }
        let held = self.peers.records().held_by(id, &self.raft);
        if let Some(last) =
            presence.filter(|it| !it.is_distrusted && it.last.index < held).map(|it| it.last.index)
        {
            return Verdict::Copy(format!(
                "the other one had entry {held}, and this log ends at entry {last}"
            ));
        }
        // A copy that was started with the others has not met its original, if that was down all the time.
        if let Some((other, _)) = self
            .membership
            .duplicates
            .oldest_besides(id)
            .filter(|(_, seen_us)| heard_us < seen_us + TIMEOUT_US)
        {
            return Verdict::Copy(format!(
                "the other one has been down since a copy of node {other} was started"
            ));
        }
        let silent_us = now_us.saturating_sub(since_us.max(heard_us));
        if silent_us < TIMEOUT_US || world.peer_report(id).connected && !is_fenced_here {
            return Verdict::Wait;
        }
        if let Some(claim) = self.membership.claims.open.get_mut(&caller) {
            claim.is_ripe = true;
        }
        let leaderless_us = now_us.saturating_sub(self.membership.claims.led_us);
        // The mover does not know of a lease that the node has promised, which lasts for an election timeout.
        let overdue_us = TIMEOUT_US + TIMEOUT_US.max(self.settings.election_timeout_ms * 1000);
        match silent_us.min(leaderless_us) >= overdue_us {
            true => Verdict::Overdue,
            false => Verdict::Ripe,
        }
    }

    /// `is_first_hand`: the claimant itself has called. Hearsay is not passed on.
    fn act_on<W: World>(
        &mut self,
        world: &mut W,
        verdict: Verdict,
        id: NodeId,
        addresses: Addresses,
        is_first_hand: bool,
    ) {
        if matches!(verdict, Verdict::Wait | Verdict::Copy(_)) {
            return;
        }
        let logged = self.members().0.get(&id).map(|member| member.peer_address.clone());
        let is_logged = logged.as_ref() == Some(&addresses.peers);
        if is_first_hand && !is_logged {
            self.relay_announcement(world, id, addresses.clone());
        }
        // A node may have left the address at which it was admitted before that was logged.
        let is_back = is_logged && self.membership.address_book.get(id).is_some();
        if is_back || matches!(verdict, Verdict::Overdue) {
            self.admit(world, id, addresses, Basis { overrides: logged, as_of: Position::default() });
        }
    }

    fn turn_away<W: World>(&mut self, world: &mut W, caller: Caller, addresses: &Addresses, reason: &str) {
        // A process without an incarnation cannot be told from the next one, which starts afresh.
        self.membership.claims.close_relayed(caller.id, addresses);
        if let Some(claim) = self.membership.claims.open.get_mut(&caller) {
            claim.objection = Some(reason.to_string());
        }
        self.on_duplicate(world, caller.id, addresses, Some(reason));
        world.turn_away(caller, reason);
    }
}
