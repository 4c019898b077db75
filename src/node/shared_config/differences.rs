//! Nodes tell each other their profiles, show who differs, and keep a node that differs from leading.
//!
//! A leader that comes to differ stays: an administrator who changes the nodes one by one may begin with it. But a
//! leader prefers a successor that does not differ, and an elected node that differs hands over before its server has
//! evicted a key or admitted a user. It leads if no other voter can, or if its predecessor has chosen it.

use crate::consensus::{NodeId, PeerProgress, Term};
use crate::model::shared_config::profile::{self, Difference, Party, Profile, Values, BEING_READ, USERS};
use crate::node::frames::{kinds, Facts, Frame, SharingFrame};
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// How often the comparison is repeated for a change of members or of the leader, and the profile for a lost frame.
const LOOK_US: u64 = 1_000_000;
/// A difference is logged when it has lasted this long, so that changing the nodes one by one is no reason to warn.
const WARN_AFTER_US: u64 = 3_000_000;

#[derive(Default)]
pub(crate) struct Differences {
    /// `None` until the server has told its values.
    own: Option<Profile>,
    of_peers: BTreeMap<NodeId, Profile>,
    /// The profile that the peers were last sent.
    told: Option<Profile>,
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
            log::warn!("node {id} differs from the others in {names}: see docs/users.md");
        }
        self.logged = self.found.clone();
    }
}

impl Node {
    pub(super) fn on_profile(&mut self, from: NodeId, profile: Profile) {
        let differences = &mut self.sharing.differences;
        let before = differences.of_peers.insert(from, profile.clone());
        if before.is_none() {
            differences.tell_again(); // a node that joins waits for it
        }
        if before.is_none_or(|it| (it.has_majority, it.values) != (profile.has_majority, profile.values)) {
            differences.look_at_us = 0;
        }
    }

    /// Whether this node's server can tell if its users are to be the cluster's. A leader says so in its profile.
    pub(crate) fn knows_of_sharing<W: World>(&self, world: &W) -> bool {
        let is_earlier_release = |leader| world.peer_version(leader) < kinds::since(kinds::CONFIG_PROFILE);
        let has_told = |leader| self.sharing.differences.of_peers.contains_key(&leader);
        self.settings.share_config
            || self.raft.leader().is_some_and(|it| has_told(it) || is_earlier_release(it))
    }

    pub(super) fn pump_differences<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        let Some(own) = &mut self.sharing.differences.own else { return };
        own.version = self.sharing.ledger.applied();
        let is_due = now_us >= self.sharing.differences.look_at_us;
        if is_due {
            self.compare_profiles(world);
        }
        let Differences { own: Some(own), told, tell_at_us, .. } = &mut self.sharing.differences else {
            return;
        };
        if now_us >= *tell_at_us
            || told.as_ref().is_none_or(|told| told.version != own.version || is_due && told != own)
        {
            (*told, *tell_at_us) = (Some(own.clone()), now_us + LOOK_US);
            for peer in self.membership.history.latest().0.keys().filter(|id| **id != self.id) {
                world.send(*peer, Frame::Sharing(SharingFrame::Profile(own.clone())));
            }
        }
    }

    fn compare_profiles<W: World>(&mut self, world: &W) {
        let (now_us, members) = (world.now_us(), &self.membership.history.latest().0);
        let differences = &mut self.sharing.differences;
        differences.look_at_us = now_us + LOOK_US;
        // A member may have gone back to an earlier release.
        let reports = |id: NodeId| world.peer_version(id) >= kinds::since(kinds::CONFIG_PROFILE);
        differences.of_peers.retain(|id, _| members.contains_key(id) && reports(*id));
        let party = |(id, member): (&NodeId, &crate::model::members::Member)| {
            let profile =
                if *id == self.id { differences.own.as_ref() } else { differences.of_peers.get(id) }?;
            Some(Party { id: *id, votes: member.voting, leads: self.raft.leader() == Some(*id), profile })
        };
        let all: Vec<Party> = members.iter().filter_map(party).collect();
        let found = all.iter().map(|party| (party.id, profile::differences(party, &all)));
        let found: BTreeMap<_, _> = found.filter(|(_, found)| !found.is_empty()).collect();
        let voters = members.values().filter(|member| member.voting).count();
        let has_majority =
            all.iter().any(|party| party.id == self.id && profile::has_majority(party, &all, voters));
        differences.own.iter_mut().for_each(|own| own.has_majority = has_majority);
        if found != differences.found {
            (differences.found, differences.found_at_us) = (found, now_us);
            self.reports.touch();
        } else if now_us - differences.found_at_us >= WARN_AFTER_US {
            differences.log();
        }
    }

    /// Why sharing cannot begin, if a member is not known to be able to follow it.
    pub(super) fn unable_to_share<W: World>(&self, world: &W) -> Option<String> {
        let differences = &self.sharing.differences;
        let profile =
            |id: NodeId| if id == self.id { differences.own.as_ref() } else { differences.of_peers.get(&id) };
        let is_reading = |profile: &Profile| profile.values.get(USERS).is_some_and(|it| it == BEING_READ);
        let id = *self.members().0.keys().find(|id| profile(**id).is_none_or(is_reading))?;
        Some(match self.peers.facts_of(id) {
            _ if profile(id).is_some() => format!("node {id} is still reading its users"),
            Some(Facts { module, .. }) if world.peer_version(id) < kinds::since(kinds::CONFIG_PROFILE) => {
                format!("node {id} runs release {module}")
            }
            _ => format!("node {id} is down, or runs an earlier release"),
        })
    }

    /// Whether this elected node leaves its server a replica, because it hands over to a voter that does not differ.
    pub(crate) fn makes_way(&mut self, now_us: u64) -> bool {
        let (term, differences) = (self.raft.term(), &mut self.sharing.differences);
        if std::mem::replace(&mut differences.looked_in, term) == term {
            return differences.made_way_in == term && self.leadership.is_handing_over();
        }
        let differences = &self.sharing.differences;
        if differences.chosen_for == term
            || !differences.is_outvoted(self.id)
            || self.leadership.is_handing_over()
        {
            return false;
        }
        let is_fit = |facts: &Facts| !facts.abstains && facts.trouble.is_empty();
        let may_lead = |(id, peer): &(NodeId, PeerProgress)| {
            self.may_succeed(*id, peer, now_us)
                && self.can_serve(*id, now_us)
                && differences.of_peers.contains_key(id)
                && !differences.is_outvoted(*id)
                && self.peers.facts_of(*id).is_none_or(is_fit)
        };
        let names = differences.names_of(self.id);
        let successor = self.raft.progress().filter(may_lead).max_by_key(|(_, peer)| peer.matched);
        self.sharing.differences.made_way_in = term;
        match successor {
            Some((id, _)) => {
                log::info!("this node differs from the others in {names}: node {id} is to lead");
                self.hand_over_to(id, true, now_us);
            }
            None => {
                log::warn!("this node differs from the others in {names}, and leads, as no other voter can")
            }
        }
        successor.is_some()
    }
}
