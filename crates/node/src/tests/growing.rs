//! Tests of a log that grows with its snapshot.

use super::snapshots::about;
use super::*;
use crate::frames::{ComparisonFrame, Presence, PresenceFrame};
use redisraft_storage::snapshot::{About, Done, Id};

const GB: u64 = 1_000_000_000;

fn large(index: u64, bytes: u64) -> About {
    let small = about(index, 2, b"");
    About { id: Id { bytes, ..small.id }, ..small }
}

impl Driven {
    /// A follower whose snapshot of entry 3 has a gigabyte, and has grown by all that was written.
    fn large_follower() -> Driven {
        let mut follower = Driven::fed_follower();
        follower.compact(false);
        follower.saved(1);
        follower.done(Done::Kept { result: Ok(large(3, GB)) });
        follower.append(2, 2, (3, 2), &[effects(4, 2, "SET a 1")], 4);
        follower.persist();
        follower.fed_text();
        follower
    }

    /// Lets `seconds` pass under leader 2.
    fn follow(&mut self, seconds: u64) {
        for _ in 0..2 * seconds {
            self.world.now_us += 500_000;
            let last = self.node.raft.last();
            self.append(2, 2, (last.index, last.term), &[], last.index);
        }
    }

    fn dumps_after(&mut self, written_bytes: u64) -> bool {
        self.node.snapshots.grew(written_bytes as usize);
        self.follow(1);
        self.fed_text().contains("RAFT.SNAPSHOT")
    }
}

#[test]
fn a_snapshot_is_due_when_the_writes_pay_for_it() {
    let mut follower = Driven::large_follower();
    assert!(!follower.dumps_after(2 * GB));
    assert_eq!(follower.node.snapshots.status(0).due_bytes, 5 * GB / 2);
    assert!(follower.dumps_after(GB / 2));
}

#[test]
fn the_overhead_of_entries_is_no_write() {
    let mut follower = Driven::large_follower();
    (0..1000).for_each(|_| follower.node.snapshots.grew(0));
    assert!(!follower.dumps_after(5 * GB / 2 - 1000));
}

#[test]
fn a_limit_that_was_set_and_a_log_in_memory_do_not_grow() {
    let limited = Settings { log_max_file_bytes: 128 << 20, ..settings() };
    for settings in [limited, Settings { persist: false, ..settings() }] {
        let mut follower = Driven::large_follower();
        follower.node.settings = Arc::new(settings);
        assert!(follower.dumps_after(GB / 5));
    }
}

#[test]
fn a_node_dumps_earlier_when_room_is_short() {
    let mut follower = Driven::large_follower();
    follower.world.bridge.set_disk_free_bytes(2 * GB);
    follower.follow(10);
    assert!(!follower.dumps_after(GB / 5));
    assert!(follower.dumps_after(GB / 5));
}

/// This follower may be the leader when the absent member returns.
#[test]
fn a_follower_keeps_the_entries_that_an_absent_member_lacks() {
    let mut follower = Driven::fed_follower();
    let tell_held = |follower: &mut Driven, from: NodeId, held: u64| {
        let addresses = Addresses::new(format!("host:500{from}"), format!("host:1500{from}"));
        let presence = Presence { addresses, held, ..Presence::default() };
        follower.deliver(from, Frame::Presence(PresenceFrame::Presence(presence)));
    };
    tell_held(&mut follower, 2, 3);
    tell_held(&mut follower, 3, 1);
    // The whole log is shorter than the part that is kept anyway, so that part is made small.
    follower.world.default_log_bytes = 1;
    follower.node.settings = Arc::new(Settings { log_max_file_bytes: 1, ..settings() });
    follower.compact(false);
    follower.saved(1);
    follower.done(Done::Kept { result: Ok(large(3, GB)) });
    follower.follow(20);
    assert_eq!(follower.world.purged, 1);
    tell_held(&mut follower, 3, 2);
    follower.follow(2);
    assert_eq!(follower.world.purged, 2);
    follower.world.bridge.set_disk_free_bytes(GB);
    follower.follow(2);
    assert_eq!(follower.world.purged, 3, "room is short");
}

#[test]
fn a_witness_fetches_a_snapshot_when_the_writes_pay_for_it() {
    let mut witness = Driven::large_follower();
    witness.node.settings = Arc::new(Settings { witness: true, ..settings() });
    let mut asks_after = |written_bytes| {
        witness.dumps_after(written_bytes);
        let is_renewal = |frame| matches!(frame, Frame::Comparison(ComparisonFrame::Renew { .. }));
        !witness.take_sent(|_, frame| is_renewal(frame).then_some(())).is_empty()
    };
    assert!(!asks_after(2 * GB));
    assert!(asks_after(GB / 2));
}
