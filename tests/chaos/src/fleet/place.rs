//! The servers that forward commands, as seen by clients that stay with one of them.

use std::time::Duration;

use super::Fleet;
use crate::features::Feature;
use crate::roster::Roster;
use cluster::Connection;

/// The server of a client.
#[derive(Clone)]
pub struct Place {
    /// `None` stands for the gateway.
    pub node: Option<usize>,
    pub port: u16,
    pub roster: Roster,
}

impl Place {
    pub fn name(node: Option<usize>) -> String {
        node.map_or("the gateway".to_owned(), |node| format!("node {node}"))
    }

    /// The gateway has no port for TLS.
    pub fn connect(&self, patience: Duration) -> Option<Connection> {
        match self.node {
            Some(_) => self.roster.connect_client(self.port, patience),
            None => self.roster.connect(self.port, patience),
        }
    }
}

impl Fleet {
    /// The present nodes, and last the gateway. Without forwarding there are none.
    pub fn places(&self) -> Vec<Place> {
        let nodes = self.present().into_iter().map(|node| (Some(node), self.port(node)));
        nodes
            .chain(self.gateway.iter().map(|gateway| (None, gateway.port())))
            .filter(|_| self.has(Feature::Forwarding))
            .map(|(node, port)| Place { node, port, roster: self.roster.clone() })
            .collect()
    }
}
