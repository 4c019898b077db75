//! The outgoing link to one peer: connect, authenticate, send, and reconnect after a break.

use crate::dial_fault::{NAME_FAILED, NAME_TIMED_OUT, UNKNOWN_SECRET};
use crate::dialogue::{DUPLICATE_ID, NO_CLUSTER, TLS_ONLY};
use crate::handshake::{
    self, Caller, Incarnation, Nonce, OLDEST_VERSION, PeerIdentity, Side, TOO_OLD, Transcript,
};
use crate::limits::{MAX_QUICK_REDIALS, MAX_RECONNECT_INTERVAL_MS};
use crate::reactor::{Class, Reactor, Readiness};
use crate::resolve::{Lookup, Resolver};
use crate::send_queue::SendQueue;
use crate::socket::{Filled, Socket};
use crate::tls::Binding;
use crate::{Event, PeerStats};
use bytes::{Buf, BytesMut};
use mio::Token;
use mio::net::TcpStream;
use redisraft_consensus::random::split_mix;
use redisraft_resp::limits::MAX_UNAUTHENTICATED_FRAME_BYTES;
use redisraft_resp::{Reply, encode_command, parse_reply};
use redisraft_text::from_hex;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The longest error line of a peer that is kept.
const MAX_ERROR_BYTES: usize = 512;
const REMOVED: &str = "this node was removed";

/// The shared state that a peer needs for a step.
pub(super) struct DialContext<'a> {
    pub reactor: &'a mut Reactor,
    pub resolver: &'a mut Resolver,
    pub identity: &'a PeerIdentity,
    pub incarnation: Incarnation,
    pub connect_timeout: Duration,
    pub reconnect_interval: Duration,
    /// The state of the random generator.
    pub jitter: &'a mut u64,
    pub now: Instant,
}

pub(super) struct Peer {
    id: u64,
    pub address: String,
    state: State,
    /// The pending request to the resolver. There is never a second one, because the resolver may hang.
    question: Option<u64>,
    /// Where the last handshake succeeded: tried first, and at once after a break.
    pub last_good: Option<SocketAddr>,
    /// Pause before the next try but one.
    backoff: Duration,
    /// Tries without a pause since the link was last up for a while.
    quick_redials: u32,
    reachability: Reachability,
    /// The peer has demanded TLS, which this node does not require itself.
    wants_tls: bool,
    pub stats: PeerStats,
}

enum State {
    /// Never dialled yet.
    Idle,
    Waiting {
        until: Instant,
    },
    /// The answer of the resolver is awaited, and up to `until` nothing else is tried.
    Resolving {
        until: Instant,
    },
    Connecting {
        socket: Socket,
        address: SocketAddr,
        others: VecDeque<SocketAddr>,
        deadline: Instant,
    },
    Greeting {
        socket: Socket,
        address: SocketAddr,
        /// The addresses to try next if the peer does not answer at this one.
        others: VecDeque<SocketAddr>,
        step: HandshakeStep,
        deadline: Instant,
    },
    Up {
        socket: Socket,
        since: Instant,
    },
}

pub(super) enum HandshakeStep {
    /// The hello with this nonce is sent, and the acceptor's version and proof are awaited. An acceptor that names no
    /// version speaks the first.
    AwaitProof { nonce: Nonce, version: u32 },
    /// Our proof is sent; `+OK` is to come. The incarnation is the acceptor's.
    AwaitWelcome { version: u32, incarnation: Incarnation },
}

/// The state that was last reported to the caller.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reachability {
    Unknown,
    Up,
    /// Broken, and the redial under way.
    Broken,
    Unreachable,
}

/// Why a connection attempt ended.
enum DialFailure {
    /// No connection, or silence.
    Unreachable(String),
    /// The connection ended silently during the handshake. A dying process leaves such connections in its listener's
    /// backlog, so the next attempt tells more.
    Ended(String),
    /// An error line, or something that is not the protocol.
    Rejected(String),
}

