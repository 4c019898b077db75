//! Applies changes of role to the simulated server. The real `frontend/roles.rs` decides when they happen.

use super::replica::Replica;
use super::server::{Delivery, Role, Server, Turn};
use super::subscriber::{SUBSCRIBER, Subscriber};
use crate::coverage;
use crate::links::CaptureStage;
use crate::process::RaftEvent;
use redisraft_frontend::dispatch::routing::leader_elsewhere;
use redisraft_frontend::gate::Failed;
use redisraft_frontend::roles;
use redisraft_model::bridge::{Answer, Epoch, ToMain, ToNode};

pub(super) struct Host<'a, 'b> {
    pub server: &'a mut Server,
    pub turn: &'a mut Turn<'b>,
}

impl Server {
    pub(super) fn handle_messages(&mut self, turn: &mut Turn) {
        let mut messages = Vec::new();
        turn.bridge.take_for_main(&mut messages);
        messages.into_iter().for_each(|message| self.handle(message, turn));
    }

    fn handle(&mut self, message: ToMain, turn: &mut Turn) {
        let (roles, mut host) = (self.roles.clone(), Host { server: self, turn });
        match message {
            ToMain::Follow { port } => {
                // Now and then it is still loading.
                if host.turn.random.chance(100) {
                    host.server.loading_until_us = host.turn.now_us + host.turn.random.long_tailed(20_000);
                }
                roles.follow(&mut host, port);
            }
            ToMain::Promote { epoch } => roles.lead(&mut host, epoch),
            ToMain::Demote { .. } => roles.stop_leading(&mut host),
            ToMain::Seal { attempt } => {
                roles.seal(&mut host, attempt);
                self.forwarding(turn, |all, host| all.nodes.announce_hand_over(host));
            }
            ToMain::Unseal => roles.unseal(&mut host),
            ToMain::Empty { load, is_long } => roles.load(&mut host, load, is_long),
            ToMain::Retire => {
                roles.retire(&mut host);
                self.users.leave();
            }
            ToMain::Sharing(message) => self.users.handle(message, turn.bridge),
            ToMain::Outage { epoch, refuses_writes } => self.gate.set_outage(epoch, refuses_writes),
            ToMain::Snapshot { epoch, attempt, file } => self.saver.ask(epoch, attempt, file),
            ToMain::Digest { epoch, attempt } => self.saver.ask_digest(epoch, attempt),
            ToMain::ReadStates { epoch, attempt, keys } => self.rollbacks.ask(epoch, attempt, keys),
            ToMain::ReadSealedStates { attempt, keys } => self.read_sealed_states(attempt, keys, turn),
            ToMain::LogStates { epoch, keys } => self.log_states(epoch, keys, turn),
            ToMain::RolledBack { keys } => self.rollbacks.ended(&keys),
            ToMain::Slice { epoch, attempt, order } => self.saver.slicer.ask(epoch, attempt, *order),
            ToMain::Forwarded(report) => {
                log::debug!("learns {report:?}");
                self.forwarding(turn, |all, host| all.sender().answered(host, report))
            }
            ToMain::Logged(logged) => self.take_logged(logged, turn),
            ToMain::Changes(call, outcome) => self.answer_reader(call, &outcome),
            ToMain::Heard(heard) => self.hear(heard, turn),
            ToMain::Tickets(_) => {} // no simulated client has a password
            ToMain::BarrierPassed(_) => unreachable!("no simulated client tracks keys"),
            ToMain::Watched(_) => unreachable!("no simulated client sends RAFT.WATCH"),
            ToMain::SecretsChanged => unreachable!("no simulated link checks a secret"),
            ToMain::LeaderChanged => {
                self.users.tell_values(turn.bridge);
                if leader_elsewhere(&turn.bridge.status()).is_some() {
                    self.wake_waiters();
                }
                self.forwarding(turn, |all, host| all.sender().leader_changed(host));
            }
            ToMain::Answer { request_id, answer } => {
                self.open_requests.remove(&request_id);
                if !self.answer_watcher(request_id, &answer) {
                    turn.outcome.deliveries.push(Delivery::Answer { request_id, answer });
                }
            }
        }
    }
}

impl roles::Host for Host<'_, '_> {
    fn now_us(&self) -> u64 {
        self.turn.now_us
    }

    fn tell_raft(&mut self, message: ToNode) {
        if matches!(message, ToNode::Sealed { .. }) {
            coverage::mark("gate sealed");
        }
        self.turn.bridge.tell_raft(message);
    }

    fn turn_again(&mut self) {
        self.server.turns_again = true;
    }

    fn pause_clients(&mut self, time_ms: u64) {
        // Postponed commands must not run behind a sealed gate, so only `resume_clients` may end their pause.
        let is_endless = !self.server.registered.is_empty();
        self.server.paused_until_us = if is_endless { u64::MAX } else { self.turn.now_us + 1000 * time_ms };
    }

    fn resume_clients(&mut self) {
        if !self.server.gate.is_open() {
            self.server.refuse_paused(self.turn);
        }
        (self.server.paused_until_us, self.server.pause) = (0, None);
    }

    fn wake_waiters(&mut self) {
        self.server.wake_waiters();
    }

    fn are_waking(&self) -> bool {
        let is_paused = || self.server.pause.is_some() || self.server.is_paused();
        self.server.are_waking() || self.server.registered.are_resuming(is_paused)
    }

