//! Records the user and the address of the clients that flush or swap databases, or administer the cluster.

use crate::redis::admin::{Admin, restoring};
use crate::redis::sys::api::{self, Ctx, Locked, Str, users};
use crate::redis::sys::internals::{marks, sender};
use redisraft_admin::audit::{self, Repeats};
use redisraft_model::records::authors;
use redisraft_model::time::clock;
use std::cell::RefCell;

const AFTER_FLUSH: &str = "; if that was a mistake, run RAFT.RESTORE BEFORE-FLUSH KEEP-LATER";

static REPEATS: Locked<RefCell<Repeats>> = Locked::new();

fn describe(state: &Admin, client: u64) -> Option<String> {
    let (user, nodes) = (users::name_of(client)?, &state.serving.forwarding.nodes);
    Some(match nodes.has(client) {
        true => audit::forwarded(user.bytes(), nodes.client_address(client), &api::host_of(client)?),
        false => audit::direct(user.bytes(), api::address_of(client)),
    })
}

fn log_once(command: &str, author: &str) {
    let repeats = REPEATS.get_or_init(RefCell::default);
    let line = repeats.borrow_mut().line(command, author, clock::now_us());
    line.inspect(|line| log::info!("{line}"));
}

/// The server is running `FLUSHALL`, `FLUSHDB` or `SWAPDB`, perhaps in a transaction or a script.
pub fn databases_replaced(ctx: &Ctx, state: &Admin, command: &str) {
    if !state.serving.gate.leads() {
        return;
    }
    let client = sender::current().filter(|_| !restoring::is_writing(state));
    let author = client.and_then(|client| describe(state, client));
    let advice = if command == "SWAPDB" { "" } else { AFTER_FLUSH };
    author.iter().for_each(|author| log_once(command, &format!("{author}{advice}")));
    marks::write_note(ctx.selected_database(), authors::NOTE, &[author.unwrap_or_default()]);
}

/// Logs who has sent an administrator's command. The command may still be refused.
pub fn administers(ctx: &Ctx, state: &Admin, words: &[&Str]) {
    let word = |at: usize| words.get(at).map_or(&[][..], |word| word.bytes());
    // The coordinator of a takeover polls constantly. A poll changes nothing, so it is not logged.
    let is_poll = (word(1), word(2)) == (b"TAKEOVER", b"POLL");
    if let Some(command) = audit::logged_name(word(0), word(1)).filter(|_| !is_poll) {
        describe(state, ctx.client_id()).inspect(|author| log_once(command, author));
    }
}
