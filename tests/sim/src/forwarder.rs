//! Models `net/forwarding/`: the connections on which a node sends its clients' commands to the leader's server.
//!
//! The outcomes are as true as the real ones, and no more: a forwarded batch that has left is in doubt when its
//! connection breaks, whether or not it has arrived.
//!
//! The feature `habits` has forwarding and its receipts over connections that break, and transactions that are sent
//! command by command.

use crate::coverage;
use crate::gateways::is_gateway;
use crate::groups::visitors::Notice;
use crate::network::Host;
use crate::random::Random;
use crate::redis::{Delivery, Reply, Request, nonce_of};
use crate::simulation::{Event, Simulation};
use redisraft_model::bridge::{ToLinks, ToMain};
use redisraft_net::{Aside, BatchOutcome, Forward, Forwarded, Harm, MEMBER_CONNECTIONS, PoisonCommand, Tag};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How long the replies of a former leader are awaited, and those of one that cannot be reached.
const LAST_WORD_US: u64 = 1_000_000;

/// A machine, and the life of its process.
pub type End = (Host, u64);

struct Batch {
    number: u64,
    tag: Option<Tag>,
    /// The origins and numbers of the requests without a reply.
    unanswered: VecDeque<(u64, u64)>,
    /// The origin of the last reply.
    answered: Option<u64>,
    /// How many of the unanswered requests the leader has cut off.
    cut: usize,
}

struct Connection {
    from: End,
    /// The number by which the forwarding node knows this connection.
    client: u64,
    to: End,
    address: String,
    batches: VecDeque<Batch>,
    /// When the last bytes so far arrive, in each direction.
    there_us: u64,
    back_us: u64,
    /// A batch was lost in transit. As in TCP, no later batch arrives either.
    has_lost_batch: bool,
    /// The answer whose delimiter has yet to come.
    undelimited: Option<Reply>,
}

pub struct Forwarders {
    /// By their ids at the servers that they go to.
    connections: BTreeMap<u64, Connection>,
    random: Random,
}

impl Forwarders {
    pub fn new(random: Random) -> Forwarders {
        Forwarders { connections: BTreeMap::new(), random }
    }

    pub fn ids(&self) -> Vec<u64> {
        self.found(|_| true)
    }

    fn found(&self, is_one: impl Fn(&Connection) -> bool) -> Vec<u64> {
        self.connections.iter().filter(|(_, connection)| is_one(connection)).map(|(id, _)| *id).collect()
    }

    fn of_client(&self, from: End, client: u64) -> Option<u64> {
        self.found(|connection| connection.from == from && connection.client == client).pop()
    }
}

impl Simulation {
    /// Carries out what the main thread has asked of the raft thread's connections.
    pub fn serve_forwarder(&mut self, from: End) {
        let process = self.process_at(from.0, from.1).expect("it had a turn");
        for message in std::mem::take(&mut process.for_links) {
            match message {
                ToLinks::Forward(batch) if MEMBER_CONNECTIONS.contains(&batch.client) => {
                    self.ask_for_endorsement(from, batch)
                }
                ToLinks::Forward(batch) => self.forward(from, batch),
                ToLinks::ForwardTo { address: None } => {}
                ToLinks::ForwardTo { address: Some(address) } => {
                    for connection in self.forwarders.found(|one| one.from == from && one.address != address)
                    {
                        match self.forwarders.connections[&connection].batches.len() {
                            0 => self.close_forwarder(connection),
                            _ => self.queue.after(LAST_WORD_US, Event::ForwarderBreaks { connection }),
                        }
                    }
                }
                ToLinks::Abandon { client } => {
                    let has_receipts =
                        |id: &u64| self.forwarders.connections[id].batches.iter().all(|it| it.tag.is_some());
                    if let Some(id) = self.forwarders.of_client(from, client).filter(has_receipts) {
                        self.break_forwarder(id);
                    }
                }
                ToLinks::EndForward { client } => self
                    .forwarders
                    .of_client(from, client)
                    .into_iter()
                    .for_each(|id| self.close_forwarder(id)),
                ToLinks::HangUp { client } => {
                    self.forwarders.of_client(from, client).into_iter().for_each(|id| self.hang_up(id))
                }
                other => panic!("not part of the simulation: {other:?}"),
            }
        }
    }

