//! Moving in from a live server: before `RAFT.CLUSTER INIT`, this server may be a plain replica of another one.
//! `admin/import.rs` judges that source.
//!
//! The source is asked on the main thread. That delays no writer, because a server outside any cluster takes no writes.

use crate::redis::acl;
use crate::redis::admin::{Admin, founding};
use crate::redis::clients::send_away;
use crate::redis::config::{server_settings, tls};
use crate::redis::sys::api::{Ctx, Done, Str, info, replicated_errors};
use redisraft_admin::import::{Completeness, Host, Position, Source};
use redisraft_model::cluster::address::{HostPort, without_password};
use redisraft_model::replies::errors::LOADING;
use redisraft_model::server::capabilities::Capabilities;
use redisraft_model::time::clock;
use redisraft_net::client::Client;
use redisraft_node::runtime::takeover::HELLO_CHANNEL;
use redisraft_resp::Reply;
use redisraft_text::shortened;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The settings of a server that copies another: name, value, reason.
const SETTINGS: [(&str, &str, &str); 4] = [
    ("save", "", "a dump would keep INIT from forking, and be loaded in vain at every later start"),
    ("repl-diskless-load", "on-empty-db", "a dump would be loaded in vain at every later start"),
    ("replica-priority", "0", "a Sentinel must not promote this server, which would refuse"),
    ("replica-announced", "no", "a Sentinel must not send readers to this server"),
];

const TIMEOUT: Duration = Duration::from_secs(3);
/// Between two looks at a source that is not paused.
const QUIET_POLL: Duration = Duration::from_millis(100);
/// A write that is a syntax error. A server that is paused postpones it before it looks at the options.
const PROBE: [&str; 5] = ["SET", "raft-probe", "", "NX", "XX"];
const COUNT_SENTINELS: [&str; 3] = ["PUBSUB", "NUMSUB", HELLO_CHANNEL];

pub struct Import {
    /// Mirrors whether there is a source, for the filter.
    is_on: &'static Cell<bool>,
    /// The address of the server that this one is a replica of.
    source: RefCell<Option<String>>,
    /// The source, and the position at which an `INIT` has ended the copy. If that `INIT` fails, the next one is
    /// checked against it.
    cut: RefCell<Option<(String, Position)>>,
    /// The count of failed replicated commands before the first import. `None` if there was no import.
    errors_before: Cell<Option<u64>>,
}

impl Import {
    pub fn new(is_on: &'static Cell<bool>) -> Import {
        Import { is_on, source: RefCell::default(), cut: RefCell::default(), errors_before: Cell::default() }
    }

    pub fn is_on(&self) -> bool {
        self.is_on.get()
    }

    /// Whether the dataset has come from another server, and not from this one's files.
    pub fn has_run(&self) -> bool {
        self.errors_before.get().is_some()
    }

    /// `REPLICAOF host port` or `REPLICAOF NO ONE` on a server outside any cluster.
    pub fn replicaof(&self, ctx: &Ctx, state: &'static Admin, command: &[&Str]) -> Done {
        let [_, host, port] = command else { return ctx.wrong_arity() };
        if let Some(refusal) = acl::refusal(ctx, command) {
            return ctx.reply_error(&refusal);
        }
        if state.serving.is_loading(ctx) {
            return ctx.reply_error(LOADING);
        }
        let (host, port) = (host.lossy(), port.lossy());
        let result = match host.eq_ignore_ascii_case("no") && port.eq_ignore_ascii_case("one") {
            true => self.end(ctx),
            false => self.begin(ctx, &host, &port),
        };
        result.map_or_else(|reason| ctx.reply_error(&format!("ERR {reason}")), |()| ctx.reply_status("OK"))
    }

