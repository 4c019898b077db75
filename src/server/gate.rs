//! The gate holds each reply back until the state that it reveals is committed.
//!
//! ```text
//!   one turn of the event loop
//!   | a: SET | b: GET | a: INCR | .. | end of turn    |            | released: 41 |
//!     hold a   hold b                  batch 41 = {a, b}           a, b are free
//! ```
//!
//! A *batch* is the commands that the main thread executes in one turn of its event loop. A batch that may have written
//! ends with a mark, `RAFT.MARK <epoch> <sequence>`, in the replication stream. A read-only batch is sent to the raft
//! thread as a read barrier. Batches are released in order.
//!
//! The server does not write to a *silent* client, and neither writes to nor reads from a *protected* one. The gate
//! does no I/O: it returns the clients to silence, protect or free, and the mark to write. The server writes to its
//! clients only at the end of a turn, unless a command yields to the event loop. So clients are silenced at the end of
//! the turn, or protected before such a command. A client that is answered at once needs neither.
//!
//! Invariants:
//!
//! * G1: A held client is silent or protected from before the server could write to it until its last batch is
//!   released.
//! * G2: No client is held while the gate is closed.
//! * G3: The batch after an unmarked effect, such as an active expiry, counts as writing.
//! * G4: No command is executed while the gate is sealed for a hand-over.
//! * G5: A read-only batch is answered without the raft thread only if all earlier batches are released, and the leader
//!   has a lease or the operator allows stale reads (`raft.quorum-reads no`).
//!
//! During an *outage* no majority can write, so batches stay held. A client that has only read can leave earlier: the
//! gate reports its keys to the raft thread, which releases it if it cannot have seen uncommitted data. See
//! `node/server/outage.rs`.

use crate::node::bridge::{Epoch, ToNode, FINAL_SEQUENCE};
use crate::node::report::Times;
use crate::node::server::outage::{HeldRead, Stage};
use crate::node::status::GateStats;
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

struct Batch {
    sequence: u64,
    clients: Vec<u64>,
    closed_us: u64,
    wrote: bool,
    /// Some of `clients` may be silent but not yet protected.
    may_be_silent: bool,
}

/// A client that has been silent for this long is protected.
pub const MAX_SILENT_US: u64 = 20_000;

/// The uncommitted data that a held client may have seen.
#[derive(Debug, PartialEq, Eq)]
enum Seen {
    Anything,
    /// Only changes to the keys with these hashes.
    Keys(Vec<u64>),
}

/// The restriction on the server's I/O for a held client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Shield {
    /// No restriction yet: the turn in which the client's command arrived has not ended.
    None,
    /// The server does not write to the client. It keeps reading, which is cheaper than stopping and restarting.
    Silent,
    /// The server neither writes to nor reads from the client.
    Protected,
}

struct Held {
    shield: Shield,
    /// The last batch that the client is in, or 0 if it is in none.
    batch: u64,
    /// Distinguishes this hold from later holds of the same client.
    number: u64,
    seen: Seen,
}

/// Whether a command can have changed the dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The command only reads. Its keys must be passed to [`Gate::has_read`] if [`Gate::asks_what_was_read`].
    Reads,
    Anything,
}

/// The caller's duties after [`Gate::hold`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Hold {
    /// The client was not held before.
    pub begins: bool,
    /// The client must be protected now.
    pub protect: bool,
    /// This turn's batch is already closed. The command belongs to the next turn, which the caller must trigger.
    pub needs_turn: bool,
}

/// `RAFT.MARK <epoch> <sequence> [<forked>]` in the replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub epoch: Epoch,
    /// The batch that ends here, or 0 if none does.
    pub sequence: u64,
    /// The snapshot or digest attempt for which the server has just forked. It shares the batch's mark, because the
    /// server would wrap two marks in a transaction.
    pub forked: Option<u64>,
}

impl Mark {
    /// The arguments of `RAFT.MARK`.
    pub fn words(self) -> Vec<String> {
        let numbers = [Some(self.epoch), Some(self.sequence), self.forked];
        numbers.into_iter().flatten().map(|number| number.to_string()).collect()
    }
}

