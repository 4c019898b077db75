//! The leader's side of forwarding: the connections on which other nodes send their clients' commands to this server.
//!
//! The leader *cuts* a forwarded batch where its replies become long: it executes none of the remaining commands, and
//! the sender puts them into a new batch. That keeps long replies out of the log, and gives back-pressure.

mod delimiters;
mod effects;
mod receipts;
mod trailers;

use super::HAND_OVER;
use super::command::{Word, is_for_scripts, is_queued_local, is_wrapped, may_write, stream_ids};
use super::host::{Effect, Fact, Handles, Host};
use super::script_reads::Reads;
use crate::command_table::Class;
use crate::gate::{Admits, Client};
pub use delimiters::Arrival;
use delimiters::Progress;
use effects::{LastWrite, has_too_many_words};
use receipts::Issuer;
pub(super) use receipts::LONG_BATCH_BYTES;
use redisraft_model::limits::WHOLE_TURN_BYTES;
use redisraft_model::records::receipts::Writer;
use redisraft_net::{BatchName, Delimiter, PoisonCommand, Switch, Tag};
use redisraft_storage::limits::Secret;
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};

/// The batch is cut before a write if the reads just before that write have this many bytes of replies. Logging those
/// replies would cost more than another round trip.
pub(super) const LONG_READ_BYTES: usize = 32 << 10;
/// A sender keeps the logged replies of each batch until that batch is answered. When all batches together have logged
/// this many bytes, a write is cut off after [`LONG_READ_BYTES`] of any replies.
const ALL_BATCHES_BYTES: usize = 8 << 20;
/// The reads of shared batches are cut off while their connection has this many bytes of unwritten replies.
pub(super) const SHARED_BACKLOG_BYTES: usize = 4 << 20;
/// A write is cut off when forwarded commands have had this many bytes of effects in this turn. A longer turn would be
/// split into several entries, and a crash between these would leave effects without their receipts (P11).
pub(super) const FULL_TURN_BYTES: u64 = WHOLE_TURN_BYTES as u64 * 7 / 8;

/// One flush may write as little as 64 KiB. The rest of a longer reply is not worth waiting for.
const MAX_FLUSHES: usize = 16;

const HANDSHAKE: [&[u8]; 2] = [b"raft.forward", b"hello"];
/// The local commands that are forwarded, beside those about scripts and those of [`is_queued_local`].
const LOCAL: [&[u8]; 3] = [b"exec", b"discard", b"unwatch"];

/// What a forwarding node has asked for in its handshake: see `net/forwarding/session.rs`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Service {
    /// The node waits for each reply, as for a probe.
    #[default]
    Single,
    /// The node sends commands without waiting for replies, and closes the connection at the first redirection.
    Pipeline,
    /// The node also sends tags, keeps the connection when a batch is cut, and expects a delimiter behind each answer.
    Delimited,
}

#[derive(Default)]
struct Connection {
    nonce: String,
    service: Service,
    /// Present if the service is [`Service::Delimited`].
    delimiter: Option<Delimiter>,
    /// A pipelined command was redirected. No later one may be executed, even if this node leads again: it would
    /// overtake that one, and be sent again (P1, P2).
    is_barred: bool,
    /// Like `is_barred`, but only until the next tag.
    is_cut: bool,
    /// The secret that the other node has proven.
    secret: Option<Secret>,
    /// That secret counts no longer. Commands are sent back until the node proves another one.
    is_outdated: bool,
    is_publisher: bool,
    /// The last batch that came with a tag.
    issuer: Option<Issuer>,
    /// The bytes of the replies before the last write of that batch.
    logged_bytes: usize,
    /// The connection is among [`Due::active`].
    is_listed: bool,
    progress: Progress,
    /// The connection is among [`Nodes::polled`].
    is_polled: bool,
    /// See [`Arrival::is_repeated`].
    is_repeated: bool,
    /// See [`LastWrite::has_too_many_words`].
    has_too_many_words: bool,
    /// Present if the sender has asked for the keys that the present script or transaction reads.
    reads: Option<Box<Reads>>,
}

impl Connection {
    fn is_pipelined(&self) -> bool {
        self.service != Service::Single
    }

    fn is_shared(&self) -> bool {
        self.issuer.as_ref().is_some_and(|issuer| issuer.tag.is_shared)
    }

    fn is_stopped(&self) -> bool {
        self.is_barred || self.is_cut
    }

