//! The commands of one client that the leader's server is to execute, from their arrival to their replies.
//!
//! A [`Pipeline`] has at most one batch under way. The leader executes a batch in order, and executes nothing behind a command that
//! it has redirected. So the unanswered commands can be sent to the next leader without repeating or reordering any.

use super::bookkeeping::Bookkeeping;
use super::replay::{Replay, Step};
use super::sharing::{self, Access, Kind, Lane};
use super::transaction::{Transaction, TransactionStage, Verb};
use super::wait::Wait;
use crate::forwarding::command::{encode, stream_ids, words_of};
use crate::forwarding::host::Disconnect;
use bytes::Bytes;
use redisraft_consensus::Index;
use redisraft_model::replies::errors::moved;
use redisraft_net::ForwardedSession;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// A client with this many unanswered commands, or bytes of them, is blocked until they are answered.
const MAX_COMMANDS: usize = 1024;
const MAX_BYTES: usize = 1 << 20;
/// A batch for several databases is not shared, and its connection needs another handshake afterwards. That pays only
/// if it saves this many batches.
const MIN_SWITCHES: usize = 3;

const OK: &[u8] = b"+OK\r\n";
const QUEUED: &[u8] = b"+QUEUED\r\n";
const ABORTED: &[u8] = b"-EXECABORT Transaction discarded because of previous errors.\r\n";
/// The prefix of Redis's error for a rejected `EXEC`. The text of the underlying error is appended to it.
const ABORTED_BECAUSE: &str = "-EXECABORT Transaction discarded because of:";

/// The errors of `WATCH` that the commands on its keys will get as well.
const LASTING: [&[u8]; 3] = [b"-NOPERM", b"-MOVED", b"-CROSSSLOT"];

/// An unanswered command. `place` is the place of its reply in the client's output.
pub struct Command<S> {
    pub encoded: Bytes,
    pub forwarded_session: Rc<ForwardedSession>,
    pub verb: Verb,
    pub kind: Kind,
    /// It may have an effect on the log. In a transaction only `EXEC` does.
    pub may_write: bool,
    /// The command came during a shutdown, and is sent only if that is aborted.
    pub is_withheld: bool,
    pub bookkeeping: Bookkeeping,
    pub place: S,
}

impl<S> Command<S> {
    pub fn words(&self) -> Vec<&[u8]> {
        words_of(&self.encoded)
    }

    fn access(&self) -> Access {
        match self.may_write {
            true if self.bookkeeping.writes || self.bookkeeping.publishes => Access::Writes,
            true => Access::EndsReads,
            false => Access::Reads,
        }
    }
}

/// Why no leader executes a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The client must go to this address itself.
    Moved(String),
    Error(String),
}

/// A transaction that this node rejects, because no leader has accepted its `MULTI`.
struct Aborted {
    refusal: Refusal,
    /// Whether the client has seen `refusal` yet. `MULTI` gets `OK`, so the first queued command carries the error.
    is_reported: bool,
}

impl Aborted {
    /// An empty transaction has had no earlier error, so its `EXEC` names the cause.
    fn reply_to_exec(&self) -> Cow<'static, [u8]> {
        let cause = match &self.refusal {
            _ if self.is_reported => return ABORTED.into(),
            Refusal::Error(cause) => cause,
            Refusal::Moved(address) => &moved(0, address),
        };
        format!("{ABORTED_BECAUSE} {cause}\r\n").into_bytes().into()
    }
}

pub struct Pipeline<S> {
    commands: VecDeque<Command<S>>,
    bytes: usize,
    /// Length of the batch under way. Invariant: `sent <= commands.len()`.
    sent: usize,
    /// The maximum number of commands in the next batch. Commands after a cut are sent in vain, so the limit shrinks
    /// after a cut, and then grows again.
    limit: usize,
    /// The length of the next batch, if that is for several databases.
    switching: Option<usize>,
    /// The state of the client's transaction after its last command, if all unanswered commands succeed.
    pub transaction: Transaction,
    /// The stage of the transaction after the last reply.
    answered: TransactionStage,
    /// No leader took `MULTI`. This node refuses the rest of the transaction, as a replica of Redis Cluster does.
    aborted: Option<Aborted>,
    replay: Replay,
    /// How many commands at the front of `commands` come from `replay`.
    replayed: usize,
    /// The leader's note on the first command, if that is a `WATCH`.
    watched_since: Option<Index>,
}

