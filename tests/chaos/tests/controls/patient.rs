//! The excuses of patient clients are narrow, and their jobs are counted exactly.

use std::time::Instant;

use Circumstance::{Compacts, Cut, Down, HandedOver, Leads, PauseBegins, RunsFormerRelease, SlowScript};
use cluster::millis;
use redisraft_chaos::chronicle::{Chronicle, Circumstance, Span};
use redisraft_chaos::judges::patient::excuses::{Incident, Knowledge, Mishap};
use redisraft_chaos::judges::patient::work::Queue;
use redisraft_frontend::forwarding::Disconnect;
use redisraft_model::replies::errors::{LOST_LEADERS, STOPPED_LEADER};

const CLOSED: Mishap = Mishap::Closed { in_transaction: false };

/// Whether a client of node 0 may see this at 20 s, after a wait of `wait_ms`. The others are served all the time.
fn is_excused(mishap: Mishap, wait_ms: u64, spans: &[(Circumstance, u64, u64)]) -> bool {
    is_excused_with(&[], mishap, wait_ms, spans)
}

/// The same, if its node has logged these reasons.
fn is_excused_with(
    reasons: &[&str],
    mishap: Mishap,
    wait_ms: u64,
    spans: &[(Circumstance, u64, u64)],
) -> bool {
    is_excused_at(Some(0), reasons, mishap, wait_ms, spans)
}

/// The same for a client of this node, or of the gateway.
fn is_excused_at(
    node: Option<usize>,
    reasons: &[&str],
    mishap: Mishap,
    wait_ms: u64,
    spans: &[(Circumstance, u64, u64)],
) -> bool {
    let (start, mut chronicle) = (Instant::now(), Chronicle::default());
    let at = |ms| start + millis(ms);
    chronicle.spans.extend(spans.iter().map(|&(what, from, until)| Span {
        what,
        from: at(from),
        until: at(until),
    }));
    let served: Vec<Instant> = (0..300).map(|step| at(100 * step)).collect();
    let (since, noticed) = (at(20_000 - wait_ms), at(20_000));
    let incident = Incident { node, client: 1, request: "EXEC".into(), mishap, since, noticed };
    Knowledge { chronicle: &chronicle, served: &served, gone: &[], has_maxmemory: false, is_soon_busy: false }
        .excuse(&incident, reasons)
        .is_some()
}

#[test]
fn only_the_fate_of_its_own_node_at_that_time_excuses_a_closing() {
    assert!(is_excused(CLOSED, 10, &[(Down(0), 19_990, 22_000)]));
    assert!(!is_excused(CLOSED, 10, &[(Down(0), 10_000, 12_000)]));
    assert!(!is_excused(CLOSED, 10, &[(Leads(1), 0, 20_000), (Down(1), 19_990, 22_000)]));
    assert!(is_excused(CLOSED, 10, &[(Leads(0), 0, 20_000)]));
    assert!(!is_excused(CLOSED, 10, &[(Leads(0), 0, 20_000), (HandedOver(0), 20_000, 20_020)]));
    assert!(!is_excused(Mishap::Nil, 10, &[(Leads(0), 0, 20_000)]));
}

#[test]
fn only_a_long_cut_from_the_leader_excuses_a_refusal_and_a_longer_one_a_closing() {
    let refused = || Mishap::Error("CLUSTERDOWN No raft leader".into());
    let cut_from = |node| [(Leads(1), 0, 30_000), (Cut(node, 0), 0, 30_000)];
    assert!(is_excused(refused(), 1_500, &cut_from(1)));
    assert!(!is_excused(refused(), 500, &cut_from(1)) && !is_excused(refused(), 1_500, &cut_from(2)));
    assert!(is_excused(Mishap::Closed { in_transaction: true }, 1_500, &cut_from(1)));
    assert!(!is_excused(CLOSED, 1_500, &cut_from(1)) && is_excused(CLOSED, 11_500, &cut_from(1)));
    assert!(!is_excused(Mishap::Error("NOSCRIPT No matching script".into()), 11_500, &cut_from(1)));

    let script = [(Leads(1), 0, 30_000), (SlowScript, 19_000, 21_000)];
    assert!(is_excused(Mishap::Error("BUSY Redis is busy".into()), 10, &script));
    assert!(!is_excused(CLOSED, 10, &script));
}

