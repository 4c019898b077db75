//! The feed: the replication stream that this node, acting as a master, sends to its own server.
//!
//! ```text
//!   offset:  base                                 applied                 sent
//!             |---- forgotten: Redis has it --------|---- kept to resend ---|
//!   stream:   [entry 1..4] APPLIED 4  [entry 5..9] APPLIED 9  PING  [10..11] APPLIED 11
//! ```
//!
//! The feed carries the commands of the log as rewritten by [`Translator`]. Each chunk ends with `RAFT.APPLIED n`,
//! with which the server's main thread reports how far the dataset has got. During a rollback that would not be true, and a
//! chunk ends with a request for an acknowledgement instead.
//!
//! The stream has exact offsets. After a lost connection the server asks for the next byte. It is served from the
//! retained chunks, or by a full resync if they are gone.

use super::translator::{Messages, Output, Payloads, Source, Translator};
use bytes::Bytes;
use redisraft_consensus::Index;
use redisraft_model::dataset::failures::Span;
use std::collections::VecDeque;

/// Bytes sent and not yet applied by Redis: beyond it the feed waits, so memory stays bounded.
pub const WINDOW_BYTES: u64 = 16 << 20;
/// Payload bytes of one chunk, unless a single entry is longer.
pub const CHUNK_BYTES: usize = 256 << 10;
/// The initial size of the buffer for one step.
const COPIED_BYTES: usize = 4096;
/// An RDB without a key: header, end-of-file opcode, no checksum. Accepted by all supported servers.
pub const EMPTY_RDB: &[u8] = b"REDIS0009\xff\0\0\0\0\0\0\0\0";

pub const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

struct Chunk {
    /// Offset of the byte before the chunk's first.
    start: u64,
    bytes: Bytes,
    /// Redis holds this entry when it has run the chunk.
    last: Index,
}

/// A chunk that is being sent.
struct Begun {
    source: Source,
    last: Index,
    /// The dataset will be that of entry `last`.
    is_exact: bool,
}

/// State of the stream. Offsets count as Redis does: `sent` is the offset of the last byte sent.
pub struct Feed {
    commands: Translator,
    replid: String,
    sent: u64,
    /// Next entry to send.
    next: Index,
    /// Pub/Sub messages of the entries up to here are left out.
    silent_through: Index,
    chunks: VecDeque<Chunk>,
    /// Invariant: nothing else is sent until this chunk ends, because it may be inside a transaction.
    begun: Option<Begun>,
}

impl Feed {
    /// A stream under `replid` whose next byte follows `offset` and whose next entry is `next`.
    pub fn new(token: Vec<u8>, replid: String, offset: u64, next: Index) -> Feed {
        let commands = Translator::new(token);
        Feed { commands, replid, sent: offset, next, silent_through: 0, chunks: VecDeque::new(), begun: None }
    }

    /// A stream after a full resync. The entries up to `known` are being replayed, so their Pub/Sub messages are left
    /// out.
    pub fn anew(token: Vec<u8>, replid: String, next: Index, known: Index) -> Feed {
        Feed { silent_through: known, ..Feed::new(token, replid, 0, next) }
    }

    /// Leaves out the Pub/Sub messages of the entries up to `index`.
    pub fn silence_through(&mut self, index: Index) {
        self.silent_through = index;
    }

    pub fn silent_through(&self) -> Index {
        self.silent_through
    }

    /// Whether an entry of this stream has had a Pub/Sub message, even one that was left out.
    pub fn has_seen_messages(&self) -> bool {
        self.commands.has_seen_messages
    }

    /// The log has lost its entries from `from` on. Their replacements are fed, and are not replays.
    pub fn truncated(&mut self, from: Index) {
        assert!(self.begun.as_ref().is_none_or(|begun| begun.last < from), "N1: entry {from} is being fed");
        self.next = self.next.min(from);
        self.silent_through = self.silent_through.min(from - 1);
    }

