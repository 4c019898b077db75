//! `redis-raft reset`: deletes the machine's node and gateway. It reads no key and asks no server, so it works on a
//! machine in any state.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::bring_up::Start;
use super::{monitor, restore};
use crate::files::config::edited;
use crate::files::node;
use crate::files::plan::{Access, Plan};
use crate::machine::layout::Layout;
use crate::machine::service::{Service, systemctl};
use crate::machine::{plain_server, processes, programs};
use crate::{Result, note, say};

pub fn run(layout: &Layout, is_confirmed: bool) -> Result<()> {
    let server = programs::find_server(layout)?;
    let has_node = layout.node_config.exists() || plain_server::node_has_log(layout)?;
    let data = if has_node { data_files(layout)? } else { Vec::new() };
    let (own, gateway) = (node_files(layout), gateway_files(layout));
    let listed: String =
        data.iter().chain(&own).chain(&gateway).map(|it| format!("\n    {}", it.display())).collect();
    if listed.is_empty() {
        return say("This machine has neither a node nor a gateway.");
    }
    if !is_confirmed {
        let node = "the node WITH ITS DATA AND ITS BACKUPS";
        return Err(format!(
            "nothing has changed. `{} reset --yes` stops and deletes {}:{listed}",
            layout.program(),
            match (has_node, gateway.is_empty()) {
                (true, true) => node.into(),
                (true, false) => format!("the gateway, and {node}"),
                (false, _) => "what these files belong to".to_string(),
            }
        ));
    }
    if layout.has_systemd() {
        // The command fails if there is no such unit.
        let timers = systemctl(&["list-unit-files", "--no-legend", "redis-raft-*.timer"]).unwrap_or_default();
        for timer in timers.lines().filter_map(|line| line.split(' ').next()) {
            systemctl(&["disable", "--now", timer])?;
        }
    }
    if !gateway.is_empty() {
        match layout.has_systemd() {
            true => drop(systemctl(&["disable", "--now", &format!("{}-server@gateway", layout.product)])?),
            false => processes::end(&processes::servers_in(layout, &layout.keys))?,
        }
        gateway.iter().try_for_each(|path| delete(path))?;
    }
    if has_node {
        let service = Service::node(layout, &server);
        service.stop_node_now()?;
        if layout.has_systemd() {
            // A plain server on the node's port would take the writes of its programs.
            service.systemctl("disable")?;
        }
        // The server may have written a dump at its end.
        data_files(layout)?.iter().try_for_each(|path| delete(path))?;
    }
    delete_node_files(layout)?;
    note(&format!("Deleted:{listed}"));
    Ok(())
}

/// Undoes an `init` that has founded no cluster. The data of the machine's plain server stays.
pub fn take_back(layout: &Layout, service: &mut Service, start: &Start) -> Result<()> {
    service.stop_node_now()?;
    delete_node_files(layout)?;
    match start {
        Start::Fresh(plain) if plain.place().is_some() => service.start(),
        _ => Ok(()),
    }
}

/// The entries of `directory` whose names `is_wanted` takes.
fn entries(directory: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<_> = all
        .filter(|entry| is_wanted(&entry.file_name().to_string_lossy()))
        .map(|entry| entry.path())
        .collect();
    paths.sort();
    paths
}

/// Other servers may share the directories, so only the node's own names are taken.
fn data_files(layout: &Layout) -> Result<Vec<PathBuf>> {
    let (directory, log) = (plain_server::data_directory(layout)?, plain_server::log_directory(layout)?);
    if directory.starts_with(&log) {
        return Err(format!("the log shares {} with other files: delete it by hand first", log.display()));
    }
    let port = node::settings(layout)?.value("tls-port").unwrap_or_default();
    let mut paths = vec![
        plain_server::dump_file(layout)?,
        directory.join(format!("raft-{port}.member")),
        directory.join(format!("raft-undo-{port}")),
    ];
    // A mounted disk or a link stays, and is emptied.
    paths.extend(entries(&log, |name| name != "lost+found" && !is_removable(&log)));
    paths.extend(is_removable(&log).then(|| log.clone()));
    if let (Some(parent), Some(name)) = (log.parent(), log.file_name()) {
        paths.extend(entries(parent, |other| other.starts_with(&format!("{}.", name.display()))));
    }
    paths.extend(entries(&layout.backups, |name| name != "lost+found"));
    paths.retain(|path| path.exists());
    Ok(paths)
}

fn is_removable(directory: &Path) -> bool {
    let is_mounted =
        |parent| !redisraft_storage::log::directory::is_same_mount(directory, parent).unwrap_or(true);
    !directory.is_symlink() && !directory.parent().is_some_and(is_mounted)
}

/// `raft.conf` comes last, so that an interrupted command finds the node again.
fn node_files(layout: &Layout) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(layout.directory.is_none().then(|| layout.drop_in()));
    paths.extend([layout.own_config()].into_iter().filter(|own| *own != layout.plain_config));
    paths.extend(entries(&layout.keys, |name| !name.starts_with("gateway")));
    paths.extend(monitor::drop_in(layout));
    paths.extend([restore::downloads(layout), layout.node_config.clone()]);
    paths.retain(|path| path.exists());
    paths
}

fn gateway_files(layout: &Layout) -> Vec<PathBuf> {
    let mut paths = entries(&layout.keys, |name| name.starts_with("gateway"));
    paths.extend(layout.directory.is_none().then(|| layout.gateway_drop_in()));
    paths.push(layout.gateway_config.clone());
    paths.retain(|path| path.exists());
    paths
}

fn delete_node_files(layout: &Layout) -> Result<()> {
    restore_plain_config(layout)?;
    monitor::stop(layout)?;
    node_files(layout).iter().try_for_each(|path| delete(path))?;
    if layout.has_systemd() {
        systemctl(&["daemon-reload"])?;
    }
    Ok(())
}

/// Gives the plain server its configuration back, if the node has taken that file over.
fn restore_plain_config(layout: &Layout) -> Result<()> {
    let (mut plan, former) = (Plan::new(layout), layout.former_config());
    let Ok(path) = layout.plain_config.canonicalize() else { return Ok(()) };
    let mut is_taken_over = false;
    let without_node = edited(&path, &plan.content(&path)?, |line| {
        is_taken_over |= node::includes_node(layout, line);
        node::includes_node(layout, line).then(String::new)
    });
    if is_taken_over && layout.directory.is_some() && !former.exists() {
        // The file was made for the node.
        return delete(&path);
    }
    if is_taken_over {
        let text = if former.exists() { plan.content(&former)? } else { without_node };
        plan.file(&path, Access::Unchanged, text, "");
        plan.carry_out()?;
    }
    delete(&former)
}

fn delete(path: &Path) -> Result<()> {
    let result = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    let unless_gone =
        |error: io::Error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) };
    result.or_else(unless_gone).map_err(|error| format!("cannot delete {}: {error}", path.display()))
}
