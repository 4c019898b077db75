//! The files of a gateway.

use std::path::{Path, PathBuf};

use super::config::{Config, quoted, with_setting};
use super::plan::{Access, Plan};
use super::read;
use crate::Result;
use crate::address::{self, Address};
use crate::certificates::{self, Identity};
use crate::connection::{Connection, Failure, Login};
use crate::machine::layout::Layout;
use crate::token::GatewayToken;

/// Not 6379, so that a program cannot reach Debian's plain Redis while the gateway is down.
pub const DEFAULT_PORT: u16 = 6390;
const HOST: &str = "127.0.0.1";

/// A gateway as its programs see it.
pub struct Gateway {
    pub address: Address,
    pub program: Login,
}

/// What the configuration of this machine's gateway says.
pub struct Configured {
    pub cluster_name: String,
    pub address: Address,
    pub login: Login,
}

pub fn url_file(layout: &Layout) -> PathBuf {
    layout.keys.join("gateway.url")
}

pub fn authorities_file(layout: &Layout) -> PathBuf {
    layout.keys.join("gateway-ca.crt")
}

fn identity_file(layout: &Layout) -> PathBuf {
    layout.keys.join("gateway.pem")
}

impl Configured {
    pub fn read(layout: &Layout) -> Result<Option<Configured>> {
        let path = &layout.gateway_config;
        if !path.exists() {
            return Ok(None);
        }
        if !url_file(layout).exists() {
            return Err(format!("{} was not written by this program: move it away first", path.display()));
        }
        let config = Config::read(path)?;
        let needed = |name| config.value(name).ok_or_else(|| format!("{} has no {name}", path.display()));
        Ok(Some(Configured {
            cluster_name: needed("raft.cluster-name")?,
            address: Address::parse(&format!("{HOST}:{}", needed("port")?))?,
            login: Login { user: needed("raft.cluster-user")?, password: needed("raft.cluster-password")? },
        }))
    }
}

impl Gateway {
    pub fn new(port: u16, program: Login) -> Gateway {
        Gateway { address: Address { host: HOST.into(), port }, program }
    }

    /// Reads the gateway of this machine, if there is one.
    pub fn read(layout: &Layout) -> Result<Option<Gateway>> {
        let Some(Configured { address, .. }) = Configured::read(layout)? else { return Ok(None) };
        let (path, url) = (url_file(layout), read(&url_file(layout))?);
        let login = url.strip_prefix("redis://").and_then(|rest| rest.split_once('@')?.0.split_once(':'));
        let (user, password) = login.ok_or_else(|| format!("{} has no URL with a login", path.display()))?;
        Ok(Some(Gateway { address, program: Login { user: user.into(), password: password.into() } }))
    }

    /// `redis-raft token` makes only names and passwords that need no escapes here.
    pub fn url(&self) -> String {
        format!("redis://{}:{}@{}", self.program.user, self.program.password, self.address)
    }

    pub fn connect(&self) -> std::result::Result<Connection, Failure> {
        Connection::plain(&self.address)?.log_in(&self.program)
    }

    /// Adds what is missing, and what differs from the token. Other edits of the configuration stay.
    pub fn plan(&self, plan: &mut Plan, layout: &Layout, token: &GatewayToken, module: &Path) -> Result<()> {
        plan.directory(&layout.keys, Access::Everybody);
        let own_file = identity_file(layout);
        let own = if own_file.exists() { read(&own_file)? } else { Identity::self_signed()?.pem };
        let own_certificate =
            certificates::from_pem(&own).map_err(|error| format!("{}: {error}", own_file.display()))?;
        plan.file(
            &own_file,
            Access::Server,
            own,
            "(a certificate that is signed by its own key, and that key)",
        );
        // The module warns of a certificate that its own authorities do not accept.
        let trusted = certificates::to_pem(&[token.trusted.clone(), own_certificate].concat());
        plan.file(
            &authorities_file(layout),
            Access::Everybody,
            trusted,
            "(the authority's certificate, and the gateway's)",
        );
        let shown = self.url().replace(&self.program.password, "(hidden)");
        plan.file(&url_file(layout), Access::Administrator, self.url() + "\n", &shown);

        let path = &layout.gateway_config;
        let (mut text, access) = match path.exists() {
            true => (read(path)?, Access::Unchanged),
            false => (new_config(layout, module), Access::ServerOwns),
        };
        for (name, value) in [
            ("port", self.address.port.to_string()),
            ("raft.cluster-name", quoted(&token.name)),
            ("raft.seeds", address::joined(&token.seeds)),
            ("raft.cluster-user", quoted(&token.gateway.user)),
            ("raft.cluster-password", quoted(&token.gateway.password)),
        ] {
            text = with_setting(&text, name, &value);
        }
        let shown = with_setting(&text, "raft.cluster-password", "(hidden)");
        plan.file(path, access, text, &shown);
        Ok(())
    }
}

/// The settings without a value here get theirs from the token.
fn new_config(layout: &Layout, module: &Path) -> String {
    format!(
        "# A gateway of redis-raft. `redis-raft gateway` has written this file. If you run it again, it changes only the
# port, the seeds and the login. See /usr/share/doc/redis-raft/docs/gateway.md.

loadmodule {module}
raft.gateway yes

# Only programs of this machine connect, as users of the cluster.
bind {HOST}
port
user default off

# A gateway writes no file but its log and its pid.
dir {keys}
logfile {log}
pidfile {pid}
daemonize yes

# The cluster, and the gateway's own login there.
raft.cluster-name
raft.seeds
raft.cluster-user
raft.cluster-password

# The server needs a certificate to use TLS, although no member asks for one.
raft.tls-enabled yes
tls-ca-cert-file {authorities}
tls-cert-file {identity}
tls-key-file {identity}
",
        module = quoted(module),
        keys = quoted(&layout.keys),
        log = quoted(&layout.gateway_log),
        pid = quoted(&layout.gateway_pid),
        authorities = quoted(authorities_file(layout)),
        identity = quoted(identity_file(layout)),
    )
}
