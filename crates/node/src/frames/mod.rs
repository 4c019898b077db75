//! Everything that nodes send each other, as one [`Frame`] with one encoder and one decoder.
//!
//! On the wire a frame is a kind, a header and a payload. Received bytes are untrusted: a frame that is too short, is too
//! long or fails its checksum is a [`WireError`], and no handler sees any part of it.

mod clock;
mod comparison;
mod entry;
mod failure;
mod fields;
mod fork;
mod health;
pub mod kinds;
mod membership;
mod metadata;
mod presence;
mod raft;
mod read;
mod rollback;
mod rotation;
mod sharing;
mod slices;
mod snapshot;
mod timings;
mod watched;

use bytes::Bytes;
pub use clock::ClockFrame;
pub use comparison::ComparisonFrame;
pub use entry::EntryFrame;
pub use failure::FailureFrame;
pub use fork::ForkFrame;
use kinds::Family;
pub use membership::MembershipFrame;
pub use metadata::NodeMetadata;
pub use presence::{Presence, PresenceFrame};
pub use raft::entry_meta;
pub use read::{ReadFrame, ReadRequest};
use redisraft_consensus::Message;
use redisraft_consensus::limits::MAX_ENTRIES_PER_MESSAGE;
use redisraft_model::cluster::members::MembersError;
use redisraft_model::effects::sieve::Clue;
use redisraft_storage::log::Entry;
pub use rollback::RollbackFrame;
pub use rotation::{PublicKey, RotationFrame, Sealed, SecretNames};
pub use sharing::{EditOutcome, Made, SharingFrame};
pub use slices::{SliceFrame, SliceId};
pub use snapshot::SnapshotFrame;
use thiserror::Error;

/// A message between two nodes, by family.
#[derive(Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant)] // a frame is encoded or handled at once, and never kept in a queue
pub enum Frame {
    /// A message of the consensus core and, for an `Append`, its entries with their payloads.
    Raft(Message, Vec<Entry>),
    /// The repair of a damaged log entry.
    Entry(EntryFrame),
    /// Addresses, removals, and node metadata.
    Membership(MembershipFrame),
    /// The transfer of a snapshot.
    Snapshot(SnapshotFrame),
    /// A read on a follower.
    Read(ReadFrame),
    /// What the watchers of a follower look for.
    Watched(Vec<Clue>),
    /// A change or the comparison of users and settings.
    Sharing(SharingFrame),
    /// The comparison of datasets.
    Comparison(ComparisonFrame),
    /// The same, in slices.
    Slices(SliceFrame),
    /// The change of the cluster's secret.
    Rotation(RotationFrame),
    /// Where a process is, and what it holds.
    Presence(PresenceFrame),
    /// The comparison of clocks.
    Clock(ClockFrame),
    /// The turns and announcements of forks.
    Fork(ForkFrame),
    /// The states of the keys that a deposed leader rolls back.
    Rollback(RollbackFrame),
    /// What a node asks for after its server has failed to execute a command.
    Failure(FailureFrame),
}

impl Frame {
    pub fn encode(&self) -> Encoded {
        match self {
            Frame::Raft(message, entries) => raft::encode(message, entries),
            Frame::Entry(frame) => entry::encode(frame),
            Frame::Membership(frame) => membership::encode(frame),
            Frame::Snapshot(frame) => snapshot::encode(frame),
            Frame::Read(frame) => read::encode(frame),
            Frame::Watched(clues) => watched::encode(clues),
            Frame::Sharing(frame) => sharing::encode(frame),
            Frame::Comparison(frame) => comparison::encode(frame),
            Frame::Slices(frame) => slices::encode(frame),
            Frame::Rotation(frame) => rotation::encode(frame),
            Frame::Presence(frame) => presence::encode(frame),
            Frame::Clock(frame) => clock::encode(frame),
            Frame::Fork(frame) => fork::encode(frame),
            Frame::Rollback(frame) => rollback::encode(frame),
            Frame::Failure(frame) => failure::encode(frame),
        }
    }

