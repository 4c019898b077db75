//! The administrative commands `RAFT.CLUSTER`, `RAFT.NODE` and `RAFT.TRANSFER_LEADER`.

use super::tickets::{Form, GRACE_MS, LONG_MS, SUBSCRIBED};
use crate::limits::CLUSTER_ID_BYTES;
use crate::node::address::{Addresses, HostPort};
use crate::node::bridge::{ToNode, ToRaft, ToRuntime};
use crate::node::shared::{JOINER_IS_TOO_OLD, JOINS_SHARING};
use crate::node::status::{Role, State, Status};
use crate::redis::admin::{existing_data, founding, rights, tickets, Admin};
use crate::redis::clients::wait;
use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, info, Ctx, Done, Str};
use crate::server::overview::names::{parse_id, Name};
use crate::server::overview::Overview;
use crate::server::{cluster_views, routing};

/// `RAFT.CLUSTER INIT [id] [FORCE|TAKEOVER]`, `RAFT.CLUSTER JOIN host:port [host:port ..] [FORCE]`.
pub fn cluster_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    match words {
        [_, init, rest @ ..] if init.is("init") && rest.len() <= 2 => init_cluster(ctx, state, rest),
        [_, join, rest @ ..] if join.is("join") && !rest.is_empty() => join_cluster(ctx, state, rest),
        [_, word, ..] if word.is("init") || word.is("join") => ctx.wrong_arity(),
        [_, word, ..] => {
            let message =
                format!("ERR unknown subcommand '{}': RAFT.CLUSTER takes INIT or JOIN", shown(word));
            ctx.reply_error(&message)
        }
        _ => ctx.wrong_arity(),
    }
}

fn shown(word: &Str) -> String {
    word.lossy().chars().take(64).collect()
}

fn init_cluster(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    if let Some(obstacle) = module_settings::current().duty().obstacle_to_founding() {
        return ctx.reply_error(&format!(
            "ERR this node {obstacle}: run RAFT.CLUSTER INIT on another node, and JOIN here"
        ));
    }
    let [force, takeover] = ["force", "takeover"].map(|name| words.last().is_some_and(|word| word.is(name)));
    let id = match &words[..words.len() - usize::from(force || takeover)] {
        [] => None,
        [word] if takeover && word.is("force") || force && word.is("takeover") => {
            return ctx.reply_error("ERR FORCE and TAKEOVER exclude each other")
        }
        [id] => Some(id.lossy()),
        _ => return ctx.wrong_arity(),
    };
    if let Some(id) = id.as_ref().filter(|id| !is_cluster_id(id)) {
        let message = format!(
            "ERR a cluster id has {CLUSTER_ID_BYTES} letters or digits, '{}' has not",
            id.chars().take(64).collect::<String>()
        );
        return ctx.reply_error(&message);
    }
    // A member, a load and a client that cannot wait each have their own error.
    let may_wait = ctx.can_block() && !wait::is_loading(ctx, &state.serving.roles);
    let is_outside = matches!(state.serving.bridge.status().state, State::Uninitialized | State::Removed);
    if takeover && may_wait && is_outside {
        let begun = check_unattached(ctx, state).and_then(|()| state.import.takeover.begin(ctx, state, id));
        return begun.unwrap_or_else(|reason| ctx.reply_error(&format!("ERR {reason}")));
    }
    let data = match may_wait && is_outside {
        true => prepare_init(ctx, state, force),
        false => Ok(None),
    };
    let data = match data {
        Ok(data) => data,
        Err(reason) => return ctx.reply_error(&format!("ERR {reason}")),
    };
    let timeout_ms = module_settings::current().election_timeout_ms * 4 + GRACE_MS;
    let timeout_ms = if data.is_some() { LONG_MS } else { timeout_ms };
    tickets::issue(ctx, state, Form::Status, timeout_ms, |ticket| {
        if data.is_some() {
            state.founding.awaits(ticket);
        }
        ToRuntime::Init { ticket, cluster_id: id, data }
    })
}

fn check_unattached(ctx: &Ctx, state: &'static Admin) -> Result<(), String> {
    if api::is_subscribed(ctx.client_id()) {
        return Err(SUBSCRIBED.into());
    }
    match founding::is_unattached(state) {
        true => Ok(()),
        false => Err("this node is creating a cluster, or joining one".into()),
    }
}

