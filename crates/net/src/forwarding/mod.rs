//! Carries forwarded commands to the client port of another node's server, and the replies back.
//!
//! The main thread numbers the connections: `client` in this folder is a connection's number. A connection is opened
//! with its first batch of commands, and proves which user it acts for (`proof.rs`). A *shared* batch may have commands
//! of several clients. Shared batches follow each other without waiting for replies; any other batch is alone on its
//! connection. The server keeps a queued transaction and watched keys for each connection.

mod answers;
mod former_leaders;
mod framing;
mod names;
mod proof;
mod session;
mod window;

pub use answers::{Aside, PoisonCommand};
pub use framing::{Bounds, Delimiter, Framing};
pub use proof::{admission, challenge, is_proof_of, proof, proven_secret};
pub use redisraft_model::links::{
    BatchName, BatchOutcome, Endorsement, Forward, Forwarded, ForwardedSession,
};
pub use redisraft_model::links::{Harm, ReplySize, Switch, Tag, hexadecimal};
pub use session::selected_database;

use crate::limits::{
    MAX_FORWARDED_BYTES_PER_TURN, MAX_FORWARDS_OPENING, MAX_FORWARDS_PER_TURN, MIN_FORWARDS_OPENING,
};
use crate::reactor::{Class, Reactor, Readiness};
use crate::resolve::{Lookup, Resolver};
use crate::socket::Socket;
use crate::{Event, PeerIdentity};
use former_leaders::FormerLeaders;
use mio::Token;
use mio::net::TcpStream;
use names::Names;
use redisraft_model::tickets::Credential;
use session::{Failure, Session, Step};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The answer of a server without `follower-proxy`, in every release.
pub const DECLINED: &str = "ERR this node takes no forwarded commands: its raft.follower-proxy is no";

/// The start of the error, in every release, from a server that is not the node that the proof is for, or does not know
/// its identity yet. A leader that was restarted or wiped is still addressed as the leader until the other nodes have
/// elected a new leader.
pub const ONLY_FOR_NODES: &str = "ERR RAFT.FORWARD is for the nodes of this cluster";

/// The connections on which a gateway asks any member, and not only the leader. They outlast a change of leader, and what
/// happens to them says nothing about the leader's server.
pub const MEMBER_CONNECTIONS: Range<u64> = u64::MAX - 6..u64::MAX - 1;

/// An address that has failed is not tried again for this long.
const REST: Duration = Duration::from_millis(100);
/// An address counts as failed after this many broken handshakes in a row. A single broken handshake says little about
/// other connections.
const MAX_BROKEN_HANDSHAKES: usize = MAX_FORWARDS_OPENING;
/// How often a handshake's deadline is extended by the connection timeout, if the server answers other connections
/// meanwhile. A server accepts one TLS connection in each turn of its event loop, and a new attempt would go to the end
/// of that queue.
const MAX_EXTENSIONS: u8 = 3;

/// Invariants: `clients` has the token of each connection that has a socket. A connection that has no command under way, or
/// whose command was sent, is neither `opening` nor `queued`; every other one is one of them.
pub(super) struct Forwarder {
    /// Nothing is forwarded before this is known.
    credential: Option<Credential>,
    connections: HashMap<u64, Connection>,
    clients: HashMap<Token, u64>,
    /// Connections in their handshake, which has a deadline.
    opening: HashSet<u64>,
    /// How many handshakes with the leader may be under way. A late handshake halves this, and a complete one adds one.
    /// A server spends time even on a TLS connection that was given up. If all nodes kept filling its queue, every
    /// handshake would be late, for ever.
    max_opening: usize,
    /// The clients that wait for room in `opening`, by the numbers of their connections. They have no deadline of their own: a
    /// long queue is no fault of the server.
    queued: BTreeMap<u64, u64>,
    last_connection: u64,
    /// The connections that are ready, in the order in which they are served.
    backlog: VecDeque<Token>,
    /// How many connections have joined the backlog in this turn.
    arrivals: usize,
    former_leaders: FormerLeaders,
    resolver: Resolver,
    names: Names,
    /// The pending lookups by name. A name has at most one lookup at a time, because the resolver may hang.
    questions: HashMap<String, u64>,
    /// The address that failed last, when it may be tried again, and why it failed.
    resting: Option<(String, Instant, String)>,
    /// The handshakes that have failed since a connection last carried commands.
    broken_handshakes: usize,
    /// When any connection last got all replies to a batch. A recent time shows that the leader can be reached.
    answered_at: Option<Instant>,
    /// The latest term that this server knows of.
    term: u64,
    pub connect_timeout: Duration,
}

