//! A subscriber at each server, whose output passes the real gate as RESP. Each script publishes the value that it writes,
//! and a client sends plain `PUBLISH` commands to the same channel.

use super::commands::Step;
use super::output::client;
use super::server::{Server, Turn};
use crate::coverage;
use crate::messages::payload_of;
use redisraft_frontend::gate::{Admits, Gate, Hears, Message, Moment, Origin, Sent, Shows, Socket, Written};
use redisraft_model::tap::Heard;
use std::collections::VecDeque;

/// The connection of the subscriber, which no client of the simulation reaches.
pub const SUBSCRIBER: u64 = 1 << 30;
const CHANNEL: &[u8] = b"news";
/// Of a thousand turns of a leader, so many bring a plain `PUBLISH`.
const PUBLISH_PER_MILLE: u64 = 30;
/// The publisher waits while the subscriber is further behind. Tight bounds pass a few bytes for each round trip, so a
/// leader with many turns would otherwise build a backlog that takes minutes to drain.
const MAX_BACKLOG_BYTES: usize = 16 << 10;

#[derive(Default)]
pub struct Subscriber {
    is_connected: bool,
    /// The output that has not reached the socket. The server has written the first `written` bytes of it.
    output: VecDeque<u8>,
    written: usize,
    sent: usize,
    /// The payloads of scripts, each with the count of `sent` at which it begins.
    coming: VecDeque<(usize, Vec<u8>)>,
    /// The gate has refused a write, and has not said that this is over.
    pub(super) is_refused: bool,
    /// The payloads of scripts that have begun to reach the socket.
    pub heard: Vec<Vec<u8>>,
}

impl Subscriber {
    pub(super) fn has_replies(&self) -> bool {
        self.written < self.output.len()
    }

    pub(super) fn can_write(&self) -> bool {
        self.has_replies() && !self.is_refused
    }

    pub(super) fn backlog(&self) -> usize {
        self.output.len()
    }

    /// It connects again in the next turn.
    pub(super) fn disconnect(&mut self) {
        *self = Subscriber { heard: std::mem::take(&mut self.heard), ..Subscriber::default() };
    }

    /// These bytes reach the socket.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> Sent {
        assert!(
            self.output.drain(..bytes.len()).eq(bytes.iter().copied()),
            "B6: a subscriber gets other bytes"
        );
        (self.written, self.sent) = (self.written - bytes.len(), self.sent + bytes.len());
        while self.coming.front().is_some_and(|(first, _)| *first < self.sent) {
            coverage::mark("message of a script heard");
            self.heard.extend(self.coming.pop_front().map(|(_, payload)| payload));
        }
        Sent::Bytes(bytes.len())
    }

    /// The server writes, as through `redis/sys/output/hooks.rs`.
    pub(super) fn write(&mut self, gate: &mut Gate, moment: Moment) {
        let socket: Socket = client(SUBSCRIBER).socket;
        while self.can_write() {
            let bytes: Vec<u8> = self.output.range(self.written..).copied().collect();
            let is_inspected = gate.inspect(socket, [&bytes[..]].into_iter(), moment);
            let written = gate.write(socket, [&bytes[..]].into_iter(), moment, || bytes.len());
            let count = match written {
                Written::Pass => bytes.len(),
                Written::Kept(count) => count,
                Written::Shut => 0,
                Written::Full => unreachable!("the subscriber reads at once"),
            };
            (self.written, self.is_refused) = (self.written + count, written == Written::Shut);
            if is_inspected && count < bytes.len() {
                gate.left_unwritten(socket, bytes.len() - count);
            }
            if written == Written::Pass {
                if gate.held_since_us().is_some() {
                    coverage::mark("plain message passed a held batch");
                }
                self.receive(&bytes);
            }
        }
    }
}

impl Server {
    /// The beginning of a turn.
    pub(super) fn serve_subscriber(&mut self, turn: &Turn) {
        let Some(subscriber) = &mut self.subscriber else { return };
        self.gate.renew_proofs(|_| subscriber.has_replies());
        if !std::mem::replace(&mut subscriber.is_connected, true) {
            self.gate.hold(client(SUBSCRIBER), Shows::Nothing, &[], || false);
            self.gate.listen(client(SUBSCRIBER), Hears::Messages);
        }
        let waits = subscriber.backlog() > MAX_BACKLOG_BYTES || self.is_paused() || self.pause.is_some();
        if self.gate.admits() == Admits::All && !waits && self.is_disturbed(PUBLISH_PER_MILLE) {
            let payload = format!("plain {}", turn.now_us).into_bytes();
            let message = Message { origin: Origin::Publish, channel: CHANNEL, payload: &payload };
            self.gate.vouch_for(message, self.stream.offset);
            // The server may refuse a command that the filter has seen.
            if self.random.chance(900) {
                self.publish(&payload, false);
            }
        }
    }

    /// Disconnects a member's subscriber at a gap, as `redis/clients/gateway.rs` does. A gateway's subscribers are
    /// modelled outside its server, so they get `heard` through the turn's outcome.
    pub(super) fn hear(&mut self, heard: Vec<Heard>, turn: &mut Turn) {
        if self.heeds_gaps && !self.users.is_of_gateway && heard.contains(&Heard::Gap) {
            coverage::mark("member told of a gap");
            if self.subscriber.as_ref().is_some_and(|subscriber| subscriber.is_connected) {
                self.close_socket(SUBSCRIBER);
                self.subscriber.iter_mut().for_each(Subscriber::disconnect);
            }
        }
        turn.outcome.heard.extend(heard);
    }

    /// A step has been executed.
    pub(super) fn publish_result(&mut self, step: &Step) {
        match step {
            Step::WriteAll { value } if self.subscriber.is_some() => {
                self.publish(format!("written {value}").as_bytes(), true)
            }
            Step::Publish { value } => self.publish(&payload_of(*value), false),
            _ => {}
        }
    }

    fn publish(&mut self, payload: &[u8], is_of_script: bool) {
        self.stream.propagate(0, &[b"PUBLISH", CHANNEL, payload]);
        if let Some(subscriber) = self.subscriber.as_mut().filter(|subscriber| subscriber.is_connected) {
            let mut frame = Vec::new();
            redisraft_resp::encode_command(&mut frame, &[b"message", CHANNEL, payload]);
            subscriber.output.extend(frame);
            // The frame up to the payload shows nothing that a plain message could not.
            let first = subscriber.sent + subscriber.output.len() - payload.len() - 2;
            subscriber.coming.extend(is_of_script.then(|| (first, payload.to_vec())));
        }
    }
}
