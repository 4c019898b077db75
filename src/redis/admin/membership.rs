//! The administrative commands `RAFT.CLUSTER`, `RAFT.NODE` and `RAFT.TRANSFER_LEADER`.

use super::tickets::{GRACE_MS, LONG_MS, SUBSCRIBED};
use crate::admin::membership::{for_leader, Addition, Init, Invitation, Join, Refusal, ID_OF_GROUP};
use crate::model::bridge::{AdminRequest, Answer, ToNode, ToRuntime};
use crate::model::status::{Role, State};
use crate::redis::admin::{existing_data, founding, replies, rights, tickets, Admin};
use crate::redis::clients::wait;
use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, info, Ctx, Done, Str};
use crate::resp::Part;
use crate::server::shared_config::rights::Act;
use crate::server::slots;
use crate::text::echo;
use crate::views::overview::names::Name;
use crate::views::overview::Overview;

type Outcome = Result<Done, Refusal>;

/// Calls `run` with the subcommand and its arguments.
fn with_subcommand(ctx: &Ctx, words: &[&Str], run: impl FnOnce(&Str, &[String]) -> Outcome) -> Done {
    let arguments: Vec<String> = words.iter().skip(2).map(|word| word.lossy()).collect();
    match words.get(1).map_or(Err(Refusal::Arity), |subcommand| run(subcommand, &arguments)) {
        Ok(done) => done,
        Err(Refusal::Arity) => ctx.wrong_arity(),
        Err(Refusal::Error(error)) => ctx.reply_error(&error),
    }
}

pub fn cluster_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    with_subcommand(ctx, words, |word, arguments| match () {
        _ if word.is("init") && arguments.len() > 2 => Err(Refusal::Arity),
        _ if word.is("init") => init_cluster(ctx, state, Init::parse(arguments)?),
        _ if word.is("join") => join_cluster(ctx, state, Join::parse(arguments)?),
        _ => {
            Err(format!("unknown subcommand '{}': RAFT.CLUSTER takes INIT or JOIN", echo(&*word.lossy()))
                .into())
        }
    })
}

fn init_cluster(ctx: &Ctx, state: &'static Admin, Init { id, force, takeover }: Init) -> Outcome {
    if let Some(obstacle) = module_settings::current().node_role().obstacle_to_founding() {
        return Err(
            format!("this node {obstacle}: run RAFT.CLUSTER INIT on another node, and JOIN here").into()
        );
    }
    // A member, a load and a client that cannot wait each have their own error.
    let may_wait = ctx.can_block() && !wait::is_loading(ctx, &state.serving.roles);
    let is_outside = matches!(state.serving.bridge.status().state, State::Uninitialized | State::Removed);
    let has_map =
        || ctx.string_of(slots::DATABASE, slots::KEY).is_some_and(|it| slots::Map::is_stored_in(&it));
    if id.is_some() && may_wait && is_outside && has_map() {
        return Err(ID_OF_GROUP.into());
    }
    if takeover && may_wait && is_outside {
        check_unattached(ctx, state)?;
        return Ok(state.import.takeover.begin(ctx, state, id)?);
    }
    let data = if may_wait && is_outside { prepare_init(ctx, state, force)? } else { None };
    let timeout_ms = module_settings::current().election_timeout_ms * 4 + GRACE_MS;
    let timeout_ms = if data.is_some() { LONG_MS } else { timeout_ms };
    Ok(tickets::issue(ctx, state, replies::plain, timeout_ms, |ticket| {
        if data.is_some() {
            state.founding.await_init(state, ticket);
        }
        ToRuntime::Init { ticket, cluster_id: id, data }
    }))
}

fn check_unattached(ctx: &Ctx, state: &'static Admin) -> Result<(), String> {
    if api::is_subscribed(ctx.client_id()) {
        return Err(SUBSCRIBED.into());
    }
    match founding::is_unattached(state) {
        true => Ok(()),
        false => Err("this node is creating a cluster, or joining one".into()),
    }
}

/// Checks that the new cluster would lack no data. Returns the position of the frozen dataset, unless it is empty.
fn prepare_init(ctx: &Ctx, state: &'static Admin, force: bool) -> Result<Option<(String, u64)>, String> {
    check_unattached(ctx, state)?;
    let with_data = existing_data::has_none(ctx).is_err();
    match () {
        _ if force => {}
        _ if state.import.has_run() => state
            .import
            .check_complete(ctx)
            .map_err(|reason| format!("{reason}. To begin with what is here: add FORCE"))?,
        _ => existing_data::is_all_loaded(ctx, with_data)?,
    }
    match with_data {
        true => state.founding.freeze(ctx, state).map(Some),
        false => state.import.end(ctx).map(|()| None),
    }
}

