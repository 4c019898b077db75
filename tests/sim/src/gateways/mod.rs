//! The feature `gateways`: servers without a log, which forward their clients' commands and tap the log of a member.
//!
//! A gateway runs the real `redisraft_gateway::Machine` and the real forwarding, and the members answer with their real taps.
//! This file replaces `gateway/runtime.rs`. Gateways serve the same clients as the members do, so all
//! checks of those clients apply.
//!
//! After the faults each gateway must say `ready`, confirm its logins and serve a command, unless no member can be tapped.
//!
//! Not simulated: passwords and proofs, host names and TLS, `maxclients`, the events of expiry and eviction, the 1 MiB
//! window in front of the main thread, and a clone of a process that has clients already.

mod endorsements;
mod faults;
mod subscribers;
mod taps;

use crate::clock::Clock;
use crate::features::Feature;
use crate::forwarder::End;
use crate::network::Host;
use crate::plan::Plan;
use crate::process::Process;
use crate::random::Random;
use crate::redis::{Delivery, Server, Step};
use crate::simulation::{self, Simulation};
use crate::world::SimWorld;
use crate::{coverage, machine, trace};
pub use faults::GatewayPlan;
use redisraft_gateway::{ENDORSING_CONNECTION, Effect, Endorser, Machine, View};
use redisraft_introspection::health;
use redisraft_model::bridge::{ToLinks, ToMain, ToNode, ToRaft};
use redisraft_model::settings::Settings;
use redisraft_model::shared_config::FromServer;
use redisraft_net::Forwarded;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use subscribers::Subscribers;
use taps::Tap;

/// The host number of the first gateway.
const FIRST: Host = 100;
/// The mean time between two [`Event::Visit`]s.
const VISIT_PERIOD_US: u64 = 300_000;
/// The longest delay between a wake-up and the turn.
const WAKE_US: u64 = 40;

pub fn is_gateway(host: Host) -> bool {
    host >= FIRST
}

#[derive(Debug)]
pub enum Event {
    Start {
        host: Host,
    },
    Turn {
        host: Host,
    },
    /// An event for the state machine of this process.
    Step {
        host: Host,
        life: u64,
        /// Boxed, because an answer is large and would enlarge all events.
        event: Box<redisraft_gateway::Event>,
    },
    /// A request for an endorsement reaches a member.
    Endorse(endorsements::Asked),
    /// Its outcome reaches the gateway.
    Endorsed {
        to: End,
        report: Box<Forwarded>,
    },
    /// A client subscribes, leaves or logs in.
    Visit,
    Fault,
    CutOver {
        host: Host,
    },
}

/// One process of a gateway.
struct Gateway {
    /// A gateway's process never has a node.
    process: Process,
    machine: Machine,
    endorser: Endorser,
    clock: Clock,
    /// The connection of each client so far. A server numbers its clients from 1, so the clients of two clones have the
    /// same ids.
    clients: Vec<u64>,
    turn_at_us: u64,
    /// The main thread is stalled until this time.
    stalled_until_us: u64,
    /// The gateway's forwarding connections break often until this time.
    fragile_until_us: u64,
}

pub struct Gateways {
    pub hosts: Range<Host>,
    running: BTreeMap<Host, Gateway>,
    lives: u64,
    settings: Arc<Settings>,
    /// The open taps, by the id of their connection at the member.
    taps: BTreeMap<u64, Tap>,
    subscribers: Subscribers,
    random: Random,
}

impl Gateways {
    pub fn new(seed: u64, plan: &Plan) -> Gateways {
        Gateways {
            hosts: FIRST..FIRST + plan.gateways.count,
            running: BTreeMap::new(),
            lives: 0,
            settings: Arc::default(),
            taps: BTreeMap::new(),
            subscribers: Subscribers::default(),
            random: Random::new(seed, 511),
        }
    }

    pub fn process_of(&mut self, host: Host, life: u64) -> Option<&mut Process> {
        self.running.get_mut(&host).map(|gateway| &mut gateway.process).filter(|process| process.life == life)
    }

    /// The id that the server of a gateway has given to a connection.
    pub fn client_id(&self, host: Host, connection: u64) -> Option<u64> {
        self.running.get(&host)?.clients.binary_search(&connection).ok().map(|at| at as u64 + 1)
    }

    fn draw_host(&mut self) -> Host {
        FIRST + self.random.index(self.hosts.len())
    }
}

impl Simulation {
    fn gateway_event_after(&mut self, delay_us: u64, event: Event) {
        self.queue.after(delay_us, simulation::Event::Gateway(event));
    }

