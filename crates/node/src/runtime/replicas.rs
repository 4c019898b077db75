//! Answers the threads of external replicas. Each has one request at a time, which waits here until it can be met.

use crate::timeline::replicas::Resume;
use crate::{Fatal, Node, World};
use redisraft_consensus::Index;
use redisraft_model::bridge::replicas::{Base, Chunk, ReplicaRequest, Reply};
use redisraft_model::records::timestamp::Timestamp;
use std::collections::BTreeMap;
use std::sync::mpsc::Sender;

/// How long a new replica waits for a leader, or for this node to reach its offset.
const TIMEOUT_US: u64 = 5_000_000;
/// No further replica is given entries in a turn that has read so many bytes (E4).
const TURN_BYTES: usize = 2 << 20;

struct Waiting {
    request: ReplicaRequest,
    reply: Sender<Reply>,
    since_us: Option<u64>,
    /// The entry that was current when the replica came.
    wanted: Option<Index>,
    /// For [`ReplicaRequest::Hold`]: the request for its read index.
    read: Option<u64>,
}

#[derive(Default)]
pub struct Replicas {
    waiting: BTreeMap<u64, Waiting>,
    /// The last entry that each replica with a stream of this node has been sent.
    sent: BTreeMap<u64, Index>,
    /// The replication id that each external replica has been told.
    streams: BTreeMap<u64, String>,
    /// The replica that reads first in the next turn, if the last turn had no work left for it.
    left_out: Option<u64>,
}

impl Replicas {
    pub fn ask(
        &mut self,
        node: Option<&mut Node>,
        replica: u64,
        request: ReplicaRequest,
        reply: Sender<Reply>,
    ) {
        let read = node.filter(|_| matches!(request, ReplicaRequest::Hold)).map(Node::want_read_index);
        self.waiting.insert(replica, Waiting { request, reply, since_us: None, wanted: None, read });
    }

    pub fn forget(&mut self, replica: u64) {
        self.waiting.remove(&replica);
        self.sent.remove(&replica);
        self.streams.remove(&replica);
    }

    /// Whether the next turn is due at once.
    pub fn is_behind(&self) -> bool {
        self.left_out.is_some()
    }

    /// Without a node all requests are dropped, which ends their replicas.
    pub fn pump(&mut self, node: Option<&mut Node>, world: &mut impl World) -> Result<(), Fatal> {
        let Some(node) = node else {
            *self = Replicas::default();
            return Ok(());
        };
        let (mut earlier, mut read_bytes) = (std::mem::take(&mut self.waiting), 0);
        let later = earlier.split_off(&self.left_out.take().unwrap_or(0));
        for (replica, mut waiting) in later.into_iter().chain(earlier) {
            let reply = match waiting.request {
                ReplicaRequest::Start(_) | ReplicaRequest::Hold => start(&mut waiting, node, world)?,
                ReplicaRequest::Position => {
                    Some(Reply::Position(node.stream_position(world, node.raft().commit())?))
                }
                // The stream began under a node that has been removed since.
                ReplicaRequest::Chunk(_) if !self.sent.contains_key(&replica) => continue,
                ReplicaRequest::Chunk(_) if read_bytes >= TURN_BYTES => {
                    self.left_out.get_or_insert(replica);
                    None
                }
                ReplicaRequest::Chunk(from) => {
                    self.sent.insert(replica, from - 1);
                    let mut chunk = node.chunk_for_replica(world, from)?;
                    if let Chunk::Entries(payloads) = &chunk {
                        read_bytes += payloads.iter().map(bytes::Bytes::len).sum::<usize>();
                    }
                    if let Some(replid) = self.streams.get(&replica).filter(|_| begins_stream(&chunk)) {
                        let position = node.stream_position(world, node.raft().commit())?;
                        if position.is_some_and(|(current, _)| current != *replid) {
                            chunk = Chunk::Ended; // the replica connects again, and gets a snapshot
                        }
                    }
                    Some(chunk).filter(|chunk| *chunk != Chunk::Entries(Vec::new())).map(Reply::Chunk)
                }
            };
            match (&reply, &waiting.request) {
                (Some(Reply::Continue(_)), ReplicaRequest::Start(Some((replid, _))))
                | (Some(Reply::Base(Base { replid, .. })), _) => {
                    self.streams.extend([(replica, replid.clone())])
                }
                _ => {}
            }
            match &reply {
                Some(Reply::Continue(cursor)) => self.sent.extend([(replica, cursor.index - 1)]),
                Some(Reply::Base(base)) => self.sent.extend([(replica, base.about.id.index)]),
                Some(Reply::Held { first, .. }) => self.sent.extend([(replica, first - 1)]),
                _ => {}
            }
            match reply {
                // A thread that has ended says so in a message of its own.
                Some(reply) => drop(waiting.reply.send(reply)),
                None => drop(self.waiting.insert(replica, waiting)),
            }
        }
        node.keep_log_for_replicas(self.sent.values().copied());
        Ok(())
    }
}

/// Whether another stream begins within this chunk. A replica of the former one may have failed at an earlier entry.
fn begins_stream(chunk: &Chunk) -> bool {
    let is_first = |payload: &bytes::Bytes| Timestamp::decode(payload).is_some_and(|it| it.begins_stream());
    matches!(chunk, Chunk::Entries(payloads) if payloads.iter().any(is_first))
}

fn start(waiting: &mut Waiting, node: &mut Node, world: &mut impl World) -> Result<Option<Reply>, Fatal> {
    let now_us = world.now_us();
    let is_late = now_us - *waiting.since_us.get_or_insert(now_us) >= TIMEOUT_US;
    let Some(current) = node.current_index() else {
        return Ok(is_late.then_some(Reply::Refused("this node hears no leader, so its data may be old")));
    };
    if matches!(waiting.request, ReplicaRequest::Start(None)) {
        waiting.since_us = Some(now_us); // a dump may take long, and outlast an election
    }
    // A follower that lags does not know what it lacks.
    let wanted = match waiting.read.map(|request| node.read_index(request)) {
        Some(None) => {
            return Ok(
                is_late.then_some(Reply::Refused("no leader has confirmed that this node is up to date"))
            );
        }
        Some(Some(index)) => *waiting.wanted.get_or_insert(index),
        None => current.min(*waiting.wanted.get_or_insert(current)),
    };
    if node.raft().commit() < wanted {
        return Ok(node.is_stalled().then_some(Reply::Refused("this node's disk or main thread is stalled")));
    }
    if matches!(waiting.request, ReplicaRequest::Hold) {
        return Ok(Some(Reply::Held { first: node.raft().base().index + 1, last: node.raft().commit() }));
    }
    if let ReplicaRequest::Start(Some((replid, offset))) = &waiting.request {
        match node.resume_replica(world, replid, *offset)? {
            Resume::At(cursor) => return Ok(Some(Reply::Continue(cursor))),
            Resume::Later if !is_late => return Ok(None),
            Resume::Later | Resume::Never => waiting.request = ReplicaRequest::Start(None),
        }
    }
    let refusal = node
        .cannot_snapshot(world)
        .then_some(Reply::Refused("this node cannot make a snapshot: its log says why"));
    Ok(node.base_for_replica(world, wanted)?.map(Reply::Base).or(refusal))
}
