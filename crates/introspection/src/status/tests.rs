//! Verdicts and replies for clusters in each kind of trouble.

use super::table::{MAX_COLUMNS, duration};
use super::watch::{OutageWatch, Watch, at_shutdown};
use super::*;
use log::Level;
use redisraft_model::cluster::address::Addresses;
use redisraft_model::replies::tree::Tree;
use redisraft_model::status::health::Reported;
use redisraft_model::status::preflight::Ineligibility;
use redisraft_model::status::unanswered::Unanswered;
use redisraft_model::status::{Connection, Role, State};
use redisraft_text::size;

/// A sound cluster, seen from node 1. Node 2 leads.
pub(super) fn sound(voters: u64) -> Status {
    let member = |id| MemberStatus {
        id,
        addr: format!("host-{id}:6379"),
        voting: true,
        connection: if id == 1 { Connection::Own } else { Connection::Connected },
        server: "redis 8.0.2".parse().ok(),
        reported: Reported {
            module: Some("0.3.0".into()),
            health: Some(Health { lag_ms: Some(0), disk_free_bytes: Some(50 << 30), ..Health::default() }),
            ..Reported::default()
        },
        ..MemberStatus::default()
    };
    let members = (1..=voters).map(member).collect();
    Status { state: State::Up, node_id: 1, leader_id: Some(voters.min(2)), members, ..Status::default() }
}

fn health(status: &mut Status, id: usize) -> &mut Health {
    status.members[id - 1].reported.health.as_mut().expect("a health report")
}

fn with_dead(mut status: Status, id: usize) -> Status {
    status.members[id - 1].connection = Connection::Disconnected;
    status
}

fn verdict(status: &Status) -> (usize, Result<(), String>) {
    let overview = Overview::of(status);
    (overview.may_fail(), overview.health(&Ok(())))
}

fn text(status: &Status) -> String {
    table::lines(&Overview::of(status), &Ok(())).join("\n")
}

#[test]
fn each_problem_of_one_member_is_named_and_leaves_the_expected_failure_tolerance() {
    assert_eq!(verdict(&sound(3)), (1, Ok(())));
    assert_eq!(verdict(&sound(1)), (0, Ok(())), "a node alone has no failure tolerance to lose");
    type Harm = fn(&mut Status);
    let harms: [(Harm, usize, &str); 9] = [
        (|it| it.members[2].connection = Connection::Disconnected, 0, "does not answer"),
        (|it| it.members[2].failed = true, 0, "does not answer"),
        (|it| it.members[2].is_one_way = true, 0, "is heard, but not reached at its port for peers"),
        (|it| it.members[2].reported.health = None, 0, "has not told its state lately"),
        (|it| it.members[2].reported.trouble = "no such database".into(), 0, "cannot work: no such database"),
        (|it| it.members[2].voting = false, 0, "has no vote yet"),
        (|it| health(it, 2).behind_ms = vec![(3, 5000)], 0, "lacks entries of the log"),
        (|it| health(it, 3).unheard = vec![1], 0, "has no link to host-1:6379"),
        (|it| health(it, 3).problem = Some(Problem::Loading), 1, "is loading"),
    ];
    for (harm, failure_tolerance, reason) in harms {
        let mut status = sound(3);
        harm(&mut status);
        let (reported, health) = verdict(&status);
        assert!(health.is_err_and(|it| it.starts_with(&format!("host-3:6379 {reason}"))), "{reason}");
        assert_eq!(reported, failure_tolerance, "{reason}");
    }
    for problem in Problem::ALL {
        let mut status = sound(3);
        health(&mut status, 3).problem = Some(problem);
        let stores = !matches!(
            problem,
            Problem::Cloned
                | Problem::Trouble
                | Problem::DiskStalled
                | Problem::DiskFull
                | Problem::Repairing
                | Problem::NoLeader
        );
        assert!(
            matches!(verdict(&status), (failure_tolerance, Err(_)) if failure_tolerance == usize::from(stores)),
            "{problem:?}"
        );
        health(&mut status, 2).behind_ms = vec![(3, 5000)];
        assert_eq!(verdict(&status).0, 0, "{problem:?}: what it says of itself does not make up for a lag");
    }
}