/// The caller's duties after [`Gate::end_turn`].
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Closed {
    /// The raft thread has to confirm that this node still leads before this batch may be released.
    pub barrier: Option<u64>,
    pub mark: Option<Mark>,
    /// Clients to silence.
    pub silence: Vec<u64>,
    /// Clients to protect.
    pub protect: Vec<u64>,
    /// Silent or protected clients that are no longer held.
    pub free: Vec<u64>,
}

/// The caller's duties after [`Gate::fail`], in this order.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Failed {
    /// Clients to disconnect without flushing their output buffers, which may hold replies to commands whose outcome is
    /// unknown.
    pub clients: Vec<u64>,
    /// The last mark of this leadership. `None` if the gate was sealed: the raft thread then knows where the stream
    /// ends, and nothing may be replicated because clients are paused.
    pub mark: Option<Mark>,
}

pub struct Gate {
    /// The current leadership, or 0 while the gate is closed.
    epoch: Epoch,
    /// Executed commands are still answered, but no new ones are executed.
    sealed: bool,
    /// The last batch that was closed.
    sequence: u64,
    /// Clients of the batch that is open.
    current: Vec<u64>,
    /// The client that was held last, so that a pipeline is registered only once.
    last: u64,
    /// The client `last` is recorded as `Seen::Anything`.
    last_saw_anything: bool,
    batches: VecDeque<Batch>,
    /// Number of `batches` that may have written.
    writing_batches: usize,
    held: FxHashMap<u64, Held>,
    /// The counter behind `Held::number`.
    holds: u64,
    outage: Stage,
    /// The reads of closed batches have not been reported to the raft thread yet.
    untold: bool,
    /// The dataset may have changed since the last batch was closed.
    wrote: bool,
    /// `end_turn` has run, and the next turn has not begun.
    slept: bool,
    released_batches: u64,
    failed_clients: u64,
    immediate_batches: u64,
    held_us: Times,
}

impl Default for Gate {
    fn default() -> Self {
        Gate {
            epoch: 0,
            sealed: false,
            sequence: 0,
            current: Vec::new(),
            last: 0,
            last_saw_anything: false,
            batches: VecDeque::new(),
            writing_batches: 0,
            held: FxHashMap::default(),
            holds: 0,
            outage: Stage::None,
            untold: false,
            wrote: false,
            slept: false,
            released_batches: 0,
            failed_clients: 0,
            immediate_batches: 0,
            held_us: Times::default(),
        }
    }
}

impl Gate {
    /// Whether commands may be executed.
    pub fn is_open(&self) -> bool {
        self.leads() && !self.sealed
    }

    /// Whether the gate is open or sealed.
    pub fn leads(&self) -> bool {
        self.epoch != 0
    }

    /// The epoch of the current leadership, even while the gate is sealed. Returns 0 if it is closed.
    pub fn leadership(&self) -> Epoch {
        self.epoch
    }

    /// The epoch in which effects may be added to the stream. Returns 0 if the gate is closed or sealed.
    pub fn epoch(&self) -> Epoch {
        match self.sealed {
            true => 0,
            false => self.epoch,
        }
    }

    /// Seals the gate. Returns `false` if it is closed, or if the open batch has clients: try again after the next
    /// turn.
    pub fn try_seal(&mut self) -> bool {
        let idle = self.leads() && self.current.is_empty();
        self.sealed |= idle;
        idle
    }

    /// Lifts the seal. Returns whether the gate was sealed.
    pub fn unseal(&mut self) -> bool {
        std::mem::take(&mut self.sealed)
    }

    pub fn open(&mut self, epoch: Epoch) {
        assert!(!self.leads() && self.held.is_empty(), "G2: the gate opens once, with nothing held");
        self.epoch = epoch;
        self.sequence = 0;
        self.wrote = false;
        self.outage = Stage::None;
    }

    /// Records that the open batch may have changed the dataset.
    pub fn wrote(&mut self) {
        self.wrote = true;
    }

    pub fn holds_anybody(&self) -> bool {
        !self.held.is_empty()
    }

    pub fn holds(&self, client: u64) -> bool {
        self.held.contains_key(&client)
    }

