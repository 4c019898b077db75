//! One client with forwarded commands: takes its commands, and gives it their replies.

use super::attempts::{Attempts, MIN_PAUSE};
use super::bookkeeping::Bookkeeping;
use super::pipeline::{Command, Pipeline, Refusal};
use super::pool::Purpose;
use super::reply_place::ReplyPlace;
use super::script_cache::{Hash, Script, ScriptCache};
use super::selections;
use super::sharing::Kind;
use super::transaction::{Destination, Verb};
use super::wait::{Interruption, Wait};
use crate::command_table::{Class, Step};
use crate::dispatch::unblock::Reason;
use crate::forwarding::command::{Encoder, SPOILER, encode, may_write};
use crate::forwarding::host::{Call, Disconnect, Effect, Fact, Handles, Host, is_on};
use crate::forwarding::script_reads;
use bytes::Bytes;
use redisraft_consensus::Term;
use redisraft_model::replies::errors::moved;
use redisraft_net::{ForwardedSession, Harm};
use std::collections::{HashSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// The replies of a burst are collected only up to this size. Beyond it they go into the server's output, where the
/// server's limits count them.
const MAX_JOINED_BYTES: usize = 16 << 10;

/// A connection to the leader that is lost is no interruption until this long after the commands were sent on it.
pub const BRIEF_LOSS: Duration = Duration::from_secs(1);

pub struct Client<H: Handles> {
    pub id: u64,
    pub pipeline: Pipeline<ReplyPlace<H>>,
    /// The replies that wait for the placeholder of a later command.
    joined: Vec<u8>,
    /// The bookkeeping for the commands that the transaction has queued, and their number.
    queued: (Bookkeeping, usize),
    /// How many outcomes of the client's batch wait for this node to catch up.
    pub held: usize,
    /// The number of the last batch, the node that it went to, and the term in which that node leads.
    pub batch: u64,
    pub node: u64,
    pub term: Term,
    /// How often a connection was lost in that term, and how often other clients have caused a cut, since the last reply.
    pub losses: u32,
    pub cuts: u32,
    /// If the current batch settles scripts for the client's next batch: the scripts that have no reply yet.
    pub settling: VecDeque<Script>,
    /// The connection that the client has for itself: for a batch that it does not share, or for its transaction.
    pub connection: Option<u64>,
    /// Set if no connection was available for the client's next batch.
    pub lacks: Option<Purpose>,
    /// A shutdown has ended the wait of the client's blocking command, which must not be sent again.
    pub is_hung_up: bool,
    pub attempts: Attempts,
    /// The term in which the client's first command was due.
    first_term: Option<u64>,
    /// The client's commands have met a failure or a change of leader, so the client may have given up on them.
    pub is_interrupted: bool,
    /// When the first commands were sent whose connection was then lost, unless a reply has come since.
    lost_since: Option<Duration>,
    /// The client's window of commands is full, so the server does not read from the client until all are answered.
    is_paused: bool,
    /// When the server was last told to write early, unless a reply has come since.
    written_early_at: Option<Duration>,
}

/// The session of the last command of any client. Most commands have the same session, and then share its memory.
#[derive(Default)]
pub struct LastSession(Option<Rc<ForwardedSession>>);

impl LastSession {
    fn share(&mut self, forwarded_session: ForwardedSession) -> Rc<ForwardedSession> {
        self.0.take_if(|last| **last != forwarded_session);
        self.0.get_or_insert_with(|| Rc::new(forwarded_session)).clone()
    }
}

/// The session of a message. The leader checks the rights of a shared user again, as this node may lag.
fn publisher<H: Handles>(host: &impl Host<H>, user: impl FnOnce() -> Vec<u8>) -> Rc<ForwardedSession> {
    Rc::new(if host.status().shares_config {
        ForwardedSession::publisher_for(&user())
    } else {
        ForwardedSession::publisher()
    })
}

/// The first placeholder that is in the client's output.
fn first_placeholder<H: Handles>(pipeline: &Pipeline<ReplyPlace<H>>) -> Option<&H::Placeholder> {
    pipeline.places().find_map(|place| match place {
        ReplyPlace::Reserved(placeholder) if H::takes_reply(placeholder) => Some(placeholder),
        _ => None,
    })
}

impl<H: Handles> Client<H> {
    /// The new client has no time to wait for a leader until [`Client::restart_wait`] is called.
    pub fn new(id: u64) -> Self {
        Client {
            id,
            pipeline: Pipeline::default(),
            joined: Vec::new(),
            queued: Default::default(),
            held: 0,
            batch: 0,
            node: 0,
            term: 0,
            losses: 0,
            cuts: 0,
            settling: VecDeque::new(),
            connection: None,
            lacks: None,
            is_hung_up: false,
            attempts: Attempts::new(Duration::ZERO, Duration::ZERO),
            first_term: None,
            is_interrupted: false,
            lost_since: None,
            is_paused: false,
            written_early_at: None,
        }
    }

    /// A new client, in the memory of an idle one if there is one.
    pub fn reusing(idle: Option<Box<Self>>, id: u64) -> Box<Self> {
        let Some(mut client) = idle else { return Box::new(Client::new(id)) };
        *client = Client { pipeline: client.pipeline.renew(), ..Client::new(id) };
        client
    }

    /// Records the term of the present leader, or that there is no leader.
    pub fn note_term(&mut self, term: Option<u64>) {
        self.is_interrupted |= term.is_none_or(|term| *self.first_term.get_or_insert(term) != term);
    }

    /// The connection has ended that had the client's commands. The leader may be well, and have closed it because of another
    /// client's reply.
    pub fn note_loss(&mut self, now: Duration) {
        self.lost_since.get_or_insert(now - self.attempts.since_sent(now));
    }

    fn may_have_given_up(&self, host: &impl Host<H>) -> bool {
        self.is_interrupted || self.lost_since.is_some_and(|since| host.now() > since + BRIEF_LOSS)
    }

    /// Fails if the client has closed its connection during an interruption (P14). The server does not read a client that
    /// has placeholders, so it has not noticed.
    ///
    /// A client that has closed only its sending side, as `nc` does, looks the same and still waits for replies. Therefore
    /// commands that meet no interruption are always sent.
    pub fn check_presence(&self, host: &impl Host<H>) -> Result<(), Disconnect> {
        match self.may_have_given_up(host) && host.is(Fact::HasHungUp(self.id)) {
            true => Err(Disconnect::HungUp),
            false => Ok(()),
        }
    }

    /// The leader has named a command of this client as the cause of this harm (P16).
    pub fn report_poison(&mut self, scripts: &mut ScriptCache, harm: Harm) {
        let sent = self.pipeline.sent();
        self.pipeline
            .commands()
            .take(sent)
            .for_each(|command| command.bookkeeping.report_poison(scripts, harm));
        for script in &self.settling {
            scripts.forget(&script.hash);
        }
        if !self.settling.is_empty() {
            let naming =
                self.pipeline.commands().filter(|command| !command.bookkeeping.named_scripts().is_empty());
            naming.for_each(|command| command.bookkeeping.evidence().report_poison(harm));
        }
    }

    /// The client's commands, or those that settle its scripts, are in this batch.
    pub fn note_sent(&mut self, batch: u64, node: u64, term: Term, now: Duration) {
        (self.batch, self.node, self.term, self.is_hung_up) = (batch, node, term, false);
        self.attempts.sends(node, now);
    }

    /// The connection of the batch is lost, perhaps because one of these commands has taken the leader down (P16).
    pub fn suspect_sent_commands(&mut self, now: Duration) {
        let (sent, time) = (self.pipeline.sent(), self.attempts.since_sent(now));
        for command in self.pipeline.commands().take(sent) {
            let is_blocking = command.verb == Verb::Block;
            command.bookkeeping.evidence().note_loss(self.term, is_blocking.then_some(time));
        }
    }

    /// Gives the first unanswered command the whole of `leader-wait-ms`.
    pub fn restart_wait(&mut self, host: &impl Host<H>) {
        self.attempts = Attempts::new(host.leader_wait(), host.now());
    }

    /// Sends the rest of the batch again without a pause. It has had no effect, and the leader has not failed.
    pub fn send_again_at_once(&mut self, host: &impl Host<H>) {
        self.pipeline.take_back();
        self.restart_wait(host);
    }

    /// The rest of the batch was not executed, and is sent again after a pause.
    pub fn retry(&mut self, scripts: &mut ScriptCache, now: Duration) -> Result<(), Disconnect> {
        self.pipeline.take_back();
        self.attempts.pause(now);
        self.rewind(scripts)
    }

    /// The connection of the client's transaction, if it has one, cannot be used any more.
    pub fn rewind(&mut self, scripts: &mut ScriptCache) -> Result<(), Disconnect> {
        self.pipeline.rewind(|words| (Bookkeeping::of_replayed(scripts, words), ReplyPlace::Hidden))
    }

    /// Adds the command of the calling client to the pipeline. Returns the client's user if a burst may follow. An
    /// `Err` is the reply to the command.
    pub fn push(
        &mut self,
        host: &mut impl Host<H>,
        (scripts, encoder, last_session): (&mut ScriptCache, &mut Encoder, &mut LastSession),
        call: Call,
        is_withheld: bool,
    ) -> Result<Option<H::User>, String> {
        let (mut words, class) = (call.words(), call.known.class);
        selections::keep_in_range(host, &mut words);
        let caches_script = host.is(Fact::HasTrackers)
            && script_reads::runs_script(call.word)
            && host.is(Fact::Caches(self.id));
        let asking = caches_script.then(|| script_reads::asking(words[0]));
        if let Some(name) = &asking {
            words[0] = name;
        }
        let is_only_message = class == Class::Publish && !self.pipeline.transaction.is_open() && !is_on(host);
        let forwarded_session = if is_only_message {
            publisher(host, || host.forwarded_session().user)
        } else {
            last_session.share(host.forwarded_session())
        };
        // An unknown command is not checked here, so that the client gets the leader's error for it.
        let authorized = if class == Class::Unknown { Ok(None) } else { host.authorize() };
        if authorized.is_err() {
            self.pipeline.transaction.spoil();
        }
        let (mut verb, forwarded_session, user, aborts) =
            match self.pipeline.transaction.destination(&words, class, forwarded_session) {
                Destination::Leader(verb, forwarded_session) => (verb, forwarded_session, authorized?, false),
                Destination::Abort(forwarded_session) => (Verb::Exec, forwarded_session, None, true),
                Destination::Refused(reason) => return Err(authorized.err().unwrap_or(reason)),
            };
        let executes = verb == Verb::Exec && !aborts && self.pipeline.transaction.is_queuing();
        let selections =
            executes.then(|| self.pipeline.transaction.take_selections()).filter(|it| !it.is_empty());
        let may_block = matches!(class, Class::Blocking { .. }) && !self.pipeline.transaction.is_queuing();
        if may_block && host.blocks(&words) {
            verb = Verb::Block;
        }
        let is_plain = matches!(class, Class::Read | Class::Write) && !self.pipeline.transaction.is_open();
        // Only plain commands share the encoder's blocks. Any other command may be kept for long, and would keep its
        // block alive.
        let encoded = if is_plain { encoder.encode(words.iter().copied()) } else { encode(&words) };
        // No command may follow one that can change the database, so that one fills the window too.
        let is_full = self.pipeline.is_filled_by(encoded.len()) || selections.is_some();
        let stops = is_withheld || self.is_parked() || is_full;
        let blocks = (stops || verb == Verb::Block) && call.is_fresh;
        let place = match blocks.then(|| host.block()).flatten() {
            Some(blocked) => ReplyPlace::Blocked(blocked),
            None if verb == Verb::Block && !self.is_parked() => ReplyPlace::Parked,
            None => {
                self.reserve_parked(host);
                ReplyPlace::Reserved(host.reserve(self.id))
            }
        };
        // The server must go on reading a client that waits for a key, to notice when it disconnects.
        if is_full && !self.is_paused && verb != Verb::Block && !self.is_parked() && !is_withheld {
            self.is_paused = true;
            host.carry_out(Effect::PauseReading(self.id));
        }
        if self.pipeline.unanswered() == 0 {
            self.restart_wait(host);
        }
        let begins_burst = is_plain && !stops && place.can_be_joined() && !host.is(Fact::Tracks(self.id));
        if aborts {
            let (encoded, forwarded_session, bookkeeping) =
                (encode(&[SPOILER]), forwarded_session.clone(), Bookkeeping::default());
            self.pipeline.push(Command {
                encoded,
                forwarded_session,
                verb: Verb::Other,
                kind: Kind::Exclusive,
                may_write: false,
                is_withheld,
                bookkeeping,
                place: ReplyPlace::Hidden,
            });
        }
        let mut bookkeeping =
            self.place_bookkeeping(Bookkeeping::of(host, scripts, self.id, class, &words), verb);
        selections.into_iter().for_each(|selections| bookkeeping.set_selections(selections));
        bookkeeping.accept(host, self.id, matches!(place, ReplyPlace::Reserved(_)));
        if verb == Verb::Block {
            *bookkeeping.wait_mut() = Wait::new(host.timeout(&words), call.known.step == Step::WatchLog);
        }
        let may_write =
            verb == Verb::Exec || !self.pipeline.transaction.is_queuing() && may_write(words[0], class);
        let kind = Kind::of(call.known, verb, call.name());
        self.pipeline.push(Command {
            encoded,
            forwarded_session,
            verb,
            kind,
            may_write,
            is_withheld,
            bookkeeping,
            place,
        });
        self.begin_wait(host);
        Ok(user.filter(|_| begins_burst))
    }

    /// Starts the timeout of a blocking command that has become the first.
    fn begin_wait(&mut self, host: &impl Host<H>) {
        self.pipeline.first_wait().into_iter().for_each(|wait| wait.begin(host.now()));
    }

    /// This node's own reply to the first command, if that must wait for a key no longer. It is true only while no attempt
    /// can have an effect.
    pub fn early_reply(&self, has_leader: bool, now: Duration) -> Option<&'static [u8]> {
        let first = self.pipeline.first()?;
        Some(match first.bookkeeping.wait()?.ending(has_leader, now)? {
            Reason::Error => b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n",
            Reason::Timeout if first.forwarded_session.resp3 => b"_\r\n",
            Reason::Timeout => b"*-1\r\n",
        })
    }

    /// The `CLIENT UNBLOCK` that is to end the first command.
    pub fn interruption(&self) -> Option<&Rc<Interruption>> {
        self.pipeline.first()?.bookkeeping.wait()?.interruption.as_ref()
    }

    /// Whether the first command is a blocking one whose timeout is over.
    pub fn is_overdue(&self, now: Duration) -> bool {
        self.pipeline.first().and_then(|first| first.bookkeeping.wait()).is_some_and(|it| it.is_overdue(now))
    }

    /// Whether the first command is a `RAFT.WATCH` whose timeout is over.
    pub fn is_overdue_watcher(&self, now: Duration) -> bool {
        self.pipeline
            .first()
            .and_then(|first| first.bookkeeping.wait())
            .is_some_and(|it| it.is_overdue_watcher(now))
    }

    /// Answers the first command with its [`Client::early_reply`].
    pub fn end_wait(&mut self, host: &mut impl Host<H>, reply: &[u8]) -> Result<(), Disconnect> {
        assert!(!self.is_sending(), "P1: a command that may take an element gets no other reply");
        self.check_presence(host)?;
        self.interruption().into_iter().for_each(|interruption| interruption.has_ended_wait.set(true));
        (self.losses, self.cuts) = (0, 0);
        self.restart_wait(host);
        self.answer(host, reply, None)
    }

    /// Returns the bookkeeping that goes with the reply to the next command.
    fn place_bookkeeping(&mut self, mut bookkeeping: Bookkeeping, verb: Verb) -> Bookkeeping {
        match verb {
            _ if !self.pipeline.transaction.is_queuing() => self.queued = Default::default(),
            Verb::Exec => return std::mem::take(&mut self.queued).0,
            Verb::Multi | Verb::Watch | Verb::Discard => {}
            _ => {
                self.queued.0.queue(&mut bookkeeping, self.queued.1);
                self.queued.1 += 1;
            }
        }
        bookkeeping
    }

    /// Whether a batch is under way.
    pub fn is_sending(&self) -> bool {
        self.pipeline.sent() > 0 || !self.settling.is_empty()
    }

    /// The scripts of the next batch that are not settled with the leader of `term`, each once.
    pub fn unsettled_scripts(&self, scripts: &ScriptCache, term: Term) -> VecDeque<Script> {
        let named = self.pipeline.next_batch().flat_map(|command| command.bookkeeping.named_scripts());
        let mut unsettled: VecDeque<_> =
            named.filter(|script| !scripts.is_settled(script, term)).cloned().collect();
        if unsettled.len() > 1 {
            let mut seen = HashSet::new();
            unsettled.retain(|script| seen.insert(script.hash));
        }
        unsettled
    }

    /// The leader has the script, or has been asked for it.
    pub fn settle_script(&mut self, scripts: &mut ScriptCache, hash: &Hash) {
        scripts.settle(hash, self.term);
        self.pipeline.commands().for_each(|command| command.bookkeeping.settle_script(hash, self.term));
    }

    /// The index of the last of these replies whose command has published a message.
    pub fn last_message(&self, replies: &[Bytes]) -> Option<usize> {
        let has_run = |reply: &[u8]| matches!(reply, [b':' | b'*', b'0'..=b'9', ..]);
        let answered = self.pipeline.iter().zip(replies).enumerate();
        answered
            .filter(|(_, (command, reply))| command.bookkeeping.publishes && has_run(reply))
            .map(|(at, _)| at)
            .last()
    }

    /// Adds the next command of a burst, unless it would fill the window.
    pub fn join(&mut self, encoded: Bytes, may_write: bool) -> bool {
        if self.pipeline.is_filled_by(encoded.len()) {
            return false;
        }
        let last = self.pipeline.commands().next_back().expect("a burst begins with a command");
        assert!(last.place.can_be_joined(), "only the end of a turn fills a place, and that ends the burst");
        let (place, forwarded_session) =
            (std::mem::replace(&mut last.place, ReplyPlace::Joined), last.forwarded_session.clone());
        let bookkeeping = Bookkeeping::of_plain(may_write);
        self.pipeline.push(Command {
            encoded,
            forwarded_session,
            verb: Verb::Other,
            kind: Kind::Plain,
            may_write,
            is_withheld: false,
            bookkeeping,
            place,
        });
        true
    }

    /// Frees the places of a client to which the server writes no more.
    pub fn abandon(mut self, host: &mut impl Host<H>) {
        self.resume_reading(host);
        self.pipeline.into_places().for_each(|place| place.fill(host, self.id, &mut Vec::new(), b""));
    }

    pub fn last_place(&mut self) -> Option<&mut ReplyPlace<H>> {
        self.pipeline.commands().next_back().map(|last| &mut last.place)
    }

    pub fn is_parked(&mut self) -> bool {
        matches!(self.last_place(), Some(ReplyPlace::Parked))
    }

    /// Reserves a place for each parked command. Call this before this node's server answers a command of the client
    /// itself.
    pub fn reserve_parked(&mut self, host: &mut impl Host<H>) {
        if self.is_parked() {
            let parked =
                self.pipeline.commands().filter(|command| matches!(command.place, ReplyPlace::Parked));
            parked.for_each(|command| command.place = ReplyPlace::Reserved(host.reserve(self.id)));
        }
    }

    /// Gives each command of a burst a placeholder of its own. After `CLIENT REPLY OFF` the server makes none, and long
    /// replies would pile up here.
    pub fn separate_bursts(&mut self, host: &mut impl Host<H>) {
        let mut joined = Vec::new();
        for place in self.pipeline.commands().map(|command| &mut command.place) {
            match place {
                ReplyPlace::Joined => joined.push(place),
                ReplyPlace::Reserved(shared) => joined.drain(..).for_each(|place| {
                    *place = host.reserve_before(shared).map_or(ReplyPlace::Joined, ReplyPlace::Reserved)
                }),
                _ => {}
            }
        }
    }

    /// Answers the first command with the leader's reply.
    pub fn pass_on(
        &mut self,
        host: &mut impl Host<H>,
        scripts: &mut ScriptCache,
        answer: &[u8],
    ) -> Result<(), Disconnect> {
        let (reply, read) = script_reads::split(answer);
        let first = self.pipeline.first().expect("a reply has a command");
        first.bookkeeping.selections().map_or(Ok(()), |selections| selections.apply(host, self.id, reply))?;
        let reply = first.bookkeeping.read(host, scripts, (self.node, self.term), reply);
        if !matches!(first.place, ReplyPlace::Hidden) {
            (self.losses, self.cuts) = (0, 0);
            (self.is_interrupted, self.lost_since) = (self.may_have_given_up(host), None);
        }
        self.answer(host, &reply, read)
    }

    /// `read`: see [`Bookkeeping::conclude`].
    fn answer(
        &mut self,
        host: &mut impl Host<H>,
        reply: &[u8],
        read: Option<Vec<&[u8]>>,
    ) -> Result<(), Disconnect> {
        let first = self.pipeline.commands().next().expect("a reply has a command");
        let (waits_for_key, bookkeeping) =
            (first.verb == Verb::Block, std::mem::take(&mut first.bookkeeping));
        let (place, reply) = self.pipeline.answer(reply)?;
        if matches!(place, ReplyPlace::Blocked(_) | ReplyPlace::Parked) && !waits_for_key {
            // The reply has no place in the output, so an invalidation may be before it.
            host.carry_out(Effect::InvalidateAll(self.id));
        }
        self.fill(host, place, reply);
        bookkeeping.conclude(host, self.id, read);
        Ok(())
    }

    /// Gives the client the reply to the command that has just left the pipeline.
    fn fill(&mut self, host: &mut impl Host<H>, mut place: ReplyPlace<H>, reply: &[u8]) {
        if self.joined.len() + reply.len() >= MAX_JOINED_BYTES
            && let (ReplyPlace::Joined, Some(shared)) = (&place, first_placeholder(&self.pipeline))
        {
            place = host.reserve_before(shared).map_or(place, ReplyPlace::Reserved);
        }
        place.fill(host, self.id, &mut self.joined, reply);
        self.written_early_at = None;
        self.begin_wait(host);
        if self.pipeline.first().is_none_or(|first| first.verb == Verb::Block) {
            self.resume_reading(host);
        }
        // After changes of role a blocking command may have a placeholder, which must not hold the earlier replies back.
        let waits_for_key = self.pipeline.first().is_some_and(|first| first.verb == Verb::Block);
        if waits_for_key && first_placeholder(&self.pipeline).is_some() {
            self.write_early(host, host.now());
        }
    }

    fn resume_reading(&mut self, host: &mut impl Host<H>) {
        if std::mem::take(&mut self.is_paused) {
            host.carry_out(Effect::ResumeReading(self.id));
        }
    }

    /// Lets the server write the replies that it has, although later replies are missing. The effect may cause another
    /// turn, so it is repeated at most once per `MIN_PAUSE`.
    pub fn write_early(&mut self, host: &mut impl Host<H>, now: Duration) {
        if self.written_early_at.is_none_or(|at| at + MIN_PAUSE <= now) {
            self.written_early_at = Some(now);
            host.carry_out(Effect::WriteUpTo(self.id, first_placeholder(&self.pipeline)));
        }
    }

    /// Refuses the first command, which no leader has executed.
    pub fn refuse(&mut self, host: &mut impl Host<H>, refusal: &Refusal) -> Result<(), Disconnect> {
        let error = match refusal {
            Refusal::Moved(address) => {
                let words = self.pipeline.first().expect("a command is refused").words();
                moved(if words.is_empty() { 0 } else { host.slot_of(&words) }, address)
            }
            Refusal::Error(reason) => reason.clone(),
        };
        let error = format!("-{error}\r\n");
        let (place, reply) = self.pipeline.refuse(refusal, error.as_bytes())?;
        self.fill(host, place, &reply);
        Ok(())
    }

    /// Handles a leader that declines commands in the session of the client's first command.
    pub fn fall_back(&mut self, host: &mut impl Host<H>, refusal: &Refusal) -> Result<(), Disconnect> {
        let continues = self.pipeline.continues();
        let first = self.pipeline.commands().next().expect("a command was declined");
        if first.verb != Verb::Publish || continues {
            return self.refuse(host, refusal);
        }
        if !first.forwarded_session.is_publisher() {
            first.forwarded_session = publisher(host, || first.forwarded_session.user.clone());
            return Ok(());
        }
        // The leader is of a release that takes no messages: only the subscribers of this node get it.
        let words = first.words();
        match (!words.is_empty()).then(|| host.publish_here(&words)).flatten() {
            Some(receivers) => self.answer(host, format!(":{receivers}\r\n").as_bytes(), None),
            None => self.refuse(host, refusal),
        }
    }
}
