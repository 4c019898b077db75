//! Runs commands of other modules. Such a command may block its client, but the server aborts if it blocks the internal
//! client of `RM_Call`.
//!
//! Since Redis 7.2 the caller can allow blocking. The call then returns a promise, the real client is blocked
//! meanwhile, and the reply is held like any other. A promise is never aborted, because Redis 8.0 and Valkey then fail
//! an assertion if the command has taken any time. So the command continues even if its client disconnects.
//!
//! Where the real client cannot wait, and on Redis 7.0, the command runs inside a script. There a module knows that it
//! must do without its threads, and the server answers one that blocks all the same with an error.
//!
//! | when the server's role or dataset changes | |
//! |---|---|
//! | a read | starts over, and its first result is dropped |
//! | a write | is awaited by a hand-over, during which no new command of a module begins. Otherwise its client is disconnected |
//! | a write of the server's own, whose reply a module's keyspace callback delays | is answered if it is committed |

use crate::redis::clients::{Serving, module_writes, slots, wait};
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::{CallReply, Ctx, Done, Str, client_list};
use crate::redis::sys::output;
use redisraft_frontend::clients::client_list::Client;
use redisraft_frontend::replay::modules::{Awaited, MAX_WAIT_US};
use redisraft_frontend::slots::span::Span;
use redisraft_model::time::clock;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

const UNANSWERED: &str = "the outcome of its command of another module cannot be told";

struct Writer {
    client: u64,
    /// A command without keys may write any.
    span: Span,
    since_us: u64,
}

#[derive(Default)]
pub struct Foreign {
    /// The clients that wait for the reply to a read of another module.
    readers: RefCell<BTreeSet<Blocked>>,
    /// The same for writes.
    writers: RefCell<BTreeMap<Blocked, Writer>>,
    pub awaited: Awaited,
    /// The clients whose replies were delayed when the leadership ended, and that time.
    delayed: RefCell<Option<(Vec<u64>, u64)>>,
}

/// Whether the server has answered in the place of a module that blocked where it may not. The module's work goes on.
pub fn could_not_block(reply: &CallReply) -> bool {
    reply.is_error() && reply.bytes().starts_with(b"ERR Blocking module command called from")
}

impl Foreign {
    /// Blocks the client until the other module answers `command`.
    pub fn wait_for(
        &'static self,
        ctx: &Ctx,
        state: &'static Serving,
        command: &[&Str],
        promise: CallReply,
    ) -> Done {
        let client = ctx.client_id();
        let Some(blocked) = Blocked::new(ctx) else {
            // The command has begun, and its outcome cannot be reported.
            output::disconnect([client], UNANSWERED);
            return Done;
        };
        if !state.look_up(command).class.writes() {
            self.wait_for_read(blocked, promise);
            return Done;
        }
        let span =
            Some(slots::span_of(state, command)).filter(|span| *span != Span::Empty).unwrap_or(Span::Any);
        self.writers.borrow_mut().insert(blocked, Writer { client, span, since_us: clock::now_us() });
        let at_end = module_writes::at_end(ctx, state, command);
        // The command's writes so far are already in the stream.
        promise.then(move |reply| {
            self.writers.borrow_mut().remove(&blocked);
            at_end();
            if state.gate.is_open() {
                blocked.answer(|ctx| reply.forward(ctx));
            } else if blocked.is_waiting() {
                output::disconnect([client], UNANSWERED);
                blocked.release();
            }
        });
        Done
    }

    /// Gives the result of a read to a client that is blocked, unless [`Foreign::restart_reads`] comes first.
    pub fn wait_for_read(&'static self, blocked: Blocked, promise: CallReply) {
        self.readers.borrow_mut().insert(blocked);
        promise.then(move |reply| {
            self.readers.borrow_mut().remove(&blocked);
            blocked.answer(|ctx| reply.forward(ctx));
        });
    }

    /// Makes the reads start over. From now on their threads may see another dataset, or writes that no gate covers.
    pub fn restart_reads(&self, state: &'static Serving) {
        for blocked in self.readers.take() {
            blocked.wake(wait::again(state));
        }
    }

    fn writers(&self) -> Vec<u64> {
        self.writers.borrow_mut().retain(|blocked, _| blocked.is_waiting());
        self.writers.borrow().values().map(|writer| writer.client).collect()
    }

    /// Whether no client waits for a write of another module in the slots of a fence. Disconnects those that have waited
    /// for [`MAX_WAIT_US`], so that a write behind the fence is never answered.
    pub fn are_done_in(&self, is_fenced: impl Fn(Span) -> bool) -> bool {
        let writers = self.writers.borrow();
        let mut awaited =
            writers.iter().filter(|(blocked, writer)| blocked.is_waiting() && is_fenced(writer.span));
        let overdue = awaited.clone().filter(|(_, writer)| clock::now_us() >= writer.since_us + MAX_WAIT_US);
        output::disconnect(overdue.map(|(_, writer)| writer.client), UNANSWERED);
        awaited.next().is_none()
    }

    /// Whether the hand-over `attempt` may proceed because no client waits for a write of another module. Disconnects
    /// such clients after [`MAX_WAIT_US`].
    pub fn are_done(&self, attempt: u64) -> bool {
        if self.writers().is_empty() {
            return true;
        }
        if self.awaited.is_overdue(attempt, clock::now_us()) {
            self.cut_writers();
        }
        false
    }

    /// Disconnects the writers, whose outcome is unknown once leadership ends. Returns `true` if there were any.
    fn cut_writers(&self) -> bool {
        let clients = self.writers();
        output::disconnect(clients.iter().copied(), UNANSWERED);
        !clients.is_empty()
    }

    /// Called before the gate closes. Returns the clients that are blocked although their write has been executed.
    pub fn find_delayed(&self, ctx: &Ctx, state: &Serving) -> Vec<u64> {
        let clients = client_list::all(ctx).into_iter().filter(|client| is_delayed(state, client));
        let clients: Vec<u64> = clients.map(|client| client.id).collect();
        self.delayed.replace(Some((clients.clone(), clock::now_us())));
        clients
    }

    /// Ends the waits for other modules. Returns `true` if some clients are still blocked.
    pub fn end_waits(&self, ctx: &Ctx, state: &'static Serving) -> bool {
        self.restart_reads(state);
        let Some((mut clients, since_us)) = self.delayed.take() else { return self.cut_writers() };
        clients.retain(|id| client_list::one(ctx, *id).is_some_and(|client| is_delayed(state, &client)));
        if clock::now_us() >= since_us + MAX_WAIT_US {
            output::disconnect(clients.iter().copied(), UNANSWERED);
        }
        let are_left = !clients.is_empty();
        self.delayed.replace(are_left.then_some((clients, since_us)));
        self.cut_writers() || are_left
    }
}

/// A write that has not run yet is blocked in a wrapper, a blocking command or a script.
fn is_delayed(state: &Serving, client: &Client) -> bool {
    client.flags.contains('b') && state.table.borrow().is_immediate_write(client.command.as_bytes())
}
