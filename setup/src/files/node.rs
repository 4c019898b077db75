//! The files of a node.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use redisraft_config::config_lines::Line;
use redisraft_model::settings::password_file;
use redisraft_resp::Reply;

use super::config::{Config, bytes_with_setting, edited, quoted};
use super::plan::{Access, Plan};
use super::read;
use crate::address::{self, Address, DEFAULT_PORT};
use crate::certificates::{self, Authority, Identity};
use crate::cli::{PAGE, PASSWORD_PAGE};
use crate::connection::{Connection, Failure, Login};
use crate::machine::layout::Layout;
use crate::machine::{plain_server, ports, programs};
use crate::token::NodeToken;
use crate::{Result, note};

const REPLICATION_PORT: u16 = 6380;

pub struct Node {
    pub cluster: NodeToken,
    pub address: Address,
    pub is_witness: bool,
}

pub fn authorities_file(layout: &Layout) -> PathBuf {
    layout.keys.join("ca.crt")
}

pub fn authority_key_file(layout: &Layout) -> PathBuf {
    layout.keys.join("ca.key")
}

pub fn identity_file(layout: &Layout) -> PathBuf {
    layout.keys.join("node.pem")
}

/// Exists from the first file of `init` until the cluster is founded. Without it no `init` founds a cluster with these
/// keys, so a founder that has lost its disk joins the others. It says what to restore, or is empty.
pub fn founder_file(layout: &Layout) -> PathBuf {
    layout.keys.join("founding")
}

impl Node {
    /// Reads the node of this machine, if there is one.
    pub fn read(layout: &Layout) -> Result<Option<Node>> {
        let (path, key_file) = (&layout.node_config, authority_key_file(layout));
        if !path.exists() {
            return Ok(None);
        }
        if !key_file.exists() {
            return Err(format!(
                "{} exists, but {} does not, so this node was set up by hand. Go on by hand, or see \"Start \
                 again\" in {PAGE}",
                path.display(),
                key_file.display()
            ));
        }
        let trusted_file = authorities_file(layout);
        let authority = Authority::from_pem(&read(&trusted_file)?, &read(&key_file)?)
            .map_err(|error| format!("{} and {}: {error}", trusted_file.display(), key_file.display()))?;
        let config = if is_included(layout)? { settings(layout)? } else { Config::read(path)? };
        let needed = |name| config.value(name).ok_or_else(|| format!("{} has no {name}", path.display()));
        let is_on = |name| config.value(name).is_some_and(|value| value.eq_ignore_ascii_case("yes"));
        let password = match config.value("raft.cluster-password-file").filter(|file| !file.is_empty()) {
            Some(file) => password_file::read(&file)?,
            None => needed("raft.cluster-password")?,
        };
        let user = config.value("raft.cluster-user").unwrap_or("default".into());
        let seeds = Address::parse_list(&config.values("raft.seeds").join(","))?;
        let address = Address::parse(&needed("raft.addr")?)?;
        let cluster = NodeToken {
            name: needed("raft.cluster-name")?,
            seeds: address::union(&seeds, std::slice::from_ref(&address)),
            authority,
            administrator: Login { user, password },
            has_cluster_clients: !is_on("raft.plain-server"),
        };
        Ok(Some(Node { cluster, address, is_witness: is_on("raft.witness") }))
    }

    /// Like [`Node::read`], for a command that needs a node.
    pub fn require(layout: &Layout) -> Result<Node> {
        Node::read(layout)?.ok_or_else(|| {
            format!(
                "this machine is no node, as there is no {}: run this command on a node, or `redis-raft init` \
                 or `redis-raft join` first",
                layout.node_config.display()
            )
        })
    }

    /// Connects to the node as the administrator.
    pub fn connect(&self) -> std::result::Result<Connection, Failure> {
        Connection::to_own_node(&self.address, &self.cluster.authority.trusted)?
            .log_in(&self.cluster.administrator)
    }

    /// Connects to another member with this node's login.
    pub fn connect_to(&self, member: &Address) -> std::result::Result<Connection, Failure> {
        Connection::encrypted(member, &self.cluster.authority.trusted)?.log_in(&self.cluster.administrator)
    }