    /// Executes no further command of the present batch.
    fn cut(&mut self) {
        match self.service {
            Service::Delimited => self.is_cut = true,
            _ => self.is_barred = true,
        }
    }
}

/// What the receipts of this turn are about.
#[derive(Default)]
struct Due {
    active: Vec<u64>,
    /// The batches whose connections are gone, or have begun another batch.
    ended: Vec<Issuer>,
    closed: Vec<BatchName>,
}

/// What becomes of a wrapped command of another node.
pub(super) enum Admission {
    Runs,
    OnlyPublishes,
    Redirected,
}

#[derive(Default)]
pub struct Nodes {
    connections: RefCell<FxHashMap<u64, Connection>>,
    due: RefCell<Due>,
    /// The sum of `logged_bytes` over all connections.
    logged_bytes: Cell<usize>,
    /// The end of the stream before the first forwarded write of this turn.
    turn_start: Cell<Option<u64>>,
    /// The connections whose last commands may have ended without a delimiter.
    polled: RefCell<Vec<u64>>,
    last_write: Cell<Option<LastWrite>>,
    has_made_trailers: Cell<bool>,
}

impl Nodes {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.connections.borrow().is_empty()
    }

    /// Whether the client is a forwarding node.
    #[inline]
    pub fn has(&self, client: u64) -> bool {
        self.connections.borrow().contains_key(&client)
    }

    /// The client has said that it is a node, and is challenged with `nonce`.
    pub fn greet(&self, client: u64, nonce: &str, service: Service) {
        let mut connections = self.connections.borrow_mut();
        let connection = connections.entry(client).or_default();
        (connection.nonce, connection.service) = (nonce.into(), service);
        connection.delimiter = (service == Service::Delimited).then(|| Delimiter::of(nonce.as_bytes()));
    }

    /// Names the command that the filter has just seen, if the client is a forwarding node.
    #[inline]
    pub fn poison_command(&self, client: u64) -> Option<PoisonCommand> {
        let connections = self.connections.borrow();
        let connection = connections.get(&client)?;
        let issuer = connection.issuer.as_ref().filter(|_| !connection.is_stopped());
        Some(issuer.map_or(PoisonCommand::UNNAMED, Issuer::poison_command))
    }

    pub fn nonce(&self, client: u64) -> Option<String> {
        self.connections.borrow().get(&client).map(|connection| connection.nonce.clone())
    }

    /// The origin in the name of the client's last batch.
    pub fn origin(&self, client: u64) -> Option<u64> {
        Some(self.connections.borrow().get(&client)?.issuer.as_ref()?.tag.name.origin)
    }

    /// The address of the other node's client, if the present batch names it.
    pub fn client_address(&self, client: u64) -> Option<std::net::SocketAddr> {
        self.connections.borrow().get(&client)?.issuer.as_ref()?.tag.client_address
    }

    /// The client has proven for whom it speaks.
    pub fn admit(&self, client: u64, secret: Secret, is_publisher: bool) {
        self.connections.borrow_mut().entry(client).and_modify(|found| {
            (found.secret, found.is_outdated, found.is_publisher) = (Some(secret), false, is_publisher)
        });
    }

    /// Only these secrets count from now on. Returns the clients that have proven another one.
    pub(super) fn outdate(&self, secrets: &[Secret]) -> Vec<u64> {
        let mut outdated = Vec::new();
        for (client, connection) in self.connections.borrow_mut().iter_mut() {
            if connection.secret.is_some_and(|secret| !secrets.contains(&secret)) {
                connection.is_outdated = true;
                outdated.push(*client);
            }
        }
        outdated
    }

    /// What the client has proven counts no longer.
    pub fn revoke(&self, client: u64) {
        self.connections.borrow_mut().entry(client).and_modify(|found| found.is_outdated = true);
    }

    /// Whether the client has asked for [`Service::Delimited`].
    pub fn is_delimited(&self, client: u64) -> bool {
        self.connections.borrow().get(&client).is_some_and(|found| found.service == Service::Delimited)
    }

    pub fn is_proven(&self, client: u64) -> bool {
        self.connections
            .borrow()
            .get(&client)
            .is_some_and(|found| found.secret.is_some() && !found.is_outdated)
    }

    pub(super) fn forget<H: Handles>(&self, host: &mut impl Host<H>, client: u64) {
        let Some(mut connection) = self.connections.borrow_mut().remove(&client) else { return };
        self.set_logged_bytes(&mut connection, 0);
        let Connection { issuer: Some(mut issuer), nonce, .. } = connection else { return };
        issuer.end(host, nonce.as_bytes());
        self.due.borrow_mut().ended.extend(Some(issuer).filter(Issuer::is_active));
    }

    /// The next command of the client came behind `word`. Returns whether that is a tag, which the filter must take off.
    pub fn take_tag<H: Handles>(&self, host: &mut impl Host<H>, client: Client, word: &[u8]) -> bool {
        let mut connections = self.connections.borrow_mut();
        let Some((connection, tag)) = connections.get_mut(&client.id).zip(Tag::parse(word)) else {
            return false;
        };
        self.set_logged_bytes(connection, 0);
        // P10. Without a proof the connection executes nothing either.
        connection.is_barred |= tag.term != host.receipts().term() || connection.secret.is_none();
        connection.is_cut = false;
        let is_endorsed =
            !connection.is_barred && tag.endorsement().is_some_and(|it| host.pairing().accepts(it));
        host.carry_out(Effect::BeginForwarded { client, is_endorsed });
        // A shared batch may follow another one within a turn. The earlier batch's receipt is due at the end of the
        // turn.
        if let Some(mut earlier) = connection.issuer.take() {
            earlier.finish(host, connection.nonce.as_bytes());
            self.due.borrow_mut().ended.extend(Some(earlier).filter(Issuer::is_active));
        }
        if tag.is_shared && host.is(Fact::IsQueuing(client.id)) {
            // P7. The server would queue these commands, and even their redirections, in another client's transaction.
            connection.is_barred = true;
            host.carry_out(Effect::CutOff(client.id));
        }
        if tag.is_shared && tag.writes > 0 && !connection.is_barred && host.is(Fact::HasReplies(client.id)) {
            // P19. The receipt is made of what the server writes from now on.
            host.carry_out(Effect::Flush(client.id));
            connection.is_cut = host.is(Fact::HasReplies(client.id));
        }
        let delimiter = connection.delimiter;
        connection.issuer =
            (!connection.is_stopped()).then(|| Issuer::new(tag, client, delimiter, host.copies()));
        true
    }

    /// As [`Nodes::take_tag`], for a [`Switch`]. If this server does not serve the database, the batch is cut (P4), and
    /// the handshake for the next batch gets the error. `is_group`: this server serves only database 0.
    pub fn take_switch<H: Handles>(
        &self,
        host: &mut impl Host<H>,
        client: u64,
        word: &[u8],
        is_group: bool,
    ) -> bool {
        let mut connections = self.connections.borrow_mut();
        let Some((connection, Switch { database })) = connections.get_mut(&client).zip(Switch::parse(word))
        else {
            return false;
        };
        let is_served = host.is(Fact::HasDatabase(database)) && (database == 0 || !is_group);
        match is_served && connection.issuer.is_some() && !connection.is_stopped() {
            true => host.carry_out(Effect::Select(client, database)),
            false => connection.cut(),
        }
        true
    }

    fn set_logged_bytes(&self, connection: &mut Connection, bytes: usize) {
        self.logged_bytes.set(self.logged_bytes.get() - connection.logged_bytes + bytes);
        connection.logged_bytes = bytes;
    }

    /// Reserves room in the receipts for the earlier replies of a batch, which a write must log. Returns whether there
    /// is room.
    #[inline]
    fn reserve_receipt<H: Handles>(&self, host: &mut impl Host<H>, connection: &mut Connection) -> bool {
        let Some(issuer) = &connection.issuer else { return true };
        let bytes = issuer.replied_bytes(host);
        let free = ALL_BATCHES_BYTES.saturating_sub(self.logged_bytes.get() - connection.logged_bytes);
        let follows_long_reads = issuer.follows_read() && bytes >= connection.logged_bytes + LONG_READ_BYTES;
        let offset = host.stream_offset();
        let turn_start = self.turn_start.get().unwrap_or(offset);
        self.turn_start.set(Some(turn_start));
        let is_cheaper_later = follows_long_reads || offset >= turn_start + FULL_TURN_BYTES;
        let has_room = bytes < free.clamp(LONG_READ_BYTES, LONG_BATCH_BYTES) && !is_cheaper_later;
        if has_room {
            self.set_logged_bytes(connection, bytes);
        }
        has_room
    }

    /// No batch that was begun in an earlier leadership goes on (P10).
    pub(super) fn begin_leading<H: Handles>(&self, host: &impl Host<H>) {
        for connection in self.connections.borrow_mut().values_mut() {
            connection.is_listed = false;
            if let Some(mut issuer) = connection.issuer.take() {
                issuer.end_copy(host.copies());
                connection.is_barred = true;
            }
        }
        self.due.take();
        self.turn_start.take();
        self.last_write.take();
    }

    #[inline]
    fn list(&self, client: u64, connection: &mut Connection) {
        if connection.issuer.as_ref().is_some_and(Issuer::is_active) && !connection.is_listed {
            connection.is_listed = true;
            self.due.borrow_mut().active.push(client);
        }
    }

    /// Counts a command that the server may execute. Redis 7.0 filters a wrapped one twice.
    fn count<'w, H: Handles>(
        &self,
        host: &mut impl Host<H>,
        client: u64,
        connection: &mut Connection,
        (name, word): (&[u8], impl Fn(usize) -> Option<&'w [u8]>),
        class: Class,
    ) {
        self.begin_trailer(connection, name);
        let is_counted = !connection.is_stopped() && !connection.is_repeated && !is_wrapped(name);
        let Some(issuer) = connection.issuer.as_mut().filter(|_| is_counted) else { return };
        connection.has_too_many_words = connection.has_too_many_words && host.is(Fact::IsQueuing(client));
        let may_write = may_write(name, class);
        let offset = may_write.then(|| host.stream_offset());
        issuer.count((name, &word), offset);
        if let Some(offset) = offset {
            // A shared batch has only short commands.
            connection.has_too_many_words |= !issuer.tag.is_shared && has_too_many_words(word);
            if !host.is(Fact::IsBusy) {
                let (poison_command, has_too_many_words) =
                    (issuer.poison_command(), connection.has_too_many_words);
                self.last_write.set(Some(LastWrite { client, poison_command, offset, has_too_many_words }));
            }
            host.receipts().begin_giving();
            self.list(client, connection);
        } else if class == Class::Transaction && name.eq_ignore_ascii_case(b"watch") {
            let committed = host.receipts().committed().to_string();
            connection.send_note(host, client, &[committed.as_bytes()]);
        }
    }

    pub(super) fn came_while_busy<H: Handles>(
        &self,
        host: &mut impl Host<H>,
        client: u64,
        name: &[u8],
        class: Class,
    ) {
        if let Some(connection) = self.connections.borrow_mut().get_mut(&client) {
            // A busy server would execute the `MULTI` of a batch that is cut, and keep it for the next batch.
            connection.is_barred |= connection.is_cut;
            self.count(host, client, connection, (name, |_| None), class);
        }
    }

    /// The module has blocked the client, whose command has had no effect. Its node gets a note with `ids`, unless
    /// these are empty: see [`stream_ids`].
    pub fn park<H: Handles>(&self, host: &mut impl Host<H>, client: u64, ids: &[&[u8]]) {
        let mut connections = self.connections.borrow_mut();
        let Some(connection) = connections.get_mut(&client) else { return };
        if connection.progress != Progress::Delimited {
            connection.progress = Progress::Parked;
        }
        if let Some(issuer) = &mut connection.issuer {
            issuer.park();
            if !ids.is_empty() {
                connection.send_note(host, client, ids);
            }
        }
    }

    /// Tells the client's node that its blocking command has found nothing, before the command is sent back. `ids` are
    /// those of an `XREAD`, because any note on that command names them.
    pub fn note_found_nothing<H: Handles>(&self, host: &mut impl Host<H>, client: u64, ids: &[&[u8]]) {
        if let Some(connection) = self.connections.borrow().get(&client).filter(|it| it.issuer.is_some()) {
            connection.send_note(host, client, ids);
        }
    }

    /// The module answers a command that may have been parked, within its present callback.
    pub fn wake<H: Handles>(&self, host: &mut impl Host<H>, client: u64) {
        if let Some(connection) = self.connections.borrow_mut().get_mut(&client) {
            if connection.progress == Progress::Parked {
                self.await_end(host, client, connection, Progress::Served);
            }
            connection.issuer.iter_mut().for_each(Issuer::wake);
            self.list(client, connection);
        }
    }

    /// Whether the client's present command must not be executed, nor any other of its batch.
    pub fn is_barred(&self, client: u64) -> bool {
        self.connections.borrow().get(&client).is_some_and(Connection::is_stopped)
    }

    /// `RAFT.FORWARD CLOSE`: a node has lost the connection with this nonce, which carried `batch`. The gate must be open.
    pub fn close<H: Handles>(&self, host: &mut impl Host<H>, nonce: &[u8], batch: BatchName) {
        let connections = self.connections.borrow();
        let found = connections.iter().find(|(_, connection)| connection.nonce.as_bytes() == nonce);
        let client = found.map(|(client, _)| *client);
        drop(connections);
        if let Some(client) = client {
            // The server frees the client later, and its last receipt must come before the closing.
            self.forget(host, client);
            host.carry_out(Effect::CutOff(client));
            let connection =
                Connection { service: Service::Pipeline, is_barred: true, ..Connection::default() };
            self.connections.borrow_mut().insert(client, connection);
        }
        host.receipts().begin_giving();
        self.due.borrow_mut().closed.push(batch);
    }

    /// A planned hand-over begins. Logs that for each unshared batch, whose client may still be reading long replies
    /// when the connection ends. The sender must not take that end for a failure of this leader (P16).
    pub fn announce_hand_over<H: Handles>(&self, host: &impl Host<H>) {
        if !host.admits().is_open() {
            return;
        }
        let connections = self.connections.borrow();
        let unshared = connections.values().filter(|it| !it.is_shared());
        for issuer in unshared.filter_map(|connection| connection.issuer.as_ref()) {
            host.receipts().begin_giving();
            self.due.borrow_mut().closed.push(BatchName { number: HAND_OVER, ..issuer.tag.name });
        }
    }

    /// Logs the receipts of this turn. All its effects are in the stream, and the gate has yet to close its batch.
    pub fn end_turn<H: Handles>(&self, host: &mut impl Host<H>) {
        self.turn_start.take();
        let (mut connections, mut due) = (self.connections.borrow_mut(), self.due.borrow_mut());
        if due.active.is_empty() && due.ended.is_empty() && due.closed.is_empty() || !host.admits().is_open()
        {
            return;
        }
        let (offset, mut writer) = (host.stream_offset(), Writer::default());
        due.active.retain(|client| {
            let Some(Connection { issuer, nonce, is_listed, .. }) = connections.get_mut(client) else {
                return false;
            };
            *is_listed = issuer.as_mut().filter(|issuer| issuer.is_active()).is_some_and(|issuer| {
                issuer.collect(host, nonce.as_bytes());
                issuer.issue(offset, &mut writer, host.copies());
                issuer.is_active()
            });
            *is_listed
        });
        due.ended.drain(..).for_each(|mut issuer| issuer.issue(offset, &mut writer, host.copies()));
        due.closed.drain(..).for_each(|batch| writer.close(batch));
        writer.into_words().iter().for_each(|word| host.carry_out(Effect::Log(word)));
    }

    /// The cluster's secret gives no right to administer a server.
    pub(super) fn claim<'w, H: Handles>(
        &self,
        host: &mut impl Host<H>,
        client: impl Fn() -> Option<u64>,
        name: &[u8],
        word: impl Fn(usize) -> Option<&'w [u8]>,
        class: Class,
    ) -> Option<Word> {
        let second = || word(1);
        let mut connections = self.connections.borrow_mut();
        if connections.is_empty() {
            return None;
        }
        let client = client()?;
        let connection = connections.get_mut(&client)?;
        let is_among = |names: &[&[u8]]| names.iter().any(|word| name.eq_ignore_ascii_case(word));
        // Redis 7.0 filters it again after a pause of clients. It was counted when it came.
        if is_among(&[b"raft.denied"]) && second().is_some_and(|word| word.eq_ignore_ascii_case(b"exec")) {
            return None;
        }
        // Within `MULTI` the server would queue the redirection, so a transaction is cut off at its start.
        let may_cut = !connection.is_stopped() && !host.is(Fact::IsBusy) && !host.is(Fact::IsQueuing(client));
        // P20. A postponed command would hold up those of other clients, and change the order of their arrival.
        let meets_pause = connection.is_shared() && host.is(Fact::IsPaused) && host.admits().is_open();
        let is_cut = match class.writes() || matches!(class, Class::Publish | Class::Transaction) {
            true => may_cut && (meets_pause || !self.reserve_receipt(host, connection)),
            false => may_cut && connection.is_shared() && host.backlog(client) >= SHARED_BACKLOG_BYTES,
        };
        // A flush that fails makes the server drop the next reply, so only a command that can be cut off may follow one.
        // The delimiter of another client's long reply can also have exceeded the output limit, just before this command.
        let mut would_lose_reply = || !clear_output(host, client) || host.is(Fact::IsClosing(client));
        if is_cut || may_cut && connection.is_shared() && would_lose_reply() {
            connection.cut();
        }
        self.count(host, client, connection, (name, &word), class);
        // Redis 7.0 filters the wrapper of `INFO` again after a pause of clients.
        let is_wrapped_info = || connection.is_repeated && is_among(&[b"raft.topology"]);
        if !class.is_data()
            && class != Class::Unknown
            && !is_for_scripts(name, second, class)
            && !is_among(&LOCAL)
            && !is_queued_local(name)
            && !is_wrapped_info()
        {
            let is_no_touch =
                is_among(&[b"client"]) && second().is_some_and(|word| word.eq_ignore_ascii_case(b"no-touch"));
            return (!is_among(&HANDSHAKE) && !is_no_touch && !is_wrapped(name)).then_some(Word::Denied);
        }
        if meets_pause && connection.is_cut {
            return Some(Word::Later);
        }
        let leads = host.admits().leads() && !connection.is_outdated;
        connection.is_barred |= connection.is_pipelined() && !leads;
        let exceeds = connection.is_publisher && class != Class::Publish;
        (connection.is_stopped() || !leads || exceeds).then_some(Word::Raft)
    }

    /// A forwarded command is never forwarded again.
    pub(super) fn admission(&self, client: u64, class: Class, admits: Admits) -> Admission {
        match self.connections.borrow().get(&client) {
            Some(found) if found.is_publisher && class != Class::Publish => Admission::OnlyPublishes,
            Some(found) if found.is_stopped() || found.is_outdated || !admits.is_open() => {
                Admission::Redirected
            }
            _ => Admission::Runs,
        }
    }

    /// The error that tells a forwarding node that its command is not executed: see `net/forwarding/answers.rs`.
    pub fn redirect(&self, client: u64, words: &[&[u8]], leader: Option<&str>) -> String {
        let mut connections = self.connections.borrow_mut();
        let connection = connections.get_mut(&client).expect("the client is a node");
        if connection.is_cut && !connection.is_barred {
            return format!("LATER {}", connection.nonce);
        }
        connection.is_barred = connection.is_pipelined();
        let mut error = format!("MOVED 0 {} ", leader.unwrap_or("?"));
        for id in stream_ids(words) {
            error += &String::from_utf8_lossy(id);
            error.push(' ');
        }
        error + &connection.nonce
    }

    /// The error for the client's present command, if that is in a batch which was cut.
    pub fn error_if_cut(&self, client: u64) -> Option<String> {
        let is_cut = self.connections.borrow().get(&client).is_some_and(|found| found.is_cut);
        is_cut.then(|| self.redirect(client, &[], None))
    }

    /// The error for a command that would wait at a fence, if it came in a shared batch (P20). The sender then gives the
    /// command a connection of its own: after a few cuts, or at once if it has to replay a transaction.
    pub fn turn_away_shared(&self, client: u64, is_in_transaction: bool) -> Option<String> {
        {
            let mut connections = self.connections.borrow_mut();
            let connection = connections.get_mut(&client).filter(|found| found.is_shared())?;
            if !is_in_transaction {
                connection.cut();
            }
        }
        Some(self.redirect(client, &[], None))
    }

    /// The error for a command that was not executed, if a forwarding node has sent it. That node then sends the command
    /// again; any other error it would pass on to its client.
    pub fn unexecuted(&self, client: u64, leader: Option<&str>) -> Option<String> {
        self.has(client).then(|| self.redirect(client, &[], leader))
    }
}

/// Moves the earlier replies of a shared connection out of the server's output, where they would count against the limit
/// for the next client's reply (P21). Returns whether that reply has the whole limit.
fn clear_output<H: Handles>(host: &mut impl Host<H>, client: u64) -> bool {
    if !host.is(Fact::LimitsOutput) {
        return true;
    }
    for _ in 0..MAX_FLUSHES {
        let is_counted = match host.is(Fact::UndercountsBacklog) {
            true => host.is(Fact::HasReplies(client)),
            false => host.backlog(client) > 0,
        };
        if !is_counted {
            return true;
        }
        host.carry_out(Effect::Flush(client));
    }
    false
}
