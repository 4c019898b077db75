//! Lets `HELLO` call a follower a master, and finishes the `HELLO` of a client that a gateway has logged in.
//!
//! The command logs in and changes the protocol, so the module cannot run it in the client's place. It takes the role from whether
//! the server has a master's host. So its function is wrapped, and that pointer is null meanwhile.

use super::notifications::numbers_of_server;
use super::procedures::{Command, Procedure};
use super::symbols;
use crate::redis::sys::api::{Ctx, Done, Locked, info};
use crate::redis::sys::probes;
use std::ffi::c_int;

struct Found {
    /// `server.masterhost`.
    host: *mut usize,
    own: Procedure,
    says_master: Box<dyn Fn() -> bool>,
}

/// `None` after a failure.
static FOUND: Locked<Option<Found>> = Locked::new();

/// From now on `says_master` decides at each `HELLO`. The pointer can only be found on a replica, so on a master this does nothing.
pub fn disguise(ctx: &Ctx, says_master: impl Fn() -> bool + 'static) {
    if FOUND.get().is_none()
        && ctx.is_replica()
        && let Some(command) = Command::find(c"hello")
    {
        let find = || find(ctx, command, Box::new(says_master));
        FOUND.get_or_init(|| probes::probe("hello", "HELLO shows this node as a replica", find));
    }
}

/// Runs the server's `HELLO` on the words of the calling client's command, whatever its name.
pub fn answer(ctx: &Ctx) -> Done {
    let (command, client) = (Command::find(c"hello"), symbols::client(ctx.client_id()));
    assert!(!client.is_null(), "the caller is connected");
    // SAFETY: the client is alive, and the function reads only its words after the first one.
    unsafe { command.expect("the client has sent it").procedure()(client.cast_mut().cast()) };
    Done
}

/// The host stands before the master's port and `repl-timeout`. The proof is that the server calls itself a master without it.
fn find(ctx: &Ctx, command: Command, says_master: Box<dyn Fn() -> bool>) -> Result<Found, String> {
    let port = info::field::<c_int>(ctx, "replication", "master_port");
    let port = port.or_else(|| info::field(ctx, "replication", "primary_port"));
    let timeout = ctx.config_get("repl-timeout")?.parse::<c_int>().ok();
    // SAFETY: each place is within `server`, and the main thread puts the pointer back at once.
    unsafe {
        let numbers = numbers_of_server()?;
        let fits = |four: &&[*mut c_int]| (Some(four[2].read()), Some(four[3].read())) == (port, timeout);
        let mut hosts = numbers.windows(4).filter(fits).map(|four| four[0].cast::<usize>());
        let host = hosts.find(|host| host.is_aligned() && without(*host, || !ctx.is_replica()));
        let host = host.ok_or("cannot find the master's host in this server's memory")?;
        let own = command.procedure();
        command.replace(hello);
        Ok(Found { host, own, says_master })
    }
}

/// # Safety
/// `host` is an aligned word of `server`, and the caller has the server's lock. `work` does not change that word.
unsafe fn without<T>(host: *mut usize, work: impl FnOnce() -> T) -> T {
    let pointer = host.replace(0);
    let result = work();
    host.write(pointer);
    result
}

/// # Safety
/// The server calls this in place of its `HELLO`.
unsafe extern "C" fn hello(client: *mut usize) {
    let Found { host, own, says_master } =
        FOUND.get().and_then(Option::as_ref).expect("set when it is wrapped");
    match says_master() {
        true => without(*host, || own(client)),
        false => own(client),
    }
}
