//! The gate: replies leave when what they tell of is decided.
//!
//! ```text
//!   one turn of the event loop
//!   | a: SET | b: GET | a: INCR | .. | end of turn    |            | released: 41 |
//!     hold a   hold b                  batch 41 = {a, b}           a, b are free
//! ```
//!
//! A *batch* is what the main thread has executed in one turn of its event loop. A batch that may have written
//! ends with a mark, `RAFT.MARK <epoch> <sequence>`, in the replication stream; one that has only read is told to the raft
//! thread as a read barrier. Batches are released in order.
//!
//! The gate calls nobody: it returns which clients are to be silenced, protected or set free, and which mark is to be written. A server
//! writes to its clients at the end of a turn only, unless a command lets it serve others meanwhile. So clients are silenced then, or
//! protected before such a command, and neither if they are answered at once.
//!
//! Invariants: G1 a client is silent or protected from before the server could write to it until the last batch it is in is released; G2 while the gate is closed nothing is held; G3 a batch after an unmarked effect (an active
//! expiry) is a writing one; G4 while the gate is sealed, for a hand-over, nothing is executed; G5 a batch that only read is
//! answered without the raft thread only if all batches before it were released, and by a lease, or by an operator who asked
//! for reads that may be stale (`raft.quorum-reads no`).
//!
//! During an *outage* no majority can write, and batches stay held. A client that has only read need not stay with them: the
//! raft thread is told what it has read, and says when nothing that is not committed can have been seen. See `node/server/outage.rs`.

use crate::node::bridge::{Epoch, ToNode, FINAL_SEQUENCE};
use crate::node::report::latency_of;
use crate::node::server::outage::{HeldRead, Stage};
use crate::node::status::GateStats;
use hdrhistogram::Histogram;
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

struct Batch {
    sequence: u64,
    clients: Vec<u64>,
    closed_us: u64,
    wrote: bool,
    /// Some of its clients may be silent and not protected.
    may_be_silent: bool,
}

/// How long a client is only silent.
const MAX_SILENT_US: u64 = 20_000;

/// What the commands of a held client may have seen of what is not committed.
#[derive(Debug, PartialEq, Eq)]
enum Seen {
    Anything,
    /// Only what concerns these keys.
    Keys(Vec<u64>),
}

/// What the server may do with a client that is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Shield {
    /// Everything: the turn in which its command came has not ended.
    None,
    /// It writes nothing to it. It goes on reading, which costs less than to stop that and to begin again.
    Silent,
    /// It neither writes nor reads.
    Protected,
}

struct Held {
    shield: Shield,
    /// The last batch that the client is in; 0: it is in none.
    batch: u64,
    /// Tells this time from later ones.
    number: u64,
    seen: Seen,
}

/// Whether a command can have changed the dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only keys that [`Gate::has_read`] will name, if [`Gate::asks_what_was_read`].
    Reads,
    Anything,
}

/// What holding a client asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Hold {
    /// It was not held before.
    pub begins: bool,
    /// The server must neither read from it nor write to it from now on.
    pub protect: bool,
    /// The end of this turn is over: the command belongs to the next one, which must come soon.
    pub needs_turn: bool,
}

/// `RAFT.MARK <epoch> <sequence> [<forked>]` in the replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub epoch: Epoch,
    /// 0: no batch ends here.
    pub sequence: u64,
    /// The server has just forked for this attempt of a snapshot or a digest. One mark says both: two would be wrapped in a
    /// transaction.
    pub forked: Option<u64>,
}

impl Mark {
    /// The words behind `RAFT.MARK`.
    pub fn words(self) -> Vec<String> {
        let numbers = [Some(self.epoch), Some(self.sequence), self.forked];
        numbers.into_iter().flatten().map(|number| number.to_string()).collect()
    }
}

/// What the end of a turn asks for, in this order.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Closed {
    /// The raft thread has to confirm that this node still leads before this batch may be released.
    pub barrier: Option<u64>,
    pub mark: Option<Mark>,
    /// The server must write nothing to these clients from now on.
    pub silence: Vec<u64>,
    /// Nor read from these.
    pub protect: Vec<u64>,
    /// These were silent or protected, and are held no more.
    pub free: Vec<u64>,
}

/// What the end of a leadership asks for, in this order.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Failed {
    /// The outcome of what they sent is unknown, and a reply may sit in an output buffer: their connections are to be closed
    /// without a byte of it.
    pub clients: Vec<u64>,
    /// The last mark of this leadership. None if the gate was sealed: then the raft thread knows where the stream ends, and clients
    /// are paused, so that nothing may be replicated.
    pub mark: Option<Mark>,
}

pub struct Gate {
    /// 0 = closed.
    epoch: Epoch,
    /// What was executed is still answered, but nothing more is executed.
    sealed: bool,
    /// The last batch that was closed.
    sequence: u64,
    /// Clients of the batch that is open.
    current: Vec<u64>,
    /// The client that was held last: a pipeline is held once.
    last: u64,
    /// It may have seen anything.
    last_saw_anything: bool,
    batches: VecDeque<Batch>,
    /// Number of `batches` that may have written.
    writing_batches: usize,
    held: FxHashMap<u64, Held>,
    /// How often a client was held.
    holds: u64,
    outage: Stage,
    /// The raft thread does not know yet what clients of closed batches have read.
    untold: bool,
    /// The open batch may have written; so may something between batches.
    wrote: bool,
    /// The end of this turn is over.
    slept: bool,
    released_batches: u64,
    failed_clients: u64,
    immediate_batches: u64,
    held_us: Histogram<u64>,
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
            held_us: Histogram::new_with_max(60_000_000, 2).expect("bounds are valid"),
        }
    }
}