    fn end_waits(&mut self) -> bool {
        self.server.wake_waiters();
        self.server.wake_readers();
        self.server.end_readers_waits();
        self.server.forwarding(self.turn, |all, host| all.sender().end_waits(host));
        self.server.are_waking()
    }

    fn administrators_wait(&self) -> bool {
        !self.server.open_requests.is_empty()
    }

    fn give_up_administrators(&mut self) {
        for request_id in std::mem::take(&mut self.server.open_requests) {
            self.server.answer_watcher(request_id, &Answer::TimedOut);
        }
    }

    fn others_work(&mut self, _: u64) -> bool {
        false
    }

    fn would_strand_commands(&self) -> bool {
        false // no user pauses clients here
    }

    fn newest_client(&mut self) -> u64 {
        0 // nobody is sent on here
    }

    fn is_loading(&self) -> bool {
        self.turn.now_us < self.server.loading_until_us
    }

    fn is_captured(&mut self) -> bool {
        self.turn.links.capture.as_ref().is_some_and(|link| link.stage == CaptureStage::Up)
    }

    fn stream_end(&mut self) -> Result<u64, String> {
        Ok(self.server.stream.offset)
    }

    /// `REPLICAOF 127.0.0.1 <port>`: a master turns its own history into the one to go on with.
    fn follow(&mut self, _: u16, _: bool) -> Result<(), String> {
        let Host { server, turn } = self;
        let are_blocked = server.connections.values().any(|connection| connection.is_blocked());
        assert!(!are_blocked, "R1: a server that becomes a replica ends all who are blocked with an error");
        if matches!(server.role, Role::Replica(_)) {
            return Ok(());
        }
        assert!(!server.gate.leads(), "REPLICAOF while the gate is open");
        // As good as chance, and takes nothing from its streams.
        if server.pings_as_it_follows && server.has_history && server.stream.offset % 2 == 1 {
            coverage::mark("pinged as it became a replica");
            server.stream.ping();
        }
        server.role = Role::Replica(Replica::new(turn.now_us + turn.random.below(2_000)));
        Ok(())
    }

    /// At start a server without an RDB has no history to go on with.
    fn lead(&mut self, epoch: Epoch) -> Result<(String, u64), String> {
        let Host { server, turn } = self;
        let Role::Replica(_) = &server.role else { panic!("a master is promoted") };
        if std::mem::take(&mut server.refuse_promotion) {
            coverage::mark("promotion refused");
            return Err("simulated".to_string());
        }
        server.role = Role::Master;
        server.has_history = true;
        server.group.read_if_stale(&server.dataset, &server.clients, turn.bridge);
        if turn.links.open_feed().is_some() {
            turn.outcome.events.push(RaftEvent::FeedLost);
        }
        turn.links.feed = None;
        let replid = turn.random.replid();
        server.stream.rename(replid.clone());
        server.wake_readers();
        server.forwarding(turn, |all, host| all.begin_leading(host));
        server.gate.open(epoch, server.stream.offset);
        Ok((replid, server.stream.offset))
    }

    fn stop_leading(&mut self) {
        // While the raft thread is sending, the main thread leaves that to it.
        match self.server.raft_thread_sends {
            true => self.server.gate.update(self.turn.now_us),
            false => self.server.send_released(self.turn),
        }
        let Server { gate, connections, stream, subscriber, .. } = &mut *self.server;
        let has_messages = subscriber.as_ref().is_some_and(Subscriber::has_replies);
        let ask = |id| {
            let other = (id == SUBSCRIBER && has_messages, false);
            connections.get(&id).map_or(other, |one| (one.output.has_replies(), !one.is_read()))
        };
        let Failed { clients, mark } = gate.fail(self.turn.now_us, stream.offset, ask);
        if !clients.is_empty() {
            coverage::mark("held clients were cut off");
        }
        clients.into_iter().for_each(|id| self.server.cut_off(id, self.turn));
        mark.into_iter().for_each(|mark| self.server.mark(mark));
        self.server.forwarding(self.turn, |all, host| all.adopt_transactions(host));
        // The queued commands of a transaction could now only fail inside the reply to `EXEC`.
        let queuing = self.server.connections.iter().filter(|(_, one)| one.queue.is_some());
        for id in queuing.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.server.cut_off(id, self.turn);
        }
        self.server.refuse_paused(self.turn);
        self.server.redirect_postponed();
        self.server.unblock_workers(|_| true);
    }

    fn leave_cluster(&mut self) {
        let Host { server, turn } = self;
        assert!(!server.gate.leads(), "a leader is put away");
        server.role = Role::Master;
        server.has_history = false;
        turn.links.feed = None;
        server.saver.kill();
        server.dataset.clear();
        server.stream.restart(turn.random.replid(), 0);
        server.wake_readers();
    }

    fn drop_dataset(&mut self, _: bool) {
        self.server.defects.feed_errors.reset();
        if !self.server.dataset.is_empty() {
            coverage::mark("dataset rolled back");
        }
        self.server.dataset.clear();
    }

    fn election_timeout_ms(&self) -> u64 {
        self.server.election_timeout_ms
    }

    fn leads(&self) -> bool {
        self.server.gate.leads()
    }

    fn seal(&mut self) -> bool {
        let is_sealed = self.server.gate.try_seal(self.server.stream.offset);
        if is_sealed {
            self.server.forwarding(self.turn, |all, host| all.adopt_transactions(host));
        }
        is_sealed
    }

    fn unseal(&mut self) -> bool {
        let was_sealed = self.server.gate.unseal();
        if was_sealed {
            coverage::mark("hand over given up after sealing");
        }
        was_sealed
    }
}
