//! Nodes report their profiles to each other, show who differs, and keep a node that differs from leading.
//!
//! A leader that comes to differ stays: an administrator who changes the nodes one by one may begin with it. But a
//! leader prefers a successor that does not differ, and an elected node that differs hands over before its server has
//! evicted a key or admitted a user. It leads if no other voter can, or if its predecessor has chosen it.

use super::view::{Effect, View};
use crate::frames::SharingFrame;
use redisraft_consensus::{Index, NodeId, Term};
use redisraft_model::cluster::members::Member;
use redisraft_model::shared_config::profile::{self, BEING_READ, Difference, Party, Profile, USERS, Values};
use std::collections::BTreeMap;

/// How often the comparison is repeated for a change of members or of the leader, and the profile for a lost frame.
const LOOK_US: u64 = 1_000_000;
/// A difference is logged when it has lasted this long, so that changing the nodes one by one is no reason to warn.
const WARN_AFTER_US: u64 = 3_000_000;

#[derive(Default)]
pub(crate) struct Differences {
    /// `None` until the server has reported its values.
    own: Option<Profile>,
    of_peers: BTreeMap<NodeId, Profile>,
    /// The profile that the peers were last sent.
    reported: Option<Profile>,
    look_at_us: u64,
    tell_at_us: u64,
    /// The members that differ.
    found: BTreeMap<NodeId, Vec<Difference>>,
    found_at_us: u64,
    logged: BTreeMap<NodeId, Vec<Difference>>,
    /// The term in which this node leads because it was told to campaign.
    chosen_for: Term,
    /// The last term in which it was about to serve, and the last one in which it differed then.
    looked_in: Term,
    made_way_in: Term,
}

/// What an elected node does when its server is ready to be promoted.
pub(super) enum BeforeServing {
    Serve,
    /// The hand-over that it has begun is under way.
    Wait,
    /// It hands over if [`Differences::choose_successor`] finds a voter.
    MakeWay,
}

impl Differences {
    pub(super) fn on_own_values(&mut self, values: Values) {
        self.own.get_or_insert_default().values = values;
        self.look_at_us = 0;
    }

    /// A link has come up, so a peer may lack this node's profile.
    pub fn tell_again(&mut self) {
        self.tell_at_us = 0;
    }

    /// The leader of `term` has told this node to campaign.
    pub fn chosen(&mut self, term: Term) {
        self.chosen_for = term.saturating_add(1);
    }

    /// Whether this node got the leadership of `term` by a hand-over.
    pub fn was_chosen(&self, term: Term) -> bool {
        self.chosen_for == term
    }

    /// The version of the shared configuration that the server of `peer` has.
    pub(super) fn version_of(&self, peer: NodeId) -> u64 {
        self.of_peers.get(&peer).map_or(0, |profile| profile.version)
    }

    /// What member `id` differs in, such as `users,maxmemory`.
    pub fn names_of(&self, id: NodeId) -> String {
        self.found.get(&id).into_iter().flatten().map(|it| it.name.as_str()).collect::<Vec<_>>().join(",")
    }

    pub fn is_outvoted(&self, id: NodeId) -> bool {
        self.found.get(&id).is_some_and(|found| found.iter().any(|it| it.is_outvoted))
    }

    fn log(&mut self) {
        for id in self.logged.keys().filter(|id| !self.found.contains_key(id)) {
            log::info!("node {id} no longer differs in its users or settings");
        }
        for (id, found) in self.found.iter().filter(|(id, found)| self.logged.get(id) != Some(found)) {
            let shown = |Difference { name, value, usual, .. }: &Difference| match name.as_str() {
                USERS => name.clone(),
                _ => format!("{name} ('{}', not '{}')", value.escape_debug(), usual.escape_debug()),
            };
            let names = found.iter().map(shown).collect::<Vec<_>>().join(", ");
            log::warn!(
                "node {id} differs from the others in {names}: see docs/shared-settings.md#nodes-that-differ"
            );
        }
        self.logged = self.found.clone();
    }

    pub(super) fn on_profile(&mut self, from: NodeId, profile: Profile) {
        let before = self.of_peers.insert(from, profile.clone());
        if before.is_none() {
            self.tell_again(); // a node that joins waits for it
        }
        if before.is_none_or(|it| (it.has_majority, it.values) != (profile.has_majority, profile.values)) {
            self.look_at_us = 0;
        }
    }