fn join_cluster(ctx: &Ctx, state: &'static Admin, Join { addresses, force }: Join) -> Outcome {
    if state.import.is_on() {
        return Err("this server is a replica of another one: run REPLICAOF NO ONE first".into());
    }
    if let Some(reason) = existing_data::has_none(ctx).err().filter(|_| !force) {
        // FORCE is advised only where it would lead to a join.
        let status = state.serving.bridge.status();
        if matches!(status.state, State::Loading | State::Up) {
            return Err(format!("this node is a member of cluster {} already", status.cluster_id).into());
        }
        check_unattached(ctx, state)?;
        return Err(format!("{reason}, which joining replaces; add FORCE to discard it").into());
    }
    let timeout_ms = module_settings::current().join_timeout_ms + GRACE_MS;
    let capabilities = (!force).then(|| info::capabilities(ctx));
    let request = |ticket| ToRuntime::Join { ticket, addresses, capabilities };
    Ok(tickets::issue(ctx, state, replies::plain, timeout_ms, request))
}

/// Joiners send `INVITE`, and seeds ask each other for their `STANDING`.
pub fn node_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    with_subcommand(ctx, words, |word, arguments| match () {
        _ if word.is("add") => add_node(ctx, state, None, arguments),
        _ if word.is("invite") => add_node(ctx, state, Some(invitation(ctx, state)), arguments),
        _ if word.is("standing") => Ok(ctx.reply_bulk(state.seeds.standing(ctx, state).encode().as_bytes())),
        _ if word.is("remove") => remove_node(ctx, state, arguments),
        _ => {
            Err(format!("unknown subcommand '{}': RAFT.NODE takes ADD or REMOVE", echo(&*word.lossy()))
                .into())
        }
    })
}

fn invitation(ctx: &Ctx, state: &Admin) -> Invitation {
    Invitation {
        needs_release_0_3: state.sharing.is_in_the_log() || state.serving.bridge.status().needs_groups,
        lacks_tls: state.tls_enabled.get() && !api::talks_tls(ctx.client_id()),
    }
}

/// `invitation` is `None` for `ADD`.
fn add_node(
    ctx: &Ctx,
    state: &'static Admin,
    invitation: Option<Invitation>,
    arguments: &[String],
) -> Outcome {
    let reply = if invitation.is_some() { reply_to_joiner } else { replies::of_leader };
    let addition = Addition::parse(arguments, invitation)?;
    let timeout_ms = module_settings::current().join_timeout_ms;
    Ok(rights::issue(ctx, state, Act::AsLeader, reply, timeout_ms, |ticket| addition.request(ticket)))
}

/// `[id, cluster id, secret, members]`.
fn reply_to_joiner(ctx: &Ctx, answer: Answer) -> Done {
    let Answer::Added { id, cluster_id, secret, members } = answer else {
        return replies::of_leader(ctx, answer);
    };
    ctx.reply_part(Part::Array(4));
    ctx.reply_part(Part::Integer(id as i64));
    ctx.reply_bulk(cluster_id.as_bytes());
    ctx.reply_bulk(&secret);
    ctx.reply_bulk(&members)
}

/// `RAFT.NODE REMOVE <node> [DRYRUN]`.
fn remove_node(ctx: &Ctx, state: &'static Admin, arguments: &[String]) -> Outcome {
    let status = state.serving.bridge.status();
    let id = match arguments {
        [node] => for_leader(&status, node).map_err(Refusal::Error)?,
        [node, option] if option.eq_ignore_ascii_case("dryrun") => {
            let rest = Overview::of(&status).after_removal(Name::parse(node)?.find(&status)?)?;
            return Ok(ctx.reply_status(&format!("OK {rest}")));
        }
        _ => return Err(Refusal::Arity),
    };
    let timeout_ms = module_settings::current().join_timeout_ms;
    Ok(rights::issue(ctx, state, Act::Removes(id), replies::of_leader, timeout_ms, move |ticket| {
        let is_taken = status.role == Role::Leader && status.member(id).is_some();
        if let Some(Ok(rest)) = is_taken.then(|| Overview::of(&status).after_removal(id)) {
            log::info!("{rest}");
        }
        ToNode::Admin { ticket, request: AdminRequest::RemoveNode { id } }
    }))
}

/// `RAFT.TRANSFER_LEADER [node]`: answers `+OK` when the target leads.
pub fn transfer_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let target = match words {
        [_] => None,
        [_, node] => match for_leader(&state.serving.bridge.status(), &node.lossy()) {
            Ok(id) => Some(id),
            Err(error) => return ctx.reply_error(&error),
        },
        _ => return ctx.wrong_arity(),
    };
    // As with NODE ADD, 0 leaves the choice to the cluster.
    let target = target.filter(|id| *id != 0);
    let settings = module_settings::current();
    let timeout_ms = settings.transfer_timeout_ms + settings.election_timeout_ms + GRACE_MS;
    let request = move |ticket| ToNode::Admin { ticket, request: AdminRequest::Transfer { target } };
    rights::issue(ctx, state, Act::AsLeader, replies::of_leader, timeout_ms, request)
}
