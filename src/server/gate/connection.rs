//! One connection at the gate: what its output may show, and the bytes that are kept back.

use super::progress::{Need, Sequence, Wait};
use std::collections::VecDeque;

/// Output that shows more keys counts as showing anything.
const MAX_KEYS: usize = 1 << 16;
/// A larger buffer is freed when it is empty.
const IDLE_BYTES: usize = 4 << 10;

/// What the reply to a command may show of the dataset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shows {
    #[default]
    Nothing,
    /// The keys that the command names.
    Keys,
    Anything,
}

/// What the server may send to a client without being asked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hears {
    #[default]
    Nothing,
    /// Messages of `PUBLISH`.
    Messages,
    /// Keyspace notifications, invalidations, or the lines of `MONITOR`.
    Anything,
}

/// The result of an attempt to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    Bytes(usize),
    /// The socket takes nothing now. The caller reports with [`super::Gate::has_room`] when it does.
    Full,
    Broken,
}

#[derive(Default)]
pub struct Connection {
    /// The server's id of the client, or 0 until the gate has been told.
    pub client: u64,
    pub hears: Hears,
    /// These three describe the replies that the server has not written yet, including those of a command that waits.
    shows: Shows,
    keys: Vec<u64>,
    /// The last batch with a command that shows data.
    arrived: Sequence,
    /// The server has written since the last command.
    pub is_answered: bool,

    bytes: VecDeque<u8>,
    /// So many of `bytes` may leave. The others belong to `parts`, in order (B6).
    released: usize,
    parts: VecDeque<(Need, usize)>,
    /// The event for which the gate has listed this connection.
    pub waits: Option<Wait>,

    /// The server may neither read nor write until all `parts` are released (B5).
    is_stalled: bool,
    /// The same, until so many pins are removed.
    pub pins: u32,
    /// The same for good (B4).
    pub is_cut: bool,
    /// The server has given up polling the socket, or has output that it was not allowed to write.
    pub was_refused: bool,
    pub is_listed: bool,
}

impl Connection {
    /// Records a command before it runs. `has_replies` tells whether the server has output that it has not written.
    pub fn add_command(
        &mut self,
        shows: Shows,
        keys: &[u64],
        batch: Sequence,
        has_replies: impl FnOnce() -> bool,
    ) {
        // Without any output the earlier commands may have run under `CLIENT REPLY OFF`, and this reply confirms them.
        if std::mem::take(&mut self.is_answered) && self.shows != Shows::Nothing && !has_replies() {
            self.forget_commands();
        }
        if shows == Shows::Nothing {
            return;
        }
        self.arrived = batch;
        self.shows =
            self.shows.max(if self.keys.len() + keys.len() > MAX_KEYS { Shows::Anything } else { shows });
        if self.shows == Shows::Keys {
            self.keys.extend_from_slice(keys);
        }
    }

    pub fn forget_commands(&mut self) {
        (self.shows, self.arrived) = (Shows::Nothing, 0);
        self.keys.clear();
        self.keys.shrink_to(IDLE_BYTES / size_of::<u64>());
    }

    pub fn shows_data(&self) -> bool {
        self.shows != Shows::Nothing
    }

    /// The need of bytes that are written now. The server has executed nothing after batch `executed`, and has sent no
    /// message that depends on data after batch `published`. All up to `committed` is committed.
    pub fn need(&self, executed: Sequence, published: Sequence, committed: Sequence) -> Need {
        let mut need = Need { confirmed: self.arrived, ..Need::default() };
        if self.shows == Shows::Anything || self.hears == Hears::Anything {
            need.committed = executed;
            return need;
        }
        if self.hears == Hears::Messages {
            need.committed = published;
        }
        if self.shows == Shows::Keys && executed > committed {
            (need.keys_committed, need.keys) = (executed, self.keys.clone());
        }
        need
    }

    /// Whether the server may neither read from the socket nor write to it.
    pub fn is_shut(&self) -> bool {
        self.is_stalled || self.pins > 0 || self.is_cut
    }

    pub fn kept_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether released bytes wait for room in the socket.
    pub fn is_full(&self) -> bool {
        self.released > 0
    }

    /// The need of the first bytes that are not released.
    pub fn next_need(&self) -> Option<&Need> {
        self.parts.front().map(|(need, _)| need)
    }

    /// Keeps at most `room` bytes of `pieces`, and returns their number. Stalls the connection if there is no room.
    pub fn keep<'b>(&mut self, need: Need, pieces: impl Iterator<Item = &'b [u8]>, room: usize) -> usize {
        let mut kept = 0;
        for piece in pieces {
            let piece = &piece[..piece.len().min(room - kept)];
            self.bytes.extend(piece);
            kept += piece.len();
        }
        match self.parts.back_mut() {
            Some((last, length)) if *last == need => *length += kept,
            _ => self.parts.push_back((need, kept)),
        }
        self.is_stalled |= room == 0;
        kept
    }

    pub fn release_next(&mut self) {
        self.released += self.parts.pop_front().expect("there is a next need").1;
        self.is_stalled &= !self.parts.is_empty();
    }

    /// Sends released bytes until the socket is full. A broken connection is cut.
    pub fn send(&mut self, mut send: impl FnMut(&[u8]) -> Sent) {
        while self.released > 0 {
            let (first, _) = self.bytes.as_slices();
            match send(&first[..first.len().min(self.released)]) {
                Sent::Bytes(count) => {
                    self.bytes.drain(..count);
                    self.released -= count;
                }
                Sent::Full => return,
                Sent::Broken => return self.cut(),
            }
        }
        if self.bytes.is_empty() {
            self.bytes.clear(); // starts at the beginning of the buffer again, so that a reply is one slice
            self.bytes.shrink_to(IDLE_BYTES);
        }
    }

    /// Drops all kept bytes, and lets no later ones pass.
    pub fn cut(&mut self) {
        *self = Connection {
            client: self.client,
            pins: self.pins,
            is_listed: self.is_listed,
            is_cut: true,
            ..Connection::default()
        };
    }
}
