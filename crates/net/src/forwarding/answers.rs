//! What a leader's server sends to a forwarding node beside replies.
//!
//! ```text
//!   -MOVED <slot> <address> [<id> ..] <nonce>     this command and all later ones are not executed
//!   -LATER <nonce>                                this command and the rest of its batch are not executed
//!   -NOTE <word> .. <nonce>                       what the node needs to send this command to another leader; its reply follows
//! ```
//!
//! Each of these errors ends with the nonce of the connection. An error without the nonce is an ordinary reply, such as
//! a script may return.

use super::{BatchName, Harm, hexadecimal};
use bytes::Bytes;

/// The last bytes on the connection whose command has crashed or stalled the leader.
///
/// A signal handler writes these bytes straight to the socket, so they may stand in the middle of a reply, or between
/// the records of TLS. They are not a valid start of a reply, and have no line end that could complete a reply. So
/// every release sees a broken connection.
const POISON_REPORT: [u8; 16] = *b"?raft-stopped-by";

/// The bit of a [`PoisonCommand`] that means [`Harm::OversizedEffects`].
const OVERSIZED: u64 = 1 << 31;

/// The command that a leader names in its poison report. Its 16 hexadecimal digits stand before [`POISON_REPORT`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoisonCommand(pub u64);

impl PoisonCommand {
    /// Any unanswered command of the connection.
    pub const UNNAMED: PoisonCommand = PoisonCommand(u64::MAX);

    /// The command at `position` of a batch.
    pub fn new(batch: BatchName, position: usize) -> PoisonCommand {
        PoisonCommand(batch.count() << 32 | position as u64)
    }

    #[must_use]
    pub fn with_oversized_effects(self) -> PoisonCommand {
        PoisonCommand(self.0 | OVERSIZED)
    }

    pub fn harm(self) -> Harm {
        if self != PoisonCommand::UNNAMED && self.0 & OVERSIZED != 0 {
            Harm::OversizedEffects
        } else {
            Harm::Stop
        }
    }

    /// Returns `None` if the command belongs to another batch.
    pub fn position_in(self, batch: BatchName) -> Option<usize> {
        (self.0 >> 32 == batch.count()).then_some((self.0 & (OVERSIZED - 1)) as usize)
    }

    /// The command's digits, followed by `POISON_REPORT`. Allocates nothing, because the caller is a signal handler.
    pub fn last_bytes(self) -> [u8; 32] {
        let digit = |at: usize| b"0123456789abcdef"[(self.0 >> (60 - 4 * at)) as usize & 15];
        std::array::from_fn(|at| if at < 16 { digit(at) } else { POISON_REPORT[at - 16] })
    }

    /// Returns `None` if the connection has ended without [`POISON_REPORT`].
    pub fn of_last_bytes(bytes: &[u8; 32]) -> Option<PoisonCommand> {
        bytes
            .strip_suffix(&POISON_REPORT)
            .map(|digits| hexadecimal(digits).map_or(PoisonCommand::UNNAMED, PoisonCommand))
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Aside {
    /// `-MOVED`, with the stream ids if the command is an `XREAD`.
    Redirection(Vec<Bytes>),
    Later,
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
            b"LATER" => Some(Aside::Later),
            b"NOTE" => Some(Aside::Note(words.collect())),
            _ => None,
        }
    }

    pub fn note(words: &[&[u8]], nonce: &[u8]) -> Vec<u8> {
        [b"-NOTE ", &words.join(&b' ')[..], b" ", nonce, b"\r\n"].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poison_command_is_read_back_and_belongs_to_one_batch() {
        let [batch, other] = [0xabc, 0xabd].map(|count| BatchName::new(1, count, count, 7));
        let poison_command =
            PoisonCommand::of_last_bytes(&PoisonCommand::new(batch.on(b"nonce"), 300).last_bytes()).unwrap();
        assert_eq!((poison_command.position_in(batch), poison_command.position_in(other)), (Some(300), None));
        assert_eq!(PoisonCommand::of_last_bytes(&[b'0'; 32]), None);
        let oversized = poison_command.with_oversized_effects();
        assert_eq!((oversized.position_in(batch), oversized.harm()), (Some(300), Harm::OversizedEffects));
        assert_eq!([poison_command, PoisonCommand::UNNAMED].map(PoisonCommand::harm), [Harm::Stop; 2]);
    }
}
