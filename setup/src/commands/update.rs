//! `redis-raft update`: derives again what `init` or `join` has derived from the release and from the node's address.

use super::bring_up::{self, LocalData, Start};
use super::upkeep::{self, Upkeep};
use super::{gateway, invitation, password};
use crate::Result;
use crate::cli::UpdateArguments;
use crate::files::gateway::Configured;
use crate::files::node::{self, Node};
use crate::files::plan::Plan;
use crate::machine::layout::Layout;
use crate::machine::ports;
use crate::machine::programs::Programs;
use crate::machine::service::Service;

pub fn run(layout: &Layout, arguments: &UpdateArguments) -> Result<()> {
    let gateway = Configured::read(layout)?;
    if layout.node_config.exists() || gateway.is_none() || arguments.address.is_some() {
        update_node(layout, arguments)?;
    }
    gateway.map_or(Ok(()), |gateway| gateway::update(layout, gateway, &arguments.start))
}

fn update_node(layout: &Layout, arguments: &UpdateArguments) -> Result<()> {
    let mut node = Node::require(layout)?;
    if node::founder_file(layout).exists() {
        return Err("the cluster is not founded yet: repeat `redis-raft init`".into());
    }
    let programs = Programs::find(layout, arguments.start.module.as_deref())?;
    let start = Start::check(layout, &node, true, LocalData::RefuseInJoin)?;
    let mut plan = Plan::new(layout);
    node::plan_directories(&mut plan, layout);
    match &arguments.address {
        Some(given) => {
            bring_up::own_address(&node.cluster.seeds, Some(given), arguments.behind_nat, "")?;
            bring_up::check_reachable_name(given, &node.cluster.seeds)?;
            if *given != node.address {
                if node.cluster.seeds.contains(given) && node.connect_to(given).is_ok() {
                    return Err(format!("another node runs at {}", given.short()));
                }
                node.plan_move(&mut plan, layout, given)?;
            }
        }
        None => check_address(layout, &node)?,
    }
    let (seeds, password) = (node.cluster.seeds.clone(), node.cluster.administrator.password.clone());
    node.plan_update(&mut plan, layout, seeds, &password)?;
    node::plan_include(&mut plan, layout)?;
    let mut service = Service::node(layout, &programs.server);
    if start.carry_out(layout, &plan, &mut service, &arguments.start)? {
        bring_up::wait_for_server(layout, &node, &mut service, arguments.start.timeout)?;
        bring_up::wait_until_ready(&node, &mut service, arguments.start.timeout)?;
        let _lock = upkeep::lock(layout)?;
        let mut upkeep = Upkeep::of_this_node(layout, false)?;
        if password::sharing(&upkeep.admin.view()?, &node.cluster.name).contains(&node.address) {
            password::replace(layout, &mut upkeep)?;
        }
        invitation::settle(layout, &mut upkeep, None)?;
    }
    Ok(())
}

/// Fails if the node has lost its address. A node behind NAT never had it, and listens on all addresses.
fn check_address(layout: &Layout, node: &Node) -> Result<()> {
    node.address.resolve()?;
    let is_behind_nat =
        ports::bound_ips(&node::settings(layout)?.words("bind")).iter().any(|ip| ip.is_unspecified());
    match node.address.own_ips().is_empty() && !is_behind_nat {
        true => Err(format!(
            "{} is not this machine any more: give its name or address with --address",
            node.address.short()
        )),
        false => Ok(()),
    }
}
