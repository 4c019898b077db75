//! `RAFT.GROUP`, `RAFT.SLOTS` and `RAFT.STEP`: joins `groups/` to the server.

use crate::redis::acl;
use crate::redis::admin::requests::{self, LONG_MS};
use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, form, group_users, replies};
use crate::redis::clients::{Serving, long_replies, redirect, slots};
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{Ctx, Done, Str};
use crate::redis::sys::internals::notifications;
use redisraft_config::removed_commands::Feature;
use redisraft_frontend::gate::Shows;
use redisraft_frontend::slots::{Hidden, Map, Slots};
use redisraft_groups::admin::{AdminCommand, GroupRequest};
use redisraft_groups::metadata::GroupMetadata;
use redisraft_groups::points::PointStep;
use redisraft_groups::settings;
use redisraft_groups::step::{FormStep, Step};
use redisraft_groups::steps::{Context, GroupServer, NO_GROUP, Steps};
use redisraft_groups::workers::GroupWorkers;
use redisraft_model::bridge::{AdminRequest, Answer, ToNode};
use redisraft_model::replies::errors::NO_CLUSTER;
use redisraft_model::settings::ShareConfig;
use redisraft_model::time::clock;
use redisraft_resp::Part;
use std::cell::RefCell;
use std::ffi::CStr;
use std::rc::Rc;

/// The user of the module's connections to its own server.
pub const OWN_USER: &CStr = c"raft-capture";

pub struct Groups {
    pub workers: &'static GroupWorkers,
    steps: RefCell<Steps>,
    /// The arguments of the last [`GroupWorkers::show`].
    shown: RefCell<(Option<Rc<Map>>, bool)>,
}

impl Groups {
    pub fn new(workers: GroupWorkers) -> Groups {
        Groups { workers: Box::leak(Box::new(workers)), steps: Default::default(), shown: Default::default() }
    }

    /// Shows the threads a new map or leadership. Called at the end of each turn.
    pub fn look(&self, serving: &Serving) {
        let leads = serving.slots.checker.is_on() && serving.gate.leads();
        let seeks_group =
            leads && !serving.slots.is_group() && !module_settings::current().group_seeds.is_empty();
        let (map, mut shown) = (serving.slots.map().filter(|_| leads), self.shown.borrow_mut());
        let is_new =
            (map.as_ref().map(Rc::as_ptr), seeks_group) != (shown.0.as_ref().map(Rc::as_ptr), shown.1);
        if is_new && self.workers.show(map.as_deref(), seeks_group) {
            *shown = (map, seeks_group);
        }
    }
}

pub fn arguments<'w>(words: &[&'w Str]) -> Vec<&'w [u8]> {
    words[1..].iter().map(|word| word.bytes()).collect()
}

pub fn group_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let request = GroupRequest::of_group(&arguments(words));
    let sending = request.as_ref().ok().and_then(GroupRequest::name_if_it_sends_password);
    match sending.and_then(|name| acl::refusal_of_past_to_caller(ctx, name)) {
        Some(refusal) => ctx.reply_error(&refusal),
        None => answer(ctx, state, request, replies::plain),
    }
}

/// `words` follow `RAFT.SLOTS`.
pub fn slots_command_as(
    ctx: &Ctx,
    state: &'static Admin,
    words: &[&[u8]],
    reply: impl replies::Reply,
) -> Done {
    answer(ctx, state, GroupRequest::of_slots(words), reply)
}

pub fn answer(
    ctx: &Ctx,
    state: &'static Admin,
    request: Result<GroupRequest, String>,
    reply: impl replies::Reply,
) -> Done {
    let serving = state.serving;
    match (request, serving.slots.map()) {
        (Err(reason), _) => ctx.reply_error(&format!("ERR {reason}")),
        (Ok(GroupRequest::List(list)), Some(map)) => {
            replies::lines(ctx, &list.text(&map, &serving.bridge.status()))
        }
        (Ok(GroupRequest::Form(request)), _) => match serving.gate.leads() || !serving.roles.is_member() {
            true => form::begin(ctx, state, request),
            false => send_on(ctx, serving),
        },
        _ if !serving.gate.leads() => send_on(ctx, serving),
        (Ok(GroupRequest::List(_)), None) => ctx.reply_error(&format!("ERR {NO_GROUP}")),
        (Ok(GroupRequest::AdminCommand(order)), _) => {
            if let AdminCommand::Init { is_forced: false, .. } = order
                && let Err(reason) = serving.slots.checker.check_clients()
            {
                return ctx.reply_error(&format!("ERR {reason}"));
            }
            let is_balance = matches!(order, AdminCommand::Balance { .. });
            let begin = |request_id| state.groups.workers.order(order, request_id);
            match is_balance {
                true => requests::block(ctx, state, replies::report("RAFT.SLOTS MOVES"), 24 * LONG_MS, begin),
                false => requests::block(ctx, state, reply, 24 * LONG_MS, begin),
            }
        }
    }
}

