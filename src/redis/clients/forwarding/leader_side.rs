//! `RAFT.FORWARD`: the handshake of a node that forwards commands to this server (`net/forwarding/proof.rs`), and its own commands
//! (`frontend/forwarding/sender/script_cache.rs`, `frontend/forwarding/sender/recovery.rs`).

use crate::redis::clients::Serving;
use crate::redis::clients::tickets::UNPROVEN;
use crate::redis::config::{module_settings, server_settings};
use crate::redis::sys::api::users::ModuleUser;
use crate::redis::sys::api::{Ctx, Done, How, Locked, Str};
use crate::redis::sys::internals::sender;
use crate::redis::sys::output;
use redisraft_frontend::forwarding::{Nodes, Service};
use redisraft_frontend::gateways::tickets::Proven;
use redisraft_frontend::scripts::{HIDES_WRITES, hides_writes};
use redisraft_frontend::shared_config::kills;
use redisraft_frontend::slots::rules::Breach;
use redisraft_introspection::health;
use redisraft_model::replies::tree::Tree;
use redisraft_net::{
    BatchName, DECLINED, ForwardedSession, ONLY_FOR_NODES, Switch, TOO_OLD, challenge, proven_secret,
};
use redisraft_storage::limits::Secret;
use std::ffi::CStr;

/// The rights of [`ForwardedSession::publisher`]. The forwarding node has checked those of its client.
const PUBLISHER_RULES: [&CStr; 5] = [c"on", c"allchannels", c"+publish", c"+spublish", c"+raft"];

/// The same session of a gateway, which publishes only as the user of a client.
const GATEWAY_RULES: [&CStr; 3] = [c"on", c"resetchannels", c"+raft"];
/// A gateway settles scripts for a user that has one of these commands.
const SCRIPTING: [&[&[u8]]; 6] = [
    &[b"EVALSHA", b"", b"0"],
    &[b"EVALSHA_RO", b"", b"0"],
    &[b"EVAL", b"", b"0"],
    &[b"EVAL_RO", b"", b"0"],
    &[b"SCRIPT", b"LOAD", b""],
    &[b"SCRIPT", b"EXISTS", b""],
];

static PUBLISHER: Locked<Option<ModuleUser>> = Locked::new();
static GATEWAY: Locked<Option<ModuleUser>> = Locked::new();

/// Notes that the client calls itself a node, and returns the nonce for its proof.
fn greet(ctx: &Ctx, nodes: &Nodes, service: Service) -> Result<String, String> {
    let nonce = challenge().map_err(|error| format!("ERR the system gives no random numbers: {error}"))?;
    nodes.greet(ctx.client_id(), &nonce, service);
    Ok(nonce)
}

fn ask_for_proof(ctx: &Ctx, nodes: &Nodes, service: Service) -> Result<Done, String> {
    Ok(ctx.reply_bulk(greet(ctx, nodes, service)?.as_bytes()))
}

fn offer_receipts(ctx: &Ctx, state: &'static Serving) -> Result<Done, String> {
    if ctx.can_block() {
        sender::learn(ctx.client_id());
    }
    // The filter could not take a tag off. After this error the other node asks for `PIPELINE`.
    if !sender::is_known() {
        greet(ctx, &state.forwarding.nodes, Service::Pipeline)?;
        return Ok(ctx.wrong_arity());
    }
    // Only the main thread can write replies before the end of its turn.
    if server_settings::has_threads() {
        output::keep_on_main_thread(ctx.client_id());
    }
    ask_for_proof(ctx, &state.forwarding.nodes, Service::Delimited)
}

/// The answer to a node's own command that needs the leader, if this server cannot run it now.
pub fn redirection_for_node(state: &Serving, client: u64) -> Option<String> {
    let nodes = &state.forwarding.nodes;
    if !nodes.has(client) {
        return Some(ONLY_FOR_NODES.into());
    }
    let can_run =
        nodes.is_proven(client) && !nodes.is_barred(client) && state.gate.is_open() && !state.is_in_command();
    (!can_run).then(|| nodes.redirect(client, &[], None))
}

