//! The secrets of the nodes, which the cluster replaces after each removal (`node/rotation/`).
//!
//! A write of the secrets is durable in the turn after it has begun. The links check no secret, so the judge does that.

use crate::coverage;
use crate::network::Host;
use crate::simulation::Simulation;
use crate::world::SimWorld;
use redisraft_consensus::NodeId;
use redisraft_consensus::random::split_mix;
use redisraft_net::{PROTOCOL_VERSION, PeerIdentity};
use redisraft_node::World;
use redisraft_node::frames::PublicKey;
use redisraft_node::rotation::{KeyShare, Keyring};
use redisraft_storage::limits::Secret;
use redisraft_storage::log::Secrets;
use std::collections::BTreeSet;

/// The secret with which each cluster begins.
pub const FIRST: Secret = [7; 32];

/// What a machine keeps of secrets.
#[derive(Clone)]
pub struct Kept {
    pub secrets: Secrets,
    /// The secrets that each node of this machine has ever held.
    known: BTreeSet<(NodeId, Secret)>,
    /// The write that is under way, which a crash loses.
    storing: Option<Secrets>,
    random: u64,
}

impl Kept {
    pub fn new(random: u64) -> Kept {
        Kept { secrets: Secrets::One(FIRST), known: BTreeSet::new(), storing: None, random }
    }

    pub fn hold(&mut self, id: NodeId, secrets: Secrets) {
        (self.secrets, self.storing) = (secrets, None);
        self.known.extend([secrets.used()].into_iter().chain(secrets.other()).map(|secret| (id, secret)));
    }
}

/// Agrees like a key exchange, and hides nothing.
struct Share(PublicKey);

impl KeyShare for Share {
    fn public(&self) -> PublicKey {
        self.0
    }

    fn agree(self: Box<Self>, theirs: &PublicKey) -> Option<[u8; 32]> {
        Some(std::array::from_fn(|at| self.0[at] ^ theirs[at]))
    }
}

impl SimWorld {
    fn kept(&mut self) -> &mut Kept {
        self.secrets.as_mut().expect("only a world with secrets is a keyring")
    }
}

impl Keyring for SimWorld {
    fn random(&mut self) -> Secret {
        std::array::from_fn(|_| split_mix(&mut self.kept().random) as u8)
    }

    fn key_share(&mut self) -> Option<Box<dyn KeyShare>> {
        Some(Box::new(Share(Keyring::random(self))))
    }

    fn store(&mut self, secrets: Secrets) {
        self.kept().storing = Some(secrets);
        self.wake_raft.set();
    }

    fn take_stored(&mut self) -> Option<Result<(), String>> {
        let secrets = self.kept().storing.filter(|_| !self.is_dead())?;
        let before = self.bridge.identity().expect("a node has an identity");
        if secrets.used() != before.secret {
            coverage::mark("secret replaced");
        }
        self.kept().hold(before.node_id, secrets);
        self.bridge.set_identity(Some(PeerIdentity {
            secret: secrets.used(),
            other_secret: secrets.other(),
            ..before
        }));
        Some(Ok(()))
    }

    fn forwards_under_former_secret(&self) -> bool {
        false
    }

    fn bid_farewell(&mut self, removed: BTreeSet<NodeId>) {
        self.dismissed = removed;
    }
}

impl Simulation {
    fn secrets_at(&self, host: Host) -> Option<&Kept> {
        let machine = &self.machines[host];
        machine.process.as_ref().map_or(&machine.secrets, |process| &process.world.secrets).as_ref()
    }

    /// Checks N21, and that no member would be told that it was removed. Returns what a rotation has yet to do.
    pub fn unfinished_rotation(&self, leader: Host) -> Option<String> {
        let used = self.secrets_at(leader)?.secrets.used();
        let leading = self.machines[leader].process.as_ref()?;
        let leader = leading.node.as_ref()?;
        let members: Vec<NodeId> = leader.raft().membership().nodes().collect();
        let is_member = |host: &Host| self.machines[*host].node_id().is_some_and(|id| members.contains(&id));
        let hosts: Vec<Host> = (0..self.machines.len()).filter(is_member).collect();
        for host in &hosts {
            let world = &self.machines[*host].process.as_ref()?.world;
            assert!(world.secrets.as_ref()?.secrets.accepts(used), "N21: machine {host} is left out");
            assert!(
                world.dismissed.iter().all(|id| self.judge.was_removed(*id)),
                "machine {host} dismisses a member"
            );
        }
        let is_upgraded =
            |id: &NodeId| *id == leader.id() || leading.world.peer_version(*id) == PROTOCOL_VERSION;
        // A plan of a restore that nobody confirms holds the rotation up for longer than a seed lasts.
        let has_restore = leading.world.bridge.status().members.iter().any(|it| !it.job_token.is_empty());
        if has_restore || hosts.len() < members.len() || !members.iter().all(is_upgraded) {
            return None;
        }
        let mut known =
            (0..self.machines.len()).filter_map(|host| self.secrets_at(host)).flat_map(|it| &it.known);
        let counts = |secret: &Secret| {
            hosts.iter().filter_map(|host| self.secrets_at(*host)).any(|it| it.secrets.accepts(*secret))
        };
        let (id, _) = known.find(|(id, secret)| self.judge.was_removed(*id) && counts(secret))?;
        Some(format!("the secret of the removed node {id} still counts"))
    }
}
