//! The protocol on one connection to the leader's server.
//!
//! ```text
//!   RAFT.FORWARD <service>                      -> <nonce>
//!   RAFT.FORWARD <user> <database> <proof>      -> +OK          (again when user, database or secret change)
//!                                                             (and after a `SELECT` of another database)
//!   HELLO <version>                             -> ..           (when the protocol changes)
//!   CLIENT NO-TOUCH on|off                      -> ..           (when that changes; older servers refuse it)
//!   RAFT.FORWARD SWITCHES                       -> +OK          (before the first switch; release 0.6.0 refuses it)
//!   [<tag>] <command> [<switch>] <command> ..   -> <reply> <reply> ..
//! ```
//!
//! | service | the server |
//! |---|---|
//! | `PIPELINE` | executes nothing behind a command that it has redirected |
//! | `ENDORSED` | also understands tags, takes several batches at a time, may cut a batch short, names the command in a poison report, and puts a delimiter behind each answer after the nonce (`framing.rs`). Shared batches need that (P23) |
//!
//! A batch without a tag needs only `PIPELINE`. A Redis 7.0 refuses `ENDORSED` until the module can tell who sends a
//! command, and is then asked for `PIPELINE` too.

use super::answers::{Aside, PoisonCommand};
use super::framing::{Bounds, Delimiter, Framing};
use super::proof::{admission, introduction};
use super::window::Window;
use super::{DECLINED, ForwardedSession, ONLY_FOR_NODES, event};
use crate::reactor::{Reactor, Readiness};
use crate::send_queue::SendQueue;
use crate::socket::{Filled, Socket};
use crate::{BatchOutcome, Forward, Switch, Tag};
use bytes::{Buf, Bytes, BytesMut};
use mio::Token;
use redisraft_model::links::PROBE_CONNECTION;
use redisraft_model::tickets::{Credential, Stale};
use redisraft_resp::{Reply, RespError, encode_command, parse_reply, write_array_header, write_bulk};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;

/// How long the server may leave bytes unacknowledged or unread. A busy server takes its time, and a new leader ends the wait sooner.
const SILENCE: Duration = Duration::from_secs(60);

/// A buffer that outgrows `LONG_INPUT_BYTES` gets `MAPPED_BYTES` at once. Allocators give such a large block its own
/// mapping, so only its used pages take memory, and they return to the system when the reply is freed. If the buffer
/// doubled instead, the allocator would keep the smaller blocks.
const LONG_INPUT_BYTES: usize = 2 << 20;
const MAPPED_BYTES: usize = 32 << 20;

pub(super) struct Session {
    socket: Option<Socket>,
    pub step: Step,
    /// The server's challenge for this connection.
    nonce: Vec<u8>,
    /// The session that the server has accepted.
    forwarded_session: Option<ForwardedSession>,
    /// The credential of the last proof that was sent.
    proven_with: Option<Credential>,
    /// That proof was only the credential's [`introduction`].
    is_introduction: bool,
    /// A `MULTI` has been sent and not ended, so the server would queue a proof.
    is_queuing: bool,
    /// A switch or `SELECT` to another database than that of `forwarded_session` has been sent. Only a proof undoes it.
    may_have_left_database: bool,
    /// The server has said that it knows a [`Switch`].
    knows_switches: bool,
    /// The first batch under way.
    pub request: Option<Forward>,
    /// How many commands of the batch were put into the output, and how many are answered.
    sent: usize,
    answered: usize,
    /// The server has cut the batch short. It answers each remaining command with [`Aside::Later`].
    is_cut: bool,
    /// The shared batches behind `request`, and how many of them were put into the output.
    appended: VecDeque<Forward>,
    appended_sent: usize,
    service: Service,
    /// The server was asked for receipts, whatever it has answered.
    has_asked: bool,
    /// A tag with an endorser has been sent.
    was_endorsed: bool,
    /// The server is of release 0.6.0, which takes a user's `born` for a part of its name.
    omits_born: bool,
    framing: Framing,
    window: Window,
}

/// What the server is asked for, or has promised.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
    Pipeline,
    Endorsed,
}

