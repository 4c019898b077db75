//! Measures what a forwarded command has added to the replication stream.
//!
//! A command that has added nothing needs no receipt. A command whose effects no entry can hold is named to its sender
//! (P16). The leader undoes such a command by reloading its dataset. The log then shows that the command has had no
//! effect, so its sender would try it at one leader after the other.

use super::Nodes;
use crate::forwarding::host::{Effect, Fact, Handles, Host};
use redisraft_consensus::limits::MAX_ENTRY_BYTES;
use redisraft_net::PoisonCommand;
use redisraft_resp::Limits;

/// The encoding of an empty word.
const MIN_WORD_BYTES: usize = b"$0\r\n\r\n".len();

/// The last forwarded command that may write, until the server begins another command.
#[derive(Clone, Copy)]
pub(super) struct LastWrite {
    pub client: u64,
    pub poison_command: PoisonCommand,
    /// The end of the replication stream before the command.
    pub offset: u64,
    /// This command, or one of its transaction, has more words than a command in the log may have.
    pub has_too_many_words: bool,
}

pub(super) fn has_too_many_words<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    word(Limits::STREAM.max_args).is_some()
}

impl Nodes {
    /// To be called between two commands of any clients, and at the end of a turn.
    #[inline]
    pub fn check_effects<H: Handles>(&self, host: &mut impl Host<H>) {
        let Some(LastWrite { client, poison_command, offset, has_too_many_words }) = self.last_write.take()
        else {
            return;
        };
        let most =
            if has_too_many_words { Limits::STREAM.max_args * MIN_WORD_BYTES } else { MAX_ENTRY_BYTES };
        // A command that the server has blocked or postponed may still write.
        let has_ended = || !host.is(Fact::IsInCommand(client)) && !host.is(Fact::IsResuming(client));
        if host.stream_offset() == offset && has_ended() {
            let mut connections = self.connections.borrow_mut();
            if let Some(issuer) = connections.get_mut(&client).and_then(|found| found.issuer.as_mut()) {
                issuer.count_as_read(poison_command);
            }
        } else if host.stream_offset().saturating_sub(offset) > most as u64 {
            self.connections.borrow_mut().entry(client).and_modify(|found| found.is_barred = true);
            host.carry_out(Effect::ReportPoison(client, poison_command.with_oversized_effects()));
        }
    }
}
