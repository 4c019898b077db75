//! Keeps `SUBSCRIBE`, `UNSUBSCRIBE` and their like behind the forwarded commands that their client has sent before.
//!
//! The server would run such a command at once, and so deliver the client's own earlier message, or miss it. The filter
//! therefore gives the command the name [`NAME`], whose handler blocks the client. Once the earlier commands are
//! answered, the server's own function runs on the same arguments.

use crate::redis::acl;
use crate::redis::clients::{Serving, registry};
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::{self, Ctx, Done, OwnedStr, Str};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::internals::procedures;
use redisraft_frontend::command_table::Class;
use redisraft_frontend::registry::Change;
use std::cell::{Cell, RefCell};
use std::ffi::CStr;

pub const NAME: &CStr = c"RAFT.SUBSCRIBE";

struct Renamed {
    client: u64,
    name: OwnedStr,
}

#[derive(Default)]
pub struct LateSubscriptions {
    /// The command that the filter has just seen, if it has renamed that command.
    renamed: Cell<Option<Renamed>>,
    waiting: RefCell<Vec<(Blocked, Renamed)>>,
}

/// To be called by the filter for each command that is not plain, after all that looks at the command's name.
pub fn rename_if_early(state: &Serving, command: &mut Filtered) {
    let name = command.word(0).unwrap_or_default();
    let is_early = |client: &u64| {
        must_wait(state, *client)
            && state.look_up(&command.words()).class != Class::Unknown
            && !(api::is_in_transaction(*client) || state.is_in_command() || state.is_loading(state.context))
    };
    let client = Change::of(name).and_then(|_| command.sender_id()).filter(is_early);
    state.late_subscriptions.renamed.set(client.map(|client| Renamed { client, name: OwnedStr::new(name) }));
    if client.is_some() {
        command.replace(0, &OwnedStr::new(NAME.to_bytes()));
    }
}

fn must_wait(state: &Serving, client: u64) -> bool {
    state.forwarding.delays_subscriptions(client, api::is_subscribed(client))
}

pub fn subscribe_command(ctx: &Ctx, state: &'static Serving, words: &[&Str]) -> Done {
    let Some(renamed) = state.late_subscriptions.renamed.take().filter(|it| it.client == ctx.client_id())
    else {
        return ctx.reply_error("ERR RAFT.SUBSCRIBE is the module's own");
    };
    let Some(blocked) = Blocked::new(ctx) else { return run(ctx, state, &renamed, words) };
    state.late_subscriptions.waiting.borrow_mut().push((blocked, renamed));
    Done
}

/// To be called when the replies of a turn have been passed on.
pub fn end_turn(state: &'static Serving) {
    wake(state, |client| !must_wait(state, client));
}

/// No client may stay blocked through a change of role.
pub fn end_waits(state: &'static Serving) {
    wake(state, |_| true);
}

fn wake(state: &'static Serving, is_due: impl Fn(u64) -> bool) {
    let mut waiting = state.late_subscriptions.waiting.borrow_mut();
    for (blocked, renamed) in waiting.extract_if(.., |(_, renamed)| is_due(renamed.client)) {
        blocked.wake(move |ctx, words| run(ctx, state, &renamed, words));
    }
}

fn run(ctx: &Ctx, state: &Serving, Renamed { client, name }: &Renamed, words: &[&Str]) -> Done {
    if let Some(refusal) = acl::refusal_of_known(ctx, &[&[&**name], &words[1..]].concat()) {
        return ctx.reply_error(&refusal);
    }
    registry::hold(state, *client);
    procedures::change_subscriptions(ctx, name.bytes())
        .unwrap_or_else(|| ctx.reply_error("ERR unknown command"))
}
