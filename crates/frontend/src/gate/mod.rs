//! The gate stands between the server and its sockets. It holds back each byte of output until the state that the byte
//! reveals is committed. That applies to every writer, on every thread.
//!
//! ```text
//!   one turn of the event loop
//!   | a: SET | b: GET | .. | end of turn: batch 41 | the server writes |      | confirmed: 41 |   | committed: 41 |
//!     hold a   hold b        mark, read barrier      a, b are kept              b is sent           a is sent
//! ```
//!
//! An *executed batch* is all that the server executes in one turn of its event loop. If the replication stream has
//! moved, the batch ends with `RAFT.MARK <epoch> <sequence>` in it. If the batch has commands that no mark confirms,
//! the raft thread is sent a read barrier for it. The gate does no I/O: it returns the mark to write, and hands out the
//! bytes to send.
//!
//! The module cannot tell from a command when its reply will be produced, because the server may block, postpone or
//! queue the command. So a connection records only what its replies may *show*. When the server writes bytes, the gate
//! chooses the batch that they wait for. That batch covers all that was executed until then.
//!
//! Invariants:
//!
//! * B1: Bytes leave only when all that the server had executed before it wrote them is committed, and the leadership
//!   was confirmed after the arrival of the commands that they answer. A lease counts as that confirmation, and so does
//!   `raft.quorum-reads no`, and an endorsement (B8).
//! * B2: The only exceptions are the proofs of `frontend/gate/exemptions.rs`: a reply that shows nothing or only some keys, and a
//!   message whose bytes are those of a client's plain `PUBLISH`.
//! * B3: A batch has written if the replication stream has moved, whoever moved it.
//! * B4: When leadership is lost, kept bytes leave only if the entries that they wait for get committed anyway, with
//!   the term of that leadership. Until then their connection is shut. Other bytes are never sent, and their
//!   connections are closed.
//! * B5: Kept bytes are within [`Limits`]. At a limit the server can neither write to the client nor read from it.
//! * B6: The bytes of one connection keep their order.
//! * B7: No client waits for ever. If the gate has refused a read or write of a connection, [`Gate::take_changed`]
//!   lists the connection once it may go on.
//! * B8: An endorsement confirms the leadership for the commands of one connection, until its next tag and within one
//!   leadership. It confirms nothing for other connections, and the replies still wait for the writes that they show.
//! * G1: The gate is sealed for a hand-over only while the open batch is empty.

mod bounds;
mod connection;
mod deposed;
pub mod exemptions;
mod messages;
mod orphans;
mod outlet;
mod parcel;
mod progress;
mod proof;
pub mod self_test;
mod subscribers;
#[cfg(test)]
mod tests;

pub use bounds::Limits;
pub use connection::{Hears, Shows};
pub use deposed::Failed;
pub use messages::{Message, Origin};
pub use orphans::MAX_ORPHANS;
pub use outlet::{Outlet, Sockets};
pub use parcel::{Parcel, Sent};

/// Takes the place of `Limits::uncommitted` while the leader slows its writers down.
const BRAKED_BYTES: u64 = 4 << 10;

/// For the targets of `fuzz/`.
#[doc(hidden)]
pub mod fuzz {
    pub use super::messages::Messages;
    pub use super::proof::Proof;
}

use bounds::Kept;
use connection::{Connection, InDoubt};
use messages::Messages;
use progress::{Need, Progress, Sequence, Wait};
use redisraft_model::bridge::{Bridge, Epoch};
use redisraft_model::status::GateStats;
use rustc_hash::FxHashMap;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

/// What the gate admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admits {
    /// This node does not lead.
    Nothing,
    /// It hands its leadership over. Clients are paused.
    NothingNow,
    /// No majority can write, or a founder is still alone.
    Reads,
    All,
}

impl Admits {
    pub fn leads(self) -> bool {
        self != Admits::Nothing
    }