    /// Holds the client's replies until the open batch is released. To be called before its command runs.
    pub fn hold(&mut self, client: u64, access: Access) -> Hold {
        let reads = access == Access::Reads;
        if self.last == client && (reads || self.last_saw_anything) {
            return Hold::default();
        }
        assert!(self.is_open(), "G2 and G4: nothing is executed while the gate is closed or sealed");
        let batch = self.sequence + 1;
        let before = self.held.remove(&client);
        let (begins, joins) = (before.is_none(), before.as_ref().is_none_or(|held| held.batch != batch));
        let former = before.as_ref().map_or(Shield::None, |held| held.shield);
        // Protect the client if the server could write to it before the next turn ends, or if it keeps sending while
        // held.
        let shield = if self.slept || joins && !begins { Shield::Protected } else { former };
        let seen = match before {
            None if reads => Seen::Keys(Vec::new()),
            Some(Held { batch: of, seen: Seen::Keys(keys), .. }) if reads && of == batch => Seen::Keys(keys),
            // A client's replies leave in order, so a read also waits for its earlier commands.
            _ => Seen::Anything,
        };
        (self.last, self.last_saw_anything) = (client, seen == Seen::Anything);
        self.holds += 1;
        self.held.insert(client, Held { shield, batch, number: self.holds, seen });
        if joins {
            self.current.push(client);
        }
        let needs_turn = joins && self.current.len() == 1 && self.slept;
        Hold { begins, protect: shield > former, needs_turn }
    }

    /// Records that the caller has silenced a held client without waiting for the end of the turn.
    pub fn silenced(&mut self, client: u64) {
        let held = self.held.get_mut(&client).expect("only a held client is silenced");
        held.shield = held.shield.max(Shield::Silent);
    }

    /// Returns the clients of the open batch that the caller must now protect. Call this before a command that may
    /// yield to the event loop, where the server could write to them before the turn ends.
    pub fn protect_all(&mut self) -> Vec<u64> {
        self.raise(Shield::Protected)
    }

    /// Raises the clients of the open batch to at least `shield`, and returns those that changed.
    fn raise(&mut self, shield: Shield) -> Vec<u64> {
        let mut raised = Vec::new();
        for client in &self.current {
            let held = self.held.get_mut(client).expect("whoever is in a batch is held");
            if held.shield < shield {
                held.shield = shield;
                raised.push(*client);
            }
        }
        raised
    }

    /// Records that the client has sent another command. Returns `true` if it was silent and must now be protected.
    pub fn goes_on(&mut self, client: u64) -> bool {
        let held = self.held.get_mut(&client).filter(|held| held.shield == Shield::Silent);
        held.map(|held| held.shield = Shield::Protected).is_some()
    }

    /// Returns the clients to protect because they have been silent for `MAX_SILENT_US`. Such a client may have
    /// disconnected, and the server would then poll its socket in a busy loop.
    fn late(&mut self, now_us: u64) -> Vec<u64> {
        let is_late = |batch: &&mut Batch| now_us >= batch.closed_us + MAX_SILENT_US;
        let first = self.batches.partition_point(|batch| !batch.may_be_silent);
        let mut protect = Vec::new();
        for batch in self.batches.range_mut(first..).take_while(is_late) {
            batch.may_be_silent = false;
            for client in &batch.clients {
                if let Some(held) = self.held.get_mut(client).filter(|held| held.shield == Shield::Silent) {
                    held.shield = Shield::Protected;
                    protect.push(*client);
                }
            }
        }
        protect
    }

    /// Whether [`Gate::has_read`] is needed for the client that was just held, because it may see uncommitted data.
    pub fn asks_what_was_read(&self, client: u64) -> bool {
        let depends = self.wrote || self.writing_batches > 0;
        depends && !(self.last == client && self.last_saw_anything)
    }

    /// Records the hashes of the keys that a held client has read. `None` means that it may have read any key.
    pub fn has_read(&mut self, client: u64, keys: Option<Vec<u64>>) {
        if let Some(Held { seen, .. }) = self.held.get_mut(&client) {
            match (keys, &mut *seen) {
                (Some(keys), Seen::Keys(before)) => before.extend(keys),
                _ => *seen = Seen::Anything,
            }
        }
    }

    /// Whether writes must be refused before execution, because an outage would hold them indefinitely.
    pub fn refuses_writes(&self) -> bool {
        self.outage == Stage::WritesRefused
    }

