//! `redis-raft monitor`: points Debian's redis_exporter at this machine's node.
//!
//! Each node has a user of its own for that. So all nodes can run the command at once, and no other password matters.

use std::path::{Path, PathBuf};

use nix::unistd::Group;
use serde_json::{Value, json};

use super::password;
use super::upkeep::{self, Upkeep};
use crate::address::Address;
use crate::certificates::fingerprint;
use crate::connection::{Connection, Login};
use crate::files::node::{self, Node};
use crate::files::plan::{Access, Plan};
use crate::machine::layout::{Layout, for_shell};
use crate::machine::service::systemctl;
use crate::{Result, ledger, note, say};

const EXPORTER: &str = "prometheus-redis-exporter";
/// The group of the exporter in Debian's package.
const GROUP: &str = "prometheus";
const DROP_IN: &str = "/etc/systemd/system/prometheus-redis-exporter.service.d/redis-raft.conf";
pub const USER_START: &str = "raft-exporter-";
/// The exporter shows any key that a request names and that it may read, so it may read none.
const RIGHTS: [&str; 7] = [
    "+ping",
    "+info",
    "+client|setname",
    "+cluster|info",
    "+latency|latest",
    "+latency|histogram",
    "+slowlog|len",
];

/// `node` is the id of a node's record.
pub fn user_of(node: &str) -> String {
    format!("{USER_START}{node}")
}

/// The file that points the exporter's unit at the node.
pub fn drop_in(layout: &Layout) -> Option<PathBuf> {
    layout.has_systemd().then(|| DROP_IN.into())
}

/// Stops and disables the exporter's unit, if `redis-raft monitor` has set it up.
pub fn stop(layout: &Layout) -> Result<()> {
    let is_ours = drop_in(layout).is_some_and(|path| path.exists()) && which::which(EXPORTER).is_ok();
    is_ours.then(|| systemctl(&["disable", "--now", EXPORTER])).transpose().map(drop)
}

fn passwords_file(layout: &Layout) -> PathBuf {
    layout.keys.join("exporter.json")
}

pub fn run(layout: &Layout, is_dry_run: bool) -> Result<()> {
    Node::require(layout)?;
    let not_installed = || format!("the exporter is not installed: run `apt install {EXPORTER}`");
    let program = which::which(EXPORTER).map_err(|_| not_installed())?;
    let access = match layout.user {
        Some(_) => {
            let group = Group::from_name(GROUP).ok().flatten().ok_or_else(not_installed)?;
            Access::Group(GROUP, group.gid.as_raw())
        }
        None => Access::Administrator,
    };
    let _lock = upkeep::lock(layout)?;
    let Upkeep { node, mut admin, keys, .. } = Upkeep::of_this_node(layout, is_dry_run)?;
    let (user, address) = (user_of(&fingerprint(&keys.public)), node.address.on_this_machine());
    let url = format!("rediss://{address}");
    let saved = std::fs::read(passwords_file(layout)).ok().and_then(|bytes| {
        Some(serde_json::from_slice::<Value>(&bytes).ok()?.get(&url)?.as_str()?.to_owned())
    });
    let log_in = |password: &str| {
        let login = Login { user: user.clone(), password: password.into() };
        Connection::encrypted(&address, &node.cluster.authority.trusted)?.log_in(&login)
    };
    // A password that was revoked does not come back.
    let password = saved.filter(|password| log_in(password).is_ok()).map_or_else(password::generate, Ok)?;

    // The file ties the password to the node's address, as a request may name any other. Newer exporters look the
    // address up with the user's name in it.
    let passwords = json!({&url: password, format!("rediss://{user}@{address}"): password});
    let mut plan = Plan::new(layout);
    plan.file(&passwords_file(layout), access, format!("{passwords}\n"), "(the exporter's password)");
    let line = format!(
        "{} --redis.addr {} --redis.user {user} --redis.password-file {} --tls-ca-cert-file {} --include-system-metrics",
        for_shell(&program),
        for_shell(Path::new(&url)),
        for_shell(&passwords_file(layout)),
        for_shell(&node::authorities_file(layout)),
    );
    if let Some(drop_in) = drop_in(layout) {
        let text = format!(
            "# `redis-raft monitor` has written this file. Further options belong in ARGS of /etc/default/{EXPORTER}.\n\
             [Service]\nExecStart=\nExecStart={line} $ARGS\n"
        );
        plan.file(&drop_in, Access::Everybody, text.clone(), &text);
    }
    let rule = ledger::password_rule(&password);
    admin.set(&user, &[&["reset", "resetchannels", "on", &rule], &RIGHTS[..]].concat())?;
    if is_dry_run {
        let restart = format!("systemctl enable {EXPORTER} && systemctl restart {EXPORTER}");
        return plan.show(layout.has_systemd().then_some(&restart));
    }
    let tried = log_in(&password).and_then(|mut exporter| exporter.info(&["raft"]));
    tried.map_err(|failure| format!("as {user}, the node {address} {failure}"))?;
    plan.carry_out()?;
    if layout.has_systemd() {
        for words in [&["daemon-reload"][..], &["enable", EXPORTER], &["restart", EXPORTER]] {
            systemctl(words)?;
        }
        note(&format!("The unit {EXPORTER} serves this node's metrics on port 9121."));
    } else {
        note("Have your supervisor run this line. It serves this node's metrics on port 9121.\n");
        say(&line)?;
    }
    let target = |member: Address| Address { port: 9121, ..member }.to_string();
    note(&format!(
        "\nRun this command on each node. Then give Prometheus the files in /usr/share/redis-raft/monitoring, with\n    \
         targets: {}",
        json!(admin.view()?.members.into_iter().map(target).collect::<Vec<_>>())
    ));
    Ok(())
}
