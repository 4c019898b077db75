//! Parses the replication stream of a leader's server into log entries and marks.
//!
//! ```text
//!   SELECT 3 | SET a 1 | MULTI INCR b RPUSH c x EXEC | RAFT.MARK 7 42 | PING | SET d 1 | RAFT.MA..
//!   `------------- effects of batch 42 ------------'`- batch 42 ends -'`cut`'
//! ```
//!
//! An entry collects effects up to the last complete command or transaction that was read. It may end several executed
//! batches, whose marks follow it. Marks, PINGs and GETACKs are not stored. Each entry starts and ends in database 0,
//! whichever database the stream has selected, so the log can be replayed from any entry. The effects of a move of
//! slots are marked (`moves.rs`).
//!
//! While forwarded commands get receipts, an entry ends at each mark and nowhere else, unless it grows too long. The receipts
//! go to its end (P11 of `model/records/receipts.rs`).
//!
//! A long command is copied and checksummed piece by piece as it arrives. Doing that at once for a gigabyte would
//! delay this thread's heartbeats by a second.

use super::causes::{self, Causes};
use super::moves::{self, HiddenSlots};
use crate::limits::ENTRY_TARGET_BYTES;
use bytes::{Bytes, BytesMut};
use redisraft_consensus::limits::MAX_ENTRY_BYTES;
use redisraft_model::bridge::FINAL_SEQUENCE;
use redisraft_model::effects::touched::{Words, is_message};
use redisraft_model::limits::WHOLE_TURN_BYTES;
use redisraft_model::records::authors;
use redisraft_model::records::failures::Record;
use redisraft_model::records::receipts::{is_control_record, split_control_record};
use redisraft_net::limits::LONG_COMMAND_BYTES;
use redisraft_resp::CommandWalk;
use std::ops::{Deref, Range};
use thiserror::Error;

/// Beyond this size an entry reserves the address space of the largest possible entry, because repeated reallocation
/// would take too long. Memory is used only as it is filled.
const GROWN_BYTES: usize = 32 << 20;

/// The end of a batch. The preceding pieces hold all its effects, and possibly those of later batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The leadership in which the batch was executed.
    pub epoch: u64,
    pub sequence: u64,
}

/// The payload of one log entry, with its checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effects {
    pub payload: Bytes,
    pub crc: u32,
}

impl Deref for Effects {
    type Target = Bytes;

    fn deref(&self) -> &Bytes {
        &self.payload
    }
}

/// How far the messages of `PUBLISH` and `SPUBLISH` go. Only those of database 0 are passed on to other groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Published {
    Nothing,
    ForThisGroup,
    ForAllGroups,
}

/// One parsed element of the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// Never empty.
    Effects(Effects),
    Mark(Mark),
    /// The server has forked for `attempt`, or has read keys for it. That dataset holds all preceding pieces.
    Snapshot {
        attempt: u64,
    },
}

#[derive(Debug, Error, PartialEq, Eq)]
pub enum CaptureError {
    #[error("replication stream at offset {offset}: {error}")]
    Resp { offset: u64, error: redisraft_resp::RespError },
    #[error("replication stream at offset {offset}: malformed {command}")]
    Command { offset: u64, command: &'static str },
    #[error(
        "replication stream at offset {offset}: a mark inside a transaction; it is propagated on its own"
    )]
    MarkInTransaction { offset: u64 },
}

impl CaptureError {
    /// Whether the error is a valid command that is too large for an entry.
    pub fn is_too_large(&self) -> bool {
        use redisraft_resp::RespError::{TooLong, TooMany};
        matches!(self, CaptureError::Resp { error: TooLong { .. } | TooMany { .. }, .. })
    }
}