    pub fn set_outage(&mut self, epoch: Epoch, stage: Stage) {
        if self.epoch == epoch && std::mem::replace(&mut self.outage, stage) == Stage::None {
            self.untold = true;
        }
    }

    /// Whether [`Gate::tell_reads`] has reads to report.
    pub fn has_reads_to_tell(&self) -> bool {
        let has_only_read =
            |client: &u64| self.held.get(client).is_some_and(|held| matches!(held.seen, Seen::Keys(_)));
        self.outage != Stage::None && self.leads() && (self.untold || self.current.iter().any(has_only_read))
    }

    /// Builds the message that reports read-only clients to the raft thread during an outage. `offset` is the current
    /// end of the replication stream. Reported clients leave the open batch, so call [`Gate::protect_all`] first.
    pub fn tell_reads(&mut self, offset: u64) -> ToNode {
        let open = self.sequence + 1;
        let told_of = |held: &Held| self.untold || held.batch == open;
        let mut reads = Vec::new();
        for (client, held) in self.held.iter_mut().filter(|(_, held)| told_of(held)) {
            if let Seen::Keys(keys) = &held.seen {
                reads.push(HeldRead { client: *client, number: held.number, keys: keys.clone() });
                assert!(held.shield > Shield::None, "G1: it will not be silenced with this batch");
                held.batch = if held.batch == open { 0 } else { held.batch };
            }
        }
        self.untold = false;
        self.last = 0;
        let held = &self.held;
        self.current.retain(|client| held.get(client).is_none_or(|held| held.batch != 0));
        ToNode::HeldReads { epoch: self.epoch, offset, reads }
    }

    /// Releases reads that have seen only committed data, and returns the clients to free. `reads` has pairs of client
    /// id and hold number; a client that was held again since then stays held.
    pub fn release_reads(&mut self, epoch: Epoch, reads: &[(u64, u64)]) -> Vec<u64> {
        if self.epoch != epoch {
            return Vec::new();
        }
        let mut free = Vec::new();
        for (client, number) in reads {
            if self.held.get(client).is_some_and(|held| held.number == *number) {
                self.let_go(*client, &mut free);
            }
        }
        free
    }

    fn let_go(&mut self, client: u64, free: &mut Vec<u64>) {
        if self.held.remove(&client).is_some_and(|held| held.shield > Shield::None) {
            free.push(client);
        }
    }

    /// Whether this turn's batch is already closed, so that further commands belong to the next one.
    pub fn has_slept(&self) -> bool {
        self.slept
    }

    pub fn begin_turn(&mut self) {
        self.slept = false;
    }

    /// Closes the batch of this turn. Call this before the server writes to its clients. See [`Mark::forked`] for
    /// `forked`, and G5 for `may_answer_at_once`.
    pub fn end_turn(
        &mut self,
        now_us: u64,
        forked: Option<u64>,
        may_answer_at_once: impl FnOnce() -> bool,
    ) -> Closed {
        self.slept = true;
        let epoch = self.epoch;
        if !self.leads() {
            return Closed::default();
        }
        let fork = forked.map(|_| Mark { epoch, sequence: 0, forked });
        if self.current.is_empty() {
            return Closed { mark: fork, protect: self.late(now_us), ..Closed::default() };
        }
        assert!(!self.sealed, "G4: a command was executed while the gate was sealed");
        let wrote = std::mem::take(&mut self.wrote);
        self.last = 0;
        if !wrote && self.batches.is_empty() && may_answer_at_once() {
            // The batch has seen only committed data.
            self.current.clear();
            self.immediate_batches += 1;
            let shielded = self.held.drain().filter(|(_, held)| held.shield > Shield::None);
            let free = shielded.map(|(client, _)| client).collect();
            return Closed { mark: fork, free, ..Closed::default() };
        }
        let (silence, protect) = (self.raise(Shield::Silent), self.late(now_us));
        self.sequence += 1;
        let (sequence, clients) = (self.sequence, std::mem::take(&mut self.current));
        self.batches.push_back(Batch { sequence, clients, closed_us: now_us, wrote, may_be_silent: true });
        self.writing_batches += usize::from(wrote);
        match wrote {
            true => {
                Closed { mark: Some(Mark { epoch, sequence, forked }), silence, protect, ..Closed::default() }
            }
            false => Closed { barrier: Some(sequence), mark: fork, silence, protect, free: Vec::new() },
        }
    }