    /// The last entry up to `commit` that the next chunk may hold. A chunk never mixes replayed and new entries.
    pub fn chunk_end(&self, commit: Index) -> Index {
        match self.next <= self.silent_through {
            true => commit.min(self.silent_through),
            false => commit,
        }
    }

    pub fn replid(&self) -> &str {
        &self.replid
    }

    pub fn next(&self) -> Index {
        self.next
    }

    /// Bytes that Redis has not yet confirmed with `RAFT.APPLIED`.
    pub fn outstanding(&self) -> u64 {
        self.chunks.front().map_or(0, |chunk| self.sent - chunk.start)
    }

    /// Drops the chunks up to entry `applied`, which the server has executed.
    pub fn applied(&mut self, applied: Index) {
        while self.chunks.front().is_some_and(|chunk| chunk.last <= applied) {
            self.chunks.pop_front();
        }
    }

    /// The bytes from offset `wanted` on for a server that has reconnected, if they are still retained.
    pub fn resume(&self, replid: &str, wanted: i64) -> Option<Vec<Bytes>> {
        let have = u64::try_from(wanted).ok()?.checked_sub(1)?;
        let oldest = self.chunks.front().map_or(self.sent, |chunk| chunk.start);
        if replid != self.replid || have < oldest || have > self.sent {
            return None;
        }
        let rest = self.chunks.iter().filter_map(|chunk| {
            let skip = usize::try_from(have.saturating_sub(chunk.start)).ok()?;
            (skip < chunk.bytes.len()).then(|| chunk.bytes.slice(skip..))
        });
        Some(rest.collect())
    }

    /// Begins the next chunk: `payloads` are those of the entries `next..=last` that have effects. A chunk that
    /// restores keys has no entry. Without `is_exact`, keys are still dirty after it. The spans `crashes` are left out.
    pub fn begin_chunk(&mut self, payloads: Payloads, last: Index, is_exact: bool, crashes: &[Span]) {
        assert!(last + 1 >= self.next, "feed goes forward: {last} after {}", self.next);
        assert!(self.is_between_chunks(), "the previous chunk has not ended");
        let messages = if last <= self.silent_through { Messages::LeaveOut } else { Messages::Deliver };
        self.begun = Some(Begun { source: Source::new(payloads, messages, crashes), last, is_exact });
    }

    pub fn is_between_chunks(&self) -> bool {
        self.begun.is_none()
    }

    /// The next megabyte or so of the current chunk. The limit keeps a long chunk from blocking the thread.
    pub fn go_on(&mut self) -> Vec<Bytes> {
        let Some(Begun { mut source, last, is_exact }) = self.begun.take() else { return Vec::new() };
        let mut out = Output::with_capacity(COPIED_BYTES);
        self.commands.translate(&mut source, &mut out);
        if source.is_over() {
            let mut applied = Vec::with_capacity(64);
            match is_exact {
                true => redisraft_resp::encode_command(
                    &mut applied,
                    &[b"RAFT.APPLIED", last.to_string().as_bytes()],
                ),
                false => redisraft_resp::encode_command(
                    &mut applied,
                    &[&self.commands.token(Span::default()), b"REPLCONF", b"GETACK", b"*"],
                ),
            }
            out.copy(&applied);
            self.next = last + 1;
        } else {
            self.begun = Some(Begun { source, last, is_exact });
        }
        let parts = out.into_parts();
        parts.into_iter().map(|bytes| self.push(bytes, last)).collect()
    }

    /// The first bytes after a full resync with the dataset of entry `index`.
    pub fn begin(&mut self, index: Index) -> Bytes {
        let index_text = index.to_string();
        let mut out = Vec::with_capacity(128);
        redisraft_resp::encode_command(&mut out, &[&self.commands.token(Span::default()), b"SELECT", b"0"]);
        redisraft_resp::encode_command(&mut out, &[b"RAFT.APPLIED", index_text.as_bytes()]);
        self.push(out.into(), index)
    }

