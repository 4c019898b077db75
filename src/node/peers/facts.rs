//! Facts that nodes tell each other about themselves: the server and the module that they run, how far the server has
//! executed the log, and why it cannot work, if so.
//!
//! Each peer is sent them when a link to it comes up, and when one of them changes. `applied` changes all the time: it goes
//! to the leader alone, while this node is a learner, which votes when its server has executed the log. A leader is sent it
//! again every now and then, as a frame may be lost. Nodes that speak version 1 of the protocol do not know these frames,
//! and are not sent any.
//!
//! The text is one `key=value` a line. A node ignores keys that it does not know, so that a new fact needs no new form.

use crate::consensus::{Index, NodeId};
use crate::node::notices::Notice;
use crate::node::server::Server;
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// Longest `trouble`, in bytes.
const MAX_TROUBLE_BYTES: usize = 1024;
/// Shortest time between two frames that tell a leader of a learner's progress, and the longest.
const PROGRESS_US: u64 = 50_000;
const REPEAT_US: u64 = 1_000_000;

/// What one node says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// `None`: it runs a server that this node does not know.
    pub server: Option<Server>,
    /// Version of the module.
    pub module: String,
    /// The last entry whose effects its server holds.
    pub applied: Index,
    /// Why its server cannot work, in one line; empty: nothing is known against it.
    pub trouble: String,
    /// It does not stand for election: its disk or its server stands still, or its dataset is wrong.
    pub abstains: bool,
}

impl Facts {
    pub(crate) fn to_text(&self) -> String {
        let server = self.server.map_or(String::new(), |server| server.to_string());
        let trouble = shortened(&self.trouble).replace(char::is_control, " ");
        let abstains = if self.abstains { "yes" } else { "no" };
        let Facts { module, applied, .. } = self;
        format!("server={server}\nmodule={module}\napplied={applied}\ntrouble={trouble}\nabstains={abstains}")
    }

    /// `None`: a line that is none, or a number that is none.
    pub(crate) fn from_text(text: &str) -> Option<Facts> {
        let mut facts = Facts::default();
        for line in text.split('\n') {
            let (key, value) = line.split_once('=')?;
            if value.contains(char::is_control) {
                return None;
            }
            match key {
                "server" => facts.server = value.parse().ok(),
                "module" => facts.module = value.to_string(),
                "applied" => facts.applied = value.parse().ok()?,
                "trouble" => facts.trouble = shortened(value).to_string(),
                "abstains" => facts.abstains = value == "yes",
                _ => {}
            }
        }
        Some(facts)
    }
}

/// As much of `trouble` as is told, cut between two characters.
fn shortened(trouble: &str) -> &str {
    let end = (0..=MAX_TROUBLE_BYTES.min(trouble.len())).rev().find(|at| trouble.is_char_boundary(*at));
    &trouble[..end.unwrap_or(0)]
}

/// The newest that each peer has said, and what this node has told of itself.
#[derive(Default)]
pub(crate) struct Acquaintance {
    of_peers: BTreeMap<NodeId, Facts>,
    /// See [`Facts::trouble`].
    pub trouble: String,
    told_trouble: String,
    told_abstains: bool,
    /// As a learner: which leader was told of which entry, when, and when it is to be told again.
    told_progress: Option<(NodeId, Index)>,
    told_us: u64,
    due_us: Option<u64>,
}

impl Acquaintance {
    pub fn deadline_us(&self) -> u64 {
        self.due_us.unwrap_or(u64::MAX)
    }
}

impl Node {
    /// The newest that `peer` has said of itself; `None`: nothing, as a node of an older release.
    pub fn facts_of(&self, peer: NodeId) -> Option<&Facts> {
        self.acquaintance.of_peers.get(&peer)
    }

    fn own_facts<W: World>(&self, world: &W) -> Facts {
        Facts {
            server: world.server(),
            module: env!("CARGO_PKG_VERSION").to_string(),
            applied: self.applied_index(world),
            trouble: self.acquaintance.trouble.clone(),
            abstains: self.abstains(),
        }
    }

    pub(crate) fn on_facts(&mut self, from: NodeId, facts: Facts) {
        let peers = self.addresses();
        let of_peers = &mut self.acquaintance.of_peers;
        of_peers.retain(|id, _| peers.contains_key(id));
        if peers.contains_key(&from) && of_peers.insert(from, facts.clone()).as_ref() != Some(&facts) {
            self.reports.touch();
        }
    }

    /// Says to `peer` what this node runs and how far it is.
    pub(crate) fn introduce_to<W: World>(&self, world: &mut W, peer: NodeId) {
        let facts = self.own_facts(world);
        self.notify(world, peer, &Notice::About(facts));
    }

    pub(crate) fn pump_facts<W: World>(&mut self, world: &mut W) {
        let Acquaintance { trouble, told_trouble, told_abstains, .. } = &self.acquaintance;
        let abstains = self.abstains();
        if (trouble, &abstains) != (told_trouble, told_abstains) {
            self.acquaintance.told_trouble = self.acquaintance.trouble.clone();
            self.acquaintance.told_abstains = abstains;
            self.addresses().into_keys().for_each(|peer| self.introduce_to(world, peer));
        }
        self.acquaintance.due_us = None;
        let is_learner = self.members().0.get(&self.id).is_some_and(|member| !member.voting);
        if let Some(leader) = self.raft.leader().filter(|leader| is_learner && *leader != self.id) {
            self.tell_progress(world, leader);
        }
    }

    fn tell_progress<W: World>(&mut self, world: &mut W, leader: NodeId) {
        let progress = Some((leader, self.applied_index(world)));
        let pause_us = if progress == self.acquaintance.told_progress { REPEAT_US } else { PROGRESS_US };
        let now_us = world.now_us();
        let mut due_us = self.acquaintance.told_us + pause_us;
        if now_us >= due_us {
            self.introduce_to(world, leader);
            self.acquaintance.told_progress = progress;
            self.acquaintance.told_us = now_us;
            due_us = now_us + REPEAT_US;
        }
        self.acquaintance.due_us = Some(due_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_come_back_as_they_were() {
        let server = Some("valkey 8.1.1".parse().expect("a server"));
        let trouble = "DB index is out of range: set databases 32 – as the others have".to_string();
        let facts = Facts { server, module: "0.1.0".into(), applied: u64::MAX, trouble, abstains: true };
        assert_eq!(Facts::from_text(&facts.to_text()), Some(facts.clone()));
        assert_eq!(Facts::from_text(&Facts::default().to_text()), Some(Facts::default()));
        let long = Facts { trouble: "é\n".repeat(MAX_TROUBLE_BYTES), ..facts };
        let read = Facts::from_text(&long.to_text()).expect("one line, of a limited length");
        assert!(read.trouble.starts_with("é é ") && read.trouble.len() <= MAX_TROUBLE_BYTES);
    }

    #[test]
    fn facts_of_a_newer_release_are_ignored_and_those_of_an_older_one_missed() {
        let facts = Facts::from_text("colour=a=b\napplied=7\nserver=memcached 1.6.9").expect("facts");
        assert_eq!(facts, Facts { applied: 7, ..Facts::default() });
        let long =
            Facts::from_text(&format!("trouble={}", "x".repeat(2 * MAX_TROUBLE_BYTES))).expect("facts");
        assert_eq!(long.trouble.len(), MAX_TROUBLE_BYTES, "whatever a peer says");
        for text in ["", "applied", "applied=", "applied=-1", "applied=7\n", "trouble=a\rb"] {
            assert_eq!(Facts::from_text(text), None, "{text:?}");
        }
    }
}