impl Peer {
    pub fn new(id: u64, address: String, reconnect_interval: Duration) -> Peer {
        Peer {
            id,
            address,
            state: State::Idle,
            question: None,
            last_good: None,
            backoff: reconnect_interval,
            quick_redials: 0,
            reachability: Reachability::Unknown,
            wants_tls: false,
            stats: PeerStats::default(),
        }
    }

    /// The established link, if there is one.
    pub fn link(&mut self) -> Option<&mut Socket> {
        match &mut self.state {
            State::Up { socket, .. } => Some(socket),
            _ => None,
        }
    }

    /// Bytes queued and not yet accepted by the kernel.
    pub fn queued_bytes(&self) -> usize {
        match &self.state {
            State::Up { socket, .. } => socket.output.len(),
            _ => 0,
        }
    }

    pub fn is_up(&self) -> bool {
        matches!(self.state, State::Up { .. })
    }

    pub fn owns(&self, token: Token) -> bool {
        match &self.state {
            State::Connecting { socket, .. } | State::Greeting { socket, .. } | State::Up { socket, .. } => {
                socket.token == token
            }
            _ => false,
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        match self.state {
            State::Waiting { until } | State::Resolving { until } => Some(until),
            State::Connecting { deadline, .. } | State::Greeting { deadline, .. } => Some(deadline),
            State::Idle | State::Up { .. } => None,
        }
    }

    /// Starts a connection attempt, unless one is under way or the link is up.
    pub fn dial(&mut self, context: &mut DialContext) {
        if !matches!(self.state, State::Idle | State::Waiting { .. }) {
            return;
        }
        if self.question.is_some() {
            return self.dial_last_good(NAME_TIMED_OUT.into(), context);
        }
        match context.resolver.lookup(&self.address) {
            Ok(Lookup::Known(address)) => self.connect([address].into(), context),
            Ok(Lookup::Asked { request }) => {
                self.question = Some(request);
                self.state = State::Resolving { until: context.now + context.connect_timeout };
            }
            Err(error) => self.dial_last_good(error.to_string(), context),
        }
    }

    /// Replaces the connection, whatever its state.
    pub fn begin_anew(&mut self, context: &mut DialContext) {
        if self.is_up() {
            return self.broke(context);
        }
        self.drop_socket(context);
        self.dial(context);
    }

    /// Called when the peer has dialled us and so is reachable. Skips the backoff, and gives up an unanswered attempt,
    /// which may be aimed at the peer's old address.
    pub fn nudge(&mut self, context: &mut DialContext) {
        if let State::Connecting { deadline, .. } = self.state {
            let left = deadline.saturating_duration_since(context.now);
            if left + context.reconnect_interval <= context.connect_timeout {
                self.drop_socket(context);
            }
        }
        self.dial(context);
    }

    /// Called when everything that the peer sent has been read. Reports it down again if it is, because buffered frames
    /// of a dead process counted as signs of life.
    pub fn heard_the_last(&mut self, context: &mut DialContext) {
        if self.reachability == Reachability::Unreachable {
            context.reactor.events.push(Event::PeerDown { id: self.id, refused: true });
        }
    }

    /// Dials the last good address while the name does not resolve. The handshake refuses any other node there.
    fn dial_last_good(&mut self, reason: String, context: &mut DialContext) {
        match self.last_good {
            Some(address) => self.connect([address].into(), context),
            None => self.failed(DialFailure::Unreachable(reason), context),
        }
    }

    /// Takes the answer of the resolver when it is the one waited for.
    pub fn resolved(
        &mut self,
        request: u64,
        result: &io::Result<Vec<SocketAddr>>,
        context: &mut DialContext,
    ) {
        if self.question != Some(request) {
            return;
        }
        self.question = None;
        if let (State::Connecting { others, .. } | State::Greeting { others, .. }, Ok(addresses)) =
            (&mut self.state, result)
        {
            // The answer came late. Its addresses are tried next if the peer is not at its old one.
            return others.extend(addresses);
        }
        let is_awaited = match self.state {
            State::Resolving { .. } => true,
            State::Waiting { .. } => result.is_ok(),
            _ => false,
        };
        if !is_awaited {
            return;
        }
        match result {
            Ok(addresses) => {
                let mut addresses: VecDeque<SocketAddr> = addresses.iter().copied().collect();
                let good = addresses.iter().position(|&address| Some(address) == self.last_good);
                if let Some(position) = good {
                    addresses.swap(0, position);
                }
                self.connect(addresses, context);
            }
            Err(error) => self.dial_last_good(format!("{NAME_FAILED}{error}"), context),
        }
    }

    /// Acts on a deadline that has passed.
    pub fn expire(&mut self, context: &mut DialContext) {
        if self.deadline().is_none_or(|deadline| deadline > context.now) {
            return;
        }
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Connecting { socket, others, .. } | State::Greeting { socket, others, .. }
                if !others.is_empty() =>
            {
                socket.close(context.reactor);
                self.connect(others, context);
            }
            State::Connecting { socket, .. } | State::Greeting { socket, .. } => {
                socket.close(context.reactor);
                let seconds = context.connect_timeout.as_secs_f32();
                self.failed(DialFailure::Unreachable(format!("no answer within {seconds} s")), context);
            }
            _ => self.dial(context),
        }
    }

