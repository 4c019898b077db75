//! Entry points for the targets of `fuzz/`: the protocol of each link, without its socket.

use crate::dialogue::{Dialogue, Fate, HandshakeStage};
use crate::handshake::{Caller, Incarnation, fresh_nonce, hello};
use crate::peer::{HandshakeAnswer, HandshakeStep, answer};
use crate::send_queue::SendQueue;
use crate::{CaptureRequest, Event, Frame, OutFrame, PeerIdentity, capture, feed, frame};
use bytes::{Bytes, BytesMut};
use std::ops::Range;
use std::time::Instant;

pub use crate::tls::trust;

/// The incarnation of both sides.
const INCARNATION: Incarnation = 7;

/// Input, output and events of a link.
#[derive(Default)]
struct Ends {
    input: BytesMut,
    output: SendQueue,
    events: Vec<Event>,
}

impl Ends {
    fn sent(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.output.write_to(&mut bytes, usize::MAX).expect("a vector takes all");
        bytes
    }
}

/// A connection that this node has accepted.
pub struct Accepted {
    dialogue: Dialogue,
    identity: Option<PeerIdentity>,
    ends: Ends,
}

impl Accepted {
    pub fn new(identity: Option<PeerIdentity>) -> Accepted {
        Accepted { dialogue: Dialogue::new(Instant::now(), INCARNATION), identity, ends: Ends::default() }
    }

    /// A connection that is already authenticated as node `id`.
    pub fn proven(identity: PeerIdentity, id: u64) -> Accepted {
        let mut accepted = Accepted::new(Some(identity));
        accepted.dialogue.stage = HandshakeStage::Up { caller: Caller { id, incarnation: INCARNATION } };
        accepted
    }

    /// Processes bytes and returns the answer, or the reason for closing the connection.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<Vec<u8>, &'static str> {
        let Ends { input, output, events } = &mut self.ends;
        input.extend_from_slice(bytes);
        match self.dialogue.work(input, output, self.identity.as_ref(), events) {
            Fate::Keep => Ok(self.ends.sent()),
            Fate::Close => Err("closed"),
            Fate::Refuse(_, reason) => Err(reason),
        }
    }

    pub fn up(&self) -> Option<u64> {
        self.dialogue.up().map(|caller| caller.id)
    }

    /// Bytes that are kept because the rest of a command is missing.
    pub fn kept_bytes(&self) -> usize {
        self.ends.input.len()
    }

    pub fn events(&self) -> &[Event] {
        &self.ends.events
    }
}

/// A connection that this node has dialled.
pub struct Dialled {
    identity: PeerIdentity,
    target: u64,
    step: Option<HandshakeStep>,
    ends: Ends,
}

impl Dialled {
    /// Returns the link and the first bytes that it sends.
    pub fn new(identity: PeerIdentity, target: u64) -> (Dialled, Vec<u8>) {
        let nonce = fresh_nonce().expect("random numbers");
        let hello = hello(&identity, target, &nonce);
        (
            Dialled {
                identity,
                target,
                step: Some(HandshakeStep::AwaitProof { nonce, version: 0 }),
                ends: Ends::default(),
            },
            hello,
        )
    }

    /// Processes bytes and returns the answer, or the reason for closing the connection.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let Ends { input, output, .. } = &mut self.ends;
        input.extend_from_slice(bytes);
        while let Some(step) = &self.step {
            match answer(input, output, step, (self.target, (&self.identity, INCARNATION), None))? {
                HandshakeAnswer::Incomplete => break,
                HandshakeAnswer::Next(step) => self.step = Some(step),
                HandshakeAnswer::Farewell => return Err("removed".into()),
                HandshakeAnswer::Welcome { .. } => self.step = None,
            }
        }
        Ok(self.ends.sent())
    }

    pub fn is_up(&self) -> bool {
        self.step.is_none()
    }

    /// The acceptor has proven that it knows the secret.
    pub fn is_proven(&self) -> bool {
        !matches!(self.step, Some(HandshakeStep::AwaitProof { .. }))
    }
}

/// The link on which the local server follows.
#[derive(Default)]
pub struct Feed {
    dialogue: feed::FeedDialogue,
    ends: Ends,
}

impl Feed {
    /// Processes bytes and returns the answer, or the reason for closing the connection.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let Ends { input, output, events } = &mut self.ends;
        input.extend_from_slice(bytes);
        match self.dialogue.work(input, output, events) {
            Ok(()) => Ok(self.ends.sent()),
            Err(feed::FeedError(reason)) => Err(reason),
        }
    }

    pub fn kept_bytes(&self) -> usize {
        self.ends.input.len()
    }

    pub fn events(&self) -> &[Event] {
        &self.ends.events
    }
}

/// The link on which this node follows the local server, up to the stream.
pub struct Capture {
    greeting: capture::Greeting,
    ends: Ends,
}

impl Capture {
    pub fn new(request: CaptureRequest) -> Capture {
        let (mut greeting, mut ends) = (capture::Greeting::new(request), Ends::default());
        greeting.begin(&mut ends.output);
        Capture { greeting, ends }
    }

    /// Processes bytes and returns the answer, or the reason for closing the connection.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let Ends { input, output, events } = &mut self.ends;
        input.extend_from_slice(bytes);
        match self.greeting.work(input, output, events) {
            Ok(()) => Ok(self.ends.sent()),
            Err(capture::CaptureError { reason, .. }) => Err(reason),
        }
    }

    pub fn is_up(&self) -> bool {
        self.greeting.is_up()
    }

    /// The bytes that followed the handshake.
    pub fn stream(&self) -> &[u8] {
        &self.ends.input
    }
}

/// A frame as it is sent.
pub fn sent(frame: OutFrame) -> Vec<u8> {
    let bound = frame.wire_bytes();
    let bytes = frame.to_wire();
    assert!(bytes.len() <= bound, "{} bytes where at most {bound} were announced", bytes.len());
    bytes
}

/// The frame in a command with arguments at `args`.
pub fn received(command: Bytes, args: &[Range<usize>]) -> Option<Frame> {
    frame::decode(command, args)
}