    /// The command that tells the server that its first `failures` are settled.
    pub fn settle(&mut self, failures: u64) -> Bytes {
        assert!(self.is_between_chunks(), "a doubt must not end inside a chunk");
        let ([index, failures], mut out) = ([self.next - 1, failures].map(|it| it.to_string()), Vec::new());
        redisraft_resp::encode_command(&mut out, &[b"RAFT.APPLIED", index.as_bytes(), failures.as_bytes()]);
        self.push(out.into(), self.next)
    }

    /// The command that makes the server dump its dataset, which then holds all entries before `next`.
    pub fn snapshot(&mut self, attempt: u64, file: &str) -> Bytes {
        assert!(self.is_between_chunks(), "a snapshot must not be made inside a chunk");
        let (attempt, mut out, last) = (attempt.to_string(), Vec::with_capacity(128), self.next);
        redisraft_resp::encode_command(&mut out, &[b"RAFT.SNAPSHOT", attempt.as_bytes(), file.as_bytes()]);
        self.push(out.into(), last)
    }

    /// The command that makes the server compute the digest of the entries before `next`, or of a slice of them.
    pub fn digest(&mut self, attempt: u64, slice: Option<&[u8]>) -> Bytes {
        assert!(self.is_between_chunks(), "a digest must not be computed inside a chunk");
        let (attempt, mut out, last) = (attempt.to_string(), Vec::with_capacity(48), self.next);
        let words: Vec<&[u8]> = [b"RAFT.DIGEST", attempt.as_bytes()].into_iter().chain(slice).collect();
        redisraft_resp::encode_command(&mut out, &words);
        self.push(out.into(), last)
    }

    /// Redis says by `REPLCONF ACK` that it has run the stream up to `offset`.
    pub fn acknowledged(&mut self, offset: u64) {
        while self.chunks.front().is_some_and(|chunk| chunk.start + chunk.bytes.len() as u64 <= offset) {
            self.chunks.pop_front();
        }
    }

    /// Keeps the link from timing out. Only an ACK or a later entry proves that Redis has read it.
    pub fn ping(&mut self) -> Bytes {
        assert!(self.is_between_chunks(), "a PING inside a chunk could become part of a transaction");
        let last = self.next;
        self.push(Bytes::from_static(PING), last)
    }

    /// The command that makes the server execute its waiting reads up to `through`, after all entries before `next`.
    pub fn read(&mut self, through: u64) -> Bytes {
        assert!(self.is_between_chunks(), "reads must not be executed inside a chunk");
        let (through, mut out, last) = (through.to_string(), Vec::with_capacity(48), self.next);
        redisraft_resp::encode_command(&mut out, &[b"RAFT.READ", through.as_bytes()]);
        self.push(out.into(), last)
    }