    /// Explains a failure of [`Node::connect`], or of a command.
    pub fn failed(&self, layout: &Layout, failure: &Failure) -> String {
        let cure = match failure {
            Failure::Unreachable(_) if founder_file(layout).exists() => ". Repeat `redis-raft init`".into(),
            Failure::Unreachable(_) if layout.has_systemd() => {
                format!(". Start it with `systemctl start {}-server`", layout.product)
            }
            Failure::Unreachable(_) => format!(". Start it, or read {}", layout.node_log.display()),
            _ if failure.is_wrong_login() => {
                format!(" Its password is not that of {}: see {PASSWORD_PAGE}", layout.node_config.display())
            }
            _ => String::new(),
        };
        format!("the node {} {failure}{cure}", self.address)
    }

    /// The ports on which the node listens.
    pub fn ports(&self) -> Result<Vec<u16>> {
        Ok([self.address.port, self.address.for_peers()?.port]
            .into_iter()
            .chain(self.replication_port())
            .collect())
    }

    /// A node on another port may share its machine with others, so it takes no further port.
    fn replication_port(&self) -> Option<u16> {
        (self.address.port == DEFAULT_PORT && !self.is_witness).then_some(REPLICATION_PORT)
    }

    /// Adds all files of a new node, except the main configuration.
    pub fn plan(&self, plan: &mut Plan, layout: &Layout, module: &Path, ips: &[IpAddr]) -> Result<()> {
        let authority = &self.cluster.authority;
        let trusted = certificates::to_pem(&authority.trusted);
        plan.file(&authorities_file(layout), Access::Everybody, trusted, "(the authority's certificate)");
        plan.file(
            &authority_key_file(layout),
            Access::Administrator,
            authority.key_pem()?,
            "(the authority's key)",
        );
        plan_identity(plan, layout, authority.issue(&self.address.host)?);
        let text = |password| self.config(layout, module, ips, password);
        let password = quoted(&self.cluster.administrator.password);
        plan.file(&layout.node_config, Access::ServerOwns, text(&password)?, &text("(hidden)")?);
        Ok(())
    }

    /// Gives an existing node this address, and a certificate for it.
    pub fn plan_move(&mut self, plan: &mut Plan, layout: &Layout, address: &Address) -> Result<()> {
        plan_identity(plan, layout, self.cluster.authority.issue(&address.host)?);
        let others: Vec<_> =
            self.cluster.seeds.iter().filter(|seed| **seed != self.address).cloned().collect();
        let seeds = address::union(&others, std::slice::from_ref(address));
        let settings = [
            ("raft.addr", address.to_string()),
            ("raft.peer-addr", address.for_peers()?.to_string()),
            ("tls-port", address.port.to_string()),
            ("raft.seeds", address::joined(&seeds)),
        ];
        (self.address, self.cluster.seeds) = (address.clone(), seeds);
        plan_settings(plan, layout, settings.map(|(name, value)| (name, value.clone(), value)).into())
    }

    /// The value that `bind` needs, unless the present one will do.
    fn new_bind(&self, layout: &Layout, seeds: &[Address]) -> Result<Option<String>> {
        // A name that does not resolve just now says nothing of the machine's addresses.
        if self.address.resolve().is_err() {
            return Ok(None);
        }
        let (words, ips) = (settings(layout)?.words("bind"), ports::listening_ips(&self.address, seeds));
        let value = ports::bind_value(&self.address, &ips);
        // Release 0.6.0 has written the addresses of a name, and not the name.
        let is_unedited = ports::bound_ips(&words) == ips;
        Ok((words.join(" ") != value && (is_unedited || !ports::serves(&words, &ips))).then_some(value))
    }

    /// Gives an existing node these seeds and this password, and a `bind` that suits its address now. All other lines stay.
    pub fn plan_update(
        &mut self,
        plan: &mut Plan,
        layout: &Layout,
        seeds: Vec<Address>,
        password: &str,
    ) -> Result<()> {
        let mut settings = Vec::from_iter(self.new_bind(layout, &seeds)?.map(|it| ("bind", it.clone(), it)));
        if seeds != self.cluster.seeds {
            settings.push(("raft.seeds", address::joined(&seeds), address::joined(&seeds)));
        }
        plan_settings(plan, layout, settings)?;
        self.cluster.seeds = seeds;
        if password != self.cluster.administrator.password {
            plan_required_password(plan, layout, password)?;
            self.plan_login(plan, layout, password)?;
        }
        Ok(())
    }

