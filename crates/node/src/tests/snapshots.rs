//! Tests of making and loading snapshots.

use super::*;
use crate::frames::{Frame, SnapshotFrame};
use crate::replication::feed::EMPTY_RDB;
use redisraft_model::bridge::Answer;
use redisraft_model::cluster::address::Addresses;
use redisraft_storage::snapshot::{About, Done, Draft, Id, Job, SnapshotError};
use std::path::PathBuf;

pub(super) fn about(index: u64, term: u64, rdb: &[u8]) -> About {
    About {
        id: Id { index, term, bytes: rdb.len() as u64, crc: crc32fast::hash(rdb) },
        cluster_id: "c".repeat(32),
        members: Bytes::from(members(&[1, 2, 3]).encode()),
        used_ids: vec![1, 2, 3, 9],
    }
}

impl Driven {
    pub(super) fn jobs(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.world.jobs)
    }

    /// The draft of the dump that the store was given to keep, if it was.
    pub(super) fn kept_draft(&mut self) -> Option<Draft> {
        self.jobs().into_iter().find_map(|job| match job {
            Job::Keep { draft, .. } => Some(draft),
            _ => None,
        })
    }

    pub(super) fn was_discarded(&mut self) -> bool {
        self.jobs().iter().any(|job| matches!(job, Job::Discard { .. }))
    }

    /// The server has written the dump of attempt `attempt`.
    pub(super) fn saved(&mut self, attempt: u64) {
        self.node.snapshots.on_snapshot_forked(attempt);
        self.node.snapshots.on_snapshot_saved(attempt, PathBuf::from("dump"));
        self.turn();
    }

    pub(super) fn done(&mut self, done: Done) {
        self.node.on_snapshot_done(&mut self.world, done).unwrap();
        self.turn();
    }

    pub(super) fn compact(&mut self, wait: bool) {
        self.node.on_compact(&mut self.world, 77, wait);
        self.turn();
    }

    pub(super) fn answers(&mut self) -> Vec<Answer> {
        let answer = |message| match message {
            ToMain::Answer { request_id: 77, answer } => Some(answer),
            _ => None,
        };
        self.told().into_iter().filter_map(answer).collect()
    }

    /// A follower in term 2 that holds and was fed entries 2 and 3, both committed.
    pub(super) fn fed_follower() -> Driven {
        let mut driven = Driven::start(&[1, 2, 3]);
        driven.connect_feed();
        driven.append(2, 2, (1, 1), &[effects(2, 2, "SET a 1"), effects(3, 2, "SET b 1")], 3);
        driven.persist();
        driven.world.now_us += 10_000;
        driven.turn();
        driven.world.fed.clear();
        driven.told();
        driven
    }

    pub(super) fn transferred(&mut self, peer: NodeId) -> Vec<SnapshotFrame> {
        let frames = self.take_sent(|to, frame| match frame {
            Frame::Snapshot(frame) if to == peer => Some(frame),
            _ => None,
        });
        self.world.sent.clear();
        frames
    }

    pub(super) fn hand(&mut self, from: NodeId, frame: SnapshotFrame) {
        let frame = Frame::Snapshot(frame).encode();
        let payload = Bytes::from(frame.payloads.concat());
        self.node.on_peer_frame(&mut self.world, from, frame.kind, &frame.header, &payload).unwrap();
        self.turn();
    }
}

#[test]
fn a_followers_dump_is_that_of_the_last_entry_that_was_fed() {
    let mut driven = Driven::fed_follower();
    driven.compact(true);
    assert!(driven.fed_text().contains("RAFT.SNAPSHOT\r\n$1\r\n1\r\n"));
    driven.append(2, 2, (3, 2), &[effects(4, 2, "SET c 1")], 4);
    driven.persist();
    driven.saved(1);
    let draft = driven.kept_draft().expect("kept at once: its entry is committed");
    assert_eq!((draft.index, draft.term), (3, 2));
    assert_eq!(draft.members, Bytes::from(members(&[1, 2, 3]).encode()));
    assert_eq!(draft.used_ids, [1, 2, 3]);
    assert!(driven.answers().is_empty(), "not durable yet");
    driven.done(Done::Kept { result: Ok(about(3, 2, b"REDIS")) });
    assert_eq!(driven.answers(), [Answer::Ok]);
    assert_eq!(
        (driven.world.purged, driven.node.raft.base().index),
        (2, 2),
        "as much as the dump is long is kept"
    );
    driven.compact(true);
    assert!(driven.fed_text().contains("RAFT.SNAPSHOT\r\n$1\r\n2\r\n"), "entry 4 is news");
}

