//! Logs the states of keys for followers at which a command has failed (`node/replication/failures/`).

use crate::redis::admin::Admin;
use crate::redis::admin::this_server::ThisServer;
use crate::redis::clients::Serving;
use crate::redis::sys::api::{self, Ctx};
use redisraft_frontend::gate::Admits;
use redisraft_frontend::keyspace::{LocalRedis, key_states};
use redisraft_model::bridge::{Epoch, ToNode};
use redisraft_model::dataset::failures::Report;
use redisraft_model::dataset::rollback::{Key, Unread};

/// Replicates the states of keys, if this server still leads in `epoch`.
pub fn log(ctx: &Ctx, state: &Admin, epoch: Epoch, keys: Vec<Key>) {
    let (Serving { gate, bridge, .. }, server) = (state.serving, ThisServer { ctx, state });
    let bytes = match ["restore", "del"].into_iter().find(|name| !server.has_command(name)) {
        _ if gate.epoch() != epoch || gate.admits() != Admits::All || api::is_paused() => Err(Unread::NotNow),
        Some(name) => Err(Unread::Refused(format!("the leader lacks the command {name}"))),
        None => key_states::log_states(&server, keys, |database, name, arguments| {
            ThisServer { ctx, state }.replicate(database, name, arguments)
        }),
    };
    bridge.tell_raft(ToNode::Failures(Report::StatesLogged { epoch, bytes }));
}
