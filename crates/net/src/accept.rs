//! Accepted connections on the peer port: probes, and peers that send frames.

use crate::dialogue::{Dialogue, Fate, HandshakeStage};
use crate::handshake::{Caller, Incarnation, PeerIdentity};
use crate::limits::{
    ACCEPT_BUDGET, MAX_CALLERS_PER_ID, MAX_UNAUTHENTICATED_LINKS, MAX_UNAUTHENTICATED_PER_TURN,
    SIGN_OF_LIFE_BYTES,
};
use crate::listener::Listener;
use crate::reactor::{Class, Reactor, Readiness};
use crate::socket::{Filled, Socket};
use crate::{Event, Rejection};
use mio::Token;
use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::{Shutdown, SocketAddr};
use std::time::{Duration, Instant};

/// The pause between two attempts to listen on a port that a connection holds.
const HELD_RETRY_AFTER: Duration = Duration::from_millis(500);

/// Invariants: `unauthenticated` is the number of `links` that are not up; each link that is up is the
/// one that `peers` names for its caller. A clone thus never takes the link of the original.
pub(super) struct Acceptor {
    listeners: Vec<Listener>,
    /// Addresses that connections of this machine hold, and when to try them again.
    held: Vec<(SocketAddr, Instant)>,
    links: HashMap<Token, Link>,
    peers: HashMap<Caller, Heard>,
    unauthenticated: usize,
    /// Every peer is refused until this is set.
    identity: Option<PeerIdentity>,
    incarnation: Incarnation,
    pub connect_timeout: Duration,
    /// Peers whose authenticated link has ended and was not replaced.
    pub ended: Vec<u64>,
}

struct Heard {
    link: Option<Token>,
    last: Instant,
}

struct Link {
    socket: Socket,
    dialogue: Dialogue,
    /// Length of the unfinished frame when it last showed that its sender is alive.
    shown_bytes: usize,
}

impl Acceptor {
    /// `held` lists the addresses to listen on as soon as no connection holds their port.
    pub fn new(
        listeners: Vec<Listener>,
        held: Vec<SocketAddr>,
        incarnation: Incarnation,
        connect_timeout: Duration,
    ) -> Acceptor {
        let now = Instant::now();
        Acceptor {
            listeners,
            held: held.into_iter().map(|address| (address, now)).collect(),
            links: HashMap::new(),
            peers: HashMap::new(),
            unauthenticated: 0,
            identity: None,
            incarnation,
            connect_timeout,
            ended: Vec::new(),
        }
    }

    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    pub fn set_identity(&mut self, identity: PeerIdentity, reactor: &mut Reactor) {
        // Handshakes under another identity are not valid for this one.
        self.forget_identity(reactor);
        self.identity = Some(identity);
    }

    /// If a secret stops counting, closes the authenticated links, as any of them may have proven it. A member dials
    /// again at once. A handshake under way goes on, and is judged by the new secrets.
    pub fn change_secrets(&mut self, identity: PeerIdentity, reactor: &mut Reactor) {
        let is_dropped = |secret| !identity.accepted().any(|kept| kept == secret);
        if self.identity.iter().flat_map(PeerIdentity::accepted).any(is_dropped) {
            let tokens = self.peers.values_mut().filter_map(|heard| heard.link.take());
            tokens.filter_map(|token| self.links.remove(&token)).for_each(|link| link.socket.close(reactor));
        }
        self.identity = Some(identity);
    }

    /// Closes all links whose handshake has begun or succeeded.
    pub fn forget_identity(&mut self, reactor: &mut Reactor) {
        self.identity = None;
        for (_, link) in self.links.drain() {
            link.socket.close(reactor);
        }
        self.peers.clear();
        self.unauthenticated = 0;
    }

    /// Closes all connections, so that their replacements use the new settings.
    pub fn begin_anew(&mut self, reactor: &mut Reactor) {
        let identity = self.identity.take();
        self.forget_identity(reactor);
        self.identity = identity;
    }

    /// When node `id` was last heard: the given process of it, or else any.
    pub fn last_heard(&self, id: u64, incarnation: Option<Incarnation>) -> Option<Instant> {
        let is_meant =
            |caller: &Caller| caller.id == id && incarnation.is_none_or(|it| it == caller.incarnation);
        self.peers.iter().filter(|(caller, _)| is_meant(caller)).map(|(_, heard)| heard.last).max()
    }

    /// Tells `caller` why nobody listens to it, and ends its link.
    pub fn turn_away(
        &mut self,
        caller: Caller,
        refusal: (Rejection, &str),
        reactor: &mut Reactor,
        now: Instant,
    ) {
        let token = self.peers.get_mut(&caller).and_then(|heard| heard.link.take());
        if let Some(link) = token.and_then(|token| self.links.remove(&token)) {
            self.refuse(link, refusal, reactor, now);
        }
    }

