//! Rewrites the commands of the log for the feed.
//!
//! * Each command gets the feed token as its first word, and the command filter removes it again. Clients cannot know
//!   the token, so the filter can tell fed commands from theirs. It is made when the process starts, and never leaves
//!   it. Running each command inside `RAFT` instead would cost a follower's main thread a further call.
//! * The token ends with the command's [`Span`], so that the server can say where it has failed or crashed.
//! * Consecutive short `SET`s of an entry become one `MSET`, which takes the server a third less time. The effect on each key is
//!   the same: its time to live is removed, and a `set` event is sent.
//! * `HPERSIST` is preceded by a far-away expiry for its fields. Otherwise a field that has since expired by this
//!   server's clock would be ignored, and lost.
//! * Each server forgets the names of idempotent messages (Redis 8.6) by its own clock, so it may take another `XADD` for a
//!   duplicate than the leader did. The leader's duplicates are left out, and its new entries are added even if the name is known.
//! * A deletion that the leader's server has made by itself runs inside `RAFT.EFFECT LAPSE`, which announces its cause unless the
//!   entry is replayed. Consecutive ones become one command, so that a mass expiry costs little.
//! * Pub/Sub messages of replayed or old entries are left out, because subscribers would get them twice or from the
//!   past. So are receipts, which `MONITOR` would show.
//! * The few commands that fail in a sound log are marked, or left out (`expected_errors.rs`).
//! * `RAFT.EFFECT SKIPPED` takes the place of a span at which the server has crashed, and of the record of a loss. It puts the
//!   dataset in doubt (`failures/`).
//!
//! `frontend/replay/append_only.rs` has the rules for a server that loads the commands from a file.
//!
//! Each call does a bounded amount of work, however long an entry is. Long commands are shared with the log, not
//! copied.

use super::expected_errors::{ExpectedErrors, crosses_databases};
use bytes::{Bytes, BytesMut};
use redisraft_consensus::Index;
use redisraft_model::dataset::failures::Span;
use redisraft_model::effects::stream_options::StreamOptions;
use redisraft_model::records::failures::Record;
use redisraft_model::records::implicit_deletions::Cause;
use redisraft_model::records::receipts::is_control_record;
use redisraft_net::limits::LONG_COMMAND_BYTES;
use redisraft_resp::CommandWalk;
use std::ops::Range;

/// The most commands that are merged into one, and the size of the longest `SET`. A command costs the server more than
/// a key does.
const MAX_MERGED: usize = 64;
const SHORT_BYTES: usize = 1 << 10;

/// An expiry near the latest that the server accepts, in milliseconds since 1970.
const FAR_AWAY: &[u8] = b"$14\r\n70000000000000\r\n";

const PERSIST: &[u8] = b"HPERSIST";

/// Whether Pub/Sub messages are fed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Messages {
    Deliver,
    LeaveOut,
}

/// The bytes of the log that one call translates.
const STEP_BYTES: usize = 1 << 20;
/// Shorter pieces are copied, so that they are written together with their neighbours.
const COPIED_BYTES: usize = 4096;

/// Each payload with the index of its entry, or with 0 if it is not a whole entry.
pub type Payloads = Vec<(Index, Bytes)>;

/// Payloads on their way to the server.
pub struct Source {
    payloads: Payloads,
    messages: Messages,
    /// The spans of these payloads that are left out.
    crashes: Vec<Span>,
    /// The current payload, and the offset in it.
    number: usize,
    offset: usize,
    /// A long command that is passed on or left out without parsing its arguments.
    long: Option<Long>,
}

struct Long {
    walk: CommandWalk,
    is_left_out: bool,
}

impl Source {
    pub fn new(payloads: Payloads, messages: Messages, crashes: &[Span]) -> Source {
        let is_here = |span: &&Span| payloads.iter().any(|(index, _)| *index == span.index);
        let crashes = crashes.iter().filter(is_here).copied().collect();
        Source { payloads, messages, crashes, number: 0, offset: 0, long: None }
    }

    pub fn is_over(&self) -> bool {
        self.number == self.payloads.len()
    }
}

/// Commands for the server: copied where they are short, shared with the log where they are long.
#[derive(Default)]
pub struct Output {
    parts: Vec<Bytes>,
    tail: BytesMut,
}

impl Output {
    pub fn with_capacity(bytes: usize) -> Output {
        Output { parts: Vec::new(), tail: BytesMut::with_capacity(bytes) }
    }