    /// Works on what the poll reported, or what the last turn left.
    pub fn serve(&mut self, readiness: Readiness, context: &mut DialContext) {
        match &mut self.state {
            State::Connecting { socket, .. } => {
                socket.note(readiness);
                if socket.is_writable() || readiness.hangup {
                    self.connected(context);
                }
            }
            State::Greeting { socket, .. } => {
                socket.note(readiness);
                self.greet(context);
            }
            State::Up { socket, .. } => {
                socket.note(readiness);
                let outcome = socket.fill(context.reactor);
                let flushed = socket.flush(context.reactor);
                match outcome {
                    Ok(Filled::Drained) if socket.input.is_empty() && flushed.is_ok() => (),
                    // An acceptor says something only when it refuses what we sent.
                    Ok(_) if !socket.input.is_empty() => self.refused_when_up(context),
                    _ => self.broke(context),
                }
            }
            State::Idle | State::Waiting { .. } | State::Resolving { .. } => (),
        }
    }

    /// Writes what is queued on the established link.
    pub fn flush(&mut self, context: &mut DialContext) {
        if let State::Up { socket, .. } = &mut self.state
            && socket.flush(context.reactor).is_err()
        {
            self.broke(context);
        }
    }

    /// Drops the connection, for good.
    pub fn close(self, reactor: &mut Reactor) {
        match self.state {
            State::Connecting { socket, .. } | State::Greeting { socket, .. } | State::Up { socket, .. } => {
                socket.close(reactor);
            }
            State::Idle | State::Waiting { .. } | State::Resolving { .. } => (),
        }
    }

    fn connect(&mut self, mut addresses: VecDeque<SocketAddr>, context: &mut DialContext) {
        let mut failure = format!("{} has no address", self.address);
        while let Some(address) = addresses.pop_front() {
            match open(address, context.reactor) {
                Ok(socket) => {
                    let deadline = context.now + context.connect_timeout;
                    self.state = State::Connecting { socket, address, others: addresses, deadline };
                    return;
                }
                Err(error) => failure = format!("{address}: {error}"),
            }
        }
        self.failed(DialFailure::Unreachable(failure), context);
    }

