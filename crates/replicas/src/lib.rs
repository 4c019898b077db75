//! `raft.replication-port`: the master's side of Redis replication, for stock replicas and `redis-cli --rdb`.
//!
//! Each connection has a thread, which blocks on its socket and on the snapshot's file. The thread asks the raft thread
//! for one chunk of committed entries at a time (`node/timeline/replicas.rs`). So a slow replica takes neither
//! memory nor time from the node: its backlog is the log on disk.
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

pub mod handshake;
mod session;

use redisraft_model::bridge::{Bridge, ToRuntime};
use redisraft_net::client::Client;
use redisraft_net::{BlockingStream, Encryption, listen};
use redisraft_storage::log::disk::Disk;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

pub const MAX_CONNECTIONS: u64 = 32;
/// How long a connection may take to ask for the stream, and the local server to check its rights.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept, as when descriptors are short.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Counters {
    accepted: AtomicU64,
    open: AtomicU64,
    /// The connections that are receiving data.
    pub replicas: AtomicU64,
    pub full_syncs: AtomicU64,
    pub partial_syncs: AtomicU64,
    /// The replicas that were cut off because they were too slow.
    pub too_slow: AtomicU64,
}

/// The state that all connections share.
pub struct Port {
    pub bridge: Arc<Bridge>,
    pub disk: Arc<dyn Disk>,
    pub log_directory: PathBuf,
    /// The local server, which knows the users.
    pub server: SocketAddr,
    pub server_in_tls: bool,
    pub counters: Arc<Counters>,
}

pub fn bind(addresses: &[SocketAddr]) -> Result<Vec<TcpListener>, String> {
    let bind = |address: &SocketAddr| {
        listen(*address).map_err(|error| {
            format!("cannot listen on {address}: {error}; choose another raft.replication-port")
        })
    };
    addresses.iter().map(bind).collect()
}

impl Port {
    pub fn start(self, listeners: Vec<TcpListener>) -> Result<(), String> {
        let port = Arc::new(self);
        listeners.into_iter().try_for_each(|listener| {
            let port = port.clone();
            spawn(move || {
                loop {
                    let accepted = listener.accept();
                    redisraft_storage::halt::pass();
                    match accepted {
                        Ok((socket, remote)) => port.clone().admit(socket, remote),
                        Err(_) => std::thread::sleep(ACCEPT_PAUSE),
                    }
                }
            })
        })
    }

    fn admit(self: Arc<Self>, mut socket: TcpStream, remote: SocketAddr) {
        let counters = self.counters.clone();
        if counters.open.load(Relaxed) >= MAX_CONNECTIONS {
            // The connection is closed whether or not the error arrives.
            let _ = socket
                .write_all(format!("-ERR this port takes {MAX_CONNECTIONS} connections\r\n").as_bytes());
            return;
        }
        counters.open.fetch_add(1, Relaxed);
        let replica = counters.accepted.fetch_add(1, Relaxed);
        let serve = move || {
            if let Err(error) = self.serve(replica, socket, remote) {
                log::debug!("connection from {remote} to raft.replication-port: {error}");
            }
            self.bridge.tell_raft(ToRuntime::ReplicaGone { replica });
            self.counters.open.fetch_sub(1, Relaxed);
        };
        if let Err(error) = spawn(serve) {
            counters.open.fetch_sub(1, Relaxed);
            log::warn!("replica {remote} is not served: {error}");
        }
    }

    fn serve(&self, replica: u64, socket: TcpStream, remote: SocketAddr) -> std::io::Result<()> {
        let encryption =
            Encryption::of(&self.bridge).ok_or_else(|| std::io::Error::other("the node is stopping"))?;
        let stream = BlockingStream::accept(socket, &encryption, HANDSHAKE_TIMEOUT)?;
        let tls = encryption.tls().filter(|_| self.server_in_tls).cloned();
        let user = Client { tls, credentials: None, timeout: HANDSHAKE_TIMEOUT };
        let mut session = session::Session::new(self, replica, stream, remote, user);
        let wish = handshake::run(&mut session)?;
        session.replicate(wish);
        Ok(())
    }
}

fn spawn(work: impl FnOnce() + Send + 'static) -> Result<(), String> {
    redisraft_threads::spawn("raft-replica", work)?;
    Ok(())
}