/// A node that joins during the dump is not among its members, and must not count as removed.
#[test]
fn a_dump_names_the_members_and_ids_of_its_entry_and_none_of_later() {
    let mut driven = Driven::fed_follower();
    driven.compact(true);
    let joined = super::membership_entry(4, 2, &members(&[1, 2, 3, 9]));
    driven.append(2, 2, (3, 2), &[joined], 4);
    driven.persist();
    driven.saved(1);
    let draft = driven.kept_draft().expect("kept at once: its entry is committed");
    assert_eq!((draft.index, draft.members), (3, Bytes::from(members(&[1, 2, 3]).encode())));
    assert_eq!(draft.used_ids, [1, 2, 3]);
}

#[test]
fn who_asks_while_an_older_dump_is_under_way_is_answered_by_the_next_one() {
    let mut driven = Driven::fed_follower();
    driven.compact(false);
    driven.append(2, 2, (3, 2), &[effects(4, 2, "SET c 1")], 4);
    driven.persist();
    driven.told();
    driven.compact(true);
    driven.saved(1);
    driven.world.fed.clear();
    driven.done(Done::Kept { result: Ok(about(3, 2, b"REDIS")) });
    assert!(driven.answers().is_empty(), "it lacks entry 4");
    assert!(driven.fed_text().contains("RAFT.SNAPSHOT\r\n$1\r\n2\r\n"), "the next one");
    driven.saved(2);
    driven.done(Done::Kept { result: Ok(about(4, 2, b"REDIS7")) });
    assert_eq!(driven.answers(), [Answer::Ok]);
}

#[test]
fn who_waits_for_a_dump_that_the_feed_has_lost_is_answered_by_another() {
    let mut driven = Driven::fed_follower();
    driven.compact(true);
    assert!(driven.fed_text().contains("RAFT.SNAPSHOT\r\n$1\r\n1\r\n"));
    driven.node.on_feed_lost();
    driven.connect_feed();
    driven.world.now_us += 10_000;
    driven.turn();
    driven.turn();
    assert!(driven.fed_text().contains("RAFT.SNAPSHOT\r\n$1\r\n2\r\n"), "the first was never run");
    driven.saved(2);
    driven.done(Done::Kept { result: Ok(about(3, 2, b"REDIS")) });
    assert_eq!(driven.answers(), [Answer::Ok]);
}

#[test]
fn nothing_new_is_no_new_snapshot() {
    let mut driven = Driven::fed_follower();
    driven.compact(true);
    driven.saved(1);
    driven.done(Done::Kept { result: Ok(about(3, 2, b"REDIS")) });
    driven.told();
    driven.world.fed.clear();
    driven.compact(true);
    assert_eq!(driven.answers(), [Answer::Ok]);
    assert!(driven.world.fed.is_empty());
}

#[test]
fn a_failed_snapshot_is_said_and_tried_again_after_a_pause() {
    let mut driven = Driven::fed_follower();
    driven.compact(true);
    driven.node.on_snapshot_failed(&mut driven.world, 1, "no memory");
    driven.turn();
    assert!(matches!(&driven.answers()[..], [Answer::Refused(text)] if text.contains("no memory")));
    driven.world.fed.clear();
    driven.node.snapshots.grew(1 << 40);
    driven.turn();
    assert!(driven.world.fed.is_empty(), "not yet");
    let due_us = driven.node.deadline_us();
    assert!(due_us <= driven.world.now_us + 1_000_000, "it wakes up for it");
    driven.world.now_us += 1_000_000;
    driven.turn();
    assert!(driven.fed_text().contains("RAFT.SNAPSHOT\r\n$1\r\n2\r\n"));
    driven.saved(1);
    assert!(!driven.was_discarded(), "the second attempt is writing a dump of the same name");
    driven.node.on_snapshot_failed(&mut driven.world, 2, "no memory");
    driven.turn();
    assert!(driven.was_discarded(), "what the first attempt left after all");
}

#[test]
fn a_new_dump_waits_until_the_abandoned_dump_is_removed() {
    let mut driven = Driven::fed_follower();
    driven.compact(true);
    driven.node.snapshots.abandon();
    driven.world.fed.clear();
    driven.saved(1);
    driven.turn();
    assert!(!driven.fed_text().contains("RAFT.SNAPSHOT"));
    // This call empties the queue of jobs, so the node sees the removal as done.
    assert!(driven.was_discarded());
    driven.turn();
    assert!(driven.fed_text().contains("RAFT.SNAPSHOT\r\n$1\r\n2\r\n"));
}

