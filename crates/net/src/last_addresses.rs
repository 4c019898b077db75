//! Remembers the addresses of host names, so that a gateway goes on while the resolver fails or hangs.
//!
//! Members learn each other's addresses from their links. A gateway is connected to only some members, so it looks up
//! the names of the others before it needs them.

use crate::resolve::by_the_system;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// How long a lookup is awaited if the name has an earlier address.
const PATIENCE: Duration = Duration::from_millis(200);
/// How often [`prepare`] looks a name up.
const PERIOD: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Name {
    /// The result of the last lookup that has succeeded.
    addresses: Vec<SocketAddr>,
    asked_at: Option<Instant>,
    /// A thread is looking the name up. Each name has at most one such thread.
    is_asked: bool,
}

/// The known names, indexed by `host:port`.
fn names() -> MutexGuard<'static, BTreeMap<String, Name>> {
    static NAMES: Mutex<BTreeMap<String, Name>> = Mutex::new(BTreeMap::new());
    NAMES.lock().expect("a panic ends the process")
}

/// Returns the current addresses of `host:port`, or the last known addresses if the lookup fails or is slow. May block.
pub fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let last = || names().get(address).map(|name| name.addresses.clone()).unwrap_or_default();
    if last().is_empty() {
        return look_up(address);
    }
    if let Some(done) = look_up_aside(address) {
        let _ = done.recv_timeout(PATIENCE);
    }
    Ok(last())
}

/// Makes sure that [`resolve`] will have a recent address to fall back on. It does not block.
pub fn prepare(address: &str) {
    let is_recent =
        || names().get(address).and_then(|name| name.asked_at).is_some_and(|at| at.elapsed() < PERIOD);
    if !is_numeric(address) && !is_recent() {
        look_up_aside(address);
    }
}

/// Returns the last known addresses of `host:port`, and keeps them recent. It does not block, so it returns none for a
/// new name.
pub fn known(address: &str) -> Vec<SocketAddr> {
    prepare(address);
    match address.parse() {
        Ok(numeric) => vec![numeric],
        Err(_) => names().get(address).map(|name| name.addresses.clone()).unwrap_or_default(),
    }
}

fn is_numeric(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok()
}

fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    let found = by_the_system(address)?;
    if !found.is_empty() && !is_numeric(address) {
        names().entry(address.into()).or_default().addresses.clone_from(&found);
    }
    Ok(found)
}

/// Begins a lookup on another thread, unless one is under way. The channel is closed when the lookup has ended.
fn look_up_aside(address: &str) -> Option<Receiver<()>> {
    let mut all = names();
    let name = Some(all.entry(address.into()).or_default()).filter(|name| !name.is_asked)?;
    let ((sender, done), address) = (channel(), address.to_string());
    let work = move || {
        let _ = look_up(&address);
        names().entry(address).or_default().is_asked = false;
        drop(sender);
    };
    (name.asked_at, name.is_asked) =
        (Some(Instant::now()), redisraft_threads::spawn("raft-resolve", work).is_ok());
    Some(done)
}