    pub(super) fn has_profile_of(&self, peer: NodeId) -> bool {
        self.of_peers.contains_key(&peer)
    }

    /// Compares the profiles, and sends this node's, when these are due. The local server has version `applied`.
    pub(super) fn turn(&mut self, view: &View, applied: u64, effects: &mut Vec<Effect>) {
        let Some(own) = &mut self.own else { return };
        own.version = applied;
        let is_due = view.now_us >= self.look_at_us;
        if is_due {
            self.compare(view, effects);
        }
        let Some(own) = &self.own else { return };
        if view.now_us >= self.tell_at_us
            || self
                .reported
                .as_ref()
                .is_none_or(|reported| reported.version != own.version || is_due && reported != own)
        {
            (self.reported, self.tell_at_us) = (Some(own.clone()), view.now_us + LOOK_US);
            let peers = view.members.0.keys().filter(|id| **id != view.id);
            effects.extend(peers.map(|peer| Effect::Send(*peer, SharingFrame::Profile(own.clone()))));
        }
    }

    fn profile_of(&self, view: &View, id: NodeId) -> Option<&Profile> {
        if id == view.id { self.own.as_ref() } else { self.of_peers.get(&id) }
    }

    fn compare(&mut self, view: &View, effects: &mut Vec<Effect>) {
        let members = &view.members.0;
        self.look_at_us = view.now_us + LOOK_US;
        self.of_peers.retain(|id, _| members.contains_key(id));
        let party = |(id, member): (&NodeId, &Member)| {
            let profile = self.profile_of(view, *id)?;
            Some(Party { id: *id, votes: member.voting, leads: view.raft.leader() == Some(*id), profile })
        };
        let all: Vec<Party> = members.iter().filter_map(party).collect();
        let found = all.iter().map(|party| (party.id, profile::differences(party, &all)));
        let found: BTreeMap<_, _> = found.filter(|(_, found)| !found.is_empty()).collect();
        let voters = members.values().filter(|member| member.voting).count();
        let has_majority =
            all.iter().any(|party| party.id == view.id && profile::has_majority(party, &all, voters));
        if let Some(own) = &mut self.own {
            own.has_majority = has_majority;
        }
        if found != self.found {
            (self.found, self.found_at_us) = (found, view.now_us);
            effects.push(Effect::StatusChanged);
        } else if view.now_us - self.found_at_us >= WARN_AFTER_US {
            self.log();
        }
    }

    /// Why sharing cannot begin, if a member is not known to be able to follow it.
    pub(super) fn unable_to_share(&self, view: &View) -> Option<String> {
        let is_reading = |profile: &Profile| profile.values.get(USERS).is_some_and(|it| it == BEING_READ);
        let id = *view.members.0.keys().find(|id| self.profile_of(view, **id).is_none_or(is_reading))?;
        if self.profile_of(view, id).is_some() {
            return Some(format!("node {id} is still reading its users"));
        }
        Some(format!("node {id} is down"))
    }

    /// Node `id`, which is this one, leads in `term` and could now serve. It makes way at most once in a term.
    pub(super) fn before_serving(&mut self, id: NodeId, term: Term, is_handing_over: bool) -> BeforeServing {
        if std::mem::replace(&mut self.looked_in, term) == term {
            let waits = self.made_way_in == term && is_handing_over;
            return if waits { BeforeServing::Wait } else { BeforeServing::Serve };
        }
        if self.was_chosen(term) || !self.is_outvoted(id) || is_handing_over {
            return BeforeServing::Serve;
        }
        self.made_way_in = term;
        BeforeServing::MakeWay
    }

    /// The voter with the longest log that is known not to differ. `fit` has the voters that could serve in place of
    /// node `id`, each with the last entry that it holds.
    pub(super) fn choose_successor(
        &self,
        id: NodeId,
        fit: impl Iterator<Item = (NodeId, Index)>,
    ) -> Option<NodeId> {
        let agreeing = fit.filter(|(peer, _)| self.has_profile_of(*peer) && !self.is_outvoted(*peer));
        let successor = agreeing.max_by_key(|(_, matched)| *matched).map(|(peer, _)| peer);
        let names = self.names_of(id);
        match successor {
            Some(peer) => log::info!("this node differs from the others in {names}: node {peer} is to lead"),
            None => {
                log::warn!("this node differs from the others in {names}, and leads, as no other voter can")
            }
        }
        successor
    }
}
