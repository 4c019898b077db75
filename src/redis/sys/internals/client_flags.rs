//! A client's flags. They show whether it is in the middle of a command: the module API shows only a part of that, and
//! costs a system call.

use super::function;
use crate::redis::sys::api::{self, Ctx};
use crate::redis::sys::output::Client;
use std::ffi::c_void;
use std::sync::OnceLock;

/// `CLIENT_BLOCKED`, `CLIENT_UNBLOCKED` and `CLIENT_CLOSE_ASAP`, which have these bits in every server.
const BLOCKED: u64 = 1 << 4;
const UNBLOCKED: u64 = 1 << 7;
const CLOSE_ASAP: u64 = 1 << 10;
/// `CLIENT_PUBSUB`, and the bits of `CLIENT_MASTER` in Valkey and in Redis. They are checked at each use.
const PUBSUB: u64 = 1 << 18;
const MASTER: u64 = 1 << 0 | 1 << 1;
/// More 64-bit words than a `struct client` has in any server.
const CLIENT_WORDS: usize = 1024;

struct Flags {
    /// The position of the flags in a client, in words.
    word: usize,
    /// `CLIENT_PROTECTED`.
    protected: u64,
}

static FLAGS: OnceLock<Flags> = OnceLock::new();

/// Finds the flags at load.
pub fn find() -> Result<(), String> {
    let mut blank = [0u64; CLIENT_WORDS];
    // SAFETY: the function has this signature in all servers. For a client without a connection it only sets one flag.
    unsafe { function::<unsafe extern "C" fn(*mut c_void)>(c"protectClient")?(blank.as_mut_ptr().cast()) };
    let mut changed = blank.into_iter().enumerate().filter(|(_, bits)| *bits != 0);
    match (changed.next(), changed.next()) {
        (Some((word, protected)), None) if protected.is_power_of_two() && protected > UNBLOCKED => {
            FLAGS.get_or_init(|| Flags { word, protected });
            Ok(())
        }
        _ => Err("the clients of this server differ from those that the module knows: use a version that \
                  docs/compatibility.md lists"
            .into()),
    }
}

fn flags() -> &'static Flags {
    FLAGS.get().expect("found at load")
}

fn word_of(client: Client) -> *mut u64 {
    client.pointer().cast::<u64>().wrapping_add(flags().word)
}

fn has_any(id: u64, wanted: u64) -> bool {
    // SAFETY: the client is alive, and has its flags in this word.
    Client::with(id, |client| unsafe { word_of(client).read_volatile() })
        .is_some_and(|bits| bits & wanted != 0)
}

/// Runs `work` while the client counts as a member of the server's queue of clients to free. The server then does not add
/// it to that queue.
///
/// # Safety
/// No I/O thread uses the client.
#[cold]
pub(in crate::redis::sys) unsafe fn as_if_queued<T>(client: Client, work: impl FnOnce() -> T) -> T {
    let word = word_of(client);
    let before = *word & CLOSE_ASAP;
    *word |= CLOSE_ASAP;
    let result = work();
    *word = *word & !CLOSE_ASAP | before;
    result
}

/// Runs `work` while the client does not count as a subscriber. Returns `None` if it is none.
///
/// # Safety
/// The server is running a command of the client, and `work` neither frees the client nor changes its subscriptions.
#[cold]
pub(in crate::redis::sys) unsafe fn as_if_unsubscribed<T>(id: u64, work: impl FnOnce() -> T) -> Option<T> {
    let word = Client::with(id, word_of).filter(|word| **word & PUBSUB != 0 && api::is_subscribed(id))?;
    *word &= !PUBSUB;
    let result = (!api::is_subscribed(id)).then(work);
    *word |= PUBSUB;
    result
}

/// Runs `read` while the feed, whose command `ctx` belongs to, does not count as the master. Since Redis 7.2 the server
/// then hides what has expired. `read` must not let the server serve other clients, as a slow script does.
pub fn as_if_no_master<T>(ctx: &Ctx, read: impl FnOnce() -> T) -> T {
    let word = Client::with(ctx.client_id(), word_of).expect("the feed is connected");
    // SAFETY: the server neither frees a client during its command, nor leaves it to an I/O thread.
    unsafe {
        let master = *word & MASTER;
        *word &= !master;
        assert!(master.is_power_of_two() && !ctx.is_from_feed(), "the flag of a master is one of these bits");
        let result = read();
        *word |= master;
        result
    }
}

/// Whether the server has blocked the client, has postponed its command, or serves others in the middle of that
/// command.
pub fn is_in_command(id: u64) -> bool {
    has_any(id, BLOCKED | flags().protected)
}

/// Whether the server has unblocked the client, and has yet to run the command that it may have postponed.
pub fn is_resuming(id: u64) -> bool {
    has_any(id, UNBLOCKED)
}

/// Whether the server has queued the client to be freed. It still runs a command that it has begun to process, but drops
/// the reply.
pub fn is_closing(id: u64) -> bool {
    has_any(id, CLOSE_ASAP)
}