#[test]
fn a_slow_script_excuses_only_the_closings_that_it_causes() {
    let is_allowed = |reason: Option<Disconnect>, spans: &[_]| {
        let reason = reason.map(|it| it.to_string()).unwrap_or_default();
        is_excused_with(&[&reason], Mishap::Closed { in_transaction: true }, 10, spans)
    };
    let reasons = [None, Some(Disconnect::Gap), Some(Disconnect::Busy), Some(Disconnect::Transaction)];
    for (spans, expected) in [
        (&[][..], [false; 4]),
        (&[(SlowScript, 19_000, 21_000)], [false, false, true, true]),
        (&[(SlowScript, 1_000, 2_000)], [false, false, true, false]),
    ] {
        assert_eq!(reasons.map(|reason| is_allowed(reason, spans)), expected, "{spans:?}");
    }
}

#[test]
fn only_a_snapshot_of_a_new_leader_excuses_a_needless_nil() {
    let (elected, compacts) = ((Leads(1), 17_000, 30_000), (Compacts(1), 18_000, 18_020));
    assert!(is_excused(Mishap::Nil, 5_000, &[elected, compacts]));
    assert!(!is_excused(Mishap::Nil, 5_000, &[elected, (Compacts(2), 18_000, 18_020)]));
    assert!(!is_excused(Mishap::Nil, 5_000, &[elected, (Compacts(1), 14_000, 14_020)]));
    assert!(!is_excused(Mishap::Nil, 5_000, &[(Leads(1), 0, 30_000), compacts]));
}

#[test]
fn a_write_of_another_module_excuses_a_needless_nil_only_at_a_new_leader() {
    let (elected, written) = ((Leads(1), 17_000, 30_000), (Circumstance::ModuleWrites, 16_000, 16_020));
    assert!(is_excused(Mishap::Nil, 5_000, &[elected, written]));
    assert!(!is_excused(Mishap::Nil, 5_000, &[(Leads(1), 0, 30_000), written]));
    assert!(!is_excused(Mishap::Nil, 5_000, &[elected, (Circumstance::ModuleWrites, 1_000, 1_020)]));
}

#[test]
fn only_a_pause_of_clients_excuses_a_receipt_without_a_reply() {
    let (reason, pause) = (Disconnect::NoReply.to_string(), [(PauseBegins, 19_500, 19_520)]);
    assert!(is_excused_with(&[&reason], CLOSED, 100, &pause));
    assert!(!is_excused_with(&[&reason], CLOSED, 100, &[]) && !is_excused(CLOSED, 100, &pause));
}

#[test]
fn a_dropped_reply_is_excused_only_under_a_leader_of_the_former_release() {
    let [no_reply, gap] = [Disconnect::NoReply, Disconnect::Gap].map(|it| it.to_string());
    let is_allowed = |node, reason: &str, spans: &[_]| is_excused_at(node, &[reason], CLOSED, 100, spans);
    let (leads, former) = ((Leads(1), 10_000, 30_000), (RunsFormerRelease(1), 0, 30_000));
    assert!(is_allowed(None, &no_reply, &[leads, former]));
    assert!(!is_allowed(None, &gap, &[leads, former]) && !is_allowed(Some(0), &no_reply, &[leads, former]));

    let (former_follower, before_upgrade) =
        ((RunsFormerRelease(2), 0, 30_000), (RunsFormerRelease(1), 0, 10_000));
    for spans in [
        &[leads][..],
        &[leads, former_follower],
        &[leads, former_follower, (Leads(2), 0, 9_000)],
        &[leads, before_upgrade],
    ] {
        assert!(!is_allowed(None, &no_reply, spans), "{spans:?}");
    }
}