    fn forward(&mut self, from: End, batch: Forward) {
        self.forwarding_faults.assert_none_is_reported_as_poison(&batch);
        let id = match self.connection_for(from, &batch) {
            Ok(id) => id,
            // The handshake has only revealed the leader's release. Nothing has failed, and no command has left the
            // node.
            Err(BatchOutcome::CannotShare) => {
                let server = &mut self.process_at(from.0, from.1).expect("it had a turn").server;
                for request in batch.commands.iter().map(|command| Request::decode(command)) {
                    server.note_harmless_cut(request.origin, request.number);
                }
                return self.report(from, batch.client, batch.number, BatchOutcome::CannotShare);
            }
            Err(outcome) => return self.report(from, batch.client, batch.number, outcome),
        };
        let (now_us, is_faulty) = (self.now_us(), !self.healed);
        let Forwarders { connections, random } = &mut self.forwarders;
        let connection = connections.get_mut(&id).expect("it was found or made");
        let are_shared =
            batch.is_shared() && connection.batches.iter().all(|it| it.tag.is_some_and(|tag| tag.is_shared));
        assert!(connection.batches.is_empty() || are_shared, "P7: only shared batches follow each other");
        let mut first: Vec<Request> = batch.commands.iter().map(|command| Request::decode(command)).collect();
        let tag = batch.tag.map(|tag| tag.on(nonce_of(id).as_bytes()));
        if is_gateway(from.0) && tag.is_some_and(|tag| tag.endorser.is_some()) {
            coverage::mark("gateway's reads endorsed");
        }
        if !connection.batches.is_empty() {
            coverage::mark("batch sent behind another one");
        }
        if batch.is_shared() && first.iter().any(|request| request.origin != first[0].origin) {
            coverage::mark("batch shared by clients");
        }
        let unanswered = first.iter().map(|request| (request.origin, request.number)).collect();
        connection.batches.push_back(Batch { number: batch.number, tag, unanswered, answered: None, cut: 0 });
        let (host, life) = connection.to;
        connection.has_lost_batch |= self.network.is_cut(from.0, host);
        if connection.has_lost_batch {
            return self.queue.after(LAST_WORD_US, Event::ForwarderBreaks { connection: id });
        }
        // The rest of a batch may arrive much later, when the server has another role.
        let rest = first.split_off(1 + random.index(first.len()));
        first.splice(..0, tag.map(|tag| Request::of_node(vec![tag.encode().into()])));
        for (requests, delay_us) in [(first, 0), (rest, random.long_tailed(5_000))] {
            if !requests.is_empty() {
                let delay_us = self.network.client_delay_us() + if is_faulty { delay_us } else { 0 };
                let at_us = now_us + delay_us + self.network.distance_us(from.0, host);
                connection.there_us = at_us.max(connection.there_us + 1);
                self.queue.at(connection.there_us, Event::ToServer { host, life, connection: id, requests });
            }
        }
        let breaking_per_mille =
            self.gateways.breaking_per_mille(from.0, now_us).max(self.plan.breaking_per_mille);
        if is_faulty && random.chance(breaking_per_mille) {
            self.queue.after(random.long_tailed(1_000), Event::ForwarderBreaks { connection: id });
        }
    }

    /// The connection that carries a batch, or the outcome if there is none.
    fn connection_for(&mut self, from: End, batch: &Forward) -> Result<u64, BatchOutcome> {
        if let Some(id) = self.forwarders.of_client(from, batch.client) {
            let found = &self.forwarders.connections[&id];
            if found.address == batch.address || !found.batches.is_empty() {
                return Ok(id);
            }
            self.close_forwarder(id);
        }
        let is_there = |host: &Host| {
            let machine = &self.machines[*host];
            machine.addresses.clients == batch.address && machine.node_id() == Some(batch.node)
        };
        let found = (0..self.machines.len()).find(is_there);
        let Some(host) = found.filter(|host| !batch.continues && !self.network.is_cut(from.0, *host)) else {
            coverage::mark("forwarded command not sent");
            return Err(BatchOutcome::NotSent("there is no connection".into()));
        };
        if !self.healed && self.forwarders.random.chance(self.plan.breaking_per_mille) {
            coverage::mark("forwarding refused by the leader");
            let mut refusals = vec![BatchOutcome::Declined, BatchOutcome::Refused("BUSY".into())];
            refusals.extend(batch.is_shared().then_some(BatchOutcome::CannotShare));
            // A gateway never gets `Declined`, because gateways need `raft.follower-proxy yes` on all members.
            return Err(self.forwarders.random.pick(&refusals[usize::from(is_gateway(from.0))..]).clone());
        }
        if host == from.0 {
            coverage::mark("new leader forwarded to itself");
        }
        self.connections_made += 1;
        let (id, process) =
            (self.connections_made, self.machines[host].process.as_mut().expect("it has a node"));
        process.server.connect_node(id);
        let (client, to, address) = (batch.client, (host, process.life), batch.address.clone());
        let connection = Connection {
            from,
            client,
            to,
            address,
            batches: VecDeque::new(),
            there_us: 0,
            back_us: 0,
            has_lost_batch: false,
            undelimited: None,
        };
        self.forwarders.connections.insert(id, connection);
        Ok(id)
    }

