//! The connection of a restore to the leader's server, which may be this node's own.
//!
//! `auth.rs` is its other end.

use super::auth::{forwarded_session, Claim};
use super::job::Restorer;
use super::platform::Connection;
use crate::link::proof;
use crate::model::status::MemberStatus;
use crate::resp::Reply;
use crate::text::number;
use std::time::Duration;

const NAME: &[u8] = b"RAFT.RESTORING";
/// How long a step may take. The leader may be paused, or busy with a large transaction.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);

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

pub struct Leader<'n> {
    node: &'n Restorer,
    id: u64,
    connection: Box<dyn Connection>,
}

impl<'n> Leader<'n> {
    pub fn connect(node: &'n Restorer, claim: &Claim) -> Result<Self, Failure> {
        let status = node.bridge.status();
        let leader = status.leader_id.zip(status.leader_addr.clone());
        let (id, address) = leader.ok_or(Failure::Passing("there is no leader".into()))?;
        let mut leader = Leader::greet(node, id, address)?;
        leader.step(&[&[&b"JOB"[..]][..], &claim.words().each_ref().map(Vec::as_slice)].concat())?;
        Ok(leader)
    }

    /// The oldest entry that a member can return to, if it answers soon.
    pub fn reach_of(node: &'n Restorer, member: &MemberStatus) -> Option<u64> {
        number(
            &Leader::greet(node, member.id, member.addr.clone())
                .and_then(|mut it| it.step(&[b"REACH"]))
                .ok()?,
        )
    }

    fn greet(node: &'n Restorer, id: u64, address: String) -> Result<Self, Failure> {
        let identity = node
            .bridge
            .identity()
            .ok_or(Failure::Lasting("this node is not a member of a cluster".into()))?;
        let address = (id != node.bridge.status().node_id).then_some(address.as_str());
        let mut leader =
            Leader { node, id, connection: node.platform.connect(address).map_err(Failure::Passing)? };
        let nonce = leader.step(&[b"HELLO"])?;
        leader.step(&[b"PROOF", proof(&identity, id, &nonce, &forwarded_session()).as_bytes()])?;
        Ok(leader)
    }

    pub fn step(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, Failure> {
        // A leader whose host has vanished closes no connection.
        let still_leads = || self.node.bridge.status().leader_id.is_none_or(|id| id == self.id);
        match self.connection.ask(&[&[NAME], words].concat(), STEP_TIMEOUT, &still_leads) {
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
