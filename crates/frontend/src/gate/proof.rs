//! Proves that the output of a subscriber consists of replies and of recorded [`Messages`], and of nothing else.
//!
//! The proof looks at the bytes, so it does not matter who else publishes, or when. A recorded message explains one frame
//! of a connection, and one more for each pattern. Messages explain frames only in their order. So a script's message is
//! not taken for an earlier plain one with the same words.

use super::messages::{Channel, Messages, Number};
use redisraft_model::effects::touched::name_of;

/// The proof fails at a longer line, or at a longer channel or pattern that is written in pieces.
const MAX_CARRIED_BYTES: usize = 64 << 10;
/// Far above the length of any string or array, and so low that sums of lengths do not overflow.
const MAX_LENGTH: usize = usize::MAX >> 24;
/// So many bytes are added at a time to an incomplete beginning, unless that is longer.
const STEP_BYTES: usize = 64;

/// The output may hold a message that is not recorded.
#[derive(Debug, PartialEq, Eq)]
pub struct Unproven;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Push {
    Message,
    ShardMessage,
    PatternMessage,
    Subscribed,
    Unsubscribed,
}

const MESSAGE: &[u8] = b"3\r\n$7\r\nmessage\r\n";
/// What follows the `*` of RESP2, or the `>` of RESP3.
const PUSHES: [(&[u8], Push); 9] = [
    (MESSAGE, Push::Message),
    (b"4\r\n$8\r\npmessage\r\n", Push::PatternMessage),
    (b"3\r\n$8\r\nsmessage\r\n", Push::ShardMessage),
    (b"3\r\n$9\r\nsubscribe\r\n", Push::Subscribed),
    (b"3\r\n$10\r\npsubscribe\r\n", Push::Subscribed),
    (b"3\r\n$10\r\nssubscribe\r\n", Push::Subscribed),
    (b"3\r\n$11\r\nunsubscribe\r\n", Push::Unsubscribed),
    (b"3\r\n$12\r\npunsubscribe\r\n", Push::Unsubscribed),
    (b"3\r\n$12\r\nsunsubscribe\r\n", Push::Unsubscribed),
];

/// The beginning of a frame.
enum Head<'b> {
    /// It may be a message, and has so much of its channel.
    Incomplete {
        channel: &'b [u8],
    },
    /// `pattern` is empty for the subscriber of a channel.
    Message {
        pattern: &'b [u8],
        channel: Channel<'b>,
        length: usize,
    },
    Confirmation {
        push: Push,
        length: usize,
    },
    /// The gate holds replies by their commands.
    Reply,
}

impl Head<'_> {
    fn of(bytes: &[u8]) -> Result<Head<'_>, Unproven> {
        const INCOMPLETE: Head = Head::Incomplete { channel: &[] };
        let [b'*' | b'>', rest @ ..] = bytes else { return Ok(Head::Reply) };
        let Some(&(name, push)) = PUSHES.iter().find(|(name, _)| rest.starts_with(name)) else {
            return Ok(if PUSHES.iter().any(|(name, _)| name.starts_with(rest)) {
                INCOMPLETE
            } else {
                Head::Reply
            });
        };
        let rest = &rest[name.len()..];
        let pattern = match push {
            Push::Subscribed | Push::Unsubscribed => {
                return Ok(Head::Confirmation { push, length: 1 + name.len() });
            }
            Push::PatternMessage => bulk(rest)?,
            Push::Message | Push::ShardMessage => Some(&[][..]),
        };
        let Some(pattern) = pattern else { return Ok(INCOMPLETE) };
        let rest = &rest[pattern.len()..];
        let Some(encoded) = bulk(rest)? else { return Ok(Head::Incomplete { channel: rest }) };
        let channel = Channel { is_sharded: push == Push::ShardMessage, encoded };
        Ok(Head::Message { pattern, channel, length: bytes.len() - rest.len() + encoded.len() })
    }
}

/// The first line with its end, if it is complete.
fn line(bytes: &[u8]) -> Option<&[u8]> {
    bytes.iter().position(|byte| *byte == b'\n').map(|end| &bytes[..=end])
}