/// `RAFT.FORWARD CLOSE <nonce> <batch>`.
fn close(ctx: &Ctx, state: &'static Serving, nonce: &[u8], batch: BatchName) -> Result<Done, String> {
    redirection_for_node(state, ctx.client_id()).map_or(Ok(()), Err)?;
    state.forwarding.nodes.close(&mut super::host(state), nonce, batch);
    Ok(ctx.reply_status("OK"))
}

/// `RAFT.FORWARD ENDORSE`, which a gateway asks of the member beside it.
fn endorse(ctx: &Ctx, state: &'static Serving) -> Result<Done, String> {
    if !state.forwarding.nodes.is_proven(ctx.client_id()) {
        return Err(ONLY_FOR_NODES.into());
    }
    let endorsement = state.bridge.pairing.endorsement();
    Ok(endorsement.map_or_else(|| ctx.reply_tree(&Tree::Nil), |it| ctx.reply_bulk(it.encode().as_bytes())))
}

fn admit_by_secret(
    ctx: &Ctx,
    state: &'static Serving,
    user: &[u8],
    database: Option<i32>,
    proof: &[u8],
    has_shared: bool,
) -> Result<Done, String> {
    let nodes = &state.forwarding.nodes;
    let (client, identity) = (ctx.client_id(), state.bridge.identity());
    let (Some(nonce), Some(identity), Some(database)) = (nodes.nonce(client), identity, database) else {
        return Err(ONLY_FOR_NODES.into());
    };
    let forwarded_session =
        ForwardedSession { user: user.to_vec(), database, resp3: false, leaves_untouched: false };
    let Some(secret) = proven_secret(&identity, nonce.as_bytes(), &forwarded_session, proof) else {
        return Err(format!("{ONLY_FOR_NODES}: that is not its secret"));
    };
    admit(ctx, state, &forwarded_session, (secret, Prover::Member), has_shared)
}

/// Who has proven a session.
pub enum Prover {
    /// It has the secret itself.
    Member,
    Gateway(Vec<Proven>),
}

/// Gives the calling connection a session that it has proven under this secret.
pub fn admit(
    ctx: &Ctx,
    state: &'static Serving,
    forwarded_session: &ForwardedSession,
    (secret, prover): (Secret, Prover),
    has_shared: bool,
) -> Result<Done, String> {
    let (nodes, client) = (&state.forwarding.nodes, ctx.client_id());
    let (ForwardedSession { user, database, .. }, is_member) =
        (forwarded_session, matches!(prover, Prover::Member));
    let database = *database;
    if !forwarded_session.is_publisher() && !module_settings::current().follower_proxy {
        return Err(DECLINED.into());
    }
    if state.births.borrow().is_outdated(forwarded_session) {
        return Err(kills::OUTDATED.into());
    }
    if database != 0 && state.slots.is_group() {
        return Err(Breach::Database.error().into());
    }
    if !ctx.select_database(database) {
        return Err(format!("ERR DB index is out of range: the leader has no database {database}"));
    }
    let acl_user = forwarded_session
        .acl_user()
        .filter(|_| has_shared || !is_member || !forwarded_session.is_publisher());
    // A server goes on serving the open connections of a user that is turned off. The other node has checked the login
    // against the shared users. A user that is not shared may be off here and on at the other node, and is refused.
    let may_be_off = has_shared && nodes.is_delimited(client);
    let become_user = |name| ctx.become_user(name, || {}) || may_be_off && ctx.become_disabled_user(name);
    if !acl_user.map_or_else(|| become_own_user(ctx, is_member), become_user) {
        let user = String::from_utf8_lossy(acl_user.unwrap_or(user));
        return Err(match state.gate.admits().leads() {
            true => format!("NOPERM the leader does not know the user '{user}', or has it disabled"),
            false => format!("{ONLY_FOR_NODES}: this one does not lead, and does not know the user '{user}'"),
        });
    }
    nodes.admit(client, secret, forwarded_session.is_publisher());
    match prover {
        Prover::Member => state.tickets.forwarding.borrow_mut().remove(&client),
        Prover::Gateway(logins) => state.tickets.forwarding.borrow_mut().insert(client, logins),
    };
    Ok(ctx.reply_status("OK"))
}