impl Service {
    /// The tag as a server with this service understands it.
    fn understood(self, tag: Option<Tag>) -> Option<Tag> {
        tag.filter(|_| self == Service::Endorsed)
    }
}

/// The next thing that a session waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Connection,
    Nonce,
    Admission,
    Protocol,
    Touching,
    Switching,
    Reply,
    /// The client's next batch.
    Command,
}

/// Why a connection is given up.
pub(super) enum Failure {
    /// The server has said that it does not execute the commands.
    Answered(BatchOutcome),
    Broken(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Broken(error.to_string())
    }
}

impl From<RespError> for Failure {
    fn from(error: RespError) -> Failure {
        Failure::Broken(format!("invalid answer: {error}"))
    }
}

impl Session {
    /// Closes the sending side. The server drops a command that waits for a key, and still answers one that it has executed.
    pub fn hang_up(&self) {
        if let Some(socket) = &self.socket {
            // A connection that is broken already ends by itself.
            let _ = socket.stream().shutdown(std::net::Shutdown::Write);
        }
    }

    pub fn new(request: Forward) -> Session {
        Session {
            socket: None,
            step: Step::Connection,
            nonce: Vec::new(),
            forwarded_session: None,
            proven_with: None,
            is_introduction: false,
            is_queuing: false,
            may_have_left_database: false,
            knows_switches: false,
            request: Some(request),
            sent: 0,
            answered: 0,
            is_cut: false,
            appended: VecDeque::new(),
            appended_sent: 0,
            service: Service::Pipeline,
            has_asked: false,
            was_endorsed: false,
            omits_born: false,
            framing: Framing::new(None),
            window: Window::Open(0),
        }
    }

    pub fn connect(&mut self, socket: Socket) {
        self.socket = Some(socket);
    }

    /// Takes the socket out of the session. The handshake starts again on the next socket.
    pub fn disconnect(&mut self) -> Option<Socket> {
        (self.step, self.forwarded_session, self.framing) = (Step::Connection, None, Framing::new(None));
        (self.omits_born, self.knows_switches) = (false, false);
        self.socket.take()
    }

    pub fn note(&mut self, readiness: Readiness) {
        self.socket().note(readiness);
    }

    /// The node and the socket, if a command is under way.
    pub fn carrying(&self) -> Option<(u64, Token)> {
        let socket = self.socket.as_ref().filter(|_| self.step == Step::Reply)?;
        Some((self.request.as_ref()?.node, socket.token))
    }

    /// The number of the batch whose replies come next.
    pub fn awaited(&self) -> Option<u64> {
        self.request.as_ref().filter(|_| self.step == Step::Reply).map(|request| request.number)
    }

    /// Whether untagged commands are under way, whose outcome the log will not show.
    pub fn lacks_receipts(&self) -> bool {
        self.step == Step::Reply && self.tag().is_none()
    }

    fn tag(&self) -> Option<Tag> {
        self.service.understood(self.request.as_ref()?.tag)
    }

    /// Whether the session is idle and fit for `request`, and the server has not closed the connection meanwhile.
    pub fn is_usable(&mut self, request: &Forward, reactor: &mut Reactor) -> bool {
        // A tag applies until the next tag, so the server would treat an untagged batch as a part of the last tagged
        // batch. An endorsement must not cover later commands (P26), not even to keep a transaction.
        let is_alike = request.tag.is_some() == self.has_asked;
        let is_served = !request.is_shared() || self.service == Service::Endorsed;
        if self.step != Step::Command || !is_served || !is_alike && (!request.continues || self.was_endorsed)
        {
            return false;
        }
        let socket = self.socket();
        socket.note(Readiness { readable: true, ..Readiness::leftover(socket.token) });
        matches!(socket.fill(reactor), Ok(Filled::Drained)) && socket.input.is_empty()
    }

    fn has_tried(&self, credential: &Credential) -> bool {
        self.proven_with.as_ref().is_some_and(|proven| proven.is_same(credential))
    }

    fn has_proven(&self, credential: &Credential) -> bool {
        self.has_tried(credential) && !self.is_introduction
    }