/// Checks that the new cluster would lack no data. Returns the position of the frozen dataset, unless it is empty.
fn prepare_init(ctx: &Ctx, state: &'static Admin, force: bool) -> Result<Option<(String, u64)>, String> {
    check_unattached(ctx, state)?;
    let with_data = existing_data::has_none(ctx).is_err();
    match () {
        _ if force => {}
        _ if state.import.has_run() => state
            .import
            .check_complete(ctx)
            .map_err(|reason| format!("{reason}. To begin with what is here: add FORCE"))?,
        _ => existing_data::is_all_loaded(ctx, with_data)?,
    }
    match with_data {
        true => state.founding.freeze(ctx, state).map(Some),
        false => state.import.end(ctx).map(|()| None),
    }
}

fn is_cluster_id(id: &str) -> bool {
    id.len() == CLUSTER_ID_BYTES && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

fn join_cluster(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let force = words.last().is_some_and(|word| word.is("force"));
    let addresses: Vec<String> =
        words[..words.len() - usize::from(force)].iter().map(|w| w.lossy()).collect();
    if addresses.is_empty() {
        return ctx.wrong_arity();
    }
    for address in &addresses {
        if let Err(error) = HostPort::parse(address) {
            return ctx.reply_error(&format!("ERR '{address}' is not an address: {error}"));
        }
    }
    if state.import.is_on() {
        return ctx.reply_error("ERR this server is a replica of another one: run REPLICAOF NO ONE first");
    }
    if let Err(reason) =
        existing_data::has_none(ctx).or_else(|reason| if force { Ok(()) } else { Err(reason) })
    {
        return ctx.reply_error(&format!("ERR {reason}, which joining replaces; add FORCE to discard it"));
    }
    let timeout_ms = module_settings::current().join_timeout_ms + GRACE_MS;
    let capabilities = (!force).then(|| info::capabilities(ctx));
    let request = |ticket| ToRuntime::Join { ticket, addresses, capabilities };
    tickets::issue(ctx, state, Form::Status, timeout_ms, request)
}

/// `RAFT.NODE ADD|INVITE <id or 0> <host:port> [peer host:port]`, `RAFT.NODE REMOVE <node> [DRYRUN]`; a node that keeps
/// its log in memory asks by `RAFT.NODE INVITE 0 <host:port> <peer host:port> MEMORY`.
/// Seeds are asked `RAFT.NODE STANDING`.
pub fn node_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let form = match words.get(1) {
        Some(word) if word.is("add") => Form::Added,
        Some(word) if word.is("invite") => Form::Invitation,
        Some(word) if word.is("standing") => {
            return ctx.reply_bulk(state.seeds.standing(ctx, state).encode().as_bytes())
        }
        Some(word) if word.is("remove") => return remove_node(ctx, state, &words[2..]),
        Some(word) => {
            let message = format!("ERR unknown subcommand '{}': RAFT.NODE takes ADD or REMOVE", shown(word));
            return ctx.reply_error(&message);
        }
        None => return ctx.wrong_arity(),
    };
    let can_share = words.len() > 5 && words[words.len() - 1].is(JOINS_SHARING);
    if matches!(form, Form::Invitation) && !can_share && state.sharing.is_in_the_log() {
        return ctx.reply_error(JOINER_IS_TOO_OLD);
    }
    let words = &words[..words.len() - usize::from(can_share)];
    let in_memory = words.len() == 6 && words[5].is("memory") && matches!(form, Form::Invitation);
    let end = if in_memory { 5 } else { words.len() };
    let (id, address, peer) = match &words[2..end] {
        [id, address] => (id.lossy(), address.lossy(), None),
        [id, address, peer] => (id.lossy(), address.lossy(), Some(peer.lossy())),
        _ => return ctx.wrong_arity(),
    };
    if matches!(form, Form::Invitation) && state.tls_enabled.get() && !api::talks_tls(ctx.client_id()) {
        let text =
            "ERR TLS only: this node has raft.tls-enabled yes, and gives the cluster's secret only on its \
                    tls-port, to a node that has raft.tls-enabled yes as well";
        return ctx.reply_error(text);
    }
    match parse_node(&id, &address, peer) {
        Err(reason) => ctx.reply_error(&format!("ERR {reason}")),
        Ok((id, ..)) if in_memory && id != 0 => {
            ctx.reply_error("ERR a node that keeps its log in memory cannot choose its id: it must be 0")
        }
        Ok((id, addresses)) => {
            let timeout_ms = module_settings::current().join_timeout_ms;
            let invites = matches!(form, Form::Invitation);
            let request = move |ticket| {
                let peer_address = addresses.peers.clone();
                let request = match in_memory {
                    true => ToNode::AddInMemory { ticket, addresses },
                    false => ToNode::AddNode { ticket, id, addresses },
                };
                match invites {
                    true => ToRaft::Runtime(ToRuntime::Invite { ticket, peer_address, request }),
                    false => ToRaft::Node(request),
                }
            };
            rights::issue_to_leader(ctx, state, form, timeout_ms, request)
        }
    }
}

