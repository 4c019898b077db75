//! The protocol of an accepted connection, separate from its socket: probes, the handshake, then frames.

use crate::frame::FrameParser;
use crate::handshake::{
    self, Caller, Farewells, HELLO_FORM, Incarnation, NO_INCARNATION, OLDEST_VERSION, PROTOCOL_VERSION,
    PeerIdentity, Side, TOO_OLD, Transcript,
};
use crate::limits::{MAX_DRAIN_BYTES, MAX_UNAUTHENTICATED_BYTES, MAX_UNAUTHENTICATED_QUEUE_BYTES};
use crate::send_queue::SendQueue;
use crate::tls::Binding;
use crate::{Event, Rejection};
use bytes::{Bytes, BytesMut};
use redisraft_resp::{CommandParser, Limits, encode_command};
use redisraft_text::{from_hex, hex, number};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

/// The start of the error for a handshake without TLS where TLS is required. The dialler matches on it.
pub(super) const TLS_ONLY: &str = "ERR TLS only";
/// The answer to a node that dials this one before it has a log, as happens while it joins.
pub(super) const NO_CLUSTER: &str = "no cluster: this node is not a member of one yet";
/// The start of the error for a process that is turned away. The dialler matches on it.
pub(super) const DUPLICATE_ID: &str = "duplicate id: ";
pub(super) const WRONG_CLUSTER: &str = "wrong cluster: this node is a member of another one";
pub(super) const WRONG_TARGET: &str = "wrong target: this is another node of the cluster";
const TOO_LONG: &str = "protocol error: too long before authentication";

pub(super) struct Dialogue {
    pub stage: HandshakeStage,
    /// Ties the proofs to the TLS session, if there is one.
    pub binding: Option<Binding>,
    /// Whether a connection without TLS may only `PING`.
    pub tls_only: bool,
    /// See [`Links::refuse_release`](crate::Links::refuse_release).
    pub too_old: Vec<Caller>,
    pub farewells: Arc<Farewells>,
    /// The protocol version: 0 until the other side has named its own.
    version: u32,
    own_incarnation: Incarnation,
    /// The parser for commands before authentication, and their length so far.
    greetings: CommandParser,
    greeted_bytes: usize,
    frames: FrameParser,
}

pub(super) enum HandshakeStage {
    AwaitHello {
        deadline: Instant,
    },
    AwaitProof {
        transcript: Transcript,
        deadline: Instant,
    },
    Up {
        caller: Caller,
    },
    /// Refused: the error is on its way, late input is discarded until the other side closes.
    Refused {
        deadline: Instant,
        discarded: usize,
    },
}

