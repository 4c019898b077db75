//! Commands that describe the cluster, which the filter wraps as `RAFT.TOPOLOGY <command>`.

use crate::redis::acl;
use crate::redis::clients::wait::{self, Attempt};
use crate::redis::clients::{Serving, registry, send_away};
use crate::redis::config::module_settings;
use crate::redis::introspection::{Views, client_list, current_status, fields, pubsub};
use crate::redis::sys::api::{CallReply, Ctx, Done, How, Str};
use crate::redis::sys::internals::hello;
use redisraft_frontend::clients::library::Looks;
use redisraft_frontend::command_table::Class;
use redisraft_frontend::registry::{Listing, Outcome, Query, Request};
use redisraft_introspection::info::metrics;
use redisraft_introspection::{Answer, cluster, dataset, replication};
use redisraft_model::replies::errors::NO_CLUSTER;
use redisraft_model::replies::tree::Tree;
use redisraft_model::status::{State, Status};
use redisraft_resp::{Part, parse_part};

/// `words`: `RAFT.TOPOLOGY` and the wrapped command.
pub fn run(ctx: &Ctx, views: &'static Views, words: &[&Str], attempt: Attempt) -> Done {
    let state = views.admin.serving;
    let [_, name, arguments @ ..] = words else { return ctx.wrong_arity() };
    let status = current_status(&state.bridge);
    let name = name.bytes().to_ascii_lowercase();
    let Looks { is_lone_master, .. } = looks(state, Some(ctx.client_id()));
    let arguments: Vec<&[u8]> = arguments.iter().map(|word| word.bytes()).collect();
    if name == b"info" && state.gateway.is_some() && dataset::is_shown(arguments.iter().copied()) {
        let with_memory = dataset::shows_memory(arguments.iter().copied());
        return info_of_gateway(
            ctx,
            views,
            words,
            if with_memory { Request::Dataset } else { Request::Keyspace },
        );
    }
    if name == b"info" {
        return info(ctx, views, &words[1..], &status);
    }
    if let Some(query) = (name == b"pubsub").then(|| Query::parse(&arguments)).flatten() {
        return pubsub::run(ctx, state, words, query);
    }
    if let Some(listing) = (name == b"client").then(|| Listing::parse(&arguments)).flatten() {
        return client_list::run(ctx, state, words, listing);
    }
    // Valkey replicates `CLUSTER SETSLOT`. It can be ignored, because the migrated keys arrive as ordinary commands.
    let is_setslot = || arguments.first().is_some_and(|word| word.eq_ignore_ascii_case(b"setslot"));
    if name == b"cluster" && views.admin.import.is_on() && ctx.is_from_feed() && is_setslot() {
        return ctx.reply_status("OK");
    }
    if name == b"role" {
        return replace_reply(ctx, &words[1..], |_| replication::role(&status, is_lone_master));
    }
    if !matches!(state.look_up(&words[1..]).class, Class::Cluster | Class::ReadonlyMode) {
        return ctx.reply_error("ERR RAFT.TOPOLOGY is the module's own: send the command as it is");
    }
    if let Some(refusal) = acl::refusal(ctx, &words[1..]) {
        return ctx.reply_error(&refusal);
    }
    send_away::exempt(&state.clients, ctx.client_id());
    match name.as_slice() {
        b"cluster" if status.gateway.is_some() => {
            return ctx.reply_error("ERR This instance has cluster support disabled");
        }
        b"cluster" => {
            let map = state.slots.map();
            let mut answer =
                cluster::answer(&status, map.as_deref(), &arguments, announces_tls(ctx, &status));
            if let (Answer::Now(Tree::Verbatim(text)), [subcommand]) = (&mut answer, &arguments[..])
                && subcommand.eq_ignore_ascii_case(b"info")
            {
                text.push_str(&metrics::lines(&fields::all(views), &status));
            }
            return wait::reply_or_wait(ctx, state, (answer, attempt), move |ctx, words| {
                run(ctx, views, words, Attempt::Last)
            });
        }
        _ if status.state == State::Uninitialized => return ctx.reply_error(NO_CLUSTER),
        b"readonly" => {
            state.watch_user(ctx);
            state.clients.change(ctx.client_id(), |client| client.is_readonly = true)
        }
        b"readwrite" => state.clients.change(ctx.client_id(), |client| client.is_readonly = false),
        _ => {}
    }
    ctx.reply_status("OK")
}

