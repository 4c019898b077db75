//! The real server, as `frontend/forwarding/` asks it and acts on it.

use crate::redis::acl;
use crate::redis::clients::{Serving, description, gateway_logins, keys, listeners, registry, tracking};
use crate::redis::config::{module_settings, server_settings};
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::users::{self, User};
use crate::redis::sys::api::{self, CallReply, Ctx, How, OwnedStr, Str, client_list, timers};
use crate::redis::sys::internals::placeholder::{self, Placeholder};
use crate::redis::sys::internals::{self, client_flags, marks, sender, symbols};
use crate::redis::sys::output;
use crate::redis::sys::process::signals;
use redisraft_frontend::command_table::Known;
use redisraft_frontend::dispatch::timeouts::Timeout;
use redisraft_frontend::forwarding::{Call, Description, Effect, Fact, Handles, Host, OutputCopies, Route};
use redisraft_frontend::gate::{Admits, Gate};
use redisraft_model::bridge::pairing::SharedPairing;
use redisraft_model::bridge::receipts::SharedReceipts;
use redisraft_model::status::Status;
use redisraft_model::time::clock;
use redisraft_net::ForwardedSession;
use std::sync::Arc;
use std::time::Duration;

pub struct Real;

impl Handles for Real {
    type Placeholder = Placeholder;
    type Blocked = Blocked;
    type User = User;

    fn takes_reply(placeholder: &Placeholder) -> bool {
        placeholder.takes_reply()
    }
}

pub struct Server<'a> {
    ctx: &'a Ctx,
    state: &'static Serving,
    command: &'a [&'a Str],
}

/// The server outside of a command.
pub fn host(state: &'static Serving) -> Server<'static> {
    Server { ctx: state.context, state, command: &[] }
}

/// The server while it runs `command`.
pub fn host_of_call<'a>(ctx: &'a Ctx, state: &'static Serving, command: &'a [&'a Str]) -> Server<'a> {
    Server { ctx, state, command }
}

/// Asks what becomes of `command`. Returns `None` if forwarding has nothing to do with it.
pub fn route<'a>(
    (ctx, state, command): (&'a Ctx, &'static Serving, &'a [&'a Str]),
    known: &Known,
    is_fresh: bool,
    decide: impl FnOnce(&mut Server<'a>, Call) -> Option<Route>,
) -> Option<Route> {
    let word = &|index: usize| command.get(index).map(|word| word.bytes());
    decide(&mut Server { ctx, state, command }, Call { client: ctx.client_id(), known, word, is_fresh })
}

/// Gives a message to the subscribers of this server alone.
pub fn publish<'c>(ctx: &'c Ctx, command: &[&Str]) -> Option<CallReply<'c>> {
    let name = if command[0].bytes().eq_ignore_ascii_case(b"publish") { c"PUBLISH" } else { c"SPUBLISH" };
    ctx.call_as(How::PLAIN, name, &command[1..])
}

/// The server's own error for a command that the caller has no right to. Asking for it also makes the entry in `ACL LOG`.
fn refusal_of_server(ctx: &Ctx, command: &[&Str]) -> Option<String> {
    let name = command[0].c_str().filter(|_| api::is_since_7_2())?;
    let reply = ctx.call_as(How { as_user: true, is_dry_run: true, ..How::PLAIN }, name, &command[1..])?;
    reply.is_error().then(|| reply.text()).filter(|text| text.starts_with("NOPERM"))
}