#[test]
fn a_dump_that_the_store_refuses_leaves_the_log_as_it_is() {
    let mut driven = Driven::fed_follower();
    driven.compact(true);
    driven.saved(1);
    let error = redisraft_storage::snapshot::SnapshotError::Exists { index: 3, term: 2 };
    driven.done(Done::Kept { result: Err(error) });
    assert!(matches!(driven.answers()[..], [Answer::Refused(_)]));
    assert_eq!((driven.world.purged, driven.node.raft.base().index), (0, 0));
}

#[test]
fn a_log_that_has_grown_is_compacted_by_itself() {
    let mut driven = Driven::fed_follower();
    driven.node.snapshots.grew(driven.node.settings.log_max_file_bytes as usize + 1);
    driven.turn();
    assert!(driven.fed_text().contains("RAFT.SNAPSHOT"));
}

/// A leader of three whose server has forked after the effects of entry 3.
pub(super) fn forked_leader() -> Driven {
    let mut driven = Driven::leader_of_three();
    driven.compact(true);
    let file = format!("raft-{}-1.rdb", "c".repeat(32));
    assert!(driven.told().contains(&ToMain::Snapshot { epoch: 1, attempt: 1, file }));
    driven.execute(&["SET a 1", "RAFT.MARK 1 1 1", "SET b 1", "RAFT.MARK 1 2"]);
    driven
}

#[test]
fn a_leaders_dump_counts_when_its_entry_is_committed() {
    let mut driven = forked_leader();
    driven.saved(1);
    driven.persist();
    assert!(driven.kept_draft().is_none(), "not committed yet");
    driven.acknowledge(2);
    let draft = driven.kept_draft().expect("committed and durable");
    assert_eq!((draft.index, draft.term), (3, 2), "the effects behind the mark are not in it");
    assert_eq!(driven.released(), 2);
}

#[test]
fn what_a_majority_has_is_not_kept_before_it_is_durable_here() {
    let mut driven = forked_leader();
    driven.saved(1);
    driven.acknowledge(2);
    driven.acknowledge(3);
    assert_eq!(driven.node.raft.commit(), 4);
    assert!(driven.kept_draft().is_none());
    driven.persist();
    assert!(driven.kept_draft().is_some());
}

#[test]
fn a_mark_without_effects_is_the_end_of_the_log() {
    let mut driven = Driven::leader_of_three();
    driven.compact(false);
    assert_eq!(driven.answers(), [Answer::Ok]);
    driven.execute(&["RAFT.MARK 1 0 1"]);
    driven.saved(1);
    let draft = driven.kept_draft().expect("entry 2 is committed");
    assert_eq!((draft.index, draft.term), (2, 2));
}

#[test]
fn a_dump_of_an_entry_that_was_never_committed_is_thrown_away() {
    let mut driven = forked_leader();
    driven.persist();
    driven.depose();
    driven.append(2, 3, (2, 2), &[effects(3, 3, "SET x 1"), effects(4, 3, "SET y 1")], 4);
    driven.persist();
    driven.saved(1);
    let jobs = driven.jobs();
    assert!(matches!(&jobs[..], [Job::Discard { .. }]), "{jobs:?}");
}

#[test]
fn a_dump_whose_mark_was_not_read_before_leadership_was_lost_is_thrown_away() {
    let mut driven = Driven::leader_of_three();
    driven.compact(true);
    driven.told();
    driven.depose();
    let answers = driven.answers();
    assert!(matches!(&answers[..], [Answer::Refused(_)]), "told before the role changes: {answers:?}");
    driven.execute(&["RAFT.MARK 1 0 1"]);
    driven.final_mark(1);
    driven.saved(1);
    assert!(driven.was_discarded());
}

#[test]
fn a_dump_of_a_committed_entry_outlives_the_leadership() {
    let mut driven = forked_leader();
    driven.persist();
    driven.append(2, 3, (4, 2), &[], 4);
    driven.saved(1);
    assert_eq!(driven.kept_draft().map(|draft| draft.index), Some(3));
}

/// A restart from the snapshot of entry 5, with entry 6 in the log.
pub(super) fn restarted(rdb: &[u8]) -> Driven {
    restarted_with_log_from(6, rdb)
}

