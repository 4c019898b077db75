//! Where the files are: in the places of Debian's package of the server, or all in one directory.

use std::path::{Path, PathBuf, absolute};

use nix::unistd::{User, geteuid};

use crate::Result;

const PRODUCTS: [&str; 2] = ["redis", "valkey"];
const OWN_CONFIG: &str = "/etc/NAME/NAME-node.conf";

pub struct Layout {
    /// `redis` or `valkey`, as in the names of Debian's files and units.
    pub product: &'static str,
    /// The value of `--dir`, as an absolute path.
    pub directory: Option<PathBuf>,
    /// The value of `--server`, or else Debian's server.
    pub server: Option<PathBuf>,
    /// Who runs the server, unless that is the present user.
    pub user: Option<User>,
    /// The configuration of the machine's plain server.
    pub plain_config: PathBuf,
    /// The configuration with which a node's server starts. It includes `node_config`. This is `plain_config` until
    /// [`Layout::own_config`] exists.
    pub main_config: PathBuf,
    pub node_config: PathBuf,
    pub gateway_config: PathBuf,
    /// The directory of certificates and keys. The server cannot write to it.
    pub keys: PathBuf,
    pub data: PathBuf,
    pub backups: PathBuf,
    pub node_log: PathBuf,
    pub gateway_log: PathBuf,
    pub gateway_pid: PathBuf,
}

impl Layout {
    pub fn find(directory: Option<&Path>, server: Option<&Path>) -> Result<Layout> {
        match directory {
            Some(directory) => Layout::below(directory, server),
            None if geteuid().is_root() => Layout::of_debian(server),
            None => Err("run this as root, for example with sudo. With --dir, any user can keep a node or \
                         gateway in a directory"
                .into()),
        }
    }

    /// Like [`Layout::find`], but does not require root, because systemd runs a gateway's reload as the server's user.
    pub fn find_in_unit(directory: Option<&Path>, server: Option<&Path>) -> Result<Layout> {
        match directory.is_some() || geteuid().is_root() {
            true => Layout::find(directory, server),
            false => Ok(Layout { user: None, ..Layout::of_debian(server)? }),
        }
    }

    fn below(directory: &Path, server: Option<&Path>) -> Result<Layout> {
        let directory =
            absolute(directory).map_err(|error| format!("--dir {}: {error}", directory.display()))?;
        // The server takes these for a pattern in an `include`, and its configuration is text.
        if directory.to_str().is_none_or(|text| text.contains(['*', '?', '['])) {
            return Err(format!("--dir {}: choose a name in UTF-8 without *, ? and [", directory.display()));
        }
        let inner = |name: &str| directory.join(name);
        Ok(Layout {
            product: PRODUCTS[0],
            server: server.map(Path::to_owned),
            user: None,
            plain_config: inner("redis.conf"),
            main_config: inner("redis.conf"),
            node_config: inner("raft.conf"),
            gateway_config: inner("gateway.conf"),
            keys: inner("keys"),
            data: inner("data"),
            backups: inner("backups"),
            node_log: inner("node.log"),
            gateway_log: inner("gateway.log"),
            gateway_pid: inner("gateway.pid"),
            directory: Some(directory),
        })
    }

    fn of_debian(server: Option<&Path>) -> Result<Layout> {
        let program = |product: &str| PathBuf::from(format!("/usr/bin/{product}-server"));
        let mut products = PRODUCTS.to_vec();
        if let Some(server) = server {
            products.retain(|product| program(product).ends_with(server));
            if products.is_empty() {
                return Err(format!(
                    "--server {}: Debian's units run redis-server or valkey-server. Another program needs --dir",
                    server.display()
                ));
            }
        }
        let has = |product: &str, file: &str| Path::new("/etc").join(product).join(file).exists();
        products.retain(|product| program(product).exists() && has(product, &format!("{product}.conf")));
        let is_set_up = |it: &&&str| has(it, "raft.conf") || has(it, &format!("{it}-gateway.conf"));
        let product = *products.iter().find(is_set_up).or(products.first()).ok_or(
            "Debian's package of the server is not installed: run `apt install redis-server` or `apt install \
             valkey-server`. On other systems, use --dir",
        )?;
        let user = User::from_name(product).ok().flatten();
        let path = |text: &str| PathBuf::from(text.replace("NAME", product));
        let (plain_config, own_config) = (path("/etc/NAME/NAME.conf"), path(OWN_CONFIG));
        Ok(Layout {
            product,
            directory: None,
            server: Some(program(product)),
            user: Some(user.ok_or(format!("there is no user {product}: install {product}-server again"))?),
            main_config: if own_config.exists() { own_config } else { plain_config.clone() },
            plain_config,
            node_config: path("/etc/NAME/raft.conf"),
            gateway_config: path("/etc/NAME/NAME-gateway.conf"),
            keys: path("/etc/redis-raft"),
            data: path("/var/lib/NAME"),
            backups: path("/var/lib/NAME-backups"),
            node_log: path("/var/log/NAME/NAME-server.log"),
            gateway_log: path("/var/log/NAME/NAME-server-gateway.log"),
            gateway_pid: path("/run/NAME-gateway/NAME-server.pid"),
        })
    }

    pub fn has_systemd(&self) -> bool {
        // The test of sd_booted(3).
        self.directory.is_none() && Path::new("/run/systemd/system").is_dir()
    }

    /// The main configuration that a node should have. Debian's package may replace its own file at an upgrade. Without
    /// systemd, a supervisor that this program does not know has that file's name.
    pub fn own_config(&self) -> PathBuf {
        match self.has_systemd() {
            true => OWN_CONFIG.replace("NAME", self.product).into(),
            false => self.main_config.clone(),
        }
    }

    /// The former text of `plain_config`, if the node has taken that file over.
    pub fn former_config(&self) -> PathBuf {
        self.plain_config.with_extension("conf.before-raft")
    }

    /// The file that makes Debian's unit the node's. `packaging/debian/postinst` looks for it.
    pub fn drop_in(&self) -> PathBuf {
        format!("/etc/systemd/system/{}-server.service.d/redis-raft-node.conf", self.product).into()
    }

    /// The file that lets the gateway's unit be reloaded. `packaging/debian/postinst` looks for it.
    pub fn gateway_drop_in(&self) -> PathBuf {
        format!("/etc/systemd/system/{}-server@gateway.service.d/redis-raft-gateway.conf", self.product)
            .into()
    }

    /// The program with the flags that select this layout, for a command that the user is told to run here.
    pub fn program(&self) -> String {
        match &self.directory {
            Some(directory) => format!("redis-raft --dir {}", for_shell(directory)),
            None => "redis-raft".into(),
        }
    }
}

/// Quotes a path if a shell would not take it as one word.
pub fn for_shell(path: &Path) -> String {
    let text = path.to_string_lossy();
    match text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte)) {
        true => text.into_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
