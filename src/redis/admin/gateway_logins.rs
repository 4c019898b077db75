//! `AUTH` and `HELLO` at a gateway: carries out what `frontend/gateways/logins.rs` decides.

use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, logins};
use crate::redis::clients::Serving;
use crate::redis::clients::gateway_logins::{Waiter, Wrapped};
use crate::redis::config::module_settings;
use crate::redis::sys::api::blocked::{self, Blocked};
use crate::redis::sys::api::{Ctx, Done, OwnedStr};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::internals::hello;
use crate::redis::sys::output::Unread;
use redisraft_frontend::gateways::logins::{Concluded, Judge, WRONG};
use redisraft_frontend::shared_config::logins::{Attempt, Connections};
use redisraft_model::bridge::ToNode;
use redisraft_model::replies::errors::no_leader;
use redisraft_model::tickets::{Report, Request};
use redisraft_model::time::clock;

/// Unlike the other wrappers, it needs no login.
const WRAPPER: &str = "RAFT.FULL";

/// Returns whether the command has another name now.
pub fn rewrite(state: &Admin, command: &mut Filtered) -> bool {
    let (serving, server) = (state.serving, ThisServer { ctx: state.serving.context, state });
    let Some(client) = command.sender_id() else { return false };
    let words = Vec::from_iter((0..).map_while(|at| command.word(at)));
    let judge = serving.gateway_logins.logins.borrow_mut().judge(
        client,
        &words,
        &state.sharing.local(),
        &server,
        clock::now_us(),
    );
    let is_hello = command.has(0, "hello");
    let (wrapped, hidden) = match judge {
        Judge::Server => return false,
        Judge::ServerWith(at, word) => {
            command.replace(at, &OwnedStr::new(word));
            Attempt::all_of(|at| command.word(at)).iter().for_each(|it| note(serving, client, it));
            return false;
        }
        // What is left of a `HELLO` runs when the client is logged in.
        Judge::Member(at, login) if is_hello => (Wrapped::Login { login, is_hello }, at - 2..at + 1),
        Judge::Member(_, login) => (Wrapped::Login { login, is_hello }, 1..command.count()),
        Judge::Nobody(error) => (Wrapped::Refusal(error), 1..command.count()),
    };
    hidden.rev().for_each(|at| command.delete(at));
    command.replace(0, &OwnedStr::new(WRAPPER));
    serving.gateway_logins.wrapped.borrow_mut().insert(client, wrapped);
    true
}

/// The login is confirmed like any other, by the word that the shared users have for its password.
fn note(state: &Serving, client: u64, attempt: &Attempt) {
    state.logins.borrow_mut().attempts(state, client, attempt, state.may_share_users());
}

/// Runs the wrapper. Returns `None` if it stands for no login.
pub fn run_wrapped(ctx: &Ctx, state: &Serving) -> Option<Done> {
    let wrapped = state.gateway_logins.wrapped.borrow_mut().remove(&ctx.client_id())?;
    let (login, is_hello) = match wrapped {
        Wrapped::Refusal(error) => return Some(ctx.reply_error(error)),
        Wrapped::Login { login, is_hello } => (login, is_hello),
    };
    let Some(blocked) = Blocked::new(ctx) else {
        return Some(
            ctx.reply_error("ERR a gateway cannot check a new password in a transaction or a subscription"),
        );
    };
    let waiter = Waiter { blocked, unread: Unread::new(ctx.client_id()), is_hello };
    state.gateway_logins.logins.borrow_mut().want(login, Some(waiter), until_us());
    ask(state);
    Some(Done)
}

/// A login waits for a member as long as a command waits for a leader.
fn until_us() -> u64 {
    let settings = module_settings::current();
    clock::now_us() + (settings.leader_wait_ms * 1000).max(settings.server_timeout_us())
}

fn ask(state: &Serving) {
    let request = state.gateway_logins.logins.borrow_mut().next_request();
    request.into_iter().for_each(|request| state.bridge.tell_raft(ToNode::Tickets(request)));
}

pub fn handle(ctx: &Ctx, state: &'static Admin, report: Report) {
    let (serving, all) = (state.serving, &state.serving.gateway_logins.logins);
    match report {
        Report::IsOpen(is_open) => {
            let unproven = all.borrow_mut().set_open(is_open);
            unproven.into_iter().for_each(|client| logins::close(serving, client));
        }
        Report::Stale(user) => {
            // A client that has just got its verdict is logged in at the end of this turn.
            let has_clients = || blocked::are_waking() || !clients_of(serving, &user).is_empty();
            let has_ended = all.borrow_mut().renew(&user, until_us(), has_clients);
            has_ended.then(|| end(serving, &user));
        }
        Report::Verdict(verdict) => {
            let Concluded { waiters, result, user, has_ended } = all.borrow_mut().conclude(
                verdict,
                &state.sharing.local(),
                &ThisServer { ctx, state },
                clock::now_us(),
            );
            has_ended.then(|| end(serving, &user));
            let result = result
                .map_err(|error| error.map_or_else(|| no_leader(&serving.bridge.status()), String::from));
            waiters.into_iter().for_each(|waiter| answer(serving, waiter, user.clone(), result.clone()));
        }
    }
    ask(serving);
}

/// `result` has the word that stands for the password.
fn answer(state: &'static Serving, waiter: Waiter, user: Vec<u8>, result: Result<Vec<u8>, String>) {
    let Waiter { blocked, unread, is_hello } = waiter;
    blocked.wake(move |ctx, _| {
        unread.release();
        let (client, password) = match result {
            Ok(password) => (ctx.client_id(), password),
            Err(error) => return ctx.reply_error(&error),
        };
        note(state, client, &Attempt::Password { user: &user, password: &password });
        if !ctx.become_user(&user, || {}) {
            return ctx.reply_error(WRONG);
        }
        state.gateway_logins.logins.borrow_mut().accept(client, &user);
        // This turn has already asked for its confirmations.
        logins::ask(state);
        if is_hello { hello::answer(ctx) } else { ctx.reply_status("OK") }
    });
}

fn clients_of(state: &Serving, user: &[u8]) -> Vec<u64> {
    state.logins.borrow().clients().filter(|client| state.user_of(*client).as_deref() == Some(user)).collect()
}

/// Disconnects the clients of a user that has no ticket.
fn end(state: &Serving, user: &[u8]) {
    let mut clients = clients_of(state, user);
    clients.retain(|client| state.gateway_logins.logins.borrow().relies_on_ticket(*client, user));
    clients.into_iter().for_each(|client| logins::close(state, client));
    state.bridge.tell_raft(ToNode::Tickets(Request::Drop(user.into())));
}
