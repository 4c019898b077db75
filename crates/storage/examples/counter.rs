//! A replicated counter that survives restarts: three cores of `redisraft-consensus`, each with a log of this crate.
//!
//!     cargo run --package redisraft-storage --example counter -- DIRECTORY
//!
//! Each run adds 1, stops the leader, adds 1 without it, and starts it again. The disk is real. The network is a queue
//! and the clock a number, so that all nodes fit into one process. The members are fixed, and the log is never compacted.
//! The numbers in the comments are those of the caller's contract in `redisraft_consensus`.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::process::ExitCode;
use std::thread;

use bytes::Bytes;
use redisraft_consensus::{
    Body, EntryKind, EntryMeta, Index, Input, Membership, NodeId, Output, Raft, Restored, Role, Settings,
    Source, Write,
};
use redisraft_storage::log::{Entry, HardState, Identity, Kind, Log, LogError, Options, WriteRequest};

const MEMBERS: [NodeId; 3] = [1, 2, 3];

/// An input for a node, and the payloads of the entries in it. The core sees only their lengths (5).
type Event = (NodeId, Input, Vec<Bytes>);

struct Node {
    raft: Raft,
    log: Log,
    /// The replicated state: the sum of the entries up to `applied`. A restart builds it again from the log.
    counter: u64,
    applied: Index,
}

impl Node {
    fn start(home: &Path, id: NodeId, now_us: u64) -> Result<Node, LogError> {
        let directory = home.join(format!("node-{id}"));
        let options = Options { segment_bytes: 1 << 20, wait_for_space: false, ..Options::default() };
        let waiter = thread::current();
        let notify = Box::new(move || waiter.unpark());
        let log = if Log::exists(&directory) {
            Log::open(&directory, options, notify)?.0
        } else {
            let identity = Identity { cluster_id: "0".repeat(32), node_id: id, secret: [0; 32] };
            Log::create(&directory, identity, options, notify)?
        };
        let raft = Raft::new(Settings::new(id), restore(&log)?, now_us);
        Ok(Node { raft, log, counter: 0, applied: 0 })
    }

    /// Gives the core one input, and carries out all its outputs in order (1).
    fn step(&mut self, now_us: u64, event: Event, queue: &mut VecDeque<Event>) -> Result<(), LogError> {
        let (id, input, payloads) = event;
        let mut outputs = Vec::new();
        self.raft.step(now_us, input, &mut outputs);
        for output in outputs {
            match output {
                Output::Persist(write) => {
                    self.log.submit(request_for(&write, &payloads));
                    // A server would handle other inputs meanwhile, so that many writes share one sync (2).
                    while self.log.durable()? < write.id {
                        thread::park();
                    }
                    queue.push_back((id, Input::Persisted { write: write.id }, Vec::new()));
                }
                Output::Send { to, message } => {
                    let payloads = self.payloads_for(&message.body)?;
                    queue.push_back((to, Input::Receive { from: id, message }, payloads));
                }
                Output::Commit { index } => self.apply_through(index)?,
                // The rest is about roles, reads, snapshots and changes of members.
                _ => {}
            }
        }
        Ok(())
    }

    fn payloads_for(&self, body: &Body) -> Result<Vec<Bytes>, LogError> {
        let Body::Append { prev, entries, .. } = body else { return Ok(Vec::new()) };
        (prev.index + 1..).take(entries.len()).map(|index| Ok(self.log.read(index)?.payload)).collect()
    }

    fn apply_through(&mut self, committed: Index) -> Result<(), LogError> {
        while self.applied < committed {
            let entry = self.log.read(self.applied + 1)?;
            if entry.kind == Kind::Normal {
                self.counter += u64::from_le_bytes(entry.payload[..].try_into().expect("eight bytes"));
            }
            self.applied = entry.index;
        }
        Ok(())
    }
}

/// What the core restarts from (9). Fails on a damaged entry, which a server would fetch from a peer instead (11).
fn restore(log: &Log) -> Result<Restored, LogError> {
    let describe = |index| {
        let entry = log.read(index)?;
        let kind = if entry.kind == Kind::NoOp { EntryKind::NoOp } else { EntryKind::Normal };
        Ok(EntryMeta { term: entry.term, kind, bytes: entry.payload.len() as u32 })
    };
    Ok(Restored {
        term: log.hard_state().term,
        vote: log.hard_state().vote,
        promise_us: log.promise_us(),
        membership: Membership { voters: MEMBERS.into(), ..Membership::default() },
        entries: (1..=log.last_index()).map(describe).collect::<Result<_, LogError>>()?,
        distrusted: (!log.is_trusted()).then(|| getrandom::u64().expect("a random number")),
        ..Restored::default()
    })
}

