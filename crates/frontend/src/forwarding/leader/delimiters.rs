//! Puts a delimiter behind the output of each forwarded command: see `net/forwarding/framing.rs`.
//!
//! The server has no callback for the end of a command. A command has ended when the server begins the next command of
//! its connection. The last command has ended when the server is between commands, and has neither blocked nor
//! postponed the client.
//!
//! * P24 Each forwarded command gets exactly one delimiter, after all its output and before any output of the next one.

use super::{Connection, Nodes, Service};
use crate::forwarding::host::{Effect, Fact, Handles, Host};
use redisraft_net::Aside;

/// The progress of a connection's last command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    /// The command has its delimiter, or needs none.
    #[default]
    Delimited,
    /// The server is asked in each turn whether the command has ended. `is_nested`: it has come in the middle of a slow
    /// command of another client.
    Running { is_nested: bool },
    /// The command waits inside the module, which reports the end of that wait. Thousands of workers may wait for a
    /// key, which is too many to ask about in each turn.
    Parked,
    /// The command that was parked is answered in this turn, although the server may still count its client as blocked.
    Served,
}

/// How a command has come to the filter.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrival {
    /// The filter has seen this command before. Redis 7.0 filters a command again after it has postponed it.
    pub is_repeated: bool,
    /// The server is in the middle of another client's command, or of a load.
    pub is_nested: bool,
}

impl Connection {
    /// Sends a note on the present command, which has written nothing yet.
    pub(super) fn send_note<H: Handles>(&self, host: &mut impl Host<H>, client: u64, words: &[&[u8]]) {
        host.carry_out(Effect::Append(client, &Aside::note(words, self.nonce.as_bytes())));
        self.send_delimiter(host, client);
    }

    /// The last command has ended.
    pub(super) fn delimit<H: Handles>(&mut self, host: &mut impl Host<H>, client: u64) {
        if std::mem::take(&mut self.progress) != Progress::Delimited {
            self.send_trailer(host, client);
            self.send_delimiter(host, client);
        }
    }

    fn send_delimiter<H: Handles>(&self, host: &mut impl Host<H>, client: u64) {
        if let Some(delimiter) = &self.delimiter {
            host.carry_out(Effect::Append(client, delimiter.bytes()));
        }
    }
}

impl Nodes {
    /// To be called by the filter for each command of a connected client, before anything else. Returns whether the
    /// client is a forwarding node.
    #[inline]
    pub fn arrive<H: Handles>(
        &self,
        host: &mut impl Host<H>,
        client: u64,
        arrival: impl FnOnce() -> Arrival,
    ) -> bool {
        let mut connections = self.connections.borrow_mut();
        let Some(connection) = connections.get_mut(&client) else { return false };
        let Arrival { is_repeated, is_nested } = arrival();
        connection.is_repeated = is_repeated;
        if !is_repeated {
            connection.delimit(host, client);
        }
        if connection.service == Service::Delimited {
            self.await_end(host, client, connection, Progress::Running { is_nested });
        }
        true
    }

    pub(super) fn await_end<H: Handles>(
        &self,
        host: &mut impl Host<H>,
        client: u64,
        connection: &mut Connection,
        progress: Progress,
    ) {
        connection.progress = progress;
        if !std::mem::replace(&mut connection.is_polled, true) {
            self.polled.borrow_mut().push(client);
        }
        host.carry_out(Effect::DelimitSoon);
    }

    /// The wait of the client's command has timed out.
    pub fn unpark<H: Handles>(&self, host: &mut impl Host<H>, client: u64) {
        let mut connections = self.connections.borrow_mut();
        if let Some(connection) = connections.get_mut(&client).filter(|it| it.progress == Progress::Parked) {
            self.await_end(host, client, connection, Progress::Running { is_nested: false });
        }
    }

    /// Finds the waits that the server has ended without the module, as at `CLIENT UNBLOCK .. ERROR`. To be called
    /// periodically.
    pub fn unpark_unblocked<H: Handles>(&self, host: &mut impl Host<H>) {
        for (&client, connection) in self.connections.borrow_mut().iter_mut() {
            if connection.progress == Progress::Parked && !host.is(Fact::IsInCommand(client)) {
                self.await_end(host, client, connection, Progress::Running { is_nested: false });
            }
        }
    }

    /// Delimits the commands that have ended. To be called at the end of each turn, and as [`Effect::DelimitSoon`]
    /// asks. `is_nested`: the server is in the middle of a command, which may be any that has come before.
    pub fn delimit_ended<H: Handles>(&self, host: &mut impl Host<H>, is_nested: bool) {
        let mut connections = self.connections.borrow_mut();
        self.polled.borrow_mut().retain(|&client| {
            let Some(connection) = connections.get_mut(&client) else { return false };
            let has_ended = match connection.progress {
                Progress::Delimited | Progress::Parked => false,
                Progress::Running { is_nested: false } | Progress::Served if is_nested => false,
                Progress::Running { .. } if host.is(Fact::IsResuming(client)) => {
                    host.carry_out(Effect::TurnAgain);
                    false
                }
                Progress::Running { .. } => !host.is(Fact::IsInCommand(client)),
                Progress::Served => true,
            };
            if has_ended {
                connection.delimit(host, client);
            }
            connection.is_polled = !matches!(connection.progress, Progress::Delimited | Progress::Parked);
            connection.is_polled
        });
    }
}
