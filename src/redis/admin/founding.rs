//! The server's part of `RAFT.CLUSTER INIT` when it holds data, which it keeps instead of loading it again.
//!
//! The server becomes a replica of the feed *before* it is dumped. A replica neither expires nor evicts keys, so its
//! dataset still equals the dump when that has become the first snapshot.

use crate::redis::admin::Admin;
use crate::redis::sys::api::{Ctx, info, timers};
use redisraft_frontend::roles::Host;
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::status::State;
use redisraft_restore::past_dump::Progress;
use std::cell::Cell;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(5);
/// The cluster exists in any case, so `INIT` answers after this time even if the node does not serve.
const TIMEOUT: Duration = Duration::from_secs(10);

pub struct Founding {
    pub feed_port: u16,
    /// An `INIT` is under way for which the dataset is frozen.
    is_frozen: Cell<bool>,
    /// The last `INIT` of an empty server.
    pub last_empty: Cell<Option<RequestId>>,
    /// The progress of `INIT FROM`, while that command runs.
    pub progress: Cell<Option<Progress>>,
}

/// Whether the server belongs to no cluster, and is not on its way into one.
pub fn is_unattached(state: &'static Admin) -> bool {
    matches!(state.serving.bridge.status().state, State::Uninitialized | State::Removed)
        && !state.serving.roles.is_member()
        && !state.pending_requests.are_waiting()
        && !state.seeds.is_asking()
        && !state.founding.is_frozen.get()
        && state.founding.progress.get().is_none()
        && !state.takeover.is_running()
}

/// Whether an administrator's `INIT` is under way, or the status has yet to show the cluster that this server is in.
pub fn is_under_way(state: &Admin) -> bool {
    let Founding { is_frozen, last_empty, progress, .. } = &state.founding;
    last_empty.get().is_some_and(|request_id| state.pending_requests.is_awaited(request_id))
        || is_frozen.get()
        || progress.get().is_some()
        || state.takeover.is_running()
        || state.serving.roles.is_member() && state.serving.bridge.status().state == State::Uninitialized
}

/// Checks that the server can fork for a dump.
pub fn check_no_child(ctx: &Ctx) -> Result<(), String> {
    match ctx.has_child() {
        false => Ok(()),
        true => {
            Err("this server's data cannot be saved while another child of it is running: ask again later"
                .into())
        }
    }
}

impl Founding {
    pub fn new(feed_port: u16) -> Founding {
        Founding {
            feed_port,
            is_frozen: Cell::new(false),
            last_empty: Cell::new(None),
            progress: Cell::new(None),
        }
    }

    /// Freezes the dataset, and returns the id and offset with which the server will ask the feed to continue.
    pub fn freeze(&self, ctx: &Ctx, state: &'static Admin) -> Result<(String, u64), String> {
        check_no_child(ctx)?;
        state.import.cut(ctx, ctx.client_id())?;
        ctx.call(&["REPLICAOF", "127.0.0.1", &self.feed_port.to_string()])?;
        info::replication_position(ctx)
    }

    /// Keeps the dataset frozen until the `INIT` with this request id is answered.
    pub fn await_init(&'static self, state: &'static Admin, request_id: RequestId) {
        self.is_frozen.set(true);
        state
            .pending_requests
            .expect(request_id, move |ctx, host, answer| self.conclude(ctx, state, host, request_id, answer));
    }

    fn conclude(
        &self,
        ctx: &Ctx,
        state: &'static Admin,
        host: &mut dyn Host,
        request_id: RequestId,
        answer: Answer,
    ) {
        self.is_frozen.set(false);
        let (changed, timeout) = match answer {
            Answer::Created { .. } => {
                state.import.forget_source();
                (state.serving.roles.follows_already(host, self.feed_port), TIMEOUT)
            }
            _ => (ctx.call(&["REPLICAOF", "NO", "ONE"]).map(drop), Duration::ZERO),
        };
        if let Err(error) = changed {
            log::error!("cannot set the server's role after RAFT.CLUSTER INIT: {error}");
        }
        answer_when_serving(ctx, state, request_id, answer, Instant::now() + timeout);
    }
}

fn answer_when_serving(
    ctx: &Ctx,
    state: &'static Admin,
    request_id: RequestId,
    answer: Answer,
    deadline: Instant,
) {
    match state.serving.gate.is_open() && state.serving.bridge.status().state == State::Up
        || Instant::now() >= deadline
    {
        true => state.pending_requests.answer(request_id, answer),
        false => {
            timers::after(ctx, POLL, move |ctx| answer_when_serving(ctx, state, request_id, answer, deadline))
        }
    }
}
