//! The name of a forwarded batch, by which its node finds the receipts in the log. `model/records/receipts.rs` has the format.
//!
//! * P15 No two batches have the same name, even if their processes were cloned with their memory, as by a snapshot of a
//!   virtual machine. The name depends on the nonce that the leader has made for the connection. Clones may also inherit an
//!   open connection, so it depends on their clocks too.

use super::{Endorsement, Incarnation};
use bytes::Bytes;
use redisraft_consensus::Term;
use std::fmt;
use std::io::Write;
use std::net::SocketAddr;

/// Names a batch among those of all nodes and times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchName {
    /// A random number of the forwarding process.
    pub origin: u64,
    /// The key by which that process finds the batch.
    pub client: u64,
    /// The upper half counts the batches of the process. The lower half tells clones apart.
    pub number: u64,
}

impl fmt::Display for BatchName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:x}.{:x}.{:x}", self.origin, self.client, self.number)
    }
}

impl BatchName {
    /// `noise` is any value that is likely to differ between clones.
    pub fn new(origin: u64, client: u64, count: u64, noise: u32) -> BatchName {
        BatchName { origin, client, number: count << 32 | u64::from(noise) }
    }

    /// The name under which the batch is sent on the connection with this nonce.
    #[must_use]
    pub fn on(self, nonce: &[u8]) -> BatchName {
        BatchName { number: self.number ^ u64::from(crc32fast::hash(nonce)), ..self }
    }

    /// Which batch of its process this is.
    pub fn count(self) -> u64 {
        self.number >> 32
    }

    /// Whether [`BatchName::on`] gives `number` for some nonce.
    pub fn may_become(self, number: u64) -> bool {
        self.count() == number >> 32
    }

    pub fn parse(word: &[u8]) -> Option<BatchName> {
        numbers(word).map(|[origin, client, number]| BatchName { origin, client, number })
    }
}

pub fn hexadecimal(word: &[u8]) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(word).ok()?, 16).ok()
}

pub(super) fn numbers<const COUNT: usize>(word: &[u8]) -> Option<[u64; COUNT]> {
    let (mut words, mut numbers) = (word.split(|byte| *byte == b'.'), [0; COUNT]);
    for number in &mut numbers {
        *number = hexadecimal(words.next()?)?;
    }
    words.next().is_none().then_some(numbers)
}

/// The word before the first command of a batch. The leader's filter takes it off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag {
    pub name: BatchName,
    /// No leader of another term may execute the batch.
    pub term: Term,
    /// The number of commands up to the last one that may write.
    pub writes: usize,
    /// The batch may have commands of several clients, and further batches may follow before its replies.
    pub is_shared: bool,
    /// The one client of a batch that flushes or swaps databases. Only a shared batch names it.
    pub client_address: Option<SocketAddr>,
    /// A member's process that was in no later term than `term` after all commands of the batch had arrived.
    pub endorser: Option<Incarnation>,
}

impl Tag {
    pub const PREFIX: &'static str = "raft:";
    const SHARED: &'static [u8] = b"+";

    /// The tag that is sent on the connection with this nonce.
    #[must_use]
    pub fn on(self, nonce: &[u8]) -> Tag {
        Tag { name: self.name.on(nonce), ..self }
    }

    /// The endorsement must have been asked for after all commands of the batch had arrived. A batch with a write gains
    /// nothing by it, because the commit of that write confirms the leader.
    pub fn endorse(&mut self, Endorsement { incarnation, term }: Endorsement) {
        self.endorser = (self.writes == 0 && term <= self.term).then_some(incarnation);
    }

    pub fn endorsement(&self) -> Option<Endorsement> {
        self.endorser.map(|incarnation| Endorsement { incarnation, term: self.term })
    }

    pub fn encode(&self) -> Bytes {
        let mut word = Vec::with_capacity(64);
        write!(word, "{}{}.{:x}.{:x}", Tag::PREFIX, self.name, self.term, self.writes).expect("to memory");
        word.extend_from_slice(if self.is_shared { Tag::SHARED } else { b"" });
        self.endorser.inspect(|incarnation| write!(word, "!{incarnation:x}").expect("to memory"));
        self.client_address.inspect(|address| write!(word, "@{address}").expect("to memory"));
        word.into()
    }

    pub fn parse(word: &[u8]) -> Option<Tag> {
        let word = word.strip_prefix(Tag::PREFIX.as_bytes())?;
        let (word, client_address) = match word.iter().position(|byte| *byte == b'@') {
            Some(at) => (&word[..at], Some(str::from_utf8(&word[at + 1..]).ok()?.parse().ok()?)),
            None => (word, None),
        };
        let (word, endorser) = match word.iter().position(|byte| *byte == b'!') {
            Some(at) => (&word[..at], Some(hexadecimal(&word[at + 1..])?)),
            None => (word, None),
        };
        let (word, is_shared) = word.strip_suffix(Tag::SHARED).map_or((word, false), |rest| (rest, true));
        let [origin, client, number, term, writes] = numbers(word)?;
        let name = BatchName { origin, client, number };
        Some(Tag { name, term, writes: writes.try_into().ok()?, is_shared, client_address, endorser })
    }
}

/// The word before a command of a batch that is for another database than the command before it. The leader's filter
/// takes it off, and selects that database. Unlike a `SELECT`, it has no reply, and cannot fail without ending the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Switch {
    pub database: i32,
}

impl Switch {
    /// The argument of `RAFT.FORWARD` that asks whether a server knows this word.
    pub const QUESTION: &'static str = "SWITCHES";
    const MARK: &'static str = "db:";

    pub fn encode(self) -> Bytes {
        format!("{}{}{}", Tag::PREFIX, Switch::MARK, self.database).into()
    }

    pub fn parse(word: &[u8]) -> Option<Switch> {
        let number = word.strip_prefix(Tag::PREFIX.as_bytes())?.strip_prefix(Switch::MARK.as_bytes())?;
        Some(Switch { database: redisraft_text::number(number)? })
    }
}