fn become_own_user(ctx: &Ctx, is_member: bool) -> bool {
    let user = match is_member {
        true => PUBLISHER.get_or_init(|| ModuleUser::new(c"raft-publisher", &PUBLISHER_RULES).ok()),
        false => GATEWAY.get_or_init(|| ModuleUser::new(c"raft-gateway", &GATEWAY_RULES).ok()),
    };
    user.as_ref().is_some_and(|user| user.admit(ctx))
}

/// `RAFT.FORWARD GIVE <script>` and `RAFT.FORWARD FETCH <hash>`.
fn settle_script(ctx: &Ctx, state: &'static Serving, verb: &Str, argument: &[u8]) -> Result<Done, String> {
    if !state.forwarding.nodes.is_proven(ctx.client_id()) {
        return Err(ONLY_FOR_NODES.into());
    }
    if !module_settings::current().follower_proxy {
        return Err(DECLINED.into());
    }
    if !state.tickets.allow_any(ctx, &SCRIPTING) {
        return Err(UNPROVEN.into());
    }
    if verb.is("fetch") {
        let script = state.forwarding.sender().scripts().name(argument);
        let body = script.as_ref().and_then(|script| script.body());
        return Ok(body.map_or_else(|| ctx.reply_tree(&Tree::Nil), |body| ctx.reply_bulk(body)));
    }
    let load = [b"SCRIPT", &b"LOAD"[..], argument];
    if state.is_in_command() {
        return Err(
            "BUSY the leader is busy running a script. You can only call SCRIPT KILL or FUNCTION KILL."
                .into(),
        );
    }
    if hides_writes(|at| load.get(at).copied()) {
        return Err(HIDES_WRITES.into());
    }
    ctx.call_words(How::PLAIN, &load);
    state.forwarding.sender().scripts().note_given();
    Ok(ctx.reply_status("OK"))
}

/// `has_shared`: the log holds users, so a node may publish in the name of one.
pub fn forward_command(ctx: &Ctx, state: &'static Serving, words: &[&Str], has_shared: bool) -> Done {
    let nodes = &state.forwarding.nodes;
    let result = match *words {
        [_] if !module_settings::current().follower_proxy => Err(DECLINED.into()),
        // On a proven connection this is a probe (`gateway/probe.rs`), whose reply does not wait behind other commands.
        [_] if nodes.is_proven(ctx.client_id()) => health::answered(&state.bridge.status())
            .map_err(|reason| format!("ERR {reason}"))
            .and_then(|()| ask_for_proof(ctx, nodes, Service::Single)),
        [_] => ask_for_proof(ctx, nodes, Service::Single),
        [_, option] if option.is("pipeline") => ask_for_proof(ctx, nodes, Service::Pipeline),
        [_, option] if option.is("endorsed") => offer_receipts(ctx, state),
        // Older releases begin with one of these words. Release 0.6.0 tries them only after a refusal of `ENDORSED`.
        [_, option]
            if ["receipts", "batches", "delimited"].iter().any(|word| option.is(word))
                && !nodes.has(ctx.client_id()) =>
        {
            Err(format!("ERR {TOO_OLD}"))
        }
        // Without delimiters the filter cannot tell who sends a command.
        [_, verb] if verb.is(Switch::QUESTION) && nodes.is_delimited(ctx.client_id()) => {
            Ok(ctx.reply_status("OK"))
        }
        [_, verb] if verb.is("endorse") => endorse(ctx, state),
        [_, verb, argument] if verb.is("give") || verb.is("fetch") => {
            settle_script(ctx, state, verb, argument.bytes())
        }
        // A user may have the name `CLOSE`, but no proof is the name of a batch.
        [_, first, second, third] => match BatchName::parse(third.bytes()).filter(|_| first.is("close")) {
            Some(batch) => close(ctx, state, second.bytes(), batch),
            None => admit_by_secret(
                ctx,
                state,
                first.bytes(),
                second.lossy().parse().ok(),
                third.bytes(),
                has_shared,
            ),
        },
        _ => Ok(ctx.wrong_arity()),
    };
    result.unwrap_or_else(|reason| ctx.reply_error(&reason))
}
