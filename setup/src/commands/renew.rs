//! `redis-raft renew`: keeps this machine's certificates, trust and seeds up to date.

use super::admin::Admin;
use super::gateway;
use super::upkeep::{self, Upkeep};
use crate::cli::RenewArguments;
use crate::connection::{Connection, Failure};
use crate::files::gateway::Configured;
use crate::files::node::Node;
use crate::files::plan::{DRY_RUN, Plan};
use crate::machine::layout::Layout;
use crate::machine::timer;
use crate::{Result, note};

pub fn run(layout: &Layout, arguments: &RenewArguments) -> Result<()> {
    let _lock = upkeep::lock(layout)?;
    let gateway = Configured::read(layout).map(|it| it.filter(|_| !arguments.authority));
    // A fault of the node must not keep a gateway on the same machine from following, nor the reverse.
    let of_node = match layout.node_config.exists() || matches!(gateway, Ok(None)) {
        true => renew_node(layout, arguments),
        false => Ok(()),
    };
    let of_gateway = gateway.and_then(|it| it.map_or(Ok(()), |it| gateway::renew(layout, it, arguments)));
    of_node.and(of_gateway)?;
    if arguments.dry_run {
        note(DRY_RUN);
    } else if !arguments.due {
        timer::enable(layout)?;
    }
    Ok(())
}

fn renew_node(layout: &Layout, arguments: &RenewArguments) -> Result<()> {
    let node = Node::require(layout)?;
    let connection = Connection::for_renewal(&node.address, &node.cluster.authority.trusted);
    let mut admin = match connection.and_then(|connection| connection.log_in(&node.cluster.administrator)) {
        Err(Failure::Unreachable(_)) if !arguments.authority => {
            return renew_alone(layout, node, None, "the node is down", arguments);
        }
        result => {
            Admin::over(result.map_err(|failure| node.failed(layout, &failure))?, &node, arguments.dry_run)
        }
    };
    // A node whose certificate has expired may be without a leader for that very reason.
    let view = match admin.view().and_then(|view| match view.leader {
        Some(_) => Ok(view),
        None => Err(format!("the node {} hears no leader", node.address)),
    }) {
        Err(reason) if !arguments.authority => {
            return renew_alone(layout, node, Some(admin), &reason, arguments);
        }
        view => view?,
    };
    let mut upkeep = Upkeep::begin(layout, node, admin)?;
    // So the command makes one change, even if it is sent to all nodes.
    if arguments.authority && !upkeep::is_changing_authority(&view) {
        upkeep.change_authority()?;
    }
    let view = upkeep.finish(!arguments.due)?;
    if !arguments.due && !arguments.dry_run {
        let node = &upkeep.node;
        node.connect().map_err(|failure| node.failed(layout, &failure))?;
        let of = if arguments.authority { ", of a new authority" } else { "" };
        note(&format!("The node {} has a new certificate{of}.", node.address));
        upkeep::note_remarks(&view, &node.cluster.name);
    }
    Ok(())
}

/// Renews the certificate without the cluster. `reason` says why.
fn renew_alone(
    layout: &Layout,
    mut node: Node,
    admin: Option<Admin>,
    reason: &str,
    arguments: &RenewArguments,
) -> Result<()> {
    let (authority, mut plan) = (node.cluster.authority.clone(), Plan::new(layout));
    if !upkeep::plan_authority(&mut plan, layout, &mut node, authority, !arguments.due)? {
        return Ok(());
    }
    plan.show_or_carry_out(arguments.dry_run)?;
    if !arguments.dry_run {
        admin.map(|mut admin| admin.ask(|connection| upkeep::reload(layout, connection))).transpose()?;
        note(&format!("The node {} has a new certificate. All else must wait: {reason}.", node.address));
    }
    Ok(())
}
