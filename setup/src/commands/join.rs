//! `redis-raft join`: a further node, or one in the place of a lost machine.

use super::admin::Admin;
use super::bring_up::{self, LocalData, Start};
use super::invitation::{self, Invitation};
use super::members;
use super::upkeep::{self, Upkeep};
use crate::address::{self, Address};
use crate::certificates;
use crate::cli::{JoinArguments, PAGE};
use crate::connection::{Connection, Failure};
use crate::files::node::{self, Node};
use crate::files::plan::Plan;
use crate::ledger::authority_id;
use crate::machine::layout::Layout;
use crate::machine::programs::Programs;
use crate::machine::service::Service;
use crate::sealing::KeyPair;
use crate::token::Token;
use crate::{Result, note};

pub fn run(layout: &Layout, arguments: &JoinArguments) -> Result<()> {
    let token = invitation::read(&arguments.token.words)?;
    let programs = Programs::find(layout, arguments.start.module.as_deref())?;
    let lock = upkeep::lock(layout)?;
    let present = Node::read(layout)?;
    let (is_set_up, is_dry_run) = (present.is_some(), arguments.start.dry_run);
    let (mut node, mut invitation) = match present {
        Some(node) => {
            let invitation = check_repeated(&node, &token, arguments)?;
            (node, invitation)
        }
        None => {
            let address = own_address(&token.seeds, arguments)?;
            let invitation = Invitation::open(&token, &others(&token.seeds, &address)?, is_dry_run)?;
            let mut cluster = invitation.cluster.clone();
            cluster.seeds = address::union(&cluster.seeds, std::slice::from_ref(&address));
            (Node { cluster, address, is_witness: arguments.witness }, Some(invitation))
        }
    };
    let start = Start::check(layout, &node, is_set_up, LocalData::RefuseInJoin)?;
    // A removed node that still runs knows only its former password.
    let mut running = is_set_up.then(|| node.connect().ok()).flatten();
    if running.as_mut().is_some_and(is_removed) {
        bring_up::check_role(layout, &node, arguments.witness)?;
    }

    let mut plan = Plan::new(layout);
    node::plan_directories(&mut plan, layout);
    let keys = KeyPair::generate()?;
    if let Some(invitation) = &mut invitation {
        check_cluster(&mut invitation.admin, &node, &programs)?;
        upkeep::plan_keys(&mut plan, layout, &keys);
    }
    match &invitation {
        Some(_) if !is_set_up => bring_up::plan_new_node(&mut plan, layout, &node, &programs.module)?,
        _ => plan_repeated(&mut plan, layout, &mut node, &token, invitation.as_ref())?,
    }
    if let Some(invitation) = &mut invitation {
        invitation.accept(&node, &keys)?;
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
    drop(lock);
    let (timeout, failed) = (arguments.start.timeout, |failure| node.failed(layout, &failure));
    if let Some(mut connection) = running.filter(|_| invitation.is_some()) {
        // A node that was restarted meanwhile has read its files.
        if connection.call(&["CONFIG", "SET", "raft.seeds", &address::joined(&node.cluster.seeds)]).is_ok() {
            node.apply_login(&mut connection).map_err(failed)?;
            upkeep::reload(layout, &mut connection).map_err(failed)?;
            if is_removed(&mut connection) {
                rejoin(&node, connection).map_err(failed)?;
                service.wait_until(timeout, || node.connect().map_err(failed))?;
            }
        }
    }
    let mut connection = bring_up::wait_for_server(layout, &node, &mut service, timeout)?;
    if is_removed(&mut connection) {
        bring_up::check_role(layout, &node, arguments.witness)?;
        rejoin(&node, connection).map_err(failed)?;
    }
    bring_up::wait_until_ready(&node, &mut service, timeout)?;
    let _lock = upkeep::lock(layout)?;
    invitation::settle(layout, &mut Upkeep::of_this_node(layout, false)?, token.id())?;
    note(&format!("\n`{} status` shows the cluster.", layout.program()));
    Ok(())
}

fn is_removed(connection: &mut Connection) -> bool {
    matches!(connection.call(&["RAFT.HEALTH"]), Err(Failure::Refused(reason)) if reason.contains("removed"))
}

fn others(seeds: &[Address], own: &Address) -> Result<Vec<Address>> {
    let others = Vec::from_iter(seeds.iter().filter(|seed| *seed != own).cloned());
    match others.is_empty() {
        true => Err("the token names no other node than this one: have a node print a new token".into()),
        false => Ok(others),
    }
}

/// With an invitation the node gets a new password, and the present authority.
fn plan_repeated(
    plan: &mut Plan,
    layout: &Layout,
    node: &mut Node,
    token: &Token,
    invitation: Option<&Invitation>,
) -> Result<()> {
    let cluster = invitation.map_or(&node.cluster, |it| &it.cluster).clone();
    let is_known = |seed: &Address| *seed != node.address && cluster.seeds.contains(seed);
    // The token's seeds matter only to a node that knows none of them. All others learn the members when they serve.
    let seeds = if token.seeds.iter().any(is_known) { &cluster.seeds } else { &token.seeds };
    let seeds = address::union(seeds, std::slice::from_ref(&node.address));
    if invitation.is_some() {
        let mut authority = cluster.authority;
        authority.trusted = certificates::union(&node.cluster.authority.trusted, &authority.trusted);
        upkeep::plan_authority(plan, layout, node, authority, true)?;
    }
    node.plan_update(plan, layout, seeds, &cluster.administrator.password)?;
    node::plan_include(plan, layout)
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

fn own_address(seeds: &[Address], arguments: &JoinArguments) -> Result<Address> {
    let cure = "To add this machine as a further node, give its name or address with --address";
    let mut address = bring_up::own_address(seeds, arguments.address.as_ref(), arguments.behind_nat, cure)?;
    // Under a second name, a machine that has lost its disk would not take the place of its former self.
    let own = address.resolve()?;
    let is_same = |seed: &&Address| seed.resolve().is_ok_and(|found| found.iter().any(|it| own.contains(it)));
    if let Some(seed) = seeds.iter().find(is_same).filter(|_| !seeds.contains(&address)) {
        note(&format!(
            "The cluster knows {} as {}, so the node takes that address.",
            address.short(),
            seed.short()
        ));
        address = seed.clone();
    }
    address.for_peers()?;
    bring_up::check_reachable_name(&address, seeds)?;
    Ok(address)
}

/// Checks the clock, the server's release, and that all members can be reached.
fn check_cluster(admin: &mut Admin, node: &Node, programs: &Programs) -> Result<()> {
    let (members, clock) = admin.ask(|it| Ok((members::list(it)?, members::clock_difference(it)?)))?;
    members::check_clock(&admin.address, clock)?;
    let others: Vec<_> = members.into_iter().filter(|member| member.address != node.address).collect();
    if !node.is_witness {
        bring_up::check_server(programs, &others)?;
    }
    members::check_ports(&others, &node.cluster.authority.trusted)
}

/// Fails unless the command asks for the node that this machine is. Uses the token only if the cluster refuses the
/// node's password or its authority, so the command can be repeated after the token has expired.
fn check_repeated(node: &Node, token: &Token, arguments: &JoinArguments) -> Result<Option<Invitation>> {
    let cluster = &node.cluster;
    let seeds = others(&address::union(&token.seeds, &cluster.seeds), &node.address).unwrap_or_default();
    // The links of a later authority lead to this node's.
    let answers = |seed: &Address| Connection::encrypted(seed, &cluster.authority.trusted).is_ok();
    let is_related = || {
        token.trusted.iter().any(|it| cluster.authority.trusted.contains(it))
            || token.seeds.iter().any(answers)
    };
    let difference = if token.name != cluster.name || !is_related() {
        format!("the token is of another cluster, {}", token.name)
    } else if arguments.address.as_ref().is_some_and(|address| *address != node.address) {
        "this command names another address".into()
    } else if arguments.witness && !node.is_witness {
        "it is no witness".into()
    } else {
        let view = Admin::at_seeds(&seeds, &cluster.authority.trusted, &cluster.administrator, true);
        let own = authority_id(&cluster.authority)?;
        let is_welcome = view.and_then(|mut it| it.view()).is_ok_and(|view| !view.ledger.is_former(&own));
        let is_member = |seed: &Address| {
            let connection =
                Connection::encrypted(seed, &token.trusted).and_then(|it| it.log_in(&token.login));
            connection.and_then(|mut it| members::list(&mut it)).is_ok()
        };
        // While no other member runs, nobody can tell whether the node is welcome.
        let is_out = || node.connect().is_ok_and(|mut it| is_removed(&mut it)) || seeds.iter().any(is_member);
        let opened =
            (!is_welcome && is_out()).then(|| Invitation::open(token, &seeds, arguments.start.dry_run));
        return opened.transpose();
    };
    Err(format!(
        "this machine is the node {} of the cluster {}, and {difference}. See \"Start again\" in {PAGE}",
        node.address.short(),
        node.cluster.name
    ))
}
