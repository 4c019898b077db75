//! Describes this server to gateways, and on a gateway compares it with the server of a member.

use crate::redis::clients::Serving;
use crate::redis::sys::api::{Ctx, Str, info};
use redisraft_frontend::gateways::{self, member_server};
use redisraft_model::server::capabilities::module_names;
use redisraft_model::server::server_description::{ServerDescription, Shortcoming};
use redisraft_model::status::State;
use std::cell::RefCell;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Description {
    /// This server's description, without the parts that depend on the map of slots.
    cached: RefCell<Option<ServerDescription>>,
    logged: RefCell<Vec<Shortcoming>>,
    /// The clients that have sent a command about all keys before a gateway's first contact.
    early_clients: RefCell<BTreeSet<u64>>,
}

impl Description {
    pub fn modules_changed(&self) {
        self.cached.take();
    }

    pub fn forget(&self, client: u64) {
        self.early_clients.borrow_mut().remove(&client);
    }

    /// The names of the shortcomings that [`compare`] has last found.
    pub fn shortcomings(&self) -> Vec<&'static str> {
        self.logged.borrow().iter().map(|it| it.name).collect()
    }
}

fn read(ctx: &Ctx) -> ServerDescription {
    let listed = ctx.call(&["MODULE", "LIST"]).ok().and_then(|reply| module_names(&reply.to_reply()));
    let is_own = |name: &String| name == "raft" || name.starts_with("raft-again");
    ServerDescription {
        release: info::release(ctx),
        databases: (0..).take_while(|at| ctx.has_database(*at)).count() as u64,
        modules: listed.into_iter().flatten().filter(|name| !is_own(name)).collect(),
        has_other_groups: false,
    }
}

pub fn of_this_server(ctx: &Ctx, state: &Serving) -> ServerDescription {
    let server = state.description.cached.borrow_mut().get_or_insert_with(|| read(ctx)).clone();
    if !state.slots.is_group() {
        return server;
    }
    let has_other_groups = state.slots.map().is_none_or(|map| map.others().next().is_some());
    ServerDescription { databases: 1, has_other_groups, ..server }
}

/// Logs each new shortcoming of a gateway's server compared with the member's server. Called from the server's cron.
pub fn compare(ctx: &Ctx, state: &Serving) {
    let status = state.bridge.status();
    let Some(member) = member_server(&status) else { return };
    let found = of_this_server(ctx, state).shortcomings(member);
    let logged = state.description.logged.replace(found.clone());
    found.iter().filter(|it| !logged.contains(it)).for_each(|it| log::warn!("{}", it.text));
}

/// The error for a command that a gateway must not forward, because the reply would cover only one group.
#[inline]
pub fn refusal_of_partial(ctx: &Ctx, state: &Serving, command: &[&Str]) -> Option<String> {
    let name = state.gateway.as_ref().and(command.first())?.bytes();
    let status = gateways::covers_all_keys(&state.look_up(command), name).then(|| state.bridge.status())?;
    if status.state != State::Up {
        state.description.early_clients.borrow_mut().insert(ctx.client_id());
    }
    gateways::refusal_of_partial(name, &status)
}

/// The clients whose waiting commands [`refusal_of_partial`] would have refused after the first contact.
pub fn take_refused_clients(state: &Serving) -> BTreeSet<u64> {
    let status = state.bridge.status();
    let Some(member) = member_server(&status) else { return BTreeSet::new() };
    let early_clients = state.description.early_clients.take();
    if member.has_other_groups { early_clients } else { BTreeSet::new() }
}
