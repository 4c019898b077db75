//! Callbacks of the server's event loop: each turn handles the raft thread's messages and closes a batch.

use crate::redis::acl;
use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{audit, gateway_logins, group_users, logins, parting, restoring, states, tickets};
use crate::redis::clients::{
    description, expiries, forwarding, gateway, idle, late_subscriptions, listeners, long_replies, registry,
    reserved_connections, send_away, slots, tracking,
};
use crate::redis::config::{
    command_table, config_file, descriptors, mistakes, module_settings, protected_mode, server_settings, tls,
};
use crate::redis::dataset::{implicit_deletions, rollback};
use crate::redis::host::Host;
use crate::redis::introspection::{health, topology};
use crate::redis::main_thread::{self, MainThread};
use crate::redis::sys::api::{Ctx, logger, timers};
use crate::redis::sys::callbacks::events::Event;
use crate::redis::sys::internals::{idle_time, notifications, sender, thread_reads, unparsed_input};
use crate::redis::sys::output;
use crate::redis::sys::process::{crash_note, signals};
use redisraft_frontend::keyspace::key_states;
use redisraft_model::bridge::{REPORT_CONNECTION, ToLinks, ToMain, ToRuntime};
use redisraft_model::settings::Settings;
use redisraft_model::shared_config::ToServer;
use redisraft_storage::halt;
use std::sync::Arc;
use std::time::Duration;

pub fn on_event(ctx: &Ctx, event: Event) {
    let state = main_thread::get();
    if matches!(event, Event::AfterSleep | Event::BeforeSleep) {
        halt::pass(); // another thread may have crashed
        output::poison::set_running(None);
        crash_note::set_running(None);
    }
    match event {
        Event::AfterSleep => begin_turn(ctx, state),
        Event::BeforeSleep => output::sharing_pauses(|| end_turn(ctx, state)),
        Event::Cron => {
            listeners::look(ctx, state.serving);
            state.serving.gateway.iter().for_each(|subscribers| subscribers.look());
            description::compare(ctx, state.serving);
            registry::look(ctx, state.serving);
            state.serving.forwarding.nodes.unpark_unblocked(&mut forwarding::host(state.serving));
            health::watch_cluster(&state.views);
            state.admin.second_cluster.look(ctx, state.admin);
            state.views.join_login.look(ctx, state.admin);
            state.views.ineligibilities.look(ctx, state.admin);
            state.views.usage.look(ctx, &state.serving.bridge);
            group_users::look(state.admin);
            state.admin.sharing.look(ctx, state.admin);
            tickets::look(ctx, state.admin);
            state.serving.logins.borrow_mut().ask_for_silent();
            restoring::look(ctx, state.admin);
            seal_open_records(ctx, state);
        }
        Event::Connected(client) => {
            idle_time::learn(ctx, client);
            logins::connected(state.serving, client);
            state.serving.gateway.iter().for_each(|subscribers| subscribers.connected(client));
        }
        Event::Disconnected(client) => {
            state.serving.forget(client);
            state.filter.arrivals.forget(client);
            state.serving.readers.forget(&state.serving.bridge, client);
        }
        Event::Loading => {
            state.admin.sharing.begin(ctx, state.admin);
            slots::mark_stale(state.serving);
        }
        Event::ModulesChanged => {
            // With the old table the new module's commands would pass as unknown ones.
            let table = command_table::read(ctx, &module_settings::current())
                .expect("the server lists its commands as it did before");
            state.serving.bridge.touched.add_foreign(table.foreign_names());
            state.serving.table.replace(table);
            state.serving.description.modules_changed();
            rollback::examine(ctx, state.serving);
        }
        Event::ConfigChanged(names) => {
            let is_local = state.admin.sharing.settings_changed(names);
            if is_local && state.serving.gateway.is_some() {
                server_settings::warn_on_gateway(names);
            }
            state.views.latency.settings_changed(ctx, names);
            server_settings::report_unreviewed(
                state.serving.gate.is_checked,
                names.iter().filter_map(|name| name.to_str().ok()),
            );
            if names.contains(&c"notify-keyspace-events") && state.serving.gate.leads() {
                implicit_deletions::watch(state.serving);
            }
            if names.contains(&c"maxmemory-policy") {
                slots::keep_policy(state.serving);
            }
            if names.iter().any(|name| name.to_bytes().starts_with(b"tls-")) {
                tls::reload(ctx, &state.serving.bridge, names);
            }
            server_settings::changed(
                ctx,
                names,
                state.serving.roles.is_member().then(|| state.serving.gate.leads()),
            );
        }
        Event::DatabasesReplaced(command) => {
            if state.serving.gate.is_open() && !restoring::is_writing(state.admin) {
                state.serving.flushed.keep(ctx, command);
            }
            restoring::note_flush(state.admin);
            state.serving.watched.databases_replaced();
            audit::databases_replaced(ctx, state.admin, command);
        }
        Event::Shutdown => stop(ctx, state),
    }
}

