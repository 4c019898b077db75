//! A connection to a leader, which finds the next one when that is lost. Blocking.

use super::call::{bulks, text, Failure, Outcome, To, Words, BROKEN};
use super::steps::recipient;
use super::workers::GroupWorkers;
use crate::link::client::{moved_to, Client, Conversation, JoinError};
use crate::model::errors::NO_CLUSTER;
use crate::resp::Reply;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::Duration;

const NAME: &[u8] = b"RAFT.STEP";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const USUAL_TIMEOUT: Duration = Duration::from_secs(5);
/// A step with a large key takes long, and a paused server postpones it.
const LONG_TIMEOUT: Duration = Duration::from_secs(300);
/// How often a step that waits looks whether its server still leads.
const LOOK_PERIOD: Duration = Duration::from_millis(100);
/// The bounds of what is sent and not answered yet. One step may exceed the bytes.
const WINDOW_STEPS: usize = 2;
const WINDOW_BYTES: usize = 4 << 20;

pub struct Line {
    workers: &'static GroupWorkers,
    to: To,
    timeout: Duration,
    open: Option<Open>,
}

struct Open {
    conversation: Conversation,
    address: String,
    recipient: String,
    /// The group's leader according to the map, when the connection was made.
    named_leader: Option<String>,
    /// The lengths of the commands whose replies are not read yet.
    unanswered: VecDeque<usize>,
    is_accepted: bool,
}

fn passing(reason: impl ToString) -> Failure {
    Failure::Passing(reason.to_string())
}

impl Line {
    pub fn new(workers: &'static GroupWorkers, to: To) -> Line {
        let timeout = if to == To::Own { LONG_TIMEOUT } else { USUAL_TIMEOUT };
        Line { workers, to, timeout, open: None }
    }

    /// For steps that carry keys.
    pub fn patient(workers: &'static GroupWorkers, to: To) -> Line {
        Line { timeout: LONG_TIMEOUT, ..Line::new(workers, to) }
    }

    /// Connects now. Unlike that of a step, a failure of this has changed nothing.
    pub fn opened(self) -> Result<Line, Failure> {
        Ok(Line { open: Some(self.connect()?), ..self })
    }

    pub fn step(&mut self, step: &[&[u8]]) -> Result<Words, Failure> {
        bulks(self.send_step(step, true)?)
    }

    pub fn send_step(&mut self, step: &[&[u8]], is_awaited: bool) -> Outcome {
        let mut open = self.open.take().map_or_else(|| self.connect(), Ok)?;
        let recipient = open.recipient.clone();
        let outcome = self.exchange(
            &mut open,
            &[&[NAME, recipient.as_bytes()], step].concat(),
            is_awaited,
            self.timeout,
        );
        outcome.inspect(|_| self.open = Some(open))
    }

    pub fn changes(&mut self, index: Option<u64>) -> Outcome {
        let (mut open, index) = (self.open.take().map_or_else(|| self.connect(), Ok)?, index.map(text));
        let command: Vec<&[u8]> = [&b"RAFT.CHANGES"[..]].into_iter().chain(index.as_deref()).collect();
        self.exchange(&mut open, &command, true, self.timeout).inspect(|_| self.open = Some(open))
    }

    /// Whether this address itself shows that no node of a cluster is there. It follows no redirection.
    pub fn is_vacant(&self, address: &str) -> bool {
        match (Client { tls: None, credentials: None, timeout: CONNECT_TIMEOUT }).converse(address) {
            Err(JoinError::Connect { source, .. }) => source.kind() == ErrorKind::ConnectionRefused,
            Err(_) => false,
            Ok(_) => self.greet(address).is_err_and(|failure| failure.reason() == NO_CLUSTER),
        }
    }

