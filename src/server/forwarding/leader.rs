//! The node that executes: the connections on which other nodes forward commands to this server.

use super::{is_for_scripts, is_wrapped, stream_ids, Word};
use crate::limits::Secret;
use crate::server::commands::Class;
use crate::server::dispatch::Admits;
use rustc_hash::FxHashMap;
use std::cell::RefCell;

const HANDSHAKE: [&[u8]; 2] = [b"raft.forward", b"hello"];
/// The local commands that are forwarded, beside those about scripts.
const LOCAL: [&[u8]; 6] = [b"exec", b"discard", b"unwatch", b"ping", b"echo", b"time"];

#[derive(Default)]
struct Connection {
    nonce: String,
    /// The other node sends commands without waiting for replies, and closes the connection at the first redirection.
    is_pipelined: bool,
    /// A pipelined command was redirected. No later one may be executed, even if this node leads again: it would
    /// overtake that one, and be sent again (P1, P2).
    is_fenced: bool,
    /// The secret that the other node has proven.
    secret: Option<Secret>,
    /// That secret counts no longer. Commands are sent back until the node proves another one.
    is_outdated: bool,
    is_publisher: bool,
}

/// What becomes of a wrapped command of another node.
pub(super) enum Admission {
    Runs,
    OnlyPublishes,
    Redirected,
}

#[derive(Default)]
pub struct Nodes(RefCell<FxHashMap<u64, Connection>>);

impl Nodes {
    /// Whether the client is a forwarding node.
    pub fn has(&self, client: u64) -> bool {
        self.0.borrow().contains_key(&client)
    }

    /// The client has said that it is a node, and is challenged with `nonce`.
    pub fn greet(&self, client: u64, nonce: &str, is_pipelined: bool) {
        let mut connections = self.0.borrow_mut();
        let connection = connections.entry(client).or_default();
        (connection.nonce, connection.is_pipelined) = (nonce.into(), is_pipelined);
    }

    pub fn nonce(&self, client: u64) -> Option<String> {
        self.0.borrow().get(&client).map(|connection| connection.nonce.clone())
    }

    /// The client has proven for whom it speaks.
    pub fn admit(&self, client: u64, secret: Secret, is_publisher: bool) {
        self.0.borrow_mut().entry(client).and_modify(|found| {
            (found.secret, found.is_outdated, found.is_publisher) = (Some(secret), false, is_publisher)
        });
    }

    /// Only these secrets count from now on. Returns the clients that have proven another one.
    pub(super) fn outdate(&self, secrets: &[Secret]) -> Vec<u64> {
        let mut outdated = Vec::new();
        for (client, connection) in self.0.borrow_mut().iter_mut() {
            if connection.secret.is_some_and(|secret| !secrets.contains(&secret)) {
                connection.is_outdated = true;
                outdated.push(*client);
            }
        }
        outdated
    }

    pub fn is_proven(&self, client: u64) -> bool {
        self.0.borrow().get(&client).is_some_and(|found| found.secret.is_some() && !found.is_outdated)
    }

    pub(super) fn forget(&self, client: u64) {
        self.0.borrow_mut().remove(&client);
    }

    /// The cluster's secret gives no right to administer a server.
    pub(super) fn claim<'w>(
        &self,
        client: impl Fn() -> Option<u64>,
        name: &[u8],
        second: impl Fn() -> Option<&'w [u8]>,
        class: Class,
        admits: impl Fn() -> Admits,
    ) -> Option<Word> {
        let mut connections = self.0.borrow_mut();
        if connections.is_empty() {
            return None;
        }
        let connection = connections.get_mut(&client()?)?;
        let is_among = |names: &[&[u8]]| names.iter().any(|word| name.eq_ignore_ascii_case(word));
        if !class.is_data()
            && class != Class::Unknown
            && !is_for_scripts(name, &second, class)
            && !is_among(&LOCAL)
        {
            let is_no_touch =
                is_among(&[b"client"]) && second().is_some_and(|word| word.eq_ignore_ascii_case(b"no-touch"));
            return (!is_among(&HANDSHAKE) && !is_no_touch && !is_wrapped(name)).then_some(Word::Denied);
        }
        let leads = admits().leads() && !connection.is_outdated;
        connection.is_fenced |= connection.is_pipelined && !leads;
        let exceeds = connection.is_publisher && class != Class::Publish;
        (connection.is_fenced || !leads || exceeds).then_some(Word::Raft)
    }

    /// A forwarded command is never forwarded again.
    pub(super) fn admission(&self, client: u64, class: Class, admits: Admits) -> Admission {
        match self.0.borrow().get(&client) {
            Some(found) if found.is_publisher && class != Class::Publish => Admission::OnlyPublishes,
            Some(found) if found.is_fenced || found.is_outdated || !admits.is_open() => Admission::Redirected,
            _ => Admission::Runs,
        }
    }

    /// The error `MOVED 0 <address> [<id of XREAD> ..] <nonce>` for a forwarding node. A script cannot know the nonce.
    pub(super) fn redirect(&self, client: u64, words: &[&[u8]], leader: Option<&str>) -> String {
        let mut connections = self.0.borrow_mut();
        let connection = connections.get_mut(&client).expect("the client is a node");
        connection.is_fenced = connection.is_pipelined;
        let mut error = format!("MOVED 0 {} ", leader.unwrap_or("?"));
        for id in stream_ids(words) {
            error += &String::from_utf8_lossy(id);
            error.push(' ');
        }
        error + &connection.nonce
    }
}
