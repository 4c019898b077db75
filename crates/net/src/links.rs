//! [`Links`], through which the raft thread uses all its sockets.

use crate::Rejection;
use crate::accept::Acceptor;
use crate::capture::Capture;
use crate::dial::Dialler;
use crate::dialogue::DUPLICATE_ID;
use crate::dialogue::NO_CLUSTER;
use crate::feed::Feed;
use crate::forwarding::{Forward, Forwarder};
use crate::handshake::{Caller, Incarnation, NO_INCARNATION, OLDEST_VERSION, TOO_OLD};
use crate::listener::Listener;
use crate::port_holder::has_listener;
use crate::reactor::{Class, Reactor, Readiness};
use crate::resolve::{Resolve, Resolver};
use crate::tls::{Encryption, Tls};
use crate::{CaptureBuffer, CaptureRequest, Event, LinkError, OutFrame, PeerIdentity, PeerStats, Rejections};
use bytes::Bytes;
use mio::{Events, Poll, Token, Waker};
use redisraft_model::tickets::Credential;
use redisraft_storage::halt::AtWork;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Kernel events taken per turn; more wait for the next.
const EVENTS_PER_TURN: usize = 256;
/// This token is free, as the reactor gives out none below the number of classes.
const WAKER: Token = Token(0);

/// How to listen and connect.
#[derive(Clone, Debug)]
pub struct LinkConfig {
    /// Addresses to listen on for peers. Port 0: any free one.
    pub peer_listen: Vec<SocketAddr>,
    /// The timeout for a connection with its handshake, and for unacknowledged data.
    pub connect_timeout: Duration,
    /// Resolves a peer's host name at each attempt to reach it, except the one right after a break.
    pub resolve: Resolve,
    /// The encryption of links with peers.
    pub encryption: Encryption,
    /// First pause between two tries to reach a peer; it doubles up to `MAX_RECONNECT_INTERVAL_MS`.
    pub reconnect_interval: Duration,
}

/// Listens for peers on all `addresses`. Also returns those whose port a connection still holds.
fn listen(
    addresses: Vec<SocketAddr>,
    reactor: &mut Reactor,
) -> Result<(Vec<Listener>, Vec<SocketAddr>), LinkError> {
    let (mut listeners, mut held) = (Vec::new(), Vec::new());
    for address in addresses {
        let port = address.port();
        match Listener::bind(address, Class::PeerListener, reactor) {
            Ok(listener) => listeners.push(listener),
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                return Err(LinkError::PeerListen { address, source: error });
            }
            Err(_) if has_listener(port) => return Err(LinkError::PeerAddressInUse { address }),
            Err(_) => {
                log::warn!(
                    "an outgoing connection of this machine holds the peer port {port}: no peer reaches this node before it has \
                     ended. Reserve the port (sysctl net.ipv4.ip_local_reserved_ports={port}), or set raft.peer-addr to one \
                     outside of net.ipv4.ip_local_port_range"
                );
                held.push(address);
            }
        }
    }
    Ok((listeners, held))
}

/// All sockets of the raft thread. See the module's documentation.
pub struct Links {
    poll: Poll,
    mio_events: Events,
    /// Reused from turn to turn.
    turn: Vec<Readiness>,
    waker: Arc<Waker>,
    reactor: Reactor,
    dialler: Dialler,
    acceptor: Acceptor,
    feed: Feed,
    capture: Capture,
    forwarder: Forwarder,
    /// The turn's time.
    now: Instant,
}

