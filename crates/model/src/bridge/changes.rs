//! What the main thread and the node say to each other about readers of `RAFT.CHANGES` and `RAFT.WATCH`, and about
//! gateways.

use bytes::Bytes;
use redisraft_consensus::Index;
use std::sync::Arc;

/// One call of one connection. A later call of that connection has a higher number, and replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    pub client: u64,
    pub number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The name of the history.
    History,
    /// Only the index after the last committed entry.
    End,
    From(Index),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub wanted: Wanted,
    /// The most entries of the answer; at least 1.
    pub count: u64,
    /// How long to wait for an entry.
    pub block_us: u64,
    /// The history that the reader's index belongs to.
    pub history: Option<String>,
    /// Set for a *watcher*: a reader of `RAFT.WATCH`.
    pub filter: Option<Filter>,
}

/// The keys whose changes a watcher wants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Filter {
    pub database: u32,
    pub pattern: Vec<u8>,
    /// If set, the watcher's user may watch no key that matches none of these.
    pub readable: Option<Vec<Vec<u8>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Written,
    Deleted,
    Expired,
    Evicted,
    FieldsExpired,
    /// All keys of the database are gone.
    Flushed,
    /// Any key may have changed.
    Unknown,
}

impl ChangeKind {
    pub fn has_key(self) -> bool {
        !matches!(self, ChangeKind::Flushed | ChangeKind::Unknown)
    }
}

/// Some bytes of the effects of [`Changes`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    start: u32,
    length: u32,
}

/// The command that has changed a key, as far as it concerns that key alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShownCommand {
    None,
    /// An encoded effect.
    Effect(Span),
    /// A `SET` of the key to this value.
    Set(Span),
}

/// What one effect has done to one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    pub kind: ChangeKind,
    /// `None` stands for all databases.
    pub database: Option<u32>,
    /// Empty for a kind that has no key.
    pub key: Span,
    pub command: ShownCommand,
}

/// All changes of one entry. Its watchers share them.
#[derive(Debug, PartialEq, Eq)]
pub struct Changes {
    pub effects: Bytes,
    pub all: Vec<Change>,
}

impl Changes {
    /// `part` must be a slice of the effects.
    pub fn span_of(&self, part: &[u8]) -> Span {
        let start = part.as_ptr().addr().wrapping_sub(self.effects.as_ptr().addr());
        match self.effects.len().checked_sub(start).is_some_and(|rest| part.len() <= rest) {
            // The log has the length of an entry in 32 bits too.
            true => Span { start: start as u32, length: part.len() as u32 },
            false if part.is_empty() => Span::default(),
            false => panic!("the bytes are not of this entry"),
        }
    }

    pub fn bytes(&self, span: Span) -> &[u8] {
        &self.effects[span.start as usize..][..span.length as usize]
    }
}

/// The changes of one entry that pass a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    pub changes: Arc<Changes>,
    /// Their positions among all, in order.
    pub positions: Arc<Vec<u32>>,
}

impl Selection {
    pub fn iter(&self) -> impl Iterator<Item = &Change> {
        self.positions.iter().map(|at| &self.changes.all[*at as usize])
    }

    /// Keeps the changes of the keys that `is_shown` allows, and those without a key.
    pub fn retain(&mut self, mut is_shown: impl FnMut(&[u8]) -> bool) {
        let changes = &self.changes;
        Arc::make_mut(&mut self.positions).retain(|at| {
            let change = &changes.all[*at as usize];
            !change.kind.has_key() || is_shown(changes.bytes(change.key))
        });
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum ChangesOutcome {
    /// The index and payload of each entry with effects, from the wanted one up to the one before `next`.
    Entries {
        next: Index,
        entries: Vec<(Index, Bytes)>,
    },
    /// The same for a watcher, if some entry has changes that pass its filter, or if its time is up before it is current.
    Watched {
        next: Index,
        entries: Vec<(Index, Selection)>,
        /// Every write that was answered before the call is in an entry before `next`.
        is_current: bool,
    },
    History(String),
    /// The answer to `RAFT.TAP`.
    TapResponse(Vec<u8>),
    /// The reader has named a history, and this is the one of the log.
    OtherHistory(String),
    /// No reader of this log was ever given the index `wanted`.
    Beyond {
        wanted: Index,
        next: Index,
    },
    Purged {
        wanted: Index,
        first: Index,
    },
    NoLeader,
    /// This node lacks committed entries, or cannot read one.
    Lags,
    NoNode,
}