fn send_on(ctx: &Ctx, serving: &Serving) -> Done {
    match serving.roles.is_member() {
        true => ctx.reply_error(&redirect::not_leader(&serving.bridge, 0)),
        false => ctx.reply_error(NO_CLUSTER),
    }
}

pub fn step_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let is_own = ctx
        .user_name()
        .is_some_and(|name| name.bytes() == OWN_USER.to_bytes() && User::named(name).is_none());
    let refusal = || {
        acl::refusal_of_administrative(ctx, words)
            .or_else(|| acl::refusal_of_past_to_caller(ctx, "RAFT.STEP"))
    };
    if let Some(refusal) = (!is_own).then(refusal).flatten() {
        return ctx.reply_error(&refusal);
    }
    let (serving, words, settings) = (state.serving, arguments(words), module_settings::current());
    if let Err(reason) = Feature::Group.check(|name| serving.table.borrow().has(name)) {
        return ctx.reply_error(&format!("ERR {reason}"));
    }
    let form_step = match words.get(1..).map(Step::decode) {
        Some(Ok(Step::Form(step))) => Some(step),
        _ => None,
    };
    if let Some(refusal) = form_step.as_ref().and_then(|_| form::refusal(ctx, &["RAFT.GROUP", "FORM"])) {
        return ctx.reply_error(&refusal);
    }
    match words[..] {
        _ if !serving.gate.leads() => return send_on(ctx, serving),
        // The caller waits for as long as a server loads, and a second node must load the dataset before it votes.
        _ if serving.bridge.status().awaits_second_voter && serving.bridge.status().members.len() > 1 => {
            return ctx.reply_error("LOADING a second node of this new cluster is loading the dataset");
        }
        _ if !serving.can_write() || !ctx.can_block() => {
            return ctx.reply_error("TRYAGAIN the leader cannot write now");
        }
        [_, verb] if is_own && Step::decode(&[verb]) == Ok(Step::Need) => {
            return requests::ask(ctx, state, AdminRequest::NeedGroups);
        }
        [_, b"POINT", ref rest @ ..] if serving.slots.is_group() => {
            if let Some(request) = PointStep::decode(rest).ok().and_then(|step| step.request()) {
                return ask_for_end(ctx, state, request);
            }
        }
        [_, b"SETTINGS", metadata] if is_own => return adopt_settings(ctx, state, metadata),
        _ => {}
    }
    if let Some(FormStep::Prepare { is_forced }) = form_step {
        let clients = if is_forced { Ok(()) } else { serving.slots.checker.check_clients() };
        return match clients.and_then(|()| state.groups.workers.check_sentinel_clients(is_forced)) {
            Ok(()) => requests::ask(ctx, state, AdminRequest::NeedGroups),
            Err(reason) => ctx.reply_error(&format!("ERR {reason}")),
        };
    }
    serving.gate.hold_caller(ctx, Shows::Anything, &[]);
    if let [_, verb] = words[..]
        && is_own
        && Step::decode(&[verb]) == Ok(Step::Leave)
        && serving.slots.map().is_some_and(|map| map.is_dispensable(&serving.bridge.status().cluster_id))
    {
        return end_deployment(ctx, serving);
    }
    let context = Context {
        client: ctx.client_id(),
        is_own,
        epoch: serving.gate.epoch(),
        now_us: clock::now_us(),
        pause_us: settings.move_pause_ms * 1000,
        batch: settings.move_batch as usize,
        confirms_reads: settings.quorum_reads && !settings.read_lease,
        status: &serving.bridge.status(),
    };
    let was_group = serving.slots.is_group();
    let take = || state.groups.steps.borrow_mut().take(&mut ThisServer { ctx, state }, &context, &words);
    let taken = slots::hiding::in_step(serving, take);
    if !was_group {
        group_users::look(state); // the users of a first group become the deployment's before another can join
    }
    match taken {
        Ok(reply) => {
            let encode = |out: &mut Vec<u8>| {
                redisraft_resp::write_array_header(out, reply.len());
                reply.iter().for_each(|word| redisraft_resp::write_bulk(out, word));
            };
            long_replies::send(ctx, serving, encode).unwrap_or_else(|| {
                reply
                    .iter()
                    .fold(ctx.reply_part(Part::Array(reply.len() as _)), |_, word| ctx.reply_bulk(word))
            })
        }
        Err(failure) => ctx.reply_error(&failure.reply()),
    }
}