/// The length in a line such as `$5`, or `None` for a null.
fn length_in(line: &[u8]) -> Result<Option<usize>, Unproven> {
    let add = |number: usize, digit: &u8| {
        number.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)? as usize)
    };
    match line {
        [_, b'-', b'1', b'\r', b'\n'] => Ok(None),
        [_, digits @ .., b'\r', b'\n'] => {
            digits.iter().try_fold(0, add).filter(|length| *length <= MAX_LENGTH).map(Some).ok_or(Unproven)
        }
        _ => Err(Unproven),
    }
}

/// The first bulk string as it is encoded, if it is complete.
fn bulk(bytes: &[u8]) -> Result<Option<&[u8]>, Unproven> {
    let Some(line) = line(bytes) else { return Ok(None) };
    let length = length_in(line)?.filter(|_| line[0] == b'$').ok_or(Unproven)?;
    Ok(bytes.get(..length.saturating_add(line.len() + 2)))
}

/// What is left of the frame that has begun.
#[derive(Clone, Copy, Default)]
enum Rest {
    #[default]
    Nothing,
    /// The payload of a message, from this position on.
    Payload(Number, usize),
    /// The bytes of a bulk string, and then so many values.
    Reply { bytes: usize, values: usize },
}

/// Follows the output of one connection.
#[derive(Default)]
pub struct Proof {
    /// The messages before this one explain no further frame, except `last`.
    next: Number,
    /// The message of the last frame, and the hashes of the patterns for which it was sent.
    last: Option<Number>,
    patterns: Vec<u64>,
    /// The connection gets the messages of its newest subscription from this one on.
    pub subscribed_at: Number,
    rest: Rest,
    /// An incomplete head or line at the end of the last piece.
    carried: Vec<u8>,
    /// So many bytes are proven that the server will write again.
    ahead: usize,
}

impl Proof {
    /// The server has written all its output, so the next byte begins a frame.
    pub fn new(messages: &Messages) -> Proof {
        Proof { next: messages.end(), ..Proof::default() }
    }

