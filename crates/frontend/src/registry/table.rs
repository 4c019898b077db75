//! The leader's table of the servers that report to it.
//!
//! A server accepts reports in any role, because a sender may hear of an election before the winner's server does.

use super::counts::{Counts, Kind, Subscription};
use super::coverage::Coverage;
use super::named_clients::{Line, line_elsewhere};
use super::request::{Query, Report, Role, Sender};
use redisraft_consensus::NodeId;
use redisraft_model::status::gateways::{GatewayMetadata, Gateways};
use redisraft_resp::{Reply, write_array_header, write_bulk};
use redisraft_text::glob;
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, HashSet};

/// The connection of a server that is silent for this long is closed, and its subscriptions end.
pub(super) const SILENCE_US: u64 = 5_000_000;
/// A server stays in the table for this long after its last report.
pub(super) const KEPT_US: u64 = 15_000_000;
pub(super) const MAX_SERVERS: usize = 16_384;
/// The memory limit for all subscriptions. Subscriptions beyond the limit are not counted.
pub(super) const MAX_BYTES: usize = 256 << 20;
/// The same for the lines of named clients.
const MAX_LINES_BYTES: usize = 64 << 20;

const FULL: &str = "ERR the leader knows too many servers";
const REPLACED: &str = "ERR this server has reported on a newer connection";

/// The origin and the address of a server. Clones of one process differ only in the address.
type Key = (u64, String);

struct Entry {
    sender: Sender,
    heard_us: u64,
    /// The client id of the server's latest connection. `counts` and `lines` are empty once that is closed.
    client: u64,
    counts: Counts,
    /// The lines of its named clients as other servers show them, by the clients' own ids.
    lines: BTreeMap<u64, String>,
    near: Option<NodeId>,
}

#[derive(Default)]
pub struct Registry {
    servers: BTreeMap<Key, Entry>,
    /// The connected clients that have reported.
    clients: FxHashMap<u64, Key>,
    /// The sums over all servers.
    totals: Counts,
    bytes: usize,
    has_overflowed: bool,
    lines_bytes: usize,
    has_dropped_lines: bool,
}

/// Estimates the memory of a subscription in two tables: its server's counts and the totals.
fn bytes_of(subscription: &Subscription) -> usize {
    256 + 2 * subscription.name.len()
}

