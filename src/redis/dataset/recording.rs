//! Logs keyspace notifications for gateways. `frontend/gateways/recorder.rs` decides what is logged.

use super::implicit_deletions;
use crate::redis::clients::Serving;
use crate::redis::sys::api::Ctx;
use crate::redis::sys::internals::marks;
use crate::redis::sys::internals::notifications::{self, Notification};
use crate::redis::sys::output;
use redisraft_frontend::gateways::recorder::{Recorder, Stream};
use redisraft_model::records::notifications::Classes;
use std::cell::RefCell;

#[derive(Default)]
pub struct Recording {
    recorder: RefCell<Recorder>,
}

impl Recording {
    /// To be called on a leader between the effects of a turn and its mark, and on any other node once in each turn.
    pub fn end_turn(&'static self, ctx: &Ctx, state: &'static Serving) {
        let (demand, was_on) = (state.bridge.notification_demand.get(), self.recorder.borrow().is_on());
        let stream = match state.gate.is_open() {
            false => Stream::Closed,
            true if (was_on || demand.classes.is_some()) && state.can_write() => Stream::Open,
            true => Stream::Restricted,
        };
        let shared = || if state.shares_users.get() { notifications::classes() } else { Classes::NONE };
        let words = self.recorder.borrow_mut().end_turn(demand, shared, stream, output::stream_offset());
        let is_on = self.recorder.borrow().is_on();
        if (is_on || was_on) && state.gate.leads() {
            state.bridge.receipts.begin_giving();
        }
        if is_on && !was_on {
            notifications::begin_recording(move |class, &Notification { database, event, key }| {
                if state.gate.leads() {
                    self.recorder.borrow_mut().note(class, database as u32, event, key);
                }
            });
            if state.gate.leads() {
                implicit_deletions::watch(state);
            }
        } else if was_on && !is_on {
            notifications::end_recording();
        }
        words.iter().for_each(|word| marks::write_ping(ctx, word));
    }

    /// To be called after the mark.
    pub fn marked(&self) {
        self.recorder.borrow_mut().marked(output::stream_offset());
    }
}