    pub fn on_gateway(&mut self, event: Event) {
        match event {
            Event::Start { host } if self.healed || self.gateways.running.contains_key(&host) => {}
            Event::Start { host } => self.start_gateway(host, None),
            Event::Turn { host } => self.gateway_turn(host),
            Event::Step { host, life, event } => {
                if self.gateways.process_of(host, life).is_some() {
                    self.step_gateway(host, *event);
                    self.plan_gateway_turn(host);
                }
            }
            Event::Endorse(asked) => self.endorse(asked),
            Event::Endorsed { to: (host, life), report } => {
                if self.gateways.process_of(host, life).is_some() {
                    self.report_to_gateway(host, *report);
                    self.plan_gateway_turn(host);
                }
            }
            Event::Visit => self.visit_gateway(),
            Event::Fault => self.gateway_fault(),
            Event::CutOver { host } => self.reconnect_gateway(host),
        }
    }

    pub fn start_gateways(&mut self) {
        if self.plan.has(Feature::Gateways) {
            self.name_seeds();
            self.gateways.hosts.clone().for_each(|host| self.gateway_event_after(0, Event::Start { host }));
            self.gateway_event_after(0, Event::Visit);
            self.gateway_event_after(500_000, Event::Fault);
        }
    }

    /// The operator sets `raft.seeds` to the present addresses of the machines.
    fn name_seeds(&mut self) {
        let seeds: Vec<&str> = self.machines.iter().map(|machine| &machine.addresses.clients[..]).collect();
        let settings = Settings { gateway: true, seeds: seeds.join(","), ..machine::settings(&self.plan, 0) };
        self.gateways.settings = Arc::new(settings);
    }

    /// Starts a gateway's process. A clone is given its `origin`, and any other process draws a random origin.
    fn start_gateway(&mut self, host: Host, origin: Option<u64>) {
        let Gateways { running, lives, settings, random, .. } = &mut self.gateways;
        let clock = Clock::new(random.below(1 << 40), 1_000_000 + random.below(self.plan.drift_ppm + 1));
        let (origin, world) =
            (origin.unwrap_or_else(|| random.draw()), SimWorld::new(random.clone(), None, 0));
        world.bridge.receipts.set_origin(origin);
        let local_us = clock.local_us(self.queue.now_us());
        let mut server = Server::new(local_us, Vec::new(), &self.plan, random, None, world.bridge.clone());
        server.become_gateway();
        *lives += 1;
        let gateway = Gateway {
            process: Process::new(*lives, world, server, settings.clone(), Vec::new()),
            machine: Machine::new(origin),
            endorser: Endorser::default(),
            clock,
            clients: Vec::new(),
            turn_at_us: u64::MAX,
            stalled_until_us: 0,
            fragile_until_us: 0,
        };
        running.insert(host, gateway);
        self.step_gateway(host, redisraft_gateway::Event::Start);
        self.plan_gateway_turn(host);
    }

    fn stop_gateway(&mut self, host: Host) {
        if self.gateways.running.remove(&host).is_some() {
            self.gateways.subscribers.disconnect_all(host);
            self.connections_broken(host);
        }
    }

    /// Stops all gateways, because the last checks of a seed do not need them.
    pub fn stop_gateways(&mut self) {
        self.gateways.hosts.clone().for_each(|host| self.stop_gateway(host));
    }

    /// Draws a gateway for a client's next connection. `None` means that the client connects to a member.
    pub fn choose_gateway(&mut self) -> Option<Host> {
        let host = self.gateways.draw_host();
        let is_chosen = self.gateways.random.chance(self.plan.gateways.clients_per_mille);
        (is_chosen && self.gateways.running.contains_key(&host)).then_some(host)
    }

    /// Opens a client connection at the gateway. Returns the life of the gateway's process, or `None` if no process
    /// runs.
    pub fn accept_at_gateway(&mut self, host: Host, is_readonly: bool) -> Option<u64> {
        let Gateway { process, clients, .. } = self.gateways.running.get_mut(&host)?;
        self.connections_made += 1;
        clients.push(self.connections_made);
        process.server.connect(clients.len() as u64, is_readonly);
        Some(process.life)
    }

    pub fn connect_to_gateway(&mut self, client: usize, host: Host) -> bool {
        let Some(life) = self.accept_at_gateway(host, self.clients[client].reads_anywhere) else {
            return false;
        };
        self.connections.insert(self.connections_made, (host, life, client));
        self.clients[client].connection = Some((self.connections_made, host));
        true
    }