    /// When the oldest batch that is held was closed.
    pub fn held_since_us(&self) -> Option<u64> {
        self.batches.front().map(|batch| batch.closed_us)
    }

    /// Releases all batches up to and including `released`, and returns the clients to free.
    pub fn release(&mut self, released: u64, now_us: u64) -> Vec<u64> {
        assert!(
            !self.leads() || released <= self.sequence,
            "batch {released} is released before it is closed"
        );
        let mut free = Vec::new();
        while self.batches.front().is_some_and(|batch| batch.sequence <= released) {
            let batch = self.batches.pop_front().expect("there is a front");
            self.held_us.record(now_us.saturating_sub(batch.closed_us));
            self.released_batches += 1;
            self.writing_batches -= usize::from(batch.wrote);
            for client in batch.clients {
                // A client that is in a later batch as well stays held (G1).
                if self.held.get(&client).is_some_and(|held| held.batch == batch.sequence) {
                    self.let_go(client, &mut free);
                }
            }
        }
        free
    }

    /// Closes the gate.
    pub fn fail(&mut self) -> Failed {
        let epoch = std::mem::take(&mut self.epoch);
        if epoch == 0 {
            return Failed::default();
        }
        self.current.clear();
        self.batches.clear();
        self.writing_batches = 0;
        self.last = 0;
        self.wrote = false;
        self.outage = Stage::None;
        let clients: Vec<u64> = self.held.drain().map(|(client, _)| client).collect();
        self.failed_clients += clients.len() as u64;
        let mark = Mark { epoch, sequence: FINAL_SEQUENCE, forked: None };
        Failed { clients, mark: (!std::mem::take(&mut self.sealed)).then_some(mark) }
    }

