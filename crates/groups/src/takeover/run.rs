//! The coordinator's real connections to the old and the new nodes. All calls block.

use super::step::COMMAND;
use super::{Fenced, Host, OldNode, Phase, Taken, TakeoverStep, take_over};
use crate::admin::Named;
use crate::call::{Words, bulks, text};
use redisraft_admin::fence::{MinReplicas, SAVE, SETTINGS};
use redisraft_admin::retirement::{self, Retirement};
use redisraft_model::time::clock;
use redisraft_net::client::{CallError, Cause, Client, Connection, ErrorCode, Transport};
use redisraft_resp::Reply;
use std::collections::BTreeMap;
use std::time::Duration;

/// The timeout is long, because a large server does not answer while it forks.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETIREMENT: Retirement = Retirement::WithoutKeys;

/// How this node reaches the old cluster.
pub struct Access {
    /// The old node that this server replicates, or has replicated.
    pub seed: Option<String>,
    /// A client with this server's login and TLS settings for replication. It is used only for the seed, and for the
    /// nodes that old nodes list.
    pub client: Client,
}

/// Makes each new node a cluster with a map, from which the deployment can be formed, and begins to watch the old
/// nodes. The time in the result is in milliseconds of [`clock::now_us`].
///
/// `client` calls the new nodes, and `is_awaited` tells whether the administrator's client still waits.
pub fn run(
    nodes: &[Named],
    client: Client,
    access: &Access,
    is_awaited: &dyn Fn() -> bool,
) -> Result<Taken, String> {
    let number = getrandom::u64().map_err(|error| format!("the system gives no random numbers: {error}"))?;
    let mut network = Network {
        access,
        new_client: client,
        is_awaited,
        until_ms: None,
        old: BTreeMap::new(),
        new: BTreeMap::new(),
    };
    let mut taken = take_over(&mut network, nodes, access.seed.as_deref(), MinReplicas::fence(number))?;
    let addresses = Vec::from_iter(taken.old.nodes.iter().map(|node| node.address.as_str()));
    taken.warnings.extend(network.retire(&addresses));
    for OldNode { address, id, run_id, .. } in taken.old.nodes.iter().cloned() {
        Fenced { address, run_id, node_id: Some(id), retirement: RETIREMENT }.watch(access.client.clone());
    }
    Ok(taken)
}

/// A connection that stays open after a timeout, so that a stalled server executes the calls in order when it wakes up.
pub(super) struct Link {
    address: String,
    client: Client,
    connection: Option<Connection>,
    unanswered: usize,
    /// The deadline of all calls, in milliseconds of [`clock::now_us`].
    until_ms: Option<u64>,
}

impl Link {
    pub(super) fn new(address: &str, client: &Client) -> Link {
        Link {
            address: address.into(),
            client: client.clone(),
            connection: None,
            unanswered: 0,
            until_ms: None,
        }
    }

    /// Sets the deadline of the next calls. Without a deadline, each call has [`TIMEOUT`].
    pub(super) fn until(&mut self, until_ms: Option<u64>) -> &mut Link {
        self.until_ms = until_ms;
        self
    }

    /// Retries once on a new connection if the open connection fails, as the server may have closed it for being idle.
    /// All calls are safe to repeat.
    pub(super) fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Reply, CallError> {
        let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
        let was_open = self.connection.is_some();
        match self.exchange(&words) {
            Err(error) if error.cause != Cause::Timeout => {
                (self.connection, self.unanswered) = (None, 0);
                if was_open { self.exchange(&words) } else { Err(error) }
            }
            other => other,
        }
    }

    fn exchange(&mut self, words: &[&[u8]]) -> Result<Reply, CallError> {
        let until_ms = self.until_ms;
        let left =
            |until_ms: u64| Duration::from_millis(until_ms.saturating_sub(clock::now_us() / 1000).max(1));
        let timeout = || until_ms.map_or(TIMEOUT, left);
        self.client.timeout = timeout();
        let connection = match &mut self.connection {
            Some(connection) => connection,
            closed => closed.insert(self.client.connect_and_log_in(&self.address)?),
        };
        connection.send(words, timeout())?;
        self.unanswered += 1;
        loop {
            let reply = connection.receive(timeout(), timeout(), &|| true)?;
            self.unanswered -= 1;
            if self.unanswered == 0 {
                return Ok(reply);
            }
        }
    }

    /// Calls an old node. Returns `Nil` for a `CLUSTER` subcommand that the node does not know.
    fn ask_old(&mut self, words: &[impl AsRef<str>]) -> Result<Reply, String> {
        let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
        let error = match self.call(&words) {
            Ok(Reply::Error(error)) => CallError::of_reply(&error).with_reason(error),
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        let (address, command) = (&self.address, words[..words.len().min(2)].join(" "));
        match error.code() {
            Some(ErrorCode::UnknownSubcommand) if words[0] == "CLUSTER" => Ok(Reply::Nil),
            Some(code) if code.lacks_rights() => Err(no_right(address, &command)),
            Some(_) => Err(format!("{address} refuses {command}: {error}")),
            None => Err(error.into()),
        }
    }
}

fn no_right(address: &str, command: &str) -> String {
    format!(
        "{address} refuses {command}: masterauth and masteruser must name a user of every old node with +info \
         +config|get +config|set +config|rewrite +acl|list +acl|setuser +cluster|nodes +cluster|info, and on \
         Valkey 9 +cluster|getslotmigrations"
    )
}

struct Network<'a> {
    access: &'a Access,
    new_client: Client,
    is_awaited: &'a dyn Fn() -> bool,
    until_ms: Option<u64>,
    old: BTreeMap<String, Link>,
    /// A new node abandons its takeover when its link is dropped.
    new: BTreeMap<String, Link>,
}

