//! Two dialects of version 1 of the peer protocol.
//!
//! The first two releases differ in the form of their notices ([`MembershipFrame`]) but share a version, so the
//! handshake cannot tell them apart:
//!
//! | notice | plain (commit 1903a46) | ended (commit 7d78648, and all later versions) |
//! |---|---|---|
//! | `MY_ADDRESS`, `REMOVE_REFUSED` | text | text, `\n` |
//! | `REMOVE_ME` | empty | `\n` |
//! | `YOU_WERE_REMOVED` | empty | id, `\n` |
//! | `ADDRESS_OF`, and `MISSING` of consensus | not known | as today |
//!
//! A version 1 peer reveals its dialect with its first notice, `MY_ADDRESS`, which it sends when its link comes up.
//! This node delays its own `MY_ADDRESS` until then. Urgent notices are sent in both forms, and the peer logs and
//! drops one of them. Once a peer has sent a terminated notice, an unterminated one from it counts as damaged.

use super::Peers;
use crate::consensus::NodeId;
use crate::link::FIRST_VERSION;
use crate::node::frames::kinds::{MY_ADDRESS, REMOVE_ME, REMOVE_REFUSED, YOU_WERE_REMOVED};
use crate::node::frames::{kinds, Encoded, Frame, MembershipFrame, END};
use crate::node::{Node, World};
use std::borrow::Cow;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    Plain,
    Ended,
}

/// The known dialects of the peers that speak version 1.
#[derive(Default)]
pub(crate) struct Dialects(BTreeMap<NodeId, Dialect>);

/// The dialect of a notice, if it shows one.
fn dialect_of(kind: u8, header: &[u8]) -> Option<Dialect> {
    match (kind, header.ends_with(END.as_bytes())) {
        (MY_ADDRESS | REMOVE_ME | REMOVE_REFUSED | YOU_WERE_REMOVED, true) => Some(Dialect::Ended),
        (MY_ADDRESS | REMOVE_ME | REMOVE_REFUSED | YOU_WERE_REMOVED, false) => Some(Dialect::Plain),
        _ => None,
    }
}

/// The header of a plain notice to node `own`, as later versions write it.
pub(crate) fn from_plain(own: NodeId, kind: u8, header: &[u8]) -> Vec<u8> {
    match kind {
        YOU_WERE_REMOVED if header.is_empty() => format!("{own}{END}").into_bytes(),
        _ => [header, END.as_bytes()].concat(),
    }
}

/// Converts a notice to the plain dialect. Returns `None` if that dialect lacks this kind.
fn to_plain(kind: u8, header: &[u8]) -> Option<Vec<u8>> {
    match kind {
        MY_ADDRESS | REMOVE_ME | REMOVE_REFUSED => header.strip_suffix(END.as_bytes()).map(<[u8]>::to_vec),
        YOU_WERE_REMOVED => Some(Vec::new()),
        _ => None,
    }
}

impl Peers {
    /// Sends a notice in the form that `to` understands.
    pub fn notify<W: World>(&self, world: &mut W, to: NodeId, notice: &MembershipFrame) {
        let frame = Frame::Membership(notice.clone()).encode();
        let version = world.peer_version(to);
        let dialect = match version {
            FIRST_VERSION => self.dialects.0.get(&to).copied(),
            _ => Some(Dialect::Ended),
        };
        if kinds::since(frame.kind) > version {
            return;
        }
        if dialect != Some(Dialect::Ended) {
            if let Some(header) = to_plain(frame.kind, &frame.header) {
                world.send_encoded(to, Encoded { kind: frame.kind, header, payloads: Vec::new() });
            }
        }
        if dialect != Some(Dialect::Plain) {
            world.send_encoded(to, frame);
        }
    }

    /// Whether `to` may know `MISSING`.
    pub fn understands_missing(&self, to: NodeId) -> bool {
        self.dialects.0.get(&to) != Some(&Dialect::Plain)
    }

    /// Whether `peer` speaks version 1 and has not revealed its dialect yet.
    pub fn has_unknown_dialect<W: World>(&self, world: &W, peer: NodeId) -> bool {
        world.peer_version(peer) == FIRST_VERSION && !self.dialects.0.contains_key(&peer)
    }
}

impl Node {
    /// Learns the dialect of `from` from a frame, and returns the header in the current form.
    pub(crate) fn in_todays_form<'h, W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        kind: u8,
        header: &'h [u8],
    ) -> Cow<'h, [u8]> {
        let version = world.peer_version(from);
        let before = self.peers.dialects.0.get(&from).copied();
        let shown = dialect_of(kind, header).filter(|_| version == FIRST_VERSION);
        let Some(dialect) = shown.filter(|_| before != Some(Dialect::Ended)) else {
            return Cow::Borrowed(header);
        };
        self.peers.dialects.0.insert(from, dialect);
        if before != Some(dialect) && !self.was_removed(from) {
            self.announce_to(world, from);
        }
        match dialect {
            Dialect::Plain => Cow::Owned(from_plain(self.id, kind, header)),
            Dialect::Ended => Cow::Borrowed(header),
        }
    }
}