fn seal_open_records(ctx: &Ctx, state: &MainThread) {
    let (serving, mut server) = (state.serving, ThisServer { ctx, state: state.admin });
    let step = || serving.sweep.borrow_mut().step(&mut server, serving.gate.epoch());
    // Redis 7.0 would announce each table that is missing.
    if serving.can_write()
        && let Err(error) = notifications::unheard(step)
    {
        log::warn!("records of RAFT.ONCE from an earlier release may stay readable: {error}");
    }
}

/// Called when another thread wakes the main thread. Messages are handled at the end of the turn, in a context that writes
/// marks to the replication stream at once.
pub fn on_wake() {
    let state = main_thread::get();
    // The read fails if the eventfd is already drained. The queues are checked either way.
    let _ = state.waker.read();
    state.woken.set(true);
}

fn handle_messages(ctx: &Ctx, state: &'static MainThread) {
    if !state.woken.take() {
        return;
    }
    if let Some(signal) = signals::take() {
        state.admin.shutdown.signalled(ctx, state.admin, signal);
    }
    let mut messages = Vec::new();
    state.serving.bridge.take_for_main(&mut messages);
    for message in messages {
        handle(ctx, state, message);
    }
}

fn handle(ctx: &Ctx, state: &'static MainThread, message: ToMain) {
    let (roles, mut host) = (&state.serving.roles, Host { ctx, state });
    match message {
        ToMain::Follow { port } => roles.follow(&mut host, port),
        ToMain::Promote { epoch } => roles.lead(&mut host, epoch),
        ToMain::Demote { epoch } => {
            log::debug!("leadership {epoch} is over: closing held clients");
            roles.stop_leading(&mut host);
        }
        ToMain::Empty { load, is_long } => roles.load(&mut host, load, is_long),
        ToMain::Retire => {
            roles.retire(&mut host);
            state.admin.sharing.leave(state.admin);
        }
        ToMain::Sharing(message) => {
            forwarding::check_early_clients(state.serving);
            let changes_users = matches!(message, ToServer::Apply(_));
            state.admin.sharing.handle(ctx, state.admin, message);
            if changes_users {
                state.serving.gateway_logins.logins.borrow_mut().is_shared = state.admin.sharing.is_on();
                tickets::review(ctx, state.admin);
            }
        }
        ToMain::Snapshot { epoch, attempt, file } => state.admin.saver.ask(epoch, attempt, file),
        ToMain::Digest { epoch, attempt } => state.digester.ask(epoch, attempt),
        ToMain::ReadStates { epoch, attempt, keys } => state.state_reader.ask(epoch, attempt, keys),
        ToMain::ReadSealedStates { attempt, keys } => {
            let server = ThisServer { ctx, state: state.admin };
            key_states::read_now(&server, attempt, keys, &state.serving.bridge)
        }
        ToMain::LogStates { epoch, keys } => states::log(ctx, state.admin, epoch, keys),
        ToMain::RolledBack { keys } => rollback::signal_modified(ctx, &keys),
        ToMain::Slice { epoch, attempt, order } => state.digester.slicer.ask(epoch, attempt, *order),
        ToMain::Seal { attempt } => {
            state.serving.forwarding.nodes.announce_hand_over(&forwarding::host(state.serving));
            roles.seal(&mut host, attempt)
        }
        ToMain::Unseal => roles.unseal(&mut host),
        ToMain::Outage { epoch, refuses_writes } => state.serving.gate.set_outage(epoch, refuses_writes),
        ToMain::LeaderChanged => {
            state.admin.sharing.leader_changed(state.admin);
            state.serving.reports.leader_changed();
            state.views.sentinel.leader_changed(ctx, state.serving);
            let status = state.serving.bridge.status();
            if redisraft_frontend::dispatch::routing::leader_elsewhere(&status).is_some() {
                state.serving.waiters.wake_all();
                state.admin.reload.end();
            }
            state.serving.forwarding.sender().leader_changed(&mut forwarding::host(state.serving));
        }
        ToMain::SecretsChanged => {
            let secrets: Vec<_> =
                state.serving.bridge.identity().iter().flat_map(|it| it.accepted()).collect();
            state.serving.forwarding.accept_only(&mut forwarding::host(state.serving), &secrets)
        }
        ToMain::Changes(call, outcome) => state.serving.readers.receive(call, outcome),
        ToMain::Watched(clues) => {
            expiries::on_clues(ctx, state.serving, clues);
            if state.serving.gate.leads() {
                implicit_deletions::watch(state.serving);
            }
        }
        ToMain::Heard(heard) => gateway::deliver(ctx, state.serving, heard),
        ToMain::Tickets(report) => gateway_logins::handle(ctx, state.admin, report),
        ToMain::BarrierPassed(barrier) => state.serving.follower_reads.pass(barrier),
        ToMain::Forwarded(report) if report.client == REPORT_CONNECTION => {
            state.serving.reports.on_forwarded(report)
        }
        ToMain::Forwarded(forwarded) => {
            state.serving.forwarding.sender().answered(&mut forwarding::host(state.serving), forwarded)
        }
        ToMain::Logged(logged) => {
            state.serving.forwarding.sender().logged(&mut forwarding::host(state.serving), logged)
        }
        ToMain::Answer { request_id, answer } => {
            state.admin.pending_requests.receive(ctx, &mut host, request_id, answer)
        }
    }
}