/// Parser of one capture link, from a known offset of the stream on.
pub struct Capture {
    /// Replication offset of the last byte consumed.
    offset: u64,
    /// Database that the stream is in; unknown until its first SELECT.
    stream_db: u32,
    /// Database that the entry being gathered is in.
    entry_db: u32,
    in_transaction: bool,
    hidden: HiddenSlots,
    causes: Causes,
    /// The client that sent the next flushes and swaps in this batch; empty if that is not known.
    author: Vec<u8>,
    /// The entry has the first mark of a move's effects, and not yet the second.
    in_move: bool,
    entry: BytesMut,
    /// The checksum of the first `summed_bytes` of the entry.
    checksum: crc32fast::Hasher,
    summed_bytes: usize,
    /// A long command of which the entry holds only the beginning. Shorter commands are consumed whole.
    unfinished: Option<CommandWalk>,
    /// Marks of batches whose effects are in `entry` or before.
    marks: Vec<Mark>,
    /// What the effects since the last mark have touched, and those of earlier batches until they are taken.
    words: Words,
    touched: Vec<(u64, Words)>,
    /// See [`Capture::take_published`].
    published: Published,
    keeps_turns_whole: bool,
    /// The last mark of the leadership has been read.
    is_over: bool,
    /// The receipts for the end of the entry.
    control_records: Vec<u8>,
    /// The present turn has filled an entry. It is named by the offset at which that ended.
    split_turn: Option<u64>,
    /// See [`Capture::passed_offset`].
    passed_offset: u64,
    args: Vec<Range<usize>>,
}

enum Command {
    Effect,
    Select(u32),
    Multi,
    Exec,
    Mark(Mark),
    /// A mark at which the server has forked. Sequence 0 means that no batch ends here.
    Snapshot(Mark, u64),
    HiddenSlots,
    ImplicitDeletion,
    Author,
    Receipts,
    Skip,
}

impl Capture {
    /// The next byte of the stream is the one after `offset`.
    pub fn new(offset: u64) -> Capture {
        Capture {
            offset,
            stream_db: 0,
            entry_db: 0,
            in_transaction: false,
            hidden: HiddenSlots::default(),
            causes: Causes::default(),
            author: Vec::new(),
            in_move: false,
            entry: BytesMut::new(),
            checksum: crc32fast::Hasher::new(),
            summed_bytes: 0,
            unfinished: None,
            marks: Vec::new(),
            words: Words::default(),
            touched: Vec::new(),
            published: Published::Nothing,
            keeps_turns_whole: false,
            is_over: false,
            control_records: Vec::new(),
            split_turn: None,
            passed_offset: offset,
            args: Vec::new(),
        }
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Whether everything consumed has been returned as a piece.
    pub fn is_empty(&self) -> bool {
        self.entry.is_empty()
            && self.marks.is_empty()
            && self.control_records.is_empty()
            && self.unfinished.is_none()
    }

    /// All effects up to this offset have been returned as pieces.
    pub fn passed_offset(&self) -> u64 {
        self.passed_offset
    }

    pub fn keep_turns_whole(&mut self, keeps: bool) {
        self.keeps_turns_whole = keeps && !self.is_over;
    }

    /// Returns the batches whose marks were read since the last call, each with the words of its effects.
    pub fn take_touched(&mut self) -> impl Iterator<Item = (u64, Words)> + '_ {
        self.touched.drain(..)
    }

    /// Which messages the entries since the last call may hold.
    pub fn take_published(&mut self) -> Published {
        let of_open_entry = if self.entry.is_empty() { Published::Nothing } else { self.published };
        std::mem::replace(&mut self.published, of_open_entry)
    }

    fn note_if_message(&mut self, name: &[u8]) {
        if is_message(name) {
            let reach = if self.stream_db == 0 { Published::ForAllGroups } else { Published::ForThisGroup };
            self.published = self.published.max(reach);
        }
    }

    fn end_batch(&mut self, mark: Mark, pieces: &mut Vec<Piece>) {
        self.causes.end_batch();
        self.author.clear();
        self.marks.push(mark);
        if self.keeps_turns_whole {
            self.control_records
                .extend(self.split_turn.take().iter().flat_map(|turn| split_control_record(*turn, true)));
            self.close_entry(pieces);
        }
        self.is_over |= mark.sequence == FINAL_SEQUENCE;
        self.keeps_turns_whole &= !self.is_over;
        if mark.sequence != FINAL_SEQUENCE {
            self.touched.push((mark.sequence, std::mem::take(&mut self.words)));
        }
    }

