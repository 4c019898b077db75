//! The log as a replication stream for servers outside the cluster. `src/replicas/` speaks their protocol.
//!
//! The stream is the payloads of the committed entries, one after the other. A membership entry becomes pings of the
//! same length, so an offset follows from the nearest [`Timestamp`] and the lengths of the entries alone.
//!
//! * N9 An external replica is sent only committed entries, and snapshots of them.

use crate::consensus::Index;
use crate::log::{Kind, LogError};
use crate::model::bridge::replicas::{Base, Chunk, Cursor};
use crate::model::timestamp::Timestamp;
use crate::node::{Fatal, Node, World};
use crate::snapshot::About;
use crate::text::hex;
use bytes::Bytes;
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

impl Node {
    /// Finds the byte after `offset` of stream `replid`.
    pub fn resume_replica<W: World>(&self, world: &W, replid: &str, offset: u64) -> Result<Resume, Fatal> {
        let commit = self.raft.commit();
        let Some((_, mut end)) = self.stream_position(world, commit)?.filter(|(own, _)| own == replid) else {
            return Ok(Resume::Never);
        };
        if offset > end {
            return Ok(Resume::Later);
        }
        let mut index = commit;
        while end > offset && index >= self.first_index() {
            end -= self.raft.bytes_at(index);
            index -= 1;
        }
        let skip = offset.checked_sub(end);
        Ok(skip.map_or(Resume::Never, |skip| Resume::At(Cursor { index: index + 1, skip: skip as usize })))
    }

    /// The last entry that a copy begun now must hold, or `None` if this node cannot know it, because it hears no leader.
    pub fn current_index(&self) -> Option<Index> {
        let is_heard = self.raft.leader().is_some() && !self.peers.failures.leader_is_silent();
        is_heard.then(|| self.raft.last().index.max(self.reports.lag.leader_commit))
    }

    /// Asks the leader for an index that covers all answered writes. Returns the number for [`Node::read_index`].
    pub(crate) fn want_read_index(&mut self) -> u64 {
        self.server.follower_reads.want_index()
    }

    pub(crate) fn read_index(&self, request: u64) -> Option<Index> {
        self.server.follower_reads.index_for(request)
    }

    /// The newest snapshot, if it holds entry `wanted`. Otherwise one is made as soon as the server has that entry.
    pub fn base_for_replica<W: World>(
        &mut self,
        world: &mut W,
        wanted: Index,
    ) -> Result<Option<Base>, Fatal> {
        if !self.sharing.ledger.is_applied() {
            return Ok(None); // N13
        }
        let is_usable = |about: &&About| (wanted..=self.raft.commit()).contains(&about.id.index);
        let Some(about) = self.snapshots.to_offer().filter(is_usable).cloned() else {
            let has_rested = world.now_us() >= self.snapshots.rests_until_us && !self.snapshots.is_making();
            self.snapshots.asked |= has_rested && self.server.dataset_holds(wanted);
            return Ok(None);
        };
        let (index, term) = (about.id.index, about.id.term);
        // A log without timestamps gives a stream that no node can continue.
        let (replid, offset) =
            self.stream_position(world, index)?.unwrap_or_else(|| (world.fresh_replid(), 0));
        // Later writes of another term are those of a leader that logs no timestamps.
        let is_last = |at: Index| {
            self.raft.term_at(at) == Some(term)
                || (at..=index).all(|later| {
                    self.raft.term_at(later) == self.raft.term_at(at) || self.raft.bytes_at(later) == 0
                })
        };
        let timestamp = self.timestamp_up_to(world, index)?.filter(|(at, _)| is_last(*at));
        Ok(Some(Base { about, replid, offset, time_ms: timestamp.map(|(_, timestamp)| timestamp.time_ms) }))
    }

    pub fn is_stalled(&self) -> bool {
        self.leadership.watchdog.stalls.any() || self.server.outage.refuses_writes()
    }

    /// Whether a wait for a snapshot would have no end in sight.
    pub fn cannot_snapshot<W: World>(&self, world: &W) -> bool {
        self.snapshots.keep_failing(world.now_us())
            || !self.server.trouble.is_empty()
            || self.repair.datasets.differs()
    }

    /// The stream from entry `from` on (N9).
    pub fn chunk_for_replica<W: World>(&self, world: &W, from: Index) -> Result<Chunk, Fatal> {
        if from < self.first_index() {
            return Ok(Chunk::Purged);
        }
        if !self.sharing.ledger.is_applied() {
            return Ok(Chunk::Entries(Vec::new())); // N13
        }
        let (mut payloads, mut bytes) = (Vec::new(), 0);
        for index in from..=self.raft.commit() {
            let entry = match world.read_soon(index) {
                Ok(Some(entry)) => entry,
                Ok(None) | Err(LogError::Damaged(_)) => break,
                Err(error) => return Err(error.into()),
            };
            bytes += entry.payload.len();
            payloads.push(if entry.kind == Kind::Membership {
                pings(entry.payload.len())
            } else {
                entry.payload
            });
            if bytes >= CHUNK_BYTES {
                break;
            }
        }
        Ok(Chunk::Entries(payloads))
    }

    /// Sets the last entry that each replica has. The log keeps the later ones as it does for a slow follower.
    pub fn keep_log_for_replicas(&mut self, sent: impl Iterator<Item = Index>) {
        self.snapshots.sent_to_replicas.clear();
        self.snapshots.sent_to_replicas.extend(sent);
    }

    /// The replication id, and the offset at the end of the committed entry `index`.
    pub fn stream_position<W: World>(&self, world: &W, index: Index) -> Result<Option<(String, u64)>, Fatal> {
        let Some((at, Timestamp { origin, offset, .. })) = self.timestamp_up_to(world, self.raft.commit())?
        else {
            return Ok(None);
        };
        let offset = (offset + self.raft.bytes_after(at)).checked_sub(self.raft.bytes_after(index));
        // Nodes of all releases compute the id in this way. Another history has another cluster id or origin.
        let hash = Sha256::new().chain_update(&self.cluster_id).chain_update(origin.to_le_bytes()).finalize();
        Ok(offset.map(|offset| (hex(&hash[..20]), offset)))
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
    use crate::resp::{parse_command, Limits};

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
