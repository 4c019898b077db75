//! A member's side of the tickets of gateways: carries out `frontend/gateways/{tickets,audience}.rs`.

use crate::redis::acl;
use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, logins, replies, requests};
use crate::redis::clients::forwarding::leader_side::{self, Prover};
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{Ctx, Done, OwnedStr, Str};
use crate::redis::sys::output;
use redisraft_frontend::gateways::audience::{Audience, Member, Rights, UNSHARED_CHECK_US};
use redisraft_frontend::gateways::tickets::{Proven, Users};
use redisraft_frontend::shared_config::logins::Connections;
use redisraft_model::bridge::Answer;
use redisraft_model::tap::{self, TapResponse};
use redisraft_model::tickets::{self, Stale};
use redisraft_model::time::clock;
use redisraft_net::{ForwardedSession, ONLY_FOR_NODES, is_proof_of};
use redisraft_resp::Part;
use std::collections::BTreeSet;

const NO_TICKET: &str =
    "ERR RAFT.FORWARD TICKET is for a gateway that has logged in at a member for its client";

impl Rights for ThisServer<'_> {
    fn may_use_channel(&self, user: &[u8], channel: &[u8]) -> bool {
        User::named(OwnedStr::new(user)).is_some_and(|user| user.may_use_channel(&OwnedStr::new(channel)))
    }

    fn may_use_key(&self, user: &[u8], key: &[u8]) -> bool {
        User::named(OwnedStr::new(user)).is_some_and(|user| user.may_name(&OwnedStr::new(key)))
    }
}

/// `RAFT.FORWARD TICKET`: the ticket for the login of this connection, and the alias of its password.
pub fn ticket_command(ctx: &Ctx, state: &'static Admin) -> Done {
    let (serving, client) = (state.serving, ctx.client_id());
    let reply = move |ctx: &Ctx, answer| {
        if answer != Answer::Ok {
            return replies::plain(ctx, answer);
        }
        let issued = || {
            // A forwarding connection has its user by a ticket, which must not renew itself.
            let user = serving.user_of(client).filter(|_| !serving.forwarding.nodes.has(client))?;
            let (secret, logins) = (serving.bridge.identity()?.secret, serving.logins.borrow());
            let password = logins
                .password_of(client, &user)
                .filter(|_| logins.is_confirmed(client) || !serving.may_share_users())?
                .clone();
            drop(logins);
            let users = Users { shared: &state.sharing.local(), server: &ThisServer { ctx, state } };
            let ticket = users.issue(&secret, &user, Some(&password))?;
            Some([ticket.into(), tickets::alias(&secret, &user, &password)])
        };
        let Some([ticket, alias]) = issued() else { return ctx.reply_error(NO_TICKET) };
        ctx.reply_part(Part::Array(2));
        ctx.reply_bulk(&ticket);
        ctx.reply_bulk(&alias)
    };
    if serving.user_of(client).is_none() || serving.forwarding.nodes.has(client) || serving.gateway.is_some()
    {
        return ctx.reply_error(NO_TICKET);
    }
    requests::block(ctx, state, reply, requests::SHORT_MS, |request_id| {
        logins::when_confirmed(ctx, state, request_id, move |_| {
            state.pending_requests.answer(request_id, Answer::Ok)
        })
    })
}

fn may_tap(ctx: &Ctx, user: &[u8]) -> bool {
    let may_run = |user: User| OwnedStr::with(&[tap::COMMAND], |words| user.may_run(ctx, words));
    User::named(OwnedStr::new(user)).is_some_and(may_run)
        && acl::refusal_of_past(ctx, user, "RAFT.TAP").is_none()
}