    /// Consumes commands from `buffer`, appends to `pieces`, and returns the number of bytes consumed. The effects
    /// read so far become an entry unless a transaction is open, because the second half of a split transaction could
    /// be lost.
    pub fn feed(&mut self, buffer: &[u8], pieces: &mut Vec<Piece>) -> Result<usize, CaptureError> {
        let mut at = 0;
        let mut args = std::mem::take(&mut self.args);
        let result = loop {
            let rest = &buffer[at..];
            let used = match self.unfinished.take() {
                Some(walk) => self.go_on(walk, rest, pieces),
                None => match redisraft_resp::parse_command(rest, &redisraft_resp::Limits::STREAM, &mut args)
                {
                    Ok(Some(_)) if self.causes.must_wait(self.stream_db, self.offset, rest, &args) => Ok(0),
                    Ok(Some(used)) => self.take(&rest[..used], &args, pieces).map(|()| used),
                    Ok(None) if rest.len() >= LONG_COMMAND_BYTES => self.begin_long(rest, &args, pieces),
                    Ok(None) => Ok(0),
                    Err(error) => Err(CaptureError::Resp { offset: self.offset, error }),
                },
            };
            match used {
                Ok(0) => break Ok(at),
                Ok(used) => {
                    at += used;
                    self.offset += used as u64;
                    self.note_passed();
                }
                Err(error) => break Err(error),
            }
        };
        self.args = args;
        if self.is_between_units() && !self.keeps_turns_whole {
            self.close_entry(pieces);
            self.note_passed();
        }
        self.sum_up();
        result
    }

    fn note_passed(&mut self) {
        if self.is_empty() {
            self.passed_offset = self.offset;
        }
    }

    /// Ends the entry of a turn that is too long, before its next command or transaction.
    fn split_if_too_long(&mut self, pieces: &mut Vec<Piece>) {
        if self.keeps_turns_whole && !self.in_transaction && self.entry.len() >= WHOLE_TURN_BYTES {
            self.control_records
                .extend(split_control_record(*self.split_turn.get_or_insert(self.offset), false));
            self.close_entry(pieces);
        }
    }

    /// An entry may end here.
    fn is_between_units(&self) -> bool {
        !self.in_transaction && self.unfinished.is_none()
    }

    /// Starts a long command at the beginning of `rest`. `args` holds the arguments that have arrived.
    fn begin_long(
        &mut self,
        rest: &[u8],
        args: &[Range<usize>],
        pieces: &mut Vec<Piece>,
    ) -> Result<usize, CaptureError> {
        if args.is_empty() || !matches!(self.classify(rest, args)?, Command::Effect) {
            return Ok(0);
        }
        let begun = CommandWalk::begin(rest, &redisraft_resp::Limits::STREAM);
        let begun = begun.map_err(|error| CaptureError::Resp { offset: self.offset, error })?;
        let Some((walk, used)) = begun else { return Ok(0) };
        self.split_if_too_long(pieces);
        if !self.in_transaction && !self.keeps_turns_whole {
            self.close_entry(pieces); // complete effects need not wait for the long command
        }
        self.words.add(args.iter().map(|range| &rest[range.clone()]), false);
        self.note_if_message(&rest[args[0].clone()]);
        self.append(&rest[..used], self.is_move(rest, args));
        self.unfinished = Some(walk);
        Ok(used)
    }

    /// Appends the next bytes of a long command to the entry.
    fn go_on(
        &mut self,
        mut walk: CommandWalk,
        rest: &[u8],
        pieces: &mut Vec<Piece>,
    ) -> Result<usize, CaptureError> {
        let used = walk
            .advance(rest, &redisraft_resp::Limits::STREAM)
            .map_err(|error| CaptureError::Resp { offset: self.offset, error })?;
        self.make_room(used + walk.announced_bytes());
        self.entry.extend_from_slice(&rest[..used]);
        match walk.is_over() {
            true => self.end_if_long_enough(pieces),
            false => self.unfinished = Some(walk),
        }
        Ok(used)
    }