    /// Whether commands would be cut off if the server stopped accepting the secret that this node has used before.
    pub fn depends_on_former_secret(&self, credential: &Credential) -> bool {
        !self.has_proven(credential) && (self.is_queuing || self.step == Step::Reply)
    }

    /// Begins a new batch on a usable connection.
    pub fn begin(&mut self, credential: &Credential, reactor: &mut Reactor) -> Result<(), Failure> {
        // The server may have refused the `MULTI`.
        self.is_queuing &= self.request.as_ref().is_some_and(|request| request.continues);
        self.go_on(credential);
        Ok(self.socket().flush(reactor)?)
    }

    /// Adds a batch behind those that are under way.
    pub fn append(&mut self, request: Forward) {
        assert!(request.is_shared(), "only shared batches follow each other without waiting");
        self.appended.push_back(request);
    }

    pub fn send_appended(&mut self, credential: &Credential, reactor: &mut Reactor) -> Result<(), Failure> {
        self.write_appended(credential);
        Ok(self.socket().flush(reactor)?)
    }

    /// Writes the appended batches to the output. A batch that needs a new proof waits for the replies to the earlier
    /// batches.
    fn write_appended(&mut self, credential: &Credential) {
        if self.step != Step::Reply || !self.has_proven(credential) {
            return;
        }
        let output = &mut self.socket.as_mut().expect("it is connected").output;
        for request in self.appended.range(self.appended_sent..) {
            if Some(&request.forwarded_session) != self.forwarded_session.as_ref() {
                return;
            }
            let tag = self.service.understood(request.tag);
            self.was_endorsed |= tag.is_some_and(|tag| tag.endorser.is_some());
            write_commands(output, tag.map(|tag| tag.on(&self.nonce)), request, 0);
            self.appended_sent += 1;
        }
    }

    /// `share`: see `window.rs`.
    pub fn serve(
        &mut self,
        credential: &Credential,
        share: usize,
        reactor: &mut Reactor,
    ) -> Result<(), Failure> {
        if self.step == Step::Connection {
            let socket = self.socket();
            if !socket.is_connected()? {
                return Ok(());
            }
            socket.set_options(SILENCE)?;
            self.has_asked = self.request.as_ref().is_some_and(|request| request.tag.is_some());
            self.ask_for(if self.has_asked { Service::Endorsed } else { Service::Pipeline });
        }
        let (room, progress) = (self.window.room(share), (self.awaited(), self.answered));
        let socket = self.socket();
        if room == 0 {
            return Ok(socket.flush(reactor)?);
        }
        let (before, buffered) = (socket.received_bytes, socket.input.len());
        let filled = socket.fill_within(room, reactor);
        let count = socket.input.len() - buffered;
        reactor.forwarded_bytes += socket.received_bytes - before;
        // Replies that came before a failure still count.
        self.listen(credential, reactor)?;
        match filled? {
            Filled::Closed => Err(Failure::Broken("closed by the server".into())),
            Filled::Drained | Filled::Budget => {
                self.move_window(count, (self.awaited(), self.answered) != progress, share, reactor);
                Ok(self.socket().flush(reactor)?)
            }
        }
    }

    fn move_window(&mut self, count: usize, has_replies: bool, share: usize, reactor: &mut Reactor) {
        let (Step::Reply, Some(request), Some(socket)) = (self.step, &self.request, &mut self.socket) else {
            self.window = Window::Open(0);
            return;
        };
        self.window = self.window.after_read(count, has_replies, &socket.input, share);
        if socket.input.len() > LONG_INPUT_BYTES && socket.input.capacity() < MAPPED_BYTES {
            socket.input.reserve(MAPPED_BYTES);
        }
        if let Window::Paused(size) = self.window {
            // Copy the start of the next reply, which would otherwise keep the buffer of all earlier replies alive.
            socket.input = BytesMut::from(&socket.input[..]);
            reactor.events.push(event(request.client, request.number, BatchOutcome::Paused { size }));
        }
    }

    /// Reads on after [`BatchOutcome::Paused`].
    pub fn resume(&mut self, reactor: &mut Reactor) {
        if let Some(socket) = &self.socket {
            self.window = self.window.resumed(socket.input.len());
            reactor.remember(socket.token);
        }
    }

