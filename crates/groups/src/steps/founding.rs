//! The steps that need no valid map: those that describe the cluster, make it a group, or resume it.

use super::{Context, GroupServer, NO_GROUP, forming, of_deployment, readable};
use crate::call::{Words, text};
use crate::metadata::GroupMetadata;
use crate::settings;
use crate::step::Step;
use redisraft_frontend::keyspace::{Commands, Maxmemory};
use redisraft_frontend::slots::rules::{POLICY, sparing_policy};
use redisraft_frontend::slots::{DATABASE, Map, check_name};
use redisraft_model::server::capabilities::Capabilities;
use redisraft_net::client::CallError;
use redisraft_resp::{Reply, info_databases};
use redisraft_text::hex;
use sha2::{Digest, Sha256};

/// Returns `None` for any other step.
pub fn take(
    server: &mut impl GroupServer,
    context: &Context,
    step: &Step,
) -> Result<Option<Words>, CallError> {
    let (cluster_id, stored) = (&context.status.cluster_id, server.map());
    let map = || stored.as_deref().ok_or_else(|| NO_GROUP.to_string());
    Ok(Some(match step {
        Step::Hello => Vec::new(),
        Step::Map => vec![map()?.encode(), text(cluster_id)],
        Step::Metadata => vec![metadata(server, context).encode()],
        Step::Functions => match (libraries(server).is_empty(), server.call(0, &[b"FUNCTION", b"DUMP"])) {
            (false, Ok(Reply::Bulk(dump))) => vec![dump],
            _ => Vec::new(),
        },
        Step::Form(step) => forming::take(server, context, step)?,
        Step::Describe { deployment, name, is_joining } => {
            check_fitness(server, context, *is_joining)?;
            let (deployment, name) = (check_name(deployment.as_bytes())?, check_name(name.as_bytes())?);
            vec![Map::new(deployment, name, cluster_id, context.nodes()).encode()]
        }
        Step::Libraries { dump } => {
            let copied = server.write(0, Maxmemory::Respected, &[b"FUNCTION", b"RESTORE", dump, b"REPLACE"]);
            copied.map_err(|error| {
                format!("this server cannot load the functions of the deployment: {error}")
            })?;
            Vec::new()
        }
        Step::Create { map: first } => {
            let first = Map::decode(first)?;
            check_fitness(server, context, first.owned().is_empty())?;
            server.store(Map { fences: stored.map_or(0, |former| former.fences), ..first });
            Vec::new()
        }
        Step::Resume { maps: others } if map()?.is_suspended(cluster_id) => {
            let mut map = map()?.clone();
            for other in others {
                map.merge(&of_deployment(&map, other)?);
            }
            map.resume(cluster_id);
            map.set_nodes(context.nodes());
            server.store(readable(map)?);
            Vec::new()
        }
        _ => return Ok(None),
    }))
}

/// Checks that this cluster can become a group.
fn check_fitness(server: &mut impl GroupServer, context: &Context, is_joining: bool) -> Result<(), String> {
    if let Some(map) = server.map().filter(|map| !map.own().has_left || !is_joining) {
        return Err(format!("this cluster is group {} already: see RAFT.GROUP LIST", map.name));
    }
    match check_server(server, context)? {
        keys @ 1.. if is_joining => {
            Err(format!("only an empty cluster can join, and this one has {keys} keys"))
        }
        _ => Ok(()),
    }
}

/// Checks that the settings and databases of this cluster suit a group. Returns the number of its keys.
pub fn check_server(server: &mut impl GroupServer, context: &Context) -> Result<u64, String> {
    for member in &context.status.members {
        if let Some(name) = member.differs.split(',').find(|name| ["databases", POLICY].contains(name)) {
            return Err(format!(
                "{} differs from the others in {name}: give all nodes one value",
                member.addr
            ));
        }
    }
    check_dataset(server, server.map().is_some())
}

/// The checks of [`check_server`] that also work on a node outside a cluster.
pub fn check_dataset(server: &impl Commands, has_map: bool) -> Result<u64, String> {
    if server.setting("databases").as_deref() == Some("1") {
        return Err(format!(
            "a group keeps its map in database {DATABASE}: start all nodes with databases 2 or more"
        ));
    }
    let policy = server.setting(POLICY).unwrap_or_default();
    if let Some(sparing) = sparing_policy(policy.as_bytes()) {
        return Err(format!("{POLICY} {policy} would evict the map of slots: use {sparing} or noeviction"));
    }
    let mut own_keys = 0;
    for info in info_databases(&server.info("keyspace")?) {
        let (database, keys) = (info.database, info.count("keys"));
        match database as i32 {
            0 => own_keys = keys,
            DATABASE if has_map => {}
            _ => {
                return Err(format!(
                    "database {database} has {keys} keys, and a group has only database 0: move or delete them"
                ));
            }
        }
    }
    Ok(own_keys)
}

pub fn metadata(server: &mut impl GroupServer, context: &Context) -> GroupMetadata {
    let mut metadata = GroupMetadata::default();
    metadata.add(GroupMetadata::SEAL, server.seal().encode());
    let members = context.status.members.iter().filter(|member| !member.node_role.is_witness);
    members.filter_map(|member| member.server).for_each(|it| metadata.add(GroupMetadata::SERVER, it));
    let ask =
        |words: &[&str]| server.call(0, &words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>()).ok();
    Capabilities::of(ask).modules.iter().flatten().for_each(|name| metadata.add(GroupMetadata::MODULE, name));
    for library in libraries(server) {
        let Some(name) = library.field("library_name").and_then(Reply::text) else { continue };
        metadata.add(GroupMetadata::LIBRARY, &name);
        if let Some(code) = library.field("library_code").and_then(Reply::bytes) {
            metadata.add(GroupMetadata::CODE, format_args!("{name} {}", hex(&Sha256::digest(code))));
        }
        for function in library.field("functions").into_iter().flat_map(Reply::elements) {
            function
                .field("name")
                .and_then(Reply::text)
                .inspect(|name| metadata.add(GroupMetadata::FUNCTION, name));
        }
    }
    for name in ["proto-max-bulk-len", "client-query-buffer-limit"] {
        server
            .setting(name)
            .inspect(|bytes| metadata.add(GroupMetadata::LIMIT, format_args!("{name} {bytes}")));
    }
    settings::add_to(&mut metadata, server);
    for command in list(server, &[b"COMMAND"]) {
        use Reply::{Array, Integer};
        let [name, _, Array(flags), Integer(first @ 1..), Integer(last), Integer(step), ..] =
            command.elements()
        else {
            continue;
        };
        let has = |flag: &str| flags.iter().any(|it| it.bytes() == Some(flag.as_bytes()));
        // A module may declare fewer keys than it writes.
        if let Some(name) = name.text().filter(|_| has("write") && !has("movablekeys") && !has("module")) {
            metadata.add(GroupMetadata::KEYS, format_args!("{name} {first} {last} {step}"));
        }
    }
    metadata
}

fn libraries(server: &mut impl GroupServer) -> Vec<Reply> {
    list(server, &[b"FUNCTION", b"LIST", b"WITHCODE"])
}

/// Empty if the server lacks the command.
fn list(server: &mut impl GroupServer, command: &[&[u8]]) -> Vec<Reply> {
    match server.call(0, command) {
        Ok(Reply::Array(elements)) => elements,
        _ => Vec::new(),
    }
}
