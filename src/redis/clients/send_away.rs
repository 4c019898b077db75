//! Disconnects clients of a node that does not lead. Sentinel clients look for the next master only then: see [`Policy`].

use crate::redis::clients::Serving;
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Str, client_list, timers};
use crate::redis::sys::internals::symbols;
use crate::redis::sys::output;
use redisraft_frontend::clients::Clients;
use redisraft_frontend::clients::client_list::Client;
use redisraft_frontend::clients::library::Library;
use redisraft_frontend::clients::sentinel_policy::Policy;
use std::collections::HashSet;
use std::ffi::CStr;
use std::sync::Mutex;

/// The server's own words, which clients compare.
const READ_ONLY: &str = "READONLY You can't write against a read only replica.";
const ASKS_AGAIN: &str = "its library looks for the new leader only when its connection closes";
/// A connection whose last command is one of these belongs to the module, waits in a command that the module has wrapped,
/// or asks for the next master.
const KEPT_COMMANDS: [&str; 6] =
    ["sentinel", "raft.acl", "raft.shutdown", "raft.capture", "raft.forward", "raft.restoring"];
/// The administrators' commands. They are registered before there is a [`Serving`].
static REGISTERED: Mutex<Vec<&CStr>> = Mutex::new(Vec::new());

/// A connection whose last command is `name` stays open when this node steps down.
pub fn keep_callers_of(name: &'static CStr) {
    REGISTERED.lock().expect("no holder of this lock can panic").push(name);
}

fn is_kept(command: &str) -> bool {
    let registered = REGISTERED.lock().expect("no holder of this lock can panic");
    KEPT_COMMANDS.contains(&command)
        || registered.iter().any(|name| name.to_bytes().eq_ignore_ascii_case(command.as_bytes()))
}

fn policy(state: &'static Serving) -> Policy {
    Policy::of(&module_settings::current(), state.bridge.has_sentinel_clients())
}

/// The client has asked for the topology.
pub fn exempt(clients: &Clients, client: u64) {
    // Scripts and modules have clients that never disconnect.
    if symbols::is_connected(client) {
        clients.change(client, |client| client.knows_topology = true);
    }
}

fn policy_for(state: &'static Serving, client: u64) -> Policy {
    let record = state.clients.get(client);
    match record.library.policy(&module_settings::current()) {
        Some(policy) => policy,
        None if record.knows_topology || state.forwarding.nodes.has(client) => Policy::Redirect,
        None => policy(state),
    }
}

pub fn is_closed_at_step_down(state: &'static Serving, client: u64) -> bool {
    policy_for(state, client) >= Policy::CloseAtStepDown
}

/// Whether a follower serves this read without `READONLY`.
pub fn serves_read(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> bool {
    let client = ctx.client_id();
    let is_about_all_keys = || {
        let known = state.look_up(command);
        !known.is_script && !known.is_foreign && ctx.keys(command).is_empty()
    };
    policy_for(state, client) >= Policy::CloseAtStepDown
        || state.clients.get(client).library.reads_all_keys_here(&module_settings::current())
            && is_about_all_keys()
}

/// Returns the error that the client must get: `moved`, unless the policy has another.
pub fn error<'e>(state: &'static Serving, client: u64, moved: &'e str) -> &'e str {
    let policy = if state.gate.leads() { Policy::Redirect } else { policy_for(state, client) };
    if policy >= Policy::CloseAtStepDown {
        close_after_replies(state, client);
    }
    if policy == Policy::ReadOnlyReplica { READ_ONLY } else { moved }
}

pub fn close_after_replies(state: &'static Serving, client: u64) {
    if state.leaving.borrow_mut().insert(client) {
        timers::turn_again();
    }
}

/// This node has stopped leading. Subscribers stay connected, because messages reach every node.
pub fn step_down(ctx: &Ctx, state: &'static Serving) {
    let settings = module_settings::current();
    let has_such_library =
        || !matching(state, |library| library.policy(&settings) >= Some(Policy::CloseAtStepDown)).is_empty();
    if policy(state) < Policy::CloseAtStepDown && !has_such_library() {
        return;
    }
    let mut idle = Vec::new();
    for Client { id: client, command, .. } in client_list::of_type(ctx, "normal") {
        if is_kept(&command) || policy_for(state, client) == Policy::Redirect {
            continue;
        }
        // A client that loses the reply of a committed write would send the write again.
        match output::has_unsent(client) {
            true => close_after_replies(state, client),
            false => idle.push(client),
        }
    }
    output::disconnect(idle, ASKS_AGAIN);
}

/// This node was elected. Libraries that take it for a replica must ask again.
pub fn elected(state: &'static Serving) {
    let settings = module_settings::current();
    output::disconnect(matching(state, |library| library.is_closed_at_election(&settings)), ASKS_AGAIN);
}

fn matching(state: &'static Serving, is_wanted: impl Fn(Library) -> bool) -> Vec<u64> {
    let found = state.clients.change_all(|client| is_wanted(client.library).then_some(()));
    found.into_iter().map(|(client, ())| client).collect()
}

/// A turn of the event loop begins: the server has written replies, and has not read new commands yet.
pub fn begin_turn(state: &'static Serving) {
    if !state.leaving.borrow().is_empty() {
        // The client of an aborted transaction reads up to the reply of its `EXEC`.
        let is_done =
            |client: &u64| !output::has_unsent(*client) && state.clients.get(*client).transaction.is_none();
        let (done, busy): (HashSet<u64>, _) = state.leaving.take().into_iter().partition(is_done);
        if !state.gate.leads() || state.slots.checker.has_left() {
            state.leaving.replace(busy);
            done.into_iter().for_each(output::cut_off);
        }
    }
}

/// Disconnects the clients that have one of these flags in `CLIENT LIST`: `x` in a transaction, `b` blocked. The client
/// `spared` stays; no client has the id 0.
pub fn close_clients(ctx: &Ctx, wanted: &[char], spared: u64, reason: &str) {
    // A RESP3 client can run transactions while it is subscribed.
    let clients = ["normal", "pubsub"].map(|kind| client_list::of_type(ctx, kind));
    let found =
        clients.iter().flatten().filter(|client| client.flags.contains(wanted) && client.id != spared);
    output::disconnect(found.map(|client| client.id), reason);
}