/// The same, but the log was not purged of all that the snapshot holds.
fn restarted_with_log_from(first: u64, rdb: &[u8]) -> Driven {
    let held: Vec<Entry> = (first..=6).map(|index| effects(index, 2, "SET f 1")).collect();
    let entries = held.iter().map(|entry| entry_meta(entry).unwrap()).collect();
    let mut world = PaperWorld::new(held);
    world.begins_behind = first - 1;
    let start = Start {
        id: OWN,
        cluster_id: "c".repeat(32),
        secret: vec![7; 32],
        settings: Arc::new(super::settings()),
        seed: 1,
        hard_state: HardState { term: 2, vote: None },
        promise_us: 0,
        trusted: true,
        base: Position { index: first - 1, term: 2 },
        entries,
        snapshot: Some(about(5, 2, rdb)),
        members: vec![(first - 1, members(&[1, 2, 3]))],
        addresses: Addresses::new(format!("host:{}", 5000 + OWN), format!("host:{}", 15000 + OWN)),
        feed_token: b"token".to_vec(),
        notes: Vec::new(),
    };
    let node = Node::new(start, &mut world);
    Driven { node, world, told: Vec::new(), main_stalled: false }
}

/// Serves the reads of the snapshot. Returns `true` if the node reported it as verified.
pub(super) fn read_parts(driven: &mut Driven, rdb: &[u8]) -> bool {
    while let Some(job) = driven.jobs().pop() {
        let (reader, id, offset, bytes) = match job {
            Job::Read { reader, id, offset, bytes } => (reader, id, offset, bytes),
            Job::Proven => return true,
            job => panic!("{job:?}"),
        };
        let end = (offset as usize + bytes).min(rdb.len());
        let bytes = Bytes::copy_from_slice(&rdb[offset as usize..end]);
        driven.done(Done::Read { reader, id, offset, result: Ok(bytes) });
    }
    false
}

#[test]
fn a_restart_gives_redis_the_snapshot_and_then_the_entries_behind_it() {
    let rdb = b"REDIS0010 a dataset";
    let mut driven = restarted(rdb);
    assert_eq!((driven.node.raft.commit(), driven.node.raft.membership().voters.len()), (5, 3));
    let fed = driven.psync("?", 0);
    assert!(matches!(fed[..], [Fed::FullResync(_, 0)]), "{fed:?}");
    assert_eq!(driven.world.bridge.applied(), 0, "unknown until it says so");
    assert!(read_parts(&mut driven, rdb));
    assert_eq!(driven.world.rdb, rdb);
    let text = driven.fed_text();
    assert!(
        text.contains("SELECT\r\n$1\r\n0\r\n") && text.ends_with("RAFT.APPLIED\r\n$1\r\n5\r\n"),
        "{text}"
    );
    driven.append(2, 2, (6, 2), &[], 6);
    driven.world.now_us += 10_000;
    driven.turn();
    assert!(driven.fed_text().contains("SET\r\n$1\r\nf"));
}

/// The process was killed between snapshot and purge. The purge waits until the server has loaded the snapshot.
#[test]
fn what_a_snapshot_holds_and_the_log_was_not_purged_of_goes_after_a_restart() {
    let rdb = b"REDIS0010 a dataset";
    let mut driven = restarted_with_log_from(3, rdb);
    driven.psync("?", 0);
    assert_eq!(driven.world.purged, 0);
    assert!(read_parts(&mut driven, rdb));
    driven.turn();
    assert_eq!(driven.world.purged, 0, "the checksum is right, but the server may still refuse the dump");
    driven.world.bridge.set_applied(5);
    driven.turn();
    assert_eq!(
        (driven.world.purged, driven.node.raft.base().index),
        (4, 4),
        "one is left to close followers"
    );
}

#[test]
fn without_a_snapshot_redis_is_given_nothing_and_all_entries() {
    let mut driven = Driven::start(&[1, 2, 3]);
    driven.psync("?", 0);
    assert_eq!(driven.world.rdb, EMPTY_RDB);
}