    fn visit_gateway(&mut self) {
        if self.quiet {
            return;
        }
        let (host, pause_us) = (self.gateways.draw_host(), self.gateways.random.below(2 * VISIT_PERIOD_US));
        self.gateway_event_after(pause_us, Event::Visit);
        let Some(Gateway { process, .. }) = self.gateways.running.get_mut(&host) else { return };
        if self.plan.has(Feature::Users) {
            process.server.users.log_in(self.judge.shared.state.version, &process.world.bridge);
        }
        self.subscribe_or_leave(host);
        self.plan_gateway_turn(host);
    }

    fn step_gateway(&mut self, host: Host, event: redisraft_gateway::Event) {
        trace::set_machine(host);
        let Gateways { running, settings, subscribers, .. } = &mut self.gateways;
        let Gateway { process, machine, clock, .. } = running.get_mut(&host).expect("it runs");
        let (bridge, life, now_us) =
            (process.world.bridge.clone(), process.life, clock.local_us(self.queue.now_us()));
        let (listens, origin) = (subscribers.listens(host), bridge.receipts.origin());
        let view = View {
            now_us,
            settings,
            listens,
            interest: Default::default(),
            barrier: 0,
            origin,
            known_addresses: |_| Vec::new(),
        };
        for effect in machine.step(&view, event) {
            match effect {
                Effect::Call(call) => self.call_member((host, life), call),
                Effect::Close(line) => self.close_tap(host, line),
                Effect::LogIn(_) => unreachable!("no simulated client has a password"),
                Effect::TellLinks(ToLinks::Prove(_)) => {}
                Effect::TellLinks(request) => bridge.tell_raft(request),
                Effect::Publish(status) => {
                    assert!(status.term >= bridge.status().term, "A5: the term of gateway {host} goes back");
                    bridge.publish(status)
                }
                Effect::TellMain(message) => bridge.tell_main(message),
                Effect::TellLogged(logged) => bridge.tell_logged(logged),
            }
        }
    }

    /// Passes a report from the forwarding links to a gateway, which must be running.
    pub fn report_to_gateway(&mut self, host: Host, report: Forwarded) {
        if report.client == ENDORSING_CONNECTION {
            let Gateway { endorser, clock, .. } = self.gateways.running.get_mut(&host).expect("it runs");
            endorser.on_report(&report, clock.local_us(self.queue.now_us()));
            return self.gateway_raft_turn(host);
        }
        let event = redisraft_gateway::Event::of_forwarded(&report);
        if event.is_of_client() {
            self.gateways.running[&host].process.world.bridge.tell_main(ToMain::Forwarded(report));
        }
        self.step_gateway(host, event);
    }

    pub fn plan_gateway_turn(&mut self, host: Host) {
        let Some(gateway) = self.gateways.running.get_mut(&host) else { return };
        let (now_us, Gateway { process, machine, endorser, clock, .. }) = (self.queue.now_us(), &*gateway);
        let wake_us = now_us + 1 + self.gateways.random.below(WAKE_US);
        let due_us = |has_work, deadline_us| if has_work { wake_us } else { clock.true_us(deadline_us) };
        let main_us =
            due_us(process.main_has_work() || process.world.wake_main.is_set(), process.server.deadline_us());
        let links_us =
            due_us(process.world.wake_raft.is_set(), machine.deadline_us().min(endorser.deadline_us()));
        let at_us = main_us.max(gateway.stalled_until_us).min(links_us).max(now_us);
        if at_us < gateway.turn_at_us {
            gateway.turn_at_us = at_us;
            self.gateway_event_after(at_us - now_us, Event::Turn { host });
        }
    }

    /// Runs one turn of each of the gateway's threads.
    fn gateway_turn(&mut self, host: Host) {
        let now_us = self.now_us();
        let Some(gateway) = self.gateways.running.get_mut(&host).filter(|it| it.turn_at_us == now_us) else {
            return; // another turn was planned in its place
        };
        trace::set_machine(host);
        gateway.turn_at_us = u64::MAX;
        let (local_us, is_stalled) = (gateway.clock.local_us(now_us), now_us < gateway.stalled_until_us);
        if gateway.machine.deadline_us() <= local_us {
            self.step_gateway(host, redisraft_gateway::Event::Tick);
        }
        if !is_stalled {
            self.gateway_main_turn(host, local_us);
        }
        self.gateway_raft_turn(host);
        self.plan_gateway_turn(host);
    }

