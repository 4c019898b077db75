//! Forwarding: the leader's server executes commands that clients have sent to another node. `PUBLISH` and `SPUBLISH`
//! are always forwarded, data commands with `raft.follower-proxy yes`.
//!
//! | file or folder | job |
//! |---|---|
//! | `sender/` | the node that forwards |
//! | `leader/` | the node that executes |
//! | `local_transactions.rs` | the transactions of a leader's own clients, which pass to the sender at a hand-over |
//! | `host.rs`, `command.rs`, `output_copies.rs`, `script_reads.rs` | types that both sides use |
//!
//! The filter asks [`Forwarding::continues_burst`] and [`Forwarding::claim`]. `RAFT <command>` asks
//! [`Forwarding::accept_in_burst`] and [`Forwarding::run`] first, and [`Forwarding::redirect`] before it answers `-MOVED`.
//! A [`Host`] carries the decisions out, on the real or the simulated server.
//!
//! Invariants:
//!
//! * P1: A command is executed at most once. It is sent again, or refused, only if no leader has executed it, or if the log
//!   shows that it has had no effect and will have none. If that stays unknown, its client is disconnected.
//! * P2: The data commands of a client are executed in the order in which it has sent them, and each gets its own reply.
//! * P3: `EXEC` runs on a connection that has all of its transaction, and fails if a watched key has changed at any leader.
//! * P4: A command runs as the user, in the database and with the protocol that its client had when the command
//!   arrived.
//! * P5: A node that shuts down sends no command whose reply it will not pass on.
//! * P6: A client that tracks keys is told of each change that a reply does not show, and after that reply.
//! * P7: A connection to the leader carries commands of another client only without a transaction or a watched key.
//! * P8: A script that a client of this node has loaded or run is in the cache of whichever server executes its commands.
//! * P10: A tagged batch is executed only in the term that it names, and within one leadership.
//! * P14: After a failure or a change of leader, no command is sent for a client that has closed its connection. A lost
//!   connection to a leader that stays is a failure only after [`BRIEF_LOSS`].
//! * P26: An endorsement is taken after all commands of its batch have arrived, and covers no later command.
//!
//! P9 and P19 are in `leader/receipts.rs`, P11 in `model/records/receipts.rs`, P12 and P13 in `node/timeline/`, and P15 in
//! `model/links/tag.rs`. P23 is in `net/forwarding/framing.rs`, and P24 in `leader/delimiters.rs`.
//! P16 is in `sender/poison.rs`, P17 and P18 in `sender/flow.rs`, and P20 to P22 in `sender/sharing.rs`.
//! P25 is in `sender/selections.rs`.

mod command;
mod host;
mod leader;
mod local_transactions;
mod output_copies;
mod script_reads;
mod sender;
#[cfg(test)]
mod tests;

pub use command::{Route, Word, is_wrapped, stream_ids};
pub use host::{Call, Description, Disconnect, Effect, Fact, Handles, Host};
pub use leader::{Arrival, Nodes, Service};
pub use local_transactions::LocalTransactions;
pub use output_copies::OutputCopies;
pub use sender::replay::SINCE;
pub use sender::script_cache::{Hash, Use, hash_of};
pub use sender::{BRIEF_LOSS, Counts, Sender};

use crate::command_table::{Class, Known};
use crate::gate::Admits;
use crate::scripts;
use command::is_for_scripts;
use host::{is_on, why_transaction_ends};
use leader::Admission;
use redisraft_model::status::State;
use redisraft_storage::limits::Secret;
use std::cell::{RefCell, RefMut};

/// A record `closed` with this number in the batch's name closes nothing, and announces a planned hand-over. The real
/// number of a batch is higher, because a sender counts its batches from 1.
const HAND_OVER: u64 = 0;

pub struct Forwarding<H: Handles> {
    sender: RefCell<Sender<H>>,
    pub nodes: Nodes,
    pub local: LocalTransactions,
}

