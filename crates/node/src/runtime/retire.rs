//! Retires a removed node: its log is moved aside, and the process continues without a node.

use super::Runtime;
use super::snapshots::Worker;
use crate::World;
use crate::repair::replaced::replaced_name;
use redisraft_model::bridge::ToMain;
use redisraft_model::startup::setup::Setup;
use redisraft_model::status::{State, Status};
use redisraft_storage::log::directory::{Directory, RECOVERED};
use redisraft_storage::log::disk::Disk;
use redisraft_storage::log::shell_word;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Whether the log of a removed node is kept with `directory`.
pub(super) fn was_removed(directory: &Path) -> bool {
    Directory::keeps(directory, "removed-")
}

/// Moves an unused log aside, or drops it if it is in memory. Returns a description of what was done.
///
/// The move is durable: otherwise a power loss could bring a removed node back in place of the one that joined after it.
pub(super) fn put_away(setup: &Setup, why: &str) -> io::Result<String> {
    let Setup { log_directory, disk, .. } = setup;
    if let Some(held) = disk.release() {
        held.check().map_err(io::Error::other)?;
        let directory = Directory::at(log_directory);
        let kept = directory.unused_name(why, None);
        directory.move_out(held.as_ref(), &kept).map_err(io::Error::other)?;
        return Ok(format!("moved to {}", kept.display()));
    }
    assert!(!setup.settings.persist, "a log on a disk has its directory held");
    for name in disk.list(log_directory)? {
        disk.remove(&log_directory.join(name))?;
    }
    Ok("in memory, and is dropped".to_string())
}

/// Checks that a directory without a log is meant to have none, and finishes a move that a crash has interrupted.
pub(super) fn check_vacant(setup: &Setup) -> Result<(), String> {
    let path = &setup.log_directory;
    if let Some(directory) = Directory::in_recovery(path) {
        return Err(format!(
            "a recovery of {0} was interrupted: finish it with `raftlog-tool recover --single --apply {0}`, or remove \
             {1} to start without a log",
            shell_word(path),
            directory.aside(RECOVERED).display()
        ));
    }
    Directory::tidy_up(setup.disk.as_ref(), path).map_err(|error| error.to_string())
}

impl Runtime {
    /// Retires the node once it is removed. Its log is moved, not deleted, so that no later start takes it for a
    /// member's.
    pub(super) fn retire_if_removed(&mut self) {
        let Some(node) = self.node.as_mut().filter(|node| node.is_removed() && self.first_contact.is_none())
        else {
            return;
        };
        let (id, cluster_id) = (node.id(), node.cluster_id().to_string());
        let leader_addr = node.where_to_go();
        node.retire(&mut self.world);
        // Most nodes have no such file.
        let _ = std::fs::remove_file(replaced_name(&cluster_id, id));
        self.drop_node();
        let directory = &self.setup.log_directory;
        match put_away(&self.setup, &format!("removed-{id}")) {
            Ok(done) => log::info!(
                "node {id} was removed from cluster {cluster_id}: its log was {done}, its data is dropped, and it takes no \
                 commands. RAFT.CLUSTER JOIN makes it a new node"
            ),
            Err(error) => log::error!(
                "node {id} was removed from cluster {cluster_id}, and its log cannot be moved away, {}: {error}. Move \
                 it before this node joins anew",
                directory.display()
            ),
        }
        self.without_cluster = State::Removed;
        let status = Status {
            state: State::Removed,
            cluster_id,
            node_id: id,
            leader_addr,
            node_role: self.setup.settings.node_role(),
            ..Status::default()
        };
        self.world.bridge.publish(Arc::new(status));
        self.world.bridge.tell_main(ToMain::Retire);
    }

    /// Drops the node, closes its links and its log, and ends the snapshot thread.
    pub(super) fn drop_node(&mut self) {
        self.node = None;
        self.world.feed_close();
        self.world.capture_stop();
        self.world.bridge.set_identity(None);
        self.world.links.forget_identity();
        self.world.close_log();
        if let Some(worker) = self.world.snapshots.take() {
            Worker::finish(worker);
        }
    }
}
