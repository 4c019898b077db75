//! One connection to `raft.sentinel-port`, as bytes in and bytes out.
//!
//! The port has no password, so a session can only read the topology, and everything that it stores is bounded.

use super::events::Event;
use super::views::View;
use crate::{Answer, error, wrong_arguments};
use redisraft_model::replies::errors::NO_LEADER;
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_resp::{CommandParser, Limits, write_bulk};
use redisraft_text::{echo, glob};
use std::collections::BTreeSet;

/// The version of Redis Sentinel whose replies the port gives.
pub(super) const VERSION: &str = "7.0.0";
/// Most bytes of unanswered commands, and of unsent replies. A connection that exceeds either is closed.
pub const MAX_BUFFER_BYTES: usize = 64 << 10;
const MAX_COMMAND_BYTES: usize = 4096;
const MAX_SUBSCRIPTIONS: usize = 64;
const MAX_CHANNEL_BYTES: usize = 128;
const LIMITS: Limits = Limits {
    max_frame_bytes: MAX_COMMAND_BYTES,
    max_args: MAX_SUBSCRIPTIONS + 1,
    allow_inline: true,
    max_inline_bytes: MAX_COMMAND_BYTES,
};
const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. \
                           raft.sentinel-port has no password";

#[derive(Default)]
pub struct Session {
    id: i64,
    pub input: Vec<u8>,
    pub output: Vec<u8>,
    is_resp3: bool,
    channels: BTreeSet<Vec<u8>>,
    patterns: BTreeSet<Vec<u8>>,
    /// When the first command of `input` began to wait for a leader.
    waits_since_ms: Option<u64>,
    has_quit: bool,
}

impl Session {
    pub fn new(id: i64) -> Session {
        Session { id, ..Session::default() }
    }

    /// Whether the connection must be closed, after one attempt to send `output`.
    pub fn is_over(&self) -> bool {
        self.has_quit || self.input.len().max(self.output.len()) > MAX_BUFFER_BYTES
    }

    pub fn is_waiting(&self) -> bool {
        self.waits_since_ms.is_some()
    }

