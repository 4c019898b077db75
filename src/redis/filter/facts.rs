//! Answers the questions of `frontend/dispatch/` about a command that the filter sees.

use crate::redis::acl;
use crate::redis::admin::Admin;
use crate::redis::clients::{Serving, gateway_logins, listeners, registry};
use crate::redis::config::{server_settings, tls};
use crate::redis::introspection::topology;
use crate::redis::sys::api::{self, users};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::internals::sender;
use crate::redis::sys::output;
use redisraft_frontend::clients::Client;
use redisraft_frontend::command_table::{Class, Known};
use redisraft_frontend::dispatch::{self, Fact, local, refusals};
use redisraft_frontend::gateways::member_server;
use redisraft_frontend::registry::Coverage;
use redisraft_frontend::scripts;
use redisraft_introspection::dataset;
use redisraft_introspection::replication::changes_info;

/// `client` is `None` for a script or a module. Forwarding, workers and the slot are asked by the caller.
#[inline(always)]
pub fn is(
    state: &'static Serving,
    command: &Filtered,
    class: Class,
    client: Option<u64>,
    fact: Fact,
) -> bool {
    let word = |at| command.word(at);
    let words = || (0..).map_while(word).collect::<Vec<_>>();
    let transaction = || state.clients.get(client?).transaction;
    match fact {
        Fact::ShowsSenders => sender::are_shown(),
        Fact::IsImporting => state.is_importing.get(),
        Fact::IsPaused => api::is_paused(),
        Fact::IsBusy => output::is_yielding(),
        Fact::IsInCommand => state.is_in_command(),
        Fact::RunsScript => state.context.runs_script(),
        Fact::IsBehind => state.bridge.is_behind(),
        Fact::IsQueuing => client.is_some_and(api::is_in_transaction),
        Fact::IsNode => client.is_some_and(|id| state.forwarding.nodes.has(id)),
        Fact::CountsOthers => client.is_some_and(|id| {
            registry::receivers_elsewhere(state, id, word(0).unwrap_or_default(), word(1).unwrap_or_default())
                > 0
        }),
        Fact::IsForwarded | Fact::IsStopped | Fact::IsAdapted | Fact::IsWithheld => false,
        Fact::IsUnsupported
            if client.is_some_and(|id| gateway_logins::refusal(state, id, || command.words()).is_some()) =>
        {
            true
        }
        Fact::IsUnsupported => refusals::is_refused(class, word, |fact| match fact {
            refusals::Fact::IsRemoved => listeners::is_removed(state),
            refusals::Fact::HasLeft => state.slots.checker.has_left(),
            refusals::Fact::IsWitness => state.bridge.status().node_role.is_witness,
            refusals::Fact::IsGateway => state.gateway.is_some(),
            refusals::Fact::MembersLackDatabase(database) => {
                member_server(&state.bridge.status()).is_some_and(|server| database >= server.databases)
            }
            refusals::Fact::RollsBack => state.bridge.status().rollback.pending_keys > 0,
            refusals::Fact::CanPause => state.gate.is_open() && sender::are_shown(),
            refusals::Fact::CanTrackKeys => {
                // A node that has never led has not checked this yet.
                client.inspect(|_| command.check_sender());
                sender::are_shown() || state.gateway.as_ref().is_some_and(|it| it.finds_sender())
            }
        }),
        Fact::IsDenied => client.is_some_and(|id| {
            users::is_denied_to(id, transaction().and_then(|it| it.database), &command.words())
        }),
        Fact::HidesWrites => scripts::hides_writes(word),
        Fact::ReplicatesWrongly => state.quirks.replicates_wrongly(word, transaction().is_some()),
        Fact::Blocks => state.table.borrow().blocks(&words()),
        Fact::IsServedByTime => state.table.borrow().is_served_by_time(&words()),
    }
}

/// See [`dispatch::is_ordinary`]. It is inlined so that each fact costs no more than its own arm of [`is`].
#[inline(always)]
pub fn is_ordinary(
    state: &'static Serving,
    command: &Filtered,
    known: &Known,
    id: Option<u64>,
    record: &Client,
) -> bool {
    dispatch::is_ordinary(
        known,
        record,
        state.gate.admits(),
        #[inline(always)]
        |fact| is(state, command, known.class, id, fact),
    )
}

pub fn of_local(admin: &'static Admin, command: &Filtered, fact: local::Fact) -> bool {
    let state = admin.serving;
    let arguments = || (1..).map_while(|at| command.word(at));
    match fact {
        local::Fact::RunsScript => state.context.runs_script(),
        local::Fact::IsDenied => {
            command.sender_id().is_some_and(|id| users::is_denied_to(id, None, &command.words()))
        }
        local::Fact::IsQueuing => command.sender_id().is_some_and(api::is_in_transaction),
        local::Fact::IsShared => admin.sharing.sees(admin, &command.words(), command.sender_id()),
        local::Fact::AsksForMissingTls => {
            let is_queued = command.sender_id().is_some_and(api::is_in_transaction);
            tls::refusal_of_command(&command.words(), is_queued).is_some()
        }
        local::Fact::ChangesInfo => {
            changes_info(arguments()) || state.gateway.is_some() && dataset::is_shown(arguments())
        }
        local::Fact::DelaysShutdown => admin.shutdown.takes(admin, &arguments().collect::<Vec<_>>()),
        local::Fact::IsGroup => state.slots.is_group(),
        local::Fact::IsPlain => topology::looks(state, command.sender_id()).is_plain,
        local::Fact::CountsSubscribers => registry::coverage(state, None) != Coverage::Own,
        local::Fact::ThreadsFindKeys => server_settings::threads_find_keys(),
        local::Fact::WithholdsTap => {
            acl::refusal_of_past(state.context, command.word(2).unwrap_or_default(), "RAFT.TAP").is_some()
        }
        local::Fact::WaitsElsewhere(client) => state.forwarding.may_wait_for_key(client),
        local::Fact::WasServed(client) => state.blocking.was_served(client),
    }
}
