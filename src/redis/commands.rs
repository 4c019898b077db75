//! The table of the module's commands.

use crate::redis::acl;
use crate::redis::admin::{
    self, debug, denied, groups, membership, migrations, restore, restoring, rights, shutdown,
};
use crate::redis::clients::wait::Attempt;
use crate::redis::clients::{
    data, effect, follower_reads, forwarding, late_subscriptions, once, registry, replays, self_test,
    send_away, slots,
};
use crate::redis::config::server_settings;
use crate::redis::dataset::implicit_deletions;
use crate::redis::introspection::{fields, health, sentinel, topology};
use crate::redis::main_thread::get;
use crate::redis::sys::api::{Ctx, Done, Str, script, users};
use crate::redis::sys::callbacks::Stateless;
use crate::redis::sys::callbacks::commands::{
    KeyUse, categorize, create, create_in, declare_keys_after, declare_unknown_keys,
};
use crate::redis::sys::internals::{interception, sender};
use crate::redis::sys::process::crash_note;
use redisraft_admin::watch;
use redisraft_frontend::clients::reserved_connections;
use redisraft_frontend::gate::self_test::Step;
use redisraft_introspection::help;
use redisraft_introspection::info::to_text;
use redisraft_model::bridge::AdminRequest;
use redisraft_model::dataset::slices::Order;
use redisraft_model::replies::errors::GATEWAY;
use redisraft_restore::auth::KEYS_FOLLOW;
use std::ffi::CStr;

const ANYTIME: &CStr = c"allow-stale allow-loading deny-script";

pub fn register(ctx: &Ctx) -> Result<(), String> {
    for_users(ctx)?;
    wrappers(ctx)?;
    for_links(ctx)
}

fn for_users(ctx: &Ctx) -> Result<(), String> {
    administrative(ctx, c"RAFT.CLUSTER", |ctx, words| membership::cluster_command(ctx, get().admin, words))?;
    administrative(ctx, c"RAFT.NODE", |ctx, words| membership::node_command(ctx, get().admin, words))?;
    administrative(ctx, c"RAFT.TRANSFER_LEADER", |ctx, words| {
        membership::transfer_command(ctx, get().admin, words)
    })?;
    administrative(ctx, c"RAFT.ROTATE_SECRET", |ctx, words| match words {
        [_] => rights::ask(ctx, get().admin, AdminRequest::RotateSecret),
        _ => ctx.wrong_arity(),
    })?;
    administrative(ctx, c"RAFT.DEBUG", |ctx, words| debug::debug_command(ctx, get().admin, words))?;
    administrative(ctx, c"RAFT.RESTORE", |ctx, words| restore::restore_command(ctx, get().admin, words))?;
    declare_keys_after(ctx, c"RAFT.RESTORE", KEYS_FOLLOW, KeyUse::Changes)?;
    administrative(ctx, c"RAFT.GROUP", |ctx, words| groups::group_command(ctx, get().admin, words))?;
    administrative(ctx, c"RAFT.SLOTS", |ctx, words| migrations::slots_command(ctx, get().admin, words))?;
    administrative(ctx, c"RAFT.BACKUP", |ctx, words| {
        admin::backups::backup_command(ctx, get().admin, words)
    })?;
    administrative(ctx, c"RAFT.CHANGES", |ctx, words| {
        admin::changes::changes_command(ctx, get().admin, words)
    })?;
    if users::has_database_rights() {
        // The server checks the database only for a command that has keys.
        declare_unknown_keys(ctx, c"RAFT.CHANGES")?;
    }
    // The filter wraps it like any data command, and `clients/watchers.rs` answers it.
    create(ctx, c"RAFT.WATCH", c"readonly allow-stale allow-loading deny-script", |ctx, _| {
        ctx.reply_error("ERR RAFT.WATCH must be sent by a client of a cluster, and must not be among raft.ignored-commands")
    })?;
    declare_keys_after(ctx, c"RAFT.WATCH", watch::KEY_FOLLOWS, KeyUse::Reads)?;
    categorize(ctx, c"RAFT.WATCH", c"read")?;
    in_admin_category(ctx, c"RAFT.INFO", |ctx, _| {
        ctx.reply_bulk(to_text(&fields::all(&get().views)).as_bytes())
    })?;
    in_admin_category(ctx, c"RAFT.STATUS", |ctx, words| health::status_command(ctx, get().admin, words))?;
    create(ctx, c"RAFT.HELP", ANYTIME, |ctx, _| ctx.reply_tree(&help::reply()))?;
    let flags = c"fast allow-stale allow-loading allow-busy deny-script";
    create(ctx, c"RAFT.HEALTH", flags, |ctx, words| health::health_command(ctx, get().admin, words))?;
    create(ctx, c"SENTINEL", ANYTIME, |ctx, words| sentinel::run(ctx, get().serving, words, Attempt::First))?;
    let run = |ctx: &Ctx, words: &[&Str]| once::once_command(ctx, get().serving, words);
    if server_settings::threads_find_keys() {
        create(ctx, once::NAME, c"write deny-oom deny-script", run)?;
        return declare_unknown_keys(ctx, once::NAME);
    }
    create(ctx, once::NAME, c"write deny-oom deny-script getkeys-api", run)
}