    pub fn copy(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    fn share(&mut self, bytes: Bytes) {
        if bytes.len() < COPIED_BYTES {
            return self.copy(&bytes);
        }
        self.end_tail();
        self.parts.push(bytes);
    }

    fn end_tail(&mut self) {
        if !self.tail.is_empty() {
            self.parts.push(self.tail.split().freeze());
        }
    }

    pub fn into_parts(mut self) -> Vec<Bytes> {
        self.end_tail();
        self.parts
    }
}

/// Commands in a row that are fed as one.
#[derive(Default)]
struct Row<'a> {
    /// The encoded name of deletions, and whether they are replayed. `None` stands for `SET`s.
    deletion: Option<(&'a [u8], Messages)>,
    /// The encoded arguments of each command, and the number of all.
    arguments: Vec<&'a [u8]>,
    count: usize,
    span: Span,
}

pub struct Translator {
    token: Vec<u8>,
    /// The arguments of the command that was parsed last.
    args: Vec<Range<usize>>,
    /// The span of that command.
    span: Span,
    errors: ExpectedErrors,
    pub has_seen_messages: bool,
}

const WHOLE: &str = "a log entry is whole commands: its checksum was verified when it was read";

impl Translator {
    pub fn new(token: Vec<u8>) -> Translator {
        let (span, errors) = Default::default();
        Translator { token, args: Vec::new(), span, errors, has_seen_messages: false }
    }

    /// The first word of a command of `span`.
    pub fn token(&self, span: Span) -> Vec<u8> {
        [&self.token[..], &span.to_bytes()].concat()
    }

    /// Translates about [`STEP_BYTES`] from where the last call stopped. `*3 SET k v` becomes `*4 <token> SET k v`.
    pub fn translate(&mut self, source: &mut Source, out: &mut Output) {
        let Source { payloads, messages, crashes, number, offset, long } = source;
        let mut row = Row { arguments: Vec::with_capacity(MAX_MERGED), ..Row::default() };
        let mut passed = 0;
        while let Some((index, payload)) = payloads.get(*number).filter(|_| passed < STEP_BYTES) {
            let rest = &payload[*offset..];
            self.span = Span::of_command(*index, *offset);
            let used = if rest.is_empty() {
                self.end_row(&mut row, out);
                (*number, *offset) = (*number + 1, 0);
                continue;
            } else if let Some(command) = long {
                let next = &rest[..rest.len().min(STEP_BYTES)];
                let used = command.walk.advance(next, &redisraft_resp::Limits::STREAM).expect(WHOLE);
                if !command.is_left_out {
                    out.share(payload.slice(*offset..*offset + used));
                }
                long.take_if(|command| command.walk.is_over());
                used
            } else if let Some(used) = self.parse(rest) {
                if !self.skips(rest, crashes, &mut row, out) {
                    self.errors.before(|at| rest.get(self.args.get(at)?.clone()));
                    self.translate_one(&rest[..used], *messages, &mut row, out);
                }
                used
            } else {
                self.end_row(&mut row, out);
                let (walk, used) =
                    CommandWalk::begin(rest, &redisraft_resp::Limits::STREAM).expect(WHOLE).expect(WHOLE);
                let is_left_out = self.skips(rest, crashes, &mut row, out)
                    || *messages == Messages::LeaveOut && is_message(rest, &self.args);
                if !is_left_out {
                    self.start_command(walk.arguments(), self.span, out);
                }
                *long = Some(Long { walk, is_left_out });
                used
            };
            *offset += used;
            passed += used;
        }
        self.end_row(&mut row, out);
    }

    /// Parses the first command and returns its length. For a long command it returns `None`, and `args` holds only
    /// the first arguments.
    fn parse(&mut self, rest: &[u8]) -> Option<usize> {
        let near = &rest[..rest.len().min(LONG_COMMAND_BYTES)];
        let used = redisraft_resp::parse_command(near, &redisraft_resp::Limits::STREAM, &mut self.args)
            .expect(WHOLE);
        let name = self.args.first().map_or(&[][..], |range| &near[range.clone()]);
        self.has_seen_messages |= is_message(near, &self.args);
        // These commands must be parsed whole, however long they are.
        let is_rewritten = || {
            name.eq_ignore_ascii_case(PERSIST)
                || crosses_databases(name)
                || idempotent(near, &self.args).is_some()
        };
        if used.is_none() && (name.is_empty() || is_rewritten()) {
            return Some(
                redisraft_resp::parse_command(rest, &redisraft_resp::Limits::STREAM, &mut self.args)
                    .expect(WHOLE)
                    .expect(WHOLE),
            );
        }
        used
    }