    /// # Errors
    /// The kind is unknown, or the bytes are not a whole and intact frame of that kind.
    pub fn decode<'a>(kind: u8, header: &[u8], payload: impl Into<Payload<'a>>) -> Result<Frame, WireError> {
        let payload = payload.into();
        let (family, _) = kinds::look_up(kind).ok_or(WireError::UnknownKind { kind })?;
        match family {
            Family::Raft => {
                raft::decode(kind, header, payload).map(|(message, entries)| Frame::Raft(message, entries))
            }
            Family::Entry => entry::decode(kind, header, payload).map(Frame::Entry),
            Family::Membership => membership::decode(kind, header, payload.bytes).map(Frame::Membership),
            Family::Snapshot => snapshot::decode(kind, header, payload.bytes).map(Frame::Snapshot),
            Family::Read => read::decode(kind, header, payload.bytes).map(Frame::Read),
            Family::Watched => watched::decode(kind, header, payload.bytes).map(Frame::Watched),
            Family::Comparison => comparison::decode(kind, header, payload.bytes).map(Frame::Comparison),
            Family::Slices => slices::decode(kind, header, payload.bytes).map(Frame::Slices),
            Family::Presence => presence::decode(kind, header, payload.bytes).map(Frame::Presence),
            Family::Clock => clock::decode(kind, header, payload.bytes).map(Frame::Clock),
            Family::Fork => fork::decode(kind, header, payload.bytes).map(Frame::Fork),
            Family::Failure => failure::decode(kind, header, payload.bytes).map(Frame::Failure),
            Family::Rollback => rollback::decode(kind, header, payload.bytes).map(Frame::Rollback),
            Family::Sharing => sharing::decode(kind, header, payload.bytes).map(Frame::Sharing),
            Family::Rotation => rotation::decode(kind, header, payload.bytes).map(Frame::Rotation),
        }
    }
}

/// A message ready for a link: the payload's parts are sent one after the other.
pub struct Encoded {
    pub kind: u8,
    pub header: Vec<u8>,
    pub payloads: Vec<Bytes>,
}

/// The payload of a received frame.
#[derive(Clone, Copy)]
pub struct Payload<'a> {
    pub bytes: &'a Bytes,
    /// The checksum of `bytes`, if the link computed it while receiving them.
    pub crc: Option<u32>,
}

impl<'a> From<&'a Bytes> for Payload<'a> {
    fn from(bytes: &'a Bytes) -> Payload<'a> {
        Payload { bytes, crc: None }
    }
}

#[derive(Debug, Error, PartialEq, Eq)]
pub enum WireError {
    #[error("a presence names the unknown flaw {code}")]
    UnknownProblem { code: u8 },
    #[error("peer frame of kind {kind}: unknown")]
    UnknownKind { kind: u8 },
    #[error("peer frame of kind {kind}: header of {length} bytes is too short or too long")]
    Length { kind: u8, length: usize },
    #[error("peer frame of kind {kind}: byte {value} where 0 or 1 is allowed")]
    NotABool { kind: u8, value: u8 },
    #[error("peer frame with {count} entries; at most {MAX_ENTRIES_PER_MESSAGE} are allowed")]
    TooManyEntries { count: usize },
    #[error("peer frame: entry {index} has unknown kind {kind}")]
    EntryKind { index: u64, kind: u8 },
    #[error("peer frame: entry {index} says {says} bytes, the frame holds {holds}")]
    EntryLength { index: u64, says: usize, holds: usize },
    #[error("peer frame: entry {index} fails its checksum (expected {expected:#010x}, found {found:#010x})")]
    EntryChecksum { index: u64, expected: u32, found: u32 },
    #[error("offer of a snapshot: {error}")]
    Offer { error: String },
    #[error(
        "part of a snapshot at byte {offset} fails its checksum (expected {expected:08x}, found {found:08x})"
    )]
    PartChecksum { offset: u64, expected: u32, found: u32 },
    #[error("peer frame of kind {kind} fails its checksum (expected {expected:08x}, found {found:08x})")]
    PayloadChecksum { kind: u8, expected: u32, found: u32 },
    #[error("peer frame: entry {index}: {error}")]
    Membership { index: u64, error: MembersError },
    #[error("peer frame: does not hold exactly the entry that it names (index {index}, term {term})")]
    NotTheEntry { index: u64, term: u64 },
}
