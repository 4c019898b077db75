//! The subscribers of a gateway (`gateway/`): whether it has any, and what they hear.

use crate::gateway::Gateway;
use crate::model::tap::{Heard, Listens};
use crate::redis::clients::send_away;
use crate::redis::sys::api::{Ctx, How};
use crate::redis::sys::internals::notifications::{self, Notification};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct Subscribers {
    gateway: Arc<Gateway>,
    /// What each connection has ever subscribed to, the least first.
    wishes: RefCell<BTreeSet<(Listens, u64)>>,
}

impl Subscribers {
    pub fn new(gateway: Arc<Gateway>) -> Subscribers {
        Subscribers { gateway, wishes: RefCell::default() }
    }

    /// The server is about to subscribe a client. One that the filter cannot name never leaves.
    pub fn note(&self, client: Option<u64>, listens: Listens) {
        self.change(|wishes| _ = wishes.insert((listens, client.unwrap_or(0))));
    }

    /// The client has disconnected.
    pub fn forget(&self, client: u64) {
        self.change(|wishes| {
            [Listens::Messages, Listens::Lapses].iter().for_each(|it| _ = wishes.remove(&(*it, client)))
        });
    }

    fn change(&self, change: impl FnOnce(&mut BTreeSet<(Listens, u64)>)) {
        let mut wishes = self.wishes.borrow_mut();
        change(&mut wishes);
        self.gateway.set_listens(wishes.last().map_or(Listens::Nothing, |(listens, _)| *listens));
    }
}

pub fn deliver(ctx: &Ctx, all: Vec<Heard>) {
    for heard in all {
        match heard {
            Heard::Message { is_sharded, channel, payload } => {
                let name: &[u8] = if is_sharded { b"SPUBLISH" } else { b"PUBLISH" };
                ctx.call_words(How::PLAIN, &[name, &channel, &payload]);
            }
            Heard::Lapse { database, lapse, key } => {
                let notification =
                    Notification { database: database as i32, event: lapse.event(), key: &key };
                notifications::tell_clients(lapse.class(), &notification)
            }
            Heard::Gap => send_away::close_clients(ctx, &['P'], 0),
        }
    }
}
