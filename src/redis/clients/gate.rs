//! The main thread's side of the gate: reports commands, ends batches, and closes clients. `output/` has the sockets.

use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, Ctx};
use crate::redis::sys::internals::marks;
use crate::redis::sys::output::{self, Client, stream_offset, with_client, with_gate};
use redisraft_frontend::gate::{self, Admits, Failed, Hears, Message, Shows};
use redisraft_model::bridge::{Bridge, Epoch};
use redisraft_model::status::GateStats;
use redisraft_model::time::clock;
use std::cell::Cell;

pub struct Gate {
    /// A copy of the shared gate's state, which every command asks for.
    admits: Cell<Admits>,
    has_slept: Cell<bool>,
    /// The server is a version that the module was checked against. On a newer one no proof about keys or messages is
    /// relied on.
    pub is_checked: bool,
}

impl Gate {
    pub fn new(is_checked: bool) -> Gate {
        Gate { admits: Cell::new(Admits::Nothing), has_slept: Cell::new(false), is_checked }
    }

    fn change<T>(&self, change: impl FnOnce(&mut gate::Gate) -> T) -> T {
        with_gate(|gate| {
            let result = change(gate);
            self.admits.set(gate.admits());
            result
        })
    }

    pub fn admits(&self) -> Admits {
        self.admits.get()
    }

    /// Whether commands may be executed.
    pub fn is_open(&self) -> bool {
        self.admits().is_open()
    }

    /// Whether the gate is open or sealed.
    pub fn leads(&self) -> bool {
        self.admits().leads()
    }

    /// The epoch in which effects may be added to the stream. Returns 0 if the gate is closed or sealed.
    pub fn epoch(&self) -> Epoch {
        with_gate(|gate| gate.epoch())
    }

    /// Opens the gate, and returns the end of the stream. `offset` is that end as `INFO` has it. The last step of the
    /// self-test comes first, because only a master has a stream.
    pub fn open(&self, epoch: Epoch, offset: u64) -> Result<u64, String> {
        let (mark, before) = (gate::Mark { epoch, sequence: 0, forked: None }, stream_offset());
        marks::write_first(mark);
        let (after, length) = (stream_offset(), mark.length());
        if (before, after) != (offset, offset + length) {
            return Err(format!(
                "the self-test has failed at step 'mark': {length} bytes were added to the stream at offset {offset}, \
                 but the module reads {before} and then {after}; use a server that docs/compatibility.md lists"
            ));
        }
        self.change(|gate| gate.open(epoch, after));
        Ok(after)
    }

    /// Seals the gate. Returns `false` if it is closed, or if the open batch is not empty.
    pub fn try_seal(&self) -> bool {
        self.change(|gate| gate.try_seal(stream_offset()))
    }

    /// Lifts the seal. Returns whether the gate was sealed.
    pub fn unseal(&self) -> bool {
        self.change(gate::Gate::unseal)
    }

    pub fn set_outage(&self, epoch: Epoch, refuses_writes: bool) {
        self.change(|gate| gate.set_outage(epoch, refuses_writes));
    }

    /// Reports a command before it runs, with the hashes of the keys that it shows. Returns `false` if it must not run.
    pub fn hold(&self, client: Client, shows: Shows, keys: &[u64]) -> bool {
        let Some(known) = output::at_gate(client) else { return false };
        with_gate(|gate| {
            gate.command_ended(stream_offset);
            gate.hold(known, self.trusted(shows), keys, || client.has_replies())
        })
    }

    /// As [`Gate::hold`], for the caller of a wrapped command. Another module's call has no connection to hold.
    pub fn hold_caller(&self, ctx: &Ctx, shows: Shows, keys: &[u64]) {
        let id = ctx.client_id();
        with_client(id, |gate, client| {
            gate.hold(client, self.trusted(shows), keys, || output::has_replies(id))
        });
    }

    /// Keeps the caller's output for the self-test. The filter has reported its command, except on Redis 7.0.
    pub fn detain_caller(&self, ctx: &Ctx) {
        if !api::is_since_7_2() {
            self.hold_caller(ctx, Shows::Nothing, &[]);
        }
        with_client(ctx.client_id(), gate::Gate::detain);
    }

    fn trusted(&self, shows: Shows) -> Shows {
        if shows == Shows::Keys && !self.is_checked { Shows::Anything } else { shows }
    }

    /// Reports that the server may push this to the client from now on.
    pub fn listen(&self, client: u64, hears: Hears) {
        with_client(client, |gate, client| {
            gate.listen(client, if self.is_checked { hears } else { Hears::Anything })
        });
    }

    /// Whether a reply to an earlier command of the client waits, or may have to.
    pub fn holds(&self, client: u64) -> bool {
        with_client(client, |gate, client| gate.holds(client.socket)).unwrap_or(false)
    }

    /// Whether this turn's batch is already closed, so that further commands belong to the next one.
    pub fn has_slept(&self) -> bool {
        self.has_slept.get()
    }

    /// Returns whether commands of this turn have run already.
    pub fn after_sleep(&self) -> bool {
        self.has_slept.set(false);
        with_gate(|gate| {
            let has_begun = gate.is_executing();
            gate.begin_turn();
            gate.renew_proofs(output::has_replies);
            has_begun
        })
    }

    /// Closes the batch of this turn. Called before the server writes to its clients. `forked`: see [`gate::Mark`].
    /// `log_receipts` runs between the effects and the mark. Returns the time at which the batch was closed.
    pub fn before_sleep(
        &self,
        ctx: &Ctx,
        bridge: &Bridge,
        forked: Option<u64>,
        log_receipts: impl FnOnce(),
    ) -> u64 {
        self.has_slept.set(true);
        if self.leads() {
            marks::flush_effects();
            log_receipts();
        }
        let (now_us, offset) = (clock::now_us(), stream_offset());
        let is_confirmed = || bridge.is_confirmed(module_settings::current().quorum_reads, clock::now_us);
        if let Some(mark) = with_gate(|gate| gate.end_turn(now_us, offset, forked, is_confirmed)) {
            marks::write(ctx, mark);
            assert!(stream_offset() > offset, "B3: the gate sees the stream move");
            with_gate(|gate| gate.marked(stream_offset()));
        }
        output::outlet().send_all();
        output::follow_gate();
        now_us
    }

    /// Closes the gate and disconnects the clients whose replies cannot be released. The `delayed` clients are blocked
    /// with a reply that the server has yet to write.
    pub fn fail(&self, ctx: &Ctx, delayed: &[u64]) {
        with_gate(|gate| gate.update(clock::now_us()));
        output::outlet().send_all();
        marks::flush_effects();
        let ask = |id| (output::has_replies(id) || delayed.contains(&id), api::is_blocked(id));
        let Failed { clients, mark } = self.change(|gate| gate.fail(clock::now_us(), stream_offset(), ask));
        output::outlet().send_all();
        output::disconnect(clients, "this node no longer leads, and the outcome of its command is unknown");
        if let Some(mark) = mark {
            marks::write(ctx, mark);
        }
    }

    pub fn stats(&self) -> GateStats {
        with_gate(|gate| gate.stats())
    }
}

/// Reports a message that holds no data, before it is published.
pub fn vouch_for(message: Message) {
    with_gate(|gate| gate.vouch_for(message, stream_offset()));
}
