//! The place in a client's output where the reply to a forwarded command goes.

use crate::redis::main_thread::MainThread;
use crate::redis::placeholder::{self, Placeholder};
use crate::redis::symbols;
use crate::redis::wait::Reason;
use redis_module::raw;

/// Invariant: the slots of one client are `Reserved` ones, then `Parked` ones, then at most one `Blocked`.
pub enum Slot {
    /// The server goes on with the commands that it has read, and puts its own replies behind the placeholder. It neither reads from
    /// the client nor writes to it meanwhile.
    Reserved(Placeholder),
    /// The client is not blocked, although its command has no reply yet. Unlike a blocked client it survives `REPLICAOF`. The slot
    /// must be reserved before the server answers a later command.
    Parked,
    /// The server executes no further command of the client, and notices when it disconnects.
    Blocked(*mut raw::RedisModuleBlockedClient),
}

impl Slot {
    pub fn reserve(client: u64) -> Slot {
        Slot::Reserved(Placeholder::append(client))
    }

    /// Unblocks the client without a reply.
    pub fn park(&mut self, state: &MainThread) {
        if let Slot::Blocked(blocked) = *self {
            *self = Slot::Parked;
            state.waiters.wake(blocked, Reason::Answered);
        }
    }

    /// Gives the client its reply. All earlier slots must have been filled.
    pub fn fill(mut self, state: &MainThread, client: u64, reply: &[u8]) {
        self.park(state);
        match self {
            Slot::Reserved(placeholder) => {
                if placeholder.fill(reply) && !state.gate.holds(client) {
                    symbols::unprotect(client);
                }
            }
            _ => placeholder::append_reply(client, reply),
        }
    }
}
