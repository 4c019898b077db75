//! Gathers the values of `INFO raft` and `RAFT.INFO`. `introspection/info/` has the fields.

use crate::redis::config::certificates;
use crate::redis::introspection::{Views, current_status, health};
use crate::redis::sys::output;
use crate::redis::sys::probes;
use redisraft_introspection::info::{self, Build, Field};
use redisraft_introspection::status::Overview;
use redisraft_machine::disks;
use redisraft_model::bridge::Bridge;
use redisraft_model::status::GateStats;
use redisraft_model::time::clock;

fn build() -> Build {
    Build {
        version: env!("CARGO_PKG_VERSION").to_string(),
        git_sha1: option_env!("REDISRAFT_GIT_SHA1").map(str::to_string),
    }
}

pub fn all(views: &Views) -> Vec<Field> {
    let state = views.admin.serving;
    let status = current_status(&state.bridge);
    let lease_left_us = state.bridge.lease_until_us().saturating_sub(clock::now_us());
    let follower_reads = state.follower_reads.served();
    let counts = state.forwarding.counts();
    let gate = GateStats {
        lease_left_us,
        follower_reads,
        proxy_reqs: counts.forwarded,
        proxy_failed_reqs: counts.failed,
        proxy_recovered_reqs: counts.recovered,
        proxy_resent_reqs: counts.resent,
        proxy_outstanding_reqs: counts.outstanding,
        ..state.gate.stats()
    };
    let mut fields = info::fields(&build(), &status, &gate);
    fields.extend(info::of_server(&probes::degraded_features(), state.table.borrow().refused_names()));
    if let Some(gateway) = &status.gateway {
        let mut lacks = state.description.shortcomings();
        lacks.extend(views.admin.sharing.refuses_any_user().then_some("users"));
        return info::of_gateway(fields, gateway, &lacks, health::ready(views.admin, &status));
    }
    fields.extend(info::of_process(
        health::ready(views.admin, &status).is_ok(),
        Overview::of(&status).may_fail(),
        (state.bridge.self_test(), state.gate.is_checked && probes::degraded_features().is_empty()),
        disks::space(),
        &views.replicas,
    ));
    let (preflight, room) = (state.bridge.findings.get().preflight(), disks::forecast());
    fields.extend(info::of_preflight(&preflight, &status, certificates::now()));
    let figures = [room.disk_needed_bytes, room.memory_needed_bytes, room.memory_free_bytes];
    fields.extend(info::of_room(&preflight.shortages, figures));
    fields.extend(info::of_slot_rules(&state.slots.checker));
    fields.extend(state.slots.map().iter().flat_map(|map| info::of_group(map, &status)));
    fields.extend(info::of_latency(&status, &state.bridge.meters));
    fields.extend(info::of_gateways(&state.reports.gateways()));
    fields
}

/// The fields for the server's crash report. A signal may have interrupted the main thread anywhere, so this reads only
/// what is certain to be free.
pub fn at_crash(bridge: &Bridge) -> Vec<Field> {
    let gate = output::outlet().try_gate(|gate| gate.stats());
    let Some((status, gate)) = bridge.try_status().zip(gate) else { return Vec::new() };
    info::fields(&build(), &status, &gate)
}