impl Gate {
    /// Commands may be executed.
    pub fn is_open(&self) -> bool {
        self.leads() && !self.sealed
    }

    /// Open or sealed.
    pub fn leads(&self) -> bool {
        self.epoch != 0
    }

    /// The leadership whose clients are held; 0 = none.
    pub fn leadership(&self) -> Epoch {
        self.epoch
    }

    /// The leadership whose effects are in the stream; 0 = none, or nothing may be put there any more.
    pub fn epoch(&self) -> Epoch {
        match self.sealed {
            true => 0,
            false => self.epoch,
        }
    }

    /// Seals the gate, unless something was executed since the last batch was closed: then again after the next turn.
    pub fn try_seal(&mut self) -> bool {
        let idle = self.leads() && self.current.is_empty();
        self.sealed |= idle;
        idle
    }

    /// True: it was sealed.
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

    /// The open batch has, or may have, changed the dataset.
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
        // The server may write to it before the next turn ends; or it is silent, and goes on sending.
        let shield = if self.slept || joins && !begins { Shield::Protected } else { former };
        let seen = match before {
            None if reads => Seen::Keys(Vec::new()),
            Some(Held { batch: of, seen: Seen::Keys(keys), .. }) if reads && of == batch => Seen::Keys(keys),
            // Its replies leave in order, so it waits for what it has done before.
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

    /// Those of the open batch to whom the server could write before the turn ends: they must be protected from now on. To be asked
    /// before a command that lets the server serve others.
    pub fn protect_all(&mut self) -> Vec<u64> {
        self.raise(Shield::Protected)
    }

    /// The clients of the open batch that have a lesser shield.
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

    /// Whether this client must be protected, as it goes on sending while it is held.
    pub fn goes_on(&mut self, client: u64) -> bool {
        let held = self.held.get_mut(&client).filter(|held| held.shield == Shield::Silent);
        held.map(|held| held.shield = Shield::Protected).is_some()
    }

    /// Silent clients, if one of them has been held for so long that it may have left: the server would look at its connection again
    /// and again.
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

    /// Whether it matters what this client, which was held last, has read: it may have seen something that is not committed.
    pub fn asks_what_was_read(&self, client: u64) -> bool {
        let depends = self.wrote || self.writing_batches > 0;
        depends && !(self.last == client && self.last_saw_anything)
    }

    /// A client that is held has read `keys`, by their names; `None`: it may have read anything.
    pub fn has_read(&mut self, client: u64, keys: Option<Vec<u64>>) {
        if let Some(Held { seen, .. }) = self.held.get_mut(&client) {
            match (keys, &mut *seen) {
                (Some(keys), Seen::Keys(before)) => before.extend(keys),
                _ => *seen = Seen::Anything,
            }
        }
    }

    /// Writes are refused before they are executed: they would be held for nobody knows how long.
    pub fn refuses_writes(&self) -> bool {
        self.outage == Stage::WritesRefused
    }

    pub fn set_outage(&mut self, epoch: Epoch, stage: Stage) {
        if self.epoch == epoch && std::mem::replace(&mut self.outage, stage) == Stage::None {
            self.untold = true;
        }
    }

    /// Whether [`Gate::tell_reads`] has something to tell.
    pub fn has_reads_to_tell(&self) -> bool {
        let has_only_read =
            |client: &u64| self.held.get(client).is_some_and(|held| matches!(held.seen, Seen::Keys(_)));
        self.outage != Stage::None && self.leads() && (self.untold || self.current.iter().any(has_only_read))
    }

    /// During an outage: what the raft thread is to be told of the clients that have only read. Those of the open batch leave it, so
    /// that all must be protected before.
    /// `offset`: where the replication stream stands now.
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

    /// Of `reads`, clients with the numbers of their reads, those that are held no more: they have seen nothing that is not
    /// committed.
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

    /// What this turn has executed was closed as a batch; what comes now belongs to the next one.
    pub fn has_slept(&self) -> bool {
        self.slept
    }

    pub fn begin_turn(&mut self) {
        self.slept = false;
    }

    /// Closes the batch of this turn. Called before the server writes to its clients. `forked`: the server has just forked for this
    /// attempt of a snapshot or a digest. `may_answer_at_once`: see G5.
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
            // It has seen nothing that is not committed.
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

    /// The raft thread has released all batches of this leadership up to this one: the clients that are held no more.
    pub fn release(&mut self, released: u64, now_us: u64) -> Vec<u64> {
        assert!(
            !self.leads() || released <= self.sequence,
            "batch {released} is released before it is closed"
        );
        let mut free = Vec::new();
        while self.batches.front().is_some_and(|batch| batch.sequence <= released) {
            let batch = self.batches.pop_front().expect("there is a front");
            self.held_us.saturating_record(now_us.saturating_sub(batch.closed_us));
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
            held: latency_of(&self.held_us),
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