/// Joins a write of the core with the payloads of the input that has caused it.
fn request_for(write: &Write, payloads: &[Bytes]) -> WriteRequest {
    let mut entries = Vec::new();
    if let Some(append) = &write.append {
        for (offset, meta) in append.entries.iter().enumerate() {
            let payload = match append.source {
                Source::Message { skip } => payloads[skip + offset].clone(),
                Source::Proposal => payloads[offset].clone(),
                Source::NoOp => Bytes::new(),
            };
            let kind = if meta.kind == EntryKind::NoOp { Kind::NoOp } else { Kind::Normal };
            entries.push(Entry::new(append.first + offset as u64, meta.term, kind, payload));
        }
    }
    WriteRequest {
        id: write.id,
        hard_state: write.hard_state.map(|(term, vote)| HardState { term, vote }),
        promise_us: write.promise_us,
        truncate_from: write.truncate_from,
        entries,
        trusted: write.trusted,
    }
}

#[derive(Default)]
struct Cluster {
    now_us: u64,
    nodes: BTreeMap<NodeId, Node>,
}

impl Cluster {
    fn start_node(&mut self, home: &Path, id: NodeId) -> Result<(), LogError> {
        self.nodes.insert(id, Node::start(home, id, self.now_us)?);
        Ok(())
    }

    /// Delivers an event, and all that follow from it. A message to a stopped node is lost (4).
    fn deliver(&mut self, event: Event) -> Result<(), LogError> {
        let mut queue = VecDeque::from([event]);
        while let Some(event) = queue.pop_front() {
            if let Some(node) = self.nodes.get_mut(&event.0) {
                node.step(self.now_us, event, &mut queue)?;
            }
        }
        Ok(())
    }

    /// Lets time pass until there is a leader whose log all running nodes have applied, and returns its id.
    fn settle(&mut self) -> Result<NodeId, LogError> {
        loop {
            if let Some((id, leader)) = self.nodes.iter().find(|(_, node)| node.raft.role() == Role::Leader)
                && self.nodes.values().all(|node| node.applied == leader.raft.last().index)
            {
                return Ok(*id);
            }
            let deadlines = self.nodes.iter().map(|(id, node)| (node.raft.next_deadline_us(), *id));
            let (deadline_us, id) = deadlines.min().expect("a node runs");
            self.now_us = self.now_us.max(deadline_us);
            self.deliver((id, Input::Tick, Vec::new()))?;
        }
    }

    fn add(&mut self, amount: u64) -> Result<(), LogError> {
        let leader = self.settle()?;
        let payload = Bytes::copy_from_slice(&amount.to_le_bytes());
        self.deliver((leader, Input::Propose { bytes: vec![payload.len() as u32] }, vec![payload]))
    }
}

/// Returns the counter of each node.
fn run(home: &Path) -> Result<Vec<u64>, LogError> {
    let mut cluster = Cluster::default();
    for id in MEMBERS {
        cluster.start_node(home, id)?;
    }
    cluster.add(1)?;
    let leader = cluster.settle()?;
    cluster.nodes.remove(&leader);
    cluster.add(1)?;
    cluster.start_node(home, leader)?;
    cluster.settle()?;
    Ok(cluster.nodes.values().map(|node| node.counter).collect())
}

fn main() -> ExitCode {
    let Some(home) = std::env::args_os().nth(1) else {
        eprintln!("usage: counter DIRECTORY");
        return ExitCode::from(2);
    };
    match run(Path::new(&home)) {
        Ok(counters) => {
            println!("the counters of the three nodes: {counters:?}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{}", error.without_advice());
            ExitCode::FAILURE
        }
    }
}

#[test]
fn the_counter_survives_a_restart_of_its_leader_and_of_all_nodes() {
    let home = tempfile::tempdir().expect("a directory");
    for expected in [2, 4, 6] {
        assert_eq!(run(&home.path().join("new")).expect("a run"), [expected; 3]);
    }
}
