//! The log as a replication stream for servers outside the cluster. `replicas/` speaks their protocol.
//!
//! The stream is the payloads of the committed entries, one after the other. A membership entry becomes pings of the
//! same length, so an offset follows from the nearest [`Timestamp`] and the lengths of the entries alone.
//!
//! * N9 An external replica is sent only committed entries, and snapshots of them.

use super::log_view::LogView;
use crate::{Fatal, World};
use bytes::Bytes;
use redisraft_consensus::{Index, Term};
use redisraft_model::bridge::replicas::{Chunk, Cursor};
use redisraft_model::records::timestamp::Timestamp;
use redisraft_storage::log::{Entry, Kind};
use redisraft_text::hex;
use sha2::{Digest, Sha256};

/// The payload bytes that a replica is given at once, unless a single entry is longer.
const CHUNK_BYTES: usize = 256 << 10;

/// The answer to a replica that asks to continue its stream.
#[derive(Debug, PartialEq, Eq)]
pub enum Resume {
    At(Cursor),
    /// The replica is ahead of this node's commit index.
    Later,
    Never,
}

/// The stream of the cluster `cluster_id`, as far as `log` holds it.
pub(super) struct Stream<'a, W> {
    pub log: LogView<'a, W>,
    pub cluster_id: &'a str,
}

impl<W: World> Stream<'_, W> {
    /// The replication id, and the offset at the end of the committed entry `index`.
    pub fn position(&self, index: Index) -> Result<Option<(String, u64)>, Fatal> {
        let raft = self.log.raft;
        let Some((at, Timestamp { origin, offset, .. })) = self.log.timestamp_up_to(raft.commit())? else {
            return Ok(None);
        };
        let offset = (offset + raft.bytes_after(at)).checked_sub(raft.bytes_after(index));
        // Nodes of all releases compute the id in this way. Another history has another cluster id or origin.
        let hash = Sha256::new().chain_update(self.cluster_id).chain_update(origin.to_le_bytes()).finalize();
        Ok(offset.map(|offset| (hex(&hash[..20]), offset)))
    }

    /// Finds the byte after `offset` of stream `replid`.
    pub fn resume(&self, replid: &str, offset: u64) -> Result<Resume, Fatal> {
        let mut index = self.log.raft.commit();
        let Some((_, mut end)) = self.position(index)?.filter(|(own, _)| own == replid) else {
            return Ok(Resume::Never);
        };
        if offset > end {
            return Ok(Resume::Later);
        }
        // This skips most of a long way. It may stop early, because it counts a byte for an empty entry.
        let near = self.log.raft.leaving(index, end - offset);
        end -= self.log.raft.bytes_after(near) - self.log.raft.bytes_after(index);
        index = near;
        while end > offset && index >= self.log.first_index() {
            end -= self.log.raft.bytes_at(index);
            index -= 1;
        }
        let skip = offset.checked_sub(end);
        Ok(skip.map_or(Resume::Never, |skip| Resume::At(Cursor { index: index + 1, skip: skip as usize })))
    }

    /// The time of the last write up to entry `index` of `term`, if the log shows it.
    pub fn time_ms(&self, index: Index, term: Term) -> Result<Option<u64>, Fatal> {
        let raft = self.log.raft;
        // Later writes of another term are those of a leader that logs no timestamps.
        let is_last = |at: Index| {
            raft.term_at(at) == Some(term)
                || (at..=index)
                    .all(|later| raft.term_at(later) == raft.term_at(at) || raft.bytes_at(later) == 0)
        };
        let timestamp = self.log.timestamp_up_to(index)?.filter(|(at, _)| is_last(*at));
        Ok(timestamp.map(|(_, timestamp)| timestamp.time_ms))
    }

    /// The stream from entry `from` on (N9). It is empty unless the server `has_users`: every committed change of them (N13).
    pub fn chunk(&self, from: Index, has_users: bool) -> Result<Chunk, Fatal> {
        if from < self.log.first_index() {
            return Ok(Chunk::Purged);
        }
        if !has_users {
            return Ok(Chunk::Entries(Vec::new()));
        }
        let entries = self.log.read_committed(from..=Index::MAX, CHUNK_BYTES, 0)?.unwrap_or_default();
        let bytes = |entry: Entry| match entry.kind {
            Kind::Membership => pings(entry.payload.len()),
            _ => entry.payload,
        };
        Ok(Chunk::Entries(entries.into_iter().map(bytes).collect()))
    }
}

/// Commands without effect that are exactly `length` bytes long.
fn pings(length: usize) -> Bytes {
    const PLAIN: &str = "*1\r\n$4\r\nPING\r\n";
    /// The length of a `PING` with an argument of 10 bytes. Up to 99 bytes its header stays the same.
    const PADDED_BYTES: usize = 31;
    let rest = length.checked_sub(PADDED_BYTES).expect("one member alone takes more");
    let padding = " ".repeat(10 + rest % PLAIN.len());
    format!("{}*2\r\n$4\r\nPING\r\n${}\r\n{padding}\r\n", PLAIN.repeat(rest / PLAIN.len()), padding.len())
        .into()
}

#[cfg(test)]
mod tests {
    use redisraft_resp::{Limits, parse_command};

    #[test]
    fn pings_fill_any_length() {
        for length in 31..400 {
            let (pings, mut at) = (super::pings(length), 0);
            while at < pings.len() {
                at += parse_command(&pings[at..], &Limits::STREAM, &mut Vec::new()).unwrap().unwrap();
            }
            assert_eq!(at, length);
        }
    }
}