    fn make_room(&mut self, bytes: usize) {
        let free = self.entry.capacity() - self.entry.len();
        if bytes > free {
            let grown = self.entry.len() > GROWN_BYTES;
            self.entry.reserve(if grown {
                bytes.max(MAX_ENTRY_BYTES - self.entry.len().min(MAX_ENTRY_BYTES))
            } else {
                bytes
            });
        }
    }

    /// Adds the entry's new bytes to the checksum.
    fn sum_up(&mut self) {
        self.checksum.update(&self.entry[self.summed_bytes..]);
        self.summed_bytes = self.entry.len();
    }

    fn take(
        &mut self,
        command: &[u8],
        args: &[Range<usize>],
        pieces: &mut Vec<Piece>,
    ) -> Result<(), CaptureError> {
        match self.classify(command, args)? {
            Command::Skip => {}
            Command::Receipts => self.control_records.extend_from_slice(command),
            Command::Select(db) => self.stream_db = db,
            Command::HiddenSlots => {
                let slots = HiddenSlots::parse(args[1..].iter().map(|range| &command[range.clone()]));
                self.hidden =
                    slots.ok_or(CaptureError::Command { offset: self.offset, command: "RAFT.STEP" })?;
            }
            Command::Author => self.author = command[args[1].clone()].to_vec(),
            Command::ImplicitDeletion => {
                let noted = self.causes.note(self.stream_db, args[1..].iter().map(|it| &command[it.clone()]));
                noted.ok_or(CaptureError::Command { offset: self.offset, command: "RAFT.LAPSE" })?
            }
            Command::Mark(_) | Command::Snapshot(..) if self.in_transaction => {
                return Err(CaptureError::MarkInTransaction { offset: self.offset });
            }
            Command::Mark(mark) => self.end_batch(mark, pieces),
            Command::Snapshot(mark, attempt) => {
                if mark.sequence > 0 {
                    self.end_batch(mark, pieces);
                }
                self.close_entry(pieces);
                pieces.push(Piece::Snapshot { attempt });
            }
            Command::Multi => {
                self.split_if_too_long(pieces);
                self.append(command, false);
                self.in_transaction = true;
            }
            Command::Exec => {
                self.append(command, false);
                self.in_transaction = false;
            }
            Command::Effect => {
                self.split_if_too_long(pieces);
                self.words.add(args.iter().map(|range| &command[range.clone()]), true);
                self.note_if_message(&command[args[0].clone()]);
                match args {
                    // Naming the key twice has the same effect, and hides no write from a reader.
                    [name, key] if moves::imitates_mark(&command[name.clone()], &command[key.clone()]) => {
                        self.append(&moves::deletion(&[&command[key.clone()]; 2]), false)
                    }
                    _ => {
                        self.append(command, self.is_move(command, args));
                        let start = self.entry.len() - command.len();
                        self.causes.spell(self.stream_db, &mut self.entry[start..], args, self.in_move);
                        if !self.author.is_empty() && authors::is_kept_for(&command[args[0].clone()]) {
                            authors::append_control_record(&mut self.control_records, start, &self.author);
                        }
                    }
                }
            }
        }
        self.end_if_long_enough(pieces);
        Ok(())
    }

    fn end_if_long_enough(&mut self, pieces: &mut Vec<Piece>) {
        if !self.in_transaction && !self.keeps_turns_whole && self.entry.len() >= ENTRY_TARGET_BYTES {
            self.close_entry(pieces);
        }
    }