    fn push(&mut self, bytes: Bytes, last: Index) -> Bytes {
        debug_assert!(!bytes.is_empty());
        self.chunks.push_back(Chunk { start: self.sent, bytes: bytes.clone(), last });
        self.sent += bytes.len() as u64;
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    const DEL: &[u8] = b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n";

    impl Feed {
        /// A chunk from its first byte to its last.
        fn chunk(&mut self, payloads: &[Bytes], last: Index) -> Bytes {
            self.begin_chunk(
                payloads.iter().map(|payload| (last, payload.clone())).collect(),
                last,
                true,
                &[],
            );
            let mut bytes = Vec::new();
            while !self.is_between_chunks() {
                bytes.extend(self.go_on().concat());
            }
            bytes.into()
        }

        fn plain_chunk(&mut self, payloads: &[Bytes], last: Index) -> Vec<u8> {
            super::super::translator::without_spans(&self.chunk(payloads, last), "tok")
        }
    }

    fn feed() -> Feed {
        Feed::new(b"tok".to_vec(), "r".repeat(40), 1000, 5)
    }

    #[test]
    fn commands_get_the_token_and_a_chunk_ends_with_applied() {
        let payload = Bytes::from([SET, DEL].concat());
        let bytes = feed().plain_chunk(&[payload], 6);
        let expected = b"*4\r\n$3\r\ntok\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n*3\r\n$3\r\ntok\r\n$3\r\nDEL\r\n$1\r\nk\r\n*2\r\n$12\r\nRAFT.APPLIED\r\n$1\r\n6\r\n";
        assert_eq!(&bytes[..], &expected[..]);
    }

    #[test]
    fn messages_that_were_delivered_before_a_full_resync_are_left_out() {
        let encoded = |words: &[&[u8]]| {
            let mut out = Vec::new();
            redisraft_resp::encode_command(&mut out, words);
            Bytes::from(out)
        };
        let publish = encoded(&[b"publish", b"c", b"m"]);
        let payloads = [publish, encoded(&[b"SPUBLISH", b"c", b"m"]), Bytes::from_static(DEL)];
        let mut feed = Feed::anew(b"tok".to_vec(), "r".repeat(40), 5, 7);
        feed.truncated(9);
        assert_eq!((feed.chunk_end(6), feed.chunk_end(9)), (6, 7));
        let applied = |last: &[u8]| encoded(&[b"RAFT.APPLIED", last]);
        let delete = encoded(&[b"tok", b"DEL", b"k"]);
        assert_eq!(feed.plain_chunk(&payloads, 7), [&delete[..], &applied(b"7")].concat());
        assert_eq!(feed.chunk_end(9), 9);
        let messages =
            [encoded(&[b"tok", b"publish", b"c", b"m"]), encoded(&[b"tok", b"SPUBLISH", b"c", b"m"])];
        assert_eq!(
            feed.plain_chunk(&payloads, 9),
            [&messages.concat()[..], &delete, &applied(b"9")].concat()
        );
        let mut feed = Feed::anew(b"tok".to_vec(), "r".repeat(40), 5, 7);
        feed.truncated(6);
        assert_eq!(feed.chunk_end(9), 5, "6 and 7 are other entries now");
    }

    #[test]
    fn a_cut_link_resumes_at_every_byte_that_is_kept() {
        let mut feed = feed();
        let sent = [feed.chunk(&[Bytes::from_static(SET)], 5), feed.ping(), feed.chunk(&[], 7)].concat();
        let id = feed.replid().to_string();
        for have in 0..=sent.len() {
            let rest = feed.resume(&id, 1001 + have as i64).unwrap().concat();
            assert_eq!(rest, &sent[have..]);
        }
        assert!(feed.resume(&id, 1000).is_none(), "before the stream");
        assert!(feed.resume(&id, 1002 + sent.len() as i64).is_none(), "after it");
        assert!(feed.resume(&"x".repeat(40), 1001).is_none(), "another stream");
        assert!(feed.resume(&id, -1).is_none() && feed.resume(&id, i64::MIN).is_none());
    }

    #[test]
    fn what_is_applied_is_forgotten() {
        let mut feed = feed();
        let first = feed.chunk(&[Bytes::from_static(SET)], 5).len();
        feed.chunk(&[Bytes::from_static(DEL)], 6);
        let all = feed.outstanding();
        feed.applied(5);
        assert_eq!(feed.outstanding(), all - first as u64);
        let id = feed.replid().to_string();
        assert!(feed.resume(&id, 1000 + first as i64).is_none(), "gone");
        assert!(feed.resume(&id, 1001 + first as i64).is_some());
        feed.applied(6);
        assert_eq!(feed.outstanding(), 0);
    }

    #[test]
    fn a_ping_is_kept_until_redis_acknowledges_it() {
        let mut feed = feed();
        feed.chunk(&[], 5);
        feed.ping();
        feed.applied(5);
        assert_eq!(feed.outstanding(), 14, "applied entry 5 says nothing of the PING behind it");
        let end = feed.sent;
        feed.acknowledged(end - 1);
        assert_eq!(feed.outstanding(), 14);
        feed.acknowledged(end);
        assert_eq!(feed.outstanding(), 0);
    }
}
