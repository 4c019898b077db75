//! Calls the leader of a group, which may be this node's own server. Blocking.

use crate::call::{CallResult, To, Words, bulks, error_of, text};
use crate::step::{Step, Word, slices};
use crate::steps::recipient;
use crate::workers::GroupWorkers;
use redisraft_frontend::slots::Map;
use redisraft_net::Encryption;
use redisraft_net::client::{
    CallError, Cause, Client, ErrorCode, LeaderClient, Login, Retryability, Route, Timeouts, Transport,
    explain_login, moved_to,
};
use std::sync::Arc;
use std::time::Duration;

pub(super) const NAME: &[u8] = b"RAFT.STEP";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const USUAL_TIMEOUT: Duration = Duration::from_secs(5);
/// A step with a large key takes long, and a paused server postpones it.
const LONG_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_PERIOD: Duration = Duration::from_millis(100);

pub struct GroupClient(LeaderClient<GroupRoute>);

impl GroupClient {
    pub fn new(workers: &'static GroupWorkers, to: To) -> GroupClient {
        let timeout = if to == To::Own { LONG_TIMEOUT } else { USUAL_TIMEOUT };
        GroupClient::with_timeout(workers, to, timeout)
    }

    /// For steps that carry keys.
    pub fn for_keys(workers: &'static GroupWorkers, to: To) -> GroupClient {
        GroupClient::with_timeout(workers, to, LONG_TIMEOUT)
    }

    /// A client for Pub/Sub messages. It uses the last map that this node had as leader, because a former leader still
    /// passes messages on.
    pub fn for_messages(workers: &'static GroupWorkers, group: &str) -> GroupClient {
        let route =
            GroupRoute { workers, to: To::Group(group.into()), map: |workers| workers.messages.map() };
        GroupClient::on_route(route, USUAL_TIMEOUT)
    }

    fn with_timeout(workers: &'static GroupWorkers, to: To, call: Duration) -> GroupClient {
        GroupClient::on_route(GroupRoute { workers, to, map: GroupWorkers::map }, call)
    }

    fn on_route(route: GroupRoute, call: Duration) -> GroupClient {
        let timeouts = Timeouts { login: USUAL_TIMEOUT, call, poll: POLL_PERIOD };
        GroupClient(LeaderClient::new(route, timeouts))
    }

    /// Connects now. Unlike that of a step, a failure of this has changed nothing.
    pub fn connect(&mut self) -> Result<(), CallError> {
        self.0.connect().map(drop)
    }

    pub fn step(&mut self, step: &Step) -> Result<Words, CallError> {
        bulks(self.call(step)?)
    }

    pub fn call(&mut self, step: &Step) -> CallResult {
        let recipient = self.0.connect()?.recipient.clone();
        self.0.call(&command(&recipient, &step.encode()))
    }

    /// Does not await the reply.
    pub fn send(&mut self, step: &Step) -> Result<(), CallError> {
        let recipient = self.0.connect()?.recipient.clone();
        self.0.send(&command(&recipient, &step.encode()))
    }

    pub fn changes(&mut self, index: Option<u64>) -> CallResult {
        let index = index.map(text);
        self.0.call(&[&b"RAFT.CHANGES"[..]].into_iter().chain(index.as_deref()).collect::<Vec<_>>())
    }

    /// Whether this address itself shows that no node of a cluster is there.
    pub fn is_vacant(&self, address: &str) -> bool {
        let probed = self.0.probe(&Candidate::at(address.into()));
        probed.is_err_and(|error| matches!(error.cause, Cause::PortClosed | Cause::NoCluster))
    }
}

fn command<'a>(recipient: &'a str, step: &'a [Word]) -> Vec<&'a [u8]> {
    [NAME, recipient.as_bytes()].into_iter().chain(slices(step)).collect()
}

struct GroupRoute {
    workers: &'static GroupWorkers,
    to: To,
    /// Returns the map in which groups are looked up.
    map: fn(&GroupWorkers) -> Option<Arc<Map>>,
}

#[derive(Clone, PartialEq)]
struct Candidate {
    address: String,
    recipient: String,
    /// The group's leader according to the map, when the search began.
    named_leader: Option<String>,
}

impl Candidate {
    /// A node of whichever group.
    fn at(address: String) -> Candidate {
        Candidate { address, recipient: "*".into(), named_leader: None }
    }
}

impl Route for GroupRoute {
    type Node = Candidate;

    fn candidates(&self) -> Vec<Candidate> {
        match &self.to {
            To::Own => vec![Candidate::at(self.workers.server.to_string())],
            To::Address(address) => vec![Candidate::at(address.clone())],
            To::Group(name) => {
                let Some(map) = (self.map)(self.workers) else { return Vec::new() };
                let addresses =
                    || map.groups.get(name).into_iter().flat_map(|it| &it.nodes).map(|it| it.addr.clone());
                let candidate = |address| Candidate {
                    address,
                    recipient: recipient(&map, name),
                    named_leader: addresses().next(),
                };
                addresses().map(candidate).collect()
            }
        }
    }

    fn open(&self, node: &Candidate) -> Result<Box<dyn Transport>, CallError> {
        let encryption = Encryption::of(&self.workers.bridge)
            .ok_or_else(|| CallError::transient("the node is stopping"))?;
        let tls = match self.to {
            To::Own => encryption.tls().filter(|_| self.workers.server_in_tls),
            _ => encryption.required(),
        };
        let client = Client { tls: tls.cloned(), credentials: None, timeout: CONNECT_TIMEOUT };
        Ok(Box::new(client.connect(&node.address)?))
    }

    fn log_in(&self, node: &Candidate, call: Login) -> Result<(), CallError> {
        if self.to == To::Own {
            call(&[b"RAFT.CAPTURE", self.workers.capture_secret.as_bytes()])?;
        } else if let Some((user, password)) = (self.workers.settings)().credentials()? {
            call(&[b"AUTH", user.as_bytes(), password.as_bytes()])
                .map_err(|error| explain_login(&node.address, error))?;
        }
        call(&command(&node.recipient, &Step::Hello.encode())).map(drop)
    }

    fn redirect(&self, from: &Candidate, error: &CallError) -> Option<Candidate> {
        let is_followed = error.code() == Some(ErrorCode::Moved) && self.to != To::Own;
        let address = moved_to(error.reason(), &from.address).filter(|_| is_followed)?;
        Some(Candidate { address, ..from.clone() })
    }

    fn still_leads(&self, node: &Candidate) -> bool {
        let To::Group(_) = self.to else { return true };
        let leader = self.candidates().into_iter().next().map(|it| it.address);
        leader == node.named_leader || leader.as_ref() == Some(&node.address)
    }

    fn refused(&self, _: &Candidate, reply: &str) -> CallError {
        error_of(reply)
    }

    fn lost(&self, error: CallError) -> CallError {
        match error.cause {
            Cause::LeaderLost => error.with_context("the connection broke"),
            _ => error,
        }
    }

    fn not_found(&self, failure: Option<(Candidate, CallError)>) -> CallError {
        match failure {
            None => CallError::transient("no leader was found"),
            // Another program may have the address of a node by now.
            Some((node, error)) if !error.is_transient() && matches!(self.to, To::Group(_)) => {
                error.with_context(node.address).with_retryability(Retryability::Transient)
            }
            Some((_, error)) => error,
        }
    }
}
