//! Forwarding: the leader's server executes commands that clients have sent to another node.
//!
//! The filter asks [`claim`], and `RAFT <command>` asks [`run`].

mod follower_side;
mod leader_side;
mod replies;

pub use leader_side::forward_command;

use super::ffi::{self, Context, OwnedText, Text};
use super::main_thread::MainThread;
use super::wait::Patience;
use super::{data, gate};
use crate::server::commands::Class;
use crate::server::routing::{self, Elsewhere};
use follower_side::{is_on, is_wanted, takes_local, without_transaction, FollowerSide};
use leader_side::LeaderSide;
use std::ffi::c_int;

#[derive(Default)]
pub struct Forwarding {
    pub follower: FollowerSide,
    leader: LeaderSide,
}

impl Forwarding {
    /// The client has disconnected.
    pub fn forget(&self, state: &MainThread, client: u64) {
        self.leader.forget(client);
        self.follower.forget(state, client);
    }
}

/// The word that the filter must put before this command, if forwarding needs one.
pub fn claim<'s, 'w>(
    state: &'s MainThread,
    client: impl Fn() -> Option<u64>,
    name: &[u8],
    second: impl Fn() -> Option<&'w [u8]>,
    class: Class,
) -> Option<&'s OwnedText> {
    let Forwarding { follower, leader } = &state.forwarding;
    if leader.refuses(&client, name, class) {
        return Some(&state.words.denied);
    }
    let takes = || follower.takes(&client, name, class) || takes_local(name, second(), class) && is_on(state);
    (!state.gate.is_open() && takes()).then_some(&state.words.raft)
}

/// Forwards or answers `command`. Returns `None` if forwarding has nothing to do with it.
pub fn run(
    ctx: Context,
    state: &MainThread,
    command: &[Text],
    class: Class,
    patience: Patience,
) -> Option<c_int> {
    let (follower, name) = (&state.forwarding.follower, ffi::bytes(command[0]));
    let is_fresh = patience == Patience::Fresh && !state.gate.is_open();
    if let Some(result) = is_fresh.then(|| follower.go_on(ctx, state, command, class)).flatten() {
        return Some(result);
    }
    match class {
        Class::Local if !takes_local(name, command.get(1).map(|word| ffi::bytes(*word)), class) => {
            return without_transaction(ctx, name)
        }
        Class::Local if state.gate.is_open() => {
            return Some(data::execute(ctx, state, command, class, patience))
        }
        _ if state.gate.is_open() => return None,
        Class::Read | Class::Write | Class::Publish | Class::Blocking { .. } => {}
        Class::Wait | Class::Local | Class::Transaction => {}
        _ => return None,
    }
    let status = state.bridge.status();
    if matches!(routing::elsewhere(&status, false, false), Elsewhere::NoCluster | Elsewhere::Removed) {
        return None;
    }
    if !is_wanted(ctx, state) || is_fresh && data::is_read_here(ctx, state, command, class) {
        return redirect(ctx, state);
    }
    let result = is_fresh.then(|| follower.ask(ctx, state, command, class)).flatten();
    if result.is_none() && class == Class::Transaction {
        // The commands behind it would run outside of a transaction.
        gate::cut_off(ctx, ffi::client_id(ctx));
        return Some(ffi::OK);
    }
    result
}

/// Redirects a forwarding node, with the connection's nonce, which a script cannot imitate. Returns `None` for other clients.
pub fn redirect(ctx: Context, state: &MainThread) -> Option<c_int> {
    let nonce = state.forwarding.leader.challenge_of(ffi::client_id(ctx))?;
    let status = state.bridge.status();
    Some(ffi::reply_error(ctx, &format!("MOVED 0 {} {nonce}", status.leader_addr.as_deref().unwrap_or("?"))))
}