struct Connection {
    number: u64,
    address: String,
    /// The term in which it was opened.
    term: u64,
    /// The name's other addresses, which are tried if the current address does not answer.
    others: VecDeque<SocketAddr>,
    /// The number of the name lookup that this connection waits for.
    question: Option<u64>,
    session: Session,
    deadline: Instant,
    extensions: u8,
}

impl Connection {
    /// Compares the term too: in a later term the same name may resolve to another host, and the former host may have
    /// vanished without closing its connections.
    fn leads_to(&self, address: &str, term: u64) -> bool {
        self.address == address && self.term == term
    }
}

impl Forwarder {
    pub fn new(resolver: Resolver, connect_timeout: Duration) -> Forwarder {
        Forwarder {
            credential: None,
            connections: HashMap::new(),
            clients: HashMap::new(),
            opening: HashSet::new(),
            max_opening: MAX_FORWARDS_OPENING,
            queued: BTreeMap::new(),
            last_connection: 0,
            backlog: VecDeque::new(),
            arrivals: 0,
            former_leaders: FormerLeaders::default(),
            resolver,
            names: Names::default(),
            questions: HashMap::new(),
            resting: None,
            broken_handshakes: 0,
            answered_at: None,
            term: 0,
            connect_timeout,
        }
    }

    /// Ends all connections, as they were proven with the former identity.
    pub fn set_identity(&mut self, identity: Option<PeerIdentity>, reactor: &mut Reactor) {
        for client in self.found(|_| true) {
            self.give_up(client, Failure::Broken("this node is no member any more".into()), reactor);
        }
        self.credential = identity.map(Credential::Secret);
    }

    /// Keeps all connections. Each proves the new credential before its next batch.
    pub fn change_credential(&mut self, credential: Credential) {
        self.credential = Some(credential);
    }

    pub fn depends_on_former_secret(&self) -> bool {
        let depends =
            |credential| self.connections.values().any(|it| it.session.depends_on_former_secret(credential));
        self.credential.as_ref().is_some_and(depends)
    }

    /// `ip` gives the address at which a peer link has last reached a host.
    pub fn suggest(&mut self, address: &str, ip: impl FnOnce(&str) -> Option<IpAddr>) {
        self.names.suggest(address, ip);
    }

    /// Sends a batch. Only a shared batch may be sent while its connection has another batch under way.
    pub fn send(&mut self, request: Forward, reactor: &mut Reactor, now: Instant) {
        let (client, number) = (request.client, request.number);
        if let Some(busy) = self.connections.get_mut(&client).filter(|found| found.session.request.is_some())
        {
            busy.session.append(request);
            if busy.session.step == Step::Reply {
                self.advance(client, reactor, |session, credential, reactor| {
                    session.send_appended(credential, reactor)
                });
            }
            return;
        }
        let found =
            self.connections.get_mut(&client).filter(|found| found.leads_to(&request.address, self.term));
        let is_usable = found.is_some_and(|found| found.session.is_usable(&request, reactor));
        if is_usable {
            self.connections.get_mut(&client).expect("found above").session.request = Some(request);
            return self
                .advance(client, reactor, |session, credential, reactor| session.begin(credential, reactor));
        }
        self.close(client, reactor);
        let lost = request.continues.then(|| "there is no connection".into());
        if let Some(reason) = lost.or_else(|| self.recent_failure(&request.address, now)) {
            return reactor.events.push(event(client, number, BatchOutcome::NotSent(reason)));
        }
        self.last_connection += 1;
        let connection = Connection {
            number: self.last_connection,
            address: request.address.clone(),
            term: self.term,
            others: VecDeque::new(),
            question: None,
            session: Session::new(request),
            deadline: now + self.connect_timeout,
            extensions: 0,
        };
        self.connections.insert(client, connection);
        // The few connections to other members do not wait for the leader's handshakes.
        if !is_for_leader(&client) {
            return self.begin_opening(client, reactor, now);
        }
        self.queued.insert(self.last_connection, client);
        self.open_next(reactor, now);
    }

    /// From now on no batch takes a connection of an earlier term, or the addresses that a name had then.
    pub fn set_term(&mut self, term: u64) {
        if std::mem::replace(&mut self.term, term) != term {
            self.names.mark_all_stale();
            self.max_opening = MAX_FORWARDS_OPENING;
        }
    }