    /// Sends what has left a server on its way, if the connection is one of these.
    pub fn deliver_to_forwarder(&mut self, id: u64, delivery: Delivery, at_us: u64) {
        let Some(connection) = self.forwarders.connections.get_mut(&id) else { return };
        let at_us = at_us + self.network.distance_us(connection.to.0, connection.from.0);
        connection.back_us = at_us.max(connection.back_us + 1);
        match delivery {
            Delivery::Reply { reply, .. } if !self.network.is_cut(connection.to.0, connection.from.0) => {
                self.queue.at(connection.back_us, Event::ToForwarder { connection: id, reply })
            }
            // Nothing arrives after a reply that is lost.
            _ => self.queue.at(connection.back_us, Event::ForwarderBreaks { connection: id }),
        }
    }

    pub fn reach_forwarder(&mut self, id: u64, reply: Reply) {
        let Some(connection) = self.forwarders.connections.get_mut(&id) else { return };
        let reply = match reply {
            Reply::Delimiter => connection.undelimited.take().expect("P24: a delimiter follows an answer"),
            reply => {
                return assert_eq!(connection.undelimited.replace(reply), None, "P24: it lacks a delimiter");
            }
        };
        let (from, client, answer) = (connection.from, connection.client, reply.encode());
        let batch = connection.batches.front_mut().expect("P2: a reply has a request");
        let (number, mut outcome) = (batch.number, None);
        match Aside::of(answer.as_bytes(), nonce_of(id).as_bytes()) {
            Some(Aside::Redirection(stream_ids)) => {
                coverage::mark("forwarded command sent back");
                let batches = std::mem::take(&mut connection.batches);
                self.close_forwarder(id);
                let outcome = BatchOutcome::Elsewhere { stream_ids };
                return batches
                    .iter()
                    .for_each(|batch| self.report(from, client, batch.number, outcome.clone()));
            }
            Some(Aside::Later) => batch.cut += 1,
            Some(Aside::Note(words)) => outcome = Some(BatchOutcome::Note(words)),
            None if batch.cut > 0 => return self.break_forwarder(id),
            None => {
                batch.answered = batch.unanswered.pop_front().map(|(origin, _)| origin);
                outcome = Some(BatchOutcome::Replies(vec![answer.into()]));
            }
        }
        if batch.unanswered.len() == batch.cut {
            let batch = connection.batches.pop_front().expect("found above");
            outcome = outcome.or_else(|| Some(self.end_cut(from, &batch)));
        }
        outcome.into_iter().for_each(|outcome| self.report(from, client, number, outcome));
    }

    fn end_cut(&mut self, (host, life): End, batch: &Batch) -> BatchOutcome {
        coverage::mark("batch cut short");
        if let Some(process) = self.process_at(host, life) {
            batch
                .unanswered
                .iter()
                .for_each(|(origin, number)| process.server.note_harmless_cut(*origin, *number));
        }
        BatchOutcome::CutShort
    }

    /// Models a leader's crash handler, which reports the running command on that command's connection, after all
    /// earlier replies.
    pub fn send_poison_report(&mut self, connection: u64, value: u64, poison_command: PoisonCommand) {
        let Some(open) = self.forwarders.connections.get(&connection) else { return };
        if !self.network.is_cut(open.to.0, open.from.0) {
            self.queue.at(open.back_us + 1, Event::Poisoned { connection, value, poison_command });
        }
    }

    /// Passes a dying leader's poison report to the forwarding node. Returns whether the connection is still open.
    pub fn report_poison(&mut self, id: u64, poison_command: PoisonCommand) -> bool {
        let Some(Connection { from, client, batches, .. }) = self.forwarders.connections.get(&id) else {
            return false;
        };
        let poisoned = batches.iter().find_map(|batch| match batch.tag {
            Some(tag) => Some((batch.number, Some(poison_command.position_in(tag.name)?))),
            None => Some((batch.number, None)),
        });
        let (number, position) = poisoned.expect("P16: the leader names a command that is under way");
        self.report(*from, *client, number, BatchOutcome::Poisoned { position, harm: Harm::Stop });
        true
    }