impl<S> Default for Pipeline<S> {
    fn default() -> Self {
        Pipeline {
            commands: VecDeque::new(),
            bytes: 0,
            sent: 0,
            limit: MAX_COMMANDS,
            switching: None,
            transaction: Transaction::default(),
            answered: TransactionStage::None,
            aborted: None,
            replay: Replay::default(),
            replayed: 0,
            watched_since: None,
        }
    }
}

impl<S> Pipeline<S> {
    /// Returns a new pipeline that reuses the allocation of this idle pipeline.
    pub fn renew(&mut self) -> Pipeline<S> {
        assert!(self.is_idle(), "P2: no command passes to another client");
        Pipeline { commands: std::mem::take(&mut self.commands), ..Pipeline::default() }
    }

    /// Whether the pipeline has room for only a few commands.
    pub fn is_small(&self) -> bool {
        self.commands.capacity() <= 8
    }

    /// Continues a transaction that this node's server has begun.
    pub fn adopt(&mut self, replay: Replay) -> Option<()> {
        for step in replay.steps()? {
            self.transaction.note(step.verb, &step.encoded, &step.forwarded_session);
        }
        (self.answered, self.replay) = (self.transaction.stage(), replay);
        Some(())
    }

    pub fn unanswered(&self) -> usize {
        self.commands.len()
    }

    pub fn sent(&self) -> usize {
        self.sent
    }

    pub fn first(&self) -> Option<&Command<S>> {
        self.commands.front()
    }

    pub fn commands(&mut self) -> impl DoubleEndedIterator<Item = &mut Command<S>> {
        self.commands.iter_mut()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Command<S>> {
        self.commands.iter()
    }

    pub fn places(&self) -> impl Iterator<Item = &S> {
        self.commands.iter().map(|command| &command.place)
    }

    /// Whether no command is unanswered and no transaction is open, so that the client's next command may take another
    /// route.
    pub fn is_idle(&self) -> bool {
        self.commands.is_empty() && !self.transaction.is_open()
    }

    /// Whether the last command is an `EXEC` whose reply decides the client's database.
    pub fn awaits_database(&self) -> bool {
        self.commands.back().is_some_and(|last| last.bookkeeping.selections().is_some())
    }

    /// The error for the first command if the unanswered commands must not go to the leader of `term` (P16).
    pub fn poison_refusal(&self, term: u64) -> Option<&'static str> {
        self.commands.iter().find_map(|command| command.bookkeeping.refusal(term))
    }

    /// Whether another command of this length reaches `MAX_COMMANDS` or `MAX_BYTES`.
    pub fn is_filled_by(&self, bytes: usize) -> bool {
        self.commands.len() + 1 >= MAX_COMMANDS || self.bytes + bytes >= MAX_BYTES
    }

    /// Whether the first command needs the connection that carried the commands before it.
    pub fn continues(&self) -> bool {
        self.answered != TransactionStage::None
    }

    /// The refusal that the first command gets because its `MULTI` was refused.
    pub fn aborted(&self) -> Option<&Refusal> {
        self.aborted.as_ref().map(|aborted| &aborted.refusal)
    }

    pub fn push(&mut self, command: Command<S>) {
        self.transaction.note(command.verb, &command.encoded, &command.forwarded_session);
        self.bytes += command.encoded.len();
        self.commands.push_back(command);
    }

    /// The number of leading commands that have the same session.
    pub fn in_first_session(&self) -> usize {
        self.iter().take_while(|next| next.forwarded_session == self.commands[0].forwarded_session).count()
    }

