//! The way of a reply from the server's buffer through the gate to the socket, byte by byte.

use super::commands::Reply;
use super::receipts::delimiter_of;
use super::server::{Delivery, Server, Turn};
use super::subscriber::{SUBSCRIBER, Subscriber};
use crate::coverage;
use crate::random::Random;
use redisraft_frontend::forwarding::OutputCopies;
use redisraft_frontend::gate::{Client, Limits, Moment, Parcel, Sent, Socket, Written};
use std::collections::VecDeque;
use std::ops::RangeBounds;

/// Bounds that a few replies reach.
pub const TIGHT: Limits = Limits { per_client: 6, held: 9, unread: 12, least: 1, uncommitted: 150 };
/// The bytes of a reply. They count on from reply to reply, so the socket can tell that none is lost or out of order.
const REPLY_BYTES: u64 = 4;
/// The room that the socket of a client which reads reports. It may take less.
const SOCKET_BYTES: usize = 5;
/// Of a thousand sends, so many find that the client has stopped reading.
const STOPS_READING_PER_MILLE: u64 = 2;
const MAX_UNREAD_US: u64 = 2_000_000;

pub fn client(id: u64) -> Client {
    Client { id, socket: Socket::try_from(id).expect("a run has fewer connections") }
}

#[derive(Default)]
pub struct Output {
    /// The replies that have not reached the socket as a whole.
    replies: VecDeque<(u64, Reply)>,
    /// The origin of each reply's request. `origin` is the origin of the current request. A node's connection serves
    /// many origins.
    origins: VecDeque<u64>,
    pub origin: u64,
    /// The number of the last reply.
    last_number: u64,
    /// The output from the first placeholder on. Each `None` is one.
    reserved: VecDeque<Option<(u64, Reply)>>,
    /// The bytes that the server has produced, has written, and that have reached the socket.
    produced: u64,
    written: u64,
    sent: u64,
    /// The server has stopped trying to write, or polling for input, until the gate says otherwise.
    is_refused: bool,
    pub is_parked: bool,
    /// The client reads no released bytes until then.
    unread_until_us: u64,
}

impl Output {
    pub fn push(&mut self, number: u64, reply: Reply) {
        self.last_number = number;
        self.reserved.push_back(Some((number, reply)));
        self.produce();
    }

    /// The delimiter counts as a part of the last reply.
    pub fn delimit(&mut self) {
        self.push(self.last_number, Reply::Delimiter);
    }

    pub fn reserve(&mut self) {
        self.reserved.push_back(None);
    }

    /// Fills the first placeholder.
    pub fn fill(&mut self, replies: Vec<(u64, Reply)>) {
        assert_eq!(self.reserved.pop_front(), Some(None), "P2: placeholders are filled once, and in order");
        replies.into_iter().rev().for_each(|reply| self.reserved.push_front(Some(reply)));
        self.produce();
    }

    fn produce(&mut self) {
        while let Some(reply) = self.reserved.front_mut().and_then(Option::take) {
            self.reserved.pop_front();
            self.replies.push_back(reply);
            self.origins.push_back(self.origin);
            self.produced += REPLY_BYTES;
        }
    }

    pub fn has_replies(&self) -> bool {
        self.written < self.produced || !self.reserved.is_empty()
    }

    /// The origins and numbers of the requests whose replies the server has not written as a whole.
    fn unwritten(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let written = self.written / REPLY_BYTES - self.sent / REPLY_BYTES;
        self.origins
            .iter()
            .zip(&self.replies)
            .skip(written as usize)
            .map(|(origin, (number, _))| (*origin, *number))
    }

    pub fn can_write(&self) -> bool {
        self.written < self.produced && !self.is_refused
    }

    /// Whether the client waits for bytes that the server has produced, or the server does not look at its socket.
    pub fn is_neglected(&self) -> bool {
        self.sent < self.produced || self.is_parked
    }

    /// The copy for a receipt gets each reply when its last byte is written.
    fn wrote(&mut self, count: usize, socket: Socket, copies: &OutputCopies) {
        let whole = |bytes: u64| (bytes / REPLY_BYTES - self.sent / REPLY_BYTES) as usize;
        if let Some(number) = copies.of(socket) {
            for (_, reply) in self.replies.range(whole(self.written)..whole(self.written + count as u64)) {
                let bytes = match reply {
                    Reply::Delimiter => delimiter_of(socket as u64).bytes().to_vec(),
                    reply => reply.encode().into_bytes(),
                };
                copies.add(socket, number, [&bytes[..]].into_iter(), bytes.len());
            }
        }
        self.written += count as u64;
    }

