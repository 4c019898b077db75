//! The exchange of [`Facts`] between nodes.
//!
//! A node sends its facts to a peer when the link comes up and whenever one of them changes. The exception is
//! `applied`, which changes constantly. Only a learner reports its changes, and only to the leader, which needs them
//! for the promotion. The learner repeats the report, as frames can be lost. Peers of protocol version 1 are sent no
//! facts.
//!
//! A node with a [`NodeRole`] also repeats its facts to all peers. A peer drops them until its log names that node. So does a
//! node that has ever had an [`Outlook`] to tell, because a peer that misses the end of an obstacle would avoid it for ever.

use super::Peers;
use crate::consensus::{Index, NodeId};
use crate::model::node_role::NodeRole;
use crate::model::status::backups::BackupFacts;
use crate::model::status::outlook::Outlook;
use crate::node::frames::{Facts, Frame, MembershipFrame};
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// The shortest and the longest time between two progress reports of a learner.
const PROGRESS_US: u64 = 50_000;
const REPEAT_US: u64 = 1_000_000;

/// The latest facts of each peer, and those that this node last sent.
#[derive(Default)]
pub(crate) struct PeerFacts {
    of_peers: BTreeMap<NodeId, Facts>,

    told_trouble: String,
    told_abstains: bool,
    told_sentinel_clients: bool,
    told_backup: BackupFacts,
    /// `None` while there has been nothing to tell.
    told_outlook: Option<Outlook>,
    job_token: String,
    /// The role that all peers were last told, and when they are told again.
    told_node_role: (NodeRole, u64),
    /// A learner's last progress report: the leader and the index, then its time and the time of the next one.
    told_progress: Option<(NodeId, Index)>,
    told_us: u64,
    due_us: Option<u64>,
}

impl PeerFacts {
    pub fn deadline_us(&self) -> u64 {
        self.due_us.unwrap_or(u64::MAX)
    }
}

impl Peers {
    /// The latest facts of `peer`, or `None` if it has sent none, as with older releases.
    pub fn facts_of(&self, peer: NodeId) -> Option<&Facts> {
        self.facts.of_peers.get(&peer)
    }
}

impl Node {
    fn own_facts<W: World>(&self, world: &W) -> Facts {
        Facts {
            server: world.server(),
            module: env!("CARGO_PKG_VERSION").to_string(),
            applied: self.applied_index(world),
            trouble: self.server.trouble.clone(),
            abstains: self.abstains(),
            sentinel_port: self.settings.sentinel_port as u16,
            has_sentinel_clients: world.bridge().has_sentinel_clients(),
            backup: self.backups.facts.clone(),
            job_token: self.peers.facts.job_token.clone(),
            node_role: self.settings.node_role(),
            outlook: self.peers.outlook.current.clone(),
        }
    }

    /// The role of a member. One that has told none counts as an ordinary node.
    pub(crate) fn node_role_of(&self, id: NodeId) -> NodeRole {
        match id == self.id {
            true => self.settings.node_role(),
            false => self.peers.facts_of(id).map_or(NodeRole::default(), |facts| facts.node_role),
        }
    }

    pub(crate) fn on_facts(&mut self, from: NodeId, facts: Facts) {
        let peers = self.membership.peer_addresses(self.committed);
        let of_peers = &mut self.peers.facts.of_peers;
        of_peers.retain(|id, _| peers.contains_key(id));
        if peers.contains_key(&from) && of_peers.insert(from, facts.clone()).as_ref() != Some(&facts) {
            self.reports.touch();
        }
    }

    pub(crate) fn on_vouch<W: World>(&mut self, world: &mut W, job_token: String) {
        self.peers.facts.job_token = job_token;
        self.reports.touch();
        self.membership
            .peer_addresses(self.committed)
            .into_keys()
            .for_each(|peer| self.send_facts(world, peer));
    }

    pub(crate) fn job_token_of(&self, id: NodeId) -> String {
        match id == self.id {
            true => self.peers.facts.job_token.clone(),
            false => self.peers.facts_of(id).map(|facts| facts.job_token.clone()).unwrap_or_default(),
        }
    }

    /// Sends this node's facts to `peer`.
    pub(crate) fn send_facts<W: World>(&self, world: &mut W, peer: NodeId) {
        let facts = self.own_facts(world);
        world.send(peer, Frame::Membership(MembershipFrame::Facts(facts)));
    }

    pub(crate) fn pump_facts<W: World>(&mut self, world: &mut W) {
        if self.peers.facts.of_peers.values().any(|facts| facts.has_sentinel_clients) {
            world.bridge().note_sentinel_clients();
        }
        let has_new_clients = world.bridge().has_sentinel_clients()
            && !std::mem::replace(&mut self.peers.facts.told_sentinel_clients, true);
        let PeerFacts { told_trouble, told_abstains, .. } = &self.peers.facts;
        let abstains = self.abstains();
        if has_new_clients || (&self.server.trouble, &abstains) != (told_trouble, told_abstains) {
            self.peers.facts.told_trouble = self.server.trouble.clone();
            self.peers.facts.told_abstains = abstains;
            self.membership
                .peer_addresses(self.committed)
                .into_keys()
                .for_each(|peer| self.send_facts(world, peer));
        }
        let (node_role, (told_node_role, again_us)) =
            (self.settings.node_role(), self.peers.facts.told_node_role);
        let (outlook, told_outlook) = (&self.peers.outlook.current, &mut self.peers.facts.told_outlook);
        let is_outlook_new = outlook != told_outlook.as_ref().unwrap_or(&Outlook::default());
        if is_outlook_new {
            *told_outlook = Some(outlook.clone());
        }
        let repeats = node_role != NodeRole::default() || told_outlook.is_some();
        let is_due = node_role != told_node_role || is_outlook_new || repeats && world.now_us() >= again_us;
        if is_due || self.peers.facts.told_backup != self.backups.facts {
            self.peers.facts.told_node_role = (node_role, world.now_us() + REPEAT_US);
            self.peers.facts.told_backup = self.backups.facts.clone();
            let peers = self.membership.peer_addresses(self.committed);
            peers.into_keys().for_each(|peer| self.send_facts(world, peer));
        }
        self.peers.facts.due_us = None;
        let is_learner = self.members().0.get(&self.id).is_some_and(|member| !member.voting);
        if let Some(leader) = self.raft.leader().filter(|leader| is_learner && *leader != self.id) {
            self.tell_progress(world, leader);
        }
    }

    fn tell_progress<W: World>(&mut self, world: &mut W, leader: NodeId) {
        let progress = Some((leader, self.applied_index(world)));
        let pause_us = if progress == self.peers.facts.told_progress { REPEAT_US } else { PROGRESS_US };
        let now_us = world.now_us();
        let mut due_us = self.peers.facts.told_us + pause_us;
        if now_us >= due_us {
            self.send_facts(world, leader);
            self.peers.facts.told_progress = progress;
            self.peers.facts.told_us = now_us;
            due_us = now_us + REPEAT_US;
        }
        self.peers.facts.due_us = Some(due_us);
    }
}
