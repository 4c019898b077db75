//! `RAFT.CLUSTER INIT FROM`: runs `restore/new_cluster.rs` on a thread, and has the raft thread found the cluster.
//!
//! The work is cancelled if the client disconnects. While the client waits, the node does not join its seeds.

use crate::redis::acl;
use crate::redis::admin::{Admin, replies, requests, restore};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, OwnedStr, timers};
use crate::redis::sys::process::child;
use redisraft_admin::founding::ID_OF_GROUP;
use redisraft_admin::membership::Refusal;
use redisraft_model::bridge::{Answer, RequestId, ToRuntime};
use redisraft_model::settings::Settings;
use redisraft_restore::maxmemory::Limit;
use redisraft_restore::new_cluster::{FirstSnapshot, InitFrom, Request};
use redisraft_restore::past_dump::Progress;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(20);
const LOG_PERIOD: Duration = Duration::from_secs(5);
/// A large dataset may take hours, and a timeout would throw that work away.
const TIMEOUT_MS: u64 = 7 * 24 * 3_600_000;
const CLIENT_LEFT: &str = "its client has left";
const UNPOISONED: &str = "no holder of this lock can panic";
const NO_RIGHT: &str = "NOPERM RAFT.CLUSTER INIT FROM needs the rights to RAFT.RESTORE, to all keys, to ACL SETUSER \
                        and to CONFIG SET";

struct Running {
    request_id: RequestId,
    cluster_id: Option<String>,
    thread: JoinHandle<Result<FirstSnapshot, String>>,
    /// The thread has a weak reference, and ends when this reference is dropped.
    progress: Arc<Mutex<Progress>>,
    logged_at: Instant,
}

/// The command reads files, and replaces users and settings. The right to `RAFT.CLUSTER` alone allows none of that.
pub fn check_rights(ctx: &Ctx, state: &Admin) -> Result<(), Refusal> {
    let may_run = |words: &[&str]| OwnedStr::with(words, |command| acl::refusal(ctx, command)).is_none();
    let may_restore =
        ctx.user_name().and_then(|name| restore::checked_rights(ctx, state, name.bytes())).is_some();
    match may_restore
        && may_run(&["ACL", "SETUSER", "default"])
        && may_run(&["CONFIG", "SET", "maxmemory", "0"])
    {
        true => Ok(()),
        false => Err(Refusal::Error(NO_RIGHT.into())),
    }
}

/// Blocks the client until the cluster exists.
pub fn begin(
    ctx: &Ctx,
    state: &'static Admin,
    cluster_id: Option<String>,
    from: InitFrom,
) -> Result<Done, String> {
    let (recipe, settings) = (restore::recipe(ctx)?, Settings::clone(&module_settings::current()));
    let memory = Limit::read(|name| ctx.config_get(name))?;
    let check_seeds = state.second_cluster.check(ctx, state);
    Ok(requests::block(ctx, state, replies::report("RAFT.HEALTH"), TIMEOUT_MS, |request_id| {
        log::info!("restoring a cluster from {:?}", from.path);
        let request = Request { number: request_id, from, settings, memory, recipe, tie: child::tie };
        let progress = Arc::new(Mutex::new(Progress::Verifying));
        let (node, shared) = (state.restorer.clone(), Arc::downgrade(&progress));
        let observer = move |now: Progress| -> Result<(), String> {
            redisraft_storage::halt::pass();
            *shared.upgrade().ok_or(CLIENT_LEFT)?.lock().expect(UNPOISONED) = now;
            Ok(())
        };
        let work = move || check_seeds().and_then(|()| request.build(&node, &observer));
        match redisraft_threads::spawn("raft-restore", work) {
            Ok(thread) => Running { request_id, cluster_id, thread, progress, logged_at: Instant::now() }
                .wait(ctx, state),
            Err(error) => refuse(state, request_id, &error.to_string()),
        }
    }))
}

impl Running {
    fn wait(mut self, ctx: &Ctx, state: &'static Admin) {
        let progress = *self.progress.lock().expect(UNPOISONED);
        state.founding.progress.set(Some(progress));
        if self.logged_at.elapsed() >= LOG_PERIOD {
            log::info!("restoring a cluster: {progress}");
            self.logged_at = Instant::now();
        }
        timers::after(ctx, POLL, move |ctx| self.poll(ctx, state));
    }

    fn poll(self, ctx: &Ctx, state: &'static Admin) {
        let request_id = self.request_id;
        if !state.pending_requests.is_awaited(request_id) {
            return refuse(state, request_id, CLIENT_LEFT);
        }
        if !self.thread.is_finished() {
            return self.wait(ctx, state);
        }
        match self.thread.join().expect("a panic ends the process") {
            Ok(snapshot) if snapshot.is_of_group && self.cluster_id.is_some() => {
                refuse(state, request_id, ID_OF_GROUP)
            }
            Ok(snapshot) => found(state, request_id, self.cluster_id, snapshot),
            Err(reason) => refuse(state, request_id, &reason),
        }
    }
}

fn found(state: &'static Admin, request_id: RequestId, cluster_id: Option<String>, snapshot: FirstSnapshot) {
    let restored = Some(snapshot.restored.clone());
    state
        .pending_requests
        .expect(request_id, move |_, _, answer| conclude(state, request_id, snapshot, answer));
    state.serving.bridge.tell_raft(ToRuntime::Init { request_id, cluster_id, data: None, restored });
}

fn conclude(state: &Admin, request_id: RequestId, snapshot: FirstSnapshot, answer: Answer) {
    state.founding.progress.set(None);
    match answer {
        Answer::Created { cluster_id } => {
            log::warn!("the new cluster is restored {}", snapshot.lines.join("; "));
            state.import.forget_source();
            state
                .pending_requests
                .answer(request_id, Answer::Text(format!("OK {cluster_id}\n{}", snapshot.lines.join("\n"))));
        }
        Answer::Refused(reason) => refuse(state, request_id, &reason),
        other => state.pending_requests.answer(request_id, other),
    }
}

fn refuse(state: &Admin, request_id: RequestId, reason: &str) {
    let text = format!("nothing was restored: {}", reason.replace(char::is_control, " "));
    log::warn!("RAFT.CLUSTER INIT FROM: {text}");
    state.founding.progress.set(None);
    state.pending_requests.answer(request_id, Answer::Refused(text));
}