    fn send(&mut self, connection: u64, bytes: &[u8], deliveries: &mut Vec<Delivery>) {
        for byte in bytes {
            assert_eq!(*byte, self.sent as u8, "B6: connection {connection} gets its bytes out of order");
            self.sent += 1;
            if self.sent.is_multiple_of(REPLY_BYTES) {
                let (number, reply) = self.replies.pop_front().expect("only replies are written");
                self.origins.pop_front();
                deliveries.push(Delivery::Reply { connection, number, reply });
            }
        }
    }
}

impl Server {
    /// The server writes to its clients: at the end of a turn, or at any moment that nobody has foreseen.
    pub(super) fn write_replies(&mut self, is_yielding: bool, turn: &mut Turn) {
        let moment = Moment { offset: self.stream.offset, is_yielding };
        self.write_to(.., moment, turn);
        self.subscriber.iter_mut().for_each(|subscriber| subscriber.write(&mut self.gate, moment));
        let (kept, connections) =
            (self.gate.kept_bytes(), self.connections.keys().len() + self.subscriber.iter().len());
        assert!(kept <= self.limits.total(connections), "B5: the gate keeps {kept} bytes");
    }

    /// The server writes to a node for a receipt. Only a gate that keeps as much as it may excuses a reply that stays.
    pub(super) fn flush(&mut self, id: u64, turn: &mut Turn) {
        let (socket, copies) = (client(id).socket, &self.proxy.copies);
        if copies.is_diverted(socket) {
            coverage::mark("reply of a lost connection logged");
            let open = self.connections.get_mut(&id).map(|connection| &mut connection.output);
            let output = open.or(self.freed_output.get_mut(&id)).expect("it has replies");
            return output.wrote((output.produced - output.written) as usize, socket, copies);
        }
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.output.is_refused = false;
        self.gate.begin_flush(client(id));
        self.write_to(id..=id, Moment { offset: self.stream.offset, is_yielding: false }, turn);
        self.gate.end_flush(client(id));
        if self.gate.kept_bytes() >= self.limits.per_client {
            turn.outcome.unlogged.extend(self.connections[&id].output.unwritten());
        }
    }

    fn write_to(&mut self, ids: impl RangeBounds<u64>, moment: Moment, turn: &mut Turn) {
        // The server protects the caller of a slow script.
        let protected = self.script.as_ref().map(|script| script.caller);
        for (id, connection) in
            self.connections.iter_mut().filter(|(id, _)| ids.contains(*id) && Some(**id) != protected)
        {
            let output = &mut connection.output;
            let room = if output.unread_until_us > turn.now_us { 0 } else { SOCKET_BYTES };
            while output.can_write() {
                let bytes: Vec<u8> = (output.written..output.produced).map(|count| count as u8).collect();
                match self.gate.write(client(*id).socket, [&bytes[..]].into_iter(), moment, || room) {
                    Written::Pass => {
                        if self.gate.held_since_us().is_some() {
                            coverage::mark("reply passed a held batch");
                        }
                        output.wrote(bytes.len(), client(*id).socket, &self.proxy.copies);
                        output.send(*id, &bytes, &mut turn.outcome.deliveries);
                    }
                    Written::Kept(count) => output.wrote(count, client(*id).socket, &self.proxy.copies),
                    Written::Full => break,
                    Written::Shut => {
                        if output.reserved.is_empty() {
                            coverage::mark("client at the bound of the gate");
                        }
                        output.is_refused = true;
                    }
                }
            }
        }
    }

    /// The main thread sends all that is due.
    pub(super) fn send_released(&mut self, turn: &mut Turn) {
        self.update_gate(turn.now_us);
        while let Some(parcel) = self.send_parcel(turn.now_us, turn.random, &mut turn.outcome.deliveries) {
            self.gate.sent(parcel);
        }
    }

