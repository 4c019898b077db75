//! What the module has found out at load, and gives to its threads.

use super::log_disk::LogDisk;
use crate::cluster::address::Addresses;
use crate::server::version::Server;
use crate::settings::Settings;
use crate::shared_config::Change;
use redisraft_storage::snapshot::Loader;
use std::path::PathBuf;
use std::sync::Arc;

/// The configuration of the raft thread, made when the module is loaded.
pub struct Setup {
    pub settings: Arc<Settings>,
    /// Directory of the log, absolute.
    pub log_directory: PathBuf,
    /// The disk of the log, which is memory with `raft.persist no`.
    pub disk: Arc<LogDisk>,
    /// Reads each dump before anything is given up for it.
    pub loader: Arc<dyn Loader>,
    /// The addresses that this node announces.
    pub addresses: Addresses,
    /// Where the local server listens.
    pub server: std::net::SocketAddr,
    /// The server's kind and version, if the module recognises it.
    pub server_release: Option<Server>,
    /// The users and settings in the dump that the server has loaded, if that is a backup with such.
    pub restored_config: Option<Change>,
    /// The local server is reached over TLS, because it has no other port.
    pub server_in_tls: bool,
    /// The secrets that let the capture link and the feed pass the command filter. Only this process knows them.
    pub capture_secret: String,
    pub feed_token: Vec<u8>,
}
