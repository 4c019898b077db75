//! The connection of a restore to the leader's server, which may be this node's own.
//!
//! `auth.rs` is its other end.

use crate::auth::{Claim, forwarded_session};
use crate::job::Restorer;
use crate::step::{NAME, Step};
use redisraft_model::status::MemberStatus;
use redisraft_net::client::{CallError, LeaderClient, Login, Route, Timeouts, Transport};
use redisraft_net::proof;
use redisraft_resp::Reply;
use redisraft_text::number;
use std::time::Duration;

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
        number(&client.step(&Step::Reach).ok()?)
    }

    pub fn is_connected(&self) -> bool {
        self.0.is_connected()
    }

    pub fn step(&mut self, step: &Step) -> Result<Vec<u8>, CallError> {
        send(&mut |command| self.0.call(command), step)
    }
}

fn send(call: Login, step: &Step) -> Result<Vec<u8>, CallError> {
    let words = step.encode();
    match call(&[NAME].into_iter().chain(words.iter().map(|word| &word[..])).collect::<Vec<_>>())? {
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
        let nonce = send(call, &Step::Hello)?;
        send(call, &Step::Proof(proof(&identity, *id, &nonce, &forwarded_session()).as_bytes()))?;
        if let To::Leader(claim) = self.to {
            send(call, &Step::Job(claim.clone()))?;
        }
        Ok(())
    }

    fn still_leads(&self, (id, _): &Self::Node) -> bool {
        self.node.bridge.status().leader_id.is_none_or(|leader| leader == *id)
    }

    fn refused(&self, _: &Self::Node, reply: &str) -> CallError {
        let error = CallError::of_reply(reply);
        match error.code() {
            Some(code) if error.is_transient() || code.lacks_rights() => {
                error.with_context("the leader says")
            }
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