impl Registry {
    /// Takes the report of `client`, which has connected from `host`. Returns an earlier connection of the same server, which
    /// the caller closes.
    ///
    /// # Errors
    /// The error to reply with.
    pub fn report(
        &mut self,
        client: u64,
        host: &str,
        report: Report,
        now_us: u64,
    ) -> Result<Option<u64>, &'static str> {
        let Report { sender, counts } = report;
        let key = (sender.origin, format!("{host}:{}", sender.port));
        let earlier = match self.servers.get(&key) {
            Some(entry) if entry.client > client => return Err(REPLACED),
            None if self.servers.len() >= MAX_SERVERS => return Err(FULL),
            entry => entry.map(|entry| entry.client).filter(|earlier| *earlier != client),
        };
        let earlier = earlier.filter(|earlier| self.forget(*earlier));
        if self.clients.get(&client) != Some(&key) {
            self.forget(client);
            self.clients.insert(client, key.clone());
        }
        let (mut own, lines) =
            self.servers.remove(&key).map(|entry| (entry.counts, entry.lines)).unwrap_or_default();
        for (subscription, count) in counts {
            let before = own.of(subscription.kind, &subscription.name);
            if self.account(&subscription, before, count) {
                own.replace(&subscription, before, count);
            }
        }
        self.servers.insert(key, Entry { sender, heard_us: now_us, client, counts: own, lines, near: None });
        Ok(earlier)
    }

    /// Changes the totals for one server's count. Returns `false` if the change would exceed `MAX_BYTES`.
    fn account(&mut self, subscription: &Subscription, before: u64, after: u64) -> bool {
        let bytes = |count| if count > 0 { bytes_of(subscription) } else { 0 };
        let sum = self.bytes - bytes(before) + bytes(after);
        if sum > MAX_BYTES {
            if !std::mem::replace(&mut self.has_overflowed, true) {
                log::warn!(
                    "the subscriptions at other nodes and gateways take {} MiB here: PUBSUB and PUBLISH do not count further ones",
                    MAX_BYTES >> 20
                );
            }
            return false;
        }
        self.has_overflowed &= sum > MAX_BYTES / 2;
        self.bytes = sum;
        self.totals.replace(subscription, before, after);
        true
    }

    /// Takes the near member of the gateway that has reported on this connection.
    pub fn set_near(&mut self, client: u64, near: NodeId) {
        if let Some(entry) = self.clients.get(&client).and_then(|key| self.servers.get_mut(key)) {
            entry.near = Some(near);
        }
    }

    /// Takes the lines of the named clients of the server that has reported on this connection.
    pub fn set_lines(&mut self, client: u64, lines: Vec<Line>) {
        let Some(key @ (origin, address)) = self.clients.get(&client) else { return };
        let entry = self.servers.get_mut(key).expect("a connected server is in the table");
        for (id, line) in lines {
            self.lines_bytes -= entry.lines.remove(&id).map_or(0, |line| line.len());
            if line.is_empty() {
                continue;
            }
            let line = line_elsewhere((id, &line), *origin, address);
            if self.lines_bytes + line.len() <= MAX_LINES_BYTES {
                self.lines_bytes += line.len();
                self.has_dropped_lines &= self.lines_bytes > MAX_LINES_BYTES / 2;
                entry.lines.insert(id, line);
            } else if !std::mem::replace(&mut self.has_dropped_lines, true) {
                log::warn!(
                    "the named clients at other nodes and gateways take {} MiB here: CLIENT LIST does not show further ones",
                    MAX_LINES_BYTES >> 20
                );
            }
        }
    }

    /// The lines of the named clients at all servers, except the one on the connection `asker`.
    pub fn lines_for(&self, asker: u64) -> String {
        let others = self.servers.values().filter(|it| it.client != asker);
        others.flat_map(|entry| entry.lines.values()).map(String::as_str).collect()
    }

    /// Ends the subscriptions and the lines that a client has reported. Returns whether it has reported at all.
    pub fn forget(&mut self, client: u64) -> bool {
        let Some(key) = self.clients.remove(&client) else { return false };
        let entry = self.servers.get_mut(&key).expect("a connected server is in the table");
        self.lines_bytes -= std::mem::take(&mut entry.lines).values().map(String::len).sum::<usize>();
        for (subscription, count) in std::mem::take(&mut entry.counts).into_all() {
            self.account(&subscription, count, 0);
        }
        true
    }

    /// Drops what silent servers have reported. Returns their connections, which the caller closes: a server that is only
    /// slow then reports everything again.
    pub fn expire(&mut self, now_us: u64) -> Vec<u64> {
        let is_silent = |key: &Key| now_us >= self.servers[key].heard_us + SILENCE_US;
        let silent: Vec<u64> =
            self.clients.iter().filter(|(_, key)| is_silent(key)).map(|it| *it.0).collect();
        silent.iter().for_each(|client| _ = self.forget(*client));
        self.servers.retain(|_, entry| now_us < entry.heard_us + KEPT_US);
        silent
    }

    #[inline]
    pub fn has_subscriptions(&self) -> bool {
        !self.totals.is_empty()
    }

    /// How many subscriptions at other servers get a message on this channel.
    pub fn receivers(&self, kind: Kind, channel: &[u8]) -> u64 {
        self.totals.receivers(kind, channel)
    }

    /// The number of subscribers to add to the reply for a message that the server with this origin has forwarded. That
    /// server's own subscribers are left out, because it adds them itself. `coverage` is that of the leader's own clients,
    /// and holds for the clients of other members too.
    pub fn receivers_for(&self, origin: u64, coverage: Coverage, kind: Kind, channel: &[u8]) -> u64 {
        let found = self.servers.range((origin, String::new())..).next().map(|(_, entry)| entry);
        let sender = found.filter(|entry| entry.sender.origin == origin);
        match coverage == Coverage::All || sender.is_some_and(|it| it.sender.role.is_standalone()) {
            true => self.receivers(kind, channel) - sender.map_or(0, |it| it.counts.receivers(kind, channel)),
            false => 0,
        }
    }

    /// The reply for the whole cluster, as RESP. `own` is the reply of this server, and `own_patterns` are its patterns.
    pub fn answer<'p>(
        &self,
        query: &Query,
        own: &Reply,
        own_patterns: impl Iterator<Item = &'p [u8]>,
    ) -> Vec<u8> {
        let mut reply = Vec::new();
        let integer = |reply: &mut Vec<u8>, count: u64| reply.extend(format!(":{count}\r\n").bytes());
        match query {
            Query::Channels(kind, pattern) => {
                let is_wanted = |name: &&[u8]| pattern.as_deref().is_none_or(|it| glob::matches(it, name));
                let others = self.totals.names(*kind).filter(is_wanted);
                let names: HashSet<&[u8]> =
                    own.elements().iter().filter_map(Reply::bytes).chain(others).collect();
                write_array_header(&mut reply, names.len());
                names.iter().for_each(|name| write_bulk(&mut reply, name));
            }
            Query::Subscribers(kind, names) => {
                write_array_header(&mut reply, 2 * names.len());
                for (at, name) in names.iter().enumerate() {
                    let here: u64 = own.elements().get(2 * at + 1).and_then(Reply::number).unwrap_or(0);
                    write_bulk(&mut reply, name);
                    integer(&mut reply, here + self.totals.of(*kind, name));
                }
            }
            // The server counts each pattern once, however many clients have it.
            Query::Patterns => {
                let shared = own_patterns.filter(|name| self.totals.of(Kind::Pattern, name) > 0).count();
                let only_elsewhere = self.totals.names(Kind::Pattern).count() - shared;
                integer(&mut reply, own.number().unwrap_or(0) + only_elsewhere as u64);
            }
        }
        reply
    }

    pub fn gateways(&self) -> Gateways {
        let gateways = self.servers.iter().filter(|(_, entry)| entry.sender.role == Role::Gateway);
        Gateways::of(gateways.map(|((_, address), Entry { sender, near, .. })| GatewayMetadata {
            address: address.clone(),
            module: sender.module.clone(),
            server: sender.server,
            clients: sender.clients,
            near: *near,
        }))
    }
}