    /// The connection attempt has ended, one way or the other.
    fn connected(&mut self, context: &mut DialContext) {
        let State::Connecting { mut socket, address, others, deadline } =
            std::mem::replace(&mut self.state, State::Idle)
        else {
            unreachable!("called while connecting");
        };
        match socket.is_connected() {
            Ok(true) => {
                let greeting = handshake::fresh_nonce().and_then(|nonce| {
                    socket.set_options(context.connect_timeout)?;
                    let encryption = &context.reactor.encryption;
                    let tls = if self.wants_tls { encryption.tls() } else { encryption.required() };
                    if let Some(tls) = tls {
                        socket.call_by(tls, address.ip())?;
                    }
                    socket.output.push_slice(&handshake::hello(context.identity, self.id, &nonce));
                    socket.flush(context.reactor)?;
                    Ok(HandshakeStep::AwaitProof { nonce, version: 0 })
                });
                match greeting {
                    Ok(step) => self.state = State::Greeting { socket, address, others, step, deadline },
                    Err(error) => {
                        socket.close(context.reactor);
                        self.failed(DialFailure::Ended(format!("{address}: {error}")), context);
                    }
                }
            }
            Ok(false) => self.state = State::Connecting { socket, address, others, deadline },
            Err(error) => {
                socket.close(context.reactor);
                if others.is_empty() {
                    self.failed(DialFailure::Unreachable(format!("{address}: {error}")), context);
                } else {
                    self.connect(others, context);
                }
            }
        }
    }

    fn greet(&mut self, context: &mut DialContext) {
        let State::Greeting { socket, address, others, step, .. } = &mut self.state else {
            unreachable!("called while greeting");
        };
        let address = *address;
        let outcome = socket.fill(context.reactor);
        let binding = socket.binding();
        let progress = loop {
            let own = (context.identity, context.incarnation);
            match answer(&mut socket.input, &mut socket.output, step, (self.id, own, binding)) {
                Ok(HandshakeAnswer::Incomplete) => break Ok(false),
                Ok(HandshakeAnswer::Next(next)) => *step = next,
                Ok(HandshakeAnswer::Farewell) => {
                    context.reactor.events.push(Event::Removed { by: self.id });
                    break Err(DialFailure::Rejected(format!("{address}: {REMOVED}")));
                }
                Ok(HandshakeAnswer::Welcome { incarnation, .. })
                    if context.reactor.too_old.contains(&Caller { id: self.id, incarnation }) =>
                {
                    break Err(DialFailure::Rejected(format!("{address}: {TOO_OLD}")));
                }
                Ok(HandshakeAnswer::Welcome { version, incarnation }) => {
                    (self.stats.version, self.stats.incarnation) = (version, Some(incarnation));
                    break Ok(true);
                }
                Err(reason) => break Err(DialFailure::Rejected(format!("{address}: {reason}"))),
            }
        };
        let flushed = socket.flush(context.reactor);
        let progress = match (progress, outcome, flushed) {
            (Ok(_), Ok(Filled::Closed), _) => Err(DialFailure::Ended(format!("{address}: closed"))),
            (Ok(_), Err(error), _) if error.kind() == io::ErrorKind::InvalidData => {
                Err(DialFailure::Rejected(format!("{address}: {error}")))
            }
            (Ok(_), Err(error), _) | (Ok(_), _, Err(error)) => {
                Err(DialFailure::Ended(format!("{address}: {error}")))
            }
            (progress, ..) => progress,
        };
        match progress {
            Ok(false) => (),
            Ok(true) => self.went_up(context),
            Err(failure) => {
                let mut others = std::mem::take(others);
                // A peer that demands TLS is redialled with it at once. If TLS fails, the next attempt goes without it.
                let asks = matches!(&failure, DialFailure::Rejected(reason) if reason.contains(TLS_ONLY));
                self.wants_tls = asks && !self.wants_tls && context.reactor.encryption.tls().is_some();
                if self.wants_tls {
                    others.push_front(address);
                }
                self.drop_socket(context);
                match others.is_empty() {
                    true => self.failed(failure, context),
                    false => self.connect(others, context),
                }
            }
        }
    }

    fn went_up(&mut self, context: &mut DialContext) {
        let State::Greeting { socket, address, .. } = std::mem::replace(&mut self.state, State::Idle) else {
            unreachable!("called while greeting");
        };
        self.state = State::Up { socket, since: context.now };
        self.last_good = Some(address);
        self.backoff = context.reconnect_interval;
        self.reachability = Reachability::Up;
        self.stats.connects_ok += 1;
        self.stats.last_error = None;
        context.reactor.events.push(Event::PeerUp { id: self.id });
    }

