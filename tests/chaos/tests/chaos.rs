//! Short runs on real servers, with the same plans each time; `scripts/checks/chaos.sh` draws new ones.
#![cfg(feature = "redis")]

mod controls;
mod packets;

use std::path::Path;

use cluster::{require, seconds, serial};
use redisraft_chaos::features::{self, Feature};
use redisraft_chaos::fleet::former_module;
use redisraft_chaos::plan::{
    DumpStep, Event, Fault, Manner, Plan, Poison, STALL_LIMIT, Scale, Scope, Stored, Target, Via,
};
use redisraft_chaos::summary::Summary;
use redisraft_chaos::{effects, round};

/// On a machine that is busy with other things, servers may take long to find back to each other.
const BOUND_SECONDS: u64 = 120;
const FOLLOWER: Target = Target::Follower(0);

/// A plan with the shipped features and these others. Each fault has the time of its beginning and its length in ms.
fn written(seed: u64, nodes: usize, others: &[Feature], rounds: &[&[(u64, u64, Fault)]]) -> Plan {
    let event = |&(at_ms, lasts_ms, fault): &(u64, u64, Fault)| Event { at_ms, lasts_ms, fault };
    Plan {
        seed,
        nodes,
        clients: 6,
        think_us: 30_000,
        expiring_per_mille: 100,
        features: features::SHIPPED.iter().chain(others).copied().collect(),
        tuning: vec![("raft.log-segment-size", 64 << 10), ("raft.election-timeout", 1000)],
        backup_interval: "1d",
        waits_for_faults: true,
        former_nodes: 0,
        has_former_gateway: false,
        stays_mixed: false,
        judges_resources: false,
        retries_blindly: false,
        rounds: rounds.iter().map(|events| events.iter().map(event).collect()).collect(),
    }
}

/// Plays a plan, which must pass all judges and have these effects.
fn play(plan: &Plan, effects: &[&str]) {
    let _serial = serial(seconds(2 * BOUND_SECONDS));
    println!("{plan}");
    let (mut summary, directory) = (Summary::default(), Path::new(env!("CARGO_TARGET_TMPDIR")));
    let result = round::run(plan, directory, seconds(BOUND_SECONDS), &mut summary);
    println!("{summary}");
    result.unwrap_or_else(|failure| panic!("{failure}"));
    summary.prove(false).expect("the run proves something");
    let lack = summary.prove(true).expect_err("one plan does not have all that a long run must have");
    assert!(lack.to_string().contains("never happened: "), "{lack}");
    for effect in effects.iter().chain(&[effects::BACKUPS_REBUILT]) {
        assert!(summary.effect(effect) > 0, "never happened: {effect}");
    }
}

/// The leader stands still while the wiped node starts, so that node has the users of its files for a while.
#[test]
fn shipped_cluster_survives_a_new_password_and_a_wiped_disk() {
    let rounds: [&[_]; 2] = [
        &[
            (0, 0, Fault::ChangePassword),
            (0, 0, Fault::Rotate(FOLLOWER)),
            (500, 500, Fault::Kill(Target::Leader)),
        ],
        &[(0, 100, Fault::Wipe(FOLLOWER)), (0, 6_000, Fault::Pause(Target::Leader))],
    ];
    play(&written(1, 3, &[], &rounds), &[effects::PASSWORDS, effects::REPLACED, effects::REVOKED_LOGINS]);
}

#[test]
fn keep_later_reverts_mistakes_under_writes_and_failovers() {
    let round = [
        (0, 0, Fault::Restore(Scope::Mistake)),
        (300, 500, Fault::Kill(Target::Leader)),
        (1_500, 0, Fault::Transfer),
    ];
    play(&written(7, 3, &[], &[&round]), &[effects::MISTAKES]);
}

/// The founder and the gateway begin with the former release. Another node is downgraded, and the founder is upgraded.
#[test]
fn evicting_cluster_survives_restores_damage_and_the_former_release() {
    require!(former_module().is_some(), "the module of the last release in FORMER_MODULE");
    let rounds: [&[_]; 2] = [
        &[
            (0, 300, Fault::SwitchRelease(Target::Node(1))),
            (1_000, 700, Fault::SwitchRelease(Target::Node(0))),
            (1_000, 0, Fault::ChangeSetting),
            (2_000, 0, Fault::Restore(Scope::Pattern)),
            (3_000, 500, Fault::Flip(Target::Leader, Stored::Records)),
        ],
        &[
            (0, 1_500, Fault::Flip(FOLLOWER, Stored::Snapshot)),
            (0, 0, Fault::Restore(Scope::All("TRANSACTION"))),
        ],
    ];
    let mut plan = written(2, 3, &[Feature::Maxmemory, Feature::Forwarding], &rounds);
    (plan.former_nodes, plan.has_former_gateway) = (1, true);
    let effects = [
        effects::UPGRADES,
        effects::DOWNGRADES,
        effects::GATEWAYS[1][1],
        effects::DISTURBANCES,
        effects::SETTINGS,
        effects::RESTORES,
        effects::WHOLE_RESTORES,
        effects::FLIPPED_IN_LOG,
        effects::FLIPPED_IN_SNAPSHOT,
    ];
    play(&plan, &effects);
}

