//! Holds the output of subscribers, unless a [`Proof`] frees it.
//!
//! A connection without a proof waits for all earlier writes. Its proof ends at the first byte that it cannot explain, and
//! at any output while the node does not lead. A new one begins when the server has written all that it has.

use super::messages::Message;
use super::proof::Proof;
use super::{Client, Gate, Hears, Moment, Socket, connection_of};

#[derive(Default)]
pub struct Subscriber {
    proof: Option<Proof>,
    /// It is in [`Gate::unproven`].
    is_listed: bool,
    /// The last write was short, so the server has more output until it writes again.
    is_behind: bool,
}

impl Subscriber {
    fn list(&mut self, socket: Socket, unproven: &mut Vec<Socket>) {
        if self.proof.is_none() && !std::mem::replace(&mut self.is_listed, true) {
            unproven.push(socket);
        }
    }
}

impl Gate {
    /// Records that the server may push this to the client from now on.
    pub fn listen(&mut self, client: Client, hears: Hears) {
        let connection = connection_of(&mut self.connections, client);
        connection.hears = connection.hears.max(hears);
        if connection.hears != Hears::Messages {
            connection.subscriber = None;
            return;
        }
        self.has_subscribers = true;
        let subscriber = connection.subscriber.get_or_insert_default();
        match &mut subscriber.proof {
            Some(proof) => proof.subscribed_at = self.messages.end(),
            None => subscriber.proof = connection.is_drained.then(|| Proof::new(&self.messages)),
        }
        subscriber.list(client.socket, &mut self.unproven);
    }

    /// Records a message that holds no data, before it is published. The stream ends at `offset`.
    pub fn vouch_for(&mut self, message: Message, offset: u64) {
        if self.has_subscribers && self.leads() {
            self.messages.add(message, offset);
        }
    }

    /// The last command is over, and the stream ends at `offset`. To be called before the next command runs.
    #[inline]
    pub fn command_ended(&mut self, offset: impl FnOnce() -> u64) {
        self.messages.settle(offset);
    }

    pub(super) fn age_messages(&mut self, now_us: u64, offset: u64) {
        self.command_ended(|| offset);
        if self.messages.age(now_us) && self.has_subscribers {
            self.has_subscribers =
                self.connections.values().any(|connection| connection.subscriber.is_some());
        }
    }

    /// Looks at the plain text that the server is about to write, before [`Gate::write`] gets it or its encryption. If this
    /// returns `true`, the caller reports a short write with [`Gate::left_unwritten`].
    pub fn inspect<'b>(
        &mut self,
        socket: Socket,
        pieces: impl Iterator<Item = &'b [u8]>,
        moment: Moment,
    ) -> bool {
        if !self.has_subscribers {
            return false;
        }
        let (executed, leads) = (self.executed(moment), self.leads());
        let Some(connection) = self.connections.get_mut(&socket).filter(|one| !one.is_shut()) else {
            return false;
        };
        let Some(subscriber) = &mut connection.subscriber else { return false };
        self.messages.observe(moment.offset);
        subscriber.proof.take_if(|proof| !leads || proof.extend(pieces, &mut self.messages).is_err());
        subscriber.is_behind = false;
        if subscriber.proof.is_none() && leads {
            connection.unproven = executed;
            subscriber.list(socket, &mut self.unproven);
        }
        true
    }

    /// The server will offer the last `count` inspected bytes again.
    pub fn left_unwritten(&mut self, socket: Socket, count: usize) {
        if let Some(subscriber) = self.connections.get_mut(&socket).and_then(|one| one.subscriber.as_mut()) {
            subscriber.is_behind = true;
            subscriber.proof.iter_mut().for_each(|proof| proof.take_back(count));
        }
    }

    pub(super) fn list_unproven(&mut self) {
        for (socket, connection) in &mut self.connections {
            connection
                .subscriber
                .iter_mut()
                .for_each(|subscriber| subscriber.list(*socket, &mut self.unproven));
        }
    }

    /// Begins new proofs. `has_replies` tells whether the server has output for a client that it has not written.
    pub fn renew_proofs(&mut self, has_replies: impl Fn(u64) -> bool) {
        self.unproven.retain(|socket| {
            let Some(connection) = self.connections.get_mut(socket) else { return false };
            let Some(subscriber) = &mut connection.subscriber else { return false };
            if subscriber.proof.is_none() && !has_replies(connection.client) {
                subscriber.proof = Some(Proof::new(&self.messages));
            }
            subscriber.is_listed = subscriber.proof.is_none() && !subscriber.is_behind;
            subscriber.is_listed
        });
    }
}