#[test]
fn without_a_leader_nothing_may_fail_and_only_the_causes_are_named() {
    let mut status = with_dead(with_dead(sound(3), 2), 3);
    status.leader_is_silent = true;
    health(&mut status, 1).problem = Some(Problem::NoLeader);
    health(&mut status, 1).unheard = vec![2, 3];
    let reasons = "no leader is heard; host-2:6379 does not answer; host-3:6379 does not answer";
    assert_eq!(verdict(&status), (0, Err(reasons.into())));
    assert!(text(&status).starts_with("UNHEALTHY: 3 voters, and this node hears NO LEADER\n"));
    assert_eq!(verdict(&Status { leader_id: None, ..sound(5) }).0, 0);
    assert_eq!(at_shutdown(&Status { leader_id: None, ..status }), None, "the cluster has stopped before");
    let deserted = with_dead(with_dead(Status { leader_id: Some(1), ..sound(3) }, 2), 3);
    assert!(text(&deserted).starts_with("UNHEALTHY: 3 voters, and TOO FEW OF THEM WORK\n"));
}

#[test]
fn uncommitted_change_has_the_failure_tolerance_of_the_worse_outcome() {
    let promoted = Status { former_voters: vec![vec![1, 2, 3, 4]], ..sound(5) };
    assert_eq!(verdict(&promoted), (1, Err("a change of the membership is not committed yet".into())));
    let removed = Status { former_voters: vec![vec![1, 2, 3, 4]], ..sound(3) };
    assert_eq!(verdict(&removed).0, 0, "the fourth may be a voter again, and nothing is known of it");
}

#[test]
fn outcome_of_a_stop_or_a_removal_is_reported_in_advance() {
    let without = |status: &Status, stopped: &[NodeId]| Overview::of(status).without(stopped);
    let removal = |status: &Status, id| Overview::of(status).after_removal(id);
    let limping = with_dead(sound(3), 3);
    let lack = "the cluster does not serve: it needs 2 of 3 voters, and would have 1";
    for (reported, expected) in [
        (without(&sound(5), &[2]), Ok("a majority works without host-2:6379, and 1 more node may fail")),
        (
            without(&limping, &[3]),
            Ok("a majority works without host-3:6379, and one more failure stops the cluster"),
        ),
        (without(&limping, &[1]), Err(format!("without host-1:6379 {lack}; host-3:6379 does not answer"))),
        (without(&sound(3), &[2, 1, 2]), Err(format!("without host-1:6379 and host-2:6379 {lack}"))),
        (removal(&sound(4), 2), Ok("the removal of host-2:6379 leaves 3 voters, and 1 more node may fail")),
        (
            removal(&limping, 3),
            Ok("the removal of host-3:6379 leaves 2 voters, and one more failure stops the cluster"),
        ),
        (removal(&sound(1), 1), Err("host-1:6379 is the last voter: without it there is no cluster".into())),
    ] {
        assert_eq!(reported, expected.map(String::from));
    }
    assert!(
        removal(&limping, 1).is_err_and(|lack| lack.contains("it needs 2 of 2 voters, and would have 1"))
    );
    assert!(matches!(at_shutdown(&sound(3)), Some((Level::Info, _))));
    assert!(matches!(at_shutdown(&limping), Some((Level::Warn, _))));
    assert_eq!(at_shutdown(&sound(1)), None);
}

#[test]
fn leader_warns_once_if_the_failure_tolerance_stays_at_zero() {
    let leading = |status| Status { role: Role::Leader, ..status };
    let (whole, limping) = (leading(sound(3)), leading(with_dead(sound(3), 3)));
    let mut watch = Watch::default();
    let mut during = |status: &Status, seconds: std::ops::Range<u64>| -> Vec<(u64, Level)> {
        seconds.filter_map(|second| Some((second, watch.look(status, second * 1_000_000)?.0))).collect()
    };
    assert_eq!(during(&limping, 0..9), [], "a restart");
    assert_eq!(during(&whole, 9..20), []);
    assert_eq!(during(&limping, 20..99), [(30, Level::Warn)]);
    assert_eq!(during(&whole, 99..120), [(99, Level::Info)]);
    assert_eq!(during(&with_dead(sound(3), 3), 120..150), [], "a follower");
    assert_eq!(during(&leading(sound(2)), 150..180), []);
}

