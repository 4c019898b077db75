//! The answer to a process that does not count: admit it, pass its claim on, let it wait, or turn it away.

use super::claims::{Claims, Verdict};
use super::duplicates::Duplicates;
use super::early_notices::EarlyNotices;
use super::relocation::Relocation;
use super::view::{Effect, View};
use crate::frames::Presence;
use crate::membership::{Basis, rank};
use redisraft_consensus::{NodeId, Position};
use redisraft_model::bridge::RequestId;
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::Members;
use redisraft_net::{Caller, NO_INCARNATION};
use std::collections::BTreeMap;

/// What this node knows of processes that have the id of a node, and may not be that node.
pub(crate) struct Clones {
    claims: Claims,
    duplicates: Duplicates,
    early_notices: EarlyNotices,
    pub(super) relocation: Option<Relocation>,
}

impl Clones {
    pub fn new(own_id: NodeId, own: &Addresses, members: &Members, now_us: u64) -> Clones {
        Clones {
            claims: Claims::default(),
            duplicates: Duplicates::new(own_id, own, members, now_us),
            early_notices: EarlyNotices::default(),
            relocation: None,
        }
    }

    /// Whether this process knows that it is a clone.
    pub fn is_clone(&self) -> bool {
        self.duplicates.is_clone()
    }

    /// Whether this process is displaced, and is a clone or may yet turn out to be one.
    pub fn may_be_clone(&self) -> bool {
        self.duplicates.may_be_clone()
    }

    /// One line about the duplicate that matters most to node `own_id`; empty if none is known.
    pub fn report(&self, own_id: NodeId) -> String {
        self.duplicates.report(own_id)
    }

    /// Adds this node's former address to the peers that are dialled, and takes the avoided ones out.
    pub fn adjust_peers(&self, own_id: NodeId, peers: &mut BTreeMap<NodeId, String>) {
        self.duplicates.adjust(own_id, peers);
    }

    /// The claims, from which the leader takes the moves that it logs.
    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// The leader cannot log the move of node `id`.
    pub fn refuse_move(&mut self, id: NodeId) {
        self.claims.refuse(id);
    }

    /// This node follows a leader that it hears.
    pub fn heard_leader(&mut self, now_us: u64) {
        self.claims.heard_leader(now_us);
    }

    /// A process that counts has sent its presence, so it has nothing left to claim.
    pub fn close_claim(&mut self, caller: Caller, addresses: &Addresses) {
        self.claims.close(caller, addresses);
    }

    /// Returns the request id of a waiting `RAFT.CLUSTER RELOCATE`, which the caller must answer.
    pub fn give_up_relocation(&mut self) -> Option<RequestId> {
        self.relocation.take().map(|relocation| relocation.request_id)
    }

    pub(super) fn keep_notice(&mut self, caller: Caller, kind: u8, header: &[u8]) {
        self.early_notices.keep(caller, kind, header);
    }

    pub(super) fn has_notices(&self) -> bool {
        !self.early_notices.is_empty()
    }

    pub(super) fn take_notice(&mut self, caller: Caller) -> Option<(u8, Vec<u8>)> {
        self.early_notices.take(caller)
    }

    pub(super) fn on_own_duplicate(&mut self, view: &View, peer_address: &str) -> Vec<Effect> {
        self.duplicates.on_own_duplicate(view, peer_address)
    }

    pub(super) fn on_turned_away(&mut self, view: &View, by: NodeId, reason: &str) -> Vec<Effect> {
        self.duplicates.on_turned_away(view, by, reason)
    }

    pub(super) fn check_former_address(&mut self, view: &View) -> Vec<Effect> {
        self.duplicates.check_former_address(view)
    }

    pub(super) fn review(&mut self, view: &View) -> Vec<Effect> {
        self.claims.expire(view.now_us, view.election_timeout_us);
        self.duplicates.review(view)
    }

