//! `RAFT.RESTORING`: joins `src/restore/door.rs` and `src/restore/stage/` to the leader's server.

use crate::node::clock;
use crate::node::status::Status;
use crate::redis::admin::{restore, Admin};
use crate::redis::clients::Serving;
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::ModuleUser;
use crate::redis::sys::api::{evictions, info, timers, Ctx, Done, How, OwnedStr, Str};
use crate::redis::sys::internals::symbols::is_connected;
use crate::restore::door::{Door, Situation, Verdict, OWN};
use crate::restore::stage::{Caller, Server, Stage};
use crate::server::gate::Shows;
use std::cell::{OnceCell, RefCell};
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub struct Restoring {
    stage: RefCell<Stage>,
    door: RefCell<Door>,
    /// A client without a user could send no long words. This one has no rights.
    user: OnceCell<Option<ModuleUser>>,
}

pub fn step_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let words: Vec<&[u8]> = words[1..].iter().map(|word| word.bytes()).collect();
    step(ctx, state, &words).map_or_else(
        |error| ctx.reply_error(&error.replace(['\r', '\n'], " ")),
        |reply| ctx.reply_bulk(&reply),
    )
}

fn step(ctx: &Ctx, state: &'static Admin, words: &[&[u8]]) -> Result<Vec<u8>, String> {
    let (Restoring { stage, door, user }, serving, client) =
        (&state.restoring, state.serving, ctx.client_id());
    let node = Situation {
        identity: &serving.bridge.identity().filter(|_| ctx.can_block()).ok_or(OWN)?,
        status: &serving.bridge.status(),
        can_write: serving.can_write(),
        warrant: &|name| restore::warrant(ctx, state, name),
    };
    let verdict = door.borrow_mut().judge(client, words, &node)?;
    match verdict {
        Verdict::Reply(reply) => Ok(reply),
        Verdict::Proven => {
            let user = user.get_or_init(|| ModuleUser::new(c"raft-restorer", &[c"on"]).ok());
            user.as_ref().is_some_and(|user| user.admit(ctx)).then(Vec::new).ok_or(OWN.into())
        }
        Verdict::Pass => {
            serving.gate.hold_caller(ctx, Shows::Anything, &[]);
            let caller = Caller { client, epoch: serving.gate.epoch(), now_us: clock::now_us() };
            stage
                .borrow_mut()
                .step(&mut Local { ctx, serving }, caller, words)
                .map_err(|reason| format!("ERR {reason}"))
        }
    }
}

/// Called several times a second. Clears away what a restore has left, be it under another leader.
pub fn look(ctx: &Ctx, state: &'static Admin) {
    let (Restoring { stage, door, .. }, serving) = (&state.restoring, state.serving);
    door.borrow_mut().forget_closed(is_connected);
    if !serving.gate.leads() {
        stage.borrow_mut().forget();
    } else if serving.can_write()
        && stage.borrow().is_due(serving.gate.epoch(), clock::now_us(), is_connected)
    {
        timers::after(ctx, Duration::ZERO, move |ctx| {
            if serving.can_write() {
                let (mut server, epoch) = (Local { ctx, serving }, serving.gate.epoch());
                stage.borrow_mut().sweep_if_due(&mut server, epoch, clock::now_us(), is_connected);
            }
        });
    }
}

struct Local<'c> {
    ctx: &'c Ctx,
    serving: &'static Serving,
}

impl Server for Local<'_> {
    fn call<T>(
        &self,
        database: u32,
        replicates: bool,
        words: &[&[u8]],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Option<T> {
        let (ctx, database) = (self.ctx, database as i32);
        let call = || {
            (ctx.selected_database() == database)
                .then(|| ctx.call_words(How { replicates, ..How::PLAIN }, words))
        };
        ctx.in_database(database, call).flatten().map(|reply| read(reply.encoded()))
    }

    fn has(&self, name: &str) -> bool {
        self.serving.table.borrow().has(name)
    }

    fn sizes(&self) -> Vec<u64> {
        (0..).take_while(|at| self.ctx.has_database(*at)).map(|at| self.ctx.size_of(at)).collect()
    }

    fn string(&self, database: u32, key: &[u8]) -> Option<Vec<u8>> {
        self.ctx.string_of(database as i32, key)
    }

    fn info(&self, section: &str, field: &str) -> Option<String> {
        info::field(self.ctx, section, field)
    }

    fn evictions(&self) -> u64 {
        evictions::count(self.ctx)
    }

    fn replicate_deletion(&self, key: &[u8]) {
        self.ctx.replicate(c"DEL", &[&OwnedStr::new(key)]);
    }

    fn status(&self) -> Arc<Status> {
        self.serving.bridge.status()
    }

    fn stall_limit_ms(&self) -> u64 {
        module_settings::current().main_stall_limit_ms
    }
}
