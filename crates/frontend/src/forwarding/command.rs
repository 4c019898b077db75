//! What both sides of forwarding know about a single command: its encoding, and its kind.

use crate::command_table::Class;
use bytes::{Bytes, BytesMut};
use redisraft_resp::{CommandParser, Limits, encode_command, write_array_header, write_bulk};

/// An unknown command, queued to make a transaction fail at `EXEC`. Unlike `DISCARD`, it needs no ACL permission.
pub const SPOILER: &[u8] = b"RAFT.SPOILED-TRANSACTION";

/// The word that the filter puts before a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    Raft,
    /// The command is refused for lack of rights.
    Denied,
    /// The leader has cut the batch, and sends the command back. Unlike `Raft`, this answer does not wait for the end
    /// of a pause of writes.
    Later,
}

/// What is left to do for a wrapped command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// Nothing is left to do: the command is answered later, or its client is disconnected.
    Taken,
    /// The command is answered with this error.
    Refused(String),
    /// The module executes the command, although it is not a data command.
    Execute,
    /// The client is told to send the command to this node again.
    SendHere,
    /// The message goes to the subscribers of this node alone.
    PublishHere,
}

/// The name and arguments; none for a command that is too long for the log.
pub fn words_of(encoded: &[u8]) -> Vec<&[u8]> {
    let mut parser = CommandParser::default();
    match parser.parse(encoded, &Limits::STREAM) {
        Ok(Some(_)) => parser.args().iter().map(|range| &encoded[range.clone()]).collect(),
        _ => Vec::new(),
    }
}

pub fn encode(words: &[&[u8]]) -> Bytes {
    let mut encoded = Vec::with_capacity(words.iter().map(|word| word.len() + 16).sum());
    encode_command(&mut encoded, words);
    encoded.into()
}

/// Encodes many commands into few allocations.
#[derive(Default)]
pub struct Encoder(BytesMut);

impl Encoder {
    /// An unanswered command keeps its whole block alive.
    const BLOCK_BYTES: usize = 4096;

    pub fn encode<'w>(&mut self, words: impl ExactSizeIterator<Item = &'w [u8]> + Clone) -> Bytes {
        let most: usize = words.clone().map(|word| word.len() + 16).sum::<usize>() + 16;
        if self.0.capacity() < most {
            self.0 = BytesMut::with_capacity(most.max(Self::BLOCK_BYTES));
        }
        write_array_header(&mut self.0, words.len());
        words.for_each(|word| write_bulk(&mut self.0, word));
        let encoded = self.0.split().freeze();
        if most > Self::BLOCK_BYTES {
            self.0 = BytesMut::new(); // the rest of a large block would keep it alive
        }
        encoded
    }
}

/// The ids of an `XREAD`; empty for any other command.
pub fn stream_ids<'a, 'w>(words: &'a [&'w [u8]]) -> &'a [&'w [u8]] {
    let is_xread = words.first().is_some_and(|name| name.eq_ignore_ascii_case(b"xread"));
    match words.iter().position(|word| is_xread && word.eq_ignore_ascii_case(b"streams")) {
        Some(streams) => &words[words.len() - (words.len() - streams - 1) / 2..],
        None => &[],
    }
}

/// Whether the command acts on the script cache or on a running script. Such a command must run on the node that
/// executes the scripts.
pub fn is_for_scripts<'w>(name: &[u8], second: impl Fn() -> Option<&'w [u8]>, class: Class) -> bool {
    let has = |verbs: &[&[u8]]| {
        second().is_some_and(|word| verbs.iter().any(|verb| word.eq_ignore_ascii_case(verb)))
    };
    class == Class::Local
        && (name.eq_ignore_ascii_case(b"script") && has(&[b"load", b"exists", b"flush", b"show", b"kill"])
            || name.eq_ignore_ascii_case(b"function") && has(&[b"kill"]))
}

/// Whether the command has been through the filter. Redis 7.0 filters a command again after a pause of clients.
#[inline]
pub fn is_wrapped(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"raft") || name.eq_ignore_ascii_case(b"raft.denyoom")
}

/// Whether a command may have an effect on the log when it is executed. An unknown command counts as a write.
#[inline]
pub fn may_write(name: &[u8], class: Class) -> bool {
    class.writes()
        || matches!(class, Class::Publish | Class::Unknown)
        || class == Class::Local && name.eq_ignore_ascii_case(b"exec")
}

/// Whether the leader executes this command in a forwarded transaction, although it touches no data. Only `SELECT`
/// changes the state of the connection: see `sender/selections.rs`.
pub fn is_queued_local(name: &[u8]) -> bool {
    [&b"ping"[..], b"echo", b"time", b"info", b"select"].iter().any(|word| name.eq_ignore_ascii_case(word))
}

/// Whether the command can be a part of a forwarded transaction.
pub fn can_be_queued(name: &[u8], class: Class) -> bool {
    is_queued_local(name)
        || matches!(
            class,
            Class::Read
                | Class::Write
                | Class::Blocking { .. }
                | Class::Wait
                | Class::Publish
                | Class::Transaction
                | Class::Unknown
        )
}
