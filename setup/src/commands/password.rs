//! `redis-raft password`: a new password for this node. No other machine has it, so no other is touched.

use redisraft_text::random_hex;

use super::admin::{Admin, View};
use super::upkeep::{self, OWN_PASSWORD, Upkeep};
use crate::files::node::Node;
use crate::files::plan::Plan;
use crate::machine::layout::Layout;
use crate::{Result, address, ledger, note};

/// As for `redis-cli`.
const VARIABLE: &str = "REDISCLI_AUTH";

pub fn generate() -> Result<String> {
    random_hex(16)
}

pub fn run(layout: &Layout, is_dry_run: bool) -> Result<()> {
    let _lock = upkeep::lock(layout)?;
    let mut node = Node::require(layout)?;
    let connection = match (node.connect(), std::env::var(VARIABLE)) {
        (Err(failure), Ok(given)) if failure.is_wrong_login() => {
            node.cluster.administrator.password = given;
            node.connect()
                .map_err(|failure| format!("with {VARIABLE}, the node {} {failure}", node.address))?
        }
        (result, _) => result.map_err(|failure| node.failed(layout, &failure))?,
    };
    let admin = Admin::over(connection, &node, is_dry_run);
    replace(layout, &mut Upkeep::begin(layout, node, admin)?)
}

/// The caller holds the lock.
pub fn replace(layout: &Layout, upkeep: &mut Upkeep) -> Result<()> {
    let (password, user) = (generate()?, upkeep.node.cluster.administrator.user.clone());
    let (rule, mut plan) = (ledger::password_rule(&password), Plan::new(layout));
    // The record comes first, because the same command on another node ends each password that no record has.
    upkeep.admin.set(&upkeep::record_name(&upkeep.keys), &[&rule])?;
    upkeep.admin.set(&user, &[&rule])?;
    upkeep.node.plan_login(&mut plan, layout, &password)?;
    if upkeep.admin.is_dry_run {
        return plan.show(None);
    }
    plan.carry_out()?;
    upkeep.admin = Admin::of_node(layout, &upkeep.node, false)?;
    upkeep.admin.ask(|connection| upkeep.node.apply_login(connection))?;
    upkeep.admin.set(&upkeep::record_name(&upkeep.keys), &["resetpass", &rule, OWN_PASSWORD])?;

    let view = upkeep.admin.view()?;
    if view.is_complete(&upkeep.node.cluster.name) {
        end_stray(&mut upkeep.admin, &view, &user)?;
    }
    let (view, name) = (upkeep.finish(false)?, &upkeep.node.cluster.name);
    note(&format!("The node {} has a new password.", upkeep.node.address));
    let sharing = sharing(&view, name);
    if !sharing.is_empty() {
        note(&format!(
            "The former one is valid until this command has run on {}.",
            address::listed(&sharing)
        ));
    } else if !view.is_complete(name) {
        note("The former one is valid until this command has run on the nodes of all groups.");
    }
    Ok(())
}

/// Lists the members that have no password of their own yet. Release 0.6.0 gave all nodes the same password.
pub fn sharing(view: &View, cluster: &str) -> Vec<address::Address> {
    let enrolled =
        view.current_nodes(cluster).filter(|it| !it.has(OWN_PASSWORD)).filter_map(|it| it.address());
    enrolled.chain(view.ledger.unenrolled(cluster, &view.members)).collect()
}

/// Ends the passwords of the administrator `user` that belong to no node.
pub fn end_stray(admin: &mut Admin, view: &View, user: &str) -> Result<()> {
    let all = view.ledger.user(user).into_iter().flat_map(|it| it.passwords());
    let stray = Vec::from_iter(all.filter(|rule| view.ledger.nodes().all(|node| !node.has(rule))));
    admin.end_passwords(user, &stray)
}
