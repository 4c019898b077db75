//! `redis-raft join`: a further node, or one in the place of a lost machine.

use super::bring_up::{self, LocalData, Start};
use super::members;
use crate::address::{self, Address};
use crate::cli::{JoinArguments, PAGE};
use crate::connection::{Connection, Failure};
use crate::files::node::{self, Node};
use crate::files::plan::Plan;
use crate::machine::layout::Layout;
use crate::machine::programs::Programs;
use crate::machine::service::Service;
use crate::token::NodeToken;
use crate::{Result, note};

pub fn run(layout: &Layout, arguments: &JoinArguments) -> Result<()> {
    let token = NodeToken::read(&arguments.token.words)?;
    let programs = Programs::find(layout, arguments.start.module.as_deref())?;
    let present = Node::read(layout)?;
    let is_set_up = present.is_some();
    let mut node = match present {
        Some(node) => check_repeated(&node, &token, arguments).map(|()| node)?,
        None => new_node(token.clone(), arguments)?,
    };
    let start = Start::check(layout, &node, is_set_up, LocalData::RefuseInJoin)?;

    let mut plan = Plan::new(layout);
    node::plan_directories(&mut plan, layout);
    if is_set_up {
        let seeds = address::union(&node.cluster.seeds, &token.seeds);
        let password = valid_password(&node, &token, &seeds);
        node.plan_update(&mut plan, layout, seeds, &password)?;
        node::plan_include(&mut plan, layout)?;
    } else {
        check_cluster(&mut node, &programs)?;
        bring_up::plan_new_node(&mut plan, layout, &node, &programs.module)?;
    }
    // An `init` that was interrupted here must not found a cluster with the token's keys.
    let founder_file = node::founder_file(layout);
    if !is_set_up && !arguments.start.dry_run && founder_file.exists() {
        std::fs::remove_file(&founder_file)
            .map_err(|error| format!("{}: {error}", founder_file.display()))?;
    }
    let mut service = Service::node(layout, &programs.server);
    if !start.carry_out(layout, &plan, &mut service, &arguments.start)? {
        return Ok(());
    }
    let timeout = arguments.start.timeout;
    let mut connection = bring_up::wait_for_server(layout, &node, &mut service, timeout)?;
    if matches!(connection.call(&["RAFT.HEALTH"]), Err(Failure::Refused(reason)) if reason.contains("removed"))
    {
        bring_up::check_role(layout, &node, arguments.witness)?;
        rejoin(&node, connection).map_err(|failure| node.failed(layout, &failure))?;
    }
    bring_up::wait_until_ready(&node, &mut service, timeout)?;
    note(&format!("\n`{} status` shows the cluster.", layout.program()));
    Ok(())
}

/// The token's password if the cluster takes it, and otherwise the node's.
fn valid_password(node: &Node, token: &NodeToken, seeds: &[Address]) -> String {
    let (own, trusted) = (&node.cluster.administrator, &node.cluster.authority.trusted);
    let is_new = token.administrator != *own && token.administrator.user == own.user;
    match is_new && members::ask_seeds(seeds, trusted, &token.administrator, |_, _| Ok(())).is_ok() {
        true => token.administrator.password.clone(),
        false => own.password.clone(),
    }
}

/// A removed node does not use its seeds by itself.
fn rejoin(node: &Node, connection: Connection) -> std::result::Result<(), Failure> {
    note("The node was removed from the cluster, and joins it again.");
    let others: Vec<_> =
        node.cluster.seeds.iter().filter(|seed| **seed != node.address).map(Address::to_string).collect();
    let words: Vec<_> =
        ["RAFT.CLUSTER", "JOIN"].into_iter().chain(others.iter().map(String::as_str)).collect();
    connection.call_without_timeout(&words).map(drop)
}

fn new_node(mut cluster: NodeToken, arguments: &JoinArguments) -> Result<Node> {
    let cure = "To add this machine as a further node, give its name or address with --address";
    let mut address =
        bring_up::own_address(&cluster.seeds, arguments.address.as_ref(), arguments.behind_nat, cure)?;
    // Under a second name, a machine that has lost its disk would not take the place of its former self.
    let own = address.resolve()?;
    let is_same = |seed: &&Address| seed.resolve().is_ok_and(|found| found.iter().any(|it| own.contains(it)));
    if let Some(seed) = cluster.seeds.iter().find(is_same).filter(|_| !cluster.seeds.contains(&address)) {
        note(&format!(
            "The cluster knows {} as {}, so the node takes that address.",
            address.short(),
            seed.short()
        ));
        address = seed.clone();
    }
    address.for_peers()?;
    bring_up::check_reachable_name(&address, &cluster.seeds)?;
    cluster.seeds = address::union(&cluster.seeds, std::slice::from_ref(&address));
    Ok(Node { cluster, address, is_witness: arguments.witness })
}

/// Checks that a member takes the token, that all members can be reached, and the clock. Adds the members to the seeds.
fn check_cluster(node: &mut Node, programs: &Programs) -> Result<()> {
    let cluster = &mut node.cluster;
    let others: Vec<_> = cluster.seeds.iter().filter(|seed| **seed != node.address).cloned().collect();
    if others.is_empty() {
        return Err("the token names no other node than this one: have a node print a new token".into());
    }
    let (asked, members, clock) = members::ask_seeds(
        &others,
        &cluster.authority.trusted,
        &cluster.administrator,
        |seed, mut connection| {
            Ok((seed.clone(), members::list(&mut connection)?, members::clock_difference(&mut connection)?))
        },
    )?;
    members::check_clock(&asked, clock)?;
    let others: Vec<_> = members.into_iter().filter(|member| member.address != node.address).collect();
    if !node.is_witness {
        bring_up::check_server(programs, &others)?;
    }
    members::check_ports(&others, &cluster.authority.trusted)?;
    let addresses: Vec<_> = others.into_iter().map(|member| member.address).collect();
    cluster.seeds = address::union(&cluster.seeds, &addresses);
    Ok(())
}

/// Fails unless the command asks for the node that this machine is.
fn check_repeated(node: &Node, token: &NodeToken, arguments: &JoinArguments) -> Result<()> {
    let has_common_authority =
        token.authority.trusted.iter().any(|it| node.cluster.authority.trusted.contains(it));
    let difference = if token.name != node.cluster.name || !has_common_authority {
        format!("the token is of another cluster, {}", token.name)
    } else if arguments.address.as_ref().is_some_and(|address| *address != node.address) {
        "this command names another address".into()
    } else if arguments.witness && !node.is_witness {
        "it is no witness".into()
    } else {
        return Ok(());
    };
    Err(format!(
        "this machine is the node {} of the cluster {}, and {difference}. See \"Start again\" in {PAGE}",
        node.address.short(),
        node.cluster.name
    ))
}
