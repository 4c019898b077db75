//! Receipts: the replies to forwarded commands, in the log beside their effects.
//!
//! A node tags each batch that it forwards. At the end of a turn of its event loop the leader logs how many commands of the
//! batch it has begun, and what it has answered. A node that loses the connection reads both from the log.
//!
//! ```text
//!   the first word of a batch    raft:<origin>.<client>.<number>.<term>.<writes>, and `+` if clients share it
//!   an entry                     SET a 1 | RPOP jobs | PING "raft receipts <record><record>.."
//!   a record                     <origin>.<client>.<number> <begun> <offset> <length> <output>\n
//!                                <origin>.<client>.<number> closed\n
//! ```
//!
//! The output has the answers as they were sent. If they had delimiters, each is wrapped in a bulk string instead.
//!
//! These *control records* follow all effects of their entry. They are `PING`s, which every server executes without
//! harm, and which no client can put into the log.
//!
//! * P11 An entry has the effects of whole turns with their receipts, or else a control record that says that its turn
//!   is split. The entry that ends a split turn says so.

use crate::links::hexadecimal;
use bytes::Bytes;
use redisraft_consensus::Term;
use redisraft_resp::{CommandWalk, Limits};
use std::io::Write;

use crate::links::BatchName;

const RECEIPTS: &[u8] = b"raft receipts ";
const SPLIT: &[u8] = b"raft split ";
const JOINED: &[u8] = b"raft joined ";
const PING: &[u8] = b"*2\r\n$4\r\nPING\r\n$";
/// A control record ends with the first receipt beyond this size, and no receipt has more output. So no control record
/// is a long command.
const PIECE_BYTES: usize = 64 << 10;

/// Collects the receipts of a turn as the arguments of `PING`s.
#[derive(Default)]
pub struct Writer(Vec<Vec<u8>>);

impl Writer {
    fn word(&mut self) -> &mut Vec<u8> {
        if self.0.last().is_none_or(|word| word.len() >= PIECE_BYTES) {
            self.0.push(Vec::with_capacity(512));
            self.0.last_mut().expect("just added").extend_from_slice(RECEIPTS);
        }
        self.0.last_mut().expect("there is one")
    }

    /// `output` continues the batch's replies at `offset`.
    pub fn add(&mut self, name: BatchName, begun: usize, mut offset: usize, mut output: &[u8]) {
        loop {
            let (piece, rest) = output.split_at(output.len().min(PIECE_BYTES));
            let word = self.word();
            write!(word, "{name} {begun:x} {offset:x} {:x} ", piece.len()).expect("to memory");
            word.extend_from_slice(piece);
            word.push(b'\n');
            (offset, output) = (offset + piece.len(), rest);
            if output.is_empty() {
                return;
            }
        }
    }

    pub fn close(&mut self, name: BatchName) {
        writeln!(self.word(), "{name} closed").expect("to memory");
    }

    pub fn into_words(self) -> Vec<Vec<u8>> {
        self.0
    }
}

/// The control record for an entry that holds a part of the turn `turn`. `is_over`: it is the last part.
pub fn split_control_record(turn: u64, is_over: bool) -> Vec<u8> {
    let word = [if is_over { JOINED } else { SPLIT }, format!("{turn:x}").as_bytes()].concat();
    let mut command = Vec::new();
    redisraft_resp::encode_command(&mut command, &[b"PING", &word]);
    command
}

/// Whether `commands` begins with a control record.
pub fn is_control_record(commands: &[u8]) -> bool {
    let word = || {
        let rest = commands.strip_prefix(PING)?;
        rest.get(rest.iter().take(12).position(|byte| *byte == b'\n')? + 1..)
    };
    word().is_some_and(|word| [RECEIPTS, SPLIT, JOINED].iter().any(|kind| word.starts_with(kind)))
}

/// The length of an entry's payload without its control records.
pub fn effects_length(payload: &[u8]) -> usize {
    let length_of = |command: &[u8]| {
        let (mut walk, header) = CommandWalk::begin(command, &Limits::STREAM).ok()??;
        let rest = walk.advance(&command[header..], &Limits::STREAM).ok()?;
        walk.is_over().then_some(header + rest)
    };
    let mut at = 0;
    while !is_control_record(&payload[at..]) {
        match length_of(&payload[at..]) {
            Some(length) => at += length,
            None => return payload.len(),
        }
    }
    at
}

/// What the leader has logged of a batch of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    pub client: u64,
    pub number: u64,
    /// No command of the batch after so many has had an effect.
    pub begun: usize,
    /// The replies to the batch, from this byte on.
    pub offset: usize,
    pub output: Bytes,
    /// The leader has closed the batch's connection, and has logged all that it executed. Such a receipt says nothing else.
    pub is_last: bool,
}

/// What a forwarding node learns from the committed log, in the order of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Logged {
    Receipt(Receipt),
    /// An entry of this term is committed, so the log of all earlier terms is final.
    Term(Term),
    /// See P11.
    Split {
        turn: u64,
        is_over: bool,
    },
    /// Entries were skipped, or cannot be understood.
    Gap,
}

/// Finds what concerns one forwarding process in committed entries.
pub struct Scanner {
    origin: u64,
    term: Term,
}

impl Scanner {
    pub fn new(origin: u64) -> Scanner {
        Scanner { origin, term: 0 }
    }