    /// Takes the connections that wait on the listener with this token.
    pub fn accept(&mut self, token: Token, reactor: &mut Reactor, now: Instant) {
        let Some(listener) = self.listeners.iter_mut().find(|listener| listener.token == token) else {
            return;
        };
        for (stream, _) in listener.accept(ACCEPT_BUDGET, reactor, now) {
            if self.unauthenticated >= MAX_UNAUTHENTICATED_LINKS {
                reactor.rejections.count(Rejection::TooMany);
                self.close_oldest_unauthenticated(reactor);
            }
            let socket = Socket::new(stream, Class::Accepted, reactor);
            let socket = socket.and_then(|socket| socket.set_options(self.connect_timeout).map(|()| socket));
            match socket {
                Ok(mut socket) => {
                    if let Some(tls) = reactor.encryption.tls() {
                        socket.offer(tls);
                    }
                    let mut dialogue = Dialogue::new(now + self.connect_timeout, self.incarnation);
                    dialogue.tls_only = reactor.encryption.required().is_some();
                    self.unauthenticated += 1;
                    self.links.insert(socket.token, Link { socket, dialogue, shown_bytes: 0 });
                }
                // The connection is already gone or cannot be polled. The dialler will try again.
                Err(error) => log::debug!("accepted connection dropped: {error}"),
            }
        }
    }

    /// Makes room by closing the oldest unauthenticated link. A real peer authenticates within milliseconds.
    fn close_oldest_unauthenticated(&mut self, reactor: &mut Reactor) {
        let unproven = self.links.iter().filter(|(_, link)| link.up().is_none());
        let oldest = unproven.min_by_key(|(_, link)| link.dialogue.deadline()).map(|(token, _)| *token);
        if let Some(link) = oldest.and_then(|token| self.links.remove(&token)) {
            link.socket.close(reactor);
            self.unauthenticated -= 1;
        }
    }

    /// Serves one link. Returns the peer's id if it authenticated in this step.
    pub fn serve(&mut self, readiness: Readiness, reactor: &mut Reactor, now: Instant) -> Option<u64> {
        let link = self.links.get_mut(&readiness.token)?;
        link.socket.note(readiness);
        let was_up = link.up();
        if was_up.is_none() {
            if reactor.unauthenticated_served >= MAX_UNAUTHENTICATED_PER_TURN {
                reactor.remember(readiness.token);
                return None;
            }
            reactor.unauthenticated_served += 1;
            self.unauthenticated -= 1;
        }
        let mut link = self.links.remove(&readiness.token)?;
        let received_before = link.socket.received_bytes;
        let filled = link.socket.fill(reactor);
        let mut fate = link.work(self.identity.as_ref(), reactor);
        if link.socket.flush(reactor).is_err() {
            fate = Fate::Close;
        }
        if let (None, Err(error)) = (was_up, &filled)
            && error.kind() == ErrorKind::InvalidData
        {
            log::debug!("a connection to the peer port: {error}");
            reactor.rejections.count(Rejection::Tls);
        }
        if let (Fate::Keep, Ok(Filled::Closed) | Err(_)) = (&fate, filled) {
            fate = Fate::Close;
        }
        let is_up = link.up();
        if let Some(caller) = is_up.filter(|_| link.socket.received_bytes > received_before) {
            self.heard(caller, readiness.token, reactor, now);
            if link.shows_life() {
                reactor.events.push(Event::PeerSending { from: caller });
            }
        }
        self.decide(link, fate, reactor, now);
        is_up.filter(|_| was_up.is_none()).map(|caller| caller.id)
    }

    /// Tries again to listen where a connection held the port.
    fn listen_again(&mut self, reactor: &mut Reactor, now: Instant) {
        for (address, retry_at) in std::mem::take(&mut self.held) {
            if retry_at > now {
                self.held.push((address, retry_at));
                continue;
            }
            match Listener::bind(address, Class::PeerListener, reactor) {
                Ok(listener) => {
                    log::info!("listening for peers on {address}");
                    self.listeners.push(listener);
                }
                Err(_) => self.held.push((address, now + HELD_RETRY_AFTER)),
            }
        }
    }

