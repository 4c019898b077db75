//! Collects the keys that a forwarded script reads, if its sender has asked for them: see `../script_reads.rs`.

use super::{Connection, Nodes};
use crate::forwarding::host::{Effect, Fact, Handles, Host};
use crate::forwarding::script_reads;

impl Nodes {
    /// The connection has brought a command of this name.
    #[inline]
    pub(super) fn begin_trailer(&self, connection: &mut Connection, name: &[u8]) {
        if script_reads::asks(name) {
            connection.reads.get_or_insert_default();
            self.has_made_trailers.set(true);
        }
    }

    /// Whether [`Nodes::note_read`] may need the reads of scripts.
    #[inline]
    pub fn makes_trailers(&self) -> bool {
        self.has_made_trailers.get()
    }

    /// A script of `client` reads `keys`. If its client is not known, the keys go into no trailer, because they may be
    /// another user's.
    pub fn note_read<'k>(&self, client: Option<u64>, keys: impl FnOnce() -> Vec<&'k [u8]>) {
        let Some(client) = client else {
            let mut connections = self.connections.borrow_mut();
            return connections.values_mut().filter_map(|it| it.reads.as_mut()).for_each(|it| it.give_up());
        };
        if self.connections.borrow().get(&client).is_some_and(|found| found.reads.is_some()) {
            // `keys` may call the server, and so the filter.
            let keys = keys();
            if let Some(reads) =
                self.connections.borrow_mut().get_mut(&client).and_then(|it| it.reads.as_mut())
            {
                keys.into_iter().for_each(|key| reads.add(key));
            }
        }
    }
}

impl Connection {
    /// The last command has ended. A script that is queued has yet to run, and a redirection must end with the nonce.
    #[inline]
    pub(super) fn send_trailer<H: Handles>(&mut self, host: &mut impl Host<H>, client: u64) {
        let reads = self.reads.take_if(|_| !host.is(Fact::IsQueuing(client)));
        if let Some(trailer) = reads.filter(|_| !self.is_stopped()).and_then(|reads| reads.trailer()) {
            host.carry_out(Effect::Append(client, &trailer));
        }
    }
}
