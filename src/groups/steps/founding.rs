//! The steps that need no valid map: those that describe the cluster, make it a group, or resume it.

use super::{of_deployment, readable, Context, Server, NO_GROUP};
use crate::groups::call::{elements, text, Words};
use crate::groups::facts::Facts;
use crate::groups::step::Step;
use crate::link::client::CallError;
use crate::model::capabilities::Capabilities;
use crate::resp::Reply;
use crate::server::slots::rules::{sparing_policy, POLICY};
use crate::server::slots::{check_name, Map, DATABASE};

/// The commands by which a group stores its map and moves keys.
const NEEDS: [&str; 12] =
    ["set", "del", "scan", "dump", "mget", "mset", "restore", "unlink", "type", "hscan", "hget", "hset"];

/// Comes before each step, as a node may be started with other commands than its group was made with.
pub fn check_commands(server_has: impl Fn(&str) -> bool) -> Result<(), String> {
    NEEDS.into_iter().find(|name| !server_has(name)).map_or(Ok(()), |name| {
        Err(format!("a group needs {}, which rename-command has removed", name.to_ascii_uppercase()))
    })
}

/// Returns `None` for any other step.
pub fn take(server: &mut impl Server, context: &Context, step: &Step) -> Result<Option<Words>, CallError> {
    let (cluster_id, stored) = (&context.status.cluster_id, server.map());
    let map = || stored.as_deref().ok_or_else(|| NO_GROUP.to_string());
    Ok(Some(match step {
        Step::Hello => Vec::new(),
        Step::Map => vec![map()?.encode(), text(cluster_id)],
        Step::Facts => vec![facts(server, context).encode()],
        Step::Functions => match (libraries(server).is_empty(), server.read(&[b"FUNCTION", b"DUMP"])) {
            (false, Ok(Reply::Bulk(dump))) => vec![dump],
            _ => Vec::new(),
        },
        Step::Describe { deployment, name, is_joining } => {
            check_fitness(server, context, *is_joining)?;
            let (deployment, name) = (check_name(deployment.as_bytes())?, check_name(name.as_bytes())?);
            vec![Map::new(deployment, name, cluster_id, context.nodes()).encode()]
        }
        Step::Libraries { dump } => {
            let copied = server.write(&[b"FUNCTION", b"RESTORE", dump, b"REPLACE"]);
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
fn check_fitness(server: &mut impl Server, context: &Context, is_joining: bool) -> Result<(), String> {
    let former = server.map();
    if let Some(map) = former.as_ref().filter(|map| !map.own().has_left || !is_joining) {
        return Err(format!("this cluster is group {} already: see RAFT.GROUP LIST", map.name));
    }
    if setting(server, "databases").as_deref() == Some("1") {
        return Err(format!(
            "a group keeps its map in database {DATABASE}: start all nodes with databases 2 or more"
        ));
    }
    for member in &context.status.members {
        if let Some(name) = member.differs.split(',').find(|name| ["databases", POLICY].contains(name)) {
            return Err(format!(
                "{} differs from the others in {name}: give all nodes one value",
                member.addr
            ));
        }
    }
    let policy = setting(server, POLICY).unwrap_or_default();
    if let Some(sparing) = sparing_policy(policy.as_bytes()) {
        return Err(format!("{POLICY} {policy} would evict the map of slots: use {sparing} or noeviction"));
    }
    let keyspace = word(&server.read(&[b"INFO", b"keyspace"])?).unwrap_or_default();
    for (database, counts) in
        keyspace.lines().filter_map(|line| line.strip_prefix("db")?.split_once(":keys="))
    {
        let keys = counts.split(',').next().unwrap_or_default();
        match database.parse() {
            Ok(0) if is_joining => {
                return Err(format!("only an empty cluster can join, and this one has {keys} keys"))
            }
            Ok(0) => {}
            Ok(DATABASE) if former.is_some() => {}
            _ => {
                return Err(format!(
                "database {database} has {keys} keys, and a group has only database 0: move or delete them"
            ))
            }
        }
    }
    Ok(())
}

pub fn facts(server: &mut impl Server, context: &Context) -> Facts {
    let mut facts = Facts::default();
    let members = context.status.members.iter().filter(|member| !member.node_role.is_witness);
    members.filter_map(|member| member.server).for_each(|it| facts.add(Facts::SERVER, it));
    let ask =
        |words: &[&str]| server.read(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>()).ok();
    Capabilities::of(ask).modules.iter().flatten().for_each(|name| facts.add(Facts::MODULE, name));
    for library in libraries(server) {
        field(&library, "library_name").and_then(word).inspect(|name| facts.add(Facts::LIBRARY, name));
        for function in field(&library, "functions").cloned().into_iter().flat_map(elements).flatten() {
            field(&function, "name").and_then(word).inspect(|name| facts.add(Facts::FUNCTION, name));
        }
    }
    for name in ["proto-max-bulk-len", "client-query-buffer-limit"] {
        setting(server, name).inspect(|bytes| facts.add(Facts::LIMIT, format_args!("{name} {bytes}")));
    }
    for command in list(server, &[b"COMMAND"]).into_iter().flat_map(elements) {
        use Reply::{Array, Integer};
        let [name, _, Array(flags), Integer(first @ 1..), Integer(last), Integer(step), ..] = &command[..]
        else {
            continue;
        };
        let has = |flag: &str| flags.iter().any(|it| word(it).as_deref() == Some(flag));
        // A module may declare fewer keys than it writes.
        if let Some(name) = word(name).filter(|_| has("write") && !has("movablekeys") && !has("module")) {
            facts.add(Facts::KEYS, format_args!("{name} {first} {last} {step}"));
        }
    }
    facts
}

fn libraries(server: &mut impl Server) -> Vec<Reply> {
    list(server, &[b"FUNCTION", b"LIST"])
}

fn setting(server: &mut impl Server, name: &str) -> Option<String> {
    word(list(server, &[b"CONFIG", b"GET", name.as_bytes()]).get(1)?)
}

/// Empty if the server lacks the command.
fn list(server: &mut impl Server, command: &[&[u8]]) -> Vec<Reply> {
    server.read(command).ok().and_then(|reply| elements(reply).ok()).unwrap_or_default()
}

/// The value of `name` in an array of names and values.
pub fn field<'r>(reply: &'r Reply, name: &str) -> Option<&'r Reply> {
    let Reply::Array(parts) = reply else { return None };
    parts.as_chunks().0.iter().find(|[key, _]| word(key).as_deref() == Some(name)).map(|[_, value]| value)
}

fn word(reply: &Reply) -> Option<String> {
    crate::model::capabilities::text(reply)
}