    /// Makes this the password with which the node and this program log in.
    pub fn plan_login(&mut self, plan: &mut Plan, layout: &Layout, password: &str) -> Result<()> {
        self.cluster.administrator.password = password.into();
        match settings(layout)?.value("raft.cluster-password-file").filter(|file| !file.is_empty()) {
            Some(file) => {
                plan.file(&target(file.as_ref())?, Access::Unchanged, format!("{password}\n"), "(hidden)");
                Ok(())
            }
            None => plan_password(plan, layout, "raft.cluster-password", password),
        }
    }

    /// Gives the running node the password of its files. A file of its own is read at each use.
    pub fn apply_login(&self, connection: &mut Connection) -> std::result::Result<(), Failure> {
        let name = "raft.cluster-password-file";
        let file = connection.call(&["CONFIG", "GET", name])?.field(name).and_then(Reply::text);
        if file.is_none_or(|file| file.is_empty()) {
            connection.call(&[
                "CONFIG",
                "SET",
                "raft.cluster-password",
                &self.cluster.administrator.password,
            ])?;
        }
        Ok(())
    }

    fn config(&self, layout: &Layout, module: &Path, ips: &[IpAddr], password: &str) -> Result<String> {
        let (address, peers, cluster) = (&self.address, self.address.for_peers()?, &self.cluster);
        let optional = |is_needed: bool, text: String| if is_needed { text } else { String::new() };
        let bind = ports::bind_value(address, ips);
        let witness =
            optional(self.is_witness, "\n# It votes, and keeps no dataset.\nraft.witness yes\n".into());
        let user = &cluster.administrator.user;
        let user = optional(user != "default", format!("raft.cluster-user {}\n", quoted(user)));
        let plain = optional(
            !cluster.has_cluster_clients,
            "\n# Each node appears as a plain server. Cluster clients and groups need `no`.\nraft.plain-server yes\n".into(),
        );
        let backups = optional(
            !self.is_witness,
            format!(
                "\n# A backup each day, and every moment of the last week. Copy this directory to another machine.\n\
                 raft.backup-dir {}\nraft.backup-interval 1d\nraft.backup-retention 7d\n",
                quoted(&layout.backups)
            ),
        );
        let replication = self.replication_port().map_or(String::new(), |port| {
            format!("\n# For dumps and for replicas outside the cluster, with TLS.\nraft.replication-port {port}\n")
        });
        Ok(format!(
            "# A node of redis-raft. `redis-raft init` or `join` has written this file, and keeps your edits.
# /usr/share/doc/redis-raft/docs/settings.md lists all settings. A comment must stand on a line of its own.

loadmodule {module}

# Clients and nodes connect to the first address, and only nodes to the second.
bind {bind}
raft.addr {address}
raft.peer-addr {peers}
{witness}
# There is no port without TLS. Clients need a password, and no certificate.
port 0
tls-port {port}
tls-cert-file {identity}
tls-key-file {identity}
tls-ca-cert-file {authorities}
tls-auth-clients no
raft.tls-enabled yes

# Users, passwords and maxmemory belong to the cluster. Change them by `redis-raft cli`.
raft.share-config yes
requirepass {password}

# With this login the node joins, and `redis-raft` administers it.
{user}raft.cluster-password {password}

# Every node serves every client.
raft.follower-proxy yes
{plain}
# A node without a log joins through the seeds. If it has lost its disk, it takes the place of its former self.
raft.cluster-name {name}
raft.seeds {seeds}
raft.replace-lost-nodes yes
{backups}{replication}",
            module = quoted(module),
            port = address.port,
            identity = quoted(identity_file(layout)),
            authorities = quoted(authorities_file(layout)),
            name = quoted(&cluster.name),
            seeds = address::joined(&cluster.seeds),
        ))
    }
}

pub fn plan_identity(plan: &mut Plan, layout: &Layout, identity: Identity) {
    let shown = format!("(this node's certificate, valid until {}, and its key)", identity.last_day);
    plan.file(&identity_file(layout), Access::Server, identity.pem, &shown);
}