fn begin_turn(ctx: &Ctx, state: &'static MainThread) {
    let serving = state.serving;
    let has_begun = serving.gate.after_sleep();
    state.views.latency.begin_turn(ctx, serving, has_begun);
    send_away::begin_turn(serving);
    reserved_connections::begin_turn(serving);
    serving.follower_reads.begin_turn();
    state.views.sentinel.begin_turn(ctx, &serving.bridge);
    serving.blocking.begin_turn(ctx);
    idle::begin_turn(serving);
    serving.roles.begin_turn(&mut Host { ctx, state });
}

fn end_turn(ctx: &Ctx, state: &'static MainThread) {
    let serving = state.serving;
    forwarding::end_commands(serving);
    state.admin.sharing.begin(ctx, state.admin);
    logins::ask(serving);
    serving.flushed.write_back(ctx, serving);
    serving.pause.end_turn(ctx, &serving.gate);
    sender::learn_from_silence();
    unparsed_input::end_turn();
    thread_reads::end_turn();
    forwarding::mirror::end_turn(ctx, serving);
    handle_messages(ctx, state);
    registry::end_turn(serving);
    serving.readers.end_turn(serving);
    serving.roles.end_turn(&mut Host { ctx, state });
    timers::turn(ctx);
    serving.forwarding.sender().end_turn(&mut forwarding::host(serving));
    late_subscriptions::end_turn(serving);
    tracking::end_turn(serving);
    long_replies::end_turn(serving);
    state.admin.groups.look(serving);
    let epoch = serving.gate.epoch();
    let forked = state.admin.saver.fork_if_due(ctx, epoch).or_else(|| state.digester.fork_if_due(ctx, epoch));
    let server = ThisServer { ctx, state: state.admin };
    let forked = forked.or_else(|| state.state_reader.read_if_due(&server, epoch, &serving.bridge));
    let forked = forked.or_else(|| state.digester.slicer.read_if_due(ctx, epoch));
    forwarding::end_commands(serving);
    let log_receipts = || {
        state.recording.end_turn(ctx, serving);
        serving.forwarding.nodes.end_turn(&mut forwarding::host(serving))
    };
    if !serving.gate.leads() {
        state.recording.end_turn(ctx, serving);
    }
    let now_us = serving.gate.before_sleep(ctx, &serving.bridge, forked, log_receipts);
    state.views.latency.end_turn(serving, now_us);
    state.recording.marked();
    serving.follower_reads.tell(&serving.bridge);
    serving.gateway.iter().for_each(|subscribers| subscribers.tell_wants(serving));
    // The server reads its users after it has loaded its modules, and before it serves any client.
    if !state.has_begun.replace(true) {
        acl::grant(ctx);
        server_settings::read_output_limit(ctx);
        if serving.gateway.is_some() {
            // Some settings act on the server's threads, which do not exist while it loads its modules.
            server_settings::take_over(ctx);
        }
        config_file::all_settings_are_known();
        state.views.latency.read_settings(ctx);
        protected_mode::warn_if_protected(ctx, &state.address);
    }
}

