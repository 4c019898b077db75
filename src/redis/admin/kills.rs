//! Closes the connections that `frontend/shared_config/kills.rs` names.

use crate::redis::admin::{Admin, logins};
use crate::redis::sys::api::{Ctx, client_list, users};
use crate::redis::sys::internals::symbols;
use redisraft_frontend::shared_config::Local;
use redisraft_model::bridge::Answer;
use redisraft_model::shared_config::{Change, Edit, Word};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The clients that have asked for a kill, each with the user, until the first kill of that user has spared it.
#[derive(Default)]
pub struct Kills(RefCell<BTreeMap<u64, Option<Word>>>);

/// Closes this server's connections of these users, except those that `spares` names. Returns their number.
pub fn close_here(ctx: &Ctx, state: &Admin, names: &[Word], spares: impl Fn(u64, &[u8]) -> bool) -> u64 {
    let is_meant = |client: &u64| {
        users::name_of(*client).is_some_and(|user| {
            names.iter().any(|name| name == user.bytes()) && !spares(*client, user.bytes())
        })
    };
    let clients = Vec::from_iter(client_list::all(ctx).into_iter().map(|client| client.id).filter(is_meant));
    clients.iter().for_each(|client| logins::close(state.serving, *client));
    clients.len() as u64
}

impl Kills {
    /// The client asks the cluster for `edit`, and stays blocked until [`Kills::end`].
    pub fn begin(&self, client: u64, edit: &Edit) {
        if let Some(user) = edit.killed_user() {
            self.0.borrow_mut().retain(|client, _| symbols::is_connected(*client));
            self.0.borrow_mut().insert(client, Some(user.clone()));
        }
    }

    /// Closes the client, and returns `true`, if the kill that has spared it was somebody else's.
    pub fn end(&self, state: &Admin, client: u64, answer: &Answer) -> bool {
        let is_closed =
            self.0.borrow_mut().remove(&client) == Some(None) && !matches!(answer, Answer::Count(_));
        if is_closed {
            logins::close(state.serving, client);
        }
        is_closed
    }

    /// The server has made this change.
    pub fn apply(&self, ctx: &Ctx, state: &Admin, local: &Local, change: &Change) {
        let renewed = state.serving.births.borrow_mut().apply(change, |name| local.is_own_user(name));
        let spares = |client, user: &[u8]| {
            self.0.borrow_mut().get_mut(&client).and_then(|asked| asked.take_if(|it| it == user)).is_some()
        };
        if !renewed.is_empty() {
            close_here(ctx, state, &renewed, spares);
        }
    }
}
