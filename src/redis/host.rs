//! Performs the steps of a role change on the real server. `frontend/roles.rs` decides when.

use crate::redis::admin::restoring;
use crate::redis::clients::{
    blocking, forwarding, idle, late_subscriptions, send_away, slots, transactions, wind_down,
};
use crate::redis::config::{module_settings, server_settings};
use crate::redis::dataset::{implicit_deletions, rollback};
use crate::redis::introspection::topology;
use crate::redis::main_thread::MainThread;
use crate::redis::sys::api::{self, Ctx, blocked, client_list, info, timers};
use crate::redis::sys::process::signals;
use redisraft_frontend::gate::Hears;
use redisraft_frontend::roles;
use redisraft_model::bridge::{Epoch, ToNode};
use redisraft_model::time::clock;

const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// Access to the server during the callback that received `ctx`.
pub struct Host<'a> {
    pub ctx: &'a Ctx,
    pub state: &'static MainThread,
}

impl roles::Host for Host<'_> {
    fn now_us(&self) -> u64 {
        clock::now_us()
    }

    fn tell_raft(&mut self, message: ToNode) {
        self.state.serving.bridge.tell_raft(message);
    }

    fn turn_again(&mut self) {
        timers::turn_again();
    }

    fn pause_clients(&mut self, time_ms: u64) {
        // Postponed commands must not run behind a sealed gate, so only `resume_clients` may end their pause.
        let time_ms = time_ms + if self.state.serving.pause.has_commands() { YEAR_MS } else { 0 };
        self.ctx.call(&["CLIENT", "PAUSE", &time_ms.to_string(), "ALL"]).expect("R3: clients can be paused");
    }

    fn resume_clients(&mut self) {
        if !self.state.serving.gate.is_open() {
            self.state.serving.pause.refuse_all(self.state.serving);
        }
        if let Err(error) = self.ctx.call(&["CLIENT", "UNPAUSE"]) {
            log::error!("cannot resume clients: {error}");
        }
    }

    fn wake_waiters(&mut self) {
        self.state.serving.waiters.wake_all();
    }

    fn are_waking(&self) -> bool {
        blocked::are_waking() || self.state.serving.pause.are_resuming()
    }

    fn end_waits(&mut self) -> bool {
        let state = self.state;
        state.serving.waiters.wake_all();
        state.serving.readers.end_waits();
        state.serving.follower_reads.wake_all(state.serving);
        state.serving.reports.end_waits();
        late_subscriptions::end_waits(state.serving);
        state.serving.forwarding.sender().end_waits(&mut forwarding::host(state.serving));
        idle::spare_waiting(state.serving);
        state.serving.foreign.end_waits(self.ctx, state.serving) || blocked::are_waking()
    }

    fn administrators_wait(&self) -> bool {
        self.state.admin.pending_requests.are_waiting()
    }

    fn give_up_administrators(&mut self) {
        self.state.admin.pending_requests.give_up();
    }

    fn others_work(&mut self, attempt: u64) -> bool {
        let Host { ctx, state } = *self;
        wind_down::delays_hand_over(ctx, state.serving)
            || !state.serving.foreign.are_done(attempt)
            || state.serving.transactions.delay_hand_over(ctx, &state.serving.clients, attempt)
    }

    fn would_strand_commands(&self) -> bool {
        self.state.serving.pause.has_commands() && api::is_paused() && module_settings::current().forwards()
    }

    fn newest_client(&mut self) -> u64 {
        client_list::newest(self.ctx)
    }

    fn is_loading(&self) -> bool {
        self.ctx.is_loading()
    }

    fn is_captured(&mut self) -> bool {
        !client_list::of_type(self.ctx, "replica").is_empty()
    }

    fn stream_end(&mut self) -> Result<u64, String> {
        info::replication_position(self.ctx).map(|(_, offset)| offset)
    }

    fn follow(&mut self, port: u16, joins: bool) -> Result<(), String> {
        if joins {
            server_settings::take_over(self.ctx);
        }
        server_settings::size_backlog(self.ctx, false);
        rollback::examine(self.ctx, self.state.serving);
        self.ctx.call(&["REPLICAOF", "127.0.0.1", &port.to_string()])?;
        self.state.serving.follower_reads.follows();
        topology::prepare_hello(self.ctx, self.state.serving);
        Ok(())
    }

    fn lead(&mut self, epoch: Epoch) -> Result<(String, u64), String> {
        let Host { ctx, state } = *self;
        slots::read_again(state.serving);
        ctx.call(&["REPLICAOF", "NO", "ONE"])?;
        let (replid, offset) = info::replication_position(ctx)?;
        server_settings::size_backlog(ctx, true);
        state.serving.follower_reads.stops_following(state.serving);
        state.serving.forwarding.begin_leading(&mut forwarding::host(state.serving));
        // The effects of all later commands follow `offset` in the stream.
        restoring::begin_leading(ctx, state.admin);
        state.serving.quirks.has_field_expiry.set(info::has_field_expiry(ctx));
        implicit_deletions::watch(state.serving);
        transactions::close_refused(&state.serving.clients);
        if state.serving.has_unknown_listeners.take() {
            let listeners =
                client_list::all(ctx).into_iter().filter(|client| client.flags.contains(['P', 't', 'O']));
            listeners.for_each(|client| state.serving.gate.listen(client.id, Hears::Anything));
        }
        let offset = state.serving.gate.open(epoch, offset)?;
        slots::hiding::begin_leading(ctx, state.serving);
        state.admin.reload.end();
        signals::set_leading(true);
        Ok((replid, offset))
    }

    fn stop_leading(&mut self) {
        let Host { ctx, state } = *self;
        signals::set_leading(false);
        state.serving.blocking.before_step_down(state.serving);
        state.serving.gate.fail(ctx, &state.serving.foreign.find_delayed(ctx, state.serving));
        state.serving.forwarding.adopt_transactions(&mut forwarding::host(state.serving));
        send_away::step_down(ctx, state.serving);
        // The queued commands of a transaction could now only fail inside the reply to `EXEC`.
        send_away::close_clients(ctx, &['x'], 0, "this node no longer leads, and its transaction is open");
        state.serving.transactions.end_leading(ctx, &state.serving.clients);
        state.serving.pause.refuse_all(state.serving);
        wind_down::end(state.serving);
        state.serving.blocking.redirect_all();
        blocking::refuse_native(&state.serving.clients, &state.serving.bridge);
        state.serving.foreign.end_waits(ctx, state.serving);
    }

    fn leave_cluster(&mut self) {
        let Host { ctx, state } = *self;
        state.digester.forget();
        state.serving.readers.end_waits();
        state.admin.reload.end();
        state.serving.follower_reads.stops_following(state.serving);
        if let Err(error) = ctx.call(&["REPLICAOF", "NO", "ONE"]) {
            log::error!("cannot stop being a replica of the raft log: {error}");
        }
        state.admin.saver.abandon();
        api::reset_dataset();
        slots::read_again(state.serving);
        if let Err(error) = ctx.call(&["FUNCTION", "FLUSH"]) {
            log::error!("cannot drop the functions: {error}");
        }
    }

    fn drop_dataset(&mut self, is_long: bool) {
        let Host { ctx, state } = *self;
        if is_long {
            state.admin.shutdown.hurry(ctx, state.admin);
        }
        state.serving.foreign.restart_reads(state.serving);
        state.admin.saver.abandon();
        api::reset_dataset();
        state.filter.feed_errors.reset();
    }

    fn election_timeout_ms(&self) -> u64 {
        module_settings::current().election_timeout_ms
    }

    fn leads(&self) -> bool {
        self.state.serving.gate.leads()
    }

    fn seal(&mut self) -> bool {
        let serving = self.state.serving;
        let is_sealed = serving.gate.try_seal();
        if is_sealed {
            serving.forwarding.adopt_transactions(&mut forwarding::host(serving));
        }
        is_sealed
    }

    fn unseal(&mut self) -> bool {
        wind_down::end(self.state.serving);
        self.state.serving.gate.unseal()
    }
}