    /// Whether the command that was parsed last is left out, because the server has crashed at its span. A `SELECT`
    /// stays, as the commands after the span need it.
    #[inline]
    fn skips(&self, command: &[u8], crashes: &[Span], row: &mut Row, out: &mut Output) -> bool {
        let Span { index, first: offset, .. } = self.span;
        let Some(crash) = crashes.iter().find(|crash| crash.contains(index, offset as usize)) else {
            return false;
        };
        if crash.first == offset {
            self.end_row(row, out);
            self.write([&b"RAFT.EFFECT"[..], b"SKIPPED"].into_iter(), *crash, out);
        }
        self.args.first().is_none_or(|name| !command[name.clone()].eq_ignore_ascii_case(b"SELECT"))
    }

    /// Translates a record about failures. Returns `false` for any other command.
    fn translate_record(&self, command: &[u8], out: &mut Output) -> bool {
        match Record::decode(command) {
            None => return false,
            Some(Record::Expected { errors }) => self.write(
                [b"RAFT.EFFECT", &b"ERRORS"[..], errors.to_string().as_bytes()].into_iter(),
                self.span,
                out,
            ),
            Some(Record::Lost(_)) => {
                self.write([&b"RAFT.EFFECT"[..], b"SKIPPED"].into_iter(), self.span, out)
            }
            Some(Record::Mended { .. } | Record::Gap) => {}
        }
        true
    }

    fn translate_one<'a>(&self, command: &'a [u8], messages: Messages, row: &mut Row<'a>, out: &mut Output) {
        if messages == Messages::LeaveOut && is_message(command, &self.args) || is_control_record(command) {
            return;
        }
        if is_short_set(command, &self.args) {
            return self.merge(command, None, row, out);
        }
        if let [name, _, fields @ ..] = &self.args[..]
            && Cause::of(&command[name.clone()], command.len()).is_some()
        {
            // The length of each such name has one digit.
            self.merge(command, Some((&command[name.start - 4..name.end + 2], messages)), row, out);
            if !fields.is_empty() || command[name.clone()].eq_ignore_ascii_case(b"HDEL") {
                self.end_row(row, out); // the next key would be taken for a field
            }
            return;
        }
        self.end_row(row, out);
        if self.errors.is_misplaced(|at| command.get(self.args.get(at)?.clone())) {
            return log::warn!(
                "a MOVE or COPY of the log is left out, as Valkey has replicated it in the wrong database under release \
                 0.1: run RAFT.DEBUG DIGEST to find a difference"
            );
        }
        if self.translate_record(command, out) || self.translate_idempotent(command, out) {
            return;
        }
        self.keep_fields(command, out);
        let first = self.args.first().map_or(0, |range| range.start);
        let header = command[..first].iter().position(|b| *b == b'\n').map_or(0, |n| n + 1);
        self.start_command(self.args.len(), self.span, out);
        out.copy(&command[header..]);
    }

    /// Translates an `XADD` that names its message, or an `XIDMPRECORD`. Returns `false` for any other command.
    fn translate_idempotent(&self, command: &[u8], out: &mut Output) -> bool {
        let words = || self.args.iter().map(|range| &command[range.clone()]);
        let tried = [&b"RAFT.EFFECT"[..], b"TRY"].into_iter();
        if words().next().is_some_and(|name| name.eq_ignore_ascii_case(b"XIDMPRECORD")) {
            self.write(tried.chain(words()), self.span, out);
            return true;
        }
        let Some(options) = idempotent(command, &self.args) else { return false };
        // The leader has replaced `*` by the id of a new entry.
        if words().nth(options.end).is_some_and(|id| !id.starts_with(b"*")) {
            self.write(words(), self.span, out);
            // This fails unless the server has skipped the entry. Only its master may give it a `LIMIT` with an exact trim.
            let left_out = || options.idempotence.iter().chain(&options.limits);
            let plain = words().enumerate().filter(|(at, _)| !left_out().any(|option| option.contains(at)));
            self.write(tried.chain(plain.map(|(_, word)| word)), self.span, out);
        }
        true
    }

