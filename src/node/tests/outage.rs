//! Tests of reads and writes while no majority can write to disk.

use super::*;
use crate::node::bridge::ToNode;
use crate::node::server::outage::{name_of, HeldRead, Stage};

impl Driven {
    /// Half seconds pass; the followers answer, but nothing is written.
    fn pass_without_disks(&mut self, half_seconds: u64, matched: u64) {
        for _ in 0..half_seconds {
            self.world.now_us += 500_000;
            self.turn();
            self.acknowledge_only(2, matched);
            self.acknowledge_only(3, matched);
        }
    }

    /// Clients that have read one key each, executed when the stream stood at `offset`.
    fn hold_reads(&mut self, offset: u64, keys: &[&str]) {
        let read = |(client, key): (usize, &&str)| HeldRead {
            client: client as u64,
            number: offset,
            keys: vec![name_of(key.as_bytes())],
        };
        let reads = keys.iter().enumerate().map(read).collect();
        self.node.on_request(&mut self.world, ToNode::HeldReads { epoch: 1, offset, reads }).unwrap();
        self.turn();
    }

    /// The clients whose reads were released.
    fn answered(&mut self) -> Vec<u64> {
        self.take_told();
        let mut clients = Vec::new();
        self.told.retain(|message| match message {
            ToMain::ReadsReleased { reads, .. } => {
                clients.extend(reads.iter().map(|(client, _)| *client));
                false
            }
            _ => true,
        });
        clients
    }

    fn stages(&mut self) -> Vec<Stage> {
        self.take_told();
        let stage = |message: &ToMain| match message {
            ToMain::Outage { epoch: 1, stage } => Some(*stage),
            _ => None,
        };
        std::mem::take(&mut self.told).iter().filter_map(stage).collect()
    }
}

fn end_of(commands: &[&str]) -> u64 {
    OFFSET + stream(commands).len() as u64
}

#[test]
fn reads_are_answered_that_have_seen_nothing_uncommitted() {
    let mut leader = Driven::leader_of_three();
    let write = ["MULTI", "SET a 1", "SELECT 3", "RENAME b c", "EXEC", "RAFT.MARK 1 1"];
    leader.execute(&write);
    leader.pass_without_disks(1, 2);
    assert_eq!(leader.stages(), [Stage::ReadsApart]);
    leader.hold_reads(end_of(&write), &["a", "b", "c", "d", "1"]);
    assert_eq!(leader.answered(), [0; 0], "nobody has confirmed that this node leads");
    leader.acknowledge_only(2, 2);
    assert_eq!(leader.answered(), [3]);
    // An expiry is an effect too, and is still in the stream when the read arrives.
    let expiry = [&write[..], &["DEL d"]].concat();
    leader.hold_reads(end_of(&expiry), &["d", "e"]);
    leader.acknowledge_only(2, 2);
    assert_eq!(leader.answered(), [0; 0], "the stream is not read so far");
    leader.execute(&["DEL d"]);
    assert_eq!(leader.answered(), [1]);
    leader.persist();
    leader.acknowledge_only(2, 3);
    assert_eq!(leader.answered(), [0, 1, 2, 4], "entry 3 is committed, and 4 is not");
    leader.execute(&["FLUSHDB"]);
    leader.hold_reads(end_of(&expiry), &["f"]);
    leader.acknowledge_only(2, 2);
    assert_eq!(leader.answered(), [0; 0], "that concerns all keys");
    leader.persist();
    leader.acknowledge_only(3, 5);
    assert_eq!((leader.answered(), leader.released()), (vec![0, 0], 1));
}

#[test]
fn writes_are_refused_when_nothing_was_written_for_long_and_not_without_need() {
    let mut leader = Driven::leader_of_three();
    leader.pass_without_disks(20, 2);
    assert_eq!(leader.stages(), [], "nothing is to be written");
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    leader.pass_without_disks(6, 2);
    assert_eq!(leader.stages(), [Stage::ReadsApart]);
    leader.pass_without_disks(1, 2);
    assert_eq!(leader.stages(), [Stage::WritesRefused]);
    leader.persist();
    leader.pass_without_disks(1, 3);
    assert_eq!((leader.stages(), leader.released()), (vec![Stage::None], 1));
    // The raft thread itself was stopped.
    leader.execute(&["SET a 2", "RAFT.MARK 1 2"]);
    leader.world.now_us += 900_000;
    leader.turn();
    assert_eq!(leader.stages(), [Stage::ReadsApart]);
}

#[test]
fn who_is_held_when_leadership_ends_is_not_answered() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
    leader.pass_without_disks(1, 2);
    leader.hold_reads(OFFSET, &["b"]);
    leader.depose();
    assert_eq!(leader.answered(), [0; 0]);
    leader.hold_reads(OFFSET, &["b"]);
    assert_eq!((leader.answered(), leader.node.server.outage.is_idle()), (vec![], true));
}
