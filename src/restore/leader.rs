//! The connection of a restore to the leader's server, which may be this node's own.
//!
//! `auth.rs` is its other end.

use super::auth::{forwarded_session, Claim};
use super::job::Restorer;
use crate::link::client::{CallError, ErrorCode, LeaderClient, Login, Route, Timeouts, Transport};
use crate::link::proof;
use crate::model::status::MemberStatus;
use crate::resp::Reply;
use crate::text::number;
use std::time::Duration;

const NAME: &[u8] = b"RAFT.RESTORING";
/// How long a step may take. The leader may be paused, or busy with a large transaction.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const TIMEOUTS: Timeouts = Timeouts { login: STEP_TIMEOUT, call: STEP_TIMEOUT, poll: Duration::from_secs(1) };
const NO_MEMBER: &str = "this node is not a member of a cluster";

pub struct Leader<'n>(LeaderClient<RestoreRoute<'n>>);

impl<'n> Leader<'n> {
    /// It connects at its first step, and at the next one after a failure.
    pub fn new(node: &'n Restorer, claim: &'n Claim) -> Self {
        Leader(LeaderClient::new(RestoreRoute { node, to: To::Leader(claim) }, TIMEOUTS))
    }

    /// The oldest entry that a member can return to, if it answers soon.
    pub fn reach_of(node: &'n Restorer, member: &'n MemberStatus) -> Option<u64> {
        let mut client = Leader(LeaderClient::new(RestoreRoute { node, to: To::Member(member) }, TIMEOUTS));
        number(&client.step(&[b"REACH"]).ok()?)
    }

    pub fn is_connected(&self) -> bool {
        self.0.is_connected()
    }

    pub fn step(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, CallError> {
        step(&mut |command| self.0.call(command), words)
    }
}

fn step(call: Login, words: &[&[u8]]) -> Result<Vec<u8>, CallError> {
    match call(&[&[NAME], words].concat())? {
        Reply::Bulk(reply) => Ok(reply),
        other => Err(format!("the leader has answered {other:?}").into()),
    }
}

struct RestoreRoute<'n> {
    node: &'n Restorer,
    to: To<'n>,
}

enum To<'n> {
    /// Whichever node leads, for this job.
    Leader(&'n Claim),
    Member(&'n MemberStatus),
}

impl Route for RestoreRoute<'_> {
    /// The id and the address.
    type Node = (u64, String);

    fn candidates(&self) -> Vec<Self::Node> {
        let status = self.node.bridge.status();
        match self.to {
            To::Leader(_) => Vec::from_iter(status.leader_id.zip(status.leader_addr.clone())),
            To::Member(member) => vec![(member.id, member.addr.clone())],
        }
    }

    fn open(&self, (id, address): &Self::Node) -> Result<Box<dyn Transport>, CallError> {
        self.node.bridge.identity().ok_or_else(|| CallError::permanent(NO_MEMBER))?;
        self.node.platform.connect((*id != self.node.bridge.status().node_id).then_some(address))
    }

    fn log_in(&self, (id, _): &Self::Node, call: Login) -> Result<(), CallError> {
        let identity = self.node.bridge.identity().ok_or_else(|| CallError::permanent(NO_MEMBER))?;
        let nonce = step(call, &[b"HELLO"])?;
        step(call, &[b"PROOF", proof(&identity, *id, &nonce, &forwarded_session()).as_bytes()])?;
        if let To::Leader(claim) = self.to {
            step(call, &[&[&b"JOB"[..]][..], &claim.words().each_ref().map(Vec::as_slice)].concat())?;
        }
        Ok(())
    }

    fn still_leads(&self, (id, _): &Self::Node) -> bool {
        self.node.bridge.status().leader_id.is_none_or(|leader| leader == *id)
    }

    fn refused(&self, (id, _): &Self::Node, reply: &str) -> CallError {
        let error = CallError::of_reply(reply);
        match error.code() {
            Some(ErrorCode::UnknownCommand) => error.with_reason(format_args!(
                "the leader, node {id}, runs an older release of the module: let this node lead, by RAFT.TRANSFER_LEADER {} there",
                self.node.bridge.status().node_id
            )),
            Some(code) if error.is_transient() || code.lacks_rights() => error.with_context("the leader says"),
            _ => error,
        }
    }

    fn lost(&self, error: CallError) -> CallError {
        error.with_context("the leader was lost")
    }

    fn not_found(&self, failure: Option<(Self::Node, CallError)>) -> CallError {
        failure.map_or_else(|| CallError::transient("there is no leader"), |(_, error)| error)
    }
}