/// The action to take on a link after a step.
pub(super) enum Fate {
    Keep,
    Close,
    /// Send the reason, count it, and close.
    Refuse(Rejection, &'static str),
}

impl Dialogue {
    /// The hello must have come by `deadline`, and the proof too.
    pub fn new(deadline: Instant, own_incarnation: Incarnation) -> Dialogue {
        let (greetings, frames) = (CommandParser::default(), FrameParser::default());
        let stage = HandshakeStage::AwaitHello { deadline };
        Dialogue {
            stage,
            binding: None,
            tls_only: false,
            too_old: Vec::new(),
            farewells: Arc::default(),
            version: 0,
            own_incarnation,
            greetings,
            greeted_bytes: 0,
            frames,
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        match self.stage {
            HandshakeStage::AwaitHello { deadline }
            | HandshakeStage::AwaitProof { deadline, .. }
            | HandshakeStage::Refused { deadline, .. } => Some(deadline),
            HandshakeStage::Up { .. } => None,
        }
    }

    /// The peer, once it is authenticated.
    pub fn up(&self) -> Option<Caller> {
        match self.stage {
            HandshakeStage::Up { caller } => Some(caller),
            _ => None,
        }
    }

    /// Works through the input.
    pub fn work(
        &mut self,
        input: &mut BytesMut,
        output: &mut SendQueue,
        identity: Option<&PeerIdentity>,
        events: &mut Vec<Event>,
    ) -> Fate {
        loop {
            let fate = match &mut self.stage {
                HandshakeStage::Refused { discarded, .. } => {
                    *discarded += input.len();
                    input.clear();
                    return if *discarded > MAX_DRAIN_BYTES { Fate::Close } else { Fate::Keep };
                }
                HandshakeStage::Up { caller } => match self.frames.next(input) {
                    Ok(Some(frame)) => {
                        events.push(Event::Peer { from: *caller, frame });
                        Fate::Keep
                    }
                    Ok(None) => return Fate::Keep,
                    Err(reason) => Fate::Refuse(Rejection::Protocol, reason),
                },
                _ => match self.next_greeting(input) {
                    Ok(Some(command)) => self.greet(&command, output, identity),
                    Ok(None) => return Fate::Keep,
                    Err(reason) => Fate::Refuse(Rejection::Protocol, reason),
                },
            };
            if !matches!(fate, Fate::Keep) {
                return fate;
            }
        }
    }

    /// Takes the first command out of the input; its arguments are those of the parser.
    fn next_greeting(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, &'static str> {
        let limits = &Limits::UNAUTHENTICATED;
        match self.greetings.parse(input, limits) {
            Ok(Some(length)) => {
                self.greeted_bytes += length;
                match self.greeted_bytes > MAX_UNAUTHENTICATED_BYTES {
                    true => Err(TOO_LONG),
                    false => Ok(Some(input.split_to(length).freeze())),
                }
            }
            Ok(None) if input.len() > limits.max_frame_bytes => Err(TOO_LONG),
            Ok(None) => Ok(None),
            Err(error) => {
                log::debug!("peer port: {error}");
                Err("protocol error")
            }
        }
    }

    /// Handles one command of an unauthenticated connection.
    fn greet(&mut self, command: &Bytes, output: &mut SendQueue, identity: Option<&PeerIdentity>) -> Fate {
        let args: Vec<&[u8]> =
            self.greetings.args().iter().map(|range: &Range<usize>| &command[range.clone()]).collect();
        let Some((&name, args)) = args.split_first() else { return Fate::Keep };
        if name.eq_ignore_ascii_case(b"PING") {
            if output.len() > MAX_UNAUTHENTICATED_QUEUE_BYTES {
                return Fate::Close;
            }
            let highest = match args {
                [version] => number::<u64>(version).and_then(|version| u32::try_from(version).ok()),
                _ => None,
            };
            match highest {
                Some(version) => {
                    self.version = handshake::common_version(version);
                    output.push_slice(format!("+PONG {PROTOCOL_VERSION}\r\n").as_bytes());
                }
                None => output.push_slice(b"+PONG\r\n"),
            }
            return Fate::Keep;
        }
        let outcome = match (&self.stage, identity) {
            (HandshakeStage::AwaitHello { .. }, _)
                if name == handshake::HELLO && self.tls_only && self.binding.is_none() =>
            {
                Err((Rejection::NotEncrypted, "TLS only: this node has raft.tls-enabled yes"))
            }
            (HandshakeStage::AwaitHello { deadline }, identity) if name == handshake::HELLO => hello(
                args,
                identity,
                (self.version, self.own_incarnation, self.binding),
                &self.farewells,
                *deadline,
            ),
            (HandshakeStage::AwaitProof { transcript, .. }, Some(identity)) if name == handshake::AUTH => {
                proof(args, identity, transcript, &self.too_old)
            }
            _ => Err((Rejection::Protocol, "unknown command: this is the peer port, which answers PING")),
        };
        match outcome {
            Ok((stage, answer)) => {
                self.stage = stage;
                output.push_slice(&answer);
                Fate::Keep
            }
            Err((reason, text)) => Fate::Refuse(reason, text),
        }
    }
}

type Greeted = Result<(HandshakeStage, Vec<u8>), (Rejection, &'static str)>;

/// `HELLO-RAFT <version> <cluster> <own id> <target id> <nonce>`.
fn hello(
    args: &[&[u8]],
    identity: Option<&PeerIdentity>,
    (version, acceptor_incarnation, binding): (u32, Incarnation, Option<Binding>),
    farewells: &Farewells,
    deadline: Instant,
) -> Greeted {
    // Checked before the number of arguments: another version may have another number.
    if args.first().is_some_and(|&version| version != HELLO_FORM.as_bytes()) {
        return Err((
            Rejection::WrongVersion,
            "wrong protocol version: this node knows only the hello of form 1",
        ));
    }
    let [_, cluster, id, target, nonce] = args else {
        return Err((Rejection::Protocol, "wrong number of arguments"));
    };
    let (Some(id), Some(target), Some(dialler_nonce)) =
        (number::<u64>(id), number::<u64>(target), from_hex(nonce))
    else {
        return Err((Rejection::Protocol, "invalid id or nonce"));
    };
    let Some(identity) = identity else {
        return Err((Rejection::NoCluster, NO_CLUSTER));
    };
    if *cluster != identity.cluster_id.as_bytes() {
        return Err((Rejection::WrongCluster, WRONG_CLUSTER));
    }
    if target != identity.node_id {
        return Err((Rejection::WrongTarget, WRONG_TARGET));
    }
    // The node's own id is allowed: a process at a new address asks under that id who is at the old one.
    if id == 0 {
        return Err((Rejection::WrongId, "wrong node id: it is 0"));
    }
    if version < OLDEST_VERSION {
        return Err((Rejection::WrongVersion, TOO_OLD));
    }
    let Ok(acceptor_nonce) = handshake::fresh_nonce() else {
        return Err((Rejection::Authentication, "no random numbers for the handshake"));
    };
    let transcript = Transcript {
        version,
        dialler_nonce,
        acceptor_nonce,
        dialler_id: id,
        acceptor_id: target,
        dialler_incarnation: NO_INCARNATION,
        acceptor_incarnation,
        binding,
    };
    let (nonce, credentials) = (hex(&acceptor_nonce), transcript.credentials(identity, Side::Accept));
    let farewells = transcript.farewells(identity, farewells);
    let words: Vec<&[u8]> =
        [&nonce].into_iter().chain(&credentials).chain(&farewells).map(String::as_bytes).collect();
    let mut answer = Vec::new();
    encode_command(&mut answer, &words);
    Ok((HandshakeStage::AwaitProof { transcript, deadline }, answer))
}

/// `AUTH-RAFT <proof> <incarnation>`.
fn proof(args: &[&[u8]], identity: &PeerIdentity, transcript: &Transcript, too_old: &[Caller]) -> Greeted {
    let [proof, incarnation] = args else { return Err((Rejection::Protocol, "wrong number of arguments")) };
    let Some(incarnation) = handshake::incarnation_in(incarnation) else {
        return Err((Rejection::Protocol, "an invalid incarnation"));
    };
    let transcript = Transcript { dialler_incarnation: incarnation, ..*transcript };
    if !transcript.verify(identity, Side::Dial, proof) {
        return Err((Rejection::Authentication, "authentication failed: not the cluster's secret"));
    }
    let caller = Caller { id: transcript.dialler_id, incarnation };
    if too_old.contains(&caller) {
        return Err((Rejection::WrongVersion, TOO_OLD));
    }
    Ok((HandshakeStage::Up { caller }, b"+OK\r\n".to_vec()))
}