    /// Decides whether the next batch is for several databases. Such a batch begins and ends outside of a transaction,
    /// because the next batch needs a handshake (P25). `is_allowed`: the leader is not known to refuse it.
    pub fn plan_switches(&mut self, is_allowed: bool) {
        self.switching = None;
        if !is_allowed || self.continues() || self.in_first_session() == self.commands.len() {
            return;
        }
        let (mut stage, mut switches) = (TransactionStage::None, 0);
        let mut last: &ForwardedSession = &self.commands[0].forwarded_session;
        for (at, next) in self.commands.iter().enumerate().take(self.limit) {
            let ForwardedSession { user, database, resp3, leaves_untouched } = &*next.forwarded_session;
            let fits = (user, *resp3, *leaves_untouched) == (&last.user, last.resp3, last.leaves_untouched)
                && matches!(next.verb, Verb::Other | Verb::Publish | Verb::Multi | Verb::Exec)
                && next.kind != Kind::Flush
                && next.bookkeeping.selections().is_none()
                && !next.is_withheld;
            if !fits {
                return;
            }
            switches += usize::from(*database != last.database);
            (stage, last) = (stage.after(next.verb), &next.forwarded_session);
            if switches >= MIN_SWITCHES && stage == TransactionStage::None {
                self.switching = Some(at + 1);
            }
        }
    }

    /// The commands that [`Pipeline::plan_switches`] has chosen, or else the leading commands that share one session.
    /// The batch ends after the check of a watch, a blocking command or a transaction that changes the database (P25),
    /// because the leader must answer these before anything more is sent.
    pub fn next_batch(&self) -> impl Iterator<Item = &Command<S>> {
        let mut is_complete = false;
        self.commands.iter().take(self.switching.unwrap_or(self.limit)).take_while(move |next| {
            let is_last =
                matches!(next.verb, Verb::Since | Verb::Block) || next.bookkeeping.selections().is_some();
            !std::mem::replace(&mut is_complete, is_last)
                && (self.switching.is_some() || next.forwarded_session == self.commands[0].forwarded_session)
                && !next.is_withheld
        })
    }

    /// Whether the next batch neither waits for a key nor leaves a transaction open.
    pub fn is_brief(&self) -> bool {
        let after = |stage: TransactionStage, next: &Command<S>| {
            (next.verb != Verb::Block).then(|| stage.after(next.verb))
        };
        self.next_batch().try_fold(self.answered, after) == Some(TransactionStage::None)
    }

    /// The lane of the next batch, if other clients may share that batch.
    pub fn lane(&self) -> Option<Lane> {
        let commands =
            self.next_batch().map(|command| (command.kind, command.access(), command.encoded.len()));
        (!self.continues() && self.switching.is_none() && self.is_brief())
            .then(|| sharing::lane(commands))
            .flatten()
    }

    /// Begins the next batch, and returns its commands.
    pub fn send(&mut self) -> impl Iterator<Item = &Command<S>> {
        assert_eq!(self.sent, 0, "a client has one batch under way");
        self.sent = self.next_batch().count();
        (self.limit, self.switching) = (MAX_COMMANDS.min(2 * self.limit), None);
        self.commands.range(..self.sent)
    }

    /// Shrinks the next batches, because the leader has cut this batch after `answered` of the client's commands.
    pub fn shorten_batches(&mut self, answered: usize) {
        self.limit = 2 * answered;
    }

    /// Ends a batch whose unanswered commands were not executed, and returns their number.
    pub fn take_back(&mut self) -> usize {
        std::mem::take(&mut self.sent)
    }

