//! `RAFT.WATCH`: a blocking read that a member answers from its own log. `admin/watch.rs` decides.
//!
//! A gateway has no log, and forwards the command to the leader. When a server changes its role, the command starts
//! over like any blocking command, with the time that it has left.

use crate::redis::acl;
use crate::redis::clients::readers::{self, Reader};
use crate::redis::clients::{Serving, forwarding, wait};
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::users::{self, User};
use crate::redis::sys::api::{Ctx, Done, OwnedStr, Str};
use redisraft_admin::watch::{Next, Rights, Watch};
use redisraft_frontend::dispatch::timeouts::Timeout;
use redisraft_model::bridge::ToNode;
use redisraft_model::bridge::changes::ChangesOutcome;
use redisraft_model::time::clock;
use redisraft_resp::Reply;
use std::time::Duration;

struct Watcher {
    state: &'static Serving,
    client: u64,
    watch: Watch,
}

/// The present rights of a client's user.
struct RightsOf {
    context: &'static Ctx,
    client: u64,
    user: Option<User>,
}

impl RightsOf {
    fn client(state: &Serving, client: u64) -> RightsOf {
        RightsOf { context: state.context, client, user: users::name_of(client).and_then(User::named) }
    }
}

impl Rights for RightsOf {
    fn allows(&self, database: u32, command: &[&[u8]]) -> bool {
        let allows = |user: &User| OwnedStr::with(command, |command| user.check(|| database as i32, command));
        self.user.as_ref().is_some_and(|user| allows(user).is_ok())
    }

    fn description(&self) -> Option<Reply> {
        let name = users::name_of(self.client)?;
        Some(self.context.call(&[&b"ACL"[..], b"GETUSER", name.bytes()]).ok()?.to_reply())
    }
}

pub fn run(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Done {
    if let Some(refusal) = acl::refusal(ctx, command) {
        return ctx.reply_error(&refusal);
    }
    let (client, words) = (ctx.client_id(), Vec::from_iter(command[1..].iter().map(|word| word.bytes())));
    let rights = RightsOf::client(state, client);
    let watch = match Watch::new(&words, ctx.selected_database() as u32, &rights, clock::now_us()) {
        Ok(watch) => watch,
        Err(error) => return ctx.reply_error(&error),
    };
    let Some(blocked) = Blocked::new(ctx) else {
        return ctx.reply_error("ERR not allowed inside a transaction or a script, or after a subscription");
    };
    state.forwarding.nodes.park(&mut forwarding::host(state), client, &[]);
    Box::new(Watcher { state, client, watch }).ask(blocked);
    Done
}

impl Watcher {
    fn ask(self: Box<Self>, blocked: Blocked) {
        let (state, question) = (self.state, self.watch.question(clock::now_us()));
        let call = state.readers.begin(self.client, blocked, self);
        state.bridge.tell_raft(ToNode::Changes(call, question));
    }

    fn wake(&self, blocked: Blocked, then: impl FnOnce(&Ctx, &[&Str]) -> Done + 'static) {
        let state = self.state;
        blocked.wake(move |ctx, words| {
            state.forwarding.nodes.wake(&mut forwarding::host(state), ctx.client_id());
            then(ctx, words)
        });
    }
}

impl Reader for Watcher {
    fn answer(mut self: Box<Self>, blocked: Blocked, outcome: ChangesOutcome) {
        let state = self.state;
        // A forwarding node would pass the error on, although the next leader can answer.
        if outcome == ChangesOutcome::NoLeader && state.forwarding.nodes.has(self.client) {
            return self.interrupt(blocked);
        }
        match self.watch.receive(outcome, &RightsOf::client(state, self.client), clock::now_us()) {
            Next::Asks => self.ask(blocked),
            Next::Replies(outcome) => self.wake(blocked, move |ctx, _| readers::send(ctx, state, &outcome)),
            Next::Refuses(error) => self.wake(blocked, move |ctx, _| ctx.reply_error(&error)),
        }
    }

    fn interrupt(&self, blocked: Blocked) {
        let state = self.state;
        let remaining = Duration::from_micros(self.watch.question(clock::now_us()).block_us);
        self.wake(blocked, move |ctx, words| start_over(ctx, state, words, remaining));
    }
}

fn timeout_of(state: &Serving, command: &[&Str]) -> Option<Timeout> {
    Timeout::of(&state.table.borrow(), &Vec::from_iter(command.iter().map(|word| word.bytes())))
}

/// Runs the command again with the time that it has left. `words` begin with `RAFT`.
fn start_over(ctx: &Ctx, state: &'static Serving, words: &[&Str], remaining: Duration) -> Done {
    let rest =
        timeout_of(state, &words[1..]).map(|it| (it.position + 1, OwnedStr::new(it.word_for(remaining))));
    let mut words = words.to_vec();
    if let Some((position, word)) = &rest {
        words[*position] = word;
    }
    wait::again(state)(ctx, &words)
}

/// As [`wait::begin`], at a server that cannot answer from its log. The wait counts against the command's `BLOCK`.
pub fn wait_for_leader(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Result<(), &'static str> {
    let (most, began_us) =
        (timeout_of(state, command).map_or(Duration::MAX, |it| it.length), clock::now_us());
    wait::begin_within(ctx, state, most, move |ctx, words| {
        start_over(ctx, state, words, most.saturating_sub(Duration::from_micros(clock::now_us() - began_us)))
    })
}