    fn begin(&self, ctx: &Ctx, host: &str, port: &str) -> Result<(), String> {
        let shown = without_password(host);
        if shown != host {
            return Err(format!(
                "'{}' is not a host: set masteruser and masterauth for the login",
                shortened(&shown)
            ));
        }
        let number = port.parse().map_err(|_| format!("'{}' is not a port", shortened(port)))?;
        let source = Remote::new(ctx, HostPort { host, port: number }.to_string())?;
        source.check_kind(ctx)?;
        for (name, value, reason) in SETTINGS {
            let former = ctx.config_get(name)?;
            if former != value {
                ctx.call(&["CONFIG", "SET", name, value])?;
                server_settings::tell_replaced(name, &former, value, reason);
            }
        }
        ctx.call(&["REPLICAOF", host, port])?;
        self.errors_before.set(self.errors_before.get().or(Some(replicated_errors::count(ctx))));
        *self.source.borrow_mut() = Some(source.address);
        self.is_on.set(true);
        Ok(())
    }

    /// Stops replicating, and keeps the data.
    pub fn end(&self, ctx: &Ctx) -> Result<(), String> {
        self.cut(ctx, ctx.client_id()).map(|()| self.forget_source())
    }

    /// Stops replicating for the `INIT` of the client `administrator`.
    pub fn cut(&self, ctx: &Ctx, administrator: u64) -> Result<(), String> {
        if self.is_on() {
            let position = info::replication_position(ctx)?;
            ctx.call(&["REPLICAOF", "NO", "ONE"])?;
            // Queued and blocked commands have passed the filter unseen, and would run outside of the gate.
            send_away::close_clients(
                ctx,
                &['x', 'b'],
                administrator,
                "its command began before this server joined a cluster",
            );
            self.is_on.set(false);
            self.cut.replace(self.source.take().map(|address| (address, position)));
        }
        Ok(())
    }

    /// The dataset has become a cluster's, or the administrator's own.
    pub fn forget_source(&self) {
        self.cut.take();
    }

    /// Checks that this server has executed every command that its source has sent.
    pub fn check_executed(&self, ctx: &Ctx) -> Result<(), String> {
        match self.errors_before.get().is_some_and(|before| replicated_errors::count(ctx) > before) {
            true => {
                Err("this server could not execute some commands of its source: its log names them".into())
            }
            false => Ok(()),
        }
    }

    /// The address of the server that this one is a replica of.
    pub fn source(&self) -> Option<String> {
        self.source.borrow().clone()
    }

    /// The source, if this server has loaded its dataset and follows its stream.
    pub fn live_source(&self, ctx: &Ctx) -> Result<Remote, String> {
        let address = self.source().ok_or("this server copies no other: run REPLICAOF first")?;
        if info::field::<String>(ctx, "replication", "master_link_status").as_deref() != Some("up") {
            return Err(format!(
                "the copy of {address} may not be whole: wait for master_link_status:up in INFO replication"
            ));
        }
        Remote::new(ctx, address)
    }

    /// Checks that this server has every write of its source, and that neither the source nor a successor takes more.
    pub fn check_complete(&self, ctx: &Ctx) -> Result<(), String> {
        self.check_executed(ctx)?;
        let (source, own) = match self.cut.borrow().clone() {
            _ if self.is_on() => (self.live_source(ctx)?, info::replication_position(ctx)?),
            Some((address, position)) => (Remote::new(ctx, address)?, position),
            None => return Ok(()),
        };
        let mut host = Questioned { ctx, source };
        let mut completeness = Completeness::begin(&mut host, &own)?;
        // The main thread sleeps, so that neither the stream nor a client changes this server before the dataset is frozen.
        while !matches!(completeness, Completeness::Complete) {
            std::thread::sleep(QUIET_POLL);
            completeness = completeness.step(&mut host, &own)?;
        }
        Ok(())
    }
}

/// The source of a copy that is about to become a cluster.
struct Questioned<'a> {
    ctx: &'a Ctx,
    source: Remote,
}