/// Waits until the raft thread has finished its writes and stopped.
fn stop(ctx: &Ctx, state: &MainThread) {
    if state.serving.is_in_command() {
        output::poison::name_running(); // `SHUTDOWN NOSAVE` ends an endless script
    }
    state.admin.shutdown.log_failure_tolerance(state.admin);
    state.admin.saver.abandon();
    parting::dump(ctx, state.admin);
    state.serving.bridge.tell_raft(ToRuntime::Shutdown);
    if state.raft_thread.take().is_some_and(|thread| thread.join().is_err()) {
        log::error!("the raft thread ended with a panic");
    }
}

/// Called after each change of the module's settings.
pub fn on_settings(settings: &Settings) -> Result<(), String> {
    let state = main_thread::get();
    // Load the certificates only if `tls-enabled` has changed: bad files must not fail an unrelated change.
    let encryption = match settings.tls_enabled == state.admin.tls_enabled.get() {
        true => None,
        false => Some(tls::encryption(state.serving.context, settings)?),
    };
    logger::configure(settings);
    slots::configure(state.serving, settings);
    if settings.ignored_commands != module_settings::previous().ignored_commands {
        match command_table::read(state.serving.context, settings) {
            Ok(table) => *state.serving.table.borrow_mut() = table,
            Err(error) => log::error!("cannot read the server's commands again: {error}"),
        }
        mistakes::list_ignored(state.serving.context, settings);
    }
    if settings.follower_proxy && state.serving.roles.is_member() {
        // Deferred, because `reserve` may itself call `CONFIG SET`.
        timers::after(state.serving.context, Duration::ZERO, descriptors::reserve);
    }
    if settings.plain_server {
        timers::after(state.serving.context, Duration::ZERO, move |ctx| {
            topology::prepare_hello(ctx, state.serving)
        });
    }
    if let Some(encryption) = encryption {
        state.admin.tls_enabled.set(settings.tls_enabled);
        state.serving.bridge.tell_raft(ToLinks::Encrypt(encryption.pack()));
    }
    state.admin.seeds.start(state.serving.context, state.admin, settings);
    state.serving.bridge.tell_raft(ToRuntime::Configure(Arc::new(settings.clone())));
    Ok(())
}
