//! Carries out on the real server what `frontend/forwarding/` decides.

pub mod leader_side;
pub mod mirror;
mod server;
pub mod unblock;

pub use server::{Real, host, publish, route};

use crate::redis::clients::{Serving, description};

/// To be called at the end of a turn, when no command of a forwarding node is running.
pub fn end_commands(state: &'static Serving) {
    state.forwarding.nodes.check_effects(&mut host(state));
    state.forwarding.nodes.delimit_ended(&mut host(state), false);
}

/// Disconnects the clients whose waiting commands would have been refused after a gateway's first contact. Call this
/// before each message about users: a gateway forwards no command before the first such message.
pub fn check_early_clients(state: &'static Serving) {
    for client in description::take_refused_clients(state) {
        log::info!(
            "closing client {client}: its command covers all keys, and this gateway reaches only one group"
        );
        state.forwarding.sender().disconnect(&mut host(state), client);
    }
}