    pub fn is_open(self) -> bool {
        matches!(self, Admits::Reads | Admits::All)
    }
}

/// A file descriptor.
pub type Socket = i32;

/// A connected client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    pub id: u64,
    pub socket: Socket,
}

/// The state of the server at the moment of a write.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// The end of the replication stream.
    pub offset: u64,
    /// The server serves clients in the middle of a command, whose effects are not in the stream yet.
    pub is_yielding: bool,
}

/// The fate of bytes that the server writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The caller sends them now.
    Pass,
    /// The gate has taken so many of them.
    Kept(usize),
    /// The server must try again when the socket has room.
    Full,
    /// The server must not try again before [`Gate::take_changed`] says so.
    Shut,
}

/// `RAFT.MARK <epoch> <sequence> [<forked>]` in the replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub epoch: Epoch,
    /// The batch that ends here, or 0 if none does.
    pub sequence: u64,
    /// The snapshot or digest attempt for which the server has just forked, or that for which it has read keys.
    pub forked: Option<u64>,
}

impl Mark {
    /// The bytes by which the stream grows, if the server puts nothing around the mark.
    pub fn length(self) -> u64 {
        let words: Vec<String> = ["RAFT.MARK".to_string()].into_iter().chain(self.words()).collect();
        let mut command = bytes::BytesMut::new();
        redisraft_resp::encode_command(&mut command, &words.iter().map(String::as_bytes).collect::<Vec<_>>());
        command.len() as u64
    }

    /// The arguments of `RAFT.MARK`.
    pub fn words(self) -> Vec<String> {
        let numbers = [Some(self.epoch), Some(self.sequence), self.forked];
        numbers.into_iter().flatten().map(|number| number.to_string()).collect()
    }
}

/// What the server does, as far as the gate is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// It may be executing anything, and will end a turn afterwards.
    Executing,
    /// The batch is closed, and the caller writes its mark.
    Marking,
    /// The batch is closed. The server writes to its clients and sleeps, but may still execute something unannounced.
    Closed,
}

type Queue = BinaryHeap<Reverse<(Sequence, Socket)>>;

/// The connections with kept bytes, by the event that they wait for. An entry is stale if [`Connection::waits`] differs.
#[derive(Default)]
struct Waiting {
    confirmed: Queue,
    committed: Queue,
    keys: Vec<Socket>,
    /// The event has come.
    due: VecDeque<Socket>,
}

impl Waiting {
    fn add(&mut self, socket: Socket, connection: &mut Connection, wait: Option<Wait>) {
        if std::mem::replace(&mut connection.waits, wait) == wait {
            return;
        }
        match wait {
            Some(Wait::Confirmed(batch)) => self.confirmed.push(Reverse((batch, socket))),
            Some(Wait::Committed(batch)) => self.committed.push(Reverse((batch, socket))),
            Some(Wait::Keys) => self.keys.push(socket),
            Some(Wait::SelfTest) | None => {}
        }
    }
}

pub struct Gate {
    bridge: Arc<Bridge>,
    limits: Limits,
    /// The current leadership, or 0 while the gate is closed.
    epoch: Epoch,
    /// The leadership that has ended, while connections are suspended. `progress` is still that of this one.
    deposed: Option<Epoch>,
    /// Executed commands are still answered, but no new ones are executed.
    sealed: bool,
    /// The leadership that takes no writes, which may have ended or be yet to begin.
    refuses_writes_in: Option<Epoch>,
    phase: Phase,
    /// A turn must follow even if no event comes.
    needs_turn: bool,
    /// The end of the stream after the last mark.
    offset: u64,
    /// The most that a command of the open batch shows.
    batch_shows: Shows,
    /// Whether a command of that batch needs the leadership confirmed, and whether such a command shows only keys.
    batch_needs_confirmation: bool,
    batch_reads_keys: bool,
    /// They are recorded only while some connection may be a subscriber.
    messages: Messages,
    has_subscribers: bool,
    /// The subscribers that need a new proof.
    unproven: Vec<Socket>,
    progress: Progress,
    connections: FxHashMap<Socket, Connection>,
    waiting: Waiting,
    /// The connections whose handlers the server must remove or restore.
    changed: Vec<Socket>,
    /// The clients to which a send has failed, and those whose suspense has ended badly. The server can see neither.
    broken: Vec<u64>,
    kept: Kept,
    failed_clients: u64,
    immediate_batches: u64,
    endorsed_batches: u64,
    turns: u64,
}

