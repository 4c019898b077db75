//! The feed link: the local Redis is a replica of this thread.
//!
//! Redis dials us after `REPLICAOF 127.0.0.1 <feed port>`. We answer its handshake as a master does, and the caller
//! decides the answer to `PSYNC`. After that the link is a byte stream whose offsets the caller counts.

use crate::limits::{MAX_FEED_COMMAND_BYTES, MAX_FEED_QUEUE_BYTES};
use crate::listener::Listener;
use crate::reactor::{Class, Reactor, Readiness};
use crate::send_queue::SendQueue;
use crate::socket::{Filled, Socket};
use crate::{Event, Rejection, own_process};
use bytes::{Bytes, BytesMut};
use mio::net::TcpStream;
use redisraft_resp::limits::MAX_PEER_FRAME_ARGS;
use redisraft_resp::{CommandParser, Limits};
use redisraft_text::number;
use std::net::SocketAddr;
use std::time::Instant;

/// After two foreign connections in a row, the listener pauses for this multiple of the time it took to identify one. A
/// single one is no reason: a connection that the local server has closed already looks foreign too.
const UNAUTHENTICATED_PAUSE: u32 = 20;

const LIMITS: Limits = Limits {
    max_frame_bytes: MAX_FEED_COMMAND_BYTES,
    max_args: MAX_PEER_FRAME_ARGS,
    allow_inline: true,
    max_inline_bytes: redisraft_resp::limits::MAX_INLINE_BYTES,
};

pub(super) struct Feed {
    pub listener: Listener,
    session: Option<FeedSession>,
    /// Another foreign connection before this time pauses the listener. `None` unless the last one was foreign.
    wary_until: Option<Instant>,
}

struct FeedSession {
    socket: Socket,
    dialogue: FeedDialogue,
}

/// The server's side of the feed protocol, separate from its socket.
#[derive(Default)]
pub(super) struct FeedDialogue {
    stage: FeedStage,
    parser: CommandParser,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FeedStage {
    #[default]
    Handshake,
    /// PSYNC was reported: the caller decides.
    AwaitCaller,
    Streaming,
}

/// The link is to be closed, for this reason.
pub(super) struct FeedError(pub String);

impl Feed {
    pub fn new(listener: Listener) -> Feed {
        Feed { listener, session: None, wary_until: None }
    }

    /// Accepts a waiting connection. A newer one of the local Redis replaces the older. Identifying the owner is slow
    /// where there are many sockets, so foreign connections get only a small share of this thread's time.
    pub fn accept(&mut self, reactor: &mut Reactor, now: Instant) {
        if self.listener.retry_at().is_some_and(|at| at > now) {
            return;
        }
        for (stream, remote) in self.listener.accept(1, reactor, now) {
            let begun = Instant::now();
            if !is_own(&stream, remote) {
                let level = if self.wary_until.is_some() { log::Level::Warn } else { log::Level::Info };
                let until = now + UNAUTHENTICATED_PAUSE * begun.elapsed();
                if self.wary_until.replace(until).is_some_and(|former| now < former) {
                    self.listener.pause(until);
                }
                reactor.rejections.count(Rejection::ForeignFeed);
                log::log!(level, "feed connection from {remote} refused: not the server of this process");
                continue;
            }
            self.wary_until = None;
            let socket = stream.set_nodelay(true).and_then(|()| Socket::new(stream, Class::Feed, reactor));
            match socket {
                Ok(socket) => {
                    self.lost("replaced by a newer connection", reactor);
                    self.session = Some(FeedSession { socket, dialogue: FeedDialogue::default() });
                }
                Err(error) => log::warn!("feed connection dropped: {error}"),
            }
        }
    }