    /// The numbers and outcomes of the batches under way when the connection ends.
    pub fn conclude(&mut self, failure: Failure) -> Vec<(u64, BatchOutcome)> {
        let is_tagged = self.tag().is_some();
        // A server does not execute a command that was only partly sent.
        let is_first_sent = self.step == Step::Reply
            && (self.sent - self.answered > 1 || self.appended_sent > 0 || self.socket().output.is_empty());
        let sent = usize::from(is_first_sent) + self.appended_sent;
        let requests = self.request.take().into_iter().chain(self.appended.drain(..));
        let conclude = |(at, request): (usize, Forward)| {
            let outcome = match &failure {
                Failure::Answered(outcome) => outcome.clone(),
                Failure::Broken(reason) if at >= sent => BatchOutcome::NotSent(reason.clone()),
                Failure::Broken(reason) if is_tagged => {
                    log::debug!("lost the connection of forwarded batch {}: {reason}", request.number);
                    let nonce = Bytes::copy_from_slice(&self.nonce);
                    BatchOutcome::InDoubt { nonce }
                }
                Failure::Broken(reason) => BatchOutcome::Unknown(reason.clone()),
            };
            (request.number, outcome)
        };
        requests.enumerate().map(conclude).collect()
    }

    /// Reads a poison report from the server's last bytes, and returns the outcome of the batch that it names. The
    /// connection is of no use afterwards.
    pub fn read_poison_report(&mut self, reactor: &mut Reactor) -> Option<(u64, BatchOutcome)> {
        let first = self.awaited()?;
        let poison_command = PoisonCommand::of_last_bytes(&self.socket().read_last_bytes(reactor))?;
        let harm = poison_command.harm();
        if self.service == Service::Pipeline || poison_command == PoisonCommand::UNNAMED {
            let is_shared = self.request.as_ref()?.is_shared();
            return (!is_shared).then_some((first, BatchOutcome::Poisoned { position: None, harm }));
        }
        self.request.iter().chain(&self.appended).find_map(|request| {
            let position = Some(poison_command.position_in(request.tag?.name)?);
            Some((request.number, BatchOutcome::Poisoned { position, harm }))
        })
    }

    fn socket(&mut self) -> &mut Socket {
        self.socket.as_mut().expect("it is connected, or connecting")
    }

    fn say(&mut self, words: &[&[u8]], step: Step) {
        let mut command = BytesMut::new();
        encode_command(&mut command, words);
        self.socket().output.push(command.freeze());
        self.step = step;
    }

    fn ask_for(&mut self, service: Service) {
        self.service = service;
        match service {
            Service::Pipeline => self.say(&[b"RAFT.FORWARD", b"PIPELINE"], Step::Nonce),
            Service::Endorsed => self.say(&[b"RAFT.FORWARD", b"ENDORSED"], Step::Nonce),
        }
    }

    /// Handles all complete answers in the input buffer.
    fn listen(&mut self, credential: &Credential, reactor: &mut Reactor) -> Result<(), Failure> {
        loop {
            let step = self.step;
            let input = &mut self.socket.as_mut().expect("it is connected").input;
            match step {
                Step::Command if input.is_empty() => return Ok(()),
                Step::Command => return Err(Failure::Broken("an answer without a question".into())),
                Step::Reply => {
                    let mut replies = Vec::with_capacity(self.sent - self.answered);
                    let answered = self.answered;
                    let aside = self.take_replies(&mut replies);
                    let Forward { client, number, .. } =
                        *self.request.as_ref().expect("its replies are awaited");
                    if !replies.is_empty() {
                        reactor.events.push(event(client, number, BatchOutcome::Replies(replies)));
                    }
                    match aside? {
                        Some(Aside::Redirection(stream_ids)) => {
                            return Err(Failure::Answered(BatchOutcome::Elsewhere { stream_ids }));
                        }
                        Some(Aside::Note(words)) => {
                            reactor.events.push(event(client, number, BatchOutcome::Note(words)))
                        }
                        _ if self.answered > answered => self.send_next(credential, reactor),
                        _ => return Ok(()),
                    }
                }
                _ => {
                    let Some(Bounds { length, next }) = self.framing.find(input)? else { return Ok(()) };
                    let reply = parse_answer(step, &input[..length])?;
                    input.advance(next);
                    let is_unknown =
                        matches!(&reply, Reply::Error(text) if text.starts_with("ERR wrong number"));
                    if step == Step::Nonce && is_unknown && self.service == Service::Endorsed {
                        if self.request.as_ref().is_some_and(Forward::is_shared) {
                            return Err(Failure::Answered(BatchOutcome::CannotShare));
                        }
                        self.ask_for(Service::Pipeline);
                        continue;
                    }
                    // A rotation of the secret may have ended while the proof was on its way.
                    if step == Step::Admission
                        && matches!(reply, Reply::Error(_))
                        && !self.has_tried(credential)
                    {
                        self.prove(credential);
                        continue;
                    }
                    self.greeted(reply)?;
                    self.go_on(credential);
                }
            }
        }
    }

