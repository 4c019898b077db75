//! The state that all links share: the poll, tokens, the ready set and pending events.

use crate::limits::READ_BUDGET_BYTES;
use crate::tls::Encryption;
use crate::{Event, Rejections};
use mio::{Interest, Registry, Token};
use std::io;

/// Bytes per read call. One copy from here into a connection's buffer costs less than growing every buffer
/// by this much before it is known how much there is to read.
const SCRATCH_BYTES: usize = 64 << 10;
const _: () = assert!(READ_BUDGET_BYTES >= SCRATCH_BYTES);

/// The kind of link that a token belongs to, encoded in the token's remainder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Waker,
    PeerListener,
    FeedListener,
    Dialled,
    Accepted,
    Feed,
    Capture,
    Forward,
}

const CLASSES: [Class; 8] = [
    Class::Waker,
    Class::PeerListener,
    Class::FeedListener,
    Class::Dialled,
    Class::Accepted,
    Class::Feed,
    Class::Capture,
    Class::Forward,
];

impl Class {
    pub fn of(token: Token) -> Class {
        CLASSES[token.0 % CLASSES.len()]
    }
}

/// The readiness of a socket, reported by the poll or left over from the previous turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Readiness {
    pub token: Token,
    pub readable: bool,
    pub writable: bool,
    /// The other side will send no more, or there is an error to collect.
    pub hangup: bool,
}

impl Readiness {
    pub fn leftover(token: Token) -> Readiness {
        Readiness { token, readable: false, writable: false, hangup: false }
    }
}

impl From<&mio::event::Event> for Readiness {
    fn from(event: &mio::event::Event) -> Readiness {
        Readiness {
            token: event.token(),
            readable: event.is_readable(),
            writable: event.is_writable(),
            hangup: event.is_read_closed() || event.is_error(),
        }
    }
}

pub(super) struct Reactor {
    pub registry: Registry,
    /// The encryption of new connections.
    pub encryption: Encryption,
    pub rejections: Rejections,
    /// The processes whose release is refused, at most one for each node id.
    pub too_old: Vec<crate::Caller>,
    pub farewells: std::sync::Arc<crate::Farewells>,
    /// Events found since the last turn was handed to the caller.
    pub events: Vec<Event>,
    /// Sockets with work left from this turn: the edge will not come again.
    pub ready: Vec<Token>,
    pub scratch: Box<[u8]>,
    /// Steps of unauthenticated connections in this turn.
    pub unauthenticated_served: usize,
    /// Bytes of replies to forwarded commands, in this turn.
    pub forwarded_bytes: u64,
    next_token: usize,
}

impl Reactor {
    pub fn new(registry: Registry) -> Reactor {
        Reactor {
            registry,
            encryption: Encryption::None,
            rejections: Rejections::default(),
            too_old: Vec::new(),
            farewells: Default::default(),
            events: Vec::new(),
            ready: Vec::new(),
            scratch: vec![0; SCRATCH_BYTES].into(),
            unauthenticated_served: 0,
            forwarded_bytes: 0,
            next_token: 1,
        }
    }

    /// Returns a token that was never used, so that a late event of a closed socket matches no link.
    pub fn token(&mut self, class: Class) -> Token {
        let token = Token(self.next_token * CLASSES.len() + class as usize);
        self.next_token += 1;
        debug_assert_eq!(Class::of(token), class);
        token
    }

    pub fn register(&mut self, source: &mut impl mio::event::Source, class: Class) -> io::Result<Token> {
        let token = self.token(class);
        let interest = match class {
            Class::PeerListener | Class::FeedListener => Interest::READABLE,
            _ => Interest::READABLE | Interest::WRITABLE,
        };
        self.registry.register(source, token, interest)?;
        Ok(token)
    }

    pub fn remember(&mut self, token: Token) {
        if !self.ready.contains(&token) {
            self.ready.push(token);
        }
    }
}