fn remove_node(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let status = state.serving.bridge.status();
    let id = match words {
        [node] => for_leader(&status, node),
        [node, option] if option.is("dryrun") => {
            let id = Name::parse(&node.lossy()).and_then(|name| name.find(&status));
            return match id.and_then(|id| Overview::of(&status).after_removal(id)) {
                Ok(rest) => ctx.reply_status(&format!("OK {rest}")),
                Err(reason) => ctx.reply_error(&format!("ERR {reason}")),
            };
        }
        _ => return ctx.wrong_arity(),
    };
    match id {
        Err(error) => ctx.reply_error(&error),
        Ok(id) => {
            let timeout_ms = module_settings::current().join_timeout_ms;
            // A leader has its successor remove it, which works even if it was replaced long ago.
            let asks_successor = id == status.node_id && state.serving.gate.leads();
            let issue = if asks_successor { rights::issue } else { rights::issue_to_leader };
            issue(ctx, state, Form::Done, timeout_ms, move |ticket| {
                let is_taken = status.role == Role::Leader && status.member(id).is_some();
                if let Some(Ok(rest)) = is_taken.then(|| Overview::of(&status).after_removal(id)) {
                    log::info!("{rest}");
                }
                ToNode::RemoveNode { ticket, id }
            })
        }
    }
}

/// The id of the node that a command for the leader names, or the error to reply with. Only the leader says that there
/// is no such member, as a follower may not have heard of it yet.
fn for_leader(status: &Status, node: &Str) -> Result<u64, String> {
    match (Name::parse(&node.lossy()), routing::leader_elsewhere(status)) {
        (Err(reason), _) => Err(format!("ERR {reason}")),
        (Ok(Name::Id(id)), _) => Ok(id),
        (Ok(name), Some(_)) if status.leader().is_some_and(|leader| leader.told.is_earlier_release) => {
            let advice =
                |id| format!("the leader is of an earlier release, and takes only ids: the id is {id}");
            Err(format!("ERR {}", name.find(status).map_or_else(|reason| reason, advice)))
        }
        (Ok(_), Some(leader)) => Err(cluster_views::moved(0, leader)),
        (Ok(name), None) => name.find(status).map_err(|reason| format!("ERR {reason}")),
    }
}

fn parse_node(id: &str, address: &str, peer: Option<String>) -> Result<(u64, Addresses), String> {
    let id = parse_id(id)?;
    let parsed = HostPort::parse_announced(address)
        .map_err(|error| format!("'{address}' is not an address: {error}"))?;
    let peer_address = match peer {
        None => default_peer_address(&parsed)?,
        Some(peer) => {
            HostPort::parse_announced(&peer)
                .map_err(|error| format!("'{peer}' is not an address: {error}"))?;
            peer
        }
    };
    Ok((id, Addresses { clients: address.to_string(), peers: peer_address }))
}

/// The default peer address: the same host, and the client port plus 10000.
pub fn default_peer_address(address: &HostPort) -> Result<String, String> {
    let port = address
        .port
        .checked_add(10_000)
        .ok_or_else(|| format!("port {} + 10000 is beyond 65535: set raft.peer-addr", address.port))?;
    Ok(HostPort { host: address.host, port }.to_string())
}

/// `RAFT.TRANSFER_LEADER [node]`: answers `+OK` when the target leads.
pub fn transfer_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let target = match words {
        [_] => None,
        [_, node] => match for_leader(&state.serving.bridge.status(), node) {
            Ok(id) => Some(id),
            Err(error) => return ctx.reply_error(&error),
        },
        _ => return ctx.wrong_arity(),
    };
    // As with NODE ADD, 0 leaves the choice to the cluster.
    let target = target.filter(|id| *id != 0);
    let settings = module_settings::current();
    let timeout_ms = settings.transfer_timeout_ms + settings.election_timeout_ms + GRACE_MS;
    rights::issue_to_leader(ctx, state, Form::Done, timeout_ms, move |ticket| ToNode::Transfer {
        ticket,
        target,
    })
}