    fn gateway_main_turn(&mut self, host: Host, local_us: u64) {
        let Gateway { process, clients, .. } = self.gateways.running.get_mut(&host).expect("it runs");
        let mut outcome = process.main_turn(local_us, 0, &mut self.gateways.random);
        assert_eq!(outcome.executed, [], "gateway {host} executes commands itself");
        if self.healed {
            process.server.check_held(local_us, 0);
        }
        for delivery in &mut outcome.deliveries {
            if let Delivery::Reply { connection, .. } | Delivery::Closed { connection } = delivery {
                *connection = clients[*connection as usize - 1];
            }
        }
        outcome.lacked_reply.iter().for_each(|(origin, numbers)| self.history.lacked_reply(*origin, numbers));
        outcome.heard.into_iter().for_each(|heard| self.gateways.subscribers.deliver(host, heard));
        outcome.deliveries.into_iter().for_each(|delivery| self.deliver(host, delivery));
    }

    fn gateway_raft_turn(&mut self, host: Host) {
        let Gateway { process, endorser, clock, .. } = self.gateways.running.get_mut(&host).expect("it runs");
        let now_us = clock.local_us(self.queue.now_us());
        let (life, mut messages, mut events) = (process.life, Vec::new(), Vec::new());
        process.world.wake_raft.take();
        process.world.bridge.take_for_raft(&mut messages);
        for message in messages {
            match message {
                ToRaft::Links(message) => endorser.push(message, now_us),
                ToRaft::Node(ToNode::Sharing(FromServer::Confirm(request))) => {
                    events.push(redisraft_gateway::Event::ConfirmLogins(request))
                }
                ToRaft::Node(ToNode::Sharing(FromServer::Applied)) => {
                    self.judge.shared.check_gateway(&process.server.users.state)
                }
                other => panic!("gateway {host} has no node for {other:?}"),
            }
        }
        let status = process.world.bridge.status();
        let distances = &status.gateway.as_ref().expect("it is a gateway").distances;
        endorser.advance(distances, now_us, &mut process.for_links);
        events.into_iter().for_each(|event| self.step_gateway(host, event));
        self.serve_forwarder((host, life));
    }

    /// Checks the gateways and their subscribers. Call this when the cluster has converged.
    pub fn judge_gateways(&mut self) {
        // The only upgraded member may have restarted at a new address when the faults ended.
        self.name_seeds();
        if self.has_member_to_tap() {
            for host in self.gateways.hosts.clone() {
                self.converge(0, |simulation| simulation.why_unready(host));
                let known = self.history.outside_bundles.len();
                self.converge(0, |simulation| simulation.publish_through(host, known));
                coverage::mark("gateway served after the faults");
            }
            self.converge(0, |simulation| {
                simulation.gateways.subscribers.lagging(&simulation.judge.messages.log)
            });
        }
        self.gateways.subscribers.judge(&self.judge.messages.log);
    }

    fn has_member_to_tap(&self) -> bool {
        let Some(leading) = self.leader().and_then(|leader| self.raft_on(leader)) else { return false };
        self.machines
            .iter()
            .filter_map(|machine| machine.node_id())
            .any(|id| leading.membership().voters.contains(&id))
    }

    pub fn why_unready(&self, host: Host) -> Option<String> {
        let Process { server, world, .. } = &self.gateways.running[&host].process;
        let reason = health::ready(&world.bridge.status()).err();
        let reason =
            reason.or(server.users.has_unconfirmed_logins().then(|| "a login is not confirmed".into()));
        let reason =
            reason.or(server.neglected_connection().map(|id| format!("B7: it neglects client {id}")));
        reason.map(|reason| format!("gateway {host} is not ready: {reason}"))
    }

    /// Makes the first client publish through this gateway. Returns `None` once a request is served. `known` is the
    /// number of replies that the history had before the first attempt.
    fn publish_through(&mut self, host: Host, known: usize) -> Option<String> {
        if self.history.outside_bundles[known..].iter().any(|answered| !answered.reply.is_refusal()) {
            return None;
        }
        if !self.clients[0].is_waiting() {
            self.disconnect(0);
            self.connect_to_gateway(0, host);
            let step = Step::Publish { value: self.workload.fresh_value() };
            let request = self.clients[0].send(0, step, self.queue.now_us(), None);
            self.send_requests(0, vec![request]);
        }
        Some(format!("gateway {host} has said that it is ready, and serves no command"))
    }
}
