//! `RAFT.GROUP FORM`: checks the caller, and runs `groups/admin/form/` on a thread.
//!
//! This node may found a cluster during the command, and no client can be blocked while the server becomes a replica
//! (R1). So the caller is not blocked. A placeholder reserves the position of its reply instead.

use crate::redis::acl;
use crate::redis::admin::requests::SUBSCRIBED;
use crate::redis::admin::{Admin, cluster_takeover, init_from};
use crate::redis::sys::api::{self, Ctx, Done, OwnedStr, timers};
use crate::redis::sys::internals::placeholder::LonePlaceholder;
use crate::redis::sys::internals::symbols;
use crate::redis::sys::output;
use redisraft_admin::membership::Refusal;
use redisraft_groups::admin::{FormRequest, Forming, Origin};
use redisraft_restore::deployment::find_point;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(5);

struct Running {
    client: u64,
    reply: LonePlaceholder,
    thread: JoinHandle<Result<Vec<String>, String>>,
    /// Dropped when the client disconnects. The thread notices that through its weak reference.
    interest: Option<Arc<()>>,
}

/// The error if the caller may not run the command `words`. For a user of another module, only the server's own check
/// applies.
pub fn refusal(ctx: &Ctx, words: &[&str]) -> Option<String> {
    OwnedStr::with(words, |command| {
        acl::refusal_of_known(ctx, command).or_else(|| acl::refusal_of_administrative(ctx, command))
    })
}

pub fn begin(ctx: &Ctx, state: &'static Admin, request: FormRequest) -> Done {
    let client = ctx.client_id();
    // `FORM` sends `INIT` as `raft.cluster-user`. The caller needs that right too, or it would gain that user's rights.
    if let Some(refusal) = refusal(ctx, &["RAFT.CLUSTER", "INIT"]) {
        return ctx.reply_error(&refusal);
    }
    if let (Origin::Backups(_), Err(Refusal::Error(refusal))) =
        (&request.origin, init_from::check_rights(ctx, state))
    {
        return ctx.reply_error(&refusal);
    }
    if !ctx.can_block() || !symbols::is_connected(client) {
        return ctx.reply_error("ERR not allowed inside a transaction or a script");
    }
    if api::is_subscribed(client) {
        return ctx.reply_error(&format!("ERR {SUBSCRIBED}"));
    }
    if let Err(reason) = ctx.config_get("timeout").and_then(|timeout| request.check_idle_timeout(&timeout)) {
        return ctx.reply_error(&format!("ERR {reason}"));
    }
    let (workers, interest) = (state.groups.workers, Arc::new(()));
    let (caller, old_cluster) = (Arc::downgrade(&interest), cluster_takeover::access(ctx, state));
    let node = state.restorer.clone();
    let work = move || {
        Forming::new(workers, &request, &|| caller.strong_count() > 0)
            .run(old_cluster, &|path, name| find_point(&node, path, name))
    };
    match redisraft_threads::spawn("raft-order", work) {
        Ok(thread) => {
            Running { client, reply: LonePlaceholder::append(client), thread, interest: Some(interest) }
                .poll(ctx);
            Done
        }
        Err(error) => ctx.reply_error(&format!("ERR {error}")),
    }
}

impl Running {
    fn poll(mut self, ctx: &Ctx) {
        timers::after(ctx, POLL, move |ctx| {
            if !symbols::is_connected(self.client) || output::has_hung_up(self.client) {
                self.interest = None;
            }
            match self.thread.is_finished() {
                true => self.answer(),
                false => self.poll(ctx),
            }
        });
    }

    fn answer(self) {
        let one_line = |text: &str| text.replace(char::is_control, " ");
        let reply = match self.thread.join().expect("a panic ends the process") {
            Ok(lines) => {
                log::info!("RAFT.GROUP FORM: {}", one_line(&lines.join("; ")));
                let statuses: String = lines.iter().map(|line| format!("+{}\r\n", one_line(line))).collect();
                format!("*{}\r\n{statuses}", lines.len())
            }
            Err(reason) => {
                log::warn!("RAFT.GROUP FORM has failed: {}", one_line(&reason));
                format!("-ERR {}\r\n", one_line(&reason))
            }
        };
        self.reply.fill(reply.as_bytes());
    }
}
