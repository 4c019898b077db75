//! The files of a gateway.

use std::path::{Path, PathBuf};

use super::config::{Config, quoted, with_setting};
use super::plan::{Access, Plan};
use super::read;
use crate::Result;
use crate::address::{self, Address};
use crate::certificates::{self, Certificates, Identity};
use crate::connection::{Connection, Failure, Login};
use crate::ledger;
use crate::machine::layout::Layout;
use crate::machine::programs;

/// Not 6379, so that a program cannot reach Debian's plain Redis while the gateway is down.
pub const DEFAULT_PORT: u16 = 6390;
/// Only the gateway knows this user, so it can log in while no node answers. It can use no data.
pub const OWN_USER: &str = "redis-raft";
const HOST: &str = "127.0.0.1";

/// A gateway as its programs see it.
pub struct Gateway {
    pub address: Address,
    pub program: Login,
}

/// What the configuration of this machine's gateway says.
#[derive(Clone)]
pub struct Configured {
    pub cluster_name: String,
    pub address: Address,
    pub login: Login,
    pub seeds: Vec<Address>,
    pub trusted: Certificates,
}

pub fn url_file(layout: &Layout) -> PathBuf {
    layout.keys.join("gateway.url")
}

/// What to tell an operator when the saved URL no longer logs in.
pub fn ended_url(layout: &Layout) -> String {
    format!(
        "The URL in {} has ended, as at a rotation of its user. `redis-raft cli` uses it, and `redis-raft gateway` with a \
         new token replaces it.",
        url_file(layout).display()
    )
}

pub fn authorities_file(layout: &Layout) -> PathBuf {
    layout.keys.join("gateway-ca.crt")
}

fn identity_file(layout: &Layout) -> PathBuf {
    layout.keys.join("gateway.pem")
}

fn password_file(layout: &Layout) -> PathBuf {
    layout.keys.join("gateway.password")
}

pub fn own_login(layout: &Layout) -> Result<Login> {
    Ok(Login { user: OWN_USER.into(), password: read(&password_file(layout))?.trim().into() })
}

fn certificates_in(text: &str, path: &Path) -> Result<Certificates> {
    certificates::from_pem(text).map_err(|error| format!("{}: {error}", path.display()))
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
            seeds: Address::parse_list(&config.values("raft.seeds").join(","))?,
            // `redis-raft gateway` writes a missing file again.
            trusted: match authorities_file(layout) {
                file if file.exists() => certificates_in(&read(&file)?, &file)?,
                _ => Vec::new(),
            },
        }))
    }

    /// Logs in as the gateway's own user.
    pub fn administer(&self, layout: &Layout) -> std::result::Result<Connection, Failure> {
        Connection::plain(&self.address)?.log_in(&own_login(layout).map_err(Failure::Unreachable)?)
    }

    /// Gives the running gateway what [`Configured::plan`] has written. Its clients notice nothing.
    pub fn apply(&self, layout: &Layout, own: &mut Connection) -> std::result::Result<(), Failure> {
        let (Login { user, password }, seeds) = (&self.login, address::joined(&self.seeds));
        own.call(&["CONFIG", "SET", "tls-ca-cert-file", &authorities_file(layout).to_string_lossy()])?;
        let settings = ["raft.seeds", &seeds, "raft.cluster-user", user, "raft.cluster-password", password];
        own.call(&[&["CONFIG", "SET"][..], &settings].concat()).map(drop)
    }

    /// Adds what is missing, and what differs. Other edits of the configuration stay. A new gateway needs `module`.
    pub fn plan(&self, plan: &mut Plan, layout: &Layout, module: Option<&Path>) -> Result<()> {
        let own_file = identity_file(layout);
        let own = if own_file.exists() { read(&own_file)? } else { Identity::self_signed()?.pem };
        // The module warns of a certificate that its own authorities do not accept.
        let trusted = certificates::union(&self.trusted, &certificates_in(&own, &own_file)?);
        plan.file(
            &own_file,
            Access::Server,
            own,
            "(a certificate that is signed by its own key, and that key)",
        );
        let shown = "(the authority's certificate, and the gateway's)";
        plan.file(&authorities_file(layout), Access::Everybody, certificates::to_pem(&trusted), shown);
        let password = match password_file(layout).exists() {
            true => own_login(layout)?.password,
            false => redisraft_text::random_hex(16)?,
        };
        let shown = "(the password with which `redis-raft` administers the gateway)";
        plan.file(&password_file(layout), Access::Server, format!("{password}\n"), shown);

        let path = &layout.gateway_config;
        let (mut text, access) = match module.filter(|_| !path.exists()) {
            Some(module) => (new_config(layout, module), Access::ServerOwns),
            None => (read(path)?, Access::Unchanged),
        };
        for (name, value) in [
            ("port", self.address.port.to_string()),
            ("raft.cluster-name", quoted(&self.cluster_name)),
            ("raft.seeds", address::joined(&self.seeds)),
            ("raft.cluster-user", quoted(&self.login.user)),
            ("raft.cluster-password", quoted(&self.login.password)),
        ] {
            text = with_setting(&text, name, &value);
        }
        let text = with_own_user(&text, &password);
        let shown = with_setting(&text, "raft.cluster-password", "(hidden)");
        plan.file(path, access, text, &shown);
        Ok(())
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

    pub fn plan(&self, plan: &mut Plan, layout: &Layout) {
        plan.directory(&layout.keys, Access::Everybody);
        let shown = self.url().replace(&self.program.password, "(hidden)");
        plan.file(&url_file(layout), Access::Administrator, self.url() + "\n", &shown);
    }
}