    /// Notes the address of the leader's server, if there is a leader. Ends the connections to other servers, and those
    /// of earlier terms.
    pub fn lead(&mut self, address: Option<&str>, reactor: &mut Reactor, now: Instant) {
        let Some(leader) = address else { return };
        self.names.mark_stale(leader);
        let term = self.term;
        let is_former = |connection: &Connection| !connection.leads_to(leader, term);
        let Forwarder { former_leaders, clients, connections, .. } = self;
        former_leaders
            .retain(|token| clients.get(&token).is_some_and(|client| is_former(&connections[client])));
        for client in self.found(is_former).into_iter().filter(is_for_leader) {
            match self.connections[&client].session.carrying() {
                Some((node, token)) => self.former_leaders.add(node, token, now),
                None => self.give_up(client, Failure::Broken("another node leads".into()), reactor),
            }
        }
    }

    pub fn note_failures(&mut self, has_failed: impl Fn(u64) -> bool, now: Instant) {
        self.former_leaders.note_failures(has_failed, now);
    }

    /// Closes the connections without a batch.
    pub fn end_idle(&mut self, reactor: &mut Reactor) {
        for client in self.found(|connection| connection.session.step == Step::Command) {
            self.give_up(client, Failure::Broken("it is idle".into()), reactor);
        }
    }

    /// Serves a connection in its handshake at once, because a handshake has a deadline. Other connections join the
    /// backlog.
    pub fn serve(&mut self, readiness: Readiness, reactor: &mut Reactor) {
        let Some(&client) = self.clients.get(&readiness.token) else { return };
        self.connections.get_mut(&client).expect("it has a token").session.note(readiness);
        if self.opening.contains(&client) {
            return self.read_and_write(client, reactor);
        }
        self.backlog.push_back(readiness.token);
        self.arrivals += 1;
    }

    /// Serves a part of the backlog. A hand-over makes thousands of connections readable at once, and the kernel
    /// reports a heartbeat only behind them. So nothing is served until their readiness events have been collected.
    fn serve_backlog(&mut self, reactor: &mut Reactor) {
        if std::mem::take(&mut self.arrivals) > 2 * MAX_FORWARDS_PER_TURN {
            return;
        }
        for _ in 0..MAX_FORWARDS_PER_TURN {
            if reactor.forwarded_bytes >= MAX_FORWARDED_BYTES_PER_TURN {
                return;
            }
            let Some(token) = self.backlog.pop_front() else { return };
            if let Some(&client) = self.clients.get(&token) {
                self.read_and_write(client, reactor);
            }
        }
    }

    fn read_and_write(&mut self, client: u64, reactor: &mut Reactor) {
        let (node, read_before) = (self.connections[&client].session.carrying(), reactor.forwarded_bytes);
        let share = window::share(self.connections.len());
        self.advance(client, reactor, |session, credential, reactor| {
            session.serve(credential, share, reactor)
        });
        let node = node.filter(|(_, token)| self.former_leaders.awaits(*token));
        if let Some((node, _)) = node.filter(|_| reactor.forwarded_bytes > read_before) {
            self.former_leaders.note_answer(node, Instant::now());
        }
    }

    /// To be called at the end of each turn.
    pub fn expire(&mut self, reactor: &mut Reactor, now: Instant) {
        self.serve_backlog(reactor);
        while let Some(answer) = self.resolver.next() {
            let asked = self.questions.extract_if(|_, question| *question == answer.request).next();
            let (name, _) = asked.expect("each answer has a question");
            if let Ok(addresses) = &answer.result {
                self.names.learn(&name, addresses.clone());
            }
            let reason = answer.result.err().map(|error| error.to_string()).unwrap_or_default();
            for client in self.found(|connection| connection.question == Some(answer.request)) {
                self.connect_or_fail(client, reason.clone(), reactor, now);
            }
        }
        let is_late = |client: &&u64| self.connections[client].deadline <= now;
        let late: Vec<u64> = self.opening.iter().filter(is_late).copied().collect();
        for client in late {
            if self.extend_deadline(client, now) {
                continue;
            }
            let has_reached_leader =
                |it: &Connection| it.session.step != Step::Connection && it.term == self.term;
            if is_for_leader(&client) && self.connections.get(&client).is_some_and(has_reached_leader) {
                self.max_opening = (self.max_opening / 2).max(MIN_FORWARDS_OPENING);
            }
            let reason = format!("no answer within {} ms", self.connect_timeout.as_millis());
            match self.connections.get(&client).and_then(|connection| connection.question) {
                Some(_) => self.connect_or_fail(client, format!("the resolver gave {reason}"), reactor, now),
                None => self.fail(client, Failure::Broken(reason), reactor, now),
            }
        }
        for token in self.former_leaders.take_late(now) {
            if let Some(&client) = self.clients.get(&token) {
                self.give_up(client, Failure::Broken("another node leads".into()), reactor);
            }
        }
        self.open_next(reactor, now);
    }