    /// Closes the links whose deadline has passed and accepts again where accepting had failed.
    pub fn expire(&mut self, reactor: &mut Reactor, now: Instant) {
        self.listen_again(reactor, now);
        let due =
            self.listeners.iter().filter(|listener| listener.is_due(now)).map(|listener| listener.token);
        for token in due.collect::<Vec<_>>() {
            self.accept(token, reactor, now);
        }
        if self.unauthenticated == 0 {
            return;
        }
        let late = |link: &Link| link.dialogue.deadline().is_some_and(|deadline| deadline <= now);
        let late: Vec<Token> = self.links.iter().filter(|(_, link)| late(link)).map(|(&t, _)| t).collect();
        for token in late {
            let link = self.links.remove(&token).expect("listed above");
            self.unauthenticated -= 1;
            if !matches!(link.dialogue.stage, HandshakeStage::Refused { .. }) {
                reactor.rejections.count(Rejection::Timeout);
            }
            link.socket.close(reactor);
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        let held = self.held.iter().map(|(_, retry_at)| *retry_at);
        let retry = self.listeners.iter().filter_map(Listener::retry_at).chain(held).min();
        if self.unauthenticated == 0 {
            return retry;
        }
        self.links.values().filter_map(|link| link.dialogue.deadline()).chain(retry).min()
    }

    /// Notes a sign of life of `caller`, and closes the link that this one replaces.
    fn heard(&mut self, caller: Caller, token: Token, reactor: &mut Reactor, now: Instant) {
        if !self.peers.contains_key(&caller) {
            self.make_room(caller.id, reactor);
        }
        let heard = self.peers.entry(caller).or_insert(Heard { link: None, last: now });
        heard.last = now;
        let older = heard.link.replace(token).filter(|&older| older != token);
        if let Some(older) = older.and_then(|older| self.links.remove(&older)) {
            debug_assert_eq!(older.up(), Some(caller));
            older.socket.close(reactor);
        }
    }

    /// Forgets the process of node `id` that was silent for longest, if there are enough.
    fn make_room(&mut self, id: u64, reactor: &mut Reactor) {
        let callers = || self.peers.iter().filter(|(caller, _)| caller.id == id);
        let is_full = callers().count() >= MAX_CALLERS_PER_ID;
        let oldest = callers().min_by_key(|(_, heard)| heard.last).map(|(caller, _)| *caller);
        let token = oldest.filter(|_| is_full).and_then(|oldest| self.peers.remove(&oldest)?.link);
        if let Some(link) = token.and_then(|token| self.links.remove(&token)) {
            link.socket.close(reactor);
        }
    }

    fn decide(&mut self, link: Link, fate: Fate, reactor: &mut Reactor, now: Instant) {
        if !matches!(fate, Fate::Keep)
            && let Some((id, heard)) =
                link.up().and_then(|caller| Some((caller.id, self.peers.get_mut(&caller)?)))
        {
            heard.link = None;
            self.ended.push(id);
        }
        match fate {
            Fate::Keep => self.keep(link),
            Fate::Close => link.socket.close(reactor),
            Fate::Refuse(reason, text) => self.refuse(link, (reason, text), reactor, now),
        }
    }

    fn refuse(
        &mut self,
        mut link: Link,
        (reason, text): (Rejection, &str),
        reactor: &mut Reactor,
        now: Instant,
    ) {
        reactor.rejections.count(reason);
        link.socket.output.push_slice(format!("-ERR {text}\r\n").as_bytes());
        let told = link.socket.flush(reactor);
        if told.is_err() || link.socket.stream().shutdown(Shutdown::Write).is_err() {
            return link.socket.close(reactor);
        }
        link.dialogue.stage = HandshakeStage::Refused { deadline: now + self.connect_timeout, discarded: 0 };
        self.keep(link);
    }

    fn keep(&mut self, link: Link) {
        self.unauthenticated += usize::from(link.up().is_none());
        self.links.insert(link.socket.token, link);
    }
}

impl Link {
    fn up(&self) -> Option<Caller> {
        self.dialogue.up()
    }

    /// Whether the incomplete frame has grown enough since its last sign of life. The input holds only that frame.
    fn shows_life(&mut self) -> bool {
        let unfinished_bytes = self.socket.input.len();
        let has_grown = unfinished_bytes >= self.shown_bytes + SIGN_OF_LIFE_BYTES;
        if has_grown || unfinished_bytes < self.shown_bytes {
            self.shown_bytes = unfinished_bytes;
        }
        has_grown
    }

    /// Works through the input.
    fn work(&mut self, identity: Option<&PeerIdentity>, reactor: &mut Reactor) -> Fate {
        if self.dialogue.up().is_none() {
            self.dialogue.binding = self.socket.binding();
            self.dialogue.too_old.clone_from(&reactor.too_old);
            self.dialogue.farewells.clone_from(&reactor.farewells);
        }
        let Socket { input, output, .. } = &mut self.socket;
        self.dialogue.work(input, output, identity, &mut reactor.events)
    }
}
