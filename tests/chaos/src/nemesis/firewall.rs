//! Drops the packets of single ports, and those between a module and its own server.
//!
//! All nodes share one loopback interface. So a node's own loopback is its feed's port, and the connections that have
//! both ends in its process. A capture link that is opened during the fault passes.
//!
//! A leader's capture link goes to its own port for clients. The fault of that port spares the link that is open, or
//! else it would be the fault of the loopback again. A link that is opened during the fault is dropped.

use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cluster::machine::{drop_only, is_in_private_network};

use super::{Active, Nemesis, Undo};
use crate::chronicle::Circumstance;
use crate::plan::{Packets, RETRANSMISSION_MS};

impl Nemesis<'_> {
    /// Returns `None` where the members cannot notice the fault: at the port for clients, unless they forward.
    pub(super) fn drop_packets(&mut self, node: usize, packets: Packets) -> Option<Undo> {
        let forwards = self.fleet.gateway.is_some() && !self.notes.stops_forwarding.load(Ordering::Relaxed);
        if !is_in_private_network() || packets == Packets::ClientPort && !forwards {
            return None;
        }
        let cuts = || -> Vec<Circumstance> {
            let others = self.fleet.present().into_iter().filter(|other| *other != node);
            others.map(|other| Circumstance::Cut(other, node)).collect()
        };
        let (rules, circumstances) = match packets {
            Packets::Loopback => (self.loopback_rules(node)?, vec![Circumstance::NoLoopback(node)]),
            Packets::PeerPort => (of_port(self.fleet.front_port(node)), cuts()),
            Packets::ClientPort => {
                (self.client_port_rules(node)?, [cuts(), vec![Circumstance::NoClientPort(node)]].concat())
            }
        };
        drop_only(&rules);
        Some(Undo::Firewall(circumstances))
    }

    pub(super) fn open_firewall(&mut self, circumstances: Vec<Circumstance>) {
        drop_only(&[]);
        let until = Instant::now() + Duration::from_millis(RETRANSMISSION_MS);
        self.active.push(Active { until, undo: Undo::Retransmission(circumstances), cuts: false });
    }

    /// The local and the remote port of each TCP socket of the node's process. A listener has no remote port.
    fn sockets(&self, node: usize) -> Option<Vec<(u16, Option<u16>)>> {
        let owner = format!("pid={},", self.fleet.nodes[node].server.pid()?);
        let output = Command::new("ss").arg("-Htanp").output().expect("ss of iproute2 is installed");
        let port = |address: &str| address.rsplit(':').next()?.parse::<u16>().ok();
        let sockets = String::from_utf8_lossy(&output.stdout)
            .lines()
            .filter(|line| line.contains(&owner))
            .filter_map(|line| {
                let mut addresses = line.split_whitespace().skip(3);
                Some((port(addresses.next()?)?, port(addresses.next()?)))
            })
            .collect();
        Some(sockets)
    }

    fn client_port_rules(&self, node: usize) -> Option<Vec<String>> {
        let (port, sockets) = (self.fleet.roster.announced(self.fleet.port(node)), self.sockets(node)?);
        let own = || sockets.iter().filter(|(_, remote)| *remote == Some(port)).map(|(local, _)| local);
        let rule = |(side, other): (&str, &str)| {
            own().fold(format!("tcp {side} {port}"), |rule, own| format!("{rule} tcp {other} != {own}"))
        };
        Some([("dport", "sport"), ("sport", "dport")].map(rule).into())
    }

    fn loopback_rules(&self, node: usize) -> Option<Vec<String>> {
        let (sockets, public) = (self.sockets(node)?, self.fleet.public_ports(node));
        let rules = sockets.iter().flat_map(|&(local, remote)| match remote {
            None if !public.contains(&local) => of_port(local),
            Some(remote) if sockets.contains(&(remote, Some(local))) => {
                vec![format!("tcp sport {local} tcp dport {remote}")]
            }
            _ => Vec::new(),
        });
        Some(rules.collect()).filter(|rules: &Vec<String>| !rules.is_empty())
    }
}

fn of_port(port: u16) -> Vec<String> {
    vec![format!("tcp dport {port}"), format!("tcp sport {port}")]
}
