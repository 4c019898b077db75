//! Lets the module answer one of the server's own commands, by the module API.
//!
//! Unlike a rewrite by the filter, this takes every call, whether a client, a transaction, a script or a module sends it.
//! The server still checks, counts, tracks and shows the command as it was sent.
//!
//! ```text
//!   SCAN --> enter --> the handler of RAFT.INNER --> Intercepted::run        the server's function, for the caller
//!                                                --> Intercepted::run_aside  the same for the client of a call of RAFT.INNER
//! ```

use super::placeholder::append_to;
use super::procedures::{self, Command, Procedure};
use crate::redis::sys::api::{CallReply, Ctx, Done, How, Locked, Str, lock};
use std::cell::{Cell, RefCell};
use std::ffi::{CStr, CString};

/// The command whose handler is [`handle`].
pub const NAME: &CStr = c"RAFT.INNER";

type Serve = &'static dyn Fn(Intercepted) -> Done;

struct Taken {
    /// The command, and perhaps its subcommand.
    names: Vec<String>,
    own: Procedure,
    serve: Serve,
}

struct State {
    inner: Command,
    /// The function of every command of a module. It calls the command's handler.
    dispatch: Procedure,
    taken: RefCell<Vec<Taken>>,
    /// The client for which [`enter`] has just called the handler.
    client: Cell<Option<*mut usize>>,
}

static STATE: Locked<State> = Locked::new();

/// To be called at load, once [`NAME`] is registered.
pub fn find(ctx: &Ctx) -> Result<(), String> {
    procedures::find(ctx, NAME)?;
    let inner = Command::find(NAME).expect("it is registered");
    let (taken, client) = Default::default();
    STATE.get_or_init(|| State { inner, dispatch: inner.procedure(), taken, client });
    Ok(())
}

fn state() -> &'static State {
    STATE.get().expect("found at load")
}

/// From now on `serve` answers this command, if the server has it. The name of a subcommand is `container|subcommand`.
pub fn intercept(name: &str, serve: impl Fn(Intercepted) -> Done + 'static) {
    let Some(command) = CString::new(name).ok().and_then(|name| Command::find(&name)) else { return };
    let (names, serve) = (name.split('|').map(String::from).collect(), Box::leak(Box::new(serve)));
    state().taken.borrow_mut().push(Taken { names, own: command.procedure(), serve });
    // SAFETY: `procedure` has asserted that the command is the server's. A `Done` proves that the client was answered.
    unsafe {
        command.borrow_handler(state().inner);
        command.replace(enter);
    }
}

/// # Safety
/// The server calls this in place of an intercepted command.
unsafe extern "C" fn enter(client: *mut usize) {
    lock::enter();
    state().client.set(Some(client));
    (state().dispatch)(client);
}

pub fn handle(ctx: &Ctx, words: &[&Str]) -> Done {
    let Some(client) = state().client.take() else {
        return ctx.reply_error("ERR RAFT.INNER is the module's own");
    };
    let is_meant = |it: &&Taken| it.names.iter().zip(words).all(|(name, word)| word.is(name));
    // The filter refuses a name with a zero byte, which the server would take for the part before it.
    let found = state().taken.borrow().iter().find(is_meant).map(|it| (it.own, it.serve));
    match found {
        Some((own, serve)) => serve(Intercepted { ctx, words, client, own }),
        None => ctx.reply_error("ERR unknown command"),
    }
}

/// A running command, whose arity and rights the server has checked.
pub struct Intercepted<'c> {
    pub ctx: &'c Ctx,
    pub words: &'c [&'c Str],
    client: *mut usize,
    own: Procedure,
}

impl<'c> Intercepted<'c> {
    /// Runs the command as it is.
    pub fn run(self) -> Done {
        // SAFETY: the server's own function, for the client that it was meant for.
        unsafe { (self.own)(self.client) };
        Done
    }

    /// Runs the command for another client, with `word` in place of the one at position `at`. It must be no write.
    pub fn run_aside(&self, at: usize, word: &Str) -> CallReply<'c> {
        let mut words = self.words.to_vec();
        words[at] = word;
        // SAFETY: the function gets words like those that the server has checked. `COMMAND DOCS` asserts that a module's
        // command has the usual function, so that is put back at once.
        let reply = unsafe {
            state().inner.replace(self.own);
            let reply = self.ctx.call_as(How { for_client: true, ..How::PLAIN }, NAME, &words[1..]);
            state().inner.replace(state().dispatch);
            reply
        };
        reply.expect("the server runs a command of the module that calls it")
    }

    /// Answers with a reply that is encoded already, in these parts.
    pub fn reply(self, parts: [&[u8]; 2]) -> Done {
        // SAFETY: the client is running this command.
        parts.into_iter().for_each(|part| unsafe { append_to(self.client.cast(), part) });
        Done
    }
}
