//! Works around the way in which Valkey 8.1 and later call a module for a keyspace event.
//!
//! They lend the callback the client that is executing, and select the database of the event on it. That has two defects:
//!
//! * The client stays in that database. After `MOVE` or `COPY .. DB` its next commands would run there, and the command
//!   itself would be replicated there. So these two commands are wrapped, and put the database back.
//! * Inside `EXEC`, `GetSelectedDb` of Valkey 9.1 gives the database of the last queued `SELECT`. So the database is read
//!   through a client that is in no transaction.

use crate::redis::sys::api::{Ctx, lock};
use crate::redis::sys::internals::procedures::{Command, Procedure};
use crate::redis::sys::internals::symbol;
use std::sync::OnceLock;

/// A context begins with two pointers, and then has its client.
const CLIENT_WORD: usize = 2;
/// A client is longer. Its database lies within these words.
const CLIENT_WORDS: usize = 40;

/// The word of a client that points to its database.
static DATABASE_WORD: OnceLock<usize> = OnceLock::new();
/// The server's own `MOVE` and `COPY`, unless `rename-command` has removed them.
static COMMANDS: OnceLock<[Option<Procedure>; 2]> = OnceLock::new();

/// To be called at load. It does nothing on another server, or with one database.
pub(super) fn find(ctx: &Ctx) -> Result<(), String> {
    if symbol(c"commitDeferredReplyBuffer").is_err() || !ctx.has_database(1) {
        return Ok(());
    }
    // SAFETY: the client of a context lives as long as the context.
    let words = |database| {
        ctx.in_database(database, || unsafe { client_of(ctx).cast::<[usize; CLIENT_WORDS]>().read() })
    };
    let (first, second) = (words(0), words(1));
    let [word] = (0..CLIENT_WORDS).filter(|at| first[*at] != second[*at]).collect::<Vec<_>>()[..] else {
        return Err("cannot find the database of a client in this server's memory: use a server that docs/compatibility.md lists".into());
    };
    DATABASE_WORD.get_or_init(|| word);
    Ok(())
}

/// To be called before a subscription.
pub(super) fn wrap_commands() {
    lock::assert_held();
    if DATABASE_WORD.get().is_none() || COMMANDS.get().is_some() {
        return;
    }
    let commands = [c"move", c"copy"].map(Command::find);
    COMMANDS.get_or_init(|| commands.map(|it| it.map(Command::procedure)));
    for (command, wrapper) in commands.into_iter().zip([keeping_database::<0>, keeping_database::<1>]) {
        // SAFETY: the wrapper runs the command's own function.
        command.into_iter().for_each(|command| unsafe { command.replace(wrapper) });
    }
}

/// The database of the event for which a callback has received `ctx`.
pub(super) fn database_of_event(ctx: &Ctx, lasting: &Ctx) -> i32 {
    let Some(database_word) = DATABASE_WORD.get() else { return ctx.selected_database() };
    // SAFETY: both clients are alive, and the lasting one gets its own database back.
    unsafe {
        let (lent, own) = (client_of(ctx).add(*database_word), client_of(lasting).add(*database_word));
        let selected = own.replace(lent.read());
        let database = lasting.selected_database();
        own.write(selected);
        database
    }
}

/// # Safety
/// The server is Valkey 8.1 or newer, whose contexts have their client at [`CLIENT_WORD`].
unsafe fn client_of(ctx: &Ctx) -> *mut usize {
    ctx.pointer().cast::<*mut usize>().add(CLIENT_WORD).read()
}

/// # Safety
/// The server calls this in place of the command at position `COMMAND` of [`COMMANDS`].
unsafe extern "C" fn keeping_database<const COMMAND: usize>(client: *mut usize) {
    let (database_word, commands) =
        DATABASE_WORD.get().zip(COMMANDS.get()).expect("set before the commands are wrapped");
    let selected = client.add(*database_word).read();
    commands[COMMAND].expect("the server has the command")(client);
    client.add(*database_word).write(selected);
}
