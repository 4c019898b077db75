//! Requests that another thread answers. Each has a request id, and one map says what becomes of the answer to it: a
//! continuation takes it, or else it is the reply to the client that the request has blocked.

use crate::redis::admin::replies::Reply;
use crate::redis::admin::{Admin, replies};
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::{Ctx, Done, Str, timers};
use redisraft_frontend::dispatch::routing;
use redisraft_frontend::roles;
use redisraft_model::bridge::{AdminRequest, Answer, RequestId, ToNode, ToRaft};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

/// Added to a request's own time limit, so that the client gets an error even if a defect loses the answer.
pub const GRACE_MS: u64 = 10_000;
/// A client is told after this long that its request goes on.
pub const SHORT_MS: u64 = 60_000;
/// The timeout of requests whose duration depends on the size of the dataset.
pub const LONG_MS: u64 = 3_600_000;

pub const SUBSCRIBED: &str = "not allowed here: this connection has subscribed to messages";

/// It may change the server's role, which must happen before the raft thread's next message is handled.
type Continuation = Box<dyn FnOnce(&Ctx, &mut dyn roles::Host, Answer)>;

#[derive(Default)]
struct Pending {
    /// Takes the next answer in the client's place.
    continuation: Option<Continuation>,
    /// `None` for a request of the module itself.
    client: Option<(Blocked, Rc<dyn Reply>)>,
}

impl Pending {
    fn blocks_client(&self) -> bool {
        self.client.as_ref().is_some_and(|(client, _)| client.is_blocked())
    }
}

#[derive(Default)]
pub struct PendingRequests {
    last: Cell<RequestId>,
    /// A request stays at least until its continuation has run, and the server has finished with its client.
    pending: RefCell<HashMap<RequestId, Pending>>,
}

impl PendingRequests {
    /// Returns a new, unique request id.
    pub fn number(&self) -> RequestId {
        self.last.set(self.last.get() + 1);
        self.last.get()
    }

    /// Whether the client of this request still waits for it.
    pub fn is_awaited(&self, request_id: RequestId) -> bool {
        self.client(request_id).is_some_and(|(client, _)| client.is_waiting())
    }

    /// Whether any client is still blocked on a request.
    pub fn are_waiting(&self) -> bool {
        self.pending.borrow().values().any(Pending::blocks_client)
    }

    /// Gives the next answer to `continuation`, whether or not a client waits for it.
    pub fn expect(
        &self,
        request_id: RequestId,
        continuation: impl FnOnce(&Ctx, &mut dyn roles::Host, Answer) + 'static,
    ) {
        self.pending.borrow_mut().entry(request_id).or_default().continuation = Some(Box::new(continuation));
    }

    /// As [`PendingRequests::expect`], but the request ends there if its client waits no longer.
    pub fn intercept(
        &'static self,
        request_id: RequestId,
        continuation: impl FnOnce(&Ctx, Answer) + 'static,
    ) {
        self.expect(request_id, move |ctx, _, answer| {
            if self.is_awaited(request_id) {
                continuation(ctx, answer);
            }
        });
    }

    /// Takes an answer of another thread.
    pub fn receive(&self, ctx: &Ctx, host: &mut dyn roles::Host, request_id: RequestId, answer: Answer) {
        let continuation =
            self.pending.borrow_mut().get_mut(&request_id).and_then(|it| it.continuation.take());
        match continuation {
            Some(continuation) => continuation(ctx, host, answer),
            None => self.answer(request_id, answer),
        }
        self.forget_finished();
    }

    /// Replies to the client, if it still waits.
    pub fn answer(&self, request_id: RequestId, answer: Answer) {
        if let Some((client, reply)) = self.client(request_id) {
            client.wake(move |ctx, _| reply(ctx, answer));
        }
    }

    /// Lets `reply` answer the client, with the words of its command.
    pub fn resume(&self, request_id: RequestId, reply: impl FnOnce(&Ctx, &[&Str]) -> Done + 'static) {
        if let Some((client, _)) = self.client(request_id) {
            client.wake(reply);
        }
    }

    /// Replies to every waiting client that there is no answer yet.
    pub fn give_up(&self) {
        for request_id in self.pending.borrow().keys() {
            self.answer(*request_id, Answer::TimedOut);
        }
    }

    fn client(&self, request_id: RequestId) -> Option<(Blocked, Rc<dyn Reply>)> {
        self.pending.borrow().get(&request_id)?.client.clone()
    }

    fn forget_finished(&self) {
        self.pending.borrow_mut().retain(|_, it| it.continuation.is_some() || it.blocks_client());
    }
}

/// Blocks the client until the node answers `request`. The timeout is long enough for a large snapshot.
pub fn ask(ctx: &Ctx, state: &'static Admin, request: AdminRequest) -> Done {
    issue(ctx, state, replies::plain, LONG_MS, |request_id| ToNode::Admin { request_id, request })
}

/// Blocks the client, and sends the raft thread the message that `request` makes of its id.
pub fn issue<M: Into<ToRaft>>(
    ctx: &Ctx,
    state: &'static Admin,
    reply: impl Reply,
    timeout_ms: u64,
    request: impl FnOnce(RequestId) -> M,
) -> Done {
    block(ctx, state, reply, timeout_ms, |request_id| state.serving.bridge.tell_raft(request(request_id)))
}

/// Blocks the client, and calls `begin` with the request id by which any thread can answer it.
pub fn block(
    ctx: &Ctx,
    state: &'static Admin,
    reply: impl Reply,
    timeout_ms: u64,
    begin: impl FnOnce(RequestId),
) -> Done {
    if !ctx.can_block() {
        return ctx.reply_error("ERR not allowed inside a transaction or a script");
    }
    // The answer would have to wait for the end of the load, and the server's data is not known before.
    if state.serving.is_loading(ctx) {
        let leader = routing::leader_elsewhere(&state.serving.bridge.status()).map(String::from);
        return reply(ctx, Answer::Loading { leader });
    }
    let Some(client) = Blocked::new(ctx) else { return ctx.reply_error(&format!("ERR {SUBSCRIBED}")) };
    let (pending_requests, request_id) = (&state.pending_requests, state.pending_requests.number());
    pending_requests.forget_finished();
    let pending = Pending { continuation: None, client: Some((client, Rc::new(reply))) };
    pending_requests.pending.borrow_mut().insert(request_id, pending);
    timers::after(ctx, Duration::from_millis(timeout_ms), move |_| {
        pending_requests.answer(request_id, Answer::TimedOut)
    });
    begin(request_id);
    Done
}
