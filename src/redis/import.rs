//! Moving in from a live server: before `RAFT.CLUSTER INIT`, this server may be a plain replica of another one.
//!
//! The source is asked on the main thread. That delays nobody, because a server outside any cluster takes no writes.

use super::ffi::{self, Context, Text};
use super::main_thread::MainThread;
use super::{acl, feed_errors, founding, host, tls, wait};
use crate::link::join::JoinClient;
use crate::node::address::HostPort;
use crate::node::server::capabilities::Capabilities;
use crate::node::server::{Kind, Server};
use crate::node::settings::shortened;
use crate::resp::{info_field, Reply};
use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);
/// `INIT` is refused if the source takes a write within this time.
const QUIET: Duration = Duration::from_millis(100);
/// The length of a master's ping. Every write is longer.
const PING_BYTES: u64 = 14;

#[derive(Default)]
pub struct Import {
    /// The address of the server that this one is a replica of.
    source: RefCell<Option<String>>,
    /// The count of failed replicated commands before the first import. `None` if there was no import.
    errors_before: Cell<Option<u64>>,
}

impl Import {
    pub fn is_on(&self) -> bool {
        self.source.borrow().is_some()
    }

    /// Whether the dataset has come from another server, and not from this one's files.
    pub fn has_run(&self) -> bool {
        self.errors_before.get().is_some()
    }

    /// `REPLICAOF host port` or `REPLICAOF NO ONE` on a server outside any cluster.
    pub fn replicaof(&self, ctx: Context, state: &MainThread, command: &[Text]) -> c_int {
        let [_, host, port] = command else { return ffi::wrong_arity(ctx) };
        if let Some(refusal) = acl::refusal(ctx, command) {
            return ffi::reply_error(ctx, &refusal);
        }
        if wait::is_loading(ctx, state) {
            return ffi::reply_error(ctx, super::data::LOADING);
        }
        let (host, port) = (ffi::lossy(*host), ffi::lossy(*port));
        let result = match host.eq_ignore_ascii_case("no") && port.eq_ignore_ascii_case("one") {
            true => self.end(ctx),
            false => self.begin(ctx, &host, &port),
        };
        result.map_or_else(
            |reason| ffi::reply_error(ctx, &format!("ERR {reason}")),
            |()| ffi::reply_status(ctx, "OK"),
        )
    }

    fn begin(&self, ctx: Context, host: &str, port: &str) -> Result<(), String> {
        let number = port.parse().map_err(|_| format!("'{}' is not a port", shortened(port)))?;
        let address = HostPort { host, port: number }.to_string();
        check_source(ctx, &address)?;
        // A dump of the server's own would keep `INIT` from forking, and be loaded in vain at every later start.
        ffi::call(ctx, &["CONFIG", "SET", "save", "", "repl-diskless-load", "on-empty-db"])?;
        ffi::call(ctx, &["REPLICAOF", host, port])?;
        self.errors_before.set(self.errors_before.get().or(Some(feed_errors::count(ctx))));
        *self.source.borrow_mut() = Some(address);
        Ok(())
    }

    /// Stops replicating, and keeps the data.
    pub fn end(&self, ctx: Context) -> Result<(), String> {
        if self.is_on() {
            ffi::call(ctx, &["REPLICAOF", "NO", "ONE"])?;
            // Their commands have passed the filter unseen, and would run outside of the gate.
            host::close_clients(ctx, &['x', 'b']);
            self.source.take();
        }
        Ok(())
    }

    /// Checks that this server has every write of its source, and that the source takes no more.
    pub fn check_complete(&self, ctx: Context) -> Result<(), String> {
        if self.errors_before.get().is_some_and(|before| feed_errors::count(ctx) > before) {
            return Err(
                "this server could not execute some commands of its source: its log names them".into()
            );
        }
        let Some(address) = self.source.borrow().clone() else { return Ok(()) };
        if info_field(&ffi::call(ctx, &["INFO", "replication"])?.text(), "master_link_status") != Some("up") {
            return Err(format!(
                "the copy of {address} may not be whole: wait for master_link_status:up in INFO replication"
            ));
        }
        std::thread::sleep(QUIET);
        let (info, (replid, own)) = (info_of(&client(ctx)?, &address)?, host::replication_position(ctx)?);
        let offset = info_field(&info, "master_repl_offset").and_then(|offset| offset.parse::<u64>().ok());
        match offset.filter(|_| info_field(&info, "master_replid") == Some(&replid)).map(|offset| offset.saturating_sub(own)) {
            Some(0 | PING_BYTES) => Ok(()),
            Some(missing) => Err(format!(
                "{address} has {missing} bytes of writes that this server lacks: stop its writers (CLIENT PAUSE 600000 WRITE), and ask again"
            )),
            None => Err(format!("{address} is not at the replication stream that this server has copied: ask again")),
        }
    }
}