// Leaderships and turns.
impl Gate {
    pub fn new(bridge: Arc<Bridge>, limits: Limits) -> Gate {
        Gate {
            bridge,
            limits,
            epoch: 0,
            deposed: None,
            sealed: false,
            refuses_writes_in: None,
            phase: Phase::Executing,
            needs_turn: false,
            offset: 0,
            batch_shows: Shows::Nothing,
            batch_needs_confirmation: false,
            batch_reads_keys: false,
            messages: Messages::default(),
            has_subscribers: false,
            unproven: Vec::new(),
            progress: Progress::default(),
            connections: FxHashMap::default(),
            waiting: Waiting::default(),
            changed: Vec::new(),
            broken: Vec::new(),
            kept: Kept::default(),
            failed_clients: 0,
            immediate_batches: 0,
            endorsed_batches: 0,
            turns: 0,
        }
    }

    /// Whether commands may be executed.
    pub fn is_open(&self) -> bool {
        self.leads() && !self.sealed
    }

    /// Whether the gate is open or sealed.
    pub fn leads(&self) -> bool {
        self.epoch != 0
    }

    /// The epoch in which effects may be added to the stream. Returns 0 if the gate is closed or sealed.
    pub fn epoch(&self) -> Epoch {
        match self.sealed {
            true => 0,
            false => self.epoch,
        }
    }

    /// Opens the gate with the stream at `offset`.
    pub fn open(&mut self, epoch: Epoch, offset: u64) {
        assert!(!self.leads(), "the gate opens once");
        self.end_suspense();
        self.progress.reset();
        (self.epoch, self.offset) = (epoch, offset);
        self.list_unproven();
    }

    /// Seals the gate with the stream at `offset`. Returns `false` if it is closed, or if the open batch is not empty
    /// (G1): try again after the next turn.
    pub fn try_seal(&mut self, offset: u64) -> bool {
        let idle =
            self.leads() && (self.sealed || self.batch_shows == Shows::Nothing) && offset == self.offset;
        self.sealed |= idle;
        idle
    }

    /// Lifts the seal. Returns whether the gate was sealed.
    pub fn unseal(&mut self) -> bool {
        std::mem::take(&mut self.sealed)
    }

    pub fn admits(&self) -> Admits {
        match (self.leads(), self.sealed, self.refuses_writes_in == Some(self.epoch)) {
            (false, ..) => Admits::Nothing,
            (_, true, _) => Admits::NothingNow,
            (.., true) => Admits::Reads,
            _ => Admits::All,
        }
    }

    /// During an outage writes are refused before execution, because they would be held indefinitely.
    pub fn set_outage(&mut self, epoch: Epoch, refuses_writes: bool) {
        if epoch >= self.epoch {
            self.refuses_writes_in = refuses_writes.then_some(epoch);
        }
    }

    /// Whether a batch is open. Between two turns this means that the server will not sleep.
    pub fn is_executing(&self) -> bool {
        self.phase == Phase::Executing
    }

    pub fn begin_turn(&mut self) {
        (self.phase, self.needs_turn) = (Phase::Executing, false);
    }

    /// Returns `true` once if the caller must make the event loop turn.
    pub fn take_needs_turn(&mut self) -> bool {
        std::mem::take(&mut self.needs_turn)
    }