#[test]
fn a_snapshot_that_is_damaged_is_never_loaded_to_its_end() {
    let rdb = b"REDIS0010 a dataset";
    let mut driven = restarted(rdb);
    driven.psync("?", 0);
    let Some(Job::Read { reader, id, offset, .. }) = driven.jobs().pop() else { panic!("nothing is read") };
    let result = Ok(Bytes::from_static(b"REDIS0010 a dataseX"));
    let error = driven.node.on_snapshot_done(&mut driven.world, Done::Read { reader, id, offset, result });
    assert!(error.unwrap_err().to_string().contains("snapshot-5-2.rdb is damaged"));
    assert!(driven.world.rdb.is_empty());
}

#[test]
fn a_load_that_is_cut_begins_again_and_ignores_the_parts_of_the_first() {
    let rdb = b"REDIS0010 a dataset";
    let mut driven = restarted(rdb);
    driven.psync("?", 0);
    let Some(Job::Read { reader, id, .. }) = driven.jobs().pop() else { panic!("nothing is read") };
    driven.node.on_feed_lost();
    let fed = driven.psync("?", 0);
    assert!(matches!(fed[..], [Fed::FullResync(_, 0)]), "{fed:?}");
    driven.done(Done::Read { reader, id, offset: 0, result: Ok(Bytes::from_static(b"old")) });
    assert!(driven.world.rdb.is_empty());
    read_parts(&mut driven, rdb);
    assert_eq!(driven.world.rdb, rdb);
}

#[test]
fn a_snapshot_that_a_newer_one_replaces_before_it_is_read_is_asked_for_again() {
    let rdb = b"REDIS0010 a dataset";
    let mut driven = restarted(rdb);
    driven.psync("?", 0);
    let Some(Job::Read { reader, id, offset, .. }) = driven.jobs().pop() else { panic!("nothing is read") };
    driven.world.fed.clear();
    let result = Err(SnapshotError::Gone { index: id.index, term: id.term });
    driven.done(Done::Read { reader, id, offset, result });
    assert_eq!(driven.world.fed, [Fed::Close]);
    driven.psync("?", 0);
    read_parts(&mut driven, rdb);
    assert_eq!(driven.world.rdb, rdb);
}

#[test]
fn an_id_that_only_the_snapshot_remembers_is_not_given_out_again() {
    let mut driven = restarted(b"REDIS0010");
    driven.connect_feed();
    driven.append(2, 2, (6, 2), &[], 6);
    driven.receive(2, 2, Body::TimeoutNow, &[]);
    driven.persist();
    driven.receive(2, 3, Body::VoteReply { granted: true }, &[]);
    driven.persist();
    driven.acknowledge(2);
    driven.told();
    driven.node.on_add_node(&mut driven.world, 77, 9, Addresses::new("host:1", "host:2"));
    let answers = driven.answers();
    assert!(matches!(&answers[..], [Answer::Refused(text)] if text.contains("used once")), "{answers:?}");
}

/// `RAFT.SNAPSHOT` was still in the feed when the promotion closed the link.
#[test]
fn a_dump_that_was_never_begun_does_not_keep_a_new_leader_from_making_one() {
    let mut driven = Driven::start(&[1, 2, 3]);
    driven.connect_feed();
    driven.append(2, 1, (1, 1), &[], 1);
    driven.compact(false);
    assert!(driven.fed_text().contains("RAFT.SNAPSHOT\r\n$1\r\n1\r\n"));
    driven.elect();
    driven.acknowledge(2);
    driven.world.bridge.set_applied(2);
    driven.turn();
    driven.node.on_promoted(&mut driven.world, 1, REPLID.to_string(), OFFSET);
    driven.node.on_capture_up();
    driven.told();
    driven.compact(false);
    assert!(driven.told().iter().any(|told| matches!(told, ToMain::Snapshot { attempt: 2, .. })));
}

/// A fork blocks heartbeats for a time that grows with the server's memory.
#[test]
fn no_server_is_forked_beside_a_long_entry() {
    let mut leader = Driven::leader_of_three();
    let value = "v".repeat(65 << 20);
    leader.execute(&[&format!("SET a {value}"), "RAFT.MARK 1 1"]);
    leader.node.snapshots.asked = true;
    let forks = |leader: &mut Driven| {
        leader.told().iter().filter(|message| matches!(message, ToMain::Snapshot { .. })).count()
    };
    leader.turn();
    assert_eq!(forks(&mut leader), 0, "it is not committed");
    leader.persist();
    leader.acknowledge(2);
    leader.pass(20);
    assert_eq!((leader.released(), forks(&mut leader)), (1, 0), "its memory is not given back yet");
    leader.pass(5);
    assert_eq!(forks(&mut leader), 1);
}
