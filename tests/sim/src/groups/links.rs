//! The connections of clients and threads to the servers of any group. Each keeps its order, and what was sent arrives.

use super::{Deployment, Event, Place};
use crate::gateways::is_gateway;
use crate::redis::{Delivery, Request};
use crate::{coverage, simulation};

/// Between a thread and the server of its own process.
const LOCAL_US: u64 = 50;

#[derive(Clone, Copy)]
pub enum Caller {
    Client(usize),
    Thread(u64, Place),
}

pub struct Link {
    pub caller: Caller,
    to: Place,
    life: u64,
    /// Its id at the server.
    connection: u64,
    /// When the last bytes so far arrive, in each direction.
    there_us: u64,
    back_us: u64,
}

impl Deployment {
    pub(super) fn address(&self, (group, host): Place) -> String {
        self.groups[group].machines[host].addresses.clients.clone()
    }

    pub(super) fn place_of(&self, address: &str) -> Place {
        let found = self.groups.iter().enumerate().find_map(|(group, cluster)| {
            Some((group, cluster.machines.iter().position(|it| it.addresses.clients == address)?))
        });
        found.unwrap_or_else(|| panic!("no machine has the address '{address}'"))
    }

    /// Returns `None` if no process runs there.
    pub(super) fn open(&mut self, caller: Caller, to: Place) -> Option<u64> {
        let is_readonly = matches!(caller, Caller::Client(client) if self.clients[client].reads_anywhere);
        let (link, cluster) = (self.number(), &mut self.groups[to.0]);
        let life = if is_gateway(to.1) {
            cluster.accept_at_gateway(to.1, is_readonly)?
        } else {
            let process = cluster.machines[to.1].process.as_mut()?;
            cluster.connections_made += 1;
            process.server.connect(cluster.connections_made, is_readonly);
            process.life
        };
        let connection = cluster.connections_made;
        cluster.visitors.links.insert(connection, link);
        self.links.insert(link, Link { caller, to, life, connection, there_us: 0, back_us: 0 });
        Some(link)
    }

    /// When something arrives that is sent now, and its link.
    fn travel(&mut self, link: u64) -> (u64, &mut Link) {
        let (now_us, link) = (self.queue.now_us(), self.links.get_mut(&link).expect("it is open"));
        let cut_us = |place| self.cut_until_us.get(&place).map_or(now_us, |until_us| now_us.max(*until_us));
        let (from_us, delay_us) = match link.caller {
            Caller::Client(_) => (now_us, self.plan.delay_us),
            Caller::Thread(_, home) if home == link.to => (now_us, LOCAL_US),
            Caller::Thread(_, home) => (cut_us(home).max(cut_us(link.to)), self.plan.delay_us),
        };
        (from_us + if self.healed { delay_us } else { self.random.long_tailed(delay_us) }, link)
    }

    pub(super) fn send(&mut self, link: u64, requests: Vec<Request>) {
        let (at_us, link) = self.travel(link);
        link.there_us = at_us.max(link.there_us + 1);
        let Link { to: (group, host), life, connection, there_us, .. } = *link;
        self.groups[group]
            .queue
            .at(there_us, simulation::Event::ToServer { host, life, connection, requests });
    }

    pub(super) fn send_back(&mut self, link: u64, delivery: Delivery) {
        if self.links.contains_key(&link) {
            let (at_us, open) = self.travel(link);
            open.back_us = at_us.max(open.back_us + 1);
            let at_us = open.back_us;
            self.queue.at(at_us, Event::Arrives { link, delivery });
        }
    }

    /// The caller sees the link fail, as after a timeout, and what it sends next arrives late.
    pub(super) fn break_by_chance(&mut self, link: u64) {
        if !self.healed && self.random.chance(self.plan.breaking_per_mille) {
            coverage::mark("call arrived after its caller had given up");
            let late_us = self.now_us() + self.random.below(300_000);
            let open = self.links.get_mut(&link).expect("it is open");
            open.there_us = open.there_us.max(late_us);
            let connection = open.connection;
            self.send_back(link, Delivery::Closed { connection });
        }
    }

    pub(super) fn close(&mut self, link: u64) {
        let (at_us, &mut Link { to: (group, host), life, connection, there_us, .. }) = self.travel(link);
        self.links.remove(&link);
        let cluster = &mut self.groups[group];
        cluster.visitors.links.remove(&connection);
        cluster.queue.at(at_us.max(there_us + 1), simulation::Event::ClientGone { host, life, connection });
    }

    /// The process at this place has ended.
    pub(super) fn reset_links(&mut self, place: Place) {
        let links = self.links.iter().filter(|(_, link)| link.to == place);
        for (link, connection) in links.map(|(link, it)| (*link, it.connection)).collect::<Vec<_>>() {
            self.send_back(link, Delivery::Closed { connection });
        }
    }
}