#[test]
fn table_says_unknown_where_a_member_reports_nothing() {
    let mut status = with_dead(sound(5), 3);
    status.members[3].reported = Reported { module: Some("0.6.0".into()), ..Reported::default() };
    status.members[4].reported = Reported::default();
    status.members[4].server = None;
    let expected = "\
UNHEALTHY: 5 voters, and TOO FEW OF THEM WORK

NODE         ID  ROLE      STATE   LAG      MODULE   SERVER       DISK FREE
host-1:6379  1   follower  ready   0 ms     0.3.0    redis 8.0.2  50 GiB
host-2:6379  2   leader    ready   0 ms     0.3.0    redis 8.0.2  50 GiB
host-3:6379  3   follower  down    unknown  0.3.0    redis 8.0.2  unknown
host-4:6379  4   follower  silent  unknown  0.6.0    redis 8.0.2  unknown
host-5:6379  5   follower  silent  unknown  unknown  unknown      unknown

* host-3:6379 does not answer
* host-4:6379 has not told its state lately
* host-5:6379 has not told its state lately";
    assert_eq!(text(&status), expected);
}

#[test]
fn backups_have_a_column_and_their_failure_stops_no_rolling_restart() {
    let mut status = sound(3);
    status.backup.now = 20_000;
    for member in &mut status.members[..2] {
        (member.backup.interval_secs, member.backup.last_time) = (86_400, 9000);
    }
    status.members[1].backup.failure = "no room".into();
    let text = text(&status);
    let ends: Vec<&str> = text.lines().skip(2).filter_map(|line| line.rsplit("  ").next()).collect();
    assert_eq!(ends, ["BACKUP", "3 h", "FAILING", "off", "", "* the backups of host-2:6379 fail: no room"]);
    assert_eq!(verdict(&status), (1, Ok(())));
}

#[test]
fn long_names_and_reasons_fit_a_terminal_and_break_no_line_of_the_protocol() {
    let mut status = sound(3);
    for member in &mut status.members {
        member.addr = format!("redis-raft-{}.redis-raft.production.svc.cluster.local:6379", member.id);
        member.server = "valkey 10.10.10".parse().ok();
    }
    status.members[2].id = i64::MAX as u64;
    status.members[2].reported = Reported { trouble: "a long reason\r\n".repeat(50), ..Reported::default() };
    let lines = table::lines(&Overview::of(&status), &Ok(()));
    assert!(lines.iter().all(|line| line.len() <= MAX_COLUMNS && !line.contains(['\r', '\n'])), "{lines:#?}");
    assert_eq!(lines[3], status.members[0].addr);
    assert_eq!(lines[4].find("follower"), lines[2].find("ROLE"));
}

#[test]
fn a_node_outside_a_cluster_gives_its_own_reason() {
    let (status, own) = (Status::default(), Err("this node is in no cluster".to_owned()));
    let overview = Overview::of(&status);
    assert_eq!(table::lines(&overview, &own), ["UNHEALTHY: this node is in no cluster"]);
    assert_eq!(overview.health(&own), own);
    let Tree::Map(pairs) = map::reply(&overview, &own) else { panic!("no map") };
    assert!(pairs.contains(&(Tree::Text("node_id".into()), Tree::Nil)));
    let own = Err("this node is shutting down".to_owned());
    assert_eq!(Overview::of(&sound(3)).health(&own), own);
}

#[test]
fn times_and_sizes_are_short() {
    assert_eq!(
        [0, 1999, 2000, 119_999, 7_200_000, 172_800_000].map(duration).join(","),
        "0 ms,1999 ms,2 s,119 s,2 h,2 d"
    );
    assert_eq!([0, (10 << 30) - 1, 10 << 30, 12 << 40].map(size).join(","), "0 B,10239 MiB,10 GiB,12 TiB");
}

