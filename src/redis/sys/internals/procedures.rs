//! Finds the function of one of the server's commands, and puts a wrapper in its place.
//!
//! The fields of a command are learned from one of this module: its function is the first word that points into the server's
//! code, and the module API gives the address of its handler.

use super::{function, symbols};
use crate::redis::sys::api::{Ctx, Done, Locked, api};
use crate::redis::sys::output::Client;
use redisraft_frontend::registry::Change;
use std::ffi::{CStr, CString, c_char};

pub type Procedure = unsafe extern "C" fn(client: *mut usize);
type Lookup = unsafe extern "C" fn(*const c_char) -> *mut usize;

struct Layout {
    lookup: Lookup,
    /// The words of a command that have its function, and the handler of a module's command.
    procedure: usize,
    handler: usize,
}

static LAYOUT: Locked<Layout> = Locked::new();

/// To be called at load, before any other function here. `own` is a command of this module.
pub(super) fn find(ctx: &Ctx, own: &CStr) -> Result<(), String> {
    // SAFETY: the function has this signature in all servers. The server has allocated the command, which is only read.
    let layout = unsafe {
        let lookup = function::<Lookup>(c"lookupCommandByCString")?;
        let command = lookup(own.as_ptr());
        assert!(!command.is_null(), "{own:?} is registered");
        let length = api!(RedisModule_MallocUsableSize)(command.cast()) / size_of::<usize>();
        let word = |fits: &dyn Fn(usize) -> bool| (0..length).find(|at| fits(command.add(*at).read()));
        let handler = api!(RedisModule_GetCommand)(ctx.pointer(), own.as_ptr()).addr();
        let words = word(&symbols::is_of_server).zip(word(&|it| it == handler));
        words.map(|(procedure, handler)| Layout { lookup, procedure, handler })
    };
    let layout = layout.ok_or("the commands of this server differ from those that the module knows")?;
    LAYOUT.get_or_init(|| layout);
    Ok(())
}

fn layout() -> &'static Layout {
    LAYOUT.get().expect("found at load")
}

/// Whether the server has this command, even if `COMMAND` does not list it.
pub fn exists(name: &[u8]) -> bool {
    CString::new(name).is_ok_and(|name| Command::find(&name).is_some())
}

/// Answers the calling client by the function of `SUBSCRIBE` or one of its like, on the arguments of the running command.
/// Returns `None` for any other name.
pub fn change_subscriptions(ctx: &Ctx, name: &[u8]) -> Option<Done> {
    let command = Change::of(name).and_then(|_| Command::find(&CString::new(name).ok()?))?;
    // SAFETY: the client has the words of its command. These functions take any number of them, and skip the first.
    Client::with(ctx.client_id(), |client| unsafe { command.procedure()(client.pointer().cast()) })
        .map(|()| Done)
}

/// A command of the server or of this module. Neither is ever freed.
#[derive(Clone, Copy)]
pub(super) struct Command(*mut usize);

impl Command {
    /// Returns `None` if the server lacks it. The name of a subcommand is `container|subcommand`.
    pub fn find(name: &CStr) -> Option<Command> {
        // SAFETY: a lookup in the server's table, under its lock.
        let command = unsafe { (layout().lookup)(name.as_ptr()) };
        (!command.is_null()).then_some(Command(command))
    }

    pub fn procedure(self) -> Procedure {
        // SAFETY: the word lies within the command.
        let address = unsafe { self.0.add(layout().procedure).read() };
        assert!(symbols::is_of_server(address), "each command has its function in the same place");
        // SAFETY: every command has this signature.
        unsafe { std::mem::transmute::<usize, Procedure>(address) }
    }

    /// # Safety
    /// `wrapper` answers its client once, as the command's own function does.
    pub unsafe fn replace(self, wrapper: Procedure) {
        self.0.add(layout().procedure).write(wrapper as usize);
    }

    /// Makes the function of a module's command, when it is called for this one, run the handler of `lender`. The server
    /// reads a handler in no other way unless a command has the flag of modules.
    ///
    /// # Safety
    /// This is one of the server's own commands, and `lender` one of this module.
    pub unsafe fn borrow_handler(self, lender: Command) {
        self.0.add(layout().handler).write(lender.0.add(layout().handler).read());
    }
}
