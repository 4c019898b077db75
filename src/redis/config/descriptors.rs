//! Reserves file descriptors for the module. The server requests only `maxclients` and a few more. A node stops if its
//! log cannot open a file, and the reconnecting clients would then stop the next leader too.

use crate::redis::config::module_settings;
use crate::redis::sys::api::Ctx;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::sync::atomic::{AtomicBool, Ordering};

/// The descriptors that the server reserves for itself (`CONFIG_MIN_RESERVED_FDS`).
const SERVERS_OWN: u64 = 32;
/// The descriptors for log and snapshot files, links, connections that have not authenticated yet, and those that
/// outlive their clients at the gate.
const MODULES_OWN: u64 =
    64 + (redisraft_net::limits::MAX_UNAUTHENTICATED_LINKS + redisraft_frontend::gate::MAX_ORPHANS) as u64;

/// [`MODULES_OWN`] and the connections of further ports. A replica has a socket, a snapshot, and a check of its rights.
fn modules_own() -> u64 {
    let settings = module_settings::current();
    MODULES_OWN
        + u64::from(settings.sentinel_port != 0)
            * redisraft_introspection::sentinel::port::MAX_CONNECTIONS as u64
        + u64::from(settings.replication_port != 0) * 4 * redisraft_replicas::MAX_CONNECTIONS
}

/// Raises the limit of this process so that clients cannot use up what the module needs; where that is not allowed it lowers
/// `maxclients`, as the server does.
pub fn reserve(ctx: &Ctx) {
    // Setting `maxclients` below calls this function again.
    if IS_RESERVING.swap(true, Ordering::Relaxed) {
        return;
    }
    reserve_now(ctx);
    if module_settings::current().forwards() || modules_own() > MODULES_OWN {
        widen(ctx);
    }
    IS_RESERVING.store(false, Ordering::Relaxed);
}

static IS_RESERVING: AtomicBool = AtomicBool::new(false);

/// Grows the server's event loop by raising `maxclients` for a moment; the loop never shrinks. It serves only
/// descriptors up to a little above `maxclients`, and the module's own connections use up numbers in that range.
fn widen(ctx: &Ctx) {
    let Some(clients) = max_clients(ctx) else { return };
    for wanted in [clients.saturating_mul(2).saturating_add(modules_own()), clients] {
        if let Err(error) = ctx.call(&["CONFIG", "SET", "maxclients", &wanted.to_string()]) {
            log::warn!(
                "clients beyond {} may not be served, as each takes a second descriptor: {error}",
                clients / 2
            );
        }
    }
}

fn max_clients(ctx: &Ctx) -> Option<u64> {
    ctx.config_get("maxclients").ok()?.parse().ok()
}

fn reserve_now(ctx: &Ctx) {
    let Ok((limit, most)) = getrlimit(Resource::RLIMIT_NOFILE) else { return };
    let Some(clients) = max_clients(ctx) else { return };
    // A client whose commands are forwarded has a connection to the leader as well.
    let each = if module_settings::current().forwards() { 2 } else { 1 };
    let needed = clients.saturating_mul(each).saturating_add(SERVERS_OWN + modules_own());
    if limit >= needed || setrlimit(Resource::RLIMIT_NOFILE, needed, most.max(needed)).is_ok() {
        return;
    }
    let raised = limit.max(most.min(needed));
    let limit = setrlimit(Resource::RLIMIT_NOFILE, raised, most).map_or(limit, |()| raised);
    let fitting = limit.saturating_sub(SERVERS_OWN + modules_own()) / each;
    if fitting >= clients {
        return;
    }
    if fitting == 0 || ctx.call(&["CONFIG", "SET", "maxclients", &fitting.to_string()]).is_err() {
        return log::warn!(
            "this process may open {limit} files only, and clients may use them up: raise the limit (ulimit -n)"
        );
    }
    log::warn!(
        "maxclients is {fitting} now, not {clients}: this process may open {limit} files only; raise the limit (ulimit -n)"
    );
}