    /// Handles the loss of the established link. An immediate redial shows whether the peer's process is gone too.
    fn broke(&mut self, context: &mut DialContext) {
        let State::Up { since, .. } = self.state else { unreachable!("called while up") };
        self.drop_socket(context);
        self.reachability = Reachability::Broken;
        if context.now.saturating_duration_since(since) >= context.reconnect_interval {
            self.quick_redials = 0;
        }
        // Without the limit two processes with the same id would take the link from each other for ever.
        match self.last_good {
            Some(address) if self.quick_redials < MAX_QUICK_REDIALS => {
                self.quick_redials += 1;
                self.connect([address].into(), context);
            }
            _ => self.pause(context),
        }
        if self.reachability == Reachability::Broken {
            context.reactor.events.push(Event::PeerDown { id: self.id, refused: false });
        }
    }

    /// Ends the link to a process whose release is too old.
    pub fn refuse_release(&mut self, context: &mut DialContext) {
        if self.is_up() {
            self.drop_socket(context);
            self.failed(DialFailure::Rejected(TOO_OLD.into()), context);
        }
    }

    /// Handles an error line on an established link. The peer is alive, so an immediate redial would not help.
    fn refused_when_up(&mut self, context: &mut DialContext) {
        if let State::Up { socket, .. } = &self.state {
            let line = socket.input[..].split(|&byte| byte == b'\r').next().unwrap_or_default();
            let line = String::from_utf8_lossy(&line[..line.len().min(MAX_ERROR_BYTES)]).into_owned();
            if let Some((_, reason)) = line.split_once(DUPLICATE_ID) {
                let reason = reason.replace(char::is_control, " ");
                context.reactor.events.push(Event::TurnedAway { by: self.id, reason });
            }
            self.stats.last_error = Some(line);
        }
        self.stats.rejected += 1;
        self.drop_socket(context);
        self.reachability = Reachability::Broken;
        self.pause(context);
        context.reactor.events.push(Event::PeerDown { id: self.id, refused: false });
    }

    /// Schedules the next attempt after a failure: after a pause, or at once if that may tell more.
    fn failed(&mut self, failure: DialFailure, context: &mut DialContext) {
        self.stats.connect_errors += 1;
        let reason = match failure {
            DialFailure::Ended(reason) => {
                if let (Some(address), true) = (self.last_good, self.quick_redials < MAX_QUICK_REDIALS) {
                    self.quick_redials += 1;
                    self.stats.last_error = Some(reason);
                    return self.connect([address].into(), context);
                }
                reason
            }
            DialFailure::Rejected(reason) => {
                self.stats.rejected += 1;
                reason
            }
            DialFailure::Unreachable(reason) => reason,
        };
        if self.reachability != Reachability::Unreachable {
            let told = reason.strip_prefix(&format!("{}: ", self.address)).unwrap_or(&reason);
            // A joining node is dialled before it has created its log. A node that has moved dials its old address.
            let is_expected = told.contains(NO_CLUSTER) || self.id == context.identity.node_id;
            let level = if is_expected { log::Level::Debug } else { log::Level::Info };
            log::log!(level, "cannot reach node {} at {}: {told}", self.id, self.address);
            self.reachability = Reachability::Unreachable;
            context.reactor.events.push(Event::PeerDown { id: self.id, refused: true });
        }
        self.stats.last_error = Some(reason);
        self.pause(context);
    }

    /// Waits for the backoff, give or take a fifth, so that nodes do not retry in step.
    fn pause(&mut self, context: &mut DialContext) {
        let thousandths = 800 + (split_mix(context.jitter) % 401) as u32;
        self.state = State::Waiting { until: context.now + self.backoff * thousandths / 1000 };
        let cap = Duration::from_millis(MAX_RECONNECT_INTERVAL_MS).max(context.reconnect_interval);
        self.backoff = (self.backoff * 2).min(cap);
    }

    fn drop_socket(&mut self, context: &mut DialContext) {
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Connecting { socket, .. } | State::Greeting { socket, .. } | State::Up { socket, .. } => {
                socket.close(context.reactor);
            }
            State::Idle | State::Waiting { .. } | State::Resolving { .. } => (),
        }
    }
}