pub fn plan_directories(plan: &mut Plan, layout: &Layout) {
    plan.directory(&layout.keys, Access::Everybody);
    plan.directory(&layout.data, Access::ServerOwns);
    plan.directory(&layout.backups, Access::ServerOwns);
}

/// Plans a new `requirepass`. A node asks for that password until its log has given it the cluster's users.
pub fn plan_required_password(plan: &mut Plan, layout: &Layout, password: &str) -> Result<()> {
    plan_password(plan, layout, "requirepass", password)
}

fn plan_password(plan: &mut Plan, layout: &Layout, name: &str, password: &str) -> Result<()> {
    plan_settings(plan, layout, vec![(name, quoted(password), "(hidden)".into())])
}

/// Gives an existing node these settings, each with its name, its value, and what a dry run shows of that.
fn plan_settings(plan: &mut Plan, layout: &Layout, settings: Vec<(&str, String, String)>) -> Result<()> {
    // `CONFIG REWRITE` may have saved a line in the main file, behind the `include`, where it overrides the node's.
    let saved = Config::read(&layout.main_config)?;
    let behind = saved.lines().iter().skip_while(|line| !includes_node(layout, line));
    let mut overriding = settings.clone();
    overriding.retain(|(name, ..)| behind.clone().any(|line| line.name == *name));
    for (path, settings) in [(&layout.node_config, settings), (&layout.main_config, overriding)] {
        if !settings.is_empty() {
            let path = target(path)?;
            let set = |text: Vec<u8>, (name, value, _): &(&str, String, String)| {
                bytes_with_setting(&text, name, value)
            };
            let text = settings.iter().fold(plan.content(&path)?, set);
            let shown: String = settings.iter().map(|(name, _, shown)| format!("{name} {shown}\n")).collect();
            plan.file(&path, Access::Unchanged, text, &shown);
        }
    }
    Ok(())
}

/// Gives the node a main configuration that includes the node's, and under systemd its unit. From then on the server
/// starts as a node.
pub fn plan_include(plan: &mut Plan, layout: &Layout) -> Result<()> {
    let (main, own) = (&layout.main_config, layout.own_config());
    let (include, is_node) = (format!("include {}\n", quoted(&layout.node_config)), is_included(layout)?);
    match &layout.directory {
        _ if is_node && own == *main => {}
        Some(directory) if !main.exists() => {
            let (data, log, pid) =
                (quoted(&layout.data), quoted(&layout.node_log), quoted(directory.join("node.pid")));
            let text = format!("dir {data}\nlogfile {log}\npidfile {pid}\ndaemonize yes\n{include}");
            plan.file(main, Access::ServerOwns, text.clone(), &text);
        }
        _ => {
            let (file, copy) = (target(main)?, format!("(a copy of {})", main.display()));
            let former = plan.content(&file)?;
            let text = if is_node {
                former.clone()
            } else {
                [for_node(main, &former), include.clone().into()].concat()
            };
            if own == *main {
                // `CONFIG REWRITE` would leave settings there that suit only a node.
                if *main == layout.plain_config {
                    plan.file(&layout.former_config(), Access::ServerOwns, former, &copy);
                }
                plan.file(&file, Access::Unchanged, text, &include);
            } else {
                plan.file(&own, Access::ServerOwns, text, &format!("{copy}\n{include}"));
            }
        }
    }
    if layout.has_systemd() {
        let text = drop_in(layout, &own)?;
        plan.file(&layout.drop_in(), Access::Everybody, text.clone(), &text);
    }
    Ok(())
}

/// The plain server's configuration without the lines that do not suit a node.
fn for_node(path: &Path, text: &[u8]) -> Vec<u8> {
    edited(path, text, |line| {
        let reason = plain_server::reason_to_leave_out(line)?;
        // Further words may be a password.
        let start = format!("{} {}", line.name, line.words().first()?);
        note(&format!("The node leaves out `{start}` of {line}, as {reason}."));
        Some(format!("# redis-raft has left out: {start}\n"))
    })
}