impl<H: Handles> Default for Forwarding<H> {
    fn default() -> Self {
        Forwarding {
            sender: RefCell::default(),
            nodes: Nodes::default(),
            local: LocalTransactions::default(),
        }
    }
}

impl<H: Handles> Forwarding<H> {
    pub fn sender(&self) -> RefMut<'_, Sender<H>> {
        self.sender.borrow_mut()
    }

    /// Asks the sender about a command that the filter sees. If the sender itself has issued that command, the sender
    /// is borrowed. The command is then not forwarded, and the default answer is returned.
    #[inline]
    fn ask_sender<T: Default>(&self, ask: impl FnOnce(&mut Sender<H>) -> T) -> T {
        self.sender.try_borrow_mut().map_or_else(|_| T::default(), |mut sender| ask(&mut sender))
    }

    /// To be called by the filter for each command. Returns whether the command continues a burst, and so only needs to
    /// be wrapped in `RAFT`.
    #[inline]
    pub fn continues_burst(&self, known: &Known, client: impl FnOnce() -> Option<u64>) -> bool {
        self.ask_sender(|sender| sender.continues_burst(known, client))
    }

    /// Takes the command of the calling client if it continues a burst. Any other command must take the slow path.
    #[inline]
    pub fn accept_in_burst<'w>(
        &self,
        client: impl FnOnce() -> u64,
        words: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
        may_run: impl FnOnce(&H::User) -> bool,
    ) -> bool {
        self.ask_sender(|sender| sender.accept_in_burst(client, words, may_run))
    }

    /// Returns zeros while the sender is borrowed, because `INFO` may be called at any time, as by a crash report.
    pub fn counts(&self) -> Counts {
        self.ask_sender(|sender| sender.counts())
    }

    /// Whether the leader queues the client's commands.
    pub fn is_queuing(&self, client: u64) -> bool {
        self.ask_sender(|sender| sender.is_queuing(client))
    }

    /// Whether a change of the client's subscriptions must wait for its forwarded commands. A subscriber with RESP2
    /// cannot wait, because its server refuses all other names.
    pub fn delays_subscriptions(&self, client: u64, is_subscribed: bool) -> bool {
        self.ask_sender(|sender| sender.delays_subscriptions(client, is_subscribed))
    }

    /// Whether the client has a forwarded command that may wait for a key.
    pub fn may_wait_for_key(&self, client: u64) -> bool {
        self.ask_sender(|sender| sender.may_wait_for_key(client))
    }

    /// The clients that wait for a forwarded command, although the server has not blocked them.
    pub fn unblocked_waiters(&self) -> Vec<u64> {
        self.ask_sender(|sender| sender.unblocked_waiters())
    }

    /// Whether this node's server is known to have the script. That counts as a use of the script.
    pub fn has_loaded(&self, hash: &Hash) -> bool {
        self.ask_sender(|sender| sender.scripts().name(hash).is_some() && sender.scripts().is_loaded(hash))
    }

    /// The client has disconnected.
    pub fn forget(&self, host: &mut impl Host<H>, client: u64) {
        self.nodes.forget(host, client);
        self.local.forget(client);
        self.sender().forget(host, client);
    }

    /// Accepts only these secrets from now on. A connection that has proven another secret is closed if it is inside
    /// `MULTI`, because the server would queue the redirection (P3).
    pub fn accept_only(&self, host: &mut impl Host<H>, secrets: &[Secret]) {
        for client in self.nodes.outdate(secrets) {
            if host.is(Fact::IsQueuing(client)) {
                host.carry_out(Effect::CutOff(client));
            }
        }
    }

    /// The word that the filter must put before this command, if forwarding needs one.
    #[inline(always)]
    pub fn claim<'w>(
        &self,
        host: &mut impl Host<H>,
        client: impl Fn() -> Option<u64>,
        name: &[u8],
        word: impl Fn(usize) -> Option<&'w [u8]>,
        class: Class,
    ) -> Option<Word> {
        // The fast path for reads and writes of the leader's own clients.
        let is_unconcerned = matches!(class, Class::Read | Class::Write)
            && !self.ask_sender(|sender| sender.has_clients())
            && !client().is_some_and(|id| self.nodes.has(id));
        if is_unconcerned {
            return None;
        }
        self.examine(host, client, name, word, class)
    }

    fn examine<'w>(
        &self,
        host: &mut impl Host<H>,
        client: impl Fn() -> Option<u64>,
        name: &[u8],
        word: impl Fn(usize) -> Option<&'w [u8]>,
        class: Class,
    ) -> Option<Word> {
        let is_for_scripts = is_for_scripts(name, || word(1), class);
        if let Some(word) = self.nodes.claim(host, &client, name, &word, class) {
            return Some(word);
        }
        if self.ask_sender(|sender| sender.claims(host, &client, name, class, is_for_scripts)) {
            return Some(Word::Raft);
        }
        let is_wanted = match class {
            // A removed node claims the message too, in order to redirect it.
            Class::Publish => {
                !host.admits().is_open() && (host.is(Fact::IsMember) || host.is(Fact::IsRemoved))
            }
            // Redis 7.0 would filter the command again after the hand-over, and the transaction would count as begun on
            // this server.
            Class::Transaction => host.admits() == Admits::NothingNow && is_on(host),
            // Only a client that the module has blocked can be taken along to the next leader.
            Class::Blocking { .. } if host.is(Fact::ShowsSenders) => {
                client().is_some_and(|id| self.nodes.has(id) || is_on(host))
            }
            _ => is_for_scripts && !host.admits().is_open() && is_on(host),
        };
        (is_wanted && !client().is_some_and(|id| host.is(Fact::IsQueuing(id)))).then_some(Word::Raft)
    }

    /// To be called for a command that arrives during a slow script, if the filter cannot claim it.
    pub fn came_while_busy(&self, host: &mut impl Host<H>, client: u64, name: &[u8], class: Class) {
        self.local.forget(client);
        self.nodes.came_while_busy(host, client, name, class);
        self.sender().came_while_busy(host, client);
    }

    /// Decides on a wrapped command. Returns `None` if forwarding has nothing to do with it. `is_read_here`: it is a read,
    /// and its client accepts follower reads.
    pub fn run(
        &self,
        host: &mut impl Host<H>,
        call: Call,
        is_read_here: impl FnOnce() -> bool,
    ) -> Option<Route> {
        let Call { client, known: &Known { class, .. }, is_fresh, .. } = call;
        let (name, admits) = (call.name(), host.admits());
        match self.nodes.admission(client, class, admits) {
            Admission::Runs => {}
            Admission::OnlyPublishes => {
                return Some(Route::Refused("NOPERM this connection may only publish".into()));
            }
            Admission::Redirected => return Some(self.send_back(host, call)),
        }
        let is_for_scripts = is_for_scripts(name, || (call.word)(1), class);
        if self.ask_sender(|sender| sender.claims(host, || Some(client), name, class, is_for_scripts))
            && host.is(Fact::CanWait)
            && !self.sender().leaves(host, client, class)
        {
            return Some(self.sender().accept(host, call));
        }
        if admits.is_open() {
            // A script that has waited would run inside the module, and the keys that it reads would not be tracked.
            if !is_fresh && scripts::is_writing(name) && host.is(Fact::Tracks(client)) {
                return Some(Route::SendHere);
            }
            return is_for_scripts.then_some(Route::Execute);
        }
        if class == Class::Publish && !host.is(Fact::IsConnected(client)) {
            // Another module publishes, on each node for itself.
            return Some(Route::PublishHere);
        }
        let is_wanted = class == Class::Publish || (class.is_data() || is_for_scripts) && is_on(host);
        if !is_wanted || is_fresh && is_read_here() && self.has_script_here(host, call) {
            return None;
        }
        if is_fresh {
            host.carry_out(Effect::LearnSender(client));
        }
        if is_possible(host, client) {
            return Some(self.sender().accept(host, call));
        }
        if class == Class::Transaction && host.is(Fact::AwaitsDataset) {
            // Disconnect the client. Otherwise its next commands could be forwarded, and would run outside of a
            // transaction.
            host.carry_out(Effect::Explain(client, Disconnect::Loading));
            host.carry_out(Effect::CutOff(client));
            return Some(Route::Taken);
        }
        is_for_scripts.then_some(Route::SendHere)
    }

    /// Takes the place of a `-MOVED` for a forwarding node, for a blocking command that can continue to wait at the
    /// leader, and for a read that this node was to answer itself and cannot yet.
    pub fn redirect(&self, host: &mut impl Host<H>, call: Call) -> Option<Route> {
        if self.nodes.has(call.client) {
            return Some(self.send_back(host, call));
        }
        let is_read = call.known.class == Class::Read && !host.admits().leads();
        let goes_on = (is_read || matches!(call.known.class, Class::Blocking { .. }))
            && !host.is(Fact::IsQueuing(call.client))
            && is_on(host)
            && is_possible(host, call.client);
        goes_on.then(|| self.sender().accept(host, Call { is_fresh: false, ..call }))
    }

    /// Puts the script that a read names into this server's cache. Returns `false` if only the leader can have it.
    fn has_script_here(&self, host: &mut impl Host<H>, call: Call) -> bool {
        if !scripts::is_read_only(call.name()) {
            return true;
        }
        let words = call.words();
        let Some(Use::Names([hash])) = Use::of(&words) else { return true };
        let Some(script) = self.sender().scripts().name(hash) else { return false };
        let Some(body) = script.body() else { return false };
        if !self.sender().scripts().note_loaded(&script.hash) {
            host.carry_out(Effect::LoadScript(body));
        }
        true
    }

    /// This node's server begins to execute the commands of its clients itself.
    pub fn begin_leading(&self, host: &mut impl Host<H>) {
        self.nodes.begin_leading(host);
        let (must_flush, scripts) = self.sender().begin_leading();
        if must_flush {
            host.carry_out(Effect::FlushScripts);
        }
        scripts.iter().for_each(|body| host.carry_out(Effect::LoadScript(body)));
    }

    /// For [`LocalTransactions::note`]: the last committed entry, if this server executes the client's command and this node
    /// may have to forward its transaction later.
    pub fn local_position(&self, host: &impl Host<H>, client: u64) -> Option<u64> {
        (is_on(host) && host.admits().is_open() && !self.nodes.has(client))
            .then(|| host.receipts().committed())
    }

    /// This node's server executes no further commands. The transactions of its clients go on as forwarded ones.
    pub fn adopt_transactions(&self, host: &mut impl Host<H>) {
        for (client, local) in self.local.take() {
            let Some(found) = host.describe(client).filter(|_| is_on(host)) else { continue };
            let is_queuing = found.queued.is_some();
            // The server would run a postponed command outside of the transaction. Nothing would track the keys of queued reads.
            let is_stuck = is_queuing && (host.is(Fact::IsBlocked(client)) || host.is(Fact::Tracks(client)));
            let is_unsound = host.is(Fact::IsSuspected(client)) || host.is(Fact::HasLostTransaction(client));
            let replay = local.into_replay(found).filter(|_| !is_stuck && !is_unsound);
            if replay.is_some_and(|replay| self.sender().adopt(host, client, replay)) {
                host.carry_out(Effect::DiscardTransaction(client));
            } else if is_queuing {
                host.carry_out(Effect::Explain(client, why_transaction_ends(host, client)));
            }
        }
    }

    fn send_back(&self, host: &impl Host<H>, call: Call) -> Route {
        Route::Refused(self.nodes.redirect(call.client, &call.words(), host.status().leader_addr.as_deref()))
    }
}

/// Whether the calling client can be answered later.
fn is_possible<H: Handles>(host: &impl Host<H>, client: u64) -> bool {
    matches!(host.status().state, State::Loading | State::Up)
        && host.is(Fact::CanWait)
        && host.is(Fact::IsConnected(client))
        && host.is(Fact::KnowsSenders)
        && !host.is(Fact::AwaitsDataset)
}
