//! The subscribers of a gateway (`gateway/`): whether it has any, and what they hear.

use crate::gateway::Gateway;
use crate::model::tap::Heard;
use crate::redis::clients::send_away;
use crate::redis::sys::api::{Ctx, How};
use rustc_hash::FxHashSet;
use std::cell::RefCell;
use std::sync::Arc;

pub struct Subscribers {
    gateway: Arc<Gateway>,
    /// The connections that have ever subscribed.
    clients: RefCell<FxHashSet<u64>>,
}

impl Subscribers {
    pub fn new(gateway: Arc<Gateway>) -> Subscribers {
        Subscribers { gateway, clients: RefCell::default() }
    }

    /// The server is about to subscribe a client. One that the filter cannot name never leaves.
    pub fn note(&self, client: Option<u64>) {
        self.clients.borrow_mut().insert(client.unwrap_or(0));
        self.gateway.set_listens(true);
    }

    /// The client has disconnected.
    pub fn forget(&self, client: u64) {
        let mut clients = self.clients.borrow_mut();
        if clients.remove(&client) {
            self.gateway.set_listens(!clients.is_empty());
        }
    }
}

pub fn deliver(ctx: &Ctx, all: Vec<Heard>) {
    for heard in all {
        match heard {
            Heard::Message { is_sharded, channel, payload } => {
                let name: &[u8] = if is_sharded { b"SPUBLISH" } else { b"PUBLISH" };
                ctx.call_words(How::PLAIN, &[name, &channel, &payload]);
            }
            Heard::Gap => send_away::close_clients(ctx, &['P'], 0),
        }
    }
}
