//! `RAFT.RESTORE`: checks the caller, and hands the order to `restore/`.

use crate::redis::acl;
use crate::redis::admin::requests::{self, LONG_MS};
use crate::redis::admin::{Admin, logins, replies, rights};
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{Ctx, Done, OwnedStr, Str, timers};
use crate::redis::sys::internals::symbols;
use redisraft_frontend::dispatch::refusals::lack_of_dataset;
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::replies::errors::NO_CLUSTER;
use redisraft_model::shared_config::CheckedRights;
use redisraft_resp::{Part, Reply};
use redisraft_restore::auth::rights_probe;
use redisraft_restore::{COPIED_SETTINGS, Local, Recipe, RestoreCommand};
use std::time::Duration;

const NAME: &str = "RAFT.RESTORE";
const SHARING_POLL: Duration = Duration::from_millis(10);
const SHARING_POLLS: u32 = 500;
const NEEDED_RIGHT: &str =
    "RAFT.RESTORE needs a user with the right to read and write all keys in all databases";

pub fn restore_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    run(ctx, state, words).unwrap_or_else(|reason| ctx.reply_error(&format!("ERR {reason}")))
}

fn run(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Result<Done, String> {
    let order = RestoreCommand::parse(&words[1..].iter().map(|word| word.bytes()).collect::<Vec<_>>())?;
    if let Some(refusal) = acl::refusal_of_past_to_caller(ctx, NAME) {
        return Ok(ctx.reply_error(&refusal));
    }
    let Some(checked_rights) = ctx.user_name().and_then(|name| checked_rights(ctx, state, name.bytes()))
    else {
        return Ok(ctx.reply_error(&format!("NOPERM {NEEDED_RIGHT}")));
    };
    if !state.serving.roles.is_member() {
        return Ok(ctx.reply_error(NO_CLUSTER));
    }
    if let Some(error) = lack_of_dataset(&state.serving.bridge.status()) {
        return Ok(ctx.reply_error(error));
    }
    let (restorer, reply) = (&state.restorer, replies::report("RAFT.RESTORE STATUS"));
    Ok(match order {
        RestoreCommand::Status => match restorer.status() {
            (plan, true) => rights::show_data(ctx, state, words, move |ctx, _| replies::lines(ctx, &plan)),
            (text, false) => replies::lines(ctx, &text),
        },
        RestoreCommand::Kept { offset } => {
            let keys = restorer.kept(offset)?;
            rights::show_data(ctx, state, words, move |ctx, _| reply_keys(ctx, &keys))
        }
        RestoreCommand::Cancel => restorer.cancel().map(|()| ctx.reply_status("OK"))?,
        RestoreCommand::Confirm(id) => requests::block(ctx, state, reply, LONG_MS, |request_id| {
            logins::when_confirmed(ctx, state, request_id, move |_| {
                restorer.confirm(&id, &checked_rights.user, request_id)
            })
        }),
        RestoreCommand::Plan(mut wish) => {
            wish.select(ctx.selected_database() as u32);
            let recipe = recipe(ctx)?;
            let backups = module_settings::current().backup_dir.clone();
            requests::block(ctx, state, reply, LONG_MS, |request_id| {
                // The cluster's users may have come meanwhile, and the leader compares the rights with those.
                let plan = move |ctx: &Ctx| match self::checked_rights(ctx, state, &checked_rights.user) {
                    Some(checked_rights) => {
                        restorer.plan(wish, Local { checked_rights, recipe, backups }, request_id)
                    }
                    None => state.pending_requests.answer(request_id, Answer::Refused(NEEDED_RIGHT.into())),
                };
                logins::when_confirmed(ctx, state, request_id, move |ctx| {
                    when_users_are_shared(ctx, state, request_id, SHARING_POLLS, Box::new(plan))
                })
            })
        }
    })
}

/// Runs `step` once the cluster shares its users, if this node expects the cluster to share them. A new cluster begins
/// to share them just after `RAFT.CLUSTER INIT`, which would invalidate a plan. An older cluster may never share them,
/// so the wait ends after `polls` polls.
fn when_users_are_shared(
    ctx: &Ctx,
    state: &'static Admin,
    request_id: RequestId,
    polls: u32,
    step: Box<dyn FnOnce(&Ctx)>,
) {
    if polls == 0 || !state.serving.may_share_users() || state.sharing.local().state().is_on() {
        return step(ctx);
    }
    timers::after(ctx, SHARING_POLL, move |ctx| {
        if state.pending_requests.is_awaited(request_id) {
            when_users_are_shared(ctx, state, request_id, polls - 1, step);
        }
    });
}

/// The program and the settings with which a temporary server behaves like this server.
pub fn recipe(ctx: &Ctx) -> Result<Recipe, String> {
    let settings = ctx.call(&[&["CONFIG", "GET"][..], COPIED_SETTINGS].concat())?.strings();
    let modules = ctx.call(&["MODULE", "LIST"]).map_or(Reply::Nil, |reply| reply.to_reply());
    Ok(Recipe::new(&settings, &modules, symbols::code_address()))
}

fn reply_keys(ctx: &Ctx, keys: &[(u32, Vec<u8>)]) -> Done {
    ctx.reply_part(Part::Array(keys.len() as u64));
    for (database, key) in keys {
        ctx.reply_part(Part::Array(2));
        ctx.reply_part(Part::Integer((*database).into()));
        ctx.reply_bulk(key);
    }
    Done
}

/// The checked rights of the user of this name, if it has the right to restore.
pub fn checked_rights(ctx: &Ctx, state: &Admin, name: &[u8]) -> Option<CheckedRights> {
    let user = User::named(OwnedStr::new(name))?;
    let is_group = state.serving.slots.is_group();
    let has_right =
        OwnedStr::with(&rights_probe(), |probe| acl::allows_in_all_databases(&user, ctx, probe, is_group));
    (has_right && acl::refusal_of_past(ctx, name, NAME).is_none())
        .then(|| state.sharing.checked_rights(name).unwrap_or(CheckedRights { user: name.into(), rights: 0 }))
}
