//! The local server's replication stream on the leader: the handshake, and the effects, marks and databases in it.

use crate::Seeds;
use crate::input::{Input, pieces};
use crate::memory::within;
use redisraft_model::records::implicit_deletions::without_causes;
use redisraft_net::CaptureRequest;
use redisraft_net::fuzz::Capture as Link;
use redisraft_node::replication::capture::{Capture, CaptureError, Mark, Piece};
use redisraft_resp::{Limits, encode_command, parse_command};

/// Handshake or stream, length of a piece, and then what arrives.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    let (mode, step) = (input.u8(), input.u8());
    let bytes = input.rest();
    let limit_bytes = (64 << 10) + 64 * bytes.len();
    within(limit_bytes, || if mode % 4 == 0 { handshake(step, bytes) } else { stream(step, bytes) });
}

fn handshake(step: u8, bytes: &[u8]) {
    let request = CaptureRequest {
        address: ([127, 0, 0, 1], 6379).into(),
        in_tls: false,
        secret: "secret".into(),
        replid: "r".repeat(40),
        next_offset: 101,
    };
    let mut link = Link::new(request);
    for (position, piece) in pieces(bytes, step).enumerate() {
        if link.receive(piece).is_err() {
            return;
        }
        if link.is_up() {
            let rest = &bytes[position * usize::from(step.max(1))..];
            assert!(rest.len() >= link.stream().len(), "what is behind the handshake is stream");
            assert!(bytes.starts_with(b"+OK") || bytes.starts_with(b"\n"));
            return;
        }
    }
}

/// What a stream says, in order, as a simple reader sees it.
#[derive(Clone, Debug, PartialEq)]
enum Said {
    /// A database, and a command in it.
    Effect(u32, Vec<u8>),
    Mark(Mark),
    Snapshot(u64),
}

/// The note that gives a deletion its cause.
const NOTE: &[u8] = b"RAFT.LAPSE";
/// A `DEL` of one of these in database 1 marks the effects of a move of slots.
const MOVE_KEYS: [&[u8]; 2] = [b"__raft_move_begin__", b"__raft_move_end__"];

impl Said {
    /// The words of an effect.
    fn words(&self) -> Vec<&[u8]> {
        let Said::Effect(_, command) = self else { return Vec::new() };
        let mut args = Vec::new();
        parse_command(command, &Limits::STREAM, &mut args).expect("it was parsed before");
        args.into_iter().map(|range| &command[range]).collect()
    }

    fn is(&self, name: &[u8]) -> bool {
        self.words().first().is_some_and(|word| word.eq_ignore_ascii_case(name))
    }

    fn looks_like_mark_of_move(&self) -> bool {
        matches!(self.words()[..], [b"DEL", key] if MOVE_KEYS.contains(&key))
    }

    /// A client's `DEL` that looks like a mark names its key twice in the log.
    fn as_logged(&self) -> Said {
        let (Said::Effect(database, _), true) = (self, self.looks_like_mark_of_move()) else {
            return self.clone();
        };
        let (key, mut command) = (self.words()[1], Vec::new());
        encode_command(&mut command, &[b"DEL", key, key]);
        Said::Effect(*database, command)
    }
}

fn stream(step: u8, bytes: &[u8]) {
    let expected: Vec<Said> = simple_reading(bytes).iter().map(Said::as_logged).collect();
    let has_note = bytes.windows(NOTE.len()).any(|window| window == NOTE);
    for step in [usize::from(step.max(1)), bytes.len().max(1)] {
        let (pieces, consumed, end) = feed_in(bytes, step);
        let said = flattened(&pieces, has_note);
        let effects = |said: &[Said]| -> Vec<Said> {
            said.iter().filter(|said| matches!(said, Said::Effect(..))).cloned().collect()
        };
        let (all, got) = (effects(&expected), effects(&said));
        assert!(consumed <= bytes.len() && all.starts_with(&got), "{got:?} of {all:?}");
        let others = |said: &Said| !matches!(said, Said::Effect(..));
        let marks: Vec<&Said> = expected.iter().filter(|said| others(said)).collect();
        let got_marks: Vec<&Said> = said.iter().filter(|said| others(said)).collect();
        assert!(marks.starts_with(&got_marks), "{got_marks:?} of {marks:?}");
        if end.is_none() && !is_in_transaction(&expected) {
            // An HDEL waits for the next command, which may be its note.
            assert!(all[got.len()..].iter().all(|rest| rest.is(b"HDEL")), "{got:?} of {all:?}");
            assert_eq!(got_marks.len(), marks.len());
        }
        // All effects of a batch are before its mark; a snapshot is of exactly what is before it.
        for (number, mark) in got_marks.iter().enumerate() {
            let before = |said: &[Said]| {
                let end =
                    said.iter().enumerate().filter(|(_, said)| others(said)).nth(number).expect("a mark").0;
                effects(&said[..end]).len()
            };
            let (in_stream, in_pieces) = (before(&expected), before(&said));
            assert!(in_pieces >= in_stream, "mark {number} comes before effects of its batch");
            assert!(in_pieces == in_stream || matches!(mark, Said::Mark(_)));
        }
    }
}

