//! What is said on one connection for a client whose commands are forwarded.
//!
//! ```text
//!   RAFT.FORWARD                                -> <nonce>
//!   RAFT.FORWARD <user> <database> <proof>      -> +OK          (again when one of them is another)
//!   HELLO <version>                             -> ..           (when it is another)
//!   <command>                                   -> <reply>
//! ```

use super::proof::{proof, Guise};
use crate::link::reactor::{Reactor, Readiness};
use crate::link::socket::{Filled, Socket};
use crate::link::{Forward, Outcome, PeerIdentity};
use crate::resp::{encode_command, parse_reply, Reply, ReplyEnd, RespError};
use bytes::{Buf, BytesMut};
use mio::Token;
use std::io;
use std::time::Duration;

/// So long may the server's machine leave our bytes unanswered, or its server not read them: a busy one takes its time. Another
/// leader is heard of sooner.
const SILENCE: Duration = Duration::from_secs(60);

pub(super) struct Session {
    socket: Option<Socket>,
    pub step: Step,
    /// What proofs on this connection are made for.
    nonce: Vec<u8>,
    /// For whom the server takes it.
    guise: Option<Guise>,
    /// The command under way.
    pub request: Option<Forward>,
    /// What became of command `number`.
    pub outcome: Option<(u64, Outcome)>,
    reply: ReplyEnd,
}

/// What is awaited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Connection,
    Nonce,
    Admission,
    Protocol,
    Reply,
    /// The client's next command.
    Command,
}

/// Why a connection is given up.
pub(super) enum Failure {
    Refused(String),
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
    pub fn new(request: Forward) -> Session {
        Session {
            socket: None,
            step: Step::Connection,
            nonce: Vec::new(),
            guise: None,
            request: Some(request),
            outcome: None,
            reply: ReplyEnd::default(),
        }
    }

    pub fn connect(&mut self, socket: Socket) {
        self.socket = Some(socket);
    }

    /// Begins from the start, when there is another socket.
    pub fn disconnect(&mut self) -> Option<Socket> {
        (self.step, self.guise) = (Step::Connection, None);
        self.socket.take()
    }

    pub fn note(&mut self, readiness: Readiness) {
        self.socket().note(readiness);
    }

    /// The socket on which a command is under way.
    pub fn carrying(&self) -> Option<Token> {
        self.socket.as_ref().filter(|_| self.step == Step::Reply).map(|socket| socket.token)
    }

    /// It waits for a command, and the server has not closed it meanwhile.
    pub fn is_usable(&mut self, reactor: &mut Reactor) -> bool {
        if self.step != Step::Command {
            return false;
        }
        let socket = self.socket();
        socket.note(Readiness { readable: true, ..Readiness::leftover(socket.token) });
        matches!(socket.fill(reactor), Ok(Filled::Drained)) && socket.input.is_empty()
    }

    /// There is a new command, and the connection stands.
    pub fn begin(&mut self, identity: &PeerIdentity, reactor: &mut Reactor) -> Result<(), Failure> {
        self.go_on(identity);
        Ok(self.socket().flush(reactor)?)
    }

    pub fn serve(&mut self, identity: &PeerIdentity, reactor: &mut Reactor) -> Result<(), Failure> {
        if self.step == Step::Connection {
            let socket = self.socket();
            if !socket.is_connected()? {
                return Ok(());
            }
            socket.set_options(SILENCE)?;
            self.say(&[b"RAFT.FORWARD"], Step::Nonce);
        }
        let socket = self.socket();
        let before = socket.received_bytes;
        let filled = socket.fill(reactor);
        reactor.forwarded_bytes += socket.received_bytes - before;
        // What came before a failure still counts.
        self.listen(identity)?;
        match filled? {
            Filled::Closed => Err(Failure::Broken("closed by the server".into())),
            Filled::Drained | Filled::Budget => Ok(self.socket().flush(reactor)?),
        }
    }