/// Lets systemd reload the gateway's unit. The reload runs in the unit's sandbox, so the new process has it too.
pub fn plan_unit(plan: &mut Plan, layout: &Layout) -> Result<()> {
    if layout.has_systemd() {
        let text = format!(
            "# This unit runs a gateway of redis-raft. `redis-raft` writes this file, so edit the unit by `systemctl edit`.

[Service]
# A new process takes the port over, and the former one serves its connections to their end.
ExecReload={program} --server {product}-server reload-gateway
ExecPaths={program}
",
            program = quoted(programs::this_program()?),
            product = layout.product,
        );
        plan.file(&layout.gateway_drop_in(), Access::Everybody, text.clone(), &text);
    }
    Ok(())
}

/// `text` with the gateway's own user, which has this password. Other users stay.
fn with_own_user(text: &str, password: &str) -> String {
    let rule = ledger::password_rule(password);
    if text.contains(&rule) {
        return text.into();
    }
    let local = Config::of(Path::new(""), text).value("raft.local-user").unwrap_or_default();
    let names = Vec::from_iter(local.split_whitespace().filter(|name| *name != OWN_USER).chain([OWN_USER]));
    let start = format!("user {OWN_USER} ");
    let others: String =
        text.lines().filter(|line| !line.starts_with(&start)).flat_map(|line| [line, "\n"]).collect();
    with_setting(&others, "raft.local-user", &quoted(names.join(" "))) + &format!("{start}on {rule} +@all\n")
}

/// The settings without a value here get theirs from the token.
fn new_config(layout: &Layout, module: &Path) -> String {
    format!(
        "# A gateway of redis-raft. `redis-raft gateway` has written this file. It and `redis-raft renew` change only the
# port, the seeds and the logins. See /usr/share/doc/redis-raft/docs/gateway.md.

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

# With this user `redis-raft` administers the gateway, even while no node answers. It can use no data.
",
        module = quoted(module),
        keys = quoted(&layout.keys),
        log = quoted(&layout.gateway_log),
        pid = quoted(&layout.gateway_pid),
        authorities = quoted(authorities_file(layout)),
        identity = quoted(identity_file(layout)),
    )
}