    /// Makes sure that the server ends another turn.
    fn ask_for_turn(&mut self) {
        self.needs_turn |= self.phase != Phase::Executing;
    }

    /// Something runs after the batch of this turn was closed, so it belongs to the next turn.
    fn reopen(&mut self) {
        self.needs_turn |= std::mem::replace(&mut self.phase, Phase::Executing) != Phase::Executing;
    }

    /// Closes the batch of this turn, with all its effects in the stream up to `offset`. The caller writes the mark that
    /// is returned, and calls [`Gate::marked`]. `is_confirmed` tells whether this node leads for certain.
    #[must_use]
    pub fn end_turn(
        &mut self,
        now_us: u64,
        offset: u64,
        forked: Option<u64>,
        is_confirmed: impl FnOnce() -> bool,
    ) -> Option<Mark> {
        self.turns += 1;
        self.age_messages(now_us, offset);
        if !self.leads() {
            self.phase = Phase::Closed;
            (self.batch_shows, self.batch_needs_confirmation, self.batch_reads_keys) =
                (Shows::Nothing, false, false);
            return None;
        }
        let moved = offset.checked_sub(self.offset).expect("a leader's stream only grows");
        if self.sealed && moved > 0 {
            return None; // no mark may be written, so the batch stays open
        }
        let sequence = self.progress.close(moved, now_us);
        // Behind the seal commands only wait. The first batch after it is confirmed for them.
        if !self.sealed {
            self.batch_shows = Shows::Nothing;
        }
        if !self.sealed && std::mem::take(&mut self.batch_needs_confirmation) {
            let reads_keys = std::mem::take(&mut self.batch_reads_keys);
            if is_confirmed() {
                self.progress.confirm();
                self.immediate_batches += u64::from(moved == 0);
            } else if moved == 0 || reads_keys {
                self.progress.ask(now_us);
                self.bridge.read_barrier(self.epoch, sequence);
            }
        }
        self.bridge.waiting.set_since(self.held_since_us());
        self.collect_due();
        let mark = Mark { epoch: self.epoch, sequence: if moved > 0 { sequence } else { 0 }, forked };
        let mark = (moved > 0 || forked.is_some()).then_some(mark);
        self.phase = if mark.is_some() { Phase::Marking } else { Phase::Closed };
        mark
    }

    /// The mark is in the stream, which now ends at `offset`.
    pub fn marked(&mut self, offset: u64) {
        assert_eq!(self.phase, Phase::Marking, "nothing runs between a batch and its mark");
        (self.phase, self.offset) = (Phase::Closed, offset);
    }

    /// Takes note of the raft thread's answers. The caller then sends each [`Gate::next_parcel`].
    pub fn update(&mut self, now_us: u64) {
        if self.leads() {
            self.progress.update(&self.bridge, self.epoch, now_us);
            self.bridge.waiting.set_since(self.held_since_us());
            self.collect_due();
        }
        self.update_deposed(now_us);
    }

    /// At most so many connections have a parcel to send.
    fn due_connections(&self) -> usize {
        self.waiting.due.len()
    }

    fn collect_due(&mut self) {
        let Waiting { confirmed, committed, keys, due } = &mut self.waiting;
        for (queue, reached) in
            [(confirmed, self.progress.confirmed()), (committed, self.progress.committed())]
        {
            while let Some(Reverse((_, socket))) = queue.peek().filter(|first| first.0.0 <= reached) {
                due.push_back(*socket);
                queue.pop();
            }
        }
        due.extend(keys.drain(..));
    }

    /// When the oldest batch that waits for the raft thread was closed.
    pub fn held_since_us(&self) -> Option<u64> {
        self.progress.waits_since_us()
    }

    /// Has the batch to which commands are added now confirmed, even if they are all endorsed. Returns that batch.
    pub fn confirm_open_batch(&mut self) -> u64 {
        self.batch_needs_confirmation = true;
        self.progress.open()
    }