    /// The connection of the transaction is lost. Puts its answered commands before the others, each with the bookkeeping and the
    /// place that `complete` makes for its words.
    pub fn rewind(
        &mut self,
        mut complete: impl FnMut(&[&[u8]]) -> (Bookkeeping, S),
    ) -> Result<(), Disconnect> {
        assert_eq!(self.sent, 0, "P1: only commands that were not executed are sent again");
        if !self.continues() {
            return Ok(());
        }
        let steps = self.replay.steps().ok_or(Disconnect::Transaction)?;
        for command in self.commands.drain(..std::mem::replace(&mut self.replayed, steps.len())) {
            self.bytes -= command.encoded.len();
        }
        for Step { encoded, forwarded_session, verb } in steps.into_iter().rev() {
            let (bookkeeping, place) = complete(&words_of(&encoded));
            self.bytes += encoded.len();
            let (may_write, is_withheld) = (false, false);
            self.commands.push_front(Command {
                encoded,
                forwarded_session,
                verb,
                kind: Kind::Exclusive,
                may_write,
                is_withheld,
                bookkeeping,
                place,
            });
        }
        self.answered = TransactionStage::None;
        Ok(())
    }

    /// Drops a transaction that is about to be replayed only for its `EXEC`, which the caller refuses.
    pub fn drop_replay_before_exec(&mut self) {
        let is = |verb, command: &Command<S>| command.verb == verb;
        let is_queuing = self.commands.range(..self.replayed).any(|command| is(Verb::Multi, command));
        if is_queuing
            && !self.continues()
            && self.commands.get(self.replayed).is_some_and(|next| is(Verb::Exec, next))
        {
            (0..self.replayed).for_each(|_| drop(self.pop()));
            self.replay = Replay::default();
        }
    }

    /// Takes the leader's note on the first command.
    pub fn note(&mut self, words: &[Bytes]) {
        match (self.commands[0].verb, words) {
            (Verb::Watch, [index]) => self.watched_since = redisraft_text::number(index),
            _ => drop(self.resolve_ids(words)),
        }
        self.first_wait().into_iter().for_each(Wait::note_found_nothing);
    }

    /// The wait of the first command, if that may wait for a key.
    pub fn first_wait(&mut self) -> Option<&mut Wait> {
        let first = self.commands.front_mut().filter(|first| first.verb == Verb::Block)?;
        Some(first.bookkeeping.wait_mut())
    }

    /// Gives a first command that is about to be sent the rest of its timeout.
    pub fn shorten_timeout(&mut self, now: Duration) {
        let Some((position, rest)) = self.first_wait().and_then(|wait| wait.attempt(now)) else { return };
        let mut words = self.commands[0].words();
        if let Some(timeout) = words.get_mut(position) {
            *timeout = rest.as_bytes();
            self.replace_first(encode(&words));
        }
    }

    fn replace_first(&mut self, encoded: Bytes) {
        self.bytes = self.bytes - self.commands[0].encoded.len() + encoded.len();
        self.commands[0].encoded = encoded;
    }

    /// Replaces each `$` of a redirected `XREAD` by the id that it meant on that leader. Returns `false` if the leader has not
    /// named the ids: sent again, the command could miss entries.
    pub fn resolve_ids(&mut self, ids: &[Bytes]) -> bool {
        let words = self.commands[0].words();
        let asked = stream_ids(&words);
        if !asked.contains(&&b"$"[..]) {
            return true;
        }
        if asked.len() != ids.len() {
            return false;
        }
        let before = words[..words.len() - ids.len()].iter().copied();
        let encoded = encode(&before.chain(ids.iter().map(|id| &id[..])).collect::<Vec<_>>());
        self.replace_first(encoded);
        true
    }