#[test]
fn the_former_release_excuses_no_other_mishap() {
    let spans = [(Leads(1), 0, 30_000), (RunsFormerRelease(0), 0, 30_000), (RunsFormerRelease(1), 0, 30_000)];
    for mishap in [CLOSED, Mishap::Nil, Mishap::Silence, Mishap::Error("MOVED 0 127.0.0.1:1".into())] {
        for node in [None, Some(0)] {
            assert!(!is_excused_at(node, &[], mishap.clone(), 100, &spans), "{mishap:?} at {node:?}");
        }
    }
}

#[test]
fn resets_excuse_only_a_command_that_has_lost_too_many_connections() {
    let [repeated, no_reply] = [Disconnect::Repeated, Disconnect::NoReply].map(|it| it.to_string());
    let resets = [(Circumstance::Resets, 19_000, 21_000)];
    assert!(is_excused_with(&[&repeated], CLOSED, 100, &resets));
    assert!(!is_excused_with(&[&repeated], CLOSED, 100, &[]));
    assert!(!is_excused_with(&[&no_reply], CLOSED, 100, &resets));
}

#[test]
fn only_two_failed_leaders_excuse_a_command_that_is_given_up() {
    let twice = [(Leads(1), 0, 18_000), (Leads(2), 18_500, 19_000), (Leads(1), 19_900, 30_000)];
    let once = [(Leads(1), 0, 5_000), (Leads(2), 5_500, 19_000), (Leads(1), 19_900, 30_000)];
    let reason = Disconnect::Transaction.to_string();
    for mishap in [Mishap::Error(LOST_LEADERS.into()), Mishap::Closed { in_transaction: true }] {
        assert!(is_excused_with(&[&reason], mishap.clone(), 2_100, &twice));
        assert!(!is_excused_with(&[&reason], mishap, 2_100, &once));
    }
    assert!(
        !is_excused(Mishap::Error(STOPPED_LEADER.into()), 2_100, &twice)
            && !is_excused(CLOSED, 2_100, &twice)
    );
}

#[test]
fn a_hand_over_counts_as_a_failed_leader_only_beside_another_fault() {
    let leaderships = [(Leads(1), 0, 18_000), (Leads(2), 18_500, 19_000), (Leads(1), 19_900, 30_000)];
    let is_allowed = |fault: Option<Circumstance>| {
        let mut spans = leaderships.to_vec();
        spans.push((HandedOver(2), 19_000, 19_020));
        spans.extend(fault.map(|what| (what, 19_100, 19_500)));
        is_excused(Mishap::Error(LOST_LEADERS.into()), 2_100, &spans)
    };
    assert_eq!([None, Some(Down(1))].map(is_allowed), [false; 2]);
    assert_eq!([Down(2), Cut(0, 2)].map(Some).map(is_allowed), [true; 2]);
}

#[test]
fn resets_excuse_a_needless_nil_only_with_a_snapshot_of_the_leader_or_a_pause() {
    let (leads, resets) = ((Leads(1), 0, 30_000), (Circumstance::Resets, 19_000, 21_000));
    let is_allowed = |what| is_excused(Mishap::Nil, 500, &[leads, resets, (what, 19_700, 19_720)]);
    assert_eq!(
        [Compacts(1), PauseBegins, Compacts(2), SlowScript].map(is_allowed),
        [true, true, false, false]
    );
}

#[test]
fn job_that_is_lost_doubled_or_overtaken_is_found() {
    let is_sound = |taken: &[u64], left: &[u64], is_abandoned| {
        let (pushed, in_doubt, taken) = (vec![1, 2, 4], vec![3], taken.to_vec());
        Queue { key: String::new(), pushed, in_doubt, taken, is_abandoned }.fault(left).is_none()
    };
    assert!(
        is_sound(&[1, 2], &[4], false) && is_sound(&[1, 2, 4, 3], &[], false) && is_sound(&[1], &[4], true)
    );
    for (taken, left) in [(&[1][..], &[4][..]), (&[1, 2], &[2, 4]), (&[2, 1], &[4]), (&[1, 2, 4, 5], &[])] {
        assert!(!is_sound(taken, left, false), "{taken:?} {left:?}");
    }
    assert!(!is_sound(&[2], &[4], true) && !is_sound(&[1], &[], true));
}
