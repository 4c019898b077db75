//! `redis-raft remove`: takes a node out of the cluster, and makes all that its machine knows worthless.
//!
//! The module ends the secret of the peers by itself. The node's password, its tokens and the authority end here.

use std::time::{Duration, Instant};

use super::admin::{Admin, View};
use super::upkeep::{self, OWN_PASSWORD, Upkeep};
use super::{backup, monitor, password};
use crate::address::{self, Address};
use crate::cli::TOKENS_PAGE;
use crate::connection::Failure;
use crate::files::node::Node;
use crate::ledger::{self, AWAITED, NODE, TOKEN, User, field};
use crate::machine::layout::Layout;
use crate::{Result, note};

/// How long a refusal may last that comes from the same command on another node, or from a hand-over.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(250);

pub fn run(layout: &Layout, host: &Address, is_dry_run: bool) -> Result<()> {
    let _lock = upkeep::lock(layout)?;
    let node = Node::require(layout)?;
    if choose(host, std::slice::from_ref(&node.address)).is_some() {
        return wait_for_own_removal(&node);
    }
    let mut admin = Admin::of_node(layout, &node, is_dry_run)?;
    let (view, name) = (admin.view()?, node.cluster.name.clone());
    // The record of another cluster is left from a group that was begun beside this one, and given up.
    let is_ours = |record: &User| record.is_of(&name) || view.nodes_of_groups.is_none();
    let records = || view.ledger.records(NODE).chain(view.ledger.records(AWAITED)).filter(is_ours);
    let known = address::union(&view.members, &Vec::from_iter(records().filter_map(User::address)));
    let target = choose(host, &known).ok_or_else(|| {
        format!(
            "{} is no node of this cluster, whose members are {}",
            host.short(),
            address::listed(&view.members)
        )
    })?;
    let is_member = view.members.contains(&target);
    let own = || records().filter(|record| record.address().as_ref() == Some(&target));
    let mut logins =
        Vec::from_iter(own().filter(|it| it.passwords().next().is_some()).map(|it| it.name.to_owned()));
    let mut sharing = password::sharing(&view, &name);
    sharing.retain(|other| *other != target);
    if !sharing.is_empty() && (is_member || !logins.is_empty()) {
        return Err(format!(
            "{} may know the password of {}. First run `redis-raft update` there",
            target.short(),
            address::listed(&sharing)
        ));
    }
    if is_member {
        remove_member(&node, &mut admin, &target, true)?;
    }

    let mut upkeep = Upkeep::begin(layout, node, admin)?;
    if is_member && logins.is_empty() {
        // A node of release 0.6.0 gets a record, with which an interrupted removal can go on.
        let mut rules = upkeep::place(&name, &target).to_vec();
        rules.push(ledger::password_rule(&password::generate()?));
        logins.push(ledger::name(NODE, &target.to_string()));
        upkeep.admin.set(&logins[0], &rules)?;
    }
    if is_member {
        remove_member(&upkeep.node, &mut upkeep.admin, &target, false)?;
    }
    for awaited in own().filter(|it| it.name.starts_with(&ledger::name(AWAITED, ""))) {
        upkeep.admin.set(&ledger::name(NODE, &target.to_string()), &upkeep::place(&name, &target))?;
        upkeep.admin.delete(awaited.name)?;
    }
    shut_out(&mut upkeep, &logins, None)?;
    let view = upkeep.finish(false)?;
    upkeep.admin.conclude(|| {
        note(&format!(
            "{0} is removed, and has no login. `redis-raft reset` on {0} deletes its files.",
            target.short()
        ));
        note(&format!(
            "The members are {}. To add another, run `redis-raft token` here, and `redis-raft join TOKEN --address HOST` \
             on the new machine.",
            address::listed(&view.members)
        ));
        upkeep::note_remarks(&view, &name);
        note_derived_passwords(&view);
        backup::note_removal(layout);
        Ok(())
    })
}

/// The one of `known` that `host` means. It may have another name.
fn choose(host: &Address, known: &[Address]) -> Option<Address> {
    let found = host.resolve().unwrap_or_default();
    let is_same = |it: &&Address| it.resolve().is_ok_and(|own| own.iter().any(|at| found.contains(at)));
    known.iter().find(|it| *it == host).or_else(|| known.iter().find(is_same)).cloned()
}