/// Registers a command that only administrators may run. Its client stays connected when the leader steps down.
fn administrative(
    ctx: &Ctx,
    name: &'static CStr,
    run: impl Fn(&Ctx, &[&Str]) -> Done + Stateless,
) -> Result<(), String> {
    send_away::keep_callers_of(name);
    polled_administrative(ctx, name, run)
}

/// As [`administrative`], for a command that programs send all the time. They are sent away like any other client.
fn polled_administrative(
    ctx: &Ctx,
    name: &CStr,
    run: impl Fn(&Ctx, &[&Str]) -> Done + Stateless,
) -> Result<(), String> {
    in_admin_category(ctx, name, move |ctx, words| match get().serving.gateway {
        Some(_) => ctx.reply_error(&format!("ERR {GATEWAY}")),
        None => {
            admin::audit::administers(ctx, get().admin, words);
            run(ctx, words)
        }
    })
}

/// As [`polled_administrative`], for a command that a gateway answers too.
fn in_admin_category(
    ctx: &Ctx,
    name: &CStr,
    run: impl Fn(&Ctx, &[&Str]) -> Done + Stateless,
) -> Result<(), String> {
    create(ctx, name, c"admin allow-stale allow-loading deny-script", move |ctx, words| {
        sender::learn(ctx.client_id()); // before `RAFT.CLUSTER INIT` makes this node a leader
        acl::refusal_of_administrative(ctx, words)
            .map_or_else(|| run(ctx, words), |refusal| ctx.reply_error(&refusal))
    })?;
    categorize(ctx, name, c"admin dangerous")
}