    /// Resets a connection. The leader notices after `there_us`, and the forwarding node after `here_us`.
    pub fn reset_forwarder(&mut self, connection: u64, [there_us, here_us]: [u64; 2]) {
        let open = self.forwarders.connections.get_mut(&connection).expect("it is open");
        let (host, life) = open.to;
        open.there_us = open.there_us.max(self.queue.now_us() + there_us);
        self.queue.at(open.there_us, Event::ClientGone { host, life, connection });
        self.queue.after(here_us, Event::ForwarderBreaks { connection });
    }

    /// A node that shuts down closes its sending side, which ends a blocking command. Replies still arrive for a short
    /// time.
    fn hang_up(&mut self, id: u64) {
        let Connection { from: (host, life), ref batches, .. } = self.forwarders.connections[&id];
        if let Some(&(origin, _)) = batches.front().and_then(|batch| batch.unanswered.front()) {
            self.process_at(host, life).expect("it had a turn").server.note_hang_up(origin);
        }
        self.reset_forwarder(id, [1, 4].map(|hops| hops * self.plan.network.longest_way_us()));
    }

    /// Waits until all forwarding connections are closed. Call this when no client sends anything. Only the clients in
    /// a transaction are disconnected first.
    pub fn await_idle_forwarders(&mut self) {
        if !self.plan.forwarding.ends_idle || self.forwarders.connections.is_empty() {
            return;
        }
        for client in 0..self.clients.len() {
            if self.clients[client].is_in_transaction() {
                self.disconnect(client);
            }
        }
        self.converge(0, |simulation| {
            let Connection { from, address, .. } = simulation.forwarders.connections.values().next()?;
            Some(format!("machine {} is idle, and keeps a connection to {address}", from.0))
        });
        coverage::mark("idle forwarding connections closed");
    }

    /// An idle connection ends without a report.
    pub fn break_forwarder(&mut self, id: u64) {
        let Some(connection) = self.forwarders.connections.get_mut(&id) else { return };
        let (from, client, batches) =
            (connection.from, connection.client, std::mem::take(&mut connection.batches));
        self.close_forwarder(id);
        batches.into_iter().for_each(|batch| self.lose_batch(id, (from, client), batch));
    }

    fn lose_batch(&mut self, id: u64, (from, client): (End, u64), lost: Batch) {
        let Batch { number: batch, tag, unanswered, answered, .. } = lost;
        coverage::mark("forwarded command of unknown outcome");
        if tag.is_none() {
            return self.report(from, client, batch, BatchOutcome::Unknown("simulated".into()));
        }
        if let Some(process) = self.process_at(from.0, from.1) {
            // The request by which a node checks a `WATCH` has no origin. That request belongs to the client whose
            // reply came last.
            let client_of = |origin: u64| answered.filter(|_| origin == 0).unwrap_or(origin);
            let origins: BTreeSet<u64> = unanswered.iter().map(|(origin, _)| client_of(*origin)).collect();
            origins.into_iter().for_each(|origin| process.server.count_loss(origin));
        }
        for (origin, number) in unanswered {
            match self.plan.group {
                Some(_) => self.visitors.notices.push((from.0, Notice::Doubted { origin, number })),
                None => self.history.doubt(origin, number),
            }
        }
        self.report(from, client, batch, BatchOutcome::InDoubt { nonce: nonce_of(id).into() });
    }

    /// The process on this machine has ended.
    pub fn forwarders_broken(&mut self, host: Host) {
        self.forwarders.found(|one| one.from.0 == host).into_iter().for_each(|id| self.close_forwarder(id));
        for connection in self.forwarders.found(|one| one.to.0 == host) {
            let delay_us = self.network.client_delay_us();
            self.queue.after(delay_us, Event::ForwarderBreaks { connection });
        }
    }

    /// What was sent still arrives.
    fn close_forwarder(&mut self, id: u64) {
        let Connection { to: (host, life), there_us, .. } =
            self.forwarders.connections.remove(&id).expect("it is open");
        let at_us = (self.now_us() + self.network.client_delay_us()).max(there_us + 1);
        self.queue.at(at_us, Event::ClientGone { host, life, connection: id });
    }

    fn report(&mut self, (host, life): End, client: u64, number: u64, outcome: BatchOutcome) {
        if let Some(process) = self.process_at(host, life) {
            let report = Forwarded { client, number, outcome };
            match is_gateway(host) {
                true => self.report_to_gateway(host, report),
                false => process.world.bridge.tell_main(ToMain::Forwarded(report)),
            }
            self.plan_turns(host);
        }
    }
}
