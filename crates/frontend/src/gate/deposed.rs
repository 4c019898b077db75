//! The end of a leadership at the gate (B4).
//!
//! The next leader may commit the entries that kept bytes wait for. So a connection is *suspended* if only its kept
//! bytes are in doubt: it stays shut while the raft thread goes on releasing the executed batches of that leadership.
//! It opens when all its bytes are released. If the raft thread gives up first, it gets those that are, and is closed.

use super::connection::InDoubt;
use super::{Gate, Hears, Mark, Socket, Waiting};
use redisraft_model::bridge::FINAL_SEQUENCE;

/// The caller's duties after [`Gate::fail`], in this order.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Failed {
    /// Clients to disconnect. Their commands may or may not be committed later.
    pub clients: Vec<u64>,
    /// The last mark of this leadership. `None` if the gate was sealed: the raft thread then knows where the stream
    /// ends, and nothing may be replicated because clients are paused.
    pub mark: Option<Mark>,
}

impl Gate {
    /// Closes the gate with the stream at `offset`, and suspends or cuts the connections that B4 concerns. `server` is asked
    /// about a client whose replies could not leave now: it returns whether that has unwritten output, and whether it is
    /// blocked.
    pub fn fail(&mut self, now_us: u64, offset: u64, server: impl Fn(u64) -> (bool, bool)) -> Failed {
        if !self.leads() {
            return Failed::default();
        }
        // In this order, because the raft thread releases what it can before it gives up.
        let awaited = self.bridge.awaited(self.epoch);
        self.update(now_us);
        let executed = self.progress.close(offset.saturating_sub(self.offset), now_us);
        let confirmable = awaited.max(self.progress.confirmed());
        let (mut clients, mut opened, mut has_suspended) = (Vec::new(), Vec::new(), false);
        for (socket, connection) in &mut self.connections {
            connection.release_met(&self.progress, &self.bridge, &mut self.kept);
            // The output that the server still has for a subscriber was not inspected.
            connection.unproven = if connection.hears == Hears::Messages { executed } else { 0 };
            let need = connection.need(executed, self.progress.committed());
            let is_unanswered = connection.shows_data() && !connection.is_answered;
            let in_doubt = match connection.next_need() {
                Some(first) => {
                    let may_leave = awaited > 0 && first.confirmed <= confirmable;
                    let has_only_kept_bytes = !is_unanswered && server(connection.client) == (false, false);
                    if may_leave && has_only_kept_bytes { InDoubt::Suspended } else { InDoubt::Lost }
                }
                None if self.progress.wait(&need, &self.bridge).is_none() => InDoubt::None,
                None => {
                    let (has_replies, is_blocked) = server(connection.client);
                    if has_replies || is_unanswered && !is_blocked { InDoubt::Lost } else { InDoubt::None }
                }
            };
            if in_doubt == InDoubt::Lost {
                connection.cut(&mut self.kept);
                clients.extend(Some(connection.client).filter(|client| *client != 0));
                continue;
            }
            if in_doubt == InDoubt::Suspended {
                (connection.in_doubt, has_suspended) = (in_doubt, true);
            }
            if connection.waits.is_some() {
                self.waiting.due.push_back(*socket);
            }
            if !connection.is_shut() {
                opened.push(*socket);
            }
        }
        for socket in opened {
            self.note_change(socket);
        }
        self.failed_clients += clients.len() as u64;
        let epoch = std::mem::take(&mut self.epoch);
        self.deposed = Some(epoch);
        if !has_suspended {
            self.end_suspense();
        }
        let mark = Mark { epoch, sequence: FINAL_SEQUENCE, forked: None };
        Failed { clients, mark: (!std::mem::take(&mut self.sealed)).then_some(mark) }
    }

    /// Takes note of the raft thread's answers about the leadership that has ended.
    pub(super) fn update_deposed(&mut self, now_us: u64) {
        let Some(epoch) = self.deposed else { return };
        let is_final = self.bridge.awaited(epoch) == 0;
        self.progress.update(&self.bridge, epoch, now_us);
        self.collect_due();
        if is_final {
            self.end_suspense();
        }
    }

    /// Nothing more of the leadership that has ended will be released.
    pub(super) fn end_suspense(&mut self) {
        if self.deposed.take().is_none() {
            return;
        }
        let suspended = self.connections.iter().filter(|(_, one)| one.in_doubt == InDoubt::Suspended);
        for socket in suspended.map(|(socket, _)| *socket).collect::<Vec<_>>() {
            self.settle(socket, false);
        }
        self.waiting = Waiting { due: std::mem::take(&mut self.waiting.due), ..Default::default() };
        self.progress.reset();
    }

    /// Ends the suspense of a connection. It is lost if some of its bytes are not released, or if it `has_gone_on` with a
    /// command that must not take effect without the earlier ones.
    pub(super) fn settle(&mut self, socket: Socket, has_gone_on: bool) {
        let connection = self.connections.get_mut(&socket).expect("it is suspended");
        connection.release_met(&self.progress, &self.bridge, &mut self.kept);
        self.waiting.due.push_back(socket);
        if connection.next_need().is_none() && !has_gone_on {
            connection.in_doubt = InDoubt::None;
            return self.note_change(socket);
        }
        connection.lose(&mut self.kept);
        if connection.client != 0 {
            self.broken.push(connection.client);
            self.failed_clients += 1;
            self.ask_for_turn();
        }
    }
}