    /// Takes the first command off, and returns its place with the reply for the client.
    pub fn answer<'r>(&mut self, reply: &'r [u8]) -> Result<(S, &'r [u8]), Disconnect> {
        let verb = self.commands[0].verb;
        let (before, expected) = (self.answered, self.answered.after(verb));
        // EXEC ends a transaction whatever it answers.
        if reply == OK || verb == Verb::Exec {
            self.answered = expected;
        } else if expected != before
            || matches!(verb, Verb::Watch | Verb::Since) && expected == TransactionStage::Watching
        {
            // The commands behind this one were accepted for another state of the transaction.
            let is_lasting = LASTING.iter().any(|code| reply.starts_with(code));
            if self.commands.len() > 1 || !is_lasting {
                return Err(Disconnect::Transaction);
            }
        }
        if self.replayed == 0 && (self.continues() || before != TransactionStage::None) {
            self.remember(before, reply);
        }
        Ok((self.pop(), reply))
    }

    /// Keeps the first command for a replay, if it is a part of the transaction. `before` is the transaction's stage
    /// before the command.
    fn remember(&mut self, before: TransactionStage, reply: &[u8]) {
        let Command { encoded, forwarded_session, verb, .. } = &self.commands[0];
        let step =
            Step { encoded: encoded.clone(), forwarded_session: forwarded_session.clone(), verb: *verb };
        match (before, self.answered, verb) {
            (_, TransactionStage::None, _) => self.replay = Replay::default(),
            // Servers differ on whether these two spoil a transaction.
            (TransactionStage::Queuing, _, Verb::Multi | Verb::Watch) => self.replay.queue(step),
            (TransactionStage::Queuing, ..) if reply != QUEUED => self.replay.spoil(step.forwarded_session),
            (_, TransactionStage::Queuing, _) => self.replay.queue(step),
            (.., Verb::Watch) if reply == OK => self.replay.watch(step, self.watched_since),
            _ => {}
        }
    }

    /// As [`Self::answer`], for a command that no leader has executed. `error` is `refusal` as a reply.
    pub fn refuse<'r>(
        &mut self,
        refusal: &Refusal,
        error: &'r [u8],
    ) -> Result<(S, Cow<'r, [u8]>), Disconnect> {
        let verb = self.commands[0].verb;
        if let Some(aborted) = &mut self.aborted {
            let reply = match verb {
                Verb::Exec => aborted.reply_to_exec(),
                Verb::Discard => OK.into(),
                _ => {
                    aborted.is_reported = true;
                    return Ok((self.pop(), error.into()));
                }
            };
            self.aborted = None;
            return Ok((self.answer(&reply)?.0, reply));
        }
        match verb {
            _ if self.continues() || self.replayed > 0 => Err(Disconnect::Transaction),
            Verb::Multi => {
                self.aborted = Some(Aborted { refusal: refusal.clone(), is_reported: false });
                Ok((self.answer(OK)?.0, OK.into()))
            }
            // The error may be temporary, and the transaction after the failed WATCH would then run unguarded.
            Verb::Watch if matches!(refusal, Refusal::Error(_)) => Err(Disconnect::Transaction),
            _ => Ok((self.pop(), error.into())),
        }
    }

    fn pop(&mut self) -> S {
        let command = self.commands.pop_front().expect("a reply has a command");
        self.bytes -= command.encoded.len();
        (self.sent, self.replayed) = (self.sent.saturating_sub(1), self.replayed.saturating_sub(1));
        self.watched_since = None;
        if self.commands.is_empty() {
            self.transaction.settle(self.answered);
        }
        command.place
    }

    pub fn into_places(self) -> impl Iterator<Item = S> {
        self.commands.into_iter().map(|command| command.place)
    }
}

#[cfg(test)]
mod tests {
    use super::super::transaction::Destination;
    use super::*;
    use crate::command_table::Class;

    fn forwarded_session(database: i32) -> Rc<ForwardedSession> {
        Rc::new(ForwardedSession {
            user: b"default".to_vec(),
            database,
            resp3: false,
            leaves_untouched: false,
        })
    }

    fn push(pipeline: &mut Pipeline<()>, line: &str, database: i32) {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let (encoded, verb) = (encode(&words), Verb::of(words[0], Class::Local));
        pipeline.push(Command {
            encoded,
            forwarded_session: forwarded_session(database),
            verb,
            kind: Kind::Plain,
            may_write: true,
            is_withheld: false,
            bookkeeping: Bookkeeping::default(),
            place: (),
        });
    }

    fn pipeline(lines: &[&str]) -> Pipeline<()> {
        let mut pipeline = Pipeline::default();
        lines.iter().for_each(|line| push(&mut pipeline, line, 0));
        pipeline
    }

