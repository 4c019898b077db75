//! Nodes that join: asking for an invitation, being invited, starting with an empty log.

use crate::coverage;
use crate::disk::was_injected;
use crate::machine::disk_error;
use crate::network::Host;
use crate::simulation::{Event, Simulation};
use redisraft_consensus::NodeId;
use redisraft_model::bridge::{AdminRequest, Answer, ToNode};
use redisraft_model::cluster::members::Members;
use redisraft_node::Fatal;
use redisraft_storage::log::Secrets;

/// Pause before somebody else is asked.
const RETRY_US: u64 = 200_000;
/// An answer that has not come by then is not waited for.
const PATIENCE_US: u64 = 1_500_000;

impl Simulation {
    /// Plans the next question of a machine without a node, in place of any that was planned before.
    pub fn join_after(&mut self, delay_us: u64, host: Host, life: u64) {
        self.machines[host].join_at_us = self.now_us() + delay_us;
        self.queue.after(delay_us, Event::Join { host, life });
    }

    /// A node whose server cannot work never votes.
    pub fn check_unable(&self, host: Host) {
        let Some((unable, _)) = self.plan.unable else { return };
        let node = self.machines[host].process.as_ref().and_then(|process| process.node.as_ref());
        let votes = node.is_some_and(|node| node.raft().membership().is_voter(self.machines[unable].last_id));
        assert!(!votes, "machine {unable} votes, and its server has executed nothing");
    }

    /// An administrator takes the node out whose server cannot work, and once more if it had asked to join meanwhile.
    pub fn remove_unable(&mut self) {
        let (Some((unable, _)), Some(leader)) = (self.plan.unable, self.leader()) else { return };
        let process = self.machines[leader].process.as_ref().expect("it leads");
        let learners = &process.node.as_ref().expect("it leads").raft().membership().learners;
        let peer_address = &self.machines[unable].addresses.peers;
        let is_there = |(id, address): &&(NodeId, String)| learners.contains(id) && address == peer_address;
        let Some((id, _)) = process.world.peers.iter().find(is_there) else { return };
        let id = *id;
        if !self.machines[leader].removals.values().any(|asked| *asked == id) {
            self.remove_node(leader, id);
        }
    }

    /// A machine without a log asks somebody for an invitation, again and again.
    pub fn join(&mut self, host: Host, life: u64) {
        if self.healed && self.plan.is_unable(host) {
            return; // it was taken out for good
        }
        let now_us = self.now_us();
        let Some(process) = self.machines[host].process_of(life) else { return };
        if process.node.is_some() || self.machines[host].join_at_us != now_us {
            return; // a member by now, or it was planned anew
        }
        self.machines[host].disk.settle(); // the log of the node before is away for good
        if !self.bootstrap.is_formed() {
            return self.survey(host);
        }
        let others: Vec<Host> = (0..self.machines.len()).filter(|other| *other != host).collect();
        self.ask_to_join(host, life, &others);
    }

    /// Asks one of these machines, or the leader to which it would redirect.
    pub fn ask_to_join(&mut self, host: Host, life: u64, machines: &[Host]) {
        let now_us = self.now_us();
        let to = self.leader().filter(|_| self.random.chance(500)).unwrap_or(*self.random.pick(machines));
        if to != host {
            for at_us in self.network.arrivals(host, to, now_us).into_iter().take(1) {
                self.queue.at(at_us, Event::Invite { to, joiner: host, life });
            }
        }
        self.join_after(PATIENCE_US, host, life);
    }

    /// `RAFT.NODE INVITE` reaches a server.
    pub fn invite(&mut self, to: Host, joiner: Host, life: u64) {
        self.send_away(joiner);
        let (addresses, in_memory) =
            (self.machines[joiner].addresses.clone(), self.machines[joiner].in_memory);
        let machine = &mut self.machines[to];
        let Some(process) = machine.process.as_mut().filter(|process| process.node.is_some()) else { return };
        let request_id = process.server.new_request_id();
        machine.pending_requests.insert(request_id, (joiner, life));

        let request = match in_memory {
            true => AdminRequest::AddInMemory { addresses },
            false => AdminRequest::AddNode { id: 0, addresses },
        };
        process.world.bridge.tell_raft(ToNode::Admin { request_id, request });
        self.plan_turns(to);
    }

    /// What the cluster answered to a joiner.
    pub fn invited(&mut self, joiner: Host, life: u64, answer: Answer) {
        let machine = &mut self.machines[joiner];
        let is_crashing = machine.disk.is_crashing();
        if is_crashing || machine.process_of(life).is_none_or(|process| process.node.is_some()) {
            return;
        }
        let Answer::Added { id, members, secret, .. } = answer else {
            return self.join_after(RETRY_US, joiner, life);
        };
        crate::trace::set_machine(joiner);
        coverage::mark("node joined");
        if machine.in_memory && machine.last_id > 0 {
            coverage::mark("node in memory came back as another");
        }
        let now_us = self.queue.now_us();
        let secrets = Secrets::One(secret[..].try_into().expect("the length of a secret"));
        machine
            .process
            .iter_mut()
            .flat_map(|it| &mut it.world.secrets)
            .for_each(|kept| kept.hold(id, secrets));
        let created = machine.create_log(&self.plan, id, None).map_err(Into::into);
        let created =
            created.and_then(|mut store| Ok((machine.create_snapshots(&self.plan, &mut store)?, store)));
        let (snapshots, store) = match created {
            Ok(created) => created,
            Err(error) => {
                log::info!("cannot join: {}", Fatal::to_string(&error));
                let failed = disk_error(&error).is_some_and(was_injected);
                assert!(failed, "machine {joiner} cannot join without a fault: {error}");
                machine.wipe();
                return self.join_after(RETRY_US, joiner, life);
            }
        };
        let local_us = machine.clock.local_us(now_us);
        let addresses = machine.addresses.clone();
        if std::mem::take(&mut machine.has_lost_disk) {
            coverage::mark("empty node took the place of a lost one");
        }
        // A node may join again under its id, and each of its processes needs nonces of its own.
        let seed = if machine.last_id == id { id ^ (life << 32) } else { id };
        (machine.promise, machine.snapshot_index, machine.last_id) = (None, 0, id);
        let process = machine.process_of(life).expect("checked above");
        process.world.store = Some(store);
        process.world.replacing = None;
        process.world.snapshots = Some(snapshots);
        process.world.now_us = local_us;
        process.start_node(seed, &addresses).expect("an empty log");
        let members = Members::decode(&members).expect("made by a node");
        process.node.as_mut().expect("just started").set_known_members(&mut process.world, members);
        if process.world.is_dead() {
            coverage::mark("crashed inside a turn");
            return self.crash(joiner);
        }
        let others: Vec<Host> = (0..self.machines.len()).filter(|other| *other != joiner).collect();
        others.into_iter().for_each(|other| self.hint_up(joiner, other));
        self.plan_turns(joiner);
    }
}