    /// All that the commands of this leadership have seen up to this batch was current, and is committed.
    pub fn last_settled_batch(&self) -> u64 {
        self.progress.confirmed().min(self.progress.committed())
    }

    pub fn kept_bytes(&self) -> usize {
        self.kept.all
    }

    pub fn stats(&self) -> GateStats {
        GateStats {
            held_clients: self.connections.values().filter(|connection| connection.waits.is_some()).count()
                as u64,
            held_bytes: self.kept.all as u64,
            released_batches: self.progress.released_batches,
            failed_clients: self.failed_clients,
            immediate_batches: self.immediate_batches,
            endorsed_batches: self.endorsed_batches,
            held: self.progress.held_us.latency(),
            ..GateStats::default()
        }
    }
}

#[inline]
fn connection_of(connections: &mut FxHashMap<Socket, Connection>, client: Client) -> &mut Connection {
    let connection = connections.entry(client.socket).or_default();
    assert!(
        [0, client.id].contains(&connection.client),
        "the gate is told of each connection that is closed"
    );
    connection.client = client.id;
    connection
}

// Commands.
impl Gate {
    /// Records a command before it runs. `keys` are the hashes of those that it shows. `has_replies` tells whether the
    /// server has output for the client that it has not written. Returns `false` if the command must not run (B4).
    pub fn hold(
        &mut self,
        client: Client,
        shows: Shows,
        keys: &[u64],
        has_replies: impl FnOnce() -> bool,
    ) -> bool {
        let (batch, leads) = (self.progress.open(), self.leads());
        let connection = connection_of(&mut self.connections, client);
        let is_endorsed = leads && connection.endorsed_in == self.epoch;
        if connection.in_doubt != InDoubt::None {
            if connection.in_doubt == InDoubt::Suspended {
                self.settle(client.socket, true);
            }
            return false;
        }
        connection.add_command(
            shows,
            keys,
            (!is_endorsed).then_some(if leads { batch } else { 0 }),
            has_replies,
        );
        if shows == Shows::Nothing || !leads {
            return true;
        }
        let limit = || {
            if self.bridge.is_behind() {
                BRAKED_BYTES.min(self.limits.uncommitted)
            } else {
                self.limits.uncommitted
            }
        };
        if shows == Shows::Anything && self.progress.uncommitted_bytes() > limit() && !connection.is_cut {
            connection.keep(Need { committed: batch, ..Need::default() }, std::iter::empty(), 0);
            let wait = connection.waits.or(Some(Wait::Committed(batch)));
            self.waiting.add(client.socket, connection, wait);
        }
        self.batch_shows = self.batch_shows.max(shows);
        self.batch_needs_confirmation |= !is_endorsed;
        self.batch_reads_keys |= !is_endorsed && shows == Shows::Keys;
        self.reopen();
        true
    }

    /// A forwarded batch begins on this connection. If it `is_endorsed`, its commands need no confirmation (B8).
    pub fn begin_forwarded(&mut self, client: Client, is_endorsed: bool) {
        let is_endorsed = is_endorsed && self.leads();
        connection_of(&mut self.connections, client).endorsed_in = if is_endorsed { self.epoch } else { 0 };
        self.endorsed_batches += u64::from(is_endorsed);
    }

    /// Whether a reply of this client waits, or one that is not written yet may have to.
    pub fn holds(&self, socket: Socket) -> bool {
        self.connections
            .get(&socket)
            .is_some_and(|connection| connection.waits.is_some() || connection.shows_data())
    }

    /// Whether the server takes bytes for written that have not left.
    pub fn keeps(&self, socket: Socket) -> bool {
        self.connections.get(&socket).is_some_and(|connection| connection.kept_bytes() > 0)
    }

    /// Whether the gate keeps the server from reading this socket, so that commands may still be waiting in it.
    pub fn keeps_unread(&self, socket: Socket) -> bool {
        self.connections.get(&socket).is_some_and(|it| it.was_refused || it.refuses_reads())
    }