    /// Moves complete replies into `replies`. Stops at the first redirection or note, and returns that aside.
    fn take_replies(&mut self, replies: &mut Vec<Bytes>) -> Result<Option<Aside>, Failure> {
        let input = &mut self.socket.as_mut().expect("it is connected").input;
        let is_shared = self.request.as_ref().is_some_and(Forward::is_shared);
        while self.answered < self.sent {
            let Some(Bounds { length, next }) = self.framing.find(input)? else { break };
            // The last reply takes the whole buffer, so that an idle connection keeps no large allocation.
            let mut reply = if next == input.len() { std::mem::take(input) } else { input.split_to(next) };
            reply.truncate(length);
            match Aside::of(&reply, &self.nonce) {
                Some(Aside::Later) => self.is_cut = true,
                Some(aside) => return Ok(Some(aside)),
                // A real reply after a cut means that a slow script has begun, and the server has answered without the
                // module.
                None if self.is_cut => {
                    return Err(Failure::Broken("a reply behind the end of a batch".into()));
                }
                // Only the server's own commands are shared, and each of them writes something. So this is a surplus
                // delimiter, which would shift the later replies (P24).
                None if is_shared && reply.is_empty() => {
                    return Err(Failure::Broken("a shared command without a reply".into()));
                }
                None => replies.push(reply.freeze()),
            }
            self.answered += 1;
        }
        Ok(None)
    }

    /// Goes on after replies: with the same batch, or with the next one if all commands are answered.
    fn send_next(&mut self, credential: &Credential, reactor: &mut Reactor) {
        let Some(done) = self.request.take_if(|request| self.answered == request.commands.len()) else {
            return self.send_commands(credential);
        };
        if std::mem::take(&mut self.is_cut) {
            reactor.events.push(event(done.client, done.number, BatchOutcome::CutShort));
        }
        (self.request, self.sent, self.answered) = (self.appended.pop_front(), 0, 0);
        match &self.request {
            None => self.step = Step::Command,
            Some(next) if self.appended_sent > 0 => {
                (self.sent, self.appended_sent) = (next.commands.len(), self.appended_sent - 1)
            }
            Some(_) => self.go_on(credential),
        }
    }

    /// Sends the commands of the first batch that have not been sent.
    fn send_commands(&mut self, credential: &Credential) {
        let request = self.request.as_ref().expect("there is a batch");
        let Forward { commands, forwarded_session, switches, .. } = request;
        if !switches.is_empty() && !self.knows_switches {
            return self.say(&[b"RAFT.FORWARD", Switch::QUESTION.as_bytes()], Step::Switching);
        }
        self.may_have_left_database |= !switches.is_empty();
        let (tag, next) = (self.tag().filter(|_| self.sent == 0), &commands[self.sent..]);
        self.is_queuing = next.iter().rev().find_map(|it| is_queuing_after(it)).unwrap_or(self.is_queuing);
        self.may_have_left_database |=
            next.iter().filter_map(|it| selected_database(it)).any(|it| it != forwarded_session.database);
        self.was_endorsed |= tag.is_some_and(|tag| tag.endorser.is_some());
        let output = &mut self.socket.as_mut().expect("it is connected").output;
        write_commands(output, tag.map(|tag| tag.on(&self.nonce)), request, self.sent);
        (self.step, self.sent) = (Step::Reply, commands.len());
        self.write_appended(credential);
    }