/// A node cannot remove itself, because it would learn the key of the new authority.
fn wait_for_own_removal(node: &Node) -> Result<()> {
    let (started, host) = (Instant::now(), node.address.short());
    note(&format!(
        "This machine is {host}, so another node must run this command. Waiting {} s, in case all nodes were sent it.",
        2 * PATIENCE.as_secs()
    ));
    while started.elapsed() < PATIENCE * 2 {
        let health = node.connect().and_then(|mut connection| connection.call(&["RAFT.HEALTH"]));
        if matches!(health, Err(Failure::Refused(reason)) if reason.contains("removed")) {
            note(&format!("{host} is removed."));
            return Ok(());
        }
        std::thread::sleep(PAUSE);
    }
    Err(format!("{host} is not removed: run `redis-raft remove {host}` on another node"))
}

/// With `is_trial`, only fails if the cluster would refuse.
fn remove_member(node: &Node, admin: &mut Admin, target: &Address, is_trial: bool) -> Result<()> {
    let (text, started) = (target.to_string(), Instant::now());
    let words =
        Vec::from_iter(["RAFT.NODE", "REMOVE", &text].into_iter().chain(is_trial.then_some("DRYRUN")));
    if admin.is_dry_run && !is_trial {
        return admin.change(&words);
    }
    loop {
        let view = admin.view()?;
        if !view.members.contains(target) {
            return Ok(());
        }
        let send = |leader: &Address| node.connect_to(leader)?.call(&words);
        let reason = match view.leader.map(|leader| (send(&leader), leader)) {
            Some((Ok(_), _)) if is_trial => return Ok(()),
            Some((Ok(_), _)) => format!("the node {} has not learned of the removal", node.address),
            Some((Err(failure), leader)) => format!("the leader {leader} {failure}"),
            None => format!("the node {} hears no leader: `redis-raft status` says what to do", node.address),
        };
        if started.elapsed() > PATIENCE {
            return Err(reason);
        }
        std::thread::sleep(PAUSE);
    }
}

/// Ends the logins of the nodes with these records, and their tokens but the `spared` one. Changes the authority.
pub fn shut_out(upkeep: &mut Upkeep, records: &[String], spared: Option<&str>) -> Result<()> {
    let (view, admin) = (upkeep.admin.view()?, &mut upkeep.admin);
    let (cluster, ledger) = (&upkeep.node.cluster, &view.ledger);
    // A record keeps its password until all is done.
    let nodes = records.iter().filter_map(|name| ledger.user(name));
    let nodes = Vec::from_iter(nodes.filter(|it| it.passwords().next().is_some()));
    if nodes.is_empty() {
        return Ok(());
    }
    for node in &nodes {
        let is_known =
            |token: &User| node.value("token") == Some(token.id()) || token.value("maker") == Some(node.id());
        for token in ledger.records(TOKEN).filter(|it| is_known(it) && Some(it.id()) != spared) {
            admin.delete(token.name)?;
        }
        ledger.user(&monitor::user_of(node.id())).map(|exporter| admin.delete(exporter.name)).transpose()?;
        // Without its public key, nobody seals anything for it.
        let kept = ["cluster", "address", "own"].map(|name| node.value(name).map(|value| field(name, value)));
        admin.set(
            node.name,
            &Vec::from_iter(["resetkeys".into()].into_iter().chain(kept.into_iter().flatten())),
        )?;
    }
    let (view, user) = (admin.view()?, &cluster.administrator.user);
    let passwords = nodes.iter().flat_map(|node| node.passwords());
    admin.end_passwords(
        user,
        &Vec::from_iter(passwords.filter(|it| view.ledger.nodes().all(|node| !node.has(it)))),
    )?;
    if nodes.iter().any(|node| !node.has(OWN_PASSWORD)) && view.is_complete(&cluster.name) {
        password::end_stray(admin, &view, user)?;
    }
    admin.disconnect(user)?;
    upkeep.change_authority()?;
    nodes.iter().try_for_each(|node| upkeep.admin.set(node.name, &["resetpass"]))
}

/// Warns of the passwords that release 0.6.0 derived from the authority's key, which the removed machine has.
fn note_derived_passwords(view: &View) {
    for user in view.ledger.users() {
        let Some((program, salt)) = user.name.rsplit_once("-gateway-") else { continue };
        if redisraft_text::from_hex::<4>(salt.as_bytes()).is_some() {
            note(&format!(
                "\nThe passwords that release 0.6.0 has given {program} and {} can be computed from that machine's \
                 disk. Replace them: see \"Tokens of release 0.6.0\" in {TOKENS_PAGE}",
                user.name
            ));
        }
    }
}