/// What the filter puts before a client's command, or in the place of a script's.
fn wrappers(ctx: &Ctx) -> Result<(), String> {
    let data = |ctx: &Ctx, words: &[&Str]| data::raft_command(ctx, get().serving, words);
    // With `may-replicate` a pause of writes postpones the command. A write that ran would end the server.
    create(ctx, c"RAFT", c"may-replicate allow-stale allow-loading deny-script", data)?;
    create(ctx, c"RAFT.DENYOOM", c"deny-oom may-replicate allow-stale allow-loading deny-script", data)?;
    create(ctx, c"RAFT.TOPOLOGY", ANYTIME, |ctx, words| {
        topology::run(ctx, &get().views, words, Attempt::First)
    })?;
    create(ctx, c"RAFT.DENIED", ANYTIME, |ctx, words| denied::denied_command(ctx, get().admin, words))?;
    create(ctx, c"RAFT.ACL", ANYTIME, |ctx, words| admin::acl::acl_command(ctx, get().admin, words))?;
    create(ctx, c"RAFT.SHUTDOWN", ANYTIME, |ctx, words| shutdown::shutdown_command(ctx, get().admin, words))?;
    let flags = c"no-auth no-monitor no-slowlog allow-stale allow-loading allow-busy deny-script";
    create(ctx, c"RAFT.FULL", flags, |ctx, _| {
        admin::gateway_logins::run_wrapped(ctx, get().serving)
            .unwrap_or_else(|| ctx.reply_error(reserved_connections::REFUSAL))
    })?;
    create(ctx, c"RAFT.GUARDED", c"allow-stale allow-loading", |ctx, _| script::guarded_command(ctx))?;
    let flags = c"no-auth no-monitor no-slowlog allow-stale allow-loading";
    create(ctx, slots::inside::NAME, flags, |ctx, words| {
        slots::inside::checked_command(ctx, get().serving, words)
    })?;
    create(ctx, late_subscriptions::NAME, c"no-auth allow-stale allow-loading deny-script", |ctx, words| {
        late_subscriptions::subscribe_command(ctx, get().serving, words)
    })?;
    create(
        ctx,
        interception::NAME,
        c"no-monitor no-slowlog allow-stale allow-loading",
        interception::handle,
    )?;
    let of_script = |ctx: &Ctx, words: &[&Str]| effect::script_command(ctx, get().serving, words);
    create_in(ctx, [effect::NAME, c"WRITE"], c"write no-monitor no-slowlog", of_script)?;
    create_in(ctx, [effect::NAME, c"DENYOOM"], c"write deny-oom no-monitor no-slowlog", of_script)
}

/// Why the feed's reads, dumps and digests must not use the dataset, if they must not.
fn doubt() -> Option<&'static str> {
    get().filter.feed_errors.is_in_doubt().then_some("the dataset does not match the log")
}

