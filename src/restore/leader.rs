//! The connection of a restore to the leader's server, which may be this node's own.
//!
//! `door.rs` is its other end.

use super::door::{guise, Claim};
use super::job::Restorer;
use super::records::number;
use crate::link::join::{Conversation, JoinClient};
use crate::link::proof;
use crate::node::status::MemberStatus;
use crate::resp::Reply;
use std::time::Duration;

const NAME: &[u8] = b"RAFT.RESTORING";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a step may take. The leader may be paused, or busy with a large transaction.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
/// How often a step that waits looks whether its node still leads.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

pub enum Failure {
    /// Another attempt, with the leader of that time, may succeed.
    Passing(String),
    Lasting(String),
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        let (Failure::Passing(reason) | Failure::Lasting(reason)) = failure;
        reason
    }
}

pub struct Leader {
    node: &'static Restorer,
    id: u64,
    conversation: Conversation,
}

impl Leader {
    pub fn connect(node: &'static Restorer, claim: &Claim) -> Result<Leader, Failure> {
        let status = node.bridge.status();
        let leader = status.leader_id.zip(status.leader_addr.clone());
        let (id, address) = leader.ok_or(Failure::Passing("there is no leader".into()))?;
        let mut leader = Leader::greet(node, id, address)?;
        leader.step(&[&[&b"JOB"[..]][..], &claim.words().each_ref().map(Vec::as_slice)].concat())?;
        Ok(leader)
    }

    /// The oldest entry that a member can return to, if it answers soon.
    pub fn reach_of(node: &'static Restorer, member: &MemberStatus) -> Option<u64> {
        number(
            &Leader::greet(node, member.id, member.addr.clone())
                .and_then(|mut it| it.step(&[b"REACH"]))
                .ok()?,
        )
    }

    fn greet(node: &'static Restorer, id: u64, address: String) -> Result<Leader, Failure> {
        let (status, passing) = (node.bridge.status(), |reason: &str| Failure::Passing(reason.into()));
        let identity = node
            .bridge
            .identity()
            .ok_or(Failure::Lasting("this node is not a member of a cluster".into()))?;
        let encryption = node.bridge.encryption().ok_or_else(|| passing("the node is stopping"))?;
        let (address, tls) = match id == status.node_id {
            true => (node.server.to_string(), encryption.tls().filter(|_| node.server_in_tls)),
            false => (address, encryption.required()),
        };
        let client = JoinClient { tls: tls.cloned(), credentials: None, timeout: CONNECT_TIMEOUT };
        let conversation = client.converse(&address).map_err(|error| passing(&error.to_string()))?;
        let mut leader = Leader { node, id, conversation };
        let nonce = leader.step(&[b"HELLO"])?;
        leader.step(&[b"PROOF", proof(&identity, id, &nonce, &guise()).as_bytes()])?;
        Ok(leader)
    }

    pub fn step(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, Failure> {
        // A leader whose host has vanished closes no connection.
        let still_leads = || self.node.bridge.status().leader_id.is_none_or(|id| id == self.id);
        match self.conversation.ask(&[&[NAME], words].concat(), STEP_TIMEOUT, (LOOK_PERIOD, &still_leads)) {
            Ok(Reply::Bulk(reply)) => Ok(reply),
            Ok(Reply::Error(error)) if error.starts_with("ERR unknown command") => Err(Failure::Lasting(format!(
                "the leader, node {}, runs an older release of the module: let this node lead, by RAFT.TRANSFER_LEADER {} there",
                self.id,
                self.node.bridge.status().node_id
            ))),
            Ok(Reply::Error(error)) => Err(match error.strip_prefix("ERR ") {
                Some(reason) => Failure::Lasting(reason.into()),
                None => Failure::Passing(format!("the leader says: {error}")),
            }),
            Ok(other) => Err(Failure::Lasting(format!("the leader has answered {other:?}"))),
            Err(error) => Err(Failure::Passing(format!("the leader was lost: {error}"))),
        }
    }
}