impl Host for Questioned<'_> {
    fn now_ms(&self) -> u64 {
        clock::now_us() / 1000
    }

    fn info(&mut self) -> Result<Source, String> {
        self.source.info()
    }

    fn is_watched(&mut self) -> bool {
        // A user with only a replica's rights cannot count the source's Sentinels. They also connect to each replica.
        has_sentinels(self.ctx) || self.source.has_sentinels().unwrap_or(false)
    }

    fn is_paused(&mut self) -> Result<bool, String> {
        self.source.client.is_postponed(&self.source.address, &PROBE).map_err(|error| error.to_string())
    }
}

/// Whether `command` is a `REPLICAOF` that this server may run.
pub fn takes(ctx: &Ctx, state: &'static Admin, command: &[&Str]) -> bool {
    let is = |name: &[u8]| command.first().is_some_and(|word| word.bytes().eq_ignore_ascii_case(name));
    (is(b"replicaof") || is(b"slaveof")) && ctx.can_block() && founding::is_unattached(state)
}

/// Whether a Sentinel watches this server.
pub fn has_sentinels(ctx: &Ctx) -> bool {
    ctx.call(&COUNT_SENTINELS).is_ok_and(|reply| has_subscribers(reply.to_reply()))
}

fn has_subscribers(reply: Reply) -> bool {
    matches!(reply, Reply::Array(parts) if matches!(parts[..], [_, Reply::Integer(1..)]))
}

/// The source, asked with the server's own settings for replication.
pub struct Remote {
    pub address: String,
    pub client: Client,
}

/// A client with the login and TLS settings that the server uses for replication.
pub fn client(ctx: &Ctx) -> Result<Client, String> {
    let setting = |name: &str| ctx.config_get(name).ok().filter(|value| !value.is_empty());
    let user = setting("masteruser").unwrap_or_else(|| "default".into());
    let tls =
        (setting("tls-replication").as_deref() == Some("yes")).then(|| tls::for_clients(ctx)).transpose()?;
    let credentials = setting("masterauth").map(|password| (user, password));
    Ok(Client { tls, credentials, timeout: TIMEOUT })
}

impl Remote {
    fn new(ctx: &Ctx, address: String) -> Result<Remote, String> {
        Ok(Remote { address, client: client(ctx)? })
    }

    pub fn call(&self, words: &[&str]) -> Result<Reply, String> {
        match self.client.ask(&self.address, words).map_err(|error| error.to_string())? {
            Reply::Error(error) => Err(format!(
                "{} refuses {}: {error} (masterauth and masteruser must name a user with +info +ping +replconf \
                 +psync, and for TAKEOVER +config|get +config|set +config|rewrite +pubsub|numsub +replicaof, \
                 under Sentinel also +acl|list +acl|setuser)",
                self.address, words[0]
            )),
            reply => Ok(reply),
        }
    }

    pub fn info(&self) -> Result<Source, String> {
        match self.call(&["INFO"])? {
            Reply::Bulk(info) => Ok(Source {
                address: self.address.clone(),
                info: String::from_utf8_lossy(&info).into_owned(),
            }),
            _ => Err(format!("{} does not answer INFO as a Redis server does", self.address)),
        }
    }

    pub fn setting(&self, name: &str) -> Result<String, String> {
        if let Reply::Array(parts) = self.call(&["CONFIG", "GET", name])?
            && let [_, Reply::Bulk(value)] = &parts[..]
        {
            return Ok(String::from_utf8_lossy(value).into_owned());
        }
        Err(format!("{} has no setting {name}", self.address))
    }

    pub fn has_sentinels(&self) -> Result<bool, String> {
        self.call(&COUNT_SENTINELS).map(has_subscribers)
    }

    fn check_kind(&self, ctx: &Ctx) -> Result<(), String> {
        let Remote { address, client } = self;
        self.info()?.check_kind(info::release(ctx))?;
        let theirs = Capabilities::of(|words| client.call(address, words).ok().map(|(_, reply)| reply));
        let own = info::capabilities(ctx);
        own.shortcoming(&theirs, false)
            .map_or(Ok(()), |reason| Err(format!("cannot copy {address}: {reason}")))
    }
}