/// Carries out [`Step::Leave`] in the only group. The reply has no map.
fn end_deployment(ctx: &Ctx, serving: &'static Serving) -> Done {
    if !module_settings::current().group_seeds.is_empty() {
        return ctx.reply_error(
            "ERR with raft.group-seeds this cluster would serve no key until it has joined again: empty that setting on \
             all nodes first",
        );
    }
    slots::hiding::in_step(serving, || slots::remove(serving, ctx));
    log::info!("the only group has left its deployment, and is an ordinary cluster again");
    ctx.reply_part(Part::Array(0))
}

/// Carries out [`Step::Settings`]. If the cluster does not share its settings, this only logs a warning, because a
/// change would reach only this node, and be lost at its restart.
fn adopt_settings(ctx: &Ctx, state: &'static Admin, metadata: &[u8]) -> Done {
    let metadata = match GroupMetadata::decode(metadata) {
        Ok(metadata) => metadata,
        Err(failure) => return ctx.reply_error(&failure.reply()),
    };
    let Some(edit) = settings::adoption(&ThisServer { ctx, state }, &metadata) else {
        return ctx.reply_status("OK");
    };
    let values: Vec<String> = edit.items.settings.iter().map(|(name, it)| format!("{name} '{it}'")).collect();
    if state.sharing.is_on() || module_settings::current().share_config == ShareConfig::Yes {
        log::info!("this cluster takes the settings of the deployment: {}", values.join(", "));
        return requests::ask(ctx, state, AdminRequest::Edit(edit));
    }
    log::warn!(
        "without raft.share-config this cluster keeps its settings. The deployment has {}: set that on each node",
        values.join(", ")
    );
    ctx.reply_status("OK")
}

impl GroupServer for ThisServer<'_> {
    fn map(&self) -> Option<Rc<Map>> {
        self.state.serving.slots.map()
    }

    fn store(&mut self, map: Map) {
        slots::store(self.state.serving, self.ctx, map);
    }

    fn with_hidden<T>(&mut self, work: impl FnOnce(&mut Hidden) -> T) -> T {
        work(&mut self.state.serving.slots.hiding.hidden.borrow_mut())
    }

    fn announce(&mut self, class: char, event: &CStr, key: &[u8]) {
        notifications::announce(self.ctx, class, event, key);
    }

    fn prepare_fence(&mut self, slots: &Slots) -> Result<(), String> {
        slots::prepare_fence(self.state.serving, self.ctx, slots)
    }
}

/// Answers `HOLD` or `RELEASE` with the term and the last index of the log. The reply reveals no data, so it does not
/// wait at the gate for the writes that the hold delays.
fn ask_for_end(ctx: &Ctx, state: &'static Admin, request: AdminRequest) -> Done {
    let reply = |ctx: &Ctx, answer| match answer {
        Answer::Text(end) => {
            end.split(' ').fold(ctx.reply_part(Part::Array(2)), |_, word| ctx.reply_bulk(word.as_bytes()))
        }
        _ => ctx.reply_error("TRYAGAIN its leader has changed"),
    };
    state.serving.gate.hold_caller(ctx, Shows::Nothing, &[]);
    requests::issue(ctx, state, reply, requests::GRACE_MS, |request_id| ToNode::Admin { request_id, request })
}
