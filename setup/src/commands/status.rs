//! `redis-raft status`: `RAFT.STATUS`, and what this program knows beyond it.

use redisraft_resp::Reply;

use super::admin::Admin;
use super::upkeep;
use crate::connection::{Connection, Failure};
use crate::files::gateway::{self, Gateway};
use crate::files::node::Node;
use crate::machine::layout::Layout;
use crate::{Result, note, say};

const MANUAL: &str = "/usr/share/doc/redis-raft/docs/";

pub fn run(layout: &Layout) -> Result<()> {
    let Some(node) = Node::read(layout)? else { return of_gateway(layout) };
    let map = match node.connect().and_then(ask) {
        Ok((table, map)) if is_member(&map) => say(&report(layout, &table)).map(|()| map)?,
        Ok((_, map)) => return Err(ask_others(layout, &node, outside_cluster(layout, &map))),
        Err(failure) => return Err(ask_others(layout, &node, node.failed(layout, &failure))),
    };
    // `RAFT.STATUS` has named whatever keeps the records from being read.
    if let Ok(view) = Admin::of_node(layout, &node, true).and_then(|mut admin| admin.view()) {
        upkeep::remarks(&view, &node.cluster.name)
            .iter()
            .try_for_each(|remark| say(&format!("\n{remark}")))?;
    }
    match map.field("healthy").and_then(Reply::number) {
        Some(1_u8) => Ok(()),
        _ => Err("the cluster is not healthy".into()),
    }
}

fn ask(mut connection: Connection) -> std::result::Result<(Reply, Reply), Failure> {
    Ok((connection.call(&["RAFT.STATUS"])?, connection.call(&["RAFT.STATUS", "MAP"])?))
}

fn is_member(map: &Reply) -> bool {
    map.field("members").is_some_and(|members| !members.elements().is_empty())
}

/// Shows the cluster as another member sees it, and returns `trouble`, which is that of this machine's node.
fn ask_others(layout: &Layout, node: &Node, trouble: String) -> String {
    let others = node.cluster.seeds.iter().filter(|seed| **seed != node.address);
    let mut answers = others.filter_map(|seed| Some((seed, node.connect_to(seed).and_then(ask).ok()?)));
    let Some((seed, (table, _))) = answers.find(|(_, (_, map))| is_member(map)) else { return trouble };
    note(&format!("This machine's node does not serve, so this is what {} sees.\n", seed.short()));
    say(&report(layout, &table)).err().unwrap_or(trouble)
}

/// A node outside a cluster has no records, so the module would advise the steps by hand.
fn outside_cluster(layout: &Layout, map: &Reply) -> String {
    let problems = map.field("problems").map(Reply::elements).unwrap_or_default();
    let (problem, program) =
        (Vec::from_iter(problems.iter().filter_map(Reply::text)).join("; "), layout.program());
    let cure = match problem.contains("removed") {
        true => format!("`{program} join` with a new token brings it back, and `{program} reset` deletes it"),
        false => format!(
            "If it had a log, mount that disk and restart it. Otherwise it joins by itself when the others have a \
             leader. If no node has a log any more, see {MANUAL}restore-cluster.md"
        ),
    };
    format!("this machine's node is no member: {problem}\n{cure}")
}

fn of_gateway(layout: &Layout) -> Result<()> {
    let gateway = Gateway::read(layout)?.ok_or(
        "this machine has neither a node nor a gateway: run `redis-raft init`, `join` or `gateway` first",
    )?;
    // The gateway's own user outlives the rotations of its programs. A gateway of release 0.6.0 has none.
    let connection = match gateway::own_login(layout) {
        Ok(own) => Connection::plain(&gateway.address).and_then(|connection| connection.log_in(&own)),
        Err(_) => gateway.connect(),
    };
    connection.and_then(|mut connection| connection.call(&["RAFT.HEALTH"])).map_err(|failure| {
        format!(
            "the gateway {} {failure}\nIf all nodes have new names, run `{} gateway` with a new token.",
            gateway.address,
            layout.program()
        )
    })?;
    say(&format!(
        "The gateway {} serves. `redis-raft status` on a node shows the cluster.",
        gateway.address
    ))?;
    if gateway.connect().is_err_and(|failure| failure.is_wrong_login()) {
        say(&gateway::ended_url(layout))?;
    }
    Ok(())
}

/// The module's reply, with the paths of this machine.
fn report(layout: &Layout, table: &Reply) -> String {
    let text = Vec::from_iter(table.elements().iter().filter_map(Reply::text)).join("\n");
    text.replace(" docs/", &format!(" {MANUAL}"))
        .replace("    redis-raft ", &format!("    {} ", layout.program()))
}
