//! On the leader, issues the receipts of one forwarded batch that has a tag. See `model/records/receipts.rs`.
//!
//! * P9: In the turn in which a command has an effect, a receipt counts it as begun. Its reply is logged in that turn if the
//!   server has it by then, with all earlier replies to the batch.
//! * P19: A receipt holds no reply to another batch, although several batches may be under way on one connection.
//!
//! The filter counts the commands that were begun, and the replies are copied from the socket's output. A command that
//! is counted but has no reply is of unknown outcome, whatever the reason is.
//!
//! A command that has ended without moving the replication stream counts as a read. Its reply is logged only if a later
//! command of the batch writes. Otherwise the sender repeats it after a failure, in order with all commands behind it.
//!
//! Each answer is logged as a bulk string, so its length is in the receipt.

use crate::forwarding::host::{Effect, Fact, Handles, Host};
use crate::forwarding::output_copies::{self, Length, OutputCopies};
use crate::gate::{Client, Socket};
use redisraft_model::records::receipts::Writer;
use redisraft_net::{Aside, Bounds, Delimiter, Framing, PoisonCommand, Tag};
use redisraft_resp::{ReplyEnd, write_bulk};
use std::ops::Range;

/// Once the replies to a batch reach this size, the batch is cut before its next write, because the reply to a write
/// must fit into the receipt.
pub const LONG_BATCH_BYTES: usize = output_copies::MAX_BYTES / 2;

/// Frequent writes whose reply is a status, a number or an id. Leaving a command out costs only a flush.
#[rustfmt::skip]
const SHORT_REPLIES: &[&str] = &[
    "incr", "incrby", "decr", "decrby", "del", "unlink", "expire", "pexpire", "expireat", "pexpireat", "setex", "psetex",
    "setnx", "mset", "hset", "hmset", "hincrby", "hdel", "lpush", "rpush", "lrem", "ltrim", "sadd", "srem", "zadd",
    "zincrby", "zrem", "xadd", "xack", "publish",
];

/// Whether the reply to this write may be a stored string.
fn returns_string<'w>(name: &[u8], word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    let is = |word: &[u8], wanted: &str| word.eq_ignore_ascii_case(wanted.as_bytes());
    match is(name, "set") {
        true => (3..).map_while(word).any(|option| is(option, "get")),
        false => !SHORT_REPLIES.iter().any(|write| is(name, write)),
    }
}

pub struct Issuer {
    pub tag: Tag,
    client: u64,
    /// Present while the server's output is copied.
    socket: Option<Socket>,
    /// The length of that copy.
    copied: Option<Length>,
    /// `seen` counts the commands that have arrived. `begun` counts them up to the last command that may have written.
    seen: usize,
    begun: usize,
    /// What `begun` was before that command.
    begun_before: usize,
    /// The last begun command waits inside the module, which calls `wake` when the command runs.
    is_parked: bool,
    /// The last reply may refer to a stored string, which some servers leave out of the size of a client's output.
    may_have_returned_string: bool,
    /// Present while a command may have effects that no receipt covers: the offset of the replication stream before
    /// those effects.
    active_since: Option<u64>,
    /// The output behind the last answer that was read.
    output: Vec<u8>,
    framing: Framing,
    /// The answers that were read and are not logged yet, in the form of a receipt.
    answers: Vec<u8>,
    /// The number of all replies that were read.
    replies: usize,
    /// What the receipts so far say: the commands that were begun, and the bytes of output.
    logged: (usize, usize),
}

impl Issuer {
    pub fn new(tag: Tag, client: Client, delimiter: Option<Delimiter>, copies: &OutputCopies) -> Issuer {
        let socket = (tag.writes > 0).then_some(client.socket);
        Issuer {
            tag,
            client: client.id,
            socket,
            copied: socket.map(|socket| copies.begin(socket)),
            seen: 0,
            begun: 0,
            begun_before: 0,
            is_parked: false,
            may_have_returned_string: false,
            active_since: None,
            output: Vec::new(),
            framing: Framing::new(delimiter),
            answers: Vec::new(),
            replies: 0,
            logged: (0, 0),
        }
    }

    pub fn is_active(&self) -> bool {
        self.active_since.is_some()
    }

    /// Counts a command that is about to run. `offset` is the end of the replication stream, or `None` if the command
    /// cannot write.
    #[inline]
    pub fn count<'w>(
        &mut self,
        (name, word): (&[u8], impl Fn(usize) -> Option<&'w [u8]>),
        offset: Option<u64>,
    ) {
        self.may_have_returned_string = offset.is_none() || returns_string(name, word);
        (self.seen, self.is_parked) = (self.seen + 1, false);
        if let Some(offset) = offset {
            self.begun_before = std::mem::replace(&mut self.begun, self.seen);
            self.active_since.get_or_insert(offset);
        }
    }

    /// `command` has ended without an effect. Does nothing unless it is the last command that has come.
    pub fn count_as_read(&mut self, command: PoisonCommand) {
        if command == self.poison_command() && self.begun == self.seen && !self.is_parked {
            self.begun = self.begun_before;
        }
    }