impl Network<'_> {
    /// Runs `work` for each of these old nodes on a separate thread. `work` gets the node's index in `addresses`, and
    /// its link.
    fn at_once<T: Send>(
        &mut self,
        addresses: &[&str],
        work: impl Fn(usize, &mut Link) -> Result<T, String> + Sync,
    ) -> Vec<Result<T, String>> {
        let take = |at: &&str| self.old.remove(*at).unwrap_or_else(|| Link::new(at, &self.access.client));
        let mut links: Vec<Link> = addresses.iter().map(take).collect();
        let until_ms = self.until_ms;
        let results = redisraft_threads::map("raft-order", links.iter_mut().enumerate(), |(at, link)| {
            work(at, link.until(until_ms))
        });
        self.old.extend(links.into_iter().map(|link| (link.address.clone(), link)));
        results
    }

    /// Retires the old nodes, before the new ones serve (T8). Returns a warning for each that may still answer reads.
    fn retire(&mut self, addresses: &[&str]) -> Vec<String> {
        let results = self.at_once(addresses, |at, link| {
            RETIREMENT.carry_out(addresses[at], "", |words| link.ask_old(words))?;
            // The reply already names a node that cannot save its settings.
            let _ = link.ask_old(&SAVE);
            Ok(())
        });
        addresses
            .iter()
            .zip(results)
            .filter_map(|(at, result)| Some(retirement::stale(at, &result.err()?)))
            .collect()
    }
}

impl Host for Network<'_> {
    fn now_ms(&self) -> u64 {
        clock::now_us() / 1000
    }

    fn sleep(&mut self, time_ms: u64) {
        std::thread::sleep(Duration::from_millis(time_ms));
    }

    fn set_deadline(&mut self, until_ms: Option<u64>) {
        self.until_ms = until_ms;
    }

    fn is_awaited(&self) -> bool {
        (self.is_awaited)()
    }

    fn look(&mut self, addresses: &[&str]) -> Vec<Result<OldNode, String>> {
        self.at_once(addresses, |at, link| OldNode::read(addresses[at], |words| link.ask_old(words)))
    }

    fn configure(&mut self, nodes: &[(&str, MinReplicas)]) -> Vec<Result<(), String>> {
        let addresses: Vec<&str> = nodes.iter().map(|(address, _)| *address).collect();
        self.at_once(&addresses, |at, link| link.ask_old(&nodes[at].1.command()).map(drop))
    }

    fn save(&mut self, addresses: &[&str]) -> Vec<Result<(), String>> {
        self.at_once(addresses, |_, link| link.ask_old(&SAVE).map(drop))
    }

    fn check_configurable(&mut self, address: &str) -> Result<(), String> {
        let link = self.old.get_mut(address).expect("the node was surveyed");
        // The value is invalid, so nothing changes. The server checks the user's right before it checks the value.
        match link.until(self.until_ms).call(&["CONFIG", "SET", SETTINGS[0], "none"]).map_err(String::from)? {
            Reply::Error(error) if ErrorCode::of(&error).lacks_rights() => {
                Err(no_right(address, "CONFIG SET"))
            }
            _ => RETIREMENT.check(address, |words| link.call(words).map_err(String::from)),
        }
    }

    fn step(&mut self, node: &Named, step: &TakeoverStep) -> Result<Phase, String> {
        let link =
            self.new.entry(node.address.clone()).or_insert_with_key(|at| Link::new(at, &self.new_client));
        let words: Words = COMMAND.map(text).into_iter().chain(step.encode()).collect();
        let phase = link.until(self.until_ms).call(&words).and_then(|reply| match reply {
            Reply::Error(error) => Err(CallError::of_reply(&error)),
            reply => Phase::decode(&bulks(reply)?.iter().map(Vec::as_slice).collect::<Vec<_>>()),
        });
        phase.map_err(|error| match error.code() {
            Some(code) if code.lacks_rights() => {
                format!("{node}: {error} (raft.cluster-user needs its password, and +raft.cluster)")
            }
            _ => format!("{node}: {error}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[test]
    fn calls_to_a_slow_node_share_one_deadline() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client { tls: None, credentials: None, timeout: TIMEOUT };
        let mut link = Link::new(&listener.local_addr().unwrap().to_string(), &client);
        std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            while socket.read(&mut [0; 64]).is_ok_and(|length| length > 0) {
                std::thread::sleep(Duration::from_millis(100));
                let _ = socket.write_all(b"+PONG\r\n");
            }
        });
        assert!(link.until(None).call(&["PING"]).is_ok());
        link.until(Some(clock::now_us() / 1000 + 500));
        let error = (0..20).find_map(|_| link.call(&["PING"]).err());
        assert_eq!(error.map(|error| error.cause), Some(Cause::Timeout));
    }
}