    /// Shuts the connection until [`Gate::unpin`] has been called as often.
    pub fn pin(&mut self, client: Client) {
        let connection = connection_of(&mut self.connections, client);
        (connection.pins, connection.writes_up_to) = (connection.pins + 1, None);
    }

    /// Lets the server write to a pinned client until the next change of its pins. The caller must not offer the bytes
    /// from the placeholder at `address` on, and must call [`Gate::stop_writes`] when no earlier bytes are left.
    pub fn allow_writes(&mut self, client: Client, address: usize) {
        let connection = connection_of(&mut self.connections, client);
        if connection.pins > 0 && connection.writes_up_to.replace(address).is_none() {
            connection.was_refused = true;
            self.note_change(client.socket);
        }
    }

    /// The address that was given to [`Gate::allow_writes`], while that holds.
    pub fn writes_up_to(&self, socket: Socket) -> Option<usize> {
        self.connections.get(&socket)?.writes_up_to
    }

    pub fn stop_writes(&mut self, socket: Socket) {
        self.connections.entry(socket).and_modify(|connection| connection.writes_up_to = None);
    }

    pub fn unpin(&mut self, client: Client) {
        let connection = connection_of(&mut self.connections, client);
        (connection.pins, connection.writes_up_to) = (connection.pins - 1, None);
        if !connection.is_shut() {
            self.note_change(client.socket);
        }
    }

    /// Refuses the reads of the connection until [`Gate::unpin_reads`] has been called as often.
    pub fn pin_reads(&mut self, client: Client) {
        connection_of(&mut self.connections, client).read_pins += 1;
    }

    pub fn unpin_reads(&mut self, client: Client) {
        connection_of(&mut self.connections, client).read_pins -= 1;
        self.note_change(client.socket);
    }

    /// Until [`Gate::end_flush`] the client's output is taken as far as the limits have room for it, even if its socket is
    /// full or much is uncommitted. A receipt has only the replies that were written in the turn of their effects.
    pub fn begin_flush(&mut self, client: Client) {
        connection_of(&mut self.connections, client).is_flushed = true;
    }

    pub fn end_flush(&mut self, client: Client) {
        let connection = connection_of(&mut self.connections, client);
        connection.is_flushed = false;
        // The raft thread may have ended the stall meanwhile, and has then seen no change.
        if !connection.is_shut() {
            self.note_change(client.socket);
        }
    }

    /// Returns the clients that are pinned or suspended now and were so at the last call, unless the server has been
    /// free to write to them in between.
    pub fn long_shut(&mut self) -> Vec<u64> {
        let stays_shut = |connection: &mut Connection| {
            let is_shut = connection.pins > 0 || connection.in_doubt == InDoubt::Suspended;
            (std::mem::replace(&mut connection.was_seen_shut, is_shut) && is_shut)
                .then_some(connection.client)
        };
        self.connections.values_mut().filter_map(stays_shut).collect()
    }

    /// Lets no further byte reach the client.
    pub fn cut(&mut self, client: Client) {
        connection_of(&mut self.connections, client).cut(&mut self.kept);
    }
}

// The self-test, which runs before the gate first opens.
impl Gate {
    /// Keeps the client's output until [`Gate::release_detained`], and at most [`Limits::least`] of it. As any hold, this
    /// works only if the gate has been told of the client's command.
    pub fn detain(&mut self, client: Client) {
        self.connections
            .entry(client.socket)
            .and_modify(|connection| connection.waits = Some(Wait::SelfTest));
    }

    /// Whether the server has written to a detained connection, and with `to_the_bound` until that was shut.
    pub fn has_detained(&self, to_the_bound: bool) -> bool {
        let mut detained = self.connections.values().filter(|connection| connection.is_detained());
        detained.any(|connection| connection.kept_bytes() > 0 && (connection.is_shut() || !to_the_bound))
    }