impl Links {
    /// Binds the peer listeners, and the feed listener on a free port of 127.0.0.1.
    pub fn new(config: LinkConfig) -> Result<Links, LinkError> {
        let poll = Poll::new().map_err(LinkError::Poll)?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER).map_err(LinkError::Poll)?);
        let mut reactor = Reactor::new(poll.registry().try_clone().map_err(LinkError::Poll)?);
        reactor.encryption = config.encryption;
        let (listeners, held) = listen(config.peer_listen, &mut reactor)?;
        let feed_address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let feed_listener = Listener::bind(feed_address, Class::FeedListener, &mut reactor);
        let mut jitter = [0; 8];
        getrandom::fill(&mut jitter).map_err(LinkError::Random)?;
        let incarnation = getrandom::u64().map_err(LinkError::Random)?.max(NO_INCARNATION + 1);
        let dialler = Dialler::new(
            incarnation,
            Resolver::new(config.resolve, waker.clone()),
            config.connect_timeout,
            config.reconnect_interval,
            u64::from_le_bytes(jitter),
        );
        Ok(Links {
            poll,
            mio_events: Events::with_capacity(EVENTS_PER_TURN),
            turn: Vec::new(),
            waker: waker.clone(),
            reactor,
            dialler,
            acceptor: Acceptor::new(listeners, held, incarnation, config.connect_timeout),
            feed: Feed::new(feed_listener.map_err(LinkError::FeedListen)?),
            capture: Capture::new(config.connect_timeout),
            forwarder: Forwarder::new(Resolver::new(config.resolve, waker.clone()), config.connect_timeout),
            now: Instant::now(),
        })
    }

    /// Sets the timeouts of future connection attempts.
    pub fn set_timeouts(&mut self, connect_timeout: Duration, reconnect_interval: Duration) {
        self.dialler.connect_timeout = connect_timeout;
        self.dialler.reconnect_interval = reconnect_interval;
        self.acceptor.connect_timeout = connect_timeout;
        self.capture.connect_timeout = connect_timeout;
        self.forwarder.connect_timeout = connect_timeout;
    }

    /// Sets the encryption of new links with peers. Existing links are replaced when TLS becomes required or stops
    /// being required.
    pub fn set_encryption(&mut self, encryption: Encryption) {
        let former = std::mem::replace(&mut self.reactor.encryption, encryption);
        if former.required().is_some() != self.reactor.encryption.required().is_some() {
            self.acceptor.begin_anew(&mut self.reactor);
            self.dialler.begin_anew(&mut self.reactor, self.now);
            self.forwarder.end_idle(&mut self.reactor);
        }
    }

    pub fn encryption(&self) -> &Encryption {
        &self.reactor.encryption
    }

    /// The TLS configuration for reaching other nodes' servers, if TLS is required.
    pub fn required_tls(&self) -> Option<Tls> {
        self.reactor.encryption.required().cloned()
    }

    /// Wakes `poll` from any thread.
    pub fn waker(&self) -> Arc<Waker> {
        self.waker.clone()
    }

    /// Port on 127.0.0.1 for `REPLICAOF`.
    pub fn feed_port(&self) -> u16 {
        self.feed.listener.address.port()
    }

    /// Where this node listens for peers, with the ports that port 0 became.
    pub fn peer_addresses(&self) -> Vec<SocketAddr> {
        self.acceptor.listeners().iter().map(|listener| listener.address).collect()
    }

    /// Sets this node's identity, and closes connections made under another one. Until then every peer is refused and
    /// none is dialled. Panics if the identity is malformed.
    pub fn set_identity(&mut self, identity: PeerIdentity) {
        assert!(identity.is_valid(), "invalid identity: {identity:?}");
        self.acceptor.set_identity(identity.clone(), &mut self.reactor);
        self.forwarder.set_identity(Some(identity.clone()), &mut self.reactor);
        self.dialler.set_identity(identity, &mut self.reactor, self.now);
    }

    /// Goes on as the same node with other secrets. Nobody stays connected to it by a secret that it has dropped.
    pub fn change_secrets(&mut self, identity: PeerIdentity) {
        self.acceptor.change_secrets(identity.clone(), &mut self.reactor);
        self.forwarder.change_credential(Credential::Secret(identity.clone()));
        self.dialler.change_secrets(identity);
    }

    /// Sets the credential of a gateway, which has no peers. Its connections stay.
    pub fn forward_as(&mut self, credential: Credential) {
        self.forwarder.change_credential(credential);
    }

    /// Whether a forwarded command or transaction depends on a proof of another secret than the one in use.
    pub fn forwards_under_former_secret(&self) -> bool {
        self.forwarder.depends_on_former_secret()
    }

    /// Drops this node's identity: every link with a peer is closed, every peer refused, and none is dialled.
    pub fn forget_identity(&mut self) {
        self.acceptor.forget_identity(&mut self.reactor);
        self.forwarder.set_identity(None, &mut self.reactor);
        self.dialler.forget_identity(&mut self.reactor, self.now);
    }

    /// Collects the events since the last turn. Waits until there is one, `timeout` has passed, or a deadline of the
    /// links is due. `now` is the caller's current time.
    pub fn poll(
        &mut self,
        now: Instant,
        timeout: Option<Duration>,
        events: &mut Vec<Event>,
    ) -> io::Result<()> {
        self.capture.resume(&mut self.reactor);
        let idle = self.reactor.ready.is_empty() && self.reactor.events.is_empty();
        let wait = if idle { self.wait(now, timeout) } else { Some(Duration::ZERO) };
        match self.poll.poll(&mut self.mio_events, wait) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => (),
        }
        let _work = AtWork::begin();
        self.now = Instant::now().max(now);
        self.reactor.unauthenticated_served = 0;
        self.reactor.forwarded_bytes = 0;
        let mut turn = std::mem::take(&mut self.turn);
        turn.extend(self.reactor.ready.drain(..).map(Readiness::leftover));
        let leftovers = turn.len();
        for readiness in self.mio_events.iter().map(Readiness::from) {
            // Served once per turn, or its budget would be twice that of others.
            match turn[..leftovers].iter_mut().find(|leftover| leftover.token == readiness.token) {
                Some(leftover) => *leftover = readiness,
                None => turn.push(readiness),
            }
        }
        for readiness in turn.drain(..) {
            self.serve(readiness);
        }
        self.turn = turn;
        self.expire();
        events.append(&mut self.reactor.events);
        Ok(())
    }

    /// The peers to keep links to: `(id, host:port)`. New ones and those with a new address are dialled, the
    /// missing are dropped without an event.
    pub fn set_peers(&mut self, peers: &[(u64, String)]) {
        self.dialler.set_peers(peers, &mut self.reactor, self.now);
    }

    /// Queues `frame` on the link dialled to `to`. Returns `false` if there is no link, its queue is full, or the frame
    /// is too long for a receiver.
    pub fn send(&mut self, to: u64, frame: OutFrame) -> bool {
        self.dialler.send(to, frame)
    }

    /// Writes what is queued on all links, as far as the kernel takes it; the rest goes in later turns.
    pub fn flush(&mut self) {
        self.dialler.flush(&mut self.reactor, self.now);
        self.feed.flush(&mut self.reactor);
        self.capture.flush(&mut self.reactor);
    }

    /// The protocol version spoken with this peer, or the oldest version if its link was never up.
    pub fn peer_version(&self, id: u64) -> u32 {
        self.dialler.version(id).max(OLDEST_VERSION)
    }

    /// Whether the peer has named the oldest version in a handshake.
    pub fn is_of_last_release(&self, id: u64) -> bool {
        self.dialler.version(id) == OLDEST_VERSION
    }

    /// The incarnation of this process.
    pub fn incarnation(&self) -> Incarnation {
        self.dialler.incarnation
    }

    /// The process that last answered at the address which `set_peers` names for `id`, if any has.
    pub fn incarnation_at(&self, id: u64) -> Option<Incarnation> {
        self.dialler.incarnation_at(id)
    }

    /// Whether the last attempt to reach `id` has met a process that belongs to no cluster.
    pub fn is_vacant(&self, id: u64) -> bool {
        self.dialler
            .stats(id)
            .and_then(|stats| stats.last_error)
            .is_some_and(|error| error.ends_with(NO_CLUSTER))
    }

    /// Ends the link from `caller`, whose links report `Event::TurnedAway` with `reason`, which is one line.
    pub fn turn_away(&mut self, caller: Caller, reason: &str) {
        let refusal = (Rejection::DuplicateId, &*format!("{DUPLICATE_ID}{reason}"));
        self.acceptor.turn_away(caller, refusal, &mut self.reactor, self.now);
    }

    /// Ends both links with `caller`, and refuses them from now on with [`TOO_OLD`]. Releases 0.4 and 0.5 speak the
    /// protocol of 0.6.0, so the handshake alone cannot refuse them.
    pub fn refuse_release(&mut self, caller: Caller) {
        self.reactor.too_old.retain(|known| known.id != caller.id);
        self.reactor.too_old.push(caller);
        self.acceptor.turn_away(caller, (Rejection::WrongVersion, TOO_OLD), &mut self.reactor, self.now);
        self.dialler.refuse_release(caller.id, &mut self.reactor, self.now);
    }

    /// From now on these removed nodes are told of their removal when they dial, and their links report
    /// `Event::Removed`.
    pub fn set_farewells(&mut self, farewells: crate::Farewells) {
        self.reactor.farewells = farewells.into();
    }

    /// The statistics of a peer, or `None` for an id that `set_peers` did not name.
    pub fn peer_stats(&self, id: u64) -> Option<PeerStats> {
        let last_heard = self.acceptor.last_heard(id, self.incarnation_at(id));
        self.dialler.stats(id).map(|stats| PeerStats { last_heard, ..stats })
    }

    /// Refused connections by reason.
    pub fn rejections(&self) -> &Rejections {
        &self.reactor.rejections
    }

    /// Starts a capture, replacing any running one. The buffer is kept if it ends at the requested offset, and is
    /// emptied otherwise.
    pub fn capture_start(&mut self, request: CaptureRequest) {
        self.capture.start(request, &mut self.reactor, self.now);
    }

    /// The captured bytes that are not yet consumed.
    pub fn capture_buffer(&mut self) -> &mut CaptureBuffer {
        &mut self.capture.buffer
    }

    /// Tells the local Redis that its stream up to `offset` was taken; to be repeated every second.
    pub fn capture_ack(&mut self, offset: u64) {
        self.capture.ack(offset);
    }

    /// Ends the capture and empties the buffer. No event.
    pub fn capture_stop(&mut self) {
        self.capture.stop(&mut self.reactor);
    }

    /// Asks the local Redis to go on waiting for the answer to `FeedPsync`.
    pub fn feed_wait(&mut self) {
        self.feed.ask_to_wait();
    }

    /// Answers `FeedPsync`: the local Redis goes on from the offset it named. False when none waits.
    pub fn feed_continue(&mut self, replid: &str) -> bool {
        self.feed.answer_continue(replid)
    }

    /// Answers `FeedPsync`: the local Redis loads the next `rdb_bytes` that are written, which are its dataset at
    /// `offset`. False when none waits.
    pub fn feed_full_resync(&mut self, replid: &str, offset: u64, rdb_bytes: u64) -> bool {
        self.feed.answer_full_resync(replid, offset, rdb_bytes)
    }

    /// Queues stream bytes behind everything queued before. False when no feed is streaming.
    pub fn feed_write(&mut self, bytes: Bytes) -> bool {
        self.feed.write(bytes, &mut self.reactor)
    }

    /// Bytes of the feed that the kernel has not accepted yet.
    pub fn feed_unsent(&self) -> usize {
        self.feed.unsent()
    }

    /// Closes the feed link. No event.
    pub fn feed_close(&mut self) {
        self.feed.close(&mut self.reactor);
    }

    /// Has another node's server execute a client's command; `Event::Forwarded` says what became of it.
    pub fn forward(&mut self, request: Forward) {
        self.forwarder.suggest(&request.address, |host| self.dialler.last_ip(request.node, host));
        self.forwarder.send(request, &mut self.reactor, self.now);
    }

    /// Sets the current term. A connection carries batches only in the term in which it was opened.
    pub fn forward_in_term(&mut self, term: u64) {
        self.forwarder.set_term(term);
    }

    /// The leader's server is at `address` now, or there is none: what was sent elsewhere is awaited for a while only.
    pub fn forward_to(&mut self, address: Option<&str>) {
        self.forwarder.lead(address, &mut self.reactor, self.now);
    }

    /// Says which nodes do not answer their peers. A former leader that does is awaited for longer.
    pub fn forward_failures(&mut self, has_failed: impl Fn(u64) -> bool) {
        self.forwarder.note_failures(has_failed, self.now);
    }

    /// Makes the leader answer a client's batch as far as it has executed it, and then end the connection.
    pub fn forward_hang_up(&self, client: u64) {
        self.forwarder.hang_up(client);
    }

    /// Reads further replies on a connection that has paused.
    pub fn forward_resume(&mut self, client: u64) {
        self.forwarder.resume(client, &mut self.reactor);
    }

    /// Ends the connection of a tagged batch, with an event.
    pub fn forward_abandon(&mut self, client: u64) {
        self.forwarder.abandon(client, &mut self.reactor);
    }

    /// Ends the connection that is there for a client, if there is one. No event.
    pub fn forward_end(&mut self, client: u64) {
        self.forwarder.close(client, &mut self.reactor);
    }

    fn wait(&self, now: Instant, timeout: Option<Duration>) -> Option<Duration> {
        let deadlines = [
            self.dialler.next_deadline(),
            self.acceptor.next_deadline(),
            self.capture.next_deadline(),
            self.forwarder.next_deadline(now),
            self.feed.listener.retry_at(),
        ];
        let own = deadlines.into_iter().flatten().min();
        let own = own.map(|deadline| deadline.saturating_duration_since(now));
        own.into_iter().chain(timeout).min()
    }

    fn serve(&mut self, readiness: Readiness) {
        let (reactor, now, token) = (&mut self.reactor, self.now, readiness.token);
        match Class::of(token) {
            Class::Waker => reactor.events.push(Event::Woken),
            Class::PeerListener => self.acceptor.accept(token, reactor, now),
            Class::FeedListener => self.feed.accept(reactor, now),
            Class::Dialled => self.dialler.serve(readiness, reactor, now),
            Class::Accepted => {
                if let Some(id) = self.acceptor.serve(readiness, reactor, now) {
                    self.dialler.nudge(id, reactor, now);
                }
                for id in self.acceptor.ended.drain(..) {
                    self.dialler.heard_the_last(id, reactor, now);
                }
            }
            Class::Feed => self.feed.serve(readiness, reactor),
            Class::Capture => self.capture.serve(readiness, reactor),
            Class::Forward => self.forwarder.serve(readiness, reactor),
        }
    }

    fn expire(&mut self) {
        let (reactor, now) = (&mut self.reactor, self.now);
        self.dialler.expire(reactor, now);
        self.acceptor.expire(reactor, now);
        self.capture.expire(reactor, now);
        self.forwarder.expire(reactor, now);
        if self.feed.listener.is_due(now) {
            self.feed.accept(reactor, now);
        }
    }
}
