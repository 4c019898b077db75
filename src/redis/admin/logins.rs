//! Tells `frontend/shared_config/logins.rs` what the server's clients do, and carries its verdicts out.

use crate::redis::admin::Admin;
use crate::redis::admin::this_server::ThisServer;
use crate::redis::clients::Serving;
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::{self, User};
use crate::redis::sys::api::{self, Ctx, OwnedStr, client_list, timers};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::internals::{sender, symbols};
use crate::redis::sys::output;
use redisraft_frontend::clients::client_list::Client;
use redisraft_frontend::shared_config::Local;
use redisraft_frontend::shared_config::logins::{Attempt, Connections};
use redisraft_model::bridge::{Answer, RequestId, ToNode};
use redisraft_model::shared_config::{Change, FromServer, Word};
use std::cell::RefCell;
use std::time::Duration;

/// Takes the place of the name of each further command of a client whose login has ended.
pub const ENDED: &str = "the cluster's users do not allow this login";
/// The commands that bring a node or a group into a cluster whose users may end their own connection.
const JOINING_COMMANDS: [&str; 2] = ["raft.cluster", "raft.group"];
const POLL: Duration = Duration::from_millis(10);

type Step = Box<dyn FnOnce(&Ctx)>;

/// The requests that begin when the login of their client is confirmed.
#[derive(Default)]
pub struct Awaiting(RefCell<Vec<(u64, RequestId, Step)>>);

impl Connections for Serving {
    fn user_of(&self, client: u64) -> Option<Word> {
        // A node that forwards has proven the cluster's secret, and has confirmed the login of its own client.
        let has_login = symbols::is_logged_in(client) && !self.forwarding.nodes.is_proven(client);
        let name = has_login.then(|| users::name_of(client))??.bytes().to_vec();
        self.has_user(&name).then_some(name)
    }

    fn has_user(&self, name: &[u8]) -> bool {
        User::named(OwnedStr::new(name)).is_some()
    }

    fn talks_tls(&self, client: u64) -> bool {
        api::talks_tls(client)
    }
}

pub fn connected(state: &Serving, client: u64) {
    // A certificate may log a client in without a command.
    match symbols::is_logged_in(client) || api::talks_tls(client) {
        true => state.logins.borrow_mut().connected(client, state.may_share_users()),
        false => state.logins.borrow_mut().connected_without_login(client, state.may_share_users()),
    }
    if state.gateway.is_some() {
        state.gateway_logins.logins.borrow_mut().connected(client);
    }
}

/// Notes a client's command before the server runs it. Returns whether the command must be refused with [`ENDED`].
#[inline(always)]
pub fn refuse_or_note(state: &Serving, command: &Filtered, name: &[u8]) -> bool {
    (Attempt::is_made_by(name) || !state.logins.borrow().are_confirmed()) && is_refused(state, command, name)
}

fn is_refused(state: &Serving, command: &Filtered, name: &[u8]) -> bool {
    // Redis 7.0 may not have shown yet where it keeps the sender. It points to no other client now.
    if !sender::is_known() && !state.is_in_command() {
        state.logins.borrow().clients().for_each(sender::learn);
    }
    let Some(client) = command.sender().map(output::Client::id) else { return false };
    let mut logins = state.logins.borrow_mut();
    if logins.has_ended(client) {
        return true;
    }
    logins.sends(state, client, name);
    for attempt in Attempt::all_of(|at| command.word(at)) {
        logins.attempts(state, client, &attempt, state.may_share_users());
    }
    false
}

/// Asks the raft thread about the logins of this turn.
pub fn ask(state: &Serving) {
    if let Some(question) = state.logins.borrow_mut().question() {
        state.bridge.tell_raft(ToNode::Sharing(FromServer::Confirm(question)));
    }
}

pub fn confirm(ctx: &Ctx, state: &Admin, question: u64) {
    state.serving.logins.borrow_mut().confirm(question);
    let (waiting, due): (Vec<_>, _) =
        state.sharing.awaiting.0.take().into_iter().partition(|it| state.serving.awaits_login(it.0));
    state.sharing.awaiting.0.replace(waiting);
    due.into_iter().filter(|it| state.pending_requests.is_awaited(it.1)).for_each(|(.., step)| step(ctx));
}

/// Runs `step` when the login of the calling client is confirmed. The request is refused if no leader confirms it in time.
pub fn when_confirmed(
    ctx: &Ctx,
    state: &'static Admin,
    request_id: RequestId,
    step: impl FnOnce(&Ctx) + 'static,
) {
    let client = ctx.client_id();
    if !state.serving.awaits_login(client) {
        return step(ctx);
    }
    let awaiting = &state.sharing.awaiting.0;
    awaiting.borrow_mut().push((client, request_id, Box::new(step)));
    timers::after(
        ctx,
        Duration::from_micros(2 * module_settings::current().server_timeout_us()),
        move |_| {
            let at = awaiting.borrow().iter().position(|it| it.1 == request_id);
            if let Some(at) = at {
                drop(awaiting.borrow_mut().remove(at));
                state.pending_requests.answer(request_id, Answer::NoLeader);
            }
        },
    );
}

/// Makes a change on the server, and ends the unconfirmed logins that it does not allow.
pub fn apply(ctx: &Ctx, state: &'static Admin, local: &RefCell<Local>, change: &Change) {
    let logins = &state.serving.logins;
    if !change.is_whole && (change.items.users.is_empty() || logins.borrow().are_confirmed()) {
        return local.borrow_mut().apply(&ThisServer { ctx, state }, change);
    }
    let clients = if change.is_whole { client_list::all(ctx) } else { Vec::new() };
    let joins = |it: &Client| JOINING_COMMANDS.contains(&it.command.as_str()) && is_owed(it.id);
    let joiners: Vec<u64> = clients.into_iter().filter(joins).map(|it| it.id).collect();
    let before = local.borrow().state().clone();
    local.borrow_mut().spare(joiners.iter().filter_map(|client| state.serving.user_of(*client)).collect());
    local.borrow_mut().apply(&ThisServer { ctx, state }, change);
    let ended = logins.borrow_mut().users_changed(state.serving, &before, &local.borrow());
    if !ended.is_empty() {
        log::warn!("closing {} connections whose logins the cluster's users do not allow", ended.len());
    }
    let (joiners, others): (Vec<u64>, _) = ended.into_iter().partition(|client| joiners.contains(client));
    for client in others {
        close(state.serving, client);
    }
    close_when_answered(ctx, state, joiners);
}

/// Whether the client waits for a reply.
fn is_owed(client: u64) -> bool {
    api::is_blocked(client) || output::has_unsent(client)
}

/// Closes these connections when they have their replies, and then deletes the users that were spared for them.
pub fn close_when_answered(ctx: &Ctx, state: &'static Admin, mut clients: Vec<u64>) {
    clients.extract_if(.., |client| !is_owed(*client)).for_each(|client| close(state.serving, client));
    match clients.is_empty() {
        true => state.sharing.delete_spared(&ThisServer { ctx, state }),
        false => timers::after(ctx, POLL, move |ctx| close_when_answered(ctx, state, clients)),
    }
}

pub fn close(state: &Serving, client: u64) {
    if symbols::is_connected(client) {
        // A command that has waited may still be woken in this turn.
        state.clients.change(client, |client| client.is_closing = true);
        output::disconnect([client], "its login is no longer valid");
    }
}