    pub fn release_detained(&mut self) {
        for (socket, connection) in self.connections.iter_mut().filter(|(_, one)| one.is_detained()) {
            connection.waits = None;
            self.waiting.due.push_back(*socket);
        }
    }

    /// How many turns the event loop has ended.
    pub fn turns(&self) -> u64 {
        self.turns
    }
}

// Sockets. Any thread may write and send.
impl Gate {
    /// The last batch in which the server may have executed something.
    fn executed(&self, moment: Moment) -> Sequence {
        let is_quiet = match self.phase {
            Phase::Executing => false,
            Phase::Marking => true,
            Phase::Closed => moment.offset == self.offset && !moment.is_yielding,
        };
        self.progress.open() - u64::from(is_quiet)
    }

    /// Decides on bytes that the server writes. `room_in_socket` estimates how many bytes the socket would take now.
    pub fn write<'b>(
        &mut self,
        socket: Socket,
        pieces: impl Iterator<Item = &'b [u8]>,
        moment: Moment,
        room_in_socket: impl FnOnce() -> usize,
    ) -> Written {
        let (executed, leads) = (self.executed(moment), self.leads());
        // A connection that has sent no command has seen nothing.
        let Some(connection) = self.connections.get_mut(&socket) else { return Written::Pass };
        connection.is_drained = false;
        if connection.is_shut() {
            connection.was_refused = true;
            return Written::Shut;
        }
        connection.was_seen_shut &= connection.pins > 0;
        if connection.is_full() && !connection.is_flushed {
            return Written::Full;
        }
        let need = match leads {
            true => connection.need(executed, self.progress.committed()),
            false => Need::default(),
        };
        let wait = connection.waits.or_else(|| self.progress.wait(&need, &self.bridge));
        if wait.is_none() && connection.kept_bytes() == 0 {
            connection.is_answered = true;
            return Written::Pass;
        }
        let room = match wait {
            Some(Wait::SelfTest) => self.limits.least.saturating_sub(connection.kept_bytes()),
            _ => self.limits.room(self.kept, connection.kept_bytes(), room_in_socket),
        };
        let kept = connection.keep(need, pieces, room);
        self.kept.all += kept;
        self.kept.held += kept;
        self.waiting.add(socket, connection, wait);
        if wait.is_none() {
            self.waiting.due.push_back(socket); // for the thread that is sending the earlier bytes
        }
        let is_shut = connection.is_shut();
        connection.was_refused |= is_shut;
        connection.is_answered |= !is_shut;
        if executed == self.progress.open() {
            self.reopen();
        }
        match is_shut {
            true => Written::Shut,
            false => Written::Kept(kept),
        }
    }

    /// Whether the server may neither read from the socket nor write to it. The connection is then listed in
    /// [`Gate::take_changed`] when that is over. If it `is_polled`, it is listed now as well, or the server would spin.
    pub fn refuses(&mut self, socket: Socket, is_polled: bool) -> bool {
        self.refuse_if(socket, is_polled, Connection::is_shut)
    }

    /// Like [`Gate::refuses`], but for a read. Reads are refused even after [`Gate::allow_writes`].
    pub fn refuses_read(&mut self, socket: Socket) -> bool {
        self.refuse_if(socket, true, Connection::refuses_reads)
    }

    fn refuse_if(
        &mut self,
        socket: Socket,
        is_polled: bool,
        is_refused: impl Fn(&Connection) -> bool,
    ) -> bool {
        let Some(connection) = self.connections.get_mut(&socket).filter(|connection| is_refused(connection))
        else {
            return false;
        };
        connection.was_refused = true;
        if is_polled {
            self.note_change(socket);
        }
        true
    }

    fn note_change(&mut self, socket: Socket) {
        let Some(connection) = self.connections.get_mut(&socket) else { return };
        if connection.was_refused && !std::mem::replace(&mut connection.is_listed, true) {
            self.changed.push(socket);
            self.ask_for_turn();
        }
    }

    /// Returns the refused clients whose state has changed, each with whether its reads are still refused. If so, the
    /// caller removes the client's handlers. Otherwise the caller restores them, and makes the server write.
    pub fn take_changed(&mut self) -> Vec<(u64, bool)> {
        let change = |socket| {
            let connection = self.connections.get_mut(&socket).filter(|connection| connection.is_listed)?;
            (connection.is_listed, connection.was_refused) = (false, connection.refuses_reads());
            Some((connection.client, connection.refuses_reads()))
        };
        std::mem::take(&mut self.changed).into_iter().filter_map(change).collect()
    }

    /// Hands out what may leave of the next connection that is due. The caller sends it, for which it needs no access to
    /// the gate, and reports with [`Gate::sent`]. The socket must stay open meanwhile.
    pub fn next_parcel(&mut self) -> Option<Parcel> {
        loop {
            let socket = self.waiting.due.pop_front()?;
            let Some(connection) = self.connections.get_mut(&socket).filter(|one| !one.is_detained()) else {
                continue;
            };
            let was_shut = connection.is_shut();
            connection.waits = None;
            match connection.release_met(&self.progress, &self.bridge, &mut self.kept) {
                None if connection.in_doubt == InDoubt::Suspended => connection.in_doubt = InDoubt::None,
                wait => self.waiting.add(socket, connection, wait),
            }
            let bytes = connection.pack();
            if was_shut != connection.is_shut() {
                self.note_change(socket);
            }
            if let Some(bytes) = bytes {
                return Some(Parcel::new(socket, bytes));
            }
        }
    }

    /// Takes a parcel back after the attempt to send it. A broken connection is cut.
    pub fn sent(&mut self, Parcel { socket, bytes, is_broken }: Parcel) {
        let connection = self.connections.get_mut(&socket).expect("a socket with a parcel stays open");
        let before = connection.kept_bytes();
        if connection.unpack(bytes) {
            self.waiting.due.push_back(socket);
        }
        self.kept.all -= before - connection.kept_bytes();
        if is_broken {
            connection.cut(&mut self.kept);
            self.broken.extend(Some(connection.client).filter(|client| *client != 0));
            self.ask_for_turn();
        }
    }

    /// Returns the clients to which a send has failed, or whose suspended replies are lost. The caller disconnects them.
    pub fn take_broken(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.broken)
    }

    /// Whether a thread is sending to the socket.
    pub fn has_parcel(&self, socket: Socket) -> bool {
        self.connections.get(&socket).is_some_and(Connection::has_parcel)
    }

    /// Whether released bytes wait for the client to read.
    pub fn is_full(&self, socket: Socket) -> bool {
        self.connections.get(&socket).is_some_and(Connection::is_full)
    }

    /// A socket that was full takes bytes again.
    pub fn has_room(&mut self, socket: Socket) {
        self.waiting.due.push_back(socket);
    }

    /// The server is about to close the connection. Its last words, such as an alert of TLS, show nothing.
    pub fn closing(&mut self, socket: Socket) {
        if let Some(connection) = self.connections.get_mut(&socket) {
            connection.forget_commands();
            (connection.hears, connection.subscriber) = (Hears::Nothing, None);
        }
    }

    /// The socket is closed. Its kept bytes go to `heir`, another descriptor of it, or are dropped.
    pub fn closed(&mut self, socket: Socket, heir: Option<Socket>) {
        let Some(mut connection) = self.connections.remove(&socket) else { return };
        assert!(!connection.has_parcel(), "a parcel would reach the next client of the descriptor");
        let Some(heir) = heir else {
            return connection.cut(&mut self.kept);
        };
        (connection.client, connection.is_listed) = (0, false);
        self.connections.insert(heir, connection);
        self.waiting.due.push_back(heir);
        self.ask_for_turn();
    }
}