    /// Reads the next entry. The payload of one that is not normal must be left out.
    pub fn read(&mut self, term: Term, payload: &[u8], found: &mut Vec<Logged>) {
        if std::mem::replace(&mut self.term, term) != term {
            found.push(Logged::Term(term));
        }
        let mut control_records = redisraft_resp::effects(&payload[effects_length(payload)..]);
        while let Some(control_record) = control_records.step() {
            if control_record.argument(1).and_then(|word| self.parse(word, found)).is_none() {
                found.push(Logged::Gap);
            }
        }
    }

    fn parse(&self, word: &[u8], found: &mut Vec<Logged>) -> Option<()> {
        let Some(mut rest) = word.strip_prefix(RECEIPTS) else {
            let turn = hexadecimal(word.strip_prefix(SPLIT).or(word.strip_prefix(JOINED))?)?;
            found.push(Logged::Split { turn, is_over: word.starts_with(JOINED) });
            return Some(());
        };
        while !rest.is_empty() {
            let BatchName { origin, client, number } = BatchName::parse(field(&mut rest)?)?;
            let mut receipt = Receipt { client, number, ..Receipt::default() };
            let mut output = &[][..];
            if let Some(after) = rest.strip_prefix(b"closed\n") {
                (receipt.is_last, rest) = (true, after);
            } else {
                let mut next = || usize::try_from(hexadecimal(field(&mut rest)?)?).ok();
                let length;
                (receipt.begun, receipt.offset, length) = (next()?, next()?, next()?);
                (output, rest) = rest.split_at_checked(length)?;
                rest = rest.strip_prefix(b"\n")?;
            }
            if origin == self.origin {
                found.push(Logged::Receipt(Receipt { output: Bytes::copy_from_slice(output), ..receipt }));
            }
        }
        Some(())
    }
}

/// Takes the bytes up to the next blank, and the blank.
fn field<'w>(rest: &mut &'w [u8]) -> Option<&'w [u8]> {
    let (field, after) = rest.split_at(rest.iter().position(|byte| *byte == b' ')?);
    *rest = &after[1..];
    Some(field)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::LONG_COMMAND_BYTES;
    use crate::links::Tag;
    use crate::records::timestamp::sample::entry;

    const OWN: BatchName = BatchName { origin: u64::MAX, client: 7, number: 300 };

    fn control_records(writer: Writer) -> Vec<u8> {
        let mut payload = Vec::new();
        for word in writer.into_words() {
            assert!(word.len() < LONG_COMMAND_BYTES - 100);
            redisraft_resp::encode_command(&mut payload, &[b"PING", &word]);
        }
        payload
    }

    fn scanned(payload: &[u8]) -> Vec<Logged> {
        let mut found = Vec::new();
        Scanner::new(OWN.origin).read(3, payload, &mut found);
        assert_eq!(found.remove(0), Logged::Term(3));
        found
    }

    #[test]
    fn a_tag_is_read_back() {
        for is_shared in [false, true] {
            let client_address = "[::1]:7".parse().ok().filter(|_| is_shared);
            let tag = Tag { name: OWN, term: 17, writes: 1024, is_shared, client_address, endorser: None };
            assert_eq!(Tag::parse(&tag.encode()), Some(tag));
        }
        for word in ["raft:", "raft:1.2.3.4", "raft:1.2.3.4.5.6", "raft:1.2.3.4.x", "1.2.3.4.5"] {
            assert_eq!(Tag::parse(word.as_bytes()), None, "{word}");
        }
    }

    #[test]
    fn a_node_finds_its_own_receipts_however_long_they_are() {
        let (mut writer, output) = (Writer::default(), b"x \n".repeat(PIECE_BYTES));
        writer.add(BatchName { origin: 1, ..OWN }, 1, 0, b"+OK\r\n");
        writer.add(OWN, 2, 5, &output);
        writer.close(OWN);
        let (mut joined, mut found) =
            (Vec::new(), scanned(&[entry("SET a 1"), control_records(writer)].concat()));
        let last = Receipt { client: 7, number: 300, is_last: true, ..Receipt::default() };
        assert_eq!(found.pop(), Some(Logged::Receipt(last)));
        for item in found {
            let Logged::Receipt(receipt) = item else { panic!("{item:?}") };
            assert_eq!((receipt.begun, receipt.offset), (2, 5 + joined.len()));
            joined.extend_from_slice(&receipt.output);
        }
        assert!(joined == output);
    }

    #[test]
    fn a_value_cannot_imitate_a_receipt() {
        let mut writer = Writer::default();
        writer.close(OWN);
        let (forged, mut payload) = (control_records(writer), Vec::new());
        redisraft_resp::encode_command(&mut payload, &[b"SET", b"a", &forged[..forged.len() - 2]]);
        assert!(payload.ends_with(&forged));
        assert_eq!((effects_length(&payload), scanned(&payload)), (payload.len(), vec![]));
    }

    #[test]
    fn timestamp_is_no_control_record_and_an_unknown_control_record_is_a_gap() {
        assert_eq!(effects_length(&entry("@7")), entry("@7").len());
        assert_eq!(scanned(&entry("PING raft~receipts~1.2.3~x")), [Logged::Gap]);
        assert_eq!(scanned(&split_control_record(9, true)), [Logged::Split { turn: 9, is_over: true }]);
    }
}