    /// Names the last command that has come.
    #[inline]
    pub fn poison_command(&self) -> PoisonCommand {
        PoisonCommand::new(self.tag.name, self.seen.saturating_sub(1))
    }

    /// Whether the last command cannot have written.
    pub fn follows_read(&self) -> bool {
        self.begun < self.seen
    }

    /// The bytes of the replies so far, which another write would bring into the log. Inexact above `LONG_BATCH_BYTES`.
    #[inline]
    pub fn replied_bytes<H: Handles>(&self, host: &mut impl Host<H>) -> usize {
        let Some(copied) = self.copied.as_ref().filter(|_| self.seen > 0) else { return 0 };
        let mut written = copied.get();
        let must_flush = self.may_have_returned_string && host.is(Fact::UndercountsBacklog);
        while must_flush && written < LONG_BATCH_BYTES && host.is(Fact::HasReplies(self.client)) {
            host.carry_out(Effect::Flush(self.client));
            if std::mem::replace(&mut written, copied.get()) == written {
                // After a failed write the server drops all further replies, so no receipt could have the next one.
                if host.is(Fact::HasHungUp(self.client)) {
                    return LONG_BATCH_BYTES;
                }
                break;
            }
        }
        written + host.backlog(self.client)
    }

    pub fn park(&mut self) {
        self.is_parked = self.begun == self.seen && self.begun > 0;
    }

    /// The command that was parked runs in this turn.
    pub fn wake(&mut self) {
        if std::mem::take(&mut self.is_parked) {
            self.active_since = Some(0);
        }
    }

    fn begun(&self) -> usize {
        self.begun - usize::from(self.is_parked)
    }

    /// Makes the server write the replies to the commands that were begun, as far as it can.
    pub fn collect<H: Handles>(&mut self, host: &mut impl Host<H>, nonce: &[u8]) {
        let Some(socket) = self.socket else { return };
        loop {
            if host.is(Fact::HasReplies(self.client)) {
                host.carry_out(Effect::Flush(self.client));
            }
            let has_grown = host.copies().take(socket, &mut self.output);
            self.read(nonce);
            if self.replies >= self.begun() || !has_grown {
                return;
            }
        }
    }

    fn read(&mut self, nonce: &[u8]) {
        let mut start = 0;
        self.answers.reserve(self.output.len());
        while self.replies < self.begun() {
            let Ok(Some(Bounds { length, next })) = self.framing.find(&self.output[start..]) else { break };
            self.add_answer(start..start + length, nonce);
            start += next;
        }
        self.output.drain(..start);
    }

    fn add_answer(&mut self, place: Range<usize>, nonce: &[u8]) {
        let answer = &self.output[place];
        self.replies += usize::from(!matches!(Aside::of(answer, nonce), Some(Aside::Note(_))));
        write_bulk(&mut self.answers, answer);
    }

    /// The server adds no delimiter to a connection that it is freeing. All output behind the last delimiter belongs to
    /// the last command. It counts only if it is one whole reply, because the server may have dropped a part.
    fn read_last(&mut self, nonce: &[u8]) {
        let is_due = self.replies < self.begun() && self.replies + 1 == self.seen;
        if is_due && ReplyEnd::default().find(&self.output) == Ok(Some(self.output.len())) {
            self.add_answer(0..self.output.len(), nonce);
        }
    }

    /// Adds a receipt if the batch may have had effects, now that the stream ends at `offset`.
    pub fn issue(&mut self, offset: u64, writer: &mut Writer, copies: &OutputCopies) {
        let Some(since) = self.active_since else { return };
        let begun = self.begun();
        if offset > since && (begun != self.logged.0 || !self.answers.is_empty()) {
            writer.add(self.tag.name, begun, self.logged.1, &self.answers);
            self.logged = (begun, self.logged.1 + std::mem::take(&mut self.answers).len());
        }
        if self.replies >= begun || self.socket.is_none() && begun == self.logged.0 {
            self.active_since = None;
            if self.seen >= self.tag.writes && !self.is_parked {
                self.end_copy(copies);
                (self.output, self.answers) = Default::default();
            }
        }
    }

    /// The next batch begins on this connection.
    pub fn finish<H: Handles>(&mut self, host: &mut impl Host<H>, nonce: &[u8]) {
        if self.is_active() {
            self.collect(host, nonce);
        }
        self.end_copy(host.copies());
    }

    /// The connection has ended, and the server is about to drop the replies that it could not write. Those replies go
    /// into the last receipt. A command without a reply may yet write, for example if another module runs it on a
    /// thread.
    pub fn end<H: Handles>(&mut self, host: &mut impl Host<H>, nonce: &[u8]) {
        if let Some(socket) = self.socket.filter(|_| self.is_active()) {
            host.copies().divert(socket);
            self.collect(host, nonce);
            self.read_last(nonce);
        }
        self.end_copy(host.copies());
        if self.replies < self.begun() {
            self.active_since = self.active_since.map(|_| 0);
        }
    }

    pub fn end_copy(&mut self, copies: &OutputCopies) {
        self.copied = None;
        self.socket.take().into_iter().for_each(|socket| copies.end(socket));
    }
}