fn info(ctx: &Ctx, views: &Views, command: &[&Str], status: &Status) -> Done {
    let (state, client) = (views.admin.serving, ctx.client_id());
    // The client of a forwarded transaction may take its own server for a standalone one.
    let Looks { cluster_enabled, is_lone_master, .. } =
        if state.forwarding.nodes.has(client) { Looks::STANDALONE } else { looks(state, Some(client)) };
    replace_reply(ctx, command, |own| {
        let text = replication::info(&own.text(), status, cluster_enabled, is_lone_master);
        let is_gateway = state.gateway.is_some();
        Some(Tree::Verbatim(if is_gateway { dataset::fill(&text, &views.dataset.borrow()) } else { text }))
    })
}

/// Answers `INFO` once the leader has answered `request`.
fn info_of_gateway(ctx: &Ctx, views: &'static Views, words: &[&Str], request: Request) -> Done {
    let state = views.admin.serving;
    registry::ask(ctx, state, words, request, move |ctx, words, outcome| {
        remember_dataset(views, &outcome);
        info(ctx, views, &words[1..], &current_status(&state.bridge))
    })
}

/// While no leader answers, a gateway shows the last numbers: an empty section would say that all keys are gone.
fn remember_dataset(views: &Views, outcome: &Outcome) {
    match outcome {
        Outcome::Reply(reply) => {
            if let Ok(Some((Part::Bulk(text), _))) = parse_part(reply) {
                views.dataset.replace_with(|former| dataset::updated(former, &String::from_utf8_lossy(text)));
            }
        }
        Outcome::Local if !registry::is_there(views.admin.serving) => drop(views.dataset.take()),
        Outcome::Local | Outcome::NoLeader => {}
    }
}

/// How this node describes itself to a client, or to any that is not known.
pub fn looks(state: &Serving, client: Option<u64>) -> Looks {
    let library = client.map(|client| state.clients.get(client).library).unwrap_or_default();
    let is_loading = state.is_loading(state.context);
    library.looks(&state.bridge.status(), &module_settings::current(), state.slots.is_group(), is_loading)
}

/// To be called when the server has become a replica, and when the settings have changed.
pub fn prepare_hello(ctx: &Ctx, state: &'static Serving) {
    if module_settings::current().plain_server {
        hello::disguise(ctx, move || looks(state, None).is_lone_master);
    }
}

/// Runs a command with the caller's rights, and sends `replace` of its reply. Errors are passed on, as is a reply for which
/// `replace` returns `None`.
fn replace_reply(ctx: &Ctx, command: &[&Str], replace: impl FnOnce(&CallReply) -> Option<Tree>) -> Done {
    let how = How { as_user: ctx.user_name().is_some(), ..How::PLAIN };
    // `MONITOR` shows the name as it is called here, so it keeps the client's spelling.
    let name = command[0].c_str().expect("the name is INFO or ROLE");
    match ctx.call_as(how, name, &command[1..]) {
        None => ctx.reply_error(&format!("ERR {}", std::io::Error::last_os_error())),
        Some(own) if own.is_error() => own.forward(ctx),
        Some(own) => replace(&own).map_or_else(|| own.forward(ctx), |reply| ctx.reply_tree(&reply)),
    }
}

/// Whether this node's address names a TLS port. The addresses of the other members are taken to be of the same kind.
fn announces_tls(ctx: &Ctx, status: &Status) -> bool {
    let own_port = status.member(status.node_id).and_then(|own| own.addr.rsplit(':').next());
    module_settings::current().tls_enabled
        || ctx.config_get("tls-port").is_ok_and(|port| own_port == Some(&port))
}
