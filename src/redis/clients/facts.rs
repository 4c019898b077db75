//! Answers the questions of `frontend/dispatch/wrapped/` about a command that runs inside the module.

use crate::redis::acl;
use crate::redis::clients::wait::Attempt;
use crate::redis::clients::{Serving, send_away};
use crate::redis::sys::api::{self, Ctx, Str};
use crate::redis::sys::internals::sender;
use redisraft_frontend::dispatch::wrapped::Fact;
use redisraft_model::time::clock;

#[inline(always)]
pub fn is(ctx: &Ctx, state: &'static Serving, command: &[&Str], attempt: Attempt, fact: Fact) -> bool {
    match fact {
        Fact::HasWaited => attempt == Attempt::Last,
        Fact::CanBlock => ctx.can_block(),
        Fact::Blocks => {
            state.table.borrow().blocks(&command.iter().map(|word| word.bytes()).collect::<Vec<_>>())
        }
        Fact::IsPaused => api::is_paused(),
        Fact::DelaysHandOver => {
            state.roles.due_hand_over().is_some_and(|hand_over| state.foreign.awaited.has_delayed(hand_over))
        }
        Fact::Tracks => state.tracks(ctx.client_id()),
        Fact::IsCheckedServer => state.gate.is_checked,
        Fact::ModulesCanBlock => api::is_since_7_2(),
        Fact::IsDenied => acl::refusal(ctx, command).is_some(),
        Fact::Follows => state.follower_reads.is_following(),
        Fact::IsLoading => state.is_loading(ctx),
        Fact::IsReadonly => state.clients.get(ctx.client_id()).is_readonly,
        Fact::ExpectsRead => send_away::serves_read(ctx, state, command),
        Fact::LagsOnFollowers => state.quirks.lags_on_followers(command[0].bytes()),
        Fact::IsSentOn => state.roles.sends_on(ctx.client_id(), clock::now_us()),
        Fact::IsNode => state.forwarding.nodes.has(ctx.client_id()),
        Fact::KnowsSenders => sender::is_known(),
        Fact::Leads => state.gate.leads(),
    }
}
