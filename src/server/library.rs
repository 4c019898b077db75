//! What a connection shows of its client library. Three libraries do not find the right node by `-MOVED` alone.
//!
//! **StackExchange.Redis** reads the role of a node when it connects and then once a minute, and sends no write to a replica.
//! So a node that is elected closes its connections. If the library learns of more than one database, it also takes the nodes
//! for a plain master and its replicas, and follows no `-MOVED`. It then is treated as a Sentinel client, except by a node that
//! forwards. That one calls itself a master: the library picks one of several masters, and stays there.
//!
//! **Lettuce** sends `SCAN`, `KEYS` and `DBSIZE` to the node that it takes for the master. It neither follows `-MOVED` for them
//! nor asks for the topology then, because no node of a Redis Cluster redirects them. So a follower answers them.
//!
//! **Redisson** reads no reply of a transaction but that of `EXEC`, and does not follow `-EXECABORT`. So a group repeats the
//! redirection there. The library sends no `lib-name`, and is known only if the application names its connections after it.

use super::sentinel_policy::Policy;
use crate::model::settings::{SentinelClients, Settings};
use crate::model::status::{Role, State, Status};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Name {
    #[default]
    Other,
    Lettuce,
    Redisson,
    StackExchange,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Library {
    name: Name,
    knows_databases: bool,
    /// It has then sent `SENTINEL MASTERS`, with which StackExchange.Redis probes each connection.
    sees_plain_servers: bool,
}

impl Library {
    /// `CLIENT SETINFO lib-name`. Frameworks add their own name to that of the library.
    pub fn is_named(&mut self, name: &[u8]) {
        self.name = match name {
            _ if name.starts_with(b"Lettuce") => Name::Lettuce,
            _ if name.starts_with(b"SE.Redis") => Name::StackExchange,
            _ => Name::Other,
        };
    }

    /// `CLIENT SETNAME`.
    pub fn names_connection(&mut self, name: &[u8]) {
        if self.name == Name::Other && name.starts_with(b"redisson") {
            self.name = Name::Redisson;
        }
    }

    pub fn reads_only_exec(self) -> bool {
        self.name == Name::Redisson
    }

    /// `CONFIG GET databases`, on a server with more than one.
    pub fn learns_databases(&mut self) {
        self.knows_databases = true;
    }

    pub fn asks_for_masters(&mut self) {
        self.sees_plain_servers = self.knows_databases;
    }

    /// The treatment of the connection on a node that does not lead, if the library decides it.
    pub fn policy(self, settings: &Settings) -> Option<Policy> {
        self.sees_plain_servers.then(|| Policy::of(settings, true))
    }

    /// Whether `INFO` shows this node as a master although it follows.
    pub fn is_shown_a_master(self, status: &Status, settings: &Settings) -> bool {
        self.sees_plain_servers
            && settings.follower_proxy
            && settings.sentinel_clients != SentinelClients::None
            && status.state == State::Up
            && status.role != Role::Leader
            && !status.node_role.is_witness
    }

    pub fn is_closed_at_election(self, settings: &Settings) -> bool {
        let knows_a_replica = match self.sees_plain_servers {
            true => !settings.follower_proxy,
            false => self.name == Name::StackExchange,
        };
        knows_a_replica && settings.sentinel_clients != SentinelClients::None
    }

    /// Whether a follower answers the reads that name no key.
    pub fn reads_all_keys_here(self, settings: &Settings) -> bool {
        self.name == Name::Lettuce && !settings.follower_proxy
    }
}
