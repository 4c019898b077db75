//! Tests that make the judge of deadlines fail, and one in which it sees a change of leader late in each wait.

use cluster::{PATIENCE, millis, seconds, serial, wait_for};
use redisraft_chaos::chronicle::Chronicle;
use redisraft_chaos::effects::TIMEOUTS;
use redisraft_chaos::features::Feature;
use redisraft_chaos::fleet::Fleet;
use redisraft_chaos::judges::deadlines::{BOUNDS, Bounds, Deadlines};
use redisraft_chaos::violation::Result;

use super::assert_found;
use super::nodes::formed;

/// The verdict once as many commands have ended as there are clients.
fn verdict(fleet: &Fleet, bounds: Bounds, fault: impl FnOnce()) -> Result<()> {
    let ended = || fleet.effects.counts().get(TIMEOUTS).copied().unwrap_or(0);
    let (wanted, deadlines) =
        (ended() + fleet.places().len() as u64, Deadlines::start(fleet, 0, &[], bounds));
    fault();
    wait_for("the ends of the commands", 2 * PATIENCE, || ended() >= wanted);
    deadlines.judge(&Chronicle::default())
}

#[test]
fn judge_finds_a_timeout_that_ends_late_or_early() {
    let _serial = serial(seconds(300));
    let (mut fleet, _directory) = formed(1, &[Feature::Forwarding]);
    fleet.start_gateway(PATIENCE).unwrap();
    let (short, long) = (millis(200), seconds(3_600));
    assert_found(
        verdict(&fleet, Bounds { timeout: long, earliest: short, latest: short }, || {}),
        "still waits",
    );
    assert_found(
        verdict(&fleet, Bounds { timeout: short, earliest: long, latest: long }, || {}),
        "ended after only",
    );
}

/// The rounds of the other tests are too short for this. A timeout that starts again fails here.
#[test]
fn timeouts_keep_their_bounds_through_a_hand_over() {
    let _serial = serial(seconds(300));
    let (mut fleet, _directory) = formed(3, &[Feature::Forwarding]);
    fleet.start_gateway(PATIENCE).unwrap();
    let hand_over = || {
        std::thread::sleep(BOUNDS.timeout * 3 / 4);
        let ask = |node| fleet.roster.ask(fleet.port(node), "RAFT.TRANSFER_LEADER", PATIENCE);
        wait_for("a hand-over", PATIENCE, || (0..3).filter_map(ask).any(|reply| reply.is_ok()));
    };
    verdict(&fleet, BOUNDS, hand_over).unwrap();
}