    fn write<'a>(&self, words: impl Iterator<Item = &'a [u8]>, span: Span, out: &mut Output) {
        let (token, mut command) = (self.token(span), Vec::new());
        let mut all: Vec<&[u8]> = vec![&token];
        words.for_each(|word| all.push(word));
        redisraft_resp::encode_command(&mut command, &all);
        out.share(command.into());
    }

    /// Adds the command that was parsed last to the row, or begins the next row with it.
    fn merge<'a>(
        &self,
        command: &'a [u8],
        deletion: Option<(&'a [u8], Messages)>,
        row: &mut Row<'a>,
        out: &mut Output,
    ) {
        if row.deletion != deletion || row.arguments.len() == MAX_MERGED {
            self.end_row(row, out);
        }
        let first = if row.arguments.is_empty() { self.span.first } else { row.span.first };
        (row.deletion, row.span) = (deletion, Span { first, ..self.span });
        row.arguments.push(&command[self.args[0].end + 2..]);
        row.count += self.args.len() - 1;
    }

    fn end_row(&self, row: &mut Row, out: &mut Output) {
        let count = std::mem::take(&mut row.count);
        match (row.arguments.len(), row.deletion) {
            (0, _) => return,
            (commands, None) => {
                self.start_command(1 + count, row.span, out);
                out.copy(if commands == 1 { b"$3\r\nSET\r\n" } else { b"$4\r\nMSET\r\n" });
            }
            (_, Some((name, messages))) => {
                self.start_command(4 + count, row.span, out);
                out.copy(b"$11\r\nRAFT.EFFECT\r\n$5\r\nLAPSE\r\n");
                out.copy(if messages == Messages::Deliver { b"$3\r\nNEW\r\n" } else { b"$3\r\nOLD\r\n" });
                out.copy(name);
            }
        }
        row.arguments.drain(..).for_each(|arguments| out.copy(arguments));
    }

    /// Writes the `HPEXPIREAT` that keeps the fields of an `HPERSIST` alive.
    fn keep_fields(&self, command: &[u8], out: &mut Output) {
        let [name, key, ..] = &self.args[..] else { return };
        if command[name.clone()].eq_ignore_ascii_case(PERSIST) {
            self.start_command(self.args.len() + 1, self.span, out);
            out.copy(b"$10\r\nHPEXPIREAT\r\n");
            out.copy(&command[name.end + 2..key.end + 2]);
            out.copy(FAR_AWAY);
            out.copy(&command[key.end + 2..]);
        }
    }

    /// Writes the header and the token for a command of `words` words.
    fn start_command(&self, words: usize, span: Span, out: &mut Output) {
        out.copy(format!("*{}\r\n${}\r\n", words + 1, self.token.len() + Span::BYTES).as_bytes());
        out.copy(&self.token);
        out.copy(&span.to_bytes());
        out.copy(b"\r\n");
    }
}

/// The options of an `XADD` that names its message, or `None` for any other command.
fn idempotent(command: &[u8], args: &[Range<usize>]) -> Option<StreamOptions> {
    let word = |at: usize| args.get(at).map(|range| &command[range.clone()]);
    word(0).filter(|name| name.eq_ignore_ascii_case(b"XADD"))?;
    Some(StreamOptions::of(word)).filter(|options| options.idempotence.is_some())
}

fn is_message(command: &[u8], args: &[Range<usize>]) -> bool {
    args.first().is_some_and(|name| redisraft_model::effects::touched::is_message(&command[name.clone()]))
}

/// Whether this is a short `SET` without options.
fn is_short_set(command: &[u8], args: &[Range<usize>]) -> bool {
    let [name, _, _] = args else { return false };
    command.len() <= SHORT_BYTES && command[name.clone()].eq_ignore_ascii_case(b"SET")
}