/// Whether `command` is a `REPLICAOF` that this server may run.
pub fn takes(ctx: Context, state: &MainThread, command: &[Text]) -> bool {
    let is = |name: &[u8]| command.first().is_some_and(|word| ffi::bytes(*word).eq_ignore_ascii_case(name));
    (is(b"replicaof") || is(b"slaveof")) && wait::is_possible(ctx) && founding::is_unattached(state)
}

fn check_source(ctx: Context, address: &str) -> Result<(), String> {
    let client = client(ctx)?;
    let info = info_of(&client, address)?;
    if info.lines().any(|line| line.starts_with("module:name=raft,")) {
        return Err(format!(
            "{address} is a raft node: use RAFT.CLUSTER JOIN to join its cluster, or name its raft.replication-port to copy it"
        ));
    }
    if info_field(&info, "cluster_enabled") == Some("1") {
        return Err(format!("{address} is part of a Redis Cluster, whose nodes each hold a part of the keys: copy them by DUMP and RESTORE"));
    }
    let own = Server::from_info(&ffi::call(ctx, &["INFO", "server"])?.text());
    if let Some((source, own)) =
        Server::from_info(&info).zip(own).filter(|(source, own)| is_newer(*source, *own))
    {
        return Err(format!("{address} runs {source}, whose data {own} may not understand: use that version here, or a newer one"));
    }
    let theirs = Capabilities::of(|words| client.call(address, words).ok().map(|(_, reply)| reply));
    let own = host::capabilities(ctx);
    own.shortcoming(&theirs, false).map_or(Ok(()), |reason| Err(format!("cannot copy {address}: {reason}")))
}

/// Valkey was forked from Redis 7.2, and has kept its dump format up to Valkey 8.
fn is_newer(source: Server, own: Server) -> bool {
    let release = |server: Server| [server.version[0], server.version[1]];
    match (source.kind, own.kind) {
        (Kind::Redis, Kind::Valkey) => release(source) > [7, 2],
        (Kind::Valkey, Kind::Redis) => release(source) >= [9, 0] || release(own) < [7, 2],
        _ => release(source) > release(own),
    }
}

/// A client with the server's own settings for replication.
fn client(ctx: Context) -> Result<JoinClient, String> {
    let setting = |name: &str| ffi::config_get(ctx, name).ok().filter(|value| !value.is_empty());
    let user = setting("masteruser").unwrap_or_else(|| "default".into());
    let tls =
        (setting("tls-replication").as_deref() == Some("yes")).then(|| tls::for_clients(ctx)).transpose()?;
    Ok(JoinClient {
        tls,
        credentials: setting("masterauth").map(|password| (user, password)),
        timeout: TIMEOUT,
    })
}

fn info_of(client: &JoinClient, address: &str) -> Result<String, String> {
    match client.ask(address, &["INFO"]).map_err(|error| error.to_string())? {
        Reply::Bulk(info) => Ok(String::from_utf8_lossy(&info).into_owned()),
        Reply::Error(error) => Err(format!(
            "{address} refuses INFO: {error} (masterauth and masteruser must name a user with +info +ping +replconf +psync)"
        )),
        _ => Err(format!("{address} does not answer INFO as a Redis server does")),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_source_may_be_older_but_not_newer() {
        for (source, own, is_newer) in [
            ("redis 6.2.14", "redis 7.0.6", false),
            ("redis 7.0.15", "redis 7.0.6", false),
            ("redis 7.2.0", "redis 7.0.15", true),
            ("redis 7.2.6", "valkey 9.1.0", false),
            ("redis 7.4.0", "valkey 9.1.0", true),
            ("valkey 8.0.1", "redis 7.0.15", true),
            ("valkey 8.1.1", "redis 8.0.2", false),
            ("valkey 9.0.0", "redis 8.8.0", true),
        ] {
            assert_eq!(
                super::is_newer(source.parse().unwrap(), own.parse().unwrap()),
                is_newer,
                "{source} to {own}"
            );
        }
    }
}