    /// What this connection's end means for its command, if there is one.
    pub fn conclude(&mut self, failure: Failure) -> Option<(u64, Outcome)> {
        let request = self.request.take()?;
        // A server does not execute the beginning of a command.
        let is_sent = self.step == Step::Reply && self.socket().output.is_empty();
        let outcome = match failure {
            Failure::Refused(reason) => Outcome::Refused(reason),
            Failure::Broken(reason) if is_sent => Outcome::Unknown(reason),
            Failure::Broken(reason) => Outcome::NotSent(reason),
        };
        Some((request.number, outcome))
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

    /// Goes as far as the answers in the input allow.
    fn listen(&mut self, identity: &PeerIdentity) -> Result<(), Failure> {
        loop {
            let step = self.step;
            let input = &mut self.socket.as_mut().expect("it is connected").input;
            match step {
                Step::Command if input.is_empty() => return Ok(()),
                Step::Command => return Err(Failure::Broken("an answer without a question".into())),
                Step::Reply => {
                    let Some(length) = self.reply.find(input)? else { return Ok(()) };
                    // The buffer goes with the reply: another one may never be as long.
                    let whole = length == input.len();
                    let reply = if whole { std::mem::take(input) } else { input.split_to(length) };
                    self.answered(reply);
                }
                _ => {
                    let Some((reply, length)) = parse_answer(step, input)? else { return Ok(()) };
                    input.advance(length);
                    self.greeted(reply)?;
                    self.go_on(identity);
                }
            }
        }
    }

    fn answered(&mut self, reply: BytesMut) {
        let request = self.request.take().expect("its reply is awaited");
        self.step = Step::Command;
        let outcome = match is_redirection(&reply, &self.nonce) {
            true => Outcome::Elsewhere,
            false => Outcome::Reply(reply.freeze()),
        };
        self.outcome = Some((request.number, outcome));
    }

    fn greeted(&mut self, reply: Reply) -> Result<(), Failure> {
        let wanted = self.request.as_ref().expect("greetings precede a command").guise.clone();
        match (self.step, reply) {
            (_, Reply::Error(text)) => return Err(Failure::Refused(text)),
            (Step::Nonce, Reply::Bulk(nonce)) => self.nonce = nonce,
            // A new user or database changes nothing about the protocol, which is RESP2 at first.
            (Step::Admission, Reply::Status(text)) if text == "OK" => {
                let resp3 = self.guise.as_ref().is_some_and(|guise| guise.resp3);
                self.guise = Some(Guise { resp3, ..wanted });
            }
            (Step::Protocol, Reply::Nil) => self.guise = Some(wanted),
            (step, reply) => return Err(Failure::Broken(format!("{reply:?} in step {step:?}"))),
        }
        Ok(())
    }

    /// Says what must be said next so that the command is executed for whom it is.
    fn go_on(&mut self, identity: &PeerIdentity) {
        let request = self.request.as_ref().expect("there is a command");
        let wanted = request.guise.clone();
        let is_same = |guise: &Guise| guise.user == wanted.user && guise.database == wanted.database;
        match &self.guise {
            Some(guise) if *guise == wanted => {
                let command = request.command.clone();
                self.socket().output.push(command);
                (self.step, self.reply) = (Step::Reply, ReplyEnd::default());
            }
            Some(guise) if is_same(guise) => {
                let version: &[u8] = if wanted.resp3 { b"3" } else { b"2" };
                self.say(&[b"HELLO", version], Step::Protocol);
            }
            _ => {
                let proof = proof(identity, request.node, &self.nonce, &wanted);
                let database = wanted.database.to_string();
                let words = [b"RAFT.FORWARD", &wanted.user[..], database.as_bytes(), proof.as_bytes()];
                self.say(&words, Step::Admission);
            }
        }
    }
}

/// `-MOVED <slot> <address> <nonce>`: with the nonce it is the module's own word. A script may say the rest, too.
fn is_redirection(reply: &[u8], nonce: &[u8]) -> bool {
    let line = reply.strip_prefix(b"-MOVED ").and_then(|rest| rest.strip_suffix(b"\r\n"));
    line.and_then(|line| line.strip_suffix(nonce)).is_some_and(|rest| rest.ends_with(b" "))
}

/// An answer to what this program says itself. Of that to `HELLO`, which may be RESP3, only an error counts.
fn parse_answer(step: Step, input: &[u8]) -> Result<Option<(Reply, usize)>, RespError> {
    if step != Step::Protocol || input.first() == Some(&b'-') {
        return parse_reply(input);
    }
    Ok(ReplyEnd::default().find(input)?.map(|length| (Reply::Nil, length)))
}