    pub fn subscriptions(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    /// Answers the complete commands of `input`, up to the first one that must wait for a leader.
    pub fn serve(&mut self, view: &View, now_ms: u64) {
        let input = std::mem::take(&mut self.input);
        let mut rest = &input[..];
        while !self.is_over() {
            let mut parser = CommandParser::default();
            let length = match parser.parse(rest, &LIMITS) {
                Ok(Some(length)) => length,
                Ok(None) => break,
                Err(reason) => {
                    self.write(&Tree::Error(format!("ERR Protocol error: {reason}")));
                    self.has_quit = true;
                    break;
                }
            };
            let words: Vec<&[u8]> = parser.args().iter().map(|range| &rest[range.clone()]).collect();
            match self.execute(view, &words) {
                Some(Answer::Now(reply)) => self.write(&reply),
                Some(Answer::Wait)
                    if now_ms < *self.waits_since_ms.get_or_insert(now_ms) + view.settings.leader_wait_ms =>
                {
                    break;
                }
                Some(Answer::Wait) => self.write(&Tree::Error(NO_LEADER.to_owned())),
                None => {}
            }
            self.waits_since_ms = None;
            rest = &rest[length..];
        }
        self.input = rest.to_vec();
        self.has_quit = self.is_over();
    }

    /// Sends `event` once for each subscription that matches it.
    pub fn publish(&mut self, event: &Event) {
        let (channel, message) = (event.channel.as_bytes(), event.message.as_bytes());
        if self.channels.contains(channel) {
            self.push(3, &[b"message", channel, message]);
        }
        let matching: Vec<_> =
            self.patterns.iter().filter(|pattern| glob::matches(pattern, channel)).cloned().collect();
        for pattern in matching {
            self.push(4, &[b"pmessage", &pattern, channel, message]);
        }
    }

    /// Returns `None` if the command has no reply, or has written its replies itself.
    fn execute(&mut self, view: &View, words: &[&[u8]]) -> Option<Answer> {
        let (name, arguments) = words.split_first()?;
        let name = echo(name).to_ascii_lowercase();
        let only_listens = !self.is_resp3 && self.subscriptions() > 0;
        match (name.as_str(), arguments) {
            ("subscribe" | "psubscribe", [_, ..]) => {
                arguments.iter().for_each(|channel| self.subscribe(&name, channel))
            }
            ("unsubscribe" | "punsubscribe", _) => self.unsubscribe(&name, arguments),
            ("ping", [] | [_]) if only_listens => {
                self.push(2, &[b"pong", arguments.first().copied().unwrap_or_default()])
            }
            ("ping", [text]) => write_bulk(&mut self.output, text),
            ("quit", _) => {
                self.has_quit = true;
                return Some(status("OK"));
            }
            _ if only_listens => {
                return Some(error(&format!(
                    "ERR Can't execute '{name}': only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT are allowed in this context"
                )));
            }
            _ => return Some(self.answer(view, &name, arguments)),
        }
        None
    }

    fn answer(&mut self, view: &View, name: &str, arguments: &[&[u8]]) -> Answer {
        match (name, arguments) {
            ("sentinel", _) => view.answer(arguments),
            ("ping", []) => status("PONG"),
            ("role", []) => Answer::Now(Tree::Array(vec![
                bulk("sentinel"),
                Tree::Array(vec![bulk(&view.settings.sentinel_name)]),
            ])),
            ("info", _) => Answer::Now(view.info()),
            ("hello", _) => self.hello(arguments.first().copied()),
            // A Sentinel without a password answers the same.
            ("auth", [b"default", _]) => status("OK"),
            ("auth", [_] | [_, _]) => error(NO_PASSWORD),
            ("client", [subcommand, rest @ ..]) => match (subcommand.to_ascii_lowercase().as_slice(), rest) {
                (b"id", []) => Answer::Now(Tree::Integer(self.id)),
                // Libraries send these when they connect. No command of this port shows the values.
                (b"setname", [_]) | (b"setinfo", [_, _]) => status("OK"),
                // rueidis gives a Sentinel the options of its data connections. This port has no keys.
                (b"tracking", [_, ..]) | (b"no-evict" | b"no-touch", [_]) => status("OK"),
                _ => error(&format!(
                    "ERR unknown subcommand '{}'. This port has CLIENT ID, SETNAME and SETINFO.",
                    echo(subcommand)
                )),
            },
            ("ping" | "role" | "auth" | "client" | "subscribe" | "psubscribe", _) => wrong_arguments(name),
            _ => {
                error(&format!("ERR unknown command '{name}': this is raft.sentinel-port, not the data port"))
            }
        }
    }

    fn hello(&mut self, version: Option<&[u8]>) -> Answer {
        match version {
            Some(b"2") => self.is_resp3 = false,
            Some(b"3") => self.is_resp3 = true,
            Some(_) => return error("NOPROTO unsupported protocol version"),
            None => {}
        }
        Answer::Now(Tree::Map(vec![
            (bulk("server"), bulk("redis")),
            (bulk("version"), bulk(VERSION)),
            (bulk("proto"), Tree::Integer(if self.is_resp3 { 3 } else { 2 })),
            (bulk("id"), Tree::Integer(self.id)),
            (bulk("mode"), bulk("sentinel")),
            (bulk("modules"), Tree::Array(Vec::new())),
        ]))
    }

    /// The subscriptions that `command` changes.
    fn subscriptions_of(&mut self, command: &str) -> &mut BTreeSet<Vec<u8>> {
        match command.starts_with('p') {
            true => &mut self.patterns,
            false => &mut self.channels,
        }
    }

    fn subscribe(&mut self, command: &str, channel: &[u8]) {
        if self.subscriptions() >= MAX_SUBSCRIPTIONS || channel.len() > MAX_CHANNEL_BYTES {
            let limit = format!(
                "ERR at most {MAX_SUBSCRIPTIONS} subscriptions of {MAX_CHANNEL_BYTES} bytes each are allowed"
            );
            return self.write(&Tree::Error(limit));
        }
        self.subscriptions_of(command).insert(channel.to_vec());
        self.confirm(command, Some(channel));
    }

    fn unsubscribe(&mut self, command: &str, named: &[&[u8]]) {
        let channels: Vec<Vec<u8>> = match named {
            [] => self.subscriptions_of(command).iter().cloned().collect(),
            _ => named.iter().map(|channel| channel.to_vec()).collect(),
        };
        if channels.is_empty() {
            self.confirm(command, None);
        }
        for channel in channels {
            self.subscriptions_of(command).remove(&channel);
            self.confirm(command, Some(&channel));
        }
    }

    fn confirm(&mut self, command: &str, channel: Option<&[u8]>) {
        self.push(3, &[command.as_bytes()]);
        match channel {
            Some(channel) => write_bulk(&mut self.output, channel),
            None if self.is_resp3 => self.line('_', ""),
            None => self.line('$', -1),
        }
        self.line(':', self.subscriptions());
    }

    /// Begins a pub/sub message of `length` elements with `first`.
    fn push(&mut self, length: usize, first: &[&[u8]]) {
        self.line(if self.is_resp3 { '>' } else { '*' }, length);
        first.iter().for_each(|word| write_bulk(&mut self.output, word));
    }

    fn line(&mut self, kind: char, content: impl std::fmt::Display) {
        self.output.extend_from_slice(format!("{kind}{content}\r\n").as_bytes());
    }

    fn write(&mut self, reply: &Tree) {
        match reply {
            Tree::Array(items) => {
                self.line('*', items.len());
                items.iter().for_each(|item| self.write(item));
            }
            Tree::Map(pairs) => {
                match self.is_resp3 {
                    true => self.line('%', pairs.len()),
                    false => self.line('*', 2 * pairs.len()),
                }
                pairs.iter().flat_map(|(key, value)| [key, value]).for_each(|item| self.write(item));
            }
            Tree::Verbatim(text) if self.is_resp3 => {
                self.line('=', format!("{}\r\ntxt:{text}", text.len() + 4))
            }
            Tree::Text(text) | Tree::Verbatim(text) => write_bulk(&mut self.output, text.as_bytes()),
            Tree::Integer(value) => self.line(':', value),
            Tree::Nil if self.is_resp3 => self.line('_', ""),
            Tree::Nil => self.line('*', -1),
            Tree::Status(line) => self.line('+', line),
            Tree::Error(line) => self.line('-', line),
        }
    }
}

fn status(line: &str) -> Answer {
    Answer::Now(Tree::Status(line.to_owned()))
}