#[test]
fn gateway_with_threads_survives_resets_and_commands_that_end_a_server() {
    let rounds: [&[_]; 2] = [
        &[(500, 0, Fault::Poison(Poison::Crash, Via::Node(FOLLOWER))), (1_000, 1_500, Fault::Resets)],
        &[(500, 0, Fault::Poison(Poison::EndlessScript, Via::Gateway))],
    ];
    let mut plan = written(3, 3, &[Feature::Forwarding, Feature::GatewayThreads], &rounds);
    plan.tuning.push(STALL_LIMIT);
    plan.judges_resources = true;
    play(
        &plan,
        &[
            effects::COMPARED,
            effects::DISTURBANCES,
            effects::POISONED,
            effects::BURSTS,
            effects::IDLE_CLUSTERS,
        ],
    );
}

#[test]
fn cluster_restarts_from_its_files_after_dumps_that_do_not_load() {
    let round = [(500, 4_000, Fault::WrongDumps(DumpStep::Refused)), (3_000, 100, Fault::KillSeveral(3))];
    play(&written(9, 3, &[], &[&round]), &[effects::SPOILT_DUMPS]);
}

/// The partition is long, so that the other nodes elect a leader even on a busy machine. The segments are large, so that
/// the new leader keeps its whole log. Otherwise the old leader could get a snapshot, and would need no rollback.
#[test]
fn clients_of_a_forwarding_cluster_survive_a_full_rollback() {
    let round = [(500, 8_000, Fault::FullRollback(Manner::Closed))];
    let mut plan = written(8, 3, &[Feature::Forwarding, Feature::Zones], &[&round]);
    plan.tuning.push(("raft.log-segment-size", 16 << 20));
    play(&plan, &[effects::FULL_ROLLBACKS, effects::ENDORSED]);
}

/// Commands wait through the whole outage, and must then be executed once. With the default `raft.leader-wait-ms`, some
/// commands would be refused just as the outage ends. The verdict would then depend on how soon each server learns of
/// the leader.
#[test]
fn cluster_with_tls_and_a_witness_survives_new_addresses_for_all() {
    let features = [Feature::Forwarding, Feature::Tls, Feature::Witness];
    let mut plan = written(68, 3, &features, &[&[(1_000, 0, Fault::NewAddresses(FOLLOWER))]]);
    plan.tuning.push(("raft.leader-wait-ms", BOUND_SECONDS * 1000));
    play(&plan, &[effects::RELOCATIONS]);
}

#[test]
fn locks_outlive_a_wrong_clock_and_slow_followers_get_no_long_backlog() {
    let rounds: [&[_]; 2] = [
        &[(500, 2_000, Fault::WrongClock(Target::Leader, 3_600_000))],
        &[(500, 12_000, Fault::SlowFollowers)],
    ];
    play(&written(10, 3, &[Feature::Forwarding], &rounds), &[]);
}

/// The faults of a seed, on the shipped features and these others.
fn drawn(seed: u64, nodes: usize, round_ms: u64, others: &[Feature]) -> Plan {
    let plan = Plan::draw(seed, &Scale { nodes: Some(nodes), rounds: 1, round_ms, clients: 6 });
    Plan {
        features: features::SHIPPED.iter().chain(others).copied().collect(),
        judges_resources: false,
        // Drop a drawn round with new addresses, because the test above covers that fault.
        rounds: plan.rounds[..1].to_vec(),
        ..plan
    }
}

#[test]
fn five_nodes_with_a_witness_survive_drawn_faults() {
    play(
        &drawn(105, 5, 12_000, &[Feature::Witness, Feature::Forwarding, Feature::SharedBackupDir]),
        &[effects::PATIENT_OPERATIONS, effects::PATIENT_JOBS],
    );
}

#[test]
fn three_nodes_with_tls_and_leases_survive_drawn_faults() {
    let mut plan = drawn(2620, 3, 10_000, &[Feature::Tls, Feature::Leases]);
    // Drop the drawn switch of the release, because the test with the former release covers that fault.
    plan.rounds[0].retain(|event| !matches!(event.fault, Fault::SwitchRelease(_)));
    play(&plan, &[]);
}