    pub fn stats(&self) -> GateStats {
        GateStats {
            held_clients: self.held.len() as u64,
            released_batches: self.released_batches,
            failed_clients: self.failed_clients,
            immediate_batches: self.immediate_batches,
            held: self.held_us.latency(),
            ..GateStats::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASK: fn() -> bool = || false;
    const LEASED: fn() -> bool = || true;

    fn open() -> Gate {
        let mut gate = Gate::default();
        gate.open(3);
        gate
    }

    fn write(gate: &mut Gate, client: u64) -> bool {
        gate.wrote();
        gate.hold(client, Access::Anything).begins
    }

    fn read(gate: &mut Gate, client: u64, key: u64) -> bool {
        let begins = gate.hold(client, Access::Reads).begins;
        gate.has_read(client, Some(vec![key]));
        begins
    }

    #[test]
    fn a_client_is_held_until_its_last_batch_is_released() {
        let mut gate = open();
        assert!(write(&mut gate, 1) && read(&mut gate, 2, 7));
        assert!(!write(&mut gate, 1), "it is held already");
        let mark = |sequence| Some(Mark { epoch: 3, sequence, forked: None });
        let closed = gate.end_turn(0, None, LEASED);
        assert_eq!(closed, Closed { mark: mark(1), silence: vec![1, 2], ..Closed::default() });
        gate.begin_turn();
        assert!(gate.goes_on(2) && !gate.goes_on(2), "it was silent");
        gate.wrote();
        assert_eq!(gate.hold(1, Access::Anything), Hold { protect: true, ..Hold::default() }, "it goes on");
        assert_eq!(gate.end_turn(0, None, ASK).mark, mark(2));
        assert_eq!(gate.release(1, 0), [2], "G1");
        assert_eq!(gate.release(1, 0), []);
        assert_eq!(gate.release(2, 0), [1]);
    }

    #[test]
    fn a_client_that_was_silenced_early_is_freed_even_if_it_is_answered_at_once() {
        let mut gate = open();
        assert!(read(&mut gate, 1, 7));
        gate.silenced(1);
        assert_eq!(gate.end_turn(0, None, LEASED), Closed { free: vec![1], ..Closed::default() });
    }

    #[test]
    fn a_read_is_answered_at_once_only_if_all_is_committed() {
        let mut gate = open();
        assert!(read(&mut gate, 1, 7));
        assert_eq!(gate.end_turn(0, None, LEASED), Closed::default(), "nobody needed protection");
        gate.begin_turn();
        assert!(read(&mut gate, 1, 7));
        assert_eq!((gate.protect_all(), gate.protect_all()), (vec![1], vec![]));
        assert_eq!(gate.end_turn(0, None, LEASED).free, [1]);
        gate.begin_turn();
        assert!(read(&mut gate, 1, 7));
        let closed = gate.end_turn(0, None, ASK);
        assert_eq!(closed, Closed { barrier: Some(1), silence: vec![1], ..Closed::default() });
        gate.begin_turn();
        assert!(read(&mut gate, 2, 7));
        let closed = gate.end_turn(0, Some(9), LEASED);
        let fork = Some(Mark { epoch: 3, sequence: 0, forked: Some(9) });
        let expected = Closed { barrier: Some(2), mark: fork, silence: vec![2], ..Closed::default() };
        assert_eq!(closed, expected, "G5: batch 1 is held");
        assert_eq!(gate.release(2, 0), [1, 2]);
        gate.begin_turn();
        gate.wrote();
        assert_eq!(gate.end_turn(0, None, LEASED), Closed::default(), "a turn without clients has no batch");
        gate.begin_turn();
        assert!(read(&mut gate, 1, 7));
        assert!(gate.end_turn(0, None, LEASED).mark.is_some(), "G3: a key may have expired before it");
    }

    #[test]
    fn a_gate_that_is_sealed_ends_without_a_mark() {
        let mut gate = open();
        assert!(write(&mut gate, 1));
        assert!(!gate.try_seal(), "a batch is open");
        let _ = gate.end_turn(0, None, ASK);
        assert!(gate.try_seal() && !gate.is_open() && gate.leads() && gate.epoch() == 0);
        assert_eq!(gate.fail(), Failed { clients: vec![1], mark: None });
        assert_eq!(gate.fail(), Failed::default());
        gate.open(4);
        assert_eq!(gate.fail().mark, Some(Mark { epoch: 4, sequence: FINAL_SEQUENCE, forked: None }));
    }

    #[test]
    fn in_an_outage_the_raft_thread_hears_of_each_read_once() {
        let mut gate = open();
        assert!(write(&mut gate, 1) && read(&mut gate, 2, 7));
        let _ = gate.end_turn(0, None, ASK);
        assert!(!gate.has_reads_to_tell(), "no outage");
        gate.set_outage(3, Stage::WritesRefused);
        gate.begin_turn();
        assert!(read(&mut gate, 3, 8));
        assert!(gate.has_reads_to_tell());
        assert_eq!(gate.protect_all(), [3]);
        let ToNode::HeldReads { epoch: 3, offset: 5, mut reads } = gate.tell_reads(5) else { panic!() };
        reads.sort_by_key(|read| read.client);
        assert_eq!(
            reads.iter().map(|read| (read.client, read.keys[0])).collect::<Vec<_>>(),
            [(2, 7), (3, 8)]
        );
        assert_eq!(gate.end_turn(0, None, ASK), Closed::default(), "client 3 is in no batch");
        assert!(!gate.has_reads_to_tell());
        assert_eq!(gate.release_reads(3, &[(2, reads[0].number), (3, reads[1].number + 1)]), [2]);
        assert!(gate.holds(1) && gate.holds(3));
    }

    #[test]
    fn each_client_that_stays_silent_for_long_is_protected() {
        let mut gate = open();
        for client in 1..=3 {
            gate.begin_turn();
            assert!(write(&mut gate, client));
            assert_eq!(gate.end_turn(client * MAX_SILENT_US, None, ASK).silence, [client]);
            assert_eq!(gate.end_turn((client + 1) * MAX_SILENT_US - 1, None, ASK).protect, []);
            assert_eq!(gate.end_turn((client + 1) * MAX_SILENT_US, None, ASK).protect, [client]);
        }
    }

    #[test]
    fn what_runs_between_two_turns_asks_for_another() {
        let mut gate = open();
        let _ = gate.end_turn(0, None, ASK);
        assert_eq!(gate.hold(1, Access::Reads), Hold { begins: true, protect: true, needs_turn: true });
        assert_eq!(gate.hold(2, Access::Reads), Hold { begins: true, protect: true, needs_turn: false });
    }
}