impl Host<Real> for Server<'_> {
    fn now(&self) -> Duration {
        Duration::from_micros(clock::now_us())
    }

    fn connection_timeout(&self) -> Duration {
        Duration::from_millis(module_settings::current().connection_timeout_ms)
    }

    fn leader_wait(&self) -> Duration {
        Duration::from_millis(module_settings::current().leader_wait_ms)
    }

    fn status(&self) -> Arc<Status> {
        self.state.bridge.status()
    }

    #[inline]
    fn admits(&self) -> Admits {
        self.state.gate.admits()
    }

    /// Inlined in an optimised build, so that a constant `fact` removes the match.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn is(&self, fact: Fact) -> bool {
        let state = self.state;
        match fact {
            Fact::IsMember => state.roles.is_member(),
            Fact::IsRemoved => listeners::is_removed(state),
            Fact::Proxies => module_settings::current().forwards(),
            Fact::AwaitsDataset => state.roles.awaits_dataset(),
            Fact::IsBusy => state.is_in_command(),
            Fact::IsPaused => api::is_paused(),
            Fact::ShowsSenders => sender::are_shown(),
            Fact::KnowsSenders => sender::is_known(),
            Fact::CanWait => self.ctx.can_block(),
            Fact::IsConnected(id) => symbols::is_connected(id),
            Fact::Tracks(id) => state.tracks(id),
            Fact::Caches(id) => tracking::caches(state, id),
            Fact::HasTrackers => !state.tracking.trackers.borrow().is_empty(),
            Fact::IsQueuing(id) => state.clients.has_transaction(id),
            Fact::HasSentinelClients => state.bridge.has_sentinel_clients(),
            Fact::HasHungUp(id) => output::has_hung_up(id),
            Fact::AwaitsLogin(id) => state.awaits_login(id),
            Fact::AwaitsSubscription(id) => state.gateway.as_ref().is_some_and(|all| all.holds(id)),
            Fact::HasReplies(id) => output::has_replies(id),
            Fact::UndercountsBacklog => state.quirks.refers_to_strings,
            Fact::MayWatch(id) => state.clients.get(id).watches,
            Fact::IsSuspected(id) => {
                state.clients.is_suspected(id) || state.transactions.has_unseen_watch.get()
            }
            Fact::HasLostTransaction(id) => state.clients.get(id).has_lost_transaction(),
            Fact::IsBlocked(id) => api::is_blocked(id),
            Fact::IsInCommand(id) => client_flags::is_in_command(id),
            Fact::IsResuming(id) => client_flags::is_resuming(id),
            Fact::IsClosing(id) => client_flags::is_closing(id),
            Fact::HasDatabase(database) => state.context.has_database(database),
            Fact::LimitsOutput => server_settings::output_limit().is_some(),
        }
    }

    fn carry_out(&mut self, effect: Effect<Real>) {
        let Server { ctx, state, .. } = *self;
        match effect {
            Effect::TellRaft(message) => state.bridge.tell_raft(message),
            Effect::Fill(placeholder, reply) => placeholder.fill(reply),
            Effect::WriteUpTo(id, first) => placeholder::write_up_to(id, first),
            Effect::PauseReading(id) => drop(output::with_client(id, Gate::pin)),
            // The server unblocks the client in the next turn, and the gate lets it be read at the end of that turn.
            Effect::ResumeReading(id) => timers::next_turn(move || _ = output::with_client(id, Gate::unpin)),
            Effect::Append(id, reply) => placeholder::append_reply(id, reply),
            Effect::Unblock(blocked) => blocked.release(),
            Effect::InvalidateAll(id) => state.tracking.invalidate_all(id),
            Effect::Track(id, key) => tracking::remember(state, id, key),
            Effect::Invalidate(id, key) => internals::tracking::invalidate(id, key),
            Effect::Select(id, database) => symbols::select_database(id, database),
            // The command that names a script gets the error for one that does not compile.
            Effect::LoadScript(body) => state.mirror.load(ctx, body),
            Effect::FlushScripts => drop(ctx.call_words(How::PLAIN, &["SCRIPT", "FLUSH"])),
            Effect::Doom(id) => state.clients.change(id, |client| client.is_closing = true),
            Effect::CutOff(id) => output::cut_off(id),
            Effect::DisconnectLater(id) => timers::after(state.context, Duration::ZERO, move |_| {
                state.forwarding.sender().disconnect(&mut host(state), id);
            }),
            Effect::StartTimer(time) => {
                timers::after(ctx, time, move |_| state.forwarding.sender().timer_fired())
            }
            Effect::Began => {
                signals::set_forwarding(true);
                if state.gate.has_slept() {
                    timers::turn_again();
                }
            }
            Effect::TurnAgain => timers::turn_again(),
            Effect::GaveUp => signals::set_forwarding(false),
            Effect::WatchUser => state.watch_user(ctx),
            Effect::LearnSender(id) => sender::learn(id),
            Effect::BeginForwarded { client, is_endorsed } => {
                output::with_gate(|gate| gate.begin_forwarded(client, is_endorsed))
            }
            Effect::Flush(id) => output::flush(id),
            // No turn ends during a slow command, but the server still runs the callbacks of `next_turn`.
            Effect::DelimitSoon if output::is_yielding() => timers::next_turn(move || {
                if output::is_yielding() {
                    state.forwarding.nodes.delimit_ended(&mut host(state), true);
                }
            }),
            Effect::DelimitSoon if state.gate.has_slept() => timers::turn_again(),
            Effect::DelimitSoon => {}
            Effect::ReportPoison(id, poison_command) => output::poison::name(id, poison_command),
            Effect::Log(word) => marks::write_ping(ctx, word),
            Effect::DiscardTransaction(id) => {
                symbols::end_transaction(id);
                state.clients.change(id, |client| {
                    client.transaction = None;
                    client.end_watch();
                });
            }
            Effect::Explain(id, reason) => log::info!("closing client {id}: {reason}"),
            Effect::SuspectTransactions => state.clients.suspect_watchers(client_list::newest(ctx)),
        }
    }

    #[inline]
    fn receipts(&self) -> &SharedReceipts {
        &self.state.bridge.receipts
    }

    fn pairing(&self) -> &SharedPairing {
        &self.state.bridge.pairing
    }

    fn copies(&self) -> &OutputCopies {
        output::copies()
    }

    fn address_of(&self, client: u64) -> Option<std::net::SocketAddr> {
        api::address_of(client)
    }

    #[inline]
    fn stream_offset(&self) -> u64 {
        output::stream_offset()
    }

    fn describe(&self, id: u64) -> Option<Description> {
        let (state, listed) = (self.state, client_list::one(self.ctx, id)?);
        let forwarded_session = ForwardedSession {
            user: state.births.borrow().name_for_leader(users::name_of(id)?.bytes()),
            database: api::database_of(id)?,
            resp3: listed.speaks_resp3,
            leaves_untouched: state.clients.get(id).leaves_untouched,
        };
        Some(Description { forwarded_session, queued: listed.queued, is_dirty: listed.flags.contains('d') })
    }

    fn reserve(&mut self, client: u64) -> Placeholder {
        Placeholder::append(client)
    }

    fn reserve_before(&mut self, placeholder: &Placeholder) -> Option<Placeholder> {
        placeholder.reserve_before()
    }

    fn backlog(&self, client: u64) -> usize {
        output::backlog(client)
    }

    fn bytes_in_socket(&self, client: u64) -> usize {
        output::bytes_in_socket(client)
    }

    fn slot_of(&self, words: &[&[u8]]) -> u16 {
        OwnedStr::with(words, |command| keys::slot_of(self.ctx, command))
    }

    fn keys(&self, words: &[&[u8]]) -> Vec<Vec<u8>> {
        OwnedStr::with(words, |command| {
            self.ctx.keys(command).iter().map(|key| key.bytes().to_vec()).collect()
        })
    }

    fn ask_for_barrier(&mut self) -> Option<u64> {
        self.state.follower_reads.ask_for_barrier()
    }

    fn last_barrier(&self) -> u64 {
        self.state.follower_reads.reached()
    }

    fn blocks(&self, words: &[&[u8]]) -> bool {
        self.state.table.borrow().blocks(words)
    }

    fn timeout(&self, words: &[&[u8]]) -> Option<Timeout> {
        Timeout::of(&self.state.table.borrow(), words)
    }

    fn subscribers(&self, channel: &[u8], is_sharded: bool) -> i64 {
        registry::receivers_here(self.ctx, self.state, channel, is_sharded) as i64
    }

    fn publish_here(&mut self, words: &[&[u8]]) -> Option<i64> {
        OwnedStr::with(words, |command| publish(self.ctx, command))?.to_reply().number()
    }

    fn forwarded_session(&self) -> ForwardedSession {
        let resp3 = self.ctx.speaks_resp3();
        let user = users::name_of(self.ctx.client_id())
            .map_or(Vec::new(), |name| self.state.births.borrow().name_for_leader(name.bytes()));
        let leaves_untouched = self.state.clients.get(self.ctx.client_id()).leaves_untouched;
        ForwardedSession { user, database: self.ctx.selected_database(), resp3, leaves_untouched }
    }

    fn authorize(&self) -> Result<Option<User>, String> {
        let Server { ctx, command, .. } = *self;
        gateway_logins::refusal(self.state, ctx.client_id(), || command.to_vec()).map_or(Ok(()), Err)?;
        description::refusal_of_partial(ctx, self.state, command).map_or(Ok(()), Err)?;
        let user = users::name_of(ctx.client_id()).and_then(User::named);
        user.as_ref()
            .map_or_else(|| acl::refusal(ctx, command), |user| acl::refusal_for(user, ctx, command))
            .map_or(Ok(user), |refusal| Err(refusal_of_server(ctx, command).unwrap_or(refusal)))
    }

    fn block(&mut self) -> Option<Blocked> {
        Blocked::new(self.ctx)
    }
}
