//! `DEBUG RELOAD` and `DEBUG LOADAOF`: the leader rebuilds its dataset from what it has stored. `RELOAD` makes a snapshot first.
//!
//! The server's own commands would drop expired keys on this node alone. So the node rolls back as it does after a lost leadership,
//! and leads on. The caller cannot stay blocked while its server is a replica: it has its reply, but is pinned at the gate until the end.

use crate::redis::acl;
use crate::redis::admin::{Admin, replies, requests};
use crate::redis::clients::Serving;
use crate::redis::sys::api::{self, Ctx, Done, Str};
use crate::redis::sys::output::Pinned;
use redisraft_model::bridge::{AdminRequest, Answer, ToNode};
use std::cell::RefCell;

/// The beginning of the server's own text.
const NOT_ENABLED: &str = "ERR DEBUG command not allowed. The enable-debug-command option must be \"yes\", \
                           or \"local\" for a local connection";
const ONLY_LEADER: &str = "ERR only the leader reloads its dataset: restart another node instead";

#[derive(Default)]
pub struct Reload {
    callers: RefCell<Vec<Pinned>>,
}

/// Whether the command is one of the two, without options.
pub fn takes(command: &[&Str]) -> bool {
    matches!(*command, [name, second] if name.is("debug") && (second.is("reload") || second.is("loadaof")))
}

impl Reload {
    pub fn run(&self, ctx: &Ctx, state: &'static Admin, command: &[&Str]) -> Done {
        if let Some(refusal) = refusal(ctx, state, command) {
            return ctx.reply_error(&refusal);
        }
        match command[1].is("reload") {
            true => snapshot_first(ctx, state),
            false => self.begin(ctx, state.serving),
        }
    }

    /// Starts the rollback, and replies.
    fn begin(&self, ctx: &Ctx, serving: &Serving) -> Done {
        let client = ctx.client_id();
        if !serving.gate.is_open() {
            return ctx.reply_error(ONLY_LEADER);
        }
        if serving.gate.holds(client) {
            return ctx
                .reply_error("ERR a reload would close this connection: await its earlier replies first");
        }
        self.callers.borrow_mut().push(Pinned::new(client));
        serving.bridge.tell_raft(ToNode::Reload { epoch: serving.gate.epoch() });
        ctx.reply_status("OK")
    }

    /// Lets the replies go: this node leads again, or another one does.
    pub fn end(&self) {
        self.callers.take().into_iter().for_each(Pinned::release);
    }
}

/// Blocks the client until a snapshot is durable, and then begins the reload.
fn snapshot_first(ctx: &Ctx, state: &'static Admin) -> Done {
    let reply = move |ctx: &Ctx, answer| match answer {
        Answer::Ok => state.reload.begin(ctx, state.serving),
        other => replies::plain(ctx, other),
    };
    let request = AdminRequest::Compact { wait: true };
    requests::issue(ctx, state, reply, requests::LONG_MS, |request_id| ToNode::Admin { request_id, request })
}

/// The server's own checks, which the wrapped command has not passed, and those of the module.
fn refusal(ctx: &Ctx, state: &'static Admin, command: &[&Str]) -> Option<String> {
    let is_enabled = match ctx.config_get("enable-debug-command").as_deref() {
        Ok("yes") => true,
        Ok("local") => api::is_local(ctx.client_id()),
        _ => false,
    };
    if !is_enabled {
        Some(NOT_ENABLED.into())
    } else if !ctx.can_block() {
        Some("ERR not allowed inside a transaction or a script".into())
    } else {
        acl::refusal(ctx, command).or_else(|| (!state.serving.gate.is_open()).then(|| ONLY_LEADER.into()))
    }
}