pub(super) enum HandshakeAnswer {
    Incomplete,
    Next(HandshakeStep),
    /// The acceptor has proven that this node was removed.
    Farewell,
    Welcome {
        version: u32,
        incarnation: Incarnation,
    },
}

/// Takes one reply of the handshake with `target` from the input; an error is the reason to give up.
pub(super) fn answer(
    input: &mut BytesMut,
    output: &mut SendQueue,
    step: &HandshakeStep,
    (target, (identity, own_incarnation), binding): (u64, (&PeerIdentity, Incarnation), Option<Binding>),
) -> Result<HandshakeAnswer, String> {
    if input.len() > MAX_UNAUTHENTICATED_FRAME_BYTES {
        return Err("an answer too long".into());
    }
    let Some((reply, length)) = parse_reply(input).map_err(|error| error.to_string())? else {
        return Ok(HandshakeAnswer::Incomplete);
    };
    input.advance(length);
    match (step, reply) {
        (_, Reply::Error(text)) => Err(text),
        (HandshakeStep::AwaitProof { nonce, .. }, Reply::Status(text)) if text.starts_with("PONG") => {
            let highest = text.strip_prefix("PONG ").map_or(Some(0), |version| version.parse().ok());
            let version = handshake::common_version(highest.ok_or("an invalid protocol version")?);
            if version < OLDEST_VERSION {
                return Err(TOO_OLD.into());
            }
            Ok(HandshakeAnswer::Next(HandshakeStep::AwaitProof { nonce: *nonce, version }))
        }
        (HandshakeStep::AwaitProof { nonce: dialler_nonce, version }, Reply::Array(parts))
            if *version >= OLDEST_VERSION =>
        {
            let words = parts.iter().map(|part| if let Reply::Bulk(word) = part { Some(word) } else { None });
            let words: Vec<_> = words.collect::<Option<_>>().unwrap_or_default();
            let [nonce, proof, incarnation, farewells @ ..] = &words[..] else {
                return Err("an unexpected answer to the hello".into());
            };
            let incarnation =
                handshake::incarnation_in(incarnation).ok_or("an unexpected answer to the hello")?;
            let acceptor_nonce = from_hex(nonce).ok_or("an invalid nonce")?;
            let transcript = Transcript {
                version: *version,
                dialler_nonce: *dialler_nonce,
                acceptor_nonce,
                dialler_id: identity.node_id,
                acceptor_id: target,
                dialler_incarnation: own_incarnation,
                acceptor_incarnation: incarnation,
                binding,
            };
            if farewells.iter().any(|farewell| transcript.verify(identity, Side::Farewell, farewell)) {
                return Ok(HandshakeAnswer::Farewell);
            }
            if !transcript.verify(identity, Side::Accept, proof) {
                return Err(UNKNOWN_SECRET.into());
            }
            let credentials = transcript.credentials(identity, Side::Dial);
            let words: Vec<&[u8]> =
                [handshake::AUTH].into_iter().chain(credentials.iter().map(String::as_bytes)).collect();
            let mut message = Vec::new();
            encode_command(&mut message, &words);
            output.push_slice(&message);
            // The acceptor knows the secret.
            Ok(HandshakeAnswer::Next(HandshakeStep::AwaitWelcome { version: *version, incarnation }))
        }
        (&HandshakeStep::AwaitWelcome { version, incarnation }, Reply::Status(text))
            if text == "OK" && input.is_empty() =>
        {
            Ok(HandshakeAnswer::Welcome { version, incarnation })
        }
        _ => Err("an unexpected answer in the handshake".into()),
    }
}

/// Starts to connect. An error that is known at once, as a refusal on loopback, is returned at once.
fn open(address: SocketAddr, reactor: &mut Reactor) -> io::Result<Socket> {
    let stream = TcpStream::connect(address)?;
    match stream.take_error()? {
        Some(error) => Err(error),
        None => Socket::new(stream, Class::Dialled, reactor),
    }
}
