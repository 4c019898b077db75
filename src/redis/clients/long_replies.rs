//! Sends the module's own long replies in parts, so that they stay below `client-output-buffer-limit normal`.
//!
//! The reader cannot choose the size of such a reply, because the reply holds an entry of the log or a key that is
//! being moved. The server would close the connection at each attempt, and the reader would never get past that entry.
//!
//! Invariant: at most one reply of a client waits outside the server's buffer. The limit applies to all other output of
//! that client.

use crate::redis::clients::Serving;
use crate::redis::config::server_settings;
use crate::redis::sys::api::{Ctx, Done, timers};
use crate::redis::sys::internals::placeholder::{self, LonePlaceholder};
use crate::redis::sys::internals::symbols;
use bytes::{Buf, Bytes};
use redisraft_model::time::clock;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// The server rounds each block of a reply up to this size.
const BLOCK_BYTES: usize = 16 << 10;
/// Output of this size fits into the first buffer of any client, which the limit does not count.
const UNCOUNTED_BYTES: usize = 512;
/// No event tells that an I/O thread has written a part. So the event loop keeps turning for this long after each part.
const POLL_US: u64 = 100_000;
const POLL_PERIOD: Duration = Duration::from_millis(1);

struct Unsent {
    place: LonePlaceholder,
    rest: Bytes,
}

#[derive(Default)]
pub struct LongReplies {
    unsent: RefCell<BTreeMap<u64, Unsent>>,
    poll_until_us: Cell<u64>,
    is_polling: Cell<bool>,
}

/// The size of a part, or `usize::MAX` without a limit.
fn part_bytes() -> usize {
    server_settings::output_limit().map_or(usize::MAX, |limit| limit.div_ceil(2))
}

/// Answers the caller with the reply that `encode` writes. Returns `None` if the reply must be sent in the usual way
/// instead, for example because no limit is set.
pub fn send(ctx: &Ctx, state: &Serving, encode: impl FnOnce(&mut Vec<u8>)) -> Option<Done> {
    let (replies, client) = (&state.long_replies, ctx.client_id());
    let part_bytes = part_bytes();
    if part_bytes == usize::MAX
        || !symbols::is_connected(client)
        || replies.unsent.borrow().contains_key(&client)
    {
        return None;
    }
    let mut reply = Vec::new();
    encode(&mut reply);
    if reply.len() <= UNCOUNTED_BYTES || reply.len().max(BLOCK_BYTES) <= part_bytes {
        placeholder::append_reply(client, &reply);
    } else {
        let unsent = Unsent { place: LonePlaceholder::append(client), rest: reply.into() };
        replies.unsent.borrow_mut().insert(client, unsent);
        timers::turn_again();
    }
    Some(Done)
}

/// Answers the caller with a string of any length.
pub fn send_bulk(ctx: &Ctx, state: &Serving, bytes: &[u8]) -> Done {
    send(ctx, state, |out| redisraft_resp::write_bulk(out, bytes)).unwrap_or_else(|| ctx.reply_bulk(bytes))
}

/// Gives the server the next part of each reply whose previous part has been written.
pub fn end_turn(state: &'static Serving) {
    let replies = &state.long_replies;
    if replies.unsent.borrow().is_empty() {
        return;
    }
    let (part_bytes, now_us) = (part_bytes(), clock::now_us());
    for (client, Unsent { place, mut rest }) in replies.unsent.take() {
        if place.is_next() {
            if rest.len() <= part_bytes || !place.add(&rest[..part_bytes]) {
                place.fill(&rest);
                continue;
            }
            rest.advance(part_bytes);
            replies.poll_until_us.set(now_us + POLL_US);
            timers::turn_again();
        }
        replies.unsent.borrow_mut().insert(client, Unsent { place, rest });
    }
    if now_us < replies.poll_until_us.get() && !replies.is_polling.replace(true) {
        timers::after(state.context, POLL_PERIOD, |_| replies.is_polling.set(false));
    }
}
