//! Models `net/client/` for a gateway: the connections on which it sends `RAFT.TAP` to the server of a member.

use super::{Event, Gateways};
use crate::coverage;
use crate::forwarder::End;
use crate::network::Host;
use crate::redis::{Delivery, Reply, Request, Step};
use crate::simulation::{self, Simulation};
use redisraft_gateway::{Answer, Call, Line};
use redisraft_model::tap;
use redisraft_net::client::{CallError, Cause};

pub(super) struct Tap {
    from: End,
    line: Line,
    to: End,
    /// The number of the tap's last call. `there_us` is the time at which that call reaches the member.
    call: u64,
    there_us: u64,
    /// The connection has ended or lost bytes, and the gateway has not closed its side.
    is_broken: bool,
}

impl Gateways {
    pub fn has_tap(&self, connection: u64) -> bool {
        self.taps.contains_key(&connection)
    }

    fn find_taps(&self, is_one: impl Fn(&Tap) -> bool) -> Vec<u64> {
        self.taps.iter().filter(|(_, tap)| is_one(tap)).map(|(connection, _)| *connection).collect()
    }

    fn tap_of(&self, host: Host, line: Line) -> Option<u64> {
        self.find_taps(|tap| tap.from.0 == host && tap.line == line).pop()
    }
}

fn failure(cause: Cause) -> CallError {
    CallError::transient(format_args!("{cause:?}")).with_cause(cause)
}

impl Simulation {
    /// Schedules the result of a call. The state machine uses the first result of each call, and ignores later results.
    fn end_call(&mut self, (host, life): End, number: u64, delay_us: u64, result: Result<Answer, CallError>) {
        let event = Box::new(redisraft_gateway::Event::Answered { number, result });
        self.gateway_event_after(delay_us, Event::Step { host, life, event });
    }

    pub(super) fn call_member(&mut self, from: End, call: Call) {
        let (number, delay_us) = (call.number, self.network.client_delay_us());
        self.end_call(from, number, call.timeout_us + call.question.wait_us, Err(failure(Cause::Timeout)));
        let connection =
            match self.gateways.tap_of(from.0, call.line).map_or_else(|| self.open_tap(from, &call), Ok) {
                Ok(connection) => connection,

                Err(error) => return self.end_call(from, number, delay_us, Err(error)),
            };
        let open = self.gateways.taps.get_mut(&connection).expect("it was found or made");
        let (host, life) = open.to;
        let delay_us = delay_us + self.network.distance_us(from.0, host);
        (open.call, open.there_us) = (number, self.queue.now_us() + delay_us);
        if open.is_broken || self.network.is_cut(from.0, host) {
            self.break_tap(connection);
        } else {
            let words =
                [tap::COMMAND.into()].into_iter().chain(call.question.encode()).map(String::into_bytes);
            let step = Step::Call { words: words.collect(), is_own: false };
            let requests = vec![Request { origin: connection, number, bundle: 0, step }];
            self.queue.after(delay_us, simulation::Event::ToServer { host, life, connection, requests });
        }
    }

    fn open_tap(&mut self, from: End, call: &Call) -> Result<u64, CallError> {
        let found = self.machines.iter().position(|machine| machine.addresses.clients == call.address);
        let host = found.ok_or_else(|| failure(Cause::Unreachable))?;
        let process = self.machines[host].process.as_mut().ok_or_else(|| failure(Cause::PortClosed))?;
        self.connections_made += 1;
        process.server.connect(self.connections_made, false);
        let open =
            Tap { from, line: call.line, to: (host, process.life), call: 0, there_us: 0, is_broken: false };
        self.gateways.taps.insert(self.connections_made, open);
        Ok(self.connections_made)
    }

    pub(super) fn close_tap(&mut self, gateway: Host, line: Line) {
        let Some(connection) = self.gateways.tap_of(gateway, line) else { return };
        let Tap { to: (host, life), there_us, .. } =
            self.gateways.taps.remove(&connection).expect("it was found");
        let at_us = there_us.max(self.now_us() + self.network.client_delay_us());
        self.queue.at(at_us, simulation::Event::ClientGone { host, life, connection });
    }

    /// Breaks a tap's connection. A gateway that is cut off from the member does not notice.
    fn break_tap(&mut self, connection: u64) {
        let open = self.gateways.taps.get_mut(&connection).expect("it is open");
        open.is_broken = true;
        let (from, call, delay_us) = (open.from, open.call, self.network.client_delay_us());
        if !self.network.is_cut(open.to.0, from.0) {
            self.end_call(from, call, delay_us, Err(failure(Cause::Disconnected)));
        }
    }

    pub(super) fn reset_taps(&mut self, gateway: Host) {
        for connection in self.gateways.find_taps(|tap| tap.from.0 == gateway) {
            coverage::mark("tap reset");
            self.break_tap(connection);
        }
    }

    /// Ends the partitions of a gateway, which then notices its broken connections.
    pub(super) fn reconnect_gateway(&mut self, gateway: Host) {
        self.network.cut_gateways.retain(|(from, to)| ![*from, *to].contains(&gateway));
        let broken = self.gateways.find_taps(|tap| tap.from.0 == gateway && tap.is_broken);
        broken.into_iter().for_each(|connection| self.break_tap(connection));
    }

    /// Ends the taps of a member or gateway whose process has ended.
    pub fn taps_broken(&mut self, host: Host) {
        [Line::Tap, Line::Logins].into_iter().for_each(|line| self.close_tap(host, line));
        for connection in self.gateways.find_taps(|tap| tap.to.0 == host) {
            coverage::mark("tapped member crashed");
            self.break_tap(connection);
        }
    }

    /// Sends a reply or a close from a member's server to the gateway.
    pub fn deliver_to_tap(&mut self, connection: u64, delivery: Delivery, delay_us: u64) {
        let Delivery::Reply { number, reply, .. } = delivery else { return self.break_tap(connection) };
        let Tap { from, to, is_broken, .. } = self.gateways.taps[&connection];
        let result = match reply {
            Reply::Called(reply) => Answer::of_reply(&reply),
            Reply::Busy => Err(CallError::of_reply("BUSY")),
            other => panic!("RAFT.TAP is answered with {other:?}"),
        };
        match is_broken || self.network.is_cut(to.0, from.0) {
            true => self.break_tap(connection),
            false => self.end_call(from, number, delay_us + self.network.distance_us(to.0, from.0), result),
        }
    }
}
