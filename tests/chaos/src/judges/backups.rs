//! At the end of a run, each directory of backups alone rebuilds the dataset of the cluster.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::features::Feature;
use crate::fleet::{Fleet, INFO_PATIENCE};
use crate::threads::within;
use crate::violation::{Result, Violation, setup_failed};
use cluster::damage::raftlog_tool;
use cluster::{Server, Setup};

/// Judges the backups of a converged cluster that nobody writes to. Returns the number of directories.
///
/// # Errors
/// When one does not reach the last entry within `bound`, or fails [`rebuild`].
pub fn judge(fleet: &Fleet, bound: Duration) -> Result<u64> {
    let mut nodes = fleet.with_dataset();
    if fleet.has(Feature::Maxmemory) {
        // An idle leader still evicts when its buffers grow, and that would change the dataset after the export.
        nodes.iter().for_each(|node| drop(fleet.ask(*node, "CONFIG SET maxmemory 0", bound)));
    }
    if fleet.has(Feature::SharedBackupDir) {
        nodes.truncate(1);
    }
    // `INFO` is published with a delay, and may lack the last write.
    let committed = within(bound, || {
        let end = fleet.ask(nodes[0], "RAFT.CHANGES", INFO_PATIENCE).filter(|it| !it.is_error(""))?;
        u64::try_from(end.array()[0].integer() - 1).ok()
    });
    let committed = committed.ok_or_else(|| fleet.not_alive("commit index", bound))?;
    for node in nodes.iter().copied() {
        let list =
            || fleet.ask(node, "RAFT.BACKUP LIST", INFO_PATIENCE).map(|it| it.text()).unwrap_or_default();
        let reaches = |run: &str| run.split(' ').nth(2).and_then(|last| last.parse().ok()) >= Some(committed);
        if within(bound, || list().split("entries ").skip(1).any(reaches).then_some(())).is_none() {
            return Err(Violation::Backups {
                node,
                what: format!("they do not reach entry {committed}: {}", list()),
            });
        }
        rebuild(fleet, node, &fleet.backup_dir(node), bound)?;
    }
    Ok(nodes.len() as u64)
}

/// Loads the export of `directory` into a plain server, as the manual says.
///
/// # Errors
/// When a file is damaged, the export fails, or the server's dataset does not become the cluster's as keys expire.
pub fn rebuild(fleet: &Fleet, node: usize, directory: &Path, bound: Duration) -> Result<()> {
    let failed = |what: String| Violation::Backups { node, what };
    let directory = directory.to_str().expect("a path of a test is UTF-8");
    let verified = raftlog_tool(&["backups", "--verify", directory]);
    let report = String::from_utf8_lossy(&[verified.stdout, verified.stderr].concat()).into_owned();
    // A node that was sent a snapshot lacks the entries before it.
    let damage: Vec<&str> = report.lines().filter(|line| line.starts_with("damage")).collect();
    if !verified.status.success()
        && (damage.is_empty() || damage.iter().any(|it| !it.contains("lacks the entries")))
    {
        return Err(failed(report));
    }
    let export = raftlog_tool(&["export", "--all", directory]);
    if !export.status.success() {
        return Err(failed(String::from_utf8_lossy(&export.stderr).into_owned()));
    }
    let home = fleet.directory().join(format!("rebuilt-{node}"));
    drop(fs::remove_dir_all(&home)); // there may be none
    let written = fs::create_dir(&home).and_then(|()| fs::write(home.join("appendonly.aof"), export.stdout));
    written.map_err(setup_failed("the export of backups"))?;
    let plain = Server::start(
        fleet.with_other_module(Setup::plain()).directory(&home).server_arguments("--appendonly yes"),
    );
    within(bound, || fleet.has_dataset_of(&plain).then_some(()))
        .ok_or_else(|| failed(format!("they rebuild another dataset, see {}", home.display())))
}