/// `RAFT.FORWARD "raft tickets" <user> <database> <pair> ..`: see `net/forwarding/proof.rs`.
pub fn admit_command(ctx: &Ctx, state: &'static Admin, [user, database]: [&Str; 2], pairs: &[&Str]) -> Done {
    let (serving, client) = (state.serving, ctx.client_id());
    let nonce = serving.forwarding.nodes.nonce(client);
    let (Some(nonce), Some(identity), Some(database)) = (nonce, serving.bridge.identity(), database.parse())
    else {
        return ctx.reply_error(ONLY_FOR_NODES);
    };
    let session = ForwardedSession { user: user.bytes().into(), database, ..ForwardedSession::publisher() };
    let pairs = Vec::from_iter(pairs.as_chunks().0.iter().map(|pair: &[_; 2]| pair.map(Str::bytes)));
    let is_proof =
        |ticket: &_, proof: &[u8]| is_proof_of(ticket, &identity, nonce.as_bytes(), &session, proof);
    let users = Users { shared: &state.sharing.local(), server: &ThisServer { ctx, state } };
    // `review` keeps the other connections of a gateway that may tap.
    let is_known = |own: &Proven| serving.tickets.forwarding.borrow().values().any(|other| other[0] == *own);
    let checked = users.admit(identity.accepted(), &pairs, session.acl_user(), is_proof);
    let checked = checked
        .and_then(|it| (is_known(&it.1[0]) || may_tap(ctx, &it.1[0].user)).then_some(it).ok_or(Stale::Own));
    let result = match checked {
        Ok((secret, logins)) => leader_side::admit(
            ctx,
            serving,
            &session,
            (secret, Prover::Gateway(logins)),
            state.sharing.is_in_the_log(),
        ),
        Err(stale) if serving.gate.admits().leads() => Err(stale.error()),
        Err(_) => Err(format!("{ONLY_FOR_NODES}: this one does not lead, and does not accept a ticket")),
    };
    result.unwrap_or_else(|error| ctx.reply_error(&error))
}

/// Closes the forwarding connections whose logins have ended. Call this after each change of the shared users.
pub fn review(ctx: &Ctx, state: &Admin) {
    let all = state.serving.tickets.forwarding.borrow().clone();
    let users = Users { shared: &state.sharing.local(), server: &ThisServer { ctx, state } };
    let mut ended = BTreeSet::from_iter(all.values().flatten());
    ended.retain(|login| !users.lasts(login));
    let mut shut_out = BTreeSet::from_iter(all.values().map(|logins| &logins[0]));
    shut_out.retain(|own| !may_tap(ctx, &own.user));
    for (client, logins) in &all {
        if shut_out.contains(&logins[0]) || logins.iter().any(|login| ended.contains(login)) {
            state.serving.forwarding.nodes.revoke(*client);
            state.serving.tickets.forwarding.borrow_mut().remove(client);
            output::cut_off(*client);
        }
    }
}

/// Called from the server's cron.
pub fn look(ctx: &Ctx, state: &Admin) {
    let (due_us, now_us) = (&state.serving.tickets.due_us, clock::now_us());
    if now_us >= due_us.get() && !state.sharing.is_on() && !state.serving.is_in_command() {
        due_us.set(now_us + UNSHARED_CHECK_US);
        review(ctx, state);
    }
}

/// Runs `work` on the audience of the calling gateway. Returns `None` while this server has no node.
pub fn with_audience<T>(
    ctx: &Ctx,
    state: &Admin,
    work: impl FnOnce(&mut Audience, &Member<ThisServer>) -> T,
) -> Option<T> {
    let (bridge, server, shared) = (&state.serving.bridge, ThisServer { ctx, state }, state.sharing.local());
    let (identity, status) = (bridge.identity()?, bridge.status());
    let users = Users { shared: &shared, server: &server };
    let member = Member { users, identity: &identity, status: &status, now_us: clock::now_us() };
    Some(work(state.serving.tickets.audiences.borrow_mut().entry(ctx.client_id()).or_default(), &member))
}

/// Turns the raft thread's answer into what the calling gateway may know.
pub fn screen(ctx: &Ctx, state: &Admin, answer: &[u8]) -> Option<Vec<u8>> {
    let (serving, client) = (state.serving, ctx.client_id());
    let mut response = TapResponse::decode(answer).expect("the raft thread has encoded it");
    let user = serving.user_of(client).filter(|_| !serving.awaits_login(client));
    let password = user.as_ref().and_then(|user| serving.logins.borrow().password_of(client, user).cloned());
    let own = user.as_deref().map(|user| (user, password.as_ref()));
    with_audience(ctx, state, |audience, member| audience.screen(member, own, &mut response))?;
    Some(response.encode())
}