    fn classify(&self, command: &[u8], args: &[Range<usize>]) -> Result<Command, CaptureError> {
        let offset = self.offset;
        let Some(name) = args.first().map(|range| &command[range.clone()]) else { return Ok(Command::Skip) };
        let number = |i: usize| -> Option<u64> {
            std::str::from_utf8(&command[args.get(i)?.clone()]).ok()?.parse().ok()
        };
        // The length tells nearly all effects apart before any byte is compared.
        Ok(match name.len() {
            4 if self.keeps_turns_whole && is_control_record(command) => Command::Receipts,
            4 if name.eq_ignore_ascii_case(b"PING") && Record::decode(command).is_none() => Command::Skip,
            4 if name.eq_ignore_ascii_case(b"EXEC") => Command::Exec,
            5 if name.eq_ignore_ascii_case(b"MULTI") => Command::Multi,
            6 if name.eq_ignore_ascii_case(b"SELECT") => {
                let db = number(1).and_then(|db| u32::try_from(db).ok());
                Command::Select(db.ok_or(CaptureError::Command { offset, command: "SELECT" })?)
            }
            8 if name.eq_ignore_ascii_case(b"REPLCONF") => Command::Skip,
            9 if name.eq_ignore_ascii_case(moves::SLOTS.to_bytes()) => Command::HiddenSlots,
            9 if name.eq_ignore_ascii_case(b"RAFT.MARK") => match (number(1), number(2)) {
                (Some(epoch), Some(sequence)) if args.len() == 3 => Command::Mark(Mark { epoch, sequence }),
                (Some(epoch), Some(sequence)) => {
                    let attempt = number(3).ok_or(CaptureError::Command { offset, command: "RAFT.MARK" })?;
                    Command::Snapshot(Mark { epoch, sequence }, attempt)
                }
                _ => return Err(CaptureError::Command { offset, command: "RAFT.MARK" }),
            },
            10 if name == causes::NOTE.to_bytes() => Command::ImplicitDeletion,
            11 if name == authors::NOTE.to_bytes() && args.len() == 2 => Command::Author,
            _ => Command::Effect,
        })
    }

    #[inline(always)]
    fn is_move(&self, command: &[u8], args: &[Range<usize>]) -> bool {
        if self.stream_db != 0 || self.hidden.is_empty() {
            return false;
        }
        let word = |at: usize| args.get(at).map(|range| &command[range.clone()]);
        let key = word(if word(0) == Some(b"BLESS") { 2 } else { 1 });
        word(0).zip(key).is_some_and(|(name, key)| self.hidden.is_move(name, key))
    }

    fn append(&mut self, command: &[u8], is_move: bool) {
        if is_move != self.in_move || self.stream_db != self.entry_db {
            self.mark_move(is_move);
            self.select(self.stream_db);
        }
        self.make_room(command.len());
        self.entry.extend_from_slice(command);
    }

    fn mark_move(&mut self, is_move: bool) {
        if std::mem::replace(&mut self.in_move, is_move) != is_move {
            self.select(moves::DATABASE);
            self.entry.extend_from_slice(&moves::deletion(&[if is_move {
                moves::BEGIN
            } else {
                moves::END
            }]));
        }
    }

    fn select(&mut self, db: u32) {
        if std::mem::replace(&mut self.entry_db, db) != db {
            put_select(&mut self.entry, db);
        }
    }

    fn close_entry(&mut self, pieces: &mut Vec<Piece>) {
        self.mark_move(false);
        self.select(0);
        self.make_room(self.control_records.len());
        self.entry.extend_from_slice(&std::mem::take(&mut self.control_records));
        if !self.entry.is_empty() {
            self.sum_up();
            self.summed_bytes = 0;
            let crc = std::mem::take(&mut self.checksum).finalize();
            pieces.push(Piece::Effects(Effects { payload: self.entry.split().freeze(), crc }));
            // Free the spare capacity after a huge transaction, which would otherwise stay allocated.
            if self.entry.capacity() > 2 * ENTRY_TARGET_BYTES {
                self.entry = BytesMut::new();
            }
        }
        pieces.extend(self.marks.drain(..).map(Piece::Mark));
    }
}

