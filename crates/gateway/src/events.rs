//! The events and effects of a gateway's state machine.

use crate::endorsing::{Endorsing, TIMING_CONNECTIONS};
use crate::probe::{self, ProbeFailure};
use redisraft_model::bridge::{RequestId, ToLinks, ToMain};
use redisraft_model::links::PROBE_CONNECTION;
use redisraft_model::records::receipts::Logged;
use redisraft_model::settings::Settings;
use redisraft_model::shared_config::Word;
use redisraft_model::status::Status;
use redisraft_model::tap::{self, Interest, Listens, Question, SetClasses, TapResponse};
use redisraft_model::tickets::{Login, Request, Stale, Ticket};
use redisraft_net::client::CallError;
use redisraft_net::{BatchOutcome, Forwarded};
use redisraft_resp::Reply;
use std::net::SocketAddr;
use std::sync::Arc;

/// The gateway's state at the time of an event.
pub struct View<'a> {
    /// By the monotonic clock.
    pub now_us: u64,
    pub settings: &'a Settings,
    /// What the server's subscribers may want.
    pub listens: Listens,
    /// What the server's clients need to know about writes: changed keys, or keyspace notifications.
    pub interest: Interest,
    /// The last barrier that the main thread has asked for.
    pub barrier: u64,
    /// The origin in the names of this server's forwarded batches.
    pub origin: u64,
    /// What a `host:port` was last resolved to. It must not block.
    pub known_addresses: fn(&str) -> Vec<SocketAddr>,
}

/// One of the two connections to the tapped member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Line {
    /// Long-polls the member for new entries of the log.
    Tap,
    /// Confirms logins and barriers, and makes the other calls that cannot wait behind the long poll.
    Logins,
}

/// One `RAFT.TAP`. If the line has no connection, the caller first connects to `address` and logs in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub line: Line,
    /// Never 0. The [`Event::Answered`] of this call repeats it.
    pub number: u64,
    pub address: String,
    pub question: Question,
    /// This is sent in place of the question, and the call ends with [`Event::ClassesSet`].
    pub set_classes: Option<SetClasses>,
    /// The last word of the command, unless the connection has carried the same word last.
    pub presented: Arc<[u8]>,
    /// The time to connect, to log in, and for the answer beyond the question's own `wait_us`.
    pub timeout_us: u64,
    /// The call is made only when the main thread has handled all earlier messages.
    pub awaits_main_thread: bool,
}

/// A client's login, to be tried on a new connection. It ends with [`Event::LoggedIn`].
#[derive(Debug)]
pub struct LogIn {
    pub address: String,
    pub login: Login,
    /// For each step.
    pub timeout_us: u64,
}

/// The reply to `RAFT.FORWARD TICKET`.
#[derive(Debug)]
pub struct Issued {
    pub ticket: Ticket,
    pub alias: Word,
}

/// The answer to a [`Call`].
#[derive(Debug)]
pub struct Answer {
    pub response: Box<TapResponse>,
    /// Its length on the wire.
    pub bytes: usize,
}

impl Answer {
    pub fn of_reply(reply: &Reply) -> Result<Answer, CallError> {
        if let Reply::Error(error) = reply {
            return Err(CallError::of_reply(error));
        }
        let read =
            |bytes: &[u8]| Some(Answer { response: TapResponse::decode(bytes)?.into(), bytes: bytes.len() });
        let unreadable =
            || CallError::permanent(format_args!("its answer to {} cannot be read", tap::COMMAND));
        reply.bytes().and_then(read).ok_or_else(unreadable)
    }
}

#[derive(Debug)]
pub enum Event {
    /// The first event.
    Start,
    /// The deadline has come.
    Tick,
    /// A [`Call`] has ended.
    Answered { number: u64, result: Result<Answer, CallError> },
    /// The main thread asks for all logins so far to be confirmed. The number identifies the request.
    ConfirmLogins(u64),
    /// The interest or the barrier in the [`View`] has changed.
    WantsChanged,
    /// A client sets the cluster's `notify-keyspace-events`.
    SetClasses(RequestId, SetClasses),
    /// The [`Call`] for an [`Event::SetClasses`] has ended.
    ClassesSet { number: u64, result: Result<Reply, CallError> },
    /// From the main thread.
    Tickets(Request),
    /// A [`LogIn`] has ended. A member of release 0.6.0 accepts a login without issuing a ticket.
    LoggedIn(Result<Option<Issued>, CallError>),
    /// The leader has refused a ticket. The event of the same report follows.
    TicketRefused(Stale),
    /// A probe of the leader has ended.
    Probed { number: u64, result: Result<(), ProbeFailure> },
    /// A request that times a member has ended.
    Timed { number: u64, answer: Endorsing },
    /// The leader has answered a client's batch.
    BatchServed,
    /// A client's batch was refused or redirected, or has lost its connection.
    BatchFailed,
}

impl Event {
    /// The event for a report of the forwarding links.
    pub fn of_forwarded(report: &Forwarded) -> Event {
        match &report.outcome {
            outcome if report.client == PROBE_CONNECTION => {
                Event::Probed { number: report.number, result: probe::result_of(outcome) }
            }
            outcome if TIMING_CONNECTIONS.contains(&report.client) => {
                Event::Timed { number: report.number, answer: Endorsing::of(outcome) }
            }
            BatchOutcome::Replies(_)
            | BatchOutcome::Note(_)
            | BatchOutcome::Paused { .. }
            | BatchOutcome::CutShort => Event::BatchServed,
            _ => Event::BatchFailed,
        }
    }

    /// The event that precedes that of [`Event::of_forwarded`], if any.
    pub fn of_refusal(report: &Forwarded) -> Option<Event> {
        let BatchOutcome::NotSent(reason) = &report.outcome else { return None };
        Stale::of_error(reason).map(Event::TicketRefused)
    }

    /// Whether the main thread needs the report too.
    pub fn is_of_client(&self) -> bool {
        matches!(self, Event::BatchServed | Event::BatchFailed)
    }
}

pub enum Effect {
    Call(Call),
    LogIn(LogIn),
    /// Closes the connection of this line. The answer to its call is no longer wanted.
    Close(Line),
    TellLinks(ToLinks),
    Publish(Arc<Status>),
    TellMain(ToMain),
    TellLogged(Vec<Logged>),
}