#[test]
fn a_witness_counts_as_a_voter_that_cannot_lead() {
    let mut status = sound(3);
    status.members[2].node_role.is_witness = true;
    assert_eq!(verdict(&status), (1, Ok(())));
    assert!(text(&status).contains(" witness "));
    status.members[0].node_role.is_witness = true;
    assert_eq!(verdict(&status), (0, Ok(())), "nobody could take the place of the leader");
    assert!(
        Overview::of(&status).after_removal(2).is_err_and(|it| it.contains("only witnesses would be left"))
    );
    status.leader_id = Some(3);
    assert!(verdict(&status).1.is_err_and(|it| it.starts_with("the witness host-3:6379 leads until")));
}

#[test]
fn a_member_that_declines_a_vote_is_healthy_without_one() {
    let mut status = sound(4);
    status.members[3].node_role.declines_vote = true;
    assert_eq!(verdict(&status), (1, Err("host-4:6379 has raft.voter no, and still votes".into())));
    status.members[3].voting = false;
    assert_eq!(verdict(&status), (1, Ok(())));
    assert!(text(&status).contains(" non-voter "));
}

#[test]
fn shortages_of_a_member_are_shown_and_cost_no_health() {
    let mut status = sound(3);
    let shortages = &mut status.members[2].reported.preflight.shortages;
    (shortages.disk, shortages.memory) = ("no disk".into(), "no memory".into());
    assert!(
        text(&status).ends_with("\n* at host-3:6379, no disk\n* at host-3:6379, no memory"),
        "{}",
        text(&status)
    );
    assert_eq!(verdict(&status), (1, Ok(())));
}

/// Three voters that hear each other, and no leader.
fn leaderless() -> Status {
    let mut status =
        Status { leader_id: None, addresses: Some(Addresses::new("host-1:6379", "")), ..sound(3) };
    (1..=3).for_each(|id| health(&mut status, id).problem = Some(Problem::NoLeader));
    status
}

fn refusing(mut status: Status, ids: &[usize], error: &str) -> Status {
    for id in ids {
        status = with_dead(status, *id);
        status.members[id - 1].dial_error = Some(error.into());
    }
    status
}

/// The advice, without its line breaks.
fn advised(status: &Status) -> String {
    advised_with(status, false)
}

fn advised_with(status: &Status, has_program: bool) -> String {
    let (overview, mut reply) = (&Overview::of(status), Tree::Array(Vec::new()));
    let (settings, log_directory) = (&Default::default(), std::path::Path::new("/my log"));
    advice::Advice { overview, settings, log_directory, is_paused: false, has_program }.add_to(&mut reply);
    let Tree::Array(lines) = reply else { panic!("no array") };
    let lines = lines.iter().map(|line| if let Tree::Status(line) = line { line.trim() } else { "" });
    lines.collect::<Vec<_>>().join(" ")
}

const EMPTY: &str = "ERR no cluster: this node is not a member of one yet";

#[test]
fn each_outage_has_its_cause_and_only_lost_logs_lead_to_a_recovery() {
    let others_with = |problem| {
        let mut status = leaderless();
        (2..=3).for_each(|id| health(&mut status, id).problem = problem);
        status
    };
    let alone = |error| refusing(leaderless(), &[2, 3], error);
    let mut abstaining = leaderless();
    abstaining.members.iter_mut().for_each(|member| member.reported.abstains = true);
    let addresses = Some(Addresses::new("new:1", "new:2"));
    for (status, cause, step) in [
        (alone(EMPTY), "the majority is lost", "recover --single --apply '/my log'"),
        (alone("timeout"), "has no link to host-2:6379 and host-3:6379", "firewall"),
        (refusing(alone("timeout"), &[2], EMPTY), "has no link to", "once there is a leader"),
        (alone("a:1: TLS: UnknownIssuer"), "has no link to", "tls-ca-cert-file"),
        (alone("resolving: unknown"), "has no link to", "resolve on this host"),
        (
            Status { addresses, ..alone("timeout") },
            "from host-1:6379 to new:1",
            "-h new -p 1 RAFT.CLUSTER RELOCATE",
        ),
        (
            Status { is_clone: true, duplicate: "two processes".into(), ..alone(EMPTY) },
            "two processes",
            "Stop this",
        ),
        (refusing(others_with(None), &[2], "timeout"), "other members hear a leader", "firewall"),
        (others_with(Some(Problem::DiskFull)), "host-3:6379 cannot vote", "make room"),
        (abstaining, "none can lead", "does not stand for election"),
        (leaderless(), "have not elected", "-h host-3 -p 6379 CONFIG SET raft.election-timeout"),
    ] {
        let advice = advised(&status);
        assert!(advice.contains(cause) && advice.contains(step), "{advice}");
        assert_eq!(advice.contains("--apply"), cause == "the majority is lost", "{advice}");
    }
}