    /// The raft thread sends. Now and then its turn ends before it has reported a parcel, so that the main thread meets one.
    pub fn send_on_raft_thread(&mut self, now_us: u64, random: &mut Random) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        self.end_parcel();
        self.update_gate(now_us);
        self.raft_thread_sends = false;
        while let Some(parcel) = self.send_parcel(now_us, random, &mut deliveries) {
            if random.chance(100) {
                (self.parcel, self.raft_thread_sends) = (Some(parcel), true);
                break;
            }
            self.gate.sent(parcel);
        }
        self.turns_again |= self.gate.take_needs_turn();
        deliveries
    }

    fn end_parcel(&mut self) {
        self.parcel.take().into_iter().for_each(|parcel| self.gate.sent(parcel));
    }

    /// Closing a socket waits for its parcel.
    pub(super) fn close_socket(&mut self, id: u64) {
        if self.gate.has_parcel(client(id).socket) {
            self.end_parcel();
        }
        self.gate.closed(client(id).socket, None);
    }

    /// Now and then a socket takes only a part, and the rest in the next turn, or when its client reads again.
    fn send_parcel(
        &mut self,
        now_us: u64,
        random: &mut Random,
        deliveries: &mut Vec<Delivery>,
    ) -> Option<Parcel> {
        let is_outage = self.gate.admits() == redisraft_frontend::gate::Admits::Reads;
        let mut parcel = self.gate.next_parcel()?;
        parcel.send(|socket, bytes| {
            let id = socket as u64;
            if let Some(subscriber) = self.subscriber.as_mut().filter(|_| id == SUBSCRIBER) {
                return subscriber.receive(bytes);
            }
            let stops_reading = self.is_disturbed(STOPS_READING_PER_MILLE);
            let connection =
                self.connections.get_mut(&id).expect("the gate is told of each one that is closed");
            if stops_reading {
                coverage::mark("client stopped reading");
                connection.output.unread_until_us =
                    now_us + self.random.long_tailed(20_000).min(MAX_UNREAD_US);
            }
            let room_at_us = connection.output.unread_until_us;
            if room_at_us > now_us || random.chance(10) {
                self.full.insert(socket, room_at_us.max(now_us));
                return Sent::Full;
            }
            coverage::mark(if is_outage { "read answered in an outage" } else { "batch released" });
            let count = if random.chance(10) { 1 } else { bytes.len() };
            connection.output.send(id, &bytes[..count], deliveries);
            Sent::Bytes(count)
        });
        Some(parcel)
    }

    fn update_gate(&mut self, now_us: u64) {
        let is_deposed = !self.gate.leads() && self.gate.held_since_us().is_some();
        let before = is_deposed.then(|| self.gate.stats().released_batches);
        self.gate.update(now_us);
        if before.is_some_and(|before| self.gate.stats().released_batches > before) {
            coverage::mark("deposed leader released a batch");
        }
    }

    /// Sends to the sockets that were full, and have room again.
    pub(super) fn note_room(&mut self, turn: &mut Turn) {
        let with_room: Vec<Socket> =
            self.full.iter().filter(|(_, at_us)| **at_us <= turn.now_us).map(|(socket, _)| *socket).collect();
        for socket in &with_room {
            self.full.remove(socket);
            self.gate.has_room(*socket);
        }
        if !with_room.is_empty() {
            self.send_released(turn);
        }
    }

    /// The bytes that have not reached the subscriber.
    pub fn subscriber_backlog(&self) -> usize {
        self.subscriber.as_ref().map_or(0, Subscriber::backlog)
    }

    /// A connection that waits for the server. One whose client has given up counts too: nobody would ever free it.
    pub fn neglected_connection(&self) -> Option<u64> {
        let client = self.connections.iter().find(|(_, one)| one.output.is_neglected()).map(|(id, _)| *id);
        client.or((self.subscriber_backlog() > 0).then_some(SUBSCRIBER))
    }

    /// Takes sockets out of the event loop and puts them back, as the gate asks. Closes those that it has given up.
    pub(super) fn change_handlers(&mut self, turn: &mut Turn) {
        for id in self.gate.take_broken() {
            coverage::mark("suspended client cut off");
            self.cut_off(id, turn);
        }
        for (id, is_shut) in self.gate.take_changed() {
            if let Some(subscriber) = self.subscriber.as_mut().filter(|_| id == SUBSCRIBER) {
                subscriber.is_refused = is_shut;
                continue;
            }
            let output = &mut self.connections.get_mut(&id).expect("it is connected").output;
            (output.is_parked, output.is_refused) = (is_shut, is_shut);
        }
    }
}
