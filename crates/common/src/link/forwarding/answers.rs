//! What a leader's server sends to a forwarding node beside replies.
//!
//! ```text
//!   -MOVED <slot> <address> [<id> ..] <nonce>     this command and all later ones are not executed
//!   -NOTE <word> .. <nonce>                       what the node needs to send this command to another leader; its reply follows
//! ```
//!
//! Both end with the nonce of the connection. Without it the error is a script's own.

use bytes::Bytes;

/// The last bytes on the connection whose command has crashed or stalled the leader.
///
/// A signal handler writes them straight to the socket, so they may stand in the middle of a reply, or between the records of
/// TLS. They begin no reply, and without a line end they complete none. So every release sees a broken connection.
pub const BLAME: [u8; 16] = *b"?raft-stopped-by";

#[derive(Debug, PartialEq, Eq)]
pub enum Aside {
    /// With the ids of an `XREAD`.
    Redirection(Vec<Bytes>),
    Note(Vec<Bytes>),
}

impl Aside {
    /// Returns `None` for a reply.
    pub fn of(answer: &[u8], nonce: &[u8]) -> Option<Aside> {
        let text =
            answer.strip_prefix(b"-")?.strip_suffix(b"\r\n")?.strip_suffix(nonce)?.strip_suffix(b" ")?;
        let mut words = text.split(|byte| *byte == b' ').map(Bytes::copy_from_slice);
        match &words.next()?[..] {
            b"MOVED" => Some(Aside::Redirection(words.skip(2).collect())),
            b"NOTE" => Some(Aside::Note(words.collect())),
            _ => None,
        }
    }

    pub fn note(words: &[&[u8]], nonce: &[u8]) -> Vec<u8> {
        [b"-NOTE ", &words.join(&b' ')[..], b" ", nonce, b"\r\n"].concat()
    }
}
