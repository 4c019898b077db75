//! The administrative commands `RAFT.CLUSTER`, `RAFT.NODE` and `RAFT.TRANSFER_LEADER`.

use super::requests::{GRACE_MS, LONG_MS, SUBSCRIBED};
use crate::redis::acl;
use crate::redis::admin::{
    Admin, cluster_takeover, existing_data, founding, init_from, relocation, replies, requests, rights,
};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, Ctx, Done, Str, info};
use redisraft_admin::founding::{Beginning, Host, check_init, check_init_from, check_join};
use redisraft_admin::membership::{Addition, Init, Invitation, Join, Refusal, for_leader};
use redisraft_admin::past::INVITE;
use redisraft_admin::relocation::NO_MEMBER;
use redisraft_frontend::shared_config::rights::Act;
use redisraft_frontend::slots;
use redisraft_introspection::status::Overview;
use redisraft_introspection::status::names::Name;
use redisraft_model::bridge::{AdminRequest, Answer, ToNode, ToRuntime};
use redisraft_model::cluster::location::Location;
use redisraft_model::replies::errors::NO_LEADER;
use redisraft_model::status::Role;
use redisraft_resp::Part;
use redisraft_restore::new_cluster::InitFrom;
use redisraft_text::echo;

type Outcome = Result<Done, Refusal>;

/// Calls `run` with the subcommand and its arguments.
fn with_subcommand(ctx: &Ctx, words: &[&Str], run: impl FnOnce(&str, &[String]) -> Outcome) -> Done {
    let arguments: Vec<String> = words.iter().skip(2).map(|word| word.lossy()).collect();
    match words.get(1).map_or(Err(Refusal::Arity), |subcommand| run(&subcommand.lossy(), &arguments)) {
        Ok(done) => done,
        Err(Refusal::Arity) => ctx.wrong_arity(),
        Err(Refusal::Error(error)) => ctx.reply_error(&error),
    }
}

/// Refuses a subcommand that the caller has only by a category.
fn check_named(ctx: &Ctx, command: &str) -> Result<(), Refusal> {
    acl::refusal_of_past_to_caller(ctx, command).map_or(Ok(()), |refusal| Err(Refusal::Error(refusal)))
}

pub fn cluster_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    with_subcommand(ctx, words, |word, arguments| match word.to_ascii_lowercase().as_str() {
        "init" => match arguments.iter().position(|word| word.eq_ignore_ascii_case("from")) {
            Some(at) => restore_cluster(
                ctx,
                state,
                Init::parse(&arguments[..at])?,
                InitFrom::parse(&arguments[at + 1..])?,
            ),
            None if arguments.len() > 2 => Err(Refusal::Arity),
            None => init_cluster(ctx, state, Init::parse(arguments)?),
        },
        "join" => {
            check_named(ctx, "RAFT.CLUSTER JOIN")?;
            join_cluster(ctx, state, Join::parse(arguments)?)
        }
        "takeover" => Ok(cluster_takeover::step(ctx, state, arguments)?),
        "acknowledge" => match arguments {
            [word] => {
                let loss =
                    word.parse().map_err(|_| format!("'{}' is not the number of a loss", echo(word)))?;
                Ok(rights::ask(ctx, state, AdminRequest::Acknowledge { loss }))
            }
            _ => Err(Refusal::Arity),
        },
        "relocate" => {
            check_named(ctx, "RAFT.CLUSTER RELOCATE")?;
            relocation::relocate(ctx, state, arguments)
        }
        _ => Err(format!(
            "unknown subcommand '{}': RAFT.CLUSTER takes INIT, JOIN, RELOCATE or ACKNOWLEDGE",
            echo(word)
        )
        .into()),
    })
}

fn init_cluster(ctx: &Ctx, state: &'static Admin, init: Init) -> Outcome {
    let (settings, status) = (module_settings::current(), state.serving.bridge.status());
    let data = match check_init(&Candidate { ctx, state }, &init, settings.node_role(), &status)? {
        Beginning::Takeover => return Ok(state.takeover.begin(ctx, state, init.id)?),
        Beginning::WithData => Some(state.founding.freeze(ctx, state)?),
        Beginning::Empty if !settings.seeds.is_empty() => return Ok(init_after_survey(ctx, state, init.id)),
        Beginning::Empty | Beginning::EmptyCopy => state.import.end(ctx).map(|()| None)?,
        Beginning::Unprepared => None,
    };
    let timeout_ms = if data.is_some() { LONG_MS } else { settings.election_timeout_ms * 4 + GRACE_MS };
    Ok(requests::issue(ctx, state, replies::plain, timeout_ms, |request_id| {
        if data.is_some() {
            state.founding.await_init(state, request_id);
        }
        ToRuntime::Init { request_id, cluster_id: init.id, data, restored: None }
    }))
}

/// Founds an empty cluster once a thread has asked the seeds, unless the client has left by then.
fn init_after_survey(ctx: &Ctx, state: &'static Admin, cluster_id: Option<String>) -> Done {
    let (settings, check_seeds) = (module_settings::current(), state.second_cluster.check(ctx, state));
    let timeout_ms = settings.connection_timeout_ms + settings.election_timeout_ms * 4 + GRACE_MS;
    requests::block(ctx, state, replies::plain, timeout_ms, |request_id| {
        state.founding.last_empty.set(Some(request_id));
        state.pending_requests.intercept(request_id, move |_, answer| match answer {
            Answer::Ok => state.serving.bridge.tell_raft(ToRuntime::Init {
                request_id,
                cluster_id,
                data: None,
                restored: None,
            }),
            refusal => state.pending_requests.answer(request_id, refusal),
        });
        let bridge = state.serving.bridge.clone();
        let work =
            move || bridge.answer(request_id, check_seeds().map_or_else(Answer::Refused, |()| Answer::Ok));
        if let Err(error) = redisraft_threads::spawn("raft-seeds", work) {
            state.serving.bridge.answer(request_id, Answer::Refused(error.to_string()));
        }
    })
}

