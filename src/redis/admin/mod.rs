//! The administrator's commands, and what begins or ends a node.

pub mod acl;
pub mod audit;
pub mod backups;
pub mod changes;
pub mod cluster_takeover;
pub mod debug;
pub mod denied;
pub mod existing_data;
pub mod file_users;
pub mod form;
pub mod founding;
pub mod gateway_logins;
pub mod group_users;
pub mod groups;
pub mod import;
pub mod init_from;
pub mod kills;
pub mod logins;
pub mod membership;
pub mod migrations;
pub mod parting;
pub mod reload;
pub mod relocation;
pub mod replies;
pub mod requests;
pub mod restore;
pub mod restoring;
pub mod rights;
pub mod second_cluster;
pub mod seeds;
pub mod sharing;
pub mod shutdown;
pub mod states;
pub mod takeover;
pub mod this_server;
pub mod tickets;
pub mod watches;

use crate::redis::clients::Serving;
use crate::redis::dataset::snapshot::Saver;
use std::cell::Cell;

/// The requests that are under way. It lives as long as the process, so timers and blocked clients may refer to it.
pub struct Admin {
    pub serving: &'static Serving,
    pub saver: &'static Saver,
    pub pending_requests: requests::PendingRequests,
    pub seeds: seeds::Seeds,
    pub second_cluster: second_cluster::SecondCluster,
    pub sharing: sharing::Sharing,
    pub group_users: group_users::GroupUsers,
    pub import: import::Import,
    pub takeover: takeover::Takeover,
    pub founding: founding::Founding,
    pub groups: groups::Groups,
    pub reload: reload::Reload,
    pub restorer: std::sync::Arc<redisraft_restore::Restorer>,
    pub restoring: restoring::Restoring,
    pub shutdown: shutdown::Shutdown,
    /// The value of `raft.tls-enabled` that was last sent to the links.
    pub tls_enabled: Cell<bool>,
    pub log_directory: std::path::PathBuf,
}
