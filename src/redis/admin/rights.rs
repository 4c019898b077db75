//! Carries out the verdicts of `frontend/shared_config/rights.rs`.

use crate::redis::admin::replies::Reply;
use crate::redis::admin::requests::{self, LONG_MS};
use crate::redis::admin::{Admin, logins, replies};
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_frontend::shared_config::rights::{self, Act, CHANGED, Verdict};
use redisraft_model::bridge::{AdminRequest, Answer, RequestId, ToNode, ToRaft};

/// As [`requests::ask`], for a request that acts on the whole cluster. It begins once the caller's rights are confirmed,
/// as this node may not know yet that the caller has lost them.
pub fn ask(ctx: &Ctx, state: &'static Admin, request: AdminRequest) -> Done {
    issue(ctx, state, Act::OnCluster, replies::plain, LONG_MS, |request_id| ToNode::Admin {
        request_id,
        request,
    })
}

/// As [`requests::issue`], once the caller's rights are confirmed.
pub fn issue<M: Into<ToRaft>>(
    ctx: &Ctx,
    state: &'static Admin,
    act: Act,
    reply: impl Reply,
    timeout_ms: u64,
    request: impl FnOnce(RequestId) -> M + 'static,
) -> Done {
    let verdict = judge(ctx, state, act);
    requests::block(ctx, state, reply, timeout_ms, |request_id| {
        let begin = move || state.serving.bridge.tell_raft(request(request_id));
        match verdict {
            // A node that joins may not have heard yet that the cluster has users.
            Verdict::Begins if act == Act::OnCluster => {
                logins::when_confirmed(ctx, state, request_id, |_| begin())
            }
            verdict => carry_out(ctx, state, verdict, request_id, begin),
        }
    })
}

/// Calls `show` with the command's words, once the caller's rights are confirmed.
pub fn show_data(
    ctx: &Ctx,
    state: &'static Admin,
    words: &[&Str],
    show: impl FnOnce(&Ctx, &[&Str]) -> Done + 'static,
) -> Done {
    match judge(ctx, state, Act::ShowsData) {
        Verdict::Begins => show(ctx, words),
        verdict => requests::block(ctx, state, replies::plain, requests::SHORT_MS, |request_id| {
            carry_out(ctx, state, verdict, request_id, move || {
                state.pending_requests.resume(request_id, show)
            })
        }),
    }
}

/// Whether the caller's rights are valid without a leader's confirmation. A command that rescues a cluster without a
/// leader needs that.
pub fn need_no_leader(ctx: &Ctx, state: &Admin) -> bool {
    judge(ctx, state, Act::ShowsData) == Verdict::Begins
}

fn judge(ctx: &Ctx, state: &Admin, act: Act) -> Verdict {
    let user = state.serving.shares_users.get().then(|| ctx.user_name()).flatten();
    let checked_rights = user.and_then(|name| state.sharing.checked_rights(name.bytes()));
    rights::judge(act, checked_rights, state.serving.gate.leads(), &state.serving.bridge.status())
}

fn carry_out(
    ctx: &Ctx,
    state: &'static Admin,
    verdict: Verdict,
    request_id: RequestId,
    begin: impl FnOnce() + 'static,
) {
    match verdict {
        Verdict::Begins => begin(),
        Verdict::Redirected(address) => state.serving.bridge.answer(request_id, Answer::Moved { address }),
        Verdict::Awaits(edit) => {
            state.pending_requests.intercept(request_id, move |_, answer| match answer {
                Answer::Count(_) => begin(),
                Answer::Outdated => {
                    state.pending_requests.answer(request_id, Answer::Refused(CHANGED.into()))
                }
                refusal => state.pending_requests.answer(request_id, refusal),
            });
            let request = ToNode::Admin { request_id, request: AdminRequest::Edit(edit) };
            logins::when_confirmed(ctx, state, request_id, move |_| state.serving.bridge.tell_raft(request));
        }
    }
}
