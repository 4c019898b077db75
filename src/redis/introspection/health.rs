//! `RAFT.HEALTH`, for probes, load balancers and scripts, and `RAFT.STATUS`. Both answer at once, except with `ALL`.

use crate::redis::admin::Admin;
use crate::redis::config::module_settings;
use crate::redis::introspection::{Views, all_groups};
use crate::redis::sys::api::{self, Ctx, Done, Str};
use crate::redis::sys::probes;
use redisraft_groups::status::Question;
use redisraft_introspection::health;
use redisraft_introspection::status::advice::{self, Advice};
use redisraft_introspection::status::names::Name;
use redisraft_introspection::status::{Overview, gateways, groups, latency, map, table};
use redisraft_model::bridge::findings::RestartRisk;
use redisraft_model::replies::errors::GATEWAY;
use redisraft_model::status::Status;
use redisraft_model::time::clock;

pub fn health_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let status = state.serving.bridge.status();
    let question = match words {
        [_] => "ready".to_string(),
        [_, word, ..]
            if status.gateway.is_some() && ["without", "cluster", "all"].iter().any(|it| word.is(it)) =>
        {
            return ctx.reply_error(&format!("ERR {GATEWAY}"));
        }
        [_, word, nodes @ ..] if word.is("without") => return without(ctx, &status, nodes),
        [_, word] if word.is("all") => return all_groups::answer(ctx, state, Question::Health),
        [_, word] => word.lossy().to_ascii_lowercase(),
        _ => return ctx.wrong_arity(),
    };
    let verdict = match question.as_str() {
        "ready" => ready(state, &status),
        "live" => health::live(&status, clock::now_us()),
        "leader" => state.serving.bridge.self_test_failure().map_or_else(|| health::leader(&status), Err),
        "cluster" => {
            return match Overview::of(&status).health(&own_verdict(state, &status)) {
                Ok(()) => ctx.reply_status("healthy"),
                Err(reasons) => ctx.reply_error(&format!("UNHEALTHY {}", health::without_keys(&reasons))),
            };
        }
        _ => return ctx.reply_error("ERR RAFT.HEALTH takes READY, LIVE, LEADER, CLUSTER, ALL or WITHOUT"),
    };
    match verdict {
        Ok(()) => ctx.reply_status(&question),
        Err(reason) => ctx.reply_error(&format!(
            "NOT{} {}",
            question.to_ascii_uppercase(),
            health::without_keys(&reason)
        )),
    }
}

/// `RAFT.HEALTH WITHOUT [node ..]`.
fn without(ctx: &Ctx, status: &Status, nodes: &[&Str]) -> Done {
    let stopped: Result<Vec<_>, String> = match nodes {
        [] => Name::Id(status.node_id).find(status).map(|own| vec![own]),
        _ => nodes.iter().map(|node| Name::parse(&node.lossy())?.find(status)).collect(),
    };
    match health::recent(status, clock::now_us())
        .and(stopped)
        .map(|stopped| Overview::of(status).without(&stopped))
    {
        Ok(Ok(rest)) => ctx.reply_status(&format!("OK {rest}")),
        Ok(Err(lack)) => ctx.reply_error(&format!("NOMAJORITY {}", health::without_keys(&lack))),
        Err(reason) => ctx.reply_error(&format!("ERR {reason}")),
    }
}

/// `RAFT.STATUS [MAP|LATENCY|ALL]`.
pub fn status_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let (status, settings) = (state.serving.bridge.status(), module_settings::current());
    if let Some(gateway) = &status.gateway {
        return ctx.reply_error(&advice::at_gateway(gateway, &settings, ready(state, &status)));
    }
    let wants_times = matches!(words, [_, word] if word.is("latency"));
    let reply = match words {
        [_] => table::reply,
        _ if wants_times => table::reply,
        [_, word] if word.is("map") => map::reply,
        [_, word] if word.is("all") => return all_groups::answer(ctx, state, Question::Status),
        _ => return ctx.reply_error("ERR RAFT.STATUS takes MAP, LATENCY, ALL, or nothing"),
    };
    let overview = Overview::of(&status);
    let mut reply = reply(&overview, &own_verdict(state, &status));
    latency::reply::add_to(&mut reply, &overview, wants_times);
    state.serving.slots.map().inspect(|map| groups::add_to(&mut reply, map));
    gateways::add_to(&mut reply, &status);
    let (log_directory, is_paused) = (&state.log_directory, api::is_paused());
    let has_program = advice::has_program(state.sharing.local().state());
    Advice { overview: &overview, settings: &settings, log_directory, is_paused, has_program }
        .add_to(&mut reply);
    ctx.reply_tree(&reply)
}

/// What this node adds to a verdict on the cluster.
fn own_verdict(state: &Admin, status: &Status) -> Result<(), String> {
    ready(state, status)?;
    state.second_cluster.verdict()?;
    state.serving.slots.map().map_or(Ok(()), |map| groups::verdict(&map, status))
}

pub fn ready(state: &Admin, status: &Status) -> Result<(), String> {
    health::live(status, clock::now_us())?;
    if !status.members.is_empty() {
        health::recent(status, clock::now_us())?;
    }
    state.serving.bridge.self_test_failure().map_or(Ok(()), Err)?;
    state.serving.bridge.findings.restart_risk(RestartRisk::LogDirectory).map_or(Ok(()), Err)?;
    if let Some(progress) = state.founding.progress.get() {
        return Err(format!("restoring a cluster: {progress}"));
    }
    // What blocks a running join is newer than what the seeds have reported.
    match state.seeds.blocker().filter(|_| status.join_blocker.is_empty()) {
        Some(reason) => Err(format!("forming a cluster: {reason}")),
        None if state.shutdown.is_asked() => Err("this node is shutting down".into()),
        None => health::ready(status),
    }
}

/// Logs a change of the failure tolerance, and the cause of an outage. Called from the server's cron.
pub fn watch_cluster(views: &Views) {
    views.admin.serving.bridge.findings.set_degradation(probes::losses());
    let status = views.admin.serving.bridge.status();
    if let Some((level, line)) = views.failure_tolerance.borrow_mut().look(&status, clock::now_us()) {
        log::log!(level, "{line}");
    }
    if let Some(line) = views.outage.borrow_mut().look(&status, clock::now_us()) {
        log::warn!("{line}");
    }
}