    fn greeted(&mut self, reply: Reply) -> Result<(), Failure> {
        let wanted = self.request.as_ref().expect("greetings precede a command").forwarded_session.clone();
        let accepted = self.forwarded_session.clone().unwrap_or_else(ForwardedSession::publisher);
        match (self.step, reply) {
            (Step::Touching, _) => {
                self.forwarded_session =
                    Some(ForwardedSession { leaves_untouched: !accepted.leaves_untouched, ..accepted })
            }
            (_, Reply::Error(text))
                if text.starts_with(ONLY_FOR_NODES) || Stale::of_error(&text).is_some() =>
            {
                return Err(Failure::Broken(text));
            }
            (Step::Switching, Reply::Error(text)) if text.starts_with("ERR wrong number") => {
                return Err(Failure::Answered(BatchOutcome::CannotSwitch));
            }
            (Step::Switching, Reply::Status(text)) if text == "OK" => self.knows_switches = true,
            // Release 0.6.0 knows no tickets. The gateway gets the secret once its member has heard of that leader.
            (Step::Admission, Reply::Error(text)) if text.starts_with("ERR wrong number") => {
                return Err(Failure::Broken("the leader is of a release that knows no tickets".into()));
            }
            (Step::Admission, Reply::Error(text)) if !self.omits_born && names_born(&text, &wanted) => {
                self.omits_born = true
            }
            (_, Reply::Error(text)) => {
                return Err(Failure::Answered(if text == DECLINED {
                    BatchOutcome::Declined
                } else {
                    BatchOutcome::Refused(text)
                }));
            }
            (Step::Nonce, Reply::Bulk(nonce)) => {
                self.framing =
                    Framing::new((self.service == Service::Endorsed).then(|| Delimiter::of(&nonce)));
                self.nonce = nonce;
            }
            // A new user or database changes nothing about the protocol, which is RESP2 at first.
            (Step::Admission, Reply::Status(text)) if text == "OK" => {
                self.may_have_left_database = false;
                self.forwarded_session =
                    Some(ForwardedSession { user: wanted.user, database: wanted.database, ..accepted });
            }
            (Step::Protocol, Reply::Nil) => {
                self.forwarded_session = Some(ForwardedSession { resp3: wanted.resp3, ..accepted })
            }
            (step, reply) => return Err(Failure::Broken(format!("{reply:?} in step {step:?}"))),
        }
        Ok(())
    }

    /// Sends the next step of the handshake, or the batch once the server has accepted its session.
    fn go_on(&mut self, credential: &Credential) {
        let request = self.request.as_ref().expect("there is a command");
        let wanted = request.forwarded_session.clone();
        let is_same = |forwarded_session: &ForwardedSession| {
            forwarded_session.user == wanted.user && forwarded_session.database == wanted.database
        };
        match &self.forwarded_session {
            Some(forwarded_session) if *forwarded_session == wanted => {
                // A probe tells of the gateway itself, which is not at fault if the ticket of a client has just ended.
                let is_proven = match request.client {
                    PROBE_CONNECTION => self.has_tried(credential),
                    _ => self.has_proven(credential),
                };
                match is_proven && !self.may_have_left_database || self.is_queuing {
                    true => self.send_commands(credential),
                    false => self.prove(credential),
                }
            }
            // Turn `NO-TOUCH` off before the user changes, because the next user may lack the right to do so.
            Some(forwarded_session)
                if forwarded_session.leaves_untouched != wanted.leaves_untouched
                    && (forwarded_session.leaves_untouched || is_same(forwarded_session)) =>
            {
                let state: &[u8] = if wanted.leaves_untouched { b"on" } else { b"off" };
                self.say(&[b"CLIENT", b"NO-TOUCH", state], Step::Touching);
            }
            Some(forwarded_session) if is_same(forwarded_session) => {
                let version: &[u8] = if wanted.resp3 { b"3" } else { b"2" };
                self.say(&[b"HELLO", version], Step::Protocol);
            }
            _ => self.prove(credential),
        }
    }

