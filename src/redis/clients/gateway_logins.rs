//! Keeps a gateway's clients without a login of the cluster from its commands: see `frontend/gateways/logins.rs`.
//! `admin/gateway_logins.rs` has the logins themselves.

use crate::redis::clients::Serving;
use crate::redis::config::module_settings;
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::{Str, users};
use crate::redis::sys::internals::symbols;
use crate::redis::sys::output::Unread;
use redisraft_frontend::gateways::logins::{GatewayLogins, Sent};
use redisraft_model::tickets::Login;
use rustc_hash::FxHashMap;
use std::cell::RefCell;

/// A client that waits for a member's verdict on its login.
pub struct Waiter {
    pub blocked: Blocked,
    pub unread: Unread,
    pub is_hello: bool,
}

/// What the filter has taken out of an `AUTH` or `HELLO`.
pub enum Wrapped {
    Refusal(&'static str),
    Login { login: Login, is_hello: bool },
}

pub struct State {
    pub logins: RefCell<GatewayLogins<Waiter>>,
    /// By client, until the wrapper runs.
    pub wrapped: RefCell<FxHashMap<u64, Wrapped>>,
}

impl State {
    pub fn new() -> State {
        let logins = GatewayLogins::new(&module_settings::current().local_user);
        State { logins: RefCell::new(logins), wrapped: RefCell::default() }
    }

    pub fn forget(&self, client: u64) {
        self.logins.borrow_mut().forget(client);
        self.wrapped.borrow_mut().remove(&client);
    }
}

/// The error for a client's command, if this server is a gateway that must not serve that client.
#[inline]
pub fn refusal<'w>(
    state: &Serving,
    client: u64,
    command: impl FnOnce() -> Vec<&'w Str>,
) -> Option<&'static str> {
    state.gateway.as_ref()?;
    // The filter also sees the commands with which these logins look at the server.
    let mut logins = state.gateway_logins.logins.try_borrow_mut().ok().filter(|it| it.is_new(client))?;
    let (user, command) = (users::name_of(client).filter(|_| symbols::is_logged_in(client))?, command());
    let sent = Sent {
        user: user.bytes(),
        name: command.first()?.bytes(),
        subcommand: command.get(1).map(|word| word.bytes()),
        is_data: state.look_up(&command).class.is_data(),
    };
    let settings = module_settings::current();
    let has_password = !settings.cluster_password.is_empty() || !settings.cluster_password_file.is_empty();
    logins.refusal(client, &sent, has_password)
}
