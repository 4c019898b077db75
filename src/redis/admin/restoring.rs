//! `RAFT.RESTORING`: joins `crates/restore/src/auth.rs` and `crates/restore/src/stage/` to the leader's server.

use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, restore};
use crate::redis::clients::long_replies;
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::ModuleUser;
use crate::redis::sys::api::{Ctx, Done, Str, timers};
use crate::redis::sys::internals::notifications::{self, Notification};
use crate::redis::sys::internals::symbols::is_connected;
use redisraft_frontend::gate::Shows;
use redisraft_model::status::Status;
use redisraft_model::time::clock;
use redisraft_restore::auth::{OWN, RestoreAuth, Situation, Verdict};
use redisraft_restore::stage::{Caller, Dataset, SEAL_KEY, Stage, Watch, Written, seal};
use redisraft_restore::step::{Scope, Step};
use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub struct Restoring {
    stage: RefCell<Stage>,
    auth: RefCell<RestoreAuth>,
    watch: RefCell<Watch>,
    is_watching: Cell<bool>,
    /// A client without a user could send no long words. This one has no rights.
    user: OnceCell<Option<ModuleUser>>,
}

pub fn step_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let words: Vec<&[u8]> = words[1..].iter().map(|word| word.bytes()).collect();
    step(ctx, state, &words).map_or_else(
        |error| ctx.reply_error(&error.replace(['\r', '\n'], " ")),
        |reply| long_replies::send_bulk(ctx, state.serving, &reply),
    )
}

fn step(ctx: &Ctx, state: &'static Admin, words: &[&[u8]]) -> Result<Vec<u8>, String> {
    let (Restoring { stage, auth, user, .. }, serving, client) =
        (&state.restoring, state.serving, ctx.client_id());
    let node = Situation {
        identity: &serving.bridge.identity().filter(|_| ctx.can_block()).ok_or(OWN)?,
        status: &serving.bridge.status(),
        can_write: serving.can_write(),
        checked_rights: &|name| restore::checked_rights(ctx, state, name),
    };
    let verdict = auth.borrow_mut().judge(client, words, &node)?;
    match verdict {
        Verdict::Reply(reply) => Ok(reply),
        Verdict::Proven => {
            let user = user.get_or_init(|| ModuleUser::new(c"raft-restorer", &[c"on"]).ok());
            user.as_ref().is_some_and(|user| user.admit(ctx)).then(Vec::new).ok_or(OWN.into())
        }
        Verdict::Pass(step) => {
            serving.gate.hold_caller(ctx, Shows::Anything, &[]);
            if matches!(step, Step::Begin { scope: Scope::Swap, .. } | Step::Watch) {
                watch(state);
            }
            let caller = Caller { client, epoch: serving.gate.epoch(), now_us: clock::now_us() };
            stage
                .borrow_mut()
                .step(&mut ThisServer { ctx, state }, caller, &step)
                .map_err(|reason| format!("ERR {reason}"))
        }
    }
}

/// Whether a restore has issued the command that the server is running.
pub fn is_writing(state: &Admin) -> bool {
    state.restoring.stage.try_borrow().is_err()
}

/// The server flushes or swaps databases.
pub fn note_flush(state: &Admin) {
    if let Ok(mut stage) = state.restoring.stage.try_borrow_mut() {
        stage.note_flush();
    }
}

/// Called several times a second. Clears away what a restore has left, be it under another leader.
pub fn look(ctx: &Ctx, state: &'static Admin) {
    let (Restoring { stage, auth, .. }, serving) = (&state.restoring, state.serving);
    auth.borrow_mut().forget_closed(is_connected);
    if notifications::are_on() {
        watch(state); // a follower does not know of a swap before its first key
    }
    if !serving.gate.leads() {
        stage.borrow_mut().forget();
    } else if serving.can_write()
        && stage.borrow().is_due(serving.gate.epoch(), clock::now_us(), is_connected)
    {
        clean_up_in_this_turn(ctx, state);
    }
}

/// Called before the gate opens, as a client may write to a spare database of the last leader before its clean-up.
pub fn begin_leading(ctx: &Ctx, state: &'static Admin) {
    if !(ThisServer { ctx, state }).sealed().is_empty() {
        watch(state);
    }
}

/// After a client's write it tries again in each turn, as that may be of a script which is still running.
fn clean_up_in_this_turn(ctx: &Ctx, state: &'static Admin) {
    let (Restoring { stage, watch, .. }, serving) = (&state.restoring, state.serving);
    timers::after(ctx, Duration::ZERO, move |ctx| {
        if serving.can_write() {
            let (mut server, epoch) = (ThisServer { ctx, state }, serving.gate.epoch());
            stage.borrow_mut().clean_up_if_due(&mut server, epoch, clock::now_us(), is_connected);
        } else if !serving.gate.leads() {
            watch.borrow_mut().written.clear();
        } else if !watch.borrow().written.is_empty() {
            clean_up_in_this_turn(ctx, state);
        }
    });
}

/// Starts passing each keyspace event to the [`Watch`] and the [`Stage`].
fn watch(state: &'static Admin) {
    let Restoring { stage, watch, is_watching, .. } = &state.restoring;
    if is_watching.replace(true) {
        return;
    }
    notifications::hide(move |ctx, &Notification { database, event, key }| {
        // The stage is borrowed while it writes.
        let may_be_of_client = state.serving.gate.leads() && stage.try_borrow().is_ok();
        if let Ok(mut stage) = stage.try_borrow_mut() {
            stage.note_event(database as u32, event, key);
        }
        let is_sealed = || ctx.string_of(database, SEAL_KEY) == Some(seal(database as u32));
        let mut watch = watch.borrow_mut();
        let was_untouched = watch.written.is_empty();
        let is_hidden = watch.see((database as u32, event, key), may_be_of_client, is_sealed);
        if was_untouched && !watch.written.is_empty() {
            clean_up_in_this_turn(ctx, state);
        }
        is_hidden
    });
}

impl Dataset for ThisServer<'_> {
    fn take_written(&mut self) -> Written {
        std::mem::take(&mut self.state.restoring.watch.borrow_mut().written)
    }

    fn status(&self) -> Arc<Status> {
        self.state.serving.bridge.status()
    }

    fn stall_limit_ms(&self) -> u64 {
        module_settings::current().main_stall_limit_ms
    }
}
