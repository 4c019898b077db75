//! Connected clients at the gate, by their ids. Nothing happens to a client that is gone.

use super::hooks::socket_of;
use super::{Client, with_gate};
use redisraft_frontend::gate;

/// Returns the client as the gate knows it. One whose output cannot be held is disconnected before its command runs.
#[inline]
pub fn at_gate(client: Client) -> Option<gate::Client> {
    let socket = socket_of(client).inspect_err(|reason| {
        log::error!("closing client {}, whose replies could not be held back: {reason}", client.id());
        client.free_later();
    });
    Some(gate::Client { id: client.id(), socket: socket.ok()? })
}

pub fn with_client<T>(id: u64, work: impl FnOnce(&mut gate::Gate, gate::Client) -> T) -> Option<T> {
    let client = Client::with(id, at_gate).flatten()?;
    Some(with_gate(|gate| work(gate, client)))
}

/// The server neither reads from a pinned client nor writes to it.
#[must_use]
pub struct Pinned(u64);

impl Pinned {
    pub fn new(id: u64) -> Pinned {
        with_client(id, gate::Gate::pin);
        Pinned(id)
    }

    pub fn id(&self) -> u64 {
        self.0
    }

    pub fn release(self) {
        with_client(self.0, gate::Gate::unpin);
    }
}

/// The server does not read from this client's socket, but still writes to it.
#[must_use]
pub struct Unread(u64);

impl Unread {
    pub fn new(id: u64) -> Unread {
        with_client(id, gate::Gate::pin_reads);
        Unread(id)
    }

    pub fn release(self) {
        with_client(self.0, gate::Gate::unpin_reads);
    }
}

/// Whether the server has output for the client that it has not written.
pub fn has_replies(id: u64) -> bool {
    Client::with(id, |client| client.has_replies()) == Some(true)
}

/// The memory of the client's unwritten output, as `client-output-buffer-limit` counts it.
pub fn backlog(id: u64) -> usize {
    Client::with(id, |client| client.backlog()).unwrap_or(0)
}

/// The written bytes that are still in the client's socket.
pub fn bytes_in_socket(id: u64) -> usize {
    Client::with(id, |client| client.connection().fd()).and_then(super::sockets::queued).unwrap_or(0)
}

/// Makes the server write some of the client's output now, for a receipt.
pub fn flush(id: u64) {
    Client::with(id, |client| {
        client.flush();
        if let Some(own) = client.has_replies().then(|| at_gate(client)).flatten() {
            with_gate(|gate| gate.begin_flush(own));
            client.flush();
            with_gate(|gate| gate.end_flush(own));
        }
    });
}

/// Lets [`flush`] work for the client whose command runs, for as long as it is connected.
pub fn keep_on_main_thread(id: u64) {
    Client::with(id, |client| client.keep_on_main_thread());
}

/// Whether the client has replies that have not left, be they at the gate.
pub fn has_unsent(id: u64) -> bool {
    has_replies(id) || with_client(id, |gate, client| gate.keeps(client.socket)).unwrap_or(false)
}

/// Whether the client has closed its end of the connection.
pub fn has_hung_up(id: u64) -> bool {
    Client::with(id, at_gate).flatten().is_some_and(|client| super::sockets::has_hung_up(client.socket))
}

/// Disconnects a client without another byte. The server frees it at the end of the turn.
pub fn cut_off(id: u64) {
    with_client(id, gate::Gate::cut);
    Client::with(id, |client| client.free_later());
}

/// Like [`cut_off`], and logs the reason.
pub fn disconnect(clients: impl IntoIterator<Item = u64>, reason: &str) {
    let clients: Vec<u64> = clients.into_iter().collect();
    explain(&clients, reason);
    clients.into_iter().for_each(cut_off);
}

/// Each line of the log costs the server a write, so only the first clients are named.
fn explain(clients: &[u64], reason: &str) {
    const MAX_NAMED: usize = 100;
    clients.iter().take(MAX_NAMED).for_each(|client| log::info!("closing client {client}: {reason}"));
    if clients.len() > MAX_NAMED {
        log::info!("closing {} more clients for the same reason", clients.len() - MAX_NAMED);
    }
}

/// Takes the sockets that the gate has shut out of the event loop, puts those back that it has opened, and frees the
/// clients of those that it has given up.
pub fn follow_gate() {
    let (changed, broken) = with_gate(|gate| (gate.take_changed(), gate.take_broken()));
    explain(&broken, "some of its replies cannot be released");
    for id in broken {
        Client::with(id, |client| client.free_later());
    }
    for (id, is_shut) in changed {
        Client::with(id, |client| {
            if !is_shut {
                return client.resume();
            }
            client.park();
            if with_gate(|gate| gate.writes_up_to(client.connection().fd()).is_some()) {
                // SAFETY: no thread uses the client.
                client.alone(|| unsafe { client.schedule_write() });
            }
        });
    }
}