    fn prove(&mut self, credential: &Credential) {
        let request = self.request.as_ref().expect("there is a command");
        let mut forwarded_session = request.forwarded_session.clone();
        if self.omits_born {
            forwarded_session.user = forwarded_session.split_born().0.to_vec();
        }
        let first = introduction(credential, &forwarded_session).filter(|_| self.forwarded_session.is_none());
        let words =
            admission(first.as_ref().unwrap_or(credential), request.node, &self.nonce, &forwarded_session);
        (self.proven_with, self.is_introduction) = (Some(credential.clone()), first.is_some());
        self.say(&Vec::from_iter(words.iter().map(Vec::as_slice)), Step::Admission);
    }
}

/// Whether the server queues what follows `command`, if the command changes that.
fn is_queuing_after(command: &[u8]) -> Option<bool> {
    let is = |whole: &[u8]| command.eq_ignore_ascii_case(whole);
    if is(b"*1\r\n$5\r\nmulti\r\n") {
        Some(true)
    } else if is(b"*1\r\n$4\r\nexec\r\n") || is(b"*1\r\n$7\r\ndiscard\r\n") {
        Some(false)
    } else {
        None
    }
}

/// The database that an encoded command selects. Returns `None` for a `SELECT` without a number, which no server accepts.
pub fn selected_database(command: &[u8]) -> Option<i32> {
    const HEAD: &[u8] = b"*2\r\n$6\r\nselect\r\n";
    let (_, rest) =
        command.split_at_checked(HEAD.len()).filter(|(head, _)| head.eq_ignore_ascii_case(HEAD))?;
    let start = rest.iter().position(|byte| *byte == b'\n')? + 1;
    redisraft_text::number(rest[start..].strip_suffix(b"\r\n")?)
}

/// Writes the commands of `request` from position `start` on.
fn write_commands(output: &mut SendQueue, mut tag: Option<Tag>, request: &Forward, start: usize) {
    let mut switches = request.switches.iter().skip_while(|(at, _)| *at < start).peekable();
    for (position, command) in request.commands.iter().enumerate().skip(start) {
        let switch = switches.next_if(|(at, _)| *at == position).map(|(_, switch)| switch.encode());
        match tag.take().map(|tag| tag.encode()).or(switch) {
            Some(word) => tagged(&word, command).into_iter().for_each(|piece| output.push(piece)),
            None => output.push(command.clone()),
        }
    }
}

/// The pieces of `command` with `tag` as its first word.
fn tagged(tag: &[u8], command: &Bytes) -> [Bytes; 2] {
    let line = command.iter().position(|byte| *byte == b'\r').expect("a command begins with its count");
    let count: usize = redisraft_text::number(&command[1..line]).expect("a command begins with its count");
    let mut head = BytesMut::with_capacity(tag.len() + 32);
    write_array_header(&mut head, count + 1);
    write_bulk(&mut head, tag);
    [head.freeze(), command.slice(line + 2..)]
}

/// Parses a reply of the handshake. Of the reply to `HELLO`, which may be RESP3, only an error counts.
fn parse_answer(step: Step, answer: &[u8]) -> Result<Reply, Failure> {
    if step == Step::Protocol && answer.first() != Some(&b'-') {
        return Ok(Reply::Nil);
    }
    let (reply, _) = parse_reply(answer)?
        .ok_or_else(|| Failure::Broken(format!("an incomplete answer in step {step:?}")))?;
    Ok(reply)
}

/// Whether the error quotes the user together with its `born`. An error has a blank for each control character.
fn names_born(error: &str, forwarded_session: &ForwardedSession) -> bool {
    let quoted = |(user, born): (&[u8], u64)| format!("'{} {born}'", String::from_utf8_lossy(user));
    let shown = |text: &str| text.replace(char::is_control, " ");
    let named = forwarded_session.acl_user().zip(forwarded_session.split_born().1);
    named.is_some_and(|it| shown(error).contains(&shown(&quoted(it))))
}