fn feed_in(bytes: &[u8], step: usize) -> (Vec<Piece>, usize, Option<CaptureError>) {
    const START: u64 = 100;
    let (mut capture, mut pieces, mut at, mut end) = (Capture::new(START), Vec::new(), 0, 0);
    loop {
        match capture.feed(&bytes[at..end], &mut pieces) {
            Ok(used) => at += used,
            Err(error) => return (pieces, (capture.offset() - START) as usize, Some(error)),
        }
        assert_eq!(capture.offset(), START + at as u64);
        if end == bytes.len() {
            return (pieces, at, None);
        }
        end = bytes.len().min(end + step);
    }
}

fn simple_reading(bytes: &[u8]) -> Vec<Said> {
    let (mut said, mut at, mut database, mut args) = (Vec::new(), 0, 0, Vec::new());
    while let Ok(Some(used)) = parse_command(&bytes[at..], &Limits::STREAM, &mut args) {
        let command = &bytes[at..at + used];
        let word =
            |i: usize| args.get(i).map_or(&b""[..], |range: &std::ops::Range<usize>| &command[range.clone()]);
        let number = |i: usize| std::str::from_utf8(word(i)).ok().and_then(|text| text.parse::<u64>().ok());
        at += used;
        match &word(0).to_ascii_uppercase()[..] {
            b"" if args.is_empty() => {}
            b"PING" | b"REPLCONF" | b"RAFT.STEP" => {}
            _ if word(0) == NOTE => {}
            b"SELECT" => database = number(1).and_then(|db| u32::try_from(db).ok()).unwrap_or(database),
            b"RAFT.MARK" => {
                let (Some(epoch), Some(sequence)) = (number(1), number(2)) else { break };
                if args.len() == 3 || sequence > 0 {
                    said.push(Said::Mark(Mark { epoch, sequence }));
                }
                said.extend(number(3).filter(|_| args.len() > 3).map(Said::Snapshot));
            }
            name => {
                let mut command = command.to_vec();
                if matches!(name, b"DEL" | b"UNLINK" | b"HDEL") {
                    command[args[0].clone()].make_ascii_uppercase(); // the spelling is the cause
                }
                said.push(Said::Effect(database, command));
            }
        }
    }
    said
}

/// Each entry is read by itself: it starts and ends in database 0, and holds whole transactions.
fn flattened(pieces: &[Piece], has_note: bool) -> Vec<Said> {
    let mut said = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Mark(mark) => said.push(Said::Mark(*mark)),
            Piece::Snapshot { attempt } => said.push(Said::Snapshot(*attempt)),
            Piece::Effects(payload) => {
                let effects = simple_reading(payload);
                assert!(!effects.is_empty(), "an entry of nothing");
                assert!(!is_in_transaction(&effects), "half a transaction");
                assert_eq!(last_database(payload), 0, "an entry ends in database 0");
                assert!(has_note || *without_causes(payload) == payload[..], "a client has forged a cause");
                let is_mark = |it: &Said| matches!(it, Said::Effect(1, _)) && it.looks_like_mark_of_move();
                said.extend(effects.into_iter().filter(|effect| !is_mark(effect)));
            }
        }
    }
    said
}

fn is_in_transaction(said: &[Said]) -> bool {
    said.iter().rfind(|said| said.is(b"MULTI") || said.is(b"EXEC")).is_some_and(|said| said.is(b"MULTI"))
}

fn last_database(payload: &[u8]) -> u64 {
    let (mut database, mut at, mut args) = (0, 0, Vec::new());
    while let Ok(Some(used)) = parse_command(&payload[at..], &Limits::STREAM, &mut args) {
        let word = |i: usize| &payload[at..][args[i].clone()];
        if !args.is_empty() && word(0).eq_ignore_ascii_case(b"SELECT") {
            database = std::str::from_utf8(word(1)).expect("digits").parse().expect("a database");
        }
        at += used;
    }
    database
}

pub fn seeds() -> Seeds {
    let commands = |head: &[u8], commands: &[&str]| {
        let mut bytes = head.to_vec();
        for command in commands {
            encode_command(&mut bytes, &command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        bytes
    };
    let batches = ["SELECT 3", "SET a 1", "MULTI", "INCR b", "EXEC", "RAFT.MARK 7 42", "PING", "SET c 1"];
    let snapshot =
        ["SET a 1", "RAFT.MARK 7 2 5", "SELECT 1", "DEL a", "RAFT.MARK 7 0 6", "REPLCONF GETACK *"];
    let note = |event| format!("RAFT.LAPSE {event} {}", crc32fast::hash(b"k"));
    let deletions = [&note("expired"), "DEL k", "HDEL k a", "HDEL k b", &note("hexpired"), "HDEL k c"];
    let moved = ["RAFT.STEP 0 16383", "SET a 1", "SELECT 1", "del __raft_move_end__", "RAFT.MARK 7 3"];
    vec![
        ("answers", b"\x00\x04\n+OK\r\n+OK\r\n+CONTINUE\r\n*1\r\n".to_vec()),
        ("refusal", b"\x00\x09-LOADING Redis is loading\r\n".to_vec()),
        ("batches", commands(&[1, 200], &batches)),
        ("snapshot", commands(&[1, 30], &snapshot)),
        ("open", commands(&[1, 9], &["MULTI", "SET a 1"])),
        ("lapses", commands(&[1, 20], &deletions)),
        ("forged", commands(&[1, 20], &["DeL a", "uNLINK b", "hDEL c d"])),
        ("move", commands(&[1, 20], &moved)),
    ]
}