/// What the feed, the capture link and other nodes send.
fn for_links(ctx: &Ctx) -> Result<(), String> {
    create_in(
        ctx,
        [effect::NAME, c"TRY"],
        c"allow-stale allow-loading deny-script no-monitor no-slowlog",
        effect::try_command,
    )?;
    let flags = c"allow-stale allow-loading deny-script no-monitor no-slowlog";
    for word in [c"ERRORS", c"SKIPPED"] {
        create_in(ctx, [effect::NAME, word], flags, |ctx, words| {
            effect::errors_command(ctx, &get().filter.feed_errors, words)
        })?;
    }
    create_in(ctx, [effect::NAME, c"LAPSE"], flags, implicit_deletions::deletion_command)?;
    of_the_feed(ctx, c"RAFT.APPLIED", |ctx, index, rest| {
        let (state, settled) = (get(), rest.first().and_then(|word| word.parse()));
        crash_note::set_running(None);
        sender::learn(ctx.client_id());
        state.serving.roles.has_dataset();
        replays::note_entry(state.serving, 0);
        slots::read_if_stale(state.serving);
        if state.filter.feed_errors.applied(ctx, &state.serving.bridge, index, settled) {
            state.serving.follower_reads.feed_is_between_entries();
        }
    })?;
    of_the_feed(ctx, c"RAFT.READ", |ctx, through, _| {
        if doubt().is_none() {
            follower_reads::execute_through(ctx, get().serving, through);
        }
    })?;
    of_the_feed(ctx, c"RAFT.SNAPSHOT", |ctx, attempt, rest| {
        let blocker = doubt();
        let blocker = blocker.or(rest.is_empty().then_some("no file is named"));
        get().admin.saver.begin(
            ctx,
            attempt,
            &rest.first().map_or(String::new(), |file| file.lossy()),
            blocker,
        );
    })?;
    of_the_feed(ctx, c"RAFT.DIGEST", |ctx, attempt, rest| {
        let Some(slice) = rest.first() else {
            get().digester.begin(ctx, attempt, doubt());
            return;
        };
        let order = (doubt().is_none()).then(|| Order::Given(slice.bytes().to_vec().into()));
        get().digester.slicer.read(ctx, attempt, order);
        ctx.redact(2);
    })?;
    create(ctx, c"RAFT.MARK", ANYTIME, |ctx, _| {
        ctx.reply_error("ERR RAFT.MARK is part of the replication stream")
    })?;
    let flags = c"no-auth no-monitor no-slowlog allow-stale allow-loading allow-busy deny-script";
    create(ctx, c"RAFT.FORWARD", flags, |ctx, words| match words {
        [_, verb, index, keys @ ..] if verb.bytes() == redisraft_frontend::forwarding::SINCE => {
            admin::watches::since_command(ctx, get().admin, index, keys)
        }
        [_, verb, request @ ..] if verb.bytes() == redisraft_frontend::registry::VERB => {
            registry::serve(ctx, get().serving, request)
        }
        [_, verb] if verb.is("ticket") => admin::tickets::ticket_command(ctx, get().admin),
        [_, verb, user, database, pairs @ ..] if verb.bytes() == redisraft_model::tickets::VERB => {
            admin::tickets::admit_command(ctx, get().admin, [user, database], pairs)
        }
        _ => forwarding::leader_side::forward_command(
            ctx,
            get().serving,
            words,
            get().admin.sharing.is_in_the_log(),
        ),
    })?;
    administrative(ctx, c"RAFT.TAP", |ctx, words| admin::changes::tap_command(ctx, get().admin, words))?;
    let flags = c"no-auth may-replicate no-monitor no-slowlog allow-stale deny-script";
    create(ctx, c"RAFT.RESTORING", flags, |ctx, words| restoring::step_command(ctx, get().admin, words))?;
    polled_administrative(ctx, c"RAFT.USERS", |ctx, words| {
        admin::group_users::users_command(ctx, get().admin, words)
    })?;
    let flags = c"admin may-replicate no-monitor no-slowlog allow-stale deny-script";
    create(ctx, c"RAFT.STEP", flags, |ctx, words| groups::step_command(ctx, get().admin, words))?;
    categorize(ctx, c"RAFT.STEP", c"admin dangerous")?;
    let flags = c"admin no-auth no-monitor no-slowlog allow-stale allow-loading deny-script";
    create(ctx, c"RAFT.CAPTURE", flags, capture_command)
}

/// Registers `<name> <number> ..`, which only the feed may send. It runs at one position of the log.
fn of_the_feed(ctx: &Ctx, name: &CStr, run: impl Fn(&Ctx, u64, &[&Str]) + Stateless) -> Result<(), String> {
    create(ctx, name, ANYTIME, move |ctx, words| {
        let Some(number) = words.get(1).and_then(|word| word.parse()).filter(|_| ctx.is_from_feed()) else {
            return ctx.reply_error(&format!(
                "ERR {} is part of the replication stream",
                words[0].lossy().to_ascii_uppercase()
            ));
        };
        run(ctx, number, &words[2..]);
        ctx.reply_status("OK")
    })
}

/// `RAFT.CAPTURE <secret>`: authenticates the module's own capture link, with all rights. The self-test adds a step.
fn capture_command(ctx: &Ctx, words: &[&Str]) -> Done {
    let state = get();
    if !(2..=3).contains(&words.len()) || words[1].bytes() != state.filter.capture_secret {
        return ctx.reply_error("ERR RAFT.CAPTURE is the module's own");
    }
    if let Some(step) = words.get(2).and_then(|word| Step::parse(word.bytes())) {
        return self_test::answer(ctx, &state.serving.gate, step);
    }
    let is_admitted = state.capture_user.admit(ctx);
    sender::learn(ctx.client_id());
    sender::learn_current(ctx.client_id());
    match is_admitted {
        true => ctx.reply_status("OK"),
        false => ctx.reply_error("ERR cannot authenticate the capture link"),
    }
}
