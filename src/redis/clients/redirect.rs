//! The errors that send a client to the leader, or say that there is none.

use crate::redis::clients::keys::slot_of;
use crate::redis::clients::{Serving, forwarding, send_away};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_frontend::dispatch::routing;
use redisraft_frontend::forwarding::Route;
use redisraft_model::bridge::Bridge;
use redisraft_model::replies::errors::{LOADING, NO_LEADER, moved};
use redisraft_model::status::Status;

/// The server says it in the same way when it cannot write a dump.
const NO_MAJORITY_WRITES: &str = "MISCONF No majority of the nodes can write to its disk, so this was not executed. Make room on \
                                  the disks, or see raft_stalled in INFO raft of each node. Reads go on.";

/// The server uses this code when it has fewer replicas than `min-replicas-to-write`.
const FOUNDER_IS_ALONE: &str = "NOREPLICAS No other node of raft.seeds has joined this new cluster yet, so this was not executed. \
                                RAFT.STATUS says what to do. Reads go on.";

/// The error for a write while the gate admits only reads.
pub fn refusal_of_writes(status: &Status) -> &'static str {
    if status.awaits_second_voter { FOUNDER_IS_ALONE } else { NO_MAJORITY_WRITES }
}

/// Redirects the client to this node, which leads, so that it sends the command again.
pub fn redirect_to_self(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Done {
    redirect(ctx, state, command, &state.bridge.status())
}

pub fn redirect(ctx: &Ctx, state: &'static Serving, command: &[&Str], status: &Status) -> Done {
    // Forwarding may have a use for the command.
    let known = state.look_up(command);
    match forwarding::route((ctx, state, command), &known, false, |host, call| {
        state.forwarding.redirect(host, call)
    }) {
        Some(Route::Taken) => return Done,
        Some(Route::Refused(reason)) => return ctx.reply_error(&reason),
        Some(_) => unreachable!("in place of a redirection, a command is only taken or refused"),
        None => {}
    }
    match &status.leader_addr {
        Some(address) => {
            let (client, forwards) = (ctx.client_id(), module_settings::current().forwards());
            let error =
                match routing::awaits_load(&state.clients.get(client), forwards, state.is_loading(ctx)) {
                    true => LOADING.into(),
                    false => moved(slot_of(ctx, command), address),
                };
            ctx.reply_error(send_away::error(state, client, &error))
        }
        None => ctx.reply_error(NO_LEADER),
    }
}

/// The error for a command of this slot that cannot wait for a leader.
pub fn not_leader(bridge: &Bridge, slot: u16) -> String {
    let status = bridge.status();
    routing::redirection(&status).map_or_else(|| NO_LEADER.to_owned(), |address| moved(slot, address))
}

/// The same for a command that a forwarding node may have sent.
pub fn unexecuted(state: &Serving, client: u64, slot: u16) -> String {
    let for_node = state.forwarding.nodes.unexecuted(client, state.bridge.status().leader_addr.as_deref());
    for_node.unwrap_or_else(|| not_leader(&state.bridge, slot))
}