/// Takes the span off each `token` in a part of the feed.
#[cfg(test)]
pub fn without_spans(fed: &[u8], token: &str) -> Vec<u8> {
    let (start, mut rest, mut out) = (format!("${}\r\n{token}", token.len() + Span::BYTES), fed, Vec::new());
    while let Some((byte, after)) = rest.split_first() {
        match rest.strip_prefix(start.as_bytes()) {
            Some(span) => {
                out.extend(format!("${}\r\n{token}", token.len()).bytes());
                rest = &span[Span::BYTES..];
            }
            None => {
                out.push(*byte);
                rest = after;
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::records::timestamp::sample::entry;

    const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    const DEL: &[u8] = b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n";

    fn encoded(words: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        redisraft_resp::encode_command(&mut out, words);
        out
    }

    fn translated(payloads: &[Bytes]) -> Vec<u8> {
        translated_as(payloads, Messages::Deliver)
    }

    fn translated_as(payloads: &[Bytes], messages: Messages) -> Vec<u8> {
        without_spans(&with_spans(payloads, messages, &[]), "tok")
    }

    /// The payloads are those of the entries from 1 on.
    fn with_spans(payloads: &[Bytes], messages: Messages, crashes: &[Span]) -> Vec<u8> {
        let payloads = (1..).zip(payloads.iter().cloned()).collect();
        let (mut source, mut bytes) = (Source::new(payloads, messages, crashes), Vec::new());
        let mut translator = Translator::new(b"tok".to_vec());
        while !source.is_over() {
            let mut out = Output::default();
            translator.translate(&mut source, &mut out);
            let parts = out.into_parts();
            assert!(parts.iter().map(Bytes::len).sum::<usize>() < 2 * STEP_BYTES + LONG_COMMAND_BYTES);
            bytes.extend(parts.concat());
        }
        bytes
    }

    #[test]
    fn sets_in_a_row_of_one_entry_are_fed_as_one() {
        let other = encoded(&[b"set", b"other", b"w"]);
        let kept = encoded(&[b"SET", b"k", b"v", b"KEEPTTL"]);
        let long = encoded(&[b"SET", b"k", &[b'x'; SHORT_BYTES]]);
        let payloads =
            [&[SET, &other[..], SET].concat()[..], &kept, &long, SET, DEL].map(Bytes::copy_from_slice);
        let bytes = translated(&payloads);
        let expected = [
            encoded(&[b"tok", b"MSET", b"k", b"v", b"other", b"w", b"k", b"v"]),
            encoded(&[b"tok", b"SET", b"k", b"v", b"KEEPTTL"]),
            encoded(&[b"tok", b"SET", b"k", &[b'x'; SHORT_BYTES]]),
            encoded(&[b"tok", b"SET", b"k", b"v"]),
            encoded(&[b"tok", b"DEL", b"k"]),
        ];
        assert_eq!(bytes, expected.concat());
    }

    #[test]
    fn consecutive_implicit_deletions_are_fed_as_one_and_announced_unless_replayed() {
        let logged = entry("SET a 1;dEL a;dEL b;DeL c;DEL d;hDEL h f;HdEL h g;HdEL h i;uNLINK e;SET a 2");
        let fed =
            "tok SET a 1;% dEL a b;% DeL c;tok DEL d;% hDEL h f;% HdEL h g;% HdEL h i;% uNLINK e;tok SET a 2";
        for (messages, age) in [(Messages::Deliver, "NEW"), (Messages::LeaveOut, "OLD")] {
            let fed = entry(&fed.replace('%', &format!("tok RAFT.EFFECT LAPSE {age}")));
            assert_eq!(translated_as(&[logged.clone().into()], messages), fed);
        }
    }

    /// Each fed command with its span, whose offsets count the commands of `logged`.
    fn spans(logged: &str, crashes: &[(usize, usize)]) -> Vec<String> {
        let commands: Vec<&str> = logged.split(';').collect();
        let offsets: Vec<u32> =
            (0..commands.len()).map(|at| entry(&commands[..at].join(";")).len() as u32).collect();
        let crash =
            |&(first, last): &(usize, usize)| Span { index: 2, first: offsets[first], last: offsets[last] };
        let crashes: Vec<Span> = crashes.iter().map(crash).collect();
        let fed = with_spans(&[Bytes::new(), entry(logged).into()], Messages::Deliver, &crashes);
        let (mut walk, mut lines) = (redisraft_resp::effects(&fed), Vec::new());
        while let Some(command) = walk.step() {
            let Span { index, first, last } = Span::after_token(command.name(), b"tok").expect("a token");
            let [first, last] =
                [first, last].map(|offset| offsets.binary_search(&offset).expect("a command"));
            let words: Vec<_> = command.arguments().skip(1).take(3).map(String::from_utf8_lossy).collect();
            lines.push(format!("{index}:{first}-{last} {:.24}", words.join(" ")));
        }
        lines
    }

    #[test]
    fn each_command_names_its_span_and_a_span_that_has_crashed_is_left_out() {
        let long = "v".repeat(LONG_COMMAND_BYTES);
        let logged =
            format!("SET a 1;SET b 2;MULTI;SELECT 1;APPEND c {long};EXEC;PING raft~failure~expected~2");
        assert_eq!(
            spans(&logged, &[(2, 5)]),
            ["2:0-1 MSET a 1", "2:2-5 RAFT.EFFECT SKIPPED", "2:3-3 SELECT 1", "2:6-6 RAFT.EFFECT ERRORS 2"]
        );
        let others = spans(&logged, &[(0, 1)]);
        assert_eq!(
            (others.len(), &others[0][..], &others[3][..14]),
            (6, "2:0-1 RAFT.EFFECT SKIPPED", "2:4-4 APPEND c")
        );
    }

    #[test]
    fn fields_that_are_to_persist_are_made_to_live_first() {
        let persist = encoded(&[b"hpersist", b"k", b"FIELDS", b"1", b"f"]);
        let bytes = translated(&[Bytes::from(persist)]);
        let expected = [
            encoded(&[b"tok", b"HPEXPIREAT", b"k", b"70000000000000", b"FIELDS", b"1", b"f"]),
            encoded(&[b"tok", b"hpersist", b"k", b"FIELDS", b"1", b"f"]),
        ];
        assert_eq!(bytes, expected.concat());
    }

    #[test]
    fn a_named_message_is_added_exactly_if_the_leader_added_it() {
        let lines = |text: &str| -> Vec<u8> {
            let words = |line: &str| encoded(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            text.split_terminator(';').flat_map(words).collect()
        };
        let long = "v".repeat(LONG_COMMAND_BYTES);
        for (logged, fed) in [
            ("XADD s IDMP p i * f v", ""),
            (&format!("XADD s IDMPAUTO p * f {long}"), ""),
            ("XADD s 1-1 IDMP v", "tok XADD s 1-1 IDMP v"),
            (
                "XADD s IDMP p * MAXLEN = 2 LIMIT 9 1-1 f v",
                "tok XADD s IDMP p * MAXLEN = 2 LIMIT 9 1-1 f v;tok RAFT.EFFECT TRY XADD s MAXLEN = 2 1-1 f v",
            ),
            ("XIDMPRECORD s p i 1-1", "tok RAFT.EFFECT TRY XIDMPRECORD s p i 1-1"),
        ] {
            assert!(translated(&[lines(logged).into()]) == lines(fed), "{logged:.60}");
        }
    }

    #[test]
    fn long_commands_and_long_entries_pass_in_steps() {
        let value = vec![b'x'; 2 * STEP_BYTES + 5];
        let long: [&[u8]; 3] = [b"SET", b"k", &value];
        let words: Vec<&[u8]> = std::iter::once(&b"MSET"[..]).chain(vec![&b"word"[..]; 200_000]).collect();
        let fields: Vec<&[u8]> = [&b"HPERSIST"[..], b"k", b"FIELDS", b"60000"]
            .into_iter()
            .chain(vec![&b"field"[..]; 60_000])
            .collect();
        let message: [&[u8]; 3] = [b"PUBLISH", b"c", &value];
        let append: [&[u8]; 3] = [b"APPEND", b"k", &[b'y'; 100]];
        let payloads = [
            Bytes::from([encoded(&long), encoded(&append), encoded(&words)].concat()),
            Bytes::from(encoded(&append).repeat(20_000)),
            Bytes::from([encoded(&message), encoded(&fields), SET.to_vec()].concat()),
        ];
        let fed = |words: &[&[u8]]| encoded(&[&[&b"tok"[..]], words].concat());
        let far_away = [&[&b"HPEXPIREAT"[..], b"k", b"70000000000000"], &fields[2..]].concat();
        let expected = |messages: Messages| {
            let message = if messages == Messages::Deliver { fed(&message) } else { Vec::new() };
            let first = [fed(&long), fed(&append), fed(&words), fed(&append).repeat(20_000)].concat();
            [first, message, fed(&far_away), fed(&fields), fed(&[b"SET", b"k", b"v"])].concat()
        };
        for messages in [Messages::Deliver, Messages::LeaveOut] {
            assert!(translated_as(&payloads, messages) == expected(messages));
        }
    }

    #[test]
    fn no_more_sets_are_fed_as_one_than_allowed() {
        let bytes = translated(&[SET.repeat(2 * MAX_MERGED + 1).into()]);
        let words = |sets: usize| format!("*{}\r\n$3\r\ntok\r\n", 2 * sets + 2);
        let count =
            |text: &str| bytes.windows(text.len()).filter(|window| *window == text.as_bytes()).count();
        assert_eq!((count(&words(MAX_MERGED)), count(&words(1))), (2, 1));
    }
}