/// The unit keeps Debian's name and sandbox. So Debian's package restarts the node, and nothing starts a plain server on
/// the node's directory.
fn drop_in(layout: &Layout, config: &Path) -> Result<String> {
    Ok(format!(
        "# This unit runs a node of redis-raft. `redis-raft` writes this file, so edit the unit by `systemctl edit`.

[Unit]
# The node needs names until it has stopped.
After=nss-lookup.target

[Service]
ExecStart=
ExecStart=/usr/bin/{server} {config} --supervised systemd --daemonize no
# The node waits until the cluster can spare it. `redis-raft stop --now` does not wait.
ExecStop=-+{program} --server {server} stop --from-unit
",
        server = format_args!("{}-server", layout.product),
        config = config.display(),
        program = quoted(programs::this_program()?),
    ))
}

/// The file to edit. Configuration management may have put a link in its place.
fn target(path: &Path) -> Result<PathBuf> {
    path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))
}

/// All lines with which the server starts. `CONFIG REWRITE` saves changed values in the main file, behind the `include`.
pub fn settings(layout: &Layout) -> Result<Config> {
    Config::read_with_includes(&layout.main_config, &layout.main_config)
}

pub fn is_included(layout: &Layout) -> Result<bool> {
    Ok(Config::read(&layout.main_config)?.lines().iter().any(|line| includes_node(layout, line)))
}

pub fn includes_node(layout: &Layout, line: &Line) -> bool {
    line.name == "include" && Path::new(&line.joined()) == layout.node_config
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::config::with_setting;

    fn node(name: &str, password: &str) -> Node {
        let cluster = NodeToken {
            name: name.into(),
            seeds: Address::parse_list("a,b,c").unwrap(),
            authority: Authority::generate("shop").unwrap(),
            administrator: Login { user: "default".into(), password: password.into() },
            has_cluster_clients: false,
        };
        Node { cluster, address: Address::parse("b").unwrap(), is_witness: false }
    }

    #[test]
    fn a_node_is_read_back_from_its_files_whatever_its_token_holds() {
        let home = tempfile::Builder::new().prefix("a \"home\" ").tempdir().unwrap();
        let layout = Layout::find(Some(home.path()), None).unwrap();
        let (node, mut plan) = (node("shop\nport 1", "x\"\nloadmodule y #"), Plan::new(&layout));
        plan_directories(&mut plan, &layout);
        node.plan(&mut plan, &layout, Path::new("/module.so"), &[[10, 0, 0, 2].into()]).unwrap();
        plan_include(&mut plan, &layout).unwrap();
        plan.carry_out().unwrap();

        let read = Node::require(&layout).unwrap();
        assert_eq!((read.cluster, read.address), (node.cluster, node.address));
        let config = Config::read(&layout.node_config).unwrap();
        assert_eq!(
            (config.values("loadmodule"), config.values("port")),
            (vec!["/module.so".into()], vec!["0".into()])
        );
    }

    #[test]
    fn the_password_and_the_authority_are_read_from_each_saved_form_of_their_files() {
        let home = tempfile::tempdir().unwrap();
        let layout = Layout::find(Some(home.path()), None).unwrap();
        let (node, mut plan) = (node("shop", "é #1"), Plan::new(&layout));
        plan_directories(&mut plan, &layout);
        node.plan(&mut plan, &layout, Path::new("/module.so"), &[[10, 0, 0, 2].into()]).unwrap();
        plan.carry_out().unwrap();
        let (password, config) = (home.path().join("password"), read(&layout.node_config).unwrap());
        let config = with_setting(&config, "raft.cluster-password", "\"\"");
        let config = with_setting(&config, "raft.cluster-password-file", &quoted(&password));
        std::fs::write(&layout.node_config, config).unwrap();
        std::fs::write(&password, "é #1\n").unwrap();

        for path in [password.clone(), authorities_file(&layout), authority_key_file(&layout)] {
            let clean = read(&path).unwrap();
            std::fs::write(&path, b"caf\xe9\n").unwrap();
            let error = Node::require(&layout).err().unwrap();
            assert!(error.contains(&format!("{}: it is not text", path.display())), "{error}");
            for bytes in redisraft_text::file::saved_forms(&clean) {
                std::fs::write(&path, &bytes).unwrap();
                assert_eq!(Node::require(&layout).unwrap().cluster, node.cluster, "{bytes:?}");
            }
        }
        std::fs::write(&password, "é #1\nmore\n").unwrap();
        assert!(Node::require(&layout).is_err_and(|error| error.contains("more than one line")));
    }
}
