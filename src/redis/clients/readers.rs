//! The clients that are blocked until the raft thread has read the log for them: those of `RAFT.CHANGES`, `RAFT.TAP` and
//! `RAFT.WATCH`.
//!
//! Readers are no pending requests, because a change of role waits for those, and `BLOCK` may last for ever.

use crate::redis::clients::{Serving, long_replies};
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::{Ctx, Done};
use crate::redis::sys::internals::placeholder;
use redisraft_admin::changes;
use redisraft_model::bridge::changes::{Call, ChangesOutcome};
use redisraft_model::bridge::{Bridge, ToNode};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// How one call ends.
pub trait Reader {
    /// Wakes the client, or begins another call for it.
    fn answer(self: Box<Self>, blocked: Blocked, outcome: ChangesOutcome);
    /// Wakes the client, because the server changes its role or its dataset.
    fn interrupt(&self, blocked: Blocked);
}

struct LastCall {
    number: u64,
    blocked: Blocked,
    /// `None` once the call is answered.
    reader: Option<Box<dyn Reader>>,
}

#[derive(Default)]
pub struct Readers {
    /// The last call of each connection that has made one.
    calls: RefCell<BTreeMap<u64, LastCall>>,
    last_number: Cell<u64>,
    answered: RefCell<Vec<(Call, ChangesOutcome)>>,
}

impl Readers {
    pub fn has_called(&self, client: u64) -> bool {
        self.calls.borrow().contains_key(&client)
    }

    /// Returns the call to send to the raft thread.
    pub fn begin(&self, client: u64, blocked: Blocked, reader: Box<dyn Reader>) -> Call {
        let number = self.last_number.get() + 1;
        self.last_number.set(number);
        self.calls.borrow_mut().insert(client, LastCall { number, blocked, reader: Some(reader) });
        Call { client, number }
    }

    pub fn receive(&self, call: Call, outcome: ChangesOutcome) {
        self.answered.borrow_mut().push((call, outcome));
    }

    /// A hand-over needs a turn in which no client is woken. Busy readers would leave it none.
    pub fn end_turn(&self, state: &Serving) {
        if state.roles.due_hand_over().is_none() {
            for (call, outcome) in self.answered.take() {
                if let Some((reader, blocked)) = self.take_waiting(call) {
                    reader.answer(blocked, outcome);
                }
            }
        }
    }

    fn take_waiting(&self, call: Call) -> Option<(Box<dyn Reader>, Blocked)> {
        let mut calls = self.calls.borrow_mut();
        let last = calls.get_mut(&call.client).filter(|last| last.number == call.number)?;
        Some((last.reader.take()?, last.blocked)).filter(|(_, blocked)| blocked.is_waiting())
    }

    pub fn end_waits(&self) {
        for LastCall { blocked, reader, .. } in self.calls.borrow().values() {
            reader.iter().for_each(|reader| reader.interrupt(*blocked));
        }
    }

    /// The client has disconnected.
    pub fn forget(&self, bridge: &Bridge, client: u64) {
        if self.calls.borrow_mut().remove(&client).is_some() {
            bridge.tell_raft(ToNode::ReaderGone { client });
        }
    }
}

/// Answers the calling client. A forwarding node is sent the reply in one piece, like that of any other command.
pub fn send(ctx: &Ctx, state: &Serving, outcome: &ChangesOutcome) -> Done {
    let (client, mut result) = (ctx.client_id(), Ok(()));
    let encode = |out: &mut Vec<u8>| result = changes::reply(outcome, |piece| out.extend_from_slice(piece));
    if state.forwarding.nodes.has(client) || long_replies::send(ctx, state, encode).is_none() {
        result = changes::reply(outcome, |piece| placeholder::append_reply(client, piece));
    }
    result.map_or_else(|error| ctx.reply_error(&error), |()| Done)
}