    /// Returns whether a late handshake gets more time: see [`MAX_EXTENSIONS`].
    fn extend_deadline(&mut self, client: u64, now: Instant) -> bool {
        let Some(connection) = self.connections.get_mut(&client) else { return false };
        let is_extended = connection.session.step != Step::Connection
            && connection.extensions < MAX_EXTENSIONS
            && self.answered_at.is_some_and(|at| connection.deadline < at + self.connect_timeout);
        if is_extended {
            (connection.deadline, connection.extensions) =
                (now + self.connect_timeout, connection.extensions + 1);
        }
        is_extended
    }

    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        if !self.backlog.is_empty() {
            return Some(now);
        }
        let deadlines = self.opening.iter().map(|client| self.connections[client].deadline);
        deadlines.chain(self.former_leaders.next_deadline()).min()
    }

    fn found(&self, is_one: impl Fn(&Connection) -> bool) -> Vec<u64> {
        let found = self.connections.iter().filter(|(_, connection)| is_one(connection));
        found.map(|(client, _)| *client).collect()
    }

    /// Why `address` is not tried now.
    fn recent_failure(&self, address: &str, now: Instant) -> Option<String> {
        let (failed, until, reason) = self.resting.as_ref()?;
        (failed == address && *until > now).then(|| reason.clone())
    }

    /// Opens queued connections, as far as there is room. A queued connection fails at once if its address has failed
    /// recently.
    fn open_next(&mut self, reactor: &mut Reactor, now: Instant) {
        while !self.queued.is_empty()
            && self.opening.iter().filter(|it| is_for_leader(it)).count() < self.max_opening
        {
            let (_, client) = self.queued.pop_first().expect("the queue is not empty");
            if let Some(reason) = self.recent_failure(&self.connections[&client].address, now) {
                self.give_up(client, Failure::Broken(reason), reactor);
                continue;
            }
            self.begin_opening(client, reactor, now);
        }
    }

    fn begin_opening(&mut self, client: u64, reactor: &mut Reactor, now: Instant) {
        self.connections.get_mut(&client).expect("it was queued").deadline = now + self.connect_timeout;
        self.opening.insert(client);
        self.look_up(client, reactor);
    }

    fn look_up(&mut self, client: u64, reactor: &mut Reactor) {
        let connection = self.connections.get_mut(&client).expect("it was queued");
        if let Some(addresses) = self.names.fresh(&connection.address) {
            return self.connect(client, addresses.into(), reactor);
        }
        connection.question = self.questions.get(&connection.address).copied();
        if connection.question.is_some() {
            return;
        }
        match self.resolver.lookup(&connection.address) {
            Ok(Lookup::Known(address)) => self.connect(client, [address].into(), reactor),
            Ok(Lookup::Asked { request }) => {
                connection.question = Some(request);
                self.questions.insert(connection.address.clone(), request);
            }
            Err(error) => self.give_up(client, Failure::from(error), reactor),
        }
    }

    /// Stops waiting for the resolver, and connects to the last known addresses. Fails with `reason` if no address is
    /// known.
    fn connect_or_fail(&mut self, client: u64, reason: String, reactor: &mut Reactor, now: Instant) {
        let Some(connection) = self.connections.get_mut(&client) else { return };
        connection.deadline = now + self.connect_timeout;
        match self.names.fall_back(&connection.address) {
            Some(addresses) => self.connect(client, addresses.into(), reactor),
            None => self.fail(client, Failure::Broken(reason), reactor, now),
        }
    }

    /// Starts connecting to the first address for which a socket can be opened.
    fn connect(&mut self, client: u64, mut addresses: VecDeque<SocketAddr>, reactor: &mut Reactor) {
        let connection = self.connections.get_mut(&client).expect("the caller has found it");
        connection.question = None;
        let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
        while let Some(address) = addresses.pop_front() {
            match open(address, reactor) {
                Ok(socket) => {
                    self.clients.insert(socket.token, client);
                    connection.others = addresses;
                    return connection.session.connect(socket);
                }
                Err(error) => failure = error,
            }
        }
        self.names.mark_stale(&connection.address);
        self.give_up(client, failure.into(), reactor);
    }

    /// Runs `step` on a connection's session, then updates `opening` and the deadline, and handles a failure.
    fn advance(
        &mut self,
        client: u64,
        reactor: &mut Reactor,
        step: impl FnOnce(&mut Session, &Credential, &mut Reactor) -> Result<(), Failure>,
    ) {
        let connection = self.connections.get_mut(&client).expect("the caller has found it");
        let Some(credential) = &self.credential else {
            return self.give_up(client, Failure::Broken("this node is no member".into()), reactor);
        };
        let awaited = connection.session.awaited();
        let done = step(&mut connection.session, credential, reactor);
        let now = Instant::now();
        if matches!(connection.session.step, Step::Reply | Step::Command) {
            let has_opened = self.opening.remove(&client);
            if is_for_leader(&client) {
                self.broken_handshakes = 0;
                self.max_opening = (self.max_opening + usize::from(has_opened)).min(MAX_FORWARDS_OPENING);
            }
        } else if self.opening.insert(client) {
            // An open connection repeats the handshake for another session or secret, so it needs a new deadline.
            (connection.deadline, connection.extensions) = (now + self.connect_timeout, 0);
        }
        if awaited.is_some() && connection.session.awaited() != awaited && is_for_leader(&client) {
            self.answered_at = Some(now);
        }
        if let Err(failure) = done {
            self.fail(client, failure, reactor, now);
        }
        self.open_next(reactor, now);
    }

    /// Tries the next address, if the command has not been sent and there is one.
    fn fail(&mut self, client: u64, failure: Failure, reactor: &mut Reactor, now: Instant) {
        let Some(connection) = self.connections.get_mut(&client) else { return };
        if !matches!(connection.session.step, Step::Reply | Step::Command) {
            let others = std::mem::take(&mut connection.others);
            let continues = connection.session.request.as_ref().is_some_and(|request| request.continues);
            let is_broken = matches!(failure, Failure::Broken(_));
            if !others.is_empty() && is_broken && !continues {
                connection.deadline = now + self.connect_timeout;
                if let Some(socket) = connection.session.disconnect() {
                    self.clients.remove(&socket.token);
                    socket.close(reactor);
                }
                return self.connect(client, others, reactor);
            }
            if let Failure::Broken(reason) = &failure {
                self.names.mark_stale(&connection.address);
                if !is_for_leader(&client) {
                    return self.give_up(client, failure, reactor);
                }
                self.broken_handshakes += 1;
                let is_unreachable =
                    connection.session.step == Step::Connection || connection.deadline <= now;
                if is_unreachable || self.broken_handshakes >= MAX_BROKEN_HANDSHAKES {
                    self.resting = Some((connection.address.clone(), now + REST, reason.clone()));
                }
            }
        }
        self.give_up(client, failure, reactor);
    }

    fn give_up(&mut self, client: u64, failure: Failure, reactor: &mut Reactor) {
        let Some(connection) = self.connections.get_mut(&client) else { return };
        // An idle connection ends without an event. A lost transaction is noticed with the next batch.
        let poison_report = connection.session.read_poison_report(reactor);
        for (number, outcome) in poison_report.into_iter().chain(connection.session.conclude(failure)) {
            reactor.events.push(event(client, number, outcome));
        }
        self.close(client, reactor);
    }

    pub fn abandon(&mut self, client: u64, reactor: &mut Reactor) {
        if self.connections.get(&client).is_some_and(|connection| !connection.session.lacks_receipts()) {
            self.give_up(client, Failure::Broken("a later term has begun".into()), reactor);
        }
    }

    pub fn resume(&mut self, client: u64, reactor: &mut Reactor) {
        if let Some(connection) = self.connections.get_mut(&client) {
            connection.session.resume(reactor);
        }
    }

    pub fn hang_up(&self, client: u64) {
        if let Some(connection) = self.connections.get(&client) {
            connection.session.hang_up();
        }
    }

    /// Closes a connection without an event.
    pub fn close(&mut self, client: u64, reactor: &mut Reactor) {
        let Some(mut connection) = self.connections.remove(&client) else { return };
        self.opening.remove(&client);
        self.queued.remove(&connection.number);
        if let Some(socket) = connection.session.disconnect() {
            self.clients.remove(&socket.token);
            socket.close(reactor);
        }
    }
}

fn is_for_leader(client: &u64) -> bool {
    !MEMBER_CONNECTIONS.contains(client)
}

fn event(client: u64, number: u64, outcome: BatchOutcome) -> Event {
    Event::Forwarded(Forwarded { client, number, outcome })
}

fn open(address: SocketAddr, reactor: &mut Reactor) -> io::Result<Socket> {
    let mut socket = Socket::new(TcpStream::connect(address)?, Class::Forward, reactor)?;
    if let Some(tls) = reactor.encryption.required() {
        socket.call_by(tls, address.ip())?;
    }
    Ok(socket)
}