    pub fn serve(&mut self, readiness: Readiness, reactor: &mut Reactor) {
        let Some(session) = self.session.as_mut().filter(|s| s.socket.token == readiness.token) else {
            return;
        };
        session.socket.note(readiness);
        let filled = session.socket.fill(reactor);
        let Socket { input, output, .. } = &mut session.socket;
        let worked = session.dialogue.work(input, output, &mut reactor.events);
        let flushed = session.socket.flush(reactor);
        match (worked, filled, flushed) {
            (Err(FeedError(reason)), ..) => self.lost(&reason, reactor),
            (_, Ok(Filled::Closed), _) => self.lost("closed by the server", reactor),
            (_, Err(error), _) | (_, _, Err(error)) => self.lost(&error.to_string(), reactor),
            (Ok(()), Ok(_), Ok(())) => (),
        }
    }

    /// Sends an empty line, which keeps the server waiting for the answer to its PSYNC.
    pub fn ask_to_wait(&mut self) {
        if let Some(session) = self.session.as_mut().filter(|s| s.dialogue.stage == FeedStage::AwaitCaller) {
            session.socket.output.push_slice(b"\n");
        }
    }

    /// Answers the PSYNC reported last with `+CONTINUE`. False when none waits for an answer.
    pub fn answer_continue(&mut self, replid: &str) -> bool {
        self.answer(|socket| socket.output.push_slice(format!("+CONTINUE {replid}\r\n").as_bytes()))
    }

    /// Answers the PSYNC reported last with `+FULLRESYNC`; the RDB and the stream are written behind it, without a
    /// CR LF between them. False when none waits for an answer.
    pub fn answer_full_resync(&mut self, replid: &str, offset: u64, rdb_bytes: u64) -> bool {
        let head = format!("+FULLRESYNC {replid} {offset}\r\n${rdb_bytes}\r\n");
        self.answer(|socket| socket.output.push_slice(head.as_bytes()))
    }

    fn answer(&mut self, write: impl FnOnce(&mut Socket)) -> bool {
        match &mut self.session {
            Some(session) if session.dialogue.stage == FeedStage::AwaitCaller => {
                write(&mut session.socket);
                session.dialogue.stage = FeedStage::Streaming;
                true
            }
            _ => false,
        }
    }

    /// Queues stream bytes. False, and nothing queued, when no feed is streaming.
    pub fn write(&mut self, bytes: Bytes, reactor: &mut Reactor) -> bool {
        let Some(session) = self.session.as_mut().filter(|s| s.dialogue.stage == FeedStage::Streaming) else {
            return false;
        };
        if session.socket.output.len().saturating_add(bytes.len()) > MAX_FEED_QUEUE_BYTES {
            self.lost("more is queued than the limit allows", reactor);
            return false;
        }
        session.socket.output.push(bytes);
        true
    }

    pub fn unsent(&self) -> usize {
        self.session.as_ref().map_or(0, |session| session.socket.output.len())
    }

    pub fn flush(&mut self, reactor: &mut Reactor) {
        let Some(session) = &mut self.session else { return };
        if let Err(error) = session.socket.flush(reactor) {
            self.lost(&error.to_string(), reactor);
        }
    }

    /// Closes the link without an event.
    pub fn close(&mut self, reactor: &mut Reactor) {
        if let Some(session) = self.session.take() {
            session.socket.close(reactor);
        }
    }