    /// Continues the proof with bytes that the server offers. It cannot be continued after an error.
    pub fn extend<'b>(
        &mut self,
        pieces: impl Iterator<Item = &'b [u8]>,
        messages: &mut Messages,
    ) -> Result<(), Unproven> {
        for piece in pieces {
            let known = self.ahead.min(piece.len());
            self.ahead -= known;
            self.add_piece(&piece[known..], messages)?;
        }
        if self.carried.is_empty() || !matches!(self.rest, Rest::Nothing) {
            return Ok(());
        }
        // The server has stopped in the middle of a head, which must be that of a recorded message as well.
        let Head::Incomplete { channel } = Head::of(&self.carried)? else { return Err(Unproven) };
        let from = self.last.filter(|_| self.carried.get(1) != Some(&b'3')).unwrap_or(self.next);
        messages.has_channel_that_begins(channel, from).then_some(()).ok_or(Unproven)
    }

    /// The last `count` bytes that were offered are not written.
    pub fn take_back(&mut self, count: usize) {
        self.ahead += count;
    }

    fn add_piece(&mut self, mut piece: &[u8], messages: &mut Messages) -> Result<(), Unproven> {
        while !piece.is_empty() {
            let mut carried = std::mem::take(&mut self.carried);
            if carried.is_empty() {
                carried.extend_from_slice(&piece[self.follow(piece, messages)?..]);
                piece = &[];
            } else {
                let before = carried.len();
                let added = piece.len().min(before.max(STEP_BYTES));
                carried.extend_from_slice(&piece[..added]);
                let used = self.follow(&carried, messages)?;
                (carried, piece) = match used.checked_sub(before) {
                    Some(used) => (Vec::new(), &piece[used..]),
                    None => (carried.split_off(used), &piece[added..]),
                };
            }
            if carried.len() > MAX_CARRIED_BYTES {
                return Err(Unproven);
            }
            self.carried = carried;
        }
        Ok(())
    }

    /// Returns how many bytes are proven. The others are an incomplete head or line.
    fn follow(&mut self, bytes: &[u8], messages: &mut Messages) -> Result<usize, Unproven> {
        let mut at = 0;
        while at < bytes.len() {
            let used = match self.rest {
                Rest::Nothing => match self.next_message(&bytes[at..], messages) {
                    Some(length) => length,
                    None => self.begin_frame(&bytes[at..], messages)?,
                },
                Rest::Payload(number, from) => self.compare(&bytes[at..], number, from, messages)?,
                Rest::Reply { bytes: left, values } => self.skip(&bytes[at..], left, values)?,
            };
            if used == 0 {
                break;
            }
            at += used;
        }
        Ok(at)
    }

    /// Passes the usual frame of a busy channel without parsing it: the whole of the next message. Returns its length.
    fn next_message(&mut self, bytes: &[u8], messages: &Messages) -> Option<usize> {
        let [b'*' | b'>', rest @ ..] = bytes else { return None };
        let (channel, payload) = messages.get(self.next).filter(|(channel, _)| !channel.is_sharded)?;
        let rest = rest.strip_prefix(MESSAGE)?.strip_prefix(channel.encoded)?.strip_prefix(payload)?;
        (self.next, self.last) = (self.next + 1, Some(self.next));
        self.patterns.clear();
        Some(bytes.len() - rest.len())
    }

    fn begin_frame(&mut self, bytes: &[u8], messages: &mut Messages) -> Result<usize, Unproven> {
        match Head::of(bytes)? {
            Head::Incomplete { .. } => Ok(0),
            Head::Reply => self.skip(bytes, 0, 1),
            Head::Confirmation { push, length } => {
                if push == Push::Subscribed {
                    (self.next, self.last) = (self.next.max(self.subscribed_at), None);
                }
                self.rest = Rest::Reply { bytes: 0, values: 2 };
                Ok(length)
            }
            Head::Message { pattern, channel, length } => {
                self.rest = Rest::Payload(self.claim(pattern, channel, messages)?, 0);
                Ok(length)
            }
        }
    }

    /// Returns the only message that can explain the next frame of this pattern and channel.
    fn claim(
        &mut self,
        pattern: &[u8],
        channel: Channel,
        messages: &mut Messages,
    ) -> Result<Number, Unproven> {
        let hash = (!pattern.is_empty()).then(|| name_of(pattern));
        // The server sends a message for its channel first, and then for each pattern.
        let is_new_pattern = hash.is_some_and(|hash| !self.patterns.contains(&hash));
        let number = match self.last.filter(|last| is_new_pattern && messages.has_channel(*last, channel)) {
            Some(last) => last,
            None => {
                self.patterns.clear();
                messages.find(channel, self.next).ok_or(Unproven)?
            }
        };
        (self.next, self.last) = (number + 1, Some(number));
        self.patterns.extend(hash);
        Ok(number)
    }

    fn compare(
        &mut self,
        bytes: &[u8],
        number: Number,
        from: usize,
        messages: &Messages,
    ) -> Result<usize, Unproven> {
        let expected = &messages.get(number).ok_or(Unproven)?.1[from..];
        let count = expected.len().min(bytes.len());
        self.rest = if count == expected.len() { Rest::Nothing } else { Rest::Payload(number, from + count) };
        (bytes[..count] == expected[..count]).then_some(count).ok_or(Unproven)
    }

    /// Passes the `left` bytes of a bulk string, or else the line of the first of `values`.
    fn skip(&mut self, bytes: &[u8], mut left: usize, mut values: usize) -> Result<usize, Unproven> {
        let mut used = left.min(bytes.len());
        left -= used;
        if let Some(line) = (used == 0).then(|| line(bytes)).flatten() {
            (used, values) = (line.len(), values - 1);
            match line[0] {
                b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => {}
                b'$' | b'=' | b'!' => left = length_in(line)?.map_or(0, |length| length + 2),
                b'*' | b'~' => values += length_in(line)?.unwrap_or(0),
                b'%' => values += 2 * length_in(line)?.unwrap_or(0),
                _ => return Err(Unproven),
            }
        }
        self.rest = if left + values == 0 { Rest::Nothing } else { Rest::Reply { bytes: left, values } };
        Ok(used)
    }
}
