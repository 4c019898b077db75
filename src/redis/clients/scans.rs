//! Answers `SCAN` and the server's other commands with a cursor, as `frontend/cursors.rs` decides.

use crate::redis::clients::Serving;
use crate::redis::sys::api::{Ctx, Done, OwnedStr};
use crate::redis::sys::internals::interception::{Intercepted, intercept};
use redisraft_frontend::command_docs::cursors;
use redisraft_frontend::cursors::{Page, Scanner, Step, UNKNOWN_FORM, WANDERS, head, split_head};
use std::time::UNIX_EPOCH;

/// From now on cursors have tags.
pub fn start(ctx: &Ctx, state: &'static Serving) -> Result<(), String> {
    let started_ms = UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64);
    for (name, position) in cursors(&ctx.call(&["COMMAND", "DOCS"])?.to_reply()) {
        intercept(&name, move |scan| match position {
            _ if state.in_own_call.get() => scan.run(),
            Some(at) => serve(state, started_ms, scan, at),
            None => scan.ctx.reply_error(UNKNOWN_FORM),
        });
    }
    Ok(())
}

/// `at` is the position of the cursor among the words.
fn serve(state: &Serving, started_ms: u64, scan: Intercepted, at: usize) -> Done {
    let (led, follows) = (state.bridge.receipts.term(), state.follower_reads.is_following());
    let scanner = Scanner::new(&state.bridge.status(), led, started_ms, follows);
    let (page, reply) = match scan.words[at].parse().map(|cursor| scanner.step(cursor)) {
        Some(Step::Reads(page)) => (page, scan.run_aside(at, &OwnedStr::new(page.position.to_string()))),
        Some(Step::Waits(cursor)) => return scan.reply([head(cursor).as_bytes(), b"*0\r\n"]),
        Some(Step::Fails) => return scan.ctx.reply_error(WANDERS),
        // The server judges the word. Redis 7.0 takes an empty one for 0.
        None => (Page::default(), scan.run_aside(at, scan.words[at])),
    };
    match split_head(reply.encoded()) {
        Some((next, elements)) => scan.reply([head(scanner.cursor(page, next)).as_bytes(), elements]),
        None if reply.is_error() => reply.forward(scan.ctx),
        None => scan.ctx.reply_error(UNKNOWN_FORM),
    }
}