    fn lost(&mut self, reason: &str, reactor: &mut Reactor) {
        if let Some(session) = self.session.take() {
            log::debug!("feed link closed: {reason}");
            session.socket.close(reactor);
            reactor.events.push(Event::FeedLost);
        }
    }
}

impl FeedDialogue {
    /// Works through the input.
    pub fn work(
        &mut self,
        input: &mut BytesMut,
        output: &mut SendQueue,
        events: &mut Vec<Event>,
    ) -> Result<(), FeedError> {
        loop {
            let length = match self.parser.parse(input, &LIMITS) {
                Ok(Some(length)) => length,
                Ok(None) if input.len() > LIMITS.max_frame_bytes => {
                    return Err(FeedError("command too long".into()));
                }
                Ok(None) => return Ok(()),
                Err(error) => return Err(FeedError(error.to_string())),
            };
            let command = input.split_to(length);
            let args: Vec<&[u8]> = self.parser.args().iter().map(|range| &command[range.clone()]).collect();
            if let Some((name, args)) = args.split_first() {
                let answer = respond(self.stage, &name.to_ascii_uppercase(), args)?;
                match answer {
                    FeedAnswer::None => (),
                    FeedAnswer::Text(text) => output.push_slice(text),
                    FeedAnswer::Ack { offset } => events.push(Event::FeedAck { offset }),
                    FeedAnswer::Psync { replid, offset } => {
                        self.stage = FeedStage::AwaitCaller;
                        events.push(Event::FeedPsync { replid, offset });
                    }
                }
            }
        }
    }
}

enum FeedAnswer {
    None,
    Text(&'static [u8]),
    Ack { offset: u64 },
    Psync { replid: String, offset: i64 },
}

/// Whether a master may agree to this option of `REPLCONF`, and ignore it. A replica does without any other option that
/// its master refuses, such as compression.
pub fn changes_no_stream(option: &[u8]) -> bool {
    const OPTIONS: [&str; 7] = [
        "listening-port",
        "ip-address",
        "capa",
        "version",
        "set-cluster-node-id",
        "rdb-no-compress",
        "rdb-no-checksum",
    ];
    OPTIONS.iter().any(|known| option.eq_ignore_ascii_case(known.as_bytes()))
}

/// Answers one command of the replica as a master would.
fn respond(stage: FeedStage, name: &[u8], args: &[&[u8]]) -> Result<FeedAnswer, FeedError> {
    let option = args.first().map(|option| option.to_ascii_uppercase()).unwrap_or_default();
    let refused = || FeedError(format!("{} is not expected here", String::from_utf8_lossy(name)));
    match (name, stage) {
        (b"REPLCONF", _) if option == b"ACK" => {
            let offset = args.get(1).and_then(|offset| number(offset)).ok_or_else(refused)?;
            Ok(FeedAnswer::Ack { offset })
        }
        (b"REPLCONF", _) if option == b"GETACK" => Ok(FeedAnswer::None),
        (b"REPLCONF", FeedStage::Handshake) if !args.iter().step_by(2).all(|it| changes_no_stream(it)) => {
            Ok(FeedAnswer::Text(b"-ERR Unrecognized REPLCONF option\r\n"))
        }
        (b"REPLCONF" | b"AUTH", FeedStage::Handshake) => Ok(FeedAnswer::Text(b"+OK\r\n")),
        (b"PING", FeedStage::Handshake) => Ok(FeedAnswer::Text(b"+PONG\r\n")),
        (b"PSYNC", FeedStage::Handshake) => match args {
            [replid, offset] => {
                let offset = number(offset).ok_or_else(refused)?;
                Ok(FeedAnswer::Psync { replid: String::from_utf8_lossy(replid).into_owned(), offset })
            }
            _ => Err(refused()),
        },
        _ => Err(refused()),
    }
}

fn is_own(stream: &TcpStream, remote: SocketAddr) -> bool {
    let own = stream.local_addr().and_then(|local| own_process::is_own_socket(remote, local));
    own.unwrap_or_else(|error| {
        log::warn!("cannot tell which process owns connection {remote}: {error}");
        false
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_abandoned_connection_does_not_keep_the_server_out() {
        let poll = mio::Poll::new().unwrap();
        let mut reactor = Reactor::new(poll.registry().try_clone().unwrap());
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), Class::FeedListener, &mut reactor);
        let (mut feed, now) = (Feed::new(listener.unwrap()), Instant::now());
        for (count, pauses) in [(1, false), (2, true)] {
            drop(std::net::TcpStream::connect(feed.listener.address).unwrap());
            while reactor.rejections.get(Rejection::ForeignFeed) < count {
                assert!(feed.session.is_none(), "a closed connection was accepted");
                feed.accept(&mut reactor, now);
            }
            assert_eq!(feed.listener.retry_at().is_some(), pauses);
        }
    }
}