    /// The connection must be dropped after a failure.
    fn exchange(&self, open: &mut Open, command: &[&[u8]], is_awaited: bool, timeout: Duration) -> Outcome {
        crate::halt::pass();
        let broken = |error| {
            if open.is_accepted {
                passing(format_args!("{BROKEN}: {error}"))
            } else {
                passing(error)
            }
        };
        open.conversation.send(command, timeout).map_err(broken)?;
        open.unanswered.push_back(command.iter().map(|word| word.len()).sum());
        // A leader whose host has vanished closes no connection, but its successor tells of itself.
        let still_leads = || {
            let leader = self.addresses().into_iter().next();
            leader == open.named_leader || leader.as_ref() == Some(&open.address)
        };
        let (window, mut last) = (if is_awaited { 0 } else { WINDOW_STEPS }, Reply::Nil);
        while open.unanswered.len() > window || open.unanswered.iter().sum::<usize>() > WINDOW_BYTES {
            open.unanswered.pop_front();
            last = open.conversation.receive(timeout, (LOOK_PERIOD, &still_leads)).map_err(broken)?;
            if let Reply::Error(error) = &last {
                return Err(Failure::of(error));
            }
        }
        Ok(if is_awaited { last } else { Reply::Nil })
    }

    /// Where the leader may be, the likeliest first.
    fn addresses(&self) -> Vec<String> {
        match &self.to {
            To::Own => vec![self.workers.server.to_string()],
            To::Address(address) => vec![address.clone()],
            To::Group(name) => {
                let map = self.workers.map();
                let group = map.as_ref().and_then(|map| map.groups.get(name));
                group.iter().flat_map(|group| &group.nodes).map(|node| node.addr.clone()).collect()
            }
        }
    }

    fn connect(&self) -> Result<Open, Failure> {
        let (mut addresses, mut tried) = (VecDeque::from(self.addresses()), Vec::new());
        let mut failure = None;
        while let Some(address) = addresses.pop_front() {
            if tried.contains(&address) {
                continue;
            }
            match self.greet(&address) {
                Ok(open) => return Ok(open),
                Err(Failure::Passing(error)) if error.starts_with("MOVED ") && self.to != To::Own => {
                    if let Some(leader) = moved_to(&error, &address) {
                        addresses.push_front(leader);
                    }
                }
                // Another program may have the address of a node by now.
                Err(Failure::Lasting(reason)) if matches!(self.to, To::Group(_)) => {
                    failure = Some(passing(format_args!("{address}: {reason}")))
                }
                Err(other) => failure = failure.or(Some(other)),
            }
            tried.push(address);
        }
        Err(failure.unwrap_or_else(|| passing("no leader was found")))
    }

    fn greet(&self, address: &str) -> Result<Open, Failure> {
        let workers = self.workers;
        let encryption = workers.bridge.encryption().ok_or_else(|| passing("the node is stopping"))?;
        let (tls, login) = match self.to {
            To::Own => {
                let login = vec!["RAFT.CAPTURE".into(), workers.capture_secret.clone()];
                (encryption.tls().filter(|_| workers.server_in_tls), Some(login))
            }
            _ => {
                let login = (workers.settings)()
                    .credentials()?
                    .map(|(user, password)| vec!["AUTH".into(), user, password]);
                (encryption.required(), login)
            }
        };
        let recipient = match &self.to {
            To::Group(name) => {
                recipient(workers.map().as_deref().ok_or_else(|| passing("this node does not lead"))?, name)
            }
            _ => "*".into(),
        };
        let client = Client { tls: tls.cloned(), credentials: None, timeout: CONNECT_TIMEOUT };
        let mut open = Open {
            named_leader: self.addresses().into_iter().next(),
            conversation: client.converse(address).map_err(passing)?,
            address: address.into(),
            recipient: recipient.clone(),
            unanswered: VecDeque::new(),
            is_accepted: false,
        };
        if let Some(login) = login {
            self.exchange(
                &mut open,
                &login.iter().map(String::as_bytes).collect::<Vec<_>>(),
                true,
                USUAL_TIMEOUT,
            )?;
        }
        self.exchange(&mut open, &[NAME, recipient.as_bytes(), b"HELLO"], true, USUAL_TIMEOUT)?;
        Ok(Open { is_accepted: true, ..open })
    }
}
