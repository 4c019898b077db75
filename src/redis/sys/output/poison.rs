//! Tells a forwarding node which of its commands has crashed or stalled this server, or was too large to log. The node
//! then does not send that command to the next leader (P16 in `frontend/forwarding/sender/poison.rs`).

use super::{Client, OUTLET};
use nix::sys::socket::{MsgFlags, Shutdown, send, shutdown};
use redisraft_frontend::gate::{Gate, Socket};
use redisraft_net::PoisonCommand;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const NONE: Socket = -1;
/// How long to wait for the gate's lock. A thread that has crashed may hold it for ever.
const PATIENCE_MS: u32 = 25;

/// The socket of the forwarded command that the main thread is running.
static RUNNING: AtomicI32 = AtomicI32::new(NONE);
/// The [`PoisonCommand`] that names this command.
static POISON_COMMAND: AtomicU64 = AtomicU64::new(PoisonCommand::UNNAMED.0);

/// Records the forwarded command that the main thread begins to run, or `None` for any other work.
#[inline]
pub fn set_running(command: Option<(Client, PoisonCommand)>) {
    command.into_iter().for_each(|(_, poison_command)| POISON_COMMAND.store(poison_command.0, Relaxed));
    RUNNING.store(command.map_or(NONE, |(node, _)| node.connection().fd()), Relaxed);
}

/// Ends the connection of a forwarding node with the name of a command that has ended.
pub fn name(node: u64, poison_command: PoisonCommand) {
    if Client::with(node, |client| set_running(Some((client, poison_command)))).is_some() {
        name_running();
    }
}

/// To be called before the gate learns that the socket is closed, as its number may then pass to another client.
pub(super) fn forget(socket: Socket) {
    let _ = RUNNING.compare_exchange(socket, NONE, Relaxed, Relaxed);
}

/// Ends the connection of the running command with its [`PoisonCommand`], if a node has forwarded that command. Any thread may call
/// this, also in a signal handler.
pub fn name_running() {
    for _ in 0..PATIENCE_MS {
        if try_send() {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn try_send() -> bool {
    // While the gate is locked the socket stays open, and no write begins.
    let attempt = |gate: &Gate| {
        let socket = RUNNING.load(Relaxed);
        if socket != NONE && !gate.has_parcel(socket) {
            // If the socket is full or broken, the node treats this leader as if it had died without a poison report.
            let last_bytes = PoisonCommand(POISON_COMMAND.load(Relaxed)).last_bytes();
            let _ = send(socket, &last_bytes, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL);
            let _ = shutdown(socket, Shutdown::Write);
            forget(socket);
        }
        !gate.has_parcel(socket)
    };
    RUNNING.load(Relaxed) == NONE || OUTLET.get().and_then(|outlet| outlet.try_gate(attempt)) == Some(true)
}
