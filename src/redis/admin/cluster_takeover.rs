//! `RAFT.CLUSTER TAKEOVER`: a new node's answers to the coordinator of `groups/takeover/`.

use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, founding, import};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, info};
use redisraft_config::removed_commands::Feature;
use redisraft_frontend::slots::{DATABASE, KEY, Map};
use redisraft_groups::steps::check_dataset;
use redisraft_groups::takeover::{Access, Phase, TakeoverStep, is_first, old_master};
use redisraft_model::status::State;
use redisraft_resp::Part;

/// How this node reaches the old cluster when it is the coordinator.
pub fn access(ctx: &Ctx, state: &Admin) -> Result<Access, String> {
    let former = || stored_map(ctx).as_ref().and_then(old_master).map(String::from);
    Ok(Access { seed: state.import.source().or_else(former), client: import::client(ctx)? })
}

fn stored_map(ctx: &Ctx) -> Option<Map> {
    Map::decode(&ctx.string_of(DATABASE, KEY)?).ok()
}

pub fn step(ctx: &Ctx, state: &'static Admin, arguments: &[String]) -> Result<Done, String> {
    let step = TakeoverStep::decode(&arguments.iter().map(String::as_bytes).collect::<Vec<_>>())?;
    let takeover = &state.takeover;
    let phase = match (step, phase(ctx, state)?) {
        (TakeoverStep::Poll, phase) => phase,
        (TakeoverStep::Begin(map), Phase::Copying(_)) if is_first(&map) && ctx.can_block() => {
            takeover.begin_coordinated(ctx, state, map.encode())?;
            Phase::Busy
        }
        (TakeoverStep::Commit((replid, offset)), Phase::Logging(_))
            if info::replication_position(ctx)?.0 == replid =>
        {
            takeover.go_on(offset);
            Phase::Busy
        }
        _ => return Err("this node is in another takeover, or copies another master by now".into()),
    };
    let words = phase.encode();
    Ok(words.iter().fold(ctx.reply_part(Part::Array(words.len() as _)), |_, word| ctx.reply_bulk(word)))
}

/// Returns this node's phase. Fails for anything that would keep the node from becoming a group, so that the
/// coordinator finds out before it commits.
fn phase(ctx: &Ctx, state: &'static Admin) -> Result<Phase, String> {
    let (takeover, serving) = (&state.takeover, state.serving);
    if let Some(reason) = takeover.failure(ctx) {
        return Err(reason);
    }
    if serving.is_loading(ctx) {
        return Ok(Phase::Busy);
    }
    if serving.roles.is_member() && serving.bridge.status().state == State::Up {
        let refusal = "it is in a cluster already: name a new node, after REPLICAOF";
        return stored_map(ctx).map(|map| Phase::Founded(map.into())).ok_or_else(|| refusal.into());
    }
    if let Some(offset) = takeover.logged(ctx, state) {
        return check_copy(ctx, state, true).map(|()| Phase::Logging(offset));
    }
    if !founding::is_unattached(state) {
        return Ok(Phase::Busy);
    }
    if let Some(blocker) = module_settings::current().node_role().founding_blocker() {
        return Err(format!("it {blocker}: name another node"));
    }
    Feature::Group.check(|name| serving.table.borrow().has(name))?;
    state.import.live_source(ctx)?;
    check_copy(ctx, state, false)?;
    Ok(Phase::Copying(info::replication_position(ctx)?.0))
}

fn check_copy(ctx: &Ctx, state: &Admin, has_map: bool) -> Result<(), String> {
    state.import.check_executed(ctx).map_err(|reason| {
        format!(
            "{reason}. An atomic migration of slots does that: restart this server, and run REPLICAOF again"
        )
    })?;
    check_dataset(&ThisServer { ctx, state }, has_map).map(drop)
}