fn restore_cluster(ctx: &Ctx, state: &'static Admin, init: Init, from: InitFrom) -> Outcome {
    init_from::check_rights(ctx, state)?;
    let init = Init { force: init.force || from.force, ..init };
    let (role, status) = (module_settings::current().node_role(), state.serving.bridge.status());
    check_init_from(&Candidate { ctx, state }, &init, role, &status)?;
    Ok(init_from::begin(ctx, state, init.id, InitFrom { force: init.force, ..from })?)
}

fn join_cluster(ctx: &Ctx, state: &'static Admin, Join { addresses, force }: Join) -> Outcome {
    if state.founding.progress.get().is_some() {
        return Err("this node is restoring a cluster".into());
    }
    check_join(&Candidate { ctx, state }, force, &state.serving.bridge.status())?;
    let timeout_ms = module_settings::current().join_timeout_ms + GRACE_MS;
    let capabilities = (!force).then(|| info::capabilities(ctx));
    let request = |request_id| ToRuntime::Join { request_id, addresses, capabilities };
    Ok(requests::issue(ctx, state, replies::plain, timeout_ms, request))
}

/// The server that is asked to found or join a cluster.
struct Candidate<'a> {
    ctx: &'a Ctx,
    state: &'static Admin,
}

impl Host for Candidate<'_> {
    fn may_wait(&self) -> bool {
        self.ctx.can_block() && !self.state.serving.is_loading(self.ctx)
    }

    fn check_unattached(&self) -> Result<(), String> {
        if api::is_subscribed(self.ctx.client_id()) {
            return Err(SUBSCRIBED.into());
        }
        match founding::is_unattached(self.state) {
            true => Ok(()),
            false => Err("this node is creating a cluster, or joining one".into()),
        }
    }

    fn data(&self) -> Option<String> {
        existing_data::has_none(self.ctx).err()
    }

    fn has_map(&self) -> bool {
        self.ctx.string_of(slots::DATABASE, slots::KEY).is_some_and(|it| slots::Map::is_stored_in(&it))
    }

    fn is_importing(&self) -> bool {
        self.state.import.is_on()
    }

    fn has_imported(&self) -> bool {
        self.state.import.has_run()
    }

    fn check_import(&self) -> Result<(), String> {
        self.state.import.check_complete(self.ctx)
    }

    fn check_files(&self, holds_data: bool) -> Result<(), String> {
        existing_data::is_all_loaded(self.ctx, holds_data)
    }

    fn check_seeds(&self) -> Result<(), String> {
        self.state.second_cluster.check(self.ctx, self.state)()
    }
}

/// Joiners send `INVITE`, seeds ask each other for their `STANDING`, and a relocation asks for the `LOCATION`.
pub fn node_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    with_subcommand(ctx, words, |word, arguments| match word.to_ascii_lowercase().as_str() {
        "add" => add_node(ctx, state, None, arguments),
        "invite" => {
            check_named(ctx, INVITE)?;
            add_node(ctx, state, Some(invitation(ctx, state)), arguments)
        }
        "standing" => Ok(ctx.reply_bulk(state.seeds.standing(ctx, state).encode().as_bytes())),
        "location" => {
            let location = Location::of(&state.serving.bridge.status()).ok_or(NO_MEMBER)?;
            Ok(ctx.reply_bulk(location.encode().as_bytes()))
        }
        "remove" => remove_node(ctx, state, arguments),
        _ => Err(format!("unknown subcommand '{}': RAFT.NODE takes ADD or REMOVE", echo(word)).into()),
    })
}

fn invitation(ctx: &Ctx, state: &Admin) -> Invitation {
    Invitation { lacks_tls: state.tls_enabled.get() && !api::talks_tls(ctx.client_id()) }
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
    // Without a leader, fail at once with the cause. The joining node retries, and shows that cause meanwhile.
    let status = state.serving.bridge.status();
    if invitation.is_some()
        && status.heard_leader().is_none()
        && let Some(cause) = Overview::of(&status).cause_of_outage()
    {
        return Err(Refusal::Error(format!(
            "{NO_LEADER}: {cause}. RAFT.STATUS at that member says what to do"
        )));
    }
    let timeout_ms = module_settings::current().join_timeout_ms;
    Ok(rights::issue(ctx, state, Act::AsLeader, reply, timeout_ms, |request_id| addition.request(request_id)))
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
    Ok(rights::issue(ctx, state, Act::Removes(id), replies::of_leader, timeout_ms, move |request_id| {
        let is_taken = status.role == Role::Leader && status.member(id).is_some();
        if let Some(Ok(rest)) = is_taken.then(|| Overview::of(&status).after_removal(id)) {
            log::info!("{rest}");
        }
        ToNode::Admin { request_id, request: AdminRequest::RemoveNode { id } }
    }))
}

/// `RAFT.TRANSFER_LEADER [node [FORCE]]`: answers `+OK` when the target leads.
pub fn transfer_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let is_forced = matches!(words, [_, _, word] if word.is("force"));
    let target = match &words[..words.len() - usize::from(is_forced)] {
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
    let request = move |request_id| match target.filter(|_| is_forced) {
        Some(target) => ToNode::Admin { request_id, request: AdminRequest::ForceTransfer { target } },
        None => ToNode::Admin { request_id, request: AdminRequest::Transfer { target } },
    };
    rights::issue(ctx, state, Act::AsLeader, replies::of_leader, timeout_ms, request)
}
