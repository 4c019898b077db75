//! The last step of `RAFT.CLUSTER JOIN`: waiting until the invited node and a leader have reached each other.
//!
//! The local server and its data stay untouched until then. On a timeout the node is removed from the cluster again,
//! and the administrator is told which port to open.

use super::invitation::{OPEN_IT, PORT_TIMEOUT, used_up, withdraw};
use super::{Runtime, start};
use crate::{Node, World};
use redisraft_consensus::NodeId;
use redisraft_model::bridge::{Answer, Bridge, RequestId, ToMain, ToNode};
use redisraft_net::client::{Client, try_port};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// Contact normally takes less than a second, but may take much longer on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct FirstContact {
    pub request_id: RequestId,
    /// The members that were asked for the invitation.
    pub addresses: Vec<String>,
    pub client: Client,
    until: Instant,
    /// Set while the node is being removed again. It delivers the error for the administrator.
    leaving: Option<Receiver<String>>,
}

impl FirstContact {
    pub fn new(request_id: RequestId, addresses: Vec<String>, client: Client) -> FirstContact {
        FirstContact { request_id, addresses, client, until: Instant::now() + TIMEOUT, leaving: None }
    }
}

impl Runtime {
    /// When the wait for contact times out.
    pub(super) fn first_contact_deadline(&self) -> Option<Instant> {
        self.first_contact
            .as_ref()
            .filter(|first_contact| first_contact.leaving.is_none())
            .map(|first_contact| first_contact.until)
    }

    pub(super) fn pump_first_contact(&mut self) {
        let Some(first_contact) = &mut self.first_contact else { return };
        let node = self.node.as_ref().expect("it does not retire before it has arrived");
        if let Some(leaving) = &first_contact.leaving {
            if let Ok(reason) = leaving.try_recv() {
                self.give_up_first_contact(reason);
            }
            return;
        }
        if node.is_removed() {
            return self.give_up_first_contact("this node was removed while it joined".into());
        }
        // A change of users that follows the reply must not be made on this server alone.
        if node.is_reached() && (node.knows_of_sharing() || Instant::now() >= first_contact.until) {
            let FirstContact { request_id, .. } = self.first_contact.take().expect("just seen");
            // `Follow` goes before the answer, so that the main thread lets no other client block in between.
            let port = self.world.links.feed_port();
            self.world.bridge.tell_main(ToMain::Follow { port });
            return self.world.bridge.answer(request_id, Answer::Ok);
        }
        if Instant::now() >= first_contact.until {
            let reason = why_unreached(node, &mut self.world) + used_up(self.setup.settings.id);
            log::error!("this node could not join: {reason}");
            first_contact.leaving = Some(leave(first_contact, node.id(), reason, self.world.links.waker()));
        }
    }

    /// Discards the node. That is safe, because it has neither promised nor received anything.
    fn give_up_first_contact(&mut self, reason: String) {
        let Some(FirstContact { request_id, .. }) = self.first_contact.take() else { return };
        self.drop_node();
        if let Err(error) = start::set_aside(&self.setup) {
            log::error!("{error}");
        }
        self.publish(self.without_cluster);
        self.world.bridge.answer(request_id, Answer::Refused(reason));
    }
}

/// Asks the inviting members to remove this node again, on a separate thread.
fn leave(
    first_contact: &FirstContact,
    id: NodeId,
    reason: String,
    waker: Arc<mio::Waker>,
) -> Receiver<String> {
    let (sender, receiver) = channel();
    let (addresses, client) = (first_contact.addresses.clone(), first_contact.client.clone());
    let fallback = (sender.clone(), reason.clone());
    let work = move || {
        // The receiver lives as long as the process; a node that is stopping needs no answer.
        let _ = sender.send(withdraw(&addresses, &client, id, reason));
        let _ = waker.wake();
    };
    if let Err(redisraft_threads::CannotStart(error)) = redisraft_threads::spawn("raft-join", work) {
        let (sender, reason) = fallback;
        let _ = sender.send(format!("{reason}. Remove node {id} with RAFT.NODE REMOVE {id}: {error}"));
    }
    receiver
}

/// Describes the direction in which connections fail.
fn why_unreached<W: World>(node: &Node, world: &mut W) -> String {
    let voters = node.members().0.iter().filter(|(id, member)| member.voting && **id != node.id());
    let out_of_reach: Vec<String> = voters
        .filter_map(|(id, member)| {
            let link = world.peer_report(*id);
            let error = link.last_error.unwrap_or_else(|| "no answer".into());
            (!link.connected).then(|| format!("{} ({error})", member.peer_address))
        })
        .collect();
    match out_of_reach.is_empty() {
        true => {
            format!(
                "no leader has reached this node at {}, its port for peers. {OPEN_IT}",
                node.membership.own_addresses.peers
            )
        }
        false => format!(
            "this node does not reach the ports for peers of the cluster: {}. {OPEN_IT}",
            out_of_reach.join(", ")
        ),
    }
}

/// Tries to connect to a joiner's peer port on a separate thread, and passes `request` to the node on success.
pub(super) fn check_port_first(
    bridge: &Arc<Bridge>,
    request_id: RequestId,
    peer_address: String,
    request: ToNode,
) {
    let answer = {
        let bridge = bridge.clone();
        move |result: Result<ToNode, String>| match result {
            Ok(request) => bridge.tell_raft(request),
            Err(reason) => bridge.answer(request_id, Answer::Refused(reason)),
        }
    };
    let failed = answer.clone();
    let work = move || {
        let tried = try_port(&peer_address, PORT_TIMEOUT);
        answer(tried.map(|()| request).map_err(|error| {
            format!("{error}: it is the new node's port for peers, and the leader must reach it. {OPEN_IT}")
        }));
    };
    if let Err(error) = redisraft_threads::spawn("raft-reach", work) {
        failed(Err(error.to_string()));
    }
}