#[test]
fn each_problem_of_a_member_has_a_step_and_a_healthy_cluster_has_none() {
    assert_eq!(advised(&sound(3)), "");
    for problem in Problem::ALL {
        let mut status = sound(3);
        health(&mut status, 3).problem = Some(problem);
        health(&mut status, 3).unheard.extend((problem == Problem::NoLeader).then_some(2));
        assert!(advised(&status).contains("host-3:6379"), "{problem:?}");
    }
    assert!(advised(&refusing(sound(3), &[3], EMPTY)).contains("-h host-2 -p 6379 -c RAFT.NODE REMOVE 3"));
}

#[test]
fn cluster_of_the_program_is_advised_the_programs_commands() {
    let mut lagging = sound(3);
    health(&mut lagging, 3).problem = Some(Problem::Loading);
    for (status, command) in [
        (refusing(sound(3), &[3], "timeout"), "redis-raft remove host-3:6379"),
        (refusing(sound(3), &[3], "a:1: TLS: UnknownIssuer"), "redis-raft renew"),
        (refusing(leaderless(), &[2, 3], EMPTY), "redis-raft recover"),
        (lagging, "redis-raft cli -h host-3 -p 6379 INFO persistence"),
    ] {
        let advice = advised_with(&status, true);
        assert!(advice.contains(command) && !advised(&status).contains("redis-raft"), "{advice}");
        assert!(!advice.contains("RAFT.NODE") && !advice.contains("raftlog-tool"), "{advice}");
    }
}

#[test]
fn leader_without_tls_is_told_to_hand_over_and_no_firewall_is_blamed() {
    let mut status = sound(3);
    status.members[0].reported.unanswered = Some(Unanswered::Forwarded("timeout".into()));
    assert!(advised(&status).contains("Open the way"));
    for member in &mut status.members {
        member.reported.preflight.ineligibility = Some(Ineligibility::PlainPort);
    }
    let advice = advised(&status);
    assert!(advice.contains("Restart one follower") && !advice.contains("Open the way"), "{advice}");

    status.members[2].reported.preflight.ineligibility = None;
    let hand_over = "redis-cli -h host-2 -p 6379 RAFT.TRANSFER_LEADER host-3:6379";
    assert!(advised(&status).contains(hand_over));
    status.members[1].reported.unanswered = Some(Unanswered::Busy);
    let advice = advised(&status);
    assert!(advice.contains(hand_over) && advice.contains("SCRIPT KILL"), "{advice}");
    assert!(!advised(&with_dead(status, 3)).contains(hand_over));
}

#[test]
fn lasting_outage_is_logged_once_for_each_cause() {
    let mut watch = OutageWatch::default();
    let mut during = |status: &Status, seconds: std::ops::Range<u64>| -> Vec<u64> {
        seconds.filter(|second| watch.look(status, second * 1_000_000).is_some()).collect()
    };
    assert!(during(&leaderless(), 0..9).is_empty() && during(&sound(3), 9..20).is_empty());
    assert_eq!(during(&leaderless(), 20..95), [30]);
    assert_eq!(during(&refusing(leaderless(), &[2, 3], EMPTY), 95..200), [100]);
}

#[test]
fn a_member_of_a_refused_release_is_to_be_upgraded_and_not_removed() {
    let status = refusing(sound(3), &[3], &format!("host-3:16379: {}", redisraft_net::TOO_OLD));
    assert!(text(&status).contains("its release is too old"), "{}", text(&status));
    let advice = advised(&status);
    assert!(advice.contains("upgrade through 0.6.0") && !advice.contains("REMOVE"), "{advice}");
}