    #[test]
    fn only_unanswered_commands_are_sent_again_and_a_batch_has_one_forwarded_session() {
        let mut pipeline = pipeline(&["INCR a", "INCR b"]);
        push(&mut pipeline, "INCR c", 1);
        assert_eq!(pipeline.send().count(), 2);
        pipeline.answer(b":1\r\n").unwrap();
        assert_eq!(pipeline.take_back(), 1);
        assert_eq!(Vec::from_iter(pipeline.send().map(Command::words)), [[&b"INCR"[..], b"b"]]);
        pipeline.answer(b":1\r\n").unwrap();
        assert_eq!(pipeline.send().next().unwrap().forwarded_session.database, 1);
    }

    #[test]
    fn a_transaction_that_no_leader_takes_is_refused_as_a_whole() {
        let mut pipeline = pipeline(&["MULTI", "INCR a", "EXEC"]);
        for expected in [OK, b"-MOVED", ABORTED] {
            assert_eq!(pipeline.refuse(&Refusal::Moved("h:1".into()), b"-MOVED"), Ok(((), expected.into())));
        }
        assert!(pipeline.is_idle() && pipeline.aborted().is_none());
    }

    #[test]
    fn exec_of_an_empty_transaction_names_its_redirection() {
        let (mut pipeline, moved) = (pipeline(&["MULTI", "EXEC"]), Refusal::Moved("h:1".into()));
        for expected in [OK, b"-EXECABORT Transaction discarded because of: MOVED 0 h:1\r\n"] {
            assert_eq!(pipeline.refuse(&moved, b"-MOVED"), Ok(((), expected.into())));
        }
    }

    #[test]
    fn a_client_never_goes_on_without_its_transaction() {
        let down = Refusal::Error("CLUSTERDOWN".into());
        assert_eq!(pipeline(&["WATCH a"]).refuse(&down, b"-"), Err(Disconnect::Transaction));
        assert_eq!(pipeline(&["MULTI"]).answer(b"-BUSY\r\n"), Err(Disconnect::Transaction));
        assert_eq!(pipeline(&["MULTI", "INCR a"]).answer(b"-NOPERM\r\n"), Err(Disconnect::Transaction));
        let mut begun = pipeline(&["MULTI", "INCR a"]);
        begun.answer(OK).unwrap();
        assert_eq!(begun.refuse(&down, b"-"), Err(Disconnect::Transaction));
        let mut forbidden = pipeline(&["MULTI"]);
        forbidden.answer(b"-NOPERM\r\n").unwrap();
        assert!(forbidden.is_idle());
    }

    #[test]
    fn a_command_that_the_leader_does_not_see_spoils_the_transaction() {
        for (name, class, database) in [("set", Class::Write, 1), ("subscribe", Class::Local, 0)] {
            let mut transaction = pipeline(&["MULTI"]).transaction;
            let place = transaction.destination(&[name.as_bytes()], class, forwarded_session(database));
            assert!(matches!(place, Destination::Refused(_)), "{name}");
            assert_eq!(
                transaction.destination(&[b"EXEC"], Class::Local, forwarded_session(0)),
                Destination::Abort(forwarded_session(0))
            );
        }
    }

    #[test]
    fn a_transaction_ends_as_on_the_server() {
        assert!(pipeline(&["MULTI", "UNWATCH"]).transaction.is_queuing());
        assert!(pipeline(&["WATCH a", "EXEC", "DISCARD"]).transaction.is_open());
        assert!(!pipeline(&["WATCH a", "UNWATCH"]).transaction.is_open());
        assert!(!pipeline(&["WATCH a", "MULTI", "DISCARD"]).transaction.is_open());
    }

    #[test]
    fn xread_is_sent_again_only_with_the_ids_of_its_first_leader() {
        let mut pipeline = pipeline(&["XREAD BLOCK 0 STREAMS a b $ 5"]);
        assert!(!pipeline.resolve_ids(&[]));
        assert!(pipeline.resolve_ids(&["7-1".into(), "5".into()]));
        assert_eq!(pipeline.first().unwrap().words().join(&b' '), b"XREAD BLOCK 0 STREAMS a b 7-1 5");
    }
}