fn put_select(out: &mut BytesMut, db: u32) {
    let db = db.to_string();
    out.extend_from_slice(format!("*2\r\n$6\r\nSELECT\r\n${}\r\n{db}\r\n", db.len()).as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::records::receipts::{Logged, Scanner};
    use redisraft_model::records::timestamp::sample::entry;

    fn command(words: &str) -> Vec<u8> {
        let mut out = Vec::new();
        redisraft_resp::encode_command(&mut out, &words.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        out
    }

    fn stream(commands: &[&str]) -> Vec<u8> {
        commands.iter().flat_map(|c| command(c)).collect()
    }

    fn effects(commands: &[&str]) -> Piece {
        let payload = Bytes::from(stream(commands));
        Piece::Effects(Effects { crc: crc32fast::hash(&payload), payload })
    }

    fn mark(sequence: u64) -> Piece {
        Piece::Mark(Mark { epoch: 7, sequence })
    }

    fn pieces(bytes: &[u8]) -> Vec<Piece> {
        let (mut capture, mut out) = (Capture::new(0), Vec::new());
        assert_eq!(capture.feed(bytes, &mut out), Ok(bytes.len()));
        out
    }

    #[test]
    fn effects_on_hidden_slots_stand_between_marks_that_no_client_can_write() {
        // The slot of a is 15495, and that of b is 3300.
        let bytes = stream(&[
            "DEL a",
            "RAFT.STEP 0 9 15495 15495",
            "MSET a 1",
            "HDEL a f",
            "DEL b",
            "PUBLISH a m",
            "DEL __raft_move_begin__",
            "UNLINK a",
        ]);
        let [begin, end] =
            ["DEL __raft_move_begin__", "DEL __raft_move_end__"].map(|mark| ["SELECT 1", mark, "SELECT 0"]);
        let others = ["DEL b", "PUBLISH a m", "DEL __raft_move_begin__ __raft_move_begin__"];
        let marked =
            [&["DEL a"][..], &begin, &["MSET a 1", "HDEL a f"], &end, &others, &begin, &["UNLINK a"], &end];
        assert_eq!(pieces(&bytes), [effects(&marked.concat())]);
    }

    #[test]
    fn an_entry_ends_where_the_server_has_forked() {
        let bytes = stream(&[
            "SET a 1",
            "RAFT.MARK 7 1",
            "SELECT 2",
            "SET b 1",
            "RAFT.MARK 7 2 5",
            "SET c 1",
            "RAFT.MARK 7 0 6",
        ]);
        let snapshot = |attempt| Piece::Snapshot { attempt };
        let first = effects(&["SET a 1", "SELECT 2", "SET b 1", "SELECT 0"]);
        let second = effects(&["SELECT 2", "SET c 1", "SELECT 0"]);
        assert_eq!(pieces(&bytes), [first, mark(1), mark(2), snapshot(5), second, snapshot(6)]);
        let (mut capture, mut out) = (Capture::new(0), Vec::new());
        assert!(capture.feed(&stream(&["RAFT.MARK 7 2 x"]), &mut out).is_err());
    }

    #[test]
    fn effects_gather_and_marks_are_stripped() {
        let bytes = stream(&["SET a 1", "RAFT.MARK 7 1", "PING", "RAFT.MARK 7 2", "SET b 1"]);
        assert_eq!(pieces(&bytes), [effects(&["SET a 1", "SET b 1"]), mark(1), mark(2)]);
        assert_eq!(pieces(&stream(&["PING", "RAFT.MARK 7 3"])), [mark(3)]);
    }

    fn with_receipts() -> Capture {
        let mut capture = Capture::new(0);
        capture.keep_turns_whole(true);
        capture
    }

    #[test]
    fn effects_wait_for_their_receipts_which_end_the_entry() {
        let (mut capture, mut out, receipts) = (with_receipts(), Vec::new(), entry("PING raft~receipts~x"));
        capture.feed(&stream(&["SELECT 2", "SET a 1"]), &mut out).unwrap();
        assert_eq!((&out[..], capture.passed_offset()), (&[][..], stream(&["SELECT 2"]).len() as u64));
        capture.feed(&[receipts.clone(), stream(&["RAFT.MARK 7 1", "SET b 1"])].concat(), &mut out).unwrap();
        let [Piece::Effects(first), Piece::Mark(_)] = &out[..] else { panic!("{out:?}") };
        assert_eq!(first.payload, [stream(&["SELECT 2", "SET a 1", "SELECT 0"]), receipts].concat());
        assert_eq!(first.crc, crc32fast::hash(first));
    }

    #[test]
    fn a_turn_that_fills_several_entries_says_so_in_each() {
        let (mut out, mut found, mut scanner) = (Vec::new(), Vec::new(), Scanner::new(0));
        let long = format!("SET a {}", "x".repeat(WHOLE_TURN_BYTES));
        let bytes = stream(&[&long, "RAFT.MARK 7 1", &long, &long, "SET b 1", "RAFT.MARK 7 2"]);
        with_receipts().feed(&bytes, &mut out).unwrap();
        let splits = out.iter().filter_map(|piece| {
            let Piece::Effects(effects) = piece else { return None };
            scanner.read(0, effects, &mut found);
            Some(found.pop())
        });
        let splits: Vec<_> = splits.collect();
        let Some(Logged::Split { turn, .. }) = splits[1] else { panic!("{splits:?}") };
        let split = |is_over| Some(Logged::Split { turn, is_over });
        assert_eq!(splits, [None, split(false), split(false), split(true)]);
    }

    #[test]
    fn each_entry_starts_and_ends_in_database_0() {
        let (mut capture, mut out) = (Capture::new(0), Vec::new());
        capture.feed(&stream(&["SELECT 3", "SET a 1"]), &mut out).unwrap();
        capture.feed(&stream(&["SET b 1", "SELECT 0", "SET c 1"]), &mut out).unwrap();
        let first = effects(&["SELECT 3", "SET a 1", "SELECT 0"]);
        let second = effects(&["SELECT 3", "SET b 1", "SELECT 0", "SET c 1"]);
        assert_eq!(out, [first, second]);
    }

    #[test]
    fn a_transaction_is_never_split_at_whatever_byte_the_reads_end() {
        let bytes = stream(&["SET x 1", "MULTI", "SELECT 2", "INCR a", "EXEC", "RAFT.MARK 7 9"]);
        for cut in 0..=bytes.len() {
            let (mut capture, mut out) = (Capture::new(100), Vec::new());
            let used = capture.feed(&bytes[..cut], &mut out).unwrap();
            assert_eq!(capture.offset(), 100 + used as u64);
            assert_eq!(used + capture.feed(&bytes[used..], &mut out).unwrap(), bytes.len());
            for piece in &out {
                let Piece::Effects(payload) = piece else { continue };
                let text = String::from_utf8_lossy(payload);
                assert_eq!(text.contains("MULTI"), text.contains("EXEC"), "cut at {cut}: {text}");
            }
            assert_eq!(out.last(), Some(&mark(9)));
            assert!(capture.is_empty());
        }
    }

    #[test]
    fn a_long_pipeline_becomes_several_entries() {
        let value = "v".repeat(1000);
        let set = command(&format!("SET k {value}"));
        let all = set.repeat(3 * ENTRY_TARGET_BYTES / set.len());
        let lengths: Vec<usize> = pieces(&all)
            .iter()
            .map(|piece| match piece {
                Piece::Effects(payload) => payload.len(),
                Piece::Mark(_) | Piece::Snapshot { .. } => 0,
            })
            .collect();
        assert_eq!(lengths.iter().sum::<usize>(), all.len());
        assert!(lengths.len() >= 3 && lengths.iter().all(|n| *n < ENTRY_TARGET_BYTES + set.len()));
    }

    #[test]
    fn a_long_transaction_is_one_entry() {
        let set = command(&format!("SET k {}", "v".repeat(1000)));
        let sets = set.repeat(2 * ENTRY_TARGET_BYTES / set.len());
        let bytes = [command("MULTI"), sets, command("EXEC"), command("RAFT.MARK 7 1")].concat();
        let out = pieces(&bytes);
        assert!(
            matches!(&out[..], [Piece::Effects(payload), Piece::Mark(_)] if payload.ends_with(b"EXEC\r\n"))
        );
    }

    /// A long command gives the same entry however it is split, and none of it stays in the buffer.
    #[test]
    fn a_long_command_is_taken_as_it_comes() {
        let long = "v".repeat(3 * LONG_COMMAND_BYTES);
        let many = "k v ".repeat(LONG_COMMAND_BYTES / 10);
        let commands = [
            "SET a 1",
            "SELECT 4",
            &format!("SET long {long}"),
            "RAFT.MARK 7 1",
            "MULTI",
            &format!("MSET {}", many.trim_end()),
            "SELECT 2",
            &format!("SET long {long}"),
            "EXEC",
            "RAFT.MARK 7 2",
            "SET b 1",
        ];
        let bytes = stream(&commands);
        let effects = |pieces: &[Piece]| -> Vec<u8> {
            let payload = |piece: &Piece| match piece {
                Piece::Effects(effects) => {
                    assert_eq!(crc32fast::hash(effects), effects.crc);
                    effects.to_vec()
                }
                Piece::Mark(_) | Piece::Snapshot { .. } => Vec::new(),
            };
            pieces.iter().flat_map(payload).collect()
        };
        let whole = effects(&pieces(&bytes));
        for step in [997, LONG_COMMAND_BYTES / 3, LONG_COMMAND_BYTES, 2 * LONG_COMMAND_BYTES + 1] {
            let (mut capture, mut out) = (Capture::new(100), Vec::new());
            let (mut from, mut arrived) = (0, 0);
            while from < bytes.len() {
                arrived = (arrived + step).min(bytes.len());
                from += capture.feed(&bytes[from..arrived], &mut out).unwrap();
                assert_eq!(capture.offset(), 100 + from as u64);
                assert!(arrived - from <= LONG_COMMAND_BYTES, "{} bytes wait", arrived - from);
            }
            let marks: Vec<&Piece> = out.iter().filter(|piece| matches!(piece, Piece::Mark(_))).collect();
            assert_eq!(marks, [&mark(1), &mark(2)]);
            let without_selects = |bytes: &[u8]| {
                let (mut said, mut at, mut args, mut database) = (Vec::new(), 0, Vec::new(), Vec::new());
                while let Some(used) =
                    redisraft_resp::parse_command(&bytes[at..], &redisraft_resp::Limits::STREAM, &mut args)
                        .unwrap()
                {
                    let words: Vec<&[u8]> = args.iter().map(|range| &bytes[at..][range.clone()]).collect();
                    match words[0] {
                        b"SELECT" => database = words[1].to_vec(),
                        _ => said.push((database.clone(), bytes[at..at + used].to_vec())),
                    }
                    at += used;
                }
                said
            };
            assert!(without_selects(&effects(&out)) == without_selects(&whole), "step {step}");
        }
    }

    #[test]
    fn garbage_is_an_error_with_its_offset() {
        let (mut capture, mut out) = (Capture::new(50), Vec::new());
        let bytes = [stream(&["SET a 1"]), b"*1\r\n$x\r\n".to_vec()].concat();
        let error = capture.feed(&bytes, &mut out).unwrap_err();
        assert!(error.to_string().contains(&format!("offset {}", 50 + command("SET a 1").len())), "{error}");
        let bad = stream(&["RAFT.MARK 7"]);
        assert!(matches!(Capture::new(0).feed(&bad, &mut out), Err(CaptureError::Command { .. })));
        for mark in ["RAFT.MARK 7 1", "RAFT.MARK 7 1 2"] {
            let (multi, inside) = (command("MULTI"), stream(&["MULTI", mark]));
            let error = Capture::new(0).feed(&inside, &mut out);
            assert_eq!(error, Err(CaptureError::MarkInTransaction { offset: multi.len() as u64 }));
        }
    }
}