    pub(super) fn on_presence(&mut self, view: &View, caller: Caller, presence: Presence) -> Vec<Effect> {
        let Caller { id, incarnation } = caller;
        let addresses = &presence.addresses;
        if id == view.id {
            return match incarnation == view.incarnation {
                true => Vec::new(),
                false => self.duplicates.on_own_duplicate(view, &addresses.peers),
            };
        }
        let dialled = view.dialled_address(id);
        if !presence.is_displaced && is_newer(view, id, dialled.as_ref(), &presence) {
            let basis = Basis { overrides: None, as_of: presence.last };
            return vec![Effect::Admit(id, presence.addresses, basis)];
        }
        if presence.is_clone {
            self.claims.close(caller, addresses);
            return self.duplicates.on_clone_of_peer(view, id, addresses, None);
        }
        match self.judge(view, caller, addresses, Some(&presence)) {
            Verdict::Cloned(reason) => self.turn_away(view, caller, addresses, reason),
            Verdict::Wait if dialled.as_ref() == Some(&addresses.peers) => {
                vec![Effect::NoteWayBack(id, presence)]
            }
            verdict => follow_claim(view, verdict, id, presence.addresses, true),
        }
    }

    /// A peer reports that member `id` is not at the addresses in the log.
    pub(super) fn on_relayed_claim(&mut self, view: &View, id: NodeId, addresses: Addresses) -> Vec<Effect> {
        let listens = view.raft.leader().is_none_or(|leader| leader == view.id);
        if !listens || id == view.id || !view.members().0.contains_key(&id) {
            return Vec::new();
        }
        let verdict = self.judge(view, Caller { id, incarnation: NO_INCARNATION }, &addresses, None);
        follow_claim(view, verdict, id, addresses, false)
    }

    fn judge(
        &mut self,
        view: &View,
        caller: Caller,
        addresses: &Addresses,
        presence: Option<&Presence>,
    ) -> Verdict {
        self.claims.judge(view, caller, addresses, presence, self.duplicates.oldest_besides(caller.id))
    }

    fn turn_away(
        &mut self,
        view: &View,
        caller: Caller,
        addresses: &Addresses,
        reason: String,
    ) -> Vec<Effect> {
        self.claims.object(caller, addresses, &reason);
        let mut effects = self.duplicates.on_clone_of_peer(view, caller.id, addresses, Some(&reason));
        effects.push(Effect::TurnAway(caller, reason));
        effects
    }
}

/// Whether a process that its own log has at its address knows better than this node where node `id` is.
fn is_newer(view: &View, id: NodeId, dialled: Option<&String>, presence: &Presence) -> bool {
    match dialled {
        None => true,
        Some(dialled) if *dialled == presence.addresses.peers => {
            let entry = view.blocking_entry_of(id).and_then(|index| Some((view.raft.term_at(index)?, index)));
            entry.is_some_and(|entry| rank(presence.last) >= entry)
        }
        Some(_) => {
            let admitted = view.membership.admitted(id).map(|basis| rank(basis.as_of));
            rank(presence.last) > rank(view.raft.last()).max(admitted.unwrap_or_default())
        }
    }
}

/// Acts on a claim that is ripe. `is_first_hand`: the claimant itself has called. A relayed claim is not relayed again.
fn follow_claim(
    view: &View,
    verdict: Verdict,
    id: NodeId,
    addresses: Addresses,
    is_first_hand: bool,
) -> Vec<Effect> {
    let mut effects = Vec::new();
    if matches!(verdict, Verdict::Wait | Verdict::Cloned(_)) {
        return effects;
    }
    let logged = view.members().0.get(&id).map(|member| member.peer_address.clone());
    let is_logged = logged.as_ref() == Some(&addresses.peers);
    if is_first_hand && !is_logged {
        effects.push(Effect::Relay(id, addresses.clone()));
    }
    // A node may have left the address at which it was admitted before that was logged.
    let is_back = is_logged && view.membership.admitted(id).is_some();
    if is_back || matches!(verdict, Verdict::Overdue) {
        effects.push(Effect::Admit(id, addresses, Basis { overrides: logged, as_of: Position::default() }));
    }
    effects
}
